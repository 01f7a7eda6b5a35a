//! COPY, MOVE, RENAME and RENAMENX.

use super::{is_stored, row};
use crate::common::overwrites::{Overwrite, without_overwrite_events};
use dovetail_base::DbIndex;
use dovetail_base::number::Digits;
use dovetail_command::collections::notify_key_miss;
use dovetail_command::options::db_in_cluster;
use dovetail_command::rows::{CHANGE, CREATE, FAST_WRITE, GROW, OVERWRITE, READ, TAKE};
use dovetail_command::spec::Databases;
use dovetail_command::spec::NO_PAGES;
use dovetail_command::{CmdError, Ctx, Flags, Keys, Options, Outcome, Spec, paged};
use dovetail_dataset::keyspace::{Contents, ElementUse, EventClasses, Key, Stored};
use dovetail_dataset::value::{Kind, Value, kind_of, object_in_memory};
use dovetail_resp::Args;

pub(crate) const SPECS: &[Spec] = &[
    row("copy", -3, "6.2.0", GROW, copy)
        // The copy shares the pages. That of a module's value is propagated as a whole.
        .pages(|_, _, value, from| {
            if matches!(value, Value::Module(_)) {
                value.page_in(from);
            }
        })
        .cost("O(N) for a collection of N elements, O(1) for a string")
        .keys(&[Keys::at(1, READ), Keys::at(2, OVERWRITE)])
        .databases(Databases::SelectedAndAfter("DB"))
        .doc(
            "source destination [DB destination-db] [REPLACE]",
            "Copies the value of a key to another key.",
        ),
    row("move", -3, "1.0.0", FAST_WRITE, move_key)
        .pages(NO_PAGES)
        .may_end_with("REPLACE")
        .keys(&[Keys::first(CHANGE)])
        .databases(Databases::SelectedAnd(2))
        .doc("key db [REPLACE]", "Moves a key to another database.")
        .history(&[("9.2.0", "`REPLACE`.")]),
    row("rename", 3, "1.0.0", Flags::WRITE, rename)
        .pages(NO_PAGES)
        .cost("O(1), and what destroying the overwritten value costs")
        .keys(&[Keys::at(1, TAKE), Keys::at(2, OVERWRITE)])
        .doc("key newkey", "Renames a key and overwrites the new name."),
    row("renamenx", 3, "1.0.0", FAST_WRITE, renamenx)
        .pages(NO_PAGES)
        .keys(&[Keys::at(1, TAKE), Keys::at(2, CREATE)])
        .doc(
            "key newkey",
            "Renames a key if the new name does not exist.",
        )
        .history(&[("3.2.0", "No error when both names are the same.")]),
];

/// `COPY source destination [DB destination-db] [REPLACE]`.
/// Replies: 1 when it was copied. Effects: notifies `copy_to` for the destination.
fn copy(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mut to_db = ctx.db;
    let mut replaces = false;
    let mut options = Options::from(args, 3);
    while options.left() > 0 {
        if options.take("replace") {
            replaces = true;
        } else if options.take("db") {
            let text = "ERR Copying to another database is not allowed in cluster mode";
            to_db = other_db(ctx, options.value()?, text)?;
        } else {
            return Err(CmdError::Syntax);
        }
    }

    let from = ctx.key(args.get(1));
    let to = ctx.key(args.get(2));
    if to_db == ctx.db && from.bytes == to.bytes {
        return Err(CmdError::SameObject);
    }
    // With tiering, a copy shares the pages on disk, so page out a large, mostly cold source first.
    paged::page_out_first(ctx, args, |value| !matches!(value, Value::Module(_)))?;

    // A destination in another database whose elements have all expired must not count as existing.
    expire_destination(ctx, to_db, &to);
    ctx.check_hard_limit(|ctx| {
        let is_copied = replaces || ctx.keyspace.peek_db(to_db).peek(&to).is_none();
        let source = ctx
            .keyspace
            .peek_db(ctx.db)
            .peek(&from)
            .filter(|_| is_copied);
        source
            .and_then(object_in_memory)
            .map_or(0, Value::estimated_memory) as u64
    })?;

    let Some(source) = ctx.keyspace.peek_db(ctx.db).read(&from) else {
        notify_key_miss(ctx, &from);
        ctx.reply.integer(0);
        return Ok(());
    };
    if !replaces && ctx.keyspace.peek_db(to_db).find(&to).is_some() {
        ctx.reply.integer(0);
        return Ok(());
    }

    let is_module = kind_of(source) == Kind::Module;
    let contents = Contents::copy_of(source);
    // Note the old value's type, and store with the overwrite notifications turned off.
    // `overwrite.notify` sends those below, after `new` and `copy_to`.
    let overwrite = Overwrite::of(ctx.keyspace, to_db, &to);
    without_overwrite_events(ctx.keyspace, to_db, |db| db.put_contents(&to, contents));
    // Redis refuses COPY for the values of many modules, so propagate the value itself.
    if is_module && ctx.propagation.is_recording() {
        propagate_copied_value(ctx, to_db, &to);
    }
    debug_assert!(
        is_stored(ctx.keyspace, ctx.db, &from) && is_stored(ctx.keyspace, to_db, &to),
        "COPY keeps the source and creates the destination"
    );

    ctx.keyspace
        .notify(EventClasses::NEW, "new", to_db, to.bytes);
    ctx.keyspace
        .notify(EventClasses::GENERIC, "copy_to", to_db, to.bytes);
    overwrite.notify(ctx.keyspace);
    ctx.reply.integer(1);
    Ok(())
}

/// Propagates the new value at `to` instead of COPY, because Redis refuses COPY for the values of many modules.
fn propagate_copied_value(ctx: &mut Ctx<'_>, to_db: DbIndex, to: &Key<'_>) {
    let from_db = ctx.db;
    let select = |ctx: &mut Ctx<'_>, db: DbIndex| {
        if to_db != from_db {
            ctx.propagate_as(&[b"SELECT", Digits::of_u64(db.0.into()).as_bytes()]);
        }
    };
    select(ctx, to_db);
    let copy = ctx.keyspace.peek_db(to_db).peek(to);
    ctx.propagation.replace_with_value(to.bytes, copy);
    select(ctx, from_db);
}

/// Like [`db_in_cluster`], and counts a request for another database as one that a cluster would refuse.
fn other_db(ctx: &mut Ctx<'_>, arg: &[u8], refusal: &'static str) -> Result<DbIndex, CmdError> {
    let db = db_in_cluster(ctx, arg, refusal)?;
    if db != ctx.db {
        ctx.server.count_incompatible();
    }
    Ok(db)
}

/// Removes a destination key in another database if all its elements have expired. Otherwise the AOF and the
/// replicas would still have the key, and refuse the command. Keys in the client's own database were checked before
/// the command.
fn expire_destination(ctx: &mut Ctx<'_>, to_db: DbIndex, to: &Key<'_>) {
    if to_db != ctx.db && ctx.keyspace.has_expired_elements() {
        let argv = &mut std::iter::empty();
        ctx.keyspace
            .expire_elements_before(to_db, to, ElementUse::Named, argv);
    }
}

/// `MOVE key db [REPLACE]`.
/// Replies: 1 when it was moved; 0 when the key does not exist, or exists in the other database and may not be
/// replaced. Effects: notifies `move_from` in this database and `move_to` in the other one.
fn move_key(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let replaces = args.len() > 3;
    let refusal = "ERR MOVE is not allowed in cluster mode";
    let to_db = other_db(ctx, args.get(2), refusal)?;
    if to_db == ctx.db {
        return Err(if ctx.has_single_database() {
            CmdError::fixed(refusal)
        } else {
            CmdError::SameObject
        });
    }

    let key = ctx.key(args.get(1));
    // A destination whose elements have all expired must not count as existing.
    expire_destination(ctx, to_db, &key);
    let is_in_source = ctx.keyspace.peek_db(ctx.db).find(&key).is_some();
    let is_in_target = ctx.keyspace.peek_db(to_db).find(&key).is_some();
    if !is_in_source || (is_in_target && !replaces) {
        ctx.reply.integer(0);
        return Ok(());
    }

    let contents = ctx.keyspace.db(ctx.db).take(&key);
    let contents = contents.expect("the key was just found");
    let stored = ctx.keyspace.db(to_db).put_contents(&key, contents);
    debug_assert_eq!(
        stored == Stored::Replaced,
        is_in_target,
        "MOVE overwrites no key without REPLACE"
    );
    debug_assert!(
        !is_stored(ctx.keyspace, ctx.db, &key),
        "the key is in both databases"
    );

    if replaces {
        // Older servers do not know REPLACE: propagate a DEL if needed, and a plain MOVE.
        propagate_move(ctx, args, is_in_target);
    }

    if !is_in_target {
        ctx.keyspace
            .notify(EventClasses::NEW, "new", to_db, key.bytes);
    }
    ctx.notify(EventClasses::GENERIC, "move_from", key.bytes);
    ctx.keyspace
        .notify(EventClasses::GENERIC, "move_to", to_db, key.bytes);
    ctx.reply.integer(1);
    Ok(())
}

/// Propagates MOVE without the option REPLACE, which older servers do not know. If `is_there`, the key exists in the
/// other database, and its removal is propagated first.
fn propagate_move(ctx: &mut Ctx<'_>, args: &Args<'_>, is_there: bool) {
    let key = args.get(1);
    let to_db = args.get(2);
    if is_there {
        let from_db = Digits::of_u64(ctx.db.0.into());
        ctx.propagate_as(&[b"SELECT", to_db]);
        ctx.propagate_as(&[b"DEL", key]);
        ctx.propagate_as(&[b"SELECT", from_db.as_bytes()]);
    }
    ctx.propagate_as(&[b"MOVE", key, to_db]);
}

/// Effects: notifies `rename_from` and `rename_to`, except when both names are the same.
fn rename(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let (from, to) = source_and_target(ctx, args)?;
    if from.bytes != to.bytes {
        move_within_db(ctx, &from, &to);
    }
    ctx.reply.ok();
    Ok(())
}

/// Replies: 1 when it was renamed, 0 when the new name exists.
fn renamenx(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let (from, to) = source_and_target(ctx, args)?;
    let is_free = from.bytes != to.bytes && ctx.keyspace.peek_db(ctx.db).find(&to).is_none();
    if is_free {
        move_within_db(ctx, &from, &to);
    }
    ctx.reply.integer(i64::from(is_free));
    Ok(())
}

/// Returns the source key and the target key of RENAME; an error if the source does not exist.
fn source_and_target<'a>(ctx: &Ctx<'_>, args: &Args<'a>) -> Result<(Key<'a>, Key<'a>), CmdError> {
    let from = ctx.key(args.get(1));
    let to = ctx.key(args.get(2));
    if ctx.keyspace.peek_db(ctx.db).find(&from).is_none() {
        return Err(CmdError::NoSuchKey);
    }
    Ok((from, to))
}

fn move_within_db(ctx: &mut Ctx<'_>, from: &Key<'_>, to: &Key<'_>) {
    let overwrite = Overwrite::of(ctx.keyspace, ctx.db, to);
    without_overwrite_events(ctx.keyspace, ctx.db, |db| {
        let contents = db.take(from).expect("the key was just found");
        db.put_contents(to, contents);
        db.update_links(from, to);
    });
    debug_assert!(
        !is_stored(ctx.keyspace, ctx.db, from) && is_stored(ctx.keyspace, ctx.db, to),
        "the key must have exactly the new name"
    );
    ctx.notify(EventClasses::NEW, "new", to.bytes);
    ctx.notify(EventClasses::GENERIC, "rename_from", from.bytes);
    ctx.notify(EventClasses::GENERIC, "rename_to", to.bytes);
    overwrite.notify(ctx.keyspace);
}

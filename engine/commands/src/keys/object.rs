//! OBJECT: encoding, access statistics and reference count of a value.

use super::row;
use dovetail_command::cold::with_value;
use dovetail_command::rows::{VARIES, container, help};
use dovetail_command::spec::{Handler, NO_PAGES, Traits};
use dovetail_command::{Ctx, Flags, Group, KeyFlags, Keys, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::{Db, Entry};
use dovetail_dataset::value::encoding_of;
use dovetail_dataset::value::{Kind, kind_of};
use dovetail_memory::Body;
use dovetail_resp::Args;

const KEY: &[Keys] = &[Keys::at(2, KeyFlags::RO)];

const fn sub(name: &'static str, since: &'static str, run: Handler) -> Spec {
    row(name, 3, since, Flags::READONLY, run)
        .keys(KEY)
        .tips(VARIES)
}

pub(crate) const SPECS: &[Spec] = &[container("object", Group::Generic, "2.2.3")
    .doc("", "Inspects how values are stored.")
    .subcommands(&[
        sub("encoding", "2.2.3", encoding)
            .pages(NO_PAGES)
            .doc("key", "Returns the encoding of a key's value."),
        sub("freq", "4.0.0", freq)
            .traits(Traits::IGNORES_VALUES)
            .doc("key", "Returns the logarithmic access frequency of a key."),
        help(Group::Generic, "6.2.0"),
        sub("idletime", "2.2.3", idletime)
            .traits(Traits::IGNORES_VALUES)
            .doc(
                "key",
                "Returns how many seconds ago a key was last accessed.",
            ),
        sub("refcount", "2.2.3", refcount)
            .traits(Traits::IGNORES_VALUES)
            .doc("key", "Returns the reference count of a key's value."),
    ])];

/// Redis shares the integers from 0 to below this limit between keys; OBJECT REFCOUNT reports the same
/// here.
const SHARED_INTEGERS: i64 = 10_000;
/// The reference count that OBJECT REFCOUNT reports for shared integers.
const SHARED_REFERENCES: i64 = i32::MAX as i64;

fn encoding(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if let Some(name) = look_up(ctx, args, |_, entry| encoding_of(entry)) {
        ctx.reply.bulk(name.as_bytes());
    }
    Ok(())
}

/// Runs OBJECT FREQ. Errors: the policy of the database is not an LFU policy, or `tiered-policy` has replaced it.
fn freq(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let Some(frequency) = look_up(ctx, args, Db::frequency) else {
        return Ok(());
    };
    if !ctx.keyspace.has_lfu_policy(ctx.db) {
        return refuse(
            "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please \
             note that when switching between policies at runtime LRU and LFU data will take some \
             time to adjust.",
        );
    }
    if ctx.keyspace.tier().is_some() && !ctx.keyspace.peek_db(ctx.db).counts_frequency() {
        return refuse("ERR tiered-policy is neither auto nor lfu, access frequency not tracked.");
    }
    ctx.reply.integer(frequency.into());
    Ok(())
}

/// Runs OBJECT IDLETIME. Errors: the policy of the database is an LFU or a hyperbolic policy.
fn idletime(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let Some(idle) = look_up(ctx, args, Db::idle_secs) else {
        return Ok(());
    };

    if ctx.keyspace.has_lfu_policy(ctx.db) {
        return refuse(
            "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that \
             when switching between policies at runtime LRU and LFU data will take some time to \
             adjust.",
        );
    }
    if !ctx.keyspace.peek_db(ctx.db).tracks_idle_time() {
        return refuse(
            "ERR A hyperbolic maxmemory policy is selected, idle time not tracked. Please note \
             that when switching between policies at runtime ages and idle times will take some \
             time to adjust.",
        );
    }

    ctx.reply.integer(idle.cast_signed());
    Ok(())
}

fn refcount(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let Some(entry) = ctx.keyspace.peek_db(ctx.db).inspect(&ctx.key(args.get(2))) else {
        ctx.reply.null();
        return Ok(());
    };
    // A cold value needs no read if integers are too short to be spilled.
    let spills_integers = ctx.config.tiered.min_value_size as usize <= size_of::<i64>();
    let is_shared = kind_of(entry) == Kind::String
        && (!entry.is_cold() || spills_integers)
        && with_value(ctx.keyspace, entry, |entry| {
            matches!(entry.body(), Body::Int(0..SHARED_INTEGERS))
        })?;
    ctx.reply
        .integer(if is_shared { SHARED_REFERENCES } else { 1 });
    Ok(())
}

/// Looks up the key of an OBJECT subcommand, and calls `ask` with its entry. Replies null if the key does not exist.
fn look_up<R>(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    ask: impl FnOnce(&Db, Entry<'_>) -> R,
) -> Option<R> {
    let key = ctx.key(args.get(2));
    let db = ctx.keyspace.peek_db(ctx.db);
    let answer = db.inspect(&key).map(|entry| ask(db, entry));
    if answer.is_none() {
        ctx.reply.null();
    }
    answer
}

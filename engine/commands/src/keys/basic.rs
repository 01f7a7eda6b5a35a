//! Keys: DEL, UNLINK, EXISTS, TOUCH and TYPE.

use super::{delete, row};
use dovetail_command::batch::each_key;
use dovetail_command::collections::notify_key_miss;
use dovetail_command::rows::{FAST_READ, FAST_WRITE, PER_KEY};
use dovetail_command::spec::Traits;
use dovetail_command::{Ctx, Flags, KeyFlags, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::{Db, Key};
use dovetail_dataset::value::type_name_of;
use dovetail_resp::Args;

const SUMMED: &[&str] = &["request_policy:multi_shard", "response_policy:agg_sum"];
const REMOVED: &[Keys] = &[Keys::all(KeyFlags::RM.union(KeyFlags::DELETE))];

pub(crate) const SPECS: &[Spec] = &[
    row("del", -2, "1.0.0", Flags::WRITE, del)
        .traits(Traits::ONLY_DELETES)
        .cost("O(N) for N keys, and O(M) for the M elements of each collection")
        .keys(REMOVED)
        .tips(SUMMED)
        .doc("key [key ...]", "Removes keys."),
    row("unlink", -2, "4.0.0", FAST_WRITE, del)
        .traits(Traits::ONLY_DELETES)
        .cost("O(1) for each key; destroying the values is not counted")
        .keys(REMOVED)
        .tips(SUMMED)
        .doc(
            "key [key ...]",
            "Removes keys and frees large values later.",
        ),
    row("exists", -2, "1.0.0", FAST_READ, exists)
        .traits(Traits::IGNORES_VALUES)
        .cost(PER_KEY)
        .keys(&[Keys::all(KeyFlags::RO)])
        .tips(SUMMED)
        .doc("key [key ...]", "Counts how many of the keys exist.")
        .history(&[("3.0.3", "More than one `key`.")]),
    row("touch", -2, "3.2.1", FAST_READ, |ctx, args| {
        count_found(ctx, args, Db::touch)
    })
    .traits(Traits::IGNORES_VALUES)
    .cost(PER_KEY)
    .keys(&[Keys::all(KeyFlags::RO)])
    .tips(SUMMED)
    .doc(
        "key [key ...]",
        "Updates the access time of keys, and counts how many of them exist.",
    ),
    row("type", 2, "1.0.0", FAST_READ, type_of)
        .traits(Traits::IGNORES_VALUES)
        .keys(&[Keys::first(KeyFlags::RO)])
        .doc("key", "Returns the type of a key's value."),
];

/// Replies: how many keys were removed. Effects: notifies `del` for each.
fn del(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mut removed = 0;
    let changes = ctx.keyspace.change_count();
    each_key(ctx, args, 1..args.len(), 1, |ctx, key, _| {
        removed += usize::from(delete(ctx, key));
    });
    debug_assert_eq!(
        ctx.keyspace.change_count(),
        changes + removed as u64,
        "the log gets DEL exactly if a key was removed"
    );
    ctx.reply.count(removed);
    Ok(())
}

/// Replies: how many of the keys exist; a key that is given twice counts twice.
fn exists(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    count_found(ctx, args, |db, key| db.inspect(key).is_some())
}

/// Replies with the number of arguments whose key `finds` finds. A repeated key counts each time.
fn count_found(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    finds: impl Fn(&Db, &Key<'_>) -> bool,
) -> Outcome {
    let mut found = 0;
    each_key(ctx, args, 1..args.len(), 1, |ctx, key, _| {
        if finds(ctx.keyspace.peek_db(ctx.db), key) {
            found += 1;
        } else {
            notify_key_miss(ctx, key);
        }
    });

    debug_assert!(
        found < args.len(),
        "a key counts more often than it is named"
    );
    ctx.reply.count(found);
    Ok(())
}

/// Replies: a simple string; `none` for a key that does not exist.
fn type_of(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    match ctx.keyspace.peek_db(ctx.db).inspect(&key) {
        Some(entry) => ctx.reply.simple(type_name_of(entry).as_str()),
        None => {
            ctx.reply.simple("none");
            notify_key_miss(ctx, &key);
        }
    }
    Ok(())
}

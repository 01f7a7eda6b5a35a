//! MGET, MSET, MSETNX and MSETEX.

use super::options::{Accepts, SetOptions, When};
use super::set::is_expired_on_arrival;
use super::{propagate_set, put_arg, reply_missing, reply_text, row, store};
use dovetail_command::batch::each_key;
use dovetail_command::options::parse_positive;
use dovetail_command::rows::{CREATE, FAST_READ, GROW, OVERWRITE, PER_KEY, READ};
use dovetail_command::{CmdError, Ctx, Keys, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::{EventClasses, ExpireTime, Stored};
use dovetail_dataset::value::string::StringRef;
use dovetail_resp::Args;
use std::ops::Range;

pub(crate) const SPECS: &[Spec] = &[
    row("mget", -2, "1.0.0", FAST_READ, mget)
        .cost(PER_KEY)
        .keys(&[Keys::all(READ)])
        .tips(&["request_policy:multi_shard"])
        .doc(
            "key [key ...]",
            "Returns the strings at several keys at once.",
        ),
    row("mset", -3, "1.0.1", GROW, mset)
        .cost(PER_KEY)
        .keys(&[Keys::range(1, -1, 2, OVERWRITE)])
        .tips(&[
            "request_policy:multi_shard",
            "response_policy:all_succeeded",
        ])
        .doc(
            "key value [key value ...]",
            "Stores several strings at once.",
        ),
    row("msetnx", -3, "1.0.1", GROW, msetnx)
        .cost(PER_KEY)
        .keys(&[Keys::range(1, -1, 2, CREATE)])
        .doc(
            "key value [key value ...]",
            "Stores several strings if none of the keys exists.",
        ),
    row("msetex", -4, "9.1.0", GROW, msetex)
        .cost(PER_KEY)
        .keys(&[Keys::counted_step(1, 2, OVERWRITE)])
        .tips(&[
            "request_policy:multi_shard",
            "response_policy:all_succeeded",
        ])
        .doc(
            "numkeys key value [key value ...] [NX | XX] [EX seconds | PX milliseconds | \
             EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]",
            "Stores several strings with a common expire time; NX and XX make it conditional.",
        ),
];

/// Replies: an array of strings, with null for keys that do not exist or hold another type.
fn mget(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mut written = 0;
    ctx.reply.array(args.len() - 1);
    each_key(ctx, args, 1..args.len(), 1, |ctx, key, _| {
        written += 1;
        match ctx.keyspace.peek_db(ctx.db).read_inline(key) {
            None => reply_missing(ctx, key),
            Some(entry) => match StringRef::of(entry) {
                None => ctx.reply.null(),
                Some(text) => reply_text(&mut ctx.reply, entry, &text),
            },
        }
    });
    debug_assert_eq!(written, args.len() - 1, "the strings in the reply");
    Ok(())
}

fn mset(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let argv = pairs(ctx, args)?;
    store_all(ctx, args, argv);
    ctx.reply.ok();
    Ok(())
}

/// Replies: 1 when all were stored, 0 when none was.
fn msetnx(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let argv = pairs(ctx, args)?;
    let is_free = count_existing(ctx, args, argv.clone()) == 0;
    if is_free {
        store_all(ctx, args, argv);
    }
    ctx.reply.integer(i64::from(is_free));
    Ok(())
}

/// `MSETEX numkeys key value [key value ...] [NX | XX] [expiration]`.
/// Replies: 1 when all were stored, 0 when the condition did not hold for all.
fn msetex(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let count = parse_positive(args.get(1)).filter(|count| i32::try_from(*count).is_ok());
    let count = count.ok_or("ERR invalid numkeys value")?;
    let end = 2 + count * 2;
    if end > args.len() {
        return refuse("ERR wrong number of key-value pairs");
    }

    let options = SetOptions::read(ctx, args, end, Accepts::Presence)?;
    let expire_time = options.expire_time(ctx)?;
    let may_write = match options.when {
        When::Absent => count_existing(ctx, args, 2..end) == 0,
        When::Present => count_existing(ctx, args, 2..end) == count,
        When::Always | When::Compared(_) => true,
    };

    if may_write {
        store_all_until(ctx, args, 2..end, expire_time);
        propagate_pairs(ctx, args, 2..end, expire_time);
    }

    ctx.reply.integer(i64::from(may_write));
    Ok(())
}

/// Propagates MSETEX as one command for each key, because older servers do not know it. `pairs` are
/// the indexes of the keys and values.
fn propagate_pairs(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    pairs: Range<usize>,
    expire_time: ExpireTime,
) {
    let has_expired = is_expired_on_arrival(ctx, expire_time);
    for key_index in pairs.step_by(2) {
        let key = args.get(key_index);
        if has_expired {
            // If the old value had expired too, its removal takes the new one along, but is propagated first.
            ctx.propagate_as(&[b"DEL", key]);
        } else {
            propagate_set(ctx, key, args.get(key_index + 1), expire_time);
        }
    }
}

/// The indexes of the key-value pairs in an MSET or MSETNX request.
fn pairs(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<Range<usize>, CmdError> {
    if args.len().is_multiple_of(2) {
        return Err(ctx.arity_error());
    }
    Ok(1..args.len())
}

/// How many of the keys exist; every second argument is a key.
fn count_existing(ctx: &mut Ctx<'_>, args: &Args<'_>, indexes: Range<usize>) -> usize {
    let mut found = 0;
    let pairs = indexes.len() / 2;
    each_key(ctx, args, indexes, 2, |ctx, key, _| {
        found += usize::from(ctx.keyspace.peek_db(ctx.db).find(key).is_some());
    });
    debug_assert!(found <= pairs, "{found} of {pairs} keys exist");
    found
}

/// Like [`store_all`], with an expire time. Unlike SET, MSETEX notifies `expire` before `set`.
fn store_all_until(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    indexes: Range<usize>,
    expire_time: ExpireTime,
) {
    each_key(ctx, args, indexes, 2, |ctx, key, index| {
        let db = ctx.keyspace.db(ctx.db);
        if put_arg(db, key, args, index + 1, expire_time) == Stored::Created {
            ctx.notify(EventClasses::NEW, "new", key.bytes);
        }
        if matches!(expire_time, ExpireTime::At(_)) {
            ctx.notify(EventClasses::GENERIC, "expire", key.bytes);
        }
        ctx.notify(EventClasses::STRING, "set", key.bytes);
    });
}

/// Stores the key-value pairs at the indexes `indexes` of the request.
fn store_all(ctx: &mut Ctx<'_>, args: &Args<'_>, indexes: Range<usize>) {
    debug_assert!(
        !indexes.is_empty() && indexes.len().is_multiple_of(2),
        "a key has no value"
    );
    let pairs = indexes.len() / 2;
    let changes = ctx.keyspace.change_count();
    each_key(ctx, args, indexes, 2, |ctx, key, index| {
        store(ctx, key, args, index + 1, ExpireTime::Clear);
    });
    debug_assert_eq!(
        ctx.keyspace.change_count(),
        changes + pairs as u64,
        "each key is stored, and counts as one change"
    );
}

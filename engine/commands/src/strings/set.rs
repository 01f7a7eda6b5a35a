//! SET and its variants, and GETSET.

use super::options::{Accepts, SetOptions, When};
use super::{expire_at_once, propagate_set_of, reply_missing, reply_read, reply_text, row, store};
use dovetail_command::expire::{Unit, add_jitter, expire_time};
use dovetail_command::rows::{CHANGE, CREATE, FAST_GROW, GROW, OVERWRITE};
use dovetail_command::string_edits::text_of;
use dovetail_command::{Ctx, KeyFlags, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::{ExpireTime, Stored};
use dovetail_resp::Args;

pub(crate) const SPECS: &[Spec] = &[
    row("set", -3, "1.0.0", GROW, set)
        .keys(&[Keys::first(CHANGE.union(KeyFlags::VARIABLE_FLAGS))
            .note("RW and ACCESS because of GET and the conditions on the old value")])
        .doc(
            "key value [NX | XX | IFEQ comparison-value | IFNE comparison-value | IFDEQ digest | \
             IFDNE digest] [GET] [EX seconds | PX milliseconds | EXAT unix-time-seconds | \
             PXAT unix-time-milliseconds | KEEPTTL]",
            "Stores a string at a key and overwrites any old value; options add conditions, an \
             expire time, or return the old value.",
        )
        .history(&[
            ("2.6.12", "`EX`, `PX`, `NX` and `XX`."),
            ("6.0.0", "`KEEPTTL`."),
            ("6.2.0", "`GET`, `EXAT` and `PXAT`."),
            ("7.0.0", "`NX` and `GET` may be used together."),
            ("8.4.0", "`IFEQ`, `IFNE`, `IFDEQ` and `IFDNE`."),
        ]),
    row("setnx", 3, "1.0.0", FAST_GROW, setnx)
        .keys(&[Keys::first(CREATE)])
        .doc(
            "key value",
            "Stores a string at a key that does not exist yet.",
        )
        .deprecated("2.6.12", "`SET` with `NX`"),
    row("setex", 4, "2.0.0", GROW, |ctx, args| {
        set_with_ttl(ctx, args, Unit::EX)
    })
    .keys(&[Keys::first(OVERWRITE)])
    .doc(
        "key seconds value",
        "Stores a string that expires after a number of seconds.",
    )
    .deprecated("2.6.12", "`SET` with `EX`"),
    row("psetex", 4, "2.6.0", GROW, |ctx, args| {
        set_with_ttl(ctx, args, Unit::PX)
    })
    .keys(&[Keys::first(OVERWRITE)])
    .doc(
        "key milliseconds value",
        "Stores a string that expires after a number of milliseconds.",
    )
    .deprecated("2.6.12", "`SET` with `PX`"),
    row("getset", 3, "1.0.0", FAST_GROW, getset)
        .pages(super::pages_of_get)
        .keys(&[Keys::first(CHANGE)])
        .doc(
            "key value",
            "Stores a string at a key and returns the old one.",
        )
        .deprecated("6.2.0", "`SET` with `GET`"),
];

/// `SET key value [NX | XX | IFEQ value | ...] [GET] [EX seconds | ... | KEEPTTL]`.
/// Replies: OK; null when the condition did not hold; with GET the old value or null.
/// Effects: notifies `set`, and `expire` if it sets an expire time. One in the past removes the key instead.
fn set(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    if args.len() == 3 {
        store(ctx, &key, args, 2, ExpireTime::Clear);
        ctx.reply.ok();
        return Ok(());
    }

    let options = SetOptions::read(ctx, args, 3, Accepts::Everything)?;
    let expire_time = options.expire_time(ctx)?;

    // Only GET counts as a read of the key. Without it or a condition, no lookup is needed.
    let db = ctx.keyspace.peek_db(ctx.db);
    let old = match (options.returns_old, options.when) {
        (true, _) => db.read(&key),
        (false, When::Always) => None,
        (false, _) => db.find(&key),
    };
    let may_write = match (options.when, old) {
        (When::Always, _) => true,
        (When::Absent, old) => old.is_none(),
        (When::Present, old) => old.is_some(),
        (When::Compared(comparison), old) => {
            if old.is_some() && !options.returns_old {
                // A comparison reads the old value, so count the hit that `find` has not counted.
                db.count_lookup(true);
            }
            comparison.holds(old)?
        }
    };

    if options.returns_old {
        match old {
            None => reply_missing(ctx, &key),
            Some(entry) => reply_text(&mut ctx.reply, entry, &text_of(entry)?),
        }
    }

    if may_write && is_expired_on_arrival(ctx, expire_time) {
        expire_at_once(ctx, &key);
    } else if may_write {
        let stored = store(ctx, &key, args, 2, expire_time);
        debug_assert!(
            match options.when {
                When::Always | When::Compared(_) => true,
                When::Absent => stored == Stored::Created,
                When::Present => stored == Stored::Replaced,
            },
            "SET has written although its condition did not hold"
        );
        propagate_set_of(ctx, args, 2, expire_time);
    }

    match (options.returns_old, may_write) {
        (true, _) => {}
        (false, true) => ctx.reply.ok(),
        (false, false) => ctx.reply.null(),
    }
    Ok(())
}

/// Whether a key with this expire time need not be stored. A replayed or imported key is stored anyway: the server that
/// it comes from decides when it is removed, and may still extend its life.
#[inline]
pub(super) fn is_expired_on_arrival(ctx: &Ctx<'_>, expire_time: ExpireTime) -> bool {
    matches!(expire_time, ExpireTime::At(at) if ctx.keyspace.is_past(at))
        && !ctx.replays_records()
        && !ctx.keeps_expired()
}

/// Replies: 1 when it was stored, 0 when the key exists.
fn setnx(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let is_free = ctx.keyspace.peek_db(ctx.db).find(&key).is_none();
    if is_free {
        let stored = store(ctx, &key, args, 2, ExpireTime::Clear);
        debug_assert_eq!(stored, Stored::Created, "SETNX overwrites no key");
    }
    ctx.reply.integer(i64::from(is_free));
    Ok(())
}

fn set_with_ttl(ctx: &mut Ctx<'_>, args: &Args<'_>, unit: Unit) -> Outcome {
    let expire_time = expire_time(ctx, args.get(2), unit)?;
    let expire_time = add_jitter(ctx, expire_time, unit);
    let key = ctx.key(args.get(1));
    store(ctx, &key, args, 3, ExpireTime::At(expire_time));
    propagate_set_of(ctx, args, 3, ExpireTime::At(expire_time));
    ctx.reply.ok();
    Ok(())
}

fn getset(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    reply_read(ctx, args, &key)?;
    store(ctx, &key, args, 2, ExpireTime::Clear);
    propagate_set_of(ctx, args, 2, ExpireTime::Clear);
    Ok(())
}

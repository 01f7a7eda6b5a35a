//! Keys: reading, setting and removing expire times (TTL, EXPIRE, PERSIST).

use super::{delete, row};
use dovetail_base::number::Digits;
use dovetail_command::collections::notify_key_miss;
use dovetail_command::expire::{ExpireCondition, Unit, add_jitter, to_unix_ms};
use dovetail_command::options::{integer, is};
use dovetail_command::rows::{FAST_READ, FAST_WRITE, READ, UPDATE, VARIES};
use dovetail_command::spec::{Handler, Traits};
use dovetail_command::{CmdError, Ctx, Keys, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::EventClasses;
use dovetail_resp::Args;

const HISTORY: &[(&str, &str)] = &[("7.0.0", "`NX`, `XX`, `GT` and `LT`.")];

const fn setter(name: &'static str, since: &'static str, run: Handler) -> Spec {
    row(name, -3, since, FAST_WRITE, run)
        .traits(Traits::IGNORES_VALUES)
        .keys(const { &[Keys::first(UPDATE)] })
        .history(HISTORY)
}

const fn getter(name: &'static str, since: &'static str, run: Handler) -> Spec {
    row(name, 2, since, FAST_READ, run)
        .traits(Traits::IGNORES_VALUES)
        .keys(const { &[Keys::first(READ)] })
}

pub(crate) const SPECS: &[Spec] = &[
    setter("expire", "1.0.0", |ctx, args| {
        set_expire_time(ctx, args, Unit::EX)
    })
    .doc(
        "key seconds [NX | XX | GT | LT]",
        "Sets the expire time of a key, in seconds from now.",
    ),
    setter("pexpire", "2.6.0", |ctx, args| {
        set_expire_time(ctx, args, Unit::PX)
    })
    .doc(
        "key milliseconds [NX | XX | GT | LT]",
        "Sets the expire time of a key, in milliseconds from now.",
    ),
    setter("expireat", "1.2.0", |ctx, args| {
        set_expire_time(ctx, args, Unit::EXAT)
    })
    .doc(
        "key unix-time-seconds [NX | XX | GT | LT]",
        "Sets the expire time of a key, in seconds since the unix epoch.",
    ),
    setter("pexpireat", "2.6.0", |ctx, args| {
        set_expire_time(ctx, args, Unit::PXAT)
    })
    .doc(
        "key unix-time-milliseconds [NX | XX | GT | LT]",
        "Sets the expire time of a key, in milliseconds since the unix epoch.",
    ),
    getter("ttl", "1.0.0", |ctx, args| {
        reply_expire_time(ctx, args, Unit::EX)
    })
    .tips(VARIES)
    .doc(
        "key",
        "Returns how many seconds are left until a key expires.",
    )
    .history(&[("2.8.0", "-2 for a key that does not exist.")]),
    getter("pttl", "2.6.0", |ctx, args| {
        reply_expire_time(ctx, args, Unit::PX)
    })
    .tips(VARIES)
    .doc(
        "key",
        "Returns how many milliseconds are left until a key expires.",
    )
    .history(&[("2.8.0", "-2 for a key that does not exist.")]),
    getter("expiretime", "7.0.0", |ctx, args| {
        reply_expire_time(ctx, args, Unit::EXAT)
    })
    .doc(
        "key",
        "Returns the expire time of a key, in seconds since the unix epoch.",
    ),
    getter("pexpiretime", "7.0.0", |ctx, args| {
        reply_expire_time(ctx, args, Unit::PXAT)
    })
    .doc(
        "key",
        "Returns the expire time of a key, in milliseconds since the unix epoch.",
    ),
    row("persist", 2, "2.2.0", FAST_WRITE, persist)
        .traits(Traits::IGNORES_VALUES)
        .keys(&[Keys::first(UPDATE)])
        .doc("key", "Removes the expire time of a key."),
];

/// Replies: 1 when the key had an expire time. Effects: notifies `persist`.
fn persist(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let entry = ctx.keyspace.peek_db(ctx.db).find(&key);
    let had_ttl = entry.is_some_and(|entry| entry.expire_time().is_some());
    if had_ttl {
        let is_removed = ctx.keyspace.db(ctx.db).set_expire_time(&key, None);
        debug_assert!(is_removed, "the reply confirms a change that was not made");
        ctx.notify(EventClasses::GENERIC, "persist", key.bytes);
    }
    ctx.reply.integer(i64::from(had_ttl));
    Ok(())
}

/// Checks the options NX, XX, GT and LT of EXPIRE, and returns them. The expire time is set only if all of them hold.
fn conditions<'a>(
    args: &Args<'a>,
) -> Result<impl Iterator<Item = ExpireCondition> + use<'a>, CmdError> {
    let argv = args.iter_from(3);
    let is_unknown = |arg: &&[u8]| ExpireCondition::named(arg).is_none();
    if let Some(arg) = argv.clone().find(is_unknown) {
        let arg = String::from_utf8_lossy(arg);
        return Err(CmdError::text(format!("ERR Unsupported option {arg}")));
    }
    let has = |name| argv.clone().any(|arg| is(arg, name));
    if has("nx") && (has("xx") || has("gt") || has("lt")) {
        return refuse("ERR NX and XX, GT or LT options at the same time are not compatible");
    }
    if has("gt") && has("lt") {
        return refuse("ERR GT and LT options at the same time are not compatible");
    }
    Ok(argv.filter_map(ExpireCondition::named))
}

/// Runs EXPIRE, PEXPIRE, EXPIREAT and PEXPIREAT.
///
/// Replies: 1 when the expire time was set, or was in the past and the key was removed. Effects:
/// notifies `expire` or `del`.
fn set_expire_time(ctx: &mut Ctx<'_>, args: &Args<'_>, unit: Unit) -> Outcome {
    let mut conditions = conditions(args)?;
    let number = integer(args.get(2))?;
    let unix_ms = to_unix_ms(ctx, number, unit);
    let unix_ms = unix_ms.ok_or_else(|| CmdError::InvalidExpire(ctx.command_name().into()))?;

    let key = ctx.key(args.get(1));
    let entry = ctx.keyspace.peek_db(ctx.db).find(&key);
    let is_allowed = entry.is_some_and(|entry| {
        conditions.all(|condition| condition.allows(entry.expire_time(), unix_ms.into()))
    });
    if !is_allowed {
        ctx.reply.integer(0);
        return Ok(());
    }

    match u64::try_from(unix_ms) {
        Ok(unix_ms) if !ctx.keyspace.is_past(unix_ms) => {
            let unix_ms = add_jitter(ctx, unix_ms, unit);
            let is_set = ctx.keyspace.db(ctx.db).set_expire_time(&key, Some(unix_ms));
            debug_assert!(is_set, "the reply confirms a change that was not made");
            ctx.notify(EventClasses::GENERIC, "expire", key.bytes);
            ctx.propagate_as(&[b"PEXPIREAT", key.bytes, Digits::of_u64(unix_ms).as_bytes()]);
        }
        // The expire time is in the past: remove the key now.
        _ => {
            let was_there = delete(ctx, &key);
            debug_assert!(was_there, "the reply confirms a change that was not made");
            let is_lazy = ctx.config.memory.lazyfree_lazy_expire;
            ctx.propagate_removal(key.bytes, is_lazy);
        }
    }

    ctx.reply.integer(1);
    Ok(())
}

/// Replies with the expire time in `unit`, rounded to the nearest; -1 when the key has no expire time, -2 when it does
/// not exist.
fn reply_expire_time(ctx: &mut Ctx<'_>, args: &Args<'_>, unit: Unit) -> Outcome {
    let key = ctx.key(args.get(1));
    let entry = ctx.keyspace.peek_db(ctx.db).inspect(&key);
    let answer = match entry.map(|entry| entry.expire_time()) {
        None => {
            notify_key_miss(ctx, &key);
            -2
        }
        Some(None) => -1,
        Some(Some(at)) => {
            let millis = at.saturating_sub(unit.origin_ms(ctx));
            i64::try_from(millis.saturating_add(unit.millis / 2) / unit.millis).unwrap_or(i64::MAX)
        }
    };
    ctx.reply.integer(answer);
    Ok(())
}

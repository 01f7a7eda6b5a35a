//! Keys: reading, setting and removing expire times.

use super::{delete, notify_key_miss};
use crate::rows::{FAST_READ, FAST_WRITE, READ, UPDATE, VARIES};
use dovetail_base::number::Digits;
use dovetail_context::expire::{Unit, add_jitter, to_unix_ms};
use dovetail_context::options::{integer, is};
use dovetail_context::spec::Handler;
use dovetail_context::spec::Traits;
use dovetail_context::{CmdError, Ctx, Group, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::EventClasses;
use dovetail_resp::Args;

const HISTORY: &[(&str, &str)] = &[("7.0.0", "`NX`, `XX`, `GT` and `LT`.")];

const fn setter(name: &'static str, run: Handler, since: &'static str) -> Spec {
    Spec::new(name, -3, run)
        .traits(Traits::IGNORES_VALUES)
        .of(Group::Generic, since, "O(1)")
        .flags(FAST_WRITE)
        .keys(const { &[Keys::first(UPDATE)] })
        .history(HISTORY)
}

const fn getter(name: &'static str, run: Handler, since: &'static str) -> Spec {
    Spec::new(name, 2, run)
        .traits(Traits::IGNORES_VALUES)
        .of(Group::Generic, since, "O(1)")
        .flags(FAST_READ)
        .keys(const { &[Keys::first(READ)] })
}

pub(crate) const SPECS: &[Spec] = &[
    setter("expire", expire, "1.0.0").doc(
        "key seconds [NX | XX | GT | LT]",
        "Sets the expire time of a key, in seconds from now.",
    ),
    setter("pexpire", pexpire, "2.6.0").doc(
        "key milliseconds [NX | XX | GT | LT]",
        "Sets the expire time of a key, in milliseconds from now.",
    ),
    setter("expireat", expireat, "1.2.0").doc(
        "key unix-time-seconds [NX | XX | GT | LT]",
        "Sets the expire time of a key, in seconds since the unix epoch.",
    ),
    setter("pexpireat", pexpireat, "2.6.0").doc(
        "key unix-time-milliseconds [NX | XX | GT | LT]",
        "Sets the expire time of a key, in milliseconds since the unix epoch.",
    ),
    getter("ttl", ttl, "1.0.0")
        .tips(VARIES)
        .doc(
            "key",
            "Returns how many seconds are left until a key expires.",
        )
        .history(&[("2.8.0", "-2 for a key that does not exist.")]),
    getter("pttl", pttl, "2.6.0")
        .tips(VARIES)
        .doc(
            "key",
            "Returns how many milliseconds are left until a key expires.",
        )
        .history(&[("2.8.0", "-2 for a key that does not exist.")]),
    getter("expiretime", expiretime, "7.0.0").doc(
        "key",
        "Returns the expire time of a key, in seconds since the unix epoch.",
    ),
    getter("pexpiretime", pexpiretime, "7.0.0").doc(
        "key",
        "Returns the expire time of a key, in milliseconds since the unix epoch.",
    ),
    Spec::new("persist", 2, persist)
        .traits(Traits::IGNORES_VALUES)
        .of(Group::Generic, "2.2.0", "O(1)")
        .flags(FAST_WRITE)
        .keys(&[Keys::first(UPDATE)])
        .doc("key", "Removes the expire time of a key."),
];

fn expire(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    set_deadline(ctx, args, Unit::EX)
}

fn pexpire(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    set_deadline(ctx, args, Unit::PX)
}

fn expireat(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    set_deadline(ctx, args, Unit::EXAT)
}

fn pexpireat(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    set_deadline(ctx, args, Unit::PXAT)
}

fn ttl(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_deadline(ctx, args, |at, now| in_seconds(at.saturating_sub(now)))
}

fn pttl(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_deadline(ctx, args, u64::saturating_sub)
}

fn expiretime(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_deadline(ctx, args, |at, _| in_seconds(at))
}

fn pexpiretime(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_deadline(ctx, args, |at, _| at)
}

/// Replies: 1 when the key had an expire time. Effects: notifies `persist`.
fn persist(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let entry = ctx.keyspace.peek_db(ctx.db).find(&key);
    let had_deadline = entry.is_some_and(|entry| entry.deadline().is_some());
    if had_deadline {
        let is_removed = ctx.keyspace.db(ctx.db).set_deadline(&key, None);
        debug_assert!(is_removed, "the reply confirms a change that was not made");
        ctx.notify(EventClasses::GENERIC, "persist", key.bytes);
    }
    ctx.reply.integer(i64::from(had_deadline));
    Ok(())
}

/// The options NX, XX, GT and LT of EXPIRE. The expire time is set only if all given conditions hold.
#[derive(Clone, Copy, Debug, Default)]
struct Conditions {
    /// NX: the key has no expire time.
    absent: bool,
    /// XX: the key has an expire time.
    present: bool,
    /// GT: the new time must be later. A key without an expire time counts as expiring later than any time.
    later: bool,
    /// LT: the new time is earlier.
    earlier: bool,
}

impl Conditions {
    fn read(args: &Args<'_>) -> Result<Self, CmdError> {
        let mut found = Self::default();
        for word in args.iter_from(3) {
            let flags = [
                ("nx", &mut found.absent),
                ("xx", &mut found.present),
                ("gt", &mut found.later),
                ("lt", &mut found.earlier),
            ];
            let Some((_, flag)) = flags.into_iter().find(|(name, _)| is(word, name)) else {
                let word = String::from_utf8_lossy(word);
                return Err(CmdError::text(format!("ERR Unsupported option {word}")));
            };
            *flag = true;
        }
        if found.absent && (found.present || found.later || found.earlier) {
            return Err(CmdError::fixed(
                "ERR NX and XX, GT or LT options at the same time are not compatible",
            ));
        }
        if found.later && found.earlier {
            return Err(CmdError::fixed(
                "ERR GT and LT options at the same time are not compatible",
            ));
        }
        Ok(found)
    }

    /// Whether the conditions allow changing `old` to `new`; both in unix milliseconds.
    fn allow(self, old: Option<u64>, new: i64) -> bool {
        let is_later = |old: u64| u64::try_from(new).is_ok_and(|new| new > old);
        let is_earlier = |old: u64| u64::try_from(new).map_or(true, |new| new < old);
        !(self.absent && old.is_some()
            || self.present && old.is_none()
            || self.later && !old.is_some_and(is_later)
            || self.earlier && !old.is_none_or(is_earlier))
    }
}

/// Runs EXPIRE, PEXPIRE, EXPIREAT and PEXPIREAT.
///
/// Replies: 1 when the expire time was set, or was in the past and the key was removed. Effects:
/// notifies `expire` or `del`.
fn set_deadline(ctx: &mut Ctx<'_>, args: &Args<'_>, unit: Unit) -> Outcome {
    let conditions = Conditions::read(args)?;
    let number = integer(args.get(2))?;
    let at = to_unix_ms(ctx, number, unit);
    let at = at.ok_or_else(|| CmdError::InvalidExpire(ctx.command_name().into()))?;
    let key = ctx.key(args.get(1));
    let entry = ctx.keyspace.peek_db(ctx.db).find(&key);
    if !entry.is_some_and(|entry| conditions.allow(entry.deadline(), at)) {
        ctx.reply.integer(0);
        return Ok(());
    }
    match u64::try_from(at) {
        Ok(at) if !ctx.keyspace.is_past(at) => {
            let at = add_jitter(ctx, at, unit);
            let is_set = ctx.keyspace.db(ctx.db).set_deadline(&key, Some(at));
            debug_assert!(is_set, "the reply confirms a change that was not made");
            ctx.notify(EventClasses::GENERIC, "expire", key.bytes);
            ctx.propagate_as(&[b"PEXPIREAT", key.bytes, Digits::of_u64(at).as_bytes()]);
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

/// Replies with `shown(expire time, now)`, both in unix milliseconds; -1 when the key has no expire
/// time, -2 when it does not exist.
fn reply_deadline(ctx: &mut Ctx<'_>, args: &Args<'_>, shown: fn(u64, u64) -> u64) -> Outcome {
    let key = ctx.key(args.get(1));
    let deadline = ctx
        .keyspace
        .peek_db(ctx.db)
        .inspect(&key)
        .map(|entry| entry.deadline());
    let answer = match deadline {
        None => {
            notify_key_miss(ctx, &key);
            -2
        }
        Some(None) => -1,
        Some(Some(at)) => i64::try_from(shown(at, ctx.now.unix_ms())).unwrap_or(i64::MAX),
    };
    ctx.reply.integer(answer);
    Ok(())
}

/// Converts milliseconds to seconds, rounded to the nearest.
fn in_seconds(millis: u64) -> u64 {
    millis.saturating_add(500) / 1000
}

//! Sets: members with expire times.

use crate::rows::{FAST_GROW, FAST_READ, FAST_WRITE, INSERT, READ, UPDATE, VARIES};
use dovetail_context::elements::{self, MEMBERS, add_with_deadline, reply_deadlines};
use dovetail_context::expire::Unit;
use dovetail_context::spec::Handler;
use dovetail_context::{Ctx, Group, Keys, Outcome, Spec};
use dovetail_resp::Args;

const COST: &str = "O(N) where N is the number of members named";

const fn setter(name: &'static str, run: Handler) -> Spec {
    Spec::new(name, -6, run)
        .of(Group::Set, "8.12.0", COST)
        .flags(FAST_WRITE)
        .keys(const { &[Keys::first(UPDATE)] })
}

const fn getter(name: &'static str, run: Handler) -> Spec {
    Spec::new(name, -5, run)
        .of(Group::Set, "8.12.0", COST)
        .flags(FAST_READ)
        .keys(const { &[Keys::first(READ)] })
}

pub(crate) const SPECS: &[Spec] = &[
    setter("sexpire", sexpire).doc(
        "key seconds [NX | XX | GT | LT] MEMBERS nummembers member [member ...]",
        "Sets the expire time of members, in seconds from now.",
    ),
    setter("spexpire", spexpire).doc(
        "key milliseconds [NX | XX | GT | LT] MEMBERS nummembers member [member ...]",
        "Sets the expire time of members, in milliseconds from now.",
    ),
    setter("sexpireat", sexpireat).doc(
        "key unix-time-seconds [NX | XX | GT | LT] MEMBERS nummembers member [member ...]",
        "Sets the expire time of members, in seconds since the unix epoch.",
    ),
    setter("spexpireat", spexpireat).doc(
        "key unix-time-milliseconds [NX | XX | GT | LT] MEMBERS nummembers member [member ...]",
        "Sets the expire time of members, in milliseconds since the unix epoch.",
    ),
    getter("sttl", sttl).tips(VARIES).doc(
        "key MEMBERS nummembers member [member ...]",
        "Returns how many seconds are left until members expire.",
    ),
    getter("spttl", spttl).tips(VARIES).doc(
        "key MEMBERS nummembers member [member ...]",
        "Returns how many milliseconds are left until members expire.",
    ),
    getter("sexpiretime", sexpiretime).doc(
        "key MEMBERS nummembers member [member ...]",
        "Returns the expire time of members, in seconds since the unix epoch.",
    ),
    getter("spexpiretime", spexpiretime).doc(
        "key MEMBERS nummembers member [member ...]",
        "Returns the expire time of members, in milliseconds since the unix epoch.",
    ),
    Spec::new("spersist", -5, spersist)
        .of(Group::Set, "8.12.0", COST)
        .flags(FAST_WRITE)
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key MEMBERS nummembers member [member ...]",
            "Removes the expire time of members.",
        ),
    Spec::new("saddex", -5, saddex)
        .of(Group::Set, "8.12.0", COST)
        .flags(FAST_GROW)
        .keys(&[Keys::first(INSERT)])
        .doc(
            "key [MNX | MXX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | \
             PXAT unix-time-milliseconds | KEEPTTL] MEMBERS nummembers member [member ...]",
            "Adds members to a set together with their expire time.",
        ),
];

fn sexpire(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    elements::expire(ctx, args, MEMBERS, Unit::EX)
}

fn spexpire(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    elements::expire(ctx, args, MEMBERS, Unit::PX)
}

fn sexpireat(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    elements::expire(ctx, args, MEMBERS, Unit::EXAT)
}

fn spexpireat(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    elements::expire(ctx, args, MEMBERS, Unit::PXAT)
}

fn sttl(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_deadlines(ctx, args, MEMBERS, |at, now| {
        at.saturating_sub(now).div_ceil(1000)
    })
}

fn spttl(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_deadlines(ctx, args, MEMBERS, u64::saturating_sub)
}

fn sexpiretime(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_deadlines(ctx, args, MEMBERS, |at, _| at.div_ceil(1000))
}

fn spexpiretime(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_deadlines(ctx, args, MEMBERS, |at, _| at)
}

fn spersist(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    elements::persist(ctx, args, MEMBERS)
}

/// Replies: 1 when the set was changed.
fn saddex(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    add_with_deadline(ctx, args, MEMBERS)
}

//! Sets: members with expire times (TTLs).

use super::row;
use crate::common::pages;
use dovetail_command::elements::{self, MEMBERS, add_with_ttl, reply_expire_times};
use dovetail_command::expire::Unit;
use dovetail_command::rows::{FAST_GROW, FAST_READ, FAST_WRITE, INSERT, READ, UPDATE, VARIES};
use dovetail_command::spec::Handler;
use dovetail_command::{Keys, Spec};

const COST: &str = "O(N) where N is the number of members named";

const fn setter(name: &'static str, run: Handler) -> Spec {
    row(name, -6, "8.12.0", FAST_WRITE, run)
        .pages(pages::counted_elements)
        .cost(COST)
        .keys(const { &[Keys::first(UPDATE)] })
}

const fn getter(name: &'static str, run: Handler) -> Spec {
    row(name, -5, "8.12.0", FAST_READ, run)
        .pages(pages::counted_elements)
        .cost(COST)
        .keys(const { &[Keys::first(READ)] })
}

pub(crate) const SPECS: &[Spec] = &[
    setter("sexpire", |ctx, args| {
        elements::expire(ctx, args, MEMBERS, Unit::EX)
    })
    .doc(
        "key seconds [NX | XX | GT | LT] MEMBERS nummembers member [member ...]",
        "Sets the expire time of members, in seconds from now.",
    ),
    setter("spexpire", |ctx, args| {
        elements::expire(ctx, args, MEMBERS, Unit::PX)
    })
    .doc(
        "key milliseconds [NX | XX | GT | LT] MEMBERS nummembers member [member ...]",
        "Sets the expire time of members, in milliseconds from now.",
    ),
    setter("sexpireat", |ctx, args| {
        elements::expire(ctx, args, MEMBERS, Unit::EXAT)
    })
    .doc(
        "key unix-time-seconds [NX | XX | GT | LT] MEMBERS nummembers member [member ...]",
        "Sets the expire time of members, in seconds since the unix epoch.",
    ),
    setter("spexpireat", |ctx, args| {
        elements::expire(ctx, args, MEMBERS, Unit::PXAT)
    })
    .doc(
        "key unix-time-milliseconds [NX | XX | GT | LT] MEMBERS nummembers member [member ...]",
        "Sets the expire time of members, in milliseconds since the unix epoch.",
    ),
    getter("sttl", |ctx, args| {
        reply_expire_times(ctx, args, MEMBERS, Unit::EX)
    })
    .tips(VARIES)
    .doc(
        "key MEMBERS nummembers member [member ...]",
        "Returns how many seconds are left until members expire.",
    ),
    getter("spttl", |ctx, args| {
        reply_expire_times(ctx, args, MEMBERS, Unit::PX)
    })
    .tips(VARIES)
    .doc(
        "key MEMBERS nummembers member [member ...]",
        "Returns how many milliseconds are left until members expire.",
    ),
    getter("sexpiretime", |ctx, args| {
        reply_expire_times(ctx, args, MEMBERS, Unit::EXAT)
    })
    .doc(
        "key MEMBERS nummembers member [member ...]",
        "Returns the expire time of members, in seconds since the unix epoch.",
    ),
    getter("spexpiretime", |ctx, args| {
        reply_expire_times(ctx, args, MEMBERS, Unit::PXAT)
    })
    .doc(
        "key MEMBERS nummembers member [member ...]",
        "Returns the expire time of members, in milliseconds since the unix epoch.",
    ),
    row("spersist", -5, "8.12.0", FAST_WRITE, |ctx, args| {
        elements::persist(ctx, args, MEMBERS)
    })
    .pages(pages::counted_elements)
    .cost(COST)
    .keys(&[Keys::first(UPDATE)])
    .doc(
        "key MEMBERS nummembers member [member ...]",
        "Removes the expire time of members.",
    ),
    row("saddex", -5, "8.12.0", FAST_GROW, |ctx, args| {
        add_with_ttl(ctx, args, MEMBERS)
    })
    .pages(pages::counted_elements)
    .cost(COST)
    .keys(&[Keys::first(INSERT)])
    .doc(
        "key [MNX | MXX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | \
         PXAT unix-time-milliseconds | KEEPTTL] MEMBERS nummembers member [member ...]",
        "Adds members to a set together with their expire time.",
    ),
];

//! Hashes: fields with expire times.

use super::hash_of;
use crate::rows::{CHANGE, FAST_GROW, FAST_READ, FAST_WRITE, READ, TAKE, UPDATE, VARIES};
use dovetail_context::collections::{read, reply_item};
use dovetail_context::elements::{
    self, ChangedElements, FIELDS, add_with_deadline, element_deadline, elements_at, finish,
    has_collection, reply_deadlines,
};
use dovetail_context::expire::Unit;
use dovetail_context::options::is;
use dovetail_context::spec::{Handler, Traits};
use dovetail_context::{CmdError, Ctx, Group, Keys, Outcome, Spec};
use dovetail_dataset::value::expiring::edit;
use dovetail_resp::{Args, Reply};

const COST: &str = "O(N) where N is the number of fields named";

const fn setter(name: &'static str, run: Handler) -> Spec {
    Spec::new(name, -6, run)
        .of(Group::Hash, "7.4.0", COST)
        .flags(FAST_WRITE)
        .keys(const { &[Keys::first(UPDATE)] })
}

const fn getter(name: &'static str, run: Handler) -> Spec {
    Spec::new(name, -5, run)
        .of(Group::Hash, "7.4.0", COST)
        .flags(FAST_READ)
        .keys(const { &[Keys::first(READ)] })
}

pub(crate) const SPECS: &[Spec] = &[
    setter("hexpire", hexpire).doc(
        "key seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        "Sets the expire time of fields, in seconds from now.",
    ),
    setter("hpexpire", hpexpire).doc(
        "key milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        "Sets the expire time of fields, in milliseconds from now.",
    ),
    setter("hexpireat", hexpireat).doc(
        "key unix-time-seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        "Sets the expire time of fields, in seconds since the unix epoch.",
    ),
    setter("hpexpireat", hpexpireat).doc(
        "key unix-time-milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        "Sets the expire time of fields, in milliseconds since the unix epoch.",
    ),
    getter("httl", httl).tips(VARIES).doc(
        "key FIELDS numfields field [field ...]",
        "Returns how many seconds are left until fields expire.",
    ),
    getter("hpttl", hpttl).tips(VARIES).doc(
        "key FIELDS numfields field [field ...]",
        "Returns how many milliseconds are left until fields expire.",
    ),
    getter("hexpiretime", hexpiretime).doc(
        "key FIELDS numfields field [field ...]",
        "Returns the expire time of fields, in seconds since the unix epoch.",
    ),
    getter("hpexpiretime", hpexpiretime).doc(
        "key FIELDS numfields field [field ...]",
        "Returns the expire time of fields, in milliseconds since the unix epoch.",
    ),
    Spec::new("hpersist", -5, hpersist)
        .of(Group::Hash, "7.4.0", COST)
        .flags(FAST_WRITE)
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key FIELDS numfields field [field ...]",
            "Removes the expire time of fields.",
        ),
    Spec::new("hgetex", -5, hgetex)
        .traits(Traits::MAY_ONLY_READ)
        .of(Group::Hash, "8.0.0", COST)
        .flags(FAST_WRITE)
        .keys(&[Keys::first(CHANGE)])
        .doc(
            "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | \
             PERSIST] FIELDS numfields field [field ...]",
            "Returns the values of fields, and sets or removes their expire time.",
        ),
    Spec::new("hsetex", -6, hsetex)
        .of(Group::Hash, "8.0.0", COST)
        .flags(FAST_GROW)
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key [NX | XX] [FNX | FXX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | \
             PXAT unix-time-milliseconds | KEEPTTL] FIELDS numfields field value [field value ...]",
            "Sets fields of a hash together with their expire time.",
        ),
    Spec::new("hgetdel", -5, hgetdel)
        .of(Group::Hash, "8.0.0", COST)
        .flags(FAST_WRITE)
        .keys(&[Keys::first(TAKE)])
        .doc(
            "key FIELDS numfields field [field ...]",
            "Returns the values of fields and removes the fields.",
        ),
];

fn hexpire(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    elements::expire(ctx, args, FIELDS, Unit::EX)
}

fn hpexpire(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    elements::expire(ctx, args, FIELDS, Unit::PX)
}

fn hexpireat(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    elements::expire(ctx, args, FIELDS, Unit::EXAT)
}

fn hpexpireat(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    elements::expire(ctx, args, FIELDS, Unit::PXAT)
}

fn httl(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_deadlines(ctx, args, FIELDS, |at, now| {
        at.saturating_sub(now).div_ceil(1000)
    })
}

fn hpttl(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_deadlines(ctx, args, FIELDS, u64::saturating_sub)
}

fn hexpiretime(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_deadlines(ctx, args, FIELDS, |at, _| at.div_ceil(1000))
}

fn hpexpiretime(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_deadlines(ctx, args, FIELDS, |at, _| at)
}

fn hpersist(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    elements::persist(ctx, args, FIELDS)
}

fn hsetex(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    add_with_deadline(ctx, args, FIELDS)
}

/// The change that HGETEX and HGETDEL make to the fields that they return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AfterRead {
    Keep,
    Persist,
    Expire(u64),
    Remove,
}

/// Replies: the values, null for a missing field.
fn hgetex(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    has_collection(ctx, &key, FIELDS)?;
    let (after, at) = if let Some(unit) = Unit::named(args.get(2)) {
        (
            AfterRead::Expire(element_deadline(ctx, args.get(3), unit)?),
            4,
        )
    } else if is(args.get(2), "persist") {
        (AfterRead::Persist, 3)
    } else {
        (AfterRead::Keep, 2)
    };
    if args.len() < at + 2 {
        return Err(CmdError::Arity(ctx.command_name().into()));
    }
    reply_values(ctx, args, at, after)
}

/// Replies: the values, null for a missing field.
fn hgetdel(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    has_collection(ctx, &ctx.key(args.get(1)), FIELDS)?;
    reply_values(ctx, args, 2, AfterRead::Remove)
}

/// Replies with the values of the fields whose list begins at word `at`, and applies `after` to these fields.
fn reply_values(ctx: &mut Ctx<'_>, args: &Args<'_>, at: usize, after: AfterRead) -> Outcome {
    let fields = elements_at(FIELDS, args, at)?;
    let key = ctx.key(args.get(1));
    let is_there = ctx.keyspace.peek_db(ctx.db).peek(&key).is_some();
    if after == AfterRead::Keep || !is_there {
        let missing = |reply: &mut Reply<'_>| {
            reply.array(fields.len());
            fields.clone().for_each(|_| reply.null());
        };
        return read(ctx, args, missing, |entry, reply| {
            let hash = hash_of(entry)?;
            reply.array(fields.len());
            for field in fields.clone() {
                match hash.get(field) {
                    Some(value) => reply_item(reply, value),
                    None => reply.null(),
                }
            }
            Ok(())
        });
    }
    let (after, at) = match after {
        AfterRead::Expire(at) if ctx.keyspace.is_past(at) => (AfterRead::Remove, 0),
        AfterRead::Expire(at) => (after, at),
        _ => (after, 0),
    };
    let limits = super::limits(ctx);
    let mut changed = ChangedElements::default();
    let (reply, db) = (&mut ctx.reply, ctx.keyspace.db(ctx.db));
    reply.array(fields.len());
    db.count_lookup(true);
    let mut entry = db.edit(&key).expect("the key was just looked up");
    edit(&mut entry, |hash| {
        for field in fields {
            if hash
                .value(field, |value| reply_item(reply, value))
                .is_none()
            {
                reply.null();
                continue;
            }
            match after {
                AfterRead::Keep => {}
                AfterRead::Persist => {
                    if hash.deadline(field).flatten().is_some() {
                        hash.set_deadline(field, None, &limits);
                        changed.persistent.push(field);
                    }
                }
                AfterRead::Expire(at) => {
                    hash.set_deadline(field, Some(at), &limits);
                    changed.expiring.push(field);
                }
                AfterRead::Remove => {
                    hash.remove(field);
                    changed.removed.push(field);
                }
            }
        }
    });
    finish(ctx, &key, FIELDS, &changed, at);
    Ok(())
}

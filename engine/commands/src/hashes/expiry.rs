//! Hashes: fields with expire times (TTLs).

use super::fields::reply_fields;
use super::row;
use crate::common::pages;
use dovetail_command::collections::reply_item;
use dovetail_command::elements::{
    self, ChangedElements, ElementList, FIELDS, ListSyntax, add_with_ttl, elements_at,
    expire_time_option, finish, has_collection, reply_expire_times, unknown_argument,
};
use dovetail_command::expire::Unit;
use dovetail_command::options::is;
use dovetail_command::rows::{
    CHANGE, FAST_GROW, FAST_READ, FAST_WRITE, READ, TAKE, UPDATE, VARIES,
};
use dovetail_command::spec::{Handler, Traits};
use dovetail_command::{Ctx, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::Key;
use dovetail_dataset::value::expiring::edit;
use dovetail_dataset::value::with_text;
use dovetail_resp::Args;

const COST: &str = "O(N) where N is the number of fields named";

const fn setter(name: &'static str, run: Handler) -> Spec {
    row(name, -6, "7.4.0", FAST_WRITE, run)
        .pages(pages::counted_elements)
        .cost(COST)
        .keys(const { &[Keys::first(UPDATE)] })
}

const fn getter(name: &'static str, run: Handler) -> Spec {
    row(name, -5, "7.4.0", FAST_READ, run)
        .pages(pages::counted_elements)
        .cost(COST)
        .keys(const { &[Keys::first(READ)] })
}

pub(crate) const SPECS: &[Spec] = &[
    setter("hexpire", |ctx, args| {
        elements::expire(ctx, args, FIELDS, Unit::EX)
    })
    .doc(
        "key seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        "Sets the expire time of fields, in seconds from now.",
    ),
    setter("hpexpire", |ctx, args| {
        elements::expire(ctx, args, FIELDS, Unit::PX)
    })
    .doc(
        "key milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        "Sets the expire time of fields, in milliseconds from now.",
    ),
    setter("hexpireat", |ctx, args| {
        elements::expire(ctx, args, FIELDS, Unit::EXAT)
    })
    .doc(
        "key unix-time-seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        "Sets the expire time of fields, in seconds since the unix epoch.",
    ),
    setter("hpexpireat", |ctx, args| {
        elements::expire(ctx, args, FIELDS, Unit::PXAT)
    })
    .doc(
        "key unix-time-milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        "Sets the expire time of fields, in milliseconds since the unix epoch.",
    ),
    getter("httl", |ctx, args| {
        reply_expire_times(ctx, args, FIELDS, Unit::EX)
    })
    .tips(VARIES)
    .doc(
        "key FIELDS numfields field [field ...]",
        "Returns how many seconds are left until fields expire.",
    ),
    getter("hpttl", |ctx, args| {
        reply_expire_times(ctx, args, FIELDS, Unit::PX)
    })
    .tips(VARIES)
    .doc(
        "key FIELDS numfields field [field ...]",
        "Returns how many milliseconds are left until fields expire.",
    ),
    getter("hexpiretime", |ctx, args| {
        reply_expire_times(ctx, args, FIELDS, Unit::EXAT)
    })
    .doc(
        "key FIELDS numfields field [field ...]",
        "Returns the expire time of fields, in seconds since the unix epoch.",
    ),
    getter("hpexpiretime", |ctx, args| {
        reply_expire_times(ctx, args, FIELDS, Unit::PXAT)
    })
    .doc(
        "key FIELDS numfields field [field ...]",
        "Returns the expire time of fields, in milliseconds since the unix epoch.",
    ),
    row("hpersist", -5, "7.4.0", FAST_WRITE, |ctx, args| {
        elements::persist(ctx, args, FIELDS)
    })
    .pages(pages::counted_elements)
    .cost(COST)
    .keys(&[Keys::first(UPDATE)])
    .doc(
        "key FIELDS numfields field [field ...]",
        "Removes the expire time of fields.",
    ),
    row("hgetex", -5, "8.0.0", FAST_WRITE, hgetex)
        .pages(pages::counted_elements)
        .traits(Traits::MAY_ONLY_READ)
        .cost(COST)
        .keys(&[Keys::first(CHANGE)])
        .doc(
            "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | \
             PXAT unix-time-milliseconds | PERSIST] FIELDS numfields field [field ...]",
            "Returns the values of fields, and sets or removes their expire time.",
        ),
    row("hsetex", -6, "8.0.0", FAST_GROW, |ctx, args| {
        add_with_ttl(ctx, args, FIELDS)
    })
    .pages(pages::counted_pairs)
    .cost(COST)
    .keys(&[Keys::first(UPDATE)])
    .doc(
        "key [NX | XX] [FNX | FXX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | \
         PXAT unix-time-milliseconds | KEEPTTL] FIELDS numfields field value [field value ...]",
        "Sets fields of a hash together with their expire time.",
    ),
    row("hgetdel", -5, "8.0.0", FAST_WRITE, hgetdel)
        .pages(pages::counted_elements)
        .cost(COST)
        .keys(&[Keys::first(TAKE)])
        .doc(
            "key FIELDS numfields field [field ...]",
            "Returns the values of fields and removes the fields.",
        ),
];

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
    // Only checks the type: WRONGTYPE comes before the errors of the options.
    has_collection(ctx, &key, FIELDS)?;

    let mut options = Options::from(args, 2);
    let mut list = ElementList::new(FIELDS, ListSyntax::Get);
    let mut after = AfterRead::Keep;
    while let Some(arg) = options.peek() {
        if list.parse_if_next(ctx, &mut options)? {
            continue;
        }
        options.skip(1);
        let unit = Unit::named(arg);
        if unit.is_none() && !is(arg, "persist") {
            return Err(unknown_argument(arg));
        }
        if after != AfterRead::Keep {
            return refuse(
                "ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified",
            );
        }
        after = match unit {
            Some(unit) => AfterRead::Expire(expire_time_option(ctx, &mut options, unit)?),
            None => AfterRead::Persist,
        };
    }

    let range = list.finish()?;
    let fields = args.iter_from(range.start).take(range.len());
    reply_values(ctx, args, fields, after)
}

/// Replies: the values, null for a missing field.
fn hgetdel(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    has_collection(ctx, &ctx.key(args.get(1)), FIELDS)?;
    reply_values(ctx, args, elements_at(FIELDS, args, 2)?, AfterRead::Remove)
}

/// Replies with the values of `fields`, and applies `after` to these fields.
fn reply_values<'a>(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    fields: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
    after: AfterRead,
) -> Outcome {
    let key = ctx.key(args.get(1));
    let entry = ctx.keyspace.peek_db(ctx.db).peek(&key);
    if let Some(entry) = entry
        && fields.len() > 1
    {
        // A request can repeat a field, and the reply of a write cannot be taken back.
        let hash = super::hash_of(entry)?;
        let values = fields.clone().filter_map(hash.getter());
        let bytes = values.map(|value| with_text(value, <[u8]>::len) as u64);
        // So check first that the values fit the command's memory budget.
        ctx.check_memory_budget(args, bytes.sum())?;
    }

    // As in Redis, these writes count as neither a hit nor a miss.
    if entry.is_none() {
        ctx.reply.array(fields.len());
        fields.for_each(|_| ctx.reply.null());
        return Ok(());
    }
    if after == AfterRead::Keep {
        reply_fields(ctx, args, fields)?;
        // Undo the hit (`true`) that `reply_fields` has counted.
        ctx.keyspace.peek_db(ctx.db).uncount_lookup(true);
        return Ok(());
    }

    reply_and_change(ctx, &key, fields, after);
    Ok(())
}

/// Replies with the value of each of `fields`, and then applies `after` to it. The hash must exist.
fn reply_and_change<'a>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    fields: impl ExactSizeIterator<Item = &'a [u8]>,
    after: AfterRead,
) {
    // An expire time in the past removes the fields.
    let is_expired = matches!(after, AfterRead::Expire(at) if ctx.keyspace.is_past(at));
    let after = if is_expired { AfterRead::Remove } else { after };

    let limits = super::limits(ctx);
    let mut changed = ChangedElements::default();
    let reply = &mut ctx.reply;
    let db = ctx.keyspace.db(ctx.db);
    reply.array(fields.len());
    let mut entry = db.edit(key).expect("the key was just looked up");
    edit(&mut entry, |hash| {
        for field in fields {
            let written = hash.value(field, |value| reply_item(reply, value));
            if written.is_none() {
                reply.null();
                continue;
            }
            match after {
                AfterRead::Keep => {}
                AfterRead::Persist => {
                    if hash.expire_time(field).flatten().is_some() {
                        hash.set_expire_time(field, None, &limits);
                        changed.persistent.push(field);
                    }
                }
                AfterRead::Expire(at) => {
                    hash.set_expire_time(field, Some(at), &limits);
                    changed.expiring.push(field);
                    changed.expire_time = Some(at);
                }
                AfterRead::Remove => {
                    hash.remove(field);
                    changed.removed.push(field);
                }
            }
        }
    });

    if is_expired {
        ctx.keyspace.stats.expired_elements += changed.removed.len() as u64;
    }
    // Propagate and notify the changes, and remove the key if no field is left.
    finish(ctx, key, FIELDS, &changed);
}

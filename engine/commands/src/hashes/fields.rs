//! Hashes: reading, writing and removing fields.

use super::{hash_of, row, set_fields};
use crate::common::{pages, reserve_for_all};
use dovetail_command::collections::{read, read_number, remove_elements, reply_item};
use dovetail_command::elements::{self, FIELDS};
use dovetail_command::paged::{self, Replied};
use dovetail_command::rows::{
    DELETE, FAST_GROW, FAST_READ, FAST_WRITE, INSERT, READ, UNORDERED, UPDATE,
};
use dovetail_command::spec::NO_PAGES;
use dovetail_command::spec::{Handler, Traits};
use dovetail_command::{CmdError, Ctx, Flags, KeyFlags, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::cold::FrozenElements;
use dovetail_dataset::keyspace::{Entry, EventClasses};
use dovetail_dataset::value::pieces::Element;
use dovetail_dataset::value::{Item, Value, hash, with_text};
use dovetail_resp::{Args, Reply};

const fn lister(name: &'static str, run: Handler) -> Spec {
    row(name, 2, "2.0.0", Flags::READONLY, run)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .cost("O(N) where N is the size of the hash")
        .keys(const { &[Keys::first(READ)] })
        .pages(pages::listed)
        .tips(UNORDERED)
}

pub(crate) const SPECS: &[Spec] = &[
    row("hset", -4, "2.0.0", FAST_GROW, hset)
        .pages(pages::paired_fields)
        .cost("O(N) where N is the number of pairs")
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key field value [field value ...]",
            "Sets fields of a hash.",
        )
        .history(&[("4.0.0", "Several pairs.")]),
    row("hmset", -4, "2.0.0", FAST_GROW, hmset)
        .pages(pages::paired_fields)
        .cost("O(N) where N is the number of pairs")
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key field value [field value ...]",
            "Sets fields of a hash.",
        )
        .deprecated("4.0.0", "`HSET` with several pairs"),
    row("hsetnx", 4, "2.0.0", FAST_GROW, hsetnx)
        .pages(pages::first_element)
        .keys(&[Keys::first(INSERT)])
        .doc(
            "key field value",
            "Sets a field of a hash if it does not exist.",
        ),
    row("hget", 3, "2.0.0", FAST_READ, hget)
        .pages(pages::first_element)
        .keys(&[Keys::first(READ)])
        .doc("key field", "Returns the value of a field of a hash."),
    row("hmget", -3, "2.0.0", FAST_READ, |ctx, args| {
        reply_fields(ctx, args, args.iter_from(2))
    })
    .pages(pages::all_elements)
    .cost("O(N) where N is the number of fields")
    .keys(&[Keys::first(READ)])
    .doc(
        "key field [field ...]",
        "Returns the values of fields of a hash.",
    ),
    row("hdel", -3, "2.0.0", FAST_WRITE, hdel)
        .pages(pages::all_elements)
        .cost("O(N) where N is the number of fields")
        .keys(&[Keys::first(DELETE)])
        .doc("key field [field ...]", "Removes fields of a hash.")
        .history(&[("2.4.0", "Several fields.")]),
    row("hlen", 2, "2.0.0", FAST_READ, hlen)
        .pages(NO_PAGES)
        .keys(&[Keys::first(KeyFlags::RO)])
        .doc("key", "Returns how many fields a hash has."),
    row("hexists", 3, "2.0.0", FAST_READ, hexists)
        .pages(pages::first_element)
        .keys(&[Keys::first(KeyFlags::RO)])
        .doc("key field", "Checks whether a hash has a field."),
    row("hstrlen", 3, "3.2.0", FAST_READ, hstrlen)
        .pages(pages::first_element)
        .keys(&[Keys::first(KeyFlags::RO)])
        .doc(
            "key field",
            "Returns the length of the value of a field of a hash.",
        ),
    lister("hkeys", |ctx, args| reply_all(ctx, args, Selection::Fields))
        .doc("key", "Returns all fields of a hash.")
        .traits(Traits::LISTS_UNORDERED.union(Traits::BOUNDS_OWN_REPLY)),
    lister("hvals", |ctx, args| reply_all(ctx, args, Selection::Values))
        .doc("key", "Returns the values of all fields of a hash.")
        .traits(Traits::LISTS_UNORDERED.union(Traits::BOUNDS_OWN_REPLY)),
    lister("hgetall", |ctx, args| reply_all(ctx, args, Selection::Both))
        .doc("key", "Returns all fields of a hash with their values."),
];

/// Replies: how many fields were added, not counting those that were overwritten.
fn hset(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let added = set_pairs(ctx, args)?;
    ctx.reply.count(added);
    Ok(())
}

fn hmset(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    set_pairs(ctx, args)?;
    ctx.reply.ok();
    Ok(())
}

#[inline]
fn set_pairs(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Result<usize, CmdError> {
    if args.len() % 2 == 1 {
        return Err(ctx.arity_error());
    }
    let key = ctx.key(args.get(1));
    set_fields(ctx, &key, args.iter_from(2), "hset")
}

/// Replies: 1 when the field was set, 0 when it existed.
fn hsetnx(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let found = ctx.keyspace.peek_db(ctx.db).find(&key);
    let hash = found.map(hash_of).transpose()?;
    if hash.is_some_and(|hash| hash.get(args.get(2)).is_some()) {
        ctx.reply.integer(0);
        return Ok(());
    }
    let added = set_fields(ctx, &key, args.iter_from(2), "hset")?;
    debug_assert_eq!(added, 1, "HSETNX has overwritten a field");
    ctx.reply.integer(1);
    Ok(())
}

fn hget(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, Reply::null, |entry, reply| {
        reply_value(reply, hash_of(entry)?.get(args.get(2)));
        Ok(())
    })
}

/// Replies with the values of `fields` in the hash at argument 1, and null for each missing field.
pub(super) fn reply_fields<'a>(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    fields: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
) -> Outcome {
    let missing = |reply: &mut Reply<'_>| {
        reply.array(fields.len());
        fields.clone().for_each(|_| reply.null());
    };
    read(ctx, args, missing, |entry, reply| {
        let hash = hash_of(entry)?;
        reply.array(fields.len());
        let mut get = hash.getter();
        for field in fields.clone() {
            reply_value(reply, get(field));
        }
        Ok(())
    })
}

#[inline]
fn reply_value(reply: &mut Reply<'_>, value: Option<Item<'_>>) {
    match value {
        Some(value) => reply_item(reply, value),
        None => reply.null(),
    }
}

/// Replies: how many fields were removed.
fn hdel(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if ctx.keyspace.notifies().names_fields(EventClasses::HASH) {
        let key = ctx.key(args.get(1));
        let removed = elements::remove(ctx, &key, FIELDS, args.iter_from(2))?;
        ctx.reply.count(removed);
        return Ok(());
    }
    let len_of = |entry: Entry<'_>| Ok(hash_of(entry)?.len());
    remove_elements(ctx, args, EventClasses::HASH, "hdel", len_of, hash::remove)
}

fn hlen(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_number(ctx, args, |entry| Ok(hash_of(entry)?.len()))
}

fn hexists(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_number(ctx, args, |entry| {
        Ok(hash_of(entry)?.get(args.get(2)).is_some().into())
    })
}

fn hstrlen(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_number(ctx, args, |entry| {
        let value = hash_of(entry)?.get(args.get(2));
        Ok(value.map_or(0, |value| with_text(value, <[u8]>::len)))
    })
}

/// Selects the reply of HKEYS, HVALS or HGETALL: fields, values or both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Selection {
    Fields,
    Values,
    Both,
}

impl Selection {
    fn write_header(self, reply: &mut Reply<'_>, len: usize) {
        match self {
            Self::Both => reply.map(len),
            Self::Fields | Self::Values => reply.array(len),
        }
    }

    #[inline(always)]
    fn write(self, reply: &mut Reply<'_>, field: Item<'_>, value: Item<'_>) {
        if self != Self::Values {
            reply_item(reply, field);
        }
        if self != Self::Fields {
            reply_item(reply, value);
        }
    }
}

fn frozen_fields(value: &Value) -> Option<FrozenElements> {
    match value {
        Value::Hash(table) => Some(pages::frozen(table)),
        _ => None,
    }
}

/// Runs HKEYS, HVALS or HGETALL. Replies: all fields or all values as an array, or both as a map.
fn reply_all(ctx: &mut Ctx<'_>, args: &Args<'_>, selection: Selection) -> Outcome {
    let head = |reply: &mut Reply<'_>, len| selection.write_header(reply, len);
    let write_element = move |reply: &mut Reply<'_>, element: Element<'_>| {
        selection.write(reply, element.name, Item::Bytes(element.value));
    };

    // With tiering, a hash with cold pages (on disk) is written in slices from a frozen copy. Its
    // hot pages may be paged out first, because a copy shares only the cold ones.
    paged::page_out_first(ctx, args, |value| matches!(value, Value::Hash(_)))?;
    if paged::reply_elements(ctx, args, &frozen_fields, &head, &write_element)? == Replied::Yes {
        return Ok(());
    }

    let missing = |reply: &mut Reply<'_>| head(reply, 0);
    read(ctx, args, missing, |entry, reply| {
        let hash = hash_of(entry)?;
        if selection == Selection::Both {
            reserve_for_all(reply, entry, hash.len());
        }

        let mut written = 0;
        head(reply, hash.len());
        hash.for_each(|field, value| {
            written += 1;
            selection.write(reply, field, value);
        });
        debug_assert_eq!(written, hash.len(), "the fields in the reply");
        Ok(())
    })
}

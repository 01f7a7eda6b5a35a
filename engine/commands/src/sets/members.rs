//! Sets: adding, removing, moving and finding members.

use super::{has_len, limits, reply_members, row, set_of};
use crate::common::pages;
use dovetail_command::collections::{
    finish_removal, has_elements, notify_write, read, read_number, remove_elements, reply_item,
};
use dovetail_command::paged::{self, Replied};
use dovetail_command::rows::{
    DELETE, FAST_GROW, FAST_READ, FAST_WRITE, INSERT, MOVED, READ, UNORDERED,
};
use dovetail_command::spec::NO_PAGES;
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, Ctx, Flags, KeyFlags, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::cold::FrozenElements;
use dovetail_dataset::keyspace::{Entry, EventClasses, Key, Stored};
use dovetail_dataset::value::Value;
use dovetail_dataset::value::pieces::Element;
use dovetail_dataset::value::set::{self, SetRef};
use dovetail_memory::Lookup;
use dovetail_resp::{Args, Reply};

pub(crate) const SPECS: &[Spec] = &[
    row("sadd", -3, "1.0.0", FAST_GROW, sadd)
        .pages(pages::all_elements)
        .cost("O(N) where N is the number of members")
        .keys(&[Keys::first(INSERT)])
        .doc("key member [member ...]", "Adds members to a set.")
        .history(&[("2.4.0", "Several members.")]),
    row("srem", -3, "1.0.0", FAST_WRITE, srem)
        .pages(pages::all_elements)
        .cost("O(N) where N is the number of members")
        .keys(&[Keys::first(DELETE)])
        .doc("key member [member ...]", "Removes members of a set.")
        .history(&[("2.4.0", "Several members.")]),
    row("smove", 4, "1.0.0", FAST_WRITE, smove)
        .pages(pages::last_element)
        .keys(MOVED)
        .doc(
            "source destination member",
            "Moves a member from one set to another.",
        ),
    row("sismember", -3, "1.0.0", FAST_READ, sismember)
        .pages(pages::first_element)
        .may_end_with("XX")
        .keys(&[Keys::first(KeyFlags::RO)])
        .doc("key member [XX]", "Checks whether a set has a member.")
        .history(&[("9.2.0", "`XX`.")]),
    row("smismember", -3, "6.2.0", FAST_READ, smismember)
        .pages(pages::all_elements)
        .cost("O(N) where N is the number of members asked for")
        .keys(&[Keys::first(READ)])
        .doc("key member [member ...]", "Checks which members a set has."),
    row("scard", 2, "1.0.0", FAST_READ, scard)
        .pages(NO_PAGES)
        .keys(&[Keys::first(KeyFlags::RO)])
        .doc("key", "Returns how many members a set has."),
    row("smembers", 2, "1.0.0", Flags::READONLY, smembers)
        .pages(pages::listed)
        .cost("O(N) where N is the size of the set")
        .keys(&[Keys::first(READ)])
        .doc("key", "Returns all members of a set.")
        .traits(Traits::LISTS_UNORDERED.union(Traits::BOUNDS_OWN_REPLY))
        .tips(UNORDERED),
];

/// Replies: how many members are new.
fn sadd(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let added = add_to(ctx, &key, args.iter_from(2))?;
    ctx.reply.count(added);
    Ok(())
}

/// Adds members to the set at `key`. Returns how many are new.
#[inline]
fn add_to<'w>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    members: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
) -> Result<usize, CmdError> {
    debug_assert!(members.len() > 0, "a new set would be empty");

    let limits = limits(ctx);
    let given = members.len();
    let db = ctx.keyspace.db(ctx.db);
    let (added, stored) = match db.entry(key) {
        Lookup::Occupied(mut entry) => {
            let len = set_of(entry.as_ref())?.len();
            let added = set::add(&mut entry, members.clone(), &limits);
            debug_assert!(
                has_len(&entry, len + added),
                "a set of {len} members has got another number than {added}"
            );
            (added, Stored::Replaced)
        }
        Lookup::Vacant(vacant) => (
            set::create(vacant, members.clone(), &limits),
            Stored::Created,
        ),
    };
    debug_assert!(added <= given, "{added} of {given} members are new");

    if added > 0 {
        db.changed_elements(key.bytes, added);
        db.describe_change(key, |edits, entry| edits.wrote(entry, members));
        notify_write(ctx, key, stored, EventClasses::SET, "sadd");
    }
    Ok(added)
}

/// Replies: how many members were removed.
fn srem(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let len_of = |entry: Entry<'_>| Ok(set_of(entry)?.len());
    remove_elements(ctx, args, EventClasses::SET, "srem", len_of, set::remove)
}

/// `SMOVE source destination member`.
/// Replies: 1 when the source had the member. Errors: the types of both keys are checked before
/// anything changes.
fn smove(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let from = ctx.key(args.get(1));
    let to = ctx.key(args.get(2));
    let member = args.get(3);
    let db = ctx.keyspace.peek_db(ctx.db);
    let Some(source) = db.find(&from) else {
        ctx.reply.integer(0);
        return Ok(());
    };

    let source = set_of(source)?;
    let target = db.find(&to).map(set_of).transpose()?;
    let has_member = source.contains(member);
    if !has_member || from.bytes == to.bytes {
        ctx.reply.integer(i64::from(has_member));
        return Ok(());
    }

    let len = source.len();
    let is_new = target.is_none_or(|set| !set.contains(member));
    let target_len = target.map_or(0, SetRef::len);
    if let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(&from) {
        set::remove(&mut entry, member);
    }
    finish_removal(ctx, &from, EventClasses::SET, "srem", 1, len);
    let db = ctx.keyspace.peek_db(ctx.db);
    db.describe_change(&from, |edits, _| edits.removed([member]));
    if is_new {
        add_to(ctx, &to, std::iter::once(member))?;
    }

    debug_assert!(
        has_elements(ctx, &to, target_len + usize::from(is_new)),
        "the member has not arrived"
    );
    ctx.reply.integer(1);
    Ok(())
}

/// Replies: 1 or 0; with XX, -1 when the key does not exist.
fn sismember(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let tells_missing = args.len() > 3;
    let missing = |reply: &mut Reply<'_>| reply.integer(-i64::from(tells_missing));
    read(ctx, args, missing, |entry, reply| {
        reply.integer(set_of(entry)?.contains(args.get(2)).into());
        Ok(())
    })
}

fn smismember(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let members = args.iter_from(2);
    let missing = |reply: &mut Reply<'_>| {
        reply.array(members.len());
        members.clone().for_each(|_| reply.integer(0));
    };
    read(ctx, args, missing, |entry, reply| {
        let set = set_of(entry)?;
        reply.array(members.len());
        for member in members.clone() {
            reply.integer(set.contains(member).into());
        }
        Ok(())
    })
}

fn scard(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_number(ctx, args, |entry| Ok(set_of(entry)?.len()))
}

fn frozen_members(value: &Value) -> Option<FrozenElements> {
    match value {
        Value::Set(table) => Some(pages::frozen(table)),
        _ => None,
    }
}

fn write_member(reply: &mut Reply<'_>, element: Element<'_>) {
    reply_item(reply, element.name);
}

fn smembers(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    paged::page_out_first(ctx, args, |value| matches!(value, Value::Set(_)))?;
    let head = |reply: &mut Reply<'_>, len| reply.set(len);
    if paged::reply_elements(ctx, args, &frozen_members, &head, &write_member)? == Replied::Yes {
        return Ok(());
    }

    let missing = |reply: &mut Reply<'_>| reply.set(0);
    read(ctx, args, missing, |entry, reply| {
        reply_members(reply, set_of(entry)?);
        Ok(())
    })
}

//! Sets: union, intersection and difference.

use super::{limits, reply_members, row, set_of};
use dovetail_base::DbIndex;
use dovetail_command::collections::{
    has_elements, notify_key_miss, notify_write, propagate_stored, remove_if_exists, reply_item,
};
use dovetail_command::external::{self, Combination, Membership, Output, Plan, Target};
use dovetail_command::paged::Replied;
use dovetail_command::rows::{GROW, OVERWRITE, READ, UNORDERED};
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, Ctx, Flags, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::{EventClasses, ExpireTime, Keyspace};
use dovetail_dataset::value::lookups::Batch;
use dovetail_dataset::value::pieces::Element;
use dovetail_dataset::value::scored_members::ScoredMembers;
use dovetail_dataset::value::set::{Limits, SetBuilder, SetRef};
use dovetail_dataset::value::{Item, with_text};
use dovetail_resp::{Args, Reply};
use std::ops::Range;

pub(super) const INTER_COST: &str =
    "O(N*M) where N is the size of the smallest set and M the number of sets";
pub(super) const COST: &str = "O(N) where N is the number of members of all sets";
const STORED: &[Keys] = &[Keys::first(OVERWRITE), Keys::range(2, -1, 1, READ)];

pub(crate) const SPECS: &[Spec] = &[
    row("sinter", -2, "1.0.0", Flags::READONLY, sinter)
        .cost(INTER_COST)
        .keys(&[Keys::all(READ)])
        .doc("key [key ...]", "Returns the intersection of several sets.")
        .traits(Traits::LISTS_UNORDERED.union(Traits::INTERSECTS))
        .tips(UNORDERED),
    row("sunion", -2, "1.0.0", Flags::READONLY, |ctx, args| {
        reply_combined(ctx, args, Membership::Any)
    })
    .cost(COST)
    .keys(&[Keys::all(READ)])
    .doc("key [key ...]", "Returns the union of several sets.")
    .traits(Traits::LISTS_UNORDERED.union(Traits::UNITES))
    .tips(UNORDERED),
    row("sdiff", -2, "1.0.0", Flags::READONLY, |ctx, args| {
        reply_combined(ctx, args, Membership::OnlyFirst)
    })
    .cost(COST)
    .keys(&[Keys::all(READ)])
    .doc(
        "key [key ...]",
        "Returns the members of the first set that are in no other set.",
    )
    .traits(Traits::LISTS_UNORDERED.union(Traits::SUBTRACTS))
    .tips(UNORDERED),
    row("sinterstore", -3, "1.0.0", GROW, |ctx, args| {
        store(ctx, args, Membership::All, "sinterstore")
    })
    .traits(Traits::INTERSECTS)
    .cost(INTER_COST)
    .keys(STORED)
    .doc(
        "destination key [key ...]",
        "Stores the intersection of several sets.",
    ),
    row("sunionstore", -3, "1.0.0", GROW, |ctx, args| {
        store(ctx, args, Membership::Any, "sunionstore")
    })
    .traits(Traits::UNITES)
    .cost(COST)
    .keys(STORED)
    .doc(
        "destination key [key ...]",
        "Stores the union of several sets.",
    ),
    row("sdiffstore", -3, "1.0.0", GROW, |ctx, args| {
        store(ctx, args, Membership::OnlyFirst, "sdiffstore")
    })
    .traits(Traits::SUBTRACTS)
    .cost(COST)
    .keys(STORED)
    .doc(
        "destination key [key ...]",
        "Stores the members of the first set that are in no other set.",
    ),
];

/// Plans the external operation for the sets at the indexes `keys`. `None` if the command can run in memory, or will fail.
pub(super) fn plan(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    keys: Range<usize>,
    membership: Membership,
    target: Target,
) -> Option<Plan> {
    let order =
        external::operand_order(ctx, args, keys, membership, |entry| set_of(entry).is_ok())?;
    Some(Plan {
        inputs: external::inputs_at(args, &order),
        combination: Some(Combination::unscored(membership)),
        order: None,
        target,
    })
}

/// Replies to SINTER, SUNION or SDIFF if the sets are too large to be combined in memory.
fn reply_external(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    membership: Membership,
) -> Result<Replied, CmdError> {
    let keys = 1..args.len();
    let planner = |ctx: &mut Ctx<'_>| plan(ctx, args, keys.clone(), membership, Target::Reply);
    let Some(output) = external::run(ctx, &planner)? else {
        return Ok(Replied::No);
    };

    let head = |reply: &mut Reply<'_>, len| reply.set(len);
    let write_element =
        |reply: &mut Reply<'_>, element: Element<'_>| reply_item(reply, element.name);
    external::reply(ctx, args.get(1), output, &head, &write_element)?;
    Ok(Replied::Yes)
}

fn sinter(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if reply_external(ctx, args, Membership::All)? == Replied::Yes {
        return Ok(());
    }

    ctx.check_repeated_keys(args, args.iter_from(1))?;
    notify_key_misses(ctx, args, 1..args.len());
    let sets = sets_at(ctx.keyspace, ctx.db, args, 1..args.len())?;
    let reply = &mut ctx.reply;
    let start = reply.position();
    let mut count = 0;
    intersect(&sets, |member| {
        reply_item(reply, member);
        count += 1;
        true
    });
    debug_assert!(
        sets.iter().all(|set| set.map_or(0, SetRef::len) >= count),
        "the intersection is larger than one of the sets"
    );
    reply.set_since(start, count);
    Ok(())
}

/// Computes one set from several, in memory.
fn combine<'l>(
    sets: &[Option<SetRef<'_>>],
    membership: Membership,
    limits: &'l Limits,
) -> SetBuilder<'l> {
    match membership {
        Membership::Any => unite(sets, limits),
        Membership::All => common(sets, limits),
        Membership::OnlyFirst => subtract(sets, limits),
    }
}

fn reply_combined(ctx: &mut Ctx<'_>, args: &Args<'_>, membership: Membership) -> Outcome {
    if reply_external(ctx, args, membership)? == Replied::Yes {
        return Ok(());
    }

    let limits = limits(ctx);
    ctx.check_repeated_keys(args, args.iter_from(1))?;
    notify_key_misses(ctx, args, 1..args.len());
    let sets = sets_at(ctx.keyspace, ctx.db, args, 1..args.len())?;
    reply_members(&mut ctx.reply, combine(&sets, membership, &limits).as_ref());
    Ok(())
}

/// Runs SUNIONSTORE, SINTERSTORE or SDIFFSTORE: `destination key [key ...]`.
/// Replies: how many members the destination has. An empty result removes the destination.
fn store(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    membership: Membership,
    event: &'static str,
) -> Outcome {
    let limits = limits(ctx);
    let target = ctx.key(args.get(1));
    let planner = |ctx: &mut Ctx<'_>| {
        let form = Target::Set(limits.clone());
        let mut plan = plan(ctx, args, 2..args.len(), membership, form)?;
        if external::has_expired_members(ctx, &plan.inputs) {
            plan.target = external::in_memory(ctx);
        }
        Some(plan)
    };

    let result = match external::run(ctx, &planner)? {
        Some(Output::Paged(result)) => {
            external::store(ctx, &target, result, EventClasses::SET, event);
            return Ok(());
        }
        Some(output) => {
            let mut result = SetBuilder::new(0, &limits);
            for (member, _) in output.into_members() {
                result.add_item(Item::Bytes(&member));
            }
            result
        }
        None => {
            // Refuse a request that repeats source keys so often that it exceeds its work budget.
            ctx.check_repeated_keys(args, args.iter_from(2))?;
            notify_key_misses(ctx, args, 2..args.len());
            let sets = sets_at(ctx.keyspace, ctx.db, args, 2..args.len())?;
            combine(&sets, membership, &limits)
        }
    };
    let count = result.len();

    // Propagate the result if a source has expired members: the AOF and the replicas still have
    // them.
    let mut sources = args.iter_from(2);
    if sources.any(|source| ctx.keyspace.hides_elements(ctx.db, &ctx.key(source))) {
        let mut members: Vec<Box<[u8]>> = Vec::new();
        result.as_ref().visit(|member| {
            members.push(with_text(member, |text| text.into()));
            true
        });
        propagate_stored(ctx, "SADD", &target, members.iter());
    }

    if count > 0 {
        let db = ctx.keyspace.db(ctx.db);
        let stored = result.store(|tag, body| db.put(&target, tag, body, ExpireTime::Clear));
        notify_write(ctx, &target, stored, EventClasses::SET, event);
    } else {
        remove_if_exists(ctx, &target);
    }
    debug_assert!(
        has_elements(ctx, &target, count),
        "the destination of {event} does not have the {count} members of the result"
    );

    ctx.reply.count(count);
    Ok(())
}

/// Adds a `keymiss` notification for each missing key. `indexes` are the indexes of the keys in `args`.
pub(super) fn notify_key_misses(ctx: &mut Ctx<'_>, args: &Args<'_>, indexes: Range<usize>) {
    if !ctx.keyspace.notifies().contains(EventClasses::KEY_MISS) {
        return;
    }
    for index in indexes {
        let key = ctx.key(args.get(index));
        match ctx.keyspace.peek_db(ctx.db).find(&key).map(set_of) {
            None => notify_key_miss(ctx, &key),
            Some(Ok(_)) => {}
            // The command fails at this key, and does not look up the others.
            Some(Err(_)) => return,
        }
    }
}

/// Looks up the sets whose keys are in a range of the arguments; `None` for a missing key.
pub(super) fn sets_at<'k>(
    keyspace: &'k Keyspace,
    db: DbIndex,
    args: &Args<'_>,
    indexes: Range<usize>,
) -> Result<Vec<Option<SetRef<'k>>>, CmdError> {
    let db = keyspace.peek_db(db);
    let read = |index| db.read(&keyspace.key(args.get(index))).map(set_of);
    indexes.map(|index| read(index).transpose()).collect()
}

/// Visits the members that are in all sets, until `visit` returns false.
pub(super) fn intersect(sets: &[Option<SetRef<'_>>], mut visit: impl FnMut(Item<'_>) -> bool) {
    let present: Option<Vec<SetRef<'_>>> = sets.iter().copied().collect();
    let Some(mut sets) = present else { return };
    sets.sort_by_key(|set| set.len());
    sets.dedup_by(|set, previous| set.is_same_table(*previous));
    let Some((smallest, others)) = sets.split_first() else {
        return;
    };

    // Batches save hashing and cache misses, and intsets have neither.
    if sets.iter().all(|set| matches!(set, SetRef::Ints(_))) {
        smallest.visit(|member| {
            let is_common = others.iter().all(|other| other.contains_item(member));
            !is_common || visit(member)
        });
        return;
    }

    Batch::each(ScoredMembers::Set(*smallest), &mut |batch| {
        for other in others {
            batch.intersect(ScoredMembers::Set(*other), |score, _| score);
            if batch.is_empty() {
                break;
            }
        }
        batch.members().all(|(member, _)| visit(member))
    });
}

fn common<'l>(sets: &[Option<SetRef<'_>>], limits: &'l Limits) -> SetBuilder<'l> {
    let mut result = SetBuilder::new(0, limits);
    intersect(sets, |member| {
        result.add_item(member);
        true
    });
    debug_assert!(
        sets.iter()
            .all(|set| set.map_or(0, SetRef::len) >= result.len()),
        "the intersection is larger than one of the sets"
    );
    result
}

pub(super) fn unite<'l>(sets: &[Option<SetRef<'_>>], limits: &'l Limits) -> SetBuilder<'l> {
    let mut result = SetBuilder::new(0, limits);
    for set in sets.iter().flatten() {
        set.visit(|member| {
            result.add_item(member);
            true
        });
        debug_assert!(
            set.len() <= result.len(),
            "the union is smaller than one of the sets"
        );
    }
    result
}

/// The members of the first set that are in no other set.
///
/// Either it looks up each member of the first set in the others, or it removes the members of the
/// others from a copy of the first, whichever is less work.
pub(super) fn subtract<'l>(sets: &[Option<SetRef<'_>>], limits: &'l Limits) -> SetBuilder<'l> {
    let mut result = SetBuilder::new(0, limits);
    let Some((Some(first), others)) = sets.split_first() else {
        return result;
    };

    let mut others: Vec<SetRef<'_>> = others.iter().flatten().copied().collect();
    if others.iter().any(|other| other.is_same_table(*first)) {
        return result;
    }

    let others_len: usize = others.iter().map(|set| set.len()).sum();
    if first.len().saturating_mul(others.len()) <= first.len() + others_len {
        // Probe the largest set first: it most likely has the member.
        others.sort_by_key(|set| std::cmp::Reverse(set.len()));
        Batch::each(ScoredMembers::Set(*first), &mut |batch| {
            batch.subtract_all(others.iter().copied().map(ScoredMembers::Set));
            for (member, _) in batch.members() {
                result.add_item(member);
            }
            true
        });
        return result;
    }

    first.visit(|member| {
        result.add_item(member);
        true
    });
    for set in others {
        set.visit(|member| {
            result.remove_item(member);
            !result.is_empty()
        });
    }
    debug_assert!(
        result.len() <= first.len(),
        "the difference is larger than the first set"
    );
    result
}

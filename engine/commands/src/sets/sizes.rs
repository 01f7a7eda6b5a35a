//! Sets: SINTERCARD, SUNIONCARD and SDIFFCARD, which count members without returning them.

use super::algebra::{
    COST, INTER_COST, intersect, notify_key_misses, plan, sets_at, subtract, unite,
};
use super::{limits, row};
use dovetail_command::collections::{count_limit, key_count};
use dovetail_command::external::{self, Membership, Output, Target};
use dovetail_command::options::is;
use dovetail_command::rows::READ;
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, Ctx, Flags, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::value::hyperloglog::{Element, Union};
use dovetail_dataset::value::set::SetRef;
use dovetail_dataset::value::with_text;
use dovetail_resp::Args;
use std::cmp::Reverse;

const COUNTED: &[Keys] = &[Keys::counted(1, READ)];
/// For up to this many sets, SUNIONCARD counts by looking up each member in the other sets. For more, it builds the
/// union.
const COMPARED_SETS_MAX: usize = 8;

pub(crate) const SPECS: &[Spec] = &[
    row("sintercard", -3, "7.0.0", Flags::READONLY, sintercard)
        .traits(Traits::INTERSECTS)
        .cost(INTER_COST)
        .keys(COUNTED)
        .doc(
            "numkeys key [key ...] [LIMIT limit]",
            "Returns the size of the intersection of several sets.",
        ),
    row("sunioncard", -3, "8.10.0", Flags::READONLY, sunioncard)
        .traits(Traits::UNITES)
        .cost(COST)
        .keys(COUNTED)
        .doc(
            "numkeys key [key ...] [APPROX] [LIMIT limit]",
            "Returns the size of the union of several sets, or with `APPROX` an estimate.",
        ),
    row("sdiffcard", -3, "8.10.0", Flags::READONLY, sdiffcard)
        .traits(Traits::SUBTRACTS)
        .cost(COST)
        .keys(COUNTED)
        .doc(
            "numkeys key [key ...] [LIMIT limit]",
            "Returns how many members of the first set are in no other set.",
        ),
];

/// Counts the members of a result, up to a limit.
#[derive(Clone, Copy, Debug, Default)]
struct Counter {
    count: u64,
    /// LIMIT: how many members to count at most; 0 for all.
    limit: u64,
    /// APPROX: an estimate is good enough.
    approximates: bool,
}

impl Counter {
    /// Adds `more` to the count. Returns true while the count is below the limit.
    fn add(&mut self, more: usize) -> bool {
        self.count = self.count.saturating_add(more as u64);
        let is_full = self.limit > 0 && self.count >= self.limit;
        if is_full {
            self.count = self.limit;
        }
        !is_full
    }
}

/// Reads the request and looks up its sets. Replies with the number of members that `count` has counted.
fn reply_count(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    membership: Membership,
    count: fn(&Ctx<'_>, &[Option<SetRef<'_>>], &mut Counter),
) -> Outcome {
    let keys = key_count(args, 1)?;
    if keys > args.len() - 2 {
        return refuse("ERR Number of keys can't be greater than number of args");
    }

    let mut counter = Counter::default();
    let mut options = Options::from(args, 2 + keys);
    while let Some(arg) = options.next() {
        if is(arg, "limit") {
            counter.limit = count_limit(&mut options)?;
        } else if membership == Membership::Any && is(arg, "approx") {
            counter.approximates = true;
        } else {
            return Err(CmdError::Syntax);
        }
    }

    let limit = if counter.limit == 0 {
        u64::MAX
    } else {
        counter.limit
    };
    let planner = |ctx: &mut Ctx<'_>| {
        let mut plan = plan(ctx, args, 2..2 + keys, membership, Target::Count(limit))?;
        if counter.approximates {
            // A HyperLogLog ignores repeated members by itself.
            plan.combination = None;
            plan.target = Target::Estimate;
        }
        Some(plan)
    };
    if let Some(Output::Count(count)) = external::run(ctx, &planner)? {
        ctx.reply.unsigned(count.min(limit));
        return Ok(());
    }

    notify_key_misses(ctx, args, 2..2 + keys);
    // Refuse a request that repeats keys so often that it exceeds its work budget.
    ctx.check_repeated_keys(args, args.iter_from(2).take(keys))?;
    let sets = sets_at(ctx.keyspace, ctx.db, args, 2..2 + keys)?;
    count(ctx, &sets, &mut counter);
    ctx.reply.unsigned(counter.count);
    Ok(())
}

/// Replies: how many members are in all sets, at most the limit.
fn sintercard(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_count(ctx, args, Membership::All, |_, sets, counter| {
        intersect(sets, |_| counter.add(1));
    })
}

/// Replies: how many members are in any of the sets, at most the limit. With APPROX it is the estimate of a
/// HyperLogLog, which needs the same memory for any number of members.
fn sunioncard(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_count(ctx, args, Membership::Any, |ctx, sets, counter| {
        if counter.approximates {
            counter.add(estimate_union(sets));
            return;
        }

        let mut present: Vec<SetRef<'_>> = sets.iter().flatten().copied().collect();
        if present.len() > COMPARED_SETS_MAX {
            counter.add(unite(sets, &limits(ctx)).len());
            return;
        }

        // Put the largest set first: the members of the first set are counted without any lookup.
        present.sort_by_key(|set| Reverse(set.len()));
        count_union(&present, counter);
    })
}

/// Counts each member in the first of `sets` that has it, until `counter` reaches its limit.
fn count_union(sets: &[SetRef<'_>], counter: &mut Counter) {
    let Some(first) = sets.first() else {
        return;
    };

    let mut is_below_limit = counter.add(first.len());
    for (index, set) in sets.iter().enumerate().skip(1) {
        if !is_below_limit {
            return;
        }
        let earlier_sets = &sets[..index];
        set.visit(|member| {
            if !earlier_sets.iter().any(|other| other.contains_item(member)) {
                is_below_limit = counter.add(1);
            }
            is_below_limit
        });
    }
}

/// Estimates how many members are in any of the sets.
fn estimate_union(sets: &[Option<SetRef<'_>>]) -> usize {
    let mut union = Union::default();
    for set in sets.iter().flatten() {
        set.visit(|member| {
            union.insert(with_text(member, Element::of));
            true
        });
    }
    usize::try_from(union.estimate()).unwrap_or(usize::MAX)
}

/// Replies: how many members of the first set are in no other set, at most the limit.
fn sdiffcard(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_count(ctx, args, Membership::OnlyFirst, |ctx, sets, counter| {
        let Some((Some(first), others)) = sets.split_first() else {
            return;
        };

        let mut others: Vec<SetRef<'_>> = others.iter().flatten().copied().collect();
        if others.iter().any(|other| other.is_same_table(*first)) {
            return;
        }

        let others_len: usize = others.iter().map(|set| set.len()).sum();
        let lookups = first.len().saturating_mul(others.len());
        // If looking up each member in all other sets is more work, build the difference.
        if others.len() > 1 && lookups > first.len() + others_len {
            counter.add(subtract(sets, &limits(ctx)).len());
            return;
        }

        // With one smaller set, count the common members by going through that set.
        if let [other] = others[..]
            && other.len() < first.len()
        {
            let mut common = 0;
            other.visit(|member| {
                common += usize::from(first.contains_item(member));
                true
            });
            counter.add(first.len() - common);
            return;
        }

        // Probe the largest set first: it most likely has the member.
        others.sort_by_key(|set| Reverse(set.len()));
        first.visit(|member| {
            if others.iter().any(|other| other.contains_item(member)) {
                return true;
            }
            // Returns false, which ends the visit, once LIMIT is reached.
            counter.add(1)
        });
    })
}

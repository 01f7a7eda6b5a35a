//! Sets: SINTERCARD, SUNIONCARD and SDIFFCARD, which count members without returning them.

use super::algebra::{COST, INTER_COST, intersect, notify_key_misses, sets_at, subtract, unite};
use super::limits;
use crate::rows::READ;
use dovetail_context::collections::{count_limit, key_count};
use dovetail_context::options::is;
use dovetail_context::{CmdError, Ctx, Flags, Group, Keys, Options, Outcome, Spec};
use dovetail_dataset::value::hyperloglog::{Element, Union};
use dovetail_dataset::value::set::SetRef;
use dovetail_dataset::value::with_text;
use dovetail_resp::Args;
use std::cmp::Reverse;
use std::ops::Range;

const COUNTED: &[Keys] = &[Keys::counted(1, READ)];
/// For up to this many sets, SUNIONCARD counts by looking up each member in the other sets. For more, it builds the
/// union.
const COMPARED_SETS_MAX: usize = 8;

pub(crate) const SPECS: &[Spec] = &[
    Spec::new("sintercard", -3, sintercard)
        .of(Group::Set, "7.0.0", INTER_COST)
        .flags(Flags::READONLY)
        .keys(COUNTED)
        .doc(
            "numkeys key [key ...] [LIMIT limit]",
            "Returns the size of the intersection of several sets.",
        ),
    Spec::new("sunioncard", -3, sunioncard)
        .of(Group::Set, "8.10.0", COST)
        .flags(Flags::READONLY)
        .keys(COUNTED)
        .doc(
            "numkeys key [key ...] [APPROX] [LIMIT limit]",
            "Returns the size of the union of several sets, or with `APPROX` an estimate.",
        ),
    Spec::new("sdiffcard", -3, sdiffcard)
        .of(Group::Set, "8.10.0", COST)
        .flags(Flags::READONLY)
        .keys(COUNTED)
        .doc(
            "numkeys key [key ...] [LIMIT limit]",
            "Returns how many members of the first set are in no other set.",
        ),
];

/// The arguments of SINTERCARD, SUNIONCARD and SDIFFCARD.
#[derive(Clone, Debug)]
struct SizeQuery {
    /// The indexes of the keys in the request.
    keys: Range<usize>,
    /// How many members to count at most; 0 for all.
    limit: u64,
    /// APPROX: an estimate will do.
    approximates: bool,
}

/// Tells the argument parser whether the command accepts the option APPROX.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Estimates {
    Allowed,
    Refused,
}

impl SizeQuery {
    fn read(args: &Args<'_>, estimates: Estimates) -> Result<Self, CmdError> {
        let keys = key_count(args, 1)?;
        if keys > args.len() - 2 {
            return Err(CmdError::fixed(
                "ERR Number of keys can't be greater than number of args",
            ));
        }
        let mut request = Self {
            keys: 2..2 + keys,
            limit: 0,
            approximates: false,
        };
        let mut options = Options::from(args, request.keys.end);
        while let Some(word) = options.next() {
            if is(word, "limit") && options.left() > 0 {
                request.limit = count_limit(&mut options)?;
            } else if estimates == Estimates::Allowed && is(word, "approx") {
                request.approximates = true;
            } else {
                return Err(CmdError::Syntax);
            }
        }
        Ok(request)
    }
}

/// Counts the members of a result, up to a limit.
#[derive(Clone, Copy, Debug)]
struct Counter {
    count: u64,
    limit: u64,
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

/// Looks up the sets of the request, calls `count` to count the members of the result, and replies with that number.
fn reply_count(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    request: SizeQuery,
    count: impl FnOnce(&Ctx<'_>, &[Option<SetRef<'_>>], &mut Counter),
) -> Outcome {
    notify_key_misses(ctx, args, request.keys.clone());
    let sets = sets_at(ctx.keyspace, ctx.db, args, request.keys)?;
    let mut counter = Counter {
        count: 0,
        limit: request.limit,
    };
    count(ctx, &sets, &mut counter);
    ctx.reply.unsigned(counter.count);
    Ok(())
}

/// Replies: how many members are in all sets, at most the limit.
fn sintercard(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = SizeQuery::read(args, Estimates::Refused)?;
    reply_count(ctx, args, request, |_, sets, counter| {
        intersect(sets, |_| counter.add(1));
    })
}

/// Replies: how many members are in any of the sets, at most the limit. With APPROX it is the estimate of a
/// HyperLogLog, which needs the same memory for any number of members.
fn sunioncard(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = SizeQuery::read(args, Estimates::Allowed)?;
    let approximates = request.approximates;
    reply_count(ctx, args, request, |ctx, sets, counter| {
        if approximates {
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
        for (index, set) in present.iter().enumerate() {
            let before = &present[..index];
            let mut goes_on = true;
            if before.is_empty() {
                goes_on = counter.add(set.len());
            } else {
                set.visit(|member| {
                    let is_new = !before.iter().any(|other| other.contains_item(member));
                    goes_on = !is_new || counter.add(1);
                    goes_on
                });
            }
            if !goes_on {
                return;
            }
        }
    })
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
    let request = SizeQuery::read(args, Estimates::Refused)?;
    reply_count(ctx, args, request, |ctx, sets, counter| {
        let Some((Some(first), others)) = sets.split_first() else {
            return;
        };
        let mut others: Vec<SetRef<'_>> = others.iter().flatten().copied().collect();
        let all: usize = others.iter().map(|set| set.len()).sum();
        if others.len() > 1 && first.len().saturating_mul(others.len()) > first.len() + all {
            counter.add(subtract(sets, &limits(ctx)).len());
            return;
        }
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
            others.iter().any(|other| other.contains_item(member)) || counter.add(1)
        });
    })
}

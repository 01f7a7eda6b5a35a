//! Sorted sets: adding and removing members, and changing scores.

use super::bounds::{LexRange, ScoreRange};
use super::{members_at, pages, row, score_at};
use crate::common::pages::all_elements;
use dovetail_command::collections::{finish_removal, range_of, remove_elements};
use dovetail_command::options::{integer, is};
use dovetail_command::rows::{CHANGE, DELETE, FAST_GROW, FAST_WRITE, UPDATE};
use dovetail_command::sorted_sets::{AddOptions, add_members, zset_of};
use dovetail_command::spec::Handler;
use dovetail_command::{CmdError, Ctx, Flags, Keys, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::{Entry, EventClasses};
use dovetail_dataset::value::zset::{self, ZsetRef};
use dovetail_resp::Args;
use std::ops::Range;

const RANGE_COST: &str =
    "O(log(N)+M) where N is the size of the sorted set and M the number of members removed";

const fn remover(name: &'static str, since: &'static str, run: Handler) -> Spec {
    row(name, 4, since, Flags::WRITE, run)
        .cost(RANGE_COST)
        .keys(const { &[Keys::first(DELETE)] })
}

pub(crate) const SPECS: &[Spec] = &[
    row("zadd", -4, "1.2.0", FAST_GROW, zadd)
        .pages(pages::added)
        .cost("O(log(N)) for each member, where N is the size of the sorted set")
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...]",
            "Adds members to a sorted set, or changes their scores.",
        )
        .history(&[
            ("2.4.0", "Several members."),
            ("3.0.2", "`XX`, `NX`, `CH` and `INCR`."),
            ("6.2.0", "`GT` and `LT`."),
        ]),
    row("zincrby", 4, "1.2.0", FAST_GROW, zincrby)
        .pages(pages::incremented)
        .cost("O(log(N)) where N is the size of the sorted set")
        .keys(&[Keys::first(CHANGE)])
        .doc(
            "key increment member",
            "Increments the score of a member of a sorted set.",
        ),
    row("zrem", -3, "1.2.0", FAST_WRITE, zrem)
        .pages(all_elements)
        .cost("O(M*log(N)) where N is the size of the sorted set and M the number of members")
        .keys(&[Keys::first(DELETE)])
        .doc(
            "key member [member ...]",
            "Removes members of a sorted set.",
        )
        .history(&[("2.4.0", "Several members.")]),
    remover("zremrangebyrank", "2.0.0", zremrangebyrank)
        .pages(pages::ranks)
        .doc(
            "key start stop",
            "Removes the members within a range of ranks.",
        ),
    remover("zremrangebyscore", "1.2.0", zremrangebyscore)
        .pages(pages::scores)
        .doc(
            "key min max",
            "Removes the members whose scores are within a range.",
        ),
    remover("zremrangebylex", "2.8.9", zremrangebylex)
        .pages(pages::names)
        .doc(
            "key min max",
            "Removes the members within a range of names.",
        ),
];

/// Replies: how many members are new; with CH how many are new or changed; with INCR the new score, or
/// null if a condition prevented the change.
fn zadd(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    add(ctx, args, AddRequest::read(args)?)
}

fn zincrby(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    add(ctx, args, AddRequest::increment())
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AddRequest {
    pub(super) options: AddOptions,
    /// CH: the reply also counts members that have a new score.
    counts_changed: bool,
    /// How many options are between the key and the score-member pairs.
    pub(super) option_count: usize,
}

impl AddRequest {
    /// The request of ZINCRBY.
    pub(super) fn increment() -> Self {
        let mut request = Self::default();
        request.options.is_increment = true;
        request
    }

    /// Reads the options of ZADD, and checks that pairs of score and member follow them.
    #[inline]
    pub(super) fn read(args: &Args<'_>) -> Result<Self, CmdError> {
        let mut request = Self::default();
        let options = &mut request.options;
        while let Some(arg) = args.try_get(2 + request.option_count) {
            // An argument that does not begin with a letter is a score.
            let is_option = arg.first().is_some_and(u8::is_ascii_alphabetic);
            let option = match arg {
                _ if !is_option => break,
                _ if is(arg, "nx") => &mut options.only_new,
                _ if is(arg, "xx") => &mut options.only_existing,
                _ if is(arg, "gt") => &mut options.only_greater,
                _ if is(arg, "lt") => &mut options.only_less,
                _ if is(arg, "ch") => &mut request.counts_changed,
                _ if is(arg, "incr") => &mut options.is_increment,
                _ => break,
            };
            *option = true;
            request.option_count += 1;
        }

        let count = args.len() - 2 - request.option_count;
        if count == 0 || !count.is_multiple_of(2) {
            return Err(CmdError::Syntax);
        }
        check(request.options, count / 2)?;
        Ok(request)
    }
}

/// Refuses options that exclude each other.
fn check(options: AddOptions, pairs: usize) -> Outcome {
    if options.only_new && options.only_existing {
        return refuse("ERR XX and NX options at the same time are not compatible");
    }
    let limits = [options.only_new, options.only_greater, options.only_less];
    if limits.iter().filter(|is_set| **is_set).count() > 1 {
        return refuse("ERR GT, LT, and/or NX options at the same time are not compatible");
    }
    if options.is_increment && pairs > 1 {
        return refuse("ERR INCR option supports a single increment-element pair");
    }
    Ok(())
}

/// Adds the score-member pairs of the request.
#[inline]
fn add(ctx: &mut Ctx<'_>, args: &Args<'_>, request: AddRequest) -> Outcome {
    let first = 2 + request.option_count;
    let pairs = (args.len() - first) / 2;
    debug_assert!(
        pairs > 0 && first + 2 * pairs == args.len(),
        "a score has no member"
    );

    // Parse all scores before anything changes. A request with one pair allocates nothing.
    let first_score = score_at(args.get(first))?;
    let mut other_scores = Vec::with_capacity(pairs - 1);
    for index in 1..pairs {
        other_scores.push(score_at(args.get(first + 2 * index))?);
    }
    let pair = |index: usize| {
        let score = if index == 0 {
            first_score
        } else {
            other_scores[index - 1]
        };
        (args.get(first + 2 * index + 1), score)
    };

    let key = ctx.key(args.get(1));
    let tally = add_members(ctx, &key, pairs, pair, request.options)?;

    match (request.options.is_increment, tally.score) {
        (true, Some(score)) => ctx.reply.double(score),
        (true, None) => ctx.reply.null(),
        (false, _) if request.counts_changed => ctx.reply.count(tally.added + tally.changed),
        (false, _) => ctx.reply.count(tally.added),
    }
    Ok(())
}

/// Replies: how many members were removed.
fn zrem(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let len_of = |entry: Entry<'_>| Ok(zset_of(entry)?.len());
    remove_elements(
        ctx,
        args,
        EventClasses::ZSET,
        "zrem",
        len_of,
        |entry, member| zset::remove(entry, member).is_some(),
    )
}

fn zremrangebyrank(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let start = integer(args.get(2))?;
    let stop = integer(args.get(3))?;
    remove_range(ctx, args, "zremrangebyrank", |zset| {
        range_of(start, stop, zset.len())
    })
}

fn zremrangebyscore(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let range = ScoreRange::read(args.get(2), args.get(3))?;
    range.check_for_write(ctx)?;
    remove_range(ctx, args, "zremrangebyscore", |zset| range.ranks(zset))
}

fn zremrangebylex(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let range = LexRange::read(args.get(2), args.get(3))?;
    remove_range(ctx, args, "zremrangebylex", |zset| range.ranks(zset))
}

/// Removes the members at the `ranks` from the sorted set at argument 1.
/// Replies: how many members were removed.
fn remove_range(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    event: &'static str,
    ranks: impl FnOnce(ZsetRef<'_>) -> Range<usize>,
) -> Outcome {
    let key = ctx.key(args.get(1));
    let mut removed = 0;
    let wants_members = ctx.keyspace.peek_db(ctx.db).wants_description(&key);
    if let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(&key) {
        let zset = zset_of(entry.as_ref())?;
        let ranks = ranks(zset);
        let len = zset.len();
        debug_assert!(ranks.end <= len, "{event} removes more than all members");
        removed = ranks.len();
        // The members of cold pages are removed without being read.
        let is_cold =
            || matches!(zset, ZsetRef::Large(large) if large.has_cold_ranks(ranks.clone()));
        let lists_members = wants_members && removed > 0 && !is_cold();
        let members = lists_members
            .then(|| members_at(zset, ranks.clone()))
            .flatten();

        // Remove members one by one only if some remain; otherwise the whole key is removed.
        if removed < len {
            zset::remove_range(&mut entry, ranks);
        }
        finish_removal(ctx, &key, EventClasses::ZSET, event, removed, len);
        if let Some(members) = members {
            let db = ctx.keyspace.peek_db(ctx.db);
            db.describe_change(&key, |edits, _| edits.removed(members));
        }
    }

    ctx.reply.count(removed);
    Ok(())
}

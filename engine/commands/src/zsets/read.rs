//! Sorted sets: scores, ranks and counts.

use super::bounds::{LexRange, ScoreRange};
use super::{pages, row};
use crate::common::pages::{all_elements, first_element};
use dovetail_command::collections::{read, read_number};
use dovetail_command::rows::{FAST_READ, READ};
use dovetail_command::sorted_sets::zset_of;
use dovetail_command::spec::{Handler, NO_PAGES};
use dovetail_command::{Ctx, KeyFlags, Keys, Options, Outcome, Spec};
use dovetail_dataset::value::zset::Direction;
use dovetail_resp::{Args, Reply};

const COST: &str = "O(log(N)) where N is the size of the sorted set";

const fn ranker(name: &'static str, arity: i16, since: &'static str, run: Handler) -> Spec {
    row(name, arity, since, FAST_READ, run)
        .cost(COST)
        .keys(const { &[Keys::first(READ)] })
}

pub(crate) const SPECS: &[Spec] = &[
    row("zscore", 3, "1.2.0", FAST_READ, zscore)
        .pages(first_element)
        .keys(&[Keys::first(READ)])
        .doc(
            "key member",
            "Returns the score of a member of a sorted set.",
        ),
    row("zmscore", -3, "6.2.0", FAST_READ, zmscore)
        .pages(all_elements)
        .cost("O(N) where N is the number of members")
        .keys(&[Keys::first(READ)])
        .doc(
            "key member [member ...]",
            "Returns the scores of members of a sorted set.",
        ),
    row("zcard", 2, "1.2.0", FAST_READ, zcard)
        .pages(NO_PAGES)
        .keys(&[Keys::first(KeyFlags::RO)])
        .doc("key", "Returns how many members a sorted set has."),
    ranker("zcount", 4, "2.0.0", zcount)
        .pages(pages::score_bounds)
        .doc(
            "key min max",
            "Returns how many members have scores within a range.",
        ),
    ranker("zlexcount", 4, "2.8.9", zlexcount)
        .pages(pages::lex_bounds)
        .doc(
            "key min max",
            "Returns how many members are within a range of names.",
        ),
    ranker("zrank", -3, "2.0.0", |ctx, args| {
        rank(ctx, args, Direction::Ascending)
    })
    .pages(first_element)
    .doc(
        "key member [WITHSCORE]",
        "Returns the rank of a member, lowest score first.",
    )
    .history(&[("7.2.0", "`WITHSCORE`.")]),
    ranker("zrevrank", -3, "2.0.0", |ctx, args| {
        rank(ctx, args, Direction::Descending)
    })
    .pages(first_element)
    .doc(
        "key member [WITHSCORE]",
        "Returns the rank of a member, highest score first.",
    )
    .history(&[("7.2.0", "`WITHSCORE`.")]),
];

/// Replies: the score; null when the key or the member does not exist.
fn zscore(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, Reply::null, |entry, reply| {
        reply_score(reply, zset_of(entry)?.score(args.get(2)));
        Ok(())
    })
}

/// Replies: an array of scores, with null for members that do not exist.
fn zmscore(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let members = args.iter_from(2);
    let missing = |reply: &mut Reply<'_>| {
        reply.array(members.len());
        members.clone().for_each(|_| reply.null());
    };
    read(ctx, args, missing, |entry, reply| {
        let zset = zset_of(entry)?;
        reply.array(members.len());
        zset.scores(members.clone(), |score| reply_score(reply, score));
        Ok(())
    })
}

#[inline]
fn reply_score(reply: &mut Reply<'_>, score: Option<f64>) {
    match score {
        Some(score) => reply.double(score),
        None => reply.null(),
    }
}

fn zcard(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_number(ctx, args, |entry| Ok(zset_of(entry)?.len()))
}

fn zcount(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let range = ScoreRange::read(args.get(2), args.get(3))?;
    read_number(ctx, args, |entry| Ok(range.ranks(zset_of(entry)?).len()))
}

fn zlexcount(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let range = LexRange::read(args.get(2), args.get(3))?;
    read_number(ctx, args, |entry| Ok(range.ranks(zset_of(entry)?).len()))
}

/// Runs ZRANK or ZREVRANK: `key member [WITHSCORE]`.
/// Replies: the rank; with WITHSCORE an array of rank and score; null when the member does not exist.
fn rank(ctx: &mut Ctx<'_>, args: &Args<'_>, direction: Direction) -> Outcome {
    if args.len() > 4 {
        return Err(ctx.arity_error());
    }
    let mut options = Options::from(args, 3);
    let has_score = options.take("withscore");
    options.end()?;

    let missing = |reply: &mut Reply<'_>| {
        if has_score {
            reply.null_array()
        } else {
            reply.null()
        }
    };
    read(ctx, args, missing, |entry, reply| {
        let zset = zset_of(entry)?;
        let Some((rank, score)) = zset.rank(args.get(2)) else {
            missing(reply);
            return Ok(());
        };

        debug_assert!(rank < zset.len(), "a member has a rank after the last one");
        let rank = match direction {
            Direction::Ascending => rank,
            Direction::Descending => zset.len() - 1 - rank,
        };

        if has_score {
            reply.array(2);
        }
        reply.count(rank);
        if has_score {
            reply.double(score);
        }
        Ok(())
    })
}

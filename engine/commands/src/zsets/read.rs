//! Sorted sets: scores, ranks and counts.

use super::bounds::{LexRange, ScoreRange};
use super::zset_of;
use crate::rows::{FAST_READ, READ};
use dovetail_context::collections::{read, read_number};
use dovetail_context::ctx::NullReply;
use dovetail_context::options::is;
use dovetail_context::spec::Handler;
use dovetail_context::{CmdError, Ctx, Group, KeyFlags, Keys, Outcome, Spec};
use dovetail_resp::{Args, Reply};

const COST: &str = "O(log(N)) where N is the size of the sorted set";

const fn ranker(name: &'static str, arity: i16, run: Handler, since: &'static str) -> Spec {
    Spec::new(name, arity, run)
        .of(Group::SortedSet, since, COST)
        .flags(FAST_READ)
        .keys(const { &[Keys::first(READ)] })
}

pub(crate) const SPECS: &[Spec] = &[
    Spec::new("zscore", 3, zscore)
        .of(Group::SortedSet, "1.2.0", "O(1)")
        .flags(FAST_READ)
        .keys(&[Keys::first(READ)])
        .doc(
            "key member",
            "Returns the score of a member of a sorted set.",
        ),
    Spec::new("zmscore", -3, zmscore)
        .of(
            Group::SortedSet,
            "6.2.0",
            "O(N) where N is the number of members",
        )
        .flags(FAST_READ)
        .keys(&[Keys::first(READ)])
        .doc(
            "key member [member ...]",
            "Returns the scores of members of a sorted set.",
        ),
    Spec::new("zcard", 2, zcard)
        .of(Group::SortedSet, "1.2.0", "O(1)")
        .flags(FAST_READ)
        .keys(&[Keys::first(KeyFlags::RO)])
        .doc("key", "Returns how many members a sorted set has."),
    ranker("zcount", 4, zcount, "2.0.0").doc(
        "key min max",
        "Returns how many members have scores within a range.",
    ),
    ranker("zlexcount", 4, zlexcount, "2.8.9").doc(
        "key min max",
        "Returns how many members are within a range of names.",
    ),
    ranker("zrank", -3, zrank, "2.0.0")
        .doc(
            "key member [WITHSCORE]",
            "Returns the rank of a member, lowest score first.",
        )
        .history(&[("7.2.0", "`WITHSCORE`.")]),
    ranker("zrevrank", -3, zrevrank, "2.0.0")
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
        for member in members.clone() {
            reply_score(reply, zset.score(member));
        }
        Ok(())
    })
}

/// Writes a score or null to the reply.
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

fn zrank(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    rank(ctx, args, |rank, _| rank)
}

fn zrevrank(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    rank(ctx, args, |rank, len| len - 1 - rank)
}

/// Replies: the rank; with WITHSCORE an array of rank and score; null when the member does not exist.
/// `counted` converts the rank, given the number of members.
fn rank(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    counted: impl FnOnce(usize, usize) -> usize,
) -> Outcome {
    if args.len() > 4 {
        return Err(CmdError::Arity(ctx.command_name().into()));
    }
    let has_score = match args.try_get(3) {
        Some(word) if is(word, "withscore") => true,
        Some(_) => return Err(CmdError::Syntax),
        None => false,
    };
    let null_reply = if has_score {
        NullReply::NullArray
    } else {
        NullReply::Null
    };
    read(
        ctx,
        args,
        |reply| null_reply.write(reply),
        |entry, reply| {
            let zset = zset_of(entry)?;
            let Some((rank, score)) = zset.rank(args.get(2)) else {
                null_reply.write(reply);
                return Ok(());
            };
            debug_assert!(rank < zset.len(), "a member has a rank after the last one");
            if has_score {
                reply.array(2);
            }
            reply.count(counted(rank, zset.len()));
            if has_score {
                reply.double(score);
            }
            Ok(())
        },
    )
}

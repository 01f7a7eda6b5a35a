//! Sorted sets: ranges by rank, score and name.

use super::bounds::{LexRange, ScoreRange};
use super::{pages, reply_member, reply_ranks, row};
use dovetail_command::collections::{notify_key_miss, range_of, read};
use dovetail_command::options::{integer, is};
use dovetail_command::paged::{self, Replied};
use dovetail_command::rows::{GROW, OVERWRITE, READ};
use dovetail_command::sorted_sets::{store_result, zset_of};
use dovetail_command::spec::{Handler, Traits};
use dovetail_command::{CmdError, Ctx, Flags, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::cold::FrozenElements;
use dovetail_dataset::value::Value;
use dovetail_dataset::value::zset::Direction::{Ascending, Descending};
use dovetail_dataset::value::zset::{Direction, Zset, ZsetRef};
use dovetail_resp::{Args, Reply};
use dovetail_seam::value_type::PageReader;
use std::ops::Range;

const COST: &str =
    "O(log(N)+M) where N is the size of the sorted set and M the number of members returned";

const fn reader(name: &'static str, since: &'static str, run: Handler) -> Spec {
    row(name, -4, since, Flags::READONLY, run)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .cost(COST)
        .keys(const { &[Keys::first(READ)] })
}

pub(crate) const SPECS: &[Spec] = &[
    reader("zrange", "1.2.0", |ctx, args| reply_range(ctx, args, None))
        .pages(|args, _, value, from| pages::listed(args, None, value, from))
        .doc(
            "key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES] [XX]",
            "Returns the members within a range of ranks, scores or names.",
        )
        .history(&[
            ("6.2.0", "`REV`, `BYSCORE`, `BYLEX` and `LIMIT`."),
            ("9.2.0", "`XX`."),
        ]),
    row("zrangestore", -5, "6.2.0", GROW, zrangestore)
        .pages(|args, _, value, from| pages::range(args, 2, None, value, from))
        .cost(
            "O(log(N)+M) where N is the size of the sorted set and M the number of members stored",
        )
        .keys(&[Keys::first(OVERWRITE), Keys::at(2, READ)])
        .doc(
            "dst src min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]",
            "Stores the members within a range of ranks, scores or names.",
        ),
    reader("zrevrange", "1.2.0", |ctx, args| {
        reply_range(ctx, args, Some((By::Rank, Descending)))
    })
    .pages(|args, _, value, from| pages::listed(args, Some((By::Rank, Descending)), value, from))
    .doc(
        "key start stop [WITHSCORES] [XX]",
        "Returns the members within a range of ranks, highest score first.",
    )
    .deprecated("6.2.0", "`ZRANGE` with `REV`"),
    reader("zrangebyscore", "1.0.5", |ctx, args| {
        reply_range(ctx, args, Some((By::Score, Ascending)))
    })
    .pages(|args, _, value, from| pages::listed(args, Some((By::Score, Ascending)), value, from))
    .doc(
        "key min max [WITHSCORES] [LIMIT offset count] [XX]",
        "Returns the members whose scores are within a range.",
    )
    .history(&[("2.0.0", "`WITHSCORES`.")])
    .deprecated("6.2.0", "`ZRANGE` with `BYSCORE`"),
    reader("zrevrangebyscore", "2.2.0", |ctx, args| {
        reply_range(ctx, args, Some((By::Score, Descending)))
    })
    .pages(|args, _, value, from| pages::listed(args, Some((By::Score, Descending)), value, from))
    .doc(
        "key max min [WITHSCORES] [LIMIT offset count] [XX]",
        "Returns the members whose scores are within a range, highest first.",
    )
    .history(&[("2.1.6", "`min` and `max` may be exclusive.")])
    .deprecated("6.2.0", "`ZRANGE` with `REV` and `BYSCORE`"),
    reader("zrangebylex", "2.8.9", |ctx, args| {
        reply_range(ctx, args, Some((By::Lex, Ascending)))
    })
    .pages(|args, _, value, from| pages::listed(args, Some((By::Lex, Ascending)), value, from))
    .doc(
        "key min max [LIMIT offset count] [XX]",
        "Returns the members within a range of names.",
    )
    .deprecated("6.2.0", "`ZRANGE` with `BYLEX`"),
    reader("zrevrangebylex", "2.8.9", |ctx, args| {
        reply_range(ctx, args, Some((By::Lex, Descending)))
    })
    .pages(|args, _, value, from| pages::listed(args, Some((By::Lex, Descending)), value, from))
    .doc(
        "key max min [LIMIT offset count] [XX]",
        "Returns the members within a range of names, last first.",
    )
    .deprecated("6.2.0", "`ZRANGE` with `REV` and `BYLEX`"),
];

/// `ZRANGESTORE dst src min max [option ...]`. Replies: how many members were stored.
fn zrangestore(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = RangeRequest::read(args, 2, None)?;
    let target = ctx.key(args.get(1));
    let source = ctx.key(args.get(2));

    let hasher = ctx.keyspace.hasher().clone();
    let result = if let Some(entry) = ctx.keyspace.peek_db(ctx.db).read(&source) {
        let zset = zset_of(entry)?;
        let ranks = request.ranks(zset);
        let mut members = Vec::with_capacity(ranks.len());
        zset.range(ranks, Ascending, |member, score| {
            members.push((super::text_of(member), score));
        });
        Zset::from_sorted(&members, hasher)
    } else {
        notify_key_miss(ctx, &source);
        Zset::new(hasher)
    };

    store_result(ctx, &target, result, "zrangestore");
    Ok(())
}

/// The kind of bounds of a range: ranks, scores (BYSCORE) or member names (BYLEX).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Lex,
}

#[derive(Clone, Copy, Debug)]
enum Bounds<'a> {
    Ranks(i64, i64),
    Scores(ScoreRange),
    Names(LexRange<'a>),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct RangeRequest<'a> {
    bounds: Bounds<'a>,
    direction: Direction,
    offset: i64,
    /// How many members at most; negative for all.
    count: i64,
    with_scores: bool,
    /// XX: the reply is null if the key does not exist.
    tells_missing: bool,
}

impl<'a> RangeRequest<'a> {
    /// Reads the arguments after the key at `key_index`, which is 2 only for ZRANGESTORE. `fixed`
    /// is the order that the name of a command such as ZREVRANGEBYSCORE implies. If it is `None`,
    /// the options BYSCORE, BYLEX and REV decide.
    pub(super) fn read(
        args: &Args<'a>,
        key_index: usize,
        fixed: Option<(By, Direction)>,
    ) -> Result<Self, CmdError> {
        let (mut by, mut direction) = fixed.unzip();
        let stores = key_index == 2;
        let mut offset = 0;
        let mut count = -1;
        let mut with_scores = false;
        let mut tells_missing = false;

        let mut options = Options::from(args, key_index + 3);
        while let Some(arg) = options.next() {
            if !stores && is(arg, "withscores") {
                with_scores = true;
            } else if !stores && is(arg, "xx") {
                tells_missing = true;
            } else if is(arg, "limit") && options.left() >= 2 {
                offset = options.integer()?;
                count = options.integer()?;
            } else if direction.is_none() && is(arg, "rev") {
                direction = Some(Descending);
            } else if by.is_none() && is(arg, "bylex") {
                by = Some(By::Lex);
            } else if by.is_none() && is(arg, "byscore") {
                by = Some(By::Score);
            } else {
                return Err(CmdError::Syntax);
            }
        }

        let by = by.unwrap_or(By::Rank);
        let direction = direction.unwrap_or(Ascending);
        if by == By::Rank && count != -1 {
            return refuse(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE \
                 or BYLEX",
            );
        }
        if by == By::Lex && with_scores {
            return refuse("ERR syntax error, WITHSCORES not supported in combination with BYLEX");
        }

        let first = args.get(key_index + 1);
        let second = args.get(key_index + 2);
        let (min, max) = match direction {
            Ascending => (first, second),
            Descending => (second, first),
        };
        let bounds = match by {
            By::Rank => Bounds::Ranks(integer(first)?, integer(second)?),
            By::Score => Bounds::Scores(ScoreRange::read(min, max)?),
            By::Lex => Bounds::Names(LexRange::read(min, max)?),
        };

        Ok(Self {
            bounds,
            direction,
            offset,
            count,
            with_scores,
            tells_missing,
        })
    }

    /// Pages in what [`Self::ranks`] needs. Returns whether that is there.
    pub(super) fn page_in_bounds(&self, zset: &mut Zset, from: &mut dyn PageReader) -> bool {
        match self.bounds {
            Bounds::Ranks(..) => true,
            Bounds::Scores(range) => range.page_in_bounds(zset, from),
            Bounds::Names(range) => range.page_in_bounds(zset, from),
        }
    }

    /// The ranks of the members in the range, counted from the lowest score.
    pub(super) fn ranks(&self, zset: ZsetRef<'_>) -> Range<usize> {
        let ranks = match self.bounds {
            Bounds::Ranks(start, stop) => {
                let len = zset.len();
                let ranks = range_of(start, stop, len);
                return match self.direction {
                    Ascending => ranks,
                    Descending => len - ranks.end..len - ranks.start,
                };
            }
            Bounds::Scores(range) => range.ranks(zset),
            Bounds::Names(range) => range.ranks(zset),
        };

        // A negative offset skips all members, and a negative count takes all of them.
        let skipped = usize::try_from(self.offset).unwrap_or(usize::MAX);
        let skipped = skipped.min(ranks.len());
        let taken = usize::try_from(self.count).unwrap_or(usize::MAX);
        let taken = taken.min(ranks.len() - skipped);
        let limited = match self.direction {
            Ascending => ranks.start + skipped..ranks.start + skipped + taken,
            Descending => ranks.end - skipped - taken..ranks.end - skipped,
        };
        debug_assert!(
            ranks.start <= limited.start && limited.end <= ranks.end,
            "LIMIT makes a range larger"
        );
        limited
    }
}

/// Like [`reply_range`], but replies only if the range has cold members.
#[inline]
fn reply_paged(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    request: &RangeRequest<'_>,
) -> Result<Replied, CmdError> {
    let select = |value: &Value| {
        let Value::Zset(zset) = value else {
            return None;
        };
        let ranks = request.ranks(ZsetRef::Large(zset));
        let is_cold = zset.has_cold_ranks(ranks.clone());
        is_cold.then(|| FrozenElements::new(zset.pieces(ranks, request.direction)))
    };
    let head = |reply: &mut Reply<'_>, len: usize| {
        let is_flat = request.with_scores && !reply.is_resp3();
        reply.array(if is_flat { 2 * len } else { len });
    };

    paged::reply_elements(ctx, args, &select, &head, &|reply, element| {
        reply_member(reply, element.name, element.score, request.with_scores);
    })
}

/// Replies: an array of members, with their scores if WITHSCORES is given. With XX, null when the key does not exist.
fn reply_range(ctx: &mut Ctx<'_>, args: &Args<'_>, fixed: Option<(By, Direction)>) -> Outcome {
    let request = RangeRequest::read(args, 1, fixed)?;
    if reply_paged(ctx, args, &request)? == Replied::Yes {
        return Ok(());
    }

    let missing = |reply: &mut Reply<'_>| {
        if request.tells_missing {
            reply.null_array()
        } else {
            reply.array(0)
        }
    };
    read(ctx, args, missing, |entry, reply| {
        let zset = zset_of(entry)?;
        let ranks = request.ranks(zset);
        reply_ranks(reply, zset, ranks, request.direction, request.with_scores);
        Ok(())
    })
}

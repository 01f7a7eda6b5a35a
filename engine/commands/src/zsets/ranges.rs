//! Sorted sets: ranges by rank, score and name.

use super::bounds::{LexRange, ScoreRange};
use super::{Scores, reply_head, reply_member, rules, store_result, zset_of};
use crate::rows::{GROW, OVERWRITE, READ};
use dovetail_context::collections::read;
use dovetail_context::collections::{notify_key_miss, range_of};
use dovetail_context::options::{integer, is};
use dovetail_context::spec::Handler;
use dovetail_context::{CmdError, Ctx, Flags, Group, Keys, Options, Outcome, Spec};
use dovetail_dataset::value::with_text;
use dovetail_dataset::value::zset::{Direction, Zset, ZsetRef};
use dovetail_resp::Args;
use dovetail_resp::Reply;
use std::ops::Range;

const COST: &str =
    "O(log(N)+M) where N is the size of the sorted set and M the number of members returned";

const fn reader(name: &'static str, run: Handler, since: &'static str) -> Spec {
    Spec::new(name, -4, run)
        .of(Group::SortedSet, since, COST)
        .flags(Flags::READONLY)
        .keys(const { &[Keys::first(READ)] })
}

pub(crate) const SPECS: &[Spec] = &[
    reader("zrange", zrange, "1.2.0")
        .doc(
            "key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES] [XX]",
            "Returns the members within a range of ranks, scores or names.",
        )
        .history(&[
            ("6.2.0", "`REV`, `BYSCORE`, `BYLEX` and `LIMIT`."),
            ("9.2.0", "`XX`."),
        ]),
    Spec::new("zrangestore", -5, zrangestore)
        .of(
            Group::SortedSet,
            "6.2.0",
            "O(log(N)+M) where N is the size of the sorted set and M the number of members stored",
        )
        .flags(GROW)
        .keys(&[Keys::first(OVERWRITE), Keys::at(2, READ)])
        .doc(
            "dst src min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]",
            "Stores the members within a range of ranks, scores or names.",
        ),
    reader("zrevrange", zrevrange, "1.2.0")
        .doc(
            "key start stop [WITHSCORES] [XX]",
            "Returns the members within a range of ranks, highest score first.",
        )
        .deprecated("6.2.0", "`ZRANGE` with `REV`"),
    reader("zrangebyscore", zrangebyscore, "1.0.5")
        .doc(
            "key min max [WITHSCORES] [LIMIT offset count] [XX]",
            "Returns the members whose scores are within a range.",
        )
        .history(&[("2.0.0", "`WITHSCORES`.")])
        .deprecated("6.2.0", "`ZRANGE` with `BYSCORE`"),
    reader("zrevrangebyscore", zrevrangebyscore, "2.2.0")
        .doc(
            "key max min [WITHSCORES] [LIMIT offset count] [XX]",
            "Returns the members whose scores are within a range, highest first.",
        )
        .history(&[("2.1.6", "`min` and `max` may be exclusive.")])
        .deprecated("6.2.0", "`ZRANGE` with `REV` and `BYSCORE`"),
    reader("zrangebylex", zrangebylex, "2.8.9")
        .doc(
            "key min max [LIMIT offset count] [XX]",
            "Returns the members within a range of names.",
        )
        .deprecated("6.2.0", "`ZRANGE` with `BYLEX`"),
    reader("zrevrangebylex", zrevrangebylex, "2.8.9")
        .doc(
            "key max min [LIMIT offset count] [XX]",
            "Returns the members within a range of names, last first.",
        )
        .deprecated("6.2.0", "`ZRANGE` with `REV` and `BYLEX`"),
];

fn zrange(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let form = CommandForm {
        key: 1,
        by: None,
        direction: None,
        store: Store::Replied,
    };
    reply_range(ctx, args, form)
}

fn zrevrange(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_fixed(ctx, args, By::Rank, Direction::Descending)
}

fn zrangebyscore(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_fixed(ctx, args, By::Score, Direction::Ascending)
}

fn zrevrangebyscore(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_fixed(ctx, args, By::Score, Direction::Descending)
}

fn zrangebylex(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_fixed(ctx, args, By::Lex, Direction::Ascending)
}

fn zrevrangebylex(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_fixed(ctx, args, By::Lex, Direction::Descending)
}

/// Runs a command such as ZREVRANGEBYSCORE, whose name fixes the kind of bounds and the direction.
fn reply_fixed(ctx: &mut Ctx<'_>, args: &Args<'_>, by: By, direction: Direction) -> Outcome {
    let form = CommandForm {
        key: 1,
        by: Some(by),
        direction: Some(direction),
        store: Store::Replied,
    };
    reply_range(ctx, args, form)
}

fn zrangestore(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let form = CommandForm {
        key: 2,
        by: None,
        direction: None,
        store: Store::Stored,
    };
    let request = RangeRequest::read(args, form)?;
    let (target, source) = (ctx.key(args.get(1)), ctx.key(args.get(2)));
    let rules = rules(ctx);
    let mut result = Zset::new(rules.hasher);
    if let Some(entry) = ctx.keyspace.peek_db(ctx.db).read(&source) {
        let zset = zset_of(entry)?;
        let ranks = request.ranks(zset);
        let count = ranks.len();
        zset.range(ranks, Direction::Ascending, |member, score| {
            with_text(member, |member| result.insert(member, score));
        });
        debug_assert_eq!(result.len(), count, "the members in the range");
    } else {
        notify_key_miss(ctx, &source);
    }
    store_result(ctx, &target, result, "zrangestore");
    Ok(())
}

/// The kind of bounds of a range: ranks, scores (BYSCORE) or member names (BYLEX).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Lex,
}

/// Tells ZRANGESTORE, which stores the range, from the commands that return it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Store {
    Replied,
    Stored,
}

/// The syntax of one range command, such as ZRANGE or ZREVRANGEBYSCORE.
#[derive(Clone, Copy, Debug)]
struct CommandForm {
    /// The index of the word that is the key; the two bounds follow it.
    key: usize,
    /// The kind of bounds that the command's name fixes; `None` if the option BYSCORE or BYLEX chooses it.
    by: Option<By>,
    /// The order that the command's name fixes; `None` if the option REV chooses it.
    direction: Option<Direction>,
    store: Store,
}

#[derive(Clone, Copy, Debug)]
enum Bounds<'a> {
    Ranks(i64, i64),
    Scores(ScoreRange),
    Names(LexRange<'a>),
}

/// The arguments of a range command.
#[derive(Clone, Copy, Debug)]
struct RangeRequest<'a> {
    bounds: Bounds<'a>,
    direction: Direction,
    offset: i64,
    /// How many members at most; negative for all.
    count: i64,
    scores: Scores,
    /// XX: the reply is null if the key does not exist.
    tells_missing: bool,
}

impl<'a> RangeRequest<'a> {
    fn read(args: &Args<'a>, form: CommandForm) -> Result<Self, CmdError> {
        let (mut by, mut direction) = (form.by, form.direction);
        let (mut offset, mut count) = (0, -1);
        let (mut scores, mut tells_missing) = (Scores::Hidden, false);
        let mut options = Options::from(args, form.key + 3);
        while let Some(word) = options.next() {
            if form.store == Store::Replied && is(word, "withscores") {
                scores = Scores::Shown;
            } else if form.store == Store::Replied && is(word, "xx") {
                tells_missing = true;
            } else if is(word, "limit") && options.left() >= 2 {
                offset = options.integer()?;
                count = options.integer()?;
            } else if direction.is_none() && is(word, "rev") {
                direction = Some(Direction::Descending);
            } else if by.is_none() && is(word, "bylex") {
                by = Some(By::Lex);
            } else if by.is_none() && is(word, "byscore") {
                by = Some(By::Score);
            } else {
                return Err(CmdError::Syntax);
            }
        }
        let (by, direction) = (
            by.unwrap_or(By::Rank),
            direction.unwrap_or(Direction::Ascending),
        );
        if by == By::Rank && count != -1 {
            return Err(CmdError::fixed(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE \
                 or BYLEX",
            ));
        }
        if by == By::Lex && scores == Scores::Shown {
            return Err(CmdError::fixed(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }
        let (first, second) = (args.get(form.key + 1), args.get(form.key + 2));
        let (min, max) = match direction {
            Direction::Ascending => (first, second),
            Direction::Descending => (second, first),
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
            scores,
            tells_missing,
        })
    }

    /// The ranks of the members in the range, counted from the lowest score.
    fn ranks(&self, zset: ZsetRef<'_>) -> Range<usize> {
        let ranks = match self.bounds {
            Bounds::Ranks(start, stop) => {
                let len = zset.len();
                let ranks = range_of(start, stop, len);
                return match self.direction {
                    Direction::Ascending => ranks,
                    Direction::Descending => len - ranks.end..len - ranks.start,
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
            Direction::Ascending => ranks.start + skipped..ranks.start + skipped + taken,
            Direction::Descending => ranks.end - skipped - taken..ranks.end - skipped,
        };
        debug_assert!(
            ranks.start <= limited.start && limited.end <= ranks.end,
            "LIMIT makes a range larger"
        );
        limited
    }
}

/// Replies: an array of members, with their scores if WITHSCORES is given. With XX, null when the key does not exist.
fn reply_range(ctx: &mut Ctx<'_>, args: &Args<'_>, form: CommandForm) -> Outcome {
    let request = RangeRequest::read(args, form)?;
    let missing = |reply: &mut Reply<'_>| match request.tells_missing {
        true => reply.null_array(),
        false => reply.array(0),
    };
    read(ctx, args, missing, |entry, reply| {
        let zset = zset_of(entry)?;
        let ranks = request.ranks(zset);
        let (count, mut shown) = (ranks.len(), 0);
        reply_head(reply, count, request.scores);
        zset.range(ranks, request.direction, |member, score| {
            reply_member(reply, member, score, request.scores);
            shown += 1;
        });
        debug_assert_eq!(shown, count, "the members in the reply");
        Ok(())
    })
}

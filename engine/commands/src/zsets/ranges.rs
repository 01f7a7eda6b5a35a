//! Sorted sets: ranges by rank, score and name.

use super::bounds::{LexRange, ScoreRange};
use super::{pages, reply_member, reply_ranks, row};
use dovetail_command::collections::{notify_key_miss, range_of, read};
use dovetail_command::external::{self, Input, Output, Plan, Target};
use dovetail_command::options::{integer, is};
use dovetail_command::paged::{self, Replied};
use dovetail_command::rows::{GROW, OVERWRITE, READ};
use dovetail_command::sorted_sets::{rules, store_result, zset_of};
use dovetail_command::spec::{Handler, Traits};
use dovetail_command::{CmdError, Ctx, Flags, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::cold::FrozenElements;
use dovetail_dataset::keyspace::{EventClasses, Key};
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
    reader("zrange", "1.2.0", |ctx, args| {
        reply_range(ctx, args, RangeCommand::Range)
    })
    .pages(|args, _, value, from| pages::listed(args, RangeCommand::Range, value, from))
    .doc(
        "key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES] [XX]",
        "Returns the members within a range of ranks, scores or names.",
    )
    .history(&[
        ("6.2.0", "`REV`, `BYSCORE`, `BYLEX` and `LIMIT`."),
        ("9.2.0", "`XX`."),
    ]),
    row("zrangestore", -5, "6.2.0", GROW, zrangestore)
        .pages(|args, _, value, from| pages::listed(args, RangeCommand::Store, value, from))
        .cost(
            "O(log(N)+M) where N is the size of the sorted set and M the number of members stored",
        )
        .keys(&[Keys::first(OVERWRITE), Keys::at(2, READ)])
        .doc(
            "dst src min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]",
            "Stores the members within a range of ranks, scores or names.",
        ),
    reader("zrevrange", "1.2.0", |ctx, args| {
        reply_range(ctx, args, RangeCommand::Fixed(By::Rank, Descending))
    })
    .pages(|args, _, value, from| {
        pages::listed(args, RangeCommand::Fixed(By::Rank, Descending), value, from)
    })
    .doc(
        "key start stop [WITHSCORES] [XX]",
        "Returns the members within a range of ranks, highest score first.",
    )
    .deprecated("6.2.0", "`ZRANGE` with `REV`"),
    reader("zrangebyscore", "1.0.5", |ctx, args| {
        reply_range(ctx, args, RangeCommand::Fixed(By::Score, Ascending))
    })
    .pages(|args, _, value, from| {
        pages::listed(args, RangeCommand::Fixed(By::Score, Ascending), value, from)
    })
    .doc(
        "key min max [WITHSCORES] [LIMIT offset count] [XX]",
        "Returns the members whose scores are within a range.",
    )
    .history(&[("2.0.0", "`WITHSCORES`.")])
    .deprecated("6.2.0", "`ZRANGE` with `BYSCORE`"),
    reader("zrevrangebyscore", "2.2.0", |ctx, args| {
        reply_range(ctx, args, RangeCommand::Fixed(By::Score, Descending))
    })
    .pages(|args, _, value, from| {
        pages::listed(
            args,
            RangeCommand::Fixed(By::Score, Descending),
            value,
            from,
        )
    })
    .doc(
        "key max min [WITHSCORES] [LIMIT offset count] [XX]",
        "Returns the members whose scores are within a range, highest first.",
    )
    .history(&[("2.1.6", "`min` and `max` may be exclusive.")])
    .deprecated("6.2.0", "`ZRANGE` with `REV` and `BYSCORE`"),
    reader("zrangebylex", "2.8.9", |ctx, args| {
        reply_range(ctx, args, RangeCommand::Fixed(By::Lex, Ascending))
    })
    .pages(|args, _, value, from| {
        pages::listed(args, RangeCommand::Fixed(By::Lex, Ascending), value, from)
    })
    .doc(
        "key min max [LIMIT offset count] [XX]",
        "Returns the members within a range of names.",
    )
    .deprecated("6.2.0", "`ZRANGE` with `BYLEX`"),
    reader("zrevrangebylex", "2.8.9", |ctx, args| {
        reply_range(ctx, args, RangeCommand::Fixed(By::Lex, Descending))
    })
    .pages(|args, _, value, from| {
        pages::listed(args, RangeCommand::Fixed(By::Lex, Descending), value, from)
    })
    .doc(
        "key max min [LIMIT offset count] [XX]",
        "Returns the members within a range of names, last first.",
    )
    .deprecated("6.2.0", "`ZRANGE` with `REV` and `BYLEX`"),
];

/// `ZRANGESTORE dst src min max [option ...]`. Replies: how many members were stored.
fn zrangestore(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = RangeRequest::read(args, RangeCommand::Store)?;
    if let Bounds::Scores(range) = &request.bounds {
        range.check_for_write(ctx)?;
    }
    let target = ctx.key(args.get(1));
    let source = ctx.key(args.get(2));

    let hasher = ctx.keyspace.hasher().clone();
    let output = external::run(ctx, &|ctx| plan_copy(ctx, &source, &request))?;
    let result = if let Some(Output::Paged(result)) = output {
        external::store(ctx, &target, result, EventClasses::ZSET, "zrangestore");
        return Ok(());
    } else if let Some(output) = output {
        Zset::from_sorted(&output.into_members(), hasher)
    } else if let Some(entry) = ctx.keyspace.peek_db(ctx.db).read(&source) {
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

/// Plans the external operation of ZRANGESTORE, if its range has cold members.
fn plan_copy(ctx: &Ctx<'_>, source: &Key<'_>, request: &RangeRequest<'_>) -> Option<Plan> {
    let Value::Zset(zset) = paged::value_of(ctx, source)? else {
        return None;
    };
    let ranks = request.ranks(ZsetRef::Large(zset));
    zset.has_cold_ranks(ranks.clone()).then(|| Plan {
        inputs: vec![Input {
            key: source.bytes.into(),
            ranks: Some(ranks),
        }],
        combination: None,
        order: None,
        target: Target::SortedSet(rules(ctx)),
    })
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

/// The command that a range belongs to. It decides which options are allowed.
#[derive(Clone, Copy, Debug)]
pub(super) enum RangeCommand {
    /// ZRANGE.
    Range,
    /// ZRANGESTORE, which takes neither WITHSCORES nor XX.
    Store,
    /// An older command such as ZREVRANGEBYSCORE. Its name takes the place of the options BYSCORE,
    /// BYLEX and REV.
    Fixed(By, Direction),
}

impl RangeCommand {
    /// The index of the argument that names the sorted set. The two bounds follow it.
    const fn key_index(self) -> usize {
        match self {
            Self::Store => 2,
            Self::Range | Self::Fixed(..) => 1,
        }
    }
}

/// The count of a request without LIMIT. Like Redis, the server also accepts an explicit LIMIT with
/// this count for a range of ranks.
const UNLIMITED_COUNT: i64 = -1;

/// The options that follow the bounds of a range.
#[derive(Clone, Copy, Debug)]
struct RangeOptions {
    by: By,
    direction: Direction,
    /// LIMIT: how many members to skip.
    offset: i64,
    /// LIMIT: how many members to take at most; negative for all.
    count: i64,
    with_scores: bool,
    /// XX: the reply is null if the key does not exist.
    null_if_missing: bool,
}

impl RangeOptions {
    /// Reads the options that `command` allows. BYSCORE, BYLEX and REV may not be repeated.
    fn read(args: &Args<'_>, command: RangeCommand) -> Result<Self, CmdError> {
        let (mut by, mut direction) = match command {
            RangeCommand::Fixed(by, direction) => (Some(by), Some(direction)),
            RangeCommand::Range | RangeCommand::Store => (None, None),
        };
        let returns_members = !matches!(command, RangeCommand::Store);
        let mut offset = 0;
        let mut count = UNLIMITED_COUNT;
        let mut with_scores = false;
        let mut null_if_missing = false;

        // The options follow the key and the two bounds.
        let mut options = Options::from(args, command.key_index() + 3);
        while let Some(arg) = options.next() {
            if returns_members && is(arg, "withscores") {
                with_scores = true;
            } else if returns_members && is(arg, "xx") {
                null_if_missing = true;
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

        Ok(Self {
            by: by.unwrap_or(By::Rank),
            direction: direction.unwrap_or(Ascending),
            offset,
            count,
            with_scores,
            null_if_missing,
        })
    }
}

/// The arguments of ZRANGE, or of one of its variants.
#[derive(Clone, Copy, Debug)]
pub(super) struct RangeRequest<'a> {
    bounds: Bounds<'a>,
    options: RangeOptions,
}

impl<'a> RangeRequest<'a> {
    /// Reads the arguments after the key. The options come first, because they say how to parse
    /// the bounds.
    pub(super) fn read(args: &Args<'a>, command: RangeCommand) -> Result<Self, CmdError> {
        let options = RangeOptions::read(args, command)?;
        if options.by == By::Rank && options.count != UNLIMITED_COUNT {
            return refuse(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE \
                 or BYLEX",
            );
        }
        if options.by == By::Lex && options.with_scores {
            return refuse("ERR syntax error, WITHSCORES not supported in combination with BYLEX");
        }

        let first = args.get(command.key_index() + 1);
        let second = args.get(command.key_index() + 2);
        let (min, max) = match options.direction {
            Ascending => (first, second),
            Descending => (second, first),
        };
        let bounds = match options.by {
            By::Rank => Bounds::Ranks(integer(first)?, integer(second)?),
            By::Score => Bounds::Scores(ScoreRange::read(min, max)?),
            By::Lex => Bounds::Names(LexRange::read(min, max)?),
        };
        Ok(Self { bounds, options })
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
                return match self.options.direction {
                    Ascending => ranks,
                    Descending => len - ranks.end..len - ranks.start,
                };
            }
            Bounds::Scores(range) => range.ranks(zset),
            Bounds::Names(range) => range.ranks(zset),
        };

        // A negative offset skips all members, and a negative count takes all of them.
        let skipped = usize::try_from(self.options.offset).unwrap_or(usize::MAX);
        let skipped = skipped.min(ranks.len());
        let taken = usize::try_from(self.options.count).unwrap_or(usize::MAX);
        let taken = taken.min(ranks.len() - skipped);
        let limited = match self.options.direction {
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
    let RangeOptions {
        direction,
        with_scores,
        ..
    } = request.options;
    paged::page_out_first(ctx, args, |value| {
        let Value::Zset(zset) = value else {
            return false;
        };
        let ranks = request.ranks(ZsetRef::Large(zset));
        paged::is_most_of(ranks.len(), zset.len()) && zset.has_cold_ranks(ranks)
    })?;

    let select = |value: &Value| {
        let Value::Zset(zset) = value else {
            return None;
        };
        let ranks = request.ranks(ZsetRef::Large(zset));
        let is_cold = zset.has_cold_ranks(ranks.clone());
        is_cold.then(|| FrozenElements::new(zset.pieces(ranks, direction)))
    };
    let head = |reply: &mut Reply<'_>, len: usize| {
        let is_flat = with_scores && !reply.is_resp3();
        reply.array(if is_flat { 2 * len } else { len });
    };

    paged::reply_elements(ctx, args, &select, &head, &move |reply, element| {
        reply_member(reply, element.name, element.score, with_scores);
    })
}

/// Replies: an array of members, with their scores if WITHSCORES is given. With XX, null when the key does not exist.
fn reply_range(ctx: &mut Ctx<'_>, args: &Args<'_>, command: RangeCommand) -> Outcome {
    let request = RangeRequest::read(args, command)?;
    if reply_paged(ctx, args, &request)? == Replied::Yes {
        return Ok(());
    }

    let options = &request.options;
    let missing = |reply: &mut Reply<'_>| {
        if options.null_if_missing {
            reply.null_array()
        } else {
            reply.array(0)
        }
    };
    read(ctx, args, missing, |entry, reply| {
        let zset = zset_of(entry)?;
        let ranks = request.ranks(zset);
        reply_ranks(reply, zset, ranks, options.direction, options.with_scores);
        Ok(())
    })
}

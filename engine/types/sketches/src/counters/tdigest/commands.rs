//! The commands of t-digests, whose names begin with TDIGEST.

use super::estimate::whole;
use super::{Centroid, Digest, Overflow};
use crate::counters::reserved::{Reserved, edit, peek, read, reply_field, source, store};
use crate::table::{Limit, TooLarge};
use crate::wrong_arity;
use dovetail_base::double::parse_score;
use dovetail_base::number::parse_i64;
use dovetail_context::options::is;
use dovetail_context::rows::{CHANGE, CREATE, FAST_READ, GROW, INSERT, READ, UPDATE};
use dovetail_context::{CmdError, Ctx, Flags, Group, Keys, Outcome, Spec};
use dovetail_resp::{Args, Reply};

const SINCE: &str = "2.4.0";
const PER_ESTIMATE: &str = "O(C) for each estimate, where C is the compression";
const DEFAULT_COMPRESSION: u32 = 100;
const WRONG_KEYWORD: &str = "wrong keyword";

impl Reserved for Digest {
    const MISSING: CmdError = CmdError::fixed("ERR T-Digest: key does not exist");
}

impl From<Overflow> for CmdError {
    fn from(_: Overflow) -> Self {
        error("overflow detected")
    }
}

/// The rows of the commands.
pub(crate) const SPECS: &[Spec] = &[
    Spec::new("tdigest.create", -2, create)
        .of(Group::Tdigest, SINCE, "O(1)")
        .flags(GROW)
        .keys(&[Keys::first(CREATE)])
        .doc("key [COMPRESSION compression]", "Creates a t-digest."),
    Spec::new("tdigest.reset", 2, reset)
        .of(Group::Tdigest, SINCE, "O(1)")
        .flags(GROW)
        .keys(&[Keys::first(UPDATE)])
        .doc("key", "Removes all values from a t-digest."),
    Spec::new("tdigest.add", -3, add)
        .of(
            Group::Tdigest,
            SINCE,
            "O(C+N*log(C)) for N values and the compression C",
        )
        .flags(GROW)
        .keys(&[Keys::first(INSERT)])
        .doc("key value [value ...]", "Adds values to a t-digest."),
    Spec::new("tdigest.merge", -4, merge)
        .of(
            Group::Tdigest,
            SINCE,
            "O(N*C*log(C)) for N sources of the compression C",
        )
        .flags(GROW)
        .keys(&[Keys::first(CHANGE), Keys::counted(2, READ)])
        .doc(
            "destination numkeys source [source ...] [COMPRESSION compression] [OVERRIDE]",
            "Adds the values of several t-digests to a t-digest, and creates it if necessary.",
        ),
    Spec::new("tdigest.min", 2, min)
        .of(Group::Tdigest, SINCE, "O(1)")
        .flags(FAST_READ)
        .keys(&[Keys::first(READ)])
        .doc("key", "Returns the lowest value of a t-digest."),
    Spec::new("tdigest.max", 2, max)
        .of(Group::Tdigest, SINCE, "O(1)")
        .flags(FAST_READ)
        .keys(&[Keys::first(READ)])
        .doc("key", "Returns the highest value of a t-digest."),
    Spec::new("tdigest.quantile", -3, quantile)
        .of(Group::Tdigest, SINCE, PER_ESTIMATE)
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc(
            "key quantile [quantile ...]",
            "Estimates the values of a t-digest at quantiles.",
        ),
    Spec::new("tdigest.cdf", -3, cdf)
        .of(Group::Tdigest, SINCE, PER_ESTIMATE)
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc(
            "key value [value ...]",
            "Estimates the fraction of a t-digest that lies below each value.",
        ),
    Spec::new("tdigest.rank", -3, rank)
        .of(Group::Tdigest, SINCE, PER_ESTIMATE)
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc(
            "key value [value ...]",
            "Estimates how many values of a t-digest lie below each value.",
        ),
    Spec::new("tdigest.revrank", -3, reverse_rank)
        .of(Group::Tdigest, SINCE, PER_ESTIMATE)
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc(
            "key value [value ...]",
            "Estimates how many values of a t-digest lie above each value.",
        ),
    Spec::new("tdigest.byrank", -3, by_rank)
        .of(Group::Tdigest, SINCE, PER_ESTIMATE)
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc(
            "key rank [rank ...]",
            "Estimates the values of a t-digest at ranks, counted from the lowest value.",
        ),
    Spec::new("tdigest.byrevrank", -3, by_reverse_rank)
        .of(Group::Tdigest, SINCE, PER_ESTIMATE)
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc(
            "key rank [rank ...]",
            "Estimates the values of a t-digest at ranks, counted from the highest value.",
        ),
    Spec::new("tdigest.trimmed_mean", 4, trimmed_mean)
        .of(Group::Tdigest, SINCE, "O(C) for the compression C")
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc(
            "key low high",
            "Estimates the mean of the values of a t-digest between two quantiles.",
        ),
    Spec::new("tdigest.info", 2, info)
        .of(Group::Tdigest, SINCE, "O(1)")
        .flags(FAST_READ)
        .keys(&[Keys::first(READ)])
        .doc(
            "key",
            "Returns the compression, the size and the number of values of a t-digest.",
        ),
];

/// The error reply with `text` after the prefix that all errors of t-digests have.
#[cold]
fn error(text: &str) -> CmdError {
    CmdError::text(format!("ERR T-Digest: {text}"))
}

/// Parses a floating-point number. Anything else gives the error `invalid`.
fn number(word: &[u8], invalid: &str) -> Result<f64, CmdError> {
    parse_score(word).ok_or_else(|| error(invalid))
}

/// Parses the value of the option COMPRESSION.
fn compression(word: &[u8], limit: Limit) -> Result<u32, CmdError> {
    let number = parse_i64(word).ok_or_else(|| error("error parsing compression parameter"))?;
    if number <= 0 {
        return Err(error(
            "compression parameter needs to be a positive integer",
        ));
    }
    let compression = u32::try_from(number).map_err(|_| TooLarge)?;
    limit.check(Digest::new(compression).redis_bytes())?;
    Ok(compression)
}

fn create(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if !matches!(args.len(), 2 | 4) {
        return Err(wrong_arity(ctx));
    }
    let key = ctx.key(args.get(1));
    if peek::<Digest>(ctx, &key)?.is_some() {
        return Err(error("key already exists"));
    }
    let compression = match args.try_get(2) {
        None => DEFAULT_COMPRESSION,
        Some(word) if is(word, "compression") => compression(args.get(3), Limit::of(ctx))?,
        Some(_) => return Err(error(WRONG_KEYWORD)),
    };
    store(
        ctx,
        &key,
        Box::new(Digest::new(compression)),
        "tdigest.create",
    );
    Ok(())
}

fn reset(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    edit(ctx, args, "tdigest.reset", |digest: &mut Digest, reply| {
        let old = std::mem::replace(digest, Digest::new(digest.compression));
        reply.ok();
        Ok(old != *digest)
    })
}

fn add(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    edit(ctx, args, "tdigest.add", |digest: &mut Digest, reply| {
        let mut values = Vec::with_capacity(args.len() - 2);
        for word in args.iter_from(2) {
            let mean = number(word, "error parsing val parameter")?;
            if !mean.is_finite() {
                return Err(error("val parameter needs to be a finite number"));
            }
            values.push(Centroid { mean, weight: 1.0 });
        }
        digest.add(&values)?;
        reply.ok();
        Ok(true)
    })
}

/// The arguments of TDIGEST.MERGE.
#[derive(Clone, Copy, Debug)]
struct Merge {
    /// The number of source keys.
    sources: usize,
    compression: Option<u32>,
    /// OVERRIDE: the values and the compression of the destination are dropped.
    overrides: bool,
}

impl Merge {
    /// Reads the arguments. Like Redis, it ignores unknown words if a known option is present.
    fn read(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<Self, CmdError> {
        let arity = || wrong_arity(ctx);
        let sources = parse_i64(args.get(2)).ok_or_else(|| error("error parsing numkeys"))?;
        if sources <= 0 {
            return Err(error("numkeys needs to be a positive integer"));
        }
        let sources = usize::try_from(sources).ok();
        let sources = sources
            .filter(|it| *it <= args.len() - 3)
            .ok_or_else(arity)?;
        let find = |option| (3 + sources..args.len()).find(|word| is(args.get(*word), option));
        let compression = find("compression")
            .map(|word| compression(args.try_get(word + 1).ok_or_else(arity)?, Limit::of(ctx)))
            .transpose()?;
        let overrides = find("override").is_some();
        if args.len() > 3 + sources && compression.is_none() && !overrides {
            return Err(error(WRONG_KEYWORD));
        }
        Ok(Self {
            sources,
            compression,
            overrides,
        })
    }
}

/// Effects: the destination loses its expiry time, as in Redis.
fn merge(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    peek::<Digest>(ctx, &key)?;
    let merge = Merge::read(ctx, args)?;
    let sources = args.iter_from(3).take(merge.sources);
    let mut highest = 0;
    for name in sources.clone() {
        highest = highest.max(source::<Digest>(ctx, name)?.compression);
    }
    let old = peek::<Digest>(ctx, &key)?.filter(|_| !merge.overrides);
    let compression = merge.compression.or(old.map(|old| old.compression));
    let mut merged = Digest::new(compression.unwrap_or(highest));
    if let Some(old) = old {
        merged.add(&old.centroids)?;
    }
    for name in sources {
        let digest = peek::<Digest>(ctx, &ctx.key(name))?.ok_or(Digest::MISSING)?;
        merged.add(&digest.centroids)?;
    }
    store(ctx, &key, Box::new(merged), "tdigest.merge");
    Ok(())
}

fn min(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, |digest: &Digest, _, reply| {
        reply.double(digest.by_rank(0.0));
        Ok(())
    })
}

fn max(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, |digest: &Digest, _, reply| {
        reply.double(digest.by_reverse_rank(0.0));
        Ok(())
    })
}

/// Checks all words after the key with `parse`. Then replies with an array, to which `answer` adds an element for each.
fn answer_each(
    args: &Args<'_>,
    reply: &mut Reply<'_>,
    parse: fn(&[u8]) -> Result<f64, CmdError>,
    answer: &dyn Fn(f64, &mut Reply<'_>),
) -> Outcome {
    // The first number is kept apart, so that a request with only one needs no allocation.
    let first = parse(args.get(2))?;
    let others: Vec<f64> = args.iter_from(3).map(parse).collect::<Result<_, _>>()?;
    reply.array(1 + others.len());
    answer(first, reply);
    for number in others {
        answer(number, reply);
    }
    Ok(())
}

fn parse_quantile(word: &[u8]) -> Result<f64, CmdError> {
    let q = number(word, "error parsing quantile")?;
    match (0.0..=1.0).contains(&q) {
        true => Ok(q),
        false => Err(error("quantile should be in [0,1]")),
    }
}

fn parse_value(word: &[u8]) -> Result<f64, CmdError> {
    number(word, "error parsing value")
}

fn parse_rank(word: &[u8]) -> Result<f64, CmdError> {
    match parse_i64(word) {
        None => Err(error("error parsing rank")),
        Some(..0) => Err(error("rank needs to be non negative")),
        Some(rank) => Ok(rank as f64),
    }
}

fn quantile(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, |digest: &Digest, args, reply| {
        answer_each(args, reply, parse_quantile, &|q, reply| {
            reply.double(digest.quantile(q));
        })
    })
}

fn cdf(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, |digest: &Digest, args, reply| {
        let parse = |word: &[u8]| number(word, "error parsing cdf");
        answer_each(args, reply, parse, &|value, reply| {
            reply.double(digest.cdf(value));
        })
    })
}

fn rank(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, |digest: &Digest, args, reply| {
        answer_each(args, reply, parse_value, &|value, reply| {
            reply.integer(digest.rank(value));
        })
    })
}

fn reverse_rank(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, |digest: &Digest, args, reply| {
        answer_each(args, reply, parse_value, &|value, reply| {
            reply.integer(digest.reverse_rank(value));
        })
    })
}

fn by_rank(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, |digest: &Digest, args, reply| {
        answer_each(args, reply, parse_rank, &|rank, reply| {
            reply.double(digest.by_rank(rank));
        })
    })
}

fn by_reverse_rank(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, |digest: &Digest, args, reply| {
        answer_each(args, reply, parse_rank, &|rank, reply| {
            reply.double(digest.by_reverse_rank(rank));
        })
    })
}

fn trimmed_mean(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, |digest: &Digest, args, reply| {
        let low = number(args.get(2), "error parsing low_cut_percentile")?;
        let high = number(args.get(3), "error parsing high_cut_percentile")?;
        if ![low, high].iter().all(|cut| (0.0..=1.0).contains(cut)) {
            return Err(error(
                "low_cut_percentile and high_cut_percentile should be in [0,1]",
            ));
        }
        if low >= high {
            return Err(error(
                "low_cut_percentile should be lower than high_cut_percentile",
            ));
        }
        reply.double(digest.trimmed_mean(low, high));
        Ok(())
    })
}

/// Replies: the fields of Redis. Nothing is ever unmerged, and `Memory usage` is what Redis would need.
fn info(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, |digest: &Digest, _, reply| {
        let weight = whole(digest.weight).cast_unsigned();
        let fields = [
            ("Compression", digest.compression.into()),
            ("Capacity", digest.capacity() as u64),
            ("Merged nodes", digest.centroids.len() as u64),
            ("Unmerged nodes", 0),
            ("Merged weight", weight),
            ("Unmerged weight", 0),
            ("Observations", weight),
            ("Total compressions", digest.compressions),
            ("Memory usage", digest.redis_bytes()),
        ];
        reply.map(fields.len());
        for (name, number) in fields {
            reply_field(reply, name, number);
        }
        Ok(())
    })
}

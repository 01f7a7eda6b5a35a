//! The commands of t-digests, whose names begin with TDIGEST.

use super::estimate::whole;
use super::{Centroid, Digest, Overflow};
use crate::counters::reserved::{Reserved, edit, peek, read, source, store};
use crate::table::{Limit, TooLarge};
use crate::{has_only_options, reply_fields};
use Estimate::{Double, Integer};
use dovetail_base::double::parse_score;
use dovetail_base::number::{Digits, parse_i64};
use dovetail_command::budget::Budget;
use dovetail_command::module::rows::{CREATES, Family, INSERTS, READS, READS_FAST, UPDATES};
use dovetail_command::options::is;
use dovetail_command::rows::{CHANGE, GROW, READ};
use dovetail_command::{CmdError, Ctx, Group, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::ExpireTime;
use dovetail_resp::Args;

const SINCE: &str = "2.4.0";
const PER_ESTIMATE: &str = "O(C) for each estimate, where C is the compression";
const DEFAULT_COMPRESSION: u32 = 100;
/// The steps for sorting and compressing one centroid.
const MERGE_STEPS: u64 = 3;
const WRONG_KEYWORD: &str = "wrong keyword";

impl Reserved for Digest {
    const MISSING: CmdError = CmdError::Conflict("ERR T-Digest: key does not exist");
}

impl From<Overflow> for CmdError {
    fn from(_: Overflow) -> Self {
        error("overflow detected").into_conflict()
    }
}

const TD: Family = Family(Group::Tdigest, SINCE);

pub(crate) const SPECS: &[Spec] = &[
    TD.row("tdigest.create", -2, create, CREATES, "O(1)")
        .doc("key [COMPRESSION compression]", "Creates a t-digest."),
    TD.row("tdigest.reset", 2, reset, UPDATES, "O(1)")
        .doc("key", "Removes all values from a t-digest."),
    TD.row(
        "tdigest.add",
        -3,
        add,
        INSERTS,
        "O(C+N*log(C)) for N values and the compression C",
    )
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
    TD.row("tdigest.min", 2, min, READS_FAST, "O(1)")
        .doc("key", "Returns the lowest value of a t-digest."),
    TD.row("tdigest.max", 2, max, READS_FAST, "O(1)")
        .doc("key", "Returns the highest value of a t-digest."),
    TD.row("tdigest.quantile", -3, quantile, READS, PER_ESTIMATE)
        .doc(
            "key quantile [quantile ...]",
            "Estimates the values of a t-digest at quantiles.",
        ),
    TD.row("tdigest.cdf", -3, cdf, READS, PER_ESTIMATE).doc(
        "key value [value ...]",
        "Estimates the fraction of a t-digest that lies below each value.",
    ),
    TD.row("tdigest.rank", -3, rank, READS, PER_ESTIMATE).doc(
        "key value [value ...]",
        "Estimates how many values of a t-digest lie below each value.",
    ),
    TD.row("tdigest.revrank", -3, reverse_rank, READS, PER_ESTIMATE)
        .doc(
            "key value [value ...]",
            "Estimates how many values of a t-digest lie above each value.",
        ),
    TD.row("tdigest.byrank", -3, by_rank, READS, PER_ESTIMATE)
        .doc(
            "key rank [rank ...]",
            "Estimates the values of a t-digest at ranks, counted from the lowest value.",
        ),
    TD.row(
        "tdigest.byrevrank",
        -3,
        by_reverse_rank,
        READS,
        PER_ESTIMATE,
    )
    .doc(
        "key rank [rank ...]",
        "Estimates the values of a t-digest at ranks, counted from the highest value.",
    ),
    TD.row(
        "tdigest.trimmed_mean",
        4,
        trimmed_mean,
        READS,
        "O(C) for the compression C",
    )
    .doc(
        "key low high",
        "Estimates the mean of the values of a t-digest between two quantiles.",
    ),
    TD.row("tdigest.info", 2, info, READS_FAST, "O(1)").doc(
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
fn number(arg: &[u8], invalid: &str) -> Result<f64, CmdError> {
    parse_score(arg).ok_or_else(|| error(invalid))
}

fn compression(arg: &[u8], limit: Limit) -> Result<u32, CmdError> {
    let number = parse_i64(arg).ok_or_else(|| error("error parsing compression parameter"))?;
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
        return Err(ctx.arity_error());
    }
    let key = ctx.key(args.get(1));
    if peek::<Digest>(ctx, &key)?.is_some() {
        return Err(error("key already exists").into_conflict());
    }
    let compression = match args.try_get(2) {
        None => DEFAULT_COMPRESSION,
        Some(arg) if is(arg, "compression") => compression(args.get(3), Limit::of(ctx))?,
        Some(_) => return Err(error(WRONG_KEYWORD)),
    };
    let digest = Box::new(Digest::new(compression));
    store(ctx, &key, digest, "tdigest.create");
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
        for arg in args.iter_from(2) {
            let mean = number(arg, "error parsing val parameter")?;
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

/// `TDIGEST.MERGE destination numkeys source [source ...] [COMPRESSION number] [OVERRIDE]`.
///
/// With OVERRIDE, the values, the compression and the expire time of the destination are dropped.
///
/// Effects: Redis always drops the expire time, and so does a replayed command. PEXPIREAT follows the command to keep it.
fn merge(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    // Only checks the type of the destination, before the errors of the arguments.
    peek::<Digest>(ctx, &key)?;

    let count = source_count(ctx, args)?;

    let find = |option| (3 + count..args.len()).find(|index| is(args.get(*index), option));
    let compression = match find("compression") {
        Some(index) => {
            let arg = args.try_get(index + 1).ok_or_else(|| ctx.arity_error())?;
            Some(compression(arg, Limit::of(ctx))?)
        }
        None => None,
    };
    let overrides = find("override").is_some();
    let has_no_option = args.len() > 3 + count && compression.is_none() && !overrides;
    if has_no_option
        || !has_only_options(ctx, args, 3 + count, &[("compression", 1), ("override", 0)])
    {
        return Err(error(WRONG_KEYWORD));
    }

    let sources = args.iter_from(3).take(count);
    let mut highest = 0;
    for name in sources.clone() {
        highest = highest.max(source::<Digest>(ctx, name)?.compression);
    }

    let destination = peek::<Digest>(ctx, &key)?;
    let old = if overrides { None } else { destination };
    let compression = compression.or(old.map(|old| old.compression));
    let mut merged = Digest::new(compression.unwrap_or(highest));
    if let Some(old) = old {
        merged.add(&old.centroids)?;
    }

    let budget = Budget::new(ctx.limits());
    budget.add_input(ctx.input(args));
    for name in sources {
        let digest = peek::<Digest>(ctx, &ctx.key(name))?.ok_or(Digest::MISSING)?;
        budget.spend(MERGE_STEPS * (merged.centroids.len() + digest.centroids.len()) as u64)?;
        merged.add(&digest.centroids)?;
    }

    let entry = ctx.keyspace.peek_db(ctx.db).peek(&key);
    let kept = entry
        .and_then(|entry| entry.expire_time())
        .filter(|_| !overrides && !ctx.replays_records());
    if let Some(unix_ms) = kept {
        ctx.propagate_as(&args.iter_from(0).collect::<Vec<_>>());
        ctx.propagate_as(&[b"PEXPIREAT", key.bytes, Digits::of_u64(unix_ms).as_bytes()]);
    }

    let expire_time = kept.map_or(ExpireTime::Clear, ExpireTime::At);
    crate::put(ctx, &key, Box::new(merged), expire_time, "tdigest.merge");
    ctx.reply.ok();
    Ok(())
}

/// Reads the `numkeys` of TDIGEST.MERGE, and checks that so many arguments follow it.
fn source_count(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<usize, CmdError> {
    let count = parse_i64(args.get(2)).ok_or_else(|| error("error parsing numkeys"))?;
    if count <= 0 {
        return Err(error("numkeys needs to be a positive integer"));
    }
    match usize::try_from(count) {
        Ok(count) if count <= args.len() - 3 => Ok(count),
        _ => Err(ctx.arity_error()),
    }
}

fn min(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, &|digest: &Digest, reply| {
        reply.double(digest.by_rank(0.0));
        Ok(())
    })
}

fn max(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, &|digest: &Digest, reply| {
        reply.double(digest.by_reverse_rank(0.0));
        Ok(())
    })
}

/// The method of a digest that answers a command for one number of the request.
#[derive(Clone, Copy)]
enum Estimate {
    Double(fn(&Digest, f64) -> f64),
    Integer(fn(&Digest, f64) -> i64),
}

/// Checks all arguments after the key with `parse`. Then replies with an array that has an `estimate` for each
/// argument.
fn answer_each(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    parse: fn(&[u8]) -> Result<f64, CmdError>,
    estimate: Estimate,
) -> Outcome {
    let budget = ctx.budget(args);
    read(ctx, args, &|digest: &Digest, reply| {
        // Each estimate walks over the centroids, at one step of the budget for every four. The
        // digest and the number of arguments raise the budget before it is charged.
        let pass = digest.centroids.len() as u64 / 4;
        budget.add_input(4 * pass);
        budget.add_items(args.len() - 2);
        budget.spend(pass * (args.len() - 2) as u64)?;

        // The first number is kept apart, so that a request with only one needs no allocation.
        let first = parse(args.get(2))?;
        let others: Vec<f64> = args.iter_from(3).map(parse).collect::<Result<_, _>>()?;

        reply.array(1 + others.len());
        for number in [first].into_iter().chain(others) {
            match estimate {
                Double(method) => reply.double(method(digest, number)),
                Integer(method) => reply.integer(method(digest, number)),
            }
        }
        Ok(())
    })
}

fn parse_quantile(arg: &[u8]) -> Result<f64, CmdError> {
    let q = number(arg, "error parsing quantile")?;
    if (0.0..=1.0).contains(&q) {
        Ok(q)
    } else {
        Err(error("quantile should be in [0,1]"))
    }
}

fn parse_value(arg: &[u8]) -> Result<f64, CmdError> {
    number(arg, "error parsing value")
}

fn parse_rank(arg: &[u8]) -> Result<f64, CmdError> {
    match parse_i64(arg) {
        None => Err(error("error parsing rank")),
        Some(..0) => Err(error("rank needs to be non negative")),
        Some(rank) => Ok(rank as f64),
    }
}

fn quantile(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    answer_each(ctx, args, parse_quantile, Double(Digest::quantile))
}

fn cdf(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let parse = |arg: &[u8]| number(arg, "error parsing cdf");
    answer_each(ctx, args, parse, Double(Digest::cdf))
}

fn rank(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    answer_each(ctx, args, parse_value, Integer(Digest::rank))
}

fn reverse_rank(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    answer_each(ctx, args, parse_value, Integer(Digest::reverse_rank))
}

fn by_rank(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    answer_each(ctx, args, parse_rank, Double(Digest::by_rank))
}

fn by_reverse_rank(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    answer_each(ctx, args, parse_rank, Double(Digest::by_reverse_rank))
}

fn trimmed_mean(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, &|digest: &Digest, reply| {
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

/// Replies: the same fields as Redis. The `Unmerged` ones are 0, because each write merges its values at once.
/// `Memory usage` is what Redis would need.
fn info(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, &|digest: &Digest, reply| {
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
        reply_fields(reply, &fields);
        Ok(())
    })
}

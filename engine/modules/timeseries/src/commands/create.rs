//! Creating a series and changing its settings: TS.CREATE, TS.ALTER, and the series of `ts-compaction-policy`.
//!
//! The AOF and the replicas get each new series as a TS.CREATE that names all settings, because their own defaults
//! may differ.

use super::arguments::{Argv, after, error, integer_at, option, position, unparsable};
use super::{edit_series, links, options, peek_series};
use crate::aggregate::{Aggregation, Aggregator};
use crate::labels::{Label, Labels};
use crate::samples::Samples;
use crate::series::{Ignore, Series};
use dovetail_base::double::DoubleText;
use dovetail_base::hash_slot::{slot_of, tag_of};
use dovetail_base::number::{Digits, parse_double};
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Outcome, module};
use dovetail_config::{Choice, ChunkEncoding, Compaction, DuplicatePolicy};
use dovetail_dataset::keyspace::{EventClasses, ExpireTime, Key};
use dovetail_resp::Args;

/// The options that describe a series; `None` where the request has none.
#[derive(Clone, Debug, Default)]
struct Settings<'w> {
    labels: Option<Vec<Label<'w>>>,
    retention: Option<u64>,
    chunk_size: Option<u32>,
    encoding: Option<ChunkEncoding>,
    policy: Option<DuplicatePolicy>,
    ignore: Option<Ignore>,
}

impl<'w> Settings<'w> {
    /// Parses the result of [`options::of_write`].
    fn parse(ctx: &Ctx<'_>, argv: Argv<'w>) -> Result<Self, CmdError> {
        let labels = option(argv, "LABELS", parse_labels)?;
        // In a replayed command, an option among the labels also counts as an option, as it did where the command ran first.
        let argv = match position(argv, "LABELS") {
            Some(at) if !ctx.replays_records() => &argv[..at],
            _ => argv,
        };

        Ok(Self {
            labels,
            retention: option(argv, "RETENTION", parse_retention)?,
            chunk_size: option(argv, "CHUNK_SIZE", parse_chunk_size)?,
            encoding: match after(argv, "ENCODING") {
                Some([]) => return Err(ctx.arity_error()),
                Some([arg, ..]) => {
                    Some(choose(arg).ok_or_else(|| error("unknown ENCODING parameter"))?)
                }
                None => after(argv, "UNCOMPRESSED").map(|_| ChunkEncoding::Uncompressed),
            },
            policy: option(argv, "DUPLICATE_POLICY", parse_policy)?,
            ignore: option(argv, "IGNORE", parse_ignore)?,
        })
    }

    /// Changes the settings of `series` that are given, except for the encoding.
    fn apply(&self, series: &mut Series) {
        series.retention = self.retention.unwrap_or(series.retention);
        series.samples.chunk_size = self.chunk_size.unwrap_or(series.samples.chunk_size);
        series.policy = self.policy.or(series.policy);
        series.ignore = self.ignore.unwrap_or(series.ignore);
        if let Some(labels) = &self.labels {
            series.labels = Labels::new(labels);
        }
    }

    /// Stores an empty series with these settings, and otherwise the defaults, at the free `key`.
    fn create(&self, ctx: &mut Ctx<'_>, key: &Key<'_>) {
        let defaults = &ctx.config.timeseries;
        let encoding = self.encoding.unwrap_or(ChunkEncoding::Compressed);
        let mut series = Series::new(Samples::new(defaults.chunk_size_bytes / 8 * 8, encoding));
        series.retention = defaults.retention_ms;
        series.ignore = Ignore {
            time: defaults.ignore_max_time_diff,
            value: defaults.ignored_value_difference(),
        };
        self.apply(&mut series);
        if ctx.propagation.is_recording() {
            propagate_creation(ctx, key, &series);
        }
        ctx.keyspace
            .db(ctx.db)
            .put_module(key, Box::new(series), ExpireTime::Clear);
        ctx.notify(EventClasses::NEW, "new", key.bytes);
    }
}

fn propagate_creation(ctx: &mut Ctx<'_>, key: &Key<'_>, series: &Series) {
    let retention = Digits::of_u64(series.retention);
    let chunk_size = Digits::of_u64(series.samples.chunk_size.into());
    let ignored_time = Digits::of_u64(series.ignore.time);
    let ignored_value = DoubleText::of(series.ignore.value);
    let mut argv: Vec<&[u8]> = vec![b"TS.CREATE", key.bytes];
    argv.extend([b"RETENTION", retention.as_bytes()]);
    argv.extend([b"CHUNK_SIZE", chunk_size.as_bytes()]);
    argv.extend([b"ENCODING", series.samples.encoding().keyword().as_bytes()]);
    argv.extend([b"IGNORE", ignored_time.as_bytes(), ignored_value.as_bytes()]);
    if let Some(policy) = series.policy {
        argv.extend([b"DUPLICATE_POLICY", policy.keyword().as_bytes()]);
    }
    argv.push(b"LABELS");
    argv.extend(series.labels.iter().flat_map(<[_; 2]>::from));
    ctx.propagate_as(&argv);
}

/// The value of an enum of the configuration that `arg` names.
fn choose<T: Choice>(arg: &[u8]) -> Option<T> {
    let index = T::KEYWORDS.iter().position(|known| is(arg, known))?;
    Some(T::VALUES[index])
}

/// Parses the argument after DUPLICATE_POLICY or ON_DUPLICATE.
pub(super) fn parse_policy(argv: Argv<'_>) -> Result<DuplicatePolicy, CmdError> {
    let missing = || unparsable("DUPLICATE_POLICY");
    let arg = argv.first().ok_or_else(missing)?;
    choose(arg).ok_or_else(|| error("Unknown DUPLICATE_POLICY"))
}

/// Parses pairs of a name and a value. Only a replayed command can have an odd argument at the end, which is ignored.
fn parse_labels(argv: Argv<'_>) -> Result<Vec<Label<'_>>, CmdError> {
    let label = |&[name, value]: &[_; 2]| {
        let (name, value): Label<'_> = (name, value);
        // A filter could not name a value with these characters.
        let is_valid = !name.is_empty()
            && !value.is_empty()
            && !value.iter().any(|byte| b"(),".contains(byte));
        is_valid.then_some((name, value))
    };
    let labels: Option<_> = argv.as_chunks().0.iter().map(label).collect();
    labels.ok_or_else(|| unparsable("LABELS"))
}

fn parse_retention(argv: Argv<'_>) -> Result<u64, CmdError> {
    let retention = integer_at(argv, 0).ok_or_else(|| unparsable("RETENTION"))?;
    u64::try_from(retention).map_err(|_| CmdError::fixed("TSDB: Couldn't parse RETENTION"))
}

fn parse_chunk_size(argv: Argv<'_>) -> Result<u32, CmdError> {
    match u32::try_from(integer_at(argv, 0).ok_or_else(|| unparsable("CHUNK_SIZE"))?) {
        Ok(size @ 48..=1_048_576) if size % 8 == 0 => Ok(size),
        _ => Err(error(
            "CHUNK_SIZE value must be a multiple of 8 in the range [48 .. 1048576]",
        )),
    }
}

fn parse_ignore(argv: Argv<'_>) -> Result<Ignore, CmdError> {
    let value = argv.get(1).and_then(|arg| parse_double(arg));
    let (time, value) = integer_at(argv, 0)
        .zip(value)
        .ok_or_else(|| unparsable("IGNORE"))?;
    match u64::try_from(time) {
        Ok(time) if value >= 0.0 => Ok(Ignore { time, value }),
        _ => Err(error("IGNORE arguments cannot be negative")),
    }
}

pub(super) fn create(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let argv = options::of_write(ctx, args, 2, &[])?;
    let settings = Settings::parse(ctx, &argv)?;
    if ctx.keyspace.peek_db(ctx.db).peek(&key).is_some() {
        return Err(error("key already exists").into_conflict());
    }
    settings.create(ctx, &key);
    ctx.notify(EventClasses::MODULE, "ts.create", key.bytes);
    ctx.reply.ok();
    Ok(())
}

pub(super) fn alter(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let argv = options::of_write(ctx, args, 2, &[])?;
    let settings = Settings::parse(ctx, &argv)?;
    let encoding = peek_series(ctx.keyspace.peek_db(ctx.db), &key)?
        .samples
        .encoding();
    if settings.encoding.is_some_and(|wanted| wanted != encoding) && !ctx.replays_records() {
        return Err(error("the encoding of a series cannot be changed"));
    }

    let db = ctx.keyspace.db(ctx.db);
    edit_series(db, &key, |series| settings.apply(series))?;
    if settings.labels.is_some() {
        db.index_labels(&key);
    }
    // The options may have followed the labels, where a replica would also take them for labels.
    ctx.propagate_as(&[&[args.get(0), key.bytes], argv.as_slice()].concat());
    module::changed(ctx, &key, "ts.alter");
    ctx.reply.ok();
    Ok(())
}

/// Creates the series for a sample whose `key` does not exist, with the options among `argv`. Also creates the
/// destinations and rules of `ts-compaction-policy`.
pub(super) fn create_for_sample(ctx: &mut Ctx<'_>, key: &Key<'_>, argv: Argv<'_>) -> Outcome {
    let settings = Settings::parse(ctx, argv)?;
    settings.create(ctx, key);
    for compaction in ctx.config.timeseries.compactions() {
        add_compaction(ctx, key, &settings, compaction);
    }
    Ok(())
}

/// Creates the destination and the rule for one entry of `ts-compaction-policy`. Does nothing if the key of that
/// destination exists, because the client may have no right to change that key.
fn add_compaction(
    ctx: &mut Ctx<'_>,
    source: &Key<'_>,
    settings: &Settings<'_>,
    compaction: Compaction,
) {
    let aggregation = Aggregation {
        aggregator: Aggregator::ALL[compaction.aggregator],
        duration: compaction.bucket_ms,
        align: compaction.align_ms,
    };

    let aggregator = aggregation.aggregator.name().to_uppercase();
    let duration = aggregation.duration.to_string();
    let suffix = match aggregation.align {
        0 => format!("_{aggregator}_{duration}"),
        align => format!("_{aggregator}_{duration}_{align}"),
    };
    let name = destination_name(
        source.bytes,
        suffix.as_bytes(),
        ctx.server.is_cluster_node(),
    );
    let destination = ctx.keyspace.key(&name);
    if ctx.keyspace.peek_db(ctx.db).peek(&destination).is_some() {
        return;
    }

    let mut labels = settings.labels.clone().unwrap_or_default();
    labels.push((b"aggregation", aggregator.as_bytes()));
    labels.push((b"time_bucket", duration.as_bytes()));
    let settings = Settings {
        labels: Some(labels),
        retention: Some(compaction.retention_ms),
        encoding: Some(ctx.config.timeseries.encoding),
        policy: settings.policy,
        ..Settings::default()
    };
    settings.create(ctx, &destination);

    links::link(ctx, source, &destination, aggregation);
    let align = aggregation.align.to_string();
    let mut argv: Vec<&[u8]> = vec![b"TS.CREATERULE", source.bytes, &name, b"AGGREGATION"];
    argv.extend([&aggregator, &duration, &align].map(String::as_bytes));
    ctx.propagate_as(&argv);
}

/// The key of a destination that a policy creates. In a cluster it gets a hash tag if it needs one to be in the slot
/// of its `source`.
fn destination_name(source: &[u8], suffix: &[u8], is_in_cluster: bool) -> Vec<u8> {
    let names = [
        [source, suffix].concat(),
        [b"{", source, b"}", suffix].concat(),
    ];
    let slot = slot_of(source);
    let found = names
        .into_iter()
        .find(|name| !is_in_cluster || slot_of(name) == slot);
    found.unwrap_or_else(|| [b"{", &tag_of(slot)[..], b"}", source, suffix].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_a_cluster_a_destination_is_in_the_slot_of_its_source() {
        assert_eq!(destination_name(b"a", b"_MAX_5", false), b"a_MAX_5");
        assert_eq!(destination_name(b"a", b"_MAX_5", true), b"{a}_MAX_5");
        assert_eq!(destination_name(b"{a}b", b"_MAX_5", true), b"{a}b_MAX_5");
        for source in ["", "a}b", "{}", "a{"].map(str::as_bytes) {
            assert_eq!(
                slot_of(&destination_name(source, b"_MAX_5", true)),
                slot_of(source)
            );
        }
    }
}

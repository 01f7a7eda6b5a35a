//! A time series in RDB files and in the payloads of DUMP: the type `TSDB-TYPE` of Redis.
//!
//! The items are the settings, the labels, the rules and the chunks. Versions 0 to 9 are read. Version 8 is written,
//! because Redis before 8.6 refuses version 9; only a series whose rules cannot be expressed otherwise gets that.

use crate::aggregate::{Accumulator, Aggregation, Aggregator, Moments, State};
use crate::chunk::{Chunk, Sample, Tail};
use crate::labels::Labels;
use crate::rule::Rule;
use crate::samples::{Order, Samples};
use crate::series::{Ignore, Series};
use dovetail_config::{ChunkEncoding, DuplicatePolicy};
use dovetail_seam::value_type::{
    Damaged, ItemReader, ItemWriter, ModuleId, ModuleType, ModuleValue, Position, TypeName,
};
use std::ops::ControlFlow;

/// The most rules of a series for which loading it reads samples again. More could hold up the server.
const RECOMPUTED_MAX: usize = 16;

pub(crate) static TYPE: ModuleType =
    ModuleType::new(TypeName::new("TSDB-TYPE"), 0..=9, load).load_directory(crate::directory::load);

/// The duplicate policies, by their numbers in a file.
const POLICIES: [Option<DuplicatePolicy>; 7] = [
    None,
    Some(DuplicatePolicy::Block),
    Some(DuplicatePolicy::Last),
    Some(DuplicatePolicy::First),
    Some(DuplicatePolicy::Min),
    Some(DuplicatePolicy::Max),
    Some(DuplicatePolicy::Sum),
];
/// The bit in the options of a series that says that its chunks are not compressed.
const UNCOMPRESSED: u64 = 1;
/// The options of a series with compressed chunks.
const COMPRESSED: u64 = 2;
/// The start of the open bucket of a rule that has none.
const NO_BUCKET: u64 = u64::MAX;

/// The first number of a [`Position`]: the list in which saving continues. The second number is an index in it.
const IN_LABELS: usize = 1;
const IN_RULES: usize = 2;
const IN_CHUNKS: usize = 3;

/// The type and the version with which `series` is saved.
pub(crate) fn id_of(series: &Series) -> ModuleId {
    ModuleId::new(TYPE.name, if needs_version_9(series) { 9 } else { 8 })
}

/// Whether a rule counts NaN values, or has an open bucket in which all values are NaN.
fn needs_version_9(series: &Series) -> bool {
    series.rules.iter().any(|rule| {
        matches!(
            rule.aggregation.aggregator,
            Aggregator::CountNan | Aggregator::CountAll
        ) || (rule.accumulator.count == 0 && reaches_open_bucket(&series.samples, rule))
    })
}

fn reaches_open_bucket(samples: &Samples, rule: &Rule) -> bool {
    let ends = samples.newest().zip(rule.open);
    ends.is_some_and(|(newest, open)| newest.time >= open.start)
}

/// Writes the items of `series` from the position `from` on, and returns the position of the next part.
pub(crate) fn save(series: &Series, from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
    if from == Position::START {
        save_settings(series, out);
    }

    let samples = &series.samples;
    let is_version_9 = needs_version_9(series);
    let mut bytes = Vec::new();
    // A position is one of these three lists, and an index in it. A call writes at least one
    // element.
    let lists = [
        (IN_LABELS, series.labels.len()),
        (IN_RULES, series.rules.len()),
        // An empty series has one empty chunk in a file.
        (IN_CHUNKS, samples.chunks().len().max(1)),
    ];

    for (list, len) in lists.into_iter().filter(|(list, _)| *list >= from.0) {
        let start = if list == from.0 { from.1 } else { 0 };
        if list > from.0 {
            out.unsigned(len as u64);
        }
        for index in start..len {
            if Position(list, index) != from && out.is_full() {
                return Some(Position(list, index));
            }
            match list {
                IN_LABELS => {
                    let (name, value) = series.labels.get(index).unwrap_or_default();
                    out.text(name);
                    out.text(value);
                }
                IN_RULES => save_rule(&series.rules[index], is_version_9, out),
                _ => save_chunk(samples, index, &mut bytes, out)?,
            }
        }
    }
    None
}

/// Writes the items that precede the labels, rules and chunks.
fn save_settings(series: &Series, out: &mut dyn ItemWriter) {
    let samples = &series.samples;
    let key = out.key().to_vec();
    let newest = samples.newest().unwrap_or_default();

    out.text(&key);
    out.unsigned(series.retention);
    out.unsigned(samples.chunk_size.into());
    out.unsigned(match samples.encoding() {
        ChunkEncoding::Compressed => COMPRESSED,
        ChunkEncoding::Uncompressed => UNCOMPRESSED,
    });

    out.unsigned(newest.time);
    out.double(newest.value);
    out.unsigned(samples.len() as u64);

    let policy = POLICIES.iter().position(|policy| *policy == series.policy);
    out.unsigned(policy.unwrap_or(0) as u64);
    out.unsigned(series.source.is_some().into());
    if let Some(source) = &series.source {
        out.text(source);
    }
    out.unsigned(series.ignore.time);
    out.double(series.ignore.value);
}

/// Writes a compaction rule with the state of its open bucket.
fn save_rule(rule: &Rule, is_version_9: bool, out: &mut dyn ItemWriter) {
    let aggregator = rule.accumulator.aggregator;
    let count = rule.accumulator.count;

    out.text(&rule.destination);
    out.unsigned(rule.aggregation.duration);
    out.unsigned(rule.aggregation.align);
    // The file numbers the aggregators from 1.
    out.unsigned(aggregator as u64 + 1);
    out.unsigned(rule.open.map_or(NO_BUCKET, |open| open.start));
    if is_version_9 {
        out.unsigned((count > 0).into());
    }

    match rule.accumulator.state {
        State::Extremes { max, min } => {
            out.double(max);
            out.double(min);
        }
        State::Value(_) => {
            out.double(rule.accumulator.result(None).unwrap_or(0.0));
            if aggregator == Aggregator::First {
                out.unsigned((count == 0).into());
            }
        }
        State::Mean { sum, is_mean } => {
            out.double(sum);
            out.double(count as f64);
            out.unsigned(is_mean.into());
        }
        State::Variance(Moments { sum, squares, .. }) => {
            out.double(sum);
            out.double(squares);
            out.unsigned(count);
        }
        State::Line {
            area,
            since,
            last,
            has_earlier,
        } => {
            let last = last.unwrap_or_default();
            out.double(area);
            out.unsigned(last.time);
            out.double(last.value);
            let (start, end) = rule.open.map_or((0, 0), |open| (open.start, open.end()));
            for number in [start, end, since, last.time, (!has_earlier).into(), count] {
                out.unsigned(number);
            }
            // Samples arrive in ascending order, not in reverse.
            out.unsigned(0);
        }
    }
}

/// Writes the chunk at `index`, or an empty one if there is none. `bytes` is a buffer. Returns `None` if the chunk is cold and
/// cannot be read, which makes the snapshot fail.
fn save_chunk(
    samples: &Samples,
    index: usize,
    bytes: &mut Vec<u8>,
    out: &mut dyn ItemWriter,
) -> Option<()> {
    let chunk = samples.chunks().get(index);
    match chunk {
        Some(chunk) => match chunk.cold_page() {
            Some(page) => chunk.with_bytes(&out.read_page(page)?).copy_bytes(bytes),
            None => chunk.copy_bytes(bytes),
        },
        None => bytes.resize(samples.chunk_size as usize, 0),
    }

    let size = bytes.len() as u64;
    let len = chunk.map_or(0, Chunk::len) as u64;
    let first = chunk.map(Chunk::first).unwrap_or_default();
    let tail = chunk.map_or(Tail::new(first), Chunk::tail);
    let head: &[u64] = match samples.encoding() {
        ChunkEncoding::Uncompressed => &[first.time, len, size],
        ChunkEncoding::Compressed => &[
            size,
            len,
            tail.bits.into(),
            first.value.to_bits(),
            first.time,
            tail.last.time,
            tail.interval,
            tail.last.value.to_bits(),
            tail.leading.into(),
            tail.trailing.into(),
        ],
    };

    for number in head {
        out.unsigned(*number);
    }
    out.text(bytes);
    Some(())
}

fn load(version: u16, items: &mut ItemReader) -> Result<Box<dyn ModuleValue>, Damaged> {
    Ok(Box::new(load_series(version, items)?))
}

/// Reads a series from its RDB items: settings, labels, rules and chunks.
pub(crate) fn load_series(version: u16, items: &mut ItemReader) -> Result<Series, Damaged> {
    let mut series = load_settings(version, items)?;

    let mut texts = Vec::new();
    for _ in 0..items.unsigned()? {
        texts.push((items.text()?, items.text()?));
    }
    let labels: Vec<_> = texts
        .iter()
        .map(|(name, value)| (&name[..], &value[..]))
        .collect();
    series.labels = Labels::new(&labels);

    for _ in 0..items.unsigned()? {
        series.rules.push(load_rule(version, items)?);
    }
    series.rules.shrink_to_fit();

    for _ in 0..items.unsigned()? {
        if version >= 2 {
            load_chunk(&mut series.samples, items)?;
        } else {
            load_sample(&mut series, items)?;
        }
    }

    restore_accumulators(&mut series);
    Ok(series)
}

/// Reads and appends a single sample. Versions before 2 store these instead of chunks.
fn load_sample(series: &mut Series, items: &mut ItemReader) -> Result<(), Damaged> {
    let time = items.unsigned()?;
    let value = items.double()?;
    if !series.is_after_newest(time) {
        return Err(Damaged("the samples are not in order"));
    }
    series.samples.push(Sample { time, value });
    Ok(())
}

/// Completes the state of the rules of a loaded series, which a file stores only in part.
fn restore_accumulators(series: &mut Series) {
    for rule in &mut series.rules {
        // If no sample lies in the open bucket, reset its state: the saved state of some aggregators has no count.
        if !reaches_open_bucket(&series.samples, rule) {
            let aggregator = rule.aggregation.aggregator;
            let earlier = rule.accumulator.end_of_line();
            let start = rule.open.map_or(0, |open| open.start);
            rule.accumulator = Accumulator::new(aggregator, start, earlier);
        }
    }

    // Files lack the precise state of a variance, so compute it from the samples. Only for a few
    // rules, because more could stall the server.
    let is_variance = |rule: &&mut Rule| matches!(rule.accumulator.state, State::Variance(_));
    let variances = series.rules.iter_mut().filter(is_variance);
    for rule in variances.take(RECOMPUTED_MAX) {
        recompute(rule, &series.samples);
    }
}

/// Files lack the precise state of a variance. Computes it from the samples of the open bucket, if they are all there.
fn recompute(rule: &mut Rule, samples: &Samples) {
    let Some(open) = rule.open else { return };
    let mut again = Accumulator::new(rule.aggregation.aggregator, open.start, None);
    samples.scan(open.start, open.last, Order::OldestFirst, &mut |batch| {
        again.add(batch);
        ControlFlow::Continue(())
    });
    if let State::Variance(precise) = again.state
        && let State::Variance(loaded) = &mut rule.accumulator.state
        && again.count == rule.accumulator.count
    {
        loaded.mean = precise.mean;
        loaded.spread = precise.spread;
    }
}

/// Reads the items that precede the labels, and returns an empty series with these settings.
fn load_settings(version: u16, items: &mut ItemReader) -> Result<Series, Damaged> {
    let _key = items.text()?;
    let retention = items.unsigned()?;
    let mut chunk_size = items.unsigned()?;
    if version < 2 {
        // These versions count samples of 16 bytes.
        chunk_size = chunk_size.saturating_mul(16);
    }
    let options = match version {
        0 => UNCOMPRESSED,
        _ => items.unsigned()?,
    };
    let encoding = match options & UNCOMPRESSED {
        0 => ChunkEncoding::Compressed,
        _ => ChunkEncoding::Uncompressed,
    };

    // Old servers accepted any size. Make it a multiple of 8 between 48 bytes and 1 MiB.
    let chunk_size = u32::try_from(chunk_size).unwrap_or(u32::MAX);
    let chunk_size = chunk_size.clamp(48, 1 << 20) / 8 * 8;
    let mut series = Series::new(Samples::new(chunk_size, encoding));
    series.retention = retention;

    if version >= 2 {
        // The newest sample and the number of samples follow from the chunks.
        let _derived = (items.unsigned()?, items.double()?, items.unsigned()?);
        if version >= 3 {
            let policy = POLICIES.get(items.number::<usize>()?);
            series.policy = *policy.ok_or(Damaged("the duplicate policy is unknown"))?;
        }
        if items.unsigned()? != 0 {
            series.source = Some(items.text()?.into());
        }
    }

    if version >= 8 {
        let time = items.unsigned()?;
        let value = items.double()?;
        series.ignore = Ignore { time, value };
    }
    Ok(series)
}

/// Reads a compaction rule with the state of its open bucket.
fn load_rule(version: u16, items: &mut ItemReader) -> Result<Rule, Damaged> {
    let destination = items.text()?;
    let duration = items.unsigned()?;
    if duration == 0 {
        return Err(Damaged("the buckets of a rule have no duration"));
    }

    let align = if version >= 6 { items.unsigned()? } else { 0 };
    // The file numbers the aggregators from 1.
    let aggregator = Aggregator::ALL.get(items.number::<usize>()?.wrapping_sub(1));
    let aggregator = *aggregator.ok_or(Damaged("the aggregator of a rule is unknown"))?;
    let aggregation = Aggregation {
        aggregator,
        duration,
        align,
    };

    let mut rule = Rule::new(&destination, aggregation);
    let start = items.unsigned()?;
    rule.open = (start != NO_BUCKET).then(|| aggregation.bucket_of(start));
    let has_samples = version < 9 || items.unsigned()? != 0;
    load_state(&mut rule.accumulator, version, items)?;
    if !has_samples {
        rule.accumulator.count = 0;
    }
    Ok(rule)
}

/// Reads the state of an open bucket. Where a file has no count of samples, any count above 0 gives the same results.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "files store some counts as doubles"
)]
fn load_state(into: &mut Accumulator, version: u16, items: &mut ItemReader) -> Result<(), Damaged> {
    match &mut into.state {
        State::Extremes { max, min } => {
            *max = items.double()?;
            *min = items.double()?;
            // Redis updates only the extreme that the aggregator needs.
            into.count = u64::from((*max, *min) != (f64::MIN, f64::MAX));
            if version <= 5 {
                items.text()?;
            }
        }
        State::Value(value) => {
            *value = items.double()?;
            let has_flag = match into.aggregator {
                Aggregator::First => version >= 3,
                _ => (3..=6).contains(&version),
            };
            let is_unset = has_flag && items.unsigned()? != 0;
            into.count = match into.aggregator {
                Aggregator::First => u64::from(!is_unset),
                Aggregator::Sum | Aggregator::Last => 1,
                _ => *value as u64,
            };
        }
        State::Mean { sum, is_mean } => {
            *sum = items.double()?;
            into.count = items.double()? as u64;
            *is_mean = version >= 4 && items.unsigned()? != 0;
        }
        State::Variance(moments) => {
            let (sum, squares) = (items.double()?, items.double()?);
            into.count = items.unsigned()?;
            *moments = Moments::of_sums(sum, squares, into.count);
        }
        State::Line {
            area,
            since,
            last,
            has_earlier,
        } => {
            *area = items.double()?;
            let time = items.unsigned()?;
            let value = items.double()?;
            let _bucket = (items.unsigned()?, items.unsigned()?);
            *since = items.unsigned()?;
            let _newest_time = items.unsigned()?;
            *has_earlier = items.unsigned()? == 0;
            into.count = items.unsigned()?;
            let _is_reversed = items.unsigned()?;
            *last = (*has_earlier || into.count > 0).then_some(Sample { time, value });
        }
    }
    Ok(())
}

/// Reads a chunk, and appends it to `samples` unless it is empty.
fn load_chunk(samples: &mut Samples, items: &mut ItemReader) -> Result<(), Damaged> {
    let (len, first) = if samples.encoding() == ChunkEncoding::Compressed {
        let _size = items.unsigned()?;
        let len = items.number()?;
        let _bits = items.unsigned()?;
        let value = f64::from_bits(items.unsigned()?);
        let time = items.unsigned()?;
        // Skip the five numbers of the encoder's state: it is rebuilt from the compressed samples, which are read below.
        for _ in 0..5 {
            items.unsigned()?;
        }
        (len, Some(Sample { time, value }))
    } else {
        let _first_time = items.unsigned()?;
        let len = items.number()?;
        let _size = items.unsigned()?;
        (len, None)
    };

    let bytes = items.text()?;
    match len {
        0 => Ok(()),
        len => samples.push_chunk(Chunk::load(&bytes, len, first)?),
    }
}

#[cfg(test)]
mod tests;

//! Reads the arguments that several commands share: timestamps, aggregations and the options of a range.
//!
//! As in Redis, an option is found by searching for its keyword. So options may come in any order, the first of two
//! equal ones counts, and unknown arguments are ignored.

use crate::aggregate::{Aggregation, Aggregator};
use crate::range::{Bucketing, Query, SampleFilter, TIME_MAX};
use crate::samples::Order;
use dovetail_base::number::{parse_double, parse_i64};
use dovetail_command::CmdError;
use dovetail_command::options::is;

/// Some consecutive arguments of a request.
pub(super) type Words<'w> = &'w [&'w [u8]];

/// An error with the prefix that the time series module of Redis uses.
#[cold]
pub(super) fn error(text: &str) -> CmdError {
    CmdError::text(format!("ERR TSDB: {text}"))
}

/// The error for a missing or malformed argument of the option `name`.
#[cold]
pub(super) fn unparsable(name: &str) -> CmdError {
    error(&format!("Couldn't parse {name}"))
}

pub(super) fn position(words: Words<'_>, keyword: &str) -> Option<usize> {
    words.iter().position(|word| is(word, keyword))
}

/// The arguments after the first `keyword`; `None` if it is missing.
pub(super) fn after<'w>(words: Words<'w>, keyword: &str) -> Option<Words<'w>> {
    position(words, keyword).map(|at| &words[at + 1..])
}

/// Calls `parse` with the arguments after the first `keyword`; `None` if the keyword is missing.
pub(super) fn option<'w, T>(
    words: Words<'w>,
    keyword: &str,
    parse: fn(Words<'w>) -> Result<T, CmdError>,
) -> Result<Option<T>, CmdError> {
    after(words, keyword).map(parse).transpose()
}

pub(super) fn integer_at(words: Words<'_>, index: usize) -> Option<i64> {
    parse_i64(words.get(index)?)
}

/// Parses a timestamp: an integer of at least 0.
pub(super) fn parse_time(arg: &[u8]) -> Option<u64> {
    u64::try_from(parse_i64(arg)?).ok()
}

/// Parses the two ends of a range of time. `-` and `+` stand for the earliest and the latest time.
pub(super) fn parse_span(from: &[u8], to: &[u8]) -> Result<(u64, u64), CmdError> {
    let from = parse_time(from).or((from == b"-").then_some(0));
    let to = parse_time(to).or((to == b"+").then_some(TIME_MAX));
    let from = from.ok_or_else(|| error("wrong fromTimestamp"))?;
    Ok((from, to.ok_or_else(|| error("wrong toTimestamp"))?))
}

/// Parses the arguments after AGGREGATION: an aggregator and the duration of a bucket.
pub(super) fn parse_aggregation(words: Words<'_>) -> Result<Aggregation, CmdError> {
    let duration = integer_at(words, 1).ok_or_else(|| unparsable("AGGREGATION"))?;
    let aggregator =
        Aggregator::parse(words[0]).ok_or_else(|| error("Unknown aggregation type"))?;
    let duration = u64::try_from(duration).ok().filter(|it| *it > 0);
    Ok(Aggregation {
        aggregator,
        duration: duration.ok_or_else(|| error("bucketDuration must be greater than zero"))?,
        align: 0,
    })
}

/// Parses the arguments of TS.RANGE after its key. There are at least two. `command` is the name of the command.
pub(super) fn parse_query(
    words: Words<'_>,
    order: Order,
    command: &str,
) -> Result<Query, CmdError> {
    let (from, to) = parse_span(words[0], words[1])?;
    let count = parse_count(words)?;
    let bucketing = after(words, "AGGREGATION").map(|rest| parse_bucketing(words, rest, command));
    let mut bucketing = bucketing.transpose()?;
    if let Some(rest) = after(words, "ALIGN") {
        let (align, open_end) = match rest {
            [] => return Err(CmdError::Arity(command.into())),
            [word, ..] if is(word, "-") || is(word, "start") => {
                (Some(from), (words[0] == b"-").then_some("start"))
            }
            [word, ..] if is(word, "+") || is(word, "end") => {
                (Some(to), (words[1] == b"+").then_some("end"))
            }
            [word, ..] => (parse_time(word), None),
        };
        let align = align.ok_or_else(|| error("unknown ALIGN parameter"))?;
        let Some(bucketing) = &mut bucketing else {
            return Err(error("ALIGN parameter can only be used with AGGREGATION"));
        };
        if let Some(end) = open_end {
            return Err(error(&format!(
                "{end} alignment can only be used with explicit {end} timestamp"
            )));
        }
        bucketing.aggregation.align = align;
    }
    Ok(Query {
        from,
        to,
        order,
        filter: parse_filter(words)?,
        count,
        bucketing,
    })
}

fn parse_count(words: Words<'_>) -> Result<usize, CmdError> {
    // The argument after AGGREGATION is the aggregator `count`, not the option.
    let is_option = |pair: Words<'_>| is(pair[1], "COUNT") && !is(pair[0], "AGGREGATION");
    let Some(at) = words.windows(2).position(is_option) else {
        return Ok(usize::MAX);
    };
    let missing = || error("COUNT argument is missing");
    let count = parse_i64(words.get(at + 2).ok_or_else(missing)?);
    match usize::try_from(count.ok_or_else(|| unparsable("COUNT"))?) {
        Ok(count @ 1..) => Ok(count),
        _ => Err(error("Invalid COUNT value")),
    }
}

/// Parses AGGREGATION, whose arguments begin `rest`, and the options EMPTY and BUCKETTIMESTAMP among all `words`.
fn parse_bucketing(
    words: Words<'_>,
    rest: Words<'_>,
    command: &str,
) -> Result<Bucketing, CmdError> {
    let aggregation = parse_aggregation(rest)?;
    let distance = |later: Words<'_>| rest.len().saturating_sub(later.len());
    let empty = after(words, "EMPTY");
    if empty.is_some_and(|later| ![3, 5].contains(&distance(later))) {
        return Err(error(
            "EMPTY flag should be the 3rd or 5th flag after AGGREGATION flag",
        ));
    }
    let offset = match after(words, "BUCKETTIMESTAMP") {
        None => 0,
        Some(later) if ![3, 4].contains(&distance(later)) => {
            return Err(error(
                "BUCKETTIMESTAMP flag should be the 3rd or 4th flag after AGGREGATION flag",
            ));
        }
        Some([]) => return Err(CmdError::Arity(command.into())),
        Some([word, ..]) if is(word, "-") || is(word, "start") => 0,
        Some([word, ..]) if is(word, "~") || is(word, "mid") => aggregation.duration / 2,
        Some([word, ..]) if is(word, "+") || is(word, "end") => aggregation.duration,
        Some(_) => return Err(error("unknown BUCKETTIMESTAMP parameter")),
    };
    Ok(Bucketing {
        aggregation,
        offset,
        shows_empty: empty.is_some(),
    })
}

fn parse_filter(words: Words<'_>) -> Result<SampleFilter, CmdError> {
    let mut filter = SampleFilter::default();
    if let Some(rest) = after(words, "FILTER_BY_VALUE") {
        let [min, max, ..] = rest else {
            return Err(error("FILTER_BY_VALUE one or more arguments are missing"));
        };
        let min = parse_double(min).ok_or_else(|| unparsable("MIN"))?;
        filter.values = Some((min, parse_double(max).ok_or_else(|| unparsable("MAX"))?));
    }
    if let Some(rest) = after(words, "FILTER_BY_TS") {
        filter.times = rest.iter().map_while(|word| parse_time(word)).collect();
        if filter.times.is_empty() {
            return Err(error("FILTER_BY_TS one or more arguments are missing"));
        }
        filter.times.sort_unstable();
    }
    Ok(filter)
}

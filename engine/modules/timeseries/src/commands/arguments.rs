//! Reads the arguments that several commands share: timestamps, aggregations and the options of a range.
//!
//! As in Redis, an option is found by searching for its keyword. So options may come in any order.
//! `options` refuses the requests in which that search would miss something.

use crate::aggregate::{Aggregation, Aggregator};
use crate::range::{Bucketing, Query, SampleFilter, TIME_MAX};
use crate::samples::Order;
use dovetail_base::number::{parse_double, parse_i64};
use dovetail_command::CmdError;
use dovetail_command::options::is;

/// Some consecutive arguments of a request.
pub(super) type Argv<'w> = &'w [&'w [u8]];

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

pub(super) fn position(argv: Argv<'_>, keyword: &str) -> Option<usize> {
    argv.iter().position(|arg| is(arg, keyword))
}

/// The arguments after the first `keyword`; `None` if it is missing.
pub(super) fn after<'w>(argv: Argv<'w>, keyword: &str) -> Option<Argv<'w>> {
    position(argv, keyword).map(|at| &argv[at + 1..])
}

/// Calls `parse` with the arguments after the first `keyword`; `None` if the keyword is missing.
pub(super) fn option<'w, T>(
    argv: Argv<'w>,
    keyword: &str,
    parse: fn(Argv<'w>) -> Result<T, CmdError>,
) -> Result<Option<T>, CmdError> {
    after(argv, keyword).map(parse).transpose()
}

pub(super) fn integer_at(argv: Argv<'_>, index: usize) -> Option<i64> {
    parse_i64(argv.get(index)?)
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

fn parse_aggregator(name: &[u8]) -> Result<Aggregator, CmdError> {
    Aggregator::parse(name).ok_or_else(|| error("Unknown aggregation type"))
}

/// Parses the arguments after AGGREGATION: an aggregator and the duration of a bucket.
pub(super) fn parse_aggregation(argv: Argv<'_>) -> Result<Aggregation, CmdError> {
    let duration = integer_at(argv, 1).ok_or_else(|| unparsable("AGGREGATION"))?;
    aggregation(parse_aggregator(argv[0])?, duration)
}

fn aggregation(aggregator: Aggregator, duration: i64) -> Result<Aggregation, CmdError> {
    let duration = u64::try_from(duration)
        .ok()
        .filter(|duration| *duration > 0);
    Ok(Aggregation {
        aggregator,
        duration: duration.ok_or_else(|| error("bucketDuration must be greater than zero"))?,
        align: 0,
    })
}

/// Parses the arguments of TS.RANGE after its key. There are at least two. AGGREGATION takes `lists` lists of aggregators,
/// at least one. `command` is the name of the command.
pub(super) fn parse_query(
    argv: Argv<'_>,
    lists: usize,
    order: Order,
    command: &str,
) -> Result<Query, CmdError> {
    let (from, to) = parse_span(argv[0], argv[1])?;
    let count = parse_count(argv, lists)?;

    let mut aggregators: Vec<Vec<Aggregator>> = Vec::new();
    let mut bucketing = None;
    if let Some(rest) = after(argv, "AGGREGATION") {
        let duration = integer_at(rest, lists).ok_or_else(|| unparsable("AGGREGATION"))?;
        for list in &rest[..lists] {
            let names = list.split(|byte| *byte == b',');
            aggregators.push(names.map(parse_aggregator).collect::<Result<_, _>>()?);
        }
        let aggregation = aggregation(aggregators[0][0], duration)?;
        bucketing = Some(parse_bucketing(
            argv,
            &rest[lists - 1..],
            aggregation,
            command,
        )?);
    }

    if let Some(rest) = after(argv, "ALIGN") {
        let [arg, ..] = rest else {
            return Err(CmdError::Arity(command.into()));
        };
        // `open_end` names the end of the range if ALIGN refers to one that is only `-` or `+`.
        let (align, open_end) = if is(arg, "-") || is(arg, "start") {
            (from, (argv[0] == b"-").then_some("start"))
        } else if is(arg, "+") || is(arg, "end") {
            (to, (argv[1] == b"+").then_some("end"))
        } else {
            let time = parse_time(arg).ok_or_else(|| error("unknown ALIGN parameter"))?;
            (time, None)
        };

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
        filter: parse_filter(argv)?,
        count,
        bucketing,
        aggregators,
    })
}

fn parse_count(argv: Argv<'_>, lists: usize) -> Result<usize, CmdError> {
    // An argument after AGGREGATION is the aggregator `count`, not the option.
    let aggregators = position(argv, "AGGREGATION").map_or(0..0, |at| at + 1..at + 1 + lists);
    let is_option = |at: &usize| is(argv[*at], "COUNT") && !aggregators.contains(at);
    let Some(at) = (0..argv.len()).find(is_option) else {
        return Ok(usize::MAX);
    };
    let missing = || error("COUNT argument is missing");
    let count = parse_i64(argv.get(at + 1).ok_or_else(missing)?);
    match usize::try_from(count.ok_or_else(|| unparsable("COUNT"))?) {
        Ok(count @ 1..) => Ok(count),
        _ => Err(error("Invalid COUNT value")),
    }
}

/// Parses the options EMPTY and BUCKETTIMESTAMP among all `argv`. `rest` begins with the last list of aggregators.
fn parse_bucketing(
    argv: Argv<'_>,
    rest: Argv<'_>,
    aggregation: Aggregation,
    command: &str,
) -> Result<Bucketing, CmdError> {
    // Where an option stands, given the arguments after it: the aggregator is 1, the duration 2.
    let distance = |later: Argv<'_>| rest.len().saturating_sub(later.len());
    let empty = after(argv, "EMPTY");
    if empty.is_some_and(|later| ![3, 5].contains(&distance(later))) {
        return Err(error(
            "EMPTY flag should be the 3rd or 5th flag after AGGREGATION flag",
        ));
    }

    let offset = match after(argv, "BUCKETTIMESTAMP") {
        None => 0,
        Some(later) if ![3, 4].contains(&distance(later)) => {
            return Err(error(
                "BUCKETTIMESTAMP flag should be the 3rd or 4th flag after AGGREGATION flag",
            ));
        }
        Some([]) => return Err(CmdError::Arity(command.into())),
        Some([arg, ..]) if is(arg, "-") || is(arg, "start") => 0,
        Some([arg, ..]) if is(arg, "~") || is(arg, "mid") => aggregation.duration / 2,
        Some([arg, ..]) if is(arg, "+") || is(arg, "end") => aggregation.duration,
        Some(_) => return Err(error("unknown BUCKETTIMESTAMP parameter")),
    };

    Ok(Bucketing {
        aggregation,
        offset,
        shows_empty: empty.is_some(),
    })
}

fn parse_filter(argv: Argv<'_>) -> Result<SampleFilter, CmdError> {
    let mut filter = SampleFilter::default();
    if let Some(rest) = after(argv, "FILTER_BY_VALUE") {
        let [min, max, ..] = rest else {
            return Err(error("FILTER_BY_VALUE one or more arguments are missing"));
        };
        let min = parse_double(min).ok_or_else(|| unparsable("MIN"))?;
        filter.values = Some((min, parse_double(max).ok_or_else(|| unparsable("MAX"))?));
    }
    if let Some(rest) = after(argv, "FILTER_BY_TS") {
        filter.times = rest.iter().map_while(|arg| parse_time(arg)).collect();
        if filter.times.is_empty() {
            return Err(error("FILTER_BY_TS one or more arguments are missing"));
        }
        filter.times.sort();
    }
    Ok(filter)
}

//! Parses the time of `--to`.

use anyhow::{Result, bail};
use dovetail_backends::sys::clock::local_time;

const DAY_SECS: i64 = 24 * 3600;
const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];
/// The length of a unix time in milliseconds, from 2001 to 2286.
const UNIX_MS_DIGITS: usize = 13;

/// Parses unix seconds, or a date and time such as `2027-01-01 14:02`. Seconds and a zone may follow.
/// It also accepts each `log-timestamp-format`, and drops the milliseconds.
pub(super) fn parse(text: &str) -> Result<i64> {
    let offset_at = |time: i64| local_time(time.max(0).cast_unsigned()).offset_secs.into();
    parse_in_zone(text, offset_at)
}

/// `offset_at` says how far the local zone is ahead of UTC at a unix time.
fn parse_in_zone(text: &str, offset_at: impl Fn(i64) -> i64) -> Result<i64> {
    if let Ok(unix_secs) = text.parse::<u32>() {
        return Ok(unix_secs.into());
    }
    if text.len() == UNIX_MS_DIGITS
        && let Ok(unix_ms @ 0..) = text.parse::<i64>()
    {
        return Ok(unix_ms / 1000);
    }
    let Some((on_clock, zone)) = split(text).or_else(|| split(&with_iso_date(text)?)) else {
        bail!(
            "'{text}' is not a time. Write it like '2027-01-01 14:02' or '2027-01-01 14:02:59 +01:00', \
             as unix seconds, or as 'latest'"
        );
    };
    if let Some(offset) = zone {
        return Ok(on_clock - offset);
    }

    // When daylight saving time begins or ends, the clock skips an hour or shows it twice.
    let mut times = vec![
        on_clock - offset_at(on_clock - DAY_SECS),
        on_clock - offset_at(on_clock + DAY_SECS),
    ];
    times.dedup();
    times.retain(|time| time + offset_at(*time) == on_clock);
    match times[..] {
        [time] => Ok(time),
        _ => bail!("the clocks changed around '{text}'. Add the zone, such as +01:00"),
    }
}

/// Turns the date of a log line, as in `01 Jan 2027 14:02:59.123`, into `2027-1-01`.
fn with_iso_date(text: &str) -> Option<String> {
    let [day, month, year, rest] = text.splitn(4, ' ').collect::<Vec<_>>()[..] else {
        return None;
    };
    let month = MONTHS.iter().position(|name| *name == month)? + 1;
    Some(format!("{year}-{month}-{day} {rest}"))
}

/// The unix time that the text would mean in UTC, and the offset of its zone if it has one.
fn split(text: &str) -> Option<(i64, Option<i64>)> {
    let (date, rest) = text.split_once([' ', 'T'])?;
    let (clock, zone) = rest.split_at(rest.find([' ', '+', '-', 'Z']).unwrap_or(rest.len()));
    let offset = match zone.trim() {
        "" => None,
        "Z" | "UTC" => Some(0),
        zone => match zone.split_at_checked(1)? {
            ("+", offset) => Some(seconds_of_day(offset)?),
            ("-", offset) => Some(-seconds_of_day(offset)?),
            _ => return None,
        },
    };
    Some((
        days_since_1970(date)? * DAY_SECS + seconds_of_day(clock)?,
        offset,
    ))
}

fn numbers(text: &str, separator: char) -> Option<Vec<i64>> {
    text.split(separator)
        .map(|part| part.parse().ok())
        .collect()
}

fn seconds_of_day(clock: &str) -> Option<i64> {
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, "0"));
    let fraction: u32 = fraction.parse().ok()?;
    match numbers(clock, ':')?[..] {
        [hour @ 0..24, minute @ 0..60] if fraction == 0 => Some(hour * 3600 + minute * 60),
        [hour @ 0..24, minute @ 0..60, second @ 0..60] => Some(hour * 3600 + minute * 60 + second),
        _ => None,
    }
}

fn days_since_1970(date: &str) -> Option<i64> {
    let [year @ 1970..=9999, month @ 1..=12, day @ 1..=31] = numbers(date, '-')?[..] else {
        return None;
    };
    let days_before = |year, month| (1..month).map(|it| days_in_month(year, it)).sum::<i64>();
    let in_earlier_years: i64 = (1970..year).map(|year| days_before(year, 13)).sum();
    let exists = day <= days_in_month(year, month);
    exists.then(|| in_earlier_years + days_before(year, month) + day - 1)
}

fn days_in_month(year: i64, month: i64) -> i64 {
    match month {
        2 if year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Central European Time in 2027.
    fn in_berlin(text: &str) -> Option<i64> {
        let summer = 1_806_195_600..1_824_944_400;
        parse_in_zone(
            text,
            |time| if summer.contains(&time) { 7200 } else { 3600 },
        )
        .ok()
    }

    #[test]
    fn a_time_is_local_unless_it_names_its_zone() {
        for text in [
            "1798812120",
            "1798812120999",
            "01 Jan 2027 15:02:00.999",
            "2027-01-01T15:02:00.999+01:00",
            "2027-01-01 15:02",
            "2027-01-01T14:02:00Z",
            "2027-01-01 10:32:00 -03:30",
        ] {
            assert_eq!(in_berlin(text), Some(1_798_812_120), "{text}");
        }
        assert_eq!(in_berlin("2028-03-01 00:00 UTC"), Some(1_835_481_600));
    }

    #[test]
    fn impossible_and_ambiguous_times_are_refused() {
        for text in [
            "14:02",
            "2027-01-01 14:02.59",
            "2027-02-29 14:02",
            "2027-01-01 24:00",
            "2027-01-01 2:02 pm",
            "2027-03-28 02:30",
            "2027-10-31 02:30",
        ] {
            assert_eq!(in_berlin(text), None, "{text}");
        }
    }
}

//! Parses the time of `--to`.

use anyhow::{Context as _, Result};
use jiff::civil::DateTime;
use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::{Offset, TimeZone};

/// The length of a unix time in milliseconds, from 2001 to 2286.
const UNIX_MS_DIGITS: usize = 13;
/// The forms of a date and time. A zone may follow each of them.
const FORMATS: [&str; 9] = [
    // ISO 8601. `date -Ins` and Python's logs write a decimal comma.
    "%F %T%.f",
    "%FT%T%.f",
    "%F %T,%f",
    "%FT%T,%f",
    "%F %R",
    "%FT%R",
    // The log of a server.
    "%d %b %Y %T%.f",
    // `git log`, and the headers of mail and HTTP.
    "%a %b %d %T %Y",
    "%a, %d %b %Y %T",
];

/// Parses a unix time, or a date and time such as `2027-01-01 14:02`, into unix seconds. Fractions of a second are dropped.
pub(super) fn parse(text: &str) -> Result<i64> {
    parse_in_zone(text.trim(), &TimeZone::system())
}

/// `local` is the zone of a time that names none.
fn parse_in_zone(text: &str, local: &TimeZone) -> Result<i64> {
    if let Some(unix_secs) = unix_time(text) {
        return Ok(unix_secs);
    }
    let found = FORMATS.iter().find_map(|format| date_time(format, text));
    let (on_clock, offset) = found.with_context(|| {
        format!(
            "'{text}' is not a time. Write it like '2027-01-01 14:02' or '2027-01-01 14:02:59 +01:00', \
             as unix seconds, or as 'latest'"
        )
    })?;

    // When daylight saving time begins or ends, the clock skips an hour or shows it twice.
    let zone = offset.map_or_else(|| local.clone(), TimeZone::fixed);
    let time = zone.to_ambiguous_timestamp(on_clock).unambiguous().ok();
    let time = time.with_context(|| {
        format!("the clocks changed around '{text}'. Add the zone, such as +01:00")
    })?;
    Ok(time.as_second())
}

/// Seconds as `date +%s` or `MONITOR` prints them, or milliseconds as in the ID of a stream entry.
fn unix_time(text: &str) -> Option<i64> {
    if text.len() == UNIX_MS_DIGITS
        && let Ok(unix_ms @ 0..) = text.parse::<i64>()
    {
        return Some(unix_ms / 1000);
    }
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let seconds: u32 = seconds.parse().ok()?;
    let is_number = fraction.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then_some(seconds.into())
}

/// The time on the clock, and the offset of its zone if `text` names one. `None` if `text` has another format.
fn date_time(format: &str, text: &str) -> Option<(DateTime, Option<Offset>)> {
    let (fields, len) = BrokenDownTime::parse_prefix(format, text).ok()?;
    // A year of two digits is no year of a history, and may be a day.
    let on_clock = fields.to_datetime().ok().filter(|it| it.year() >= 1969)?;
    let offset = match text.get(len..)?.trim_start() {
        "" => None,
        "Z" | "UTC" | "GMT" => Some(Offset::UTC),
        zone => Some(offset_of(zone)?),
    };
    Some((on_clock, offset))
}

/// Parses `+0100`, `+01:00` or `+01`.
fn offset_of(zone: &str) -> Option<Offset> {
    let parse = |format| BrokenDownTime::parse(format, zone).ok()?.offset();
    parse("%z").or_else(|| parse("%:::z"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::rng::Rng;
    use jiff::Timestamp;

    fn in_berlin(text: &str) -> Option<i64> {
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        parse_in_zone(text, &berlin).ok()
    }

    #[test]
    fn a_time_is_local_unless_it_names_its_zone() {
        for text in [
            "1798812120",
            "1798812120999",
            "1798812120.999999",
            "01 Jan 2027 15:02:00.999",
            "2027-01-01T15:02:00.999+01:00",
            "2027-01-01 15:02",
            "2027-1-1 15:02",
            "2027-01-01T14:02:00Z",
            "2027-01-01 10:32:00 -03:30",
            "2027-01-01 16:02:00 +0200",
            "2027-01-01 16:02:00.123456+02",
            "2027-01-01T16:02:00,123456789+02:00",
            "Fri Jan 1 16:02:00 2027 +0200",
            "Fri, 01 Jan 2027 14:02:00 GMT",
        ] {
            assert_eq!(in_berlin(text), Some(1_798_812_120), "{text}");
        }
        assert_eq!(in_berlin("2028-03-01 00:00 UTC"), Some(1_835_481_600));
    }

    #[test]
    fn impossible_and_ambiguous_times_are_refused() {
        for text in [
            "14:02",
            "2027-01-01",
            "01.02.2027",
            "01-02-27 14:02",
            "2027-01-01 14:02.59",
            "2027-02-29 14:02",
            "2027-01-01 24:00",
            "2027-01-01 2:02 pm",
            "2027-01-01 14:02 CST",
            "2027-03-28 02:30",
            "2027-10-31 02:30",
        ] {
            assert_eq!(in_berlin(text), None, "{text}");
        }
    }

    #[test]
    fn the_form_of_a_time_never_changes_its_second() {
        let mut rng = Rng::new(1);
        for _ in 0..200 {
            let second = rng.below(u32::MAX.into()).cast_signed();
            let time = Timestamp::new(second, rng.below(1_000_000_000).try_into().unwrap());
            let quarters = i32::try_from(rng.below(105)).unwrap() - 48;
            let zone = TimeZone::fixed(Offset::from_seconds(quarters * 900).unwrap());
            let time = time.unwrap().to_zoned_datetime(zone);

            for clock in ["%F %T", "%FT%T%.f", "%d %b %Y %T%.3f", "%a %b %e %T %Y"] {
                for zone in ["%z", " %z", "%:z", " %:z", "%:::z"] {
                    let text = time.strftime(&[clock, zone].concat()).to_string();
                    assert_eq!(in_berlin(&text), Some(second), "{text}");
                }
            }
        }
    }
}

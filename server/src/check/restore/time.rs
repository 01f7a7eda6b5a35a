//! Parses the time of `--to`.

use anyhow::{Context as _, Result, bail};
use dovetail_backends::sys::clock::local_time;
use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::Offset;

const DAY_SECS: i64 = 24 * 3600;
/// The length of a unix time in milliseconds, from 2001 to 2286.
const UNIX_MS_DIGITS: usize = 13;
/// The forms of a date and time. A zone may follow each of them.
const FORMATS: [&str; 10] = [
    // ISO 8601. `date -Ins` and Python's logs write a decimal comma.
    "%F %T%.f",
    "%FT%T%.f",
    "%F %T,%f",
    "%FT%T,%f",
    "%F %R",
    "%FT%R",
    // The log of a server.
    "%d %b %Y %T%.f",
    "%d %b %Y %R",
    // `git log`, and the headers of mail and HTTP.
    "%a %b %d %T %Y",
    "%a, %d %b %Y %T",
];

/// Parses a unix time, or a date and time such as `2027-01-01 14:02`, into unix seconds. Fractions of a second are dropped.
pub(super) fn parse(text: &str) -> Result<i64> {
    // The zone comes from the C library, like that of the server's log. jiff takes some values of `TZ` for UTC.
    let offset_at = |time: i64| i64::from(local_time(time.max(0).cast_unsigned()).offset_secs);
    parse_in_zone(text.trim(), offset_at)
}

/// `offset_at` says how far the local zone is ahead of UTC at a unix time.
fn parse_in_zone(text: &str, offset_at: impl Fn(i64) -> i64) -> Result<i64> {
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
    if let Some(offset) = offset {
        return Ok(on_clock - i64::from(offset.seconds()));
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
    // `14.02` is a time of day or a date.
    let is_recent = fraction.is_empty() || seconds >= 1_000_000_000;
    (is_number && is_recent).then_some(seconds.into())
}

/// The unix time that `text` would mean in UTC, and the offset of its zone if it names one. `None` if `text` has another format.
fn date_time(format: &str, text: &str) -> Option<(i64, Option<Offset>)> {
    let (fields, len) = BrokenDownTime::parse_prefix(format, text).ok()?;
    // A year of two digits is no year of a history, and may be a day.
    let on_clock = fields.to_datetime().ok().filter(|it| it.year() >= 1969)?;
    let offset = match text.get(len..)?.trim_start() {
        "" => None,
        "Z" | "UTC" | "GMT" => Some(Offset::UTC),
        zone => Some(offset_of(zone)?),
    };
    let in_utc = Offset::UTC.to_timestamp(on_clock).ok()?;
    Some((in_utc.as_second(), offset))
}

/// Parses `+0100`, `+01:00`, `+1:00` or `+01`.
fn offset_of(zone: &str) -> Option<Offset> {
    let (sign, digits) = zone.split_at_checked(1)?;
    let padding = if digits.find(':') == Some(1) { "0" } else { "" };
    let zone = [sign, padding, digits].concat();
    let parse = |format| BrokenDownTime::parse(format, &zone).ok()?.offset();
    parse("%z").or_else(|| parse("%:::z"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::rng::Rng;
    use jiff::Timestamp;
    use jiff::tz::TimeZone;

    /// Central European Time in 2027.
    fn in_berlin(text: &str) -> Option<i64> {
        let summer = 1_806_195_600..1_824_944_400;
        let offset_at = |time: i64| if summer.contains(&time) { 7200 } else { 3600 };
        parse_in_zone(text, offset_at).ok()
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
            "1 Jan 2027 15:02",
            "2027-01-01 19:32 +5:30",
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
            "14.02",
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

//! Parses the sizes, counts and times in text traces, as R, pandas and spreadsheets write them.

use std::fmt;
use std::ops::Range;

use anyhow::{Context as _, Result, bail, ensure};

use crate::parameters::{Choice as _, choice};

/// The Unix times from 2001 to 2106, in seconds. These ranges do not overlap for any two units.
const UNIX_SECONDS: Range<u64> = 1_000_000_000..1 << 32;

choice! {
    /// The unit of the times in a trace.
    pub(crate) enum TimeUnit {
        Seconds = "s",
        Millis = "ms",
        Micros = "us",
        Nanos = "ns",
    }
}

impl TimeUnit {
    const fn per_second(self) -> u64 {
        match self {
            Self::Seconds => 1,
            Self::Millis => 1_000,
            Self::Micros => 1_000_000,
            Self::Nanos => 1_000_000_000,
        }
    }
}

/// Parses a whole number that is not negative, such as `4096`, `4096.0`, `4096,00` or `1e+05`.
#[inline]
pub(super) fn whole<T: TryFrom<u64>>(cell: &[u8]) -> Result<T> {
    let number = match digits(cell) {
        Some(number) => number,
        None => whole_in_other_form(cell)?,
    };
    match T::try_from(number) {
        Ok(number) => Ok(number),
        Err(_) => bail!("'{}' is too large", cell.escape_ascii()),
    }
}

/// Parses what nearly all cells are: digits, too few to overflow.
#[inline]
fn digits(cell: &[u8]) -> Option<u64> {
    if !(1..20).contains(&cell.len()) {
        return None;
    }
    cell.iter().try_fold(0, |number, byte| {
        let digit = byte.wrapping_sub(b'0');
        (digit < 10).then(|| number * 10 + u64::from(digit))
    })
}

fn whole_in_other_form(cell: &[u8]) -> Result<u64> {
    ensure_no_thousands(cell)?;
    // A float would round the 20 digits of a large block number.
    let exact = str::from_utf8(cell).ok().and_then(|text| text.parse().ok());
    let float = || decimal(cell).filter(|number| number.fract() == 0.0);
    let number = exact.or_else(|| float().and_then(rounded_down));
    number.with_context(|| format!("'{}' is not a whole number", cell.escape_ascii()))
}

/// Parses any number, with a decimal point or a decimal comma.
pub(super) fn decimal(cell: &[u8]) -> Option<f64> {
    let mut buffer = [0; 40];
    let copy = buffer.get_mut(..cell.len())?;
    for (to, &byte) in copy.iter_mut().zip(cell) {
        *to = if byte == b',' { b'.' } else { byte };
    }
    let number: f64 = str::from_utf8(copy).ok()?.parse().ok()?;
    number.is_finite().then_some(number)
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the range is checked"
)]
fn rounded_down(number: f64) -> Option<u64> {
    (0.0..u64::MAX as f64)
        .contains(&number)
        .then_some(number as u64)
}

/// Whether this is a number such as `100.000`, which means a hundred in one country and a hundred thousand in the next.
fn may_have_thousands(cell: &[u8]) -> bool {
    match cell {
        [b'1'..=b'9', more @ .., b'.' | b',', a, b, c] if more.len() < 3 => {
            more.iter().chain([a, b, c]).all(u8::is_ascii_digit)
        }
        _ => false,
    }
}

fn ensure_no_thousands(cell: &[u8]) -> Result<()> {
    ensure!(
        !may_have_thousands(cell),
        "'{}' may have decimals or a thousands separator: save the numbers without them",
        cell.escape_ascii()
    );
    Ok(())
}

/// Fails for a number such as `1.79918E+12`. A spreadsheet saves a number of twelve or more digits like this, so that
/// different keys or times become the same.
#[inline]
pub(super) fn ensure_not_rounded(cell: &[u8]) -> Result<()> {
    let is_short = matches!(cell, [shown @ .., b'E', b'+', _, _] if (3..=7).contains(&shown.len()));
    ensure!(
        !is_short || decimal(cell).is_none_or(|number| number < 1e11),
        "a spreadsheet has rounded '{}': format its column as text, and import the original again",
        cell.escape_ascii()
    );
    Ok(())
}

/// How a column writes its times.
#[derive(Clone, Debug)]
pub(super) struct Clock {
    unit: TimeUnit,
    /// Whether the user has given the unit, or the times are Unix times, which have only one.
    pub(super) is_certain: bool,
    /// The times that fit the unit, in seconds.
    range: Range<u64>,
    /// Whether the column is known to have decimals, so that `1.250` has no thousands separator.
    has_decimals: bool,
}

impl Clock {
    /// Takes the `given` unit, or else that of the first of the `samples`. [`Self::seconds`] refuses any time that has another.
    pub(super) fn of(samples: &[&[u8]], given: Option<TimeUnit>) -> Self {
        let has_decimals = samples.iter().any(|cell| {
            decimal(cell).is_some_and(|time| time.fract() != 0.0) && !may_have_thousands(cell)
        });
        let first = samples
            .first()
            .and_then(|cell| rounded_down(decimal(cell)?));
        let is_unix =
            |unit: &TimeUnit| UNIX_SECONDS.contains(&(first.unwrap_or(0) / unit.per_second()));
        let of_unix_time = TimeUnit::ALL.iter().copied().find(is_unix);

        let is_fine_unix_time =
            given.is_none() && of_unix_time.is_some_and(|unit| unit != TimeUnit::Seconds);
        Self {
            unit: given.or(of_unix_time).unwrap_or(TimeUnit::Seconds),
            is_certain: given.or(of_unix_time).is_some(),
            range: if is_fine_unix_time {
                UNIX_SECONDS
            } else {
                0..UNIX_SECONDS.end
            },
            has_decimals,
        }
    }

    /// The time in a cell, in whole seconds.
    #[inline]
    pub(super) fn seconds(&self, cell: &[u8]) -> Result<u64> {
        let time = match digits(cell) {
            Some(time) => time,
            None => self.time_in_other_form(cell)?,
        };
        // Most traces count seconds, and need not pay for a division.
        let seconds = match self.unit.per_second() {
            1 => time,
            per_second => time / per_second,
        };
        ensure!(
            self.range.contains(&seconds),
            "the time {} is not in {self}: give all times in one unit, and name it with time-unit=",
            cell.escape_ascii()
        );
        Ok(seconds)
    }

    fn time_in_other_form(&self, cell: &[u8]) -> Result<u64> {
        ensure_not_rounded(cell)?;
        if !self.has_decimals {
            ensure_no_thousands(cell)?;
        }
        let time = decimal(cell).and_then(rounded_down);
        time.with_context(|| format!("'{}' is not a time in {self}", cell.escape_ascii()))
    }
}

impl fmt::Display for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.unit {
            TimeUnit::Seconds => "seconds",
            TimeUnit::Millis => "milliseconds",
            TimeUnit::Micros => "microseconds",
            TimeUnit::Nanos => "nanoseconds",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_numbers_have_many_forms_but_no_ambiguous_one() {
        for text in "100000 +100000 1e+05 1E5 100000.0 100000,00 100000.000 1,00E+05".split(' ') {
            assert_eq!(whole::<u32>(text.as_bytes()).unwrap(), 100_000, "{text}");
        }
        assert_eq!(whole::<u64>(b"18446744073709551615").unwrap(), u64::MAX);

        for (texts, part) in [
            ("100.000 4,096", "thousands separator"),
            (
                "1.5 -1 NA NaN inf 1,000,000 0x10 1e30 ",
                "not a whole number",
            ),
            ("4294967296 5e9", "too large"),
        ] {
            for text in texts.split(' ') {
                let error = whole::<u32>(text.as_bytes()).unwrap_err().to_string();
                assert!(error.contains(part), "{text}: {error}");
            }
        }
    }

    fn seconds(column: &str) -> Result<Vec<u64>> {
        let cells: Vec<_> = column.split(' ').map(str::as_bytes).collect();
        let clock = Clock::of(&cells, None);
        cells.iter().map(|cell| clock.seconds(cell)).collect()
    }

    #[test]
    fn times_become_seconds_if_one_unit_fits_all() {
        for column in [
            "1799179200 1799179201.5",
            "1799179200000 1.799179201e12",
            "1799179200000000 1799179201999999",
            "1799179200000000000 1799179201000000001",
        ] {
            assert_eq!(seconds(column).unwrap(), [1_799_179_200, 1_799_179_201]);
        }
        assert_eq!(seconds("0,500 1,250").unwrap(), [0, 1]);

        for (column, part) in [
            ("1799179200 1799179201000", "is not in seconds"),
            ("1799179200000 1799179201", "is not in milliseconds"),
            ("50000000000", "is not in seconds"),
            ("1.79918E+12", "has rounded"),
            ("999 1.000", "thousands separator"),
            ("2027-01-05", "is not a time"),
        ] {
            let error = seconds(column).unwrap_err().to_string();
            assert!(error.contains(part), "{column}: {error}");
        }
    }
}

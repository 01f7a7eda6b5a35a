//! The value of `history-retention`.

use super::error::ConfigError;
use super::number::{memory_text, parse_memory};
use super::setting::{Kind, Setting, Source};
use dovetail_base::number::parse_u64;

const WRONG_RETENTION: ConfigError = ConfigError::Syntax(
    "argument must be 'off', or an age in s, m, h or d and a size with a unit, such as '7d 20gb'",
);
/// The units of an age with their seconds, the longest first.
const UNITS: [(char, u64); 4] = [('d', 86_400), ('h', 3600), ('m', 60), ('s', 1)];

/// How much history the server keeps. Neither limit is zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryLimits {
    /// How far back a restore can go, in seconds.
    pub age_secs: u64,
    /// The most bytes that the files may have in total. This limit wins.
    pub bytes: u64,
}

/// The limits of the history, or `None` if the server keeps none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryRetention(pub Option<HistoryLimits>);

impl HistoryRetention {
    /// Whether either limit is lower than in `other`. `off` is the lowest value, or it would be a detour to any other.
    pub(crate) const fn is_below(self, other: Self) -> bool {
        match (self.0, other.0) {
            (Some(new), Some(old)) => new.age_secs < old.age_secs || new.bytes < old.bytes,
            (None, Some(_)) => true,
            (_, None) => false,
        }
    }
}

impl Setting for HistoryRetention {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        match argv {
            [word] if word.eq_ignore_ascii_case(b"off") => Ok(Self(None)),
            [age, size] => match (
                parse_age(age),
                parse_memory(size).filter(|_| has_unit(size)),
            ) {
                (Some(age_secs @ 1..), Some(bytes @ 1..)) => {
                    Ok(Self(Some(HistoryLimits { age_secs, bytes })))
                }
                _ => Err(WRONG_RETENTION),
            },
            _ => Err(WRONG_RETENTION),
        }
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        let Some(HistoryLimits { age_secs, bytes }) = self.0 else {
            return b"off".to_vec();
        };
        let divides = |(_, secs): &(char, u64)| age_secs.is_multiple_of(*secs);
        let (unit, secs) = UNITS.into_iter().find(divides).unwrap_or(('s', 1));
        let size = memory_text(bytes);
        let suffix = if has_unit(size.as_bytes()) { "" } else { "b" };
        format!("{}{unit} {size}{suffix}", age_secs / secs).into_bytes()
    }
}

fn has_unit(size: &[u8]) -> bool {
    size.last().is_some_and(u8::is_ascii_alphabetic)
}

fn parse_age(text: &[u8]) -> Option<u64> {
    let (letter, digits) = text.split_last()?;
    let letter = char::from(letter.to_ascii_lowercase());
    let (_, secs) = UNITS.into_iter().find(|(unit, _)| *unit == letter)?;
    parse_u64(digits)?.checked_mul(secs)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(value: &str) -> Option<String> {
        let kind = Kind::List { shape: "" };
        let argv: Vec<_> = value.split(' ').map(str::as_bytes).collect();
        let parsed = HistoryRetention(None).parse(&kind, &argv, Source::Client);
        String::from_utf8(parsed.ok()?.render(&kind)).ok()
    }

    #[test]
    fn a_retention_needs_both_limits_and_shows_in_the_largest_units() {
        assert_eq!(shown("48H 2048mb").as_deref(), Some("2d 2gb"));
        assert_eq!(shown("OFF").as_deref(), Some("off"));
        assert_eq!(shown("1d 5k").as_deref(), Some("1d 5000b"));
        for wrong in [
            "",
            "7d",
            "7 1gb",
            "0d 1gb",
            "7d 0gb",
            "30d 50",
            "1gb 7d",
            "999999999999999999d 1gb",
        ] {
            assert_eq!(shown(wrong), None, "{wrong}");
        }
    }
}

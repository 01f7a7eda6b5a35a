//! The value of `history-retention`.

use super::error::ConfigError;
use super::number::{memory_text, parse_memory};
use super::setting::{Kind, Setting, Source};
use dovetail_base::number::parse_u64;

const WRONG_RETENTION: ConfigError = ConfigError::Syntax(
    "argument must be 'off', or an age in s, m, h or d and a size, such as '7d 20gb'",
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

impl Setting for HistoryRetention {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        match argv {
            [word] if word.eq_ignore_ascii_case(b"off") => Ok(Self(None)),
            [age, size] => match (parse_age(age), parse_memory(size)) {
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
        format!("{}{unit} {}", age_secs / secs, memory_text(bytes)).into_bytes()
    }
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
        for wrong in [
            "",
            "7d",
            "7 1gb",
            "0d 1gb",
            "7d 0",
            "1gb 7d",
            "999999999999999999d 1gb",
        ] {
            assert_eq!(shown(wrong), None, "{wrong}");
        }
    }
}

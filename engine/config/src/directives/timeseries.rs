//! Directives for time series: the defaults of new series, and the rules that they get automatically.

use super::{LONG, int};
use crate::choice::{ChunkEncoding, DuplicatePolicy, choice};
use crate::directive::group;
use crate::error::ConfigError;
use crate::setting::{Kind, Text};

group! {
    /// The defaults of time series.
    TimeSeries at timeseries {
        /// Default retention period for new time series, in milliseconds, measured from the newest sample. 0
        /// keeps all samples. The RETENTION option overrides it.
        retention_ms: u64 = 0,
        "ts-retention-policy", LONG, Mutable, Live;

        /// Default maximum chunk size for new time series, in bytes, rounded down to a multiple of 8. The
        /// CHUNK_SIZE option overrides it.
        chunk_size_bytes: u32 = 4096,
        "ts-chunk-size-bytes", int(48, 1 << 20), Mutable, Live;

        /// How to handle a sample with a duplicate timestamp when the time series has no DUPLICATE_POLICY of
        /// its own.
        duplicate_policy: DuplicatePolicy = DuplicatePolicy::Block,
        "ts-duplicate-policy", choice::<DuplicatePolicy>(), Mutable, Live;

        /// Encoding for time series created by `ts-compaction-policy`.
        encoding: ChunkEncoding = ChunkEncoding::Compressed,
        "ts-encoding", choice::<ChunkEncoding>(), Mutable, Live;

        /// With the duplicate policy `last`, a new time series ignores samples that are at most this many
        /// milliseconds newer than its latest sample and also close to it in value. The IGNORE option
        /// overrides this setting.
        ignore_max_time_diff: u64 = 0,
        "ts-ignore-max-time-diff", LONG, Mutable, Live;

        /// Maximum difference in value for a sample to be ignored under `ts-ignore-max-time-diff`.
        ignore_max_val_diff: Text = Text::from("0"),
        "ts-ignore-max-val-diff",
        Kind::Checked { shape: "number, at least 0", check: |text| parse_difference(text).map(drop) },
        Mutable, Live;

        /// Compaction rules for time series created by TS.ADD, TS.INCRBY or TS.DECRBY, separated by `;`. Each
        /// rule has the form `aggregator:bucket:retention`, optionally followed by `:alignment`, for example
        /// `avg:1M:30d`. The units are `m` (milliseconds), `s`, `M` (minutes), `h` and `d`.
        compaction_policy: Text = Text::default(),
        "ts-compaction-policy",
        Kind::Checked { shape: "rules such as avg:1M:30d", check: |text| parse_compactions(text).map(drop) },
        Mutable, Live;

        /// In Redis, the number of threads used to query time series on other cluster nodes.
        num_threads: u32 = 3,
        "ts-num-threads", int(1, 16), StartOnly, Ignored("the main thread queries the other shards, and serves other clients while it waits");
    }
}

/// The names of the functions that aggregate samples, in the order in which snapshots number them from 1.
pub const AGGREGATORS: [&str; 15] = [
    "min", "max", "sum", "avg", "count", "first", "last", "range", "std.p", "std.s", "var.p",
    "var.s", "twa", "countnan", "countall",
];

/// One rule of `ts-compaction-policy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compaction {
    /// An index into [`AGGREGATORS`].
    pub aggregator: usize,
    /// The duration of a bucket; never 0.
    pub bucket_ms: u64,
    /// The retention of the destination series.
    pub retention_ms: u64,
    /// A timestamp at which a bucket begins.
    pub align_ms: u64,
}

impl TimeSeries {
    /// The rules of `ts-compaction-policy`.
    #[must_use]
    pub fn compactions(&self) -> Vec<Compaction> {
        parse_compactions(self.compaction_policy.as_bytes()).unwrap_or_default()
    }

    /// The value of `ts-ignore-max-val-diff`.
    #[must_use]
    pub fn ignored_value_difference(&self) -> f64 {
        parse_difference(self.ignore_max_val_diff.as_bytes()).unwrap_or_default()
    }
}

fn parse_difference(text: &[u8]) -> Result<f64, ConfigError> {
    let number = String::from_utf8_lossy(text).parse::<f64>().ok();
    number
        .filter(|number| number.is_finite() && number.is_sign_positive())
        .ok_or(ConfigError::Syntax("argument must be a number, at least 0"))
}

fn parse_compactions(text: &[u8]) -> Result<Vec<Compaction>, ConfigError> {
    let text = String::from_utf8_lossy(text);
    let rules = text.split(';').filter(|rule| !rule.is_empty());
    let rules: Option<_> = rules.map(parse_compaction).collect();
    rules.ok_or(ConfigError::Syntax(
        "argument must be rules such as avg:1M:30d, separated by ';'",
    ))
}

fn parse_compaction(rule: &str) -> Option<Compaction> {
    let mut parts = rule.split(':');
    let name = parts.next()?;
    let mut names = AGGREGATORS.iter();
    let compaction = Compaction {
        aggregator: names.position(|known| known.eq_ignore_ascii_case(name))?,
        bucket_ms: parse_duration(parts.next()?).filter(|ms| *ms > 0)?,
        retention_ms: parse_duration(parts.next()?)?,
        align_ms: parts.next().map_or(Some(0), parse_duration)?,
    };
    parts.next().is_none().then_some(compaction)
}

/// Parses a number with a unit, and returns milliseconds.
fn parse_duration(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(char::is_alphabetic);
    let unit_ms = match &text[digits.len()..] {
        "m" | "" => 1,
        "s" | "S" => 1000,
        "M" => 60_000,
        "h" | "H" => 3_600_000,
        "d" | "D" => 86_400_000,
        _ => return None,
    };
    u64::try_from(digits.parse::<i64>().ok()?.checked_mul(unit_ms)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_m_means_milliseconds_and_a_capital_one_minutes() {
        let rule = |aggregator, bucket_ms, retention_ms, align_ms| Compaction {
            aggregator,
            bucket_ms,
            retention_ms,
            align_ms,
        };
        assert_eq!(
            parse_compactions(b"max:1m:1M;AVG:10s:2h:1d"),
            Ok(vec![
                rule(1, 1, 60_000, 0),
                rule(3, 10_000, 7_200_000, 86_400_000)
            ])
        );
    }

    #[test]
    fn a_wrong_compaction_policy_is_refused() {
        for text in [
            "max:1s",
            "top:1s:1s",
            "max:0s:1s",
            "max:-1s:1s",
            "max:1x:1s",
            "max:1s:1s:1s:1s",
            "max:9223372036854775807d:1s",
        ] {
            assert!(parse_compactions(text.as_bytes()).is_err(), "{text}");
        }
    }
}

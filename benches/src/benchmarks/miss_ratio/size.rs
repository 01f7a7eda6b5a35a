//! The values of the parameter `cache`: a percentage of the working set, a number of objects, or a number of bytes.

use anyhow::{Context as _, Result, bail, ensure};

use super::CACHE;
use crate::parameters::{Scenario, number, rounded_down, whole, with_unit};
use crate::trace::{MIN_OBJECTS, Trace};

/// The units of bytes, the largest first. They are powers of 1,024, as in `maxmemory`.
const BYTE_UNITS: [(&str, u64); 5] = [
    ("tb", 1 << 40),
    ("gb", 1 << 30),
    ("mb", 1 << 20),
    ("kb", 1 << 10),
    ("b", 1),
];

/// The size of a simulated cache. Sizes are ordered by their kind, and then by their amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CacheSize {
    /// A share of the working set.
    Millionths(u32),
    /// Each object counts as 1, even if the trace has sizes.
    Objects(u64),
    Bytes(u64),
}

impl CacheSize {
    /// Parses a text such as `10%`, `1000` or `64mb`.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let wrong = || {
            format!(
                "cache={text} is no percentage such as 10%, number of objects such as 1000, or size such as 64mb"
            )
        };

        if let Some(digits) = text.strip_suffix('%') {
            let percent = number(digits).with_context(wrong)?;
            ensure!(
                (0.0001..=100.0).contains(&percent),
                "cache={text} is not a percentage from 0.0001% to 100%"
            );
            return Ok(Self::Millionths(rounded_down((percent * 1e4).round())));
        }

        let lowercase = text.to_ascii_lowercase();
        for (unit, factor) in BYTE_UNITS {
            if let Some(digits) = lowercase.strip_suffix(unit) {
                let bytes = number(digits).with_context(wrong)? * factor as f64;
                return Ok(Self::Bytes(count(bytes).with_context(wrong)?));
            }
        }

        let amount = number(text).with_context(wrong)?;
        match whole(amount).and_then(count) {
            Some(objects) if objects >= MIN_OBJECTS => Ok(Self::Objects(objects)),
            _ if amount <= 100.0 => bail!(
                "cache={text} counts objects, so it must be a whole number of at least {MIN_OBJECTS}: did you mean {text}%?"
            ),
            _ => bail!(wrong()),
        }
    }

    /// The size that a scenario has, if any.
    pub(crate) fn of(scenario: &Scenario) -> Option<Self> {
        Self::parse(scenario.find(CACHE)?).ok()
    }

    /// Checks a value of the parameter, and spells it so that equal sizes are equal texts.
    pub(super) fn normalized(text: &str) -> Result<String> {
        Ok(match Self::parse(text)? {
            Self::Millionths(share) => format!("{}%", f64::from(share) / 1e4),
            Self::Objects(objects) => with_unit(objects as f64),
            Self::Bytes(bytes) => {
                let mut units = BYTE_UNITS.into_iter();
                let exact = units.find(|&(_, factor)| bytes.is_multiple_of(factor));
                let (unit, factor) = exact.unwrap_or(("b", 1));
                format!("{}{unit}", bytes / factor)
            }
        })
    }

    /// Whether the size applies to [`Trace::without_sizes`] rather than to `trace` itself.
    pub(super) fn ignores_sizes_of(self, trace: &Trace) -> bool {
        matches!(self, Self::Objects(_)) && trace.has_sizes()
    }

    /// The capacity for a replay of `trace`, in objects or bytes. Fails if the size does not suit the trace.
    pub(super) fn capacity(self, trace: &Trace) -> Result<u64> {
        let name = trace.name();
        // The cache of a sample is smaller by the same factor as its keys.
        let of_sample =
            |whole: u64| count((whole as f64 * trace.sampled_share()).round()).unwrap_or(0);
        let remedy = if trace.sampled_share() < 1.0 {
            ": take a larger cache or a larger sample"
        } else {
            ""
        };
        match self {
            Self::Millionths(share) => {
                let capacity = trace.capacity(share);
                capacity.with_context(|| trace.why_too_small(share))
            }
            Self::Objects(objects) => {
                let objects = of_sample(objects);
                ensure!(
                    objects >= MIN_OBJECTS,
                    "the cache for the sample of {name} would hold {objects} objects, fewer than {MIN_OBJECTS}{remedy}"
                );
                Ok(objects)
            }
            Self::Bytes(bytes) => {
                ensure!(
                    trace.has_sizes(),
                    "{name} has no sizes, so its cache cannot be given in bytes: give objects such as cache=1000, or a \
                     percentage such as cache=10%"
                );
                let bytes = of_sample(bytes);
                let mean = trace.footprint() / trace.distinct() as u64;
                ensure!(
                    bytes >= mean * MIN_OBJECTS,
                    "the objects of {name} have {mean} bytes on average, so a cache of {bytes} bytes would hold fewer \
                     than {MIN_OBJECTS}{remedy}"
                );
                Ok(bytes)
            }
        }
    }
}

/// The whole part of `value`, if it is at least 1, and small enough to be exact.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the range is checked"
)]
fn count(value: f64) -> Option<u64> {
    (1.0..9e14).contains(&value).then_some(value as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_sizes_are_spelled_alike() {
        let texts = ["10.0%", "0.3%", "1000", "40", "65536KB", "0.5gb", "1000b"];
        assert_eq!(
            texts.map(|text| CacheSize::normalized(text).unwrap()),
            ["10%", "0.3%", "1k", "40", "64mb", "512mb", "1000b"]
        );
    }

    #[test]
    fn small_bare_number_suggests_a_percentage() {
        for (text, end) in [
            ("10", "did you mean 10%?"),
            ("0.3", "did you mean 0.3%?"),
            ("62.5", "did you mean 62.5%?"),
            ("101%", "from 0.0001% to 100%"),
            ("0mb", "such as 64mb"),
            ("1000.5", "such as 64mb"),
            ("half", "such as 64mb"),
        ] {
            let error = CacheSize::parse(text).unwrap_err().to_string();
            assert!(error.ends_with(end), "{error}");
        }
    }

    #[test]
    fn cache_of_a_sample_is_smaller_by_its_share() {
        let lines: String = (0..4000).map(|key| format!("{key},10\n")).collect();
        let text = format!("key,size\n{lines}");
        let trace = Trace::sample_of_csv(&text, crate::trace::Sample::new(250_000, 1), None);
        assert_eq!(CacheSize::Objects(400).capacity(&trace).unwrap(), 100);
        assert_eq!(CacheSize::Bytes(4000).capacity(&trace).unwrap(), 1000);
        for size in [CacheSize::Objects(100), CacheSize::Bytes(1000)] {
            let error = size.capacity(&trace).unwrap_err().to_string();
            assert!(error.ends_with("a larger sample"), "{error}");
        }
    }

    #[test]
    fn bytes_need_sizes_and_room_for_some_objects() {
        let keys = Vec::from_iter(0..100);
        let [plain, sized] = [1, 10].map(|size| Trace::of(&keys, &[size; 100]));
        assert_eq!(CacheSize::Bytes(400).capacity(&sized).unwrap(), 400);
        assert!(CacheSize::Bytes(399).capacity(&sized).is_err());
        let error = CacheSize::Bytes(400).capacity(&plain).unwrap_err();
        assert!(error.to_string().starts_with("t has no sizes"), "{error}");
    }
}

//! Directives for Bloom and cuckoo filters. Names that begin with `bf.` are those of Valkey's Bloom module.

use super::{MEMORY, int};
use crate::choice::{BloomFormat, choice};
use crate::directive::group;
use crate::error::ConfigError;
use crate::setting::{Kind, Setting, Source, single};

group! {
    /// The defaults and limits of Bloom and cuckoo filters.
    Sketches at sketches {
        /// Format for new Bloom filters. Redis and Valkey cannot read each other's filters, so choose
        /// `valkey` if you replicate to Valkey or load your files into it. Existing filters in either format
        /// work regardless of this setting. With `valkey`, command replies also match Valkey's.
        bf_format: BloomFormat = BloomFormat::Redis,
        "bf-format", choice::<BloomFormat>(), Mutable, Live;

        /// Default false positive rate for new Bloom filters.
        bf_error_rate: Fraction = Fraction(0.01),
        "bf-error-rate" | "bf.bloom-fp-rate", FRACTION, Mutable, Live;

        /// Default capacity of new Bloom filters, in items.
        bf_initial_size: u64 = 100,
        "bf-initial-size" | "bf.bloom-capacity", int(1, 1 << 30), Mutable, Live;

        /// Default growth factor for Bloom filters. Each new sub-filter holds this many times as many items
        /// as the previous one. With 0, filters do not grow.
        bf_expansion_factor: u32 = 2,
        "bf-expansion-factor" | "bf.bloom-expansion", int(0, 32_768), Mutable, Live;

        /// Ratio of each new sub-filter's false positive rate to the previous sub-filter's. Applies to new
        /// Bloom filters in Valkey's format.
        bf_tightening_ratio: Fraction = Fraction(0.5),
        "bf.bloom-tightening-ratio", FRACTION, Mutable, Live;

        /// Whether each new Bloom filter in Valkey's format gets a random hash seed.
        bf_use_random_seed: bool = true,
        "bf.bloom-use-random-seed", Kind::Bool, Mutable, Live;

        /// Maximum size in bytes of a single Bloom filter in Valkey's format.
        bf_memory_usage_limit: u64 = 128 << 20,
        "bf.bloom-memory-usage-limit", MEMORY, Mutable, Live;

        /// In Valkey, whether Bloom filters are defragmented.
        bf_defrag_enabled: bool = true,
        "bf.bloom-defrag-enabled", Kind::Bool, Mutable,
        Ignored("`activedefrag` applies to all types");

        /// Default capacity of new cuckoo filters, in items.
        cf_initial_size: u64 = 1024,
        "cf-initial-size", int(2, 1 << 30), Mutable, Live;

        /// Default number of items per cuckoo filter bucket.
        cf_bucket_size: u16 = 2,
        "cf-bucket-size", int(1, 255), Mutable, Live;

        /// Default number of items that a cuckoo filter relocates to make room for a new item before it grows
        /// instead.
        cf_max_iterations: u16 = 20,
        "cf-max-iterations", int(1, 65_535), Mutable, Live;

        /// Default growth factor for cuckoo filters. Each new sub-filter is this many times the size of the
        /// previous one. With 0, filters do not grow.
        cf_expansion_factor: u16 = 1,
        "cf-expansion-factor", int(0, 32_768), Mutable, Live;

        /// A cuckoo filter stops accepting items once it has this many sub-filters.
        cf_max_expansions: u16 = 32,
        "cf-max-expansions", int(1, 65_535), Mutable, Live;
    }
}

/// The syntax of a [`Fraction`].
const FRACTION: Kind = Kind::Checked {
    shape: "number above 0 and below 1",
    check: |arg| Fraction::from_arg(arg).map(drop),
};

/// A number above 0 and below 1.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Fraction(f64);

impl Fraction {
    /// The number.
    #[must_use]
    pub const fn get(self) -> f64 {
        self.0
    }

    fn from_arg(arg: &[u8]) -> Result<Self, ConfigError> {
        let number = str::from_utf8(arg).ok().and_then(|text| text.parse().ok());
        let number = number.filter(|number| 0.0 < *number && *number < 1.0);
        number.map(Self).ok_or(ConfigError::Syntax(
            "argument must be a number above 0 and below 1",
        ))
    }
}

impl Setting for Fraction {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        Self::from_arg(single(argv)?)
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        self.0.to_string().into_bytes()
    }
}

//! Directives for search. `FT.CONFIG` sets them too, under their older names.

use super::{LONG, int};
use crate::choice::{Choice, OnSearchTimeout, Scorer, choice};
use crate::directive::group;

const NO_PARTIAL_RESULTS: &str = "A query that times out always fails, because a partial result would look like a \
    complete one. Remove this setting. To run queries without a time limit, set search-timeout to 0.";

group! {
    /// The defaults and limits of search.
    Search at search {
        /// Dialect for queries that do not specify DIALECT.
        default_dialect: u32 = 1,
        "search-default-dialect", int(1, 4), Mutable, Live;

        /// Scorer for queries that do not specify SCORER.
        default_scorer: Scorer = Scorer::Standard,
        "search-default-scorer", choice::<Scorer>(), Mutable, Live;

        /// Minimum length in bytes of a query prefix such as `fo*`. A shorter one matches nothing.
        min_prefix: u64 = 1,
        "search-min-prefix", int(1, i64::MAX), Mutable, Live;

        /// Searches only this many of the words that a prefix, pattern or fuzzy term stands for, so results can be
        /// partial. RESP3 replies then have a warning. 0 searches all words.
        max_prefix_expansions: u64 = 0,
        "search-max-prefix-expansions", int(0, i64::MAX), Mutable, Live;

        /// Maximum offset, and maximum number of results, that the LIMIT of FT.SEARCH can request; -1 means
        /// no limit.
        max_search_results: i64 = 1_000_000,
        "search-max-search-results", int(-1, i64::MAX), Mutable, Live;

        /// Maximum number of rows in a reply from FT.AGGREGATE or FT.HYBRID, or in one cursor read; -1 means
        /// no limit.
        max_aggregate_results: i64 = -1,
        "search-max-aggregate-results", int(-1, i64::MAX), Mutable, Live;

        /// Queries that do not specify TIMEOUT fail after this many milliseconds; 0 means no limit.
        timeout_ms: u64 = 0,
        "search-timeout", LONG, Mutable, Live;

        /// What to return when a query times out.
        on_timeout: OnSearchTimeout = OnSearchTimeout::Fail,
        "search-on-timeout", choice::<OnSearchTimeout>(), Mutable, Missing(NO_PARTIAL_RESULTS);
    }
}

impl Scorer {
    /// The scorer with this name, in upper case.
    #[must_use]
    pub fn named(name: &[u8]) -> Option<Self> {
        let mut all = Self::VALUES.iter().copied();
        all.find(|scorer| scorer.keyword().as_bytes() == name)
    }

    /// Whether it is BM25STD, or derived from it.
    #[must_use]
    pub const fn is_standard(self) -> bool {
        matches!(self, Self::Standard | Self::Normalized | Self::Tanh)
    }

    /// Whether terms that are far apart lower the score.
    #[must_use]
    pub const fn uses_slop(self) -> bool {
        matches!(self, Self::Bm25 | Self::TfIdf | Self::TfIdfByLength)
    }
}

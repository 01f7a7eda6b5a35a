//! The depth of a test run: how many seeds, rounds and elements the tests use.
//!
//! The environment variable `DOVETAIL_DEPTH` selects it:
//!
//! - `quick`, the default, is shallow enough for an unoptimized build;
//! - `full` is what `cargo x test` and CI use, with an optimized build;
//! - `long` is what `cargo x test --long` uses.
//!
//! Each test runs at each depth, and must be able to fail at each depth.

#![forbid(unsafe_code)]

use std::env;
use std::sync::LazyLock;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Depth {
    Quick,
    Full,
    Long,
}

static DEPTH: LazyLock<Depth> = LazyLock::new(|| match env::var("DOVETAIL_DEPTH").as_deref() {
    Ok("quick") | Err(_) => Depth::Quick,
    Ok("full") => Depth::Full,
    Ok("long") => Depth::Long,
    Ok(other) => panic!("DOVETAIL_DEPTH is `{other}`, but must be quick, full or long"),
});

/// Returns `quick` in a quick run, and `full` in a full or long run.
#[must_use]
pub fn by_depth<T>(quick: T, full: T) -> T {
    if *DEPTH == Depth::Quick { quick } else { full }
}

/// Returns the first `quick` of the cases in a quick run, and all of them in a full or long run.
pub fn cases_by_depth<I: IntoIterator>(quick: usize, cases: I) -> impl Iterator<Item = I::Item> {
    cases.into_iter().take(by_depth(quick, usize::MAX))
}

/// Whether this is a long run.
#[must_use]
pub fn is_long() -> bool {
    *DEPTH == Depth::Long
}

//! A server without the cargo features `chinese` and `phonetic` names the feature that a schema needs.

use anyhow::Result;
use dovetail_tests::{Setup, one_poller, transcript};

one_poller! {
    a_schema_that_needs_a_missing_feature_is_refused,
}

fn a_schema_that_needs_a_missing_feature_is_refused(setup: &Setup) -> Result<()> {
    transcript::run(setup, "server/search/missing_features.txt")
}

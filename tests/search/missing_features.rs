//! A server without the cargo features `chinese` and `phonetic` names the feature that a schema needs.

use anyhow::Result;
use dovetail_tests::{Setup, one_poller};

use crate::run_cases;

one_poller! {
    a_schema_that_needs_a_missing_feature_is_refused,
}

fn a_schema_that_needs_a_missing_feature_is_refused(setup: &Setup) -> Result<()> {
    let cases = "
# the error names the feature
> FT.CREATE i LANGUAGE chinese SCHEMA t TEXT
-The language chinese needs a server that is built with the cargo feature 'chinese'
> FT.CREATE i SCHEMA name TEXT PHONETIC dm:en
-PHONETIC needs a server that is built with the cargo feature 'phonetic'
";
    run_cases(setup, cases)
}

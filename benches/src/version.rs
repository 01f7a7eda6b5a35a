//! The versions of the files that this program writes and reads again: recordings and results.
//!
//! Version 1 is not declared. A later one is declared by the field `version`: in the results, and in a mark on the first
//! line of a recording. `benches/stored` has files of each release.

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

const OF_RECORDINGS: u64 = 1;
const OF_RESULTS: u64 = 2;

/// The field `version` of results. It is always today's, because older results are migrated when they are read.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct OfResults(u64);

impl Default for OfResults {
    fn default() -> Self {
        Self(OF_RESULTS)
    }
}

#[derive(Deserialize)]
struct Declaration {
    version: u64,
}

/// Fails if the mark of a recording declares a later version.
pub(crate) fn ensure_known(json: &[u8]) -> Result<()> {
    declared(json, OF_RECORDINGS).map(drop)
}

/// The version that results declare. Fails if it is a later one.
pub(crate) fn of_results(json: &[u8]) -> Result<Option<u64>> {
    declared(json, OF_RESULTS)
}

/// Any fault but a version after the `newest` is left to the reader of the file.
fn declared(json: &[u8], newest: u64) -> Result<Option<u64>> {
    let Ok(Declaration { version }) = serde_json::from_slice(json) else {
        return Ok(None);
    };
    ensure!(
        version <= newest,
        "the file has version {version}, and this dovetail-bench reads none after version {newest}: use a newer one"
    );
    Ok(Some(version))
}

//! The version of the files that this program writes and reads again: recordings, results, and the journals of sweeps.
//!
//! They have version 1, which they do not declare. A later one is declared by the field `version`: in the results, in the first line of
//! a journal, and in a mark on the first line of a recording. `benches/stored` has files of each release.

use anyhow::{Result, ensure};
use serde::Deserialize;

const NEWEST: u64 = 1;

#[derive(Deserialize)]
struct Declaration {
    version: u64,
}

/// Fails if `json` is an object that declares a later version. Any other fault is left to the reader of the file.
pub(crate) fn ensure_known(json: &[u8]) -> Result<()> {
    if let Ok(Declaration { version }) = serde_json::from_slice(json) {
        ensure!(
            version <= NEWEST,
            "the file has version {version}, and this dovetail-bench reads only version {NEWEST}: use a newer one"
        );
    }
    Ok(())
}

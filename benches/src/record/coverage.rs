//! Which part of a sweep the results of a section cover, and the rules for joining such parts.

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

/// The start of a remark on a trace that a sweep has left out.
pub(crate) const SKIPPED: &str = "skipped ";

/// What a reader must know about a sweep that was split or interrupted. It is empty for other results.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Coverage {
    pub(crate) shards: Option<Shards>,
    /// True if the sweep is still running, or was killed.
    pub(crate) is_unfinished: bool,
    /// What results of version 1 have instead.
    #[serde(skip_serializing)]
    pub(super) unfinished_traces: usize,
    /// If true, the rows have no CPU times.
    pub(crate) has_several_machines: bool,
}

/// Some of the shards into which the parameter `shard` has split a sweep.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shards {
    /// From 1 to `count`.
    pub(crate) numbers: Vec<usize>,
    pub(crate) count: usize,
    /// A checksum of the command and of all that the shards share out. Shards with different checksums might leave
    /// out a scenario, or have it twice.
    pub(crate) checksum: u64,
}

impl Coverage {
    pub(super) fn is_empty(&self) -> bool {
        self.shards.is_none() && !self.is_unfinished && !self.has_several_machines
    }

    /// Fails if the two parts are shards of different sweeps, or overlap.
    pub(super) fn join(&mut self, other: Self) -> Result<()> {
        self.is_unfinished |= other.is_unfinished;
        self.has_several_machines |= other.has_several_machines;
        let Some(there) = other.shards else {
            return Ok(());
        };
        let Some(here) = &mut self.shards else {
            self.shards = Some(there);
            return Ok(());
        };

        ensure!(
            (here.count, here.checksum) == (there.count, there.checksum),
            "it is a shard of another sweep: all jobs need the same parameters, --seed, number of shards and \
             trace files"
        );
        for number in there.numbers {
            ensure!(
                !here.numbers.contains(&number),
                "shard {number}/{} is included already",
                here.count
            );
            here.numbers.push(number);
        }
        here.numbers.sort_unstable();
        Ok(())
    }

    /// Says what the results lack.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.has_several_machines {
            warnings.push(
                "CPU times are left out, because the replays ran on different machines.".to_owned(),
            );
        }
        if let Some(Shards { numbers, count, .. }) = &self.shards
            && numbers.len() < *count
        {
            let missing = (1..=*count).filter(|number| !numbers.contains(number));
            let missing = Vec::from_iter(missing.map(|number| number.to_string())).join(", ");
            warnings.push(format!(
                "INCOMPLETE: of {count} shards, these are missing: {missing}. Pass the --json files of all shards to `compare`."
            ));
        }
        if self.is_unfinished {
            warnings.push(
                "INCOMPLETE: the sweep has not finished. If it was killed, run its command again."
                    .to_owned(),
            );
        }
        warnings
    }
}

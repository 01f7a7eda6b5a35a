//! Observes a cache through a recording of MONITOR.

use std::fs::File;
use std::path::Path;

use anyhow::{Result, ensure};

use super::cache::Cache;
use super::observation::Observation;
use crate::load::recorded::RECORDER;
use crate::parameters::rounded_down;
use crate::trace::Text;
use crate::trace::monitor::{Decoder, Lines, Misses};

/// The totals are noted after this many lines.
const LINES_PER_STEP: u64 = 256;

/// Reads the recording of a server with this `maxmemory` and `policy`.
pub(super) fn read(path: &Path, maxmemory: u64, policy: &str) -> Result<(Cache, Observation)> {
    let cache = Cache::assumed(maxmemory, policy)?;
    let mut lines = Lines::new(Text::open(File::open(path)?)?);
    let mut decoder = Decoder::new();
    let mut observation = Observation::new(Misses::Inferred);
    for number in 0.. {
        if number % LINES_PER_STEP == 0 {
            observation.add_totals(decoder.reads, None);
        }
        if observation.is_full() {
            let keys = decoder.mean_bytes().map(|bytes| maxmemory as f64 / bytes);
            if !observation.fit_to(rounded_down(keys.unwrap_or(0.0)).into()) {
                break;
            }
        }

        let Some(line) = lines.read()? else { break };
        for mention in decoder.mentions(&line, observation.highest_id()) {
            let access = decoder.access(&mention, None);
            if line.client != RECORDER {
                observation.add(access);
            }
        }
    }
    observation.add_totals(decoder.reads, None);

    ensure!(
        decoder.mean_bytes().is_some(),
        "has no writes, so it does not show how large the values are"
    );
    observation.note_ignored(decoder.ignored);
    observation.notes.extend(lines.remark());
    observation.notes.push(
        "A recording has no replies, so sizes are estimated from the arguments, a read counts as a miss if a write \
         follows it, and the error leaves these guesses out. Watching the server is more accurate."
            .to_owned(),
    );
    Ok((cache, observation))
}

//! The background work of compression: polls the training of dictionaries, and sweeps the keys in slices.

use crate::NEVER;
use crate::server_state::{Pace, ServerState, TimeSlice};
use crate::stats::Job;
use dovetail_base::Micros;
use dovetail_config::BackendName;
use dovetail_dataset::keyspace::compression::Trial;
use dovetail_seam::error::SeamError;
use dovetail_seam::log_event;

/// How often an idle server asks whether the training has ended, or the cold store is ready.
const POLL_PERIOD: Micros = Micros::from_millis(5);
/// After compression is switched off, values are decompressed only while less than this percentage of `maxmemory` is used.
const DECOMPRESS_PERCENT: u64 = 90;

/// The hook of compression.
#[derive(Debug, Default)]
pub(crate) struct CompressionJob {
    pace: Pace,
    /// Set if the sweep cannot run now. The next cycle of periodic work tries again.
    is_postponed: bool,
    /// When the job needs its next iteration; `None` if it only waits for writes.
    due: Option<Micros>,
}

impl CompressionJob {
    pub(crate) fn due(&self) -> Micros {
        self.due.unwrap_or(NEVER)
    }

    /// Frees what compression no longer needs.
    pub(crate) fn on_cron(&mut self, server: &mut ServerState) {
        if server.keyspace.uses_compression() && !server.is_loading_any() {
            server.keyspace.tidy_compression();
        }
        self.is_postponed = false;
        self.due = None;
    }

    #[inline]
    pub(crate) fn tick(&mut self, server: &mut ServerState) {
        if server.keyspace.uses_compression() {
            self.work(server);
        }
    }

    #[inline(never)]
    fn work(&mut self, server: &mut ServerState) {
        let now = server.now;
        let maxmemory = server.config.memory.maxmemory.bytes;
        if let Some(trial) = server.keyspace.train_dictionary(now.monotonic, maxmemory) {
            server
                .host
                .log(log_event::COMPRESSION_NOTE, &describe(&trial));
        }

        let mut waits_for_store = false;
        if server.keyspace.is_sweeping() && !self.is_postponed && self.pace.is_due(now) {
            if must_postpone_sweep(server) {
                self.is_postponed = true;
            } else {
                let (nanos, can_go_on) = sweep_slice(server);
                self.pace.rest(now, nanos);
                waits_for_store = !can_go_on;
            }
        }

        self.due = if server.keyspace.is_sweeping() && !self.is_postponed && !waits_for_store {
            Some(self.pace.next())
        } else if waits_for_store || server.keyspace.is_training_dictionary() {
            Some(now.monotonic.plus(POLL_PERIOD))
        } else {
            None
        };
    }
}

/// Runs one slice of the sweep. Returns its nanoseconds, and false if it waits for the cold store.
fn sweep_slice(server: &mut ServerState) -> (u64, bool) {
    let mut slice = TimeSlice::begin(server, Job::Compression);
    let Some(limit) = decompression_limit(server) else {
        let can_go_on = server
            .keyspace
            .sweep_values(&server.config.encodings, &mut || slice.goes_on_after(1));
        return (slice.finish(server), can_go_on);
    };

    // A whole slice can decompress megabytes, so take single steps and check the memory in between.
    let mut can_go_on = true;
    while can_go_on && server.keyspace.is_sweeping() && server.used_memory() < limit {
        can_go_on = server
            .keyspace
            .sweep_values(&server.config.encodings, &mut || false);
        if !slice.goes_on_after(1) {
            break;
        }
    }
    (slice.finish(server), can_go_on)
}

/// The used memory, in bytes, at which the sweep stops decompressing: switching compression off must not cause evictions or
/// refused writes. `None` if compression is on, or if there is no `maxmemory`. An erasure cannot wait for free memory
/// either, and need not, because it has a cold store.
fn decompression_limit(server: &ServerState) -> Option<u64> {
    let config = &server.config;
    let is_off = config.compression.backend == BackendName::NONE;
    let maxmemory = config.memory.maxmemory.bytes;
    let has_limit = is_off && maxmemory > 0 && !server.keyspace.has_tainted_dictionaries();
    has_limit.then_some(maxmemory / 100 * DECOMPRESS_PERCENT)
}

fn must_postpone_sweep(server: &mut ServerState) -> bool {
    // After a fork, copy-on-write would copy every page that the sweep changes. A snapshot in slices would buffer every
    // string that the sweep changes, however slow its receiver is.
    if server.persistence.running_save().is_some() {
        return true;
    }
    // Cold strings cannot be read before loading has ended, nor in a child that was forked for SCRIPT DEBUG.
    if server.is_loading_any() || server.persistence.is_debug_child() {
        return true;
    }
    decompression_limit(server).is_some_and(|limit| server.used_memory() >= limit)
}

/// The line for the server's log about a training that has ended.
fn describe(trial: &Result<Trial, SeamError>) -> String {
    let trial = match trial {
        Ok(trial) if trial.dictionary_bytes > 0 => trial,
        Ok(_) => {
            return "No compression dictionary could be trained on the sampled strings".to_owned();
        }
        Err(why) => return format!("A new compression dictionary cannot be used: {why}"),
    };
    let Trial {
        dictionary_bytes,
        old_ratio,
        new_ratio,
        is_adopted,
    } = *trial;
    let verdict = if is_adopted { "Using" } else { "Discarding" };
    format!(
        "{verdict} a new compression dictionary of {dictionary_bytes} bytes. It shrinks the samples {new_ratio:.2} times, \
         compared with {old_ratio:.2} times before"
    )
}

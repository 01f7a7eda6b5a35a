//! Active defragmentation (`activeDefragCycle` in Redis): returns the memory that is left unused in partly filled pages.
//!
//! Shape: the periodic work compares the idle memory of the databases with `active-defrag-ignore-bytes` and
//! `active-defrag-threshold-lower`. Above both, a pass begins: one database after the other is compacted in
//! slices of `active-defrag-cycle-us`. The more memory is idle, the shorter are the pauses between slices.
//! With tiering, `maxmemory` is always reached, and large records keep making way for small ones. So a pass begins earlier,
//! uses `active-defrag-cycle-max` or more, and also runs while the dataset is loaded or saved in slices.
//! Not here: how a database is compacted (`dovetail-memory`); big collections, whose memory is the allocator's.

use crate::NEVER;
use crate::server_state::{ServerState, TimeSlice};
use crate::stats::{Counter, Gauge, Job};
use dovetail_base::{DbIndex, Micros};
use dovetail_config::Memory;

/// The work between two readings of the monotonic clock, in steps of `Store::compact`. About 20 us.
const STEPS_PER_BATCH: u32 = 4096;
/// The maximum number of batches of compaction steps in one iteration.
const BATCHES_MAX: u32 = 32;
/// The pause after a pass that has freed little memory. It ends early if the idle memory grows noticeably.
const PAUSE_AFTER_FAILURE: Micros = Micros::from_secs(60);
/// A new pass begins before the pause ends if the idle memory has grown to this percentage of its size after the
/// last pass.
const GROWN_PERCENT: u64 = 110;
/// A pass counts as a failure if more than this percentage of the idle memory is still idle after it.
const FAILED_PASS_PERCENT: u64 = 95;

/// With tiering, a pass begins when the idle memory is this percentage of the used one, or `active-defrag-threshold-lower` if that is
/// less.
const TIERED_PERCENT: u32 = 3;
/// With tiering, the pauses between slices end while the idle memory is this percentage of `maxmemory`: the process
/// would soon exceed that by a tenth.
const URGENT_PERCENT: u64 = 5;
/// [`PAUSE_AFTER_FAILURE`] with tiering. Spilling can leave idle memory as fast as a pass frees it.
const TIERED_PAUSE: Micros = Micros::from_secs(1);

/// A pass over all databases.
#[derive(Clone, Copy, Debug)]
struct Pass {
    /// When the next slice is due.
    next_slice: Micros,
    /// The database that is being compacted.
    db: DbIndex,
    /// The percentage of CPU time that this pass may use.
    cpu_percent: u32,
    /// Set while each iteration has a slice; see [`URGENT_PERCENT`].
    is_urgent: bool,
    /// The idle memory at the beginning, in bytes.
    idle_before: u64,
}

/// The state of active defragmentation.
#[derive(Debug, Default)]
pub(crate) struct Defrag {
    pass: Option<Pass>,
    /// Set if the last pass has freed little memory.
    failure: Option<Failure>,
}

/// A pass that has returned little memory.
#[derive(Clone, Copy, Debug)]
struct Failure {
    pause_ends: Micros,
    /// The bytes of memory that were still idle after the failed pass.
    idle: u64,
}

impl Failure {
    /// Whether this failure still applies, so that another pass would probably free little memory too.
    fn is_current(&self, now: Micros, idle: u64) -> bool {
        now < self.pause_ends && idle < self.idle * GROWN_PERCENT / 100
    }
}

/// The percentage of CPU time for defragmentation. It grows from `active-defrag-cycle-min` to `-max` as
/// `idle_percent` goes from the lower threshold to the upper one.
fn cpu_percent(config: &Memory, idle_percent: u64) -> u32 {
    let low = u64::from(config.active_defrag_threshold_lower);
    let high = u64::from(config.active_defrag_threshold_upper);
    let least = config.active_defrag_cycle_min;
    let most = config.active_defrag_cycle_max;
    let beyond = idle_percent.clamp(low, high.max(low)) - low;
    let span = u64::from(most.saturating_sub(least));
    let more = (beyond * span).checked_div(high.saturating_sub(low));
    let percent = least + u32::try_from(more.unwrap_or(span)).unwrap_or(0);
    debug_assert!(
        (least..=most.max(least)).contains(&percent),
        "{percent} percent of the time is not between {least} and {most}"
    );
    percent
}

impl Defrag {
    /// When the next slice is due.
    pub(crate) fn due(&self) -> Micros {
        self.pass.map_or(NEVER, |pass| pass.next_slice)
    }

    /// Begins a defragmentation pass if enough memory is idle, that is, unused in partly filled
    /// pages.
    pub(crate) fn on_cron(&mut self, server: &mut ServerState) {
        let now = server.now.monotonic;
        let config = &server.config.memory;
        if !config.activedefrag || (server.is_loading() && !is_tiered(server)) {
            return;
        }

        let idle = server.keyspace.idle_memory();
        // A pass is running. An urgent one runs its slices without pauses.
        if let Some(pass) = &mut self.pass {
            pass.is_urgent =
                is_tiered(server) && idle >= config.maxmemory.bytes / 100 * URGENT_PERCENT;
            return;
        }

        // After a pass that has freed little, wait for a while or for more waste.
        let failure = self.failure;
        if idle < config.active_defrag_ignore_bytes
            || failure.is_some_and(|failure| failure.is_current(now, idle))
        {
            return;
        }

        let percent = idle * 100 / server.used_memory().max(1);
        let config = &server.config.memory;
        let is_tiered = is_tiered(server);
        let lower = config.active_defrag_threshold_lower;
        let threshold = if is_tiered {
            lower.min(TIERED_PERCENT)
        } else {
            lower
        };
        if percent < u64::from(threshold) {
            return;
        }

        let cpu_percent = if is_tiered {
            config
                .active_defrag_cycle_max
                .max(config.active_defrag_cycle_min)
        } else {
            cpu_percent(config, percent)
        };
        server
            .stats
            .set(Gauge::DefragCpuPercent, cpu_percent.into());
        self.pass = Some(Pass {
            next_slice: now,
            db: DbIndex(0),
            cpu_percent,
            is_urgent: false,
            idle_before: idle,
        });
    }

    /// Runs a slice of the current pass if it is due.
    pub(crate) fn tick(&mut self, server: &mut ServerState) {
        let Some(mut pass) = self.pass else {
            return;
        };
        if server.now.monotonic < pass.next_slice {
            return;
        }

        if must_postpone_slice(server) {
            pass.next_slice = server.now.monotonic.plus(Micros::from_secs(1));
            self.pass = Some(pass);
            return;
        }

        if !server.config.memory.activedefrag {
            server.stats.set(Gauge::DefragCpuPercent, 0);
            *self = Self::default();
            return;
        }

        let is_over = run_slice(server, &mut pass);
        if is_over {
            self.end_pass(server, &pass);
        } else {
            self.pass = Some(pass);
        }
    }

    /// Ends a pass. It has failed if most of the idle memory is still there, and the next one then
    /// waits.
    fn end_pass(&mut self, server: &mut ServerState, pass: &Pass) {
        self.pass = None;
        self.failure = None;
        server.stats.set(Gauge::DefragCpuPercent, 0);

        let idle = server.keyspace.idle_memory();
        if idle > pass.idle_before * FAILED_PASS_PERCENT / 100 {
            let pause = if is_tiered(server) {
                TIERED_PAUSE
            } else {
                PAUSE_AFTER_FAILURE
            };
            let pause_ends = server.now.monotonic.plus(pause);
            self.failure = Some(Failure { pause_ends, idle });
        }
    }
}

/// Whether a save or a load keeps the next slice from running now.
fn must_postpone_slice(server: &ServerState) -> bool {
    match server.persistence.running_save() {
        // Copy-on-write would copy every page that the slice changes.
        Some(save) if !save.is_in_slices() => true,
        Some(_) => !is_tiered(server),
        None => server.is_loading() && !is_tiered(server),
    }
}

/// Whether values are moved to disk to keep memory within `maxmemory`.
fn is_tiered(server: &ServerState) -> bool {
    server.keyspace.tier().is_some() && server.config.memory.maxmemory.bytes > 0
}

/// Compacts the databases for a limited time. Returns whether the pass has finished the last database.
fn run_slice(server: &mut ServerState, pass: &mut Pass) -> bool {
    debug_assert!(
        pass.db.index() < server.keyspace.count(),
        "the pass has ended already"
    );

    let slice = Micros(u64::from(
        server.config.memory.active_defrag_cycle_us.max(1),
    ));
    let mut time_slice = TimeSlice::begin(server, Job::Defrag).limited(slice.0 * 1000, BATCHES_MAX);
    while pass.db.index() < server.keyspace.count() {
        let mut steps = STEPS_PER_BATCH;
        let (moved, is_done) = server.keyspace.compact(pass.db, &mut steps);
        server.stats.add(Counter::DefragHits, moved as u64);
        if is_done {
            pass.db.0 += 1;
        }
        if !time_slice.goes_on() {
            break;
        }
    }

    // Pause for long enough that the slices take only `cpu_percent` of the time.
    let taken = time_slice.finish(server);
    let pause = if pass.is_urgent {
        0
    } else {
        slice.0.max(taken / 1000) * 100 / u64::from(pass.cpu_percent.max(1))
    };
    pass.next_slice = server.now.monotonic.plus(Micros(pause));
    pass.db.index() == server.keyspace.count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_of_time_grows_with_the_idle_memory() {
        let config = Memory::default();
        let shares = [0, 10, 55, 100, 1000].map(|percent| cpu_percent(&config, percent));
        assert_eq!(shares, [1, 1, 13, 25, 25]);
    }
}

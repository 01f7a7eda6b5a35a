//! Active defragmentation (`activeDefragCycle` in Redis): returns the memory that is left unused in partly filled pages.
//!
//! Shape: the periodic work compares the idle memory of the databases and of the heap with `active-defrag-ignore-bytes` and
//! `active-defrag-threshold-lower`. Above both, a pass begins. In one database after the other, it compacts the records and
//! then moves the heap blocks of the values, in slices of `active-defrag-cycle-us`. The more memory is idle, the shorter are
//! the pauses between slices. If an iteration takes longer than such a pause, the slices grow instead.
//! With tiering, `maxmemory` is always reached, and large records keep making way for small ones. So a pass begins earlier,
//! uses `active-defrag-cycle-max` or more, and also runs while the dataset is loaded or saved in slices.
//! Not here: how records and blocks are moved (`dovetail-memory`); which blocks should move (the host's `Heap`).

use crate::NEVER;
use crate::server_state::{ServerState, Share, TimeSlice};
use crate::stats::{Counter, Gauge, Job};
use dovetail_base::{DbIndex, Micros};
use dovetail_config::Memory;
use dovetail_memory::{Heap, ObjectWalk};

/// The work between two readings of the monotonic clock, in steps of `Store::compact`. About 20 us.
const STEPS_PER_BATCH: u32 = 4096;
/// The time between two readings of the heap's idle memory, for which the allocator must collect its statistics.
const HEAP_READING_PERIOD: Micros = Micros::from_secs(1);
/// A pass visits the values only if the heap has at least this percentage of the idle memory.
const HEAP_PERCENT_MIN: u64 = 25;
/// After a successful pass, the thresholds are divided by this number. Otherwise the idle memory would stay just below them.
const FOLLOW_UP_DIVISOR: u64 = 4;

/// The first pause after a pass that has freed little memory. It is short, because deletions or spilling may only have left
/// idle memory as fast as the pass has freed it.
const PAUSE_MIN: Micros = Micros::from_secs(1);
/// Each further failure doubles the pause, up to this limit.
const PAUSE_MAX: Micros = Micros::from_secs(60);
/// A new pass begins before the pause ends if the idle memory has grown to this percentage of its size before the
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

/// The bytes that are unused in partly filled pages.
#[derive(Clone, Copy, Debug, Default)]
struct Idle {
    /// In the pages of the databases, which hold records and tables.
    records: u64,
    /// In the pages of the allocator, which hold large values.
    heap: u64,
}

impl Idle {
    const fn total(self) -> u64 {
        self.records + self.heap
    }
}

/// A pass over all databases.
#[derive(Debug)]
struct Pass {
    /// When the next slice is due.
    next_slice: Micros,
    /// The database that is being compacted.
    db: DbIndex,
    stage: Stage,
    /// Set if this pass moves the heap blocks of values.
    heap: Option<&'static dyn Heap>,
    /// The percentage of CPU time that this pass may use.
    cpu_percent: u32,
    /// Set while each iteration has a slice; see [`URGENT_PERCENT`].
    is_urgent: bool,
    /// The idle memory at the beginning, in bytes.
    idle_before: u64,
}

/// What a pass is moving in its current database.
#[derive(Debug)]
enum Stage {
    Records,
    Values(ObjectWalk),
}

/// The state of active defragmentation.
#[derive(Debug, Default)]
pub(crate) struct Defrag {
    pass: Option<Pass>,
    /// How the last pass has ended; `None` once little memory is idle.
    outcome: Option<Outcome>,
    /// The last reading of the idle memory.
    idle: Idle,
    next_heap_reading: Micros,
}

#[derive(Clone, Copy, Debug)]
enum Outcome {
    Success,
    Failure(Failure),
}

/// A pass that has returned little memory.
#[derive(Clone, Copy, Debug)]
struct Failure {
    pause: Micros,
    pause_ends: Micros,
    /// The bytes of memory that were idle before the failed pass.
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
        self.pass.as_ref().map_or(NEVER, |pass| pass.next_slice)
    }

    /// Begins a defragmentation pass if enough memory is idle, that is, unused in partly filled
    /// pages.
    pub(crate) fn on_cron(&mut self, server: &mut ServerState) {
        let now = server.now.monotonic;
        let config = &server.config.memory;
        if !config.activedefrag || (server.is_loading() && !is_tiered(server)) {
            return;
        }

        self.measure(server);
        let idle = self.idle;
        let needed = self.needed_cpu_percent(server);

        let pass = match (&mut self.pass, self.outcome) {
            (Some(pass), _) => pass,
            (None, _) if needed.is_none() => {
                self.outcome = None;
                return;
            }
            (None, Some(Outcome::Failure(failure))) if failure.is_current(now, idle.total()) => {
                return;
            }
            (vacant @ None, _) => vacant.insert(Pass::new(server, idle)),
        };

        // A pass often begins early in a wave of deletions, and must speed up with it.
        pass.cpu_percent = pass.cpu_percent.max(needed.unwrap_or(0));
        let urgent_bytes = server.config.memory.maxmemory.bytes / 100 * URGENT_PERCENT;
        pass.is_urgent = is_tiered(server) && idle.records >= urgent_bytes;
        server
            .stats
            .set(Gauge::DefragCpuPercent, pass.cpu_percent.into());
    }

    /// Reads the idle memory of the databases, and that of the heap if it is due.
    fn measure(&mut self, server: &ServerState) {
        let now = server.now.monotonic;
        self.idle.records = server.keyspace.idle_memory();
        if now >= self.next_heap_reading {
            self.next_heap_reading = now.plus(HEAP_READING_PERIOD);
            self.idle.heap = server.host.movable_heap().map_or(0, Heap::idle_memory);
        }
    }

    /// The percentage of CPU time that the idle memory calls for; `None` if it is below the thresholds.
    fn needed_cpu_percent(&self, server: &mut ServerState) -> Option<u32> {
        let divisor = match self.outcome {
            Some(Outcome::Success) => FOLLOW_UP_DIVISOR,
            Some(Outcome::Failure(_)) | None => 1,
        };
        let idle = self.idle.total();
        if idle * divisor < server.config.memory.active_defrag_ignore_bytes {
            return None;
        }

        let used = server.used_memory().max(1);
        let config = &server.config.memory;
        if self.must_keep_up_with_spilling(server, used) {
            return Some(
                config
                    .active_defrag_cycle_max
                    .max(config.active_defrag_cycle_min),
            );
        }
        let percent = idle * 100 / used;
        let is_needed = percent * divisor >= u64::from(config.active_defrag_threshold_lower);
        is_needed.then(|| cpu_percent(config, percent))
    }

    /// Whether the idle memory among the records has reached the lower threshold that applies with tiering.
    fn must_keep_up_with_spilling(&self, server: &ServerState, used: u64) -> bool {
        let config = &server.config.memory;
        let percent = u64::from(config.active_defrag_threshold_lower.min(TIERED_PERCENT));
        let threshold = config.active_defrag_ignore_bytes.max(used * percent / 100);
        is_tiered(server) && self.idle.records >= threshold
    }

    /// Runs a slice of the current pass if it is due.
    pub(crate) fn tick(&mut self, server: &mut ServerState) {
        let Some(pass) = &mut self.pass else {
            return;
        };
        if server.now.monotonic < pass.next_slice {
            return;
        }

        if must_postpone_slice(server) {
            pass.next_slice = server.now.monotonic.plus(Micros::from_secs(1));
            return;
        }

        if !server.config.memory.activedefrag {
            server.stats.set(Gauge::DefragCpuPercent, 0);
            *self = Self::default();
            return;
        }

        let is_over = run_slice(server, pass);
        if is_over {
            let idle_before = pass.idle_before;
            self.end_pass(server, idle_before);
        }
    }

    /// Ends a pass. It has failed if most of the idle memory is still there, and the next one then
    /// waits.
    fn end_pass(&mut self, server: &mut ServerState, idle_before: u64) {
        let now = server.now.monotonic;
        self.pass = None;
        server.stats.set(Gauge::DefragCpuPercent, 0);

        self.next_heap_reading = now;
        self.measure(server);
        if self.idle.total() <= idle_before * FAILED_PASS_PERCENT / 100 {
            self.outcome = Some(Outcome::Success);
            return;
        }

        let used = server.used_memory();
        let pause = match self.outcome {
            Some(Outcome::Failure(last)) if !self.must_keep_up_with_spilling(server, used) => {
                last.pause.plus(last.pause).min(PAUSE_MAX)
            }
            _ => PAUSE_MIN,
        };
        self.outcome = Some(Outcome::Failure(Failure {
            pause,
            pause_ends: now.plus(pause),
            idle: idle_before,
        }));
    }
}

impl Pass {
    fn new(server: &ServerState, idle: Idle) -> Self {
        let moves_values = idle.heap * 100 >= idle.total() * HEAP_PERCENT_MIN;
        Self {
            next_slice: server.now.monotonic,
            db: DbIndex(0),
            stage: Stage::Records,
            heap: server.host.movable_heap().filter(|_| moves_values),
            cpu_percent: 0,
            is_urgent: false,
            idle_before: idle.total(),
        }
    }

    /// Does one batch of steps in the current stage, and goes on to the next stage if that was the last batch.
    fn run_batch(&mut self, server: &mut ServerState) {
        let mut steps = STEPS_PER_BATCH;
        let (moved, is_done) = match &mut self.stage {
            Stage::Records => server.keyspace.compact(self.db, &mut steps),
            Stage::Values(walk) => {
                let moved = server.keyspace.move_values(self.db, walk, &mut steps);
                (moved, walk.is_finished())
            }
        };
        server.stats.add(Counter::DefragHits, moved as u64);
        if !is_done {
            return;
        }

        if let (Stage::Records, Some(heap)) = (&self.stage, self.heap) {
            self.stage = Stage::Values(ObjectWalk::new(heap));
        } else {
            self.stage = Stage::Records;
            self.db.0 += 1;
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
    let percent = if pass.is_urgent {
        Share::USUAL.percent
    } else {
        pass.cpu_percent.into()
    };
    let share = Share {
        quiet_nanos: slice.0 * 1000,
        percent,
        ..Share::USUAL
    };

    let mut time_slice = TimeSlice::with_share(server, Job::Defrag, share);
    if let Some(heap) = pass.heap {
        heap.begin_moving();
    }
    while pass.db.index() < server.keyspace.count() {
        pass.run_batch(server);
        if !time_slice.goes_on() {
            break;
        }
    }
    if let Some(heap) = pass.heap {
        heap.end_moving();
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

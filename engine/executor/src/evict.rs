//! Eviction: keys are removed when memory is over `maxmemory`.
//!
//! A command that may take memory first evicts keys, for a bounded number of steps that `maxmemory-eviction-tenacity`
//! sets. If that was not enough, the command runs anyway, and every turn continues to evict in the background. The
//! bound does not hold when memory is over the limit by more than a small tolerance: there a command evicts as much as
//! was added since. A command is refused only if no key may be evicted.

use super::duties::free_discarded;
use super::persist::INTERNAL;
use super::{CommandRunner, Engine};
use dovetail_base::{Micros, Now};
use dovetail_context::command::CmdError;
use dovetail_context::command::spec::Flags;
use dovetail_dataset::keyspace::Evicted;
use dovetail_resp::ReplyBuf;
use dovetail_seam::log_event;

/// Steps of eviction that a command does for each point of tenacity, up to ten points.
const STEPS_PER_POINT: u32 = 512;
/// The least number of steps.
const STEPS_MIN: u32 = 64;
/// Each further point of tenacity raises the steps by this many percent.
const PERCENT_PER_POINT: u64 = 15;
/// From this tenacity on there is no bound.
const TENACITY_UNBOUNDED: u32 = 100;
/// The steps that removing a key counts for, in addition to finding it.
const STEPS_PER_KEY: u32 = 8;
/// Pieces of deleted values that are freed at a time.
const PIECES: u32 = 512;
/// Steps of eviction in the background per turn.
const STEPS_PER_SLICE: u32 = 2048;
/// Steps that the policies may use in a cycle to forget deleted keys.
const TIDY_PER_CYCLE: u32 = 4096;
/// How many existing keys are registered with a new policy per turn.
const ANNOUNCED_PER_TURN: u32 = 1024;
/// The minimum tolerance over the limit, in bytes.
const TOLERANCE_MIN: u64 = 1 << 20;
/// The tolerance is the limit divided by this, but at least [`TOLERANCE_MIN`].
const TOLERANCE_SHARE: u64 = 100;
/// A limit below this many bytes is probably a mistake: a warning is logged.
const LIMIT_SMALL: u64 = 1 << 20;

/// The error of a command that may take memory when there is none.
pub(super) const OUT_OF_MEMORY: CmdError =
    CmdError::fixed("OOM command not allowed when used memory > 'maxmemory'.");

/// What eviction remembers between commands: how far memory is over the limit, and since when.
#[derive(Debug, Default)]
pub(super) struct EvictionState {
    /// The limit when it was last checked; a different `maxmemory` is a new limit.
    limit: u64,
    /// Memory is still over the limit: eviction continues in the background.
    is_pending: bool,
    /// How many bytes memory was over the limit after the last eviction that was not enough.
    last_excess_bytes: u64,
    /// Since when memory has been over the limit.
    since: Option<Micros>,
}

impl EvictionState {
    /// Whether there are keys to evict at once.
    pub(super) fn has_work(&self) -> bool {
        self.is_pending
    }

    /// Asserts that the fields agree.
    pub(super) fn check(&self) {
        assert!(
            !self.is_pending || self.since.is_some(),
            "eviction continues, but memory was never over the limit"
        );
        assert!(
            self.last_excess_bytes == 0 || self.since.is_some(),
            "memory is below the limit and {} bytes over it",
            self.last_excess_bytes
        );
    }
}

/// Whether there is memory for a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Room {
    /// There is.
    Enough,
    /// Memory is still over the limit, and eviction continues in the background.
    Pending,
    /// Memory is over the limit, and no key may be evicted.
    NothingToEvict,
}

impl CommandRunner<'_> {
    /// Evicts keys for a command with these flags, if it may take memory. Returns the error if there is none for it.
    #[inline]
    pub(super) fn out_of_memory_error(&mut self, flags: Flags) -> Option<CmdError> {
        let asks = flags.intersects(Flags::DENYOOM.union(Flags::MAY_REPLICATE));
        self.is_out_of_memory = asks && self.make_room() == Room::NothingToEvict;
        (self.is_out_of_memory && flags.intersects(Flags::DENYOOM)).then_some(OUT_OF_MEMORY)
    }

    /// Evicts keys if memory is over the limit, for as many steps as one command may use.
    fn make_room(&mut self) -> Room {
        self.ctx.keyspace.register_new_keys(self.ctx.db);
        let excess = self.ctx.excess_memory();
        if excess == 0 {
            self.note_below_limit();
            return Room::Enough;
        }
        if self.ctx.clients.has_result_for(self.ctx.conn) {
            // There was room when the command came, and its result takes no more memory than now.
            return Room::Pending;
        }
        let tenacity = self.ctx.config.memory.maxmemory_eviction_tenacity;
        self.evict_and_measure(steps_per_command(tenacity), excess)
    }

    /// Notes that memory is below the limit.
    fn note_below_limit(&mut self) {
        let eviction = &mut *self.eviction;
        eviction.is_pending = false;
        eviction.last_excess_bytes = 0;
        if let Some(since) = eviction.since.take() {
            let over = self.ctx.now.monotonic.minus(since);
            self.ctx.observed.stats.over_limit_us += over.0;
            self.ctx.observed.stats.over_limit_since = None;
        }
    }

    /// Like [`Self::evict_keys`], and tells the latency monitor how long it took, if the monitor is on.
    fn evict_and_measure(&mut self, steps: u32, excess: u64) -> Room {
        if self.ctx.observed.latency.threshold_ms() == 0 {
            return self.evict_keys(steps, excess);
        }
        let begun = (self.stopwatch)();
        let room = self.evict_keys(steps, excess);
        let taken = (self.stopwatch)().saturating_sub(begun);
        let now = self.ctx.now.unix_secs();
        let latency = &mut self.ctx.observed.latency;
        latency.note("eviction-cycle", taken / 1000, now);
        room
    }

    /// Evicts keys until memory, which is `excess` bytes over the limit, is below it or the steps are used up.
    /// Beyond the tolerance it continues without steps until the excess is no larger than after the last
    /// eviction.
    fn evict_keys(&mut self, mut steps: u32, mut excess: u64) -> Room {
        let limit = self.ctx.config.memory.maxmemory.bytes;
        let tolerance = (limit / TOLERANCE_SHARE).max(TOLERANCE_MIN);
        let is_known = self.eviction.limit == limit;
        let clients = &*self.ctx.clients;
        // Commands that a pause holds back, and a suspended script, must find the dataset unchanged.
        let may_remove = !clients.is_paused() && self.suspended_script.is_none();
        debug_assert!(
            excess == 0 || limit > 0,
            "without a limit no key may be evicted"
        );
        loop {
            if excess == 0 {
                self.note_below_limit();
                return Room::Enough;
            }
            if !may_remove {
                return Room::Pending;
            }
            if steps == 0 {
                // After a change of `maxmemory` there may be much to evict: leave it to the background.
                if !is_known || excess <= tolerance.max(self.eviction.last_excess_bytes) {
                    return self.note_over_limit(excess);
                }
                steps = STEPS_MIN;
            }
            if self.ctx.keyspace.pending_free() > 0 {
                free_discarded(self.ctx.keyspace, self.ctx.host, PIECES);
                steps = steps.saturating_sub(PIECES / 4);
                excess = self.ctx.excess_memory();
                continue;
            }
            if self.ctx.keyspace.weigh_flushed(&mut steps) {
                // These values stay until a snapshot has them, and do not count: evict no other keys for them.
                excess = self.ctx.excess_memory();
                if steps == 0 && excess > 0 {
                    return self.note_over_limit(excess);
                }
                continue;
            }
            if self.ctx.host.lazy_free_pending() > 0 {
                // A thread is freeing values: how much memory that gives is known only afterwards.
                return self.note_over_limit(excess);
            }
            match self.ctx.keyspace.evict(&mut steps) {
                Evicted::Key(_) => {
                    steps = steps.saturating_sub(STEPS_PER_KEY);
                    if self.ctx.keyspace.has_changes() {
                        self.pass_on_changes();
                    }
                    excess = self.ctx.excess_memory();
                }
                Evicted::OutOfSteps => {
                    debug_assert_eq!(steps, 0, "this loop would not end");
                }
                Evicted::Nothing => {
                    self.note_over_limit(excess);
                    self.eviction.is_pending = false;
                    return Room::NothingToEvict;
                }
            }
        }
    }

    /// Notes that memory is still over the limit, so that eviction continues in the background.
    fn note_over_limit(&mut self, excess: u64) -> Room {
        let now = self.ctx.now.monotonic;
        let eviction = &mut *self.eviction;
        debug_assert!(excess > 0, "keys would be evicted although there is room");
        eviction.is_pending = true;
        eviction.last_excess_bytes = excess;
        let since = *eviction.since.get_or_insert(now);
        self.ctx.observed.stats.over_limit_since = Some(since);
        Room::Pending
    }
}

/// The number of steps that one command may use for eviction.
fn steps_per_command(tenacity: u32) -> u32 {
    if tenacity >= TENACITY_UNBOUNDED {
        return u32::MAX;
    }
    let linear = u64::from(STEPS_PER_POINT) * u64::from(tenacity.min(10));
    let steps = (10..tenacity).fold(linear, |steps, _| steps * (100 + PERCENT_PER_POINT) / 100);
    u32::try_from(steps).unwrap_or(u32::MAX).max(STEPS_MIN)
}

impl Engine {
    /// Continues eviction in the background, and registers existing keys with a new policy.
    #[inline]
    pub(super) fn maintain_memory(&mut self, now: Now) {
        let limit = self.config.memory.maxmemory.bytes;
        if limit != self.eviction.limit {
            self.apply_new_limit(now, limit);
        }
        if self.keyspace.register_keys(ANNOUNCED_PER_TURN) || self.eviction.is_pending {
            self.continue_evicting(now);
        }
    }

    /// Whether eviction or its policy needs another turn at once.
    pub(super) fn has_memory_work(&self) -> bool {
        let may_go_on = !self.clients.is_paused() && !self.is_loading();
        self.keyspace.has_unregistered_keys() || (self.eviction.has_work() && may_go_on)
    }

    /// `maxmemory` was changed.
    #[cold]
    fn apply_new_limit(&mut self, now: Now, limit: u64) {
        self.eviction.limit = limit;
        let mut unused = ReplyBuf::new();
        let mut runner = self.runner_for(now, INTERNAL, &mut unused);
        let excess = runner.ctx.excess_memory();
        if excess == 0 {
            runner.note_below_limit();
        } else {
            runner.note_over_limit(excess);
        }
        if limit > 0 && limit < LIMIT_SMALL {
            let line = format!(
                "WARNING: You specified a maxmemory value that is less than 1MB (current value is \
                 {limit} bytes). Are you sure this is what you really want?"
            );
            self.host.log(log_event::MAXMEMORY_LOW, &line);
        }
        if excess > 0 {
            let used = limit + excess;
            let line = format!(
                "WARNING: the new maxmemory value ({limit}) is smaller than the current memory \
                 usage ({used}). This will result in key eviction and/or the inability to accept \
                 new write commands depending on the maxmemory-policy."
            );
            self.host.log(log_event::MAXMEMORY_LOW, &line);
        }
    }

    #[cold]
    fn continue_evicting(&mut self, now: Now) {
        if !self.eviction.is_pending || self.is_loading() {
            return;
        }
        let mut unused = ReplyBuf::new();
        let mut runner = self.runner_for(now, INTERNAL, &mut unused);
        let excess = runner.ctx.excess_memory();
        runner.evict_and_measure(STEPS_PER_SLICE, excess);
    }

    /// Checks the limit periodically, because the dataset can also grow without a command that checks it.
    pub(super) fn check_memory_limit(&mut self, now: Now) {
        self.keyspace.refresh_clocks(self.ageing_cycles());
        self.keyspace.tidy_policies(TIDY_PER_CYCLE);
        if self.config.memory.maxmemory.bytes > 0 {
            let may_remove = self.keyspace.can_evict();
            let mut unused = ReplyBuf::new();
            let mut runner = self.runner_for(now, INTERNAL, &mut unused);
            let excess = runner.ctx.excess_memory();
            if excess == 0 {
                runner.note_below_limit();
            } else if may_remove {
                runner.note_over_limit(excess.max(runner.eviction.last_excess_bytes));
            }
        }
    }

    /// The number of cycles in which the access clocks of all keys are aged: those of an hour.
    fn ageing_cycles(&self) -> u32 {
        self.config.network.hz.clamp(1, 500) * 3600
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_grow_with_tenacity_and_are_unbounded_at_100() {
        assert_eq!(steps_per_command(0), STEPS_MIN);
        assert_eq!(steps_per_command(10), 10 * STEPS_PER_POINT);
        assert_eq!(steps_per_command(11), 10 * STEPS_PER_POINT * 115 / 100);
        assert!(steps_per_command(99) > 1_000 * STEPS_PER_POINT);
        assert_eq!(steps_per_command(100), u32::MAX);
    }
}

//! Eviction: removes keys when memory is over `maxmemory` (`performEvictions` in Redis).
//!
//! A command that may need memory first evicts keys, for a number of steps that `maxmemory-eviction-tenacity`
//! limits. If that is not enough, the command runs anyway, and every iteration continues to evict in the background. If
//! memory exceeds the limit by more than a small tolerance, a command ignores the step limit and evicts as much as
//! was added since the last eviction. A command is refused only if no key may be evicted.
//!
//! Expired keys go first, under every policy, including `noeviction` ([`ExpiredKeys`]).
//!
//! With a store for cold values, the same steps spill values instead. Keys are then evicted only if the store is at its
//! limit, or if no value is left to spill. While the disk is behind, or a snapshot keeps the store full, commands that
//! need memory wait.
//!
//! Invariant: a key is evicted only if the policy of its database allows it (decision 0047).

use crate::cron::cycles_per_visit;
use crate::ctx::ServerCtx;
use crate::expire::ExpiredKeys;
use crate::memory::{HardLimit, free_discarded};
use crate::persistence::PersistenceRestriction;
use crate::pubsub::pass_on_changes;
use crate::server_state::{ServerState, TimeSlice};
use crate::stats::Job;
use dovetail_base::Micros;
use dovetail_command::budget::CONTAINER_FULL;
use dovetail_command::spec::Flags;
use dovetail_command::{CmdError, CommandId};
use dovetail_dataset::keyspace::Evicted;
use dovetail_dataset::keyspace::Lane;
use dovetail_dataset::keyspace::cold::{Spilled, TieredKeyspace};
use dovetail_resp::Args;
use dovetail_seam::cold::Refusal;
use dovetail_seam::log_event;

/// The eviction steps that a command may use per point of `maxmemory-eviction-tenacity`, for the first ten points.
const STEPS_PER_POINT: u32 = 512;
/// The minimum number of eviction steps that a command may use.
const STEPS_MIN: u32 = 64;
/// Each point of `maxmemory-eviction-tenacity` above ten raises the number of steps by this percentage.
const PERCENT_PER_POINT: u64 = 15;
/// From this `maxmemory-eviction-tenacity` on, a command evicts without a limit on steps.
const TENACITY_UNBOUNDED: u32 = 100;
/// The cost of removing one key, in eviction steps. Finding the key is counted separately.
const STEPS_PER_KEY: u32 = 8;
/// How many allocations of deleted values eviction frees at a time.
const PIECES: u32 = 512;
/// The steps of eviction in the background between two readings of the monotonic clock.
const BATCH_STEPS: u32 = 128;
/// The steps of one attempt to spill. Eviction in the background does the rest.
const SPILL_STEPS: u32 = 2048;
/// The steps per cron cycle in which eviction policies may discard their entries for deleted keys.
const TIDY_PER_CYCLE: u32 = 4096;
/// How many existing keys are registered with a new policy at a time.
const REGISTERED_KEYS: u32 = 1024;
/// Memory may always exceed `maxmemory` by this many bytes before commands ignore their limit on eviction steps.
const TOLERANCE_MIN: u64 = 1 << 20;
/// The tolerated excess over `maxmemory` is `maxmemory` divided by this, but at least [`TOLERANCE_MIN`].
const TOLERANCE_SHARE: u64 = 100;
/// A limit below this many bytes is probably a mistake: a warning is logged.
const LIMIT_SMALL: u64 = 1 << 20;
/// The OOM error, for a command that may need memory when none can be freed.
pub(crate) const OUT_OF_MEMORY: CmdError =
    CmdError::fixed("OOM command not allowed when used memory > 'maxmemory'.");

/// The state of eviction between commands: how far memory is over the limit, and since when.
#[derive(Debug, Default)]
pub(crate) struct Eviction {
    /// The value of `maxmemory` at the last check, to detect when it changes.
    limit: u64,
    /// Memory is still over the limit: eviction continues in the background.
    is_pending: bool,
    /// The bytes by which memory still exceeded the limit after the last eviction that did not free enough.
    last_excess_bytes: u64,
    /// Since when memory has been over the limit.
    since: Option<Micros>,
    /// When the last request began, memory was over the limit and no key could be evicted.
    is_out_of_memory: bool,
    /// Set if the request that was checked last needs memory, and must wait until the store takes values again.
    waits_for_store: bool,
    /// A command has used all its steps in this iteration. The next ones get few, or a pipeline would stall all clients
    /// after `maxmemory` is lowered.
    are_command_steps_spent: bool,
    expired: ExpiredKeys,
    /// What stands in for `maxmemory` if that is not set.
    pub(crate) hard_limit: HardLimit,
}

impl Eviction {
    /// Whether memory was over `maxmemory`, with no key to evict, when the last request began.
    pub(crate) const fn has_found_no_room(&self) -> bool {
        self.is_out_of_memory
    }

    /// Whether the request that was checked last must wait until the store takes values again.
    pub(super) const fn waits_for_store(&self) -> bool {
        self.waits_for_store
    }

    /// Like [`Self::waits_for_store`], and forgets it.
    pub(super) fn end_wait_for_store(&mut self) -> bool {
        std::mem::take(&mut self.waits_for_store)
    }

    /// Asserts that the fields are consistent with each other.
    pub(crate) fn check(&self) {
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
    /// Memory is within the limit.
    Enough,
    /// Memory is still over the limit, and eviction continues in the background.
    Pending,
    /// Memory is over the limit, and no key may be evicted.
    NothingToEvict,
    /// Memory is over the limit, and the store for cold values must first write those that it has.
    StoreIsBusy,
}

/// Says whether keys may be evicted to make room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Means {
    /// Expired keys are removed. Then values are spilled if there is a store for them. Otherwise, or if that is not enough, keys are evicted.
    Any,
    /// Values are spilled, and no key is removed: a command may be running, or the AOF may have been flushed already.
    Spilling,
}

impl Eviction {
    /// Evicts keys if a command with these flags may need memory. Returns the OOM error if the command must be
    /// refused.
    #[inline]
    pub(crate) fn out_of_memory_error(
        &mut self,
        ctx: &mut ServerCtx<'_>,
        flags: Flags,
    ) -> Option<CmdError> {
        let may_need_memory = flags.intersects(Flags::DENYOOM.union(Flags::MAY_REPLICATE));
        let room = if may_need_memory {
            // An earlier reply in this pipeline may hold the old copy of a value.
            ctx.server.clients.lend_pieces(ctx.conn, ctx.reply.buf);
            self.make_room(ctx)
        } else {
            Room::Enough
        };

        let grows = flags.intersects(Flags::DENYOOM);
        self.is_out_of_memory = room == Room::NothingToEvict && !ctx.ignores_maxmemory();

        // A running script can wait for the disk, but not for the end of a snapshot. Only scripts have SKIP_MONITOR.
        let must_wait_now = || {
            let tier = ctx.keyspace.tier();
            flags.intersects(Flags::SKIP_MONITOR)
                && tier.is_some_and(|tier| tier.waits_for_snapshot())
        };
        self.waits_for_store = room == Room::StoreIsBusy && (grows || must_wait_now());
        (self.is_out_of_memory && grows).then(|| out_of_memory(ctx))
    }

    /// Like [`Self::out_of_memory_error`], for a server that has no `maxmemory`. It evicts nothing.
    #[inline]
    pub(crate) fn hard_limit_error(
        &mut self,
        ctx: &mut ServerCtx<'_>,
        flags: Flags,
        command: CommandId,
        args: &Args<'_>,
    ) -> Option<CmdError> {
        let may_need_memory = flags.intersects(Flags::DENYOOM.union(Flags::MAY_REPLICATE));
        self.is_out_of_memory = may_need_memory && !self.hard_limit.admits(ctx, command, args);
        (self.is_out_of_memory && flags.intersects(Flags::DENYOOM)).then_some(CONTAINER_FULL)
    }

    /// Spills values if memory is over the limit, for a limited number of steps.
    pub(crate) fn spill_some(&mut self, ctx: &mut ServerCtx<'_>) {
        let excess = ctx.excess_memory();
        if excess == 0 {
            return;
        }
        if self.expired.next_database(ctx).is_some() {
            // Leave it to eviction in the background, which may remove the expired keys.
            self.note_over_limit(ctx, excess);
            return;
        }

        let begun = (ctx.clock_ns)();
        self.evict_keys(ctx, &mut { SPILL_STEPS }, excess, Means::Spilling);
        note_time(ctx, Job::Spilling, "tiered-spill", begun);
    }

    /// Spills values if memory is over the limit, for work that can neither wait for its turn nor be refused. If the
    /// disk is far behind, all clients wait for it.
    pub(crate) fn spill_excess(&mut self, ctx: &mut ServerCtx<'_>) {
        let limit = ctx.config.memory.maxmemory.bytes;
        while let excess @ 1.. = ctx.excess_memory()
            && self.evict_keys(ctx, &mut { SPILL_STEPS }, excess, Means::Spilling)
                == Room::StoreIsBusy
            && ctx.excess_memory() > tolerance(limit)
            && self.limit == limit
            && let Some(tier) = ctx.keyspace.tier()
            && !tier.waits_for_snapshot()
        {
            let begun = (ctx.clock_ns)();
            tier.store().wait_until_ready();
            note_time(ctx, Job::Spilling, "tiered-blocking-write", begun);
        }
    }

    /// Evicts keys if memory is over the limit, for as many steps as one command may use.
    fn make_room(&mut self, ctx: &mut ServerCtx<'_>) -> Room {
        ctx.keyspace.register_new_keys(ctx.db);
        let excess = ctx.excess_memory();
        if excess == 0 {
            self.note_below_limit(ctx);
            return Room::Enough;
        }

        if ctx.server.persistence.restriction() == PersistenceRestriction::Loading {
            // SUBSCRIBE and PUBLISH run while the dataset is loaded, and the rest of the AOF may need any key.
            return Room::Pending;
        }
        if ctx.keyspace.input_locks().holder(Lane::Strings) == Some(ctx.conn) {
            // The command runs again for its long computation. It passed this check before, and its result is
            // allocated already.
            return Room::Pending;
        }

        let tenacity = ctx.config.memory.maxmemory_eviction_tenacity;
        let mut steps = if self.are_command_steps_spent {
            STEPS_MIN
        } else {
            steps_per_command(tenacity)
        };
        let room = self.evict_and_measure(ctx, &mut steps, excess);
        self.are_command_steps_spent |= room == Room::Pending && steps == 0;

        // The command that waits is not the slow one: the latency monitor has an event for eviction.
        crate::stats::restart_timing(ctx);
        room
    }

    /// Notes that memory is below the limit.
    fn note_below_limit(&mut self, ctx: &mut ServerCtx<'_>) {
        self.is_pending = false;
        self.is_out_of_memory = false;
        self.last_excess_bytes = 0;
        if let Some(since) = self.since.take() {
            ctx.server
                .stats
                .note_below_limit(ctx.now.monotonic.minus(since));
        }
    }

    /// Like [`Self::evict_keys`], and tells the latency monitor how long it took, if the monitor is on.
    fn evict_and_measure(&mut self, ctx: &mut ServerCtx<'_>, steps: &mut u32, excess: u64) -> Room {
        if ctx.server.stats.latency().threshold_ms() == 0 {
            return self.evict_keys(ctx, steps, excess, Means::Any);
        }
        let begun = (ctx.clock_ns)();
        let room = self.evict_keys(ctx, steps, excess, Means::Any);
        let taken = (ctx.clock_ns)().saturating_sub(begun);
        ctx.server
            .stats
            .note_latency("eviction-cycle", taken / 1000, ctx.now);
        room
    }

    /// Evicts keys until memory is below the limit or `steps` is used up. `excess` is the number of bytes over the
    /// limit. Beyond the tolerance, it ignores `steps` until the excess is no larger than after the last eviction.
    fn evict_keys(
        &mut self,
        ctx: &mut ServerCtx<'_>,
        steps: &mut u32,
        mut excess: u64,
        means: Means,
    ) -> Room {
        /// Freeing this many allocations counts as one step.
        const ALLOCATIONS_PER_STEP: u32 = 4;

        let limit = ctx.config.memory.maxmemory.bytes;

        // After a change of `maxmemory`, the background task applies the new value.
        let is_limit_new = self.limit != limit;
        // Commands that a pause holds back must find the dataset unchanged. So must a nominee: a new primary that no
        // majority has confirmed, and that may yet become a replica.
        let may_remove = !ctx.server.clients.is_paused() && !ctx.server.replication.is_nominee();
        debug_assert!(
            excess == 0 || limit > 0,
            "without a limit no key may be evicted"
        );

        loop {
            if excess == 0 {
                self.note_below_limit(ctx);
                return Room::Enough;
            }
            if !may_remove && ctx.keyspace.tier().is_none() {
                return Room::Pending;
            }
            if *steps == 0 {
                // After a change of `maxmemory` there may be much to evict: leave it to the background.
                let is_tolerable = excess <= tolerance(limit).max(self.last_excess_bytes);
                if is_limit_new || is_tolerable {
                    return self.note_over_limit(ctx, excess);
                }
                *steps = STEPS_MIN;
            }
            // Free values that are deleted already before evicting others.
            if ctx.keyspace.pending_free() > 0 {
                free_discarded(ctx.keyspace, ctx.host, PIECES);
                *steps = steps.saturating_sub(PIECES / ALLOCATIONS_PER_STEP);
                excess = ctx.excess_memory();
                continue;
            }
            if ctx.keyspace.weigh_flushed(steps) {
                // Flushed values stay in memory until the running snapshot has written them. They do not count
                // towards the limit, so do not evict other keys because of them.
                excess = ctx.excess_memory();
                if *steps == 0 && excess > 0 {
                    return self.note_over_limit(ctx, excess);
                }
                continue;
            }
            if ctx.host.lazy_free_pending() > 0 {
                // Stop for now: a background thread is freeing values, and how much that frees is not known yet.
                return self.note_over_limit(ctx, excess);
            }
            if may_remove && means == Means::Any && self.expired.remove_next(ctx) {
                *steps = steps.saturating_sub(STEPS_PER_KEY);
                excess = ctx.excess_memory();
                continue;
            }
            if let Some(room) = free_one(ctx, steps, may_remove, means) {
                // Eviction in the background goes on only if it has means that this attempt did not have.
                let stays_pending =
                    self.is_pending && means == Means::Spilling && room == Room::NothingToEvict;
                self.note_over_limit(ctx, excess);
                self.is_pending = stays_pending;
                return room;
            }
            excess = ctx.excess_memory();
        }
    }

    /// Notes that memory is still over the limit, so that eviction continues in the background.
    fn note_over_limit(&mut self, ctx: &mut ServerCtx<'_>, excess: u64) -> Room {
        let now = ctx.now.monotonic;

        debug_assert!(excess > 0, "keys would be evicted although there is room");
        self.is_pending = true;
        self.last_excess_bytes = excess;
        let since = *self.since.get_or_insert(now);
        ctx.server.stats.note_over_limit(since);
        Room::Pending
    }

    /// Applies a new value of `maxmemory`, and warns if it is very small or below the memory in use.
    #[cold]
    fn apply_new_limit(&mut self, ctx: &mut ServerCtx<'_>, limit: u64) {
        self.limit = limit;
        let excess = ctx.excess_memory();
        if excess == 0 {
            self.note_below_limit(ctx);
        } else {
            self.note_over_limit(ctx, excess);
        }

        if limit > 0 && limit < LIMIT_SMALL {
            let line = format!(
                "WARNING: You specified a maxmemory value that is less than 1MB (current value is \
                 {limit} bytes). Are you sure this is what you really want?"
            );
            ctx.host.log(log_event::MAXMEMORY_LOW, &line);
        }
        if excess > 0 {
            let used = limit + excess;
            let line = format!(
                "WARNING: the new maxmemory value ({limit}) is smaller than the current memory \
                 usage ({used}). This will result in key eviction and/or the inability to accept \
                 new write commands depending on the maxmemory-policy."
            );
            ctx.host.log(log_event::MAXMEMORY_LOW, &line);
        }
    }
}

/// Tries to spill one value or to evict one key. Returns the outcome if no further attempt can free memory now.
/// `steps` is the work that is left, `may_remove` whether keys may be deleted at the moment, and
/// `means` whether the caller allows eviction or only spilling (moving values to disk).
fn free_one(
    ctx: &mut ServerCtx<'_>,
    steps: &mut u32,
    may_remove: bool,
    means: Means,
) -> Option<Room> {
    if let Some(mut tiering) = TieredKeyspace::of(ctx.keyspace) {
        match tiering.spill(steps) {
            Spilled::Value => {
                *steps = steps.saturating_sub(STEPS_PER_KEY);
                return None;
            }
            Spilled::NotYet => return None,
            Spilled::Refused(Refusal::Busy) => return Some(Room::StoreIsBusy),
            Spilled::Refused(Refusal::Failed(_)) => return Some(Room::NothingToEvict),
            Spilled::Refused(Refusal::Full) | Spilled::Nothing => {}
        }

        // Nothing can be spilled, so evicting a key is the last resort.
        // A failure of the disk must not cost any data, even if the policy has found no value to offer to it.
        if let Some(Refusal::Failed(_)) = ctx.keyspace.tier().and_then(|tier| tier.refusal()) {
            return Some(Room::NothingToEvict);
        }
        if !may_remove {
            return Some(Room::Pending);
        }
        if means == Means::Spilling {
            return Some(Room::NothingToEvict);
        }
    }

    if !ctx.may_evict() {
        return Some(Room::NothingToEvict);
    }
    match ctx.keyspace.evict(steps) {
        Evicted::Key(_) => {
            *steps = steps.saturating_sub(STEPS_PER_KEY);
            if ctx.keyspace.has_changes() {
                pass_on_changes(ctx);
            }
        }
        Evicted::OutOfSteps => debug_assert_eq!(*steps, 0, "the caller's loop would not end"),
        Evicted::Nothing => return Some(Room::NothingToEvict),
    }
    None
}

/// Adds the time since the monotonic clock showed `begun` to that of `job`, and reports it to the latency monitor as `event`.
/// Returns that time in nanoseconds.
pub(super) fn note_time(ctx: &mut ServerCtx<'_>, job: Job, event: &'static str, begun: u64) -> u64 {
    let nanos = (ctx.clock_ns)().saturating_sub(begun);
    ctx.server.stats.add_job_nanos(job, nanos);
    ctx.server.stats.note_latency(event, nanos / 1000, ctx.now);
    nanos
}

/// The OOM error for a command of a script.
#[cold]
pub(crate) fn out_of_memory_in_script(ctx: &ServerCtx<'_>) -> CmdError {
    if ctx.config.depends_on_hard_limit() {
        CONTAINER_FULL
    } else {
        OUT_OF_MEMORY
    }
}

/// The OOM error. It names the cause if that is the store for cold values.
#[cold]
fn out_of_memory(ctx: &ServerCtx<'_>) -> CmdError {
    let cause = match ctx.keyspace.tier().and_then(|tier| tier.refusal()) {
        Some(Refusal::Full) => "The cold values have reached 'tiered-max-disk'".to_owned(),
        Some(Refusal::Failed(error)) => format!("Cold values cannot be written: {error}"),
        Some(Refusal::Busy) | None => return OUT_OF_MEMORY,
    };
    CmdError::text(format!(
        "OOM command not allowed when used memory > 'maxmemory'. {cause}"
    ))
}

/// The bytes by which memory may exceed `limit` before commands ignore their limit on eviction steps.
fn tolerance(limit: u64) -> u64 {
    (limit / TOLERANCE_SHARE).max(TOLERANCE_MIN)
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

/// Continues eviction in the background, and registers existing keys with a new policy.
pub(crate) fn evict_in_background(server: &mut ServerState) {
    let limit = server.config.memory.maxmemory.bytes;
    if limit != server.eviction.limit {
        let mut dispatcher = server.own_dispatcher();
        dispatcher
            .eviction
            .apply_new_limit(&mut dispatcher.ctx, limit);
    }

    server.eviction.are_command_steps_spent = false;
    if server.keyspace.has_unregistered_keys() {
        let mut slice = TimeSlice::begin(server, Job::Eviction);
        while server.keyspace.register_keys(REGISTERED_KEYS)
            && slice.goes_on_after(REGISTERED_KEYS.into())
        {}
        slice.finish(server);
    } else {
        // The policy must still learn of the keys that this iteration has added.
        server.keyspace.register_keys(REGISTERED_KEYS);
    }

    if server.eviction.is_pending && !server.is_loading() {
        run_slice(server);
    }
}

/// Evicts keys until memory is within the limit, or the slice is used up.
fn run_slice(server: &mut ServerState) {
    let mut slice = TimeSlice::begin(server, Job::Eviction);
    let dispatcher = server.own_dispatcher();
    let eviction = dispatcher.eviction;
    let mut ctx = dispatcher.ctx;
    loop {
        let mut steps = BATCH_STEPS;
        let excess = ctx.excess_memory();
        let room = eviction.evict_keys(&mut ctx, &mut steps, excess, Means::Any);
        // If steps are left over, eviction waits for something other than time.
        if room != Room::Pending || steps > 0 || !slice.goes_on() {
            break;
        }
    }
    drop(ctx);

    let nanos = slice.finish(server);
    server
        .stats
        .note_latency("eviction-cycle", nanos / 1000, server.now);
}

/// Whether eviction or its policy needs another iteration at once.
pub(crate) fn has_eviction_work(server: &ServerState) -> bool {
    let may_go_on = !server.clients.is_paused() && !server.is_loading();
    server.keyspace.has_unregistered_keys() || (server.eviction.is_pending && may_go_on)
}

/// Tells the keyspace how much memory counts towards `maxmemory`. It derives the capacities of the policies from that.
pub(crate) fn note_used_memory(ctx: &mut ServerCtx<'_>) {
    let uncounted = ctx.transient_memory() + ctx.keyspace.idle_memory();
    let used = ctx.host.used_memory().saturating_sub(uncounted);
    ctx.keyspace.set_used_memory(used);
}

/// Maintains the access clocks, the eviction policies and the labels of all databases.
fn tidy_databases(server: &mut ServerState) {
    // Visit all keys once an hour, to convert the access clocks of idle keys before they wrap around.
    let cycles_per_hour = server.config.network.hz.clamp(1, 500) * 3600;
    let visits_per_hour =
        cycles_per_hour / cycles_per_visit(&server.config, server.keyspace.count());
    server.keyspace.refresh_clocks(visits_per_hour);

    if server.keyspace.can_evict() {
        note_used_memory(&mut server.ctx());
    }
    server.keyspace.tidy_policies(TIDY_PER_CYCLE);
    server.keyspace.sweep_labels(TIDY_PER_CYCLE);
}

/// Checks the limit periodically, because the dataset can also grow without a command that checks it.
pub(crate) fn check_memory_limit(server: &mut ServerState) {
    if server.cron.visits_databases() {
        tidy_databases(server);
    }

    if server.config.memory.maxmemory.bytes == 0 {
        return;
    }
    let dispatcher = server.own_dispatcher();
    let eviction = dispatcher.eviction;
    let mut ctx = dispatcher.ctx;
    let excess = ctx.excess_memory();
    if excess == 0 {
        eviction.note_below_limit(&mut ctx);
    } else if ctx.keyspace.can_evict() {
        eviction.note_over_limit(&mut ctx, excess.max(eviction.last_excess_bytes));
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

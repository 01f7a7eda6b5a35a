//! Active expiry (`activeExpireCycle` in Redis): removes keys and elements whose TTL has run out, and that no command accesses.
//!
//! With `expiry-cycle ordered`, an index by expire time knows which keys are due. Every iteration removes some of
//! them in a time slice (`server_state::slice`), whose minimum `active-expire-effort` multiplies.
//! While any key is due, the event loop does not sleep. With `sampled`, `hz` times a second, 20 random keys
//! of each database are checked, and 20 more while over a quarter of them were due, for at most a quarter of
//! the time.

use crate::ctx::ServerCtx;
use crate::dispatch::runs_queue;
use crate::persistence::PersistenceState;
use crate::pubsub::pass_on_changes;
use crate::replication::Replication;
use crate::server_state::{ServerState, Share, TimeSlice, cron_period};
use crate::stats::{Counter, Job, Stats};
use dovetail_base::DbIndex;
use dovetail_command::CommandId;
use dovetail_command::keys::keys_of;
use dovetail_config::ExpiryCycle;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::keyspace::expire::Sampled;
use dovetail_resp::Args;

/// The budget of steps through the expiry index for each key that is to be removed.
const STEPS_PER_KEY: u32 = 16;
/// Keys that are removed between two readings of the monotonic clock.
const BATCH_KEYS: u32 = 16;
/// The same for work that may take milliseconds.
const LONG_BATCH_KEYS: u32 = 256;
/// Random keys that are checked in one round of sampling.
const DRAWN_KEYS: u32 = 20;
/// Sampling does another round if more than one in this many sampled keys had expired.
const STALE_SHARE: u32 = 4;
/// The percentage of the time that sampling may take with `active-expire-effort 1`.
const SAMPLING_PERCENT: u64 = 25;
/// Each further point of `active-expire-effort` adds this many percent to the time that sampling may take.
const EFFORT_PERCENT: u64 = 2;
/// Random keys that are checked in a cycle to estimate the average time to live.
const TTL_SAMPLES: u32 = 4;
/// A cycle samples this many databases, so that its cost does not grow with their number.
const SAMPLED_DATABASES: usize = 16;
/// In a cycle, this many streams are checked for expired idempotent ids, or this many ids are freed.
const IDEMPOTENT_STEPS: u32 = 1024;

/// Active expiry, and what it remembers between iterations.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    /// The unix time in milliseconds when keys were last checked.
    checked_ms: u64,
    /// More keys are due than the last slice could remove.
    has_more_due: bool,
    /// Whether the last slice has ended early. If no key is due, it has left outdated items in an index.
    was_cut_short: bool,
    /// The database that is checked first next time.
    from: usize,
    /// The database whose times to live are sampled first in the next cycle.
    next_sampled: usize,
}

/// The databases that a slice of active expiry visits.
#[derive(Clone, Copy, Debug)]
enum Visited {
    /// Those in which something may have expired.
    Due,
    /// Also those whose indexes may only have outdated items to drop.
    WithExpireTimes,
    All,
}

impl Expiry {
    /// Whether expired keys are left over from the last slice, so that another iteration is needed at once.
    pub(crate) fn has_work(&self) -> bool {
        self.has_more_due
    }

    /// Removes some expired keys at the end of an iteration, if `expiry-cycle` is `ordered`. A writable replica removes
    /// only keys that its own clients have written.
    #[inline]
    pub(crate) fn tick(&mut self, server: &mut ServerState) {
        let now_ms = server.now.unix_ms();
        if now_ms == self.checked_ms && !self.has_more_due {
            return;
        }
        self.checked_ms = now_ms;
        let had_more_due = std::mem::take(&mut self.has_more_due);

        if is_active_expiry_on(server) && server.config.memory.expiry_cycle == ExpiryCycle::Ordered
        {
            if self.was_cut_short && !had_more_due {
                self.run_expiry(server, Visited::WithExpireTimes);
            } else if server.keyspace.may_be_due() {
                self.run_expiry(server, Visited::Due);
            }
            return;
        }

        if server.keyspace.active_expire
            && server.replication.is_replica()
            && !server.is_loading()
            && !server.clients.is_paused()
        {
            server.keyspace.expire_own_keys();
            tell_modules(server);
        }
    }

    /// Removes some expired keys `hz` times a second, with either value of `expiry-cycle`.
    pub(crate) fn on_cron(&mut self, server: &mut ServerState) {
        report_slow_removals(server);
        if server.is_loading() {
            return;
        }
        self.sample_ttls(server);
        // This is no change to propagate, so replicas do it too.
        if server.cron.visits_databases() {
            server.keyspace.forget_idempotent_ids(IDEMPOTENT_STEPS);
        }

        if !is_active_expiry_on(server) {
            return;
        }
        // With `ordered` this also removes index entries of deleted keys, even if no key is due.
        if server.cron.visits_databases() && !self.has_more_due {
            self.run_expiry(server, Visited::All);
        } else if server.config.memory.expiry_cycle == ExpiryCycle::Sampled {
            self.run_expiry(server, Visited::WithExpireTimes);
        }
    }

    /// Updates the average time to live of the next few databases.
    fn sample_ttls(&mut self, server: &mut ServerState) {
        let next = databases(server).skip(self.next_sampled);
        for index in next.take(SAMPLED_DATABASES) {
            for _ in 0..TTL_SAMPLES {
                let random = server.rng.bits();
                server.keyspace.sample_ttl(index, random);
            }
        }

        self.next_sampled += SAMPLED_DATABASES;
        if self.next_sampled >= server.keyspace.count() {
            self.next_sampled = 0;
        }
    }

    /// Runs a slice of the configured cycle and measures its time for the statistics and the latency monitor.
    fn run_expiry(&mut self, server: &mut ServerState, visited: Visited) {
        debug_assert!(
            !server.clients.is_paused(),
            "a key expires that a paused client must still find"
        );

        self.was_cut_short = false;

        let mut share = Share::of(Job::Expiry);
        share.quiet_nanos *= u64::from(effort(server));

        let mut slice = TimeSlice::with_share(server, Job::Expiry, share);
        let dbs = self.in_turn(server, visited);
        server.keyspace.begin_removing_expired();
        match server.config.memory.expiry_cycle {
            // The ordered cycle stops when its slice is used up. The sampled one sets its own
            // deadline.
            ExpiryCycle::Ordered => self.expire_ordered(server, &dbs, &mut slice),
            ExpiryCycle::Sampled => self.expire_sampled(server, &dbs, slice.begun()),
        }

        server.keyspace.end_removing_expired();
        let taken = slice.finish(server);
        server
            .stats
            .note_latency("expire-cycle", taken / 1000, server.now);
    }

    /// The databases to visit, beginning with the one that is next in turn.
    fn in_turn(&self, server: &ServerState, visited: Visited) -> Vec<DbIndex> {
        let mut dbs: Vec<DbIndex> = match visited {
            Visited::Due => server.keyspace.due_databases(DbIndex(0)).collect(),
            Visited::WithExpireTimes => server.keyspace.databases_with_expire_times().collect(),
            Visited::All => databases(server).collect(),
        };
        let passed = dbs.partition_point(|db| db.index() < self.from);
        dbs.rotate_left(passed);
        dbs
    }

    /// Removes expired keys and elements in the order of their expire times, database by database, until
    /// none is left or the slice is used up.
    fn expire_ordered(&mut self, server: &mut ServerState, dbs: &[DbIndex], slice: &mut TimeSlice) {
        let is_urgent = server.keyspace.may_be_due();
        'slice: for &index in dbs {
            loop {
                let mut steps = STEPS_PER_KEY * BATCH_KEYS;
                server.keyspace.expire_due(index, &mut steps);
                server.keyspace.expire_elements(index, &mut steps);
                tell_modules(server);

                // Steps are left over only if nothing more is due in this database.
                if steps > 0 {
                    break;
                }
                // Steps that only drop outdated items from the index are not urgent, and get no more than one batch.
                if !slice.goes_on() || !is_urgent {
                    // Begin with the next database next time, so that this one does not starve the others.
                    self.from = index.index() + 1;
                    self.was_cut_short = true;
                    self.has_more_due = server.keyspace.may_be_due();
                    break 'slice;
                }
            }
        }

        server
            .stats
            .add(Counter::ExpireTimeCapReached, u64::from(self.has_more_due));
    }

    /// The cycle of Redis: samples keys with a TTL and removes the expired ones. It stays with a database
    /// while a large share of the sample has expired and time is left.
    /// `begun` is the time at which the cycle began, in nanoseconds of the monotonic clock.
    fn expire_sampled(&mut self, server: &mut ServerState, dbs: &[DbIndex], begun: u64) {
        // Each point of `active-expire-effort` above 1 adds to the share of the cron period.
        let effort = u64::from(effort(server)) - 1;
        let percent = SAMPLING_PERCENT + EFFORT_PERCENT * effort;
        let period_ns = cron_period(&server.config).0 * 1000;
        let budget_ns = period_ns * percent / 100;

        // Expired elements get at most half of the time; the rest is for expired keys.
        self.expire_elements_in_order(server, dbs, begun + budget_ns / 2);
        let deadline_ns = begun + budget_ns;
        let mut total_sampled = 0;
        let mut total_expired = 0;

        for &index in dbs {
            loop {
                let (sampled, expired) = draw_keys(server, index);
                total_sampled += sampled;
                total_expired += expired;

                if (server.clock_ns)() >= deadline_ns && expired > 0 {
                    server.stats.add(Counter::ExpireTimeCapReached, 1);
                    self.from = index.index() + 1;
                    end_sampling(&mut server.stats, total_sampled, total_expired);
                    return;
                }
                // Go to the next database if at most one in `STALE_SHARE` sampled keys had expired.
                if expired * STALE_SHARE <= sampled {
                    break;
                }
            }
        }
        end_sampling(&mut server.stats, total_sampled, total_expired);
    }

    /// Removes expired elements of values until none is left, or the monotonic clock reaches `ends`. Elements expire in
    /// the order of their expire times even if keys are sampled.
    fn expire_elements_in_order(&mut self, server: &mut ServerState, dbs: &[DbIndex], ends: u64) {
        for &index in dbs {
            loop {
                let mut steps = STEPS_PER_KEY * LONG_BATCH_KEYS;
                server.keyspace.expire_elements(index, &mut steps);
                tell_modules(server);
                if steps > 0 {
                    break;
                }
                if (server.clock_ns)() >= ends {
                    // Begin with the next database next time, so that this one does not starve the others.
                    self.from = index.index() + 1;
                    server.stats.add(Counter::ExpireTimeCapReached, 1);
                    return;
                }
            }
        }
    }
}

/// Finds expired keys when memory is full, so that they make room before any live key does. It uses the index by expire
/// time with either value of `expiry-cycle`.
#[derive(Debug, Default)]
pub(crate) struct ExpiredKeys {
    /// The search is for what has expired up to this unix time. Nothing more expires until the next millisecond, so writes
    /// share one pass over the databases.
    due_ms: u64,
    /// The databases before this one have nothing left to remove.
    db: DbIndex,
}

impl ExpiredKeys {
    /// The first database that may have something to remove. `None` while active expiry must not run.
    pub(crate) fn next_database(&mut self, ctx: &ServerCtx<'_>) -> Option<DbIndex> {
        let keyspace = &*ctx.keyspace;
        if !may_expire_actively(keyspace, ctx.server.persistence) {
            return None;
        }
        if self.due_ms != keyspace.last_past_ms() {
            self.due_ms = keyspace.last_past_ms();
            self.db = DbIndex(0);
        }

        self.db = keyspace.due_databases(self.db).next()?;
        Some(self.db)
    }

    /// Removes one expired key or element, or gets closer to it in the index. Returns false if there is none.
    pub(crate) fn remove_next(&mut self, ctx: &mut ServerCtx<'_>) -> bool {
        let Some(db) = self.next_database(ctx) else {
            return false;
        };

        let mut steps = STEPS_PER_KEY;
        ctx.keyspace.begin_removing_expired();
        ctx.keyspace.expire_due(db, &mut steps);
        // To remove an element of a cold value, that value would be fetched, which takes memory instead of freeing it.
        if ctx.keyspace.tier().is_none() {
            ctx.keyspace.expire_elements(db, &mut steps);
        }
        ctx.keyspace.end_removing_expired();
        if ctx.keyspace.has_changes() {
            pass_on_changes(ctx);
        }

        // Steps are left over only if nothing more is due in this database.
        if steps > 0 {
            self.db.0 += 1;
        }
        true
    }
}

/// Removes all that has expired, however long that takes. Under `expiry-cycle sampled`, keys are left to the samples, so
/// only elements are removed.
pub(crate) fn remove_all_due(server: &mut ServerState) {
    if !is_active_expiry_on(server) {
        return;
    }

    server.keyspace.begin_removing_expired();
    for index in databases(server) {
        // Steps are left over only if nothing more is due in this database.
        let mut steps = 0;
        while steps == 0 {
            steps = STEPS_PER_KEY * LONG_BATCH_KEYS;
            if server.config.memory.expiry_cycle == ExpiryCycle::Ordered {
                server.keyspace.expire_due(index, &mut steps);
            }
            server.keyspace.expire_elements(index, &mut steps);
            tell_modules(server);
        }
    }
    server.keyspace.end_removing_expired();
}

/// Removes what has expired in the keys of a command, so that it need not wait for active expiry.
/// This is for the mode in which no reply may depend on an expiry that replicas do not learn of.
/// Nothing expires while the data must not change: while clients are paused, or while this server
/// is a nominee (a new primary that no majority has confirmed yet).
pub(crate) fn expire_keys_of(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>) {
    if ctx.server.clients.is_paused() || ctx.server.replication.is_nominee() {
        return;
    }
    let Ok(keys) = keys_of(ctx.commands.row(command).spec, args) else {
        return;
    };

    // A watched key must abort the transaction, and not disappear inside of it.
    ctx.keyspace.begin_removing_expired();
    if runs_queue(ctx, command)
        && let Some(session) = ctx.server.clients.session(ctx.conn)
    {
        for watched in session.transaction().watched() {
            let key = ctx.keyspace.key(&watched.key);
            ctx.keyspace
                .expire_before_command(watched.db, &key, &mut std::iter::empty());
        }
    }

    for key_arg in keys {
        let key = ctx.keyspace.key(args.get(key_arg.index));
        ctx.keyspace
            .expire_before_command(ctx.db, &key, &mut args.iter_from(1));
    }

    ctx.keyspace.end_removing_expired();
    if ctx.keyspace.has_changes() {
        pass_on_changes(ctx);
    }
}

/// Passes removed keys on at once if the state of a module follows them: its work then counts for the slice.
fn tell_modules(server: &mut ServerState) {
    if server.keyspace.has_changes() && server.keyspace.is_followed() {
        pass_on_changes(&mut server.ctx());
    }
}

/// Tells the latency monitor how long it took to destroy the largest value of an expired or evicted key since
/// the last cycle. While the monitor is off, nothing is measured.
fn report_slow_removals(server: &mut ServerState) {
    let clock_ns = (server.stats.latency().threshold_ms() > 0).then_some(server.clock_ns);
    let slowest = server.keyspace.time_removals(clock_ns);
    server
        .stats
        .note_latency("expire-del", slowest.expired_ns / 1000, server.now);
    server
        .stats
        .note_latency("eviction-del", slowest.evicted_ns / 1000, server.now);
}

/// Whether expired keys are removed actively. Not on a replica: its primary sends a DEL for each.
fn is_active_expiry_on(server: &ServerState) -> bool {
    may_expire_actively(&server.keyspace, &server.persistence)
}

fn may_expire_actively(keyspace: &Keyspace, persistence: &PersistenceState) -> bool {
    keyspace.active_expire && !persistence.is_loading() && !keyspace.keeps_expired
}

fn databases(server: &ServerState) -> impl Iterator<Item = DbIndex> + use<> {
    let count = u32::try_from(server.keyspace.count()).unwrap_or(u32::MAX);
    (0..count).map(DbIndex)
}

fn effort(server: &ServerState) -> u32 {
    server.config.memory.active_expire_effort.clamp(1, 10)
}

/// Checks some random keys of a database. Returns how many it has checked, and how many had expired.
fn draw_keys(server: &mut ServerState, index: DbIndex) -> (u32, u32) {
    let mut looked = 0;
    let mut stale = 0;
    while looked < DRAWN_KEYS {
        let random = server.rng.bits();
        match server.keyspace.expire_sampled(index, random) {
            Sampled::Nothing => break,
            Sampled::Alive => {}
            Sampled::Expired => stale += 1,
        }
        looked += 1;
    }
    tell_modules(server);
    debug_assert!(stale <= looked, "{stale} of {looked} keys were due");
    (looked, stale)
}

fn end_sampling(stats: &mut Stats, looked: u32, stale: u32) {
    let share = if looked == 0 {
        0.0
    } else {
        f64::from(stale) / f64::from(looked)
    };
    stats.note_stale_share(share);
}

/// Tells the keyspace whether this server removes expired keys itself. Call it after a change of role or
/// configuration.
pub(crate) fn update_expiry(ctx: &mut ServerCtx<'_>) {
    ctx.keyspace.keeps_expired = ctx.keeps_expired();
    let has_own_keys =
        ctx.server.replication.is_replica() && !ctx.config.replication.replica_read_only;
    ctx.keyspace.note_own_expire_times(has_own_keys);
    let is_by_removal = expires_by_removal(ctx.server.replication);
    ctx.keyspace.set_expiry_by_removal(is_by_removal);
}

/// Whether no reply may depend on an expiry that the replicas do not learn of.
fn expires_by_removal(replication: &Replication) -> bool {
    replication.is_linearizable() && !replication.is_replica()
}

/// Applies the configuration to the databases: encodings, eviction policy, notifications, and whether keys expire.
pub(crate) fn follow_config(ctx: &mut ServerCtx<'_>) {
    ctx.keyspace
        .set_notify(ctx.config.observe.notify_keyspace_events);
    crate::evict::note_used_memory(ctx);
    ctx.keyspace.configure(ctx.config);
    update_expiry(ctx);
}

/// Asserts that expired keys are kept exactly when they must be: on a replica, while
/// clients are paused, and during an import.
pub(crate) fn check(server: &ServerState) {
    let is_importing =
        server.config.replication.import_mode || server.migrations.has_arriving_keys();
    assert_eq!(
        server.keyspace.keeps_expired,
        server.clients.is_paused()
            || server.replication.is_replica()
            || server.replication.is_nominee()
            || is_importing,
        "whether expired keys stay"
    );
    assert!(
        server.keyspace.expires_by_removal() || !server.replication.is_confirmed_primary(),
        "a linearizable primary hides expired keys"
    );
}

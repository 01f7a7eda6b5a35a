//! Brings the cold values that a command needs into memory, before the command runs.
//!
//! The request of a client waits while the store reads its values, and other clients are served. Then it runs from its
//! beginning, and may find that another value has become cold. After a few such waits, and for commands that cannot
//! wait (those of scripts, for example), the values are read at once while all clients wait.
//! A script or a transaction may need only some of its keys, and never all at once. So it waits for a [`Share`] of
//! `maxmemory` at most, and each of its commands fetches the rest that it needs.
//! Invariant: nothing is spilled between the last check of a command's keys and its handler.

use super::pages;
use super::strings::check_joined_strings;
use crate::client::Awaited;
use crate::ctx::{Caller as _, ServerCtx};
use crate::dispatch::{commands_of_exec, runs_queue};
use crate::evict::{Eviction, note_time};
use crate::scripting::QueuePrefetch;
use crate::server_state::ServerState;
use crate::stats::Job;
use dovetail_base::{ConnId, DbIndex, Micros};
use dovetail_command::cold::{make_hot, unreadable};
use dovetail_command::keys::{find_key, resolved_flags};
use dovetail_command::options::db_index;
use dovetail_command::spec::Traits;
use dovetail_command::table::Row;
use dovetail_command::{CmdError, CommandId, Group, KeyFlags};
use dovetail_dataset::keyspace::cold::{Share, Tier, TieredKeyspace, paged_value};
use dovetail_dataset::keyspace::{Key, Lane};
use dovetail_resp::Args;
use dovetail_seam::cold::{ColdError, Handle, Refusal};
use dovetail_seam::log_event;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

/// A request starts reads and waits for them at most this many times.
const WAITS_MAX: u8 = 3;
/// No reads are started for later requests of a pipeline while this many are running.
const READS_AHEAD_MAX: usize = 1024;
/// The cold values of one command may take half of `maxmemory`, or this many bytes if that is more.
const DEMAND_BYTES_MIN: u64 = 4 << 20;
/// With `tiered-spill-all`, a collection with more elements is spilled at the end of the iteration, not before each command.
const SPILLED_ELEMENTS_MAX: usize = 200;
/// The shortest time between two lines in the server's log about failed reads.
const LOG_PAUSE: Micros = Micros::from_secs(1);

/// Says whether the request of a client can run now.
#[derive(Debug)]
pub(crate) enum Values {
    /// All values that it needs are hot.
    Hot,
    /// The request must wait for [`Awaited::Store`].
    Awaited,
    /// A value cannot be read, or the values do not fit into memory together. This is the reply.
    Unreadable(CmdError),
}

/// The reads that one attempt of a request needs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reads {
    /// The read that the request waits for. `None` if it has everything that it needs.
    pub(super) last: Option<Handle>,
    /// Whether this wait counts towards [`WAITS_MAX`], which keeps a request from starving when its
    /// values are spilled again as fast as they are read.
    pub(super) counts_as_attempt: bool,
}

/// The clients that wait for the store, apart from those that the tier lists with their reads.
#[derive(Debug, Default)]
pub(crate) struct Fetching {
    /// The clients whose request needs memory, and that wait until the store takes values again.
    writers: VecDeque<ConnId>,
    /// The reads that have failed in this iteration.
    failures: Vec<(Handle, ColdError)>,
    /// The earliest time for the next line in the server's log about a failed read.
    next_log: Micros,
    /// Set while scripts need cold values.
    queue_prefetch: Option<Box<QueuePrefetch>>,
}

impl Fetching {
    /// Starts to fetch the cold values of a client's request; for EXEC, also some of the queued commands. Call it
    /// after the check of `maxmemory`, and only if there is a tier.
    #[inline]
    pub(crate) fn ask(
        &mut self,
        ctx: &mut ServerCtx<'_>,
        eviction: &mut Eviction,
        command: CommandId,
        args: &Args<'_>,
    ) -> Values {
        let is_plain = !ctx.config.tiered.spill_all && !eviction.waits_for_store();

        // Most requests have one key, whose value is hot.
        if is_plain
            && let key_index @ 1.. = usize::from(ctx.commands.row(command).only_key)
            && let key = ctx.key(args.get(key_index))
            && let store = ctx.keyspace.peek_db(ctx.db).store()
            && !store
                .find(key.hash, key.bytes)
                .is_some_and(|entry| entry.is_cold() || paged_value(entry).is_some())
        {
            ctx.server.stats.tiered_mut().begin_request(true);
            return Values::Hot;
        }

        self.ask_for_all(ctx, eviction, command, args)
    }

    /// The general case of [`Self::ask`]: several keys, cold values, or memory that is full.
    /// Returns whether the values are in memory (hot), must be awaited from disk, or cannot be
    /// read.
    #[inline(never)]
    fn ask_for_all(
        &mut self,
        ctx: &mut ServerCtx<'_>,
        eviction: &mut Eviction,
        command: CommandId,
        args: &Args<'_>,
    ) -> Values {
        let Some(tier) = ctx.keyspace.tier().map(Rc::clone) else {
            return Values::Hot;
        };

        // Memory is full and the disk is behind, so this write waits until values can be spilled again.
        if eviction.end_wait_for_store() {
            self.queue_writer(ctx);
            return Values::Awaited;
        }

        // A request waits at most `WAITS_MAX` times, so that it cannot starve when its values are
        // spilled again.
        let waits = ctx.session().cold_waits();

        // `spill_all` is a test setting that moves every value to disk.
        if ctx.config.tiered.spill_all && waits == 0 {
            spill_keys(ctx, command, args);
        }

        let may_wait = waits < WAITS_MAX;
        let reads = match self.start_reads(ctx, &tier, command, args, may_wait) {
            Ok(reads) => reads,
            Err(error) => return Values::Unreadable(error),
        };
        // Count one miss for a request, however often it waits.
        if reads.counts_as_attempt && waits == 0 {
            ctx.server.stats.tiered_mut().misses += 1;
        }

        if may_wait && let Some(handle) = reads.last {
            tier.wait_for(handle, ctx.conn);
            let stats = ctx.server.stats.tiered_mut();
            stats.readers.begin(ctx.now.monotonic);
            ctx.session().note_cold_wait(reads.counts_as_attempt);
            return Values::Awaited;
        }

        // The request runs now. Values that are still cold are read while all clients wait.
        tier.end_gathering(ctx.conn);
        let has_keys = !ctx.commands.row(command).spec.keys.is_empty() || runs_queue(ctx, command);
        ctx.server.stats.tiered_mut().begin_request(has_keys);
        let fetched = match reads.last {
            Some(_) => fetch_now(ctx, eviction, command, args),
            // A request that may not wait has not asked for its pages yet.
            None if !may_wait && tier.has_pages() => pages::read_now(ctx, &tier, command, args),
            None => Ok(()),
        };
        match fetched {
            Ok(()) => Values::Hot,
            Err(error) => Values::Unreadable(error),
        }
    }

    /// Starts to read the cold (on-disk) values and pages of a request, if it `may_wait`. The
    /// result has the last read that the request needs, and says whether the wait counts towards
    /// `WAITS_MAX`.
    ///
    /// # Errors
    /// When a value cannot be read, or the values do not fit into memory together.
    fn start_reads(
        &self,
        ctx: &mut ServerCtx<'_>,
        tier: &Tier,
        command: CommandId,
        args: &Args<'_>,
        may_wait: bool,
    ) -> Result<Reads, CmdError> {
        let needed = needed_values(ctx, command, args)?;
        let mut reads = Reads::default();
        if may_wait && tier.has_pages() {
            reads = pages::start_reads(ctx, tier, command, args)?;
        }

        let mut failure = None;
        let mut fetch = |db, key: &[u8], handle| {
            if let Some((_, error)) = self.failures.iter().find(|(failed, _)| *failed == handle) {
                failure = Some(unreadable(key, error));
            } else if may_wait {
                reads.counts_as_attempt |= tier.start_fetch(db, handle);
            }
            reads.last = Some(handle);
        };
        for (key_index, handle) in needed {
            fetch(ctx.db, args.get(key_index), handle);
        }

        // A script or a transaction may not need all its keys, so it fetches only a share in advance.
        let mut share = Share::default();
        each_cold_of_unit(ctx, command, args, &mut |db, key, handle| {
            if share.try_add(tier, handle) {
                fetch(db, key.bytes, handle);
            }
        });

        match failure {
            Some(error) => Err(error),
            None => Ok(reads),
        }
    }

    /// Makes the values hot whose reads have ended, and wakes the clients that have waited for them.
    #[inline]
    pub(crate) fn wake_readers(server: &mut ServerState) {
        let fetching = &mut server.fetching;
        let mut ready = Vec::new();
        fetching.failures.clear();

        let Some(mut tiering) = TieredKeyspace::of(&mut server.keyspace) else {
            return;
        };

        tiering.finish_fetches(&mut ready, &mut fetching.failures);
        let counts = server.stats.tiered_mut();
        let now = server.now.monotonic;
        counts.readers.end(ready.len(), now);

        if let Some((_, error)) = fetching.failures.first()
            && server.now.monotonic >= fetching.next_log
        {
            fetching.next_log = server.now.monotonic.plus(LOG_PAUSE);
            let line = format!("Can't read a cold value: {error}. Check the disk. {REMEDY}");
            server.host.log(log_event::TIERED_READ_FAILED, &line);
        }

        for conn in ready {
            server.clients.wake(conn, Awaited::Store);
        }
    }

    /// Queues the running request until the store takes values again. The caller must postpone it.
    pub(crate) fn queue_writer(&mut self, ctx: &mut ServerCtx<'_>) {
        self.writers.push_back(ctx.conn);
        let stats = ctx.server.stats.tiered_mut();
        stats.writers.begin(ctx.now.monotonic);
    }

    /// Wakes the first client that waits for memory, if its request can run again, and returns it. It may have disconnected.
    pub(crate) fn wake_writer(server: &mut ServerState) -> Option<ConnId> {
        // Writers do not need the store any more after keys were deleted, or `maxmemory` was raised.
        let may_resume = server.fetching.can_resume_writers(server.keyspace.tier())
            || server.ctx().excess_memory() == 0;
        if !may_resume {
            return None;
        }

        let conn = server.fetching.writers.pop_front()?;
        let now = server.now.monotonic;
        server.stats.tiered_mut().writers.end(1, now);
        server.clients.wake(conn, Awaited::Store);
        Some(conn)
    }

    /// The state of reading ahead for scripts.
    #[inline]
    pub(crate) const fn queue_prefetch(&mut self) -> &mut Option<Box<QueuePrefetch>> {
        &mut self.queue_prefetch
    }

    /// The number of clients that wait for memory.
    pub(crate) fn writers(&self) -> usize {
        self.writers.len()
    }

    /// Whether clients wait for memory.
    pub(crate) fn has_writers(&self) -> bool {
        !self.writers.is_empty()
    }

    /// Whether clients wait until the store takes values again, and it no longer asks them to wait.
    pub(super) fn can_resume_writers(&self, tier: Option<&Rc<Tier>>) -> bool {
        self.has_writers() && tier.is_some_and(|tier| tier.refusal() != Some(Refusal::Busy))
    }

    /// The clients that the store will wake. Some may have disconnected.
    pub(crate) fn waiting_clients(server: &ServerState) -> BTreeSet<ConnId> {
        let readers = server.keyspace.tier().map(|tier| tier.waiting_clients());
        let all = readers.iter().flatten().chain(&server.fetching.writers);
        all.copied().collect()
    }
}

const REMEDY: &str =
    "If the server uses persistence or replication, a restart or a failover restores the value";

/// Keeps memory within `maxmemory` by spilling, and makes the values of one command hot while all clients wait. Call
/// it only if there is a tier.
///
/// # Errors
/// When a value cannot be read, or the values do not fit into memory together.
#[inline(never)]
pub(crate) fn fetch_now(
    ctx: &mut ServerCtx<'_>,
    eviction: &mut Eviction,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    eviction.spill_excess(ctx);
    // `spill_all` is a test setting that moves every value to disk.
    if ctx.config.tiered.spill_all {
        spill_keys(ctx, command, args);
    }

    // `demand` adds up the memory of the values, and fails if they do not fit together. Measure it:
    // a decoded collection may take several times the bytes that it has in the store.
    let mut demand = Demand::default();
    for (key_index, _) in needed_values(ctx, command, args)? {
        let begun = (ctx.clock_ns)();
        let used = ctx.host.used_memory();
        let fetched = make_hot(ctx, args.get(key_index));
        let nanos = note_time(ctx, Job::BlockingRead, "tiered-blocking-read", begun);
        ctx.server.stats.tiered_mut().add_blocking_read(nanos);
        fetched?;
        let bytes = ctx.host.used_memory().saturating_sub(used);
        demand.add(ctx, bytes)?;
    }

    if let Some(tier) = ctx.keyspace.tier().filter(|tier| tier.has_pages()).cloned() {
        pages::read_now(ctx, &tier, command, args)?;
    }
    Ok(())
}

/// The memory for the cold values of one command. The largest does not count, so that any single value can be used.
#[derive(Debug, Default)]
struct Demand {
    largest: u64,
    others: u64,
}

impl Demand {
    /// Adds a value.
    ///
    /// # Errors
    /// When the values take too much of `maxmemory`. A change that was accepted once is never refused.
    fn add(&mut self, ctx: &ServerCtx<'_>, bytes: u64) -> Result<(), CmdError> {
        self.others += bytes.min(self.largest);
        self.largest = bytes.max(self.largest);
        let limit = ctx.config.memory.maxmemory.bytes;
        if limit == 0 || self.others <= (limit / 2).max(DEMAND_BYTES_MIN) || ctx.replays_records() {
            return Ok(());
        }
        Err(CmdError::fixed(
            "OOM the cold values of this command need more than half of 'maxmemory'. Use fewer keys at a time",
        ))
    }
}

/// The cold values that must be hot for the handler of a command, each with the index of its key among the arguments.
///
/// # Errors
/// When they do not fit into memory together.
fn needed_values(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Result<Vec<(usize, Handle)>, CmdError> {
    check_joined_strings(ctx, command, args)?;

    let mut needed = Vec::new();
    // The commands of a script fetch their own values.
    if !is_script(ctx, command) {
        each_cold(ctx, ctx.db, command, args, &mut |key_index, _, handle| {
            needed.push((key_index, handle));
        });
    }

    if needed.len() > 1
        && let Some(tier) = ctx.keyspace.tier()
    {
        // A key may be named more than once.
        needed.sort_by_key(|(key_index, handle)| (*handle, *key_index));
        needed.dedup_by_key(|(_, handle)| *handle);
        needed.sort();
        let mut demand = Demand::default();
        for (_, handle) in &needed {
            demand.add(ctx, tier.value_bytes(*handle))?;
        }
    }
    Ok(needed)
}

fn is_script(ctx: &ServerCtx<'_>, command: CommandId) -> bool {
    ctx.commands.row(command).spec.group == Group::Scripting
}

/// Starts to fetch the cold values of a request that will run soon, so that the reads of a pipeline overlap.
pub(crate) fn fetch_ahead(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>) {
    if let Some(tier) = ctx.keyspace.tier().cloned()
        && tier.pending_reads() < READS_AHEAD_MAX
        && ctx.commands.row(command).spec.accepts(args)
    {
        let mut has_started = pages::read_ahead(ctx, &tier, ctx.db, command, args).has_started;
        each_cold(ctx, ctx.db, command, args, &mut |_, _, handle| {
            has_started |= tier.fetch_ahead(ctx.db, handle);
        });
        ctx.server.stats.tiered_mut().misses += u64::from(has_started);
    }
}

/// Calls `visit` with the database, key and handle of each cold value that a script or a
/// transaction may need: those of the script's declared keys, or of the commands that EXEC runs.
fn each_cold_of_unit(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
    visit: &mut dyn FnMut(DbIndex, &Key<'_>, Handle),
) {
    let mut db = ctx.db;
    if is_script(ctx, command) {
        each_cold(ctx, db, command, args, &mut |_, key, handle| {
            visit(db, key, handle)
        });
    }

    for queued in commands_of_exec(ctx, command) {
        let spec = ctx.commands.row(queued.command).spec;
        let args = queued.args;
        if spec.traits.intersects(Traits::SELECTS_DATABASE) {
            db = db_index(ctx, args.get(1)).unwrap_or(db);
        }
        each_cold(ctx, db, queued.command, &args, &mut |_, key, handle| {
            visit(db, key, handle)
        });
    }
}

/// Calls `visit` for each cold value in `db` that one command needs, with the index of its key among the arguments.
pub(super) fn each_cold(
    ctx: &ServerCtx<'_>,
    db: DbIndex,
    command: CommandId,
    args: &Args<'_>,
    visit: &mut dyn FnMut(usize, &Key<'_>, Handle),
) {
    let row = ctx.commands.row(command);
    let db = ctx.keyspace.peek_db(db);
    let spec = row.spec;
    if db.store().cold_counts().cold == 0 || spec.traits.intersects(Traits::IGNORES_VALUES) {
        return;
    }

    // With an invalid number of keys, the command replies with an error before it looks at any value.
    let _invalid = find_key(spec, args, |key_arg| {
        let key = ctx.keyspace.key(args.get(key_arg.index));
        if let Some(handle) = db.cold_handle(&key)
            && needs_value(row, key_arg.flags, args)
        {
            visit(key_arg.index, &key, handle);
        }
        // Go on to the next key.
        false
    });
}

/// Whether a command looks at the value of a key that has these flags, instead of only replacing or removing it.
pub(super) fn needs_value(row: &Row, flags: KeyFlags, args: &Args<'_>) -> bool {
    let flags = resolved_flags(row.spec, flags, args);
    let discards = match row.module {
        // The flags of a module's command do not tell: BF.LOADCHUNK adds to the value that it says it overwrites.
        Some(_) => KeyFlags::NOT_KEY,
        None => KeyFlags::OW.union(KeyFlags::RM).union(KeyFlags::NOT_KEY),
    };
    !flags.intersects(discards) || flags.intersects(KeyFlags::ACCESS)
}

/// For `tiered-spill-all`: spills the values of a command's keys, so that it finds them cold. Leaves long values to
/// the end of the iteration, because a test that fills one would take too long.
#[cold]
fn spill_keys(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>) {
    if ctx.keyspace.input_locks().holder(Lane::Strings).is_some() {
        return;
    }

    let _invalid = find_key(ctx.commands.row(command).spec, args, |key_arg| {
        let key = ctx.keyspace.key(args.get(key_arg.index));
        let value = ctx.keyspace.peek_db(ctx.db).large(&key);
        // Of a value that has cold pages, few are in memory.
        let is_long = value.is_some_and(|value| {
            !value.has_cold_pages()
                && (value.is_long() || value.elements() > Some(SPILLED_ELEMENTS_MAX))
        });

        if !is_long && let Some(mut tiering) = TieredKeyspace::of(ctx.keyspace) {
            tiering.spill_key(ctx.db, &key);
        }
        false
    });
}

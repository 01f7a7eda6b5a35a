//! The hook of the cold store: starts its reads and writes, and logs its failures.

use crate::before_sleep::{Due, Trigger};
use crate::ctx::ServerCtx;
use crate::persistence::{erase_slice, write_back_slice};
use crate::server_state::ServerState;
use crate::{AT_ONCE, NEVER};
use dovetail_base::{DbIndex, Micros};
use dovetail_config::{Changes, SetError};
use dovetail_dataset::keyspace::Lane;
use dovetail_dataset::keyspace::cold::{Spilled, TieredKeyspace};
use dovetail_seam::cold::Refusal;
use dovetail_seam::log_event;

/// With `tiered-spill-all`, each iteration looks at this many buckets of the table of each database.
const BUCKETS_PER_ITERATION: usize = 256;
/// With `tiered-spill-all`, a database whose hot values cannot be spilled is left alone for this many iterations.
const PAUSE_ITERATIONS: u8 = 16;

/// Applies CONFIG SET to the store: its codec.
pub(crate) fn apply_config(ctx: &mut ServerCtx<'_>, _changes: &Changes) -> Result<(), SetError> {
    let Some(tier) = ctx.keyspace.tier() else {
        return Ok(());
    };
    let applied = tier.store().set_compression(ctx.config.tiered.compression);
    applied.map_err(|why| SetError::refused("tiered-compression", why.to_string()))
}

/// Polls the store.
#[derive(Debug, Default)]
pub(crate) struct StoreDriver {
    /// When the store wants its next iteration; `None` if it only waits for events.
    due: Option<Micros>,
    /// Set while the store cannot write, once that is in the server's log.
    has_failed: bool,
    /// For `tiered-spill-all`: the search for hot values in each database.
    searches: Vec<Search>,
}

/// How far `tiered-spill-all` has got in one database.
#[derive(Clone, Copy, Debug, Default)]
struct Search {
    /// The cursor at which the scan continues.
    cursor: u64,
    /// The number of hot values when the scan began, unless it has spilled one since.
    hot_at_start: Option<usize>,
    /// The number of hot values after a scan that has spilled none.
    unspillable: usize,
    /// The number of iterations until the next scan, unless the number of hot values changes.
    paused_iterations: u8,
}

impl StoreDriver {
    /// Spills values, lets the store start its I/O, and logs when it fails or recovers. It runs after
    /// all other hooks that spill or fetch values.
    #[inline]
    pub(crate) fn tick(&mut self, server: &mut ServerState) {
        if server.keyspace.tier().is_none() {
            return;
        }

        let mut dispatcher = server.own_dispatcher();
        dispatcher.eviction.spill_some(&mut dispatcher.ctx);
        drop(dispatcher);
        if server.config.tiered.spill_all {
            self.spill_all(server);
        }

        self.drive_store(server);

        // The write-back runs before the writers that wait for the store, or they could postpone a
        // checkpoint forever.
        self.due = self.due.min(Some(erase_slice(server)));
        if write_back_slice(server) {
            self.due = Some(AT_ONCE);
        }
    }

    /// The part of [`Self::tick`] that moves no value: lets the store start its I/O, and logs its failures.
    pub(crate) fn drive_store(&mut self, server: &mut ServerState) {
        if let Some(tier) = server.keyspace.tier() {
            self.due = Some(tier.tick(server.now.monotonic));
            self.log_write_failure(server);
        }
    }

    /// Logs once when the store becomes unable to write, and once when it recovers.
    fn log_write_failure(&mut self, server: &mut ServerState) {
        match server.keyspace.tier().and_then(|tier| tier.refusal()) {
            Some(Refusal::Failed(error)) if !self.has_failed => {
                self.has_failed = true;
                server.stats.tiered_mut().write_failures += 1;
                let line = format!(
                    "Can't write cold values: {error}. They stay in memory, and writes are refused while \
                     memory is full. Free some space in tiered-dir, or repair its disk"
                );
                server.host.log(log_event::TIERED_WRITE_FAILED, &line);
            }
            None if self.has_failed => {
                self.has_failed = false;
                server
                    .host
                    .log(log_event::TIERED_NOTE, "Cold values can be written again");
            }
            _ => {}
        }
    }

    /// When the store or the clients that wait for it need the next iteration.
    #[inline]
    pub(crate) fn due(&self, server: &ServerState) -> Due {
        let tier = server.keyspace.tier();
        let deadline = if server.fetching.can_resume_writers(tier) {
            AT_ONCE
        } else {
            self.due.unwrap_or(NEVER)
        };
        // Reads give the store work too.
        Due::only_at(deadline).and_after(Trigger::Request, tier.is_some())
    }

    /// Spills the next hot values of all databases, unless requests still wait for some of their values.
    #[cold]
    fn spill_all(&mut self, server: &mut ServerState) {
        let is_reading = server
            .keyspace
            .tier()
            .is_some_and(|tier| tier.pending_reads() > 0);
        if is_reading
            || server
                .keyspace
                .input_locks()
                .holder(Lane::Strings)
                .is_some()
        {
            return;
        }
        self.searches
            .resize(server.keyspace.count(), Search::default());
        for (index, search) in (0..).map(DbIndex).zip(&mut self.searches) {
            search.spill_next(server, index);
        }
    }
}

impl Search {
    /// For the test setting `spill_all`: moves the values in the next hash table buckets of the
    /// database `index` to disk.
    fn spill_next(&mut self, server: &mut ServerState, index: DbIndex) {
        let store = server.keyspace.peek_db(index).store();
        let mut names = Vec::new();
        let hot = store.cold_counts().movable;
        self.paused_iterations = self.paused_iterations.saturating_sub(1);
        if hot == 0 || (hot == self.unspillable && self.paused_iterations > 0) {
            return;
        }

        if self.cursor == 0 {
            self.hot_at_start = Some(hot);
            self.paused_iterations = 0;
        }
        for _ in 0..BUCKETS_PER_ITERATION {
            self.cursor = store.scan(self.cursor, &mut |entry| {
                if !entry.is_cold() {
                    names.push(entry.key().to_vec());
                }
            });
            if self.cursor == 0 {
                break;
            }
        }

        for name in names {
            let key = server.keyspace.key(&name);
            let spilled = TieredKeyspace::of(&mut server.keyspace)
                .map(|mut tiering| tiering.spill_key(index, &key));
            if spilled != Some(Spilled::Nothing) {
                self.hot_at_start = None;
            }
        }

        // A whole scan has spilled nothing, so the remaining values must stay in memory. Pause the scans.
        if self.cursor == 0 && self.hot_at_start == Some(hot) {
            self.unspillable = hot;
            self.paused_iterations = PAUSE_ITERATIONS;
        }
    }
}

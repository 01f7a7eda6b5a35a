//! `history-retention`: lets the backend archive the AOF, and tells it in which seconds this server had the current data.
//!
//! A replica stamps changes when they arrive, and a primary that was cut off may have been replaced. A restore to such a time
//! would silently give older data, so the history must not cover it.
//! Not here: the files (`dovetail_seam::persistence::History`).

use super::REMOVAL_TIME;
use super::schedule::DueSave;
use super::state::{AofMismatch, PersistenceState, folder};
use crate::ctx::ServerCtx;
use crate::memory::snapshot_bytes;
use crate::server_state::ServerState;
use dovetail_aof::history::Catalog;
use dovetail_base::{Micros, Now};
use dovetail_config::Config;
use dovetail_seam::error::SeamError;
use dovetail_seam::persistence::{HistoryRequest, HistoryStatus, SaveKind};
use std::ops::Range;
use std::path::PathBuf;
use std::task::Poll;

/// A heartbeat of the primary, or a cycle of this server, may be this late without counting as an outage.
const TOLERANCE: Micros = Micros::from_secs(2);
/// A replica cannot see how far it is behind. After an outage it gets as long again to catch up, within these limits.
const CATCH_UP_MIN: Micros = Micros::from_secs(1);
const CATCH_UP_MAX: Micros = Micros::from_secs(60);

/// The state of a history that is switched on.
#[derive(Debug)]
pub(super) struct HistoryState {
    pub(super) status: HistoryStatus,
    span: CurrentSpan,
    transfers: RecentTransfers,
}

/// The disk space of transfer files. It includes those that were closed just now, because they are freed in the background.
#[derive(Debug, Default)]
struct RecentTransfers {
    bytes: u64,
    freed_at: Micros,
}

impl RecentTransfers {
    fn update(&mut self, open_bytes: u64, now: Micros) {
        if open_bytes >= self.bytes || now >= self.freed_at {
            self.bytes = open_bytes;
            self.freed_at = now.plus(REMOVAL_TIME);
        }
    }
}

/// The latest span of time in which this server had the current data.
#[derive(Debug)]
struct CurrentSpan {
    /// In unix seconds. It is empty while a replica catches up.
    secs: Range<u64>,
    /// Identifies the connection to the primary. An outage and a resync can fit between two cycles. `None` on a primary.
    online_since: Option<Micros>,
    /// When the data were last known to be current.
    confirmed_at: Micros,
    has_ended: bool,
}

impl CurrentSpan {
    const fn none(now: Now) -> Self {
        Self {
            secs: 0..0,
            online_since: None,
            confirmed_at: now.monotonic,
            has_ended: true,
        }
    }

    /// Notes that the data were current at the time `at`. A silence of more than `silence_max` before it was an outage.
    fn confirm(&mut self, now: Now, at: Micros, online_since: Option<Micros>, silence_max: Micros) {
        let unix_time = Micros(now.unix_us).minus(now.monotonic.minus(at));
        let silence = at.minus(self.confirmed_at);
        if self.has_ended || online_since != self.online_since || silence > silence_max {
            let catch_up = if online_since.is_some() {
                silence.clamp(CATCH_UP_MIN, CATCH_UP_MAX)
            } else {
                Micros(0)
            };
            self.secs.start = unix_time.plus(catch_up).as_secs();
        }

        self.secs.end = unix_time.as_secs();
        self.online_since = online_since;
        self.confirmed_at = at;
        self.has_ended = false;
    }

    fn update(&mut self, ctx: &ServerCtx<'_>) {
        let has_clock_gone_back = ctx.now.unix_secs() < self.secs.end;
        if has_clock_gone_back {
            self.secs = 0..0;
            self.has_ended = true;
        }

        let replication = &ctx.server.replication;
        let Some(at) = replication.last_known_current(ctx.now.monotonic) else {
            self.has_ended = true;
            return;
        };
        let silence_max = if replication.is_replica() {
            let period = ctx.config.replication.repl_ping_replica_period_secs;
            Micros::from_secs(period.into()).plus(TOLERANCE)
        } else if replication.has_stream() {
            TOLERANCE
        } else {
            // No other server can have taken over.
            crate::NEVER
        };
        self.confirm(ctx.now, at, replication.online_since(), silence_max);
    }
}

/// Lets the backend continue the history, or stops it. It runs `hz` times a second, except during a load.
pub(crate) fn keep_history(server: &mut ServerState) {
    let ctx = server.ctx();
    let history = ctx.server.persistence.history.take();
    let limits = ctx.config.persistence.history_retention.0;
    let Some(limits) = limits.filter(|_| ctx.server.persistence.aof_mismatch.is_none()) else {
        if history.is_some() {
            ctx.server
                .persistence
                .store
                .with_history(|history| history.stop_history());
        }
        return;
    };

    let dataset_bytes = snapshot_bytes(server);
    let ctx = &mut server.ctx();
    let (mut span, mut transfers) = match history {
        Some(history) => (history.span, history.transfers),
        None => (CurrentSpan::none(ctx.now), RecentTransfers::default()),
    };
    transfers.update(
        ctx.server.replication.transfer_file_bytes(dataset_bytes),
        ctx.now.monotonic,
    );
    span.update(ctx);
    // No other server can have taken writes for a lone primary, so its log has them all.
    let is_alone = !ctx.server.replication.has_stream() && !ctx.config.cluster.cluster_enabled;
    let request = HistoryRequest {
        dir: history_dir(ctx.config),
        limits,
        covers: span.secs.clone(),
        is_replica: span.online_since.is_some(),
        // While the history was off, only this directive has put timestamps into the log.
        covers_downtime: is_alone && ctx.config.persistence.aof_timestamp_enabled,
        nonce: ctx.rng.bits(),
        dataset_bytes,
        transfer_bytes: transfers.bytes,
        flushed_at: ctx.server.persistence.flushed_at,
    };

    let persistence = &*ctx.server.persistence;
    let cold_files = || {
        if persistence.is_installing() {
            return Poll::Pending;
        }
        let part = persistence.cold_files(ctx.keyspace)?;
        Poll::Ready(Ok(part.map(|part| part.files).unwrap_or_default()))
    };
    let store = &persistence.store;
    let status = store.with_history(|history| history.keep_history(ctx.now, request, &cold_files));
    let status = status.unwrap_or_else(|| HistoryStatus {
        failure: Some(SeamError::unsupported(if store.keeps_aof() {
            format!("persistence-backend {} keeps none", store.name())
        } else {
            "it needs appendonly yes".to_owned()
        })),
        ..HistoryStatus::default()
    });
    ctx.server.persistence.history = Some(HistoryState {
        status,
        span,
        transfers,
    });
}

pub(super) fn history_dir(config: &Config) -> PathBuf {
    folder(config).join(config.persistence.history_dir.to_string())
}

impl PersistenceState {
    /// The state of the history, if it is switched on.
    pub(crate) fn history_status(&self) -> Option<&HistoryStatus> {
        self.history.as_ref().map(|history| &history.status)
    }

    /// Lets the history pin the state before a flush. A replayed flush counts too, because a crash may have prevented its pin.
    pub(crate) fn note_flush(&mut self, now: Now) {
        self.flushed_at = Some(now.unix_secs());
    }

    /// Suspends the history until the next rewrite, because the changes in the AOF no longer lead to the dataset.
    pub(super) fn end_timeline(&mut self, mismatch: AofMismatch) {
        self.aof_mismatch = Some(mismatch);
        self.store.with_history(|history| history.stop_history());
    }

    /// The AOF rewrite that must start now for the history, if any.
    pub(super) fn history_base_due(&self, now: Now) -> Option<DueSave> {
        let is_due = self.history_status()?.needs_rewrite
            && !self.erasure.is_pending()
            && self.may_start_rewrite(now);
        is_due.then(|| DueSave {
            purpose: SaveKind::Base,
            why: Some(
                "Starting to rewrite the AOF, because the history needs a new base".to_owned(),
            ),
        })
    }

    /// The bases in the history directory, even if the history is switched off. The job that removes a base also
    /// removes its segments, or else raises an alert.
    pub(super) fn history_bases(&self, config: &Config) -> Vec<PathBuf> {
        let dir = history_dir(config);
        let mut names = self.disk.borrow_mut().file_names(&dir).unwrap_or_default();
        // Parsing the names of all segments would hold up the event loop.
        names.retain(|name| name.contains(".base."));
        let bases = Catalog::of(&names).bases;
        bases
            .iter()
            .map(|base| dir.join(base.to_string()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE_MAX: Micros = Micros::from_secs(12);

    fn at(secs: u64) -> Now {
        Now {
            monotonic: Micros::from_secs(secs),
            unix_us: Micros::from_secs(1000 + secs).0,
        }
    }

    #[test]
    fn a_replica_covers_neither_a_silence_nor_the_time_to_catch_up() {
        let mut span = CurrentSpan::none(at(0));
        let mut hear = |now, heard| {
            span.confirm(at(now), at(heard).monotonic, Some(Micros(0)), SILENCE_MAX);
            (span.secs.start, span.secs.end)
        };

        hear(0, 0);
        assert_eq!(hear(10, 10), (1001, 1010));
        assert_eq!(hear(24, 10), (1001, 1010));
        assert_eq!(hear(25, 25), (1040, 1025));
        hear(35, 35);
        assert_eq!(hear(45, 45), (1040, 1045));
    }

    #[test]
    fn a_new_connection_ends_the_span_even_if_no_cycle_has_seen_the_outage() {
        let mut span = CurrentSpan::none(at(0));
        for (now, online_since) in [(0, 0), (5, 0), (6, 6), (9, 6)] {
            let online_since = Some(at(online_since).monotonic);
            span.confirm(at(now), at(now).monotonic, online_since, SILENCE_MAX);
        }
        assert_eq!(span.secs, 1007..1009);
    }
}

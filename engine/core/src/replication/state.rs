//! Replication state: the replication stream, this server's replicas, and its primary if it is a replica.
//!
//! Shape: [`History`] identifies the stream, and [`Backlog`] holds its last part. A primary appends its own
//! changes to the backlog. A replica appends the bytes from its primary unchanged, so that its own replicas
//! follow the same stream. Each replica is a row of [`Replicas`].
//! Invariants: 1. the backlog keeps everything that a connected replica has not received, in memory or on disk; 2. two servers
//! with the same replication ID and offset have executed the same changes.
//! Not here: encoding changes (`dovetail_command::propagation`), snapshots (`persistence::write_dataset`), sending and receiving
//! (`primary`, `replica`).

use super::primary::disk_backlog::AofHold;
use super::primary::failover::FailoverPhase;
use super::primary::overruns::Overruns;
use super::primary::replicas::{Replica, Replicas, Stage};
use super::primary::skipped_writes::SkippedWrites;
use super::quorum::{Discovery, Election, Quorum};
use super::replica::origin::Origin;
use super::replica::own_changes::OwnChanges;
use super::replica::primary_state::PrimaryConn;
use super::replica::received_stream::Stream;
use super::restriction::ReplicationRestriction;
use super::roles::CurrentRole;
use super::stream::aof_stream::StreamWriter;
use super::stream::backlog::Backlog;
use super::stream::backlog_sizer::{BacklogSizer, bytes_for_log};
use super::stream::history::{Ancestors, History, ReplicationId};
use dovetail_seam::parameters::ParameterValues;

use dovetail_base::{ConnId, DbIndex, Micros};
use dovetail_command::propagation::ChangeBatch;
use dovetail_config::{Config, ConfigError, Unsupported};
use dovetail_quorum::Rule;
use dovetail_seam::replication::{ASYNCHRONOUS, AckPolicy, AckPolicyEntry, Boundary, OpenLink};

/// The milliseconds that `stall-guard-ms auto` stands for when replies to writes wait for replicas.
const STALL_GUARD_MS: u32 = 2000;

/// A position in a replication stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StreamPosition {
    /// The replication ID of the stream.
    pub(crate) id: ReplicationId,
    /// The replication offset: how many bytes of the stream have been executed.
    pub(crate) offset: u64,
    /// An offset after which the stream has changed no data. It is at most `offset`.
    pub(crate) last_change: u64,
    /// The selected database at this offset.
    pub(crate) db: DbIndex,
    /// The earlier replication IDs of this stream. A replica that was disconnected for long knows only one of these.
    pub(crate) ancestors: Ancestors,
    /// Whether the stored data also have changes that a replica has made on its own.
    pub(crate) has_own_changes: bool,
}

/// Counts of resyncs, for INFO.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResyncCounts {
    /// Full resyncs.
    pub(super) full: u64,
    /// Partial resyncs.
    pub(super) partial: u64,
    /// Requests for a partial resync that had to be refused.
    pub(super) refused: u64,
    /// Repairs with which this server has avoided a full resync.
    pub(super) repairs: u64,
    /// Why the last full resync was necessary.
    pub(super) last_reason: String,
}

impl ResyncCounts {
    /// Full resyncs.
    pub(crate) const fn full(&self) -> u64 {
        self.full
    }

    /// Partial resyncs.
    pub(crate) const fn partial(&self) -> u64 {
        self.partial
    }

    /// Requests for a partial resync that had to be refused.
    pub(crate) const fn refused(&self) -> u64 {
        self.refused
    }
}

/// The replication state of this server. What only one role needs is in `role`.
#[derive(Debug)]
pub(crate) struct Replication {
    pub(super) role: CurrentRole,
    /// The replication ID of the stream.
    pub(super) history: History,
    /// The earlier replication IDs of the dataset.
    pub(super) ancestors: Ancestors,
    /// When a primary of this dataset last dropped the damaged end of its AOF, in unix milliseconds. 0 if none has.
    pub(super) tail_dropped_at: u64,
    /// The last part of the stream.
    pub(super) backlog: Backlog,
    /// Whether changes are written to the backlog. This begins when a replica connects, or replies must
    /// wait for replicas.
    pub(super) is_streaming: bool,
    /// The connected replicas.
    pub(super) replicas: Replicas,
    pub(super) skipped_writes: SkippedWrites,
    /// The selected database at the end of the stream.
    pub(super) db: DbIndex,
    /// An offset after which the stream has changed no data: only heartbeats and published messages follow. `None` if the
    /// position of the data in the stream is unknown.
    pub(super) last_change: Option<u64>,
    /// The last replication ID under which the data have followed a primary. The AOF keeps it.
    pub(super) followed_id: Option<ReplicationId>,
    pub(super) origin: Origin,
    /// The end offset of the replication stream, fixed while writes are paused for a failover or shutdown. Replicas
    /// must reach it.
    pub(super) final_offset: Option<u64>,
    /// Whether the policy waits for a majority of the copies, so that the shard is linearizable.
    pub(super) needs_majority: bool,
    /// The state for that. It follows `needs_majority` at the end of an iteration, once the dataset is loaded.
    pub(super) quorum: Option<Box<Quorum>>,
    /// Set if the shard elects its own primary.
    pub(super) election: Option<Box<Election>>,
    /// What this member tells the clients that look for the primary.
    pub(super) discovery: Discovery,
    /// How much of the stream the AOF describes.
    pub(super) aof_stream: StreamWriter,
    pub(super) own_changes: OwnChanges,
    /// The replication ID with which this server or its primary has started, if it had neither data nor a history then.
    pub(super) blank_id: Option<ReplicationId>,
    /// Computes the size of the backlog if it is `auto`.
    pub(super) backlog_sizer: BacklogSizer,
    /// Memory that this server may use, in bytes.
    pub(super) available_memory: u64,
    /// Counts of resyncs, for INFO.
    pub(super) resyncs: ResyncCounts,
    /// The replicas whose last full resync has exceeded the output limit.
    pub(super) overruns: Overruns,
    /// Set while AOF rewrites wait for a full resync.
    pub(super) aof_hold: Option<AofHold>,
    /// The replication link, such as a log shared between the servers.
    pub(super) link: Option<OpenLink>,
    /// While slots migrate to other nodes: the changes that `cluster::slot_migration` has not read yet, also those that
    /// a nominee copies.
    pub(super) slot_changes: Option<Vec<u8>>,
    ack_policies: &'static [AckPolicyEntry],
    pub(super) ack_policy: Box<dyn AckPolicy>,
    /// Whether `ack_policy` makes replies wait for acknowledgements.
    policy_waits: bool,
    /// Whether it gets those of the link, instead of those of the replicas.
    policy_counts_link: bool,
    /// A term or the role of primary has ended in this iteration, so nothing will confirm the replies that wait.
    pub(super) has_abandoned_replies: bool,
    copies: u32,
    pub(super) restriction: ReplicationRestriction,
    /// Add this to an offset of the propagated changes (`dovetail_command::propagation`) to get the offset in the replication
    /// stream. The sum may wrap around.
    log_to_stream_offset: u64,
}

impl Replication {
    /// A primary without replicas.
    #[must_use]
    pub(crate) fn new(
        id: ReplicationId,
        ack_policies: &'static [AckPolicyEntry],
        config: &Config,
    ) -> Self {
        let mut new = Self {
            role: CurrentRole::at_start(),
            history: History::new(id),
            ancestors: Ancestors::default(),
            tail_dropped_at: 0,
            backlog: Backlog::new(0),
            is_streaming: false,
            replicas: Replicas::default(),
            skipped_writes: SkippedWrites::default(),
            db: DbIndex(0),
            last_change: None,
            followed_id: None,
            origin: Origin::default(),
            final_offset: None,
            needs_majority: false,
            quorum: None,
            election: None,
            discovery: Discovery::default(),
            aof_stream: StreamWriter::default(),
            own_changes: OwnChanges::default(),
            blank_id: None,
            backlog_sizer: BacklogSizer::default(),
            available_memory: 0,
            resyncs: ResyncCounts::default(),
            overruns: Overruns::default(),
            aof_hold: None,
            link: None,
            slot_changes: None,
            ack_policies,
            ack_policy: (ASYNCHRONOUS.open)(1, ParameterValues::NONE),
            policy_waits: false,
            policy_counts_link: false,
            has_abandoned_replies: false,
            copies: 1,
            restriction: ReplicationRestriction::None,
            log_to_stream_offset: 0,
        };

        new.apply(config);
        new.update_restriction(Micros(0), config);
        new
    }

    /// Applies the configuration.
    pub(crate) fn apply(&mut self, config: &Config) {
        self.configure_description(config);

        let settings = &config.replication;
        let name = settings.replication_mode.as_str();
        if self.ack_policy.name() != name || self.copies != settings.replication_copies {
            self.copies = settings.replication_copies;
            debug_assert!(
                self.copies > 0,
                "this server itself has one copy of each write"
            );
            let row = self.selected_policy(config);
            self.ack_policy = (row.open)(self.copies, row.tunable().values(config));
            self.policy_waits = self.ack_policy.needs_acks();
            self.policy_counts_link = row.waits_for_link;
            self.needs_majority =
                self.would_wait_for_replicas() && self.min_acks() >= self.copies / 2;
            self.replicas.counts_only_voters = self.needs_majority;

            // The new policy has seen no acknowledgement yet.
            self.recount_acks();
        }
    }

    /// The entry of the policy that `replication-mode` selects.
    fn selected_policy(&self, config: &Config) -> &'static AckPolicyEntry {
        let name = config.replication.replication_mode.as_str();
        let row = self.ack_policies.iter().find(|row| row.name == name);
        // The directive takes only registered names, and `async`.
        row.unwrap_or(&ASYNCHRONOUS)
    }

    /// Checks that this server can use the policy that `config` selects.
    ///
    /// # Errors
    /// If the policy waits for a link that is missing, or would contradict another way to keep writes safe.
    pub(crate) fn check_policy(&self, config: &Config) -> Result<(), Unsupported> {
        let why = if !self.selected_policy(config).waits_for_link {
            return Ok(());
        } else if config.cluster.cluster_enabled {
            "A mode that waits for a link is not allowed in cluster mode"
        } else if !config.replication.replication_log.expose().is_empty() {
            "A mode that waits for a link cannot be combined with replication-log"
        } else if config.has_members() {
            "A mode that waits for a link cannot be combined with quorum-members"
        } else if !self.has_link() {
            "This mode waits for a link. Start the server with the directive replication-link"
        } else {
            return Ok(());
        };

        Err(Unsupported {
            directive: "replication-mode",
            reason: ConfigError::Invalid(why),
        })
    }

    /// Tells the acknowledgement policy which replicas count, and how far they are.
    pub(super) fn recount_acks(&mut self) {
        let rows = self.replicas.iter();
        let counted = rows.filter(|row| row.conn.is_link() == self.policy_counts_link);
        for row in counted.filter(|row| row.stage == Stage::Online) {
            match row.counted_offset(self.needs_majority) {
                Some(offset) => self.ack_policy.on_ack(row.conn, offset),
                None => self.ack_policy.on_replica_gone(row.conn),
            }
        }
    }

    /// Whether this server is a replica.
    #[must_use]
    #[inline]
    pub(crate) const fn is_replica(&self) -> bool {
        self.role.leading().is_none()
    }

    /// The last time at which this server is known to have had the current data of its shard. `None` while it is cut off.
    pub(crate) fn last_known_current(&self, now: Micros) -> Option<Micros> {
        if self.has_diverged_keys() {
            return None;
        }
        if let Some(primary) = self.primary() {
            return primary.is_online().then_some(primary.last_heard);
        }
        let may_be_replaced = matches!(
            self.restriction(),
            ReplicationRestriction::NoQuorum { .. }
                | ReplicationRestriction::BehindReplica
                | ReplicationRestriction::AwaitsLog
                | ReplicationRestriction::Stalled
        );
        (!may_be_replaced).then_some(now)
    }

    /// When this replica last began to receive changes on a new connection. `None` on a primary.
    pub(crate) fn online_since(&self) -> Option<Micros> {
        Some(self.primary()?.online_since)
    }

    /// The connection to the primary, if this server is a replica.
    #[must_use]
    pub(crate) fn primary_conn(&self) -> Option<&PrimaryConn> {
        Some(&self.primary()?.conn)
    }

    /// Like [`Self::primary_conn`], to change the connection.
    pub(super) fn primary_conn_mut(&mut self) -> Option<&mut PrimaryConn> {
        Some(&mut self.primary_mut()?.conn)
    }

    /// The changes that this replica has received from its primary.
    #[must_use]
    pub(crate) fn received(&self) -> Option<&Stream> {
        self.primary()?.stream()
    }

    /// Whether this replica has received changes that it has not executed yet.
    #[must_use]
    pub(crate) fn has_unexecuted_changes(&self) -> bool {
        self.received().is_some_and(Stream::has_unexecuted)
    }

    /// How many keys the primary's snapshot must have to replace this server's data at once. There is no minimum
    /// if the snapshot continues this server's replication history.
    #[must_use]
    pub(super) fn snapshot_keys_min(&self) -> u64 {
        let position = self.primary_conn().and_then(PrimaryConn::snapshot_position);
        let is_continued = position.is_some_and(|(id, offset)| self.history.continues(id, offset));
        match self.primary() {
            Some(primary) if !is_continued => primary.keys_min,
            _ => 0,
        }
    }

    /// The progress of a FAILOVER.
    #[must_use]
    pub(crate) fn failover(&self) -> FailoverPhase {
        match self.primary() {
            Some(primary) if primary.promotion().is_some() => FailoverPhase::InProgress,
            None if self.pending_failover().is_some() => FailoverPhase::WaitingForSync,
            _ => FailoverPhase::None,
        }
    }

    /// Whether this is a primary with at least one online replica.
    #[must_use]
    pub(crate) fn has_followers(&self) -> bool {
        !self.is_replica() && self.replicas.servers().any(Replica::is_follower)
    }

    /// Online replicas that have not acknowledged `offset`.
    pub(crate) fn lagging(&self, offset: u64) -> impl Iterator<Item = &Replica> {
        let is_behind = move |row: &&Replica| {
            row.is_follower() && row.acked_offset < offset.min(self.end_for(row.conn))
        };
        self.replicas.iter().filter(is_behind)
    }

    /// Whether PSYNC and SYNC must wait, because this restarted primary may have lost data that its replicas still
    /// have.
    #[must_use]
    pub(super) fn delays_replicas(&self) -> bool {
        let check = self.restart_check();
        check.is_some_and(|check| check.holds_writes)
    }

    /// Whether this restarted primary refuses commands, so that a replica with more data is promoted in its place.
    #[must_use]
    pub(crate) fn steps_down(&self) -> bool {
        let check = self.restart_check();
        check.is_some_and(|check| check.steps_down_since.is_some())
    }

    /// Whether this server is a primary that appends its changes to the replication backlog.
    #[must_use]
    #[inline]
    pub(crate) const fn streams(&self) -> bool {
        self.is_streaming && !self.is_replica()
    }

    /// Whether other servers need this server's changes: replicas, a replication link, or the target of a slot migration.
    #[must_use]
    #[inline]
    pub(crate) const fn needs_changes(&self) -> bool {
        self.streams() || self.slot_changes.is_some()
    }

    /// Passes the changes to the backlog, which serves the replicas and the link, and to running slot migrations.
    pub(crate) fn send_changes(&mut self, changes: ChangeBatch<'_>) {
        if self.streams() {
            self.backlog.append(changes.bytes);
            self.skipped_writes.scan(changes.bytes, &mut self.replicas);
            self.last_change = Some(self.backlog.end());
            self.db = changes.db;
            debug_assert_eq!(
                changes.end_offset.wrapping_add(self.log_to_stream_offset),
                self.backlog.end(),
                "replies would wait for another offset than the one that replicas acknowledge"
            );
        }

        if let Some(slot_changes) = &mut self.slot_changes {
            slot_changes.extend_from_slice(changes.bytes);
        }
    }

    /// Whether this server is a primary that delays replies until replicas or its link have acknowledged the writes.
    #[must_use]
    #[inline]
    pub(crate) const fn waits_for_acks(&self) -> bool {
        self.policy_waits && !self.is_replica()
    }

    /// Whether the configuration delays replies until the writes are acknowledged. Also true on a replica.
    #[must_use]
    #[inline]
    pub(crate) const fn would_wait_for_acks(&self) -> bool {
        self.policy_waits
    }

    /// Like [`Self::waits_for_acks`], but false for a link. Restarts and failovers rely only on what replicas have.
    pub(super) const fn waits_for_replicas(&self) -> bool {
        self.waits_for_acks() && !self.policy_counts_link
    }

    /// Like [`Self::would_wait_for_acks`], but false for a link.
    pub(super) const fn would_wait_for_replicas(&self) -> bool {
        self.policy_waits && !self.policy_counts_link
    }

    /// Whether `replication-mode` is `async`.
    #[must_use]
    pub(super) fn is_async(&self) -> bool {
        self.ack_policy.name() == ASYNCHRONOUS.name
    }

    /// The fewest replicas that have a write when its reply is sent.
    #[must_use]
    pub(super) fn min_acks(&self) -> u32 {
        if self.policy_counts_link {
            0
        } else {
            self.ack_policy.min_acks()
        }
    }

    /// The longest stall of the process that is tolerated. After a longer one, a primary refuses writes until it
    /// knows that it is still the primary. `None`: no limit.
    #[must_use]
    pub(super) fn stall_guard(&self, config: &Config) -> Option<Micros> {
        let chosen = if self.needs_majority {
            // A linearizable shard acknowledges no write that its majority lacks.
            0
        } else if self.waits_for_replicas() {
            u64::from(STALL_GUARD_MS)
        } else if config.cluster.cluster_enabled {
            // The other nodes replace a primary after this time, and not before.
            config.cluster.cluster_node_timeout_ms
        } else {
            // Nothing tells this server whether, or after what time, it would be replaced.
            0
        };
        let guard = config
            .replication
            .stall_guard_ms
            .0
            .map_or(chosen, u64::from);
        (guard > 0).then(|| Micros::from_millis(guard))
    }

    /// The number of online replicas with a lag of at most `lag_secs`.
    #[must_use]
    pub(crate) fn good_replicas(&self, now: Micros, lag_secs: u32) -> usize {
        let is_good =
            |row: &&Replica| row.stage == Stage::Online && row.lag_secs(now) <= u64::from(lag_secs);
        self.replicas.counted().filter(is_good).count()
    }

    /// Handles an acknowledgement (REPLCONF ACK) of a replica: the offsets that it has executed, has on its disk, and
    /// confirms as a voter.
    pub(super) fn acknowledge(
        &mut self,
        conn: ConnId,
        now: Micros,
        offset: u64,
        durable: Option<u64>,
        vote: Option<u64>,
    ) {
        if let Some(row) = self.replicas.get_mut(conn) {
            // Cap the offset at what the replica was sent. Otherwise an ACK before the full resync would release the
            // replies to writes that the replica does not have.
            let sent = row.sent_offset;
            row.last_heard = now;
            row.acked_offset = row.acked_offset.max(offset.min(sent));
            let durable = durable.map(|durable| durable.min(sent));
            row.durable_offset = row.durable_offset.max(durable);
            if let Some((ballot, vote)) = row.ballot.as_mut().zip(vote) {
                ballot.offset = ballot.offset.max(vote.min(sent));
            }

            if row.stage == Stage::Loading {
                row.begin_changes(&self.backlog);
                self.backlog_sizer.note_sync(now.minus(row.sync_since));
                // This first ACK predates the changes made during the sync, so request another one.
                if let Some(leading) = self.role.leading_mut() {
                    leading.wants_acks |= self.policy_waits;
                }
            }

            if row.stage == Stage::Online && conn.is_link() == self.policy_counts_link {
                debug_assert!(
                    row.acked_offset <= self.backlog.end(),
                    "a replica has acknowledged offset {}, which the stream has not reached",
                    row.acked_offset
                );
                if let Some(offset) = row.counted_offset(self.needs_majority) {
                    self.ack_policy.on_ack(conn, offset);
                }
            }
        }
    }

    /// Notes that the replica `conn` has been sent a snapshot of known length. The changes follow its last byte.
    pub(super) fn note_file_sent(&mut self, conn: ConnId, now: Micros) {
        if let Some(row) = self.replicas.get_mut(conn) {
            row.begin_changes(&self.backlog);
            self.backlog_sizer.note_sync(now.minus(row.sync_since));
        }
    }

    /// Removes a replica whose connection was closed.
    pub(super) fn remove_replica(&mut self, conn: ConnId) {
        if self.replicas.remove(conn).is_some() {
            self.ack_policy.on_replica_gone(conn);
        }
    }

    /// The position of this dataset in the replication stream. `None` for a primary that has never had a
    /// replica, and for a replica whose replication ID is only a random one: a restart would take that for the history of the data.
    #[must_use]
    pub(crate) fn position(&self) -> Option<StreamPosition> {
        self.has_position().then(|| StreamPosition {
            id: self.history.id,
            offset: self.backlog.end(),
            last_change: self.last_change.unwrap_or(self.backlog.end()),
            db: self.db,
            ancestors: self.ancestors,
            has_own_changes: false,
        })
    }

    /// The earlier streams whose changes the dataset has. A primary knows them even without a position, but a replica
    /// without one may have discarded its data.
    pub(crate) fn known_ancestors(&self) -> Ancestors {
        if self.is_replica() && !self.has_position() {
            return Ancestors::default();
        }
        self.ancestors
    }

    /// Whether [`Self::position`] is known.
    pub(super) fn has_position(&self) -> bool {
        match self.primary() {
            Some(primary) if primary.repair.is_some() => false,
            Some(primary) => self.last_change.is_some() || primary.is_online(),
            None => self.is_streaming,
        }
    }

    /// The offset up to which the stream with the replication ID `id` is the same as this one. `None` if it is unrelated.
    pub(super) fn shared_end(&self, id: ReplicationId) -> Option<u64> {
        let end = self.backlog.end();
        if id == self.history.id {
            return Some(end);
        }

        let previous = self
            .history
            .previous
            .filter(|(previous, _)| *previous == id);
        let earlier = self.backlog.earlier_ids().end_of(id);
        let shared = previous.map(|(_, shared)| shared).max(earlier)?;
        Some(shared.min(end))
    }

    /// The offset and database at the end of what the link `conn` may get, if it has been sent all of that. Otherwise
    /// `None`, because its output may stop in the middle of a change.
    #[must_use]
    pub(super) fn boundary_for(&self, conn: ConnId) -> Option<Boundary> {
        let end = self.released_to_links()?;
        let has_all =
            |row: &Replica| row.conn == conn && row.is_follower() && row.sent_offset == end.offset;
        self.replicas.iter().any(has_all).then_some(end)
    }

    /// Converts an offset of the propagated changes to one of the replication stream. 0 if the stream began
    /// later.
    #[must_use]
    pub(crate) fn stream_offset(&self, offset: u64) -> u64 {
        let there = offset.wrapping_add(self.log_to_stream_offset).cast_signed();
        u64::try_from(there).unwrap_or(0)
    }

    /// Maps `end`, the offset of the next propagated change, to the current end of the replication stream.
    pub(super) fn align(&mut self, end: u64) {
        self.log_to_stream_offset = self.backlog.end().wrapping_sub(end);
    }

    /// Notes that the loaded AOF was not closed by a shutdown.
    pub(crate) const fn note_crash(&mut self) {
        if let Some(leading) = self.role.leading_mut() {
            leading.has_crashed = true;
        }
    }

    /// Continues the stream at the position that was stored with the dataset.
    pub(crate) fn resume(&mut self, position: StreamPosition) {
        debug_assert!(
            self.replicas.oldest_needed_offset().is_none(),
            "a replica follows the stream that this one replaces"
        );
        self.history = History::new(position.id);
        self.ancestors = position.ancestors;
        // Keep a backlog that was rebuilt from the AOF.
        if self.backlog.end() != position.offset {
            self.backlog = Backlog::new(position.offset);
        }
        self.last_change = Some(position.last_change);
        self.db = position.db;
        self.describe_from_here();
        if position.has_own_changes {
            self.inherit_own_changes();
        }
        self.is_streaming = true;
    }

    /// Replaces the stream by that of the primary, whose snapshot is at `offset` of the stream `id`. `is_known` is
    /// false if the primary has not reported that position, and `id` is only a random one.
    pub(super) fn adopt_snapshot(&mut self, id: ReplicationId, offset: u64, is_known: bool) {
        self.history = History::new(id);
        let ancestors = self.primary().map(|primary| primary.ancestors);
        self.ancestors = ancestors.unwrap_or_default();
        self.backlog = Backlog::new(offset);
        self.last_change = is_known.then_some(offset);
        self.take_repair();
        self.discard_own_changes();
        self.is_streaming = true;
    }

    /// Continues the stream under another replication ID. `is_promotion` says that a promoted replica has begun that ID.
    pub(super) fn change_id(&mut self, id: ReplicationId, is_promotion: bool) {
        let end = self.backlog.end();
        if id != self.history.id {
            self.ancestors.add_fork(self.history.id, end, is_promotion);

            // A replica that is behind still gets a part of the old stream from its new primary.
            let fork = self.primary_mut().and_then(|primary| primary.fork.take());
            let fork = fork.filter(|(forked, _)| *forked == self.history.id);
            let shared = fork.map_or(end, |(_, offset)| offset);
            self.backlog.end_id(self.history.id, shared);

            // The log may have stopped in the term of a primary that this replica has never followed.
            if let Some(forks) = self.primary().map(|primary| primary.forks) {
                self.backlog.learn_earlier_ids(&forks, id);
            }
        }
        self.history.change_id(id, end);
    }

    /// Restores the previous replication ID if this server has made no changes since the ID changed. It can then
    /// continue the stream of a server that still has that ID.
    pub(super) fn return_to_previous_id(&mut self) {
        if let Some((id, end)) = self.history.previous
            && end == self.backlog.end()
        {
            if self.has_diverged_from(id) {
                self.inherit_own_changes();
            }
            self.history = History::new(id);
        }
    }

    /// Ends the stream. Later changes belong to a new one with the replication ID `id`.
    pub(super) fn end_stream(&mut self, id: ReplicationId) {
        self.history = History::new(id);
        self.backlog = Backlog::new(self.backlog.end());
        self.skipped_writes = SkippedWrites::default();
        self.last_change = None;
        self.take_repair();
        self.is_streaming = false;
        self.forget_marker();
    }

    /// The offset up to which enough replicas have acknowledged the propagated changes. Replies that wait for it may
    /// be sent.
    #[must_use]
    pub(crate) fn released(&self) -> u64 {
        if self.is_replica() || !Rule::RoundNeedsMajority.holds() {
            return u64::MAX;
        }
        let released = match self.ack_policy.released_offset() {
            u64::MAX => u64::MAX,
            offset => {
                let there = offset.wrapping_sub(self.log_to_stream_offset);
                // The subtraction wraps around if the acknowledged offset lies before the first propagated change.
                if there > u64::MAX / 2 { 0 } else { there }
            }
        };
        if self.needs_majority {
            released.min(self.confirmed_offset())
        } else {
            released
        }
    }

    /// Measures the write rate, for `repl-backlog-size auto`. Call it about once a second.
    pub(super) fn sample_stream(&mut self, now: Micros, used_memory: u64) {
        let dataset = self.dataset_bytes(used_memory);
        self.backlog_sizer.sample(now, self.backlog.end(), dataset);
    }

    /// The part of `used_memory` that limits the size of the backlog.
    pub(super) fn dataset_bytes(&self, used_memory: u64) -> u64 {
        used_memory.saturating_sub(self.backlog.memory() as u64)
    }

    /// The size of the backlog in bytes: `repl-backlog-size`, or the computed size if that is `auto`.
    #[must_use]
    pub(crate) fn backlog_bytes(&self, config: &Config) -> u64 {
        let memory = match config.memory.maxmemory.bytes {
            0 => self.available_memory,
            most => most,
        };
        let wanted = config.replication.repl_backlog_size.0;
        wanted.unwrap_or_else(|| {
            let bytes = self.backlog_sizer.backlog_bytes(self.backlog.end(), memory);
            if self.has_confirming_link() {
                bytes.max(bytes_for_log(memory))
            } else {
                bytes
            }
        })
    }

    /// Trims the backlog to its configured size, but keeps everything that a connected replica or the log still needs.
    pub(crate) fn trim(&mut self, config: &Config) {
        // After a restart, the log has yet to say what it needs. No client writes until then.
        if self.is_undecided() {
            return;
        }

        let kept = self
            .undoable_from()
            .saturating_sub(self.backlog_bytes(config));
        let needed = self.replicas.oldest_needed_offset().unwrap_or(u64::MAX);
        self.backlog.forget(kept.min(needed));
    }

    /// Asserts what must be true between two iterations. The offsets of a replica are checked only if `is_open` says that
    /// its connection stays open.
    ///
    /// # Panics
    /// When an invariant is broken.
    pub(crate) fn check(&self, is_open: &dyn Fn(ConnId) -> bool) {
        self.backlog.check();
        self.replicas.check(&self.backlog, is_open);

        let end = self.backlog.end();
        if let Some(final_offset) = self.final_offset {
            assert!(
                final_offset <= end,
                "replicas must reach offset {final_offset}, but the stream ends at {end}"
            );
        }
        assert_eq!(
            self.policy_waits,
            self.ack_policy.needs_acks(),
            "whether replies wait for replicas"
        );

        let is_followed = |row: &Replica| row.needed_offset().is_some() && is_open(row.conn);
        assert!(
            self.is_streaming || self.is_replica() || !self.replicas.iter().any(is_followed),
            "a replica waits for changes that are not written to the stream"
        );
        if let Some(primary) = self.primary() {
            primary.check();
        }

        if let Some((id, shared)) = self.history.previous {
            assert_ne!(
                id, self.history.id,
                "replicas could continue beyond the end of the previous stream"
            );
            assert!(
                shared <= end,
                "the stream shares {shared} bytes with {id}, but has only {end}"
            );
        }
    }
}

//! The interface of replication for other features, which never write its fields.

use super::Stream;
use super::primary::replicas::Replicas;
use super::quorum::{check_changes, check_member_changes};
use super::replica::primary_state::Upstream;
use super::roles::start_streaming;
use super::state::{Replication, ResyncCounts};
use super::stream::backlog::Backlog;
use super::stream::history::{Ancestors, History, ReplicationId};
use super::trust::RestartCheck;
use crate::ctx::ServerCtx;
use dovetail_base::{ConnId, DbIndex, Micros};
use dovetail_config::{Apply, Changes, Config, SetError, Unsupported};
use dovetail_dataset::keyspace::Keyspace;
use dovetail_seam::replication::OpenLink;

impl Replication {
    /// The replication ID.
    pub(crate) const fn id(&self) -> ReplicationId {
        self.history.id
    }

    /// The last part of the replication stream. Its end is the replication offset.
    #[inline]
    pub(crate) const fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    /// The selected database at the end of the stream.
    #[inline]
    pub(crate) const fn db(&self) -> DbIndex {
        self.db
    }

    /// The connected replicas.
    #[inline]
    pub(crate) const fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    /// The primary of this server. `None` if this server is a primary.
    #[inline]
    pub(crate) fn primary(&self) -> Option<&Upstream> {
        self.role.upstream()
    }

    pub(super) fn primary_mut(&mut self) -> Option<&mut Upstream> {
        self.role.upstream_mut()
    }

    /// If the primary was last heard at `began`, lets its silence count from `now`.
    pub(crate) fn restart_primary_silence(&mut self, began: Micros, now: Micros) {
        if let Some(primary) = self.primary_mut()
            && primary.last_heard == began
        {
            primary.last_heard = now;
        }
    }

    /// Whether this primary refuses writes because its process was suspended.
    pub(crate) fn is_stalled(&self) -> bool {
        self.role.leading().is_some_and(|it| it.stall.is_some())
    }

    /// Whether this server has a replication link.
    #[inline]
    pub(crate) const fn has_link(&self) -> bool {
        self.link.is_some()
    }

    /// Sets the replication link, when the server starts.
    pub(crate) fn set_link(&mut self, link: Option<OpenLink>) {
        self.link = link;
    }

    /// The counts of resyncs, for INFO.
    pub(crate) const fn resyncs(&self) -> &ResyncCounts {
        &self.resyncs
    }

    /// For CONFIG RESETSTAT.
    pub(crate) fn reset_stats(&mut self) {
        self.resyncs = ResyncCounts::default();
    }

    /// Starts a new replication ID and forgets the earlier ones, so that replicas need a full resync.
    pub(crate) fn reset_history(&mut self, id: ReplicationId) {
        self.history = History::new(id);
        self.backlog.set_earlier_ids(Ancestors::default());
    }

    /// Sets the memory that this server may use, in bytes. A backlog of the size `auto` takes a share of it.
    pub(crate) const fn set_available_memory(&mut self, bytes: u64) {
        self.available_memory = bytes;
    }

    /// Whether this server has restarted, and does not know yet if others have data that it has lost.
    pub(crate) fn may_lack_data(&self) -> bool {
        self.restart_check().is_some()
    }

    #[inline]
    pub(super) fn restart_check(&self) -> Option<&RestartCheck> {
        self.role.leading()?.check.as_ref()
    }

    pub(super) fn restart_check_mut(&mut self) -> Option<&mut RestartCheck> {
        self.role.leading_mut()?.check.as_mut()
    }

    /// Whether writes wait, because this restarted primary may get lost data back.
    #[inline]
    pub(super) fn awaits_lost_data(&self) -> bool {
        self.delays_replicas() || self.is_copying_lost_data()
    }

    /// Notes that a write command has run.
    #[inline]
    pub(crate) const fn note_write(&mut self) {
        if let Some(leading) = self.role.leading_mut() {
            leading.has_run_write = true;
        }
    }

    /// Notes that this server is not to take back the data that it may have lost, even though it is still empty.
    pub(crate) const fn refuse_late_offers(&mut self) {
        if let Some(leading) = self.role.leading_mut() {
            leading.changes_at_empty_start = None;
        }
    }

    /// Whether this primary has restarted, and serves no data until its replication log has confirmed them.
    pub(crate) fn awaits_log(&self) -> bool {
        let check = self.restart_check();
        check.is_some_and(RestartCheck::holds_reads)
    }

    /// Whether this server, after a restart as a primary, accepts a replica's offer of the data that it has lost.
    pub(super) fn takes_data_back(&self, config: &Config, is_in_cluster: bool) -> bool {
        config.replication.recover_from_replica
            || is_in_cluster
            || self.would_wait_for_replicas()
            || self.has_confirming_link()
    }

    /// Whether a link stores changes that this server may lack after a restart.
    pub(super) fn has_confirming_link(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.confirms_primary)
    }

    /// Asks the replicas for an acknowledgement (GETACK) at the end of this iteration.
    pub(crate) const fn request_acks(&mut self) {
        if let Some(leading) = self.role.leading_mut() {
            leading.wants_acks = true;
        }
    }

    /// The buffer of the commands that only replicas get, and not the AOF. They follow the changes of this iteration.
    /// `None` unless this server [streams](Self::streams).
    pub(crate) fn for_replicas_only(&mut self) -> Option<&mut Vec<u8>> {
        let leading = self.role.leading_mut().filter(|_| self.is_streaming)?;
        Some(&mut leading.replica_only)
    }

    /// Frees the room that large changes have needed in the buffers of the stream, but keeps `needed` bytes in each.
    pub(crate) fn trim_buffers(&mut self, needed: usize) {
        if let Some(leading) = self.role.leading_mut() {
            leading.replica_only.shrink_to(needed);
        }
        if let Some(stream) = self.primary_mut().and_then(Upstream::stream_mut) {
            stream.trim(needed);
        }
    }

    /// The bytes of the backlog and of the other buffers that do not count towards `maxmemory`.
    pub(crate) fn buffer_memory(&self, keyspace: &Keyspace) -> u64 {
        // With tiering, most values are on disk already, so spilling could not make room for the received changes.
        let received = keyspace.tier().and_then(|_| self.received());
        let leading = self.role.leading();
        let replica_only = leading.map_or(0, |it| it.replica_only.capacity());
        let unsent = replica_only + self.backlog().memory();
        (unsent + received.map_or(0, Stream::memory)) as u64
    }

    /// Whether the buffer of [`Self::for_replicas_only`] has commands that are not in the backlog yet.
    pub(crate) fn has_commands_for_replicas(&self) -> bool {
        let leading = self.role.leading();
        leading.is_some_and(|it| !it.replica_only.is_empty())
    }

    /// The offset that replicas must reach, while writes are paused for a failover or a shutdown.
    pub(crate) const fn final_offset(&self) -> Option<u64> {
        self.final_offset
    }

    /// Fixes that offset at the end of the stream, unless it is fixed already.
    pub(crate) fn set_final_offset(&mut self) {
        self.final_offset.get_or_insert(self.backlog.end());
    }

    /// Lets the stream grow again, because writes are no longer paused.
    pub(crate) const fn clear_final_offset(&mut self) {
        self.final_offset = None;
    }

    /// Begins to copy all changes for slot migrations.
    pub(crate) fn begin_slot_feed(&mut self) {
        self.slot_changes = Some(Vec::new());
    }

    /// The changes that slot migrations have not read yet. `None` while they get no copy.
    pub(crate) const fn slot_feed(&mut self) -> Option<&mut Vec<u8>> {
        self.slot_changes.as_mut()
    }

    /// Ends that copy. Returns whether there was one.
    pub(crate) fn end_slot_feed(&mut self) -> bool {
        self.slot_changes.take().is_some()
    }

    /// The bytes of output that use memory only for the connection `id`: its `unsent` bytes and, for a replica, the unsent
    /// changes that exceed the normal size of the backlog. If that is `auto`, the changes of the last second never count.
    /// A snapshot and the backlog on disk do not count: they are read only as fast as the replica takes them.
    pub(crate) fn unshared_output_bytes(&self, id: ConnId, unsent: u64, config: &Config) -> u64 {
        let mut rows = self.replicas.iter();
        let Some(row) = rows.find(|row| row.conn == id && row.stage.has_offset()) else {
            return unsent;
        };
        let Some(offset) = row.needed_offset() else {
            return 0;
        };

        let resync_offset = row.full_resync.map_or(0, |resync| resync.offset);
        let allowance = row.full_resync.map_or(0, |resync| resync.allowance);
        let unsent = unsent.min(offset - resync_offset.max(row.caught_up_offset));

        let unsent_changes = self.backlog.end().saturating_sub(offset) + unsent;
        let burst = match config.replication.repl_backlog_size.0 {
            None => self.backlog_sizer.newest_bytes(self.backlog.end()),
            Some(_) => 0,
        };
        let shared = self.backlog_bytes(config).max(burst);
        unsent_changes.saturating_sub(shared.max(allowance))
    }
}

/// Accessors for tests.
#[cfg(test)]
impl Replication {
    /// The offset that `conn` has acknowledged, also before it has asked for a sync.
    pub(crate) fn acked_offset_of(&mut self, conn: ConnId) -> Option<u64> {
        self.replicas.get_mut(conn).map(|row| row.acked_offset)
    }

    /// Puts the replica `conn` into `stage` of a full resync that has begun at its present offset.
    pub(crate) fn pretend_resync(
        &mut self,
        conn: ConnId,
        stage: super::Stage,
        wants_snapshot_only: bool,
    ) {
        let replica = self.replicas.get_mut(conn).expect("it is a replica");
        replica.stage = stage;
        replica.wants_snapshot_only = wants_snapshot_only;
        replica.full_resync = Some(super::primary::replicas::FullResync {
            offset: replica.sent_offset,
            allowance: 0,
            uses_aof: false,
        });
    }
}

/// Applies CONFIG SET.
pub(crate) fn apply_config(ctx: &mut ServerCtx<'_>, changes: &Changes) -> Result<(), SetError> {
    if let Err(Unsupported { directive, reason }) = ctx.server.replication.check_policy(ctx.config)
    {
        return Err(SetError::refused(directive, reason.to_string()));
    }
    check_member_changes(ctx, changes)?;
    let replication = &mut *ctx.server.replication;
    let was_linearizable = replication.is_linearizable();
    replication.apply(ctx.config);
    if replication.is_linearizable() {
        check_changes(ctx.config, changes)?;
        // The new slot record would not know of the grant.
        if !was_linearizable && ctx.server.migrations.has_open_grant() {
            let why = "Another node may still take over slots of this node. Try again when CLUSTER \
                GETSLOTMIGRATIONS shows that the migration has ended";
            return Err(SetError::refused("replication-mode", why.to_owned()));
        }
    }
    replication.update_restriction(ctx.now.monotonic, ctx.config);
    if changes.affect(Apply::ReplicaBuffers) {
        // A full resync that has exceeded the old limit may succeed now, so the backoff ends.
        replication.overruns.clear();
    }
    if replication.waits_for_acks() {
        start_streaming(ctx);
    }
    Ok(())
}

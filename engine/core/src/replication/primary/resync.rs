//! PSYNC on the primary: partial and full resync for replicas (`syncCommand` in Redis).
//!
//! Shape: a PSYNC is answered at the end of the iteration. If the backlog has all changes that the replica lacks,
//! they are sent, from memory or from disk (`disk_backlog`).
//! Otherwise the replica waits for a snapshot: the server's own file, or one only
//! for replicas (diskless). One snapshot serves all replicas that wait when it begins. The backlog keeps the
//! changes since then for them, in memory or on disk. A new replica with tiering can get a checkpoint instead (`seeding`).

use super::disk_backlog::{await_return, is_held_for_replica};
use super::formats::{FormatNotices, choose_target};
use super::overruns::overrun_name;
use super::replicas::{FullResync, Replica, SnapshotParts, Stage, SyncCommand};
use super::send::drop_replica;
use super::skipped_writes::{Resync, watch_replica};
use super::transfer::{Transfers, begin_sending_file};
use crate::client::Clients;
use crate::dispatch::flush_propagation;
use crate::memory::snapshot_bytes;
use crate::persistence::{FinishedSave, ReplicaSnapshot, report_fork, save_context, start_save};
use crate::replication::Replication;
use crate::replication::roles;
use crate::replication::seeding::Seeder;
use crate::replication::stream::history::ReplicationId;
use crate::server_state::ServerState;
use dovetail_base::{ConnId, Micros};
use dovetail_dataset::rdb::Target;
use dovetail_seam::host::{Claim, Headroom};
use dovetail_seam::log_event::{self, LogValue};
use dovetail_seam::persistence::SaveKind;

/// After a full resync has exceeded the output limit, the next one may keep changes in the free memory divided by this.
/// The rest is left for the dataset, and for copy-on-write.
const FREE_MEMORY_SHARE: u64 = 4;

/// Makes and sends the snapshots that replicas need.
#[derive(Debug, Default)]
pub(in crate::replication) struct Snapshots {
    /// The child that writes a snapshot into a file only because replicas need it.
    file_child: Option<u64>,
    transfers: Transfers,
    seeder: Seeder,
    format_notices: FormatNotices,
    /// Some replica has got the maximum bytes of a snapshot for one iteration, and more are ready.
    pub(in crate::replication) has_more_to_send: bool,
}

impl Snapshots {
    /// Replies to the replicas that have sent PSYNC or SYNC in this iteration. Returns whether one begins to follow the stream.
    pub(in crate::replication) fn answer_psync_requests(
        &mut self,
        server: &mut ServerState,
    ) -> bool {
        drop_replicas_without_snapshot(server);
        // Requests wait while this restarted primary may lack data that its replicas still have.
        if server.replication.delays_replicas() {
            return false;
        }

        let mut has_continued = false;
        let asking: Vec<_> = server
            .replication
            .replicas
            .iter()
            .filter(|row| matches!(row.stage, Stage::PsyncRequested(_) | Stage::SyncRequested))
            .filter(|row| !row.conn.is_link() || server.replication.released_to_links().is_some())
            .map(|row| (row.conn, row.stage, row.supports_psync2))
            .collect();
        for (id, stage, supports_psync2) in asking {
            // A replication link sends PSYNC only after it has compared its data with this server's, if that was
            // needed.
            if let Some(leading) = server.replication.role.leading_mut() {
                leading.must_compare &= !id.is_link();
                leading.backlog_unused_since = None;
            }
            roles::start_streaming(&mut server.ctx());
            // In a linearizable shard, the new replica needs a quorum marker with all fields.
            server.replication.repeat_marker();

            let Stage::PsyncRequested(position) = stage else {
                let reason = "it has asked for a full resync".to_owned();
                queue_full_resync(server, id, SyncCommand::Sync, reason);
                continue;
            };
            match partial_resync_offset(server, id, position) {
                Ok(offset) if !server.replication.backlog.covers(offset) => {
                    if let Some(row) = server.replication.replicas.get_mut(id) {
                        row.stage = Stage::Searching;
                        row.sent_offset = offset;
                    }
                    has_continued = true;
                }
                Ok(offset) => {
                    accept_partial_resync(server, id, offset, supports_psync2);
                    has_continued = true;
                }
                Err(_) if self.seeder.resume(server, id) => has_continued = true,
                Err(reason) => {
                    if position.is_some() {
                        server.replication.resyncs.refused += 1;
                    }
                    queue_full_resync(server, id, SyncCommand::Psync, reason);
                }
            }
        }

        has_continued |= self.seeder.admit_waiting(server);
        self.begin_replica_snapshot(server) || has_continued
    }

    /// Begins a snapshot for the replicas that wait, unless it is better to wait for more replicas. Returns whether it has begun.
    fn begin_replica_snapshot(&mut self, server: &mut ServerState) -> bool {
        let mut waiting: Vec<_> = server
            .replication
            .replicas
            .iter()
            .filter(|row| matches!(row.stage, Stage::WaitingForSnapshot(_)))
            .filter(|row| row.seed_format.is_none() || !is_held_for_replica(server))
            .filter(|row| {
                retry_after_overrun(&server.clients, &server.replication, row)
                    .is_none_or(|retry_at| retry_at <= server.now.monotonic)
            })
            .cloned()
            .collect();
        prefer_voters(server, &mut waiting);
        let oldest = waiting.iter().min_by_key(|row| row.sync_since);
        let Some(oldest) = oldest else {
            return false;
        };
        let (waiting_since, parts) = (oldest.sync_since, oldest.parts);
        let is_seed = oldest.seed_format.is_some();
        // Serve only replicas that want the same parts of the dataset. The other replicas wait for the next snapshot.
        waiting.retain(|row| row.parts == parts && row.seed_format.is_some() == is_seed);

        let is_early =
            parts == SnapshotParts::ALL && waits_for_more(server, &waiting, waiting_since);
        let is_busy = server.persistence.running_save().is_some() || server.is_loading_any();
        if is_early || is_busy || server.clients.are_writes_paused() {
            return false;
        }
        if is_seed {
            return self.begin_seed(server, &waiting);
        }

        let configured = server.config.persistence.rdb_format;
        let preferred = server.keyspace.snapshot_target(configured);
        let file = Target {
            format: server.keyspace.snapshot_format(preferred.format),
            ..preferred
        };
        let target = if parts.keys {
            choose_target(server, &mut waiting, file)
        } else {
            Target::DEFAULT
        };

        // Prefer diskless if the snapshot omits some data: the server would load such a file at its next start.
        let is_complete = target.format == file.format && parts == SnapshotParts::ALL;
        let needs_other_listpacks =
            target.listpacks != file.listpacks && server.keyspace.depends_on_listpack_form;
        let wants_diskless = server.config.replication.repl_diskless_sync;
        let prefers_diskless = wants_diskless || !is_complete || needs_other_listpacks;
        let is_diskless = prefers_diskless && waiting.iter().all(|row| row.supports_eof);

        let done = if is_diskless {
            let wanted = ReplicaSnapshot {
                target,
                parts,
                skips_compression: waiting.iter().all(|row| row.skips_compression),
                skips_checksum: waiting.iter().all(|row| row.skips_checksum),
                bytes: snapshot_bytes(server),
                attempt: self.transfers.next_attempt(server.now.monotonic),
            };
            self.start_diskless_snapshot(server, wanted)
        } else {
            start_save(&mut server.ctx(), SaveKind::Snapshot)
        };
        debug_assert!(
            done.is_err() || server.persistence.running_save().is_some(),
            "replicas would wait for a snapshot that no process writes"
        );
        self.file_child =
            (done.is_ok() && !is_diskless).then_some(server.persistence.saves_begun());

        let sent_format = if is_diskless {
            target.format
        } else {
            file.format
        };
        for row in waiting {
            match &done {
                Ok(()) => {
                    announce_snapshot(server, &row);
                    self.format_notices.report(server, &row, sent_format);
                }
                Err(why) => {
                    let line = format!("BGSAVE for replication failed: {why}");
                    drop_replica(&mut *server.host, &mut server.clients, row.conn, &line);
                }
            }
        }
        done.is_ok()
    }

    /// Works towards the checkpoint with which the `waiting` replicas are seeded. Returns whether it has begun.
    fn begin_seed(&mut self, server: &mut ServerState, waiting: &[Replica]) -> bool {
        if !self.seeder.prepare(server) {
            return false;
        }
        let started = start_save(&mut server.ctx(), SaveKind::Base);
        for row in waiting {
            match &started {
                Ok(()) => announce_snapshot(server, row),
                Err(why) => Seeder::refuse(server, row.conn, why),
            }
        }
        started.is_ok()
    }

    /// Starts a snapshot that only replicas get. Forces a SELECT before the next change, because the replica has
    /// not seen the earlier ones.
    fn start_diskless_snapshot(
        &mut self,
        server: &mut ServerState,
        wanted: ReplicaSnapshot,
    ) -> Result<(), String> {
        let mut ctx = server.ctx();
        flush_propagation(&mut ctx);
        ctx.propagation.force_select();

        let (persistence, mut context) = save_context(&mut ctx);
        let started = persistence.start_replica_snapshot(&mut context, wanted);
        let how = started.inspect_err(|_| self.transfers.note_failure(ctx.now.monotonic))?;
        report_fork(&mut ctx);
        drop(ctx);

        self.transfers.begin_diskless(server);

        let line = format!("Background RDB transfer started {how}");
        server.host.log(log_event::REPLICA_SNAPSHOT_STARTED, &line);
        Ok(())
    }

    /// Sends more of the snapshots to the replicas that receive one.
    pub(in crate::replication) fn continue_sending_snapshots(&mut self, server: &mut ServerState) {
        self.has_more_to_send = self.seeder.send_pieces(server);
        if !server.replication.replicas.is_empty() {
            self.has_more_to_send |= self.transfers.send(server);
        }
    }

    /// Cancels the running snapshot if only replicas have needed it, and all of them have disconnected.
    pub(in crate::replication) fn end_unneeded_snapshot(&mut self, server: &mut ServerState) {
        if !self.transfers.is_diskless_running() && self.file_child.is_none() {
            return;
        }

        // The serial number of the latest save.
        let child = server.persistence.saves_begun();
        if server
            .replication
            .replicas
            .iter()
            .any(|row| row.stage.save_number() == Some(child))
        {
            return;
        }

        let was_for_replicas = self.file_child.take() == Some(child);
        self.transfers.cancel_diskless();
        let line = match server.persistence.running_save() {
            Some(save) if save.is_for_replicas() => {
                "Diskless rdb transfer, last replica dropped, killing fork child."
            }
            // With save points, the file is useful even without replicas.
            Some(_)
                if was_for_replicas
                    && server.persistence.save_points(&server.config).is_empty() =>
            {
                "The last replica that waited for this snapshot has gone, killing fork child."
            }
            _ => return,
        };

        server.host.log(log_event::SAVE_KILLED, line);
        let mut ctx = server.ctx();
        let (persistence, mut context) = save_context(&mut ctx);
        persistence.cancel_save(&mut context);
    }

    /// Handles the end of a snapshot: ends a diskless transfer, or begins to send the file to the replicas that wait
    /// for it.
    pub(in crate::replication) fn end_snapshot_for_replicas(
        &mut self,
        server: &mut ServerState,
        ended: &FinishedSave,
    ) {
        match ended.save() {
            None => self.transfers.end_diskless(server, ended),
            Some(save) if save.purpose == SaveKind::Snapshot => {
                begin_sending_file(server, save, ended.failure());
            }
            Some(_) => self.seeder.begin_sending(server, ended.failure()),
        }
    }
}

/// Tells a replica about the snapshot that has just begun, and records the offset at which it
/// is.
fn announce_snapshot(server: &mut ServerState, row: &Replica) {
    let offset = server.replication.backlog.end();
    // The serial number of the save that has just begun.
    let child = server.persistence.saves_begun();

    if row.stage == Stage::WaitingForSnapshot(SyncCommand::Psync) {
        let id = server.replication.history.id;
        let line = format!("+FULLRESYNC {id} {offset}\r\n");
        server.append_output(row.conn, line.as_bytes());
    }

    // If the last full resync has hit the output buffer limit, allow this one more memory.
    let has_overrun = retry_after_overrun(&server.clients, &server.replication, row).is_some();
    let allowance = if has_overrun {
        let headroom = Headroom::measure(&mut *server.host);
        headroom.map_or(0, |it| it.spare(Claim::Replication)) / FREE_MEMORY_SHARE
    } else {
        0
    };

    // In a linearizable shard, the new replica needs a quorum marker with all fields.
    server.replication.repeat_marker();
    if let Some(replica) = server.replication.replicas.get_mut(row.conn) {
        replica.sent_offset = offset;
        replica.full_resync = Some(FullResync {
            offset,
            allowance,
            uses_aof: false,
        });
        replica.stage = Stage::WaitingForFile(child);
    }
    watch_replica(server, row.conn, Resync::Full);
}

/// Gives the next snapshot to the voters among the `waiting` replicas, if there are any. Sent from memory, a snapshot runs at the pace of
/// its slowest reader, so a backup tool could otherwise keep a linearizable shard from getting its majority back. The running
/// snapshot of such a reader continues in its file, or else the reader is dropped.
fn prefer_voters(server: &mut ServerState, waiting: &mut Vec<Replica>) {
    if waiting.iter().all(|row| row.ballot.is_none()) {
        return;
    }

    let is_outsider = |row: &Replica| row.ballot.is_none() && !row.conn.is_link();
    waiting.retain(|row| !is_outsider(row));
    let is_in_the_way =
        |row: &Replica| is_outsider(row) && matches!(row.stage, Stage::ReceivingSnapshot(_));
    for id in server.replication.replicas.conns(&is_in_the_way) {
        if server.persistence.may_use_transfer_file() {
            let reason = "a member of the shard waits for the next one";
            server.persistence.divert_to_file(&mut *server.host, reason);
            continue;
        }

        let line = format!(
            "Disconnecting replica {}: it has no vote, and a member of the shard waits for a snapshot",
            replica_name(server, id)
        );
        drop_replica(&mut *server.host, &mut server.clients, id, &line);
    }
}

/// Whether the snapshot for the `waiting` replicas is delayed for others that may come (`repl-diskless-sync-delay`). The
/// first one has asked at the time `first`.
fn waits_for_more(server: &ServerState, waiting: &[Replica], first: Micros) -> bool {
    let settings = &server.config.replication;
    let supports_eof = waiting.iter().all(|row| row.supports_eof);
    let delay = u64::from(settings.repl_diskless_sync_delay_secs);
    let max_replicas = settings.repl_diskless_sync_max_replicas as usize;

    // Do not delay the snapshot for a restarted primary that copies its data back: it serves no client until
    // then.
    let is_recovering = waiting.iter().any(|row| row.is_recovering);
    // Nor for a replica without which a linearizable shard may not serve.
    let replication = &server.replication;
    let is_serving = replication.is_confirmed_primary() && replication.released() > 0;
    let is_needed = !is_serving && waiting.iter().any(|row| row.ballot.is_some());

    settings.repl_diskless_sync
        && !(is_recovering || is_needed)
        && supports_eof
        && server.now.monotonic.minus(first).as_secs() < delay
        && (max_replicas == 0 || waiting.len() < max_replicas)
}

/// Disconnects replicas whose snapshot was cancelled, for example by FLUSHALL. They already know its
/// offset, so they must reconnect and ask again.
fn drop_replicas_without_snapshot(server: &mut ServerState) {
    let running = server
        .persistence
        .running_save()
        .map(|_| server.persistence.saves_begun());
    let abandoned = server.replication.replicas.conns(&|row| {
        let is_cancelled = |save| running != Some(save);
        row.stage.save_number().is_some_and(is_cancelled)
            && server.has_output_room(row.conn, usize::MAX)
    });
    for id in abandoned {
        let line = "The snapshot for a replica was cancelled: disconnecting it, so that it asks for another";
        drop_replica(&mut *server.host, &mut server.clients, id, line);
    }
}

/// The address and port of a replica, for the server's log.
pub(in crate::replication) fn replica_name(server: &ServerState, id: ConnId) -> String {
    let mut rows = server.replication.replicas.iter();
    let row = rows.find(|row| row.conn == id);
    row.map_or_else(String::new, |row| roles::replica_name(row, &server.clients))
}

/// The earliest time for the next snapshot of a replica whose last full resync has exceeded the output limit.
fn retry_after_overrun(
    clients: &Clients,
    replication: &Replication,
    row: &Replica,
) -> Option<Micros> {
    replication.overruns.retry_at(&overrun_name(row, clients))
}

/// Lets the replica `id` wait for a snapshot, and logs the `reason`. It has asked with `command`.
pub(in crate::replication) fn queue_full_resync(
    server: &mut ServerState,
    id: ConnId,
    command: SyncCommand,
    reason: String,
) {
    let replica = replica_name(server, id);
    let line = format!("Full resync requested by replica {replica}: {reason}");
    let fields = [
        ("replica", LogValue::Text(&replica)),
        ("reason", LogValue::Text(&reason)),
    ];
    server
        .host
        .log_with(log_event::REPLICA_FULL_RESYNC, &line, &fields);

    server.replication.resyncs.full += 1;
    server.replication.resyncs.last_reason = reason;
    if let Some(row) = server.replication.replicas.get_mut(id) {
        row.stage = Stage::WaitingForSnapshot(command);
    }
}

/// The offset from which the replica `conn` can continue, or why it needs a full resync. `position` is its
/// replication id and offset.
fn partial_resync_offset(
    server: &ServerState,
    conn: ConnId,
    position: Option<(ReplicationId, u64)>,
) -> Result<u64, String> {
    let Some((id, offset)) = position else {
        return Err("it has no offset to continue from".to_owned());
    };

    let replication = &server.replication;
    if replication.has_diverged_from(id) {
        return Err("this server changed data on its own before it was promoted".to_owned());
    }

    // Each restart of a primary changes its ID, so a replica can be several IDs behind.
    let is_earlier = replication.backlog.descends_from(id, offset);
    if !replication.history.continues(id, offset) && !is_earlier {
        let own_id = replication.history.id;
        return Err(format!(
            "its replication id {id} at offset {offset} does not match this server's ({own_id})"
        ));
    }

    let begin = replication.backlog.begin();
    let has_files =
        server.persistence.keeps_aof() && server.config.replication.repl_backlog_disk_size > 0;
    // A replication log needs the published messages, and must stop at the changes that a majority has confirmed.
    let may_be_on_disk = has_files && offset < begin && !conn.is_link();
    if replication.backlog.covers(offset) || may_be_on_disk {
        return Ok(offset);
    }
    let end = replication.backlog.end();
    Err(format!(
        "it needs the changes after offset {offset}, but the backlog has only {begin} to {end} (see \
             repl-backlog-size)"
    ))
}

/// Accepts a partial resync: the changes from `offset` on follow.
pub(in crate::replication) fn accept_partial_resync(
    server: &mut ServerState,
    id: ConnId,
    offset: u64,
    supports_psync2: bool,
) {
    let (stage, source) = if server.replication.backlog.covers(offset) {
        (Stage::Online, "backlog")
    } else {
        (Stage::CatchingUp, "backlog on disk")
    };
    let missing_bytes = server.replication.backlog.end() - offset;
    let line = if supports_psync2 {
        format!("+CONTINUE {}\r\n", server.replication.history.id)
    } else {
        "+CONTINUE\r\n".to_owned()
    };
    server.append_output(id, line.as_bytes());
    server.replication.resyncs.partial += 1;
    if server.replication.waits_for_acks() {
        server.replication.request_acks();
    }
    if let Some(row) = server.replication.replicas.get_mut(id) {
        row.stage = stage;
        row.sent_offset = offset;
        row.acked_offset = offset;
        row.last_heard = server.now.monotonic;
    }
    watch_replica(server, id, Resync::Partial);

    let replica = replica_name(server, id);
    let line = format!(
        "Partial resynchronization request from {replica} accepted. Sending {missing_bytes} bytes of \
             {source} starting from offset {}.",
        offset + 1
    );
    let fields = [
        ("replica", LogValue::Text(&replica)),
        ("bytes", LogValue::Number(missing_bytes)),
    ];
    server
        .host
        .log_with(log_event::REPLICA_PARTIAL_RESYNC, &line, &fields);
    server.update_restriction();
}

/// Forgets a replica that has disconnected, or whose connection has another purpose now.
pub(crate) fn forget_replica(server: &mut ServerState, id: ConnId) {
    if let Some(row) = server.replication.replicas.get_mut(id)
        && let Stage::ReceivingFile(copying) = row.stage
    {
        server.persistence.disk().borrow_mut().close(copying.file);
    }
    await_return(server, id);
    server.replication.remove_replica(id);
    server.update_restriction();
}

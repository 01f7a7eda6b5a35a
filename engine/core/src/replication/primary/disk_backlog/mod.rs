//! The backlog on disk: serves a partial resync from the AOF when the backlog in memory is too short (decision 0055).
//!
//! Shape: the AOF describes the replication stream (`aof_stream`), and the backend keeps the incremental files that
//! rewrites replace. A replica first waits while a [`Cursor`] looks for its offset ([`Stage::Searching`]). If the files
//! have it, the replica gets `+CONTINUE` and then the stream, as fast as it reads ([`Stage::CatchingUp`]). It goes online
//! when it reaches the backlog in memory. A full resync ends in the same way if its changes have outgrown the memory (`hold`).
//!
//! Invariant: a replica gets only batches that have passed their checks and belong to this server's history. If the files
//! end early or have a gap, the replica is disconnected. Its next PSYNC then finds nothing, and gets a full resync.

mod cursor;
mod hold;

pub(crate) use hold::leave_changes_to_aof;
pub(in crate::replication) use hold::{
    AofHold, await_return, can_use_aof, hold_aof, is_held_for_replica,
};

use super::replicas::{Replica, Stage, SyncCommand};
use super::resync::{accept_partial_resync, queue_full_resync, replica_name};
use super::send::{drop_replica, note_overrun};
use crate::replication::Replication;
use crate::server_state::ServerState;
use cursor::{Cursor, SLICE_BYTES, Slice};
use dovetail_base::ConnId;

/// A replica gets more of the stream only while its connection has fewer unsent bytes than this.
const WINDOW_BYTES: usize = 1 << 20;
/// The most slices that are read for a replica in one iteration.
const SLICES_MAX: u64 = 8;

/// Sends replicas the part of the stream that only the disk has.
#[derive(Debug, Default)]
pub(in crate::replication) struct DiskBacklog {
    cursors: Vec<(ConnId, Cursor)>,
    /// The end of the stream in the last iteration that had a replica.
    last_end: u64,
    /// Some cursor can continue without waiting for an event.
    pub(in crate::replication) has_more_to_read: bool,
}

impl DiskBacklog {
    /// Reads the next slices for each replica that resumes from disk.
    #[inline]
    pub(in crate::replication) fn serve_replicas(&mut self, server: &mut ServerState) {
        self.has_more_to_read = false;
        if server.replication.aof_hold.is_some() {
            hold::release_if_over(server);
        }
        if self.cursors.is_empty() && server.replication.replicas.is_empty() {
            return;
        }

        // A replica would never catch up with clients that write more in one iteration than it reads.
        let end = server.replication.backlog.end();
        let growth = end.saturating_sub(std::mem::replace(&mut self.last_end, end));
        let slices = (1 + 2 * growth / SLICE_BYTES as u64).min(SLICES_MAX);

        // The cursors that stay in `earlier` belong to replicas that have gone. Dropping one closes its file.
        let mut earlier = std::mem::take(&mut self.cursors);
        let replicas = &server.replication.replicas;
        for id in replicas.conns(&|row| row.stage.reads_from_disk()) {
            if server.clients.conn_to_write_to(id).is_none() {
                continue;
            }
            let known = earlier.iter().position(|(conn, _)| *conn == id);
            let mut cursor = known.map_or_else(Cursor::default, |at| earlier.swap_remove(at).1);

            match (0..slices).try_for_each(|_| self.serve(server, id, &mut cursor)) {
                Ok(()) => self.cursors.push((id, cursor)),
                Err(why) => {
                    give_up(server, id, &why);
                    // The snapshot for a full resync begins in the next iteration.
                    self.has_more_to_read = true;
                }
            }
        }
    }

    /// Continues the partial resync of the replica `id`. Fails with the reason if the files cannot complete it.
    fn serve(
        &mut self,
        server: &mut ServerState,
        id: ConnId,
        cursor: &mut Cursor,
    ) -> Result<(), String> {
        let Some(row) = server.replication.replicas.get_mut(id) else {
            return Ok(());
        };
        let (stage, offset, supports_psync2) = (row.stage, row.sent_offset, row.supports_psync2);
        if !stage.reads_from_disk() || !server.has_output_room(id, WINDOW_BYTES) {
            return Ok(());
        }

        let stream = match cursor.read(&server.persistence, &server.replication, offset)? {
            Slice::Read(stream) => stream,
            Slice::Pending => return Ok(()),
        };
        self.has_more_to_read = true;
        if stream.is_empty() {
            return Ok(());
        }

        if stage == Stage::Searching {
            accept_partial_resync(server, id, offset, supports_psync2);
        }
        let sent_offset = offset + stream.len() as u64;
        server.splice_output(id, stream);

        let replication = &mut server.replication;
        let has_caught_up = replication.backlog.covers(sent_offset);
        if let Some(row) = replication.replicas.get_mut(id) {
            row.sent_offset = sent_offset;
            row.caught_up_offset = sent_offset;
            if has_caught_up {
                row.stage = Stage::Online;
            }
        }
        if has_caught_up {
            if replication.waits_for_acks() {
                replication.request_acks();
            }
            server.update_restriction();
        }
        Ok(())
    }
}

/// Ends the partial resync of the replica `id`, because the files cannot complete it.
fn give_up(server: &mut ServerState, id: ConnId, why: &str) {
    let Some(row) = server.replication.replicas.get_mut(id) else {
        return;
    };
    let offset = row.sent_offset;
    let reason = format!(
        "it needs the changes after offset {offset}, but {why} (see repl-backlog-size and repl-backlog-disk-size)"
    );

    if row.stage == Stage::Searching {
        // Acknowledgements are capped at this offset, and the replica has been sent nothing.
        row.sent_offset = 0;
        server.replication.resyncs.refused += 1;
        queue_full_resync(server, id, SyncCommand::Psync, reason);
    } else {
        let line = format!(
            "Disconnecting replica {}: {reason}",
            replica_name(server, id)
        );
        drop_replica(&mut *server.host, &mut server.clients, id, &line);
        note_overrun(server, id);
    }
}

impl Replication {
    /// Notes that the rewrite of an erasure begins.
    pub(crate) fn note_erasure(&mut self) {
        self.backlog.note_erasure();
    }

    /// Whether a connected replica reads the files that the last erasure has replaced, or may have to.
    pub(crate) fn has_reader_of_disk_backlog(&self) -> bool {
        let is_syncing =
            |row: &Replica| row.stage != Stage::Online || !row.keys_to_restate.is_empty();
        // If its changes outgrow the memory, it reconnects and reads them from disk.
        let lags = |row: &Replica| {
            row.sent_offset.saturating_sub(row.unsent_bytes) < self.backlog.erased_end()
        };
        let is_reader = |row: &Replica| !row.wants_snapshot_only && (is_syncing(row) || lags(row));
        // A member plans its repair before it asks for a resync.
        let is_member = |row: &Replica| row.ballot.is_some();
        self.aof_hold.is_some()
            || self.replicas.servers().any(is_reader)
            || self.replicas.in_handshake().any(is_member)
    }
}

/// Tells the persistence backend how many bytes of replaced files to keep. Without a stream, no replica can use any. An erasure
/// overrides the needs of absent replicas.
pub(in crate::replication) fn limit_kept_files(server: &mut ServerState) {
    if server.is_loading() {
        return;
    }

    let is_erased =
        server.persistence.erases_backlog() && !server.replication.has_reader_of_disk_backlog();
    let bytes = if server.replication.has_stream() && !is_erased {
        server.config.replication.repl_backlog_disk_size
    } else {
        0
    };
    server.persistence.keep_backlog(bytes, &server.config);
}

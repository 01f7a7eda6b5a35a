//! Partial and full resync for replicas.
//!
//! Shape: a PSYNC is answered at the end of the turn. If the backlog has all changes that the replica lacks,
//! they are sent. Otherwise the replica waits for a snapshot: a child writes it into a file, or sends it
//! directly (diskless). One snapshot serves all replicas that wait when it begins. The backlog keeps the
//! changes since then for them.

use super::super::Engine;
use bytes::Bytes;
use dovetail_base::{ConnId, Now};
use dovetail_context::command::roles::{self, replica_address};
use dovetail_context::persist::FinishedSave;
use dovetail_context::replication::{
    FileTransfer, Primary, Replica, ReplicationId, SnapshotParts, Stage, SyncCommand,
};
use dovetail_dataset::rdb::Format;
use dovetail_seam::disk::{DiskResult, Open};
use dovetail_seam::log_event::{self, LogValue};
use dovetail_seam::persistence::{Save, SaveKind};

/// The limit for unsent bytes of a connection. Below it, the replica gets more of the snapshot.
const WINDOW_BYTES: usize = 2 << 20;
/// Bytes of a snapshot's file that are read at a time.
const PIECE_BYTES: u64 = 256 << 10;

impl Engine {
    /// Replies to the replicas that have sent PSYNC or SYNC in this turn.
    pub(super) fn answer_psync_requests(&mut self, now: Now) {
        self.drop_replicas_without_snapshot();
        if self.suspended_script.is_some() || self.replication.delays_replicas() {
            return;
        }
        let asking: Vec<_> = (self.replication.replicas.iter())
            .map(|row| (row.conn, row.stage, row.supports_psync2))
            .filter(|row| matches!(row.1, Stage::PsyncRequested(_) | Stage::SyncRequested))
            .collect();
        for (id, stage, supports_psync2) in asking {
            // Its link has compared the data, or need not.
            self.replication.must_compare &= !id.is_link();
            self.as_internal(now, |runner| roles::start_streaming(&mut runner.ctx));
            let (stage, reason) = match stage {
                Stage::PsyncRequested(place) => match self.full_resync_reason(place) {
                    None => {
                        self.accept_partial_resync(now, id, place, supports_psync2);
                        continue;
                    }
                    Some(reason) => {
                        self.replication.resyncs.refused += u64::from(place.is_some());
                        (Stage::WaitingForSnapshot(SyncCommand::Psync), reason)
                    }
                },
                _ => (
                    Stage::WaitingForSnapshot(SyncCommand::Sync),
                    "it has asked for a full resync".to_owned(),
                ),
            };
            let replica = self.replica_name(id);
            let line = format!("Full resync requested by replica {replica}: {reason}");
            let fields = [
                ("replica", LogValue::Text(&replica)),
                ("reason", LogValue::Text(&reason)),
            ];
            self.host
                .log_with(log_event::REPLICA_FULL_RESYNC, &line, &fields);
            self.count_full_resync(reason);
            if let Some(row) = self.replication.replicas.get_mut(id) {
                row.stage = stage;
            }
        }
        self.begin_replica_snapshot(now);
    }

    /// Disconnects replicas whose snapshot was cancelled, for example by FLUSHALL. They already know its
    /// offset, so they must reconnect and ask again.
    fn drop_replicas_without_snapshot(&mut self) {
        let underway = self
            .persist
            .running_save()
            .map(|_| self.persist.saves_begun);
        let rows = self.replication.replicas.iter();
        let abandoned = rows.filter(|row| match row.stage {
            Stage::WaitingForFile(child) | Stage::ReceivingSnapshot(child) => {
                underway != Some(child) && self.has_output_room(row.conn, usize::MAX)
            }
            _ => false,
        });
        for id in abandoned.map(|row| row.conn).collect::<Vec<_>>() {
            self.drop_replica(
                id,
                "The snapshot for a replica was cancelled: disconnecting it, so that it asks for another",
            );
        }
    }

    fn replica_name(&self, id: ConnId) -> String {
        let mut rows = self.replication.replicas.iter();
        let row = rows.find(|row| row.conn == id);
        let address = row.and_then(|row| Some((replica_address(row, &self.clients)?, row.port)));
        address.map_or_else(String::new, |(address, port)| format!("{address}:{port}"))
    }

    /// Why a replica at position `place` needs a full resync; `None` if a partial one is possible.
    fn full_resync_reason(&self, place: Option<(ReplicationId, u64)>) -> Option<String> {
        let Some((id, offset)) = place else {
            return Some("it has no offset to continue from".to_owned());
        };
        let replication = &self.replication;
        if !replication.history.continues(id, offset) {
            let mine = replication.history.id;
            return Some(format!(
                "its replication id {id} at offset {offset} does not match this server's ({mine})"
            ));
        }
        if replication.backlog.covers(offset) {
            return None;
        }
        let (begin, end) = (replication.backlog.begin(), replication.backlog.end());
        Some(format!(
            "it needs the changes after offset {offset}, but the backlog has only {begin} to {end} (see \
             repl-backlog-size)"
        ))
    }

    /// Accepts a partial resync: the changes from `place` on follow.
    fn accept_partial_resync(
        &mut self,
        now: Now,
        id: ConnId,
        place: Option<(ReplicationId, u64)>,
        supports_psync2: bool,
    ) {
        let offset = place.map_or(0, |(_, offset)| offset);
        debug_assert!(
            place.is_some() && self.replication.backlog.covers(offset),
            "the replica would miss changes and not know it"
        );
        let lacks = self.replication.backlog.end() - offset;
        let line = match supports_psync2 {
            true => format!("+CONTINUE {}\r\n", self.replication.history.id),
            false => "+CONTINUE\r\n".to_owned(),
        };
        self.append_output(id, line.as_bytes());
        self.replication.resyncs.partial += 1;
        self.replication.wants_acks |= self.replication.waits_for_acks();
        if let Some(row) = self.replication.replicas.get_mut(id) {
            row.stage = Stage::Online;
            (row.sent_offset, row.acked_offset, row.last_heard) = (offset, offset, now.monotonic);
        }
        self.announce_moves_again();
        let replica = self.replica_name(id);
        let line = format!(
            "Partial resynchronization request from {replica} accepted. Sending {lacks} bytes of \
             backlog starting from offset {}.",
            offset + 1
        );
        let fields = [
            ("replica", LogValue::Text(&replica)),
            ("bytes", LogValue::Number(lacks)),
        ];
        self.host
            .log_with(log_event::REPLICA_PARTIAL_RESYNC, &line, &fields);
        self.replication
            .update_restriction(now.monotonic, &self.config);
    }

    /// Begins a snapshot for the replicas that wait, unless it is better to wait for more replicas.
    fn begin_replica_snapshot(&mut self, now: Now) {
        let is_waiting = |stage| matches!(stage, Stage::WaitingForSnapshot(_));
        let mut waiting: Vec<_> = (self.replication.replicas.iter())
            .filter(|row| is_waiting(row.stage))
            .cloned()
            .collect();
        let first = waiting.iter().min_by_key(|row| row.sync_since);
        let Some((first, parts)) = first.map(|row| (row.sync_since, row.parts)) else {
            return;
        };
        // Those that want other parts get the next snapshot.
        waiting.retain(|row| row.parts == parts);
        let settings = &self.config.replication;
        let supports_eof = waiting.iter().all(|row| row.supports_eof);
        let delay = u64::from(settings.repl_diskless_sync_delay_secs);
        let enough = settings.repl_diskless_sync_max_replicas as usize;
        // A primary that gets its own data back serves no client meanwhile.
        let is_loan = (self.replication.primary.as_deref()).is_some_and(Primary::needs_data);
        let is_early = settings.repl_diskless_sync
            && !is_loan
            && parts == SnapshotParts::ALL
            && supports_eof
            && now.monotonic.minus(first).as_secs() < delay
            && (enough == 0 || waiting.len() < enough);
        let is_busy = self.persist.running_save().is_some() || self.loading.is_some();
        if is_early || is_busy || self.clients.are_writes_paused() {
            return;
        }
        let file_format = self
            .keyspace
            .snapshot_format(self.config.persistence.rdb_format.into());
        let format = match parts.keys {
            true => format_for(&mut waiting, file_format),
            false => Format::Redis7,
        };
        // The file of a snapshot must be complete: it is the one that the server loads when it starts.
        let is_complete = format == file_format && parts == SnapshotParts::ALL;
        let is_sent = (settings.repl_diskless_sync || !is_complete)
            && waiting.iter().all(|row| row.supports_eof);
        let done = match is_sent {
            true => self.start_diskless_snapshot(now, format, parts),
            false => self.as_internal(now, |runner| runner.start_save(SaveKind::Snapshot)),
        };
        let (offset, child) = (self.replication.backlog.end(), self.persist.saves_begun);
        debug_assert!(
            done.is_err() || self.persist.running_save().is_some(),
            "replicas would wait for a snapshot that nobody writes"
        );
        self.replication_tasks.file_child = (done.is_ok() && !is_sent).then_some(child);
        for row in waiting {
            match &done {
                Ok(()) => self.promise_snapshot(&row, offset, child, is_sent),
                Err(why) => {
                    let line = format!("BGSAVE for replication failed: {why}");
                    self.drop_replica(row.conn, &line);
                }
            }
        }
        if done.is_ok() {
            self.announce_moves_again();
        }
    }

    /// Tells a replica about the snapshot that `child` writes. The changes from `offset` on follow it.
    fn promise_snapshot(&mut self, row: &Replica, offset: u64, child: u64, is_sent: bool) {
        if row.stage == Stage::WaitingForSnapshot(SyncCommand::Psync) {
            let id = self.replication.history.id;
            let line = format!("+FULLRESYNC {id} {offset}\r\n");
            self.append_output(row.conn, line.as_bytes());
        }
        let mark = self.replication_tasks.eof_mark.filter(|_| is_sent);
        if let Some(mark) = mark {
            let line = [b"$EOF:".as_slice(), &mark, b"\r\n"].concat();
            self.append_output(row.conn, &line);
        }
        if let Some(known) = self.replication.replicas.get_mut(row.conn) {
            known.sent_offset = offset;
            known.stage = match is_sent {
                true => Stage::ReceivingSnapshot(child),
                false => Stage::WaitingForFile(child),
            };
        }
    }

    /// Starts a child that sends a snapshot through a pipe. The next change names its database, because the
    /// replica has not seen the ones before.
    fn start_diskless_snapshot(
        &mut self,
        now: Now,
        format: Format,
        parts: SnapshotParts,
    ) -> Result<(), String> {
        let id = ReplicationId::draw(&mut self.rng);
        let started = self.as_internal(now, |runner| {
            runner.ctx.flush_propagation();
            runner.ctx.propagation.force_select();
            let (persist, mut context) = runner.ctx.save_context();
            let started = persist.start_replica_snapshot(&mut context, format, parts);
            if started.is_ok() {
                runner.report_fork();
            }
            started
        });
        let how = started?;
        self.replication_tasks.eof_mark = id.as_bytes().try_into().ok();
        if self.keyspace.snapshot_format(format) != format {
            self.begin_sending_deadlines();
        }
        debug_assert!(
            self.replication_tasks.eof_mark.is_some(),
            "replicas would not find the end of the snapshot"
        );
        let line = format!("Background RDB transfer started {how}");
        self.host.log(log_event::REPLICA_SNAPSHOT_STARTED, &line);
        Ok(())
    }

    /// Sends more of the snapshots to the replicas that receive one.
    pub(super) fn continue_sending_snapshots(&mut self, now: Now) {
        if self.replication_tasks.eof_mark.is_some() {
            self.forward_child_output(now);
        }
        let copying: Vec<_> = (self.replication.replicas.iter())
            .filter_map(|row| match row.stage {
                Stage::ReceivingFile(copying) => Some((row.conn, copying)),
                _ => None,
            })
            .collect();
        for (id, copying) in copying {
            if self.has_output_room(id, WINDOW_BYTES) {
                self.send_file_piece(now, id, copying);
            }
        }
    }

    fn diskless_receivers(&self) -> Vec<ConnId> {
        let rows = self.replication.replicas.iter();
        let receivers =
            rows.filter(|row| row.stage == Stage::ReceivingSnapshot(self.persist.saves_begun));
        receivers.map(|row| row.conn).collect()
    }

    /// Ends the child if it makes a snapshot only for replicas, and they have all gone.
    pub(super) fn end_unneeded_snapshot(&mut self, now: Now) {
        let tasks = &self.replication_tasks;
        if tasks.eof_mark.is_none() && tasks.file_child.is_none() {
            return;
        }
        let child = self.persist.saves_begun;
        let is_waiting = |stage| match stage {
            Stage::WaitingForFile(of) | Stage::ReceivingSnapshot(of) => of == child,
            _ => false,
        };
        if (self.replication.replicas.iter()).any(|row| is_waiting(row.stage)) {
            return;
        }
        let was_for_replicas = tasks.file_child == Some(child);
        self.replication_tasks.eof_mark = None;
        self.replication_tasks.file_child = None;
        let line = match self.persist.running_save() {
            Some(save) if save.is_for_replicas() => {
                "Diskless rdb transfer, last replica dropped, killing fork child."
            }
            // With save points, the file is of use in any case.
            Some(_) if was_for_replicas && self.persist.save_points(&self.config).is_empty() => {
                "The last replica that waited for this snapshot has gone, killing fork child."
            }
            _ => return,
        };
        self.host.log(log_event::SAVE_KILLED, line);
        self.as_internal(now, |runner| {
            let (persist, mut context) = runner.ctx.save_context();
            persist.cancel_save(&mut context);
        });
    }

    /// Passes the child's output on to all receiving replicas, as fast as the slowest one accepts it.
    fn forward_child_output(&mut self, now: Now) {
        let receivers = self.diskless_receivers();
        debug_assert!(
            !receivers.is_empty(),
            "the snapshot is read although no replica wants it"
        );
        while receivers
            .iter()
            .all(|id| self.has_output_room(*id, WINDOW_BYTES))
        {
            let Some(piece) = self.persist.take_replica_snapshot(&mut *self.host) else {
                // The child may have finished: find out now instead of in the next cycle.
                self.check_save(now);
                return;
            };
            self.replication_tasks.has_more_to_send = true;
            for id in &receivers {
                if let Some(conn) = self.clients.conn_to_write_to(*id) {
                    conn.output.splice(piece.clone());
                }
            }
        }
    }

    /// A child has finished a snapshot: replicas may have waited for it.
    pub(crate) fn end_snapshot_for_replicas(&mut self, now: Now, ended: &FinishedSave) {
        match &ended.save {
            None => self.end_diskless_transfer(now, ended.failure.as_deref()),
            Some(save) if save.purpose == SaveKind::Snapshot => {
                self.begin_sending_file(save, ended.failure.as_deref());
            }
            Some(_) => {}
        }
    }

    fn end_diskless_transfer(&mut self, now: Now, failure: Option<&str>) {
        let Some(mark) = self.replication_tasks.eof_mark.take() else {
            return;
        };
        let receivers = self.diskless_receivers();
        if let Some(why) = failure {
            let line = format!("Background transfer error: {why}");
            self.host.log(log_event::REPLICA_SNAPSHOT_FAILED, &line);
            for id in receivers {
                self.clients.close_now(id);
            }
            return;
        }
        for id in &receivers {
            self.append_output(*id, &mark);
            if let Some(row) = self.replication.replicas.get_mut(*id) {
                (row.stage, row.last_heard) = (Stage::Loading, now.monotonic);
            }
            self.close_if_snapshot_only(*id);
        }
        let line = format!(
            "Diskless rdb transfer, done reading from pipe, {} replicas still up.",
            receivers.len()
        );
        self.host.log(log_event::REPLICA_SNAPSHOT_SENT, &line);
    }

    fn begin_sending_file(&mut self, save: &Save, failure: Option<&str>) {
        let rows = self.replication.replicas.iter();
        let awaiting =
            rows.filter(|row| row.stage == Stage::WaitingForFile(self.persist.saves_begun));
        let awaiting: Vec<_> = awaiting.map(|row| row.conn).collect();
        for id in awaiting {
            let opened = match failure {
                Some(why) => Err(why.to_owned()),
                None => self
                    .open_snapshot_file(save)
                    .map_err(|error| error.to_string()),
            };
            match opened {
                Ok(copying) => {
                    self.append_output(id, format!("${}\r\n", copying.len).as_bytes());
                    if let Some(row) = self.replication.replicas.get_mut(id) {
                        row.stage = Stage::ReceivingFile(copying);
                    }
                }
                Err(why) => {
                    let line = format!("SYNC failed. Can't open/stat DB after BGSAVE: {why}");
                    self.drop_replica(id, &line);
                }
            }
        }
    }

    fn open_snapshot_file(&self, save: &Save) -> DiskResult<FileTransfer> {
        let disk = self.persist.disk();
        let mut disk = disk.borrow_mut();
        let file = disk.open(&save.target, Open::Read)?;
        let len = disk.len(file).inspect_err(|_| disk.close(file))?;
        Ok(FileTransfer { file, at: 0, len })
    }

    fn send_file_piece(&mut self, now: Now, id: ConnId, mut copying: FileTransfer) {
        let wanted = PIECE_BYTES.min(copying.len - copying.at);
        let mut piece = vec![0; usize::try_from(wanted).unwrap_or(0)];
        let disk = self.persist.disk();
        let read = disk.borrow_mut().read(copying.file, copying.at, &mut piece);
        match read {
            Ok(read) if read == piece.len() => copying.at += wanted,
            Ok(_) => {
                return self.drop_replica(
                    id,
                    "Read error sending DB to replica: the file is shorter than before",
                );
            }
            Err(error) => {
                return self
                    .drop_replica(id, &format!("Read error sending DB to replica: {error}"));
            }
        }
        if let Some(conn) = self.clients.conn_to_write_to(id) {
            conn.output.splice(Bytes::from(piece));
        }
        let is_over = copying.at == copying.len;
        self.replication_tasks.has_more_to_send |= !is_over;
        if is_over {
            disk.borrow_mut().close(copying.file);
        }
        let replica = self.replica_name(id);
        if let Some(row) = self.replication.replicas.get_mut(id) {
            row.stage = match is_over {
                true => Stage::Online,
                false => Stage::ReceivingFile(copying),
            };
            row.last_heard = now.monotonic;
            if is_over {
                self.replication
                    .backlog_sizer
                    .note_sync(now.monotonic.minus(row.sync_since));
            }
        }
        if is_over {
            let line = format!("Synchronization with replica {replica} succeeded");
            let fields = [("replica", LogValue::Text(&replica))];
            self.host
                .log_with(log_event::REPLICA_SYNCED, &line, &fields);
            self.close_if_snapshot_only(id);
        }
    }

    /// Closes the connection of a client that asked only for the snapshot, such as `redis-cli --rdb`.
    fn close_if_snapshot_only(&mut self, id: ConnId) {
        let row = self.replication.replicas.get_mut(id);
        if row.is_some_and(|row| row.wants_snapshot_only) {
            self.clients.close_after_reply(id);
        }
    }

    /// Forgets a replica that has disconnected, or whose connection has another purpose now.
    pub(crate) fn forget_replica(&mut self, now: Now, id: ConnId) {
        if let Some(row) = self.replication.replicas.get_mut(id)
            && let Stage::ReceivingFile(copying) = row.stage
        {
            self.persist.disk().borrow_mut().close(copying.file);
        }
        self.replication.remove_replica(id, now.monotonic);
        self.replication
            .update_restriction(now.monotonic, &self.config);
    }
}

/// The format of the next snapshot for replicas; `file_format` is that of files. Removes the replicas from `waiting`
/// that need another one: they get the next snapshot.
///
/// A client that wants nothing but the snapshot, such as `redis-cli --rdb`, makes a backup, which must be complete.
/// Replicas that may not read the files get the format that all servers read, and the deadlines of elements afterwards.
fn format_for(waiting: &mut Vec<Replica>, file_format: Format) -> Format {
    let reads_files = |row: &Replica| row.reads_element_deadlines || row.wants_snapshot_only;
    if file_format == Format::Redis7 || waiting.iter().all(reads_files) {
        return file_format;
    }
    waiting.retain(|row| !row.wants_snapshot_only);
    Format::Redis7
}

//! Sends the snapshot of a full resync to its receivers: replicas, links and backup tools.
//!
//! Shape: a diskless snapshot is *streamed* from memory, at the pace of the slowest receiver. If that is too slow, it continues in a
//! transfer file (`persistence::transfer_file`), which each receiver reads at its own pace while it grows. The server's own snapshot
//! file is read in the same way.
//! Invariant: writers do not wait for a receiver. The exception is a server that has no usable disk and cannot leave the waiting to a
//! child process; [`HELD_WRITES_MAX`] bounds their wait there, unless memory leaves no other way.

use super::pace::Pace;
use super::replicas::{FileTransfer, Replica, Stage};
use super::resync::replica_name;
use super::send::drop_replica;
use crate::client::Clients;
use crate::memory::snapshot_bytes;
use crate::persistence::HeldWrites;
use crate::persistence::{Attempt, FinishedSave, REMOVAL_TIME, check_save, check_transfer_room};
use crate::replication::Replication;
use crate::replication::stream::history::ReplicationId;
use crate::server_state::{ServerState, TimeSlice};
use crate::stats::Job;
use dovetail_base::{ConnId, Micros};
use dovetail_seam::disk::{DiskResult, Open};
use dovetail_seam::error::{ErrorKind, SeamError};
use dovetail_seam::log_event::{self, LogValue};
use dovetail_seam::persistence::Save;
use std::path::Path;

/// A streamed snapshot is given up when it has held back writes for this long.
const HELD_WRITES_MAX: Micros = Micros::from_secs(2);
/// The value of [`window_bytes`] on a quiet server.
const QUIET_WINDOW_BYTES: usize = 2 << 20;
/// Its largest value. A socket rarely takes more in one iteration.
const WINDOW_BYTES_MAX: usize = 8 << 20;
/// A piece of a file counts as this many steps of a slice.
pub(in crate::replication) const PIECE_STEPS: u64 = 1024;
/// Bytes of a snapshot's file that are read at a time.
const PIECE_BYTES: u64 = 256 << 10;
/// The free space is checked this often while there is a transfer file.
const ROOM_CHECK_PERIOD: Micros = Micros::from_millis(20);
/// A failure concerns the receivers that try again within this time, and not tomorrow's backup.
const RETRY_TIME: Micros = Micros::from_secs(60);

/// What the transfers share. The position of each is in the [`Stage`] of its receiver.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    /// The 40 random digits that will end the running diskless snapshot, whose length is not known in advance.
    eof_mark: Option<ReplicationId>,
    /// How long writes have waited because a streamed snapshot keeps its buffers or the store for cold values full.
    held_writes: HeldWrites,
    pace: Pace,
    /// The way of the latest diskless snapshot.
    attempt: Attempt,
    /// The way of the next one after a failure, and when that is forgotten.
    retry: Option<(Attempt, Micros)>,
    next_room_check: Micros,
    /// Until this time, a save is using the room that was kept for it.
    reserve_used_until: Micros,
}

impl Replication {
    /// The disk space of the transfer files that receivers have open. One that is still growing counts with `estimate` bytes.
    pub(crate) fn transfer_file_bytes(&self, estimate: u64) -> u64 {
        // Receivers that share a file have the same mark.
        let mut marks = Vec::new();
        let mut bytes = 0;
        for row in self.replicas().iter() {
            if let Stage::ReceivingFile(transfer) = &row.stage
                && let Some(mark) = transfer.eof_mark
                && !marks.contains(&mark)
            {
                marks.push(mark);
                bytes += if transfer.writer.is_some() {
                    transfer.len.max(estimate)
                } else {
                    transfer.len
                };
            }
        }
        bytes
    }
}

impl Transfers {
    /// Returns the way of the diskless snapshot that is about to begin.
    pub(super) fn next_attempt(&mut self, now: Micros) -> Attempt {
        let retry = self.retry.take().filter(|(_, until)| now < *until);
        self.attempt = retry.map_or(Attempt::First, |(attempt, _)| attempt);
        self.attempt
    }

    /// Notes that the latest diskless snapshot has failed, perhaps because of its transfer file.
    pub(super) fn note_failure(&mut self, now: Micros) {
        self.retry_with(self.attempt.after_failure(), now);
    }

    fn retry_with(&mut self, attempt: Attempt, now: Micros) {
        self.retry = Some((attempt, now.plus(RETRY_TIME)));
    }

    pub(super) fn begin_diskless(&mut self, server: &mut ServerState) {
        self.eof_mark = Some(ReplicationId::draw(&mut server.rng));
        self.held_writes = HeldWrites::default();
        self.pace = Pace::default();
    }

    pub(super) const fn is_diskless_running(&self) -> bool {
        self.eof_mark.is_some()
    }

    pub(super) const fn cancel_diskless(&mut self) {
        self.eof_mark = None;
    }

    /// Begins to send the diskless snapshot to the replicas that wait for it. If it has a `file`, all receivers read that from now
    /// on, unless it cannot be opened yet.
    fn admit_receivers(&self, server: &mut ServerState, file: Option<&Save>) -> DiskResult<()> {
        let Some(mark) = self.eof_mark else {
            return Ok(());
        };

        let writer = server.persistence.saves_begun();
        let waiting = replicas_in(server, Stage::WaitingForFile(writer));
        let Some(file) = file else {
            for id in waiting {
                server.append_output(id, format!("$EOF:{mark}\r\n").as_bytes());
                set_stage(server, id, Stage::ReceivingSnapshot(writer));
            }
            return Ok(());
        };

        let streaming = replicas_in(server, Stage::ReceivingSnapshot(writer));
        for &id in waiting.iter().chain(&streaming) {
            // The writer renames the file when it is complete.
            let opened = open(server, &file.temporary).or_else(|_| open(server, &file.target))?;
            let transfer = FileTransfer {
                writer: Some(writer),
                eof_mark: Some(mark),
                ..opened
            };
            if waiting.contains(&id) {
                server.append_output(id, format!("$EOF:{mark}\r\n").as_bytes());
            }
            set_stage(server, id, Stage::ReceivingFile(transfer));
        }
        Ok(())
    }

    /// Sends each receiver what it has room for. Returns whether the next iteration should try again at once.
    pub(super) fn send(&mut self, server: &mut ServerState) -> bool {
        let mut has_sent = false;
        if self.is_diskless_running()
            && let Some(running) = server.persistence.running_save()
            && running.is_for_replicas()
        {
            let file = running.transfer_file().cloned();
            // The writer may not have created the file yet. A lasting error is reported when the snapshot ends.
            drop(self.admit_receivers(server, file.as_ref()));
            if file.is_none() {
                has_sent = self.stream(server);
            }
        }

        let reads_file = |row: &Replica| matches!(row.stage, Stage::ReceivingFile(_));
        let readers = server.replication.replicas.conns(&reads_file);
        if readers.is_empty() {
            return has_sent;
        }

        self.give_up_if_disk_fills(server, &readers);
        for id in readers {
            let mut slice = TimeSlice::begin(server, Job::Snapshot);
            match send_file_slice(server, id, &mut slice) {
                Ok(has_more) => has_sent |= has_more,
                Err(error) => self.drop_reader(server, id, &error),
            }
            slice.finish(server);
        }
        has_sent
    }

    fn drop_reader(&mut self, server: &mut ServerState, id: ConnId, error: &SeamError) {
        self.note_failure(server.now.monotonic);
        let line = format!("Read error sending DB to replica: {error}");
        drop_replica(&mut *server.host, &mut server.clients, id, &line);
    }

    /// Drops the `readers` of transfer files if the AOF or the next save needs their room.
    fn give_up_if_disk_fills(&mut self, server: &mut ServerState, readers: &[ConnId]) {
        let now = server.now.monotonic;
        let running = server.persistence.running_save();
        let is_saving = running.is_some_and(|save| !save.is_for_replicas());
        if is_saving {
            self.reserve_used_until = now.plus(REMOVAL_TIME);
        }
        if now < self.next_room_check {
            return;
        }
        self.next_room_check = now.plus(ROOM_CHECK_PERIOD);

        // With a small reserve no room was kept for a save, so the file goes if one needs it.
        let is_reserve_small = self.attempt == Attempt::WithSmallReserve;
        let needs_room_to_save = if is_reserve_small {
            is_saving
        } else {
            now >= self.reserve_used_until
        };

        let estimate = snapshot_bytes(server);
        for &id in readers {
            let Some(transfer) = file_transfer(server, id).filter(|it| it.eof_mark.is_some())
            else {
                continue;
            };
            let save_bytes = if needs_room_to_save {
                estimate.max(transfer.len)
            } else {
                0
            };
            let reserve = self.attempt.reserve(&server.persistence, save_bytes);
            let Err(why) = check_transfer_room(&server.persistence, &server.config, reserve) else {
                continue;
            };

            // The same file would be admitted again. Values that are compressed in memory can exceed the estimate.
            if is_reserve_small || transfer.len > estimate {
                self.note_failure(now);
            }
            let replica = replica_name(server, id);
            let line = format!("Disconnecting replica {replica} to free its snapshot: {why}");
            drop_replica(&mut *server.host, &mut server.clients, id, &line);
        }
    }

    /// Passes a streamed snapshot on, as fast as its slowest receiver accepts it. Returns whether anything was sent.
    fn stream(&mut self, server: &mut ServerState) -> bool {
        let stage = Stage::ReceivingSnapshot(server.persistence.saves_begun());
        let receivers = replicas_in(server, stage);
        if receivers.is_empty() {
            return false;
        }

        let have_room = |server: &ServerState| {
            let mut all = receivers.iter();
            all.all(|id| server.has_output_room(*id, window_bytes(server)))
        };
        let mut sent_bytes = 0;
        while have_room(server) {
            let Some(piece) = server.persistence.take_replica_snapshot(&mut *server.host) else {
                // The child may have finished: check now instead of waiting for the next cron cycle.
                if let Some(ended) = check_save(server) {
                    self.end_diskless(server, &ended);
                    return sent_bytes > 0;
                }
                break;
            };

            sent_bytes += piece.len() as u64;
            for id in &receivers {
                server.splice_output(*id, piece.clone());
            }
        }

        let waits = !have_room(server);
        self.pace.update(server.now.monotonic, sent_bytes, waits);
        if !server.persistence.may_use_transfer_file() {
            self.give_up_if_writes_wait(server, &receivers);
        } else if waits {
            self.divert_if_receivers_lag(server);
        }
        sent_bytes > 0
    }

    /// Continues a streamed snapshot in its transfer file if the receivers that it waits for hold up writers, or are slower than a disk.
    fn divert_if_receivers_lag(&self, server: &mut ServerState) {
        let reason = if server.persistence.is_save_full() || fills_cold_store(server) {
            "writes would have to wait for a receiver"
        } else if self.pace.is_too_slow() {
            "a receiver is slow"
        } else {
            return;
        };
        server.persistence.divert_to_file(&mut *server.host, reason);
    }

    /// Drops the receivers of a streamed snapshot if writes wait for it. It runs at the pace of the slowest
    /// replica, so that could take any time.
    fn give_up_if_writes_wait(&mut self, server: &mut ServerState, receivers: &[ConnId]) {
        // A snapshot that has run out of memory twice would never end if it were given up again.
        if server.persistence.is_save_last_resort() {
            return;
        }

        let fills_store = fills_cold_store(server);
        // The writers of a huge value would wait for a disk too, so only receivers that are slower than one are to blame. A retry
        // that is streamed again has no other way, so those writers wait then.
        let delays_huge_value = server.keyspace.is_capture_awaited()
            && self.pace.is_too_slow()
            && !self.attempt.follows_held_writes();
        let are_held = fills_store || delays_huge_value || server.persistence.is_save_full();
        self.held_writes.update(server.now.monotonic, are_held);
        if !self.held_writes.have_waited(HELD_WRITES_MAX) {
            return;
        }

        self.held_writes = HeldWrites::default();
        self.retry_with(Attempt::WithSmallReserve, server.now.monotonic);

        let cause = if fills_store {
            "the cold values that its snapshot keeps have filled the store"
        } else if delays_huge_value {
            "it reads a huge value too slowly"
        } else {
            "the buffers of its snapshot are full"
        };
        for &id in receivers {
            let line = format!(
                "Disconnecting replica {}: {cause}, and writes wait. A writable dir with more free space avoids this",
                replica_name(server, id)
            );
            drop_replica(&mut *server.host, &mut server.clients, id, &line);
        }
    }

    /// Tells the receivers of the diskless snapshot that it is complete, or disconnects them if it has failed.
    pub(super) fn end_diskless(&mut self, server: &mut ServerState, ended: &FinishedSave) {
        let failure = ended.failure().map(str::to_owned).or_else(|| {
            let admitted = self.admit_receivers(server, ended.transfer_file());
            admitted.err().map(|error| error.to_string())
        });
        let Some(mark) = self.eof_mark.take() else {
            return;
        };

        let writer = Some(server.persistence.saves_begun());
        let is_receiver = |row: &Replica| row.stage.save_number() == writer;
        let receivers = server.replication.replicas.conns(&is_receiver);
        if let Some(why) = failure {
            if ended.transfer_file().is_some() {
                self.note_failure(server.now.monotonic);
            }
            let line = format!("Background transfer error: {why}");
            server.host.log(log_event::REPLICA_SNAPSHOT_FAILED, &line);
            for id in receivers {
                server.clients.close_now(id);
            }
            return;
        }

        let mut streamed = 0;
        for id in receivers {
            if let Some(mut transfer) = file_transfer(server, id) {
                transfer.writer = None;
                set_stage(server, id, Stage::ReceivingFile(transfer));
            } else {
                finish(server, id, Some(mark));
                streamed += 1;
            }
        }
        if streamed > 0 {
            let line = format!(
                "Diskless rdb transfer, done reading from pipe, {streamed} replicas still up."
            );
            server.host.log(log_event::REPLICA_SNAPSHOT_SENT, &line);
        }
    }
}

/// Whether writes wait because the cold values that the running snapshot keeps have filled the store.
fn fills_cold_store(server: &mut ServerState) -> bool {
    let tier = server.keyspace.tier();
    tier.is_some_and(|tier| tier.waits_for_snapshot())
        && (server.fetching.has_writers() || server.ctx().excess_memory() > 0)
}

/// A replica gets more of a snapshot only while its connection has fewer unsent bytes than this.
pub(in crate::replication) fn window_bytes(server: &ServerState) -> usize {
    server
        .budget
        .batch_bytes(QUIET_WINDOW_BYTES, WINDOW_BYTES_MAX)
}

/// Opens the RDB file of `save` for each replica that waits for it, and sends its length. Drops
/// these replicas if the save has failed.
pub(super) fn begin_sending_file(server: &mut ServerState, save: &Save, failure: Option<&str>) {
    let stage = Stage::WaitingForFile(server.persistence.saves_begun());
    for id in replicas_in(server, stage) {
        let opened = match failure {
            Some(why) => Err(why.to_owned()),
            None => open(server, &save.target).map_err(|error| error.to_string()),
        };

        match opened {
            Ok(transfer) => {
                server.append_output(id, format!("${}\r\n", transfer.len).as_bytes());
                set_stage(server, id, Stage::ReceivingFile(transfer));
            }
            Err(why) => {
                let line = format!("SYNC failed. Can't open/stat DB after BGSAVE: {why}");
                drop_replica(&mut *server.host, &mut server.clients, id, &line);
            }
        }
    }
}

fn open(server: &ServerState, path: &Path) -> DiskResult<FileTransfer> {
    let disk = server.persistence.disk();
    let mut disk = disk.borrow_mut();
    let file = disk.open(path, Open::Read)?;
    let len = disk.len(file).inspect_err(|_| disk.close(file))?;
    Ok(FileTransfer {
        file,
        at: 0,
        len,
        writer: None,
        eof_mark: None,
    })
}

/// Sends pieces of its file to the replica `id`, while it has room and the slice lasts. Returns whether it has taken some, and more
/// are ready.
fn send_file_slice(
    server: &mut ServerState,
    id: ConnId,
    slice: &mut TimeSlice,
) -> Result<bool, SeamError> {
    let Some(mut transfer) = file_transfer(server, id) else {
        return Ok(false);
    };
    let disk = server.persistence.disk();
    if transfer.eof_mark.is_some() {
        transfer.len = disk.borrow_mut().len(transfer.file)?;
    }

    let mut has_sent = false;
    while transfer.at < transfer.len && server.has_output_room(id, window_bytes(server)) {
        let wanted = PIECE_BYTES.min(transfer.len - transfer.at);
        let mut piece = vec![0; usize::try_from(wanted).unwrap_or(0)];
        if disk
            .borrow_mut()
            .read(transfer.file, transfer.at, &mut piece)?
            < piece.len()
        {
            return Err(SeamError::new(
                ErrorKind::Io,
                "the file is shorter than before",
            ));
        }

        server.splice_output(id, piece);
        transfer.at += wanted;
        has_sent = true;
        if !slice.goes_on_after(PIECE_STEPS) {
            break;
        }
    }
    if let Some(row) = server.replication.replicas.get_mut(id) {
        row.stage = Stage::ReceivingFile(transfer);
        if has_sent {
            row.last_heard = server.now.monotonic;
        }
    }

    if transfer.at >= transfer.len && transfer.writer.is_none() {
        disk.borrow_mut().close(transfer.file);
        finish(server, id, transfer.eof_mark);
    }
    Ok(has_sent && transfer.at < transfer.len)
}

/// Ends the transfer to the replica `id`, which has been sent the whole snapshot.
fn finish(server: &mut ServerState, id: ConnId, eof_mark: Option<ReplicationId>) {
    let replica = replica_name(server, id);
    let line = format!("Synchronization with replica {replica} succeeded");
    let fields = [("replica", LogValue::Text(&replica))];
    server
        .host
        .log_with(log_event::REPLICA_SYNCED, &line, &fields);

    match eof_mark {
        // The replica looks for the mark at the end of what it has read, so changes must wait until it has answered.
        Some(mark) => {
            server.append_output(id, mark.as_bytes());
            set_stage(server, id, Stage::Loading);
        }
        None => server.replication.note_file_sent(id, server.now.monotonic),
    }
    close_if_snapshot_only(&mut server.replication, &mut server.clients, id);
}

/// Closes the connection of a client that asked only for the snapshot, such as `redis-cli --rdb`.
fn close_if_snapshot_only(replication: &mut Replication, clients: &mut Clients, id: ConnId) {
    let row = replication.replicas.get_mut(id);
    if row.is_some_and(|row| row.wants_snapshot_only) {
        clients.close_after_reply(id);
    }
}

fn replicas_in(server: &ServerState, stage: Stage) -> Vec<ConnId> {
    server.replication.replicas.conns(&|row| row.stage == stage)
}

fn file_transfer(server: &mut ServerState, id: ConnId) -> Option<FileTransfer> {
    match server.replication.replicas.get_mut(id)?.stage {
        Stage::ReceivingFile(transfer) => Some(transfer),
        _ => None,
    }
}

/// Moves the replica `id` on to `stage`, and restarts its timeout.
fn set_stage(server: &mut ServerState, id: ConnId, stage: Stage) {
    if let Some(row) = server.replication.replicas.get_mut(id) {
        row.stage = stage;
        row.last_heard = server.now.monotonic;
    }
}

//! A replica receives the snapshot of a full resync.
//!
//! Shape: the old dataset is kept until the snapshot was received without an error, and was found to be readable. The snapshot
//! is written to a file and then loaded; or it is loaded while it is received, if the old dataset is empty or
//! `repl-diskless-load swapdb` keeps it in service. Only `repl-diskless-load flushdb` deletes it earlier ([`flushes_first`]).
//! A replica with an AOF writes the file in any case, because it becomes the base of the new AOF.
//! While loading, the replica reads no changes: the primary buffers them.

use super::connection::{Follower, begin_streaming};
use super::disconnect::{PrimaryLost, disconnect_replicas, on_primary_lost};
use super::durable_offset::LoggedOffsets;
use super::lost_data::{confirms_writes, on_small_snapshot, stop_counting_keys};
use super::primary_state::{PrimaryConn, ReceivedFile, Receiving, Upstream};
use super::snapshot_framing::{ReceiveState, SnapshotEnd, SnapshotReceiver};
use crate::cluster::{SlotStates, follow_snapshot};
use crate::dispatch::update_recording;
use crate::outbound::set_reading;
use crate::persistence::{
    Loader, ReceivedSnapshot, check_snapshot, receiving_options, restart_aof,
};
use crate::replication::Ancestors;
use crate::replication::seeding::{load_seed, unpack_seed};
use crate::replication::stream::aof_stream::StreamLoader;
use crate::replication::stream::history::ReplicationId;
use crate::server_state::ServerState;
use bytes::Bytes;
use dovetail_base::DbIndex;
use dovetail_base::ids::PRIMARY;
use dovetail_config::DisklessLoad;
use dovetail_dataset::keyspace::Db;
use dovetail_dataset::rdb::PushReader;
use dovetail_seam::disk::DiskError;
use dovetail_seam::host::{Claim, Headroom};
use dovetail_seam::log_event;
use dovetail_seam::poller::Reading;

/// The log lines for when the old data are deleted, when a snapshot begins to load, and when it cannot be loaded.
const FLUSHING: &str = "MASTER <-> REPLICA sync: Flushing old data";
const LOADING_BEGINS: &str = "MASTER <-> REPLICA sync: Loading DB in memory";
const CANNOT_LOAD: &str = "Failed trying to load the MASTER synchronization DB";

impl Follower {
    /// Begins to receive a snapshot: the next byte from the primary is its first.
    pub(in crate::replication) fn receive_snapshot(
        &mut self,
        server: &mut ServerState,
        loader: &mut Loader,
        ends: SnapshotEnd,
    ) -> Result<(), PrimaryLost> {
        let receiver = SnapshotReceiver::new(ends);
        let len = receiver.total();
        let is_loaded_now =
            loads_directly(server) && loader.begin_async_loading(server, len.unwrap_or(0));
        let file = if is_loaded_now {
            let is_swapped = server.config.replication.repl_diskless_load == DisklessLoad::SwapDb;
            server
                .persistence
                .set_async_loading(is_swapped, &server.config);
            self.must_flush = flushes_first(server) && !is_empty(server);
            None
        } else {
            Some(create_file(server, len)?)
        };

        let destination = if is_loaded_now { "parser" } else { "disk" };
        let line = match len {
            Some(bytes) => {
                format!(
                    "MASTER <-> REPLICA sync: receiving {bytes} bytes from master to {destination}"
                )
            }
            None => format!(
                "MASTER <-> REPLICA sync: receiving streamed RDB from master with EOF to {destination}"
            ),
        };
        server.host.log(log_event::PRIMARY_SNAPSHOT, &line);
        if is_loaded_now {
            server.host.log(log_event::PRIMARY_SNAPSHOT, LOADING_BEGINS);
        }

        if let Some(primary) = server.replication.primary_mut() {
            primary.begin_receiving(receiver, file);
        }
        Ok(())
    }

    /// Consumes the part of `bytes` that belongs to the primary's snapshot, and loads the snapshot when it is
    /// complete.
    pub(in crate::replication) fn on_snapshot_bytes(
        &mut self,
        server: &mut ServerState,
        loader: &mut Loader,
        bytes: &mut &[u8],
    ) -> Result<(), PrimaryLost> {
        let Some(PrimaryConn::Receiving(_, receiving)) = server.replication.primary_conn_mut()
        else {
            return Ok(());
        };

        let Receiving { receiver, file, .. } = &mut **receiving;
        let missing_bytes = receiver.total().map(|total| total - receiver.received);
        let mut write = |part: &[u8]| {
            let Some(file) = file else {
                loader.add_bytes(part);
                return Ok(());
            };
            file.check.push(Bytes::copy_from_slice(part));
            file.snapshot.append(part, &mut || {
                let host = &mut *server.host;
                (server.persistence).make_room_for_sync(missing_bytes, &server.config, host)
            })
        };
        let state = match receiver.receive(bytes, &mut write) {
            Ok(state) => state,
            Err(error) => return Err(cannot_write(server, &error)),
        };
        if state == ReceiveState::Damaged {
            let line = "The snapshot from MASTER is damaged: its checksum is wrong. Another snapshot is requested";
            return Err(PrimaryLost::new(line));
        }

        let is_complete = state == ReceiveState::Complete;
        if let Some(file) = file {
            if is_complete {
                file.check.finish();
            }
            let checked = check_snapshot(&mut file.check, server.keyspace.count());
            file.keys += checked.map_err(|why| {
                PrimaryLost::unsupported(format!("{CANNOT_LOAD}: the snapshot of MASTER {why}"))
            })?;
        }

        if !is_complete {
            return Ok(());
        }

        // The number of keys is known only for a file, which is checked while it arrives.
        if let Some(keys) = file.as_ref().map(|file| file.keys)
            && keys < server.replication.snapshot_keys_min()
        {
            return Err(on_small_snapshot(server, keys));
        }
        self.end_snapshot_transfer(server, loader);
        Ok(())
    }

    /// Like [`Self::on_snapshot_bytes`], for a seed.
    pub(in crate::replication) fn on_seed_bytes(
        &mut self,
        server: &mut ServerState,
        bytes: &mut &[u8],
    ) -> Result<(), PrimaryLost> {
        if let Some(primary) = server.replication.primary_mut()
            && let Some(seed) = unpack_seed(primary, bytes)?
        {
            end_transfer(server);
            self.received_seed = Some(seed);
        }
        Ok(())
    }

    /// Ends the transfer of a complete snapshot, which replaces the old dataset at the end of the iteration.
    fn end_snapshot_transfer(&mut self, server: &mut ServerState, loader: &mut Loader) {
        let Some(receiving) = end_transfer(server) else {
            return;
        };
        let Some(ReceivedFile { snapshot, .. }) = receiving.file else {
            loader.add_bytes(&[]);
            return;
        };
        self.received_file = Some((snapshot, receiving.receiver.received));
    }

    /// Stops reading a snapshot that is loaded while it arrives, as long as the loader is behind. Otherwise the rest of the
    /// snapshot would pile up in memory.
    #[inline]
    pub(in crate::replication) fn pace_snapshot(
        &mut self,
        server: &mut ServerState,
        loader: &Loader,
    ) {
        let Some(&PrimaryConn::Receiving(ticket, _)) = server.replication.primary_conn() else {
            self.slowed = None;
            return;
        };
        let is_behind = loader.is_behind();
        let slowed = is_behind.then_some(ticket);
        if std::mem::replace(&mut self.slowed, slowed) != slowed {
            let reading = if is_behind { Reading::Off } else { Reading::On };
            set_reading(server, ticket, reading);
        }
    }

    /// Deletes the old dataset if a snapshot now takes its place. That must wait for the end of the iteration, because a slow
    /// script may still use the data.
    #[inline]
    pub(in crate::replication) fn replace_dataset(
        &mut self,
        server: &mut ServerState,
        loader: &mut Loader,
    ) {
        if self.received_seed.is_some() {
            self.load_received_seed(server, loader);
        }
        if std::mem::take(&mut self.must_flush) {
            self.flush_before_loading(server, loader);
        }
        let Some((file, len)) = self.received_file.take() else {
            return;
        };

        let Some(&PrimaryConn::Loading(_, position)) = server.replication.primary_conn() else {
            // The connection was lost. Discard the file: the next connection continues from the old dataset.
            return;
        };

        server.host.log(log_event::PRIMARY_SNAPSHOT, FLUSHING);
        server.host.log(log_event::PRIMARY_SNAPSHOT, LOADING_BEGINS);
        loader.begin_loading_from_primary(server, file, len);
        // The old dataset is deleted: even if the connection fails now, its offset is no longer valid.
        self.adopt_position(server, position);
    }

    /// Deletes the dataset for the snapshot that has begun to arrive, unless the connection was lost meanwhile.
    #[cold]
    fn flush_before_loading(&mut self, server: &mut ServerState, loader: &mut Loader) {
        let primary = server.replication.primary_mut();
        let Some(primary) = primary.filter(|primary| primary.is_syncing()) else {
            return;
        };
        primary.forget_contact();

        server.host.log(log_event::PRIMARY_SNAPSHOT, FLUSHING);
        loader.continue_in_place(server);

        // Until the snapshot is complete, this replica is like one that has never synced. With its old offset, it could win
        // an election or get a partial resync.
        disconnect_replicas(&server.replication, &mut server.clients);
        self.adopt_position(server, None);
        let replication = &mut server.replication;
        replication.end_stream(replication.id());
        replication.ancestors = Ancestors::default();
    }

    /// Begins to load the seed that was received, unless the connection was lost meanwhile.
    #[cold]
    fn load_received_seed(&mut self, server: &mut ServerState, loader: &mut Loader) {
        let seed = self.received_seed.take();
        let conn = server.replication.primary_conn();
        let (Some(seed), Some(&PrimaryConn::Loading(_, position))) = (seed, conn) else {
            return;
        };
        match load_seed(server, loader, &seed) {
            Ok(()) => self.adopt_position(server, position),
            Err(lost) => on_primary_lost(server, &lost),
        }
    }

    /// Adopts the primary's replication id and offset for the new dataset. If the primary did not send them, uses a
    /// random id, so that no partial resync can follow.
    fn adopt_position(&mut self, server: &mut ServerState, position: Option<(ReplicationId, u64)>) {
        let (id, offset) = position.unwrap_or_else(|| (ReplicationId::draw(&mut server.rng), 0));
        server
            .replication
            .adopt_snapshot(id, offset, position.is_some());
        server.replication.note_replicated_changes(&server.keyspace);
        // Forget which stream offsets are in the AOF: they belong to the old replication id.
        self.logged = LoggedOffsets::default();
    }

    /// Finishes loading the primary's snapshot. `slot_states` are the migrating slots that it lists. The changes that
    /// follow it begin in database `db`. `stream` has the part of the primary's backlog that the snapshot contains.
    /// `base` is the snapshot's file, if the AOF needs it.
    pub(in crate::replication) fn end_loading_from_primary(
        &mut self,
        server: &mut ServerState,
        db: DbIndex,
        slot_states: &SlotStates,
        stream: StreamLoader,
        base: Option<&ReceivedSnapshot>,
    ) {
        server.replication.db = db;
        server.replication.set_lacks_data(false);
        server.update_restriction();
        if let Some(conn) = server.clients.get_mut(PRIMARY) {
            conn.session_mut().select(db);
        }

        // If the connection was lost while loading, the next one continues from the snapshot's offset.
        if let Some(&PrimaryConn::Loading(ticket, position)) = server.replication.primary_conn() {
            self.adopt_position(server, position);
            begin_streaming(server, ticket);
            set_reading(server, ticket, Reading::On);
            let line = "MASTER <-> REPLICA sync: Finished with success";
            server.host.log(log_event::PRIMARY_SYNCED, line);
        }

        let (id, offset) = (server.replication.id(), server.replication.backlog.end());
        stream.restore_backlog(&mut server.replication, id, offset);
        server.replication.describe_from_here();
        if let Some(primary) = server.replication.primary_mut() {
            primary.end_loading(offset, server.now.monotonic);
        }
        follow_snapshot(server, slot_states);
        update_recording(&mut server.ctx());
        restart_aof(&mut server.ctx(), base);
        server.persistence.note_full_resync();
        // Any earlier, the old AOF would pass for a copy of the snapshot on disk.
        self.send_ack(server, offset);
    }
}

/// Stops reading from the primary until its snapshot is loaded, and returns what was received.
fn end_transfer(server: &mut ServerState) -> Option<Box<Receiving>> {
    let primary = server.replication.primary_mut();
    let (ticket, receiving) = primary.and_then(Upstream::end_receiving)?;
    set_reading(server, ticket, Reading::Off);
    disconnect_replicas(&server.replication, &mut server.clients);
    Some(receiving)
}

/// Whether a snapshot would be loaded while it is received, because the old dataset is empty, stays in service, or is
/// deleted first.
fn loads_directly(server: &ServerState) -> bool {
    let is_swapped = server.config.replication.repl_diskless_load == DisklessLoad::SwapDb;
    // Loading directly skips the check of the number of keys, which needs the whole file first.
    let counts_keys = server.replication.snapshot_keys_min() > 0;
    is_empty(server) || ((is_swapped || flushes_first(server)) && !counts_keys)
}

fn is_empty(server: &ServerState) -> bool {
    server.keyspace.iter().all(Db::is_empty)
}

/// Whether the old dataset may be deleted before the snapshot has arrived. The operator must have asked for that, and no
/// client may rely on this copy of the data.
fn flushes_first(server: &ServerState) -> bool {
    let replication = &server.replication;
    let is_wanted = matches!(
        server.config.replication.repl_diskless_load,
        DisklessLoad::FlushDb | DisklessLoad::FlushBeforeLoad
    );
    let is_relied_on = confirms_writes(replication)
        || replication.link.is_some()
        || replication.is_copying_lost_data();
    is_wanted && !is_relied_on
}

/// Whether to ask for an uncompressed snapshot. As in Redis, the operator must have chosen diskless loading, because
/// such a snapshot needs a faster network.
pub(super) fn wants_no_compression(server: &ServerState) -> bool {
    server.config.replication.repl_diskless_load != DisklessLoad::Disabled && loads_directly(server)
}

/// Opens a file for a snapshot of `len` bytes, if that is known.
fn create_file(server: &mut ServerState, len: Option<u64>) -> Result<ReceivedFile, PrimaryLost> {
    let headroom = Headroom::measure(&mut *server.host);
    let free_bytes = headroom.map_or(u64::MAX, |it| it.spare(Claim::Replication));
    let check = PushReader::for_check(receiving_options(server), free_bytes);
    let no_memory = || PrimaryLost::new("There is no memory for checking a snapshot");
    let check = check.ok_or_else(no_memory)?;

    let persistence = &mut server.persistence;
    persistence.make_room_for_sync(len, &server.config, &mut *server.host);
    let snapshot = ReceivedSnapshot::create(server);
    Ok(ReceivedFile {
        snapshot: snapshot.map_err(|error| cannot_write(server, &error))?,
        check,
        keys: 0,
    })
}

/// Handles a snapshot of the primary that cannot be loaded. `keeps_dataset` says that the old dataset is still there;
/// if not, this server has no data and must try again soon.
pub(in crate::replication) fn fail_loading_from_primary(
    server: &mut ServerState,
    why: &str,
    keeps_dataset: bool,
) {
    let line = format!("{CANNOT_LOAD}: {why}");
    let lost = if keeps_dataset {
        PrimaryLost::unsupported(line)
    } else {
        PrimaryLost {
            keeps_history: false,
            ..PrimaryLost::new(line)
        }
    };
    on_primary_lost(server, &lost);
}

/// Handles a failure to store the snapshot, and returns why the connection ends.
fn cannot_write(server: &mut ServerState, error: &DiskError) -> PrimaryLost {
    // If the file was needed only to count the keys, the next attempt does without it.
    let is_swapped = server.config.replication.repl_diskless_load == DisklessLoad::SwapDb;
    if is_swapped || flushes_first(server) {
        stop_counting_keys(server);
    }
    PrimaryLost::new(format!(
        "Write error or short write writing to the DB dump file needed for MASTER <-> REPLICA synchronization: {error}"
    ))
}

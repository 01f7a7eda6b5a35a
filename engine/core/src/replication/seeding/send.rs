//! The primary's side of seeding: prepares the checkpoint, and sends its files.
//!
//! Shape: there is one seed at a time, and each replica reads it at its own pace. A replica can join it later, or continue it
//! after a lost connection, because the AOF has the changes since its checkpoint.

use super::SEED_HEADER;
use super::archive::Packer;
use crate::persistence::{WriteBackProgress, obstacle_to_seeding, write_back_for_seed};
use crate::replication::primary::disk_backlog::{can_use_aof, hold_aof};
use crate::replication::primary::replicas::{
    FullResync, Replica, SnapshotParts, Stage, SyncCommand,
};
use crate::replication::primary::resync::replica_name;
use crate::replication::primary::send::drop_replica;
use crate::replication::primary::transfer::{PIECE_STEPS, window_bytes};
use crate::replication::stream::history::ReplicationId;
use crate::server_state::{ServerState, TimeSlice};
use crate::stats::Job;
use dovetail_base::ConnId;
use dovetail_dataset::keyspace::cold::WriteBack;
use dovetail_seam::error::SeamError;
use dovetail_seam::log_event;

/// The seed of the AOF's present checkpoint.
#[derive(Debug)]
struct OfferedSeed {
    packer: Packer,
    /// The replication ID and offset of the checkpoint.
    id: ReplicationId,
    offset: u64,
}

/// Seeds new replicas.
#[derive(Debug, Default)]
pub(in crate::replication) struct Seeder {
    /// The write-back that precedes the checkpoint.
    write_back: Option<WriteBack>,
    /// Whether the write-back can continue without waiting for the disk.
    can_write_back: bool,
    seed: Option<OfferedSeed>,
}

impl Seeder {
    /// Lets each replica that waits for a seed join the one that is under way, or switches it to an RDB snapshot if it cannot be
    /// seeded. The others wait for the next checkpoint. Returns whether one has joined.
    pub(in crate::replication) fn admit_waiting(&self, server: &mut ServerState) -> bool {
        let waiting = server.replication.replicas.iter();
        let waiting = waiting.filter(|row| waits_for_seed(row));
        let waiting: Vec<_> = waiting
            .map(|row| (row.conn, obstacle(server, row)))
            .collect();

        let mut has_joined = false;
        for (conn, obstacle) in waiting {
            match obstacle {
                Some(why) => Self::refuse(server, conn, why),
                // An older seed would leave the replica with more changes to replay than a new one.
                None if server.replication.aof_hold.is_some() => {
                    has_joined |= self.join(server, conn)
                }
                None => {}
            }
        }
        has_joined
    }

    /// Lets the replica `id` wait for an RDB snapshot instead of a seed.
    pub(in crate::replication) fn refuse(server: &mut ServerState, id: ConnId, why: &str) {
        if let Some(row) = server.replication.replicas.get_mut(id) {
            row.seed_format = None;
        }
        let replica = replica_name(server, id);
        let line = format!("Replica {replica} gets an RDB snapshot instead of a seed: {why}");
        server.host.log(log_event::REPLICA_FULL_RESYNC, &line);
    }

    /// Sends the replica `conn` the rest of the seed, if it has received a part of it. Returns whether it does.
    pub(in crate::replication) fn resume(&self, server: &mut ServerState, conn: ConnId) -> bool {
        let seed = self.seed.as_ref();
        let has_part = seed.is_some_and(|seed| seed.received_by(server, conn).is_some());
        has_part && self.join(server, conn)
    }

    /// Answers the PSYNC of the replica `conn` with the present seed. Returns false if there is none that it can use.
    fn join(&self, server: &mut ServerState, conn: ConnId) -> bool {
        let Some(seed @ &OfferedSeed { id, offset, .. }) = self.seed.as_ref() else {
            return false;
        };
        let uses_aof = !server.replication.backlog.covers(offset);
        let has_changes =
            id == server.replication.id() && (!uses_aof || can_use_aof(server, offset));
        if !has_changes || !server.persistence.is_checkpoint_pinned() {
            return false;
        }

        server.append_output(conn, format!("+FULLRESYNC {id} {offset}\r\n").as_bytes());
        if let Some(row) = server.replication.replicas.get_mut(conn) {
            row.sent_offset = offset;
            row.full_resync = Some(FullResync {
                offset,
                allowance: 0,
                uses_aof,
            });
        }
        seed.begin_transfer(server, conn);
        true
    }

    /// Runs a slice of the write-back. Returns whether the checkpoint can begin now. No save may be running.
    pub(in crate::replication) fn prepare(&mut self, server: &mut ServerState) -> bool {
        let progress = write_back_for_seed(server, self.write_back.get_or_insert_default());
        self.can_write_back = progress == WriteBackProgress::CanContinue;
        if progress == WriteBackProgress::Done {
            self.write_back = None;
        }
        progress == WriteBackProgress::Done
    }

    /// Begins to send the checkpoint that has just ended to the replicas that wait for it. Drops them on `failure`.
    pub(in crate::replication) fn begin_sending(
        &mut self,
        server: &mut ServerState,
        failure: Option<&str>,
    ) {
        self.withdraw_if_replaced(server);
        let stage = Stage::WaitingForFile(server.persistence.saves_begun());
        let waiting = server.replication.replicas.conns(&|row| row.stage == stage);
        let first = server
            .replication
            .replicas
            .iter()
            .find(|row| row.stage == stage);
        let Some(offset) = first.map(|row| row.sent_offset) else {
            return;
        };

        let files = match failure {
            Some(why) => Err(SeamError::invalid(why)),
            None => server.persistence.pin_checkpoint(&server.keyspace),
        };
        let mark = ReplicationId::draw(&mut server.rng);
        match files.and_then(|files| Packer::new(server.persistence.disk(), files, mark)) {
            Ok(packer) => {
                let id = server.replication.id();
                let seed = self.seed.insert(OfferedSeed { packer, id, offset });
                for conn in waiting {
                    seed.begin_transfer(server, conn);
                }
            }
            Err(why) => give_up(server, waiting, &why),
        }
    }

    /// Sends each replica the next pieces of the seed. Returns whether there is more to do without waiting for an event.
    #[inline]
    pub(in crate::replication) fn send_pieces(&mut self, server: &mut ServerState) -> bool {
        (self.seed.is_some() || self.write_back.is_some()) && self.continue_seeding(server)
    }

    #[cold]
    fn continue_seeding(&mut self, server: &mut ServerState) -> bool {
        if !server.replication.replicas.iter().any(waits_for_seed) {
            self.write_back = None;
        }
        let mut has_more = std::mem::take(&mut self.can_write_back);

        self.withdraw_if_replaced(server);
        for conn in receivers(server) {
            let mut slice = TimeSlice::begin(server, Job::Snapshot);
            while let Some(seed) = &mut self.seed
                && server.has_output_room(conn, window_bytes(server))
                && receivers(server).contains(&conn)
            {
                has_more = true;
                if let Err(why) = seed.send_piece(server, conn) {
                    self.withdraw(server, &why);
                }
                if !slice.goes_on_after(PIECE_STEPS) {
                    break;
                }
            }
            slice.finish(server);
        }
        has_more
    }

    /// The store reuses the names of the files that it has released, so a seed must not outlive its checkpoint.
    fn withdraw_if_replaced(&mut self, server: &mut ServerState) {
        if self.seed.is_some() && !server.persistence.is_checkpoint_pinned() {
            let why = SeamError::invalid("its checkpoint had to be replaced");
            self.withdraw(server, &why);
        }
    }

    fn withdraw(&mut self, server: &mut ServerState, why: &SeamError) {
        self.seed = None;
        give_up(server, receivers(server), why);
    }
}

impl OfferedSeed {
    /// The bytes of this seed that the replica `conn` has received over earlier connections.
    fn received_by(&self, server: &mut ServerState, conn: ConnId) -> Option<u64> {
        let (mark, len) = server.replication.replicas.get_mut(conn)?.seed_part?;
        (mark == self.packer.mark() && self.packer.can_continue_at(len)).then_some(len)
    }

    /// Begins to send the seed to the replica `conn`, which has been told its offset.
    fn begin_transfer(&self, server: &mut ServerState, conn: ConnId) {
        let received = self.received_by(server, conn).unwrap_or(0);
        let header = format!("{SEED_HEADER}{}\r\n", self.packer.mark());
        server.append_output(conn, header.as_bytes());
        set_stage(server, conn, Stage::ReceivingSeed(received));
        hold_aof(server, self.offset);

        let line = format!(
            "Seeding replica {} with the checkpoint and the files of the cold store: {} of {} bytes are left",
            replica_name(server, conn),
            self.packer.len() - received,
            self.packer.len()
        );
        server.host.log(log_event::REPLICA_SNAPSHOT_STARTED, &line);
    }

    fn send_piece(&mut self, server: &mut ServerState, conn: ConnId) -> Result<(), SeamError> {
        let row = server.replication.replicas.get_mut(conn);
        let Some(Stage::ReceivingSeed(sent_before)) = row.map(|row| row.stage) else {
            return Ok(());
        };

        let piece = self.packer.read(sent_before)?;
        let sent = sent_before + piece.len() as u64;
        server.splice_output(conn, piece);
        if sent < self.packer.len() {
            set_stage(server, conn, Stage::ReceivingSeed(sent));
            return Ok(());
        }

        set_stage(server, conn, Stage::Loading);
        let replica = replica_name(server, conn);
        let line = format!("Replica {replica} has been sent its seed");
        server.host.log(log_event::REPLICA_SNAPSHOT_SENT, &line);
        Ok(())
    }
}

const fn waits_for_seed(row: &Replica) -> bool {
    row.seed_format.is_some() && matches!(row.stage, Stage::WaitingForSnapshot(_))
}

fn receivers(server: &ServerState) -> Vec<ConnId> {
    let replicas = &server.replication.replicas;
    replicas.conns(&|row| matches!(row.stage, Stage::ReceivingSeed(_)))
}

/// Why the replica in `row` cannot be seeded, if there is a reason.
fn obstacle(server: &ServerState, row: &Replica) -> Option<&'static str> {
    let follows = row.stage == Stage::WaitingForSnapshot(SyncCommand::Psync)
        && row.parts == SnapshotParts::ALL
        && !row.wants_snapshot_only;
    if !follows {
        return Some("it has asked for a snapshot");
    }
    obstacle_to_seeding(server, row.seed_format.as_deref()?)
}

/// Sets the stage of the replica `conn`. Reading the seed counts as a sign of life.
fn set_stage(server: &mut ServerState, conn: ConnId, stage: Stage) {
    if let Some(row) = server.replication.replicas.get_mut(conn) {
        row.stage = stage;
        row.last_heard = server.now.monotonic;
    }
}

/// Disconnects replicas that already know the offset of their seed. They ask again.
fn give_up(server: &mut ServerState, conns: Vec<ConnId>, why: &SeamError) {
    for conn in conns {
        let replica = replica_name(server, conn);
        let line =
            format!("Disconnecting replica {replica}, because its seed cannot be sent: {why}");
        drop_replica(&mut *server.host, &mut server.clients, conn, &line);
    }
}

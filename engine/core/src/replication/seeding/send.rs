//! The primary's side of seeding: prepares the checkpoint, and sends its files.
//!
//! Shape: the replicas that wait together share one checkpoint, and each then reads the files at its own pace. The checkpoint
//! is pinned meanwhile, so a replica that asks later waits for the next one.

use super::SEED_HEADER;
use super::archive::Packer;
use crate::persistence::{WriteBackProgress, obstacle_to_seeding, write_back_for_seed};
use crate::replication::primary::replicas::{Replica, SnapshotParts, Stage, SyncCommand};
use crate::replication::primary::resync::{WINDOW_BYTES, replica_name};
use crate::replication::primary::send::drop_replica;
use crate::replication::stream::history::ReplicationId;
use crate::server_state::ServerState;
use dovetail_base::ConnId;
use dovetail_dataset::keyspace::cold::WriteBack;
use dovetail_seam::error::SeamError;
use dovetail_seam::log_event;

/// A seed that is being sent to one replica.
#[derive(Debug)]
struct Transfer {
    conn: ConnId,
    packer: Packer,
    /// The 40 random digits that end the seed.
    mark: ReplicationId,
}

/// Seeds new replicas.
#[derive(Debug, Default)]
pub(in crate::replication) struct Seeder {
    /// The write-back that precedes the checkpoint.
    write_back: Option<WriteBack>,
    /// Whether the write-back can continue without waiting for the disk.
    can_write_back: bool,
    transfers: Vec<Transfer>,
}

impl Seeder {
    /// Switches each waiting replica that cannot be seeded to an RDB snapshot.
    pub(in crate::replication) fn refuse_unsuited(server: &mut ServerState) {
        let waiting = server.replication.replicas.iter();
        let waiting = waiting.filter(|row| waits_for_seed(row));
        let refused: Vec<_> = waiting
            .filter_map(|row| Some((row.conn, obstacle(server, row)?)))
            .collect();
        for (id, why) in refused {
            Self::refuse(server, id, why);
        }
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

    /// Whether files are being sent. A new checkpoint would release them.
    pub(in crate::replication) const fn is_sending(&self) -> bool {
        !self.transfers.is_empty()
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
        let stage = Stage::WaitingForFile(server.persistence.saves_begun());
        for conn in server.replication.replicas.conns(&|row| row.stage == stage) {
            let seed = match failure {
                Some(why) => Err(SeamError::invalid(why)),
                None => server.persistence.pin_checkpoint(&server.keyspace),
            };
            let seed = match seed {
                Ok(seed) => seed,
                Err(why) => {
                    give_up(server, conn, &why);
                    continue;
                }
            };

            let files = seed.cold_files.len();
            let replica = replica_name(server, conn);
            let line = format!(
                "Seeding replica {replica} with the checkpoint and {files} files of the cold store"
            );
            server.host.log(log_event::REPLICA_SNAPSHOT_STARTED, &line);

            let mark = ReplicationId::draw(&mut server.rng);
            server.append_output(conn, format!("{SEED_HEADER}{mark}\r\n").as_bytes());
            set_stage(server, conn, Stage::ReceivingSeed);
            let packer = Packer::new(server.persistence.disk(), seed);
            self.transfers.push(Transfer { conn, packer, mark });
        }
    }

    /// Sends each replica the next piece of its seed. Returns whether there is more to do without waiting for an event.
    #[inline]
    pub(in crate::replication) fn send_pieces(&mut self, server: &mut ServerState) -> bool {
        (self.is_sending() || self.write_back.is_some()) && self.continue_seeding(server)
    }

    #[cold]
    fn continue_seeding(&mut self, server: &mut ServerState) -> bool {
        if !server.replication.replicas.iter().any(waits_for_seed) {
            self.write_back = None;
        }
        let mut has_more = std::mem::take(&mut self.can_write_back);

        self.transfers.retain_mut(|transfer| {
            let row = server.replication.replicas.get_mut(transfer.conn);
            if row.is_none_or(|row| row.stage != Stage::ReceivingSeed) {
                return false;
            }
            if !server.has_output_room(transfer.conn, WINDOW_BYTES) {
                return true;
            }

            has_more = true;
            if let Err(why) = transfer.send_piece(server) {
                give_up(server, transfer.conn, &why);
                return false;
            }
            !transfer.packer.is_finished()
        });

        if !self.is_sending() {
            server.persistence.unpin_checkpoint();
        }
        has_more
    }
}

impl Transfer {
    fn send_piece(&mut self, server: &mut ServerState) -> Result<(), SeamError> {
        // The store reuses the names of the files that it has released.
        if !server.persistence.is_checkpoint_pinned() {
            return Err(SeamError::invalid("its checkpoint had to be replaced"));
        }
        let piece = self.packer.next_piece()?;
        server.splice_output(self.conn, piece);
        if !self.packer.is_finished() {
            set_stage(server, self.conn, Stage::ReceivingSeed);
            return Ok(());
        }

        server.append_output(self.conn, self.mark.as_bytes());
        set_stage(server, self.conn, Stage::Loading);
        let line = format!(
            "Replica {} has been sent its seed",
            replica_name(server, self.conn)
        );
        server.host.log(log_event::REPLICA_SNAPSHOT_SENT, &line);
        Ok(())
    }
}

const fn waits_for_seed(row: &Replica) -> bool {
    row.seed_format.is_some() && matches!(row.stage, Stage::WaitingForSnapshot(_))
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

/// Disconnects a replica that already knows the offset of its seed. It asks for an RDB snapshot next.
fn give_up(server: &mut ServerState, conn: ConnId, why: &SeamError) {
    let replica = replica_name(server, conn);
    let line = format!("Disconnecting replica {replica}, because its seed cannot be sent: {why}");
    drop_replica(&mut *server.host, &mut server.clients, conn, &line);
}

//! The replica's side of seeding: asks for a seed, writes its files, and begins to load it.
//!
//! Invariant: the old AOF stays in force until the replica has written its own checkpoint, as after any full resync. That
//! AOF needs no file of the store, and a start from it removes the files that the seed has brought.

use super::archive::Unpacker;
use super::{SEED_CAPA, SEED_PART_CAPA};
use crate::persistence::{Loader, ReceivedSeed, seed_format};
use crate::replication::replica::disconnect::PrimaryLost;
use crate::replication::replica::primary_state::{PrimaryConn, Receiving, Upstream};
use crate::replication::replica::snapshot_framing::{ReceiveState, SnapshotEnd, SnapshotReceiver};
use crate::server_state::ServerState;
use dovetail_dataset::keyspace::Db;
use dovetail_seam::log_event;
use std::fmt::Display;

/// A replica begins this many seeds before it asks for an RDB snapshot. It cannot tell a lost connection from a primary
/// that fails to read its files.
const ATTEMPTS_MAX: u32 = 3;

/// A replica's attempts to get a seed since it was last online.
#[derive(Debug, Default)]
pub(crate) struct SeedAttempts {
    count: u32,
    /// The part of the last seed that has arrived before the connection was lost.
    interrupted: Option<(SnapshotReceiver, Unpacker)>,
}

impl SeedAttempts {
    /// Keeps what has arrived over a lost connection, if it is a part of a seed.
    pub(in crate::replication) fn keep(&mut self, receiving: Receiving) {
        if self.count <= ATTEMPTS_MAX {
            self.interrupted = receiving.seed.map(|seed| (receiving.receiver, seed));
        }
    }

    /// Removes the files of an interrupted seed.
    pub(in crate::replication) fn discard_part(&mut self) {
        self.interrupted = None;
    }

    /// Makes the next full resync use an RDB snapshot.
    const fn give_up(&mut self) {
        self.count = ATTEMPTS_MAX + 1;
    }
}

/// The capabilities with which this replica asks for a seed. Empty if it needs an RDB snapshot.
pub(in crate::replication) fn seed_request(server: &ServerState) -> Vec<String> {
    let attempts = server.replication.primary().map(|primary| &primary.seeds);
    let attempts =
        attempts.filter(|seeds| seeds.count < ATTEMPTS_MAX || seeds.interrupted.is_some());
    let format = seed_format(server).filter(|_| is_blank(server));
    let Some((attempts, format)) = attempts.zip(format) else {
        return Vec::new();
    };

    let mut request = vec![format!("{SEED_CAPA}{format}")];
    if let Some((receiver, _)) = &attempts.interrupted
        && let SnapshotEnd::Marker(mark) = receiver.ends()
    {
        let mark = mark.escape_ascii();
        request.push(format!("{SEED_PART_CAPA}{mark}:{}", receiver.received));
    }
    request
}

/// Whether this server has nothing to lose if a seed fails to load.
fn is_blank(server: &ServerState) -> bool {
    let tier = server.keyspace.tier();
    server.keyspace.iter().all(Db::is_empty)
        && server.scripts.functions.libraries().len() == 0
        && tier.is_some_and(|tier| tier.can_import())
}

/// Counts the full resync that the primary has announced as an attempt, if this replica has asked for a seed.
pub(in crate::replication) fn note_full_resync(server: &mut ServerState) {
    let Some(primary) = server.replication.primary_mut() else {
        return;
    };
    if matches!(&primary.conn, PrimaryConn::Handshaking(_, handshake) if handshake.asks_for_seed) {
        primary.seeds.count += 1;
    } else if primary.seeds.count > 0 {
        let line = "MASTER <-> REPLICA sync: the last attempt has failed, so this one uses an RDB snapshot instead of a seed";
        server.host.log(log_event::PRIMARY_SNAPSHOT, line);
    }
}

/// Begins to receive the seed that ends with `ends`. The next byte from the primary is the first one that this replica lacks.
pub(in crate::replication) fn receive_seed(
    server: &mut ServerState,
    ends: SnapshotEnd,
) -> Result<(), PrimaryLost> {
    let Some(primary) = server.replication.primary_mut() else {
        return Ok(());
    };

    // The files of another seed are removed here, because the new ones have the same names.
    let part = primary.seeds.interrupted.take();
    if let Some((receiver, unpacker)) = part.filter(|(receiver, _)| receiver.ends() == ends) {
        let received = receiver.received;
        primary.seeds.count = primary.seeds.count.saturating_sub(1);
        primary.begin_receiving_seed(receiver, unpacker);

        let line = format!("MASTER <-> REPLICA sync: continuing the seed after {received} bytes");
        server.host.log(log_event::PRIMARY_SNAPSHOT, &line);
        return Ok(());
    }

    let seed = ReceivedSeed::begin(server).map_err(failure)?;
    let unpacker = Unpacker::new(server.persistence.disk(), seed);
    if let Some(primary) = server.replication.primary_mut() {
        primary.begin_receiving_seed(SnapshotReceiver::new(ends), unpacker);
    }

    let line =
        "MASTER <-> REPLICA sync: receiving a seed (a checkpoint and the files of the cold store)";
    server.host.log(log_event::PRIMARY_SNAPSHOT, line);
    Ok(())
}

/// Consumes the part of `bytes` that belongs to the seed. Returns its files once they are complete and verified.
pub(in crate::replication) fn unpack_seed(
    primary: &mut Upstream,
    bytes: &mut &[u8],
) -> Result<Option<ReceivedSeed>, PrimaryLost> {
    let PrimaryConn::Receiving(_, receiving) = &mut primary.conn else {
        return Ok(None);
    };
    let Some(unpacker) = &mut receiving.seed else {
        return Ok(None);
    };

    let state = receiving
        .receiver
        .receive(bytes, &mut |part| unpacker.push(part));
    if matches!(state, Ok(ReceiveState::Incomplete)) {
        return Ok(None);
    }

    // Any failure from here on is not one of the network, so another seed would probably fail too.
    primary.seeds.give_up();
    if state.map_err(failure)? == ReceiveState::Damaged {
        return Err(failure("its checksum is wrong"));
    }
    let seed = receiving.seed.take().and_then(Unpacker::finish);
    seed.map(Some).ok_or_else(|| failure("it is incomplete"))
}

/// Gives the files of `seed` to the store, and begins to load its checkpoint. After an error, the dataset is as before.
pub(in crate::replication) fn load_seed(
    server: &mut ServerState,
    loader: &mut Loader,
    seed: &ReceivedSeed,
) -> Result<(), PrimaryLost> {
    // A writable replica may have got data during the transfer.
    if !is_blank(server) {
        return Err(failure("this replica is no longer empty"));
    }
    loader.begin_loading_seed(server, seed).map_err(failure)?;

    let line = "MASTER <-> REPLICA sync: Loading the keys of the seed";
    server.host.log(log_event::PRIMARY_SNAPSHOT, line);
    Ok(())
}

fn failure(why: impl Display) -> PrimaryLost {
    PrimaryLost::new(format!("The seed from MASTER cannot be used: {why}"))
}

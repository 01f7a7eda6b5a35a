//! The replica's side of seeding: asks for a seed, writes its files, and begins to load it.
//!
//! Invariant: the old AOF stays in force until the replica has written its own checkpoint, as after any full resync. That
//! AOF needs no file of the store, and a start from it removes the files that the seed has brought.

use super::archive::Unpacker;
use crate::persistence::{Loader, ReceivedSeed, seed_format};
use crate::replication::replica::disconnect::PrimaryLost;
use crate::replication::replica::primary_state::{Primary, PrimaryConn};
use crate::replication::replica::snapshot_framing::{ReceiveState, SnapshotEnd, SnapshotReceiver};
use crate::server_state::ServerState;
use dovetail_dataset::keyspace::Db;
use dovetail_seam::log_event;
use std::fmt::Display;

/// The format of the seed that this replica asks for. `None` if it needs an RDB snapshot.
pub(in crate::replication) fn wanted_format(server: &ServerState) -> Option<String> {
    let has_failed = server.replication.primary()?.has_asked_for_seed;
    seed_format(server).filter(|_| !has_failed && is_blank(server))
}

/// Whether this server has nothing to lose if a seed fails to load.
fn is_blank(server: &ServerState) -> bool {
    let tier = server.keyspace.tier();
    server.keyspace.iter().all(Db::is_empty)
        && server.scripts.functions.libraries().len() == 0
        && tier.is_some_and(|tier| tier.can_import())
}

/// Notes that the primary has announced a full resync. If that fails, the next one asks for no seed.
pub(in crate::replication) fn note_full_resync(server: &mut ServerState) {
    let Some(primary) = server.replication.primary.as_deref_mut() else {
        return;
    };
    if primary.has_asked_for_seed {
        let line = "MASTER <-> REPLICA sync: the last attempt has failed, so this one uses an RDB snapshot instead of a seed";
        server.host.log(log_event::PRIMARY_SNAPSHOT, line);
    } else if let PrimaryConn::Handshaking(_, handshake) = &primary.conn {
        primary.has_asked_for_seed = handshake.asks_for_seed;
    }
}

/// Begins to receive a seed: the next byte from the primary is its first.
pub(in crate::replication) fn receive_seed(
    server: &mut ServerState,
    ends: SnapshotEnd,
) -> Result<(), PrimaryLost> {
    let seed = ReceivedSeed::begin(server).map_err(failure)?;
    let unpacker = Unpacker::new(server.persistence.disk(), seed);
    if let Some(primary) = server.replication.primary.as_deref_mut() {
        primary.begin_receiving_seed(SnapshotReceiver::new(ends), unpacker);
    }

    let line =
        "MASTER <-> REPLICA sync: receiving a seed (a checkpoint and the files of the cold store)";
    server.host.log(log_event::PRIMARY_SNAPSHOT, line);
    Ok(())
}

/// Consumes the part of `bytes` that belongs to the seed. Returns its files once they are complete and verified.
pub(in crate::replication) fn unpack_seed(
    primary: &mut Primary,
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
    match state.map_err(failure)? {
        ReceiveState::Incomplete => Ok(None),
        ReceiveState::Damaged => Err(failure("its checksum is wrong")),
        ReceiveState::Complete => {
            let seed = receiving.seed.take().and_then(Unpacker::finish);
            seed.map(Some).ok_or_else(|| failure("it is incomplete"))
        }
    }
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

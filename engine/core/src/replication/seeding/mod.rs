//! Seeds a new replica with the files of its primary, so that neither server decodes the cold values (decision 0060).
//!
//! Shape: a *seed* is a checkpoint together with the cold store's files. It takes the place of the RDB snapshot in a full
//! resync, and everything around it stays the same: the offset, the backlog and the end of loading.
//!
//! | module | what it does |
//! | --- | --- |
//! | `send` | on the primary: makes a checkpoint for the replicas that have asked for a seed, and sends the files |
//! | `receive` | on the replica: asks for a seed, and has it loaded |
//! | `archive` | turns files into bytes, and bytes into files |
//!
//! Invariants: 1. only a replica without data is seeded, so a failure loses nothing. 2. a replica asks once. If that
//! full resync fails, on either side, the next one uses an RDB snapshot.
//! Not here: keeping the files of a checkpoint, and giving them to a store (`persistence::seed`).

mod archive;
mod receive;
mod send;

pub(super) use archive::Unpacker;
pub(super) use receive::{load_seed, note_full_resync, receive_seed, unpack_seed, wanted_format};
pub(super) use send::Seeder;

/// A replica asks for a seed with a capability that has this prefix, followed by the format that it can import.
pub(super) const SEED_CAPA: &str = "seed:";
/// The line before a seed has this prefix, followed by the mark that ends the seed.
pub(super) const SEED_HEADER: &str = "$SEED:";

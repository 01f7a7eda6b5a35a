//! Seeds a new replica with the files of its primary, so that neither server decodes the cold values (decision 0027).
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
//! Invariants: 1. only a replica without data is seeded, so a failure loses nothing. 2. a lost connection costs only
//! the bytes that have not arrived. 3. if seeds keep failing, on either side, the replica asks for an RDB snapshot.
//! Not here: keeping the files of a checkpoint, and giving them to a store (`persistence::seed`).

mod archive;
mod receive;
mod send;

pub(super) use archive::Unpacker;
pub(super) use receive::{
    SeedAttempts, load_seed, note_full_resync, receive_seed, seed_request, unpack_seed,
};
pub(super) use send::Seeder;

/// A replica asks for a seed with a capability that has this prefix, followed by the format that it can import.
pub(super) const SEED_CAPA: &str = "seed:";
/// A replica that has a part of a seed says so with this capability, followed by the seed's mark, `:` and the number of bytes.
pub(super) const SEED_PART_CAPA: &str = "seed-part:";
/// The line before a seed has this prefix, followed by the mark that ends the seed.
pub(super) const SEED_HEADER: &str = "$SEED:";

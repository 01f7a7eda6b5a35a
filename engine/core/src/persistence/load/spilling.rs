//! Keeps a dataset that is being loaded within `maxmemory`, by spilling values.
//!
//! Shape: the first values stay hot, because a snapshot begins with the values that were hot. Once memory is full, each
//! batch is spilled as soon as it is loaded. Memory counts as full when the rest of it is needed for the names of the keys
//! that are still to come. While the disk is behind, loading pauses and the event loop goes on.

use super::LoadResult;
use crate::ctx::ServerCtx;
use crate::evict::Eviction;
use crate::memory::free_discarded;
use crate::memory::reason_to_stop_replica;
use crate::server_state::ServerState;
use crate::tiering::is_store_behind;
use dovetail_base::DbIndex;
use dovetail_config::Config;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::keyspace::cold::{Spilled, TieredKeyspace};
use dovetail_dataset::rdb::Batch;
use dovetail_seam::cold::Refusal;
use std::collections::BTreeSet;

/// The memory that a cold key needs besides its name: the rest of its record, and its place in the store's index.
const COLD_KEY_BYTES: u64 = 24;
/// Loading fails if the store takes no values, and memory exceeds `maxmemory` by this fraction of it.
const EXCESS_SHARE: u64 = 10;
/// Loading never fails for an excess of fewer bytes.
const EXCESS_MIN: u64 = 8 << 20;
/// For each batch, this many allocations of the replaced dataset are freed.
const FREED_PER_BATCH: u32 = 8192;

/// The state of spilling during one load.
#[derive(Debug, Default)]
pub(super) struct Spilling {
    /// The databases whose number of keys the snapshot has stated.
    announced: BTreeSet<DbIndex>,
    /// The number of announced keys that are not loaded yet.
    keys_to_come: u64,
    /// The loaded keys, by database and hash, whose values are to be spilled next.
    victims: Vec<(DbIndex, u64)>,
}

impl Spilling {
    /// Notes that the snapshot announces `keys` keys in `db`.
    pub(super) fn announce(&mut self, db: DbIndex, keys: u64) {
        if self.announced.insert(db) {
            self.keys_to_come = self.keys_to_come.saturating_add(keys);
        }
    }

    /// Chooses the values of `batch` for spilling if memory is full. They have just been loaded into `db`.
    pub(super) fn on_loaded(&mut self, server: &mut ServerState, db: DbIndex, batch: &Batch) {
        if server.keyspace.pending_free() > 0 {
            free_discarded(&mut server.keyspace, &mut *server.host, FREED_PER_BATCH);
        }
        self.keys_to_come = self.keys_to_come.saturating_sub(batch.len() as u64);
        let names = (0..batch.len()).map(|index| batch.key(index));
        let name_bytes = names.clone().map(<[u8]>::len).min().unwrap_or(0) as u64;
        let to_come = self
            .keys_to_come
            .saturating_mul(name_bytes + COLD_KEY_BYTES);
        if server.ctx().excess_memory_after(to_come) > 0 {
            let hashes = names.map(|name| (db, server.keyspace.loaded_key(name).hash));
            self.victims.extend(hashes);
        }
    }

    /// Spills values as far as necessary. Returns whether loading must pause until the store takes values again.
    ///
    /// # Errors
    /// When memory is far over its limit, and the store is full or has failed. If the snapshot `is_from_primary`,
    /// loading pauses instead: after an error, the primary would only have to send the snapshot again.
    pub(super) fn make_room(
        &mut self,
        ctx: &mut ServerCtx<'_>,
        eviction: &mut Eviction,
        is_from_primary: bool,
    ) -> LoadResult<bool> {
        let Some(mut tiering) = TieredKeyspace::of(ctx.keyspace) else {
            return Ok(false);
        };

        while let Some(&(db, hash)) = self.victims.last() {
            if tiering.spill_loaded(db, hash) == Spilled::Refused(Refusal::Busy) {
                return Ok(true);
            }
            self.victims.pop();
        }
        eviction.spill_some(ctx);

        if is_from_primary && reason_to_stop_replica(ctx).is_some() {
            return Ok(true);
        }

        let cause = match ctx.keyspace.tier().and_then(|tier| tier.refusal()) {
            None | Some(Refusal::Busy) => return Ok(is_store_behind(ctx)),
            Some(Refusal::Full) => {
                "the cold values have reached tiered-max-disk. Raise one of the two".to_owned()
            }
            Some(Refusal::Failed(error)) => format!(
                "cold values cannot be written: {error}. Free some space in tiered-dir, or repair its disk"
            ),
        };

        let tolerated = (ctx.config.memory.maxmemory.bytes / EXCESS_SHARE).max(EXCESS_MIN);
        if ctx.excess_memory() > tolerated {
            Err(format!(
                "the dataset does not fit into maxmemory, and {cause}"
            ))
        } else {
            Ok(false)
        }
    }
}

/// Limits the number of keys for which a table is reserved to as many as `maxmemory` can hold, if tiering is on.
pub(super) fn keys_that_fit(keyspace: &Keyspace, config: &Config, keys: u64) -> u64 {
    match (keyspace.tier(), config.memory.maxmemory.bytes) {
        (Some(_), limit @ 1..) => keys.min(limit / (2 * COLD_KEY_BYTES)),
        _ => keys,
    }
}

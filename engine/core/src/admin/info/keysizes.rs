//! The `keysizes` section of INFO: histograms of the lengths of strings and collections, and of the memory of collections.
//!
//! Redis updates them with each write. Here writes cost nothing, and the request scans the keys in slices. So the section is
//! shown only by name, and keys that change meanwhile are counted as SCAN would find them.

use super::InfoFields;
use crate::memory::bytes_of;
use dovetail_base::DbIndex;
use dovetail_command::module::{may_suspend, resume, suspend};
use dovetail_command::{Ctx, Waiting};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value::string::len_of;
use dovetail_dataset::value::{Kind, elements_of, kind_of};
use std::collections::BTreeMap;

/// How many buckets of the table a slice visits.
const SLICE_BUCKETS: usize = 256;

/// The types that have a histogram, with the ends of their fields.
const TYPES: [(Kind, &str); 5] = [
    (Kind::String, "strings_sizes"),
    (Kind::List, "lists_items"),
    (Kind::Set, "sets_items"),
    (Kind::SortedSet, "zsets_items"),
    (Kind::Hash, "hashes_items"),
];

/// The types that have a histogram of their memory under `key-memory-histograms`, with the ends of their fields.
const MEMORY_TYPES: [(Kind, &str); 4] = [
    (Kind::List, "lists_sizes"),
    (Kind::Set, "sets_sizes"),
    (Kind::SortedSet, "zsets_sizes"),
    (Kind::Hash, "hashes_sizes"),
];

/// The keys of one database.
#[derive(Debug, Default)]
struct Histograms {
    /// For each of [`TYPES`], the number of values by their length, which is rounded down to a power of two.
    by_type: [BTreeMap<usize, u64>; TYPES.len()],
    /// For each of [`MEMORY_TYPES`], the number of keys by their bytes in memory, which are rounded in the same way.
    by_memory: [BTreeMap<usize, u64>; MEMORY_TYPES.len()],
    /// The number of values whose length is unknown, because they are cold.
    cold: u64,
}

impl Histograms {
    fn add(&mut self, entry: Entry<'_>) {
        let Some(row) = TYPES.iter().position(|(kind, _)| *kind == kind_of(entry)) else {
            return;
        };
        if entry.is_cold() {
            self.cold += 1;
        } else if let Some(len) = len_of(entry).or_else(|| elements_of(entry)) {
            *self.by_type[row].entry(rounded(len)).or_default() += 1;
        }
    }

    fn add_memory(&mut self, entry: Entry<'_>, bytes: usize) {
        let row = MEMORY_TYPES
            .iter()
            .position(|(kind, _)| *kind == kind_of(entry));
        if let Some(row) = row
            && !entry.is_cold()
        {
            *self.by_memory[row].entry(rounded(bytes)).or_default() += 1;
        }
    }
}

/// Rounds down to a power of two.
fn rounded(size: usize) -> usize {
    size.checked_ilog2().map_or(0, |bits| 1 << bits)
}

/// The histograms of all databases, and how far the scan has come.
#[derive(Debug, Default)]
pub(super) struct KeySizes {
    by_db: BTreeMap<DbIndex, Histograms>,
    db: DbIndex,
    cursor: u64,
}

/// Scans the keys, and suspends the request after each slice. Transactions and scripts scan all keys at once.
pub(super) fn count(ctx: &mut Ctx<'_>) -> Result<KeySizes, Waiting> {
    // A request that was suspended runs again, and continues from its saved cursor.
    let mut sizes: KeySizes = resume(ctx).unwrap_or_default();
    let cluster = &ctx.config.cluster;
    let has_slot_memory =
        cluster.cluster_enabled && cluster.cluster_slot_stats_enabled.includes("mem");
    let with_memory = ctx.config.observe.key_memory_histograms || has_slot_memory;

    let mut buckets = 0;
    while sizes.db.index() < ctx.keyspace.count() {
        if buckets == SLICE_BUCKETS && may_suspend(ctx) {
            return Err(suspend(ctx, sizes));
        }
        let db = ctx.keyspace.peek_db(sizes.db);
        sizes.cursor = if db.is_empty() {
            0
        } else {
            buckets += 1;
            let histograms = sizes.by_db.entry(sizes.db).or_default();
            db.scan(sizes.cursor, &mut |entry| {
                histograms.add(entry);
                if with_memory {
                    histograms.add_memory(entry, bytes_of(db, entry));
                }
            })
        };
        // Cursor 0 means that the scan of this database is complete.
        if sizes.cursor == 0 {
            sizes.db = DbIndex(sizes.db.0 + 1);
        }
    }
    Ok(sizes)
}

impl KeySizes {
    /// Writes lines such as `db0_distrib_strings_sizes:0=1,16=7,4K=2`.
    pub(super) fn put(&self, out: &mut InfoFields) {
        for (DbIndex(db), histograms) in &self.by_db {
            let lengths = TYPES.iter().zip(&histograms.by_type);
            let rows = lengths.chain(MEMORY_TYPES.iter().zip(&histograms.by_memory));
            for ((_, name), counts) in rows.filter(|(_, counts)| !counts.is_empty()) {
                let counts = counts
                    .iter()
                    .map(|(len, count)| format!("{}={count}", with_unit(*len)));
                out.put(
                    format_args!("db{db}_distrib_{name}"),
                    counts.collect::<Vec<_>>().join(","),
                );
            }
            if histograms.cold > 0 {
                out.put(format_args!("db{db}_cold_values"), histograms.cold);
            }
        }
    }
}

/// 0 or a power of two, such as `512` or `4K`.
fn with_unit(len: usize) -> String {
    let thousands = len.checked_ilog2().unwrap_or(0) / 10;
    let unit = ["", "K", "M", "G", "T", "P", "E"][thousands as usize];
    format!("{}{unit}", len >> (10 * thousands))
}

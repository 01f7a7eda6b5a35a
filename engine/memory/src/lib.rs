//! The data structures of the keyspace: a [`Store`] holds the keys and values of one database.
//!
//! This package knows nothing of Redis. A record is a key, a tag of four bits for the caller, a body (an
//! integer, bytes, or a boxed object) and an optional expire time in unix milliseconds.
//!
//! The store is a hash table. A two-level directory, indexed by the top bits of the hash, points to segments
//! of 64 buckets. A bucket is one cache line with seven slots. A slot has the id of a record, and those bits
//! of the hash that a split, a merge or a scan needs. The records are in slabs of size classes.
//!
//! [`Store`] inserts, changes and removes entries, and has the expiry indexes and by group. Its [`Table`] finds, scans
//! and samples entries. [`EntryRef`] and [`EntryMut`] are the handles for one entry. An argument `hash` is always the caller's
//! 64-bit hash of the key, well mixed.
//!
//! Cost: a lookup reads two small directory tables, one cache line of a bucket, and the record. An insertion
//! changes one segment, or two when it splits one. No operation moves more than that, so the table never
//! pauses to grow.
//!
//! The package also has the collections for values that are too large for a listpack: [`PackedTable`] for the members of a
//! set or the fields of a hash, and [`RankTree`] for a sorted set. They grow and shrink in small steps as well, and can be
//! built and freed in slices.

#![expect(unsafe_code, reason = "records and tables manage their own memory")]

#[macro_use]
mod vectorized;

mod arena;
pub mod bits;
mod capture;
mod cell_pool;
mod chunked_vec;
mod cold;
mod compressed;
mod crc16;
pub mod crc64_xz;
mod directory;
pub mod dot_product;
mod entry_ref;
mod expire_time_queues;
mod expire_times;
mod groups;
mod hash;
mod heap_cells;
mod inner_expire_times;
pub mod intset;
mod large_objects;
mod linear_hash;
pub mod listpack;
mod long_strings;
mod mover;
mod name_map;
mod packed_table;
mod pages;
mod partitions;
mod prefetch;
mod radix_queue;
mod rank_tree;
mod record;
pub mod registers;
mod segment;
mod slab;
mod splice;
mod store;
mod table;
mod templates;

#[cfg(test)]
mod tests;

pub use capture::{Capture, ChangeHook};
pub use chunked_vec::heap_bytes;
pub use cold::{ColdCounts, Dropped, Unchecked};
pub use compressed::{COMPRESSED_TAG, CompressedCounts, CompressedHead};
pub use crc16::crc16_without;
pub use entry_ref::EntryRef;
pub use groups::position_in_group;
pub use hash::{GROUPS, group_in, hash_with_group};
pub use inner_expire_times::{COUNTED_TAG, Earliest, INNER_TAGS};
pub use large_objects::Weigh;
pub use mover::{Heap, HeapBlock, Mover};
pub use name_map::NameMap;
pub use packed_table::{Inserted, PackedTable, PackedTableBuilder, Rehash, Shape};
pub use pages::{ChunkKind, FreeChunk, HeapPages, PageSource};
pub use partitions::DuplicateElement;
pub use prefetch::{prefetch, prefetch_all};
pub use radix_queue::{Locator, RadixQueue};
pub use rank_tree::{ColdTreeBuilder, LeafRef, RankTree, RankTreeBuilder};
pub use record::{Body, InnerSummary, NewBody, Stub};
pub use slab::EntryId;
pub use splice::Splice;
pub use store::{Draw, Due, DueInside, EntryMut, Lookup, Store, VacantEntry};
pub use table::{AccessBits, Among, NewKeys, ObjectWalk, Prefetched, StoreStats, Table};
pub use templates::{TEMPLATE_TAG, TemplateHead, TemplateId, Templates};

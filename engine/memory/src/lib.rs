//! The data structures of the keyspace: a [`Store`] holds the keys and values of one database.
//!
//! This package knows nothing of Redis. A record is a key, a tag of four bits for the caller, a body (an
//! integer, bytes, or a boxed object) and an optional deadline in unix milliseconds.
//!
//! The store is a hash table. A two-level directory, indexed by the top bits of the hash, points to segments
//! of 64 buckets. A bucket is one cache line with seven slots. A slot has the id of a record, and those bits
//! of the hash that a split, a merge or a scan needs. The records are in slabs of size classes.
//!
//! The interface in short (`hash` is always the caller's 64-bit hash of the key, well mixed):
//!
//! ```text
//! Store<T>
//!   new(pages: Rc<dyn PageSource>) -> Self
//!   len() -> usize, is_empty() -> bool, with_deadline() -> usize
//!   prefetch_bucket(&self, hash), prefetch_record(&self, hash)
//!   find(&self, hash, key) -> Option<EntryRef<T>>
//!   find_mut(&mut self, hash, key) -> Option<EntryMut<T>>
//!   entry(&'a mut self, hash, key: &'a [u8]) -> Lookup<'a, T>
//!   insert_new(&mut self, hash, key, tag, body: NewBody<T>, deadline: Option<u64>)
//!   scan(&self, cursor, visit: &mut dyn FnMut(EntryRef<T>)) -> u64
//!   each_in_memory_order(&self, visit: &mut dyn FnMut(EntryRef<T>) -> Result<(), E>)
//!   drain_in_memory_order(&mut self, visit: the same): discards the memory of visited entries
//!   begin_capture(&mut self, to: Rc<dyn Capture<T>>), capture_some(&mut self, goes_on: &mut dyn FnMut() -> bool),
//!   is_capturing(&self) -> bool, is_capturing_record(&self) -> bool, end_capture(&mut self): shows the records of one
//!   instant in steps
//!   sample(&self, random) -> Option<EntryRef<T>>
//!   remove_due(&mut self, now_ms, steps: &mut u32, seen: &mut dyn FnMut(EntryRef<T>)) -> Due<T>
//!   nearest_deadline(&mut self, steps: &mut u32) -> Option<EntryRef<T>>
//!   due_inside(&mut self, now_ms, steps: &mut u32, earliest: Earliest<T>) -> DueInside<T>
//!   sample_with_deadline(&self, random) -> Option<EntryRef<T>>
//!   index_groups(&mut self, group_of: fn(&[u8]) -> u16), group_len(&self, group) -> usize,
//!   scan_group(&self, group, cursor, most, visit) -> u64: the entries of one group, such as a hash slot
//!   reserve(&mut self, keys), drain(&mut self, budget: &mut u32, discard)
//!   stats(&self) -> StoreStats, memory(&self) -> usize, idle_memory(&self) -> usize, check(&self)
//! Lookup<T>       Occupied(EntryMut<T>) | Vacant(VacantEntry<T>)
//! VacantEntry<T>  with_access(self, AccessBits) -> Self, insert(self, tag, NewBody<T>, deadline) -> EntryMut<T>
//! EntryRef<T>     (Copy) key, tag, body, deadline, access clock, touch(tick), mark, set_mark, id,
//!                 record_bytes, footprint, now_ms
//! EntryMut<T>     key, tag, body, deadline, access clock, touch, id, record_bytes, as_ref,
//!                 set(tag, NewBody), replace(tag, NewBody) -> Option<Box<T>>, set_tag,
//!                 set_deadline(Option<u64>), note_inner_deadline(u64, Earliest<T>),
//!                 object_mut() -> Option<&mut T>,
//!                 bytes_mut() -> Option<&mut [u8]>, resize_bytes(len) -> Option<&mut [u8]>,
//!                 into_ref(self) -> EntryRef<'a, T>, into_object(self) -> Option<&'a mut T>,
//!                 remove(self) -> Option<Box<T>>
//! Body<'a, T>     Int(i64) | Bytes(&'a [u8]) | Object(&'a T)
//! NewBody<'a, T>  Int(i64) | Bytes(&'a [u8]) | Parts(&'a [&'a [u8]]) | Object(Box<T>)
//! ```
//!
//! Cost: a lookup reads two small directory tables, one cache line of a bucket, and the record. An insertion
//! changes one segment, or two when it splits one. No operation moves more than that, so the table never
//! pauses to grow.
//!
//! The package also has the collections for values that are too large for a listpack. They grow and shrink
//! in small steps as well, and can be freed in slices.
//!
//! ```text
//! Rehash<'a>      &'a dyn Fn(&[u8]) -> u64: the caller's hash function for fields and members
//! PackedTable     a set's members, or a hash's fields with values
//!   new(shape: Shape::{Members, Pairs}) -> Self, len, is_empty, shape, memory
//!   get(&self, hash, field) -> Option<&[u8]>, contains(&self, hash, field) -> bool
//!   insert(&mut self, hash, field, value, rehash) -> Inserted::{New, Replaced}
//!   remove(&mut self, hash, field) -> bool
//!   scan(&self, cursor, visit: &mut dyn FnMut(field, value)) -> u64
//!   sample(&self, random: &mut dyn FnMut() -> u64) -> Option<(field, value)>
//!   iter(&self) -> impl Iterator<Item = (field, value)>
//!   prefetch(&self, hash), drain(&mut self, budget: &mut u32), check(&self, rehash), Clone
//! RankTree          a sorted set: members in the order of (score: f64, bytes)
//!   new() -> Self, len, is_empty, memory
//!   score(&self, hash, member) -> Option<f64>
//!   rank(&self, hash, member) -> Option<(usize, f64)>
//!   insert(&mut self, hash, member, score, rehash) -> Option<f64>: the old score
//!   remove(&mut self, hash, member, rehash) -> Option<f64>
//!   remove_range(&mut self, ranks: Range<usize>, rehash, removed: &mut dyn FnMut(member, score))
//!   at(&self, rank) -> Option<(member, score)>
//!   iter_from(&self, rank), rev_iter_from(&self, rank) -> impl Iterator<Item = (member, score)>
//!   partition_point(&self, holds: &dyn Fn(score, member) -> bool) -> usize
//!   scan(&self, cursor, rehash, visit: &mut dyn FnMut(member, score)) -> u64
//!   prefetch(&self, hash), drain(&mut self, budget: &mut u32), check(&self, rehash), Clone
//! ```

#![expect(unsafe_code, reason = "records and tables manage their own memory")]

#[macro_use]
mod vectorized;

mod arena;
pub mod bits;
mod capture;
mod cell_pool;
mod chunked_vec;
mod compact;
mod crc16;
mod deadlines;
mod directory;
mod entry;
mod groups;
mod hash;
mod inner_deadlines;
pub mod intset;
mod linear_hash;
pub mod listpack;
mod long_strings;
mod marking;
mod memory_order;
mod packed_table;
mod pages;
mod prefetch;
mod radix_queue;
mod rank_tree;
mod record;
pub mod registers;
mod scan;
mod segment;
mod slab;
mod splice;
mod store;

#[cfg(test)]
mod tests;

pub use capture::Capture;
pub use chunked_vec::heap_bytes;
pub use crc16::crc16_without;
pub use deadlines::{Draw, Due};
pub use entry::{EntryMut, EntryRef, Lookup, VacantEntry};
pub use groups::place_in_group;
pub use hash::{GROUPS, group_in, hash_with_group};
pub use inner_deadlines::{DueInside, Earliest, INNER_TAGS};
pub use marking::{AccessBits, Among, Newcomers};
pub use packed_table::{Inserted, PackedTable, Rehash, Shape};
pub use pages::{ChunkKind, HeapPages, PageSource};
pub use prefetch::prefetch;
pub use radix_queue::{Locator, RadixQueue};
pub use rank_tree::RankTree;
pub use record::{Body, NewBody};
pub use slab::EntryId;
pub use splice::Splice;
pub use store::{Store, StoreStats};

//! Fetches cold values back into memory: in the background while clients wait for them, or at once.
//!
//! Invariant: the values that the store is reading take a *share* of `maxmemory` at most, or are only one. Further reads
//! are queued here, so the values of one event loop iteration can be spilled before more arrive, however many clients
//! ask.

use super::bytes::Decoded;
use super::{Tier, TieredKeyspace};
use crate::keyspace::evictor::size_of_key;
use crate::keyspace::{Key, Keyspace};
use crate::value::expiring::{earliest, is_expiring_tag};
use crate::value::hash::write_shared;
use crate::value::{TAG_HASH_COMPACT, TAG_STREAM, Value};
use dovetail_base::{ConnId, DbIndex};
use dovetail_memory::{NewBody, Store};
use dovetail_seam::cold::{ColdError, ColdResult, Handle};
use std::collections::VecDeque;
use std::collections::hash_map::Entry as MapEntry;
use std::rc::Rc;

/// A share is `maxmemory` divided by this, but at least [`SHARE_BYTES_MIN`].
const SHARES: u64 = 16;
const SHARE_BYTES_MIN: u64 = 128 << 10;

/// Adds up the bytes of values, as long as they fit into a share of `maxmemory`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Share {
    bytes: u64,
}

impl Share {
    /// Adds the value with `handle` and returns true, if it fits. The first value always fits.
    pub fn try_add(&mut self, tier: &Tier, handle: Handle) -> bool {
        self.take_bytes(tier, tier.value_bytes(handle))
    }

    fn take_bytes(&mut self, tier: &Tier, bytes: u64) -> bool {
        let fits = tier.maxmemory.get() == 0
            || self.bytes == 0
            || self.bytes + bytes <= tier.share_bytes();
        if fits {
            self.bytes += bytes;
        }
        fits
    }
}

/// Lets the store read a share of `maxmemory` at a time.
#[derive(Debug, Default)]
pub(super) struct ReadQueue {
    /// The values that the store is reading.
    running: Share,
    /// The reads that the store does not know of yet, with the bytes of their values.
    waiting: VecDeque<(Handle, u64)>,
}

/// Where the bytes of a read go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Destination {
    /// Into the record of the key, which was in this database when the read began.
    Record(DbIndex),
    PageCache,
    BatchCache,
}

/// A read that the store has not finished.
#[derive(Debug)]
pub(super) struct Read {
    destination: Destination,
    /// The bytes of the value.
    bytes: u64,
    /// The first client that waits for the value, and all later ones. Some may have disconnected.
    first: Option<ConnId>,
    others: Vec<ConnId>,
    /// Set if no record has the handle any longer, so the value must be removed after the read.
    pub(super) is_dropped: bool,
}

impl Tier {
    pub(super) fn share_bytes(&self) -> u64 {
        (self.maxmemory.get() / SHARES).max(SHARE_BYTES_MIN)
    }

    /// Like [`Self::start_fetch`], for a page.
    pub(super) fn start_page_read(&self, handle: Handle) -> bool {
        self.start_read(Destination::PageCache, handle)
    }

    /// Like [`Self::start_fetch`], for a value that stays cold.
    pub(super) fn start_batch_read(&self, handle: Handle) {
        self.start_read(Destination::BatchCache, handle);
    }

    /// Begins to fetch the cold value with `handle` for a key in `db`, unless that has begun already. Returns whether
    /// it has begun a read.
    pub fn start_fetch(&self, db: DbIndex, handle: Handle) -> bool {
        self.start_read(Destination::Record(db), handle)
    }

    /// Queues a read of `handle` for `destination`. Returns false if the value is being read
    /// already.
    fn start_read(&self, destination: Destination, handle: Handle) -> bool {
        let mut reads = self.reads.borrow_mut();
        let vacant = match reads.entry(handle) {
            MapEntry::Vacant(vacant) => vacant,
            MapEntry::Occupied(mut read) => {
                // A hot value serves the batch too.
                if read.get().destination == Destination::BatchCache {
                    read.get_mut().destination = destination;
                }
                return false;
            }
        };

        let bytes = self.value_bytes(handle);
        vacant.insert(Read {
            destination,
            bytes,
            first: None,
            others: Vec::new(),
            is_dropped: false,
        });
        self.read_queue
            .borrow_mut()
            .waiting
            .push_back((handle, bytes));
        self.start_queued_reads();
        true
    }

    /// Like [`Self::start_fetch`], for a value that nothing waits for yet. It does nothing if the read would be queued.
    pub fn fetch_ahead(&self, db: DbIndex, handle: Handle) -> bool {
        self.has_room_to_read(handle) && self.start_fetch(db, handle)
    }

    pub(super) fn has_room_to_read(&self, handle: Handle) -> bool {
        let queue = self.read_queue.borrow();
        let mut running = queue.running;
        queue.waiting.is_empty() && running.try_add(self, handle)
    }

    fn start_queued_reads(&self) {
        let queue = &mut *self.read_queue.borrow_mut();
        while let Some(&(handle, bytes)) = queue.waiting.front()
            && queue.running.take_bytes(self, bytes)
        {
            queue.waiting.pop_front();
            self.store().start_read(handle);
        }
    }

    /// Makes [`TieredKeyspace::finish_fetches`] name `conn` when the running read of `handle` has ended.
    pub fn wait_for(&self, handle: Handle, conn: ConnId) {
        let mut reads = self.reads.borrow_mut();
        let read = reads.get_mut(&handle);
        debug_assert!(read.is_some(), "the client would wait forever");
        if let Some(read) = read {
            match read.first {
                None => read.first = Some(conn),
                Some(_) => read.others.push(conn),
            }
        }
    }

    /// Whether the value with `handle` is being read.
    pub fn is_reading(&self, handle: Handle) -> bool {
        self.reads.borrow().contains_key(&handle)
    }

    /// The number of running reads.
    pub fn pending_reads(&self) -> usize {
        self.reads.borrow().len()
    }

    /// The clients that wait for a read, in no defined order. Some may have disconnected.
    pub fn waiting_clients(&self) -> Vec<ConnId> {
        let reads = self.reads.borrow();
        let clients = reads
            .values()
            .flat_map(|read| read.first.iter().chain(&read.others));
        clients.copied().collect()
    }
}

impl TieredKeyspace<'_> {
    /// Makes the values hot whose reads have ended. Appends the clients that have waited for them to `clients`, and
    /// the reads that have failed to `failures`.
    pub fn finish_fetches(
        &mut self,
        clients: &mut Vec<ConnId>,
        failures: &mut Vec<(Handle, ColdError)>,
    ) {
        let keyspace = &mut *self.keyspace;
        let tier = &*self.tier;
        tier.store().take_reads(&mut |handle, stored| {
            let Some(read) = tier.reads.borrow_mut().remove(&handle) else {
                debug_assert!(false, "the store ends a read that has not begun");
                return;
            };
            tier.read_queue.borrow_mut().running.bytes -= read.bytes;
            clients.extend(read.first.into_iter().chain(read.others));
            // The record gave up its handle during the read, so the store can remove the value now.
            if read.is_dropped {
                tier.dropped.borrow_mut().push(handle.0);
                return;
            }

            let delivered =
                stored.and_then(|stored| deliver(keyspace, tier, read.destination, handle, stored));
            if let Err(error) = delivered {
                tier.stats.borrow_mut().read_errors += 1;
                failures.push((handle, error));
            }
        });
        tier.start_queued_reads();
    }

    /// Makes the value of `key` hot if it is cold, even if the key has expired. All clients wait for the disk.
    ///
    /// # Errors
    /// When the value cannot be read. It stays cold.
    pub fn fetch_now(&mut self, db: DbIndex, key: &Key<'_>) -> ColdResult<()> {
        let tier = Rc::clone(&self.tier);
        if let Some(value) = self.paged_value(db, key) {
            return tier.page_in_now(value);
        }

        let keyspace = &mut *self.keyspace;
        let tier = &*self.tier;
        let entry = keyspace.peek_db(db).store().find(key.hash, key.bytes);
        let Some(stub) = entry.and_then(|entry| entry.stub()) else {
            return Ok(());
        };

        let handle = Handle(stub.handle);
        if tier.read_now(handle, |value| install(keyspace, tier, db, handle, value))? {
            Ok(())
        } else {
            Err(ColdError::damaged(
                "the store has returned the value of another key",
            ))
        }
    }
}

/// Gives the bytes that the store has read for `handle` to their `destination`.
fn deliver(
    keyspace: &mut Keyspace,
    tier: &Tier,
    destination: Destination,
    handle: Handle,
    stored: &[u8],
) -> ColdResult<()> {
    match destination {
        // After SWAPDB the key is in another database. Its clients then ask for it again.
        Destination::Record(db) => {
            install(keyspace, tier, db, handle, tier.decode(stored)?);
        }
        Destination::PageCache => {
            let paging = &mut *tier.paging.borrow_mut();
            paging.on_read(handle, stored, tier.share_bytes());
        }
        Destination::BatchCache => {
            if let Some(cache) = tier.batch_cache() {
                cache.borrow_mut().insert(handle, stored);
            }
        }
    }
    Ok(())
}

/// Puts `value` into the record of its key, if that is still cold and has `handle`. Returns whether it did.
fn install(
    keyspace: &mut Keyspace,
    tier: &Tier,
    db: DbIndex,
    handle: Handle,
    value: Decoded<'_>,
) -> bool {
    let key = keyspace.key(value.key);
    let store = keyspace.db(db).store_mut();
    let mut indexed_at = None;
    let mut is_stream = false;
    let is_hot = value.put(|mut tag, body| {
        is_stream = tag == TAG_STREAM;
        if is_expiring_tag(tag)
            && let Some(cold) = store.find(key.hash, key.bytes)
        {
            // The lowest bit of the tag belongs to the index of expire times, and may have changed meanwhile.
            tag = cold.tag();
            indexed_at = earliest(cold);
        }

        // A hash shares its field names again, unless that makes it too small to spill: each record with a copy must be movable.
        let mut buffer = Vec::new();
        if let NewBody::Bytes(bytes) = body
            && write_shared(store.templates_mut(), tag, bytes, &mut buffer)
            && buffer.len() >= tier.min_bytes
        {
            let shared = NewBody::Bytes(&buffer);
            return store.make_hot(key.hash, key.bytes, handle.0, TAG_HASH_COMPACT, shared);
        }
        store.make_hot(key.hash, key.bytes, handle.0, tag, body)
    });
    if !is_hot {
        return false;
    }

    // Active expiry has postponed this value if an earlier read has failed.
    if indexed_at.is_some() && store.find(key.hash, key.bytes).and_then(earliest) < indexed_at {
        keyspace.db(db).note_elements(&key);
    }
    if is_stream {
        keyspace.db(db).note_idempotent_ids(&key);
    }

    tier.stats.borrow_mut().fetched += 1;
    // Nothing else can be spilled at present (`is_stuck`). Remember this value: the store still has
    // its copy, so it can be spilled again without a write.
    if tier.is_stuck.get()
        && let Some(entry) = keyspace.peek_db(db).store().find(key.hash, key.bytes)
    {
        let locator = Store::<Value>::locator(key.hash);
        let fetched = &mut *tier.fetched_while_stuck.borrow_mut();
        fetched.push(db, locator, size_of_key(entry));
    }
    true
}

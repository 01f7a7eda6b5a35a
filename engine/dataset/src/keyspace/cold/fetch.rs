//! Fetches cold values back into memory: in the background while clients wait for them, or at once.
//!
//! Invariant: the values that the store is reading take a *share* of `maxmemory` at most, or are only one. Further reads
//! are queued here, so the values of one event loop iteration can be spilled before more arrive, however many clients
//! ask.

use super::bytes::Decoded;
use super::{Tier, Tiering};
use crate::keyspace::{Key, Keyspace};
use crate::value::Value;
use dovetail_base::{ConnId, DbIndex};
use dovetail_memory::Store;
use dovetail_seam::cold::{ColdError, ColdResult, Handle};
use std::collections::VecDeque;
use std::collections::hash_map::Entry as MapEntry;
use std::rc::Rc;

/// A share is `maxmemory` divided by this, but has at least so many bytes.
const SHARES: u64 = 16;
const SHARE_BYTES_MIN: u64 = 128 << 10;

/// Adds up the bytes of values, as long as they fit into a share of `maxmemory`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Share {
    bytes: u64,
}

impl Share {
    /// Adds the value with `handle` and returns true, if it fits. The first value always fits.
    pub fn take(&mut self, tier: &Tier, handle: Handle) -> bool {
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

/// A read that the store has not finished.
#[derive(Debug, Default)]
pub(super) struct Read {
    /// The database in which the key was when the read began.
    db: DbIndex,
    /// The bytes of the value.
    bytes: u64,
    /// The first client that waits for the value, and all later ones. Some may have disconnected.
    first: Option<ConnId>,
    others: Vec<ConnId>,
    /// Set if no record has the handle any longer, so the value must be removed after the read.
    pub(super) is_dropped: bool,
    /// The bytes are a page, and go into the cache.
    is_page: bool,
}

impl Tier {
    fn share_bytes(&self) -> u64 {
        (self.maxmemory.get() / SHARES).max(SHARE_BYTES_MIN)
    }

    /// Like [`Self::start_fetch`], for a page.
    pub(super) fn start_page_read(&self, handle: Handle) -> bool {
        let has_started = self.start_fetch(DbIndex(0), handle);
        if let Some(read) = self.reads.borrow_mut().get_mut(&handle) {
            read.is_page = true;
        }
        has_started
    }

    /// Begins to fetch the cold value with `handle` for a key in `db`, unless that has begun already. Returns whether
    /// it has begun a read.
    pub fn start_fetch(&self, db: DbIndex, handle: Handle) -> bool {
        let mut reads = self.reads.borrow_mut();
        let MapEntry::Vacant(vacant) = reads.entry(handle) else {
            return false;
        };
        let bytes = self.value_bytes(handle);
        vacant.insert(Read {
            db,
            bytes,
            ..Read::default()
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
        queue.waiting.is_empty() && running.take(self, handle)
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

    /// Makes [`Tiering::finish_fetches`] name `conn` when the running read of `handle` has ended.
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

impl Tiering<'_> {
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
            if read.is_dropped {
                return tier.dropped.borrow_mut().push(handle.0);
            }
            let taken = stored.and_then(|stored| {
                if read.is_page {
                    tier.paging
                        .borrow_mut()
                        .on_read(handle, stored, tier.share_bytes());
                } else {
                    // After SWAPDB the key is in another database. Its clients then ask for it again.
                    install(keyspace, tier, read.db, handle, tier.decode(stored)?);
                }
                Ok(())
            });
            if let Err(error) = taken {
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
            Err(ColdError(
                "the store has returned the value of another key".to_owned(),
            ))
        }
    }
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
    let is_hot = value.put(|tag, body| store.make_hot((key.hash, key.bytes), handle.0, tag, body));
    tier.stats.borrow_mut().fetched += u64::from(is_hot);
    if is_hot && tier.is_stuck.get() {
        let locator = Store::<Value>::locator(key.hash);
        tier.borrowed.borrow_mut().push_back((db, locator));
    }
    is_hot
}

//! Reads cold values ahead, for work that looks at many of them and leaves them cold: the building of an index, or an aggregation.
//!
//! Shape: a read in the background only puts the bytes into a small cache, where [`Tier::with_value`] finds them. A value that is not
//! there is read at once, so no result depends on a batch. All batches share the cache, which is freed with the last one.

use super::Tier;
use crate::keyspace::Entry;
use dovetail_base::map::{Map, map};
use dovetail_seam::cold::Handle;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

/// A batch is full when its values have this many bytes. It takes no more than twice as many.
const BATCH_BYTES: u64 = 1 << 20;
/// The cache drops its oldest values when it has more bytes.
const CACHE_BYTES: usize = 4 << 20;
/// About the memory of an entry in the cache, besides the bytes of its value.
const ENTRY_BYTES: usize = 96;

/// The values that batches have read.
#[derive(Debug)]
pub(super) struct BatchCache {
    values: Map<Handle, Rc<[u8]>>,
    /// From the oldest to the newest, each with its memory.
    order: VecDeque<(Handle, usize)>,
    bytes: usize,
}

impl BatchCache {
    pub(super) fn insert(&mut self, handle: Handle, bytes: &[u8]) {
        while self.bytes > CACHE_BYTES
            && let Some((oldest, memory)) = self.order.pop_front()
        {
            self.values.remove(&oldest);
            self.bytes -= memory;
        }
        self.values.insert(handle, bytes.into());
        self.order.push_back((handle, bytes.len() + ENTRY_BYTES));
        self.bytes += bytes.len() + ENTRY_BYTES;
    }

    /// Drops the bytes of a former value, because a new one has got its handle.
    pub(super) fn forget(&mut self, handle: Handle) {
        self.values.remove(&handle);
    }

    pub(super) fn clear(&mut self) {
        self.values.clear();
        self.order.clear();
        self.bytes = 0;
    }

    pub(super) const fn memory(&self) -> usize {
        self.bytes
    }
}

/// Some cold values that are needed soon.
#[derive(Debug)]
pub struct ReadBatch {
    tier: Rc<Tier>,
    cache: Rc<RefCell<BatchCache>>,
    /// The reads that may still run.
    reads: RefCell<Vec<Handle>>,
    bytes: u64,
}

impl ReadBatch {
    /// A batch is full when it has begun this many reads.
    pub const VALUES: usize = 128;

    /// An empty batch. Create it before the previous one is dropped, so that the cache stays.
    #[must_use]
    pub fn new(tier: &Rc<Tier>) -> Self {
        let cache = tier.batch_cache().unwrap_or_else(|| {
            Rc::new(RefCell::new(BatchCache {
                values: map(0),
                order: VecDeque::new(),
                bytes: 0,
            }))
        });
        tier.batch_cache.replace(Rc::downgrade(&cache));
        Self {
            tier: Rc::clone(tier),
            cache,
            reads: RefCell::default(),
            bytes: 0,
        }
    }

    /// Starts to read the value of `entry`, if it is cold.
    pub fn add(&mut self, entry: Entry<'_>) {
        let Some(stub) = entry.stub() else {
            return;
        };
        if self.bytes >= 2 * BATCH_BYTES {
            return;
        }

        let handle = Handle(stub.handle);
        self.bytes += self.tier.value_bytes(handle);
        if !self.cache.borrow().values.contains_key(&handle) {
            self.tier.start_batch_read(handle);
            self.reads.get_mut().push(handle);
        }
    }

    /// Whether further values should wait for the next batch.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.bytes >= BATCH_BYTES || self.reads.borrow().len() >= Self::VALUES
    }

    /// A read of the batch that still runs. Its end wakes the event loop.
    #[must_use]
    pub fn awaited(&self) -> Option<Handle> {
        let reads = &mut *self.reads.borrow_mut();
        while reads
            .pop_if(|handle| !self.tier.is_reading(*handle))
            .is_some()
        {}
        reads.last().copied()
    }
}

impl Tier {
    pub(super) fn batch_cache(&self) -> Option<Rc<RefCell<BatchCache>>> {
        self.batch_cache.borrow().upgrade()
    }

    /// The stored bytes of a cold value, if a [`ReadBatch`] has read them.
    pub fn batched_bytes(&self, handle: Handle) -> Option<Rc<[u8]>> {
        self.batch_cache()?.borrow().values.get(&handle).cloned()
    }
}

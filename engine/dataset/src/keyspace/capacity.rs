//! Estimates how many bytes the keys of an eviction policy take, and how many they may take.
//!
//! Values grow and shrink without notice, so the size of the keys is their number times the mean of a sample. The
//! capacity is this size, plus the keys that would fit into the free memory. It is most exact when memory is full.

use super::Entry;
use super::evictor::size_of_key;
use crate::value::Value;
use dovetail_base::rng::Rng;
use dovetail_memory::{Among, Store};
use std::cell::{Cell, RefCell};

/// The number of keys in one sample.
const SAMPLE_KEYS: u64 = 32;
/// The mean is a moving average over about this many samples.
const SAMPLES_AVERAGED: u64 = 16;
/// About the bytes that the table and a policy need for a key, which `Candidate::bytes` does not include.
const KEY_OVERHEAD: u64 = 24;
/// The policy learns of a new capacity if it differs from the last one by more than that one divided by this.
const NOTICEABLE_SHARE: u64 = 16;
/// The capacity of a database for which no memory is left, in bytes.
const CAPACITY_MIN: u64 = 4096;

/// The memory of the server, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MemoryUse {
    /// `maxmemory`; 0 is no limit.
    pub(super) limit: u64,
    /// The memory that counts towards the limit.
    pub(super) used: u64,
}

/// The estimates for the policy of one database.
pub(super) struct Capacity {
    among: Among,
    /// The mean size of [`SAMPLE_KEYS`] keys.
    sample_bytes: Cell<u64>,
    /// The number of keys at the time of the last sample.
    keys_when_sampled: Cell<u64>,
    /// The capacity that the policy knows.
    reported: Option<u64>,
    rng: RefCell<Rng>,
}

impl Capacity {
    pub(super) fn new(among: Among, seed: u64) -> Self {
        Self {
            among,
            sample_bytes: Cell::new(0),
            keys_when_sampled: Cell::new(0),
            reported: None,
            rng: RefCell::new(Rng::new(seed)),
        }
    }

    /// Whether most keys are newer than the last sample.
    fn is_outdated(&self, keys: u64) -> bool {
        keys > 2 * self.keys_when_sampled.get()
    }

    /// Adds a sample to the mean size of the keys.
    pub(super) fn sample(&self, store: &Store<Value>) {
        let keys = count_among(store, self.among);
        if keys == 0 {
            self.keys_when_sampled.set(0);
            return;
        }

        let (mut bytes, mut count) = (0, 0);
        let mut add = |entry: Entry<'_>| {
            bytes += u64::from(size_of_key(entry));
            count += 1;
            count < SAMPLE_KEYS
        };
        let mut rng = self.rng.borrow_mut();
        if self.among == Among::Movable {
            store.sample_movable(rng.bits(), &mut |_, entry| add(entry));
        } else {
            let draw = |_| match self.among {
                Among::WithTtl => store.sample_with_ttl(rng.bits()),
                _ => store.sample(rng.bits()),
            };
            for entry in (0..SAMPLE_KEYS).filter_map(draw) {
                add(entry);
            }
        }

        let Some(sampled) = (bytes * SAMPLE_KEYS).checked_div(count) else {
            return;
        };
        self.sample_bytes.set(if self.is_outdated(keys) {
            sampled
        } else {
            (self.sample_bytes.get() * (SAMPLES_AVERAGED - 1) + sampled) / SAMPLES_AVERAGED
        });
        self.keys_when_sampled.set(keys);
    }

    /// The estimated size of all keys from which the policy chooses.
    pub(super) fn bytes_of_keys(&self, store: &Store<Value>) -> u64 {
        let keys = count_among(store, self.among);
        if self.is_outdated(keys) {
            self.sample(store);
        }
        keys.saturating_mul(self.sample_bytes.get()) / SAMPLE_KEYS
    }

    /// Estimates the capacity, and returns it if the policy must learn of it. Without a limit there is no capacity.
    pub(super) fn update(&mut self, store: &Store<Value>, memory: MemoryUse) -> Option<u64> {
        if memory.limit == 0 {
            return None;
        }

        let present = self.bytes_of_keys(store);
        let difference = self.without_overhead(memory.limit.abs_diff(memory.used));
        let capacity = if memory.used < memory.limit {
            present.saturating_add(difference)
        } else {
            present.saturating_sub(difference)
        };
        let capacity = capacity.min(memory.limit).max(CAPACITY_MIN);

        let is_close = |known: u64| known.abs_diff(capacity) <= known / NOTICEABLE_SHARE;
        if self.reported.is_some_and(is_close) {
            return None;
        }
        self.reported = Some(capacity);
        self.reported
    }

    /// The size of the keys that fill `bytes` of memory.
    fn without_overhead(&self, bytes: u64) -> u64 {
        match self.sample_bytes.get() / SAMPLE_KEYS {
            0 => bytes,
            mean => bytes - bytes / (mean + KEY_OVERHEAD) * KEY_OVERHEAD,
        }
    }
}

/// The number of keys of this kind.
pub(super) fn count_among(store: &Store<Value>, among: Among) -> u64 {
    let count = match among {
        Among::All => store.len(),
        Among::WithTtl => store.with_ttl(),
        Among::Movable => store.cold_counts().movable,
    };
    count as u64
}

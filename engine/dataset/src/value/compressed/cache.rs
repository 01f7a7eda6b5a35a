//! The read cache: uncompressed copies of the compressed strings that are read often.
//!
//! Shape: a copy is found by the compressed bytes, not by its key. So no write, expiry or flush has to invalidate it; a copy
//! that nobody asks for is evicted in time. A string is admitted when it is read for the second time within a short while,
//! so a scan of all keys displaces nothing. Eviction is CLOCK.
//! Invariant: a hit compares all compressed bytes, so a hash collision costs only a miss.
//! Source: the doorkeeper is from Einziger, Friedman and Manes, "TinyLFU", ACM Transactions on Storage, 2017.

use bytes::Bytes;
use dovetail_base::map::{Map, map};
use dovetail_memory::heap_bytes;
use std::collections::VecDeque;

/// The doorkeeper has one cell for this many bytes of the cache, so it remembers fewer strings than typically fit. With
/// a longer memory, it would admit many strings that are evicted before their first hit, and each of those costs more than a miss.
const BYTES_PER_DOORKEEPER_CELL: usize = 4 << 10;
/// About the bytes that a copy takes in the map and in the queue, and for its reference count.
const OVERHEAD_BYTES: usize = 128;
/// One eviction passes over at most this many copies that were read recently.
const SECOND_CHANCES_MAX: usize = 16;

/// The size and the counters of the read cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStats {
    /// The memory of the copies, in bytes.
    pub bytes: usize,
    /// Reads of compressed strings that found a copy.
    pub hits: u64,
    /// Reads that had to decompress their string.
    pub misses: u64,
}

#[derive(Debug)]
struct Cached {
    /// The serial number of the dictionary, and the body of the record. Together they determine `text`.
    serial: u64,
    body: Box<[u8]>,
    text: Bytes,
    was_read: bool,
}

impl Cached {
    fn memory(&self) -> usize {
        heap_bytes(self.body.len()) + heap_bytes(self.text.len()) + OVERHEAD_BYTES
    }
}

#[derive(Debug)]
pub(crate) struct ReadCache {
    /// The copies, by the hash of their compressed bytes.
    copies: Map<u64, Cached>,
    /// The keys of `copies`, in the order in which eviction visits them.
    queue: VecDeque<u64>,
    /// Some bits of the hashes of the strings that were missed last. It is allocated at the first miss.
    doorkeeper: Vec<u16>,
    bytes_max: usize,
    pub(crate) stats: CacheStats,
}

impl Default for ReadCache {
    fn default() -> Self {
        Self::new(0)
    }
}

impl ReadCache {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            copies: map(seed),
            queue: VecDeque::new(),
            doorkeeper: Vec::new(),
            bytes_max: 0,
            stats: CacheStats::default(),
        }
    }

    /// The string whose record has `body` and needs the dictionary with this `serial`. On a miss, `decompress` computes it.
    pub(super) fn read(
        &mut self,
        serial: u64,
        body: &[u8],
        decompress: impl FnOnce() -> Vec<u8>,
    ) -> Bytes {
        let hash = self.copies.hasher().hash_one((serial, body));
        if let Some(cached) = self.copies.get_mut(&hash)
            && cached.serial == serial
            && *cached.body == *body
        {
            cached.was_read = true;
            self.stats.hits += 1;
            return cached.text.clone();
        }

        self.stats.misses += 1;
        let text = Bytes::from(decompress());
        if self.was_missed_recently(hash) && !self.copies.contains_key(&hash) {
            let cached = Cached {
                serial,
                body: body.into(),
                text: text.clone(),
                was_read: false,
            };
            self.admit(hash, cached);
        }
        text
    }

    /// Notes a miss in the doorkeeper, and returns whether that still remembers an earlier one.
    fn was_missed_recently(&mut self, hash: u64) -> bool {
        let cells = self.bytes_max.div_ceil(BYTES_PER_DOORKEEPER_CELL);
        if cells == 0 {
            return false;
        }
        if self.doorkeeper.len() != cells {
            self.doorkeeper = vec![0; cells];
        }

        let [a, b, c, d, e, f, ..] = hash.to_le_bytes();
        let index = u32::from_le_bytes([a, b, c, d]) as usize % cells;
        let fingerprint = u16::from_le_bytes([e, f]);
        std::mem::replace(&mut self.doorkeeper[index], fingerprint) == fingerprint
    }

    fn admit(&mut self, hash: u64, cached: Cached) {
        let bytes = cached.memory();
        if bytes > self.bytes_max {
            return;
        }

        // If the limit was lowered, `trim` frees the excess. A read makes room only for its own copy.
        let target = self.stats.bytes.max(self.bytes_max) - bytes;
        while self.stats.bytes > target {
            self.evict();
        }
        self.stats.bytes += bytes;
        self.copies.insert(hash, cached);
        self.queue.push_back(hash);
    }

    /// Drops the oldest copy that was not read since eviction last passed it.
    fn evict(&mut self) {
        for chances_left in (0..=SECOND_CHANCES_MAX).rev() {
            let hash = self.queue.pop_front().expect("the bytes belong to a copy");
            let cached = self.copies.get_mut(&hash).expect("the queue is exact");
            if chances_left > 0 && std::mem::take(&mut cached.was_read) {
                self.queue.push_back(hash);
            } else {
                self.stats.bytes -= cached.memory();
                self.copies.remove(&hash);
                return;
            }
        }
    }

    /// Limits the cache to `bytes_max`, and drops up to `steps` copies that exceed the limit. Returns whether more must go.
    pub(crate) fn trim(&mut self, bytes_max: usize, steps: usize) -> bool {
        self.bytes_max = bytes_max;
        for _ in 0..steps {
            if self.stats.bytes <= bytes_max {
                break;
            }
            self.evict();
        }

        if bytes_max == 0 && self.copies.is_empty() {
            self.copies.shrink_to_fit();
            self.queue = VecDeque::new();
            self.doorkeeper = Vec::new();
        }
        self.stats.bytes > bytes_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the string with this number, and returns whether that was a hit.
    fn hits(cache: &mut ReadCache, serial: u64, number: u32) -> bool {
        let text = [&serial.to_le_bytes()[..], &number.to_le_bytes(), &[0; 1000]].concat();
        let before = cache.stats.hits;
        let read = cache.read(serial, &number.to_le_bytes(), || text.clone());
        assert_eq!(read, text);
        cache.stats.hits > before
    }

    fn cache_of(bytes_max: usize) -> ReadCache {
        let mut cache = ReadCache::new(1);
        cache.trim(bytes_max, 0);
        cache
    }

    #[test]
    fn the_third_read_is_a_hit_unless_the_dictionary_differs() {
        let mut cache = cache_of(1 << 20);
        let reads = [0, 0, 0, 1].map(|serial| hits(&mut cache, serial, 7));
        assert_eq!(reads, [false, false, true, false]);
    }

    #[test]
    fn a_string_that_is_read_often_outlasts_those_that_are_read_twice() {
        let mut cache = cache_of(16 << 10);
        hits(&mut cache, 0, 0);
        hits(&mut cache, 0, 0);
        for number in 1..200 {
            assert!(hits(&mut cache, 0, 0));
            hits(&mut cache, 0, number);
            hits(&mut cache, 0, number);
            assert!(cache.stats.bytes <= 16 << 10);
        }
        assert!(!hits(&mut cache, 0, 1));
    }

    #[test]
    fn a_lower_limit_frees_the_copies_in_steps() {
        let mut cache = cache_of(1 << 20);
        for number in 0..30 {
            hits(&mut cache, 0, number / 2);
        }
        assert!(cache.trim(0, 10));
        assert!(!cache.trim(0, 10));
        assert_eq!((cache.stats.bytes, cache.copies.capacity()), (0, 0));
    }
}

//! FIFO, the baseline that every other policy is compared with.
//!
//! Almost every run includes it, so traces that only read get a shortcut: [`replay_accesses`] needs no queue.

use std::collections::VecDeque;
use std::hint::select_unpredictable;

use anyhow::{Context as _, Result};
use dovetail_memory::prefetch;

use super::cache::Cache;
use super::replay::{Chooser, Outcome, PREFETCH_DISTANCE};
use crate::trace::{Accesses, Request, Trace};

/// Replays a trace without operations through a FIFO cache.
pub(super) fn replay_accesses(trace: &Trace, capacity: u64, warm_up: u64) -> Result<Outcome> {
    let mut log = Log {
        evicted_at: vec![0; trace.distinct()],
        written: 0,
        capacity,
    };
    let mut outcome = Outcome::default();
    let mut position = 0;
    let mut cached_after_warm_up = 0;
    trace.each_chunk_of_accesses(|accesses| {
        let (warming, counted) = accesses.split_at(warm_up.saturating_sub(position));
        log.serve(warming, &mut Outcome::default());
        if warming.count() > 0 && position + warming.count() == warm_up {
            cached_after_warm_up = log.cached_keys();
        }
        log.serve(counted, &mut outcome);
        position += accesses.count();
        Ok(())
    })?;

    outcome.cached_keys = log.cached_keys();
    outcome.fills = outcome.reads - outcome.hits;
    let stored = outcome.fills - outcome.refused;
    outcome.evictions = cached_after_warm_up + stored - outcome.cached_keys;
    Ok(outcome)
}

/// A FIFO cache as a log to which each miss appends its object. Without deletions, the cache holds exactly the objects
/// that begin within the last `capacity` bytes. So the time of an object's eviction is known when it is stored.
struct Log {
    /// For each key, the length of the log from which on the key is not cached.
    evicted_at: Vec<u64>,
    /// The length of the log in bytes.
    written: u64,
    capacity: u64,
}

impl Log {
    /// Counts the reads, the hits and the refused objects in `outcome`.
    fn serve(&mut self, accesses: Accesses<'_>, outcome: &mut Outcome) {
        let (evicted_at, capacity) = (self.evicted_at.as_mut_slice(), self.capacity);
        let mut written = self.written;
        let (mut hits, mut refused_bytes) = (0, 0);
        for (index, (&key, &size)) in accesses.keys.iter().zip(accesses.sizes).enumerate() {
            if let Some(&later) = accesses.keys.get(index + PREFETCH_DISTANCE) {
                prefetch(&evicted_at[later as usize]);
            }
            let end = &mut evicted_at[key as usize];
            let size = u64::from(size);
            let is_hit = written < *end;
            hits += u64::from(is_hit);
            if size <= capacity {
                *end = select_unpredictable(is_hit, *end, written + capacity + 1);
                written += select_unpredictable(is_hit, 0, size);
            } else if !is_hit {
                outcome.refused += 1;
                refused_bytes += size;
            }
        }

        let read_bytes = accesses.bytes();
        outcome.reads += accesses.count();
        outcome.hits += hits;
        outcome.read_bytes += read_bytes;
        outcome.hit_bytes += read_bytes - refused_bytes - (written - self.written);
        self.written = written;
    }

    fn cached_keys(&self) -> u64 {
        let cached = self.evicted_at.iter().filter(|&&end| self.written < end);
        cached.count() as u64
    }
}

/// The cached keys, oldest first. A key that is deleted keeps its place as a stale entry, which saves a linked list.
pub(super) struct Fifo {
    queue: VecDeque<u32>,
    /// The number of stale entries of each key. They come before its valid entry, if it has one.
    stale_of_key: Vec<u32>,
    stale: usize,
}

impl Fifo {
    pub(super) fn new(keys: usize) -> Self {
        Self {
            queue: VecDeque::new(),
            stale_of_key: vec![0; keys],
            stale: 0,
        }
    }

    /// Removes the oldest entry. Returns its key, unless it is stale.
    fn pop(&mut self) -> Option<u32> {
        let key = self.queue.pop_front()?;
        if self.stale == 0 || self.stale_of_key[key as usize] == 0 {
            return Some(key);
        }
        self.stale_of_key[key as usize] -= 1;
        self.stale -= 1;
        None
    }
}

impl Chooser for Fifo {
    fn enter(&mut self, _: &mut Cache, request: &Request, _: u64) {
        self.queue.push_back(request.key);
    }

    fn leave(&mut self, _: &Cache, key: u32) {
        self.stale_of_key[key as usize] += 1;
        self.stale += 1;

        // If keys expire before they are evicted, nothing else would remove their entries.
        if self.stale > self.queue.len() / 2 {
            for _ in 0..self.queue.len() {
                let valid = self.pop();
                self.queue.extend(valid);
            }
        }
    }

    fn pick(&mut self, cache: &mut Cache) -> Result<u32> {
        /// How many evictions ahead the slot of a key is prefetched.
        const AHEAD: usize = 8;
        if let Some(&later) = self.queue.get(AHEAD) {
            cache.prefetch(later);
        }
        let victim = (0..self.queue.len()).find_map(|_| self.pop());
        victim.context("the cache is empty")
    }
}

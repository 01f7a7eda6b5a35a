//! FIFO, the baseline that every other policy is compared with.

use std::collections::VecDeque;

use anyhow::{Context as _, Result};

use super::cache::Cache;
use super::key_map::KeyMap;
use super::replay::Chooser;
use crate::trace::Request;

/// The cached keys, oldest first. A key that is deleted keeps its place as a stale entry, which saves a linked list.
pub(super) struct Fifo {
    queue: VecDeque<u32>,
    /// The number of stale entries of each key. They come before its valid entry, if it has one.
    stale_of_key: KeyMap<u32>,
    stale: usize,
}

impl Fifo {
    pub(super) fn new(keys: usize) -> Self {
        Self {
            queue: VecDeque::new(),
            stale_of_key: KeyMap::new(keys, 0),
            stale: 0,
        }
    }

    /// Removes the oldest entry. Returns its key, unless it is stale.
    #[inline]
    fn pop(&mut self) -> Option<u32> {
        let key = self.queue.pop_front()?;
        if self.stale == 0 || *self.stale_of_key.get(key) == 0 {
            return Some(key);
        }
        let left = self.stale_of_key.remove(key) - 1;
        if left > 0 {
            *self.stale_of_key.entry(key) = left;
        }
        self.stale -= 1;
        None
    }
}

impl Chooser for Fifo {
    #[inline]
    fn enter(&mut self, _: &mut Cache, request: &Request, _: u64) {
        self.queue.push_back(request.key);
    }

    fn leave(&mut self, _: &Cache, key: u32) {
        *self.stale_of_key.entry(key) += 1;
        self.stale += 1;

        // If keys expire before they are evicted, nothing else would remove their entries.
        if self.stale > self.queue.len() / 2 {
            for _ in 0..self.queue.len() {
                let valid = self.pop();
                self.queue.extend(valid);
            }
        }
    }

    #[inline]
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

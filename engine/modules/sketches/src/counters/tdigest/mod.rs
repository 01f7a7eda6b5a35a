//! The t-digest: it estimates quantiles of many numbers from a short list of weighted means, called centroids.
//!
//! Redis collects new values in a buffer, and merges them into the centroids when a client reads or the digest is
//! saved. Its later estimates therefore depend on reads and saves. Here every write ends with that merge, so a digest
//! is always in the form that is saved and read. Redis has the same digest if a client reads after each write.
//!
//! Source: Dunning and Ertl, "Computing Extremely Accurate Quantiles Using t-Digests", 2019.

mod commands;
mod estimate;
mod persist;
#[cfg(test)]
mod tests;

pub(crate) use commands::SPECS;
pub(crate) use persist::TYPE;

use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::value_type::ValueType;
use std::f64::consts::TAU;

/// The highest total weight of a digest. Up to here, an `f64` holds every whole number, so sums of weights are exact.
const WEIGHT_MAX: f64 = ((1_u64 << 53) - 1) as f64;
/// Up to this many new centroids are inserted into the sorted list one by one, which is faster than sorting it.
const INSERTED_MAX: usize = 16;
/// The number of centroids for which a list gets spare room, so that not every new one needs an allocation.
const SPARE: usize = 8;

/// The mean of some neighbouring values.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Centroid {
    mean: f64,
    /// The number of the values: a whole number above 0.
    weight: f64,
}

impl Centroid {
    /// Adds the values of `next`, whose mean is not lower.
    fn absorb(&mut self, next: Self) {
        self.weight += next.weight;
        let mut mean = self.mean + (next.mean - self.mean) * next.weight / self.weight;
        if !mean.is_finite() {
            // The formula above has the rounding of Redis, but overflows for huge values.
            let share = next.weight / self.weight;
            mean = self.mean * (1.0 - share) + next.mean * share;
        }
        self.mean = mean.clamp(self.mean, next.mean);
    }
}

#[derive(Clone, Debug, PartialEq)]
struct Digest {
    /// A higher compression gives more centroids, and better estimates.
    compression: u32,
    /// Sorted by their means, which lie between `min` and `max`.
    centroids: Vec<Centroid>,
    /// The sum of the weights of all centroids.
    weight: f64,
    min: f64,
    max: f64,
    /// How often the centroids were compressed, for TDIGEST.INFO.
    compressions: u64,
}

/// The error for a write after which the total weight would exceed [`WEIGHT_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Overflow;

impl Digest {
    fn new(compression: u32) -> Self {
        Self {
            compression,
            centroids: Vec::new(),
            weight: 0.0,
            min: f64::MAX,
            max: f64::MIN,
            compressions: 0,
        }
    }

    /// The number of centroids for which Redis allocates memory. A digest must never have more.
    fn capacity(&self) -> usize {
        (self.compression as usize)
            .saturating_mul(6)
            .saturating_add(10)
    }

    /// The bytes of memory that Redis allocates for the digest.
    fn redis_bytes(&self) -> u64 {
        16 * self.capacity() as u64 + 8
    }

    /// Adds centroids with finite means: single values, or the centroids of another digest.
    fn add(&mut self, mut new: &[Centroid]) -> Result<(), Overflow> {
        if self.weight + new.iter().map(|centroid| centroid.weight).sum::<f64>() > WEIGHT_MAX {
            return Err(Overflow);
        }

        while !new.is_empty() {
            let room = (self.capacity() - 1).saturating_sub(self.centroids.len());
            let (batch, rest) = new.split_at(room.min(new.len()));
            self.insert(batch);
            self.compress();
            new = rest;
        }

        let len = self.centroids.len();
        if self.centroids.capacity() > len + len / 4 + 2 * SPARE {
            self.centroids.shrink_to(len + SPARE);
        }
        Ok(())
    }

    /// Puts `batch` into the sorted list. Of centroids with equal means, the older ones come first.
    fn insert(&mut self, batch: &[Centroid]) {
        let list = &mut self.centroids;
        if list.capacity() - list.len() < batch.len() {
            list.reserve_exact(batch.len().max(SPARE));
        }

        for new in batch {
            self.weight += new.weight;
            if new.mean < self.min {
                self.min = new.mean;
            }
            if new.mean > self.max {
                self.max = new.mean;
            }
            if batch.len() <= INSERTED_MAX {
                list.insert(list.partition_point(|old| old.mean <= new.mean), *new);
            }
        }

        if batch.len() > INSERTED_MAX {
            list.extend_from_slice(batch);
            sort(list);
        }
    }

    /// Merges neighbouring centroids as far as the compression allows, and leaves room for at least one more.
    fn compress(&mut self) {
        if self.weight <= 1.0 {
            return;
        }
        self.compressions = self.compressions.wrapping_add(1);
        let mut scale = f64::from(self.compression) / (TAU * self.weight * self.weight.ln());
        self.merge_neighbours(scale);
        // Only a tiny compression with a huge weight can need more passes.
        while self.centroids.len() >= self.capacity() - 1 {
            scale /= 2.0;
            self.merge_neighbours(scale);
        }
    }

    /// Merges neighbours from the lowest mean up, as long as their weight times `scale` is at most `q * (1 - q)` for
    /// the quantiles `q` at both of their ends. So the centroids are small near the minimum and the maximum.
    fn merge_neighbours(&mut self, scale: f64) {
        let list = &mut self.centroids[..];
        let total = self.weight;
        let limit_at = |weight: f64| weight / total * (1.0 - weight / total);

        let mut done = 0;
        let mut below = 0.0;
        let mut current = list[0];
        for index in 1..list.len() {
            let next = list[index];
            let both = current.weight + next.weight;
            if both * scale <= limit_at(below) && both * scale <= limit_at(below + both) {
                current.absorb(next);
            } else {
                list[done] = current;
                done += 1;
                below += current.weight;
                current = next;
            }
        }

        list[done] = current;
        self.centroids.truncate(done + 1);
    }
}

/// Sorts centroids by their means, and keeps the order of those with equal means.
fn sort(centroids: &mut [Centroid]) {
    // Adding 0 makes -0 equal to 0.
    centroids.sort_by(|left, right| (left.mean + 0.0).total_cmp(&(right.mean + 0.0)));
}

impl ValueType for Digest {
    fn memory(&self) -> usize {
        heap_bytes(size_of::<Self>())
            + heap_bytes(self.centroids.capacity() * size_of::<Centroid>())
    }

    fn check(&self) {
        let means = self.centroids.iter().map(|centroid| centroid.mean);
        assert!(means.clone().is_sorted());
        assert!(
            means
                .clone()
                .all(|mean| self.min <= mean && mean <= self.max)
        );
        assert!(self.centroids.len() <= self.capacity());
        let weights = self.centroids.iter().map(|centroid| centroid.weight);
        assert_eq!(self.weight, weights.sum::<f64>());
    }

    fn defragment(&mut self, mover: &mut Mover) {
        mover.vec(&mut self.centroids);
    }
}

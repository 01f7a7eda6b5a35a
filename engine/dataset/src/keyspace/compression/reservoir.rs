//! A reservoir sample: a random selection of all strings that were offered, in random order and of limited size.
//!
//! The order matters, because Zstandard takes the contents of a dictionary only from the first three quarters of its samples.

use dovetail_base::rng::Rng;
use dovetail_seam::compression::Samples;

/// About the memory that a sample takes besides its bytes.
const OVERHEAD_BYTES: usize = 32;
/// Long strings are cut, so that the reservoir has room for this many.
const SAMPLES_MIN: usize = 64;
/// No string is cut to fewer bytes.
const CUT_BYTES_MIN: usize = 4 << 10;
/// This fraction of the bytes is held out for the trial, but at most [`HELD_OUT_BYTES_MAX`]: clients wait for the trial.
const HELD_OUT_SHARE: usize = 9;
const HELD_OUT_BYTES_MAX: usize = 128 << 10;

#[derive(Debug)]
pub(super) struct Reservoir {
    samples: Vec<Box<[u8]>>,
    /// The memory of the samples, and its limit.
    memory: usize,
    limit: usize,
    /// Each string so far is in the reservoir with this probability, as a fraction of `u64::MAX`.
    chance: u64,
    rng: Rng,
}

impl Reservoir {
    pub(super) fn new(limit: usize, seed: u64) -> Self {
        Self {
            samples: Vec::new(),
            memory: 0,
            limit,
            chance: u64::MAX,
            rng: Rng::new(seed),
        }
    }

    pub(super) const fn memory(&self) -> usize {
        self.memory
    }

    /// Whether it was offered more than it can hold.
    pub(super) const fn is_full(&self) -> bool {
        self.chance < u64::MAX
    }

    /// Takes the beginning of `text` with the same probability as all earlier strings.
    pub(super) fn offer(&mut self, text: &[u8]) {
        if self.rng.bits() > self.chance {
            return;
        }
        let len = text.len().min(CUT_BYTES_MIN.max(self.limit / SAMPLES_MIN));
        self.samples.push(text[..len].into());
        self.memory += len + OVERHEAD_BYTES;

        let last = self.samples.len() - 1;
        let place = usize::try_from(self.rng.below(last as u64 + 1));
        self.samples.swap(last, place.unwrap_or(last));
        self.limit_to(self.limit);
    }

    /// Sets the limit in bytes, and drops random samples until the others fit.
    pub(super) fn limit_to(&mut self, limit: usize) {
        self.limit = limit;
        while self.memory > limit
            && let Some(dropped) = self.samples.pop()
        {
            self.memory -= dropped.len() + OVERHEAD_BYTES;
            self.chance -= self.chance / (self.samples.len() as u64 + 1);
        }
    }

    /// Empties the reservoir. Returns the samples for a training, and those that are held out for its trial.
    pub(super) fn split(&mut self) -> (Samples, Samples) {
        let memory = std::mem::take(&mut self.memory);
        let held_out_bytes = HELD_OUT_BYTES_MAX.min(memory / HELD_OUT_SHARE);
        let mut training = Samples::with_capacity(memory - held_out_bytes);
        let mut held_out = Samples::default();

        let mut held_memory = 0;
        for sample in std::mem::take(&mut self.samples) {
            if held_memory < held_out_bytes {
                held_memory += sample.len() + OVERHEAD_BYTES;
                held_out.push(&sample);
            } else {
                training.push(&sample);
            }
        }
        (training, held_out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_of_the_samples_comes_evenly_from_all_times() {
        const LIMIT: usize = 200_000;
        let mut reservoir = Reservoir::new(LIMIT, 1);
        for number in 0..40_000_usize {
            let quarter = u8::try_from(number / 10_000).unwrap();
            reservoir.offer(&[quarter; 100][..=number % 100]);
            assert!(reservoir.memory() <= LIMIT);
        }

        let (training, _) = reservoir.split();
        let quarters = Vec::from_iter(training.iter().map(|sample| sample[0]));
        for half in quarters.chunks_exact(quarters.len() / 2) {
            let mut counts = [0; 4];
            for quarter in half {
                counts[usize::from(*quarter)] += 1;
            }
            let is_even = |count: &usize| (half.len() / 5..half.len() / 3).contains(count);
            assert!(counts.iter().all(is_even), "{counts:?}");
        }
    }
}

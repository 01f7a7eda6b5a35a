//! A time series: its samples, settings, labels and compaction rules.
//!
//! A rule links two keys: the source has the rule, and the destination names its source. Nothing tells a series that
//! the other key is gone, so a link counts only while both ends name each other; see `commands::links`.

use crate::chunk::Sample;
use crate::fold::{Change, Fold};
use crate::labels::{Label, Labels};
use crate::range::Visible;
use crate::rule::{Rule, Update};
use crate::samples::{Order, Samples};
use crate::saved;
use dovetail_config::DuplicatePolicy;
use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::value_type::{
    ItemWriter, LONG_BYTES, ModuleId, ModuleValue, Pageable, Position, ValueType,
};
use std::ops::ControlFlow;

/// The steps for passing a sample to one rule.
const RULE_STEPS: u64 = 8;
/// The bytes of a sample that is not compressed.
const SAMPLE_BYTES: u64 = 16;
/// A compressed sample takes at least two bits.
const SAMPLES_PER_BYTE_MAX: usize = 4;
/// The most steps for a change in a chunk of the default size, 4096 bytes.
const USUAL_CHANGE_STEPS: u64 = 2 * 4096 * SAMPLES_PER_BYTE_MAX as u64;
/// A usual series has so many rules with long buckets, and these have up to a day of one sample per second.
const USUAL_RULES: usize = 4;
const USUAL_BUCKET_LEN: usize = 100_000;

/// The option IGNORE: a sample is dropped if it is at most this far from the newest one, in time and in value.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Ignore {
    pub(crate) time: u64,
    pub(crate) value: f64,
}

/// Why a sample was not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The sample is older than the retention allows.
    TooOld,
    /// The series has a sample with this timestamp, and the duplicate policy is `block`.
    Duplicate,
    /// The duplicate policy would have to combine NaN with a number.
    MixesNan,
}

/// The changes that the rules of a series make to their destinations, each with the key of the destination.
pub(crate) type Updates = Vec<(Box<[u8]>, Update)>;

#[derive(Debug)]
pub(crate) struct Series {
    pub(crate) samples: Samples,
    /// Samples that are more than this many milliseconds older than the newest one are hidden; 0 hides none.
    pub(crate) retention: u64,
    /// `None` if `ts-duplicate-policy` applies.
    pub(crate) policy: Option<DuplicatePolicy>,
    pub(crate) ignore: Ignore,
    pub(crate) labels: Labels,
    /// The key of the series whose rule writes to this one.
    pub(crate) source: Option<Box<[u8]>>,
    pub(crate) rules: Vec<Rule>,
}

impl Series {
    /// A series with `samples`, and no other settings.
    pub(crate) fn new(samples: Samples) -> Self {
        Self {
            samples,
            retention: 0,
            policy: None,
            ignore: Ignore::default(),
            labels: Labels::default(),
            source: None,
            rules: Vec::new(),
        }
    }

    /// About the bytes that the series takes in memory or in a file, whichever is more.
    pub(crate) fn whole_bytes(&self) -> usize {
        // A chunk is saved at its full size, however little memory it takes.
        let saved = self.samples.chunks().len() * self.samples.chunk_size as usize;
        self.memory().max(saved)
    }

    /// The samples within the retention.
    pub(crate) fn visible(&self) -> Visible<'_> {
        Visible::new(&self.samples, self.retention)
    }

    /// The time of the newest sample, if `sample` is so close to it that IGNORE drops it.
    pub(crate) fn ignores(&self, sample: Sample) -> Option<u64> {
        let newest = self.samples.newest()?;
        let is_close = sample.time.checked_sub(newest.time)? <= self.ignore.time
            && (sample.value - newest.value).abs() <= self.ignore.value;
        is_close.then_some(newest.time)
    }

    /// Whether a sample at `time` is later than all others.
    pub(crate) fn is_after_newest(&self, time: u64) -> bool {
        self.samples
            .newest()
            .is_none_or(|newest| newest.time < time)
    }

    /// The steps that appending a sample takes.
    pub(crate) fn append_steps(&self) -> u64 {
        self.rules.len() as u64 * RULE_STEPS
    }

    /// The steps that a change at `time`, among the stored samples, takes: its chunk is decoded and encoded, and each rule computes its
    /// bucket again. The command adds up to `added` samples before that.
    pub(crate) fn change_steps(&self, time: u64, added: usize) -> u64 {
        let stored = self.samples.len_around(time, time);
        // A chunk that is full is split.
        let full = self.samples.chunk_size as usize * SAMPLES_PER_BYTE_MAX;
        let chunk = (stored + added).min(full.max(stored));
        (2 * chunk + self.bucket_lens(time, added).sum::<usize>()) as u64 + self.append_steps()
    }

    /// The part of [`Self::change_steps`] that goes beyond a usual chunk, and the buckets of usual rules.
    pub(crate) fn unusual_change_steps(&self, time: u64, added: usize) -> u64 {
        let mut lens: Vec<usize> = self.bucket_lens(time, added).collect();
        lens.sort_unstable();
        let longest = lens.into_iter().rev().take(USUAL_RULES);
        let usual: usize = longest.map(|len| len.min(USUAL_BUCKET_LEN)).sum();
        self.change_steps(time, added)
            .saturating_sub(USUAL_CHANGE_STEPS + usual as u64)
    }

    /// For each rule, about how many samples it reads for the bucket of `time`.
    fn bucket_lens(&self, time: u64, added: usize) -> impl Iterator<Item = usize> {
        self.rules.iter().map(move |rule| {
            let bucket = rule.aggregation.bucket_of(time);
            self.samples.len_around(bucket.start, bucket.last) + added
        })
    }

    /// The bytes of input that the series counts as in the budget of a command.
    pub(crate) fn input(&self) -> u64 {
        self.samples.len() as u64 * SAMPLE_BYTES
    }

    /// The change that `sample` makes, which is not later than the newest one.
    pub(crate) fn change_by(
        &self,
        sample: Sample,
        policy: DuplicatePolicy,
    ) -> Result<Change, Refused> {
        let Sample { time, value } = sample;
        if time < self.visible().oldest_time() {
            return Err(Refused::TooOld);
        }
        let old = self.samples.get(time);
        let new = old.map_or(Ok(value), |old| combine(old, value, policy))?;
        Ok(Change { time, old, new })
    }

    /// Adds a sample from a client, and passes it to the rules. `folds` is empty, or has an item for each rule. Returns false if
    /// the series is as before.
    pub(crate) fn add(
        &mut self,
        mut sample: Sample,
        policy: DuplicatePolicy,
        folds: &[Fold],
        updates: &mut Updates,
    ) -> Result<bool, Refused> {
        let is_appended = self.is_after_newest(sample.time);
        if !is_appended {
            let Change { old, new, .. } = self.change_by(sample, policy)?;
            // With rules, even the same value is a change: each rule computes the bucket again, and may then
            // include samples that were added before the rule existed.
            if old.map(f64::to_bits) == Some(new.to_bits()) && self.rules.is_empty() {
                return Ok(false);
            }
            sample.value = new;
        }

        self.put(sample);
        for (index, rule) in self.rules.iter_mut().enumerate() {
            let source = Visible::new(&self.samples, self.retention);
            let update = match folds.get(index) {
                _ if is_appended => rule.appended(sample, source),
                None | Some(Fold::Recompute) => rule.changed(sample.time, source),
                Some(Fold::Open(accumulator)) => {
                    rule.accumulator = *accumulator;
                    None
                }
                Some(Fold::Closed(update)) => Some(*update),
            };
            updates.extend(update.map(|update| (rule.destination.clone(), update)));
        }
        Ok(true)
    }

    /// The latest time at which a sample may have passed the retention. The chunk in which the retention begins must be in memory.
    pub(crate) fn expired_until(&self) -> Option<u64> {
        let oldest = self.visible().oldest_time();
        let limit = oldest.checked_sub(1)?;
        let chunks = self.samples.chunks();
        let index = self.samples.chunk_from(oldest);
        if chunks.get(index)?.first().time < oldest {
            let newest = self.samples.first_of(0, limit, Order::NewestFirst);
            return newest.map(|sample| sample.time);
        }

        match index.checked_sub(1) {
            Some(before) => Some(chunks[before].last().time),
            // `put` never frees the last two chunks, so a series with one chunk still has its first sample.
            None => (chunks.len() > 1).then_some(limit),
        }
    }

    /// Stores a sample, regardless of policies and rules. Frees the chunks beyond the retention whenever a new chunk
    /// begins.
    pub(crate) fn put(&mut self, sample: Sample) {
        let oldest = self.visible().oldest_time();
        if !self.is_after_newest(sample.time) {
            self.samples.upsert(sample);
        } else if self.samples.push(sample) {
            self.samples
                .remove_chunks(0..self.samples.chunk_from(oldest));
        }
    }

    /// Removes the samples from `from` to `to`, tells the rules, and returns the number of removed samples.
    pub(crate) fn remove(&mut self, from: u64, to: u64, updates: &mut Updates) -> usize {
        let newest = self.visible().newest_time();
        let removed = self.samples.remove(from, to);
        for rule in self.rules.iter_mut().filter(|_| removed > 0) {
            let source = Visible::new(&self.samples, self.retention);
            for update in rule.removed(from, to, newest, source) {
                updates.push((rule.destination.clone(), update));
            }
        }
        removed
    }

    /// The rule that writes to the key `destination`.
    pub(crate) fn rule_for(&self, destination: &[u8]) -> Option<&Rule> {
        let mut rules = self.rules.iter();
        rules.find(|rule| *rule.destination == *destination)
    }

    /// Removes the links with `key`. Returns whether there were any.
    pub(crate) fn unlink(&mut self, key: &[u8]) -> bool {
        let rules = self.rules.len();
        self.rules.retain(|rule| *rule.destination != *key);
        self.source.take_if(|source| **source == *key).is_some() || self.rules.len() < rules
    }
}

/// The value that stays when a sample with the value `new` arrives at a timestamp that has the value `old`.
fn combine(old: f64, new: f64, policy: DuplicatePolicy) -> Result<f64, Refused> {
    Ok(match policy {
        DuplicatePolicy::Block => return Err(Refused::Duplicate),
        DuplicatePolicy::First => old,
        DuplicatePolicy::Last => new,
        _ if old.is_nan() != new.is_nan() => return Err(Refused::MixesNan),
        DuplicatePolicy::Min if old < new => old,
        DuplicatePolicy::Max if old > new => old,
        DuplicatePolicy::Min | DuplicatePolicy::Max => new,
        DuplicatePolicy::Sum => old + new,
    })
}

impl ValueType for Series {
    fn memory(&self) -> usize {
        let destinations = self.rules.iter().map(|rule| &rule.destination);
        let names = destinations.chain(&self.source);
        heap_bytes(size_of::<Self>())
            + self.samples.memory()
            + self.labels.memory()
            + heap_bytes(self.rules.capacity() * size_of::<Rule>())
            + names.map(|name| heap_bytes(name.len())).sum::<usize>()
    }

    fn free_effort(&self) -> usize {
        self.samples.chunks().len() + self.rules.len()
    }

    fn drain(&mut self, budget: &mut u32) {
        while *budget > 0 && self.free_effort() > 0 {
            if self.rules.pop().is_none() {
                self.samples.remove_chunks(0..1);
            }
            *budget -= 1;
        }
    }

    fn is_long(&self) -> bool {
        self.whole_bytes() > LONG_BYTES
    }

    fn pageable(&self) -> Option<&dyn Pageable> {
        Some(self)
    }

    fn pageable_mut(&mut self) -> Option<&mut dyn Pageable> {
        Some(self)
    }

    fn check(&self) {
        self.samples.check();
    }

    fn defragment(&mut self, mover: &mut Mover) {
        self.samples.defragment(mover);
        self.labels.defragment(mover);
        mover.vec(&mut self.rules);
        mover.items(&mut self.rules, |mover, rule| {
            mover.slice(&mut rule.destination);
        });
        if let Some(source) = &mut self.source {
            mover.slice(source);
        }
    }
}

impl ModuleValue for Series {
    fn id(&self) -> ModuleId {
        saved::id_of(self)
    }

    fn save(&self, from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
        saved::save(self, from, out)
    }

    /// The copy has no rules and no source.
    fn duplicate(&self) -> Box<dyn ModuleValue> {
        Box::new(Self {
            samples: self.samples.duplicate(),
            labels: self.labels.clone(),
            source: None,
            rules: Vec::new(),
            ..*self
        })
    }

    fn exact_copy(&self) -> Box<dyn ModuleValue> {
        Box::new(Self {
            samples: self.samples.duplicate(),
            labels: self.labels.clone(),
            source: self.source.clone(),
            rules: self.rules.clone(),
            ..*self
        })
    }

    /// Covers settings, labels and visible samples, but neither the division into chunks nor the links to other keys.
    fn digest(&self, feed: &mut dyn FnMut(&[u8])) {
        let settings = [
            self.retention,
            self.samples.chunk_size.into(),
            self.samples.encoding() as u64,
            self.policy.map_or(0, |policy| policy as u64 + 1),
            self.ignore.time,
            self.ignore.value.to_bits(),
            self.labels.len() as u64,
        ];
        feed(settings.map(u64::to_le_bytes).as_flattened());
        for text in self.labels.iter().flat_map(<[_; 2]>::from) {
            feed(&(text.len() as u64).to_le_bytes());
            feed(text);
        }

        let visible = self.visible();
        visible.scan(0, u64::MAX, Order::OldestFirst, &mut |batch| {
            for sample in batch {
                let words = [sample.time, sample.value.to_bits()];
                feed(words.map(u64::to_le_bytes).as_flattened());
            }
            ControlFlow::Continue(())
        });
    }

    fn label(&self, position: usize) -> Option<Label<'_>> {
        self.labels.get(position)
    }

    fn unblocks_clients(&self) -> bool {
        true
    }

    fn linked_keys(&self) -> Vec<Box<[u8]>> {
        let destinations = self.rules.iter().map(|rule| &rule.destination);
        destinations.chain(&self.source).cloned().collect()
    }

    fn linked_key_renamed(&mut self, from: &[u8], to: &[u8]) -> bool {
        let mut has_changed = self.unlink(to);
        let destinations = self.rules.iter_mut().map(|rule| &mut rule.destination);
        for name in destinations.chain(&mut self.source) {
            if **name == *from {
                *name = to.into();
                has_changed = true;
            }
        }
        has_changed
    }
}

//! The content of one simulated file, now and after a power loss.
//!
//! Shape: `live` is the content that calls see, `durable` the content at the last successful sync. Both are
//! equal up to `stable`. The ranges in `lost` belong to failed syncs: the kernel has dropped their pages and
//! considers them clean, so later syncs write zeros there.

use dovetail_base::rng::Rng;
use std::ops::Range;

/// A disk writes a sector of this size completely or not at all.
const SECTOR_BYTES: usize = 512;

/// What a file may contain after the durable bytes when power was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TornWrite {
    /// The written bytes, cut at any position.
    Prefix,
    /// The full length, with zeros in place of sectors that were not written.
    Zeros,
    /// The full length, with random bytes in place of sectors that were not written.
    Garbage,
}

/// The content that a sync makes durable when it ends.
#[derive(Clone, Debug)]
pub(super) struct SyncSnapshot {
    from: usize,
    tail: Vec<u8>,
    version: u64,
}

/// The content of a file.
#[derive(Clone, Debug, Default)]
pub(super) struct FileImage {
    pub(super) live: Vec<u8>,
    pub(super) durable: Vec<u8>,
    stable: usize,
    lost: Vec<Range<usize>>,
    /// Truncations that no sync has covered: the length and the version after each. Lengths increase.
    cuts: Vec<(usize, u64)>,
    /// Counts changes. It prevents a sync that ends late from undoing a newer one.
    version: u64,
    durable_version: u64,
}

impl FileImage {
    pub(super) fn append(&mut self, bytes: &[u8]) {
        self.live.extend_from_slice(bytes);
        self.version += 1;
    }

    pub(super) fn truncate(&mut self, len: usize) {
        self.live.resize(len, 0);
        self.stable = self.stable.min(len);
        for range in &mut self.lost {
            range.end = range.end.min(len);
        }
        self.lost.retain(|range| !range.is_empty());
        self.version += 1;
        self.cuts.retain(|(shorter, _)| *shorter < len);
        self.cuts.push((len, self.version));
    }

    pub(super) fn begin_sync(&self) -> SyncSnapshot {
        let mut tail = self.live[self.stable..].to_vec();
        for range in &self.lost {
            let from = range.start.max(self.stable) - self.stable;
            let to = range.end.max(self.stable) - self.stable;
            tail[from..to].fill(0);
        }
        SyncSnapshot {
            from: self.stable,
            tail,
            version: self.version,
        }
    }

    pub(super) fn end_sync(&mut self, covered: SyncSnapshot) {
        if covered.version < self.durable_version {
            return;
        }
        self.durable_version = covered.version;
        self.durable.truncate(covered.from);
        self.durable.extend_from_slice(&covered.tail);
        self.cuts.retain(|(_, version)| *version > covered.version);
        // Bytes that were stable before need no comparison.
        let from = covered.from.min(self.stable);
        let same = self.durable[from..].iter().zip(&self.live[from..]);
        self.stable = from + same.take_while(|(durable, live)| durable == live).count();
    }

    /// A sync has failed: its pages are dropped.
    pub(super) fn fail_sync(&mut self, covered: &SyncSnapshot) {
        let end = (covered.from + covered.tail.len()).min(self.live.len());
        if covered.from < end {
            self.lost.push(covered.from..end);
        }
    }

    /// Draws the content after a power loss; it becomes both `live` and `durable`.
    pub(super) fn lose_power(&mut self, tear: TornWrite, rng: &mut Rng) {
        let found = match below(rng, 4) {
            0 => self.durable.clone(),
            1 if self.lost.is_empty() => self.live.clone(),
            _ => self.torn(tear, rng),
        };
        *self = Self {
            live: found.clone(),
            stable: found.len(),
            durable: found,
            ..Self::default()
        };
    }

    fn torn(&self, tear: TornWrite, rng: &mut Rng) -> Vec<u8> {
        // After an unsynced truncation the old end may still be there.
        if self.live.len() < self.durable.len() && below(rng, 2) == 0 {
            return self.durable.clone();
        }
        let safe = self.durable.len();
        let shortest = self.cuts.first().map_or(safe, |(shortest, _)| *shortest);
        let floor = shortest.min(safe);
        let len = floor + below(rng, self.live.len() - floor + 1);
        let mut found = self.live[..len].to_vec();
        found[..floor].copy_from_slice(&self.durable[..floor]);
        if tear == TornWrite::Prefix {
            let lost = self.lost.iter().filter(|range| range.end > floor);
            if let Some(first) = lost.map(|range| range.start).min() {
                found.truncate(first.max(floor));
            }
            return found;
        }
        let mut at = floor;
        while at < len {
            let end = ((at / SECTOR_BYTES + 1) * SECTOR_BYTES).min(len);
            let is_lost = self.lost.iter().any(|r| r.start < end && at < r.end);
            if is_lost || below(rng, 3) == 0 {
                self.unwritten(&mut found[at..end], at, tear, rng);
            }
            at = end;
        }
        found
    }

    /// Fills a sector that was not written: with its old durable bytes, then zeros or random bytes.
    fn unwritten(&self, into: &mut [u8], at: usize, tear: TornWrite, rng: &mut Rng) {
        if tear == TornWrite::Garbage {
            rng.fill(into);
        } else {
            into.fill(0);
        }
        let old = self.durable.get(at..).unwrap_or_default();
        let known = old.len().min(into.len());
        into[..known].copy_from_slice(&old[..known]);
    }
}

pub(super) fn below(rng: &mut Rng, bound: usize) -> usize {
    usize::try_from(rng.below(bound as u64)).expect("a number below a usize is one")
}

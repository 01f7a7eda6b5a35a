//! Deltas: a page that has changed only a little is stored as its difference from an earlier page, its *base*.
//!
//! While a page is in memory, its value reports each change to a [`Draft`], which tracks the parts of the base that are left.
//! The delta then refers to these parts, and has all other bytes itself. The engine applies it whenever it reads the page.
//! Format: `docs/internals/formats/cold-values.md`.
//! Invariant: a base is never a delta. Each delta replaces the previous one, so a page never needs more than two reads.
//! Source: the delta records of Levandoski, Lomet and Sengupta, "LLAMA: A Cache/Storage Subsystem for Modern Hardware" (2013).

use super::Page;
use dovetail_base::varint::{push, push_text, try_take, try_take_text};
use std::ops::Range;

/// A draft ends after this many changes, so that a page which clients keep in memory stops paying for it.
const CHANGES_MAX: u32 = 32;
/// A delta is at most this fraction of its page. A larger one saves too little to pay for the second read.
const DELTA_SHARE: usize = 3;

/// Bytes of the base that the page still has.
#[derive(Clone, Copy, Debug)]
struct Run {
    /// Their offset in the page.
    at: usize,
    /// Their offset in the base.
    base_at: usize,
    len: usize,
}

/// Tracks how a page in memory differs from its base in the store.
///
/// A value gets it from [`PageReader::read_with_draft`](super::PageReader::read_with_draft), and passes it to
/// [`PageWriter::write_changed`](super::PageWriter::write_changed). In between, the value must report every change of the page's
/// bytes with [`Self::splice`], or drop the draft. Dropping it is always safe: the page is then written in full.
#[derive(Clone, Debug)]
pub struct Draft {
    base: Page,
    /// In the order of both offsets.
    runs: Vec<Run>,
    /// The present length of the page.
    len: usize,
    /// The bytes of all deltas that were written for this base so far.
    written: usize,
    changes: u32,
}

impl Draft {
    /// About the bytes of memory that a draft takes, with its place in a map.
    pub const MEMORY_BYTES: usize = 160;

    /// For the engine: the draft of a page that is not a delta.
    #[must_use]
    pub fn of(base: &Page) -> Self {
        debug_assert!(base.base().is_none(), "a base is never a delta");
        let len = base.bytes();
        let whole = Run {
            at: 0,
            base_at: 0,
            len,
        };
        Self {
            base: base.clone(),
            runs: vec![whole],
            len,
            written: 0,
            changes: 0,
        }
    }

    /// For the engine: applies `delta` to the bytes of the base of `page`. Returns the bytes of the page, and its draft. `None` if
    /// the three do not belong together.
    #[must_use]
    pub fn apply(page: &Page, base_bytes: &[u8], mut delta: &[u8]) -> Option<(Vec<u8>, Self)> {
        let delta_len = delta.len();
        let base_len: usize = try_take(&mut delta)?;
        let written_before: usize = try_take(&mut delta)?;
        if base_len != base_bytes.len() {
            return None;
        }

        let mut bytes = Vec::with_capacity(page.bytes().min(base_len + delta_len));
        let mut runs = Vec::new();
        let mut rest = base_bytes;
        while !delta.is_empty() {
            bytes.extend_from_slice(try_take_text(&mut delta)?);
            let skipped: usize = try_take(&mut delta)?;
            let len: usize = try_take(&mut delta)?;
            rest = rest.get(skipped..)?;
            runs.push(Run {
                at: bytes.len(),
                base_at: base_len - rest.len(),
                len,
            });
            bytes.extend_from_slice(rest.split_off(..len)?);
        }

        runs.retain(|run| run.len > 0);
        let draft = Self {
            base: page.base()?.clone(),
            runs,
            len: bytes.len(),
            written: written_before.checked_add(delta_len)?,
            changes: 0,
        };
        (bytes.len() == page.bytes()).then_some((bytes, draft))
    }

    /// The page in the store that a delta would refer to.
    #[must_use]
    pub const fn base(&self) -> &Page {
        &self.base
    }

    /// The length that the page has after the reported changes, in bytes.
    #[must_use]
    pub const fn page_bytes(&self) -> usize {
        self.len
    }

    /// Reports that the bytes `removed` of the page were replaced by `inserted` other bytes. Returns false if the page has changed
    /// too much for a delta: drop the draft then.
    #[must_use = "a useless draft keeps its base in the store"]
    pub fn splice(&mut self, removed: Range<usize>, inserted: usize) -> bool {
        debug_assert!(removed.end <= self.len, "the page has these bytes");

        // Each run keeps its part before the change, and its part after it, which moves.
        let mut runs = Vec::with_capacity(self.runs.len() + 1);
        for run in &self.runs {
            let end = run.at + run.len;
            if run.at < removed.start {
                let len = end.min(removed.start) - run.at;
                runs.push(Run { len, ..*run });
            }
            if end > removed.end {
                let start = run.at.max(removed.end);
                runs.push(Run {
                    at: start - removed.len() + inserted,
                    base_at: run.base_at + (start - run.at),
                    len: end - start,
                });
            }
        }
        self.runs = runs;
        self.len = self.len - removed.len() + inserted;
        self.changes += 1;

        // A base that is mostly dead would waste disk space.
        let kept: usize = self.runs.iter().map(|run| run.len).sum();
        self.changes <= CHANGES_MAX && kept > self.base.bytes() / 2
    }

    /// For the engine: the delta that turns the base into `bytes`, which are the present page. `None` if the page should be
    /// written in full.
    #[must_use]
    pub fn delta(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        debug_assert_eq!(bytes.len(), self.len, "a change was not reported");
        if bytes.len() != self.len {
            return None;
        }

        let mut delta = Vec::with_capacity(bytes.len() / DELTA_SHARE);
        push(&mut delta, self.base.bytes() as u64);
        push(&mut delta, self.written as u64);
        let (mut at, mut base_at) = (0, 0);
        for run in &self.runs {
            push_step(
                &mut delta,
                &bytes[at..run.at],
                run.base_at - base_at,
                run.len,
            );
            (at, base_at) = (run.at + run.len, run.base_at + run.len);
        }
        if at < bytes.len() {
            push_step(&mut delta, &bytes[at..], 0, 0);
        }

        // Each delta repeats the earlier changes, so they keep growing. The fewest bytes are written in the long run if the page
        // is rewritten as soon as its deltas together have cost as much as the page.
        let is_small = delta.len() <= bytes.len() / DELTA_SHARE;
        let is_cheaper = self.written.saturating_add(delta.len()) <= bytes.len();
        (is_small && is_cheaper).then_some(delta)
    }
}

/// Appends one step of a delta: it adds `new` bytes, skips bytes of the base, and then copies some.
fn push_step(delta: &mut Vec<u8>, new: &[u8], skipped: usize, copied: usize) {
    push_text(delta, new);
    push(delta, skipped as u64);
    push(delta, copied as u64);
}

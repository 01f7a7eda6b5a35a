//! The cursors of aggregations, between two reads.

use super::SharedIndex;
use super::claims::Pieces;
use dovetail_base::Micros;
use dovetail_seam::index::{Progress, Steps};
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The most cursors of one index.
pub(crate) const CURSORS_MAX: usize = 128;
/// Cursors with this id or a higher one are *parts*: cursors on a shard that a coordinator reads, not a client.
pub(crate) const PART_IDS: u64 = 1 << 62;
/// How often the pieces of replies that were sent are freed.
const SWEEP: Micros = Micros::from_millis(10);
/// The work of one call of [`Cursors::expire`].
const FREEING: Steps = Steps(2000);

/// The rows that a cursor has yet to return.
pub(crate) trait Remainder: Any {
    /// Frees some of the rows. After `Done`, dropping the rest is quick.
    fn drain(&mut self, steps: &mut Steps) -> Progress;

    /// About how much memory they have taken.
    fn bytes(&self) -> usize;
}

// With `Debug` as a supertrait, the program would contain the formatting code of all implementations.
impl fmt::Debug for dyn Remainder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Remainder").finish_non_exhaustive()
    }
}

/// A cursor that waits for its next read.
#[derive(Debug)]
pub(crate) struct Cursor {
    pub(crate) index: SharedIndex,
    /// The name of that index.
    pub(crate) name: Vec<u8>,
    /// The name of the user who has opened the cursor.
    pub(crate) owner: Option<Box<[u8]>>,
    /// When the cursor is deleted if it is not read.
    pub(crate) deadline: Micros,
    pub(crate) remainder: Box<dyn Remainder>,
}

#[derive(Debug, Default)]
pub(crate) struct Cursors {
    by_id: BTreeMap<u64, Cursor>,
    deadlines: BTreeSet<(Micros, u64)>,
    /// The rows of ended aggregations. The catalog frees them in the background, so that no client waits for that.
    discarded: Vec<Box<dyn Remainder>>,
    pub(super) pieces: Pieces,
    /// When the sent `pieces` are freed next.
    sweep_at: Micros,
}

impl Cursors {
    /// The cursors that are not parts.
    fn of_clients(&self) -> impl Iterator<Item = &Cursor> {
        self.by_id.range(..PART_IDS).map(|(_, cursor)| cursor)
    }

    /// The number of the cursors of clients.
    pub(crate) fn len(&self) -> usize {
        self.of_clients().count()
    }

    pub(crate) fn len_with_parts(&self) -> usize {
        self.by_id.len()
    }

    /// The number of cursors of an index, without those of a dropped one that had the same name.
    pub(crate) fn count_of(&self, name: &[u8]) -> usize {
        let is_dropped = |cursor: &Cursor| {
            cursor
                .index
                .try_borrow()
                .is_ok_and(|index| index.is_dropped())
        };
        let counts = |cursor: &&Cursor| cursor.name == name && !is_dropped(cursor);
        self.of_clients().filter(counts).count()
    }

    /// About how much memory all cursors hold, also those of dropped indexes.
    pub(crate) fn bytes(&self) -> usize {
        self.by_id
            .values()
            .map(|cursor| cursor.remainder.bytes())
            .sum()
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Cursor> {
        self.by_id.get(&id)
    }

    /// Adds a cursor under the first free id from `id` on, and returns that id.
    pub(crate) fn park(&mut self, mut id: u64, cursor: Cursor) -> u64 {
        while self.by_id.contains_key(&id) {
            id += 1;
        }
        self.deadlines.insert((cursor.deadline, id));
        self.by_id.insert(id, cursor);
        id
    }

    pub(crate) fn take(&mut self, id: u64) -> Option<Box<dyn Remainder>> {
        let cursor = self.by_id.remove(&id)?;
        self.deadlines.remove(&(cursor.deadline, id));
        Some(cursor.remainder)
    }

    /// Frees rows that no client will read: a few at once, many in the background.
    pub(crate) fn discard(&mut self, mut remainder: Box<dyn Remainder>) {
        if remainder.drain(&mut { FREEING }) == Progress::More {
            self.discarded.push(remainder);
        }
    }

    /// Frees discarded rows now, to make room.
    pub(crate) fn free_discarded(&mut self, steps: &mut Steps) -> Progress {
        while let Some(last) = self.discarded.last_mut() {
            if last.drain(steps) == Progress::More {
                return Progress::More;
            }
            self.discarded.pop();
        }
        Progress::Done
    }

    /// When [`Self::expire`] has something to do.
    pub(crate) fn due(&self) -> Micros {
        let deadline = self
            .deadlines
            .first()
            .map_or(Micros::NEVER, |(deadline, _)| *deadline);
        match (self.discarded.is_empty(), self.pieces.is_empty()) {
            (true, true) => deadline,
            (true, false) => deadline.min(self.sweep_at),
            (false, _) => Micros(0),
        }
    }

    /// Does one step: deletes a cursor that was idle for too long, or frees some rows.
    pub(crate) fn expire(&mut self, now: Micros) {
        if self.sweep_at <= now {
            self.pieces.free_sent();
            self.sweep_at = now.plus(SWEEP);
        }
        let expired = self.deadlines.first().filter(|first| first.0 <= now);
        let remainder = expired.copied().and_then(|(_, id)| self.take(id));
        if let Some(remainder) = remainder.or_else(|| self.discarded.pop()) {
            self.discard(remainder);
        }
    }
}

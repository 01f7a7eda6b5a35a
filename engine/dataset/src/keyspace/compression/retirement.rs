//! Decides which dictionaries are retired, and where their strings go.
//!
//! Shape: the newest dictionaries stay. If there are too many older ones, those with the fewest strings are retired. Their
//! cold strings move to the old dictionary that is nearest in age. That one has more strings, so it is retired later or never.
//! If they moved to the current dictionary instead, each retirement would write them to the cold store again.
//! Invariant: the decision depends only on the order of the dictionaries and on their counts, which a checkpoint keeps.

use super::Current;
use crate::keyspace::Keyspace;
use crate::value::compressed::Dictionary;
use dovetail_seam::error::SeamError;

/// This many of the newest dictionaries are not retired, and this many of the others.
const NEW_KEPT: usize = 4;
const OLD_KEPT: usize = 6;
/// No training begins while there are this many dictionaries. Empty ones for two backends can still be added, which makes 16.
pub(super) const DICTIONARIES_MAX: usize = 14;

/// What a sweep does with the strings of a dictionary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// Nothing.
    Kept,
    /// Its successor is much better. A hot string moves to the current dictionary if that makes it shorter.
    Outdone { current: u8 },
    /// It is empty, or its backend is not in use. A hot string is stored as a write would store it now.
    Unused,
    /// There are too many dictionaries. Hot strings move to the current one, and cold strings to `heir`.
    Retired { current: u8, heir: u8 },
    /// It may contain deleted values. Each string, hot or cold, is stored as a write would store it now.
    Tainted,
}

impl Fate {
    /// Whether the sweep reads and rewrites cold strings too.
    pub(super) const fn includes_cold(self) -> bool {
        matches!(self, Self::Retired { .. } | Self::Tainted)
    }
}

/// The number and the fate of each dictionary, from the oldest to the newest.
#[derive(Debug)]
pub(super) struct Fates(pub(super) Vec<(u8, Fate)>);

impl Fates {
    pub(super) fn of(&self, number: u8) -> Fate {
        let found = self.0.iter().find(|(known, _)| *known == number);
        found.map_or(Fate::Kept, |(_, fate)| *fate)
    }
}

/// The fate of `dictionary`, unless there are too many.
fn usual_fate(dictionary: &Dictionary, current: Option<&Current>, outdone: &[u8]) -> Fate {
    if dictionary.is_tainted {
        return Fate::Tainted;
    }
    let Some(current) = current else {
        return Fate::Unused;
    };
    if dictionary.number == current.number {
        Fate::Kept
    } else if dictionary.bytes.is_empty() || dictionary.backend.name != current.backend.name {
        Fate::Unused
    } else if outdone.contains(&dictionary.number) {
        let current = current.number;
        Fate::Outdone { current }
    } else {
        Fate::Kept
    }
}

impl Keyspace {
    /// Retires all dictionaries and drops the samples, because they may contain deleted values. Compression starts afresh, and
    /// trains on the strings that the sweep converts.
    pub(in crate::keyspace) fn taint_dictionaries(&self) {
        let compression = &self.common.compression;
        let state = &mut *compression.state.borrow_mut();
        compression.dictionaries.taint();

        // An empty dictionary always works (`Compressor`, rule 3). If not, it is safer to stop compressing.
        let backend = state.current.take().map(|current| current.backend);
        state.current = backend.and_then(|backend| compression.newest_of(backend).ok());
        if self.has_tainted_dictionaries() {
            state.sweep.begin();
        }
    }

    /// Whether an erasure has retired dictionaries that are not freed yet.
    #[must_use]
    pub fn has_tainted_dictionaries(&self) -> bool {
        let list = self.common.compression.dictionaries.list();
        list.iter().any(|known| known.is_tainted)
    }

    /// Frees the tainted dictionaries whose strings the sweep has converted. Returns whether all are gone.
    ///
    /// # Errors
    /// Why the sweep cannot convert a cold string.
    pub(in crate::keyspace) fn free_tainted_dictionaries(&mut self) -> Result<bool, SeamError> {
        if self.has_tainted_dictionaries() {
            self.tidy_compression();
        }
        if !self.has_tainted_dictionaries() {
            return Ok(true);
        }
        let failure = self.common.compression.state.borrow().sweep.failure.clone();
        failure.map_or(Ok(false), Err)
    }

    /// Decides the fate of each dictionary. `outdone` are the numbers of those whose successors are much better.
    pub(super) fn fates(&self, current: Option<&Current>, outdone: &[u8]) -> Fates {
        let list = self.common.compression.dictionaries.list();
        let usual = |known: &Dictionary| (known.number, usual_fate(known, current, outdone));
        let mut fates = Vec::from_iter(list.iter().map(usual));
        let Some(current) = current.map(|current| current.number) else {
            return Fates(fates);
        };

        // The old dictionaries that stay, each with the number of its strings and its place in the list.
        let mut old = Vec::new();
        for (place, (number, fate)) in fates.iter().enumerate().rev().skip(NEW_KEPT) {
            if *number != current && *fate != Fate::Tainted {
                let counts = self.compressed_with(*number);
                old.push((counts.hot + counts.cold, place));
            }
        }
        let mut retired = Vec::new();
        while old.len() > OLD_KEPT
            && let Some(&smallest) = old.iter().min()
        {
            old.retain(|other| *other != smallest);
            retired.push(smallest.1);
        }

        old.retain(|(_, place)| fates[*place].1 != Fate::Unused);
        for place in retired {
            let nearest = old.iter().min_by_key(|(_, other)| other.abs_diff(place));
            let heir = nearest.map_or(current, |(_, other)| fates[*other].0);
            fates[place].1 = Fate::Retired { current, heir };
        }
        Fates(fates)
    }
}

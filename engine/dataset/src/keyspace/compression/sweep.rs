//! The sweep: a pass over all keys that converts stored strings, and the freeing of dictionaries that it makes possible.
//!
//! Shape: a sweep compresses the strings that are stored uncompressed, and converts those whose dictionary is *retired*. The
//! newest few dictionaries of the current backend are not retired, because older strings may well suit them better than the
//! current one. With compression off, all dictionaries are retired, and the sweep decompresses their strings.
//! A sweep skips cold strings. If one comes back with a retired dictionary, a later sweep converts it.

use super::{Compression, State};
use crate::keyspace::{Db, Entry, Keyspace};
use crate::value::string::{StringRef, TAG_STRING, TAG_STRING_COMPRESSED, len_of};
use crate::value::{Value, compressed};
use dovetail_base::Micros;
use dovetail_memory::{Body, NewBody};

/// This many of the newest dictionaries can keep their strings.
const DICTIONARIES_KEPT: usize = 8;
/// The shortest time between two sweeps that only look for strings which an earlier one has left.
const PAUSE: Micros = Micros::from_secs(10);
/// One call of [`Keyspace::tidy_compression`] frees at most this many copies in the read cache.
const CACHE_STEPS: usize = 2048;

/// The next keys that a sweep visits.
#[derive(Clone, Copy, Debug, Default)]
struct Position {
    db: usize,
    cursor: u64,
}

#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// `None` between two sweeps.
    next: Option<Position>,
    /// See [`PAUSE`].
    pause_ends: Micros,
}

impl Sweep {
    /// Begins a sweep. If one is running, it starts over.
    pub(super) fn begin(&mut self) {
        self.next = Some(Position::default());
    }

    pub(super) const fn is_running(&self) -> bool {
        self.next.is_some()
    }
}

impl Compression {
    /// Notes that a database has got the keys of another one, which a running sweep may then miss.
    pub(in crate::keyspace) fn note_swap(&self) {
        let sweep = &mut self.state.borrow_mut().sweep;
        if sweep.is_running() {
            sweep.begin();
        }
    }

    /// Notes that a dataset was loaded beside the served one, where no sweep has seen it.
    pub(in crate::keyspace) fn note_new_dataset(&self) {
        if self.is_in_use.get() {
            self.state.borrow_mut().sweep.begin();
        }
    }

    /// The numbers of the dictionaries whose strings are to be converted.
    fn retired(&self, state: &State) -> Vec<u8> {
        let list = self.dictionaries.list();
        let mut retired = Vec::new();
        for (age, dictionary) in list.iter().rev().enumerate() {
            let is_kept = state.current.as_ref().is_some_and(|current| {
                let is_useful = age < DICTIONARIES_KEPT
                    && dictionary.backend.name == current.backend.name
                    && !dictionary.bytes.is_empty();
                is_useful || dictionary.number == current.number
            });
            if !is_kept {
                retired.push(dictionary.number);
            }
        }
        retired
    }
}

/// Whether a sweep should convert the value of `entry`.
fn needs_conversion(entry: Entry<'_>, state: &State, retired: &[u8]) -> bool {
    if entry.is_cold() {
        return false;
    }
    if let Some(head) = compressed::head_of(entry) {
        return retired.contains(&head.dictionary);
    }
    state.current.is_some()
        && entry.tag() == TAG_STRING
        && !matches!(
            entry.body(),
            Body::Int(_) | Body::Object(Value::PagedString(_))
        )
        && len_of(entry).is_some_and(|len| state.rules.allow(len))
}

impl Db {
    /// Stores the string at the key `name` as a write would store it now. The key keeps its access clock, and no change is
    /// counted.
    fn convert_string(&mut self, name: &[u8]) {
        let compression = &self.common.compression;
        let mut body = compression.take_buffer();
        let entry = self.stored(name).expect("the sweep has just seen the key");
        let was_compressed = entry.tag() == TAG_STRING_COMPRESSED;
        let is_compressed = match compressed::decompress(entry) {
            Some(text) => compression.compress_text(&text, &mut body),
            None => StringRef::of(entry)
                .is_some_and(|text| compression.compress_text(text.as_bytes(), &mut body)),
        };

        // Opening the record costs its copy in the cold store, so leave alone a string that stays as it is.
        if (is_compressed || was_compressed)
            && let Some(mut entry) = self.stored_mut(name)
        {
            if is_compressed {
                entry.set(TAG_STRING_COMPRESSED, NewBody::Bytes(&body));
            } else {
                compressed::decompress_in_place(&mut entry);
            }
        }
        self.common.compression.return_buffer(body);
    }
}

impl Keyspace {
    /// Whether stored strings wait for [`Self::sweep_strings`].
    #[must_use]
    pub fn is_sweeping(&self) -> bool {
        self.common.compression.state.borrow().sweep.is_running()
    }

    /// Continues the running sweep, one bucket of keys at a time, as long as `goes_on` returns true.
    pub fn sweep_strings(&mut self, goes_on: &mut dyn FnMut() -> bool) {
        let compression = &self.common.compression;
        let Some(mut at) = compression.state.borrow().sweep.next else {
            return;
        };
        let retired = compression.retired(&compression.state.borrow());

        let mut names = Vec::new();
        while let Some(db) = self.dbs.get_mut(at.db) {
            let state = compression.state.borrow();
            at.cursor = db.store().scan(at.cursor, &mut |entry| {
                if needs_conversion(entry, &state, &retired) {
                    names.push(entry.key().to_vec());
                }
            });
            drop(state);
            for name in names.drain(..) {
                db.convert_string(&name);
            }

            if at.cursor == 0 {
                at.db += 1;
            }
            if !goes_on() {
                break;
            }
        }

        let sweep = &mut compression.state.borrow_mut().sweep;
        sweep.next = (at.db < self.dbs.len()).then_some(at);
        sweep.pause_ends = self.now.monotonic.plus(PAUSE);
    }

    /// Frees the dictionaries that are no longer needed, trims the read cache, and begins a sweep if a retired dictionary
    /// still has strings in memory. Call it periodically, but not while a dataset is loaded: a checkpoint has its
    /// dictionaries before the keys that need them.
    pub fn tidy_compression(&mut self) {
        let compression = &self.common.compression;
        let dictionaries = &compression.dictionaries;
        let state = &mut *compression.state.borrow_mut();

        // A snapshot still reads the cold strings that it has noted, even if their keys are gone.
        if !self.tier().is_some_and(|tier| tier.is_scanning()) {
            let current = state.current.as_ref().map(|current| current.number);
            dictionaries.retain(|number| Some(number) == current || self.needs_dictionary(number));
        }

        let has_hot_strings = |number: &u8| self.compressed_with(*number).hot > 0;
        if !state.sweep.is_running()
            && self.now.monotonic >= state.sweep.pause_ends
            && compression.retired(state).iter().any(has_hot_strings)
        {
            state.sweep.begin();
        }

        let is_needed = !dictionaries.list().is_empty();
        let cache_bytes = if is_needed { state.cache_bytes } else { 0 };
        let is_too_large = dictionaries
            .cache
            .borrow_mut()
            .trim(cache_bytes, CACHE_STEPS);
        if !is_needed && !is_too_large {
            state.sweep.next = None;
            drop(compression.take_buffer());
            compression.is_in_use.set(false);
        }
    }
}

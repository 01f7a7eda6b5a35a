//! The sweep: a pass over all keys that converts stored values, and the freeing of dictionaries that it makes possible.
//!
//! Shape: a sweep compresses the strings that are stored uncompressed, and converts the others as the [`Fate`] of their
//! dictionary says. With compression off, it decompresses them. It reads cold strings in batches, and spills each again as soon
//! as it is converted. If the store has no room, it leaves them to a later sweep.

use super::nodes::Conversion;
use super::retirement::{Fate, Fates};
use super::training::Origin;
use super::{Compression, State, saves_enough};
use crate::keyspace::cold::{ReadBatch, TieredKeyspace};
use crate::keyspace::{Db, Entry, Keyspace};
use crate::value::string::{StringRef, TAG_STRING, TAG_STRING_COMPRESSED, len_of};
use crate::value::{Value, compressed};
use dovetail_base::{DbIndex, Micros};
use dovetail_config::Encodings;
use dovetail_memory::{Body, NewBody};
use dovetail_seam::error::SeamError;

/// The shortest time between two sweeps that only look for strings which an earlier one has left.
const PAUSE: Micros = Micros::from_secs(10);
/// The same after a sweep that could not convert a cold string, because the next one is likely to fail too.
const PAUSE_AFTER_FAILURE: Micros = Micros::from_secs(300);
/// One call of [`Keyspace::tidy_compression`] frees at most this many copies in the read cache.
const CACHE_STEPS: usize = 2048;

/// The next keys that a sweep visits.
#[derive(Clone, Copy, Debug, Default)]
struct Position {
    db: u32,
    cursor: u64,
}

/// Cold strings that are being read for their conversion.
#[derive(Debug)]
struct ColdStrings {
    reads: ReadBatch,
    keys: Vec<(DbIndex, Vec<u8>)>,
    /// Set once the batch takes no more strings.
    is_closed: bool,
}

#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// `None` if no keys are left to visit.
    next: Option<Position>,
    cold: Option<ColdStrings>,
    /// Set if the sweep also converts lists and streams. A new dictionary does not concern them.
    includes_nodes: bool,
    /// The unfinished lists and streams of the bucket that was visited last.
    conversions: Vec<Conversion>,
    /// Set if the keys that the sweep has passed need another visit.
    must_repeat: bool,
    /// The numbers of the dictionaries that are [`Fate::Outdone`] until the sweep ends.
    pub(super) outdone: Vec<u8>,
    /// Why the running or last sweep has left a cold string as it was.
    pub(super) failure: Option<SeamError>,
    /// See [`PAUSE`].
    pause_ends: Micros,
}

impl Sweep {
    /// Begins a sweep. A running one finishes first: if it started over, frequent calls would keep it from the last keys.
    pub(super) fn begin(&mut self) {
        self.must_repeat = self.is_running();
        self.failure = None;
        if !self.must_repeat {
            self.next = Some(Position::default());
        }
    }

    /// Like [`Self::begin`], after a change of the backend.
    pub(super) fn begin_with_nodes(&mut self) {
        self.includes_nodes = true;
        self.begin();
    }

    pub(super) const fn is_running(&self) -> bool {
        self.next.is_some() || self.cold.is_some() || !self.conversions.is_empty()
    }

    /// Ends a sweep that has converted its last string, or repeats it.
    fn finish(&mut self, now: Micros) {
        if self.must_repeat {
            return self.begin();
        }
        self.includes_nodes = false;
        self.outdone.clear();
        self.pause_ends = now.plus(match self.failure {
            Some(_) => PAUSE_AFTER_FAILURE,
            None => PAUSE,
        });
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

    /// Like [`Self::compress_text`], with the dictionary `number`. The trainer does not see the string, because an old string
    /// would distort its picture of the present writes.
    fn compress_with(&self, number: u8, text: &[u8], body: &mut Vec<u8>) -> bool {
        let compressed = self.dictionaries.get(number).compress(text, body);
        compressed.is_ok() && saves_enough(text.len(), body.len())
    }
}

/// The number of the dictionary that the string in `entry` needs, whether it is hot or cold.
fn dictionary_of(entry: Entry<'_>) -> Option<u8> {
    match entry.stub() {
        Some(stub) => (entry.tag() == TAG_STRING_COMPRESSED).then_some(stub.note),
        None => compressed::head_of(entry).map(|head| head.dictionary),
    }
}

/// How a sweep should convert the value of `entry`; [`Fate::Kept`] if it should not.
fn fate_of(entry: Entry<'_>, state: &State, fates: &Fates) -> Fate {
    if let Some(number) = dictionary_of(entry) {
        return match fates.of(number) {
            fate if entry.is_cold() && !fate.includes_cold() => Fate::Kept,
            // The gain is not worth another write to the cold store.
            Fate::Outdone { .. } if entry.copy().is_some() => Fate::Kept,
            fate => fate,
        };
    }

    let may_compress = state.current.is_some()
        && !entry.is_cold()
        && entry.tag() == TAG_STRING
        && !matches!(
            entry.body(),
            Body::Int(_) | Body::Object(Value::PagedString(_))
        )
        && len_of(entry).is_some_and(|len| state.rules.allow(len));
    if may_compress {
        Fate::Unused
    } else {
        Fate::Kept
    }
}

impl Db {
    /// Converts the hot string at the key `name` as `fate` says. The key keeps its access clock, and no change is counted.
    fn convert_string(&mut self, name: &[u8], fate: Fate) {
        let compression = &self.common.compression;
        let mut body = compression.take_buffer();
        let entry = self.stored(name).expect("the sweep has just seen the key");
        let mut compress = |text: &[u8]| match fate {
            Fate::Outdone { current } | Fate::Retired { current, .. } => {
                compression.compress_with(current, text, &mut body)
            }
            _ => compression.compress_text(text, &mut body, Origin::Sweep),
        };
        let is_compressed = match compressed::decompress(entry) {
            Some(text) => compress(&text),
            None => StringRef::of(entry).is_some_and(|text| compress(text.as_bytes())),
        };

        // Opening the record costs its copy in the cold store, so leave alone a string that stays as it is.
        let must_change = match (fate, entry.body()) {
            (Fate::Outdone { .. }, Body::Bytes(old)) => {
                is_compressed && saves_enough(old.len(), body.len())
            }
            _ => is_compressed || entry.tag() == TAG_STRING_COMPRESSED,
        };
        if must_change && let Some(mut entry) = self.stored_mut(name) {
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
    /// Whether stored values wait for [`Self::sweep_values`].
    #[must_use]
    pub fn is_sweeping(&self) -> bool {
        self.common.compression.state.borrow().sweep.is_running()
    }

    /// Continues the running sweep, one bucket of keys, node or cold string at a time, as long as `goes_on` returns true.
    /// Returns false if it waits for the cold store. No snapshot may run, and no dataset may be loading.
    pub fn sweep_values(
        &mut self,
        encodings: &Encodings,
        goes_on: &mut dyn FnMut() -> bool,
    ) -> bool {
        let mut state = self.common.compression.state.borrow_mut();
        let fates = self.fates(state.current.as_ref(), &state.sweep.outdone);
        let mut sweep = std::mem::take(&mut state.sweep);
        drop(state);

        let mut has_moved = true;
        while has_moved && sweep.is_running() {
            match (sweep.conversions.pop(), sweep.next) {
                (Some(conversion), _) => sweep.conversions.extend(conversion.step(self, encodings)),
                (None, Some(at)) if sweep.cold.as_ref().is_none_or(|cold| !cold.is_closed) => {
                    self.sweep_bucket(at, &mut sweep, &fates);
                }
                _ => has_moved = self.convert_next_cold(&mut sweep, &fates),
            }
            if !sweep.is_running() {
                sweep.finish(self.now.monotonic);
            }
            if !goes_on() {
                break;
            }
        }

        self.common.compression.state.borrow_mut().sweep = sweep;
        has_moved
    }

    /// Converts the hot strings in the bucket `at`, starts to read the cold ones, notes its lists and streams, and moves the sweep on.
    fn sweep_bucket(&mut self, at: Position, sweep: &mut Sweep, fates: &Fates) {
        let db = DbIndex(at.db);
        let mut hot = Vec::new();
        let state = self.common.compression.state.borrow();
        let cursor = self
            .peek_db(db)
            .store()
            .scan(
                at.cursor,
                &mut |entry| match (fate_of(entry, &state, fates), self.tier()) {
                    (Fate::Kept, _) if sweep.includes_nodes => {
                        sweep.conversions.extend(Conversion::of(db, entry));
                    }
                    (Fate::Kept, _) => {}
                    (_, Some(tier)) if entry.is_cold() => {
                        let cold = sweep.cold.get_or_insert_with(|| ColdStrings {
                            reads: ReadBatch::new(tier),
                            keys: Vec::new(),
                            is_closed: false,
                        });
                        cold.reads.add(entry);
                        cold.keys.push((db, entry.key().to_vec()));
                        cold.is_closed = cold.reads.is_full();
                    }
                    (fate, _) => hot.push((entry.key().to_vec(), fate)),
                },
            );
        drop(state);
        for (name, fate) in hot {
            self.dbs[db.index()].convert_string(&name, fate);
        }

        let db = at.db + u32::from(cursor == 0);
        sweep.next = ((db as usize) < self.dbs.len()).then_some(Position { db, cursor });
    }

    /// Converts one string of the sweep's batch. Returns false if it must wait for the cold store.
    fn convert_next_cold(&mut self, sweep: &mut Sweep, fates: &Fates) -> bool {
        let Some(cold) = &mut sweep.cold else {
            return true;
        };
        // Without room in the store, the converted string would have to stay in memory.
        let has_room = self
            .tier()
            .map_or(Ok(true), |tier| tier.has_room_to_rewrite());
        if cold.reads.awaited().is_some() || has_room == Ok(false) {
            return false;
        }
        let Some((db, name)) = cold.keys.pop() else {
            sweep.cold = None;
            return true;
        };

        if let Err(error) = has_room.and_then(|_| self.convert_cold(db, &name, fates)) {
            sweep.failure = Some(error);
        }
        true
    }

    /// Fetches, converts and spills the string at the key `name`, if it is still cold.
    fn convert_cold(&mut self, db: DbIndex, name: &[u8], fates: &Fates) -> Result<(), SeamError> {
        let cold = self.peek_db(db).stored(name).filter(|it| it.is_cold());
        let fate = match cold.and_then(dictionary_of).map(|number| fates.of(number)) {
            Some(Fate::Retired { heir, .. }) => Fate::Retired {
                current: heir,
                heir,
            },
            Some(fate) if fate.includes_cold() => fate,
            _ => return Ok(()),
        };

        let key = self.key(name);
        let no_tier = "a cold string has a tier";
        let mut tiering = TieredKeyspace::of(self).expect(no_tier);
        tiering.fetch_now(db, &key)?;
        self.dbs[db.index()].convert_string(name, fate);
        // If the store refuses it, the string is spilled later like any other.
        TieredKeyspace::of(self).expect(no_tier).spill_key(db, &key);
        Ok(())
    }

    /// Frees the dictionaries that are no longer needed, trims the read cache, and begins a sweep if strings still wait for their
    /// conversion. Call it periodically, but not while a dataset is loaded: a checkpoint has its dictionaries before the keys
    /// that need them.
    pub fn tidy_compression(&mut self) {
        let compression = &self.common.compression;
        let dictionaries = &compression.dictionaries;
        let state = &mut *compression.state.borrow_mut();

        // A snapshot still reads the cold strings that it has noted, even if their keys are gone.
        if !self.tier().is_some_and(|tier| tier.is_scanning()) {
            let current = state.current.as_ref().map(|current| current.number);
            dictionaries.retain(|number| Some(number) == current || self.needs_dictionary(number));
        }

        let has_work = |&(number, fate): &(u8, Fate)| {
            let counts = self.compressed_with(number);
            (fate != Fate::Kept && counts.hot > 0) || (fate.includes_cold() && counts.cold > 0)
        };
        if !state.sweep.is_running() && self.now.monotonic >= state.sweep.pause_ends {
            let fates = self.fates(state.current.as_ref(), &[]);
            if fates.0.iter().any(has_work) {
                state.sweep.begin();
            }
        }

        let is_needed = !dictionaries.list().is_empty();
        let cache_bytes = if is_needed { state.cache_bytes } else { 0 };
        let is_too_large = dictionaries
            .cache
            .borrow_mut()
            .trim(cache_bytes, CACHE_STEPS);
        if !is_needed && !is_too_large && !state.sweep.includes_nodes {
            state.sweep = Sweep::default();
            drop(compression.take_buffer());
            compressed::node::close_compressors();
            compression.is_in_use.set(false);
        }
    }
}

//! Compression of strings in memory (`value-compression`): which strings are compressed, and with which dictionary.
//!
//! Shape: a string is compressed when it is written, with the *current* dictionary. The first dictionary of a backend is
//! empty. `training` samples the strings that are written, and replaces the current dictionary when it finds a better one.
//! The `sweep` converts the strings that are stored already, and frees the dictionaries that no record needs. `retirement` keeps
//! their number small. `saved` puts dictionaries into checkpoints, because a cold string stays compressed.
//! Lists and streams compress their own nodes, without dictionaries. `nodes` converts those that are stored already.
//! Not here: how a compressed string is read (`value::compressed`); when the background work runs (`core::compression`).
//!
//! Invariants (decision 0050):
//! - Compressing and decompressing are not changes: no client, AOF or replica learns of them. Only the cold store and
//!   checkpoints ever see compressed bytes.
//! - Only strings that were set as a whole are compressed, because one that was edited in place is likely to be edited
//!   again.
//! - Code reads a string through `StringRef`, never through the body of its record. A read does not change the record.
//! - A dictionary stays as long as a record needs it, hot or cold, or a snapshot scans the cold store.
//! - The number of dictionaries is bounded. The sweep converts the strings of a retired dictionary, including cold
//!   ones.

mod nodes;
mod reservoir;
mod retirement;
mod saved;
mod sweep;
mod training;

pub use crate::value::compressed::CacheStats;
pub(super) use saved::{SavedDictionaries, saved_dictionaries};
pub use training::Trial;

use super::{Db, Keyspace};
use crate::value::compressed::{Dictionaries, saves_enough};
use crate::value::string::{INLINE_BYTES_MAX, TAG_STRING, TAG_STRING_COMPRESSED};
use crate::value::{NodeCodec, Value};
use dovetail_base::Micros;
use dovetail_config::ValueCompression;
use dovetail_memory::{CompressedCounts, NewBody, Store};
use dovetail_seam::compression::{CompressorEntry, VALUE_BYTES_MAX};
use dovetail_seam::error::SeamError;
use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;
use std::rc::Rc;
use sweep::Sweep;
use training::{Origin, Trainer};

/// The numbers that dictionaries can have. 0 is left out, because the note of a stub is 0 for all other strings.
const NUMBERS: RangeInclusive<u8> = 1..=u8::MAX;
/// [`looks_random`] looks at this many bytes of a string.
const PROBED_BYTES: usize = 128;
/// Among so many random bytes, 101 are different on average, with a standard deviation of 4. Text has fewer than 70.
const DISTINCT_BYTES_MAX: usize = 88;

/// The counters of compression since the start or the last CONFIG RESETSTAT.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompressionStats {
    /// Strings that were compressed.
    pub compressed: u64,
    /// Strings of a suitable length that were stored uncompressed, because they would not shrink enough.
    pub incompressible: u64,
    /// Dictionaries that were trained, whether they were then used or not.
    pub trainings: u64,
}

/// The state of compression, for INFO.
#[derive(Clone, Copy, Debug)]
pub struct CompressionReport {
    /// The compressed strings in all databases.
    pub strings: CompressedCounts,
    /// The number of dictionaries in memory.
    pub dictionaries: usize,
    /// The length of the current dictionary in bytes; 0 before the first one is trained.
    pub dictionary_bytes: usize,
    /// The memory of all dictionaries and their compressors, in bytes.
    pub dictionaries_memory: usize,
    /// The memory of the samples for the next dictionary, in bytes.
    pub samples_memory: usize,
    /// Whether a dictionary is being trained.
    pub is_training: bool,
    /// Whether stored values are being converted.
    pub is_sweeping: bool,
    /// The read cache.
    pub cache: CacheStats,
    /// The counters.
    pub stats: CompressionStats,
}

/// The directives that decide which strings are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Rules {
    min_len: usize,
    max_len: usize,
    /// `value-compression-always`.
    is_forced: bool,
}

impl Rules {
    fn of(config: &ValueCompression) -> Self {
        let min_len = if config.always { 1 } else { config.min_size };
        Self {
            min_len: min_len as usize,
            max_len: VALUE_BYTES_MAX.min(config.max_size as usize),
            is_forced: config.always,
        }
    }

    fn allow(self, len: usize) -> bool {
        (self.min_len..=self.max_len).contains(&len)
    }
}

/// The dictionary with which strings are compressed now.
#[derive(Debug)]
struct Current {
    number: u8,
    backend: CompressorEntry,
    trainer: Trainer,
}

#[derive(Debug, Default)]
struct State {
    /// The backends that `value-compression` can name.
    backends: &'static [CompressorEntry],
    rules: Rules,
    /// `value-compression-cache-size`.
    cache_bytes: usize,
    /// `None` while compression is off.
    current: Option<Current>,
    sweep: Sweep,
    stats: CompressionStats,
}

/// The state of compression that all databases share.
#[derive(Debug, Default)]
pub(super) struct Compression {
    /// A string of up to this length goes into its record as it is. With compression off, this is the length that a record can
    /// hold. So SET needs no comparison besides the one that it makes anyway.
    short_len: Cell<usize>,
    /// Set while compression is on, or its dictionaries or its cache still take memory.
    is_in_use: Cell<bool>,
    /// See [`Keyspace::node_codec`].
    node_codec: Cell<Option<NodeCodec>>,
    dictionaries: Rc<Dictionaries>,
    state: RefCell<State>,
    /// Holds the output of the compressor until it is copied into a record.
    buffer: RefCell<Vec<u8>>,
    /// Seeds the choice of samples.
    seed: u64,
}

impl Compression {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            short_len: Cell::new(INLINE_BYTES_MAX),
            dictionaries: Rc::new(Dictionaries::new(seed)),
            seed,
            ..Self::default()
        }
    }

    /// Lets the records of `store` reach the dictionaries.
    pub(super) fn prepare(&self, store: &mut Store<Value>) {
        store.set_dictionaries(Rc::<Dictionaries>::clone(&self.dictionaries));
    }

    /// Lends the buffer for [`Self::compress`]. Give it back, so that the next string needs no allocation.
    pub(super) fn take_buffer(&self) -> Vec<u8> {
        self.buffer.take()
    }

    pub(super) fn return_buffer(&self, buffer: Vec<u8>) {
        self.buffer.replace(buffer);
    }

    /// The tag and body with which a value is stored. They are those that were given, unless the value is a string that is
    /// worth compressing. The new body is then in `buffer`.
    #[inline]
    pub(super) fn compress<'b>(
        &self,
        tag: u8,
        body: NewBody<'b, Value>,
        buffer: &'b mut Vec<u8>,
    ) -> (u8, NewBody<'b, Value>) {
        if !self.is_in_use.get() || tag != TAG_STRING {
            return (tag, body);
        }
        let is_compressed = match &body {
            NewBody::Bytes(text) => self.compress_text(text, buffer, Origin::Write),
            NewBody::Object(value) if let Value::String(text) = &**value => {
                self.compress_text(text, buffer, Origin::Write)
            }
            _ => false,
        };
        if is_compressed {
            (TAG_STRING_COMPRESSED, NewBody::Bytes(buffer))
        } else {
            (tag, body)
        }
    }

    /// Writes the body of a record with the compressed `text` to `body`. Returns false if `text` is to be stored as it is.
    fn compress_text(&self, text: &[u8], body: &mut Vec<u8>, origin: Origin) -> bool {
        let state = &mut *self.state.borrow_mut();
        let rules = state.rules;
        let Some(current) = &mut state.current else {
            return false;
        };
        if !rules.allow(text.len()) {
            return false;
        }

        let is_promising = rules.is_forced || !looks_random(text);
        let mut dictionary = self.dictionaries.get(current.number);
        if !is_promising || dictionary.compress(text, body).is_err() {
            state.stats.incompressible += 1;
            return false;
        }

        // The trainer also sees the strings that do not shrink, because they may with another dictionary.
        current.trainer.observe(text, body.len(), origin);
        let is_worthwhile = rules.is_forced || saves_enough(text.len(), body.len());
        if is_worthwhile {
            state.stats.compressed += 1;
        } else {
            state.stats.incompressible += 1;
        }
        is_worthwhile
    }

    /// The newest dictionary of `backend` that is not tainted. If it has none, an empty one is added.
    fn newest_of(&self, backend: CompressorEntry) -> Result<Current, SeamError> {
        let list = self.dictionaries.list();
        let newest = list
            .iter()
            .rfind(|known| known.backend.name == backend.name && !known.is_tainted);
        if let Some(newest) = newest {
            return Ok(Current {
                number: newest.number,
                backend,
                trainer: Trainer::new(&newest.bytes, self.seed),
            });
        }
        drop(list);

        let number = self.free_number();
        let compressor = backend.start(&[])?;
        self.dictionaries.add(number, backend, &[], compressor);
        Ok(Current {
            number,
            backend,
            trainer: Trainer::new(&[], self.seed),
        })
    }

    fn free_number(&self) -> u8 {
        let list = self.dictionaries.list();
        let is_free = |number: &u8| list.iter().all(|known| known.number != *number);
        let free = NUMBERS.into_iter().find(is_free);
        free.expect("training stops long before the numbers run out")
    }
}

/// Whether `text` seems to be compressed or encrypted already. It looks at a few bytes, which is much cheaper than an attempt
/// to compress them all.
fn looks_random(text: &[u8]) -> bool {
    if text.len() < PROBED_BYTES {
        return false;
    }
    let mut is_seen = [false; 256];
    let probed = text.iter().step_by(text.len() / PROBED_BYTES);
    for byte in probed.take(PROBED_BYTES) {
        is_seen[usize::from(*byte)] = true;
    }
    is_seen.iter().filter(|is_seen| **is_seen).count() > DISTINCT_BYTES_MAX
}

impl Db {
    /// Whether a string of `len` bytes is stored in its record as it is. If so, [`Self::put`] can store its
    /// [`short_body_of`](crate::value::string::short_body_of). Any other string goes through [`Self::import`].
    #[must_use]
    #[inline(always)]
    pub fn is_short_string(&self, len: usize) -> bool {
        len <= self.common.compression.short_len.get()
    }
}

impl Keyspace {
    /// Sets the backends from which `value-compression` can choose.
    pub fn set_available_compressors(&mut self, backends: &'static [CompressorEntry]) {
        self.common.compression.state.borrow_mut().backends = backends;
    }

    /// Applies the directives of compression. If they have changed, a sweep converts the values that are stored already.
    ///
    /// # Errors
    /// When the backend cannot be opened. Nothing has changed then.
    pub fn configure_compression(&mut self, config: &ValueCompression) -> Result<(), SeamError> {
        let compression = &self.common.compression;
        let state = &mut *compression.state.borrow_mut();
        let mut backends = state.backends.iter();
        let backend = backends.find(|backend| config.backend == backend.name);

        let old_name = state.current.as_ref().map(|current| current.backend.name);
        if old_name != backend.map(|backend| backend.name) {
            let current = backend.map(|backend| compression.newest_of(*backend));
            state.current = current.transpose()?;
            compression.node_codec.set(backend.map(NodeCodec));
            state.sweep.begin_with_nodes();
        }

        let rules = Rules::of(config);
        if std::mem::replace(&mut state.rules, rules) != rules && backend.is_some() {
            state.sweep.begin();
        }
        state.cache_bytes = config.cache_size as usize;

        if backend.is_some() {
            let short_len = INLINE_BYTES_MAX.min(rules.min_len.saturating_sub(1));
            compression.short_len.set(short_len);
            compression.is_in_use.set(true);
            let cache = &mut *compression.dictionaries.cache.borrow_mut();
            cache.trim(state.cache_bytes, 0);
        } else {
            compression.short_len.set(INLINE_BYTES_MAX);
        }
        Ok(())
    }

    /// The backend with which lists and streams compress their inner nodes; `None` while compression is off.
    #[must_use]
    #[inline]
    pub fn node_codec(&self) -> Option<NodeCodec> {
        self.common.compression.node_codec.get()
    }

    /// Whether compression is on, or has been and still takes memory. If not, it has no background work.
    #[must_use]
    #[inline]
    pub fn uses_compression(&self) -> bool {
        self.common.compression.is_in_use.get()
    }

    /// Starts and polls the training of dictionaries. Call it often. `now` is monotonic. Returns the result of a training that
    /// has ended, or why its dictionary cannot be used.
    pub fn train_dictionary(
        &mut self,
        now: Micros,
        maxmemory: u64,
    ) -> Option<Result<Trial, SeamError>> {
        self.common.compression.train(now, maxmemory)
    }

    /// Whether a dictionary is being trained, so that [`Self::train_dictionary`] must be called again soon.
    #[must_use]
    pub fn is_training_dictionary(&self) -> bool {
        let state = self.common.compression.state.borrow();
        let current = state.current.as_ref();
        current.is_some_and(|current| current.trainer.is_training())
    }

    /// The strings in the databases that need the dictionary with `number`.
    fn compressed_with(&self, number: u8) -> CompressedCounts {
        let mut sum = CompressedCounts::default();
        for db in &self.dbs {
            sum += db.store().compressed_with(number);
        }
        sum
    }

    /// Whether any record needs the dictionary with `number`, also in a dataset that is being loaded or freed.
    fn needs_dictionary(&self, number: u8) -> bool {
        let stores = self.dbs.iter().chain(&self.async_load).map(Db::store);
        stores.chain(self.flushed.iter()).any(|store| {
            let counts = store.compressed_with(number);
            counts.hot + counts.cold > 0
        })
    }

    /// The state of compression. Cost: a few steps for each database and dictionary.
    #[must_use]
    pub fn compression_report(&self) -> CompressionReport {
        let compression = &self.common.compression;
        let state = compression.state.borrow();
        let current = state.current.as_ref().map(|current| current.number);
        let list = compression.dictionaries.list();

        let mut strings = CompressedCounts::default();
        let mut dictionaries_memory = 0;
        for dictionary in &*list {
            dictionaries_memory += dictionary.bytes.len() + dictionary.compressor.memory();
            strings += self.compressed_with(dictionary.number);
        }
        let in_use = list.iter().find(|known| Some(known.number) == current);
        CompressionReport {
            strings,
            dictionaries: list.len(),
            dictionary_bytes: in_use.map_or(0, |dictionary| dictionary.bytes.len()),
            dictionaries_memory,
            samples_memory: state.current.as_ref().map_or(0, |it| it.trainer.memory()),
            is_training: self.is_training_dictionary(),
            is_sweeping: state.sweep.is_running(),
            cache: compression.dictionaries.cache.borrow().stats,
            stats: state.stats,
        }
    }

    /// Resets what CONFIG RESETSTAT resets.
    pub fn reset_compression_stats(&mut self) {
        let compression = &self.common.compression;
        compression.state.borrow_mut().stats = CompressionStats::default();
        let cache = &mut compression.dictionaries.cache.borrow_mut().stats;
        (cache.hits, cache.misses) = (0, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::rng::Rng;

    #[test]
    fn random_bytes_are_told_from_text() {
        let mut rng = Rng::new(1);
        for len in [128, 200, 1000, 60_000] {
            let random: Vec<u8> = (0..len).map(|_| rng.bits().to_le_bytes()[0]).collect();
            let printable: Vec<u8> = random.iter().map(|byte| b' ' + byte % 95).collect();
            assert!(looks_random(&random), "{len} bytes");
            assert!(!looks_random(&printable), "{len} bytes");
        }
    }
}

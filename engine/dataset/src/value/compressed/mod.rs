//! Compressed strings: their form in a record, and the dictionaries that are needed to read them.
//!
//! Shape: a record with [`TAG_STRING_COMPRESSED`] holds a [`CompressedHead`] and the output of a [`Compressor`]. Each record
//! reaches the [`Dictionaries`] through its store. So [`StringRef::of`](super::string::StringRef::of) can decompress it
//! wherever it is read, and no command needs to know about compression. `cache` keeps the strings that are read often.
//! Invariants: 1. a read never changes the record. 2. a dictionary stays while a record refers to it, hot or cold.
//! Not here: which strings are compressed, and when dictionaries are trained and freed (`keyspace::compression`); lists and
//! streams (`node`).

mod cache;
pub(crate) mod node;

pub use cache::CacheStats;

use super::Value;
use super::string::{TAG_STRING, TAG_STRING_COMPRESSED, text_body_of};
use bytes::Bytes;
use cache::ReadCache;
use dovetail_memory::{Body, CompressedHead, EntryMut, EntryRef};
use dovetail_seam::compression::{Compressor, CompressorEntry};
use dovetail_seam::error::SeamError;
use std::cell::{Cell, Ref, RefCell, RefMut};

/// Compression must save this fraction of a string or node: one byte of eight.
pub(crate) const SAVING_MIN: usize = 8;

/// Whether it is worth storing `new_len` bytes instead of `old_len`.
pub(crate) const fn saves_enough(old_len: usize, new_len: usize) -> bool {
    new_len <= old_len - old_len / SAVING_MIN
}

/// A dictionary, and the compressor that was opened with it.
#[derive(Debug)]
pub(crate) struct Dictionary {
    /// The number by which records refer to it. A later dictionary can get the same one.
    pub(crate) number: u8,
    /// Unlike `number`, this is never reused.
    serial: u64,
    pub(crate) backend: CompressorEntry,
    pub(crate) bytes: Box<[u8]>,
    pub(crate) compressor: Box<dyn Compressor>,
    /// Set if it may contain values that an erasure must remove. It never becomes the current one again.
    pub(crate) is_tainted: bool,
}

/// The dictionaries of a keyspace, which all its databases share.
#[derive(Debug, Default)]
pub(crate) struct Dictionaries {
    /// From the oldest to the newest.
    list: RefCell<Vec<Dictionary>>,
    /// The number of dictionaries that were ever added.
    added: Cell<u64>,
    pub(crate) cache: RefCell<ReadCache>,
}

impl Dictionaries {
    /// `seed` seeds the hash function of the cache.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            cache: RefCell::new(ReadCache::new(seed)),
            ..Self::default()
        }
    }

    /// All dictionaries, from the oldest to the newest.
    pub(crate) fn list(&self) -> Ref<'_, [Dictionary]> {
        Ref::map(self.list.borrow(), Vec::as_slice)
    }

    /// The dictionary with `number`, which must exist.
    pub(crate) fn get(&self, number: u8) -> RefMut<'_, Dictionary> {
        RefMut::map(self.list.borrow_mut(), |list| {
            let found = list.iter_mut().rfind(|known| known.number == number);
            found.expect("a dictionary stays while it is needed")
        })
    }

    /// Adds a dictionary as the newest one. It replaces an earlier one with this `number`, which no record may need.
    pub(crate) fn add(
        &self,
        number: u8,
        backend: CompressorEntry,
        bytes: &[u8],
        compressor: Box<dyn Compressor>,
    ) {
        self.retain(|known| known != number);
        self.list.borrow_mut().push(Dictionary {
            number,
            serial: self.added.replace(self.added.get() + 1),
            backend,
            bytes: bytes.into(),
            compressor,
            is_tainted: false,
        });
    }

    /// Marks all dictionaries that are not empty as tainted.
    pub(crate) fn taint(&self) {
        for dictionary in &mut *self.list.borrow_mut() {
            dictionary.is_tainted = !dictionary.bytes.is_empty();
        }
    }

    /// Frees the dictionaries for whose numbers `is_needed` returns false.
    pub(crate) fn retain(&self, mut is_needed: impl FnMut(u8) -> bool) {
        let list = &mut *self.list.borrow_mut();
        list.retain(|dictionary| is_needed(dictionary.number));
    }
}

impl Dictionary {
    /// Replaces the contents of `body` by the body of a record with the compressed `text`.
    pub(crate) fn compress(&mut self, text: &[u8], body: &mut Vec<u8>) -> Result<(), SeamError> {
        let head = CompressedHead {
            dictionary: self.number,
            plain_len: text.len(),
        };
        body.clear();
        body.extend(head.to_bytes());
        self.compressor.compress(text, body)
    }

    /// The string in the record with this `body`.
    fn decompress(&mut self, body: &[u8]) -> Vec<u8> {
        let (head, compressed) = CompressedHead::split(body);
        let mut text = vec![0; head.plain_len];
        // These bytes came from the same compressor, and files that hold them have checksums. So either the memory or the
        // backend is faulty, and to go on would give clients wrong data.
        if let Err(why) = self.compressor.decompress(compressed, &mut text) {
            panic!("{} cannot decompress a string: {why}", self.backend.name);
        }
        text
    }
}

/// The body of `entry` if that is a compressed string in memory.
#[inline]
fn body_of(entry: EntryRef<'_, Value>) -> Option<&[u8]> {
    if entry.tag() != TAG_STRING_COMPRESSED {
        return None;
    }
    match entry.body() {
        Body::Bytes(body) => Some(body),
        Body::Int(_) | Body::Object(_) => unreachable!("a compressed string is in its record"),
    }
}

fn dictionaries_of(entry: EntryRef<'_, Value>) -> &Dictionaries {
    let dictionaries = entry.dictionaries().downcast_ref();
    dictionaries.expect("a store with compressed strings has their dictionaries")
}

/// The dictionary and the length of the string in `entry`; `None` if it holds no compressed string.
#[inline]
pub(crate) fn head_of(entry: EntryRef<'_, Value>) -> Option<CompressedHead> {
    body_of(entry).map(|body| CompressedHead::split(body).0)
}

/// The string in `entry`, from the cache if it is read often. `None` if it holds no compressed string.
#[inline(never)]
pub(super) fn read(entry: EntryRef<'_, Value>) -> Option<Bytes> {
    let body = body_of(entry)?;
    let dictionaries = dictionaries_of(entry);
    let mut dictionary = dictionaries.get(CompressedHead::split(body).0.dictionary);
    let cache = &mut *dictionaries.cache.borrow_mut();
    Some(cache.read(dictionary.serial, body, || dictionary.decompress(body)))
}

/// Like [`read`], but without the cache: for a snapshot, which reads each string once, or before the string changes.
pub(crate) fn decompress(entry: EntryRef<'_, Value>) -> Option<Vec<u8>> {
    let body = body_of(entry)?;
    let number = CompressedHead::split(body).0.dictionary;
    Some(dictionaries_of(entry).get(number).decompress(body))
}

/// Stores the string in `entry` uncompressed, so that it can be edited in place. Does nothing if it is not compressed.
#[inline]
pub(crate) fn decompress_in_place(entry: &mut EntryMut<'_, Value>) {
    if entry.tag() == TAG_STRING_COMPRESSED
        && let Some(text) = decompress(entry.as_ref())
    {
        entry.set(TAG_STRING, text_body_of(&text));
    }
}

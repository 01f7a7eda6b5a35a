//! Strings that are too long for a packed block. The block stores only the index of such a string.

use crate::arena::Arena;
use crate::chunked_vec::heap_bytes;

/// The strings, each with a stable index.
#[derive(Clone, Debug)]
pub(crate) struct LongStrings {
    strings: Arena<Box<[u8]>>,
    string_bytes: usize,
}

impl LongStrings {
    /// Bytes of an index in a packed block.
    pub(crate) const INDEX_BYTES: usize = size_of::<u32>();

    pub(crate) const fn new() -> Self {
        Self {
            strings: Arena::new(),
            string_bytes: 0,
        }
    }

    /// Heap bytes of all strings.
    pub(crate) const fn bytes(&self) -> usize {
        self.strings.bytes() + self.string_bytes
    }

    /// Number of strings.
    pub(crate) const fn len(&self) -> usize {
        self.strings.len()
    }

    pub(crate) fn get(&self, index: u32) -> &[u8] {
        self.strings.get(index)
    }

    /// Adds a copy of `bytes` and returns its index.
    pub(crate) fn add(&mut self, bytes: &[u8]) -> u32 {
        self.string_bytes += heap_bytes(bytes.len());
        self.strings.add(bytes.into())
    }

    /// Replaces the string with this index by a copy of `bytes`.
    pub(crate) fn set(&mut self, index: u32, bytes: &[u8]) {
        let string = self.strings.get_mut(index);
        if string.len() == bytes.len() {
            string.copy_from_slice(bytes);
            return;
        }
        self.string_bytes -= heap_bytes(string.len());
        self.string_bytes += heap_bytes(bytes.len());
        *string = bytes.into();
    }

    /// Frees the string with this index.
    pub(crate) fn remove(&mut self, index: u32) {
        self.string_bytes -= heap_bytes(self.strings.remove(index).len());
    }

    /// Frees the last cell of the arena, with its string if it has one. Returns false if no cell is left.
    pub(crate) fn drop_last(&mut self) -> bool {
        let last = self.strings.take_last();
        let bytes = last
            .as_ref()
            .and_then(Option::as_ref)
            .map_or(0, |b| b.len());
        self.string_bytes -= heap_bytes(bytes);
        debug_assert!(
            last.is_some() || self.string_bytes == 0,
            "without strings there are no bytes"
        );
        last.is_some()
    }

    /// Asserts the invariants.
    pub(crate) fn check(&self) {
        self.strings.check();
        let bytes = self
            .strings
            .iter()
            .map(|(_, bytes)| heap_bytes(bytes.len()));
        assert_eq!(
            self.string_bytes,
            bytes.sum::<usize>(),
            "bytes of the strings"
        );
    }
}

//! Strings that are too long for a packed block. The block stores only the index of such a string.

use crate::arena::Arena;
use crate::chunked_vec::heap_bytes;
use crate::mover::Mover;

/// The assertion message for an index while there are no strings.
const IN_USE: &str = "an index in use has a string";

/// The strings, each with a stable index. Most collections have none, so this is only a pointer.
#[derive(Clone, Debug)]
pub(crate) struct LongStrings(Option<Box<Stored>>);

#[derive(Clone, Debug)]
struct Stored {
    strings: Arena<Box<[u8]>>,
    string_bytes: usize,
}

impl LongStrings {
    /// Bytes of an index in a packed block.
    pub(crate) const INDEX_BYTES: usize = size_of::<u32>();

    pub(crate) const fn new() -> Self {
        Self(None)
    }

    /// Heap bytes of all strings.
    pub(crate) const fn bytes(&self) -> usize {
        match &self.0 {
            Some(it) => heap_bytes(size_of::<Stored>()) + it.strings.bytes() + it.string_bytes,
            None => 0,
        }
    }

    /// Number of strings.
    pub(crate) const fn len(&self) -> usize {
        match &self.0 {
            Some(it) => it.strings.len(),
            None => 0,
        }
    }

    pub(crate) fn get(&self, index: u32) -> &[u8] {
        self.0.as_ref().expect(IN_USE).strings.get(index)
    }

    /// Adds a copy of `bytes` and returns its index.
    pub(crate) fn add(&mut self, bytes: &[u8]) -> u32 {
        let stored = self.0.get_or_insert_with(|| {
            Box::new(Stored {
                strings: Arena::new(),
                string_bytes: 0,
            })
        });
        stored.string_bytes += heap_bytes(bytes.len());
        stored.strings.add(bytes.into())
    }

    /// Replaces the string with this index by a copy of `bytes`.
    pub(crate) fn set(&mut self, index: u32, bytes: &[u8]) {
        let stored = self.0.as_mut().expect(IN_USE);
        let string = stored.strings.get_mut(index);
        if string.len() == bytes.len() {
            string.copy_from_slice(bytes);
            return;
        }
        stored.string_bytes -= heap_bytes(string.len());
        stored.string_bytes += heap_bytes(bytes.len());
        *string = bytes.into();
    }

    /// Frees the string with this index.
    pub(crate) fn remove(&mut self, index: u32) {
        let stored = self.0.as_mut().expect(IN_USE);
        stored.string_bytes -= heap_bytes(stored.strings.remove(index).len());
        self.0.take_if(|stored| stored.strings.bytes() == 0);
    }

    /// Frees the last cell of the arena, with its string if it has one. Returns false if no cell is left.
    pub(crate) fn drop_last(&mut self) -> bool {
        let Some(stored) = &mut self.0 else {
            return false;
        };
        if let Some(string) = stored.strings.take_last().flatten() {
            stored.string_bytes -= heap_bytes(string.len());
        }
        self.0.take_if(|stored| stored.strings.bytes() == 0);
        true
    }

    /// Asserts the invariants.
    pub(crate) fn check(&self) {
        let Some(stored) = &self.0 else { return };
        stored.strings.check();
        let strings = stored.strings.iter();
        let bytes: usize = strings.map(|(_, string)| heap_bytes(string.len())).sum();
        assert_eq!(stored.string_bytes, bytes, "bytes of the strings");
    }

    /// Shows the heap blocks to active defrag.
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        if let Some(stored) = &mut self.0 {
            mover.boxed(stored);
            stored.strings.defragment(mover, Mover::slice);
        }
    }
}

//! The location table: where the value of each handle is, in six bytes for each.
//!
//! Shape: an entry has 16 bits for the file, 23 for the offset in units of [`ALIGNMENT`], and 9 for the size class.
//! A free entry has the size class 0, and the next free handle in its lowest 32 bits. The table grows by chunks, so
//! entries are never copied.

use super::io::FileId;
use super::record::ALIGNMENT;
use dovetail_seam::cold::Handle;

/// The bytes of an entry, in memory and in an index.
pub(super) type Entry = [u8; 6];

const CHUNK_ENTRIES: usize = 8192;
const OFFSET_SHIFT: u32 = 16;
const CLASS_SHIFT: u32 = 39;
/// Ends the list of free handles. No value gets this handle.
pub(super) const NO_HANDLE: u32 = u32::MAX;

/// Where a record lies. It is never a free entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place(u64);

impl Place {
    /// The location of a record of `size` bytes. `offset` must be below 64 MB.
    pub(super) fn new(file: FileId, offset: usize, size: usize) -> Self {
        debug_assert!(offset / ALIGNMENT < 1 << (CLASS_SHIFT - OFFSET_SHIFT));
        // A size class is like a floating-point number with five significant bits, rounded up.
        let units = size.div_ceil(ALIGNMENT) as u64;
        let exponent = units.ilog2().saturating_sub(4);
        let class = u64::from(exponent) * 16 + units.div_ceil(1 << exponent);
        let offset = (offset / ALIGNMENT) as u64;
        Self(u64::from(file.0) | offset << OFFSET_SHIFT | class << CLASS_SHIFT)
    }

    /// The location in `entry`, or `None` if the entry is free.
    pub(super) fn from_entry(entry: Entry) -> Option<Self> {
        let bits = bits_of(entry);
        (bits >> CLASS_SHIFT != 0).then_some(Self(bits))
    }

    pub(super) fn entry(self) -> Entry {
        entry_of(self.0)
    }

    pub(super) fn file(self) -> FileId {
        FileId((self.0 & 0xFFFF) as u16)
    }

    pub(super) fn offset(self) -> usize {
        ((self.0 >> OFFSET_SHIFT) & 0x7F_FFFF) as usize * ALIGNMENT
    }

    /// The size of the record, rounded up by a sixteenth at most.
    pub(super) fn rounded_size(self) -> usize {
        let class = ((self.0 >> CLASS_SHIFT) & 0x1FF) as usize;
        let exponent = (class / 16).saturating_sub(1);
        ((class - exponent * 16) << exponent) * ALIGNMENT
    }
}

fn bits_of([a, b, c, d, e, f]: Entry) -> u64 {
    u64::from_le_bytes([a, b, c, d, e, f, 0, 0])
}

fn entry_of(bits: u64) -> Entry {
    let [entry @ .., _, _] = bits.to_le_bytes();
    entry
}

/// The locations of all values.
#[derive(Debug)]
pub(super) struct Places {
    chunks: Vec<Box<[Entry]>>,
    /// The first handle that was never used.
    end: u32,
    first_free: u32,
    values: u32,
}

impl Default for Places {
    fn default() -> Self {
        Self {
            chunks: Vec::new(),
            end: 0,
            first_free: NO_HANDLE,
            values: 0,
        }
    }
}

impl Places {
    pub(super) fn values(&self) -> u32 {
        self.values
    }

    pub(super) fn memory(&self) -> usize {
        self.chunks.len() * size_of::<[Entry; CHUNK_ENTRIES]>()
            + self.chunks.capacity() * size_of::<Box<[Entry]>>()
    }

    /// The handle that the next call of [`Self::add`] uses, or `None` if all handles are in use.
    pub(super) fn next_handle(&self) -> Option<Handle> {
        let handle = self.first_free.min(self.end);
        (handle != NO_HANDLE).then_some(Handle(handle))
    }

    /// Gives `place` the handle of [`Self::next_handle`].
    pub(super) fn add(&mut self, place: Place) {
        if self.first_free == NO_HANDLE {
            return self.push(Some(place));
        }
        let entry = self.entry_mut(self.first_free);
        let [a, b, c, d, ..] = std::mem::replace(entry, entry_of(place.0));
        self.first_free = u32::from_le_bytes([a, b, c, d]);
        self.values += 1;
    }

    /// Adds an entry for the first handle that was never used. Without a location, that handle is free.
    pub(super) fn push(&mut self, place: Option<Place>) {
        let handle = self.end;
        if (handle as usize).is_multiple_of(CHUNK_ENTRIES) {
            self.chunks.push(vec![[0; 6]; CHUNK_ENTRIES].into());
        }
        self.end += 1;
        match place {
            Some(place) => {
                self.set(Handle(handle), place);
                self.values += 1;
            }
            None => self.free(handle),
        }
    }

    pub(super) fn get(&self, handle: Handle) -> Option<Place> {
        let index = handle.0 as usize;
        let chunk = self.chunks.get(index / CHUNK_ENTRIES)?;
        Place::from_entry(chunk[index % CHUNK_ENTRIES])
    }

    /// Changes the location of a handle that is in use.
    pub(super) fn set(&mut self, handle: Handle, place: Place) {
        *self.entry_mut(handle.0) = entry_of(place.0);
    }

    /// Frees a handle, and returns its location. A large table gives its memory back with its last value.
    pub(super) fn remove(&mut self, handle: Handle) -> Option<Place> {
        let place = self.get(handle)?;
        self.free(handle.0);
        self.values -= 1;
        if self.values == 0 && self.chunks.len() > 1 {
            *self = Self::default();
        }
        Some(place)
    }

    /// The number of handles that were used so far.
    pub(super) fn len(&self) -> u32 {
        self.end
    }

    fn free(&mut self, handle: u32) {
        *self.entry_mut(handle) = entry_of(self.first_free.into());
        self.first_free = handle;
    }

    fn entry_mut(&mut self, handle: u32) -> &mut Entry {
        let index = handle as usize;
        &mut self.chunks[index / CHUNK_ENTRIES][index % CHUNK_ENTRIES]
    }
}

#[cfg(test)]
mod tests {
    use super::super::record::size_for;
    use super::*;
    use dovetail_seam::cold::VALUE_BYTES_MAX;

    #[test]
    fn place_keeps_file_and_offset_and_rounds_the_size_up_a_little() {
        let large = (10..=27).flat_map(|bits| [(1 << bits) - 13, (1 << bits) - 12, 1 << bits]);
        for value_len in (1..5000).chain(large).chain([VALUE_BYTES_MAX]) {
            let size = size_for(value_len);
            let offset = (64 << 20) - ALIGNMENT;
            let place = Place::new(FileId(0xFFFD), offset, size);
            assert_eq!(Place::from_entry(entry_of(place.0)), Some(place));
            assert_eq!((place.file(), place.offset()), (FileId(0xFFFD), offset));
            assert!((size..=size + size / 16).contains(&place.rounded_size()));
        }
    }

    #[test]
    fn freed_handles_are_used_before_new_ones() {
        let mut places = Places::default();
        let place = Place::new(FileId(1), 8, 16);
        (0..10_000).for_each(|_| places.add(place));
        for handle in [3, 9000] {
            assert_eq!(places.remove(Handle(handle)), Some(place));
            assert_eq!(places.remove(Handle(handle)), None);
        }
        for handle in [9000, 3, 10_000] {
            assert_eq!(places.next_handle(), Some(Handle(handle)));
            places.add(place);
        }
        assert_eq!(places.len(), 10_001);
    }
}

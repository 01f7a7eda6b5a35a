//! The table that gives the key and the length of the value behind each handle.

use dovetail_seam::cold::Handle;

/// The table grows by this many entries, so that growing never copies it.
const CHUNK_ENTRIES: usize = 1024;
/// Ends the list of free entries. It is never a handle.
const NONE: u32 = u32::MAX;

/// Where a value is in the library.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C, packed(4))]
pub(crate) struct Place {
    pub(crate) key: u64,
    /// The length of the record.
    pub(crate) len: u32,
}

/// The locations of all values, at 12 bytes each. A free entry has the length 0, and the next free handle as its key.
#[derive(Debug)]
pub(crate) struct Table {
    chunks: Vec<Box<[Place]>>,
    first_free: u32,
    /// The first handle that was never used.
    end: u32,
}

impl Table {
    pub(crate) const fn new() -> Self {
        Self {
            chunks: Vec::new(),
            first_free: NONE,
            end: 0,
        }
    }

    /// Whether all handles are in use.
    pub(crate) fn is_full(&self) -> bool {
        self.first_free == NONE && self.end == NONE
    }

    /// Gives a value a handle. The table must not be full.
    pub(crate) fn add(&mut self, place: Place) -> Handle {
        let mut handle = Handle(self.first_free);
        if self.first_free == NONE {
            handle = Handle(self.end);
            if self.end as usize == self.chunks.len() * CHUNK_ENTRIES {
                self.chunks
                    .push(vec![Place::default(); CHUNK_ENTRIES].into());
            }
            self.end += 1;
        } else {
            self.first_free = u32::try_from(self.entry(handle).key).unwrap_or(NONE);
        }
        *self.entry(handle) = place;
        handle
    }

    pub(crate) fn get(&self, handle: Handle) -> Option<Place> {
        let index = handle.0 as usize;
        let place = self.chunks.get(index / CHUNK_ENTRIES)?[index % CHUNK_ENTRIES];
        (place.len > 0).then_some(place)
    }

    pub(crate) fn remove(&mut self, handle: Handle) -> Option<Place> {
        let place = self.get(handle)?;
        let key = u64::from(std::mem::replace(&mut self.first_free, handle.0));
        *self.entry(handle) = Place { key, len: 0 };
        Some(place)
    }

    pub(crate) fn memory(&self) -> usize {
        self.chunks.len() * CHUNK_ENTRIES * size_of::<Place>()
    }

    fn entry(&mut self, handle: Handle) -> &mut Place {
        let index = handle.0 as usize;
        &mut self.chunks[index / CHUNK_ENTRIES][index % CHUNK_ENTRIES]
    }
}

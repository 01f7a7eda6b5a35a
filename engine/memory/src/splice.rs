//! Inserts and removes bytes in the middle of a buffer: a vector, or the body of an entry.

use crate::store::EntryMut;

/// A buffer of bytes whose length can change.
///
/// ```
/// use dovetail_memory::Splice;
///
/// fn replace(buffer: &mut impl Splice, at: usize, len: usize, with: &[u8]) {
///     buffer.splice(at, len, with.len()).copy_from_slice(with);
/// }
///
/// let mut text = b"a red fox".to_vec();
/// replace(&mut text, 2, 3, b"brown");
/// assert_eq!(text, b"a brown fox");
/// ```
pub trait Splice {
    /// The bytes.
    fn bytes(&self) -> &[u8];

    /// The bytes, to overwrite them in place.
    fn bytes_mut(&mut self) -> &mut [u8];

    /// Replaces `remove` bytes at `at` by a gap of `insert` bytes, and returns the gap for the caller to fill.
    ///
    /// # Panics
    /// When the bytes to remove extend past the end of the buffer.
    fn splice(&mut self, at: usize, remove: usize, insert: usize) -> &mut [u8];
}

impl Splice for Vec<u8> {
    fn bytes(&self) -> &[u8] {
        self
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        self
    }

    fn splice(&mut self, at: usize, remove: usize, insert: usize) -> &mut [u8] {
        let len = self.len();
        if insert > remove {
            self.resize(len + insert - remove, 0);
        }
        if insert != remove {
            self.copy_within(at + remove..len, at + insert);
            self.truncate(len + insert - remove);
        }
        &mut self[at..at + insert]
    }
}

/// Edits the body of an entry, which must be bytes and not an integer or an object.
impl<T> Splice for EntryMut<'_, T> {
    fn bytes(&self) -> &[u8] {
        match self.body() {
            crate::Body::Bytes(bytes) => bytes,
            _ => &[],
        }
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        let bytes = Self::bytes_mut(self);
        debug_assert!(bytes.is_some(), "the body is bytes");
        bytes.unwrap_or_default()
    }

    fn splice(&mut self, at: usize, remove: usize, insert: usize) -> &mut [u8] {
        const BYTES: &str = "the body is bytes";
        let len = Splice::bytes(self).len();
        let new_len = len + insert - remove;
        if insert > remove {
            self.resize_bytes(new_len).expect(BYTES);
        }
        if insert != remove {
            let bytes = Self::bytes_mut(self).expect(BYTES);
            bytes.copy_within(at + remove..len, at + insert);
        }
        if insert < remove {
            self.resize_bytes(new_len).expect(BYTES);
        }
        let bytes = Self::bytes_mut(self).expect(BYTES);
        &mut bytes[at..at + insert]
    }
}

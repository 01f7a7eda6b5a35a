//! The bytes of a snapshot in slices that replicas take from memory.

use bytes::Bytes;
use std::collections::VecDeque;

/// The maximum size of a piece, so that a slow replica does not exceed `client-output-buffer-limit` at once.
const PIECE_BYTES: usize = 256 << 10;

/// Finished bytes that are being handed to the replicas, piece by piece.
#[derive(Default)]
pub(super) struct Sending {
    parts: VecDeque<Bytes>,
    /// The bytes that have not been taken.
    len: usize,
    /// The bytes that have been taken from the first part, which still has their memory.
    taken: usize,
}

impl Sending {
    pub(super) fn new(parts: Vec<Bytes>) -> Self {
        Self {
            len: parts.iter().map(Bytes::len).sum(),
            parts: parts.into_iter().filter(|part| !part.is_empty()).collect(),
            taken: 0,
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) const fn memory(&self) -> usize {
        self.len + self.taken
    }

    pub(super) fn take_piece(&mut self) -> Option<Bytes> {
        let first = self.parts.front()?;
        let end = first.len().min(self.taken + PIECE_BYTES);
        let piece = if first.len() <= PIECE_BYTES {
            first.clone()
        } else {
            // In a replica's output, a slice would keep all of a huge value in memory, where it would count towards `maxmemory`.
            Bytes::copy_from_slice(&first[self.taken..end])
        };

        self.len -= piece.len();
        self.taken = end;
        if end == first.len() {
            self.parts.pop_front();
            self.taken = 0;
        }
        Some(piece)
    }

    /// Takes the remaining bytes. The memory of those that were taken before stays in use for as long as these live.
    pub(super) fn take_rest(&mut self) -> Vec<Bytes> {
        if let Some(first) = self.parts.front_mut() {
            *first = first.slice(self.taken..);
        }
        self.len = 0;
        self.parts.drain(..).collect()
    }
}

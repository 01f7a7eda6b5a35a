//! The query buffer: the received bytes of an incomplete request.

use dovetail_resp::{Args, Limits, Parser, Stop};
use dovetail_seam::poller::Share;

/// A full buffer makes room for so many pieces of input. Doubling alone would copy an MSET of 100 KB twice more.
const PIECES_AHEAD: usize = 4;
/// A larger buffer is replaced when most of it has been executed.
const KEPT_BYTES_MAX: usize = 2 * Share::Client.bytes();

/// The incomplete input of a connection.
#[derive(Debug, Default)]
pub(crate) struct Input {
    /// The buffered input: an incomplete request, or complete ones that cannot run yet. `None` if there is none.
    pub(super) partial: Option<Box<Partial>>,
}

/// Received bytes, and the parser's state.
#[derive(Debug, Default)]
pub(crate) struct Partial {
    /// The received bytes. Those before `start` were executed.
    pub(super) bytes: Vec<u8>,
    pub(super) start: usize,
    /// Remembers the position in the incomplete request. Its spans count from `start`.
    pub(super) parser: Parser,
    /// The length of a large argument that is being received into a separate buffer, held by the poller. 0 if there
    /// is none.
    pub(super) large_arg_len: usize,
    /// How many bytes of the large argument had arrived before the poller got a separate buffer for it.
    pub(super) large_arg_prefix_len: usize,
}

impl Partial {
    /// The bytes that were not executed yet.
    #[inline]
    pub(super) fn unread(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    /// Adds received bytes.
    #[inline]
    pub(super) fn append(&mut self, bytes: &[u8]) {
        debug_assert_eq!(
            self.large_arg_len, 0,
            "the poller has not put these bytes into the buffer of the large argument"
        );

        if self.bytes.capacity() - self.bytes.len() < bytes.len() {
            // A client that has sent one long piece may stall, so only two of them justify much room.
            let piece = bytes.len().min(self.unread().len());
            self.bytes.reserve(bytes.len().max(PIECES_AHEAD * piece));
        }
        self.bytes.extend_from_slice(bytes);
    }

    /// Marks `len` more bytes as executed. Moving the rest each time would make a pipeline of waiting requests quadratic.
    pub(super) fn consume(&mut self, len: usize) {
        self.start += len;
        if self.start >= self.unread().len() {
            self.bytes.drain(..self.start);
            self.start = 0;
            // Until its next input, the client would be charged for the room of a whole bulk share.
            if len > 0 && self.bytes.capacity() > KEPT_BYTES_MAX {
                self.bytes = self.bytes.as_slice().to_vec();
            }
        }
    }
}

impl Input {
    /// Asserts that an input buffer exists only while it is needed, and that a large argument being received is
    /// incomplete.
    pub(super) fn check(&self) {
        let Some(partial) = &self.partial else {
            return;
        };
        assert!(
            !partial.bytes.is_empty() || partial.large_arg_len > 0,
            "an idle connection keeps a buffer"
        );
        // The 2 is the CRLF after the argument, which is received together with it.
        assert!(
            partial.large_arg_prefix_len == 0
                || partial.large_arg_prefix_len < partial.large_arg_len + 2,
            "{} bytes of an argument of {} bytes had arrived: it was complete",
            partial.large_arg_prefix_len,
            partial.large_arg_len
        );
    }

    /// Adds received bytes.
    pub(crate) fn append(&mut self, bytes: &[u8]) {
        self.partial.get_or_insert_default().append(bytes);
    }

    /// Offers the buffered bytes to `take`, if there are any, and removes as many as it returns.
    pub(crate) fn drain_into(&mut self, take: impl FnOnce(&[u8]) -> usize) {
        if let Some(partial) = &mut self.partial {
            let taken = take(partial.unread());
            partial.consume(taken);
        }
        self.partial.take_if(|partial| partial.bytes.is_empty());
    }

    /// Removes the next request, and passes its arguments to `read`. `Ok(None)` if it is not complete yet.
    ///
    /// # Errors
    /// When the input is no request within `limits`. It is dropped then.
    pub(crate) fn take_request<T>(
        &mut self,
        limits: &Limits,
        read: impl FnOnce(&Args<'_>) -> T,
    ) -> Result<Option<T>, Stop> {
        let Some(mut partial) = self.partial.take() else {
            return Ok(None);
        };

        let bytes = &mut partial.bytes[partial.start..];
        let parser = &mut partial.parser;
        let request = match parser.advance(bytes, limits) {
            Stop::Request => {
                let range = parser.finish();
                let (spans, large) = parser.argv();
                let request = read(&Args::new(bytes, &spans[range], large));
                // Remove the request's bytes, and move the parser's offsets back by as much.
                let end = parser.position();
                parser.cut(end);
                partial.consume(end);
                Some(request)
            }
            Stop::NeedMore => None,
            other => return Err(other),
        };

        if !partial.bytes.is_empty() {
            self.partial = Some(partial);
        }
        Ok(request)
    }

    /// Number of buffered bytes.
    #[must_use]
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.partial
            .as_ref()
            .map_or(0, |partial| partial.unread().len() + partial.large_arg_len)
    }

    /// Whether nothing is buffered.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.partial.is_none()
    }

    /// Free space in the buffer.
    #[must_use]
    pub(crate) fn room(&self) -> usize {
        self.partial
            .as_ref()
            .map_or(0, |partial| partial.bytes.capacity() - partial.bytes.len())
    }

    /// Memory for the parsed arguments of the incomplete request.
    #[must_use]
    pub(super) fn args_memory(&self) -> usize {
        self.partial
            .as_ref()
            .map_or(0, |partial| partial.parser.memory())
    }

    /// Allocated memory in bytes.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        self.partial.as_ref().map_or(0, |partial| {
            partial.bytes.capacity()
                + partial.large_arg_len
                + partial.parser.memory()
                + size_of::<Partial>()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READ_BYTES: usize = 24 << 10;

    /// The capacity of the buffer after each of these reads.
    fn capacities<const N: usize>(reads: [usize; N]) -> [usize; N] {
        let mut partial = Partial::default();
        reads.map(|len| {
            partial.append(&vec![0; len]);
            partial.bytes.capacity()
        })
    }

    #[test]
    fn a_request_of_five_reads_moves_only_once() {
        let reads = capacities([READ_BYTES; 5]).map(|bytes| bytes / READ_BYTES);
        assert_eq!(reads, [1, 5, 5, 5, 5]);
    }

    #[test]
    fn one_long_read_reserves_no_more_than_doubling() {
        assert_eq!(capacities([200, READ_BYTES]), [200, 200 + READ_BYTES]);
        assert_eq!(capacities([READ_BYTES, 200]), [READ_BYTES, 2 * READ_BYTES]);
    }
}

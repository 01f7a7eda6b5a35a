//! The query buffer: the received bytes of an incomplete request.

use dovetail_resp::Parser;

/// The incomplete input of a connection.
#[derive(Debug, Default)]
pub(crate) struct Input {
    /// The buffered input: an incomplete request, or complete ones that cannot run yet. `None` if there is none.
    pub(crate) partial: Option<Box<Partial>>,
}

/// Received bytes, and the parser's state.
#[derive(Debug, Default)]
pub(crate) struct Partial {
    /// Bytes that were received but not executed.
    pub(crate) bytes: Vec<u8>,
    /// Remembers the position in the incomplete request. Its spans refer to `bytes`.
    pub(crate) parser: Parser,
    /// The length of a large argument that is being received into a separate buffer, held by the poller. 0 if there
    /// is none.
    pub(super) filling: usize,
    /// How many bytes of the large argument had arrived before the poller got a separate buffer for it.
    pub(super) early: usize,
}

impl Input {
    /// Asserts that an input buffer exists only while it is needed, and that a large argument being received is
    /// incomplete.
    pub(super) fn check(&self) {
        let Some(partial) = &self.partial else {
            return;
        };
        assert!(
            !partial.bytes.is_empty() || partial.filling > 0,
            "an idle connection keeps a buffer"
        );
        // The 2 is the CRLF after the argument, which is received together with it.
        assert!(
            partial.early == 0 || partial.early < partial.filling + 2,
            "{} bytes of an argument of {} bytes had arrived: it was complete",
            partial.early,
            partial.filling
        );
    }

    /// Number of buffered bytes.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.partial
            .as_ref()
            .map_or(0, |partial| partial.bytes.len() + partial.filling)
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
    pub(crate) fn words_memory(&self) -> usize {
        self.partial
            .as_ref()
            .map_or(0, |partial| partial.parser.memory())
    }

    /// Allocated memory in bytes.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        self.partial.as_ref().map_or(0, |partial| {
            partial.bytes.capacity()
                + partial.filling
                + partial.parser.memory()
                + size_of::<Partial>()
        })
    }
}

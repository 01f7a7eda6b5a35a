//! What a poller watches a descriptor for, and what it finds.

use std::ops::BitOr;

/// A set of socket events (readable, writable): those to watch for, or those that have occurred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Interest {
    /// Reading: bytes, a client to accept, or the end of the stream.
    pub read: bool,
    /// Writing: room in the send buffer.
    pub write: bool,
}

impl Interest {
    /// Neither reading nor writing.
    pub const NONE: Self = Self {
        read: false,
        write: false,
    };
    /// Reading only.
    pub const READ: Self = Self {
        read: true,
        write: false,
    };
    /// Writing only.
    pub const WRITE: Self = Self {
        read: false,
        write: true,
    };

    /// Selects among the flags for reading, for writing and for neither.
    pub(super) fn flags<F: Copy + BitOr<Output = F>>(self, read: F, write: F, none: F) -> F {
        let flag = |is_set, flag| if is_set { flag } else { none };
        flag(self.read, read) | flag(self.write, write)
    }
}

/// A ready descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ready {
    /// The token that was registered with it.
    pub token: u64,
    /// Tells whether the descriptor is readable, writable or both. An error counts as both.
    pub can: Interest,
}

//! The sizes of the log's files and buffers.

use super::io::BLOCK_BYTES;

/// The sizes of the log's files and buffers, in bytes. The defaults suit a server; tests use smaller ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogSizes {
    /// The length at which a file is closed; 64 MB at most. A small store closes its files at a sixteenth of this,
    /// and earlier still under a low limit.
    pub file_bytes: usize,
    /// The length of one write, and of one read of a scan or of compaction.
    pub buffer_bytes: usize,
    /// The store is busy when write buffers of about this size wait for the disk.
    pub waiting_bytes_max: usize,
    /// Further reads of values are queued while reads of this size are in flight.
    pub reading_bytes_max: usize,
}

impl LogSizes {
    /// The sizes for a server.
    pub const DEFAULT: Self = Self {
        file_bytes: 64 << 20,
        buffer_bytes: 512 << 10,
        waiting_bytes_max: 8 << 20,
        reading_bytes_max: 4 << 20,
    };

    /// Sizes with which some kilobytes of values fill buffers and files.
    pub const TINY: Self = Self {
        file_bytes: 256 << 10,
        buffer_bytes: BLOCK_BYTES,
        waiting_bytes_max: 32 << 10,
        reading_bytes_max: 16 << 10,
    };

    /// The nearest sizes with which the log can work.
    pub(super) fn corrected(self) -> Self {
        let file_bytes = self.file_bytes.clamp(BLOCK_BYTES, Self::DEFAULT.file_bytes);
        let buffer_bytes = self.buffer_bytes.clamp(1, file_bytes);
        let buffer_bytes = buffer_bytes.next_multiple_of(BLOCK_BYTES);
        Self {
            file_bytes,
            buffer_bytes,
            waiting_bytes_max: self.waiting_bytes_max.max(4 * buffer_bytes),
            reading_bytes_max: self.reading_bytes_max.max(1),
        }
    }
}

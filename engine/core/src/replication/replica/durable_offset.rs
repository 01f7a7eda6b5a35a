//! Tracks which changes of the primary are on the disk of this replica.

use std::collections::VecDeque;

/// The maximum number of stored pairs of AOF offset and stream offset. At the limit, a new pair replaces the newest.
const MARKS_MAX: usize = 256;

/// Maps offsets in a replica's AOF to offsets in the primary's stream, to report which changes are on disk.
#[derive(Debug, Default)]
pub(in crate::replication) struct LoggedOffsets {
    marks: VecDeque<(u64, u64)>,
    durable: u64,
    /// The stream offset at which the primary asked for an acknowledgement. The replica sends one at once, and a
    /// second when the changes up to this offset are on disk.
    pub(in crate::replication) awaited: Option<u64>,
}

impl LoggedOffsets {
    /// Notes that the AOF up to offset `end` contains the stream up to offset `stream_offset`.
    pub(in crate::replication) fn add(&mut self, end: u64, stream_offset: u64) {
        let last = self.marks.back().copied().unwrap_or_default();
        debug_assert!(
            last.0 <= end && last.1 <= stream_offset,
            "offsets went back from {last:?} to {:?}: changes would count as being on disk too early",
            (end, stream_offset)
        );
        if self.marks.len() >= MARKS_MAX {
            self.marks.pop_back();
        }
        self.marks.push_back((end, stream_offset));
    }

    /// Notes that the stream ends at `end`. If it was longer, the offsets after that will belong to other changes.
    pub(in crate::replication) fn limit_to(&mut self, end: u64) {
        for (_, stream_offset) in &mut self.marks {
            *stream_offset = end.min(*stream_offset);
        }
        self.durable = self.durable.min(end);
        self.awaited = self.awaited.map(|stream_offset| stream_offset.min(end));
    }

    /// Returns the offset up to which the primary's stream is on disk, given that the AOF is on disk up to its own
    /// offset `durable`.
    pub(in crate::replication) fn durable(&mut self, durable: u64) -> u64 {
        while let Some((end, stream_offset)) = self.marks.front()
            && *end <= durable
        {
            debug_assert!(
                self.durable <= *stream_offset,
                "changes that were on disk are no longer there"
            );
            self.durable = *stream_offset;
            self.marks.pop_front();
        }
        self.awaited = self
            .awaited
            .filter(|stream_offset| self.durable < *stream_offset);
        self.durable
    }

    /// Whether the changes for which the primary has requested an acknowledgement have just reached the disk.
    pub(in crate::replication) fn has_awaited(&mut self, durable: u64) -> bool {
        self.awaited.is_some() && {
            self.durable(durable);
            self.awaited.is_none()
        }
    }
}

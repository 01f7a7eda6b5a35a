//! The replication backlog: the last part of the replication stream, shared by all replicas. Its end is the
//! replication offset (`master_repl_offset`).
//!
//! Shape: a queue of full blocks of [`BLOCK_BYTES`], followed by one open block. The same bytes serve
//! online replicas and replicas that reconnect for a partial resync.
//! Cost: appending copies once. Full blocks are sent to replicas without a copy.
//! Units: offsets are bytes since the start of the stream.

use super::history::{Ancestors, ReplicationId};
use bytes::Bytes;
use dovetail_resp::ReplyBuf;
use std::collections::VecDeque;
use std::ops::Range;

/// Size of a block.
const BLOCK_BYTES: usize = 64 << 10;
/// A part of a full block that is shorter than this is copied into a replica's output; a longer one is shared.
const SPLICED_BYTES_MIN: usize = 16 << 10;
const _: () = assert!(
    SPLICED_BYTES_MIN < BLOCK_BYTES,
    "no part of a block would be sent without a copy"
);

/// The most forgotten blocks that are kept for reuse. An iteration seldom needs more.
const SPARE_BLOCKS_MAX: usize = 32;
/// A small backlog keeps only one spare block for so many full ones.
const BLOCKS_PER_SPARE: usize = 16;

/// The most recent bytes of the replication stream.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// Full blocks. `open` follows them.
    full: VecDeque<Bytes>,
    open: Vec<u8>,
    /// Empty blocks. If the allocator got them, large values would split their pages, and new blocks would cause page faults.
    spare: Vec<Vec<u8>>,
    /// Offset of the first byte in the backlog.
    begin: u64,
    /// The offset at which the last erasure has begun its rewrite. Earlier bytes may have deleted values.
    erased_end: u64,
    /// The earlier replication IDs of these bytes. A replica or a replication log can be several failovers behind.
    earlier_ids: Ancestors,
}

impl Backlog {
    /// An empty backlog for a stream that continues at `offset`.
    #[must_use]
    pub(crate) fn new(offset: u64) -> Self {
        Self {
            begin: offset,
            ..Self::default()
        }
    }

    /// Offset of the first byte in the backlog.
    #[must_use]
    pub(crate) const fn begin(&self) -> u64 {
        self.begin
    }

    /// Offset after the last byte: the length of the stream.
    #[must_use]
    pub(crate) fn end(&self) -> u64 {
        self.begin + self.len()
    }

    /// Notes that an erasure removes the stream so far from the disk.
    pub(in crate::replication) fn note_erasure(&mut self) {
        self.erased_end = self.end();
    }

    /// The offset of the last [`Self::note_erasure`]; 0 if this stream has had none.
    pub(in crate::replication) const fn erased_end(&self) -> u64 {
        self.erased_end
    }

    /// Number of bytes in the backlog.
    #[must_use]
    pub(crate) fn len(&self) -> u64 {
        (self.full.len() * BLOCK_BYTES + self.open.len()) as u64
    }

    /// Whether the backlog is empty.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Allocated memory in bytes.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        (self.full.len() + self.spare.len()) * BLOCK_BYTES + self.open.capacity()
    }

    /// The part of [`Self::memory`] that is kept for the next blocks.
    #[must_use]
    pub(crate) const fn spare_memory(&self) -> usize {
        self.spare.len() * BLOCK_BYTES
    }

    /// Appends `bytes` to the stream.
    pub(crate) fn append(&mut self, mut bytes: &[u8]) {
        let end = self.end() + bytes.len() as u64;
        while self.open.len() + bytes.len() >= BLOCK_BYTES {
            let (now, later) = bytes.split_at(BLOCK_BYTES - self.open.len());
            self.open_block();
            self.open.extend_from_slice(now);
            self.full.push_back(std::mem::take(&mut self.open).into());
            bytes = later;
        }
        if !bytes.is_empty() {
            self.open_block();
            self.open.extend_from_slice(bytes);
        }
        debug_assert_eq!(
            self.end(),
            end,
            "the offset differs from the number of bytes"
        );
    }

    /// Allocates the whole open block at once, to avoid copying it each time it grows.
    fn open_block(&mut self) {
        debug_assert!(self.open.len() < BLOCK_BYTES, "a full block is still open");
        if self.open.capacity() == 0 {
            self.open = self.spare.pop().unwrap_or_default();
        }
        self.open.reserve_exact(BLOCK_BYTES - self.open.len());
    }

    /// Whether the backlog has everything after `offset`, so that a replica can continue from there.
    #[must_use]
    pub(in crate::replication) fn covers(&self, offset: u64) -> bool {
        (self.begin..=self.end()).contains(&offset)
    }

    /// Appends up to about `max_bytes` after `offset` to `out`. Returns the offset after them.
    ///
    /// # Panics
    /// When the backlog does not cover `offset`. [`Replication::trim`](crate::replication::state::Replication::trim) keeps what
    /// replicas still need.
    pub(crate) fn read(&self, offset: u64, max_bytes: usize, out: &mut ReplyBuf) -> u64 {
        assert!(self.covers(offset), "what a replica lacks is kept");

        let before = out.len() as u64;
        let limit = offset.saturating_add(max_bytes as u64);
        let mut position = usize::try_from(offset - self.begin).unwrap_or(usize::MAX);
        let end = loop {
            let from = position % BLOCK_BYTES;
            let Some(block) = self.full.get(position / BLOCK_BYTES) else {
                out.tail().extend_from_slice(&self.open[from..]);
                break self.end();
            };
            if self.begin + position as u64 >= limit {
                break self.begin + position as u64;
            }
            // Sharing a block avoids a copy, but is not worth it for a few bytes.
            if BLOCK_BYTES - from < SPLICED_BYTES_MIN {
                out.tail().extend_from_slice(&block[from..]);
            } else {
                out.splice(block.slice(from..));
            }
            position += BLOCK_BYTES - from;
        };

        debug_assert_eq!(
            out.len() as u64 - before,
            end - offset,
            "the replica's offset would differ from what it gets"
        );
        end
    }

    /// Appends a copy of exactly these `offsets` to `out`. The backlog must cover them.
    pub(in crate::replication) fn copy(&self, offsets: Range<u64>, out: &mut Vec<u8>) {
        let index = |offset: u64| usize::try_from(offset - self.begin).unwrap_or(usize::MAX);
        let (mut position, end) = (index(offsets.start), index(offsets.end));

        while position < end {
            let block = self.full.get(position / BLOCK_BYTES);
            let block = block.map_or(self.open.as_slice(), |block| &block[..]);
            let from = position % BLOCK_BYTES;
            let len = (end - position).min(BLOCK_BYTES - from);
            out.extend_from_slice(&block[from..from + len]);
            position += len;
        }
    }

    /// The bytes from `offset` on, in blocks. Only the last one is a copy. The backlog must cover `offset`.
    pub(in crate::replication) fn blocks_from(&self, offset: u64) -> impl Iterator<Item = Bytes> {
        let mut skipped = usize::try_from(offset - self.begin).unwrap_or(usize::MAX);
        let blocks = self.full.iter().cloned();
        let blocks = blocks.chain([Bytes::copy_from_slice(&self.open)]);

        blocks.filter_map(move |block| {
            let from = skipped.min(block.len());
            skipped -= from;
            (from < block.len()).then(|| block.slice(from..))
        })
    }

    /// Removes the bytes from offset `end` on.
    pub(in crate::replication) fn truncate(&mut self, end: u64) {
        if end < self.begin {
            *self = Self {
                earlier_ids: self.earlier_ids,
                ..Self::new(end)
            };
            return;
        }

        self.erased_end = self.erased_end.min(end);
        let len = usize::try_from(end - self.begin).unwrap_or(usize::MAX);
        if let Some(block) = self.full.get(len / BLOCK_BYTES) {
            self.open = block.to_vec();
            self.full.truncate(len / BLOCK_BYTES);
        }
        self.open.truncate(len % BLOCK_BYTES);
    }

    /// Notes that the stream has had the replication ID `id` up to offset `end`, and has another one from there on.
    pub(in crate::replication) fn end_id(&mut self, id: ReplicationId, end: u64) {
        self.earlier_ids.limit_to(end);
        self.earlier_ids.add(id, end);
    }

    /// Notes the IDs that precede `id` in `forks`, the IDs of a primary. From now on, this is its stream `id`.
    pub(in crate::replication) fn learn_earlier_ids(
        &mut self,
        forks: &Ancestors,
        id: ReplicationId,
    ) {
        if forks.ids().next_back() != Some(id) {
            return;
        }
        for earlier in forks.ids().filter(|earlier| *earlier != id) {
            let end = forks.end_of(earlier).max(self.earlier_ids.end_of(earlier));
            self.earlier_ids.add(earlier, end.unwrap_or(0));
        }
    }

    /// The earlier replication IDs, each with the offset up to which its stream is the same as this one.
    pub(in crate::replication) const fn earlier_ids(&self) -> Ancestors {
        self.earlier_ids
    }

    /// Restores [`Self::earlier_ids`] after a restart or a full resync.
    pub(in crate::replication) const fn set_earlier_ids(&mut self, ids: Ancestors) {
        self.earlier_ids = ids;
    }

    /// Whether this stream is the same as that of the earlier replication ID `id`, up to `offset`.
    pub(in crate::replication) fn descends_from(&self, id: ReplicationId, offset: u64) -> bool {
        self.earlier_ids.include(id, offset)
    }

    /// Asserts that all full blocks have the same fixed size, on which the offset calculations rely.
    pub(in crate::replication) fn check(&self) {
        assert!(
            self.full.iter().all(|block| block.len() == BLOCK_BYTES),
            "a full block of the backlog has another size"
        );
        assert!(
            self.open.len() < BLOCK_BYTES,
            "the open block of the backlog is full"
        );
    }

    /// Removes full blocks that end at or before `offset`.
    pub(in crate::replication) fn forget(&mut self, offset: u64) {
        let end = self.end();
        while self.begin + BLOCK_BYTES as u64 <= offset
            && let Some(block) = self.full.pop_front()
        {
            self.begin += BLOCK_BYTES as u64;
            // The output of a replica may still have the block.
            if let Ok(mut block) = block.try_into_mut() {
                block.clear();
                self.spare.push(block.into());
            }
        }
        self.spare
            .truncate(SPARE_BLOCKS_MAX.min(self.full.len() / BLOCKS_PER_SPARE));
        debug_assert_eq!(
            self.end(),
            end,
            "the end of the stream moves when its begin is forgotten"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(len: usize) -> Vec<u8> {
        (0..len).map(|n| u8::try_from(n % 251).unwrap()).collect()
    }

    #[test]
    fn reading_from_any_offset_returns_the_appended_bytes() {
        let all = sample(3 * BLOCK_BYTES + 100);
        let mut backlog = Backlog::new(1000);
        for piece in all.chunks(7919) {
            backlog.append(piece);
        }
        assert_eq!((backlog.begin(), backlog.len()), (1000, all.len() as u64));
        for from in [
            0,
            1,
            BLOCK_BYTES - 1,
            BLOCK_BYTES,
            2 * BLOCK_BYTES + 5,
            all.len(),
        ] {
            let mut out = ReplyBuf::new();
            let end = backlog.read(1000 + from as u64, usize::MAX, &mut out);
            assert_eq!(end, backlog.end());
            assert!(out.to_vec() == all[from..], "from {from}");
        }
    }

    #[test]
    fn long_read_is_limited_and_can_be_continued() {
        let all = sample(5 * BLOCK_BYTES + 3);
        let mut backlog = Backlog::new(0);
        backlog.append(&all);
        let mut at = 17;
        let mut received = Vec::new();
        let mut reads = 0;
        while at < backlog.end() {
            let mut out = ReplyBuf::new();
            at = backlog.read(at, BLOCK_BYTES, &mut out);
            assert!(out.len() < 2 * BLOCK_BYTES);
            received.extend(out.to_vec());
            reads += 1;
        }
        assert!(received == all[17..] && reads > 2, "{reads}");
    }

    #[test]
    fn a_truncated_backlog_keeps_its_beginning_and_can_grow_again() {
        let all = sample(3 * BLOCK_BYTES + 100);
        for len in [0, 7, BLOCK_BYTES, BLOCK_BYTES + 7, all.len() - 1] {
            let mut backlog = Backlog::new(1000);
            backlog.append(&all);
            backlog.truncate(1000 + len as u64);
            backlog.append(&all[len..]);

            let mut copy = Vec::new();
            backlog.copy(1003..backlog.end() - 2, &mut copy);
            assert!(copy == all[3..all.len() - 2], "{len}");
        }
    }

    #[test]
    fn a_forgotten_block_is_reused_unless_a_replica_still_sends_it() {
        let all = sample(40 * BLOCK_BYTES);
        let mut backlog = Backlog::new(0);
        backlog.append(&all);
        let mut unsent = ReplyBuf::new();
        backlog.read(0, BLOCK_BYTES, &mut unsent);

        backlog.forget(2 * BLOCK_BYTES as u64);
        assert_eq!(backlog.memory(), 39 * BLOCK_BYTES);
        backlog.append(&all[7..][..BLOCK_BYTES]);
        assert_eq!(backlog.memory(), 39 * BLOCK_BYTES);

        let mut newest = Vec::new();
        backlog.copy(all.len() as u64..backlog.end(), &mut newest);
        assert!(newest == all[7..][..BLOCK_BYTES]);
        assert!(unsent.to_vec() == all[..BLOCK_BYTES]);
    }

    #[test]
    fn forgotten_bytes_are_not_covered_but_the_rest_is() {
        let mut backlog = Backlog::new(0);
        backlog.append(&sample(4 * BLOCK_BYTES));
        backlog.forget(2 * BLOCK_BYTES as u64 + 1);
        assert_eq!(backlog.begin(), 2 * BLOCK_BYTES as u64);
        assert!(!backlog.covers(backlog.begin() - 1));
        assert!(backlog.covers(backlog.begin()) && backlog.covers(backlog.end()));
        assert!(!backlog.covers(backlog.end() + 1));
        backlog.forget(u64::MAX);
        assert!(backlog.is_empty() && backlog.end() == 4 * BLOCK_BYTES as u64);
    }
}

//! The replication backlog: the last part of the replication stream, shared by all replicas. Its end is the
//! replication offset (`master_repl_offset`).
//!
//! Shape: a queue of closed blocks, followed by one open block. A closed block is either a large argument that the dataset may
//! have too, or a part of an allocation of [`BLOCK_BYTES`]. The same bytes serve online replicas and replicas that reconnect for
//! a partial resync.
//! Cost: appending copies once, or not at all for a shared argument. Closed blocks are sent to replicas without a copy.
//! Units: offsets are bytes since the start of the stream.

use super::history::{Ancestors, ReplicationId};
use bytes::{Bytes, BytesMut};
use dovetail_aof::StreamArg;
use dovetail_resp::ReplyBuf;
use std::collections::VecDeque;
use std::ops::Range;

/// Size of the allocations that bytes are copied to.
const BLOCK_BYTES: usize = 64 << 10;
/// A part of a closed block that is shorter than this is copied into a replica's output; a longer one is shared.
const SPLICED_BYTES_MIN: usize = 16 << 10;
const _: () = assert!(
    SPLICED_BYTES_MIN < BLOCK_BYTES,
    "no part of a block would be sent without a copy"
);

/// The most forgotten blocks that are kept for reuse. An iteration seldom needs more.
const SPARE_BLOCKS_MAX: usize = 32;
/// A small backlog keeps only one spare block for so many full ones.
const BLOCKS_PER_SPARE: usize = 16;

/// A closed block.
#[derive(Debug)]
struct Block {
    /// The offset after its last byte.
    end: u64,
    bytes: Bytes,
    /// Whether it is a shared argument, which `SharedArgs` counts.
    is_shared: bool,
}

/// The most recent bytes of the replication stream.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    closed: VecDeque<Block>,
    /// The bytes after `closed`. Its capacity is the rest of its allocation.
    open: BytesMut,
    /// The length of the closed blocks that are not shared.
    copied_bytes: usize,
    /// Empty allocations. If they were freed, large values would split their pages, and new ones would cause page faults.
    spare: Vec<BytesMut>,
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
        self.closed_end() + self.open.len() as u64
    }

    /// Offset of the first byte of the open block.
    fn closed_end(&self) -> u64 {
        self.closed.back().map_or(self.begin, |block| block.end)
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
        self.end() - self.begin
    }

    /// Whether the backlog is empty.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Allocated memory in bytes, without the shared arguments.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        let slots = self.closed.capacity() * size_of::<Block>();
        self.copied_bytes + self.open.capacity() + self.spare_memory() + slots
    }

    /// The part of [`Self::memory`] that is kept for the next blocks.
    #[must_use]
    pub(crate) const fn spare_memory(&self) -> usize {
        self.spare.len() * BLOCK_BYTES
    }

    /// Appends `bytes` to the stream.
    pub(crate) fn append(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.open.capacity() == 0 {
                let spare = self.spare.pop();
                self.open = spare.unwrap_or_else(|| BytesMut::with_capacity(BLOCK_BYTES));
            }

            let room = self.open.capacity() - self.open.len();
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.open.extend_from_slice(now);
            if now.len() == room {
                let full = std::mem::take(&mut self.open);
                self.push(full.freeze(), false);
            }
            bytes = later;
        }
    }

    /// Appends a large argument, if possible without a copy.
    pub(crate) fn append_arg(&mut self, arg: StreamArg) {
        match arg {
            StreamArg::Lent(bytes) => self.append(&bytes),
            StreamArg::Shared(bytes) => {
                let before = self.open.split();
                self.push(before.freeze(), false);
                self.push(bytes, true);
            }
        }
    }

    /// Adds a closed block, unless `bytes` is empty. The open block must be empty.
    fn push(&mut self, bytes: Bytes, is_shared: bool) {
        debug_assert!(self.open.is_empty(), "the bytes would change their order");
        if bytes.is_empty() {
            return;
        }
        if !is_shared {
            self.copied_bytes += bytes.len();
        }
        self.closed.push_back(Block {
            end: self.closed_end() + bytes.len() as u64,
            bytes,
            is_shared,
        });
    }

    /// Whether the backlog has everything after `offset`, so that a replica can continue from there.
    #[must_use]
    pub(in crate::replication) fn covers(&self, offset: u64) -> bool {
        (self.begin..=self.end()).contains(&offset)
    }

    /// Appends up to `max_bytes` after `offset` to `out`. Returns the offset after them.
    ///
    /// # Panics
    /// When the backlog does not cover `offset`. [`Replication::trim`](crate::replication::state::Replication::trim) keeps what
    /// replicas still need.
    pub(crate) fn read(&self, offset: u64, max_bytes: usize, out: &mut ReplyBuf) -> u64 {
        assert!(self.covers(offset), "what a replica lacks is kept");

        let before = out.len() as u64;
        let end = offset.saturating_add(max_bytes as u64).min(self.end());
        for (block, part) in self.closed_parts(offset..end) {
            // Sharing a block avoids a copy, but is not worth it for a few bytes.
            if part.len() < SPLICED_BYTES_MIN {
                out.tail().extend_from_slice(&block[part]);
            } else {
                out.splice(block.slice(part));
            }
        }
        out.tail().extend_from_slice(self.open_part(offset..end));

        debug_assert_eq!(
            out.len() as u64 - before,
            end - offset,
            "the replica's offset would differ from what it gets"
        );
        end
    }

    /// Appends a copy of exactly these `offsets` to `out`. The backlog must cover them.
    pub(in crate::replication) fn copy(&self, offsets: Range<u64>, out: &mut Vec<u8>) {
        for (block, part) in self.closed_parts(offsets.clone()) {
            out.extend_from_slice(&block[part]);
        }
        out.extend_from_slice(self.open_part(offsets));
    }

    /// The bytes from `offset` on, in pieces of at most [`BLOCK_BYTES`]. Only the last one is a copy. The backlog must cover `offset`.
    pub(in crate::replication) fn blocks_from(&self, offset: u64) -> impl Iterator<Item = Bytes> {
        let offsets = offset..self.end();
        let open = Bytes::copy_from_slice(self.open_part(offsets.clone()));
        self.closed_parts(offsets)
            .flat_map(|(block, part)| {
                let pieces = block[part].chunks(BLOCK_BYTES);
                pieces.map(|piece| block.slice_ref(piece))
            })
            .chain((!open.is_empty()).then_some(open))
    }

    /// The closed blocks that have some of these `offsets`, each with the indexes of those.
    fn closed_parts(&self, offsets: Range<u64>) -> impl Iterator<Item = (&Bytes, Range<usize>)> {
        // A replica that keeps up needs only the open block.
        let first = if offsets.start < self.closed_end() {
            self.closed
                .partition_point(|block| block.end <= offsets.start)
        } else {
            self.closed.len()
        };
        self.closed.range(first..).map_while(move |block| {
            let start = block.end - block.bytes.len() as u64;
            let part = indexes(&offsets, start, block.bytes.len());
            (!part.is_empty()).then_some((&block.bytes, part))
        })
    }

    /// The bytes of the open block that have these `offsets`.
    fn open_part(&self, offsets: Range<u64>) -> &[u8] {
        &self.open[indexes(&offsets, self.closed_end(), self.open.len())]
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
        let mut cut = Bytes::new();
        while let Some(block) = self.closed.pop_back_if(|block| block.end > end) {
            if !block.is_shared {
                self.copied_bytes -= block.bytes.len();
            }
            self.open.clear();
            cut = block.bytes;
        }
        let kept = usize::try_from(end - self.closed_end()).unwrap_or(usize::MAX);
        self.open.truncate(kept);
        self.append(&cut[..kept.min(cut.len())]);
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

    /// Asserts that the offsets of the blocks fit their lengths.
    pub(in crate::replication) fn check(&self) {
        let (mut end, mut copied_bytes) = (self.begin, 0);
        for block in &self.closed {
            end += block.bytes.len() as u64;
            assert_eq!(block.end, end, "a block of the backlog has a wrong offset");
            if !block.is_shared {
                copied_bytes += block.bytes.len();
            }
        }
        assert_eq!(self.copied_bytes, copied_bytes, "the memory of the backlog");
    }

    /// Removes closed blocks that end at or before `offset`.
    pub(in crate::replication) fn forget(&mut self, offset: u64) {
        while let Some(block) = self.closed.pop_front_if(|block| block.end <= offset) {
            self.begin = block.end;
            if block.is_shared {
                continue;
            }
            self.copied_bytes -= block.bytes.len();

            // Another block or the output of a replica may still have the allocation.
            if let Ok(mut spare) = block.bytes.try_into_mut() {
                spare.clear();
                if spare.try_reclaim(BLOCK_BYTES) {
                    self.spare.push(spare);
                }
            }
        }

        let wanted = self.copied_bytes / BLOCK_BYTES / BLOCKS_PER_SPARE;
        self.spare.truncate(wanted.min(SPARE_BLOCKS_MAX));
        if self.closed.capacity() > 4 * self.closed.len() + SPARE_BLOCKS_MAX {
            self.closed.shrink_to(2 * self.closed.len());
        }
    }
}

/// The indexes of `offsets` in `len` bytes that begin at the offset `start`.
fn indexes(offsets: &Range<u64>, start: u64, len: usize) -> Range<usize> {
    let index =
        |offset: u64| usize::try_from(offset.saturating_sub(start)).map_or(len, |at| at.min(len));
    index(offsets.start).min(index(offsets.end))..index(offsets.end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_aof::SharedArgs;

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
        assert_eq!(backlog.spare_memory(), BLOCK_BYTES);
        backlog.append(&all[7..][..BLOCK_BYTES]);
        assert_eq!(backlog.spare_memory(), 0);

        let mut newest = Vec::new();
        backlog.copy(all.len() as u64..backlog.end(), &mut newest);
        assert!(newest == all[7..][..BLOCK_BYTES]);
        assert!(unsent.to_vec() == all[..BLOCK_BYTES]);
    }

    #[test]
    fn shared_arguments_can_be_read_cut_and_forgotten_around_each_boundary() {
        let all = sample(6 * BLOCK_BYTES);
        // Copied bytes and shared arguments take turns. The first allocation is full just before the third argument.
        let lengths = [
            40,
            20_000,
            0,
            100_000,
            BLOCK_BYTES - 40,
            16_384,
            70_000,
            16_385,
            2,
        ];
        let args = SharedArgs::default();
        let filled = || {
            let (mut backlog, mut rest) = (Backlog::new(0), all.as_slice());
            for (number, len) in lengths.into_iter().enumerate() {
                let bytes = rest.split_off(..len).unwrap();
                match number % 2 {
                    0 => backlog.append(bytes),
                    _ => backlog.append_arg(args.share(bytes.to_vec()).1),
                }
            }
            backlog
        };

        let total: usize = lengths.iter().sum();
        let boundaries = (1..lengths.len()).map(|count| lengths[..count].iter().sum::<usize>());
        for at in boundaries.flat_map(|at| at - 1..=at + 1) {
            let (mut backlog, offset) = (filled(), at as u64);
            let mut out = ReplyBuf::new();
            assert_eq!(backlog.read(0, at, &mut out), offset);
            backlog.read(offset, usize::MAX, &mut out);
            let blocks: Vec<_> = backlog.blocks_from(offset).collect();
            assert!(blocks.concat() == all[at..total], "{at}");

            backlog.truncate(offset);
            backlog.append(&all[..BLOCK_BYTES]);
            backlog.forget(offset);
            backlog.check();
            let mut copy = Vec::new();
            backlog.copy(offset..backlog.end(), &mut copy);
            assert!(copy == all[..BLOCK_BYTES], "{at}");
            assert!(out.to_vec() == all[..total], "{at}");
        }
        assert_eq!(args.memory(), 0);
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

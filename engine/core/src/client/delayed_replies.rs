//! Delayed replies, which wait for the fsync of the AOF, for acknowledgements of replicas, or for `nodes.conf`.

use dovetail_base::Micros;
use dovetail_resp::ReplyBuf;
use std::collections::VecDeque;
use std::ops::Range;

/// A group of delayed replies that are sent together, once the changes up to one offset are stored or acknowledged.
#[derive(Debug)]
struct Batch {
    until_offset: u64,
    /// These replies are not sent before this version of `nodes.conf` is on disk.
    cluster_version: u64,
    own_offset: u64,
    since: Micros,
    replies: ReplyBuf,
    /// The byte ranges in `replies` that answer write commands.
    write_replies: Vec<Range<usize>>,
}

/// The delayed replies of one connection, in order. The last fields are used in every iteration; their position puts them
/// next to the hot fields of `Conn`.
#[derive(Debug, Default)]
#[repr(C)]
pub(crate) struct DelayedReplies {
    batches: VecDeque<Batch>,
    bytes: usize,
    memory: usize,
    spliced: usize,
    /// Positions of replies to writes among the replies of the current iteration.
    iteration_write_replies: Vec<Range<usize>>,
    /// Bytes of this iteration's replies that do not depend on the dataset, such as the reply to
    /// REPLCONF.
    unrelated_bytes: usize,
    /// The version of `nodes.conf` that must be on disk before the next output is sent; 0 if that output shows no
    /// cluster state.
    cluster_version: u64,
}

impl DelayedReplies {
    /// Whether no replies are delayed.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// The number of batches (groups of replies that wait for the same offset).
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.batches.len()
    }

    /// Length of all delayed replies in bytes.
    #[must_use]
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The memory of the delayed replies in bytes, including parts shared with the dataset.
    #[must_use]
    pub(crate) const fn memory(&self) -> usize {
        self.memory
    }

    /// The bytes of the delayed replies that may be shared with the dataset instead of copied.
    #[must_use]
    pub(super) const fn spliced(&self) -> usize {
        self.spliced
    }

    /// Records that the byte range `place` of this iteration's output is the reply to a write command.
    pub(crate) fn note_write_reply(&mut self, place: Range<usize>) {
        let before = self.iteration_write_replies.last();
        debug_assert!(
            before.is_none_or(|before| before.end <= place.start),
            "the reply at {place:?} begins inside the one at {before:?}"
        );
        self.iteration_write_replies.push(place);
    }

    /// Records that `bytes` of this iteration's output do not depend on the dataset.
    pub(crate) const fn note_unrelated(&mut self, bytes: usize) {
        self.unrelated_bytes += bytes;
    }

    /// Whether all `bytes` of this iteration's output are independent of the dataset, and so need not wait for replicas.
    #[must_use]
    pub(super) const fn is_unrelated(&self, bytes: usize) -> bool {
        debug_assert!(
            self.unrelated_bytes <= bytes,
            "more bytes of the output are known than it has"
        );
        self.unrelated_bytes == bytes
    }

    /// Makes the next output wait until this version of `nodes.conf` is on disk.
    pub(crate) const fn await_cluster(&mut self, version: u64) {
        self.cluster_version = version;
    }

    /// Whether this iteration's output must wait for a newer `nodes.conf` than version `saved`, which is on disk.
    #[must_use]
    pub(super) const fn awaits_cluster(&self, saved: u64) -> bool {
        self.cluster_version > saved
    }

    /// Whether the connection has got a reply to a write command in the current iteration.
    #[must_use]
    pub(super) fn has_new_write_replies(&self) -> bool {
        !self.iteration_write_replies.is_empty()
    }

    /// Whether a reply to a write command is still unsent: delayed, or written in the current iteration.
    #[must_use]
    pub(crate) fn has_changes(&self) -> bool {
        let mut batches = self.batches.iter();
        !self.iteration_write_replies.is_empty()
            || batches.any(|batch| !batch.write_replies.is_empty())
    }

    /// Discards the notes about this iteration's output, because that output is sent without a delay.
    #[inline]
    pub(super) fn clear_iteration(&mut self) {
        self.iteration_write_replies.clear();
        self.unrelated_bytes = 0;
        self.cluster_version = 0;
    }

    /// Delays `replies` until all changes up to `until_offset` are durable and, if so configured, acknowledged by
    /// replicas. `own_offset` is the end of the connection's own last write and never decreases. While the
    /// append-only file has a write error, the replies wait only for `own_offset`.
    pub(crate) fn push(
        &mut self,
        now: Micros,
        until_offset: u64,
        own_offset: u64,
        mut replies: ReplyBuf,
    ) {
        self.bytes += replies.len();
        self.spliced += replies.spliced();
        let write_replies = std::mem::take(&mut self.iteration_write_replies);
        debug_assert!(
            write_replies
                .last()
                .is_none_or(|reply| reply.end <= replies.len()),
            "after a timeout, the error would replace the wrong reply"
        );
        debug_assert!(
            self.batches
                .back()
                .is_none_or(|last| last.own_offset <= own_offset),
            "the connection's last write has moved back to offset {own_offset}"
        );
        debug_assert!(
            self.batches.back().is_none_or(|last| last.since <= now),
            "a timeout looks at the oldest replies first"
        );
        self.unrelated_bytes = 0;
        let cluster_version = std::mem::take(&mut self.cluster_version);
        let waits_no_longer = |last: &Batch| {
            until_offset <= last.until_offset && cluster_version <= last.cluster_version
        };
        match self.batches.back_mut() {
            // The new replies need not wait longer than the last batch, so append them to it.
            Some(last) if waits_no_longer(last) && own_offset == last.own_offset => {
                self.memory -= last.replies.memory();
                let before = last.replies.len();
                let moved = write_replies.into_iter();
                last.write_replies
                    .extend(moved.map(|at| at.start + before..at.end + before));
                last.replies.append(&mut replies);
                self.memory += last.replies.memory();
            }
            _ => {
                self.memory += replies.memory();
                self.batches.push_back(Batch {
                    until_offset,
                    cluster_version,
                    own_offset,
                    since: now,
                    replies,
                    write_replies,
                });
            }
        }
    }

    /// Times out the replies delayed before the time `before`: each reply to a write becomes `error`, because
    /// replicas have not acknowledged the write in time. Two kinds keep waiting: replies whose own write is not on
    /// disk yet (after offset `logged`), and acknowledged ones (before offset `released`) that wait only for
    /// `nodes.conf`. Returns whether a write got the error.
    pub(super) fn time_out(
        &mut self,
        before: Micros,
        logged: u64,
        released: u64,
        error: &[u8],
    ) -> bool {
        let overdue = |batch: &&mut Batch| {
            batch.since < before && batch.own_offset <= logged && batch.until_offset > released
        };
        let count = self.batches.iter_mut().take_while(overdue).count();
        let has_writes = self
            .batches
            .range(..count)
            .any(|it| !it.write_replies.is_empty());
        self.refuse(0..count, error);
        has_writes
    }

    /// Ends the wait of replies whose own write lies after offset `logged`, because the AOF cannot be written. Each
    /// reply to a write is replaced by `error`.
    pub(super) fn refuse_unlogged(&mut self, logged: u64, error: &[u8]) {
        let is_logged = |batch: &Batch| batch.own_offset <= logged;
        let first = self.batches.iter().take_while(|batch| is_logged(batch));
        self.refuse(first.count()..self.batches.len(), error);
    }

    /// Stops these batches from waiting for the disk and replicas, and replaces each reply to a write by `error`.
    fn refuse(&mut self, batches: Range<usize>, error: &[u8]) {
        debug_assert!(
            !error.is_empty(),
            "a client would wait forever for the reply to its write"
        );
        for batch in self.batches.range_mut(batches) {
            if !batch.write_replies.is_empty() {
                self.bytes -= batch.replies.len();
                self.memory -= batch.replies.memory();
                self.spliced -= batch.replies.spliced();
                batch.replies = batch.replies.replaced(&batch.write_replies, error);
                self.bytes += batch.replies.len();
                self.memory += batch.replies.memory();
                batch.write_replies.clear();
            }
            batch.until_offset = 0;
            batch.own_offset = 0;
        }
    }

    /// Removes and returns the replies that may be sent now, given that the changes before offset `released` are
    /// durable and acknowledged, and that version `saved` of `nodes.conf` is on disk.
    pub(crate) fn release(&mut self, released: u64, has_write_error: bool, saved: u64) -> ReplyBuf {
        let mut ready = ReplyBuf::new();
        // While the AOF cannot be written, a batch waits only for its client's own writes, so reads are answered.
        while let Some(first) = self.batches.front_mut()
            && first.cluster_version <= saved
            && (first.until_offset <= released || (has_write_error && first.own_offset <= released))
        {
            self.memory -= first.replies.memory();
            self.spliced -= first.replies.spliced();
            ready.append(&mut first.replies);
            self.batches.pop_front();
        }
        self.bytes -= ready.len();
        debug_assert!(
            !self.batches.is_empty() || (self.bytes, self.memory, self.spliced) == (0, 0, 0),
            "replies that were sent still count as delayed"
        );
        ready
    }

    /// Asserts that the sizes are the sums over all batches.
    pub(super) fn check(&self) {
        let sum = |size: fn(&ReplyBuf) -> usize| -> usize {
            self.batches.iter().map(|batch| size(&batch.replies)).sum()
        };
        assert_eq!(
            (self.bytes, self.memory, self.spliced),
            (
                sum(ReplyBuf::len),
                sum(ReplyBuf::memory),
                sum(ReplyBuf::spliced)
            ),
            "length, memory and shared part of the delayed replies"
        );
        assert!(
            self.batches.iter().is_sorted_by_key(|batch| batch.since),
            "replies would time out in another order than they were delayed"
        );
        for batch in &self.batches {
            assert!(
                !batch.replies.is_empty(),
                "a connection waits to send nothing"
            );
            let writes = batch.write_replies.windows(2);
            assert!(
                writes.into_iter().all(|pair| pair[0].end <= pair[1].start),
                "replies to writes overlap: an error would replace a part of one"
            );
            let end = batch.write_replies.last().map_or(0, |reply| reply.end);
            assert!(
                end <= batch.replies.len(),
                "a reply to a write ends at {end}, after the delayed replies"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(text: &[u8]) -> ReplyBuf {
        let mut reply = ReplyBuf::new();
        reply.tail().extend_from_slice(text);
        reply
    }

    #[test]
    fn replies_that_wait_for_the_same_offset_are_sent_together() {
        let mut delayed = DelayedReplies::default();
        for (until_offset, own_offset, text) in [
            (5, 5, b"a"),
            (5, 5, b"b"),
            (0, 5, b"c"),
            (9, 5, b"d"),
            (9, 9, b"e"),
        ] {
            delayed.push(Micros(0), until_offset, own_offset, reply(text));
        }
        assert_eq!((delayed.batches.len(), delayed.bytes()), (3, 5));
        assert!(delayed.release(4, true, 0).is_empty());
        assert_eq!(delayed.release(5, false, 0).to_vec(), b"abc");
        assert_eq!(delayed.bytes(), 2);
        assert_eq!(delayed.release(5, true, 0).to_vec(), b"d");
        assert_eq!(delayed.release(9, false, 0).to_vec(), b"e");
        assert!(delayed.is_empty() && delayed.bytes() == 0);
        assert_eq!((delayed.memory(), delayed.spliced()), (0, 0));
    }

    #[test]
    fn after_the_timeout_writes_get_an_error_and_reads_their_reply() {
        let mut delayed = DelayedReplies::default();
        delayed.note_write_reply(1..3);
        delayed.push(Micros(10), 5, 5, reply(b"aBBc"));
        delayed.note_write_reply(0..2);
        delayed.push(Micros(11), 5, 5, reply(b"DDe"));
        delayed.push(Micros(50), 9, 9, reply(b"late"));
        delayed.time_out(Micros(10), 100, 4, b"-");
        assert!(
            delayed.release(4, false, 0).is_empty(),
            "not before its time"
        );
        delayed.time_out(Micros(40), 4, 4, b"-");
        assert!(
            delayed.release(4, false, 0).is_empty(),
            "the log comes first"
        );
        delayed.time_out(Micros(40), 5, 4, b"-");
        assert_eq!(delayed.release(4, false, 0).to_vec(), b"a-c-e");
        assert_eq!(delayed.release(9, false, 0).to_vec(), b"late");
        assert_eq!(
            (delayed.bytes(), delayed.memory(), delayed.spliced()),
            (0, 0, 0)
        );
    }

    #[test]
    fn only_writes_that_the_log_lacks_are_refused() {
        let mut delayed = DelayedReplies::default();
        delayed.note_write_reply(0..1);
        delayed.push(Micros(10), 9, 5, reply(b"A"));
        delayed.note_write_reply(1..2);
        delayed.push(Micros(10), 9, 9, reply(b"bC"));
        delayed.refuse_unlogged(5, b"-");
        assert!(delayed.release(4, false, 0).is_empty(), "the order stays");
        assert_eq!(delayed.release(5, true, 0).to_vec(), b"Ab-");
    }

    #[test]
    fn replies_about_the_cluster_wait_for_its_file_and_keep_their_order() {
        let mut delayed = DelayedReplies::default();
        delayed.await_cluster(3);
        assert!(delayed.awaits_cluster(2) && !delayed.awaits_cluster(3));
        delayed.push(Micros(0), 0, 0, reply(b"a"));
        delayed.push(Micros(0), 0, 0, reply(b"b"));
        delayed.await_cluster(4);
        delayed.push(Micros(0), 0, 0, reply(b"c"));
        assert!(delayed.release(9, true, 2).is_empty());
        delayed.time_out(Micros(9), 9, 9, b"-");
        assert_eq!(delayed.release(9, false, 3).to_vec(), b"ab");
        assert_eq!(delayed.release(9, false, u64::MAX).to_vec(), b"c");
    }
}

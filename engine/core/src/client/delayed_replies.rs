//! Delayed replies, which wait for the fsync of the AOF, for acknowledgements of replicas, or for `nodes.conf`.

use dovetail_base::Micros;
use dovetail_resp::ReplyBuf;
use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Range;

/// Offsets of the propagated changes: those that replies wait for, or those that have been reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Offsets {
    /// In the AOF, as far as `appendfsync` requires.
    pub(crate) logged: u64,
    /// Acknowledged by as many replicas as `replication-mode` requires.
    pub(crate) replicated: u64,
}

/// The error lines that replace replies for which the wait has failed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Errors<'a> {
    pub(super) write: &'a [u8],
    pub(super) read: &'a [u8],
}

impl Errors<'_> {
    /// `replies` with an error in place of each of the `writes` and `reads`.
    fn replace(
        self,
        replies: &ReplyBuf,
        writes: Vec<Range<usize>>,
        reads: Vec<Range<usize>>,
    ) -> ReplyBuf {
        let writes = writes.into_iter().map(|range| (range, self.write));
        let reads = reads.into_iter().map(|range| (range, self.read));
        let mut edits: Vec<_> = writes.chain(reads).collect();
        edits.sort_by_key(|(range, _)| range.start);
        replies.replaced(&edits)
    }
}

/// Whether the request of a reply has read or written data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Read,
    Write,
}

/// A number of bytes of output that are exempt from a wait. It has 32 bits to keep `Conn` small. It leaves out what does not
/// fit, so that huge output waits.
#[derive(Clone, Copy, Debug, Default)]
struct ByteCount(u32);

impl ByteCount {
    fn add(&mut self, bytes: usize) {
        if let Ok(sum) = u32::try_from(self.0 as usize + bytes) {
            self.0 = sum;
        }
    }

    /// Whether all `bytes` of the output were counted.
    const fn covers(self, bytes: usize) -> bool {
        self.0 as usize == bytes
    }
}

/// A group of delayed replies that are sent together, once the changes up to one offset are stored or acknowledged.
#[derive(Debug)]
struct Batch {
    until: Offsets,
    /// These replies are not sent before this version of `nodes.conf` is on disk.
    cluster_version: u64,
    own_offset: u64,
    since: Micros,
    replies: ReplyBuf,
    /// The byte ranges in `replies` that answer write commands.
    write_replies: Vec<Range<usize>>,
    /// The byte ranges that answer reads, if replies wait for acknowledgements.
    read_replies: Vec<Range<usize>>,
}

impl Batch {
    /// Whether a reply to a write says more than that the write has happened.
    fn has_results(&self) -> bool {
        const OK: &[u8] = b"+OK\r\n";
        // Copy nothing: a waiting batch is examined in each iteration, and may have long replies to reads.
        let is_ok = |place: &Range<usize>| {
            let mut first = [IoSlice::new(&[])];
            self.replies.slices(place.start, &mut first);
            place.len() == OK.len() && first[0].starts_with(OK)
        };
        !self.write_replies.iter().all(is_ok)
    }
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
    /// Positions of the replies to writes and to such reads, among those of the current iteration.
    iteration_replies: Vec<(Range<usize>, Access)>,
    /// Bytes of this iteration's replies that do not depend on the dataset, such as the reply to
    /// REPLCONF.
    unrelated_bytes: ByteCount,
    /// Bytes of this iteration's replies that show only durable changes.
    durable_bytes: ByteCount,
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
        let before = self.places_of(Access::Write).next_back();
        debug_assert!(
            before
                .as_ref()
                .is_none_or(|previous| previous.end <= place.start),
            "the reply at {place:?} begins inside the one at {before:?}"
        );
        self.iteration_replies.push((place, Access::Write));
    }

    /// The positions of this iteration's replies of one kind.
    fn places_of(&self, access: Access) -> impl DoubleEndedIterator<Item = Range<usize>> {
        let wanted = self
            .iteration_replies
            .iter()
            .filter(move |(_, kind)| *kind == access);
        wanted.map(|(place, _)| place.clone())
    }

    /// Removes the positions of this iteration's replies to writes and to reads.
    fn take_places(&mut self) -> [Vec<Range<usize>>; 2] {
        let places = [Access::Write, Access::Read].map(|access| self.places_of(access).collect());
        self.iteration_replies = Vec::new();
        places
    }

    /// Records that the byte ranges `places` of this iteration's output answer reads that may wait for acknowledgements.
    pub(super) fn note_read_replies(&mut self, places: impl Iterator<Item = Range<usize>>) {
        self.iteration_replies
            .extend(places.map(|at| (at, Access::Read)));
    }

    /// Whether the connection has got such a reply in the current iteration.
    pub(super) fn has_new_read_replies(&self) -> bool {
        self.places_of(Access::Read).next().is_some()
    }

    /// Replaces all replies that wait for replicas by errors, also those in `output`, the replies of this iteration. No
    /// acknowledgement will come for them.
    pub(super) fn abandon(&mut self, output: &mut ReplyBuf, errors: Errors<'_>) {
        for index in 0..self.batches.len() {
            if self.batches[index].until.replicated > 0 {
                self.refuse(index..index + 1, errors);
            }
        }
        let [writes, reads] = self.take_places();
        if !writes.is_empty() || !reads.is_empty() {
            *output = errors.replace(output, writes, reads);
            self.durable_bytes = ByteCount(0);
        }
    }

    /// Whether an error can still replace the last reply of the connection. `output` has the replies of this iteration.
    pub(super) fn can_refuse_last_reply(&self, output: &ReplyBuf) -> bool {
        if !output.is_empty() {
            let mut places = self.iteration_replies.iter();
            return places.any(|(place, _)| place.end == output.len());
        }
        self.batches.back().is_some_and(|batch| {
            let last_places = [batch.write_replies.last(), batch.read_replies.last()];
            let mut last_places = last_places.into_iter().flatten();
            last_places.any(|place| place.end == batch.replies.len())
        })
    }

    /// Records that `bytes` of this iteration's output do not depend on the dataset.
    pub(crate) fn note_unrelated(&mut self, bytes: usize) {
        self.unrelated_bytes.add(bytes);
    }

    /// Whether all `bytes` of this iteration's output are independent of the dataset, and so need not wait for replicas.
    #[must_use]
    pub(super) const fn is_unrelated(&self, bytes: usize) -> bool {
        debug_assert!(
            self.unrelated_bytes.0 as usize <= bytes,
            "more bytes of the output are known than it has"
        );
        self.unrelated_bytes.covers(bytes)
    }

    /// Records that `bytes` of this iteration's output show only durable changes.
    pub(crate) fn note_durable(&mut self, bytes: usize) {
        self.durable_bytes.add(bytes);
    }

    /// Whether all `bytes` of this iteration's output show only durable changes, and so need not wait for those of
    /// other clients.
    #[must_use]
    pub(super) const fn is_durable(&self, bytes: usize) -> bool {
        bytes > 0 && self.durable_bytes.covers(bytes)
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
        self.places_of(Access::Write).next().is_some()
    }

    /// Whether a reply to a write command is still unsent: delayed, or written in the current iteration.
    #[must_use]
    pub(crate) fn has_changes(&self) -> bool {
        let mut batches = self.batches.iter();
        self.places_of(Access::Write).next().is_some()
            || batches.any(|batch| !batch.write_replies.is_empty())
    }

    /// Discards the notes about this iteration's output, because that output is sent without a delay.
    #[inline]
    pub(super) fn clear_iteration(&mut self) {
        self.iteration_replies.clear();
        self.unrelated_bytes = ByteCount(0);
        self.durable_bytes = ByteCount(0);
        self.cluster_version = 0;
    }

    /// Delays `replies` until the AOF and the replicas have reached `until`.
    /// `own_offset` is the end of the connection's own last write and never decreases. While the
    /// append-only file has a write error, the replies wait only for `own_offset`.
    pub(crate) fn push(
        &mut self,
        now: Micros,
        until: Offsets,
        own_offset: u64,
        mut replies: ReplyBuf,
    ) {
        self.bytes += replies.len();
        self.spliced += replies.spliced();
        // The byte ranges in `replies` of the replies to writes and to reads. After a timeout,
        // errors replace these.
        let [write_replies, read_replies] = self.take_places();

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

        self.unrelated_bytes = ByteCount(0);
        self.durable_bytes = ByteCount(0);
        let cluster_version = std::mem::take(&mut self.cluster_version);
        let waits_no_longer = |last: &Batch| {
            until.logged <= last.until.logged
                && until.replicated <= last.until.replicated
                && cluster_version <= last.cluster_version
        };

        match self.batches.back_mut() {
            // The new replies need not wait longer than the last batch, so append them to it.
            Some(last) if waits_no_longer(last) && own_offset == last.own_offset => {
                self.memory -= last.replies.memory();
                let before = last.replies.len();
                let moved = |range: Range<usize>| range.start + before..range.end + before;
                last.write_replies
                    .extend(write_replies.into_iter().map(moved));
                last.read_replies
                    .extend(read_replies.into_iter().map(moved));
                last.replies.append(&mut replies);
                self.memory += last.replies.memory();
            }
            _ => {
                self.memory += replies.memory();
                self.batches.push_back(Batch {
                    until,
                    cluster_version,
                    own_offset,
                    since: now,
                    replies,
                    write_replies,
                    read_replies,
                });
            }
        }
    }

    /// Lets the replies that were delayed at the time `began` count as delayed since `now`.
    pub(super) fn start_timeout(&mut self, began: Micros, now: Micros) {
        let newest = self.batches.iter_mut().rev();
        for batch in newest.take_while(|batch| batch.since == began) {
            batch.since = now;
        }
    }

    /// Whether a reply was delayed before the time `before`.
    pub(super) fn is_older_than(&self, before: Micros) -> bool {
        self.batches
            .front()
            .is_some_and(|batch| batch.since < before)
    }

    /// Times out the replies delayed before the time `before`, because replicas have not acknowledged in time: they become
    /// `errors`. Two kinds keep waiting: replies whose own write is not on disk yet, and acknowledged ones that wait only
    /// for `nodes.conf`. Returns whether a write got the error.
    pub(super) fn time_out(
        &mut self,
        before: Micros,
        reached: Offsets,
        errors: Errors<'_>,
    ) -> bool {
        let overdue = |batch: &&Batch| {
            batch.since < before
                && batch.own_offset <= reached.logged
                && batch.until.replicated > reached.replicated
        };
        let count = self.batches.iter().take_while(overdue).count();

        let has_writes = self
            .batches
            .range(..count)
            .any(|batch| !batch.write_replies.is_empty());
        self.refuse(0..count, errors);
        has_writes
    }

    /// Ends the wait of replies whose own write lies after offset `logged`, because the AOF cannot be written. They
    /// become `errors`. A reply with a result keeps waiting, and so do all after it: it may have the only copy of a
    /// popped element.
    pub(super) fn refuse_unlogged(&mut self, logged: u64, errors: Errors<'_>) {
        let is_logged = |batch: &&Batch| batch.own_offset <= logged;
        let first = self.batches.iter().take_while(is_logged).count();
        let unlogged = self.batches.range(first..);
        let count = unlogged.take_while(|batch| !batch.has_results()).count();
        self.refuse(first..first + count, errors);
    }

    /// Stops these batches from waiting for the disk and replicas, and replaces the replies that needed them by `errors`.
    fn refuse(&mut self, batches: Range<usize>, errors: Errors<'_>) {
        for batch in self.batches.range_mut(batches) {
            let writes = std::mem::take(&mut batch.write_replies);
            let reads = std::mem::take(&mut batch.read_replies);
            if !writes.is_empty() || !reads.is_empty() {
                self.bytes -= batch.replies.len();
                self.memory -= batch.replies.memory();
                self.spliced -= batch.replies.spliced();
                batch.replies = errors.replace(&batch.replies, writes, reads);
                self.bytes += batch.replies.len();
                self.memory += batch.replies.memory();
            }
            batch.until = Offsets::default();
            batch.own_offset = 0;
        }
    }

    /// Removes and returns the replies that may be sent now, given that the AOF and the replicas have `reached` these
    /// offsets, and that `saved_version` of `nodes.conf` is on disk.
    pub(crate) fn release(
        &mut self,
        reached: Offsets,
        has_write_error: bool,
        saved_version: u64,
    ) -> ReplyBuf {
        let mut ready = ReplyBuf::new();
        // While the AOF cannot be written, a batch waits there only for its client's own writes, so reads are answered.
        let is_ready = |batch: &Batch| {
            let is_logged = batch.until.logged <= reached.logged
                || (has_write_error && batch.own_offset <= reached.logged);
            batch.cluster_version <= saved_version
                && batch.until.replicated <= reached.replicated
                && is_logged
        };
        while let Some(first) = self.batches.front_mut()
            && is_ready(first)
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
mod tests;

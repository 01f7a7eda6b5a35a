//! Memory of client connections: totals that are updated when a connection's buffers change.
//!
//! Shape: each connection stores its last measured [`ClientMemory`], and the totals are the sums of these. Replies
//! of the current iteration and empty buffers kept for reuse are counted separately.
//! Cost: an update is O(1). Connections are sorted by their memory only when some must be closed.

use super::connection::Conn;
use super::session::SessionFlags;
use super::table::Clients;
use dovetail_base::ConnId;
use std::cmp::Reverse;

/// Connections with any of these flags are not closed because of `maxmemory-clients`. Replicas have a limit
/// of their own.
pub(super) const EXEMPT: SessionFlags =
    SessionFlags(SessionFlags::NO_EVICT.0 | SessionFlags::REPLICA.0 | SessionFlags::PRIMARY.0);

/// Memory of a connection when it was last counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientMemory {
    /// Bytes of its buffers and state, without the replies of the current iteration.
    pub(super) kept: usize,
    /// The part of `kept` that may be shared with the dataset.
    pub(super) shared: usize,
    /// The part of `kept` that counts towards `maxmemory`, like data: subscriptions, and commands queued by MULTI.
    pub(super) as_data: usize,
    /// Whether the connection will be closed at the end of the iteration.
    pub(super) closing: bool,
    /// Whether the connection may be closed because of `maxmemory-clients`.
    pub(super) evictable: bool,
}

impl ClientMemory {
    /// The bytes of this connection that count towards `maxmemory-clients auto`: all but the values that it shares
    /// with the dataset. 0 if the connection is exempt from eviction.
    fn beyond_data(&self) -> usize {
        if self.evictable {
            self.kept.saturating_sub(self.shared)
        } else {
            0
        }
    }
}

/// Totals of all connections.
#[derive(Debug, Default)]
pub(super) struct MemoryTotals {
    kept: usize,
    shared: usize,
    as_data: usize,
    /// The part of `kept` that belongs to connections that are being closed. `maxmemory-clients` does not
    /// count it.
    closing: usize,
    /// Bytes of this iteration's replies, without parts shared with the dataset.
    replies: usize,
    /// Bytes of empty buffers that are kept for reuse.
    spare: usize,
    /// The bytes of all connections that count towards `maxmemory-clients auto`; see [`ClientMemory::beyond_data`].
    beyond_data: usize,
}

impl MemoryTotals {
    fn add(&mut self, memory: ClientMemory) {
        debug_assert!(
            memory.shared + memory.as_data <= memory.kept,
            "parts of a connection's memory are larger than the whole: {memory:?}"
        );
        self.kept += memory.kept;
        self.shared += memory.shared;
        self.as_data += memory.as_data;
        self.closing += if memory.closing { memory.kept } else { 0 };
        self.beyond_data += memory.beyond_data();
    }

    fn subtract(&mut self, memory: ClientMemory) {
        debug_assert!(
            memory.kept <= self.kept,
            "the memory of a connection is subtracted twice"
        );
        self.kept -= memory.kept;
        self.shared -= memory.shared;
        self.as_data -= memory.as_data;
        self.closing -= if memory.closing { memory.kept } else { 0 };
        self.beyond_data -= memory.beyond_data();
    }

    /// Counts a new connection.
    pub(super) fn add_conn(&mut self, conn: &mut Conn) {
        debug_assert_eq!(
            conn.counted_memory,
            ClientMemory::default(),
            "the totals already include {:?}",
            conn.id
        );
        conn.counted_memory = conn.measure_memory();
        self.add(conn.counted_memory);
    }

    /// Removes a closed connection from the totals.
    pub(super) fn remove_conn(&mut self, conn: &Conn) {
        self.subtract(conn.counted_memory);
    }
}

impl Clients {
    /// Updates the totals after a change of the connection's buffers or state: incomplete requests, delayed
    /// or unsent replies, a transaction, subscriptions, watched keys, arguments of a blocking command, or
    /// flags that protect it from being closed.
    pub(crate) fn update_memory(&mut self, id: ConnId) {
        let conn = match self.rows.get_mut(id.index()) {
            Some(Some(conn)) if conn.id == id => conn,
            _ => match self.detached.iter_mut().find(|conn| conn.id == id) {
                Some(conn) => conn,
                None => return,
            },
        };
        let memory = conn.measure_memory();
        if memory != conn.counted_memory {
            self.totals.remove_conn(conn);
            conn.counted_memory = memory;
            self.totals.add(memory);
        }
    }

    /// Memory of all connections in bytes.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        self.totals.kept + self.totals.replies
    }

    /// Bytes of this iteration's replies.
    #[must_use]
    #[inline]
    pub(super) fn replies(&self) -> usize {
        self.totals.replies
    }

    /// The client memory that does not count towards `maxmemory`: buffers, in use or kept for reuse. Excludes parts
    /// shared with the dataset, subscriptions and queued transactions, because a client could add any amount of them.
    #[must_use]
    #[inline]
    pub(crate) fn transient_memory(&self) -> usize {
        let totals = &self.totals;
        totals.kept.saturating_sub(totals.shared + totals.as_data) + totals.replies + totals.spare
    }

    /// The bytes in the unsent output of a connection that [`Self::transient_memory`] leaves out, because they are
    /// shared.
    #[must_use]
    pub(crate) fn shared_memory_of(&self, id: ConnId) -> usize {
        self.get(id).map_or(0, |conn| conn.counted_memory.shared)
    }

    /// Updates the count of this iteration's replies: a connection's reply buffer grew from `before` to `now`
    /// bytes.
    #[inline]
    pub(super) fn note_replies(&mut self, before: usize, now: usize) {
        // `before` may contain bytes that were never counted, so the sum must not become negative.
        self.totals.replies = (self.totals.replies + now).saturating_sub(before);
    }

    /// Resets the byte count of this iteration's replies, after they were passed to the poller.
    #[inline]
    pub(super) fn forget_replies(&mut self) {
        self.totals.replies = 0;
    }

    /// Counts an empty buffer that is kept for reuse.
    #[inline]
    pub(super) fn note_spare(&mut self, bytes: usize) {
        self.totals.spare += bytes;
    }

    /// Subtracts an empty buffer from the spare bytes, because it is in use again or was freed.
    #[inline]
    pub(super) fn note_spare_used(&mut self, bytes: usize) {
        debug_assert!(
            bytes <= self.totals.spare,
            "a spare buffer has grown since it was counted"
        );
        self.totals.spare -= bytes;
    }

    /// The client memory that `maxmemory-clients auto` limits: the bytes that are not shared with the dataset.
    #[must_use]
    #[inline]
    pub(super) fn memory_beyond_data(&self) -> usize {
        self.totals.beyond_data
    }

    /// The bytes that count towards `maxmemory-clients` if it is not `auto`.
    #[must_use]
    pub(super) fn limited_memory(&self) -> usize {
        debug_assert!(
            self.totals.closing <= self.totals.kept,
            "connections that are being closed have more memory than all together"
        );
        self.totals.kept - self.totals.closing
    }

    /// The memory of each connection that may be closed because of `maxmemory-clients`.
    pub(crate) fn evictable_memory(&self) -> impl Iterator<Item = usize> {
        let memory = self.all().map(|conn| conn.counted_memory);
        memory
            .filter(|memory| memory.evictable)
            .map(|memory| memory.kept)
    }

    /// The connections that `maxmemory-clients` may close, largest first; among equals, oldest first. With
    /// `beyond_data`, memory that is shared with the dataset is left out.
    #[must_use]
    pub(crate) fn heaviest(&self, beyond_data: bool) -> Vec<ConnId> {
        let evictable = self.all().filter(|conn| conn.counted_memory.evictable);
        let mut sorted: Vec<_> = evictable
            .map(|conn| {
                let memory = conn.counted_memory;
                let bytes = if beyond_data {
                    memory.beyond_data()
                } else {
                    memory.kept
                };
                (Reverse(bytes), conn.session.client_id, conn.id)
            })
            .collect();
        sorted.sort();
        sorted.into_iter().map(|(_, _, id)| id).collect()
    }

    /// Asserts that the totals are the sums over all connections. `spare_bytes` is the capacity of the empty
    /// buffers that the executor keeps for reuse.
    ///
    /// # Panics
    /// When a total is wrong.
    pub(super) fn check_memory(&self, spare_bytes: usize) {
        let mut kept = 0;
        let mut shared = 0;
        let mut as_data = 0;
        let mut closing = 0;
        let mut beyond_data = 0;
        for conn in self.all() {
            assert_eq!(
                conn.counted_memory,
                conn.measure_memory(),
                "memory counted for {:?}",
                conn.id
            );
            kept += conn.counted_memory.kept;
            shared += conn.counted_memory.shared;
            as_data += conn.counted_memory.as_data;
            beyond_data += conn.counted_memory.beyond_data();
            if conn.counted_memory.closing {
                closing += conn.counted_memory.kept;
            }
        }

        let totals = &self.totals;
        let sums = (totals.kept, totals.shared, totals.as_data, totals.closing);
        assert_eq!(sums, (kept, shared, as_data, closing), "the totals");
        assert_eq!(totals.beyond_data, beyond_data, "what maxmemory lacks");
        assert_eq!(totals.spare, spare_bytes, "the size of the spare buffers");
    }
}

impl Conn {
    /// Computes the current memory of the connection.
    fn measure_memory(&self) -> ClientMemory {
        let delayed = self.delayed.memory();
        let streaming = self.streaming.as_deref();
        let session = &self.session;
        let closing = session.flags.intersects(SessionFlags::CLOSE_ASAP);
        let multi = session.transaction().multi();
        let queue_bytes = multi.map_or(0, |multi| multi.memory());

        ClientMemory {
            kept: size_of::<Self>()
                + self.input.memory()
                + delayed
                + self.unsent
                + streaming.map_or(0, |streaming| streaming.memory(self.unsent))
                + session.memory(),
            shared: self.delayed.spliced() + self.unsent_shared.min(self.unsent),
            as_data: queue_bytes + session.subscriptions().memory(),
            closing,
            evictable: !closing && !session.flags.intersects(EXEMPT),
        }
    }

    /// Memory of the connection in bytes, including its replies of the current iteration.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        self.measure_memory().kept + self.output.memory()
    }
}

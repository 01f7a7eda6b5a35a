//! Memory of client connections: totals that are updated when a connection's buffers change.
//!
//! Shape: each connection stores its last measured [`ClientMemory`], and the totals are the sums of these. Replies
//! of the current iteration and empty buffers kept for reuse are counted separately. Output that the poller keeps, and
//! pieces that connections share, are counted by an [`OutputMeter`], because only it learns when they are freed.
//! Cost: an update is O(1). Connections are sorted by their memory only when some must be closed.

use super::connection::Conn;
use super::detached::Detached;
use super::flags::SessionFlags;
use super::streamed_reply::Streaming;
use super::table::Clients;
use dovetail_base::ConnId;
use dovetail_resp::{OutputMemory, OutputMeter, ReplyBuf};
use std::cmp::Reverse;

/// Connections with any of these flags are not closed because of `maxmemory-clients`. Replicas have a limit
/// of their own.
pub(super) const EXEMPT: SessionFlags = SessionFlags::NO_EVICT
    .union(SessionFlags::REPLICA)
    .union(SessionFlags::PRIMARY);

/// Memory of a connection when it was last counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientMemory {
    /// Bytes of its buffers and state, without the replies of the current iteration.
    pub(super) kept: usize,
    /// The part of `kept` that may be shared with the dataset, the backlog or other connections.
    pub(super) shared: usize,
    /// The part of `kept` that the meter or the backlog counts too. It includes `shared`.
    metered: usize,
    /// The part of `kept` that counts towards `maxmemory`, like data: subscriptions, and commands queued by MULTI.
    pub(super) as_data: usize,
    /// Whether the connection will be closed at the end of the iteration.
    pub(super) closing: bool,
    /// Whether the connection may be closed because of `maxmemory-clients`.
    pub(super) evictable: bool,
}

impl ClientMemory {
    /// The bytes that only this connection has. 0 if it is exempt from eviction.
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
    /// Counts the output of clients.
    output: OutputMeter,
    /// Counts the output of outbound connections and of the cluster bus.
    pub(super) server_output: OutputMeter,
    kept: usize,
    metered: usize,
    /// The shared bytes of the connections that `maxmemory-clients` may close.
    evictable_shared: usize,
    /// The shared bytes of the connections that are being closed.
    closing_shared: usize,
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
            memory.metered + memory.as_data <= memory.kept,
            "parts of a connection's memory are larger than the whole: {memory:?}"
        );
        self.kept += memory.kept;
        self.metered += memory.metered;
        self.evictable_shared += if memory.evictable { memory.shared } else { 0 };
        self.closing_shared += if memory.closing { memory.shared } else { 0 };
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
        self.metered -= memory.metered;
        self.evictable_shared -= if memory.evictable { memory.shared } else { 0 };
        self.closing_shared -= if memory.closing { memory.shared } else { 0 };
        self.as_data -= memory.as_data;
        self.closing -= if memory.closing { memory.kept } else { 0 };
        self.beyond_data -= memory.beyond_data();
    }

    /// Frees the memory that a burst of large replies has left in the meters.
    pub(super) fn trim(&mut self) {
        self.output.trim();
        self.server_output.trim();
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

/// Like `Clients::get_mut`, but leaves the totals free to be borrowed.
fn find_mut<'a>(
    rows: &'a mut [Option<Box<Conn>>],
    detached: &'a mut Detached,
    id: ConnId,
) -> Option<&'a mut Conn> {
    match rows.get_mut(id.index()) {
        Some(Some(conn)) if conn.id == id => Some(conn),
        _ => detached.get_mut(id),
    }
}

impl Clients {
    /// Updates the totals after a change of the connection's buffers or state: incomplete requests, delayed
    /// or unsent replies, a transaction, subscriptions, watched keys, arguments of a blocking command, or
    /// flags that protect it from being closed.
    pub(crate) fn update_memory(&mut self, id: ConnId) {
        let Some(conn) = find_mut(&mut self.rows, &mut self.detached, id) else {
            return;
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

    /// The client memory that does not count towards `maxmemory`: buffers, in use or kept for reuse, and the values and
    /// messages that are being sent. Excludes subscriptions and queued transactions, which count as data.
    #[must_use]
    #[inline]
    pub(crate) fn transient_memory(&self) -> usize {
        let totals = &self.totals;
        let unmetered = totals.kept.saturating_sub(totals.metered + totals.as_data);
        unmetered + totals.output.memory().sum() + totals.replies + totals.spare
    }

    /// The memory of the unsent output of outbound connections and of the cluster bus.
    #[must_use]
    #[inline]
    pub(crate) fn server_output_memory(&self) -> usize {
        self.totals.server_output.memory().sum()
    }

    /// Counts the shared pieces of `output`, which is meant for `id`, as client memory until they are sent.
    #[inline]
    pub(crate) fn lend_pieces(&mut self, id: ConnId, output: &mut ReplyBuf) {
        // A replica gets blocks of the backlog, which counts them itself.
        if output.spliced() > 0 && !self.has_flag(id, SessionFlags::REPLICA) {
            self.totals.output.lend(output);
        }
    }

    /// Counts `output` for the connection `id`, which must exist, until the poller frees it. Returns the connection.
    #[cold]
    pub(super) fn charge_output(&mut self, id: ConnId, output: &mut ReplyBuf) -> &mut Conn {
        self.lend_pieces(id, output);

        let conn = find_mut(&mut self.rows, &mut self.detached, id).expect("the connection exists");
        self.totals.output.charge(output, &mut conn.account);
        conn
    }

    /// About how many bytes of shared pieces would stop counting if all evictable connections were closed. Pieces of
    /// connections that are being closed are taken for freed, or further clients would be closed because of them.
    #[must_use]
    #[inline]
    pub(super) fn evictable_pieces(&self) -> usize {
        let totals = &self.totals;
        let lent = totals.output.memory().shared;
        lent.saturating_sub(totals.closing_shared)
            .min(totals.evictable_shared)
    }

    /// The bytes of the shared pieces in the unsent output of a connection.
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
    /// `beyond_data`, the shared pieces of a connection count with no more than those of all connections take.
    #[must_use]
    pub(crate) fn heaviest(&self, beyond_data: bool) -> Vec<ConnId> {
        let pieces = self.evictable_pieces();
        let evictable = self.all().filter(|conn| conn.counted_memory.evictable);
        let mut sorted: Vec<_> = evictable
            .map(|conn| {
                let memory = conn.counted_memory;
                let bytes = if beyond_data {
                    memory.beyond_data() + memory.shared.min(pieces)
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
        let mut metered = 0;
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
            metered += conn.counted_memory.metered;
            as_data += conn.counted_memory.as_data;
            beyond_data += conn.counted_memory.beyond_data();
            if conn.counted_memory.closing {
                closing += conn.counted_memory.kept;
            }
        }

        let totals = &self.totals;
        let sums = (totals.kept, totals.metered, totals.as_data, totals.closing);
        assert_eq!(sums, (kept, metered, as_data, closing), "the totals");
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

        let queued = match self.unsent {
            0 => OutputMemory::default(),
            _ => self.queued,
        };
        let shared =
            queued.shared + self.delayed.spliced() + streaming.map_or(0, Streaming::spliced);

        ClientMemory {
            kept: size_of::<Self>()
                + self.input.memory()
                + delayed
                + self.unsent.max(queued.sum())
                + streaming.map_or(0, Streaming::memory)
                + session.memory(),
            shared,
            metered: queued.own + shared,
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

//! Counts the memory that the server holds for connections. `eviction` limits it.
//!
//! Invariant: whatever is held for a connection is charged to it. It never counts as data, so it never evicts a key.
//!
//! # How to charge a new buffer
//!
//! | what you hold | what to do |
//! | --- | --- |
//! | state of a client, such as a queue or a list of names | Add it to `Session::memory`, with its entries in your own tables. Call [`Clients::update_memory`] after each change. |
//! | a reply | Write it to `ctx.reply`. Outside a command, use `ServerState::as_client`. |
//! | a message for another client | Call [`send_message`](super::send_message). |
//! | output that a poller has converted, as TLS does | Call [`ReplyBuf::charge_like`]. |
//! | other state of a TLS session, which exists before the engine knows of its client | Add it to the session's charge in `backends::poller::tls`. The engine sees only the sum, `Host::tls_memory`. |
//! | input that a poller has received ahead of its turn | Keep it in an `Input` of `backends::poller`. Like a socket's buffer, that is no part of `used_memory`. |
//! | a buffer that belongs to no connection | See `memory::accounting`. |
//!
//! Nothing else is needed for `maxmemory`, `maxmemory-clients`, `INFO` and `CLIENT LIST`. `Engine::check` finds a
//! forgotten update.
//!
//! Shape: each connection stores its last measured [`ClientMemory`], and these are summed for each [`EvictionClass`]. Output can
//! outlive its key and be freed by an I/O thread, so it also carries a charge of an [`OutputMeter`], which ends when it is dropped.
//! Cost: an update is O(1). A short reply needs no update and no charge; it only adds to one sum.

use super::connection::{Conn, OUTPUT_UNCHECKED_BYTES};
use super::detached::Detached;
use super::flags::SessionFlags;
use super::streamed_reply::Streaming;
use super::table::Clients;
use dovetail_base::ConnId;
use dovetail_resp::{OutputMemory, OutputMeter, ReplyBuf};

/// The connections to other servers. Replicas have a limit of their own.
const SERVERS: SessionFlags = SessionFlags::REPLICA.union(SessionFlags::PRIMARY);
/// Connections with any of these flags are not closed because of `maxmemory-clients`.
pub(super) const EXEMPT: SessionFlags = SERVERS.union(SessionFlags::NO_EVICT);

/// How `maxmemory-clients` treats a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum EvictionClass {
    /// It counts, and may be closed.
    #[default]
    Evictable,
    /// It has CLIENT NO-EVICT.
    Protected,
    /// It is a replica or the primary, and does not count.
    Server,
    /// It is being closed. If it still counted, further clients would be closed because of it.
    Closing,
}

/// The memory of one or more connections in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ClientMemory {
    /// The bytes that no meter counts: input, the session, and output that waits without a charge.
    state: usize,
    /// The output buffers that are charged, or in [`MemoryTotals::replies`].
    output: usize,
    /// The length of the large values and messages in the output, each time that they occur.
    shared: usize,
    /// The part of `shared` that was written in this iteration, so that no socket has refused it yet.
    new_shared: usize,
}

impl ClientMemory {
    /// All parts together.
    #[inline]
    pub(super) const fn sum(self) -> usize {
        self.state + self.output + self.shared
    }

    fn add(&mut self, other: Self) {
        self.state += other.state;
        self.output += other.output;
        self.shared += other.shared;
        self.new_shared += other.new_shared;
    }

    fn subtract(&mut self, other: Self) {
        self.state -= other.state;
        self.output -= other.output;
        self.shared -= other.shared;
        self.new_shared -= other.new_shared;
    }
}

/// The memory of all connections.
#[derive(Debug)]
pub(super) struct MemoryTotals {
    /// The sum for each [`EvictionClass`].
    by_class: [ClientMemory; 4],
    /// Counts the output of clients that pollers keep, and all shared pieces.
    pub(super) output: OutputMeter,
    /// Counts the output of outbound connections and of the cluster bus.
    pub(super) server_output: OutputMeter,
    /// The capacity of the buffers with this iteration's replies.
    replies: usize,
    /// The capacity of the empty buffers that are kept for reuse.
    spare: usize,
}

impl MemoryTotals {
    /// For `block_bytes`, see [`OutputMeter::new`].
    pub(super) fn new(block_bytes: fn(usize) -> usize) -> Self {
        Self {
            by_class: Default::default(),
            output: OutputMeter::new(block_bytes),
            server_output: OutputMeter::new(block_bytes),
            replies: 0,
            spare: 0,
        }
    }

    /// The memory of all connections of this class.
    #[inline]
    pub(super) const fn of(&self, class: EvictionClass) -> ClientMemory {
        self.by_class[class as usize]
    }

    /// Like [`ClientMemory::sum`], but repeated pieces count with no more than all shared pieces really take.
    #[inline]
    pub(super) fn without_repeats(&self, memory: ClientMemory) -> usize {
        memory.state + memory.output + memory.shared.min(self.output.memory().shared)
    }

    /// Like [`Self::without_repeats`], only for the pieces of this iteration. One message for many healthy subscribers takes
    /// its size once.
    #[inline]
    pub(super) fn without_new_repeats(&self, memory: ClientMemory) -> usize {
        memory.sum()
            - memory
                .new_shared
                .saturating_sub(self.output.memory().shared)
    }

    /// The sum of [`ClientMemory::state`] over all connections.
    #[inline]
    fn state(&self) -> usize {
        self.by_class.iter().map(|memory| memory.state).sum()
    }

    /// Frees the memory that a burst of large replies has left in the meters.
    pub(super) fn trim(&mut self) {
        self.output.trim();
        self.server_output.trim();
    }

    /// Measures a connection that is not in the totals, and adds it.
    pub(super) fn add_conn(&mut self, conn: &mut Conn) {
        conn.counted_memory = conn.measure_memory();
        conn.counted_as = conn.eviction_class();
        self.by_class[conn.counted_as as usize].add(conn.counted_memory);
    }

    /// Removes a connection from the totals.
    pub(super) fn remove_conn(&mut self, conn: &Conn) {
        self.by_class[conn.counted_as as usize].subtract(conn.counted_memory);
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
    /// Measures a connection again, after a change of its buffers, its state or its [`EvictionClass`].
    pub(crate) fn update_memory(&mut self, id: ConnId) {
        if let Some(conn) = find_mut(&mut self.rows, &mut self.detached, id) {
            self.totals.remove_conn(conn);
            self.totals.add_conn(conn);
        }
    }

    /// Keeps an input buffer of this capacity charged while it is taken out of its connection to run.
    #[inline]
    pub(super) fn set_running_input(&mut self, id: ConnId, bytes: usize) {
        if let Some(conn) = self.get_mut(id) {
            conn.running_input_bytes = bytes;
        }
    }

    /// The sum of the memory of each connection, in bytes. A shared piece counts each time that it occurs.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        self.totals.by_class.iter().map(|memory| memory.sum()).sum()
    }

    /// The bytes that are allocated for clients. A shared piece counts once, even while a key still has it, because
    /// evicting that key would not free it.
    #[must_use]
    #[inline]
    pub(crate) fn transient_memory(&self) -> usize {
        let totals = &self.totals;
        totals.state() + totals.output.memory().sum() + totals.replies + totals.spare
    }

    /// The bytes that are allocated for all connections, and for their requests that run in slices.
    #[must_use]
    #[inline]
    pub(crate) fn buffer_memory(&self) -> u64 {
        let connections = self.transient_memory() + self.server_output_memory();
        connections as u64 + self.continuations().pool.bytes()
    }

    /// How much [`Self::buffer_memory`] may be too low. The state of clients is charged by the sizes that were requested, which an
    /// allocator rounds up by as much as a quarter.
    #[must_use]
    #[inline]
    pub(crate) fn rounding_bytes_max(&self) -> u64 {
        self.totals.state() as u64 / 4
    }

    /// The memory of the unsent output of outbound connections and of the cluster bus.
    #[must_use]
    #[inline]
    pub(crate) fn server_output_memory(&self) -> usize {
        self.totals.server_output.memory().sum()
    }

    /// Counts the new shared pieces of `output` as client memory until they are sent.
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

    /// The connections that may be closed because of `maxmemory-clients`.
    pub(crate) fn evictable(&self) -> impl Iterator<Item = &Conn> {
        self.all()
            .filter(|conn| conn.counted_as == EvictionClass::Evictable)
    }

    /// Asserts that the totals are the sums over all connections. `spare_bytes` is the capacity of the empty
    /// buffers that the executor keeps for reuse.
    ///
    /// # Panics
    /// When a total is wrong.
    pub(super) fn check_memory(&self, spare_bytes: usize) {
        let mut sums = self.totals.by_class.map(|_| ClientMemory::default());
        for conn in self.all() {
            assert_eq!(
                (conn.counted_as, conn.counted_memory),
                (conn.eviction_class(), conn.measure_memory()),
                "memory counted for {:?}",
                conn.id
            );
            sums[conn.counted_as as usize].add(conn.counted_memory);
        }

        assert_eq!(self.totals.by_class, sums, "the totals");
        assert_eq!(
            self.totals.spare, spare_bytes,
            "the size of the spare buffers"
        );
    }
}

impl Conn {
    fn eviction_class(&self) -> EvictionClass {
        let flags = self.session.flags;
        if flags.intersects(SessionFlags::CLOSE_ASAP) {
            EvictionClass::Closing
        } else if flags.intersects(SERVERS) {
            EvictionClass::Server
        } else if flags.intersects(SessionFlags::NO_EVICT) {
            EvictionClass::Protected
        } else {
            EvictionClass::Evictable
        }
    }

    /// Whether this iteration's output is long enough to count towards limits before the socket has refused any of it.
    #[inline]
    pub(super) fn has_long_output(&self) -> bool {
        self.output.len() > OUTPUT_UNCHECKED_BYTES
    }

    /// Computes the current memory of the connection.
    fn measure_memory(&self) -> ClientMemory {
        let streaming = self.streaming.as_deref();
        let held_back = self.delayed.memory() + streaming.map_or(0, Streaming::memory);
        let held_back_shared = self.delayed.spliced() + streaming.map_or(0, Streaming::spliced);

        let in_poller = match self.unsent {
            0 => OutputMemory::default(),
            _ => self.queued,
        };
        let uncharged = self.unsent.saturating_sub(in_poller.sum()) + held_back - held_back_shared;

        let input = self.input.memory() + self.running_input_bytes;
        let mut memory = ClientMemory {
            state: size_of::<Self>() + input + self.session.memory() + uncharged,
            output: in_poller.own,
            shared: in_poller.shared + held_back_shared,
            new_shared: 0,
        };
        if self.has_long_output() {
            memory.output += self.output.memory() - self.output.spliced();
            memory.new_shared = self.output.spliced();
            memory.shared += memory.new_shared;
        }
        memory
    }

    /// The memory of the connection in bytes, as CLIENT LIST shows it.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        self.measure_memory().sum()
    }
}

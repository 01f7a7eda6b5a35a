//! The client table, which holds all connections.

use super::active::ActiveClients;
use super::connection::Conn;
use super::detached::Detached;
use super::eviction::ClientLimit;
use super::flags::SessionFlags;
use super::memory::{EXEMPT, MemoryTotals};
use super::pause::{HeldSlots, Pause, Throttle, WritePause};
use super::session::Session;
use super::waiting::{Awaited, Waiters};
use crate::testing::{Ages, Testing};
use dovetail_base::ids::PRIMARY;
use dovetail_base::map::{Map, map, shrink_map};
use dovetail_base::{ConnId, Micros, Now};
use dovetail_command::continuation::Continuations;
use dovetail_memory::prefetch;
use dovetail_resp::ReplyBuf;
use dovetail_seam::log_event::LogEvent;
use dovetail_seam::poller::SocketInfo;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

/// The capacity that the list `write_replies` keeps between iterations; more is freed.
const WRITE_REPLIES_KEPT: usize = 4096;
/// This many closed clients may wait for their requests to run without counting towards `maxclients`. Further ones
/// count, so their memory is bounded although no request is dropped.
const GONE_MAX: usize = 10_000;
/// A connection with one of these flags may have lost this iteration's output, so positions in it mean nothing.
const OUTPUT_DROPPED: SessionFlags = SessionFlags::GONE.union(SessionFlags::CLOSE_ASAP);
/// The minimum time between two warnings of one kind; see [`Clients::may_warn`].
const WARNING_INTERVAL: Micros = Micros::from_secs(60);

/// All client connections, indexed by the poller's slots.
#[derive(Debug)]
pub(crate) struct Clients {
    pub(super) rows: Vec<Option<Box<Conn>>>,
    by_client_id: Map<u64, ConnId>,
    pub(super) next_client_id: u64,
    /// Connections with new replies, in the order of the first reply.
    pub(super) with_replies: Vec<ConnId>,
    /// For each reply to a write in this iteration, in order: its connection and its byte range in the output. One list
    /// serves all connections because it is rarely read: only when replies must be delayed.
    write_replies: Vec<(ConnId, Range<usize>)>,
    /// The same for replies that show data and change nothing, if replies wait for acknowledgements.
    read_replies: Vec<(ConnId, Range<usize>)>,
    /// Connections to close at the end of the iteration, after their replies were collected.
    pub(super) to_close: Vec<ConnId>,
    /// Connections whose streamed replies may keep temporary pages. Each cron cycle removes those that no longer do.
    pub(super) with_temporary_pages: BTreeSet<ConnId>,
    /// The number of connections that watch keys.
    pub(crate) watching: usize,
    pub(super) active: ActiveClients,
    /// The running CLIENT PAUSE.
    pub(super) pause: Option<Pause>,
    /// Set when any pause has ended, until the paused clients are woken.
    pub(super) has_pause_ended: bool,
    /// Why flow control holds back writes: a bit for each [`Throttle`].
    throttles: u8,
    pub(crate) waiters: Waiters,
    /// The requests that do long work in slices.
    pub(super) continuations: Continuations,
    /// A bit for each running [`WritePause`].
    write_pauses: u8,
    /// How many running operations may postpone commands: pauses of writes, throttles and held slots.
    pub(super) delaying: u32,
    held_slots: Option<HeldSlots>,
    /// Connections that use MONITOR.
    pub(super) monitors: Vec<ConnId>,
    /// Connections without a slot in the poller: closed ones whose requests still wait, and the internal ones
    /// on which the server runs commands itself.
    pub(super) detached: Detached,
    /// The clients with [`SessionFlags::ABANDONED`] whose socket is still open, the oldest first.
    abandoned: VecDeque<ConnId>,
    /// Memory totals of all connections.
    pub(super) totals: MemoryTotals,
    pub(super) limit: ClientLimit,
    /// The slot that the cron has checked last.
    pub(super) cron_slot: usize,
    /// The earliest time for the next warning, by the name of its event.
    next_warnings: BTreeMap<&'static str, Micros>,
    /// The number of connections that the current poller supports.
    supported: usize,
    /// The clock and the faults of a server with `enable-test-commands`.
    testing: Option<Box<Testing>>,
    /// The value of `clock_ns` from which a request needs a new reading of the clocks; see `timers`.
    pub(crate) next_reading_ns: u64,
}

impl Clients {
    /// Creates an empty table. `seed` is the hash seed for the index of client IDs, and `block_bytes` comes from the
    /// allocator.
    #[must_use]
    pub(crate) fn new(seed: u64, block_bytes: fn(usize) -> usize) -> Self {
        Self {
            rows: Vec::new(),
            by_client_id: map(seed),
            next_client_id: 1,
            with_replies: Vec::new(),
            write_replies: Vec::new(),
            read_replies: Vec::new(),
            to_close: Vec::new(),
            with_temporary_pages: BTreeSet::new(),
            watching: 0,
            active: ActiveClients::default(),
            pause: None,
            has_pause_ended: false,
            throttles: 0,
            waiters: Waiters::default(),
            continuations: Continuations::default(),
            write_pauses: 0,
            delaying: 0,
            held_slots: None,
            monitors: Vec::new(),
            detached: Detached::default(),
            abandoned: VecDeque::new(),
            totals: MemoryTotals::new(block_bytes),
            limit: ClientLimit::default(),
            cron_slot: 0,
            next_warnings: BTreeMap::new(),
            // No limit until the poller says how many connections it supports.
            supported: usize::MAX,
            testing: None,
            next_reading_ns: 0,
        }
    }

    /// Whether to log a warning that anybody can cause without a password. Each `event` gets one line a minute, so that a
    /// stranger cannot fill the disk.
    pub(crate) fn may_warn(&mut self, event: LogEvent, now: Now) -> bool {
        let next = self.next_warnings.entry(event.name).or_default();
        let is_due = now.monotonic >= *next;
        if is_due {
            *next = now.monotonic.plus(WARNING_INTERVAL);
        }
        is_due
    }

    /// Puts all future clients under the control of the test commands.
    pub(crate) fn begin_testing(&mut self, testing: Testing) {
        self.testing = Some(Box::new(testing));
    }

    /// The state of the test commands, if the server has them.
    pub(crate) fn testing(&self) -> Option<&Testing> {
        self.testing.as_deref()
    }

    /// Like [`Self::testing`], to change it.
    pub(crate) fn testing_mut(&mut self) -> Option<&mut Testing> {
        self.testing.as_deref_mut()
    }

    /// Measures the ages and the idle times that CLIENT LIST shows at `now`.
    pub(crate) fn ages(&self, now: Now) -> Ages<'_> {
        match self.testing() {
            Some(testing) => testing.ages(now),
            None => Ages::by_real_clock(now),
        }
    }

    /// Notes for `INFO` that the client `id` has sent something.
    #[inline]
    pub(super) fn count_as_active(&mut self, id: ConnId, now: Micros) {
        if let Some(Some(conn)) = self.rows.get_mut(id.index())
            && conn.id == id
        {
            self.active.note_input(&mut conn.counted_in, now);
        }
    }

    /// Frees the room that the tables have needed for clients that are gone.
    pub(crate) fn trim(&mut self) {
        shrink_map(&mut self.by_client_id);
        self.totals.trim();
        self.read_replies.shrink_to(WRITE_REPLIES_KEPT);
    }

    /// Sets the number of connections that the poller supports.
    pub(crate) const fn set_supported(&mut self, connections: usize) {
        self.supported = connections;
    }

    /// How many ordinary clients may be connected: `maxclients`, or fewer if the poller does not support that many.
    #[must_use]
    pub(crate) fn places(&self, maxclients: u32) -> usize {
        self.supported.min(maxclients as usize)
    }

    /// The number of connections that count towards `maxclients`.
    #[must_use]
    pub(crate) fn counted(&self) -> usize {
        self.len() - self.detached.exempt_count().min(GONE_MAX)
    }

    /// Notes that a client whose requests wait has probably stopped waiting for their replies.
    pub(super) fn abandon(&mut self, id: ConnId) {
        if let Some(conn) = self.get_mut(id)
            && !conn.session.flags.intersects(SessionFlags::ABANDONED)
        {
            conn.session.flags.insert(SessionFlags::ABANDONED);
            self.abandoned.push_back(id);
        }
    }

    /// Removes `id` from the abandoned clients. They mostly leave in their order, so the search is short.
    fn forget_abandoned(&mut self, id: ConnId) {
        if let Some(index) = self.abandoned.iter().position(|other| *other == id) {
            self.abandoned.remove(index);
        }
    }

    /// The oldest abandoned client with an open socket, if [`Self::detach`] can still make room for a new client.
    #[must_use]
    pub(super) fn oldest_abandoned(&self) -> Option<ConnId> {
        self.abandoned
            .front()
            .copied()
            .filter(|_| self.detached.exempt_count() < GONE_MAX)
    }

    /// Notes that the byte range `range` of this iteration's output of `conn` is the reply to a write command.
    #[inline]
    pub(crate) fn note_write_reply(&mut self, conn: ConnId, range: Range<usize>) {
        debug_assert!(range.start <= range.end, "a reply ends before it begins");
        self.write_replies.push((conn, range));
    }

    /// Like [`Self::note_write_reply`], for a read that may wait for acknowledgements. A command that blocks has no reply yet.
    #[inline]
    pub(crate) fn note_read_reply(&mut self, conn: ConnId, range: Range<usize>) {
        if !range.is_empty() {
            self.read_replies.push((conn, range));
        }
    }

    /// Whether there is such a read in this iteration.
    #[inline]
    pub(crate) const fn has_read_replies(&self) -> bool {
        !self.read_replies.is_empty()
    }

    /// Like [`Self::assign_write_replies`], for such reads.
    pub(super) fn assign_read_replies(&mut self) {
        let mut replies = std::mem::take(&mut self.read_replies);
        for run in replies.chunk_by(|one, next| one.0 == next.0) {
            if let Some(conn) = self.get_mut(run[0].0)
                && !conn.session.flags.intersects(OUTPUT_DROPPED)
            {
                conn.delayed
                    .note_read_replies(run.iter().map(|(_, at)| at.clone()));
            }
        }
        replies.clear();
        replies.shrink_to(WRITE_REPLIES_KEPT);
        self.read_replies = replies;
    }

    /// The first client that has run a write command in this iteration.
    #[must_use]
    pub(crate) fn first_writer(&self) -> Option<ConnId> {
        self.write_replies.first().map(|(conn, _)| *conn)
    }

    /// Hands each connection the positions of its replies to writes from this iteration. Call it before replies are
    /// delayed.
    pub(crate) fn assign_write_replies(&mut self) {
        let mut replies = std::mem::take(&mut self.write_replies);
        for (conn, range) in replies.drain(..) {
            if let Some(conn) = self.get_mut(conn)
                && !conn.session.flags.intersects(OUTPUT_DROPPED)
            {
                conn.delayed.note_write_reply(range);
            }
        }
        replies.shrink_to(WRITE_REPLIES_KEPT);
        self.write_replies = replies;
    }

    /// Clears the positions of this iteration's replies to writes and reads, because none of these replies is delayed.
    #[inline]
    pub(super) fn forget_write_replies(&mut self) {
        self.write_replies.clear();
        self.write_replies.shrink_to(WRITE_REPLIES_KEPT);
        self.read_replies.clear();
    }

    /// The CLIENT ID that the next connection will get.
    pub(crate) const fn next_client_id(&self) -> u64 {
        self.next_client_id
    }

    /// Returns the CLIENT ID for the next connection.
    pub(crate) fn take_client_id(&mut self) -> u64 {
        debug_assert!(
            !self.by_client_id.contains_key(&self.next_client_id),
            "a client already has the next CLIENT ID"
        );
        self.next_client_id += 1;
        self.next_client_id - 1
    }

    /// Adds a connection.
    ///
    /// # Panics
    /// When its slot is in use, which would violate the poller's contract.
    pub(crate) fn add(&mut self, mut conn: Box<Conn>) {
        let index = conn.id.index();
        if self.rows.len() <= index {
            self.rows.resize_with(index + 1, || None);
        }
        assert!(
            self.rows[index].is_none(),
            "a slot is free before it is used again"
        );
        let former = self.by_client_id.insert(conn.session.client_id, conn.id);
        debug_assert!(
            former.is_none(),
            "{former:?} and {:?} have the same CLIENT ID",
            conn.id
        );
        self.totals.add_conn(&mut conn);
        self.rows[index] = Some(conn);
    }

    /// Frees the slot of a closed connection and drops its replies, but keeps the client until its requests have run.
    pub(super) fn detach(&mut self, id: ConnId) {
        let row = self.rows.get_mut(id.index());
        if let Some(conn) = row.and_then(|row| row.take_if(|conn| conn.id == id)) {
            self.detached.add_gone(conn);
        }
        if self.has_flag(id, SessionFlags::ABANDONED) {
            self.forget_abandoned(id);
        }
        if self.get(id).is_some_and(|conn| conn.has_replies) {
            self.with_replies.retain(|other| *other != id);
        }

        let Some(conn) = self.get_mut(id) else {
            return;
        };
        let flags = SessionFlags::GONE
            | SessionFlags::HALF_CLOSED
            | SessionFlags::ABANDONED
            | SessionFlags::OUTPUT_LOST;
        conn.session.flags.insert(flags);
        (conn.output, conn.delayed) = Default::default();
        conn.has_replies = false;
        conn.unsent = 0;
        conn.cancel_streamed_reply();
        self.update_memory(id);
        self.wake(id, Awaited::Output);
        self.wake(id, Awaited::Drain);
    }

    /// Adds an internal connection. It has no slot in the poller, and cannot be found by CLIENT ID.
    pub(crate) fn add_detached(&mut self, mut conn: Box<Conn>) {
        debug_assert!(
            self.get(conn.id).is_none(),
            "{:?} exists already: only one of the two could be found",
            conn.id
        );
        if !conn.session.flags.intersects(EXEMPT) {
            conn.session.flags.insert(SessionFlags::NO_EVICT);
        }
        self.totals.add_conn(&mut conn);
        self.detached.add_internal(conn);
    }

    /// Removes a connection.
    pub(crate) fn remove(&mut self, id: ConnId) -> Option<Box<Conn>> {
        // A client that has disconnected, but still had requests to run, has no row any more.
        if let Some(conn) = self.detached.remove(id) {
            self.by_client_id.remove(&conn.session.client_id);
            self.totals.remove_conn(&conn);
            return Some(conn);
        }

        let row = self.rows.get_mut(id.index())?;
        if row.as_ref().is_none_or(|conn| conn.id != id) {
            return None;
        }
        let conn = row.take()?;

        if conn.session.flags.intersects(SessionFlags::ABANDONED) {
            self.forget_abandoned(id);
        }

        let indexed = self.by_client_id.remove(&conn.session.client_id);
        debug_assert_eq!(
            indexed,
            Some(id),
            "the CLIENT ID of a client has changed: the old one would stay in the index"
        );
        self.totals.remove_conn(&conn);
        Some(conn)
    }

    /// The connection `id`, if it still exists.
    #[inline]
    pub(crate) fn get_mut(&mut self, id: ConnId) -> Option<&mut Conn> {
        match self.rows.get_mut(id.index()) {
            Some(Some(conn)) if conn.id == id => Some(conn),
            _ => self.detached.get_mut(id),
        }
    }

    /// The connection `id`, if it still exists.
    #[must_use]
    #[inline]
    pub(crate) fn get(&self, id: ConnId) -> Option<&Conn> {
        match self.rows.get(id.index()) {
            Some(Some(conn)) if conn.id == id => Some(conn),
            _ => self.detached.get(id),
        }
    }

    /// Prefetches the fields of the connection that every request uses into the CPU cache.
    #[inline]
    pub(crate) fn prefetch(&self, id: ConnId) {
        if let Some(Some(conn)) = self.rows.get(id.index()) {
            prefetch(&conn.id);
            prefetch(&conn.output);
            prefetch(&conn.session);
        }
    }

    /// The connection with this CLIENT ID.
    #[must_use]
    pub(crate) fn find(&self, client_id: u64) -> Option<ConnId> {
        self.by_client_id.get(&client_id).copied()
    }

    /// Number of connections.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.by_client_id.len()
    }

    /// The number of rows in the connection table, including free ones: the upper bound for iterating by index.
    #[must_use]
    pub(crate) fn slots(&self) -> usize {
        self.rows.len()
    }

    /// The connection in a slot.
    #[must_use]
    pub(crate) fn at(&self, slot: usize) -> Option<&Conn> {
        self.rows.get(slot)?.as_deref()
    }

    /// The session of the connection `id`, if it still exists.
    #[must_use]
    #[inline]
    pub(crate) fn session(&self, id: ConnId) -> Option<&Session> {
        self.get(id).map(|conn| &conn.session)
    }

    /// Like [`Self::session`], to change it.
    #[inline]
    pub(crate) fn session_mut(&mut self, id: ConnId) -> Option<&mut Session> {
        self.get_mut(id).map(|conn| &mut conn.session)
    }

    /// Sets the address that CLIENT LIST shows for the primary.
    pub(crate) fn set_primary_address(&mut self, socket_info: SocketInfo) {
        if let Some(session) = self.session_mut(PRIMARY) {
            session.socket_info = socket_info;
        }
    }

    /// Gives the connection to the primary a CLIENT ID, so that CLIENT LIST shows it.
    pub(crate) fn on_primary_connected(&mut self, now: Micros) {
        let client_id = self.take_client_id();
        if let Some(session) = self.session_mut(PRIMARY) {
            session.client_id = client_id;
            session.created = now;
        }
    }

    /// Hides the connection to the primary from CLIENT LIST.
    pub(crate) fn on_primary_disconnected(&mut self) {
        if let Some(session) = self.session_mut(PRIMARY) {
            session.client_id = 0;
        }
    }

    /// Lets a connection see all commands (MONITOR).
    pub(crate) fn add_monitor(&mut self, id: ConnId) {
        if let Some(session) = self.session_mut(id)
            && !session.has(SessionFlags::MONITOR)
        {
            session.set_flags(SessionFlags::MONITOR);
            self.monitors.push(id);
        }
    }

    /// Ends the MONITOR of a connection, if it has one.
    pub(super) fn remove_monitor(&mut self, id: ConnId) {
        if self
            .session_mut(id)
            .is_some_and(|session| session.take_flags(SessionFlags::MONITOR))
        {
            self.monitors.retain(|monitor| *monitor != id);
        }
    }

    /// The requests that do long work in slices, for their handlers to change.
    pub(crate) const fn continuations_mut(&mut self) -> &mut Continuations {
        &mut self.continuations
    }

    /// Makes the paused requests run again at the end of this iteration. Call it when a pause has ended.
    pub(crate) const fn note_end_of_pause(&mut self) {
        self.has_pause_ended = true;
    }

    /// When the paused requests must run again.
    #[inline]
    pub(crate) fn next_end_of_pause(&self) -> Micros {
        if self.has_pause_ended {
            return crate::AT_ONCE;
        }
        self.pause.map_or(Micros::NEVER, |pause| pause.until)
    }

    /// Adds a message to the output of a connection, if that is open. It checks no limit; `send_message` does.
    #[inline]
    pub(super) fn write_message(&mut self, id: ConnId, write: impl FnOnce(&mut ReplyBuf)) {
        if self.is_streaming(id) {
            return self.hold_message(id, write);
        }
        if let Some(conn) = self.conn_to_write_to(id) {
            let before = conn.output.capacity();
            write(&mut conn.output);
            let now = conn.output.capacity();
            self.note_replies(before, now);
        }
    }

    /// All client connections, by CLIENT ID. The connection to the primary is included, and so are closed ones whose
    /// requests still wait.
    #[must_use]
    pub(crate) fn in_order(&self) -> Vec<&Conn> {
        self.in_order_where(|_| true)
    }

    /// Those of [`Self::in_order`] for which `is_wanted` holds. Only they are sorted.
    #[must_use]
    pub(super) fn in_order_where(&self, is_wanted: impl Fn(&Conn) -> bool) -> Vec<&Conn> {
        let connected = self.rows.iter().filter_map(Option::as_deref);
        let detached = self.detached.iter();
        let is_gone = |conn: &Conn| conn.session.flags.intersects(SessionFlags::GONE);
        let detached = detached.filter(|conn| conn.session.is_primary() || is_gone(conn));
        let all = connected.chain(detached).filter(|conn| is_wanted(conn));
        let mut all: Vec<&Conn> = all.collect();
        all.sort_by_key(|conn| conn.session.client_id);
        all
    }

    /// Those of [`Self::in_order`] whose CLIENT ID is in `client_ids`, which must be sorted. The other connections are
    /// not visited.
    pub(super) fn with_client_ids(&self, client_ids: &[u64]) -> impl Iterator<Item = &Conn> {
        // The connection to the primary is not in the index.
        let primary = self.get(PRIMARY).filter(|conn| conn.session.is_primary());
        client_ids
            .iter()
            .filter_map(move |&client_id| match self.find(client_id) {
                Some(id) => self.get(id),
                None => primary.filter(|conn| conn.session.client_id == client_id),
            })
    }

    /// Whether CLIENT PAUSE is in effect, or an operation such as FAILOVER pauses writes.
    #[must_use]
    #[inline]
    pub(crate) const fn is_paused(&self) -> bool {
        self.pause.is_some() || self.are_writes_paused()
    }

    /// Whether a command may have to be postponed now, because of a pause or flow control.
    #[must_use]
    #[inline]
    pub(crate) const fn may_delay(&self) -> bool {
        self.pause.is_some() || self.delaying > 0
    }

    /// Whether an internal operation, such as FAILOVER or MIGRATE, pauses writes. CLIENT PAUSE does not count.
    #[must_use]
    #[inline]
    pub(crate) const fn are_writes_paused(&self) -> bool {
        self.write_pauses > 0
    }

    /// Whether the operation `by` is pausing write commands now.
    #[must_use]
    pub(crate) const fn has_write_pause(&self, by: WritePause) -> bool {
        self.write_pauses & by.bit() != 0
    }

    /// Whether an operation other than `than` pauses writes.
    #[must_use]
    pub(crate) const fn has_other_write_pause(&self, than: WritePause) -> bool {
        self.write_pauses & !than.bit() != 0
    }

    /// Whether flow control holds back the writes of clients.
    #[must_use]
    pub(crate) const fn is_throttled(&self) -> bool {
        self.throttles != 0
    }

    /// Whether it does so for this reason.
    #[must_use]
    pub(crate) const fn is_throttled_by(&self, by: Throttle) -> bool {
        self.throttles & by.bit() != 0
    }

    /// Holds back the writes of clients, or lets them go on. Unlike a pause of writes, this stops neither expiry nor eviction.
    pub(crate) const fn set_throttled(&mut self, by: Throttle, is_throttled: bool) {
        match (self.is_throttled_by(by), is_throttled) {
            (false, true) => self.delaying += 1,
            (true, false) => {
                self.delaying -= 1;
                self.note_end_of_pause();
            }
            _ => return,
        }
        self.throttles ^= by.bit();
    }

    /// Pauses all writes until [`Self::resume_writes`].
    pub(super) const fn pause_writes(&mut self, by: WritePause) {
        self.delaying += !self.has_write_pause(by) as u32;
        self.write_pauses |= by.bit();
    }

    /// Ends the pause of write commands that the operation `by` has requested.
    pub(super) const fn resume_writes(&mut self, by: WritePause) {
        self.delaying -= self.has_write_pause(by) as u32;
        self.write_pauses &= !by.bit();
        self.note_end_of_pause();
    }

    /// The hash slots whose writes are held back.
    #[must_use]
    pub(crate) const fn held_slots(&self) -> Option<&HeldSlots> {
        self.held_slots.as_ref()
    }

    /// Replaces the set of hash slots whose writes are held back.
    pub(crate) fn hold_slots(&mut self, slots: Option<HeldSlots>) {
        if self.held_slots.is_some() && self.held_slots != slots {
            self.note_end_of_pause();
        }
        self.delaying += u32::from(slots.is_some());
        self.delaying -= u32::from(self.held_slots.is_some());
        self.held_slots = slots;
    }

    /// Closes a connection after its replies are sent. It runs no further requests.
    pub(crate) fn close_after_reply(&mut self, id: ConnId) {
        self.mark_to_close(id, SessionFlags::CLOSE_AFTER_REPLY);
    }

    /// Closes a connection at the end of the iteration without sending its replies.
    pub(crate) fn close_now(&mut self, id: ConnId) {
        self.mark_to_close(id, SessionFlags::CLOSE_ASAP);
    }

    /// Closes a connection after the replies that the poller already has. It gets no others, and runs no further requests.
    pub(crate) fn hang_up(&mut self, id: ConnId) {
        self.mark_to_close(id, SessionFlags::CLOSE_AFTER_REPLY | SessionFlags::HUNG_UP);
    }

    /// Handles the end of a client's input: closes the connection once all its requests are answered.
    pub(super) fn half_close(&mut self, id: ConnId) {
        self.mark_to_close(id, SessionFlags::HALF_CLOSED);
    }

    fn mark_to_close(&mut self, id: ConnId, flag: SessionFlags) {
        if let Some(conn) = self.get_mut(id) {
            conn.session.flags.insert(flag);
            self.to_close.push(id);
            self.update_memory(id);
        }
    }

    /// Whether the connection exists and has one of these flags.
    #[must_use]
    #[inline]
    pub(crate) fn has_flag(&self, id: ConnId, flags: SessionFlags) -> bool {
        self.get(id)
            .is_some_and(|conn| conn.session.flags.intersects(flags))
    }

    /// The name of the client library of a connection; empty if it is unknown.
    pub(crate) fn library(&self, id: ConnId) -> &[u8] {
        self.get(id).map_or(&[], |conn| &conn.session.lib_name)
    }

    /// Whether a connection is gone or being closed, and so runs no further request.
    #[must_use]
    #[inline]
    pub(crate) fn is_closing(&self, id: ConnId) -> bool {
        self.get(id)
            .is_none_or(|conn| conn.closing || conn.session.flags.intersects(SessionFlags::CLOSING))
    }

    /// The address of a client for the server's log; empty if the connection is gone.
    #[must_use]
    pub(crate) fn peer_text(&self, id: ConnId) -> String {
        self.get(id)
            .map_or_else(String::new, |conn| conn.session.peer_text())
    }

    /// Closes a connection whose wait has ended, if the client has already closed its sending side.
    pub(super) fn close_if_half_closed(&mut self, id: ConnId) {
        let conn = self.get(id);
        if conn.is_some_and(|conn| conn.session.flags.intersects(SessionFlags::HALF_CLOSED)) {
            self.to_close.push(id);
        }
    }

    /// Asserts that no work of the iteration is left over, and that no CLIENT ID can be given out twice.
    pub(super) fn check_iteration_and_ids(&self) {
        assert!(
            self.write_replies.is_empty(),
            "replies to writes would be looked for in the output of the next iteration"
        );
        for conn in self.all() {
            assert!(
                conn.session.client_id < self.next_client_id,
                "another client will get the CLIENT ID {}",
                conn.session.client_id
            );
        }
    }

    /// Returns the connection `id` so that the caller can write a message to it, and schedules its output for
    /// sending. `None` if the connection is closed or being closed.
    #[inline]
    pub(crate) fn conn_to_write_to(&mut self, id: ConnId) -> Option<&mut Conn> {
        let conn = match self.rows.get_mut(id.index()) {
            Some(row) => row.as_deref_mut(),
            None if id.is_link() => self.detached.get_mut(id),
            None => None,
        };
        let conn = conn.filter(|conn| conn.id == id && !conn.closing)?;
        if !conn.has_replies {
            conn.has_replies = true;
            self.with_replies.push(id);
        }
        Some(conn)
    }

    /// The running CLIENT PAUSE.
    pub(crate) const fn pause(&self) -> Option<Pause> {
        self.pause
    }

    /// The requests that do long work in slices.
    pub(crate) const fn continuations(&self) -> &Continuations {
        &self.continuations
    }

    /// Connections that use MONITOR.
    pub(crate) fn monitors(&self) -> &[ConnId] {
        &self.monitors
    }
}

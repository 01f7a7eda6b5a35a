//! The poller for epoll, poll and select. They only report which sockets are ready; this module receives,
//! accepts and sends, so that the engine sees completed work, as with a ring.
//!
//! Shape: a [`ReadySource`] reports ready descriptors. Three rules keep the number of system calls low, for a
//! fair comparison with `io_uring`: a socket stays registered for reading between messages; a reply is sent
//! at once, and registered for writing only if the kernel does not take all of it; all connections share one
//! receive buffer, which is filled inside `next`.
//! Invariants: `Conn::registered` is what the source knows of the socket. A connection in the phase `Ended` is
//! not registered, and its `Closed` event is pending.
//! Cost: one receive and one send per connection and iteration.

mod listeners;
mod trigger;

pub use trigger::Trigger;

use super::ListenSocket;
use super::input::Input;
use super::sockets::{
    AcceptPause, Conn, NO_CONN_SLOT, Next, Phase, REPLY_KEPT_BYTES, SMALL_RECEIVE_BYTES, Socket,
    Sockets,
};
use super::threads::SystemPoller;
use crate::sys::ready::{Interest, Ready};
use crate::sys::{Fd, is_interrupted, process, socket, would_block};
use dovetail_base::{ConnId, ListenerId, Micros};
use dovetail_resp::ReplyBuf;
use dovetail_seam::counters::Counters;
use dovetail_seam::poller::{
    CallCounts, Close, Event, OpenOptions, Poller, PollerStats, Reading, Share, SocketOptions,
    Switchable, SystemError, Target, Wake,
};
use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

/// Size of the shared receive buffer.
const RECEIVE_BUFFER_BYTES: usize = 64 * 1024;
/// The token under which the waker's eventfd is registered.
const WAKER_TOKEN: u64 = u64::MAX;

/// Reports which descriptors are ready: epoll, poll or select.
///
/// The documentation of [`Poller`] has a complete example, and `docs/writing-a-poller.md` builds an edge-triggered one.
pub trait ReadySource: Sized {
    /// The name of the poller.
    const NAME: &'static str;
    /// When [`Self::wait`] reports a descriptor.
    const TRIGGER: Trigger = Trigger::Level;

    /// How many system calls [`Self::change`] makes, for the statistics: none, unless the kernel keeps the list.
    const CALLS_PER_CHANGE: u64 = 0;
    /// Opens a source with room for about [`OpenOptions::expected`] descriptors.
    ///
    /// # Errors
    /// When the kernel does not support it.
    fn open(options: OpenOptions) -> Result<Self, SystemError>;
    /// Changes the events that `fd` is watched for from `was` to `wanted`. `Interest::NONE` means that the descriptor is
    /// not registered. The two differ, unless the call only arms a descriptor of a [one-shot](Trigger::OneShot) source.
    ///
    /// # Errors
    /// When the descriptor cannot be registered.
    fn change(
        &mut self,
        fd: BorrowedFd<'_>,
        token: u64,
        was: Interest,
        wanted: Interest,
    ) -> Result<(), SystemError>;
    /// Watches the eventfd of a waker. Returns true if it is edge-triggered: each wake is reported once, even if the
    /// eventfd is never read.
    ///
    /// # Errors
    /// When the descriptor cannot be registered.
    fn watch_waker(&mut self, fd: BorrowedFd<'_>, token: u64) -> Result<bool, SystemError> {
        self.change(fd, token, Interest::NONE, Interest::READ)?;
        Ok(false)
    }
    /// Waits at most `timeout` and appends the ready descriptors to `ready`.
    ///
    /// # Errors
    /// `EINTR` when a signal interrupts the wait.
    fn wait(&mut self, timeout: Option<Micros>, ready: &mut Vec<Ready>) -> Result<(), SystemError>;
    /// Whether a receive that has not filled its buffer may have left something in the socket. A receive stops before the end
    /// of the stream, an error or urgent data, and on a unix socket after passed descriptors. The poller asks only an
    /// [edge-triggered](Trigger::Edge) source.
    ///
    /// With the default, the poller receives until `EAGAIN`. A source that can rule these out saves that last call.
    fn may_stop_early(&self, _token: u64) -> bool {
        true
    }
    /// Checks that `fd` can be watched.
    ///
    /// # Errors
    /// Only `select` refuses descriptors: those with a number above 1023.
    fn admit(&self, _fd: BorrowedFd<'_>) -> Result<(), SystemError> {
        Ok(())
    }
    /// How many system calls the source has made since it was opened, for the statistics. The number must never fall. With
    /// the default, `None`, each wait counts as one call, and each change as [`Self::CALLS_PER_CHANGE`].
    fn syscalls(&self) -> Option<u64> {
        None
    }
    /// See [`Poller::report_counters`].
    fn report_counters(&self, _counters: &mut Counters) {}
}

/// A poller on top of a [`ReadySource`].
#[derive(Debug)]
pub struct Readiness<S> {
    source: S,
    sockets: Sockets,
    is_waker_armed: bool,
    /// Whether the waker's eventfd is edge-triggered, and so is never read. A later wait may discard its event, so
    /// the poller checks the waker's flag to learn of a wake.
    is_waker_unread: bool,
    ready: Vec<Ready>,
    /// The events that the source has reported and does not repeat, by token. Always empty with [`Trigger::Level`].
    reported: BTreeMap<u64, Interest>,
    /// Index of the next entry of `ready` to process.
    at: usize,
    /// How many entries at the end of `ready` belong to the next round.
    next_round: usize,
    /// Set if the other entries of `ready` wait for the next iteration.
    is_over: bool,
    /// The servers that have used their whole share in this iteration. They get another in the next one, however many
    /// clients wait, or a replica could not keep up with its primary.
    busy_servers: Vec<Ready>,
    /// How many sockets are watched for writing.
    writers: usize,
    /// How many more clients the current listener may accept in this iteration.
    accepts_left: Option<u32>,
    /// Connections to close gracefully, after the replies of this iteration were sent.
    closing: Vec<ConnId>,
    accept_pause: AcceptPause,
    receive_buffer: Box<[u8]>,
    /// Holds a connection's buffered input while the engine reads it through the last event.
    kept: Input,
    /// The calls for sockets, without those of the source.
    calls: CallCounts,
    /// The system calls of the source, unless it counts them itself.
    assumed_source_calls: u64,
}

/// The result of processing one ready connection.
enum Processed {
    Nothing,
    /// The receive buffer has `len` bytes. With `has_more`, the socket may have further input.
    Bytes {
        conn: ConnId,
        len: usize,
        has_more: bool,
    },
    /// A large value is complete, and more input follows it.
    MoreAfterValue,
}

impl<S: ReadySource> Readiness<S> {
    /// The socket of a connection, for options and questions that the poller does not have. Only the poller may read or write it.
    pub fn socket(&self, id: ConnId) -> Option<BorrowedFd<'_>> {
        Some(self.sockets.table.get(id)?.fd.as_fd())
    }

    /// The connections that the last wait has found ready, and [`Poller::next`] has not served yet.
    pub fn ready_connections(&self) -> impl Iterator<Item = ConnId> {
        let ready = self.ready[self.at..].iter();
        let ids = ready.map(|ready| ConnId::from_bits(ready.token));
        ids.filter(|id| self.sockets.table.get(*id).is_some())
    }

    /// Changes the events that the socket is watched for (read, write), if the connection's state now needs others.
    fn update_interest(&mut self, id: ConnId) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };
        let wanted = wanted(conn);
        if wanted == conn.registered {
            return;
        }

        self.assumed_source_calls += S::CALLS_PER_CHANGE;
        match self
            .source
            .change(conn.fd.as_fd(), id.to_bits(), conn.registered, wanted)
        {
            Ok(()) => {
                self.writers += usize::from(wanted.write);
                self.writers -= usize::from(conn.registered.write);
                conn.registered = wanted;
                self.on_changed(id);
            }
            Err(fault) => {
                conn.fault.get_or_insert(fault);
                self.end_connection(id);
            }
        }
    }

    /// Ends a connection at once: unregisters and shuts down its socket, and queues its `Closed` event.
    fn end_connection(&mut self, id: ConnId) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };
        if conn.phase == Phase::Ended {
            return;
        }

        let was_connecting = conn.end();
        // Unregister explicitly: closing alone would leave the socket registered while a child process
        // holds it too.
        let was = std::mem::replace(&mut conn.registered, Interest::NONE);
        self.writers -= usize::from(was.write);
        if was != Interest::NONE {
            self.assumed_source_calls += S::CALLS_PER_CHANGE;
            // An error means that the socket was not registered.
            let _ = self
                .source
                .change(conn.fd.as_fd(), id.to_bits(), was, Interest::NONE);
        }

        // The second call is the `close` that follows when the connection is dropped.
        self.calls.syscalls += 2;
        socket::shut_down(&conn.fd);
        let event = conn.last_event(was_connecting);
        self.sockets.report(event);
        // A descriptor becomes free, so listeners that were paused may accept again.
        self.accept_pause.cut_short();
    }

    fn fail(&mut self, id: ConnId, fault: SystemError) {
        if let Some(conn) = self.sockets.table.get_mut(id) {
            conn.note_fault(fault);
            self.end_connection(id);
        }
    }

    #[cold]
    fn on_send_failed(&mut self, id: ConnId, fault: SystemError) {
        if self.sockets.outlive_peer(id, fault) {
            self.update_interest(id);
        } else {
            self.fail(id, fault);
        }
    }

    /// Sends waiting replies, now that the socket is writable.
    fn flush(&mut self, id: ConnId) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };
        match conn.send_queued(&mut self.calls) {
            Err(fault) => return self.on_send_failed(id, fault),
            Ok(None) => self.on_exhausted(id.to_bits(), Interest::WRITE),
            Ok(Some(_)) if conn.can_finish_closing() => return self.end_connection(id),
            Ok(Some(progress)) => self.sockets.report(progress),
        }
        self.update_interest(id);
    }

    /// Receives once from a readable connection.
    fn receive(&mut self, id: ConnId) -> Processed {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return Processed::Nothing;
        };
        if conn.phase != Phase::Open || conn.reading == Reading::Off || conn.has_kept() {
            return Processed::Nothing;
        }

        if conn.fill.is_some() {
            return self.receive_value(id);
        }

        let iteration = &mut self.sockets.iteration;
        let mut wanted = conn.allowance.left(iteration).min(RECEIVE_BUFFER_BYTES);
        if wanted == 0 {
            return Processed::Nothing;
        }
        if std::mem::take(&mut conn.expects_large_value) {
            wanted = wanted.min(SMALL_RECEIVE_BYTES);
        }

        self.calls.syscalls += 1;
        match socket::recv(conn.fd.as_fd(), &mut self.receive_buffer[..wanted]) {
            Ok(0) => self.on_end_of_input(id),
            Ok(len) => {
                conn.allowance.spend(iteration, len);
                match conn.allowance.share {
                    Share::Client | Share::Bulk => iteration.add(len),
                    Share::Server if conn.allowance.left(iteration) > 0 => {}
                    Share::Server => self.busy_servers.push(Ready {
                        token: id.to_bits(),
                        can: Interest::READ,
                    }),
                }
                return Processed::Bytes {
                    conn: id,
                    len,
                    has_more: len == wanted || self.on_short_receive(id),
                };
            }
            Err(fault) => self.on_receive_failed(id, fault),
        }
        Processed::Nothing
    }

    /// Receives the next part of a large value.
    fn receive_value(&mut self, id: ConnId) -> Processed {
        self.calls.syscalls += 1;
        match self.sockets.receive_value(id) {
            Ok(Socket::HasMore) => return Processed::MoreAfterValue,
            Ok(Socket::Served) => {}
            Ok(Socket::AtEnd) => self.on_end_of_input(id),
            Err(fault) => self.on_receive_failed(id, fault),
        }
        Processed::Nothing
    }

    fn on_receive_failed(&mut self, id: ConnId, fault: SystemError) {
        if would_block(fault) {
            self.on_exhausted(id.to_bits(), Interest::READ);
        } else if !is_interrupted(fault) {
            self.fail(id, fault);
        }
    }

    fn on_end_of_input(&mut self, id: ConnId) {
        let conn = self.sockets.table.get(id);
        if conn.is_some_and(|conn| conn.fault.is_some()) {
            // A send has failed earlier, and the connection was kept only to read its last input.
            return self.end_connection(id);
        }
        self.sockets.report_end_of_input(id);
        // A socket at the end of its stream stays readable, so stop watching it.
        self.update_interest(id);
    }

    /// Acts on a ready socket: finishes its connect, or sends queued replies and receives once.
    fn process_ready(&mut self, ready: Ready) -> Processed {
        let id = ConnId::from_bits(ready.token);
        let Some(conn) = self.sockets.table.get(id) else {
            return Processed::Nothing;
        };
        if conn.phase == Phase::Connecting {
            if ready.can.write {
                self.calls.syscalls += 1;
                match self.sockets.finish_connect(id) {
                    Ok(()) => self.flush(id),
                    Err(fault) => self.fail(id, fault),
                }
            }
            return Processed::Nothing;
        }

        if ready.can.write && conn.registered.write {
            self.flush(id);
        }
        if ready.can.read {
            self.receive(id)
        } else {
            Processed::Nothing
        }
    }

    /// Ends the gracefully closing connections that have no unsent replies.
    fn finish_closing(&mut self) {
        for id in std::mem::take(&mut self.closing) {
            let conn = self.sockets.table.get(id);
            if conn.is_some_and(Conn::can_finish_closing) {
                self.end_connection(id);
            } else {
                self.update_interest(id);
            }
        }
    }

    fn arm_waker(&mut self) -> Result<(), SystemError> {
        if !self.is_waker_armed {
            let fd = self.sockets.waker.as_fd();
            self.is_waker_unread = self.source.watch_waker(fd, WAKER_TOKEN)?;
            self.is_waker_armed = true;
        }
        Ok(())
    }

    /// Computes the timeout of the next wait. It is 0 if events are pending, and ends when paused listeners are due.
    fn timeout(&self, timeout: Option<Micros>) -> Option<Micros> {
        let is_woken = self.is_waker_unread && self.sockets.waker.is_woken();
        if !self.sockets.pending.is_empty() || is_woken {
            return Some(Micros(0));
        }
        self.accept_pause.limit(timeout)
    }

    /// Fills the empty list `ready` with all descriptors that may be ready.
    fn wait_for_ready(&mut self, timeout: Option<Micros>) -> Result<(), SystemError> {
        match S::TRIGGER {
            Trigger::Level => self.wait_for_source(timeout),
            Trigger::Edge => self.wait_for_edges(timeout),
            Trigger::OneShot => self.arm_and_wait(timeout),
        }
    }

    fn wait_for_source(&mut self, timeout: Option<Micros>) -> Result<(), SystemError> {
        self.assumed_source_calls += 1;
        match self.source.wait(timeout, &mut self.ready) {
            Err(fault) if !is_interrupted(fault) => Err(fault),
            _ => Ok(()),
        }
    }

    /// Prepares an iteration for the ready sockets that the last one has left. Output does not wait for them, or a replica
    /// would fall behind. Other sockets that have become readable queue up behind them.
    #[cold]
    fn continue_round(&mut self) -> Result<(), SystemError> {
        self.ready.splice(..0, self.busy_servers.drain(..));
        if self.writers == 0 {
            return Ok(());
        }
        let mut queue = std::mem::take(&mut self.ready);
        queue.iter_mut().for_each(|ready| ready.can.write = false);
        let queued: BTreeSet<u64> = queue.iter().map(|ready| ready.token).collect();
        self.wait_for_ready(Some(Micros(0)))?;

        for Ready { token, can } in std::mem::take(&mut self.ready) {
            if can.write {
                self.ready.push(Ready {
                    token,
                    can: Interest::WRITE,
                });
            }
            if can.read && !queued.contains(&token) {
                self.next_round += 1;
                queue.push(Ready {
                    token,
                    can: Interest::READ,
                });
            }
        }
        self.ready.append(&mut queue);
        Ok(())
    }

    /// Replaces a descriptor whose number is too high for select(2) by a duplicate with a lower number.
    fn lower_descriptor(source: &S, fd: &mut Fd) -> Result<(), SystemError> {
        if source.admit(fd.as_fd()).is_err() {
            let lower = socket::duplicate(fd.as_fd(), 0)?;
            source.admit(lower.as_fd())?;
            *fd = lower;
        }
        Ok(())
    }

    /// Reports the connection's buffered input, or else the end of its stream, or else receives again.
    fn resume_receiving(&mut self, id: ConnId) {
        self.sockets.report_kept_or_end(id);
        self.update_interest(id);
    }
}

/// The events (read, write) that a connection must be watched for in its current state.
pub(super) fn wanted(conn: &Conn) -> Interest {
    let read = conn.phase == Phase::Open && conn.reading == Reading::On && !conn.is_at_end;
    let write = match conn.phase {
        Phase::Connecting => true,
        Phase::Open | Phase::EndOfInput | Phase::Closing => conn.output.unsent > 0,
        Phase::Ended => false,
    };
    Interest { read, write }
}

impl<S: ReadySource> Switchable for Readiness<S> {
    const NAME: &'static str = S::NAME;
    type Sockets = Sockets;

    fn open(options: OpenOptions) -> Result<Self, SystemError> {
        // Make short sleeps precise: the default timer slack is 50 us.
        process::set_timer_slack(1);
        Ok(Self {
            sockets: Sockets::new()?,
            source: S::open(options)?,
            is_waker_armed: false,
            is_waker_unread: false,
            ready: Vec::new(),
            reported: BTreeMap::new(),
            at: 0,
            next_round: 0,
            is_over: false,
            busy_servers: Vec::new(),
            writers: 0,
            accepts_left: None,
            closing: Vec::new(),
            accept_pause: AcceptPause::default(),
            receive_buffer: vec![0; RECEIVE_BUFFER_BYTES].into_boxed_slice(),
            kept: Input::default(),
            calls: CallCounts::default(),
            assumed_source_calls: 0,
        })
    }

    fn adopt(&mut self, sockets: Sockets) -> Result<(), SystemError> {
        self.sockets.adopt(sockets, self.is_waker_armed);
        for at in 0..self.sockets.listeners.len() {
            if let Err(fault) = self.arm_listener(at) {
                let failed = &mut self.sockets.listeners[at];
                let event = self.accept_pause.begin(failed, fault);
                self.sockets.report(event);
            }
        }
        for id in self.sockets.table.ids() {
            self.resume(id);
        }
        Ok(())
    }

    fn release(mut self) -> Sockets {
        for conn in self.sockets.table.iter_mut() {
            conn.registered = Interest::NONE;
        }
        self.sockets
    }
}

impl<S: ReadySource> Poller for Readiness<S> {
    type ListenSocket = ListenSocket;

    fn listen(&mut self, listener: ListenerId, socket: ListenSocket) -> Result<(), SystemError> {
        let at = self.sockets.add_listener(listener, socket);
        let done = self.arm_listener(at);
        if done.is_err() {
            self.sockets.listeners.pop();
        }
        done
    }

    fn unlisten(&mut self, listener: ListenerId) {
        let Some(listen_socket) = self.sockets.remove_listener(listener) else {
            return;
        };
        if !listen_socket.is_paused {
            listeners::unregister(
                &mut self.source,
                &listen_socket,
                &mut self.assumed_source_calls,
            );
        }
        socket::shut_down(&listen_socket.fd);
    }

    fn set_options(&mut self, options: SocketOptions) {
        self.sockets.set_options(options);
    }

    fn connect(&mut self, target: Target<'_>) -> Result<ConnId, SystemError> {
        let fd = socket::connect(target.plain_peer()?, self.sockets.options.source)?;
        self.source.admit(fd.as_fd())?;
        self.calls.syscalls += 2;
        let id = self.sockets.add_connecting(fd);
        self.update_interest(id);
        Ok(id)
    }

    fn wait(&mut self, timeout: Option<Micros>) -> Result<(), SystemError> {
        self.finish_closing();
        self.resume_listeners();
        self.arm_waker()?;
        let has_unserved = self.at + self.next_round < self.ready.len();
        if self.sockets.begin_iteration(has_unserved) {
            self.next_round = 0;
        }
        self.kept = Input::default();
        self.ready.drain(..self.at);
        self.at = 0;
        self.accepts_left = None;
        self.is_over = false;

        if self.ready.is_empty() {
            self.busy_servers.clear();
            self.wait_for_ready(self.timeout(timeout))
        } else {
            self.continue_round()
        }
    }

    fn next(&mut self) -> Option<Event<'_>> {
        let (conn, len) = loop {
            match self.sockets.next_pending() {
                Some(Next::Event(event)) => return Some(event),
                Some(Next::Input(conn, kept)) => {
                    self.resume_receiving(conn);
                    return Some(kept.into_event(conn, &mut self.kept));
                }
                None => {}
            }

            let Some(&ready) = self.ready.get(self.at).filter(|_| !self.is_over) else {
                // An edge-triggered eventfd is never read: the waker's flag shows a wake.
                let is_woken = self.is_waker_unread && self.sockets.waker.take();
                return is_woken.then_some(Event::Woken);
            };

            if ready.token == WAKER_TOKEN {
                self.at += 1;
                if self.is_waker_unread {
                    continue;
                }
                self.calls.syscalls += 1;
                self.on_exhausted(WAKER_TOKEN, Interest::READ);
                if self.sockets.waker.reset() {
                    return Some(Event::Woken);
                }
                continue;
            }

            // The token of a listener has no slot, and has the listener's number as its generation.
            let token = ConnId::from_bits(ready.token);
            if token.slot == NO_CONN_SLOT {
                if let Some(event) = self.accept(token.generation) {
                    return Some(event);
                }
                self.accepts_left = None;
                self.at += 1;
                continue;
            }

            let processed = self.process_ready(ready);
            if matches!(
                processed,
                Processed::Bytes { has_more: true, .. } | Processed::MoreAfterValue
            ) {
                // Stay with this connection until it has used its share. It has been sent its output already.
                self.ready[self.at].can.write = false;
            } else {
                self.at += 1;
                self.is_over = self.sockets.iteration.is_full();
            }
            if let Processed::Bytes { conn, len, .. } = processed {
                break (conn, len);
            }
        };

        Some(Event::Received {
            conn,
            bytes: &mut self.receive_buffer[..len],
        })
    }

    fn send(&mut self, id: ConnId, reply: &mut ReplyBuf) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            reply.clear(REPLY_KEPT_BYTES);
            return;
        };

        match conn.phase {
            Phase::Ended => reply.clear(REPLY_KEPT_BYTES),
            Phase::Open | Phase::EndOfInput | Phase::Closing
                if conn.output.unsent == 0 && !reply.is_empty() =>
            {
                match conn.send_first(reply, &mut self.calls) {
                    Ok(()) if conn.output.unsent > 0 => self.update_interest(id),
                    Ok(()) => {}
                    Err(fault) => self.on_send_failed(id, fault),
                }
            }
            _ => conn.output.push(reply, 0),
        }
    }

    fn unsent(&self, id: ConnId) -> usize {
        let conn = self.sockets.table.get(id);
        conn.map_or(0, |conn| conn.output.unsent)
    }

    fn fill(&mut self, id: ConnId, buffer: Vec<u8>, wanted: usize) {
        if self.sockets.begin_fill(id, buffer, wanted).is_some() {
            self.resume_receiving(id);
        }
    }

    fn pause(&mut self, id: ConnId, reading: Reading) {
        if let Some(conn) = self.sockets.table.get_mut(id) {
            conn.reading = reading;
            self.resume_receiving(id);
        }
    }

    fn set_share(&mut self, id: ConnId, share: Share) {
        self.sockets.set_share(id, share);
    }

    fn close(&mut self, id: ConnId, how: Close) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };
        match (how, conn.phase) {
            (Close::Graceful, Phase::Open | Phase::EndOfInput) => {
                // Close at the end of the iteration, so replies that the engine adds until then are still sent.
                conn.begin_closing();
                self.closing.push(id);
            }
            (Close::Graceful, Phase::Closing) => {}
            _ => self.end_connection(id),
        }
    }

    fn waker(&self) -> Arc<dyn Wake> {
        self.sockets.waker()
    }

    fn stats(&self) -> PollerStats<'_> {
        let mut calls = self.calls;
        calls.syscalls += self.source.syscalls().unwrap_or(self.assumed_source_calls);
        calls.into()
    }

    fn report_counters(&self, counters: &mut Counters) {
        self.source.report_counters(counters);
    }
}

impl<S: ReadySource> SystemPoller for Readiness<S> {
    fn sockets(&mut self) -> &mut Sockets {
        &mut self.sockets
    }

    fn resume(&mut self, id: ConnId) {
        let conn = self.sockets.table.get_mut(id);
        let Some(conn) = conn.filter(|conn| conn.phase != Phase::Ended) else {
            return;
        };
        if let Err(fault) = Self::lower_descriptor(&self.source, &mut conn.fd) {
            return self.fail(id, fault);
        }
        if conn.phase == Phase::Closing {
            self.closing.push(id);
        }
        self.resume_receiving(id);
    }
}

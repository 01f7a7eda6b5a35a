//! The poller over io_uring(7): multishot requests, and one system call per iteration.
//!
//! A [`RingSource`] sets the ring up and builds the sends. With [`Source`], this is the poller `io_uring`.
//!
//! Shape: each connection has a multishot receive into a small shared pool of buffers, and each listener an
//! accept request. Replies are submitted together with the next wait, as try-sends: they complete only if the kernel
//! could not send everything at once, unless the source has them reported. The rest is sent as with epoll, whenever the
//! ring reports room in the socket.
//! The kernel reads ahead, so input beyond a connection's share is buffered; see `receiving`.
//! Invariants: nothing is sent on a connection until its try-send has ended. A connection never has a receive into the pool
//! and one into the engine's buffer at the same time. The `Closed` event of a connection waits until the ring
//! has no request for it: otherwise a request could hit a new client with the same descriptor number.
//! Cost: one system call per iteration, none per message, and one more per large value.
//! If the process is killed, the kernel ends the requests of the ring before it closes the listeners. That takes some
//! milliseconds, in which the kernel still accepts connections. The connections of existing clients close later.

mod listeners;
mod receiving;

use super::ListenSocket;
use super::input::Input;
use super::sockets::{AcceptPause, Conn, NO_CONN_SLOT, Next, Phase, REPLY_KEPT_BYTES, Sockets};
use super::threads::SystemPoller;
use crate::sys::ring::{Completion, FinishedSend, Lease, Outcome, Queued, Ring, features};
use crate::sys::ring_source::{Minimal, RingSource, Source};
use crate::sys::{process, socket};
use dovetail_base::{ConnId, ListenerId, Micros};
use dovetail_resp::ReplyBuf;
use dovetail_seam::counters::Counters;
use dovetail_seam::poller::{
    Close, Event, OpenOptions, Poller, PollerStats, Reading, Share, SocketOptions, Switchable,
    SystemError, Target, Wake,
};
use listeners::listener_token;
use std::collections::VecDeque;
use std::os::fd::AsFd;
use std::sync::Arc;

/// The number of spare reply buffers that a poller may keep while it sleeps without a timeout.
const IDLE_BUFFERS_MAX: usize = 8;
/// A poller with more of them wakes after this time to free them.
const IDLE_AFTER: Micros = Micros::from_millis(20);

/// The rest of a large value is received directly into the engine's buffer if at least this many bytes are missing.
/// For fewer, copying costs less than cancelling and restarting the multishot receive.
const DIRECT_BYTES: usize = 8 * 1024;
/// The token that identifies completions of the waker's eventfd.
const WAKER_TOKEN: u64 = NO_CONN_SLOT as u64;
/// Marks the token of an `io_uring` request that waits until a socket is writable.
const WRITABLE_FLAG: u64 = 1 << 60;
/// The errors of a try-send after which the poller sends the reply itself. The last three refuse a zero-copy send.
const RETRIED: [i32; 6] = [
    libc::EAGAIN,
    libc::EINTR,
    libc::ECANCELED,
    libc::EOPNOTSUPP,
    libc::ENOBUFS,
    libc::ENOMEM,
];

/// The `io_uring` poller, using all features that the kernel has.
pub type IoUring = Uring<Source>;
/// The `io_uring` poller with only the features of the oldest supported kernel. Tests use it to run the fallbacks.
pub type MinimalUring = Uring<Minimal>;

/// A poller on top of a [`RingSource`].
#[derive(Debug)]
pub struct Uring<S: RingSource> {
    ring: Ring<S>,
    sockets: Sockets,
    done: VecDeque<Completion>,
    /// How many entries of `done` belong to the current round, which may take several iterations. Receives restart only
    /// between rounds, or the first connections would get the free buffers again and again.
    round_left: usize,
    sent: Vec<FinishedSend>,
    /// The range of the receive pool that the engine is reading: the last event borrows it.
    lease: Option<Lease>,
    /// Holds a connection's buffered input while the engine reads it through the last event.
    kept: Input,
    /// Number of the current batch: the requests between two waits. Starts at 1.
    batch: u64,
    /// Connections to close gracefully, after the replies of this iteration were submitted.
    closing: Vec<ConnId>,
    /// Connections that need a new receive request.
    to_receive: Vec<ConnId>,
    /// Connections whose last receive found no free buffer in the pool. Their receives are restarted first.
    starved: Vec<ConnId>,
    /// Connections that have ended or have more to send. The poller checks them once the queued requests are submitted.
    after_batch: Vec<ConnId>,
    /// Whether a client may have a multishot receive.
    reads_ahead: bool,
    is_waker_armed: bool,
    /// Set while the sockets move to another poller: no new requests start.
    is_releasing: bool,
    accept_pause: AcceptPause,
}

/// The result of processing one completion.
enum Processed {
    Nothing,
    Woken,
    Bytes(ConnId, Lease),
}

impl<S: RingSource> Uring<S> {
    fn give_back(&mut self) {
        if let Some(lease) = self.lease.take() {
            self.ring.give_back(lease);
        }
    }

    /// Asks the ring to report when the socket is writable, if the connection waits for that.
    fn watch_writable(&mut self, id: ConnId) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };
        let waits = conn.phase == Phase::Connecting || conn.unsent() > 0;
        if waits && !conn.requests.awaits_writable && !self.is_releasing {
            conn.requests.awaits_writable = true;
            self.ring
                .watch_writable(conn.fd.as_fd(), id.to_bits() | WRITABLE_FLAG);
        }
    }

    /// Sends queued replies, unless the socket is known to be full, or an earlier reply is on its way to it.
    fn flush(&mut self, id: ConnId) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };
        if conn.requests.awaits_writable || conn.requests.is_sending || self.is_releasing {
            return;
        }
        debug_assert_ne!(
            conn.requests.batch, self.batch,
            "the queued try-send must come first"
        );

        match conn.send_queued(self.ring.calls_mut()) {
            Err(fault) => return self.on_send_failed(id, fault),
            Ok(None) => {}
            Ok(Some(_)) if conn.can_finish_closing() => return self.end_connection(id),
            Ok(Some(progress)) => self.sockets.report(progress),
        }
        self.watch_writable(id);
    }

    /// Ends a connection at once: shuts down its socket and cancels its requests.
    fn end_connection(&mut self, id: ConnId) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };
        if conn.phase == Phase::Ended {
            return;
        }

        conn.requests.was_connecting = conn.end();
        // The second call is the `close` that follows when the connection is dropped.
        self.ring.calls_mut().syscalls += 2;
        socket::shut_down(&conn.fd);
        let awaits_writable = conn.requests.awaits_writable;
        let has_memory = conn.requests.is_filling;

        self.stop_receiving(id);
        if awaits_writable {
            self.ring.cancel(id.to_bits() | WRITABLE_FLAG);
        }
        if has_memory {
            self.ring.cancel_held(id.to_bits());
        }
        self.accept_pause.cut_short();
        self.report_end_when_released(id);
    }

    /// Queues the `Closed` event of an ended connection, if the ring has no more requests for it.
    fn report_end_when_released(&mut self, id: ConnId) {
        let batch = self.batch;
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };
        if conn.phase != Phase::Ended || conn.requests.is_end_reported {
            return;
        }

        let requests = &conn.requests;
        let has_requests = requests.is_receiving
            || requests.is_filling
            || requests.is_sending
            || requests.awaits_writable;
        if requests.batch == batch {
            // A non-blocking send in this batch still uses the descriptor: check again after the batch.
            self.after_batch.push(id);
        } else if !has_requests {
            conn.requests.is_end_reported = true;
            let event = conn.last_event(conn.requests.was_connecting);
            self.sockets.report(event);
        }
    }

    fn fail(&mut self, id: ConnId, fault: SystemError) {
        if let Some(conn) = self.sockets.table.get_mut(id) {
            conn.note_fault(fault);
            self.end_connection(id);
        }
    }

    #[cold]
    fn on_send_failed(&mut self, id: ConnId, fault: SystemError) {
        if !self.sockets.outlive_peer(id, fault) {
            self.fail(id, fault);
        }
    }

    /// Ends the gracefully closing connections that have no unsent replies. [`Self::on_sent`] brings back those whose last
    /// reply is still on its way.
    fn finish_closing(&mut self) {
        for id in std::mem::take(&mut self.closing) {
            let conn = self.sockets.table.get(id);
            if conn.is_some_and(|conn| conn.can_finish_closing() && !conn.requests.is_sending) {
                self.end_connection(id);
            }
        }
    }

    /// Submits the queued requests, waits, and collects completions.
    fn submit_and_wait(&mut self, timeout: Option<Micros>) -> Result<(), SystemError> {
        self.ring.wait(timeout)?;
        self.ring.reap(&mut self.done, &mut self.sent)?;
        self.batch += 1;
        let mut sent = std::mem::take(&mut self.sent);
        for sent in sent.drain(..) {
            self.on_sent(sent);
        }
        self.sent = sent;
        for id in std::mem::take(&mut self.after_batch) {
            self.report_end_when_released(id);
            self.flush(id);
        }

        // Output does not wait behind input, which may take several iterations: a replica would fall behind.
        let mut done = std::mem::take(&mut self.done);
        done.retain(|completion| {
            let is_writable = completion.token & WRITABLE_FLAG != 0;
            if is_writable {
                self.on_polled(completion);
            }
            !is_writable
        });
        self.done = done;
        Ok(())
    }

    /// Processes the result of a reported send, or a silent one that has left bytes unsent.
    fn on_sent(&mut self, finished: FinishedSend) {
        let id = ConnId::from_bits(finished.token);
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return self.ring.recycle(finished.reply);
        };

        conn.has_lent_output |= finished.is_lent;
        if conn.phase == Phase::Ended && !finished.reply.is_empty() {
            conn.recall_lent_output();
        }

        // Further replies and the end of the connection wait for a reported send.
        if std::mem::take(&mut conn.requests.is_sending) {
            if conn.phase == Phase::Closing {
                self.closing.push(id);
            }
            if conn.phase == Phase::Ended || conn.unsent() > 0 {
                self.after_batch.push(id);
            }
        }
        if conn.phase == Phase::Ended || finished.reply.is_empty() {
            return self.ring.recycle(finished.reply);
        }

        if let Some(errno) = finished.errno.filter(|errno| !RETRIED.contains(errno)) {
            self.ring.recycle(finished.reply);
            return self.on_send_failed(id, SystemError::new("send", errno));
        }
        conn.output.push_front(finished.reply, finished.sent);
        let progress = match conn.unsent() {
            0 => Event::Drained { conn: id },
            unsent => Event::Stalled { conn: id, unsent },
        };
        self.sockets.report(progress);
        self.watch_writable(id);
    }

    /// Processes a completion of any request but a send.
    fn on_completion(&mut self, done: Completion) -> Processed {
        let name = ConnId::from_bits(done.token);
        match done.outcome {
            _ if name.slot == NO_CONN_SLOT && done.token == WAKER_TOKEN => {
                return self.on_waker(&done);
            }
            outcome if name.slot == NO_CONN_SLOT => {
                self.on_accept(name.generation - 1, outcome, done.has_more);
            }
            Outcome::Bytes(lease) => return self.on_bytes(name, lease, done.has_more),
            Outcome::Result(result) => self.on_receive_end(name, result),
            Outcome::Filled(filled) => self.on_filled(name, *filled),
            Outcome::Accepted(_) => unreachable!("only listeners accept"),
        }
        Processed::Nothing
    }

    fn on_waker(&mut self, done: &Completion) -> Processed {
        self.is_waker_armed &= done.has_more;
        // During a switch to another poller, leave the waker's flag set, so that the new poller sees it.
        if self.is_releasing || matches!(done.outcome, Outcome::Result(result) if result < 0) {
            return Processed::Nothing;
        }
        // The ring reports every write to the eventfd, so there is no need to read the eventfd.
        if self.sockets.waker.take() {
            Processed::Woken
        } else {
            Processed::Nothing
        }
    }

    /// Processes a completion of the wait for a writable socket.
    ///
    /// Some kernels also end that wait if the peer has stopped sending, and would end each further one at once. A multishot
    /// wait reports this only once, so it takes over until the socket has room.
    fn on_polled(&mut self, done: &Completion) {
        let id = ConnId::from_bits(done.token & !WRITABLE_FLAG);
        let is_premature =
            matches!(done.outcome, Outcome::Result(events) if events == i32::from(libc::POLLRDHUP));
        if done.has_more {
            if !is_premature {
                self.ring.cancel(done.token);
            }
            return;
        }

        match self.sockets.table.get(id) {
            Some(conn) if is_premature && conn.phase != Phase::Ended && !self.is_releasing => {
                self.ring
                    .keep_watching_writable(conn.fd.as_fd(), done.token);
            }
            _ => self.on_writable(id),
        }
    }

    /// Processes the end of the wait for a writable socket: finishes its connect, and sends queued replies.
    fn on_writable(&mut self, id: ConnId) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };
        conn.requests.awaits_writable = false;

        match conn.phase {
            Phase::Ended => return self.report_end_when_released(id),
            // The request may have been cancelled for a switch of pollers. The new poller waits again.
            _ if self.is_releasing => return,
            Phase::Connecting => {
                self.ring.count_call();
                if let Err(fault) = self.sockets.finish_connect(id) {
                    return self.fail(id, fault);
                }
                self.receive(id);
            }
            Phase::Open | Phase::EndOfInput | Phase::Closing => {}
        }
        self.flush(id);
    }

    fn arm_waker(&mut self) {
        if !self.is_waker_armed {
            self.is_waker_armed = true;
            let waker = self.sockets.waker();
            self.ring.watch_readable(waker.as_fd(), WAKER_TOKEN);
        }
    }
}

impl<S: RingSource> Switchable for Uring<S> {
    const NAME: &'static str = S::NAME;
    type Sockets = Sockets;

    fn open(options: OpenOptions) -> Result<Self, SystemError> {
        // Let the kernel fire this thread's timers at most 1 nanosecond late.
        process::set_timer_slack(1);
        let ring = features()?.and(options.ring).and(S::FEATURES);
        Ok(Self {
            ring: Ring::open(OpenOptions { ring, ..options })?,
            sockets: Sockets::new()?,
            done: VecDeque::new(),
            round_left: 0,
            sent: Vec::new(),
            lease: None,
            kept: Input::default(),
            batch: 1,
            closing: Vec::new(),
            to_receive: Vec::new(),
            starved: Vec::new(),
            after_batch: Vec::new(),
            reads_ahead: false,
            is_waker_armed: false,
            is_releasing: false,
            accept_pause: AcceptPause::default(),
        })
    }

    fn adopt(&mut self, sockets: Sockets) -> Result<(), SystemError> {
        self.sockets.adopt(sockets, self.is_waker_armed);
        for at in 0..self.sockets.listeners.len() {
            self.arm_listener(at);
        }
        for id in self.sockets.table.ids() {
            self.resume(id);
        }
        self.ring.check()
    }

    fn release(mut self) -> Sockets {
        self.is_releasing = true;
        // Return the receive buffer that the last `Received` event has borrowed.
        self.give_back();
        // Cancel all requests and process their completions. Received bytes stay buffered in their connections, for
        // the next poller.
        let mut result = self.ring.cancel_all();
        while result.is_ok() {
            while let Some(done) = self.done.pop_front() {
                self.on_completion(done);
            }
            let is_drained = self.ring.requests_in_flight() == 0
                && self.ring.is_submitted()
                && self.done.is_empty();
            if is_drained {
                break;
            }
            let timeout = Some(Micros::from_millis(10));
            result = self.submit_and_wait(timeout);
        }

        // Batch numbers start at 1 in each ring, so 0 means "no send in any batch".
        for conn in self.sockets.table.iter_mut() {
            conn.requests.batch = 0;
        }
        self.sockets
    }
}

impl<S: RingSource> Poller for Uring<S> {
    type ListenSocket = ListenSocket;

    fn listen(&mut self, listener: ListenerId, socket: ListenSocket) -> Result<(), SystemError> {
        let at = self.sockets.add_listener(listener, socket);
        self.arm_listener(at);
        Ok(())
    }

    fn unlisten(&mut self, listener: ListenerId) {
        let Some(listen_socket) = self.sockets.remove_listener(listener) else {
            return;
        };
        // Submit now: the accept request may still be queued, and must not reach the kernel after its
        // descriptor was closed.
        self.ring.cancel_accept(listener_token(listener));
        socket::shut_down(&listen_socket.fd);
    }

    fn set_options(&mut self, options: SocketOptions) {
        self.sockets.set_options(options);
    }

    fn connect(&mut self, target: Target<'_>) -> Result<ConnId, SystemError> {
        let fd = socket::connect(target.plain_peer()?, self.sockets.options.source)?;
        self.ring.count_call();
        let id = self.sockets.add_connecting(fd);
        self.resume(id);
        Ok(id)
    }

    fn wait(&mut self, timeout: Option<Micros>) -> Result<(), SystemError> {
        // Return the receive buffer that the last `Received` event has borrowed.
        self.give_back();
        self.ring.grow_pool_for(self.sockets.table.used());
        self.resume_listeners();
        self.arm_waker();
        self.kept = Input::default();
        self.limit_read_ahead();
        let begins_round = self.sockets.begin_iteration(self.round_left > 0);
        if begins_round {
            self.restart_receives();
        }

        if !self.closing.is_empty() {
            // First submit the replies of this iteration, then end their connections.
            self.submit_and_wait(Some(Micros(0)))?;
            self.finish_closing();
        }

        self.ring.check()?;

        // Do not sleep while events or replies are pending.
        let has_work = !self.done.is_empty()
            || !self.after_batch.is_empty()
            || !self.sockets.pending.is_empty();
        let timeout = if has_work { Some(Micros(0)) } else { timeout };
        let mut timeout = self.accept_pause.limit(timeout);
        if timeout.is_none() && self.ring.spare_buffers() > IDLE_BUFFERS_MAX {
            // An I/O thread sleeps without a timeout, and would keep the buffers of its last burst for ever.
            timeout = Some(IDLE_AFTER);
        }
        let completions = self.ring.calls().cqes;
        self.submit_and_wait(timeout)?;
        if begins_round {
            self.round_left = self.done.len();
        }

        // A poller has no clock. But a sleep that ends without a completion shows that the server has time to spare.
        if self.ring.calls().cqes == completions && timeout != Some(Micros(0)) {
            self.ring.free_unused_buffers();
        }
        Ok(())
    }

    fn next(&mut self) -> Option<Event<'_>> {
        // Return the receive buffer that the last `Received` event has borrowed (its lease).
        self.give_back();
        let (conn, lease) = loop {
            match self.sockets.next_pending() {
                Some(Next::Event(event)) => return Some(event),
                // Input that was buffered earlier, for example while reading was paused.
                Some(Next::Input(conn, kept)) => {
                    // Which receive comes next depends on whether this input ends in a large value.
                    if !self.sockets.report_kept_or_end(conn) {
                        self.to_receive.push(conn);
                    }
                    return Some(kept.into_event(conn, &mut self.kept));
                }
                None => {}
            }

            // Input that does not fit into this iteration stays in the pool, which saves a copy.
            let iteration = &self.sockets.iteration;
            let done = self.done.pop_front_if(|done| match &done.outcome {
                Outcome::Bytes(lease) => iteration.has_room(lease.len()),
                _ => !iteration.is_full(),
            })?;
            self.round_left = self.round_left.saturating_sub(1);
            match self.on_completion(done) {
                Processed::Nothing => {}
                Processed::Woken => return Some(Event::Woken),
                Processed::Bytes(id, lease) => break (id, lease),
            }
        };

        let lease = self.lease.insert(lease);
        Some(Event::Received {
            conn,
            bytes: self.ring.bytes(lease),
        })
    }

    fn send(&mut self, id: ConnId, reply: &mut ReplyBuf) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            reply.clear(REPLY_KEPT_BYTES);
            return;
        };

        // `output.push(reply, 0)` queues a reply of which no bytes were sent yet.
        match conn.phase {
            Phase::Ended => reply.clear(REPLY_KEPT_BYTES),
            Phase::Open | Phase::EndOfInput | Phase::Closing
                if conn.unsent() == 0 && !conn.requests.is_sending && !reply.is_empty() =>
            {
                if conn.requests.batch == self.batch {
                    // A socket may have only one non-blocking send in a batch, so this reply waits for the next.
                    conn.output.push(reply, 0);
                    return self.after_batch.push(id);
                }
                match self.ring.try_send(conn.fd.as_fd(), id.to_bits(), reply) {
                    Queued::Silent => conn.requests.batch = self.batch,
                    Queued::Reported => conn.requests.is_sending = true,
                    Queued::No => match conn.send_first(reply, self.ring.calls_mut()) {
                        Ok(()) => self.watch_writable(id),
                        Err(fault) => self.on_send_failed(id, fault),
                    },
                }
            }
            _ => conn.output.push(reply, 0),
        }
    }

    fn unsent(&self, id: ConnId) -> usize {
        self.sockets.table.get(id).map_or(0, Conn::unsent)
    }

    fn fill(&mut self, id: ConnId, buffer: Vec<u8>, wanted: usize) {
        let Some(missing) = self.sockets.begin_fill(id, buffer, wanted) else {
            return;
        };
        if missing >= DIRECT_BYTES {
            self.stop_receiving(id);
        }
        self.receive_rest_of_value(id);
        self.resume_receiving(id);
    }

    fn pause(&mut self, id: ConnId, reading: Reading) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };
        conn.reading = reading;
        match reading {
            Reading::Off => self.stop_receiving(id),
            Reading::On => self.resume_receiving(id),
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
                self.stop_receiving(id);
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
        self.ring.calls().into()
    }

    fn report_counters(&self, counters: &mut Counters) {
        self.ring.source().report_counters(counters);
    }
}

impl<S: RingSource> SystemPoller for Uring<S> {
    fn sockets(&mut self) -> &mut Sockets {
        &mut self.sockets
    }

    fn is_sending(&self, id: ConnId) -> bool {
        let conn = self.sockets.table.get(id);
        conn.is_some_and(|conn| conn.requests.is_sending)
    }

    fn resume(&mut self, id: ConnId) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };
        match conn.phase {
            Phase::Open => self.resume_receiving(id),
            Phase::Closing => self.closing.push(id),
            Phase::Connecting | Phase::EndOfInput | Phase::Ended => {}
        }
        self.watch_writable(id);
    }
}

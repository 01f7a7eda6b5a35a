//! Receives bytes of connections through the ring.
//!
//! A multishot receive takes all that a socket has. If that exceeds a client's share, the rest is buffered, and the client
//! gets single receives of one share until it has calmed down. So a flood stays in the kernel, and is copied only once.
//! Invariant: the buffered input of all clients exceeds [`READ_AHEAD_BYTES_MAX`] only by what the pools held when it
//! got there, and by one share for each client.

use super::{DIRECT_BYTES, Processed, Uring};
use crate::poller::input::Input;
use crate::poller::sockets::{BUSY_RECEIVES, Phase, SMALL_RECEIVE_BYTES};
use crate::sys::ring::{Filled, Lease, Shots};
use crate::sys::ring_source::RingSource;
use crate::sys::{is_interrupted, is_over, socket, would_block};
use dovetail_base::ConnId;
use dovetail_seam::poller::{Event, ITERATION_BYTES, Reading, Share, SystemError};
use std::os::fd::AsFd;

/// While more input of clients is buffered, no client has a multishot receive.
const READ_AHEAD_BYTES_MAX: usize = 2 << 20;

/// A pool with this many buffers can bring the whole share of another server in one iteration.
const SERVER_BUFFERS: usize = Share::Server.bytes().div_ceil(Share::Client.bytes());

fn may_read_ahead() -> bool {
    Input::all_read_ahead() <= READ_AHEAD_BYTES_MAX
}

impl<S: RingSource> Uring<S> {
    /// Starts the next receive request of a connection, unless one is active.
    pub(super) fn receive(&mut self, id: ConnId) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };
        let is_read = conn.phase == Phase::Open && conn.reading == Reading::On;
        let is_busy = conn.requests.is_receiving || conn.requests.is_filling;
        // Buffered input (`has_kept`) must reach the engine before more is received.
        if !is_read || is_busy || conn.has_kept() || conn.is_at_end || self.is_releasing {
            return;
        }

        match &mut conn.fill {
            // The rest of a large value goes straight into the engine's buffer, without a copy.
            Some(fill) if fill.missing() >= DIRECT_BYTES => {
                conn.requests.is_filling = true;
                let step = fill.missing().min(ITERATION_BYTES);
                let buffer = std::mem::take(&mut fill.buffer);
                self.ring.fill(conn.fd.as_fd(), id.to_bits(), buffer, step);
            }
            _ => {
                conn.requests.is_receiving = true;
                let is_client = conn.allowance.share != Share::Server;
                if !is_client {
                    self.ring.grow_pool_for(SERVER_BUFFERS);
                }
                let shots = if std::mem::take(&mut conn.expects_large_value) {
                    Shots::Single(SMALL_RECEIVE_BYTES)
                } else if is_client && (conn.requests.single_receives > 0 || !may_read_ahead()) {
                    Shots::Single(Share::Client.bytes())
                } else {
                    Shots::Multi
                };
                conn.requests.reads_ahead = is_client && shots == Shots::Multi;
                self.reads_ahead |= conn.requests.reads_ahead;
                conn.requests.single_receives = conn.requests.single_receives.saturating_sub(1);
                self.ring.receive(conn.fd.as_fd(), id.to_bits(), shots);
            }
        }
    }

    /// Cancels the connection's request to receive into the shared buffer pool.
    pub(super) fn stop_receiving(&mut self, id: ConnId) {
        if let Some(conn) = self.sockets.table.get_mut(id)
            && conn.requests.is_receiving
            && !conn.requests.is_cancelling
        {
            conn.requests.is_cancelling = true;
            self.ring.cancel(id.to_bits());
        }
    }

    /// Cancels the multishot receives of all clients if too much input is buffered. Each of them could fill the pool again.
    pub(super) fn limit_read_ahead(&mut self) {
        if !self.reads_ahead || may_read_ahead() {
            return;
        }

        self.reads_ahead = false;
        let multishots: Vec<ConnId> = self
            .sockets
            .table
            .iter_mut()
            .filter(|conn| conn.requests.reads_ahead)
            .map(|conn| conn.id)
            .collect();
        for id in multishots {
            self.stop_receiving(id);
        }
    }

    /// Processes bytes that were received into the pool. `lease` is the borrowed buffer, which goes
    /// to the caller or back to the pool. `has_more` says that the receive request stays active.
    pub(super) fn on_bytes(&mut self, id: ConnId, lease: Lease, has_more: bool) -> Processed {
        if !has_more && self.after_receiving(id) {
            self.to_receive.push(id);
        }

        let Some(conn) = self.sockets.table.get_open(id) else {
            self.ring.give_back(lease);
            return Processed::Nothing;
        };
        if lease.len() >= Share::Client.bytes() {
            conn.requests.single_receives = BUSY_RECEIVES;
        }

        let iteration = &mut self.sockets.iteration;
        let is_wanted = conn.reading == Reading::On
            && conn.fill.is_none()
            && !conn.has_kept()
            && !self.is_releasing;
        let left = conn.allowance.left(iteration);
        if !is_wanted || lease.len() > left {
            self.keep(id, &lease);
        } else if !has_more && (Share::Client.bytes()..left).contains(&lease.len()) {
            self.receive_rest_of_share(id, &lease, left);
        } else {
            conn.allowance.spend(iteration, lease.len());
            iteration.add(lease.len());
            if conn.allowance.share == Share::Bulk && lease.len() >= Share::Client.bytes() {
                // After a single receive, the share arrives in one piece.
                self.stop_receiving(id);
            }
            return Processed::Bytes(id, lease);
        }
        self.ring.give_back(lease);
        Processed::Nothing
    }

    /// Buffers a full `lease` and what follows it in the socket, up to `share` bytes in all. A single receive brings only one
    /// buffer of the pool, and the engine would have to copy the requests that its end splits.
    #[cold]
    fn receive_rest_of_share(&mut self, id: ConnId, lease: &Lease, share: usize) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };

        self.ring.count_call();
        let received;
        (conn.undelivered, received) = Input::with_room(share, |buffer| {
            buffer.extend_from_slice(self.ring.bytes(lease));
            socket::recv_behind(conn.fd.as_fd(), buffer, share - lease.len())
        });
        match received {
            Ok(_) => {}
            Err(fault) if would_block(fault) || is_interrupted(fault) => {}
            // The next receive finds the end of the stream, and reports this error.
            Err(fault) => conn.note_fault(fault),
        }
        self.sockets.report_kept(id);
    }

    /// Receives what the socket has of a large value that has just begun. It has usually arrived with its request, and the
    /// ring would bring it only in the next iteration.
    pub(super) fn receive_rest_of_value(&mut self, id: ConnId) {
        let Some(conn) = self.sockets.table.get_open(id) else {
            return;
        };
        conn.requests.single_receives = BUSY_RECEIVES;
        let may_receive = conn.reading == Reading::On
            && !conn.requests.is_receiving
            && !conn.has_kept()
            && !self.sockets.iteration.is_full();
        if !may_receive {
            return;
        }

        self.ring.count_call();
        // The next receive finds the end of the stream, and reports it with this error.
        if let Err(fault) = self.sockets.receive_value(id)
            && !would_block(fault)
            && !is_interrupted(fault)
            && let Some(conn) = self.sockets.table.get_mut(id)
        {
            conn.note_fault(fault);
        }
    }

    /// Copies received bytes that the engine cannot take now: into the large value that it waits for, and the rest into the
    /// connection's buffer.
    fn keep(&mut self, id: ConnId, lease: &Lease) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };
        let bytes = self.ring.bytes(lease);
        let taken = conn.fill.as_mut().map_or(0, |fill| fill.take(bytes));
        if taken < bytes.len() {
            conn.undelivered.extend_from_slice(&bytes[taken..]);
            // A server sends the writes of all its clients. Its bursts must not slow down the clients here.
            if conn.allowance.share != Share::Server {
                conn.undelivered.count_as_read_ahead(bytes.len() - taken);
            }
            conn.requests.single_receives = BUSY_RECEIVES;
            self.stop_receiving(id);
        }

        self.sockets.iteration.add(taken);
        if !self.sockets.report_kept(id) {
            self.sockets.report(Event::Filling { conn: id });
        }
    }

    /// Handles the final completion of a receive into the buffer pool. Returns whether a new receive must be
    /// started.
    fn after_receiving(&mut self, id: ConnId) -> bool {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return false;
        };
        conn.requests.is_receiving = false;
        conn.requests.is_cancelling = false;
        if conn.phase == Phase::Ended {
            self.report_end_when_released(id);
            return false;
        }
        true
    }

    /// Handles a receive into the buffer pool that has completed without bytes.
    pub(super) fn on_receive_end(&mut self, id: ConnId, result: i32) {
        let is_needed = self.after_receiving(id);
        if is_needed && -result == libc::ENOBUFS {
            self.on_pool_empty(id);
        } else if is_needed {
            self.to_receive.push(id);
        }
        match -result {
            0 => self.on_end_of_input(id),
            libc::ENOBUFS | libc::ECANCELED | libc::EAGAIN | libc::EINTR => {}
            errno => self.on_receive_failed(id, errno),
        }
    }

    /// Ends a connection that has failed. If it has buffered input, that is delivered first.
    fn on_receive_failed(&mut self, id: ConnId, errno: i32) {
        let fault = SystemError { op: "recv", errno };
        match self.sockets.table.get_open(id) {
            Some(conn) if conn.has_kept() => {
                conn.note_fault(fault);
                conn.is_at_end = true;
            }
            _ => self.fail(id, fault),
        }
    }

    /// Lets a connection come first in the next round. It gets single receives, because it may be the one that floods.
    fn on_pool_empty(&mut self, id: ConnId) {
        if let Some(conn) = self.sockets.table.get_mut(id) {
            conn.requests.single_receives = BUSY_RECEIVES;
        }
        self.starved.push(id);
    }

    /// Starts new receive requests for the connections whose last one has ended.
    pub(super) fn restart_receives(&mut self) {
        let mut due = std::mem::take(&mut self.starved);
        due.append(&mut self.to_receive);
        for id in due.drain(..) {
            self.receive(id);
        }
        self.starved = due;
    }

    /// Processes the end of the peer's stream. The end is reported after all buffered input of the connection.
    fn on_end_of_input(&mut self, id: ConnId) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };
        // A reset looks like a normal end of input if a send has already consumed its error. So check for one.
        let is_reset = conn.fault.is_some() || (conn.unsent() > 0 && is_over(conn.fd.as_fd()));
        if is_reset && !self.is_releasing {
            return self.on_receive_failed(id, libc::ECONNRESET);
        }
        conn.is_at_end = true;
        if !conn.has_kept() && !self.is_releasing {
            self.sockets.report_end_of_input(id);
        }
    }

    /// Processes the end of a receive into the engine's buffer.
    pub(super) fn on_filled(&mut self, id: ConnId, filled: Filled) {
        let Some(conn) = self.sockets.table.get_mut(id) else {
            return;
        };
        conn.requests.is_filling = false;
        if conn.phase == Phase::Ended {
            self.report_end_when_released(id);
            return;
        }

        let Some(fill) = &mut conn.fill else { return };
        fill.buffer = filled.buffer;
        match filled.errno {
            None if filled.got == 0 => self.on_end_of_input(id),
            None | Some(libc::ECANCELED | libc::EAGAIN | libc::EINTR) => {
                self.sockets.iteration.add(fill.cost(filled.got));
                if !self.sockets.report_kept(id) && filled.got > 0 {
                    self.sockets.report(Event::Filling { conn: id });
                }
                self.to_receive.push(id);
            }
            Some(errno) => self.fail(id, SystemError { op: "recv", errno }),
        }
    }

    /// Reports the connection's buffered input, or else the end of its stream, or else starts a new receive.
    pub(super) fn resume_receiving(&mut self, id: ConnId) {
        if !self.sockets.report_kept_or_end(id) {
            self.receive(id);
        }
    }
}

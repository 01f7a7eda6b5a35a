//! Receives bytes of connections through the ring.

use super::{DIRECT_BYTES, Processed, Uring};
use crate::poller::sockets::{Phase, SMALL_RECEIVE_BYTES};
use crate::sys::is_over;
use crate::sys::ring::{Filled, Lease, Shots};
use dovetail_base::ConnId;
use dovetail_seam::poller::{Reading, SystemError};
use std::os::fd::AsFd;

/// A client that is limited to one receive buffer per iteration gets this many bytes, and stays limited while it fills them.
const FLOOD_BYTES: usize = 16 * 1024;

impl<const MINIMAL: bool> Uring<MINIMAL> {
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
                conn.requests.has_filled = true;
                let buffer = std::mem::take(&mut fill.buffer);
                let missing = fill.missing();
                self.ring
                    .fill(conn.fd.as_fd(), id.to_bits(), buffer, missing);
            }
            _ => {
                conn.requests.is_receiving = true;
                let shots = if std::mem::take(&mut conn.requests.has_filled) {
                    // Another large value is likely to follow, and what this receive brings of it must be copied.
                    Shots::Single(SMALL_RECEIVE_BYTES)
                } else if conn.small_receives > 0 {
                    // This client is limited to one receive per iteration.
                    Shots::Single(FLOOD_BYTES)
                } else {
                    Shots::Multi
                };
                conn.small_receives = conn.small_receives.saturating_sub(1);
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

    /// Processes bytes that were received into the pool. `lease` is the borrowed buffer, which goes
    /// to the caller or back to the pool. `has_more` says that the receive request stays active.
    pub(super) fn on_bytes(&mut self, id: ConnId, lease: Lease, has_more: bool) -> Processed {
        if !has_more && self.after_receiving(id) {
            self.to_receive.push(id);
        }

        let Some(conn) = self.sockets.table.get_mut(id) else {
            self.ring.give_back(lease);
            return Processed::Nothing;
        };
        // A client that is limited to one receive per iteration stays limited while it fills them.
        if conn.small_receives > 0 && lease.len() >= FLOOD_BYTES {
            conn.small_receives = u8::MAX;
        }
        if conn.phase != Phase::Open {
            self.ring.give_back(lease);
            return Processed::Nothing;
        }

        let is_wanted = conn.reading == Reading::On && conn.fill.is_none();
        if is_wanted && !conn.has_kept() && !self.is_releasing {
            return Processed::Bytes(id, lease);
        }

        // Buffer a copy: the bytes are part of a large value, or earlier input still waits, or reading is
        // paused, or this poller is handing its sockets to another one (`is_releasing`).
        conn.undelivered.extend_from_slice(self.ring.bytes(&lease));
        self.ring.give_back(lease);
        if let Some(fill) = &mut conn.fill {
            fill.take_from(&mut conn.undelivered);
        }
        self.sockets.report_kept(id);
        Processed::Nothing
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
            self.share_pool(id);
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

    /// Limits a connection to one receive buffer per iteration for a while. Called when the buffer pool was empty: this
    /// client may be flooding, and its multishot receive would take all buffers again.
    fn share_pool(&mut self, id: ConnId) {
        if let Some(conn) = self.sockets.table.get_mut(id) {
            conn.small_receives = u8::MAX;
        }
        self.starved.push(id);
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
                self.sockets.report_kept(id);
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

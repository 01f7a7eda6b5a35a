//! Accepts clients on the listeners of the ring.

use super::{NO_CONN_SLOT, Uring};
use crate::sys::ring::{Completion, Outcome};
use crate::sys::ring_source::RingSource;
use crate::sys::{Fd, is_out_of_resources, socket};
use dovetail_base::{ConnId, ListenerId};
use dovetail_seam::poller::SystemError;
use std::os::fd::AsFd;

pub(super) fn listener_token(listener: ListenerId) -> u64 {
    // The token has the form of a connection id. Its generation starts at 1, because 0 is the waker's token.
    ConnId {
        slot: NO_CONN_SLOT,
        generation: listener.number + 1,
    }
    .to_bits()
}

impl<S: RingSource> Uring<S> {
    /// Processes a completion of a listener: a new client, or a failure. Unless it `has_more`, the listener needs a
    /// new request.
    pub(super) fn on_accept(&mut self, number: u32, outcome: Outcome, has_more: bool) {
        let Some((index, listener)) = self.sockets.find_listener(number) else {
            // The listener was closed meanwhile: drop the client.
            return;
        };

        match outcome {
            Outcome::Accepted(fd) => {
                self.add_accepted(listener, fd);
                if !has_more && !self.is_releasing {
                    self.accept_waiting(index, listener);
                    self.arm_listener(index);
                }
            }
            // This poller is handing its sockets to another one, and has cancelled its requests.
            Outcome::Result(_) if self.is_releasing => {}
            Outcome::Result(result) => {
                let fault = SystemError::new("accept", -result);
                let is_broken = matches!(fault.errno, libc::EBADF | libc::EINVAL | libc::ENOTSOCK);
                if is_out_of_resources(fault) || is_broken {
                    let failed = &mut self.sockets.listeners[index];
                    let event = self.accept_pause.begin(failed, fault);
                    self.sockets.report(event);
                } else {
                    // This client disconnected before it was accepted.
                    self.arm_listener(index);
                }
            }
            Outcome::Bytes(_) | Outcome::Filled(_) => unreachable!("listeners bring no bytes"),
        }
    }

    /// Accepts further waiting clients, up to the listener's share of this iteration. They become the next completions, so
    /// that each enters the table just before its event, as with the other pollers.
    fn accept_waiting(&mut self, at: usize, listener: ListenerId) {
        let share = self.sockets.options.accepts_per_iteration as usize;
        for position in 0..share.saturating_sub(1) {
            self.ring.count_call();
            // Ignore an error: if it persists, the next accept request of the ring reports it.
            let Ok((fd, _)) = socket::accept(self.sockets.listeners[at].fd.as_fd()) else {
                return;
            };
            let accepted = Completion {
                token: listener_token(listener),
                has_more: true,
                outcome: Outcome::Accepted(fd),
            };
            self.done.insert(position, accepted);
        }
    }

    fn add_accepted(&mut self, listener: ListenerId, fd: Fd) {
        self.ring.count_call();
        // A client that has disconnected already has no address: drop it.
        let Ok(peer) = socket::peer(fd.as_fd()) else {
            return;
        };
        self.ring.count_call();
        let (conn, event) = self.sockets.add_accepted(listener, fd, peer);
        self.sockets.report(event);
        self.receive(conn);
    }

    pub(super) fn arm_listener(&mut self, at: usize) {
        let listen_socket = &mut self.sockets.listeners[at];
        listen_socket.is_paused = false;
        self.ring
            .accept(listen_socket.fd.as_fd(), listener_token(listen_socket.id));
    }

    /// Resumes the paused listeners when their pause is over.
    pub(super) fn resume_listeners(&mut self) {
        if !self.accept_pause.end_if_over() {
            return;
        }
        for at in 0..self.sockets.listeners.len() {
            if self.sockets.listeners[at].is_paused {
                self.arm_listener(at);
            }
        }
    }
}

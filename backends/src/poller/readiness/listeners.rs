//! Accepts clients on listeners that are ready.

use super::{ACCEPT_PAUSE, NO_CONN_SLOT, Readiness, ReadySource};
use crate::sys::epoll::Interest;
use crate::sys::{clock, is_out_of_resources, socket, would_block};
use dovetail_base::{ConnId, ListenerId};
use dovetail_seam::poller::{Event, SystemError};
use std::os::fd::AsFd;

/// Whether an accept error is a failure of the listener itself, not of one client.
fn is_broken(fault: SystemError) -> bool {
    matches!(
        fault.errno,
        libc::EBADF | libc::EINVAL | libc::ENOTSOCK | libc::EOPNOTSUPP
    )
}

pub(super) fn listener_token(listener: ListenerId) -> u64 {
    ConnId {
        slot: NO_CONN_SLOT,
        generation: listener.number,
    }
    .to_bits()
}

impl<S: ReadySource> Readiness<S> {
    /// Accepts the next client of a listener; `None` when none waits or the limit for this turn is reached.
    pub(super) fn accept(&mut self, number: u32) -> Option<Event<'static>> {
        let (at, listener) = self.sockets.find_listener(number)?;
        let left = self
            .accepts_left
            .unwrap_or(self.sockets.options.accepts_per_turn.max(1));
        self.accepts_left = Some(left.checked_sub(1)?);
        loop {
            self.calls.syscalls += 1;
            match socket::accept(self.sockets.listeners[at].fd.as_fd()) {
                Ok((fd, _)) if !S::has_room_for(fd.as_fd()) => {
                    return Some(self.pause_listener(
                        at,
                        SystemError {
                            op: "accept",
                            errno: libc::EMFILE,
                        },
                    ));
                }
                Ok((fd, peer)) => {
                    self.calls.syscalls += 1;
                    let (conn, socket_info) = self.sockets.add_accepted(fd, peer);
                    self.update_interest(conn);
                    return Some(Event::Accepted {
                        conn,
                        listener,
                        socket_info,
                        certificate_users: None,
                    });
                }
                Err(fault) if would_block(fault) => return None,
                Err(fault) if is_out_of_resources(fault) => {
                    return Some(self.pause_listener(at, fault));
                }
                Err(fault) if is_broken(fault) => return Some(self.pause_listener(at, fault)),
                // This client disconnected before it was accepted: try the next one.
                Err(_) => {}
            }
        }
    }

    /// Stops accepting clients on a listener for a while.
    fn pause_listener(&mut self, at: usize, fault: SystemError) -> Event<'static> {
        self.accepts_left = Some(0);
        let listen_socket = &mut self.sockets.listeners[at];
        listen_socket.is_paused = true;
        self.calls.syscalls += 1;
        let token = listener_token(listen_socket.id);
        // The listener was registered, so this cannot fail.
        let _ = self.source.change(
            listen_socket.fd.as_fd(),
            token,
            Interest::READ,
            Interest::NONE,
        );
        self.accept_paused_until = Some(clock::monotonic().plus(ACCEPT_PAUSE));
        Event::AcceptFailed {
            listener: listen_socket.id,
            error: fault,
        }
    }

    /// Resumes the paused listeners when their pause is over.
    pub(super) fn resume_listeners(&mut self) {
        let now = || clock::monotonic();
        if self.accept_paused_until.is_none_or(|until| until > now()) {
            return;
        }
        self.accept_paused_until = None;
        for at in 0..self.sockets.listeners.len() {
            if self.sockets.listeners[at].is_paused && self.arm_listener(at).is_err() {
                // Registering the listener has failed: try again after another pause.
                self.sockets.listeners[at].is_paused = true;
                self.accept_paused_until = Some(now().plus(ACCEPT_PAUSE));
            }
        }
    }

    pub(super) fn arm_listener(&mut self, at: usize) -> Result<(), SystemError> {
        let listen_socket = &mut self.sockets.listeners[at];
        Self::lower_descriptor(&mut listen_socket.fd)?;
        self.calls.syscalls += 1;
        let (fd, token) = (listen_socket.fd.as_fd(), listener_token(listen_socket.id));
        self.source
            .change(fd, token, Interest::NONE, Interest::READ)?;
        listen_socket.is_paused = false;
        Ok(())
    }
}

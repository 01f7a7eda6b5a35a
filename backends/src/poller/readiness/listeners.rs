//! Accepts clients on listeners that are ready.

use super::{NO_CONN_SLOT, Readiness, ReadySource};
use crate::poller::sockets::OpenListener;
use crate::sys::ready::Interest;
use crate::sys::{is_out_of_resources, socket, would_block};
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

fn listener_token(listener: ListenerId) -> u64 {
    ConnId {
        slot: NO_CONN_SLOT,
        generation: listener.number,
    }
    .to_bits()
}

/// Stops watching a listener that is registered. That cannot fail.
pub(super) fn unregister<S: ReadySource>(
    source: &mut S,
    listener: &OpenListener,
    assumed_calls: &mut u64,
) {
    *assumed_calls += S::CALLS_PER_CHANGE;
    let fd = listener.fd.as_fd();
    let token = listener_token(listener.id);
    let _ = source.change(fd, token, Interest::READ, Interest::NONE);
}

impl<S: ReadySource> Readiness<S> {
    /// Accepts the next client of a listener; `None` when none waits or the limit for this iteration is reached.
    pub(super) fn accept(&mut self, number: u32) -> Option<Event<'static>> {
        let (index, listener) = self.sockets.find_listener(number)?;
        let left = self
            .accepts_left
            .unwrap_or(self.sockets.options.accepts_per_iteration.max(1));
        self.accepts_left = Some(left.checked_sub(1)?);

        let fault = loop {
            self.calls.syscalls += 1;
            match socket::accept(self.sockets.listeners[index].fd.as_fd()) {
                // `select` cannot watch descriptors above 1023: treat that as running out of them.
                Ok((fd, _)) if self.source.admit(fd.as_fd()).is_err() => {
                    break SystemError::new("accept", libc::EMFILE);
                }
                Ok((fd, peer)) => {
                    self.calls.syscalls += 1;
                    let (conn, event) = self.sockets.add_accepted(listener, fd, peer);
                    self.update_interest(conn);
                    return Some(event);
                }
                Err(fault) if would_block(fault) => {
                    self.on_exhausted(listener_token(listener), Interest::READ);
                    return None;
                }
                Err(fault) if is_out_of_resources(fault) || is_broken(fault) => break fault,
                // This client disconnected before it was accepted: try the next one.
                Err(_) => {}
            }
        };

        // Accepting cannot work now. Stop watching the listener for a while, or the loop would spin.
        self.accepts_left = Some(0);
        let listener = &mut self.sockets.listeners[index];
        unregister(&mut self.source, listener, &mut self.assumed_source_calls);
        Some(self.accept_pause.begin(listener, fault))
    }

    /// Resumes the paused listeners when their pause is over.
    pub(super) fn resume_listeners(&mut self) {
        if !self.accept_pause.end_if_over() {
            return;
        }
        for at in 0..self.sockets.listeners.len() {
            if self.sockets.listeners[at].is_paused
                && let Err(fault) = self.arm_listener(at)
            {
                // Try again after another pause. The engine has learned of the first failure, which is enough.
                self.accept_pause
                    .begin(&mut self.sockets.listeners[at], fault);
            }
        }
    }

    pub(super) fn arm_listener(&mut self, at: usize) -> Result<(), SystemError> {
        let listen_socket = &mut self.sockets.listeners[at];
        Self::lower_descriptor(&self.source, &mut listen_socket.fd)?;
        self.assumed_source_calls += S::CALLS_PER_CHANGE;
        let fd = listen_socket.fd.as_fd();
        let token = listener_token(listen_socket.id);
        self.source
            .change(fd, token, Interest::NONE, Interest::READ)?;
        listen_socket.is_paused = false;
        Ok(())
    }
}

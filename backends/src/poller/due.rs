//! Asks the kernel which work is due, independently of the poller. The conformance suite uses this to prove a stall.

use super::Sockets;
use super::readiness::wanted;
use super::sockets::Phase;
use crate::sys::poll;
use crate::sys::ready::Interest;
use dovetail_base::{ConnId, ListenerId, Micros};
use dovetail_seam::poller::SystemError;
use std::os::fd::{AsRawFd as _, RawFd};

/// Work that a poller owes its machine, and that it can do without waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// A client waits at a listener.
    Accept(ListenerId),
    /// An attempt to connect has ended.
    Connect(ConnId),
    /// A connection that is not paused has input, or has reached the end of its stream.
    Receive(ConnId),
    /// A connection has unsent replies, and room for some of them.
    Send(ConnId),
    /// The waker was woken.
    Wake,
}

impl Sockets {
    /// The work that is due now. This scans all sockets, so it is too slow for an event loop.
    ///
    /// # Errors
    /// Those of poll(2).
    pub fn due(&self) -> Result<Vec<Due>, SystemError> {
        let (awaited, mut entries): (Vec<_>, Vec<_>) = self
            .awaited()
            .into_iter()
            .map(|(work, fd, interest)| (work, poll::Entry::new(fd, interest)))
            .unzip();
        poll::wait(&mut entries, Some(Micros(0)))?;

        Ok(awaited
            .into_iter()
            .zip(entries)
            .filter_map(|(work, entry)| entry.is_ready().then_some(work))
            .chain(self.waker.is_woken().then_some(Due::Wake))
            .collect())
    }

    /// The work that becomes due when a descriptor is ready.
    fn awaited(&self) -> Vec<(Due, RawFd, Interest)> {
        let mut awaited = Vec::new();
        for listener in self.listeners.iter().filter(|listener| !listener.is_paused) {
            let fd = listener.fd.as_raw_fd();
            awaited.push((Due::Accept(listener.id), fd, Interest::READ));
        }

        let ids = self.table.ids();
        for conn in ids.into_iter().filter_map(|id| self.table.get(id)) {
            let (fd, wanted) = (conn.fd.as_raw_fd(), wanted(conn));
            if wanted.read {
                awaited.push((Due::Receive(conn.id), fd, Interest::READ));
            }
            if conn.phase == Phase::Connecting {
                awaited.push((Due::Connect(conn.id), fd, Interest::WRITE));
            } else if wanted.write {
                awaited.push((Due::Send(conn.id), fd, Interest::WRITE));
            }
        }
        awaited
    }
}

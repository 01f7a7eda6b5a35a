//! Makes edge-triggered and one-shot sources look level-triggered to the rest of the poller.
//!
//! The poller leaves a socket when it has had its share, and expects the next wait to report it again. These sources do not
//! do that by themselves, so `Readiness::reported` keeps what they have reported.

use super::{NO_CONN_SLOT, Readiness, ReadySource, WAKER_TOKEN};
use crate::poller::Sockets;
use crate::sys::ready::{Interest, Ready};
use dovetail_base::{ConnId, Micros};
use dovetail_seam::poller::SystemError;
use std::os::fd::{AsFd, BorrowedFd};

/// When a [`ReadySource`] reports a descriptor.
///
/// Every source reports an event that has already occurred when [`ReadySource::change`] begins to watch for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// In every wait, as long as the descriptor is ready.
    Level,
    /// Whenever more input or more room arrives, as with `EPOLLET`. The poller remembers the descriptor until it has nothing
    /// more to give or take, and does not sleep meanwhile.
    Edge,
    /// Once after each [`ReadySource::change`], as with `EPOLLONESHOT`. Before the next wait, the poller arms the descriptor
    /// again by a change from its interest to the same one.
    OneShot,
}

impl<S: ReadySource> Readiness<S> {
    /// Fills `ready` with the new events of an edge-triggered source, and with earlier ones that are not used up.
    pub(super) fn wait_for_edges(&mut self, timeout: Option<Micros>) -> Result<(), SystemError> {
        self.reported.retain(|&token, can| {
            let wanted = watched(&self.sockets, token).map_or(Interest::NONE, |(_, wanted)| wanted);
            can.read &= wanted.read;
            can.write &= wanted.write;
            *can != Interest::NONE
        });

        let has_work = !self.reported.is_empty();
        self.wait_for_source(if has_work { Some(Micros(0)) } else { timeout })?;
        self.remember_ready();

        let reported = self.reported.iter();
        self.ready.clear();
        self.ready
            .extend(reported.map(|(&token, &can)| Ready { token, can }));
        Ok(())
    }

    /// Arms the descriptors that a one-shot source has reported, and waits.
    pub(super) fn arm_and_wait(&mut self, timeout: Option<Micros>) -> Result<(), SystemError> {
        while let Some((token, _)) = self.reported.pop_first() {
            let Some((fd, wanted)) = watched(&self.sockets, token) else {
                continue;
            };
            self.assumed_source_calls += S::CALLS_PER_CHANGE;
            let id = ConnId::from_bits(token);
            match self.source.change(fd, token, wanted, wanted) {
                Err(fault) if id.slot != NO_CONN_SLOT => self.fail(id, fault),
                other => other?,
            }
        }

        // A connection that could not be armed has an event now.
        self.wait_for_source(self.timeout(timeout))?;
        self.remember_ready();
        Ok(())
    }

    fn remember_ready(&mut self) {
        for &Ready { token, can } in &self.ready {
            // The source reports each wake of such a waker without any help.
            if token == WAKER_TOKEN && self.is_waker_unread {
                continue;
            }
            let known = self.reported.entry(token).or_default();
            known.read |= can.read;
            known.write |= can.write;
        }
    }

    /// Notes that a descriptor has no more input or no more room, so that only a new edge makes it ready again.
    #[inline]
    pub(super) fn on_exhausted(&mut self, token: u64, what: Interest) {
        if S::TRIGGER == Trigger::Edge
            && let Some(can) = self.reported.get_mut(&token)
        {
            can.read &= !what.read;
            can.write &= !what.write;
        }
    }

    /// Notes that a receive has got less than it asked for. Returns whether the connection needs another one.
    #[inline]
    pub(super) fn on_short_receive(&mut self, id: ConnId) -> bool {
        let token = id.to_bits();
        // What the receive has left causes no further edge if it has arrived together with these bytes.
        if S::TRIGGER == Trigger::Edge && self.source.may_stop_early(token) {
            return true;
        }
        self.on_exhausted(token, Interest::READ);
        false
    }

    /// Notes that a connection's interest has changed, which also arms it.
    #[inline]
    pub(super) fn on_changed(&mut self, id: ConnId) {
        if S::TRIGGER == Trigger::OneShot {
            self.reported.remove(&id.to_bits());
        }
    }
}

/// The descriptor of a token and the events that it is registered for, unless it is no longer registered.
fn watched(sockets: &Sockets, token: u64) -> Option<(BorrowedFd<'_>, Interest)> {
    if token == WAKER_TOKEN {
        return Some((sockets.waker.as_fd(), Interest::READ));
    }

    let id = ConnId::from_bits(token);
    if id.slot == NO_CONN_SLOT {
        let (index, _) = sockets.find_listener(id.generation)?;
        let listener = &sockets.listeners[index];
        return (!listener.is_paused).then(|| (listener.fd.as_fd(), Interest::READ));
    }

    let conn = sockets.table.get(id)?;
    (conn.registered != Interest::NONE).then(|| (conn.fd.as_fd(), conn.registered))
}

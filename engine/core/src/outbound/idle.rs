//! The pool of idle outbound connections, which a feature has finished using. They stay open for some seconds, because the
//! next request for the same server often follows soon.

use super::{ConnectionEvent, close_connection};
use crate::NEVER;
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_seam::machine::ConnectTicket;
use dovetail_seam::poller::Close;

/// How long a connection stays open without use.
const IDLE_MAX: Micros = Micros::from_secs(10);

#[derive(Debug)]
struct IdleConnection<Setup> {
    ticket: ConnectTicket,
    setup: Setup,
    closes_at: Micros,
}

/// The idle connections, the least recently used one first. `Setup` tells which ones can replace each other: it has
/// the server and the login.
#[derive(Debug)]
pub(crate) struct IdleConnections<Setup>(Vec<IdleConnection<Setup>>);

impl<Setup> Default for IdleConnections<Setup> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<Setup: PartialEq> IdleConnections<Setup> {
    /// Takes out the connection with this setup that was used last.
    pub(crate) fn reuse(&mut self, setup: &Setup) -> Option<ConnectTicket> {
        let index = self.0.iter().rposition(|idle| idle.setup == *setup)?;
        Some(self.0.remove(index).ticket)
    }

    /// Stores a connection on which all requests have their replies.
    pub(crate) fn put_aside(&mut self, now: Micros, ticket: ConnectTicket, setup: Setup) {
        self.0.push(IdleConnection {
            ticket,
            setup,
            closes_at: now.plus(IDLE_MAX),
        });
    }

    /// Gives up an idle connection on which the server has sent something unasked, or which it has closed.
    pub(crate) fn on_idle_event(
        &mut self,
        server: &mut ServerState,
        ticket: ConnectTicket,
        event: &ConnectionEvent<'_>,
    ) {
        if !matches!(event, ConnectionEvent::Drained) {
            self.0.retain(|idle| idle.ticket != ticket);
            close_connection(server, ticket, Close::Now);
        }
    }

    /// Closes the connections that were idle for too long, and the oldest ones if there are more than `most`.
    pub(crate) fn close_overdue(&mut self, server: &mut ServerState, most: usize) {
        while self.deadline() <= server.now.monotonic || self.0.len() > most {
            close_connection(server, self.0.remove(0).ticket, Close::Graceful);
        }
    }

    /// When the oldest idle connection must be closed.
    pub(crate) fn deadline(&self) -> Micros {
        self.0.first().map_or(NEVER, |idle| idle.closes_at)
    }

    /// The number of connections.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

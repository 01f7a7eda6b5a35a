//! Passes on the events of connections that the engine opens to other servers, for replication and MIGRATE.
//!
//! Invariant: `Ended` is the last event of a connection. A connection that the engine itself has closed
//! has no further events, not even `Ended`.

use super::Engine;
use dovetail_base::{ConnId, Now};
use dovetail_seam::machine::{Action, ConnectTicket, Outbox};
use dovetail_seam::poller::{Close, SystemError};

/// What a connection is for. Decides which function gets its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// MIGRATE.
    Migration,
    /// Replication from this server's primary.
    Primary,
    /// Hash slots that this node gives to another one.
    SlotTarget,
    /// The request to another node to give its hash slots to this one.
    SlotOwner,
}

/// An event of a connection.
#[derive(Debug)]
pub(super) enum ConnectionEvent<'a> {
    /// The connection is open.
    Open,
    /// These bytes were received.
    Received(&'a [u8]),
    /// All output that could not be sent at once has been sent.
    Drained,
    /// The connection was closed or could not be opened; with the error, if there was one.
    Ended(Option<SystemError>),
}

impl Engine {
    /// A connection is open now, or could not be opened.
    pub(super) fn on_outbound_connected(
        &mut self,
        now: Now,
        conn: ConnId,
        result: Result<(), SystemError>,
        out: &mut Outbox,
    ) {
        if result.is_err() {
            self.on_outbound_closed(now, conn, result, out);
        } else if let Some((ticket, &mut purpose)) = self.outbound.on_open(conn) {
            self.dispatch(now, purpose, ticket, ConnectionEvent::Open, out);
        }
    }

    /// Bytes were received that are not from a client.
    pub(super) fn on_outbound_received(
        &mut self,
        now: Now,
        conn: ConnId,
        bytes: &[u8],
        out: &mut Outbox,
    ) {
        if let Some(ticket) = self.outbound.ticket_of(conn)
            && let Some(&purpose) = self.outbound.get(ticket)
        {
            self.dispatch(now, purpose, ticket, ConnectionEvent::Received(bytes), out);
        }
    }

    /// The poller reports how many bytes of the output are not sent yet.
    pub(super) fn on_outbound_unsent(
        &mut self,
        now: Now,
        conn: ConnId,
        unsent: usize,
        out: &mut Outbox,
    ) {
        if let Some((ticket, &mut purpose)) = self.outbound.on_unsent(conn, unsent)
            && unsent == 0
        {
            self.dispatch(now, purpose, ticket, ConnectionEvent::Drained, out);
        }
    }

    /// The other server will send nothing more: closes the connection.
    pub(super) fn on_outbound_finished(&self, conn: ConnId, out: &mut Outbox) {
        if self.outbound.ticket_of(conn).is_some() {
            out.actions.push(Action::Close(conn, Close::Graceful));
        }
    }

    /// A connection was closed.
    pub(super) fn on_outbound_closed(
        &mut self,
        now: Now,
        conn: ConnId,
        result: Result<(), SystemError>,
        out: &mut Outbox,
    ) {
        if let Some((ticket, purpose)) = self.outbound.on_closed(conn) {
            let event = ConnectionEvent::Ended(result.err());
            self.dispatch(now, purpose, ticket, event, out);
        }
    }

    /// Reports connections that could not be opened, and closes those that are not wanted any more.
    pub(super) fn report_failed_connects(&mut self, now: Now, out: &mut Outbox) {
        if !self.outbound.has_work() {
            return;
        }
        self.outbound.close_unwanted(&mut out.actions);
        while let Some((ticket, purpose, error)) = self.outbound.next_failed() {
            let event = ConnectionEvent::Ended(Some(error));
            self.dispatch(now, purpose, ticket, event, out);
        }
    }

    fn dispatch(
        &mut self,
        now: Now,
        purpose: Purpose,
        ticket: ConnectTicket,
        event: ConnectionEvent<'_>,
        out: &mut Outbox,
    ) {
        match purpose {
            Purpose::Migration => self.on_migration_event(now, ticket, event, out),
            Purpose::Primary => self.on_primary_event(now, ticket, event, out),
            Purpose::SlotTarget => self.on_slot_target_event(now, ticket, event),
            Purpose::SlotOwner => self.on_slot_owner_event(now, ticket, event),
        }
    }
}

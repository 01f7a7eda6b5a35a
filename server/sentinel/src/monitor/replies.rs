//! Dispatches the events on the connections to servers and other sentinels.

use super::Monitor;
use crate::connections::{Arrival, PendingRequest};
use crate::failover::FollowUp;
use crate::ids::{NodeId, PeerId};
use dovetail_base::ConnId;
use dovetail_resp::Value;
use dovetail_seam::log_event;
use dovetail_seam::machine::ConnectTicket;
use dovetail_seam::poller::Event;

impl Monitor {
    /// Handles an event if it concerns a connection that this sentinel has opened. Returns any other event.
    pub(crate) fn filter_event<'e>(&mut self, event: Event<'e>) -> Option<Event<'e>> {
        let connections = &mut self.state.connections;
        let ticket = match &event {
            Event::Connected { conn, .. }
            | Event::Received { conn, .. }
            | Event::EndOfInput { conn }
            | Event::Closed { conn, .. }
            | Event::Stalled { conn, .. }
            | Event::OutputLost { conn }
            | Event::Drained { conn } => connections.outbound.ticket_of(*conn),
            _ => None,
        };

        match (event, ticket) {
            (Event::Connected { conn, result }, _) => match result {
                Ok(()) => self.on_connected(conn),
                Err(_) => drop(connections.outbound.on_closed(conn)),
            },
            (event, None) => return Some(event),
            (Event::Received { bytes, .. }, Some(ticket)) => self.on_received(ticket, bytes),
            (Event::EndOfInput { .. }, ticket) => connections.close_now(ticket),
            (Event::Closed { conn, .. }, _) => drop(connections.outbound.on_closed(conn)),
            // Events about unsent output need no handling: the limit on pending commands keeps that output small.
            _ => {}
        }
        None
    }

    fn on_connected(&mut self, conn: ConnId) {
        let now = self.state.time();
        match self.state.connections.note_open(conn, now) {
            Some((NodeId::Server(id, server), kind)) => {
                let (watched, _, state) = self.parts(id);
                watched.on_connected_to(server, kind, state);
            }
            Some((NodeId::Peer(peer), kind)) => {
                let periods = self.periods_of(peer);
                if let Some(node) = self.peers.node_of(peer) {
                    node.greet(kind, periods, &mut self.state);
                }
            }
            None => {}
        }
    }

    /// Handles every complete reply and message in the bytes that a node has sent.
    fn on_received(&mut self, ticket: ConnectTicket, bytes: &[u8]) {
        let now = self.state.time();
        self.state.connections.on_bytes(ticket, bytes, now);
        loop {
            match self.state.connections.next_arrival(ticket) {
                Ok(Some(arrival)) => self.on_arrival(arrival),
                Ok(None) => return,
                Err(why) => {
                    let line = format!("Closing a connection to an instance: {why}");
                    self.state.host.log(log_event::INSTANCE_LINK_FAILED, &line);
                    return self.state.connections.close_now(Some(ticket));
                }
            }
        }
    }

    /// Handles a value that a node has sent: a pub/sub message, or the reply to a request.
    fn on_arrival(&mut self, arrival: Arrival) {
        let Some(request) = arrival.request else {
            // Only a server has checked the login of the publisher.
            if matches!(arrival.from, NodeId::Server(..)) {
                self.on_message(&arrival.value);
            }
            return;
        };
        let (id, server) = match arrival.from {
            NodeId::Server(id, server) => (id, server),
            NodeId::Peer(peer) => {
                self.on_peer_reply(peer, request, &arrival.value);
                return;
            }
        };

        let (watched, _, state) = self.parts(id);
        match watched.on_server_reply(server, request, arrival.value, state) {
            FollowUp::Nothing => return,
            FollowUp::Review => {}
            FollowUp::SavePromotion => {
                self.save_state();
                let (watched, peers, state) = self.parts(id);
                watched.announce_promotion(peers, state);
            }
        }
        self.to_review.insert(id);
    }

    fn on_peer_reply(&mut self, peer: PeerId, request: PendingRequest, value: &Value) {
        let state = &mut self.state;
        match (request, self.peers.node_of(peer)) {
            (PendingRequest::Ping, Some(node)) => _ = node.on_pong(value, state),
            (PendingRequest::Auth, Some(node)) => node.log_refusal(value, state),
            (PendingRequest::ClaimedEpoch(id), _) => self.on_claimed_epoch(id, peer, value),
            (PendingRequest::ClaimedAddress(id), _) => self.on_claimed_address(id, peer, value),
            (PendingRequest::DownReport(id), _) => {
                // A client may have removed the primary since the request was sent.
                if let Some(watched) = self.primaries.get_mut(&id)
                    && watched
                        .election
                        .on_down_report(peer, value, &self.peers, state)
                {
                    self.to_review.insert(id);
                }
            }
            _ => {}
        }
    }

    /// Handles a pub/sub message from a watched server. Ignores other values, such as the reply to SUBSCRIBE.
    fn on_message(&mut self, value: &Value) {
        if let Value::Array(argv) | Value::Push(argv) = value
            && let [Value::Bulk(kind), Value::Bulk(_), Value::Bulk(text)] = &argv[..]
            && kind == b"message"
            && let Some((id, hello)) = self.read_hello(text)
        {
            self.apply_hello(id, &hello);
        }
    }
}

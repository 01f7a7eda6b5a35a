//! Routes each event of the poller to the feature that it is for.

use crate::Engine;
use crate::client::{
    Origin, SessionFlags, on_accept_failed, on_accepted, on_drained, on_end_of_input, on_filling,
    on_output_lost, on_stalled, refuse_public_node, remove_client,
};
use crate::cluster::{is_for_bus, pass_to_bus};
use crate::outbound::{ConnectionEvent, Purpose, outbound_event};
use crate::persistence::feed_snapshot;
use crate::process::use_poller;
use crate::replication::{forget_replica, is_stream_of_primary, on_inquiry_event, on_member_event};
use crate::shutdown::handle_signals;
use dovetail_base::{ConnId, ListenerPurpose};
use dovetail_seam::machine::{Action, ConnectTicket};
use dovetail_seam::poller::{CertificateUsers, Close, Event, SocketInfo};

impl Engine {
    /// Prepares the engine when an event loop starts: at startup, and again after a switch to another poller.
    pub(crate) fn on_start(&mut self, poller: &'static str) {
        let server = &mut self.server;
        let is_first = server.stats.poller().is_empty();
        use_poller(&mut server.ctx(), poller);
        if !is_first {
            return;
        }
        let facts = server.host.process_stats();
        server.stats.start(server.now, facts.used_memory);
        server
            .replication
            .set_available_memory(facts.available_memory);
        server.keyspace.set_now(server.now);
        server.host.check_io_threads(&server.config);
        if let Some(loaded) = self.loader.begin_loading(server) {
            self.replicator.on_loaded(server, loaded);
        }
    }

    /// Handles an event of the poller or of a link.
    pub(crate) fn handle_event(&mut self, event: Event<'_>) {
        let server = &mut self.server;
        if is_for_bus(server, &event) {
            server.dormant_steps.wake();
            if let Event::Accepted {
                conn, socket_info, ..
            } = &event
                && refuse_public_node(server, *conn, socket_info)
            {
                return;
            }
            return pass_to_bus(server, event);
        }

        // Check whether the process was frozen, as by SIGSTOP, before any write is accepted. A
        // suspended script must keep seeing the same time.
        self.replicator.detect_stall(server);
        if !server.is_unit_suspended() {
            feed_snapshot(server);
            server.keyspace.set_now(server.now);
        }

        if let Event::Received { conn, bytes } = event {
            match self.requests.on_received(server, conn, bytes) {
                Origin::Client => return,
                Origin::SlotPeer => self.node.on_slot_peer_received(server, conn, bytes),
                Origin::Other if is_stream_of_primary(server, conn) => {
                    server.dormant_steps.note_received_changes();
                    return self.pass_on(&Event::Received { conn, bytes });
                }
                Origin::Other => self.pass_on(&Event::Received { conn, bytes }),
            }
            return self.server.dormant_steps.wake();
        }
        if !matches!(event, Event::Filling { .. } | Event::Filled { .. }) {
            server.dormant_steps.wake();
        }

        // Collected requests arrived before this event, so they run first.
        self.requests.run_cross_client_batch(server);
        match event {
            Event::Filling { conn } => return on_filling(&mut server.clients, server.now, conn),
            Event::Filled { conn, buffer } => return self.requests.on_filled(server, conn, buffer),
            Event::Accepted {
                conn,
                listener,
                socket_info,
                certificate_users,
            } => {
                return self.on_accepted(
                    conn,
                    listener.purpose,
                    *socket_info,
                    certificate_users.as_deref(),
                );
            }
            Event::AcceptFailed { error, .. } => return on_accept_failed(&mut *server.host, error),
            Event::Woken => return handle_signals(server),
            Event::EndOfInput { conn } => on_end_of_input(server, conn),
            Event::Stalled { conn, unsent } => on_stalled(server, conn, unsent),
            Event::Drained { conn } => on_drained(&mut server.clients, server.now, conn),
            Event::OutputLost { conn } => on_output_lost(&mut server.clients, conn),
            Event::Closed { conn, .. } => self.on_closed(conn),
            Event::Connected { .. } | Event::Received { .. } => {}
        }

        self.pass_on(&event);
    }

    /// Gives a new connection to the feature that its listener is for.
    fn on_accepted(
        &mut self,
        conn: ConnId,
        purpose: ListenerPurpose,
        socket_info: SocketInfo,
        users: Option<&CertificateUsers>,
    ) {
        let server = &mut self.server;
        match purpose {
            ListenerPurpose::Clients | ListenerPurpose::TlsClients => {
                on_accepted(server, conn, socket_info, purpose.uses_tls(), users);
            }
            ListenerPurpose::Monitoring => {
                self.http_clients.on_accepted(server, conn, &socket_info)
            }
            // Reached only if this server has no cluster bus: otherwise `is_for_bus` has routed the event to it.
            ListenerPurpose::ClusterBus | ListenerPurpose::TlsClusterBus => {
                server.out.actions.push(Action::Close(conn, Close::Now));
            }
        }
    }

    /// Tells all features that a client has disconnected, so that they forget it.
    pub(crate) fn on_closed(&mut self, conn: ConnId) {
        let server = &mut self.server;
        let Some(flags) = remove_client(server, conn) else {
            return;
        };
        if !server.replication.replicas().is_empty() {
            forget_replica(server, conn);
        }
        if flags.intersects(SessionFlags::SLOT_PEER) {
            self.node.on_slot_peer_closed(server, conn);
        }
    }

    /// Passes on an event that may concern an HTTP client, or a connection to another server.
    fn pass_on(&mut self, event: &Event<'_>) {
        self.http_clients.on_event(&mut self.server, event);
        if let Some((purpose, ticket, event)) = outbound_event(&mut self.server, event) {
            self.on_outbound_event(purpose, ticket, event);
        }
    }

    /// Reports connections that could not be opened, and closes those that are not wanted any more.
    #[inline]
    pub(crate) fn report_failed_connects(&mut self) {
        if !self.server.outbound.has_work() {
            return;
        }
        self.server
            .outbound
            .close_unwanted(&mut self.server.out.actions);
        while let Some((ticket, failed, error)) = self.server.outbound.next_failed() {
            let event = ConnectionEvent::Ended(Some(error.to_string()));
            self.on_outbound_event(failed.purpose(), ticket, event);
        }
    }

    fn on_outbound_event(
        &mut self,
        purpose: Purpose,
        ticket: ConnectTicket,
        event: ConnectionEvent<'_>,
    ) {
        let server = &mut self.server;
        match purpose {
            Purpose::Migration => self.migrator.on_event(server, ticket, event),
            Purpose::Primary => self
                .replicator
                .on_event(server, &mut self.loader, ticket, event),
            Purpose::Member => on_member_event(server, ticket, event),
            Purpose::Inquiry => on_inquiry_event(server, ticket, &event),
            Purpose::Fanout => self.fanouts.on_event(server, ticket, &event),
            Purpose::Admission => self.node.on_admission_event(server, ticket, event),
            Purpose::SlotMigration => self.node.on_event(server, ticket, event),
        }
    }

    /// Handles the events of all links, before the other work at the end of an iteration.
    pub(crate) fn serve_links(&mut self) {
        if !self.links.begin_iteration(&mut self.server) {
            return;
        }
        for conn in self.links.close_requested() {
            self.handle_event(Event::Closed {
                conn,
                result: Ok(()),
            });
        }

        self.links.accept_new(&mut self.server);
        while let Some((conn, input)) = self.links.next_input() {
            match input {
                Some(mut bytes) => self.handle_event(Event::Received {
                    conn,
                    bytes: &mut bytes,
                }),
                None => self.handle_event(Event::Drained { conn }),
            }
        }

        while let Some(event) = self.links.next_unsent() {
            self.handle_event(event);
        }
    }
}

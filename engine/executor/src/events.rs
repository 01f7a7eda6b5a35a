//! Gives each event to the part that it is for.

use crate::Engine;
use crate::cluster::{is_for_bus, on_slot_source_closed};
use crate::connections::{
    Origin, on_accept_failed, on_drained, on_end_of_input, on_stalled, remove_client,
};
use crate::outbound::{ConnectionEvent, Purpose, outbound_event};
use crate::replication::forget_replica;
use dovetail_base::{ConnId, ListenerPurpose};
use dovetail_connections::SessionFlags;
use dovetail_seam::log_event;
use dovetail_seam::machine::{Action, ConnectTicket, Machine as _};
use dovetail_seam::poller::{CertificateUsers, Close, Event, SocketInfo};

impl Engine {
    /// Prepares the engine when an event loop starts: at startup, and again after a switch to another poller.
    pub(crate) fn on_start(&mut self, poller: &'static str) {
        let world = &mut self.world;
        let before = std::mem::replace(&mut world.observed.stats.poller, poller);
        let options = world.host.socket_options(&world.config);
        world.out.actions.push(Action::Options(options));
        let most = world.host.max_connections(poller);
        world.clients.supported = most;
        let wanted = world.config.limits.maxclients as usize;
        if most < wanted {
            let line =
                format!("The poller {poller} supports only {most} clients; maxclients is {wanted}");
            world.host.log(log_event::POLLER_LIMIT, &line);
        }
        if before.is_empty() {
            world.observed.stats.started = world.now.monotonic;
            world.observed.stats.started_unix_secs = world.now.unix_secs();
            let facts = world.host.process_stats();
            world.observed.stats.startup_memory = facts.used_memory;
            world.replication.available_memory = facts.available_memory;
            world.keyspace.set_now(world.now);
            world.host.check_io_threads(&world.config);
            if let Some(loaded) = self.loader.begin_loading(world) {
                self.replicator.on_loaded(world, loaded);
            }
        } else if before != poller {
            let line = format!("Now using the poller {poller}");
            world.host.log(log_event::POLLER_CHOSEN, &line);
        }
    }

    /// Handles an event of the poller or of a link.
    pub(crate) fn handle_event(&mut self, event: Event<'_>) {
        let world = &mut self.world;
        if is_for_bus(world, &event) {
            if let Some(bus) = &mut world.cluster {
                bus.on_event(world.now, event, &mut world.out);
            }
            return;
        }
        self.replicator.detect_stall(world);
        if world.scripts.busy.is_none() {
            world.keyspace.set_now(world.now);
        }
        if let Event::Received { conn, bytes } = event {
            return match self.requests.on_received(world, conn, bytes) {
                Origin::Client => {}
                Origin::SlotSource => self.node.on_slot_source_received(world, conn, bytes),
                Origin::Other => self.pass_on(&Event::Received { conn, bytes }),
            };
        }
        self.requests.run_coalesced(world);
        match event {
            Event::Filled { conn, buffer } => return self.requests.on_filled(world, conn, buffer),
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
            Event::AcceptFailed { error, .. } => return on_accept_failed(world, error),
            Event::Woken => return self.signals.on_woken(world),
            Event::EndOfInput { conn } => on_end_of_input(world, conn),
            Event::Stalled { conn, unsent } => on_stalled(world, conn, unsent),
            Event::Drained { conn } => on_drained(world, conn),
            Event::Closed { conn, .. } => self.on_closed(conn),
            Event::Connected { .. } | Event::Received { .. } => {}
        }
        self.pass_on(&event);
    }

    fn on_accepted(
        &mut self,
        conn: ConnId,
        purpose: ListenerPurpose,
        socket_info: SocketInfo,
        users: Option<&CertificateUsers>,
    ) {
        let world = &mut self.world;
        match purpose {
            ListenerPurpose::Clients | ListenerPurpose::TlsClients => {
                self.acceptor
                    .on_accepted(world, conn, socket_info, purpose.uses_tls(), users);
            }
            ListenerPurpose::Monitoring => self.visitors.on_accepted(world, conn, &socket_info),
            // Reached only if this server has no cluster bus: otherwise `is_for_bus` has routed the event to it.
            ListenerPurpose::ClusterBus | ListenerPurpose::TlsClusterBus => {
                world.out.actions.push(Action::Close(conn, Close::Now));
            }
        }
    }

    /// Tells all parts that a client has disconnected, so that they forget it.
    pub(crate) fn on_closed(&mut self, conn: ConnId) {
        let world = &mut self.world;
        let Some(flags) = remove_client(world, conn) else {
            return;
        };
        if !world.replication.replicas.is_empty() {
            forget_replica(world, conn);
        }
        if flags.intersects(SessionFlags::SLOT_SOURCE) {
            on_slot_source_closed(world, conn);
        }
    }

    /// Passes on an event that may concern a visitor, or a connection to another server.
    fn pass_on(&mut self, event: &Event<'_>) {
        self.visitors.on_event(&mut self.world, event);
        if let Some((purpose, ticket, event)) = outbound_event(&mut self.world, event) {
            self.on_outbound_event(purpose, ticket, event);
        }
    }

    /// Reports connections that could not be opened, and closes those that are not wanted any more.
    pub(crate) fn report_failed_connects(&mut self) {
        if !self.world.outbound.has_work() {
            return;
        }
        self.world
            .outbound
            .close_unwanted(&mut self.world.out.actions);
        while let Some((ticket, failed, error)) = self.world.outbound.next_failed() {
            let event = ConnectionEvent::Ended(Some(error.to_string()));
            self.on_outbound_event(failed.purpose, ticket, event);
        }
    }

    fn on_outbound_event(
        &mut self,
        purpose: Purpose,
        ticket: ConnectTicket,
        event: ConnectionEvent<'_>,
    ) {
        let world = &mut self.world;
        match purpose {
            Purpose::Migration => self.migrator.on_event(world, ticket, event),
            Purpose::Primary => self
                .replicator
                .on_event(world, &mut self.loader, ticket, event),
            Purpose::Inquiry => self.inquiries.on_event(world, ticket, &event),
            Purpose::SlotMove => self.node.on_event(world, ticket, event),
        }
    }

    /// Handles the events of all links, before the other work at the end of a turn.
    pub(crate) fn serve_links(&mut self) {
        if !self.links.begin_turn(&mut self.world) {
            return;
        }
        for conn in self.links.close_requested() {
            self.handle_event(Event::Closed {
                conn,
                result: Ok(()),
            });
        }
        self.links.accept_new(&mut self.world);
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

//! The connections that the engine opens to other servers, for replication, MIGRATE, moves of hash slots and inquiries.
//!
//! Invariant: `Ended` is the last event of a connection. A connection that the engine itself has closed
//! has no further events, not even `Ended`.

mod idle;

pub(crate) use idle::IdleConnections;

use crate::world::World;
use dovetail_aof::write::command;
use dovetail_cluster::NodeId;
use dovetail_config::Config;
use dovetail_seam::machine::{Action, ConnectTicket};
use dovetail_seam::outbound::Target;
use dovetail_seam::poller::{Close, Endpoint, Event, SystemError};
use std::net::SocketAddr;

/// The purpose of a connection, which decides the part that gets its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// MIGRATE.
    Migration,
    /// Replication from this server's primary.
    Primary,
    /// A move of hash slots. The connection leads to the target, or to the owner that this node asks for its slots.
    SlotMove,
    /// The requests of handlers to another node.
    Inquiry,
}

/// An event of a connection.
#[derive(Debug)]
pub(crate) enum ConnectionEvent<'a> {
    /// The connection is open.
    Open,
    /// These bytes were received.
    Received(&'a [u8]),
    /// All output that could not be sent at once has been sent.
    Drained,
    /// The connection was closed or could not be opened; with the error, if there was one.
    Ended(Option<SystemError>),
}

/// Translates an event of the poller, if it concerns an outbound connection and the part that has opened it needs
/// the event.
pub(crate) fn outbound_event<'a>(
    world: &mut World,
    event: &'a Event<'_>,
) -> Option<(Purpose, ConnectTicket, ConnectionEvent<'a>)> {
    let outbound = &mut world.outbound;
    match *event {
        Event::Connected {
            conn,
            result: Ok(()),
        } => {
            let (ticket, purpose) = outbound.on_open(conn)?;
            Some((*purpose, ticket, ConnectionEvent::Open))
        }
        Event::Received { conn, ref bytes } => {
            let ticket = outbound.ticket_of(conn)?;
            Some((
                *outbound.get(ticket)?,
                ticket,
                ConnectionEvent::Received(bytes),
            ))
        }
        Event::Stalled { conn, unsent } => outbound.on_unsent(conn, unsent).and(None),
        Event::Drained { conn } => {
            let (ticket, purpose) = outbound.on_unsent(conn, 0)?;
            Some((*purpose, ticket, ConnectionEvent::Drained))
        }
        Event::EndOfInput { conn } => {
            outbound.ticket_of(conn)?;
            world.out.actions.push(Action::Close(conn, Close::Graceful));
            None
        }
        Event::Connected { conn, result } | Event::Closed { conn, result } => {
            let (ticket, purpose) = outbound.on_closed(conn)?;
            Some((purpose, ticket, ConnectionEvent::Ended(result.err())))
        }
        _ => None,
    }
}

/// The address at which node `id` accepts commands.
pub(crate) fn address_of_node(world: &World, id: NodeId) -> Option<Target> {
    let uses_tls = world.config.tls.tls_replication;
    let view = world.cluster.as_deref()?.present_view();
    let node = view.nodes.iter().find(|node| node.id == id)?;
    let ip = node.address.ip?;
    Some(Target {
        peer: Endpoint::Ip(SocketAddr::new(ip, node.port(uses_tls))),
        tls_host: uses_tls.then(|| ip.to_string()),
    })
}

/// Writes AUTH if this node has a password for other nodes. Returns whether it has written it.
pub(crate) fn write_login(out: &mut Vec<u8>, config: &Config) -> bool {
    let login = server_login(config);
    if !login.is_empty() {
        let words = login.iter().map(Vec::as_slice);
        command(
            out,
            [b"AUTH".as_slice()]
                .into_iter()
                .chain(words)
                .collect::<Vec<_>>(),
        );
    }
    !login.is_empty()
}

/// The arguments of AUTH for a primary or another node: `masteruser` and `masterauth`. Empty without a password.
pub(crate) fn server_login(config: &Config) -> Vec<Vec<u8>> {
    let settings = &config.replication;
    let (user, password) = (settings.masteruser.as_bytes(), settings.masterauth.expose());
    let words = [user, password].map(<[u8]>::to_vec);
    match password.is_empty() {
        true => Vec::new(),
        false => words.into_iter().filter(|word| !word.is_empty()).collect(),
    }
}

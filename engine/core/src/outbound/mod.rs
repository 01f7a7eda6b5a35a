//! Outbound connections, which the engine opens to other servers for replication, MIGRATE, slot migration, fanout and
//! the admission of nodes.
//!
//! Invariant: `Ended` is the last event of a connection. A connection that the engine itself has closed
//! has no further events, not even `Ended`.
//! Invariant: a connection to a node of the cluster or to a member is `Open` only when that has proved itself, or needs no proof.

mod idle;
mod proof;

pub(crate) use idle::IdleConnections;
pub(crate) use proof::Credential;

use crate::server_state::ServerState;
use dovetail_acl::DEFAULT_USER;
use dovetail_aof::write::command;
use dovetail_cluster::{NodeId, NodeView};
use dovetail_config::Config;
use dovetail_seam::machine::{Action, ConnectTicket};
use dovetail_seam::outbound::Target;
use dovetail_seam::poller::{Close, Endpoint, Event, PeerName, Reading};
use proof::{Parties, Proof, after_proof};
use std::net::SocketAddr;

/// The purpose of a connection, which decides the feature that gets its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// MIGRATE.
    Migration,
    /// Replication from this server's primary.
    Primary,
    /// Heartbeats to a member of this shard, for its election.
    Member,
    /// A slot migration. The connection leads to the target, or to the owner that this node asks for its slots.
    SlotMigration,
    /// The requests of handlers to another node.
    Fanout,
    /// The proof of a node that wants to join the cluster.
    Admission,
    /// The question to a replica whether it knows some commands.
    Inquiry,
}

/// The state that the engine stores with an outgoing connection.
#[derive(Debug)]
pub(crate) struct Outgoing {
    purpose: Purpose,
    proof: Option<Box<Proof>>,
}

impl Outgoing {
    /// The feature that has opened the connection.
    pub(crate) const fn purpose(&self) -> Purpose {
        self.purpose
    }
}

impl From<Purpose> for Outgoing {
    fn from(purpose: Purpose) -> Self {
        Self {
            purpose,
            proof: None,
        }
    }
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
    Ended(Option<String>),
}

/// Translates an event of the poller, if it concerns an outbound connection and the feature that has opened it needs
/// the event.
pub(crate) fn outbound_event<'a>(
    server: &mut ServerState,
    event: &'a Event<'_>,
) -> Option<(Purpose, ConnectTicket, ConnectionEvent<'a>)> {
    let outbound = &mut server.outbound;
    let (ticket, event) = match *event {
        Event::Connected {
            conn,
            result: Ok(()),
        } => (outbound.on_open(conn)?.0, ConnectionEvent::Open),
        Event::Received { conn, ref bytes } => {
            (outbound.ticket_of(conn)?, ConnectionEvent::Received(bytes))
        }
        Event::Stalled { conn, unsent } => {
            outbound.on_unsent(conn, unsent);
            return None;
        }
        Event::Drained { conn } => (outbound.on_unsent(conn, 0)?.0, ConnectionEvent::Drained),
        Event::EndOfInput { conn } => {
            outbound.ticket_of(conn)?;
            server
                .out
                .actions
                .push(Action::Close(conn, Close::Graceful));
            return None;
        }
        Event::Connected { conn, result } | Event::Closed { conn, result } => {
            let (ticket, ended) = outbound.on_closed(conn)?;
            let cause = result.err().map(|error| error.to_string());
            return Some((ended.purpose, ticket, ConnectionEvent::Ended(cause)));
        }
        _ => return None,
    };

    let purpose = outbound.get(ticket)?.purpose;
    // Until the other node has proved that it knows `masterauth`, the feature gets no events.
    Some((purpose, ticket, after_proof(server, ticket, event)?))
}

/// Begins to connect to `target`, which an operator or a client has named.
pub(crate) fn open_connection(
    server: &mut ServerState,
    purpose: Purpose,
    target: Target,
) -> ConnectTicket {
    server
        .outbound
        .open(purpose.into(), target, &mut server.out.actions)
}

/// Begins to connect to `node`, at the address that the bus has named.
pub(crate) fn connect_to_node(
    server: &mut ServerState,
    purpose: Purpose,
    node: NodeId,
    target: Target,
) -> ConnectTicket {
    let parties = server.cluster.as_deref().map(|bus| Parties::Nodes {
        initiator: bus.present_view().me().id,
        responder: node,
    });
    open_with_proof(server, purpose, parties, target)
}

/// Begins to connect to the node `id`, which wants to join. The connection is `Open` once that has proved `credential`.
pub(crate) fn connect_to_candidate(
    server: &mut ServerState,
    id: NodeId,
    credential: Credential,
    target: Target,
) -> ConnectTicket {
    let parties = server.cluster.as_deref().map(|bus| Parties::Candidate {
        initiator: bus.present_view().me().id,
        responder: id,
        credential,
    });
    open_with_proof(server, Purpose::Admission, parties, target)
}

/// Begins to connect to another server of this one's replication group. With `quorum-members`, it must prove itself.
pub(crate) fn connect_to_server(
    server: &mut ServerState,
    purpose: Purpose,
    target: Target,
) -> ConnectTicket {
    let parties = server.config.has_members().then(|| Parties::Members {
        initiator: server.replication.quorum_id().unwrap_or_default(),
    });
    open_with_proof(server, purpose, parties, target)
}

fn open_with_proof(
    server: &mut ServerState,
    purpose: Purpose,
    parties: Option<Parties>,
    target: Target,
) -> ConnectTicket {
    let proof = match (parties, &target.peer) {
        (Some(parties), Endpoint::Ip(address)) => Some(Box::new(Proof::new(parties, *address))),
        _ => None,
    };
    server
        .outbound
        .open(Outgoing { purpose, proof }, target, &mut server.out.actions)
}

pub(crate) fn close_connection(server: &mut ServerState, ticket: ConnectTicket, how: Close) {
    server.outbound.close(ticket, how, &mut server.out.actions);
}

/// Pauses or resumes reading from a connection.
pub(crate) fn set_reading(server: &mut ServerState, ticket: ConnectTicket, reading: Reading) {
    server
        .outbound
        .read(ticket, reading, &mut server.out.actions);
}

/// Adds bytes to the output of a connection, if it is open.
pub(crate) fn send_bytes(server: &mut ServerState, ticket: ConnectTicket, bytes: &[u8]) {
    if let Some(output) = server.outbound.output(ticket) {
        output.tail().extend_from_slice(bytes);
    }
}

/// The end of a message about a connection that has ended: a colon and the error, or nothing if there is no error.
pub(crate) fn cause_text(error: Option<String>) -> String {
    error.map_or_else(String::new, |error| format!(": {error}"))
}

/// The address at which node `id` accepts commands.
pub(crate) fn address_of_node(server: &ServerState, id: NodeId) -> Option<Target> {
    let view = server.cluster.as_deref()?.present_view();
    let node = view.nodes.iter().find(|node| node.id == id)?;
    target_of(node, &server.config)
}

/// The address at which `node` accepts commands.
pub(crate) fn target_of(node: &NodeView, config: &Config) -> Option<Target> {
    let uses_tls = config.tls.tls_replication;
    let ip = node.address.ip?;
    Some(Target {
        peer: Endpoint::Ip(SocketAddr::new(ip, node.port(uses_tls))),
        tls_host: uses_tls.then(|| PeerName::Supplied(ip.to_string())),
    })
}

/// The name for a connection to the primary or the member at `host`. `None` without `tls-replication`.
pub(crate) fn replication_tls_name(config: &Config, host: &str) -> Option<PeerName> {
    let name = if config.is_given_host(host) {
        PeerName::Given
    } else {
        PeerName::Supplied
    };
    config.tls.tls_replication.then(|| name(host.to_owned()))
}

/// Writes AUTH with the arguments `login`, unless there are none. Returns whether it has written the command.
pub(crate) fn write_login(out: &mut Vec<u8>, login: &[impl AsRef<[u8]>]) -> bool {
    if !login.is_empty() {
        let mut words = vec![b"AUTH".as_slice()];
        words.extend(login.iter().map(AsRef::as_ref));
        command(out, words);
    }
    !login.is_empty()
}

/// The arguments of AUTH for a primary or another node: `masteruser` and `masterauth`. Empty without a password.
pub(crate) fn server_login(config: &Config) -> Vec<Vec<u8>> {
    let password = server_password(config);
    let words = [config.replication.masteruser.as_bytes(), password].map(<[u8]>::to_vec);
    if password.is_empty() {
        Vec::new()
    } else {
        words.into_iter().filter(|word| !word.is_empty()).collect()
    }
}

/// The user as which this server logs in to others.
pub(crate) fn server_user(config: &Config) -> &[u8] {
    match config.replication.masteruser.as_bytes() {
        [] => DEFAULT_USER,
        user => user,
    }
}

/// The password with which this server logs in to others. Empty if it has none.
pub(crate) fn server_password(config: &Config) -> &[u8] {
    let settings = &config.replication;
    let password = settings.masterauth.expose();
    // The members of a shard have the same clients, so they have the same password.
    if password.is_empty() && settings.masteruser.as_bytes().is_empty() && config.has_members() {
        config.security.requirepass.expose()
    } else {
        password
    }
}

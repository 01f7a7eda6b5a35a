//! Accepts or refuses new client connections (`maxclients`).

use super::close::close_abandoned;
use super::connection::Conn;
use super::discovery_port::is_discovery_port;
use super::flags::SessionFlags;
use crate::acl::log_denial;
use crate::client::Clients;
use crate::replication::has_member_login;
use crate::server_state::ServerState;
use crate::stats::{Counter, Stats};
use dovetail_acl::{Acl, Denied, DeniedFor, DeniedIn};
use dovetail_base::ConnId;
use dovetail_config::{Config, TlsAuthClients};
use dovetail_resp::Reply;
use dovetail_seam::host::Host;
use dovetail_seam::log_event;
use dovetail_seam::machine::Action;
use dovetail_seam::poller::{CertificateUsers, Close, Endpoint, SocketInfo, SystemError};

/// The error for a client from another machine in protected mode.
const PROTECTED_MODE_ERROR: &str = "DENIED Redis is running in protected mode because protected mode is \
    enabled and no password is set for the default user. In this mode connections are only accepted \
    from the loopback interface. If you want to connect from external computers, either set a \
    password with 'requirepass', or turn this protection off with 'protected-mode no'.";

/// Adds a new client, or refuses it with an error because of `maxclients` or protected mode.
pub(crate) fn on_accepted(
    server: &mut ServerState,
    id: ConnId,
    socket_info: SocketInfo,
    is_encrypted: bool,
    certificate_users: Option<&CertificateUsers>,
) {
    let client_id = server.clients.take_client_id();
    let mut conn = Box::new(Conn::new(id, client_id, socket_info, server.now.monotonic));
    // A new client starts as the default user, and may still have to authenticate.
    conn.session.log_out(server.acl.default_user());
    conn.session
        .flags
        .set(SessionFlags::ENCRYPTED, is_encrypted);
    conn.session
        .flags
        .set(SessionFlags::IN_CLUSTER, server.cluster.is_some());
    conn.session
        .flags
        .set(SessionFlags::TESTED, server.clients.testing().is_some());
    if is_discovery_port(&server.config, &conn.session.socket_info.local) {
        conn.session.flags.insert(SessionFlags::DISCOVERY);
    }

    let is_full = !find_room(server, &mut conn);

    // A refused client is added too: it needs a connection on which to get the error.
    let is_protected = is_refused_by_protected_mode(&server.config, &server.acl, &conn);
    server.clients.add(conn);
    if is_full || is_protected {
        let text = if is_full {
            "ERR max number of clients reached"
        } else {
            PROTECTED_MODE_ERROR
        };
        server.stats.add(Counter::RejectedConnections, 1);
        refuse_connection(&mut server.stats, &mut server.clients, id, text);
    } else {
        server.stats.add(Counter::Connections, 1);
        if let Some(users) = certificate_users {
            log_in_by_certificate(server, id, users);
        }
    }
}

/// Returns whether `maxclients` leaves room for `conn`. Marks a client that takes one of the
/// connections reserved for operators.
fn find_room(server: &mut ServerState, conn: &mut Conn) -> bool {
    // Clients that have disconnected, and whose requests still wait, make room for new ones.
    let max_clients = server.clients.places(server.config.limits.maxclients);
    close_abandoned(&mut server.clients, &mut server.out, max_clients);
    if server.clients.counted() < max_clients {
        return true;
    }
    warn_of_maxclients(server);

    // A few more connections are reserved for local operators, so that they can still inspect a
    // full server, and for the members of its shard, so that it can still take part in a failover.
    let mut reserved = server
        .replication
        .places_for_members(&conn.session.socket_info.peer);
    let may_be_member = reserved > 0;
    if may_be_member || conn.session.is_local() {
        reserved += server.config.limits.maxclients_reserved as usize;
    }

    let is_operator = server.clients.counted() < max_clients + reserved
        || (may_be_member && free_reserved_place(server));
    if is_operator {
        conn.session.flags.insert(SessionFlags::OPERATOR);
    }
    is_operator
}

/// Logs that new clients are refused, once a minute at most.
fn warn_of_maxclients(server: &mut ServerState) {
    if !server
        .clients
        .may_warn(log_event::CLIENTS_LIMIT, server.now)
    {
        return;
    }

    let clients = server.clients.counted();
    let reserved = server.config.limits.maxclients_reserved;
    let line = format!(
        "{clients} clients are connected, as many as maxclients allows. New connections are refused, except for \
         {reserved} local ones that can run commands such as INFO, CLIENT and CONFIG (maxclients-reserved)"
    );
    server.host.log(log_event::CLIENTS_LIMIT, &line);
}

/// Closes the oldest client that has a reserved place and has not logged in as a member. Returns whether there is one.
/// Otherwise, any client on the machine of a member could keep that member out.
fn free_reserved_place(server: &mut ServerState) -> bool {
    let is_intruder = |conn: &&Conn| {
        let session = &conn.session;
        session.has(SessionFlags::OPERATOR)
            && !session.has(SessionFlags::CLOSE_ASAP)
            && !has_member_login(session, &server.acl, &server.config)
    };
    let intruders = server.clients.all().filter(is_intruder);
    let Some(oldest) = intruders
        .min_by_key(|conn| conn.session.client_id())
        .map(Conn::id)
    else {
        return false;
    };
    server.clients.close_now(oldest);
    true
}

/// Authenticates the client as the first user named in its TLS certificate who may log in. If there is none, the
/// client stays the default user, and may send AUTH.
fn log_in_by_certificate(server: &mut ServerState, id: ConnId, users: &CertificateUsers) {
    let mut existing = users.names.iter().filter_map(|name| server.acl.find(name));
    let user = existing.find(|user| user.is_on()).cloned();
    let Some(conn) = server.clients.get_mut(id) else {
        return;
    };

    if let Some(user) = user {
        conn.session.log_in(&user);
        return;
    }

    let peer = conn.session.peer_text();
    let reason = match users.names.last() {
        None => "has no field with a user name",
        Some(name) => {
            let denied = Denied {
                reason: DeniedFor::Certificate,
                context: DeniedIn::Request,
                object: Box::default(),
                user: name.clone(),
            };
            log_denial(&mut server.ctx_of(id), denied);
            "names no user who may log in: see ACL LOG"
        }
    };
    let line = format!("The TLS certificate of client addr={peer} {reason}");
    server.host.log(log_event::CERTIFICATE_WITHOUT_USER, &line);
}

/// Whether `protected-mode` refuses this client: without a required login, only local clients may connect. The container
/// image also admits its own networks, and clients that had to show a certificate.
fn is_refused_by_protected_mode(config: &Config, acl: &Acl, conn: &Conn) -> bool {
    let session = &conn.session;
    if acl.default_user().needs_login() || session.is_local() {
        return false;
    }
    let has_certificate =
        session.has(SessionFlags::ENCRYPTED) && config.tls.tls_auth_clients == TlsAuthClients::Yes;
    config.network.protected_mode || (!has_certificate && is_public(config, &session.socket_info))
}

/// Closes a new connection to the cluster bus if the container image would refuse it as a client. Otherwise, anyone could join
/// the cluster and take its slots. Returns whether it has closed it.
pub(crate) fn refuse_public_node(
    server: &mut ServerState,
    id: ConnId,
    socket: &SocketInfo,
) -> bool {
    let is_open = !server.acl.default_user().needs_login() && !server.config.tls.tls_cluster;
    if !is_open || !is_public(&server.config, socket) {
        return false;
    }

    server.out.actions.push(Action::Close(id, Close::Now));
    let event = log_event::PUBLIC_NODE_REFUSED;
    if server.clients.may_warn(event, server.now) {
        let line = format!(
            "The cluster bus has refused {}, because it connects from a public address and no password is set. If it is \
             a node of this cluster, set requirepass and masterauth on all nodes, or protected-mode no",
            socket.peer
        );
        server.host.log(event, &line);
    }
    true
}

fn is_public(config: &Config, socket: &SocketInfo) -> bool {
    let (Endpoint::Ip(peer), Endpoint::Ip(local)) = (&socket.peer, &socket.local) else {
        return false;
    };
    config.is_outside_container_networks(peer.ip(), local.ip())
}

/// Replies with an error and closes the connection.
fn refuse_connection(stats: &mut Stats, clients: &mut Clients, id: ConnId, text: &str) {
    stats.count_error(text);
    if let Some(conn) = clients.conn_to_write_to(id) {
        let protocol = conn.session.protocol;
        Reply {
            buf: &mut conn.output,
            protocol,
        }
        .error(text.as_bytes());
    }
    clients.close_after_reply(id);
}

/// Logs that a listener could not accept a connection.
pub(crate) fn on_accept_failed(host: &mut dyn Host, error: SystemError) {
    let line = format!("Error accepting a client connection: {error}");
    host.log(log_event::ACCEPT_FAILED, &line);
}

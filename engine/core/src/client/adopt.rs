//! Moves client connections from the engine that TEST.RESET replaces to the new one.

use super::connection::Conn;
use super::flags::SessionFlags;
use crate::pubsub::subscribe_again;
use crate::server_state::ServerState;

/// The flags that describe a connection, or that a library sets only once for it.
const KEPT: SessionFlags = SessionFlags::TESTED
    .union(SessionFlags::ENCRYPTED)
    .union(SessionFlags::DISCOVERY)
    .union(SessionFlags::NO_EVICT)
    .union(SessionFlags::NO_TOUCH)
    .union(SessionFlags::LONG_PIPELINE)
    .union(SessionFlags::BULK_SHARE)
    .union(SessionFlags::CAPA_REDIRECT)
    .union(SessionFlags::READS_REPLICA);

/// The flags that the new engine sets by itself when it restores the login, the subscriptions and MONITOR.
const RESTORED: SessionFlags = SessionFlags::LOGGED_OUT
    .union(SessionFlags::RESTRICTED)
    .union(SessionFlags::PUBSUB)
    .union(SessionFlags::MONITOR);

/// Whether the client can go on in `server`, the new engine. It cannot if its user is gone, or if it has state that depends
/// on the former data: an unfinished request, a transaction, watched keys, or a cache that the server tracks.
pub(crate) fn can_adopt(server: &ServerState, former: &Conn) -> bool {
    let session = &former.session;
    let other_flags = !(KEPT | RESTORED);
    // The poller holds the buffer of such an argument, so the new engine must not parse the request again.
    let partial = former.input.partial.as_ref();
    let receives_large_arg = partial.is_some_and(|partial| partial.large_arg_len > 0);

    !session.has(other_flags)
        && !receives_large_arg
        && !former.closing
        && former.delayed.is_empty()
        && !session.is_watching()
        && server.acl.find(session.user_name()).is_some()
}

/// Takes over a client with its unread requests, unsent replies, login, settings and subscriptions.
pub(crate) fn adopt_client(server: &mut ServerState, former: Conn) {
    let (id, old) = (former.id, former.session);
    let now = server.now.monotonic;
    let mut conn = Box::new(Conn::new(id, old.client_id, old.socket_info.clone(), now));
    conn.input = former.input;
    conn.unsent = former.unsent;

    let session = &mut conn.session;
    match server.acl.find(old.user_name()) {
        Some(user) if !old.has(SessionFlags::UNAUTHENTICATED) => session.log_in(user),
        Some(_) => {
            session.log_out(server.acl.default_user());
            // The new engine may need no password, but that is no login.
            session.flags.insert(SessionFlags::UNAUTHENTICATED);
        }
        // Only the caller of TEST.RESET outlives its user.
        None => session.log_in(server.acl.default_user()),
    }
    session.db = old.db;
    session.protocol = old.protocol;
    session.name = old.name;
    session.lib_name = old.lib_name;
    session.lib_ver = old.lib_ver;
    let kept = KEPT | SessionFlags::HALF_CLOSED | SessionFlags::INPUT_STOPPED;
    session.flags.insert(old.flags & kept);

    let clients = &mut server.clients;
    clients.next_client_id = clients.next_client_id.max(old.client_id + 1);
    clients.add(conn);
    if !former.output.is_empty()
        && let Some(conn) = clients.conn_to_write_to(id)
    {
        conn.output = former.output;
    }
    clients.update_memory(id);

    if old.flags.intersects(SessionFlags::MONITOR) {
        clients.add_monitor(id);
    }
    subscribe_again(&mut server.ctx_of(id), &old.subscriptions);
}

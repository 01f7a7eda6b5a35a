//! Checks of the invariants that connections must satisfy between two iterations.
//! Only tests call these functions.

use super::connection::Conn;
use super::flags::SessionFlags;
use super::memory::EXEMPT;
use super::session::Session;
use super::table::Clients;
use super::waiting::Awaited;
use crate::server_state::ServerState;
use crate::tiering::Fetching;
use dovetail_resp::ReplyBuf;

impl Clients {
    /// Asserts that indexes and counts agree with the connections.
    ///
    /// # Panics
    /// When an invariant is broken.
    pub(crate) fn check(&self) {
        for (slot, conn) in self.rows.iter().enumerate() {
            if let Some(conn) = conn {
                let id = conn.session.client_id;
                assert_eq!(conn.id.index(), slot, "the slot of client {id}");
                assert_eq!(self.find(id), Some(conn.id), "the index of client {id}");
            }
        }

        let indexed = |conn: &&Conn| self.find(conn.session.client_id) == Some(conn.id);
        assert_eq!(
            self.len(),
            self.all().filter(indexed).count(),
            "the index of CLIENT IDs has a client that does not exist"
        );

        self.check_waits();
        self.check_streaming();

        for id in &self.monitors {
            let flags = self.get(*id).map(|conn| conn.session.flags);
            assert!(
                flags.is_some_and(|flags| flags.intersects(SessionFlags::MONITOR)),
                "{id:?} gets the messages of MONITOR but has not asked for them"
            );
        }
        assert_eq!(
            self.monitors.len(),
            self.count_flagged(SessionFlags::MONITOR),
            "the number of clients that use MONITOR"
        );

        assert_eq!(
            self.with_replies.len(),
            self.all().filter(|conn| conn.has_replies).count(),
            "a connection has replies that will never be sent"
        );

        for conn in self.detached.iter() {
            assert!(
                conn.session.flags.intersects(EXEMPT | SessionFlags::GONE),
                "{:?} has no slot, so it cannot be closed to free memory",
                conn.id
            );
        }

        for conn in self.all() {
            conn.session.check_modes();
            conn.input.check();
            conn.delayed.check();
        }
        self.check_iteration_and_ids();
    }

    /// All connections, including internal and closed ones, which have no slot in the poller.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Conn> {
        let rows = self.rows.iter().filter_map(Option::as_deref);
        rows.chain(self.detached.iter())
    }

    /// The number of connections that have one of these flags.
    #[must_use]
    pub(crate) fn count_flagged(&self, flags: SessionFlags) -> usize {
        let is_flagged = |conn: &&Conn| conn.session.flags.intersects(flags);
        self.all().filter(is_flagged).count()
    }
}

impl Session {
    /// Asserts that flags which exclude each other are not both set.
    fn check_modes(&self) {
        let id = self.client_id;
        let has = |flags| self.flags.intersects(flags);

        let of_unit = SessionFlags::MAY_WRITE | SessionFlags::DATA_IS_STALE;
        assert!(
            !has(of_unit) || has(SessionFlags::EXECUTING),
            "client {id} keeps the permissions of a transaction or script that has ended"
        );
        assert!(
            !has(SessionFlags::PRIMARY) || has(SessionFlags::EXECUTING),
            "a command of the primary could block"
        );

        assert!(
            !has(SessionFlags::UNBLOCKED)
                || has(SessionFlags::WAITING)
                || has(SessionFlags::CLOSING),
            "client {id} was unblocked, and would be unblocked again at its next blocking command"
        );
        assert!(
            !has(SessionFlags::REPLY_OFF) || !has(SessionFlags::REPLY_SKIP_NEXT),
            "client {id} gets no replies, so none can be skipped"
        );
    }
}

/// Asserts that the clients agree with their users, their buffers and the things that they wait for.
pub(crate) fn check(server: &ServerState) {
    server.clients.check();
    if !server.is_unit_suspended() {
        // Skip this while a script is suspended: the MULTI queue around it still counts as memory of its client.
        let spare = server.outputs.spare.iter().map(ReplyBuf::capacity);
        server.clients.check_memory(spare.sum());
    }
    server.clients.check_users(&server.acl);
    check_postponed_clients(server);
    check_delayed_replies(server);
    assert!(
        server.outputs.spare.iter().all(ReplyBuf::is_empty),
        "a client would get the reply of another one"
    );
}

fn check_postponed_clients(server: &ServerState) {
    let clients = &server.clients;
    let known = Fetching::waiting_clients(server);
    assert!(
        clients
            .awaiting(Awaited::Store)
            .all(|id| known.contains(&id)),
        "a request that waits for the store would never run again"
    );
    let has_reason = clients.has_pause_ended || clients.may_delay() || server.is_unit_suspended();
    assert!(
        has_reason
            || !(clients.any_awaits(Awaited::EndOfPause)
                || clients.any_awaits(Awaited::FlowControl)),
        "clients wait for the end of a pause that is over"
    );
}

fn check_delayed_replies(server: &ServerState) {
    for conn in server.clients.all() {
        assert!(
            conn.delayed.is_empty()
                || conn.drops_output()
                || server.outputs.delayed.contains(&conn.id),
            "delayed replies of {:?} will never be sent",
            conn.id
        );
    }
}

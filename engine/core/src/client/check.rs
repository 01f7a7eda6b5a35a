//! What must be true of the connections between two iterations. Only tests call these functions.

use super::connection::Conn;
use super::memory::EXEMPT;
use super::session::{Session, SessionFlags};
use super::table::Clients;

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
        for conn in &self.detached {
            assert!(
                conn.session.flags.intersects(EXEMPT | SessionFlags::GONE),
                "{:?} has no slot, so it cannot be closed to free memory",
                conn.id
            );
        }
        for conn in self.all() {
            conn.session.check();
            conn.input.check();
            conn.delayed.check();
        }
        self.check_iteration_and_ids();
    }

    /// All connections, including internal and closed ones, which have no slot in the poller.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Conn> {
        let rows = self.rows.iter().flatten().chain(&self.detached);
        rows.map(|conn| &**conn)
    }

    /// The number of connections that have one of these flags.
    #[must_use]
    pub(crate) fn count_flagged(&self, flags: SessionFlags) -> usize {
        let is_flagged = |conn: &&Conn| conn.session.flags.intersects(flags);
        self.all().filter(is_flagged).count()
    }
}

impl Session {
    /// Asserts that flags and sizes agree with the state that they describe.
    fn check(&self) {
        let id = self.client_id;
        assert_eq!(
            self.flags.intersects(SessionFlags::PUBSUB),
            self.subscriptions.is_some(),
            "whether client {id} has subscriptions"
        );
        if let Some(subs) = &self.subscriptions {
            assert_ne!(
                self.subscription_counts(),
                (0, 0, 0),
                "client {id} is in subscribed mode without a subscription"
            );
            let sets = [&subs.channels, &subs.patterns, &subs.shard_channels];
            let names = sets.into_iter().flatten();
            assert_eq!(
                subs.names_bytes,
                names.map(|name| name.len()).sum::<usize>(),
                "the size of the names that client {id} is subscribed to"
            );
        }
        assert_eq!(
            self.watched_bytes,
            self.watched.iter().map(|key| key.key.len()).sum::<usize>(),
            "the size of the keys that client {id} watches"
        );
        assert_eq!(
            self.flags.intersects(SessionFlags::MULTI),
            self.multi.is_some(),
            "whether client {id} is in a transaction"
        );
        if let Some(multi) = &self.multi {
            multi.check();
        }
        self.check_modes();
    }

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

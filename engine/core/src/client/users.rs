//! Applies changed ACL users to their clients, and finds the clients that must be closed.
//!
//! Invariants:
//! - A change of the users logs nobody in. As in Redis, a client without a login may run commands while the default user
//!   needs none, and is asked for the password again afterwards.
//! - A connection receives messages, MONITOR output or the replication stream only if its current user may.

use super::flags::SessionFlags;
use super::session::Session;
use super::table::Clients;
use crate::pubsub::Topic;
use dovetail_acl::Acl;
use dovetail_base::{ConnId, DbIndex};
use std::rc::Rc;

impl Clients {
    /// Applies changed ACL rules to all clients; call it after any change of the users. Returns the clients to
    /// close: their user is gone, or may no longer receive their subscriptions, MONITOR output or replication
    /// stream.
    #[must_use]
    pub(crate) fn update_users(&mut self, acl: &Acl) -> Vec<ConnId> {
        let mut to_close = Vec::new();
        let needs_login = acl.default_user().needs_login();
        let rows = self.rows.iter_mut().filter_map(Option::as_deref_mut);
        let rows = rows.chain(self.detached.iter_mut());
        for conn in rows.filter(|conn| !conn.session.flags.intersects(SessionFlags::CLOSING)) {
            let session = &mut conn.session;
            if session.has(SessionFlags::UNAUTHENTICATED) {
                session.flags.set(SessionFlags::AUTH_REQUIRED, needs_login);
            }

            let Some(old_user) = &session.user else {
                continue;
            };
            match acl.find(old_user.name()) {
                Some(new_user) if Rc::ptr_eq(old_user, new_user) => {}
                Some(new_user) => {
                    session.follow_rules_of(new_user);
                    if !session.may_stay_connected(acl) {
                        to_close.push(conn.id);
                    }
                }
                None => to_close.push(conn.id),
            }
        }

        to_close
    }

    /// Asserts that each client has the current ACL rules of its user.
    ///
    /// # Panics
    /// When a client has outdated rules.
    pub(super) fn check_users(&self, acl: &Acl) {
        for conn in self.all() {
            let Some(user) = &conn.session.user else {
                continue;
            };
            let flags = conn.session.flags;
            let is_closing = flags.intersects(SessionFlags::CLOSING);

            assert!(
                acl.find(user.name())
                    .is_some_and(|current| Rc::ptr_eq(user, current))
                    || is_closing,
                "{:?} follows old rules",
                conn.id
            );
            assert!(
                conn.session.may_stay_connected(acl) || is_closing,
                "{:?} gets messages that its user may not read",
                conn.id
            );
            let must_log_in =
                flags.intersects(SessionFlags::UNAUTHENTICATED) && acl.default_user().needs_login();
            assert!(
                flags.intersects(SessionFlags::AUTH_REQUIRED) == must_log_in || is_closing,
                "whether {:?} is asked for a password",
                conn.id
            );
            assert_eq!(
                flags.intersects(SessionFlags::RESTRICTED),
                !user.is_unrestricted(),
                "whether the requests of {:?} are checked",
                conn.id
            );
        }
    }
}

impl Session {
    /// Whether the user's rules still allow everything that is pushed to the connection: messages of its
    /// subscriptions, MONITOR output, and the replication stream.
    #[must_use]
    pub(super) fn may_stay_connected(&self, acl: &Acl) -> bool {
        let Some(user) = self.user.as_ref().filter(|user| !user.is_unrestricted()) else {
            return true;
        };
        let may_run = |name| self.may_run(acl, name);

        let names = |topic| self.subscriptions.names(topic);
        let channels = names(Topic::Channel).chain(names(Topic::Shard));
        user.may_listen(channels, names(Topic::Pattern))
            && (!self.flags.intersects(SessionFlags::MONITOR) || may_run("monitor"))
            && (!self.flags.intersects(SessionFlags::REPLICA)
                || may_run("psync")
                || may_run("sync"))
    }

    /// Whether the client's ACL rules let it run the command `name`.
    #[must_use]
    pub(crate) fn may_run(&self, acl: &Acl, name: &str) -> bool {
        let user = self.user.as_ref().filter(|user| !user.is_unrestricted());
        user.is_none_or(|user| {
            acl.command(name.as_bytes())
                .is_some_and(|command| user.may_run(command))
        })
    }

    /// Whether the client's ACL rules let it read `key`, and so be notified of changes to it.
    #[must_use]
    #[inline]
    pub(crate) fn may_read(&self, db: DbIndex, key: &[u8]) -> bool {
        let user = self.user.as_ref();
        !self.flags.intersects(SessionFlags::RESTRICTED)
            || user.is_none_or(|user| user.may_read(db, key))
    }
}

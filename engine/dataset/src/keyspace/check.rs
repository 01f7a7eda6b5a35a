//! Checks the invariants that the databases must meet between two event loop iterations. Only tests call these
//! functions.

use super::{Db, Keyspace, Watched};
use dovetail_base::{ConnId, DbIndex};
use std::collections::BTreeSet;

/// One pair of a blocked client and a key that it waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Waiter<'a> {
    /// The database.
    pub db: DbIndex,
    /// The key.
    pub key: &'a [u8],
    /// Orders the blocked clients of a key: the lowest ticket is served first.
    pub ticket: u64,
    /// The client.
    pub conn: ConnId,
}

impl Keyspace {
    /// Asserts that the keys and values of all small databases are consistent. Cost: a pass over them.
    ///
    /// # Panics
    /// When an invariant is broken.
    pub fn check_data(&self) {
        for db in &self.dbs {
            db.check_data();
        }
    }

    /// Asserts that the store for cold values has no value that no record needs.
    ///
    /// # Panics
    /// When the store has more or fewer values.
    pub fn check_tier(&self) {
        if let Some(tier) = &self.tier {
            let stores = self.dbs.iter().chain(&self.async_load).map(Db::store);
            let handles = stores.map(|store| store.handles()).sum::<usize>();
            tier.check(handles + self.flushed.handles());
        }
    }

    /// Asserts that no command has left unfinished work, and that the databases' lists of watching and blocked
    /// clients equal `watched` and `waiters`, which the caller collects from the clients.
    ///
    /// # Panics
    /// When an invariant is broken.
    pub fn check(&self, watched: &[(ConnId, &Watched)], waiters: &BTreeSet<Waiter<'_>>) {
        self.common.changes.check();
        self.dbs.check();
        self.dbs.iter().for_each(Db::check_state);
        self.eviction.check(&self.dbs);
        if let Some(noted) = &*self.common.own_expire_times.borrow() {
            noted.check();
        }
        self.flushed.check();

        for (conn, watch) in watched {
            assert!(
                self.peek_db(watch.db)
                    .observers
                    .watch
                    .has(&watch.key, *conn),
                "{conn:?} watches a key, but a change of the key would not abort its transaction"
            );
        }
        let watching: usize = self.dbs.iter().map(|db| db.observers.watch.pairs()).sum();
        assert_eq!(watching, watched.len(), "the number of watched keys");

        for waiter in waiters {
            assert_eq!(
                self.peek_db(waiter.db)
                    .next_waiter(waiter.key, waiter.ticket),
                Some((waiter.ticket, waiter.conn)),
                "the client is not in the queue of the key that it waits for"
            );
        }
        let queued: usize = self.dbs.iter().map(|db| db.observers.waiters.pairs()).sum();
        assert_eq!(queued, waiters.len(), "the length of all queues of keys");
    }
}

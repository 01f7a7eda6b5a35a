//! The tracking table of client-side caching (CLIENT TRACKING): which clients cache which keys.
//!
//! Shape: by default the server remembers the keys that a client reads ([`ReadKeys`]), and sends it one invalidation
//! when such a key changes. In broadcast mode a client names prefixes instead, and gets an invalidation for every
//! change of a matching key ([`Broadcasts`]). `invalidate` reads the changes of keys, asks this module whom to tell,
//! and writes the messages.
//! Invariant: a client that has read a key is told of the next change, whoever makes it.
//! Cost: nothing while no client uses CLIENT TRACKING; all of its state is here, none in the connection.

use super::broadcasts::Broadcasts;
use super::read_keys::{ReadKeys, ReaderNumber, ScanPosition};
use crate::client::SessionFlags;
use crate::server_state::ServerState;

use dovetail_base::map::{Map, map, shrink_map};
use dovetail_base::{ConnId, DbIndex};
use dovetail_dataset::keyspace::{Key, KeyName};
use dovetail_memory::PageSource;
use std::collections::BTreeSet;
use std::rc::Rc;

/// The pub/sub channel on which RESP2 connections get invalidation messages.
pub(crate) const CHANNEL: &str = "__redis__:invalidate";

/// The memory overhead of one BCAST prefix in bytes, besides the two copies of its text: its entries in the tree of its
/// client and in the table of prefixes.
const PREFIX_BYTES: usize = 168;

/// A table with fewer keys is not searched for those of clients that have gone.
const SWEPT_KEYS_MIN: usize = 1024;

/// The tracking mode: for which keys a client gets invalidation messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The keys that the client has read.
    Read,
    /// The keys that the client has read right after CLIENT CACHING YES.
    OptIn,
    /// The keys that the client has read, except right after CLIENT CACHING NO.
    OptOut,
    /// The keys with one of the client's prefixes.
    Broadcast,
}

/// The options of CLIENT TRACKING ON, except for the prefixes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Options {
    /// For which keys the client gets invalidation messages.
    pub(super) mode: Mode,
    /// NOLOOP: the client gets no invalidations for its own changes.
    pub(super) no_loop: bool,
    /// REDIRECT: the CLIENT ID of the connection that gets the messages.
    pub(super) redirect: Option<u64>,
}

/// Whether CLIENT CACHING overrides the client's OPTIN or OPTOUT default, and for which request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exception {
    /// No.
    None,
    /// CLIENT CACHING applies to the next request.
    Next,
    /// CLIENT CACHING applies to the current request or transaction.
    Now,
}

/// A client that uses CLIENT TRACKING.
#[derive(Debug)]
pub(crate) struct CachingClient {
    /// The options of CLIENT TRACKING.
    pub(super) options: Options,
    /// Whether a CLIENT CACHING applies, and to which request.
    pub(super) exception: Exception,
    client_id: u64,
    number: ReaderNumber,
    prefixes: BTreeSet<Box<[u8]>>,
    /// The databases of the keys that it has read.
    dbs: Vec<DbIndex>,
    /// The keys to invalidate right after the reply of its running command.
    pub(super) uncacheable: Vec<Box<[u8]>>,
}

impl CachingClient {
    /// The prefixes of broadcast mode, sorted.
    pub(super) fn prefixes(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.prefixes.iter().map(AsRef::as_ref)
    }

    fn is_broadcast(&self) -> bool {
        self.options.mode == Mode::Broadcast
    }

    /// Whether the client may have cached keys: it uses BCAST, or has read a tracked key.
    #[must_use]
    pub(super) fn has_cached_keys(&self) -> bool {
        self.is_broadcast() || !self.dbs.is_empty()
    }

    /// Whether a CLIENT CACHING YES or NO applies to the current or the next request.
    #[must_use]
    pub(super) fn has_exception(&self) -> bool {
        self.exception != Exception::None
    }

    /// Whether the server must remember the keys that the client reads in its current request.
    #[must_use]
    pub(crate) fn is_reading(&self) -> bool {
        match self.options.mode {
            Mode::Read => true,
            Mode::OptIn => self.has_exception(),
            Mode::OptOut => !self.has_exception(),
            Mode::Broadcast => false,
        }
    }

    /// Whether the client may keep the reply to its current request.
    pub(super) fn may_cache(&self) -> bool {
        self.is_broadcast() || self.is_reading()
    }

    /// Notes that the reply to the running command can change although `key` does not.
    pub(crate) fn forbid_caching(&mut self, key: &[u8]) {
        if self.may_cache() {
            self.uncacheable.push(key.into());
        }
    }

    /// Applies a preceding CLIENT CACHING to this request, or lets an older one lapse. Call it before each request
    /// outside MULTI. `is_about_client`: the request is a CLIENT subcommand, which does not use CLIENT CACHING up.
    pub(crate) fn begin_request(&mut self, is_about_client: bool) {
        self.exception = match self.exception {
            Exception::Next if is_about_client => Exception::Next,
            Exception::Next => Exception::Now,
            _ => Exception::None,
        };
    }

    /// Call when a request is postponed after it has begun, so that CLIENT CACHING still applies when it runs again.
    pub(crate) fn postpone_request(&mut self) {
        if self.exception == Exception::Now {
            self.exception = Exception::Next;
        }
    }
}

/// All clients that cache keys.
#[derive(Debug)]
pub(crate) struct Tracking {
    clients: Map<ConnId, CachingClient>,
    /// Finds a client by its reader number, the short id under which `read_keys` stores it.
    by_number: Map<ReaderNumber, ConnId>,
    /// The keys that clients have read.
    pub(super) read_keys: ReadKeys,
    /// The prefixes of clients in broadcast mode.
    pub(super) broadcasts: Broadcasts,
    /// The position of the running sweep, which looks for keys that no connected client has read.
    sweep: Option<ScanPosition>,
    /// Whether a client that has read keys has stopped since the last sweep began.
    needs_sweep: bool,
}

impl Tracking {
    /// A state without tracking clients. The table of read keys will take its memory from `pages`.
    #[must_use]
    pub(crate) fn new(seed: u64, pages: Rc<dyn PageSource>) -> Self {
        Self {
            clients: map(seed),
            by_number: map(seed),
            read_keys: ReadKeys::new(pages),
            broadcasts: Broadcasts::new(seed),
            sweep: None,
            needs_sweep: false,
        }
    }

    /// Whether any client uses CLIENT TRACKING.
    #[must_use]
    pub(crate) fn is_on(&self) -> bool {
        !self.clients.is_empty()
    }

    /// The number of clients that use CLIENT TRACKING.
    #[must_use]
    pub(crate) fn clients(&self) -> usize {
        self.clients.len()
    }

    /// The state of a client, if it uses CLIENT TRACKING.
    #[must_use]
    pub(crate) fn get(&self, conn: ConnId) -> Option<&CachingClient> {
        self.clients.get(&conn)
    }

    /// The state of a client, to change it.
    pub(crate) fn get_mut(&mut self, conn: ConnId) -> Option<&mut CachingClient> {
        self.clients.get_mut(&conn)
    }

    /// The CLIENT ID of the connection that gets a client's invalidation messages; 0 for the client itself, -1 if
    /// tracking is off.
    #[must_use]
    pub(crate) fn redirect(&self, conn: ConnId) -> i64 {
        self.get(conn).map_or(-1, |client| {
            let redirect = client.options.redirect.unwrap_or(0);
            i64::try_from(redirect).unwrap_or(i64::MAX)
        })
    }

    /// CLIENT TRACKING ON: begins to track a client, or replaces its options. Adds the given prefixes to the
    /// client's existing ones, and returns the memory of the added prefixes in bytes.
    pub(crate) fn start(
        &mut self,
        conn: ConnId,
        client_id: u64,
        options: Options,
        prefixes: &[&[u8]],
    ) -> usize {
        let by_number = &mut self.by_number;
        let client = self.clients.entry(conn).or_insert_with(|| CachingClient {
            options,
            exception: Exception::None,
            client_id,
            number: take_number(by_number, client_id, conn),
            prefixes: BTreeSet::new(),
            dbs: Vec::new(),
            uncacheable: Vec::new(),
        });
        debug_assert_eq!(
            client.is_broadcast(),
            options.mode == Mode::Broadcast,
            "keys that the client has read would stay in the table"
        );
        client.options = options;

        let mut memory = 0;
        for prefix in prefixes {
            if client.prefixes.insert((*prefix).into()) {
                // The text is stored twice: with the client, and in `broadcasts`.
                memory += PREFIX_BYTES + 2 * prefix.len();
                self.broadcasts.add(prefix, client_id, conn);
            }
        }
        memory
    }

    /// Ends tracking for a client. The keys that it has read stay in the table until they change or a sweep finds
    /// them; when the last client stops, the table is cleared.
    pub(super) fn stop(&mut self, conn: ConnId) {
        let Some(client) = self.clients.remove(&conn) else {
            return;
        };
        self.by_number.remove(&client.number);
        shrink_map(&mut self.clients);
        shrink_map(&mut self.by_number);
        for prefix in client.prefixes() {
            self.broadcasts.remove(prefix, client.client_id);
        }
        if self.clients.is_empty() {
            self.read_keys.clear();
        }
        self.needs_sweep |= !client.dbs.is_empty();
    }

    /// Continues the sweep for this many buckets of the table, and returns the keys that no connected client has read.
    pub(super) fn find_abandoned_keys(&mut self, buckets: usize) -> Vec<KeyName> {
        if self.sweep.is_none() && self.needs_sweep && self.read_keys.len() >= SWEPT_KEYS_MIN {
            self.sweep = Some(ScanPosition::default());
            self.needs_sweep = false;
        }

        let is_connected = |number| self.by_number.contains_key(&number);
        let mut found = Vec::new();
        for _ in 0..buckets {
            let Some(position) = self.sweep else { break };
            self.sweep = self
                .read_keys
                .find_abandoned(position, &is_connected, &mut found);
        }
        found
    }

    /// Frees the memory that the table has needed for keys that are gone.
    pub(crate) fn trim(&mut self) {
        self.read_keys.trim();
    }

    /// Remembers that a client has read a key.
    pub(crate) fn note_read(&mut self, conn: ConnId, db: DbIndex, key: &Key<'_>) {
        let Some(client) = self.clients.get_mut(&conn) else {
            return;
        };
        if !client.dbs.contains(&db) {
            client.dbs.push(db);
        }
        let by_number = &self.by_number;
        let is_connected = |number| by_number.contains_key(&number);
        self.read_keys.add(db, key, client.number, &is_connected);
    }

    /// Removes and returns the clients that have read `key`. `by` is the client that has changed the key: if it uses
    /// NOLOOP, it stays a reader and is not returned.
    pub(super) fn take_readers(
        &mut self,
        db: DbIndex,
        key: &Key<'_>,
        by: Option<ConnId>,
    ) -> Vec<ConnId> {
        let by = by.and_then(|conn| self.clients.get(&conn));
        let staying = by.filter(|client| client.options.no_loop);
        let staying = staying.map(|client| client.number);
        let readers = self.read_keys.take(db, key, staying);
        let conns = readers
            .iter()
            .filter_map(|number| self.by_number.get(number));
        // A client that has switched to broadcast mode is no longer told about the keys that it read before.
        let reads = |conn: &ConnId| self.get(*conn).is_some_and(|client| !client.is_broadcast());
        conns.copied().filter(reads).collect()
    }

    /// Forgets all keys of these databases, and returns the clients that may have cached some, by CLIENT ID. Clients
    /// that have read only other databases are left out, because they would drop their cache for nothing.
    pub(super) fn take_readers_of_dbs(&mut self, dbs: &[DbIndex]) -> Vec<ConnId> {
        for db in dbs {
            self.read_keys.clear_db(*db);
        }
        let clients = self.clients.iter_mut();
        let concerned = clients.filter_map(|(conn, client)| {
            let read = client.dbs.len();
            client.dbs.retain(|db| !dbs.contains(db));
            let has_cached_keys = read == 0 || client.dbs.len() < read;
            has_cached_keys.then_some((client.client_id, *conn))
        });
        let mut concerned: Vec<(u64, ConnId)> = concerned.collect();
        concerned.sort();
        concerned.into_iter().map(|(_, conn)| conn).collect()
    }

    /// Asserts that the tables agree, and that no invalidations are left over from the iteration.
    ///
    /// # Panics
    /// When an invariant is broken.
    pub(crate) fn check(&self) {
        assert_eq!(
            self.clients.len(),
            self.by_number.len(),
            "a client is not told of changes"
        );
        let mut clients = self.clients.iter();
        assert!(
            clients.all(|(conn, client)| self.by_number.get(&client.number) == Some(conn)),
            "a client is told of the changes that concern another"
        );
        assert!(
            self.is_on() || (self.read_keys.is_empty() && self.broadcasts.is_empty()),
            "keys are remembered for clients that have gone"
        );
        self.read_keys.check();
        self.broadcasts.check();
    }

    /// The keys that clients have read.
    pub(crate) const fn read_keys(&self) -> &ReadKeys {
        &self.read_keys
    }

    /// The prefixes of clients in broadcast mode.
    pub(crate) const fn broadcasts(&self) -> &Broadcasts {
        &self.broadcasts
    }
}

/// Assigns a free reader number to a client: the lower half of its CLIENT ID, or the next free number if that is
/// taken.
fn take_number(
    taken: &mut Map<ReaderNumber, ConnId>,
    client_id: u64,
    conn: ConnId,
) -> ReaderNumber {
    #[expect(clippy::cast_possible_truncation, reason = "the lower half")]
    let mut number = client_id as ReaderNumber;
    while taken.contains_key(&number) {
        number = number.wrapping_add(1);
    }
    taken.insert(number, conn);
    number
}

/// Asserts that the table agrees with the clients and the databases.
pub(crate) fn check(server: &ServerState) {
    server.tracking.check();
    assert_eq!(
        server.tracking.clients(),
        server.clients.count_flagged(SessionFlags::TRACKING),
        "the number of clients that cache keys"
    );
    assert!(
        !server.tracking.is_on() || server.keyspace.records_removed,
        "clients would cache keys that have expired"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_dataset::keyspace::KeyHasher;
    use dovetail_memory::HeapPages;

    const fn conn(slot: u32) -> ConnId {
        ConnId {
            slot,
            generation: 0,
        }
    }

    const OPTIONS: Options = Options {
        mode: Mode::Read,
        no_loop: false,
        redirect: None,
    };

    fn tracking() -> Tracking {
        Tracking::new(1, Rc::new(HeapPages))
    }

    fn key(bytes: &[u8]) -> Key<'_> {
        Key::new(bytes, &KeyHasher::new(1, false))
    }

    #[test]
    fn a_flushed_database_concerns_no_client_that_has_read_others_only() {
        let mut all = tracking();
        for client in 1..=3 {
            all.start(conn(client), client.into(), OPTIONS, &[]);
        }
        let one = DbIndex(1);
        let two = DbIndex(2);
        all.note_read(conn(2), one, &key(b"a"));
        all.note_read(conn(3), one, &key(b"a"));
        all.note_read(conn(3), two, &key(b"a"));
        assert_eq!(all.take_readers_of_dbs(&[two]), [conn(1), conn(3)]);
        assert_eq!(all.take_readers(two, &key(b"a"), None), []);
        assert_eq!(all.take_readers(one, &key(b"a"), None), [conn(2), conn(3)]);
        all.check();
    }

    #[test]
    fn clients_whose_ids_have_the_same_lower_half_are_told_apart() {
        let mut all = tracking();
        all.start(conn(1), 5, OPTIONS, &[]);
        all.start(conn(2), 5 + (1 << 32), OPTIONS, &[]);
        all.note_read(conn(2), DbIndex(0), &key(b"a"));
        all.check();
        assert_eq!(all.take_readers(DbIndex(0), &key(b"a"), None), [conn(2)]);
    }

    #[test]
    fn the_last_client_takes_the_table_with_it() {
        let mut all = tracking();
        all.start(conn(1), 1, OPTIONS, &[]);
        all.start(conn(2), 2, OPTIONS, &[]);
        all.note_read(conn(1), DbIndex(0), &key(b"a"));
        all.stop(conn(1));
        assert_eq!(all.read_keys.len(), 1);
        all.stop(conn(2));
        all.check();
        assert!(!all.is_on() && all.read_keys.is_empty());
    }
}

//! Sends the expire times (TTLs) of hash fields and set members to replicas that cannot read them in a
//! snapshot.
//!
//! Redis 7.4 and later and Valkey 9 encode these expire times differently, and older servers have none. Such a replica
//! gets the hashes and sets without expire times, and the expire times follow as commands, in small steps. Meanwhile the
//! server tells the replica to remove the elements that expire.

use crate::client::Clients;
use crate::replication::Replication;
use crate::server_state::{ServerState, TimeSlice};
use crate::stats::Job;
use dovetail_base::DbIndex;
use dovetail_base::number::Digits;
use dovetail_command::cold::with_value;
use dovetail_dataset::keyspace::{Entry, Keyspace, Move};
use dovetail_dataset::value::expiring::{is_expiring_tag, scan_expire_times};
use dovetail_dataset::value::rebuild::ExpireTimeCommand;
use dovetail_dataset::value::{Kind, kind_of};

/// The position of the scan that sends replicas the expire times of hash fields and set members.
#[derive(Debug)]
struct TtlWalk {
    /// The databases that remain to be searched for keys. The search is in the last one.
    dbs: Vec<DbIndex>,
    /// The position among the keys of that database.
    cursor: u64,
    /// The keys found so far whose elements have expire times to send.
    found: Vec<FoundKey>,
}

/// A key with expire times that are still to be sent.
#[derive(Debug)]
struct FoundKey {
    /// The database of the key. The search may have gone on to the next one.
    db: DbIndex,
    key: Box<[u8]>,
    /// The scan cursor among the key's elements.
    cursor: u64,
}

/// Sends the expire times of hash fields and set members to replicas whose snapshot has left them out.
#[derive(Debug, Default)]
pub(crate) struct FieldTtls {
    walk: Option<TtlWalk>,
}

impl FieldTtls {
    /// Begins to send the expire times of all elements to the replicas.
    pub(crate) fn begin_walk(&mut self, keyspace: &mut Keyspace) {
        keyspace.follow_moves();
        self.walk = Some(TtlWalk::new(keyspace));
    }

    /// Whether [`Self::send_some`] has something to do: to send expire times, or to give up because there is no stream.
    pub(crate) fn has_work(&self, server: &ServerState) -> bool {
        self.walk.is_some()
            && (!has_ttl_stream(server) || !must_ttls_wait(&server.replication, &server.clients))
    }

    /// Propagates some expire times of elements as commands. It reads their current values, so it can run at any time
    /// between other changes.
    pub(in crate::replication) fn send_some(&mut self, server: &mut ServerState) {
        let Some(walk) = &mut self.walk else {
            return;
        };
        if !has_ttl_stream(server) {
            return self.end_walk(&mut server.keyspace);
        }

        let moves = server.keyspace.follow_moves();
        if must_ttls_wait(&server.replication, &server.clients) {
            // The wait can be long, and moved keys must not pile up meanwhile.
            if !moves.is_empty() {
                *walk = TtlWalk::new(&server.keyspace);
            }
            return;
        }
        for moved in moves {
            walk.follow(moved);
        }

        let mut slice = TimeSlice::begin(server, Job::Snapshot);
        loop {
            if !walk.step(server) {
                self.end_walk(&mut server.keyspace);
                break;
            }
            if !slice.goes_on() {
                break;
            }
        }
        slice.finish(server);
    }

    fn end_walk(&mut self, keyspace: &mut Keyspace) {
        self.walk = None;
        keyspace.ignore_moves();
    }
}

impl TtlWalk {
    fn new(keyspace: &Keyspace) -> Self {
        let mut dbs = Vec::from_iter((0..).map(DbIndex).take(keyspace.count()));
        dbs.reverse();
        Self {
            dbs,
            cursor: 0,
            found: Vec::new(),
        }
    }

    /// Makes sure that the walk still reaches the values that have moved.
    fn follow(&mut self, moved: Move) {
        match moved {
            Move::ToKey((db, key)) => self.found.push(FoundKey { db, key, cursor: 0 }),
            Move::Swap(first, second) => {
                let of_keys = self.found.iter_mut().map(|found| &mut found.db);
                for db in self.dbs.iter_mut().chain(of_keys) {
                    if *db == first {
                        *db = second;
                    } else if *db == second {
                        *db = first;
                    }
                }
            }
        }
    }

    /// Visits one bucket of keys or of elements. Returns false if none was left.
    fn step(&mut self, server: &mut ServerState) -> bool {
        // Send the keys that the scan has found before scanning further.
        if let Some(mut found) = self.found.pop() {
            found.cursor = record_field_ttls(server, &found);
            if found.cursor != 0 {
                self.found.push(found);
            }
            return true;
        }

        let Some(&db) = self.dbs.last() else {
            return false;
        };
        let mut collect_key = |entry: Entry<'_>| {
            if is_expiring_tag(entry.tag()) {
                self.found.push(FoundKey {
                    db,
                    key: entry.key().into(),
                    cursor: 0,
                });
            }
        };
        self.cursor = server
            .keyspace
            .peek_db(db)
            .scan(self.cursor, &mut collect_key);
        if self.cursor == 0 {
            self.dbs.pop();
        }
        true
    }
}

/// Whether this server is a primary with a replication stream, through which the expire times of elements can be sent.
fn has_ttl_stream(server: &ServerState) -> bool {
    let replication = &server.replication;
    replication.streams() && !replication.is_replica() && server.propagation.is_recording()
}

/// Whether sending the expire times of elements must wait: while no replica is connected (one may come back and resume
/// from the backlog), and while writes are paused (in a failover the stream must stop growing).
fn must_ttls_wait(replication: &Replication, clients: &Clients) -> bool {
    replication.replicas.is_empty() || clients.are_writes_paused()
}

/// Propagates the expire times of some elements of a key. Returns the next cursor, 0 at the end.
fn record_field_ttls(server: &mut ServerState, found: &FoundKey) -> u64 {
    let db = found.db;
    let key = &*found.key;
    let cursor = found.cursor;
    let name = server.keyspace.key(key);
    let entry = server.keyspace.peek_db(db).peek(&name);
    let Some(entry) = entry.filter(|entry| is_expiring_tag(entry.tag())) else {
        return 0;
    };
    let command = match kind_of(entry) {
        Kind::Hash => ExpireTimeCommand::FIELDS,
        _ => ExpireTimeCommand::MEMBERS,
    };
    let propagation = &mut server.propagation;
    let mut record = |element: &[u8], at| {
        let at = Digits::of_u64(at);
        let name = command.name.as_bytes();
        let keyword = command.keyword.as_bytes();
        propagation.record_optional(db, &[name, key, at.as_bytes(), keyword, b"1", element]);
    };
    if !entry.is_cold() {
        return scan_expire_times(entry, cursor, &mut record);
    }

    // Read a cold value only once. If that fails, the replica still gets the removal of each element that expires.
    let _unreadable = with_value(&server.keyspace, entry, |entry| {
        let mut cursor = scan_expire_times(entry, 0, &mut record);
        while cursor != 0 {
            cursor = scan_expire_times(entry, cursor, &mut record);
        }
    });
    0
}

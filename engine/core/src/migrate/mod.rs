//! MIGRATE: sends keys to another server, and removes those that it has accepted.
//!
//! Shape: there is one migration at a time. The target server replies to AUTH and SELECT, then it gets one
//! RESTORE per key. A key is serialized only after the ones before it were sent, so that at most one large
//! value is in memory twice; such a value is serialized in parts, one in each iteration. At the end the accepted
//! keys are removed, in one transaction for the AOF. The connection stays open for the next migration; see
//! `outbound::idle`.
//! A command cannot borrow the whole server, so it leaves its request in `server.migrate`, and the engine's `migrator` runs it.
//! Invariant: during a migration nothing else changes the dataset: writing commands wait, and expired keys
//! are kept.

pub(crate) mod command;
mod paged;
mod request;
mod unit;

use paged::{PagedRestore, RestoreProgress};
pub(crate) use request::RequestedMigration;
use request::{Destination, Migration};
pub(crate) use unit::check_shard_for_unit;
use unit::{Transfer, UnitMigration};

use crate::AT_ONCE;
use crate::blocking::finish_blocked_command;
use crate::client::{WritePause, resume_writes};
use crate::outbound::{
    ConnectionEvent, IdleConnections, Purpose, close_connection, open_connection, send_bytes,
    write_login,
};
use crate::pubsub::pass_on_changes;
use crate::server_state::ServerState;
use crate::stats::Gauge;
use crate::tiering::{HeldValue, fetch_soon};
use bytes::Bytes;
use dovetail_aof::write;
use dovetail_base::number::Digits;
use dovetail_base::{ConnId, DbIndex, Micros, Now};
use dovetail_command::cold::unreadable;
use dovetail_command::ctx::BlockedOn;
use dovetail_command::propagation::RemovalCommand;
use dovetail_command::{CmdError, Outcome};
use dovetail_dataset::keyspace::cold::FrozenValue;
use dovetail_dataset::keyspace::{EventClasses, Keyspace};
use dovetail_dataset::rdb::Compression;
use dovetail_dataset::rdb::dump::{PagedDump, PartialDump};
use dovetail_resp::{Value, ValueReader};
use dovetail_seam::host::Lookup;
use dovetail_seam::log_event;
use dovetail_seam::machine::ConnectTicket;
use dovetail_seam::outbound::Target;
use dovetail_seam::poller::{Close, PeerName};
use request::{OnConflict, SourceKeys};
use std::collections::VecDeque;

/// Bytes that are given to the poller at a time. The timeout starts again whenever they have been sent.
const PIECE_BYTES: usize = 256 * 1024;
/// Pieces of a payload below this size are copied, so that the RESTORE of a small key is one buffer.
const COPIED_BYTES: usize = 16 << 10;
/// Cold values are fetched at most this many keys before they are sent.
const KEYS_AHEAD: usize = 32;
/// The maximum length of a reply from the target, in bytes. The expected replies have only one line.
const REPLY_BYTES_MAX: usize = 64 * 1024;
/// The maximum number of idle connections.
const IDLE_CONNECTIONS_MAX: usize = 64;

/// Where a connection leads, the arguments of its AUTH, and its database.
type Setup = (Destination, Vec<Bytes>, i64);

/// The errors for a connection that has failed before it was open, while sending, and while waiting for a reply.
const CANNOT_CONNECT: &str = "IOERR error or timeout connecting to the client";
const CANNOT_WRITE: &str = "IOERR error or timeout writing to target instance";
const CANNOT_READ: &str = "IOERR error or timeout reading to target instance";
/// The error for a value that has become unreadable while it was sent.
const CANNOT_READ_PAGE: &str = "IOERR a page of the value cannot be read from disk";

/// The error of a primary whose term has ended during the migration.
const DEPOSED: &str =
    "UNCERTAIN This server is no longer the confirmed master. The keys may be on both servers.";

/// A MIGRATE in progress.
#[derive(Debug)]
struct Migrating {
    asked: Migration,
    /// The client that is blocked until the migration ends.
    conn: ConnId,
    /// The connection to the target; `None` until its name is resolved.
    ticket: Option<ConnectTicket>,
    /// In a linearizable shard, no key is sent before a majority has confirmed this offset. Otherwise a deposed primary
    /// could export old values, or writes that are then lost.
    awaits_majority: Option<u64>,
    is_open: bool,
    /// The connection is a reused one, and the target has not replied on it yet. If it ends now, the target has
    /// probably closed it as idle, so a new one is opened.
    may_reconnect: bool,
    /// The number of replies to AUTH and SELECT that are still missing.
    missing_login_replies: usize,
    /// The target refused AUTH or SELECT, but may have accepted keys. They may be in the wrong database there, so
    /// none is removed here.
    is_refused: bool,
    /// The index of the next key to serialize.
    next: usize,
    /// Keeps the value of that key in memory.
    value: HeldValue,
    /// The index of the first key whose value was not fetched ahead.
    fetched: usize,
    /// The error for a cold value that cannot be read. Its key and all later ones stay here.
    unreadable: Option<CmdError>,
    /// The part of the current key's payload that is serialized so far, if the value takes several iterations.
    dump: Option<PartialDump>,
    /// The same for a value with cold pages, with the expire time of its key.
    paged: Option<(PagedRestore, Option<u64>)>,
    /// Serialized data that was not given to the poller yet.
    outgoing: VecDeque<Bytes>,
    /// Keys that were sent and have no reply yet.
    awaited: VecDeque<usize>,
    /// Keys that the target has accepted.
    arrived: Vec<usize>,
    reader: ValueReader,
    /// The first error that the target replied with.
    refusal: Option<Vec<u8>>,
    /// The error for the client, if the connection has failed.
    lost: Option<&'static str>,
    /// When the migration times out; `None` if the timeout starts again in the next iteration.
    deadline: Option<Micros>,
}

impl Migrating {
    /// The state of a migration that has sent nothing yet. `conn` is its client.
    fn new(server: &mut ServerState, asked: Migration, conn: ConnId) -> Self {
        let replication = &mut server.replication;
        let is_linearizable = replication.is_linearizable();
        Self {
            // In a linearizable shard, no key is sent before a majority has confirmed this offset.
            awaits_majority: is_linearizable.then(|| replication.confirm(&server.propagation)),
            asked,
            conn,
            ticket: None,
            is_open: false,
            may_reconnect: false,
            missing_login_replies: 0,
            is_refused: false,
            next: 0,
            value: HeldValue::default(),
            fetched: 0,
            unreadable: None,
            dump: None,
            paged: None,
            outgoing: VecDeque::new(),
            awaited: VecDeque::new(),
            arrived: Vec::new(),
            reader: ValueReader::new(REPLY_BYTES_MAX),
            refusal: None,
            lost: None,
            deadline: None,
        }
    }

    /// Opens the connection if the target's address is known. If not, the name server's answer wakes the event loop.
    fn connect(&mut self, server: &mut ServerState) {
        let destination = &self.asked.destination;
        match server.host.resolve(&destination.host, destination.port) {
            Lookup::Pending => {}
            Lookup::Known(peer) => {
                // In a cluster, tools take the name of the target from the bus.
                let name = if server.cluster.is_some() {
                    PeerName::Supplied
                } else {
                    PeerName::Given
                };
                let tls_host = destination.uses_tls.then(|| name(destination.host.clone()));
                let target = Target { peer, tls_host };
                self.ticket = Some(open_connection(server, Purpose::Migration, target));
                self.deadline = None;
            }
            Lookup::Unknown(why) => {
                self.log_failure(server, &why.to_string());
                self.lost = Some(CANNOT_CONNECT);
            }
        }
    }

    fn log_failure(&self, server: &mut ServerState, why: &str) {
        let Destination { host, port, .. } = &self.asked.destination;
        let line = format!("MIGRATE to {host}:{port}: {why}");
        server.host.log(log_event::MIGRATE_FAILED, &line);
    }

    /// Whether the poller has yet to send some of the output.
    fn has_unsent(&self, server: &ServerState) -> bool {
        self.ticket
            .is_some_and(|ticket| server.outbound.unsent(ticket) > 0)
    }

    /// Sends AUTH and SELECT on the connection, which is open now.
    fn greet(&mut self, server: &mut ServerState, ticket: ConnectTicket) {
        self.ticket = Some(ticket);
        self.is_open = true;
        let mut request = Vec::new();
        let db = Digits::of(self.asked.target_db);
        let has_login = write_login(&mut request, &self.asked.auth_args);
        write::command(&mut request, [b"SELECT".as_slice(), db.as_bytes()]);
        self.missing_login_replies += 1 + usize::from(has_login);
        send_bytes(server, ticket, &request);
    }

    /// Whether the connection can serve another migration: the target has replied to everything.
    fn leaves_clean_connection(&self) -> bool {
        self.is_over() && self.lost.is_none() && !self.is_refused && self.reader.is_empty()
    }

    /// Asserts that each key was sent before it was accepted, and that no key is removed after AUTH or SELECT was
    /// refused.
    fn check(&self) {
        assert!(
            self.arrived.len() + self.awaited.len() <= self.next,
            "the target has accepted keys that were not sent"
        );
        assert!(
            self.next <= self.asked.keys.len(),
            "there is no key {}",
            self.next
        );
        assert!(
            !self.is_refused || self.arrived.is_empty(),
            "the target has refused the login or the database, but keys would be removed here"
        );
        assert!(
            self.is_open || self.next == 0 || self.is_refused,
            "keys were sent before the connection was open"
        );
    }

    /// Whether all keys were sent and have a reply, or the connection has failed.
    fn is_over(&self) -> bool {
        let has_all = self.missing_login_replies == 0
            && self.next == self.asked.keys.len()
            && self.outgoing.is_empty()
            && self.paged.is_none()
            && self.awaited.is_empty();
        self.lost.is_some() || (self.is_open && has_all)
    }

    fn waits_for_store(&self) -> bool {
        self.value.is_awaited()
            || self
                .paged
                .as_ref()
                .is_some_and(|(restore, _)| restore.is_awaited())
    }

    /// Whether keys may be sent before the replies to AUTH and SELECT. They may if the target is database 0,
    /// where every new connection starts, and there is no login.
    fn may_send_before_login(&self) -> bool {
        self.asked.auth_args.is_empty() && self.asked.target_db == 0
    }

    /// Starts the timeout again, because the target has reacted.
    fn restart_timeout(&mut self, now: Now) {
        self.deadline = Some(now.monotonic.plus(self.asked.timeout));
    }

    /// Reads the target's replies. Stops when all expected ones are there.
    fn read_replies(&mut self, bytes: &[u8]) {
        self.reader.push(bytes);
        while !self.is_over() {
            match self.reader.pull() {
                // A server that sends push messages or invalid replies here might never stop: give up.
                Ok(Some(Value::Push(_))) | Err(_) => self.lost = Some(CANNOT_READ),
                Ok(Some(value)) => self.take_reply(value),
                Ok(None) => break,
            }
        }
    }

    /// Handles the target's next reply. The replies to AUTH and SELECT come first, then one for each key.
    /// The first error is kept for the client.
    fn take_reply(&mut self, value: Value) {
        let error = match value {
            Value::Error(line) => Some(line),
            _ => None,
        };

        if self.missing_login_replies > 0 {
            self.missing_login_replies -= 1;
            if error.is_some() {
                // AUTH or SELECT has failed: send no further keys. A RESTORE that is partly sent
                // must still be completed.
                self.is_refused = true;
                self.paged.take_if(|(restore, _)| !restore.has_begun());
                self.next = self.asked.keys.len();
            }
        } else if let Some(key) = self.awaited.pop_front() {
            if error.is_none() && !self.is_refused {
                self.arrived.push(key);
            }
        } else {
            self.lost = Some(CANNOT_READ);
            return;
        }

        if self.refusal.is_none() {
            self.refusal = error;
        }
    }

    fn outcome(&self) -> Outcome {
        if let Some(line) = &self.refusal {
            let text = "ERR Target instance replied with error: ";
            return Err(CmdError::quoting(text, line, ""));
        }
        match self.lost {
            Some(lost) => Err(CmdError::fixed(lost)),
            None => self.unreadable.clone().map_or(Ok(()), Err),
        }
    }
}

/// Runs MIGRATE over several iterations. The command only hands it a [`RequestedMigration`].
#[derive(Debug, Default)]
pub(crate) struct Migrator {
    running: Option<Box<Migrating>>,
    idle: IdleConnections<Setup>,
}

impl Migrator {
    /// Begins the migration that a client has asked for in this iteration.
    fn begin_requested(&mut self, server: &mut ServerState) {
        let Some((asked, conn)) = server.migrate.next.take() else {
            return;
        };
        debug_assert!(!asked.keys.is_empty(), "there is nothing to migrate");
        debug_assert!(
            self.running.is_none(),
            "the client of another MIGRATE would never get its reply"
        );
        let idle = self.idle.reuse(&setup(&asked));
        let mut migrating = Migrating::new(server, *asked, conn);
        if let Some(ticket) = idle {
            migrating.may_reconnect = true;
            migrating.greet(server, ticket);
        }
        self.running = Some(Box::new(migrating));
    }

    /// Asserts that writes and the client wait exactly while a migration runs.
    pub(crate) fn check(&self, server: &ServerState) {
        let is_running =
            self.running.is_some() || server.migrate.is_requested() || server.migrate.has_result();
        assert_eq!(
            server.clients.has_write_pause(WritePause::Migration),
            is_running,
            "whether writes are paused for MIGRATE"
        );
        if let Some(migrating) = &self.running {
            migrating.check();
            let client = migrating.conn;
            assert!(
                server.clients.get(client).is_none()
                    || server.migrate.holds_unit()
                    || server.blocked.awaited_by(client) == Some(&BlockedOn::Migration),
                "{client:?} does not wait for its MIGRATE"
            );
        }
    }

    /// Handles an event of the connection to the target server, or of an idle connection.
    pub(crate) fn on_event(
        &mut self,
        server: &mut ServerState,
        ticket: ConnectTicket,
        event: ConnectionEvent<'_>,
    ) {
        let migrating = self.running.as_deref_mut();
        let Some(migrating) = migrating.filter(|migrating| migrating.ticket == Some(ticket)) else {
            self.idle.on_idle_event(server, ticket, &event);
            return;
        };

        migrating.restart_timeout(server.latest_time());
        match event {
            ConnectionEvent::Open => migrating.greet(server, ticket),
            ConnectionEvent::Received(bytes) => {
                migrating.may_reconnect = false;
                migrating.read_replies(bytes);
            }
            ConnectionEvent::Drained => {}
            ConnectionEvent::Ended(_) if migrating.may_reconnect => {
                // The target has closed a cached connection before its first reply. Start again with a new one.
                *migrating = Migrating::new(server, migrating.asked.clone(), migrating.conn);
            }
            ConnectionEvent::Ended(error) => {
                if let Some(error) = error {
                    migrating.log_failure(server, &error);
                }
                // For a refused connection, report a write error as Redis does: Redis notices it only when it writes.
                let lost = if migrating.is_open {
                    CANNOT_READ
                } else {
                    CANNOT_WRITE
                };
                if !migrating.is_over() {
                    migrating.lost = Some(lost);
                }
            }
        }
    }

    /// When [`Self::tick`] must run next, if no event comes before.
    #[inline]
    pub(crate) fn due(&self, server: &ServerState) -> Micros {
        if server.migrate.is_requested() {
            return AT_ONCE;
        }
        let Some(migrating) = &self.running else {
            return self.idle.deadline();
        };
        match migrating.deadline {
            Some(deadline) if !migrating.is_over() && !may_send(server, migrating) => deadline,
            _ => AT_ONCE,
        }
    }

    /// Continues the migration, and closes connections that were idle for too long.
    #[inline]
    pub(crate) fn tick(&mut self, server: &mut ServerState) {
        self.begin_requested(server);
        self.advance_migration(server);
        self.idle.close_overdue(server, IDLE_CONNECTIONS_MAX);
        let connections = self.idle.len() + usize::from(self.running.is_some());
        server
            .stats
            .set(Gauge::MigrateConnections, connections as u64);
    }

    /// Sends more keys, checks the timeout, and ends the migration when it is complete or has failed.
    fn advance_migration(&mut self, server: &mut ServerState) {
        let Some(mut migrating) = self.running.take() else {
            return;
        };

        if migrating.ticket.is_none() {
            migrating.connect(server);
        }

        // Waiting for the disk does not count for the target's timeout.
        if migrating.deadline.is_none() || migrating.waits_for_store() {
            migrating.restart_timeout(server.latest_time());
        }

        let is_late = migrating
            .deadline
            .is_some_and(|deadline| deadline <= server.now.monotonic);
        if is_late && !migrating.is_over() {
            migrating.lost = Some(if !migrating.is_open {
                CANNOT_CONNECT
            } else if migrating.has_unsent(server) {
                CANNOT_WRITE
            } else {
                CANNOT_READ
            });
        }

        if may_send(server, &migrating) && migrating.lost.is_none() {
            send_keys(server, &mut migrating);
            // Serializing a large value takes time, which must not count for the target's timeout: start it
            // in the next iteration.
            migrating.deadline = None;
        }

        if migrating.is_over() {
            self.finish_command(server, &mut migrating);
        } else {
            self.running = Some(migrating);
        }
    }

    /// Gives the outcome of a migration that is over to its client, or to the transaction or script
    /// that waits for it.
    fn finish_command(&mut self, server: &mut ServerState, migrating: &mut Migrating) {
        let conn = migrating.conn;
        // This server is no confirmed primary any more, so it must not remove the keys.
        let is_deposed = server.replication.is_nominee() && !migrating.arrived.is_empty();
        if is_deposed {
            migrating.lost = Some(DEPOSED);
        }
        let outcome = migrating.outcome();

        // Inside a transaction or a script, the keys are removed when that continues.
        if server.migrate.holds_unit() {
            self.release_connection(server, migrating);
            let moved = moved_keys(server, migrating);
            server.migrate.in_unit = UnitMigration::Ended(Box::new(Transfer { moved, outcome }));
            return;
        }

        let written_to = self.end_migration(server, migrating);
        finish_blocked_command(server, conn, outcome, written_to);
    }

    /// Cancels the migration because its client was unblocked.
    pub(crate) fn cancel(&mut self, server: &mut ServerState) {
        if let Some(migrating) = self.running.take()
            && let Some(end) = self.end_migration(server, &migrating)
            && let Some(conn) = server.clients.get_mut(migrating.conn)
        {
            conn.session_mut().note_write(end);
        }
    }

    /// Removes the keys that the target has accepted. Returns the offset at which the propagated removals end.
    fn end_migration(&mut self, server: &mut ServerState, migrating: &Migrating) -> Option<u64> {
        self.release_connection(server, migrating);

        let moved = moved_keys(server, migrating);
        let written_to = if moved.is_empty() {
            None
        } else {
            remove_migrated(server, migrating.asked.db, &moved)
        };

        resume_writes(&mut server.ctx(), WritePause::Migration);
        written_to
    }

    /// Keeps the connection for the next migration if it is clean, and closes it otherwise.
    fn release_connection(&mut self, server: &mut ServerState, migrating: &Migrating) {
        let Some(ticket) = migrating.ticket else {
            return;
        };
        let asked = &migrating.asked;
        if migrating.leaves_clean_connection() && server.outbound.is_open(ticket) {
            self.idle
                .put_aside(server.now.monotonic, ticket, setup(asked));
        } else {
            let how = match migrating.lost {
                None => Close::Graceful,
                Some(_) => Close::Now,
            };
            close_connection(server, ticket, how);
        }
    }
}

/// The keys that this server must remove, because the target has accepted them.
fn moved_keys(server: &ServerState, migrating: &Migrating) -> Vec<Bytes> {
    let asked = &migrating.asked;
    if asked.source_keys == SourceKeys::Keep || !may_remove(server) {
        return Vec::new();
    }
    let arrived = migrating.arrived.iter();
    arrived.map(|index| asked.keys[*index].clone()).collect()
}

/// Removes a key with the event of DEL. Returns whether it was there.
fn remove_key(keyspace: &mut Keyspace, db: DbIndex, name: &[u8]) -> bool {
    let key = keyspace.key(name);
    let was_there = keyspace.db(db).remove(&key);
    if was_there {
        keyspace.notify(EventClasses::GENERIC, "del", db, name);
    }
    was_there
}

/// Removes the keys that the target has accepted, like one DEL, and propagates that as one transaction. Returns
/// the offset where that ends, or `None` if nothing is propagated.
fn remove_migrated(server: &mut ServerState, db: DbIndex, moved: &[Bytes]) -> Option<u64> {
    debug_assert!(
        server.clients.are_writes_paused(),
        "a client may have changed the keys after they were sent"
    );

    let is_recorded = server.propagation.is_recording();
    if is_recorded {
        server.propagation.begin_unit();
    }
    let is_resharding = moved.first().is_some_and(|name| is_leaving(server, name));
    if is_resharding {
        server
            .replication
            .begin_migrated(&mut server.propagation, db);
    }
    for name in moved {
        if remove_key(&mut server.keyspace, db, name) && is_recorded {
            let by = RemovalCommand::Del;
            server.propagation.record_removal(db, name, by);
        }
    }
    if is_resharding {
        server.replication.end_migrated(&mut server.propagation);
    }
    if is_recorded {
        server.propagation.end_unit();
    }

    pass_on_changes(&mut server.ctx());
    is_recorded.then(|| server.propagation.end_offset())
}

/// Whether the hash slot of the key `name` is migrating to another node of the cluster.
fn is_leaving(server: &ServerState, name: &[u8]) -> bool {
    let slot = dovetail_base::hash_slot::slot_of(name);
    let bus = server.cluster.as_deref();
    bus.is_some_and(|bus| bus.present_view().migrating.contains_key(&slot))
}

/// Whether this server may still change its data. In a cluster or a linearizable shard, one that is no longer the primary
/// would delete keys that its successor still has.
fn may_remove(server: &ServerState) -> bool {
    let replication = &server.replication;
    let is_exact = server.cluster.is_some() || replication.is_linearizable();
    !(is_exact && (replication.is_replica() || replication.is_nominee()))
}

/// Whether more data can be given to the poller now.
fn may_send(server: &ServerState, migrating: &Migrating) -> bool {
    let has_more = migrating.next < migrating.asked.keys.len()
        || !migrating.outgoing.is_empty()
        || migrating.paged.is_some();
    let is_confirmed = |offset| server.replication.has_confirmed(offset);
    has_more
        && migrating.awaits_majority.is_none_or(is_confirmed)
        && !migrating.waits_for_store()
        && migrating.is_open
        && (migrating.missing_login_replies == 0 || migrating.may_send_before_login())
        && !migrating.has_unsent(server)
}

/// Gives the next piece of data to the poller.
fn send_keys(server: &mut ServerState, migrating: &mut Migrating) {
    let mut len = 0;
    while len < PIECE_BYTES {
        if migrating.outgoing.is_empty() && !dump_next(server, migrating) {
            break;
        }
        let Some(output) = migrating.ticket.and_then(|it| server.outbound.output(it)) else {
            return;
        };
        if let Some(piece) = migrating.outgoing.pop_front() {
            len += piece.len();
            output.splice(piece);
        }
    }
}

/// Serializes the next key that still exists. Returns false if there is none, or if it needs another iteration.
fn dump_next(server: &mut ServerState, migrating: &mut Migrating) -> bool {
    if migrating.paged.is_some() {
        return dump_paged(server, migrating);
    }

    let asked = &migrating.asked;
    let compression = if server.config.persistence.rdbcompression {
        Compression::On
    } else {
        Compression::Off
    };
    let target = server.keyspace.target(server.config.persistence.rdb_format);
    while let Some(name) = asked.keys.get(migrating.next) {
        // Start to read the cold values of the next keys, so that their reads overlap.
        let prefetch_end = asked.keys.len().min(migrating.next + KEYS_AHEAD);
        for name in &asked.keys[migrating.fetched..prefetch_end] {
            fetch_soon(&server.keyspace, asked.db, name);
        }
        migrating.fetched = prefetch_end;

        // Pin the value in memory. It may still have to be read from disk.
        let is_in_memory = match migrating.value.hold(&mut server.keyspace, asked.db, name) {
            Ok(is_in_memory) => is_in_memory,
            Err(error) => {
                migrating.unreadable = Some(error);
                migrating.next = asked.keys.len();
                return false;
            }
        };
        if !is_in_memory {
            return false;
        }

        let key = server.keyspace.key(name);
        // A large value takes several calls. This is its progress, if it has begun.
        let dump = migrating.dump.take();
        let Some(entry) = server.keyspace.peek_db(asked.db).peek(&key) else {
            // The key has expired since MIGRATE was called.
            migrating.next += 1;
            continue;
        };
        let expire_time = entry.expire_time();

        // A value with cold pages is sent piece by piece from a frozen copy.
        if let Some(value) = server
            .keyspace
            .tier()
            .and_then(|tier| FrozenValue::of(tier, entry))
        {
            migrating.value.release();
            migrating.paged = Some((
                PagedRestore::new(PagedDump::new(value, compression, target)),
                expire_time,
            ));
            return false;
        }

        let mut dump = dump.unwrap_or_else(|| PartialDump::new(compression, target));
        if !dump.advance(entry) {
            migrating.dump = Some(dump);
            return false;
        }
        let request = restore_request(server, asked, name, expire_time, dump.finish());
        migrating.outgoing.extend(request);
        debug_assert!(
            migrating
                .awaited
                .back()
                .is_none_or(|last| *last < migrating.next),
            "a reply would count for another key"
        );
        migrating.awaited.push_back(migrating.next);
        migrating.next += 1;
        return true;
    }
    false
}

/// Advances the RESTORE of a value with cold pages. The pages are read twice: to count the bytes of the
/// payload, and then to send them. Returns whether there are bytes to send.
fn dump_paged(server: &ServerState, migrating: &mut Migrating) -> bool {
    let Some((restore, expire_time)) = migrating.paged.take() else {
        return false;
    };

    let asked = &migrating.asked;
    let has_begun = restore.has_begun();
    let (step, rest) = match restore.advance() {
        Ok(done) => done,
        // A part of the request is sent already, so the connection cannot be used any more.
        Err(_) if has_begun => {
            migrating.lost = Some(CANNOT_READ_PAGE);
            return false;
        }
        Err(error) => {
            migrating.unreadable = Some(unreadable(&asked.keys[migrating.next], &error));
            migrating.next = asked.keys.len();
            return false;
        }
    };

    match step {
        RestoreProgress::Counting => {}
        RestoreProgress::Counted(len) => {
            let name = &asked.keys[migrating.next];
            let head = restore_head(server, asked, name, expire_time, len);
            migrating.outgoing.push_back(head.into());
            migrating.awaited.push_back(migrating.next);
            migrating.next += 1;
        }
        RestoreProgress::Pieces(pieces) => migrating.outgoing.extend(pieces),
    }

    if rest.is_none() {
        let mut end = Vec::new();
        end_restore(asked, &mut end);
        migrating.outgoing.push_back(end.into());
    }
    migrating.paged = rest.map(|rest| (rest, expire_time));
    !migrating.outgoing.is_empty()
}

/// The beginning of the command that creates a key on the target, before its payload of `len` bytes.
fn restore_head(
    server: &ServerState,
    asked: &Migration,
    name: &[u8],
    expire_time: Option<u64>,
    len: usize,
) -> Vec<u8> {
    let now_ms = server.keyspace.now().unix_ms();
    // A TTL of 0 means none, so a key that is about to expire gets 1 ms.
    let ttl = expire_time.map_or(0, |at| at.saturating_sub(now_ms).max(1));
    // In a cluster, ASKING is needed: the target owns the slot only after all its keys have arrived.
    let command: &[u8] = if server.cluster.is_some() {
        b"RESTORE-ASKING"
    } else {
        b"RESTORE"
    };

    let replaces = asked.on_conflict == OnConflict::Replace;
    let mut request = Vec::new();
    // The arguments are the command, the key, the TTL and the payload, and perhaps REPLACE.
    write::header(&mut request, if replaces { 5 } else { 4 });
    for arg in [command, name, Digits::of_u64(ttl).as_bytes()] {
        write::bulk(&mut request, arg);
    }
    write::bulk_header(&mut request, len);
    request
}

/// Appends what follows the payload in that command.
fn end_restore(asked: &Migration, request: &mut Vec<u8>) {
    request.extend_from_slice(b"\r\n");
    if asked.on_conflict == OnConflict::Replace {
        write::bulk(request, b"REPLACE");
    }
}

/// The whole command for a key with its name and its expire time, in pieces.
fn restore_request(
    server: &ServerState,
    asked: &Migration,
    name: &[u8],
    expire_time: Option<u64>,
    payload: Vec<Bytes>,
) -> VecDeque<Bytes> {
    let mut request = restore_head(
        server,
        asked,
        name,
        expire_time,
        payload.iter().map(Bytes::len).sum(),
    );
    let mut pieces = VecDeque::new();
    // Copy small pieces into one buffer. Large ones are sent as they are, without a copy.
    for piece in payload {
        if piece.len() < COPIED_BYTES {
            request.extend_from_slice(&piece);
        } else {
            pieces.extend([std::mem::take(&mut request).into(), piece]);
        }
    }
    end_restore(asked, &mut request);
    pieces.push_back(request.into());
    pieces
}

/// The target, credentials and database that an idle connection must match to be reused for a
/// migration.
fn setup(asked: &Migration) -> Setup {
    let destination = asked.destination.clone();
    (destination, asked.auth_args.clone(), asked.target_db)
}

//! MIGRATE: sends keys to another server, and removes those that it has accepted.
//!
//! Shape: there is one migration at a time. The target server replies to AUTH and SELECT, then it gets one
//! RESTORE per key. A key is serialized only after the ones before it were sent, so that at most one large
//! value is in memory twice; such a value is serialized in parts, one in each turn. At the end the accepted
//! keys are removed, in one transaction for the log. The connection stays open for the next migration; see
//! `idle_links`.
//! Invariant: during a migration nothing else changes the dataset: writing commands wait, and expired keys
//! are kept.

use super::outbound::{ConnectionEvent, Purpose};
use super::{CommandRunner, Engine};
use bytes::Bytes;
use dovetail_aof::write;
use dovetail_base::number::{Digits, write_i64};
use dovetail_base::{ConnId, Micros, Now};
use dovetail_context::command::migration::{Migration, OnConflict, SourceKeys};
use dovetail_context::command::propagation::RemovalCommand;
use dovetail_context::command::{CmdError, Outcome};
use dovetail_dataset::keyspace::EventClasses;
use dovetail_dataset::rdb::Compression;
use dovetail_dataset::rdb::dump::PartialDump;
use dovetail_resp::{Value, ValueReader};
use dovetail_seam::log_event;
use dovetail_seam::machine::{ConnectTicket, Outbox};
use dovetail_seam::outbound::{OutboundConnections, Target};
use dovetail_seam::poller::Close;
use std::collections::VecDeque;

/// Bytes that are given to the poller at a time. The timeout starts again whenever they have been sent.
const PIECE_BYTES: usize = 256 * 1024;
/// Shorter pieces of a payload are copied, so that the requests for small keys are in one piece.
const COPIED_BYTES: usize = 16 << 10;
/// Longer replies are an error; the expected ones have one line.
const REPLY_BYTES_MAX: usize = 64 * 1024;

/// When the connection to the target server failed. Decides the text of the error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectionError {
    /// Before the connection was open.
    Connecting,
    /// While sending.
    Writing,
    /// While waiting for a reply.
    Reading,
}

impl ConnectionError {
    const fn text(self) -> &'static str {
        match self {
            Self::Connecting => "IOERR error or timeout connecting to the client",
            Self::Writing => "IOERR error or timeout writing to target instance",
            Self::Reading => "IOERR error or timeout reading to target instance",
        }
    }
}

/// A MIGRATE in progress.
#[derive(Debug)]
pub(super) struct Migrating {
    asked: Migration,
    /// The client that is blocked until the migration ends.
    conn: ConnId,
    link: ConnectTicket,
    is_open: bool,
    /// The connection was idle before, and the target has sent nothing since. If it ends now, the target has
    /// probably closed it as idle: a new one is opened.
    may_reconnect: bool,
    /// The number of replies to AUTH and SELECT that are still missing.
    missing_login_replies: usize,
    /// The target refused AUTH or SELECT, but may have accepted keys. These are in the wrong place, so none is removed
    /// here.
    is_refused: bool,
    /// The index of the next key to serialize.
    next: usize,
    /// The beginning of the payload of this key, while several turns serialize it.
    dump: Option<PartialDump>,
    /// Serialized data that was not given to the poller yet.
    outgoing: VecDeque<Bytes>,
    /// Keys that were sent and have no reply yet.
    awaited: VecDeque<usize>,
    /// Keys that the target has accepted.
    arrived: Vec<usize>,
    reader: ValueReader,
    /// The first error that the target replied with.
    refusal: Option<Vec<u8>>,
    lost: Option<ConnectionError>,
    /// When the migration times out; `None` if the timeout starts again in the next turn.
    deadline: Option<Micros>,
}

impl Migrating {
    fn new(asked: Migration, conn: ConnId, link: ConnectTicket) -> Self {
        Self {
            asked,
            conn,
            link,
            is_open: false,
            may_reconnect: false,
            missing_login_replies: 0,
            is_refused: false,
            next: 0,
            dump: None,
            outgoing: VecDeque::new(),
            awaited: VecDeque::new(),
            arrived: Vec::new(),
            reader: ValueReader::new(REPLY_BYTES_MAX),
            refusal: None,
            lost: None,
            deadline: None,
        }
    }

    /// Sends AUTH and SELECT on the connection, which is open now.
    fn greet(&mut self, outbound: &mut OutboundConnections<Purpose>) {
        self.is_open = true;
        let login = self.login_and_select();
        if let Some(output) = outbound.output(self.link) {
            output.tail().extend_from_slice(&login);
        }
    }

    /// Whether the connection can serve another migration: the target has replied to everything.
    fn leaves_clean_link(&self) -> bool {
        self.is_over() && self.lost.is_none() && !self.is_refused && self.reader.is_empty()
    }

    /// Asserts that each key was sent before it was accepted, and that no key in the wrong place is removed.
    pub(super) fn check(&self) {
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

    /// The client that is blocked until the migration ends.
    pub(super) const fn client(&self) -> ConnId {
        self.conn
    }

    /// Whether all keys were sent and have a reply, or the connection has failed.
    fn is_over(&self) -> bool {
        let has_all = self.missing_login_replies == 0
            && self.next == self.asked.keys.len()
            && self.outgoing.is_empty()
            && self.awaited.is_empty();
        self.lost.is_some() || (self.is_open && has_all)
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

    /// The commands AUTH, if there is a login, and SELECT.
    fn login_and_select(&mut self) -> Vec<u8> {
        let mut words = Vec::new();
        if !self.asked.auth_args.is_empty() {
            let login = self.asked.auth_args.iter().map(|word| &word[..]);
            let auth: Vec<&[u8]> = [b"AUTH".as_slice()].into_iter().chain(login).collect();
            write::command(&mut words, auth);
            self.missing_login_replies += 1;
        }
        let mut db = Vec::new();
        write_i64(&mut db, self.asked.target_db);
        write::command(&mut words, [b"SELECT".as_slice(), &db]);
        self.missing_login_replies += 1;
        words
    }

    /// Reads the target's replies. Stops when all expected ones are there.
    fn read_replies(&mut self, bytes: &[u8]) {
        self.reader.push(bytes);
        while !self.is_over() {
            match self.reader.pull() {
                // A server that sends push messages or invalid replies here might never stop: give
                // up.
                Ok(Some(Value::Push(_))) | Err(_) => self.lost = Some(ConnectionError::Reading),
                Ok(Some(value)) => self.take_reply(value),
                Ok(None) => break,
            }
        }
    }

    fn take_reply(&mut self, value: Value) {
        let error = match value {
            Value::Error(line) => Some(line),
            _ => None,
        };
        if self.missing_login_replies > 0 {
            self.missing_login_replies -= 1;
            if error.is_some() {
                self.is_refused = true;
                self.next = self.asked.keys.len();
            }
        } else if let Some(key) = self.awaited.pop_front() {
            if error.is_none() && !self.is_refused {
                self.arrived.push(key);
            }
        } else {
            self.lost = Some(ConnectionError::Reading);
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
            Some(lost) => Err(CmdError::fixed(lost.text())),
            None => Ok(()),
        }
    }
}

/// The server to which a migration connects.
fn target(asked: &Migration) -> Target {
    Target {
        peer: asked.peer.clone(),
        tls_host: asked.tls_host.clone(),
    }
}

impl CommandRunner<'_> {
    /// Begins a migration.
    pub(super) fn begin_migration(&mut self, asked: Migration, out: &mut Outbox) {
        debug_assert!(!asked.keys.is_empty(), "there is nothing to migrate");
        let idle = self.idle_links.take(&asked);
        let link = idle.unwrap_or_else(|| {
            (self.outbound).open(Purpose::Migration, target(&asked), &mut out.actions)
        });
        self.ctx.pause_writes();
        debug_assert!(
            self.migrating.is_none(),
            "the client of another MIGRATE would never get its reply"
        );
        let mut migrating = Migrating::new(asked, self.ctx.conn, link);
        if idle.is_some() {
            migrating.may_reconnect = true;
            migrating.greet(self.outbound);
        }
        *self.migrating = Some(Box::new(migrating));
    }

    /// Removes the keys that the target has accepted, like one DEL, and records that as one transaction. Returns
    /// the offset where that ends, or `None` if nothing is recorded.
    fn remove_migrated(&mut self, migrating: &Migrating) -> Option<u64> {
        debug_assert!(
            self.ctx.clients.are_writes_paused(),
            "a client may have changed the keys after they were sent"
        );
        let asked = &migrating.asked;
        let db = asked.db;
        let is_recorded = self.ctx.propagation.is_recording();
        if is_recorded {
            self.ctx.propagation.begin_unit();
        }
        for index in &migrating.arrived {
            let key = self.ctx.keyspace.key(&asked.keys[*index]);
            if !self.ctx.keyspace.db(db).remove(&key) {
                continue;
            }
            let (class, event) = (EventClasses::GENERIC, "del");
            self.ctx.keyspace.notify(class, event, db, key.bytes);
            if is_recorded {
                let by = RemovalCommand::Del;
                self.ctx.propagation.record_removal(db, key.bytes, by);
            }
        }
        if is_recorded {
            self.ctx.propagation.end_unit();
        }
        self.pass_on_changes();
        is_recorded.then(|| self.ctx.propagation.end_offset())
    }
}

impl Engine {
    /// Handles an event of the connection to the target server, or of an idle connection.
    pub(super) fn on_migration_event(
        &mut self,
        now: Now,
        link: ConnectTicket,
        event: ConnectionEvent<'_>,
        out: &mut Outbox,
    ) {
        let migrating = self.migrating.as_deref_mut();
        let Some(migrating) = migrating.filter(|migrating| migrating.link == link) else {
            // The target has sent data that this server did not ask for, or has closed the connection: do not reuse it.
            if !matches!(event, ConnectionEvent::Drained) && self.idle_links.remove(link) {
                self.outbound.close(link, Close::Now, &mut out.actions);
            }
            return;
        };
        migrating.restart_timeout(now);
        match event {
            ConnectionEvent::Open => migrating.greet(&mut self.outbound),
            ConnectionEvent::Received(bytes) => {
                migrating.may_reconnect = false;
                migrating.read_replies(bytes);
            }
            ConnectionEvent::Drained => {}
            ConnectionEvent::Ended(_) if migrating.may_reconnect => {
                let (asked, conn) = (migrating.asked.clone(), migrating.conn);
                let to = target(&asked);
                let link = (self.outbound).open(Purpose::Migration, to, &mut out.actions);
                *migrating = Migrating::new(asked, conn, link);
            }
            ConnectionEvent::Ended(error) => {
                if let Some(error) = error {
                    let line = format!("MIGRATE to {}: {error}", migrating.asked.peer);
                    self.host.log(log_event::MIGRATE_FAILED, &line);
                }
                let lost = if migrating.is_open {
                    ConnectionError::Reading
                } else {
                    // The connection was refused. Redis notices that only when it writes.
                    ConnectionError::Writing
                };
                if !migrating.is_over() {
                    migrating.lost = Some(lost);
                }
            }
        }
    }

    /// When [`Self::continue_migration`] must run next, if no event comes before.
    pub(super) fn next_migration_wakeup(&self) -> Micros {
        let Some(migrating) = &self.migrating else {
            return self.idle_links.deadline();
        };
        match migrating.deadline {
            Some(deadline) if !migrating.is_over() && !self.may_send(migrating) => deadline,
            _ => Micros(0),
        }
    }

    /// Whether more data can be given to the poller now.
    fn may_send(&self, migrating: &Migrating) -> bool {
        let has_more =
            migrating.next < migrating.asked.keys.len() || !migrating.outgoing.is_empty();
        has_more
            && migrating.is_open
            && (migrating.missing_login_replies == 0 || migrating.may_send_before_login())
            && self.outbound.unsent(migrating.link) == 0
    }

    /// Continues the migration, and closes connections that were idle for too long.
    pub(super) fn continue_migration(&mut self, now: Now, out: &mut Outbox) {
        self.advance_migration(now, out);
        while let Some(link) = self.idle_links.next_overdue(now.monotonic) {
            self.outbound.close(link, Close::Graceful, &mut out.actions);
        }
        let links = self.idle_links.len() + usize::from(self.migrating.is_some());
        self.observed.stats.migration_links = links;
    }

    /// Sends more keys, checks the timeout, and ends the migration when it is complete or has failed.
    fn advance_migration(&mut self, now: Now, out: &mut Outbox) {
        let Some(mut migrating) = self.migrating.take() else {
            return;
        };
        if migrating.deadline.is_none() {
            migrating.restart_timeout(now);
        }
        let is_late = migrating
            .deadline
            .is_some_and(|deadline| deadline <= now.monotonic);
        if is_late && !migrating.is_over() {
            migrating.lost = Some(if !migrating.is_open {
                ConnectionError::Connecting
            } else if self.outbound.unsent(migrating.link) > 0 {
                ConnectionError::Writing
            } else {
                ConnectionError::Reading
            });
        }
        if self.may_send(&migrating) && migrating.lost.is_none() {
            self.send_keys(&mut migrating);
            // Serializing a large value takes time, which must not count for the target's timeout: start it
            // in the next turn.
            migrating.deadline = None;
        }
        if !migrating.is_over() {
            self.migrating = Some(migrating);
            return;
        }
        let (conn, outcome) = (migrating.conn, migrating.outcome());
        let written_to = self.end_migration(now, &migrating, out);
        self.finish_blocked_command(now, conn, outcome, written_to);
    }

    /// Cancels the migration because its client was unblocked.
    pub(super) fn cancel_migration(&mut self, now: Now, out: &mut Outbox) {
        if let Some(migrating) = self.migrating.take()
            && let Some(end) = self.end_migration(now, &migrating, out)
            && let Some(conn) = self.clients.get_mut(migrating.conn)
        {
            conn.session.last_write_offset = end;
        }
    }

    /// Removes the keys that have arrived. Returns the offset where that ends in the changes.
    fn end_migration(&mut self, now: Now, migrating: &Migrating, out: &mut Outbox) -> Option<u64> {
        let (link, asked) = (migrating.link, &migrating.asked);
        if migrating.leaves_clean_link() && self.outbound.is_open(link) {
            self.idle_links.keep(now.monotonic, link, asked);
        } else {
            let how = match migrating.lost {
                None => Close::Graceful,
                Some(_) => Close::Now,
            };
            self.outbound.close(link, how, &mut out.actions);
        }
        // A node that has become a replica meanwhile must keep what its primary has.
        let is_replica = self.cluster.is_some() && self.replication.is_replica();
        let removes = asked.source_keys == SourceKeys::Remove && !is_replica;
        self.as_internal(now, |runner| {
            let removes = removes && !migrating.arrived.is_empty();
            let written_to = removes.then(|| runner.remove_migrated(migrating));
            runner.resume_writes();
            written_to.flatten()
        })
    }

    /// Gives the next piece of data to the poller.
    fn send_keys(&mut self, migrating: &mut Migrating) {
        let mut len = 0;
        while len < PIECE_BYTES {
            if migrating.outgoing.is_empty() && !self.dump_next(migrating) {
                break;
            }
            let Some(output) = self.outbound.output(migrating.link) else {
                return;
            };
            if let Some(piece) = migrating.outgoing.pop_front() {
                len += piece.len();
                output.splice(piece);
            }
        }
    }

    /// Serializes the next key that still exists. Returns false if there is none, or if it needs another turn.
    fn dump_next(&self, migrating: &mut Migrating) -> bool {
        let asked = &migrating.asked;
        let compression = if self.config.persistence.rdbcompression {
            Compression::On
        } else {
            Compression::Off
        };
        while let Some(name) = asked.keys.get(migrating.next) {
            let key = self.keyspace.key(name);
            let dump = migrating.dump.take();
            let Some(entry) = self.keyspace.peek_db(asked.db).peek(&key) else {
                // The key has expired since MIGRATE was called.
                migrating.next += 1;
                continue;
            };
            let mut dump = dump.unwrap_or_else(|| PartialDump::new(compression));
            if !dump.advance(entry) {
                migrating.dump = Some(dump);
                return false;
            }
            let now_ms = self.keyspace.now().unix_ms();
            let ttl = entry
                .deadline()
                .map_or(0, |at| at.saturating_sub(now_ms).max(1));
            let request = self.restore_request(asked, name, ttl, dump.finish());
            migrating.outgoing.extend(request);
            debug_assert!(
                (migrating.awaited.back()).is_none_or(|last| *last < migrating.next),
                "a reply would count for another key"
            );
            migrating.awaited.push_back(migrating.next);
            migrating.next += 1;
            return true;
        }
        false
    }

    /// The command that creates a key on the target, in pieces.
    fn restore_request(
        &self,
        asked: &Migration,
        name: &[u8],
        ttl: u64,
        payload: Vec<Bytes>,
    ) -> VecDeque<Bytes> {
        // The target has the slot of the key only when all its keys have arrived.
        let command: &[u8] = match self.cluster.is_some() {
            true => b"RESTORE-ASKING",
            false => b"RESTORE",
        };
        let replaces = asked.on_conflict == OnConflict::Replace;
        let mut request = Vec::new();
        write::header(&mut request, 4 + usize::from(replaces));
        for word in [command, name, Digits::of_u64(ttl).as_bytes()] {
            write::bulk(&mut request, word);
        }
        write::bulk_header(&mut request, payload.iter().map(Bytes::len).sum());
        let mut pieces = VecDeque::new();
        for piece in payload {
            if piece.len() < COPIED_BYTES {
                request.extend_from_slice(&piece);
            } else {
                pieces.extend([std::mem::take(&mut request).into(), piece]);
            }
        }
        request.extend_from_slice(b"\r\n");
        if replaces {
            write::bulk(&mut request, b"REPLACE");
        }
        pieces.push_back(request.into());
        pieces
    }
}

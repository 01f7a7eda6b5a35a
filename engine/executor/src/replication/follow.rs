//! The connection of a replica to its primary: connect, handshake, partial or full resync, reconnect.
//!
//! Shape: in a full resync the old dataset is kept until the snapshot was received without an error, and was
//! found to be readable. The snapshot is written to a file and then loaded; or it is loaded while it is
//! received, if the old dataset is empty or `repl-diskless-load swapdb` keeps it in service. While loading, the
//! replica reads no changes: the primary buffers them.

use super::super::links::link_socket_info;
use super::super::load::check_snapshot;
use super::super::outbound::{ConnectionEvent, Purpose};
use super::super::{Engine, NEVER};
use super::LoggedOffsets;
use super::keep_data::refusal;
use bytes::Bytes;
use dovetail_aof::Reader;
use dovetail_aof::write::command;
use dovetail_base::{DbIndex, Micros, Now};
use dovetail_cluster::OpenSlot;
use dovetail_config::DisklessLoad;
use dovetail_context::conn::PRIMARY;
use dovetail_context::replication::{
    Backlog, FailureKind, Handshake, History, Link, Promotion, ReceiveState, ReceivedFile,
    Receiving, ReplicaInfo, ReplicationId, Sacrifice, SnapshotEnd, SnapshotReceiver, Step, Stream,
};
use dovetail_dataset::keyspace::Db;
use dovetail_dataset::rdb::PushReader;
use dovetail_seam::disk::{DiskError, FileId, Open};
use dovetail_seam::host::Lookup;
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::machine::{ConnectTicket, Outbox};
use dovetail_seam::outbound::Target;
use dovetail_seam::persistence::SharedDisk;
use dovetail_seam::poller::{Endpoint, Reading, SocketInfo};
use dovetail_seam::replication::LINK_HOST;

/// Bytes of changes that are received while none can be executed; then reading stops.
const PENDING_BYTES_MAX: usize = 16 << 20;
/// The log line when the data in a snapshot begins to become the dataset, and the one when it cannot.
const LOADING_BEGINS: &str = "MASTER <-> REPLICA sync: Loading DB in memory";
const CANNOT_LOAD: &str = "Failed trying to load the MASTER synchronization DB";
/// The server whose snapshots this replica can read. Valkey sends hashes whose fields have deadlines only to replicas of
/// at least this version, and closes the connection to others.
const READABLE_VERSION: &str = "9.0.0";
/// How often the result of a DNS lookup is checked.
const LOOK_AGAIN: Micros = Micros::from_millis(20);

/// Why the connection to the primary was lost.
pub(super) struct LinkFailure {
    pub(super) line: String,
    /// Whether the dataset still belongs to the offset that it had, so that a partial resync is possible.
    pub(super) keeps_place: bool,
    pub(super) kind: FailureKind,
}

impl LinkFailure {
    pub(super) fn new(line: impl Into<String>) -> Self {
        Self {
            line: line.into(),
            keeps_place: true,
            kind: FailureKind::Transient,
        }
    }
}

impl Engine {
    /// When the next attempt to connect to the primary is due.
    pub(super) fn next_reconnect(&self) -> Micros {
        match self.replication.primary.as_deref().map(|it| &it.link) {
            Some(Link::Down(again)) => *again,
            _ => NEVER,
        }
    }

    /// Connects if that is due, and sends acknowledgements that the primary waits for.
    pub(super) fn continue_following(&mut self, now: Now, out: &mut Outbox) {
        let Some(primary) = self.replication.primary.as_deref_mut() else {
            return;
        };
        match &mut primary.link {
            Link::Down(again) if *again <= now.monotonic => {
                return self.connect_to_primary(now, out);
            }
            Link::Online(_, stream) => {
                if let Some(offset) = stream.ack_requested_at.take() {
                    self.replication_tasks.logged.awaited =
                        self.persist.keeps_log().then_some(offset);
                    self.send_ack(offset);
                } else if self
                    .replication_tasks
                    .logged
                    .has_awaited(self.persist.progress().durable_offset)
                {
                    self.send_ack(self.replication.backlog.end());
                }
            }
            _ => {}
        }
        self.keep_primary_link_alive(now, out);
    }

    fn connect_to_primary(&mut self, now: Now, out: &mut Outbox) {
        if self.loading.is_some() {
            return;
        }
        let Some(primary) = self.replication.primary.as_deref_mut() else {
            return;
        };
        let (name, port) = (primary.host.to_text(), primary.port);
        if name == LINK_HOST {
            return self.follow_link(now, out);
        }
        match self.host.look_up(&name, port) {
            // The resolver wakes the event loop when it has the address. Check now and then anyway.
            Lookup::Pending => primary.link = Link::Down(now.monotonic.plus(LOOK_AGAIN)),
            Lookup::Known(peer) => {
                let line = format!("Connecting to MASTER {name}:{port}");
                self.host.log(log_event::PRIMARY_CONNECTING, &line);
                if let Some(conn) = self.clients.get_mut(PRIMARY) {
                    conn.session.socket_info = SocketInfo {
                        peer: peer.clone(),
                        local: Endpoint::Ip(([0, 0, 0, 0], 0).into()),
                        descriptor: -1,
                    };
                }
                primary.peer = Some(peer.clone());
                let tls_host = self.config.tls.tls_replication.then_some(name);
                let target = Target { peer, tls_host };
                let ticket = (self.outbound).open(Purpose::Primary, target, &mut out.actions);
                primary.link = Link::Connecting(ticket);
                primary.last_heard = now.monotonic;
                let line = "MASTER <-> REPLICA sync started";
                self.host.log(log_event::PRIMARY_CONNECTING, line);
            }
            Lookup::Unknown(refusal) => {
                let line = format!("Unable to connect to MASTER: {refusal}");
                self.on_primary_lost(now, &LinkFailure::new(line), out);
            }
        }
    }

    /// Follows the log between the servers as if it were the primary.
    fn follow_link(&mut self, now: Now, out: &mut Outbox) {
        let Some((ticket, conn)) = self.connect_to_link() else {
            let line = format!(
                "Unable to follow the log between the servers: the directive {LINK_HOST} names no server"
            );
            return self.on_primary_lost(now, &LinkFailure::new(line), out);
        };
        if let Some(primary) = self.replication.primary.as_deref_mut() {
            primary.peer = None;
            primary.link = Link::Connecting(ticket);
            primary.last_heard = now.monotonic;
        }
        if let Some(conn) = self.clients.get_mut(PRIMARY) {
            conn.session.socket_info = link_socket_info();
        }
        let line = "Following the log between the servers";
        self.host.log(log_event::PRIMARY_CONNECTING, line);
        self.on_outbound_connected(now, conn, Ok(()), out);
    }

    /// Sends something to the primary every second, and closes the connection if the primary was silent for
    /// `repl-timeout`.
    fn keep_primary_link_alive(&mut self, now: Now, out: &mut Outbox) {
        let timeout = Micros::from_secs(u64::from(self.config.replication.repl_timeout_secs));
        let Some(primary) = self.replication.primary.as_deref_mut() else {
            return;
        };
        let Some(ticket) = primary.link.ticket() else {
            return;
        };
        let is_loading = matches!(primary.link, Link::Loading(..));
        if !is_loading && now.monotonic.minus(primary.last_heard) > timeout {
            let line = match primary.link {
                Link::Online(..) => "MASTER timeout: no data nor PING received...",
                Link::Receiving(..) => {
                    "Timeout receiving bulk data from MASTER... If the problem persists try to set the \
                     'repl-timeout' parameter in redis.conf to a larger value."
                }
                _ => "Timeout connecting to the MASTER...",
            };
            return self.on_primary_lost(now, &LinkFailure::new(line), out);
        }
        if now.monotonic < primary.next_ack {
            return;
        }
        primary.next_ack = now.monotonic.plus(Micros::from_secs(1));
        match primary.link {
            Link::Online(..) => self.send_ack(self.replication.backlog.end()),
            Link::Receiving(..) | Link::Loading(..) => {
                if let Some(output) = self.outbound.output(ticket) {
                    output.tail().push(b'\n');
                }
            }
            _ => {}
        }
    }

    /// Sends REPLCONF ACK: the offset that this replica has executed, and the one that is on its disk.
    pub(super) fn send_ack(&mut self, offset: u64) {
        let ticket = self.replication.primary.as_deref();
        let Some(ticket) = ticket.and_then(|primary| primary.link.ticket()) else {
            return;
        };
        let durable = self.persist.keeps_log().then(|| {
            let durable = self.persist.progress().durable_offset;
            self.replication_tasks.logged.durable(durable)
        });
        let (offset, durable) = (offset.to_string(), durable.map(|offset| offset.to_string()));
        let mut words = vec![b"REPLCONF".as_slice(), b"ACK", offset.as_bytes()];
        if let Some(durable) = &durable {
            words.extend([b"FACK".as_slice(), durable.as_bytes()]);
        }
        if let Some(output) = self.outbound.output(ticket) {
            command(output.tail(), words);
        }
    }

    /// Handles an event of the connection to the primary.
    pub(crate) fn on_primary_event(
        &mut self,
        now: Now,
        ticket: ConnectTicket,
        event: ConnectionEvent<'_>,
        out: &mut Outbox,
    ) {
        let known = self.replication.primary.as_deref_mut();
        let Some(primary) = known.filter(|it| it.link.ticket() == Some(ticket)) else {
            return;
        };
        primary.last_heard = now.monotonic;
        let done = match event {
            ConnectionEvent::Open => {
                let client_id = self.clients.take_client_id();
                if let Some(conn) = self.clients.get_mut(PRIMARY) {
                    conn.session.client_id = client_id;
                    conn.session.created = now.monotonic;
                }
                self.begin_handshake(ticket);
                Ok(())
            }
            ConnectionEvent::Received(bytes) => {
                self.observed.stats.repl_bytes_in += bytes.len() as u64;
                if let Some(conn) = self.clients.get_mut(PRIMARY) {
                    conn.session.last_active = now.monotonic;
                    conn.session.bytes_in += bytes.len() as u64;
                }
                self.on_primary_bytes(now, ticket, bytes, out)
            }
            ConnectionEvent::Drained => Ok(()),
            ConnectionEvent::Ended(error) => {
                let why = error.map_or_else(String::new, |error| format!(": {error}"));
                Err(LinkFailure::new(match primary.link {
                    Link::Online(..) => format!("Connection with master lost{why}."),
                    Link::Receiving(..) => {
                        format!("I/O error trying to sync with MASTER: connection lost{why}")
                    }
                    _ => format!("Error condition on socket for SYNC{why}"),
                }))
            }
        };
        if let Err(lost) = done {
            self.on_primary_lost(now, &lost, out);
        }
    }

    fn begin_handshake(&mut self, ticket: ConnectTicket) {
        let settings = &self.config.replication;
        let word = |text: &[u8]| text.to_vec();
        let (user, password) = (settings.masteruser.as_bytes(), settings.masterauth.expose());
        let mut login = vec![word(user), word(password)];
        login.retain(|word| !word.is_empty());
        if password.is_empty() {
            login.clear();
        }
        let introduction = ReplicaInfo {
            auth_args: login,
            port: match (settings.replica_announce_port, &self.config.tls) {
                (0, tls) if tls.tls_replication && tls.tls_port != 0 => tls.tls_port,
                (0, _) => self.config.network.port,
                (port, _) => port,
            },
            address: word(settings.replica_announce_ip.as_bytes()),
            version: READABLE_VERSION,
            is_in_cluster: self.cluster.is_some(),
            wants_snapshot_only: false,
        };
        let mut handshake = Handshake::default();
        if let Some(output) = self.outbound.output(ticket) {
            handshake.start(&introduction, output.tail());
        }
        if let Some(primary) = self.replication.primary.as_deref_mut() {
            debug_assert!(
                matches!(primary.link, Link::Connecting(_)),
                "the handshake comes first"
            );
            primary.link = Link::Handshaking(ticket, Box::new(handshake));
        }
        let line = "Non blocking connect for SYNC fired the event.";
        self.host.log(log_event::PRIMARY_CONNECTED, line);
    }

    fn on_primary_bytes(
        &mut self,
        now: Now,
        ticket: ConnectTicket,
        mut bytes: &[u8],
        out: &mut Outbox,
    ) -> Result<(), LinkFailure> {
        let is_held = self.must_stream_wait();
        while !bytes.is_empty() {
            let Some(primary) = self.replication.primary.as_deref_mut() else {
                return Ok(());
            };
            match &mut primary.link {
                Link::Handshaking(_, handshake) | Link::SnapshotAnnounced(_, handshake, _) => {
                    let mut answer = Vec::new();
                    let step = handshake.read_line(&mut bytes, &mut answer);
                    if let Some(output) = self.outbound.output(ticket) {
                        output.tail().extend_from_slice(&answer);
                    }
                    if let Some(step) = step {
                        self.apply_handshake_step(now, ticket, step)?;
                    }
                }
                Link::Receiving(..) => self.on_snapshot_bytes(&mut bytes, out)?,
                Link::Online(_, stream) => {
                    stream.take(bytes);
                    bytes = &[];
                    // Changes cannot be executed during a pause, for example. Stop reading after a while,
                    // so that the primary buffers them instead of this server.
                    if is_held && !stream.is_paused && stream.pending_bytes() > PENDING_BYTES_MAX {
                        stream.is_paused = true;
                        self.outbound.read(ticket, Reading::Off, &mut out.actions);
                    }
                }
                // These changes were received before reading stopped: they are the first after the snapshot.
                Link::Loading(..) => {
                    primary.unapplied.extend_from_slice(bytes);
                    bytes = &[];
                }
                Link::Down(_) | Link::Connecting(_) => return Ok(()),
            }
        }
        Ok(())
    }

    /// Takes the snapshot's part from `bytes`, and loads the snapshot when it is complete.
    fn on_snapshot_bytes(
        &mut self,
        bytes: &mut &[u8],
        out: &mut Outbox,
    ) -> Result<(), LinkFailure> {
        let primary = self.replication.primary.as_deref_mut();
        let Some(Link::Receiving(_, receiving)) = primary.map(|primary| &mut primary.link) else {
            return Ok(());
        };
        let (disk, loading) = (self.persist.disk(), &mut self.loading);
        let Receiving { receiver, file, .. } = &mut **receiving;
        let mut write = |part: &[u8]| {
            if let Some(file) = file {
                file.check.push(Bytes::copy_from_slice(part));
                return write_all(&disk, file.id, part);
            }
            if let Some(loading) = loading {
                loading.add_bytes(part);
            }
            Ok(())
        };
        let arrived = receiver.receive(bytes, &mut write);
        let state = arrived.map_err(|error| LinkFailure::new(cannot_write(&error)))?;
        if state == ReceiveState::Damaged {
            let line = "The snapshot from MASTER is damaged: its checksum is wrong. The old dataset is kept, \
                        and another snapshot is requested";
            return Err(LinkFailure::new(line));
        }
        let is_complete = state == ReceiveState::Complete;
        let mut keys = u64::MAX;
        if let Some(file) = file {
            if is_complete {
                file.check.finish();
            }
            let checked = check_snapshot(&mut file.check, self.keyspace.count());
            file.keys += checked.map_err(|why| LinkFailure {
                line: format!("{CANNOT_LOAD}: the snapshot of MASTER {why}"),
                keeps_place: true,
                kind: FailureKind::Unsupported,
            })?;
            keys = file.keys;
        }
        if is_complete && keys < self.snapshot_keys_min() {
            let reason = format!("it has only {keys} keys");
            return Err(refusal(&reason, self.cluster.is_some()));
        }
        if is_complete {
            self.end_snapshot_transfer(out);
        }
        Ok(())
    }

    /// Handles a reply of the primary in the handshake.
    fn apply_handshake_step(
        &mut self,
        now: Now,
        ticket: ConnectTicket,
        step: Step,
    ) -> Result<(), LinkFailure> {
        match step {
            Step::Wait | Step::SyncSent => {}
            Step::HandshakeDone => self.end_handshake(ticket)?,
            Step::Continue(id) => {
                self.end_promotion(now);
                if let Some(id) = id.filter(|id| *id != self.replication.history.id) {
                    self.replication.change_id(id);
                    let line = format!("Master replication ID changed to {id}");
                    self.host.log(log_event::REPLICATION_ID_CHANGED, &line);
                    // This server's own replicas learn the new id when they reconnect.
                    self.disconnect_replicas();
                }
                let line = "MASTER <-> REPLICA sync: Master accepted a Partial Resynchronization.";
                self.host.log(log_event::PRIMARY_SYNCED, line);
                let line = "Successful partial resynchronization with master.";
                self.host.log(log_event::PRIMARY_SYNCED, line);
                self.begin_streaming(now, ticket);
            }
            Step::FullResync(id, offset) => {
                self.end_promotion(now);
                if let Some(primary) = self.replication.primary.as_deref_mut() {
                    // With another replication id, the old offsets cannot be compared with the primary's.
                    primary.was_online &= id == self.replication.history.id;
                }
                let line = format!("Full resync from master: {id}:{offset}");
                self.host.log(log_event::PRIMARY_SYNC_STARTED, &line);
                self.expect_snapshot(Some((id, offset)));
            }
            Step::Snapshot(ends) => self.receive_snapshot(now, ends)?,
            Step::RetryLater(why) => {
                let line = format!(
                    "Master is currently unable to PSYNC but should be in the future: {why}"
                );
                return Err(LinkFailure::new(line));
            }
            Step::PromotionRejected(why) => {
                self.on_promotion_refused(now);
                let line = format!("Failover target rejected psync request: {why}");
                return Err(LinkFailure::new(line));
            }
            Step::Failed(why) => return Err(LinkFailure::new(why)),
        }
        Ok(())
    }

    fn disconnect_replicas(&mut self) {
        let rows = self.replication.replicas.iter();
        for id in rows.map(|row| row.conn).collect::<Vec<_>>() {
            self.clients.close_now(id);
        }
    }

    pub(super) fn send_psync(&mut self, ticket: ConnectTicket) {
        let (id, offset) = (self.replication.history.id, self.replication.backlog.end());
        let Some(primary) = self.replication.primary.as_deref_mut() else {
            return;
        };
        let promotes = primary.promotion != Promotion::NotNeeded;
        let place = (promotes || !primary.needs_snapshot).then_some((id, offset));
        if place.is_some() {
            let line = format!(
                "Trying a partial resynchronization (request {id}:{}).",
                offset + 1
            );
            self.host.log(log_event::PRIMARY_SYNC_STARTED, &line);
        }
        if primary.promotion == Promotion::Pending {
            primary.promotion = Promotion::Requested;
        }
        if let (Link::Handshaking(_, handshake), Some(output)) =
            (&mut primary.link, self.outbound.output(ticket))
        {
            handshake.send_psync(place, promotes, output.tail());
        }
    }

    fn expect_snapshot(&mut self, place: Option<(ReplicationId, u64)>) {
        if let Some(primary) = self.replication.primary.as_deref_mut() {
            let link = std::mem::replace(&mut primary.link, Link::Down(NEVER));
            primary.link = match link {
                Link::Handshaking(ticket, handshake) => {
                    Link::SnapshotAnnounced(ticket, handshake, place)
                }
                other => other,
            };
        }
    }

    /// Begins to receive a snapshot: the next byte from the primary is its first.
    fn receive_snapshot(&mut self, now: Now, ends: SnapshotEnd) -> Result<(), LinkFailure> {
        let receiver = SnapshotReceiver::new(ends);
        let file = self.prepare_snapshot_target(now, receiver.total().unwrap_or(0))?;
        let is_loaded_now = file.is_none();
        let whereto = if is_loaded_now { "parser" } else { "disk" };
        let line = match receiver.total() {
            Some(bytes) => {
                format!("MASTER <-> REPLICA sync: receiving {bytes} bytes from master to {whereto}")
            }
            None => format!(
                "MASTER <-> REPLICA sync: receiving streamed RDB from master with EOF to {whereto}"
            ),
        };
        self.host.log(log_event::PRIMARY_SNAPSHOT, &line);
        if is_loaded_now {
            self.host.log(log_event::PRIMARY_SNAPSHOT, LOADING_BEGINS);
        }
        let Some(primary) = self.replication.primary.as_deref_mut() else {
            return Ok(());
        };
        let link = std::mem::replace(&mut primary.link, Link::Down(NEVER));
        debug_assert!(
            link.ticket().is_some(),
            "without a connection, this server would never connect again"
        );
        let (Some(ticket), place) = (
            link.ticket(),
            match &link {
                Link::SnapshotAnnounced(_, _, place) => *place,
                _ => None,
            },
        ) else {
            return Ok(());
        };
        let receiving = Receiving {
            receiver,
            file,
            place,
        };
        primary.link = Link::Receiving(ticket, Box::new(receiving));
        Ok(())
    }

    /// Opens a file for a snapshot of `len` bytes. Returns `None` if the snapshot is loaded while it is
    /// received, because the old dataset is empty or stays in service.
    fn prepare_snapshot_target(
        &mut self,
        now: Now,
        len: u64,
    ) -> Result<Option<ReceivedFile>, LinkFailure> {
        let is_swapped = self.config.replication.repl_diskless_load == DisklessLoad::SwapDb;
        let is_empty = self.keyspace.iter().all(Db::is_empty);
        let keys_min = self.snapshot_keys_min();
        let is_direct = is_empty || is_swapped && keys_min == 0;
        if is_direct && self.begin_async_loading(now, len) {
            (self.persist).set_async_loading(is_swapped, &self.config);
            return Ok(None);
        }
        let check = PushReader::for_check(self.receiving_options());
        let no_memory = || LinkFailure::new("There is no memory for checking a snapshot");
        let check = check.ok_or_else(no_memory)?;
        let path = self.persist.temporary(now, &self.config);
        let id = self.persist.disk().borrow_mut().open(&path, Open::Create);
        let id = id.map_err(|error| LinkFailure::new(cannot_write(&error)))?;
        Ok(Some(ReceivedFile {
            id,
            path,
            check,
            keys: 0,
        }))
    }

    /// How many keys the announced snapshot must have to replace the data of this server. Any number, if the
    /// snapshot continues the history of these data.
    fn snapshot_keys_min(&self) -> u64 {
        let primary = self.replication.primary.as_deref();
        let place = match primary.map(|it| &it.link) {
            Some(Link::SnapshotAnnounced(_, _, place)) => *place,
            Some(Link::Receiving(_, receiving)) => receiving.place,
            _ => None,
        };
        let is_continued =
            place.is_some_and(|(id, offset)| self.replication.history.continues(id, offset));
        match primary {
            Some(primary) if !is_continued => primary.keys_min,
            _ => 0,
        }
    }

    /// The snapshot was received completely. It replaces the old dataset at the end of the turn.
    fn end_snapshot_transfer(&mut self, out: &mut Outbox) {
        let Some(primary) = self.replication.primary.as_deref_mut() else {
            return;
        };
        let link = std::mem::replace(&mut primary.link, Link::Down(NEVER));
        debug_assert!(
            matches!(link, Link::Receiving(..)),
            "there is no snapshot to load"
        );
        let Link::Receiving(ticket, receiving) = link else {
            return;
        };
        primary.link = Link::Loading(ticket, receiving.place);
        (primary.was_online, primary.predecessor_contact) = (false, None);
        self.outbound.read(ticket, Reading::Off, &mut out.actions);
        self.disconnect_replicas();
        let Some(ReceivedFile { id, path, .. }) = receiving.file else {
            if let Some(loading) = &mut self.loading {
                loading.add_bytes(&[]);
            }
            return;
        };
        self.persist.disk().borrow_mut().close(id);
        let len = receiving.receiver.received;
        self.replication_tasks.received_file = Some((path, len));
    }

    /// Begins to load the snapshot that was received into a file, if there is one. Not while a script is
    /// suspended: it would find the old dataset gone.
    pub(crate) fn load_received_file(&mut self, now: Now) {
        let Some((path, len)) = self.replication_tasks.received_file.take() else {
            return;
        };
        debug_assert!(
            self.suspended_script.is_none(),
            "the dataset of a suspended script must not change"
        );
        let link = self.replication.primary.as_deref().map(|it| &it.link);
        let Some(&Link::Loading(_, place)) = link else {
            // The connection was lost before the old dataset was deleted: the next one continues from there.
            self.persist.disk().borrow_mut().start_removal(&path);
            return;
        };
        let line = "MASTER <-> REPLICA sync: Flushing old data";
        self.host.log(log_event::PRIMARY_SNAPSHOT, line);
        self.host.log(log_event::PRIMARY_SNAPSHOT, LOADING_BEGINS);
        self.begin_loading_from_primary(now, &path, len);
        // The old dataset is deleted: even if the connection fails now, its offset is no longer valid.
        self.adopt_position(place);
    }

    /// Takes over the primary's replication id and offset, which the new dataset belongs to. If the primary
    /// did not name them, a random id makes sure that no partial resync follows.
    fn adopt_position(&mut self, place: Option<(ReplicationId, u64)>) {
        let (id, offset) = place.unwrap_or_else(|| (ReplicationId::draw(&mut self.rng), 0));
        self.replication.history = History::new(id);
        let primary = self.replication.primary.as_deref();
        self.replication.ancestors = primary.map(|it| it.ancestors).unwrap_or_default();
        self.replication.backlog = Backlog::new(offset);
        self.replication.last_change = place.map(|(_, offset)| offset);
        self.replication.is_streaming = true;
        // The log on disk belongs to the old replication id.
        self.replication_tasks.logged = LoggedOffsets::default();
    }

    /// The primary's snapshot cannot be loaded.
    pub(crate) fn fail_loading_from_primary(&mut self, now: Now, why: &str, out: &mut Outbox) {
        // If it was being loaded beside the old dataset, that is still there. Otherwise this server has no
        // data, and must not wait for long.
        let keeps_place = self.loading.is_some();
        let lost = LinkFailure {
            line: format!("{CANNOT_LOAD}: {why}"),
            keeps_place,
            kind: match keeps_place {
                true => FailureKind::Unsupported,
                false => FailureKind::Transient,
            },
        };
        self.on_primary_lost(now, &lost, out);
    }

    /// The primary's snapshot was loaded, which names these slots as open. The changes that follow it begin in database `db`.
    pub(crate) fn end_loading_from_primary(
        &mut self,
        now: Now,
        db: DbIndex,
        open_slots: &[OpenSlot],
        out: &mut Outbox,
    ) {
        self.replication.db = db;
        if let Some(conn) = self.clients.get_mut(PRIMARY) {
            conn.session.db = db;
        }
        let link = self.replication.primary.as_deref().map(|it| &it.link);
        // If the connection was lost while loading, the next one continues from the snapshot's offset.
        if let Some(&Link::Loading(ticket, place)) = link {
            self.adopt_position(place);
            self.begin_streaming(now, ticket);
            self.outbound.read(ticket, Reading::On, &mut out.actions);
            self.send_ack(self.replication.backlog.end());
            let line = "MASTER <-> REPLICA sync: Finished with success";
            self.host.log(log_event::PRIMARY_SYNCED, line);
        }
        if let Some(bus) = &mut self.cluster {
            // What this node has noted before may be over. Valkey names them in the snapshot, and Dovetail in the changes after it.
            bus.follow_open_slots(open_slots);
            self.migrations.forget_copied(now.unix_ms());
        }
        self.as_internal(now, |runner| {
            runner.ctx.update_recording();
            runner.restart_log();
        });
    }

    /// From now on the primary sends changes.
    fn begin_streaming(&mut self, now: Now, ticket: ConnectTicket) {
        let offset = self.replication.backlog.end();
        let Some(primary) = self.replication.primary.as_deref_mut() else {
            return;
        };
        debug_assert!(
            primary.unapplied.is_empty() || matches!(primary.link, Link::Loading(..)),
            "these changes belong to another connection"
        );
        // The primary decides how long its values are.
        let reader = Reader::for_stream(offset).with_word_limit(u64::MAX);
        let mut stream = Stream::new(reader);
        stream.take(&std::mem::take(&mut primary.unapplied));
        primary.link = Link::Online(ticket, Box::new(stream));
        primary.was_online = true;
        primary.needs_snapshot = false;
        primary.sacrifice = Sacrifice::Nothing;
        primary.online_since = now.monotonic;
        primary.last_heard = now.monotonic;
        self.replication
            .update_restriction(now.monotonic, &self.config);
    }

    /// The connection to the primary was lost: logs why, and plans the next attempt.
    pub(super) fn on_primary_lost(&mut self, now: Now, lost: &LinkFailure, out: &mut Outbox) {
        let Some(primary) = self.replication.primary.as_deref_mut() else {
            return;
        };
        let (wait, is_news) = primary.note_failure(now.monotonic, lost.kind, &lost.line);
        let link = primary.disconnect(now.monotonic, now.monotonic.plus(wait));
        self.as_internal(now, |runner| runner.close_primary_link(link, out));
        if !lost.keeps_place {
            // This server's own replicas have received changes that are not continued: they need a full resync.
            self.disconnect_replicas();
            let id = ReplicationId::draw(&mut self.rng);
            self.replication.end_stream(id);
        }
        let event = if is_news {
            log_event::PRIMARY_LOST
        } else {
            log_event::PRIMARY_LOST.at(LogLevel::Verbose)
        };
        self.host.log(event, &lost.line);
        self.replication
            .update_restriction(now.monotonic, &self.config);
        self.on_promotion_link_lost(now, out);
    }
}

fn write_all(disk: &SharedDisk, file: FileId, mut part: &[u8]) -> Result<(), DiskError> {
    while !part.is_empty() {
        let taken = disk.borrow_mut().write(file, part)?;
        debug_assert!(taken > 0, "the disk takes nothing: this loop would not end");
        part = &part[taken..];
    }
    Ok(())
}

fn cannot_write(error: &DiskError) -> String {
    format!(
        "Write error or short write writing to the DB dump file needed for MASTER <-> REPLICA synchronization: {error}"
    )
}

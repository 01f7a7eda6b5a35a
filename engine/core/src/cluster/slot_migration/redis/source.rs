//! The connections to a source that runs Redis, for an import.
//!
//! Shape: `import` reads one stream: first the snapshot, then the changes. Those that arrive earlier wait here.
//! Invariant: this node takes the slots only if the source has run no MSETEX meanwhile, and still pauses writes. An
//! [`Inspection`] checks the source before the snapshot, and again before and after the last changes.

use super::inspection::{Inspection, PAUSE_TIMEOUT, Report};
use super::internal::is_trusted;
use super::write_internal_login;
use crate::cluster::slot_migration::jobs::{TICK, note_ack, range_args, write_sync};
use crate::cluster::slot_migration::state::Job;
use crate::outbound::{
    ConnectionEvent, Purpose, address_of_node, cause_text, close_connection, connect_to_node,
    send_bytes, set_reading,
};
use crate::server_state::ServerState;
use dovetail_aof::Reader;
use dovetail_base::{Micros, Now};
use dovetail_cluster::NodeId;
use dovetail_cluster::migration::REDIS_PAUSE_TIMEOUT_MIN;
use dovetail_seam::machine::ConnectTicket;
use dovetail_seam::poller::{Close, Reading};
use std::collections::VecDeque;

/// This node reads so many bytes of changes ahead; the source must keep the others. With much less, it would seem to have caught
/// up whenever it reads again, and the source would pause writes too early.
const CHANGES_BYTES_MAX: u64 = 32 << 20;
/// The maximum length of a reply in a handshake, in bytes.
const LINE_BYTES_MAX: usize = 4 << 10;

/// A connection, which begins with a handshake.
#[derive(Debug)]
struct Channel {
    ticket: ConnectTicket,
    /// The requests without a reply. Only the first one is sent, because the last one must find no unsent replies.
    requests: VecDeque<Vec<u8>>,
    /// The beginning of its reply.
    line: Vec<u8>,
    is_paused: bool,
    has_ended: bool,
}

/// Connects to the source `node`. Returns the connection, and the login to send on it.
fn connect_to_source(
    server: &mut ServerState,
    node: NodeId,
) -> Result<(ConnectTicket, Vec<u8>), String> {
    let to = address_of_node(server, node).ok_or("the address of the source is unknown")?;
    // The source gives no password, and its commands run here without ACL rules.
    if !is_trusted(&server.ctx(), &to.peer, b"cluster|syncslots") {
        return Err("the source is not in cluster-trusted-networks".to_owned());
    }
    let mut login = Vec::new();
    write_internal_login(&mut login, server, node)?;
    let ticket = connect_to_node(server, Purpose::SlotMigration, node, to);
    Ok((ticket, login))
}

impl Channel {
    /// Connects to `node`. The handshake is the login, and these messages.
    fn open(server: &mut ServerState, node: NodeId, messages: &[&[&[u8]]]) -> Result<Self, String> {
        let (ticket, login) = connect_to_source(server, node)?;
        let mut requests = VecDeque::from([login]);
        requests.extend(messages.iter().map(|args| {
            let mut request = Vec::new();
            write_sync(&mut request, args);
            request
        }));
        Ok(Self {
            ticket,
            requests,
            line: Vec::new(),
            is_paused: false,
            has_ended: false,
        })
    }

    fn send_request(&self, server: &mut ServerState) {
        if let Some(request) = self.requests.front() {
            send_bytes(server, self.ticket, request);
        }
    }

    /// Reads the replies of the handshake, and sends the next request after each. Returns the bytes
    /// that follow the handshake.
    fn receive<'b>(
        &mut self,
        server: &mut ServerState,
        mut bytes: &'b [u8],
    ) -> Result<&'b [u8], String> {
        while !self.requests.is_empty()
            && let Some((&byte, rest)) = bytes.split_first()
        {
            bytes = rest;
            if byte != b'\n' && self.line.len() < LINE_BYTES_MAX {
                self.line.push(byte);
                continue;
            }

            match std::mem::take(&mut self.line).trim_ascii_end() {
                // The source sends empty lines while it waits for another child process.
                [] => {}
                [b'+', ..] => {
                    self.requests.pop_front();
                    self.send_request(server);
                }
                [b'-', line @ ..] | line => {
                    return Err(format!("the source has refused: {}", line.escape_ascii()));
                }
            }
        }
        Ok(bytes)
    }

    fn pause(&mut self, server: &mut ServerState, is_paused: bool) {
        if std::mem::replace(&mut self.is_paused, is_paused) != is_paused {
            let reading = if is_paused { Reading::Off } else { Reading::On };
            set_reading(server, self.ticket, reading);
        }
    }
}

/// A source that runs Redis.
#[derive(Debug)]
pub(in crate::cluster) struct RedisSource {
    name: NodeId,
    node: NodeId,
    ranges: Vec<String>,
    began_at: Micros,
    /// When the next PING on the bus, or the next `ACK`, is due.
    next_message: Micros,
    main: Option<Channel>,
    snapshot: Option<Channel>,
    inspection: Option<Inspection>,
    /// The source's count of MSETEX before the snapshot.
    msetex_calls: Option<Vec<u8>>,
    /// The changes that wait for the end of the snapshot, and their length. `None` after that end.
    early: Option<(Reader, u64)>,
    /// The offset that the AOF must reach before this node takes over.
    log_end: Option<u64>,
}

impl RedisSource {
    pub(in crate::cluster) fn new(job: &Job, now: Now) -> Self {
        Self {
            name: job.name,
            node: job.source,
            ranges: range_args(&job.slots),
            began_at: now.monotonic,
            next_message: now.monotonic,
            main: None,
            snapshot: None,
            inspection: None,
            msetex_calls: None,
            early: Some((Reader::for_stream(0), 0)),
            log_end: None,
        }
    }

    fn tickets(&self) -> impl Iterator<Item = ConnectTicket> {
        let channels = self
            .main
            .iter()
            .chain(&self.snapshot)
            .map(|channel| channel.ticket);
        channels.chain(self.inspection.iter().map(|inspection| inspection.ticket))
    }

    /// Whether this is one of the connections.
    pub(in crate::cluster) fn has(&self, ticket: ConnectTicket) -> bool {
        self.tickets().any(|own| own == ticket)
    }

    /// Handles an event of one of the connections. Returns the next bytes of the stream.
    pub(in crate::cluster) fn on_event<'b>(
        &mut self,
        server: &mut ServerState,
        ticket: ConnectTicket,
        event: &ConnectionEvent<'b>,
    ) -> Result<&'b [u8], String> {
        if let Some(inspection) = &mut self.inspection
            && inspection.ticket == ticket
        {
            inspection.on_event(server, event)?;
            return Ok(&[]);
        }

        let is_main = self.main.as_ref().is_some_and(|main| main.ticket == ticket);
        let mut channels = [&mut self.main, &mut self.snapshot].into_iter().flatten();
        let Some(channel) = channels.find(|channel| channel.ticket == ticket) else {
            return Ok(&[]);
        };

        match event {
            ConnectionEvent::Open => channel.send_request(server),
            ConnectionEvent::Drained => {}
            // The end of the snapshot may still wait to be executed.
            ConnectionEvent::Ended(_) if !is_main && channel.requests.is_empty() => {
                channel.has_ended = true
            }
            ConnectionEvent::Ended(error) => {
                return Err(format!(
                    "the connection was lost{}",
                    cause_text(error.clone())
                ));
            }
            ConnectionEvent::Received(bytes) => {
                let bytes = channel.receive(server, bytes)?;
                // The stream continues on the main connection when the snapshot has ended.
                let is_in_snapshot = self.early.is_some();
                let carries_stream = if is_in_snapshot { !is_main } else { is_main };
                if carries_stream {
                    return Ok(bytes);
                }
                if let Some((reader, len)) = &mut self.early {
                    reader.push(bytes);
                    *len += bytes.len() as u64;
                }
            }
        }
        Ok(&[])
    }

    /// Returns the rest of the stream, and how many bytes of it have arrived.
    pub(in crate::cluster) fn end_snapshot(&mut self) -> Result<(Reader, u64), String> {
        Ok(self
            .early
            .take()
            .ok_or("the source has ended its snapshot twice")?)
    }

    /// Opens, pauses and closes the connections. `waiting` is the number of received bytes that are
    /// not executed yet, if they contain a whole command. `is_behind` says that there are too many
    /// of them to read more of the snapshot.
    pub(in crate::cluster) fn advance(
        &mut self,
        server: &mut ServerState,
        waiting: Option<u64>,
        is_behind: bool,
    ) -> Result<(), String> {
        let Some(main) = &mut self.main else {
            return self.connect(server);
        };
        // `early` counts the bytes of changes that wait for the end of the snapshot. It is `None`
        // after that end, when the snapshot's connection is no longer needed.
        let early = self.early.as_ref().map(|(_, len)| *len);
        let buffered_changes = early.or(waiting).unwrap_or(0);
        main.pause(server, buffered_changes > CHANGES_BYTES_MAX);

        match (&mut self.snapshot, early) {
            (None, Some(_)) if main.requests.is_empty() => {
                let request: [&[u8]; 2] = [b"RDBCHANNEL", &self.name.digits()];
                self.snapshot = Some(Channel::open(server, self.node, &[&request])?);
            }
            (Some(snapshot), Some(_)) if snapshot.has_ended && waiting.is_none() => {
                return Err("the connection was lost".to_owned());
            }
            (Some(snapshot), Some(_)) => snapshot.pause(server, is_behind),
            (Some(snapshot), None) => {
                close_connection(server, snapshot.ticket, Close::Now);
                self.snapshot = None;
            }
            (None, _) => {}
        }
        Ok(())
    }

    /// Opens the main connection after the first inspection. That needs a new heartbeat of the
    /// source, because its secret can change whenever a node joins.
    fn connect(&mut self, server: &mut ServerState) -> Result<(), String> {
        let is_due = self.is_message_due(server.now);
        let bus = server
            .cluster
            .as_deref_mut()
            .ok_or("this node is in no cluster")?;
        if !bus.has_answered_since(self.node, self.began_at) {
            if is_due {
                bus.ask(self.node);
            }
            return Ok(());
        }

        let (me, name) = (bus.present_view().me().id.digits(), self.name.digits());
        if self.inspect(server)?.is_none() {
            return Ok(());
        }

        let mut sync: Vec<&[u8]> = vec![b"SYNC", &name];
        sync.extend(self.ranges.iter().map(String::as_bytes));
        let conf: [&[u8]; 3] = [b"CONF", b"NODE-ID", &me];
        self.main = Some(Channel::open(server, self.node, &[&conf, &sync])?);
        self.next_message = server.now.monotonic;
        Ok(())
    }

    fn is_message_due(&mut self, now: Now) -> bool {
        let is_due = self.next_message <= now.monotonic;
        if is_due {
            self.next_message = now.monotonic.plus(TICK);
        }
        is_due
    }

    /// Tells the source from time to time how many bytes of changes this node has executed.
    pub(in crate::cluster) fn acknowledge(&mut self, server: &mut ServerState, executed: u64) {
        if self.is_message_due(server.now)
            && let Some(main) = &self.main
        {
            let mut ack = Vec::new();
            write_sync(
                &mut ack,
                &[b"ACK", b"wait-stream-eof", executed.to_string().as_bytes()],
            );
            send_bytes(server, main.ticket, &ack);
            note_ack(&mut server.migrations, server.now, self.name);
        }
    }

    /// Asks the source for its state. Returns its answer once that has arrived; the call after that
    /// asks again.
    ///
    /// # Errors
    /// When the source may have left a change out, or would not pause writes for long enough.
    pub(in crate::cluster::slot_migration) fn inspect(
        &mut self,
        server: &mut ServerState,
    ) -> Result<Option<Report>, String> {
        let Some(inspection) = &mut self.inspection else {
            let (ticket, login) = connect_to_source(server, self.node)?;
            self.inspection = Some(Inspection::new(ticket, login, self.name));
            return Ok(None);
        };
        let Some(report) = inspection.report()? else {
            return Ok(None);
        };
        close_connection(server, inspection.ticket, Close::Now);
        self.inspection = None;

        let calls = &report.msetex_calls;
        if self.msetex_calls.get_or_insert_with(|| calls.clone()) != calls {
            return Err("the source has run MSETEX, which Redis does not pass on".to_owned());
        }
        if report.pause_timeout < REDIS_PAUSE_TIMEOUT_MIN {
            let least = REDIS_PAUSE_TIMEOUT_MIN.as_millis();
            return Err(format!("{PAUSE_TIMEOUT} of the source is below {least}"));
        }
        Ok(Some(report))
    }

    /// Whether the changes before the first call are as durable as a reply to a write would need.
    pub(in crate::cluster) fn is_logged(&mut self, server: &ServerState) -> bool {
        let end = *self
            .log_end
            .get_or_insert_with(|| server.propagation.last_record_end());
        server.persistence.delays_until(end, end).is_none()
    }

    pub(in crate::cluster) fn close(&self, server: &mut ServerState) {
        for ticket in self.tickets() {
            close_connection(server, ticket, Close::Now);
        }
    }
}

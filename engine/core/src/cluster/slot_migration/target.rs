//! Translates between the messages of a target node and the events and actions of an export.

use super::export::Export;
use super::handover::OTHER_MODE;
use super::jobs::{note_ack, write_establish, write_sync};
use super::redis;
use super::state::ESTABLISHED;
use crate::cluster::SlotMigrations;
use crate::outbound::{ConnectionEvent, close_connection, send_bytes, server_login, write_login};
use crate::server_state::ServerState;
use dovetail_aof::write::command;
use dovetail_cluster::NodeId;
use dovetail_cluster::migration::Failure;
use dovetail_cluster::migration::export::Event;
use dovetail_config::Config;
use dovetail_resp::Value;
use dovetail_seam::poller::Close;

/// How the stream reaches the target, in either dialect.
impl Export {
    /// The bytes that the poller has got for the target, and has not sent yet.
    pub(super) fn unsent(&self, server: &ServerState) -> usize {
        match &self.redis {
            Some(redis) => redis.unsent(server),
            None => server.outbound.unsent(self.ticket),
        }
    }

    /// Hands the queue to the poller.
    pub(super) fn flush(&mut self, server: &mut ServerState) {
        if let Some(redis) = &mut self.redis {
            if !redis.is_following() {
                // Redis says nothing during the snapshot, but it reads.
                self.heard_at = server.now.monotonic;
            }
            redis.send(server, std::mem::take(&mut self.queue));
        } else if let Some(output) = server.outbound.output(self.ticket) {
            output.splice(std::mem::take(&mut self.queue).into());
        }
    }

    /// Shows the target that this node is alive.
    pub(super) fn keep_alive(&mut self, server: &mut ServerState) {
        let Some(redis) = &self.redis else {
            self.send(b"ACK");
            return;
        };
        let mut ping = Vec::new();
        command(&mut ping, ["PING"]);
        // Redis would close the connection for questions after its `timeout`.
        send_bytes(server, self.ticket, &ping);
        if !redis.is_following() {
            self.queue.extend(ping);
        }
    }

    /// Tells the target that it has all keys.
    pub(super) fn end_snapshot(&mut self, server: &mut ServerState) {
        self.send(b"SNAPSHOT-EOF");
        if let Some(redis) = &mut self.redis {
            redis.end_snapshot(server, std::mem::take(&mut self.queue));
            self.db = None;
        }
    }

    /// Queues what precedes the keys.
    pub(super) fn begin_copy(&mut self, server: &ServerState) {
        if self.redis.is_none() {
            self.send(b"ACK");
            return;
        }
        // As from a source that runs Redis, the libraries come before the keys.
        for library in server.scripts.functions.libraries() {
            let load = [b"FUNCTION".as_slice(), b"LOAD", b"REPLACE", &library.source];
            command(&mut self.queue, load);
        }
    }

    /// Asks the target for an `ACK`, which it sends when it has processed all that came before.
    pub(super) fn request_ack(&mut self) {
        self.send(b"ACK");
    }

    /// Tells the target that no further change follows. Redis learns that only with the grant.
    pub(super) fn announce_pause(&mut self) {
        if self.redis.is_none() {
            self.send(b"PAUSED");
        }
    }

    /// Permits the target to take over.
    pub(super) fn send_grant(&mut self) {
        if self.redis.is_some() {
            self.send(b"STREAM-EOF");
        } else {
            self.send(b"FAILOVER-GRANTED");
        }
    }

    /// Adds a message of `CLUSTER SYNCSLOTS` to the queue.
    fn send(&mut self, subcommand: &[u8]) {
        write_sync(&mut self.queue, &[subcommand]);
    }

    /// Closes all connections with the target.
    pub(super) fn close(&self, server: &mut ServerState) {
        close_connection(server, self.ticket, Close::Now);
        if let Some(redis) = &self.redis {
            redis.close(server);
        }
    }
}

/// Handles an event of the connection that this node has opened to a target.
pub(super) fn on_target_event(
    server: &mut ServerState,
    export: &mut Export,
    event: ConnectionEvent<'_>,
) {
    // With Redis, this connection carries only questions. An answer does not show that the target
    // reads the stream.
    let carries_stream = export.redis.is_none();
    if carries_stream {
        export.heard_at = server.now.monotonic;
    }
    export.is_connected = !matches!(event, ConnectionEvent::Ended(_));

    match event {
        ConnectionEvent::Open if carries_stream => {
            greet_target(&server.migrations, &server.config, export);
        }
        ConnectionEvent::Open => redis::target::greet(server, export),
        ConnectionEvent::Drained => {}
        ConnectionEvent::Ended(error) => {
            export.handle(server, Event::ConnectionLost(error));
            if carries_stream {
                export.handle(server, Event::StreamClosed);
            }
        }
        ConnectionEvent::Received(bytes) => on_target_bytes(server, export, bytes),
    }
}

/// Sends the target AUTH, if needed, and the `ESTABLISH` message that begins the migration.
fn greet_target(migrations: &SlotMigrations, config: &Config, export: &mut Export) {
    if let Some(job) = migrations.find(export.name) {
        let has_login = write_login(&mut export.queue, &server_login(config));
        export.missing_replies += 1 + usize::from(has_login);
        write_establish(&mut export.queue, job);
    }
}

/// Gives the machine an event for each complete message of the target.
fn on_target_bytes(server: &mut ServerState, export: &mut Export, bytes: &[u8]) {
    export.reader.push(bytes);
    loop {
        let value = match export.reader.pull() {
            Ok(Some(value)) => value,
            Ok(None) => return,
            Err(_) => {
                let why = "the target has sent something that is no reply";
                export.handle(server, Event::Fault(why.into()));
                return;
            }
        };

        let event = match &mut export.redis {
            Some(redis) => redis.event_for(&value),
            None if export.missing_replies > 0 => handshake_event(export, &value),
            None => Some(message_event(&value, server.replication.is_linearizable())),
        };
        if let Some(event) = event {
            if matches!(event, Event::Acked) {
                note_ack(&mut server.migrations, server.now, export.name);
            }
            export.handle(server, event);
        }
    }
}

/// Translates the reply to AUTH or to `ESTABLISH`. The last reply accepts the migration.
fn handshake_event(export: &mut Export, reply: &Value) -> Option<Event> {
    if let Value::Error(line) = reply {
        let line = String::from_utf8_lossy(line);
        let why = format!("the target has refused them: {line}");
        return Some(Event::Fault(why.into()));
    }

    export.missing_replies -= 1;
    if export.missing_replies > 0 {
        return None;
    }
    let has_lease = *reply == Value::Status(ESTABLISHED.into());
    Some(Event::Accepted { has_lease })
}

/// Translates a message that a target sends after the handshake, in the dialect of Valkey.
fn message_event(value: &Value, is_linearizable: bool) -> Event {
    let Some((subcommand, shard)) = parse_message(value) else {
        return Event::Fault(Failure::UnexpectedFromTarget);
    };
    match (subcommand.as_slice(), shard) {
        (b"ACK", _) => Event::Acked,
        (b"REQUEST-PAUSE", _) => Event::PauseRequested,
        (b"REQUEST-FAILOVER", Some(shard)) if is_linearizable => Event::OfferRequested { shard },
        (b"REQUEST-FAILOVER", None) if !is_linearizable => Event::GrantRequested,
        (b"REQUEST-FAILOVER", _) => Event::Fault(OTHER_MODE.into()),
        _ => Event::Fault(Failure::UnexpectedFromTarget),
    }
}

/// Parses `CLUSTER SYNCSLOTS subcommand [id]`. Returns the subcommand in upper case and the ID, or
/// `None` for any other message.
fn parse_message(value: &Value) -> Option<(Vec<u8>, Option<NodeId>)> {
    let Value::Array(args) = value else {
        return None;
    };
    let [
        Value::Bulk(name),
        Value::Bulk(container),
        Value::Bulk(subcommand),
        rest @ ..,
    ] = args.as_slice()
    else {
        return None;
    };

    let id = match rest {
        [] => None,
        [Value::Bulk(id)] => Some(NodeId::parse(id)?),
        _ => return None,
    };
    let is_syncslots =
        name.eq_ignore_ascii_case(b"cluster") && container.eq_ignore_ascii_case(b"syncslots");
    is_syncslots.then(|| (subcommand.to_ascii_uppercase(), id))
}

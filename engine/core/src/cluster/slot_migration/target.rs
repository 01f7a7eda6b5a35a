//! The messages that the source of a slot migration exchanges with the target node.

use super::export::{Export, Handover, Settling};
use super::handover::OTHER_MODE;
use super::jobs::{enter_stage, fail_migration, note_ack, write_establish};
use super::redis;
use super::state::{ESTABLISHED, Stage};
use crate::cluster::SlotMigrations;
use crate::outbound::{
    ConnectionEvent, cause_text, close_connection, send_bytes, server_login, write_login,
};
use crate::server_state::ServerState;
use dovetail_aof::write::command;
use dovetail_cluster::NodeId;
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
            return self.send(b"ACK");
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

    /// Permits the target to take over, with the message `word`.
    pub(super) fn grant(&mut self, server: &mut ServerState, word: &[u8]) {
        self.granted_at = Some(server.now.monotonic);
        self.send(word);
        enter_stage(
            &mut server.migrations,
            server.now,
            self.name,
            Stage::Granted,
        );
    }

    pub(super) fn close(&self, server: &mut ServerState) {
        close_connection(server, self.ticket, Close::Now);
        if let Some(redis) = &self.redis {
            redis.close(server);
        }
    }
}

/// Handles an event of the connection to a target.
pub(super) fn on_target_event(
    server: &mut ServerState,
    export: &mut Export,
    event: ConnectionEvent<'_>,
) {
    // An answer of Redis does not show that it reads the stream.
    if export.redis.is_none() {
        export.heard_at = server.now.monotonic;
    }
    export.is_connected = !matches!(event, ConnectionEvent::Ended(_));
    if !export.is_connected && export.redis.is_none() {
        server
            .migrations
            .note_closed(export.name, server.now.monotonic);
    }
    let name = export.name;
    match event {
        ConnectionEvent::Open if export.redis.is_some() => redis::target::greet(server, export),
        ConnectionEvent::Open => greet_target(&server.migrations, &server.config, export),
        ConnectionEvent::Drained => {}
        // The target has permission to take over, so it probably owns the slots. Ask it now instead of waiting for
        // its next heartbeat.
        ConnectionEvent::Ended(_) if export.granted_at.is_some() => {
            if let Some(bus) = server.cluster.as_deref_mut() {
                bus.ask(export.target);
            }
        }
        ConnectionEvent::Ended(error) => {
            let why = cause_text(error);
            fail_migration(server, name, &format!("the connection was lost{why}"));
        }
        ConnectionEvent::Received(bytes) => {
            export.reader.push(bytes);
            loop {
                match export.reader.pull() {
                    Ok(Some(value)) => on_target_value(server, export, value),
                    Ok(None) => return,
                    Err(_) => {
                        let why = "the target has sent something that is no reply";
                        return fail_migration(server, name, why);
                    }
                }
            }
        }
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

fn on_target_value(server: &mut ServerState, export: &mut Export, value: Value) {
    let name = export.name;
    if export.redis.is_some() {
        if let Err(why) = redis::target::on_reply(server, export, &value) {
            fail_migration(server, name, &why);
        }
        return;
    }
    if export.missing_replies > 0 {
        if let Value::Error(line) = value {
            let line = String::from_utf8_lossy(&line);
            return fail_migration(
                server,
                name,
                &format!("the target has refused them: {line}"),
            );
        }
        export.missing_replies -= 1;
        if export.missing_replies == 0 {
            if let Some(job) = server.migrations.find_running(name) {
                job.grant.has_lease = value == Value::Status(ESTABLISHED.into());
            }
            export.send(b"ACK");
            enter_stage(&mut server.migrations, server.now, name, Stage::Copying);
        }
        return;
    }
    let (word, shard) = message_of(value).unzip();
    match word.as_deref() {
        Some(b"ACK") => {
            if matches!(export.settling, Settling::Asked(_)) {
                export.settling = Settling::Done;
            }
            note_ack(&mut server.migrations, server.now, name);
        }
        Some(b"REQUEST-PAUSE") => export.pause_asked_at = Some(server.now.monotonic),
        Some(b"REQUEST-FAILOVER") if export.is_final() && export.granted_at.is_none() => {
            match (server.replication.is_linearizable(), shard.flatten()) {
                (true, Some(shard)) => export.handover = Some(Handover::Asked(shard)),
                (false, None) => export.grant(server, b"FAILOVER-GRANTED"),
                _ => fail_migration(server, name, OTHER_MODE),
            }
        }
        _ => fail_migration(server, name, "the target has sent an unexpected message"),
    }
}

/// Reads the target's message `CLUSTER SYNCSLOTS WORD [id]`, with the word in upper case. `None` for any other message.
fn message_of(value: Value) -> Option<(Vec<u8>, Option<NodeId>)> {
    let Value::Array(words) = value else {
        return None;
    };
    let [
        Value::Bulk(name),
        Value::Bulk(sub),
        Value::Bulk(word),
        rest @ ..,
    ] = words.as_slice()
    else {
        return None;
    };
    let id = match rest {
        [] => None,
        [Value::Bulk(id)] => Some(NodeId::parse(id)?),
        _ => return None,
    };
    let is_known = name.eq_ignore_ascii_case(b"cluster") && sub.eq_ignore_ascii_case(b"syncslots");
    is_known.then(|| (word.to_ascii_uppercase(), id))
}

//! The messages that the source of a slot migration exchanges with the target node.

use super::export::{Export, Handover, Settling};
use super::handover::OTHER_MODE;
use super::jobs::{enter_stage, fail_move, note_ack, write_establish};
use super::state::Stage;
use crate::cluster::SlotMigrations;
use crate::outbound::{ConnectionEvent, cause_text, server_login, write_login};
use crate::server_state::ServerState;
use dovetail_cluster::NodeId;
use dovetail_config::Config;
use dovetail_resp::Value;

/// Handles an event of the connection to a target.
pub(super) fn on_target_event(
    server: &mut ServerState,
    export: &mut Export,
    event: ConnectionEvent<'_>,
) {
    export.heard_at = server.now.monotonic;
    export.is_connected = !matches!(event, ConnectionEvent::Ended(_));
    let name = export.name;
    match event {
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
            fail_move(server, name, &format!("the connection was lost{why}"));
        }
        ConnectionEvent::Received(bytes) => {
            export.reader.push(bytes);
            loop {
                match export.reader.pull() {
                    Ok(Some(value)) => on_target_value(server, export, value),
                    Ok(None) => return,
                    Err(_) => {
                        let why = "the target has sent something that is no reply";
                        return fail_move(server, name, why);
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
    if export.missing_replies > 0 {
        if let Value::Error(line) = value {
            let line = String::from_utf8_lossy(&line);
            return fail_move(
                server,
                name,
                &format!("the target has refused them: {line}"),
            );
        }
        export.missing_replies -= 1;
        if export.missing_replies == 0 {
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
                (false, None) => {
                    export.granted_at = Some(server.now.monotonic);
                    export.send(b"FAILOVER-GRANTED");
                    enter_stage(&mut server.migrations, server.now, name, Stage::Granted);
                }
                _ => fail_move(server, name, OTHER_MODE),
            }
        }
        _ => fail_move(server, name, "the target has sent an unexpected message"),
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

//! Translates the messages of a target node into the events of an export.

use super::export::Export;
use super::handover::OTHER_MODE;
use super::jobs::{note_ack, write_establish};
use super::state::ESTABLISHED;
use crate::cluster::SlotMigrations;
use crate::outbound::{ConnectionEvent, server_login, write_login};
use crate::server_state::ServerState;
use dovetail_cluster::NodeId;
use dovetail_cluster::migration::Failure;
use dovetail_cluster::migration::export::Event;
use dovetail_config::Config;
use dovetail_resp::Value;

/// Handles an event of the connection that this node has opened to a target.
pub(super) fn on_target_event(
    server: &mut ServerState,
    export: &mut Export,
    event: ConnectionEvent<'_>,
) {
    export.heard_at = server.now.monotonic;
    export.is_connected = !matches!(event, ConnectionEvent::Ended(_));

    match event {
        ConnectionEvent::Open => greet_target(&server.migrations, &server.config, export),
        ConnectionEvent::Drained => {}
        ConnectionEvent::Ended(error) => export.handle(server, Event::ConnectionLost(error)),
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

        let event = if export.missing_replies > 0 {
            handshake_event(export, &value)
        } else {
            Some(message_event(&value, server.replication.is_linearizable()))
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

/// Translates a message that a target sends after the handshake.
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

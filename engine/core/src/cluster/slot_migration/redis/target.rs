//! The connections with a target that runs Redis, for an export.
//!
//! Shape: the one ordered stream of `export` goes to the snapshot connection until all keys are sent, and then to the main
//! one. Redis skips a command that fails, and takes the slots all the same. So this node opens a third connection, on which it
//! reads the target's count of such commands: before the first key, and after the last change.
//! Invariant: `STREAM-EOF` is sent only if the target has executed all bytes, and that count has not changed.

use super::write_internal_login;
use crate::cluster::slot_migration::export::Export;
use crate::cluster::slot_migration::jobs::note_ack;
use crate::outbound::send_bytes;
use crate::server_state::ServerState;
use dovetail_aof::write::command;
use dovetail_base::ConnId;
use dovetail_cluster::migration::Failure;
use dovetail_cluster::migration::export::{Event, Phase};
use dovetail_resp::Value;

const ASK_FOR_ERRORS: [&str; 2] = ["INFO", "stats"];

/// A target that runs Redis.
#[derive(Debug)]
pub(in crate::cluster) struct RedisTarget {
    main: ConnId,
    /// The connection that gets the stream now. `None` until the target has opened the one for the snapshot.
    channel: Option<ConnId>,
    /// The bytes that the main connection has got.
    sent: u64,
    /// How many of them the target has executed.
    executed: Option<u64>,
    /// The target's count of failed commands before the first key.
    errors: Option<u64>,
    /// The target was asked for that count again.
    is_checking: bool,
}

impl RedisTarget {
    pub(in crate::cluster) const fn new(main: ConnId) -> Self {
        Self {
            main,
            channel: None,
            sent: 0,
            executed: None,
            errors: None,
            is_checking: false,
        }
    }

    /// The bytes of the stream that are not sent yet; the maximum if there is no connection for them.
    pub(in crate::cluster) fn unsent(&self, server: &ServerState) -> usize {
        let conn = self.channel.and_then(|conn| server.clients.get(conn));
        conn.map_or(usize::MAX, |conn| conn.output_bytes())
    }

    /// Sends the next bytes of the stream.
    pub(in crate::cluster) fn send(&mut self, server: &mut ServerState, bytes: Vec<u8>) {
        if self.is_following() {
            self.sent += bytes.len() as u64;
        }
        if let Some(conn) = self.channel {
            server.splice_output(conn, bytes);
        }
    }

    /// Whether the snapshot has ended.
    pub(in crate::cluster) fn is_following(&self) -> bool {
        self.channel == Some(self.main)
    }

    /// Sends the last bytes of the snapshot. The rest of the stream goes to the main connection.
    pub(in crate::cluster) fn end_snapshot(&mut self, server: &mut ServerState, bytes: Vec<u8>) {
        self.send(server, bytes);
        if let Some(snapshot) = self.channel.replace(self.main) {
            server.clients.close_after_reply(snapshot);
        }
    }

    pub(in crate::cluster) fn close(&self, server: &mut ServerState) {
        for conn in self.channel.into_iter().chain([self.main]) {
            server.clients.close_now(conn);
        }
    }
}

/// Logs in on the third connection, and asks for the count of failed commands.
pub(in crate::cluster::slot_migration) fn greet(server: &mut ServerState, export: &mut Export) {
    let mut requests = Vec::new();
    if let Err(why) = write_internal_login(&mut requests, server, export.target) {
        export.handle(server, Event::Fault(why.into()));
        return;
    }
    command(&mut requests, ASK_FOR_ERRORS);
    send_bytes(server, export.ticket, &requests);
}

impl RedisTarget {
    /// Translates a reply on the third connection. The first count of failed commands accepts the
    /// migration, and the same count after the last change asks for the grant.
    pub(in crate::cluster::slot_migration) fn event_for(&mut self, reply: &Value) -> Option<Event> {
        let errors = match reply {
            // The reply to AUTH or PING.
            Value::Status(_) => return None,
            Value::Error(line) => {
                let why = format!("the target has refused INFO: {}", line.escape_ascii());
                return Some(Event::Fault(why.into()));
            }
            Value::Bulk(info) => failed_commands(info),
            _ => None,
        };
        let Some(errors) = errors else {
            return Some(Event::Fault(Failure::UnexpectedFromTarget));
        };

        match self.errors {
            None => {
                self.errors = Some(errors);
                Some(Event::Accepted { has_lease: false })
            }
            Some(before) if before != errors => Some(Event::Fault(Failure::TargetCannotStore)),
            Some(_) if self.is_checking => {
                self.is_checking = false;
                Some(Event::GrantRequested)
            }
            Some(_) => None,
        }
    }
}

/// The count of failed commands in the reply to `INFO stats`.
fn failed_commands(info: &[u8]) -> Option<u64> {
    let mut lines = std::str::from_utf8(info).ok()?.lines();
    lines
        .find_map(|line| line.strip_prefix("unexpected_error_replies:"))?
        .parse()
        .ok()
}

/// Takes `conn` for the snapshot. Returns false if the export has one already.
pub(super) fn on_snapshot_connection(export: &mut Export, conn: ConnId) -> bool {
    match &mut export.redis {
        Some(redis) if redis.channel.is_none() => {
            redis.channel = Some(conn);
            true
        }
        _ => false,
    }
}

/// Handles an `ACK` on `conn`, if that is the main connection of `export`. After the snapshot, any
/// `ACK` asks for the pause.
pub(super) fn on_ack(server: &mut ServerState, export: &mut Export, conn: ConnId, executed: u64) {
    if let Some(redis) = &mut export.redis
        && redis.main == conn
        && redis.is_following()
    {
        redis.executed = Some(executed);
        export.heard_at = server.now.monotonic;
        note_ack(&mut server.migrations, server.now, export.name);
        export.handle(server, Event::PauseRequested);
    }
}

/// Asks the target for its count of failed commands again, once it has executed the last change.
pub(in crate::cluster::slot_migration) fn check_if_complete(
    server: &mut ServerState,
    export: &mut Export,
) {
    let has_sent_all = export.machine.phase() == Phase::Paused && export.queue.is_empty();
    if let Some(redis) = &mut export.redis
        && has_sent_all
        && redis.executed == Some(redis.sent)
        && !redis.is_checking
    {
        redis.is_checking = true;
        let mut request = Vec::new();
        command(&mut request, ASK_FOR_ERRORS);
        send_bytes(server, export.ticket, &request);
    }
}

/// Handles the end of `conn`, if that is a connection of `export`.
pub(in crate::cluster::slot_migration) fn on_closed(
    server: &mut ServerState,
    export: &mut Export,
    conn: ConnId,
) {
    if let Some(redis) = &export.redis
        && (conn == redis.main || redis.channel == Some(conn))
    {
        export.handle(server, Event::StreamClosed);
    }
}

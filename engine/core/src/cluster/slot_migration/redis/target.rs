//! The connections with a target that runs Redis, for an export.
//!
//! Shape: the one ordered stream of `export` goes to the snapshot connection until all keys are sent, and then to the main
//! one. Redis skips a command that fails, and takes the slots all the same. So this node opens a third connection, on which it
//! reads the target's count of such commands: before the first key, and after the last change.
//! Invariant: `STREAM-EOF` is sent only if the target has executed all bytes, and that count has not changed.

use super::write_internal_login;
use crate::cluster::slot_migration::export::Export;
use crate::cluster::slot_migration::jobs::{enter_stage, fail_migration, note_ack};
use crate::cluster::slot_migration::state::Stage;
use crate::outbound::send_bytes;
use crate::server_state::ServerState;
use dovetail_aof::write::command;
use dovetail_base::ConnId;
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
pub(in crate::cluster::slot_migration) fn greet(server: &mut ServerState, export: &Export) {
    let mut requests = Vec::new();
    if let Err(why) = write_internal_login(&mut requests, server, export.target) {
        return fail_migration(server, export.name, &why);
    }
    command(&mut requests, ASK_FOR_ERRORS);
    send_bytes(server, export.ticket, &requests);
}

/// Handles a reply on the third connection.
pub(in crate::cluster::slot_migration) fn on_reply(
    server: &mut ServerState,
    export: &mut Export,
    reply: &Value,
) -> Result<(), String> {
    let name = export.name;
    let (Some(redis), Some(job)) = (&mut export.redis, server.migrations.find_running(name)) else {
        return Ok(());
    };
    let errors = match reply {
        Value::Status(_) => return Ok(()),
        Value::Error(line) => {
            return Err(format!(
                "the target has refused INFO: {}",
                line.escape_ascii()
            ));
        }
        Value::Bulk(info) => failed_commands(info),
        _ => None,
    };
    let errors = errors.ok_or("the target has sent an unexpected message")?;
    match redis.errors {
        None => {
            redis.errors = Some(errors);
            export.missing_replies = 0;
            // As from a source that runs Redis, the libraries come before the keys.
            for library in server.scripts.functions.libraries() {
                let load = [b"FUNCTION".as_slice(), b"LOAD", b"REPLACE", &library.source];
                command(&mut export.queue, load);
            }
            enter_stage(&mut server.migrations, server.now, name, Stage::Copying);
        }
        Some(before) if before != errors => {
            job.is_given_up = true;
            return Err(
                "the target cannot store some of the values; its log names the commands".to_owned(),
            );
        }
        Some(_) if std::mem::take(&mut redis.is_checking) => export.grant(server, b"STREAM-EOF"),
        Some(_) => {}
    }
    Ok(())
}

fn failed_commands(info: &[u8]) -> Option<u64> {
    let mut lines = std::str::from_utf8(info).ok()?.lines();
    lines
        .find_map(|line| line.strip_prefix("unexpected_error_replies:"))?
        .parse()
        .ok()
}

/// Takes `conn` for the snapshot. Returns false if the export has one already.
pub(super) fn on_snapshot_connection(export: &mut Export, conn: ConnId) -> bool {
    let redis = export.redis.as_mut().filter(|it| it.channel.is_none());
    redis.map(|it| it.channel = Some(conn)).is_some()
}

/// Handles an `ACK` on `conn`, if that is the main connection of `export`.
pub(super) fn on_ack(server: &mut ServerState, export: &mut Export, conn: ConnId, executed: u64) {
    let Some(redis) = export
        .redis
        .as_mut()
        .filter(|it| it.main == conn && it.is_following())
    else {
        return;
    };
    export.heard_at = server.now.monotonic;
    note_ack(&mut server.migrations, server.now, export.name);
    export.pause_asked_at.get_or_insert(server.now.monotonic);
    redis.executed = Some(executed);
}

/// Asks the target for its count of failed commands again, once it has executed the last change.
pub(in crate::cluster::slot_migration) fn check_if_complete(
    server: &mut ServerState,
    export: &mut Export,
) {
    let has_sent_all = export.is_final() && export.queue.is_empty();
    if let Some(redis) = &mut export.redis
        && has_sent_all
        && redis.executed == Some(redis.sent)
        && !std::mem::replace(&mut redis.is_checking, true)
    {
        let mut request = Vec::new();
        command(&mut request, ASK_FOR_ERRORS);
        send_bytes(server, export.ticket, &request);
    }
}

/// Handles the end of `conn`, if that is a connection of `export`.
pub(in crate::cluster::slot_migration) fn on_closed(
    server: &mut ServerState,
    export: &Export,
    conn: ConnId,
) {
    let Some(redis) = &export.redis else {
        return;
    };
    if conn == redis.main {
        server
            .migrations
            .note_closed(export.name, server.now.monotonic);
    } else if redis.channel == Some(conn) {
        fail_migration(server, export.name, "the connection was lost");
    }
}

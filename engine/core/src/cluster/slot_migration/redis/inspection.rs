//! Asks a source that runs Redis for what it does not tell the target of a migration.
//!
//! Redis 8.8 leaves MSETEX out of the changes. And if it cancels a migration in the last step, or its pause times out, it accepts
//! writes again and keeps the connection open.

use crate::outbound::{ConnectionEvent, cause_text, send_bytes};
use crate::server_state::ServerState;
use dovetail_aof::write::command;
use dovetail_base::Micros;
use dovetail_base::number::parse_u64;
use dovetail_cluster::NodeId;
use dovetail_resp::{Value, ValueReader};
use dovetail_seam::machine::ConnectTicket;

/// The directive that says how long the source pauses writes at most.
pub(super) const PAUSE_TIMEOUT: &str = "cluster-slot-migration-write-pause-timeout";
/// The maximum length of a reply, in bytes.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The source's answers to an inspection.
#[derive(Debug)]
pub(in crate::cluster::slot_migration) struct Report {
    /// How often it has run MSETEX, as INFO shows it. Empty if it never has.
    pub(super) msetex_calls: Vec<u8>,
    pub(super) pause_timeout: Micros,
    /// It has sent the last change of the migration, and still pauses writes.
    pub(in crate::cluster::slot_migration) awaits_takeover: bool,
}

/// One round of questions, on a connection of its own.
#[derive(Debug)]
pub(super) struct Inspection {
    pub(super) ticket: ConnectTicket,
    requests: Vec<u8>,
    reader: ValueReader,
    replies: Vec<Value>,
}

impl Inspection {
    /// The questions about the migration `name`. They follow the `login` on the connection `ticket`.
    pub(super) fn new(ticket: ConnectTicket, login: Vec<u8>, name: NodeId) -> Self {
        let mut requests = login;
        command(&mut requests, ["INFO", "commandstats"]);
        command(&mut requests, ["CONFIG", "GET", PAUSE_TIMEOUT]);
        let status = ["CLUSTER", "MIGRATION", "STATUS", "ID", &name.to_string()];
        command(&mut requests, status);
        Self {
            ticket,
            requests,
            reader: ValueReader::new(REPLY_BYTES_MAX),
            replies: Vec::new(),
        }
    }

    /// Handles an event of the connection.
    pub(super) fn on_event(
        &mut self,
        server: &mut ServerState,
        event: &ConnectionEvent<'_>,
    ) -> Result<(), String> {
        match event {
            ConnectionEvent::Open => send_bytes(server, self.ticket, &self.requests),
            ConnectionEvent::Received(bytes) => self.reader.push(bytes),
            ConnectionEvent::Ended(error) if self.report()?.is_none() => {
                let why = cause_text(error.clone());
                return Err(format!("the connection was lost{why}"));
            }
            ConnectionEvent::Ended(_) | ConnectionEvent::Drained => {}
        }
        Ok(())
    }

    /// The answers, once all have arrived.
    ///
    /// # Errors
    /// When the source refuses a question, or an answer has another form than expected.
    pub(super) fn report(&mut self) -> Result<Option<Report>, String> {
        let unexpected = || "the source has sent an unexpected reply".to_owned();
        while let Some(reply) = self.reader.pull().map_err(|_| unexpected())? {
            if let Value::Error(line) = reply {
                return Err(format!("the source has refused: {}", line.escape_ascii()));
            }
            self.replies.push(reply);
        }
        match &self.replies[..] {
            [_login, stats, config, status, ..] => read_report(stats, config, status)
                .map(Some)
                .ok_or_else(unexpected),
            _ => Ok(None),
        }
    }
}

/// Reads the replies to INFO, CONFIG GET and CLUSTER MIGRATION STATUS. `None` if one is malformed.
fn read_report(stats: &Value, config: &Value, status: &Value) -> Option<Report> {
    let (Value::Bulk(stats), Value::Array(migrations)) = (stats, status) else {
        return None;
    };
    let mut counts = stats.split(|byte| b"\n,".contains(byte));
    let msetex_calls = counts.find(|count| count.starts_with(b"cmdstat_msetex:"));
    let timeout_ms = parse_u64(field(config, PAUSE_TIMEOUT)?)?;
    let state = migrations
        .first()
        .and_then(|migration| field(migration, "state"));
    Some(Report {
        msetex_calls: msetex_calls.unwrap_or_default().to_vec(),
        pause_timeout: Micros::from_millis(timeout_ms),
        awaits_takeover: state == Some(b"stream-eof"),
    })
}

/// The text after `name` in an array of names and values.
fn field<'v>(map: &'v Value, name: &str) -> Option<&'v [u8]> {
    let Value::Array(items) = map else {
        return None;
    };
    items.chunks(2).find_map(|pair| match pair {
        [Value::Bulk(key), Value::Bulk(value)] if key == name.as_bytes() => Some(value.as_slice()),
        _ => None,
    })
}

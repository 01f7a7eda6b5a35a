//! Asks the owner of hash slots to give them to this node: `CLUSTER MIGRATION IMPORT`.
//!
//! Shape: this node sends the owner the command that a client would send, `CLUSTER MIGRATESLOTS`. The owner then connects
//! to this node, and the job goes on as if a client had asked there. The option ID tells the owner the id that the client has got.

use super::jobs::{fail_migration, range_args};
use crate::outbound::{
    ConnectionEvent, Purpose, address_of_node, cause_text, close_connection, connect_to_node,
    server_login, write_login,
};
use crate::server_state::ServerState;
use dovetail_aof::write::command;
use dovetail_base::Micros;
use dovetail_cluster::NodeId;
use dovetail_resp::{Value, ValueReader};
use dovetail_seam::machine::ConnectTicket;
use dovetail_seam::poller::Close;

/// How long the slots' owner has to answer CLUSTER MIGRATESLOTS and to connect to this node.
const ANSWER_TIME_MAX: Micros = Micros::from_secs(10);
/// The maximum length of the owner's reply, in bytes.
const REPLY_BYTES_MAX: usize = 64 << 10;

/// A request that asks the owner of hash slots to move them to this node.
#[derive(Debug)]
pub(super) struct SlotRequest {
    name: NodeId,
    ticket: ConnectTicket,
    reader: ValueReader,
    began_at: Micros,
    /// Whether the request has the option ID. An owner that does not know it, such as Valkey, is asked again without.
    has_id: bool,
}

/// The requests for hash slots that this node has made to their owners, and that are still open.
#[derive(Debug, Default)]
pub(crate) struct SlotRequests {
    pub(super) all: Vec<SlotRequest>,
}

impl SlotRequests {
    /// Connects to the owner of the slots that the migration `name` asks for, unless that was done already.
    pub(super) fn begin_request(&mut self, server: &mut ServerState, name: NodeId) {
        if self.all.iter().any(|request| request.name == name) {
            return;
        }
        let Some(source) = server.migrations.find(name).map(|job| job.source) else {
            return;
        };
        let Some(to) = address_of_node(server, source) else {
            fail_migration(server, name, "the address of the source is unknown");
            return;
        };

        self.all.push(SlotRequest {
            name,
            ticket: connect_to_node(server, Purpose::SlotMigration, source, to),
            reader: ValueReader::new(REPLY_BYTES_MAX),
            began_at: server.latest_time().monotonic,
            has_id: true,
        });
    }

    /// Forgets the requests whose slots are arriving, or whose jobs have ended.
    pub(super) fn end_requests(&mut self, server: &mut ServerState) {
        self.all.retain(|request| {
            let is_open = server.migrations.find_running(request.name).is_some();
            if !is_open {
                close_connection(server, request.ticket, Close::Now);
            }
            is_open
        });
    }

    /// Fails the requests that take too long.
    pub(super) fn check_requests(&mut self, server: &mut ServerState) {
        for request in &self.all {
            if server.now.monotonic.minus(request.began_at) > ANSWER_TIME_MAX {
                fail_migration(
                    server,
                    request.name,
                    "the source has not begun to send them",
                );
            }
        }
    }

    /// Handles an event of the connection to an owner.
    pub(super) fn on_slot_owner_event(
        &mut self,
        server: &mut ServerState,
        ticket: ConnectTicket,
        event: ConnectionEvent<'_>,
    ) {
        let mut requests = self.all.iter_mut();
        let Some(request) = requests.find(|request| request.ticket == ticket) else {
            return;
        };
        let name = request.name;

        match event {
            ConnectionEvent::Open => {
                if let Some(output) = server.outbound.output(ticket) {
                    write_login(output.tail(), &server_login(&server.config));
                }
                send_slot_request(server, request);
            }
            ConnectionEvent::Drained => {}
            ConnectionEvent::Ended(error) => {
                let why = cause_text(error);
                fail_migration(server, name, format!("the source cannot be asked{why}"));
            }
            ConnectionEvent::Received(bytes) => on_owner_replies(server, request, bytes),
        }
    }
}

/// Reads the replies of the owner, and fails the job if the owner has refused the request.
fn on_owner_replies(server: &mut ServerState, request: &mut SlotRequest, bytes: &[u8]) {
    request.reader.push(bytes);
    while let Ok(Some(value)) = request.reader.pull() {
        let Value::Error(line) = value else {
            continue;
        };
        // An owner that does not know the option ID, such as Valkey, is asked again without.
        if request.has_id && line.starts_with(b"ERR syntax error") {
            request.has_id = false;
            send_slot_request(server, request);
            continue;
        }
        let line = String::from_utf8_lossy(&line);
        fail_migration(
            server,
            request.name,
            format!("the source has refused: {line}"),
        );
        return;
    }
}

/// Sends `CLUSTER MIGRATESLOTS SLOTSRANGE first last ... NODE target [ID id]` to the owner.
fn send_slot_request(server: &mut ServerState, request: &SlotRequest) {
    let Some(job) = server.migrations.find(request.name) else {
        return;
    };
    let target = job.target.digits();
    let ranges = range_args(&job.slots);
    let id = job.id.digits();
    let Some(output) = server.outbound.output(request.ticket) else {
        return;
    };

    let mut argv: Vec<&[u8]> = vec![b"CLUSTER", b"MIGRATESLOTS", b"SLOTSRANGE"];
    argv.extend(ranges.iter().map(String::as_bytes));
    argv.extend([b"NODE".as_slice(), &target]);
    if request.has_id {
        argv.extend([b"ID".as_slice(), &id]);
    }
    command(output.tail(), argv);
}

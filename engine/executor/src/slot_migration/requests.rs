//! Asks the owner of hash slots to give them to this node: `CLUSTER MIGRATION IMPORT`.
//!
//! Shape: this node sends the owner the command that a client would send, `CLUSTER MIGRATESLOTS`. The owner then connects
//! to this node, and the job goes on as if a client had asked there.

use super::super::Engine;
use super::super::outbound::{ConnectionEvent, Purpose};
use dovetail_aof::write::command;
use dovetail_base::{Micros, Now};
use dovetail_cluster::NodeId;
use dovetail_resp::{Value, ValueReader};
use dovetail_seam::machine::{ConnectTicket, Outbox};
use dovetail_seam::poller::Close;

/// How long the owner has to answer and to connect.
const ANSWER_TIME_MAX: Micros = Micros::from_secs(10);
/// The longest reply.
const REPLY_BYTES_MAX: usize = 64 << 10;

/// A request to the owner of slots.
#[derive(Debug)]
pub(super) struct SlotRequest {
    name: NodeId,
    link: ConnectTicket,
    reader: ValueReader,
    began_at: Micros,
}

impl Engine {
    /// Connects to the owner, unless that has happened already.
    pub(super) fn begin_request(&mut self, now: Now, name: NodeId, out: &mut Outbox) {
        let is_known = self.slot_moves.requests.iter().any(|it| it.name == name);
        let source = self.migrations.find(name).map(|job| job.source);
        let Some(source) = source.filter(|_| !is_known) else {
            return;
        };
        let Some(to) = self.address_of_node(source) else {
            return self.fail_move(now, name, "the address of the source is unknown");
        };
        let link = (self.outbound).open(Purpose::SlotOwner, to, &mut out.actions);
        self.slot_moves.requests.push(SlotRequest {
            name,
            link,
            reader: ValueReader::new(REPLY_BYTES_MAX),
            began_at: now.monotonic,
        });
    }

    /// Forgets the requests whose slots are arriving, or whose jobs have ended.
    pub(super) fn end_requests(&mut self, out: &mut Outbox) {
        let mut requests = std::mem::take(&mut self.slot_moves.requests);
        requests.retain(|request| {
            let is_open = self.migrations.find_running(request.name).is_some();
            if !is_open {
                self.outbound
                    .close(request.link, Close::Now, &mut out.actions);
            }
            is_open
        });
        self.slot_moves.requests = requests;
    }

    /// Gives up requests that take too long.
    pub(super) fn check_requests(&mut self, now: Now) {
        let late = self.slot_moves.requests.iter();
        let late = late.filter(|it| now.monotonic.minus(it.began_at) > ANSWER_TIME_MAX);
        for name in late.map(|it| it.name).collect::<Vec<_>>() {
            self.fail_move(now, name, "the source has not begun to send them");
        }
    }

    /// Handles an event of the connection to an owner.
    pub(in super::super) fn on_slot_owner_event(
        &mut self,
        now: Now,
        link: ConnectTicket,
        event: ConnectionEvent<'_>,
    ) {
        let mut requests = self.slot_moves.requests.iter_mut();
        let Some(request) = requests.find(|it| it.link == link) else {
            return;
        };
        let name = request.name;
        match event {
            ConnectionEvent::Open => self.send_slot_request(name, link),
            ConnectionEvent::Drained => {}
            ConnectionEvent::Ended(error) => {
                let why = error.map_or_else(String::new, |error| format!(": {error}"));
                self.fail_move(now, name, &format!("the source cannot be asked{why}"));
            }
            ConnectionEvent::Received(bytes) => {
                request.reader.push(bytes);
                while let Ok(Some(value)) = request.reader.pull() {
                    if let Value::Error(line) = value {
                        let line = String::from_utf8_lossy(&line).into_owned();
                        return self.fail_move(
                            now,
                            name,
                            &format!("the source has refused: {line}"),
                        );
                    }
                }
            }
        }
    }

    fn send_slot_request(&mut self, name: NodeId, link: ConnectTicket) {
        let login = self.node_login();
        let Some(job) = self.migrations.find(name) else {
            return;
        };
        let target = job.target.digits();
        let ranges = job.slots.ranges().into_iter().flat_map(<[u16; 2]>::from);
        let ranges: Vec<String> = ranges.map(|slot| slot.to_string()).collect();
        let Some(output) = self.outbound.output(link) else {
            return;
        };
        if !login.is_empty() {
            let auth = [b"AUTH".as_slice()].into_iter();
            let words: Vec<&[u8]> = auth.chain(login.iter().map(Vec::as_slice)).collect();
            command(output.tail(), words);
        }
        let mut words: Vec<&[u8]> = vec![b"CLUSTER", b"MIGRATESLOTS", b"SLOTSRANGE"];
        words.extend(ranges.iter().map(String::as_bytes));
        words.extend([b"NODE".as_slice(), &target]);
        command(output.tail(), words);
    }
}

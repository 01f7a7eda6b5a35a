//! A replication log in memory. It stores changes only when the test says so, and so can trail its primary by any amount.
//!
//! Shape: like the real publisher, each primary asks its engine for the changes after the end of the log. If the engine
//! answers with a snapshot, the log starts over, and its readers would have a gap.
//! Not here: giving a primary back the changes that it has lost. A test must store only changes that are durable.

use crate::value::request;
use dovetail_base::Micros;
use dovetail_resp::ReplyBuf;
use dovetail_seam::replication::{
    Boundary, LinkConnection, LinkEvent, LinkRole, LinkStatus, LinkUpdate, OpenLink,
    ReplicationLink,
};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::{Rc, Weak};

/// A replication ID and an offset.
type Position = (String, u64);

/// A replication log that several servers can share.
#[derive(Clone, Debug, Default)]
pub struct SimLog(Rc<RefCell<Log>>);

#[derive(Debug, Default)]
struct Log {
    end: Option<Position>,
    /// The stream since the last snapshot.
    changes: Vec<u8>,
    snapshots: usize,
    is_down: bool,
    wires: Vec<Weak<RefCell<Wire>>>,
}

/// The connection of a publisher to its engine.
#[derive(Debug, Default)]
struct Wire {
    events: VecDeque<LinkEvent>,
    /// The output of the engine that the log has not stored.
    received: Vec<u8>,
    /// Where the publisher believes that the log ends.
    after: Option<Position>,
    /// The replication ID of the changes, once the engine has answered.
    id: Option<String>,
}

impl SimLog {
    /// The link for a server that starts.
    #[must_use]
    pub fn link(&self) -> OpenLink {
        let link = Box::new(Link {
            log: self.clone(),
            role: LinkRole::Replica,
            wire: Weak::new(),
        });
        OpenLink {
            link,
            confirms_primary: true,
        }
    }

    /// Lets no server connect from now on.
    pub fn go_down(&self) {
        self.0.borrow_mut().is_down = true;
    }

    /// How often the log has started from a snapshot. Each time after the first is a gap.
    #[must_use]
    pub fn snapshots(&self) -> usize {
        let mut log = self.0.borrow_mut();
        log.read_answers();
        log.snapshots
    }

    /// The stream since the last snapshot.
    #[must_use]
    pub fn changes(&self) -> Vec<u8> {
        self.0.borrow().changes.clone()
    }

    /// Stores the changes up to the command whose last argument is `word`. Returns false if no primary has sent that yet.
    #[must_use]
    pub fn store_through(&self, word: &str) -> bool {
        let mut log = self.0.borrow_mut();
        log.read_answers();
        let ending = format!("\r\n{word}\r\n");
        let wires = log.current_wires();
        wires.iter().any(|wire| {
            let wire = &mut *wire.borrow_mut();
            let mut windows = wire.received.windows(ending.len());
            let found = windows.position(|window| window == ending.as_bytes());
            let (Some(at), Some(id), Some((_, offset))) = (found, &wire.id, &wire.after) else {
                return false;
            };

            let len = at + ending.len();
            let end = offset + len as u64;
            log.changes.extend(wire.received.drain(..len));
            log.end = Some((id.clone(), end));
            wire.after.clone_from(&log.end);
            let ack = request(&["REPLCONF", "ACK", &end.to_string()]);
            wire.events.push_back(LinkEvent::Received(ack));
            true
        })
    }
}

impl Log {
    /// The connections that continue the log where it ends. Closes the others, as a broker fences their writers.
    fn current_wires(&mut self) -> Vec<Rc<RefCell<Wire>>> {
        let wires = self.wires.iter().filter_map(Weak::upgrade);
        let (current, fenced): (Vec<_>, Vec<_>) =
            wires.partition(|wire| wire.borrow().after == self.end);
        for wire in fenced {
            wire.borrow_mut().events.push_back(LinkEvent::Closed);
        }
        self.wires = current.iter().map(Rc::downgrade).collect();
        current
    }

    fn read_answers(&mut self) {
        for wire in self.current_wires() {
            let wire = &mut *wire.borrow_mut();
            if wire.id.is_none() && wire.after == self.end {
                self.read_answer(wire);
            }
        }
    }

    /// Reads the reply to PSYNC and its snapshot, if they are complete.
    fn read_answer(&mut self, wire: &mut Wire) -> Option<()> {
        let mut rest = wire.received.as_slice();
        let _ok = take_line(&mut rest)?;
        let answer = take_line(&mut rest)?;

        let id = match answer.split(' ').collect::<Vec<_>>()[..] {
            ["+CONTINUE", id] => id,
            ["+FULLRESYNC", id, offset] => {
                let len = take_line(&mut rest)?.strip_prefix('$')?.parse().ok()?;
                rest = rest.split_at_checked(len)?.1;
                self.snapshots += 1;
                self.changes.clear();
                self.end = Some((id.to_owned(), offset.parse().ok()?));
                wire.after.clone_from(&self.end);
                id
            }
            _ => {
                wire.events.push_back(LinkEvent::Closed);
                return None;
            }
        };
        wire.id = Some(id.to_owned());
        wire.received = rest.to_vec();
        Some(())
    }
}

/// Removes a line from `bytes`, and the newlines before it that keep a waiting replica alive.
fn take_line<'b>(bytes: &mut &'b [u8]) -> Option<&'b str> {
    let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let line = str::from_utf8(&bytes[..end]).ok()?;
    *bytes = &bytes[end + 2..];
    Some(line.trim_start())
}

#[derive(Debug)]
struct Link {
    log: SimLog,
    role: LinkRole,
    wire: Weak<RefCell<Wire>>,
}

impl ReplicationLink for Link {
    fn set_role(&mut self, role: LinkRole) {
        self.role = role;
    }

    fn status(&self) -> LinkStatus {
        let is_connected = self.wire.strong_count() > 0;
        LinkStatus {
            state: if is_connected { "publishing" } else { "idle" },
            ..LinkStatus::default()
        }
    }

    fn next_update(&mut self, _now: Micros) -> Option<LinkUpdate> {
        let mut log = self.log.0.borrow_mut();
        if log.is_down || self.role == LinkRole::Replica || self.wire.strong_count() > 0 {
            return None;
        }

        let psync = match &log.end {
            Some((id, offset)) => request(&["PSYNC", id, &(offset + 1).to_string()]),
            None => request(&["PSYNC", "?", "-1"]),
        };
        let handshake = [request(&["REPLCONF", "capa", "psync2"]), psync].concat();
        let wire = Rc::new(RefCell::new(Wire {
            events: [LinkEvent::Received(handshake)].into(),
            after: log.end.clone(),
            ..Wire::default()
        }));
        self.wire = Rc::downgrade(&wire);
        log.wires.push(Rc::downgrade(&wire));
        Some(LinkUpdate::Connected(Box::new(Connection(wire))))
    }
}

#[derive(Debug)]
struct Connection(Rc<RefCell<Wire>>);

impl LinkConnection for Connection {
    fn next_event(&mut self) -> Option<LinkEvent> {
        self.0.borrow_mut().events.pop_front()
    }

    fn send(&mut self, output: &ReplyBuf, _boundary: Option<Boundary>) {
        self.0.borrow_mut().received.extend(output.to_vec());
    }

    fn unsent(&self) -> usize {
        self.0.borrow().received.len()
    }
}

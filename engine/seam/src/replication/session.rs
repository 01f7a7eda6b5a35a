//! One connection of a feed to its engine, which sends `PSYNC` and cuts the answer into pieces.

use super::wire::Wire;
use super::{LinkConnection, LinkRole, Piece, Position};
use crate::poller::Wake;
use bytes::{Bytes, BytesMut};
use dovetail_aof::write::command;
use dovetail_aof::{AofItem, Reader};
use dovetail_base::Micros;
use std::cell::RefCell;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;

/// How often the offset is acknowledged without progress, because the engine drops a replica that is silent.
const ACK_INTERVAL: Micros = Micros::from_millis(500);

/// Who reads what the consumer stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Readers {
    /// Other programs. They get only the commands that change data.
    Programs,
    /// Servers. They get the stream as it is, and a snapshot in the server's own format.
    Followers,
}

/// The feed's end of a connection.
#[derive(Debug)]
pub(super) struct Session {
    wire: Rc<RefCell<Wire>>,
    readers: Readers,
    stage: Stage,
    /// The position of the snapshot, and then the end of the last piece.
    position: Position,
    /// The offset up to which the consumer has stored this stream.
    stored_offset: u64,
    ack_at: Micros,
}

/// What the engine sends next.
#[derive(Debug)]
enum Stage {
    /// The lines that answer the handshake.
    Answer,
    /// This many more bytes of a snapshot.
    SnapshotOfLength(usize),
    /// A snapshot that ends with this mark. Nothing follows the mark before the first acknowledgement.
    SnapshotUntil(Vec<u8>),
    /// The first byte after the snapshot, which confirms it in a linearizable shard.
    Confirmation,
    Changes(Box<Changes>),
}

impl Session {
    /// Asks for the changes after `stored`, or for a snapshot. Also returns the engine's end.
    pub(super) fn open(
        stored: Option<&Position>,
        readers: Readers,
        waker: Arc<dyn Wake>,
    ) -> (Self, Box<dyn LinkConnection>) {
        let position = stored.cloned().unwrap_or_else(|| Position {
            id: "?".to_owned(),
            offset: 0,
        });
        let next = position.offset.saturating_add(1).to_string();

        let mut capabilities = vec!["REPLCONF", "capa", "eof", "capa", "psync2"];
        if readers == Readers::Followers {
            capabilities.extend(["capa", "element-deadlines"]);
        }
        let mut request = Vec::new();
        command(&mut request, capabilities);
        command(&mut request, ["PSYNC", &position.id, &next]);

        let (wire, connection) = Wire::open(waker);
        wire.borrow_mut().to_engine = request;
        let session = Self {
            wire,
            readers,
            stage: Stage::Answer,
            position,
            stored_offset: 0,
            ack_at: Micros(0),
        };
        (session, connection)
    }

    pub(super) fn is_closed(&self) -> bool {
        Wire::is_closed(&self.wire)
    }

    pub(super) const fn is_streaming(&self) -> bool {
        matches!(self.stage, Stage::Changes(_))
    }

    /// Takes the next piece out of the engine's output. Fails if the engine has refused the request.
    pub(super) fn next_piece(&mut self, role: LinkRole) -> Result<Option<Piece>, String> {
        let is_sole_primary =
            matches!(role, LinkRole::Primary | LinkRole::ReturnedPrimary) && !self.is_closed();
        let wire = Rc::clone(&self.wire);
        let input = &mut wire.borrow_mut().from_engine;

        loop {
            match &mut self.stage {
                Stage::Answer => {
                    let Some(line) = take_line(input) else {
                        return Ok(None);
                    };
                    self.stage = self.stage_after(&line).ok_or(line)?;
                    if matches!(
                        self.stage,
                        Stage::SnapshotOfLength(_) | Stage::SnapshotUntil(_)
                    ) {
                        return Ok(Some(Piece::SnapshotStart));
                    }
                }
                Stage::SnapshotOfLength(0) => self.stage = Stage::Confirmation,
                Stage::SnapshotOfLength(left) => {
                    let len = input.len().min(*left);
                    *left -= len;
                    return Ok(take_snapshot(input, len));
                }
                Stage::SnapshotUntil(mark) if input[..] == mark[..] => {
                    input.clear();
                    self.stage = Stage::Confirmation;
                }
                Stage::SnapshotUntil(mark) => {
                    // The last bytes stay, because they may be the mark.
                    let len = input.len().saturating_sub(mark.len());
                    return Ok(take_snapshot(input, len));
                }
                Stage::Confirmation if input.is_empty() && !is_sole_primary => return Ok(None),
                Stage::Confirmation => {
                    self.stage = Stage::Changes(Changes::after(self.position.offset));
                    return Ok(Some(Piece::SnapshotEnd(self.position.clone())));
                }
                Stage::Changes(changes) => {
                    let Some((commands, offset)) = changes.read(&input.split(), self.readers)?
                    else {
                        return Ok(None);
                    };
                    self.position.offset = offset;
                    let end = self.position.clone();
                    return Ok(Some(Piece::Changes { commands, end }));
                }
            }
        }
    }

    /// Handles a line of the answer to the handshake. `None` if it is an error.
    fn stage_after(&mut self, line: &str) -> Option<Stage> {
        if let Some(mark) = line.strip_prefix("$EOF:") {
            return Some(Stage::SnapshotUntil(mark.into()));
        }
        if let Some(len) = line.strip_prefix('$') {
            return len.parse().ok().map(Stage::SnapshotOfLength);
        }

        match line.split(' ').collect::<Vec<_>>()[..] {
            // Empty lines keep a replica alive while it waits for its snapshot.
            ["" | "+OK"] => Some(Stage::Answer),
            ["+FULLRESYNC", id, offset] => {
                self.position = Position {
                    id: id.to_owned(),
                    offset: offset.parse().ok()?,
                };
                Some(Stage::Answer)
            }
            ["+CONTINUE", id] => {
                id.clone_into(&mut self.position.id);
                self.stored_offset = self.position.offset;
                Some(Stage::Changes(Changes::after(self.position.offset)))
            }
            _ => None,
        }
    }

    /// Notes that the consumer has stored `piece`.
    pub(super) fn on_stored(&mut self, piece: &Piece) {
        match piece {
            // Only progress is a sign of life here, so a stuck consumer cannot keep the snapshot running forever.
            Piece::SnapshotStart | Piece::Snapshot(_) => {
                self.wire.borrow_mut().to_engine.push(b'\n')
            }
            Piece::SnapshotEnd(end) | Piece::Changes { end, .. } => {
                self.stored_offset = end.offset;
                self.ack_at = Micros(0);
            }
        }
    }

    /// Tells the engine how much the consumer has stored, if that is due.
    pub(super) fn acknowledge(&mut self, now: Micros) {
        let has_snapshot = matches!(self.stage, Stage::Confirmation | Stage::Changes(_));
        if has_snapshot && now >= self.ack_at && !self.is_closed() {
            self.ack_at = now.plus(ACK_INTERVAL);
            let offset = self.stored_offset.to_string();
            command(
                &mut self.wire.borrow_mut().to_engine,
                ["REPLCONF", "ACK", &offset],
            );
        }
    }
}

fn take_line(input: &mut BytesMut) -> Option<String> {
    let end = input.iter().position(|byte| *byte == b'\n')?;
    let line = input.split_to(end + 1);
    Some(String::from_utf8_lossy(line.trim_ascii_end()).into_owned())
}

fn take_snapshot(input: &mut BytesMut, len: usize) -> Option<Piece> {
    (len > 0).then(|| Piece::Snapshot(input.split_to(len).freeze()))
}

/// Finds the whole changes in the replication stream.
#[derive(Debug)]
struct Changes {
    reader: Reader,
    /// Between two reads, the commands of a transaction whose EXEC has not arrived.
    commands: Vec<u8>,
}

impl Changes {
    fn after(offset: u64) -> Box<Self> {
        Box::new(Self {
            reader: Reader::for_stream(offset).with_arg_limit(u64::MAX),
            commands: Vec::new(),
        })
    }

    /// Returns the changes that `bytes` complete, with the offset after them.
    fn read(&mut self, bytes: &[u8], readers: Readers) -> Result<Option<(Bytes, u64)>, String> {
        self.reader.push(bytes);

        let mut whole = None;
        while let Some(item) = self.reader.next_item().map_err(|error| error.to_string())? {
            if let AofItem::Command { args, .. } = item
                && (readers == Readers::Followers || !is_heartbeat(args.get(0)))
            {
                command(&mut self.commands, args.iter_from(0));
            }
            if self.reader.open_multi_offset().is_none() {
                whole = Some((self.commands.len(), self.reader.offset()));
            }
        }

        Ok(whole.map(|(len, offset)| {
            let unfinished = self.commands.split_off(len);
            (mem::replace(&mut self.commands, unfinished).into(), offset)
        }))
    }
}

/// Whether the command only serves the protocol.
fn is_heartbeat(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"PING") || name.eq_ignore_ascii_case(b"REPLCONF")
}

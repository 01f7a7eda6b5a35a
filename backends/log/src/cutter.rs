//! Cuts the replication stream into messages.
//!
//! Shape: a message has whole commands and whole transactions, so that other programs can read it by itself. Under
//! load it has many. Only a change that is longer than a message is split. The engine says where changes end. The
//! cutter parses the commands to find more ends only if very much has changed at once.
//! Limits: between two calls, less than two messages are pending, however long a change is.

use crate::message::{Changes, Part, Position};
use crate::pipe::Received;
use crate::scanner::Scanner;
use anyhow::Result;
use bytes::Bytes;
use dovetail_base::DbIndex;
use dovetail_core::psync::ReplicationId;
use dovetail_seam::replication::{Boundary, Epoch};

/// The size that no message reaches, even if the broker would accept it.
pub(crate) const PAYLOAD_BYTES_MAX: u64 = 512 << 10;

/// Buffers the replication stream and cuts it into messages.
#[derive(Debug)]
pub(crate) struct Cutter {
    id: ReplicationId,
    epoch: Option<Epoch>,
    /// The target size of a message. One with a long change can be almost twice as large.
    message_bytes: u64,
    /// The bytes that are in no message yet. Messages share this buffer, so a cut copies nothing.
    pending: Bytes,
    /// The offset of the first pending byte.
    start: u64,
    /// The last known boundary between two changes.
    complete: Boundary,
    /// The selected database at `start`.
    db: DbIndex,
    /// Whether the buffered bytes continue a long change, whose beginning went into an earlier message.
    is_inside_change: bool,
    /// Searches for the ends of changes after `complete`, until the engine names one.
    search: Option<Scanner>,
}

impl Cutter {
    /// A cutter for a stream that continues at `start`, where `db` is selected. Its messages have `epoch`, and less than
    /// `payload_bytes` of changes.
    pub(crate) fn new(
        start: Position,
        db: DbIndex,
        epoch: Option<Epoch>,
        payload_bytes: u64,
    ) -> Self {
        let offset = start.offset;
        Self {
            id: start.id,
            epoch,
            message_bytes: payload_bytes / 2,
            pending: Bytes::new(),
            start: offset,
            complete: Boundary { offset, db },
            db,
            is_inside_change: false,
            search: None,
        }
    }

    /// Adds bytes of the replication stream, and appends all completed messages to `out`.
    ///
    /// # Errors
    /// When the bytes are not commands.
    pub(crate) fn add(&mut self, received: Received, out: &mut Vec<Changes>) -> Result<()> {
        self.pending = if self.pending.is_empty() {
            received.bytes.into()
        } else {
            [&self.pending[..], &received.bytes].concat().into()
        };

        for boundary in received.boundaries {
            self.search_before(boundary.offset, out)?;
            self.search = None;
            self.add_boundary(boundary, out);
        }

        let end = self.start + self.pending.len() as u64;
        self.search_before(end, out)?;
        if self.complete.offset > self.start {
            self.cut(out);
        }
        // Send the beginning of a long, incomplete change now. Its rest follows in later messages.
        self.cut_long_change(end, out);
        Ok(())
    }

    /// Records the end of a change. If that change would overfill the message, cuts the message before it.
    fn add_boundary(&mut self, boundary: Boundary, out: &mut Vec<Changes>) {
        if self.complete.offset > self.start && boundary.offset - self.start > self.message_bytes {
            self.cut(out);
        }
        self.complete = boundary;
    }

    /// Parses the bytes before offset `end` to find where changes end. Starts only if they would fill two messages.
    fn search_before(&mut self, end: u64, out: &mut Vec<Changes>) -> Result<()> {
        let mut search = match self.search.take() {
            Some(search) => search,
            None if end < self.complete.offset + 2 * self.message_bytes => return Ok(()),
            None => Scanner::new(self.complete),
        };

        while let Some(boundary) =
            search.next_boundary(self.start, &self.pending[..self.index_of(end)])?
        {
            self.add_boundary(boundary, out);
        }

        self.search = Some(search);
        Ok(())
    }

    /// Converts a stream offset to an index into `pending`.
    fn index_of(&self, offset: u64) -> usize {
        usize::try_from(offset - self.start).unwrap_or(usize::MAX)
    }

    /// Puts all complete changes into messages.
    fn cut(&mut self, out: &mut Vec<Changes>) {
        // Bytes that are still too long for a message are one long change: shorter changes were cut off earlier.
        self.cut_long_change(self.complete.offset, out);
        let part = if self.is_inside_change {
            Part::Last
        } else {
            Part::Whole
        };
        let Boundary { offset, db } = self.complete;
        self.emit(offset, part, db, out);
        self.is_inside_change = false;
        self.db = db;
    }

    /// Cuts messages off the front of a long change, until less than two messages' worth remains before offset
    /// `end`.
    fn cut_long_change(&mut self, end: u64, out: &mut Vec<Changes>) {
        while end - self.start >= 2 * self.message_bytes {
            let part = if std::mem::replace(&mut self.is_inside_change, true) {
                Part::Middle
            } else {
                Part::First
            };
            self.emit(self.start + self.message_bytes, part, self.db, out);
        }
    }

    /// Puts everything before offset `end` into a message.
    fn emit(&mut self, end: u64, part: Part, next_db: DbIndex, out: &mut Vec<Changes>) {
        let bytes = self.pending.split_to(self.index_of(end));
        out.push(Changes {
            start: Position {
                id: self.id,
                offset: self.start,
            },
            db: self.db.0,
            next_db: next_db.0,
            part,
            bytes,
            epoch: self.epoch,
        });
        self.start = end;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_aof::write::command;
    use dovetail_base::rng::Rng;

    const START: u64 = 50;

    fn cutter() -> Cutter {
        cutter_for(PAYLOAD_BYTES_MAX)
    }

    fn cutter_for(payload_bytes: u64) -> Cutter {
        let position = Position {
            id: ReplicationId::draw(&mut Rng::new(1)),
            offset: START,
        };
        Cutter::new(position, DbIndex(0), None, payload_bytes)
    }

    /// Changes, each with the database that is selected behind it.
    fn changes() -> Vec<(Vec<u8>, DbIndex)> {
        let change = |db, commands: &[&[&[u8]]]| {
            let mut bytes = Vec::new();
            for words in commands {
                command(&mut bytes, *words);
            }
            (bytes, DbIndex(db))
        };
        let long = vec![b'v'; 800_000];
        let middle = vec![b'm'; 90_000];
        let mut all = vec![
            change(2, &[&[b"SELECT", b"2"]]),
            change(2, &[&[b"SET", b"a", b"1"]]),
            change(
                5,
                &[
                    &[b"MULTI"],
                    &[b"SET", b"b", &middle],
                    &[b"SELECT", b"5"],
                    &[b"EXEC"],
                ],
            ),
            change(5, &[&[b"SET", b"c", &long]]),
        ];
        all.resize(12, change(5, &[&[b"SET", b"d", &middle]]));
        all
    }

    /// Checks that the messages are the stream, and begin and end with a change unless they say otherwise.
    fn check(messages: &[Changes]) {
        let mut ends = vec![(START, DbIndex(0))];
        let mut at = START;
        let changes = changes();
        for (bytes, db) in &changes {
            at += bytes.len() as u64;
            ends.push((at, *db));
        }
        let place = |offset| ends.iter().find(|(end, _)| *end == offset);
        at = START;
        let mut joined = Vec::new();
        for message in messages {
            assert_eq!(message.start.offset, at);
            assert!(message.bytes.len() as u64 <= PAYLOAD_BYTES_MAX);
            if matches!(message.part, Part::Whole | Part::First) {
                assert_eq!(place(at), Some(&(at, DbIndex(message.db))));
            }
            at = message.end().offset;
            if !message.part.is_unfinished() {
                assert_eq!(place(at), Some(&(at, DbIndex(message.next_db))));
            }
            joined.extend_from_slice(&message.bytes);
        }
        let whole = changes.into_iter().flat_map(|(bytes, _)| bytes);
        assert!(joined == whole.collect::<Vec<u8>>());
        let parts = messages.iter().map(|message| message.part);
        assert!(parts.clone().any(|part| part == Part::Middle));
        assert_eq!(parts.last(), Some(Part::Whole));
    }

    #[test]
    fn changes_whose_ends_are_known_are_joined_to_messages() {
        let mut cutter = cutter();
        let mut messages = Vec::new();
        let mut received = Received::default();
        let mut offset = START;
        for (bytes, db) in changes() {
            offset += bytes.len() as u64;
            received.bytes.extend_from_slice(&bytes);
            received.boundaries.push(Boundary { offset, db });
        }
        cutter.add(received, &mut messages).unwrap();
        check(&messages);
    }

    #[test]
    fn ends_of_changes_are_found_if_much_has_changed_at_once() {
        let whole: Vec<u8> = changes().into_iter().flat_map(|(bytes, _)| bytes).collect();
        for (step, payload_bytes) in [
            (1000, PAYLOAD_BYTES_MAX),
            (70_000, PAYLOAD_BYTES_MAX),
            (whole.len(), PAYLOAD_BYTES_MAX),
            (1000, 95_001),
            (whole.len(), 100_000),
        ] {
            let mut cutter = cutter_for(payload_bytes);
            let mut messages = Vec::new();
            let mut offset = START;
            for piece in whole.chunks(step) {
                offset += piece.len() as u64;
                let is_last = offset == START + whole.len() as u64;
                let db = DbIndex(5);
                let received = Received {
                    bytes: piece.to_vec(),
                    boundaries: is_last
                        .then_some(Boundary { offset, db })
                        .into_iter()
                        .collect(),
                };
                cutter.add(received, &mut messages).unwrap();
            }
            check(&messages);
            let fits = |message: &Changes| (message.bytes.len() as u64) < payload_bytes;
            assert!(messages.iter().all(fits));
        }
    }

    #[test]
    fn the_messages_of_a_large_value_share_its_memory() {
        let mut received = Received::default();
        command(
            &mut received.bytes,
            [b"SET".as_slice(), b"k", &vec![0; 4 << 20]],
        );
        let memory = received.bytes.as_ptr_range();

        let mut messages = Vec::new();
        cutter().add(received, &mut messages).unwrap();
        assert_eq!(messages.len(), 16);
        for message in messages {
            assert!(memory.contains(&message.bytes.as_ptr()));
        }
    }

    #[test]
    fn a_value_may_look_like_a_checksum_line_of_a_file() {
        // The length is right: these are the bytes before the line.
        let line = "#DT:crc=0123456789abcdef len=9\r\n";
        let record = format!("*1\r\n${}\r\n{line}\r\n", line.len());
        let received = Received {
            bytes: record.repeat(20_000).into_bytes(),
            boundaries: Vec::new(),
        };
        let mut messages = Vec::new();
        cutter().add(received, &mut messages).unwrap();
        assert!(messages.len() > 1);
    }
}

//! The messages of the log. `docs/formats/replication-log.md` describes them for other programs.
//!
//! Invariant: a message is valid only if its checksum matches all its fields and its payload, because any program
//! may write into the log by mistake.

use async_nats::HeaderMap;
use bytes::Bytes;
use dovetail_base::crc64::Crc64;
use dovetail_base::number::parse_u64;
use dovetail_core::psync::ReplicationId;
use std::fmt;

/// The version of the format.
const FORMAT: &str = "1";

/// The fields, in the order in which the checksum covers them.
const FIELDS: [&str; 11] = [
    "Dovetail-Format",
    "Dovetail-Id",
    "Dovetail-Offset",
    "Dovetail-Db",
    "Dovetail-Next-Db",
    "Dovetail-Part",
    "Dovetail-Snapshot",
    "Dovetail-Snapshot-Id",
    "Dovetail-Snapshot-Offset",
    "Dovetail-Snapshot-Sequence",
    "Dovetail-Begin",
];
const CHECKSUM: &str = "Dovetail-Checksum";

/// A position in a replication stream. Two servers at the same position have executed the same changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The replication ID.
    pub(crate) id: ReplicationId,
    /// The replication offset: the number of stream bytes before this position.
    pub(crate) offset: u64,
}

impl fmt::Display for Position {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.id, self.offset)
    }
}

/// Tells whether a message holds whole changes (the usual case), or one part of a change that is too long for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// Whole commands and whole transactions.
    Whole,
    /// The beginning of a long change.
    First,
    /// A middle part of a long change.
    Middle,
    /// The end of a long change.
    Last,
}

impl Part {
    /// Whether the next message continues the same change.
    pub(crate) const fn is_unfinished(self) -> bool {
        matches!(self, Self::First | Self::Middle)
    }

    fn word(self) -> &'static str {
        match self {
            Self::Whole => "",
            Self::First => "first",
            Self::Middle => "middle",
            Self::Last => "last",
        }
    }

    fn parse(word: &str) -> Option<Self> {
        let all = [Self::Whole, Self::First, Self::Middle, Self::Last];
        all.into_iter().find(|part| part.word() == word)
    }
}

/// A part of the replication stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Changes {
    /// The position of the first byte.
    pub(crate) start: Position,
    /// The database that is selected at the first byte of the message.
    pub(crate) db: u32,
    /// The database that is selected after the last byte, unless the message ends within a change.
    pub(crate) next_db: u32,
    /// Whether the message has whole changes, or which part of a long change it has.
    pub(crate) part: Part,
    /// Commands in the Redis protocol.
    pub(crate) bytes: Bytes,
}

/// Announces a snapshot in the object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Announcement {
    /// The stream position that the log had reached when this announcement was written.
    pub(crate) at: Position,
    /// The name of the object.
    pub(crate) object: String,
    /// The position of the dataset in the snapshot.
    pub(crate) snapshot: Position,
    /// The sequence of the first message with changes that are not in the snapshot.
    pub(crate) next_sequence: u64,
    /// The sequence of the announcement that begins the gapless part of the log. It is this announcement's own
    /// sequence if the log starts over with this snapshot.
    pub(crate) begin: u64,
}

/// A verified message of the log: either changes, or the announcement of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Message {
    Changes(Changes),
    Snapshot(Announcement),
}

impl Changes {
    /// The stream position just after the last byte of these changes.
    pub(crate) fn end(&self) -> Position {
        Position {
            id: self.start.id,
            offset: self.start.offset + self.bytes.len() as u64,
        }
    }

    /// The headers of the message. The bytes of the changes are its payload.
    pub(crate) fn headers(&self) -> HeaderMap {
        let mut fields = begin_fields(self.start);
        fields[3] = self.db.to_string();
        fields[4] = self.next_db.to_string();
        self.part.word().clone_into(&mut fields[5]);
        headers(&fields, &self.bytes)
    }
}

impl Announcement {
    /// The headers of the message, which has no payload.
    pub(crate) fn headers(&self) -> HeaderMap {
        let mut fields = begin_fields(self.at);
        fields[6].clone_from(&self.object);
        fields[7] = self.snapshot.id.to_string();
        fields[8] = self.snapshot.offset.to_string();
        fields[9] = self.next_sequence.to_string();
        fields[10] = self.begin.to_string();
        headers(&fields, b"")
    }
}

impl Message {
    /// Parses and verifies a message.
    ///
    /// # Errors
    /// When the message is damaged, or no Dovetail server has written it. The text gives the reason.
    pub(crate) fn read(headers: Option<&HeaderMap>, payload: &Bytes) -> Result<Self, &'static str> {
        let text = |name: &str| {
            let value = headers.and_then(|headers| headers.get(name));
            value.map_or("", |value| value.as_str())
        };
        let fields = FIELDS.map(text);
        if fields[0].is_empty() {
            return Err("another program has written it");
        }
        if fields[0] != FORMAT {
            return Err("a newer version has written it: update this server");
        }
        if text(CHECKSUM) != checksum(fields.iter().copied(), payload) {
            return Err("it is damaged");
        }
        let read = || {
            let position = |id: &str, offset: &str| {
                Some(Position {
                    id: ReplicationId::parse(id.as_bytes())?,
                    offset: parse_u64(offset.as_bytes())?,
                })
            };
            let start = position(fields[1], fields[2])?;
            if fields[6].is_empty() {
                return Some(Self::Changes(Changes {
                    start,
                    db: fields[3].parse().ok()?,
                    next_db: fields[4].parse().ok()?,
                    part: Part::parse(fields[5])?,
                    bytes: payload.clone(),
                }));
            }
            Some(Self::Snapshot(Announcement {
                at: start,
                object: fields[6].to_owned(),
                snapshot: position(fields[7], fields[8])?,
                next_sequence: parse_u64(fields[9].as_bytes())?,
                begin: parse_u64(fields[10].as_bytes())?,
            }))
        };
        read().ok_or("its fields make no sense")
    }
}

fn begin_fields(at: Position) -> [String; FIELDS.len()] {
    let mut fields = [const { String::new() }; FIELDS.len()];
    FORMAT.clone_into(&mut fields[0]);
    fields[1] = at.id.to_string();
    fields[2] = at.offset.to_string();
    fields
}

fn headers(fields: &[String; FIELDS.len()], payload: &[u8]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in FIELDS.into_iter().zip(fields) {
        if !value.is_empty() {
            headers.insert(name, value.as_str());
        }
    }
    let checksum = checksum(fields.iter().map(String::as_str), payload);
    headers.insert(CHECKSUM, checksum.as_str());
    headers
}

/// Computes the CRC-64 (as in snapshots) of all fields, each followed by a line end, and of the payload.
fn checksum<'a>(fields: impl Iterator<Item = &'a str>, payload: &[u8]) -> String {
    let mut checksum = Crc64::new();
    for field in fields {
        checksum.update(field.as_bytes());
        checksum.update(b"\n");
    }
    checksum.update(payload);
    format!("{:016x}", checksum.value())
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::rng::Rng;

    fn changes() -> Changes {
        Changes {
            start: Position {
                id: ReplicationId::draw(&mut Rng::new(1)),
                offset: 100,
            },
            db: 3,
            next_db: 3,
            part: Part::Whole,
            bytes: Bytes::from_static(b"*1\r\n$4\r\nPING\r\n"),
        }
    }

    #[test]
    fn a_message_is_read_as_it_was_written() {
        let changes = changes();
        assert_eq!(changes.end().offset, 114);
        let read = Message::read(Some(&changes.headers()), &changes.bytes);
        assert_eq!(read, Ok(Message::Changes(changes.clone())));
        let announcement = Announcement {
            at: changes.end(),
            object: "x-7".to_owned(),
            snapshot: changes.start,
            next_sequence: 12,
            begin: 2,
        };
        let read = Message::read(Some(&announcement.headers()), &Bytes::new());
        assert_eq!(read, Ok(Message::Snapshot(announcement)));
    }

    #[test]
    fn a_damaged_or_foreign_message_is_refused() {
        let changes = changes();
        let other = Bytes::from_static(b"*1\r\n$4\r\nPONG\r\n");
        let read = Message::read(Some(&changes.headers()), &other);
        assert_eq!(read, Err("it is damaged"));
        let mut headers = changes.headers();
        headers.insert("Dovetail-Offset", "101");
        assert_eq!(
            Message::read(Some(&headers), &changes.bytes),
            Err("it is damaged")
        );
        headers.insert("Dovetail-Format", "2");
        let newer = Message::read(Some(&headers), &changes.bytes);
        assert_eq!(
            newer,
            Err("a newer version has written it: update this server")
        );
        assert_eq!(
            Message::read(None, &other),
            Err("another program has written it")
        );
    }
}

//! The messages of the log. `docs/internals/formats/replication-log.md` describes them for other programs.
//!
//! Invariant: a message is valid only if its checksum matches all its fields and its payload, because any program
//! may write into the log by mistake.

use bytes::Bytes;
use dovetail_base::crc64::Crc64;
use dovetail_base::number::parse_u64;
use dovetail_core::psync::ReplicationId;
use dovetail_seam::replication::Epoch;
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
/// Only the messages of a linearizable shard have this field. The checksum covers it only then, after the others.
const EPOCH: &str = "Dovetail-Epoch";
const CHECKSUM: &str = "Dovetail-Checksum";

/// The reason why a message is ignored.
pub type Invalid = &'static str;

/// A position in a replication stream. Two servers at the same position have executed the same changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The replication ID.
    pub id: ReplicationId,
    /// The replication offset: the number of stream bytes before this position.
    pub offset: u64,
}

impl Position {
    /// Reads a position as it is displayed: `ID:OFFSET`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (id, offset) = text.split_once(':')?;
        Some(Self {
            id: ReplicationId::parse(id.as_bytes())?,
            offset: parse_u64(offset.as_bytes())?,
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.id, self.offset)
    }
}

/// Tells whether a message holds whole changes (the usual case), or one part of a change that is too long for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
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
    #[must_use]
    pub const fn is_unfinished(self) -> bool {
        matches!(self, Self::First | Self::Middle)
    }

    fn keyword(self) -> &'static str {
        match self {
            Self::Whole => "",
            Self::First => "first",
            Self::Middle => "middle",
            Self::Last => "last",
        }
    }

    fn parse(keyword: &str) -> Option<Self> {
        let all = [Self::Whole, Self::First, Self::Middle, Self::Last];
        all.into_iter().find(|part| part.keyword() == keyword)
    }
}

/// A part of the replication stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changes {
    /// The position of the first byte.
    pub start: Position,
    /// The database that is selected at the first byte of the message.
    pub db: u32,
    /// The database that is selected after the last byte, unless the message ends within a change.
    pub next_db: u32,
    /// Whether the message has whole changes, or which part of a long change it has.
    pub part: Part,
    /// Commands in the Redis protocol.
    pub bytes: Bytes,
    /// The epoch of the primary that has written the message, if its shard is linearizable.
    pub epoch: Option<Epoch>,
}

/// Announces a snapshot that the broker has stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announcement {
    /// The stream position that the log had reached when this announcement was written.
    pub at: Position,
    /// The name of the snapshot in the broker.
    pub object: String,
    /// The position of the dataset in the snapshot.
    pub snapshot: Position,
    /// The sequence of the first message with changes that are not in the snapshot.
    pub next_sequence: u64,
    /// The sequence of the announcement that begins the gapless part of the log. It is this announcement's own
    /// sequence if the log starts over with this snapshot.
    pub begin: u64,
    /// The epoch of the primary that has written the message, if its shard is linearizable.
    pub epoch: Option<Epoch>,
}

/// A verified message of the log: either changes, or the announcement of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A part of the replication stream.
    Changes(Changes),
    /// A snapshot from which followers can start.
    Snapshot(Announcement),
}

impl Changes {
    /// The stream position just after the last byte of these changes.
    #[must_use]
    pub fn end(&self) -> Position {
        Position {
            id: self.start.id,
            offset: self.start.offset + self.bytes.len() as u64,
        }
    }
}

impl Announcement {
    /// The first sequence that a new follower needs, if this announcement has the sequence `own`.
    ///
    /// On a quiet log, `next_sequence` can be a sequence that the broker has skipped long ago.
    pub(crate) fn first_needed(&self, own: u64) -> u64 {
        if self.at.offset == self.snapshot.offset {
            return own;
        }
        self.next_sequence
    }
}

impl Message {
    /// The headers, with their names. Empty fields are left out, and the checksum comes last.
    #[must_use]
    pub fn headers(&self) -> Vec<(&'static str, String)> {
        let mut fields = [const { String::new() }; FIELDS.len()];
        let [
            format,
            id,
            offset,
            db,
            next_db,
            part,
            object,
            snapshot_id,
            snapshot_offset,
            next_sequence,
            begin,
        ] = &mut fields;

        let position = match self {
            Self::Changes(changes) => {
                *db = changes.db.to_string();
                *next_db = changes.next_db.to_string();
                changes.part.keyword().clone_into(part);
                changes.start
            }
            Self::Snapshot(announcement) => {
                object.clone_from(&announcement.object);
                *snapshot_id = announcement.snapshot.id.to_string();
                *snapshot_offset = announcement.snapshot.offset.to_string();
                *next_sequence = announcement.next_sequence.to_string();
                *begin = announcement.begin.to_string();
                announcement.at
            }
        };
        FORMAT.clone_into(format);
        *id = position.id.to_string();
        *offset = position.offset.to_string();

        let mut headers: Vec<_> = FIELDS.into_iter().zip(fields).collect();
        headers.extend(self.epoch().map(|epoch| (EPOCH, epoch.to_string())));
        let values = headers.iter().map(|(_, value)| value.as_str());
        let checksum = checksum(values, &self.payload());

        headers.retain(|(_, value)| !value.is_empty());
        headers.push((CHECKSUM, checksum));
        headers
    }

    /// The epoch of the primary that has written this message, if its shard is linearizable.
    #[must_use]
    pub const fn epoch(&self) -> Option<Epoch> {
        match self {
            Self::Changes(changes) => changes.epoch,
            Self::Snapshot(announcement) => announcement.epoch,
        }
    }

    /// The bytes of the changes. An announcement has none.
    #[must_use]
    pub fn payload(&self) -> Bytes {
        match self {
            Self::Changes(changes) => changes.bytes.clone(),
            Self::Snapshot(_) => Bytes::new(),
        }
    }

    /// Parses and verifies a message. `header` finds the value of a header by its name.
    ///
    /// # Errors
    /// When the message is damaged, or no Dovetail server has written it. The text gives the reason.
    pub fn read<'a>(
        header: impl Fn(&str) -> Option<&'a str>,
        payload: &Bytes,
    ) -> Result<Self, Invalid> {
        let text = |name: &str| header(name).unwrap_or_default();
        let fields = FIELDS.map(text);
        let [format, ..] = fields;
        if format.is_empty() {
            return Err("another program has written it");
        }
        if format != FORMAT {
            return Err("a newer version has written it: update this server");
        }
        let epoch = header(EPOCH);
        if text(CHECKSUM) != checksum(fields.iter().copied().chain(epoch), payload) {
            return Err("it is damaged");
        }

        Self::from_fields(fields, epoch, payload).ok_or("its fields make no sense")
    }

    /// Builds a message from the values of [`FIELDS`]. `None` if one of them cannot be parsed.
    fn from_fields(
        fields: [&str; FIELDS.len()],
        epoch: Option<&str>,
        payload: &Bytes,
    ) -> Option<Self> {
        let [
            _format,
            id,
            offset,
            db,
            next_db,
            part,
            object,
            snapshot_id,
            snapshot_offset,
            next_sequence,
            begin,
        ] = fields;
        let position = |id: &str, offset: &str| {
            Some(Position {
                id: ReplicationId::parse(id.as_bytes())?,
                offset: parse_u64(offset.as_bytes())?,
            })
        };

        let start = position(id, offset)?;
        let epoch = match epoch {
            Some(text) => Some(Epoch::parse(text)?),
            None => None,
        };
        if object.is_empty() {
            return Some(Self::Changes(Changes {
                start,
                db: db.parse().ok()?,
                next_db: next_db.parse().ok()?,
                part: Part::parse(part)?,
                bytes: payload.clone(),
                epoch,
            }));
        }

        Some(Self::Snapshot(Announcement {
            at: start,
            object: object.to_owned(),
            snapshot: position(snapshot_id, snapshot_offset)?,
            next_sequence: parse_u64(next_sequence.as_bytes())?,
            begin: parse_u64(begin.as_bytes())?,
            epoch,
        }))
    }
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
            epoch: Epoch::parse("f:3@a"),
        }
    }

    /// Reads `message` with another payload, and with some headers replaced.
    fn read(
        message: &Message,
        replaced: &[(&str, &str)],
        payload: &Bytes,
    ) -> Result<Message, Invalid> {
        let headers = message.headers();
        let header = |name: &str| {
            let written = headers.iter().map(|(name, value)| (*name, value.as_str()));
            let mut all = replaced.iter().copied().chain(written);
            all.find(|header| header.0 == name).map(|header| header.1)
        };
        Message::read(header, payload)
    }

    #[test]
    fn a_message_is_read_as_it_was_written() {
        let changes = changes();
        assert_eq!(changes.end().offset, 114);
        let announcement = Announcement {
            at: changes.end(),
            object: "x-7".to_owned(),
            snapshot: changes.start,
            next_sequence: 12,
            begin: 2,
            epoch: None,
        };
        for message in [Message::Changes(changes), Message::Snapshot(announcement)] {
            assert_eq!(read(&message, &[], &message.payload()), Ok(message));
        }
    }

    /// Brokers keep messages across upgrades, so these texts must never change.
    #[test]
    fn stored_messages_of_version_1_are_read() {
        const ID: &str = "0123456789012345678901234567890123456789";
        let read = |headers: &str, payload: &'static [u8]| {
            let headers = format!("Format=1 Id={ID} {headers}");
            let header = |name: &str| {
                let start = format!("{}=", name.strip_prefix("Dovetail-")?);
                headers.split(' ').find_map(|it| it.strip_prefix(&start))
            };
            Message::read(header, &Bytes::from_static(payload))
        };
        let at = |offset: u64| Position::parse(&format!("{ID}:{offset}")).unwrap();

        let headers = "Offset=100 Db=3 Next-Db=4 Part=first Epoch=f:3@a Checksum=52d2e126a178a5e0";
        let expected = Changes {
            start: at(100),
            next_db: 4,
            part: Part::First,
            bytes: Bytes::from_static(b"*1\r\n"),
            ..changes()
        };
        assert_eq!(read(headers, b"*1\r\n"), Ok(Message::Changes(expected)));

        let headers = format!(
            "Offset=104 Snapshot=x-7 Snapshot-Id={ID} Snapshot-Offset=100 Snapshot-Sequence=12 Begin=2 Checksum=472d8f1734455368"
        );
        let expected = Announcement {
            at: at(104),
            object: "x-7".to_owned(),
            snapshot: at(100),
            next_sequence: 12,
            begin: 2,
            epoch: None,
        };
        assert_eq!(read(&headers, b""), Ok(Message::Snapshot(expected)));
    }

    #[test]
    fn a_damaged_or_foreign_message_is_refused() {
        let message = Message::Changes(changes());
        let payload = message.payload();
        let other = Bytes::from_static(b"*1\r\n$4\r\nPONG\r\n");
        assert_eq!(read(&message, &[], &other), Err("it is damaged"));
        let moved = read(&message, &[("Dovetail-Offset", "101")], &payload);
        assert_eq!(moved, Err("it is damaged"));
        let promoted = read(&message, &[("Dovetail-Epoch", "f:4@a")], &payload);
        assert_eq!(promoted, Err("it is damaged"));
        let newer = read(&message, &[("Dovetail-Format", "2")], &payload);
        assert_eq!(
            newer,
            Err("a newer version has written it: update this server")
        );
        assert_eq!(
            Message::read(|_| None, &other),
            Err("another program has written it")
        );
    }
}

//! The pieces into which a feed cuts the server's data, and their format in a log.

use bytes::Bytes;
use std::io;
use xxhash_rust::xxh3::xxh3_64;

/// What a [`Feed`](super::Feed) asks its consumer to store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// A snapshot begins. Keep the earlier data until it ends, because it may be abandoned.
    SnapshotStart,
    /// The next bytes of the snapshot, which is an RDB file.
    Snapshot(Bytes),
    /// The snapshot is complete, and replaces all earlier data.
    SnapshotEnd(Position),
    /// The next changes after the last complete snapshot.
    Changes {
        /// Whole commands and whole transactions in RESP, which [`dovetail_aof::Reader`] parses. A `SELECT` also holds
        /// for later pieces. Empty if only a heartbeat has moved the position. A feed with followers keeps the
        /// heartbeats, `PING` and `REPLCONF`, because a follower counts its offset in bytes.
        commands: Bytes,
        /// The position after these commands.
        end: Position,
    },
}

/// A position in the replication stream, from which a [`Feed`](super::Feed) or a follower can resume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The replication ID.
    pub id: String,
    /// The replication offset.
    pub offset: u64,
}

impl Piece {
    /// The piece as one message, for a log that stores bytes.
    ///
    /// The first line is `snapshot-start`, `snapshot`, `snapshot-end ID OFFSET` or `changes ID OFFSET`. The bytes of the
    /// snapshot or the commands follow. The last eight bytes are the XXH3 of all others, in little-endian order. Another
    /// layout would get other first words.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (line, payload) = match self {
            Self::SnapshotStart => ("snapshot-start\n".to_owned(), &[][..]),
            Self::Snapshot(bytes) => ("snapshot\n".to_owned(), &bytes[..]),
            Self::SnapshotEnd(end) => {
                (format!("snapshot-end {} {}\n", end.id, end.offset), &[][..])
            }
            Self::Changes { commands, end } => (
                format!("changes {} {}\n", end.id, end.offset),
                &commands[..],
            ),
        };

        let mut message = [line.as_bytes(), payload].concat();
        message.extend(xxh3_64(&message).to_le_bytes());
        message
    }

    /// Reads a message of [`Self::encode`].
    ///
    /// # Errors
    /// If it is damaged or incomplete.
    pub fn decode(message: &[u8]) -> io::Result<Self> {
        Self::parse(message).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, "a piece of the log is damaged")
        })
    }

    fn parse(message: &[u8]) -> Option<Self> {
        let (content, checksum) = message.split_last_chunk()?;
        if xxh3_64(content) != u64::from_le_bytes(*checksum) {
            return None;
        }

        let line_len = content.iter().position(|byte| *byte == b'\n')?;
        let line = str::from_utf8(&content[..line_len]).ok()?;
        let payload = Bytes::copy_from_slice(&content[line_len + 1..]);
        let position = |id: &str, offset: &str| {
            Some(Position {
                id: id.to_owned(),
                offset: offset.parse().ok()?,
            })
        };
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["snapshot-start"] => Some(Self::SnapshotStart),
            ["snapshot"] => Some(Self::Snapshot(payload)),
            ["snapshot-end", id, offset] => Some(Self::SnapshotEnd(position(id, offset)?)),
            ["changes", id, offset] => Some(Self::Changes {
                commands: payload,
                end: position(id, offset)?,
            }),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::rng::Rng;

    fn pieces(payload: &[u8], offset: u64) -> [Piece; 4] {
        let bytes = Bytes::copy_from_slice(payload);
        let end = Position {
            id: "id".to_owned(),
            offset,
        };
        [
            Piece::SnapshotStart,
            Piece::Snapshot(bytes.clone()),
            Piece::SnapshotEnd(end.clone()),
            Piece::Changes {
                commands: bytes,
                end,
            },
        ]
    }

    #[test]
    fn stored_messages_keep_their_meaning() {
        let contents = [
            "snapshot-start\n",
            "snapshot\na\nb",
            "snapshot-end id 7\n",
            "changes id 7\na\nb",
        ];
        for (content, piece) in contents
            .map(str::as_bytes)
            .into_iter()
            .zip(pieces(b"a\nb", 7))
        {
            let message = [content, &xxh3_64(content).to_le_bytes()[..]].concat();
            assert_eq!(Piece::decode(&message).unwrap(), piece);
        }
    }

    #[test]
    fn only_an_intact_message_gives_its_piece_back() {
        let mut rng = Rng::new(1);
        for len in 0..40 {
            let mut payload = vec![0; len];
            rng.fill(&mut payload);
            for piece in pieces(&payload, rng.bits()) {
                let message = piece.encode();
                assert_eq!(Piece::decode(&message).unwrap(), piece);

                for at in 0..message.len() {
                    let mut damaged = message.clone();
                    damaged[at] ^= 1 << rng.below(8);
                    assert!(Piece::decode(&damaged).is_err(), "{piece:?} at {at}");
                    assert!(Piece::decode(&message[..at]).is_err(), "{piece:?} to {at}");
                }
            }
        }
    }
}

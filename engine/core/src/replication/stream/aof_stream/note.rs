//! The annotations that describe the replication stream in an AOF; see `docs/internals/formats/aof.md`.

use super::messages::Messages;
use crate::persistence::STORED_OFFSET_LIMIT;
use crate::replication::{Ancestors, ReplicationId};
use dovetail_base::DbIndex;
use dovetail_base::crc64::{Crc64, checksum};
use dovetail_base::number::parse_u64;
use dovetail_seam::replication::Boundary;
use memchr::{memchr, memmem};
use std::fmt;
use std::io::Write as _;

/// The beginning of an annotation with bytes of the stream, after its `#`.
const BYTES_PREFIX: &[u8] = b"+";
/// The most bytes of the stream in one annotation. Escaping can double them, and a line must be shorter than 1024 bytes.
const BYTES_PER_LINE: usize = 500;
/// The beginning of an annotation with [`Check`]s, after its `#`.
const CHECKS_PREFIX: &str = "CHECKS:";
const CHECKS_PER_LINE: usize = 250;
/// The bytes that an annotation cannot contain, each with the letter that stands for it after a backslash.
const ESCAPES: [(u8, u8); 4] = [(b'\r', b'r'), (b'\n', b'n'), (0, b'0'), (b'\\', b'\\')];
/// The beginning of a SELECT record, up to its database number.
const SELECT_HEAD: &[u8] = b"*2\r\n$6\r\nSELECT\r\n";

/// An annotation, other than one with bytes of the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Note {
    /// For the next batches: how much of each earlier replication ID the dataset has.
    Ancestors(Ancestors),
    /// For the next batches: up to which offset the stream is the same as that of each earlier replication ID.
    Forks(Ancestors),
    /// The changes with this replication ID come from a primary.
    Follows(ReplicationId),
    Batch(Batch),
    Diff(Diff),
    /// The next bytes of a [`Diff`] are a published message of this length, which is not stored.
    Message(usize),
    /// A crash has cut the last batch short. Later records do not belong to it.
    Cut,
    /// A restart has found that the last batch does not describe its records. Later batches describe the data as they were loaded.
    Void,
    /// The SELECT before this belongs to the batch. Another server that appends to a torn batch begins with a SELECT
    /// too, but without this annotation.
    OwnSelect,
}

/// Says that the next records are a part of the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) id: ReplicationId,
    pub(super) begin: Boundary,
    /// The offset at which the batch ends.
    pub(super) end: u64,
    /// The offset at which the backlog began when the batch was written.
    pub(super) kept_from: u64,
    pub(super) records: Records,
}

/// Identifies the records of a batch, without the annotations between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Records {
    pub(super) bytes: u64,
    pub(super) checksum: u64,
}

impl Records {
    pub(super) fn of(records: &[u8]) -> Self {
        Self {
            bytes: records.len() as u64,
            checksum: checksum(records),
        }
    }
}

/// Says that the stream has other bytes in place of the next records. These bytes come first, as annotations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Diff {
    pub(super) stream_bytes: u64,
    pub(super) record_bytes: u64,
    /// The database that the stream has selected after its bytes. `None` if they select none.
    pub(super) db: Option<DbIndex>,
}

impl Note {
    /// Parses an annotation without its `#`. `None` if it is not one of these.
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let (name, fields) = str::from_utf8(text).ok()?.split_once(':')?;
        let offset = |word: &str| word.parse().ok().filter(|at| *at < STORED_OFFSET_LIMIT);
        let db = |word: &str| word.parse().ok().map(DbIndex);

        let mut words = fields.split(' ');
        Some(match name {
            "ANCESTORS" => Self::Ancestors(Ancestors::read(fields.as_bytes())),
            "FORKS" => Self::Forks(Ancestors::read(fields.as_bytes())),
            "FOLLOWS" => Self::Follows(ReplicationId::parse(fields.as_bytes())?),
            "BATCH" if fields == "cut" => Self::Cut,
            "BATCH" if fields == "void" => Self::Void,
            "BATCH" if fields == "select" => Self::OwnSelect,
            "BATCH" => Self::Batch(Batch {
                id: ReplicationId::parse(words.next()?.as_bytes())?,
                begin: Boundary {
                    offset: offset(words.next()?)?,
                    db: db(words.next()?)?,
                },
                end: offset(words.next()?)?,
                kept_from: offset(words.next()?)?,
                records: Records {
                    bytes: offset(words.next()?)?,
                    checksum: u64::from_str_radix(words.next()?, 16).ok()?,
                },
            }),
            "DIFF" => Self::Diff(Diff {
                stream_bytes: offset(words.next()?)?,
                record_bytes: offset(words.next()?)?,
                db: words.next().and_then(db),
            }),
            "MESSAGE" => Self::Message(fields.parse().ok()?),
            _ => return None,
        })
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        // Writing to a vector cannot fail.
        let _written = write!(out, "#{self}\r\n");
    }
}

impl fmt::Display for Note {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ancestors(ids) => write!(out, "ANCESTORS:{ids}"),
            Self::Forks(ids) => write!(out, "FORKS:{ids}"),
            Self::Follows(id) => write!(out, "FOLLOWS:{id}"),
            Self::Batch(Batch {
                id,
                begin,
                end,
                kept_from,
                records: Records { bytes, checksum },
            }) => {
                let (begin, db) = (begin.offset, begin.db.0);
                write!(
                    out,
                    "BATCH:{id} {begin} {db} {end} {kept_from} {bytes} {checksum:x}"
                )
            }
            Self::Diff(diff) => {
                write!(out, "DIFF:{} {}", diff.stream_bytes, diff.record_bytes)?;
                diff.db.map_or(Ok(()), |db| write!(out, " {}", db.0))
            }
            Self::Message(len) => write!(out, "MESSAGE:{len}"),
            Self::Cut => out.write_str("BATCH:cut"),
            Self::Void => out.write_str("BATCH:void"),
            Self::OwnSelect => out.write_str("BATCH:select"),
        }
    }
}

/// The low bits of the checksum of a batch after one of its records. It verifies the records of a torn batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Check(u64);

impl Check {
    /// The number of hexadecimal digits.
    const DIGITS: usize = 4;

    pub(super) fn of(checksum: &Crc64) -> Self {
        Self(checksum.value() % (1 << (4 * Self::DIGITS)))
    }
}

/// Writes a [`Check`] for each of `records` but the last, which the checksum of the batch covers.
pub(super) fn write_checks(out: &mut Vec<u8>, records: &[u8]) {
    let mut checksum = Crc64::new();
    let mut checks = Vec::new();
    let (mut record, mut rest) = records.split_at(item_len(records));
    while !rest.is_empty() {
        checksum.update(record);
        checks.push(Check::of(&checksum));
        (record, rest) = rest.split_at(item_len(rest));
    }

    // Writing to a vector cannot fail.
    for line in checks.chunks(CHECKS_PER_LINE) {
        let _written = write!(out, "#{CHECKS_PREFIX}");
        for Check(bits) in line {
            let _written = write!(out, "{bits:0digits$x}", digits = Check::DIGITS);
        }
        out.extend_from_slice(b"\r\n");
    }
}

/// The checks in an annotation without its `#`. `None` if it is another annotation, or is damaged.
pub(super) fn parse_checks(text: &[u8]) -> Option<Vec<Check>> {
    let digits = text.strip_prefix(CHECKS_PREFIX.as_bytes())?;
    let parse = |digits| u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
    let checks = digits.chunks(Check::DIGITS);
    checks.map(|digits| parse(digits).map(Check)).collect()
}

/// Adds [`Note::OwnSelect`] after each SELECT of `batch`, which consists of complete records and annotations.
pub(super) fn mark_selects(batch: Vec<u8>) -> Vec<u8> {
    // Most batches have none, and need not be parsed.
    if memmem::find(&batch, SELECT_HEAD).is_none() {
        return batch;
    }

    let mut out = Vec::with_capacity(batch.len());
    let mut rest = batch.as_slice();
    while !rest.is_empty() {
        let (item, later) = rest.split_at(item_len(rest));
        out.extend_from_slice(item);
        if item.starts_with(SELECT_HEAD) {
            Note::OwnSelect.write(&mut out);
        }
        rest = later;
    }
    out
}

/// The length of the record or annotation with which `bytes` begin. This server must have encoded or parsed it.
pub(super) fn item_len(bytes: &[u8]) -> usize {
    let line_end = |at: usize| memchr(b'\n', &bytes[at..]).map_or(bytes.len(), |len| at + len + 1);
    // A line such as `*3` or `$5` has its number between the first byte and CRLF.
    let number = |line: &[u8]| {
        let number = parse_u64(&line[1..line.len() - 2]);
        number
            .and_then(|number| usize::try_from(number).ok())
            .unwrap_or(0)
    };

    let mut len = line_end(0);
    if bytes.starts_with(b"*") {
        for _ in 0..number(&bytes[..len]) {
            let arg_start = line_end(len);
            len = arg_start + number(&bytes[len..arg_start]) + 2;
        }
    }
    len
}

/// Writes `records`, and how the same part of the `stream` differs from them. `db` is as in [`Diff`].
pub(super) fn write_part(
    out: &mut Vec<u8>,
    stream: &[u8],
    records: &[u8],
    db: Option<DbIndex>,
    messages: Messages,
) {
    if stream != records {
        let diff = Diff {
            stream_bytes: stream.len() as u64,
            record_bytes: records.len() as u64,
            db,
        };
        Note::Diff(diff).write(out);
        messages.write_stream(out, stream);
    }
    out.extend_from_slice(records);
}

/// Writes bytes of the stream as annotations.
pub(super) fn write_bytes(out: &mut Vec<u8>, stream: &[u8]) {
    for line in stream.chunks(BYTES_PER_LINE) {
        out.push(b'#');
        out.extend_from_slice(BYTES_PREFIX);
        for byte in line {
            match ESCAPES.iter().find(|(plain, _)| plain == byte) {
                Some((_, letter)) => out.extend_from_slice(&[b'\\', *letter]),
                None => out.push(*byte),
            }
        }
        out.extend_from_slice(b"\r\n");
    }
}

/// The bytes of the stream in an annotation without its `#`. `None` if it is another annotation, or is damaged.
pub(super) fn parse_bytes(text: &[u8]) -> Option<Vec<u8>> {
    let mut escaped = text.strip_prefix(BYTES_PREFIX)?.iter();
    let mut bytes = Vec::with_capacity(text.len());
    while let Some(byte) = escaped.next() {
        if *byte == b'\\' {
            let next = escaped.next()?;
            let (plain, _) = ESCAPES.iter().find(|(_, letter)| letter == next)?;
            bytes.push(*plain);
        } else {
            bytes.push(*byte);
        }
    }
    Some(bytes)
}

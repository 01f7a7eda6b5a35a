//! The parts of the record format that both the engine and the sinks need. `docs/reference/cdc-records.md` describes all of it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dovetail_base::DbIndex;
use dovetail_base::number::{Digits, parse_u64};
use std::borrow::Cow;
use xxhash_rust::xxh3::xxh3_64;

const PART_FIELD: &[u8] = b",\"part\":";
/// Marks a Redis key that is in Base64. A key that begins like this is encoded too, so no two keys look the same.
const BASE64_PREFIX: &[u8] = b"base64:";
/// The bytes that JSON strings escape, each with the letter that follows the backslash.
const ESCAPES: [(u8, u8); 5] = [
    (b'"', b'"'),
    (b'\\', b'\\'),
    (b'\n', b'n'),
    (b'\r', b'r'),
    (b'\t', b't'),
];

/// How bytes become a JSON string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Encoding {
    /// The bytes are UTF-8, without control characters other than tabs and line breaks.
    Text,
    /// Any bytes, in Base64 with padding (RFC 4648).
    Base64,
}

impl Encoding {
    /// The most readable encoding that can represent `bytes`.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        let is_control = |byte: &u8| *byte < b' ' && !matches!(byte, b'\t' | b'\n' | b'\r');
        if is_plain(bytes) || (!bytes.iter().any(is_control) && str::from_utf8(bytes).is_ok()) {
            Self::Text
        } else {
            Self::Base64
        }
    }

    /// Appends `bytes` as a JSON string, which is at most twice as long plus 6 bytes. With [`Self::Text`], the bytes must be text.
    pub fn write(self, bytes: &[u8], out: &mut Vec<u8>) {
        out.push(b'"');
        match self {
            Self::Text if is_plain(bytes) => out.extend_from_slice(bytes),
            Self::Text => {
                for byte in bytes {
                    match ESCAPES.iter().find(|(escaped, _)| escaped == byte) {
                        Some((_, letter)) => out.extend_from_slice(&[b'\\', *letter]),
                        None => out.push(*byte),
                    }
                }
            }
            Self::Base64 => out.extend_from_slice(STANDARD.encode(bytes).as_bytes()),
        }
        out.push(b'"');
    }
}

/// Whether all bytes are ASCII and need no escape. The loop has no early exit, so that it is vectorized.
fn is_plain(bytes: &[u8]) -> bool {
    let is_plain = |byte: u8| (b' '..0x80).contains(&byte) & (byte != b'"') & (byte != b'\\');
    bytes.iter().fold(true, |all, byte| all & is_plain(*byte))
}

/// The key of a record, such as `{"payload":{"db":0,"key":"user:7","part":0}}`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordKey {
    /// The database.
    pub db: DbIndex,
    /// The Redis key.
    pub name: Box<[u8]>,
    /// The number of a part of a large value, from 1 on. The first record of any value, its *head*, has 0.
    pub part: u64,
}

impl RecordKey {
    /// Appends the opening brace and the fields that identify a row. The caller can add more fields, and closes the object.
    pub fn write_fields(db: DbIndex, name: &[u8], part: u64, out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"db\":");
        out.extend_from_slice(Digits::of_u64(db.0.into()).as_bytes());

        out.extend_from_slice(b",\"key\":");
        if Encoding::of(name) == Encoding::Text && !name.starts_with(BASE64_PREFIX) {
            Encoding::Text.write(name, out);
        } else {
            let encoded = [BASE64_PREFIX, STANDARD.encode(name).as_bytes()].concat();
            Encoding::Text.write(&encoded, out);
        }

        out.extend_from_slice(PART_FIELD);
        out.extend_from_slice(Digits::of_u64(part).as_bytes());
    }

    /// Appends the record key that has `fields`, which come from [`Self::write_fields`].
    pub fn write(fields: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"payload\":");
        out.extend_from_slice(fields);
        out.extend_from_slice(b"}}");
    }

    /// Parses a key that the engine has written. `None` for the records of other programs.
    #[must_use]
    pub fn parse(key: &[u8]) -> Option<Self> {
        let (fields, part) = split_part(key)?;
        let fields = fields.strip_suffix(PART_FIELD)?.strip_suffix(b"\"")?;
        let fields = fields.strip_prefix(b"{\"payload\":{\"db\":")?;
        let (db, name) = fields.split_at(fields.iter().position(|byte| *byte == b',')?);

        let name = name.strip_prefix(b",\"key\":\"")?;
        let name = match name.strip_prefix(BASE64_PREFIX) {
            Some(encoded) => STANDARD.decode(encoded).ok()?,
            None => unescape(name)?,
        };
        Some(Self {
            db: DbIndex(u32::try_from(parse_u64(db)?).ok()?),
            name: name.into(),
            part,
        })
    }

    /// The encoded `key` with the part number 0. All records with the same result must go to the same partition.
    #[must_use]
    pub fn head_of(key: &[u8]) -> Cow<'_, [u8]> {
        match split_part(key) {
            Some((fields, 1..)) => [fields, b"0}}"].concat().into(),
            _ => key.into(),
        }
    }
}

/// Splits a record key into the text before its part number, and that number.
fn split_part(key: &[u8]) -> Option<(&[u8], u64)> {
    let fields = key.strip_suffix(b"}}")?;
    let digits = fields.iter().rev().take_while(|byte| byte.is_ascii_digit());
    let (rest, number) = fields.split_at(fields.len() - digits.count());
    Some((rest, parse_u64(number)?))
}

fn unescape(text: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.iter();
    while let Some(&byte) = rest.next() {
        if byte == b'\\' {
            let found = rest.next()?;
            bytes.push(ESCAPES.iter().find(|(_, letter)| letter == found)?.0);
        } else {
            bytes.push(byte);
        }
    }
    Some(bytes)
}

/// A hash of the schema, key, value and TTL in an envelope. It ignores when and why the record was written. `None` for a deletion.
#[must_use]
pub fn fingerprint(envelope: &[u8]) -> Option<u64> {
    const SOURCE: &[u8] = b",\"source\":{";
    const NO_ROW: &[u8] = b",\"after\":null";

    let end = envelope
        .windows(SOURCE.len())
        .rposition(|text| text == SOURCE)?;
    let state = &envelope[..end];
    (!state.ends_with(NO_ROW)).then(|| xxh3_64(state))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(name: &[u8], part: u64) -> Vec<u8> {
        let (mut fields, mut key) = (Vec::new(), Vec::new());
        RecordKey::write_fields(DbIndex(3), name, part, &mut fields);
        RecordKey::write(&fields, &mut key);
        key
    }

    #[test]
    fn any_key_is_parsed_as_it_was_written() {
        let names: [&[u8]; 7] = [
            b"base64:/w==",
            b"",
            b"user:7",
            b"a\"\\\n\r\t\\",
            b"\xc3\xa9",
            b"\0\xff",
            b"x\",\"part\":1",
        ];
        for name in names {
            for part in [0, 12] {
                let key = encode(name, part);
                let parsed = RecordKey::parse(&key).unwrap();
                assert_eq!(
                    (parsed.db, &*parsed.name, parsed.part),
                    (DbIndex(3), name, part)
                );
                assert_eq!(RecordKey::head_of(&key), encode(name, 0));
            }
        }
        assert_eq!(
            encode(b"\xff", 2),
            br#"{"payload":{"db":3,"key":"base64:/w==","part":2}}"#
        );
        assert_eq!(RecordKey::parse(b"{\"id\":1}"), None);
    }
}

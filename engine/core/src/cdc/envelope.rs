//! Writes records as JSON, in the envelope of Debezium. `docs/formats/cdc.md` describes the format.

use dovetail_base::DbIndex;
use dovetail_base::number::Digits;
use dovetail_config::Config;
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::keyspace::journal::{Element, ElementValue, Reason};
use dovetail_dataset::value::stream::StreamId;
use dovetail_dataset::value::{Kind, kind_of, module};
use dovetail_seam::cdc::{Batch, Encoding, RecordKey};
use dovetail_seam::value_type::TypeName;

/// A rewrite can copy a collection of this size even if `cdc-buffer-size` is lower. Clients wait for the copy, so a much larger
/// one could cause a failover.
const COPY_BYTES: u64 = 64 << 20;
/// Longer Redis keys are not published. A record has its key twice, and NATS limits its headers to 64 KiB.
pub(super) const NAME_BYTES_MAX: usize = 8 << 10;
/// An upper bound for the bytes of a record besides its Redis key and its value.
const ENVELOPE_BYTES_MAX: usize = 1024;
/// The usual size of a record with a short key and value.
const SMALL_RECORD_BYTES: usize = 288;

/// Why a key is published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The key has changed at this time, in unix milliseconds.
    Change(Reason, u64),
    /// A snapshot has come across the key.
    Snapshot,
}

/// The key that records are about.
#[derive(Clone, Copy, Debug)]
pub(super) struct Subject<'a> {
    pub(super) db: DbIndex,
    pub(super) name: &'a [u8],
    pub(super) cause: Cause,
}

/// What each record says about an existing key. It is known even while the value is cold.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    kind: Kind,
    module: Option<TypeName>,
    expire_time: Option<u64>,
}

impl Header {
    pub(super) fn of(entry: Entry<'_>) -> Self {
        Self {
            kind: kind_of(entry),
            module: module::name_of(entry),
            expire_time: entry.expire_time(),
        }
    }
}

/// Elements of a large value, which become one or more numbered records.
#[derive(Debug)]
pub(super) struct Update<'a> {
    pub(super) header: Header,
    pub(super) trimmed_before: Option<StreamId>,
    pub(super) elements: &'a [Element],
    /// Whether a consumer has the whole value afterwards.
    pub(super) is_complete: bool,
}

/// The records of one time slice.
#[derive(Debug)]
pub(super) struct Records {
    pub(super) batch: Batch,
    /// The number of keys and elements that could not be published.
    pub(super) omitted: u64,
    /// The value of `cdc-max-whole-size`.
    pub(super) max_whole: usize,
    /// The bytes of memory that a rewrite can use for a copy of its collection.
    pub(super) max_copy: usize,
    max_record: usize,
    /// The fields of the record key that is being written, which the envelope repeats.
    key_fields: Vec<u8>,
    trailer: Trailer,
}

impl Records {
    /// No records yet, with room for about `expected`.
    pub(super) fn new(config: &Config, now_ms: u64, expected: usize) -> Self {
        Self {
            batch: Batch::with_capacity(expected, SMALL_RECORD_BYTES),
            omitted: 0,
            max_whole: config.cdc.max_whole_size as usize,
            max_copy: usize::try_from(config.cdc.buffer_size.max(COPY_BYTES)).unwrap_or(usize::MAX),
            max_record: config.cdc.max_record_size as usize,
            key_fields: Vec::new(),
            trailer: Trailer::new(config, now_ms),
        }
    }

    /// The bytes that a record about `subject` has left for its value.
    pub(super) const fn room(&self, subject: Subject<'_>) -> usize {
        self.max_record - ENVELOPE_BYTES_MAX - 4 * subject.name.len()
    }

    /// Adds a whole string. Returns false if it does not fit.
    pub(super) fn add_text(&mut self, subject: Subject<'_>, header: Header, text: &[u8]) -> bool {
        let room = self.room(subject);
        if text.len() > room || (text.len() > room / 4 && encoded_len(text) > room) {
            return false;
        }
        self.add(subject, 0, header, |out| {
            let encoding = write_encoding(Encoding::of(text), out);
            out.extend_from_slice(br#","value":"#);
            encoding.write(text, out);
        });
        true
    }

    /// Adds a whole collection. Returns false if it does not fit.
    pub(super) fn add_collection(
        &mut self,
        subject: Subject<'_>,
        header: Header,
        elements: &[Element],
    ) -> bool {
        if elements.iter().map(element_len).sum::<usize>() > self.room(subject) {
            return false;
        }
        self.add(subject, 0, header, |out| {
            let encoding = write_encoding(encoding_of(elements), out);
            out.extend_from_slice(br#","value":"#);
            match header.kind {
                Kind::List => write_joined(*b"[]", elements, out, |element, out| {
                    write_value(&element.value, encoding, out)
                }),
                Kind::Set => write_joined(*b"[]", elements, out, |element, out| {
                    encoding.write(&element.id, out)
                }),
                _ => write_elements(elements, encoding, out),
            }
            write_expire_times(elements, encoding, out);
        });
        true
    }

    /// Adds the head of a value whose elements follow in parts.
    pub(super) fn add_head(&mut self, subject: Subject<'_>, header: Header) {
        self.add(subject, 0, header, |out| {
            out.extend_from_slice(br#","value":null,"complete":false"#)
        });
    }

    /// Adds a head that says that the value is missing, because the cold store cannot read it.
    pub(super) fn add_unreadable(&mut self, subject: Subject<'_>, header: Header) {
        self.omitted += 1;
        self.add(subject, 0, header, |out| {
            out.extend_from_slice(br#","value":null,"complete":false,"unreadable":true"#);
        });
    }

    /// Adds `update` as at least one part. `last_part` is the number of the previous part, and is advanced.
    pub(super) fn add_parts(
        &mut self,
        subject: Subject<'_>,
        update: &Update<'_>,
        last_part: &mut u64,
    ) {
        let room = self.room(subject);
        let mut rest = update.elements;
        let mut trimmed_before = update.trimmed_before;
        loop {
            let mut bytes = 0;
            let fitting = rest.iter().take_while(|element| {
                bytes += element_len(element);
                bytes <= room
            });
            let fitting = fitting.count();
            // An element that does not fit on its own gets a part without its value.
            let (elements, later) = rest.split_at(fitting.max(1).min(rest.len()));
            let oversized = elements.first().filter(|_| fitting == 0);
            rest = later;

            *last_part += 1;
            self.omitted += u64::from(oversized.is_some());
            self.add(subject, *last_part, update.header, |out| {
                if let Some(id) = trimmed_before.take() {
                    out.extend_from_slice(br#","trimmed_before":"#);
                    Encoding::Text.write(id.text().as_bytes(), out);
                }
                match oversized {
                    Some(element) => write_oversized(element, out),
                    None => write_part(elements, out),
                }
                let is_complete = update.is_complete && rest.is_empty();
                out.extend_from_slice(if is_complete {
                    br#","complete":true"#
                } else {
                    br#","complete":false"#
                });
            });
            if rest.is_empty() {
                return;
            }
        }
    }

    /// Adds a deletion, and its tombstone.
    pub(super) fn add_deletion(&mut self, subject: Subject<'_>) {
        let trailer = self.trailer.of(subject.cause, Op::Delete);
        self.batch.push(
            |out| write_key(subject, 0, out),
            |out| {
                out.extend_from_slice(br#"{"before":"#);
                write_key(subject, 0, out);
                out.extend_from_slice(br#","after":null"#);
                out.extend_from_slice(trailer);
            },
        );
        self.add_tombstone(subject, 0);
    }

    pub(super) fn add_tombstone(&mut self, subject: Subject<'_>, part: u64) {
        self.batch.push(|out| write_key(subject, part, out), |_| {});
    }

    /// Adds a record for an existing key. `write_fields` appends the fields about the value, each after a comma.
    fn add(
        &mut self,
        subject: Subject<'_>,
        part: u64,
        header: Header,
        write_fields: impl FnOnce(&mut Vec<u8>),
    ) {
        let key_fields = &mut self.key_fields;
        key_fields.clear();
        RecordKey::write_fields(subject.db, subject.name, part, key_fields);
        let trailer = self.trailer.of(subject.cause, Op::Set);

        self.batch.push(
            |out| {
                out.extend_from_slice(key_fields);
                out.push(b'}');
            },
            |out| {
                out.extend_from_slice(br#"{"before":null,"after":"#);
                out.extend_from_slice(key_fields);
                out.extend_from_slice(br#","type":""#);
                let type_name = header
                    .module
                    .as_ref()
                    .map_or(header.kind.name(), TypeName::as_str);
                out.extend_from_slice(type_name.as_bytes());

                out.extend_from_slice(br#"","expires_at":"#);
                match header.expire_time {
                    Some(time) => write_number(time, out),
                    None => out.extend_from_slice(b"null"),
                }
                write_fields(out);
                out.push(b'}');
                out.extend_from_slice(trailer);
            },
        );
    }
}

fn write_key(subject: Subject<'_>, part: u64, out: &mut Vec<u8>) {
    RecordKey::write_fields(subject.db, subject.name, part, out);
    out.push(b'}');
}

/// Whether a record sets a key or deletes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Op {
    Set,
    Delete,
}

/// The fields that follow `after`. They are encoded once for all successive records that have the same cause.
#[derive(Debug)]
struct Trailer {
    text: Vec<u8>,
    /// The length of the beginning of `text`, which names the topic and never changes.
    constant_len: usize,
    encoded_for: Option<(Cause, Op)>,
    now_ms: u64,
}

impl Trailer {
    fn new(config: &Config, now_ms: u64) -> Self {
        let text = [
            &br#","source":{"connector":"dovetail","name":""#[..],
            config.cdc.topic.as_bytes(),
            br#"","ts_ms":"#,
        ]
        .concat();
        Self {
            constant_len: text.len(),
            text,
            encoded_for: None,
            now_ms,
        }
    }

    fn of(&mut self, cause: Cause, op: Op) -> &[u8] {
        if self.encoded_for != Some((cause, op)) {
            self.encode(cause, op);
        }
        &self.text
    }

    fn encode(&mut self, cause: Cause, op: Op) {
        let (unix_ms, is_snapshot, reason) = match cause {
            Cause::Change(Reason::Write, at) => (at, "false", "write"),
            Cause::Change(Reason::Expiry, at) => (at, "false", "expiry"),
            Cause::Change(Reason::Eviction, at) => (at, "false", "eviction"),
            Cause::Snapshot => (self.now_ms, "true", "snapshot"),
        };
        let letter = match (op, cause) {
            (Op::Delete, _) => "d",
            (Op::Set, Cause::Snapshot) => "r",
            (Op::Set, Cause::Change(..)) => "u",
        };
        self.encoded_for = Some((cause, op));

        let out = &mut self.text;
        out.truncate(self.constant_len);
        write_number(unix_ms, out);
        for text in [
            r#","snapshot":""#,
            is_snapshot,
            r#"","reason":""#,
            reason,
            r#""},"op":""#,
            letter,
            r#"","ts_ms":"#,
        ] {
            out.extend_from_slice(text.as_bytes());
        }
        write_number(self.now_ms, out);
        out.push(b'}');
    }
}

fn write_number(number: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(Digits::of_u64(number).as_bytes());
}

/// Appends the field `encoding` unless it has its default. Returns `encoding`.
fn write_encoding(encoding: Encoding, out: &mut Vec<u8>) -> Encoding {
    if encoding == Encoding::Base64 {
        out.extend_from_slice(br#","encoding":"base64""#);
    }
    encoding
}

fn encoding_of(elements: &[Element]) -> Encoding {
    let strings = elements.iter().flat_map(Element::strings);
    strings.map(Encoding::of).max().unwrap_or(Encoding::Text)
}

fn write_part(elements: &[Element], out: &mut Vec<u8>) {
    let encoding = write_encoding(encoding_of(elements), out);
    out.extend_from_slice(br#","elements":"#);
    write_elements(elements, encoding, out);
    write_expire_times(elements, encoding, out);
}

/// Reports an element that is too large for a record. It appears as removed, so that no consumer keeps an older value.
fn write_oversized(element: &Element, out: &mut Vec<u8>) {
    let is_id_short = element.id.len() <= NAME_BYTES_MAX;
    let removed = is_id_short.then(|| Element::new(&element.id, ElementValue::Removed));
    write_part(removed.as_slice(), out);
    out.extend_from_slice(br#","omitted_bytes":"#);
    write_number(element.bytes() as u64, out);
}

fn write_elements(elements: &[Element], encoding: Encoding, out: &mut Vec<u8>) {
    write_joined(*b"{}", elements, out, |element, out| {
        encoding.write(&element.id, out);
        out.push(b':');
        write_value(&element.value, encoding, out);
    });
}

fn write_value(value: &ElementValue, encoding: Encoding, out: &mut Vec<u8>) {
    match value {
        ElementValue::Removed => out.extend_from_slice(b"null"),
        ElementValue::Text(text) => encoding.write(text, out),
        ElementValue::Fields(fields) => {
            write_joined(*b"[]", fields, out, |text, out| encoding.write(text, out))
        }
    }
}

fn write_expire_times(elements: &[Element], encoding: Encoding, out: &mut Vec<u8>) {
    let times = elements
        .iter()
        .filter_map(|element| Some((&element.id, element.expire_time?)));
    if times.clone().next().is_none() {
        return;
    }
    out.extend_from_slice(br#","elements_expire_at":"#);
    write_joined(*b"{}", times, out, |(id, time), out| {
        encoding.write(id, out);
        out.push(b':');
        write_number(time, out);
    });
}

/// Appends `items` between brackets, separated by commas.
fn write_joined<T>(
    [opening, closing]: [u8; 2],
    items: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    mut write: impl FnMut(T, &mut Vec<u8>),
) {
    out.push(opening);
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write(item, out);
    }
    out.push(closing);
}

/// An upper bound for the length of `bytes` as a JSON string in either encoding, with a separator.
fn encoded_len(bytes: &[u8]) -> usize {
    let escapes = bytes
        .iter()
        .filter(|byte| matches!(byte, b'"' | b'\\' | b'\t' | b'\n' | b'\r'));
    (bytes.len() + escapes.count()).max(bytes.len().div_ceil(3) * 4) + 3
}

/// An upper bound for the bytes that `element` adds to a record.
fn element_len(element: &Element) -> usize {
    const NULL_OR_BRACKETS: usize = 5;
    const TIME: usize = 21;

    let expiry = element
        .expire_time
        .map_or(0, |_| encoded_len(&element.id) + TIME);
    element.strings().map(encoded_len).sum::<usize>() + NULL_OR_BRACKETS + expiry
}

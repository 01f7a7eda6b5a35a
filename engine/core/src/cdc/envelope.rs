//! Writes records as JSON, in the envelope of Debezium. `docs/reference/cdc-records.md` describes the format.

use super::schema::OPENING_WITH_SCHEMA;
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
/// An upper bound for the bytes of a record besides its opening, its Redis key and its value.
const ENVELOPE_BYTES_MAX: usize = 1024;
/// The usual size of a record with a short key and value, without its opening.
const SMALL_RECORD_BYTES: usize = 352;
/// What precedes the envelope in a record without a schema.
const OPENING: &str = r#"{"payload":"#;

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
    /// What precedes the envelope in each record.
    opening: &'static [u8],
    /// The fields of the record key that is being written, which the envelope repeats.
    key_fields: Vec<u8>,
    /// The JSON text in the `value` of the record that is being written.
    document: Vec<u8>,
    trailer: Trailer,
}

impl Records {
    /// No records yet, with room for about `expected`.
    pub(super) fn new(config: &Config, now_ms: u64, expected: usize) -> Self {
        let opening = if config.cdc.schema {
            OPENING_WITH_SCHEMA
        } else {
            OPENING
        };
        Self {
            batch: Batch::with_capacity(expected, opening.len() + SMALL_RECORD_BYTES),
            opening: opening.as_bytes(),
            omitted: 0,
            max_whole: config.cdc.max_whole_size as usize,
            max_copy: usize::try_from(config.cdc.buffer_size.max(COPY_BYTES)).unwrap_or(usize::MAX),
            max_record: config.cdc.max_record_size as usize,
            key_fields: Vec::new(),
            document: Vec::new(),
            trailer: Trailer::new(config, now_ms),
        }
    }

    /// The bytes that a record about `subject` has left for its value.
    pub(super) const fn room(&self, subject: Subject<'_>) -> usize {
        self.max_record - self.opening.len() - ENVELOPE_BYTES_MAX - 4 * subject.name.len()
    }

    /// Adds a whole string. Returns false if it does not fit.
    pub(super) fn add_text(&mut self, subject: Subject<'_>, header: Header, text: &[u8]) -> bool {
        let room = self.room(subject);
        if text.len() > room || (text.len() > room / 4 && encoded_len(text) > room) {
            return false;
        }
        let format = match Encoding::of(text) {
            Encoding::Text => Format::Text,
            Encoding::Base64 => Format::Base64,
        };
        self.add(subject, 0, header, format, text);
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
        self.add_document(subject, 0, header, |out| {
            let encoding = write_encoding(encoding_of(elements), out);
            out.extend_from_slice(br#","elements":"#);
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
        self.add_document(subject, 0, header, |out| {
            out.extend_from_slice(br#","complete":false"#)
        });
    }

    /// Adds a head that says that the value is missing, because the cold store cannot read it.
    pub(super) fn add_unreadable(&mut self, subject: Subject<'_>, header: Header) {
        self.omitted += 1;
        self.add_document(subject, 0, header, |out| {
            out.extend_from_slice(br#","complete":false,"unreadable":true"#);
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
            self.add_document(subject, *last_part, update.header, |out| {
                if let Some(id) = trimmed_before.take() {
                    out.extend_from_slice(br#","trimmed_before":"#);
                    Encoding::Text.write(id.text().as_bytes(), out);
                }
                match oversized {
                    Some(element) => write_oversized(element, room, out),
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

    /// Adds the deletion of a key or of one of its parts, and a tombstone. Compaction needs the tombstone, but Flink and Pathway
    /// ignore it.
    pub(super) fn add_deletion(&mut self, subject: Subject<'_>, part: u64) {
        let key_fields = &mut self.key_fields;
        key_fields.clear();
        RecordKey::write_fields(subject.db, subject.name, part, key_fields);
        let trailer = self.trailer.of(subject.cause, Op::Delete);

        let write_key = |out: &mut Vec<u8>| RecordKey::write(key_fields, out);
        self.batch.push(write_key, |out| {
            out.extend_from_slice(self.opening);
            out.extend_from_slice(br#"{"before":"#);
            out.extend_from_slice(key_fields);
            out.extend_from_slice(br#"},"after":null"#);
            out.extend_from_slice(trailer);
        });
        self.batch.push(write_key, |_| {});
    }

    /// Adds a record whose value is the text of a JSON object. `write_fields` appends at least one field, each after a comma.
    fn add_document(
        &mut self,
        subject: Subject<'_>,
        part: u64,
        header: Header,
        write_fields: impl FnOnce(&mut Vec<u8>),
    ) {
        let mut document = std::mem::take(&mut self.document);
        document.clear();
        write_fields(&mut document);
        document[0] = b'{';
        document.push(b'}');

        self.add(subject, part, header, Format::Json, &document);
        self.document = document;
    }

    /// Adds a record for an existing key. Pathway refuses a row in which a column is missing, null or an object.
    fn add(
        &mut self,
        subject: Subject<'_>,
        part: u64,
        header: Header,
        format: Format,
        value: &[u8],
    ) {
        let (format, encoding) = match format {
            Format::Text => (r#","format":"text","value":"#, Encoding::Text),
            Format::Base64 => (r#","format":"base64","value":"#, Encoding::Base64),
            Format::Json => (r#","format":"json","value":"#, Encoding::Text),
        };
        let key_fields = &mut self.key_fields;
        key_fields.clear();
        RecordKey::write_fields(subject.db, subject.name, part, key_fields);
        let trailer = self.trailer.of(subject.cause, Op::Set);

        self.batch.push(
            |out| RecordKey::write(key_fields, out),
            |out| {
                out.extend_from_slice(self.opening);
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
                    None => out.extend_from_slice(b"-1"),
                }
                out.extend_from_slice(format.as_bytes());
                encoding.write(value, out);
                out.push(b'}');
                out.extend_from_slice(trailer);
            },
        );
    }
}

/// What the string in the field `value` holds.
#[derive(Clone, Copy, Debug)]
enum Format {
    Text,
    Base64,
    Json,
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
        let (unix_ms, reason) = match cause {
            Cause::Change(Reason::Write, at) => (at, "write"),
            Cause::Change(Reason::Expiry, at) => (at, "expiry"),
            Cause::Change(Reason::Eviction, at) => (at, "eviction"),
            Cause::Snapshot => (self.now_ms, "snapshot"),
        };
        let letter = match (op, cause) {
            (Op::Delete, _) => "d",
            (Op::Set, Cause::Snapshot) => "r",
            // An update would need the old value in `before`.
            (Op::Set, Cause::Change(..)) => "c",
        };
        self.encoded_for = Some((cause, op));

        let out = &mut self.text;
        out.truncate(self.constant_len);
        write_number(unix_ms, out);
        for text in [
            r#","reason":""#,
            reason,
            r#""},"op":""#,
            letter,
            r#"","ts_ms":"#,
        ] {
            out.extend_from_slice(text.as_bytes());
        }
        write_number(self.now_ms, out);
        out.extend_from_slice(b"}}");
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
fn write_oversized(element: &Element, room: usize, out: &mut Vec<u8>) {
    let removed = Element::new(&element.id, ElementValue::Removed);
    let fitting = (element_len(&removed) <= room).then_some(removed);
    write_part(fitting.as_slice(), out);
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

/// An upper bound for the length of `bytes` as a JSON string in either encoding, with a separator, after it has been
/// escaped again as part of a document.
fn encoded_len(bytes: &[u8]) -> usize {
    let escapes = bytes
        .iter()
        .filter(|byte| matches!(byte, b'"' | b'\\' | b'\t' | b'\n' | b'\r'));
    (bytes.len() + 3 * escapes.count()).max(bytes.len().div_ceil(3) * 4) + 5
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

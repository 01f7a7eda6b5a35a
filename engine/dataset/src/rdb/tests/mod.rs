//! Helpers for the tests of snapshots: small stores, hand-written files, and contents to compare.

mod bulk;
mod compressed;
mod damage;
mod examples;
mod expire_times;
mod newer;
mod packer;
mod parts;
mod producers;
mod random;

use super::{
    Compression, Event, Format, RdbError, ReadError, ReadOptions, Reader, Sink, Source, Usage,
    VerifyChecksum, WriteChecksum, WriteOptions, Writer,
};
use crate::value::hash::HashRef;
use crate::value::list::{End, ListRef};
use crate::value::restore::Limits;
use crate::value::set::SetRef;
use crate::value::stream::{self, Delivery, Group, Stream, StreamId};
use crate::value::string::StringRef;
use crate::value::zset::ZsetRef;
use crate::value::{
    ElementHasher, Kind, NodeCodec, TAG_STREAM, Value, encoding_of, hash, kind_of, list, set,
    string, with_text, zset,
};
use dovetail_base::crc64::checksum;
use dovetail_config::{Encodings, RdbVersionCheck};
use dovetail_memory::{Body, EntryRef, HeapPages, Lookup, NewBody, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::rc::Rc;

/// The value of a key, independent of its encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Content {
    String(Vec<u8>),
    List(Vec<Vec<u8>>),
    Hash(BTreeMap<Vec<u8>, Vec<u8>>),
    Set(BTreeSet<Vec<u8>>),
    /// Scores as bits (with -0 as 0) and members, in order.
    Zset(Vec<(u64, Vec<u8>)>),
    /// The entries with their words, and what is pending for the consumers of a group.
    Stream(Vec<(StreamId, Vec<Vec<u8>>)>, Vec<(StreamId, Vec<u8>, u64)>),
}

/// The group of every stream in these tests.
const GROUP: &[u8] = b"group";

/// The content, encoding and expire time of a key.
pub(super) type Known = (Content, &'static str, Option<u64>);
/// The contents of a snapshot, by key.
pub(super) type Dataset = BTreeMap<Vec<u8>, Known>;

pub(super) fn limits() -> Limits {
    Limits::of(&Encodings::default(), &ElementHasher::new(1))
}

pub(super) fn options() -> ReadOptions {
    ReadOptions {
        limits: limits(),
        adopts_seed: false,
        verify: VerifyChecksum::Yes,
        versions: RdbVersionCheck::Strict,
        batch: 3,
    }
}

pub(super) fn new_store() -> Store<Value> {
    Store::new(Rc::new(HeapPages))
}

fn text_of(item: crate::value::Item<'_>) -> Vec<u8> {
    with_text(item, <[u8]>::to_vec)
}

fn content_of(entry: EntryRef<'_, Value>) -> Content {
    match kind_of(entry) {
        Kind::String => Content::String(StringRef::of(entry).unwrap().as_bytes().to_vec()),
        Kind::List => {
            let mut words = Vec::new();
            let list = ListRef::of(entry).unwrap();
            list.range(0..list.len(), |item| words.push(text_of(item)));
            Content::List(words)
        }
        Kind::Hash => {
            let mut pairs = BTreeMap::new();
            HashRef::of(entry).unwrap().for_each(|field, value| {
                assert_eq!(pairs.insert(text_of(field), text_of(value)), None);
            });
            Content::Hash(pairs)
        }
        Kind::Set => {
            let mut members = BTreeSet::new();
            SetRef::of(entry)
                .unwrap()
                .visit(|member| members.insert(text_of(member)));
            Content::Set(members)
        }
        Kind::SortedSet => {
            let mut pairs = Vec::new();
            ZsetRef::of(entry).unwrap().visit(&mut |member, score| {
                pairs.push(((score + 0.0).to_bits(), text_of(member)));
                true
            });
            Content::Zset(pairs)
        }
        Kind::Array | Kind::Module => {
            unreachable!("the conformance suite of value types has these")
        }
        Kind::Stream => {
            let Body::Object(Value::Stream(stream)) = entry.body() else {
                panic!("a stream is an object");
            };
            let mut entries = Vec::new();
            stream.visit(StreamId::MIN, StreamId::MAX, |entry| {
                entries.push((entry.id, entry.texts().map(<[u8]>::to_vec).collect()));
                true
            });
            let mut pending = Vec::new();
            if let Some(group) = stream.groups().get(GROUP) {
                for entry in group.pending().range(StreamId::MIN..=StreamId::MAX) {
                    let consumer = group.owner(entry.delivery).to_vec();
                    pending.push((entry.id, consumer, entry.delivery.count));
                }
            }
            Content::Stream(entries, pending)
        }
    }
}

/// The contents of a store.
pub(super) fn dataset_of(store: &Store<Value>) -> Dataset {
    let mut all = Dataset::new();
    let mut cursor = 0;
    loop {
        cursor = store.scan(cursor, &mut |entry| {
            let known = (content_of(entry), encoding_of(entry), entry.expire_time());
            all.insert(entry.key().to_vec(), known);
        });
        if cursor == 0 {
            return all;
        }
    }
}

/// Adds a key to a store, as the commands do.
pub(super) fn put(store: &mut Store<Value>, key: &[u8], content: &Content, limits: &Limits) {
    let hash = limits.hash.hasher.hash_one(key);
    let Lookup::Vacant(vacant) = store.entry(hash, key) else {
        panic!("keys of tests differ");
    };
    match content {
        Content::String(text) => {
            vacant.insert(string::TAG_STRING, string::body_of(text), None);
        }
        Content::List(words) => {
            let words = words.iter().map(Vec::as_slice);
            list::create(vacant, End::Tail, words, limits.list);
        }
        Content::Hash(pairs) => {
            let words: Vec<&[u8]> = pairs
                .iter()
                .flat_map(|(field, value)| [field.as_slice(), value.as_slice()])
                .collect();
            hash::create(vacant, words.iter().copied(), &limits.hash);
        }
        Content::Set(members) => {
            let members: Vec<&[u8]> = members.iter().map(Vec::as_slice).collect();
            set::create(vacant, members.iter().copied(), &limits.set);
        }
        Content::Zset(pairs) => {
            let (member, score) = (pairs[0].1.as_slice(), f64::from_bits(pairs[0].0));
            let longest = pairs.iter().map(|(_, member)| member.len()).max();
            let expected = zset::NewMembers {
                count: pairs.len(),
                longest_bytes: longest.unwrap(),
            };
            let mut entry = zset::create(vacant, member, score, expected, &limits.zset);
            for (score, member) in &pairs[1..] {
                zset::insert(&mut entry, member, f64::from_bits(*score), &limits.zset);
            }
        }
        Content::Stream(entries, pending) => {
            let value = Value::Stream(Box::new(stream_of(entries, pending)));
            vacant.insert(TAG_STREAM, NewBody::Object(Box::new(value)), None);
        }
    }
}

fn stream_of(entries: &[(StreamId, Vec<Vec<u8>>)], pending: &[(StreamId, Vec<u8>, u64)]) -> Stream {
    let mut stream = Stream::default();
    let mut group = Group::default();
    let limits = stream::Limits {
        bytes: 200,
        entries: 7,
        codec: Some(NodeCodec::lzf()),
    };
    for (id, words) in entries {
        stream.append(*id, words.iter().map(Vec::as_slice), limits);
    }
    for (id, consumer, count) in pending {
        // A released entry has no consumer.
        let is_owned = !consumer.is_empty();
        let delivery = Delivery {
            consumer: is_owned.then(|| group.add_consumer(consumer, 5).0),
            time_us: if is_owned { 9000 } else { 0 },
            count: *count,
        };
        group.deliver(*id, delivery);
    }
    stream.groups_mut().insert(GROUP, group);
    stream
}

/// The snapshot of a store.
pub(super) fn file_of(store: &Store<Value>, compression: Compression) -> Vec<u8> {
    file_in_format(store, compression, Format::Redis7)
}

/// The snapshot of a store in this format.
pub(super) fn file_in_format(
    store: &Store<Value>,
    compression: Compression,
    format: Format,
) -> Vec<u8> {
    let options = WriteOptions {
        compression,
        checksum: WriteChecksum::On,
    };
    let mut writer = Writer::new(Vec::new(), options);
    writer.begin_format(format).unwrap();
    write_store(&mut writer, store, &mut |writer, entry, usage| {
        writer.key(entry, usage).unwrap();
    });
    let (file, written) = writer.finish().unwrap();
    assert_eq!(file.len() as u64, written);
    file
}

/// Writes a key with its usage.
type WriteKey<'k, S> = &'k mut dyn FnMut(&mut Writer<S>, EntryRef<'_, Value>, Option<Usage>);

/// Writes what stands before the keys, and calls `write_key` with each of them.
fn write_store<S: Sink<Error = Infallible>>(
    writer: &mut Writer<S>,
    store: &Store<Value>,
    write_key: WriteKey<'_, S>,
) {
    writer.aux(b"redis-ver", b"7.0.15").unwrap();
    let keys = store.len() as u64;
    let with_ttl = store.with_ttl() as u64;
    writer.select(0, keys, with_ttl).unwrap();
    let mut cursor = 0;
    loop {
        cursor = store.scan(cursor, &mut |entry| {
            let usage = entry.expire_time().map(|_| Usage::Idle(300));
            write_key(writer, entry, usage);
        });
        if cursor == 0 {
            break;
        }
    }
}

/// Loads a snapshot. The keys of all databases are put together.
pub(super) fn load<S: Source>(
    source: S,
    options: ReadOptions,
) -> Result<Dataset, ReadError<S::Error>> {
    let mut store = new_store();
    read_into(&mut store, source, options)?;
    Ok(dataset_of(&store))
}

/// Loads a valid snapshot into a store.
pub(super) fn load_into(store: &mut Store<Value>, file: &[u8], limits: &Limits) {
    let limits = limits.clone();
    let options = ReadOptions {
        limits,
        ..options()
    };
    read_into(store, file, options).unwrap();
}

fn read_into<S: Source>(
    store: &mut Store<Value>,
    source: S,
    options: ReadOptions,
) -> Result<(), ReadError<S::Error>> {
    let hasher = options.limits.hash.hasher.clone();
    let mut reader = Reader::new(source, options);
    loop {
        match reader.next()? {
            Event::Keys(batch) => {
                for index in 0..batch.len() {
                    let loaded = batch.take(index);
                    let hash = hasher.hash_one(loaded.key);
                    // Only a damaged file has the same key twice.
                    if let Lookup::Vacant(vacant) = store.entry(hash, loaded.key) {
                        vacant.insert(loaded.tag, loaded.body, loaded.expire_time);
                    }
                }
            }
            Event::End(_) => return Ok(()),
            _ => {}
        }
    }
}

/// Loads a snapshot from bytes.
pub(super) fn load_bytes(file: &[u8]) -> Result<Dataset, RdbError> {
    load(file, options()).map_err(|error: ReadError<Infallible>| match error {
        ReadError::Rdb(error) => error,
        ReadError::Source(never) => match never {},
    })
}

/// A snapshot of this version, with these bytes between its header and its end.
pub(super) fn file_by_hand(magic: &[u8; 9], inner: &[u8]) -> Vec<u8> {
    let mut file = [magic.as_slice(), inner, &[0xff]].concat();
    file.extend_from_slice(&checksum(&file).to_le_bytes());
    file
}

/// Parses hexadecimal digits; spaces, bars and line ends are ignored.
pub(super) fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u32> = text
        .chars()
        .filter_map(|digit| digit.to_digit(16))
        .collect();
    let byte = |pair: &[u32]| u8::try_from(pair[0] * 16 + pair[1]).unwrap();
    digits.chunks(2).map(byte).collect()
}

/// A string with a length of four bytes, without compression.
pub(super) fn plain(bytes: &[u8]) -> Vec<u8> {
    let len = u32::try_from(bytes.len()).unwrap();
    [&[0x80][..], &len.to_be_bytes(), bytes].concat()
}

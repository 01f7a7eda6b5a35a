//! Tests of streams that remember idempotent ids.

use super::{file_by_hand, file_of, hex, limits, load_into, new_store};
use crate::rdb::dump::{FooterCheck, dump, restore};
use crate::rdb::error::RdbErrorKind;
use crate::rdb::{Compression, VerifyChecksum};
use crate::value::restore::InvalidValue;
use crate::value::stream::{Producers, Retention, Stream, StreamId};
use crate::value::{TAG_STREAM, Value};
use dovetail_memory::{Body, EntryRef, NewBody, Store};

/// A payload of Redis 8.6.2: the entry 2-0, a group with a consumer that is new and one that has the deleted entry 1-1,
/// and three idempotent ids.
pub(super) const PAYLOAD: &str = "1a \
    01 10 0000000000000001 0000000000000001 2c 2c0000001100 01 01 01 01 01 01 81 61 02 00 01 \
    03 01 00 01 00 01 01 01 04 01 00 01 01 01 df ff 02 01 01 81 62 02 02 01 06 01 ff \
    01 02 00 02 00 01 01 02 01 01 67 01 01 01 \
    01 0000000000000001 0000000000000001 c775d096a2010000 01 \
    02 01 63 c775d096a2010000 c775d096a2010000 01 0000000000000001 0000000000000001 \
    01 64 c775d096a2010000 ffffffffffffffff 00 \
    05 09 02 01 70 02 01 69 01 01 c0 07 02 00 01 71 01 01 69 02 00 03 00 \
    0d 00 c1db5e5f754ed592";

const fn id(ms: u64, seq: u64) -> StreamId {
    StreamId { ms, seq }
}

/// The producers and their IDs that the stream in the payload remembers.
pub(super) fn remembered() -> Producers {
    let mut producers = Producers::new(Retention { secs: 5, ids: 9 });
    producers.restore(b"p", b"i", id(1, 1));
    producers.restore(b"p", b"7", id(2, 0));
    producers.restore(b"q", b"i", id(2, 0));
    producers
}

fn stream_of(entry: EntryRef<'_, Value>) -> &Stream {
    match entry.body() {
        Body::Object(Value::Stream(stream)) => stream,
        _ => panic!("not a stream"),
    }
}

fn restored(payload: &[u8]) -> Store<Value> {
    let restored = restore(payload, limits(), FooterCheck::STRICT).unwrap();
    let mut store = new_store();
    restored.put(|tag, body| store.insert_new(3, b"k", tag, body, None));
    store
}

#[test]
fn a_payload_of_redis_8_6_is_read_and_written_again_byte_by_byte() {
    let payload = hex(PAYLOAD);
    let store = restored(&payload);
    let entry = store.sample(0).unwrap();
    assert_eq!(stream_of(entry).producers(), Some(&remembered()));
    let group = stream_of(entry).groups().get(b"g").unwrap();
    let active: Vec<_> = group.consumers().map(|(_, one)| one.active_ms).collect();
    assert_eq!(active, [Some(1_797_826_573_767), None]);
    crate::value::check(entry);
    let again = dump(entry, Compression::Off);
    // Deleted entries are not written, so the nodes differ.
    let behind_nodes = hex("01 02 00 02 00 01 01 02 01 01 67");
    let rest = |payload: &[u8]| {
        let at = payload
            .windows(behind_nodes.len())
            .position(|part| part == behind_nodes);
        payload[at.unwrap()..payload.len() - 8].to_vec()
    };
    assert_eq!((again[0], rest(&again)), (26, rest(&payload)));
}

/// A payload of Redis 8.8.0 after `XNACK s g FAIL IDS 2 1-2 1-1`.
#[test]
fn a_payload_with_released_entries_is_that_of_redis_8_8() {
    let groups = "01 01 67 01 02 02 \
        02 0000000000000001 0000000000000001 0000000000000000 01 0000000000000001 0000000000000002 0000000000000000 01 \
        01 01 63 4ee78bbfa2010000 4ee78bbfa2010000 00 \
        02 0000000000000001 0000000000000002 0000000000000001 0000000000000001 \
        4064 4064 00 00 00 0e 00";
    let payload = hex(&format!(
        "1b 01 10 0000000000000001 0000000000000001 26 260000000f00 0201 0001 0101 816102 0001 \
        0201 0001 0001 0101 0401 0201 0001 0101 0201 0401 ff 02 01 02 01 01 00 00 02 {groups} 847dd8bdf92abcc2"
    ));
    let again = dump(restored(&payload).sample(0).unwrap(), Compression::Off);
    assert_eq!(again[0], 27);
    assert!(
        again[..again.len() - 8].ends_with(&hex(groups)),
        "{again:02x?}"
    );
}

#[test]
fn a_snapshot_keeps_the_ids_in_a_field_that_other_servers_skip() {
    let store = restored(&hex(PAYLOAD));
    let file = file_of(&store, Compression::On);
    assert_eq!(&file[..9], b"REDIS0010");
    let field = hex("fa 0b 73747265616d2d69646d70");
    let at = file.windows(field.len()).position(|part| part == field);
    assert!(at.is_some(), "the field stream-idmp");
    let mut loaded = new_store();
    load_into(&mut loaded, &file, &limits());
    let stream = stream_of(loaded.sample(0).unwrap());
    assert_eq!(stream.producers(), Some(&remembered()));
}

#[test]
fn a_field_with_ids_is_for_the_next_key_only() {
    let field = "fa 0b 73747265616d2d69646d70 0c 05 09 01 01 70 01 01 69 01 01 01 00";
    let stream = |name: &str| format!("13 01 {name} 00 00 01 01 00 00 00 00 01 00");
    let inner = format!("{field} {} {}", stream("61"), stream("62"));
    let mut store = new_store();
    load_into(
        &mut store,
        &file_by_hand(b"REDIS0010", &hex(&inner)),
        &limits(),
    );
    let mut with_ids = Vec::new();
    let mut cursor = 0;
    loop {
        cursor = store.scan(cursor, &mut |entry| {
            if stream_of(entry).producers().is_some() {
                with_ids.push(entry.key().to_vec());
            }
        });
        if cursor == 0 {
            break;
        }
    }
    assert_eq!((with_ids, store.len()), (vec![b"a".to_vec()], 2));
}

#[test]
fn a_stream_without_ids_is_written_as_redis_7_reads_it() {
    let mut store = new_store();
    let mut stream = Stream::default();
    stream.set_producers(Producers::new(Retention::DEFAULT));
    let value = Box::new(Value::Stream(Box::new(stream)));
    store.insert_new(3, b"k", TAG_STREAM, NewBody::Object(value), None);
    let payload = dump(store.sample(0).unwrap(), Compression::Off);
    assert_eq!((payload[0], payload[payload.len() - 10]), (19, 10));
}

#[test]
fn damaged_ids_are_refused() {
    let payload = hex(PAYLOAD);
    let reason = |from: &str, to: &str| {
        let text: String = payload.iter().map(|byte| format!("{byte:02x}")).collect();
        assert!(text.contains(from), "{from}");
        let damaged = hex(&text.replacen(from, to, 1));
        let damaged = restore(
            &damaged,
            limits(),
            FooterCheck {
                checksum: VerifyChecksum::No,
                ..FooterCheck::STRICT
            },
        );
        match damaged.unwrap_err() {
            crate::rdb::dump::PayloadError::Value(error) => error.reason,
            error => panic!("{error}"),
        }
    };
    let damaged = RdbErrorKind::InvalidValue(InvalidValue::StreamProducer);
    // An id that occurs twice, and one without text.
    assert_eq!(reason("c0070200", "01690200"), damaged);
    assert_eq!(reason("01710101690200", "017101000200"), damaged);
}

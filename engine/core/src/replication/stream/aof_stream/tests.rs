//! Tests of the annotations on their own. `tests/simulation/replication_log.rs` crashes whole servers.

use super::messages::{Messages, filler};
use super::note::{
    Batch, Note, Records, mark_selects, parse_bytes, write_bytes, write_checks, write_part,
};
use super::{StreamDecoder, StreamLoader};
use crate::replication::{Replication, ReplicationId};
use dovetail_aof::{AofItem, Reader, write};
use dovetail_base::DbIndex;
use dovetail_config::Config;
use dovetail_seam::replication::Boundary;

const ID: ReplicationId = ReplicationId::NONE;
const BEGIN: u64 = 70;

/// Encodes commands that are separated by commas.
fn encode(commands: &str) -> Vec<u8> {
    let mut out = Vec::new();
    for command in commands.split(", ").filter(|command| !command.is_empty()) {
        write::command(&mut out, command.split(' ').collect::<Vec<_>>());
    }
    out
}

/// The annotations before the records of a batch, as a server with a replication log writes them.
fn header(stream_bytes: usize, records: &[u8]) -> Vec<u8> {
    let mut out = header_without_checks(stream_bytes, records);
    write_checks(&mut out, records);
    out
}

fn header_without_checks(stream_bytes: usize, records: &[u8]) -> Vec<u8> {
    let batch = Batch {
        id: ID,
        begin: Boundary {
            offset: BEGIN,
            db: DbIndex(0),
        },
        end: BEGIN + stream_bytes as u64,
        kept_from: 0,
        records: Records::of(records),
    };
    let mut out = Vec::new();
    Note::Batch(batch).write(&mut out);
    out
}

fn load(aof: &[u8]) -> StreamLoader {
    let mut loader = StreamLoader::with_backlog();
    let mut reader = Reader::new(0);
    reader.push(aof);
    while let Some(item) = reader.next_item().unwrap() {
        match item {
            AofItem::Command { args, start, end } => loader.add_record(&args, end - start),
            AofItem::Annotation(text) => loader.add_annotation(text),
            _ => {}
        }
    }
    loader
}

#[test]
fn annotations_hold_any_bytes_in_short_lines() {
    let bytes: Vec<u8> = (0..=255).chain([b'\n'; 1200]).collect();
    let mut out = Vec::new();
    write_bytes(&mut out, &bytes);

    let mut found = Vec::new();
    for line in out.split_inclusive(|byte| *byte == b'\n') {
        assert!(line.len() < 1024 && !line.contains(&0));
        found.extend(parse_bytes(&line[1..line.len() - 2]).unwrap());
    }
    assert_eq!(found, bytes);
}

#[test]
fn an_aof_that_is_cut_at_any_byte_has_the_stream_up_to_its_last_complete_change() {
    let mut optional = Vec::new();
    write::optional(&mut optional, &[b"HPERSIST", b"h", b"FIELDS", b"1", b"f"]);
    let same = |commands| (encode(commands), encode(commands));
    let parts = [
        (encode("PING, PUBLISH c m"), Vec::new()),
        same("SELECT 3"),
        same("MULTI, INCR a, INCR b, EXEC"),
        (optional.clone(), optional),
        (Vec::new(), encode("DEL evicted")),
        (encode("XCLAIM s"), encode("SELECT 3, XCLAIM t")),
        (encode("SPOP s"), encode("MULTI, SREM s a, DEL s, EXEC")),
    ];

    let stream: Vec<u8> = parts.iter().flat_map(|part| part.0.clone()).collect();
    let records: Vec<u8> = parts.iter().flat_map(|part| part.1.clone()).collect();
    let mut aof = header(stream.len(), &records);
    // The lengths of the AOF and of the stream after each change.
    let mut ends = vec![(aof.len(), 0)];
    for (stream, records) in &parts {
        let mut part = Vec::new();
        write_part(&mut part, stream, records, None, Messages::Whole);
        aof.extend(mark_selects(part));
        ends.push((aof.len(), ends[ends.len() - 1].1 + stream.len()));
    }

    for len in ends[0].0..=aof.len() {
        let (_, complete) = *ends.iter().rfind(|(end, _)| *end <= len).unwrap();
        let loader = load(&aof[..len]);
        let position = loader.position().unwrap();
        assert_eq!(position.offset, BEGIN + complete as u64, "cut at {len}");
        assert_eq!(position.db.0, if len < ends[2].0 { 0 } else { 3 });

        let mut replication = Replication::new(ID, &[], &Config::default());
        loader.restore_backlog(&mut replication, ID, position.offset);
        let mut rebuilt = Vec::new();
        let offsets = BEGIN..replication.backlog.end();
        replication.backlog.copy(offsets, &mut rebuilt);
        assert_eq!(rebuilt, stream[..complete], "cut at {len}");
    }
}

#[test]
fn records_outside_of_a_batch_leave_the_position_unknown() {
    let change = encode("INCR a");
    let complete = [header(change.len(), &change), change.clone()].concat();
    assert!(load(&complete).closing_note().is_none());
    assert!(
        load(&[complete, change.clone()].concat())
            .position()
            .is_none()
    );

    let torn = [header(2 * change.len(), &change.repeat(2)), change.clone()].concat();
    let closed = [torn.clone(), load(&torn).closing_note().unwrap()].concat();
    assert_eq!(load(&closed).position(), load(&torn).position());
    assert!(load(&[closed, change].concat()).position().is_none());
}

#[test]
fn records_of_another_server_leave_the_position_unknown_wherever_a_batch_is_torn() {
    let long = format!("SET k {}", "v".repeat(200));
    let changes = ["SELECT 0", "INCR a", "SELECT 0", "INCR b", &long].map(encode);
    let records = changes.concat();

    for count in 0..changes.len() {
        let (complete, last) = (changes[..count].concat(), &changes[count]);
        let torn = [header(records.len(), &records), mark_selects(complete)].concat();
        // Redis truncates the file after a record, and so can remove the annotation that follows it.
        for torn in [torn.clone(), [torn, last.clone()].concat()] {
            assert!(load(&torn).position().is_some());
            for foreign in ["SELECT 0, INCR c", "MULTI, SELECT 0, INCR c, INCR d, EXEC"] {
                let aof = [torn.clone(), encode(foreign)].concat();
                assert_eq!(load(&aof).position(), None, "{count}: {foreign}");
            }
        }
    }
}

#[test]
fn other_records_of_the_same_length_leave_the_position_unknown() {
    let records = encode("INCR a, INCR b");
    let aof = |found| [header(records.len(), &records), encode(found)].concat();
    assert!(load(&aof("INCR a, INCR b")).position().is_some());
    for found in ["INCR c, INCR b", "INCR a, INCR c", "INCR c"] {
        assert!(load(&aof(found)).position().is_none(), "{found}");
    }
}

#[test]
fn a_torn_batch_without_checks_counts_only_if_a_crash_has_ended_the_file() {
    let records = encode("INCR a, INCR b");
    let header = header_without_checks(records.len(), &records);
    let torn = [header.clone(), encode("INCR a")].concat();
    let mut loader = load(&torn);
    assert!(loader.position().is_none());

    let voided = [torn, loader.closing_note().unwrap()].concat();
    assert!(load(&voided).position().is_none());
    assert!(load(&voided).closing_note().is_none());
    assert!(
        load(&[voided, header, records].concat())
            .position()
            .is_some()
    );

    loader.note_torn_end();
    assert!(loader.position().is_some());
}

#[test]
fn a_select_inside_a_value_is_not_marked() {
    let mut batch = Vec::new();
    write::command(&mut batch, [&b"SET"[..], b"k", &encode("SELECT 1")]);
    assert_eq!(mark_selects(batch.clone()), batch);
}

#[test]
fn a_part_of_a_change_leaves_the_position_unknown() {
    let stream = encode("DEL a b");
    let records = encode("DEL a, DEL b");
    let mut aof = header(stream.len(), &records);
    write_part(&mut aof, &stream, &records, None, Messages::Whole);
    assert!(load(&aof).position().is_some());
    assert!(load(&aof[..aof.len() - 1]).position().is_none());
}

#[test]
fn a_message_is_not_stored_however_its_command_is_spelled() {
    for name in ["PUBLISH", "publish", "sPublish"] {
        let stream = encode(&format!("SET k kept, {name} channel secret"));
        let mut stored = Vec::new();
        Messages::LengthOnly.write_stream(&mut stored, &stream);
        let stored = String::from_utf8(stored).unwrap();
        assert!(
            stored.contains("kept") && !stored.contains("secret"),
            "{stored}"
        );
    }
}

#[test]
fn a_filler_is_one_command_of_the_exact_length() {
    for len in (31..1100).chain(10_000..10_050) {
        let filler = filler(len).unwrap();
        let mut reader = Reader::for_stream(0);
        reader.push(&filler);
        let item = reader.next_item().unwrap();
        assert!(matches!(item, Some(AofItem::Command { end, .. }) if end == len as u64));
        assert_eq!(filler.len(), len);
    }
    assert_eq!(filler(usize::MAX), None);
}

#[test]
fn the_decoder_passes_on_a_batch_only_if_it_is_intact_and_of_this_history() {
    let records = encode("SET a 1, SET b 2");
    let aof = [header(records.len(), &records), records.clone()].concat();
    let decode = |aof: &[u8], id: ReplicationId, offset: u64| {
        let mut replication = Replication::new(id, &[], &Config::default());
        replication.backlog = crate::replication::stream::backlog::Backlog::new(1000);
        let (mut reader, mut out) = (Reader::new(0), Vec::new());
        reader.push(aof);
        let decoded = StreamDecoder::default().decode(&mut reader, &replication, offset, &mut out);
        decoded.ok().map(|()| out)
    };

    let second = encode("SET b 2");
    assert_eq!(decode(&aof, ID, BEGIN), Some(records));
    assert_eq!(decode(&aof, ID, BEGIN + second.len() as u64), Some(second));
    assert_eq!(decode(&aof, ID, BEGIN - 1), None);

    let other = ReplicationId::parse(&[b'1'; 40]).unwrap();
    assert_eq!(decode(&aof, other, BEGIN), Some(Vec::new()));
    assert_eq!(decode(&aof[..aof.len() - 1], ID, BEGIN), Some(Vec::new()));
    let mut damaged = aof.clone();
    damaged[aof.len() - 3] = b'3';
    assert_eq!(decode(&damaged, ID, BEGIN), Some(Vec::new()));
    assert_eq!(decode(&[damaged, aof].concat(), ID, BEGIN), None);
}

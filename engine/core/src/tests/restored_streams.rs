//! RESTORE of streams whose entries share long field names, which the payload has only once.

use super::replication::{attach_replica, follow_primary, rig_with};
use super::{Rig, wire};
use dovetail_memory::listpack::{EMPTY, Encoded, Item, set_count};

/// The RDB types of a stream in Redis 5 and in Redis 7.2.
const OLD_TYPE: u8 = 15;
const NEW_TYPE: u8 = 21;
/// Three nodes hold this many entries.
const THREE_NODES: u32 = 2 * u16::MAX as u32 + 1;

fn push_length(out: &mut Vec<u8>, length: u32) {
    out.push(0x80);
    out.extend(length.to_be_bytes());
}

/// A RESTORE of a stream with one node, whose `entries` all have one field with a name of `name_bytes`.
fn restore(kind: u8, entries: u32, name_bytes: usize) -> Vec<u8> {
    let name = vec![b'f'; name_bytes];
    let mut items = [entries.into(), 0, 1].map(Item::Int).to_vec();
    items.extend([Item::Bytes(&name), Item::Int(0)]);
    for seq in 0..entries {
        // The flag for shared names, the ID, the value, and the number of these items.
        items.extend([2, 0, seq.into(), 1, 4].map(Item::Int));
    }
    let mut pack = EMPTY.to_vec();
    for item in &items {
        Encoded::new(*item).append_to(&mut pack);
    }
    set_count(&mut pack, items.len());

    // One node, and its first ID.
    let mut payload = vec![kind, 1, 16];
    payload.extend((1_u128 << 64).to_be_bytes());
    let listpack_bytes = u32::try_from(pack.len() + 5).unwrap();
    push_length(&mut payload, listpack_bytes);
    payload.extend(listpack_bytes.to_le_bytes());
    payload.extend(pack);
    payload.push(0xff);

    // The length and the last ID. The newer type adds the first ID, the last deleted one, and the number of added entries.
    let mut counters = vec![entries, 1, entries];
    if kind == NEW_TYPE {
        counters.extend([1, 0, 0, 0, entries]);
    }
    for counter in counters {
        push_length(&mut payload, counter);
    }
    // No groups, RDB version 11, and no checksum.
    payload.extend([0, 11, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    wire(&[b"RESTORE", b"s", b"0", &payload])
}

fn reply_to(rig: &mut Rig, client: usize, request: &[u8]) -> String {
    rig.send(client, request);
    rig.end_iteration();
    rig.finish_work();
    rig.received(client)
}

#[test]
fn only_a_client_is_refused_a_node_whose_parts_would_repeat_long_names() {
    let request = restore(OLD_TYPE, THREE_NODES, 2 << 20);
    let (mut rig, client) = rig_with(&[]);
    let reply = reply_to(&mut rig, client, &request);
    assert!(reply.contains("too many entries for its long"), "{reply}");

    let primary = follow_primary(&mut rig, client);
    reply_to(&mut rig, primary, &request);
    assert_eq!(rig.run(client, &["XLEN s"]), format!(":{THREE_NODES}\r\n"));
}

#[test]
fn a_long_node_with_short_names_is_split() {
    let (mut rig, client) = rig_with(&[]);
    let request = restore(OLD_TYPE, THREE_NODES, 1000);
    assert_eq!(reply_to(&mut rig, client, &request), "+OK\r\n");
}

#[test]
fn a_stream_in_a_newer_format_is_propagated_as_one_payload() {
    let (mut rig, client) = rig_with(&[(b"command-max-memory", b"1mb")]);
    let replica = attach_replica(&mut rig, 7001);
    assert_eq!(
        reply_to(&mut rig, client, &restore(NEW_TYPE, 1000, 10_000)),
        "+OK\r\n"
    );

    let stream = rig.received(replica);
    assert!(stream.contains("RESTORE") && !stream.contains("XADD"));
}

#[test]
fn a_stream_is_refused_if_the_commands_that_propagate_it_do_not_fit() {
    let long = "n".repeat(10_000);
    for (key, consumer, expected) in [
        ("copy", "ann", "+OK"),
        (&*long, "ann", "-OOM"),
        ("copy", &*long, "-OOM"),
    ] {
        let (mut rig, client) = rig_with(&[(b"command-max-memory", b"1mb")]);
        rig.run(client, &["XADD s IDMP producer first * f v"]);
        rig.run(client, &["XADD s * f v"; 200]);
        let read = format!("XREADGROUP GROUP g {consumer} STREAMS s >");
        rig.run(client, &["XGROUP CREATE s g 0", &read]);
        let payload = rig.payload_of("s");

        attach_replica(&mut rig, 7001);
        let reply = reply_to(
            &mut rig,
            client,
            &wire(&[b"RESTORE", key.as_bytes(), b"0", &payload]),
        );
        assert!(reply.starts_with(expected), "{reply}");
    }
}

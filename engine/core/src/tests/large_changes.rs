//! Large values take shortcuts into the backlog of a primary and of a replica. The stream must be the same as without them.

use super::replication::{attach_replica, follow_primary, rig_with, stream_position};
use super::*;
use dovetail_resp::LARGE_ARG_BYTES;

/// Around the length from which a request is large, an argument is large, and a block of the backlog is full.
const LENGTHS: [usize; 7] = [
    LARGE_ARG_BYTES - 100,
    LARGE_ARG_BYTES - 1,
    LARGE_ARG_BYTES,
    LARGE_ARG_BYTES + 1,
    (64 << 10) - 30,
    64 << 10,
    150_000,
];
/// The sizes of the pieces in which bytes arrive. With the last one, each argument is complete when it is parsed.
const PIECES: [usize; 4] = [509, LARGE_ARG_BYTES, 70_001, usize::MAX];

/// Requests with a value of `len` bytes, and the stream that they cause. Both begin and end in database 0.
fn writes(len: usize) -> (Vec<u8>, Vec<u8>) {
    let text = format!("{len}\r\n$20000\r\n").repeat(len / 10);
    let value = &text.as_bytes()[..len];
    let (mut requests, mut stream) = (Vec::new(), Vec::new());
    let mut add = |request: &[&[u8]], record: &[&[u8]]| {
        requests.extend(wire(request));
        if !record.is_empty() {
            stream.extend(wire(record));
        }
    };

    let unchanged: [&[&[u8]]; 12] = [
        &[b"SET", b"small", b"1"],
        &[b"SET", b"large", value],
        &[b"APPEND", b"large", b"!"],
        &[b"MSET", b"a", value, b"b", b"", b"c", value],
        &[b"SELECT", b"3"],
        &[b"SET", value, b"large key"],
        &[b"SELECT", b"0"],
        &[b"SET", b"small", b"2"],
        &[b"MULTI"],
        &[b"SET", b"a", value],
        &[b"SET", b"b", value],
        &[b"EXEC"],
    ];
    for argv in unchanged {
        add(argv, argv);
    }
    add(&[b"SETNX", b"a", value], &[]);
    add(
        &[b"SET", b"a", value, b"EXAT", b"2000000000"],
        &[b"SET", b"a", value, b"PXAT", b"2000000000000"],
    );
    add(&[b"MULTI"], &[b"MULTI"]);
    for key in [b"a", b"b"] {
        add(&[b"GETSET", key, value], &[b"SET", key, value]);
    }
    add(&[b"EXEC"], &[b"EXEC"]);
    (requests, stream)
}

/// Takes the bytes that the engine has sent to `peer`, once it has nothing more to do.
fn take_all(rig: &mut Rig, peer: usize) -> Vec<u8> {
    rig.end_iteration();
    rig.finish_work();
    std::mem::take(&mut rig.peers[peer].received)
}

#[test]
fn primary_streams_large_writes_in_order() {
    let (mut rig, client) = rig_with(&[]);
    let replica = attach_replica(&mut rig, 7001);
    rig.run(client, &["SET small 0"]);
    take_all(&mut rig, replica);

    for len in LENGTHS {
        let (requests, stream) = writes(len);
        for piece in PIECES {
            let offset = stream_position(&rig).1;
            for bytes in requests.chunks(piece) {
                rig.send(client, bytes);
            }
            assert!(take_all(&mut rig, replica) == stream, "{len}, {piece}");
            assert_eq!(stream_position(&rig).1, offset + stream.len() as u64);
        }
    }
}

#[test]
fn replica_stores_and_passes_on_large_writes_unchanged() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    let replica = attach_replica(&mut rig, 7001);

    for len in LENGTHS {
        let (_, stream) = writes(len);
        for piece in PIECES {
            // An iteration executes what has arrived, and so finds a value that has only begun.
            for (number, bytes) in stream.chunks(piece).enumerate() {
                rig.send(primary, bytes);
                if number % 50 == 0 {
                    rig.end_iteration();
                }
            }
            assert!(take_all(&mut rig, replica) == stream, "{len}, {piece}");

            let value = rig.run(client, &["GET c"]);
            let stored = value.strip_prefix(&format!("${len}\r\n{len}\r\n")).unwrap();
            let sent = String::from_utf8_lossy(&stream);
            assert!(sent.contains(stored), "{len}, {piece}");
        }
    }
}

//! Tests of the order, the timeout and the errors of delayed replies.

use super::*;

const ERRORS: Errors<'_> = Errors {
    write: b"-",
    read: b"?",
};

const fn both(offset: u64) -> Offsets {
    Offsets {
        logged: offset,
        replicated: offset,
    }
}

#[test]
fn reads_that_need_a_majority_become_errors_like_writes() {
    let mut delayed = DelayedReplies::default();
    delayed.note_read_replies([0..2, 4..5].into_iter());
    delayed.note_write_reply(2..3);
    delayed.push(Micros(0), both(5), 5, reply(b"AABcD"));
    let reached = Offsets {
        logged: 5,
        replicated: 4,
    };
    assert!(delayed.release(reached, true, 0).is_empty());
    let mut output = reply(b"eF");
    delayed.note_read_replies(std::iter::once(1..2));
    delayed.abandon(&mut output, ERRORS);
    assert_eq!(delayed.release(reached, false, 0).to_vec(), b"?-c?");
    assert_eq!(output.to_vec(), b"e?");
}

fn reply(text: &[u8]) -> ReplyBuf {
    let mut reply = ReplyBuf::new();
    reply.tail().extend_from_slice(text);
    reply
}

#[test]
fn replies_that_wait_for_the_same_offset_are_sent_together() {
    let mut delayed = DelayedReplies::default();
    for (until_offset, own_offset, text) in [
        (5, 5, b"a"),
        (5, 5, b"b"),
        (0, 5, b"c"),
        (9, 5, b"d"),
        (9, 9, b"e"),
    ] {
        delayed.push(Micros(0), both(until_offset), own_offset, reply(text));
    }
    assert_eq!((delayed.batches.len(), delayed.bytes()), (3, 5));
    assert!(delayed.release(both(4), true, 0).is_empty());
    assert_eq!(delayed.release(both(5), false, 0).to_vec(), b"abc");
    assert_eq!(delayed.bytes(), 2);
    assert_eq!(
        delayed
            .release(
                Offsets {
                    logged: 5,
                    replicated: 9
                },
                true,
                0
            )
            .to_vec(),
        b"d"
    );
    assert_eq!(delayed.release(both(9), false, 0).to_vec(), b"e");
    assert!(delayed.is_empty() && delayed.bytes() == 0);
    assert_eq!((delayed.memory(), delayed.spliced()), (0, 0));
}

#[test]
fn after_the_timeout_writes_get_an_error_and_reads_their_reply() {
    let mut delayed = DelayedReplies::default();
    delayed.note_write_reply(1..3);
    delayed.push(Micros(10), both(5), 5, reply(b"aBBc"));
    delayed.note_write_reply(0..2);
    delayed.push(Micros(11), both(5), 5, reply(b"DDe"));
    delayed.push(Micros(50), both(9), 9, reply(b"late"));
    delayed.time_out(
        Micros(10),
        Offsets {
            logged: 100,
            replicated: 4,
        },
        ERRORS,
    );
    assert!(
        delayed.release(both(4), false, 0).is_empty(),
        "not before its time"
    );
    delayed.time_out(
        Micros(40),
        Offsets {
            logged: 4,
            replicated: 4,
        },
        ERRORS,
    );
    assert!(
        delayed.release(both(4), false, 0).is_empty(),
        "the log comes first"
    );
    delayed.time_out(
        Micros(40),
        Offsets {
            logged: 5,
            replicated: 4,
        },
        ERRORS,
    );
    assert_eq!(delayed.release(both(4), false, 0).to_vec(), b"a-c-e");
    assert_eq!(delayed.release(both(9), false, 0).to_vec(), b"late");
    assert_eq!(
        (delayed.bytes(), delayed.memory(), delayed.spliced()),
        (0, 0, 0)
    );
}

#[test]
fn a_result_waits_for_the_log_instead_of_becoming_an_error() {
    for result in [&b"$1\r\nx\r\n"[..], b":10\r\n"] {
        let mut delayed = DelayedReplies::default();
        for (offset, text) in (1..).zip([b"+OK\r\n", result, b"+OK\r\n"]) {
            delayed.note_write_reply(0..text.len());
            delayed.push(Micros(10), both(offset), offset, reply(text));
        }

        delayed.refuse_unlogged(0, ERRORS);
        assert_eq!(delayed.release(both(0), true, 0).to_vec(), b"-");
        let rest = delayed.release(both(3), false, 0).to_vec();
        assert_eq!(rest, [result, b"+OK\r\n"].concat());
    }
}

#[test]
fn only_writes_that_the_log_lacks_are_refused() {
    let mut delayed = DelayedReplies::default();
    delayed.note_write_reply(0..1);
    delayed.push(Micros(10), both(9), 5, reply(b"A"));
    delayed.note_write_reply(1..6);
    delayed.push(Micros(10), both(9), 9, reply(b"b+OK\r\n"));
    delayed.refuse_unlogged(5, ERRORS);
    assert!(
        delayed.release(both(4), false, 0).is_empty(),
        "the order stays"
    );
    assert_eq!(
        delayed
            .release(
                Offsets {
                    logged: 5,
                    replicated: 9
                },
                true,
                0
            )
            .to_vec(),
        b"Ab-"
    );
}

#[test]
fn replies_about_the_cluster_wait_for_its_file_and_keep_their_order() {
    let mut delayed = DelayedReplies::default();
    delayed.await_cluster(3);
    assert!(delayed.awaits_cluster(2) && !delayed.awaits_cluster(3));
    delayed.push(Micros(0), both(0), 0, reply(b"a"));
    delayed.push(Micros(0), both(0), 0, reply(b"b"));
    delayed.await_cluster(4);
    delayed.push(Micros(0), both(0), 0, reply(b"c"));
    assert!(delayed.release(both(9), true, 2).is_empty());
    delayed.time_out(
        Micros(9),
        Offsets {
            logged: 9,
            replicated: 9,
        },
        ERRORS,
    );
    assert_eq!(delayed.release(both(9), false, 3).to_vec(), b"ab");
    assert_eq!(delayed.release(both(9), false, u64::MAX).to_vec(), b"c");
}

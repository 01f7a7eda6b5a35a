//! A client's turn ends after a bounded amount of work or output, and it waits for its output only while it reads.

use super::expiry::ticking;
use super::{Rig, wire};
use dovetail_base::Micros;
use dovetail_seam::poller::Event;

/// The length of the reply to `GET page`.
const PAGE_BYTES: usize = "$100000\r\n\r\n".len() + 100_000;

/// An engine with the key `page`, and two clients.
fn rig() -> (Rig, usize, usize) {
    let mut rig = Rig::new();
    let (reader, other) = (rig.connect(), rig.connect());
    rig.run(other, &["SETRANGE page 99999 x"]);
    (rig, reader, other)
}

fn unread_pages(rig: &Rig, reader: usize) -> usize {
    rig.peers[reader].unread_bytes.unwrap() / PAGE_BYTES
}

#[test]
fn others_are_served_during_a_pipeline_of_large_replies() {
    let (mut rig, reader, other) = rig();
    assert_eq!(
        rig.run_one_turn(reader, &["GET page"; 30]).len(),
        3 * PAGE_BYTES
    );

    let info = rig.run(other, &["INFO clients"]);
    assert!(info.contains("\nblocked_clients:0\r\n"), "{info}");
    assert_eq!(rig.received(reader).len(), 3 * PAGE_BYTES);

    rig.finish_work();
    assert_eq!(rig.received(reader).len(), 24 * PAGE_BYTES);
}

#[test]
fn others_are_served_during_a_pipeline_of_slow_commands() {
    let (mut rig, writer, other) = rig();
    rig.engine.server.clock_ns = ticking;
    rig.run_one_turn(writer, &["INCR count"; 30]);
    assert_eq!(rig.run(other, &["GET count"]), "$1\r\n4\r\n");
    assert_eq!(rig.run(other, &["GET count"]), "$1\r\n8\r\n");

    rig.finish_work();
    assert_eq!(rig.run(other, &["GET count"]), "$2\r\n30\r\n");
}

/// `count` times `GET page`, as inline requests and in RESP. The latter are short enough for a cross-client batch.
fn pipelines_of_pages(count: usize) -> [Vec<u8>; 2] {
    [b"GET page\r\n".to_vec(), wire(&[b"GET", b"page"])].map(|request| request.repeat(count))
}

#[test]
fn up_to_eight_requests_run_together_if_they_are_all_that_has_arrived() {
    let (mut rig, reader, other) = rig();
    // A long pipeline comes first, and does not affect the short one after it.
    for (count, in_first_turn) in [(9, 3), (8, 8)] {
        for pipeline in pipelines_of_pages(count) {
            rig.send(reader, &pipeline);
            rig.send(other, &wire(&[b"PING"]));
            rig.end_iteration();
            assert_eq!(rig.received(reader).len(), in_first_turn * PAGE_BYTES);

            rig.finish_work();
            let rest = rig.received(reader).len();
            assert_eq!(rest, (count - in_first_turn) * PAGE_BYTES);
        }
    }
}

#[test]
fn the_end_of_a_long_pipeline_runs_in_turns_too() {
    let (mut rig, reader, _) = rig();
    rig.run_one_turn(reader, &["GET page"; 9]);
    rig.end_iteration();
    assert_eq!(rig.received(reader).len(), 3 * PAGE_BYTES);
}

#[test]
fn an_incomplete_request_counts_towards_a_short_pipeline() {
    for (count, in_first_turn) in [(7, 7), (8, 3)] {
        let (mut rig, reader, _) = rig();
        let [_, pipeline] = pipelines_of_pages(count);
        rig.send(reader, &[&pipeline[..], b"*2\r\n$3\r\nGE"].concat());
        rig.end_iteration();
        assert_eq!(rig.received(reader).len(), in_first_turn * PAGE_BYTES);
    }
}

#[test]
fn eight_slow_commands_run_together_also_after_a_wait() {
    let (mut rig, writer, other) = rig();
    rig.engine.server.clock_ns = ticking;
    assert_eq!(
        rig.run_one_turn(writer, &["INCR count"; 8]).lines().count(),
        8
    );

    rig.run(other, &["CLIENT PAUSE 1000 WRITE"]);
    rig.run(writer, &["INCR count"; 8]);
    rig.run_one_turn(other, &["CLIENT UNPAUSE"]);
    assert_eq!(rig.received(writer).lines().count(), 8);
}

#[test]
fn a_short_pipeline_ends_at_the_output_limit() {
    // Only the second limit is large enough to cut a reply.
    for (limit, pages) in [("300kb", 4), ("2mb", 30)] {
        let (mut rig, reader, other) = rig();
        let set = format!("CONFIG SET client-output-buffer-limit \"normal {limit} 0 0\"");
        assert_eq!(rig.run(other, &[&set]), "+OK\r\n");

        let read = format!("MGET{}", " page".repeat(pages));
        rig.run_one_turn(reader, &[&read, "DEL page"]);
        rig.finish_work();
        assert!(rig.is_closed(reader), "{limit}");
        assert_eq!(rig.run(other, &["EXISTS page"]), ":1\r\n", "{limit}");
    }
}

#[test]
fn a_transaction_stays_whole() {
    let (mut rig, reader, _) = rig();
    rig.run(reader, &["MULTI"]);
    rig.run(reader, &["GET page"; 30]);

    rig.engine.server.clock_ns = ticking;
    assert!(rig.run_one_turn(reader, &["EXEC"]).len() > 30 * PAGE_BYTES);
}

#[test]
fn a_slow_reader_sets_the_pace_of_its_requests() {
    let (mut rig, reader, _) = rig();
    let conn = rig.peers[reader].id;
    rig.peers[reader].unread_bytes = Some(0);
    rig.run(reader, &["GET page"; 30]);

    for _ in 0..100 {
        let unsent = rig.peers[reader].unread_bytes.unwrap() - 10_000;
        rig.peers[reader].unread_bytes = Some(unsent);
        rig.event(Event::Stalled { conn, unsent });
        rig.advance_ms(40);
        assert!((2..6).contains(&unread_pages(&rig, reader)));
    }
}

#[test]
fn the_requests_of_a_client_that_does_not_read_run_on_in_turns() {
    let (mut rig, reader, _) = rig();
    rig.peers[reader].unread_bytes = Some(0);
    // Requests that arrive one by one wait too.
    for _ in 0..30 {
        rig.run(reader, &["GET page"]);
    }
    assert_eq!(unread_pages(&rig, reader), 3);

    rig.advance_ms(200);
    assert_eq!(unread_pages(&rig, reader), 3);
    let timeout = rig.engine.next_step_due().minus(rig.now().monotonic);
    assert_eq!(timeout, Micros::from_millis(50));
    rig.advance_ms(50);
    assert_eq!(unread_pages(&rig, reader), 6);
    rig.finish_work();
    assert_eq!(unread_pages(&rig, reader), 30);
}

#[test]
fn a_subscriber_that_is_behind_can_unsubscribe() {
    let (mut rig, subscriber, other) = rig();
    rig.run(subscriber, &["SUBSCRIBE news"]);
    rig.peers[subscriber].unread_bytes = Some(0);
    let publish = format!("PUBLISH news {}", "x".repeat(10_000));
    rig.run(other, &[publish.as_str(); 50]);

    rig.run(subscriber, &["UNSUBSCRIBE"]);
    assert_eq!(rig.run(other, &["PUBLISH news x"]), ":0\r\n");
}

#[test]
fn a_client_that_sends_everything_before_it_reads_never_waits_for_the_timeout() {
    let (mut rig, client, other) = rig();
    rig.peers[client].unread_bytes = Some(0);
    rig.run(client, &["GET page"; 6]);

    let append = format!("APPEND log {}", "x".repeat(10_000));
    for _ in 0..10 {
        rig.run(client, &[append.as_str(); 50]);
        assert!(!rig.peers[client].is_input_paused);
    }
    assert_eq!(rig.run(other, &["STRLEN log"]), ":5000000\r\n");
}

#[test]
fn two_clients_that_wake_each_other_let_the_iteration_end() {
    let (mut rig, one, two) = rig();
    rig.run(one, &["BLPOP p 0", "LPUSH q 1"].repeat(100));
    let replies = rig.run_one_turn(two, &["LPUSH p 1", "BLPOP q 0"].repeat(100));
    let early = replies.matches('q').count();
    assert!(early < 10, "{early}");

    rig.finish_work();
    assert_eq!(early + rig.received(two).matches('q').count(), 100);
}

#[test]
fn a_turn_is_longer_if_its_end_costs_a_send_to_many_subscribers() {
    let (mut rig, publisher, _) = rig();
    for _ in 0..1000 {
        let subscriber = rig.connect();
        rig.send(subscriber, b"SUBSCRIBE news\r\n");
    }
    rig.end_iteration();

    rig.engine.server.clock_ns = ticking;
    let replies = rig.run_one_turn(publisher, &["PUBLISH news x"; 50]);
    assert!((5..50).contains(&replies.lines().count()), "{replies}");
}

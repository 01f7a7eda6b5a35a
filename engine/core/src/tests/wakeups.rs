//! When one thing finishes, only the requests that can go on run again, however many clients wait.

use super::Rig;
use super::expiry::ticking;

const CLIENTS: usize = 60;

/// An engine with a string that takes several iterations to count, and one client.
fn rig() -> (Rig, usize) {
    let mut rig = Rig::new();
    rig.engine.server.clock_ns = ticking;
    let client = rig.connect();
    rig.run(client, &["SETBIT long 8800000 1"]);
    (rig, client)
}

impl Rig {
    /// Connects many clients, each of which sends a request in the same iteration.
    fn crowd(&mut self, request: impl Fn(usize) -> String) -> Vec<usize> {
        let clients: Vec<usize> = (0..CLIENTS).map(|_| self.connect()).collect();
        for (nth, client) in clients.iter().enumerate() {
            self.send(*client, format!("{}\r\n", request(nth)).as_bytes());
        }
        self.end_iteration();
        clients
    }

    /// How many requests have run again since the last call.
    fn take_reruns(&self) -> usize {
        self.engine.server.clients.waiters.reruns.take()
    }
}

#[test]
fn a_finished_computation_wakes_only_the_next_client() {
    let (mut rig, _) = rig();
    let clients = rig.crowd(|nth| format!("BITCOUNT long {nth} -1"));
    rig.finish_work();

    for client in clients {
        assert_eq!(rig.received(client), ":1\r\n");
    }
    assert_eq!(rig.take_reruns(), CLIENTS - 1);
}

#[test]
fn waiting_clients_with_the_same_request_share_one_result() {
    let (mut rig, _) = rig();
    let clients = rig.crowd(|_| "BITCOUNT long".to_owned());
    while rig.peers[clients[0]].received.is_empty() {
        rig.end_iteration();
    }

    for client in clients {
        assert_eq!(rig.received(client), ":1\r\n");
    }
    assert_eq!(rig.take_reruns(), CLIENTS - 1);
}

#[test]
fn a_result_is_not_shared_with_another_request_or_after_a_change() {
    let (mut rig, one) = rig();
    let two = rig.connect();

    rig.send(one, b"BITCOUNT long\r\n");
    rig.run(two, &["BITCOUNT long 0 -2"]);
    rig.finish_work();
    assert_eq!(rig.received(one), ":1\r\n");
    assert_eq!(rig.received(two), ":0\r\n");

    rig.send(one, b"BITCOUNT long\r\n");
    rig.run(two, &["BITCOUNT long", "SETBIT long 0 1", "BITCOUNT long"]);
    rig.finish_work();
    assert_eq!(rig.received(one), ":1\r\n");
    assert_eq!(rig.received(two), ":1\r\n:0\r\n:2\r\n");

    // A script that does not declare its key changes the string in the middle of the computation.
    let writer = rig.connect();
    rig.send(one, b"BITCOUNT long\r\n");
    rig.run(two, &["BITCOUNT long"]);
    rig.run(writer, &["EVAL \"redis.call('SETBIT', 'long', 1, 1)\" 0"]);
    rig.finish_work();
    assert_eq!(rig.received(one), ":3\r\n");
    assert_eq!(rig.received(two), ":3\r\n");
}

#[test]
fn computations_that_change_their_own_string_run_a_few_times_each() {
    let (mut rig, _) = rig();
    let clients = rig.crowd(|_| "BITOP OR long long".to_owned());
    rig.finish_work();

    for client in clients {
        assert_eq!(rig.received(client), ":1100001\r\n");
    }
    assert!(rig.take_reruns() <= 3 * CLIENTS);
}

#[test]
fn a_computation_that_writes_keeps_its_place_between_readers() {
    let (mut rig, first) = rig();
    let (writer, last) = (rig.connect(), rig.connect());
    rig.run(writer, &["SETBIT other 8800000 1"]);

    rig.send(first, b"BITCOUNT other\r\n");
    rig.send(last, b"BITCOUNT long\r\nBITCOUNT long\r\n");
    rig.run(writer, &["BITOP NOT long long"]);
    rig.finish_work();

    assert_eq!(rig.received(last), ":1\r\n:8800007\r\n");
}

#[test]
fn computations_do_not_wake_paused_clients() {
    let (mut rig, reader) = rig();
    rig.run(reader, &["CLIENT PAUSE 100000 WRITE"]);
    let writers = rig.crowd(|nth| format!("SET key:{nth} value"));

    rig.run(reader, &["BITCOUNT long"; 10]);
    rig.finish_work();
    assert_eq!(rig.received(reader), ":1\r\n".repeat(10));
    assert!(rig.take_reruns() <= 2 * 10);

    rig.run(reader, &["CLIENT UNPAUSE"]);
    for writer in writers {
        assert_eq!(rig.received(writer), "+OK\r\n");
    }
    assert_eq!(rig.take_reruns(), CLIENTS);
}

#[test]
fn the_queue_for_computations_goes_on_when_its_clients_are_killed() {
    let (mut rig, operator) = rig();
    let clients = rig.crowd(|nth| format!("BITCOUNT long {nth} -1"));

    // The first one is being served, and the third one waits.
    for victim in [clients[0], clients[2]] {
        let kill = format!("CLIENT KILL 127.0.0.1:{}", 1000 + victim);
        assert_eq!(rig.run(operator, &[&kill]), "+OK\r\n");
    }
    rig.finish_work();

    for client in &clients[3..] {
        assert_eq!(rig.received(*client), ":1\r\n");
    }
}

#[test]
fn each_new_element_wakes_one_blocked_client() {
    for (wait, add) in [
        ("BLPOP queue 0", "RPUSH queue job"),
        ("BLMOVE queue done LEFT LEFT 0", "RPUSH queue job"),
        ("BZPOPMIN ranks 0", "ZADD ranks 1 job"),
        (
            "XREADGROUP GROUP workers me COUNT 1 BLOCK 0 STREAMS jobs >",
            "XADD jobs * name job",
        ),
    ] {
        let (mut rig, producer) = rig();
        rig.run(producer, &["XGROUP CREATE jobs workers $ MKSTREAM"]);
        let consumers = rig.crowd(|_| wait.to_owned());

        for consumer in consumers {
            rig.run(producer, &[add]);
            assert!(rig.received(consumer).contains("job"), "{wait}");
            // A second consumer of a group runs, to find out that nothing is left.
            assert!(rig.take_reruns() <= 2, "{wait}");
        }
    }
}

#[test]
fn a_new_entry_reaches_each_group_and_the_readers_behind_idle_consumers() {
    let (mut rig, producer) = rig();
    rig.run(
        producer,
        &["XGROUP CREATE jobs 0 $ MKSTREAM", "XGROUP CREATE jobs 1 $"],
    );
    let half = CLIENTS / 2;
    let consumers =
        rig.crowd(|nth| format!("XREADGROUP GROUP {} me BLOCK 0 STREAMS jobs >", nth / half));

    rig.run(producer, &["XADD jobs * name first"]);
    assert!(rig.received(consumers[0]).contains("first"));
    assert!(rig.received(consumers[half]).contains("first"));

    let reader = rig.connect();
    rig.run(reader, &["XREAD BLOCK 0 STREAMS jobs $"]);
    rig.run(producer, &["XADD jobs * name second"]);
    assert!(rig.received(reader).contains("second"));
}

#[test]
fn a_new_entry_runs_each_reader_of_a_stream_once() {
    let (mut rig, producer) = rig();
    let readers = rig.crowd(|_| "XREAD BLOCK 0 STREAMS news $".to_owned());

    rig.run(
        producer,
        &["XADD news * title first", "XADD news * title second"],
    );

    for reader in readers {
        assert!(rig.received(reader).contains("first"));
    }
    assert_eq!(rig.take_reruns(), CLIENTS);
}

#[test]
fn a_group_on_another_key_does_not_make_a_push_visit_all_workers() {
    let (mut rig, producer) = rig();
    let consumer = rig.connect();
    rig.run(producer, &["XGROUP CREATE events all $ MKSTREAM"]);
    rig.run(
        consumer,
        &["XREADGROUP GROUP all me BLOCK 0 STREAMS events >"],
    );
    let workers = rig.crowd(|_| "BLPOP queue 0".to_owned());

    for worker in workers {
        rig.run(producer, &["RPUSH queue job"]);
        assert!(rig.received(worker).contains("job"));
        assert_eq!(rig.engine.server.blocked.visits.take(), 1);
    }

    rig.run(producer, &["DEL events"]);
    assert!(rig.received(consumer).starts_with('-'));
}

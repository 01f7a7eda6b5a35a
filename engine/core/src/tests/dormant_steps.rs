//! Which iterations skip the dormant steps, and the checks that find a step that was skipped wrongly.

use super::replication::{acknowledge, attach_replica, follow_primary, rig_with, stream_position};
use super::{Rig, wire};
use dovetail_base::Micros;
use dovetail_seam::machine::Machine as _;

impl Rig {
    /// Runs a request a millisecond later. Returns whether its iteration has skipped the dormant steps.
    fn skips_steps_for(&mut self, client: usize, request: &str) -> bool {
        self.millis += 1;
        self.run_one_turn(client, &[request]);
        self.has_skipped_steps()
    }

    fn has_skipped_steps(&self) -> bool {
        let since = self.engine.server.dormant_steps.since();
        since.is_some_and(|since| since != self.now())
    }

    /// Runs a request as if nothing in it woke the dormant steps.
    #[cfg(debug_assertions)]
    fn run_without_waking(&mut self, client: usize, request: &str) {
        let dormant = self.engine.server.dormant_steps;
        self.send(client, format!("{request}\r\n").as_bytes());
        self.engine.server.dormant_steps = dormant;
        self.end_iteration();
    }
}

/// An engine whose steps are dormant, and a client.
fn rig() -> (Rig, usize) {
    let (mut rig, client) = rig_with(&[]);
    rig.end_iteration();
    (rig, client)
}

#[test]
fn only_data_commands_without_effects_skip_the_steps() {
    let (mut rig, client) = rig();
    for (request, skips) in [
        ("SET key value EX 1000", true),
        ("GET key", true),
        ("LPUSH key value", true),
        ("CONFIG SET timeout 100", false),
        ("DEL key", true),
        ("MULTI", false),
        ("GET key", false),
        ("EXEC", false),
        ("GET key", true),
        ("BLPOP list 0", false),
    ] {
        assert_eq!(rig.skips_steps_for(client, request), skips, "{request}");
    }
}

#[test]
fn a_blocked_client_wakes_the_steps_only_when_it_is_served() {
    let (mut rig, client) = rig();
    let worker = rig.connect();
    rig.run(worker, &["BLPOP jobs 0", "ECHO next"]);

    assert!(rig.skips_steps_for(client, "LPUSH other job"));
    assert!(!rig.skips_steps_for(client, "LPUSH jobs job"));
    assert!(rig.received(worker).ends_with("job\r\n$4\r\nnext\r\n"));
}

#[test]
fn a_timeout_is_kept_between_requests_that_skip_the_steps() {
    let (mut rig, client) = rig();
    let worker = rig.connect();
    rig.run(worker, &["BLPOP jobs 0.0105"]);

    for _ in 0..10 {
        assert!(rig.skips_steps_for(client, "GET key"));
    }
    assert_eq!(rig.received(worker), "");
    let sleep = rig.engine.wait_timeout(rig.now()).unwrap();
    assert!(sleep <= Micros::from_millis(1), "{sleep:?}");

    assert!(!rig.skips_steps_for(client, "GET key"));
    assert_eq!(rig.received(worker), "*-1\r\n");
}

#[test]
fn each_change_wakes_the_steps_if_a_replica_may_not_know_its_command() {
    let (mut rig, client) = rig();
    let replica = attach_replica(&mut rig, 7001);

    assert!(!rig.skips_steps_for(client, "SET key value PX 3"));
    assert!(rig.received(replica).contains("value"));
    assert!(rig.skips_steps_for(client, "GET key"));

    // The request does not touch the key, so only the job of expiry has a change to propagate.
    rig.millis += 5;
    assert!(!rig.skips_steps_for(client, "GET other"));
    assert!(rig.received(replica).ends_with("$3\r\nkey\r\n"));
}

#[test]
fn a_replica_gets_each_change_in_its_iteration_while_the_steps_are_dormant() {
    let (mut rig, client) = rig();
    let replica = rig.connect();
    let (id, offset) = stream_position(&rig);
    rig.run(replica, &["REPLCONF capa psync2 capa element-deadlines"]);
    rig.run(replica, &[&format!("PSYNC {id} {}", offset + 1)]);
    let end = stream_position(&rig).1;
    acknowledge(&mut rig, replica, end);

    assert!(rig.skips_steps_for(client, "SET key value PX 3"));
    assert!(rig.received(replica).contains("value"));

    rig.millis += 5;
    rig.run_one_turn(client, &["GET other"]);
    assert!(rig.received(replica).ends_with("$3\r\nkey\r\n"));
}

#[test]
fn the_stream_of_the_primary_wakes_the_steps_only_to_be_acknowledged() {
    let (mut rig, client) = rig();
    let primary = follow_primary(&mut rig, client);
    rig.send(primary, &wire(&[b"SET", b"key", b"first"]));
    rig.end_iteration();
    rig.advance_ms(1);
    rig.received(primary);

    rig.millis += 1;
    rig.send(primary, &wire(&[b"SET", b"key", b"second"]));
    rig.end_iteration();
    assert!(rig.has_skipped_steps());
    assert_eq!(rig.run_one_turn(client, &["GET key"]), "$6\r\nsecond\r\n");

    rig.millis += 1;
    rig.send(primary, &wire(&[b"REPLCONF", b"GETACK", b"*"]));
    rig.end_iteration();
    assert!(!rig.has_skipped_steps());
    assert!(rig.received(primary).contains("ACK"));
}

#[test]
fn an_iteration_without_a_command_runs_all_steps() {
    let (mut rig, client) = rig();
    assert!(rig.skips_steps_for(client, "GET key"));

    rig.advance_ms(1);
    assert_eq!(rig.engine.server.dormant_steps.since(), Some(rig.now()));
}

#[test]
#[cfg(debug_assertions)]
#[should_panic = "a dormant step would miss its deadline"]
fn a_deadline_that_wakes_no_step_fails_the_check() {
    let (mut rig, client) = rig();
    rig.run_without_waking(client, "CLIENT PAUSE 10");
}

#[test]
#[cfg(debug_assertions)]
#[should_panic = "a dormant step has had work"]
fn work_that_wakes_no_step_fails_the_check() {
    let (mut rig, client) = rig();
    attach_replica(&mut rig, 7001);
    // The message waits for the step that sends to the replicas, and has no deadline.
    rig.run_without_waking(client, "PUBLISH channel message");
}

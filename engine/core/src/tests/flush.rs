//! FLUSHALL and FLUSHDB hold only their own client while a thread frees the memory. The test plays that thread.

use super::delayed_replies::{REFUSED, rig_without_acknowledgements};
use super::propagation::recorded;
use super::replication::{HISTORY, follow_primary, greet, rig_with as replicating};
use super::snapshot_loading::snapshot;
use super::{Rig, wire};
use dovetail_base::Micros;
use dovetail_seam::host::{AllocatorHost, ConfigHost, ForkHost, LogHost, NetworkHost, ProcessHost};
use dovetail_seam::log_event::LogEvent;
use dovetail_seam::machine::Machine as _;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

const OK: &str = "+OK\r\n";
const WAITS: &str = "";

/// A host whose lazyfree thread works only when the test says so.
#[derive(Clone, Default)]
struct Thread(Rc<RefCell<VecDeque<Box<dyn Send>>>>);

impl Thread {
    fn install(rig: &mut Rig) -> Self {
        let thread = Self::default();
        rig.engine.server.host = Box::new(thread.clone());
        thread
    }

    fn free_next(&self, rig: &mut Rig) {
        drop(self.0.borrow_mut().pop_front().expect("there is garbage"));
        rig.end_iteration();
    }
}

impl AllocatorHost for Thread {
    fn has_lazy_free(&self) -> bool {
        true
    }

    fn lazy_free(&mut self, garbage: Box<dyn Send>) {
        self.0.borrow_mut().push_back(garbage);
    }

    fn lazy_free_pending(&self) -> usize {
        self.0.borrow().len()
    }
}

impl LogHost for Thread {
    fn log(&mut self, _event: LogEvent, _line: &str) {}
}

impl ProcessHost for Thread {}

impl ForkHost for Thread {}

impl NetworkHost for Thread {}

impl ConfigHost for Thread {}

/// Adds more keys than the event loop frees itself.
fn fill(rig: &mut Rig, client: usize) {
    let pairs: String = (0..1000).map(|nth| format!(" key:{nth} value")).collect();
    rig.run(client, &[&format!("MSET{pairs}")]);
}

fn rig() -> (Rig, [usize; 2], Thread) {
    let mut rig = Rig::new();
    let thread = Thread::install(&mut rig);
    let clients = [rig.connect(), rig.connect()];
    fill(&mut rig, clients[0]);
    (rig, clients, thread)
}

#[test]
fn a_flush_holds_only_its_own_client_until_the_thread_has_freed_the_keys() {
    for flush in ["FLUSHALL", "FLUSHALL SYNC", "FLUSHDB", "FLUSHDB SYNC"] {
        let (mut rig, [one, two], thread) = rig();
        rig.engine.set_recording(true);

        assert_eq!(rig.run(one, &[flush, "GET k"]), WAITS);
        assert_eq!(rig.engine.server.keyspace.pending_free(), 0);
        assert!(rig.engine.next_step_due() > rig.now().monotonic, "it polls");
        assert_eq!(rig.run(two, &["DBSIZE", "SET k v"]), ":0\r\n+OK\r\n");
        assert_eq!(rig.received(one), WAITS);

        thread.free_next(&mut rig);
        assert_eq!(rig.received(one), "+OK\r\n$1\r\nv\r\n");
        assert_eq!(recorded(&mut rig), ["SELECT 0", flush, "SET k v"]);
    }
}

#[test]
fn a_flush_does_not_wait_for_later_garbage() {
    let (mut rig, [one, two], thread) = rig();
    assert_eq!(rig.run(one, &["FLUSHALL"]), WAITS);
    fill(&mut rig, two);
    assert_eq!(rig.run(two, &["FLUSHALL ASYNC"]), OK);
    assert_eq!(thread.lazy_free_pending(), 2);

    thread.free_next(&mut rig);
    assert_eq!(rig.received(one), OK);

    // It does wait for earlier garbage, although it removes nothing itself.
    assert_eq!(rig.run(one, &["FLUSHALL"]), WAITS);
    thread.free_next(&mut rig);
    assert_eq!(rig.received(one), OK);
}

#[test]
fn few_keys_are_freed_at_once_unless_their_values_are_large() {
    let (mut rig, [one, _], thread) = rig();
    assert_eq!(
        rig.run(one, &["SELECT 1", "SET k v", "FLUSHDB"]),
        OK.repeat(3)
    );

    rig.run(one, &["SETRANGE long 8000000 x"]);
    assert_eq!(rig.run(one, &["FLUSHDB"]), WAITS);
    thread.free_next(&mut rig);
    assert_eq!(rig.received(one), OK);
}

/// Runs `calls` 200 times in a script. Returns how many objects wait to be freed at its end.
fn pending_after_script(rig: &mut Rig, client: usize, calls: &str) -> usize {
    let script = format!("for n = 1, 200 do {calls} end return redis.call('INFO', 'memory')");
    let info = rig.run(client, &[&format!("EVAL \"{script}\" 0")]);
    let pending = info
        .lines()
        .find_map(|line| line.strip_prefix("lazyfree_pending_objects:"));
    pending.expect("INFO has the field").parse().unwrap()
}

/// Adds a sorted set with members of 1 KB.
fn add_ranking(rig: &mut Rig, client: usize, key: &str, members: usize) {
    let add = format!("redis.call('ZADD', '{key}', n, string.rep('m', 1000) .. n)");
    rig.run(
        client,
        &[&format!("EVAL \"for n = 1, {members} do {add} end\" 0")],
    );
}

#[test]
fn whoever_makes_garbage_faster_than_it_is_freed_frees_it_at_once() {
    for calls in [
        "redis.call('COPY', 'ranking', 'copy', 'REPLACE')",
        "redis.call('COPY', 'ranking', 'copy') redis.call('UNLINK', 'copy')",
        "redis.call('COPY', 'ranking', 'copy') redis.call('PEXPIRE', 'copy', -1)",
        "redis.call('COPY', 'ranking', 'one') redis.call('COPY', 'ranking', 'two') redis.call('DEL', 'one', 'two')",
        "redis.call('SELECT', 0) redis.call('COPY', 'ranking', 'copy', 'DB', 1) \
         redis.call('SELECT', 1) redis.call('FLUSHDB', 'ASYNC')",
    ] {
        let (mut rig, [one, _], _thread) = rig();
        add_ranking(&mut rig, one, "ranking", 300);

        // 8 MB are fewer than 30 copies.
        let pending = pending_after_script(&mut rig, one, calls);
        assert!((1..30).contains(&pending), "{pending} after {calls}");
    }
}

#[test]
fn a_huge_value_is_left_to_the_thread_although_the_queue_is_full() {
    let (mut rig, [one, _], thread) = rig();
    add_ranking(&mut rig, one, "ranking", 300);
    add_ranking(&mut rig, one, "huge", 10_000);

    let calls = "redis.call('COPY', 'ranking', 'copy', 'REPLACE') if n == 200 then redis.call('UNLINK', 'huge') end";
    pending_after_script(&mut rig, one, calls);
    rig.end_iteration();
    assert_eq!(thread.lazy_free_pending(), 1);
}

#[test]
fn huge_values_are_left_to_the_thread_whatever_was_deleted_before() {
    let mass_deletion = "for n = 1, 100 do redis.call('COPY', 'ranking', n) end \
         for n = 1, 100 do redis.call('UNLINK', n) end redis.call('SET', 'x', 1)";
    let churn = "for n = 1, 4 do redis.call('COPY', 'one', 'copy') redis.call('DEL', 'copy') end";
    for (earlier, ends_iteration) in [(mass_deletion, false), (churn, true)] {
        let (mut rig, [one, _], thread) = rig();
        add_ranking(&mut rig, one, "ranking", 300);
        add_ranking(&mut rig, one, "one", 10_000);
        rig.run(one, &["COPY one two"]);
        let earlier = format!("EVAL \"{earlier}\" 0");

        let mut requests = vec![&*earlier, "UNLINK one two"];
        if ends_iteration {
            rig.run(one, &[requests.remove(0)]);
        }
        let before = thread.lazy_free_pending();
        rig.run(one, &requests);
        assert_eq!(thread.lazy_free_pending(), before + 2, "{earlier}");
    }
}

#[test]
fn a_database_that_was_swapped_out_is_flushed_lazily() {
    let (mut rig, [one, _], thread) = rig();
    rig.run(one, &["SELECT 1", "SET stale 1"]);

    let staging = ["FLUSHDB ASYNC", "SWAPDB 0 1", "FLUSHDB ASYNC"];
    rig.run(one, &staging);
    assert_eq!(thread.lazy_free_pending(), 1);
}

#[test]
fn huge_values_that_are_deleted_or_expire_together_are_all_left_to_the_thread() {
    let deletions = ["UNLINK one key:1 two", "UNLINK three"];
    let expiries = ["PEXPIRE one 10", "PEXPIRE two 10", "PEXPIRE three 10"];
    for requests in [&deletions[..], &expiries] {
        let (mut rig, [one, _], thread) = rig();
        add_ranking(&mut rig, one, "one", 10_000);
        rig.run(one, &["COPY one two", "COPY one three"]);

        rig.run(one, requests);
        rig.advance_ms(1000);
        rig.finish_work();
        assert_eq!(thread.lazy_free_pending(), 3, "{requests:?}");
    }
}

#[test]
fn transactions_and_scripts_free_the_memory_before_they_go_on() {
    for (requests, replies) in [
        (
            &["MULTI", "FLUSHALL", "EXEC"][..],
            "+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n",
        ),
        (&["EVAL \"return redis.call('FLUSHALL')\" 0"], OK),
    ] {
        let (mut rig, [one, _], thread) = rig();
        assert_eq!(rig.run(one, requests), replies);
        assert_eq!(thread.lazy_free_pending(), 0);
        assert_eq!(rig.engine.server.keyspace.pending_free(), 0);
        assert_eq!(rig.engine.server.keyspace.stats.lazily_freed, 0);
    }
}

#[test]
fn a_replica_leaves_the_flush_of_its_primary_to_the_thread() {
    let (mut rig, one) = replicating(&[(b"replica-read-only", b"no")]);
    let primary = follow_primary(&mut rig, one);
    let thread = Thread::install(&mut rig);
    fill(&mut rig, one);

    rig.send(primary, &wire(&[b"FLUSHALL"]));
    rig.send(primary, &wire(&[b"SET", b"k", b"v"]));
    rig.end_iteration();
    rig.end_iteration();

    assert_eq!(rig.run(one, &["DBSIZE"]), ":1\r\n");
    assert_eq!(thread.lazy_free_pending(), 1);
}

#[test]
fn a_resync_goes_on_at_once_if_the_thread_finishes_just_before_the_wait() {
    let (mut rig, client) = replicating(&[(b"repl-diskless-load", b"flushdb")]);
    fill(&mut rig, client);
    rig.run(client, &["REPLICAOF 127.0.0.1 7000"]);
    let (primary, _) = greet(&mut rig);
    let thread = Thread::install(&mut rig);

    let bytes = snapshot(&["SET a 1"]);
    let header = format!("+FULLRESYNC {HISTORY} 1000\r\n${}\r\n", bytes.len());
    rig.send(primary, &[header.as_bytes(), &bytes].concat());
    rig.end_iteration();
    rig.end_iteration();
    assert_eq!(thread.lazy_free_pending(), 1);

    thread.0.borrow_mut().clear();
    assert_eq!(rig.engine.wait_timeout(rig.now()), Some(Micros(0)));
}

#[test]
fn a_flush_is_answered_in_spite_of_client_unblock_and_a_half_close() {
    let (mut rig, [one, two], thread) = rig();
    let id = rig.run(one, &["CLIENT ID"]);
    rig.run(one, &["FLUSHALL"]);

    let unblock = format!("CLIENT UNBLOCK {}", id.trim().trim_start_matches(':'));
    assert_eq!(rig.run(two, &[&unblock]), ":0\r\n");
    rig.finish(one);

    thread.free_next(&mut rig);
    assert_eq!(rig.received(one), OK);
    assert!(rig.is_closed(one));
}

#[test]
fn requests_behind_a_flush_run_although_their_client_is_gone() {
    let (mut rig, [one, two], thread) = rig();
    rig.run(one, &["FLUSHALL", "SET k v"]);
    rig.closed(one);

    thread.free_next(&mut rig);
    assert_eq!(rig.run(two, &["DBSIZE"]), ":1\r\n");
    assert_eq!(rig.engine.server.clients.blocked(), 0);
}

#[test]
fn a_role_change_ends_the_wait_of_a_flush() {
    let (mut rig, [one, two], _thread) = rig();
    rig.run(one, &["FLUSHALL"]);
    assert_eq!(rig.run(two, &["REPLICAOF 127.0.0.1 7000"]), OK);
    assert_eq!(rig.received(one), OK);
}

#[test]
fn a_flush_that_no_replica_acknowledges_gets_one_error() {
    let (mut rig, client) = rig_without_acknowledgements();
    let thread = Thread::install(&mut rig);
    fill(&mut rig, client);
    rig.advance_ms(100_000);
    assert_eq!(rig.received(client), REFUSED);

    rig.run(client, &["FLUSHALL"]);
    rig.advance_ms(100_000);
    assert_eq!(rig.received(client), WAITS);

    thread.free_next(&mut rig);
    rig.advance_ms(100_000);
    assert_eq!(rig.received(client), REFUSED);
}

//! Eviction, with a host that reports any amount of used memory, and with simple policies.

use super::propagation::recorded;
use super::*;
use dovetail_base::DbIndex;
use dovetail_config::{CommandMemory, MemoryOrPercent};
use dovetail_dataset::keyspace::Evicted;
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory, Touch, Victim,
};
use dovetail_seam::host::{
    AllocatorHost, ConfigHost, ForkHost, LogHost, NetworkHost, ProcessHost, ProcessStats,
};
use dovetail_seam::log_event::LogEvent;
use dovetail_seam::parameters::Parameter;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

pub(super) const OOM: &str = "-OOM command not allowed when used memory > 'maxmemory'.\r\n";
/// `maxmemory` in these tests, in bytes.
pub(super) const LIMIT: u64 = 100_000_000;
/// An excess that is larger than the tolerance, in bytes.
pub(super) const FAR: u64 = 50_000_000;

/// A host that reports `held` bytes of used memory and keeps its log lines.
#[derive(Clone, Default)]
pub(super) struct MemoryHost {
    pub(super) held: Rc<Cell<u64>>,
    /// The memory of the process; 0 if that is not known.
    pub(super) available: u64,
    pub(super) lines: Rc<RefCell<Vec<String>>>,
}

impl LogHost for MemoryHost {
    fn log(&mut self, _event: LogEvent, line: &str) {
        self.lines.borrow_mut().push(line.to_owned());
    }
}

impl ProcessHost for MemoryHost {
    fn process_stats(&mut self) -> ProcessStats {
        ProcessStats {
            used_memory: self.held.get(),
            available_memory: self.available,
            ..ProcessStats::default()
        }
    }
}

impl AllocatorHost for MemoryHost {
    fn used_memory(&mut self) -> u64 {
        self.held.get()
    }

    fn counts_memory(&self) -> bool {
        true
    }
}

impl ForkHost for MemoryHost {}

impl NetworkHost for MemoryHost {}

impl ConfigHost for MemoryHost {}

/// Evicts random keys.
struct EvictRandom;

impl EvictionPolicy for EvictRandom {
    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        *steps = steps.saturating_sub(1);
        let drawn = keys.sample();
        drawn.map_or(Pick::Nothing, |Candidate { key, .. }| {
            Pick::Victim(Victim { key, rank: 0 })
        })
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory::default()
    }
}

/// Evicts the oldest keys first.
#[derive(Default)]
struct Queue(VecDeque<Locator>);

impl EvictionPolicy for Queue {
    fn enter(&mut self, resident: Candidate) -> u16 {
        self.0.push_back(resident.key);
        1
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while *steps > 0 {
            *steps -= 1;
            let Some(key) = self.0.pop_front() else {
                return Pick::Nothing;
            };
            if keys.find(key).is_some() {
                return Pick::Victim(Victim { key, rank: 0 });
            }
        }
        Pick::OutOfSteps
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        let all = self.0.len().min(*steps as usize);
        for key in self.0.drain(..all).collect::<Vec<_>>() {
            *steps -= 1;
            if keys.find(key).is_some() {
                self.0.push_back(key);
            }
        }
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory {
            residents: self.0.len(),
            ..PolicyMemory::default()
        }
    }
}

/// Only lets `backend-parameters` have a valid value.
const MARK: Parameter = Parameter::integer("mark", 1, 1..=9, "");

const ROW: PolicyEntry = PolicyEntry::new("random", |_| Box::new(EvictRandom));

pub(super) static ROWS: [PolicyEntry; 4] = [
    ROW,
    PolicyEntry::new("sieve", |_| Box::<Queue>::default())
        .enters()
        .with_parameters(&[MARK]),
    PolicyEntry::new("lfu", ROW.open).touch(Touch::Frequency),
    PolicyEntry::new("hyperbolic", ROW.open).touch(Touch::Age),
];

/// An engine with this policy, one client, and its host.
pub(super) fn rig(policy: &str) -> (Rig, usize, MemoryHost) {
    let scale = MemoryHost::default();
    let mut parts = parts_with(&[(b"maxmemory-policy", policy.as_bytes())]);
    parts.host = Box::new(scale.clone());
    parts.policies = &ROWS;
    let mut rig = Rig::with(parts);
    let conn = rig.connect();
    (rig, conn, scale)
}

impl Rig {
    pub(super) fn limit(&mut self, conn: usize, bytes: u64) {
        let request = format!("CONFIG SET maxmemory {bytes}");
        assert_eq!(self.run(conn, &[&request]), "+OK\r\n");
    }

    fn all_keys(&self) -> usize {
        let keyspace = &self.engine.server.keyspace;
        keyspace
            .iter()
            .map(dovetail_dataset::keyspace::Db::len)
            .sum()
    }

    fn put(&mut self, conn: usize, count: usize, options: &str) {
        let value = "v".repeat(100);
        let requests = (0..count).map(|n| format!("SET k{n} {value} {options}"));
        self.run_many(conn, requests, "+OK\r\n");
    }

    /// Makes the selected database, which is empty, keep even its first records in chunks. Evicting them then shows as
    /// idle memory, whereas [`MemoryHost`] does not notice what is freed on the heap.
    pub(super) fn outgrow_heap(&mut self, conn: usize) {
        self.put(conn, 100, "");
        self.run_many(conn, (0..100).map(|n| format!("DEL k{n}")), ":1\r\n");
    }

    /// Lets the host report memory that is `over` bytes above the limit.
    pub(super) fn set_excess(&mut self, scale: &MemoryHost, over: u64) {
        scale.held.set(0);
        let idle = self.engine.server.keyspace.idle_memory();
        scale.held.set(LIMIT + idle + self.transient() + over);
    }

    /// Bytes that do not count towards `maxmemory`.
    pub(super) fn transient(&mut self) -> u64 {
        self.engine.server.ctx().transient_memory()
    }
}

#[test]
fn noeviction_refuses_only_commands_that_take_memory() {
    let (mut rig, conn, scale) = rig("noeviction");
    rig.put(conn, 3, "");
    rig.limit(conn, LIMIT);
    rig.set_excess(&scale, FAR);
    for request in [
        "SET a 1",
        "APPEND k0 x",
        "LPUSH l a",
        "INCR n",
        "COPY k0 k9",
    ] {
        assert_eq!(rig.run(conn, &[request]), OOM, "{request}");
    }
    assert_eq!(rig.run(conn, &["STRLEN k0"]), ":100\r\n");
    assert_eq!(rig.run(conn, &["EXPIRE k0 100"]), ":1\r\n");
    assert_eq!(rig.run(conn, &["DEL k1"]), ":1\r\n");
    assert_eq!(
        rig.run(conn, &["MULTI", "STRLEN k0", "DEL k0", "EXEC"]),
        "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:100\r\n:1\r\n"
    );
    assert_eq!(
        rig.run(conn, &["MULTI", "SET a 1", "DISCARD"]),
        format!("+OK\r\n{OOM}+OK\r\n")
    );
    assert!(!rig.must_continue(), "there is nothing to be done");
    assert_eq!(rig.all_keys(), 1);
    rig.limit(conn, 0);
    assert_eq!(rig.run(conn, &["SET a 1"]), "+OK\r\n");
}

#[test]
fn slow_eviction_is_reported_to_the_latency_monitor() {
    let (mut rig, conn, scale) = rig("allkeys-random");
    rig.engine.server.clock_ns = expiry::ticking;
    rig.put(conn, 3, "");
    rig.limit(conn, LIMIT);
    rig.run(conn, &["CONFIG SET latency-monitor-threshold 1"]);
    rig.set_excess(&scale, FAR);
    rig.run(conn, &["SET a 1"]);
    let latest = rig.run(conn, &["LATENCY LATEST"]);
    assert!(latest.contains("eviction-cycle"), "{latest}");
}

#[test]
fn eviction_is_not_charged_to_the_command_that_waits_for_it() {
    let (mut rig, conn, scale) = rig("allkeys-random");
    rig.engine.server.clock_ns = expiry::ticking;
    rig.put(conn, 3, "");
    rig.limit(conn, LIMIT);
    rig.run(conn, &["CONFIG SET latency-monitor-threshold 1"]);
    rig.run(conn, &["CONFIG RESETSTAT"]);
    rig.set_excess(&scale, FAR);
    // PUBLISH makes room like a write, but runs even if there is none.
    rig.run(conn, &["PUBLISH channel message"]);

    // Each read of this clock adds a millisecond.
    let stats = rig.run(conn, &["INFO commandstats"]);
    assert!(
        stats.contains("cmdstat_publish:calls=1,usec=1000,"),
        "{stats}"
    );
}

#[test]
fn a_long_result_is_stored_even_if_it_took_the_last_memory() {
    let (mut rig, conn, scale) = rig("noeviction");
    rig.limit(conn, LIMIT);
    rig.engine.server.clock_ns = expiry::ticking;
    rig.run(conn, &["SETBIT a 8800000 1"]);
    assert_eq!(rig.run(conn, &["BITOP NOT d a"]), "");
    rig.set_excess(&scale, FAR);
    while rig.engine.is_busy() {
        rig.end_iteration();
    }
    assert_eq!(rig.received(conn), ":1100001\r\n");
    assert_eq!(rig.run(conn, &["BITOP NOT d a"]), OOM);
}

#[test]
fn exec_is_refused_if_a_queued_command_takes_memory() {
    let (mut rig, conn, scale) = rig("noeviction");
    rig.run(conn, &["SET k v", "MULTI", "SET a 1"]);
    let other = rig.connect();
    rig.limit(other, LIMIT);
    rig.run(conn, &["DISCARD", "MULTI", "GET k", "DEL k"]);
    rig.set_excess(&scale, FAR);
    assert_eq!(rig.run(conn, &["EXEC"]), "*2\r\n$1\r\nv\r\n:1\r\n");
    scale.held.set(0);
    rig.run(conn, &["MULTI", "SET a 1"]);
    rig.set_excess(&scale, FAR);
    let refusal = OOM.trim_start_matches('-');
    assert_eq!(
        rig.run(conn, &["EXEC"]),
        format!("-EXECABORT Transaction discarded because of: {refusal}")
    );
    assert_eq!(rig.all_keys(), 0);
}

#[test]
fn a_sentinel_can_change_the_role_of_a_full_server() {
    let (mut rig, conn, scale) = rig("noeviction");
    rig.set_excess(&scale, FAR);
    let changes = ["MULTI", "SLAVEOF NO ONE", "CLIENT KILL TYPE normal", "EXEC"];
    assert_eq!(
        rig.run(conn, &changes),
        "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n:0\r\n"
    );
}

#[test]
fn a_transaction_queues_no_more_writes_than_there_is_room_for() {
    let (mut rig, conn, scale) = rig("noeviction");
    rig.limit(conn, LIMIT);
    rig.run(conn, &["MULTI"]);

    let write = format!("SET k {}", "x".repeat(60_000));
    for reply in ["+QUEUED\r\n", "+QUEUED\r\n", OOM] {
        rig.set_excess(&scale, 0);
        scale.held.set(scale.held.get() - 100_000);
        assert_eq!(rig.run(conn, &[&write]), reply);
    }
    assert!(rig.run(conn, &["EXEC"]).starts_with("-EXECABORT "));

    rig.set_excess(&scale, FAR);
    assert_eq!(
        rig.run(conn, &["MULTI", "SET k v"]),
        format!("+OK\r\n{OOM}")
    );
}

#[test]
fn small_queued_writes_count_for_little_more_than_their_arguments() {
    let (mut rig, conn, scale) = rig("noeviction");
    rig.limit(conn, LIMIT);
    rig.run(conn, &["MULTI"]);
    for _ in 0..100 {
        rig.set_excess(&scale, 0);
        scale.held.set(scale.held.get() - 4_000);
        assert_eq!(rig.run(conn, &["SET k v"]), "+QUEUED\r\n");
    }
}

#[test]
fn an_evicted_key_is_recorded_before_the_command_and_announced() {
    let (mut rig, conn, scale) = rig("allkeys-sieve");
    rig.outgrow_heap(conn);
    rig.run(conn, &["CONFIG SET notify-keyspace-events Ee"]);
    let ear = rig.connect();
    rig.run(ear, &["SUBSCRIBE __keyevent@0__:evicted"]);
    // With the limit first, the policy learns of the keys in the order of their creation, not of their hashes.
    rig.limit(conn, LIMIT);
    rig.put(conn, 3, "");
    while rig.must_continue() {
        rig.end_iteration();
    }
    rig.engine.set_recording(true);
    rig.engine.propagation().clear();
    rig.set_excess(&scale, 50);
    assert_eq!(rig.run(conn, &["SET new 1"]), "+OK\r\n");
    assert_eq!(recorded(&mut rig), ["SELECT 0", "DEL k0", "SET new 1"]);
    assert!(rig.received(ear).ends_with("$2\r\nk0\r\n"));
    let info = rig.run(conn, &["INFO stats"]);
    assert!(info.contains("evicted_keys:1\r\n"), "{info}");

    // This comes last, because a failed watch frees memory that the test's host goes on reporting.
    let watcher = rig.connect();
    rig.run(watcher, &["WATCH k1", "MULTI", "PING"]);
    rig.set_excess(&scale, 50);
    assert_eq!(rig.run(conn, &["SET newer 1"]), "+OK\r\n");
    assert_eq!(rig.run(watcher, &["EXEC"]), "*-1\r\n");
}

#[test]
fn volatile_policies_evict_only_keys_with_a_time_to_live() {
    for policy in ["volatile-random", "volatile-sieve"] {
        let (mut rig, conn, scale) = rig(policy);
        rig.outgrow_heap(conn);
        rig.put(conn, 20, "");
        rig.limit(conn, LIMIT);
        rig.set_excess(&scale, 1);
        assert_eq!(
            rig.run(conn, &["SET a 1"]),
            OOM,
            "{policy}: no key may be evicted"
        );
        scale.held.set(0);
        rig.run(
            conn,
            &[
                "SET brief 1 EX 100",
                "EXPIRE k7 100",
                "SET k8 x EX 9",
                "PERSIST k8",
            ],
        );
        rig.set_excess(&scale, 100);
        assert_eq!(rig.run(conn, &["SET a 1"]), "+OK\r\n", "{policy}");
        rig.set_excess(&scale, FAR);
        assert_eq!(rig.run(conn, &["SET b 1"]), OOM, "{policy}");
        assert_eq!(rig.run(conn, &["EXISTS brief k7 k8"]), ":1\r\n");
        assert_eq!(rig.all_keys(), 20, "{policy}");
    }
}

#[test]
fn a_lower_maxmemory_is_reached_in_slices() {
    let (mut rig, conn, scale) = rig("allkeys-random");
    rig.put(conn, 5000, "");
    rig.set_excess(&scale, 400_000);
    rig.limit(conn, LIMIT);
    let warned =
        |scale: &MemoryHost, text: &str| scale.lines.borrow().iter().any(|l| l.contains(text));
    assert!(warned(&scale, "is smaller than the current memory usage"));
    let mut iterations = 0;
    let mut most = 0;
    while rig.must_continue() {
        let before = rig.all_keys();
        rig.advance_ms(1);
        most = most.max(before - rig.all_keys());
        iterations += 1;
        assert!(iterations < 1000, "it comes to rest");
    }
    let gone = 5000 - rig.all_keys();
    assert!((2000..4500).contains(&gone), "{gone} keys are gone");
    assert!(
        iterations > 5 && most < 600,
        "{iterations} turns, {most} in one"
    );
    let info = rig.run(conn, &["INFO stats"]);
    assert!(info.contains("current_eviction_exceeded_time:0\r\n"));
    assert!(!info.contains("total_eviction_exceeded_time:0\r\n"));
    rig.limit(conn, 1000);
    assert!(warned(&scale, "less than 1MB"));
}

#[test]
fn tenacity_limits_the_keys_that_one_command_evicts() {
    let mut gone = Vec::new();
    for tenacity in [0, 10, 100] {
        let (mut rig, conn, scale) = rig("allkeys-random");
        rig.run(
            conn,
            &[&format!(
                "CONFIG SET maxmemory-eviction-tenacity {tenacity}"
            )],
        );
        rig.put(conn, 3000, "");
        rig.limit(conn, LIMIT);
        rig.set_excess(&scale, 200_000);
        rig.send(conn, b"SET a 1\r\n");
        gone.push(3001 - rig.all_keys());
        rig.end_iteration();
        assert_eq!(rig.received(conn), "+OK\r\n", "the command itself runs");
    }
    assert!(gone[0] < 20, "{gone:?}");
    assert!((100..1000).contains(&gone[1]), "{gone:?}");
    assert!(gone[2] > 1000, "{gone:?}");
}

#[test]
fn nothing_is_evicted_during_a_pause() {
    let (mut rig, conn, scale) = rig("allkeys-random");
    rig.outgrow_heap(conn);
    rig.put(conn, 100, "");
    rig.limit(conn, LIMIT);
    rig.set_excess(&scale, 5000);
    let other = rig.connect();
    rig.run(other, &["CLIENT PAUSE 10000 WRITE"]);
    assert_eq!(rig.run(conn, &["SET a 1"]), "", "it waits");
    rig.advance_ms(200);
    assert!(!rig.must_continue());
    assert_eq!(rig.all_keys(), 100);
    rig.run(other, &["CLIENT UNPAUSE"]);
    rig.advance_ms(1);
    assert_eq!(rig.received(conn), "+OK\r\n");
    assert!(rig.all_keys() < 90);
}

#[test]
fn a_new_policy_is_told_about_existing_keys_in_slices() {
    let (mut rig, conn, scale) = rig("allkeys-random");
    rig.put(conn, 5000, "");
    rig.limit(conn, LIMIT);
    rig.run(conn, &["CONFIG SET maxmemory-policy allkeys-sieve"]);
    let mut iterations = 0;
    while rig.must_continue() {
        rig.end_iteration();
        iterations += 1;
        assert!(iterations < 100, "it comes to rest");
    }
    assert!(iterations > 3, "{iterations}");
    // The policy knows all keys: otherwise some would be left.
    rig.set_excess(&scale, FAR);
    assert_eq!(rig.run(conn, &["SET last 1"]), OOM);
    assert_eq!(rig.all_keys(), 0);
    let refused = rig.run(conn, &["CONFIG SET maxmemory-policy allkeys-s3fifo"]);
    assert!(
        refused.contains(
            "must be one of the following: volatile-lfu, volatile-random, volatile-sieve,"
        ),
        "{refused}"
    );
    let policy = rig.run(conn, &["CONFIG GET maxmemory-policy"]);
    assert!(policy.contains("allkeys-sieve"));
}

/// An engine far below its limit whose policy is told about new keys; one client; and a function that
/// returns how many keys the policy knows.
fn rig_with_known_keys() -> (Rig, usize, impl Fn(&Rig) -> usize) {
    let (mut rig, conn, _scale) = rig("allkeys-sieve");
    rig.limit(conn, LIMIT);
    let known = |rig: &Rig| rig.engine.server.keyspace.policy_memory().residents;
    (rig, conn, known)
}

#[test]
fn a_policy_forgets_deleted_keys_without_new_ones() {
    let (mut rig, conn, known) = rig_with_known_keys();
    rig.put(conn, 3000, "");
    let all: Vec<String> = (0..3000).map(|n| format!("k{n}")).collect();
    rig.run(conn, &[&format!("DEL {}", all.join(" "))]);
    assert!(known(&rig) > 2000);
    for _ in 0..100 {
        rig.advance_ms(100);
    }
    assert_eq!(known(&rig), 0);
}

#[test]
fn a_policy_is_told_in_slices_about_keys_that_a_script_creates() {
    let (mut rig, conn, known) = rig_with_known_keys();
    let script = b"for n = 1, 5000 do redis.call('set', 'k' .. n, n) end";
    rig.send(conn, &wire(&[b"EVAL", script, b"0"]));
    let mut iterations = 0;
    let mut before = 0;
    loop {
        rig.end_iteration();
        let now = known(&rig);
        assert!(now - before <= 1000, "{} in an iteration", now - before);
        before = now;
        iterations += 1;
        assert!(iterations < 100, "it comes to rest");
        if !rig.must_continue() {
            break;
        }
    }
    assert_eq!((known(&rig), rig.all_keys()), (5000, 5000));
}

#[test]
fn a_policy_keeps_up_with_many_new_keys_in_one_iteration() {
    let (mut rig, conn, known) = rig_with_known_keys();
    let requests: Vec<String> = (0..5000).map(|n| format!("SET k{n} v\r\n")).collect();
    rig.send(conn, requests.concat().as_bytes());
    assert_eq!(rig.all_keys(), 5000);
    assert!(known(&rig) > 4000, "{} are known", known(&rig));
}

#[test]
fn a_slow_policy_in_one_database_does_not_stop_eviction_in_others() {
    let (mut rig, conn, _) = rig_with_known_keys();
    rig.put(conn, 1000, "");
    let gone: Vec<String> = (1..1000).map(|n| format!("k{n}")).collect();
    rig.run(conn, &[&format!("DEL k0 {}", gone.join(" ")), "SET k0 v"]);
    rig.run(conn, &["SELECT 1", "SET other v"]);
    rig.end_iteration();
    let keyspace = &mut rig.engine.server.keyspace;
    let first = [keyspace.evict(&mut 10), keyspace.evict(&mut 10)];
    assert!(first.contains(&Evicted::Key(DbIndex(1))), "{first:?}");
}

#[test]
fn equal_keys_are_evicted_evenly_from_all_databases() {
    let (mut rig, conn, _scale) = rig("allkeys-random");
    rig.put(conn, 100, "");
    rig.run(conn, &["SELECT 3"]);
    rig.put(conn, 100, "");
    rig.limit(conn, LIMIT);
    rig.end_iteration();
    let keyspace = &mut rig.engine.server.keyspace;
    for _ in 0..100 {
        assert!(matches!(keyspace.evict(&mut 64), Evicted::Key(_)));
    }
    for index in [0, 3] {
        let left = keyspace.db(DbIndex(index)).len();
        assert!((40..=60).contains(&left), "{left} keys are left");
    }
}

#[test]
fn a_script_is_refused_memory_only_if_there_was_none_when_it_began() {
    let (mut rig, conn, scale) = rig("noeviction");
    rig.run(conn, &["SET k v"]);
    rig.limit(conn, LIMIT);
    rig.set_excess(&scale, FAR);
    let run = |rig: &mut Rig, script: &str| {
        rig.send(conn, &wire(&[b"EVAL", script.as_bytes(), b"0"]));
        rig.end_iteration();
        rig.received(conn)
    };
    let refused = run(&mut rig, "return redis.call('set', 'a', '1')");
    assert!(refused.starts_with(OOM.trim_end()), "{refused}");
    assert_eq!(
        run(&mut rig, "return redis.call('get', 'k')"),
        "$1\r\nv\r\n"
    );
    let written = "redis.call('del', 'k') return redis.call('set', 'a', '1')";
    assert_eq!(
        run(&mut rig, written),
        "+OK\r\n",
        "a script that has written may finish"
    );
}

#[test]
fn the_commands_of_a_script_share_the_spare_memory() {
    let script = b"redis.call('del', 'k') return redis.call('setrange', 'k', 12000000, 'x')";
    for (excess, expected) in [(1_000_000, ":12000001"), (FAR, "-OOM the command")] {
        let mut options = EngineOptions::bare(FAMILIES, 1);
        options.config.limits.command_max_memory = CommandMemory(MemoryOrPercent::Auto(FAR));
        let host = MemoryHost::default();
        options.host = Box::new(host.clone());
        let mut rig = Rig::with(options);
        let conn = rig.connect();
        rig.run(conn, &["SET k v"]);
        rig.limit(conn, LIMIT);

        host.held.set(LIMIT + excess);
        rig.send(conn, &wire(&[b"EVAL", script, b"0"]));
        rig.end_iteration();
        let reply = rig.received(conn);
        assert!(reply.starts_with(expected), "{reply}");
    }
}

#[test]
fn object_freq_is_shown_and_restored() {
    let (mut rig, conn, _scale) = rig("allkeys-lfu");
    rig.run(conn, &["SET k v", "SET fresh v"]);
    assert_eq!(rig.run(conn, &["OBJECT FREQ fresh"]), ":5\r\n");
    let no_idle = rig.run(conn, &["OBJECT IDLETIME k"]);
    assert!(no_idle.contains("An LFU maxmemory policy is selected"));
    rig.send(conn, b"DUMP k\r\n");
    rig.end_iteration();
    let dumped = std::mem::take(&mut rig.peers[conn].received);
    let start = dumped.windows(2).position(|two| two == b"\r\n").unwrap() + 2;
    let payload = &dumped[start..dumped.len() - 2];
    rig.send(
        conn,
        &wire(&[b"RESTORE", b"copy", b"0", payload, b"FREQ", b"200"]),
    );
    rig.end_iteration();
    assert_eq!(rig.received(conn), "+OK\r\n");
    assert_eq!(rig.run(conn, &["OBJECT FREQ copy"]), ":200\r\n");
    // The frequency falls by one for each minute without an access.
    rig.advance_ms(60_000 * 10);
    assert_eq!(rig.run(conn, &["OBJECT FREQ copy"]), ":190\r\n");
    assert_eq!(rig.run(conn, &["OBJECT FREQ fresh"]), ":0\r\n");
}

#[test]
fn object_idletime_works_where_the_policy_tracks_it() {
    let (mut rig, conn, _scale) = rig("allkeys-hyperbolic");
    rig.run(conn, &["SET k v"]);
    rig.advance_ms(60_000);
    assert_eq!(rig.run(conn, &["OBJECT IDLETIME k"]), ":60\r\n");
    rig.limit(conn, LIMIT);
    rig.run(conn, &["GET k"]);
    let reply = rig.run(conn, &["OBJECT IDLETIME k"]);
    assert!(reply.starts_with("-ERR A hyperbolic maxmemory policy is selected, idle time not"));
    assert_eq!(rig.run(conn, &["OBJECT IDLETIME missing"]), "$-1\r\n");
    rig.run(
        conn,
        &["CONFIG SET maxmemory-policy allkeys-sieve", "GET k"],
    );
    rig.advance_ms(5000);
    assert_eq!(rig.run(conn, &["OBJECT IDLETIME k"]), ":5\r\n");
}

#[test]
fn access_frequencies_survive_config_changes_and_flushall() {
    let (mut rig, conn, scale) = rig("volatile-lfu");
    rig.run(conn, &["SET before v"]);
    rig.end_iteration();
    rig.run(conn, &["FLUSHALL"]);
    rig.outgrow_heap(conn);
    rig.limit(conn, LIMIT);
    rig.run(
        conn,
        &[
            "CONFIG SET lfu-log-factor 0",
            "SET k v",
            &format!("SET brief {} EX 100", "v".repeat(100)),
        ],
    );
    for _ in 0..20 {
        rig.run(conn, &["GET k"]);
    }
    assert_eq!(rig.run(conn, &["OBJECT FREQ k"]), ":25\r\n");
    rig.set_excess(&scale, 50);
    assert_eq!(rig.run(conn, &["SET a 1", "EXISTS brief"]), "+OK\r\n:0\r\n");
    assert_eq!(
        rig.run(conn, &["OBJECT FREQ k"]),
        ":25\r\n",
        "another key was evicted"
    );
    for setting in [
        "maxmemory-samples 7",
        "lfu-decay-time 3",
        "maxmemory-policy allkeys-lfu",
    ] {
        rig.run(conn, &[&format!("CONFIG SET {setting}")]);
        rig.end_iteration();
        assert_eq!(rig.run(conn, &["OBJECT FREQ k"]), ":25\r\n", "{setting}");
    }
    scale.held.set(0);
    rig.run(conn, &["CONFIG SET maxmemory-policy allkeys-random"]);
    rig.end_iteration();
    rig.run(conn, &["CONFIG SET maxmemory-policy allkeys-lfu"]);
    rig.end_iteration();
    assert_eq!(
        rig.run(conn, &["OBJECT FREQ k"]),
        ":5\r\n",
        "they were given up"
    );
}

#[test]
fn a_replica_evicts_only_without_replica_ignore_maxmemory() {
    let (mut rig, conn, scale) = rig("allkeys-random");
    rig.put(conn, 50, "");
    rig.limit(conn, LIMIT);
    rig.run(conn, &["REPLICAOF 127.0.0.1 7000"]);
    rig.set_excess(&scale, FAR);
    for _ in 0..50 {
        rig.advance_ms(100);
    }
    assert_eq!(rig.all_keys(), 50);
    rig.run(conn, &["CONFIG SET replica-ignore-maxmemory no"]);
    for _ in 0..50 {
        rig.advance_ms(100);
    }
    assert!(rig.all_keys() < 50);
}

#[test]
fn a_pipeline_does_not_multiply_the_eviction_steps_of_a_command() {
    let (mut rig, conn, scale) = rig("allkeys-random");
    rig.put(conn, 3000, "");
    rig.set_excess(&scale, FAR);
    rig.limit(conn, LIMIT);

    let before = rig.all_keys();
    assert_eq!(rig.run(conn, &["SET a 1"; 20]), "+OK\r\n".repeat(20));
    let evicted = before - rig.all_keys();
    assert!((500..1500).contains(&evicted), "{evicted}");
}

//! Single claims about tiering: who waits, what is read and written, and what happens at the limits.

use super::node::{Disks, Node};
use super::run::TIERED_POLICIES;
use dovetail_base::{ConnId, Micros};
use dovetail_seam::machine::Machine;
use dovetail_tests::Value;
use dovetail_tests::setup::cases_by_depth;
use dovetail_tests::sim::{BlockFaults, SimBlocks};

/// The length of the values of [`Rig::fill`].
const VALUE_BYTES: usize = 4_000;

/// The value that [`Rig::fill`] gives to the key with this number.
pub(super) fn value(number: usize) -> String {
    format!("{number:08}").repeat(VALUE_BYTES / 8)
}

/// A tiered server with one client.
pub(super) struct Rig {
    pub(super) node: Node,
    pub(super) cold: SimBlocks,
    conn: ConnId,
}

impl Rig {
    /// A server with room for about 60 values.
    pub(super) fn new(lines: &str) -> Self {
        Self::start(Disks::tiered(1), lines, Micros::from_secs(1))
    }

    /// The next server on the same disks, after this one has exited.
    pub(super) fn restarted(mut self, lines: &str) -> Self {
        let node = &mut self.node;
        node.until("the server exits", |node| node.engine.is_finished());
        let disks = node.disks.clone();
        let now = node.now;
        self.node.kill();
        Self::start(disks, lines, now)
    }

    /// The next server on the same disks, after a power failure.
    pub(super) fn after_power_failure(self, lines: &str) -> Self {
        let (disks, now) = (self.node.disks.clone(), self.node.now);
        self.node.kill();
        disks.files.crash_power();
        self.cold.lose_power();
        Self::start(disks, lines, now)
    }

    fn start(disks: Disks, lines: &str, now: Micros) -> Self {
        Self::start_with_seed(disks, lines, now, 1)
    }

    pub(super) fn start_with_seed(disks: Disks, lines: &str, now: Micros, seed: u64) -> Self {
        let mut node = Node::start(&disks, &format!("maxmemory 300kb\n{lines}\n"), seed, now);
        Self {
            conn: node.connect(),
            node,
            cold: disks.cold.expect("the server is tiered"),
        }
    }

    /// A server whose keys `k0` to `k9` are cold, and can only be read from the disk.
    pub(super) fn with_cold_keys(lines: &str) -> Self {
        let mut rig = Self::new(lines);
        rig.fill(0..10);
        rig.spill_all();
        rig
    }

    pub(super) fn ask(&mut self, command: &str) -> Value {
        self.node.ask(self.conn, command)
    }

    /// Sets the keys with these numbers.
    pub(super) fn fill(&mut self, numbers: std::ops::Range<usize>) {
        for number in numbers {
            assert_eq!(self.set(number), Value::ok(), "key {number}");
        }
    }

    pub(super) fn set(&mut self, number: usize) -> Value {
        self.ask(&format!("SET k{number} {}", value(number)))
    }

    /// Sets keys from `k0` on until that fails. Returns their number and the error.
    fn fill_until_refused(&mut self) -> (usize, String) {
        let refused = (0..1_000).find_map(|number| {
            let reply = self.set(number);
            reply.is_error().then(|| (number, reply.text()))
        });
        refused.expect("a write is refused")
    }

    pub(super) fn expect_values(&mut self, numbers: std::ops::Range<usize>) {
        for number in numbers {
            assert!(
                self.ask(&format!("GET k{number}")).text() == value(number),
                "key {number}"
            );
        }
        self.node.engine.check();
    }

    /// Makes all values cold, and waits until they are on the disk.
    pub(super) fn spill_all(&mut self) {
        self.ask("CONFIG SET tiered-spill-all yes");
        self.until("tiered_hot_entries", 0);
        self.ask("CONFIG SET tiered-spill-all no");
        self.until("tiered_pending_stash_bytes", 0);
    }

    /// A number from INFO.
    pub(super) fn metric(&mut self, name: &str) -> u64 {
        self.node.metric(self.conn, name)
    }

    /// Lets time pass until a number from INFO has this value.
    pub(super) fn until(&mut self, name: &str, expected: u64) {
        let has_it = (0..1_000).any(|_| {
            self.pass(Micros::from_millis(20));
            self.metric(name) == expected
        });
        assert!(has_it, "{name} never becomes {expected}");
    }

    pub(super) fn pass(&mut self, span: Micros) {
        let end = self.node.now.plus(span);
        self.node.until("time passes", |node| node.now >= end);
    }

    /// Opens another connection, and lets the server run or postpone these commands.
    pub(super) fn send(&mut self, commands: &[&str]) -> ConnId {
        let conn = self.node.connect();
        self.node.send(conn, commands);
        self.node.tick();
        conn
    }

    /// The replies that `conn` has got after some more time, as texts.
    pub(super) fn replies(&mut self, conn: ConnId) -> Vec<String> {
        self.pass(Micros::from_millis(300));
        let replies = self.node.take_replies(conn).into_iter();
        let text = |it: Value| it.integer().map_or_else(|| it.text(), |it| it.to_string());
        replies.map(text).collect()
    }

    pub(super) fn stall(&self, is_stalled: bool) {
        self.cold
            .stall(if is_stalled { Micros::NEVER } else { Micros(0) });
    }
}

const NONE: [&str; 0] = [];

#[test]
fn a_waiting_client_holds_nobody_up_and_keeps_its_order() {
    let mut rig = Rig::with_cold_keys("");
    rig.stall(true);
    let waits = rig.cold.stats().waits;
    let waiting = rig.send(&["INCR n", "GET k1", "INCR n", "GET k2", "PING"]);
    assert_eq!(rig.replies(waiting), ["1"]);
    assert_eq!(rig.ask("INCR n"), Value::Integer(2));
    rig.stall(false);
    assert_eq!(rig.replies(waiting), [&value(1), "3", &value(2), "PONG"]);
    assert_eq!(rig.cold.stats().waits, waits, "the event loop has waited");
}

#[test]
fn the_reads_of_a_pipeline_overlap_and_clients_share_them() {
    let mut rig = Rig::with_cold_keys("");
    rig.stall(true);
    let first = rig.send(&["GET k1", "GET k2", "MGET k3 k4"]);
    let second = rig.send(&["GET k2"]);
    assert_eq!(rig.metric("tiered_pending_read_cnt"), 4);
    rig.stall(false);
    assert_eq!(rig.replies(first)[..2], [value(1), value(2)]);
    assert_eq!(rig.replies(second), [value(2)]);
    assert_eq!(rig.metric("tiered_total_fetches"), 4);
}

#[test]
fn a_waiting_request_sees_what_others_have_done_meanwhile() {
    for (change, expected) in [
        ("SET k1 new", "new".to_owned()),
        ("DEL k1", String::new()),
        ("PEXPIRE k1 1", String::new()),
        ("FLUSHALL", String::new()),
        ("SWAPDB 0 1", String::new()),
        ("EVAL return(redis.call('RENAME','k2','k1')) 0", value(2)),
    ] {
        let mut rig = Rig::with_cold_keys("maxmemory 10mb");
        rig.stall(true);
        let waiting = rig.send(&["GET k1"]);
        assert!(!rig.ask(change).is_error(), "{change}");
        assert_eq!(rig.replies(waiting), NONE);
        rig.stall(false);
        assert_eq!(rig.replies(waiting), [expected], "{change}");
    }
}

#[test]
fn the_request_of_a_client_that_disconnects_while_it_waits_still_runs() {
    let mut rig = Rig::with_cold_keys("");
    rig.stall(true);
    let gone = rig.send(&["APPEND k1 more"]);
    rig.node.close(gone);
    let next = rig.send(&["GET k2"]);
    rig.stall(false);
    assert_eq!(rig.replies(next), [value(2)]);
    assert_eq!(rig.ask("GET k1").text(), value(1) + "more");
    rig.node.engine.check();
}

#[test]
fn commands_that_need_no_value_read_nothing() {
    let mut rig = Rig::with_cold_keys("");
    let reads = rig.cold.stats().reads;
    rig.stall(true);
    let commands = [
        ("EXISTS k0 k1", "2"),
        ("TYPE k0", "string"),
        ("EXPIRE k0 100", "1"),
        ("TTL k0", "100"),
        ("PERSIST k0", "1"),
        ("TOUCH k0", "1"),
        ("WATCH k0", "OK"),
        ("DEL k1", "1"),
        ("UNLINK k2", "1"),
        ("SET k3 new", "OK"),
        ("SETEX k4 100 new", "OK"),
        ("MSET k5 new k6 new", "OK"),
        ("DBSIZE", "8"),
    ];
    let conn = rig.send(&commands.map(|pair| pair.0));
    assert_eq!(rig.replies(conn), commands.map(|pair| pair.1));
    assert_eq!(rig.metric("tiered_total_fetches"), 0);
    assert_eq!(rig.cold.stats().reads, reads);
    rig.stall(false);
    rig.expect_values(0..1);
}

#[test]
fn a_value_is_written_again_only_after_a_change() {
    let mut rig = Rig::with_cold_keys("");
    rig.expect_values(0..10);
    rig.spill_all();
    assert_eq!(rig.metric("tiered_total_stashes"), 10);
    rig.ask("SETRANGE k0 0 x");
    rig.spill_all();
    assert_eq!(rig.metric("tiered_total_stashes"), 11);
    assert_eq!(rig.ask("GETRANGE k0 0 1"), Value::bulk("x0"));
}

#[test]
fn spilling_and_fetching_are_no_changes() {
    let mut rig = Rig::new("notify-keyspace-events KEA\nappendonly yes");
    rig.fill(0..10);
    let listener = rig.send(&["PSUBSCRIBE *"]);
    let caching = rig.send(&["HELLO 3", "CLIENT TRACKING ON", "GET k1"]);
    let broadcast = rig.send(&["HELLO 3", "CLIENT TRACKING ON BCAST"]);
    let watching = rig.send(&["WATCH k1", "MULTI", "PING"]);
    let conns = [listener, caching, broadcast, watching];
    assert_eq!(conns.map(|conn| rig.replies(conn).len()), [1, 3, 2, 3]);
    let changes = |rig: &mut Rig| {
        let offset = rig.node.engine.propagation().end_offset();
        (offset, rig.metric("rdb_changes_since_last_save"))
    };
    let before = changes(&mut rig);
    rig.spill_all();
    rig.expect_values(0..10);
    assert_eq!(rig.metric("tiered_total_fetches"), 10);
    assert_eq!(changes(&mut rig), before);
    assert_eq!(conns.map(|conn| rig.replies(conn).len()), [0; 4]);
    assert!(!rig.node.ask(watching, "EXEC").is_null());
}

#[test]
fn at_the_limit_of_the_disk_noeviction_refuses_writes_until_keys_are_deleted() {
    let mut rig = Rig::new("tiered-max-disk 500kb");
    let (count, error) = rig.fill_until_refused();
    assert!(
        error.starts_with("OOM") && error.contains("tiered-max-disk"),
        "{error}"
    );
    assert!(count > 100, "only {count} values fit");
    rig.expect_values(0..count);
    for number in 0..count / 2 {
        rig.ask(&format!("DEL k{number}"));
    }
    rig.fill(count..count + 20);
    rig.expect_values(count / 2..count + 20);
}

#[test]
fn at_the_limit_of_the_disk_a_policy_evicts_about_as_much_as_is_written() {
    let mut rig = Rig::new("tiered-max-disk 500kb\nmaxmemory-policy allkeys-lru");
    rig.fill(0..400);
    let kept = 400 - rig.metric("evicted_keys");
    assert!((110..170).contains(&kept), "{kept} keys are left");
    assert!(rig.cold.used() < 550 << 10, "{}", rig.cold.used());
}

#[test]
fn a_failed_or_full_disk_refuses_writes_and_evicts_nothing() {
    let mut failed = BlockFaults::default();
    let mut full = BlockFaults::default();
    failed.failed_writes = 256;
    full.capacity = Some(200_000);
    for faults in [failed, full] {
        let mut rig = Rig::new("maxmemory-policy allkeys-lru");
        rig.cold.set_faults(faults);
        let (count, error) = rig.fill_until_refused();
        assert!(error.contains("Cold values cannot be written"), "{error}");
        rig.pass(Micros::from_secs(2));
        rig.expect_values(0..count);
        rig.cold.set_faults(BlockFaults::default());
        rig.pass(Micros::from_secs(1));
        rig.fill(count..count + 100);
        rig.expect_values(0..count + 100);
    }
}

#[test]
fn an_unreadable_value_gives_an_error_with_its_key_and_stays() {
    let mut rig = Rig::with_cold_keys("maxmemory 10mb");
    rig.cold.set_faults(BlockFaults {
        failed_reads: 256,
        ..BlockFaults::default()
    });
    for command in [
        "GET k1",
        "APPEND k1 x",
        "MGET none k1",
        "EVAL return(redis.call('GET','k1')) 0",
    ] {
        let error = rig.ask(command).text();
        assert!(
            error.starts_with("IOERR the value of the key 'k1'"),
            "{error}"
        );
    }
    let conn = rig.send(&["MULTI", "DEL k2", "GET k1", "EXEC"]);
    assert!(rig.replies(conn)[3].starts_with("EXECABORT"));
    rig.cold.set_faults(BlockFaults::default());
    rig.expect_values(0..10);
}

#[test]
fn small_values_stay_in_memory_and_are_evicted_or_refused_as_without_a_store() {
    for policy in ["noeviction", "allkeys-lru"] {
        let mut rig = Rig::new(&format!("maxmemory 100kb\nmaxmemory-policy {policy}"));
        let small = |number| format!("SET k{number} {:060}", 0);
        let commands: Vec<String> = (0..2_000).map(small).collect();
        let replies = rig.node.ask_all(rig.conn, &commands);
        let is_refused = replies.iter().any(Value::is_error);
        let has_evicted = rig.metric("evicted_keys") > 0;
        assert_eq!(
            (is_refused, has_evicted),
            (policy == "noeviction", policy != "noeviction")
        );
        assert_eq!(rig.metric("tiered_total_stashes"), 0);
    }
}

#[test]
fn each_policy_keeps_the_values_in_memory_that_are_used_all_the_time() {
    let policies = TIERED_POLICIES
        .into_iter()
        .filter(|policy| *policy != "random");
    for policy in cases_by_depth(1, policies) {
        let mut rig = Rig::new(&format!("tiered-policy {policy}"));
        rig.fill(0..5);

        // 2Q ignores hits until a key has left and has come back, so its fetches count only after a warm-up.
        let warm_up = if policy == "2q" { 200 } else { 0 };
        let mut warm_up_fetches = 0;
        for number in 5..warm_up + 200 {
            if number == warm_up {
                warm_up_fetches = rig.metric("tiered_total_fetches");
                // Each of the five values must come back once, but then the tier must leave it to the policy.
                assert!(warm_up_fetches <= 5 + 2, "{warm_up_fetches} fetches");
            }
            // `lrm` counts only changes as a use. The access clock counts seconds.
            let used = (0..5).map(|hot| format!("SETRANGE k{hot} 0 0"));
            rig.node.ask_all(rig.conn, &used.collect::<Vec<_>>());
            rig.fill(number..number + 1);
            rig.node
                .advance(rig.node.now.plus(Micros::from_millis(500)));
        }
        assert!(rig.metric("tiered_entries") > 100, "{policy}");
        // Without a preference, about 12 of the uses would find their value cold.
        let fetches = rig.metric("tiered_total_fetches") - warm_up_fetches;
        assert!(fetches <= 2, "{policy}: {fetches} values were fetched");
    }
}

#[test]
fn while_the_disk_is_behind_writers_wait_and_readers_do_not() {
    let mut rig = Rig::new("maxmemory-policy allkeys-lru");
    rig.ask("SET small hot");
    rig.stall(true);
    let sets: Vec<String> = (0..200)
        .map(|it| format!("SET k{it} {}", value(it)))
        .collect();
    let writer = rig.send(&sets.iter().map(String::as_str).collect::<Vec<_>>());
    let before = rig.replies(writer);
    assert!((50..100).contains(&before.len()), "{} writes", before.len());
    assert_eq!(rig.ask("GET small"), Value::bulk("hot"));
    assert_eq!(rig.ask("DEL small"), Value::Integer(1));
    rig.stall(false);
    assert_eq!([before, rig.replies(writer)].concat(), ["OK"; 200]);
    rig.expect_values(0..200);
}

#[test]
fn while_the_disk_is_behind_the_newest_fetched_values_stay_in_memory() {
    let mut rig = Rig::with_cold_keys("maxmemory-policy allkeys-lru");
    rig.stall(true);
    let sets = Vec::from_iter((10..200).map(|number| format!("SET k{number} {}", value(number))));
    let writer = rig.send(&Vec::from_iter(sets.iter().map(String::as_str)));
    assert!(rig.replies(writer).len() < sets.len());

    // Only a script with an undeclared key can read from a stalled disk.
    let mut fetches_after = |numbers: &[usize]| {
        for number in numbers {
            let length = rig.ask(&format!("EVAL return(redis.call('strlen','k{number}')) 0"));
            assert_eq!(length.integer(), VALUE_BYTES.try_into().ok());
        }
        rig.metric("tiered_total_fetches")
    };
    assert_eq!(fetches_after(&[0, 1, 0, 1]), 2);

    // Reads cannot fill the memory: the oldest fetched values make room for newer ones.
    assert_eq!(fetches_after(&[2, 3, 4, 5, 6, 7, 8, 9]), 10);
    assert_eq!(fetches_after(&[8, 9]), 10);
    assert_eq!(fetches_after(&[0]), 11);
}

#[test]
fn a_request_for_more_values_than_fit_into_memory_is_answered() {
    let mut rig = Rig::new("");
    rig.fill(0..200);
    let keys: Vec<String> = (0..200).map(|number| format!("k{number}")).collect();
    let command = format!("MGET {}", keys.join(" "));
    let conns = [rig.send(&[&command]), rig.send(&[&command])];
    rig.pass(Micros::from_secs(1));
    let expected = Value::bulks(&(0..200).map(value).collect::<Vec<_>>());
    for conn in conns {
        assert!(rig.node.take_replies(conn) == [expected.clone()]);
    }
    assert!(
        rig.metric("tiered_entries") > 120,
        "the values stay in memory"
    );
}

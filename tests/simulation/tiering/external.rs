//! Commands that compute from, or remove, more than fits into memory: they do what a server without tiering does.

use super::behaviour::Rig;
use super::contents::{in_fixed_order, shortened};
use super::node::Node;
use super::slices::{reply_of, untiered};
use dovetail_base::{ConnId, Micros};
use dovetail_seam::machine::Machine as _;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::BlockFaults;
use std::ops::Range;

const MAXMEMORY: u64 = 600 << 10;
const CONFIG: &str = "maxmemory 600kb\ntiered-page-size 1024";
/// Each collection of this many long elements is about as large as `maxmemory`.
const LONG: usize = 1_500;
/// The removal of a range does not read it if it has more than 16,384 members.
const SHORT: usize = 18_000;

/// A number of 400 digits.
fn long(number: usize) -> String {
    format!("{:0400}", number * 7_919 % 100_003)
}

/// A tiered server and one without tiering, which get the same commands.
struct Pair {
    rig: Rig,
    plain: (Node, ConnId),
}

impl Pair {
    fn new(lines: &str) -> Self {
        Self {
            rig: Rig::new(&format!("{CONFIG}\n{lines}")),
            plain: untiered(),
        }
    }

    /// With the overlapping sets `a` and `b`.
    fn with_sets(lines: &str) -> Self {
        let mut pair = Self::new(lines);
        pair.add("SADD a", 0..LONG, long);
        pair.add("SADD b", LONG / 2..LONG * 2, long);
        pair.rig.until("tiered_pending_stash_bytes", 0);
        pair
    }

    /// With the sorted set `z` of many short members. Every three of them have the same score.
    fn with_short_members(lines: &str) -> Self {
        let mut pair = Self::new(&format!("maxmemory 1200kb\n{lines}"));
        pair.add("ZADD z", 0..SHORT, |number| {
            format!("{} {number:0120}", number / 3)
        });
        pair
    }

    fn add(&mut self, command: &str, numbers: Range<usize>, element: impl Fn(usize) -> String) {
        let elements: Vec<String> = numbers.map(element).collect();
        for elements in elements.chunks(100) {
            self.expect_equal(&format!("{command} {}", elements.join(" ")));
        }
    }

    fn ask_plain(&mut self, command: &str) -> Value {
        self.plain.0.ask(self.plain.1, command)
    }

    fn expect_reply(&mut self, command: &str, found: &Value) {
        let expected = in_fixed_order(command, &self.ask_plain(command));
        assert!(
            in_fixed_order(command, found) == expected,
            "{} gives {}",
            shortened(command),
            shortened(&found.to_string())
        );
    }

    fn expect_equal(&mut self, command: &str) {
        let found = self.rig.ask(command);
        self.expect_reply(command, &found);
    }

    /// Also checks that no other client would have waited for the disk, and that the pages have stayed cold. The result
    /// is compared if it is in `out`.
    fn expect_in_slices(&mut self, commands: &[&str]) {
        for command in commands {
            let blocking_reads = self.rig.metric("tiered_blocking_reads");
            let spills = self.rig.metric("tiered_total_stashes_skipped");
            self.expect_equal(command);

            // Pages that come into memory push others out.
            let spills = self.rig.metric("tiered_total_stashes_skipped") - spills;
            assert!(spills <= 128, "{command} has pushed out {spills} pages");
            let blocking_reads = self.rig.metric("tiered_blocking_reads") - blocking_reads;
            assert_eq!(blocking_reads, 0, "{command} has blocked all clients");
            if command.contains(" out") {
                self.expect_equal("DEBUG DIGEST-VALUE out");
                self.expect_equal("OBJECT ENCODING out");
            }
        }
        self.rig.node.engine.check();
    }

    /// Sends `command`, and returns its connection while it is between two slices.
    fn begin(&mut self, command: &str) -> ConnId {
        let conn = self.rig.send(&[command]);
        assert_eq!(self.rig.node.take_replies(conn), [], "{command}");
        conn
    }

    /// Waits for the reply to `command` on `conn`. The other server runs the command only now.
    fn finish(&mut self, command: &str, conn: ConnId) {
        let reply = reply_of(&mut self.rig.node, conn);
        self.expect_reply(command, &reply);
    }

    fn expect_no_pages_are_left(&mut self) {
        self.rig.ask("FLUSHALL");
        self.rig.until("tiered_pages", 0);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn sets_are_combined_in_slices() {
    let mut pair = Pair::with_sets("");
    pair.add("SADD few", LONG - 2..LONG + 2, long);
    pair.expect_in_slices(&[
        "SUNIONSTORE out a b none",
        "SINTERSTORE out b out a",
        "SDIFFSTORE out b a few",
        "SDIFFSTORE out a a",
        "SUNION a few",
        "SINTER a b",
        "SDIFF a b",
        "SUNIONCARD 2 a b",
        "SUNIONCARD 2 a b APPROX",
        "SINTERCARD 2 a b LIMIT 7",
        "SDIFFCARD 2 b a",
    ]);

    // The result is an ordinary set.
    pair.expect_equal("SUNIONSTORE out a b");
    pair.add("SREM out", 0..100, long);
    pair.add("SADD out", 50..150, long);
    pair.expect_equal("SMEMBERS out");
    pair.expect_no_pages_are_left();
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn sorted_sets_are_combined_in_slices() {
    let mut pair = Pair::new("maxmemory 800kb");
    let scored = |number: usize| {
        let score = ["0", "-0", "inf", "-inf", "0.1", "-7", "1e-3"][number % 7];
        format!("{score} {}", long(number))
    };
    pair.add("ZADD y", 0..LONG, scored);
    pair.add("ZADD z", LONG / 2..LONG * 2, |number| {
        format!("0.{number} {}", long(number))
    });
    pair.add("SADD s", 0..LONG, long);
    pair.expect_in_slices(&[
        "ZUNIONSTORE out 4 z none y s WEIGHTS 0.3 1 0 -0.7",
        "ZINTERSTORE out 3 z y out AGGREGATE MIN",
        "ZDIFFSTORE out 2 z s",
        "ZINTER 2 z y WEIGHTS -inf 1 WITHSCORES",
        "ZDIFF 2 y z WITHSCORES",
        "ZINTERCARD 2 s z",
        "ZUNION 2 y z WEIGHTS 1",
    ]);

    // The result is an ordinary sorted set.
    pair.expect_equal("ZUNIONSTORE out 2 y z");
    pair.add("ZADD out", LONG..LONG + 100, scored);
    pair.expect_equal("ZRANGE out 0 -1 WITHSCORES");
    pair.expect_no_pages_are_left();
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn collections_are_sorted_in_slices() {
    let mut pair = Pair::with_sets("list-max-listpack-size 4");
    pair.add("RPUSH l", 0..LONG * 2, |number| long(number / 2));
    pair.expect_equal(&format!("SET w{} found", long(0)));
    pair.expect_in_slices(&[
        "SORT l DESC STORE out",
        "SORT a ALPHA LIMIT 5 1000",
        "SORT l BY nosort DESC LIMIT 700 -1 STORE out",
        "SORT b BY nosort DESC STORE out",
        "SORT l LIMIT 2 3 STORE out",
    ]);
    pair.expect_equal("SORT l LIMIT 0 3 GET w* GET #");
    pair.expect_equal("RPUSH l text");
    pair.expect_equal("SORT l LIMIT 0 1");
    pair.expect_no_pages_are_left();
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_sort_with_too_many_runs_merges_them_in_several_passes() {
    // With this setting, a run has 16 KB and a merge reads 8 of them.
    let mut pair = Pair::with_sets("");
    pair.rig.ask("CONFIG SET tiered-spill-all yes");
    pair.expect_equal("ZUNIONSTORE out 2 a b");
    pair.expect_equal("DEBUG DIGEST");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_long_range_is_copied_in_slices_and_removed_without_being_read() {
    let mut pair = Pair::with_short_members("");
    pair.expect_equal("ZRANGESTORE out z 5 11000");
    pair.expect_equal("DEBUG DIGEST-VALUE out");
    pair.expect_equal("DEL out");

    let removals = [
        "ZREMRANGEBYSCORE z (100 5900",
        "ZREMRANGEBYRANK z 0 -1",
        "ZREMRANGEBYRANK z 64 -2",
    ];
    for command in &removals[..by_depth(2, 3)] {
        pair.expect_equal("RENAME z original");
        pair.expect_equal("COPY original z");
        let fetches = pair.rig.metric("tiered_total_fetches");
        pair.expect_equal(command);
        let fetches = pair.rig.metric("tiered_total_fetches") - fetches;
        assert!(fetches <= 4, "{command} has read {fetches} pages");

        pair.rig.node.engine.check();
        pair.add("ZADD z", 9_000..9_100, |number| format!("7 {number:0120}"));
        pair.expect_equal("ZRANGE z 0 -1 WITHSCORES");
        pair.expect_equal("RENAME original z");
    }
    pair.expect_no_pages_are_left();
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_long_pop_keeps_its_pages_for_the_reply() {
    let mut pair = Pair::with_short_members("appendonly yes\nappendfsync always");
    pair.expect_equal("ZMPOP 1 z MAX COUNT 17500");
    pair.expect_equal("ZRANGE z 0 -1 WITHSCORES");
    assert!(pair.rig.metric("tiered_total_stashes_skipped") < 32);

    pair.rig = pair
        .rig
        .after_power_failure(&format!("{CONFIG}\nmaxmemory 1200kb\nappendonly yes"));
    pair.expect_equal("ZPOPMIN z 20000");
    pair.rig.until("tiered_pages", 0);
}

#[test]
fn a_move_reads_only_the_pages_of_its_members() {
    let mut pair = Pair::new("");
    for key in ["y", "z"] {
        pair.add(&format!("ZADD {key}"), 0..LONG * 2, |number| {
            format!("{number} {}", long(number))
        });
    }
    let named = format!("ZMOVEMEMBER z y MEMBERS 2 {} none", long(777));
    for command in ["ZMOVE y z MIN", "BZMOVE z y MAX 0 COUNT 3", &named] {
        let fetches = pair.rig.metric("tiered_total_fetches");
        pair.expect_equal(command);
        let fetches = pair.rig.metric("tiered_total_fetches") - fetches;
        assert!(fetches <= 4, "{command} has read {fetches} pages");
    }
    pair.expect_equal("DEBUG DIGEST");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn writers_of_an_input_and_other_operations_wait_in_order_while_all_others_go_on() {
    let mut pair = Pair::with_sets("");
    let commands = [
        "SUNIONSTORE out a b",
        "SADD b new",
        "SDIFFSTORE a a b",
        "SINTERCARD 2 a b",
    ];
    let conns = commands.map(|command| pair.begin(command));
    pair.expect_equal("SET other 1");
    pair.expect_equal("SCARD a");
    assert_eq!(pair.rig.node.take_replies(conns[0]), []);

    for (command, conn) in commands.into_iter().zip(conns) {
        pair.finish(command, conn);
    }
    pair.expect_equal("DEBUG DIGEST");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_large_read_does_not_wait_for_an_operation_that_a_pause_of_writes_holds_back() {
    let mut pair = Pair::with_sets("");
    let command = "SINTERSTORE out a b";
    let conn = pair.begin(command);
    assert_eq!(pair.rig.ask("CLIENT PAUSE 86400000 WRITE"), Value::ok());
    pair.expect_equal("SINTERCARD 2 a b");
    pair.expect_equal("EXISTS out");
    pair.rig.node.engine.check();

    assert_eq!(pair.rig.ask("CLIENT UNPAUSE"), Value::ok());
    pair.finish(command, conn);
    pair.expect_equal("DEBUG DIGEST-VALUE out");
    pair.expect_no_pages_are_left();
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn an_operation_starts_again_after_a_change_that_cannot_wait() {
    let mut pair = Pair::with_sets("");
    // The length stays the same, and the script does not declare the key. It also tells whether the command has ended.
    let replace = |number| {
        let call = "redis.call('SREM','a',ARGV[1])+redis.call('SADD','a',ARGV[2])";
        let script = format!("return({call}+10*redis.call('EXISTS','out'))");
        format!("EVAL {script} 0 {} new{number}", long(number))
    };
    let command = "SUNIONSTORE out a b";

    // It ends even though the changes do not.
    let conn = pair.begin(command);
    let writer = pair.rig.node.connect();
    for number in 0.. {
        assert!(number < 200, "{:?}", pair.rig.node.take_replies(conn));
        let change = replace(number);
        let has_ended = pair.rig.node.ask(writer, &change) != Value::Integer(2);
        if has_ended {
            pair.finish(command, conn);
        }
        pair.ask_plain(&change);
        if has_ended {
            break;
        }
        pair.rig.pass(Micros::from_millis(5));
    }
    pair.expect_equal("DEBUG DIGEST");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn an_operation_sees_what_expires_or_is_swapped_between_its_slices() {
    let mut pair = Pair::with_sets("");
    let command = "SUNIONSTORE out a b";
    let member = long(3);

    // The disk stalls, so the command is still running when the time is over.
    let expiries = [
        (
            format!("SPEXPIRE a 200 MEMBERS 1 {member}"),
            format!("SREM a {member}"),
        ),
        ("PEXPIRE a 200".to_owned(), "DEL a".to_owned()),
    ];
    assert_eq!(pair.rig.ask("DEBUG SET-ACTIVE-EXPIRE 0"), Value::ok());
    for (expire, remove) in expiries {
        pair.rig.ask(&expire);
        pair.rig.stall(true);
        let conn = pair.begin(command);
        pair.rig.pass(Micros::from_millis(300));
        pair.rig.stall(false);
        pair.ask_plain(&remove);
        pair.finish(command, conn);
        pair.expect_equal("DEBUG DIGEST-VALUE out");
    }

    let conn = pair.begin(command);
    pair.expect_equal("SWAPDB 0 1");
    pair.finish(command, conn);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn an_operation_outlives_its_connection_unless_the_client_is_killed() {
    let mut pair = Pair::with_sets("");
    let command = "SINTERSTORE out a b";
    pair.rig.stall(true);
    let killed = pair.rig.node.connect();
    let id = pair.rig.node.ask(killed, "CLIENT ID").integer();
    pair.rig.node.send(killed, &[command]);
    pair.rig.node.tick();

    let writer = pair.begin("SADD a new");
    let kill = format!("CLIENT KILL ID {}", id.expect("an ID"));
    assert_eq!(pair.rig.ask(&kill), Value::Integer(1));
    pair.rig.stall(false);
    pair.finish("SADD a new", writer);
    pair.expect_equal("EXISTS out");

    // The server executes what it has received, even if nobody waits for the reply.
    let closed = pair.begin(command);
    let writer = pair.begin("SADD b new");
    pair.rig.node.close(closed);
    pair.ask_plain(command);
    pair.finish("SADD b new", writer);
    pair.expect_equal("SCARD out");
    pair.expect_no_pages_are_left();
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn an_unreadable_page_or_a_full_store_gives_an_error_and_changes_nothing() {
    let mut pair = Pair::with_sets("tiered-compression none");
    pair.expect_equal("SET out old");

    pair.rig.cold.set_faults(BlockFaults {
        failed_reads: 256,
        ..BlockFaults::default()
    });
    let error = pair.rig.ask("SUNIONSTORE out a b").text();
    assert!(error.starts_with("IOERR the value of the key"), "{error}");
    pair.rig.cold.set_faults(BlockFaults::default());

    let limit = pair.rig.metric("tiered_entries_bytes") + MAXMEMORY;
    pair.rig.ask(&format!("CONFIG SET tiered-max-disk {limit}"));
    let error = pair.rig.ask("SUNIONSTORE out a b").text();
    assert!(
        error.starts_with("OOM") && error.contains("tiered-max-disk"),
        "{error}"
    );

    pair.rig.ask("CONFIG SET tiered-max-disk 0");
    pair.expect_equal("DEBUG DIGEST");
    pair.expect_equal("SUNIONSTORE out a b");
    pair.expect_no_pages_are_left();
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_transaction_and_a_replay_of_the_aof_run_the_operation_without_pausing() {
    let config = "persistence-backend checkpoint\nappendfsync always";
    let mut pair = Pair::with_sets(config);
    let commands = ["MULTI", "SUNIONSTORE u a b", "SADD a new", "EXEC"];
    let spills = pair.rig.metric("tiered_total_stashes_skipped");
    let conn = pair.rig.node.connect();
    assert_eq!(
        pair.rig.node.ask_all(conn, &commands),
        pair.plain.0.ask_all(pair.plain.1, &commands)
    );
    assert!(pair.rig.metric("tiered_total_stashes_skipped") < spills + 32);

    // A checkpoint begins while there are temporary pages, and has the directory of an earlier result.
    let command = "ZINTERSTORE z 2 u a";
    let conn = pair.begin(command);
    pair.rig.ask("BGREWRITEAOF FAST");
    pair.finish(command, conn);
    pair.rig.until("aof_rewrite_in_progress", 0);
    pair.expect_equal("SORT b STORE l");

    pair.rig = pair.rig.after_power_failure(&format!("{CONFIG}\n{config}"));
    pair.expect_equal("DEBUG DIGEST");
    pair.expect_no_pages_are_left();
}

/// Sends `command` on each of `count` new connections, whose clients read only the start of the reply.
fn stalled_readers(pair: &mut Pair, command: &str, count: usize) -> Vec<ConnId> {
    let node = &mut pair.rig.node;
    let start_reader = |_| {
        let conn = node.connect();
        node.stop_reading(conn, 1_000);
        node.send(conn, &[command]);
        node.until("the reply begins", |node| node.unsent(conn) > 0);
        conn
    };
    (0..count).map(start_reader).collect()
}

/// Lets the `readers` of `command` read on. Returns those that were still connected, each of which must get the whole reply.
fn finish_connected(pair: &mut Pair, command: &str, readers: &[ConnId]) -> Vec<ConnId> {
    let mut connected = readers.to_vec();
    connected.retain(|&conn| pair.rig.node.unsent(conn) > 0);
    for &conn in &connected {
        pair.rig.node.resume_reading(conn);
    }
    for &conn in &connected {
        pair.finish(command, conn);
    }
    connected
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn unread_results_take_no_more_disk_than_the_dataset() {
    const UNION: &str = "SUNION a b";
    let mut pair = Pair::with_sets("");
    let readers = stalled_readers(&mut pair, UNION, 4);
    pair.rig.pass(Micros::from_secs(3));
    assert_eq!(finish_connected(&mut pair, UNION, &readers), readers[3..]);
    pair.expect_no_pages_are_left();
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_short_stall_is_harmless_until_the_results_take_a_quarter_of_the_store() {
    const UNION: &str = "SUNION a b";
    let mut pair = Pair::with_sets("");
    for (max_disk, closed) in [("0", 0), ("10mb", 1)] {
        let readers = stalled_readers(&mut pair, UNION, 3);
        pair.rig
            .ask(&format!("CONFIG SET tiered-max-disk {max_disk}"));
        pair.rig.pass(Micros::from_millis(200));
        assert_eq!(
            finish_connected(&mut pair, UNION, &readers),
            readers[closed..]
        );
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_single_result_may_exceed_the_limit_for_unread_results() {
    const UNION: &str = "SUNION a none";
    let mut pair = Pair::new("tiered-max-disk 8mb");
    pair.add("SADD a", 0..2 * LONG, long);
    let readers = stalled_readers(&mut pair, UNION, 1);
    pair.rig.pass(Micros::from_secs(3));
    assert_eq!(finish_connected(&mut pair, UNION, &readers), readers);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn deleting_the_keys_of_a_result_closes_no_reader() {
    const UNION: &str = "SUNION a b";
    let mut pair = Pair::with_sets("");
    let readers = stalled_readers(&mut pair, UNION, 3);
    pair.rig.ask("DEL a b");
    pair.rig.pass(Micros::from_secs(1));
    assert_eq!(finish_connected(&mut pair, UNION, &readers), readers);
}

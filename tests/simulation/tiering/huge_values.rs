//! A snapshot in slices never holds a huge value a second time. The writers of that value wait, and everybody else goes on.

use super::node::{Disks, Node};
use dovetail_base::{ConnId, Micros};
use dovetail_tests::Value;
use dovetail_tests::sim::SimDisk;

const MB: u64 = 1 << 20;
/// Together they take twice the limit of the buffers.
const ELEMENTS: usize = 160;
const ELEMENT_BYTES: usize = 100_000;
/// What waits for the disk, and what it is writing.
const BUFFERED_MAX: u64 = 7 * MB;
const LINES: &str = "snapshot-method slices\nrdbcompression no\n";

struct Rig {
    node: Node,
    admin: ConnId,
    /// `DEBUG DIGEST` when the snapshot began.
    digest: Value,
}

impl Rig {
    /// A server on which `add` has run for each element. It gets the element's number and a long text.
    fn filled(add: impl Fn(usize, &str) -> String) -> Self {
        let mut node = Node::start(&Disks::untiered(SimDisk::new(1)), LINES, 1, Micros(0));
        let admin = node.connect();
        let text = "x".repeat(ELEMENT_BYTES);
        for number in 0..ELEMENTS {
            let reply = node.ask(admin, &add(number, &text));
            assert!(!reply.is_error(), "{reply:?}");
        }
        Self {
            node,
            admin,
            digest: Value::ok(),
        }
    }

    fn ask(&mut self, command: &str) -> Value {
        self.node.ask(self.admin, command)
    }

    /// Begins a snapshot on a slow disk.
    fn begin_save(&mut self) {
        self.digest = self.ask("DEBUG DIGEST");
        self.node.disks.files.set_job_steps(20..=20);
        self.ask("BGSAVE");
    }

    /// Sends `commands` on a new connection, and asserts that the last one waits.
    fn send_waiting(&mut self, commands: &[&str]) -> ConnId {
        let conn = self.node.connect();
        self.node.send(conn, commands);
        self.node.tick();
        let replies = self.node.take_replies(conn);
        assert_eq!(replies.len(), commands.len() - 1, "{commands:?}");
        conn
    }

    fn expect_reply(&mut self, conn: ConnId) {
        self.node.until("the writer is answered", |node| {
            let reply = node.take_replies(conn).pop();
            assert!(!reply.as_ref().is_some_and(Value::is_error), "{reply:?}");
            reply.is_some()
        });
    }

    /// Waits for the end of the snapshot, and checks its memory and its contents.
    fn finish_save(&mut self) {
        let admin = self.admin;
        self.node.until("the save ends", |node| {
            let buffered = node.metric(admin, "mem_not_counted_for_evict");
            assert!(buffered < BUFFERED_MAX, "{buffered} bytes");
            node.metric(admin, "rdb_bgsave_in_progress") == 0
        });

        let mut copy = Node::start(&self.node.disks, LINES, 2, Micros(0));
        let client = copy.connect();
        assert_eq!(copy.ask(client, "DEBUG DIGEST"), self.digest);
    }
}

fn check_type(add: impl Fn(usize, &str) -> String, write: &str) {
    let mut rig = Rig::filled(add);
    rig.begin_save();
    let writer = rig.send_waiting(&[write]);

    assert_eq!(rig.ask("EXISTS huge"), Value::Integer(1));
    assert_eq!(rig.ask("SET other value"), Value::ok());
    assert_eq!(rig.node.take_replies(writer), [], "{write}");

    rig.finish_save();
    rig.expect_reply(writer);
}

#[test]
fn the_writers_of_a_huge_list_wait() {
    check_type(|_, text| format!("RPUSH huge {text}"), "LPOP huge");
}

#[test]
fn the_writers_of_a_huge_string_wait() {
    check_type(|_, text| format!("APPEND huge {text}"), "SETBIT huge 7 1");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_writers_of_the_other_huge_types_wait() {
    check_type(|n, text| format!("HSET huge {n} {text}"), "HDEL huge 0");
    check_type(|n, text| format!("SADD huge {n}{text}"), "SPOP huge");
    check_type(|n, text| format!("ZADD huge 1 {n}{text}"), "DEL huge");
    check_type(
        |_, text| format!("XADD huge * f {text}"),
        "XTRIM huge MAXLEN 1",
    );
    check_type(|n, text| format!("ARSET huge {n} {text}"), "ARDEL huge 0");
    let append = |number, text: &str| match number {
        0 => "JSON.SET huge $ []".to_owned(),
        _ => format!("JSON.ARRAPPEND huge $ \"{text}\""),
    };
    check_type(append, "JSON.ARRPOP huge");
}

#[test]
fn transactions_and_scripts_wait_for_the_huge_values_that_they_name() {
    let mut rig = Rig::filled(|_, text| format!("RPUSH huge {text}"));
    rig.ask("MOVE huge 3");
    rig.begin_save();
    let transaction = rig.send_waiting(&["MULTI", "SELECT 3", "LPOP huge", "EXEC"]);
    let script = rig.send_waiting(&["SELECT 3", "EVAL return(redis.call('LPOP',KEYS[1])) 1 huge"]);

    rig.finish_save();
    rig.expect_reply(transaction);
    rig.expect_reply(script);
}

#[test]
fn an_awaited_value_is_written_before_the_other_keys() {
    let mut rig = Rig::filled(|_, text| format!("RPUSH huge {text}"));
    rig.ask("MOVE huge 3");
    rig.ask(&format!("DEBUG POPULATE 100 key {ELEMENT_BYTES}"));
    rig.begin_save();
    let writer = rig.send_waiting(&["SELECT 3", "LPOP huge"]);

    rig.expect_reply(writer);
    let saved = rig.node.metric(rig.admin, "current_save_keys_processed");
    assert!(saved < 75, "{saved} keys came first");
    rig.finish_save();
}

#[test]
fn active_expiry_leaves_a_huge_hash_alone_until_it_is_written() {
    let mut rig = Rig::filled(|n, text| format!("HSET huge {n} {text}"));
    // Each earlier time leaves an outdated item in the index.
    for millis in (1000..1040).rev() {
        rig.ask(&format!("HPEXPIRE huge {millis} FIELDS 1 0"));
    }
    rig.ask("CONFIG SET rdb-key-save-delay 200000");
    rig.begin_save();

    let later = rig.node.now.plus(Micros::from_millis(1500));
    rig.node.until("the field is due", |node| node.now >= later);
    assert_eq!(rig.ask("HEXISTS huge 0"), Value::Integer(0));
    assert_eq!(rig.node.metric(rig.admin, "rdb_bgsave_in_progress"), 1);
    assert_eq!(rig.node.metric(rig.admin, "expired_subkeys"), 0);
    rig.finish_save();

    let admin = rig.admin;
    rig.node.until("the field is removed", |node| {
        node.metric(admin, "expired_subkeys") == 1
    });
}

#[test]
fn a_full_server_does_not_wait_for_the_expired_field_of_a_huge_hash() {
    let mut rig = Rig::filled(|n, text| format!("HSET huge {n} {text}"));
    rig.ask("HPEXPIRE huge 100 FIELDS 1 0");
    rig.ask("CONFIG SET rdb-key-save-delay 200000");
    rig.begin_save();
    let later = rig.node.now.plus(Micros::from_millis(200));
    rig.node.until("the field is due", |node| node.now >= later);

    rig.ask("CONFIG SET maxmemory 1mb maxmemory-policy noeviction");
    let replies = rig
        .node
        .ask_all(rig.admin, &["MULTI", "SET other 1", "EXEC"]);
    assert!(replies[2].is_error(), "{replies:?}");
    assert_eq!(rig.node.metric(rig.admin, "rdb_bgsave_in_progress"), 1);
}

#[test]
fn writers_go_on_when_the_snapshot_ends_early() {
    for has_stalled in [false, true] {
        let mut rig = Rig::filled(|_, text| format!("APPEND huge {text}"));
        rig.ask("CONFIG SET stop-writes-on-bgsave-error no");
        rig.begin_save();
        let writer = rig.send_waiting(&["APPEND huge x"]);

        if has_stalled {
            rig.node.disks.files.set_job_steps(1_000_000..=1_000_000);
        } else {
            rig.ask("FLUSHALL");
        }
        rig.expect_reply(writer);
    }
}

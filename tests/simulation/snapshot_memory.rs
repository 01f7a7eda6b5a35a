//! The memory of snapshots: when the default method forks, how a save gives way, and the limit of the buffers of slices.
//! Also the writes that a hard limit refuses.

use crate::recovery::server::{SimServer, at};
use dovetail_config::{Config, MemoryOrPercent, Permission, SavePoints};
use dovetail_tests::Info;
use dovetail_tests::sim::{ChildPace, SimDisk};

const MB: u64 = 1 << 20;
const SECOND_US: u64 = 1_000_000;
/// The limit of the buffers for a small dataset.
const BUFFER_LIMIT: u64 = 8 * MB;
const ADMIN: usize = 0;
const WRITER: usize = 1;
const RENEW_ALL: &str =
    "for _, key in ipairs(redis.call('KEYS', '*')) do redis.call('EXPIRE', key, 9000) end";

/// A server with the default `snapshot-method`. Its disk and its child make progress only in [`Rig::finish_save`].
struct Rig {
    disk: SimDisk,
    server: SimServer,
    us: u64,
    replies: [String; 2],
}

impl Rig {
    fn new() -> Self {
        Self::on(SimDisk::new(1))
    }

    fn on(disk: SimDisk) -> Self {
        Self::with(disk, |_| {})
    }

    fn with(disk: SimDisk, change: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::default();
        change(&mut config);
        config.process.dir = SimDisk::HOME.into();
        config.persistence.save = SavePoints(Vec::new());
        config.security.enable_debug_command = Permission::Yes;
        let us = SECOND_US;
        let mut server = SimServer::begin(&disk, config, 100, at(us));
        server.load(at(us));
        for conn in [ADMIN, WRITER] {
            assert_eq!(server.connect(at(us)), conn);
        }

        disk.set_job_steps(1..=1);
        server
            .process
            .set_pace(ChildPace::AtOnce { reported_after: 1 });
        let mut rig = Self {
            disk,
            server,
            us,
            replies: Default::default(),
        };
        // These tests are about values in memory.
        if rig.server.is_tiered() {
            assert_eq!(rig.ask("CONFIG SET tiered-spill-all no"), "+OK\r\n");
        }
        rig
    }

    /// Runs an iteration after `us` microseconds.
    fn pass(&mut self, us: u64) {
        self.us += us;
        for (conn, bytes) in self.server.tick(at(self.us)) {
            self.replies[conn].push_str(&String::from_utf8_lossy(&bytes));
        }
    }

    fn send(&mut self, conn: usize, line: &str) {
        self.send_words(conn, &Vec::from_iter(line.split(' ')));
    }

    fn send_words(&mut self, conn: usize, words: &[&str]) {
        let words = Vec::from_iter(words.iter().map(|word| word.as_bytes()));
        self.server
            .deliver(at(self.us), conn, &crate::request(&words));
    }

    fn ask(&mut self, line: &str) -> String {
        self.send(ADMIN, line);
        for _ in 0..1000 {
            self.pass(1);
            if !self.replies[ADMIN].is_empty() {
                return std::mem::take(&mut self.replies[ADMIN]);
            }
        }
        panic!("{line:.40} is not answered");
    }

    fn info(&mut self) -> Info {
        Info::new(self.ask("INFO default conditions"))
    }

    fn number(&mut self, field: &str) -> u64 {
        self.info().number(field).expect("a number")
    }

    fn shows(&mut self, field: &str, value: &str) -> bool {
        self.info().text(field).expect("the field exists") == value
    }

    fn begin_save(&mut self) {
        assert_eq!(self.ask("BGSAVE"), "+Background saving started\r\n");
    }

    fn finish_save(&mut self) {
        for _ in 0..1000 {
            self.disk.tick();
            self.server.process.tick();
            self.pass(SECOND_US);
            if self.shows("current_save_by", "none") {
                return;
            }
        }
        panic!("the save does not end");
    }

    fn has_failed(&mut self) -> bool {
        self.shows("rdb_last_bgsave_status", "err")
    }

    fn saves_with_fork(&mut self) -> bool {
        let forks = self.number("total_forks");
        self.begin_save();
        self.finish_save();
        assert!(!self.has_failed());
        self.number("total_forks") > forks
    }

    /// Begins a snapshot of `keys` strings in slices, and sends one pipeline that deletes them all.
    fn delete_during_slices(keys: usize, value_bytes: u64) -> Self {
        let mut rig = Self::new();
        rig.ask("CONFIG SET snapshot-method slices");
        rig.ask(&format!("DEBUG POPULATE {keys} key {value_bytes}"));
        rig.begin_save();
        for key in 0..keys {
            rig.send(WRITER, &format!("DEL key:{key}"));
        }
        rig.pass(1);
        rig
    }

    /// A server without `maxmemory`, which the kernel would kill at 160 MB. Its reserve is 5 MB.
    fn in_container() -> Self {
        let rig = Self::with(SimDisk::new(1), |config| {
            config.set_process_limit_hard(true)
        });
        rig.server.process.set_available_memory(160 * MB);
        rig
    }

    /// A server with a list of 2 MB.
    fn with_queue() -> Self {
        let mut rig = Self::new();
        rig.push_jobs("jobs", 40);
        rig
    }

    /// Adds `count` elements of 50 KB to the list `key`.
    fn push_jobs(&mut self, key: &str, count: usize) {
        let jobs = format!(" {}", "x".repeat(50_000)).repeat(count);
        self.ask(&format!("RPUSH {key}{jobs}"));
    }

    fn deleted(&self) -> usize {
        self.replies[WRITER].matches(":1\r\n").count()
    }
}

#[test]
fn the_default_forks_unless_slices_have_room_or_the_pause_is_long() {
    let mut rig = Rig::new();
    for (used, available, forks) in [
        (100, 1000, true),
        (100, 120, true),
        (100, 103, false),
        (600, 9000, false),
        (600, 900, true),
        (4000, 6000, false),
    ] {
        rig.server.process.set_used_memory(used * MB);
        rig.server.process.set_available_memory(available * MB);
        assert_eq!(rig.saves_with_fork(), forks, "{used} of {available} MB");
    }
}

#[test]
fn without_room_for_a_transfer_file_the_default_forks_unless_the_memory_is_full() {
    for (disk, unused, forks) in [(2000, 1000, 0), (1000, 1000, 1), (1000, 1, 0)] {
        let mut rig = Rig::new();
        rig.ask("CONFIG SET repl-diskless-sync-delay 0");
        rig.disk.set_capacity(Some(disk * MB));
        rig.server.process.set_used_memory(600 * MB);
        rig.server.process.set_available_memory(1700 * MB);
        rig.server.process.set_unused_memory(unused * MB);
        rig.send(WRITER, "REPLCONF capa eof");
        rig.send(WRITER, "SYNC");
        rig.pass(1);
        assert_eq!(rig.number("total_forks"), forks, "{disk}, {unused} MB");
        assert_eq!(rig.number("sync_full"), 1);
    }
}

#[test]
fn the_default_saves_although_the_fork_fails() {
    let mut rig = Rig::new();
    rig.server.process.refuse_next();
    assert!(!rig.saves_with_fork());
}

#[test]
fn the_default_forks_for_large_values_even_on_a_single_core() {
    let padding = "x".repeat(30_000);
    let one_value = |command: &str| (0..40).map(|n| format!("{command} {n}{padding}")).collect();
    let each_key = |command: &str| -> Vec<String> {
        (0..40)
            .map(|n| format!("{command} key{n} {padding}"))
            .collect()
    };
    let cases: [(Vec<String>, bool); 7] = [
        (one_value("RPUSH huge"), true),
        (one_value("ZADD huge 1"), true),
        (one_value("XADD huge * field"), true),
        (each_key("RPUSH"), true),
        ([each_key("SET"), each_key("APPEND")].concat(), true),
        (vec!["SETBIT bits 40000000 1".to_owned()], true),
        (each_key("SET"), false),
    ];

    for (commands, forks) in cases {
        let mut rig = Rig::new();
        for command in &commands {
            rig.ask(command);
        }
        rig.server.process.set_used_memory(130 * MB);
        rig.server.process.set_cpu_percent(100);
        let name = &commands[0];
        assert_eq!(rig.saves_with_fork(), forks, "{name:.20}");

        rig.ask("FLUSHDB");
        assert!(!rig.saves_with_fork(), "{name:.20}");
    }
}

#[test]
fn large_values_count_as_soon_as_they_are_loaded_and_until_they_go() {
    let mut rig = Rig::with_queue();
    rig.ask("SAVE");

    let mut rig = Rig::on(rig.disk);
    rig.server.process.set_used_memory(130 * MB);
    rig.server.process.set_cpu_percent(100);
    assert!(rig.saves_with_fork());
    rig.ask("LTRIM jobs 0 0");
    assert!(!rig.saves_with_fork());
}

#[test]
fn a_child_that_exhausts_the_memory_gives_way_to_slices_for_an_hour() {
    let mut rig = Rig::with_queue();
    rig.server.process.set_available_memory(160 * MB);
    rig.server.process.set_unused_memory(6 * MB);
    rig.begin_save();
    rig.pass(SECOND_US);
    assert!(rig.shows("current_save_by", "fork"));

    rig.server.process.set_unused_memory(4 * MB);
    rig.pass(1000);
    assert!(rig.shows("current_save_by", "slices"));
    assert_eq!(rig.ask("RPUSH other job"), ":1\r\n");
    rig.finish_save();
    assert!(!rig.has_failed());
    assert_eq!(rig.number("rdb_saves"), 1);

    rig.server.process.set_unused_memory(100 * MB);
    assert!(!rig.saves_with_fork());
    rig.pass(3600 * SECOND_US);
    assert!(rig.saves_with_fork());
}

#[test]
fn slices_give_way_to_a_child_inside_one_command() {
    const KEYS: usize = 200;
    let names = String::from_iter((0..KEYS).map(|key| format!(" key:{key}")));
    let by_pattern = "EVAL return(redis.call('UNLINK',unpack(redis.call('KEYS','key:*')))) 0";

    for request in [&format!("UNLINK{names}"), by_pattern] {
        let mut rig = Rig::new();
        rig.ask(&format!("DEBUG POPULATE {KEYS} key 100000"));
        rig.server.process.set_used_memory(600 * MB);
        rig.server.process.set_available_memory(9000 * MB);
        rig.begin_save();
        assert!(rig.shows("current_save_by", "slices"));

        // The reserve is 128 MB.
        rig.server.process.set_unused_memory(138 * MB);
        assert_eq!(rig.ask(request), format!(":{KEYS}\r\n"));
        assert!(rig.shows("rdb_bgsave_in_progress", "1"));
        assert!(rig.number("mem_not_counted_for_evict") < 4 * MB);

        rig.finish_save();
        assert!(!rig.has_failed());
        assert_eq!((rig.number("total_forks"), rig.number("rdb_saves")), (1, 1));
        assert_eq!(Rig::on(rig.disk).ask("DBSIZE"), ":0\r\n");
    }
}

#[test]
fn writers_wait_for_the_third_attempt_of_a_save_whatever_its_method_is() {
    for method in ["auto", "fork", "slices"] {
        let mut rig = Rig::new();
        rig.ask(&format!("CONFIG SET snapshot-method {method}"));
        rig.ask("DEBUG POPULATE 200 key 100000");
        rig.server.process.set_available_memory(160 * MB);
        rig.begin_save();

        rig.server.process.set_unused_memory(MB);
        let mut requests = 0;
        while rig.number("total_saves_begun_again") < 2
            || rig.shows("current_save_holds_writes", "0")
        {
            assert!(requests < 100, "{method}");
            if rig.number("total_saves_begun_again") < 2 {
                rig.send_words(WRITER, &["EVAL", RENEW_ALL, "0"]);
            }
            requests += 1;
            rig.disk.tick();
            rig.pass(1);
        }

        rig.replies[WRITER].clear();
        rig.send(WRITER, "DEL key:0");
        rig.pass(2 * SECOND_US);
        assert_eq!(rig.deleted(), 0, "{method}");
        assert!(rig.info().get("saves-lack-memory").is_some(), "{method}");

        rig.finish_save();
        assert!(!rig.has_failed(), "{method}");
        assert_eq!(
            (rig.deleted(), rig.number("total_saves_begun_again")),
            (1, 2)
        );
        assert_eq!(Rig::on(rig.disk).ask("DBSIZE"), ":200\r\n");
    }
}

#[test]
fn a_hard_limit_refuses_only_writes_that_add_data() {
    let mut rig = Rig::in_container();
    rig.ask("RPUSH jobs first second third");
    rig.server.process.set_unused_memory(4 * MB);
    assert_eq!(rig.ask("SET fits yet"), "+OK\r\n");

    rig.server.process.set_unused_memory(3 * MB);
    for write in ["SET key value", "EVAL return(redis.call('INCR','key')) 0"] {
        assert!(rig.ask(write).starts_with("-OOM"), "{write}");
    }
    assert_eq!(rig.ask("GET fits"), "$3\r\nyet\r\n");
    assert_eq!(rig.ask("DEL fits"), ":1\r\n");
    let worker = "EVAL return(redis.call('LPOP','jobs')and(redis.call('INCR','done'))) 0";
    assert_eq!(rig.ask(worker), ":1\r\n");
}

#[test]
fn a_hard_limit_refuses_a_short_request_that_takes_too_much_memory() {
    for request in [
        "COPY jobs copy",
        "SORT jobs ALPHA STORE sorted",
        "SETRANGE bits 6000000 x",
    ] {
        let mut rig = Rig::in_container();
        rig.push_jobs("jobs", 120);
        rig.server.process.set_used_memory(154 * MB);
        rig.server.process.set_unused_memory(6 * MB);
        assert!(rig.ask(request).starts_with("-OOM"), "{request}");
        assert_eq!(rig.ask("SET fits yet"), "+OK\r\n");

        rig.server.process.set_unused_memory(9 * MB);
        assert!(rig.ask(request).starts_with(':'), "{request}");
    }
}

#[test]
fn writes_fill_the_gaps_that_deletions_leave_in_a_full_container() {
    let mut rig = Rig::in_container();
    rig.server.process.set_unused_memory(3 * MB);

    for (used, unused, works) in [
        (150, 3, false),
        (100, 3, true),
        (100, 2, false),
        (150, 3, false),
        (150, 9, true),
    ] {
        rig.server.process.set_used_memory(used * MB);
        rig.server.process.set_unused_memory(unused * MB);
        assert_eq!(
            rig.ask("SET key value") == "+OK\r\n",
            works,
            "{used}, {unused} MB"
        );

        rig.pass(2 * SECOND_US);
        assert_eq!(
            rig.info().get("memory-full").is_none(),
            works,
            "{used}, {unused} MB"
        );
    }
}

#[test]
fn a_save_gives_way_before_a_write_is_refused() {
    let mut rig = Rig::in_container();
    rig.begin_save();
    rig.server.process.set_unused_memory(3 * MB);

    assert!(rig.ask("SET key value").starts_with("-OOM"));
    assert_eq!(rig.number("total_saves_begun_again"), 1);
    rig.finish_save();
    assert!(!rig.has_failed());
}

#[test]
fn the_alert_for_maxmemory_holds_as_long_as_writes_fail() {
    for policy in ["noeviction", "volatile-lru", "volatile-ttl"] {
        let mut rig = Rig::with(SimDisk::new(1), |config| {
            config.memory.maxmemory = (50 * MB).into()
        });
        rig.ask(&format!("CONFIG SET maxmemory-policy {policy}"));
        rig.ask("SET without ttl");
        rig.server.process.set_used_memory(51 * MB);
        assert!(rig.ask("SET key value").starts_with("-OOM"));

        for _ in 0..2 {
            rig.pass(70 * SECOND_US);
            assert!(rig.info().get("memory-full").is_some(), "{policy}");
        }
        assert!(rig.ask("SET key value").starts_with("-OOM"));
        rig.server.process.set_used_memory(MB);
        rig.pass(2 * SECOND_US);
        assert_eq!(rig.info().get("memory-full"), None, "{policy}");
    }
}

#[test]
fn a_rewrite_that_begins_again_loses_no_write() {
    let with_aof = |config: &mut Config| config.persistence.appendonly = true;
    let mut rig = Rig::with(SimDisk::new(1), with_aof);
    rig.disk.set_job_steps(0..=0);
    rig.push_jobs("jobs", 40);
    rig.server.process.set_available_memory(160 * MB);
    rig.server.process.set_unused_memory(100 * MB);
    rig.ask("BGREWRITEAOF");
    rig.push_jobs("jobs", 1);
    assert_eq!(rig.number("total_forks"), 1);

    rig.server.process.set_unused_memory(0);
    rig.pass(SECOND_US);
    rig.push_jobs("jobs", 1);
    rig.finish_save();
    assert!(rig.shows("aof_last_bgrewrite_status", "ok"));
    assert_eq!(Rig::with(rig.disk, with_aof).ask("LLEN jobs"), ":42\r\n");
}

#[test]
fn without_maxmemory_a_bitmap_may_take_the_free_memory() {
    let mut rig = Rig::with(SimDisk::new(1), |config| {
        config.limits.maxmemory_clients = MemoryOrPercent::Auto(4 * MB);
    });
    rig.server.process.set_used_memory(2 * MB);
    rig.server.process.set_available_memory(16 * MB);
    assert!(rig.ask("SETRANGE bits 15000000 x").starts_with("-OOM"));
    assert_eq!(rig.ask("SETRANGE bits 10000000 x"), ":10000001\r\n");
}

#[test]
fn reads_leave_the_access_clock_alone_while_a_child_saves() {
    let mut rig = Rig::new();
    rig.ask("SET key value");
    rig.pass(5 * SECOND_US);
    rig.begin_save();
    for read in ["GET key", "TOUCH key"] {
        rig.ask(read);
        assert_eq!(rig.ask("OBJECT IDLETIME key"), ":5\r\n", "{read}");
    }

    rig.finish_save();
    rig.ask("GET key");
    assert_eq!(rig.ask("OBJECT IDLETIME key"), ":0\r\n");
}

#[test]
fn writers_wait_for_room_in_the_buffers_and_the_snapshot_is_complete() {
    for (keys, value_bytes) in [(100, MB / 8), (6, 5 * MB)] {
        let mut rig = Rig::delete_during_slices(keys, value_bytes);
        assert!(rig.deleted() < keys);
        // The largest value does not count, and the last write crosses the limit.
        let buffers = rig.number("mem_not_counted_for_evict");
        let allowed = BUFFER_LIMIT + 2 * value_bytes + 3 * MB;
        assert!(buffers < allowed, "{buffers} bytes");

        rig.finish_save();
        assert_eq!(rig.deleted(), keys);
        assert_eq!(Rig::on(rig.disk).ask("DBSIZE"), format!(":{keys}\r\n"));
    }
}

#[test]
fn a_script_that_changes_an_undeclared_huge_value_holds_back_no_writer() {
    let mut rig = Rig::new();
    rig.ask("CONFIG SET snapshot-method slices rdb-key-save-delay 1000000");
    rig.ask(&format!("DEBUG POPULATE 1 key {}", 2 * BUFFER_LIMIT));
    rig.begin_save();
    assert_eq!(
        rig.ask("EVAL return(redis.call('DEL','key:0')) 0"),
        ":1\r\n"
    );
    assert_eq!(rig.ask("SET other value"), "+OK\r\n");

    rig.finish_save();
    let len = Rig::on(rig.disk).ask("STRLEN key:0");
    assert_eq!(len, format!(":{}\r\n", 2 * BUFFER_LIMIT));
}

#[test]
fn a_script_waits_for_a_huge_value_that_it_gets_in_argv() {
    let mut rig = Rig::new();
    rig.ask("CONFIG SET snapshot-method slices");
    rig.ask(&format!("DEBUG POPULATE 1 key {}", 2 * BUFFER_LIMIT));
    rig.server.process.set_used_memory(30 * MB);
    rig.begin_save();

    let script = "EVAL return(redis.call('DEL',ARGV[1])) 0";
    assert_eq!(rig.ask(&format!("{script} other")), ":0\r\n");
    rig.send(WRITER, &format!("{script} key:0"));
    rig.pass(1000);
    assert_eq!(rig.replies[WRITER], "");

    rig.finish_save();
    assert_eq!(rig.replies[WRITER], ":1\r\n");
    assert_eq!(Rig::on(rig.disk).ask("DBSIZE"), ":1\r\n");
}

#[test]
fn a_transaction_waits_for_all_its_values_instead_of_copying_them() {
    const LISTS: usize = 24;
    let mut rig = Rig::new();
    rig.ask("CONFIG SET snapshot-method slices");
    for list in 0..LISTS {
        rig.push_jobs(&format!("room{list}"), 20);
    }
    rig.server.process.set_used_memory(30 * MB);
    rig.begin_save();

    rig.send(WRITER, "MULTI");
    for list in 0..LISTS {
        rig.send(WRITER, &format!("RPUSH room{list} hello"));
    }
    rig.send(WRITER, "EXEC");
    rig.pass(1);
    assert!(!rig.replies[WRITER].contains(":21"));
    assert!(rig.number("mem_not_counted_for_evict") < BUFFER_LIMIT);
    assert_eq!(rig.number("current_save_holds_writes"), 1);

    rig.finish_save();
    assert_eq!(rig.replies[WRITER].matches(":21\r\n").count(), LISTS);
    assert_eq!(Rig::on(rig.disk).ask("LLEN room0"), ":20\r\n");
}

#[test]
fn writers_wait_only_briefly_for_a_stalled_disk_while_memory_is_free() {
    for (keys, value_bytes) in [(160, MB / 8), (1, 20 * MB)] {
        let mut rig = Rig::delete_during_slices(keys, value_bytes);
        rig.server.process.set_available_memory(1000 * MB);
        assert!(rig.deleted() < keys);

        for _ in 0..900 {
            rig.pass(1000);
        }
        assert_eq!(rig.deleted(), keys);
        assert!(rig.number("total_save_held_writes_ms") >= 250);

        rig.pass(20 * SECOND_US);
        rig.finish_save();
        assert_eq!(Rig::on(rig.disk).ask("DBSIZE"), format!(":{keys}\r\n"));
    }
}

#[test]
fn without_free_memory_a_stalled_disk_makes_the_save_begin_again() {
    const KEYS: usize = 100;
    let mut rig = Rig::delete_during_slices(KEYS, MB / 8);
    rig.pass(9 * SECOND_US);
    assert_eq!(rig.ask("GET missing"), "$-1\r\n");
    assert!(rig.deleted() < KEYS);

    rig.pass(2 * SECOND_US);
    assert!(!rig.has_failed());
    assert_eq!(rig.deleted(), KEYS);
    assert!(rig.number("mem_not_counted_for_evict") < BUFFER_LIMIT / 2);
    assert!(rig.disk.is_busy(), "the event loop has waited for the disk");

    rig.ask("SET later value");
    rig.finish_save();
    assert!(!rig.has_failed());
    assert_eq!(Rig::on(rig.disk).ask("DBSIZE"), ":1\r\n");
}

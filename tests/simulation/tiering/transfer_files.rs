//! A snapshot for replicas continues in a temporary file if they fall behind, with or without tiering. No writer waits for a
//! receiver, and the file never harms the server's own files.

use super::behaviour::{Rig, value};
use super::node::{Disks, Node};
use dovetail_base::{ConnId, Micros};
use dovetail_tests::Value;
use dovetail_tests::sim::{Call, SimDisk};
use std::path::Path;

const MB: u64 = 1 << 20;
const VALUE_BYTES: u64 = MB / 4;
/// These exceed a receiver's window and the buffers of a snapshot together.
const MANY_KEYS: u64 = 56;
/// These exceed only the window, which never gets into the file.
const FEW_KEYS: u64 = 16;
const WINDOW_BYTES: u64 = 2 * MB + VALUE_BYTES;
/// A transfer file leaves this much free, beyond the room for the next save.
const HEADROOM_BYTES: u64 = 128 * MB;
const MARK_BYTES: usize = 40;
const LINES: &str =
    "snapshot-method slices\nrdbcompression no\nrepl-diskless-sync-delay 0\nsave 3600 1\n";

/// A server without tiering, and a client.
struct Primary {
    node: Node,
    client: ConnId,
    files: SimDisk,
}

impl Primary {
    fn start(files: SimDisk) -> Self {
        Self::start_with(files, LINES)
    }

    fn start_with(files: SimDisk, lines: &str) -> Self {
        let mut node = Node::start(&Disks::untiered(files.clone()), lines, 1, Micros(0));
        let client = node.connect();
        Self {
            node,
            client,
            files,
        }
    }

    fn with_keys(keys: u64) -> Self {
        let mut primary = Self::start(SimDisk::new(1));
        primary.expect_ok(&format!("DEBUG POPULATE {keys} key {VALUE_BYTES}"));
        primary
    }

    fn expect_ok(&mut self, command: &str) {
        assert_eq!(self.node.ask(self.client, command), Value::ok());
    }

    /// Connects a receiver that stalls after `capacity` bytes.
    fn stalling_receiver(&mut self, capacity: u64) -> ConnId {
        let conn = self.node.connect();
        assert_eq!(self.node.ask(conn, "REPLCONF capa eof"), Value::ok());
        self.node
            .stop_reading(conn, usize::try_from(capacity).expect("it is small"));
        self.node.send(conn, &["SYNC"]);
        self.node.tick();
        conn
    }

    /// Connects a receiver that reads nothing, and waits until its snapshot is written.
    fn stalled_receiver(&mut self) -> ConnId {
        let conn = self.stalling_receiver(0);
        await_end_of_save(&mut self.node);
        conn
    }

    /// Connects a receiver that reads nothing, and waits until the first write to its file has begun, which takes `steps`.
    fn receiver_with_slow_write(&mut self, steps: u64) -> ConnId {
        let conn = self.stalling_receiver(0);
        // By then the buffers are filled, and the snapshot only waits.
        let later = self.node.now.plus(Micros(500_000));
        self.node.until("time passes", |node| node.now >= later);
        self.files.set_job_steps(steps..=steps);
        self.node
            .until("a write begins", |node| node.disks.files.is_busy());
        assert!(self.has_logged("continues through a temporary file"));
        conn
    }

    fn has_logged(&mut self, part: &str) -> bool {
        let lines = self.node.process.take_lines();
        lines.iter().any(|(_, line)| line.contains(part))
    }

    fn await_close(&mut self, conn: ConnId) {
        self.node.until("the receiver is dropped", |node| {
            node.take_bytes(conn).is_none()
        });
        self.node.tick();
    }

    /// Asserts that no file is left, that writes work, and that the next full resync succeeds.
    fn expect_recovery(&mut self) {
        await_end_of_save(&mut self.node);
        self.node
            .until("the file goes", |node| node.disks.files.used() == 0);
        self.expect_ok("SET key:0 new");
        let conn = ask_for_snapshot(&mut self.node, "");
        assert_eq!(keys_in(&receive(&mut self.node, conn)), FEW_KEYS);
    }
}

fn ask_for_snapshot(node: &mut Node, options: &str) -> ConnId {
    let conn = node.connect();
    assert_eq!(
        node.ask(conn, &format!("REPLCONF capa eof{options}")),
        Value::ok()
    );
    node.send(conn, &["SYNC"]);
    node.tick();
    conn
}

fn await_end_of_save(node: &mut Node) {
    let client = node.connect();
    node.until("the save ends", |node| {
        node.metric(client, "rdb_bgsave_in_progress") == 0
    });
}

/// Reads a whole diskless snapshot.
fn receive(node: &mut Node, conn: ConnId) -> Vec<u8> {
    const HEAD_BYTES: usize = "$EOF:\r\n".len() + MARK_BYTES;
    let mut bytes = Vec::new();
    node.resume_reading(conn);
    node.until("the snapshot ends", |node| {
        bytes.append(&mut node.take_bytes(conn).expect("the receiver is connected"));
        let bytes = bytes.trim_ascii_start();
        bytes.len() > HEAD_BYTES && bytes.ends_with(&bytes["$EOF:".len()..][..MARK_BYTES])
    });
    bytes.truncate(bytes.len() - MARK_BYTES);
    bytes.trim_ascii_start()[HEAD_BYTES..].to_vec()
}

fn keys_in(snapshot: &[u8]) -> u64 {
    let files = SimDisk::new(1);
    files.put_file(&Path::new(SimDisk::HOME).join("dump.rdb"), snapshot);
    let mut copy = Primary::start(files);
    copy.node.metric(copy.client, "rdb_last_load_keys_loaded")
}

#[test]
fn a_receiver_that_keeps_up_needs_no_disk() {
    let mut primary = Primary::with_keys(MANY_KEYS);
    primary.files.fail_often(Call::Open, 256, libc::EIO);
    let conn = ask_for_snapshot(&mut primary.node, "");
    assert_eq!(keys_in(&receive(&mut primary.node, conn)), MANY_KEYS);
    assert_eq!(primary.files.stats().faults, 0);
    assert!(primary.has_logged("Synchronization with replica"));
}

#[test]
fn the_file_continues_where_the_receiver_has_stalled() {
    let mut primary = Primary::with_keys(FEW_KEYS);
    // This value is too long to be compressed, and it is sent in many pieces.
    primary.expect_ok(&format!("DEBUG POPULATE 1 long {}", 5 * MB));
    let conn = ask_for_snapshot(&mut primary.node, "");
    let whole_bytes = receive(&mut primary.node, conn).len() as u64;
    primary.node.close(conn);

    for capacity in (0..whole_bytes - WINDOW_BYTES).step_by(700_000) {
        primary.files.set_job_steps(0..=3);
        let written_before = primary.files.stats().bytes;
        let conn = primary.stalling_receiver(capacity);
        await_end_of_save(&mut primary.node);

        let written = primary.files.stats().bytes - written_before;
        assert!((1..whole_bytes - capacity).contains(&written), "{capacity}");
        // Loading verifies the checksum.
        assert_eq!(keys_in(&receive(&mut primary.node, conn)), FEW_KEYS + 1);
        primary.node.close(conn);
    }
}

#[test]
fn a_receiver_that_stalls_in_a_huge_value_takes_no_memory_from_the_keys() {
    let mut primary = Primary::with_keys(0);
    primary.expect_ok(&format!("DEBUG POPULATE 1 huge {}", 24 * MB));
    let client = primary.client;
    let counted = |node: &mut Node| {
        node.metric(client, "used_memory") - node.metric(client, "mem_not_counted_for_evict")
    };
    let before = counted(&mut primary.node);

    primary.stalling_receiver(8 * MB);
    primary.node.until("the save ends", |node| {
        assert!(counted(node) < before + 2 * WINDOW_BYTES);
        node.metric(client, "rdb_bgsave_in_progress") == 0
    });
    assert!(counted(&mut primary.node) < before + 2 * WINDOW_BYTES);
}

#[test]
fn a_stalled_receiver_holds_up_neither_writers_nor_another_receiver() {
    let mut primary = Primary::with_keys(MANY_KEYS);
    primary.expect_ok("CONFIG SET repl-diskless-sync-delay 100 repl-diskless-sync-max-replicas 2");
    let node = &mut primary.node;
    let slow = ask_for_snapshot(node, "");
    node.stop_reading(slow, 0);
    let fast = ask_for_snapshot(node, "");

    let deletions = Vec::from_iter((0..MANY_KEYS).map(|key| format!("DEL key:{key}")));
    node.ask_all(primary.client, &deletions);
    let snapshot = receive(node, fast);
    assert_eq!(keys_in(&snapshot), MANY_KEYS);
    assert!(primary.files.used() >= snapshot.len() as u64 - WINDOW_BYTES);

    assert!(receive(node, slow) == snapshot);
    assert!(primary.has_logged("because writes would have to wait"));
    assert_eq!(primary.files.used(), 0);
}

#[test]
fn a_child_releases_the_cold_store_although_its_receiver_stalls() {
    let mut rig = Rig::new(&format!("{LINES}snapshot-method fork"));
    let keys = (3 << 20) / value(0).len();
    rig.fill(0..keys);
    let conn = ask_for_snapshot(&mut rig.node, "");
    rig.node.stop_reading(conn, 0);
    await_end_of_save(&mut rig.node);
    assert_eq!(rig.metric("total_forks"), 1);
    assert_eq!(keys_in(&receive(&mut rig.node, conn)), keys as u64);
}

#[test]
fn the_file_goes_when_its_receiver_times_out() {
    let mut primary = Primary::with_keys(FEW_KEYS);
    primary.expect_ok("CONFIG SET repl-timeout 2");
    let conn = primary.stalled_receiver();
    assert!(primary.files.used() > FEW_KEYS * VALUE_BYTES - WINDOW_BYTES);
    primary.await_close(conn);
    primary.expect_recovery();
}

#[test]
fn the_file_goes_when_the_next_save_needs_its_room() {
    let mut primary = Primary::with_keys(FEW_KEYS);
    primary.expect_ok("CONFIG SET repl-timeout 1000000");
    let conn = primary.stalled_receiver();
    let capacity = FEW_KEYS * VALUE_BYTES + MB;
    primary.files.set_capacity(Some(capacity));
    primary.await_close(conn);
    primary.expect_recovery();
    primary.expect_ok("SAVE");
}

#[test]
fn a_save_that_uses_the_reserved_room_drops_no_receiver() {
    let mut primary = Primary::with_keys(FEW_KEYS);
    primary.expect_ok("SAVE");
    let conn = primary.stalled_receiver();
    let reserve = FEW_KEYS * VALUE_BYTES + 2 * MB + HEADROOM_BYTES;
    primary
        .files
        .set_capacity(Some(primary.files.used() + reserve));

    primary.expect_ok("CONFIG SET rdb-key-save-delay 10000");
    primary.node.ask(primary.client, "BGSAVE");
    await_end_of_save(&mut primary.node);
    assert_eq!(keys_in(&receive(&mut primary.node, conn)), FEW_KEYS);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_history_counts_the_file_as_free_space() {
    const KEYS: u64 = 448;
    let history = "appendonly yes\nhistory-retention 1h 1gb\nrepl-timeout 1000000";
    let mut primary = Primary::start_with(SimDisk::new(1), &format!("{LINES}{history}\n"));
    primary.expect_ok(&format!("DEBUG POPULATE {KEYS} key {VALUE_BYTES}"));
    primary.expect_ok("SAVE");

    // This is just enough for the file. What it leaves is less than the two snapshots and the tenth of the disk that the
    // history keeps free.
    let room = 2 * KEYS * VALUE_BYTES + HEADROOM_BYTES + 10 * MB;
    primary
        .files
        .set_capacity(Some(primary.files.used() + room));
    let conn = primary.stalled_receiver();

    for _ in 0..3 {
        primary.expect_ok("SET key:0 new");
        let end = primary.node.now.plus(Micros::from_secs(1));
        primary
            .node
            .until("a second passes", |node| node.now >= end);
    }
    assert!(!primary.has_logged("paused"));
    assert_eq!(keys_in(&receive(&mut primary.node, conn)), KEYS);
}

/// A primary with `free_bytes` on its disk, whose first snapshot for a receiver has held up writers and was given up.
fn after_held_writes(free_bytes: u64) -> Primary {
    let mut primary = Primary::with_keys(MANY_KEYS);
    primary.files.set_capacity(Some(free_bytes));
    let conn = primary.stalling_receiver(0);
    let renewals = Vec::from_iter((0..MANY_KEYS).map(|key| format!("EXPIRE key:{key} 3600")));
    primary.node.ask_all(primary.client, &renewals);
    assert_eq!(primary.node.take_bytes(conn), None);

    // With that much memory on one core, the default prefers slices. The estimate of a snapshot grows just as much.
    const BALLAST_BYTES: u64 = 130 * MB;
    primary.node.process.set_cpu_percent(100);
    primary.node.process.set_used_memory(BALLAST_BYTES);
    primary.files.set_capacity(Some(BALLAST_BYTES + free_bytes));
    primary.expect_ok("CONFIG SET snapshot-method auto repl-timeout 1000000");
    primary
}

#[test]
fn the_retry_uses_a_file_if_the_data_fit_once_and_forks_otherwise() {
    for (free_bytes, forks) in [(MANY_KEYS * VALUE_BYTES * 3 / 2, 0), (MB, 1)] {
        let mut primary = after_held_writes(free_bytes);
        let conn = primary.stalling_receiver(0);
        let deletions = Vec::from_iter((0..MANY_KEYS).map(|key| format!("DEL key:{key}")));
        primary.node.ask_all(primary.client, &deletions);

        assert_eq!(keys_in(&receive(&mut primary.node, conn)), MANY_KEYS);
        assert_eq!(primary.node.metric(primary.client, "total_forks"), forks);
        primary
            .node
            .until("no file is left, not even dump.rdb", |node| {
                node.disks.files.used() == 0
            });
    }
}

#[test]
fn without_a_file_and_a_child_the_retry_lets_the_writers_of_a_huge_value_wait() {
    let mut primary = Primary::with_keys(0);
    primary.expect_ok(&format!("DEBUG POPULATE 1 huge {}", 16 * MB));
    primary.files.set_capacity(Some(MB));
    let first = primary.stalling_receiver(0);
    primary.node.ask(primary.client, "APPEND huge:0 x");
    assert_eq!(primary.node.take_bytes(first), None);

    let second = primary.stalling_receiver(0);
    let writer = primary.node.connect();
    primary.node.send(writer, &["APPEND huge:0 x"]);
    let later = primary.node.now.plus(Micros::from_secs(10));
    primary.node.until("time passes", |node| node.now >= later);
    assert_eq!(keys_in(&receive(&mut primary.node, second)), 1);
    assert_eq!(primary.node.take_replies(writer).len(), 1);
}

#[test]
fn the_file_of_a_retry_gives_its_room_to_a_save() {
    let mut primary = after_held_writes(MANY_KEYS * VALUE_BYTES * 3 / 2);
    let conn = primary.stalled_receiver();
    primary.expect_ok("CONFIG SET rdb-key-save-delay 10000");
    primary.node.ask(primary.client, "BGSAVE");
    primary.await_close(conn);
    await_end_of_save(&mut primary.node);
    primary.expect_ok("SET key:0 new");

    let conn = ask_for_snapshot(&mut primary.node, "");
    assert_eq!(keys_in(&receive(&mut primary.node, conn)), MANY_KEYS);
    assert_eq!(primary.node.metric(primary.client, "total_forks"), 1);
}

#[test]
fn a_stalled_disk_ends_the_transfer_even_without_writers() {
    let mut primary = Primary::with_keys(FEW_KEYS);
    primary.expect_ok("CONFIG SET repl-timeout 1000000");
    let conn = primary.receiver_with_slow_write(1_000_000);
    primary.node.resume_reading(conn);
    let since = primary.node.now;
    primary.await_close(conn);
    assert!(primary.node.now.minus(since) < Micros::from_secs(12));
}

#[test]
fn a_failed_file_refuses_no_write_and_the_next_attempt_does_without() {
    for call in [Call::Open, Call::Write, Call::Read] {
        let mut primary = Primary::with_keys(FEW_KEYS);
        primary.expect_ok("CONFIG SET repl-timeout 1000000");
        primary.files.fail_often(call, 256, libc::EIO);
        let conn = primary.stalled_receiver();
        primary.node.resume_reading(conn);
        primary.await_close(conn);

        let conn = primary.stalling_receiver(0);
        assert!(primary.has_logged("cannot go through a file"));
        assert_eq!(keys_in(&receive(&mut primary.node, conn)), FEW_KEYS);
        primary.expect_recovery();
    }
}

#[test]
fn a_receiver_that_leaves_does_not_make_the_server_wait_for_the_disk() {
    let mut primary = Primary::with_keys(FEW_KEYS);
    let conn = primary.receiver_with_slow_write(1000);
    primary.node.close(conn);
    primary.node.tick();
    assert!(primary.files.is_busy());

    primary.files.set_job_steps(0..=0);
    primary.files.finish();
    primary.expect_recovery();
}

#[test]
fn a_stalled_disk_holds_up_neither_a_flush_nor_the_next_attempt() {
    let mut primary = Primary::with_keys(FEW_KEYS);
    // The trailing space gives an empty argument.
    primary.expect_ok("CONFIG SET save ");
    let conn = primary.receiver_with_slow_write(1_000_000);
    primary.files.hang_running_jobs();
    primary.files.set_job_steps(0..=0);
    primary.expect_ok("CONFIG SET repl-diskless-sync-delay 1");
    primary.expect_ok("FLUSHALL");
    primary.await_close(conn);

    primary.expect_ok("SET key new");
    let conn = ask_for_snapshot(&mut primary.node, "");
    assert_eq!(keys_in(&receive(&mut primary.node, conn)), 1);
    assert!(primary.files.is_busy());
    assert!(primary.has_logged("the disk has not finished a write"));
}

#[test]
fn the_next_start_removes_the_file_of_a_killed_server() {
    let mut primary = Primary::with_keys(MANY_KEYS);
    primary.expect_ok("CONFIG SET rdb-key-save-delay 100000");
    primary.stalling_receiver(0);
    primary
        .node
        .until("the file grows", |node| node.disks.files.used() > 0);
    // A killed process runs no destructor.
    std::mem::forget(primary.node);
    primary.files.crash_process();
    assert!(primary.files.used() > 0);
    assert_eq!(Primary::start(primary.files).files.used(), 0);
}

#[test]
fn a_replica_can_ask_for_a_snapshot_without_compression_and_checksum() {
    let mut primary = Primary::with_keys(1);
    primary.expect_ok("CONFIG SET rdbcompression yes");
    for (options, is_plain) in [("", false), (" rdb-no-compress 1 rdb-no-checksum 1", true)] {
        let conn = ask_for_snapshot(&mut primary.node, options);
        let snapshot = receive(&mut primary.node, conn);
        assert_eq!(snapshot.len() as u64 > VALUE_BYTES, is_plain);
        assert_eq!(snapshot.ends_with(&[0; 8]), is_plain);
    }
}

//! A log with disk errors can be switched off: clients that wait for it must get their replies.

use super::model::text_request;
use super::server::{ReplyBytes, SimServer, at};
use dovetail_config::{AppendFsync, Config, SnapshotMethod};
use dovetail_tests::sim::{Call, SimDisk};

const NOW_US: u64 = 1_000_000;
/// The number of iterations in which all possible replies arrive.
const ITERATIONS: u32 = 50;

fn begin(disk: &SimDisk, pid: u32) -> SimServer {
    let mut config = Config::default();
    config.process.dir = SimDisk::HOME.into();
    config.persistence.appendonly = true;
    config.persistence.appendfsync = AppendFsync::Always;
    config.persistence.snapshot_method = SnapshotMethod::Fork;
    let mut server = SimServer::begin(disk, config, pid, at(NOW_US));
    server.load(at(NOW_US));
    server
}

/// Sends a request; returns all replies that arrive afterwards, with their connections.
fn request(server: &mut SimServer, disk: &SimDisk, conn: usize, words: &[&str]) -> Vec<ReplyBytes> {
    server.deliver(at(NOW_US), conn, &text_request(words));
    let mut received = Vec::new();
    for _ in 0..ITERATIONS {
        received.extend(server.tick(at(NOW_US)));
        disk.tick();
    }
    received
}

fn ok(conn: usize) -> ReplyBytes {
    (conn, b"+OK\r\n".to_vec())
}

/// Makes disk calls of this kind fail and switches the log off. Returns the value that the log contains after
/// a restart.
fn switch_off(call: Call, errno: i32) -> Vec<u8> {
    let disk = SimDisk::new(5);
    let mut server = begin(&disk, 100);
    let writer = server.connect(at(NOW_US));
    let admin = server.connect(at(NOW_US));
    let answer = request(&mut server, &disk, writer, &["SET", "a", "1"]);
    assert_eq!(answer, [ok(writer)]);

    disk.fail_often(call, 256, errno);
    // Prevent the rewrite that would repair the log.
    server.process.refuse_next();
    assert_eq!(request(&mut server, &disk, writer, &["SET", "a", "2"]), []);
    let refused = request(&mut server, &disk, admin, &["SET", "a", "3"]);
    assert!(refused[0].1.starts_with(b"-MISCONF"), "{refused:?}");

    let mut answers = request(
        &mut server,
        &disk,
        admin,
        &["CONFIG", "SET", "appendonly", "no"],
    );
    answers.sort();
    assert_eq!(answers, [ok(writer), ok(admin)], "no client waits any more");
    let lines = server.process.take_lines();
    let is_told = |text: &str| {
        text.starts_with("The AOF was turned off, but its last changes could not be written: ")
    };
    assert!(lines.iter().any(|(_, line)| is_told(line)), "{lines:?}");
    let answer = request(&mut server, &disk, writer, &["SET", "a", "4"]);
    assert_eq!(answer, [ok(writer)]);

    disk.clear_faults();
    drop(server);
    disk.crash_process();
    let mut server = begin(&disk, 101);
    let conn = server.connect(at(NOW_US));
    let answer = request(&mut server, &disk, conn, &["GET", "a"]);
    answer.into_iter().flat_map(|(_, bytes)| bytes).collect()
}

#[test]
fn a_log_that_cannot_be_written_can_be_switched_off() {
    let found = switch_off(Call::Write, libc::ENOSPC);
    assert_eq!(found, b"$1\r\n1\r\n", "the log keeps its old content");
}

#[test]
fn a_log_that_cannot_be_synced_can_be_switched_off() {
    let found = switch_off(Call::Sync, libc::EIO);
    assert_eq!(found, b"$1\r\n2\r\n", "the write reached the file");
}

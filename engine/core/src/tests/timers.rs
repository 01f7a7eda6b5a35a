//! No timer fires early: each is tested a microsecond before its end, and at its end.

use super::replication::{attach_replica, follow_primary, info, rig_with};
use super::*;
use dovetail_seam::host::{AllocatorHost, ConfigHost, ForkHost, LogHost, NetworkHost, ProcessHost};
use dovetail_seam::log_event::LogEvent;
use std::cell::Cell;

/// The time at which a [`Rig`] starts.
const START_MS: u64 = 1_000_000;

impl Rig {
    fn advance_us(&mut self, micros: u64) {
        self.micros += micros;
        self.end_iteration();
    }

    /// Runs commands, and returns their replies in one line.
    fn line(&mut self, client: usize, lines: &[&str]) -> String {
        self.run(client, lines).trim_end().replace("\r\n", " ")
    }

    /// Lets the iteration that has just ended have taken `millis`.
    fn prolong_iteration(&mut self, millis: u64) {
        self.millis += millis;
        self.engine.wait_timeout(self.now());
    }
}

/// A server and a client, in the last microsecond of a millisecond. Rounding down loses most there.
fn late_in_a_millisecond() -> (Rig, usize) {
    let (mut rig, client) = rig_with(&[]);
    rig.advance_us(999);
    (rig, client)
}

#[test]
fn keys_and_elements_live_for_their_whole_ttl() {
    let cases: [(&[&str], &str); 7] = [
        (&["SET k v PX 10"], "EXISTS k"),
        (&["PSETEX k 10 v"], "TOUCH k"),
        (&["SET k v", "GETEX k PX 10"], "STRLEN k"),
        (&["RPUSH k v", "PEXPIRE k 10"], "LLEN k"),
        // Only active expiry changes this count.
        (&["SET k v PX 10"], "DBSIZE"),
        (
            &["HSET k f v g v", "HPEXPIRE k 10 FIELDS 1 f"],
            "HEXISTS k f",
        ),
        (&["HSETEX k PX 10 FIELDS 1 f v"], "DBSIZE"),
    ];
    for (setup, probe) in cases {
        let (mut rig, client) = late_in_a_millisecond();
        rig.run(client, setup);
        rig.advance_us(10_000);
        assert_eq!(rig.line(client, &[probe]), ":1", "{setup:?}");
        rig.advance_us(1);
        assert_eq!(rig.line(client, &[probe]), ":0", "{setup:?}");
    }
}

/// The replies are those of Redis 8.8, except for HPTTL: Redis gives -2 although it still has the field.
#[test]
fn replies_in_the_millisecond_of_the_expire_time() {
    let (mut rig, client) = rig_with(&[]);
    let setup = [
        "SET k v PX 10",
        "HSETEX h PX 10 FIELDS 1 f v",
        "MSET a 1 b 1",
        "HSET c f v",
    ];
    rig.run(client, &setup);
    rig.advance_ms(10);

    let reads = ["GET k", "PTTL k", "TTL k", "KEYS k", "SET k w NX"];
    assert_eq!(rig.line(client, &reads), "$1 v :0 :0 *1 $1 k $-1");
    let reads = ["HGET h f", "HLEN h", "HPTTL h FIELDS 1 f"];
    assert_eq!(rig.line(client, &reads), "$1 v :1 *1 :0");
    let rescues = ["PERSIST k", "HPERSIST h FIELDS 1 f"];
    assert_eq!(rig.line(client, &rescues), ":1 *1 :1");

    // A command that sets the present time deletes at once.
    let now = START_MS + 10;
    let deletions = [
        "PEXPIRE a 0",
        &format!("GETEX b PXAT {now}"),
        &format!("HPEXPIREAT c {now} FIELDS 1 f"),
        &format!("SET d v PXAT {now}"),
        "EXISTS a b c d",
    ];
    assert_eq!(rig.line(client, &deletions), ":1 $1 1 *1 :2 +OK :0");
}

#[test]
fn a_replica_shows_a_key_as_long_as_its_primary_does() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    let at = (rig.millis + 10).to_string();
    rig.send(
        primary,
        &wire(&[b"SET", b"k", b"v", b"PXAT", at.as_bytes()]),
    );
    rig.advance_us(10_999);
    assert_eq!(rig.line(client, &["EXISTS k"]), ":1");
    rig.advance_us(1);
    assert_eq!(rig.line(client, &["EXISTS k"]), ":0");
}

#[test]
fn waits_last_for_their_whole_timeout() {
    let cases: [(&[&str], u64, &str); 7] = [
        (&["BLPOP k 0.01"], 10_000, "*-1\r\n"),
        // A fraction of a millisecond is rounded up.
        (&["BLPOP k 0.0001"], 1_000, "*-1\r\n"),
        (&["BZPOPMIN k 0.0015"], 2_000, "*-1\r\n"),
        (&["XREAD BLOCK 10 STREAMS k $"], 10_000, "*-1\r\n"),
        (&["WAIT 1 10"], 10_000, ":0\r\n"),
        (&["WAITAOF 0 1 10"], 10_000, "*2\r\n:0\r\n:0\r\n"),
        (&["CLIENT PAUSE 10 WRITE", "INCR k"], 10_000, ":1\r\n"),
    ];
    for (commands, micros, reply) in cases {
        let (mut rig, client) = late_in_a_millisecond();
        rig.run(client, commands);
        rig.advance_us(micros - 1);
        assert_eq!(rig.received(client), "", "{commands:?}");
        rig.advance_us(1);
        assert_eq!(rig.received(client), reply, "{commands:?}");
    }
}

#[test]
fn failover_waits_for_its_whole_timeout() {
    let (mut rig, client) = late_in_a_millisecond();
    attach_replica(&mut rig, 7001);
    rig.run(client, &["SET k v", "FAILOVER TIMEOUT 10"]);
    rig.advance_us(9_999);
    assert_eq!(
        info(&mut rig, client, "master_failover_state"),
        "waiting-for-sync"
    );
    rig.advance_us(1);
    assert_eq!(
        info(&mut rig, client, "master_failover_state"),
        "no-failover"
    );
}

#[test]
fn a_pending_entry_is_claimed_only_after_its_whole_idle_time() {
    for claim in [
        "XCLAIM s g bob 10 7-7",
        "XAUTOCLAIM s g bob 10 0",
        "XPENDING s g IDLE 10 - + 1",
        "XPENDING s g IDLE 10 - + 1 ann",
        "XREADGROUP GROUP g bob CLAIM 10 STREAMS s >",
    ] {
        let (mut rig, client) = late_in_a_millisecond();
        let setup = [
            "XADD s 7-7 f v",
            "XGROUP CREATE s g 0",
            "XREADGROUP GROUP g ann STREAMS s >",
        ];
        rig.run(client, &setup);
        rig.advance_us(9_999);
        assert!(!rig.run(client, &[claim]).contains("7-7"), "{claim}");
        // A client that has slept for exactly the idle time must get the entry, as on Redis.
        rig.advance_us(1);
        assert!(rig.run(client, &[claim]).contains("7-7"), "{claim}");
    }
}

#[test]
fn an_idempotent_id_is_remembered_for_its_whole_duration() {
    let (mut rig, client) = late_in_a_millisecond();
    let add = ["XADD s IDMP producer id * f v"];
    let first = rig.run(client, &add);
    rig.advance_us(100_000_000);
    assert_eq!(rig.run(client, &add), first);
    rig.advance_us(1);
    assert_ne!(rig.run(client, &add), first);
}

#[test]
fn the_idle_time_of_a_client_begins_after_its_slow_command() {
    let (mut rig, client) = rig_with(&[(b"timeout", b"2")]);
    rig.run(client, &["PING"]);
    rig.prolong_iteration(3_000);
    rig.advance_ms(2_000);
    assert!(!rig.is_closed(client));
    rig.advance_ms(100);
    assert!(rig.is_closed(client));
}

#[test]
fn a_replica_does_not_blame_its_primary_for_its_own_slow_command() {
    let (mut rig, client) = rig_with(&[(b"repl-timeout", b"2")]);
    let primary = follow_primary(&mut rig, client);
    rig.send(primary, &wire(&[b"PING"]));
    rig.end_iteration();
    rig.prolong_iteration(3_000);
    rig.advance_ms(2_000);
    assert!(!rig.is_closed(primary));
    rig.advance_ms(1_000);
    assert!(rig.is_closed(primary));
}

#[test]
fn a_replica_does_not_take_its_own_output_for_a_sign_of_its_primary() {
    let (mut rig, client) = rig_with(&[(b"repl-timeout", b"2")]);
    let primary = follow_primary(&mut rig, client);
    rig.send(primary, &wire(&[b"PING"]));
    rig.end_iteration();
    rig.advance_ms(1_500);
    let conn = rig.peers[primary].id;
    rig.event(Event::Drained { conn });
    rig.advance_ms(1_500);
    assert!(rig.is_closed(primary));
}

#[test]
fn a_client_is_not_idle_while_a_long_transfer_advances() {
    let (mut rig, reader) = rig_with(&[(b"timeout", b"3")]);
    let writer = rig.connect();
    let (download, upload) = (rig.peers[reader].id, rig.peers[writer].id);
    for unsent in (1..10).rev() {
        rig.event(Event::Stalled {
            conn: download,
            unsent,
        });
        rig.event(Event::Filling { conn: upload });
        rig.advance_ms(1_000);
    }
    assert!(!rig.is_closed(reader) && !rig.is_closed(writer));

    // More output that waits is no progress.
    for unsent in 2..8 {
        if !rig.is_closed(reader) {
            rig.event(Event::Stalled {
                conn: download,
                unsent,
            });
        }
        rig.advance_ms(1_000);
    }
    assert!(rig.is_closed(reader) && rig.is_closed(writer));
}

thread_local! {
    /// The microseconds since the first iteration began, which only [`RunningHost`] and [`stopwatch`] know.
    static ELAPSED_US: Cell<u64> = const { Cell::new(0) };
}

fn stopwatch() -> u64 {
    ELAPSED_US.get() * 1000
}

/// A stopwatch by which each command, and each call of `os.clock`, takes a millisecond.
pub(super) fn slow_stopwatch() -> u64 {
    ELAPSED_US.set(ELAPSED_US.get() + 1000);
    stopwatch()
}

/// A host whose clocks run on during an iteration.
struct RunningHost;

impl ProcessHost for RunningHost {
    fn read_clocks(&mut self) -> Option<Now> {
        let micros = START_MS * 1000 + ELAPSED_US.get();
        Some(Now {
            monotonic: Micros(micros),
            unix_us: micros,
        })
    }
}

impl LogHost for RunningHost {
    fn log(&mut self, _event: LogEvent, _line: &str) {}
}

impl AllocatorHost for RunningHost {}
impl ForkHost for RunningHost {}
impl NetworkHost for RunningHost {}
impl ConfigHost for RunningHost {}

pub(super) fn with_running_clocks(clock_ns: fn() -> u64) -> (Rig, usize) {
    ELAPSED_US.set(0);
    let mut options = parts_with(&[]);
    options.host = Box::new(RunningHost);
    options.clock_ns = clock_ns;
    let mut rig = Rig::with(options);
    let client = rig.connect();
    (rig, client)
}

#[test]
fn a_request_that_arrives_during_a_long_iteration_gets_its_whole_ttl_and_timeout() {
    let (mut rig, client) = with_running_clocks(stopwatch);
    ELAPSED_US.set(50_995);
    rig.run(client, &["PING"]);

    // The last reading is only 5 microseconds old, but its millisecond is over.
    ELAPSED_US.set(51_000);
    let replies = rig.line(
        client,
        &["SET k v PX 10", "PEXPIRETIME k", "BLPOP list 0.01"],
    );
    assert_eq!(replies, format!("+OK :{}", START_MS + 61));

    rig.advance_us(60_999);
    assert_eq!(rig.received(client), "");
    rig.advance_us(1);
    assert_eq!(rig.received(client), "*-1\r\n");
}

#[test]
fn time_passes_between_the_requests_of_a_pipeline_but_not_in_a_transaction() {
    let (mut rig, client) = with_running_clocks(slow_stopwatch);
    let slow = "EVAL \"for n = 1, 200 do os.clock() end\" 0";
    let pipeline = [
        "SET old v PX 100",
        slow,
        "SET new v PX 100",
        "EXISTS old",
        "EXISTS new",
    ];
    assert_eq!(rig.line(client, &pipeline), "+OK $-1 +OK :0 :1");

    rig.run(client, &["MULTI", "SET old v PX 100", slow, "PTTL old"]);
    assert_eq!(rig.line(client, &["EXEC"]), "*3 +OK $-1 :100");
}

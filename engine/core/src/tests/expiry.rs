//! Active expiry, with both values of `expiry-cycle`.

use super::{Rig, parts_with};
use dovetail_base::Micros;
use dovetail_seam::machine::Machine as _;
use std::cell::Cell;

/// A monotonic clock that moves by one millisecond with each reading.
pub(super) fn ticking() -> u64 {
    thread_local!(static READS: Cell<u64> = const { Cell::new(0) });
    READS.with(|reads| {
        reads.set(reads.get() + 1);
        reads.get() * 1_000_000
    })
}

impl Rig {
    /// Keys in all databases, expired ones included.
    fn keys(&self) -> usize {
        self.engine
            .server
            .keyspace
            .iter()
            .map(dovetail_dataset::keyspace::Db::len)
            .sum()
    }

    /// `count` keys, named after `prefix`, with these options.
    fn fill(&mut self, conn: usize, prefix: &str, count: u32, options: &str) {
        let requests = (0..count).map(|n| format!("SET {prefix}{n} v {options}"));
        self.run_many(conn, requests, "+OK\r\n");
    }

    pub(super) fn must_continue(&mut self) -> bool {
        self.engine.wait_timeout(self.now()) == Some(Micros(0))
    }

    /// Runs iterations until the engine may sleep. Returns their number, and the most keys that were removed in
    /// one iteration.
    fn run_until_idle(&mut self) -> (usize, usize) {
        let mut iterations = 0;
        let mut most = 0;
        while self.must_continue() {
            let before = self.keys();
            self.end_iteration();
            most = most.max(before - self.keys());
            iterations += 1;
            assert!(iterations < 100_000, "it comes to rest");
        }
        (iterations, most)
    }
}

#[test]
fn many_expired_keys_are_removed_in_slices() {
    let mut rig = Rig::new();
    let conn = rig.connect();
    rig.fill(conn, "k", 8_000, "PXAT 2000000");
    rig.fill(conn, "later", 100, "PXAT 2000001");
    rig.fill(conn, "never", 10, "");
    rig.advance_ms(1_000_001);
    assert!(rig.keys() > 7_000, "one slice at a time");
    assert!(
        rig.must_continue(),
        "the rest does not wait for the next cycle"
    );
    let (iterations, most) = rig.run_until_idle();
    assert_eq!(rig.keys(), 110, "what is due and nothing else");
    assert!(
        iterations > 20 && most < 1000,
        "{iterations} turns of {most} keys at most"
    );
    assert_eq!(rig.engine.server.keyspace.stats.expired, 8_000);
    rig.advance_ms(1);
    rig.run_until_idle();
    assert_eq!(rig.keys(), 10);
}

#[test]
#[cfg(debug_assertions)]
#[should_panic = "a job has work, but the event loop would sleep"]
fn a_job_with_work_but_no_deadline_fails_the_check() {
    let mut rig = Rig::new();
    let conn = rig.connect();
    rig.fill(conn, "k", 100, "PX 1");

    // The keys expire behind the back of the job, long before the next cycle of periodic work.
    let server = &mut rig.engine.server;
    server.now.unix_us += 5_000;
    server.keyspace.set_now(server.now);
    rig.engine.check_deadlines();
}

#[test]
fn no_database_starves_the_expiry_of_another() {
    let mut rig = Rig::new();
    let conn = rig.connect();
    for db in 0..3 {
        rig.run(conn, &[&format!("SELECT {db}")]);
        rig.fill(conn, "k", 4000, "PX 10");
    }
    rig.advance_ms(11);
    for _ in 0..30 {
        rig.end_iteration();
    }
    let left: Vec<usize> = rig
        .engine
        .server
        .keyspace
        .iter()
        .map(|db| db.len())
        .collect();
    assert!(left[..3].iter().all(|&left| left < 4000), "{left:?}");
    rig.run_until_idle();
    assert_eq!(rig.keys(), 0);
}

#[test]
fn a_clock_jump_removes_no_key_too_early() {
    let mut rig = Rig::new();
    let conn = rig.connect();
    rig.fill(conn, "k", 500, "PXAT 90000000");
    rig.fill(conn, "l", 500, "PXAT 9000000");
    rig.advance_ms(50_000_000);
    rig.run_until_idle();
    assert_eq!(rig.keys(), 500);
    // The clock jumps back by hours: new keys still expire at their time.
    rig.behind_millis = 50_000_000;
    rig.fill(conn, "m", 500, "PX 5000");
    rig.advance_ms(5000);
    rig.run_until_idle();
    assert_eq!(rig.keys(), 1000);
    rig.advance_ms(1);
    rig.run_until_idle();
    assert_eq!(rig.keys(), 500);
    rig.advance_ms(90_000_000);
    rig.run_until_idle();
    assert_eq!(rig.keys(), 0);
}

#[test]
fn sampling_stops_when_few_sampled_keys_are_expired() {
    let mut rig = Rig::new();
    let conn = rig.connect();
    rig.run(conn, &["CONFIG SET expiry-cycle sampled"]);
    rig.fill(conn, "k", 2000, "PX 10");
    rig.fill(conn, "later", 100, "PX 1000000");
    rig.advance_ms(10);
    rig.advance_ms(100);
    let left = rig.keys();
    assert!((100..200).contains(&left), "{left} of 2100 are left");
    assert!(!rig.must_continue(), "it waits for its next cycle");
    let info = rig.run(conn, &["INFO stats"]);
    let share = info.split("expired_stale_perc:").nth(1).unwrap();
    assert!(!share.starts_with("0.00"), "what was drawn was due");
    for _ in 0..400 {
        rig.advance_ms(100);
    }
    assert!(rig.keys() < 105, "the rest becomes less");
}

#[test]
fn sampling_that_is_turned_on_later_finds_existing_keys() {
    for effort in [1, 10] {
        let mut rig = Rig::new();
        let conn = rig.connect();
        rig.run(
            conn,
            &[&format!("CONFIG SET active-expire-effort {effort}")],
        );
        rig.engine.server.keyspace.active_expire = false;
        rig.fill(conn, "k", 5000, "PX 10");
        rig.fill(conn, "later", 5000, "PX 1000000");
        rig.advance_ms(50);
        rig.engine.server.keyspace.active_expire = true;
        rig.run(conn, &["CONFIG SET expiry-cycle sampled"]);
        for _ in 0..20 {
            rig.advance_ms(100);
        }
        let due = rig.keys() - 5000;
        assert!(due < 4000, "{due} are left at effort {effort}");
    }
}

#[test]
fn slow_expiry_is_reported_to_the_latency_monitor() {
    let mut parts = parts_with(&[(b"latency-monitor-threshold", b"1")]);
    parts.clock_ns = ticking;
    let mut rig = Rig::with(parts);
    let conn = rig.connect();
    rig.fill(conn, "k", 100, "PX 10");
    rig.advance_ms(100);
    let latest = rig.run(conn, &["LATENCY LATEST"]);
    assert!(latest.contains("expire-cycle"), "{latest}");
}

#[test]
fn slow_removal_of_an_expired_value_is_reported_to_the_latency_monitor() {
    let mut parts = parts_with(&[(b"latency-monitor-threshold", b"1")]);
    parts.clock_ns = ticking;
    let mut rig = Rig::with(parts);
    let conn = rig.connect();
    // The measurement begins with the first cycle.
    rig.advance_ms(1000);
    rig.run(conn, &["SET small v PX 10"]);
    rig.advance_ms(1000);
    let latest = rig.run(conn, &["LATENCY LATEST"]);
    assert!(!latest.contains("expire-del"), "{latest}");
    rig.run(conn, &["SETRANGE long 100000 x", "PEXPIRE long 10"]);
    rig.advance_ms(1000);
    rig.advance_ms(1000);
    let latest = rig.run(conn, &["LATENCY LATEST"]);
    assert!(latest.contains("expire-del"), "{latest}");
}

#[test]
fn info_shows_the_time_spent_on_expiry() {
    for cycle in ["ordered", "sampled"] {
        let mut parts = parts_with(&[(b"expiry-cycle", cycle.as_bytes())]);
        parts.clock_ns = ticking;
        let mut rig = Rig::with(parts);
        let conn = rig.connect();
        let spent_ms = |rig: &mut Rig| -> u64 {
            let info = rig.run(conn, &["INFO stats"]);
            let value = info.split("expire_cycle_cpu_milliseconds:").nth(1).unwrap();
            value.lines().next().unwrap().parse().unwrap()
        };
        rig.fill(conn, "k", 100, "PX 10");
        let before = spent_ms(&mut rig);
        rig.advance_ms(100);
        assert!(spent_ms(&mut rig) > before, "{cycle}");
        rig.run_until_idle();
        rig.run(conn, &["CONFIG RESETSTAT"]);
        assert_eq!(spent_ms(&mut rig), 0, "{cycle}");
    }
}

#[test]
fn info_shows_the_expired_keys_not_yet_removed() {
    let mut rig = Rig::new();
    let conn = rig.connect();
    rig.engine.server.keyspace.active_expire = false;
    rig.fill(conn, "k", 3000, "PX 10");
    rig.advance_ms(250);
    let info = rig.run(conn, &["INFO stats"]);
    assert!(info.contains("expire_backlog:3000\r\n"), "{info}");
    assert!(info.contains("expired_stale_perc:100.00\r\n"), "{info}");
    rig.engine.server.keyspace.active_expire = true;
    rig.advance_ms(100);
    rig.run_until_idle();
    let info = rig.run(conn, &["INFO stats"]);
    assert!(info.contains("expire_backlog:0\r\n") && info.contains("expired_keys:3000\r\n"));
    assert!(info.contains("expire_oldest_overdue_ms:0\r\n"));
}

#[test]
fn expire_jitter_lengthens_relative_times_only() {
    let mut rig = Rig::new();
    let conn = rig.connect();
    rig.run(conn, &["CONFIG SET expire-jitter 50"]);
    let mut seen = std::collections::BTreeSet::new();
    for (n, command) in ["SET k v PX 1000", "PSETEX k 1000 v", "SETEX k 1 v"]
        .into_iter()
        .cycle()
        .take(150)
        .enumerate()
    {
        rig.run(conn, &[command]);
        if n % 2 == 0 {
            rig.run(
                conn,
                &[
                    "PERSIST k",
                    ["PEXPIRE k 1000", "GETEX k PX 1000"][n % 4 / 2],
                ],
            );
        }
        let ttl = rig.run(conn, &["PTTL k"]);
        let ttl: u64 = ttl.trim_start_matches(':').trim().parse().unwrap();
        assert!((1000..=1500).contains(&ttl), "{ttl} ms");
        seen.insert(ttl);
    }
    assert!(seen.len() > 50, "{} of 150 differ", seen.len());
    for command in [
        "PEXPIREAT k 9000000",
        "SET k v PXAT 9000000",
        "GETEX k EXAT 9000",
    ] {
        rig.run(conn, &[command]);
        assert_eq!(rig.run(conn, &["PEXPIRETIME k"]), ":9000000\r\n");
    }
}

#[test]
fn without_active_expiry_expired_keys_stay() {
    let mut rig = Rig::new();
    let conn = rig.connect();
    rig.engine.server.keyspace.active_expire = false;
    rig.fill(conn, "k", 50, "PX 10");
    rig.advance_ms(500);
    assert_eq!((rig.keys(), rig.must_continue()), (50, false));
    rig.engine.server.keyspace.active_expire = true;
    rig.advance_ms(100);
    assert_eq!(rig.keys(), 0);
}

#[test]
fn times_to_live_are_sampled_in_a_few_databases_at_a_time() {
    let mut options = parts_with(&[]);
    options.config.limits.databases = 100;
    let mut rig = Rig::with(options);
    let conn = rig.connect();
    for db in 0..100 {
        rig.run(conn, &[&format!("SELECT {db}"), "SET k v EX 5000"]);
    }
    let mut unsampled_after_cycles = |cycles| {
        for _ in 0..cycles {
            rig.advance_ms(100);
        }
        let info = rig.run(conn, &["INFO keyspace"]);
        info.matches("avg_ttl=0,").count()
    };

    assert!(unsampled_after_cycles(1) > 50);
    assert_eq!(unsampled_after_cycles(20), 0);
}

#[test]
fn an_idle_server_rarely_visits_its_many_databases_but_expires_keys_on_time() {
    const CYCLES: u64 = 24;
    let mut options = parts_with(&[]);
    options.config.limits.databases = 1024;
    options.clock_ns = ticking;
    let mut rig = Rig::with(options);
    let conn = rig.connect();
    rig.run(conn, &["SELECT 1000", "SET late v EX 5000"]);

    // With this clock, each visit takes one millisecond.
    (0..CYCLES).for_each(|_| rig.advance_ms(100));
    let info = rig.run(conn, &["INFO stats"]);
    let field = info
        .lines()
        .find_map(|line| line.strip_prefix("expire_cycle_cpu_milliseconds:"));
    let visits: u64 = field.unwrap().parse().unwrap();
    assert!((1..=CYCLES / 4).contains(&visits), "{visits}");

    rig.run(conn, &["SET soon v PX 5"]);
    rig.advance_ms(5);
    assert_eq!(rig.keys(), 2);
    rig.advance_ms(1);
    assert_eq!(rig.keys(), 1);
}

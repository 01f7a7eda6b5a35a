//! Load never deposes a primary: members that are busy or behind a slow link are waited for, and dead ones are not.

use super::group::{Group, SOON, Topology, replication_state};
use dovetail_base::Micros;
use dovetail_simulator::parts::{NetworkQuality, SimPeer};
use dovetail_tests::Value;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};
use dovetail_tests::sim::{Call, SimDisk, Traffic};
use dovetail_tests::value::request;

const SECOND: Micros = Micros::from_secs(1);
const LOOK: Micros = Micros::from_millis(10);
/// `quorum-election-timeout-ms`, and some round trips and fsyncs.
const FAILOVER_MAX: Micros = Micros::from_millis(800);
const OK: &[u8] = b"+OK\r\n";
const DISK_IS_SLOW: &str = "The disk of this primary is too slow";
const DISK_STALLS: &str = "is down: its disk stalls";
const MIB: usize = 1 << 20;

/// Members with the default timeouts.
struct Shard {
    cluster: Cluster,
    primary: NodeId,
    replicas: Vec<NodeId>,
    /// The disk of the primary comes first.
    disks: Vec<SimDisk>,
    epoch: String,
}

impl Shard {
    fn start(count: usize, lines: &[&str]) -> Self {
        let mut cluster = Cluster::new(1);
        let lines = [&SOON[..], lines].concat();
        let Group {
            servers, mut disks, ..
        } = Group::new(&mut cluster, count, Topology::Elected, &lines);
        let all_vote = cluster.run_until(SECOND.times(15), LOOK, &mut |cluster| {
            let mut servers = servers.iter();
            servers.all(|server| cluster.shows(*server, "replication", "quorum_has_vote", "1"))
        });
        assert!(all_vote, "{}", cluster.event_log());
        cluster.run_for(SECOND);

        let primary = find_primary(&mut cluster, &servers).expect("a member is elected");
        let index = servers.iter().position(|server| *server == primary);
        disks.swap(0, index.expect("it is a member"));
        Self {
            epoch: cluster.field(primary, "replication", "quorum_epoch"),
            replicas: servers
                .into_iter()
                .filter(|server| *server != primary)
                .collect(),
            cluster,
            primary,
            disks,
        }
    }

    /// Blocks the event loop of `member`, as a slow command does.
    fn block(&mut self, member: NodeId, seconds: &str) {
        let _client = self.cluster.post(member, &["DEBUG", "SLEEP", seconds]);
        self.cluster.run_for(LOOK);
    }

    /// Sends as much of `requests` as the primary takes within `limit`, and returns the first `wanted` bytes of the replies.
    fn exchange(
        &mut self,
        client: &mut SimPeer,
        requests: &mut &[u8],
        wanted: usize,
        limit: Micros,
    ) -> Vec<u8> {
        let mut replies = Vec::new();
        self.cluster
            .run_until(limit, Micros::from_millis(1), &mut |_| {
                *requests = &requests[client.write(requests)..];
                client.read(&mut replies).is_none() || replies.len() >= wanted
            });
        replies
    }

    /// Asserts that the primary acknowledges all `count` writes in `requests`, and has not been replaced.
    #[track_caller]
    fn assert_acknowledged(&mut self, mut requests: &[u8], count: usize) {
        let mut client = self.cluster.connect(self.primary).expect("it listens");
        let replies = self.exchange(
            &mut client,
            &mut requests,
            count * OK.len(),
            SECOND.times(60),
        );
        let (replies, log) = (String::from_utf8_lossy(&replies), self.cluster.event_log());
        assert_eq!(replies, "+OK\r\n".repeat(count), "{log}");

        self.cluster.run_for(SECOND);
        let epoch = self
            .cluster
            .field(self.primary, "replication", "quorum_epoch");
        let log = self.cluster.event_log();
        assert_eq!(epoch, self.epoch, "{log}");
        assert!(!log.contains("Too few replicas"), "{log}");
    }

    #[track_caller]
    fn assert_undisturbed(&mut self) {
        self.assert_acknowledged(&request(&["SET", "key", "1"]), 1);
    }

    /// Whether one of the replicas serves as the primary within `limit`.
    fn fails_over_within(&mut self, limit: Micros) -> bool {
        let replicas = &self.replicas;
        self.cluster.run_until(limit, LOOK, &mut |cluster| {
            find_primary(cluster, replicas).is_some()
        })
    }

    /// Sends the primary a few writes in each of these `seconds`, without waiting for the replies.
    fn keep_writing(&mut self, seconds: u64) {
        for _ in 0..seconds * 4 {
            let _client = self.cluster.post(self.primary, &["SET", "key", "1"]);
            self.cluster.run_for(Micros::from_millis(250));
        }
    }

    /// Asserts that one of the replicas has become the primary, and acknowledges a write promptly.
    #[track_caller]
    fn assert_replaced(&mut self, reason: &str) {
        let log = self.cluster.event_log();
        assert!(log.contains(reason), "{log}");

        let successor = find_primary(&mut self.cluster, &self.replicas).expect(&log);
        let mut client = self.cluster.connect(successor).expect("it listens");
        let reply = self.exchange(&mut client, &mut &writes(1, 1)[..], OK.len(), FAILOVER_MAX);
        assert_eq!(reply, OK, "{log}");
    }

    /// Moves the role of the primary with FAILOVER.
    fn hand_over(&mut self, from: NodeId, to: NodeId) {
        let address = self.cluster.address(to);
        let (ip, port) = (address.ip().to_string(), address.port().to_string());
        let reply = self.cluster.ask(from, &["FAILOVER", "TO", &ip, &port]);
        assert_eq!(reply, Some(Value::ok()));
        self.cluster.run_for(SECOND);
        assert_eq!(find_primary(&mut self.cluster, &[to]), Some(to));
    }

    /// Limits the links from the primary to about 1.5 MB/s.
    fn slow_down_links(&mut self) {
        self.cluster.set_quality(NetworkQuality {
            late: 0,
            whole: 256,
            pipe_bytes: 64 << 10,
            ..NetworkQuality::default()
        });
        let delay = Micros::from_millis(40);
        for replica in &self.replicas {
            self.cluster
                .set_delay(self.primary, *replica, delay..=delay);
        }
    }
}

fn find_primary(cluster: &mut Cluster, servers: &[NodeId]) -> Option<NodeId> {
    let mut servers = servers.iter().copied();
    servers.find(|server| cluster.shows(*server, "replication", "quorum_state", "primary"))
}

/// `count` writes of `bytes` bytes each.
fn writes(count: usize, bytes: usize) -> Vec<u8> {
    request(&["SET", "key", &"x".repeat(bytes)]).repeat(count)
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_slow_command_on_the_primary_causes_no_failover() {
    let mut shard = Shard::start(3, &[]);
    shard.block(shard.primary, "20");
    shard.assert_undisturbed();
    let log = shard.cluster.event_log();
    assert!(!log.contains("no reply within"), "{log}");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_write_waits_for_busy_replicas() {
    for mode in ["replication-mode quorum", "replication-mode all"] {
        let mut shard = Shard::start(3, &[mode]);
        shard.block(shard.replicas[0], "3");
        shard.block(shard.replicas[1], "5");
        shard.assert_undisturbed();
    }
}

#[test]
fn members_that_are_busy_at_the_same_time_do_not_blame_each_other() {
    let mut shard = Shard::start(3, &[]);
    shard.block(shard.replicas[0], "2");
    shard.block(shard.replicas[1], "4");
    let requests = [
        request(&["SET", "key", "1"]),
        request(&["DEBUG", "SLEEP", "3"]),
    ];
    shard.assert_acknowledged(&requests.concat(), 2);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_pause_of_all_clients_causes_no_failover() {
    let mut shard = Shard::start(3, &[]);
    for (member, millis) in [(shard.primary, "3000"), (shard.replicas[0], "2000")] {
        let reply = shard
            .cluster
            .ask(member, &["CLIENT", "PAUSE", millis, "ALL"]);
        assert_eq!(reply, Some(Value::ok()));
    }
    shard.assert_undisturbed();
    let log = shard.cluster.event_log();
    assert!(!log.contains("no reply within"), "{log}");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn slow_fsyncs_cause_no_failover() {
    let mut shard = Shard::start(3, &[]);
    for disk in &shard.disks {
        disk.set_sync_steps(2000..=2000);
    }
    shard.assert_undisturbed();
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_primary_whose_disk_keeps_stalling_hands_over_and_says_why() {
    // Short stalls must add up.
    for (steps, seconds) in [(5000, 3), (1000, 10)] {
        let mut shard = Shard::start(3, &[]);
        shard.disks[0].set_sync_steps(steps..=steps);
        shard.keep_writing(seconds);
        shard.assert_replaced(DISK_IS_SLOW);
    }
}

#[test]
fn a_disk_that_has_stalled_on_a_replica_is_not_forgiven_on_the_primary() {
    let mut shard = Shard::start(3, &[]);
    let (sick, healthy) = (shard.primary, shard.replicas[0]);
    shard.hand_over(sick, healthy);
    shard.disks[0].set_sync_steps(5000..=5000);
    shard.cluster.ask(healthy, &["SET", "key", "1"]);
    shard.cluster.run_for(SECOND.times(2));
    shard.disks[0].set_sync_steps(1..=1);
    shard.disks[0].finish();
    shard.cluster.run_for(SECOND);

    shard.hand_over(healthy, sick);
    shard.disks[0].set_sync_steps(5000..=5000);
    shard.keep_writing(3);
    shard.assert_replaced(DISK_IS_SLOW);
}

#[test]
fn a_primary_that_is_blocked_in_disk_calls_is_replaced() {
    // Short stalls must add up.
    for (stall_seconds, seconds) in [(15, 3), (1, 6)] {
        let mut shard = Shard::start(3, &[]);
        shard.disks[0].block_calls(Call::Write, SECOND.times(stall_seconds));
        shard.keep_writing(seconds);
        shard.assert_replaced(DISK_STALLS);
    }
}

#[test]
fn a_blocked_primary_stays_unless_a_majority_has_much_faster_disks() {
    // A replica renames a file only when it probes its disk.
    for (call, replica_seconds) in [
        (Call::Rename, &[5, 5][..]),
        (Call::Rename, &[2, 2]),
        (Call::Rename, &[5]),
        (Call::Write, &[2, 2]),
    ] {
        let mut shard = Shard::start(3, &[]);
        shard.disks[0].block_calls(Call::Write, SECOND.times(5));
        for (disk, seconds) in shard.disks[1..].iter().zip(replica_seconds) {
            disk.block_calls(call, SECOND.times(*seconds));
        }
        let _client = shard.cluster.post(shard.primary, &["SET", "key", "1"]);
        shard.cluster.run_for(Micros::from_millis(900));

        for disk in &shard.disks {
            disk.clear_faults();
        }
        shard.assert_undisturbed();
        let log = shard.cluster.event_log();
        assert!(!log.contains(DISK_STALLS), "{log}");
    }
}

#[test]
fn a_blocked_primary_stays_if_the_other_disks_fail() {
    let mut shard = Shard::start(3, &[]);
    shard.disks[0].block_calls(Call::Write, SECOND.times(5));
    for disk in &shard.disks[1..] {
        disk.fail_often(Call::Write, 256, libc::ENOSPC);
    }
    let _client = shard.cluster.post(shard.primary, &["SET", "key", "1"]);
    shard.cluster.run_for(SECOND.times(4));
    let log = shard.cluster.event_log();
    assert!(!log.contains(DISK_STALLS), "{log}");
}

#[test]
fn a_slow_command_after_a_short_stall_is_not_blamed_on_the_disk() {
    let mut shard = Shard::start(3, &[]);
    shard.disks[0].block_calls(Call::Write, SECOND);
    let _client = shard.cluster.post(shard.primary, &["SET", "key", "1"]);
    shard.cluster.run_for(LOOK);
    shard.disks[0].clear_faults();

    shard.block(shard.primary, "4");
    shard.assert_undisturbed();
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_primary_stays_unless_a_majority_has_much_faster_disks() {
    for steps in [
        [3000, 2500, 2000],
        [3000, 3000, 1],
        [1, 3000, 1],
        [100, 1, 1],
    ] {
        let mut shard = Shard::start(3, &[]);
        for (disk, steps) in shard.disks.iter().zip(steps) {
            disk.set_sync_steps(steps..=steps);
        }
        shard.keep_writing(6);

        for disk in &shard.disks {
            disk.set_sync_steps(1..=1);
        }
        shard.assert_undisturbed();
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_snapshot_or_a_rewrite_may_slow_down_the_disk() {
    for command in ["BGSAVE", "BGREWRITEAOF"] {
        let mut shard = Shard::start(3, &["snapshot-method slices"]);
        shard.disks[0].set_sync_steps(4000..=4000);
        shard.disks[0].set_job_steps(4000..=4000);
        let _client = shard.cluster.post(shard.primary, &[command]);
        shard.keep_writing(1);

        shard.disks[0].set_sync_steps(1..=1);
        shard.disks[0].set_job_steps(1..=1);
        shard.assert_undisturbed();
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn replicas_that_save_a_huge_value_do_not_hold_up_the_shard() {
    let mut shard = Shard::start(3, &["snapshot-method slices", "rdb-key-save-delay 1000000"]);
    let write = ["SETBIT", "huge", "100000000", "1"];
    assert_eq!(
        shard.cluster.ask(shard.primary, &write),
        Some(Value::Integer(0))
    );
    for &replica in &shard.replicas {
        shard.cluster.ask(replica, &["BGSAVE"]);
    }

    assert_eq!(
        shard.cluster.ask(shard.primary, &write),
        Some(Value::Integer(1))
    );
    shard.assert_undisturbed();
    assert!(shard.cluster.shows(
        shard.replicas[0],
        "persistence",
        "rdb_bgsave_in_progress",
        "1"
    ));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_read_does_not_count_the_expired_field_of_a_huge_hash_that_is_being_saved() {
    // Each field is a part of its own, so the save takes two seconds.
    let mut shard = Shard::start(3, &["snapshot-method slices", "rdb-key-save-delay 20000"]);
    let text = "x".repeat(100_000);
    for field in 0..100 {
        let write = ["HSET", "huge", &field.to_string(), &text];
        shard.cluster.ask(shard.primary, &write);
    }
    let expire = ["HPEXPIRE", "huge", "100", "FIELDS", "1", "0"];
    shard.cluster.ask(shard.primary, &expire);
    shard.cluster.ask(shard.primary, &["BGSAVE"]);
    shard.cluster.run_for(Micros::from_millis(200));
    let info = shard.cluster.ask(shard.primary, &["INFO", "persistence"]);
    assert!(info.unwrap().text().contains("rdb_bgsave_in_progress:1"));

    let len = shard.cluster.ask(shard.primary, &["HLEN", "huge"]);
    assert_eq!(len, Some(Value::Integer(99)));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_primary_that_is_stuck_is_replaced_after_thirty_seconds() {
    let mut shard = Shard::start(3, &[]);
    shard.block(shard.primary, "1000");
    shard.cluster.run_for(SECOND.times(29));
    assert!(!shard.fails_over_within(LOOK));
    assert!(shard.fails_over_within(SECOND.plus(FAILOVER_MAX)));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_busy_primary_that_stops_or_is_cut_off_is_replaced_after_one_timeout() {
    for is_cut_off in [false, true] {
        let mut shard = Shard::start(3, &[]);
        shard.block(shard.primary, "1000");
        shard.cluster.run_for(SECOND.times(2));
        if is_cut_off {
            shard
                .cluster
                .partition(&[shard.primary], &shard.replicas, Traffic::Held);
        } else {
            shard.cluster.freeze(shard.primary);
        }
        assert!(
            shard.fails_over_within(FAILOVER_MAX),
            "{}",
            shard.cluster.event_log()
        );
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn an_election_does_not_wait_for_a_busy_candidate() {
    let mut shard = Shard::start(5, &[]);
    let preferred = shard.replicas.remove(0);
    shard
        .cluster
        .ask(preferred, &["CONFIG", "SET", "replica-priority", "1"]);
    shard.cluster.run_for(SECOND);
    shard.block(preferred, "1000");

    shard.cluster.kill(shard.primary, CrashKind::Process);
    assert!(
        shard.fails_over_within(SECOND),
        "{}",
        shard.cluster.event_log()
    );
}

#[test]
fn a_notice_with_a_wrong_name_is_refused() {
    let mut shard = Shard::start(3, &[]);
    let reply = shard
        .cluster
        .ask(shard.primary, &["AUTH", "busy member", "1"]);
    assert!(reply.is_some_and(|reply| reply.text().starts_with("WRONGPASS")));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_bulk_load_over_slow_links_is_acknowledged() {
    let mut shard = Shard::start(3, &[]);
    shard.slow_down_links();
    shard.assert_acknowledged(&writes(1000, 8 << 10), 1000);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_value_that_is_larger_than_the_window_is_acknowledged_over_slow_links() {
    let mut shard = Shard::start(3, &[]);
    shard.slow_down_links();
    shard.assert_acknowledged(&writes(1, 6 * MIB), 1);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_dead_replica_does_not_slow_down_a_bulk_load() {
    let mut shard = Shard::start(3, &[]);
    shard.cluster.freeze(shard.replicas[0]);
    shard.assert_acknowledged(&writes(1000, 8 << 10), 1000);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn writers_wait_while_the_window_is_full() {
    let mut shard = Shard::start(3, &["client-query-buffer-limit 1mb"]);
    shard.block(shard.replicas[0], "3");
    shard.block(shard.replicas[1], "3");

    let (count, all) = (1000, writes(1000, 8 << 10));
    let mut unsent = &all[..];
    let mut client = shard.cluster.connect(shard.primary).expect("it listens");
    assert_eq!(
        shard.exchange(&mut client, &mut unsent, 1, SECOND.times(2)),
        b""
    );
    let executed = replication_state(&mut shard.cluster, shard.primary).place.1;
    assert!(
        executed < 5 * MIB as u64,
        "{executed} bytes are unconfirmed"
    );
    assert!(unsent.len() > MIB, "the primary has read on");

    let replies = shard.exchange(&mut client, &mut unsent, count * OK.len(), SECOND.times(60));
    assert_eq!(replies, OK.repeat(count));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_flood_of_messages_is_slowed_down_like_writes() {
    let mut shard = Shard::start(3, &["client-output-buffer-limit replica 6mb 0 0"]);
    shard.slow_down_links();
    let resyncs = |shard: &mut Shard| {
        let stats = shard.cluster.info(shard.primary, "stats").unwrap();
        ["sync_full", "sync_partial_ok", "sync_partial_err"].map(|name| stats.number(name).unwrap())
    };
    let before = resyncs(&mut shard);

    let count = 1500;
    let flood = request(&["PUBLISH", "news", &"x".repeat(8 << 10)]).repeat(count);
    let mut client = shard.cluster.connect(shard.primary).expect("it listens");
    let replies = shard.exchange(&mut client, &mut &flood[..], count * 4, SECOND.times(60));
    assert_eq!(replies, b":0\r\n".repeat(count));

    shard.assert_undisturbed();
    assert_eq!(resyncs(&mut shard), before);
}

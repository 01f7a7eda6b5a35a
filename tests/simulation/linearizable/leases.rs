//! Reads under a lease: they wait only for their own keys, and never show a change that a failover undoes.

use super::adversary::{self, Adversary};
use super::options::{Mode, Options};
use super::run::{Run, Setting};
use super::script::{await_reply, nominate, say};
use super::shard::{Server, Shard};
use crate::clusters::group::SOON;
use crate::clusters::run_more;
use dovetail_base::Micros;
use dovetail_history::Verdict;
use dovetail_tests::sim::cluster::{Cluster, NodeId, ServerProgram};
use dovetail_tests::sim::{SimPeer, Traffic};

/// What each server seems to use. With [`EVICT`], the primary evicts all keys that have a TTL.
const USED_BYTES: u64 = 64 << 20;
const EVICT: &str = "CONFIG SET maxmemory 32mb maxmemory-policy volatile-random";
const STOP_EVICTING: &str = "CONFIG SET maxmemory 0";
/// Long enough for a reply that waits for nothing, and for an fsync.
const MOMENT: Micros = Micros::from_millis(100);

const DATASET: &str =
    "FLUSHALL, MSET a 1 b 2 quiet 3, SET volatile 4 EX 100, HSET hash old 1 brief 2";

/// A change, and reads that show it.
const CHANGES_OF_KEYS: [(&str, &[&str]); 6] = [
    ("SET a 9", &["GET a", "MGET quiet a", "MGET a quiet"]),
    ("MSET a 7 b 8", &["GET a", "GET b", "EXISTS quiet b"]),
    ("RENAME a new", &["GET a", "TYPE new"]),
    ("MULTI, INCR a, DEL b, EXEC", &["GET a", "GET b"]),
    ("EVAL redis.call([[INCR]],[[b]]) 0", &["GET b"]),
    (EVICT, &["GET volatile", "MGET quiet volatile"]),
];

/// A TTL that is confirmed in time and then runs out, and reads that show that.
const EXPIRIES: [(&str, &[&str]); 2] = [
    ("PEXPIRE a 80", &["GET a", "PTTL a"]),
    ("HPEXPIRE hash 80 FIELDS 1 brief", &["HGETALL hash"]),
];

/// The server does not examine these reads, so they wait for any change.
const OTHER_READS: [&str; 3] = ["DBSIZE", "KEYS quiet", "EVAL_RO return(1) 1 quiet"];

/// Creates a primary and its replicas with these lines in their configuration files.
fn servers(cluster: &mut Cluster, count: usize, lines: &[&str]) -> Vec<Server> {
    let primary = cluster.next_addresses(1).next().expect("an address");
    let follow = format!("replicaof {primary} 6379");
    let replica_lines = [lines, &[&follow]].concat();
    let add = |number| {
        let lines = if number == 0 { lines } else { &replica_lines };
        let program = ServerProgram::new(cluster.rng().bits(), lines).with_used_memory(USED_BYTES);
        let disk = program.disk();
        let node = cluster.add(&format!("s{number}"), Box::new(program));
        Server { node, disk }
    };
    (0..count).map(add).collect()
}

/// Creates three servers with long leases, and waits until the first one serves.
fn leased_shard(cluster: &mut Cluster, lines: &[&str]) -> [NodeId; 3] {
    let mode = [
        "replication-mode quorum",
        "quorum-lease-ms 4000",
        "repl-ack-timeout-ms 10000",
    ];
    let servers = servers(cluster, 3, &[&SOON[..], &mode, lines].concat());
    await_reply(cluster, servers[0].node, "SET ready 1", "+OK");
    std::array::from_fn(|number| servers[number].node)
}

/// Sends commands like [`say`], but waits only for a moment.
fn send(cluster: &mut Cluster, node: NodeId, commands: &str) -> SimPeer {
    let mut peer = cluster.connect(node).expect("the server runs");
    peer.write((commands.replace(", ", "\r\n") + "\r\n").as_bytes());
    cluster.run_for(MOMENT);
    peer
}

fn received(peer: &mut SimPeer) -> String {
    let mut bytes = Vec::new();
    peer.read(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

fn assert_reads_wait_for_their_keys(lines: &[&str]) {
    let cluster = &mut Cluster::new(0);
    let [primary, replicas @ ..] = leased_shard(cluster, lines);
    let changes = CHANGES_OF_KEYS.map(|(change, reads)| ("PING", change, reads));
    let expiries = EXPIRIES.map(|(ttl, reads)| (ttl, "PING", reads));
    for (before, change, reads) in changes.into_iter().chain(expiries) {
        assert_eq!(say(cluster, primary, DATASET), "+OK +OK +OK :2");
        say(cluster, primary, before);
        cluster.partition(&[primary], &replicas, Traffic::Held);
        let _writer = send(cluster, primary, change);
        let change = format!("{before}, {change}");

        let reads = reads.iter().chain(&OTHER_READS);
        let mut waiting: Vec<_> = reads
            .map(|read| (read, send(cluster, primary, read)))
            .collect();
        let mut reader = send(cluster, primary, "GET quiet, EXISTS quiet none");
        assert_eq!(received(&mut reader), "$1\r\n3\r\n:1\r\n", "{change}");
        for (read, peer) in &mut waiting {
            assert_eq!(received(peer), "", "`{read}` after `{change}`");
        }

        cluster.repair_all();
        await_reply(cluster, primary, STOP_EVICTING, "+OK");
        await_reply(cluster, primary, "SET ready 1", "+OK");
        for (read, peer) in &mut waiting {
            let reply = received(peer);
            let is_answer = !reply.is_empty() && !reply.starts_with('-');
            assert!(is_answer, "`{read}` after `{change}`: {reply}");
        }
    }
}

#[test]
fn a_read_waits_only_for_changes_of_its_own_keys() {
    assert_reads_wait_for_their_keys(&[]);
}

#[test]
fn a_read_waits_only_for_changes_of_its_own_keys_under_always() {
    assert_reads_wait_for_their_keys(&["appendonly yes", "appendfsync always"]);
}

#[test]
fn a_read_waits_for_a_round_after_a_flush_or_once_the_lease_is_over() {
    for (change, pause) in [("FLUSHDB", MOMENT), ("PING", Micros::from_secs(4))] {
        let cluster = &mut Cluster::new(0);
        let [primary, replicas @ ..] = leased_shard(cluster, &["repl-timeout 60"]);
        cluster.partition(&[primary], &replicas, Traffic::Held);
        let _writer = send(cluster, primary, change);
        cluster.run_for(pause);
        let mut reader = send(cluster, primary, "GET quiet");
        assert_eq!(received(&mut reader), "", "{change}");

        cluster.repair_all();
        await_reply(cluster, primary, "SET ready 1", "+OK");
        assert_eq!(received(&mut reader), "$-1\r\n", "{change}");
    }
}

#[test]
fn a_new_primary_reads_under_its_own_lease() {
    let cluster = &mut Cluster::new(0);
    let [old, next, other] = leased_shard(cluster, &[]);
    nominate(cluster, next, &[old, other]);
    await_reply(cluster, next, "SET quiet 3", "+OK");

    cluster.partition(&[next], &[old, other], Traffic::Held);
    let _writer = send(cluster, next, "SET ready 2");
    assert_eq!(received(&mut send(cluster, next, "GET ready")), "");
    let mut reader = send(cluster, next, "GET quiet");
    assert_eq!(received(&mut reader), "$1\r\n3\r\n");
}

/// The adversary, who also deposes primaries that keep their clients and evict keys while their lease lasts.
struct Deposer;

impl Setting for Deposer {
    const PACE: Micros = Micros::from_millis(600);
    const RECOVERY: Micros = Adversary::RECOVERY;
    const OWN_FAULTS: u64 = 30;

    fn disturb(&mut self, run: &mut Run<'_>) {
        let words = |command: &'static str| Vec::from_iter(command.split(' '));
        let primary = run.primary(0);
        run.isolate(primary);
        if run.one_in(2) {
            run.order(primary, &words(EVICT));
            run.cluster.run_for(MOMENT);
            run.order(primary, &words(STOP_EVICTING));
        }

        let mut others = run.shards[0].others(primary);
        let nominee = others.remove(0);
        adversary::nominate(run, nominee, &others);
        run.cluster.run_for(Micros::from_secs(1));
        run.cluster.repair_all();
        self.on_repair(run);
    }

    fn on_repair(&mut self, run: &mut Run<'_>) {
        Adversary.on_repair(run);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn histories_are_linearizable_under_leases() {
    run_more(6, 350, &|cluster| {
        let mut options = Options::draw(cluster.rng());
        options.mode = Mode::Leases;
        let copies = options.copies;
        let servers = options.with_lines(|lines| servers(cluster, copies, lines));
        let run = Run::new(cluster, options.clone(), vec![Shard::new(servers, copies)]);
        match run.judge(&mut Deposer, 8)? {
            Verdict::Linearizable => Ok(()),
            verdict => Err(format!("{options:?}\n{verdict}")),
        }
    });
}

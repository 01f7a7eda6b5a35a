//! CLUSTER on a single node, and what a node refuses. The replies are those of real servers.

use super::migrate::ResolvingHost;
use super::{EngineOptions, Rig, parts_with};
use dovetail_base::{Micros, Now};
use dovetail_cluster::{BusOptions, ClusterBus, ClusterHost, ClusterRecord, NodeAddress, Settings};
use dovetail_commands::FAMILIES;
use dovetail_seam::host::HostError;
use dovetail_seam::log_event::LogEvent;
use std::cell::Cell;
use std::rc::Rc;

/// A process without a log and without a disk.
#[derive(Debug)]
struct NoProcess;

impl ClusterHost for NoProcess {
    fn log(&mut self, _event: LogEvent, _line: &str) {}

    fn save(&mut self, _text: &str) -> Result<(), HostError> {
        Ok(())
    }
}

/// A node that is alone, and whose pause after the start is over.
fn node() -> Rig {
    node_with(16)
}

/// The same with this number of databases.
fn node_with(databases: u32) -> Rig {
    restarted(ClusterRecord::default(), databases)
}

/// The same after a restart with this file.
pub(super) fn restarted(record: ClusterRecord, databases: u32) -> Rig {
    node_of(Box::new(NoProcess), record, databases)
}

fn node_of(host: Box<dyn ClusterHost>, record: ClusterRecord, databases: u32) -> Rig {
    let now = Now {
        monotonic: Micros::from_millis(1_000_000),
        unix_us: 1_000_000_000,
    };
    let bus = BusOptions {
        host,
        record,
        settings: Settings {
            announced_ip: Some([127, 0, 0, 1].into()),
            ..Settings::default()
        },
        address: NodeAddress {
            ip: None,
            name: None,
            port: 7000,
            secondary_port: 0,
            bus_port: 17_000,
        },
        seed: 1,
        tls: false,
    };
    let mut parts = EngineOptions::bare(FAMILIES, 1);
    parts.config.cluster.cluster_databases = databases;
    parts.config.cluster.cluster_enabled = true;
    parts.host = Box::new(ResolvingHost);
    parts.cluster = Some(Box::new(ClusterBus::new(bus, now)));
    let mut rig = Rig::with(parts);
    rig.advance_ms(3_000);
    rig
}

/// Runs lines of `command -> reply`, one after the other.
fn check(rig: &mut Rig, script: &str) {
    let client = rig.connect();
    for line in script
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
    {
        let (command, wanted) = line.split_once(" -> ").unwrap();
        let reply = rig.run(client, &[command]);
        assert_eq!(reply.trim_end().replace("\r\n", " "), wanted, "{command}");
    }
}

#[test]
fn slots_are_given_and_taken_all_or_none() {
    check(
        &mut node(),
        "cluster addslots x -> -ERR Invalid or out of range slot
        cluster addslots 16384 -> -ERR Invalid or out of range slot
        cluster addslots 5 5 -> -ERR Slot 5 specified multiple times
        cluster addslotsrange 1 2 3 -> -ERR wrong number of arguments for 'cluster|addslotsrange' command
        cluster addslotsrange 10 5 -> -ERR start slot number 10 is greater than end slot number 5
        cluster addslotsrange 1 5 3 8 -> -ERR Slot 3 specified multiple times
        cluster addslotsrange 1 5 -> +OK
        cluster addslotsrange 5 6 -> -ERR Slot 5 is already busy
        cluster delslotsrange 4 8 -> -ERR Slot 6 is already unassigned
        cluster delslots 3 3 -> -ERR Slot 3 specified multiple times
        cluster delslots 3 -> +OK
        cluster countkeysinslot 16384 -> -ERR Invalid slot
        cluster getkeysinslot 1 -1 -> -ERR Invalid slot or number of keys
        cluster getkeysinslot 1 x -> -ERR value is not an integer or out of range
        cluster flushslots -> +OK
        cluster delslots 1 -> -ERR Slot 1 is already unassigned",
    );
}

#[test]
fn info_shows_the_state_of_the_cluster_in_a_section_of_its_own() {
    let mut rig = node();
    check(&mut rig, "info cluster -> $30 # Cluster cluster_enabled:1");

    let client = rig.connect();
    for (request, is_shown) in [
        ("info", false),
        ("info all", true),
        ("info cluster_info", true),
    ] {
        let reply = rig.run(client, &[request]);
        let has_section = reply.contains("# Cluster Info\r\ncluster_state:fail\r\n");
        assert_eq!(has_section, is_shown, "{request}: {reply}");
    }
}

#[test]
fn keys_of_a_slot_are_counted_and_listed() {
    let mut rig = node();
    check(
        &mut rig,
        "set a 1 -> -CLUSTERDOWN Hash slot not served
        cluster addslotsrange 0 16383 -> +OK
        set a 1 -> +OK
        set {a}b 1 -> +OK
        set b 1 -> +OK
        mget a b -> -CROSSSLOT Keys in request don't hash to the same slot
        cluster keyslot a -> :15495
        cluster countkeysinslot 15495 -> :2
        cluster getkeysinslot 3300 10 -> *1 $1 b
        cluster getkeysinslot 3300 0 -> *0
        cluster slot-stats orderby key-count limit 2 -> *2 *2 :15495 *2 $9 key-count :2 *2 :3300 *2 $9 key-count :1
        cluster slot-stats slotsrange 3300 3300 -> *1 *2 :3300 *2 $9 key-count :1
        cluster slot-stats orderby size -> -ERR Unrecognized sort metric for ORDERBY.
        cluster flushslot 15495 foo -> -ERR syntax error
        cluster flushslot 15495 sync -> +OK
        cluster countkeysinslot 15495 -> :0
        dbsize -> :1
        cluster flushslots -> -ERR DB must be empty to perform CLUSTER FLUSHSLOTS.
        cluster reset -> -ERR CLUSTER RESET can't be called with master nodes containing keys",
    );
}

/// A node that owns all slots, with two clients. Slot 15495 has more keys than FLUSHSLOT removes in one iteration.
fn node_with_a_large_slot() -> (Rig, [usize; 2]) {
    let mut rig = node();
    let [client, other] = [rig.connect(), rig.connect()];
    rig.run(client, &["cluster addslotsrange 0 16383"]);
    rig.advance_ms(1_000);
    for number in 0..3_000 {
        rig.run(client, &[&format!("set {{a}}{number} 1")]);
    }
    (rig, [client, other])
}

#[test]
fn a_large_slot_is_flushed_between_the_requests_of_others() {
    let (mut rig, [client, other]) = node_with_a_large_slot();
    assert_eq!(
        rig.run(client, &["cluster flushslot 15495"]),
        "",
        "it waits"
    );
    assert_eq!(rig.run(other, &["set b 1"]), "+OK\r\n");
    let left = rig.run(other, &["cluster countkeysinslot 15495"]);
    assert_ne!(left, ":0\r\n");
    assert_eq!(
        rig.run(other, &["set {a} 1"]),
        "",
        "the slot is not empty yet"
    );
    for _ in 0..20 {
        rig.advance_ms(1);
    }
    assert_eq!(rig.received(client), "+OK\r\n");
    assert_eq!(rig.received(other), "+OK\r\n");
    assert_eq!(rig.run(client, &["dbsize"]), ":2\r\n");
}

#[test]
fn a_client_that_was_unblocked_gets_no_reply_when_the_slot_is_empty() {
    let (mut rig, [client, other]) = node_with_a_large_slot();
    let id = rig.run(client, &["client id"]);
    let id = id.trim_matches([':', '\r', '\n']);
    assert_eq!(rig.run(client, &["cluster flushslot 15495"]), "");
    let unblocked = rig.run(other, &[&format!("client unblock {id}")]);
    assert_eq!(unblocked, ":1\r\n");
    rig.advance_ms(0);
    let reply = rig.received(client);
    assert!(
        reply.starts_with("-ERR CLUSTER FLUSHSLOT goes on"),
        "{reply}"
    );
    assert_eq!(rig.run(client, &["blpop b 0"]), "");
    for _ in 0..20 {
        rig.advance_ms(1);
    }
    assert_eq!(rig.run(other, &["cluster countkeysinslot 15495"]), ":0\r\n");
    assert_eq!(rig.received(client), "");
}

#[test]
fn slot_stats_have_the_memory_of_the_keys_if_that_is_on() {
    let mut rig = node();
    check(
        &mut rig,
        "cluster addslotsrange 0 16383 -> +OK
        config set cluster-slot-stats-enabled cpu -> +OK
        cluster slot-stats orderby memory-bytes -> -ERR Unrecognized sort metric for ORDERBY.
        config set cluster-slot-stats-enabled mem -> +OK
        cluster slot-stats orderby cpu-usec -> -ERR Unrecognized sort metric for ORDERBY.",
    );
    rig.advance_ms(1_000);

    // These keys take several slices, and their slot has less memory than that of the one large key.
    let client = rig.connect();
    let pairs: String = (0..3000).map(|n| format!(" {{b}}{n} 1")).collect();
    rig.run(client, &[&format!("mset{pairs}"), "setrange a 1000000 x"]);
    let mut reply = rig.run(client, &["cluster slot-stats orderby memory-bytes limit 2"]);
    for _ in 0..10 {
        rig.advance_ms(10);
        reply += &rig.received(client);
    }

    let numbers = reply
        .lines()
        .filter_map(|line| line.strip_prefix(':')?.parse().ok());
    let numbers: Vec<u64> = numbers.collect();
    let [15495, 1, large, 3300, 3000, small] = numbers[..] else {
        panic!("{reply}");
    };
    assert!((1_000_000..3_000_000).contains(&large), "{reply}");
    assert!((3000 * 8..3000 * 100).contains(&small), "{reply}");
}

#[test]
fn slot_stats_count_the_bytes_of_requests_if_that_is_on() {
    let mut rig = node();
    check(
        &mut rig,
        "cluster addslotsrange 0 16383 -> +OK
        cluster slot-stats orderby network-bytes-in -> -ERR Unrecognized sort metric for ORDERBY.
        config set cluster-slot-stats-enabled yes -> +OK",
    );
    rig.advance_ms(1_000);
    let client = rig.connect();
    let stats = "cluster slot-stats orderby network-bytes-out limit 1";
    let figures = |rig: &mut Rig| {
        let reply = rig.run(client, &[stats]).replace("\r\n", " ");
        let words: Vec<&str> = reply.split(' ').collect();
        let after = |name| {
            words
                .iter()
                .position(|word| *word == name)
                .map(|at| words[at + 1])
        };
        let names = ["key-count", "network-bytes-in", "network-bytes-out"];
        names.map(|name| after(name).unwrap_or_default().to_owned())
    };
    rig.run(client, &["set a 1", "get a", "get a", "ping"]);
    // As Valkey counts them.
    assert_eq!(figures(&mut rig), [":1", ":67", ":19"]);
    rig.run(client, &["config resetstat"]);
    assert_eq!(
        figures(&mut rig),
        [":0", ":0", ":0"],
        "slot 0 is the first one now"
    );
}

#[test]
fn a_walk_over_the_cluster_finds_each_key_once() {
    let mut rig = node();
    let client = rig.connect();
    rig.run(client, &["cluster addslotsrange 0 16383"]);
    let mut wanted = Vec::new();
    for number in 0..300 {
        wanted.push(format!("{{a}}{number}"));
        wanted.push(format!("k{number}"));
    }
    for key in &wanted {
        assert_eq!(rig.run(client, &[&format!("set {key} 1")]), "+OK\r\n");
    }
    let mut cursor = "0".to_owned();
    let mut found = Vec::new();
    let mut calls = 0;
    loop {
        let reply = rig.run(client, &[&format!("clusterscan {cursor} count 20")]);
        let mut words = reply.lines().filter(|line| !line.starts_with(['*', '$']));
        cursor = words.next().unwrap().to_owned();
        found.extend(words.map(str::to_owned));
        calls += 1;
        if cursor == "0" {
            break;
        }
    }
    wanted.sort_unstable();
    found.sort_unstable();
    assert_eq!(found, wanted);
    assert!((20..100).contains(&calls), "{calls} calls");
    check(
        &mut rig,
        "clusterscan 0 slot 0 -> *2 $9 0-{06S}-0 *0
        clusterscan 0-{k7}-0 slot 4452 match k* -> *2 $1 0 *1 $2 k7
        clusterscan 0-{a}-0 slot 5 -> -ERR Cursor slot mismatch with SLOT argument
        clusterscan 0-{a}-0 slot x -> -ERR Invalid or out of range slot
        clusterscan 0-{a} -> -ERR invalid cursor
        clusterscan 5 -> -ERR invalid cursor
        clusterscan 0 foo -> -ERR syntax error",
    );
}

#[test]
fn conditions_of_exec_are_judged_by_the_node_that_has_their_keys() {
    // `a` is in slot 15495, and `b` in slot 3300.
    check(
        &mut node(),
        "cluster addslotsrange 0 16383 -> +OK
        set b 1 -> +OK
        multi -> +OK
        set b 2 -> +QUEUED
        exec nx a -> -CROSSSLOT Keys in request don't hash to the same slot
        multi -> +OK
        exec xx b nx a -> -CROSSSLOT Keys in request don't hash to the same slot
        multi -> +OK
        set b 2 -> +QUEUED
        exec ifeq b 1 -> *1 +OK
        get b -> $1 2",
    );
}

#[test]
fn names_of_keys_in_a_slot_need_a_permission_for_their_database() {
    check(
        &mut node(),
        "cluster addslotsrange 0 16383 -> +OK
        set b 1 -> +OK
        acl setuser u on nopass +@all ~* db=1 -> +OK
        auth u x -> +OK
        cluster getkeysinslot 3300 10 -> -NOPERM No permissions to access database
        cluster countkeysinslot 3300 -> -NOPERM No permissions to access database
        select 1 -> +OK
        cluster getkeysinslot 3300 10 -> *0",
    );
}

#[test]
fn setslot_names_what_is_wrong() {
    let other = "a".repeat(40);
    check(
        &mut node(),
        &format!(
            "cluster addslots 5 -> +OK
            cluster setslot 5 migrating {other} -> -ERR I don't know about node {other}
            cluster setslot 500 migrating {other} -> -ERR I'm not the owner of hash slot 500
            cluster setslot 5 importing {other} -> -ERR I'm already the owner of hash slot 5
            cluster setslot 500 importing {other} -> -ERR I don't know about node {other}
            cluster setslot 5 node {other} -> -ERR Unknown node {other}
            cluster setslot 5 stable -> +OK
            cluster setslot 5 stable timeout -> -ERR Missing timeout value
            cluster setslot 5 stable timeout x -> -ERR timeout is not an integer or out of range
            cluster setslot 5 stable timeout -1 -> -ERR timeout is negative
            cluster setslot 5 stable timeout 5 -> +OK
            cluster setslot 5 migrating -> -ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP
            cluster setslot 5 foo -> -ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP
            cluster setslot x stable -> -ERR Invalid or out of range slot"
        ),
    );
}

#[test]
fn requests_about_nodes_name_what_is_wrong() {
    let other = "a".repeat(40);
    check(
        &mut node(),
        &format!(
            "cluster -> -ERR wrong number of arguments for 'cluster' command
            cluster foo -> -ERR unknown subcommand 'foo'. Try CLUSTER HELP.
            cluster meet nohost 7000 -> -ERR Invalid node address specified: nohost:7000
            cluster meet 127.0.0.1 x -> -ERR Invalid base port specified: x
            cluster meet 127.0.0.1 7000 x -> -ERR Invalid bus port specified: x
            cluster meet 127.0.0.1 60000 -> -ERR Invalid node address specified: 127.0.0.1:60000
            cluster meet 127.0.0.1 7000 1 2 -> -ERR unknown subcommand or wrong number of arguments for 'meet'. Try CLUSTER HELP.
            cluster forget x -> -ERR Unknown node x
            cluster replicate {other} -> -ERR Unknown node {other}
            cluster replicate no two -> -ERR unknown subcommand or wrong number of arguments for 'replicate'. Try CLUSTER HELP.
            cluster replicate no one -> +OK
            cluster replicas {other} -> -ERR Unknown node {other}
            cluster count-failure-reports x -> -ERR Unknown node x
            cluster set-config-epoch -1 -> -ERR Invalid config epoch specified: -1
            cluster set-config-epoch 0 -> +OK
            cluster bumpepoch -> +BUMPED 1
            cluster bumpepoch -> +STILL 1
            cluster set-config-epoch 5 -> -ERR Node config epoch is already non-zero
            cluster failover -> -ERR You should send CLUSTER FAILOVER to a replica
            cluster failover foo -> -ERR syntax error
            cluster reset foo -> -ERR syntax error
            cluster reset soft -> +OK
            cluster links -> *0
            cluster saveconfig -> +OK"
        ),
    );
}

#[test]
fn a_node_shows_itself_and_its_slots() {
    let mut rig = node();
    let client = rig.connect();
    let id = rig.run(client, &["cluster myid"]);
    let id = id.lines().nth(1).unwrap().to_owned();
    // The changes of the same iteration are in the reply.
    let replies = rig.run(
        client,
        &["cluster addslots 1 2 4 5", "cluster nodes", "cluster slots"],
    );
    let line = format!("{id} 127.0.0.1:7000@17000 myself,master - 0 0 0 connected 1-2 4-5\n");
    let node = format!("*4\r\n$9\r\n127.0.0.1\r\n:7000\r\n$40\r\n{id}\r\n*0\r\n");
    let expected = format!(
        "+OK\r\n${}\r\n{line}\r\n*2\r\n*3\r\n:1\r\n:2\r\n{node}*3\r\n:4\r\n:5\r\n{node}",
        line.len()
    );
    assert_eq!(replies, expected);
    let shard = rig.run(client, &["cluster myshardid"]);
    let shard = shard.lines().nth(1).unwrap();
    let expected = format!(
        "*1 *6 $5 slots *4 :1 :2 :4 :5 $5 nodes *1 *14 $2 id $40 {id} $4 port :7000 $2 ip $9 127.0.0.1 \
         $8 endpoint $9 127.0.0.1 $4 role $6 master $18 replication-offset :0 $6 health $6 online \
         $2 id $40 {shard} "
    );
    assert!(!rig.run(client, &["cluster shards"]).contains(shard));
    rig.run(client, &["config set redis-version 9.0.0"]);
    let shards = rig.run(client, &["cluster shards"]);
    assert_eq!(shards.replace("\r\n", " "), expected);
}

#[test]
fn a_node_refuses_what_the_cluster_decides() {
    check(
        &mut node(),
        "cluster addslotsrange 0 16383 -> +OK
        replicaof no one -> -ERR REPLICAOF not allowed in cluster mode.
        failover abort -> -ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead.
        swapdb 0 0 -> -ERR SWAPDB is not allowed in cluster mode
        rpush {b}l 2 1 -> :2
        sort {b}l by nosort get # -> *2 $1 2 $1 1
        sort {b}l by {b}w* get {b}*->x -> *2 $-1 $-1
        sort {b}l by w* -> -ERR BY option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.
        sort {b}l by *{b} -> -ERR BY option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.
        sort {b}l get {b*}w -> -ERR GET option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.
        sort {b}l get a -> -ERR GET option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.
        readonly -> +OK
        asking -> +OK
        readwrite -> +OK",
    );
}

#[test]
fn a_node_with_one_database_has_no_other() {
    check(
        &mut node_with(1),
        "cluster addslotsrange 0 16383 -> +OK
        select 0 -> +OK
        select 1 -> -ERR SELECT is not allowed in cluster mode
        move a 1 -> -ERR MOVE is not allowed in cluster mode
        move a 0 -> -ERR MOVE is not allowed in cluster mode
        copy {a}1 {a}2 db 1 -> -ERR Copying to another database is not allowed in cluster mode
        copy {a}1 {a}2 db 0 -> :0",
    );
    check(&mut node(), "select 99 -> -ERR DB index is out of range");
}

#[test]
fn a_server_in_no_cluster_says_so() {
    let disabled = "-ERR This instance has cluster support disabled";
    let commands = [
        "cluster help",
        "cluster info",
        "cluster nodes",
        "cluster keyslot a",
        "cluster addslots 1",
        "cluster meet 127.0.0.1 7000",
        "readonly",
        "readwrite",
        "asking",
    ];
    let lines = commands.map(|command| format!("{command} -> {disabled}\n"));
    check(&mut Rig::new(), &lines.concat());
}

#[test]
fn scripts_use_only_the_slots_that_they_may() {
    let mut rig = node();
    let client = rig.connect();
    let other = "ERR Script attempted to access keys that do not hash to the same slot script: ";
    let remote = "ERR Script attempted to access a non local key in a cluster node script: ";
    let both = "redis.call('set', 'a', 1) return redis.call('set', 'b', 1)";
    rig.run(client, &["cluster addslotsrange 0 16382"]);
    rig.advance_ms(1);
    rig.run(client, &["config set cluster-require-full-coverage no"]);
    rig.advance_ms(3_000);
    for (flags, body, keys, wanted) in [
        (
            "#!lua flags=no-cluster\\n",
            "return 1",
            "0",
            "ERR Can not run script on cluster, 'no-cluster' flag is set.",
        ),
        ("", both, "0", "OK"),
        ("#!lua flags=allow-cross-slot-keys\\n", both, "0", "OK"),
        ("#!lua\\n", both, "0", other),
        ("#!lua\\n", "return redis.call('set', 'b', 1)", "1 a", other),
        (
            "#!lua\\n",
            "return redis.call('set', KEYS[1], 1)",
            "1 b",
            "OK",
        ),
        ("", "return redis.call('mget', 'a', 'b')", "0", remote),
        // Its slot, 16383, has no owner.
        ("", "return redis.call('get', 'hia')", "0", remote),
    ] {
        let reply = rig.run(client, &[&format!("eval \"{flags}{body}\" {keys}")]);
        assert!(reply[1..].starts_with(wanted), "{flags}{body}: {reply}");
    }
}

#[test]
fn clients_find_keys_and_channels_while_their_slot_moves() {
    let own = "a".repeat(40);
    let other = "b".repeat(40);
    let file = format!(
        "{own} 127.0.0.1:7000@17000 myself,master - 0 0 1 connected 0-5000 [3300->-{other}] [15495-<-{other}]\n\
         {other} 127.0.0.1:7001@17001 master - 0 0 2 connected 5001-16383\n\
         vars currentEpoch 2 lastVoteEpoch 0\n"
    );
    let record = ClusterRecord::read(file.as_bytes()).unwrap();
    check(
        &mut restarted(record, 1),
        "get b -> -ASK 3300 127.0.0.1:7001
        spublish b text -> :0
        get a -> -MOVED 15495 127.0.0.1:7001
        asking -> +OK
        mget a a -> *2 $-1 $-1
        asking -> +OK
        mget a {a}b -> -TRYAGAIN Multiple keys request during rehashing of slot
        spublish a text -> -MOVED 15495 127.0.0.1:7001",
    );
}

#[test]
fn commands_that_a_cluster_would_refuse_are_counted() {
    let samples: (&[u8], &[u8]) = (b"cluster-compatibility-sample-ratio", b"100");
    let mut rig = Rig::with(parts_with(&[samples]));
    let client = rig.connect();
    let mut counted = 0;
    for (requests, more) in [
        (
            &["MSET {x}a 1 {x}b 2", "GET a", "KEYS *", "SELECT 0"][..],
            0,
        ),
        (&["MSET a 1 b 2", "RENAME a c", "SELECT 1", "SELECT 0"], 3),
        (&["COPY {x}a {x}c DB 1", "MOVE b 1", "SWAPDB 0 1"], 3),
        (
            &["LPUSH l 1", "SORT l BY w*", "SORT l BY {l}*", "SORT l"],
            1,
        ),
        (&["MULTI", "SET a 1", "SET b 1", "EXEC"], 1),
        (&["EVAL 'return redis.call(\"MGET\", \"a\", \"b\")' 0"], 1),
    ] {
        rig.run(client, requests);
        counted += more;
        let info = rig.run(client, &["INFO stats"]);
        let line = format!("cluster_incompatible_ops:{counted}\r\n");
        assert!(info.contains(&line), "{requests:?}: {info}");
    }
    rig.run(client, &["CONFIG SET cluster-compatibility-sample-ratio 0"]);
    assert!(
        !rig.run(client, &["INFO stats"])
            .contains("cluster_incompatible_ops")
    );
}

/// A process whose thread writes `nodes.conf` until the test says that it is done.
#[derive(Clone, Debug, Default)]
struct SlowProcess {
    is_slow: Rc<Cell<bool>>,
    is_done: Rc<Cell<bool>>,
}

impl ClusterHost for SlowProcess {
    fn log(&mut self, _event: LogEvent, _line: &str) {}

    fn save(&mut self, _text: &str) -> Result<(), HostError> {
        Ok(())
    }

    fn start_save(&mut self, _text: &str) -> Option<Result<(), HostError>> {
        (!self.is_slow.get()).then_some(Ok(()))
    }

    fn finished_save(&mut self) -> Option<Result<(), HostError>> {
        self.is_done.take().then_some(Ok(()))
    }
}

#[test]
fn only_replies_about_the_cluster_wait_for_its_file() {
    let process = SlowProcess::default();
    let mut rig = node_of(Box::new(process.clone()), ClusterRecord::default(), 1);
    let [operator, reader, client] = [(); 3].map(|()| rig.connect());
    assert_eq!(
        rig.run(operator, &["cluster addslotsrange 0 16383"]),
        "+OK\r\n"
    );
    rig.advance_ms(1_000);
    process.is_slow.set(true);
    assert_eq!(rig.run(operator, &["cluster bumpepoch", "set a 1"]), "");
    assert_eq!(rig.run(reader, &["cluster keyslot a"]), ":15495\r\n");
    assert_eq!(rig.run(reader, &["cluster slots"]), "");
    assert_eq!(rig.run(client, &["set a 2", "get a"]), "+OK\r\n$1\r\n2\r\n");
    process.is_done.set(true);
    rig.advance_ms(1);
    assert_eq!(
        rig.run(operator, &["get a"]),
        "+BUMPED 1\r\n+OK\r\n$1\r\n2\r\n"
    );
    let slots = rig.run(reader, &["ping"]);
    assert!(slots.contains(":16383\r\n") && slots.ends_with("+PONG\r\n"));
    let change = "config set cluster-announce-hostname example";
    assert_eq!(rig.run(operator, &[change]), "");
    process.is_done.set(true);
    rig.advance_ms(1);
    assert_eq!(rig.run(operator, &["ping"]), "+OK\r\n+PONG\r\n");
}

#[test]
fn messages_of_a_shard_channel_count_for_its_slot() {
    let mut rig = node();
    let [subscriber, publisher] = [(); 2].map(|()| rig.connect());
    rig.run(publisher, &["cluster addslotsrange 0 16383"]);
    rig.run(subscriber, &["ssubscribe b"]);
    rig.run(publisher, &["config set cluster-slot-stats-enabled yes"]);
    rig.run(publisher, &["spublish b hello"]);

    let figures = rig.run(publisher, &["cluster slot-stats slotsrange 3300 3300"]);
    for figure in [
        "network-bytes-in\r\n:36\r\n",
        "network-bytes-out\r\n:40\r\n",
    ] {
        assert!(figures.contains(figure), "{figures}");
    }
}

#[test]
fn a_session_of_hotkeys_can_select_slots_of_this_node() {
    let mut rig = node();
    let start = "hotkeys start metrics 1 net slots";
    check(
        &mut rig,
        &format!(
            "cluster addslotsrange 0 16383 -> +OK
            cluster delslots 11000 -> +OK
            {start} 0 -> -ERR SLOTS count must be between 1 and 16384
            {start} 2 1 -> -ERR not enough slot numbers provided
            {start} 1 16384 -> -ERR Invalid or out of range slot
            {start} 2 1 1 -> -ERR duplicate slot number
            {start} 1 11000 -> -ERR slot 11000 not handled by this node
            {start} 1 1 slots 1 2 -> -ERR SLOTS parameter already specified
            hotkeys start metrics 1 net -> +OK"
        ),
    );
    let client = rig.connect();
    let session = |rig: &mut Rig| rig.run(client, &["hotkeys get"]).replace("\r\n", " ");
    let all = session(&mut rig);
    assert!(
        all.contains("slots *2 *2 :0 :10999 *2 :11001 :16383 "),
        "{all}"
    );

    rig.run(client, &["hotkeys stop", "cluster addslots 11000"]);
    rig.run(
        client,
        &[&format!("{start} 3 3300 2 1"), "set a 1", "set b 1"],
    );
    let selected = session(&mut rig);
    for part in [
        "selected-slots *2 *2 :1 :2 *1 :3300 ",
        "net-bytes-all-commands-selected-slots :32 ",
        "net-bytes-all-commands-all-slots :64 ",
        "by-net-bytes *2 $1 b :32 ",
    ] {
        assert!(selected.contains(part), "{selected}");
    }
}

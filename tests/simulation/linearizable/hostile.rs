//! A client that may replicate and publish, and uses that to pose as a server of the shard.

use super::availability::{Connection, DETECTION};
use super::election::{Members, start};
use super::options::{Durability, Mode, Options};
use super::run::{Run, Setting};
use super::script::{await_reply, say, shard};
use super::shard::{Shard, takes_write};
use crate::clusters::group::Group;
use dovetail_base::Micros;
use dovetail_history::Verdict;
use dovetail_tests::Info;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::cluster::{Cluster, NodeId};
use dovetail_tests::sim::{SimPeer, Traffic};
use dovetail_tests::value::request;

const USER: &str =
    "user hostile on >hostile allchannels +replconf +psync +sync +ping +info +publish +subscribe";
const LOGIN: &str = "AUTH hostile hostile";
const LOOK: Micros = Micros::from_millis(50);
const NOT_A_MEMBER: &str = "-NOPERM Only the servers of this shard";

/// The faults of [`Members`], and attacks in between.
#[derive(Default)]
struct Attacked {
    /// The connections of the last attack. They stay open, and nobody reads them.
    connections: Vec<SimPeer>,
}

impl Setting for Attacked {
    const PACE: Micros = Members::PACE;
    const RECOVERY: Micros = Members::RECOVERY;
    const OUTAGE_MAX: Option<Micros> = Members::OUTAGE_MAX;
    const OWN_FAULTS: u64 = 30;

    fn disturb(&mut self, run: &mut Run<'_>) {
        self.connections.clear();
        let mut servers = run.servers();
        servers.retain(|server| run.cluster.is_running(*server));

        for server in servers.iter().copied() {
            let own = run.cluster.info(server, "replication");
            let other = run.any(&servers);
            let other = run.cluster.info(other, "replication");
            let other_id = other.as_ref().and_then(|info| info.get("quorum_id"));
            let id = run.any(&["1", other_id.unwrap_or_default()]);
            let epoch = run.any(&[1, 1000, i64::MAX]);

            for attack in own.iter().flat_map(|own| attacks(own, id, epoch)) {
                if let Some(mut peer) = run.cluster.post(server, &words(LOGIN)) {
                    for command in attack.split(", ") {
                        peer.write(&request(&words(command)));
                    }
                    self.connections.push(peer);
                }
            }
        }

        if run.one_in(3) {
            Members.disturb(run);
        }
    }
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

fn info(cluster: &mut Cluster, server: NodeId) -> Info {
    cluster.info(server, "replication").expect("it answers")
}

fn field<'a>(info: &'a Info, name: &str) -> &'a str {
    info.text(name).expect("the field exists")
}

/// Requests in the name of the server `id`, for the server that has replied `info`. Each is for a connection of its own.
fn attacks(info: &Info, id: &str, epoch: i64) -> [String; 5] {
    let history = field(info, "master_replid");
    // A server that has lost its files has no shard and no position yet.
    let [shard, position] =
        ["quorum_shard", "quorum_position"].map(|name| info.get(name).unwrap_or_default());
    let promise = position.split('+').next().unwrap_or_default();
    let vote = format!("REPLCONF quorum {id}:replica:{promise}:true:false:0:{shard}:{position}");
    let everything = i64::MAX;
    [
        format!("REPLCONF quorum {id}:replica:{epoch}@1:true:false:0:{shard}:{epoch}@1+0"),
        format!("{vote} failover {history}"),
        format!("{vote}, PSYNC ? -1, REPLCONF ACK {everything} VOTE {everything}"),
        format!("PSYNC {history} 1 FAILOVER"),
        "PUBLISH +switch-master elsewhere".to_owned(),
    ]
}

fn judge(cluster: &mut Cluster, mut options: Options) -> Result<Verdict, String> {
    options.others.push(USER);
    let shard = Shard::new(start(cluster, &options), options.copies);
    Run::new(cluster, options, vec![shard]).judge(&mut Attacked::default(), by_depth(4, 12))
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_hostile_client_neither_stops_a_shard_nor_spoils_its_history() {
    super::hold(4, 100, judge);
}

/// Starts three members that elect their primary. Returns that one first.
fn members(cluster: &mut Cluster) -> [NodeId; 3] {
    let mut options = Options::draw(cluster.rng());
    (options.mode, options.durability, options.copies) = (Mode::Quorum, Durability::Always, 3);
    options.others.push(USER);
    let mut shard = Shard::new(start(cluster, &options), 3);
    let serves = cluster.run_until(Members::RECOVERY, LOOK, &mut |cluster| {
        shard.serves(cluster)
    });
    assert!(serves, "{}", cluster.event_log());

    let mut nodes = shard.nodes();
    nodes.sort_by_cached_key(|node| !takes_write(cluster, *node));
    nodes.try_into().expect("three servers")
}

#[test]
fn a_backup_user_cannot_report_send_heartbeats_or_ask_for_a_failover() {
    for has_election in [true, false] {
        let cluster = &mut Cluster::new(0);
        let servers = if has_election {
            members(cluster)
        } else {
            shard(cluster, &[USER])
        };
        let member = info(cluster, servers[2]);

        for server in servers {
            let [report, takeover, _, promotion, _] =
                attacks(&info(cluster, server), field(&member, "quorum_id"), 99);
            for attack in [&report, &takeover, &promotion, "REPLCONF heartbeat 1"] {
                let reply = say(cluster, server, &format!("{LOGIN}, {attack}"));
                assert!(reply.contains(NOT_A_MEMBER), "{attack}: {reply}");
            }
        }
        assert_eq!(say(cluster, servers[0], "SET k v"), "+OK");
    }
}

#[test]
fn the_report_of_an_unlisted_server_does_not_count_even_with_the_login_of_a_member() {
    let cluster = &mut Cluster::new(0);
    let [primary, replica, _] = members(cluster);
    let before = info(cluster, primary);

    let [report, ..] = attacks(&before, "1", 99);
    let _open = Connection::open(cluster, primary, &report);
    let offer = format!("REPLCONF keeps-data {}:99", field(&before, "master_replid"));
    let reply = say(cluster, replica, &offer);
    assert!(reply.contains("Only a server in quorum-members"), "{reply}");

    assert_eq!(say(cluster, primary, "SET k v"), "+OK");
    let after = info(cluster, primary);
    assert_eq!(
        field(&after, "quorum_epoch"),
        field(&before, "quorum_epoch")
    );
}

/// Connects as a replica that announces the address `ip`, and has acknowledged the whole stream.
fn follow(cluster: &mut Cluster, primary: NodeId, ip: &str) -> Connection {
    let info = info(cluster, primary);
    let offset: u64 = field(&info, "master_repl_offset")
        .parse()
        .expect("it is a number");
    let psync = format!("PSYNC {} {}", field(&info, "master_replid"), offset + 1);
    let address = format!("REPLCONF ip-address {ip} listening-port 6379");

    let mut replica = Connection::open(cluster, primary, &format!("{LOGIN}, {address}"));
    assert!(replica.say(cluster, &psync).starts_with("+CONTINUE"));
    replica.say(cluster, &format!("REPLCONF ACK {}", i64::MAX));
    replica
}

#[test]
fn a_backup_tool_replicates_but_is_no_copy_and_no_target_of_a_failover() {
    let cluster = &mut Cluster::new(0);
    let [primary, ..] = shard(cluster, &[USER]);
    let mut backup = follow(cluster, primary, "192.0.2.1");

    assert_eq!(say(cluster, primary, "WAIT 3 1"), ":2");
    let refusal = say(cluster, primary, "FAILOVER TO 192.0.2.1 6379");
    assert!(refusal.contains("has no vote"), "{refusal}");

    assert_eq!(say(cluster, primary, "SET backed up"), "+OK");
    assert!(backup.say(cluster, "REPLCONF ACK 0").contains("backed"));

    let refusal = say(
        cluster,
        primary,
        "CONFIG SET min-replicas-to-write 3, SET k v",
    );
    assert!(refusal.starts_with("+OK -NOREPLICAS"), "{refusal}");
}

#[test]
fn a_backup_tool_with_the_address_of_a_member_does_not_prevent_a_failover() {
    let cluster = &mut Cluster::new(0);
    let [primary, target, _] = shard(cluster, &[USER]);
    let ip = cluster.address(target).ip().to_string();
    let _backup = follow(cluster, primary, &ip);

    // The member now comes after the backup tool in the list of replicas.
    assert_eq!(say(cluster, target, "CLIENT KILL TYPE master"), ":1");
    await_reply(cluster, primary, "SET k v", "+OK");
    await_reply(cluster, target, "READONLY, GET k", "+OK $1 v");

    assert_eq!(
        say(cluster, primary, &format!("FAILOVER TO {ip} 6379")),
        "+OK"
    );
    await_reply(cluster, target, "SET k w", "+OK");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_backup_tool_that_stops_reading_does_not_hold_up_the_snapshot_of_a_member() {
    let cluster = &mut Cluster::new(0);
    let lines = [
        USER,
        "repl-timeout 1000",
        "repl-diskless-sync yes",
        "rdbcompression no",
    ];
    let [primary, member, _] = shard(cluster, &lines);
    await_reply(cluster, primary, "SETRANGE large 3000000 x", ":3000001");

    let mut backup = cluster.post(primary, &words(LOGIN)).unwrap();
    backup.write(&request(&words("REPLCONF capa eof")));
    backup.write(&request(&words("PSYNC ? -1")));
    cluster.run_for(Micros::from_secs(2));
    assert!(
        info(cluster, primary)
            .replicas()
            .any(|it| it.get("state") == Some("wait_bgsave"))
    );

    // After a change in another mode, the member needs a full resync.
    let leave = "CONFIG SET replication-mode async, REPLICAOF NO ONE, FLUSHALL, CONFIG SET replication-mode quorum";
    say(cluster, member, leave);
    Group::command(cluster, member, Some(primary));
    await_reply(cluster, member, "READONLY, STRLEN large", "+OK :3000001");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn failed_resyncs_in_the_name_of_a_member_do_not_delay_its_snapshot() {
    let cluster = &mut Cluster::new(0);
    let lines = [
        USER,
        "repl-backlog-size 65536",
        "client-output-buffer-limit replica 1mb 0 0",
    ];
    let [primary, member, _] = shard(cluster, &lines);
    let ip = cluster.address(member).ip();
    let greeting = format!("{LOGIN}, REPLCONF ip-address {ip} listening-port 6379, PSYNC ? -1");

    // The tools take their snapshots, and then stop reading. Eight failures would mean a pause of an hour.
    let mut tools = [(); 8].map(|()| Connection::open(cluster, primary, &greeting));
    cluster.run_for(Micros::from_secs(10));
    for tool in &mut tools {
        tool.say(cluster, "REPLCONF ACK 0");
    }
    let write = format!("SET large {}", "x".repeat(100_000));
    for _ in 0..60 {
        await_reply(cluster, primary, &write, "+OK");
    }
    cluster.run_for(Micros::from_secs(2));
    let stats = say(cluster, primary, "INFO stats");
    assert!(
        stats.contains("output_buffer_limit_disconnections:8"),
        "{stats}"
    );

    let leave = "CONFIG SET replication-mode async, REPLICAOF NO ONE, FLUSHALL, CONFIG SET replication-mode quorum";
    say(cluster, member, leave);
    Group::command(cluster, member, Some(primary));
    await_reply(cluster, member, "READONLY, STRLEN large", "+OK :100000");
}

#[test]
fn only_the_election_publishes_on_the_discovery_channels() {
    let cluster = &mut Cluster::new(0);
    let [primary, replica, _] = members(cluster);
    let mut listener = Connection::open(cluster, replica, "PSUBSCRIBE [+-]*");
    let script = "return(redis.call('PUBLISH','+switch-master','x'))";

    for server in [primary, replica] {
        for commands in [
            "PUBLISH +switch-master x",
            "PUBLISH -sdown x",
            "MULTI, PUBLISH +switch-master x, EXEC",
            &format!("EVAL {script} 0"),
        ] {
            // A replica may refuse them for a reason of its own.
            let reply = say(cluster, server, commands);
            let is_refused = reply.contains("only the election publishes") || server == replica;
            assert!(is_refused, "{commands}: {reply}");
        }
    }
    cluster.run_for(LOOK);
    assert!(!listener.received().contains("pmessage"));
    assert_eq!(say(cluster, primary, "PUBLISH +4930123 x"), ":0");
}

#[test]
fn a_discovery_channel_does_not_keep_other_subscriptions_on_a_cut_off_primary() {
    let cluster = &mut Cluster::new(0);
    let [primary, replicas @ ..] = shard(cluster, &[]);
    let mut subscriber = Connection::open(cluster, primary, "SUBSCRIBE +switch-master news");
    cluster.partition(&[primary], &replicas, Traffic::Held);
    cluster.run_for(DETECTION);
    assert_eq!(subscriber.received(), "<closed>");
}

//! How each fixture is written. This runs only when a version is added.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{await_no_child, last_increment};
use dovetail_tests::process::{ReservedPort, TempDir, free_port};
use dovetail_tests::replicas::{await_cluster, await_replication, await_same_offset};
use dovetail_tests::until;

use super::fixture::{read_files, write_files};
use super::query::NEXT;
use super::writer::End::{self, Killed, Stopped};
use super::writer::{Stored, Writer, options};

const EVERY_TYPE: &str = "few core streams field-ttls arrays member-ttls modules";
const AOF: &str = "appendonly yes";
/// A kill must lose nothing.
const SYNCED: &str = "appendfsync always";
const CHECKPOINTS: &str = "tiered-store log, persistence-backend checkpoint, maxmemory 100mb";
/// Small values are cold too, and have pages.
const ALL_COLD: &str = "appendfsync always, tiered-spill-all yes, tiered-min-value-size 0, \
    stream-node-max-entries 4, list-max-listpack-size 8, hash-max-listpack-entries 64";

fn snapshot(format: &str, parts: &str, magic: &str) -> Result<Stored> {
    let mut writer = Writer::start("", &format!("appendonly no, rdb-format {format}"))?;
    writer.write("", parts)?;
    writer.query("DBSIZE");
    writer.run("SAVE")?;

    let stored = writer.end(Killed)?;
    let has_magic = |file: &Vec<u8>| file.starts_with(magic.as_bytes());
    ensure!(stored.files.values().any(has_magic), "no {magic}");
    Ok(stored)
}

pub(super) fn snapshot_redis7() -> Result<Stored> {
    snapshot("redis7", "few core streams modules", "REDIS0010")
}

pub(super) fn snapshot_redis8() -> Result<Stored> {
    snapshot("redis8", "few streams field-ttls", "REDIS0012")
}

pub(super) fn snapshot_redis88() -> Result<Stored> {
    snapshot("redis88", "few streams field-ttls arrays", "REDIS0014")
}

pub(super) fn snapshot_valkey9() -> Result<Stored> {
    snapshot("valkey9", "few streams field-ttls", "VALKEY080")
}

pub(super) fn snapshot_with_every_type() -> Result<Stored> {
    snapshot("auto", EVERY_TYPE, "REDIS0017")
}

/// Writes the `parts` into the base file, and again behind it.
fn write_around_rewrite(writer: &mut Writer, parts: &str) -> Result<()> {
    writer.write("base_", parts)?;
    writer.rewrite("BGREWRITEAOF")?;
    writer.write("tail_", parts)?;
    writer.query("DBSIZE");
    Ok(())
}

fn aof(shared: &str, own: &str, parts: &str, how: End) -> Result<Stored> {
    let mut writer = Writer::start(shared, &format!("{SYNCED}, {own}"))?;
    write_around_rewrite(&mut writer, parts)?;
    writer.end(how)
}

/// It also has a snapshot, which is older than the AOF.
pub(super) fn hybrid_stopped() -> Result<Stored> {
    let mut writer = Writer::start(AOF, "aof-checksum no")?;
    write_around_rewrite(&mut writer, "few")?;
    writer.run("SAVE")?;
    writer.write("last_", "few")?;
    writer.end(Stopped)
}

pub(super) fn hybrid_killed() -> Result<Stored> {
    aof(AOF, "aof-checksum yes", EVERY_TYPE, Killed)
}

pub(super) fn aof_stopped() -> Result<Stored> {
    aof(
        "persistence-backend aof",
        "aof-checksum yes",
        "few",
        Stopped,
    )
}

pub(super) fn aof_killed() -> Result<Stored> {
    aof(
        "persistence-backend aof",
        "aof-checksum no",
        EVERY_TYPE,
        Killed,
    )
}

/// Its readers use the default disk, which needs neither `io_uring` nor a certain file system.
fn direct(how: End) -> Result<Stored> {
    let own = "disk direct, backend-parameters direct.ahead-kb=8";
    aof(AOF, own, "few core", how)
}

pub(super) fn direct_stopped() -> Result<Stored> {
    direct(Stopped)
}

pub(super) fn direct_killed() -> Result<Stored> {
    direct(Killed)
}

pub(super) fn checkpoint_stopped() -> Result<Stored> {
    let mut writer = Writer::start(CHECKPOINTS, ALL_COLD)?;
    writer.write("", &format!("{EVERY_TYPE} large"))?;
    writer.rewrite("BGREWRITEAOF FAST")?;
    for key in [
        "sparse",
        "set:long",
        "large:list",
        "large:fields",
        "large:zset",
        "large:stream",
        "large:series",
    ] {
        let pages = writer.run(&format!("MEMORY TIERS {key} | disk-pages"))?;
        ensure!(
            pages.contains("disk-pages") && !pages.contains(":0"),
            "{key}: {pages}"
        );
    }
    ensure!(writer.info("tiered_total_deltas")? != "0");
    ensure!(writer.info("tiered_entries_bytes")? != writer.info("tiered_entries_raw_bytes")?);

    writer.query("DBSIZE");
    writer.end(Stopped)
}

/// Its strings are compressed with a dictionary, and its incremental file changes cold values.
pub(super) fn checkpoint_killed() -> Result<Stored> {
    let own = format!("{ALL_COLD}, value-compression lz4, value-compression-always yes");
    let mut writer = Writer::start(CHECKPOINTS, &own)?;
    let order = |number: u32| format!("order-{number}-is-paid;").repeat(14);
    for number in 0..120 {
        writer.run(&format!("SET sample {}", order(number)))?;
    }
    until("a dictionary", || {
        Ok((writer.info("compression_trainings")? != "0").then_some(()))
    })?;

    writer.run(&format!("MSET first {} second {}", order(1), order(2)))?;
    writer.write("", "few large")?;
    writer.rewrite("BGREWRITEAOF FAST")?;
    ensure!(writer.info("compression_cold_values")? != "0");

    writer.run("APPEND second more")?;
    writer.run("LSET large:list 7 later")?;
    writer.query("MGET first second sample");
    writer.query("DBSIZE");
    writer.end(Killed)
}

pub(super) fn hot_backup() -> Result<Stored> {
    let mut writer = Writer::start(CHECKPOINTS, ALL_COLD)?;
    write_around_rewrite(&mut writer, "few")?;
    let path = writer.client.say("HOTBACKUP monday")?.text();
    let dir = writer.server.dir().canonicalize()?.display().to_string();
    let folder = path
        .strip_prefix(&format!("{dir}/"))
        .context(path.clone())?;
    writer.end(Killed)?.only(folder, folder)
}

/// The small files that remember a dropped tail and the last hot backup.
pub(super) fn markers() -> Result<Stored> {
    let mut first = Writer::start(AOF, SYNCED)?;
    first.run("SET kept 1")?;
    let dir = TempDir::new()?;
    write_files(dir.path(), &first.end(Killed)?.files)?;
    let path = last_increment(dir.path())?;
    fs::write(&path, [&fs::read(&path)?[..], b"damage\r\n"].concat())?;

    let own = "aof-load-corrupt-tail-max-size 100";
    let mut writer = Writer::start_in(dir, free_port()?, &options(AOF), own)?;
    ensure!(writer.info("master_tail_dropped_at")? != "0");
    let backup = writer.client.say("HOTBACKUP monday")?.text();
    fs::remove_dir_all(backup)?;

    writer.query("GET kept");
    writer.query("INFO | master_tail_dropped_at hotbackup_last_time hotbackup_last_size");
    writer.end(Killed)
}

fn unix_second(writer: &mut Writer) -> Result<u64> {
    Ok(writer.client.say("TIME")?.elements()[0].text().parse()?)
}

/// The history goes on with a flush after the second that its readers restore.
fn history_with(shared: &str, own: &str) -> Result<Stored> {
    let mut writer = Writer::start(shared, &format!("{own}, history-retention 1h 1gb"))?;
    write_around_rewrite(&mut writer, "few")?;
    writer.record()?;

    let second = unix_second(&mut writer)?;
    writer.note(&format!("@restore {second}"));
    until("the next second", || {
        Ok((unix_second(&mut writer)? > second).then_some(()))
    })?;
    writer.run("FLUSHALL")?;
    until("the history has that second", || {
        let newest: u64 = writer.info("history_newest_time")?.parse()?;
        Ok((newest >= second).then_some(()))
    })?;
    writer.end(Stopped)?.only("history", "")
}

pub(super) fn history() -> Result<Stored> {
    history_with(AOF, SYNCED)
}

pub(super) fn history_of_checkpoints() -> Result<Stored> {
    history_with(CHECKPOINTS, ALL_COLD)
}

/// A primary and its replica, which are in sync. No heartbeat moves their offsets.
fn primary_and_replica() -> Result<(Writer, Writer)> {
    let own = format!("{SYNCED}, repl-diskless-sync-delay 0, repl-ping-replica-period 3000");
    let primary = Writer::start(AOF, &own)?;
    let follow = format!("{AOF}, replicaof 127.0.0.1 {}", primary.server.port());
    let replica = Writer::start(&follow, SYNCED)?;
    await_replication(&replica.server)?;
    await_no_child(&mut replica.server.client()?)?;
    Ok((primary, replica))
}

/// A replica that has missed writes on both sides of a rewrite resumes.
fn backlog(how: End) -> Result<Stored> {
    let (mut primary, replica) = primary_and_replica()?;
    primary.write("", "few")?;
    drop(replica);
    let id = primary.info("master_replid")?;
    let offset: u64 = primary.info("master_repl_offset")?.parse()?;

    // An explicit rewrite would also erase deleted values.
    primary.run("SET missed before")?;
    primary.run("CONFIG SET auto-aof-rewrite-min-size 1 auto-aof-rewrite-percentage 1")?;
    primary.client.await_field("aof_rewrites", "1")?;
    primary.run("CONFIG SET auto-aof-rewrite-percentage 0")?;
    await_no_child(&mut primary.client)?;
    primary.run("SET missed after")?;

    primary.query("REPLCONF capa psync2");
    primary.query(&format!("PSYNC {id} {}", offset + 1));
    // The two writes, and the `SELECT` of the rewrite between them.
    (0..3).for_each(|_| primary.query(NEXT));
    // The shutdown would wait for the connection that has become a replica.
    primary.run("CONFIG SET shutdown-timeout 0")?;
    let stored = primary.end(how)?;

    let mut paths = stored.files.keys();
    ensure!(paths.any(|path| path.extension().is_some_and(|it| it == "backlog")));
    Ok(stored)
}

pub(super) fn backlog_stopped() -> Result<Stored> {
    backlog(Stopped)
}

pub(super) fn backlog_killed() -> Result<Stored> {
    backlog(Killed)
}

fn replica(how: End) -> Result<Stored> {
    let (mut primary, mut replica) = primary_and_replica()?;
    primary.run("MSET first 1 second 2")?;
    await_same_offset(&[&primary.server, &replica.server])?;

    replica.note(&format!(
        "@ports {} {}",
        replica.server.port(),
        primary.server.port()
    ));
    replica.query("MGET first second");
    replica.query("INFO replication | master_replid master_repl_offset");
    replica.end(how)
}

pub(super) fn replica_stopped() -> Result<Stored> {
    replica(Stopped)
}

pub(super) fn replica_killed() -> Result<Stored> {
    replica(Killed)
}

/// Starts a cluster node in `dir`. Also returns its ports for clients and for the bus.
fn start_node(dir: TempDir) -> Result<(Writer, String)> {
    let (port, bus) = (free_port()?, free_port()?);
    let shared = format!(
        "{AOF}, cluster-enabled yes, cluster-port {bus}, cluster-allow-reads-when-down yes"
    );
    let mut node = Writer::start_in(dir, port, &options(&shared), SYNCED)?;

    node.query("CLUSTER MYID");
    node.query("CLUSTER INFO | cluster_known_nodes cluster_slots_assigned cluster_my_epoch cluster_current_epoch");
    Ok((node, format!("{port} {bus}")))
}

pub(super) fn cluster_node() -> Result<Stored> {
    let (mut node, ports) = start_node(TempDir::new()?)?;
    let (mut other, other_ports) = start_node(TempDir::new()?)?;
    node.run("CLUSTER SET-CONFIG-EPOCH 3")?;
    other.run("CLUSTER SET-CONFIG-EPOCH 5")?;
    node.run("CLUSTER ADDSLOTSRANGE 8192 16383")?;
    other.run("CLUSTER ADDSLOTSRANGE 0 8191")?;
    node.run(&format!("CLUSTER MEET 127.0.0.1 {other_ports}"))?;
    await_cluster(&mut node.server.client()?)?;

    node.note(&format!("@ports {ports} {other_ports}"));
    node.write("{a}", "few")?;
    // A longer reply would be hashed, with the ports that a copy changes.
    node.query("CLUSTER SHARDS | nodes id");
    node.query("CLUSTER SHARDS | slots nodes port role");
    node.end(Stopped)
}

/// Only the journal has the slots, because the node has failed to replace `nodes.conf`, and has exited.
pub(super) fn cluster_journal() -> Result<Stored> {
    let (mut node, _) = start_node(TempDir::new()?)?;
    node.run("CLUSTER SET-CONFIG-EPOCH 3")?;
    node.run("CLUSTER SAVECONFIG")?;
    let file = node.server.dir().join("nodes.conf");
    let before = fs::read(&file)?;
    fs::create_dir(file.with_added_extension(format!("{}.tmp", node.server.pid())))?;
    node.client
        .send(&["CLUSTER", "ADDSLOTSRANGE", "100", "199"])?;
    node.server.wait_exit()?;
    ensure!(fs::read(&file)? == before);

    let files = read_files(node.server.dir())?;
    let (mut restarted, ports) = start_node(node.server.into_dir())?;
    // The journal has the checksum of `nodes.conf`, whose ports must therefore stay. A lone node connects to none of them.
    restarted.note(&format!("@ports {ports}"));
    let Stored { contents, .. } = restarted.end(Killed)?;
    ensure!(contents.contains("cluster_slots_assigned:100"));
    Ok(Stored { files, contents })
}

pub(super) fn quorum_member() -> Result<Stored> {
    let ports = [
        ReservedPort::new()?,
        ReservedPort::new()?,
        ReservedPort::new()?,
    ];
    let ports = ports.each_ref().map(ReservedPort::number);
    let list = ports.map(|port| format!("127.0.0.1:{port}")).join(" ");
    let shared = options("enable-debug-command yes");
    let mut members = Vec::new();
    for port in ports {
        let own = format!("quorum-members {list}");
        members.push(Writer::start_in(TempDir::new()?, port, &shared, &own)?);
    }
    let index = until("a primary", || {
        Ok(members
            .iter_mut()
            .position(|member| member.run("SET founded 1").is_ok()))
    })?;

    // The readers are configured with two wrong members, which the list in the file overrides.
    let mut primary = members.remove(index);
    let own = primary.server.port();
    primary.note(&format!(
        "@option quorum-members 127.0.0.1:{own} 127.0.0.1:A 127.0.0.1:B"
    ));
    let others = members
        .iter()
        .map(|member| member.server.port().to_string());
    primary.note(&format!(
        "@ports {own} {} A B",
        others.collect::<Vec<_>>().join(" ")
    ));

    primary.query("CONFIG GET quorum-members");
    primary.query("INFO replication | quorum_id quorum_shard quorum_position quorum_complete");
    // Without the other members, it refuses all reads but this one.
    primary.run("MSET first 1 second 2")?;
    primary.query("DEBUG DIGEST");
    primary.end(Killed)
}

/// Starts a server or a sentinel with this configuration file.
fn start_with_file(text: &str, settings: &str) -> Result<Writer> {
    let dir = TempDir::new()?;
    fs::write(dir.path().join("server.conf"), text)?;
    Writer::start_in(
        dir,
        free_port()?,
        &format!("@config server.conf\n{settings}"),
        "",
    )
}

pub(super) fn sentinel() -> Result<Stored> {
    let (primary, replica) = primary_and_replica()?;
    let text = format!(
        "sentinel monitor shop 127.0.0.1 {} 2\n",
        primary.server.port()
    );
    let mut sentinel = start_with_file(&text, "@sentinel\n")?;
    let other = start_with_file(&text, "@sentinel\n")?;
    until("the sentinel knows the others", || {
        let counts = sentinel.run("SENTINEL MASTER shop | num-slaves num-other-sentinels")?;
        Ok((counts.matches("\"1\"").count() == 2).then_some(()))
    })?;
    sentinel.run("SENTINEL SET shop down-after-milliseconds 70000 parallel-syncs 3")?;

    let ports = [&sentinel, &other, &primary, &replica].map(|it| it.server.port().to_string());
    sentinel.note(&format!("@ports {}", ports.join(" ")));
    sentinel.query("SENTINEL MYID");
    sentinel.query(
        "SENTINEL MASTER shop | ip port quorum down-after-milliseconds parallel-syncs config-epoch",
    );
    sentinel.query("SENTINEL REPLICAS shop | ip port");
    sentinel.query("SENTINEL SENTINELS shop | runid port");
    sentinel.end(Killed)
}

/// Adds a user, saves it with the command `save`, and ends the server.
fn with_user(mut writer: Writer, save: &str) -> Result<Stored> {
    writer.run("ACL SETUSER ann on >secret ~shop:* %R~stock:* &news:* +@read -keys +acl|whoami \"(+set ~cart:*)\"")?;
    writer.run(save)?;

    writer.query("ACL USERS");
    writer.query("ACL GETUSER ann | passwords commands keys channels");
    writer.query("AUTH ann secret");
    writer.query("ACL WHOAMI");
    writer.query("SET cart:1 full");
    writer.end(Killed)
}

pub(super) fn acl_file() -> Result<Stored> {
    let dir = TempDir::new()?;
    fs::write(dir.path().join("users.acl"), "")?;
    let writer = Writer::start_in(dir, free_port()?, &options("aclfile users.acl"), "")?;
    with_user(writer, "ACL SAVE")
}

pub(super) fn rewritten_config() -> Result<Stored> {
    let mut writer = start_with_file("# Of the shop.\ntimeout 300\n", "")?;
    writer.run("CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lfu save \"900 1\" notify-keyspace-events Ex")?;
    writer.query("CONFIG GET timeout maxmemory maxmemory-policy save notify-keyspace-events");
    with_user(writer, "CONFIG REWRITE")
}

//! Full resyncs with slow, damaged and interrupted snapshots, under writes, and with redis-cli as the
//! replica.

use std::fs;
use std::io::Read;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use dovetail_tests::dataset::{FAR_DEADLINE, fill};
use dovetail_tests::durable::{Findings, contents, ensure_same, start_in_dir};
use dovetail_tests::oracle::{launch_redis7, redis7_program};
use dovetail_tests::process::{TempDir, tail};
use dovetail_tests::proxy::{Direction, Proxy, ProxyConditions, ProxyFault};
use dovetail_tests::replicas::{
    await_replication, ensure_same_data, quick_replication, replicate_from,
};
use dovetail_tests::setup::Setup;
use dovetail_tests::{Launch, one_poller, uninterrupted, until};

use dovetail_tests::load::Load;

one_poller! {
    #[ignore = "needs Redis 7.0"]
    a_slow_snapshot_with_a_small_backlog_costs_only_one_full_resync,
    #[ignore = "needs Redis 7.0"]
    a_replica_refuses_a_damaged_snapshot_and_serves_the_old_dataset_until_the_next_one,
    a_replica_with_save_points_saves_after_each_full_resync,
    a_replica_without_save_points_replaces_only_the_snapshot_that_redis_would,
    a_replica_reports_its_role_while_it_loads_its_files,
    a_replica_asks_again_if_the_child_that_writes_the_snapshot_dies,
    #[ignore = "needs Redis 7.0"]
    redis_cli_gets_snapshots_and_changes_with_plain_sync,
    #[ignore = "needs Redis 7.0"]
    redis_cli_gets_a_snapshot_of_the_functions_only,
}

/// Fills the primary with so much data that a full resync takes a while.
fn fill_with_large_dataset(primary: &dovetail_tests::Server) -> Result<()> {
    let mut client = primary.client()?;
    client.expect("DEBUG POPULATE 2000 ballast 20", "+OK\r\n")
}

/// Writes so much during the full resync that the backlog is too small for it.
fn write_during_full_resync(primary: &Launch, replica: &Launch, diskless: &str) -> Result<()> {
    let primary = quick_replication(primary.clone())
        .option("repl-backlog-size", "16384")
        .option("repl-diskless-sync", diskless)
        .option("rdb-key-save-delay", "300");
    let primary = primary.start()?;
    let replica = quick_replication(replica.clone()).start()?;
    fill_with_large_dataset(&primary)?;
    let load = Load::on(&primary);
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    let batches = load.stop()?;
    ensure!(batches > 100, "{batches} batches are no load");
    ensure_same_data(&[&primary, &replica])?;
    primary.client()?.info()?.expect("sync_full", "1")?;
    Ok(())
}

fn a_slow_snapshot_with_a_small_backlog_costs_only_one_full_resync(setup: &Setup) -> Result<()> {
    let ours = setup.launch();
    let theirs = launch_redis7()?;
    let mut findings = Findings::default();
    findings.row(
        "ours of ours",
        write_during_full_resync(&ours, &ours, "yes"),
    );
    findings.row(
        "ours of ours, files",
        write_during_full_resync(&ours, &ours, "no"),
    );
    findings.row(
        "theirs of ours",
        write_during_full_resync(&ours, &theirs, "yes"),
    );
    findings.row(
        "theirs of ours, files",
        write_during_full_resync(&ours, &theirs, "no"),
    );
    findings.row(
        "ours of theirs",
        write_during_full_resync(&theirs, &ours, "yes"),
    );
    findings.verdict()
}

/// Flips one bit of the first snapshot on its way to the replica.
fn damage(primary: &Launch, replica: &Launch) -> Result<()> {
    let primary = quick_replication(primary.clone()).start()?;
    let replica = replica.start()?;
    fill(&mut primary.client()?)?;
    let mut client = replica.client()?;
    client.expect("SET old value", "+OK\r\n")?;
    let proxy = Proxy::to(primary.port())?;
    proxy.set(
        Direction::FromServer,
        ProxyConditions::with(ProxyFault::FlipBit, 20_000),
    );
    replicate_from(&replica, proxy.port())?;
    // The replica notices it by the checksum, or earlier while it loads.
    let words = [
        "is damaged",
        "Failed trying to load the MASTER synchronization DB",
    ];
    let noticed = until("the end of a damaged snapshot", || {
        let log = replica.log();
        Ok(words.iter().any(|word| log.contains(word)).then_some(()))
    });
    noticed.with_context(|| tail(&replica.log()))?;
    // The replica must not serve data from the damaged snapshot.
    proxy.refuse(true);
    if proxy.accepted() == 1 {
        // GET is refused, because the key is not the primary's.
        client.run("DEBUG OBJECT old")?;
    }
    proxy.refuse(false);
    ensure_same_data(&[&primary, &replica])
}

fn a_replica_refuses_a_damaged_snapshot_and_serves_the_old_dataset_until_the_next_one(
    setup: &Setup,
) -> Result<()> {
    let ours = setup.launch();
    let theirs = launch_redis7()?;
    let mut findings = Findings::default();
    for (sent, loaded) in [("yes", "disabled"), ("no", "disabled"), ("yes", "swapdb")] {
        let replica = ours.clone().option("repl-diskless-load", loaded);
        for (name, primary) in [("ours", &ours), ("theirs", &theirs)] {
            let primary = primary.clone().option("repl-diskless-sync", sent);
            let about = format!("of {name}, diskless {sent}, load {loaded}");
            findings.row(&about, damage(&primary, &replica));
        }
    }
    findings.verdict()
}

fn a_replica_asks_again_if_the_child_that_writes_the_snapshot_dies(setup: &Setup) -> Result<()> {
    for diskless in ["yes", "no"] {
        let primary = quick_replication(setup.launch())
            .option("repl-diskless-sync", diskless)
            .option("rdb-key-save-delay", "5000");
        let primary = primary.start()?;
        let replica = setup.start()?;
        fill_with_large_dataset(&primary)?;
        let mut client = replica.client()?;
        client.expect("SET old value", "+OK\r\n")?;
        replicate_from(&replica, primary.port())?;
        dovetail_tests::durable::await_child(&primary)?.kill()?;
        primary
            .client()?
            .expect("CONFIG SET rdb-key-save-delay 0", "+OK\r\n")?;
        ensure_same_data(&[&primary, &replica]).with_context(|| format!("diskless {diskless}"))?;
        primary.client()?.info()?.expect("sync_full", "2")?;
    }
    Ok(())
}

/// `redis-cli --functions-rdb` writes a snapshot without keys. A client that cannot receive it gets an error.
fn redis_cli_gets_a_snapshot_of_the_functions_only(setup: &Setup) -> Result<()> {
    let cli = redis7_program("redis-cli")?;
    let primary = quick_replication(setup.launch()).start()?;
    let mut client = primary.client()?;
    fill(&mut client)?;
    let dir = TempDir::new()?;
    let output = Command::new(&cli)
        .args(["-p", &primary.port().to_string(), "--functions-rdb"])
        .arg(dir.path().join("dump.rdb"))
        .output()?;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "{said}");
    let loaded = start_in_dir(&launch_redis7()?.option("dbfilename", "dump.rdb"), dir)?;
    let mut expected = contents(&mut client)?;
    expected.retain(|_, content| content.kind == "functions");
    ensure!(!expected.is_empty(), "there are functions");
    ensure_same(&expected, &contents(&mut loaded.client()?)?)?;
    client.expect("REPLCONF rdb-only 1 rdb-filter-only functions", "+OK\r\n")?;
    client.expect("SYNC", "-ERR Filtered replica requires EOF capability\r\n")
}

/// `redis-cli --rdb` writes a snapshot file that a server can load; `redis-cli --replica` prints the changes.
fn redis_cli_gets_snapshots_and_changes_with_plain_sync(setup: &Setup) -> Result<()> {
    let cli = redis7_program("redis-cli")?;
    let primary = quick_replication(setup.launch()).start()?;
    let mut client = primary.client()?;
    fill(&mut client)?;
    let dir = TempDir::new()?;
    let port = primary.port().to_string();
    let file = dir.path().join("dump.rdb");
    let output = Command::new(&cli)
        .args(["-p", &port, "--rdb"])
        .arg(&file)
        .output()?;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "redis-cli --rdb: {said}");
    ensure!(
        fs::metadata(&file)?.len() > 1000,
        "the file is too short: {said}"
    );
    let loaded = start_in_dir(&launch_redis7()?.option("dbfilename", "dump.rdb"), dir)?;
    ensure_same(&contents(&mut client)?, &contents(&mut loaded.client()?)?)?;

    // A backup is complete, also if older servers cannot read all of the data.
    let deadline = format!("HPEXPIREAT hash {FAR_DEADLINE} FIELDS 1 field-1");
    client.expect(&deadline, "*1\r\n:1\r\n")?;
    let dir = TempDir::new()?;
    let file = dir.path().join("dump.rdb");
    let status = Command::new(&cli)
        .args(["-p", &port, "--rdb"])
        .arg(&file)
        .output()?
        .status;
    ensure!(status.success(), "redis-cli --rdb: {status}");
    let loaded = start_in_dir(&setup.launch(), dir)?;
    let deadline = format!("*1\r\n:{FAR_DEADLINE}\r\n");
    loaded
        .client()?
        .expect("HPEXPIRETIME hash FIELDS 1 field-1", &deadline)?;
    client.expect("HPERSIST hash FIELDS 1 field-1", "*1\r\n:1\r\n")?;

    let mut tool = Command::new(&cli)
        .args(["-p", &port, "--replica"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let shown = (|| {
        client.await_info("a replica that is online", |info| {
            Ok(info.online_replicas().count() == 1)
        })?;
        client.expect("SET seen by-tools", "+OK\r\n")?;
        let mut output = tool.stdout.take().context("its output")?;
        let mut text = String::new();
        let mut piece = [0; 4096];
        while !text.contains("by-tools") {
            let len = uninterrupted(|| output.read(&mut piece))?;
            ensure!(len > 0, "it ends with {text}");
            text.push_str(&String::from_utf8_lossy(&piece[..len]));
        }
        Ok(())
    })();
    tool.kill()?;
    tool.wait()?;
    shown
}

fn a_replica_with_save_points_saves_after_each_full_resync(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch()).option("save", "3600 1");
    let mut replica = launch.start()?;
    for value in ["first", "second"] {
        let primary = quick_replication(setup.launch()).start()?;
        primary.client()?.call(&["SET", "key", value])?;
        replicate_from(&replica, primary.port())?;
        await_replication(&replica)?;
        replica.client()?.await_field("full_sync_unsaved", "0")?;

        replica = start_in_dir(&launch, replica.into_dir())?;
        ensure!(replica.client()?.say("GET key")?.text() == value);
    }
    Ok(())
}

fn a_replica_without_save_points_replaces_only_the_snapshot_that_redis_would(
    setup: &Setup,
) -> Result<()> {
    let primary = quick_replication(setup.launch()).start()?;
    primary.client()?.expect("SET key new", "+OK\r\n")?;

    for (has_snapshot, diskless_load, after_crash) in [
        (true, "disabled", "$3\r\nnew\r\n"),
        (true, "swapdb", "$3\r\nold\r\n"),
        (false, "disabled", "$-1\r\n"),
    ] {
        let launch = quick_replication(setup.launch())
            .option("save", "")
            .option("repl-diskless-load", diskless_load);
        let mut replica = launch.start()?;
        if has_snapshot {
            replica.client()?.expect("SET key old", "+OK\r\n")?;
            replica.client()?.expect("SAVE", "+OK\r\n")?;
            replica = start_in_dir(&launch, replica.into_dir())?;
        }

        replicate_from(&replica, primary.port())?;
        await_replication(&replica)?;
        replica.client()?.await_field("full_sync_unsaved", "0")?;

        let restarted = start_in_dir(&launch, replica.into_dir())?;
        restarted.client()?.expect("GET key", after_crash)?;
    }
    Ok(())
}

fn a_replica_reports_its_role_while_it_loads_its_files(setup: &Setup) -> Result<()> {
    let server = setup.launch().start()?;
    server.client()?.say("DEBUG POPULATE 100000")?;
    server.client()?.expect("SAVE", "+OK\r\n")?;

    let port = server.port();
    let slowly = (setup.launch())
        .option("replicaof", "127.0.0.1 1")
        .option("key-load-delay", "2000")
        .option("loading-process-events-interval-bytes", "1024");
    let replica = slowly.spawn_in(server.into_dir(), port)?;
    let mut client = until("a connection", || Ok(replica.client().ok()))?;

    client.info()?.expect("role", "slave")?;
    ensure!(client.info()?.number("master_port")? == 1);
    let role = "*5\r\n$5\r\nslave\r\n$9\r\n127.0.0.1\r\n:1\r\n$7\r\nconnect\r\n:-1\r\n";
    client.expect("ROLE", role)?;
    ensure!(client.say("HELLO 2")?.to_string().contains("replica"));
    ensure!(client.info()?.number("loading")? == 1);
    Ok(())
}

//! The behaviour of a server while it loads its dataset.

use std::fs;

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::durable::{aof_folder, await_no_child, contents, ensure_same, stop};
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::setup::is_long;
use dovetail_tests::value::Value;
use dovetail_tests::{Client, Info, Launch, Server, Setup, one_poller, until};

use super::REWRITING;
use crate::disk_errors::random_text;

/// The keys to load: enough bytes and records that every server serves clients while it loads them.
const KEYS: u64 = 4000;

/// The formats of the dataset.
const KEPT: [&str; 3] = ["a snapshot", "a log", "a log after a snapshot"];

/// Creates a folder with a dataset in this format; returns it with the launch that loads it.
fn folder_with_dataset(setup: &Setup, how: &str) -> Result<(TempDir, Launch)> {
    let option = if how == "a snapshot" { "no" } else { "yes" };
    let launch = setup.launch().option("appendonly", option);
    let server = launch.start()?;
    let mut client = server.client()?;
    let sets: Vec<Vec<String>> = (0..KEYS)
        .map(|n| vec!["SET".to_owned(), format!("key:{n}"), random_text(n, 1100)])
        .collect();
    for batch in sets.chunks(500) {
        let replies = client.pipeline(batch)?;
        ensure!(replies.iter().all(|reply| *reply == Value::ok()), "SET");
    }
    if how == "a snapshot" {
        client.expect("SAVE", "+OK\r\n")?;
    } else if how == "a log after a snapshot" {
        client.expect("BGREWRITEAOF", REWRITING)?;
        await_no_child(&mut client)?;
    }
    let launch = launch
        .option("key-load-delay", "1500")
        .option("loading-process-events-interval-bytes", "1024");
    Ok((stop(server)?, launch))
}

/// Starts a server and connects to it while it loads.
fn start_and_connect_while_loading(launch: &Launch, dir: TempDir) -> Result<(Server, Client)> {
    fs::remove_file(dir.path().join("stdout.log"))?;
    let mut server = launch.spawn_in(dir, free_port()?)?;
    let client = until("a server that loads", || {
        server.assert_alive()?;
        let Ok(mut client) = Client::connect(&server.address()) else {
            return Ok(None);
        };
        // The server may not listen yet.
        let Ok(info) = client.info() else {
            return Ok(None);
        };
        ensure!(
            info.number("loading")? == 1,
            "it has loaded everything already"
        );
        Ok(Some(client))
    })?;
    Ok((server, client))
}

/// Commands that fail while the server loads.
const REFUSED: [&str; 6] = [
    "PING",
    "GET key:1",
    "SET key:1 x",
    "DBSIZE",
    "KEYS *",
    "SAVE",
];

/// Commands on data fail with LOADING; INFO and similar ones work. The test sends all commands at once,
/// because a loading server may serve clients rarely.
fn a_loading_server_answers_status_commands_and_refuses_others(setup: &Setup) -> Result<()> {
    for how in KEPT {
        let (dir, launch) = folder_with_dataset(setup, how)?;
        let (mut server, mut client) =
            start_and_connect_while_loading(&launch, dir).context(how)?;
        let mut questions = REFUSED.to_vec();
        questions.extend(["SELECT 3", "SELECT 0", "CLIENT SETNAME patient"]);
        questions.extend(["INFO persistence", "CONFIG SET key-load-delay 0"]);
        let questions: Vec<Vec<&str>> = questions
            .iter()
            .map(|words| words.split(' ').collect())
            .collect();
        let replies = client.pipeline(&questions)?;
        for (words, reply) in REFUSED.iter().zip(&replies) {
            let text = reply.text();
            let is_told = text.starts_with("LOADING ") && text.ends_with(" the dataset in memory");
            ensure!(reply.is_error() && is_told, "{how}, {words}: {reply}");
        }
        let [more @ .., info, set] = &replies[REFUSED.len()..] else {
            bail!("too few replies");
        };
        ensure!(more.iter().all(|reply| *reply == Value::ok()), "{more:?}");
        ensure!(*set == Value::ok(), "{set}");
        is_under_way(&info.text()).context(how)?;
        server.wait_ready().context(how)?;
        client
            .expect("DBSIZE", &format!(":{KEYS}\r\n"))
            .context(how)?;
        let value = client.say("GET key:7")?;
        ensure!(value.text() == random_text(7, 1100), "{how}: {value}");
        client.info()?.expect("loading", "0")?;
    }
    Ok(())
}

/// Checks the loading progress in INFO.
fn is_under_way(info: &str) -> Result<()> {
    let info = Info::new(info);
    for name in [
        "start_time",
        "total_bytes",
        "loaded_bytes",
        "loaded_perc",
        "eta_seconds",
    ] {
        info.text(&format!("loading_{name}"))?;
    }
    info.expect("loading", "1")
}

/// The contents of all files in the server's folder, except for its output.
fn files(server: &Server) -> Result<Vec<Vec<u8>>> {
    let mut all = Vec::new();
    for folder in [server.dir().to_owned(), aof_folder(server.dir())] {
        if !folder.is_dir() {
            continue;
        }
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            // A lock file is empty, and goes when the server ends.
            let is_lock = entry.path().extension().is_some_and(|it| it == "lock");
            if entry.file_type()?.is_file() && entry.file_name() != "stdout.log" && !is_lock {
                all.push(fs::read(entry.path())?);
            }
        }
    }
    all.sort();
    Ok(all)
}

/// The server must not save the part of the dataset that it has loaded.
fn shutdown_while_loading_changes_no_file(setup: &Setup) -> Result<()> {
    for (index, how) in KEPT.iter().enumerate() {
        let ways = ["SHUTDOWN", "TERM", "SHUTDOWN NOSAVE", "KILL"];
        let short = &ways[index % 2..=index % 2];
        for shutdown_by in if is_long() { &ways[..] } else { short } {
            let (dir, launch) = folder_with_dataset(setup, how)?;
            let launch = launch.option("save", "10000 10000");
            let (mut server, mut client) =
                start_and_connect_while_loading(&launch, dir).context(*how)?;
            let before = files(&server)?;
            if shutdown_by.starts_with("SHUTDOWN") {
                client.send(&shutdown_by.split(' ').collect::<Vec<_>>())?;
            } else {
                server.signal(shutdown_by)?;
            }
            let code = server.wait_exit()?;
            ensure!(
                code == 0 || *shutdown_by == "KILL",
                "{how}, {shutdown_by}: exit code {code}"
            );
            ensure!(
                files(&server)? == before,
                "{how}, {shutdown_by}: files have changed"
            );
            let launch = launch.option("key-load-delay", "0");
            let server = dovetail_tests::durable::start_in_dir(&launch, server.into_dir())?;
            let held = contents(&mut server.client()?)?;
            let count = usize::try_from(KEYS)?;
            ensure!(
                held.len() == count,
                "{how}, {shutdown_by}: {} keys",
                held.len()
            );
            ensure_same(&held, &contents(&mut server.client()?)?)?;
        }
    }
    Ok(())
}

/// The files that are loaded, and those that are written next, must be the same ones.
fn a_loading_server_refuses_to_store_its_dataset_elsewhere(setup: &Setup) -> Result<()> {
    let (dir, launch) = folder_with_dataset(setup, "a snapshot")?;
    let (mut server, mut client) = start_and_connect_while_loading(&launch, dir)?;
    let set = |name: &str, value: &str| {
        vec![
            "CONFIG".to_owned(),
            "SET".to_owned(),
            name.to_owned(),
            value.to_owned(),
        ]
    };
    let questions = [
        set("dir", "/tmp"),
        set("persistence-backend", "aof"),
        set("repl-diskless-load", "swapdb"),
        set("key-load-delay", "0"),
    ];
    let replies = client.pipeline(&questions)?;
    for reply in &replies[..3] {
        ensure!(reply.text().starts_with("LOADING "), "{replies:?}");
    }
    server.wait_ready()?;
    client.expect("CONFIG SET appendonly yes", "+OK\r\n")
}

fn a_loading_server_turns_the_aof_on_when_it_has_all_keys(setup: &Setup) -> Result<()> {
    let (dir, launch) = folder_with_dataset(setup, "a snapshot")?;
    let (mut server, mut client) = start_and_connect_while_loading(&launch, dir)?;
    let replies = client.pipeline(&[
        vec!["CONFIG", "SET", "appendonly", "yes"],
        vec!["MEMORY", "HELP"],
        vec!["MEMORY", "MALLOC-STATS"],
        vec!["MEMORY", "PURGE"],
        vec!["INFO", "persistence"],
        vec!["CONFIG", "SET", "key-load-delay", "0"],
    ])?;
    ensure!(!replies.iter().any(Value::is_error), "{replies:?}");
    let info = Info::new(replies[4].text());
    info.expect("loading", "1")?;
    info.expect("aof_enabled", "0")?;

    server.wait_ready()?;
    client.await_field("aof_rewrites", "1")?;
    await_no_child(&mut client)?;
    client.expect("SET later 1", "+OK\r\n")?;
    client.expect("DEBUG LOADAOF", "+OK\r\n")?;
    client.expect("DBSIZE", &format!(":{}\r\n", KEYS + 1))
}

/// Keys that have expired are not loaded, and INFO says so. A replica that continues gets a DEL for each.
fn expired_keys_of_a_snapshot_are_counted_and_not_loaded(setup: &Setup) -> Result<()> {
    let primary = setup.start()?;
    let replica = setup.start()?;
    let mut client = primary.client()?;
    let mut follower = replica.client()?;
    follower.expect(
        &format!("REPLICAOF 127.0.0.1 {}", primary.port()),
        "+OK\r\n",
    )?;
    follower.await_field("master_link_status", "up")?;
    client.expect("DEBUG SET-ACTIVE-EXPIRE 0", "+OK\r\n")?;
    // The server loads such a snapshot in several slices.
    client.expect("CONFIG SET rdbcompression no", "+OK\r\n")?;
    let value = "v".repeat(300_000);
    for n in 0..20 {
        client.expect(&format!("SET late:{n} 1 PX 1"), "+OK\r\n")?;
        client.expect(&format!("SET kept:{n} {value}"), "+OK\r\n")?;
    }
    client.expect("SAVE", "+OK\r\n")?;
    let port = primary.port();
    let dir = primary.into_dir();
    let mut server = setup.launch().spawn_in(dir, port)?;
    server.wait_ready()?;
    let mut client = server.client()?;
    for (name, value) in [("loaded", "20"), ("expired", "20")] {
        client.await_field(&format!("rdb_last_load_keys_{name}"), value)?;
    }
    client.expect("DBSIZE", ":20\r\n")?;
    until("the replica has deleted them too", || {
        Ok((follower.say("DBSIZE")?.integer() == Some(20)).then_some(()))
    })?;
    client.expect("SET new 1", "+OK\r\n")?;
    until("the replica follows", || {
        Ok((follower.say("GET new")?.text() == "1").then_some(()))
    })
}

one_poller!(
    a_loading_server_turns_the_aof_on_when_it_has_all_keys,
    a_loading_server_refuses_to_store_its_dataset_elsewhere,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    expired_keys_of_a_snapshot_are_counted_and_not_loaded,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_loading_server_answers_status_commands_and_refuses_others,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    shutdown_while_loading_changes_no_file,
);

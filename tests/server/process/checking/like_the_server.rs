//! `dovetail-check` calls files intact exactly if the server starts with them, and can read their formats.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dovetail_base::crc64::checksum;
use dovetail_base::rng::Rng;
use dovetail_tests::durable::{
    Start, aof_folder, last_increment, records, start_in, stop, write_aof,
};
use dovetail_tests::process::{TempDir, tail};
use dovetail_tests::setup::{by_depth, is_long};
use dovetail_tests::{Setup, one_poller};

use super::{check, file_of, send};

const LIBRARY: &str = "#!lua name=l\nredis.register_function('f', function() return 1 end)";

/// Checks that both programs agree on the snapshot or the log in `dir`. Returns whether they accept it.
fn verdict(setup: &Setup, dir: TempDir) -> Result<bool> {
    let mut path = dir.path().join("dump.rdb");
    let mut launch = setup.launch();
    if !path.exists() {
        path = aof_folder(dir.path());
        launch = launch.option("appendonly", "yes");
    }
    let answer = check(&[], &path)?;
    ensure!(answer.code <= 2, "{}", answer.shown());
    let (starts, log) = match start_in(&launch.option("aof-load-truncated", "no"), dir)? {
        Start::Up(server) => (true, server.log()),
        Start::Refused(refusal) => (false, refusal.log),
    };
    let is_usable = starts && !log.contains("which this server cannot read");
    ensure!(
        is_usable == (answer.code == 0),
        "{}\nthe server:\n{}",
        answer.shown(),
        tail(&log)
    );
    Ok(starts)
}

/// A folder with a snapshot that has these bytes, and the right checksum after them.
fn with_checksum(bytes: &[u8]) -> Result<TempDir> {
    let sum = checksum(bytes).to_le_bytes();
    Ok(file_of("dump.rdb", &[bytes, &sum].concat())?.0)
}

fn with_log(manifest: &str, bytes: &[u8]) -> Result<TempDir> {
    let dir = TempDir::new()?;
    write_aof(dir.path(), manifest, &[("a.aof", bytes)])?;
    Ok(dir)
}

fn snapshots_with_a_right_checksum_get_the_verdict_of_the_server(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let long_string = |text: &str| [&[0x40, text.len().to_le_bytes()[0]], text.as_bytes()].concat();
    let library = |source: &str| [vec![0xf5], long_string(source)].concat();
    let key = b"\x00\x01k\x01v".as_slice();
    let cases: [(&str, &[&[u8]], bool); 7] = [
        ("a key in two databases", &[key, b"\xfe\x0f", key], true),
        ("an empty set", &[b"\x02\x01s\x00"], true),
        ("a key twice", &[key, b"\xfe\x01\xfe\x00", key], false),
        ("database 16", &[b"\xfe\x10", key], false),
        ("a library", &[&library(LIBRARY)], true),
        ("a library twice", &[&library(LIBRARY).repeat(2)], false),
        ("no library", &[&library("#!lua name=l\n(")], false),
    ];
    for (name, parts, is_valid) in cases {
        let bytes = [b"REDIS0010".as_slice(), &parts.concat(), b"\xff"].concat();
        let starts = verdict(setup, with_checksum(&bytes)?).context(name)?;
        ensure!(starts == is_valid, "{name}");
    }
    let dir = with_checksum(b"REDIS0010\xfe\x10\xff")?;
    check(&["--databases", "17"], &dir.path().join("dump.rdb"))?.expect(0, &[])
}

fn logs_of_a_right_format_get_the_verdict_of_the_server(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let manifest = "file a.aof seq 1 type i\n";
    for (command, is_valid) in [
        ("INCR k", true),
        ("NOSUCH k", false),
        ("SET k", false),
        ("SET k v NOSUCH", false),
        ("EVALSHA 0000000000000000000000000000000000000000 0", false),
    ] {
        let log = records(&["SET k v", command]);
        let starts = verdict(setup, with_log(manifest, &log)?).context(command)?;
        ensure!(starts == is_valid, "{command}");
    }
    ensure!(!verdict(setup, with_log("# nothing\n", b"")?)?);
    let (_dir, path) = file_of("a.aof", &records(&["NOSUCH"]))?;
    check(&[], &path)?.expect(1, &["a.aof: refused by a server", "Unknown command"])?;
    check(&["--no-replay"], &path)?.expect(0, &[])
}

fn a_write_that_would_fail_is_reported_until_its_loss_is_accepted(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let launch = setup.launch().option("appendonly", "yes");
    let server = launch.option("aof-checksum", "no").start()?;
    send(&mut server.client()?, &["SET k v", "DEL k", "RPUSH k a"])?;
    let dir = stop(server)?;
    let folder = aof_folder(dir.path());
    check(&[], &folder)?.expect(0, &[])?;

    let without_del = records(&["SELECT 0", "SET k v", "RPUSH k a"]);
    fs::write(last_increment(dir.path())?, without_del)?;
    let answer = check(&[], &folder)?;
    answer.expect(
        1,
        &["refused by a server", "no longer fits 1 of its writes"],
    )?;
    check(&["--no-replay"], &folder)?.expect(0, &[])?;

    let (_, advice) = answer.out.split_once("run: ").context("the advice")?;
    let command = advice.lines().next().context("its command")?;
    ensure!(Command::new("sh").args(["-c", command]).status()?.success());
    ensure!(verdict(setup, dir)?);
    Ok(())
}

fn mutated_files_get_the_verdict_of_the_server(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let commands = [
        "SET a 1",
        "RPUSH b x y",
        "HSET c f v g w",
        "SELECT 3",
        "SADD a 1 2",
        "ZADD b 1 x 2 y",
        "XADD c 1-1 f v",
        "XGROUP CREATE c g 0",
        "JSON.SET d $ [1,2]",
        "SET e v PXAT 33177117420000",
    ];
    let server = setup.start()?;
    let mut client = server.client()?;
    send(&mut client, &commands)?;
    client.call(&["FUNCTION", "LOAD", LIBRARY])?;
    send(&mut client, &["SAVE"])?;
    let mut snapshot = fs::read(server.dir().join("dump.rdb"))?;
    snapshot.truncate(snapshot.len() - size_of::<u64>());
    let log = records(&commands);
    let mut rng = Rng::new(1);
    let mut mutated = |bytes: &[u8]| {
        let mut bytes = bytes.to_vec();
        let at = usize::try_from(rng.below(bytes.len() as u64)).unwrap_or(0);
        bytes[at] ^= 1 << rng.below(8);
        (at, bytes)
    };
    for _ in 0..if is_long() { 500 } else { by_depth(2, 8) } {
        let (at, bytes) = mutated(&snapshot);
        verdict(setup, with_checksum(&bytes)?).context(format!("snapshot, byte {at}"))?;
        let (at, bytes) = mutated(&log);
        let dir = with_log("file a.aof seq 1 type b\n", &bytes)?;
        verdict(setup, dir).context(format!("log, byte {at}"))?;
    }
    Ok(())
}

one_poller!(
    snapshots_with_a_right_checksum_get_the_verdict_of_the_server,
    logs_of_a_right_format_get_the_verdict_of_the_server,
    a_write_that_would_fail_is_reported_until_its_loss_is_accepted,
    mutated_files_get_the_verdict_of_the_server
);

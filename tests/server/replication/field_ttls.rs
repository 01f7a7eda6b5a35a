//! The TTLs of hash fields reach replicas that are not Dovetail: in the snapshot, and as plain commands.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dovetail_tests::dataset::FAR_DEADLINE;
use dovetail_tests::durable::last_increment;
use dovetail_tests::oracle::launch_redis88;
use dovetail_tests::replicas::{
    await_replication, await_same_offset, quick_replication, replicate_from, start_chain,
};
use dovetail_tests::{Server, Setup, one_poller};

one_poller! {
    a_copy_from_a_replica_has_a_format_with_field_ttls,
    valkey_gets_the_listpacks_of_its_version,
    dovetail_does_not_take_over_the_format_of_another_replica,
    restored_fields_with_the_same_ttl_share_a_record,
    #[ignore = "needs Redis 8.8"]
    a_replica_without_eval_gets_all_data_and_field_ttls,
}

/// Asks for a full resync after sending `REPLCONF options`.
fn request_snapshot(server: &Server, options: &str) -> Result<BufReader<TcpStream>> {
    let mut link = TcpStream::connect(("127.0.0.1", server.port()))?;
    link.set_read_timeout(Some(Duration::from_secs(60)))?;
    let mut reader = BufReader::new(link.try_clone()?);
    link.write_all(format!("REPLCONF {options}\r\n").as_bytes())?;
    reader.read_line(&mut String::new())?;
    link.write_all(b"PSYNC ? -1\r\n")?;
    Ok(reader)
}

/// Waits for the snapshot, and returns its first bytes.
fn read_magic(reader: &mut BufReader<TcpStream>) -> Result<String> {
    let mut line = String::new();
    while !line.starts_with('$') {
        line.clear();
        ensure!(reader.read_line(&mut line)? > 0, "the server has hung up");
    }

    let mut magic = [0; 9];
    reader.read_exact(&mut magic)?;
    Ok(String::from_utf8_lossy(&magic).into_owned())
}

fn magic_of_snapshot(server: &Server, options: &str) -> Result<String> {
    read_magic(&mut request_snapshot(server, options)?)
}

fn a_copy_from_a_replica_has_a_format_with_field_ttls(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch());
    let mut servers = start_chain(&[launch.clone(), launch])?;
    let mut client = servers[0].client()?;
    client.expect("HSETEX user EX 100000 FIELDS 1 token a", ":1\r\n")?;
    await_same_offset(&[&servers[0], &servers[1]])?;

    let replica = &mut servers[1];
    let magic = magic_of_snapshot(replica, "capa eof version 9.1.0")?;
    ensure!(magic == "VALKEY080", "Valkey 9 gets {magic}");
    ensure!(!replica.log().contains("needs at least"), "a false alarm");

    for _ in 0..2 {
        let magic = magic_of_snapshot(replica, "capa eof listening-port 7000")?;
        ensure!(magic == "REDIS0012", "Redis gets {magic}");
    }
    // The line about another replica shows that the log is complete.
    magic_of_snapshot(replica, "capa eof listening-port 7001")?;
    replica.wait_log("7001 needs at least Redis 7.4 or Valkey 9, because hash fields have TTLs")?;
    ensure!(replica.log().matches("7000 needs at least").count() == 1);
    Ok(())
}

fn valkey_gets_the_listpacks_of_its_version(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch()).option("rdbcompression", "no");
    let server = launch.option("repl-diskless-sync", "no").start()?;
    let mut client = server.client()?;
    // The two forms differ in the byte after a text of this length.
    client.call(&["XADD", "stream", "1-1", "a", &"x".repeat(16_378)])?;

    for (format, version, wanted) in [
        ("auto", "8.1.0", 0),
        ("auto", "9.0.3", 0),
        ("redis7", "9.1.0", 0x7f),
    ] {
        client.expect(&format!("CONFIG SET rdb-format {format}"), "+OK\r\n")?;
        let mut reader = request_snapshot(&server, &format!("capa eof version {version}"))?;
        read_magic(&mut reader)?;
        let mut seen = Vec::new();
        let mut byte = [0];
        while !seen.ends_with(b"xxxxxxxx") || byte == *b"x" {
            seen.extend(byte);
            reader.read_exact(&mut byte)?;
        }
        ensure!(byte == [wanted], "{version} gets {byte:?}");
    }
    Ok(())
}

fn dovetail_does_not_take_over_the_format_of_another_replica(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch());
    let primary = launch.start()?;
    let mut client = primary.client()?;
    client.expect("HSETEX user EX 100000 FIELDS 1 token a", ":1\r\n")?;
    // No snapshot begins until both replicas wait.
    let wait_for_two = "CONFIG SET repl-diskless-sync yes repl-diskless-sync-delay 1000 repl-diskless-sync-max-replicas 2";
    client.expect(wait_for_two, "+OK\r\n")?;

    let mut valkey = request_snapshot(&primary, "capa eof version 9.1.0")?;
    let replica = launch.start()?;
    replicate_from(&replica, primary.port())?;
    ensure!(read_magic(&mut valkey)? == "VALKEY080");
    client.expect("CONFIG SET repl-diskless-sync-delay 0", "+OK\r\n")?;
    await_replication(&replica)?;

    let payload = replica.client()?.call(&["DUMP", "user"])?;
    let payload = payload.bytes().context("a payload")?;
    // The version precedes the checksum.
    ensure!(payload[payload.len() - 10] == 12, "not the format of Redis");
    Ok(())
}

fn restored_fields_with_the_same_ttl_share_a_record(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("appendonly", "yes");
    let server = launch.option("appendfsync", "always").start()?;
    let mut client = server.client()?;
    client.expect("HSETEX user EX 100000 FIELDS 3 a 1 b 2 c 3", ":1\r\n")?;
    client.expect("HSETEX user EX 200000 FIELDS 2 d 4 e 5", ":1\r\n")?;
    let payload = client.call(&["DUMP", "user"])?;
    let payload = payload.bytes().context("a payload")?;
    client.call(&[b"RESTORE".as_slice(), b"copy", b"0", payload])?;

    let log = fs::read_to_string(last_increment(server.dir())?)?;
    ensure!(log.matches("HPEXPIREAT").count() == 2, "{log}");
    Ok(())
}

fn a_replica_without_eval_gets_all_data_and_field_ttls(setup: &Setup) -> Result<()> {
    let primary = quick_replication(setup.launch()).start()?;
    let mut writer = primary.client()?;
    let set = |field: &str| format!("HSETEX user PXAT {FAR_DEADLINE} FIELDS 1 {field} v");
    writer.expect(&set("before"), ":1\r\n")?;

    let replica = launch_redis88()?.config("rename-command EVAL \"\"\n");
    let replica = quick_replication(replica).start()?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    for line in [
        &set("after"),
        "XADD orders IDMP shop 1 * item book",
        "MULTI",
        "XADD orders IDMP shop 2 * item pen",
        "XADD orders IDMP shop 3 * item ink",
        "SADDEX guests EX 100000 MEMBERS 1 ann",
        "EXPIRE orders 100000",
        "EXPIRE guests 100000",
        "PERSIST guests",
        "SET latest orders",
        "EXEC",
    ] {
        ensure!(!writer.say(line)?.is_error(), "{line}");
    }
    for key in ["orders", "guests"] {
        let payload = writer.call(&["DUMP", key])?;
        let payload = payload.bytes().context("a payload")?;
        let copy = format!("copied-{key}");
        writer.call(&[b"RESTORE", copy.as_bytes(), b"100000000", payload])?;
    }
    await_same_offset(&[&primary, &replica])?;

    let mut reader = replica.client()?;
    let deadlines = format!("*2\r\n:{FAR_DEADLINE}\r\n:{FAR_DEADLINE}\r\n");
    reader.expect("HPEXPIRETIME user FIELDS 2 before after", &deadlines)?;
    reader.expect("XLEN orders", ":3\r\n")?;
    reader.expect("XLEN copied-orders", ":3\r\n")?;
    reader.expect("SCARD copied-guests", ":1\r\n")?;
    reader.expect("SCARD guests", ":1\r\n")
}

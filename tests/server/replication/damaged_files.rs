//! `replication-mode quorum`: a damaged file of one server does not replace acknowledged data on the others.

use crate::shard::{Shard, await_field, await_serving};
use anyhow::{Result, bail, ensure};
use dovetail_tests::durable::{aof_folder, field, start_in_dir};
use dovetail_tests::replicas::{await_same_offset, replicate_from};
use dovetail_tests::setup::Setup;
use dovetail_tests::{Launch, Server, one_poller};
use std::fs;
use std::path::{Path, PathBuf};

one_poller! {
    a_flipped_bit_in_the_aof_stops_the_start,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_flipped_bit_in_a_base_file_stops_the_start,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_primary_with_a_truncated_aof_gets_the_writes_back,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_member_with_a_truncated_aof_has_no_vote,
    a_member_is_not_durable_while_its_aof_lacks_a_full_resync,
    switching_to_quorum_protects_the_data_that_are_there,
}

const OK: &str = "+OK\r\n";
const WRITE: &str = "SET balance 1000-coins";
const VALUE: &[u8] = b"1000-coins";

fn with_aof(setup: &Setup) -> Launch {
    let launch = setup.launch().option("appendonly", "yes");
    launch.option("appendfsync", "always")
}

/// Starts a shard, and waits until all its servers have `VALUE`.
fn start(launch: Launch) -> Result<Shard> {
    let shard = Shard::start(launch, "quorum")?;
    await_no_rewrite(&shard.servers[0])?;
    shard.servers[0].client()?.expect(WRITE, OK)?;
    await_same_offset(&shard.all())?;
    Ok(shard)
}

fn await_no_rewrite(server: &Server) -> Result<()> {
    await_field(server, "aof_rewrite_scheduled", |value| value == "0")?;
    await_field(server, "aof_rewrite_in_progress", |value| value == "0")
}

/// The file of the AOF in `dir` whose name contains `kind` and that has `VALUE`, and the offset of that.
fn find_value(dir: &Path, kind: &str) -> Result<(PathBuf, usize)> {
    for entry in fs::read_dir(dir.join("appendonlydir"))? {
        let entry = entry?;
        // An older file may be removed meanwhile.
        let bytes = fs::read(entry.path()).unwrap_or_default();
        let offset = bytes.windows(VALUE.len()).position(|part| part == VALUE);
        if let Some(offset) = offset
            && entry.file_name().to_string_lossy().contains(kind)
        {
            return Ok((entry.path(), offset));
        }
    }
    bail!("no {kind} file has the value")
}

/// Kills `server`, flips a bit of `VALUE` in a file of this `kind`, and checks that the server does not start with it.
fn ensure_damage_is_noticed(launch: &Launch, server: Server, kind: &str) -> Result<()> {
    let port = server.port();
    let dir = server.into_dir();
    let (path, offset) = find_value(dir.path(), kind)?;
    let mut bytes = fs::read(&path)?;
    bytes[offset] ^= 8;
    fs::write(path, bytes)?;

    let mut server = launch.spawn_in(dir, port)?;
    ensure!(server.wait_exit()? != 0, "{}", server.log());
    let log = server.log();
    let reason = log.lines().last().unwrap_or_default();
    ensure!(
        reason.contains("checksum") || reason.contains("CRC error"),
        "{log}"
    );
    Ok(())
}

fn a_flipped_bit_in_the_aof_stops_the_start(setup: &Setup) -> Result<()> {
    let mut shard = start(with_aof(setup))?;
    ensure_damage_is_noticed(&shard.launch, shard.servers.remove(0), ".incr.")
}

fn a_flipped_bit_in_a_base_file_stops_the_start(setup: &Setup) -> Result<()> {
    for preamble in ["yes", "no"] {
        let launch = with_aof(setup).option("aof-use-rdb-preamble", preamble);
        let mut shard = start(launch)?;
        let primary = shard.servers.remove(0);

        primary.client()?.say("BGREWRITEAOF")?;
        await_no_rewrite(&primary)?;
        ensure_damage_is_noticed(&shard.launch, primary, ".base.")?;
    }
    Ok(())
}

fn a_primary_with_a_truncated_aof_gets_the_writes_back(setup: &Setup) -> Result<()> {
    let mut shard = start(with_aof(setup))?;
    let port = shard.servers[0].port();
    let dir = shard.servers.remove(0).into_dir();
    let (path, offset) = find_value(dir.path(), ".incr.")?;
    fs::write(&path, &fs::read(&path)?[..offset])?;

    let mut primary = shard.launch.spawn_in(dir, port)?;
    primary.wait_ready()?;
    await_serving(&primary)?;
    primary
        .client()?
        .expect("GET balance", "$10\r\n1000-coins\r\n")
}

fn a_member_is_not_durable_while_its_aof_lacks_a_full_resync(setup: &Setup) -> Result<()> {
    let mut shard = Shard::start(with_aof(setup), "quorum")?;
    drop(shard.servers.remove(2));
    let mut member = shard.launch.start()?;

    // No new AOF can begin while a file stands in place of its directory.
    let (folder, moved) = (aof_folder(member.dir()), member.dir().join("moved"));
    fs::rename(&folder, &moved)?;
    fs::write(&folder, "")?;
    replicate_from(&member, shard.servers[0].port())?;
    member.wait_log("Can't begin a new AOF after a full resync")?;
    await_field(&member, "quorum_complete", |value| value == "1")?;
    shard.servers[0].client()?.expect(WRITE, OK)?;
    await_same_offset(&[&shard.servers[0], &member])?;
    ensure!(field(&mut member.client()?, "quorum_durable")? == "0");

    fs::remove_file(&folder)?;
    fs::rename(&moved, &folder)?;
    await_field(&member, "quorum_durable", |value| value == "1")?;
    Ok(())
}

fn a_member_with_a_truncated_aof_has_no_vote(setup: &Setup) -> Result<()> {
    // Once the damage hits the former primary, and once a replica.
    for damaged in [0, 1] {
        let mut shard = Shard::start(with_aof(setup), "quorum")?;
        for server in &shard.servers {
            await_no_rewrite(server)?;
            await_field(server, "quorum_durable", |value| value == "1")?;
        }

        // Only two servers get the write. Then they crash, and one loses it.
        let behind = shard.servers.remove(2).into_dir();
        shard.servers[0].client()?.expect(WRITE, OK)?;
        let truncated = shard.servers.remove(damaged).into_dir();
        let intact = shard.servers.remove(0).into_dir();
        let (path, offset) = find_value(truncated.path(), ".incr.")?;
        fs::write(&path, &fs::read(&path)?[..offset])?;

        // The second start finds an AOF without a torn end.
        let nominee = start_in_dir(&shard.launch, truncated)?;
        let nominee = start_in_dir(&shard.launch, nominee.into_dir())?;
        ensure!(field(&mut nominee.client()?, "quorum_complete")? == "0");

        // The two servers without the write are no majority.
        let primary = format!("127.0.0.1 {}", nominee.port());
        let following = shard.launch.clone().option("replicaof", &primary);
        let behind = start_in_dir(&following, behind)?;
        ensure!(field(&mut behind.client()?, "quorum_complete")? == "1");
        await_field(&behind, "quorum_epoch", |epoch| epoch != "1")?;
        ensure!(field(&mut nominee.client()?, "quorum_state")? != "primary");

        let _intact = start_in_dir(&following, intact)?;
        await_serving(&nominee)?;
        let mut client = nominee.client()?;
        client.expect("GET balance", "$10\r\n1000-coins\r\n")?;
    }
    Ok(())
}

fn switching_to_quorum_protects_the_data_that_are_there(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup);
    let server = launch.start()?;
    await_no_rewrite(&server)?;
    let mut client = server.client()?;
    client.expect(WRITE, OK)?;

    let reply = client
        .say("CONFIG SET replication-mode quorum aof-checksum no")?
        .text();
    ensure!(reply.contains("without checksums"), "{reply}");
    let rewrites: u64 = field(&mut client, "aof_rewrites")?.parse()?;
    client.expect("CONFIG SET replication-mode quorum", OK)?;
    await_field(&server, "aof_rewrites", |count| {
        count.parse() == Ok(rewrites + 1)
    })?;
    await_no_rewrite(&server)?;

    let reply = client.say("CONFIG SET aof-checksum no")?.text();
    ensure!(reply.contains("without checksums"), "{reply}");
    client.expect(
        "CONFIG GET aof-checksum",
        "*2\r\n$12\r\naof-checksum\r\n$3\r\nyes\r\n",
    )?;
    ensure_damage_is_noticed(&launch, server, ".base.")
}

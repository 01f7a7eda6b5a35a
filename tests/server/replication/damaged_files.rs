//! `replication-mode quorum`: a damaged file of one server does not replace acknowledged data on the others.

use crate::shard::{Shard, await_serving, await_value, start_elsewhere};
use anyhow::{Result, bail, ensure};
use dovetail_tests::durable::aof_folder;
use dovetail_tests::setup::Setup;
use dovetail_tests::{Launch, Node, one_poller};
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
    shard.await_sync()?;
    Ok(shard)
}

fn await_no_rewrite(server: &Node) -> Result<()> {
    server.await_field("aof_rewrite_scheduled", "0")?;
    server.await_field("aof_rewrite_in_progress", "0")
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
fn ensure_damage_is_noticed(server: &mut Node, kind: &str) -> Result<()> {
    server.kill()?;
    let (path, offset) = find_value(server.dir(), kind)?;
    let mut bytes = fs::read(&path)?;
    bytes[offset] ^= 8;
    fs::write(path, bytes)?;

    server.spawn()?;
    ensure!(server.server_mut()?.wait_exit()? != 0, "{}", server.log());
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
    ensure_damage_is_noticed(&mut shard.servers[0], ".incr.")
}

fn a_flipped_bit_in_a_base_file_stops_the_start(setup: &Setup) -> Result<()> {
    for preamble in ["yes", "no"] {
        let launch = with_aof(setup).option("aof-use-rdb-preamble", preamble);
        let mut shard = start(launch)?;
        let primary = &mut shard.servers[0];

        primary.client()?.say("BGREWRITEAOF")?;
        await_no_rewrite(primary)?;
        ensure_damage_is_noticed(primary, ".base.")?;
    }
    Ok(())
}

fn a_primary_with_a_truncated_aof_gets_the_writes_back(setup: &Setup) -> Result<()> {
    let mut shard = start(with_aof(setup))?;
    let primary = &mut shard.servers[0];
    primary.kill()?;
    let (path, offset) = find_value(primary.dir(), ".incr.")?;
    fs::write(&path, &fs::read(&path)?[..offset])?;

    primary.restart()?;
    await_serving(primary)?;
    primary
        .client()?
        .expect("GET balance", "$10\r\n1000-coins\r\n")
}

fn a_member_is_not_durable_while_its_aof_lacks_a_full_resync(setup: &Setup) -> Result<()> {
    let mut shard = Shard::start(with_aof(setup), "quorum")?;
    drop(shard.servers.remove(2));
    let member = Node::start(&shard.launch)?;

    // No new AOF can begin while a file stands in place of its directory.
    let (folder, moved) = (aof_folder(member.dir()), member.dir().join("moved"));
    fs::rename(&folder, &moved)?;
    fs::write(&folder, "")?;
    member.follow(shard.servers[0].public_address())?;
    member.await_log("Can't begin a new AOF after a full resync")?;
    member.await_field("quorum_complete", "1")?;
    shard.servers[0].client()?.expect(WRITE, OK)?;
    shard.servers[0].await_replicas(&[&member])?;
    ensure!(member.info()?.number("quorum_durable")? == 0);

    fs::remove_file(&folder)?;
    fs::rename(&moved, &folder)?;
    member.await_field("quorum_durable", "1")?;
    Ok(())
}

fn a_member_with_a_truncated_aof_has_no_vote(setup: &Setup) -> Result<()> {
    // Once the damage hits the former primary, and once a replica.
    for damaged in [0, 1] {
        let mut shard = Shard::start(with_aof(setup), "quorum")?;
        for server in &shard.servers {
            await_no_rewrite(server)?;
            server.await_field("quorum_durable", "1")?;
        }

        // Only two servers get the write. Then they crash, and one loses it.
        let behind = shard.servers.remove(2).into_dir();
        shard.servers[0].client()?.expect(WRITE, OK)?;
        let truncated = shard.servers.remove(damaged).into_dir();
        let intact = shard.servers.remove(0).into_dir();
        let (path, offset) = find_value(truncated.path(), ".incr.")?;
        fs::write(&path, &fs::read(&path)?[..offset])?;

        // The second start finds an AOF without a torn end.
        let nominee = start_elsewhere(&shard.launch, truncated)?;
        let nominee = start_elsewhere(&shard.launch, nominee.into_dir())?;
        ensure!(nominee.info()?.number("quorum_complete")? == 0);

        // The two servers without the write are no majority.
        let primary = format!("127.0.0.1 {}", nominee.port());
        let following = shard.launch.clone().option("replicaof", &primary);
        let behind = start_elsewhere(&following, behind)?;
        ensure!(behind.info()?.number("quorum_complete")? == 1);
        await_value(&behind, "quorum_epoch", |epoch| epoch != "1")?;
        ensure!(nominee.info()?.text("quorum_state")? != "primary");

        let _intact = start_elsewhere(&following, intact)?;
        await_serving(&nominee)?;
        let mut client = nominee.client()?;
        client.expect("GET balance", "$10\r\n1000-coins\r\n")?;
    }
    Ok(())
}

fn switching_to_quorum_protects_the_data_that_are_there(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup);
    let mut server = Node::start(&launch)?;
    await_no_rewrite(&server)?;
    let mut client = server.client()?;
    client.expect(WRITE, OK)?;

    let reply = client
        .say("CONFIG SET replication-mode quorum aof-checksum no")?
        .text();
    ensure!(reply.contains("without checksums"), "{reply}");
    let rewrites = client.info()?.number("aof_rewrites")?;
    client.expect("CONFIG SET replication-mode quorum", OK)?;
    server.await_field("aof_rewrites", &(rewrites + 1).to_string())?;
    await_no_rewrite(&server)?;

    let reply = client.say("CONFIG SET aof-checksum no")?.text();
    ensure!(reply.contains("without checksums"), "{reply}");
    client.expect(
        "CONFIG GET aof-checksum",
        "*2\r\n$12\r\naof-checksum\r\n$3\r\nyes\r\n",
    )?;
    ensure_damage_is_noticed(&mut server, ".base.")
}

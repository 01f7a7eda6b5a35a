//! The TTLs of hash fields reach replicas that are not Dovetail: in the snapshot, and as plain commands.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Result, ensure};
use dovetail_tests::dataset::FAR_DEADLINE;
use dovetail_tests::oracle::launch_redis88;
use dovetail_tests::replicas::{
    await_replication, await_same_offset, quick_replication, replicate_from, start_chain,
};
use dovetail_tests::{Server, Setup, one_poller};

one_poller! {
    a_copy_from_a_replica_has_a_format_with_field_ttls,
    #[ignore = "needs Redis 8.8"]
    a_replica_without_eval_gets_all_data_and_field_ttls,
}

/// Asks for a full resync after sending `REPLCONF options`. Returns the first bytes of the snapshot.
fn magic_of_snapshot(server: &Server, options: &str) -> Result<String> {
    let mut link = TcpStream::connect(("127.0.0.1", server.port()))?;
    link.set_read_timeout(Some(Duration::from_secs(60)))?;
    let mut reader = BufReader::new(link.try_clone()?);
    let mut line = String::new();
    link.write_all(format!("REPLCONF {options}\r\n").as_bytes())?;
    reader.read_line(&mut line)?;
    link.write_all(b"PSYNC ? -1\r\n")?;
    while !line.starts_with('$') {
        line.clear();
        ensure!(reader.read_line(&mut line)? > 0, "the server has hung up");
    }

    let mut magic = [0; 9];
    reader.read_exact(&mut magic)?;
    Ok(String::from_utf8_lossy(&magic).into_owned())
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

    let magic = magic_of_snapshot(replica, "capa eof")?;
    ensure!(magic == "REDIS0012", "Redis gets {magic}");
    replica.wait_log("needs at least Redis 7.4 or Valkey 9, because hash fields have TTLs")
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
        "EXEC",
    ] {
        ensure!(!writer.say(line)?.is_error(), "{line}");
    }
    await_same_offset(&[&primary, &replica])?;

    let mut reader = replica.client()?;
    let deadlines = format!("*2\r\n:{FAR_DEADLINE}\r\n:{FAR_DEADLINE}\r\n");
    reader.expect("HPEXPIRETIME user FIELDS 2 before after", &deadlines)?;
    reader.expect("XLEN orders", ":3\r\n")?;
    reader.expect("SCARD guests", ":1\r\n")
}

//! Snapshots for replicas that go away or do not read, and snapshots of data that are replaced meanwhile.

use anyhow::{Result, ensure};
use dovetail_tests::durable::{await_child, await_no_child};
use dovetail_tests::replicas::{quick_replication, replicate_from};
use dovetail_tests::setup::Setup;
use dovetail_tests::{Client, Server, one_poller};

one_poller! {
    the_child_ends_when_the_last_replica_that_needs_its_snapshot_has_gone,
    a_replica_that_does_not_read_is_disconnected_when_the_child_dies_or_its_data_are_flushed,
    a_replica_ends_its_own_snapshot_when_it_takes_over_other_data,
}

/// Asks for a snapshot like a replica, and reads nothing of it.
fn ask_for_snapshot(primary: &Server) -> Result<Client> {
    let mut replica = primary.client()?;
    replica.expect("REPLCONF capa eof capa psync2", "+OK\r\n")?;
    replica.send(&["PSYNC", "?", "-1"])?;
    Ok(replica)
}

fn the_child_ends_when_the_last_replica_that_needs_its_snapshot_has_gone(
    setup: &Setup,
) -> Result<()> {
    for diskless in ["yes", "no"] {
        // The child would need a quarter of an hour.
        let primary = quick_replication(setup.launch())
            .option("repl-diskless-sync", diskless)
            .option("repl-diskless-sync-max-replicas", "2")
            .option("repl-diskless-sync-delay", "1000")
            .option("save", "")
            .option("rdb-key-save-delay", "1000000")
            .start()?;
        let mut client = primary.client()?;
        client.expect("DEBUG POPULATE 1000", "+OK\r\n")?;
        let replicas = (ask_for_snapshot(&primary)?, ask_for_snapshot(&primary)?);
        client.await_field("rdb_bgsave_in_progress", "1")?;
        client
            .info()?
            .record("slave0")?
            .expect("state", "wait_bgsave")?;
        drop(replicas.0);
        client.await_field("connected_slaves", "1")?;
        ensure!(client.info()?.number("rdb_bgsave_in_progress")? == 1);
        drop(replicas.1);
        await_no_child(&mut client)?;
        client.expect("CONFIG SET rdb-key-save-delay 0", "+OK\r\n")?;
        client.expect("BGSAVE", "+Background saving started\r\n")?;
        await_no_child(&mut client)?;
    }
    Ok(())
}

fn a_replica_that_does_not_read_is_disconnected_when_the_child_dies_or_its_data_are_flushed(
    setup: &Setup,
) -> Result<()> {
    for is_killed in [true, false] {
        let primary = quick_replication(setup.launch())
            .option("rdbcompression", "no")
            .option("save", "")
            .start()?;
        let mut client = primary.client()?;
        client.expect("DEBUG POPULATE 100 large 1000000", "+OK\r\n")?;
        let _replica = ask_for_snapshot(&primary)?;
        let child = await_child(&primary)?;
        if is_killed {
            child.kill()?;
        } else {
            client.expect("FLUSHALL", "+OK\r\n")?;
        }
        client.await_field("connected_slaves", "0")?;
        await_no_child(&mut client)?;
    }
    Ok(())
}

/// Otherwise it would keep the old data in memory beside the new ones.
fn a_replica_ends_its_own_snapshot_when_it_takes_over_other_data(setup: &Setup) -> Result<()> {
    let primary = quick_replication(setup.launch()).start()?;
    primary.client()?.expect("SET new 1", "+OK\r\n")?;
    for load in ["disabled", "swapdb"] {
        // The snapshot would need a quarter of an hour.
        let replica = quick_replication(setup.launch())
            .option("repl-diskless-load", load)
            .option("snapshot-method", "slices")
            .option("save", "")
            .option("rdb-key-save-delay", "1000000")
            .start()?;
        let mut client = replica.client()?;
        client.expect("DEBUG POPULATE 1000", "+OK\r\n")?;
        client.expect("BGSAVE", "+Background saving started\r\n")?;
        replicate_from(&replica, primary.port())?;
        client.await_field("master_link_status", "up")?;
        client.expect("DBSIZE", ":1\r\n")?;
        ensure!(client.info()?.number("rdb_bgsave_in_progress")? == 0);
    }
    Ok(())
}

//! The history of a replica: its outages, and its full resyncs.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_aof::history::{Catalog, Role};
use dovetail_tests::durable::stop;
use dovetail_tests::replicas::{await_replication, quick_replication, replicate_from};
use dovetail_tests::{Client, Setup, one_poller, until};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_leaves_out_its_outage_and_begins_a_timeline_after_a_full_resync,
}

fn unix_second(client: &mut Client) -> Result<u64> {
    let time = client.say("TIME")?.items().context("two numbers")?;
    Ok(time[0].text().parse()?)
}

/// Writes to the primary until the replica's history has a new second, and returns that second.
fn await_new_second(primary: &mut Client, replica: &mut Client) -> Result<u64> {
    let now = unix_second(replica)?;
    until("the history grows", || {
        primary.say("INCR count")?;
        let newest = replica.info()?.number("history_newest_time")?;
        Ok((newest > now).then_some(newest))
    })
}

fn a_replica_leaves_out_its_outage_and_begins_a_timeline_after_a_full_resync(
    setup: &Setup,
) -> Result<()> {
    let launch = || quick_replication(setup.launch());
    let (first, second) = (launch().start()?, launch().start()?);
    second.client()?.expect("SET other data", "+OK\r\n")?;
    let replica = launch().option("appendonly", "yes").start()?;
    let mut client = replica.client()?;
    replicate_from(&replica, first.port())?;
    await_replication(&replica)?;
    client.call(&["CONFIG", "SET", "history-retention", "1h 1gb"])?;
    let before = await_new_second(&mut first.client()?, &mut client)?;

    stop(first)?;
    client.await_field("master_link_status", "down")?;
    let outage = unix_second(&mut client)?;
    until("the next second", || {
        Ok((unix_second(&mut client)? > outage).then_some(()))
    })?;
    replicate_from(&replica, second.port())?;
    await_replication(&replica)?;
    let after = await_new_second(&mut second.client()?, &mut client)?;

    let dir = stop(replica)?;
    let mut names = Vec::new();
    for entry in fs::read_dir(dir.path().join("history"))? {
        names.push(entry?.file_name().display().to_string());
    }
    let segments = Catalog::of(&names).segments;
    let covering = |second| segments.iter().find(|it| it.covers.contains(&second));
    ensure!(covering(outage).is_none(), "{outage} is in {names:?}");
    let (before, after) = covering(before)
        .zip(covering(after))
        .context("a segment is missing")?;
    ensure!(
        before.timeline < after.timeline && after.role == Role::Replica,
        "{names:?}"
    );
    Ok(())
}

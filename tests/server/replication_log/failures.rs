//! Servers of the log, primaries and followers that end.

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::dataset;
use dovetail_tests::deadline::patiently;
use dovetail_tests::load::Load;
use dovetail_tests::nats::Cluster;
use dovetail_tests::replicas::{await_same_offset, ensure_same_digests};

use crate::group::{await_state, await_stored, follower, launch, restart};
use crate::journal::{Journal, ensure_complete};
use crate::log::{Log, each_log};

each_log! {
    on_kafka:
        followers_get_all_changes_and_new_ones_begin_with_a_snapshot,
        a_restarted_primary_continues_the_log_and_a_restarted_follower_continues_to_read,
        a_promoted_follower_continues_the_log;
    on_own_kafka:
        changes_wait_while_the_log_is_gone,
        no_change_is_lost_when_each_process_is_killed_or_stopped_under_load;
}

fn followers_get_all_changes_and_new_ones_begin_with_a_snapshot(log: Log) -> Result<()> {
    let primary = launch(&log)?.start()?;
    await_stored(&primary)?;
    dataset::fill(&mut primary.client()?)?;
    let first = follower(&log)?.start()?;
    ensure_same_digests(&[&primary, &first])?;
    let load = Load::on(&primary);
    let second = follower(&log)?.start()?;
    patiently(|| await_state(&second, "following"))?;
    ensure!(load.stop()? > 0, "nothing was written");
    patiently(|| ensure_same_digests(&[&primary, &first, &second]))?;
    let reply = first.client()?.say("SET k v")?;
    ensure!(reply.text().starts_with("READONLY"), "{reply}");
    Ok(())
}

#[test]
fn no_change_is_lost_when_the_leader_of_the_log_is_killed() -> Result<()> {
    let mut log = Cluster::start(3)?;
    let primary = launch(&log)?.start()?;
    let followers = [follower(&log)?.start()?, follower(&log)?.start()?];
    let servers = [&primary, &followers[0], &followers[1]];
    await_same_offset(&servers)?;
    let load = Load::on(&primary);
    for _ in 0..2 {
        let killed = log.kill_leader("dovetail")?;
        await_state(&primary, "publishing")?;
        log.restart(killed)?;
        log.await_ready()?;
    }
    ensure!(load.stop()? > 0, "nothing was written");
    ensure_same_digests(&servers)
}

fn changes_wait_while_the_log_is_gone(mut log: Log) -> Result<()> {
    let primary = launch(&log)?.start()?;
    await_stored(&primary)?;
    let copy = follower(&log)?.start()?;
    await_same_offset(&[&primary, &copy])?;
    // Neither the follower nor the primary has seen a need for a second snapshot.
    primary.client()?.await_field("sync_full", "1")?;
    log.signal("KILL")?;
    copy.client()?.await_field("master_link_status", "down")?;
    await_state(&primary, "waiting")?;
    let load = Load::on(&primary);
    primary.client()?.expect("SET while:gone 1", "+OK\r\n")?;
    load.stop()?;
    log.restart()?;
    patiently(|| ensure_same_digests(&[&primary, &copy]))
}

fn a_restarted_primary_continues_the_log_and_a_restarted_follower_continues_to_read(
    log: Log,
) -> Result<()> {
    let primary = launch(&log)?.option("appendonly", "yes").start()?;
    await_stored(&primary)?;
    let copy = follower(&log)?.start()?;
    dataset::fill(&mut primary.client()?)?;
    await_same_offset(&[&primary, &copy])?;
    let primary = restart(&launch(&log)?.option("appendonly", "yes"), primary)?;
    await_stored(&primary)?;
    primary.client()?.expect("SET after:restart 1", "+OK\r\n")?;
    ensure_same_digests(&[&primary, &copy])?;
    copy.client()?.expect("SAVE", "+OK\r\n")?;
    let copy = restart(&follower(&log)?, copy)?;
    primary.client()?.expect("SET after:both 1", "+OK\r\n")?;
    ensure_same_digests(&[&primary, &copy])
}

fn a_promoted_follower_continues_the_log(log: Log) -> Result<()> {
    let mut primary = launch(&log)?.start()?;
    await_stored(&primary)?;
    let copies = [follower(&log)?.start()?, follower(&log)?.start()?];
    dataset::fill(&mut primary.client()?)?;
    await_same_offset(&[&primary, &copies[0], &copies[1]])?;
    primary.signal("TERM")?;
    primary.wait_exit()?;
    copies[0].client()?.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    await_state(&copies[0], "publishing")?;
    copies[0].client()?.expect("SET new:primary 1", "+OK\r\n")?;
    ensure_same_digests(&[&copies[0], &copies[1]])?;
    ensure!(
        !copies[1].log().contains("Full resync from master: ")
            || copies[1].log().matches("Full resync from master: ").count() == 1,
        "the other follower needed a second snapshot"
    );
    Ok(())
}

fn no_change_is_lost_when_each_process_is_killed_or_stopped_under_load(mut log: Log) -> Result<()> {
    let durable = launch(&log)?
        .option("appendonly", "yes")
        .option("appendfsync", "always");
    let mut primary = durable.start()?;
    let mut copy = follower(&log)?.start()?;
    await_same_offset(&[&primary, &copy])?;
    for victim in ["broker", "follower", "primary", "stopped broker"] {
        let journal = Journal::begin(&primary)?;
        match victim {
            "broker" => log.restart()?,
            "follower" => copy = restart(&follower(&log)?, copy)?,
            "primary" => primary = restart(&durable, primary)?,
            _ => log.signal("STOP")?,
        }
        let confirmed = journal.stop_after_crash();
        if victim == "stopped broker" {
            await_state(&primary, "waiting")?;
            log.signal("CONT")?;
        }
        patiently(|| ensure_same_digests(&[&primary, &copy])).context(victim)?;
        ensure_complete(&copy, &confirmed).context(victim)?;
    }
    Ok(())
}

//! The log of a linearizable shard has only confirmed writes, and goes on with each new primary.

use anyhow::{Result, ensure};
use dovetail_tests::deadline::patiently;
use dovetail_tests::durable::aof_folder;
use dovetail_tests::nats::Cluster;
use dovetail_tests::{Server, until};

use crate::group::{
    Network, await_log, await_problem, await_published, await_state, await_stored, ensure_no_gap,
    follower, launch, start_follower,
};
use crate::log::{Log, Part, Place, copy_of, each_log};
use crate::shard::{COPIES, Shard};

each_log! {
    on_kafka:
        a_primary_that_is_cut_off_publishes_no_write_and_loses_the_log,
        the_log_goes_on_after_the_whole_shard_has_restarted,
        the_successor_of_a_killed_primary_takes_the_log_over,
        a_shard_from_a_backup_is_refused_until_the_log_is_deleted,
        a_restored_shard_that_has_kept_its_votes_is_refused_too,
        a_shard_does_not_overwrite_the_log_of_another;
}

fn start(log: &impl Place) -> Result<Shard> {
    let launch = launch(log)?;
    let shard = Shard::start([(); COPIES].map(|()| launch.clone()))?;
    patiently(|| await_stored(shard.primary()))?;
    Ok(shard)
}

/// Waits until the changes in the log, without another snapshot, have given a follower the data of the primary.
fn await_all_changes(shard: &Shard, follower: &Server) -> Result<()> {
    patiently(|| shard.await_same_data(follower))?;
    ensure_no_gap(follower)
}

/// Cuts the primary off from its replicas, and lets it execute a write that no majority gets.
fn write_in_vain(shard: &Shard) -> Result<()> {
    shard.set_cut_off(shard.leader, true);
    let mut client = shard.primary().client()?;
    // The write must run before the first round is overdue, and so be in the same packet.
    client.send_raw(b"CONFIG SET repl-ack-timeout-ms 200\r\nSET order paid\r\n")?;
    let reply = client.read_many(2)?.remove(1);
    ensure!(reply.text().starts_with("UNCERTAIN"), "{reply}");
    Ok(())
}

fn a_primary_that_is_cut_off_publishes_no_write_and_loses_the_log(log: Log) -> Result<()> {
    let mut shard = start(&log)?;
    let copy = start_follower(&log)?;
    shard.write("SET order open")?;
    await_all_changes(&shard, &copy)?;

    write_in_vain(&shard)?;
    await_problem(shard.primary(), "No majority")?;
    await_log(shard.primary(), "Alert (replication-log)")?;

    // The former primary still runs, and reaches the broker.
    shard.elect(1, 2)?;
    shard.write("SET later 1")?;
    await_all_changes(&shard, &copy)?;
    copy.client()?.expect("GET order", "$4\r\nopen\r\n")
}

#[test]
fn a_snapshot_with_an_unconfirmed_write_is_not_announced() -> Result<()> {
    let log = Cluster::start(1)?;
    let mut shard = start(&log)?;
    let mut client = shard.primary().client()?;
    shard.set_cut_off(shard.leader, true);
    let mut writer = shard.primary().client()?;
    writer.send(&["INCR", "unconfirmed"])?;
    client.await_info("the write", |info| Ok(info.calls("incr")? > 0))?;

    // Each snapshot has one subject for its chunks, and then one for its description.
    let subjects = || {
        let request = "$JS.API.STREAM.INFO.OBJ_dovetail-snapshots";
        let info = log.client()?.command(request, "")?;
        let count = info.split(r#""num_subjects":"#).nth(1).unwrap_or_default();
        anyhow::Ok(count.split(',').next().unwrap_or_default().parse::<u64>()?)
    };
    let before = subjects()?;
    log.client()?.request("dovetail.publisher", "snapshot")?;
    until("a second snapshot", || {
        Ok((subjects()? >= before + 2).then_some(()))
    })?;

    // The publisher looks at its snapshot every second, and acknowledges then too.
    let before = client.info()?.calls("replconf")?;
    client.await_info("two acknowledgements", |info| {
        Ok(info.calls("replconf")? >= before + 2)
    })?;

    shard.elect(1, 2)?;
    shard.write("SET later 1")?;
    patiently(|| await_stored(shard.primary()))?;

    let copy = start_follower(&log)?;
    await_all_changes(&shard, &copy)?;
    copy.client()?.expect("EXISTS unconfirmed", ":0\r\n")
}

fn the_log_goes_on_after_the_whole_shard_has_restarted(log: Log) -> Result<()> {
    let mut shard = start(&log)?;
    let copy = start_follower(&log)?;

    for (signal, leader) in [("TERM", 1), ("KILL", 2)] {
        shard.write(&format!("SET before {signal}"))?;
        shard.await_copies()?;
        shard.restart_all(signal, leader)?;
        shard.await_votes()?;
        shard.write(&format!("SET {signal} 1"))?;
        await_all_changes(&shard, &copy)?;
        ensure!(copy.client()?.say("GET before")?.text() == signal);
    }
    Ok(())
}

fn the_successor_of_a_killed_primary_takes_the_log_over(log: Log) -> Result<()> {
    let mut shard = start(&log)?;
    let copy = start_follower(&log)?;
    shard.await_copies()?;

    shard.primary().signal("KILL")?;
    shard.elect(1, 2)?;
    await_all_changes(&shard, &copy)
}

fn a_shard_from_a_backup_is_refused_until_the_log_is_deleted(log: Log) -> Result<()> {
    restore(&log, "appendonlydir quorum.conf*")
}

/// The shard keeps its ID, so its next epoch supersedes that of the log.
fn a_restored_shard_that_has_kept_its_votes_is_refused_too(log: Log) -> Result<()> {
    restore(&log, "appendonlydir quorum.conf.*")
}

fn restore(log: &Log, removed: &str) -> Result<()> {
    let mut shard = start(log)?;
    shard.write("SET from backup")?;
    let backup = copy_of(&aof_folder(shard.primary().dir()))?;
    shard.write("SET from newer")?;
    let copy = start_follower(log)?;
    shard.await_same_data(&copy)?;

    shard.restore(backup.path(), removed)?;
    await_state(shard.primary(), "refused")?;
    shard.write("SET restored 1")?;
    copy.client()?.expect("GET from", "$5\r\nnewer\r\n")?;

    Part::ALL.iter().try_for_each(|part| log.delete(*part))?;
    patiently(|| await_stored(shard.primary()))?;
    let late = start_follower(log)?;
    shard.await_same_data(&late)?;
    late.client()?.expect("GET from", "$6\r\nbackup\r\n")
}

fn a_shard_does_not_overwrite_the_log_of_another(log: Log) -> Result<()> {
    let alone = launch(&log)?.without("replication-log");
    let mut other = Shard::start([(); COPIES].map(|()| alone.clone()))?;
    let shard = start(&log)?;
    let copy = follower(&log)?.start()?;
    shard.write("SET from first")?;
    shard.await_same_data(&copy)?;
    drop(shard);

    other.add_option("replication-log", &log.addresses());
    other.restart_all("KILL", 0)?;
    await_problem(other.primary(), "The log has changes that this shard lacks")?;
    other.write("SET from second")?;
    copy.client()?.expect("GET from", "$5\r\nfirst\r\n")
}

#[test]
fn a_former_primary_that_reaches_the_log_again_is_refused() -> Result<()> {
    let log = Cluster::start(1)?;
    let (mut shard, networks) = start_behind_networks(&log)?;
    let copy = start_follower(&log)?;

    // These writes are confirmed, so the successor publishes them. The old messages arrive afterwards.
    networks[0].set_silent(true);
    for number in 0..5 {
        shard.write(&format!("SET confirmed:{number} 1"))?;
    }
    shard.set_cut_off(0, true);
    shard.elect(1, 2)?;
    await_all_changes(&shard, &copy)?;
    networks[0].set_silent(false);
    await_state(shard.server(0), "refused")?;
    await_problem(shard.server(0), "The primary of epoch")?;

    shard.write("SET last 1")?;
    await_all_changes(&shard, &copy)?;
    let confirmed = copy.client()?.say("KEYS confirmed:*")?;
    ensure!(
        confirmed.items().is_some_and(|keys| keys.len() == 5),
        "{confirmed}"
    );
    Ok(())
}

#[test]
fn commands_that_change_no_data_do_not_pile_up_before_the_log() -> Result<()> {
    let log = Log::on_jetstream()?;
    let launch = launch(&log)?.without("repl-ping-replica-period");
    let launch = launch.option("repl-ping-replica-period", "3600");
    let shard = Shard::start([(); COPIES].map(|()| launch.clone()))?;
    let sequence = await_stored(shard.primary())?;

    // Like the requests that confirm reads, these messages change no data and get no marker.
    let mut client = shard.primary().client()?;
    client.call(&["PUBLISH", "channel", &"m".repeat(100_000)])?;
    await_published(&start_follower(&log)?)?;
    ensure!(await_stored(shard.primary())? > sequence);
    Ok(())
}

/// Starts a shard in which each server has a network of its own to the log.
pub(crate) fn start_behind_networks(log: &Cluster) -> Result<(Shard, [Network; COPIES])> {
    let networks = [Network::to(log)?, Network::to(log)?, Network::to(log)?];
    let direct = launch(log)?.without("replication-log");
    let behind = |network: &Network| {
        let addresses = network.addresses();
        direct.clone().option("replication-log", &addresses)
    };

    let shard = Shard::start(networks.each_ref().map(behind))?;
    await_stored(shard.primary())?;
    Ok((shard, networks))
}

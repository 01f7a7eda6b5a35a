//! WAIT does not count, and FAILOVER does not promote, a replica that has skipped a command which it does not know.

use anyhow::{Result, ensure};
use dovetail_tests::durable::{start_in_dir, stop};
use dovetail_tests::oracle::{launch_redis7, launch_redis88};
use dovetail_tests::replicas::{
    await_replication, await_same_offset, quick_replication, replicate_from,
};
use dovetail_tests::{Client, Launch, Server, Setup, one_poller, until};

one_poller! {
    #[ignore = "needs Redis 7.0"]
    each_kind_of_unknown_write_keeps_redis_from_counting_until_a_full_resync,
    #[ignore = "needs Redis 8.8"]
    a_replica_that_knows_the_newer_commands_counts_and_takes_over,
    #[ignore = "needs Redis 7.0"]
    the_verdict_survives_a_partial_resync_and_a_restart_but_not_force,
    #[ignore = "needs Redis 7.0"]
    only_a_failover_logs_in_to_the_replica,
    #[ignore = "needs Redis 7.0"]
    a_failover_without_a_target_chooses_the_replica_that_has_all_writes,
}

const FIELD_TTL: [&str; 4] = [
    "MULTI",
    "HSET k state paid",
    "HEXPIRE k 9000 FIELDS 1 state",
    "EXEC",
];

fn attach(primary: &Server, launch: &Launch) -> Result<Server> {
    let replica = launch.start()?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    Ok(replica)
}

fn write(client: &mut Client, commands: &[&str]) -> Result<()> {
    commands
        .iter()
        .try_for_each(|command| client.run(command).map(drop))
}

fn failover_to(replica: &Server) -> String {
    format!("FAILOVER TO 127.0.0.1 {}", replica.port())
}

/// Waits until the primary has logged `count` verdicts, and `replica` has acknowledged everything.
fn await_verdicts(primary: &Server, replica: &Server, count: usize) -> Result<()> {
    await_same_offset(&[primary, replica])?;
    until("the primary has its verdict", || {
        Ok((primary.log().matches("WAIT does not count it").count() == count).then_some(()))
    })
}

fn each_kind_of_unknown_write_keeps_redis_from_counting_until_a_full_resync(
    setup: &Setup,
) -> Result<()> {
    let primary = quick_replication(setup.launch()).start()?;
    let redis = attach(&primary, &launch_redis7()?)?;
    let mut client = primary.client()?;
    let large = format!("JSON.SET k $ [{}0]", "0,".repeat(50_000));
    let kinds: [(&[&str], &str); 5] = [
        (&FIELD_TTL, "HPEXPIREAT"),
        (&[&large], "JSON.SET"),
        (&["ARSET k 0 a"], "ARSET"),
        (&["SADD k a", "SEXPIRE k 9000 MEMBERS 1 a"], "SPEXPIREAT"),
        (&["FT.CREATE k SCHEMA t TEXT"], "FT.CREATE"),
    ];

    for (count, (commands, name)) in (1..).zip(kinds) {
        client.run("SET plain 1")?;
        client.expect("WAIT 1 0", ":1\r\n")?;
        write(&mut client, commands)?;
        client.expect("WAIT 1 50", ":0\r\n")?;
        await_verdicts(&primary, &redis, count)?;
        client.expect("WAIT 1 50", ":0\r\n")?;
        for request in [failover_to(&redis).as_str(), "FAILOVER"] {
            let reply = client.say(request)?;
            ensure!(
                reply.is_error() && reply.to_string().contains(name),
                "{reply}"
            );
        }

        client.run("FLUSHALL")?;
        redis.client()?.run("REPLICAOF NO ONE")?;
        replicate_from(&redis, primary.port())?;
        await_replication(&redis)?;
    }
    Ok(())
}

fn a_replica_that_knows_the_newer_commands_counts_and_takes_over(setup: &Setup) -> Result<()> {
    let primary = quick_replication(setup.launch()).start()?;
    let redis = attach(&primary, &launch_redis88()?)?;
    let mut client = primary.client()?;
    write(&mut client, &FIELD_TTL)?;
    client.run("ARSET array 0 a")?;
    client.expect("WAIT 1 0", ":1\r\n")?;

    client.run(&failover_to(&redis))?;
    redis.client()?.await_field("role", "master")?;
    redis.client()?.expect("EXISTS k array", ":2\r\n")
}

fn the_verdict_survives_a_partial_resync_and_a_restart_but_not_force(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch()).option("appendonly", "yes");
    let primary = launch.start()?;
    let redis = attach(&primary, &launch_redis7()?)?;
    let mut client = primary.client()?;
    write(&mut client, &FIELD_TTL)?;
    await_verdicts(&primary, &redis, 1)?;

    client.run("CLIENT KILL TYPE replica")?;
    client.await_field("sync_partial_ok", "1")?;
    client.expect("WAIT 1 50", ":0\r\n")?;

    let primary = start_in_dir(&launch, stop(primary)?)?;
    replicate_from(&redis, primary.port())?;
    await_replication(&redis)?;
    let mut client = primary.client()?;
    let advice = until("FAILOVER is refused", || {
        let log = primary.log();
        let reply = client.say(&failover_to(&redis))?.to_string();
        ensure!(!log.contains("failing over"), "{log}");
        Ok(reply
            .split_once("send: ")
            .map(|(_, advice)| advice.to_owned()))
    })?;

    client.run(advice.trim_end_matches(|it: char| !it.is_ascii_digit()))?;
    redis.client()?.await_field("role", "master")
}

fn only_a_failover_logs_in_to_the_replica(setup: &Setup) -> Result<()> {
    let primary = quick_replication(setup.launch())
        .option("masterauth", "secret")
        .start()?;
    let redis = attach(&primary, &launch_redis7()?)?;
    let mut operator = redis.client()?;
    operator.run("CONFIG SET requirepass secret")?;
    let mut client = primary.client()?;
    write(&mut client, &FIELD_TTL)?;
    client.expect("WAIT 1 0", ":1\r\n")?;
    ensure!(
        !operator
            .run("INFO commandstats")?
            .text()
            .contains("cmdstat_auth")
    );

    client.run(&failover_to(&redis))?;
    client.await_field("master_failover_state", "no-failover")?;
    ensure!(
        primary.log().contains("FAILOVER aborted: target"),
        "{}",
        primary.log()
    );
    client.expect("HGET k state", "$4\r\npaid\r\n")?;
    client.expect("WAIT 1 50", ":0\r\n")
}

fn a_failover_without_a_target_chooses_the_replica_that_has_all_writes(
    setup: &Setup,
) -> Result<()> {
    let primary = quick_replication(setup.launch()).start()?;
    let _redis = attach(&primary, &launch_redis7()?)?;
    let dovetail = attach(&primary, &setup.launch())?;
    let mut client = primary.client()?;
    write(&mut client, &FIELD_TTL)?;

    client.run("FAILOVER")?;
    dovetail.client()?.await_field("role", "master")
}

//! Follows the procedures for shards that elect their primary.

use anyhow::{Result, ensure};
use dovetail_tests::{Address, Client, until};

use crate::backup::{RESTORE, RESTORE_SHARD, RESTORE_SNAPSHOT};
use crate::data::{DOCUMENTS, Writer, dataset, ensure_data, populate, write_documents};
use crate::machine::Machine;
use crate::page::{Block, blocks};
use crate::site::{REACHABLE, Site, await_link};
use crate::upgrade::{ensure_upgraded, install_new, start_old};

pub(crate) const MEMBERS: &str = "quorum-members db1:6379 db2:6379 db3:6379";
/// A slow machine must not cause a failover. The exit of a process needs no timeout.
pub(crate) const PATIENT: &str = "quorum-election-timeout-ms 10000\nrepl-ack-timeout-ms 60000";

/// Waits until all servers have a vote, and returns the index of the primary.
fn primary_among(addresses: &[Address]) -> Result<usize> {
    let has = |address: &Address, name: &str, value: &str| {
        let info = Client::connect(address).and_then(|mut client| client.info());
        info.is_ok_and(|info| info.get(name) == Some(value))
    };
    until("the members have a primary", || {
        let mut all = addresses.iter();
        let primary = all.position(|it| has(it, "quorum_state", "primary"));
        Ok(primary.filter(|_| addresses.iter().all(|it| has(it, "quorum_has_vote", "1"))))
    })
}

pub(crate) fn primary(machines: [&Machine; 3]) -> Result<&Machine> {
    Ok(machines[primary_among(&machines.map(|machine| machine.address(6379)))?])
}

pub(crate) fn convert(site: &Site) -> Result<()> {
    let replica = format!("{PATIENT}\nreplicaof db1 6379");
    let db1 = site.start(1, PATIENT)?;
    let (db2, db3) = (site.start(2, &replica)?, site.start(3, &replica)?);
    let machines = [db1, db2, db3];
    let expected = populate(db1)?;
    site.features.await_effect(db1)?;
    await_link(db2)?;
    await_link(db3)?;
    let writer = Writer::start(&machines)?;

    let [switch, restart, wait] = blocks("members.md#convert-a-primary-and-its-replicas")?;
    db1.follow(&switch)?;
    writer.await_write()?;
    for machine in [db3, db2, db1] {
        machine.follow(&restart)?;
    }
    db1.follow(&wait)?;

    let elected = primary(machines)?;
    ensure!(
        !elected
            .client()?
            .info()?
            .text("quorum_election")?
            .is_empty()
    );
    writer.finish(&mut elected.client()?)?;
    ensure_data(&elected.address(6379), &expected)
}

pub(crate) fn restore(site: &Site) -> Result<()> {
    let config = format!("{PATIENT}\n{MEMBERS}");
    let start = |number| site.start(number, &config);
    let machines = [start(1)?, start(2)?, start(3)?];
    let old = primary(machines)?;
    let expected = populate(old)?;
    site.features.await_effect(old)?;
    old.run(
        "mkdir -p /var/backups/dovetail; redis-cli --rdb /var/backups/dovetail/2026-12-20-0300.rdb",
    )?;
    write_documents(&mut old.client()?, DOCUMENTS - 50..DOCUMENTS + 50, "wrong")?;

    let [_, empty, start, _] = blocks(RESTORE)?;
    let [copy] = blocks(RESTORE_SNAPSHOT)?;
    let [wait] = blocks(RESTORE_SHARD)?;
    for machine in machines {
        machine.follow(&empty)?;
    }
    old.follow(&copy)?;
    for machine in machines {
        machine.follow(&start)?;
    }
    old.follow(&wait)?;

    // The other members have the data too.
    ensure_data(&primary(machines)?.address(6379), &expected)?;
    old.run("systemctl stop dovetail-server")?;
    let others = machines.iter().filter(|machine| machine.ip != old.ip);
    let others: Vec<_> = others.map(|machine| machine.address(6379)).collect();
    ensure_data(&others[primary_among(&others)?], &expected)
}

pub(crate) fn upgrade(site: &Site) -> Result<()> {
    let config = format!("{PATIENT}\n{MEMBERS}");
    let start = |number| start_old(site, number, &config);
    let mut machines = [start(1)?, start(2)?, start(3)?];
    let old = primary(machines)?;
    let expected = populate(old)?;
    site.features.await_effect(old)?;
    let writer = Writer::start(&machines)?;

    install_new(&machines)?;
    let [restart] = blocks("upgrade.md#a-shard-that-elects-its-primary")?;
    machines.sort_by_key(|machine| machine.ip == old.ip);
    for machine in machines {
        machine.user.set("root");
        machine.follow(&restart)?;
        ensure_upgraded(machine, "dovetail-server")?;
        writer.await_write()?;
    }

    let new = primary(machines)?;
    writer.finish(&mut new.client()?)?;
    ensure_data(&new.address(6379), &expected)
}

pub(crate) fn start_and_replace(site: &Site) -> Result<()> {
    let db1 = site.install(1, "/usr/local/bin")?;
    let features = site.features.directives();
    let config = format!("daemonize yes\nlogfile log\n{REACHABLE}\n{PATIENT}\n{features}");
    let options = format!("--{}", config.trim().replace('\n', " --"));
    let configured = |block: Block| block.with("--daemonize yes", &options);

    let [start, ask] = blocks("failover.md#start-three-members")?;
    db1.follow(&configured(start)?)?;
    db1.follow(&ask)?;
    let addresses = [7001, 7002, 7003].map(|port| db1.address(port));
    let mut client = Client::connect(&addresses[primary_among(&addresses)?])?;
    write_documents(&mut client, 0..DOCUMENTS, "new")?;
    let expected = dataset(&mut client)?;
    site.features.await_effect_on(client)?;

    let [replace] = blocks("failover.md#change-the-members")?;
    db1.follow(&configured(replace)?)?;

    // The new member is now half of the majority.
    primary_among(&[7001, 7002, 7004].map(|port| db1.address(port)))?;
    db1.run("redis-cli -p 7001 SHUTDOWN")?;
    let addresses = [7002, 7004].map(|port| db1.address(port));
    ensure_data(&addresses[primary_among(&addresses)?], &expected)
}

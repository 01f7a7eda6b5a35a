//! Sets up replicas and sentinels with a password, and lets the primary fail.

use anyhow::Result;

use crate::data::{DOCUMENTS, dataset, ensure_data, populate, write_documents};
use crate::machine::{Machine, PASSWORD, connect};
use crate::page::blocks;
use crate::site::Site;

/// Runs commands in which `redis-cli` has the password.
fn run_logged_in(machine: &Machine, script: &str) -> Result<String> {
    machine.run(&format!("export REDISCLI_AUTH={PASSWORD}\n{script}"))
}

/// Waits until the output of `redis-cli` with these arguments matches `pattern`.
fn await_reply(machine: &Machine, arguments: &str, pattern: &str) -> Result<()> {
    let script = format!("until redis-cli {arguments} | grep {pattern}; do sleep 0.1; done");
    run_logged_in(machine, &script).map(drop)
}

pub(crate) fn on_one_machine(site: &Site) -> Result<()> {
    let db1 = site.install(1, "/usr/local/bin")?;
    let reachable = format!("bind 0.0.0.0\n{}", site.features.directives());
    let [start, look] = blocks("replication.md#start-a-primary-and-two-replicas")?;
    db1.follow(&start.with("bind 127.0.0.1\n", &reachable)?)?;
    db1.follow(&look)?;

    let mut client = connect(&db1.address(7001))?;
    write_documents(&mut client, 0..DOCUMENTS, "new")?;
    client.expect("WAIT 2 0", ":2\r\n")?;
    let expected = dataset(&mut client)?;
    site.features.await_effect_on(client)?;

    let [watch] = blocks("sentinel.md#start-three-sentinels")?;
    let [fail, rejoin, end] = blocks("sentinel.md#try-a-failover")?;
    for block in [watch, fail, rejoin] {
        db1.follow(&block)?;
    }

    let ask = "redis-cli -p 26371 SENTINEL GET-MASTER-ADDR-BY-NAME db | tail -1";
    let port: u16 = run_logged_in(db1, ask)?.parse()?;
    await_reply(db1, &format!("-p {port} INFO"), "connected_slaves:2")?;
    ensure_data(&db1.address(port), &expected)?;
    db1.follow(&end).map(drop)
}

pub(crate) fn on_separate_machines(site: &Site) -> Result<()> {
    let (db1, db2) = (site.start(1, "")?, site.start(2, "")?);
    let machines = [db1, db2, site.install(3, "/usr/bin")?];
    let expected = populate(db1)?;
    site.features.await_effect(db1)?;

    let [protect, attach] = blocks("replication.md#on-separate-machines")?;
    db1.follow(&protect)?;
    db2.follow(&protect)?;
    db2.follow(&attach)?;

    let [watch, wait] = blocks("sentinel.md#on-separate-machines")?;
    for machine in machines {
        machine.follow(&watch)?;
    }
    for machine in machines {
        machine.follow(&wait)?;
        await_reply(machine, "-p 26379 INFO sentinel", "slaves=1")?;
    }

    db1.run("systemctl stop dovetail-server")?;
    await_reply(db1, "-p 26379 INFO sentinel", "address=192.0.2.2")?;
    db1.run("systemctl start dovetail-server")?;
    await_reply(db1, "INFO replication", "master_link_status:up")?;
    ensure_data(&db2.address(6379), &expected)
}

//! Upgrades and migrates a cluster while a client writes, and restores one.

use std::ops::RangeInclusive;

use anyhow::{Context, Result, ensure};
use dovetail_tests::Client;
use dovetail_tests::durable::{Contents, ensure_same};

use crate::data::{DOCUMENTS, WRITTEN, Writer, dataset, documents};
use crate::history::{EXAMPLE_TIME, await_history, quiet_second};
use crate::machine::Machine;
use crate::page::{Block, blocks};
use crate::site::{REACHABLE, Site};

const PORTS: RangeInclusive<u16> = 7001..=7006;

fn connect(machine: &Machine, port: u16) -> Result<Client> {
    Client::connect(&machine.address(port))
}

fn primaries(machine: &Machine) -> Result<Vec<Client>> {
    let mut found = Vec::new();
    for port in PORTS {
        let mut client = connect(machine, port)?;
        if client.info()?.text("role")? == "master" {
            found.push(client);
        }
    }
    ensure!(found.len() == 3, "there are {} primaries", found.len());
    Ok(found)
}

fn all_keys(machine: &Machine) -> Result<Contents> {
    let mut all = Contents::new();
    for mut primary in primaries(machine)? {
        all.extend(dataset(&mut primary)?);
    }
    Ok(all)
}

/// Fills a new cluster, and returns its keys.
fn fill(db1: &Machine) -> Result<Contents> {
    for port in PORTS {
        db1.run(&format!(
            "until redis-cli -p {port} CLUSTER INFO | grep state:ok; do sleep 0.1; done"
        ))?;
    }

    // Each primary takes its own keys, and refuses the others.
    let writes = documents(0..3 * DOCUMENTS, "new");
    for mut primary in primaries(db1)? {
        for batch in writes.chunks(100) {
            primary.pipeline(batch)?;
        }
    }
    let expected = all_keys(db1)?;
    ensure!(expected.len() == writes.len());
    for port in PORTS.skip(3) {
        connect(db1, port)?.await_field("master_link_status", "up")?;
    }
    Ok(expected)
}

/// Fills a new cluster, and checks that `change` loses nothing.
fn keeps_its_data(site: &Site, change: impl FnOnce() -> Result<()>) -> Result<()> {
    let db1 = site.machine(1)?;
    let expected = fill(db1)?;
    let writer = Writer::start_at(PORTS.map(|port| db1.address(port)).collect())?;
    change()?;
    writer.await_write()?;

    let mut owner = None;
    for mut primary in primaries(db1)? {
        if !primary.call(&["EXISTS", WRITTEN])?.is_error() {
            owner = Some(primary);
        }
    }
    writer.finish(&mut owner.context("no primary has the writer's key")?)?;
    for port in PORTS {
        let mut client = connect(db1, port)?;
        ensure!(!client.info()?.text("dovetail_version")?.is_empty());
        site.features.await_effect_on(client)?;
    }
    ensure_same(&expected, &all_keys(db1)?)
}

pub(crate) fn upgrade(site: &Site) -> Result<()> {
    let db1 = site.install(1, "/usr/local/bin")?;
    let config = format!(
        "appendonly yes\n{REACHABLE}\n{}",
        site.features.directives()
    );
    let options = format!("--{}", config.trim().replace('\n', " --"));
    let configured = |block: Block| block.with("--appendonly yes", &options);

    let [create, _] = blocks("cluster.md#create")?;
    db1.run("install /opt/old/dovetail-server /usr/local/bin")?;
    db1.follow(&configured(create)?)?;
    keeps_its_data(site, || {
        let [restart] = blocks("upgrade.md#a-cluster")?;
        db1.run("install /opt/new/dovetail-server /usr/local/bin")?;
        db1.follow(&configured(restart)?).map(drop)
    })
}

pub(crate) fn restore(site: &Site) -> Result<()> {
    let db1 = site.install(1, "/usr/local/bin")?;
    let features = site.features.directives();
    let config = format!("appendonly yes\nhistory-retention 7d 20gb\n{REACHABLE}\n{features}");
    let options = format!("--{}", config.trim().replace('\n', " --"));
    let [create, _] = blocks("cluster.md#create")?;
    db1.follow(&create.with("--appendonly yes", &options)?)?;
    let expected = fill(db1)?;
    site.features.await_effect_on(connect(db1, 7001)?)?;

    let before = quiet_second(db1)?;
    for mut primary in primaries(db1)? {
        primary.expect("FLUSHALL", "+OK\r\n")?;
        await_history(&mut primary)?;
    }

    let [restore, swap] = blocks("history.md#a-cluster")?;
    db1.follow(&restore.with(EXAMPLE_TIME, &before)?)?;
    db1.follow(&swap.with("--appendonly yes", &options)?)?;
    for port in PORTS.skip(3) {
        connect(db1, port)?.await_field("master_link_status", "up")?;
    }
    ensure_same(&expected, &all_keys(db1)?)
}

pub(crate) fn migrate(site: &Site) -> Result<()> {
    let db1 = site.install(1, "/usr/local/bin")?;
    for port in PORTS {
        let file = format!("/etc/redis/{port}.conf");
        let config = format!(
            "port {port}\ndir {port}\nlogfile log\ndaemonize yes\ncluster-enabled yes\nappendonly yes"
        );
        db1.append(&file, &format!("{config}\n{REACHABLE}"))?;
        db1.run(&format!(
            "mkdir {port}; redis-server {file}; until redis-cli -p {port} PING; do sleep 0.1; done"
        ))?;
        // Redis has read the file, so only Dovetail sees these lines.
        db1.append(&file, &site.features.directives())?;
    }
    db1.run("redis-cli --cluster create 127.0.0.1:700{1..6} --cluster-replicas 1 --cluster-yes")?;

    keeps_its_data(site, || {
        let [replace, promote] = blocks("cluster-migration.md")?;
        for replica in PORTS.skip(3) {
            let primary = connect(db1, replica)?
                .info()?
                .text("master_port")?
                .to_owned();
            db1.follow(&replace.with("7004", &replica.to_string())?)?;
            db1.follow(&promote.with("7004", &replica.to_string())?)?;
            db1.follow(&replace.with("7004", &primary)?)?;
        }
        Ok(())
    })
}

//! Follows `upgrade.md` while a client writes. The old version is the previous release, or else `DOVETAIL_OLD_SERVER`.

use anyhow::{Result, ensure};

use crate::data::{Writer, ensure_data, populate};
use crate::machine::{Machine, PASSWORD};
use crate::page::{blocks, quoted};
use crate::site::{Site, await_link, primary, start_sentinels};

const INSTALL_OLD: &str = "install /opt/old/dovetail-server /usr/local/bin";
const SOCKET: &str = "/var/lib/dovetail/dovetail.sock";
const PAIR: &str = "upgrade.md#a-primary-and-a-replica";

/// Starts the old version, as a build from source.
pub(crate) fn start_old<'a>(site: &'a Site, number: u8, config: &str) -> Result<&'a Machine> {
    let machine = site.install(number, "/usr/local/bin")?;
    machine.append("/etc/dovetail/dovetail.conf", config)?;
    machine.run(&format!("{INSTALL_OLD}; systemctl start dovetail-server"))?;
    machine.user.set("admin");
    Ok(machine)
}

/// Like [`start_old`], with a password and a Unix socket.
fn start_protected<'a>(site: &'a Site, number: u8, config: &str) -> Result<&'a Machine> {
    let config = format!("requirepass {PASSWORD}\nunixsocket {SOCKET}\n{config}");
    let machine = start_old(site, number, &config)?;
    machine.follow(&quoted("upgrade.md", "export")?)?;
    Ok(machine)
}

pub(crate) fn install_new(machines: &[&Machine]) -> Result<()> {
    let [install, _] = blocks("upgrade.md#install-the-new-version")?;
    let install = install.with("git pull\ncargo build --release -p dovetail-server\n", "")?;
    for machine in machines {
        machine.follow(&install)?;
    }
    Ok(())
}

/// Checks that a service runs the program that was installed last, and not a file that has been replaced.
pub(crate) fn ensure_upgraded(machine: &Machine, service: &str) -> Result<()> {
    let program = machine.run(&format!(
        "readlink /proc/$(systemctl show -P MainPID {service})/exe"
    ))?;
    ensure!(
        program == "/usr/local/bin/dovetail-server",
        "{service} runs {program}"
    );
    Ok(())
}

pub(crate) fn single_server(site: &Site) -> Result<()> {
    let db1 = start_protected(site, 1, "")?;
    let expected = populate(db1)?;
    site.features.await_effect(db1)?;
    let writer = Writer::start(&[db1])?;
    let local = Writer::start_on_socket(db1, SOCKET)?;

    install_new(&[db1])?;
    let [restart] = blocks("upgrade.md#a-single-server")?;
    db1.follow(&restart)?;
    ensure_upgraded(db1, "dovetail-server")?;
    ensure_data(&db1.address(6379), &expected)?;

    // "Roll back" has no commands of its own.
    db1.run(INSTALL_OLD)?;
    db1.follow(&restart)?;
    writer.finish(&mut db1.client()?)?;
    local.finish(&mut db1.client()?)?;
    ensure_data(&db1.address(6379), &expected)
}

pub(crate) fn primary_and_replica(site: &Site) -> Result<()> {
    let db1 = start_protected(site, 1, "")?;
    let db2 = start_protected(
        site,
        2,
        &format!("masterauth {PASSWORD}\nreplicaof db1 6379"),
    )?;
    let expected = populate(db1)?;
    site.features.await_effect(db1)?;
    await_link(db2)?;
    let writer = Writer::start(&[db1, db2])?;
    let local = Writer::start_on_socket(db1, SOCKET)?;

    install_new(&[db1, db2])?;
    let [restart_replica, swap, restart_primary] = blocks(PAIR)?;
    db1.follow(&quoted(PAIR, "redis-cli -h db1 CONFIG SET masterauth")?)?;
    db2.follow(&restart_replica)?;
    db1.follow(&swap)?;
    db1.follow(&restart_primary)?;
    writer.await_write()?;

    let swap_back = swap
        .with("db1", "old")?
        .with("db2", "db1")?
        .with("old", "db2")?;
    db1.follow(&swap_back)?;
    writer.finish(&mut db1.client()?)?;
    local.finish(&mut db1.client()?)?;
    await_link(db2)?;
    for machine in [db1, db2] {
        ensure_upgraded(machine, "dovetail-server")?;
        ensure_data(&machine.address(6379), &expected)?;
    }
    Ok(())
}

pub(crate) fn with_sentinel(site: &Site) -> Result<()> {
    let login = format!("masterauth {PASSWORD}");
    let replica = format!("{login}\nreplicaof 192.0.2.1 6379");
    let db1 = start_protected(site, 1, &login)?;
    let db2 = start_protected(site, 2, &replica)?;
    let db3 = start_protected(site, 3, &replica)?;
    let machines = [db1, db2, db3];
    let expected = populate(db1)?;
    site.features.await_effect(db1)?;
    start_sentinels(&machines, "dovetail")?;
    let writer = Writer::start(&machines)?;

    install_new(&machines)?;
    let [restart_replica, fail_over, restart_sentinel] = blocks("upgrade.md#with-sentinel")?;
    db2.follow(&restart_replica)?;
    db3.follow(&restart_replica)?;
    db1.follow(&fail_over)?;
    for machine in machines {
        machine.follow(&restart_sentinel)?;
    }

    writer.finish(&mut primary(&machines)?.client()?)?;
    await_link(db1)?;
    for machine in machines {
        ensure_upgraded(machine, "dovetail-server")?;
        ensure_upgraded(machine, "dovetail-sentinel")?;
        ensure_data(&machine.address(6379), &expected)?;
    }
    Ok(())
}

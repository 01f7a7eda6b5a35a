//! Follows "Erase deleted values from disk" on a primary and its replica, and then searches all their files.

use std::fs;

use anyhow::{Result, ensure};
use dovetail_tests::durable::contents;
use dovetail_tests::until;

use crate::data::{DOCUMENTS, ensure_data, populate, tokens};
use crate::machine::Machine;
use crate::page::all_blocks;
use crate::site::{Site, await_link};

pub(crate) fn erase(site: &Site) -> Result<()> {
    let (db1, db2) = (site.start(1, "")?, site.start(2, "replicaof db1 6379")?);
    await_link(db2)?;
    populate(db1)?;
    for machine in [db1, db2] {
        site.features.await_effect(machine)?;
        machine.client()?.expect("SAVE", "+OK\r\n")?;
    }

    // So few deletions start no compaction. They are spread out, so that a dictionary has pieces of some.
    let mut client = db1.client()?;
    let mut secrets = Vec::new();
    for number in (0..DOCUMENTS).step_by(10) {
        client.expect(&format!("DEL user:{number}"), ":1\r\n")?;
        secrets.extend(tokens(number));
    }
    let expected = contents(&mut client)?;
    let size = client.say("DBSIZE")?;
    until("the replica has the deletions", || {
        Ok((db2.client()?.say("DBSIZE")? == size).then_some(()))
    })?;

    let steps = all_blocks("erase.md")?;
    for machine in [db1, db2] {
        fs::write(machine.path("/run/secrets"), secrets.join("\n"))?;
        ensure!(!files_with_secrets(machine)?.is_empty());
        for step in steps.iter().filter(|step| step.is_shell()) {
            machine.follow(step)?;
        }
        machine.run("redis-cli -e HOTBACKUP afterwards")?;
        let files = files_with_secrets(machine)?;
        ensure!(files.is_empty(), "deleted values are in:\n{files}");
    }

    await_link(db2)?;
    for machine in [db2, db1] {
        machine.run("systemctl restart dovetail-server")?;
        ensure_data(&machine.address(6379), &expected)?;
    }
    Ok(())
}

fn files_with_secrets(machine: &Machine) -> Result<String> {
    machine.run("grep -rlsF -f /run/secrets /var/lib/dovetail /var/log/dovetail || true")
}

//! Runs client libraries that ask sentinels for the primary. The scripts are in this folder.

use crate::group::{Group, Make, NAME, OURS, Plan};
use anyhow::{Context as _, Result, ensure};
use dovetail_tests::programs::{node, python, run};
use dovetail_tests::until;
use std::path::Path;
use std::process::Command;
use std::thread;

/// Runs a script with the ports of all sentinels.
fn run_client(mut command: Command, script: &str, group: &Group) -> Result<()> {
    let folder = Path::new(dovetail_tests::SOURCES).join("server/sentinel");
    command.arg(folder.join(script)).arg(NAME);
    command.args(group.sentinels.nodes.iter().map(|it| it.port().to_string()));
    let text = run(&mut command, b"").with_context(|| group.logs())?;
    ensure!(text.contains("all is well"), "{text}");
    Ok(())
}

#[test]
fn redis_py_and_ioredis_continue_after_a_failover() -> Result<()> {
    let group = Group::start(Plan::new(Make::Dovetail, OURS)?)?;
    let python = python()?;
    let node = node()?;
    thread::scope(|scope| {
        let scripts = [
            scope.spawn(|| run_client(python, "failover.py", &group)),
            scope.spawn(|| run_client(node, "failover.js", &group)),
        ];
        let mut client = group.servers.primary.client()?;
        until("both clients to write", || {
            let both = client.say("EXISTS python node")?.integer() == Some(2);
            Ok(both.then_some(()))
        })?;
        group.servers.primary.server()?.signal("KILL")?;
        for script in scripts {
            script.join().expect("a script's thread does not panic")?;
        }
        Ok(())
    })
}

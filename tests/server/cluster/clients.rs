//! The cluster clients of redis-py, ioredis and valkey-glide go on while a cluster grows, shrinks and loses nodes.

use crate::life::{Loss, dovetail, grow_and_shrink, lose_primary};
use crate::rig::Cluster;
use anyhow::{Context, Result};
use dovetail_tests::deadline::until;
use dovetail_tests::process::{Launch, TempDir};
use dovetail_tests::programs::{Background, node, python, python_program};
use dovetail_tests::setup::is_long;
use std::path::Path;
use std::process::Command;

/// Starts a script of this folder, and waits until it writes.
fn start(mut command: Command, name: &str, port: u16, logs: &TempDir) -> Result<Background> {
    let folder = Path::new(dovetail_tests::SOURCES).join("server/cluster");
    command.arg(folder.join(name)).arg(port.to_string());
    let writer = Background::start(&mut command, logs.path().join(name))?;
    await_output(&writer, "writing")?;
    Ok(writer)
}

fn await_output(writer: &Background, text: &str) -> Result<()> {
    let found = until(&format!("a client that says '{text}'"), || {
        Ok(writer.output().contains(text).then_some(()))
    });
    found.with_context(|| format!("it said:\n{}", writer.output()))
}

/// Everything that happens to a cluster in its life.
fn go_through_life(cluster: &mut Cluster, launch: &Launch) -> Result<()> {
    cluster.reshard(20, 0, 1).context("reshard")?;
    let slot = cluster.slot_of(2)?.context("the third node is a primary")?;
    let owner = lose_primary(cluster, slot, 2, Loss::Killed).context("a killed primary")?;
    cluster.hand_over(slot, owner).context("a failover")?;
    grow_and_shrink(cluster, [launch, launch], 1)
}

/// Clients of three libraries write all the time, and find every acknowledged write in the end.
fn serve_clients(launch: &Launch) -> Result<()> {
    let mut cluster = Cluster::create(&vec![launch.clone(); 6], 1)?;
    let logs = TempDir::new()?;
    let port = cluster.nodes[1].port();
    let writers = [
        start(python()?, "writer.py", port, &logs)?,
        start(node()?, "writer.js", port, &logs)?,
        start(
            python_program("glide", &[])?,
            "glide_writer.py",
            port,
            &logs,
        )?,
    ];
    go_through_life(&mut cluster, launch)?;
    cluster.client().call(&["SET", "stop", "1"])?;
    for writer in &writers {
        await_output(writer, "all is well")?;
    }
    Ok(())
}

#[test]
fn cluster_clients_lose_no_write_whatever_a_cluster_goes_through() -> Result<()> {
    if is_long() {
        serve_clients(&dovetail()?)
    } else {
        Ok(())
    }
}

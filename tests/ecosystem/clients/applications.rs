//! Runs the example applications in `apps/` with redis-py and ioredis: locks, Redlock on three servers, a
//! rate limiter, a leaderboard, a queue, sessions, transfers, and all types; a pool of workers that are killed, and
//! limits and sessions that expire by themselves.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::programs::{self, node, python};
use dovetail_tests::{Server, Setup, each_poller};

use super::libraries::script;

/// Runs a script with three servers.
fn run(setup: &Setup, mut command: Command, name: &str) -> Result<()> {
    let servers: Vec<Server> = (0..3).map(|_| setup.start()).collect::<Result<_>>()?;
    command.arg(script("apps").join(name));
    command.args(servers.iter().map(|server| server.port().to_string()));
    let text = programs::run(&mut command, b"").with_context(|| {
        let log = dovetail_tests::process::tail(&servers[0].log());
        format!("the first server's log ends with:\n{log}")
    })?;
    ensure!(text.contains("all is well"), "{text}");
    Ok(())
}

fn applications_work_over_redis_py(setup: &Setup) -> Result<()> {
    run(setup, python()?, "main.py")
}

fn applications_work_over_ioredis(setup: &Setup) -> Result<()> {
    run(setup, node()?, "main.js")
}

each_poller!(
    applications_work_over_redis_py,
    applications_work_over_ioredis
);

//! `hide-user-data-from-log`.

use anyhow::{Result, ensure};
use dovetail_tests::durable::{records, stop};
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::{Launch, Setup, one_poller};
use std::fs;

/// Ensures that the log of `run` has `secret` only if the directive is off.
fn ensure_hidden(setup: &Setup, run: impl Fn(Launch) -> Result<String>) -> Result<()> {
    let shown = run(setup.launch())?;
    ensure!(shown.contains("secret"), "{shown}");

    let hidden = run(setup.launch().option("hide-user-data-from-log", "yes"))?;
    ensure!(
        !hidden.contains("secret") && hidden.contains("*redacted*"),
        "{hidden}"
    );
    Ok(())
}

fn the_key_in_a_damaged_snapshot_is_hidden(setup: &Setup) -> Result<()> {
    ensure_hidden(setup, |launch| {
        // The file ends inside of the value.
        let dir = TempDir::new()?;
        fs::write(
            dir.path().join("dump.rdb"),
            b"REDIS0009\x00\x0ba\"'b secret\x20cut",
        )?;
        let mut server = launch.spawn_in(dir, free_port()?)?;
        server.wait_exit()?;
        Ok(server.log())
    })
}

fn the_arguments_of_a_command_that_fails_in_the_aof_are_hidden(setup: &Setup) -> Result<()> {
    ensure_hidden(setup, |launch| {
        let dir = TempDir::new()?;
        let aof = records(&["XADD s 1 f v", "XGROUP SETID s secret 0"]);
        fs::write(dir.path().join("appendonly.aof"), aof)?;
        let mut server = launch
            .option("appendonly", "yes")
            .spawn_in(dir, free_port()?)?;
        server.wait_log("Ready to accept connections")?;
        let log = server.log();
        stop(server)?;
        Ok(log)
    })
}

one_poller!(
    the_key_in_a_damaged_snapshot_is_hidden,
    the_arguments_of_a_command_that_fails_in_the_aof_are_hidden,
);

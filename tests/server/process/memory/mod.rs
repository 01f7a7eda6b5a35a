//! Tests that memory comes back after a burst, and that all that a client can allocate counts against a limit.

mod buffers;
mod containers;
mod defrag;
mod garbage;
mod idle;
mod limits;
mod loaders;
mod second_copies;

use anyhow::{Context, Result};
use dovetail_tests::{Client, Server};

const KB: i64 = 1 << 10;
const MB: i64 = 1 << 20;

/// The most bytes that the process has had resident. `used_memory_peak` would miss a peak within an iteration.
fn peak_memory(server: &Server) -> Result<i64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid()))?;
    let mut from_field = status
        .split_whitespace()
        .skip_while(|word| *word != "VmHWM:");
    Ok(1024 * from_field.nth(1).context("VmHWM")?.parse::<i64>()?)
}

fn used_memory(client: &mut Client) -> Result<i64> {
    memory_field(client, "used_memory")
}

fn memory_field(client: &mut Client, name: &str) -> Result<i64> {
    client.info_of("memory")?.parse(name)
}

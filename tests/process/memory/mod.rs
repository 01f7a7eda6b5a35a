//! Tests that memory comes back after a burst, and that all that a client can allocate counts against a limit.

mod buffers;
mod idle;
mod limits;

use anyhow::{Context, Result};
use dovetail_tests::Client;

const KB: i64 = 1 << 10;
const MB: i64 = 1 << 20;

fn used_memory(client: &mut Client) -> Result<i64> {
    let info = client.say("INFO memory")?.text();
    let mut lines = info.lines();
    let bytes = lines.find_map(|line| line.strip_prefix("used_memory:"));
    Ok(bytes.context("INFO has no used_memory")?.parse()?)
}

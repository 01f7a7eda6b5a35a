//! The benchmarks of persistence: fsync, snapshots and recovery.
//!
//! Servers are controlled only with directives, commands and INFO fields of Redis.

pub(crate) mod fsync;
mod power_failure;
pub(crate) mod recovery;
pub(crate) mod snapshots;
pub(crate) mod sync_journal;

use anyhow::{Result, ensure};

use crate::round::Trial;
use crate::server::variants::aof_options;
use crate::server::{Server, await_idle};

/// Starts an empty server with a persistence mode of [`aof_options`].
fn start_with(trial: Trial<'_>, mode: &str) -> Result<Server> {
    let options = aof_options(mode);
    let server = trial.start_server(&options)?;
    let info = await_idle(&mut server.client()?)?;
    let enabled = info.field("aof_enabled").unwrap_or("0");
    ensure!(
        (enabled == "0") == options.is_empty(),
        "the server was started for {mode}, but reports aof_enabled:{enabled}"
    );
    Ok(server)
}

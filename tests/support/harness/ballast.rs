//! A dataset that is several times as large as the memory of a server with tiering.

use std::fs::{self, OpenOptions};
use std::io::Write;

use anyhow::{Result, ensure};

use crate::dataset::fill;
use crate::setup::by_depth;
use crate::{Client, Launch, Server};

/// The number of keys that [`write_ballast`] creates. Each has a value of 4,000 bytes.
#[must_use]
pub fn ballast_keys() -> u64 {
    by_depth(2500, 5000)
}

/// The `maxmemory` of [`with_little_memory`].
#[must_use]
pub fn little_memory() -> u64 {
    by_depth(5 << 19, 4 << 20)
}

/// Gives a server the store `log`, and memory for less than a quarter of the ballast.
#[must_use]
pub fn with_little_memory(launch: Launch) -> Launch {
    launch
        .without("snapshot-method")
        .option("tiered-store", "log")
        .option("tiered-spill-all", "no")
        .option("tiered-min-value-size", "16")
        .option("maxmemory", &little_memory().to_string())
}

/// Sends the command `name` with `argument` for each key of the ballast, in pipelines.
///
/// # Errors
/// When a command fails.
pub fn for_all_ballast(
    client: &mut Client,
    name: &str,
    argument: impl Fn(u64) -> String,
) -> Result<()> {
    let all =
        (0..ballast_keys()).map(|at| vec![name.to_owned(), format!("ballast:{at}"), argument(at)]);
    for batch in all.collect::<Vec<_>>().chunks(100) {
        for reply in client.pipeline(batch)? {
            ensure!(!reply.is_error(), "{name}: {reply}");
        }
    }
    Ok(())
}

/// Creates keys of all types, and then the ballast.
///
/// # Errors
/// When a command fails.
pub fn write_ballast(server: &Server) -> Result<()> {
    let mut client = server.client()?;
    fill(&mut client)?;
    for_all_ballast(&mut client, "SET", |at| format!("{at:08}").repeat(500))
}

/// A field of INFO that is a number.
///
/// # Errors
/// When there is no such number.
pub fn counter(server: &Server, name: &str) -> Result<u64> {
    server.client()?.info()?.number(name)
}

/// Checks that most of the ballast is cold.
///
/// # Errors
/// When it is not.
pub fn ensure_mostly_cold(server: &Server) -> Result<()> {
    let cold = counter(server, "tiered_entries")?;
    ensure!(cold > ballast_keys() * 3 / 4, "only {cold} values are cold");
    Ok(())
}

/// Overwrites the files of the store, once it has written all values.
///
/// # Errors
/// When the files cannot be written.
pub fn damage_cold_values(server: &Server) -> Result<()> {
    server
        .client()?
        .await_field("tiered_pending_stash_bytes", "0")?;
    for entry in fs::read_dir(server.dir().join("tiered"))? {
        let mut file = OpenOptions::new().write(true).open(entry?.path())?;
        let len = usize::try_from(file.metadata()?.len())?;
        file.write_all(&vec![0x55; len])?;
    }
    Ok(())
}

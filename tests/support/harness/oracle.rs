//! Reference servers, whose replies are the expected ones: Redis 8.8 for commands, 7.0 for files and replication, and others.

use std::env;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};

use crate::process::{Launch, Server};
use crate::setup::installed;

/// Starts redis-server 7.0, with the options that every test needs.
///
/// # Errors
/// When it is not installed, or does not start.
pub fn redis7() -> Result<Server> {
    launch_redis7()?.start()
}

/// A launch of redis-server 7.0.
///
/// # Errors
/// When it is not installed.
pub fn launch_redis7() -> Result<Launch> {
    Ok(Launch::new(&redis7_program("redis-server")?))
}

/// A program of Redis 7.0, such as `redis-cli`. It is never taken from the PATH, which may have any version.
///
/// # Errors
/// When it is not installed.
pub fn redis7_program(name: &str) -> Result<PathBuf> {
    let program = installed()?.join("redis/bin").join(name);
    if !program.is_file() {
        bail!("{name} of Redis 7.0 is missing: `cargo x setup` installs it");
    }
    Ok(program)
}

/// A launch of redis-server 8.8.0, the version that Dovetail claims. `differences` is valid for this version only.
///
/// # Errors
/// When it is not installed.
pub fn launch_redis88() -> Result<Launch> {
    let program = installed()?.join("redis88/bin/redis-server");
    if !program.is_file() {
        bail!("Redis 8.8 is missing: `cargo x setup` installs it");
    }
    Ok(Launch::new(&program))
}

/// A launch of conda-forge's valkey-server 9.1, which every run of CI has.
///
/// # Errors
/// When it is not installed.
pub fn launch_valkey91() -> Result<Launch> {
    let program = installed()?.join("valkey91/bin/valkey-server");
    if !program.is_file() {
        bail!("Valkey 9.1 is missing: `cargo x setup` installs it");
    }
    Ok(Launch::new(&program))
}

/// A reference server that is newer than Redis 7.0. All but Redis 8.8 are installed only for long runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewerServer {
    /// Redis 8.0
    Redis8,
    /// Redis 8.8, with vector sets and no other module
    Redis88,
    /// Valkey 9.1
    Valkey9,
    /// Redis 8.2 with the modules for JSON, sketches, time series and search
    RedisWithModules,
    /// Redis Stack 7.4, which has the same modules
    RedisStack,
}

impl NewerServer {
    /// A launch of this server from the folder `DOVETAIL_PEERS`, or from the user's cache folder.
    ///
    /// # Errors
    /// When it is not installed.
    pub fn launch(self) -> Result<Launch> {
        let folder = match env::var_os("DOVETAIL_PEERS") {
            Some(folder) => PathBuf::from(folder),
            None => {
                let home = env::var_os("HOME").context("HOME is not set")?;
                PathBuf::from(home).join(".cache/dovetail-peers")
            }
        };
        let program = folder.join(match self {
            Self::Redis8 => "redis8/redis-server",
            Self::Redis88 => return launch_redis88(),
            Self::Valkey9 => "valkey9/valkey-server",
            Self::RedisWithModules => "types/bin/redis-full",
            Self::RedisStack => "types/bin/redis-stack",
        });
        if !program.is_file() {
            bail!(
                "{} is missing: `cargo x peers` installs it",
                program.display()
            );
        }
        Ok(Launch::new(&program))
    }
}

/// The first executable of this name on the PATH.
#[must_use]
pub fn on_path(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH")?;
    env::split_paths(&path)
        .map(|folder| folder.join(name))
        .find(|program| program.is_file())
}

//! Other servers to compare with: installed ones, and those given on the command line.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};
use dovetail_testkit::process::TempDir;

use super::process::Server;
use super::systems::{Kind, System};
use crate::escape::words_of;
use crate::load::Client;
use crate::parameters::is_plain_name;

/// The environment variable that names a directory with one subdirectory per server.
const DIRECTORY: &str = "DOVETAIL_PEERS";

/// Programs to look for, in `PATH` and in the subdirectories of [`DIRECTORY`].
const PROGRAMS: &[&str] = &["redis-server", "valkey-server"];

/// Every installed server. Its name is made of the product and the version.
pub(crate) fn installed() -> Vec<System> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut directories: Vec<PathBuf> = std::env::split_paths(&path).collect();
    if let Some(peers) = std::env::var_os(DIRECTORY) {
        let entries = Path::new(&peers).read_dir().into_iter().flatten().flatten();
        let mut below: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        below.sort();
        directories.extend(below);
    }

    let mut found = BTreeMap::new();
    for directory in directories {
        for program in PROGRAMS.iter().map(|program| directory.join(program)) {
            if let Some(name) = versioned_name(&program) {
                let system = System::new(&name, Kind::Peer, [&*program.to_string_lossy()]);
                found.entry(name).or_insert(system);
            }
        }
    }
    found.into_values().collect()
}

/// A peer given as `name=COMMAND`.
pub(crate) fn parse(text: &str) -> Result<System> {
    let (name, command) = text.split_once('=').unwrap_or_default();
    if command.trim().is_empty() || !is_plain_name(name) {
        bail!("'{text}' is not of the form name=COMMAND");
    }
    let words = words_of(command)?;
    Ok(System::new(
        name,
        Kind::Peer,
        words.iter().map(String::as_str),
    ))
}

/// Returns those of `directives` that the CONFIG GET of a peer knows. A local peer is started for that.
pub(super) fn directives_among(peer: &System, directives: &[String]) -> Result<Vec<String>> {
    let server;
    let mut client = if let Some(remote) = &peer.remote {
        Client::connect(remote.endpoint()?)?
    } else {
        server = Server::start(peer, TempDir::new()?, None)?;
        server.client()?
    };
    let mut known = Vec::new();
    for name in directives {
        let reply = client.call(&["CONFIG", "GET", name])?;
        known.extend((!reply.elements().is_empty()).then(|| name.clone()));
    }
    Ok(known)
}

fn versioned_name(program: &Path) -> Option<String> {
    if !program.is_file() {
        return None;
    }
    let output = Command::new(program).arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = version_in(&text)?;
    // Valkey also installs itself under the name `redis-server`.
    let product = if text.starts_with("Valkey") {
        "valkey"
    } else {
        program.file_name()?.to_str()?.strip_suffix("-server")?
    };
    Some(format!("{product}-{version}"))
}

/// The version in a line such as `Redis server v=7.0.15 sha=00000000:0 malloc=...`.
fn version_in(text: &str) -> Option<&str> {
    text.split_whitespace()
        .find_map(|arg| arg.strip_prefix("v="))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_needs_a_name_and_a_command() {
        assert_eq!(parse("x=prog --flag").unwrap().command, ["prog", "--flag"]);
        for bad in ["prog", "=prog", "x=", "a/b=prog"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn version_is_found_in_the_output_of_the_program() {
        assert_eq!(
            version_in("Valkey server v=9.1.2 sha=1:0 bits=64"),
            Some("9.1.2")
        );
        assert_eq!(version_in("usage"), None);
    }
}

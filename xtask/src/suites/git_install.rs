//! `cargo x git-install`: runs the README's command that installs the programs from a git URL, and tries them.
//!
//! Such a build reads neither `.cargo/config.toml` nor any file that is not committed, so it can differ from one in the checkout.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;

use crate::workspace::{Workspace, cargo, program, run_visibly, version_of};

/// The requests that read jemalloc's settings. `config.malloc_conf` has those that it was built with.
const ALLOCATOR_REQUESTS: [&str; 6] = [
    "DEBUG MALLCTL-STR version",
    "DEBUG MALLCTL-STR config.malloc_conf",
    "DEBUG MALLCTL arenas.page",
    "DEBUG MALLCTL arenas.quantum",
    "DEBUG MALLCTL opt.lg_extent_max_active_fit",
    "DEBUG MALLCTL opt.oversize_threshold",
];

const SHORT_COMPARISON: &str = "pollers load=busy poller=epoll,poll --rounds 5";

/// Installs the last commit in a temporary folder, and compares its server with the one in `target/release`.
pub(crate) fn test(workspace: &Workspace) -> Result<()> {
    let folder = TempDir::with_prefix("dovetail-install-")?;
    install(workspace, folder.path())?;
    let installed = folder.path().join("bin");
    version_of(installed.join("dovetail-check"))?;

    let settings = allocator_settings(&installed.join("dovetail-server"))?;
    let expected = allocator_settings(&workspace.target.join("release/dovetail-server"))?;
    ensure!(
        settings == expected,
        "the installed allocator has the settings {settings:#?} instead of {expected:#?}"
    );

    let mut comparison = program(installed.join("dovetail-bench"), SHORT_COMPARISON);
    run_visibly(comparison.current_dir(&folder))?;
    ensure!(
        folder.path().join("pollers.html").is_file(),
        "the comparison has written no report"
    );
    Ok(())
}

fn install(workspace: &Workspace, folder: &Path) -> Result<()> {
    let readme = workspace.read("README.md")?;
    let url = format!("file://{}", workspace.root.display());

    let mut command = cargo();
    command.args(install_arguments(&readme, &url)?);
    command.current_dir(folder);
    command.env("CARGO_INSTALL_ROOT", folder);
    // The command itself must let the two packages share their libraries.
    command.env_remove("CARGO_TARGET_DIR");
    // `cargo x` has passed these on to this process, but a user has none of them.
    for name in configured_variables(&workspace.read(".cargo/config.toml")?) {
        command.env_remove(name);
    }
    run_visibly(&mut command)
}

/// Cargo's arguments in the README's command, with `url` in place of the placeholder.
fn install_arguments<'a>(readme: &'a str, url: &'a str) -> Result<Vec<&'a str>> {
    let line = readme
        .lines()
        .find(|line| line.starts_with("cargo install "))
        .context("the README has no command `cargo install`")?;
    Ok(line
        .split_whitespace()
        .skip(1)
        .map(|word| if word == "URL" { url } else { word })
        .collect())
}

/// The names in the table `[env]` of a configuration file of cargo.
fn configured_variables(config: &str) -> impl Iterator<Item = &str> {
    config
        .lines()
        .skip_while(|line| *line != "[env]")
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| Some(line.split_once(" = ")?.0))
}

/// Starts a server, and returns each of [`ALLOCATOR_REQUESTS`] with its reply.
fn allocator_settings(server: &Path) -> Result<Vec<String>> {
    // A test server ends when its standard input closes, so an early return leaves no process behind.
    let mut child = Command::new(server)
        .arg("--test-server")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot start {}", server.display()))?;

    let mut line = String::new();
    let output = child.stdout.as_mut().context("the server has no pipe")?;
    BufReader::new(output).read_line(&mut line)?;
    let started: Value = serde_json::from_str(&line).context("the server has not started")?;
    let address = format!("127.0.0.1:{}", started["port"]);

    let mut settings = Vec::new();
    for request in ALLOCATOR_REQUESTS {
        let mut connection = TcpStream::connect(&address)?;
        connection.write_all(format!("{request}\r\nQUIT\r\n").as_bytes())?;
        let mut reply = String::new();
        connection.read_to_string(&mut reply)?;
        ensure!(reply.starts_with([':', '$']), "{request}: {reply}");
        settings.push(format!("{request}: {reply}"));
    }

    // This closes the standard input first.
    child.wait()?;
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::{configured_variables, install_arguments};

    #[test]
    fn the_readme_installs_the_locked_versions_from_a_url() {
        let readme = include_str!("../../../README.md");
        let arguments = install_arguments(readme, "file:///clone").unwrap();
        assert_eq!(
            arguments[..4],
            ["install", "--locked", "--git", "file:///clone"]
        );
    }

    #[test]
    fn the_variables_of_the_checkout_are_found() {
        let config = "[alias]\nx = \"run\"\n[env]\n# a = b\nMAKEFLAGS = \"A = 1\"\n";
        let names: Vec<_> = configured_variables(config).collect();
        assert_eq!(names, ["MAKEFLAGS"]);
    }
}

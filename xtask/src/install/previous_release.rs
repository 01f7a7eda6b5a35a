//! Builds the servers of the previous release and of an earlier one from git. The suite `guides` upgrades from them.

use std::env;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::install::programs::renew;
use crate::install::setup::start_afresh;
use crate::workspace::{Workspace, cargo, output_of, remove_folder, run_visibly};

/// The commit of the previous release. See docs/internals/releasing.md.
const COMMIT: &str = "0d7390693";

/// Each server: its folder, its commit, and the environment variable that names another program instead. The early one
/// has written AOFs that must be replayed by other rules.
const SERVERS: [(&str, &str, &str); 2] = [
    ("previous-release", COMMIT, "DOVETAIL_OLD_SERVER"),
    ("early-release", "86fe5feca", "DOVETAIL_EARLY_SERVER"),
];

/// Builds each `dovetail-server` that is missing below `parent`.
pub(crate) fn install(parent: &Path) -> Result<()> {
    for (name, commit, variable) in SERVERS {
        if env::var_os(variable).is_none() {
            renew(&parent.join(name), &[commit], "", |folder, commits| {
                build(folder, commits[0])
            })?;
        }
    }
    Ok(())
}

fn build(folder: &Path, commit: &str) -> Result<()> {
    start_afresh(folder)?;
    let sources = folder.join("sources");
    fs::create_dir_all(&sources)?;
    println!("building {commit} in {}", sources.display());

    let archive = sources.join("archive.tar");
    let root = Workspace::find()?.root;
    let mut git = Command::new("git");
    // The suite runs as root, who may not own the checkout.
    let trust = format!("safe.directory={}", root.display());
    git.current_dir(root).args(["-c", &trust]);
    output_of(git.args(["archive", commit, "--output"]).arg(&archive)).context(
        "the previous release is built from git, so a shallow clone needs `git fetch --unshallow`",
    )?;
    output_of(
        Command::new("tar")
            .arg("-xf")
            .arg(&archive)
            .current_dir(&sources),
    )?;

    let arguments = "build --release --locked --package dovetail-server --bin dovetail-server --target-dir target";
    run_visibly(cargo().args(arguments.split(' ')).current_dir(&sources))?;
    fs::rename(
        sources.join("target/release/dovetail-server"),
        folder.join("dovetail-server"),
    )?;
    remove_folder(&sources)
}

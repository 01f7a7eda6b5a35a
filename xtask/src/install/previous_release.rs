//! Builds the server of the previous release from git. The suite `guides` upgrades from it.

use std::env;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::install::programs::renew;
use crate::install::setup::start_afresh;
use crate::workspace::{Workspace, cargo, output_of, remove_folder, run_visibly};

/// The commit of the previous release. See docs/releasing.md.
const COMMIT: &str = "86fe5feca";

/// Builds `dovetail-server` into `folder`, unless it is there, or `DOVETAIL_OLD_SERVER` names another one.
pub(crate) fn install(folder: &Path) -> Result<()> {
    if env::var_os("DOVETAIL_OLD_SERVER").is_some() {
        return Ok(());
    }
    renew(folder, &[COMMIT], "", |folder, _| build(folder))
}

fn build(folder: &Path) -> Result<()> {
    start_afresh(folder)?;
    let sources = folder.join("sources");
    fs::create_dir_all(&sources)?;
    println!("building {COMMIT} in {}", sources.display());

    let archive = sources.join("archive.tar");
    let root = Workspace::find()?.root;
    let mut git = Command::new("git");
    // The suite runs as root, who may not own the checkout.
    let trust = format!("safe.directory={}", root.display());
    git.current_dir(root).args(["-c", &trust]);
    output_of(git.args(["archive", COMMIT, "--output"]).arg(&archive)).context(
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

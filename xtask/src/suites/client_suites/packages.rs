//! Installs the packages that a client's tests need, because its script has no network.

use std::path::Path;

use anyhow::{Result, bail};

use super::{SCRIPTS, missing_for_debian};
use crate::install::programs::renew;
use crate::install::setup::{self, pip_install, start_afresh};
use crate::workspace::{Workspace, apt_install, output_of, program, text, version_of};

pub(super) enum Packages {
    /// The script needs only what `cargo x setup` installs.
    None,
    /// Packages of Debian 12, separated by spaces.
    Debian(&'static str),
    /// The packages in `requirements/NAME.txt`, which go to `module-clients/NAME`.
    Python(&'static str),
    /// The tests of a Go module, given as `PATH@VERSION`. They become the program `module-clients/CLIENT/tests`.
    GoTests(&'static str),
}

impl Packages {
    /// Installs what is missing. Returns quickly if nothing is.
    pub(super) fn install(&self, workspace: &Workspace, client: &str) -> Result<()> {
        let folder = setup::folder(workspace).join("module-clients");
        match self {
            Self::None => Ok(()),
            Self::Debian(names) => install_from_debian(names),
            Self::Python(name) => {
                let list = workspace.read(&format!("{SCRIPTS}/requirements/{name}.txt"))?;
                let lines = list.lines();
                let packages: Vec<&str> = lines.filter(|line| !line.starts_with('#')).collect();
                // Compiled packages fit one version of Python only.
                let python = version_of("python3")?;
                renew(&folder.join(name), &packages, &python, pip_install)
            }
            Self::GoTests(module) => renew(&folder.join(client), &[module], "", compile_go_tests),
        }
    }
}

fn install_from_debian(names: &str) -> Result<()> {
    if let Some(missing) = missing_for_debian() {
        bail!("this suite needs root on Debian 12: {missing}");
    }

    let packages: Vec<&str> = names.split(' ').collect();
    let states = output_of(program("dpkg-query", "-Wf ${db:Status-Status}\\n").args(&packages));
    if !states.is_ok_and(|states| states.lines().all(|state| state == "installed")) {
        apt_install(&packages)?;
    }
    Ok(())
}

fn compile_go_tests(folder: &Path, module: &[&str]) -> Result<()> {
    start_afresh(folder)?;
    println!("compiling the tests of {}", module.join(" "));
    let go = |arguments: &str| {
        let mut go = program("go", arguments);
        go.env("GOMODCACHE", folder.join("modules"));
        go.env("GOFLAGS", "-modcacherw").env("CGO_ENABLED", "0");
        go
    };

    let download = output_of(go("mod download -json").args(module).current_dir(folder))?;
    let sources = text(&serde_json::from_str(&download)?, "Dir")?;

    let mut compile = go("test -c -vet=off -o");
    output_of(compile.arg(folder.join("tests")).current_dir(sources)).map(drop)
}

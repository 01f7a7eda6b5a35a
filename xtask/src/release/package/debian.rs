//! Builds the Debian package, and proves that it works.
//!
//! Shape: the package is checked with lintian and installed in a new minimal Debian. This boots in a container with a
//! systemd of its own, which runs the service and the script `server/packaging/debian/check/check.sh`. Nothing is
//! installed on this machine but the tools.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use super::{Build, Linked, artifacts, notices, sbom};
use crate::workspace::{
    Workspace, cargo, output_of, program, remove_folder, require, run_visibly, version_of,
};

/// The version of cargo-deb, which makes the package.
const CARGO_DEB: &str = "3.8.0";

/// How many seconds the Debian container that tests the package may run.
const RUN_MAX_S: &str = "600";

/// Builds the package, and returns its path. Its programs use the glibc, OpenSSL and zlib of the system, so it needs a
/// system that is not older than this one.
pub(super) fn build(workspace: &Workspace, build: &Build) -> Result<PathBuf> {
    let cargo_deb = cargo_deb(workspace)?;
    crate::docs::write_packaged(workspace)?;
    notices::write(workspace, build.target)?;
    run_visibly(
        build
            .cargo(workspace, "build")?
            .args(super::PROGRAMS.map(|name| format!("--bin={name}"))),
    )?;

    let mut deb = program(&cargo_deb, "--package dovetail-server --no-build");
    deb.args(build.options());
    // Only what is shipped has debug symbols. The packages of other profiles may be larger.
    if build.profile != "dist" {
        deb.args(["--no-dbgsym", "--fast"]);
    }
    deb.arg("--output").arg(artifacts(workspace)?);

    // cargo-deb prints the paths of the packages.
    let printed = output_of(deb.current_dir(&workspace.root))?;
    let package = printed.lines().find(|path| path.ends_with(".deb"));
    let package = package.context("cargo-deb names no package")?;

    // cargo-deb only warns if it cannot find out which libraries the programs need.
    let depends = output_of(Command::new("dpkg-deb").args(["--field", package, "Depends"]))?;
    ensure!(
        depends.contains("libc6"),
        "{package} does not depend on its libraries: see whether dpkg-shlibdeps works"
    );
    println!("{package} depends on {}", depends.trim());

    let package = PathBuf::from(package);
    sbom::record_crates(workspace, &package, &Linked::in_packages(build.target))?;
    Ok(package)
}

/// Installs cargo-deb if it is missing, and returns its path.
fn cargo_deb(workspace: &Workspace) -> Result<PathBuf> {
    require("dpkg-shlibdeps", "dpkg-dev")?;
    let tools = workspace.target.join("tools");
    let cargo_deb = tools.join("bin/cargo-deb");
    if !version_of(&cargo_deb).is_ok_and(|says| says.ends_with(CARGO_DEB)) {
        println!("installing cargo-deb {CARGO_DEB}");
        let mut install = cargo();
        install.args(["install", "--quiet", "--locked", "--force", "--root"]);
        output_of(install.arg(&tools).arg(format!("cargo-deb@{CARGO_DEB}")))?;
    }
    Ok(cargo_deb)
}

/// Lints the package, installs it in a new Debian, and runs its services there.
pub(super) fn check(workspace: &Workspace, package: &Path) -> Result<()> {
    for tool in ["lintian", "debootstrap"] {
        require(tool, tool)?;
    }
    require("systemd-nspawn", "systemd-container")?;

    lint(package)?;
    let root = new_debian(workspace)?;
    install(&root, package)?;
    boot(workspace, &root)?;
    remove_folder(&root)
}

/// Runs lintian. The package suppresses no tag, so each error is a fault.
fn lint(package: &Path) -> Result<()> {
    output_of(program("lintian", "--allow-root --fail-on error,warning").arg(package))?;
    println!("lintian finds no fault");
    Ok(())
}

/// The packages that the new Debian gets besides the essential ones.
const PACKAGES: &str = "adduser,dbus,logrotate,redis-tools,systemd-sysv";

/// A copy of a minimal Debian of the same release as this machine's, because the package needs its libraries.
fn new_debian(workspace: &Workspace) -> Result<PathBuf> {
    let folder = workspace.target.join("x/debian");
    let base = folder.join("base");
    let root = folder.join("root");
    let complete = base.join("complete");
    if fs::read_to_string(&complete).is_ok_and(|found| found == PACKAGES) {
        println!("there is a Debian from an earlier run");
    } else {
        let about = fs::read_to_string("/etc/os-release").unwrap_or_default();
        let mut lines = about.lines();
        let release = lines.find_map(|line| line.strip_prefix("VERSION_CODENAME="));
        let release = release.context("this is no Debian: its package cannot be installed")?;
        remove_folder(&base)?;
        fs::create_dir_all(&folder)?;
        println!("unpacking Debian {release}");
        let options = format!("--variant=minbase --include={PACKAGES} {release}");
        output_of(program("debootstrap", &options).arg(&base))?;
        fs::write(complete, PACKAGES)?;
    }
    remove_folder(&root)?;
    output_of(Command::new("cp").arg("-a").arg(&base).arg(&root))?;
    Ok(root)
}

/// A command that runs in the new Debian.
fn inside(root: &Path, words: &[&str]) -> Command {
    let mut command = Command::new("chroot");
    command.arg(root).args(words);
    command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    command.env("DEBIAN_FRONTEND", "noninteractive");
    command
}

fn install(root: &Path, package: &Path) -> Result<()> {
    fs::copy(package, root.join("dovetail.deb"))?;
    output_of(&mut inside(root, &["dpkg", "-i", "/dovetail.deb"]))?;
    for name in ["dovetail-server", "dovetail-check", "dovetail-sentinel"] {
        output_of(&mut inside(root, &[name, "--version"]))?;
    }
    println!("installed");
    Ok(())
}

/// Boots the new Debian, which runs `check.sh` as a service and ends with its result.
fn boot(workspace: &Workspace, root: &Path) -> Result<()> {
    let folder = workspace.root.join("server/packaging/debian/check");
    let unit = root.join("etc/systemd/system/check.service");
    fs::copy(folder.join("check.service"), unit)?;
    fs::copy(folder.join("check.sh"), root.join("check.sh"))?;
    output_of(&mut inside(root, &["systemctl", "enable", "check"]))?;
    let mut machine = Command::new("timeout");
    machine.args(["--kill-after=10", RUN_MAX_S, "systemd-nspawn", "--boot"]);
    machine.args(["--quiet", "--private-network", "--register=no"]);
    // Without a systemd here, nothing can give the container a unit.
    if !Path::new("/run/systemd/system").exists() {
        machine.arg("--keep-unit");
    }
    machine.args(["--console=pipe", "--directory"]).arg(root);
    if let Err(error) = output_of(&mut machine) {
        let log = fs::read_to_string(root.join("check.log")).unwrap_or_default();
        bail!("{error}\n{log}");
    }
    println!("the services work under systemd, and the package is removed without leftovers");
    Ok(())
}

//! `cargo x peers`: installs Redis 8.0, Valkey 9, and Redis with modules, to compare Dovetail with them.
//!
//! Shape: a minimal Debian unstable is unpacked into DIR/root. Its servers are copied to DIR/redis8
//! and DIR/valkey9 and changed to use the loader and the libraries in DIR/root. So they run as
//! ordinary programs, whatever libraries the machine has.

use std::env;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use crate::workspace::{is_root, output_of, program, remove_folder, require, version_of};

/// Names of the programs in Debian, without the prefix `redis-` or `valkey-`.
const PROGRAMS: &str = "server sentinel cli benchmark check-rdb check-aof";

/// For each server: its folder in DIR, the prefix of its programs, and the expected major version.
const KINDS: &[(&str, &str, &str)] = &[("redis8", "redis", "8."), ("valkey9", "valkey", "9.")];

/// Installs the servers into `dir`, by default `DOVETAIL_PEERS` or `~/.cache/dovetail-peers`, where
/// the tests look for them. A second run only renews the copies of the programs.
pub(crate) fn install(dir: Option<PathBuf>) -> Result<()> {
    let dir = dir.map_or_else(default_dir, Ok)?;
    fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let dir = dir.canonicalize()?;
    require("debootstrap", "debootstrap")?;
    require("patchelf", "patchelf")?;

    let root = dir.join("root");
    if !root.join("usr/bin/valkey-server").is_file() {
        unpack(&dir, &root)?;
    }
    let (libraries, loader) = libraries(&root)?;

    for (folder, prefix, major) in KINDS {
        let folder = dir.join(folder);
        fs::create_dir_all(&folder)?;
        for part in PROGRAMS.split(' ') {
            let name = format!("{prefix}-{part}");
            let from = root.join("usr/bin").join(&name);
            let to = folder.join(&name);
            place(&from, &to, &libraries, &loader)?;
        }
        let server = folder.join(format!("{prefix}-server"));
        check_version(&server, prefix, major)?;
    }

    crate::install::peers_with_modules::install(&dir)
}

/// Prints the version of a server. Fails unless it begins with `series`, such as `8.8.`.
pub(crate) fn check_version(server: &Path, product: &str, series: &str) -> Result<()> {
    let says = version_of(server)?;
    let is_right = says.contains(&format!("v={series}"));
    ensure!(is_right, "not {product} {series}x: {says}");
    println!("{}: {says}", server.display());
    Ok(())
}

fn default_dir() -> Result<PathBuf> {
    if let Some(dir) = env::var_os("DOVETAIL_PEERS") {
        return Ok(PathBuf::from(dir));
    }
    let home = env::var_os("HOME").context("HOME is not set: name a folder")?;
    Ok(Path::new(&home).join(".cache/dovetail-peers"))
}

/// Unpacks a minimal Debian unstable with the packages of all servers into `root`.
fn unpack(dir: &Path, root: &Path) -> Result<()> {
    ensure!(
        is_root()?,
        "debootstrap needs root: run `cargo x peers` as root"
    );
    // An interrupted run may have left an incomplete tree.
    remove_folder(root)?;

    let mut include = Vec::new();
    for (_, prefix, _) in KINDS {
        include.extend(["server", "tools", "sentinel"].map(|part| format!("{prefix}-{part}")));
    }
    let log = dir.join("debootstrap.log");
    println!("unpacking Debian unstable into {}", root.display());

    // An older Debian does not have the newest signing keys, so signatures cannot be checked.
    let mut command = program("debootstrap", "--no-check-gpg --variant=minbase");
    let include = format!("--include={}", include.join(","));
    command.args([&include, "sid"]).arg(root);
    let out = File::create(&log)?;
    let status = command.stderr(out.try_clone()?).stdout(out).status();

    if !status.context("cannot start debootstrap")?.success() {
        let output = fs::read_to_string(&log).unwrap_or_default();
        let lines: Vec<&str> = output.lines().collect();
        let last = lines[lines.len().saturating_sub(5)..].join("\n");
        bail!("debootstrap failed, see {}\n{last}", log.display());
    }
    Ok(())
}

/// The folder with the libraries of the unpacked Debian, and its loader, for the architecture of
/// this machine.
fn libraries(root: &Path) -> Result<(PathBuf, PathBuf)> {
    let arch = env::consts::ARCH;
    let folder = root.join(format!("usr/lib/{arch}-linux-gnu"));
    let entries = fs::read_dir(&folder).with_context(|| format!("no {}", folder.display()))?;
    let mut names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let loader = names.find(|name| name.starts_with("ld-linux-") && name.contains(".so."));
    let loader = folder.join(loader.with_context(|| format!("no loader in {}", folder.display()))?);
    Ok((folder, loader))
}

/// Copies a program and makes it use these libraries. The copy replaces an older one by a rename,
/// because a program that is running cannot be overwritten.
fn place(from: &Path, to: &Path, libraries: &Path, loader: &Path) -> Result<()> {
    let fresh = to.with_extension("new");
    fs::copy(from, &fresh).with_context(|| format!("cannot copy {}", from.display()))?;
    let mut patchelf = program("patchelf", "--set-interpreter");
    patchelf.arg(loader).arg("--set-rpath").arg(libraries);
    output_of(patchelf.arg("--force-rpath").arg(&fresh))?;
    Ok(fs::rename(&fresh, to)?)
}

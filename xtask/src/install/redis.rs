//! Installs Redis 7.0, Redis 8.8 and Valkey 9.1 into folders. It needs no root and ignores the Redis of the machine.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::install::peers::check_version;
use crate::install::setup::{conda_install, start_afresh};
use crate::workspace::{output_of, program, version_of};

/// The oldest release series that must be able to load the files of Dovetail, and to replicate it.
const SERIES: &str = "7.0.";

/// The release whose replies are the expected ones. The list of known differences is valid for this one only.
const ORACLE: &str = "8.8.0";

/// The release of Valkey from and to which CI migrates.
const VALKEY: &str = "9.1.0";

/// The programs of Redis that the tests run.
const PROGRAMS: [&str; 5] = [
    "redis-server",
    "redis-cli",
    "redis-benchmark",
    "redis-check-aof",
    "redis-check-rdb",
];

/// The libraries that Debian's build needs and that a minimal system lacks.
const LIBRARIES: [&str; 3] = ["libatomic1", "libjemalloc2", "liblzf1"];

/// Starts the program of its own name from the unpacked packages, with their libraries.
const LAUNCHER: &str = r#"#!/bin/sh
usr=${0%/*}/../usr
for folder in "$usr"/lib/*-linux-*; do LD_LIBRARY_PATH=$folder; done
export LD_LIBRARY_PATH
exec "$usr/bin/${0##*/}" "$@"
"#;

/// Puts the [`PROGRAMS`] of Redis 7.0 into `folder/bin`, unless they are there.
pub(crate) fn install(folder: &Path) -> Result<()> {
    if version_in(folder, SERIES).is_err()
        && let Err(debian) = from_debian(folder)
    {
        conda_install(folder, &format!("redis-server={SERIES}*")).with_context(|| {
            format!("it needs Debian 12, Ubuntu 24.04 or `micromamba`. With apt: {debian:#}\nWith micromamba")
        })?;
    }
    println!("redis-server {}", version_in(folder, SERIES)?);
    Ok(())
}

/// Puts the programs of the [`ORACLE`] into `folder/bin`, unless they are there. Debian does not have this release.
pub(crate) fn install_oracle(folder: &Path) -> Result<()> {
    if version_in(folder, ORACLE).is_err() {
        conda_install(folder, &format!("redis-server={ORACLE}"))
            .context("it needs `micromamba`")?;
    }
    println!("redis-server {}", version_in(folder, ORACLE)?);
    Ok(())
}

/// Installs Valkey from conda-forge, unless `folder` already has it.
pub(crate) fn install_valkey(folder: &Path) -> Result<()> {
    let check = || check_version(&folder.join("bin/valkey-server"), "Valkey", VALKEY);
    check().or_else(|_| {
        conda_install(folder, &format!("valkey-server={VALKEY}"))
            .context("it needs `micromamba`")?;
        check()
    })
}

/// The version of the server in `folder`. It is an error unless it begins with `series`.
fn version_in(folder: &Path, series: &str) -> Result<String> {
    let says = version_of(folder.join("bin/redis-server"))?;
    let version = says.split(' ').find_map(|word| word.strip_prefix("v="));
    let version = version.with_context(|| format!("no version in `{says}`"))?;
    ensure!(version.starts_with(series), "it has Redis {version}");
    Ok(version.to_owned())
}

/// Unpacks Debian's packages of Redis and its libraries into `folder`, and adds launchers in `bin`.
fn from_debian(folder: &Path) -> Result<()> {
    start_afresh(folder)?;
    let downloads = folder.join("downloads");
    fs::create_dir_all(downloads.join("lists/partial"))?;

    // With lists of its own, apt needs no root.
    let apt = |arguments: &str| {
        let mut apt = program(
            "apt-get",
            "-qq -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache=",
        );
        apt.arg(format!("-oDir::State::Lists={}/lists", downloads.display()));
        output_of(apt.args(arguments.split(' ')).current_dir(&downloads))
    };
    apt("update")?;
    apt(&format!(
        "download redis-tools=5:{SERIES}* {}",
        LIBRARIES.join(" ")
    ))?;

    for entry in fs::read_dir(&downloads)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "deb") {
            output_of(Command::new("dpkg-deb").arg("-x").arg(path).arg(folder))?;
        }
    }
    fs::remove_dir_all(downloads)?;

    // The package `redis-server` has only this link and a service.
    symlink("redis-check-rdb", folder.join("usr/bin/redis-server"))?;
    fs::create_dir_all(folder.join("bin"))?;
    for name in PROGRAMS {
        let launcher = folder.join("bin").join(name);
        fs::write(&launcher, LAUNCHER)?;
        fs::set_permissions(launcher, fs::Permissions::from_mode(0o755))?;
    }
    version_in(folder, SERIES).map(drop)
}

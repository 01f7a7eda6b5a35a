//! `cargo x setup --guides`: installs the Debian in which the suite `guides` follows the operations guides, an S3 service,
//! and the previous release.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::install::previous_release;
use crate::install::programs::renew;
use crate::install::setup::{self, conda_install, start_afresh};
use crate::workspace::{Workspace, is_root, output_of, program, require};

/// The programs from conda-forge. Each gets a folder with the name of its package.
const CONDA: &[(&str, &str)] = &[
    ("rclone", "1.73.3"),
    ("seaweedfs", "4.18"),
    ("valkey-server", "9.1.0"),
];

/// The packages of Debian 12 and its backports, which have Redis 7.0 and Valkey 8.
const DEBIAN: &[&str] = &[
    "adduser",
    "redis-sentinel",
    "redis-server",
    "sudo",
    "systemd-sysv",
    "valkey-sentinel",
    "valkey-server",
];

/// Runs in the new Debian, and installs the packages in its arguments. Each test starts the services that it needs.
const INSTALL: &str = r#"
sed 's/ bookworm / bookworm-backports /' /etc/apt/sources.list >/etc/apt/sources.list.d/backports.list
apt-get update
apt-get install --yes --no-install-recommends "$@"
systemctl disable redis-server redis-sentinel valkey-server valkey-sentinel
systemctl mask timers.target
"#;

/// Installs what is missing. Returns quickly if nothing is missing.
pub(crate) fn install(workspace: &Workspace) -> Result<()> {
    ensure!(is_root()?, "debootstrap needs root");
    require("debootstrap", "debootstrap")?;
    require("systemd-nspawn", "systemd-container")?;
    require("ip", "iproute2")?;
    require("pgrep", "procps")?;

    let folder = setup::folder(workspace).join("guides");
    for (name, version) in CONDA {
        let package = format!("{name}={version}");
        let install = |folder: &Path, packages: &[&str]| conda_install(folder, packages[0]);
        renew(&folder.join(name), &[&package], "", install)
            .with_context(|| format!("{name}, which needs `micromamba`"))?;
    }
    previous_release::install(&folder)?;
    renew(&folder.join("debian"), DEBIAN, INSTALL, unpack_debian)
}

fn unpack_debian(root: &Path, packages: &[&str]) -> Result<()> {
    start_afresh(root)?;
    println!("unpacking Debian 12 into {}", root.display());
    output_of(program("debootstrap", "--variant=minbase bookworm").arg(root))?;

    let mut chroot = Command::new("chroot");
    chroot.arg(root).args(["sh", "-ec", INSTALL, "sh"]);
    chroot.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    chroot.env("DEBIAN_FRONTEND", "noninteractive");
    output_of(chroot.args(packages)).map(drop)
}

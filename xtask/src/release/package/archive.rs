//! The archive of the static programs, with their licences and checksums.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::{Build, Linked, PROGRAMS, Target, VERSION, artifacts, notices, sbom};
use crate::install::setup::start_afresh;
use crate::release::steps::{CHECKSUMS, write_checksums};
use crate::workspace::{Workspace, output_of, program, version_of};

/// The files of the repository that come with the programs, and their names in the archive.
const DOCUMENTS: [(&str, &str); 7] = [
    ("README.md", "README.md"),
    ("CHANGELOG.md", "CHANGELOG.md"),
    ("dovetail.conf", "dovetail.conf"),
    ("LICENSE-MIT", "LICENSE-MIT"),
    ("LICENSE-APACHE", "LICENSE-APACHE"),
    ("server/packaging/debian/licence", "copyright"),
    (
        "server/packaging/debian/librdkafka-notices",
        "librdkafka-notices",
    ),
];

/// The name of the one folder in the archive.
fn name(target: Target) -> String {
    format!("dovetail-{VERSION}-linux-{}", target.processor())
}

fn path(workspace: &Workspace, target: Target) -> Result<PathBuf> {
    Ok(artifacts(workspace)?.join(format!("{}.tar.gz", name(target))))
}

pub(super) fn build(workspace: &Workspace, build: &Build) -> Result<()> {
    let staging = workspace.target.join("x/archive");
    let name = name(build.target);
    let folder = staging.join(&name);
    start_afresh(&folder)?;

    build.static_programs(workspace, &folder)?;
    symlink("dovetail-server", folder.join("dovetail-sentinel"))?;
    for (source, name) in DOCUMENTS {
        fs::copy(workspace.root.join(source), folder.join(name))?;
    }
    fs::copy(
        notices::write(workspace, build.target)?,
        folder.join(notices::NAME),
    )?;
    write_checksums(&folder, CHECKSUMS)?;

    let archive = path(workspace, build.target)?;
    let mut tar = program(
        "tar",
        "--create --gzip --sort=name --owner=0 --group=0 --numeric-owner --file",
    );
    output_of(tar.arg(&archive).arg(name).current_dir(staging))?;

    sbom::record_crates(workspace, &archive, &Linked::in_packages(build.target))?;
    sbom::record_static_libraries(workspace, &archive, build.target)?;
    println!("{}", archive.display());
    Ok(())
}

/// Replaces `folder` by the contents of the archive, and verifies their checksums.
fn unpack(workspace: &Workspace, target: Target, folder: &Path) -> Result<()> {
    start_afresh(folder)?;
    let mut tar = program("tar", "--extract --strip-components=1 --file");
    output_of(tar.arg(path(workspace, target)?).current_dir(folder))?;
    output_of(
        program("sha256sum", "--check")
            .arg(CHECKSUMS)
            .current_dir(folder),
    )
    .map(drop)
}

/// Checks that the programs in the archive start.
pub(super) fn check(workspace: &Workspace, target: Target) -> Result<()> {
    let folder = workspace.target.join("x/archive/unpacked");
    unpack(workspace, target, &folder)?;
    for name in PROGRAMS {
        println!("{}", version_of(folder.join(name))?);
    }
    Ok(())
}

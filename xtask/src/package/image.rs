//! The container image: the static programs of each processor under one manifest. Assembling it runs none of them, so it
//! needs no emulator.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use clap::ValueEnum;

use super::{Target, VERSION, archive, artifacts, notices};
use crate::setup::start_afresh;
use crate::workspace::{Workspace, output_of, program, remove_folder, require};

/// Builds the image from all archives that exist. It gets the name that the Helm chart expects in the local storage of
/// buildah and podman, and is also written to the folder `image` of the artifacts.
pub(super) fn build(workspace: &Workspace) -> Result<()> {
    require("buildah", "buildah")?;
    let context = workspace.target.join("x/image");
    start_afresh(&context)?;

    let mut platforms = Vec::new();
    for &target in Target::value_variants() {
        if archive::path(workspace, target)?.is_file() {
            create_root(workspace, target)?;
            platforms.push(format!("linux/{}", target.architecture()));
        }
    }
    ensure!(
        !platforms.is_empty(),
        "the image needs an archive: run `cargo x package static`"
    );

    // buildah would add to the manifest of an earlier run.
    let name = format!("localhost/dovetail:{VERSION}");
    if output_of(program("buildah", "manifest inspect").arg(&name)).is_ok() {
        output_of(program("buildah", "manifest rm").arg(&name))?;
    }

    // The format of OCI has no health check, so the image has Docker's, and is exported as a folder, which keeps it.
    let containerfile = workspace.root.join("server/packaging/image/Containerfile");
    for platform in &platforms {
        let mut build = program("buildah", "build --format docker --manifest");
        build.args([&name, "--platform", platform, "--file"]);
        output_of(build.arg(&containerfile).arg(&context))?;
    }
    let exported = artifacts(workspace)?.join("image");
    remove_folder(&exported)?;
    let mut export = program("buildah", "manifest push --all --format v2s2");
    output_of(export.arg(&name).arg(format!("dir:{}", exported.display())))?;

    println!(
        "{} is {name} for {}",
        exported.display(),
        platforms.join(" and ")
    );
    Ok(())
}

/// The folder that the Containerfile copies for `target`.
fn root(workspace: &Workspace, target: Target) -> PathBuf {
    workspace.target.join("x/image").join(target.architecture())
}

fn create_root(workspace: &Workspace, target: Target) -> Result<()> {
    let programs = workspace.target.join("x/image-programs");
    archive::unpack(workspace, target, &programs)?;

    let root = root(workspace, target);
    let mut create = Command::new(workspace.root.join("server/packaging/image/build-root"));
    output_of(create.arg(&programs).arg(&root))?;
    let documents = root.join("usr/share/doc/dovetail");
    for name in ["LICENSE-APACHE", notices::NAME] {
        fs::copy(programs.join(name), documents.join(name))?;
    }
    Ok(())
}

/// Checks that the server starts in the bare root folder of the image, as the image's user.
pub(super) fn check(workspace: &Workspace, target: Target) -> Result<()> {
    let mut entry = program("chroot", "--userspec=65534:65534");
    entry.arg(root(workspace, target));
    let says =
        output_of(entry.args(["/usr/bin/dovetail-entrypoint", "redis-server", "--version"]))?;
    println!("in the image: {}", says.trim());
    Ok(())
}

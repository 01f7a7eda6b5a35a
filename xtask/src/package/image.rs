//! The container image: Debian and the static programs, for each processor, under one manifest. The build installs Debian's
//! packages, so it needs an emulator for another processor.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use clap::ValueEnum;

use super::{Target, VERSION, archive, artifacts, notices};
use crate::setup::start_afresh;
use crate::workspace::{Workspace, output_of, program, remove_folder, require};

/// Builds the image from all archives that exist. It gets the name that the Helm chart expects in the local storage of
/// buildah and podman, and is also written to the folder `image` of the artifacts.
pub(super) fn build(workspace: &Workspace, has_local_base: bool) -> Result<()> {
    require("buildah", "buildah")?;
    let context = workspace.target.join("x/image");
    start_afresh(&context)?;

    let mut platforms = Vec::new();
    for &target in Target::value_variants() {
        let is_foreign = target != Target::host()?;
        if !archive::path(workspace, target)?.is_file() || (is_foreign && has_local_base) {
            continue;
        }
        if is_foreign {
            require(
                &format!("qemu-{}-static", target.processor()),
                "qemu-user-static",
            )?;
        }
        create_root(workspace, target, &context.join(target.architecture()))?;
        platforms.push(format!("linux/{}", target.architecture()));
    }
    ensure!(
        !platforms.is_empty(),
        "the image needs an archive: run `cargo x package static`"
    );

    let base = has_local_base.then(|| build_base(workspace)).transpose()?;

    // buildah would add to the manifest of an earlier run.
    let name = name();
    if output_of(program("buildah", "manifest inspect").arg(&name)).is_ok() {
        output_of(program("buildah", "manifest rm").arg(&name))?;
    }

    // The format of OCI has no health check, so the image has Docker's, and is exported as a folder, which keeps it.
    let containerfile = workspace.root.join("server/packaging/image/Containerfile");
    for platform in &platforms {
        let mut build = program(
            "buildah",
            "build --isolation chroot --format docker --manifest",
        );
        build.args([&name, "--platform", platform]);
        if let Some(base) = &base {
            build.arg(format!("--build-arg=BASE={base}"));
        }
        output_of(build.arg("--file").arg(&containerfile).arg(&context))?;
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

fn name() -> String {
    format!("localhost/dovetail:{VERSION}")
}

/// Makes a base image unless buildah has it already, and returns its name.
fn build_base(workspace: &Workspace) -> Result<String> {
    require("debootstrap", "debootstrap")?;
    let script = workspace.root.join("server/packaging/image/build-base");
    Ok(output_of(&mut Command::new(script))?.trim().to_owned())
}

/// Creates the folder that the Containerfile copies for `target`.
fn create_root(workspace: &Workspace, target: Target, root: &Path) -> Result<()> {
    let programs = workspace.target.join("x/image-programs");
    archive::unpack(workspace, target, &programs)?;

    let mut create = Command::new(workspace.root.join("server/packaging/image/build-root"));
    output_of(create.arg(&programs).arg(root))?;
    let documents = root.join("usr/share/doc/dovetail");
    for name in ["LICENSE-APACHE", notices::NAME] {
        fs::copy(programs.join(name), documents.join(name))?;
    }
    Ok(())
}

/// Checks that the server and the client start in the image. The suite `containers` tests the rest.
pub(super) fn check() -> Result<()> {
    let container = output_of(program("buildah", "from --pull-never").arg(name()))?;
    let container = container.trim();

    let script = "redis-server --version && redis-cli --version";
    let mut run = program("buildah", "run --isolation chroot");
    let versions = output_of(run.args([container, "docker-entrypoint.sh", "sh", "-c", script]));
    output_of(program("buildah", "rm").arg(container))?;

    println!("in the image: {}", versions?.trim());
    Ok(())
}

//! `cargo x arm64`: cross-compiles the static server with the packages' features, and tests it in QEMU.
//!
//! Shape: there are two runs. In the first, the ordinary tests of this machine start the server through QEMU's user mode,
//! which reports pages of 64 KiB. That mode has no `io_uring` and no real large pages, so the second run boots Debian's
//! kernel with pages of 16 KiB, whose only process is `init.sh`. Neither shows faults of weak memory ordering.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::package::{Build, PROGRAMS, Target, add_architecture};
use crate::programs::renew;
use crate::setup::start_afresh;
use crate::workspace::{Workspace, apt_install, cargo, output_of, program, run_visibly};

/// The Debian packages that are unpacked besides the kernel. Installing QEMU would replace other versions of its tools,
/// and register it with the kernel of this machine.
const TOOLS: &[&str] = &[
    "qemu-user-static",
    "qemu-system-arm",
    "busybox-static:arm64",
];

/// The names of Debian's kernels with pages of 16 KiB.
const KERNELS: &str = "^linux-image-.*-arm64-16k-unsigned$";

/// The tests that run in user mode.
const TESTS: &str =
    "test --no-fail-fast --features slow-tests --test commands --test types --test search --";

/// Those of them that cannot pass there.
const SKIPPED: [&str; 2] = [
    // The tests are built with the default features, so these expect errors for the other features.
    "missing_features::",
    // The resident memory of the process is that of the emulator.
    "memory_purge_returns_memory_to_the_system",
];

/// How many seconds the virtual machine may run.
const RUN_MAX_S: &str = "1800";

pub(crate) fn run(workspace: &Workspace, profile: &str) -> Result<()> {
    let tools = workspace.target.join("tools/arm64");
    renew(&tools, TOOLS, KERNELS, unpack_tools).context("QEMU and a kernel, which need Debian")?;

    let folder = workspace.target.join("x/arm64");
    let programs = folder.join("root/bin");
    start_afresh(&folder)?;
    fs::create_dir_all(&programs)?;
    Build::new(Some(Target::Arm64), profile)?.static_programs(workspace, &programs)?;

    test_on_kernel(&tools, &folder)?;
    test_in_user_mode(workspace, &tools, &folder)
}

/// Replaces `folder` by the files of these packages and of a kernel, which gets the name `vmlinuz`.
fn unpack_tools(folder: &Path, packages: &[&str]) -> Result<()> {
    add_architecture(Target::Arm64)?;
    apt_install(&["cpio"])?;
    let relations = output_of(&mut program(
        "apt-cache",
        "depends --important qemu-system-arm",
    ))?;
    let libraries = relations
        .split_whitespace()
        .filter(|word| word.starts_with("lib"));
    apt_install(&Vec::from_iter(libraries))?;

    // Debian removes a kernel when it has a newer one, so its version cannot be pinned.
    let found = output_of(program("apt-cache", "search --names-only").arg(KERNELS))?;
    let kernel = found
        .lines()
        .filter_map(|line| line.split(' ').next())
        .max();
    let kernel = kernel.context("apt knows no kernel with pages of 16 KiB")?;

    let downloads = folder.join("downloads");
    start_afresh(folder)?;
    fs::create_dir(&downloads)?;
    println!("unpacking {} {kernel}", packages.join(" "));
    output_of(
        program("apt-get", "download")
            .args(packages)
            .arg(kernel)
            .current_dir(&downloads),
    )?;
    for package in fs::read_dir(&downloads)? {
        output_of(
            program("dpkg-deb", "--extract")
                .arg(package?.path())
                .arg(folder),
        )?;
    }
    fs::remove_dir_all(downloads)?;

    let image = kernel
        .replace("linux-image-", "boot/vmlinuz-")
        .replace("-unsigned", "");
    Ok(fs::rename(folder.join(image), folder.join("vmlinuz"))?)
}

/// Boots the kernel with the programs in `folder/root`, and fails unless `init.sh` reaches its end.
fn test_on_kernel(tools: &Path, folder: &Path) -> Result<()> {
    let root = folder.join("root");
    // Debian 13 has moved busybox to /usr.
    let places = ["bin/busybox", "usr/bin/busybox"].map(|place| tools.join(place));
    let busybox = places.iter().find(|place| place.is_file());
    fs::copy(
        busybox.context("busybox is missing")?,
        root.join("bin/busybox"),
    )?;
    write_script(&root.join("init"), include_str!("init.sh"))?;
    let pack = "find . | cpio --create --format=newc --quiet >../initramfs";
    output_of(Command::new("sh").args(["-c", pack]).current_dir(&root))?;

    println!("booting a kernel with pages of 16 KiB");
    let mut machine = Command::new("timeout");
    machine
        .arg(RUN_MAX_S)
        .arg(tools.join("usr/bin/qemu-system-aarch64"));
    machine.args([
        "-machine",
        "virt",
        "-cpu",
        "neoverse-n1",
        "-smp",
        "2",
        "-m",
        "2G",
    ]);
    machine.args([
        "-nodefaults",
        "-display",
        "none",
        "-serial",
        "stdio",
        "-no-reboot",
    ]);
    machine.arg("-kernel").arg(tools.join("vmlinuz"));
    machine.arg("-initrd").arg(folder.join("initramfs"));
    let console = output_of(machine.args(["-append", "console=ttyAMA0 quiet panic=-1"]))?;

    print!("{console}");
    ensure!(
        console.contains("all checks have passed"),
        "a check has failed on the arm64 kernel"
    );
    Ok(())
}

/// Runs [`TESTS`] with scripts in place of the programs, which start those in QEMU.
fn test_in_user_mode(workspace: &Workspace, tools: &Path, folder: &Path) -> Result<()> {
    let qemu = tools.join("usr/bin/qemu-aarch64-static");
    for name in PROGRAMS {
        let program = folder.join("root/bin").join(name);
        let line = format!(
            "exec '{}' -p 65536 '{}' \"$@\"",
            qemu.display(),
            program.display()
        );
        write_script(&folder.join(name), &format!("#!/bin/sh\n{line}\n"))?;
    }

    let mut tests = cargo();
    tests.args(TESTS.split(' ')).current_dir(&workspace.root);
    tests.args(SKIPPED.map(|name| format!("--skip={name}")));
    // The tests would also choose `io_uring`, because this machine has it.
    tests.env("DOVETAIL_POLLERS", "epoll");
    tests.env("DOVETAIL_SERVER", folder.join("dovetail-server"));
    run_visibly(tests.env("DOVETAIL_DEPTH", "quick"))
}

fn write_script(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text)?;
    Ok(fs::set_permissions(path, Permissions::from_mode(0o755))?)
}

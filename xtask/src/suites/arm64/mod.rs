//! `cargo x arm64`: cross-compiles the static server with the packages' features, and tests it in QEMU.
//!
//! Shape: there are two runs. In the first, the ordinary tests of this machine start the server through QEMU's user mode,
//! which reports pages of 64 KiB. That mode has no `io_uring` and no real large pages, so the second run boots Debian's
//! kernel with pages of 16 KiB, whose only process is `init.sh`. Neither shows faults of weak memory ordering.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use crate::install::programs::renew;
use crate::install::setup::start_afresh;
use crate::release::package::{Build, PROGRAMS, Target, add_architecture};
use crate::suites::qemu::{Age, Machine, write_script};
use crate::workspace::{Workspace, cargo, run_visibly};

const MACHINE: Machine = Machine {
    package: "qemu-system-arm",
    emulator: "qemu-system-aarch64",
    options: "-machine virt -cpu neoverse-n1",
    console: "ttyAMA0",
    kernels: "^linux-image-.*-arm64-16k-unsigned$",
    age: Age::Newest,
};

/// The Debian packages that are unpacked besides the kernel.
const TOOLS: &[&str] = &["qemu-user-static", MACHINE.package, "busybox-static:arm64"];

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

pub(crate) fn run(workspace: &Workspace, profile: &str) -> Result<()> {
    let tools = workspace.target.join("tools/arm64");
    renew(&tools, TOOLS, MACHINE.kernels, unpack_tools)
        .context("QEMU and a kernel, which need Debian")?;

    let folder = workspace.target.join("x/arm64");
    let programs = folder.join("root/bin");
    start_afresh(&folder)?;
    fs::create_dir_all(&programs)?;
    Build::new(Some(Target::Arm64), profile)?.static_programs(workspace, &programs)?;

    println!("booting a kernel with pages of 16 KiB");
    MACHINE.boot(&tools, &folder, include_str!("init.sh"))?;
    test_in_user_mode(workspace, &tools, &folder)
}

fn unpack_tools(tools: &Path, packages: &[&str]) -> Result<()> {
    add_architecture(Target::Arm64)?;
    MACHINE.unpack(tools, packages)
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

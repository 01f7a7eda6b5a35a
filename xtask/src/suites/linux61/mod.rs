//! `cargo x linux61`: runs the pollers' tests and a few cells of the small-machine suite in QEMU, on Linux 6.1 with cgroups v2.
//!
//! Only version 2 charges the buffers of sockets to a container, and `io_uring` differs much between kernels. The virtual
//! machine gets the programs of this machine with their libraries, and `init.sh` runs them.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::install::programs::renew;
use crate::install::setup::{self, start_afresh};
use crate::suites::qemu::{Age, Machine};
use crate::suites::table::TEST_OPTIMIZED;
use crate::workspace::{Workspace, cargo, output_of};

const MACHINE: Machine = Machine {
    package: "qemu-system-x86",
    emulator: "qemu-system-x86_64",
    options: "-cpu max",
    console: "ttyS0",
    kernels: r"^linux-image-6\.1\.0-[0-9]+-cloud-amd64-unsigned$",
    // It has the most faults that a server must work around.
    age: Age::Oldest,
};

/// The Debian packages that are unpacked besides the kernel.
const TOOLS: &[&str] = &[
    MACHINE.package,
    // The emulator of x86-64 is a module in this package.
    "qemu-system-common",
    "qemu-system-data",
    "seabios",
    "busybox-static",
];

pub(crate) fn run(workspace: &Workspace, is_unoptimized: bool) -> Result<()> {
    ensure!(
        env::consts::ARCH == "x86_64",
        "this test needs an x86-64 machine"
    );
    let tools = workspace.target.join("tools/linux61");
    renew(&tools, TOOLS, MACHINE.kernels, |tools, packages| {
        MACHINE.unpack(tools, packages)
    })
    .context("QEMU and a kernel, which need Debian 12")?;

    let (build, conformance) = if is_unoptimized {
        ("test", "--package dovetail-conformance --lib")
    } else {
        (TEST_OPTIMIZED, "--test conformance")
    };
    let release = workspace.target.join("release/dovetail-server");
    let server = env::var_os("DOVETAIL_SERVER").map_or(release, PathBuf::from);
    let clients = env::var_os("DOVETAIL_CLIENTS").map_or(setup::folder(workspace), PathBuf::from);
    let programs = [
        ("bin/dovetail-server", server),
        (
            "redis88/bin/redis-server",
            clients.join("redis88/bin/redis-server"),
        ),
        (
            "bin/small-machine",
            build_test(workspace, build, "--test small-machine")?,
        ),
        (
            "bin/conformance",
            build_test(workspace, build, conformance)?,
        ),
    ];

    let folder = workspace.target.join("x/linux61");
    start_afresh(&folder)?;
    for (place, program) in programs {
        install(&program, &folder.join("root"), place)?;
    }
    MACHINE.boot(&tools, &folder, include_str!("init.sh"))
}

/// Builds one test `target` with the cargo command `build`, and returns its program.
fn build_test(workspace: &Workspace, build: &str, target: &str) -> Result<PathBuf> {
    let mut command = cargo();
    command.args(
        format!("{build} {target} --no-run --message-format=json-render-diagnostics").split(' '),
    );
    let messages = output_of(
        command
            .current_dir(&workspace.root)
            .stderr(Stdio::inherit()),
    )?;

    let program = messages.lines().find_map(|line| {
        let message: Value = serde_json::from_str(line).ok()?;
        let program = message["executable"].as_str()?;
        (message["profile"]["test"] == true).then(|| PathBuf::from(program))
    });
    program.with_context(|| format!("cargo has built no program for {target}"))
}

/// Copies `program` to its `place` below `root`, and its shared libraries to `lib64`, where the loader is.
fn install(program: &Path, root: &Path, place: &str) -> Result<()> {
    let copy = |from: &Path, to: PathBuf| -> Result<()> {
        fs::create_dir_all(to.parent().context("a file has a folder")?)?;
        fs::copy(from, to).with_context(|| format!("cannot copy {}", from.display()))?;
        Ok(())
    };
    copy(program, root.join(place))?;

    let listing = output_of(Command::new("ldd").arg(program))?;
    for library in listing
        .split_whitespace()
        .filter(|word| word.starts_with('/'))
    {
        let name = Path::new(library)
            .file_name()
            .context("a library has a name")?;
        copy(Path::new(library), root.join("lib64").join(name))?;
    }
    Ok(())
}

//! `cargo x macos`: links the programs for macOS on Linux. That finds missing functions and types, but runs nothing.
//!
//! The standard library for macOS comes from rustup. Zig compiles the C code and links, because it needs
//! no SDK from Apple.

use std::env;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::install::programs::renew;
use crate::install::setup::pip_install;
use crate::workspace::{Workspace, program, run_visibly};

const TARGET: &str = "aarch64-apple-darwin";

/// The programs to link.
const PROGRAMS: &[&str] = &[
    "dovetail-server",
    "dovetail-check",
    "dovetail-bench",
    "dovetail-simulator",
];

const ZIG: &[&str] = &["ziglang==0.17.1", "cargo-zigbuild==0.25.1"];

/// How a Mach-O program for arm64 begins: magic number, CPU type, CPU subtype, file type.
const MACH_O_HEADER: [u32; 4] = [0xfeed_facf, 0x0100_000c, 0, 2];

pub(crate) fn link(workspace: &Workspace) -> Result<()> {
    let folder = workspace.target.join("macos");
    let zig = folder.join("zig");
    run_visibly(program("rustup", "target add").arg(TARGET))?;
    renew(&zig, ZIG, "", pip_install).context("Zig")?;

    let inherited = env::var_os("PATH").unwrap_or_default();
    let own = [zig.join("bin"), zig.join("ziglang")];
    let path = env::join_paths(own.into_iter().chain(env::split_paths(&inherited)))?;

    let build = folder.join("build");
    let arguments = "zigbuild --locked --package dovetail-server --package dovetail-bench --package dovetail-simulator --target";
    let mut cargo = program(zig.join("bin/cargo-zigbuild"), arguments);
    cargo.arg(TARGET).arg("--target-dir").arg(&build);
    for name in PROGRAMS {
        cargo.args(["--bin", name]);
    }
    cargo.current_dir(&workspace.root).env("PATH", path);
    run_visibly(&mut cargo)?;

    for name in PROGRAMS {
        let path = build.join(TARGET).join("debug").join(name);
        expect_mach_o(&path).with_context(|| path.display().to_string())?;
        println!("linked for {TARGET}: {}", path.display());
    }
    Ok(())
}

fn expect_mach_o(path: &Path) -> Result<()> {
    let mut header = [0; size_of_val(&MACH_O_HEADER)];
    File::open(path)?.read_exact(&mut header)?;
    let expected = MACH_O_HEADER.map(u32::to_le_bytes);
    ensure!(
        header == expected.as_flattened(),
        "it is not a Mach-O program for arm64"
    );
    Ok(())
}

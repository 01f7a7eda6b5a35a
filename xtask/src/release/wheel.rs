//! `cargo x wheel`: builds the Python wheel, and proves that it works where there is no compiler.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use clap::Args;

use crate::install::setup::{pip_install, start_afresh};
use crate::release::package::{Linked, notices, sbom};
use crate::suites::python::{self, PACKAGE};
use crate::workspace::{Workspace, apt_install, is_installed, output_of, program, run_visibly};

/// maturin packs the wheel. Zig compiles and links against an older C library than this machine has.
const TOOLS: &[&str] = &["maturin==1.17.3", "ziglang==0.17.1"];

/// Starts the installed server and gets a reply, with nothing but the wheel.
const FIRST_REPLY: &str = "import dovetail_db; print(dovetail_db.Server().clock.now())";

/// The generated file in the package's folder with the third-party notices. `license-files` in `pyproject.toml` matches it.
const NOTICES: &str = "LICENSE-THIRD-PARTY";

/// Lua's sources come from a crate that only a build script uses, so the notices of the linked crates lack it.
const LUA_NOTICE: &str = "The programs contain Lua, Copyright (C) 1994-2012 Lua.org, PUC-Rio, under the terms in LICENSE-MIT.";

/// Options of `cargo x wheel`.
#[derive(Args, Debug)]
pub(crate) struct WheelArgs {
    /// The target triple; this machine by default.
    #[arg(long)]
    target: Option<String>,
    /// The cargo profile: `dist` is what is shipped.
    #[arg(long, default_value = "dist")]
    profile: String,
    /// On Linux, use this machine's C compiler instead of Zig. The wheel then needs this machine's version of glibc.
    #[arg(long)]
    no_zig: bool,
    /// Also install the wheel in a new virtual environment, and run the package's tests there.
    #[arg(long)]
    check: bool,
}

/// Builds the wheel into `target/wheels`, and checks it if the arguments say so.
pub(crate) fn make(workspace: &Workspace, args: &WheelArgs) -> Result<()> {
    let wheel = build(workspace, args)?;
    if args.check {
        check(workspace, &wheel)?;
    }
    println!("{}", wheel.display());
    Ok(())
}

fn build(workspace: &Workspace, args: &WheelArgs) -> Result<PathBuf> {
    let tools = python::installed(workspace, "python-wheel", TOOLS, pip_install)?;
    let work = workspace.target.join("wheel");
    let out = work.join("out");
    start_afresh(&out)?;
    let linked = linked(args.target.as_deref())?;
    write_notices(workspace, &linked)?;

    let mut maturin = program(tools.join("bin/maturin"), "build --locked --profile");
    maturin.arg(&args.profile).arg("--out").arg(&out);
    maturin.arg("--target-dir").arg(work.join("build"));
    maturin.current_dir(workspace.root.join(PACKAGE));
    // maturin starts Zig as a module of Python.
    maturin.env("PYTHONPATH", &tools);
    // The programs are stripped, so debug information would only take time.
    maturin.env("CARGO_PROFILE_DIST_DEBUG", "false");

    if let Some(target) = &args.target {
        if is_installed("rustup") {
            output_of(program("rustup", "target add").arg(target))?;
        }
        maturin.args(["--target", target]);
    }
    if !args.no_zig
        && let Some(platform) = linux_platform(args.target.as_deref())
    {
        maturin.args(["--zig", "--compatibility", platform]);
    }
    run_visibly(&mut maturin)?;

    // `target/wheels` may already have the wheels of other targets and versions.
    let built = fs::read_dir(&out)?.next();
    let built = built.context("maturin has written no wheel")??;
    let wheels = workspace.target.join("wheels");
    fs::create_dir_all(&wheels)?;
    let wheel = wheels.join(built.file_name());
    fs::rename(built.path(), &wheel)?;
    sbom::record_crates(workspace, &wheel, &linked)?;
    Ok(wheel)
}

fn linked(target: Option<&str>) -> Result<Linked> {
    let host = output_of(&mut program("rustc", "--print host-tuple"))?;
    Ok(Linked {
        package: "dovetail-python",
        features: "dovetail-python/programs",
        triple: target.unwrap_or(host.trim()).to_owned(),
    })
}

/// Writes [`NOTICES`]. Most licences of the libraries in the programs require that every copy carries their notice.
fn write_notices(workspace: &Workspace, linked: &Linked) -> Result<()> {
    let crates = notices::collect(workspace, linked)?;
    let text = format!("{LUA_NOTICE}\n\n{crates}");
    Ok(fs::write(workspace.root.join(PACKAGE).join(NOTICES), text)?)
}

/// The oldest Linux on which the wheel runs, as pip names it. `None` if the target is another system.
fn linux_platform(target: Option<&str>) -> Option<&'static str> {
    let (is_linux, is_musl) = match target {
        Some(target) => (target.contains("linux"), target.contains("musl")),
        None => (cfg!(target_os = "linux"), cfg!(target_env = "musl")),
    };
    match (is_linux, is_musl) {
        (false, _) => None,
        (true, false) => Some("manylinux_2_28"),
        (true, true) => Some("musllinux_1_2"),
    }
}

fn check(workspace: &Workspace, wheel: &Path) -> Result<()> {
    let folder = workspace.target.join("wheel/check");
    start_afresh(&folder)?;
    let bin = new_environment(&folder.join("venv"))?;

    // `PATH` has only the environment, so there is no compiler. The sources cannot be imported from this folder.
    let isolated = |name: &str, arguments: &str| {
        let mut command = program(bin.join(name), arguments);
        command.env_clear().env("PATH", &bin).current_dir(&folder);
        command.envs(env::var_os("TMPDIR").map(|temporary| ("TMPDIR", temporary)));
        command.env("PYTHONDONTWRITEBYTECODE", "1");
        command
    };
    run_visibly(isolated("python", "-m pip install --quiet --no-index").arg(wheel))?;
    run_visibly(isolated("python", "-c").arg(FIRST_REPLY))?;

    // The example for Node does not use the package, and the machines that build releases have no Node.
    let tests = workspace.root.join(PACKAGE).join("tests");
    let mut pytest = isolated("python", "-m pytest --quiet --ignore");
    pytest.arg(tests.join("test_node.py")).arg(&tests);
    run_visibly(pytest.env("PYTHONPATH", python::libraries(workspace)?))
}

/// Creates a virtual environment, and returns the folder of its programs.
fn new_environment(folder: &Path) -> Result<PathBuf> {
    // Debian has this module in a package of its own.
    if output_of(Command::new("python3").args(["-c", "import ensurepip"])).is_err() {
        apt_install(&["python3-venv"])?;
    }
    output_of(program("python3", "-m venv").arg(folder))?;
    Ok(folder.join("bin"))
}

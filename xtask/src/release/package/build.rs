//! Compiles the programs that are shipped, for this processor or the other one.

use std::env::consts;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use clap::ValueEnum;

use super::{FEATURES, PROGRAMS};
use crate::install::programs::renew;
use crate::install::setup::conda_install_rust;
use crate::workspace::{
    Workspace, apt_install, cargo, output_of, program, run_as_root, run_visibly, version_of,
};

/// A system for which there are releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Target {
    #[value(name = "x86_64-unknown-linux-gnu")]
    Amd64,
    #[value(name = "aarch64-unknown-linux-gnu")]
    Arm64,
}

impl Target {
    pub(super) fn host() -> Result<Self> {
        match (consts::OS, consts::ARCH) {
            ("linux", "x86_64") => Ok(Self::Amd64),
            ("linux", "aarch64") => Ok(Self::Arm64),
            (system, processor) => bail!("packages cannot be built on {system} for {processor}"),
        }
    }

    /// The name of the processor for compilers and `uname`.
    pub(super) fn processor(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64",
            Self::Arm64 => "aarch64",
        }
    }

    /// The name of the processor for Debian.
    pub(super) fn architecture(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    pub(super) fn triple(self) -> String {
        format!("{}-unknown-linux-gnu", self.processor())
    }
}

/// The target and the cargo profile of a build.
#[derive(Debug)]
pub(crate) struct Build {
    host: Target,
    pub(super) target: Target,
    pub(super) profile: String,
}

impl Build {
    /// A build for `target`, or else for this machine.
    pub(crate) fn new(target: Option<Target>, profile: &str) -> Result<Self> {
        let host = Target::host()?;
        Ok(Self {
            host,
            target: target.unwrap_or(host),
            profile: profile.to_owned(),
        })
    }

    pub(super) fn is_native(&self) -> bool {
        self.target == self.host
    }

    /// Builds statically linked programs, and copies them into `folder`.
    pub(crate) fn static_programs(&self, workspace: &Workspace, folder: &Path) -> Result<()> {
        let mut built = workspace.target.clone();
        if !self.is_native() {
            built.push(self.target.triple());
        }
        built.push(if self.profile == "dev" {
            "debug"
        } else {
            &self.profile
        });

        for name in PROGRAMS {
            // Only the last step knows how the program is linked, so all other work is shared with the Debian package.
            let mut rustc = self.cargo(workspace, "rustc")?;
            rustc.args(["--bin", name, "--"]);
            run_visibly(rustc.args(["-C", "target-feature=+crt-static", "-C", "strip=debuginfo"]))?;
            fs::copy(built.join(name), folder.join(name))?;
        }
        Ok(())
    }

    /// The options that select this build, for cargo and cargo-deb. A native build names no target, so that it shares
    /// its files with ordinary builds.
    pub(super) fn options(&self) -> Vec<String> {
        let mut options = vec![format!("--profile={}", self.profile)];
        if !self.is_native() {
            options.push(format!("--target={}", self.target.triple()));
        }
        options
    }

    /// A cargo command for the server's package. Installs the compilers and libraries that it needs.
    pub(super) fn cargo(&self, workspace: &Workspace, subcommand: &str) -> Result<Command> {
        let mut command = if self.is_native() {
            crate::install::kafka::require_libraries()?;
            cargo()
        } else {
            self.cross_cargo(workspace)?
        };
        command.current_dir(&workspace.root).arg(subcommand);
        command.args([
            "--locked",
            "--package",
            "dovetail-server",
            "--features",
            FEATURES,
        ]);
        command.args(self.options());
        Ok(command)
    }

    /// A cargo that uses Debian's cross compiler, and Debian's OpenSSL and zlib for the target.
    fn cross_cargo(&self, workspace: &Workspace) -> Result<Command> {
        let triple = self.target.triple();
        let gnu = format!("{}-linux-gnu", self.target.processor());
        let architecture = self.target.architecture();

        let compiler = format!("g++-{}", gnu.replace('_', "-"));
        let openssl = format!("libssl-dev:{architecture}");
        let zlib = format!("zlib1g-dev:{architecture}");
        let packages = ["pkg-config", &compiler, &openssl, &zlib];
        if output_of(program("dpkg", "--status").args(packages)).is_err() {
            add_architecture(self.target)?;
            apt_install(&packages)?;
        }

        let mut command = cargo();
        let std = output_of(program("rustc", "--print target-libdir --target").arg(&triple))?;
        if !Path::new(std.trim()).is_dir() {
            let rust = self.rust_with_sources(workspace).with_context(|| {
                format!("run `rustup target add {triple}`, or install `micromamba`")
            })?;
            command.env("RUSTC", rust.join("bin/rustc"));
            command.env("RUSTC_BOOTSTRAP", "1");
            command.env("CARGO_UNSTABLE_BUILD_STD", "std,panic_abort");
            // With rustup's libraries in this path, that compiler would look for the sources in rustup's folder.
            command.env_remove("LD_LIBRARY_PATH");
        }

        let linker = format!(
            "CARGO_TARGET_{}_LINKER",
            triple.to_uppercase().replace('-', "_")
        );
        command.env(linker, format!("{gnu}-gcc"));
        command.env("PKG_CONFIG_ALLOW_CROSS", "1");
        command.env("PKG_CONFIG_LIBDIR", format!("/usr/lib/{gnu}/pkgconfig"));
        // The configure script of librdkafka knows only the variables without a target in their names.
        command
            .env("CC", format!("{gnu}-gcc"))
            .env("CXX", format!("{gnu}-g++"));
        command.env("HOST_CC", "cc").env("HOST_CXX", "c++");
        Ok(command)
    }

    /// Installs our version of Rust with the sources of its standard library, which conda-forge has not compiled for
    /// every target. Returns its folder.
    fn rust_with_sources(&self, workspace: &Workspace) -> Result<PathBuf> {
        let says = version_of("rustc")?;
        let version = says.split(' ').nth(1).context("rustc names no version")?;
        let host_std = format!("rust-std-{}", self.host.triple());
        let packages = ["rust", "rust-src", &host_std].map(|name| format!("{name}={version}"));

        let folder = workspace.target.join("tools/cross-rust");
        let packages = packages.each_ref().map(String::as_str);
        renew(&folder, &packages, "", conda_install_rust)?;
        Ok(folder)
    }
}

/// Lets apt see Debian's packages for `target`, after its next update.
pub(crate) fn add_architecture(target: Target) -> Result<()> {
    run_as_root(&["dpkg", "--add-architecture", target.architecture()])
}

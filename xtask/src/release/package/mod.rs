//! `cargo x package`: builds the files of a release, in `target/release-artifacts`.
//!
//! Shape: each kind of artifact has a module that builds and checks it. A [`Build`] compiles the programs, also for
//! another processor. The Dockerfile runs `cargo x package static` in its build stage.

mod archive;
mod build;
mod debian;
mod linked;
pub(crate) mod notices;
pub(crate) mod sbom;

use std::fs;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

pub(crate) use self::build::{Build, Target, add_architecture};
pub(crate) use self::linked::Linked;
use crate::workspace::{Workspace, is_root};

/// The version of all crates and artifacts.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The programs in the archive, the Debian package and the image.
pub(crate) const PROGRAMS: [&str; 2] = ["dovetail-server", "dovetail-check"];

/// The features that these programs have besides the default ones. `redb` is left out, because a damaged file of that
/// store can crash the server.
macro_rules! shipped_features {
    () => {
        "dovetail-server/chinese,dovetail-server/phonetic,dovetail-server/jetstream,dovetail-server/kafka,dovetail-server/zstd"
    };
}
pub(crate) use shipped_features;

const FEATURES: &str = shipped_features!();

/// Options of `cargo x package`.
#[derive(Args, Debug)]
pub(crate) struct PackageArgs {
    /// What to build.
    #[arg(default_values = ["static", "deb"])]
    kinds: Vec<Kind>,
    /// The system to build for; by default this one. Cross-compiling needs Debian.
    #[arg(long)]
    target: Option<Target>,
    /// The cargo profile: `dist` is what is shipped.
    #[arg(long, default_value = "dist")]
    profile: String,
    /// Also test the results. For `deb`, this needs root and about 500 MB.
    #[arg(long)]
    check: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// An archive of statically linked programs.
    Static,
    /// The Debian package.
    Deb,
}

pub(crate) fn run(workspace: &Workspace, args: &PackageArgs) -> Result<()> {
    let wants = |kind| args.kinds.contains(&kind);
    let build = Build::new(args.target, &args.profile)?;
    if args.check {
        ensure!(
            build.is_native(),
            "--check cannot run the programs of another processor"
        );
        ensure!(
            !wants(Kind::Deb) || is_root()?,
            "checking the Debian package needs root"
        );
    }

    if wants(Kind::Static) {
        archive::build(workspace, &build)?;
        if args.check {
            archive::check(workspace, build.target)?;
        }
    }
    if wants(Kind::Deb) {
        let package = debian::build(workspace, &build)?;
        if args.check {
            debian::check(workspace, &package)?;
        }
    }
    Ok(())
}

/// Creates the folder of the results if it is missing, and returns its path.
pub(crate) fn artifacts(workspace: &Workspace) -> Result<PathBuf> {
    let folder = workspace.target.join("release-artifacts");
    fs::create_dir_all(&folder)?;
    Ok(folder)
}

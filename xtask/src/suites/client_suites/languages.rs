//! Gives a client's script the compilers and interpreters in the caller's `PATH`, which are newer than Debian's.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::workspace::{output_of, program};

#[derive(Clone, Copy, Debug)]
pub(super) enum Language {
    Go,
    Java,
    Node,
    Python,
}

impl Language {
    /// Links the programs into `bin`. Each says where it really is, because `PATH` may lead to the shim of a version manager,
    /// which chooses by the working directory.
    pub(super) fn link_into(self, bin: &Path) -> Result<()> {
        match self {
            Self::Go => {
                let root = printed_path(&mut program("go", "env GOROOT"))?;
                symlink(root.join("bin/go"), bin.join("go"))?;
            }
            Self::Java => {
                let home = java_home()?;
                for name in ["java", "javac"] {
                    symlink(home.join("bin").join(name), bin.join(name))?;
                }
            }
            Self::Node => {
                let node = printed_path(&mut program("node", "--print process.execPath"))?;
                symlink(node, bin.join("node"))?;
            }
            Self::Python => {
                let ask = "import sys; print(sys.executable)";
                let python = printed_path(program("python3", "-c").arg(ask))?;
                symlink(python, bin.join("python3"))?;
            }
        }
        Ok(())
    }
}

fn printed_path(command: &mut Command) -> Result<PathBuf> {
    Ok(output_of(command)?.trim().into())
}

fn java_home() -> Result<PathBuf> {
    let output = program("java", "-XshowSettings:properties -version").output();
    let settings = String::from_utf8(output.context("cannot start `java`")?.stderr)?;
    let mut lines = settings.lines();
    let home = lines.find_map(|line| line.trim().strip_prefix("java.home = "));
    Ok(home.context("`java` does not say where it is")?.into())
}

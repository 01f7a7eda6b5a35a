//! The workspace, as cargo describes it, and functions that run programs.

use std::env;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Workspace {
    /// The folder with the workspace's `Cargo.toml`.
    pub(crate) root: PathBuf,
    pub(crate) target: PathBuf,
}

impl Workspace {
    /// Asks cargo for the workspace that contains the current folder.
    pub(crate) fn find() -> Result<Self> {
        let arguments = ["metadata", "--no-deps", "--format-version=1"];
        Self::parse(&output_of(cargo().args(arguments))?)
    }

    /// Reads a text file of the repository.
    pub(crate) fn read(&self, path: &str) -> Result<String> {
        fs::read_to_string(self.root.join(path)).with_context(|| format!("cannot read {path}"))
    }

    /// The paths of all files, relative to the root and sorted, except for build output and the folders of tools.
    pub(crate) fn files(&self) -> Result<Vec<String>> {
        let mut files = Vec::new();
        let mut folders = vec![PathBuf::new()];
        while let Some(folder) = folders.pop() {
            let entries = fs::read_dir(self.root.join(&folder));
            for entry in entries.with_context(|| format!("cannot read {}", folder.display()))? {
                let entry = entry?;
                let path = folder.join(entry.file_name());
                let kind = entry.file_type()?;
                if kind.is_file() {
                    files.push(path.display().to_string());
                } else if kind.is_dir() && holds_sources(&entry.file_name().to_string_lossy()) {
                    folders.push(path);
                }
            }
        }

        files.sort();
        Ok(files)
    }

    /// Reads the output of `cargo metadata`.
    pub(crate) fn parse(metadata: &str) -> Result<Self> {
        let json: Value = serde_json::from_str(metadata).context("cargo metadata is no JSON")?;
        let root = text(&json, "workspace_root")?;
        Ok(Self {
            target: PathBuf::from(text(&json, "target_directory")?),
            root: PathBuf::from(root),
        })
    }
}

fn holds_sources(folder: &str) -> bool {
    match folder {
        ".cargo" | ".ci" | ".github" => true,
        "target" | "node_modules" | "generated" => false,
        _ => !folder.starts_with('.'),
    }
}

/// A field of the output of `cargo metadata`.
pub(crate) fn text(json: &Value, field: &str) -> Result<String> {
    let text = json[field].as_str().map(str::to_string);
    text.with_context(|| format!("no `{field}` in metadata"))
}

/// A command for the cargo that started this program, or for the first one in `PATH`.
pub(crate) fn cargo() -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // `cargo run` has set these for this program. The build script of `ring` watches them, so all that depends on it
    // would be built again after a plain `cargo test`.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// Whether the program `name` is in `PATH`, or where Debian has programs for root.
pub(crate) fn is_installed(name: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    let mut dirs = env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    dirs.any(|dir| dir.join(name).is_file())
}

/// A command for the program `name`, with arguments that are separated by spaces.
pub(crate) fn program(name: impl AsRef<OsStr>, arguments: &str) -> Command {
    let mut command = Command::new(name);
    command.args(arguments.split(' '));
    command
}

/// What a program prints for `--version`.
pub(crate) fn version_of(name: impl AsRef<OsStr>) -> Result<String> {
    let says = output_of(&mut program(name, "--version"))?;
    Ok(says.trim().to_owned())
}

/// Removes a folder with its contents, if it exists.
pub(crate) fn remove_folder(folder: &Path) -> Result<()> {
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    Ok(())
}

/// Installs the Debian package `package`, unless the program `name` is there.
pub(crate) fn require(name: &str, package: &str) -> Result<()> {
    if !is_installed(name) {
        apt_install(&[package])?;
    }
    Ok(())
}

/// Runs a command and returns its output. If it fails, the error contains its messages.
pub(crate) fn output_of(command: &mut Command) -> Result<String> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let shown = Vec::from_iter(words.map(OsStr::to_string_lossy)).join(" ");
    let output = command.stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("cannot start `{shown}`"))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let printed = String::from_utf8_lossy(&output.stdout);
        bail!("`{shown}` failed ({})\n{printed}{errors}", output.status);
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a command that takes long, and lets the user see its output.
pub(crate) fn run_visibly(command: &mut Command) -> Result<()> {
    output_of(command.stdout(Stdio::inherit()).stderr(Stdio::inherit())).map(drop)
}

/// Installs Debian packages, as root or with sudo.
pub(crate) fn apt_install(packages: &[&str]) -> Result<()> {
    let names = packages.join(" ");
    ensure!(
        is_installed("apt-get"),
        "missing: {names}; there is no apt-get here, install them by hand"
    );

    println!("installing {names}");
    let apt = |args: &[&str]| {
        let apt = ["env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-qq"];
        run_as_root(&[&apt, args].concat())
    };
    apt(&["update"])?;
    apt(&[&["install", "-y", "--no-install-recommends"], packages].concat())
}

/// Runs a command line as root, with sudo if that needs no password.
pub(crate) fn run_as_root(words: &[&str]) -> Result<()> {
    let prefix: &[&str] = if is_root()? {
        &[]
    } else {
        let by_sudo = output_of(Command::new("sudo").args(["-n", "true"]));
        by_sudo.with_context(|| format!("only root can run `{}`", words.join(" ")))?;
        &["sudo", "-n"]
    };
    let line = [prefix, words].concat();
    output_of(Command::new(line[0]).args(&line[1..])).map(drop)
}

pub(crate) fn is_root() -> Result<bool> {
    Ok(output_of(Command::new("id").arg("-u"))?.trim() == "0")
}

#[cfg(test)]
mod tests {
    use super::Workspace;

    #[test]
    fn metadata_names_the_root_and_the_target_folder() {
        let workspace =
            Workspace::parse(r#"{"workspace_root": "/r", "target_directory": "/t"}"#).unwrap();
        assert_eq!(workspace.root.to_str(), Some("/r"));
        assert_eq!(workspace.target.to_str(), Some("/t"));
    }
}

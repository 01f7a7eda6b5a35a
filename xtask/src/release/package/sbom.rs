//! Writes a software bill of materials (SBOM) for each artifact, with Syft.
//!
//! Shape: a build records an inventory, which is a folder with the part of `Cargo.lock` that is in the programs. The whole
//! file would also list the crates of the tests and benchmarks. Syft reads the inventories later, so the machines that
//! compile do not need it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::{Linked, Target, VERSION};
use crate::install::setup::start_afresh;
use crate::install::tool::Tool;
use crate::workspace::{Workspace, is_installed, output_of, program};

const SYFT: Tool = Tool {
    name: "syft",
    version: "1.44.0",
};

/// Only a build script uses this crate, but the programs contain its C sources.
const LUA: &str = "lua-src";

/// The Debian packages whose libraries are copied into the static programs.
const STATIC_LIBRARIES: [&str; 3] = ["libc6-dev", "libssl-dev", "zlib1g-dev"];

/// The endings of the files that must have an SBOM.
const ARTIFACTS: [&str; 3] = [".tar.gz", ".deb", ".whl"];

fn inventory(workspace: &Workspace, artifact: &Path) -> Result<PathBuf> {
    let name = artifact.file_name().context("an artifact has no name")?;
    Ok(workspace.target.join("inventories").join(name))
}

/// Starts the inventory of `artifact` with its crates.
pub(crate) fn record_crates(workspace: &Workspace, artifact: &Path, linked: &Linked) -> Result<()> {
    let folder = inventory(workspace, artifact)?;
    start_afresh(&folder)?;

    let lock_file = keep_crates(&workspace.read("Cargo.lock")?, &linked.crates(workspace)?);
    Ok(fs::write(folder.join("Cargo.lock"), lock_file)?)
}

/// Removes the entries of all other crates from a lock file.
fn keep_crates(lock_file: &str, crates: &BTreeSet<String>) -> String {
    let is_kept = |entry: &&str| {
        let field = |prefix| {
            let value = entry.lines().find_map(|line| line.strip_prefix(prefix))?;
            value.strip_suffix('"')
        };
        match (field("name = \""), field("version = \"")) {
            (Some(name), Some(version)) => {
                name == LUA || crates.contains(&format!("{name} v{version}"))
            }
            // The header of the file.
            _ => true,
        }
    };
    Vec::from_iter(lock_file.split("\n\n").filter(is_kept)).join("\n\n")
}

/// Adds the system's libraries to the inventory of static programs, which the system's security updates do not reach.
pub(super) fn record_static_libraries(
    workspace: &Workspace,
    artifact: &Path,
    target: Target,
) -> Result<()> {
    if !is_installed("dpkg-query") {
        println!("this is not Debian, so the SBOM will lack the C library, OpenSSL and zlib");
        return Ok(());
    }
    let packages = STATIC_LIBRARIES.map(|name| format!("{name}:{}", target.architecture()));
    let status = output_of(program("dpkg-query", "--status").args(packages))?;

    // Syft looks for these files where an installed system has them.
    let folder = inventory(workspace, artifact)?;
    fs::create_dir_all(folder.join("var/lib/dpkg"))?;
    fs::write(folder.join("var/lib/dpkg/status"), status)?;
    fs::create_dir_all(folder.join("etc"))?;
    fs::copy("/etc/os-release", folder.join("etc/os-release"))?;
    Ok(())
}

/// Writes `NAME.cdx.json` beside each artifact in `folder`, in the format CycloneDX.
pub(crate) fn write_all(workspace: &Workspace, folder: &Path) -> Result<()> {
    let syft = SYFT.find(workspace)?;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if !ARTIFACTS.iter().any(|ending| name.ends_with(ending)) {
            continue;
        }

        let mut scan = program(&syft, "scan --output cyclonedx-json --from dir");
        scan.arg(inventory(workspace, &entry.path())?);
        scan.args(["--source-name", &name, "--source-version", VERSION]);
        scan.env("SYFT_CHECK_FOR_APP_UPDATE", "false");
        // The inventory's own files are no part of the artifact.
        scan.env("SYFT_FILE_METADATA_SELECTION", "none");
        let sbom = output_of(&mut scan).with_context(|| format!("no SBOM for {name}"))?;
        fs::write(folder.join(format!("{name}.cdx.json")), sbom)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inventory_has_only_the_linked_versions_and_lua() {
        let entry =
            |name, version| format!("\n\n[[package]]\nname = \"{name}\"\nversion = \"{version}\"");
        let (old, new) = (entry("rand", "0.8.5"), entry("rand", "0.9.2"));
        let (unused, lua) = (entry("plotters", "0.3.7"), entry(LUA, "551.0.2"));
        let lock_file = format!("version = 4{lua}{unused}{old}{new}\n");

        let kept = keep_crates(&lock_file, &BTreeSet::from(["rand v0.9.2".to_owned()]));
        assert_eq!(kept, format!("version = 4{lua}{new}\n"));
    }
}

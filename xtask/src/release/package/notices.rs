//! Collects the licences of the crates in the programs. Most of them require that every copy carries their notice.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::Value;

use super::{Linked, Target};
use crate::docs::PACKAGED_FOLDER;
use crate::workspace::{Workspace, text};

/// The name of the file with the notices.
pub(super) const NAME: &str = "third-party-notices";

/// The name of a file with a notice starts with one of these.
const PREFIXES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];

/// Writes the notices of the packages for `target` among the generated files, and returns the path.
pub(super) fn write(workspace: &Workspace, target: Target) -> Result<PathBuf> {
    let notices = collect(workspace, &Linked::in_packages(target))?;

    let folder = workspace.root.join(PACKAGED_FOLDER);
    fs::create_dir_all(&folder)?;
    let path = folder.join(NAME);
    fs::write(&path, notices)?;
    Ok(path)
}

/// The notices of the third-party crates in some programs.
pub(crate) fn collect(workspace: &Workspace, linked: &Linked) -> Result<String> {
    let crates = linked.crates(workspace)?;
    let metadata = linked.ask(workspace, "metadata --format-version=1 --filter-platform")?;
    let metadata: Value = serde_json::from_str(&metadata)?;

    let mut notices =
        String::from("The programs contain these crates. The texts of their licences follow.\n\n");
    let mut crates_by_text: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for package in metadata["packages"]
        .as_array()
        .context("no packages in metadata")?
    {
        let name = format!("{} v{}", text(package, "name")?, text(package, "version")?);
        let is_ours = package["source"].is_null();
        if is_ours || !crates.contains(&name) {
            continue;
        }
        notices += &format!("{name}: {}\n", text(package, "license")?);

        let folder = PathBuf::from(text(package, "manifest_path")?).with_file_name("");
        for file in licence_files(&folder)? {
            let licence = String::from_utf8_lossy(&fs::read(file)?).trim().to_owned();
            crates_by_text
                .entry(licence)
                .or_default()
                .insert(name.clone());
        }
    }
    for (licence, crates) in crates_by_text {
        notices += &format!(
            "\n======== {}\n\n{licence}\n",
            Vec::from_iter(crates).join(", ")
        );
    }
    Ok(notices)
}

/// The notices in `folder` and below it, where crates keep the C libraries that they compile.
fn licence_files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if entry.file_type()?.is_dir() {
            files.extend(licence_files(&entry.path())?);
        } else if PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            files.push(entry.path());
        }
    }
    Ok(files)
}

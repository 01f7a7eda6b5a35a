//! `cargo x release`: the steps of a release that build nothing. `docs/internals/releasing.md` describes the whole procedure.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Subcommand;

use crate::release::package::{VERSION, artifacts, sbom};
use crate::workspace::{Workspace, output_of};

#[derive(Debug, Subcommand)]
pub(crate) enum Step {
    /// Check that all files name the version of the workspace.
    Check {
        /// The tag of a real release, such as v0.1.0. It must match, and the changelog must have a date.
        #[arg(long)]
        tag: Option<String>,
    },
    /// Write SBOMs and checksums for the files in target/release-artifacts, and target/release-notes.md from the changelog.
    Describe {
        /// The platform of these files, such as linux-x86_64. Each platform has its own file of checksums.
        platform: String,
    },
}

/// The name of a file of checksums, or its beginning.
pub(crate) const CHECKSUMS: &str = "SHA256SUMS";

/// The files that repeat the version, each with the text that precedes it on its line.
const VERSIONED: [(&str, &str); 5] = [
    ("CHANGELOG.md", "## "),
    ("CITATION.cff", "version: "),
    ("server/packaging/debian/changelog", "dovetail ("),
    ("server/packaging/helm/dovetail/Chart.yaml", "version: "),
    (
        "server/packaging/helm/dovetail/Chart.yaml",
        "appVersion: \"",
    ),
];

pub(crate) fn run(workspace: &Workspace, step: Step) -> Result<()> {
    match step {
        Step::Check { tag } => check(workspace, tag.as_deref()),
        Step::Describe { platform } => describe(workspace, &platform),
    }
}

fn check(workspace: &Workspace, tag: Option<&str>) -> Result<()> {
    let mut faults = Vec::new();
    for (path, prefix) in VERSIONED {
        let text = workspace.read(path)?;
        let found = version_after(&text, prefix).unwrap_or("no version");
        if found != VERSION {
            faults.push(format!("{path} has {found} after `{prefix}`"));
        }
    }
    if let Some(tag) = tag {
        faults.extend(faults_of_tag(tag, &workspace.read("CHANGELOG.md")?));
    }

    ensure!(
        faults.is_empty(),
        "the workspace has version {VERSION}, but:\n{}",
        faults.join("\n")
    );
    println!("all files name version {VERSION}");
    Ok(())
}

/// The version in the first line that begins with `prefix`.
fn version_after<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    let rest = text.lines().find_map(|line| line.strip_prefix(prefix))?;
    rest.split([' ', ')', '"']).next()
}

/// The reasons why this commit must not be released under `tag`.
fn faults_of_tag(tag: &str, changelog: &str) -> Vec<String> {
    let mut faults = Vec::new();
    if tag.strip_prefix('v') != Some(VERSION) {
        faults.push(format!("the tag is {tag}"));
    }
    if newest_section(changelog).is_none_or(|(heading, _)| heading.contains("unreleased")) {
        faults.push("CHANGELOG.md calls it unreleased".to_owned());
    }
    faults
}

/// The heading and the text of the first version in the changelog.
fn newest_section(changelog: &str) -> Option<(&str, &str)> {
    changelog.split("\n## ").nth(1)?.split_once('\n')
}

fn describe(workspace: &Workspace, platform: &str) -> Result<()> {
    let changelog = workspace.read("CHANGELOG.md")?;
    let (_, notes) = newest_section(&changelog).context("CHANGELOG.md has no version")?;
    fs::write(
        workspace.target.join("release-notes.md"),
        notes.trim_start(),
    )?;

    let folder = artifacts(workspace)?;
    sbom::write_all(workspace, &folder)?;
    write_checksums(&folder, &format!("{CHECKSUMS}-{platform}"))
}

/// Writes the file `name`, with the checksums of the other files that are directly in `folder`.
pub(crate) fn write_checksums(folder: &Path, name: &str) -> Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_file() && entry.file_name() != name {
            names.push(entry.file_name());
        }
    }
    ensure!(!names.is_empty(), "{} has no files", folder.display());
    names.sort();

    let checksums = output_of(Command::new("sha256sum").args(names).current_dir(folder))?;
    Ok(fs::write(folder.join(name), checksums)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_files_name_the_version_of_the_workspace() {
        check(&Workspace::find().unwrap(), None).unwrap();
    }

    #[test]
    fn only_the_newest_version_of_a_file_counts() {
        let changelog = "dovetail (0.2.0) unstable\n\ndovetail (0.1.0) unstable\n";
        assert_eq!(version_after(changelog, "dovetail ("), Some("0.2.0"));
        assert_eq!(version_after("cff-version: 1.2.0\n", "version: "), None);
    }

    #[test]
    fn a_tag_needs_the_same_version_and_a_dated_changelog() {
        let tag = format!("v{VERSION}");
        let dated = "# Changelog\n\n## 1 (2027-01-31)\n\n## 0 (unreleased)\n";
        assert_eq!(faults_of_tag(&tag, dated), [""; 0]);
        assert_eq!(faults_of_tag("v0.0.0", dated), ["the tag is v0.0.0"]);

        let undated = "# Changelog\n\n## 1 (unreleased)\n";
        assert_eq!(
            faults_of_tag(&tag, undated),
            ["CHANGELOG.md calls it unreleased"]
        );
    }
}

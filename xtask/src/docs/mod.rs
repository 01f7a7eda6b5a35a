//! `cargo x docs`: writes the files that are generated from the engine's tables and from `findings/`, or compares them.
//!
//! Shape: the example `render` of this package links the engine and prints one text. It is a
//! separate program, so that `cargo x` does not have to wait until the engine is compiled.

mod findings;

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::workspace::{Workspace, cargo, output_of};

/// A generated file, and the name of its text in the example `render`.
const GENERATED: &[(&str, &str)] = &[
    ("dovetail.conf", "default-conf"),
    ("docs/reference/config.md", "config"),
    ("docs/reference/commands.md", "commands"),
    ("docs/reference/log-events.md", "log-events"),
    ("docs/reference/alerts.md", "alerts"),
];

/// The folder of the manual pages, the completions for shells and the notices. Only packages need them, so git ignores it.
pub(crate) const PACKAGED_FOLDER: &str = "server/packaging/generated";

/// The files in `PACKAGED_FOLDER`, each with the name of its text in the example `render`.
const PACKAGED: &[(&str, &str)] = &[
    ("dovetail-server.1", "server-manual"),
    ("dovetail-server.bash", "server-bash"),
    ("dovetail-server.fish", "server-fish"),
    ("_dovetail-server", "server-zsh"),
    ("dovetail-check.1", "check-manual"),
    ("dovetail-check.bash", "check-bash"),
    ("dovetail-check.fish", "check-fish"),
    ("_dovetail-check", "check-zsh"),
];

/// Writes every generated file that is not up to date.
pub(crate) fn write(workspace: &Workspace) -> Result<()> {
    for (path, text) in generate(workspace)? {
        let file = workspace.root.join(path);
        if fs::read_to_string(&file).is_ok_and(|old| old == text) {
            println!("{path} is up to date");
            continue;
        }
        if let Some(folder) = file.parent() {
            fs::create_dir_all(folder)?;
        }
        fs::write(&file, text).with_context(|| format!("cannot write {path}"))?;
        println!("{path} written");
    }
    write_packaged(workspace)
}

/// Writes the generated files that only packages need.
pub(crate) fn write_packaged(workspace: &Workspace) -> Result<()> {
    build(workspace)?;
    let folder = workspace.root.join(PACKAGED_FOLDER);
    fs::create_dir_all(&folder)?;
    for (file, name) in PACKAGED {
        let written = fs::write(folder.join(file), text(workspace, name)?);
        written.with_context(|| format!("cannot write {PACKAGED_FOLDER}/{file}"))?;
    }
    Ok(())
}

/// Compares every generated file in git with the text that would be written now, and checks that the files for
/// packages can be generated.
pub(crate) fn compare(workspace: &Workspace) -> Result<()> {
    let generated = generate(workspace)?;
    let mut stale = Vec::new();
    for (path, text) in &generated {
        match fs::read_to_string(workspace.root.join(path)) {
            Ok(old) if old == *text => {}
            Ok(old) => stale.push(format!("{path}: {}", first_difference(&old, text))),
            Err(error) => stale.push(format!("{path}: {error}")),
        }
    }

    for (file, name) in PACKAGED {
        let text = text(workspace, name)?;
        ensure!(
            text.contains("dovetail-"),
            "{file} does not name its program"
        );
    }

    if !stale.is_empty() {
        bail!("not up to date, run `cargo x docs`:\n{}", stale.join("\n"));
    }
    println!("{} generated files are up to date", generated.len());
    Ok(())
}

/// The path of each generated file in git, and the text that it should have.
fn generate(workspace: &Workspace) -> Result<Vec<(&'static str, String)>> {
    build(workspace)?;
    let mut files = vec![(findings::INDEX, findings::index(workspace)?)];
    for (path, name) in GENERATED {
        files.push((path, text(workspace, name)?));
    }
    Ok(files)
}

/// Generates the text `name` from the engine's tables.
pub(crate) fn render(workspace: &Workspace, name: &str) -> Result<String> {
    build(workspace)?;
    text(workspace, name)
}

fn build(workspace: &Workspace) -> Result<()> {
    // Build the whole workspace: cargo then chooses the same features as for the tests and does not
    // build the engine twice.
    let options = "build --quiet --workspace --exclude dovetail-log --exclude dovetail-jetstream --example render";
    output_of(
        cargo()
            .args(options.split(' '))
            .current_dir(&workspace.root),
    )
    .map(drop)
}

fn text(workspace: &Workspace, name: &str) -> Result<String> {
    output_of(Command::new(workspace.target.join("debug/examples/render")).arg(name))
}

/// Describes the first difference between two texts.
fn first_difference(old: &str, new: &str) -> String {
    let mut lines = old.lines().zip(new.lines()).enumerate();
    match lines.find(|(_, (old, new))| old != new) {
        Some((index, (old, new))) => format!("line {}: `{old}` should be `{new}`", index + 1),
        None => {
            let old = old.lines().count();
            let new = new.lines().count();
            format!("{old} lines instead of {new}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::first_difference;

    #[test]
    fn a_difference_is_told_by_its_line_or_by_the_length() {
        assert_eq!(
            first_difference("a\nb\n", "a\nc\n"),
            "line 2: `b` should be `c`"
        );
        assert_eq!(first_difference("a\n", "a\nb\n"), "1 lines instead of 2");
    }
}

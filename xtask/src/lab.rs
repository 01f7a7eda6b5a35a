//! `cargo x lab`: copies `benches/plugins` to a folder of the user, as a crate that reuses what this checkout has built.
//!
//! Cargo reuses a library only if it has the same path relative to the root of its workspace. With ordinary path dependencies,
//! the new crate would therefore compile all of Dovetail again. So it gets a hidden workspace that mirrors ours: links to our
//! folders, including `target`, and our manifest with the new crate in place of `benches/plugins`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::workspace::{Workspace, remove_folder};

/// The folder of the hidden workspace, inside the new crate.
const MIRROR: &str = ".dovetail";

/// The folders with packages, or with files that packages include.
const LINKED_FOLDERS: [&str; 7] = [
    "backends", "benches", "docs", "engine", "server", "tests", "xtask",
];

const MANIFEST: &str = r#"[package]
name = "dovetail-plugins"
version = "0.1.0"
edition = "2024"
# Links to a Dovetail checkout. After you move or update the checkout, run `cargo x lab` in it again, with this folder.
workspace = ".dovetail"

[dependencies]
dovetail-bench.workspace = true
rustix.workspace = true

[dev-dependencies]
dovetail-conformance.workspace = true

# Dovetail's own lints do not apply to this crate.
[lints]
"#;

/// Creates the crate, or links an existing one to this checkout, and says what to do next.
pub(crate) fn run(workspace: &Workspace, folder: &Path) -> Result<()> {
    let shown = folder.display();
    if is_lab(folder) {
        link(workspace, folder).with_context(|| format!("linking the crate in {shown}"))?;
        println!("{shown} now uses this checkout. Its sources are unchanged.");
        return Ok(());
    }

    create(workspace, folder).with_context(|| format!("making a crate in {shown}"))?;
    println!(
        "{shown}/src has an example for each seam. For a first answer:\n\n    cd {shown}\n    \
         cargo run --release -- miss-ratio policy=lru,two-choices trace=web12"
    );
    Ok(())
}

/// Whether `folder` has a crate that this command has created.
fn is_lab(folder: &Path) -> bool {
    let manifest = fs::read_to_string(folder.join("Cargo.toml"));
    manifest.is_ok_and(|manifest| manifest.contains(&format!("workspace = \"{MIRROR}\"")))
}

/// Creates the crate in `folder`, which must not exist.
fn create(workspace: &Workspace, folder: &Path) -> Result<()> {
    ensure!(!folder.exists(), "it exists already: name a new folder");

    fs::create_dir_all(folder.join("src"))?;
    for entry in fs::read_dir(workspace.root.join("benches/plugins/src"))? {
        let entry = entry?;
        fs::copy(entry.path(), folder.join("src").join(entry.file_name()))?;
    }
    fs::write(folder.join("Cargo.toml"), MANIFEST)?;
    fs::write(folder.join(".gitignore"), format!("/{MIRROR}\n"))?;

    link(workspace, folder)
}

/// Gives the crate in `folder` the sources, compiler, crate versions and settings of this checkout.
fn link(workspace: &Workspace, folder: &Path) -> Result<()> {
    let root = &workspace.root;
    let mirror = folder.join(MIRROR);
    remove_folder(&mirror)?;
    fs::create_dir(&mirror)?;
    for name in LINKED_FOLDERS {
        symlink(root.join(name), mirror.join(name))?;
    }
    fs::create_dir_all(&workspace.target)?;
    symlink(&workspace.target, mirror.join("target"))?;

    let manifest = workspace.read("Cargo.toml")?;
    let manifest = manifest.replace("\"benches/plugins\"", "\"..\"");
    fs::write(mirror.join("Cargo.toml"), manifest)?;
    fs::copy(root.join("Cargo.lock"), mirror.join("Cargo.lock"))?;

    // Cargo and rustup look for these files from the current folder, not from the workspace.
    fs::create_dir_all(folder.join(".cargo"))?;
    for name in ["rust-toolchain.toml", ".cargo/config.toml"] {
        fs::copy(root.join(name), folder.join(name))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::{cargo, output_of};

    #[test]
    fn a_new_crate_reuses_what_the_checkout_has_built() {
        let workspace = Workspace::find().unwrap();
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("lab");
        run(&workspace, &folder).unwrap();

        // The name of the file has Cargo's hash of the package, its features and its dependencies.
        let build_in = |folder: &Path| {
            let arguments = "build --package dovetail-test-depth --message-format json";
            let output = output_of(cargo().args(arguments.split(' ')).current_dir(folder));
            let output = output.unwrap();
            let artifact = output.lines().next().unwrap();
            serde_json::from_str::<serde_json::Value>(artifact).unwrap()
        };
        build_in(&workspace.root);
        let in_lab = build_in(&folder);
        let tree = output_of(cargo().args(["tree", "--depth=1"]).current_dir(&folder));

        assert_eq!(in_lab["fresh"], true, "{in_lab}");
        let tree = tree.unwrap();
        assert!(tree.contains("dovetail-bench") && tree.contains("dovetail-conformance"));
    }

    #[test]
    fn an_existing_folder_keeps_its_sources() {
        let workspace = Workspace::find().unwrap();
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("lab");
        let policy = folder.join("src/policy.rs");
        run(&workspace, &folder).unwrap();
        fs::write(&policy, "edited").unwrap();

        fs::remove_dir_all(folder.join(MIRROR)).unwrap();
        run(&workspace, &folder).unwrap();
        let is_linked = folder.join(MIRROR).join("engine/Cargo.toml").exists();
        fs::write(folder.join("Cargo.toml"), "[package]").unwrap();
        let refusal = format!("{:#}", run(&workspace, &folder).unwrap_err());
        let source = fs::read_to_string(&policy).unwrap();

        assert!(is_linked);
        assert!(refusal.contains("exists already"), "{refusal}");
        assert_eq!(source, "edited");
    }
}

//! Packages the crates for the Rust registry, and proves that a user can build them.
//!
//! Shape: cargo would verify each crate in a build of its own, with default features only. Instead, all crates are
//! unpacked into one new workspace outside the repository, where neither our profiles nor `.cargo/config.toml` apply. One
//! build compiles them with the features of the packages and the simulator, together with the example in their README.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, process};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{FEATURES, VERSION, artifacts};
use crate::setup::start_afresh;
use crate::workspace::{
    Workspace, cargo, output_of, program, remove_folder, run_visibly, text, version_of,
};

/// The size of the largest crate that the registry accepts.
const BYTES_MAX: u64 = 10 << 20;

/// The files that every crate must have.
const REQUIRED: [&str; 3] = ["README.md", "LICENSE-MIT", "LICENSE-APACHE"];

/// A crate in the folder of the artifacts.
#[derive(Debug)]
pub(super) struct Packaged {
    name: String,
    file: PathBuf,
}

/// The names of the crates that are meant for the registry.
pub(crate) fn publishable(workspace: &Workspace) -> Result<Vec<String>> {
    let mut ask = cargo();
    ask.args(["metadata", "--no-deps", "--format-version=1"]);
    let metadata: Value = serde_json::from_str(&output_of(ask.current_dir(&workspace.root))?)?;

    let mut names = Vec::new();
    for package in metadata["packages"]
        .as_array()
        .context("no packages in metadata")?
    {
        if package["publish"].is_null() {
            let name = text(package, "name")?;
            ensure!(
                package["description"].is_string(),
                "{name} has no description"
            );
            ensure!(package["license"].is_string(), "{name} has no license");
            ensure!(
                package["version"] == VERSION,
                "{name} does not have version {VERSION}"
            );
            names.push(name);
        }
    }
    Ok(names)
}

/// Packages the crates into the folder `crates` of the artifacts.
pub(super) fn build(workspace: &Workspace) -> Result<Vec<Packaged>> {
    let names = publishable(workspace)?;

    // This cannot work offline: a packaged crate has no `[patch]`, so it needs crates that our own build never downloads.
    let mut package = cargo();
    package.args(["package", "--locked", "--no-verify", "--allow-dirty"]);
    package.args(names.iter().map(|name| format!("--package={name}")));
    output_of(package.current_dir(&workspace.root))?;

    let folder = artifacts(workspace)?.join("crates");
    start_afresh(&folder)?;
    let mut packaged = Vec::new();
    for name in names {
        let file_name = format!("{name}-{VERSION}.crate");
        let file = folder.join(&file_name);
        let bytes = fs::copy(workspace.target.join("package").join(file_name), &file)?;
        ensure!(
            bytes <= BYTES_MAX,
            "{name} has {bytes} bytes, and the registry accepts {BYTES_MAX}"
        );

        let listed = output_of(program("tar", "--list --file").arg(&file))?;
        for required in REQUIRED {
            let path = format!("{name}-{VERSION}/{required}");
            ensure!(
                listed.lines().any(|line| line == path),
                "{name} has no {required}: see \"Add a package\" in docs/contributing/recipes.md"
            );
        }
        packaged.push(Packaged { name, file });
    }
    println!("{} has {} crates", folder.display(), packaged.len());
    Ok(packaged)
}

/// Builds the packaged crates, and runs the example and the server. After a failure, their folder remains.
pub(super) fn check(workspace: &Workspace, packaged: &[Packaged]) -> Result<()> {
    crate::kafka::require_libraries()?;
    let folder = env::temp_dir().join(format!("dovetail-crates-{}", process::id()));
    start_afresh(&folder)?;
    create_workspace(&folder, packaged)?;
    for name in ["Cargo.lock", "rust-toolchain.toml"] {
        fs::copy(workspace.root.join(name), folder.join(name))?;
    }

    let target = workspace.target.join("x/crates");
    let mut build = cargo();
    remove_our_settings(workspace, &mut build)?;
    build.args(["build", "--workspace", "--features", FEATURES]);
    build.args(["--features", "dovetail-db/simulator-redis"]);
    // These two only save time.
    build
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .env("CARGO_INCREMENTAL", "0");
    run_visibly(build.arg("--target-dir").arg(&target).current_dir(&folder))?;

    output_of(&mut Command::new(target.join("debug/readme-example")))?;
    let server = version_of(target.join("debug/dovetail-server"))?;
    println!("the packaged crates build, and run the example and {server}");
    remove_folder(&folder)
}

/// Unpacks the crates in `folder`, as members of a workspace whose own program is the example in the README.
fn create_workspace(folder: &Path, packaged: &[Packaged]) -> Result<()> {
    let mut manifest = format!(
        "[package]\nname = \"readme-example\"\nedition = \"2024\"\n\n\
         [dependencies]\ndovetail-db = \"{VERSION}\"\n\n\
         [workspace]\nmembers = [\"dovetail-*\"]\n\n[patch.crates-io]\n"
    );
    for Packaged { name, file } in packaged {
        // All files in a crate have the same old date. With it, cargo would reuse what it has built from earlier sources.
        let mut tar = program("tar", "--extract --touch --file");
        output_of(tar.arg(file).current_dir(folder))?;
        manifest += &format!("{name}.path = \"{name}-{VERSION}\"\n");
    }
    fs::write(folder.join("Cargo.toml"), manifest)?;

    let readme = fs::read_to_string(folder.join(format!("dovetail-db-{VERSION}/README.md")))?;
    let example = readme
        .split("```")
        .find_map(|block| block.strip_prefix("rust\n"));
    fs::create_dir(folder.join("src"))?;
    Ok(fs::write(
        folder.join("src/main.rs"),
        example.context("the README has no example")?,
    )?)
}

/// Removes the variables of `.cargo/config.toml`, which this program has inherited from `cargo x`.
fn remove_our_settings(workspace: &Workspace, command: &mut Command) -> Result<()> {
    let settings = workspace.read(".cargo/config.toml")?;
    let variables = settings.lines().skip_while(|line| *line != "[env]");
    for (name, _) in variables.filter_map(|line| line.split_once(" = ")) {
        command.env_remove(name);
    }
    Ok(())
}

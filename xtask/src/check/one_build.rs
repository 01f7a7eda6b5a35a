//! `cargo x one-build`: checks that the server, the tests and the benchmarks compile each library once (decision 0064).

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};

use crate::workspace::{Workspace, cargo, output_of};

/// What `cargo build` and `cargo run` compile, as arguments of `cargo tree`.
const SERVER: &str = "--edges normal,build";

/// All that the packages and the wheel can contain.
const SHIPPED: &str =
    "--edges normal,build --all-features --package dovetail-server --package dovetail-simulator";

/// The builds that must reuse the libraries of the server. A crate from `cargo x lab` is a copy of `dovetail-plugins`.
const OTHER_BUILDS: [&str; 6] = [
    "--edges normal,build,dev",
    "--edges normal,build --package dovetail-server",
    "--edges normal,build --package dovetail-bench",
    "--edges normal,build --package dovetail-simulator",
    "--edges normal,build --package dovetail-plugins",
    "--edges normal,build,dev --package dovetail-plugins",
];

/// Compares the dependency graphs of all builds.
pub(crate) fn check(workspace: &Workspace) -> Result<()> {
    let tree = |selection: &str| {
        let mut command = cargo();
        command.args(["tree", "--locked", "--color=never", "--prefix=none"]);
        command.args(["--no-dedupe", "--format={p}|{f}"]);
        output_of(
            command
                .args(selection.split(' '))
                .current_dir(&workspace.root),
        )
    };

    let of_tests = format!("({}/", workspace.root.join("tests").display());
    if let Some(line) = tree(SHIPPED)?.lines().find(|line| line.contains(&of_tests)) {
        bail!("a shipped program depends on a package in tests/: {line}");
    }

    let server = tree(SERVER)?;
    let mut differences = String::new();
    for selection in OTHER_BUILDS {
        for library in compiled_again(&server, &tree(selection)?) {
            differences += &format!("\n  cargo tree {selection}: {library}");
        }
    }
    ensure!(
        differences.is_empty(),
        "these libraries have other features than in `cargo build`, so cargo compiles them and all their dependents again \
         (`--edges features --invert NAME` shows why):{differences}"
    );

    println!(
        "{} builds reuse the libraries of the server",
        OTHER_BUILDS.len()
    );
    Ok(())
}

/// The lines of the tree `server` whose package is also in the tree `other`, but never with the same features.
///
/// A line is `package|features`. A package can have two lines: one for build scripts and one for programs.
fn compiled_again<'a>(server: &'a str, other: &str) -> BTreeSet<&'a str> {
    let other_lines: BTreeSet<&str> = other.lines().collect();
    let other_packages: BTreeSet<&str> = other.lines().filter_map(package_of).collect();

    let mut differing = BTreeSet::new();
    for line in server.lines() {
        let is_shared = package_of(line).is_some_and(|package| other_packages.contains(package));
        if is_shared && !other_lines.contains(line) {
            differing.insert(line);
        }
    }
    differing
}

fn package_of(line: &str) -> Option<&str> {
    line.split_once('|').map(|(package, _features)| package)
}

#[cfg(test)]
mod tests {
    use super::compiled_again;

    #[test]
    fn a_library_is_compiled_again_if_it_gains_or_loses_a_feature() {
        let server = "a v1|std\nb v1|std\nc v1|std\nd v1|\ne v1|std\n";
        let other = "a v1|\na v1|std\nb v1|derive,std\nc v1|\ne v2|\nf v1|std\n";
        let found = Vec::from_iter(compiled_again(server, other));
        assert_eq!(found, ["b v1|std", "c v1|std"]);
    }
}

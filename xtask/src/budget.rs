//! `cargo x budget`: keeps the build from getting slower unnoticed (decision 0064).
//!
//! Build times differ too much between machines to check them. So this checks their two causes: libraries that are compiled
//! twice, and the amount of machine code.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};

use crate::workspace::{Workspace, cargo, output_of, program};

/// The most machine code that the server may have on x86-64, in bytes of `.text`, for each profile.
///
/// If a change needs more, first look for copies of generic code: `nm -C -S --size-sort` lists the functions.
const TEXT_BYTES_MAX: [(&str, u64); 2] = [("ci", 13_200_000), ("release", 12_100_000)];

/// What `cargo build` and `cargo run` compile, as arguments of `cargo tree`.
const SERVER: &str = "--edges normal,build";

/// The builds that must reuse the libraries of the server. A crate from `cargo x lab` is a copy of `dovetail-plugins`.
const OTHER_BUILDS: [&str; 6] = [
    "--edges normal,build,dev",
    "--edges normal,build --package dovetail-server",
    "--edges normal,build --package dovetail-bench",
    "--edges normal,build --package dovetail-simulator",
    "--edges normal,build --package dovetail-plugins",
    "--edges normal,build,dev --package dovetail-plugins",
];

/// Checks the dependency graphs, and the server that was built with `profile`.
pub(crate) fn check(workspace: &Workspace, profile: &str) -> Result<()> {
    check_graphs(workspace)?;
    check_text(workspace, profile)
}

fn check_graphs(workspace: &Workspace) -> Result<()> {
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

fn check_text(workspace: &Workspace, profile: &str) -> Result<()> {
    let Some((_, bytes_max)) = TEXT_BYTES_MAX.iter().find(|(name, _)| *name == profile) else {
        bail!("only the profiles `ci` and `release` have a budget");
    };
    if !cfg!(all(target_arch = "x86_64", target_os = "linux")) {
        println!("skipped: the budget for machine code applies only to Linux on x86-64");
        return Ok(());
    }

    let server = workspace.target.join(profile).join("dovetail-server");
    ensure!(server.exists(), "build {} first", server.display());
    let sections = output_of(program("size", "-A -d").arg(&server))?;
    let bytes = text_bytes(&sections).context("`size` lists no section .text")?;

    let summary = format!("the `{profile}` server has {bytes} bytes of machine code");
    ensure!(
        bytes <= *bytes_max,
        "{summary}, but its budget is {bytes_max}: see xtask/src/budget.rs"
    );
    println!("{summary}, and a budget of {bytes_max}");
    Ok(())
}

/// The size of `.text` in the output of `size -A`.
fn text_bytes(sections: &str) -> Option<u64> {
    let row = sections
        .lines()
        .find_map(|row| row.strip_prefix(".text "))?;
    row.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::{compiled_again, text_bytes};

    #[test]
    fn a_library_is_compiled_again_if_it_gains_or_loses_a_feature() {
        let server = "a v1|std\nb v1|std\nc v1|std\nd v1|\ne v1|std\n";
        let other = "a v1|\na v1|std\nb v1|derive,std\nc v1|\ne v2|\nf v1|std\n";
        let found = Vec::from_iter(compiled_again(server, other));
        assert_eq!(found, ["b v1|std", "c v1|std"]);
    }

    #[test]
    fn the_size_of_text_is_read_from_its_row() {
        let sections = "section   size   addr\n.rodata   20   100\n.text   1500   120\n";
        assert_eq!(text_bytes(sections), Some(1500));
    }
}

//! `cargo x audit`: checks the dependencies and the workflows with other people's linters.

use std::fs;

use anyhow::Result;
use clap::Subcommand;

use crate::check::lint::SHELLCHECK;
use crate::install::tool::Tool;
use crate::workspace::{Workspace, program, run_visibly};

const CARGO_DENY: Tool = Tool {
    name: "cargo-deny",
    version: "0.19.0",
};

const ACTIONLINT: Tool = Tool {
    name: "actionlint",
    version: "1.7.12",
};

const ZIZMOR: Tool = Tool {
    name: "zizmor",
    version: "1.23.1",
};

/// Crates that may stay although nobody maintains them. A vulnerability in one of them still fails the audit.
const UNMAINTAINED: [&str; 2] = [
    // A macro that runs at build time, for dependencies of the tests and the benchmarks.
    "paste",
    // It reads only the fonts that are compiled into `dovetail-bench`.
    "ttf-parser",
];

#[derive(Clone, Copy, Debug, Subcommand)]
pub(crate) enum Subject {
    /// Check the licences and sources of the dependencies against .cargo/deny.toml.
    Dependencies,
    /// Look up the dependencies in the RustSec database. This needs the internet.
    Advisories,
    /// Check the workflows in .github for mistakes and for insecure patterns.
    Workflows,
}

pub(crate) fn run(workspace: &Workspace, subject: Subject) -> Result<()> {
    match subject {
        Subject::Dependencies => cargo_deny(workspace, "check licenses bans sources"),
        Subject::Advisories => check_advisories(workspace),
        Subject::Workflows => lint_workflows(workspace),
    }
}

fn check_advisories(workspace: &Workspace) -> Result<()> {
    cargo_deny(workspace, "check --allow unmaintained advisories")?;

    let exempt = UNMAINTAINED
        .map(|name| format!("--exclude {name}"))
        .join(" ");
    cargo_deny(workspace, &format!("{exempt} check advisories"))
}

fn cargo_deny(workspace: &Workspace, arguments: &str) -> Result<()> {
    let mut deny = program(CARGO_DENY.find(workspace)?, "--workspace --locked");
    run_visibly(deny.args(arguments.split(' ')).current_dir(&workspace.root))
}

fn lint_workflows(workspace: &Workspace) -> Result<()> {
    // The linters would find the files only in a git repository.
    let mut workflows = Vec::new();
    for entry in fs::read_dir(workspace.root.join(".github/workflows"))? {
        workflows.push(entry?.path());
    }

    // By default, the result would depend on which linters for scripts are in `PATH`.
    let mut actionlint = program(ACTIONLINT.find(workspace)?, "-pyflakes= -shellcheck");
    run_visibly(actionlint.arg(SHELLCHECK.find(workspace)?).args(&workflows))?;

    let options = "--offline --quiet --strict-collection --config .github/zizmor.yml";
    let mut zizmor = program(ZIZMOR.find(workspace)?, options);
    run_visibly(zizmor.args(&workflows).current_dir(&workspace.root))
}

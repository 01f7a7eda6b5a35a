//! Asks cargo which crates are in the programs of an artifact.

use std::collections::BTreeSet;

use anyhow::Result;

use super::{FEATURES, Target};
use crate::workspace::{Workspace, cargo, output_of};

/// The settings that decide which crates the programs link.
#[derive(Debug)]
pub(crate) struct Linked {
    pub(crate) package: &'static str,
    pub(crate) features: &'static str,
    pub(crate) triple: String,
}

impl Linked {
    /// The programs in the archive, the Debian package and the image.
    pub(super) fn in_packages(target: Target) -> Self {
        Self {
            package: "dovetail-server",
            features: FEATURES,
            triple: target.triple(),
        }
    }

    /// The crates, each as `NAME vVERSION`. Those that only tests, macros or build scripts use are left out.
    pub(super) fn crates(&self, workspace: &Workspace) -> Result<BTreeSet<String>> {
        let package = self.package;
        let question = format!(
            "tree --package {package} --edges normal,no-proc-macro --prefix none --color never --target"
        );
        let tree = self.ask(workspace, &question)?;

        // A line may end with remarks in parentheses, such as the path of our own crates.
        let without_remarks = tree.lines().filter_map(|line| line.split(" (").next());
        Ok(without_remarks.map(str::to_owned).collect())
    }

    /// Runs cargo with `question`, which ends with the option that takes the target.
    pub(super) fn ask(&self, workspace: &Workspace, question: &str) -> Result<String> {
        let mut command = cargo();
        command.args(question.split(' ')).arg(&self.triple);
        command.args(["--locked", "--features", self.features]);
        output_of(command.current_dir(&workspace.root))
    }
}

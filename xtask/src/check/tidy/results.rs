//! The published results must name a commit that a reader can check out.

use std::path::Path;

use super::{Finding, Tree};
use crate::workspace::{output_of, program};

const RECORDS: &str = "docs/figures/results/";

/// The commits that lead to the one in `root`. `None` if it has no history: it is an archive, a shallow clone or a snapshot.
pub(super) fn history(root: &Path) -> Option<Vec<String>> {
    let git = |args| output_of(program("git", args).current_dir(root)).ok();
    if !root.join(".git").exists() || git("rev-parse --is-shallow-repository")?.trim() != "false" {
        return None;
    }
    let commits = Vec::from_iter(git("rev-list HEAD")?.lines().map(str::to_owned));
    (commits.len() > 1).then_some(commits)
}

pub(super) fn check(tree: &Tree, history: &[String]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in tree.files.iter().filter(|it| it.path.starts_with(RECORDS)) {
        let record: serde_json::Value = serde_json::from_str(&file.text).unwrap_or_default();
        let commit = record["machine"]["commit"].as_str().unwrap_or("unknown");
        if !history.iter().any(|known| known == commit) {
            let what = format!("its commit ({commit}) is not in the history: measure it again");
            findings.push(Finding::new(&file.path, 0, "results", what));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::super::tests::tree;
    use super::check;

    #[test]
    fn a_record_must_name_a_commit_of_the_history() {
        let tree = tree(&[
            (
                "docs/figures/results/a.json",
                r#"{"machine":{"commit":"abc"}}"#,
            ),
            (
                "docs/figures/results/b.json",
                r#"{"machine":{"commit":"abc-dirty"}}"#,
            ),
            ("docs/figures/results/c.json", r#"{"machine":{}}"#),
            ("docs/figures/other.json", "{}"),
        ]);
        let findings = check(&tree, &["abc".to_owned()]);
        let paths = Vec::from_iter(findings.iter().map(|finding| finding.path.as_str()));
        assert_eq!(
            paths,
            ["docs/figures/results/b.json", "docs/figures/results/c.json"]
        );
    }
}

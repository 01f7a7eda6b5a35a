//! `cargo x tidy`: checks what the compiler and clippy cannot check.
//!
//! Shape: the source files are read once into a `Tree`. Every rule is a function that gets the
//! tree, or one file, and returns findings. Every rule has a test with a text that breaks it.

mod log_events;
mod results;
mod text;

use std::fs;
use std::path::Path;

use anyhow::{Result, bail};

use crate::workspace::Workspace;

/// A place that breaks a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    /// The path of the file, relative to the root.
    path: String,
    /// The line, counted from 1. 0 stands for the whole file.
    line: usize,
    rule: &'static str,
    /// The message that `cargo x tidy` prints: it names the fault, and the remedy if the rule does not suggest one.
    what: String,
}

impl Finding {
    fn new(path: &str, line: usize, rule: &'static str, what: impl Into<String>) -> Self {
        Self {
            path: path.to_owned(),
            line,
            rule,
            what: what.into(),
        }
    }

    fn text(&self) -> String {
        format!("{}:{}: [{}] {}", self.path, self.line, self.rule, self.what)
    }
}

struct SourceFile {
    /// The path of the file relative to the root, with `/`.
    path: String,
    /// The content of the file. Bytes that are not UTF-8 are replaced.
    text: String,
}

impl SourceFile {
    fn is_rust(&self) -> bool {
        has_extension(&self.path, &["rs"])
    }
}

/// The input of the rules: every text file of the workspace.
struct Tree {
    files: Vec<SourceFile>,
}

impl Tree {
    fn rust(&self) -> impl Iterator<Item = &SourceFile> {
        self.files.iter().filter(|file| file.is_rust())
    }

    fn file(&self, path: &str) -> Option<&SourceFile> {
        self.files.iter().find(|file| file.path == path)
    }
}

/// Only files with these endings are checked.
const TEXTS: &[&str] = &[
    "rs", "toml", "md", "sh", "py", "js", "mjs", "txt", "conf", "yml", "yaml", "json", "lua",
];

/// Endings of source files; the others contain prose or data.
const CODE: &[&str] = &["rs", "toml", "sh", "py", "js", "mjs", "lua"];

fn has_extension(path: &str, among: &[&str]) -> bool {
    let extension = Path::new(path).extension();
    extension.is_some_and(|extension| among.iter().any(|&known| extension == known))
}

/// Checks all files and prints every finding.
pub(crate) fn run(workspace: &Workspace) -> Result<()> {
    let mut files = Vec::new();
    for path in workspace.files()? {
        if has_extension(&path, TEXTS) || path == ".ci/run" {
            let bytes = fs::read(workspace.root.join(&path))?;
            let text = String::from_utf8_lossy(&bytes).into_owned();
            files.push(SourceFile { path, text });
        }
    }

    let tree = Tree { files };
    let mut findings = check(&tree);
    if let Some(history) = results::history(&workspace.root) {
        findings.extend(results::check(&tree, &history));
    }
    let files = tree.files.len();
    for finding in &findings {
        println!("{}", finding.text());
    }
    if !findings.is_empty() {
        bail!("tidy: {} findings in {files} files", findings.len());
    }
    println!("tidy: {files} files, no findings");
    Ok(())
}

fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in &tree.files {
        text::check(file, &mut findings);
    }
    log_events::check(tree, &mut findings);
    findings.sort();
    findings.dedup();
    findings
}

#[cfg(test)]
mod tests {
    use super::{Finding, SourceFile, Tree, check};

    /// A workspace with these files.
    pub(super) fn tree(files: &[(&str, &str)]) -> Tree {
        let files = files.iter().map(|(path, text)| SourceFile {
            path: (*path).to_string(),
            text: (*text).to_string(),
        });
        Tree {
            files: files.collect(),
        }
    }

    /// The rules that this tree breaks, in the order of the findings.
    pub(super) fn broken(tree: &Tree) -> Vec<String> {
        check(tree).iter().map(Finding::text).collect()
    }

    #[test]
    fn a_clean_tree_has_no_findings() {
        let tree = tree(&[
            ("engine/src/base/mod.rs", "//! Base.\npub struct A;\n"),
            (
                "engine/src/lib.rs",
                "//! Map.\n#![forbid(unsafe_code)]\npub mod base;\npub mod value;\n",
            ),
            ("engine/src/value.rs", "//! Value.\nuse crate::base::A;\n"),
        ]);
        assert_eq!(broken(&tree), Vec::<String>::new());
    }
}

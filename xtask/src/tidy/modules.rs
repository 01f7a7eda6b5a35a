//! Finds the files that belong to each crate, by their `mod` lines, and the module path of each.

use std::collections::{BTreeMap, VecDeque};

use super::tokens::tokens;
use super::uses::{Contents, PathUse, contents};
use super::{Finding, Tree};
use crate::layers::SEPARATE_CRATES;

/// A source file that belongs to a crate.
pub(super) struct Reached<'a> {
    /// The index of the file's package in the tree.
    pub(super) package: usize,
    /// The module path of the file in the crate; empty for the root.
    pub(super) module: Vec<&'a str>,
    /// The paths in the file that the rules about imports look at.
    pub(super) paths: Vec<PathUse<'a>>,
}

/// The source files that belong to a crate, by their paths.
pub(super) type Reach<'a> = BTreeMap<&'a str, Reached<'a>>;

/// The other crates that the rules about imports mention.
const CRATES: [&str; 2] = ["dovetail_seam", "dovetail_context"];

/// Follows the `mod` lines from the root of every crate. A file that belongs to two crates is
/// counted for the first.
pub(super) fn reach(tree: &Tree) -> Reach<'_> {
    let (mut reached, mut open) = (BTreeMap::new(), VecDeque::new());
    for (package, described) in tree.packages.iter().enumerate() {
        let roots = described.roots.iter().cloned();
        open.extend(roots.map(|root| (root, package, Vec::new())));
    }
    while let Some((path, package, module)) = open.pop_front() {
        let Some(file) = tree.file(&path).filter(|_| !reached.contains_key(&*path)) else {
            continue;
        };
        let (beside, name) = path.rsplit_once('/').unwrap_or(("", &path));
        // The folder of the modules that the file declares.
        let folder = match module.is_empty() || name == "mod.rs" {
            true => beside,
            false => path.trim_end_matches(".rs"),
        };
        let Contents { mods, paths } = contents(&tokens(&file.text), &module, &CRATES);
        for (names, attribute) in mods {
            let below = format!("{folder}/{}", names.join("/"));
            let candidates = match attribute {
                Some(named) => vec![format!("{beside}/{named}")],
                None => vec![format!("{below}.rs"), format!("{below}/mod.rs")],
            };
            for child in candidates {
                open.push_back((resolved(&child), package, [&module[..], &names].concat()));
            }
        }
        reached.insert(
            file.path.as_str(),
            Reached {
                package,
                module,
                paths,
            },
        );
    }
    reached
}

/// Resolves `.` and `..` in a path.
fn resolved(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}

/// Reports source files that belong to no crate.
pub(super) fn check(tree: &Tree, reached: &Reach<'_>, findings: &mut Vec<Finding>) {
    let is_lost = |path: &&str| !reached.contains_key(path) && !SEPARATE_CRATES.contains(path);
    for path in tree.rust().map(|file| file.path.as_str()).filter(is_lost) {
        let what = "no crate contains this file: declare it with `mod`, or remove it";
        findings.push(Finding::new(path, 0, "unreached", what));
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{broken, tree};
    use super::reach;

    #[test]
    fn a_file_without_a_mod_line_is_found() {
        let tree = tree(&[
            ("engine/src/base/glob.rs", "//! Glob.\n"),
            ("engine/src/base/mod.rs", "//! Base.\nmod glob;\n"),
            ("engine/src/base/old.rs", "//! Old.\n"),
            ("engine/src/lib.rs", "//! Map.\npub mod base;\n"),
        ]);
        let expected = "engine/src/base/old.rs:0: [unreached] no crate contains this file: declare \
                        it with `mod`, or remove it";
        assert_eq!(broken(&tree), [expected]);
    }

    #[test]
    fn modules_are_found_beside_mod_rs_and_below_a_plain_file() {
        let tree = tree(&[
            ("engine/src/base/mod.rs", "//! A.\nmod b;\n"),
            (
                "engine/src/base/b.rs",
                "//! B.\nmod c { mod d; }\n#[path = \"../x.rs\"] mod e;\n",
            ),
            ("engine/src/base/b/c/d.rs", "//! D.\n"),
            ("engine/src/lib.rs", "//! Map.\nmod base;\n"),
            ("engine/src/x.rs", "//! X.\n"),
        ]);
        let reached = reach(&tree);
        assert_eq!(reached.len(), 5);
        assert_eq!(
            reached["engine/src/base/b/c/d.rs"].module,
            ["base", "b", "c", "d"]
        );
        assert_eq!(reached["engine/src/x.rs"].module, ["base", "b", "e"]);
    }
}

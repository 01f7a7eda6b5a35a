//! Finds types whose methods are spread over many files.

use std::collections::{BTreeMap, BTreeSet};

use super::modules::Reached;
use super::{Finding, Tree};
use crate::layers::{FILES_OF_TYPE_MAX, KNOTS};

/// Checks every type of every package, without their tests.
pub(super) fn check(tree: &Tree, reached: &BTreeMap<String, Reached>, findings: &mut Vec<Finding>) {
    let mut files: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
    for (path, place) in reached {
        let is_test = path.split(['/', '.']).any(|part| part == "tests");
        let Some(file) = tree.file(path).filter(|_| !is_test) else {
            continue;
        };
        for name in file.text.lines().filter_map(type_with_methods) {
            let folder = tree.packages[place.package].dir.as_str();
            files.entry((folder, name)).or_default().insert(path);
        }
    }
    for ((folder, name), files) in files {
        let known = KNOTS.iter().find(|knot| (knot.0, knot.1) == (folder, name));
        let (count, most) = (files.len(), known.map_or(FILES_OF_TYPE_MAX, |knot| knot.2));
        let what = if count > most {
            format!(
                "`{name}` has methods in {count} files, and may have them in {most}: make a part with a state of its own"
            )
        } else if count < most && known.is_some() {
            format!(
                "`{name}` has methods in {count} files now: correct its row in xtask/src/layers.rs"
            )
        } else {
            continue;
        };
        findings.push(Finding {
            path: format!("{folder}/Cargo.toml"),
            line: 0,
            rule: "knot",
            what,
        });
    }
}

/// The name of the type, if this line begins a block of its own methods, and not of those of a trait.
fn type_with_methods(line: &str) -> Option<&str> {
    let rest = line
        .strip_prefix("impl")
        .filter(|it| !it.contains(" for "))?;
    let rest = match rest.starts_with('<') {
        true => rest.split_once("> ")?.1,
        false => rest.strip_prefix(' ')?,
    };
    rest.split(['<', ' ']).next()?.rsplit("::").next()
}

#[cfg(test)]
mod tests {
    use super::super::tests::{broken, tree};

    #[test]
    fn methods_in_a_seventh_file_are_refused() {
        let findings = |last: &str| {
            let paths = ["a", "b", "c", "d", "e", "f"].map(|name| format!("engine/src/{name}.rs"));
            let root = format!("//! Map.\nmod a; mod b; mod c; mod d; mod e; mod f;\n{last}\n");
            let files = paths
                .iter()
                .map(|path| (path.as_str(), "//! Part.\nimpl<T> Knot<T> {}\n"));
            let files: Vec<_> = files
                .chain([("engine/src/lib.rs", root.as_str())])
                .collect();
            broken(&tree(&files))
        };
        assert!(findings("impl Debug for Knot<u8> {}").is_empty());
        assert!(findings("impl Knot<u8> {}")[0].contains("`Knot` has methods in 7 files"));
    }
}

//! Checks the imports inside the packages of the engine.
//!
//! Not here: the tables with the allowed imports, which are in `layers.rs`.

use super::modules::Reach;
use super::{Finding, Tree};
use crate::layers::{LAYERS, NEVER, SHARED};

/// Checks every module of the engine.
pub(super) fn check(tree: &Tree, reached: &Reach<'_>, findings: &mut Vec<Finding>) {
    let has_module = |package: usize, name: &str| {
        let mut places = reached.values();
        places.any(|place| place.package == package && place.module.first() == Some(&name))
    };
    for (&name, place) in reached {
        let folder = tree.packages[place.package].dir.as_str();
        if !folder.starts_with("engine/") {
            continue;
        }
        for (path, line) in &place.paths {
            let mut refuse = |what| findings.push(Finding::new(name, *line, "layer", what));
            if let (Some(from), ["crate", to, ..]) = (place.module.first(), &path[..])
                && !may_import(folder, from, to)
                && has_module(place.package, to)
            {
                refuse(format!("`{from}` may not import `{to}`"));
            }
            let never = NEVER.iter().filter(|(files, _)| name.starts_with(files));
            let leads_into = |import: &&&str| path.starts_with(&Vec::from_iter(import.split("::")));
            if let Some(import) = never.flat_map(|(_, imports)| *imports).find(leads_into) {
                refuse(format!("this part never imports `{import}`"));
            }
        }
    }
}

/// Whether a module of the package in `folder` may import another one.
fn may_import(folder: &str, from: &str, to: &str) -> bool {
    let Some((_, layers)) = LAYERS.iter().find(|(package, _)| *package == folder) else {
        return true;
    };
    let find = |module| layers.iter().position(|layer| layer.contains(&module));
    let level = |module| find(module).or_else(|| find("*"));
    let is_shared = |module| SHARED.contains(&(folder, module));
    let is_downward = level(to)
        .zip(level(from))
        .is_some_and(|(to, from)| to < from);
    from == to || is_shared(from) || is_shared(to) || is_downward
}

#[cfg(test)]
mod tests {
    use super::super::tests::{broken, package, tree};

    /// Runs tidy on a package whose module `one` contains `text`, and returns its complaints. The package also gets an
    /// empty module `other`, so that `text` has something to import.
    fn refused(folder: &str, [one, other]: [&str; 2], text: &str) -> Vec<String> {
        let path = |module: &str| format!("{folder}/src/{module}.rs");
        let mut tree = tree(&[
            (
                &path("lib"),
                &format!("//! Map.\nmod {one}; mod {other};\n"),
            ),
            (&path(one), &format!("//! One.\n{text}\n")),
            (&path(other), "//! Other.\n"),
        ]);
        tree.packages = vec![package(folder)];
        let why = |line: &String| line.split_once("] ").unwrap().1.to_string();
        broken(&tree).iter().map(why).collect()
    }

    #[test]
    fn only_imports_of_lower_layers_are_allowed() {
        let upward = ["`value` may not import `keyspace`"];
        for text in [
            "use crate::keyspace::Db;",
            "fn f(db: super::keyspace::Db) {}",
        ] {
            assert_eq!(
                refused("engine/dataset", ["value", "keyspace"], text),
                upward
            );
        }
        let down = "use crate::value::Value; use crate::keyspace::Db;";
        assert!(refused("engine/dataset", ["keyspace", "value"], down).is_empty());
        let no_layer = refused(
            "engine/dataset",
            ["attic", "value"],
            "use crate::value::Value;",
        );
        assert_eq!(no_layer, ["`attic` may not import `value`"]);
    }

    #[test]
    fn commands_import_neither_other_families_nor_the_outside() {
        let refused = |text| refused("engine/commands", ["strings", "keys"], text);
        assert_eq!(
            refused("use super::keys::del;"),
            ["`strings` may not import `keys`"]
        );
        assert!(refused("use super::Shared;").is_empty());
        let never = ["this part never imports `dovetail_seam::poller`"];
        assert_eq!(refused("use dovetail_seam::poller::Event;"), never);
    }
}

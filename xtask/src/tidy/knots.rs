//! Finds dependencies that need no import: types with methods in many files, and files that call each other in a circle.
//!
//! Calls are matched by name: `.name(` is an arrow to the file that defines a method `name`, if exactly one file of the
//! package does. So an arrow can be missing. An arrow is false if the call means a method of another package, such as
//! `Iterator::any`; giving the own method a more specific name removes that arrow.

use std::collections::{BTreeMap, BTreeSet};

use super::tokens::{Token, tokens};
use super::{Finding, SourceFile, Tree};
use crate::layers::{FILES_OF_CIRCLE_MAX, FILES_OF_TYPE_MAX};

/// The names that a file defines and calls, without its unit tests.
#[derive(Debug, Default)]
struct Outline<'a> {
    path: &'a str,
    /// The structs and enums that the file declares.
    declared: BTreeSet<&'a str>,
    /// The types for which the file has an `impl` block, with or without a trait.
    implemented: BTreeSet<&'a str>,
    /// The methods in the file's `impl` blocks, and whether each belongs to a trait.
    methods: BTreeMap<&'a str, bool>,
    /// The called methods, each with the line of its first call.
    calls: BTreeMap<&'a str, usize>,
}

/// For each file, the files that it calls, each with the names of the called methods. A file is an index of the outlines.
type Arrows<'a> = Vec<BTreeMap<usize, Vec<&'a str>>>;

/// Checks every package, without its tests.
pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    for package in &tree.packages {
        let sources = format!("{}/src/", package.dir);
        let is_product = |file: &&SourceFile| {
            let below = file.path.strip_prefix(&sources);
            below.is_some_and(|below| below.split(['/', '.']).all(|part| part != "tests"))
        };
        let files: Vec<_> = tree.rust().filter(is_product).map(outline).collect();
        check_types(&package.dir, &files, findings);
        check_circles(&package.dir, &files, findings);
    }
}

fn check_types(folder: &str, files: &[Outline<'_>], findings: &mut Vec<Finding>) {
    let manifest = format!("{folder}/Cargo.toml");
    let names: BTreeSet<_> = files.iter().flat_map(|file| &file.implemented).collect();
    for &name in names {
        let homes = files.iter().filter(|file| file.implemented.contains(name));
        let (declaring, others): (Vec<_>, Vec<_>) =
            homes.partition(|file| file.declared.contains(name));
        // Files that each declare a type of this name have different types.
        let count = others.len() + declaring.len().min(1);
        if count > FILES_OF_TYPE_MAX {
            let what = format!(
                "`{name}` has methods in {count} files, and may have them in {FILES_OF_TYPE_MAX}: make a part with a state of its own"
            );
            findings.push(Finding::new(&manifest, 0, "knot", what));
        }
    }
}

fn check_circles(folder: &str, files: &[Outline<'_>], findings: &mut Vec<Finding>) {
    let short = |file: usize| &files[file].path[folder.len() + "/src/".len()..];
    let (arrows, manifest) = (arrows(files), format!("{folder}/Cargo.toml"));
    let mut circles = circles(&arrows);
    circles.retain(|circle| circle.len() > FILES_OF_CIRCLE_MAX);
    for circle in circles {
        let order = callers_first(circle, &arrows);
        let names: Vec<_> = order.iter().map(|&file| short(file)).collect();
        let what = format!(
            "{} files call each other in a circle, and {FILES_OF_CIRCLE_MAX} may. Most calls follow this order: {}. Cut some of the calls against it, which are listed with their files. \
             Calls are matched by name: if one means a method of another package, rename the own method",
            order.len(),
            names.join(", ")
        );
        findings.push(Finding::new(&manifest, 0, "circle", what));
        for (rank, &from) in order.iter().enumerate() {
            let is_backward = |(to, _): &(&usize, _)| order[..rank].contains(to);
            for (&to, called) in arrows[from].iter().filter(is_backward) {
                let line = files[from].calls[called[0]];
                let (names, to) = (called.join("`, `"), short(to));
                let what = format!("calls `{names}` of {to}, against the order of the circle");
                findings.push(Finding::new(files[from].path, line, "circle", what));
            }
        }
    }
}

fn arrows<'a>(files: &[Outline<'a>]) -> Arrows<'a> {
    let mut homes: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (index, file) in files.iter().enumerate() {
        for name in file.methods.keys() {
            homes.entry(name).or_default().push(index);
        }
    }
    let mut arrows: Arrows<'a> = vec![BTreeMap::new(); files.len()];
    for (from, file) in files.iter().enumerate() {
        for &name in file.calls.keys() {
            // The caller of a method of a trait does not know the file that implements it.
            if let Some(&[to]) = homes.get(name).map(Vec::as_slice)
                && to != from
                && !files[to].methods[name]
            {
                arrows[from].entry(to).or_default().push(name);
            }
        }
    }
    arrows
}

/// Finds the cycles: the groups of files in which each file reaches all others through calls.
fn circles(arrows: &Arrows<'_>) -> BTreeSet<Vec<usize>> {
    let reached_from = |first: usize| {
        let (mut reached, mut open) = (BTreeSet::from([first]), vec![first]);
        while let Some(file) = open.pop() {
            open.extend(arrows[file].keys().filter(|&&to| reached.insert(to)));
        }
        reached
    };
    let reached: Vec<_> = (0..arrows.len()).map(reached_from).collect();
    let circle_of = |file: usize| {
        let others = reached[file].iter().copied();
        others.filter(|&it| reached[it].contains(&file)).collect()
    };
    (0..arrows.len()).map(circle_of).collect()
}

/// Orders the files of a circle so that few calls lead back to an earlier file. Without those calls there is no circle.
fn callers_first(mut rest: Vec<usize>, arrows: &Arrows<'_>) -> Vec<usize> {
    let calls = |from: usize, to: usize| arrows[from].get(&to).map_or(0, Vec::len);
    let mut order = Vec::new();
    // The share of incoming calls among all calls between a file and the remaining ones, in thousandths.
    let share = |file: usize, rest: &[usize]| {
        let incoming: usize = rest.iter().map(|&other| calls(other, file)).sum();
        let outgoing: usize = rest.iter().map(|&other| calls(file, other)).sum();
        1000 * incoming / (incoming + outgoing).max(1)
    };
    while let Some(next) = (0..rest.len()).min_by_key(|&at| share(rest[at], &rest)) {
        order.push(rest.remove(next));
    }
    order
}

fn outline(file: &SourceFile) -> Outline<'_> {
    let tokens = tokens(&file.text);
    let mut found = Outline {
        path: &file.path,
        ..Outline::default()
    };
    let (mut depth, mut is_in_impl, mut has_trait) = (0, false, false);
    for at in 0..tokens.len() {
        let text = |ahead: usize| tokens.get(at + ahead).map_or("", |token| token.text);
        let starts_item = at == 0 || matches!(tokens[at - 1].text, "}" | ";" | "]");
        match text(0) {
            "{" => depth += 1,
            "}" => {
                depth -= 1;
                is_in_impl &= depth > 0;
            }
            "mod" if depth == 0 && (text(1), text(2)) == ("tests", "{") => break,
            "struct" | "enum" if depth == 0 => _ = found.declared.insert(text(1)),
            "impl" if depth == 0 && starts_item => {
                found.implemented.extend(implemented(&tokens[at + 1..]));
                is_in_impl = true;
                let mut head = tokens[at..].iter().take_while(|token| token.text != "{");
                has_trait = head.any(|token| token.text == "for");
            }
            "fn" if is_in_impl && depth == 1 => _ = found.methods.insert(text(1), has_trait),
            "." if text(2) == "(" => _ = found.calls.entry(text(1)).or_insert(tokens[at].line),
            _ => {}
        }
    }
    found
}

/// The name of the type in the tokens after an `impl`: the last word of the head that is outside of `<>`.
fn implemented<'a>(head: &[Token<'a>]) -> Option<&'a str> {
    let (mut depth, mut name) = (0, None);
    for (at, token) in head.iter().enumerate() {
        match token.text {
            "{" | "where" => break,
            "<" => depth += 1,
            ">" if head[at - 1].text != "-" => depth -= 1,
            word if depth == 0 && token.is_word() => name = Some(word),
            _ => {}
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::super::tests::{broken, tree};

    /// The findings of a package with the files `f0.rs`, `f1.rs` and so on. `text` gives the text for each number.
    fn findings(files: usize, text: impl Fn(usize) -> String) -> Vec<String> {
        let mods: String = (0..files).map(|n| format!("mod f{n};")).collect();
        let root = ("engine/src/lib.rs".to_string(), format!("//! A.\n{mods}"));
        let file = |n| {
            (
                format!("engine/src/f{n}.rs"),
                format!("//! A.\n{}", text(n)),
            )
        };
        let files: Vec<_> = (0..files).map(file).chain([root]).collect();
        let files: Vec<_> = files
            .iter()
            .map(|(path, text)| (&**path, &**text))
            .collect();
        broken(&tree(&files))
    }

    /// File `n` of a circle of `files` files: it calls two methods of the next file, and the last file one of the first.
    fn in_circle(n: usize, files: usize) -> String {
        let calls = match n + 1 {
            next if next < files => format!("x.a{next}().b{next}()"),
            _ => "x.a0()".to_string(),
        };
        format!("impl T{n} {{ fn a{n}() {{}}\nfn b{n}() {{ {calls} }} }}")
    }

    #[test]
    fn methods_in_a_seventh_file_are_refused() {
        let own = |_| "impl<F: Fn() -> u8> crate::Knot<F> where F: Copy {}".to_string();
        assert!(findings(6, own).is_empty());
        assert!(findings(7, own)[0].contains("`Knot` has methods in 7 files"));
        let of_trait = |n| format!("impl Trait{n}<u8> for Knot {{}}");
        assert!(findings(7, of_trait)[0].contains("`Knot` has methods in 7 files"));
    }

    #[test]
    fn types_of_the_same_name_are_counted_apart() {
        assert!(findings(7, |_| "struct Request; impl Request {}".into()).is_empty());
    }

    #[test]
    fn a_circle_of_eleven_files_is_refused_with_its_weakest_arrow() {
        assert!(findings(10, |n| in_circle(n, 10)).is_empty());
        let expected = [
            "engine/Cargo.toml:0: [circle] 11 files call each other in a circle, and 10 may. Most calls follow this \
             order: f0.rs, f1.rs, f2.rs, f3.rs, f4.rs, f5.rs, f6.rs, f7.rs, f8.rs, f9.rs, f10.rs. Cut some of the calls against it, \
             which are listed with their files. Calls are matched by name: if one means a method of another package, rename \
             the own method",
            "engine/src/f10.rs:3: [circle] calls `a0` of f0.rs, against the order of the circle",
        ];
        assert_eq!(findings(11, |n| in_circle(n, 11)), expected);
    }

    #[test]
    fn a_call_through_a_trait_is_no_arrow() {
        let text = |n| match n {
            0 => in_circle(0, 11).replace("impl", "impl Trait for"),
            _ => in_circle(n, 11),
        };
        assert!(findings(11, text).is_empty());
    }

    #[test]
    fn only_a_call_in_product_code_of_a_method_with_one_home_is_an_arrow() {
        let closes_circle = |last: &str| {
            let text = |n| match n {
                10 => format!("impl T {{ fn a10() {{}} }}\n{last}"),
                _ => in_circle(n, 11),
            };
            !findings(11, text).is_empty()
        };
        assert!(closes_circle("fn f(x: impl A) { x\n.a0() }"));
        assert!(closes_circle("#[cfg(test)] mod tests; fn f() { x.a0() }"));
        assert!(!closes_circle("fn f() { x.a0; \"x.a0()\" } // x.a0()"));
        assert!(!closes_circle(
            "#[cfg(test)] mod tests { fn f() { x.a0() } }"
        ));
        assert!(!closes_circle("impl U { fn a0() { x.a0() } }"));
    }
}

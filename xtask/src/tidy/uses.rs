//! Finds the `mod` lines and the paths in a source file.
//!
//! All paths count, in a `use` line or in an expression. Otherwise code could avoid the rules about
//! layers by writing out the full path.

use super::tokens::Token;

/// A `mod name;` line: the names of the inline modules around it and then its own name, and the file that a
/// `#[path = "..."]` names.
type ModLine<'a> = (Vec<&'a str>, Option<&'a str>);

/// A path such as `["crate", "keyspace", "Db"]` or `["bytes", "*"]`, and its line. `self` and `super` are resolved,
/// so every path into the own crate begins with `crate`.
pub(super) type PathUse<'a> = (Vec<&'a str>, usize);

#[derive(Debug, Default)]
pub(super) struct Contents<'a> {
    pub(super) mods: Vec<ModLine<'a>>,
    pub(super) paths: Vec<PathUse<'a>>,
}

const ROOTS: [&str; 3] = ["crate", "self", "super"];

/// Reads a file whose module is `module` (without `crate`). `outside` are the names of other crates
/// that a path may begin with.
pub(super) fn contents<'a>(
    tokens: &[Token<'a>],
    module: &[&'a str],
    outside: &[&str],
) -> Contents<'a> {
    let text = |at: usize| tokens.get(at).map_or("", |token| token.text);
    let (mut found, mut at) = (Contents::default(), 0);
    // For each open brace, the name of the inline module that it begins, if any.
    let mut braces: Vec<Option<&str>> = Vec::new();
    while at < tokens.len() {
        let before = at.checked_sub(1).map_or("", text);
        let after_mod = at >= 2 && text(at - 2) == "mod" && tokens[at - 1].is_word();
        let declared = after_mod.then(|| before.trim_start_matches("r#"));
        let inline = braces.iter().flatten().copied();
        let starts_path =
            (text(at + 1) == "::" || before == "use") && !matches!(before, "::" | ".");
        match text(at) {
            "{" => braces.push(declared),
            "}" => _ = braces.pop(),
            ";" if after_mod => {
                let names = inline.chain(declared).collect();
                found.mods.push((names, path_attribute(&tokens[..at])));
            }
            first if starts_path && (ROOTS.contains(&first) || outside.contains(&first)) => {
                let place: Vec<&str> = module.iter().copied().chain(inline).collect();
                let mut paths = Vec::new();
                at = tree(tokens, at, Vec::new(), &mut paths) - 1;
                for (path, line) in paths {
                    found.paths.push((absolute(&path, place.clone()), line));
                }
            }
            _ => {}
        }
        at += 1;
    }
    found
}

/// Resolves the `self` and `super` at the start of a path, which are relative to the module `place`.
fn absolute<'a>(path: &[&'a str], mut place: Vec<&'a str>) -> Vec<&'a str> {
    let (roots, rest) = path.split_at(path.iter().take_while(|it| ROOTS.contains(it)).count());
    if roots.is_empty() {
        return path.to_vec();
    }
    for &root in roots {
        match root {
            "crate" => place.clear(),
            "super" => _ = place.pop(),
            _ => {}
        }
    }
    [&["crate"], &place[..], rest].concat()
}

/// Reads `a::b::{c, d::*}` from `at`, and records each full path after `path`. Returns the index after it.
fn tree<'a>(
    tokens: &[Token<'a>],
    mut at: usize,
    mut path: Vec<&'a str>,
    found: &mut Vec<PathUse<'a>>,
) -> usize {
    let text = |at: usize| tokens.get(at).map_or("", |token| token.text);
    let start = at;
    while let Some(token) = tokens.get(at).filter(|it| it.is_word() || it.text == "*") {
        path.push(token.text.trim_start_matches("r#"));
        if text(at + 1) != "::" {
            found.push((path, tokens[start].line));
            return at + 1;
        }
        at += 2;
    }
    if text(at) != "{" {
        // The path ends with generic arguments, as in `crate::a::<T>`, or there is no path here.
        found.extend((at > start).then(|| (path, tokens[start].line)));
        return at;
    }
    at += 1;
    while !matches!(text(at), "}" | "") {
        at = tree(tokens, at, path.clone(), found).max(at + 1);
        if text(at) == "as" {
            at += 2;
        }
    }
    at + 1
}

/// The file in the `#[path = "..."]` of the item that `tokens` end with.
fn path_attribute<'a>(tokens: &[Token<'a>]) -> Option<&'a str> {
    let mut items = tokens.rsplit(|token| matches!(token.text, ";" | "{" | "}"));
    let is_attribute =
        |it: &&[Token<'a>]| [it[0].text, it[1].text, it[2].text] == ["[", "path", "="];
    let attribute = items.next()?.windows(4).find(is_attribute)?;
    Some(attribute[3].text.trim_matches('"'))
}

#[cfg(test)]
mod tests {
    use super::super::tokens::tokens;
    use super::contents;

    fn paths(source: &str, module: &[&str]) -> Vec<String> {
        let paths = contents(&tokens(source), module, &["bytes"]).paths;
        paths.iter().map(|(path, _)| path.join("::")).collect()
    }

    #[test]
    fn a_use_tree_is_read_to_its_leaves() {
        let source = "use crate::{a::{B, c::*}, d as e}; use bytes; use bytes::{Bytes, Buf};";
        assert_eq!(
            paths(source, &["x"]),
            [
                "crate::a::B",
                "crate::a::c::*",
                "crate::d",
                "bytes",
                "bytes::Bytes",
                "bytes::Buf"
            ]
        );
    }

    #[test]
    fn a_path_in_an_expression_counts() {
        let source = "fn f() { crate::a::g(); other::h(); x.crate_(); bytes::Bytes::new() }";
        assert_eq!(paths(source, &["x"]), ["crate::a::g", "bytes::Bytes::new"]);
    }

    #[test]
    fn super_and_self_are_resolved_through_inline_modules() {
        let source = "use super::y; mod inner { use super::z; use self::w; } use super::super::v;";
        let expected = [
            "crate::a::y",
            "crate::a::b::z",
            "crate::a::b::inner::w",
            "crate::v",
        ];
        assert_eq!(paths(source, &["a", "b"]), expected);
    }

    #[test]
    fn mod_lines_are_found_with_their_file() {
        let source = "pub mod a; #[path = \"z/b.rs\"] mod b; mod c { pub(crate) mod d; }";
        let expected = [
            (vec!["a"], None),
            (vec!["b"], Some("z/b.rs")),
            (vec!["c", "d"], None),
        ];
        assert_eq!(contents(&tokens(source), &[], &[]).mods, expected);
    }
}

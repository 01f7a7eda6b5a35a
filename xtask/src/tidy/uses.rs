//! Finds the `mod` lines and the paths in a source file.
//!
//! All paths count, in a `use` line or in an expression. Otherwise code could avoid the rules about
//! layers by writing out the full path.

use super::tokens::{Kind, Token};

/// A `mod name;` line, which adds another file to the crate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ModLine {
    /// The names of the inline modules around it, then its own name.
    pub(crate) path: Vec<String>,
    /// The file named by `#[path = "..."]`, if there is one.
    pub(crate) file: Option<String>,
}

/// A path in the source. `crate`, `self` and `super` are resolved, so that it begins with `crate`
/// if it leads into the own crate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PathUse {
    /// For example `["crate", "keyspace", "Db"]` or `["bytes", "Bytes"]`. A glob import ends with
    /// `*`.
    pub(crate) segments: Vec<String>,
    /// The line of the path, counted from 1.
    pub(crate) line: usize,
}

/// The `mod` lines and paths of one file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Contents {
    /// The modules that this file declares.
    pub(crate) mods: Vec<ModLine>,
    /// The paths in this file.
    pub(crate) paths: Vec<PathUse>,
}

/// Reads a file whose module is `module` (without `crate`). `outside` are the names of other crates
/// that a path may begin with.
pub(crate) fn contents(tokens: &[Token<'_>], module: &[String], outside: &[&str]) -> Contents {
    let mut reader = Reader {
        tokens,
        module,
        outside,
        inline: Vec::new(),
        depth: 0,
        found: Contents::default(),
    };
    let mut at = 0;
    while at < tokens.len() {
        at = reader.step(at);
    }
    reader.found
}

struct Reader<'a> {
    tokens: &'a [Token<'a>],
    module: &'a [String],
    outside: &'a [&'a str],
    /// The inline modules around the current token, each with the depth of braces at which it ends.
    inline: Vec<(String, usize)>,
    depth: usize,
    found: Contents,
}

impl Reader<'_> {
    fn is(&self, at: usize, text: &str) -> bool {
        self.tokens.get(at).is_some_and(|token| token.is(text))
    }

    fn word(&self, at: usize) -> Option<&str> {
        self.tokens
            .get(at)
            .filter(|token| token.kind == Kind::Word)
            .map(|token| token.text)
    }

    /// Reads the token `at`. Returns the index of the next token to read.
    fn step(&mut self, at: usize) -> usize {
        if self.is(at, "{") {
            self.depth += 1;
        } else if self.is(at, "}") {
            self.depth = self.depth.saturating_sub(1);
            if self
                .inline
                .last()
                .is_some_and(|(_, depth)| *depth == self.depth)
            {
                self.inline.pop();
            }
        } else if self.is(at, "mod") {
            return self.mod_item(at);
        } else if let Some(next) = self.path(at) {
            return next;
        }
        at + 1
    }

    fn mod_item(&mut self, at: usize) -> usize {
        let Some(name) = self.word(at + 1) else {
            return at + 1;
        };
        let name = name.trim_start_matches("r#").to_string();
        if self.is(at + 2, "{") {
            self.inline.push((name, self.depth));
            self.depth += 1;
            return at + 3;
        }
        if self.is(at + 2, ";") {
            let mut path: Vec<String> = self.inline.iter().map(|(name, _)| name.clone()).collect();
            path.push(name);
            self.found.mods.push(ModLine {
                path,
                file: path_attribute(self.tokens, at),
            });
        }
        at + 2
    }

    /// Records the path that starts at `at`, or all paths of a group in braces. Returns the index
    /// after it.
    fn path(&mut self, at: usize) -> Option<usize> {
        let first = self.word(at)?;
        let before = at.checked_sub(1).map(|before| self.tokens[before].text);
        let names_item = self.is(at + 1, "::") || before == Some("use");
        if !names_item || before == Some("::") || before == Some(".") {
            return None;
        }
        let rooted = matches!(first, "crate" | "self" | "super");
        let foreign = self.outside.contains(&first);
        if !rooted && !foreign {
            return None;
        }
        let mut trees = Vec::new();
        let end = tree(self.tokens, at, &mut Vec::new(), &mut trees);
        for (segments, line) in trees {
            let segments = if rooted {
                self.absolute(segments)
            } else {
                segments
            };
            self.found.paths.push(PathUse { segments, line });
        }
        Some(end)
    }

    /// Resolves `self` and `super`, which are relative to the current module.
    fn absolute(&self, segments: Vec<String>) -> Vec<String> {
        let mut place: Vec<String> = self.module.to_vec();
        place.extend(self.inline.iter().map(|(name, _)| name.clone()));
        let mut rest = segments.into_iter().peekable();
        while let Some(segment) = rest.next_if(|s| matches!(s.as_str(), "crate" | "self" | "super"))
        {
            match segment.as_str() {
                "crate" => place.clear(),
                "super" => drop(place.pop()),
                _ => {}
            }
        }
        std::iter::once("crate".to_string())
            .chain(place)
            .chain(rest)
            .collect()
    }
}

/// Reads `a::b::{c, d::*}` from `at` and records each full path. Returns the index after it.
fn tree(
    tokens: &[Token<'_>],
    mut at: usize,
    prefix: &mut Vec<String>,
    found: &mut Vec<(Vec<String>, usize)>,
) -> usize {
    let kept = prefix.len();
    let line = tokens.get(at).map_or(0, |token| token.line);
    while let Some(token) = tokens.get(at) {
        if token.is("{") {
            at = group(tokens, at + 1, prefix, found);
            prefix.truncate(kept);
            return at;
        }
        if token.kind != Kind::Word && !token.is("*") {
            break;
        }
        prefix.push(token.text.trim_start_matches("r#").to_string());
        at += 1;
        if !tokens.get(at).is_some_and(|token| token.is("::")) {
            break;
        }
        at += 1;
    }
    if prefix.len() > kept {
        found.push((prefix.clone(), line));
    }
    prefix.truncate(kept);
    at
}

fn group(
    tokens: &[Token<'_>],
    mut at: usize,
    prefix: &mut Vec<String>,
    found: &mut Vec<(Vec<String>, usize)>,
) -> usize {
    while let Some(token) = tokens.get(at) {
        if token.is("}") {
            return at + 1;
        }
        at = if token.is(",") {
            at + 1
        } else {
            tree(tokens, at, prefix, found).max(at + 1)
        };
        if tokens.get(at).is_some_and(|token| token.is("as")) {
            at += 2;
        }
    }
    at
}

/// The file in the `#[path = "..."]` directly before the `mod` at `at`.
fn path_attribute(tokens: &[Token<'_>], at: usize) -> Option<String> {
    let ends = |token: &Token<'_>| token.is(";") || token.is("{") || token.is("}");
    let start = tokens
        .get(..at)?
        .iter()
        .rposition(ends)
        .map_or(0, |end| end + 1);
    let before = tokens.get(start..at)?;
    let start = before
        .windows(3)
        .position(|w| w[0].is("[") && w[1].is("path") && w[2].is("="))?;
    Some(before.get(start + 3)?.text.trim_matches('"').to_string())
}

#[cfg(test)]
mod tests {
    use super::super::tokens::tokens;
    use super::{Contents, ModLine, contents};

    fn read(source: &str, module: &[&str]) -> Contents {
        let module: Vec<String> = module.iter().map(ToString::to_string).collect();
        contents(&tokens(source), &module, &["bytes"])
    }

    fn paths(source: &str, module: &[&str]) -> Vec<String> {
        read(source, module)
            .paths
            .iter()
            .map(|path| path.segments.join("::"))
            .collect()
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
        let line = |path: &[&str], file: Option<&str>| ModLine {
            path: path.iter().map(ToString::to_string).collect(),
            file: file.map(str::to_string),
        };
        assert_eq!(
            read(source, &[]).mods,
            [
                line(&["a"], None),
                line(&["b"], Some("z/b.rs")),
                line(&["c", "d"], None)
            ]
        );
    }
}

//! Matches regular expressions as [`Author::Early`](dovetail_command::Author::Early) did, to replay its writes.
//!
//! That server rewrote a pattern for `regex-lite`, which knows nothing of Unicode. Its AOFs depend on each flaw of the
//! translation, so do not fix them.

use std::fmt::Write;
use std::str::Chars;

use regex_lite::{Regex, RegexBuilder};
use regex_syntax::hir::{Class, Hir, HirKind};

use super::budget::Stop;
use crate::path::syntax::PatternUse;

/// The largest size of a translated pattern and of a compiled one, in bytes.
const MAX_SIZE: usize = 1 << 20;

/// The number of compiled patterns that one evaluation keeps.
const MAX_KEPT: usize = 16;

/// The names of the general categories that I-Regexp knows.
const CATEGORIES: &str = "L Ll Lm Lo Lt Lu M Mc Me Mn N Nd Nl No P Pc Pd Pe Pf Pi Po Ps Z Zl Zp Zs S Sc Sk Sm So C Cc Cf Cn Co";

#[derive(Default)]
pub(super) struct EarlyPatterns {
    kept: Vec<Pattern>,
}

struct Pattern {
    source: Vec<u8>,
    usage: PatternUse,
    /// True if the pattern is valid only for ASCII texts.
    for_ascii: bool,
    /// `None` for an invalid pattern.
    compiled: Option<Regex>,
}

impl EarlyPatterns {
    /// Returns true if the pattern `source` matches `text`. An invalid pattern matches nothing.
    #[cold]
    pub(super) fn is_match(
        &mut self,
        source: &[u8],
        usage: PatternUse,
        text: &[u8],
    ) -> Result<bool, Stop> {
        let for_ascii = text.is_ascii();
        let is_wanted = |kept: &Pattern| {
            kept.usage == usage && kept.for_ascii == for_ascii && kept.source == source
        };
        let position = match self.kept.iter().position(is_wanted) {
            Some(position) => position,
            None => {
                self.kept.truncate(MAX_KEPT - 1);
                self.kept.push(Pattern {
                    source: source.to_vec(),
                    usage,
                    for_ascii,
                    compiled: compile(source, usage, for_ascii)?,
                });
                self.kept.len() - 1
            }
        };

        let (Some(regex), Ok(text)) = (&self.kept[position].compiled, str::from_utf8(text)) else {
            return Ok(false);
        };
        if ignores_case(source) {
            return Ok(regex.is_match(&text.chars().map(fold_case).collect::<String>()));
        }
        Ok(regex.is_match(text))
    }
}

/// Returns the automaton of a pattern, or `None` if it is invalid.
fn compile(source: &[u8], usage: PatternUse, for_ascii: bool) -> Result<Option<Regex>, Stop> {
    let Some(translated) = translate(source, usage, for_ascii)? else {
        return Ok(None);
    };
    match RegexBuilder::new(&translated).size_limit(MAX_SIZE).build() {
        // Only a pattern that misleads the translation, with comments, still has a capture group.
        Ok(regex) => Ok((regex.captures_len() == 1).then_some(regex)),
        Err(error) if error.to_string().contains("size limit") => Err(Stop::PatternTooLarge),
        Err(_) => Ok(None),
    }
}

/// Returns true if the whole pattern ignores case. `regex-lite` ignores only the case of ASCII
/// letters, so the other letters of the pattern and of the text then go through [`fold_case`].
fn ignores_case(source: &[u8]) -> bool {
    source.starts_with(b"(?i)") && !source.windows(3).any(|window| window == b"?-i")
}

/// Returns the lower case of a letter outside ASCII, and any other character unchanged.
fn fold_case(character: char) -> char {
    let mut lower = character.to_lowercase();
    match (lower.next(), lower.next()) {
        (Some(lower), None) if !character.is_ascii() => lower,
        _ => character,
    }
}

/// Returns the pattern for `regex-lite`, or `None` if `source` is found to be invalid. With
/// `for_ascii` the result is valid only for ASCII texts.
fn translate(source: &[u8], usage: PatternUse, for_ascii: bool) -> Result<Option<String>, Stop> {
    let Ok(text) = str::from_utf8(source) else {
        return Ok(None);
    };

    let mut translator = Translator {
        rest: text.chars(),
        output: String::new(),
        usage,
        for_ascii,
        ignores_case: ignores_case(source),
        is_in_class: false,
        open_groups: 0,
    };

    while let Some(character) = translator.rest.next() {
        if translator.translate(character).is_none() {
            return Ok(None);
        }
        if translator.output.len() > MAX_SIZE {
            return Err(Stop::PatternTooLarge);
        }
    }

    Ok(Some(match usage {
        PatternUse::Match => format!(r"\A(?:{})\z", translator.output),
        PatternUse::Search | PatternUse::Operator => translator.output,
    }))
}

/// The state of one translation. Its methods return `None` if the pattern is invalid.
struct Translator<'s> {
    rest: Chars<'s>,
    output: String,
    usage: PatternUse,
    for_ascii: bool,
    ignores_case: bool,
    /// True between the brackets of a character class.
    is_in_class: bool,
    open_groups: usize,
}

impl<'s> Translator<'s> {
    /// Translates `character`, and the following characters that belong to it.
    fn translate(&mut self, character: char) -> Option<()> {
        // The functions `match` and `search` take an I-Regexp (RFC 9485); the operator `=~` does
        // not.
        let is_i_regexp = self.usage != PatternUse::Operator;
        match (character, self.is_in_class) {
            ('\\', _) => self.escape()?,
            ('(', false) => self.open_group()?,
            (')', false) => {
                self.open_groups = self.open_groups.checked_sub(1)?;
                self.output.push(')');
            }
            ('.', false) if is_i_regexp => self.output.push_str(r"[^\n\r]"),
            ('[', false) => {
                self.is_in_class = true;
                self.output.push('[');
                // A `]` at the start of a class does not close it.
                for sign in ["^", "]"] {
                    if self.accept(sign) {
                        self.output.push_str(sign);
                    }
                }
            }
            // A class inside a class can only be a named one, such as `[:alpha:]`.
            ('[', true) => {
                let name = self.take_until(']')?;
                self.output.extend(["[", name, "]"]);
            }
            (']', true) => {
                self.is_in_class = false;
                self.output.push(']');
            }
            // Rust's syntax reserves `&&` and `~~` in a class.
            ('&' | '~', true) if is_i_regexp => self.output.extend(['\\', character]),
            _ if self.ignores_case => self.output.push(fold_case(character)),
            _ => self.output.push(character),
        }
        Some(())
    }

    /// Reads `prefix` if it comes next, and returns true if it did.
    fn accept(&mut self, prefix: &str) -> bool {
        let rest = self.rest.as_str().strip_prefix(prefix);
        rest.map(|rest| self.rest = rest.chars()).is_some()
    }

    /// Reads up to and including `end`, and returns the text before it.
    fn take_until(&mut self, end: char) -> Option<&'s str> {
        let (taken, rest) = self.rest.as_str().split_once(end)?;
        self.rest = rest.chars();
        Some(taken)
    }

    /// Translates the start of a group into one that does not capture.
    fn open_group(&mut self) -> Option<()> {
        self.open_groups += 1;
        if self.accept("?P<") || self.accept("?<") {
            self.take_until('>')
                .filter(|name| !name.starts_with(['=', '!']))?;
        } else if self.accept("?") {
            self.output.push_str("(?");
            return Some(());
        }
        self.output.push_str("(?:");
        Some(())
    }

    /// Translates what follows a backslash.
    fn escape(&mut self) -> Option<()> {
        let letter = self.rest.next()?;
        let negated = letter.is_ascii_uppercase();
        match letter {
            'p' | 'P' => {
                let name = if self.accept("{") {
                    self.take_until('}')?
                } else {
                    let name = self.rest.as_str().get(..1)?;
                    self.rest.next();
                    name
                };
                if !CATEGORIES.split(' ').any(|category| category == name) {
                    return None;
                }
                self.class(&[name], negated, "");
            }
            // The Unicode general categories: Nd digits, L letters, M marks, Nl letter numbers,
            // Pc connectors such as `_`, and Z separators.
            'd' | 'D' if !self.for_ascii => self.class(&["Nd"], negated, ""),
            'w' | 'W' if !self.for_ascii => self.class(&["L", "M", "Nd", "Nl", "Pc"], negated, ""),
            's' if !self.for_ascii => self.class(&["Z"], false, r"\s\x85"),
            'S' if !self.for_ascii && !self.is_in_class => {
                self.output.push_str("[^");
                self.ranges(&["Z"], false);
                self.output.push_str(r"\s\x85]");
            }
            _ => self.output.extend(['\\', letter]),
        }
        Some(())
    }

    /// Writes a class, or a part of the open class, with the given ranges and the class items `more`.
    fn class(&mut self, categories: &[&str], negated: bool, more: &str) {
        let is_own_class = !self.is_in_class;
        self.output.extend(is_own_class.then_some('['));
        self.ranges(categories, negated);
        self.output.push_str(more);
        self.output.extend(is_own_class.then_some(']'));
    }

    /// Writes the ranges of the characters that are in one of `categories`, or else in none of them.
    fn ranges(&mut self, categories: &[&str], negated: bool) {
        let last = if self.for_ascii { '\x7F' } else { char::MAX };
        for (start, end) in characters_of(categories, negated) {
            if start <= last {
                let (start, end) = (u32::from(start), u32::from(end.min(last)));
                // Writing to a string cannot fail.
                let _: std::fmt::Result = write!(self.output, r"\x{{{start:X}}}-\x{{{end:X}}}");
            }
        }

        if self.for_ascii {
            // A class must not be empty, and no ASCII text has this character.
            self.output.push_str(r"\x80-\x80");
        }
    }
}

/// Returns the ranges of the characters that are in one of `categories`, or else in none of them.
fn characters_of(categories: &[&str], negated: bool) -> Vec<(char, char)> {
    let items: String = categories
        .iter()
        .flat_map(|name| [r"\p{gc=", name, "}"])
        .collect();
    let class = format!("[{}{items}]", if negated { "^" } else { "" });
    match regex_syntax::parse(&class).map(Hir::into_kind) {
        Ok(HirKind::Class(Class::Unicode(class))) => class
            .iter()
            .map(|range| (range.start(), range.end()))
            .collect(),
        // Zl and Zp have only one character.
        Ok(HirKind::Literal(literal)) => {
            let text = String::from_utf8_lossy(&literal.0);
            text.chars().map(|only| (only, only)).collect()
        }
        _ => Vec::new(),
    }
}

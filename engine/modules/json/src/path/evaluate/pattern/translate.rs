//! Rewrites a pattern into the syntax of `regex-lite`, which knows nothing of Unicode classes.
//!
//! The input is an I-Regexp (RFC 9485) or has the syntax of Rust's `regex`. Both are read alike,
//! except for `.`, so `match()` and `search()` also accept `\d`, `(?i)` and the like.

use std::fmt::Write;
use std::str::Chars;
use std::sync::LazyLock;

use unicode_general_category::get_general_category;

use super::{MAX_SIZE, Spend};
use crate::path::evaluate::budget::Stop;
use crate::path::syntax::PatternUse;

/// A range of characters with the same general category: the first, the last, and the category.
type Run = (char, char, &'static str);

/// The runs of all ASCII characters.
static ASCII_RUNS: LazyLock<Vec<Run>> = LazyLock::new(|| runs_up_to('\x7F'));

/// The runs of all characters. Finding them takes a few milliseconds, once.
static ALL_RUNS: LazyLock<Vec<Run>> = LazyLock::new(|| runs_up_to(char::MAX));

/// The names of the general categories that I-Regexp knows.
const CATEGORIES: &str = "L Ll Lm Lo Lt Lu M Mc Me Mn N Nd Nl No P Pc Pd Pe Pf Pi Po Ps Z Zl Zp Zs S Sc Sk Sm So C Cc Cf Cn Co";

fn runs_up_to(last: char) -> Vec<Run> {
    let mut runs = Vec::new();
    let mut previous = None;
    for character in '\0'..=last {
        let category = get_general_category(character);
        match runs.last_mut() {
            Some((_, last, _)) if previous == Some(category) => *last = character,
            _ => runs.push((character, character, category.abbreviation())),
        }
        previous = Some(category);
    }
    runs
}

/// Returns true if the whole pattern ignores case. `regex-lite` ignores only the case of ASCII
/// letters, so the other letters of the pattern and of the text then go through [`fold_case`].
pub(super) fn ignores_case(source: &[u8]) -> bool {
    source.starts_with(b"(?i)") && !source.windows(3).any(|window| window == b"?-i")
}

/// Returns the lower case of a letter outside ASCII, and any other character unchanged.
pub(super) fn fold_case(character: char) -> char {
    let mut lower = character.to_lowercase();
    match (lower.next(), lower.next()) {
        (Some(lower), None) if !character.is_ascii() => lower,
        _ => character,
    }
}

/// Returns the pattern for `regex-lite`, or `None` if `source` is found to be invalid. With
/// `for_ascii` the result is valid only for ASCII texts.
pub(super) fn translate(
    source: &[u8],
    usage: PatternUse,
    for_ascii: bool,
    spend: Spend<'_>,
) -> Result<Option<String>, Stop> {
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
        steps: 0,
    };

    while let Some(character) = translator.rest.next() {
        let is_valid = translator.translate(character).is_some();
        spend(1 + std::mem::take(&mut translator.steps))?;
        if !is_valid {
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
    /// The steps that have been taken but not yet counted.
    steps: usize,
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
        let runs: &[Run] = if self.for_ascii {
            &ASCII_RUNS
        } else {
            &ALL_RUNS
        };
        self.steps += runs.len() * (1 + categories.len());

        // A run is the first and the last of some consecutive characters, and their category.
        let is_member =
            |run: &Run| categories.iter().any(|name| run.2.starts_with(name)) != negated;
        for adjacent in runs.chunk_by(|a, b| is_member(a) == is_member(b)) {
            if let (Some(first), Some(last)) = (adjacent.first(), adjacent.last())
                && is_member(first)
            {
                let first = u32::from(first.0);
                let last = u32::from(last.1);
                // Writing to a string cannot fail.
                let _: std::fmt::Result = write!(self.output, r"\x{{{first:X}}}-\x{{{last:X}}}");
            }
        }

        if self.for_ascii {
            // A class must not be empty, and no ASCII text has this character.
            self.output.push_str(r"\x80-\x80");
        }
    }
}

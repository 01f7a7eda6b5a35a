//! Compiles and runs the regular expressions of filters, and counts the steps that this takes.
//!
//! The engine is `regex-lite`. A search takes at most the length of the text times the size of the
//! compiled pattern, and this product is counted before the search starts.

mod translate;

use regex_lite::{Regex, RegexBuilder};

use super::budget::Stop;
use crate::path::syntax::PatternUse;

/// The longest pattern, in bytes.
const MAX_LENGTH: usize = 16 * 1024;

/// The largest size of a translated pattern and of a compiled one, in bytes.
const MAX_SIZE: usize = 1 << 20;

/// The number of compiled patterns that one evaluation keeps.
const MAX_KEPT: usize = 16;

/// A function that counts steps, and fails if there are too many.
type Spend<'s> = &'s mut dyn FnMut(usize) -> Result<(), Stop>;

#[derive(Default)]
pub(super) struct Patterns {
    kept: Vec<Pattern>,
}

struct Pattern {
    source: Vec<u8>,
    usage: PatternUse,
    /// True if the pattern is valid only for ASCII texts. Its Unicode classes are then small.
    for_ascii: bool,
    /// The automaton and an upper bound of its size in bytes, or `None` for an invalid pattern.
    compiled: Option<(Regex, usize)>,
}

impl Patterns {
    /// Returns true if the pattern `source` matches `text`. An invalid pattern matches nothing.
    pub(super) fn is_match(
        &mut self,
        source: &[u8],
        usage: PatternUse,
        text: &[u8],
        spend: Spend<'_>,
    ) -> Result<bool, Stop> {
        // Charge the budget for searching the cache `kept`, and for the ASCII test of the text.
        spend(8 + (source.len() * self.kept.len() + text.len()) / 32)?;

        let for_ascii = text.is_ascii();
        let is_wanted = |kept: &Pattern| {
            kept.usage == usage && kept.for_ascii == for_ascii && kept.source == source
        };
        let position = match self.kept.iter().position(is_wanted) {
            Some(position) => position,
            None => {
                let compiled = compile(source, usage, for_ascii, spend)?;
                self.kept.truncate(MAX_KEPT - 1);
                self.kept.push(Pattern {
                    source: source.to_vec(),
                    usage,
                    for_ascii,
                    compiled,
                });
                self.kept.len() - 1
            }
        };

        let (Some((regex, size)), Ok(text)) = (&self.kept[position].compiled, str::from_utf8(text))
        else {
            return Ok(false);
        };
        // A search costs up to the length of the text times the size of the automaton.
        spend((text.chars().count() + 1).saturating_mul(size / 64))?;
        if !for_ascii && translate::ignores_case(source) {
            return Ok(regex.is_match(&text.chars().map(translate::fold_case).collect::<String>()));
        }
        Ok(regex.is_match(text))
    }
}

/// Returns the automaton of a pattern and an upper bound of its size, or `None` if it is invalid.
fn compile(
    source: &[u8],
    usage: PatternUse,
    for_ascii: bool,
    spend: Spend<'_>,
) -> Result<Option<(Regex, usize)>, Stop> {
    if source.len() > MAX_LENGTH {
        return Err(Stop::PatternTooLarge);
    }
    let Some(translated) = translate::translate(source, usage, for_ascii, spend)? else {
        return Ok(None);
    };

    // `regex-lite` does not tell the size of an automaton, but it refuses one above a given limit.
    let mut size = 512;
    while size <= MAX_SIZE {
        // Charge each attempt to compile: more for a longer pattern and for a higher limit.
        spend(100 + 4 * translated.len() + size / 8)?;
        match RegexBuilder::new(&translated).size_limit(size).build() {
            // A search needs memory for each state times each capture group. Only a pattern that
            // misleads the translation, with comments, can still have such a group.
            Ok(regex) => return Ok((regex.captures_len() == 1).then_some((regex, size))),
            Err(error) if error.to_string().contains("size limit") => size *= 2,
            Err(_) => return Ok(None),
        }
    }
    Err(Stop::PatternTooLarge)
}

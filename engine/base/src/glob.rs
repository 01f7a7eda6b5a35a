//! Glob patterns, as KEYS, PSUBSCRIBE, ACL rules and CONFIG GET use them.
//!
//! `*` matches any number of bytes, `?` one byte, `[abc]` one of these bytes, `[^a]` any other byte, `[a-z]`
//! a range (its ends in either order), and `\x` the byte `x` itself. A class without a closing bracket ends
//! with the pattern. A backslash at the end of the pattern matches a backslash.
//!
//! Cost: O(pattern x text) in the worst case, because only the last `*` is retried.
//! Source: the public description of KEYS. Special cases behave as in Redis.

use crate::budget::{Budget, OverBudget};
use std::convert::Infallible;

/// Reading this many bytes of a pattern takes one step.
const BYTES_PER_STEP: u64 = 3;
/// The budget is asked after this many bytes.
const UNPAID_MAX: u64 = 4096;

/// Patterns that people write are seldom longer.
const USUAL_PATTERN_BYTES: usize = 64;
/// The names of keys, fields and channels are seldom longer.
const USUAL_TEXT_BYTES: usize = 256;

/// See [`is_costly`].
const RETRIED_BYTES_MAX: usize = 256;
/// The reason for refusing a pattern that [`is_costly`].
pub const TOO_COSTLY: &str =
    "The pattern has more than 256 bytes after a '*' and before the next one";

/// Selects whether a glob pattern distinguishes upper and lower case in ASCII letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CaseFold {
    /// Case matters: `a` does not match `A`.
    Sensitive,
    /// Case is ignored: `a` matches `A`.
    Insensitive,
}

impl CaseFold {
    #[inline]
    const fn fold(self, byte: u8) -> u8 {
        match self {
            Self::Sensitive => byte,
            Self::Insensitive => byte.to_ascii_lowercase(),
        }
    }
}

/// Whether `text` as a whole matches `pattern`.
#[must_use]
pub fn matches(pattern: &[u8], text: &[u8], fold: CaseFold) -> bool {
    let Ok(is_match) = matches_paying(pattern, text, fold, |_| Ok::<_, Infallible>(()));
    is_match
}

/// Like [`matches()`], for a pattern or a text that a client has chosen.
///
/// # Errors
/// When `budget` has too few steps.
pub fn matches_within(
    pattern: &[u8],
    text: &[u8],
    fold: CaseFold,
    budget: &Budget,
) -> Result<bool, OverBudget> {
    let mut unpaid = 0;
    let is_match = matches_paying(pattern, text, fold, |bytes| {
        unpaid += bytes as u64;
        if unpaid < UNPAID_MAX {
            return Ok(());
        }
        budget.spend(std::mem::take(&mut unpaid) / BYTES_PER_STEP)
    })?;
    budget.spend(unpaid / BYTES_PER_STEP)?;
    Ok(is_match)
}

/// Whether `text` matches `pattern`. Calls `pay` with the number of pattern bytes that each step
/// reads, so that the caller can limit the work: an error from `pay` ends the match.
#[inline]
fn matches_paying<E>(
    pattern: &[u8],
    text: &[u8],
    fold: CaseFold,
    mut pay: impl FnMut(usize) -> Result<(), E>,
) -> Result<bool, E> {
    if text.is_empty() {
        // As in Redis, even `*` does not match an empty text.
        return Ok(pattern.is_empty());
    }

    // Keys often share a long prefix with the pattern, and a plain comparison passes it faster than the loop below.
    let pairs = pattern.iter().zip(text);
    let common = pairs
        .take_while(|(wanted, byte)| wanted == byte && !is_special(**wanted))
        .count();
    pay(common)?;

    let mut pattern_pos = common;
    let mut text_pos = common;
    // After a mismatch, matching resumes at these offsets: in the pattern after the last `*`, and in the text.
    let mut retry: Option<(usize, usize)> = None;
    loop {
        if pattern.get(pattern_pos) == Some(&b'*') {
            pay(1)?;
            pattern_pos += 1;
            if pattern_pos == pattern.len() {
                return Ok(true);
            }
            retry = Some((pattern_pos, text_pos));
            continue;
        }

        // The number of pattern bytes that have matched the next byte of the text, or `None` for a mismatch.
        let step = match text.get(text_pos) {
            None if pattern_pos == pattern.len() => return Ok(true),
            // The text has ended before the pattern. Letting an earlier `*` match more bytes cannot help.
            None => return Ok(false),
            Some(_) if pattern_pos == pattern.len() => None,
            Some(&byte) => {
                let (is_match, used) = match_one(&pattern[pattern_pos..], byte, fold);
                pay(used)?;
                is_match.then_some(used)
            }
        };

        if let Some(used) = step {
            debug_assert!(
                (1..=pattern.len() - pattern_pos).contains(&used),
                "an element is a part of the pattern"
            );
            pattern_pos += used;
            text_pos += 1;
        } else if let Some((behind_star, tried)) = retry {
            // Let the last `*` match one more byte, and then all bytes at which the rest of the pattern cannot begin.
            let skipped = bytes_before(pattern[behind_star], &text[tried + 1..], fold);
            pay(skipped)?;
            pattern_pos = behind_star;
            text_pos = tried + 1 + skipped;
            retry = Some((pattern_pos, text_pos));
        } else {
            return Ok(false);
        }
    }
}

/// How many bytes at the start of `text` differ from `wanted`, a byte of a pattern. 0 if that byte is special.
#[inline]
fn bytes_before(wanted: u8, text: &[u8], fold: CaseFold) -> usize {
    if is_special(wanted) {
        return 0;
    }
    let differs = |byte: &&u8| fold.fold(**byte) != fold.fold(wanted);
    text.iter().take_while(differs).count()
}

/// Whether `pattern` contains `*`, `?` or `[`, and so is more than a plain name.
#[must_use]
pub fn is_pattern(pattern: &[u8]) -> bool {
    pattern
        .iter()
        .any(|byte| matches!(byte, b'*' | b'?' | b'['))
}

/// The bytes of `pattern` before its first special character. If case matters, each matching text begins with them.
#[must_use]
pub fn literal_prefix(pattern: &[u8]) -> &[u8] {
    let len = pattern.iter().position(|byte| is_special(*byte));
    &pattern[..len.unwrap_or(pattern.len())]
}

#[inline]
const fn is_special(byte: u8) -> bool {
    matches!(byte, b'*' | b'?' | b'[' | b'\\')
}

/// The steps to allow for matching a text that is read only once. They suffice for any pattern and text of usual lengths,
/// although a `*` makes the matcher read the pattern again for each byte of the text.
#[must_use]
#[inline]
pub fn usual_steps(pattern: &[u8], text: &[u8]) -> u64 {
    let bytes_read = pattern.len().min(USUAL_PATTERN_BYTES) * text.len().min(USUAL_TEXT_BYTES);
    bytes_read as u64 / BYTES_PER_STEP
}

/// Whether matching `pattern` may read more than 256 of its bytes for each byte of a text. Such a pattern is refused where it
/// would be stored, because a notification or an ACL check has no budget and must not be skipped.
#[must_use]
pub fn is_costly(pattern: &[u8]) -> bool {
    let mut at = 0;
    let mut behind_star = None;
    while let Some(byte) = pattern.get(at) {
        if *byte == b'*' {
            at += 1;
            behind_star = Some(at);
        } else {
            at += match_one(&pattern[at..], 0, CaseFold::Sensitive).1;
        }
        if behind_star.is_some_and(|start| at - start > RETRIED_BYTES_MAX) {
            return true;
        }
    }
    false
}

/// Whether the first element of `pattern` matches `byte`, and its length. `pattern` must not be empty or begin
/// with `*`.
#[inline]
fn match_one(pattern: &[u8], byte: u8, fold: CaseFold) -> (bool, usize) {
    debug_assert!(
        !matches!(pattern, [] | [b'*', ..]),
        "the pattern begins with an element for one byte"
    );
    match pattern {
        [b'?', ..] => (true, 1),
        [b'[', class @ ..] => {
            let (holds, len) = match_class(class, byte, fold);
            (holds, 1 + len)
        }
        [b'\\', literal, ..] => (fold.fold(*literal) == fold.fold(byte), 2),
        [literal, ..] => (fold.fold(*literal) == fold.fold(byte), 1),
        [] => (false, 0),
    }
}

/// Whether the character class matches `byte`, and the length of the class. `class` starts after the opening
/// bracket; the length includes the closing one.
fn match_class(class: &[u8], byte: u8, fold: CaseFold) -> (bool, usize) {
    let byte = fold.fold(byte);
    let negated = class.first() == Some(&b'^');
    let mut at = usize::from(negated);
    let mut found = false;

    loop {
        match &class[at..] {
            [b'\\', literal, ..] => {
                found |= fold.fold(*literal) == byte;
                at += 2;
            }
            [b']', ..] => {
                at += 1;
                break;
            }
            [] => break,
            [from, b'-', to, ..] => {
                let low = *from.min(to);
                let high = *from.max(to);
                found |= (fold.fold(low)..=fold.fold(high)).contains(&byte);
                at += 3;
            }
            [literal, ..] => {
                found |= fold.fold(*literal) == byte;
                at += 1;
            }
        }
    }

    (found != negated, at)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn glob(pattern: &str, text: &str) -> bool {
        matches(pattern.as_bytes(), text.as_bytes(), CaseFold::Sensitive)
    }

    #[test]
    fn stars_match_any_text_and_question_marks_one_byte() {
        for (pattern, text) in [
            ("a*c", "abbc"),
            ("a*", "a"),
            ("?b?", "abc"),
            ("**a**", "xa"),
            ("", ""),
        ] {
            assert!(glob(pattern, text), "{pattern} {text}");
        }
        for (pattern, text) in [
            ("?", ""),
            ("*", ""),
            ("a*c", "abcd"),
            ("", "a"),
            ("a", ""),
            ("a?", "a"),
        ] {
            assert!(!glob(pattern, text), "{pattern} {text}");
        }
    }

    #[test]
    fn a_star_tries_every_place_where_the_rest_can_begin() {
        for pattern in ["*:meta", "*\\:meta", "*[:]meta", "*?meta", "*:m*:m*"] {
            assert!(glob(pattern, "user:1::me:meta"), "{pattern}");
            assert!(!glob(pattern, "user:1:met"), "{pattern}");
        }
        assert!(matches(b"*M*y", b"abcmemorY", CaseFold::Insensitive));
        assert!(!glob("*M*", "abcmemory"));
    }

    #[test]
    fn classes_support_ranges_negation_and_escapes() {
        for (pattern, text) in [
            ("h[ae]llo", "hallo"),
            ("h[^e]llo", "hallo"),
            ("[z-a]", "m"),
            ("[\\]]", "]"),
            ("[^]", "x"),
            ("[ab", "b"),
            ("[a-]", "]"),
        ] {
            assert!(glob(pattern, text), "{pattern} {text}");
        }
        for (pattern, text) in [
            ("h[^e]llo", "hello"),
            ("[]", "]"),
            ("[a-c]", "d"),
            ("[ab", "c"),
        ] {
            assert!(!glob(pattern, text), "{pattern} {text}");
        }
    }

    #[test]
    fn backslash_escapes_special_characters() {
        assert!(glob("a\\*", "a*"));
        assert!(!glob("a\\*", "ab"));
        assert!(glob("a\\", "a\\"));
    }

    #[test]
    fn case_is_ignored_only_on_request() {
        assert!(matches(
            b"MAX[M-N]*\\Y",
            b"maxmemory",
            CaseFold::Insensitive
        ));
        assert!(!glob("MAX*", "maxmemory"));
    }

    #[test]
    fn only_a_long_part_after_a_star_is_costly() {
        let costly = |form: &str, len| is_costly(form.replace('#', &"a".repeat(len)).as_bytes());
        for form in ["#", "#*", "\\*#", "[*]#"] {
            assert!(!costly(form, 1000), "{form}");
        }
        assert!(!costly("*#*#", 256));
        for form in ["*##", "a*#?#*", "*[#*#]", "*#\\*#"] {
            assert!(costly(form, 129), "{form}");
        }
    }

    #[test]
    fn many_stars_do_not_cause_exponential_time() {
        let pattern = "a*".repeat(40) + "b";
        assert!(!glob(&pattern, &"a".repeat(4000)));
    }
}

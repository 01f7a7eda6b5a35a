//! Glob patterns for keys and channels. Exact names and prefixes are matched by a plain comparison.

use dovetail_base::glob::{self, CaseFold};

/// The kind of a glob pattern, which decides whether a plain comparison is enough to match it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// The pattern has no special characters.
    Exact,
    /// The only special character of the pattern is a `*` at the end.
    Prefix,
    /// Any other pattern: it needs full glob matching.
    Glob,
}

/// The first eight bytes of a name, padded with zeros. Comparing them rules out most patterns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Beginning(u64);

impl Beginning {
    /// Takes the first eight bytes of `name`.
    #[inline]
    pub(super) fn of(name: &[u8]) -> Self {
        if let Some(first) = name.first_chunk() {
            return Self(u64::from_le_bytes(*first));
        }
        let bytes = name.iter().rev();
        Self(bytes.fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    }
}

/// A glob pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pattern {
    /// The first bytes of every matching name. Only the bits in `known_bits` count.
    beginning: Beginning,
    /// A mask for `beginning`: it selects the literal characters before the pattern's first special character.
    known_bits: u64,
    text: Box<[u8]>,
    shape: Shape,
}

impl Pattern {
    /// Prepares a pattern.
    pub(super) fn new(text: &[u8]) -> Self {
        let special = |byte: &u8| matches!(byte, b'*' | b'?' | b'[' | b'\\');
        let first_special = text.iter().position(special);
        let shape = match first_special {
            None => Shape::Exact,
            Some(at) if at + 1 == text.len() && text[at] == b'*' => Shape::Prefix,
            Some(_) => Shape::Glob,
        };
        let literal = &text[..first_special.unwrap_or(text.len())];
        Self {
            beginning: Beginning::of(literal),
            known_bits: match literal.len() {
                0 => 0,
                len => u64::MAX >> (64 - 8 * len.min(8)),
            },
            text: text.into(),
            shape,
        }
    }

    /// The pattern as the operator has written it.
    pub(super) fn text(&self) -> &[u8] {
        &self.text
    }

    /// Whether `name` matches. `beginning` is the first eight bytes of `name`, which the caller computes once for
    /// all patterns.
    #[inline]
    pub(super) fn matches(&self, name: &[u8], beginning: Beginning) -> bool {
        (beginning.0 ^ self.beginning.0) & self.known_bits == 0 && self.matches_whole(name)
    }

    /// Whether all names that begin with `prefix` match. May return false for a complex pattern although they do.
    pub(super) fn matches_all_with(&self, prefix: &[u8]) -> bool {
        let is_plain = !self.text.iter().any(|byte| matches!(byte, b'[' | b'\\'));
        *self.text == *b"*" || (is_plain && self.text.ends_with(b"*") && self.matches_whole(prefix))
    }

    fn matches_whole(&self, name: &[u8]) -> bool {
        match self.shape {
            Shape::Exact => *self.text == *name,
            // As in Redis, no pattern with a `*` matches an empty name.
            Shape::Prefix => {
                !name.is_empty() && name.starts_with(&self.text[..self.text.len() - 1])
            }
            Shape::Glob => glob::matches(&self.text, name, CaseFold::Sensitive),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prepared_patterns_match_like_globs() {
        let texts = [
            "",
            "a",
            "ab",
            "a*",
            "*",
            "a?",
            "[a]",
            "a\\*",
            "*b",
            "a**",
            "\\",
            "a\0",
            "12345678",
            "123456789",
            "1234567*",
            "12345678*",
            "123456789*",
            "1234567?9",
        ];
        for pattern in texts {
            for name in texts.iter().chain(&["abc", "b", "aa"]) {
                let pattern = pattern.as_bytes();
                let name = name.as_bytes();
                assert_eq!(
                    Pattern::new(pattern).matches(name, Beginning::of(name)),
                    glob::matches(pattern, name, CaseFold::Sensitive),
                    "{} {}",
                    pattern.escape_ascii(),
                    name.escape_ascii()
                );
            }
        }
    }
}

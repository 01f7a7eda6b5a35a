//! Groups the keys of a recording into families, such as `session:*`, so that the user can say which may be lost.

use std::collections::{HashMap, HashSet};

/// A word of a name ends with one of these. An ID goes on to the end of its word, so it can contain the joiners.
const SEPARATORS: &[u8] = b":./|";
const JOINERS: &[u8] = b"-_{";
/// A word without digits is an ID too, such as a user's name, if it has more alternatives than this, and fewer keys than that.
const ALTERNATIVES_MAX: usize = 50;
const KEYS_OF_ID_MAX: usize = 20;
const PATTERN_BYTES_MAX: usize = 48;

/// The keys of a database whose names differ only in their IDs, such as `session:17` and `session:9f3a`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Family {
    pub(crate) db: u32,
    /// A glob pattern that matches all its keys.
    pub(crate) pattern: String,
    /// How many names the application has used, and how many of these the parameter `evictable` matches.
    pub(crate) names: usize,
    pub(crate) evictable: usize,
    /// The keys that have existed at some time, their sizes, and those that have had a TTL.
    pub(crate) keys: usize,
    pub(crate) bytes: u64,
    pub(crate) with_ttl: usize,
    /// Whether the application writes evictable keys of it as it would write state.
    pub(crate) looks_like_state: bool,
}

impl Family {
    /// Whether the application has looked for many such keys and none has existed, as in an empty list of revoked tokens.
    pub(crate) const fn is_absent(&self) -> bool {
        self.keys == 0 && self.names >= KEYS_OF_ID_MAX
    }
}

/// The pattern of each name.
pub(super) fn patterns_of<'a>(names: impl Iterator<Item = &'a [u8]>) -> Vec<String> {
    let names = Vec::from_iter(names);
    let prefixes_with_digits = shared_prefixes(&names);
    let mask = |name: &&[u8]| match name.split_at(prefix_len(name)) {
        (prefix, rest) if prefixes_with_digits.contains(prefix) => {
            printable(prefix) + &without_ids(rest)
        }
        _ => without_ids(name),
    };
    let masked = Vec::from_iter(names.iter().map(mask));

    let mut keys_below: HashMap<&str, usize> = HashMap::new();
    let mut alternatives: HashMap<&str, usize> = HashMap::new();
    for (before, through) in masked.iter().flat_map(|name| prefixes(name)) {
        let keys = keys_below.entry(through).or_default();
        *alternatives.entry(before).or_default() += usize::from(*keys == 0);
        *keys += 1;
    }

    let is_id = |&(before, through): &(&str, &str)| {
        let is_rare =
            alternatives[before] > ALTERNATIVES_MAX && keys_below[through] < KEYS_OF_ID_MAX;
        is_rare || through.len() > PATTERN_BYTES_MAX
    };
    let pattern = |name: &String| match prefixes(name).find(is_id) {
        Some((before, _)) => format!("{before}*"),
        None => name.clone(),
    };
    masked.iter().map(pattern).collect()
}

/// The length of the first word with its separator; 0 if `name` has no separator.
fn prefix_len(name: &[u8]) -> usize {
    let separator = name.iter().position(|byte| SEPARATORS.contains(byte));
    separator.map_or(0, |at| at + 1)
}

/// The first words that look like IDs but begin many names, such as `2fa:` and `i18n:`.
fn shared_prefixes<'a>(names: &[&'a [u8]]) -> HashSet<&'a [u8]> {
    let mut counts: HashMap<&[u8], usize> = HashMap::new();
    for name in names {
        *counts.entry(&name[..prefix_len(name)]).or_default() += 1;
    }
    counts.retain(|prefix, count| *count >= KEYS_OF_ID_MAX && start_of_id(prefix) == Some(0));
    if counts.len() > ALTERNATIVES_MAX {
        counts.clear();
    }
    counts.into_keys().collect()
}

/// For each part of `name`, the text before it and the text up to its end.
fn prefixes(name: &str) -> impl Iterator<Item = (&str, &str)> {
    let ends_part = |byte: &u8| SEPARATORS.contains(byte) || JOINERS.contains(byte);
    let parts = name.as_bytes().split_inclusive(ends_part);
    parts.scan(0, |end, part| {
        let start = std::mem::replace(end, *end + part.len());
        Some((&name[..start], &name[..*end]))
    })
}

/// Each byte that a terminal, a shell or a list of patterns would misread becomes `?`.
fn printable(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            let is_plain = letter.is_alphanumeric() || letter.is_ascii_graphic();
            if is_plain && !"*[]\\,'".contains(letter) {
                text.push(letter);
            } else {
                text += &"?".repeat(letter.len_utf8());
            }
        }
        text += &"?".repeat(chunk.invalid().len());
    }
    text
}

/// Replaces each word with a digit by `*`.
fn without_ids(name: &[u8]) -> String {
    let mut pattern = String::new();
    for piece in name.split_inclusive(|byte| SEPARATORS.contains(byte)) {
        let separator = piece.last().filter(|byte| SEPARATORS.contains(byte));
        let word = &piece[..piece.len() - usize::from(separator.is_some())];
        let id = start_of_id(word);
        pattern += &printable(&word[..id.unwrap_or(word.len())]);
        pattern.extend(id.map(|_| '*'));
        pattern.extend(separator.copied().map(char::from));
    }
    pattern
}

/// Where the ID begins in a word such as `9f3a`, `task-9f3a` or `user17`.
fn start_of_id(word: &[u8]) -> Option<usize> {
    let digit = word.iter().position(u8::is_ascii_digit)?;
    let joiner = word[..digit]
        .iter()
        .rposition(|byte| JOINERS.contains(byte));
    let part = joiner.map_or(0, |joiner| joiner + 1);
    let is_name_with_number = word[digit..].iter().all(u8::is_ascii_digit)
        && !word[part..digit].iter().all(u8::is_ascii_hexdigit);
    Some(if is_name_with_number { digit } else { part })
}

#[cfg(test)]
mod tests {
    use dovetail_base::glob::{CaseFold, matches};

    use super::*;

    #[test]
    fn pattern_hides_the_ids_of_a_name_and_matches_it() {
        for (name, pattern) in [
            ("session:9f3a", "session:*"),
            ("session:ab12", "session:*"),
            ("user17", "user*"),
            ("user:17:cart", "user:*:cart"),
            (":1:sessions.cachek2x", ":*:sessions.*"),
            ("celery-task-meta-c41e07aa-77b0", "celery-task-meta-*"),
            ("a b,[c]\x1b", "a?b??c??"),
            ("s\u{e9}ance:17", "s\u{e9}ance:*"),
            ("orders", "orders"),
        ] {
            assert_eq!(patterns_of([name.as_bytes()].into_iter()), [pattern]);
            assert!(matches(
                pattern.as_bytes(),
                name.as_bytes(),
                CaseFold::Sensitive
            ));
        }
    }

    #[test]
    fn prefix_of_many_names_is_no_id() {
        let names = ["2fa", "i18n"].map(|prefix| (0..30).map(move |id| format!("{prefix}:{id}")));
        let names = Vec::from_iter(names.into_iter().flatten());
        let mut patterns = patterns_of(names.iter().map(String::as_bytes));
        patterns.dedup();
        assert_eq!(patterns, ["2fa:*", "i18n:*"]);
    }

    #[test]
    fn rare_words_among_many_are_ids() {
        let users =
            ('a'..='z').flat_map(|one| ('a'..='c').map(move |two| format!("user:{one}{two}:cart")));
        let names = Vec::from_iter(users.chain(["orders".to_owned()]));
        let mut patterns = patterns_of(names.iter().map(String::as_bytes));
        patterns.dedup();
        assert_eq!(patterns, ["user:*", "orders"]);
    }
}

//! Suggests the known word that is closest to a mistyped one.

use strsim::osa_distance;

/// Longer words get no suggestion: comparing them would take too long.
const LEN_MAX: usize = 64;
/// Shorter words get no suggestion: too many known words are similar to them.
const LEN_MIN: usize = 3;

/// The word in `known` that is nearest to `word`, ignoring case. A typing error is a missing, additional or wrong
/// character, or two swapped ones. A word of up to seven characters may have one error, longer words up to three.
pub fn nearest<'k>(word: &[u8], known: impl Iterator<Item = &'k str>) -> Option<&'k str> {
    if !(LEN_MIN..=LEN_MAX).contains(&word.len()) {
        return None;
    }
    let errors_max = (word.len() / 4).clamp(1, 3);
    let typed = folded(word);
    known
        .filter(|known| known.len().abs_diff(word.len()) <= errors_max)
        .map(|known| (osa_distance(&typed, &folded(known.as_bytes())), known))
        .filter(|(errors, _)| *errors <= errors_max)
        .min_by_key(|(errors, _)| *errors)
        .map(|(_, known)| known)
}

/// `text` in lower case, with one character for each byte.
fn folded(text: &[u8]) -> String {
    text.to_ascii_lowercase()
        .into_iter()
        .map(char::from)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: [&str; 5] = ["get", "set", "maxmemory", "maxmemory-policy", "port"];

    fn found(word: &str) -> Option<&'static str> {
        nearest(word.as_bytes(), KNOWN.into_iter())
    }

    #[test]
    fn a_word_with_a_typing_error_has_a_nearest_one() {
        assert_eq!(found("gte"), Some("get"));
        assert_eq!(found("PROT"), Some("port"));
        assert_eq!(found("ports"), Some("port"));
        assert_eq!(found("max-memory"), Some("maxmemory"));
        assert_eq!(found("maxmemory_polcy"), Some("maxmemory-policy"));
    }

    #[test]
    fn a_word_that_resembles_none_has_no_nearest_one() {
        for word in ["", "g", "xyz", "nosuch", "memory", "policy"] {
            assert_eq!(found(word), None, "{word}");
        }
        assert_eq!(found(&"x".repeat(1000)), None);
    }
}

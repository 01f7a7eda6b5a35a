//! Phonetic matching: words that sound alike have the same Double Metaphone code.

/// Words with fewer bytes are indexed without their codes.
const SHORTEST_INDEXED: usize = 3;

/// The primary code of a word in lower case. `None` if it has no letter that sounds.
#[cfg(feature = "phonetic")]
pub(crate) fn code(word: &[u8]) -> Option<String> {
    use rphonetic::{DoubleMetaphone, Encoder as _};
    // The library panics on some words that are not ASCII.
    let plain = |letter: char| match letter {
        '\u{e0}'..='\u{e6}' => Some('a'),
        '\u{e7}' | '\u{df}' => Some('s'),
        '\u{e8}'..='\u{eb}' => Some('e'),
        '\u{ec}'..='\u{ef}' => Some('i'),
        '\u{f1}' => Some('n'),
        '\u{f2}'..='\u{f6}' | '\u{f8}' | '\u{153}' => Some('o'),
        '\u{f9}'..='\u{fc}' => Some('u'),
        '\u{fd}' | '\u{ff}' => Some('y'),
        _ => letter.is_ascii().then_some(letter),
    };
    let word: String = super::utf8_lossy(word).chars().filter_map(plain).collect();
    Some(DoubleMetaphone::default().encode(&word)).filter(|code| !code.is_empty())
}

/// Without the feature no word has a code, and `Schema::check_features` refuses the queries that would need one.
#[cfg(not(feature = "phonetic"))]
pub(crate) const fn code(_: &[u8]) -> Option<String> {
    None
}

/// The code that is indexed beside a word of a document.
pub(crate) fn indexed_code(word: &[u8]) -> Option<String> {
    (word.len() >= SHORTEST_INDEXED).then(|| code(word))?
}

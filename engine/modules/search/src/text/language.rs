//! The languages of documents and queries, and their stemmers.

use super::{chinese, lacks_feature};
use frostem::{Algorithm, Stemmer};
use std::borrow::Cow;
use std::ops::Range;

/// The names with their codes in ISO 639-1 and their stemmers, in the order of their numbers in snapshots.
const LANGUAGES: [(&str, &str, Option<Algorithm>); 29] = [
    ("english", "en", Some(Algorithm::English)),
    ("arabic", "ar", Some(Algorithm::Arabic)),
    ("basque", "eu", Some(Algorithm::Basque)),
    ("catalan", "ca", Some(Algorithm::Catalan)),
    ("chinese", "zh", None),
    ("danish", "da", Some(Algorithm::Danish)),
    // The algorithm of Redis. Snowball 3 has given the name `dutch` to another one.
    ("dutch", "nl", Some(Algorithm::DutchPorter)),
    ("finnish", "fi", Some(Algorithm::Finnish)),
    ("french", "fr", Some(Algorithm::French)),
    ("german", "de", Some(Algorithm::German)),
    ("greek", "el", Some(Algorithm::Greek)),
    ("hindi", "hi", Some(Algorithm::Hindi)),
    ("hungarian", "hu", Some(Algorithm::Hungarian)),
    ("italian", "it", Some(Algorithm::Italian)),
    ("indonesian", "id", Some(Algorithm::Indonesian)),
    ("irish", "ga", Some(Algorithm::Irish)),
    ("lithuanian", "lt", Some(Algorithm::Lithuanian)),
    ("nepali", "ne", Some(Algorithm::Nepali)),
    ("norwegian", "no", Some(Algorithm::Norwegian)),
    ("portuguese", "pt", Some(Algorithm::Portuguese)),
    ("romanian", "ro", Some(Algorithm::Romanian)),
    ("russian", "ru", Some(Algorithm::Russian)),
    ("spanish", "es", Some(Algorithm::Spanish)),
    ("swedish", "sv", Some(Algorithm::Swedish)),
    ("tamil", "ta", Some(Algorithm::Tamil)),
    ("turkish", "tr", Some(Algorithm::Turkish)),
    ("armenian", "hy", Some(Algorithm::Armenian)),
    ("serbian", "sr", Some(Algorithm::Serbian)),
    ("yiddish", "yi", Some(Algorithm::Yiddish)),
];

/// Words with fewer bytes are indexed without their stems.
const SHORTEST_INDEXED: usize = 4;
/// Longer words have no stem: the time of a stemmer can grow with the square of the length.
const LONGEST_WORD: usize = 128;

/// A language. The default is English.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Language(u8);

impl Language {
    pub(crate) const CHINESE: Self = Self(4);

    /// The language with this name, in any case.
    pub(crate) fn from_name(name: &[u8]) -> Option<Self> {
        let mut all = (0..).zip(LANGUAGES);
        let found = all.find(|(_, (own_name, ..))| own_name.as_bytes().eq_ignore_ascii_case(name));
        found.map(|(number, _)| Self(number))
    }

    /// The language with this tag of BCP 47, such as `de` or `pt-BR`, or with this locale, such as `pt_BR`.
    pub(crate) fn from_tag(tag: &[u8]) -> Option<Self> {
        let code = tag.split(|byte| b"-_".contains(byte)).next()?;
        // Norwegian has a code for each of its two written forms, too.
        let is_norwegian = [b"nb", b"nn"]
            .iter()
            .any(|form| code.eq_ignore_ascii_case(*form));
        let code = if is_norwegian { b"no" } else { code };

        let mut all = (0..).zip(LANGUAGES);
        let found =
            all.find(|(_, (_, own_code, ..))| own_code.as_bytes().eq_ignore_ascii_case(code));
        found.map(|(number, _)| Self(number))
    }

    /// The language with this number in snapshots.
    pub(crate) fn from_number(number: u64) -> Option<Self> {
        let number = u8::try_from(number).ok()?;
        (usize::from(number) < LANGUAGES.len()).then_some(Self(number))
    }

    /// The name in lower case.
    pub(crate) fn name(self) -> &'static str {
        LANGUAGES[usize::from(self.0)].0
    }

    /// The number in snapshots.
    pub(crate) fn number(self) -> u64 {
        self.0.into()
    }

    /// Whether its words are found by a dictionary, because no spaces separate them.
    pub(crate) const fn is_chinese(self) -> bool {
        self.0 == Self::CHINESE.0
    }

    /// Refuses a language that this build cannot serve.
    pub(crate) fn check_feature(self) -> Result<(), String> {
        if self.is_chinese() && !cfg!(feature = "chinese") {
            return Err(lacks_feature("The language chinese", "chinese"));
        }
        Ok(())
    }

    /// Does now what would otherwise delay the first text in this language.
    pub(crate) fn prepare(self) {
        if self.is_chinese() {
            chinese::load();
        }
    }

    /// Where the shorter words are that are indexed beside a word of a document.
    #[inline]
    pub(crate) fn parts(self, word: &[u8]) -> Vec<Range<usize>> {
        if self.is_chinese() {
            chinese::parts(word)
        } else {
            Vec::new()
        }
    }

    /// The stem of a word in lower case, which may be the word itself. `None` if there is no stemmer for it.
    pub(crate) fn stem(self, word: &[u8]) -> Option<Cow<'_, str>> {
        let algorithm = LANGUAGES[usize::from(self.0)].2?;
        if word.len() > LONGEST_WORD {
            return None;
        }
        let stem = Stemmer::new(algorithm).stem(str::from_utf8(word).ok()?);
        (!stem.is_empty()).then_some(stem)
    }

    /// The stem that is indexed beside a word of a document.
    pub(crate) fn indexed_stem(self, word: &[u8]) -> Option<String> {
        let stem = (word.len() >= SHORTEST_INDEXED).then(|| self.stem(word))??;
        (stem.as_bytes() != word).then(|| stem.into_owned())
    }
}

//! Chinese word segmentation: splits a text without spaces into the words of a dictionary.

use std::ops::Range;

/// A longer run of Chinese characters is split in pieces. The library needs memory for each character of a piece.
const PIECE_BYTES: usize = 1 << 16;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Han,
    /// White space, and the punctuation outside ASCII.
    Separator,
    Other,
}

/// Which words a run of Chinese characters is cut into. The names are those of Jieba.
#[derive(Clone, Copy)]
enum Mode {
    /// The most likely words, which do not overlap.
    Accurate,
    /// All words of the dictionary that the run contains.
    Full,
}

/// Where the words of a part of a text are. A run of other characters, such as Latin letters, is one word.
#[derive(Debug)]
pub(crate) struct Words<'t> {
    text: &'t [u8],
    rest: Range<usize>,
    /// The words before `rest`.
    found: std::vec::IntoIter<Range<usize>>,
}

impl<'t> Words<'t> {
    pub(crate) fn new(text: &'t [u8], part: Range<usize>) -> Self {
        Self {
            text: &text[..part.end],
            rest: part,
            found: Default::default(),
        }
    }

    /// Takes the next run of characters that have one class.
    fn run(&mut self) -> Option<(Class, Range<usize>)> {
        let start = self.rest.start;
        let (class, _) = first_character(&self.text[start..])?;
        while let Some((next, bytes)) = first_character(&self.text[self.rest.start..])
            && next == class
            && (class != Class::Han || self.rest.start - start < PIECE_BYTES)
        {
            self.rest.start += bytes;
        }
        Some((class, start..self.rest.start))
    }
}

impl Iterator for Words<'_> {
    type Item = Range<usize>;

    fn next(&mut self) -> Option<Range<usize>> {
        loop {
            if let Some(word) = self.found.next() {
                return Some(word);
            }
            let (class, run) = self.run()?;
            match class {
                Class::Han => self.found = cut(self.text, run, Mode::Accurate).into_iter(),
                Class::Other if !self.text[run.clone()].iter().all(u8::is_ascii_punctuation) => {
                    return Some(run);
                }
                Class::Other | Class::Separator => {}
            }
        }
    }
}

/// The class and the length of the first character. A byte that is not UTF-8 counts as one.
fn first_character(text: &[u8]) -> Option<(Class, usize)> {
    let chunk = text[..text.len().min(4)].utf8_chunks().next()?;
    let Some(character) = chunk.valid().chars().next() else {
        return Some((Class::Other, 1));
    };

    let class = match u32::from(character) {
        0x3007 | 0x3400..=0x4dbf | 0x4e00..=0x9fff | 0xf900..=0xfaff | 0x2_0000..=0x3_ffff => {
            Class::Han
        }
        _ if character.is_alphanumeric() => Class::Other,
        // The blocks of punctuation: Latin-1, general, CJK, the middle dot, vertical, small and full-width forms.
        0xa0..=0xbf
        | 0x2000..=0x206f
        | 0x3000..=0x303f
        | 0x30fb
        | 0xfe10..=0xfe6f
        | 0xfeff..=0xffee => Class::Separator,
        _ if character.is_whitespace() => Class::Separator,
        _ => Class::Other,
    };
    Some((class, character.len_utf8()))
}

/// Whether `text` has a Chinese character.
pub(crate) fn has_han(text: &[u8]) -> bool {
    (0..text.len()).any(|at| matches!(first_character(&text[at..]), Some((Class::Han, _))))
}

/// The shorter words inside a word, except single characters. With them, a query for "data" finds "database".
pub(super) fn parts(word: &[u8]) -> Vec<Range<usize>> {
    /// The bytes of two usual characters. No single one has as many.
    const SHORTEST: usize = 6;
    if word.len() <= SHORTEST || !matches!(first_character(word), Some((Class::Han, _))) {
        return Vec::new();
    }
    let mut all = cut(word, 0..word.len(), Mode::Full);
    all.retain(|part| (SHORTEST..word.len()).contains(&part.len()));
    all
}

/// Replaces the full-width digits and small letters from `start` on by those of ASCII.
pub(crate) fn narrow(text: &mut Vec<u8>, start: usize) {
    let mut end = start;
    let mut at = start;
    while at < text.len() {
        let (byte, length) = match text[at..] {
            [0xef, 0xbc, digit @ 0x90..=0x99, ..] => (b'0' + (digit - 0x90), 3),
            [0xef, 0xbd, letter @ 0x81..=0x9a, ..] => (b'a' + (letter - 0x81), 3),
            _ => (text[at], 1),
        };
        text[end] = byte;
        end += 1;
        at += length;
    }
    text.truncate(end);
}

/// Unpacks the dictionary, unless this process has done so.
pub(super) fn load() {
    cut(b"", 0..0, Mode::Accurate);
}

/// The words of a run of Chinese characters.
///
/// No unknown words are guessed (HMM). The guess depends on the neighbours, so a query would not get the same one.
#[cfg(feature = "chinese")]
fn cut(text: &[u8], run: Range<usize>, mode: Mode) -> Vec<Range<usize>> {
    let start = run.start;
    let run = str::from_utf8(&text[run]).unwrap_or_default();
    // All values of this type share one dictionary.
    let jieba = jieba_rs::Jieba::new();
    let words = match mode {
        Mode::Accurate => jieba.cut(run, false),
        Mode::Full => jieba.cut_all(run),
    };
    let spans = words
        .iter()
        .map(|word| start + word.byte_start..start + word.byte_end);
    spans.collect()
}

/// Without the feature a run stays whole, and `Language::check_feature` refuses the queries for its words.
#[cfg(not(feature = "chinese"))]
fn cut(_: &[u8], run: Range<usize>, _: Mode) -> Vec<Range<usize>> {
    vec![run]
}

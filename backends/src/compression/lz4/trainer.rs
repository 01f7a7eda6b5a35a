//! Trains a dictionary for LZ4: it picks the segments of the samples whose substrings are most frequent.
//!
//! Shape: the samples are cut into as many *epochs* as the dictionary has segments. Each epoch contributes the segment whose
//! distinct *words* (substrings of six bytes) are most frequent in all samples. These words count as 0 from then on, so
//! that later segments add something new.
//! Source: Liao, Petri, Moffat and Wirth, "Effective Construction of Relative Lempel-Ziv Dictionaries", WWW 2016. Words are
//! counted by their hash, as in the FastCover trainer of Zstandard.

use super::{hash, word_at};
use dovetail_seam::compression::Samples;

/// With this size, the first 4 KiB of a value can reach the whole dictionary.
const DICTIONARY_BYTES: usize = 60 << 10;
const SEGMENT_BYTES: usize = 256;
const SEGMENTS_MAX: usize = DICTIONARY_BYTES / SEGMENT_BYTES;
/// An epoch is at least this long, so that there is something to choose from.
const EPOCH_BYTES_MIN: usize = 3 * SEGMENT_BYTES;
const WORD_BITS: u32 = 18;

/// Computes a dictionary for values like `samples`. It is empty if they have only a few hundred bytes.
#[must_use]
pub fn train(samples: &Samples) -> Vec<u8> {
    let bytes = samples.bytes();
    let mut counts = Counts {
        in_samples: vec![0; 1 << WORD_BITS],
        in_segment: vec![0; 1 << WORD_BITS],
    };
    for word in words_of(bytes) {
        counts.in_samples[word] += 1;
    }

    // The words of all samples would take eight times their memory, so only those of one epoch are kept.
    let word_count = words_of(bytes).len();
    let epoch_len = (word_count / SEGMENTS_MAX).max(EPOCH_BYTES_MIN);
    let mut segments = Vec::new();
    for epoch in 0..SEGMENTS_MAX.min(word_count / epoch_len) {
        let bytes = &bytes[epoch * epoch_len..];
        let words = Vec::from_iter(words_of(bytes).take(epoch_len));
        let start = counts.best_segment(&words);
        for word in &words[start..][..SEGMENT_BYTES] {
            counts.in_samples[*word] = 0;
        }
        segments.push(&bytes[start..][..SEGMENT_BYTES]);
    }

    // The first segments have the most frequent words. At the end of the dictionary, long values can still reach them.
    segments.reverse();
    segments.concat()
}

/// The hash of the word at each position of `bytes`.
fn words_of(bytes: &[u8]) -> impl ExactSizeIterator<Item = usize> {
    let windows = bytes.windows(size_of::<u64>());
    windows.map(|window| hash(word_at(window, 0), WORD_BITS))
}

/// How often each word occurs, by its hash.
struct Counts {
    in_samples: Vec<u32>,
    /// All 0 between two calls of [`Self::best_segment`].
    in_segment: Vec<u16>,
}

impl Counts {
    /// Slides a segment over the `words` of an epoch, and returns where it has the highest score.
    fn best_segment(&mut self, words: &[usize]) -> usize {
        let mut score = 0;
        let (mut best_start, mut best_score) = (0, 0);
        for (end, &entering) in words.iter().enumerate() {
            if self.in_segment[entering] == 0 {
                score += self.in_samples[entering];
            }
            self.in_segment[entering] += 1;

            let Some(start) = (end + 1).checked_sub(SEGMENT_BYTES) else {
                continue;
            };
            if score > best_score {
                (best_start, best_score) = (start, score);
            }

            let leaving = words[start];
            self.in_segment[leaving] -= 1;
            if self.in_segment[leaving] == 0 {
                score -= self.in_samples[leaving];
            }
        }

        for word in &words[words.len() - SEGMENT_BYTES..] {
            self.in_segment[*word] = 0;
        }
        best_start
    }
}

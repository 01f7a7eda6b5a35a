//! The formulas of the scorers, such as BM25 and TF-IDF. They round where Redis does, so that scores agree in all
//! digits.
//!
//! Source for BM25: Robertson and Zaragoza, "The Probabilistic Relevance Framework: BM25 and Beyond", 2009.

use crate::catalog::Document;
use dovetail_config::Scorer;

/// BM25: how soon more occurrences of a term cease to count.
const K1: f64 = 1.2_f32 as f64;
const K1_PLUS_ONE: f64 = 2.2_f32 as f64;
/// BM25: how much the length of a document counts.
const B: f64 = 0.5;

/// A scorer, with what it knows about the index and the request.
#[derive(Debug)]
pub(super) struct Scoring {
    pub(super) scorer: Scorer,
    /// The number of documents when the search began.
    pub(super) documents: u64,
    pub(super) mean_length: f64,
    /// PAYLOAD.
    pub(super) payload: Vec<u8>,
    /// `BM25STD_TANH_FACTOR`.
    pub(super) tanh_factor: f64,
}

impl Scoring {
    /// Whether all scores are 0: BM25STD relates a length to the mean length, and no document has text.
    pub(super) fn is_void(&self) -> bool {
        self.scorer.is_standard() && self.mean_length <= 0.0
    }

    /// The inverse document frequency of a term that occurs in `documents` documents.
    #[expect(clippy::cast_possible_truncation, reason = "Redis rounds here")]
    pub(super) fn idf(&self, documents: u64) -> f64 {
        let all = self.documents as f64;
        let some = documents.max(1) as f64;
        if self.scorer.is_standard() {
            f64::from(1.0 + ((all - some + 0.5) / (some + 0.5)) as f32).ln()
        } else {
            (1.0 + (all + 1.0) / some).log2().floor()
        }
    }

    /// The length normalization of BM25 for a document of this `length`: the term that is added to
    /// the frequency in the denominator.
    #[inline]
    pub(super) fn damping(&self, length: u32) -> f64 {
        match self.scorer {
            Scorer::Bm25 => K1 * (1.0 - B + B * self.mean_length),
            _ => K1 * (1.0 - B + B * f64::from(length) / self.mean_length),
        }
    }

    /// The score of one term.
    #[inline]
    pub(super) fn term(&self, idf: f64, frequency: u32, damping: f64) -> f64 {
        let frequency = f64::from(frequency);
        match self.scorer {
            Scorer::Standard | Scorer::Normalized | Scorer::Tanh => {
                idf * frequency * K1_PLUS_ONE / (frequency + damping)
            }
            Scorer::Bm25 => idf * frequency / (frequency + damping),
            Scorer::TfIdf | Scorer::TfIdfByLength => idf * frequency,
            Scorer::DisMax | Scorer::DocScore | Scorer::Hamming => frequency,
        }
    }

    /// By what TFIDF divides.
    pub(super) fn norm(&self, document: &Document<'_>) -> u32 {
        match self.scorer {
            Scorer::TfIdf => document.max_frequency,
            _ => document.length,
        }
    }

    /// The number of bits in which the payloads differ; `None` if their lengths do.
    pub(super) fn different_bits(&self, document: &Document<'_>) -> Option<u64> {
        let payload = document.payload?;
        let pairs = payload.iter().zip(&self.payload);
        (!payload.is_empty() && payload.len() == self.payload.len())
            .then(|| pairs.map(|(a, b)| u64::from((a ^ b).count_ones())).sum())
    }

    /// [`Self::total`] for BM25STD, and a document with the score `own`.
    #[inline]
    pub(super) fn standard_total(terms: f64, own: f32) -> f64 {
        let score = terms * f64::from(own);
        if score.is_nan() { 0.0 } else { score }
    }

    /// The score of a document whose terms have the score `terms` together. It is never NaN.
    #[inline]
    pub(super) fn total(&self, terms: f64, slop: u32, document: &Document<'_>) -> f64 {
        let own = f64::from(document.score);
        let score = match self.scorer {
            Scorer::Standard | Scorer::Normalized => Self::standard_total(terms, document.score),
            Scorer::Tanh => (terms * own / self.tanh_factor).tanh(),
            Scorer::Bm25 => terms * own / f64::from(slop),
            Scorer::TfIdf | Scorer::TfIdfByLength => {
                terms * own / f64::from(self.norm(document)) / f64::from(slop)
            }
            Scorer::DisMax => terms,
            Scorer::DocScore => own,
            Scorer::Hamming => self
                .different_bits(document)
                .map_or(0.0, |bits| 1.0 / (bits + 1) as f64),
        };
        if score.is_nan() { 0.0 } else { score }
    }
}

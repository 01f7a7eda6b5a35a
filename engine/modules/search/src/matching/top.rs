//! Top-k retrieval for BM25STD: scores the candidates in blocks, one term at a time, and only counts those that cannot be
//! among the best.
//!
//! Looking a term up in a document misses the CPU cache. So a first pass gives each document an upper bound, from its
//! [`crate::text::Peaks`]. Both passes do the arithmetic of [`super::check`] in the same order. So the scores
//! are the same in all digits, and a bound also decides ties.

use super::plan::{Kind, Part, Precision, Rest, Term, Union};
use super::scores::Scoring;
use crate::catalog::{Index, LOOKUP, Norms};
use crate::text::Bucket;
use dovetail_config::Scorer;
use dovetail_seam::index::{DocId, DocSet, Steps, TextFields};
use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;

/// A bit for each document of a block.
type Mask = u64;
/// A score for each document of a block. A mask says which are valid.
type Scores = [f64; BLOCK];

const BLOCK: usize = Mask::BITS as usize;
/// The largest k.
const WANTED_MAX: usize = 1024;
/// The most steps for one document, because a block cannot pause.
const CHECKING_MAX: u64 = 4096;
/// Up to this frequency, one more occurrence adds more to a score than rounding can take away.
const FREQUENCY_MAX: u32 = 1 << 20;

/// The positions of the documents in a mask.
fn slots(mut mask: Mask) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let slot = (mask != 0).then(|| mask.trailing_zeros() as usize);
        mask &= mask.wrapping_sub(1);
        slot
    })
}

/// Whether `test` holds for `part`, and for all parts below it that add to the score.
fn holds_for_all(part: &Part, test: fn(&Part) -> bool) -> bool {
    let below = match &part.kind {
        Kind::And(all) => &all.parts[..],
        Kind::Or(any) => &any.parts[..],
        Kind::Optional(inner) => std::slice::from_ref(&**inner),
        _ => &[],
    };
    test(part) && below.iter().all(|child| holds_for_all(child, test))
}

/// Whether a block can tell which candidates of `part` match: from the sets, and from the fields of terms.
fn suits_blocks(part: &Part) -> bool {
    part.precision != Precision::Unknown
        && match &part.kind {
            Kind::And(all) => !all.asks_for_positions(),
            Kind::Not(inner) => inner.precision == Precision::Exact,
            _ => true,
        }
}

/// Whether all candidates of `part` match, and a higher frequency never lowers their score.
fn has_bounds(part: &Part) -> bool {
    let idf = match part.kind {
        Kind::Word { idf, .. } => idf,
        _ => 0.0,
    };
    part.precision == Precision::Exact
        && idf >= 0.0
        && (0.0..=f64::from(f32::MAX)).contains(&part.weight)
}

/// The values that decide the rank of a hit.
#[derive(Clone, Copy)]
struct Ranked {
    score: f64,
    sequence: u64,
}

/// A search for the hits with the highest scores. Of two with the same, the one with the lower sequence is better.
pub(super) struct Top {
    rest: Rest,
    wanted: usize,
    has_bounds: bool,
    /// The best hits so far, the best first.
    best: Vec<Ranked>,
    /// The hits of the last block that were among the best when they were scored.
    pub(super) entered: Vec<(DocId, f64)>,
}

impl Top {
    /// Whether it can find the `wanted` best hits of a plan whose candidates are found. A document may take `steps_max`.
    pub(super) fn serves(plan: &Part, scoring: &Scoring, wanted: usize, steps_max: u64) -> bool {
        scoring.scorer == Scorer::Standard
            && (1..=WANTED_MAX).contains(&wanted)
            && plan.costs.checking <= CHECKING_MAX.min(steps_max / 4)
            && holds_for_all(plan, suits_blocks)
    }

    pub(super) fn new(plan: &Part, candidates: DocSet, wanted: usize) -> Self {
        Self {
            rest: candidates.into_iter(),
            wanted,
            has_bounds: holds_for_all(plan, has_bounds),
            best: Vec::new(),
            entered: Vec::new(),
        }
    }

    /// Scores the next block of candidates, and puts the hits that are among the best so far into
    /// `entered`. Returns the number of the block's other hits; `None` after the last block.
    pub(super) fn next_block(
        &mut self,
        index: &Index,
        scoring: &Scoring,
        plan: &mut Part,
        steps: &mut Steps,
    ) -> Option<u64> {
        let mut docs = [0; BLOCK];
        // Take only as many candidates as the remaining steps pay for, at about 4 steps each.
        let room =
            usize::try_from(steps.0 / 4).map_or(BLOCK, |affordable| affordable.clamp(1, BLOCK));
        let mut len = 0;
        for (slot, doc) in docs[..room].iter_mut().zip(&mut self.rest) {
            *slot = doc;
            len += 1;
        }
        if len == 0 {
            return None;
        }

        let mut block = Block::new(index, scoring, &docs[..len]);
        let mut scores = [0.0; BLOCK];
        let all = Mask::MAX >> (BLOCK - len);
        // Documents whose upper bound is below the last of the best scores need no exact score.
        let hopeless = match self.best.get(self.wanted - 1) {
            Some(&last) if self.has_bounds => block.below(plan, all, last),
            _ => 0,
        };
        block.prefetch(all & !hopeless);
        let matched = block.part(plan, all & !hopeless, &mut scores);

        self.entered.clear();
        for slot in slots(matched) {
            let score = Scoring::standard_total(scores[slot], block.norms[slot].score);
            if self.admits(index, docs[slot], score) {
                self.enter(index, docs[slot], score);
                block.steps += 2 + self.best.len() as u64 / 32;
            }
        }
        steps.spend(block.steps);
        Some(u64::from((matched | hopeless).count_ones()) - self.entered.len() as u64)
    }

    /// Whether a document with this score is among the best so far.
    #[inline]
    fn admits(&self, index: &Index, doc: DocId, score: f64) -> bool {
        self.best.get(self.wanted - 1).is_none_or(|last| {
            score > last.score || (score == last.score && index.sequence_of(doc) < last.sequence)
        })
    }

    /// Inserts a hit into the best ones, and drops the last of them if there are enough.
    fn enter(&mut self, index: &Index, doc: DocId, score: f64) {
        let sequence = index.sequence_of(doc);
        let is_better = |other: &Ranked| {
            other.score > score || (other.score == score && other.sequence < sequence)
        };
        self.best.truncate(self.wanted - 1);
        let position = self.best.partition_point(is_better);
        self.best.insert(position, Ranked { score, sequence });
        self.entered.push((doc, score));
    }
}

/// Candidates that are scored together.
struct Block<'b> {
    index: &'b Index,
    scoring: &'b Scoring,
    /// In rising order; at least one.
    docs: &'b [DocId],
    norms: [Norms; BLOCK],
    /// See [`Scoring::damping`].
    dampings: Scores,
    /// Whether each term counts with the upper bound of its frequency.
    is_optimistic: bool,
    steps: u64,
}

impl<'b> Block<'b> {
    fn new(index: &'b Index, scoring: &'b Scoring, docs: &'b [DocId]) -> Self {
        let mut norms = [Norms::default(); BLOCK];
        for (norms, doc) in norms.iter_mut().zip(docs) {
            *norms = index.norms(*doc);
        }
        Self {
            index,
            scoring,
            docs,
            norms,
            dampings: norms.map(|norms| scoring.damping(norms.length)),
            is_optimistic: false,
            steps: docs.len() as u64,
        }
    }

    /// The documents whose upper bounds are worse than the hit `last`. It has few branches, because
    /// the CPU could not predict them.
    fn below(&mut self, plan: &mut Part, all: Mask, last: Ranked) -> Mask {
        let mut bounds = [0.0; BLOCK];
        self.is_optimistic = true;
        self.part(plan, all, &mut bounds);
        self.is_optimistic = false;
        let (mut lower, mut equal) = (0, 0);
        for (slot, norms) in self.norms[..self.docs.len()].iter().enumerate() {
            let bound = Scoring::standard_total(bounds[slot], norms.score);
            let is_bound = (norms.score >= 0.0) & (norms.peaks.highest <= FREQUENCY_MAX);
            lower |= Mask::from(is_bound & (bound < last.score)) << slot;
            equal |= Mask::from(is_bound & (bound == last.score)) << slot;
        }
        for slot in slots(equal) {
            lower |= Mask::from(self.index.sequence_of(self.docs[slot]) > last.sequence) << slot;
        }
        lower
    }

    /// Loads the terms of some documents into the CPU cache.
    fn prefetch(&self, among: Mask) {
        let mut docs = [0; BLOCK];
        let chosen = docs.iter_mut().zip(slots(among));
        let len = chosen.map(|(doc, slot)| *doc = self.docs[slot]).count();
        self.index.text().prefetch(&docs[..len]);
    }

    /// Sets the `scores` of those documents `among` the candidates of `part` that match it, and returns them.
    fn part(&mut self, part: &mut Part, among: Mask, scores: &mut Scores) -> Mask {
        if among == 0 {
            return 0;
        }
        self.steps += 1 + u64::from(among.count_ones()) / 2;

        let matched = match &mut part.kind {
            Kind::All => self.once(1.0, among, scores),
            Kind::Word { term, idf, .. } if term.field.is_some() => self.once(*idf, among, scores),
            Kind::Word {
                term, fields, idf, ..
            } => self.word(term, *fields, *idf, among, scores),
            Kind::Missing(_) | Kind::Field { .. } | Kind::Not(_) => {
                slots(among).for_each(|slot| scores[slot] = 0.0);
                among
            }
            Kind::And(all) => self.intersection(&mut all.parts, among, scores),
            Kind::Or(any) => self.union(any, among, scores),
            Kind::Optional(inner) => {
                let found = slots(among).filter(|slot| inner.found.contains(self.docs[*slot]));
                let found = found.fold(0, |mask, slot| mask | 1 << slot);
                let matched = self.part(inner, found, scores);
                slots(among & !matched).for_each(|slot| scores[slot] = 0.0);
                among
            }
        };

        if part.weight != 1.0 {
            slots(matched).for_each(|slot| scores[slot] *= part.weight);
        }
        matched
    }

    /// The scores of what each document has once, such as a tag.
    fn once(&self, idf: f64, among: Mask, scores: &mut Scores) -> Mask {
        for slot in slots(among) {
            scores[slot] = self.scoring.term(idf, 1, self.dampings[slot]);
        }
        among
    }

    /// [`Self::part`] for a term of a text. In the optimistic pass, it sets upper bounds of the
    /// scores.
    fn word(
        &mut self,
        term: &Term,
        fields: Option<TextFields>,
        idf: f64,
        among: Mask,
        scores: &mut Scores,
    ) -> Mask {
        if self.is_optimistic {
            let bucket = Bucket::of(&term.text);
            for slot in slots(among) {
                let frequency = self.norms[slot].peaks.bound(bucket);
                scores[slot] = self.scoring.term(idf, frequency, self.dampings[slot]);
            }
            return among;
        }

        self.steps += u64::from(among.count_ones()) * LOOKUP;
        let text = self.index.text();
        let mut matched = 0;
        for slot in slots(among) {
            if let Some(found) = text.occurrences(self.docs[slot], term.id, None)
                && fields.is_none_or(|wanted| wanted & found.fields != 0)
            {
                scores[slot] = self.scoring.term(idf, found.frequency, self.dampings[slot]);
                matched |= 1 << slot;
            }
        }
        matched
    }

    fn intersection(&mut self, parts: &mut [Part], mut among: Mask, sums: &mut Scores) -> Mask {
        let mut scores = [0.0; BLOCK];
        slots(among).for_each(|slot| sums[slot] = 0.0);
        for part in parts {
            among = self.part(part, among, &mut scores);
            slots(among).for_each(|slot| sums[slot] += scores[slot]);
        }
        among
    }

    fn union(&mut self, any: &mut Union, among: Mask, sums: &mut Scores) -> Mask {
        self.distribute(any);
        let mut matched = 0;
        if any.is_one_pattern {
            for &(at, found) in &any.in_block {
                matched |= self.part(&mut any.parts[at], found & among & !matched, sums);
            }
            return matched;
        }
        let mut scores = [0.0; BLOCK];
        slots(among).for_each(|slot| sums[slot] = 0.0);
        for &(at, found) in &any.in_block {
            let own = self.part(&mut any.parts[at], found & among, &mut scores);
            slots(own).for_each(|slot| sums[slot] += scores[slot]);
            matched |= own;
        }
        matched
    }

    /// Finds out which parts of the union have which documents of this block, and stores that in
    /// `in_block` as one bit mask per part. Does nothing if the first pass over the block has.
    fn distribute(&mut self, any: &mut Union) {
        let docs = self.docs;
        let last = docs[docs.len() - 1];
        if any.block_end.replace(last) == Some(last) {
            return;
        }

        any.in_block.clear();
        // `heads` is a min-heap of each part's next candidate, and `rests` has the later ones.
        while let Some(mut head) = any.heads.peek_mut().filter(|head| head.0.0 <= last) {
            let Reverse((first, position)) = *head;
            let rest = &mut any.rests[position];
            let (mut next, mut slot, mut found) = (Some(first), 0, 0);
            while let Some(doc) = next.filter(|doc| *doc <= last) {
                if docs[slot] < doc {
                    slot += docs[slot..].partition_point(|other| *other < doc);
                }
                if docs[slot] == doc {
                    found |= 1 << slot;
                    slot += 1;
                } else {
                    rest.advance_to(docs[slot]);
                }
                next = rest.next();
                self.steps += 1;
            }

            match next {
                Some(next) => *head = Reverse((next, position)),
                None => _ = PeekMut::pop(head),
            }
            any.in_block.push((position, found));
            self.steps += 3;
        }
        any.in_block.sort_unstable();
    }
}

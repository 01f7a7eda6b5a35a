//! Checks whether one document matches a plan, and computes its score on the way.

use super::distances::Distances;
use super::plan::{Intersection, Kind, Part, Precision, Spellings, Term, Union, inverted_index};
use super::scores::Scoring;
use super::slop;
use crate::catalog::{Index, LOOKUP};
use dovetail_command::budget::OverBudget;
use dovetail_config::Scorer;
use dovetail_seam::index::{Condition, DocId, Occurrences};
use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::ops::Range;

/// Where the parts that are being checked occur in the document. All checks of a search use the same memory.
pub(super) struct Positions {
    positions: Vec<u32>,
    /// One range of `positions` for each part that has matched in the intersections and unions that are being checked.
    lists: Vec<Range<usize>>,
    /// The most steps of the check of one document. A query can repeat a term that the document repeats.
    pub(super) steps_max: u64,
    /// A check has needed more. Its result means nothing, and the search must fail.
    is_exhausted: bool,
}

impl Positions {
    pub(super) const fn new(steps_max: u64) -> Self {
        Self {
            positions: Vec::new(),
            lists: Vec::new(),
            steps_max,
            is_exhausted: false,
        }
    }

    /// Fails if a check was cut short.
    pub(super) const fn verdict(&self) -> Result<(), OverBudget> {
        if self.is_exhausted {
            Err(OverBudget::Steps)
        } else {
            Ok(())
        }
    }
}

/// The results that a check must compute besides whether the document matches.
#[derive(Clone, Copy, Default)]
pub(super) struct Needs {
    pub(super) score: bool,
    /// Whether the part must append its positions, sorted, to [`Positions::positions`].
    positions: bool,
}

impl Needs {
    pub(super) const SCORE: Self = Self {
        score: true,
        positions: false,
    };
}

/// The check of one document.
pub(super) struct Check<'c> {
    pub(super) index: &'c Index,
    pub(super) scoring: &'c Scoring,
    pub(super) distances: &'c Distances,
    pub(super) scratch: &'c mut Positions,
    pub(super) doc: DocId,
    /// See [`Scoring::damping`].
    pub(super) damping: f64,
    /// The slop of the group that was checked last, which in the end is the outermost one.
    pub(super) slop: u32,
    /// The work so far.
    pub(super) steps: u64,
}

impl Check<'_> {
    /// The score of the document in `part`, or `None` if it does not match.
    ///
    /// `is_candidate` says that the part has found the document. The candidates of a part
    /// must be checked in the order of their numbers.
    #[inline(always)]
    pub(super) fn part(
        &mut self,
        part: &mut Part,
        is_candidate: bool,
        needs: Needs,
    ) -> Option<f64> {
        let is_candidate = is_candidate && part.precision != Precision::Unknown;
        if is_candidate && part.precision == Precision::Exact && !needs.score && !needs.positions {
            return Some(0.0);
        }
        self.weighted(part, is_candidate, needs)
    }

    /// [`Self::part`], where the lookup alone does not give the answer.
    #[inline]
    fn weighted(&mut self, part: &mut Part, is_candidate: bool, needs: Needs) -> Option<f64> {
        // The part may leave positions in the scratch space only if it matches and they are needed.
        let positions = self.scratch.positions.len();
        let lists = self.scratch.lists.len();
        let score = self.unweighted(part, is_candidate, needs);
        self.scratch.lists.truncate(lists);
        if score.is_none() || !needs.positions {
            self.scratch.positions.truncate(positions);
        }

        part.counter += u64::from(score.is_some() && part.precision == Precision::Unknown);
        Some(score? * part.weight)
    }

    /// Counts steps that are about to be done. `None` if the check has too many.
    #[inline]
    pub(super) fn spend(&mut self, steps: u64) -> Option<()> {
        self.steps += steps;
        if self.steps > self.scratch.steps_max {
            self.scratch.is_exhausted = true;
            return None;
        }
        Some(())
    }

    /// The score of the document in `part` before the weight of `part` is applied; `None` if it
    /// does not match. `is_candidate` says that the part's own lookup has found the document, which
    /// saves some checks. `needs` says whether the score and the term positions are wanted.
    fn unweighted(&mut self, part: &mut Part, is_candidate: bool, needs: Needs) -> Option<f64> {
        self.spend(1)?;
        match &mut part.kind {
            Kind::All => Some(self.scoring.term(1.0, 1, self.damping)),
            Kind::Missing(field) => self.index.missing(*field).contains(self.doc).then_some(0.0),
            // A tag that has found the document needs no lookup: its frequency is always 1.
            Kind::Word { term, idf, .. } if is_candidate && term.field.is_some() => {
                Some(self.scoring.term(*idf, 1, self.damping))
            }
            Kind::Word {
                term, fields, idf, ..
            } => {
                let found = self.occurrences(term, needs.positions)?;
                let is_in_fields = fields.is_none_or(|wanted| wanted & found.fields != 0);
                if !is_in_fields {
                    return None;
                }
                Some(self.scoring.term(*idf, found.frequency, self.damping))
            }
            Kind::Field {
                lossy_range: Some(range),
                ..
            } => self.distances.is_within(*range, self.doc).then_some(0.0),
            Kind::Field {
                field, condition, ..
            } => {
                if !is_candidate {
                    self.spend(part.costs.checking)?;
                    let values = self.index.field_index(*field)?;
                    if !values.matches(self.doc, condition) {
                        return None;
                    }
                }
                let is_scored = matches!(condition, Condition::Range(..) | Condition::Circle(..))
                    && !self.scoring.scorer.is_standard();
                Some(if is_scored {
                    self.scoring.term(1.0, 1, self.damping)
                } else {
                    0.0
                })
            }
            Kind::And(all) => self.intersection(all, is_candidate, needs),
            Kind::Or(any) => self.union(any, is_candidate, needs),
            Kind::Not(inner) => match self.inner(inner, is_candidate, Needs::default()) {
                Some(_) => None,
                None => Some(0.0),
            },
            Kind::Optional(inner) => Some(self.inner(inner, is_candidate, needs).unwrap_or(0.0)),
        }
    }

    /// Checks the part below `-` or `~`, which has kept its candidates.
    fn inner(&mut self, inner: &mut Part, is_candidate: bool, needs: Needs) -> Option<f64> {
        if is_candidate && !inner.found.contains(self.doc) {
            return None;
        }
        self.part(inner, is_candidate, needs)
    }

    /// How `term` occurs in the document.
    pub(super) fn occurrences(
        &mut self,
        term: &Term,
        needs_positions: bool,
    ) -> Option<Occurrences> {
        let inverted = inverted_index(self.index, term.field)?;
        self.steps += LOOKUP;
        let wants_positions = needs_positions && term.field.is_none();
        let positions = wants_positions.then_some(&mut self.scratch.positions);
        inverted.occurrences(self.doc, term.id, positions)
    }

    /// The sum of the scores of all parts; `None` if one does not match, or if their terms are not
    /// as near to each other as the query demands.
    fn intersection(
        &mut self,
        all: &mut Intersection,
        is_candidate: bool,
        needs: Needs,
    ) -> Option<f64> {
        // The group collects the term positions of the parts, for the slop and the proximity check.
        let mut group = self.begin_group(needs, all.asks_for_positions());
        let mut sum = 0.0;
        for part in &mut all.parts {
            sum += self.member(&mut group, part, is_candidate)?;
        }

        self.compute_slop(&group);
        if all.asks_for_positions() {
            let positions = self.scratch.positions.len() - group.first_position;
            self.spend((positions * (all.parts.len() / 4)) as u64)?;
        }
        let is_near = if all.spellings.is_empty() {
            let positions = &self.scratch.positions;
            let lists = &mut self.scratch.lists[group.first_list..];
            !all.asks_for_positions() || slop::are_near(positions, lists, all.proximity)
        } else {
            self.has_phrase(&all.spellings)
        };
        if !is_near {
            return None;
        }

        self.merge_positions(&group, needs);
        Some(sum)
    }

    /// Whether the document has these words in a row, each in one of its spellings.
    #[cold]
    fn has_phrase(&mut self, words: &[Spellings]) -> bool {
        self.steps += 2 * LOOKUP * words.len() as u64;
        let positions_of = |term: Option<u32>| {
            let mut positions = Vec::new();
            if let Some(id) = term {
                self.index
                    .text()
                    .occurrences(self.doc, id, Some(&mut positions));
            }
            positions
        };

        let stretches = words
            .iter()
            .map(|word| slop::stretches(&positions_of(word.plain), &positions_of(word.joined)));
        slop::are_adjacent(stretches)
    }

    /// The sum of the scores of the parts that match (their maximum with DISMAX); `None` if none
    /// does. Of the terms of one pattern, only the first that matches counts for the score.
    fn union(&mut self, any: &mut Union, is_candidate: bool, needs: Needs) -> Option<f64> {
        let checks_proximity = false;
        let mut group = self.begin_group(needs, checks_proximity);
        let mut total = 0.0_f64;
        let mut all = 0..any.parts.len();
        loop {
            // For a candidate, the union knows which of its parts have found the document.
            let next = if is_candidate {
                self.next_with_doc(any)
            } else {
                all.next()
            };
            let Some(position) = next else {
                break;
            };
            match self.member(&mut group, &mut any.parts[position], is_candidate) {
                None => {}
                // The first match is enough if later ones can add neither positions nor score.
                Some(score) if !needs.positions && (!needs.score || any.is_one_pattern) => {
                    return Some(score);
                }
                Some(_) if any.is_one_pattern && group.members > 1 => {}
                Some(score) if self.scoring.scorer == Scorer::DisMax => total = total.max(score),
                Some(score) => total += score,
            }
        }

        if group.members == 0 {
            return None;
        }
        self.compute_slop(&group);
        self.merge_positions(&group, needs);
        Some(total)
    }

    /// The position of the next part of a union that has found the document.
    fn next_with_doc(&mut self, any: &mut Union) -> Option<usize> {
        loop {
            let mut head = any.heads.peek_mut().filter(|head| head.0.0 <= self.doc)?;
            let Reverse((doc, position)) = *head;
            let rest = &mut any.rests[position];
            if doc < self.doc {
                rest.advance_to(self.doc);
            }
            match rest.next() {
                Some(next) => *head = Reverse((next, position)),
                None => _ = PeekMut::pop(head),
            }
            self.steps += 3;
            if doc == self.doc {
                return Some(position);
            }
        }
    }

    fn begin_group(&self, needs: Needs, checks_proximity: bool) -> Group {
        let has_slop = needs.score && self.scoring.scorer.uses_slop();
        Group {
            needs: Needs {
                positions: needs.positions || checks_proximity || has_slop,
                ..needs
            },
            has_slop,
            first_position: self.scratch.positions.len(),
            first_list: self.scratch.lists.len(),
            members: 0,
        }
    }

    /// Checks a part of a group, and notes where it occurs.
    fn member(&mut self, group: &mut Group, part: &mut Part, is_candidate: bool) -> Option<f64> {
        let start = self.scratch.positions.len();
        let score = self.part(part, is_candidate, group.needs)?;
        let end = self.scratch.positions.len();
        if start < end {
            self.scratch.lists.push(start..end);
            self.spend(2 + (end - start) as u64)?;
        }
        group.members += 1;
        Some(score)
    }

    /// Computes the slop of a group, if the scorer uses it.
    fn compute_slop(&mut self, group: &Group) {
        if group.has_slop {
            let lists = &self.scratch.lists[group.first_list..];
            self.slop = slop::slop(&self.scratch.positions, lists, group.members);
        }
    }

    /// Merges the positions of the parts of a group, if its parent needs them.
    fn merge_positions(&mut self, group: &Group, needs: Needs) {
        if needs.positions {
            self.scratch.positions[group.first_position..].sort_unstable();
        }
    }
}

/// An intersection or union whose parts are being checked.
struct Group {
    /// The results that the group needs from its parts.
    needs: Needs,
    /// Whether the scorer wants its slop.
    has_slop: bool,
    first_position: usize,
    first_list: usize,
    /// How many parts have matched.
    members: usize,
}

//! Finds the candidates of a plan, set by set.
//!
//! An intersection begins with its rarest part. A further part is left to the check if the candidates are so few that
//! checking them costs less than finding its documents.

use super::plan::{Intersection, Kind, Part, Precision, Union, inverted_index};
use crate::budget::refusal;
use crate::catalog::Index;
use dovetail_command::budget::Budget;
use dovetail_seam::index::{Condition, DocSet, Progress, Steps};
use std::cmp::Reverse;

/// How many bytes of a set are copied or combined in one step.
const BYTES_PER_STEP: u64 = 16;

/// One call of the search for candidates.
pub(super) struct Finder<'f> {
    pub(super) index: &'f Index,
    /// The documents of the view. The sets of parts can have others, too.
    pub(super) all: &'f DocSet,
    pub(super) steps: &'f mut Steps,
    /// Gives the memory of the sets that parts keep for the check.
    pub(super) budget: &'f Budget,
}

/// The precision of the candidates that were found, or `None` if the steps are used up.
type Found = Result<Option<Precision>, String>;

impl Finder<'_> {
    /// Continues to find the candidates of `part`, unless it is cheaper to check the `among` documents that can still
    /// match.
    pub(super) fn gather(&mut self, part: &mut Part, among: u64) -> Result<Progress, String> {
        if among.saturating_mul(part.costs.checking) < part.costs.finding {
            return Ok(Progress::Done);
        }

        let index = self.index;
        let all_docs = self.all;
        let found = &mut part.found;
        let mut copy = |set: &DocSet| {
            found.clone_from(set);
            Some(Precision::Exact)
        };
        // `None` if the steps are used up.
        let precision = match &mut part.kind {
            Kind::All => copy(all_docs),
            Kind::Missing(field) => copy(index.missing(*field)),
            Kind::Word {
                term, fields, from, ..
            } => {
                let token = Condition::Term(term.text.clone());
                let progress = inverted_index(index, term.field)
                    .map(|inverted| inverted.find(&token, from, self.steps, found));
                if progress == Some(Progress::More) {
                    None
                } else {
                    Some(exact_if(fields.is_none()))
                }
            }
            Kind::Field {
                field,
                condition,
                lossy_range,
                from,
            } => {
                let values = index.field_index(*field);
                let progress = values.map(|values| values.find(condition, from, self.steps, found));
                if progress == Some(Progress::More) {
                    None
                } else {
                    Some(exact_if(lossy_range.is_none()))
                }
            }
            Kind::And(intersection) => self.intersect(intersection, found)?,
            Kind::Or(union) => self.unite(union, found)?,
            Kind::Not(inner) => {
                let precision = self.keep(inner)?;
                match precision {
                    Some(Precision::Exact) => *found = all_docs - &inner.found,
                    // The complement of a superset would miss documents.
                    Some(_) => *found = all_docs.clone(),
                    None => {}
                }
                precision
            }
            Kind::Optional(inner) => match self.keep(inner)? {
                Some(_) => copy(all_docs),
                None => None,
            },
        };

        let Some(precision) = precision else {
            return Ok(Progress::More);
        };
        part.precision = precision;
        part.counter = part.found.len();
        self.steps.spend(10 + bytes(&part.found) / BYTES_PER_STEP);
        Ok(Progress::Done)
    }

    /// Finds candidates that stay in memory for the check.
    fn keep(&mut self, part: &mut Part) -> Found {
        if self.gather(part, u64::MAX)? == Progress::More {
            return Ok(None);
        }
        self.budget.hold(bytes(&part.found)).map_err(refusal)?;
        Ok(Some(exact_if(part.precision == Precision::Exact)))
    }

    /// Continues to intersect the candidates of the parts in `found`, the rarest part first.
    fn intersect(&mut self, all: &mut Intersection, found: &mut DocSet) -> Found {
        while let Some(&position) = all.waiting.last() {
            let is_first = all.waiting.len() == all.parts.len();
            let part = &mut all.parts[position];
            let among = if is_first { u64::MAX } else { found.len() };
            if self.gather(part, among)? == Progress::More {
                return Ok(None);
            }

            let part_found = std::mem::take(&mut part.found);
            if is_first {
                *found = part_found;
            } else if part.precision != Precision::Unknown {
                *found &= part_found;
            }
            all.waiting.pop();
            if !self.steps.spend(1) {
                return Ok(None);
            }
        }
        Ok(Some(exact_if(
            are_exact(&all.parts) && !all.asks_for_positions(),
        )))
    }

    fn unite(&mut self, any: &mut Union, found: &mut DocSet) -> Found {
        while let Some(part) = any.parts.get_mut(any.rests.len()) {
            if self.keep(part)?.is_none() {
                return Ok(None);
            }
            *found |= &part.found;
            let mut rest = std::mem::take(&mut part.found).into_iter();
            any.heads
                .extend(rest.next().map(|doc| Reverse((doc, any.rests.len()))));
            any.rests.push(rest);
            if !self.steps.spend(bytes(found) / BYTES_PER_STEP) {
                return Ok(None);
            }
        }
        Ok(Some(exact_if(are_exact(&any.parts))))
    }
}

/// The precision of a set that has all matches, and perhaps other documents.
const fn exact_if(has_only_matches: bool) -> Precision {
    if has_only_matches {
        Precision::Exact
    } else {
        Precision::Superset
    }
}

fn are_exact(parts: &[Part]) -> bool {
    parts.iter().all(|part| part.precision == Precision::Exact)
}

/// About how much memory a set takes: two bytes for each member, or a bit for each number.
pub(super) fn bytes(set: &DocSet) -> u64 {
    (2 * set.len()).min(u64::from(set.max().unwrap_or(0)) / 8)
}

//! The query plan: expands the patterns of a query into terms, and makes a tree of parts that know their costs.

use super::scores::Scoring;
use crate::budget::refusal;
use crate::catalog::{Counter, DENSE, Index, LOOKUP};
use crate::query::{Node, Proximity, Test};
use crate::schema::{FieldKind, Schema};
use crate::text::{JOINED_MARK, is_plain_word};
use dovetail_command::budget::Budget;
use dovetail_seam::index::{
    Condition, DocId, DocSet, FieldIndex, Pattern, Progress, Resume, Shape, Steps, TextFields,
};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::num::NonZeroU64;
use std::ops::ControlFlow;

/// A query may stand for as many terms and tags as its index has, and so many more. Its plan is built in one piece.
const EXTRA_TERMS_MAX: u64 = 100_000;
/// The memory of a term in a plan, besides its text and its documents.
const TERM_BYTES: usize = size_of::<Part>() + size_of::<Rest>();
/// The steps that each point of a query's polygon adds to the check of a document.
const POLYGON_POINT_STEPS: u64 = 4;

/// What the parts of a union are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnionOf {
    /// The operands of `|`.
    Alternatives,
    /// The terms into which one pattern was expanded. Only the first that matches is scored.
    TermsOfOnePattern,
}

/// The documents of a set that are still to come, in the order of their numbers.
pub(super) type Rest = <DocSet as IntoIterator>::IntoIter;

/// A term or tag that some documents have.
pub(super) struct Term {
    /// The tag field; `None` for text.
    pub(super) field: Option<usize>,
    pub(super) text: Vec<u8>,
    /// Valid for each document of the view.
    pub(super) id: u32,
    pub(super) documents: u64,
}

/// The index of a tag field, or else that of all text.
pub(super) fn inverted_index(index: &Index, field: Option<usize>) -> Option<&dyn FieldIndex> {
    field.map_or(Some(index.text()), |field| index.field_index(field))
}

/// MINPREFIX and MAXPREFIXEXPANSIONS.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    pub(super) min_prefix: u64,
    /// `None` if a pattern stands for all its terms.
    pub(super) max_expansions: Option<NonZeroU64>,
}

/// The search for the terms of all patterns of a query.
#[derive(Default)]
pub(super) struct Expansion {
    /// In the order of the query, each with its tag field.
    patterns: Vec<(Option<usize>, Pattern)>,
    /// The terms of all patterns, each with the position of its pattern.
    terms: Vec<(usize, Term)>,
    /// The pattern that is being expanded, and how many terms it has so far, with one that the cap has left out.
    next: usize,
    count: u64,
    /// See [`narrowed`].
    pass: u8,
    from: Resume,
    /// The most terms of all patterns; see [`EXTRA_TERMS_MAX`]. 0 until the search has begun.
    terms_max: u64,
    /// Whether MAXPREFIXEXPANSIONS has left out a term.
    pub(super) is_capped: bool,
}

/// The pattern for an early `pass` over the terms of `pattern`; `None` for the last pass, which takes the rest. The word
/// itself comes first, and then the nearest terms, so MAXPREFIXEXPANSIONS cuts off only the worst.
fn narrowed(pattern: &Pattern, pass: u8) -> Option<Pattern> {
    match pattern {
        Pattern::Fuzzy(word, _) | Pattern::Suffix(word) | Pattern::Infix(word) if pass == 0 => {
            Some(Pattern::Exact(word.clone()))
        }
        Pattern::Fuzzy(word, distance) if pass < *distance => {
            Some(Pattern::Fuzzy(word.clone(), pass))
        }
        _ => None,
    }
}

impl Bounds {
    /// Whether a pattern may not have `count` terms.
    fn are_exceeded_by(self, count: u64) -> bool {
        self.max_expansions.is_some_and(|most| count > most.get())
    }
}

/// Whether MINPREFIX forbids `pattern`, because its text has fewer than `min_prefix` bytes.
fn is_too_short(pattern: &Pattern, min_prefix: u64) -> bool {
    match pattern {
        Pattern::Prefix(text) | Pattern::Suffix(text) | Pattern::Infix(text) => {
            (text.len() as u64) < min_prefix
        }
        _ => false,
    }
}

impl Expansion {
    /// Begins the search for the patterns below `root`.
    pub(super) fn of(root: &Node) -> Self {
        let mut all = Self::default();
        all.add_patterns(root);
        all
    }

    /// Adds the patterns of `node` and of the nodes below it, in the order in which [`Builder`] takes them.
    fn add_patterns(&mut self, node: &Node) {
        for (word, _) in node.quoted_words() {
            let joined = [&[JOINED_MARK], word].concat();
            self.patterns.push((None, Pattern::Exact(joined)));
        }

        match &node.test {
            Test::Term(pattern, _) => self.patterns.push((None, pattern.clone())),
            Test::Tags { field, patterns } => {
                let tags = patterns
                    .iter()
                    .map(|pattern| (Some(*field), pattern.clone()));
                self.patterns.extend(tags);
            }
            _ => node.parts().iter().for_each(|part| self.add_patterns(part)),
        }
    }

    /// Continues to look up the terms of the patterns in the index. A pattern gets at most
    /// `bounds.max_expansions` terms, and none if it is shorter than `bounds.min_prefix`.
    pub(super) fn advance(
        &mut self,
        index: &Index,
        counter: &Counter<'_>,
        bounds: Bounds,
        budget: &Budget,
        steps: &mut Steps,
    ) -> Result<Progress, String> {
        if self.terms_max == 0 {
            let fields =
                (0..index.schema().fields.len()).filter_map(|field| index.field_index(field));
            let terms: u64 = fields.map(|field| field.sizes().terms).sum();
            self.terms_max = index.text().sizes().terms + terms + EXTRA_TERMS_MAX;
        }

        while let Some((_, pattern)) = self.patterns.get(self.next) {
            // With a cap, some patterns take several passes: the word itself first, then ever more
            // distant terms, so that the cap cuts off the worst. `narrow` is `None` in the last pass.
            let narrow = bounds
                .max_expansions
                .and_then(|_| narrowed(pattern, self.pass));
            let terms_before = self.terms.len();
            let progress = if is_too_short(pattern, bounds.min_prefix) {
                Progress::Done
            } else {
                self.collect_terms(index, counter, narrow.as_ref(), bounds, budget, steps)?
            };
            if self.terms.len() as u64 > self.terms_max {
                return Err(format!(
                    "The query stands for more than {} words. Make it more specific, or set \
                     search-max-prefix-expansions to search only some of the words",
                    self.terms_max
                ));
            }

            let new_terms = (self.terms.len() - terms_before) as u64;
            let may_go_on = steps.spend(LOOKUP * (1 + new_terms));
            if progress == Progress::More {
                return Ok(progress);
            }
            let is_capped = bounds.are_exceeded_by(self.count);
            self.is_capped |= is_capped;
            self.end_pass(narrow.is_none() || is_capped);
            if !may_go_on {
                return Ok(Progress::More);
            }
        }
        Ok(Progress::Done)
    }

    /// Continues one pass over the terms of the current pattern, or of `narrow` if the pass has a
    /// narrower one. Adds those that some document has to `terms`.
    fn collect_terms(
        &mut self,
        index: &Index,
        counter: &Counter<'_>,
        narrow: Option<&Pattern>,
        bounds: Bounds,
        budget: &Budget,
        steps: &mut Steps,
    ) -> Result<Progress, String> {
        let (field, pattern) = &self.patterns[self.next];
        let Some(inverted) = inverted_index(index, *field) else {
            return Ok(Progress::Done);
        };

        // Patterns for text must not match the marked terms: stems, synonyms and phonetic codes.
        let takes_marked = field.is_some() || matches!(pattern, Pattern::Exact(_));
        // Skip the terms that the previous pass has taken.
        let previous_pass = self.pass.checked_sub(1);
        let previous_pattern = previous_pass.and_then(|pass| narrowed(pattern, pass));
        let was_taken = previous_pattern.as_ref().map(dovetail_indexes::selector);
        let is_wanted = |text: &[u8]| {
            (takes_marked || is_plain_word(text))
                && !was_taken.as_ref().is_some_and(|selects| selects(text))
        };

        let pattern = narrow.unwrap_or(pattern);
        let mut counting_steps = 0;
        let mut reserved = Ok(());
        let progress = inverted.terms(pattern, &mut self.from, steps, &mut |token| {
            if is_wanted(token.text)
                && let documents @ 1.. = counter.count(inverted, token, &mut counting_steps)
            {
                self.count += 1;
                if bounds.are_exceeded_by(self.count) {
                    return ControlFlow::Break(());
                }
                reserved = budget.hold((TERM_BYTES + token.text.len()) as u64);
                if reserved.is_err() {
                    return ControlFlow::Break(());
                }
                let term = Term {
                    field: *field,
                    text: token.text.to_vec(),
                    id: token.id,
                    documents,
                };
                self.terms.push((self.next, term));
            }
            if self.terms.len() as u64 <= self.terms_max {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });

        reserved.map_err(refusal)?;
        steps.spend(counting_steps);
        Ok(progress)
    }

    /// Goes on to the next pass, or after the last one to the next pattern.
    fn end_pass(&mut self, is_last: bool) {
        self.from = None;
        if !is_last {
            self.pass += 1;
            return;
        }
        if self.pass > 0 {
            // The order decides which term counts in a score.
            let first = self
                .terms
                .partition_point(|(pattern, _)| *pattern < self.next);
            self.terms[first..].sort_by(|a, b| a.1.text.cmp(&b.1.text));
        }
        self.next += 1;
        self.count = 0;
        self.pass = 0;
    }

    /// The plan for `root`, when the search is done.
    pub(super) fn plan(&mut self, root: &Node, index: &Index, scoring: &Scoring) -> Part {
        let mut builder = Builder {
            index,
            scoring,
            text_fields: index.schema().text_bits(|_| true),
            terms: std::mem::take(&mut self.terms).into_iter().peekable(),
            patterns: 0,
            ranges: 0,
        };
        builder.part(root)
    }
}

/// A part of a query that is ready to run, with the state of the search for its documents.
pub(super) struct Part {
    pub(super) kind: Kind,
    pub(super) weight: f64,
    pub(super) costs: Costs,
    /// The candidates, until the part above takes them.
    pub(super) found: DocSet,
    pub(super) precision: Precision,
    /// How many candidates it has found, or else how many documents have passed its check.
    pub(super) counter: u64,
}

/// How well the candidates of a part agree with the documents that match it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Precision {
    /// The candidates were not searched for, so each document must be checked.
    Unknown,
    /// All matching documents are candidates, but some candidates may not match.
    Superset,
    /// The candidates are exactly the matching documents.
    Exact,
}

/// The cost estimates by which a search chooses how to evaluate a part.
#[derive(Clone, Copy)]
pub(super) struct Costs {
    /// The number of documents that match.
    pub(super) documents: u64,
    /// The steps for finding the candidates; at least 1.
    pub(super) finding: u64,
    /// The steps for checking one document; at least 1.
    pub(super) checking: u64,
}

/// The forms of [`Test`] after the expansion.
pub(super) enum Kind {
    All,
    Missing(usize),
    Word {
        term: Term,
        /// `None` if all fields count.
        fields: Option<TextFields>,
        idf: f64,
        from: Resume,
    },
    Field {
        field: usize,
        condition: Condition,
        /// For a `VECTOR_RANGE` in a lossy index: its position among all ranges of the query.
        lossy_range: Option<usize>,
        from: Resume,
    },
    And(Intersection),
    Or(Union),
    Not(Box<Part>),
    Optional(Box<Part>),
}

/// Parts that must all match.
pub(super) struct Intersection {
    /// The rarest first, unless their order in the document counts.
    pub(super) parts: Vec<Part>,
    pub(super) proximity: Proximity,
    /// The positions of the parts whose candidates are still to be found, the rarest last.
    pub(super) waiting: Vec<usize>,
    /// For a phrase of which some word is a [joined word](JOINED_MARK) in the index: the terms of each part. Otherwise empty.
    pub(super) spellings: Vec<Spellings>,
}

/// The ids of the terms that stand for one word of a phrase.
pub(super) struct Spellings {
    pub(super) plain: Option<u32>,
    pub(super) joined: Option<u32>,
}

impl Intersection {
    /// Whether it matters where the terms are in a document.
    pub(super) const fn asks_for_positions(&self) -> bool {
        self.proximity.slop.is_some() || self.proximity.is_in_order
    }
}

/// Parts of which one must match.
#[derive(Default)]
pub(super) struct Union {
    pub(super) parts: Vec<Part>,
    /// Whether the parts are the terms of one pattern. Then only the first term that a document has counts for its
    /// score.
    pub(super) is_one_pattern: bool,
    /// The candidates of each part that has found them. With these a document is checked only by the parts that have
    /// it.
    pub(super) rests: Vec<Rest>,
    /// The next candidate of each part, taken out of `rests`, with the position of the part.
    pub(super) heads: BinaryHeap<Reverse<(DocId, usize)>>,
    /// For [`super::top`]: the positions of the parts that have candidates in the block, with a bit for each of these.
    pub(super) in_block: Vec<(usize, u64)>,
    /// The last document of that block.
    pub(super) block_end: Option<DocId>,
}

impl Part {
    /// A part that has not begun to search.
    fn new(kind: Kind, documents: u64, finding: u64, checking: u64) -> Self {
        let finding = finding.saturating_add(1);
        let checking = checking.saturating_add(1);
        Self {
            kind,
            weight: 1.0,
            costs: Costs {
                documents,
                finding,
                checking,
            },
            found: DocSet::new(),
            precision: Precision::Unknown,
            counter: 0,
        }
    }

    /// The part that matches nothing.
    pub(super) fn nothing() -> Self {
        Self::union(Vec::new(), UnionOf::Alternatives)
    }

    /// The id of its term, if the part is a single one.
    const fn term_id(&self) -> Option<u32> {
        match &self.kind {
            Kind::Word { term, .. } => Some(term.id),
            _ => None,
        }
    }

    /// The union of `parts`, without those that match nothing.
    fn union(mut parts: Vec<Self>, members: UnionOf) -> Self {
        parts.retain(|part| !matches!(&part.kind, Kind::Or(union) if union.parts.is_empty()));
        if parts.len() == 1 {
            return parts.remove(0);
        }

        let documents = sum(&parts, |costs| costs.documents);
        let (finding, checking) = (
            sum(&parts, |costs| costs.finding),
            sum(&parts, |costs| costs.checking),
        );
        let union = Union {
            parts,
            is_one_pattern: members == UnionOf::TermsOfOnePattern,
            ..Union::default()
        };
        Self::new(Kind::Or(union), documents, finding, checking)
    }

    /// The intersection of `parts`. The part with the fewest documents is evaluated first.
    fn intersection(mut parts: Vec<Self>, proximity: Proximity, spellings: Vec<Spellings>) -> Self {
        if !proximity.is_in_order {
            parts.sort_by_key(|part| part.costs.documents);
        }

        let mut waiting: Vec<usize> = (0..parts.len()).collect();
        waiting.sort_by_key(|position| Reverse((parts[*position].costs.documents, *position)));
        let Some(rarest) = waiting.last().map(|position| parts[*position].costs) else {
            return Self::nothing();
        };
        let checking = sum(&parts, |costs| costs.checking);
        let kind = Kind::And(Intersection {
            parts,
            proximity,
            waiting,
            spellings,
        });
        Self::new(kind, rarest.documents, rarest.finding, checking)
    }
}

fn sum(parts: &[Part], cost: impl Fn(&Costs) -> u64) -> u64 {
    let costs = parts.iter().map(|part| cost(&part.costs));
    costs.fold(0, u64::saturating_add)
}

/// The steps for comparing the value of a document in `field` with that of a query.
pub(super) fn comparison(schema: &Schema, field: usize) -> u64 {
    match schema.fields.get(field).map(|field| &field.kind) {
        Some(FieldKind::Vector(_, settings)) => 4 + settings.bytes() as u64 / 32,
        Some(FieldKind::Shape { .. }) => 100,
        Some(FieldKind::Geo) => 8,
        _ => 1,
    }
}

/// Makes parts of nodes.
struct Builder<'b> {
    index: &'b Index,
    scoring: &'b Scoring,
    /// The bits of all text fields.
    text_fields: TextFields,
    terms: std::iter::Peekable<std::vec::IntoIter<(usize, Term)>>,
    /// How many patterns the nodes so far had, and how many ranges of vectors.
    patterns: usize,
    ranges: usize,
}

impl Builder<'_> {
    /// Turns `node` and the nodes below it into parts. Each has three estimates: its number of
    /// documents, the steps for finding them, and the steps for checking one document.
    fn part(&mut self, node: &Node) -> Part {
        let all = self.scoring.documents;
        let mut part = match &node.test {
            Test::All => Part::new(Kind::All, all, all / DENSE, 0),
            Test::Nothing => Part::nothing(),
            Test::Term(_, fields) => self.word(node, *fields),
            Test::Tags { patterns, .. } => {
                let tags = patterns.iter().map(|_| self.terms(None));
                Part::union(tags.collect(), UnionOf::Alternatives)
            }
            Test::Field {
                field, condition, ..
            } => self.field_condition(*field, condition),
            Test::Missing { field } => {
                let documents = self.index.missing(*field).len();
                Part::new(Kind::Missing(*field), documents, documents / DENSE, 1)
            }
            Test::And(all, proximity) => self.intersection(node, all, *proximity),
            Test::Or(any) => {
                let parts = any.iter().map(|child| self.part(child));
                Part::union(parts.collect(), UnionOf::Alternatives)
            }
            Test::Not(inner) => self.unary(inner, Kind::Not),
            Test::Optional(inner) => self.unary(inner, Kind::Optional),
        };
        part.weight *= node.weight;
        part
    }

    /// The parts for the [joined words](JOINED_MARK) that the quoted words of `node` also match.
    fn joined_words(&mut self, node: &Node) -> Vec<Part> {
        let words = node.quoted_words().into_iter();
        words.map(|(_, fields)| self.terms(Some(fields))).collect()
    }

    /// The part for `node`, which is a term or a pattern in `fields`.
    fn word(&mut self, node: &Node, fields: TextFields) -> Part {
        let joined = self.joined_words(node).pop();
        let plain = self.terms(Some(fields));
        match joined {
            Some(joined) => Part::union(vec![plain, joined], UnionOf::TermsOfOnePattern),
            None => plain,
        }
    }

    /// The part for `node`, which is the intersection of `all`.
    fn intersection(&mut self, node: &Node, all: &[Node], proximity: Proximity) -> Part {
        let joined = self.joined_words(node);
        let parts: Vec<Part> = all.iter().map(|child| self.part(child)).collect();
        if joined.iter().all(|part| part.term_id().is_none()) {
            return Part::intersection(parts, proximity, Vec::new());
        }

        let either = |(plain, joined): (Part, Part)| {
            let spellings = Spellings {
                plain: plain.term_id(),
                joined: joined.term_id(),
            };
            (
                Part::union(vec![plain, joined], UnionOf::TermsOfOnePattern),
                spellings,
            )
        };
        let (parts, spellings) = parts.into_iter().zip(joined).map(either).unzip();
        Part::intersection(parts, proximity, spellings)
    }

    /// The part for a `condition` on the numbers, points, shapes or vectors of `field`.
    fn field_condition(&mut self, field: usize, condition: &Condition) -> Part {
        let index = self.index.field_index(field);
        let documents = index.map_or(0, |index| index.estimate(condition));
        let mut cost = comparison(self.index.schema(), field);
        if let Condition::Shape(_, Shape::Polygon(rings)) = condition {
            cost += POLYGON_POINT_STEPS * rings.iter().map(Vec::len).sum::<usize>() as u64;
        }

        let is_lossy = index.is_some_and(FieldIndex::is_lossy);
        let kind = Kind::Field {
            field,
            condition: condition.clone(),
            lossy_range: is_lossy.then_some(self.ranges),
            from: None,
        };
        // Vector ranges are numbered in the order of the query.
        if matches!(condition, Condition::Near { .. }) {
            self.ranges += 1;
        }
        Part::new(kind, documents, documents.saturating_mul(cost), cost)
    }

    /// `-` or `~` around `inner`. Either can match any document, which decides its costs.
    fn unary(&mut self, inner: &Node, kind: fn(Box<Part>) -> Kind) -> Part {
        let inner = self.part(inner);
        let all = self.scoring.documents;
        let finding = inner.costs.finding.saturating_add(all / DENSE);
        let checking = inner.costs.checking;
        Part::new(kind(Box::new(inner)), all, finding, checking)
    }

    /// The union of the terms of the next pattern.
    fn terms(&mut self, fields: Option<TextFields>) -> Part {
        self.patterns += 1;

        // If all text fields are wanted, no document needs a check of its fields.
        let fields = fields.filter(|wanted| wanted & self.text_fields != self.text_fields);
        let mut parts = Vec::new();
        while let Some((_, term)) = self.terms.next_if(|(pattern, _)| *pattern < self.patterns) {
            let documents = term.documents;
            let idf = self.scoring.idf(term.documents);
            let kind = Kind::Word {
                term,
                fields,
                idf,
                from: None,
            };
            parts.push(Part::new(kind, documents, 20 + documents / DENSE, LOOKUP));
        }
        Part::union(parts, UnionOf::TermsOfOnePattern)
    }
}

//! Evaluates a syntax tree on a document: queries here, filters and functions in the submodules.

mod budget;
mod early_pattern;
mod filter;
mod function;
mod item;
mod pattern;

pub use budget::PathBudget;
use budget::{Account, Stop, VALUE_BYTES, match_bytes};
use early_pattern::EarlyPatterns;
use item::{Item, Items};
use pattern::Patterns;

use super::node::{Node, Value, View};
use super::step::PathStep;
use super::syntax::{Query, Segment, Selector, Slice, Term};
use super::{Path, PathError, Rules, Visit};

/// The most levels that a query and the queries of its nested filters may descend together. This
/// limits the stack. A filter that starts again at `$` can exceed the depth of the document.
const MAX_DEPTH: usize = 300;

/// Visits the matches of `query`, which is the tree of `path`.
pub(super) fn select<'a, N: Node<'a>>(
    path: &Path<'_>,
    query: &Query,
    root: N,
    budget: &PathBudget,
    visit: Visit<'_, N>,
) -> Result<(), PathError> {
    let walked =
        Evaluator::new(path, root, budget).walk(&query.segments, root, &mut Sink::Visit(visit));
    walked.or_else(Stop::into_result)
}

/// Returns copies of the values that `term` yields.
pub(super) fn compute<'a, N: Node<'a>>(
    path: &Path<'_>,
    term: &Term,
    root: N,
    budget: &PathBudget,
) -> Result<Vec<Value>, PathError> {
    let values = Evaluator::new(path, root, budget).copies(term);
    values.or_else(|stop| stop.into_result().map(|()| Vec::new()))
}

/// The receiver of the matches of a query.
enum Sink<'s, 'p, N> {
    /// The caller of [`select`].
    Visit(Visit<'s, N>),
    /// A test that needs to know only if there is a match.
    First,
    /// An expression that needs all matches.
    Collect(&'s mut Vec<Item<'p, N>>),
}

struct Evaluator<'b, N> {
    path: &'b Path<'b>,
    root: N,
    /// The location of the current value. The queries of a filter add their levels at the end.
    location: Vec<usize>,
    budget: Account<'b, N>,
    patterns: Patterns,
    early_patterns: EarlyPatterns,
}

impl<'a, 'b, N: Node<'a>> Evaluator<'b, N> {
    fn new(path: &'b Path<'b>, root: N, budget: &'b PathBudget) -> Self {
        Self {
            path,
            root,
            location: Vec::with_capacity(8),
            budget: Account::new(budget, root),
            patterns: Patterns::default(),
            early_patterns: EarlyPatterns::default(),
        }
    }

    /// Returns the outcome that the [`Rules`] of the path choose: that of the RFC, or that of the module.
    fn decide(&self, by_rfc: bool, by_module: bool) -> bool {
        if by_rfc != by_module {
            self.path.is_disputed.set(true);
        }
        match self.path.rules {
            Rules::ReplayOfModule => by_module,
            _ => by_rfc,
        }
    }

    /// Evaluates a whole path, and copies its values.
    fn copies(&mut self, term: &Term) -> Result<Vec<Value>, Stop> {
        let items = match term {
            Term::Test(test) => return Ok(vec![Value::Bool(self.test(test, self.root)?)]),
            Term::Values(expression) => self.evaluate(expression, self.root)?,
        };
        let items = items.as_slice().iter();
        items.map(|item| item.copy(&mut self.budget)).collect()
    }

    /// Returns the matches of a query in an expression. `current` is the value of `@`.
    fn matches<'p>(&mut self, query: &Query, current: N) -> Result<Items<'p, N>, Stop> {
        let mut node = if query.from_root { self.root } else { current };
        if !query.is_static {
            let mut items = Vec::new();
            self.walk(&query.segments, node, &mut Sink::Collect(&mut items))?;
            return Ok(Items::List(items));
        }
        for step in query.segments.iter().filter_map(Segment::step) {
            match self.follow(step, node)? {
                Some((_, child)) => node = child,
                None => return Ok(Items::Nothing),
            }
        }
        Ok(Items::One(Item::Document(node)))
    }

    /// Returns true if a query in a filter has a match. `current` is the value of `@`.
    fn has_match(&mut self, query: &Query, current: N) -> Result<bool, Stop> {
        if self.path.rules.is_replay() && !query.is_static {
            // The module takes several matches for none.
            let bytes_before = self.budget.bytes();
            let count = self.matches(query, current)?.as_slice().len();
            self.budget.release(self.budget.bytes() - bytes_before);
            return Ok(self.decide(count > 0, count == 1));
        }

        let start = if query.from_root { self.root } else { current };
        match self.walk(&query.segments, start, &mut Sink::First) {
            Ok(()) => Ok(false),
            Err(Stop::Satisfied) => Ok(true),
            Err(stop) => Err(stop),
        }
    }

    /// Applies `segments` to `node`, depth first, and gives the matches to `sink`.
    fn walk(
        &mut self,
        segments: &[Segment],
        node: N,
        sink: &mut Sink<'_, '_, N>,
    ) -> Result<(), Stop> {
        let Some((segment, rest)) = segments.split_first() else {
            return self.emit(node, sink);
        };
        if !matches!(node.view(), View::Array | View::Object) {
            // The module applies a filter to a value without children itself.
            if self.path.rules.is_replay()
                && let [Selector::Filter(test)] = &segment.selectors[..]
                && self.test(test, node)?
                && self.decide(false, true)
            {
                return self.walk(rest, node, sink);
            }
            return Ok(());
        }

        for selector in &segment.selectors {
            self.apply_selector(selector, rest, node, sink)?;
        }

        // A descendant segment (`..`) applies to each child again.
        if segment.descends {
            for (position, (_, child)) in node.children().enumerate() {
                self.enter(segments, position, child, sink)?;
            }
        }
        Ok(())
    }

    /// Applies `segments` to `child`, which is at `position` in the current value.
    #[inline]
    fn enter(
        &mut self,
        segments: &[Segment],
        position: usize,
        child: N,
        sink: &mut Sink<'_, '_, N>,
    ) -> Result<(), Stop> {
        self.budget.spend(1)?;
        if self.location.len() == MAX_DEPTH {
            return Err(Stop::TooDeep);
        }
        self.location.push(position);
        let walked = self.walk(segments, child, sink);
        self.location.pop();
        walked
    }

    fn emit(&mut self, node: N, sink: &mut Sink<'_, '_, N>) -> Result<(), Stop> {
        match sink {
            Sink::Visit(visit) => {
                self.budget.hold(match_bytes(self.location.len()))?;
                let flow = visit(node, &self.location);
                flow.continue_value().ok_or(Stop::Satisfied)
            }
            Sink::First => Err(Stop::Satisfied),
            Sink::Collect(items) => {
                items.push(Item::Document(node));
                self.budget.hold(VALUE_BYTES)
            }
        }
    }

    /// Does what [`PathStep::follow`] does, and counts the steps.
    fn follow(&mut self, step: PathStep<'_>, node: N) -> Result<Option<(usize, N)>, Stop> {
        match (step, node.view()) {
            (PathStep::Name(name), View::Object) => {
                let found = node.member(name);
                self.budget.read(name)?;
                self.budget
                    .scan(found.map_or_else(|| node.child_count(), |found| found.0))?;
                Ok(found)
            }
            (PathStep::Index(index), View::Array) => {
                let length = node.child_count();
                self.budget.scan(length)?;
                let mut position = index.position(length);
                if position.is_none() && index.value < 0 && length > 0 {
                    // In the module, an index before the start selects the first element.
                    let is_old_legacy = self.path.is_legacy && self.path.rules.is_replay();
                    position = (self.decide(false, true) || is_old_legacy).then_some(0);
                }
                Ok(position.and_then(|position| Some((position, node.element(position)?))))
            }
            _ => Ok(None),
        }
    }

    /// Applies `rest` to each child of `node` that `selector` selects.
    fn apply_selector(
        &mut self,
        selector: &Selector,
        rest: &[Segment],
        node: N,
        sink: &mut Sink<'_, '_, N>,
    ) -> Result<(), Stop> {
        self.budget.spend(1)?;

        let filter = match selector {
            Selector::Name(name) => return self.apply_step(PathStep::Name(name), rest, node, sink),
            Selector::Index(index) => {
                return self.apply_step(PathStep::Index(*index), rest, node, sink);
            }
            Selector::Slice(slice) => return self.apply_slice(*slice, rest, node, sink),
            Selector::Wildcard => None,
            Selector::Filter(test) => Some(test),
        };

        for (position, (_, child)) in node.children().enumerate() {
            let is_selected = match filter {
                Some(test) => self.test(test, child)?,
                None => true,
            };
            if is_selected {
                self.enter(rest, position, child, sink)?;
            }
        }
        Ok(())
    }

    fn apply_step(
        &mut self,
        step: PathStep<'_>,
        rest: &[Segment],
        node: N,
        sink: &mut Sink<'_, '_, N>,
    ) -> Result<(), Stop> {
        match self.follow(step, node)? {
            Some((position, child)) => self.enter(rest, position, child, sink),
            None => Ok(()),
        }
    }

    /// Applies `rest` to each element of the array `node` that `slice` selects.
    fn apply_slice(
        &mut self,
        slice: Slice,
        rest: &[Segment],
        node: N,
        sink: &mut Sink<'_, '_, N>,
    ) -> Result<(), Stop> {
        if !matches!(node.view(), View::Array) {
            return Ok(());
        }

        let length = node.child_count();
        self.budget.scan(length)?;
        let Some((positions, stride)) = slice.positions(length) else {
            return Ok(());
        };

        // A lookup in a packed array starts at its first element, so one pass is faster unless it
        // skips nearly all that it reads.
        let count = positions.len().div_ceil(stride);
        self.budget.hold(count * VALUE_BYTES)?;
        let mut selected = Vec::with_capacity(count);
        if positions.end / 32 < count {
            self.budget.spend(positions.end)?;
            let elements = node.children().map(|child| child.1).enumerate();
            let elements = elements.take(positions.end).skip(positions.start);
            selected.extend(elements.step_by(stride));
        } else {
            for position in positions.step_by(stride) {
                self.budget.scan(length)?;
                selected.extend(node.element(position).map(|child| (position, child)));
            }
        }

        if slice.step < 0 {
            selected.reverse();
        }

        let walked = selected
            .into_iter()
            .try_for_each(|(position, child)| self.enter(rest, position, child, sink));
        self.budget.release(count * VALUE_BYTES);
        walked
    }
}

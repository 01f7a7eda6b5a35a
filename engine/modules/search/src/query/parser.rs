//! The query parser: the operators, and their precedence in each dialect.
//!
//! From dialect 2, `-`, `~` and `@field:` bind tighter than "and", and that tighter than `|`. As in Redis, an "and"
//! before a pattern, a number or a parameter binds tightest: `@name:john sm*` looks for both in the field.
//!
//! In dialect 1, a row of plain terms binds tightest, then `|`, `@field:`, "and", `-` and `~`.
//!
//! Libraries join filters two at a time: `((a | b) | c) | d`. Such a chain is read in a loop, and becomes one group. So
//! only real nesting counts towards [`MAX_DEPTH`], which bounds the stack of all code that walks the tree.

use super::lexer::{Kind, Lexer, Token};
use super::terms::{PATTERNS, is_expansion};
use super::{Node, Query, Reading, Test};
use crate::budget::refusal;
use crate::schema::Field;
use crate::text::{unescape, utf8_lossy};
use dovetail_command::budget::Budget;
use dovetail_seam::index::TextFields;
use std::collections::BTreeSet;

/// How deep parentheses and operators may be nested.
const MAX_DEPTH: usize = 100;
/// The longest text of a query. It is parsed in one piece.
const MAX_LENGTH: usize = 2 << 20;
/// The steps for a node, besides its memory: reading its term, finding its stem, and planning it.
const NODE_STEPS: u64 = 30;
const TOO_LARGE: &str = "The query is too large";
const TOO_DEEP: &str = "The query is nested too deeply";

/// A part of a query; `None` if it has only stop words.
pub(super) type Part = Result<Option<Node>, String>;

/// Parses a query. The memory of its tree stays taken from `budget`.
pub(crate) fn parse(text: &[u8], reading: &Reading<'_>, budget: &Budget) -> Result<Query, String> {
    if text.len() > MAX_LENGTH {
        return Err(TOO_LARGE.to_owned());
    }
    let lexer = Lexer::new(text, reading.dialect == 1);
    let mut parser = Parser {
        lexer,
        reading,
        is_verbatim: reading.is_verbatim || lexer.has_knn(),
        scope: None,
        distance_names: BTreeSet::new(),
        depth: 0,
        deepest: 0,
        closed: None,
        budget,
    };
    parser.query()
}

/// Whether `text` has `=>[` or `[VECTOR_RANGE`. Both are syntax errors in dialect 1.
pub(crate) fn has_vectors(text: &[u8]) -> bool {
    let mut lexer = Lexer::new(text, false);
    while text.len() <= MAX_LENGTH && lexer.token.kind != Kind::End {
        match (lexer.advance().kind, lexer.token) {
            (Kind::Arrow, next) if next.kind == Kind::Mark(b'[') => return true,
            (Kind::Mark(b'['), next) if next.is_word("VECTOR_RANGE") => return true,
            _ => {}
        }
    }
    false
}

#[derive(Debug)]
pub(super) struct Parser<'q> {
    pub(super) lexer: Lexer<'q>,
    pub(super) reading: &'q Reading<'q>,
    /// Whether a term here gets no stems and synonyms. As in Redis, it gets none after `-` or `~`, or in the filter of
    /// KNN.
    pub(super) is_verbatim: bool,
    /// The text fields of the `@field:` around the current token.
    pub(super) scope: Option<TextFields>,
    pub(super) distance_names: BTreeSet<Vec<u8>>,
    /// How many operands are around the current token.
    depth: usize,
    /// The greatest depth of an operand so far in the current parentheses.
    deepest: usize,
    /// The group in parentheses that has just ended, if it is the first operand of the next outer
    /// group.
    closed: Option<Option<Node>>,
    pub(super) budget: &'q Budget,
}

impl<'q> Parser<'q> {
    /// The kind of the current token.
    pub(super) const fn kind(&self) -> Kind {
        self.lexer.token.kind
    }

    pub(super) const fn is_dialect_1(&self) -> bool {
        self.reading.dialect == 1
    }

    /// The error for a token that cannot stand where the current one does.
    pub(super) fn unexpected(&self) -> String {
        self.lexer.token.error("Syntax error")
    }

    /// Takes the current token if it is this mark.
    pub(super) fn eat(&mut self, mark: u8) -> bool {
        let is_there = self.kind() == Kind::Mark(mark);
        if is_there {
            self.lexer.advance();
        }
        is_there
    }

    /// Takes the current token, which must be this mark.
    pub(super) fn require(&mut self, mark: u8) -> Result<(), String> {
        self.take(&[Kind::Mark(mark)]).map(drop)
    }

    /// Takes the current token, which must be of one of these kinds. Dialect 1 has no parameters.
    pub(super) fn take(&mut self, kinds: &[Kind]) -> Result<Token<'q>, String> {
        if !kinds.contains(&self.kind()) || (self.is_dialect_1() && self.lexer.token.is_parameter) {
            return Err(self.unexpected());
        }
        Ok(self.lexer.advance())
    }

    /// Takes a node with `bytes` bytes of text from the budget.
    pub(super) fn use_room(&self, bytes: usize) -> Result<(), String> {
        self.spend(NODE_STEPS + bytes as u64 / 4)?;
        self.budget
            .reserve((bytes + size_of::<Node>()) as u64)
            .map_err(refusal)
    }

    pub(super) fn spend(&self, steps: u64) -> Result<(), String> {
        self.budget.spend(steps).map_err(refusal)
    }

    /// The text of a token, or the value of the parameter that it names.
    pub(super) fn value(&mut self, token: Token<'q>) -> Result<&'q [u8], String> {
        let mut value = token.text;
        if token.is_parameter {
            let parameters = self.reading.parameters;
            let position = parameters.binary_search_by_key(&token.text, |(name, _)| *name);
            let position =
                position.map_err(|_| format!("No such parameter `{}`", utf8_lossy(token.text)))?;
            value = parameters[position].1;
        }
        self.use_room(value.len())?;
        Ok(value)
    }

    /// The field that `name` means, with its position. It must be of the type that the schema calls
    /// `kind`. `None` if the field can match nothing: because it is not indexed, or because it is
    /// wrong and dialect 1 reports no such errors.
    pub(super) fn field(
        &self,
        name: Token<'_>,
        kind: Option<&str>,
    ) -> Result<Option<(usize, &'q Field)>, String> {
        let problem = match (self.reading.schema.field(&unescape(name.text)), kind) {
            (None, _) => "Unknown field".to_owned(),
            (Some((_, field)), Some(kind)) if kind != field.kind.name() => {
                format!("Expected a {kind} field")
            }
            (found, _) => return Ok(found.filter(|(_, field)| field.is_indexed)),
        };
        if self.is_dialect_1() {
            return Ok(None);
        }
        Err(name.error(&problem))
    }

    /// The text fields in which a term at the current token is looked for.
    pub(super) fn fields(&self) -> TextFields {
        self.reading.fields & self.scope.unwrap_or(TextFields::MAX)
    }

    /// All of `parts`.
    pub(super) fn all_of(&self, mut parts: Vec<Node>) -> Option<Node> {
        if parts.len() < 2 {
            return parts.pop();
        }
        Some(Test::And(parts, self.reading.proximity).into())
    }

    /// Parses the whole query: a filter, and optionally `=>[KNN ...]`.
    fn query(&mut self) -> Result<Query, String> {
        let root = if self.kind() == Kind::End {
            None
        } else if self.star()? {
            Some(Test::All.into())
        } else {
            self.expression()?
        };

        let query = if self.kind() == Kind::Arrow {
            let is_star = root.as_ref().is_some_and(|root| root.test == Test::All);
            // Dialect 1 has no KNN. Its error points at the arrow after `*`, and else behind it.
            if is_star && self.is_dialect_1() {
                return Err(self.unexpected());
            }
            self.lexer.advance();
            if self.is_dialect_1() {
                return Err(self.unexpected());
            }
            self.knn(root.unwrap_or_else(|| Test::All.into()))?
        } else {
            let root = root.unwrap_or_else(|| Test::Nothing.into());
            Query { root, knn: None }
        };

        if self.kind() != Kind::End {
            return Err(self.unexpected());
        }
        Ok(query)
    }

    /// Takes a `*`, which from dialect 2 may stand in parentheses. Returns whether there is one.
    fn star(&mut self) -> Result<bool, String> {
        let start = self.lexer;
        let mut open = 0;
        while !self.is_dialect_1() && self.eat(b'(') {
            open += 1;
        }
        if !self.eat(b'*') {
            self.lexer = start;
            return Ok(false);
        }
        (0..open).try_for_each(|_: usize| self.require(b')'))?;
        Ok(true)
    }

    /// A query, or what stands in parentheses.
    fn expression(&mut self) -> Part {
        if self.is_dialect_1() {
            self.intersection(b"")
        } else {
            self.union()
        }
    }

    /// Parses operands with `|` between them.
    fn union(&mut self) -> Part {
        let mut parts = Vec::new();
        loop {
            let part = if self.is_dialect_1() {
                self.operand()?
            } else {
                self.intersection(b"")?
            };

            // `(a|b)|c` becomes `a|b|c`.
            let may_flatten = parts.is_empty()
                && self.kind() == Kind::Mark(b'|')
                && part.as_ref().is_some_and(Node::is_plain);
            match part {
                Some(Node {
                    test: Test::Or(any),
                    ..
                }) if may_flatten && !is_expansion(&any) => parts = any,
                _ => parts.extend(part),
            }

            if !self.eat(b'|') {
                return Ok(match parts.len() {
                    0 | 1 => parts.pop(),
                    _ => Some(Test::Or(parts).into()),
                });
            }
        }
    }

    /// Operands side by side, up to one that begins with one of the marks in `ends`.
    fn intersection(&mut self, ends: &[u8]) -> Part {
        let mut parts = Vec::new();
        loop {
            let part = self.factor()?;
            self.append(&mut parts, part);
            let goes_on = match self.kind() {
                Kind::Mark(mark) => b"(-~%\"".contains(&mark) && !ends.contains(&mark),
                kind => !matches!(kind, Kind::Arrow | Kind::End),
            };
            if !goes_on {
                return Ok(self.all_of(parts));
            }
        }
    }

    /// One part of an intersection, or what `@field:` applies to.
    fn factor(&mut self) -> Part {
        if self.is_dialect_1() {
            self.union()
        } else {
            self.operand()
        }
    }

    /// Adds a part to an intersection. `(a b) c` is `a b c`, which matters for the distances between the terms.
    fn append(&self, parts: &mut Vec<Node>, part: Option<Node>) {
        let Some(part) = part else { return };
        let may_flatten = parts.is_empty() && part.is_plain();
        match part.test {
            Test::And(all, near) if may_flatten && near == self.reading.proximity => *parts = all,
            _ => parts.push(part),
        }
    }

    /// An operand. From dialect 2, the patterns, numbers and parameters after it belong to it.
    fn operand(&mut self) -> Part {
        let first = self.single_operand()?;
        let mut followers = Vec::new();
        let is_follower = |kind| {
            PATTERNS.contains(&kind)
                || matches!(kind, Kind::Number | Kind::Parameter | Kind::Mark(b'%'))
        };
        while !self.is_dialect_1() && is_follower(self.kind()) {
            followers.extend(self.single_operand()?);
        }
        if followers.is_empty() {
            return Ok(first);
        }
        let mut parts = Vec::new();
        self.append(&mut parts, first);
        parts.extend(self.all_of(followers));
        Ok(self.all_of(parts))
    }

    /// An operand with the operators before it and the attributes after it.
    fn single_operand(&mut self) -> Part {
        let mut part = match self.closed.take() {
            Some(part) => part,
            None => self.bare_operand()?,
        };
        while self.kind() == Kind::Arrow && self.lexer.peek() == Kind::Mark(b'{') {
            self.attributes_of(part.as_mut())?;
        }
        Ok(part)
    }

    /// An operand with the operators before it. All recursion passes through here.
    fn bare_operand(&mut self) -> Part {
        self.use_room(0)?;
        self.depth += 1;
        self.reach(self.depth)?;
        let part = match self.kind() {
            Kind::Mark(b'-') => self.unary(Test::Not, b"-~\"")?,
            Kind::Mark(b'~') => self.unary(Test::Optional, b"~")?,
            Kind::Mark(b'(') => self.in_parentheses()?,
            Kind::Field if self.is_dialect_1() || self.scope.is_none() => self.in_field()?,
            Kind::Word if self.is_at_missing() => Some(self.missing()?.into()),
            _ => self.terms()?,
        };
        self.depth -= 1;
        Ok(part)
    }

    /// Notes that an operand has this depth.
    fn reach(&mut self, depth: usize) -> Result<(), String> {
        self.deepest = self.deepest.max(depth);
        if depth > MAX_DEPTH {
            return Err(TOO_DEEP.to_owned());
        }
        Ok(())
    }

    /// Parses a group in parentheses. Parentheses that open together are read in a loop, from the
    /// innermost to the outermost, so that they need no recursion.
    fn in_parentheses(&mut self) -> Part {
        let left_depth = |part: &Option<Node>| part.as_ref().map(Node::left_depth);
        let outer = std::mem::replace(&mut self.deepest, self.depth);
        let mut open = 0;
        while self.eat(b'(') {
            open += 1;
        }
        let mut part = self.up_to_parenthesis()?;

        for _ in 1..open {
            let before = left_depth(&part);
            self.spend(4 + before.unwrap_or(0) as u64)?;
            self.closed = Some(part);
            part = self.up_to_parenthesis()?;
            if left_depth(&part) > before {
                // The inner group was not flattened, so all its operands have moved down.
                self.reach(self.deepest + 1)?;
            }
        }

        self.reach(outer)?;
        Ok(part)
    }

    /// An expression, and the `)` after it.
    fn up_to_parenthesis(&mut self) -> Part {
        let part = self.expression()?;
        if self.kind() == Kind::Arrow {
            self.lexer.advance();
            return Err(self.unexpected());
        }
        self.require(b')')?;
        Ok(part)
    }

    /// `-` or `~` with its operand, which in dialect 1 reaches up to one of the marks in `ends`.
    fn unary(&mut self, operator: fn(Box<Node>) -> Test, ends: &[u8]) -> Part {
        self.lexer.advance();
        let outer = std::mem::replace(&mut self.is_verbatim, true);
        let part = if self.is_dialect_1() {
            self.intersection(ends)?
        } else {
            self.operand()?
        };
        self.is_verbatim = outer;
        Ok(part.map(|node| operator(Box::new(node)).into()))
    }

    /// Parses an operand that begins with a field: a comparison, tags, a range, or `@a|b:` and
    /// text.
    fn in_field(&mut self) -> Part {
        let mut names = vec![self.lexer.advance()];
        if self.kind() == Kind::Comparison {
            return Ok(Some(self.comparison(names[0])?.into()));
        }

        while self.eat(b'|') {
            // Charge the query's budget for one more node, so that the list cannot grow unbounded.
            self.use_room(0)?;
            names.push(self.take(&[Kind::Word, Kind::Number])?);
        }
        self.require(b':')?;
        match names[..] {
            [name] if self.eat(b'{') => return Ok(Some(self.tags(name)?.into())),
            [name] if self.eat(b'[') => return Ok(Some(self.range(name)?.into())),
            _ if matches!(self.kind(), Kind::Mark(b'{' | b'[')) => return Err(self.unexpected()),
            _ => {}
        }

        let fields = names.into_iter().try_fold(0, |bits: TextFields, name| {
            let found = self.field(name, Some("TEXT"));
            found.map(|found| bits | found.map_or(0, |(_, field)| field.text_bit()))
        });

        // Parse the text with these fields as its scope. A nested `@field:` can only narrow it.
        let outer = self.scope;
        self.scope = Some(fields.as_ref().unwrap_or(&0) & outer.unwrap_or(TextFields::MAX));
        let part = self.factor();
        self.scope = outer;

        // As in Redis, an error in the text is reported before a wrong field.
        let part = part?;
        fields?;
        Ok(part.map(|node| Node {
            is_scoped: true,
            ..node
        }))
    }

    fn is_at_missing(&self) -> bool {
        self.lexer.token.is_word("ismissing")
            && !self.is_dialect_1()
            && self.scope.is_none()
            && self.lexer.peek() == Kind::Mark(b'(')
    }

    /// `ismissing(@field)`.
    fn missing(&mut self) -> Result<Test, String> {
        self.lexer.advance();
        self.require(b'(')?;
        let name = self.take(&[Kind::Field])?;
        self.require(b')')?;
        match self.field(name, None)? {
            Some((field, found)) if found.indexes_missing => Ok(Test::Missing { field }),
            _ => Err(format!(
                "'ismissing' requires field '{}' to be defined with 'INDEXMISSING'",
                utf8_lossy(name.text)
            )),
        }
    }
}

//! Parses the text of a path into a syntax tree: the dialect, queries, segments and selectors.

mod expression;
mod scanner;

use scanner::Scanner;

use super::step::Index;
use super::syntax::{Query, Segment, Selector, Slice, Source, Term};
use super::{PathError, Rules};

/// The longest path that gets a syntax tree, in bytes. A tree is up to 100 times larger than its text.
const MAX_LENGTH: usize = 256 * 1024;

/// The deepest nesting of filters, parentheses, calls, signs and literals.
const MAX_NESTING: usize = 64;

/// Returns true if `text` starts as only a JSONPath does. Any other text is in the legacy dialect,
/// unless it is a computed path such as `length($.a)`.
pub(super) fn starts_as_jsonpath(text: &[u8]) -> bool {
    match text {
        b"$" | b"$~" | [b'-' | b'+', b'$', b'.' | b'[', ..] => true,
        [b'$', rest @ ..] => matches!(rest.trim_ascii_start(), [b'.' | b'[', ..]),
        _ => false,
    }
}

/// Parses a whole path. Returns its tree, and true if it is a query in the legacy dialect.
pub(super) fn parse(text: &str, rules: Rules) -> Result<(Term, bool), PathError> {
    if text.len() > MAX_LENGTH {
        return Err(PathError::Limit("is longer than 256 KB"));
    }
    if rules == Rules::ReplayOfModule && text.starts_with("$ ") {
        return Ok((Parser::new(text, true, rules).whole_path()?, true));
    }
    if starts_as_jsonpath(text.as_bytes()) {
        return Ok((Parser::new(text, false, rules).whole_path()?, false));
    }

    // The text may still be an expression that contains a JSONPath, such as `length($.a)`.
    let mut parser = Parser::new(text, false, rules);
    match parser.whole_path() {
        Ok(term) if parser.has_seen_root && term.as_query().is_none() => Ok((term, false)),
        Err(limit @ PathError::Limit(_)) => Err(limit),
        // No legacy path has a parenthesis before its first bracket, except in a method call.
        Err(error) if text.bytes().find(|byte| b"(.[".contains(byte)) == Some(b'(') => Err(error),
        _ => {
            let term = Parser::new(text, true, rules).whole_path()?;
            let is_legacy = term.as_query().is_some();
            Ok((term, is_legacy))
        }
    }
}

/// Returns true if `text` starts with letters and an opening parenthesis, such as `length(`.
fn starts_with_call(text: &[u8]) -> bool {
    text.iter().find(|byte| !byte.is_ascii_alphabetic()) == Some(&b'(')
}

/// Returns true if each backslash in `written` escapes a quote or a backslash.
fn has_only_escapes_of_module(written: &[u8]) -> bool {
    let mut bytes = written.iter();
    while bytes.any(|byte| *byte == b'\\') {
        if !matches!(bytes.next(), Some(b'\\' | b'\'' | b'"')) {
            return false;
        }
    }
    true
}

struct Parser<'p> {
    scanner: Scanner<'p>,
    is_legacy: bool,
    rules: Rules,
    nesting: usize,
    /// True inside a filter, where `@` is allowed.
    is_in_filter: bool,
    /// True once a query that starts with `$` has been read.
    has_seen_root: bool,
}

impl<'p> Parser<'p> {
    fn new(text: &'p str, is_legacy: bool, rules: Rules) -> Self {
        Self {
            scanner: Scanner::new(text),
            is_legacy,
            rules,
            nesting: 0,
            is_in_filter: false,
            has_seen_root: false,
        }
    }

    fn whole_path(&mut self) -> Result<Term, PathError> {
        let term = self.addition()?;
        if self.scanner.peek().is_some() {
            let problem = "expected '.', '[' or the end of the path";
            return Err(self.scanner.error(problem));
        }
        Ok(term)
    }

    /// Calls `parse` one level deeper. Each recursion of the parser goes through this function.
    fn nested<T>(&mut self, parse: fn(&mut Self) -> Result<T, PathError>) -> Result<T, PathError> {
        if self.nesting == MAX_NESTING {
            return Err(PathError::Limit("is nested more than 64 levels deep"));
        }
        self.nesting += 1;
        let parsed = parse(self);
        self.nesting -= 1;
        parsed
    }

    /// Reads the query at the start of a legacy path, which has no `$` and needs no first dot.
    fn legacy_query(&mut self) -> Result<Term, PathError> {
        let first = match self.scanner.rest() {
            [b'.', ..] => None,
            _ => Some(self.after_dots(false)?),
        };
        self.segments(true, first)
    }

    /// Reads a query that starts with `$` or `@`.
    fn query(&mut self) -> Result<Term, PathError> {
        let from_root = self.scanner.peek() == Some(b'$');
        self.has_seen_root |= from_root;
        if !from_root && !self.is_in_filter {
            return Err(self.scanner.error("'@' is allowed only in a filter"));
        }
        self.scanner.position += 1;
        // Redis takes `@a` for `@.a`, and `@*` for `@.*`. In `@*2`, the star multiplies.
        let is_operand_end = |rest: &[u8]| {
            rest.trim_ascii_start()
                .first()
                .is_some_and(|next| b")],=!<>&|.[".contains(next))
        };
        let first = match self.scanner.rest() {
            [b'*', rest @ ..] if self.is_in_filter && is_operand_end(rest) => {
                Some(self.after_dots(false)?)
            }
            [b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_', ..] if self.is_in_filter => {
                Some(self.after_dots(false)?)
            }
            _ => None,
        };
        self.segments(from_root, first)
    }

    /// Reads the segments after `first`, up to the end of the query or to a method call.
    fn segments(&mut self, from_root: bool, first: Option<Segment>) -> Result<Term, PathError> {
        let mut segments = Vec::from_iter(first);
        loop {
            segments.push(match self.scanner.peek() {
                Some(b'[') => self.after_dots(false)?,
                Some(b'.') if !self.is_at_method() => {
                    self.scanner.position += 1;
                    let descends = self.scanner.accept_adjacent(".");
                    self.after_dots(descends)?
                }
                _ => break,
            });
        }

        let is_static = segments.iter().all(|segment| segment.step().is_some());
        let source = Source::Query(Query {
            from_root,
            is_static,
            segments,
        });
        Ok(Term::of(source))
    }

    /// Returns true if a method call such as `.length(` comes next.
    fn is_at_method(&self) -> bool {
        matches!(self.scanner.rest(), [b'.', rest @ ..] if starts_with_call(rest))
    }

    /// Reads the part of a segment after its dots: a name, `*`, or selectors in brackets.
    fn after_dots(&mut self, descends: bool) -> Result<Segment, PathError> {
        let mut selectors = Vec::with_capacity(1);
        if self.scanner.accept("[") {
            selectors.push(self.selector()?);
            while self.scanner.accept(",") {
                selectors.push(self.selector()?);
            }
            self.scanner.expect("]", "expected ',' or ']'")?;
        } else if self.scanner.accept("*") {
            selectors.push(Selector::Wildcard);
        } else {
            selectors.push(Selector::Name(self.member_name()?.to_vec()));
        }
        Ok(Segment {
            descends,
            selectors,
        })
    }

    /// Reads a name without quotes. A `~` at the end of a JSONPath query is left as an operator.
    fn member_name(&mut self) -> Result<&'p [u8], PathError> {
        let mut name = self.scanner.name();
        if let [before @ .., b'~'] = name
            && !before.is_empty()
            && !self.is_legacy
            && !matches!(self.scanner.rest(), [b'.' | b'[', ..])
        {
            name = before;
            self.scanner.position -= 1;
        }
        match name {
            [] => Err(self.scanner.error("expected a name, '*' or '['")),
            _ => Ok(name),
        }
    }

    /// Reads a string in quotes. The module drops the spaces at its start.
    fn string(&mut self) -> Result<Vec<u8>, PathError> {
        let mut string = self.scanner.string()?;
        if self.rules == Rules::ReplayOfModule {
            let spaces = string.iter().take_while(|byte| **byte == b' ').count();
            string.drain(..spaces);
        }
        Ok(string)
    }

    /// Reads a name in quotes. The module keeps escaped quotes and backslashes as they are written. It rejects other
    /// escapes, so a name with one of them has come from a server that follows the RFC.
    fn quoted_name(&mut self) -> Result<Vec<u8>, PathError> {
        let (written, start) = (self.scanner.rest(), self.scanner.position);
        let name = self.scanner.string()?;
        let inside = &written[1..self.scanner.position - start - 1];
        if self.rules != Rules::ReplayOfModule || !has_only_escapes_of_module(inside) {
            return Ok(name);
        }
        let after_spaces = inside.iter().skip_while(|byte| **byte == b' ');
        Ok(after_spaces.copied().collect())
    }

    /// Reads one selector inside brackets: a name, `*`, a filter, a slice or an index.
    fn selector(&mut self) -> Result<Selector, PathError> {
        if matches!(self.scanner.peek(), Some(b'\'' | b'"')) {
            return Ok(Selector::Name(self.quoted_name()?));
        }
        if self.scanner.accept("*") {
            return Ok(Selector::Wildcard);
        }
        if self.scanner.accept("?") {
            let was_in_filter = std::mem::replace(&mut self.is_in_filter, true);
            let term = self.nested(Self::disjunction)?;
            self.is_in_filter = was_in_filter;
            return Ok(Selector::Filter(Box::new(self.as_test(term)?)));
        }

        let start = self.scanner.integer()?;
        if self.scanner.accept(":") {
            let end = self.scanner.integer()?;
            let step = if self.scanner.accept(":") {
                self.scanner.integer()?.unwrap_or(1)
            } else {
                1
            };
            return Ok(Selector::Slice(Slice { start, end, step }));
        }

        let problem = "expected a string, an index, a slice, '*' or '?'";
        let value = start.ok_or(self.scanner.error(problem))?;
        Ok(Selector::Index(Index { value }))
    }
}

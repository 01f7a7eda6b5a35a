//! Parses filters and computed paths, with one function for each level of operator precedence.

use super::{Parser, starts_with_call};
use crate::path::PathError;
use crate::path::node::Value;
use crate::path::syntax::{
    Aggregate, Binary, Call, Expression, Function, PatternUse, Relation, Source, Term, Test, Unary,
};

/// The relations that are written as signs. A sign stands before any sign that it starts with.
const SIGNS: [(&str, Relation); 7] = [
    ("==", Relation::Equal),
    ("!=", Relation::NotEqual),
    ("<=", Relation::LessOrEqual),
    (">=", Relation::GreaterOrEqual),
    ("<", Relation::Less),
    (">", Relation::Greater),
    ("=~", Relation::Matches(PatternUse::Operator)),
];

/// Returns the relation that is written as the word `name` between its operands.
fn operator_named(name: &[u8]) -> Option<Relation> {
    Some(match name {
        b"in" => Relation::In,
        b"nin" => Relation::NotIn,
        b"subsetof" => Relation::SubsetOf,
        b"anyof" => Relation::AnyOf,
        b"noneof" => Relation::NoneOf,
        b"size" | b"sizeof" => Relation::Size,
        b"empty" => Relation::Empty,
        _ => return None,
    })
}

/// Returns the relation that can be called as a function with this name.
fn relation_named(name: &[u8]) -> Option<Relation> {
    match name {
        b"match" => Some(Relation::Matches(PatternUse::Match)),
        b"search" => Some(Relation::Matches(PatternUse::Search)),
        _ => operator_named(name),
    }
}

fn function_named(name: &[u8]) -> Option<Function> {
    Some(match name {
        b"length" => Function::Length,
        b"count" => Function::Count,
        b"value" => Function::Value,
        b"keys" => Function::Keys,
        b"first" => Function::First,
        b"last" => Function::Last,
        b"index" => Function::Index,
        b"append" => Function::Append,
        b"concat" => Function::Concat,
        b"abs" => Function::Unary(Unary::Abs),
        b"ceiling" => Function::Unary(Unary::Ceiling),
        b"floor" => Function::Unary(Unary::Floor),
        b"sum" => Function::Aggregate(Aggregate::Sum),
        b"min" => Function::Aggregate(Aggregate::Min),
        b"max" => Function::Aggregate(Aggregate::Max),
        b"avg" => Function::Aggregate(Aggregate::Average),
        b"stddev" => Function::Aggregate(Aggregate::StandardDeviation),
        _ => return None,
    })
}

impl Parser<'_> {
    /// Converts a term that stands where a condition is needed.
    pub(super) fn as_test(&self, term: Term) -> Result<Test, PathError> {
        match term {
            Term::Test(test) => Ok(test),
            Term::Values(Expression { source, calls }) if calls.is_empty() => Ok(match source {
                Source::Query(query) => Test::Exists(query),
                Source::Literal(value) => Test::Constant(!matches!(value, Value::Bool(false))),
            }),
            Term::Values(_) => Err(self.scanner.error("expected a comparison")),
        }
    }

    /// Converts a term that stands where a value is needed.
    fn as_expression(&self, term: Term) -> Result<Expression, PathError> {
        match term {
            Term::Values(expression) => Ok(expression),
            Term::Test(_) => Err(self.scanner.error("a condition cannot be used as a value")),
        }
    }

    /// Reads `a || b || ...`.
    pub(super) fn disjunction(&mut self) -> Result<Term, PathError> {
        self.joined("||", Self::conjunction, Test::Any)
    }

    /// Reads `a && b && ...`.
    fn conjunction(&mut self) -> Result<Term, PathError> {
        self.joined("&&", Self::negation, Test::All)
    }

    /// Reads one operand, or several with `sign` between them, which `join` then combines.
    fn joined(
        &mut self,
        sign: &str,
        operand: fn(&mut Self) -> Result<Term, PathError>,
        join: fn(Vec<Test>) -> Test,
    ) -> Result<Term, PathError> {
        let mut term = operand(self)?;
        let mut tests = Vec::new();
        while self.scanner.accept(sign) {
            tests.push(self.as_test(term)?);
            term = operand(self)?;
        }
        if tests.is_empty() {
            return Ok(term);
        }
        tests.push(self.as_test(term)?);
        Ok(Term::Test(join(tests)))
    }

    /// Reads a comparison with any number of `!` before it.
    fn negation(&mut self) -> Result<Term, PathError> {
        if !self.scanner.accept("!") {
            return self.comparison();
        }
        let term = self.nested(Self::negation)?;
        Ok(Term::Test(Test::Not(Box::new(self.as_test(term)?))))
    }

    /// Reads a sum, or two sums with a relation between them.
    fn comparison(&mut self) -> Result<Term, PathError> {
        let left = self.addition()?;
        let start = self.scanner.position;
        let sign = SIGNS.iter().find(|(sign, _)| self.scanner.accept(sign));
        let relation = sign
            .map(|sign| sign.1)
            .or_else(|| operator_named(self.scanner.word()));
        let Some(relation) = relation else {
            self.scanner.position = start;
            return Ok(left);
        };
        let left = self.as_expression(left)?;
        let right = self.addition()?;
        Ok(Term::relation(left, relation, self.as_expression(right)?))
    }

    /// Reads `a + b - ...`.
    pub(super) fn addition(&mut self) -> Result<Term, PathError> {
        let operators = [("+", Binary::Add), ("-", Binary::Subtract)];
        self.arithmetic(&operators, Self::product)
    }

    /// Reads `a * b / c % ...`.
    fn product(&mut self) -> Result<Term, PathError> {
        let operators = [
            ("*", Binary::Multiply),
            ("/", Binary::Divide),
            ("%", Binary::Remainder),
        ];
        self.arithmetic(&operators, Self::signed)
    }

    /// Reads one operand, or several with one of `operators` between each two.
    fn arithmetic(
        &mut self,
        operators: &[(&str, Binary)],
        operand: fn(&mut Self) -> Result<Term, PathError>,
    ) -> Result<Term, PathError> {
        let mut term = operand(self)?;
        while let Some((_, operator)) = operators.iter().find(|(sign, _)| self.scanner.accept(sign))
        {
            let right = operand(self)?;
            let arguments = vec![self.as_expression(right)?];
            term = self.apply(term, Function::Binary(*operator), arguments)?;
        }
        Ok(term)
    }

    /// Reads an operand with its signs, method calls and `~`.
    fn signed(&mut self) -> Result<Term, PathError> {
        let mut term = if self.is_legacy && self.scanner.position == 0 {
            self.legacy_query()?
        } else if let Some(sign) = self.sign() {
            let term = self.nested(Self::signed)?;
            return self.apply(term, Function::Unary(sign), Vec::new());
        } else {
            self.operand()?
        };
        while self.scanner.peek() == Some(b'.') && self.is_at_method() {
            self.scanner.position += 1;
            let receiver = self.as_expression(term)?;
            term = self.call(Some(receiver))?;
        }
        if self.scanner.accept("~") {
            term = self.apply(term, Function::Keys, Vec::new())?;
        }
        Ok(term)
    }

    /// Reads a `+`, or a `-` that is not the start of a number.
    fn sign(&mut self) -> Option<Unary> {
        self.scanner.peek();
        let sign = match self.scanner.rest() {
            [b'-', b'0'..=b'9', ..] => return None,
            [b'-', ..] => Unary::Minus,
            [b'+', ..] => Unary::Plus,
            _ => return None,
        };
        self.scanner.position += 1;
        Some(sign)
    }

    /// Reads a query, a term in parentheses, a function call or a literal.
    fn operand(&mut self) -> Result<Term, PathError> {
        if matches!(self.scanner.peek(), Some(b'$' | b'@')) {
            return self.query();
        }
        if self.scanner.accept("(") {
            let term = self.nested(Self::disjunction)?;
            self.scanner.expect(")", "expected an operator or ')'")?;
            return Ok(term);
        }
        if starts_with_call(self.scanner.rest()) {
            return self.call(None);
        }
        Ok(Term::of(Source::Literal(self.literal()?)))
    }

    /// Reads `name(arguments)`. In a method call, `receiver` is the first argument.
    fn call(&mut self, receiver: Option<Expression>) -> Result<Term, PathError> {
        let position = self.scanner.position;
        let error = |problem| Err(PathError::Syntax { position, problem });
        let name = self.scanner.word();

        let mut arguments = Vec::from_iter(receiver);
        self.scanner.position += 1;
        let mut has_more = !self.scanner.accept(")");
        while has_more {
            let argument = self.nested(Self::addition)?;
            arguments.push(self.as_expression(argument)?);
            has_more = self.list_continues(")", "expected ',' or ')'")?;
        }

        if let Some(relation) = relation_named(name) {
            let Ok([left, right]) = <[Expression; 2]>::try_from(arguments) else {
                return error("wrong number of arguments");
            };
            return Ok(Term::relation(left, relation, right));
        }

        let Some(function) = function_named(name) else {
            return error("unknown function");
        };
        let allowed = match function {
            Function::Concat => 1..=usize::MAX,
            Function::Append => 2..=usize::MAX,
            Function::Index => 2..=2,
            _ => 1..=1,
        };
        if !allowed.contains(&arguments.len()) {
            return error("wrong number of arguments");
        }

        let first = arguments.remove(0);
        let is_literal = matches!(first.source, Source::Literal(_)) && first.calls.is_empty();
        if is_literal && matches!(function, Function::Count | Function::Value) {
            return error("the function needs a query as its argument");
        }
        self.apply(Term::Values(first), function, arguments)
    }

    /// Returns the term that applies `function` to `first` and `arguments`.
    fn apply(
        &self,
        first: Term,
        function: Function,
        arguments: Vec<Expression>,
    ) -> Result<Term, PathError> {
        let mut expression = self.as_expression(first)?;
        let calls = &mut expression.calls;
        calls.reserve_exact(usize::from(calls.is_empty()));
        calls.push(Call {
            function,
            arguments,
        });
        Ok(Term::Values(expression))
    }

    /// Reads the sign after an item of a list. Returns true for a comma, and false for `end`.
    fn list_continues(&mut self, end: &str, problem: &'static str) -> Result<bool, PathError> {
        if self.scanner.accept(",") {
            return Ok(true);
        }
        self.scanner.expect(end, problem).map(|()| false)
    }

    /// Reads a JSON value, whose strings may have single quotes.
    fn literal(&mut self) -> Result<Value, PathError> {
        let next = self.scanner.peek();
        let problem = "expected a query, a literal or a function";
        let unexpected = self.scanner.error(problem);
        match next {
            Some(b'\'' | b'"') => self.string().map(Value::String),
            Some(b'-' | b'0'..=b'9') => self.scanner.number().map(Value::Number),
            Some(b'[') => self.nested(Self::array),
            Some(b'{') => self.nested(Self::object),
            _ => match self.scanner.word() {
                b"null" => Ok(Value::Null),
                b"true" => Ok(Value::Bool(true)),
                b"false" => Ok(Value::Bool(false)),
                _ => Err(unexpected),
            },
        }
    }

    fn array(&mut self) -> Result<Value, PathError> {
        self.scanner.position += 1;
        let mut elements = Vec::new();
        let mut has_more = !self.scanner.accept("]");
        while has_more {
            elements.push(self.literal()?);
            has_more = self.list_continues("]", "expected ',' or ']'")?;
        }
        Ok(Value::Array(elements))
    }

    /// Reads an object literal, from its `{`. Of two members with the same name, the last value counts.
    fn object(&mut self) -> Result<Value, PathError> {
        self.scanner.position += 1;
        let mut members: Vec<(Vec<u8>, Value)> = Vec::new();
        let mut has_more = !self.scanner.accept("}");
        while has_more {
            // The search for duplicate names takes quadratic time.
            if members.len() == 256 {
                return Err(PathError::Limit("has an object with more than 256 members"));
            }

            let name = self.scanner.string()?;
            self.scanner.expect(":", "expected ':'")?;
            let value = self.literal()?;
            match members.iter_mut().find(|member| member.0 == name) {
                Some(member) => member.1 = value,
                None => members.push((name, value)),
            }
            has_more = self.list_continues("}", "expected ',' or '}'")?;
        }
        Ok(Value::Object(members))
    }
}

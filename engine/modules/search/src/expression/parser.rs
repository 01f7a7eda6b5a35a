//! Parses an expression.
//!
//! From loose to tight: `||`, `&&`, `!`, comparisons, `+ -`, `* / %`, `^`, signs. Operators of one level apply from left to
//! right: `2^3^2` is 64.

use super::functions;
use super::tree::{Node, Operator};
use super::value::Value;
use crate::text::{unescape, utf8_lossy};
use dovetail_base::double::parse_bound;
use std::cmp::Ordering;

/// Replies do not show a property whose name begins with this.
pub(crate) const HIDDEN: &[u8] = b"\0";
/// The property that `matched_terms()` reads. It is [`HIDDEN`].
pub(crate) const MATCHED_TERMS: &[u8] = b"\0matched_terms";
/// How deep parentheses, calls and signs may be nested.
const DEPTH_MAX: usize = 64;
/// The most tokens of an expression.
pub(super) const TOKENS_MAX: usize = 8192;

/// The operators by level, the loosest first.
const LEVELS: [&[(&str, Operator)]; 6] = [
    &[("||", Operator::Or)],
    &[("&&", Operator::And)],
    &[
        ("==", Operator::Equal(true)),
        ("!=", Operator::Equal(false)),
        ("<", Operator::Order(Ordering::is_lt)),
        ("<=", Operator::Order(Ordering::is_le)),
        (">", Operator::Order(Ordering::is_gt)),
        (">=", Operator::Order(Ordering::is_ge)),
    ],
    &[
        ("+", Operator::Arithmetic(|a, b| a + b)),
        ("-", Operator::Arithmetic(|a, b| a - b)),
    ],
    &[
        ("*", Operator::Arithmetic(|a, b| a * b)),
        ("/", Operator::Arithmetic(|a, b| unsigned_nan(a / b))),
        (
            "%",
            Operator::Arithmetic(|a, b| unsigned_nan(a.trunc() % b.trunc())),
        ),
    ],
    &[("^", Operator::Arithmetic(f64::powf))],
];

/// Makes sure that NaN is printed as `nan`.
fn unsigned_nan(number: f64) -> f64 {
    if number.is_nan() {
        number.abs()
    } else {
        number
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Kind {
    Number,
    Quoted,
    Property,
    Symbol,
    /// An operator, or any other character.
    Sign,
    #[default]
    End,
}

#[derive(Default)]
struct Parser<'t> {
    text: &'t [u8],
    /// The next token.
    kind: Kind,
    token: &'t [u8],
    /// Where the text after that token begins.
    end: usize,
    /// For errors: the offset of the last token, and the last token that is no sign.
    offset: usize,
    near: &'t [u8],
    tokens: usize,
    depth: usize,
    /// The group in parentheses that has just ended, if it is the first operand of the next outer
    /// group.
    closed: Option<Node>,
    properties: Vec<Vec<u8>>,
}

/// The tree of `text`, and the names of its properties.
pub(super) fn parse(text: &[u8]) -> Result<(Node, Vec<Vec<u8>>), String> {
    let mut parser = Parser {
        text,
        ..Parser::default()
    };
    parser.advance()?;
    let root = parser.level(0)?;
    match parser.kind {
        Kind::End => Ok((root, parser.properties)),
        _ => Err(parser.syntax_error()),
    }
}

/// The offset at which a run of bytes ends that begins at `from`. Its bytes pass `test`, or are escaped by a backslash.
fn run_end(text: &[u8], from: usize, test: impl Fn(u8) -> bool) -> usize {
    let mut at = from;
    while let Some(&byte) = text.get(at) {
        at += match byte {
            b'\\' if at + 1 < text.len() => 2,
            _ if test(byte) => 1,
            _ => break,
        };
    }
    at
}

/// The kind and the length of the token with which `text` begins.
fn scan(text: &[u8]) -> (Kind, usize) {
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii();
    let is_digit = |byte: &&u8| byte.is_ascii_digit();
    let digits = |from: usize| from + text[from..].iter().take_while(is_digit).count();
    match text {
        [] => (Kind::End, 0),
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
            let whole = digits(0);
            let end = digits(whole + usize::from(text.get(whole) == Some(&b'.')));
            match text[end..] {
                [b'e' | b'E', b'0'..=b'9', ..] => (Kind::Number, digits(end + 1)),
                [b'e' | b'E', b'-' | b'+', b'0'..=b'9', ..] => (Kind::Number, digits(end + 2)),
                _ => (Kind::Number, end),
            }
        }
        [quote @ (b'\'' | b'"'), ..] => match run_end(text, 1, |byte| byte != *quote) {
            end if end < text.len() => (Kind::Quoted, end + 1),
            _ => (Kind::Sign, 1),
        },
        [b'@', ..] => match run_end(text, 1, is_name) {
            1 => (Kind::Sign, 1),
            end => (Kind::Property, end),
        },
        [first, ..] if first.is_ascii_alphabetic() => (Kind::Symbol, run_end(text, 1, is_name)),
        [b'&', b'&', ..] | [b'|', b'|', ..] | [b'=' | b'!' | b'<' | b'>', b'=', ..] => {
            (Kind::Sign, 2)
        }
        _ => (Kind::Sign, 1),
    }
}

impl<'t> Parser<'t> {
    /// Returns the next token, and finds the one after it.
    fn advance(&mut self) -> Result<&'t [u8], String> {
        self.tokens += 1;
        if self.tokens > TOKENS_MAX {
            return Err("The expression is too long".into());
        }
        let rest = self.text[self.end..].trim_ascii_start();
        let start = self.text.len() - rest.len();
        let (kind, len) = scan(rest);
        self.kind = kind;
        self.end = start + len;
        if kind != Kind::End {
            self.offset = start;
        }
        if !matches!(kind, Kind::End | Kind::Sign) {
            self.near = &rest[usize::from(kind == Kind::Property)..len];
        }
        Ok(std::mem::replace(&mut self.token, &rest[..len]))
    }

    /// The error for a token that does not fit.
    fn syntax_error(&self) -> String {
        let near = utf8_lossy(self.near);
        format!("Syntax error at offset {} near '{near}'", self.offset)
    }

    /// Passes over the next token if it is `sign`.
    fn take(&mut self, sign: &str) -> Result<bool, String> {
        let is_next = self.token == sign.as_bytes();
        if is_next {
            self.advance()?;
        }
        Ok(is_next)
    }

    /// Passes over the next token, which must be `sign`.
    fn require_sign(&mut self, sign: &str) -> Result<(), String> {
        if self.take(sign)? {
            Ok(())
        } else {
            Err(self.syntax_error())
        }
    }

    /// Parses operands that are joined by the operators of precedence `level` and tighter ones.
    fn level(&mut self, level: usize) -> Result<Node, String> {
        let Some(operators) = LEVELS.get(level) else {
            return self.operand();
        };
        let first = self.level(level + 1)?;
        let mut rest = Vec::new();
        while let Some((_, operator)) = operators
            .iter()
            .find(|(sign, _)| sign.as_bytes() == self.token)
        {
            self.advance()?;
            rest.push((*operator, self.level(level + 1)?));
        }

        Ok(match first {
            // A chain is computed from left to right, so one that begins with another one can continue it.
            Node::Chain(first, mut all) => {
                all.append(&mut rest);
                Node::Chain(first, all)
            }
            _ if rest.is_empty() => first,
            _ => Node::Chain(Box::new(first), rest),
        })
    }

    /// Parses what follows `(`. Parentheses that open together are read in a loop, so `((a || b) ||
    /// c) || d` is not nested.
    fn in_parentheses(&mut self) -> Result<Node, String> {
        let mut open = 1;
        while self.take("(")? {
            open += 1;
        }
        loop {
            let inner = self.level(0)?;
            self.require_sign(")")?;
            open -= 1;
            if open == 0 {
                return Ok(inner);
            }
            self.closed = Some(inner);
        }
    }

    /// Parses one operand. All recursion passes through here, so it limits the depth.
    fn operand(&mut self) -> Result<Node, String> {
        // A group in parentheses that is parsed already may be the first operand.
        if let Some(closed) = self.closed.take() {
            return Ok(closed);
        }
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err("The expression is nested too deeply".into());
        }

        let number = |number| Node::Constant(Value::Number(number));
        let kind = self.kind;
        let is_prefix = matches!(self.token, b"(" | b"!" | b"-" | b"+");
        if matches!(kind, Kind::End | Kind::Sign) && !is_prefix {
            return Err(self.syntax_error());
        }

        let node = match (kind, self.advance()?) {
            (Kind::Number, digits) => {
                number(parse_bound(digits).ok_or_else(|| self.syntax_error())?)
            }
            (Kind::Quoted, [_, text @ .., _]) => Node::Constant(Value::text(&unescape(text))),
            (Kind::Property, [_, name @ ..]) => Node::Property(self.property(name)),
            (Kind::Symbol, name) if self.token == b"(" => self.call(name)?,
            (Kind::Symbol, b"NULL") => Node::Constant(Value::Null),
            (Kind::Symbol, b"inf") => number(f64::INFINITY),
            (Kind::Symbol, name) => {
                return Err(format!("Unknown symbol '{}'", utf8_lossy(name)));
            }
            // `!` binds tighter than `&&` and `||` (levels 0 and 1), but looser than comparisons.
            (_, b"!") => Node::Not(Box::new(self.level(2)?)),
            (_, b"(") => self.in_parentheses()?,
            (_, sign) => {
                // A unary `-` or `+` becomes a multiplication.
                let factor = number(if sign == b"-" { -1.0 } else { 1.0 });
                let times = Operator::Arithmetic(|a, b| a * b);
                Node::Chain(Box::new(factor), vec![(times, self.operand()?)])
            }
        };
        self.depth -= 1;
        Ok(node)
    }

    /// The position of a property in `properties`, to which it is added if it is new.
    fn property(&mut self, name: &[u8]) -> usize {
        let position = self.properties.iter().position(|property| property == name);
        position.unwrap_or_else(|| {
            self.properties.push(name.to_vec());
            self.properties.len() - 1
        })
    }

    /// A call of the function `name`. The next token is its parenthesis.
    fn call(&mut self, name: &[u8]) -> Result<Node, String> {
        self.advance()?;
        let mut arguments = Vec::new();
        while !self.take(")")? {
            if !arguments.is_empty() {
                self.require_sign(",")?;
            }
            arguments.push(self.level(0)?);
        }

        let name = utf8_lossy(name);
        let lower = name.to_ascii_lowercase();
        let invalid = |_| functions::invalid_arguments(&lower);
        match lower.as_str() {
            "exists" => {
                let [inner] = <[Node; 1]>::try_from(arguments).map_err(invalid)?;
                Ok(Node::Exists(Box::new(inner)))
            }
            "case" => Ok(Node::Case(Box::new(arguments.try_into().map_err(invalid)?))),
            "matched_terms" if arguments.len() <= 1 => {
                arguments.insert(0, Node::Optional(self.property(MATCHED_TERMS)));
                Ok(Node::Call(&functions::FIRST_TERMS, arguments))
            }
            "matched_terms" => Err(invalid(arguments)),
            _ => {
                let function = functions::named(&lower);
                let function = function.ok_or_else(|| format!("Unknown function name '{name}'"))?;
                function.check_count(arguments.len())?;
                Ok(Node::Call(function, arguments))
            }
        }
    }
}

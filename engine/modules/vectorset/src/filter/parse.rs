//! Reads the text of a filter, and puts its operators behind their operands (the shunting-yard algorithm).

use super::json::Escapes;
use super::value::{List, Operator, Value};
use super::{Instruction, json};
use dovetail_base::number::parse_double;

/// The most tokens and items of lists that an expression may have. It bounds the memory for the instructions.
const TERMS_MAX: usize = 100_000;

/// The operators between two values. A spelling comes before those that it begins with.
const OPERATORS: &[(&str, Operator)] = &[
    ("or", Operator::Or),
    ("||", Operator::Or),
    ("and", Operator::And),
    ("&&", Operator::And),
    ("==", Operator::Equal),
    ("!=", Operator::Unequal),
    ("<=", Operator::AtMost),
    ("<", Operator::Less),
    (">=", Operator::AtLeast),
    (">", Operator::Greater),
    ("in", Operator::In),
    ("+", Operator::Plus),
    ("-", Operator::Minus),
    ("**", Operator::Power),
    ("*", Operator::Times),
    ("/", Operator::Divided),
    ("%", Operator::Remainder),
];

/// Why a text is no expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Invalid<'t> {
    /// A syntax error. As in Redis, it holds the text after a wrong token, or the whole text if that would be empty
    /// or the tokens are in a wrong order.
    Near(&'t [u8]),
    /// It has more than [`TERMS_MAX`] terms.
    TooLong,
}

/// A part of the text.
enum Token<'t> {
    Instruction(Instruction<'t>),
    Open,
    Close,
}

/// The instructions of the expression `text`, in postfix order.
pub(super) fn instructions(text: &[u8]) -> Result<Vec<Instruction<'_>>, Invalid<'_>> {
    let rest = text;
    let mut tokens = Vec::new();
    let mut lexer = Lexer {
        text,
        rest,
        terms: 0,
    };
    while lexer.peek().is_some() {
        let wants_operand = tokens.last().is_none_or(precedes_operand);
        tokens.push(lexer.token(wants_operand)?);
    }
    in_postfix_order(tokens).ok_or(Invalid::Near(text))
}

/// Whether an operand must begin after `token`.
fn precedes_operand(token: &Token<'_>) -> bool {
    matches!(
        token,
        Token::Open | Token::Instruction(Instruction::Not | Instruction::Binary(_))
    )
}

/// `None` if operands and operators do not alternate, or the parentheses do not match.
fn in_postfix_order(tokens: Vec<Token<'_>>) -> Option<Vec<Instruction<'_>>> {
    let mut instructions = Vec::new();
    // The operators that wait for their right operand; `None` stands for an open parenthesis.
    let mut waiting = Vec::new();
    let mut wants_operand = true;

    for token in tokens {
        let follows_operand = matches!(
            token,
            Token::Close | Token::Instruction(Instruction::Binary(_))
        );
        if follows_operand == wants_operand {
            return None;
        }
        wants_operand = precedes_operand(&token);

        match token {
            Token::Open => waiting.push(None),
            Token::Close => {
                while let Some(instruction) = waiting.pop()? {
                    instructions.push(instruction);
                }
            }
            Token::Instruction(Instruction::Not) => waiting.push(Some(Instruction::Not)),
            Token::Instruction(Instruction::Binary(next)) => {
                while let Some(instruction) = waiting.pop_if(|top| {
                    top.as_ref()
                        .is_some_and(|instruction| runs_before(instruction, next))
                }) {
                    instructions.extend(instruction);
                }
                waiting.push(Some(Instruction::Binary(next)));
            }
            Token::Instruction(operand) => instructions.push(operand),
        }
    }

    for instruction in waiting.into_iter().rev() {
        instructions.push(instruction?);
    }
    (!wants_operand).then_some(instructions)
}

/// Whether the operator `earlier` takes the operand between it and `next`. Only powers are grouped from the right.
fn runs_before(earlier: &Instruction<'_>, next: Operator) -> bool {
    match earlier {
        Instruction::Binary(earlier) => {
            earlier.precedence() >= next.precedence() && next != Operator::Power
        }
        _ => true,
    }
}

/// Splits a text into tokens.
struct Lexer<'t> {
    text: &'t [u8],
    rest: &'t [u8],
    terms: usize,
}

impl<'t> Lexer<'t> {
    /// Skips white space, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        self.rest = self.rest.trim_ascii_start();
        self.rest.first().copied()
    }

    /// Reads `word`, if it comes next.
    fn take(&mut self, word: &str) -> bool {
        self.peek();
        let after = self.rest.strip_prefix(word.as_bytes());
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    /// Reads the bytes that `is_part` accepts. It gets each byte with the one before it, or with a space.
    fn take_while(&mut self, mut is_part: impl FnMut(u8, u8) -> bool) -> &'t [u8] {
        let mut before = b' ';
        let is_part = |byte: &&u8| is_part(std::mem::replace(&mut before, **byte), **byte);
        let (taken, rest) = self
            .rest
            .split_at(self.rest.iter().take_while(is_part).count());
        self.rest = rest;
        taken
    }

    fn error(&self) -> Invalid<'t> {
        match self.rest {
            [] => Invalid::Near(self.text),
            rest => Invalid::Near(rest),
        }
    }

    fn count_term(&mut self) -> Result<(), Invalid<'t>> {
        self.terms += 1;
        (self.terms <= TERMS_MAX)
            .then_some(())
            .ok_or(Invalid::TooLong)
    }

    /// Reads the next token. A minus is the sign of a number if the expression `wants_operand` here.
    fn token(&mut self, wants_operand: bool) -> Result<Token<'t>, Invalid<'t>> {
        self.count_term()?;
        let rest = self.rest;
        let instruction = match rest {
            [b'0'..=b'9' | b'"' | b'\'', ..] => Instruction::Constant(self.constant()?),
            [b'-', b'0'..=b'9', ..] if wants_operand => Instruction::Constant(self.constant()?),
            _ if self.take("(") => return Ok(Token::Open),
            _ if self.take(")") => return Ok(Token::Close),
            _ if self.take("[") => Instruction::List(self.list()?),
            _ if self.take(".") => Instruction::Attribute(
                self.take_while(|_, byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte)),
            ),
            _ if self.take("null") => Instruction::Constant(Value::Null),
            _ => self.operator()?,
        };
        Ok(Token::Instruction(instruction))
    }

    fn operator(&mut self) -> Result<Instruction<'t>, Invalid<'t>> {
        if let Some((_, operator)) = OPERATORS.iter().find(|(spelling, _)| self.take(spelling)) {
            return Ok(Instruction::Binary(*operator));
        }
        if self.take("!") || self.take("not") {
            return Ok(Instruction::Not);
        }
        self.take_while(|_, byte| byte.is_ascii_alphabetic() || b"+-*%/!()<>=|&".contains(&byte));
        Err(self.error())
    }

    /// Reads a number or a text.
    fn constant(&mut self) -> Result<Value<'t>, Invalid<'t>> {
        match self.peek() {
            Some(quote @ (b'"' | b'\'')) => self.quoted(quote),
            Some(b'-' | b'0'..=b'9') => {
                let is_sign = |before, byte| b"+-".contains(&byte) && b" eE".contains(&before);
                let digits = self.take_while(|before, byte| {
                    b"0123456789.eE".contains(&byte) || is_sign(before, byte)
                });
                parse_double(digits).map(Value::Number).ok_or(self.error())
            }
            _ => Err(self.error()),
        }
    }

    /// Reads a text. A quote after a backslash does not end it.
    fn quoted(&mut self, quote: u8) -> Result<Value<'t>, Invalid<'t>> {
        self.rest = &self.rest[1..];
        let mut is_escaped = false;
        let text = self.take_while(|_, byte| {
            let is_part = is_escaped || byte != quote;
            is_escaped = !is_escaped && byte == b'\\';
            is_part
        });
        self.rest = self.rest.get(1..).ok_or(self.error())?;

        // Redis keeps all backslashes, which is right for a text such as `C:\temp`, but not for the output of an encoder.
        let has_character_code = |at| json::escaped_character(&text[at..]).is_some();
        if text.contains(&quote) || (0..text.len()).any(has_character_code) {
            return Ok(Value::Escaped(text));
        }
        Ok(match json::escapes(text) {
            _ if quote == b'\'' => Value::Text(text),
            Escapes::NoneOrInvalid => Value::Text(text),
            Escapes::WithBackslash => Value::Escaped(text),
            Escapes::OnlyLetters => Value::MaybeEscaped(text),
        })
    }

    /// Reads the rest of a list after its opening bracket.
    fn list(&mut self) -> Result<List<'t>, Invalid<'t>> {
        let mut items = Vec::new();
        while !self.take("]") {
            self.count_term()?;
            items.push(self.constant()?);
            if !self.take(",") && self.peek() != Some(b']') {
                return Err(self.error());
            }
        }
        Ok(List::new(&items))
    }
}

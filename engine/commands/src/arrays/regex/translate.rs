//! Rewrites a pattern from the syntax that Redis accepts into that of `regex-automata`.
//!
//! The two differ in brackets, where POSIX has no escapes, and in what is an error. The reasons are those that Redis gives.

use super::invalid;
use dovetail_command::{CmdError, refuse};

/// The largest number in `{}`.
const REPEATS_MAX: u32 = 255;
const CLASSES: [&str; 12] = [
    "alnum", "alpha", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space",
    "upper", "xdigit",
];

pub(super) fn translate(pattern: &[u8]) -> Result<String, CmdError> {
    if pattern.is_empty() {
        return refuse("ERR regular expression is empty");
    }
    let mut translator = Translator {
        rest: pattern,
        out: String::new(),
        depth: 0,
        has_operand: false,
    };
    while let Some(byte) = translator.next() {
        translator.token(byte)?;
    }
    if translator.depth > 0 {
        return Err(invalid("Missing ')'"));
    }
    Ok(translator.out)
}

struct Translator<'a> {
    rest: &'a [u8],
    out: String,
    /// The number of open groups.
    depth: usize,
    /// Whether there is something that a repetition can apply to.
    has_operand: bool,
}

impl<'a> Translator<'a> {
    fn next(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }

    fn take(&mut self, prefix: &[u8]) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        rest.map(|rest| self.rest = rest).is_some()
    }

    /// Takes the bytes up to `end`, and `end` itself. `None` if it does not follow.
    fn take_until(&mut self, end: &[u8]) -> Option<&'a [u8]> {
        let (before, rest) = self.rest.split_at(memchr::memmem::find(self.rest, end)?);
        self.rest = &rest[end.len()..];
        Some(before)
    }

    fn literal(&mut self, byte: u8) {
        self.out += &format!("\\x{byte:02x}");
    }

    /// Translates the token that begins with `byte`, and consumes the rest of it.
    fn token(&mut self, byte: u8) -> Result<(), CmdError> {
        let had_operand = std::mem::replace(&mut self.has_operand, !b"(|".contains(&byte));
        match byte {
            b'*' | b'+' | b'?' | b'{' => {
                // A repetition without an operand repeats an empty group.
                if !had_operand {
                    self.out += "(?:)";
                }
                self.repetition(byte)?;
            }
            b'(' => self.group()?,
            b')' if self.depth > 0 => {
                self.depth -= 1;
                self.out.push(')');
            }
            b'[' => self.bracket()?,
            b'\\' => self.escape()?,
            b'.' | b'^' | b'$' | b'|' => self.out.push(byte.into()),
            _ => self.literal(byte),
        }
        Ok(())
    }

    fn repetition(&mut self, operator: u8) -> Result<(), CmdError> {
        if operator == b'{' {
            self.bounds()?;
        } else {
            self.out.push(operator.into());
        }
        // A lazy repetition finds the same elements.
        if !self.take(b"?") && matches!(self.rest, [b'*' | b'+', ..]) {
            return Err(invalid("Invalid use of repetition operators"));
        }
        Ok(())
    }

    /// Consumes a decimal number, which saturates. `None` if there is no digit.
    fn number(&mut self) -> Option<u32> {
        let len = self
            .rest
            .iter()
            .take_while(|byte| byte.is_ascii_digit())
            .count();
        let digits = self
            .rest
            .split_off(..len)?
            .iter()
            .map(|byte| u32::from(byte - b'0'));
        digits.reduce(|number, digit| number.saturating_mul(10).saturating_add(digit))
    }

    /// Translates `{n}`, `{n,}`, `{,m}` or `{n,m}`. The opening brace is already consumed.
    fn bounds(&mut self) -> Result<(), CmdError> {
        let min_count = self.number();
        let has_comma = self.take(b",");
        let max_count = if has_comma { self.number() } else { min_count };

        if self.rest.is_empty() {
            return Err(invalid("Missing '}'"));
        }
        let is_reversed = max_count.is_some() && min_count > max_count;
        if !is_reversed && min_count.max(max_count) > Some(REPEATS_MAX) {
            return Err(invalid("Maximum repetition in {} larger than 255"));
        }
        if is_reversed || !self.take(b"}") || (min_count.is_none() && !has_comma) {
            return Err(invalid("Invalid contents of {}"));
        }

        let max_count = max_count.map(|count| count.to_string()).unwrap_or_default();
        self.out += &format!("{{{},{max_count}}}", min_count.unwrap_or(0));
        Ok(())
    }

    /// Translates the start of a group, or a change of the option `i`. The parenthesis is already
    /// consumed.
    fn group(&mut self) -> Result<(), CmdError> {
        let starts = ["?:", "?i:", "?-i:", "?i)", "?-i)"];
        let start = match starts.into_iter().find(|start| self.take(start.as_bytes())) {
            Some(start) => start,
            None if self.take(b"?") => return Err(invalid("Invalid regexp")),
            None => "?:",
        };

        self.depth += usize::from(start.ends_with(':'));
        self.out.push('(');
        self.out += start;
        Ok(())
    }

    /// Translates an escape sequence. The backslash is already consumed.
    fn escape(&mut self) -> Result<(), CmdError> {
        match self.next().ok_or_else(|| invalid("Trailing backslash"))? {
            b'0'..=b'9' => {
                return refuse("ERR regular expression backreferences are not supported");
            }
            // The group keeps a repetition from being read as a part of `\b`.
            letter if b"dDsSwWbB<>afnrt".contains(&letter) => {
                self.out += &format!("(?:\\{})", char::from(letter))
            }
            b'e' => self.literal(0x1b),
            b'x' => {
                let byte = self
                    .hexadecimal()
                    .ok_or_else(|| invalid("Invalid contents of {}"))?;
                self.literal(byte);
            }
            b'Q' => {
                let quoted = self.take_until(b"\\E");
                let quoted = quoted.unwrap_or_else(|| std::mem::take(&mut self.rest));
                self.out += "(?:)";
                quoted.iter().for_each(|byte| self.literal(*byte));
            }
            byte => self.literal(byte),
        }
        Ok(())
    }

    /// Up to two digits, or any number of them in braces.
    fn hexadecimal(&mut self) -> Option<u8> {
        let digits = if self.take(b"{") {
            self.take_until(b"}")?
        } else {
            let digits = self.rest.iter().take(2);
            let len = digits.take_while(|byte| byte.is_ascii_hexdigit()).count();
            self.rest.split_off(..len)?
        };
        digits.iter().try_fold(0_u8, |byte, digit| {
            let digit = u8::try_from(char::from(*digit).to_digit(16)?).ok()?;
            byte.checked_mul(16)?.checked_add(digit)
        })
    }

    /// Translates a bracket expression. The opening bracket is already consumed.
    fn bracket(&mut self) -> Result<(), CmdError> {
        let start = if self.take(b"^") { "[^" } else { "[" };
        self.out += start;

        // In the first position, `]` is a literal.
        let mut is_first = true;
        while is_first || !self.take(b"]") {
            match *self.rest {
                [] => return Err(invalid("Missing ']'")),
                [low, b'-', high, ..] if high != b']' => {
                    if low > high {
                        return Err(invalid("Invalid character range"));
                    }
                    self.out += &format!("\\x{low:02x}-\\x{high:02x}");
                    self.rest = &self.rest[3..];
                }
                [b'[', b'.' | b'=', ..] => return Err(invalid("Unknown collating element")),
                [b'[', b':', ..] => {
                    let name = self.take_until(b":]").and_then(|text| text.get(2..));
                    let class = CLASSES.iter().find(|class| Some(class.as_bytes()) == name);
                    let class = class.ok_or_else(|| invalid("Unknown character class name"))?;
                    self.out += &format!("[:{class}:]");
                }
                [b'-', next, ..] if !is_first && next != b']' => {
                    return Err(invalid("Invalid character range"));
                }
                [byte, ..] => {
                    self.literal(byte);
                    self.rest = &self.rest[1..];
                }
            }
            is_first = false;
        }

        self.out.push(']');
        Ok(())
    }
}

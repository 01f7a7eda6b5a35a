//! The steps of static paths, and how the most common paths are read without allocating.

use super::node::Node;

/// One step of a static path, from a value to one of its children.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathStep<'p> {
    /// To the member of an object with this name, which is valid UTF-8 without escapes.
    Name(&'p [u8]),
    /// To an element of an array.
    Index(Index),
}

impl PathStep<'_> {
    /// Returns the child of `node` that the step leads to, with its position.
    pub fn follow<'a, N: Node<'a>>(self, node: N) -> Option<(usize, N)> {
        match self {
            Self::Name(name) => node.member(name),
            Self::Index(index) => {
                // Counting the elements can take a scan of the array, so only a negative index does it.
                let from_end = || index.position(node.child_count());
                let position = usize::try_from(index.value).ok().or_else(from_end)?;
                Some((position, node.element(position)?))
            }
        }
    }
}

/// An array index in a path. A negative index counts from the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Index {
    pub(super) value: i64,
}

impl Index {
    /// Returns the position that the index selects in an array of `length` elements.
    pub fn position(self, length: usize) -> Option<usize> {
        let distance = usize::try_from(self.value.unsigned_abs()).unwrap_or(usize::MAX);
        let position = match self.value {
            0.. => distance,
            _ => length.checked_sub(distance)?,
        };
        (position < length).then_some(position)
    }
}

/// Returns true if `byte` may be part of a name without quotes. RFC 9535 allows only letters,
/// digits, `_` and non-ASCII characters; the other signs are those that Redis allows.
pub(super) fn is_name_byte(byte: u8) -> bool {
    const TABLE: [bool; 256] = {
        let mut table = [false; 256];
        let mut byte = u8::MAX;
        while byte > 0 {
            table[byte as usize] = byte.is_ascii_alphanumeric()
                || !byte.is_ascii()
                || matches!(
                    byte,
                    b'_' | b'-' | b'`' | b'+' | b'#' | b'%' | b'$' | b'^' | b'/' | b':' | b'~'
                );
            byte -= 1;
        }
        table
    };
    TABLE[usize::from(byte)]
}

/// The rest of a path that consists only of `.name`, `[3]`, `['name']` and `["name"]`, without
/// white space and escapes. As an iterator it ends before the first text of any other form.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlainSteps<'p> {
    rest: &'p [u8],
}

impl<'p> PlainSteps<'p> {
    /// Returns the steps of the path `text`, if the whole path has the plain form.
    pub(super) fn of(text: &'p [u8], is_legacy: bool) -> Option<Self> {
        let rest = match text {
            [] => return None,
            b"." => &[],
            _ if is_legacy => text,
            [b'$', rest @ ..] if !text.ends_with(b"~") => rest,
            _ => return None,
        };
        let steps = Self { rest };
        let mut trial = steps;
        // Only the first name of a legacy path comes without a dot.
        while trial.next().is_some() && matches!(trial.rest, [b'.' | b'[', ..]) {}
        trial.rest.is_empty().then_some(steps)
    }

    /// Reads the step after a `[`, and returns it with the text after its `]`.
    fn bracket(text: &'p [u8]) -> Option<(PathStep<'p>, &'p [u8])> {
        if let [quote @ (b'\'' | b'"'), text @ ..] = text {
            let end = text
                .iter()
                .position(|byte| byte == quote || *byte == b'\\')?;
            let rest = text[end..].strip_prefix(&[*quote, b']'])?;
            return Some((PathStep::Name(&text[..end]), rest));
        }

        let (sign, text) = match text.strip_prefix(b"-") {
            Some(digits) => (-1, digits),
            None => (1, text),
        };
        // Eighteen digits always fit into an `i64`.
        let digits = text
            .iter()
            .take(18)
            .take_while(|byte| byte.is_ascii_digit());
        let (count, value) = digits.fold((0, 0), |(count, value), digit| {
            (count + 1, value * 10 + i64::from(digit - b'0'))
        });
        // As in JSON, a number has no leading zero.
        if count == 0 || (count > 1 && text[0] == b'0') {
            return None;
        }

        let rest = text[count..].strip_prefix(b"]")?;
        let index = Index {
            value: sign * value,
        };
        Some((PathStep::Index(index), rest))
    }
}

impl<'p> Iterator for PlainSteps<'p> {
    type Item = PathStep<'p>;

    fn next(&mut self) -> Option<PathStep<'p>> {
        let (step, rest) = match self.rest {
            [] => return None,
            [b'[', text @ ..] => Self::bracket(text)?,
            [b'.', text @ ..] | text => {
                let end = text.iter().position(|&byte| !is_name_byte(byte));
                let (name, rest) = text.split_at(end.unwrap_or(text.len()));
                if name.is_empty() {
                    return None;
                }
                (PathStep::Name(name), rest)
            }
        };
        self.rest = rest;
        Some(step)
    }
}

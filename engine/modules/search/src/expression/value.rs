//! The values that expressions compute and that rows hold.

use dovetail_base::double::{after_space, parse_score};
use dovetail_base::general::format_general;
use dovetail_base::number::Digits;
use dovetail_json::reply_text_expanded;
use dovetail_resp::Reply;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::rc::Rc;

/// The value of an expression, or of a column in a row.
#[derive(Clone, Debug)]
pub(crate) enum Value {
    Null,
    Number(f64),
    Text(Rc<[u8]>),
    List(Rc<[Self]>),
    /// Names and values in turn. Only `COLLECT` makes maps.
    Map(Rc<[Self]>),
    /// Computations use the first value, and replies show the second. Example: 1.5, which dialect 3 shows as `[1.5]`.
    /// Only aggregations make such values.
    Formatted(Rc<(Self, Self)>),
}

impl Value {
    pub(crate) fn text(bytes: &[u8]) -> Self {
        Self::Text(bytes.into())
    }

    /// 1 or 0.
    pub(super) fn truth(is_true: bool) -> Self {
        Self::Number(f64::from(is_true))
    }

    /// The value that counts in computations.
    pub(crate) fn plain(&self) -> &Self {
        match self {
            Self::Formatted(both) => &both.0,
            _ => self,
        }
    }

    /// The number that it is, or that its text spells.
    pub(crate) fn number(&self) -> Option<f64> {
        match self.plain() {
            Self::Number(number) => Some(*number),
            Self::Text(text) if text.is_empty() => Some(0.0),
            Self::Text(text) if text.eq_ignore_ascii_case(b"nan") => Some(f64::NAN),
            Self::Text(text) => parse_score(after_space(text)),
            _ => None,
        }
    }

    /// Its text; that of null and of a list is empty.
    pub(super) fn to_text(&self) -> Cow<'_, [u8]> {
        match self.plain() {
            Self::Text(text) => Cow::Borrowed(text),
            Self::Number(number) => Cow::Owned(number_text(*number).into_bytes()),
            _ => Cow::Borrowed(b""),
        }
    }

    /// Its text in an error.
    pub(super) fn quoted(&self) -> Cow<'_, str> {
        match self.plain() {
            Self::Text(text) => String::from_utf8_lossy(text),
            _ => Cow::Borrowed("(null)"),
        }
    }

    /// Whether a `FILTER` lets it pass.
    pub(crate) fn is_true(&self) -> bool {
        match self.plain() {
            Self::Number(number) => *number != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::List(items) | Self::Map(items) => !items.is_empty(),
            _ => false,
        }
    }

    /// Whether it is a map, or a list with a list or a map in it.
    pub(crate) fn is_nested(&self) -> bool {
        match self {
            Self::List(items) => items
                .iter()
                .any(|item| matches!(item, Self::List(_) | Self::Map(_))),
            _ => matches!(self, Self::Map(_)),
        }
    }

    /// About how many bytes it takes in memory or in a reply.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Null | Self::Number(_) => 0,
                Self::Text(text) => text.len(),
                Self::List(items) | Self::Map(items) => items.iter().map(Self::bytes).sum(),
                Self::Formatted(both) => both.0.bytes() + both.1.bytes(),
            }
    }

    /// Writes it. Numbers are bulk strings in both protocols.
    pub(crate) fn reply(&self, reply: &mut Reply<'_>) {
        match self {
            Self::Null => reply.null(),
            Self::Number(number) => match whole(*number) {
                Some(whole) => reply.bulk(Digits::of(whole).as_bytes()),
                None => reply.bulk(number_text(*number).as_bytes()),
            },
            Self::Text(text) => reply.bulk(text),
            Self::List(items) => {
                reply.array(items.len());
                items.iter().for_each(|item| item.reply(reply));
            }
            Self::Map(items) => {
                reply.map(items.len() / 2);
                items.iter().for_each(|item| item.reply(reply));
            }
            Self::Formatted(both) => both.1.reply(reply),
        }
    }

    /// Writes it for `FORMAT EXPAND`, with the types of RESP3. There, what [`Self::Formatted`] shows is JSON.
    pub(crate) fn reply_expanded(&self, reply: &mut Reply<'_>) {
        match self {
            Self::Number(number) => match whole(*number) {
                Some(whole) => reply.integer(whole),
                None => reply.double(*number),
            },
            Self::List(items) => {
                reply.array(items.len());
                items.iter().for_each(|item| item.reply_expanded(reply));
            }
            Self::Map(items) => {
                reply.map(items.len() / 2);
                items.iter().for_each(|item| item.reply_expanded(reply));
            }
            Self::Formatted(both) => both.1.reply_json(reply),
            Self::Null | Self::Text(_) => self.reply(reply),
        }
    }

    /// Like [`Self::reply_expanded`], for a text that is JSON.
    pub(crate) fn reply_json(&self, reply: &mut Reply<'_>) {
        match self {
            Self::Text(json) => reply_text_expanded(reply, json),
            _ => self.reply_expanded(reply),
        }
    }
}

/// A total order, for sorting: null, the numbers, NaN, texts by their bytes, lists, maps.
impl Ord for Value {
    fn cmp(&self, other: &Self) -> Ordering {
        let rank = |value: &Self| match value {
            Self::Number(_) => 1,
            Self::Text(_) => 2,
            Self::List(_) => 3,
            Self::Map(_) => 4,
            _ => 0,
        };
        match (self.plain(), other.plain()) {
            (Self::Number(a), Self::Number(b)) => {
                a.partial_cmp(b).unwrap_or(a.is_nan().cmp(&b.is_nan()))
            }
            (Self::Text(a), Self::Text(b)) => a.cmp(b),
            (Self::List(a), Self::List(b)) | (Self::Map(a), Self::Map(b)) => a.cmp(b),
            (a, b) => rank(a).cmp(&rank(b)),
        }
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value {}

impl Hash for Value {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self.plain() {
            // Adding 0 turns -0 into 0, which is equal to it.
            Self::Number(number) if !number.is_nan() => state.write_u64((number + 0.0).to_bits()),
            Self::Text(text) => state.write(text),
            Self::List(items) | Self::Map(items) => items.hash(state),
            _ => state.write_u8(0),
        }
    }
}

/// Drops the fraction. Numbers out of range become the nearest integer, and NaN becomes 0.
#[expect(clippy::cast_possible_truncation, reason = "that is its purpose")]
pub(super) const fn truncated(number: f64) -> i64 {
    number as i64
}

/// The integer that is equal to `number`, if there is one.
fn whole(number: f64) -> Option<i64> {
    let whole = truncated(number);
    (whole as f64 == number && whole != i64::MAX).then_some(whole)
}

/// A number as replies show it: an integer in full, any other with 12 digits (`%.12g` in C).
pub(crate) fn number_text(number: f64) -> String {
    match whole(number) {
        Some(whole) => whole.to_string(),
        None => format_general(number, 12),
    }
}

//! Requests together with the replies that they must get.

use std::fmt::{Display, Write as _};
use std::ops::RangeInclusive;
use std::rc::Rc;

use anyhow::{Context as _, Result, bail};
use dovetail_testkit::Value;
use dovetail_testkit::value::{escape, shown, write_request};

/// The arguments of a command, which can be of any type that implements `Display`.
macro_rules! command {
    ($($argument:expr),+ $(,)?) => {
        &[$(&$argument as &dyn std::fmt::Display),+]
    };
}
pub(super) use command;

/// An error message quotes at most this many characters of a request or a reply.
const QUOTED_MAX: usize = 120;

/// What a reply must be. It is exact unless it depends on the order in which the server handles the connections.
#[derive(Clone, Debug)]
pub(super) enum Reply {
    Status(&'static str),
    Integer(i64),
    IntegerIn(RangeInclusive<i64>),
    Text(Rc<str>),
    AnyText,
    /// An array of this many strings.
    Texts(usize),
    Array(Vec<Self>),
    /// A reply whose [`unordered`] form is this value.
    Unordered(&'static Value),
}

impl Reply {
    pub(super) const OK: Self = Self::Status("OK");

    fn accepts(&self, reply: &Value) -> bool {
        match (self, reply) {
            (Self::Status(expected), Value::Simple(text)) => expected.as_bytes() == text,
            (Self::Integer(expected), Value::Integer(number)) => expected == number,
            (Self::IntegerIn(range), Value::Integer(number)) => range.contains(number),
            (Self::Text(expected), Value::Bulk(text)) => expected.as_bytes() == text,
            (Self::AnyText, Value::Bulk(text)) => !text.is_empty(),
            (Self::Texts(count), Value::Array(elements)) => {
                elements.len() == *count && elements.iter().all(is_text)
            }
            (Self::Array(expected), Value::Array(elements)) => {
                let mut pairs = expected.iter().zip(elements);
                expected.len() == elements.len()
                    && pairs.all(|(expected, element)| expected.accepts(element))
            }
            (Self::Unordered(expected), _) => **expected == unordered(reply),
            _ => false,
        }
    }
}

fn is_text(value: &Value) -> bool {
    matches!(value, Value::Bulk(_))
}

/// A form of a reply that is equal on all servers, although they order the fields of hashes and of JSON objects
/// differently. Lists of strings are sorted, and so are the bytes of each JSON object.
pub(super) fn unordered(reply: &Value) -> Value {
    match reply {
        Value::Bulk(text) if text.starts_with(b"{") => {
            let mut bytes = text.clone();
            bytes.sort_unstable();
            Value::Bulk(bytes)
        }
        Value::Array(elements) => {
            let mut elements = Vec::from_iter(elements.iter().map(unordered));
            if elements.iter().all(is_text) {
                elements.sort_unstable();
            }
            Value::Array(elements)
        }
        other => other.clone(),
    }
}

/// The requests that one connection sends at once.
#[derive(Debug, Default)]
pub(super) struct Batch {
    requests: Vec<u8>,
    replies: Vec<Reply>,
}

impl Batch {
    /// Adds a command. Use [`command!`] for its arguments.
    pub(super) fn push(&mut self, arguments: &[&dyn Display], reply: Reply) {
        // One buffer for all arguments: large datasets would otherwise spend most of their time in the allocator.
        let mut text = String::with_capacity(256);
        let mut ranges = Vec::with_capacity(arguments.len());
        for argument in arguments {
            let start = text.len();
            write!(text, "{argument}").expect("writing to a string cannot fail");
            ranges.push(start..text.len());
        }
        let arguments = Vec::from_iter(ranges.into_iter().map(|range| &text[range]));
        self.push_bytes(&arguments, reply);
    }

    /// Adds a command whose arguments can be binary.
    pub(super) fn push_bytes(&mut self, arguments: &[impl AsRef<[u8]>], reply: Reply) {
        write_request(arguments, &mut self.requests);
        self.replies.push(reply);
    }

    /// Adds `MULTI`, the commands that `write` adds, and `EXEC`.
    pub(super) fn push_transaction(&mut self, write: impl FnOnce(&mut Self)) {
        self.push_bytes(&["MULTI"], Reply::OK);
        let first = self.replies.len();
        write(self);

        let results = self.replies.split_off(first);
        let queued = Reply::Status("QUEUED");
        self.replies.resize(first + results.len(), queued);
        self.push_bytes(&["EXEC"], Reply::Array(results));
    }

    /// Appends the requests to `out`, and returns their number.
    pub(super) fn write_to(&self, out: &mut Vec<u8>) -> u64 {
        out.extend_from_slice(&self.requests);
        self.replies.len() as u64
    }

    /// Takes a reply for each request. Fails at the first wrong one, and quotes it with its request.
    pub(super) fn check(&self, replies: &mut impl Iterator<Item = Value>) -> Result<()> {
        for (index, expected) in self.replies.iter().enumerate() {
            let reply = replies.next().context("a reply is missing")?;
            if expected.accepts(&reply) {
                continue;
            }

            let requests = Value::decode_all(&self.requests).expect("the requests are valid RESP");
            let arguments = requests[index].elements().iter().filter_map(Value::bytes);
            let request = shown(&Vec::from_iter(arguments));
            let reply = escape(&reply.encode());
            bail!("wrong reply to {request:.QUOTED_MAX$}: {reply:.QUOTED_MAX$}");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(replies: &str) -> Vec<Value> {
        Value::decode_all(replies.replace(' ', "\r\n").as_bytes()).unwrap()
    }

    #[test]
    fn wrong_reply_inside_a_transaction_is_found() {
        let mut batch = Batch::default();
        batch.push_transaction(|batch| {
            batch.push(command!["INCR", 7], Reply::IntegerIn(1..=9));
            batch.push(command!["GET", "a"], Reply::Text("x".into()));
        });
        let check = |results: &str| {
            let replies = decoded(&format!("+OK +QUEUED +QUEUED {results}"));
            batch.check(&mut replies.into_iter())
        };

        check("*2 :9 $1 x ").unwrap();
        for wrong in [
            "*2 :10 $1 x ",
            "*2 :9 $1 y ",
            "*2 :9 $-1 ",
            "*1 :9 ",
            "*-1 ",
            "-OOM ",
        ] {
            let error = check(wrong).unwrap_err().to_string();
            assert!(error.starts_with("wrong reply to EXEC: "), "{error}");
        }
    }

    #[test]
    fn unordered_form_ignores_only_the_order_of_fields() {
        let form = |reply: &str| unordered(&decoded(reply)[0]);
        let recorded = form("*2 *2 $2 id $5 {a,b} :12 ");
        assert_eq!(form("*2 *2 $5 {b,a} $2 id :12 "), recorded);
        assert_ne!(form("*2 *2 $2 di $5 {a,b} :12 "), recorded);
        assert_ne!(form("*2 *2 $2 id $5 {a,c} :12 "), recorded);
        assert_ne!(form("*2 :12 *2 $2 id $5 {a,b} "), recorded);
    }
}

//! The operations of clients, their commands, and what a reply says about their outcome.

use std::fmt;

use dovetail_testkit::Value;

/// The number of keys in a group.
pub(crate) const KEYS: usize = 2;

/// Returns the old value, so that a failed attempt shows what it has seen.
const COMPARE_AND_SET: &str = "local old = redis.call('get', KEYS[1]) \
    if old == ARGV[1] then redis.call('set', KEYS[1], ARGV[2]) end return old";
const RELEASE: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

/// The errors after which the command has surely not run. After any other error it may have.
const REFUSALS: [&str; 8] = [
    "READONLY",
    "MASTERDOWN",
    "CLUSTERDOWN",
    "MOVED",
    "ASK",
    "TRYAGAIN",
    "LOADING",
    "EXECABORT",
];

/// What a command does to its key. Each written value is unique and ends with `;`, so a reply shows which writes it has seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// `GET`
    Get,
    /// `SET`
    Set(String),
    /// `SET` with a TTL in milliseconds. In the model the key may expire at any time, and never comes back.
    SetExpiring(String, u32),
    /// `DEL`
    Del,
    /// `INCR`
    Incr,
    /// `APPEND`
    Append(String),
    /// A script that replaces the first value by the second.
    CompareAndSet(String, String),
    /// `SET NX` takes a lock. It has no TTL: a lock that may expire at any time excludes no other holder.
    Acquire(String),
    /// A script that deletes the lock if it has this owner.
    Release(String),
}

impl Action {
    /// The unique value that it may write.
    pub(crate) fn written(&self) -> Option<&str> {
        match self {
            Self::Set(value)
            | Self::SetExpiring(value, _)
            | Self::Append(value)
            | Self::CompareAndSet(_, value)
            | Self::Acquire(value) => Some(value),
            Self::Get | Self::Del | Self::Incr | Self::Release(_) => None,
        }
    }

    /// Whether this reply says that the key has not changed.
    pub(crate) fn has_only_read(&self, reply: &Reply) -> bool {
        match self {
            Self::Get => true,
            Self::CompareAndSet(old, _) => !matches!(reply, Reply::Text(seen) if seen == old),
            Self::Acquire(_) => *reply == Reply::Nil,
            Self::Del | Self::Release(_) => *reply == Reply::Integer(0),
            Self::Set(_) | Self::SetExpiring(..) | Self::Incr | Self::Append(_) => false,
        }
    }
}

/// One command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The key in the group: 0 or 1.
    pub key: usize,
    /// What happens to it.
    pub action: Action,
}

impl Step {
    fn name(&self) -> &'static str {
        ["x", "y"][self.key]
    }

    fn key_in(&self, tag: &str) -> String {
        format!("{tag}{}", self.name())
    }

    fn command(&self, tag: &str) -> Vec<String> {
        let key = &self.key_in(tag);
        let words = |words: &[&str]| words.iter().map(|&word| word.to_owned()).collect();
        match &self.action {
            Action::Get => words(&["GET", key]),
            Action::Set(value) => words(&["SET", key, value]),
            Action::SetExpiring(value, ttl) => words(&["SET", key, value, "PX", &ttl.to_string()]),
            Action::Del => words(&["DEL", key]),
            Action::Incr => words(&["INCR", key]),
            Action::Append(value) => words(&["APPEND", key, value]),
            Action::CompareAndSet(old, new) => {
                words(&["EVAL", COMPARE_AND_SET, "1", key, old, new])
            }
            Action::Acquire(owner) => words(&["SET", key, owner, "NX"]),
            Action::Release(owner) => words(&["EVAL", RELEASE, "1", key, owner]),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.action {
            Action::CompareAndSet(old, new) => write!(f, "CAS {} {old} {new}", self.name()),
            Action::Release(owner) => write!(f, "RELEASE {} {owner}", self.name()),
            _ => f.write_str(&self.command("").join(" ")),
        }
    }
}

/// One command, or a transaction of several, on the keys of one group. Two reads are sent as one `MGET`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The keys of a group share a hash tag. Each group is checked alone.
    pub group: u32,
    /// The commands.
    pub steps: Vec<Step>,
}

impl Operation {
    /// A single command.
    #[must_use]
    pub fn single(group: u32, key: usize, action: Action) -> Self {
        let steps = vec![Step { key, action }];
        Self { group, steps }
    }

    /// An `MGET` of all keys of a group.
    #[must_use]
    pub fn read_all(group: u32) -> Self {
        let action = Action::Get;
        let get = |key| Step {
            key,
            action: action.clone(),
        };
        let steps = (0..KEYS).map(get).collect();
        Self { group, steps }
    }

    /// The hash tag of its keys, with the braces.
    #[must_use]
    pub fn hash_tag(&self) -> String {
        format!("{{g{}}}", self.group)
    }

    /// Whether it has only `GET`.
    #[must_use]
    pub fn is_read(&self) -> bool {
        self.steps.iter().all(|step| step.action == Action::Get)
    }

    /// A server may treat `MGET` and a transaction of reads differently, so histories have both.
    fn is_mget(&self) -> bool {
        self.steps.len() == KEYS && self.is_read()
    }

    fn mget(&self, tag: &str) -> Vec<String> {
        let keys = self.steps.iter().map(|step| step.key_in(tag));
        std::iter::once("MGET".to_owned()).chain(keys).collect()
    }

    /// The commands to send together, on one connection.
    #[must_use]
    pub fn commands(&self) -> Vec<Vec<String>> {
        let tag = self.hash_tag();
        if self.is_mget() {
            return vec![self.mget(&tag)];
        }

        let mut commands: Vec<_> = self.steps.iter().map(|step| step.command(&tag)).collect();
        if commands.len() > 1 {
            commands.insert(0, vec!["MULTI".to_owned()]);
            commands.push(vec!["EXEC".to_owned()]);
        }
        commands
    }

    /// Reads the replies to `commands`. If some are missing, the outcome is unknown.
    #[must_use]
    pub fn outcome(&self, replies: &[Reply]) -> Outcome {
        let is_error = |reply: &Reply| matches!(reply, Reply::Error(_));
        let has_several_steps = self.steps.len() > 1;
        let last = if has_several_steps && !self.is_mget() {
            self.steps.len() + 1
        } else {
            0
        };
        match replies.get(last) {
            Some(Reply::Error(text)) => {
                let code = text.split(' ').next().unwrap_or_default();
                if REFUSALS.contains(&code) {
                    Outcome::NotRun
                } else {
                    Outcome::Unknown
                }
            }
            Some(Reply::Array(items)) if items.iter().any(is_error) => Outcome::Unknown,
            Some(Reply::Array(items)) if has_several_steps => Outcome::Ok(items.clone()),
            Some(reply) => Outcome::Ok(vec![reply.clone()]),
            None => Outcome::Unknown,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.steps.as_slice() {
            [step] => step.fmt(f),
            _ if self.is_mget() => f.write_str(&self.mget("").join(" ")),
            steps => write!(f, "MULTI {} EXEC", joined(steps)),
        }
    }
}

/// A reply, without the differences between RESP2 and RESP3.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// Null, in any form.
    Nil,
    /// An integer.
    Integer(i64),
    /// A simple string or a bulk string.
    Text(String),
    /// An error, without the `-`.
    Error(String),
    /// An array.
    Array(Vec<Self>),
}

impl From<&Value> for Reply {
    fn from(value: &Value) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        match value {
            Value::Null | Value::NullBulk | Value::NullArray => Self::Nil,
            Value::Integer(number) => Self::Integer(*number),
            Value::Simple(bytes) | Value::Bulk(bytes) => Self::Text(text(bytes)),
            Value::Error(bytes) | Value::BulkError(bytes) => Self::Error(text(bytes)),
            Value::Array(items) => Self::Array(items.iter().map(Self::from).collect()),
            other => Self::Text(text(&other.encode())),
        }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("nil"),
            Self::Integer(number) => number.fmt(f),
            Self::Text(text) | Self::Error(text) => f.write_str(text),
            Self::Array(items) => write!(f, "[{}]", joined(items)),
        }
    }
}

/// What the client knows about an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It has run, with one reply for each step.
    Ok(Vec<Reply>),
    /// It has not run, and never will.
    NotRun,
    /// It may have run, or may still run at any later time.
    Unknown,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok(replies) => f.write_str(&joined(replies)),
            Self::NotRun => f.write_str("refused"),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

fn joined(items: &[impl ToString]) -> String {
    let texts: Vec<_> = items.iter().map(ToString::to_string).collect();
    texts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> Reply {
        Reply::Error(text.to_owned())
    }

    #[test]
    fn only_known_refusals_mean_not_run() {
        let incr = Operation::single(3, 0, Action::Incr);
        assert_eq!(incr.commands(), [["INCR", "{g3}x"]]);
        assert_eq!(incr.outcome(&[error("MOVED 1 a:1")]), Outcome::NotRun);
        assert_eq!(incr.outcome(&[error("NOREPLICAS few")]), Outcome::Unknown);
        assert_eq!(incr.outcome(&[error("ASKING")]), Outcome::Unknown);
        assert_eq!(incr.outcome(&[]), Outcome::Unknown);
    }

    #[test]
    fn two_reads_are_one_command() {
        let read = Operation::read_all(3);
        assert_eq!(read.commands(), [["MGET", "{g3}x", "{g3}y"]]);
        let values = vec![Reply::Nil, Reply::Text("v1;".into())];
        let outcome = read.outcome(&[Reply::Array(values.clone())]);
        assert_eq!(outcome, Outcome::Ok(values));
    }

    #[test]
    fn reply_to_exec_decides_a_transaction() {
        let mut transaction = Operation::read_all(3);
        transaction.steps[0].action = Action::Append("v1;".into());
        let mut replies = vec![Reply::Text("OK".into()), error("LOADING"), error("LOADING")];
        assert_eq!(transaction.outcome(&replies), Outcome::Unknown);
        replies.push(error("EXECABORT discarded"));
        assert_eq!(transaction.outcome(&replies), Outcome::NotRun);
        replies[3] = Reply::Array(vec![Reply::Nil, error("READONLY")]);
        assert_eq!(transaction.outcome(&replies), Outcome::Unknown);
        replies[3] = Reply::Array(vec![Reply::Nil; 2]);
        assert_eq!(
            transaction.outcome(&replies),
            Outcome::Ok(vec![Reply::Nil; 2])
        );
    }
}

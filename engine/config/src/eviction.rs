//! The value of `maxmemory-policy-db`, and the syntax of a directive whose lines add up.
//!
//! Only the syntax is checked here. The engine checks the names, because it knows the policies.

use super::Memory;
use super::error::ConfigError;
use super::setting::{EMPTY, Kind, Setting, Source};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

const NOT_PAIRS: ConfigError = ConfigError::Syntax(
    "argument must be pairs of a database number and a policy, such as '0 noeviction 1 allkeys-lru'",
);

/// The name of the eviction policy of each database that has its own, by the number of the database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatabasePolicies(pub BTreeMap<u32, String>);

impl Setting for DatabasePolicies {
    fn parse(&self, _: &Kind, argv: &[&[u8]], source: Source) -> Result<Self, ConfigError> {
        let words = words(argv);
        let mut policies = inherited(self, &words, source);
        let mut named = BTreeSet::new();
        for pair in words.chunks(2) {
            let [number, policy] = pair else {
                return Err(NOT_PAIRS);
            };
            let number: u32 = number.parse().map_err(|_| NOT_PAIRS)?;
            if !named.insert(number) {
                let reason = format!("database {number} is named twice");
                return Err(ConfigError::Other(reason));
            }
            policies.0.insert(number, policy.to_ascii_lowercase());
        }
        Ok(policies)
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        let pairs = self.0.iter();
        joined(pairs.map(|(number, policy)| format!("{number} {policy}")))
    }

    fn file_text(&self, kind: &Kind) -> Vec<u8> {
        or_empty_quotes(self.render(kind))
    }

    fn replacing_lines(&self, kind: &Kind) -> Vec<Vec<u8>> {
        after_clearing(self.render(kind))
    }
}

impl Memory {
    /// The name of the eviction policy of the database `db`: its own, or else `maxmemory-policy`.
    #[must_use]
    pub fn policy_of_database(&self, db: u32) -> &str {
        let own = self.maxmemory_policy_db.0.get(&db);
        own.map_or(self.maxmemory_policy.as_str(), String::as_str)
    }
}

/// The words in the arguments, which any amount of white space separates.
pub(super) fn words<'a>(argv: &[&'a [u8]]) -> Vec<Cow<'a, str>> {
    let parts = argv
        .iter()
        .flat_map(|arg| arg.split(u8::is_ascii_whitespace));
    let words = parts.filter(|part| !part.is_empty());
    words.map(String::from_utf8_lossy).collect()
}

/// The value to which `words` are added. The lines of a file add up, and an empty one clears the earlier ones.
pub(super) fn inherited<T: Clone + Default>(
    present: &T,
    words: &[Cow<'_, str>],
    source: Source,
) -> T {
    if source == Source::LaterLine && !words.is_empty() {
        present.clone()
    } else {
        T::default()
    }
}

pub(super) fn joined(words: impl Iterator<Item = String>) -> Vec<u8> {
    words.collect::<Vec<_>>().join(" ").into_bytes()
}

pub(super) fn or_empty_quotes(text: Vec<u8>) -> Vec<u8> {
    if text.is_empty() {
        EMPTY.to_vec()
    } else {
        text
    }
}

/// A line that clears the earlier lines of the directive, and then `line` unless it is empty.
pub(super) fn after_clearing(line: Vec<u8>) -> Vec<Vec<u8>> {
    let lines = [EMPTY.to_vec(), line].into_iter();
    lines.filter(|line| !line.is_empty()).collect()
}

//! The `sentinel` lines of included files, which a sentinel reads but never writes.
//!
//! Invariant: the main file gets no copy of such a line. A copy would spread a password, and would outrank a later
//! change of the included file. A value that differs is written at the end of the main file, where it overrides the included one.

use super::Config;
use super::write::key_of;
use dovetail_config::text;
use std::collections::BTreeMap;

/// The words of a line.
type Words = Vec<Vec<u8>>;

/// The `sentinel` lines of included files: for each key, the values of the last line with it.
#[derive(Debug, Default)]
pub struct Included(BTreeMap<Words, Words>);

impl Included {
    /// Adds the next line of an included file.
    pub fn add(&mut self, line: &[u8]) {
        self.0.insert(key_of(line), values_of(line));
    }

    /// Runs `edit`, which writes the sentinel's state into the `old` text of the main file, and keeps the invariant.
    pub fn edit(&self, old: &[u8], edit: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Vec<u8> {
        let new = edit(&without(old, |line| self.0.contains_key(&key_of(line))));
        without(&new, |line| {
            self.0.get(&key_of(line)) == Some(&values_of(line))
        })
    }
}

impl Config {
    /// The name of the primary, if `line` is a `sentinel monitor` line.
    #[must_use]
    pub fn monitored_by(line: &[u8]) -> Option<Vec<u8>> {
        let [directive, name] = key_of(line).try_into().ok()?;
        (directive == b"monitor").then_some(name)
    }
}

/// The words after `sentinel` and the directive.
fn values_of(line: &[u8]) -> Words {
    let words = text::split(line).unwrap_or_default();
    words.into_iter().skip(2).collect()
}

/// `file` without the `sentinel` lines for which `is_dropped` holds.
fn without(file: &[u8], is_dropped: impl Fn(&[u8]) -> bool) -> Vec<u8> {
    let is_kept = |line: &&[u8]| {
        let line = text::trim(line);
        !Config::is_ours(line) || !is_dropped(line)
    };
    let kept: Vec<_> = file
        .split_inclusive(|byte| *byte == b'\n')
        .filter(is_kept)
        .collect();
    kept.concat()
}

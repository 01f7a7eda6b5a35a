//! The model of documents with real text, whose shape drifts over time, and the model of a publisher.

use std::sync::LazyLock;

use anyhow::Result;
use dovetail_tests::{Client, Value};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::worker::{Model, compare, count_reply, number};

/// The average length of a document.
const DOCUMENT_BYTES: u64 = 4096;
/// The average number of bytes that a command of [`Documents`] writes.
pub(super) const WRITTEN_PER_COMMAND: u64 = DOCUMENT_BYTES / 2;
/// The markup, the field names and the topic change after this many documents.
const ERA: u32 = 500;
/// The documents of one era quote from this many lines.
const TOPIC_LINES: usize = 150;

static LINES: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let pages = [
        include_str!("../../../../ARCHITECTURE.md"),
        include_str!("../../../../docs/consistency.md"),
        include_str!("../../../../docs/operations/cluster.md"),
        include_str!("../../../../docs/operations/tiering.md"),
    ];
    let lines = pages.into_iter().flat_map(str::lines);
    lines
        .filter(|line| line.len() > 40 && line.is_ascii())
        .collect()
});

fn length(number: u32) -> usize {
    SmallRng::seed_from_u64(number.into()).random_range(1024..=7168)
}

/// The text of a document. The tokens in it keep it from compressing better than real data.
pub(super) fn document(number: u32) -> String {
    let era = number / ERA;
    let mut of_era = SmallRng::seed_from_u64(era.into());
    let topic = &LINES[of_era.random_range(0..LINES.len() - TOPIC_LINES)..][..TOPIC_LINES];
    let name = format!("field_{:x}", of_era.random::<u64>());

    let mut rng = SmallRng::seed_from_u64(number.into());
    let length = length(number);
    let mut text = format!("{number} ");
    while text.len() < length {
        let token = format!("{:x}{:x}", rng.random::<u64>(), rng.random::<u64>());
        let quote = topic[rng.random_range(0..TOPIC_LINES - 1)..][..2].join(" ");
        text += &match era % 3 {
            0 => format!(r#"{{"{name}_id":"{token}","{name}":"{quote}"}},"#),
            1 => format!(r#"<div class="{name}" id="{token}"><p>{quote}</p></div>"#),
            _ => format!("level=info source={name} trace={token} message={quote}\n"),
        };
    }
    text.truncate(length);
    text
}

/// Strings with one document each. They are most of the dataset, and their clients are those that saturate the server.
pub(super) struct Documents {
    /// What precedes the number in each key.
    prefix: &'static str,
    /// The number of the document under each key.
    stored: Vec<Option<u32>>,
    /// The number of the newest document that was sent.
    newest: u32,
}

impl Documents {
    /// Keys for at least `bytes`, even while some are deleted. Models with different `first` numbers have different documents.
    pub(super) fn new(prefix: &'static str, first: u32, bytes: u64) -> Result<Self> {
        let keys = usize::try_from(bytes / DOCUMENT_BYTES * 21 / 20)?;
        Ok(Self {
            prefix,
            stored: vec![None; keys],
            newest: first,
        })
    }

    fn set(&mut self, key: usize) -> String {
        self.newest += 1;
        format!("SET {}{key} &{}", self.prefix, self.newest)
    }
}

impl Model for Documents {
    fn fill(&mut self, _: &mut SmallRng) -> Vec<String> {
        (0..self.stored.len()).map(|key| self.set(key)).collect()
    }

    fn choose(&mut self, rng: &mut SmallRng) -> String {
        // The last quarter is never touched, so its cold strings keep the dictionaries of their time.
        let key = rng.random_range(0..self.stored.len() / 4 * 3);
        let prefix = self.prefix;
        match rng.random_range(0..100) {
            0..50 => self.set(key),
            50..52 => format!("DEL {prefix}{key}"),
            52..56 => format!("STRLEN {prefix}{key}"),
            _ => format!("GET {prefix}{key}"),
        }
    }

    fn saturates(&self) -> bool {
        true
    }

    fn document_bytes(&self) -> u64 {
        let lengths = self.stored.iter().flatten().map(|&stored| length(stored));
        lengths.sum::<usize>() as u64
    }

    fn paged_keys(&self) -> Vec<String> {
        Vec::new()
    }

    fn execute(&mut self, words: &[&str]) -> Value {
        let stored = &mut self.stored[number(words[1]) as usize];
        match *words {
            ["SET", _, value] => {
                *stored = Some(number(value));
                Value::ok()
            }
            ["DEL", _] => count_reply(stored.take().is_some().into()),
            ["STRLEN", _] => count_reply(stored.map_or(0, length)),
            ["GET", _] => stored.map_or(Value::NullBulk, |stored| Value::bulk(&document(stored))),
            _ => panic!("the model has no {words:?}"),
        }
    }

    fn witnesses(&self, words: &[&str]) -> Vec<String> {
        match *words {
            ["SET" | "DEL", key, ..] => vec![format!("GET {key}")],
            _ => Vec::new(),
        }
    }

    fn compare_all(&mut self, client: &mut Client) -> Result<()> {
        let read = |key| format!("GET {}{key}", self.prefix);
        let reads = Vec::from_iter((0..self.stored.len()).map(read));
        compare(self, client, &reads)
    }
}

/// Messages, which count in the replication offset although they change no data.
pub(super) struct Publisher;

impl Model for Publisher {
    fn fill(&mut self, _: &mut SmallRng) -> Vec<String> {
        Vec::new()
    }

    fn choose(&mut self, rng: &mut SmallRng) -> String {
        format!("PUBLISH news {}", rng.random::<u32>())
    }

    fn paged_keys(&self) -> Vec<String> {
        Vec::new()
    }

    fn execute(&mut self, _: &[&str]) -> Value {
        count_reply(0)
    }

    fn witnesses(&self, _: &[&str]) -> Vec<String> {
        Vec::new()
    }

    fn compare_all(&mut self, _: &mut Client) -> Result<()> {
        Ok(())
    }
}

//! The models of two queues: a list, and a stream with a consumer group. Their consumers stay far behind the producers.

use std::collections::{BTreeSet, VecDeque};

use anyhow::Result;
use dovetail_tests::{Client, Value};
use rand::RngExt as _;
use rand::rngs::SmallRng;

use super::worker::{Model, PIPELINE, compare, count_reply, element_reply, number};

/// The most elements that a consumer takes with one command.
const TAKEN: u32 = 3;
/// The number of elements that one command reads when all are compared.
const RANGE: usize = 100;

/// A list that keeps about `length` elements.
#[derive(Default)]
pub(super) struct List {
    length: u32,
    /// The number of the newest element that was sent.
    newest: u32,
    elements: VecDeque<u32>,
}

impl List {
    pub(super) fn new(length: u32) -> Self {
        Self {
            length,
            ..Self::default()
        }
    }

    fn push(&mut self) -> String {
        self.newest += 1;
        format!("RPUSH list #{}", self.newest)
    }
}

impl Model for List {
    fn fill(&mut self, _: &mut SmallRng) -> Vec<String> {
        (0..self.length).map(|_| self.push()).collect()
    }

    fn choose(&mut self, rng: &mut SmallRng) -> String {
        let at = rng.random_range(0..self.length - 2 * PIPELINE * TAKEN);
        match rng.random_range(0..100) {
            0..75 if self.elements.len() < self.length as usize => self.push(),
            0..75 => format!("LPOP list {}", rng.random_range(1..=TAKEN)),
            75..80 => "LMOVE list list LEFT RIGHT".to_owned(),
            80..85 => {
                self.newest += 1;
                format!("LSET list {at} #{}", self.newest)
            }
            85..95 => format!("LINDEX list {at}"),
            _ => format!("LRANGE list {at} {}", at + 20),
        }
    }

    fn large_commands(&self, _: &mut SmallRng) -> Vec<String> {
        vec![format!("LRANGE list 0 {}", self.elements.len())]
    }

    fn paged_keys(&self) -> Vec<String> {
        vec!["list".to_owned()]
    }

    fn execute(&mut self, words: &[&str]) -> Value {
        let elements = &mut self.elements;
        let index = |word| number(word) as usize;
        match *words {
            ["RPUSH", _, element] => {
                elements.push_back(number(element));
                count_reply(elements.len())
            }
            ["LPOP", _, count] => {
                Value::Array(elements.drain(..index(count)).map(element_reply).collect())
            }
            ["LMOVE", ..] => {
                elements.rotate_left(1);
                element_reply(elements[elements.len() - 1])
            }
            ["LSET", _, at, element] => {
                elements[index(at)] = number(element);
                Value::ok()
            }
            ["LLEN", _] => count_reply(elements.len()),
            ["LINDEX", _, "-1"] => element_reply(elements[elements.len() - 1]),
            ["LINDEX", _, at] => element_reply(elements[index(at)]),
            ["LRANGE", _, first, last] => {
                let range = elements.range(index(first)..elements.len().min(index(last) + 1));
                Value::Array(range.copied().map(element_reply).collect())
            }
            _ => panic!("the model has no {words:?}"),
        }
    }

    fn witnesses(&self, words: &[&str]) -> Vec<String> {
        match *words {
            ["RPUSH" | "LPOP" | "LMOVE", ..] => {
                let reads = ["LLEN list", "LINDEX list 0", "LINDEX list -1"];
                reads.map(str::to_owned).into()
            }
            ["LSET", _, at, _] => {
                // Later pops move the element towards the head.
                let first = number(at).saturating_sub(PIPELINE * TAKEN);
                vec![format!("LRANGE list {first} {at}")]
            }
            _ => Vec::new(),
        }
    }

    fn compare_all(&mut self, client: &mut Client) -> Result<()> {
        let starts = (0..self.elements.len()).step_by(RANGE);
        let ranges = starts.map(|first| format!("LRANGE list {first} {}", first + RANGE - 1));
        let reads = Vec::from_iter(ranges.chain(["LLEN list".to_owned()]));
        compare(self, client, &reads)
    }
}

/// A stream with about `backlog` entries that its group has not read. Entry `7-0` has the element 7.
#[derive(Default)]
pub(super) struct Stream {
    backlog: u32,
    /// The number of the newest entry that was sent.
    newest: u32,
    entries: BTreeSet<u32>,
    delivered: u32,
    pending: BTreeSet<u32>,
}

const PENDING: &str = "XPENDING stream workers";

fn id_reply(id: u32) -> Value {
    Value::bulk(&format!("{id}-0"))
}

fn entries_reply<'a>(ids: impl IntoIterator<Item = &'a u32>) -> Value {
    let entry = |&id| {
        let fields = vec![Value::bulk("job"), element_reply(id)];
        Value::Array(vec![id_reply(id), Value::Array(fields)])
    };
    Value::Array(ids.into_iter().map(entry).collect())
}

impl Stream {
    pub(super) fn new(backlog: u32) -> Self {
        Self {
            backlog,
            ..Self::default()
        }
    }

    fn add(&mut self) -> String {
        self.newest += 1;
        format!("XADD stream {0}-0 job #{0}", self.newest)
    }

    fn pending_reply(&self) -> Value {
        let count = self.pending.len();
        let rest = match self.pending.first().zip(self.pending.last()) {
            None => [Value::NullBulk, Value::NullBulk, Value::NullArray],
            Some((&first, &last)) => {
                let consumer = Value::bulks(&["ann", &count.to_string()]);
                let consumers = Value::Array(vec![consumer]);
                [id_reply(first), id_reply(last), consumers]
            }
        };
        Value::Array([count_reply(count)].into_iter().chain(rest).collect())
    }
}

impl Model for Stream {
    fn fill(&mut self, _: &mut SmallRng) -> Vec<String> {
        let mut lines = vec!["XGROUP CREATE stream workers 0 MKSTREAM".to_owned()];
        lines.extend((0..self.backlog).map(|_| self.add()));
        lines
    }

    fn choose(&mut self, rng: &mut SmallRng) -> String {
        let id = rng.random_range(self.delivered..=self.newest);
        match rng.random_range(0..100) {
            0..65 if self.newest - self.delivered < self.backlog => self.add(),
            0..65 => {
                let count = rng.random_range(1..=TAKEN);
                format!("XREADGROUP GROUP workers ann COUNT {count} STREAMS stream >")
            }
            65..85 if self.pending.len() > 20 => {
                let oldest = self.pending.iter().skip(rng.random_range(0..3)).take(4);
                let ids = Vec::from_iter(oldest.map(|id| format!("{id}-0")));
                format!("XACK stream workers {}", ids.join(" "))
            }
            85..88 => {
                let needed = self.pending.first().unwrap_or(&self.delivered);
                format!("XTRIM stream MINID {needed}-0")
            }
            88 => format!("XDEL stream {id}-0"),
            _ => format!("XRANGE stream {id}-0 + COUNT 5"),
        }
    }

    fn large_commands(&self, _: &mut SmallRng) -> Vec<String> {
        vec![format!("XRANGE stream 0-0 + COUNT {}", self.entries.len())]
    }

    fn paged_keys(&self) -> Vec<String> {
        vec!["stream".to_owned()]
    }

    fn execute(&mut self, words: &[&str]) -> Value {
        match *words {
            ["XGROUP", ..] => Value::ok(),
            ["XADD", _, id, ..] => {
                self.entries.insert(number(id));
                Value::bulk(id)
            }
            ["XREADGROUP", _, _, _, _, count, ..] => {
                let unread = self.entries.range(self.delivered + 1..);
                let ids = Vec::from_iter(unread.take(number(count) as usize).copied());
                self.delivered = ids[ids.len() - 1];
                self.pending.extend(&ids);
                let stream = vec![Value::bulk("stream"), entries_reply(&ids)];
                Value::Array(vec![Value::Array(stream)])
            }
            ["XACK", _, _, ref ids @ ..] => {
                let acknowledged = ids.iter().filter(|id| self.pending.remove(&number(id)));
                count_reply(acknowledged.count())
            }
            ["XTRIM", _, _, id] => {
                let kept = self.entries.split_off(&number(id));
                count_reply(std::mem::replace(&mut self.entries, kept).len())
            }
            ["XDEL", _, id] => count_reply(self.entries.remove(&number(id)).into()),
            ["XLEN", _] => count_reply(self.entries.len()),
            ["XPENDING", ..] => self.pending_reply(),
            ["XRANGE", _, id, _, _, count] => {
                let range = self.entries.range(number(id)..);
                entries_reply(range.take(number(count) as usize))
            }
            _ => panic!("the model has no {words:?}"),
        }
    }

    fn witnesses(&self, words: &[&str]) -> Vec<String> {
        let around = |id| {
            let range = format!("XRANGE stream {id} + COUNT 1");
            vec![range, "XLEN stream".to_owned()]
        };
        match *words {
            ["XADD" | "XDEL", _, id, ..] => around(id),
            ["XTRIM", ..] => around("0-0"),
            ["XREADGROUP" | "XACK", ..] => vec![PENDING.to_owned()],
            _ => Vec::new(),
        }
    }

    fn compare_all(&mut self, client: &mut Client) -> Result<()> {
        let starts = self.entries.iter().step_by(RANGE);
        let ranges = starts.map(|id| format!("XRANGE stream {id}-0 + COUNT {RANGE}"));
        let reads = Vec::from_iter(ranges.chain(["XLEN stream", PENDING].map(str::to_owned)));
        compare(self, client, &reads)
    }
}

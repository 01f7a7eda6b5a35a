//! The models of a leaderboard, of a hash, and of plain strings. Their loads choose among a fixed number of names.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use dovetail_tests::{Client, Value};
use rand::RngExt as _;
use rand::rngs::SmallRng;

use super::worker::{Model, PIPELINE, compare, count_reply, element_reply, expand, number, scan};

/// New scores are below this one.
const SCORES: u32 = 1_000_000;
/// The number of members that one command reads when all are compared.
const RANGE: usize = 100;

/// A random number below `count`. Half of the draws are in the first hundredth, so that some data stay hot.
fn draw(rng: &mut SmallRng, count: u32) -> u32 {
    let is_hot = rng.random();
    rng.random_range(0..if is_hot { count / 100 } else { count })
}

fn score_reply(score: u32) -> Value {
    Value::bulk(&score.to_string())
}

fn members_reply(members: &[(u32, u32)]) -> Value {
    let pair = |&(score, member)| [element_reply(member), score_reply(score)];
    Value::Array(members.iter().flat_map(pair).collect())
}

/// A sorted set.
pub(super) struct Leaderboard {
    members: u32,
    scores: BTreeMap<u32, u32>,
    /// Each score with its member, in ascending order.
    ranking: Vec<(u32, u32)>,
}

impl Leaderboard {
    pub(super) fn new(members: u32) -> Self {
        Self {
            members,
            scores: BTreeMap::new(),
            ranking: Vec::new(),
        }
    }

    /// The number of members before this one.
    fn rank(&self, score: u32, member: u32) -> usize {
        self.ranking.partition_point(|it| *it < (score, member))
    }

    /// Removes a member, and returns its score.
    fn remove(&mut self, member: u32) -> Option<u32> {
        let score = self.scores.remove(&member)?;
        self.ranking.remove(self.rank(score, member));
        Some(score)
    }

    fn insert(&mut self, score: u32, member: u32) {
        self.scores.insert(member, score);
        let rank = self.rank(score, member);
        self.ranking.insert(rank, (score, member));
    }
}

impl Model for Leaderboard {
    fn fill(&mut self, rng: &mut SmallRng) -> Vec<String> {
        let scored = |member| (rng.random_range(0..SCORES), member);
        // In this order the fill reads few pages.
        let ranking = BTreeSet::from_iter((0..self.members).map(scored));
        let add = |(score, member)| format!("ZADD board {score} #{member}");
        ranking.into_iter().map(add).collect()
    }

    fn choose(&mut self, rng: &mut SmallRng) -> String {
        let member = draw(rng, self.members);
        let score = rng.random_range(0..SCORES);
        let rank = rng.random_range(0..self.ranking.len() / 2);
        match rng.random_range(0..100) {
            0..20 => format!("ZADD board {score} #{member}"),
            20..50 => format!("ZINCRBY board {} #{member}", 1 + score % 1000),
            50..53 => format!("ZREM board #{member}"),
            53 => "ZPOPMIN board".to_owned(),
            54..70 => format!("ZSCORE board #{member}"),
            70..85 => format!("ZRANK board #{member}"),
            85..90 => format!("ZCOUNT board {score} +inf"),
            _ => format!("ZRANGE board {rank} {} WITHSCORES", rank + 9),
        }
    }

    fn large_commands(&self, _: &mut SmallRng) -> Vec<String> {
        vec![format!("ZRANGE board 0 {} WITHSCORES", self.members)]
    }

    fn paged_keys(&self) -> Vec<String> {
        vec!["board".to_owned()]
    }

    fn execute(&mut self, words: &[&str]) -> Value {
        match *words {
            ["ZADD", _, score, member] => {
                let is_new = self.remove(number(member)).is_none();
                self.insert(number(score), number(member));
                count_reply(is_new.into())
            }
            ["ZINCRBY", _, step, member] => {
                let score = self.remove(number(member)).unwrap_or(0) + number(step);
                self.insert(score, number(member));
                score_reply(score)
            }
            ["ZREM", _, member] => count_reply(self.remove(number(member)).is_some().into()),
            ["ZPOPMIN", _] => {
                let lowest = self.ranking[0];
                self.remove(lowest.1);
                members_reply(&[lowest])
            }
            [command @ ("ZSCORE" | "ZRANK"), _, member] => match self.scores.get(&number(member)) {
                None => Value::NullBulk,
                Some(&score) if command == "ZSCORE" => score_reply(score),
                Some(&score) => count_reply(self.rank(score, number(member))),
            },
            ["ZCOUNT", _, least, _] => {
                count_reply(self.ranking.len() - self.rank(number(least), 0))
            }
            ["ZCARD", _] => count_reply(self.ranking.len()),
            ["ZRANGE", _, first, last, _] => {
                let end = self.ranking.len().min(number(last) as usize + 1);
                members_reply(&self.ranking[number(first) as usize..end])
            }
            _ => panic!("the model has no {words:?}"),
        }
    }

    fn witnesses(&self, words: &[&str]) -> Vec<String> {
        match *words {
            ["ZADD" | "ZINCRBY" | "ZREM", .., member] => vec![format!("ZSCORE board {member}")],
            ["ZPOPMIN", _] => vec![format!("ZRANGE board 0 {PIPELINE} WITHSCORES")],
            _ => Vec::new(),
        }
    }

    fn compare_all(&mut self, client: &mut Client) -> Result<()> {
        let starts = (0..self.ranking.len()).step_by(RANGE);
        let range = |first| format!("ZRANGE board {first} {} WITHSCORES", first + RANGE - 1);
        let reads = Vec::from_iter(starts.map(range).chain(["ZCARD board".to_owned()]));
        compare(self, client, &reads)?;
        // This scan goes through the index of the members, which the ranges do not use.
        let mut seen = BTreeSet::new();
        scan(client, "ZSCAN board", |found| {
            for pair in found.chunks(2) {
                let member = number(&pair[0].text()[..10]);
                let expected = self.scores.get(&member).map(|&score| (score, member));
                let is_right = members_reply(expected.as_slice()).elements() == pair;
                ensure!(is_right, "ZSCAN has {pair:?}, and the model {expected:?}");
                seen.insert(member);
            }
            Ok(())
        })?;
        ensure!(seen.len() == self.scores.len(), "ZSCAN misses members");
        Ok(())
    }
}

/// The names and values of a hash, or of strings. The values are words that are not expanded yet.
#[derive(Default)]
struct Table {
    values: BTreeMap<String, String>,
    /// The number of the newest value that was sent.
    newest: u32,
}

impl Table {
    fn new_value(&mut self) -> u32 {
        self.newest += 1;
        self.newest
    }

    fn get(&self, name: &str) -> Value {
        let word = self.values.get(name);
        word.map_or(Value::NullBulk, |word| Value::bulk(&expand(word)))
    }

    /// Returns whether the name is new.
    fn set(&mut self, name: &str, word: &str) -> bool {
        let old = self.values.insert(name.to_owned(), word.to_owned());
        old.is_none()
    }

    fn delete(&mut self, name: &str) -> Value {
        count_reply(self.values.remove(name).is_some().into())
    }

    /// Adds 1 to a counter. A command that is replayed twice shows here.
    fn increment(&mut self, name: &str) -> Value {
        let count = self.values.get(name).map_or(0, |word| number(word)) + 1;
        self.set(name, &count.to_string());
        Value::Integer(count.into())
    }

    fn ensure_names(&self, scanned: &BTreeSet<String>) -> Result<()> {
        let names = BTreeSet::from_iter(self.values.keys().cloned());
        let different = Vec::from_iter(names.symmetric_difference(scanned).take(10));
        ensure!(different.is_empty(), "the scan differs in {different:?}");
        Ok(())
    }
}

/// A hash of elements, with some counters among them.
pub(super) struct Hash {
    fields: u32,
    table: Table,
}

impl Hash {
    pub(super) fn new(fields: u32) -> Self {
        let table = Table::default();
        Self { fields, table }
    }

    fn set(&mut self, field: u32) -> String {
        format!("HSET hash field:{field} #{}", self.table.new_value())
    }
}

impl Model for Hash {
    fn fill(&mut self, _: &mut SmallRng) -> Vec<String> {
        (0..self.fields).map(|field| self.set(field)).collect()
    }

    fn choose(&mut self, rng: &mut SmallRng) -> String {
        let field = draw(rng, self.fields);
        match rng.random_range(0..100) {
            0..40 => self.set(field),
            40..44 => format!("HDEL hash field:{field}"),
            44..55 => format!("HINCRBY hash count:{} 1", field / 20),
            55..60 => "HLEN hash".to_owned(),
            _ => format!("HGET hash field:{field}"),
        }
    }

    fn large_commands(&self, _: &mut SmallRng) -> Vec<String> {
        vec!["HGETALL hash".to_owned()]
    }

    fn paged_keys(&self) -> Vec<String> {
        vec!["hash".to_owned()]
    }

    fn execute(&mut self, words: &[&str]) -> Value {
        match *words {
            ["HSET", _, field, value] => count_reply(self.table.set(field, value).into()),
            ["HDEL", _, field] => self.table.delete(field),
            ["HINCRBY", _, field, "1"] => self.table.increment(field),
            ["HLEN", _] => count_reply(self.table.values.len()),
            ["HGET", _, field] => self.table.get(field),
            ["HGETALL", _] => {
                let pair = |field: &String| [Value::bulk(field), self.table.get(field)];
                Value::Array(self.table.values.keys().flat_map(pair).collect())
            }
            _ => panic!("the model has no {words:?}"),
        }
    }

    fn witnesses(&self, words: &[&str]) -> Vec<String> {
        match *words {
            ["HSET" | "HDEL" | "HINCRBY", _, field, ..] => vec![format!("HGET hash {field}")],
            _ => Vec::new(),
        }
    }

    fn compare_all(&mut self, client: &mut Client) -> Result<()> {
        let mut seen = BTreeSet::new();
        scan(client, "HSCAN hash", |found| {
            for pair in found.chunks(2) {
                let (field, value) = (pair[0].text(), &pair[1]);
                let expected = self.table.get(&field);
                ensure!(
                    *value == expected,
                    "HSCAN has {value} for {field}, and the model {expected}"
                );
                seen.insert(field);
            }
            Ok(())
        })?;
        self.table.ensure_names(&seen)
    }
}

/// Strings, and some counters. Only their keys have a colon.
pub(super) struct Strings {
    keys: u32,
    table: Table,
}

/// The hash tags keep the keys out of the two slots that never migrate.
fn key_name(key: u32) -> String {
    format!("{{{}}}:{key}", key % 100)
}

impl Strings {
    pub(super) fn new(keys: u32) -> Self {
        let table = Table::default();
        Self { keys, table }
    }

    fn set(&mut self, key: u32) -> String {
        format!("SET {} %{}", key_name(key), self.table.new_value())
    }
}

impl Model for Strings {
    fn fill(&mut self, _: &mut SmallRng) -> Vec<String> {
        (0..self.keys).map(|key| self.set(key)).collect()
    }

    fn choose(&mut self, rng: &mut SmallRng) -> String {
        let key = draw(rng, self.keys);
        match rng.random_range(0..100) {
            0..30 => self.set(key),
            30..40 => self.set(key) + " GET",
            40..44 => format!("DEL {}", key_name(key)),
            44..50 => format!("INCR {{count}}:{}", key / 20),
            _ => format!("GET {}", key_name(key)),
        }
    }

    fn paged_keys(&self) -> Vec<String> {
        Vec::new()
    }

    fn execute(&mut self, words: &[&str]) -> Value {
        match *words {
            ["SET", key, value, ref options @ ..] => {
                let old = (options == ["GET"]).then(|| self.table.get(key));
                self.table.set(key, value);
                old.unwrap_or_else(Value::ok)
            }
            ["DEL", key] => self.table.delete(key),
            ["INCR", key] => self.table.increment(key),
            ["GET", key] => self.table.get(key),
            _ => panic!("the model has no {words:?}"),
        }
    }

    fn witnesses(&self, words: &[&str]) -> Vec<String> {
        match *words {
            ["SET" | "DEL" | "INCR", key, ..] => vec![format!("GET {key}")],
            _ => Vec::new(),
        }
    }

    fn compare_all(&mut self, client: &mut Client) -> Result<()> {
        let mut seen = BTreeSet::new();
        scan(client, "SCAN", |found| {
            seen.extend(found.iter().map(Value::text));
            Ok(())
        })?;
        seen.retain(|key| key.contains(':'));
        self.table.ensure_names(&seen)?;
        let reads = Vec::from_iter(seen.iter().map(|key| format!("GET {key}")));
        compare(self, client, &reads)
    }
}

//! Uses a server as applications do: it refills a cache entry after a miss, and cannot get a permanent key back.
//!
//! The requests of a batch are sent together. A batch ends early if a key repeats after a lookup, and missing keys
//! are written before the next batch. So every GET has the same result as for a client that waits for each reply.

use std::collections::HashSet;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dovetail_testkit::Value;
use dovetail_testkit::value::write_request;

use super::application::{Action, Application, Step};
use crate::compare::interrupt;
use crate::load::{Client, ReplyCounts, key_name, value};
use crate::measure::IntervalLog;

/// The client sleeps only if its next request is due later than this: a sleep is too imprecise for shorter waits.
const SHORT: Duration = Duration::from_micros(100);
/// A batch ends at this size of its values, because the server's buffers take memory from the keys.
const BATCH_BYTES: u64 = 64 << 10;

#[derive(Clone, Debug, Default)]
pub(super) struct Answered {
    pub(super) lookups: u64,
    pub(super) hits: u64,
    /// The refills that have succeeded, without and with a TTL. Each has created a key.
    pub(super) refilled: [u64; 2],
    /// All SETs, and those that got an OOM error.
    pub(super) writes: u64,
    pub(super) refused: u64,
    /// The permanent keys that the server should have, and those that it has lost at some time.
    pub(super) entrusted: HashSet<u32>,
    pub(super) lost: HashSet<u32>,
    /// Counts all other error replies.
    pub(super) failed: ReplyCounts,
}

pub(super) struct CacheLoad<'a> {
    client: &'a mut Client,
    /// The most steps that are sent together.
    depth: usize,
    /// The other values are its prefixes.
    longest_value: String,
    /// The keys that live in `cache_database`. The others have a different database.
    separated: HashSet<u32>,
    cache_database: u32,
    selected: u32,
    pub(super) answered: Answered,
    pub(super) log: Option<IntervalLog>,
}

impl<'a> CacheLoad<'a> {
    pub(super) fn new(client: &'a mut Client, application: &Application, depth: usize) -> Self {
        Self {
            client,
            depth,
            longest_value: value(application.largest_value()),
            separated: HashSet::new(),
            cache_database: 1,
            selected: 0,
            answered: Answered::default(),
            log: None,
        }
    }

    /// Keeps the cache entries of the `application`, and only these, in the database `db`.
    pub(super) fn separate_cache(&mut self, application: &Application, db: u32) {
        (self.separated, self.cache_database) = (application.entries(), db);
    }

    /// Sends `rate` steps per second, in pipelines. Each pipeline begins with the refills for the previous one.
    pub(super) fn send(&mut self, steps: &[Step], rate: f64) -> Result<()> {
        let begin = Instant::now();
        let mut next = 0;
        let mut refills = Vec::new();
        let mut requests = Vec::new();

        while next < steps.len() || !refills.is_empty() {
            let due = begin + Duration::from_secs_f64(next as f64 / rate);
            let mut batch: Vec<Step> = std::mem::take(&mut refills);
            let mut bytes = 0;
            for step in steps[next..].iter().take(self.depth) {
                let may_need_refill = |earlier: &Step| {
                    earlier.key == step.key && matches!(earlier.action, Action::Lookup(_))
                };
                if bytes >= BATCH_BYTES || batch.iter().any(may_need_refill) {
                    break;
                }
                batch.push(*step);
                bytes += u64::from(step.bytes());
                next += 1;
            }

            requests.clear();
            let mut selects = Vec::new();
            for &step in &batch {
                selects.push(self.select(step.key, &mut requests));
                self.encode(step, &mut requests);
            }
            interrupt::ensure_none()?;
            await_time(due);
            let sent = Instant::now();
            self.client.send_requests(&requests)?;

            for (&step, has_selected) in batch.iter().zip(selects) {
                if has_selected {
                    let reply = self.client.answer()?;
                    ensure!(!reply.is_error(), "SELECT: {}", reply.text());
                }
                refills.extend(self.answered.count(step, &self.client.answer()?));
            }
            if let Some(log) = &mut self.log {
                let now = Instant::now();
                log.note(now, now - sent, batch.len() as u64, &ReplyCounts::default());
            }
        }
        Ok(())
    }

    /// Checks which permanent keys are left.
    pub(super) fn finish(mut self) -> Result<Answered> {
        let keys = self.answered.entrusted.iter();
        let checks = Vec::from_iter(keys.map(|&key| Action::Check.on(key)));
        self.send(&checks, f64::INFINITY)?;
        Ok(self.answered)
    }

    /// Writes a SELECT if `key` is in another database than the last one, and returns whether it has.
    fn select(&mut self, key: u32, out: &mut Vec<u8>) -> bool {
        let db = if self.separated.contains(&key) {
            self.cache_database
        } else {
            u32::from(self.cache_database == 0)
        };
        let is_needed = std::mem::replace(&mut self.selected, db) != db;
        if is_needed {
            write_request(&["SELECT", &db.to_string()], out);
        }
        is_needed
    }

    fn encode(&self, step: Step, out: &mut Vec<u8>) {
        let key = key_name(step.key);
        match step.action {
            Action::Lookup(_) | Action::Read => write_request(&["GET", &key], out),
            Action::Check => write_request(&["EXISTS", &key], out),
            Action::Delete => write_request(&["DEL", &key], out),
            Action::Refill(object) | Action::Store(object) => {
                let value = &self.longest_value[..object.bytes as usize];
                match object.ttl_seconds() {
                    Some(ttl) => write_request(&["SET", &key, value, "EX", &ttl.to_string()], out),
                    None => write_request(&["SET", &key, value], out),
                }
            }
        }
    }
}

impl Answered {
    /// Counts the reply to a step. Returns the refill that it calls for.
    fn count(&mut self, Step { key, action }: Step, reply: &Value) -> Option<Step> {
        self.lookups += u64::from(matches!(action, Action::Lookup(_)));
        self.writes += u64::from(matches!(action, Action::Refill(_) | Action::Store(_)));

        match (action, reply) {
            (_, Value::Error(error)) if error.starts_with(b"OOM") => self.refused += 1,
            (_, Value::Error(_)) => {
                self.failed.errors += 1;
                self.failed.first_error.get_or_insert_with(|| reply.text());
            }
            (Action::Lookup(object), Value::NullBulk) => {
                return Some(Action::Refill(object).on(key));
            }
            (Action::Lookup(_), _) => self.hits += 1,
            (Action::Refill(object), _) => self.refilled[usize::from(object.expiry.is_some())] += 1,
            (Action::Store(_), _) => {
                self.entrusted.insert(key);
            }
            (Action::Check | Action::Delete, Value::Integer(0)) => {
                self.lost.extend(self.entrusted.take(&key));
            }
            (Action::Delete, _) => {
                self.entrusted.remove(&key);
            }
            (Action::Check | Action::Read, _) => {}
        }
        None
    }
}

fn await_time(due: Instant) {
    while let Some(early) = due.checked_duration_since(Instant::now()) {
        if early > SHORT {
            thread::sleep(early - SHORT / 2);
        } else {
            thread::yield_now();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::{SocketAddr, TcpListener};

    use super::super::application::Object;
    use super::*;

    /// A server for one connection that knows GET and SET, and replies with an error to SETs of the
    /// key `refused`.
    fn serve(refused: Option<u32>) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        thread::spawn(move || {
            let (stream, _) = listener.accept().unwrap();
            let mut writer = stream.try_clone().unwrap();
            let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
            let mut known = HashSet::new();
            while let Some(count) = lines.next() {
                let args: usize = count[1..].parse().unwrap();
                let mut arg = || lines.by_ref().nth(1).unwrap();
                let command = arg();
                let key = arg();
                for _ in 2..args {
                    arg();
                }
                let reply = match (command.as_str(), known.contains(&key)) {
                    ("SET", _) if refused.is_some_and(|own| key_name(own) == key) => "-OOM no\r\n",
                    ("SET", _) => {
                        known.insert(key);
                        "+OK\r\n"
                    }
                    (_, true) => "$1\r\nv\r\n",
                    (_, false) => "$-1\r\n",
                };
                writer.write_all(reply.as_bytes()).unwrap();
            }
        });
        addr
    }

    fn run(keys: &[u32], depth: usize, refused: Option<u32>) -> Answered {
        let lookup = |&key: &u32| {
            let expiry = key.is_multiple_of(2).then_some(0);
            Action::Lookup(Object { bytes: 0, expiry }).on(key)
        };
        let mut client = Client::connect(serve(refused)).unwrap();
        let mut load = CacheLoad::new(&mut client, &Application::default(), depth);
        load.send(&Vec::from_iter(keys.iter().map(lookup)), f64::INFINITY)
            .unwrap();
        load.answered
    }

    #[test]
    fn batched_gets_have_the_same_hits_as_single_gets() {
        for depth in [1, 2, 3, 16] {
            let answered = run(&[0, 1, 0, 2, 2, 1, 3, 0], depth, None);
            assert_eq!((answered.hits, answered.refilled), (4, [2, 2]), "{depth}");
        }
    }

    #[test]
    fn only_a_key_that_was_stored_and_not_deleted_can_be_lost() {
        let store = Action::Store(Object::default());
        let mut answered = Answered::default();
        answered.count(store.on(0), &Value::Error(b"OOM".to_vec()));
        for key in [1, 2] {
            answered.count(store.on(key), &Value::Simple(b"OK".to_vec()));
        }
        answered.count(Action::Delete.on(1), &Value::Integer(1));

        for key in 0..3 {
            answered.count(Action::Check.on(key), &Value::Integer(0));
        }
        assert_eq!(answered.lost, [2].into());
    }

    #[test]
    fn refused_writes_are_no_failures() {
        let answered = run(&[0, 1, 0, 1], 2, Some(1));
        assert_eq!((answered.hits, answered.refused), (1, 2));
        assert_eq!((answered.refilled, answered.failed.errors), ([0, 1], 0));
    }
}

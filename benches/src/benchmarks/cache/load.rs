//! Uses a server as a cache, as clients do: GET, and SET of missing keys.
//!
//! The requests of a batch are sent together. A batch ends early if a key repeats, and missing keys
//! are written before the next batch reads. So every GET has the same result as for a client that
//! waits for each reply.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use dovetail_testkit::Value;
use dovetail_testkit::value::write_request;

use crate::load::{Client, ReplyCounts, key_name, value};

/// The client sleeps only if its next request is due later than this: a sleep is too imprecise for shorter waits.
const SHORT: Duration = Duration::from_micros(100);

/// The TTL of the keys that have one, in seconds. It is so long that no key expires.
const TTL: &str = "86400";

/// The value that SET writes for each key.
#[derive(Clone, Debug)]
pub(super) struct Values {
    /// The longest value. The others are its prefixes.
    longest: String,
    /// The length of each key's value.
    sizes: Vec<u32>,
}

impl Values {
    pub(super) fn new(sizes: Vec<u32>) -> Self {
        let longest = value(sizes.iter().copied().max().unwrap_or(0) as usize);
        Self { longest, sizes }
    }

    pub(super) fn of(&self, key: u32) -> &str {
        &self.longest[..self.sizes[key as usize] as usize]
    }
}

#[derive(Clone, Debug)]
pub(super) struct CacheLoad<'a> {
    /// The key of each request.
    pub(super) keys: &'a [u32],
    pub(super) values: Values,
    /// The percentage of the keys that are written with a TTL.
    pub(super) ttl_percent: u32,
    /// The number of GETs at the start whose hits do not count.
    pub(super) warm_up: usize,
    /// The most requests that are sent together.
    pub(super) depth: usize,
    /// Requests per second; infinite for no limit.
    pub(super) rate: f64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Answered {
    /// GETs after the warm-up that hit.
    pub(super) hits: u64,
    /// The SETs that have succeeded, without and with a TTL. Each has created a key.
    pub(super) stored: [u64; 2],
    /// The SETs that got an OOM error.
    pub(super) refused: u64,
    /// Counts all other error replies.
    pub(super) failed: ReplyCounts,
    /// GETs per second.
    pub(super) rate: f64,
}

impl Answered {
    fn fail(&mut self, error: &[u8]) {
        self.failed.errors += 1;
        let text = || String::from_utf8_lossy(error).into_owned();
        self.failed.first_error.get_or_insert_with(text);
    }
}

impl CacheLoad<'_> {
    /// Whether a key is written with a TTL. Any hundred keys in a row have the share, evenly spread.
    fn has_ttl(&self, key: u32) -> bool {
        key % 100 * self.ttl_percent % 100 < self.ttl_percent
    }

    /// Sends a GET for each key at the given rate, in pipelines. Each pipeline begins with the SETs
    /// of the keys that the previous one has missed.
    pub(super) fn send_all(&self, client: &mut Client) -> Result<Answered> {
        let mut answered = Answered::default();
        let mut next = 0;
        let mut missed = Vec::new();
        let mut requests = Vec::new();
        let begin = Instant::now();

        while next < self.keys.len() || !missed.is_empty() {
            requests.clear();
            let sets = std::mem::take(&mut missed);
            let from = next;
            for &key in &sets {
                let set = ["SET", &key_name(key), self.values.of(key), "EX", TTL];
                let args = if self.has_ttl(key) {
                    &set[..]
                } else {
                    &set[..3]
                };
                write_request(args, &mut requests);
            }
            // A repeated key ends the pipeline: its second GET would miss before the SET is sent.
            while next < self.keys.len()
                && next - from < self.depth
                && !self.keys[from..next].contains(&self.keys[next])
            {
                write_request(&["GET", &key_name(self.keys[next])], &mut requests);
                next += 1;
            }

            await_time(begin + Duration::from_secs_f64(from as f64 / self.rate));
            client.send_requests(&requests)?;

            for key in sets {
                match client.answer()? {
                    Value::Error(error) if error.starts_with(b"OOM") => answered.refused += 1,
                    Value::Error(error) => answered.fail(&error),
                    _ => answered.stored[usize::from(self.has_ttl(key))] += 1,
                }
            }
            for (position, &key) in (from..).zip(&self.keys[from..next]) {
                match client.answer()? {
                    Value::Error(error) => answered.fail(&error),
                    Value::NullBulk => missed.push(key),
                    _ => answered.hits += u64::from(position >= self.warm_up),
                }
            }
        }

        answered.rate = self.keys.len() as f64 / begin.elapsed().as_secs_f64();
        Ok(answered)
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
    use std::collections::HashSet;
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::{SocketAddr, TcpListener};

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

    fn run(keys: &[u32], warm_up: usize, depth: usize, refused: Option<u32>) -> Answered {
        let load = CacheLoad {
            keys,
            values: Values::new(vec![1; 4]),
            ttl_percent: 50,
            warm_up,
            depth,
            rate: f64::INFINITY,
        };
        load.send_all(&mut Client::connect(serve(refused)).unwrap())
            .unwrap()
    }

    #[test]
    fn batched_gets_have_the_same_hits_as_single_gets() {
        for depth in [1, 2, 3, 16] {
            let answered = run(&[0, 1, 0, 2, 2, 1, 3, 0], 0, depth, None);
            assert_eq!((answered.hits, answered.stored), (4, [2, 2]), "{depth}");
        }
    }

    #[test]
    fn hits_of_the_warm_up_do_not_count() {
        assert_eq!(run(&[0, 1, 0, 1, 0], 3, 2, None).hits, 2);
    }

    #[test]
    fn refused_writes_are_no_failures() {
        let answered = run(&[0, 1, 0, 1], 0, 2, Some(1));
        assert_eq!((answered.hits, answered.refused), (1, 2));
        assert_eq!((answered.stored, answered.failed.errors), ([0, 1], 0));
    }
}

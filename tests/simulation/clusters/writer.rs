//! A workload that appends increasing numbers to a list of its own and remembers which ones were
//! acknowledged. In the end it checks the list.

use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_resp::Value;
use dovetail_tests::sim::cluster::{Request, Workload};
use std::collections::BTreeSet;
use std::ops::Range;

/// The size of the largest value that it writes to other keys.
const FILLER_BYTES_MAX: u64 = 4_000;

/// The number of databases in use.
pub(crate) const DATABASES: u64 = 3;

/// What the client knows about a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// There was no reply.
    Unknown,
    Acknowledged,
    /// The server has refused the write with an error.
    Refused,
}

/// A number that was sent.
#[derive(Clone, Copy, Debug)]
struct Sent {
    fate: Fate,
    /// When the reply arrived.
    received: Micros,
    /// The connection. Numbers of one connection must survive in order.
    connection: u64,
    /// The first number of its transaction.
    unit: u64,
}

/// A command or transaction of the current request.
#[derive(Clone, Debug)]
struct Pending {
    numbers: Range<u64>,
    /// The index of its last reply among the replies of the request.
    verdict: usize,
}

/// A writer.
#[derive(Debug)]
pub(crate) struct Writer {
    name: String,
    db: u64,
    rng: Rng,
    /// The largest number of commands per request.
    burst: u64,
    sent: Vec<Sent>,
    pending: Vec<Pending>,
    connection: u64,
    is_done: bool,
}

impl Writer {
    /// A writer that uses one of so many databases.
    pub(crate) fn new(name: &str, databases: u64, seed: u64, burst: u64) -> Self {
        Self {
            name: name.to_owned(),
            db: seed % databases,
            rng: Rng::new(seed),
            burst,
            sent: Vec::new(),
            pending: Vec::new(),
            connection: 0,
            is_done: false,
        }
    }

    /// The database and key of its list.
    pub(crate) fn place(&self) -> (String, String) {
        (self.db.to_string(), self.list())
    }

    fn list(&self) -> String {
        format!("list:{}", self.name)
    }

    /// Stops writing.
    pub(crate) fn stop(&mut self) {
        self.is_done = true;
    }

    /// The number of acknowledged numbers.
    pub(crate) fn acknowledged(&self) -> usize {
        let all = self.sent.iter();
        all.filter(|sent| sent.fate == Fate::Acknowledged).count()
    }

    fn command(&mut self, request: &mut Request) {
        let list = self.list();
        let name = self.name.clone();
        let first = self.sent.len() as u64;
        let mut numbers = 1;
        match self.rng.below(16) {
            0..=7 => request.push(&["RPUSH", &list, &first.to_string()]),
            8 | 9 => {
                request.push(&["MULTI"]);
                request.push(&["RPUSH", &list, &first.to_string()]);
                request.push(&["INCR", &format!("count:{name}")]);
                request.push(&["RPUSH", &list, &(first + 1).to_string()]);
                request.push(&["EXEC"]);
                numbers = 2;
            }
            10 => {
                let script = "return redis.call('RPUSH', KEYS[1], ARGV[1])";
                request.push(&["EVAL", script, "1", &list, &first.to_string()]);
            }
            _ => {
                self.distract(request);
                numbers = 0;
            }
        }
        self.sent.extend((0..numbers).map(|_| Sent {
            fate: Fate::Unknown,
            received: Micros(0),
            connection: self.connection,
            unit: first,
        }));
        self.pending.push(Pending {
            numbers: first..first + numbers,
            verdict: request.replies - 1,
        });
    }

    /// Adds a random write to another key, which replicas must have, too.
    fn distract(&mut self, request: &mut Request) {
        let what = self.rng.below(11);
        let some = self.rng.below(8);
        let name = &self.name;
        let bits = self.rng.bits();
        let key = |kind: &str| format!("{kind}:{name}:{some}");
        let number = (bits % 1_000).to_string();
        match what {
            0 => request.push(&[
                "SET",
                &key("brief"),
                &number,
                "PX",
                &(bits % 3_000 + 1).to_string(),
            ]),
            1 => request.push(&["HSET", &key("hash"), &number, "1"]),
            2 => request.push(&["SADD", &key("set"), &number, &(bits % 77).to_string()]),
            3 => request.push(&["SPOP", &key("set")]),
            4 => request.push(&["ZADD", &key("zset"), "GT", &number, &(bits % 9).to_string()]),
            5 => request.push(&["INCRBYFLOAT", &key("float"), "0.1"]),
            6 => request.push(&["DEL", &key("filler"), &key("hash")]),
            7 => request.push(&["EXPIRE", &key("hash"), "2"]),
            8 => request.push(&["GETDEL", &key("brief")]),
            9 => request.push(&[
                "XADD",
                &key("stream"),
                "MAXLEN",
                "~",
                "5",
                "*",
                "n",
                &number,
            ]),
            _ => {
                let length = usize::try_from(bits % FILLER_BYTES_MAX).expect("a small number");
                request.push(&["SET", &key("filler"), &number.repeat(length / 3)]);
            }
        }
    }

    /// Checks the final list. Returns the acknowledged numbers that are missing.
    ///
    /// # Errors
    /// When the list contains a number that was refused, never sent or is there twice; when a number is
    /// missing although a later one of the same connection is there; or when half a transaction is missing.
    pub(crate) fn compare(&self, list: &[u64]) -> Result<Vec<String>, String> {
        let found: BTreeSet<u64> = list.iter().copied().collect();
        let fail = |number: u64, what: &str| Err(format!("{} of {}: {what}", number, self.list()));
        if found.len() < list.len() {
            let again = (1..list.len()).find(|at| list[..*at].contains(&list[*at]));
            return fail(again.map_or(0, |at| list[at]), "is there twice");
        }
        for number in &found {
            let sent = usize::try_from(*number)
                .ok()
                .and_then(|at| self.sent.get(at));
            match sent {
                None => return fail(*number, "was never sent"),
                Some(sent) if sent.fate == Fate::Refused => {
                    return fail(*number, "was refused and is there");
                }
                Some(_) => {}
            }
        }
        let mut lost = Vec::new();
        let mut last: Option<(u64, u64)> = None;
        for (at, sent) in self.sent.iter().enumerate().rev() {
            let number = at as u64;
            let is_there = found.contains(&number);
            if is_there != found.contains(&sent.unit) {
                return fail(number, "is apart from its transaction");
            }
            if is_there {
                last = Some((sent.connection, number));
            } else if sent.fate == Fate::Acknowledged {
                let secs = sent.received.as_secs();
                let us = sent.received.0 % 1_000_000;
                let list = self.list();
                lost.push(format!(
                    "{number} of {list}, acknowledged at {secs}.{us:06}"
                ));
                if let Some((connection, later)) = last
                    && connection == sent.connection
                {
                    return fail(number, &format!("is missing, and {later} is there"));
                }
            }
        }
        Ok(lost)
    }
}

impl Workload for Writer {
    fn next_request(&mut self, _now: Micros, connection: u64) -> Option<Request> {
        if self.is_done {
            return None;
        }
        self.connection = connection;
        let mut request = Request::default();
        request.push(&["SELECT", &self.db.to_string()]);
        self.pending.clear();
        for _ in 0..=self.rng.below(self.burst) {
            self.command(&mut request);
        }
        Some(request)
    }

    fn on_replies(&mut self, now: Micros, replies: Vec<Value>) {
        for pending in std::mem::take(&mut self.pending) {
            let fate = match replies.get(pending.verdict) {
                None => Fate::Unknown,
                // The primary has executed the write, but not enough replicas have it: it may survive or not.
                Some(Value::Error(line)) if line.starts_with(b"UNCERTAIN") => Fate::Unknown,
                Some(Value::Error(_)) => Fate::Refused,
                Some(_) => Fate::Acknowledged,
            };
            for number in pending.numbers {
                let at = usize::try_from(number).expect("numbers are counted in memory");
                self.sent[at].fate = fate;
                self.sent[at].received = now;
            }
        }
    }
}

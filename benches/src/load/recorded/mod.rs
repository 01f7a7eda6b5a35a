//! A recording of `MONITOR`, as a list of steps that leave the same data behind at any speed.
//!
//! Invariants: 1. two steps that use the same key run in their recorded order, unless both only read; 2. what the clock did in the
//! original, to keys with a TTL and to blocked clients, is a step too; 3. what cannot be replayed is counted by name.
//! Not here: making a recording, which is in `advise/recorder.rs`.

mod command;
mod reader;
mod replay;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

pub(crate) use self::replay::{Replay, Replayed};
use crate::report::number;

/// The client of the lines that `record` adds to those of MONITOR: copies of keys, and marks.
pub(crate) const RECORDER: &str = "recorder";
/// What a caption appends if a file from `record` lacks [`Mark::End`].
pub(crate) const TRUNCATED: &str = " The file is truncated.";
/// The connection for the steps that no recorded client has sent.
const CONTROL: usize = 0;
/// A part does not stand for its recording if their shares of writes differ by more than this factor.
const ATYPICAL: f64 = 2.0;

/// The parts of a file from `record`. Each mark is the argument of an ECHO, in JSON.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mark {
    /// The copies of the keys follow, each at its place among the commands that ran meanwhile.
    Copy,
    /// The measured part follows. This many keys were not copied.
    Start { left_out: u64 },
    /// The server has this many keys, and has evicted this many during the recording.
    End { keys: u64, evicted: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// A request that changes no key.
    Read,
    Write,
    /// A PING, and a blocking command without a timeout. The PONG shows that the server has got to the command.
    Block,
    /// Ends the wait of this connection, if nothing has served it.
    Unblock(usize),
    /// Restores or expires a key.
    Upkeep,
}

/// Commands that are sent together.
#[derive(Debug)]
struct Step {
    /// The time since the start of the measured part.
    time: Duration,
    connection: usize,
    action: Action,
    /// This many steps, from the first on, must be done before this one is sent.
    after: usize,
    commands: u32,
    bytes: Box<[u8]>,
}

impl Step {
    /// Whether the application has sent it.
    fn is_request(&self) -> bool {
        self.connection != CONTROL
    }
}

#[derive(Debug, Default)]
pub(crate) struct Recording {
    name: String,
    steps: Vec<Step>,
    /// The steps before this one build the initial state.
    start: usize,
    /// The number of recorded clients, and of the connections that stand for them.
    clients: usize,
    pub(crate) connections: usize,
    pub(crate) length: Duration,
    /// How many keys the initial state lacks. `None` if the file has no initial state.
    left_out: Option<u64>,
    /// The figures of [`Mark::End`].
    final_keys: Option<u64>,
    evicted_keys: u64,
    has_unknown_scripts: bool,
    reads: u64,
    writes: u64,
    /// How often each command that cannot be replayed occurs.
    pub(crate) skipped: BTreeMap<String, u64>,
}

impl Recording {
    /// Reads the file, unless an earlier call has.
    pub(crate) fn shared(path: &str) -> Result<Arc<Self>> {
        static OPENED: Mutex<BTreeMap<String, Arc<Recording>>> = Mutex::new(BTreeMap::new());
        let mut opened = OPENED.lock().unwrap_or_else(PoisonError::into_inner);
        if !opened.contains_key(path) {
            let file = File::open(path).context(path.to_owned())?;
            let mut recording = reader::read(BufReader::new(file)).context(path.to_owned())?;
            let name = Path::new(path).file_name().unwrap_or_default();
            recording.name = name.to_string_lossy().into_owned();
            opened.insert(path.to_owned(), Arc::new(recording));
        }
        Ok(Arc::clone(&opened[path]))
    }

    pub(crate) fn reads_per_second(&self) -> f64 {
        self.reads as f64 / self.length.as_secs_f64()
    }

    pub(crate) fn writes_per_second(&self) -> f64 {
        self.writes as f64 / self.length.as_secs_f64()
    }

    /// How many requests begin within the first `commands` commands. A script can have dozens.
    pub(crate) fn requests_within(&self, commands: u32) -> usize {
        let mut left = commands;
        let fitting = self.requests().take_while(|(_, step)| {
            let fits = left > 0;
            left = left.saturating_sub(step.commands);
            fits
        });
        fitting.count()
    }

    /// The measured requests, with their places among the steps.
    fn requests(&self) -> impl Iterator<Item = (usize, &Step)> {
        let measured = self.steps.iter().enumerate().skip(self.start);
        measured.filter(|(_, step)| step.is_request())
    }

    /// Such as "the first 12.0 of the 60.0 s of app.txt (310 reads and 95.0 writes per second) at full speed."
    fn description(&self, plan: Plan) -> String {
        let length = number(self.length.as_secs_f64());
        let part = match self.requests().nth(plan.requests) {
            Some((_, next)) => format!(
                "the first {} of the {length}",
                number(next.time.as_secs_f64())
            ),
            None => format!("all {length}"),
        };
        let pace = match plan.speed {
            Some(1.0) => "its own speed".to_owned(),
            Some(speed) => format!("{} times its speed", number(speed)),
            None => "full speed".to_owned(),
        };
        let mut clauses = vec![format!(
            "{part} s of {} ({} reads and {} writes per second) at {pace}",
            self.name,
            number(self.reads_per_second()),
            number(self.writes_per_second())
        )];

        match self.left_out {
            Some(0) => {}
            Some(keys) => clauses.push(format!("without {keys} of its initial keys")),
            None => clauses.push("without its initial keys".to_owned()),
        }
        if self.clients > self.connections {
            clauses.push(format!(
                "with {} clients on {} connections",
                self.clients, self.connections
            ));
        }

        let mut text = clauses.join(", ") + ".";
        if self.left_out.is_some() && self.final_keys.is_none() {
            text += TRUNCATED;
        }
        if self.has_unknown_scripts {
            text += " A script counts as one request and runs as a transaction, without Lua's CPU time.";
        }
        text.extend(self.warning_about_first(plan.requests));
        text
    }

    /// A sentence to append if the first `requests` have a very different share of writes than the whole recording.
    fn warning_about_first(&self, requests: usize) -> Option<String> {
        let count = |action| {
            let steps = self.requests().take(requests);
            steps.filter(|(_, step)| step.action == action).count() as u64
        };
        let percent = |writes: u64, reads: u64| 100.0 * writes as f64 / (writes + reads) as f64;
        let part = percent(count(Action::Write), count(Action::Read));
        let whole = percent(self.writes, self.reads);

        let is_atypical = part > ATYPICAL * whole || whole > ATYPICAL * part;
        is_atypical.then(|| {
            let [part, whole] = [part, whole].map(number);
            format!(" This part is not typical: it has {part} % writes, against {whole} % overall. Raise seconds to replay more.")
        })
    }
}

/// Which part of a recording is replayed, and how fast. It depends only on the recording, so all backends get the same requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    /// How many requests are replayed, from the first on. A transaction or a script is one request.
    pub(crate) requests: usize,
    /// How many times faster than recorded; `None` for as fast as the server answers.
    pub(crate) speed: Option<f64>,
    /// The most requests in flight on one connection.
    depth: usize,
    time_limit: Duration,
    /// Whether latencies count from the time at which a request was due. The replay then polls, and never sleeps.
    is_open_loop: bool,
}

impl Plan {
    /// At most `max_requests`, as fast as the server answers.
    pub(crate) fn full_speed(recording: &Recording, max_requests: usize) -> Self {
        Self {
            requests: recording.requests().take(max_requests).count(),
            speed: None,
            depth: 1,
            time_limit: Duration::MAX,
            is_open_loop: false,
        }
    }

    /// Compresses the recording into `length`. If that takes more than `max_rate` requests per second, only its beginning is
    /// replayed, at that rate. It is never slowed down, so `max_rate` 0 keeps the recorded pace, and a short recording ends early.
    pub(crate) fn paced(recording: &Recording, length: Duration, max_rate: f64) -> Self {
        let max_requests = crate::parameters::rounded_down(max_rate * length.as_secs_f64());
        let beyond = recording.requests().nth(max_requests as usize);
        let covered = beyond
            .map_or(recording.length, |(_, step)| step.time)
            .max(length);
        let requests = recording
            .requests()
            .take_while(|(_, step)| step.time <= covered);
        Self {
            speed: Some(covered.div_duration_f64(length)),
            depth: usize::MAX,
            ..Self::full_speed(recording, requests.count())
        }
    }

    /// The whole recording, each request at its recorded time divided by `speed`.
    pub(crate) fn open_loop(recording: &Recording, speed: f64) -> Self {
        Self {
            speed: Some(speed),
            depth: usize::MAX,
            is_open_loop: true,
            ..Self::full_speed(recording, usize::MAX)
        }
    }

    pub(crate) fn with_depth(self, depth: usize) -> Self {
        Self { depth, ..self }
    }

    /// Ends each run after `time_limit`, even if a slow server has not got all requests. The next run continues from there.
    pub(crate) fn within(self, time_limit: Duration) -> Self {
        Self { time_limit, ..self }
    }
}

//! A recording of `MONITOR`, as a list of steps that leave the same data behind at any speed.
//!
//! Invariants: 1. two steps that use the same key run in their recorded order, unless both only read; 2. what the clock did in the
//! original, to keys with a TTL and to blocked clients, is replayed too; 3. what cannot be replayed is counted by name.
//! Not here: making a recording, which is in `advise/recorder.rs`.

mod command;
mod expired;
mod plan;
mod reader;
mod replay;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result};
use dovetail_base::DbIndex;
use dovetail_engine::core::KeyAccess;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::command::{is_message, is_subscription};
pub(crate) use self::plan::Plan;
pub(crate) use self::replay::{Initial, Replay, WRITES};
use crate::report::number;
use crate::trace::monitor::Line;

/// The client of the lines that `record` adds to those of MONITOR: copies of keys, and marks.
pub(crate) const RECORDER: &str = "recorder";
/// What a caption appends if a file from `record` lacks [`Mark::End`].
pub(crate) const TRUNCATED: &str = " The file is truncated.";
/// The connection for the steps that no recorded client has sent.
const CONTROL: usize = 0;
/// The poller `select` can serve this many.
const MAX_CONNECTIONS: usize = 900;
/// Work that a replay lacks may decide a comparison if it comes to more than one in this many requests.
const DECISIVE_ONE_IN: u64 = 4;

/// A whole number, unless that would say too little.
fn short(value: f64) -> String {
    if value < 2.0 {
        number(value)
    } else {
        format!("{value:.0}")
    }
}

/// The parts of a file from `record`. Each mark is the argument of an ECHO, in JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mark {
    /// The copies of the keys follow, each at its place among the commands that ran meanwhile.
    Copy,
    /// The measured part follows.
    Start(RecordedServer),
    End(Totals),
}

impl Mark {
    pub(crate) fn in_line(line: &Line) -> Result<Option<Self>> {
        let mark = line.mark().map(serde_json::from_slice).transpose();
        mark.context("it has an unknown mark")
    }
}

/// The values of some directives, by their names.
pub(crate) type Directives = BTreeMap<String, String>;
/// For this directive, [`Directives`] have the number of addresses instead of the value.
pub(crate) const MEMBERS: &str = "quorum-members";

/// The recorded server at the start of the measured part. The oldest files have only `left_out` and `connections`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RecordedServer {
    /// How many keys were not copied.
    pub(crate) left_out: u64,
    /// How many clients are connected, idle or not.
    pub(crate) connections: u64,
    /// The directives that the four comparisons give advice on, as far as the server has and shows them.
    pub(crate) directives: Directives,
    /// The databases that have keys.
    pub(crate) databases: Option<Vec<u32>>,
    pub(crate) is_shard: bool,
    pub(crate) is_replica: bool,
    /// Keys that were too large to copy. They count in `left_out` too.
    pub(crate) large_keys: Vec<LargeKey>,
    /// `None` if the file does not say. Use [`Self::memory`].
    #[serde(flatten)]
    pub(crate) stated_memory: Option<Memory>,
}

/// The memory of the keys for which the copies are a sample, and of those that are much larger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Memory {
    pub(crate) ordinary_bytes: u64,
    pub(crate) large_bytes: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LargeKey {
    pub(crate) db: u32,
    pub(crate) name: Vec<u8>,
    pub(crate) bytes: u32,
    /// 0 without a TTL.
    pub(crate) ttl_ms: u32,
}

impl LargeKey {
    pub(crate) fn id(&self) -> u64 {
        KeyAccess::id_of(DbIndex(self.db), xxh3_64(&self.name))
    }
}

impl RecordedServer {
    /// `None` if keys are missing, and the file does not say how large they are.
    pub(crate) fn memory(&self) -> Option<Memory> {
        self.stated_memory
            .or_else(|| (self.left_out == 0).then(Memory::default))
    }

    /// A sentence for each part of the application that this server does not see.
    pub(crate) fn blind_spots(&self) -> impl Iterator<Item = &'static str> {
        let shard = "The recorded server is one shard of a cluster. The keys and requests of the other shards are missing, and \
            may be quite different: record each primary.";
        let replica = "The recorded server is a replica, so the reads that go to its primary are missing: record the primary.";
        let spots = [
            self.is_shard.then_some(shard),
            self.is_replica.then_some(replica),
        ];
        spots.into_iter().flatten()
    }

    /// How many of the keys that were not copied are unknown even by name.
    pub(crate) fn unseen_keys(&self) -> u64 {
        self.left_out.saturating_sub(self.large_keys.len() as u64)
    }
}

/// What the recorded server says at the end.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Totals {
    pub(crate) keys: u64,
    /// The keys that it has evicted during the recording.
    pub(crate) evicted: u64,
    /// The reads of the measured part that have found no key. Older files lack the count.
    pub(crate) misses: Option<u64>,
    /// About how many messages have gone to clients whose subscriptions are older than the recording.
    pub(crate) hidden_deliveries: Option<u64>,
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
    /// Begins or ends a subscription, on a connection whose replies and messages are read and dropped.
    Subscribe,
    /// Restores a key, or removes some that have expired.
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
    /// Whether the client has sent it without waiting for the reply to its previous step.
    is_pipelined: bool,
    /// Whether it only restores a key that no earlier step has changed. A server may have that key from its start instead.
    is_plain_copy: bool,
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
    steps: Vec<Step>,
    /// The steps before this one build the initial state.
    start: usize,
    /// The number of recorded clients, and of the connections that stand for them and for the idle clients.
    clients: usize,
    pub(crate) connections: usize,
    /// The connections with subscriptions, and the time by which each has had its first.
    subscribers: BTreeSet<usize>,
    subscribed_at: Duration,
    pub(crate) length: Duration,
    /// See [`RecordedServer::left_out`]. `None` if the file has no initial state.
    pub(crate) left_out: Option<u64>,
    pub(crate) server: RecordedServer,
    totals: Option<Totals>,
    has_unknown_scripts: bool,
    /// The requests for keys that were, or may have been, too large to copy.
    requests_for_large_keys: u64,
    /// Whether it uses a search index that it has not created.
    lacks_index: bool,
    reads: u64,
    writes: u64,
    messages: u64,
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
            let recording = reader::read(file).context(path.to_owned())?;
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

    /// How many keys the recorded server had at the end, if the file says so.
    pub(crate) fn final_keys(&self) -> Option<u64> {
        self.totals.map(|totals| totals.keys)
    }

    /// Counts blocking commands and subscriptions too.
    pub(crate) fn requests_per_second(&self) -> f64 {
        self.requests().count() as f64 / self.length.as_secs_f64()
    }

    /// What the replay lacks of the work on sockets, if that is enough to decide between pollers.
    pub(crate) fn missing_traffic(&self) -> Option<&'static str> {
        let is_decisive = |count: u64| count * DECISIVE_ONE_IN > self.reads + self.writes;
        let hidden = self.totals.and_then(|totals| totals.hidden_deliveries);
        if is_decisive(hidden.unwrap_or(self.messages)) {
            return Some(
                "the subscribers of its messages are unknown, because they subscribed before the recording. Record again, \
                 and make them reconnect in its first seconds, for example with CLIENT KILL TYPE pubsub",
            );
        }

        let new_clients = (self.clients as u64).saturating_sub(self.server.connections);
        (self.clients > MAX_CONNECTIONS / 10 && is_decisive(new_clients)).then_some(
            "the application connects again every few requests, and a replay keeps its connections. \
             `dovetail-bench pollers load=churn` measures such clients",
        )
    }

    /// Why a replay of `plan` cannot have the costs of the original, whatever the server replies.
    fn flaw(&self, plan: Plan) -> Option<&'static str> {
        let lacks_large_keys =
            self.requests_for_large_keys * DECISIVE_ONE_IN > self.reads + self.writes;
        if lacks_large_keys && self.server.memory().is_none() {
            Some(
                "many requests use keys that were not copied, and the file does not say how large they are. Record again",
            )
        } else if lacks_large_keys {
            Some("many requests use a key that was too large to copy, and an empty one costs less")
        } else if self.lacks_index {
            Some(
                "the application has a search index that the recording lacks. Record while it creates the index",
            )
        } else if !plan.is_typical {
            Some("the traffic comes in bursts, and no part is typical. Raise `sample`")
        } else {
            None
        }
    }

    pub(crate) fn has_plain_copies(&self) -> bool {
        self.steps[..self.start]
            .iter()
            .any(|step| step.is_plain_copy)
    }

    /// The measured requests, with their places among the steps.
    fn requests(&self) -> impl Iterator<Item = (usize, &Step)> {
        let measured = self.steps.iter().enumerate().skip(self.start);
        measured.filter(|(_, step)| step.is_request())
    }

    /// Such as "2 s of the 60 s recording (310 reads per second and 43 writes per minute) at its own pace."
    fn description(&self, plan: Plan) -> String {
        let pace = match plan.speed {
            Some(1.0) => "its own pace".to_owned(),
            Some(speed) => format!("{} times its pace", number(speed)),
            None => "full speed".to_owned(),
        };
        let part = match plan.length {
            Some(length) if length < self.length => format!("{} s", length.as_secs_f64()),
            _ => "all".to_owned(),
        };
        let rate = |per_second: f64, kind| match per_second {
            0.0 => format!("no {kind}"),
            ..2.0 => format!("{} {kind} per minute", short(60.0 * per_second)),
            _ => format!("{per_second:.0} {kind} per second"),
        };
        let mut clauses = vec![format!(
            "{part} of the {} s recording ({} and {}) at {pace}",
            short(self.length.as_secs_f64()),
            rate(self.reads_per_second(), "reads"),
            rate(self.writes_per_second(), "writes")
        )];

        match self.left_out {
            Some(0) => {}
            Some(keys) => clauses.push(format!("without {keys} of its initial keys")),
            None => clauses.push("without its initial keys".to_owned()),
        }
        match self.server.memory().map(|memory| memory.large_bytes) {
            Some(0) => {}
            Some(bytes) => {
                let megabytes = number(bytes as f64 / 1e6);
                clauses.push(format!("and so without {megabytes} MB in large keys"));
            }
            None => clauses.push("whose size the file does not give".to_owned()),
        }
        if self.clients > self.connections {
            clauses.push(format!(
                "with {} clients on {} connections",
                self.clients, self.connections
            ));
        }

        let mut text = clauses.join(", ") + ".";
        if self.left_out.is_some() && self.totals.is_none() {
            text += TRUNCATED;
        }
        text.extend(self.server.blind_spots().flat_map(|spot| [" ", spot]));
        if self.has_unknown_scripts {
            text += " The file lacks the text of some scripts, so the times are too low: they leave out Lua's CPU time.";
        }
        if let Some(missing) = self.missing_traffic() {
            text += &format!(" The times are too low: {missing}.");
        }
        text
    }
}

//! One run from a seed: the processes that follow each other on one machine, and the checks between them.

use super::Kind;
use super::contents::{compare, contents, copy_files};
use super::life::{Ending, Life};
use super::node::{Disks, Node};
use super::workload::{Workload, pick};
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use std::collections::VecDeque;

/// The number of events that are kept for the message of a failed run.
const EVENTS_MAX: usize = 120;
/// The values of `tiered-policy`.
pub(super) const TIERED_POLICIES: [&str; 10] = [
    "auto",
    "random",
    "lru",
    "lrm",
    "lfu",
    "hyperbolic",
    "exact-lru",
    "sieve",
    "s3fifo",
    "wtinylfu",
];
/// The values of `maxmemory`, in kilobytes. Keys and buffers alone may fill the smallest.
pub(super) const MAXMEMORY_KB: [u64; 4] = [200, 260, 320, 400];

/// The state that outlives the processes of a run.
pub(super) struct Run {
    pub(super) kind: Kind,
    pub(super) rng: Rng,
    pub(super) workload: Workload,
    pub(super) disks: Disks,
    pub(super) now: Micros,
    /// The value of `appendfsync`; `None` if the server keeps no log.
    fsync: Option<&'static str>,
    events: VecDeque<String>,
}

impl Run {
    pub(super) fn new(kind: Kind, seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ ((kind as u64) << 32));
        let disks = Disks::tiered(seed);
        disks.files.set_job_steps(0..=rng.below(3));
        Self {
            kind,
            workload: Workload::new(rng.bits()),
            disks,
            now: Micros::from_secs(1),
            fsync: pick(
                &mut rng,
                &[Some("always"), Some("always"), Some("everysec"), None],
            ),
            events: VecDeque::new(),
            rng,
        }
    }

    /// Records an event for the message of a failed run.
    pub(super) fn note(&mut self, what: &str) {
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(format!("{:9} {what}", self.now.0));
    }

    /// The last events.
    pub(super) fn event_log(&mut self) -> String {
        self.events.make_contiguous().join("\n")
    }

    /// Runs a server that ends in a random way, and then one that gets the time to finish all its work.
    pub(super) fn run(&mut self) -> Result<(), String> {
        let twin = self.twin();
        let mut life = self.begin_life(twin);
        life.work(self)?;
        let ending = pick(
            &mut self.rng,
            &[Ending::Kill, Ending::PowerFailure, Ending::Shutdown],
        );
        let (mut old_twin, uncertain) = life.end(self, ending)?;
        let mut twin = self.twin();
        let is_promised = match ending {
            Ending::Kill => self.fsync.is_some(),
            Ending::PowerFailure => self.fsync == Some("always"),
            Ending::Shutdown => true,
        };
        if is_promised {
            old_twin.now = self.now;
            let both = (&contents(&mut twin), &contents(&mut old_twin));
            compare("after the restart", both, |key| !uncertain.includes(key))?;
        }
        let mut life = self.begin_life(twin);
        life.work(self)?;
        life.settle(self)
    }

    /// Starts a server without tiering on a copy of the files.
    fn twin(&self) -> Node {
        let disks = Disks::untiered(copy_files(&self.disks.files));
        let log = self.fsync.map_or("", |_| "appendonly yes\n");
        let mut twin = Node::start(&disks, log, 1, self.now);
        let conn = twin.connect();
        twin.ask(conn, "CONFIG SET appendonly no");
        // A change of role ends the wait of a restarted primary for its replicas, which never connect to the twin.
        twin.ask_all(conn, &["REPLICAOF 127.0.0.1 1", "REPLICAOF NO ONE"]);
        twin
    }

    fn begin_life(&mut self, twin: Node) -> Life {
        let rng = &mut self.rng;
        let lines = format!(
            "maxmemory {}kb\ntiered-policy {}\ntiered-min-value-size {}\nsnapshot-by {}\nrdb-key-save-delay {}\n\
             appendonly {}\nappendfsync {}\naof-use-rdb-preamble {}\nrepl-diskless-sync-delay 0\n\
             repl-backlog-size 16kb\n",
            pick(rng, &MAXMEMORY_KB),
            pick(rng, &TIERED_POLICIES),
            pick(rng, &[0, 64, 64, 200]),
            pick(rng, &["fork", "slices", "slices"]),
            pick(rng, &[0, 100, 400]),
            self.fsync.map_or("no", |_| "yes"),
            self.fsync.unwrap_or("no"),
            pick(rng, &["yes", "yes", "no"]),
        );
        self.note(&format!("start: {}", lines.replace('\n', ", ")));
        Life::begin(self, &lines, twin)
    }
}

//! One run from a seed: the processes that follow each other on one machine, and the checks between them.

use super::contents::{compare, contents, copy_files};
use super::life::{Ending, Life};
use super::node::{Disks, Node};
use super::replica::Replica;
use super::searcher::store_fixed_documents;
use super::workload::{Workload, pick};
use super::{Kind, Storage};
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_tests::Value;
use dovetail_tests::sim::{SimBlocks, SimDisk};
use std::collections::VecDeque;

/// The number of events that are kept for the message of a failed run.
const EVENTS_MAX: usize = 120;
/// The values of `tiered-policy`.
pub(super) const TIERED_POLICIES: [&str; 18] = [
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
    "arc",
    "lirs",
    "tinylfu",
    "clock",
    "2q",
    "slru",
    "gdsf",
    "lhd",
];
/// The values of `persistence-backend` for [`Storage::Checkpoints`], by their weights.
pub(super) const BACKENDS: [&str; 6] = [
    "checkpoint",
    "checkpoint",
    "checkpoint",
    "checkpoint",
    "hybrid",
    "aof",
];
/// The values of `maxmemory`, in kilobytes. Keys and buffers alone may fill the smallest.
const MAXMEMORY_KB: [u64; 4] = [200, 260, 320, 400];
/// The memory for the keys of the fixed documents, and for the clients that search them.
const DOCUMENTS_BYTES: u64 = 150 << 10;

/// The state that outlives the processes of a run.
pub(super) struct Run {
    pub(super) kind: Kind,
    pub(super) storage: Storage,
    pub(super) rng: Rng,
    pub(super) workload: Workload,
    pub(super) disks: Disks,
    pub(super) now: Micros,
    /// The memory that the server gets for its index and the keys of its documents.
    index_bytes: u64,
    /// The replica of a primary that has shut down, which follows the next one.
    pub(super) replica: Option<Replica>,
    /// The value of `appendfsync`; `None` if the server keeps no log.
    pub(super) fsync: Option<&'static str>,
    events: VecDeque<String>,
}

impl Run {
    pub(super) fn new(kind: Kind, storage: Storage, seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ ((kind as u64) << 32));
        let disks = Disks::tiered(seed);
        disks.files.set_job_steps(0..=rng.below(3));
        let without_log = (storage == Storage::Checkpoints).then_some("always");
        Self {
            kind,
            storage,
            workload: Workload::new(rng.bits(), kind == Kind::Indexed),
            replica: None,
            index_bytes: 0,
            disks,
            now: Micros::from_secs(1),
            fsync: pick(
                &mut rng,
                &[
                    Some("always"),
                    Some("always"),
                    Some("everysec"),
                    without_log,
                ],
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

    pub(super) fn has_index(&self) -> bool {
        self.kind == Kind::Indexed
    }

    /// Draws a value for `maxmemory`.
    pub(super) fn draw_maxmemory(&mut self) -> u64 {
        (pick(&mut self.rng, &MAXMEMORY_KB) << 10) + self.index_bytes
    }

    /// Runs servers that end in random ways, and then one that gets the time to finish all its work.
    pub(super) fn run(&mut self) -> Result<(), String> {
        if self.has_index() {
            self.index_bytes = DOCUMENTS_BYTES
                + store_fixed_documents(&self.disks.files, self.log_line(), self.now);
            self.now = self.now.plus(Micros::from_secs(1));
        }
        let mut twin = self.twin();
        for _ in 0..=u64::from(self.has_index()) {
            twin = self.live_and_end(twin)?;
        }
        let mut life = self.begin_life(twin)?;
        life.work(self)?;
        life.settle(self)
    }

    /// Runs a server that ends in a random way. Returns the twin for the next one.
    fn live_and_end(&mut self, twin: Node) -> Result<Node, String> {
        let mut life = self.begin_life(twin)?;
        life.work(self)?;
        let ending = pick(
            &mut self.rng,
            &[
                Ending::Kill,
                Ending::PowerFailure,
                Ending::Shutdown,
                Ending::Shutdown,
            ],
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
        Ok(twin)
    }

    /// The line of configuration with which a server loads the files of this run.
    fn log_line(&self) -> &'static str {
        self.fsync.map_or("", |_| "appendonly yes\n")
    }

    /// Starts a server without tiering on a copy of the files.
    fn twin(&self) -> Node {
        let (files, lines) = match self.storage {
            Storage::Copies => (copy_files(&self.disks.files), self.log_line()),
            Storage::Checkpoints => (self.snapshot_of_checkpoint(), ""),
        };
        let mut twin = Node::start(&Disks::untiered(files), lines, 1, self.now);
        let conn = twin.connect();
        twin.ask(conn, "CONFIG SET appendonly no");
        // A change of role ends the wait of a restarted primary for its replicas, which never connect to the twin.
        twin.ask_all(conn, &["REPLICAOF 127.0.0.1 1", "REPLICAOF NO ONE"]);
        twin
    }

    /// A disk with a snapshot of what a start finds in the AOF and the store.
    fn snapshot_of_checkpoint(&self) -> SimDisk {
        let copies = Disks {
            files: copy_files(&self.disks.files),
            cold: self.disks.cold.as_ref().map(SimBlocks::copy),
        };
        let mut node = Node::start(&copies, self.log_line(), 1, self.now);
        let conn = node.connect();
        assert_eq!(node.ask(conn, "SAVE"), Value::ok());
        node.kill();
        copies.files
    }

    fn begin_life(&mut self, twin: Node) -> Result<Life, String> {
        let maxmemory = self.draw_maxmemory();
        let rng = &mut self.rng;
        let mut lines = format!(
            "maxmemory {maxmemory}\ntiered-policy {}\ntiered-min-value-size {}\nsnapshot-method {}\nrdb-key-save-delay {}\n\
             appendonly {}\nappendfsync {}\naof-use-rdb-preamble {}\nrepl-diskless-sync-delay 0\n\
             repl-backlog-size 16kb\ntiered-page-size {}\n",
            pick(rng, &TIERED_POLICIES),
            pick(rng, &[0, 64, 64, 200]),
            pick(rng, &["fork", "slices", "slices"]),
            pick(rng, &[0, 100, 400]),
            self.fsync.map_or("no", |_| "yes"),
            self.fsync.unwrap_or("no"),
            pick(rng, &["yes", "yes", "no"]),
            // The memory for documents has no room for their directories.
            pick(rng, &[32, 32, 4096]).max(if self.kind == Kind::Indexed { 4096 } else { 0 }),
        );
        if self.storage == Storage::Checkpoints {
            lines += &format!("persistence-backend {}\n", pick(rng, &BACKENDS));
        }
        self.note(&format!("start: {}", lines.replace('\n', ", ")));
        if self.rng.below(3) == 0 {
            self.interrupt_start(&lines);
        }
        Life::begin(self, &lines, twin)
    }

    /// Starts a server, and ends it while it loads its files or builds its index, or soon after.
    fn interrupt_start(&mut self, lines: &str) {
        let mut node = Node::launch(&self.disks, lines, self.rng.bits(), self.now);
        if self.rng.below(2) == 0 {
            node.load(|_| Ok(())).expect("nothing is checked");
        }
        (0..self.rng.below(6)).for_each(|_| node.tick_at_once());
        let shutdown = pick(&mut self.rng, &[None, Some("NOSAVE NOW"), Some("SAVE NOW")]);
        self.note(&format!("the start is interrupted: {shutdown:?}"));
        node.stop(shutdown);
    }
}

//! All clients of a round, each with its model and its own thread.

use std::fmt::Display;
use std::sync::atomic::Ordering;
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};
use std::{panic, thread};

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_tests::{Address, Client, Server, Value};
use rand::RngExt as _;
use rand::rngs::SmallRng;

use super::documents::{Documents, Publisher};
use super::mixed::Mixed;
use super::node::{Node, Rewrite, TICK, connect, field_of, wait_for_progress};
use super::round::{MB, Round};
use super::worker::{ELEMENT_BYTES, ELEMENTS_IN_STRING, Model, Signals, Worker};
use super::{queues, tables};

/// How often the clients may repeat their small commands before every paged key must have a cold page.
const PAGING_ATTEMPTS: u32 = 10;

pub(super) struct Traffic {
    workers: Vec<Worker>,
    /// The average time between two requests of one client.
    pause: Duration,
    /// The server without tiering that executes the commands of the [`Mixed`] models.
    _reference: Server,
}

fn join(threads: Vec<ScopedJoinHandle<'_, Result<()>>>) -> Result<()> {
    let mut ended = threads.into_iter().map(ScopedJoinHandle::join);
    ended.try_for_each(|thread| thread.unwrap_or_else(|cause| panic::resume_unwind(cause)))
}

/// Pushes the values out of memory, with strings that are deleted afterwards.
fn push_out(node: &Node, maxmemory: u64) -> Result<()> {
    const FILLER_BYTES: u64 = 60_000;
    let fillers = 0..maxmemory / FILLER_BYTES + 2;

    let mut client = connect(&node.address())?;
    let mut run = |line: &str| -> Result<()> {
        let reply = client.say(line)?;
        ensure!(!reply.is_error(), "`{line}`: {reply}");
        Ok(())
    };

    // The default policy would protect the values from a scan like this one.
    run("CONFIG SET tiered-policy lru")?;
    for filler in fillers.clone() {
        run(&format!("SETRANGE {{filler}}{filler} {FILLER_BYTES} x"))?;
    }
    for filler in fillers {
        run(&format!("DEL {{filler}}{filler}"))?;
    }
    run("CONFIG SET tiered-policy auto")
}

/// Lets the clients saturate the first of the `nodes` for a while, in bursts. The last one may outlast this call.
///
/// A burst waits for replicas that are far behind, and for rewrites. Otherwise, the memory and the disk space that the servers
/// need would depend on the speed of the machine, and have no limit.
pub(super) fn saturate(
    round: &Round,
    nodes: &mut [Node],
    signals: &Signals,
    rng: &mut SmallRng,
) -> Result<()> {
    let end = Instant::now() + round.extent.span(rng);
    signals.start_burst(round.burst_bytes());

    while Instant::now() < end {
        let behind = nodes[0].offset()?.saturating_sub(round.burst_bytes());
        let mut are_ready = true;
        for node in &mut *nodes {
            node.check()?;
            are_ready &= node.offset()? >= behind && !node.is_rewriting()?;
        }

        if are_ready {
            signals.start_burst(round.burst_bytes());
        }
        thread::sleep(TICK / 10);
    }
    Ok(())
}

/// Lets the clients saturate a primary until its replication offset has grown by `bytes`.
pub(super) fn await_writes(primary: &Node, bytes: u64, signals: &Signals) -> Result<()> {
    let enough = primary.offset()? + bytes;
    wait_for_progress("more writes", || {
        let has_failed = signals.must_stop.load(Ordering::SeqCst);
        ensure!(!has_failed, "a client has failed");

        let missing = enough.saturating_sub(primary.offset()?);
        signals.start_burst(missing);
        Ok((missing > 0).then_some(missing))
    })
}

impl Traffic {
    /// Creates the models, and fills `node` with their data.
    pub(super) fn fill(round: &Round, node: &mut Node, rng: &mut SmallRng) -> Result<Self> {
        let reference = round.plain()?.start()?;
        let to_reference = || connect(&reference.address());
        let elements = u32::try_from(round.collection_bytes() / u64::from(ELEMENT_BYTES))?;
        let mixed = u32::try_from(round.mixed_bytes() / u64::from(ELEMENT_BYTES))?;
        let documents = round.document_bytes / 2;
        let mut models: Vec<Box<dyn Model>> = vec![
            Box::new(queues::List::new(elements)),
            Box::new(queues::Stream::new(elements)),
            Box::new(tables::Leaderboard::new(elements)),
            Box::new(tables::Hash::new(elements)),
            Box::new(tables::Strings::new(elements / ELEMENTS_IN_STRING)),
            Box::new(Mixed::medium_collections(to_reference()?, mixed)),
            Box::new(Mixed::bitmaps(to_reference()?, mixed)),
            Box::new(Mixed::large_collections(to_reference()?, mixed)),
            Box::new(Documents::new("{pages}", 0, documents)?),
            Box::new(Documents::new("{posts}", 1 << 31, documents)?),
        ];
        if round.has("pubsub") {
            models.push(Box::new(Publisher));
        }

        // In a long round, the bursts are most of the load, and the requests between them must not outgrow the backlog.
        let requests_per_second = if round.extent.is_timed() { 500 } else { 2000 };
        let pause = Duration::from_secs(models.len() as u64) / requests_per_second;
        let worker = |model| Worker::new(model, rng.random());
        let mut traffic = Self {
            workers: models.into_iter().map(worker).collect(),
            pause,
            _reference: reference,
        };

        traffic.on_all(node, Worker::fill)?;
        if round.has("tiering") {
            traffic.ensure_paging(node, round.maxmemory())?;
        } else {
            traffic.on_all(node, Worker::run_small_commands)?;
        }

        // Otherwise each start would replay the fill.
        node.rewrite(Rewrite::Fast)?;
        let seconds = round.extent.seconds_so_far();
        round.report(&format!(
            "filled with {}, at {seconds} s",
            traffic.size(round)
        ))?;
        Ok(traffic)
    }

    /// Describes the size of the dataset before compression.
    fn size(&self, round: &Round) -> String {
        let documents: u64 = self.workers.iter().map(Worker::document_bytes).sum();
        let others = round.data_bytes() - round.document_bytes;
        format!(
            "{} MB of documents and about {} MB of other values",
            documents / MB,
            others / MB
        )
    }

    /// Checks that the small writes of the clients really meet cold pages, and cause deltas.
    fn ensure_paging(&mut self, node: &mut Node, maxmemory: u64) -> Result<()> {
        let mut unpaged = Vec::from_iter(self.workers.iter().flat_map(Worker::paged_keys));
        push_out(node, maxmemory)?;

        let mut deltas = 0;
        for _ in 0..PAGING_ATTEMPTS {
            self.on_all(node, Worker::run_small_commands)?;
            push_out(node, maxmemory)?;

            for key in std::mem::take(&mut unpaged) {
                let tiers = node.run(&format!("MEMORY TIERS {key}"))?;
                if field_of(&tiers, "disk-pages").and_then(Value::integer) < Some(1) {
                    unpaged.push(key);
                }
            }
            deltas = node.info("tiered")?.number("tiered_total_deltas")?;
            if unpaged.is_empty() && deltas > 0 {
                return Ok(());
            }
        }
        bail!("{deltas} deltas, and no cold pages in {unpaged:?}")
    }

    fn clients(&self, address: &Address) -> Result<Vec<Client>> {
        self.workers.iter().map(|_| connect(address)).collect()
    }

    /// Runs `work` for all workers at the same time.
    pub(super) fn on_all(
        &mut self,
        node: &mut Node,
        work: fn(&mut Worker, &mut Client) -> Result<()>,
    ) -> Result<()> {
        let clients = self.clients(&node.address())?;
        thread::scope(|scope| {
            let start = |(worker, mut client)| scope.spawn(move || work(worker, &mut client));
            join(self.workers.iter_mut().zip(clients).map(start).collect())
        })
        .with_context(|| format!("on {}", node.name()))?;
        node.check()
    }

    /// Writes about `bytes` with each client that has documents, and nothing else.
    pub(super) fn write_documents(&mut self, node: &Node, bytes: u64) -> Result<()> {
        let mut client = connect(&node.address())?;
        let write = |worker: &mut Worker| worker.write_documents(&mut client, bytes);
        self.workers.iter_mut().try_for_each(write)
    }

    /// Runs the large commands of one worker after the other, because the limit on memory is for a single command.
    pub(super) fn run_large_commands(&mut self, node: &mut Node) -> Result<()> {
        let mut client = connect(&node.address())?;
        for worker in &mut self.workers {
            worker.run_large_commands(&mut client)?;
        }
        node.check()
    }

    /// Runs the clients until `fault` returns. It must announce the end of their server with [`Signals::expect_disconnect`].
    pub(super) fn during<T>(
        &mut self,
        address: &Address,
        fault: impl FnOnce(&Signals) -> Result<T>,
    ) -> Result<T> {
        let signals = &Signals::default();
        let pause = self.pause;
        let clients = self.clients(address)?;

        thread::scope(|scope| {
            let mut threads = Vec::new();
            for (worker, mut client) in self.workers.iter_mut().zip(clients) {
                threads.push(scope.spawn(move || {
                    let outcome = worker.run(&mut client, pause, signals);
                    signals
                        .must_stop
                        .fetch_or(outcome.is_err(), Ordering::SeqCst);
                    outcome
                }));
            }

            let injected = fault(signals);
            signals.must_stop.store(true, Ordering::SeqCst);
            join(threads).and(injected)
        })
    }

    /// Lets each client send a pipeline without waiting for the replies. Returns the open connections.
    pub(super) fn leave_in_flight(&mut self, node: &Node) -> Result<Vec<Client>> {
        let mut clients = self.clients(&node.address())?;
        for (worker, client) in self.workers.iter_mut().zip(&mut clients) {
            worker.send_pipeline(client)?;
        }
        Ok(clients)
    }

    /// Reports the work of the clients and the peaks of the servers. Fails if valid commands were refused for lack of memory.
    /// Any other refusal has already failed as a wrong reply.
    pub(super) fn report_end<'a>(
        &self,
        round: &Round,
        faults: &impl Display,
        nodes: impl IntoIterator<Item = &'a Node>,
    ) -> Result<()> {
        let replies: u64 = self.workers.iter().map(|worker| worker.replies).sum();
        let refusals: u64 = self.workers.iter().map(|worker| worker.refusals).sum();
        let summary = format!("{replies} replies, {refusals} OOM errors");
        let tolerated = if round.can_fill_memory() {
            replies / 20
        } else {
            0
        };
        ensure!(
            refusals <= tolerated,
            "valid commands were refused: {summary}"
        );

        for node in nodes {
            round.report(&node.peaks())?;
        }
        round.report(&format!(
            "{} agree after {summary}, {faults}",
            self.size(round)
        ))
    }
}

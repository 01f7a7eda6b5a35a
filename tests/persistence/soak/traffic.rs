//! All clients of a run, each with its model and its own thread.

use std::sync::atomic::Ordering;
use std::thread::ScopedJoinHandle;
use std::time::Duration;
use std::{panic, thread};

use anyhow::{Result, bail, ensure};
use dovetail_tests::{Address, Client, Server, Value};
use rand::Rng as _;
use rand::rngs::SmallRng;

use super::mixed::Mixed;
use super::node::{Node, connect, field_of};
use super::worker::{ELEMENT_BYTES, ELEMENTS_IN_STRING, Model, Signals, Worker};
use super::{Settings, queues, tables};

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

    // The default policy would protect the values from a scan like this one.
    node.run("CONFIG SET tiered-policy lru")?;
    for filler in fillers.clone() {
        node.run(&format!("SETRANGE {{filler}}{filler} {FILLER_BYTES} x"))?;
    }
    for filler in fillers {
        node.run(&format!("DEL {{filler}}{filler}"))?;
    }
    node.run("CONFIG SET tiered-policy auto").map(drop)
}

impl Traffic {
    /// Creates the models, and fills `node` with their data.
    pub(super) fn fill(settings: &Settings, node: &mut Node, rng: &mut SmallRng) -> Result<Self> {
        let reference = settings.plain.start()?;
        let to_reference = || connect(&reference.address());
        let elements = u32::try_from(settings.collection_bytes / u64::from(ELEMENT_BYTES))?;
        let mixed = u32::try_from(settings.mixed_bytes / u64::from(ELEMENT_BYTES))?;
        let models: [Box<dyn Model>; 8] = [
            Box::new(queues::List::new(elements)),
            Box::new(queues::Stream::new(elements)),
            Box::new(tables::Leaderboard::new(elements)),
            Box::new(tables::Hash::new(elements)),
            Box::new(tables::Strings::new(elements / ELEMENTS_IN_STRING)),
            Box::new(Mixed::medium_collections(to_reference()?, mixed)),
            Box::new(Mixed::bitmaps(to_reference()?, mixed)),
            Box::new(Mixed::large_collections(to_reference()?, mixed)),
        ];

        let one_each = Duration::from_secs(models.len() as u64);
        let pause = one_each.checked_div(settings.rate);
        let mut traffic = Self {
            workers: models.map(|model| Worker::new(model, rng.random())).into(),
            pause: pause.unwrap_or_default(),
            _reference: reference,
        };
        traffic.on_all(node, Worker::fill)?;
        traffic.ensure_paging(node, settings.maxmemory)?;

        // Otherwise each start would replay the fill.
        node.rewrite()?;
        Ok(traffic)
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
            deltas = node.counter("tiered", "tiered_total_deltas")?;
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
        })?;
        node.check()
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
    pub(super) fn during(
        &mut self,
        address: &Address,
        fault: impl FnOnce(&Signals) -> Result<()>,
    ) -> Result<()> {
        let signals = &Signals::default();
        let pause = self.pause;
        let clients = self.clients(address)?;

        thread::scope(|scope| {
            let mut threads = Vec::new();
            for (worker, mut client) in self.workers.iter_mut().zip(clients) {
                threads.push(scope.spawn(move || worker.run(&mut client, pause, signals)));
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

    /// Describes the work of the clients so far. Fails if the server has refused more than a few of their commands.
    pub(super) fn summary(&self) -> Result<String> {
        let replies: u64 = self.workers.iter().map(|worker| worker.replies).sum();
        let refusals: u64 = self.workers.iter().map(|worker| worker.refusals).sum();
        let summary = format!("{replies} replies, {refusals} OOM errors");
        ensure!(refusals <= replies / 20, "{summary}");
        Ok(summary)
    }
}

//! What all clients of a run share: the source of their operations, and the history of these.

use dovetail_base::Micros;
use dovetail_history::{Generator, History, Operation, Outcome, Verdict, Workload};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The real time that the checker gets for each group of keys.
const SEARCH: Duration = Duration::from_secs(120);

/// An operation that a client has sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    id: usize,
    server: SocketAddr,
}

/// Hands out operations and records their outcomes.
#[derive(Debug)]
pub(super) struct Recorder {
    /// The servers that clients try.
    pub(super) servers: Vec<SocketAddr>,
    generator: Generator,
    history: History,
    /// When the last write began that each server has acknowledged.
    last_writes: BTreeMap<SocketAddr, Micros>,
    /// At the end of a run: the reads that have no answer yet.
    final_reads: Option<Vec<Operation>>,
    turn: usize,
}

impl Recorder {
    pub(super) fn new(seed: u64, workloads: &[Workload]) -> Self {
        Self {
            servers: Vec::new(),
            generator: Generator::new(seed, workloads),
            history: History::default(),
            last_writes: BTreeMap::new(),
            final_reads: None,
            turn: 0,
        }
    }

    /// The next operation of a client, unless the run is over.
    pub(super) fn next(&mut self, client: u32, only_reads: bool) -> Option<Operation> {
        match &self.final_reads {
            Some(reads) => {
                self.turn += 1;
                Some(reads[self.turn.checked_rem(reads.len())?].clone())
            }
            None if only_reads => Some(self.generator.next_read()),
            None => Some(self.generator.next(client)),
        }
    }

    pub(super) fn invoke(
        &mut self,
        client: u32,
        server: SocketAddr,
        operation: &Operation,
        now: Micros,
    ) -> Attempt {
        // Explanations name a server by the last byte of its address.
        let number = match server.ip() {
            IpAddr::V4(ip) => ip.octets()[3].into(),
            IpAddr::V6(_) => 0,
        };
        let id = self
            .history
            .invoke(client, number, operation.clone(), now.0);
        Attempt { id, server }
    }

    pub(super) fn complete(&mut self, attempt: Attempt, outcome: Outcome, now: Micros) {
        self.history.complete(attempt.id, outcome, now.0);
        let record = &self.history.records()[attempt.id];
        self.generator
            .observe(record.client, &record.operation, &record.outcome);
        if !matches!(record.outcome, Outcome::Ok(_)) {
            return;
        }
        if !record.has_only_read() {
            let began = Micros(record.invoked);
            self.last_writes.insert(attempt.server, began);
        }
        if let Some(reads) = &mut self.final_reads {
            reads.retain(|read| *read != record.operation);
        }
    }

    /// When the last write began that this server has acknowledged.
    pub(super) fn last_write(&self, server: SocketAddr) -> Option<Micros> {
        self.last_writes.get(&server).copied()
    }

    /// From now on, clients only read each group of keys once more.
    pub(super) fn begin_final_reads(&mut self) {
        self.final_reads = Some(self.generator.final_reads());
    }

    pub(super) fn has_read_all(&self) -> bool {
        self.final_reads.as_ref().is_some_and(Vec::is_empty)
    }

    /// The number of operations that have run.
    pub(super) fn answered(&self) -> usize {
        let records = self.history.records().iter();
        records
            .filter(|record| matches!(record.outcome, Outcome::Ok(_)))
            .count()
    }

    pub(super) fn check(&self) -> Verdict {
        self.history.check(SEARCH)
    }
}

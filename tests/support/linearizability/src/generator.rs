//! Random operations from a seed, on groups of keys that are replaced before the search becomes too hard.
//!
//! Each write of unknown outcome can double the work of the checker. So a group takes only a few of them. Later it is
//! still read, because a write is lost only in the next failover.

use std::collections::BTreeMap;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::operation::{Action, KEYS, Operation, Outcome, Reply, Step};

/// A group is replaced after this many operations that have run, or this many writes of unknown outcome.
const OPERATIONS_MAX: u32 = 60;
const UNKNOWN_MAX: u32 = 3;

/// The share of operations that read a replaced group, and how many of the latest groups they choose from.
const OLD_READS: f64 = 0.1;
const OLD_GROUPS: usize = 16;

/// What clients do with a group of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// `GET`, `SET`, `DEL`, `APPEND` and compare-and-set on one key.
    Register,
    /// The same on two keys, mostly in `MULTI`.
    Transaction,
    /// `INCR` and `GET`.
    Counter,
    /// `SET NX`, and a release that checks the owner.
    Lock,
    /// `SET PX`, `APPEND` and `GET`.
    Expiry,
}

impl Workload {
    /// All workloads.
    pub const ALL: [Self; 5] = [
        Self::Register,
        Self::Transaction,
        Self::Counter,
        Self::Lock,
        Self::Expiry,
    ];

    /// Its name as a parameter.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Transaction => "transaction",
            Self::Counter => "counter",
            Self::Lock => "lock",
            Self::Expiry => "expiry",
        }
    }
}

#[derive(Debug)]
struct Group {
    id: u32,
    workload: Workload,
    operations: u32,
    unknown: u32,
    /// The latest known value of each key, which a compare-and-set expects.
    values: [String; KEYS],
}

impl Group {
    fn new(id: u32, workload: Workload) -> Self {
        Self {
            id,
            workload,
            operations: 0,
            unknown: 0,
            values: Default::default(),
        }
    }
}

/// The source of operations for all clients of a history.
#[derive(Debug)]
pub struct Generator {
    random: SmallRng,
    active: Vec<Group>,
    /// The replaced groups in which an operation has run.
    old: Vec<u32>,
    groups: u32,
    values: u64,
    /// The release of the lock that a client holds, or may hold.
    releases: BTreeMap<u32, Operation>,
}

impl Generator {
    /// One group for each of `workloads` is in use at a time. Repeat a workload to cover more hash slots.
    ///
    /// # Panics
    /// If there is no workload.
    #[must_use]
    pub fn new(seed: u64, workloads: &[Workload]) -> Self {
        assert!(!workloads.is_empty(), "no workload");
        let groups = (0..).zip(workloads);
        let active: Vec<_> = groups.map(|(id, &kind)| Group::new(id, kind)).collect();
        Self {
            random: SmallRng::seed_from_u64(seed),
            groups: active.last().map_or(0, |group| group.id + 1),
            active,
            old: Vec::new(),
            values: 0,
            releases: BTreeMap::new(),
        }
    }

    /// The next operation of a client. Send it once at most: its values must stay unique, unless it was not run.
    pub fn next(&mut self, client: u32) -> Operation {
        let holds_lock = self.releases.contains_key(&client);
        if holds_lock && self.random.random_bool(0.3) {
            return self.releases[&client].clone();
        }
        if self.random.random_bool(OLD_READS) && !self.old.is_empty() {
            let first = self.old.len().saturating_sub(OLD_GROUPS);
            return Operation::read_all(self.old[self.random.random_range(first..self.old.len())]);
        }
        let index = self.random.random_range(0..self.active.len());
        let (group, workload) = (self.active[index].id, self.active[index].workload);
        let action = match (workload, self.random.random_range(0..10)) {
            (Workload::Register, _) => self.register_action(index, 0),
            (Workload::Transaction, _) => return self.transaction(index),
            (Workload::Counter, 0..5) => Action::Incr,
            (Workload::Lock, 0..8) if !holds_lock => Action::Acquire(self.value()),
            (Workload::Expiry, 0..2) => {
                Action::SetExpiring(self.value(), 1 << self.random.random_range(0..10))
            }
            (Workload::Expiry, 2) => Action::Append(self.value()),
            _ => Action::Get,
        };
        Operation::single(group, 0, action)
    }

    /// The next operation of a client that only reads. Such a client does not notice that its primary takes no writes.
    pub fn next_read(&mut self) -> Operation {
        let group = &self.active[self.random.random_range(0..self.active.len())];
        match group.workload {
            Workload::Transaction => Operation::read_all(group.id),
            _ => Operation::single(group.id, 0, Action::Get),
        }
    }

    /// Reads of all groups in which an operation has run. Run them after the last fault: they find lost writes.
    #[must_use]
    pub fn final_reads(&self) -> Vec<Operation> {
        let active = self.active.iter().map(|group| group.id);
        let groups = self.old.iter().copied().chain(active);
        groups.map(Operation::read_all).collect()
    }

    /// Tells the generator how an operation has ended.
    pub fn observe(&mut self, client: u32, operation: &Operation, outcome: &Outcome) {
        self.observe_lock(client, operation, outcome);
        let mut active = self.active.iter_mut();
        let Some(group) = active.find(|group| group.id == operation.group) else {
            return;
        };
        match outcome {
            Outcome::Ok(replies) => {
                group.operations += 1;
                for (step, reply) in operation.steps.iter().zip(replies) {
                    if let (Action::Set(value), _) | (Action::Get, Reply::Text(value)) =
                        (&step.action, reply)
                    {
                        group.values[step.key].clone_from(value);
                    }
                }
            }
            Outcome::Unknown if !operation.is_read() => group.unknown += 1,
            Outcome::Unknown | Outcome::NotRun => {}
        }
        if group.operations >= OPERATIONS_MAX || group.unknown >= UNKNOWN_MAX {
            if group.operations > 0 {
                self.old.push(group.id);
            }
            *group = Group::new(self.groups, group.workload);
            self.groups += 1;
        }
    }

    fn observe_lock(&mut self, client: u32, operation: &Operation, outcome: &Outcome) {
        let is_active = self.active.iter().any(|group| group.id == operation.group);
        match (&operation.steps[0].action, outcome) {
            (_, Outcome::NotRun) => {}
            (Action::Acquire(_), Outcome::Ok(replies)) if replies == &[Reply::Nil] => {}
            (Action::Acquire(owner), _) => {
                let release = Operation::single(operation.group, 0, Action::Release(owner.clone()));
                self.releases.insert(client, release);
            }
            // The client tries again, but adds no more unknown writes to a group that was replaced.
            (Action::Release(_), Outcome::Unknown) if is_active => {}
            (Action::Release(_), _) => drop(self.releases.remove(&client)),
            _ => {}
        }
    }

    fn transaction(&mut self, index: usize) -> Operation {
        let group = self.active[index].id;
        let step = |_| {
            let key = self.random.random_range(0..KEYS);
            let action = self.register_action(index, key);
            Step { key, action }
        };
        let mut steps: Vec<_> = (0..3).map(step).collect();
        match self.random.random_range(0..4) {
            0 => Operation::read_all(group),
            length => {
                steps.truncate(length);
                Operation { group, steps }
            }
        }
    }

    fn register_action(&mut self, index: usize, key: usize) -> Action {
        match self.random.random_range(0..20) {
            0..4 => Action::Set(self.value()),
            4..7 => Action::Append(self.value()),
            7..10 => Action::CompareAndSet(self.active[index].values[key].clone(), self.value()),
            10 => Action::Del,
            _ => Action::Get,
        }
    }

    fn value(&mut self) -> String {
        self.values += 1;
        format!("v{};", self.values)
    }
}

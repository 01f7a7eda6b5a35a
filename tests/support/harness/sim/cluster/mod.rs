//! A simulated cluster for Dovetail's own tests: the machines of `dovetail-simulator`, with programs that assert their
//! invariants and report to histories.

mod bus;
mod client;
mod promises;
mod sentinel;
mod server;
mod slot_history;
#[cfg(test)]
mod tests;

pub use bus::BusProgram;
pub use client::{ClientProgram, Discovery, Request, Workload};
pub use dovetail_simulator::parts::{CrashKind, NodeId, Program, StartInfo};
pub use promises::SentinelHistory;
pub use sentinel::{CrashAtSave, SentinelProgram};
pub use server::{ServerProgram, read_config};
pub use slot_history::SlotHistory;

use crate::setup::{by_depth, is_long};
use crate::value::request;
use crate::{Info, Value};
use dovetail_base::Micros;
use dovetail_simulator::parts::{Checks, Machines, SimPeer};
use std::ops::{Deref, DerefMut};

/// How long the test waits for a reply.
const ANSWER_US_MAX: u64 = 5_000_000;
/// All data of a program are checked after one of this many iterations, and when it ends. Everything else is checked
/// after each iteration. A long run checks all data after each iteration, too.
const ITERATIONS_PER_DATA_CHECK: u64 = 16;
/// A quick run makes the checks of only one of this many iterations, because they take a third of the time.
const QUICK_ITERATIONS_PER_CHECK: u64 = 31;

/// [`Machines`] that check themselves as often as the depth of the tests says, and that a test can send commands to.
#[derive(Debug)]
pub struct Cluster(Machines);

impl Deref for Cluster {
    type Target = Machines;

    fn deref(&self) -> &Machines {
        &self.0
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Machines {
        &mut self.0
    }
}

impl Cluster {
    /// A cluster without machines.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let checks = Checks {
            iterations_per_check: by_depth(QUICK_ITERATIONS_PER_CHECK, 1),
            checks_per_data_check: if is_long() {
                1
            } else {
                ITERATIONS_PER_DATA_CHECK
            },
        };
        Self(Machines::new(seed, Some(checks)))
    }

    /// Lets time pass until `holds` returns true; checks it every `pace`. Returns false after `limit`.
    pub fn run_until(
        &mut self,
        limit: Micros,
        pace: Micros,
        holds: &mut dyn FnMut(&mut Self) -> bool,
    ) -> bool {
        let until = self.now().plus(limit);
        while self.now() < until {
            if holds(self) {
                return true;
            }
            self.run_for(pace);
        }
        holds(self)
    }

    /// Sends a command to a machine's program and waits for the reply, while time passes. Returns `None` if
    /// there is no reply.
    pub fn ask<A: AsRef<[u8]>>(&mut self, node: NodeId, words: &[A]) -> Option<Value> {
        self.ask_all(node, &[words])?.pop()
    }

    /// Asks for some sections of `INFO`, separated by spaces. Returns `None` if there is no reply.
    pub fn info(&mut self, node: NodeId, sections: &str) -> Option<Info> {
        let words: Vec<&str> = ["INFO"].into_iter().chain(sections.split(' ')).collect();
        Some(Info::new(self.ask(node, &words)?.text()))
    }

    /// Whether a machine answers, and has a field with this value in some sections of `INFO`.
    pub fn shows(&mut self, node: NodeId, sections: &str, name: &str, value: &str) -> bool {
        self.info(node, sections)
            .is_some_and(|info| info.get(name) == Some(value))
    }

    /// A field in some sections of `INFO`.
    ///
    /// # Panics
    /// When there is no reply, or no such field.
    pub fn field(&mut self, node: NodeId, sections: &str, name: &str) -> String {
        let info = self.info(node, sections).expect("the machine answers");
        info.text(name).expect("the field exists").to_owned()
    }

    /// Sends a command and does not wait. The connection closes when the peer is dropped.
    pub fn post<A: AsRef<[u8]>>(&mut self, node: NodeId, words: &[A]) -> Option<SimPeer> {
        let mut peer = self.connect(node)?;
        peer.write(&request(words));
        Some(peer)
    }

    /// Sends several commands over one connection and waits for all replies.
    ///
    /// # Panics
    /// When the commands do not fit into the connection at once.
    pub fn ask_all<A: AsRef<[u8]>, Q: AsRef<[A]>>(
        &mut self,
        node: NodeId,
        questions: &[Q],
    ) -> Option<Vec<Value>> {
        let mut peer = self.connect(node)?;
        let asked: Vec<u8> = questions
            .iter()
            .flat_map(|words| request(words.as_ref()))
            .collect();
        assert_eq!(peer.write(&asked), asked.len(), "the commands fit");
        let until = self.now().plus(Micros(ANSWER_US_MAX));
        let mut received = Vec::new();
        let mut answers = Vec::new();
        while self.now() < until {
            self.step(until);
            if peer.read(&mut received)? == 0 {
                continue;
            }
            while let Some((value, length)) = Value::decode(&received).ok()? {
                received.drain(..length);
                answers.push(value);
            }
            if answers.len() == questions.len() {
                return Some(answers);
            }
        }
        None
    }
}

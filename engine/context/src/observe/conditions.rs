//! The list of problems that an operator should look at, and the counters that some checks need.
//!
//! `command::conditions` checks once a second which conditions hold. Code that shows the list only reads it.

use dovetail_base::Micros;
use std::collections::VecDeque;

/// A problem that exists now and that an operator should look at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// Its name, which never changes, because alerts use it.
    pub name: &'static str,
    /// The message for operators: the problem and the numbers that show it.
    pub text: String,
}

/// The problems that exist now and that an operator should look at, the most severe first.
#[derive(Debug, Default)]
pub struct Conditions {
    pub(crate) present: Vec<Condition>,
    pub(crate) next_look: Micros,
    /// The counters at each check of the last minute.
    pub(crate) history: VecDeque<Counters>,
}

/// A sample of the server's counters. The checks compare two samples to find what happened in the last minute.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counters {
    pub(crate) at: Micros,
    pub(crate) out_of_memory: u64,
    pub(crate) rejected_connections: u64,
    pub(crate) ack_timeouts: u64,
    pub(crate) ended_clients: u64,
    pub(crate) delayed_writes: u64,
    pub(crate) busy_us: u64,
    pub(crate) cold_read_errors: u64,
    pub(crate) cold_write_failures: u64,
    /// The waits of clients for the store for cold values: how many have begun, how many still run, and their time.
    pub(crate) cold_waits: u64,
    pub(crate) cold_waits_running: u64,
    pub(crate) cold_wait_us: u64,
    pub(crate) blocking_read_us: u64,
    pub(crate) without_core: Micros,
}

impl Conditions {
    /// The problems that exist now, the most severe first.
    #[must_use]
    pub fn present(&self) -> &[Condition] {
        &self.present
    }

    /// Whether it is time to check the conditions again.
    #[must_use]
    pub fn is_due(&self, now: Micros) -> bool {
        now >= self.next_look
    }
}

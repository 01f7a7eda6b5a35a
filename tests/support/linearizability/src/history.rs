//! The record of all operations, in the order in which clients begin and end them.

use std::fmt;

use crate::operation::{Operation, Outcome, Reply};

/// An operation with its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The client that has sent it.
    pub client: u32,
    /// The server that it was sent to, such as a port. Only explanations use it.
    pub server: u32,
    /// The operation.
    pub operation: Operation,
    /// Unknown until it is complete.
    pub outcome: Outcome,
    /// When it began, in microseconds.
    pub invoked: u64,
    /// When it ended, if it has.
    pub completed: Option<u64>,
    /// The places of its beginning and its end among all events. The check uses these, so it depends on no clock.
    pub(crate) events: (i64, i64),
}

impl Record {
    /// The replies, if it has run.
    pub(crate) fn replies(&self) -> Option<&[Reply]> {
        match &self.outcome {
            Outcome::Ok(replies) => Some(replies),
            Outcome::NotRun | Outcome::Unknown => None,
        }
    }

    /// Whether its replies say that it has changed nothing.
    #[must_use]
    pub fn has_only_read(&self) -> bool {
        self.replies().is_some_and(|replies| {
            let mut steps = self.operation.steps.iter().zip(replies);
            steps.all(|(step, reply)| step.action.has_only_read(reply))
        })
    }

    /// Whether its replies say that it has changed a key.
    #[must_use]
    pub fn has_written(&self) -> bool {
        self.replies().is_some() && !self.has_only_read()
    }

    /// The unique values that it may have written.
    pub(crate) fn written(&self) -> impl Iterator<Item = &str> {
        let steps = self.operation.steps.iter();
        steps.filter_map(|step| step.action.written())
    }

    /// The unique values in its replies.
    pub(crate) fn seen(&self) -> impl Iterator<Item = &str> {
        let replies = self.replies().unwrap_or_default().iter();
        replies.flat_map(|reply| match reply {
            Reply::Text(text) => text.split_inclusive(';'),
            _ => "".split_inclusive(';'),
        })
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |micros: u64| format!("{}.{:06}", micros / 1_000_000, micros % 1_000_000);
        write!(
            f,
            "{} to {} s, client {} at server {}: {} -> {}",
            seconds(self.invoked),
            self.completed.map_or("?".to_owned(), seconds),
            self.client,
            self.server,
            self.operation,
            self.outcome
        )
    }
}

/// What all clients have seen. All keys are missing at its beginning.
#[derive(Clone, Debug, Default)]
pub struct History {
    records: Vec<Record>,
    events: i64,
}

impl History {
    /// Call this before the first byte is sent. Returns the id for `complete`.
    pub fn invoke(&mut self, client: u32, server: u32, operation: Operation, micros: u64) -> usize {
        self.events += 1;
        self.records.push(Record {
            client,
            server,
            operation,
            outcome: Outcome::Unknown,
            invoked: micros,
            completed: None,
            events: (self.events, i64::MAX),
        });
        self.records.len() - 1
    }

    /// Call this after the last reply has arrived, or when the client gives up.
    pub fn complete(&mut self, id: usize, outcome: Outcome, micros: u64) {
        self.events += 1;
        let record = &mut self.records[id];
        record.outcome = outcome;
        record.completed = Some(micros);
        record.events.1 = self.events;
    }

    /// All operations, in the order of their beginnings.
    #[must_use]
    pub fn records(&self) -> &[Record] {
        &self.records
    }
}

//! The requests on their way to a session, and the batches that the topic has not stored yet.
//!
//! In a linearizable shard, each request waits for a round of acknowledgements, as the reply to a read does. That proves two
//! things. The data in a batch can no longer be lost. And no successor had been elected when the batch was made, so any successor
//! claims its slots later than this session did, and fences it.

use crate::replication::Replication;
use crate::server_state::ServerState;
use dovetail_seam::cdc::{Batch, Request, Session};
use std::collections::VecDeque;

/// A batch that the topic has not stored yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unstored {
    pub(super) records: usize,
    pub(super) bytes: usize,
    memory: usize,
    /// The time of its oldest change, in unix milliseconds.
    since_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// Each request with the offset that a majority must confirm first.
    unconfirmed: VecDeque<(u64, Request)>,
    unstored: VecDeque<Unstored>,
    memory: usize,
}

impl Outbox {
    pub(super) fn push(&mut self, server: &mut ServerState, request: Request) {
        let offset = if server.replication.is_linearizable() {
            server.replication.confirm(&server.propagation)
        } else {
            0
        };
        self.unconfirmed.push_back((offset, request));
    }

    /// Queues a batch whose oldest change happened at `since_ms`.
    pub(super) fn push_batch(&mut self, server: &mut ServerState, batch: Batch, since_ms: u64) {
        self.memory += batch.memory();
        self.unstored.push_back(Unstored {
            records: batch.len(),
            bytes: batch.bytes(),
            memory: batch.memory(),
            since_ms,
        });
        self.push(server, Request::Write(batch));
    }

    /// Passes the confirmed requests to the session.
    pub(super) fn release(&mut self, replication: &Replication, session: &mut dyn Session) {
        let is_confirmed =
            |offset| !replication.is_linearizable() || replication.has_confirmed(offset);
        while let Some((_, request)) = self
            .unconfirmed
            .pop_front_if(|(offset, _)| is_confirmed(*offset))
        {
            session.request(request);
        }
    }

    /// Forgets the oldest batch, because the topic has stored it.
    pub(super) fn on_written(&mut self) -> Option<Unstored> {
        let stored = self.unstored.pop_front()?;
        self.memory -= stored.memory;
        Some(stored)
    }

    /// The time of the oldest change in a batch that is not stored yet, in unix milliseconds.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        self.unstored.front().map(|batch| batch.since_ms)
    }

    /// The bytes of memory of those batches.
    pub(super) const fn memory(&self) -> usize {
        self.memory
    }
}

/// Whether this primary can publish at all. In a linearizable shard it must have won an election, but it need not have its majority
/// right now: its requests then wait.
pub(super) fn leads(replication: &Replication) -> bool {
    !replication.is_linearizable() || replication.has_confirmed(0)
}

//! A closed loop in which each connection sends a given number of batches, so that every server gets the same requests.

use std::time::Instant;

use anyhow::{Result, bail, ensure};

use super::connections::{Arrival, Connections, LONG_WAIT, ensure_answers};
use super::endpoint::Endpoint;
use super::generator::Outcome;
use crate::measure::thread_cpu_ns;

/// Connections whose requests the caller writes.
#[derive(Debug)]
pub(crate) struct CountedLoad {
    connections: Connections,
    count: usize,
}

impl CountedLoad {
    /// Opens the connections, and waits until the server has answered a PING on each.
    pub(crate) fn connect(endpoint: impl Into<Endpoint>, count: usize) -> Result<Self> {
        let connections = Connections::open(endpoint, count)?;
        let mut load = Self { connections, count };
        let outcome = load.run_batches(vec![1; count], |_, out| {
            out.extend_from_slice(b"*1\r\n$4\r\nPING\r\n");
            1
        })?;
        outcome.counts.ensure_accepted()?;
        Ok(load)
    }

    /// Sends `batches[index]` batches on each connection, each when the one before is answered. `write` appends a batch
    /// for a connection, and returns the number of its requests.
    pub(crate) fn run_batches(
        &mut self,
        batches: Vec<u64>,
        write: impl FnMut(usize, &mut Vec<u8>) -> u64,
    ) -> Result<Outcome> {
        self.run_batches_with(batches, write, |_, _| {})
    }

    /// Like [`Self::run_batches`]. `read` gets the index of a connection and the bytes that have arrived on it.
    pub(crate) fn run_batches_with(
        &mut self,
        mut batches: Vec<u64>,
        mut write: impl FnMut(usize, &mut Vec<u8>) -> u64,
        mut read: impl FnMut(usize, &[u8]),
    ) -> Result<Outcome> {
        let mut outcome = Outcome::default();
        let cpu_before = thread_cpu_ns();
        let begin = Instant::now();
        let mut last_reply = begin;

        // For each connection: the number of outstanding replies, and when its batch was sent.
        let mut pending = vec![(0, begin); self.count];
        let mut ready = Vec::from_iter(0..self.count);
        let mut waiting = 0_usize;

        loop {
            for index in ready.drain(..) {
                if batches[index] > 0 {
                    batches[index] -= 1;
                    let requests = write(index, self.connections.output_of(index));
                    pending[index] = (requests, Instant::now());
                    self.connections.send_output(index);
                    waiting += 1;
                }
            }
            if waiting == 0 {
                break;
            }

            self.connections.await_events(LONG_WAIT)?;
            while let Some(arrival) = self
                .connections
                .arrival_with(&mut outcome.counts, &mut read)?
            {
                let (index, replies) = match arrival {
                    Arrival::Replies(_, 0) => continue,
                    Arrival::Replies(index, replies) => (index, replies),
                    Arrival::End(index) => bail!("the server closed connection {index}"),
                };
                let (missing, sent) = &mut pending[index];
                ensure!(
                    replies <= *missing,
                    "the server sent more replies than there were requests"
                );

                *missing -= replies;
                last_reply = Instant::now();
                outcome.requests += replies;
                outcome.latencies.record(last_reply - *sent, replies);
                if *missing == 0 {
                    ready.push(index);
                    waiting -= 1;
                }
            }
            ensure_answers(last_reply)?;
        }

        outcome.elapsed = last_reply - begin;
        outcome.generator_cpu_ns = thread_cpu_ns().saturating_sub(cpu_before);
        Ok(outcome)
    }
}

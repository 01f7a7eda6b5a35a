//! The load generator: one thread with many connections, each of which sends the next batch when
//! the previous one is answered.
//!
//! Replies are counted as they arrive. All connections that are ready send their next batches
//! together at the end of an iteration. Nothing is allocated per request.
//! The load is a closed loop: it measures cost and capacity. Its latencies are those of clients
//! that wait for the server, not those of clients that send at a fixed rate.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use dovetail_testkit::value::write_request;

use super::connections::{Arrival, Connections, LONG_WAIT, ensure_answers};
use super::endpoint::Endpoint;
use super::replies::ReplyCounts;
use super::request::Requests;
use crate::measure::{Latencies, thread_cpu_ns};

/// How long a load runs before the measurement starts.
pub(crate) const WARM_UP: Duration = Duration::from_millis(150);

/// The condition on which a run stops sending. The replies to requests that were already sent are still read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    /// After this time.
    Time(Duration),
    /// After this many requests, or deliveries if there are subscribers.
    Requests(u64),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Outcome {
    /// Requests answered, or messages delivered.
    pub(crate) requests: u64,
    /// The time from the first send to the last reply.
    pub(crate) elapsed: Duration,
    /// Counts of all replies, including errors.
    pub(crate) counts: ReplyCounts,
    /// For each request, the time from sending its batch to the arrival of its reply.
    pub(crate) latencies: Latencies,
    /// CPU time of the generator, in nanoseconds.
    pub(crate) generator_cpu_ns: u64,
}

impl Outcome {
    pub(crate) fn per_second(&self) -> f64 {
        self.requests as f64 / self.elapsed.as_secs_f64()
    }
}

#[derive(Debug)]
pub(crate) struct Generator {
    connections: Connections,
    requests: Requests,
    /// For each connection: the number of outstanding replies, and when its batch was sent.
    pending: Vec<(u64, Instant)>,
    /// True in a pub/sub load: the first connection publishes, and all others receive its messages.
    has_subscribers: bool,
    /// The connections that have received all replies to their batch, and can send the next one.
    ready: Vec<usize>,
    last_reply: Instant,
}

impl Generator {
    pub(crate) fn connect(
        addr: impl Into<Endpoint>,
        connections: usize,
        requests: Requests,
    ) -> Result<Self> {
        Ok(Self {
            connections: Connections::open(addr, connections)?,
            requests,
            pending: vec![(0, Instant::now()); connections],
            has_subscribers: false,
            ready: Vec::with_capacity(connections),
            last_reply: Instant::now(),
        })
    }

    /// Subscribes all connections but the first to `channel`. The first publishes, and sends its next batch when all
    /// subscribers have every message. The run then counts deliveries, not requests.
    pub(crate) fn subscribe(&mut self, channel: &str) -> Result<()> {
        for index in 1..self.pending.len() {
            write_request(&["SUBSCRIBE", channel], self.connections.output_of(index));
            self.connections.send_output(index);
            self.pending[index].0 = 1;
        }
        let mut outcome = Outcome::default();
        while self.ready.len() + 1 < self.pending.len() {
            self.receive_replies(&mut outcome)?;
        }
        self.has_subscribers = true;
        outcome.counts.ensure_accepted()
    }

    /// Runs the load until `limit`. Fails if the server closes a connection or stops answering.
    pub(crate) fn run_until(&mut self, limit: Limit) -> Result<Outcome> {
        let mut outcome = Outcome::default();
        let own_before = thread_cpu_ns();
        let begin = Instant::now();
        self.last_reply = begin;
        let mut issued = 0;
        let mut waiting = 0;
        self.ready.clear();
        self.ready.extend(0..self.pending.len());
        loop {
            let is_over = match limit {
                Limit::Time(span) => begin.elapsed() >= span,
                Limit::Requests(most) => issued >= most,
            };
            if !is_over && !self.has_subscribers {
                waiting += self.ready.len();
                for at in 0..self.ready.len() {
                    issued += self.send_batch(self.ready[at]);
                }
            } else if !is_over && waiting == 0 {
                waiting = self.pending.len();
                issued += self.send_batch(0) * (waiting as u64 - 1);
                let published = self.pending[0];
                self.pending.fill(published);
            }
            self.ready.clear();
            if waiting == 0 {
                break;
            }
            self.receive_replies(&mut outcome)?;
            waiting -= self.ready.len();
        }
        outcome.elapsed = self.last_reply.duration_since(begin);
        outcome.generator_cpu_ns = thread_cpu_ns().saturating_sub(own_before);
        Ok(outcome)
    }

    /// Sends the next batch on a connection. Returns the number of requests in the batch.
    fn send_batch(&mut self, index: usize) -> u64 {
        let requests = self.requests.write_batch(self.connections.output_of(index));
        self.pending[index] = (requests, Instant::now());
        self.connections.send_output(index);
        requests
    }

    /// Waits for events once and counts the replies.
    fn receive_replies(&mut self, outcome: &mut Outcome) -> Result<()> {
        self.connections.await_events(LONG_WAIT)?;
        let mut was_silent = true;
        while let Some(arrival) = self.connections.arrival(&mut outcome.counts)? {
            was_silent = false;
            let (index, came) = match arrival {
                Arrival::Replies(_, 0) => continue,
                Arrival::Replies(index, came) => (index, came),
                Arrival::End(index) => bail!("the server closed connection {index}"),
            };
            let (missing, sent) = &mut self.pending[index];
            ensure!(
                came <= *missing,
                "the server sent more replies than there were requests"
            );
            *missing -= came;
            if *missing == 0 {
                self.ready.push(index);
            }
            self.last_reply = Instant::now();
            if !self.has_subscribers || index > 0 {
                outcome.requests += came;
                let latency = self.last_reply.duration_since(*sent);
                outcome.latencies.record(latency, came);
            }
        }
        if was_silent {
            ensure_answers(self.last_reply)?;
        }
        Ok(())
    }
}

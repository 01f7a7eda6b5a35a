//! The load generator: one thread with many connections, each of which has one batch of requests in flight.
//!
//! In a closed loop, a connection sends its next batch when the previous one is answered: that measures cost and
//! capacity. In an open loop, batches become due by a schedule, and wait for a free connection if there is none: that
//! measures latency. Replies are counted as they arrive. A mix of commands allocates nothing per request.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use dovetail_base::Micros;
use dovetail_testkit::value::write_request;

use super::connections::{Arrival, Connections, LONG_WAIT, ensure_answers};
use super::endpoint::Endpoint;
use super::replies::ReplyCounts;
use super::request::Requests;
use super::schedule::{OpenOutcome, Schedule};
use super::ycsb::Ycsb;
use crate::measure::{Latencies, thread_cpu_ns};
use crate::record::ReplyLog;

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
    /// Requests answered, YCSB operations completed, or messages delivered.
    pub(crate) requests: u64,
    /// The time from the first send to the last reply.
    pub(crate) elapsed: Duration,
    /// Counts of all replies, including errors.
    pub(crate) counts: ReplyCounts,
    /// For each request, the time to the arrival of its reply: from sending its batch, or from when that was due.
    pub(crate) latencies: Latencies,
    /// CPU time of the generator, in nanoseconds.
    pub(crate) generator_cpu_ns: u64,
}

impl Outcome {
    pub(crate) fn per_second(&self) -> f64 {
        self.requests as f64 / self.elapsed.as_secs_f64()
    }
}

/// The source of the requests that a generator sends.
#[derive(Debug)]
pub(crate) enum Source {
    Requests(Requests),
    /// Each operation is a batch, and counts as one request.
    Ycsb(Box<Ycsb>),
}

impl From<Requests> for Source {
    fn from(requests: Requests) -> Self {
        Self::Requests(requests)
    }
}

#[derive(Debug)]
pub(crate) struct Generator {
    connections: Connections,
    source: Source,
    /// For each connection: the number of outstanding replies, and the time from which their latency counts.
    pending: Vec<(u64, Instant)>,
    /// True in a pub/sub load: the first connection publishes, and all others receive its messages.
    has_subscribers: bool,
    /// True if `WAIT 1 0` follows each batch. It counts as no request, and its reply ends all requests of the batch.
    pub(crate) waits: bool,
    /// The connections that have received all replies to their batch, and can send the next one.
    ready: VecDeque<usize>,
    /// The connections whose operations have another command, which is not sent yet.
    continued: Vec<usize>,
    last_reply: Instant,
    pub(crate) log: ReplyLog,
    /// Whether an open loop lets other threads run while it waits for replies. The kernel may need this core to complete a write to
    /// the disk, and would otherwise wait for the end of our time slice.
    pub(crate) yields: bool,
}

impl Generator {
    pub(crate) fn connect(
        addr: impl Into<Endpoint>,
        connections: usize,
        source: impl Into<Source>,
    ) -> Result<Self> {
        Ok(Self {
            connections: Connections::open(addr, connections)?,
            source: source.into(),
            pending: vec![(0, Instant::now()); connections],
            has_subscribers: false,
            waits: false,
            ready: VecDeque::with_capacity(connections),
            continued: Vec::new(),
            last_reply: Instant::now(),
            log: ReplyLog::default(),
            yields: false,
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
            self.receive_replies(&mut outcome, LONG_WAIT)?;
        }
        self.has_subscribers = true;
        outcome.counts.ensure_accepted()
    }

    /// Runs a closed loop until `limit`. Fails if the server closes a connection or stops answering.
    pub(crate) fn run_until(&mut self, limit: Limit) -> Result<Outcome> {
        let mut outcome = Outcome::default();
        let cpu_before = thread_cpu_ns();
        let begin = self.begin_run();
        let mut issued = 0;

        loop {
            let is_over = match limit {
                Limit::Time(span) => begin.elapsed() >= span,
                Limit::Requests(max) => issued >= max,
            };
            while !is_over && let Some(index) = self.take_connection() {
                self.send_batch(index, None);
                issued += self.batch_size();
            }
            if self.is_idle() {
                break;
            }
            self.receive_replies(&mut outcome, LONG_WAIT)?;
        }

        outcome.elapsed = self.last_reply.duration_since(begin);
        outcome.generator_cpu_ns = thread_cpu_ns().saturating_sub(cpu_before);
        Ok(outcome)
    }

    /// Runs an open loop. Batches that still wait for a connection at the end of the schedule get a quarter of its
    /// length to be sent, and then count as unanswered. The thread never sleeps: a wake-up would add to the latency.
    pub(crate) fn run_open(&mut self, schedule: Schedule) -> Result<OpenOutcome> {
        let mut run = OpenOutcome {
            length: schedule.length,
            ..OpenOutcome::default()
        };
        let batch = self.batch_size();

        // Two cursors in the same schedule. The `backlog` batches between them are due and not sent.
        let mut coming = schedule.due_times(batch).peekable();
        let mut unsent = schedule.due_times(batch);
        let mut backlog = 0_u64;
        let mut last_without_backlog = Duration::ZERO;
        let quarter = schedule.length / 4;
        let begin = self.begin_run();

        loop {
            let iteration = Instant::now();
            let mut now = iteration - begin;
            let may_send = now < schedule.length + quarter;
            let mut has_sent = false;
            loop {
                while let Some(due) = coming.next_if(|&due| due <= now) {
                    run.lags.record(now - due, 1);
                    backlog += 1;
                }
                if backlog == 0 {
                    last_without_backlog = now;
                } else if may_send && let Some(index) = self.take_connection() {
                    self.send_batch(index, unsent.next().map(|due| begin + due));
                    backlog -= 1;
                    has_sent = true;
                    now = begin.elapsed();
                    continue;
                }
                break;
            }

            if self.is_idle() && coming.peek().is_none() && now >= schedule.length {
                for due in unsent {
                    run.outcome.latencies.record(now - due, batch);
                    run.unanswered += batch;
                }
                break;
            }
            if self.receive_replies(&mut run.outcome, Micros(0))? || has_sent {
                run.busy += iteration.elapsed();
            } else if self.yields && !self.is_idle() {
                std::thread::yield_now();
            }
        }

        run.has_backlog = last_without_backlog + quarter < schedule.length;
        run.outcome.elapsed = self.last_reply.duration_since(begin);
        Ok(run)
    }

    fn begin_run(&mut self) -> Instant {
        self.ready.clear();
        self.ready.extend(0..self.pending.len());
        self.last_reply = Instant::now();
        self.last_reply
    }

    fn is_idle(&self) -> bool {
        self.ready.len() == self.pending.len()
    }

    /// The requests that a batch counts as.
    fn batch_size(&self) -> u64 {
        match &self.source {
            Source::Requests(requests) if self.has_subscribers => {
                requests.depth() * (self.pending.len() as u64 - 1)
            }
            Source::Requests(requests) => requests.depth(),
            Source::Ycsb(_) => 1,
        }
    }

    /// Takes the connection that has been ready for longest. A publisher needs all connections.
    fn take_connection(&mut self) -> Option<usize> {
        if !self.has_subscribers {
            return self.ready.pop_front();
        }
        self.is_idle().then(|| {
            self.ready.clear();
            0
        })
    }

    /// Sends the next batch on a connection. Its latency counts from `due`, or else from now.
    fn send_batch(&mut self, index: usize, due: Option<Instant>) {
        let output = self.connections.output_of(index);
        let replies = match &mut self.source {
            Source::Requests(requests) => requests.write_batch(output),
            Source::Ycsb(ycsb) => {
                ycsb.begin(index, output);
                1
            }
        };

        if self.waits {
            // `WAIT 1 0`
            output.extend_from_slice(b"*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n");
        }
        let pending = (
            replies + u64::from(self.waits),
            due.unwrap_or_else(Instant::now),
        );
        self.pending[index] = pending;
        if self.has_subscribers {
            self.pending.fill(pending);
        }
        self.connections.send_output(index);
    }

    /// Waits for events once and counts the replies. Returns whether anything has arrived.
    fn receive_replies(&mut self, outcome: &mut Outcome, timeout: Micros) -> Result<bool> {
        self.connections.await_events(timeout)?;
        let mut has_arrived = false;
        while let Some(arrival) = self.next_arrival(&mut outcome.counts)? {
            has_arrived = true;
            match arrival {
                Arrival::Replies(_, 0) => {}
                Arrival::Replies(index, replies) => self.count_replies(index, replies, outcome)?,
                Arrival::End(index) => bail!("the server closed connection {index}"),
            }
        }

        for index in self.continued.drain(..) {
            self.connections.send_output(index);
        }
        if !has_arrived && !self.is_idle() {
            // An open loop may have had nothing in flight for long.
            let newest = || self.pending.iter().map(|pending| pending.1).max();
            ensure_answers(self.last_reply)
                .or_else(|_| ensure_answers(newest().unwrap_or(self.last_reply)))?;
        }
        Ok(has_arrived)
    }

    fn next_arrival(&mut self, counts: &mut ReplyCounts) -> Result<Option<Arrival>> {
        match &mut self.source {
            Source::Requests(_) => self.connections.arrival(counts),
            Source::Ycsb(ycsb) => {
                let read = |index, bytes: &[u8]| ycsb.receive(index, bytes);
                self.connections.arrival_with(counts, read)
            }
        }
    }

    /// Counts the replies that have arrived on a connection, and frees it if its batch is done.
    fn count_replies(&mut self, index: usize, replies: u64, outcome: &mut Outcome) -> Result<()> {
        let (missing, start) = &mut self.pending[index];
        ensure!(
            replies <= *missing,
            "the server sent more replies than there were requests"
        );

        self.last_reply = Instant::now();
        if let Source::Ycsb(ycsb) = &mut self.source
            && ycsb.proceed(index, self.connections.output_of(index))?
        {
            self.continued.push(index);
            return Ok(());
        }

        *missing -= replies;
        let (is_answered, start) = (*missing == 0, *start);
        if is_answered {
            self.ready.push_back(index);
        }

        // With WAIT, no request of a batch counts until the last reply has arrived.
        let replies = match (self.waits, is_answered) {
            (true, true) => self.batch_size(),
            (true, false) => return Ok(()),
            (false, _) => replies,
        };
        // With subscribers, connection 0 is the publisher, and only the deliveries count.
        if !self.has_subscribers || index > 0 {
            outcome.requests += replies;
            let latency = self.last_reply.duration_since(start);
            outcome.latencies.record(latency, replies);
            self.log.note(self.last_reply, latency, replies);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::test_server::TestServer;
    use crate::load::{Arrivals, ycsb};

    /// Offers 64 requests on one connection.
    fn run(server: &TestServer, length: Duration) -> Result<OpenOutcome> {
        let pings = Requests::of_command("PING", 0, 2, 1, 1)?;
        Generator::connect(server.addr, 1, pings)?.run_open(Schedule {
            rate: 65.0 / length.as_secs_f64(),
            arrivals: Arrivals::Uniform,
            length,
            seed: 1,
        })
    }

    #[test]
    fn each_request_of_the_schedule_is_answered_or_counted() {
        let server = TestServer::start(1, |_| {});
        let run = run(&server, Duration::from_millis(40)).unwrap();
        assert_eq!(run.outcome.requests + run.unanswered, 64);
        assert_eq!((run.outcome.latencies.count(), run.lags.count()), (64, 32));
        assert_eq!(server.commands()[0].len() as u64, run.outcome.requests);
    }

    #[test]
    fn stall_of_the_server_counts_for_all_requests_that_are_due_meanwhile() {
        const LENGTH: Duration = Duration::from_millis(40);
        let server = TestServer::start(1, |earlier| {
            let begin = Instant::now();
            while earlier == 0 && begin.elapsed() < 2 * LENGTH {
                std::thread::yield_now();
            }
        });
        let run = run(&server, LENGTH).unwrap();
        assert!(run.unanswered >= 62 && run.is_saturated(), "{run:?}");
        // A closed loop would have seen one slow batch.
        assert_eq!(run.outcome.latencies.at_least(LENGTH / 4), 64);
    }

    #[test]
    fn operation_of_several_commands_is_one_request() {
        let server = TestServer::start(1, |_| {});
        let ycsb = Ycsb::new(ycsb::named("ycsb-f").unwrap(), 10, 1);
        let mut generator = Generator::connect(server.addr, 1, Source::Ycsb(ycsb.into())).unwrap();
        let outcome = generator.run_until(Limit::Requests(20)).unwrap();
        drop(generator);
        assert_eq!((outcome.requests, outcome.latencies.count()), (20, 20));
        let commands = server.commands().concat();
        let reads = commands
            .iter()
            .filter(|command| command.starts_with("HGETALL"));
        assert_eq!(reads.count(), 20);
        assert!(commands.len() > 20);
    }
}

//! The load generator: one thread with many connections, and the two loops that send requests on them.
//!
//! In a closed loop, a connection sends its next batch when the previous one is answered: that measures cost and
//! capacity. In an open loop, batches become due by a schedule, and wait for a free connection if there is none: that
//! measures latency. Replies are counted as they arrive. A mix of commands allocates nothing per request.
//!
//! A load with phases or events has [a loop of its own](phased), so that these two pay nothing for it.

mod phased;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use dovetail_base::Micros;
use dovetail_testkit::value::write_request;

use super::connections::{Arrival, Connections, LONG_WAIT, ensure_answers};
use super::endpoint::Endpoint;
use super::schedule::Schedule;
use super::source::{Batch, Endless, Script, Source};
use crate::measure::{IntervalLog, Offer, Recorder, thread_cpu_ns};

/// `WAIT 1 0`
const WAIT: &[u8] = b"*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n";

/// The condition on which a closed loop stops sending. The replies to requests that were already sent are still read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    /// After this time.
    Time(Duration),
    /// After this many requests, or deliveries if there are subscribers.
    Requests(u64),
}

impl Limit {
    /// Whether a run ends that has `issued` so many requests since its `begin`.
    pub(super) fn is_reached(self, begin: Instant, issued: u64) -> bool {
        match self {
            // Even after a pause of this thread, a run has some requests.
            Self::Time(length) => issued > 0 && begin.elapsed() >= length,
            Self::Requests(most) => issued >= most,
        }
    }

    /// The limit for one of so many equal `parts` of a run.
    pub(super) fn part(self, parts: u32) -> Self {
        match self {
            Self::Time(length) => Self::Time(length / parts),
            Self::Requests(requests) => Self::Requests(requests.div_ceil(parts.into())),
        }
    }
}

/// What an open loop does while no batch is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiting {
    /// It polls for replies, because a wakeup would add to their latency.
    Polls,
    /// It also lets other threads run. The kernel may need this core to complete a write to the disk, and would otherwise
    /// wait for the end of our time slice.
    Yields,
    /// It sleeps for so long, and then sends all that is due, however many batches are in flight. So a slow server gets the same
    /// rate as a fast one, but the latencies mean little.
    Sleeps(Duration),
}

/// A batch in flight.
#[derive(Clone, Copy, Debug)]
struct Sent {
    batch: Batch,
    /// The time from which its latency counts.
    start: Instant,
    replies: usize,
}

#[derive(Debug)]
pub(crate) struct Generator {
    connections: Connections,
    /// The batches in flight on each connection, and their total.
    lanes: Vec<VecDeque<Sent>>,
    in_flight: usize,
    /// The connections that can take a batch.
    ready: VecDeque<usize>,
    /// The connections whose output is sent before the next wait.
    unsent: Vec<usize>,
    /// In a pub/sub load, the first connection publishes, and all the others receive its messages.
    subscribers: usize,
    last_reply: Instant,
    /// True if WAIT follows each batch. It counts as no request, and its reply ends all requests of the batch.
    pub(crate) sends_wait: bool,
    pub(crate) waiting: Waiting,
    pub(super) log: Option<IntervalLog>,
}

impl Generator {
    /// Opens the connections, and waits until the server has accepted them.
    pub(crate) fn connect(endpoint: impl Into<Endpoint>, count: usize) -> Result<Self> {
        Ok(Self::over(
            Connections::open_accepted(endpoint, count)?,
            count,
        ))
    }

    pub(super) fn over(connections: Connections, count: usize) -> Self {
        Self {
            connections,
            lanes: vec![VecDeque::new(); count],
            in_flight: 0,
            ready: VecDeque::with_capacity(count),
            unsent: Vec::new(),
            subscribers: 0,
            last_reply: Instant::now(),
            sends_wait: false,
            waiting: Waiting::Polls,
            log: None,
        }
    }

    /// Subscribes all connections but the first to `channel`. The first publishes, and sends its next batch when all
    /// subscribers have every message. A run then counts deliveries, not requests.
    pub(crate) fn subscribe(&mut self, channel: &str) -> Result<()> {
        let mut batches = vec![1; self.lanes.len()];
        batches[0] = 0;
        let write = |_, out: &mut Vec<u8>| {
            write_request(&["SUBSCRIBE", channel], out);
            1
        };
        let recorder = self.run_script(batches, write, |_, _| {})?;
        self.subscribers = self.lanes.len() - 1;
        recorder.counts.ensure_accepted()
    }

    /// Runs a closed loop over a [`Script`].
    pub(crate) fn run_script(
        &mut self,
        batches: Vec<u64>,
        write: impl FnMut(usize, &mut Vec<u8>) -> u64,
        read: impl FnMut(usize, &[u8]),
    ) -> Result<Recorder> {
        let mut script = Script {
            batches,
            write,
            read,
        };
        self.run_closed(&mut script, Limit::Requests(u64::MAX))
    }

    /// Runs a closed loop until `limit`, or the end of the source. Fails if the server closes a connection or stops answering.
    pub(crate) fn run_closed(&mut self, source: &mut dyn Source, limit: Limit) -> Result<Recorder> {
        let mut recorder = source.recorder();
        let cpu_before = thread_cpu_ns();
        let begin = self.begin_run();
        let mut issued = 0;

        loop {
            let is_over = limit.is_reached(begin, issued);
            while !is_over && let Some(index) = self.take_connection() {
                issued += self.send_batch(source, index, None);
            }
            if self.in_flight == 0 {
                break;
            }
            self.receive_replies(source, &mut recorder, LONG_WAIT)?;
        }

        recorder.elapsed = self.last_reply - begin;
        recorder.busy = Duration::from_nanos(thread_cpu_ns().saturating_sub(cpu_before));
        Ok(recorder)
    }

    /// Runs an open loop. Batches that still wait for a connection at the end of the schedule get a quarter of its
    /// length to be sent. The others stay unanswered, and count with the time that they have waited.
    pub(crate) fn run_open(
        &mut self,
        source: &mut dyn Endless,
        schedule: Schedule,
    ) -> Result<Recorder> {
        self.run_open_until(source, schedule, &AtomicBool::new(false))
    }

    /// Like [`Self::run_open`], but the schedule also ends when `stop` is set.
    pub(super) fn run_open_until(
        &mut self,
        source: &mut dyn Endless,
        schedule: Schedule,
        stop: &AtomicBool,
    ) -> Result<Recorder> {
        let mut recorder = source.recorder();
        let mut offer = Offer {
            length: schedule.length,
            ..Offer::default()
        };
        let batch_size = self.counted(source.depth());

        // Two cursors in the same schedule. The `backlog` batches between them are due and not sent.
        let mut coming = schedule.due_times(batch_size).peekable();
        let mut unsent = schedule.due_times(batch_size);
        let mut backlog = 0;
        let mut last_without_backlog = Duration::ZERO;
        let begin = self.begin_run();

        loop {
            let iteration = Instant::now();
            let mut now = iteration - begin;
            if stop.load(Ordering::Relaxed) {
                offer.length = offer.length.min(now);
            }

            let may_send = now.saturating_sub(offer.length) < offer.length / 4;
            let mut has_sent = false;
            loop {
                while let Some(due) = coming.next_if(|&due| due <= now.min(offer.length)) {
                    offer.lags.record(now - due, 1);
                    offer.requests += batch_size;
                    backlog += 1;
                }
                if backlog == 0 {
                    last_without_backlog = now;
                } else if may_send && let Some(index) = self.take_connection() {
                    self.send_batch(source, index, unsent.next().map(|due| begin + due));
                    backlog -= 1;
                    has_sent = true;
                    now = begin.elapsed();
                    continue;
                }
                break;
            }

            if self.in_flight == 0 && now >= offer.length {
                for due in unsent.take(backlog) {
                    let (id, all) = (source.skip(), 0..source.depth());
                    for _ in 0..self.subscribers.max(1) {
                        source.record(id, all.clone(), now - due, &mut recorder);
                    }
                }
                break;
            }
            if self.receive_replies(source, &mut recorder, Micros(0))? || has_sent {
                recorder.busy += iteration.elapsed();
            } else if self.waiting == Waiting::Yields && self.in_flight > 0 {
                thread::yield_now();
            }
            if let Waiting::Sleeps(pause) = self.waiting {
                thread::sleep(pause);
            }
        }

        offer.has_backlog = last_without_backlog + offer.length / 4 < offer.length;
        recorder.offer = Some(offer);
        recorder.elapsed = self.last_reply - begin;
        Ok(recorder)
    }

    fn begin_run(&mut self) -> Instant {
        self.ready.clear();
        self.ready.extend(0..self.lanes.len());
        self.last_reply = Instant::now();
        self.last_reply
    }

    /// How many requests or deliveries a batch of `requests` counts as.
    fn counted(&self, requests: usize) -> u64 {
        (requests * self.subscribers.max(1)) as u64
    }

    /// Takes the connection that has been ready for longest. A publisher needs all connections.
    fn take_connection(&mut self) -> Option<usize> {
        if self.subscribers == 0 {
            return self.ready.pop_front();
        }
        (self.in_flight == 0).then(|| {
            self.ready.clear();
            0
        })
    }

    /// Sends the next batch on a connection, and returns what it counts as. Its latency counts from `due`, or else from now.
    fn send_batch(&mut self, source: &mut dyn Source, index: usize, due: Option<Instant>) -> u64 {
        let output = self.connections.output_of(index);
        let Some(batch) = source.write(index, output) else {
            return 0;
        };
        if self.sends_wait {
            output.extend_from_slice(WAIT);
        }

        let sent = Sent {
            batch,
            start: due.unwrap_or_else(Instant::now),
            replies: 0,
        };
        for lane in &mut self.lanes[index..=index + self.subscribers] {
            lane.push_back(sent);
            self.in_flight += 1;
        }

        if let Waiting::Sleeps(_) = self.waiting {
            self.ready.push_back(index);
            self.unsent.push(index);
        } else {
            self.connections.send_output(index);
        }
        self.counted(batch.requests)
    }

    /// Waits for events once and counts the replies. Returns whether anything has arrived.
    fn receive_replies(
        &mut self,
        source: &mut dyn Source,
        recorder: &mut Recorder,
        timeout: Micros,
    ) -> Result<bool> {
        for index in self.unsent.drain(..) {
            self.connections.send_output(index);
        }
        self.connections.await_events(timeout)?;

        let mut has_arrived = false;
        while let Some(arrival) =
            self.connections
                .arrival_with(&mut recorder.counts, |index, bytes| {
                    source.receive(index, bytes);
                })?
        {
            has_arrived = true;
            match arrival {
                Arrival::Replies(_, 0) => {}
                Arrival::Replies(index, replies) => {
                    self.count_replies(source, index, replies.try_into()?, recorder)?;
                }
                Arrival::End(index) => bail!("the server closed connection {index}"),
            }
        }

        if !has_arrived && self.in_flight > 0 {
            // An open loop may have had nothing in flight for long.
            let starts = self
                .lanes
                .iter()
                .filter_map(|lane| Some(lane.front()?.start));
            ensure_answers(self.last_reply)
                .or_else(|_| ensure_answers(starts.min().unwrap_or(self.last_reply)))?;
        }
        Ok(has_arrived)
    }

    /// Counts the replies that have arrived on a connection, and frees it if its batch is done.
    fn count_replies(
        &mut self,
        source: &mut dyn Source,
        index: usize,
        mut replies: usize,
        recorder: &mut Recorder,
    ) -> Result<()> {
        self.last_reply = Instant::now();
        if source.proceed(index, self.connections.output_of(index))? {
            self.unsent.push(index);
            return Ok(());
        }

        while replies > 0 {
            let sent = self.lanes[index]
                .front_mut()
                .context("the server sent more replies than there were requests")?;
            let expected = sent.batch.requests + usize::from(self.sends_wait);
            let mut answered = sent.replies..expected.min(sent.replies + replies);
            replies -= answered.len();
            sent.replies = answered.end;

            let Sent { batch, start, .. } = *sent;
            let is_done = answered.end == expected;
            if is_done {
                self.lanes[index].pop_front();
                self.in_flight -= 1;
                if !matches!(self.waiting, Waiting::Sleeps(_)) {
                    self.ready.push_back(index);
                }
            }

            // With WAIT, no request counts until the last reply has arrived. With subscribers, only deliveries count.
            if self.sends_wait {
                answered = 0..if is_done { batch.requests } else { 0 };
            }
            if !answered.is_empty() && (self.subscribers == 0 || index > 0) {
                let (latency, count) = (self.last_reply - start, answered.len() as u64);
                recorder.requests += count;
                source.record(batch.id, answered, latency, recorder);
                if let Some(log) = &mut self.log {
                    log.note(self.last_reply, latency, count, &recorder.counts);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::test_server::TestServer;
    use crate::load::ycsb::{self, Ycsb};
    use crate::load::{Arrivals, Distribution, KeyStream, Requests, Workload};

    const LENGTH: Duration = Duration::from_millis(40);

    fn connect(server: &TestServer, count: usize) -> Generator {
        Generator::over(Connections::open(server.addr, count).unwrap(), count)
    }

    /// Offers 64 requests on one connection.
    fn run(server: &TestServer) -> Result<Recorder> {
        let mut pings = Requests::of_command("PING", 0, 2, 1, 1)?;
        let schedule = Schedule::new(65.0 / LENGTH.as_secs_f64(), Arrivals::Uniform, LENGTH, 1);
        connect(server, 1).run_open(&mut pings, schedule)
    }

    #[test]
    fn each_request_of_the_schedule_is_answered_or_counted() {
        let server = TestServer::start(1, |_| {});
        let run = run(&server).unwrap();
        assert_eq!(run.requests + run.unanswered(), 64);
        assert_eq!(run.latencies().count(), 64);
        assert_eq!(server.commands()[0].len() as u64, run.requests);
        assert_eq!(run.offer.unwrap().lags.count(), 32);
    }

    #[test]
    fn stall_of_the_server_counts_for_all_requests_that_are_due_meanwhile() {
        let server = TestServer::start(1, |earlier| {
            let begin = Instant::now();
            while earlier == 0 && begin.elapsed() < 2 * LENGTH {
                thread::yield_now();
            }
        });
        let run = run(&server).unwrap();
        assert!(run.unanswered() >= 62 && run.is_overloaded(), "{run:?}");
        // A closed loop would have seen one slow batch.
        assert_eq!(run.latencies().at_least(LENGTH / 4), 64);
    }

    #[test]
    fn each_reply_counts_for_its_own_command() {
        for (depth, sends_wait) in [(1, false), (7, false), (7, true)] {
            let server = TestServer::start(2, |_| {});
            let workload = Workload::parse("get:8+set:2", 1).unwrap();
            let keys = KeyStream::new(Distribution::Uniform, 10, 1);
            let mut requests = Requests::new(&workload.mix, workload.order, depth, keys, 1);
            let mut generator = connect(&server, 2);
            generator.sends_wait = sends_wait;
            let run = generator.run_closed(&mut requests, Limit::Requests(100));
            drop(generator);

            let commands = server.commands().concat();
            let sent = |name| commands.iter().filter(|one| one.starts_with(name)).count() as u64;
            let run = run.unwrap();
            let recorded: Vec<_> = run
                .commands()
                .map(|(name, latencies)| (name, latencies.count()))
                .collect();
            assert_eq!(recorded, [("get", sent("GET")), ("set", sent("SET"))]);
            assert_eq!(run.requests, sent("GET") + sent("SET"));
        }
    }

    #[test]
    fn each_connection_sends_the_batches_of_its_script() {
        let server = TestServer::start(3, |_| {});
        let mut generator = connect(&server, 3);
        let write = |index: usize, out: &mut Vec<u8>| {
            write_request(&[index.to_string()], out);
            1
        };
        let run = generator.run_script(vec![2, 0, 1], write, |_, _| {});
        drop(generator);
        assert_eq!(run.unwrap().requests, 3);
        assert_eq!(server.commands(), [vec![], vec!["0", "0"], vec!["2"]]);
    }

    #[test]
    fn operation_of_several_commands_is_one_request() {
        let server = TestServer::start(1, |_| {});
        let mut ycsb = Ycsb::new(ycsb::named("ycsb-f").unwrap(), 10, 1);
        let mut generator = connect(&server, 1);
        let run = generator
            .run_closed(&mut ycsb, Limit::Requests(20))
            .unwrap();
        drop(generator);
        assert_eq!((run.requests, run.latencies().count()), (20, 20));

        let commands = server.commands().concat();
        let sent = |name| commands.iter().filter(|one| one.starts_with(name)).count() as u64;
        let changes = run.latencies_of(|name| name == "read-modify-write").count();
        assert_eq!((sent("HGETALL"), sent("HMSET")), (20, changes));
        assert!(changes > 0);
    }
}

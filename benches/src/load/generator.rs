//! The load generator: one thread with many connections, each of which sends the next batch when
//! the previous one is answered.
//!
//! Replies are counted as they arrive. All connections that are ready send their next batches
//! together at the end of a turn. Nothing is allocated per request.
//! The load is a closed loop: it measures cost and capacity. Its latencies are those of clients
//! that wait for the server, not those of clients that send at a fixed rate.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use dovetail_base::{ConnId, Micros};
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::{Endpoint, Event, Poller, WaitOptions};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;

use super::client::encode;
use super::commands::CHANNEL;
use super::keys::{Distribution, KeyStream};
use super::replies::{ReplyCounts, Scanner};
use super::request::Ring;
use super::workload::{Pattern, Workload};
use crate::measure::cpu::thread_cpu_ns;
use crate::measure::latency::Latencies;

/// The run fails if the server sends nothing for this long.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Connections that are opened at the same time. It must stay below the listen queue of every
/// server.
const MAX_CONNECTING: usize = 100;

/// The options of a load.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    /// The address of the server.
    pub(crate) addr: SocketAddr,
    /// Which commands are sent.
    pub(crate) workload: Workload,
    /// The number of connections.
    pub(crate) connections: usize,
    /// Requests per batch.
    pub(crate) pipeline: usize,
    /// Bytes of a value.
    pub(crate) value_bytes: usize,
    /// Keys to choose from.
    pub(crate) keys: u32,
    /// The distribution of keys, unless the workload has its own.
    pub(crate) distribution: Distribution,
    /// The seed for the choice of keys and the order of a mix.
    pub(crate) seed: u64,
}

/// When a run ends. The replies to requests that were already sent are still read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    /// After this time.
    Time(Duration),
    /// After this many requests, or deliveries for [`Pattern::FanOut`].
    Requests(u64),
}

/// The result of a run.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    /// Requests answered, or messages delivered.
    pub(crate) requests: u64,
    /// From the first send to the last reply.
    pub(crate) elapsed: Duration,
    /// Counts of all replies, including errors.
    pub(crate) counts: ReplyCounts,
    /// From the send of the batch to the arrival of the reply.
    pub(crate) latencies: Latencies,
    /// CPU time of the generator, in nanoseconds.
    pub(crate) generator_cpu_ns: u64,
}

/// A running load and its connections.
#[derive(Debug)]
pub(crate) struct Generator<P> {
    poller: P,
    connections: Vec<Connection>,
    index_by_slot: Vec<usize>,
    ring: Ring,
    keys: KeyStream,
    pattern: Pattern,
    ready: Vec<usize>,
}

#[derive(Debug)]
struct Connection {
    conn: ConnId,
    scanner: Scanner,
    pending: u64,
    sent: Instant,
    batch: ReplyBuf,
}

impl<P: Poller> Generator<P> {
    /// Opens all connections and subscribes those that receive messages.
    ///
    /// # Errors
    /// If the server does not accept a connection.
    pub(crate) fn connect(load: &Load) -> Result<Self> {
        let mut rng = SmallRng::seed_from_u64(load.seed);
        let distribution = load.workload.distribution.unwrap_or(load.distribution);
        let mut generator = Self {
            poller: P::open(load.connections)?,
            connections: Vec::with_capacity(load.connections),
            index_by_slot: Vec::new(),
            ring: Ring::new(
                &load.workload.requests(load.value_bytes),
                load.pipeline,
                load.workload.order,
                &mut rng,
            ),
            keys: KeyStream::new(distribution, load.keys, load.seed),
            pattern: load.workload.pattern,
            ready: Vec::with_capacity(load.connections),
        };
        let conns = open_connections(&mut generator.poller, load.addr, load.connections.max(1))?;
        generator.index_by_slot = index_by_slot(&conns);
        generator
            .connections
            .extend(conns.into_iter().map(|conn| Connection {
                conn,
                scanner: Scanner::default(),
                pending: 0,
                sent: Instant::now(),
                batch: ReplyBuf::new(),
            }));
        if generator.pattern == Pattern::FanOut {
            generator.subscribe()?;
        }
        Ok(generator)
    }

    /// Runs the load until `limit`.
    ///
    /// # Errors
    /// If the server closes a connection, stops answering, or sends something that is not RESP.
    pub(crate) fn run(&mut self, limit: Limit) -> Result<Outcome> {
        let mut run = Run {
            counts: ReplyCounts::default(),
            latencies: Latencies::new()?,
            requests: 0,
            last_reply: Instant::now(),
        };
        let own_before = thread_cpu_ns();
        let begin = Instant::now();
        let mut issued = 0;
        let mut waiting = 0;
        self.ready.clear();
        match self.pattern {
            Pattern::CallAndAnswer => self.ready.extend(0..self.connections.len()),
            Pattern::FanOut => self.ready.push(0),
        }
        loop {
            let is_over = match limit {
                Limit::Time(span) => begin.elapsed() >= span,
                Limit::Requests(most) => issued >= most,
            };
            if is_over {
                self.ready.clear();
            } else {
                let (requests, connections) = self.send_ready();
                issued += requests;
                waiting += connections;
            }
            if waiting == 0 {
                break;
            }
            self.turn(&mut run)?;
            waiting -= self.ready.len();
            if self.pattern == Pattern::FanOut {
                self.ready.clear();
                if waiting == 0 {
                    self.ready.push(0);
                }
            }
        }
        Ok(Outcome {
            requests: run.requests,
            elapsed: run.last_reply.duration_since(begin),
            counts: run.counts,
            latencies: run.latencies,
            generator_cpu_ns: thread_cpu_ns().saturating_sub(own_before),
        })
    }

    /// Sends a batch on every connection that is ready. Returns the number of requests sent, and of
    /// connections that now wait for replies.
    fn send_ready(&mut self) -> (u64, usize) {
        let (mut requests, mut waiting) = (0, 0);
        for index in self.ready.drain(..) {
            let connection = &mut self.connections[index];
            let batch = self.ring.next();
            batch.write(&mut self.keys, connection.batch.tail());
            connection.pending = batch.requests();
            requests += batch.requests();
            waiting += 1;
            connection.sent = Instant::now();
            let sent = connection.sent;
            if self.pattern == Pattern::FanOut {
                for listener in &mut self.connections[1..] {
                    listener.pending = batch.requests();
                    listener.sent = sent;
                }
                waiting = self.connections.len();
                requests *= u64::try_from(waiting - 1).unwrap_or(1);
            }
            let connection = &mut self.connections[index];
            self.poller.send(connection.conn, &mut connection.batch);
        }
        (requests, waiting)
    }

    /// Waits for events once and counts the replies. Connections whose batch is completely answered
    /// become ready.
    fn turn(&mut self, run: &mut Run) -> Result<()> {
        self.poller.wait(wait_options())?;
        let mut was_silent = true;
        while let Some(event) = self.poller.next() {
            let (conn, bytes) = match event {
                Event::Received { conn, bytes } => (conn, bytes),
                Event::Closed { conn, result } => {
                    bail!("connection {} ended: {result:?}", conn.slot)
                }
                Event::EndOfInput { conn } => bail!("the server closed connection {}", conn.slot),
                _ => continue,
            };
            let index = self.index_by_slot[conn.index()];
            let connection = &mut self.connections[index];
            let came = connection.scanner.feed(bytes, &mut run.counts)?;
            was_silent = false;
            if came == 0 {
                continue;
            }
            if came > connection.pending {
                bail!("the server sent more replies than there were requests");
            }
            connection.pending -= came;
            if connection.pending == 0 {
                self.ready.push(index);
            }
            run.last_reply = Instant::now();
            if self.pattern == Pattern::CallAndAnswer || index > 0 {
                run.requests += came;
                run.latencies
                    .record(run.last_reply.duration_since(connection.sent), came);
            }
        }
        if was_silent && run.last_reply.elapsed() > REPLY_TIMEOUT {
            bail!(
                "the server has not answered for {} s",
                REPLY_TIMEOUT.as_secs()
            );
        }
        Ok(())
    }

    fn subscribe(&mut self) -> Result<()> {
        let channel = String::from_utf8_lossy(CHANNEL);
        let mut waiting = 0;
        for connection in &mut self.connections[1..] {
            encode(&["SUBSCRIBE", &channel], connection.batch.tail());
            connection.pending = 1;
            waiting += 1;
            self.poller.send(connection.conn, &mut connection.batch);
        }
        let mut run = Run {
            counts: ReplyCounts::default(),
            latencies: Latencies::new()?,
            requests: 0,
            last_reply: Instant::now(),
        };
        self.ready.clear();
        while self.ready.len() < waiting {
            self.turn(&mut run)?;
        }
        match run.counts.first_error {
            Some(error) => bail!("the server refused to subscribe: {error}"),
            None => Ok(()),
        }
    }
}

/// Opens `count` connections, a limited number at a time.
///
/// # Errors
/// If the server does not accept a connection.
pub(super) fn open_connections<P: Poller>(
    poller: &mut P,
    addr: SocketAddr,
    count: usize,
) -> Result<Vec<ConnId>> {
    let mut conns = Vec::with_capacity(count);
    while conns.len() < count {
        let wave = (count - conns.len()).min(MAX_CONNECTING);
        for _ in 0..wave {
            conns.push(poller.connect(&Endpoint::Ip(addr))?);
        }
        await_connections(poller, wave)?;
    }
    Ok(conns)
}

fn await_connections<P: Poller>(poller: &mut P, count: usize) -> Result<()> {
    let deadline = Instant::now() + REPLY_TIMEOUT;
    let mut pending = count;
    while pending > 0 {
        if Instant::now() > deadline {
            bail!("{pending} of {count} connections could not be opened in time");
        }
        poller.wait(wait_options())?;
        while let Some(event) = poller.next() {
            match event {
                Event::Connected { result: Ok(()), .. } => pending -= 1,
                Event::Connected {
                    result: Err(error), ..
                } => return Err(error.into()),
                Event::Closed { result, .. } => bail!("a connection ended: {result:?}"),
                Event::EndOfInput { .. } => bail!("the server closed a connection"),
                _ => {}
            }
        }
    }
    Ok(())
}

/// For each slot the index of its connection; `usize::MAX` for slots without one.
pub(super) fn index_by_slot(conns: &[ConnId]) -> Vec<usize> {
    let most = conns.iter().map(|conn| conn.index()).max();
    let mut index_by_slot = vec![usize::MAX; most.map_or(0, |most| most + 1)];
    for (index, conn) in conns.iter().enumerate() {
        index_by_slot[conn.index()] = index;
    }
    index_by_slot
}

/// Totals of a run while it is going on.
#[derive(Debug)]
struct Run {
    counts: ReplyCounts,
    latencies: Latencies,
    requests: u64,
    last_reply: Instant,
}

/// Returns from a wait after one second at the latest, so that a silent server is noticed.
pub(super) fn wait_options() -> WaitOptions {
    WaitOptions {
        timeout: Some(Micros::from_secs(1)),
        min_events: 0,
        max_delay: Micros(0),
    }
}

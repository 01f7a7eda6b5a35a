//! The loads under which the pollers are compared, and their clients.

use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dovetail_backends::sys::socket::set_abort_on_close;
use dovetail_testkit::value::request;

use super::{LOAD, P99};
use crate::benchmarks::requests::{CPU, idle_connections};
use crate::load::{
    CHANNEL, CONNECT_TIMEOUT, Client, Distribution, Generator, KeyStream, Limit, MixOrder, Outcome,
    ReplyCounts, Request, Requests, SET, Worker,
};
use crate::parameters::Scenario;
use crate::record::Metric;
use crate::record::over_time::OverTime;

const GET: &str = "GET key:__key__";
const SMALL_BYTES: usize = 16;
const LARGE_BYTES: usize = 64 * 1024;

/// The slow reader asks for this many large values at once, which is more than the socket buffers hold.
const SLOW_PIPELINE: usize = 256;
const SLOW_PAUSE: Duration = Duration::from_millis(1);
const NOISY_PIPELINE: usize = 10_000;

#[derive(Debug)]
pub(crate) struct Load {
    pub(crate) name: &'static str,
    /// A few ordinary words for the line of a table, and a full description.
    pub(crate) title: &'static str,
    pub(crate) text: &'static str,
    /// How many connections are open at a time.
    pub(crate) connections: u32,
    /// The metric that decides which poller is best.
    pub(crate) judged_by: Metric,
    shape: Shape,
}

#[derive(Clone, Copy, Debug)]
enum Shape {
    Gets,
    MostlyIdle,
    Churn,
    LargeValues,
    FanOut,
    Beside(Neighbour),
}

/// A client that runs until the flag is set. Returns how many of its requests were answered.
type Neighbour = fn(Client, &AtomicBool) -> Result<u64>;

#[rustfmt::skip]
pub(crate) const LOADS: &[Load] = &[
    Load { name: "busy", title: "50 busy clients", connections: 50, judged_by: CPU, shape: Shape::Gets,
        text: "50 clients send GETs, each one at a time" },
    Load { name: "idle", title: "1 client among 900 idle ones", connections: 901, judged_by: CPU, shape: Shape::MostlyIdle,
        text: "one client sends GETs beside 900 idle connections" },
    Load { name: "churn", title: "a connection for each request", connections: 1, judged_by: CPU, shape: Shape::Churn,
        text: "a client opens a new connection for each GET" },
    Load { name: "large-values", title: "values of 64 KiB", connections: 8, judged_by: CPU, shape: Shape::LargeValues,
        text: "8 clients write and read values of 64 KiB" },
    Load { name: "fan-out", title: "messages to 100 subscribers", connections: 101, judged_by: CPU, shape: Shape::FanOut,
        text: "a client publishes to 100 subscribers; each delivery counts as a request" },
    Load { name: "slow-reader", title: "beside a slow reader", connections: 2, judged_by: P99, shape: Shape::Beside(read_slowly),
        text: "one client sends GETs while a neighbour slowly reads 16 MiB of replies" },
    Load { name: "noisy-neighbour", title: "beside a bulk load", connections: 2, judged_by: P99, shape: Shape::Beside(flood),
        text: "one client sends GETs while a neighbour sends pipelines of 10,000 SETs" },
];

impl Load {
    pub(crate) fn of(scenario: &Scenario) -> Option<&'static Self> {
        LOADS.iter().find(|load| load.name == scenario.get(LOAD))
    }

    /// The null responder keeps no subscriptions.
    pub(super) fn suits_null_responder(&self) -> bool {
        !matches!(self.shape, Shape::FanOut)
    }

    /// Writes the key that the load reads, and opens its lasting connections.
    pub(super) fn connect(&self, addr: SocketAddr) -> Result<Clients> {
        Client::connect(addr)?.repeat_command(1, SET, SMALL_BYTES)?;

        let all = self.connections as usize;
        let mut idle = Vec::new();
        let generator = match self.shape {
            Shape::Churn => None,
            Shape::Gets => Some(generator(addr, all, &[GET], SMALL_BYTES)?),
            Shape::LargeValues => Some(generator(addr, all, &[SET, GET], LARGE_BYTES)?),
            Shape::Beside(_) => Some(generator(addr, 1, &[GET], SMALL_BYTES)?),
            Shape::MostlyIdle => {
                idle = idle_connections(&addr.into(), self.connections - 1)?;
                Some(generator(addr, 1, &[GET], SMALL_BYTES)?)
            }
            Shape::FanOut => {
                let publish = format!("PUBLISH {CHANNEL} __data__");
                let mut generator = generator(addr, all, &[&publish], SMALL_BYTES)?;
                generator.subscribe(CHANNEL)?;
                Some(generator)
            }
        };
        Ok(Clients {
            addr,
            shape: self.shape,
            generator,
            _idle: idle,
        })
    }
}

/// The connected clients of a load.
#[derive(Debug)]
pub(super) struct Clients {
    addr: SocketAddr,
    shape: Shape,
    /// `None` if each request has a connection of its own.
    generator: Option<Generator>,
    _idle: Vec<Client>,
}

impl Clients {
    /// Runs the load, and returns its course. `None` if each request has a connection of its own.
    pub(super) fn run_over_time(&mut self, length: Duration) -> Result<Option<OverTime>> {
        let begin = Instant::now();
        if let Some(generator) = &mut self.generator {
            generator.log.start();
        }
        self.run(length)?;

        let generator = self.generator.as_mut();
        Ok(generator.and_then(|generator| generator.log.finish(begin, &[])))
    }

    /// Runs the load. A neighbour's requests count, because the server works on them, but their latencies do not.
    pub(super) fn run(&mut self, length: Duration) -> Result<Outcome> {
        let Some(generator) = &mut self.generator else {
            return churn(self.addr, length);
        };
        let Shape::Beside(neighbour) = self.shape else {
            return generator.run_until(Limit::Time(length));
        };

        let client = Client::connect(self.addr)?;
        let neighbour = Worker::start(move |stop| neighbour(client, stop));
        let outcome = generator.run_until(Limit::Time(length));
        let of_neighbour = neighbour.finish()?;

        let mut outcome = outcome?;
        outcome.requests += of_neighbour;
        Ok(outcome)
    }
}

/// Connects clients that send `commands` as one pipeline, always for the same key.
fn generator(
    addr: SocketAddr,
    clients: usize,
    commands: &[&str],
    bytes: usize,
) -> Result<Generator> {
    let mut mix = Vec::new();
    for command in commands {
        mix.push((Request::parse(command, bytes)?, 1));
    }
    let keys = KeyStream::new(Distribution::Uniform, 1, 0);
    let requests = Requests::new(&mix, MixOrder::AsGiven, mix.len(), keys, 0);
    Generator::connect(addr, clients, requests)
}

/// Sends each GET on a new connection. Its latency includes the time to connect.
fn churn(addr: SocketAddr, length: Duration) -> Result<Outcome> {
    let mut get = Vec::new();
    Request::parse(GET, 0)?.write_numbered(0, &mut get);

    let mut outcome = Outcome::default();
    let begin = Instant::now();
    while outcome.elapsed < length {
        let start = Instant::now();
        let socket = TcpStream::connect_timeout(&addr, CONNECT_TIMEOUT)?;
        // After an orderly close, the port would stay in TIME_WAIT, and a long run would use up all ports.
        set_abort_on_close(socket.as_fd())?;
        let mut client = dovetail_testkit::Client::over(socket, None, CONNECT_TIMEOUT)?;
        client.send_raw(&get)?;
        let reply = client.read()?;
        ensure!(!reply.is_error(), "GET: {}", reply.text());

        outcome.latencies.record(start.elapsed(), 1);
        outcome.requests += 1;
        outcome.elapsed = begin.elapsed();
    }
    Ok(outcome)
}

/// Asks for many large values at once, and pauses after reading each.
fn read_slowly(mut client: Client, stop: &AtomicBool) -> Result<u64> {
    client.repeat_command(1, "SET large __data__", LARGE_BYTES)?;
    let get = request(&["GET", "large"]);
    client.send_requests(&get.repeat(SLOW_PIPELINE))?;

    let mut answered = 0;
    while !stop.load(Ordering::Relaxed) {
        let reply = client.answer()?;
        ensure!(!reply.is_error(), "GET: {}", reply.text());
        answered += 1;

        // The next request keeps the server's backlog of replies at its size.
        client.send_requests(&get)?;
        thread::sleep(SLOW_PAUSE);
    }
    Ok(answered)
}

/// Sends long pipelines. They are encoded only once, because this thread shares its core with the measured client.
fn flood(mut client: Client, stop: &AtomicBool) -> Result<u64> {
    let pipeline = request(&["SET", "noise", "x"]).repeat(NOISY_PIPELINE);
    let mut counts = ReplyCounts::default();
    while !stop.load(Ordering::Relaxed) {
        client.send_requests(&pipeline)?;
        client.count_replies(NOISY_PIPELINE as u64, &mut counts)?;
        counts.ensure_accepted()?;
    }
    Ok(counts.replies)
}

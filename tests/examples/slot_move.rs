//! Measures how long writers wait while 1000 hash slots move to another node.
//!
//! `cargo run --release -p dovetail-tests --example slot_move -- PROGRAM [KEYS [WRITES PER SECOND]]`
//!
//! PROGRAM is a server of Dovetail or Valkey 9. All keys are in the slots that move, and clients write to nothing else. Each
//! write is due at a certain time, and waits from then on, even if the ones before it have no reply yet. In the end, all keys
//! are compared with the writes that were acknowledged.
//!
//! A client sends ten writes together. If it sent each alone, this program would need a processor for itself, and on a small
//! machine the nodes would wait for it.

#![expect(clippy::print_stdout, reason = "a program that prints its result")]

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use dovetail_backends::sys::poll::{self, Entry};
use dovetail_backends::sys::ready::Interest;
use dovetail_base::Micros;
use dovetail_base::hash_slot::slot_of;
use dovetail_tests::deadline::{patiently, until};
use dovetail_tests::process::{Launch, Server, free_port};
use std::collections::{BTreeMap, VecDeque};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The slots that move are the first ones.
const SLOTS: u16 = 1000;
const CONNECTIONS: usize = 16;
/// So many writes a client sends at once.
const WRITES_TOGETHER: u32 = 10;
/// How long the clients write before the move begins, and after its end.
const BEFORE: Duration = Duration::from_secs(1);
const AFTER: Duration = Duration::from_millis(200);

/// A write without a reply.
struct Pending {
    key: usize,
    value: u64,
    due: Duration,
}

struct Connection {
    stream: TcpStream,
    input: Vec<u8>,
    output: Vec<u8>,
    waiting: VecDeque<Pending>,
}

impl Connection {
    fn open(server: &Server) -> Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", server.port()))?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        Ok(Self {
            stream,
            input: Vec::new(),
            output: Vec::new(),
            waiting: VecDeque::new(),
        })
    }

    fn send(&mut self, name: &str, write: Pending) -> Result<()> {
        write!(self.output, "SET {name} {}\r\n", write.value)?;
        self.waiting.push_back(write);
        Ok(())
    }

    /// Sends and receives what is possible now. Returns the writes that have a reply, with it.
    fn exchange(&mut self) -> Result<Vec<(Pending, String)>> {
        if !self.output.is_empty() {
            let sent = unless_blocked(self.stream.write(&self.output))?;
            self.output.drain(..sent);
        }
        let mut bytes = [0; 16 << 10];
        let received = if self.waiting.is_empty() {
            0
        } else {
            match self.stream.read(&mut bytes) {
                Ok(0) => bail!("a node has closed the connection"),
                read => unless_blocked(read)?,
            }
        };
        self.input.extend_from_slice(&bytes[..received]);
        let mut replies = Vec::new();
        while let Some(end) = self.input.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.input.drain(..=end).collect();
            let write = self.waiting.pop_front().context("a reply to nothing")?;
            replies.push((write, String::from_utf8_lossy(&line).into_owned()));
        }
        Ok(replies)
    }
}

/// The result of a transfer; 0 if nothing is possible now.
fn unless_blocked(result: std::io::Result<usize>) -> std::io::Result<usize> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(0),
        done => done,
    }
}

/// Clients that write all the time.
struct Load {
    names: Vec<String>,
    /// The last acknowledged value of each key.
    stored: Vec<u64>,
    /// Each client has a connection to both nodes.
    clients: Vec<[Connection; 2]>,
    owner: usize,
    begun: Instant,
    period: Duration,
    sent: u32,
    /// When each write was due, and how long it has waited.
    waits: Vec<(Duration, Duration)>,
}

impl Load {
    fn run_until(&mut self, is_over: &mut dyn FnMut(Duration) -> bool) -> Result<()> {
        while !is_over(self.begun.elapsed()) {
            while self.next_send() <= self.begun.elapsed() {
                let number = usize::try_from(self.sent)?;
                let write = Pending {
                    key: number % self.names.len(),
                    value: u64::from(self.sent) + 1,
                    due: self.period * self.sent,
                };
                let client = usize::try_from(self.sent / WRITES_TOGETHER)? % self.clients.len();
                self.clients[client][self.owner].send(&self.names[write.key], write)?;
                self.sent += 1;
            }
            self.exchange()?;
            self.wait()?;
        }
        Ok(())
    }

    /// When the next write is sent: with the last one of its group.
    fn next_send(&self) -> Duration {
        self.period * (self.sent / WRITES_TOGETHER + 1) * WRITES_TOGETHER
    }

    /// Waits until a node replies, or until the next writes are sent.
    fn wait(&self) -> Result<()> {
        let left = self
            .next_send()
            .saturating_sub(self.begun.elapsed())
            .as_micros();
        let waiting = self.clients.iter().flatten();
        let waiting = waiting.filter(|connection| !connection.waiting.is_empty());
        let mut entries: Vec<Entry> = waiting
            .map(|connection| Entry::new(connection.stream.as_raw_fd(), Interest::READ))
            .collect();
        poll::wait(&mut entries, Some(Micros(u64::try_from(left)?)))?;
        Ok(())
    }

    fn exchange(&mut self) -> Result<()> {
        for client in &mut self.clients {
            for node in 0..2 {
                for (write, reply) in client[node].exchange()? {
                    if reply.starts_with("+OK") {
                        self.stored[write.key] = write.value;
                        let waited = self.begun.elapsed().saturating_sub(write.due);
                        self.waits.push((write.due, waited));
                    } else if reply.starts_with("-MOVED") {
                        self.owner = 1 - node;
                        client[1 - node].send(&self.names[write.key], write)?;
                    } else {
                        bail!("a write has failed: {reply}");
                    }
                }
            }
        }
        Ok(())
    }

    fn has_all_replies(&self) -> bool {
        let mut connections = self.clients.iter().flatten();
        connections.all(|connection| connection.waiting.is_empty())
    }

    fn print(&self, name: &str, from: Duration, to: Duration) {
        let span = self
            .waits
            .iter()
            .filter(|(due, _)| (from..to).contains(due));
        let mut waits: Vec<Duration> = span.map(|(_, waited)| *waited).collect();
        waits.sort();
        let at = |thousandths: usize| {
            let index = (waits.len() * thousandths / 1000).min(waits.len().saturating_sub(1));
            waits.get(index).map_or(0.0, |it| it.as_secs_f64() * 1e3)
        };
        println!(
            "| {name} | {} | {:.2} | {:.2} | {:.2} | {:.2} |",
            waits.len(),
            at(500),
            at(990),
            at(999),
            at(1000)
        );
    }
}

/// Two nodes with half of the slots each.
fn start(program: &Path) -> Result<[Server; 2]> {
    let bus_ports = [free_port()?, free_port()?];
    let launch = |port: u16| {
        let launch = Launch::new(program).option("cluster-enabled", "yes");
        launch.option("cluster-port", &port.to_string()).start()
    };
    let nodes = [launch(bus_ports[0])?, launch(bus_ports[1])?];
    for (node, words) in nodes.iter().zip(["1", "2"]) {
        let mut client = node.client()?;
        client.expect(&format!("CLUSTER SET-CONFIG-EPOCH {words}"), "+OK\r\n")?;
        let range = if words == "1" { "0 8191" } else { "8192 16383" };
        client.expect(&format!("CLUSTER ADDSLOTSRANGE {range}"), "+OK\r\n")?;
    }
    let port = nodes[1].port();
    let bus_port = bus_ports[1];
    let meet = format!("CLUSTER MEET 127.0.0.1 {port} {bus_port}");
    nodes[0].client()?.expect(&meet, "+OK\r\n")?;
    for node in &nodes {
        until("the nodes know each other", || {
            let state = node.client()?.say("CLUSTER INFO")?.text();
            let is_ready = ["cluster_state:ok", "cluster_size:2"].map(|line| state.contains(line));
            Ok((is_ready == [true; 2]).then_some(()))
        })?;
    }
    Ok(nodes)
}

/// Names of keys in the slots that move, equally many in each.
fn names(count: usize) -> Vec<String> {
    let mut tags = BTreeMap::new();
    for number in 0_u32.. {
        let tag = format!("{number:06}");
        let slot = slot_of(tag.as_bytes());
        if slot < SLOTS {
            tags.entry(slot).or_insert(tag);
        }
        if tags.len() == usize::from(SLOTS) {
            break;
        }
    }
    let tags = tags.values().cycle().take(count).enumerate();
    tags.map(|(number, tag)| format!("{{{tag}}}{number}"))
        .collect()
}

/// Begins the move, and waits for its end on another thread.
fn begin_move([source, target]: &[Server; 2]) -> Result<JoinHandle<Result<()>>> {
    let mut client = source.client()?;
    let target = target.client()?.say("CLUSTER MYID")?.text();
    let request = format!(
        "CLUSTER MIGRATESLOTS SLOTSRANGE 0 {} NODE {target}",
        SLOTS - 1
    );
    client.expect(&request, "+OK\r\n")?;
    let mut has_ended = move || {
        let jobs = client.say("CLUSTER GETSLOTMIGRATIONS")?.to_string();
        ensure!(!jobs.contains("failed"), "the move has failed: {jobs}");
        Ok(jobs.contains("success").then_some(()))
    };
    Ok(thread::spawn(move || {
        patiently(|| until("the end of the move", &mut has_ended))
    }))
}

fn main() -> Result<()> {
    let mut words = std::env::args().skip(1);
    let program = words
        .next()
        .context("the program of the server is missing")?;
    let mut number = |default| words.next().map_or(Ok(default), |word| word.parse::<u32>());
    let keys = number(1_000_000)?;
    let rate = number(50_000)?;
    // Each server runs in a folder of its own.
    let nodes = start(&std::path::absolute(program)?)?;
    let names = names(usize::try_from(keys)?);
    for names in names.chunks(1000) {
        let writes = names.iter().map(|name| vec!["SET", name.as_str(), "0"]);
        let writes: Vec<_> = writes.collect();
        nodes[0].client()?.pipeline(&writes)?;
    }
    let clients =
        (0..CONNECTIONS).map(|_| Ok([Connection::open(&nodes[0])?, Connection::open(&nodes[1])?]));
    let mut load = Load {
        stored: vec![0; names.len()],
        names,
        clients: clients.collect::<Result<_>>()?,
        owner: 0,
        begun: Instant::now(),
        period: Duration::from_secs(1) / rate,
        sent: 0,
        waits: Vec::new(),
    };
    load.run_until(&mut |now| now > BEFORE)?;
    let cpu_before = cpu_millis(&nodes)?;
    let from = load.begun.elapsed();
    let mover = begin_move(&nodes)?;
    load.run_until(&mut |_| mover.is_finished())?;
    let to = load.begun.elapsed();
    let cpu = cpu_millis(&nodes)?;
    mover
        .join()
        .map_err(|_| anyhow!("the thread has panicked"))??;
    load.run_until(&mut |now| now > to + AFTER)?;
    until("the last replies", || {
        load.exchange()?;
        Ok(load.has_all_replies().then_some(()))
    })?;
    println!(
        "The move has taken {} ms, with {} ms of processor time at the source and {} ms at the target.\n",
        (to - from).as_millis(),
        cpu[0] - cpu_before[0],
        cpu[1] - cpu_before[1]
    );
    println!("| writes | number | median, ms | 99 % | 99.9 % | longest |");
    println!("| --- | --- | --- | --- | --- | --- |");
    load.print("before", Duration::ZERO, from);
    load.print("meanwhile", from, to);
    ensure_complete(&nodes[1], &load)
}

/// The processor time that each node has used.
fn cpu_millis([source, target]: &[Server; 2]) -> Result<[u64; 2]> {
    Ok([source.cpu_micros()? / 1000, target.cpu_micros()? / 1000])
}

/// Compares all keys with the acknowledged writes.
fn ensure_complete(node: &Server, load: &Load) -> Result<()> {
    let mut client = node.client()?;
    for (names, stored) in load.names.chunks(1000).zip(load.stored.chunks(1000)) {
        let reads: Vec<_> = names
            .iter()
            .map(|name| vec!["GET", name.as_str()])
            .collect();
        for ((name, stored), found) in names.iter().zip(stored).zip(client.pipeline(&reads)?) {
            let found = found.text();
            ensure!(
                found == stored.to_string(),
                "{name} is {found}, not {stored}"
            );
        }
    }
    println!("\nNo acknowledged write is lost.");
    Ok(())
}

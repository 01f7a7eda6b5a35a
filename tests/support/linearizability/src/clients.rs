//! Clients that record a history from real servers, each in a thread.
//!
//! Each server has its own clients, which work whenever it says that it is a primary. So both sides of a partition have
//! clients, and a deposed primary keeps them for as long as it answers.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dovetail_testkit::value::write_request;
use dovetail_testkit::{Address, Client, Value};

use crate::{Generator, History, Operation, Outcome, Reply};

/// The clients of each server. The first one only reads.
const CLIENTS_PER_SERVER: u32 = 3;
/// How long a client waits for a reply, and the shorter timeout of `WAIT` in milliseconds.
const REPLY_TIMEOUT: Duration = Duration::from_millis(700);
const WAIT_MS: &str = "500";
/// The pause before a client connects again.
const RECONNECT_PAUSE: Duration = Duration::from_millis(30);
/// How long the servers may take to settle after the last fault, and to answer a final read.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// The number of the first client that [`Clients::add_roaming`] adds. It is also the server in its records.
const FIRST_ROAMING_CLIENT: u32 = 1000;

/// How the clients behave.
#[derive(Clone, Copy, Debug)]
pub struct Habits {
    /// The pause after each operation.
    pub pause: Duration,
    /// Whether `WAIT 1` follows each write. Its outcome is unknown unless a replica has it.
    pub waits: bool,
}

#[derive(Debug)]
struct Shared {
    servers: Vec<SocketAddr>,
    habits: Habits,
    begin: Instant,
    is_over: AtomicBool,
    /// The server whose clients only read, or `usize::MAX`.
    read_only: AtomicUsize,
    state: Mutex<(Generator, History)>,
}

/// The running clients. In the history, a server is its index in the list of addresses.
#[derive(Debug)]
pub struct Clients {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    next_roaming_client: u32,
}

impl Clients {
    /// Starts the clients of all these servers.
    #[must_use]
    pub fn start(servers: &[SocketAddr], generator: Generator, habits: Habits) -> Self {
        let shared = Arc::new(Shared {
            servers: servers.to_vec(),
            habits,
            begin: Instant::now(),
            is_over: AtomicBool::new(false),
            read_only: AtomicUsize::new(usize::MAX),
            state: Mutex::new((generator, History::default())),
        });
        let mut threads = Vec::new();
        for (server, &addr) in (0..).zip(servers) {
            for client in server * CLIENTS_PER_SERVER..(server + 1) * CLIENTS_PER_SERVER {
                let shared = Arc::clone(&shared);
                threads.push(thread::spawn(move || shared.work(client, server, addr)));
            }
        }
        Self {
            shared,
            threads,
            next_roaming_client: FIRST_ROAMING_CLIENT,
        }
    }

    /// Adds a client that finds the primary by itself, such as a client library, and returns its number. `send` runs an
    /// operation at most once, and must return within a few seconds.
    pub fn add_roaming(
        &mut self,
        mut send: impl FnMut(&Operation) -> Outcome + Send + 'static,
    ) -> u32 {
        let client = self.next_roaming_client;
        self.next_roaming_client += 1;
        let shared = Arc::clone(&self.shared);
        self.threads.push(thread::spawn(move || {
            while !shared.is_over.load(Ordering::SeqCst) {
                let next = |generator: &mut Generator| generator.next(client);
                let is_ok = shared.record(client, client, next, &mut send);
                thread::sleep(if is_ok {
                    shared.habits.pause
                } else {
                    RECONNECT_PAUSE
                });
            }
        }));
        client
    }

    /// When `client` first got a write acknowledged that it began since this time, in microseconds.
    #[must_use]
    pub fn first_write_since(&self, client: u32, micros: u64) -> Option<u64> {
        let state = self.shared.state();
        let latest = state.1.records().iter().rev();
        let since = latest.take_while(|record| record.invoked >= micros);
        let writes = since.filter(|record| record.client == client && record.has_written());
        writes.filter_map(|record| record.completed).min()
    }

    /// The time of the history, in microseconds.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.shared.now()
    }

    /// Lets all clients of one server only read. A write that waits for replicas can hold back the reads behind it, and
    /// so hide that they would be stale.
    pub fn only_read_at(&self, server: Option<usize>) {
        self.shared
            .read_only
            .store(server.unwrap_or(usize::MAX), Ordering::SeqCst);
    }

    /// The number of acknowledged writes that have begun since this time.
    #[must_use]
    pub fn writes_since(&self, micros: u64) -> usize {
        let state = self.shared.state();
        let latest = state.1.records().iter().rev();
        let since = latest.take_while(|record| record.invoked >= micros);
        since.filter(|record| record.has_written()).count()
    }

    /// Waits until there are exactly `shards` primaries, and all replicas have their link. Then stops the clients, reads
    /// all keys once more, and returns the history.
    ///
    /// # Errors
    /// When the servers do not recover.
    pub fn finish(mut self, shards: usize) -> Result<History> {
        await_primaries(&self.shared.servers, shards)?;
        self.stop();
        let reads = self.shared.state().0.final_reads();
        let servers = (0..).zip(&self.shared.servers);
        let mut links: Vec<_> = servers
            .map(|(server, &addr)| (server, addr, None))
            .collect();
        for read in reads {
            let deadline = Instant::now() + RECOVERY_TIMEOUT;
            let mut answers = |(server, addr, link): &mut (u32, SocketAddr, Option<Link>)| {
                *link = link.take().or_else(|| Link::to_primary(*addr));
                let client = *server * CLIENTS_PER_SERVER;
                link.is_some() && self.shared.run(client, *server, link, |_| read.clone())
            };
            while !links.iter_mut().any(&mut answers) {
                let tag = read.hash_tag();
                ensure!(
                    Instant::now() < deadline,
                    "no primary answers a read of {tag}"
                );
                thread::sleep(RECONNECT_PAUSE);
            }
            // Replicas are asked only when no known primary answers.
            links.sort_by_key(|(_, _, link)| link.is_none());
        }
        Ok(std::mem::take(&mut self.shared.state().1))
    }

    fn stop(&mut self) {
        self.shared.is_over.store(true, Ordering::SeqCst);
        for thread in self.threads.drain(..) {
            assert!(
                thread.join().is_ok() || thread::panicking(),
                "a client has panicked"
            );
        }
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, (Generator, History)> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> u64 {
        u64::try_from(self.begin.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn work(&self, client: u32, server: u32, addr: SocketAddr) {
        let mut link = None;
        while !self.is_over.load(Ordering::SeqCst) {
            if link.is_none() {
                thread::sleep(RECONNECT_PAUSE);
                link = Link::to_primary(addr);
                continue;
            }
            let only_reads = client.is_multiple_of(CLIENTS_PER_SERVER)
                || self.read_only.load(Ordering::SeqCst) == server as usize;
            self.run(client, server, &mut link, |generator| {
                if only_reads {
                    generator.next_read()
                } else {
                    generator.next(client)
                }
            });
            thread::sleep(self.habits.pause);
        }
    }

    /// Runs and records one operation. Returns whether it has succeeded. Drops a connection that is of no more use.
    fn run(
        &self,
        client: u32,
        server: u32,
        link: &mut Option<Link>,
        next: impl FnOnce(&mut Generator) -> Operation,
    ) -> bool {
        self.record(client, server, next, |operation| self.send(operation, link))
    }

    /// Draws an operation with `next`, runs it with `send`, and records it. Returns whether it has succeeded.
    fn record(
        &self,
        client: u32,
        server: u32,
        next: impl FnOnce(&mut Generator) -> Operation,
        send: impl FnOnce(&Operation) -> Outcome,
    ) -> bool {
        let mut state = self.state();
        let operation = next(&mut state.0);
        let id = state
            .1
            .invoke(client, server, operation.clone(), self.now());
        drop(state);

        let outcome = send(&operation);
        let is_ok = matches!(outcome, Outcome::Ok(_));
        let mut state = self.state();
        state.0.observe(client, &operation, &outcome);
        state.1.complete(id, outcome, self.now());
        is_ok
    }

    fn send(&self, operation: &Operation, link: &mut Option<Link>) -> Outcome {
        let mut commands = operation.commands();
        let waits = self.habits.waits && !operation.is_read();
        commands.extend(waits.then(|| ["WAIT", "1", WAIT_MS].map(str::to_owned).to_vec()));
        let replies = link.as_mut().and_then(|link| link.exchange(&commands));
        let outcome = match (
            operation.outcome(replies.as_deref().unwrap_or_default()),
            &replies,
        ) {
            (Outcome::Ok(_), Some(all))
                if waits && !matches!(all[..], [.., Reply::Integer(1..)]) =>
            {
                Outcome::Unknown
            }
            (outcome, _) => outcome,
        };
        // A real client looks for the primary after an error. In a cluster, `MOVED` only means another shard.
        let is_fatal = |reply: &Reply| match reply {
            Reply::Error(text) => !text.starts_with("MOVED") && !text.starts_with("EXECABORT"),
            _ => false,
        };
        if replies.is_none_or(|replies| replies.iter().any(is_fatal)) {
            *link = None;
        }
        outcome
    }
}

/// A connection to a server that was a primary when it began.
struct Link {
    client: Client,
    /// Replies that have not arrived in time. The client goes on sending, so that a paused server finds requests that
    /// began after it was replaced.
    owed: usize,
}

impl Link {
    fn to_primary(addr: SocketAddr) -> Option<Self> {
        let (client, role) = role_of(addr)?;
        (role.first()? == "master").then_some(Self { client, owed: 0 })
    }

    /// Returns no replies after a timeout, and `None` if the connection is closed.
    fn exchange(&mut self, commands: &[Vec<String>]) -> Option<Vec<Reply>> {
        let mut bytes = Vec::new();
        for command in commands {
            write_request(command, &mut bytes);
        }
        self.client.send_raw(&bytes).ok()?;
        self.owed += commands.len();
        let mut replies = Vec::new();
        while self.owed > 0 {
            let begin = Instant::now();
            let Ok(value) = self.client.read() else {
                return (begin.elapsed() >= REPLY_TIMEOUT / 2).then(Vec::new);
            };
            replies.push(Reply::from(&value));
            self.owed -= 1;
        }
        Some(replies.split_off(replies.len() - commands.len()))
    }
}

/// A new connection, and the words of its reply to `ROLE`.
fn role_of(addr: SocketAddr) -> Option<(Client, Vec<String>)> {
    let mut client = Client::connect_with_timeout(&Address::Tcp(addr), REPLY_TIMEOUT).ok()?;
    let role = client.say("ROLE").ok()?;
    Some((client, role.items()?.iter().map(Value::text).collect()))
}

/// The indices of the servers that say that they are primaries.
#[must_use]
pub fn primaries(servers: &[SocketAddr]) -> Vec<usize> {
    let is_primary = |&index: &usize| Link::to_primary(servers[index]).is_some();
    (0..servers.len()).filter(is_primary).collect()
}

/// Waits until `shards` servers are primaries, and each other one has a link to its primary.
///
/// # Errors
/// When that takes too long.
pub fn await_primaries(servers: &[SocketAddr], shards: usize) -> Result<()> {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    loop {
        let roles = servers
            .iter()
            .map(|&addr| role_of(addr).map(|(_, role)| role));
        let roles: Vec<_> = roles.map(Option::unwrap_or_default).collect();
        let count = |word: &str| roles.iter().flatten().filter(|it| *it == word).count();
        if count("master") == shards && count("connected") == servers.len() - shards {
            return Ok(());
        }
        ensure!(
            Instant::now() < deadline,
            "the servers do not settle: {roles:?}"
        );
        thread::sleep(RECONNECT_PAUSE);
    }
}

//! A server process on simulated disks, whose memory is measured, and the connections to it.

use super::compression::COMPRESSORS;
use crate::recovery::server::at;
use dovetail_backends::cold::value_log::{LogSizes, LogStore};
use dovetail_backends::eviction::POLICIES;
use dovetail_backends::persistence::PERSISTENCE_MODES;
use dovetail_backends::replication::ACK_POLICIES;
use dovetail_base::{ConnId, ListenerId, Micros, Now};
use dovetail_engine::{Engine, EngineOptions, options};
use dovetail_resp::ReplyBuf;
use dovetail_seam::cold::ColdStore;
use dovetail_seam::machine::{Action, ConnectTicket, Machine, Outbox};
use dovetail_seam::poller::{Close, Endpoint, Event, Reading, SocketInfo, Wake};
use dovetail_tests::Info;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::cluster::read_config;
use dovetail_tests::sim::{ChildPace, Meter, SimBlocks, SimDisk, SimProcess, unmeasured};
use dovetail_tests::value::request;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The configuration of all servers. Collections leave their compact forms early, so that tests meet both forms.
const CONFIG: &str = "dir /data\nsave \"\"\ndatabases 2\nprotected-mode no\nenable-debug-command yes\n\
    latency-tracking no\nrdbcompression no\nauto-aof-rewrite-percentage 0\nhash-max-listpack-entries 8\n\
    set-max-listpack-entries 8\nset-max-intset-entries 8\nzset-max-listpack-entries 8\n";
/// The shortest time between two iterations.
const ITERATION: Micros = Micros(20);
/// The time between two steps of the disk for snapshots and logs, and of a child.
const TICK: Micros = Micros(1_000);
/// An engine that sleeps for longer is idle. Shorter sleeps are those before a sync of the log.
const IDLE_SLEEP: Micros = Micros(10_000);
/// A command such as DEBUG RELOAD gets this many further iterations before time passes.
const ITERATIONS_AT_ONCE_MAX: u32 = 16;
/// A wait of a test that takes more iterations counts as hanging.
const ITERATIONS_MAX: u32 = 20_000;
/// All data are checked after one of this many iterations. Everything else is checked after each iteration.
const ITERATIONS_PER_DATA_CHECK: u64 = 32;
/// A quick run makes the checks of only one of this many iterations, because they take most of the time.
const QUICK_ITERATIONS_PER_CHECK: u64 = 31;

/// Remembers that the disk for snapshots and logs has woken the event loop.
#[derive(Debug, Default)]
struct Bell(AtomicBool);

impl Wake for Bell {
    fn wake(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The disks of a machine, which outlive its processes.
#[derive(Clone, Debug)]
pub(super) struct Disks {
    /// Has the snapshots and the log.
    pub(super) files: SimDisk,
    /// Has the cold values. Without it, the server keeps all values in memory.
    pub(super) cold: Option<SimBlocks>,
}

impl Disks {
    pub(super) fn tiered(seed: u64) -> Self {
        Self {
            files: SimDisk::new(seed),
            cold: Some(SimBlocks::new(seed)),
        }
    }

    pub(super) fn untiered(files: SimDisk) -> Self {
        Self { files, cold: None }
    }
}

/// Counts the output for a client that does not read. The test can see all of it, as if it had looked into the poller.
struct FullSocket {
    /// The bytes that the kernel takes.
    capacity: usize,
    given: usize,
    /// The replies that did not fit completely, which a poller keeps.
    kept: Vec<ReplyBuf>,
}

impl FullSocket {
    const fn unsent(&self) -> usize {
        self.given.saturating_sub(self.capacity)
    }
}

/// A running server. Like the event loop, it runs an iteration only after an event or when the engine is due.
pub(super) struct Node {
    pub(super) engine: Engine,
    pub(super) process: SimProcess,
    pub(super) disks: Disks,
    pub(super) meter: Rc<Meter>,
    pub(super) now: Micros,
    /// How far the wall clock is ahead of the true time.
    pub(super) clock_error: Micros,
    /// The attempts of the engine to connect to its primary, which the test must answer.
    pub(super) dialled: Vec<ConnectTicket>,
    /// The connections from which the engine wants no bytes now.
    pub(super) paused: Vec<ConnId>,
    out: Outbox,
    bell: Arc<Bell>,
    /// When the engine wants its next iteration.
    due: Micros,
    /// The bytes that each open connection has received and the test has not taken.
    received: BTreeMap<ConnId, Vec<u8>>,
    /// The same for the connection that was closed last.
    last_closed: Option<(ConnId, Vec<u8>)>,
    /// The sockets whose clients do not read.
    full_sockets: BTreeMap<ConnId, FullSocket>,
    /// The connections that end when their peers read again.
    closing: Vec<ConnId>,
    opened: u32,
    iterations: u64,
}

impl Node {
    /// Starts a server with these lines of configuration, and lets it load its files.
    pub(super) fn start(disks: &Disks, lines: &str, seed: u64, now: Micros) -> Self {
        let mut node = Self::launch(disks, lines, seed, now);
        node.load(|_| Ok(())).expect("nothing is checked");
        node
    }

    /// Starts a server, which has not loaded its files yet.
    pub(super) fn launch(disks: &Disks, lines: &str, seed: u64, now: Micros) -> Self {
        let meter = Rc::<Meter>::default();
        let bell = Arc::<Bell>::default();
        let process = SimProcess::new(disks.files.clone(), seed);
        process.set_meter(Rc::clone(&meter));
        process.set_pace(ChildPace::AtOnce {
            reported_after: seed % 40,
        });
        disks.files.set_wake(Arc::<Bell>::clone(&bell));
        let store =
            |io| Box::new(LogStore::new(Box::new(io), LogSizes::TINY)) as Box<dyn ColdStore>;
        let options = || EngineOptions {
            config: read_config([CONFIG, lines].concat().as_bytes()),
            host: process.host(),
            disk: Rc::new(RefCell::new(disks.files.clone())),
            persistence: PERSISTENCE_MODES,
            policies: POLICIES,
            compressors: COMPRESSORS,
            ack_policies: ACK_POLICIES,
            cold: disks.cold.clone().map(store),
            ..options(seed)
        };
        // The memory of an empty server does not count, so that a small `maxmemory` leaves room for values.
        let engine = meter.ignore(|| meter.measure(|| Engine::new(options())));
        let mut node = Self {
            engine: engine.expect("the server starts"),
            process,
            disks: disks.clone(),
            meter,
            now,
            clock_error: Micros(0),
            dialled: Vec::new(),
            paused: Vec::new(),
            out: Outbox::default(),
            bell,
            due: now,
            received: BTreeMap::new(),
            last_closed: None,
            full_sockets: BTreeMap::new(),
            closing: Vec::new(),
            opened: 0,
            iterations: 0,
        };
        let meter = Rc::clone(&node.meter);
        meter.ignore(|| node.call(|engine, out| engine.start(at(now.0), "none", out)));
        node
    }

    /// Lets the server load its files, and calls `between` before each iteration and at the end.
    pub(super) fn load(
        &mut self,
        mut between: impl FnMut(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        for _ in 0..ITERATIONS_MAX {
            between(self)?;
            if self.process.is_ready() {
                return Ok(());
            }
            self.tick_at_once();
        }
        panic!("loading hangs");
    }

    /// Lets the disks work, and runs an iteration. The clock of the engine stands still, so that no key expires.
    pub(super) fn tick_at_once(&mut self) {
        if let Some(cold) = &self.disks.cold {
            let _wakes = cold.advance(cold.next_end().unwrap_or(self.now));
        }
        self.disks.files.tick();
        self.tick();
        assert_eq!(self.engine.failure(), None, "the files cannot be loaded");
    }

    /// Ends the process while the clock stands still: by `SHUTDOWN` with these arguments, or else by a kill.
    pub(super) fn stop(mut self, arguments: Option<&str>) {
        if let Some(arguments) = arguments {
            let conn = self.connect();
            self.send(conn, &[format!("SHUTDOWN {arguments}")]);
            let has_exited = (0..ITERATIONS_MAX).any(|_| {
                self.tick_at_once();
                self.engine.is_finished()
            });
            assert!(has_exited, "SHUTDOWN gives {:?}", self.take_replies(conn));
        }
        self.kill();
    }

    /// Calls the engine, measures its memory, and does what it asks for.
    fn call(&mut self, work: impl FnOnce(&mut Engine, &mut Outbox)) {
        self.meter.measure(|| work(&mut self.engine, &mut self.out));
        while let Some(action) = self.out.actions.pop() {
            match action {
                Action::Connect { ticket, .. } => self.dialled.push(ticket),
                // As with a real poller, a graceful close waits until the peer has read its output.
                Action::Close(conn, Close::Graceful) if self.unsent(conn) > 0 => {
                    self.closing.push(conn);
                }
                Action::Close(conn, _) => self.close(conn),
                Action::Pause(conn, Reading::Off) => self.paused.extend([conn]),
                Action::Pause(conn, Reading::On) => self.paused.retain(|it| *it != conn),
                Action::SetShare(..) | Action::Options(_) | Action::Unlisten(_) => {}
                Action::Fill { .. } => panic!("the clients send no large words"),
            }
        }
    }

    fn clock(&self) -> Now {
        let mut now = at(self.now.0);
        now.unix_us += self.clock_error.0;
        now
    }

    fn event(&mut self, event: Event<'_>) {
        let now = self.clock();
        self.due = self.now;
        self.call(|engine, out| engine.on_event(now, event, out));
    }

    /// A connection in the lowest free slot, so that it may get the slot of one that is closed.
    fn open(&mut self) -> ConnId {
        let is_free = |slot: &u32| self.received.keys().all(|conn| conn.slot != *slot);
        self.opened += 1;
        let conn = ConnId {
            slot: (0..u32::MAX).find(is_free).expect("a slot is free"),
            generation: self.opened,
        };
        self.received.insert(conn, Vec::new());
        conn
    }

    /// Opens the connection of a client.
    pub(super) fn connect(&mut self) -> ConnId {
        let conn = self.open();
        let here = Endpoint::Ip(([127, 0, 0, 1], 6379).into());
        let socket_info = self.meter.measure(|| {
            Box::new(SocketInfo {
                peer: here.clone(),
                local: here,
                descriptor: -1,
            })
        });
        self.event(Event::Accepted {
            conn,
            listener: ListenerId::clients(0),
            socket_info,
            certificate_users: None,
        });
        conn
    }

    /// Lets an attempt to connect succeed.
    pub(super) fn complete(&mut self, ticket: ConnectTicket) -> ConnId {
        let conn = self.open();
        self.call(|engine, _| engine.on_connect_started(ticket, Ok(conn)));
        let result = Ok(());
        self.event(Event::Connected { conn, result });
        conn
    }

    pub(super) fn close(&mut self, conn: ConnId) {
        if let Some(bytes) = self.received.remove(&conn) {
            self.last_closed = Some((conn, bytes));
            self.meter.measure(|| drop(self.full_sockets.remove(&conn)));
            let result = Ok(());
            self.event(Event::Closed { conn, result });
        }
    }

    /// Sends the process SIGTERM.
    pub(super) fn terminate(&mut self) {
        self.process.terminate();
        self.event(Event::Woken);
    }

    /// The peer closes its sending side.
    pub(super) fn half_close(&mut self, conn: ConnId) {
        self.event(Event::EndOfInput { conn });
    }

    pub(super) fn deliver(&mut self, conn: ConnId, bytes: &mut [u8]) {
        if !bytes.is_empty() {
            self.event(Event::Received { conn, bytes });
        }
    }

    /// Delivers commands at once. Their words are separated by spaces.
    pub(super) fn send(&mut self, conn: ConnId, commands: &[impl AsRef<str>]) {
        let wire = |line: &str| request(&line.split(' ').collect::<Vec<_>>());
        let requests: Vec<_> = commands.iter().map(|line| wire(line.as_ref())).collect();
        self.deliver(conn, &mut requests.concat());
    }

    /// The bytes that `conn` has received since the last call; `None` if it is closed.
    pub(super) fn take_bytes(&mut self, conn: ConnId) -> Option<Vec<u8>> {
        self.received.get_mut(&conn).map(std::mem::take)
    }

    /// The bytes that the test has not taken from `conn`, which must be the connection that was closed last.
    pub(super) fn take_last_bytes(&mut self, conn: ConnId) -> Vec<u8> {
        let last = self.last_closed.take_if(|(closed, _)| *closed == conn);
        last.expect("the connection was closed last").1
    }

    /// Lets the socket of `conn` take only `capacity` more bytes.
    pub(super) fn stop_reading(&mut self, conn: ConnId, capacity: usize) {
        self.full_sockets.insert(
            conn,
            FullSocket {
                capacity,
                given: 0,
                kept: Vec::new(),
            },
        );
    }

    /// Ends [`Self::stop_reading`].
    pub(super) fn resume_reading(&mut self, conn: ConnId) {
        let unsent = self.unsent(conn);
        self.meter.measure(|| drop(self.full_sockets.remove(&conn)));
        if self.closing.contains(&conn) {
            self.close(conn);
        } else if unsent > 0 {
            self.event(Event::Drained { conn });
        }
    }

    /// The bytes of output for which the socket of `conn` has no room.
    pub(super) fn unsent(&self, conn: ConnId) -> usize {
        self.full_sockets.get(&conn).map_or(0, FullSocket::unsent)
    }

    /// The complete replies that `conn` has received since the last call.
    pub(super) fn take_replies(&mut self, conn: ConnId) -> Vec<Value> {
        let mut replies = Vec::new();
        let Some(bytes) = self.received.get_mut(&conn) else {
            return replies;
        };
        let mut used = 0;
        while let Some((reply, len)) =
            Value::decode(&bytes[used..]).expect("replies are well-formed")
        {
            replies.push(reply);
            used += len;
        }
        bytes.drain(..used);
        replies
    }

    fn has_background_work(&self) -> bool {
        self.disks.files.is_busy() || self.process.has_child()
    }

    /// Whether the engine sleeps, and no disk or child will wake it.
    pub(super) fn is_idle(&self) -> bool {
        let cold = self.disks.cold.as_ref().and_then(SimBlocks::next_end);
        let is_woken = self.bell.0.load(Ordering::Relaxed);
        self.due > self.now.plus(IDLE_SLEEP)
            && cold.is_none()
            && !is_woken
            && !self.has_background_work()
    }

    /// When something happens next without the clients.
    pub(super) fn next_event(&self) -> Micros {
        let cold = self.disks.cold.as_ref().and_then(SimBlocks::next_end);
        let tick = self.has_background_work().then_some(self.now.plus(TICK));
        let next = cold.into_iter().chain(tick).fold(self.due, Micros::min);
        next.max(self.now.plus(ITERATION))
    }

    /// Moves the clock, and runs an iteration if there is a reason for one.
    pub(super) fn advance(&mut self, now: Micros) {
        // Only an event tells the engine that the clock has moved within an iteration. Without one, collected requests would
        // expire keys by the old time while TIME shows the new one.
        let is_within_iteration = self.due <= self.now;
        self.now = now;
        if self.has_background_work() {
            self.meter.measure(|| self.disks.files.tick());
            self.process.tick();
        }
        let has_ended = self.disks.cold.as_ref().is_some_and(|it| it.advance(now));
        if self.bell.0.swap(false, Ordering::Relaxed) || has_ended || is_within_iteration {
            self.event(Event::Woken);
        }
        if self.due <= now && !self.engine.is_finished() {
            self.tick();
        }
    }

    /// Ends an iteration without moving the clock.
    pub(super) fn tick(&mut self) {
        let now = self.clock();
        let mut received = std::mem::take(&mut self.received);
        self.meter.measure(|| {
            self.engine.end_iteration(now, &mut self.out);
            self.engine
                .drain_replies(&mut |conn, reply: &mut ReplyBuf| {
                    if let Some(bytes) = received.get_mut(&conn) {
                        let _unmeasured = unmeasured();
                        bytes.append(&mut reply.to_vec());
                    }
                    let unsent = self.full_sockets.get_mut(&conn).map_or(0, |socket| {
                        socket.given += reply.len();
                        if socket.unsent() > 0 {
                            socket.kept.push(std::mem::take(reply));
                        }
                        socket.unsent()
                    });
                    reply.clear(0);
                    unsent
                });
        });
        self.received = received;
        self.iterations += 1;
        let period = by_depth(QUICK_ITERATIONS_PER_CHECK, 1);
        if self
            .iterations
            .is_multiple_of(period * ITERATIONS_PER_DATA_CHECK)
        {
            self.engine.check();
        } else if self.iterations.is_multiple_of(period) {
            self.engine.check_without_data();
        }
        let sleep = self.engine.wait_timeout(now);
        self.due = sleep.map_or(Micros::NEVER, |sleep| self.now.plus(sleep));
        self.call(|_, _| {});
    }

    /// Lets time pass until `is_done` returns true.
    pub(super) fn until(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> bool) {
        for _ in 0..ITERATIONS_MAX {
            if is_done(self) {
                return;
            }
            self.advance(self.next_event());
        }
        panic!("this never happens: {what}");
    }

    /// Sends commands, and returns their replies. Time passes only if the engine sleeps, or needs many iterations.
    pub(super) fn ask_all(&mut self, conn: ConnId, commands: &[impl AsRef<str>]) -> Vec<Value> {
        self.send(conn, commands);
        self.tick();
        let mut replies = self.take_replies(conn);
        for _ in 0..ITERATIONS_AT_ONCE_MAX {
            if replies.len() < commands.len() && self.due <= self.now {
                self.tick();
                replies.append(&mut self.take_replies(conn));
            }
        }
        self.until("all replies arrive", |node| {
            replies.append(&mut node.take_replies(conn));
            replies.len() >= commands.len()
        });
        replies
    }

    pub(super) fn ask(&mut self, conn: ConnId, command: &str) -> Value {
        self.ask_all(conn, &[command]).remove(0)
    }

    /// A number from INFO.
    pub(super) fn metric(&mut self, conn: ConnId, name: &str) -> u64 {
        let sections = if name.starts_with("tiered") {
            "INFO tiered"
        } else if name.starts_with("compression") {
            "INFO compression"
        } else {
            "INFO memory stats persistence"
        };
        let info = Info::new(self.ask(conn, sections).text());
        info.number(name).expect("a number")
    }

    /// Ends the process at once. The files stay as they are.
    pub(super) fn kill(self) {
        let disks = self.disks.clone();
        disks.files.crash_process();
        match &disks.cold {
            Some(cold) => cold.kill(self),
            None => drop(self),
        }
        disks.files.crash_process();
    }
}

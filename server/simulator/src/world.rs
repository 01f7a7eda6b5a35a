//! The state of a simulation, which its handles and connections share.

use crate::error::{Error, ErrorKind, Result};
use crate::parts::{CrashKind, Machines, NetworkQuality, NodeId, Program, SimDisk, Traffic};
use crate::programs::{Idle, Report, Reporter, Reports, SentinelProgram, ServerProgram};
use crate::timeline::Timeline;
use crate::wire;
use dovetail_base::Micros;
use dovetail_resp::{Value, ValueReader};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The multicast addresses for documentation (RFC 5771). Operating systems refuse TCP connections to multicast addresses,
/// so a client that escapes from its simulation cannot reach a real server.
const SUBNET: Ipv4Addr = Ipv4Addr::new(233, 252, 0, 0);
const MACHINES_MAX: usize = 200;
/// The longest span of time that one call accepts. Timers fire all the while, so a simulated day costs seconds or minutes.
const SPAN_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// A wait without a timeout fails after this time.
const PATIENCE: Micros = Micros::from_secs(600);
/// A wait with a timeout of zero takes this long if it fails, so that a loop that polls still reaches its end.
const POLL: Micros = Micros(100);
/// How long the simulator waits for the replies to its own commands.
const INSPECTION_TIMEOUT: Micros = Micros::from_millis(250);
/// A server starts after a random part of this time, so that the timers of different servers are out of phase.
const START_DELAY_MAX: Micros = Micros::from_millis(100);
/// 2025-01-01 00:00:00 UTC.
const DEFAULT_START: Micros = Micros::from_secs(1_735_689_600);

/// The number of simulations so far. It only tells their nodes apart, and has no effect on a run.
static SIMULATIONS: AtomicU64 = AtomicU64::new(0);

/// A machine of a [`Simulation`](crate::Simulation): a server, a sentinel or a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node {
    simulation: u64,
    id: NodeId,
    address: SocketAddr,
}

impl Node {
    /// Its address. The port is 6379 for a server, 26379 for a sentinel, and 0 for a client.
    #[must_use]
    pub const fn address(self) -> SocketAddr {
        self.address
    }

    pub(crate) const fn is_client(self) -> bool {
        self.address.port() == 0
    }
}

impl From<Node> for SocketAddr {
    fn from(node: Node) -> Self {
        node.address
    }
}

/// The end of a wait.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    at: Micros,
    timeout: Option<Duration>,
}

impl Deadline {
    /// The error of a wait for `what` that has reached this deadline.
    pub(crate) fn error(self, what: &str) -> Error {
        match self.timeout {
            Some(Duration::ZERO) => Error::new(
                ErrorKind::WouldBlock,
                format!("would have to wait for {what}"),
            ),
            Some(timeout) => Error::new(
                ErrorKind::TimedOut,
                format!("timed out after waiting {timeout:?} for {what}"),
            ),
            None => Error::new(
                ErrorKind::Stuck,
                format!("gave up after waiting ten minutes for {what}: set a timeout"),
            ),
        }
    }
}

/// A duration in microseconds, rounded up.
pub(crate) fn span(duration: Duration) -> Result<Micros> {
    match u64::try_from(duration.as_nanos().div_ceil(1000)) {
        Ok(micros) if duration <= SPAN_MAX => Ok(Micros(micros)),
        _ => Err(Error::misuse(format!(
            "{duration:?} is longer than the limit of 24 hours"
        ))),
    }
}

/// A reply that a client will lose.
#[derive(Debug)]
pub(crate) struct PlannedLoss {
    pub(crate) client: Node,
    /// The name of the command; `None` for any.
    pub(crate) command: Option<String>,
}

/// The state of the process on a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Process {
    Running,
    Paused,
    Down,
}

/// The process on a client's machine. Its code is the test's, so the simulator can only refuse its calls while it does not run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientProcess {
    state: Process,
    pub(crate) crashes: u64,
}

/// A simulation.
#[derive(Debug)]
pub(crate) struct World {
    number: u64,
    pub(crate) seed: u64,
    pub(crate) machines: Machines,
    pub(crate) nodes: Vec<Node>,
    /// The machines that are also cut off from those that are added later.
    pub(crate) isolated: Vec<Node>,
    pub(crate) planned_losses: Vec<PlannedLoss>,
    pub(crate) timeline: Timeline,
    /// The disk of each server and sentinel.
    disks: BTreeMap<Node, SimDisk>,
    clients: BTreeMap<Node, ClientProcess>,
    began: Micros,
    reports: Reports,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let mut machines = Machines::new(seed, None);
        machines.set_subnet(SUBNET);
        machines.set_unix_us(DEFAULT_START.0);
        // Splitting and postponing transfers tests the server's parser, not the application, and costs iterations.
        machines.set_quality(NetworkQuality {
            late: 0,
            whole: 256,
            ..NetworkQuality::default()
        });

        Self {
            number: SIMULATIONS.fetch_add(1, Ordering::Relaxed),
            seed,
            began: machines.now(),
            machines,
            nodes: Vec::new(),
            isolated: Vec::new(),
            planned_losses: Vec::new(),
            timeline: Timeline::default(),
            disks: BTreeMap::new(),
            clients: BTreeMap::new(),
            reports: Reports::default(),
        }
    }

    /// Adds a line to the timeline.
    pub(crate) fn note(&mut self, actor: &str, text: &str) {
        self.timeline.note(self.elapsed(), actor, text);
    }

    /// Adds a line about a machine to the timeline.
    pub(crate) fn note_about(&mut self, node: Node, text: &str) {
        self.timeline
            .note(self.elapsed(), self.machines.name(node.id), text);
    }

    /// Adds a line about a machine to the verbose timeline only.
    pub(crate) fn detail_about(&mut self, node: Node, text: &str) {
        self.timeline
            .detail(self.elapsed(), self.machines.name(node.id), text);
    }

    /// Moves the reports of the programs to the timeline. Returns why a program has failed, if one has.
    fn read_reports(&mut self) -> Option<String> {
        let mut failure = None;
        for (name, report) in self.reports.take() {
            match report {
                Report::Line(event, line) => self.timeline.log(self.elapsed(), &name, event, &line),
                Report::Ended => self.note(&name, "exits"),
                Report::Failed(why) => {
                    self.note(&name, &format!("fails: {why}"));
                    failure = Some(format!("{name} cannot start: {why}"));
                }
            }
        }
        failure
    }
}

/// Machines.
impl World {
    /// The machine behind a handle.
    pub(crate) fn id(&self, node: Node) -> Result<NodeId> {
        if node.simulation != self.number {
            return Err(Error::misuse("the node belongs to another simulation"));
        }
        Ok(node.id)
    }

    pub(crate) fn name(&self, node: Node) -> Result<&str> {
        Ok(self.machines.name(self.id(node)?))
    }

    /// The machine behind a handle, which must be a client.
    pub(crate) fn client(&self, node: Node) -> Result<NodeId> {
        let name = self.name(node)?;
        if !node.is_client() {
            return Err(Error::misuse(format!("{name} is not a client")));
        }
        Ok(node.id)
    }

    /// The machine behind a handle, which must be a server or a sentinel.
    pub(crate) fn program(&self, node: Node) -> Result<NodeId> {
        let name = self.name(node)?;
        if node.is_client() {
            return Err(Error::misuse(format!(
                "{name} is a client, not a server or a sentinel"
            )));
        }
        Ok(node.id)
    }

    pub(crate) fn process(&self, node: Node) -> Result<Process> {
        let id = self.id(node)?;
        Ok(match self.clients.get(&node) {
            Some(client) => client.state,
            None if self.machines.is_running(id) => Process::Running,
            None if self.machines.is_alive(id) => Process::Paused,
            None => Process::Down,
        })
    }

    /// Fails unless the process on a machine is in one of the `allowed` states.
    pub(crate) fn expect(&self, node: Node, allowed: &[Process]) -> Result<()> {
        let word = match self.process(node)? {
            state if allowed.contains(&state) => return Ok(()),
            Process::Running => "running",
            Process::Paused => "paused",
            Process::Down => "down",
        };
        Err(Error::misuse(format!("{} is {word}", self.name(node)?)))
    }

    /// The process of a client, which must be running.
    pub(crate) fn running_client(&self, node: Node) -> Result<ClientProcess> {
        self.client(node)?;
        self.expect(node, &[Process::Running])?;
        Ok(self.clients[&node])
    }

    pub(crate) fn find(&self, name: &str) -> Option<Node> {
        let mut nodes = self.nodes.iter().copied();
        nodes.find(|node| self.machines.name(node.id) == name)
    }

    /// The name of the machine with this address, or else the address.
    pub(crate) fn describe(&self, address: SocketAddr) -> String {
        match self.nodes.iter().find(|node| node.address == address) {
            Some(node) => self.machines.name(node.id).to_owned(),
            None => address.to_string(),
        }
    }

    /// A text file in the directory of a server or a sentinel, which need not be running.
    pub(crate) fn read_file(&self, node: Node, name: &str) -> Option<String> {
        let path = Path::new(SimDisk::HOME).join(name);
        let bytes = self.disks.get(&node)?.peek(&path)?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The IP addresses of the next `count` machines. Fails if there is no room for them.
    pub(crate) fn next_ips(&self, count: usize) -> Result<Vec<IpAddr>> {
        if count > MACHINES_MAX - self.nodes.len() {
            return Err(Error::misuse(format!(
                "a simulation has at most {MACHINES_MAX} machines"
            )));
        }
        Ok(self.machines.next_addresses(count).collect())
    }

    pub(crate) fn add_client(&mut self, name: &str) -> Result<Node> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if name.is_empty() || !name.bytes().all(is_allowed) {
            return Err(Error::misuse(format!(
                "{name:?} is not a name of letters, digits, '-', '_' and '.'"
            )));
        }
        if self.find(name).is_some() {
            return Err(Error::misuse(format!(
                "there is a machine called {name} already"
            )));
        }

        let client = self.add(name, Box::new(Idle))?;
        let process = ClientProcess {
            state: Process::Running,
            crashes: 0,
        };
        self.clients.insert(client, process);
        Ok(client)
    }

    pub(crate) fn add_server(&mut self, directives: &[String]) -> Result<Node> {
        let delay = self.machines.rng().below(START_DELAY_MAX.0);
        self.advance(Micros(delay));

        let reporter = self.reporter("server");
        let name = Rc::clone(&reporter.name);
        let disk = SimDisk::new(self.machines.rng().bits());
        let program = ServerProgram::new(disk.clone(), directives, reporter);
        let server = self.add(&name, Box::new(program))?;
        self.disks.insert(server, disk);
        self.start_first_time(server)?;
        Ok(server)
    }

    /// Starts a sentinel for each file, all at once: one that finds another missing waits a second before it tries again.
    pub(crate) fn add_sentinels(&mut self, files: &[Vec<String>]) -> Result<Vec<Node>> {
        let mut sentinels = Vec::new();
        for lines in files {
            let reporter = self.reporter("sentinel");
            let name = Rc::clone(&reporter.name);
            let disk = SimDisk::new(self.seed);
            let program = SentinelProgram::new(disk.clone(), lines, reporter);
            let sentinel = self.add(&name, Box::new(program))?;
            self.disks.insert(sentinel, disk);
            sentinels.push(sentinel);
        }

        for sentinel in &sentinels {
            self.start_first_time(*sentinel)?;
        }
        Ok(sentinels)
    }

    /// A reporter with the first free name of `kind` and a number.
    fn reporter(&self, kind: &str) -> Reporter {
        let mut names = (1..=self.nodes.len() + 1).map(|number| format!("{kind}{number}"));
        let name = names.find(|name| self.find(name).is_none());
        Reporter::new(&name.unwrap_or_default(), Rc::clone(&self.reports))
    }

    fn start_first_time(&mut self, node: Node) -> Result<()> {
        self.note_about(node, &format!("starts at {}", node.address));
        self.start(node)
    }

    fn add(&mut self, name: &str, program: Box<dyn Program>) -> Result<Node> {
        let address = SocketAddr::new(self.next_ips(1)?[0], program.port().unwrap_or(0));
        let id = self.machines.add_stopped(name, program);
        let isolated: Vec<NodeId> = self.isolated.iter().map(|node| node.id).collect();
        self.machines.partition(&[id], &isolated, Traffic::Held);

        let node = Node {
            simulation: self.number,
            id,
            address,
        };
        self.nodes.push(node);
        if !node.is_client() {
            self.timeline.set_name(address, name);
        }
        Ok(node)
    }

    /// Starts a program that does not run, and lets it make its first iteration.
    pub(crate) fn start(&mut self, node: Node) -> Result<()> {
        if let Some(client) = self.clients.get_mut(&node) {
            client.state = Process::Running;
            self.machines.net(node.id).set_power(true);
            return Ok(());
        }

        self.machines.start(node.id);
        self.machines.step(self.machines.now());
        self.read_reports()
            .map_or(Ok(()), |why| Err(Error::config(why)))
    }

    /// Ends a program that runs.
    pub(crate) fn kill(&mut self, node: Node, crash: CrashKind) {
        if let Some(client) = self.clients.get_mut(&node) {
            client.state = Process::Down;
            client.crashes += 1;
            let net = self.machines.net(node.id);
            return match crash {
                CrashKind::Process => net.end_process(),
                CrashKind::Power => net.set_power(false),
            };
        }

        self.machines.kill(node.id, crash);
        // The caller says how the program has ended.
        self.reports.take();
    }

    pub(crate) fn pause(&mut self, node: Node) {
        match self.clients.get_mut(&node) {
            Some(client) => client.state = Process::Paused,
            None => self.machines.freeze(node.id),
        }
    }

    pub(crate) fn resume(&mut self, node: Node) {
        match self.clients.get_mut(&node) {
            Some(client) => client.state = Process::Running,
            None => self.machines.unfreeze(node.id),
        }
    }
}

/// Time.
impl World {
    pub(crate) fn elapsed(&self) -> Micros {
        self.machines.now().minus(self.began)
    }

    pub(crate) fn deadline(&self, timeout: Option<Duration>) -> Result<Deadline> {
        let span = match timeout {
            None => PATIENCE,
            Some(Duration::ZERO) => POLL,
            Some(timeout) => span(timeout)?,
        };
        let at = self.machines.now().plus(span);
        Ok(Deadline { at, timeout })
    }

    /// Advances to the next event. Returns false instead if the deadline has come.
    pub(crate) fn step_towards(&mut self, deadline: Deadline) -> bool {
        let has_time = self.machines.now() < deadline.at;
        if has_time {
            self.step(deadline.at);
        }
        has_time
    }

    /// Advances by `pace`, but not beyond the deadline. Returns false instead if the deadline has come.
    pub(crate) fn advance_towards(&mut self, deadline: Deadline, pace: Micros) -> bool {
        let left = deadline.at.minus(self.machines.now());
        self.advance(left.min(pace));
        left > Micros(0)
    }

    pub(crate) fn advance(&mut self, span: Micros) {
        let until = self.machines.now().plus(span);
        while self.machines.now() < until {
            self.step(until);
        }
    }

    fn step(&mut self, until: Micros) {
        let has_work_now = self.machines.has_activity();
        self.machines.step(if has_work_now {
            self.machines.now()
        } else {
            until
        });
        self.read_reports();
    }

    /// Sends commands to a program on the simulator's own behalf: past all partitions, and without a line in the timeline.
    /// Returns the replies, or `None` if the program does not answer.
    pub(crate) fn inspect(&mut self, node: Node, commands: &[&[&str]]) -> Option<Vec<Value>> {
        if !self.machines.is_running(node.id) {
            return None;
        }
        let mut peer = self.machines.connect(node.id)?;
        for command in commands {
            peer.write(&wire::request(command));
        }

        let until = self.machines.now().plus(INSPECTION_TIMEOUT);
        let mut reader = ValueReader::new(wire::VALUE_BYTES_MAX);
        let mut replies = Vec::new();
        while replies.len() < commands.len() && self.machines.now() < until {
            self.step(until);
            let mut bytes = Vec::new();
            peer.read(&mut bytes)?;
            reader.push(&bytes);
            while let Some(reply) = reader.pull().ok()? {
                replies.push(reply);
            }
        }
        (replies.len() == commands.len()).then_some(replies)
    }
}

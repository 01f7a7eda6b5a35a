//! Machines that run programs, on one simulated network and clock.
//!
//! Shape: time jumps from event to event: bytes arrive at a machine, or the timer of a program expires. A
//! program sees the clock of its machine, which may be wrong. A test adds the machines, lets time pass and
//! injects faults; everything else follows from the seed.
//! Invariant: the same seed and the same calls give the same events.

mod announcer;
mod node;

pub use node::Checks;

use super::meter::Meter;
use super::net::{NetworkQuality, SimNetwork, SimPeer, Traffic};
use dovetail_base::rng::Rng;
use dovetail_base::{Endpoint, ListenerId, Micros, Now};
use dovetail_seam::host::BusyNotice;
use dovetail_seam::machine::Machine;
use node::Node;
use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::rc::Rc;

/// The monotonic time at the start of a run.
const BEGINNING: Micros = Micros::from_secs(1_000);
/// The wall clock at monotonic time 0, in microseconds since the unix epoch.
const EPOCH_US: u64 = 1_700_000_000_000_000;
/// The shortest time between two iterations of a program.
const ITERATION_US: u64 = 20;
/// The delay between two machines without faults.
const DELAY: RangeInclusive<Micros> = Micros(50)..=Micros(400);
/// The number of events that are kept for the message of a failed run.
const EVENTS_MAX: usize = 600;

/// Names a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(usize);

/// How a program crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashKind {
    /// The process is killed: the operating system closes its files and connections.
    Process,
    /// The machine loses its power: other machines do not notice, and unsynced data may be lost.
    Power,
}

/// What a program gets at its start.
#[derive(Clone, Copy, Debug)]
pub struct StartInfo {
    /// Seed of its random numbers.
    pub seed: u64,
    /// The clocks of the machine.
    pub now: Now,
    /// The machine's address.
    pub ip: IpAddr,
}

/// A program that a machine runs, and restarts after crashes.
pub trait Program: std::fmt::Debug {
    /// Starts the program.
    fn start(&mut self, start: StartInfo) -> Box<dyn Machine>;
    /// The port that it listens on, if any.
    fn port(&self) -> Option<u16> {
        None
    }
    /// All listeners that it has, with their ports.
    fn listeners(&self) -> Vec<(ListenerId, u16)> {
        let port = self.port().into_iter();
        port.map(|port| (ListenerId::clients(0), port)).collect()
    }
    /// Lets background work, such as disk syncs, take a step. Returns whether there is more.
    fn tick(&mut self) -> bool {
        false
    }
    /// What counts the memory of the process, while it runs.
    fn meter(&self) -> Option<Rc<Meter>> {
        None
    }
    /// For how long the last iteration has blocked the process, if it has.
    fn take_stall(&mut self) -> Option<Micros> {
        None
    }
    /// For how long a disk call of the last iteration has blocked the process, if one has.
    fn take_disk_stall(&mut self) -> Option<Micros> {
        None
    }
    /// The notice that the last iteration has scheduled, if it has.
    fn take_notice(&mut self) -> Option<BusyNotice> {
        None
    }
    /// The log lines since the last call.
    fn take_lines(&mut self) -> Vec<String> {
        Vec::new()
    }
    /// The test ends all faults: cancels those that are still to come.
    fn on_repair(&mut self) {}
    /// The program has ended or crashed.
    fn on_end(&mut self, _crash: CrashKind) {}
}

/// The machines of a simulation, with their network and the true time.
#[derive(Debug)]
pub struct Machines {
    /// The network as the test sees it: from a machine of its own, without delays.
    net: SimNetwork,
    /// The machines get the addresses that follow this one.
    subnet: Ipv4Addr,
    now: Micros,
    /// The wall clock at monotonic time 0, in microseconds since the unix epoch.
    epoch_us: u64,
    checks: Option<Checks>,
    rng: Rng,
    nodes: Vec<Node>,
    /// When the timer of each node expires. A list of their own is quicker to search than the nodes.
    dues: Vec<Micros>,
    /// The machines that no repair starts again.
    retired: Vec<NodeId>,
    events: VecDeque<String>,
}

impl Machines {
    /// A network without machines. With `checks`, the programs assert their invariants while they run.
    #[must_use]
    pub fn new(seed: u64, checks: Option<Checks>) -> Self {
        let net = SimNetwork::new(seed);
        net.advance(BEGINNING);
        net.set_quality(NetworkQuality {
            late: 4,
            whole: 240,
            ..NetworkQuality::default()
        });
        Self {
            net,
            subnet: Ipv4Addr::new(10, 0, 0, 0),
            now: BEGINNING,
            epoch_us: EPOCH_US,
            checks,
            rng: Rng::new(seed ^ 0xc105),
            nodes: Vec::new(),
            dues: Vec::new(),
            retired: Vec::new(),
            events: VecDeque::new(),
        }
    }

    /// Changes how the network splits and delays transfers.
    pub fn set_quality(&self, quality: NetworkQuality) {
        self.net.set_quality(quality);
    }

    /// Sets the subnet of the machines that are added from now on.
    pub(crate) fn set_subnet(&mut self, subnet: Ipv4Addr) {
        self.subnet = subnet;
    }

    /// Adds a machine and starts its program.
    ///
    /// # Panics
    /// When there are 65,535 already.
    pub fn add(&mut self, name: &str, program: Box<dyn Program>) -> NodeId {
        let node = self.add_stopped(name, program);
        self.start(node);
        node
    }

    /// Adds a machine without starting its program.
    pub(crate) fn add_stopped(&mut self, name: &str, program: Box<dyn Program>) -> NodeId {
        let net = self.net.machine(ip_of(self.subnet, self.nodes.len()));
        for other in &self.nodes {
            net.set_delay(other.net(), DELAY);
            other.net().set_delay(&net, DELAY);
        }
        self.nodes
            .push(Node::new(name, net, program, self.epoch_us, self.checks));
        self.dues.push(Micros::NEVER);
        NodeId(self.nodes.len() - 1)
    }

    /// The network as a machine sees it.
    pub(crate) fn net(&self, node: NodeId) -> &SimNetwork {
        self.nodes[node.0].net()
    }

    /// What a correct wall clock shows, in microseconds since the unix epoch.
    pub(crate) fn unix_us(&self) -> u64 {
        self.epoch_us + self.now.0
    }

    /// Sets the wall clock of the machines that are added from now on.
    pub(crate) fn set_unix_us(&mut self, unix_us: u64) {
        self.epoch_us = unix_us.saturating_sub(self.now.0);
    }

    /// The IP addresses that the next `count` machines will get.
    pub fn next_addresses(&self, count: usize) -> impl Iterator<Item = IpAddr> + use<> {
        let subnet = self.subnet;
        let indices = (self.nodes.len()..).take(count);
        indices.map(move |index| ip_of(subnet, index))
    }

    /// Checks all data of each program after so many of its turns, because there are many programs.
    pub fn check_data_after(&mut self, iterations: u64) {
        for node in &mut self.nodes {
            node.check_data_after(iterations);
        }
    }

    /// All machines.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.nodes.len()).map(NodeId)
    }

    /// The address on which a machine's program listens.
    ///
    /// # Panics
    /// When it does not listen.
    #[must_use]
    pub fn address(&self, node: NodeId) -> SocketAddr {
        let node = &self.nodes[node.0];
        let port = node.port().expect("the program listens");
        SocketAddr::new(node.net().ip(), port)
    }

    /// A machine's name.
    #[must_use]
    pub fn name(&self, node: NodeId) -> &str {
        self.nodes[node.0].name()
    }

    /// The true time, which a correct monotonic clock shows.
    #[must_use]
    pub fn now(&self) -> Micros {
        self.now
    }

    /// The random numbers of this run.
    pub fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// Records an event for the message of a failed run.
    pub fn log_event(&mut self, what: &str) {
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        let now = self.now.0;
        let line = format!("{:4}.{:06} {what}", now / 1_000_000, now % 1_000_000);
        self.events.push_back(line);
    }

    /// The last events.
    #[must_use]
    pub fn event_log(&self) -> String {
        let lines = self.events.iter();
        lines.flat_map(|line| ["  ", line, "\n"]).collect()
    }
}

/// Time.
impl Machines {
    /// Advances the clock to the next event, but not beyond `until`, and runs the programs that are due.
    pub fn step(&mut self, until: Micros) {
        let due = self.dues.iter().copied().min();
        let landing = self.net.next_arrival();
        let next = due.into_iter().chain(landing).min().unwrap_or(until);
        self.now = next.clamp(self.now, until);
        self.net.advance(self.now);

        let mut first = 0;
        while let Some(at) = self.next_due(first) {
            self.nodes[at].tick(self.now);
            self.note_due(at);
            for line in self.nodes[at].take_lines() {
                let line = format!("{}: {line}", self.nodes[at].name());
                self.log_event(&line);
            }
            first = at + 1;
        }
    }

    /// The first node from `first` on that must run now: because of its timer, or because something has arrived.
    fn next_due(&self, first: usize) -> Option<usize> {
        let mut dues = self.dues[first..].iter();
        let by_timer = dues.position(|due| *due <= self.now);
        let end = by_timer.map_or(self.nodes.len(), |at| first + at);
        // The first machine of the network is that of the test.
        let mut next = first;
        while let Some(at) = self.net.next_active(next + 1).map(|machine| machine - 1)
            && at < end
        {
            if self.nodes[at].take_activity() {
                return Some(at);
            }
            next = at + 1;
        }
        by_timer.map(|_| end)
    }

    /// The timer of a node may have changed.
    fn note_due(&mut self, at: usize) {
        self.dues[at] = self.nodes[at].due().unwrap_or(Micros::NEVER);
    }

    /// Lets this much time pass.
    pub fn run_for(&mut self, span: Micros) {
        let until = self.now.plus(span);
        while self.now < until {
            self.step(until);
        }
    }

    /// Whether something has arrived that a program can handle without any time passing.
    pub(crate) fn has_activity(&self) -> bool {
        // The first machine of the network is that of the test.
        let next = |machine: &usize| self.net.next_active(machine + 1);
        std::iter::successors(next(&0), next).any(|machine| self.nodes[machine - 1].is_listening())
    }

    /// Connects to a machine's program from the test's own machine, which no delay or partition affects.
    #[must_use]
    pub fn connect(&self, node: NodeId) -> Option<SimPeer> {
        self.net.connect(&Endpoint::Ip(self.address(node)))
    }
}

/// Faults and repairs.
impl Machines {
    /// Starts a machine's program.
    ///
    /// # Panics
    /// When it runs already.
    pub fn start(&mut self, node: NodeId) {
        self.log_event(&format!("{} starts", self.name(node)));
        let seed = self.rng.bits();
        self.nodes[node.0].start(self.now, seed);
        self.note_due(node.0);
    }

    /// Whether a machine's program runs; it may be frozen.
    #[must_use]
    pub fn is_alive(&self, node: NodeId) -> bool {
        self.nodes[node.0].is_alive()
    }

    /// Whether a machine's program runs, and is not frozen.
    #[must_use]
    pub fn is_running(&self, node: NodeId) -> bool {
        self.is_alive(node) && !self.nodes[node.0].is_frozen()
    }

    /// Whether packets flow from one machine to another, with no more than the usual delay.
    #[must_use]
    pub fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        let [from, to] = [from, to].map(|node| self.nodes[node.0].net());
        from.reaches_within(to, *DELAY.end())
    }

    /// Crashes a machine's program.
    pub fn kill(&mut self, node: NodeId, crash: CrashKind) {
        self.log_event(&format!("{} crashes: {crash:?}", self.name(node)));
        self.nodes[node.0].kill(crash);
        self.note_due(node.0);
    }

    /// Turns a machine off for ever.
    pub fn retire(&mut self, node: NodeId) {
        self.kill(node, CrashKind::Power);
        self.log_event("it never returns");
        self.retired.push(node);
    }

    /// Pauses a program. The operating system still accepts connections and bytes for it.
    pub fn freeze(&mut self, node: NodeId) {
        self.log_event(&format!("{} freezes", self.name(node)));
        self.nodes[node.0].set_frozen(true);
        self.note_due(node.0);
    }

    /// Continues a frozen program.
    pub fn unfreeze(&mut self, node: NodeId) {
        self.log_event(&format!("{} continues", self.name(node)));
        self.nodes[node.0].set_frozen(false);
        self.note_due(node.0);
    }

    /// Makes a machine's clocks wrong: the wall clock by `ahead_us`, and the speed of both by `fast_ppm`
    /// millionths.
    pub fn set_clock(&mut self, node: NodeId, ahead_us: i64, fast_ppm: i64) {
        let name = self.name(node);
        self.log_event(&format!(
            "{name} has a clock {ahead_us} us ahead, {fast_ppm} ppm fast"
        ));
        self.nodes[node.0].set_clock(self.now, ahead_us, fast_ppm);
    }

    /// Sets the delay from one machine to another.
    pub fn set_delay(&mut self, from: NodeId, to: NodeId, delay: RangeInclusive<Micros>) {
        let [from, to] = [from, to].map(|node| self.nodes[node.0].net());
        from.set_delay(to, delay);
    }

    /// Sets what happens to packets from one machine to another.
    pub fn set_traffic(&mut self, from: NodeId, to: NodeId, traffic: Traffic) {
        self.set_traffic_between(&[from], &[to], traffic);
    }

    /// Sets what happens to packets from each of `some` to each of `others`.
    pub fn set_traffic_between(&mut self, some: &[NodeId], others: &[NodeId], traffic: Traffic) {
        let names = |side: &[NodeId]| {
            let names: Vec<&str> = side.iter().map(|node| self.name(*node)).collect();
            names.join(", ")
        };
        let line = format!("{} to {}: {traffic:?}", names(some), names(others));
        self.log_event(&line);
        for from in some {
            for to in others {
                let [from, to] = [from, to].map(|node| self.nodes[node.0].net());
                from.set_traffic(to, traffic);
            }
        }
    }

    /// Sets what happens to packets between two groups, in both directions.
    pub fn partition(&mut self, some: &[NodeId], others: &[NodeId], traffic: Traffic) {
        self.set_traffic_between(some, others, traffic);
        self.set_traffic_between(others, some, traffic);
    }

    /// Resets every connection between two machines.
    pub fn reset_connections(&mut self, one: NodeId, other: NodeId) {
        let from = self.name(one);
        let to = self.name(other);
        self.log_event(&format!("connections between {from} and {to} are reset"));
        self.nodes[one.0]
            .net()
            .reset_connections(self.nodes[other.0].net());
    }

    /// Ends all faults: starts crashed programs, continues frozen ones, and restores the network.
    pub fn repair_all(&mut self) {
        self.log_event("all faults end");
        for from in self.nodes() {
            for to in self.nodes().filter(|to| *to != from) {
                let [from, to] = [from, to].map(|node| self.nodes[node.0].net());
                from.set_traffic(to, Traffic::Flows);
                from.set_delay(to, DELAY);
            }
            self.nodes[from.0].repair();
            self.note_due(from.0);
            if !self.is_alive(from) && !self.retired.contains(&from) {
                self.start(from);
            }
        }
    }
}

/// The IP address of the machine with this index.
fn ip_of(subnet: Ipv4Addr, index: usize) -> IpAddr {
    let number = u16::try_from(index + 1).expect("a cluster is small");
    IpAddr::V4(Ipv4Addr::from(u32::from(subnet) + u32::from(number)))
}

//! The handle of a simulation: its clients, its time and its faults.

use crate::connection::{Connection, Interest};
use crate::error::{Error, Result};
use crate::parts::{CrashKind, NodeId, Traffic};
use crate::world::{Node, PlannedLoss, Process, World, span};
use dovetail_base::Micros;
use dovetail_resp::Value;
use std::cell::{RefCell, RefMut};
use std::fmt;
use std::net::SocketAddr;
use std::ops::{Range, RangeInclusive};
use std::rc::Rc;
use std::time::{Duration, SystemTime};

/// How often [`Simulation::run_until`] checks its condition.
const CHECK_PERIOD: Micros = Micros::from_millis(10);
/// The timeout of [`Simulation::call`].
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The years 1990 to 2199, in seconds since the unix epoch.
const START_DATES: Range<u64> = 631_152_000..7_258_118_400;
/// Ten years.
const SKEW_MS_MAX: u64 = 3653 * 24 * 60 * 60 * 1000;

/// Machines on a simulated network, with a simulated clock. The same seed and the same calls give the same run.
///
/// Time passes only inside calls that wait. Commands take no time, and a packet takes 50 to 400 microseconds.
/// Clones are handles to the same simulation.
///
/// Each method fails with [`ErrorKind::Misuse`](crate::ErrorKind::Misuse) if it gets a node of another simulation, or a
/// duration of more than 24 hours.
#[derive(Clone)]
pub struct Simulation(Rc<RefCell<World>>);

impl fmt::Debug for Simulation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Simulation(seed {})", self.seed())
    }
}

impl Simulation {
    /// A simulation without machines. The seed decides all latencies, the phases of timers, and each random choice of a server.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Rc::new(RefCell::new(World::new(seed))))
    }

    pub(crate) fn world(&self) -> RefMut<'_, World> {
        self.0.borrow_mut()
    }

    /// The seed of this run. Use it for the random numbers of your own code, too.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.world().seed
    }

    /// The name of a machine in the timeline, such as `server1`.
    ///
    /// # Errors
    /// For a node of another simulation.
    pub fn name(&self, node: Node) -> Result<String> {
        self.world().name(node).map(str::to_owned)
    }

    /// The faults, the failovers, and the commands and replies of clients, one per line. Only the last 2,000 lines are kept.
    #[must_use]
    pub fn timeline(&self) -> String {
        self.world().timeline.short()
    }

    /// The timeline together with the handshakes of clients and the logs of all servers and sentinels. Only the last 20,000 lines are kept.
    #[must_use]
    pub fn verbose_timeline(&self) -> String {
        self.world().timeline.verbose()
    }

    /// Adds a line of your own to the timeline.
    pub fn note(&self, text: &str) {
        self.world().note("note", text);
    }
}

/// Clients.
impl Simulation {
    /// Adds a machine from which your code connects. Faults can cut it off like any other.
    ///
    /// # Errors
    /// If the name is taken or has characters other than letters, digits, `-`, `_` and `.`, or if there are 200 machines.
    pub fn add_client(&self, name: &str) -> Result<Node> {
        self.world().add_client(name)
    }

    /// Connects a client to a node or an address. The connection keeps `timeout` for its reads and writes.
    ///
    /// # Errors
    /// `Refused` if no process listens there, and `TimedOut` if the machine is cut off or has no power.
    pub fn connect(
        &self,
        client: Node,
        to: impl Into<SocketAddr>,
        timeout: Option<Duration>,
    ) -> Result<Connection> {
        let mut connection = self.start_connect(client, to)?;
        connection.set_timeout(timeout)?;
        connection.finish_connect()?;
        Ok(connection)
    }

    /// Begins to connect, and does not wait. The connection becomes [`Interest::Writable`] when the attempt has ended, and
    /// [`Connection::finish_connect`] has the result.
    ///
    /// # Errors
    /// If `client` is not a client.
    pub fn start_connect(&self, client: Node, to: impl Into<SocketAddr>) -> Result<Connection> {
        Connection::open(self, client, to.into())
    }

    /// Sends one command over a new connection and returns the reply. Each step has a timeout of five seconds.
    ///
    /// # Errors
    /// As [`Self::connect`] and [`Connection::call`].
    pub fn call<A: AsRef<[u8]>>(&self, client: Node, server: Node, command: &[A]) -> Result<Value> {
        self.world().program(server)?;
        self.connect(client, server, Some(CALL_TIMEOUT))?
            .call(command)
    }

    /// Waits until one of the connections is ready, like `poll`. Returns the positions of those that are, or none after the
    /// timeout. A connection that has failed is ready for everything.
    ///
    /// # Errors
    /// `Stuck` after ten minutes without a timeout.
    pub fn wait(
        &self,
        interests: &[(&Connection, Interest)],
        timeout: Option<Duration>,
    ) -> Result<Vec<usize>> {
        for (connection, _) in interests {
            self.world().id(connection.client())?;
            connection.check_client()?;
        }

        let deadline = self.world().deadline(timeout)?;
        loop {
            let is_ready = |at: &usize| interests[*at].0.is_ready(interests[*at].1);
            let ready: Vec<usize> = (0..interests.len()).filter(is_ready).collect();
            if !ready.is_empty() {
                return Ok(ready);
            }
            if !self.world().step_towards(deadline) {
                return timeout
                    .map(|_| ready)
                    .ok_or_else(|| deadline.error("a connection to become ready"));
            }
        }
    }
}

/// Time.
impl Simulation {
    /// The monotonic clock: the simulated time since the start.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        Duration::from_micros(self.world().elapsed().0)
    }

    /// The wall clock of the machines whose clock is not skewed.
    #[must_use]
    pub fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_micros(self.world().machines.unix_us())
    }

    /// Sets the wall clock, which otherwise starts at 2025-01-01 00:00:00 UTC.
    ///
    /// # Errors
    /// If the simulation has a machine already, or the date is not in the years 1990 to 2199.
    pub fn set_start_date(&self, date: SystemTime) -> Result<()> {
        let mut world = self.world();
        if !world.nodes.is_empty() {
            return Err(Error::misuse("set the start date before you add a machine"));
        }

        let since_epoch = date
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        if !START_DATES.contains(&since_epoch.as_secs()) {
            return Err(Error::misuse(
                "the start date must be in the years 1990 to 2199",
            ));
        }
        let unix_us = since_epoch.as_secs() * 1_000_000 + u64::from(since_epoch.subsec_micros());
        world.machines.set_unix_us(unix_us);
        Ok(())
    }

    /// Lets time pass. Use it where your code would sleep.
    ///
    /// # Errors
    /// For more than 24 hours. To expire keys with longer TTLs, use [`Self::skew_clock`].
    pub fn advance(&self, duration: Duration) -> Result<()> {
        self.world().advance(span(duration)?);
        Ok(())
    }

    /// Lets time pass until `check` returns a value, and returns it. Calls `check` every 10 milliseconds.
    ///
    /// # Errors
    /// `TimedOut` after `timeout`.
    pub fn run_until<T>(&self, timeout: Duration, check: impl FnMut() -> Option<T>) -> Result<T> {
        self.poll("the condition", timeout, CHECK_PERIOD, check)
    }

    /// Calls `check` after each `period` until it returns a value. `what` names that value in the error.
    pub(crate) fn poll<T>(
        &self,
        what: &str,
        timeout: Duration,
        period: Micros,
        mut check: impl FnMut() -> Option<T>,
    ) -> Result<T> {
        let deadline = self.world().deadline(Some(timeout))?;
        loop {
            if let Some(value) = check() {
                return Ok(value);
            }
            if !self.world().advance_towards(deadline, period) {
                return Err(deadline.error(what));
            }
        }
    }

    /// Sets how far the wall clock of a server or a sentinel is ahead, in milliseconds. A negative number puts it behind.
    ///
    /// # Errors
    /// For a client, or for more than ten years.
    pub fn skew_clock(&self, node: Node, ahead_ms: i64) -> Result<()> {
        let mut world = self.world();
        let id = world.program(node)?;
        if ahead_ms.unsigned_abs() > SKEW_MS_MAX {
            return Err(Error::misuse("a clock can be wrong by at most ten years"));
        }

        world.machines.set_clock(id, ahead_ms * 1000, 0);
        world.note_about(node, &format!("has its clock off by {ahead_ms:+} ms"));
        Ok(())
    }
}

/// Faults of processes and machines.
///
/// They also apply to clients. While a client is paused or down, connecting, reading and writing fail with
/// [`ErrorKind::Misuse`](crate::ErrorKind::Misuse), because its code could not run. So do the old connections of a restarted client.
impl Simulation {
    /// Whether the process on a machine exists. It may be paused.
    ///
    /// # Errors
    /// For a node of another simulation.
    pub fn is_alive(&self, node: Node) -> Result<bool> {
        Ok(self.world().process(node)? != Process::Down)
    }

    /// Kills a process, as `kill -9` does. Its connections close, and new ones are refused.
    ///
    /// # Errors
    /// If the process is not alive.
    pub fn kill(&self, node: Node) -> Result<()> {
        self.crash(node, CrashKind::Process, "is killed")
    }

    /// Cuts the power of a machine. It falls silent, and can lose what it has not synced to its disk.
    ///
    /// # Errors
    /// If the process is not alive.
    pub fn cut_power(&self, node: Node) -> Result<()> {
        self.crash(node, CrashKind::Power, "loses its power")
    }

    fn crash(&self, node: Node, crash: CrashKind, text: &str) -> Result<()> {
        let mut world = self.world();
        world.expect(node, &[Process::Running, Process::Paused])?;
        world.note_about(node, text);
        world.kill(node, crash);
        Ok(())
    }

    /// Restarts a process that was killed, lost power or exited. It reads the files on its disk.
    ///
    /// # Errors
    /// If the process is alive. `Config` if it refuses its files.
    pub fn restart(&self, node: Node) -> Result<()> {
        let mut world = self.world();
        world.expect(node, &[Process::Down])?;
        world.note_about(node, "restarts");
        world.start(node)
    }

    /// Stops a process, as SIGSTOP does. Its machine still accepts connections and bytes.
    ///
    /// # Errors
    /// If the process is not running.
    pub fn pause(&self, node: Node) -> Result<()> {
        let mut world = self.world();
        world.expect(node, &[Process::Running])?;
        world.note_about(node, "is paused");
        world.pause(node);
        Ok(())
    }

    /// Continues a paused process.
    ///
    /// # Errors
    /// If the process is not paused.
    pub fn resume(&self, node: Node) -> Result<()> {
        let mut world = self.world();
        world.expect(node, &[Process::Paused])?;
        world.note_about(node, "resumes");
        world.resume(node);
        Ok(())
    }
}

/// Faults of the network.
impl Simulation {
    /// Cuts the network between two sets of machines. Neither side gets an error: as with TCP, what they send each other arrives after
    /// [`Self::heal`]. Other machines still reach both sides.
    ///
    /// # Errors
    /// If a side is empty, or a machine is on both.
    pub fn partition(&self, one_side: &[Node], other_side: &[Node]) -> Result<()> {
        let mut world = self.world();
        let (some, some_names) = side(&world, one_side)?;
        let (others, other_names) = side(&world, other_side)?;
        if some.is_empty() || others.is_empty() || some.iter().any(|id| others.contains(id)) {
            return Err(Error::misuse(
                "a partition needs two sides that are not empty and share no machine",
            ));
        }

        world.machines.partition(&some, &others, Traffic::Held);
        world.note(
            "network",
            &format!("is cut between [{some_names}] and [{other_names}]"),
        );
        Ok(())
    }

    /// Cuts these machines off from all others, including any that are added later. They still reach each other.
    ///
    /// # Errors
    /// If `nodes` is empty.
    pub fn isolate(&self, nodes: &[Node]) -> Result<()> {
        let mut world = self.world();
        let (some, names) = side(&world, nodes)?;
        if some.is_empty() {
            return Err(Error::misuse("there is no machine to isolate"));
        }

        let others: Vec<NodeId> = world
            .machines
            .nodes()
            .filter(|id| !some.contains(id))
            .collect();
        world.machines.partition(&some, &others, Traffic::Held);
        world.isolated.extend(nodes);
        world.note("network", &format!("is cut between [{names}] and the rest"));
        Ok(())
    }

    /// Ends all partitions. Latencies stay as they are.
    pub fn heal(&self) {
        let mut world = self.world();
        let all: Vec<NodeId> = world.machines.nodes().collect();
        world
            .machines
            .set_traffic_between(&all, &all, Traffic::Flows);
        world.isolated.clear();
        world.note("network", "heals");
    }

    /// Sets how long a packet takes between two machines, in each direction. The seed picks a time from the range for each packet.
    ///
    /// # Errors
    /// If the range is empty or starts at zero, or the machines are the same.
    pub fn set_latency(
        &self,
        one: Node,
        other: Node,
        latency: RangeInclusive<Duration>,
    ) -> Result<()> {
        let mut world = self.world();
        let (from, to, names) = pair(&world, one, other)?;
        let (least, most) = (span(*latency.start())?, span(*latency.end())?);
        if least == Micros(0) || least > most {
            return Err(Error::misuse(format!(
                "{latency:?} is not a range of latencies above zero"
            )));
        }

        world.machines.set_delay(from, to, least..=most);
        world.machines.set_delay(to, from, least..=most);
        world.note("network", &format!("takes {latency:?} between {names}"));
        Ok(())
    }

    /// Resets all connections between two machines, and discards the bytes in flight.
    ///
    /// # Errors
    /// If the machines are the same.
    pub fn reset_connections(&self, one: Node, other: Node) -> Result<()> {
        let mut world = self.world();
        let (from, to, names) = pair(&world, one, other)?;
        world.machines.reset_connections(from, to);
        world.note(
            "network",
            &format!("resets the connections between {names}"),
        );
        Ok(())
    }

    /// Loses the reply to the next command that a client sends: the server runs the command, and then the connection is reset.
    /// The replies that the client has not read from that connection yet are lost, too.
    ///
    /// With the name of a `command`, it waits for the next such command, and so lets the handshake of a library pass. For a
    /// transaction, name `EXEC`.
    ///
    /// # Errors
    /// If `client` is not a client, or `command` is not one word.
    pub fn lose_next_reply(&self, client: Node, command: Option<&str>) -> Result<()> {
        let mut world = self.world();
        world.client(client)?;
        if command.is_some_and(|name| name.is_empty() || name.contains(char::is_whitespace)) {
            return Err(Error::misuse(
                "the name of a command is one word, such as INCR",
            ));
        }

        let command = command.map(str::to_owned);
        world.planned_losses.push(PlannedLoss { client, command });
        Ok(())
    }
}

/// The machines on one side of a partition, and their names.
fn side(world: &World, nodes: &[Node]) -> Result<(Vec<NodeId>, String)> {
    let ids = nodes.iter().map(|node| world.id(*node));
    let ids = ids.collect::<Result<Vec<_>>>()?;
    let names: Vec<&str> = ids.iter().map(|id| world.machines.name(*id)).collect();
    Ok((ids, names.join(", ")))
}

/// Two different machines, and their names.
fn pair(world: &World, one: Node, other: Node) -> Result<(NodeId, NodeId, String)> {
    if one == other {
        return Err(Error::misuse("the two machines are the same"));
    }
    let names = format!("{} and {}", world.name(one)?, world.name(other)?);
    Ok((world.id(one)?, world.id(other)?, names))
}

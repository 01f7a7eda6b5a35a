//! A machine of a simulated cluster: its clock, its network address, and the program that it runs.

use super::{CrashKind, ITERATION_US, Program, StartInfo};
use crate::setup::{by_depth, is_long};
use crate::sim::net::{SimListenSocket, SimNetwork};
use crate::sim::poller::SimPoller;
use dovetail_base::{ListenerId, Micros, Now};
use dovetail_seam::event_loop::{EventLoop, IterationOutcome};
use dovetail_seam::host::LoopHost;
use dovetail_seam::machine::{LoopCounters, Machine};
use dovetail_seam::poller::{Poller, SystemError};

/// The wall clock at monotonic time 0, in microseconds since the unix epoch.
const EPOCH_US: u64 = 1_700_000_000_000_000;
/// All data of a program are checked after one of this many iterations, and when it ends. Everything else is checked
/// after each iteration. A long run checks all data after each iteration, too.
const ITERATIONS_PER_DATA_CHECK: u64 = 16;
/// A quick run makes the checks of only one of this many iterations, because they take a third of the time.
const QUICK_ITERATIONS_PER_CHECK: u64 = 31;

/// A clock that may be wrong.
#[derive(Clone, Copy, Debug, Default)]
struct Clock {
    /// How far the wall clock is ahead of the true time.
    ahead_us: i64,
    /// How much too fast both clocks are, in millionths.
    fast_ppm: i64,
    /// The monotonic clock at `since`.
    counted: Micros,
    since: Micros,
}

impl Clock {
    fn at(self, now: Micros) -> Now {
        let passed = now.minus(self.since).0;
        let drift = i64::try_from(passed).expect("a run is short") * self.fast_ppm / 1_000_000;
        let counted = self.counted.0 + passed.saturating_add_signed(drift);
        Now {
            monotonic: Micros(counted),
            unix_us: (EPOCH_US + counted).saturating_add_signed(self.ahead_us),
        }
    }

    fn set(&mut self, now: Micros, ahead_us: i64, fast_ppm: i64) {
        let counted = self.at(now).monotonic;
        *self = Self {
            ahead_us,
            fast_ppm,
            counted,
            since: now,
        };
    }

    /// The true duration of a sleep that takes `sleep` by this clock.
    fn true_span(self, sleep: Micros) -> Micros {
        let sleep = i128::from(sleep.0);
        let span = sleep * 1_000_000 / i128::from(1_000_000 + self.fast_ppm) + 1;
        Micros(u64::try_from(span).unwrap_or(u64::MAX))
    }
}

/// The `LoopHost` of the event loop.
#[derive(Debug)]
struct NodeHost {
    /// The result of the next `now` call, and of those after it. The event loop reads the clock before and
    /// after it sleeps, so the first reading is that of the previous iteration.
    reading: Now,
    present: Now,
    listen_sockets: Vec<(ListenerId, SimListenSocket)>,
}

impl LoopHost<SimListenSocket> for NodeHost {
    fn now(&mut self) -> Now {
        std::mem::replace(&mut self.reading, self.present)
    }

    fn take_new_listeners(&mut self) -> Vec<(ListenerId, SimListenSocket)> {
        std::mem::take(&mut self.listen_sockets)
    }

    fn on_listen_failed(&mut self, _listener: ListenerId, fault: SystemError) {
        panic!("a simulated listen socket is never refused: {fault}");
    }
}

/// The state of a running program.
struct RunningProgram {
    machine: Box<dyn Machine>,
    event_loop: EventLoop,
    poller: SimPoller,
    host: NodeHost,
}

/// A machine.
pub(super) struct Node {
    name: String,
    net: SimNetwork,
    clock: Clock,
    program: Box<dyn Program>,
    running: Option<RunningProgram>,
    is_frozen: bool,
    /// When the program wants to be woken.
    due: Option<Micros>,
    /// The number of iterations so far.
    iterations: u64,
    iterations_per_data_check: u64,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Node")
            .field("name", &self.name)
            .field("program", &self.program)
            .field("due", &self.due)
            .finish_non_exhaustive()
    }
}

impl Node {
    pub(super) fn new(name: &str, net: SimNetwork, program: Box<dyn Program>) -> Self {
        Self {
            name: name.to_owned(),
            net,
            clock: Clock::default(),
            program,
            running: None,
            is_frozen: false,
            due: None,
            iterations: 0,
            iterations_per_data_check: if is_long() {
                1
            } else {
                ITERATIONS_PER_DATA_CHECK
            },
        }
    }

    pub(super) fn check_data_after(&mut self, iterations: u64) {
        self.iterations_per_data_check = iterations;
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn net(&self) -> &SimNetwork {
        &self.net
    }

    pub(super) fn port(&self) -> Option<u16> {
        self.program.port()
    }

    pub(super) fn is_alive(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn take_lines(&mut self) -> Vec<String> {
        self.program.take_lines()
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.is_frozen
    }

    pub(super) fn set_frozen(&mut self, is_frozen: bool) {
        self.is_frozen = is_frozen;
    }

    /// Ends the faults of this machine and its program, except a crash.
    pub(super) fn repair(&mut self) {
        self.is_frozen = false;
        self.program.on_repair();
    }

    pub(super) fn set_clock(&mut self, now: Micros, ahead_us: i64, fast_ppm: i64) {
        self.clock.set(now, ahead_us, fast_ppm);
    }

    /// When the timer of the program expires.
    pub(super) fn due(&self) -> Option<Micros> {
        self.due.filter(|_| !self.is_frozen)
    }

    /// Whether something has arrived since the last call that the program can process.
    pub(super) fn take_activity(&self) -> bool {
        self.running.is_some() && !self.is_frozen && self.net.take_activity()
    }

    pub(super) fn start(&mut self, now: Micros, seed: u64) {
        assert!(self.running.is_none(), "{} is alive", self.name);
        self.net.set_power(true);
        let present = self.clock.at(now);
        let mut machine = self.program.start(StartInfo {
            seed,
            now: present,
            ip: self.net.ip(),
        });
        let mut host = NodeHost {
            reading: present,
            present,
            listen_sockets: self
                .program
                .listeners()
                .into_iter()
                .map(|(listener, port)| (listener, self.net.listen_at(port).0))
                .collect(),
        };
        let event_loop = EventLoop::begin(
            LoopCounters::default(),
            &mut *machine,
            &mut host,
            SimPoller::NAME,
        );
        self.running = Some(RunningProgram {
            machine,
            event_loop,
            poller: SimPoller::over(&self.net),
            host,
        });
        self.due = Some(now);
    }

    /// Runs one iteration of the event loop.
    pub(super) fn tick(&mut self, now: Micros) {
        let Some(running) = &mut self.running else {
            return;
        };
        let is_busy = self.program.tick();
        let present = self.clock.at(now);
        running.host.present = present;
        let iteration = running
            .event_loop
            .tick(
                &mut running.poller,
                &mut *running.machine,
                &mut running.host,
            )
            .expect("a simulated poller never fails");
        self.iterations += 1;
        let period = by_depth(QUICK_ITERATIONS_PER_CHECK, 1);
        if self
            .iterations
            .is_multiple_of(period.saturating_mul(self.iterations_per_data_check))
        {
            running.machine.check();
        } else if self.iterations.is_multiple_of(period) {
            running.machine.check_without_data();
        }
        if iteration != IterationOutcome::Again {
            return self.kill(CrashKind::Process);
        }
        running.host.reading = present;
        let mut sleep = running.machine.wait_options(present).timeout;
        if is_busy {
            sleep = Some(sleep.map_or(TICK, |sleep| sleep.min(TICK)));
        }
        if !running.poller.is_idle() {
            sleep = Some(Micros(0));
        }
        self.due = sleep.map(|sleep| {
            let span = self.clock.true_span(sleep);
            now.plus(span.max(Micros(ITERATION_US)))
        });
    }

    /// Ends the program, if it runs.
    pub(super) fn kill(&mut self, crash: CrashKind) {
        let Some(running) = self.running.take() else {
            return;
        };
        running.machine.check();
        self.due = None;
        self.is_frozen = false;
        match crash {
            CrashKind::Process => self.net.end_process(),
            CrashKind::Power => self.net.set_power(false),
        }
        self.program.on_end(crash);
    }
}

/// The time between two steps of background work.
const TICK: Micros = Micros(1_000);

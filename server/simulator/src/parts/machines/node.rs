//! A simulated machine: its clock, its network address, and the program that it runs.

use super::announcer::Announcer;
use super::{CrashKind, ITERATION_US, Program, StartInfo};
use crate::parts::net::{SimListenSocket, SimNetwork};
use crate::parts::poller::SimPoller;
use dovetail_base::{ListenerId, Micros, Now};
use dovetail_seam::event_loop::{EventLoop, IterationOutcome};
use dovetail_seam::host::LoopHost;
use dovetail_seam::machine::{LoopCounters, Machine};
use dovetail_seam::poller::{Switchable as _, SystemError};

/// How often a program asserts its invariants. It also asserts all of them when it ends.
#[derive(Clone, Copy, Debug)]
pub struct Checks {
    /// The program makes a check after one of this many iterations.
    pub iterations_per_check: u64,
    /// One of this many checks includes all data.
    pub checks_per_data_check: u64,
}

impl Checks {
    fn after_iteration(self, iteration: u64, machine: &dyn Machine) {
        let period = self.iterations_per_check;
        if iteration.is_multiple_of(period.saturating_mul(self.checks_per_data_check)) {
            machine.check();
        } else if iteration.is_multiple_of(period) {
            machine.check_without_data();
        }
    }
}

/// A clock that may be wrong.
#[derive(Clone, Copy, Debug, Default)]
struct Clock {
    /// A correct wall clock at monotonic time 0, in microseconds since the unix epoch.
    epoch_us: u64,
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
            unix_us: (self.epoch_us + counted).saturating_add_signed(self.ahead_us),
        }
    }

    fn set(&mut self, now: Micros, ahead_us: i64, fast_ppm: i64) {
        let counted = self.at(now).monotonic;
        *self = Self {
            ahead_us,
            fast_ppm,
            counted,
            since: now,
            ..*self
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
    announcer: Announcer,
}

/// A machine.
pub(super) struct Node {
    name: String,
    net: SimNetwork,
    clock: Clock,
    program: Box<dyn Program>,
    running: Option<RunningProgram>,
    is_frozen: bool,
    /// The program is inside a blocking call, which returns when it is due.
    is_stalled: bool,
    /// When the program wants to be woken.
    due: Option<Micros>,
    /// When its next notice is due.
    notice_due: Option<Micros>,
    /// The number of iterations so far.
    iterations: u64,
    checks: Option<Checks>,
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
    pub(super) fn new(
        name: &str,
        net: SimNetwork,
        program: Box<dyn Program>,
        epoch_us: u64,
        checks: Option<Checks>,
    ) -> Self {
        Self {
            name: name.to_owned(),
            net,
            clock: Clock {
                epoch_us,
                ..Clock::default()
            },
            program,
            running: None,
            is_frozen: false,
            is_stalled: false,
            due: None,
            notice_due: None,
            iterations: 0,
            checks,
        }
    }

    pub(super) fn check_data_after(&mut self, iterations: u64) {
        if let Some(checks) = &mut self.checks {
            checks.checks_per_data_check = iterations;
        }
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
        let first = self.due.into_iter().chain(self.notice_due).min();
        first.filter(|_| !self.is_frozen)
    }

    /// Whether the program wakes up when something arrives.
    pub(super) fn is_listening(&self) -> bool {
        self.running.is_some() && !self.is_frozen && !self.is_stalled
    }

    /// Whether something has arrived since the last call that the program can process.
    pub(super) fn take_activity(&self) -> bool {
        self.is_listening() && self.net.take_activity()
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
            SimPoller::LAYERS,
        );

        self.running = Some(RunningProgram {
            machine,
            event_loop,
            poller: SimPoller::over(&self.net),
            host,
            announcer: Announcer::default(),
        });
        self.due = Some(now);
    }

    /// Runs one iteration of the event loop, unless that is blocked, and sends the notice if it is due.
    pub(super) fn tick(&mut self, now: Micros) {
        let is_blocked = self.is_stalled && self.due.is_some_and(|due| now < due);
        if !is_blocked {
            self.iterate(now);
        }

        if let Some(running) = &mut self.running {
            let pause = running
                .announcer
                .run(&self.net, self.clock.at(now).monotonic);
            self.notice_due = pause.map(|pause| now.plus(self.clock.true_span(pause)));
        }
    }

    fn iterate(&mut self, now: Micros) {
        let Some(running) = &mut self.running else {
            return;
        };

        let meter = self.program.meter();
        let measuring = meter.as_ref().map(|meter| meter.enter());
        let is_busy = self.program.tick();
        let present = self.clock.at(now);
        running.host.present = present;
        if self.is_stalled {
            // The blocking call was a part of the last iteration, and not of the wait after it.
            running.host.reading = present;
        }
        let iteration = running
            .event_loop
            .tick(
                &mut running.poller,
                &mut *running.machine,
                &mut running.host,
            )
            .expect("a simulated poller never fails");

        self.iterations += 1;
        if let Some(checks) = self.checks {
            checks.after_iteration(self.iterations, &*running.machine);
        }
        if iteration != IterationOutcome::Again {
            drop(measuring);
            return self.kill(CrashKind::Process);
        }

        running.host.reading = present;
        let mut sleep = running.machine.wait_timeout(present);
        if is_busy {
            sleep = Some(sleep.map_or(TICK, |sleep| sleep.min(TICK)));
        }
        if !running.poller.is_idle() {
            sleep = Some(Micros(0));
        }

        if let Some(notice) = self.program.take_notice() {
            running.announcer.notice = notice;
        }
        let disk_stall = self.program.take_disk_stall();
        running.announcer.disk_call_began = disk_stall.map(|_| present.monotonic);
        let stall = disk_stall.or_else(|| self.program.take_stall());
        self.is_stalled = stall.is_some();
        self.due = stall.or(sleep).map(|sleep| {
            let span = self.clock.true_span(sleep);
            now.plus(span.max(Micros(ITERATION_US)))
        });
    }

    /// Ends the program, if it runs.
    pub(super) fn kill(&mut self, crash: CrashKind) {
        let Some(running) = self.running.take() else {
            return;
        };
        if self.checks.is_some() {
            running.machine.check();
        }

        drop(running.announcer);
        self.due = None;
        self.notice_due = None;
        self.is_stalled = false;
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

//! A node of a cluster that shares its hash slots, as a program of a simulated cluster.
//!
//! The server beside the bus is simulated, too: a primary produces changes all the time, and a replica has what its
//! primary had when it last said so.

use super::slot_history::{SavedEpochs, SlotHistory};
use super::{CrashAtSave, CrashKind, Program, StartInfo};
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, Micros, Now};
use dovetail_cluster::{
    BusOptions, ClusterBus, ClusterHost, ClusterRecord, ClusterView, Journal, NodeAddress, NodeId,
    ReplicationStatus, Settings, Version,
};
use dovetail_resp::ReplyBuf;
use dovetail_seam::error::ErrorKind;
use dovetail_seam::host::HostError;
use dovetail_seam::log_event::LogEvent;
use dovetail_seam::log_event::LogLevel;
use dovetail_seam::machine::{ConnectTicket, Machine, Outbox};
use dovetail_seam::poller::{Event, SystemError};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The port of the bus on every machine.
pub(super) const BUS_PORT: u16 = 16379;
/// The port that nodes announce for clients.
const PORT: u16 = 6379;

/// The maximum number of ticks until the disk has written a version to the journal or to `nodes.conf`, and until the bus learns
/// it. A tick takes up to a millisecond.
const SAVE_STEPS_MAX: u64 = 3;
const SAVE_STEP: Micros = Micros::from_millis(1);

/// A version of `nodes.conf` on its way to the disk.
#[derive(Debug)]
struct RunningWrite {
    version: Arc<Version>,
    is_written: bool,
    steps_left: u64,
}

/// What a process has beside the bus.
#[derive(Debug)]
pub(super) struct Process {
    history: SlotHistory,
    /// The contents of `nodes.conf`.
    file: String,
    /// The two places of its journal.
    places: [Vec<u8>; 2],
    journal: Journal,
    saved: SavedEpochs,
    rng: Rng,
    /// On its way to the journal.
    running_save: Option<RunningWrite>,
    /// On its way to `nodes.conf`.
    replacement: Option<RunningWrite>,
    finished_save: Option<Result<(), HostError>>,
    has_failed_to_replace: bool,
    save_steps_max: u64,
    /// The file cannot be written.
    is_read_only: bool,
    planned_crash: Option<CrashAtSave>,
    has_crashed: bool,
    lines: Vec<String>,
    /// How long the bus has computed, in real time.
    cpu_time: Duration,
}

impl Process {
    /// A process without a file.
    pub(super) fn new(history: &SlotHistory) -> Rc<RefCell<Self>> {
        Rc::new(RefCell::new(Self {
            history: history.clone(),
            file: String::new(),
            places: Default::default(),
            journal: Journal::read([&[], &[]], &[]).0,
            saved: SavedEpochs::default(),
            rng: Rng::new(0),
            running_save: None,
            replacement: None,
            finished_save: None,
            has_failed_to_replace: false,
            save_steps_max: SAVE_STEPS_MAX,
            is_read_only: false,
            planned_crash: None,
            has_crashed: false,
            lines: Vec::new(),
            cpu_time: Duration::ZERO,
        }))
    }

    /// Starts the bus with the file.
    pub(super) fn start_bus(
        this: &Rc<RefCell<Self>>,
        settings: Settings,
        start: StartInfo,
    ) -> ClusterBus {
        let mut process = this.borrow_mut();
        process.has_crashed = false;
        process.rng = Rng::new(start.seed);
        let record = process.read();
        drop(process);
        let parts = BusOptions {
            host: Box::new(SimClusterHost(Rc::clone(this))),
            record,
            settings,
            address: NodeAddress {
                ip: None,
                name: None,
                port: PORT,
                secondary_port: 0,
                bus_port: BUS_PORT,
            },
            seed: start.seed,
            tls: false,
        };
        ClusterBus::new(parts, start.now)
    }

    pub(super) fn has_crashed(&self) -> bool {
        self.has_crashed
    }

    /// Ends all faults that are still to come.
    pub(super) fn repair(&mut self) {
        self.planned_crash = None;
        self.is_read_only = false;
    }

    /// The process has ended, and what it was writing is lost.
    pub(super) fn end(&mut self) {
        self.planned_crash = None;
        self.running_save = None;
        self.finished_save = None;
        self.replacement = None;
        self.has_failed_to_replace = false;
    }

    /// Reads the files, as a process does when it starts.
    fn read(&mut self) -> ClusterRecord {
        let [first, second] = &self.places;
        let (journal, newer) = Journal::read([first, second], self.file.as_bytes());
        self.journal = journal;
        let text = newer.as_ref().unwrap_or(&self.file);
        let record = ClusterRecord::read(text.as_bytes()).expect("a whole file");
        assert!(
            SavedEpochs::of(&record).has_all_of(self.saved),
            "a restart has forgotten what was saved: {:?}, now {text}",
            self.saved
        );
        record
    }

    /// Lets the disk take a step. Returns whether there is more to do.
    pub(super) fn tick(&mut self) -> bool {
        let save = self.running_save.take();
        let replacement = self.replacement.take();
        let is_busy = save.is_some() || replacement.is_some();
        if let Some(save) = save {
            self.running_save = self.step(save, Self::record);
            if self.running_save.is_none() {
                self.finished_save = Some(self.result());
            }
        }
        if let Some(replacement) = replacement {
            self.replacement = self.step(replacement, Self::replace);
            if self.replacement.is_none() {
                self.journal.on_replacement_ended();
                self.has_failed_to_replace = self.is_read_only;
            }
        }
        self.begin_replacement();
        is_busy
    }

    /// Continues to write a version. Returns `None` when the process knows that this has ended: a crash can come before.
    fn step(
        &mut self,
        mut running: RunningWrite,
        write: fn(&mut Self, &Arc<Version>),
    ) -> Option<RunningWrite> {
        if running.steps_left == 0 && !std::mem::replace(&mut running.is_written, true) {
            write(self, &running.version);
            running.steps_left = self.save_steps();
        }
        let left = running.steps_left.checked_sub(1)?;
        running.steps_left = left;
        Some(running)
    }

    fn begin_write(&mut self, version: Arc<Version>) -> RunningWrite {
        RunningWrite {
            version,
            is_written: false,
            steps_left: self.save_steps(),
        }
    }

    /// Lets `nodes.conf` follow the journal.
    fn begin_replacement(&mut self) {
        if self.has_crashed || self.is_read_only || self.replacement.is_some() {
            return;
        }
        if let Some(version) = self.journal.next_replacement() {
            self.replacement = Some(self.begin_write(version));
        } else if self.running_save.is_none()
            && let Some(closing) = self.journal.closing_record()
        {
            self.write_record(&closing);
        }
    }

    /// The disk must get its steps, although nothing else may happen on the machine.
    pub(super) fn limit_sleep(&self, timeout: Option<Micros>) -> Option<Micros> {
        let is_writing = self.running_save.is_some() || self.replacement.is_some();
        let is_busy = is_writing || self.finished_save.is_some() || self.has_failed_to_replace;
        let timeout = timeout.filter(|timeout| !is_busy || *timeout < SAVE_STEP);
        timeout.or(is_busy.then_some(SAVE_STEP))
    }

    fn save_steps(&mut self) -> u64 {
        self.rng.below(self.save_steps_max + 1)
    }

    /// Writes a version to the journal.
    fn record(&mut self, version: &Arc<Version>) {
        if self.write_record(version) {
            self.note_saved(version);
            self.journal.on_recorded(Arc::clone(version));
        }
    }

    /// From now on, a restart must know this version.
    fn note_saved(&mut self, version: &Version) {
        let record = ClusterRecord::read(version.text().as_bytes()).expect("a whole file");
        self.saved = SavedEpochs::of(&record);
    }

    /// Returns whether the record is complete.
    fn write_record(&mut self, version: &Version) -> bool {
        if self.is_read_only || self.has_crashed {
            return false;
        }
        let mut bytes = version.record();
        let is_complete = self.count_save();
        if !is_complete {
            bytes.truncate(bytes.len() / 2);
        }
        self.places[usize::try_from(version.place()).expect("small")] = bytes;
        is_complete
    }

    /// Writes a version to `nodes.conf`.
    fn replace(&mut self, version: &Arc<Version>) {
        if !self.is_read_only && self.count_save() {
            version.text().clone_into(&mut self.file);
            self.journal.on_present(version.id());
        }
    }

    fn result(&self) -> Result<(), HostError> {
        if self.is_read_only {
            Err(HostError::new(ErrorKind::Io, "Read-only file system"))
        } else {
            Ok(())
        }
    }

    pub(super) fn take_lines(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines)
    }

    /// Sends output of the bus, unless the process has crashed. Checks it before.
    pub(super) fn send(
        &self,
        conn: ConnId,
        output: &mut ReplyBuf,
        send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
    ) -> usize {
        if self.has_crashed {
            output.clear(usize::MAX);
            return 0;
        }
        self.history.check_output(self.saved, &output.to_vec());
        send(conn, output)
    }

    /// Counts a save, and crashes if that is planned. Returns whether the file is written.
    fn count_save(&mut self) -> bool {
        match &mut self.planned_crash {
            _ if self.has_crashed => false,
            None => true,
            Some(crash) if crash.saves_before > 0 => {
                crash.saves_before -= 1;
                true
            }
            Some(crash) => {
                self.has_crashed = true;
                crash.is_written
            }
        }
    }
}

/// A program that runs a node. Clones are handles to the same program.
#[derive(Clone, Debug)]
pub struct BusProgram {
    process: Rc<RefCell<Process>>,
    settings: Settings,
    running: Rc<RefCell<Option<Rc<RefCell<ClusterBus>>>>>,
}

impl BusProgram {
    /// A node without a file. It reports to `history`.
    #[must_use]
    pub fn new(settings: Settings, history: &SlotHistory) -> Self {
        Self {
            process: Process::new(history),
            settings,
            running: Rc::default(),
        }
    }

    /// Calls `run` with the bus.
    ///
    /// # Panics
    /// When the program does not run.
    pub fn with<T>(&self, run: impl FnOnce(&mut ClusterBus) -> T) -> T {
        let running = self.running.borrow();
        let bus = running.as_ref().expect("the program runs");
        run(&mut bus.borrow_mut())
    }

    /// What the server would answer commands with.
    #[must_use]
    pub fn view(&self) -> Rc<ClusterView> {
        self.with(|bus| bus.view())
    }

    /// The name of the node.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.view().me().id
    }

    /// The contents of `nodes.conf`.
    #[must_use]
    pub fn file(&self) -> String {
        self.process.borrow().file.clone()
    }

    /// Replaces `nodes.conf`, as an operator does with a backup.
    pub fn restore_file(&self, file: String) {
        let mut process = self.process.borrow_mut();
        process.file = file;
        process.saved = SavedEpochs::default();
    }

    /// How long the bus has computed, in real time.
    #[must_use]
    pub fn cpu_time(&self) -> Duration {
        self.process.borrow().cpu_time
    }

    /// Lets the process crash while it writes `nodes.conf` or its journal, unless all faults end before.
    pub fn plan_crash(&self, crash: CrashAtSave) {
        self.process.borrow_mut().planned_crash = Some(crash);
    }

    /// Gives the machine a disk that writes `nodes.conf` within a millisecond.
    pub fn use_quick_disk(&self) {
        self.process.borrow_mut().save_steps_max = 0;
    }

    /// Makes `nodes.conf` read-only until all faults end.
    pub fn protect_file(&self) {
        self.process.borrow_mut().is_read_only = true;
    }
}

impl Program for BusProgram {
    fn start(&mut self, start: StartInfo) -> Box<dyn Machine> {
        let bus = Process::start_bus(&self.process, self.settings.clone(), start);
        let bus = Rc::new(RefCell::new(bus));
        *self.running.borrow_mut() = Some(Rc::clone(&bus));
        Box::new(WatchedBus {
            bus,
            process: Rc::clone(&self.process),
            server: ReplicationStatus::default(),
        })
    }

    fn port(&self) -> Option<u16> {
        Some(BUS_PORT)
    }

    fn tick(&mut self) -> bool {
        self.process.borrow_mut().tick()
    }

    fn take_lines(&mut self) -> Vec<String> {
        self.process.borrow_mut().take_lines()
    }

    fn on_repair(&mut self) {
        self.process.borrow_mut().repair();
    }

    fn on_end(&mut self, _death: CrashKind) {
        self.process.borrow_mut().end();
        *self.running.borrow_mut() = None;
    }
}

/// A bus whose messages are checked before they leave. Nothing leaves after it has crashed.
struct WatchedBus {
    bus: Rc<RefCell<ClusterBus>>,
    process: Rc<RefCell<Process>>,
    server: ReplicationStatus,
}

impl WatchedBus {
    fn has_crashed(&self) -> bool {
        self.process.borrow().has_crashed
    }

    /// What the server does in an iteration: it writes, or copies its primary.
    fn run_server(&mut self, now: Now) {
        let mut bus = self.bus.borrow_mut();
        let view = bus.view();
        if view.nodes.is_empty() {
            return;
        }
        match view.me().primary {
            None => {
                self.server.has_paused_writes = view.must_pause_writes;
                self.server.offset += u64::from(!view.must_pause_writes);
            }
            Some(primary) => {
                self.server.has_paused_writes = false;
                self.server.synced_with = Some(primary);
                let offset = bus
                    .offset_of(primary)
                    .filter(|offset| *offset != self.server.offset);
                if let Some(offset) = offset {
                    self.server.offset = offset;
                    self.server.last_contact = Some(now.monotonic);
                }
            }
        }
        bus.set_replication(self.server);
    }
}

impl Machine for WatchedBus {
    fn start(&mut self, now: Now, poller: &'static str, out: &mut Outbox) {
        self.bus.borrow_mut().start(now, poller, out);
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        let begun = Instant::now();
        self.bus.borrow_mut().on_event(now, event, out);
        self.process.borrow_mut().cpu_time += begun.elapsed();
        if self.has_crashed() {
            out.actions.clear();
        }
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        self.bus.borrow_mut().on_connect_started(ticket, result);
    }

    fn end_iteration(&mut self, now: Now, out: &mut Outbox) {
        let begun = Instant::now();
        self.bus.borrow_mut().end_iteration(now, out);
        self.process.borrow_mut().cpu_time += begun.elapsed();
        self.run_server(now);
        if self.has_crashed() {
            out.actions.clear();
        }
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        let process = self.process.borrow();
        self.bus
            .borrow_mut()
            .drain_replies(&mut |conn, output| process.send(conn, output, send));
    }

    fn wait_timeout(&mut self, now: Now) -> Option<Micros> {
        let timeout = self.bus.borrow_mut().wait_timeout(now);
        self.process.borrow().limit_sleep(timeout)
    }

    fn is_finished(&self) -> bool {
        self.bus.borrow().is_finished() || self.has_crashed()
    }

    fn check(&self) {
        self.bus.borrow().check();
    }

    fn check_without_data(&self) {}
}

/// The `ClusterHost` that the bus uses.
#[derive(Debug)]
struct SimClusterHost(Rc<RefCell<Process>>);

impl ClusterHost for SimClusterHost {
    fn log(&mut self, event: LogEvent, line: &str) {
        if event.level >= LogLevel::Notice {
            self.0.borrow_mut().lines.push(line.to_owned());
        }
    }

    fn save(&mut self, text: &str) -> Result<(), HostError> {
        let mut process = self.0.borrow_mut();
        process.running_save = None;
        process.finished_save = None;
        process.replacement = None;
        process.journal.on_replacement_ended();
        let version = process.journal.next(text);
        process.replace(&version);
        if process.write_record(&version.closing_record()) {
            process.note_saved(&version);
            process.journal.on_closed();
        }
        process.result()
    }

    fn start_save(&mut self, text: &str) -> Option<Result<(), HostError>> {
        let mut process = self.0.borrow_mut();
        let version = process.journal.next(text);
        let save = process.begin_write(version);
        let before = process.running_save.replace(save);
        assert!(before.is_none(), "the file is still being written");
        None
    }

    fn finished_save(&mut self) -> Option<Result<(), HostError>> {
        let mut process = self.0.borrow_mut();
        if process.running_save.is_some() {
            return None;
        }
        let saved = process.finished_save.take();
        if std::mem::take(&mut process.has_failed_to_replace) {
            Some(Err(HostError::new(ErrorKind::Io, "Read-only file system")))
        } else {
            saved
        }
    }
}

//! A simulated process for an engine: it keeps the log lines, and its forked children write to the simulated
//! disk.
//!
//! Shape: the test holds a [`SimProcess`], the engine gets [`SimProcess::host`]. The job of a child runs
//! inside `fork`, while the dataset cannot change. Either the job writes to the disk directly, or its calls
//! are recorded and carried out one by one at each [`SimProcess::tick`]. The end of the child is reported
//! later.

mod child;

use super::disk::SimDisk;
use super::meter::{Meter, unmeasured};
use child::Child;
use dovetail_base::rng::Rng;
use dovetail_base::{ListenerId, Micros};
use dovetail_config::Config;
use dovetail_seam::host::{
    AllocatorHost, BusyNotice, ChildEnd, ChildProgress, ConfigHost, ForkHost, Host, HostError, Job,
    LogHost, Lookup, MemorySample, NetworkHost, Output, ProcessHost, ProcessStats, StopSignal,
};
use dovetail_seam::log_event::LogEvent;
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// How fast children run their jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChildPace {
    /// The job runs inside `fork`. The end of the child is reported after this many ticks.
    AtOnce {
        /// The number of ticks.
        reported_after: u64,
    },
    /// Each tick carries out at most this many disk calls.
    Calls(u64),
}

/// What happens when the engine crashes its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Crashes {
    /// The test panics. Its engine would otherwise run on as if nothing had happened.
    Forbidden,
    /// The owner of the process ends it.
    Allowed,
    /// As `Allowed`, and there has been a crash.
    Happened,
}

struct State {
    disk: SimDisk,
    rng: Rng,
    pace: ChildPace,
    /// The next child is killed after this many disk calls.
    kill_after: Option<u64>,
    /// The next `fork` fails.
    refuses_fork: bool,
    child: Option<Child>,
    children: u32,
    lines: Vec<(LogEvent, String)>,
    is_ready: bool,
    /// The path of the configuration file, if there is one.
    config_file: Option<PathBuf>,
    used_memory: u64,
    available_memory: u64,
    cpu_percent: u64,
    unused_memory: Option<u64>,
    /// The signals that the engine has not taken yet.
    signals: Vec<StopSignal>,
    meter: Option<Rc<Meter>>,
    counts_memory: bool,
    /// The source of nonces and generated passwords.
    secrets: Rng,
    /// How long the engine has asked to sleep since [`SimProcess::take_sleep`].
    sleep: Micros,
    /// The notice that the engine has scheduled since [`SimProcess::take_notice`].
    notice: Option<BusyNotice>,
    crashes: Crashes,
    /// Decides whether CONFIG SET may make a change.
    check_config: ConfigCheck,
    name_server: Option<NameServer>,
}

/// Resolves a host name and a port.
type NameServer = Box<dyn Fn(&str, u16) -> Lookup>;

/// Says why a process cannot run with a configuration.
type ConfigCheck = fn(&Config) -> Result<(), &'static str>;

/// A simulated process. Clones are handles to the same process.
#[derive(Clone)]
pub struct SimProcess(Rc<RefCell<State>>);

impl std::fmt::Debug for SimProcess {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let state = self.0.borrow();
        out.debug_struct("SimProcess")
            .field("pace", &state.pace)
            .field("children", &state.children)
            .finish_non_exhaustive()
    }
}

impl SimProcess {
    /// A process whose children write to `disk` at once. All random choices follow from `seed`.
    #[must_use]
    pub fn new(disk: SimDisk, seed: u64) -> Self {
        Self(Rc::new(RefCell::new(State {
            disk,
            rng: Rng::new(seed),
            pace: ChildPace::AtOnce { reported_after: 1 },
            kill_after: None,
            refuses_fork: false,
            child: None,
            children: 0,
            lines: Vec::new(),
            is_ready: false,
            config_file: None,
            used_memory: 0,
            available_memory: 0,
            cpu_percent: 0,
            unused_memory: None,
            signals: Vec::new(),
            meter: None,
            counts_memory: true,
            secrets: Rng::new(!seed),
            sleep: Micros(0),
            notice: None,
            crashes: Crashes::Forbidden,
            check_config: |_| Ok(()),
            name_server: None,
        })))
    }

    /// Lets `resolve` answer for host names. Without it, the process knows only IP addresses and `localhost`.
    pub fn set_name_server(&self, resolve: impl Fn(&str, u16) -> Lookup + 'static) {
        self.0.borrow_mut().name_server = Some(Box::new(resolve));
    }

    /// Sets how many bytes the process seems to use.
    pub fn set_used_memory(&self, bytes: u64) {
        self.0.borrow_mut().used_memory = bytes;
    }

    /// Sets how many bytes the machine seems to have.
    pub fn set_available_memory(&self, bytes: u64) {
        self.0.borrow_mut().available_memory = bytes;
    }

    /// Sets how much CPU time the process seems to have, in percent of one core.
    pub fn set_cpu_percent(&self, percent: u64) {
        self.0.borrow_mut().cpu_percent = percent;
    }

    /// Sets the memory that the process and its child can still take.
    pub fn set_unused_memory(&self, bytes: u64) {
        self.0.borrow_mut().unused_memory = Some(bytes);
    }

    /// Sends the process SIGTERM. The caller must wake the engine.
    pub fn terminate(&self) {
        self.0.borrow_mut().signals.push(StopSignal::Terminate);
    }

    /// Adds the reading of `meter` to the bytes that the process seems to use.
    pub fn set_meter(&self, meter: Rc<Meter>) {
        self.0.borrow_mut().meter = Some(meter);
    }

    /// Makes the engine refuse `maxmemory`, because nothing counts its memory.
    pub(crate) fn ignore_memory(&self) {
        self.0.borrow_mut().counts_memory = false;
    }

    /// Makes CONFIG SET refuse the configurations that fail `check`.
    pub(crate) fn set_config_check(&self, check: ConfigCheck) {
        self.0.borrow_mut().check_config = check;
    }

    /// Whether the engine has asked to sleep since [`Self::take_sleep`].
    pub(crate) fn is_asleep(&self) -> bool {
        self.0.borrow().sleep > Micros(0)
    }

    /// How long the engine has asked to sleep since the last call.
    #[must_use]
    pub fn take_sleep(&self) -> Option<Micros> {
        let sleep = std::mem::take(&mut self.0.borrow_mut().sleep);
        (sleep > Micros(0)).then_some(sleep)
    }

    /// The last notice that the engine has scheduled since the last call.
    #[must_use]
    pub fn take_notice(&self) -> Option<BusyNotice> {
        self.0.borrow_mut().notice.take()
    }

    /// Makes a crash of the engine show in [`Self::has_crashed`], instead of causing a panic.
    pub(crate) fn allow_crashes(&self) {
        self.0.borrow_mut().crashes = Crashes::Allowed;
    }

    /// Whether a command such as DEBUG SEGFAULT has crashed the process.
    pub(crate) fn has_crashed(&self) -> bool {
        self.0.borrow().crashes == Crashes::Happened
    }

    /// Sets the path to which CONFIG REWRITE writes.
    pub fn set_config_file(&self, path: &Path) {
        self.0.borrow_mut().config_file = Some(path.to_path_buf());
    }

    /// The `Host` for the engine. It panics if the engine crashes the process, as DEBUG SEGFAULT does.
    #[must_use]
    pub fn host(&self) -> Box<dyn Host> {
        Box::new(SimHost(self.clone()))
    }

    /// Sets how fast future children run.
    pub fn set_pace(&self, pace: ChildPace) {
        self.0.borrow_mut().pace = pace;
    }

    /// Kills the next child after this many disk calls, if it makes that many.
    pub fn kill_next_after(&self, calls: u64) {
        self.0.borrow_mut().kill_after = Some(calls);
    }

    /// Makes the next `fork` fail.
    pub fn refuse_next(&self) {
        self.0.borrow_mut().refuses_fork = true;
    }

    /// Cancels the planned faults of the next child.
    pub fn clear_faults(&self) {
        let mut state = self.0.borrow_mut();
        state.kill_after = None;
        state.refuses_fork = false;
    }

    /// Lets the child take one step.
    pub fn tick(&self) {
        let mut state = self.0.borrow_mut();
        let state = &mut *state;
        if let Some(child) = &mut state.child {
            child.tick(&mut state.disk, &mut state.rng);
        }
    }

    /// Whether there is a child whose end was not reported yet.
    #[must_use]
    pub fn has_child(&self) -> bool {
        self.0.borrow().child.is_some()
    }

    /// The log's lines since the last call.
    #[must_use]
    pub fn take_lines(&self) -> Vec<(LogEvent, String)> {
        std::mem::take(&mut self.0.borrow_mut().lines)
    }

    /// Whether the dataset has been loaded.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.0.borrow().is_ready
    }
}

/// The `Host` that the engine uses.
struct SimHost(SimProcess);

impl SimHost {
    fn state(&self) -> std::cell::RefMut<'_, State> {
        self.0.0.borrow_mut()
    }
}

/// The error of calls that the simulation does not support.
const NOT_HERE: &str = "not available in the simulation";

impl LogHost for SimHost {
    fn log(&mut self, event: LogEvent, line: &str) {
        let _unmeasured = unmeasured();
        self.state().lines.push((event, line.to_owned()));
    }
}

impl ProcessHost for SimHost {
    fn take_signals(&mut self) -> Vec<StopSignal> {
        std::mem::take(&mut self.state().signals)
    }

    fn process_stats(&mut self) -> ProcessStats {
        let used_memory = self.used_memory();
        let state = self.state();
        ProcessStats {
            used_memory,
            available_memory: state.available_memory,
            cpu_percent: state.cpu_percent,
            ..ProcessStats::default()
        }
    }

    fn memory_sample(&mut self) -> MemorySample {
        let allocated = self.used_memory();
        let state = self.state();
        MemorySample {
            limit: state.available_memory,
            allocated,
            unused: state.unused_memory,
            ..MemorySample::default()
        }
    }

    fn on_ready(&mut self, _config: &Config) {
        self.state().is_ready = true;
    }

    fn crash(&mut self, how: &str) {
        let before = std::mem::replace(&mut self.state().crashes, Crashes::Happened);
        assert!(
            before != Crashes::Forbidden,
            "the engine has crashed its process: {how}"
        );
    }

    fn sleep(&mut self, micros: u64) {
        let mut state = self.state();
        state.sleep = state.sleep.plus(Micros(micros));
    }

    fn secure_random(&mut self, bytes: &mut [u8]) -> Result<(), HostError> {
        self.state().secrets.fill(bytes);
        Ok(())
    }
}

impl AllocatorHost for SimHost {
    fn used_memory(&mut self) -> u64 {
        let state = self.state();
        state.used_memory + state.meter.as_ref().map_or(0, |meter| meter.used())
    }

    fn counts_memory(&self) -> bool {
        self.state().counts_memory
    }
}

impl ForkHost for SimHost {
    fn fork(&mut self, job: &mut Job<'_>, _output: Output) -> Result<(u64, u32), HostError> {
        let mut state = self.state();
        let state = &mut *state;
        if std::mem::take(&mut state.refuses_fork) {
            return Err(dovetail_seam::poller::SystemError::new("fork", libc::ENOMEM).into());
        }
        assert!(state.child.is_none(), "there is one child at a time");

        let kill_after = state.kill_after.take();
        let child = match state.pace {
            ChildPace::AtOnce { reported_after } => {
                Child::at_once(&mut state.disk, kill_after, reported_after, job)
            }
            ChildPace::Calls(most) => Child::step_by_step(kill_after, most, job),
        };

        state.child = Some(child);
        state.children += 1;
        Ok((100, 1_000_000 + state.children))
    }

    fn take_child_output(&mut self) -> Option<Vec<u8>> {
        let output = self.state().child.as_mut()?.take_output()?;
        // The copy is in the memory of the parent.
        let copy = output.clone();
        let _unmeasured = unmeasured();
        drop(output);
        Some(copy)
    }

    fn poll_child(&mut self) -> (ChildProgress, Option<ChildEnd>) {
        let mut state = self.state();
        let Some(child) = &mut state.child else {
            return (ChildProgress::default(), None);
        };
        let progress = child.progress();
        let end = child.take_end();
        if end.is_some() {
            state.child = None;
        }
        (progress, end)
    }

    fn kill_child(&mut self) {
        let mut state = self.state();
        let state = &mut *state;
        if let Some(mut child) = state.child.take() {
            child.close_all(&mut state.disk);
        }
    }
}

impl NetworkHost for SimHost {
    fn resolve(&mut self, name: &str, port: u16) -> Lookup {
        match (self.parse_endpoint(name, port), &self.state().name_server) {
            (Ok(endpoint), _) => Lookup::Known(endpoint),
            (Err(_), Some(resolve)) => resolve(name, port),
            (Err(refusal), None) => Lookup::Unknown(refusal),
        }
    }

    fn schedule_notice(&mut self, notice: BusyNotice) {
        self.state().notice = Some(notice);
    }

    fn choose_poller(&mut self, _name: &str) -> Result<&'static str, HostError> {
        Err(HostError::unsupported(NOT_HERE))
    }

    fn update_listeners(&mut self, _config: &Config) -> Result<Vec<ListenerId>, HostError> {
        Err(HostError::unsupported(NOT_HERE))
    }
}

impl ConfigHost for SimHost {
    fn reconfigure(&mut self, config: &mut Config) -> Result<(), HostError> {
        (self.state().check_config)(config).map_err(HostError::unsupported)
    }

    fn rewrite_config(&mut self, edit: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Result<(), HostError> {
        let state = self.state();
        let path = state.config_file.as_ref();
        let path = path.ok_or_else(|| HostError::unsupported(NOT_HERE))?;
        let old = state.disk.peek(path).unwrap_or_default();
        state.disk.put_file(path, &edit(&old));
        Ok(())
    }
}

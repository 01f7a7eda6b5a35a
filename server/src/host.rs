//! The process as the engine sees it: log, signals, listeners, child processes, and the configuration file.

use crate::daemon::Launcher;
use crate::listeners::Listeners;
use crate::logging::{Log, Role};
use crate::oom_score::{OomScore, Process};
use crate::resources::Resources;
use crate::restart::Invoked;
use crate::supervisor::{self, LoadingReports, Supervisor};
use crate::test_server::ReadyLine;
use crate::title::Title;
use crate::tls::ServerTls;
use crate::watchdog::Watchdog;
use crate::{config_file, process};
use dovetail_backends::announcer::Announcer;
use dovetail_backends::child::Child;
use dovetail_backends::debug_children::DebugChildren;
use dovetail_backends::disk::disk_call;
use dovetail_backends::lazyfree::Lazyfree;
use dovetail_backends::memory_gauge::MemoryGauge;
use dovetail_backends::poller::select::Select;
use dovetail_backends::poller::{PollerEntry, choose};
use dovetail_backends::resolver::{Answer, Resolver, resolve_with_system};
use dovetail_backends::sys::alloc::Account;
use dovetail_backends::sys::cpus::{self, Part};
use dovetail_backends::sys::memory::MappedPages;
use dovetail_backends::sys::process::CpuScope;
use dovetail_backends::sys::select::LIMIT;
use dovetail_backends::sys::{alloc, clock, entropy, process as system, signal};
use dovetail_base::{ConnId, Endpoint, ListenerId, Micros, Now};
use dovetail_config::Config;
use dovetail_seam::disk::Disk;
use dovetail_seam::error::ErrorKind;
use dovetail_seam::host::{
    AllocatorHost, AllocatorRequest, AllocatorValue, BusyNotice, ChildEnd, ChildProgress,
    ConfigHost, DebugFork, DebugOutput, ForkHost, Heap, HostError, Job, LogHost, Lookup,
    MemorySample, NetworkHost, Output, ProcessHost, ProcessStats, ProgressReporter, StopSignal,
    TlsCertificates,
};
use dovetail_seam::log_event::{self, LogEvent, LogField, LogLevel};
use dovetail_seam::poller::Switchable as _;
use std::alloc::Layout;
use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug)]
pub(crate) enum StopSource {
    Signals {
        /// Whether a SIGINT has arrived already.
        interrupted: bool,
    },
    Flag(Arc<AtomicBool>),
}

/// Implements the engine's `Host`: its access to the operating system and the process.
#[derive(Debug)]
pub(crate) struct ServerHost {
    pub(crate) log: Log,
    pub(crate) pollers: &'static [PollerEntry],
    pub(crate) listeners: Rc<RefCell<Listeners>>,
    /// Allocates the memory pages of the keyspace.
    pub(crate) pages: Rc<MappedPages>,
    /// Counts the memory of the engine and its threads.
    pub(crate) account: Account,
    /// The last result of `recent_memory_report`.
    pub(crate) memory_report: Option<MemoryReport>,
    pub(crate) gauge: MemoryGauge,
    pub(crate) stop_source: StopSource,
    /// Absolute path of the configuration file.
    pub(crate) config_file: Option<PathBuf>,
    /// The configuration that was last applied to the process.
    pub(crate) applied: Config,
    pub(crate) oom_score: OomScore,
    pub(crate) is_replica: bool,
    pub(crate) child: Child,
    /// The processes forked for SCRIPT DEBUG.
    pub(crate) debug_children: DebugChildren,
    /// Frees large values in a thread.
    pub(crate) lazyfree: Lazyfree,
    pub(crate) resolver: Resolver,
    pub(crate) supervisor: Supervisor,
    pub(crate) launcher: Launcher,
    pub(crate) loading_reports: LoadingReports,
    pub(crate) resources: Resources,
    /// How this process was started, for DEBUG RESTART; `None` if it cannot be started again.
    pub(crate) invoked: Option<Invoked>,
    /// Sets the process title that `ps` shows; `None` if the server may not change it.
    pub(crate) title: Option<Title>,
    pub(crate) watchdog: Watchdog,
    pub(crate) announcer: Announcer,
    pub(crate) tls: Arc<ServerTls>,
    /// What `--test-server` prints when the server is ready for the first time.
    pub(crate) ready_line: Option<ReadyLine>,
}

/// What the allocator and the kernel have reported about memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryReport {
    allocator: alloc::Figures,
    used_bytes: u64,
    resident_bytes: u64,
    machine_bytes: u64,
    /// On the monotonic clock.
    taken_at: Micros,
}

impl ServerHost {
    /// Taking a report costs more than the rest of INFO MEMORY, so a burst of requests shares one.
    fn recent_memory_report(&mut self) -> MemoryReport {
        const AGE_MAX: Micros = Micros::from_millis(10);
        // A client that has written much expects to see it.
        const GROWTH_MAX: u64 = 1 << 20;

        let now = clock::monotonic();
        let used_bytes = self.used_memory();
        if let Some(sample) = self.memory_report
            && now.minus(sample.taken_at) < AGE_MAX
            && used_bytes < sample.used_bytes + GROWTH_MAX
        {
            return sample;
        }
        *self.memory_report.insert(MemoryReport {
            allocator: alloc::figures(),
            used_bytes,
            resident_bytes: system::resident_bytes(),
            machine_bytes: system::total_memory_bytes(),
            taken_at: now,
        })
    }

    /// Starts or ends the watchdog, as `watchdog-period` says.
    pub(crate) fn watch(&mut self, config: &Config) -> Result<(), HostError> {
        let period = config.test_aids.watchdog_period_ms;
        let done = self.watchdog.set_period(period, &self.log);
        done.map_err(config_file::host_error)
    }

    /// Shows the addresses and the mode of the server in the title of the process.
    pub(crate) fn show_title(&mut self, config: &Config) {
        if let Some(title) = &mut self.title {
            let mode = if config.cluster.cluster_enabled {
                "[cluster]"
            } else {
                ""
            };
            title.show(config, self.config_file.as_deref(), mode);
        }
    }

    /// Sets the out-of-memory score for the present role. A failure is logged.
    pub(crate) fn apply_oom_score(&mut self, config: &Config) -> Result<(), HostError> {
        let process = if self.is_replica {
            Process::Replica
        } else {
            Process::Primary
        };
        self.oom_score.apply(config, process).map_err(|why| {
            let line = format!("Unable to write oom_score_adj: {why}");
            self.log.line(log_event::OOM_SCORE_FAILED, &line);
            HostError::new(
                ErrorKind::Io,
                "Failed to set current oom_score_adj. Check server logs.",
            )
        })
    }

    fn has_new_oom_score(&self, config: &Config) -> bool {
        let new = &config.process;
        let old = &self.applied.process;
        new.oom_score_adj != old.oom_score_adj
            || new.oom_score_adj_values != old.oom_score_adj_values
    }

    fn change_directory(&self, config: &mut Config) -> Result<(), HostError> {
        if config.process.dir == self.applied.process.dir {
            return Ok(());
        }
        config.process.dir = config_file::set_working_directory(config.process.dir.as_bytes())
            .map_err(config_file::host_error)?;
        Ok(())
    }

    fn raise_descriptors(&self, config: &Config) -> Result<(), HostError> {
        let maxclients = config.limits.maxclients;
        if maxclients <= self.applied.limits.maxclients {
            return Ok(());
        }
        process::raise_descriptors(config).map_err(|possible| {
            HostError::new(
                ErrorKind::Exhausted,
                format!(
                    "The operating system is not able to handle the specified number of clients, \
                 try with {possible}"
                ),
            )
        })
    }
}

/// Returns the stop signals that arrived since the last call. SIGHUP reopens the log. A second SIGINT exits at once.
pub(crate) fn signals(log: &Log, interrupted: &mut bool) -> Vec<StopSignal> {
    let arrived = signal::arrived();
    if arrived.hangups > 0 {
        log.reopen();
    }
    if arrived.interrupts > 0 {
        if std::mem::replace(interrupted, true) {
            exit_at_once(log);
        }
        await_second_interrupt(log.clone());
    }
    let terminate = (arrived.terminates > 0).then_some(StopSignal::Terminate);
    let interrupt = (arrived.interrupts > 0).then_some(StopSignal::Interrupt);
    terminate.into_iter().chain(interrupt).collect()
}

/// Starts a thread that ends the process at the second SIGINT. The event loop cannot: it may be saving for minutes.
fn await_second_interrupt(log: Log) {
    let thread = std::thread::Builder::new().name("interrupt".to_owned());
    // If the thread cannot start, a third SIGINT still ends the process.
    drop(thread.spawn(move || {
        while !signal::has_interrupt() {
            clock::sleep_for(Micros::from_millis(50));
        }
        exit_at_once(&log);
    }));
}

fn exit_at_once(log: &Log) -> ! {
    log.line(log_event::STOP_REQUESTED, "You insist... exiting now.");
    std::process::exit(1)
}

impl LogHost for ServerHost {
    fn log(&mut self, event: LogEvent, line: &str) {
        self.log.line(event, line);
    }

    fn log_with(&mut self, event: LogEvent, line: &str, fields: &[LogField<'_>]) {
        self.log.line_with(event, line, fields);
    }

    fn set_replica(&mut self, is_replica: bool) {
        self.log.set_role(if is_replica {
            Role::Replica
        } else {
            Role::Primary
        });
        if self.is_replica != is_replica {
            self.is_replica = is_replica;
            let config = self.applied.clone();
            // A failure is logged and otherwise ignored: the server works with any out-of-memory score.
            let _ignored = self.apply_oom_score(&config);
        }
    }
}

impl ProcessHost for ServerHost {
    fn read_clocks(&mut self) -> Option<Now> {
        Some(clock::now())
    }

    fn take_signals(&mut self) -> Vec<StopSignal> {
        match &mut self.stop_source {
            StopSource::Signals { interrupted } => signals(&self.log, interrupted),
            StopSource::Flag(flag) if flag.swap(false, Ordering::SeqCst) => {
                vec![StopSignal::Terminate]
            }
            StopSource::Flag(_) => Vec::new(),
        }
    }

    fn process_stats(&mut self) -> ProcessStats {
        let pages = self.pages.bytes();
        let sample = self.recent_memory_report();
        let figures = sample.allocator;
        let with_pages = |bytes: usize| u64::try_from(bytes + pages).unwrap_or(u64::MAX);
        ProcessStats {
            used_memory: self.used_memory(),
            rss: sample.resident_bytes,
            allocator: [
                with_pages(figures.allocated),
                with_pages(figures.active),
                with_pages(figures.resident),
                u64::try_from(figures.muzzy).unwrap_or(u64::MAX),
            ],
            total_system_memory: sample.machine_bytes,
            available_memory: self.resources.memory_bytes(),
            cpu_percent: self.resources.cpu_percent(),
            cpu: system::cpu_seconds(CpuScope::Process),
            cpu_children: system::cpu_seconds(CpuScope::Children),
            cpu_main_thread: system::cpu_seconds(CpuScope::Thread),
        }
    }

    fn memory_sample(&mut self) -> MemorySample {
        let allocated = self.used_memory();
        self.gauge.sample(self.resources.memory_bytes(), allocated)
    }

    fn cpus(&self) -> u32 {
        let cpus = match self.resources.cpu_percent() {
            0 => std::thread::available_parallelism().map_or(1, |count| count.get() as u64),
            percent => percent.div_ceil(100),
        };
        u32::try_from(cpus).unwrap_or(u32::MAX)
    }

    fn cpu_wait_time(&mut self) -> Micros {
        clock::cpu_wait_time()
    }

    fn secure_random(&mut self, bytes: &mut [u8]) -> Result<(), HostError> {
        entropy::fill(bytes).map_err(HostError::from)
    }

    fn sleep(&mut self, micros: u64) {
        clock::sleep_for(Micros(micros));
    }

    fn cron(&mut self) {
        self.log.follow_rotation();
        // If the server is embedded in another program, that program reaps its own children.
        if matches!(self.stop_source, StopSource::Signals { .. }) {
            system::reap_others(&|pid| self.child.has(pid) || self.debug_children.has(pid));
        }
    }

    fn on_loading(&mut self, loaded: u64, total: u64) {
        self.launcher.report_started();
        let reports = &mut self.loading_reports;
        let now = clock::monotonic();
        // Ignore a failure: if the supervisor is unreachable, the later readiness notification logs that.
        let _ignored = reports.report(&self.supervisor, now, loaded, total);
    }

    fn on_ready(&mut self, config: &Config) {
        let kinds = [
            ("tcp", config.network.port != 0),
            ("unix", !config.network.unixsocket.is_empty()),
            ("tls", config.tls.tls_port != 0),
        ];
        for (kind, _) in kinds.iter().filter(|(_, is_open)| *is_open) {
            let line = format!("Ready to accept connections {kind}");
            self.log.line(log_event::READY, &line);
        }
        supervisor::log_failure(&self.log, self.supervisor.notify_ready());
        self.launcher.report_started();
        if let Some(line) = self.ready_line.take() {
            line.print();
        }
    }

    fn restart(&mut self, pause: Micros) -> HostError {
        let Some(invoked) = &self.invoked else {
            let why = "this server cannot start again: it is a part of another program or a test server, or has \
                       read its configuration from standard input";
            return HostError::unsupported(why);
        };
        if let Err(error) = invoked.check() {
            return config_file::host_error(error);
        }
        self.child.kill();
        self.debug_children.end_all();
        // Shut the listeners down first: `io_uring` would keep their ports in use for some milliseconds.
        self.listeners.borrow().refuse_connections();
        let error = invoked.run_again(pause);
        // The restart has failed, and the listeners are shut down already, so the server must exit.
        let line = format!("Can't start again: {}", config_file::reason(&error));
        self.log.line(log_event::RESTART_FAILED, &line);
        system::exit_now(1)
    }

    fn crash(&mut self, how: &str) {
        if how == "segfault" {
            let _ignored = signal::raise(signal::SIGSEGV);
            // A program that embeds the server may have a handler that returns.
            std::process::abort();
        }

        if how == "oom" {
            std::alloc::handle_alloc_error(Layout::new::<Self>());
        }

        assert!(
            how != "assert",
            "assertion failed: a client has sent DEBUG ASSERT"
        );
        panic!("a client has sent DEBUG {}", how.to_uppercase());
    }
}

impl AllocatorHost for ServerHost {
    fn used_memory(&mut self) -> u64 {
        u64::try_from(self.account.used() + self.pages.bytes()).unwrap_or(u64::MAX)
    }

    fn counts_memory(&self) -> bool {
        alloc::is_counting()
    }

    fn block_sizes(&self) -> fn(usize) -> usize {
        alloc::class_bytes
    }

    fn movable_heap(&self) -> Option<&'static dyn Heap> {
        // An engine that shares its process cannot tell its own fragmentation from that of the others.
        alloc::movable_heap().filter(|_| self.account == Account::PROCESS)
    }

    fn purge_memory(&mut self) {
        alloc::purge();
        self.memory_report = None;
        self.gauge.forget();
    }

    fn set_decoding(&mut self, is_decoding: bool) {
        alloc::set_huge_blocks_temporary(is_decoding);
    }

    fn malloc_stats(&mut self) -> String {
        alloc::report()
    }

    fn mallctl(
        &mut self,
        name: &str,
        request: AllocatorRequest,
    ) -> Result<AllocatorValue, HostError> {
        alloc::control(name, request)
    }

    fn has_lazy_free(&self) -> bool {
        true
    }

    fn lazy_free(&mut self, garbage: Box<dyn Send>) {
        self.lazyfree.submit(garbage);
    }

    fn lazy_free_pending(&self) -> usize {
        self.lazyfree.pending()
    }
}

impl ForkHost for ServerHost {
    fn fork(&mut self, job: &mut Job<'_>, output: Output) -> Result<(u64, u32), HostError> {
        let score = self.oom_score;
        let is_expendable = self.resources.kills_one_process();
        let config = &self.applied;
        let mut job = |disk: &mut dyn Disk, reporter: &mut dyn ProgressReporter| {
            score.apply_to_child(config, is_expendable);
            cpus::enter(Part::Save);
            job(disk, reporter)
        };
        self.child.start(&mut job, output)
    }

    fn take_child_output(&mut self) -> Option<Vec<u8>> {
        self.child.take_output()
    }

    fn child_output_memory(&self) -> usize {
        self.child.output_memory()
    }

    fn poll_child(&mut self) -> (ChildProgress, Option<ChildEnd>) {
        self.child.poll_status()
    }

    fn watch_child(&mut self) {
        let limit = self.resources.memory_bytes();
        self.child.watch(self.gauge.clone(), limit);
    }

    fn kill_child(&mut self) {
        self.child.kill();
    }

    fn release_child(&mut self) -> bool {
        self.child.release()
    }

    fn fork_debug_child(&mut self, client: ConnId) -> Result<DebugFork, HostError> {
        let children = &mut self.debug_children;
        let forked = self.log.with_file(|file| children.start(client, file))?;
        if matches!(forked, DebugFork::Child(_)) {
            self.oom_score.apply_to_child(&self.applied, false);
        }
        Ok(forked)
    }

    fn send_to_debug_child(&mut self, client: ConnId, bytes: &[u8]) -> usize {
        self.debug_children.send(client, bytes)
    }

    fn end_input_of_debug_child(&mut self, client: ConnId) {
        self.debug_children.end_input(client);
    }

    fn take_from_debug_child(&mut self, client: ConnId) -> DebugOutput {
        self.debug_children.take_output(client)
    }

    fn end_debug_child(&mut self, client: ConnId) {
        self.debug_children.end(client);
    }
}

impl NetworkHost for ServerHost {
    fn choose_poller(&mut self, name: &str) -> Result<&'static str, HostError> {
        let chosen =
            choose(self.pollers, name).map_err(|why| HostError::unsupported(why.to_string()))?;
        check_room(chosen.entry.name, system::descriptors_in_use())?;
        let line = format!("Poller: {chosen}");
        self.log
            .line(log_event::POLLER_CHOSEN.at(LogLevel::Verbose), &line);
        Ok(chosen.entry.name)
    }

    fn max_connections(&self, name: &str) -> usize {
        match name {
            Select::NAME => LIMIT - usize::from(process::RESERVED_DESCRIPTORS),
            _ => usize::MAX,
        }
    }

    fn resolve(&mut self, name: &str, port: u16) -> Lookup {
        match self.parse_endpoint(name, port) {
            Ok(endpoint) => Lookup::Known(endpoint),
            Err(_) => resolve(&mut self.resolver, name, port),
        }
    }

    fn resolve_own_name(&mut self, name: &str) -> Option<IpAddr> {
        resolve_with_system(name)
    }

    fn schedule_notice(&mut self, notice: BusyNotice) {
        if let Err(error) = self.announcer.schedule(notice) {
            let line =
                format!("Can't start a thread, so a slow command can cause a failover: {error}");
            self.log.line(log_event::QUORUM_PROBLEM, &line);
        }
    }

    fn update_listeners(&mut self, config: &Config) -> Result<Vec<ListenerId>, HostError> {
        let updated = self.listeners.borrow_mut().update_tcp(config, &self.log);
        let Ok(closed) = updated else {
            let new = &config.network;
            let old = &self.applied.network;
            let is_port = new.port != old.port
                || new.metrics_port != old.metrics_port
                || config.tls.tls_port != self.applied.tls.tls_port;
            let (name, why) = if is_port {
                ("port", "Unable to listen on this port. Check server logs.")
            } else {
                ("bind", "Failed to bind to specified addresses.")
            };
            let line = format!(
                "Failed applying new configuration. Possibly related to new {name} setting. \
                 Restoring previous settings."
            );
            self.log.line(log_event::LISTEN_FAILED, &line);
            return Err(HostError::new(ErrorKind::Io, why));
        };

        self.applied.network = config.network.clone();
        self.applied.tls = config.tls.clone();
        self.show_title(config);
        Ok(closed)
    }

    fn turn_away_clients(&mut self, reply: &[u8]) {
        self.listeners.borrow().turn_away_clients(reply);
    }

    fn update_certificates(&mut self, config: &Config) -> Result<(), HostError> {
        self.tls.apply(&config.tls)
    }

    fn tls_memory(&self) -> usize {
        self.tls.session_memory()
    }

    fn tls_certificates(&mut self) -> TlsCertificates {
        self.tls.certificates()
    }
}

impl ConfigHost for ServerHost {
    fn reconfigure(&mut self, config: &mut Config) -> Result<(), HostError> {
        self.raise_descriptors(config)?;
        let maxmemory = config.memory.maxmemory;
        if maxmemory.is_auto && maxmemory.bytes == 0 {
            // `maxmemory auto` was just set. Read the limits again: those of a container may have changed since the
            // start.
            self.resources = Resources::now();
        }
        // Compute `maxmemory` and `maxmemory-clients` where they are `auto`.
        self.resources.choose(config);

        // Start or stop the watchdog, as `watchdog-period` says.
        self.watch(config)?;
        if self.has_new_oom_score(config) {
            self.apply_oom_score(config)?;
        }
        if let Err(error) = self.change_directory(config) {
            let applied = self.applied.clone();
            // If the former score cannot be restored, the log has the reason.
            let _ignored = self.apply_oom_score(&applied);
            return Err(error);
        }

        self.log.apply(config);
        Title::report_if_ignored(&self.applied, config, &self.log);
        self.show_title(config);
        // Keep the old network and TLS settings: `update_listeners` applies those.
        let network = std::mem::take(&mut self.applied.network);
        let tls = std::mem::take(&mut self.applied.tls);
        self.applied = config.clone();
        self.applied.network = network;
        self.applied.tls = tls;
        Ok(())
    }

    fn rewrite_config(&mut self, edit: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Result<(), HostError> {
        let Some(path) = &self.config_file else {
            return Err(HostError::unsupported(
                "The server is running without a config file",
            ));
        };
        if let Err(error) = disk_call(|| config_file::rewrite(path, edit)) {
            let why = config_file::reason(&error);
            let line = format!("CONFIG REWRITE failed: {why}");
            self.log.line(log_event::CONFIG_REWRITE_FAILED, &line);
            return Err(HostError::io(
                format!("Rewriting config file: {why}"),
                error,
            ));
        }
        let line = "CONFIG REWRITE executed with success.";
        self.log.line(log_event::CONFIG_REWRITTEN, line);
        Ok(())
    }

    fn read_acl_file(&mut self, path: &[u8]) -> Result<Vec<u8>, HostError> {
        disk_call(|| config_file::read_acl_file(path))
    }

    fn peek_acl_file(&mut self, path: &[u8]) -> Option<Vec<u8>> {
        disk_call(|| config_file::peek_acl_file(path))
    }

    fn write_acl_file(&mut self, path: &[u8], text: &[u8]) -> Result<(), HostError> {
        disk_call(|| config_file::write_acl_file(path, text))
    }
}

/// Looks up the address of the host `name` without waiting.
pub(crate) fn resolve(resolver: &mut Resolver, name: &str, port: u16) -> Lookup {
    match resolver.resolve(name) {
        Answer::Address(ip) => Lookup::Known(Endpoint::Ip(SocketAddr::new(ip, port))),
        Answer::Pending => Lookup::Pending,
        Answer::Unknown => Lookup::Unknown(HostError::new(
            ErrorKind::Io,
            format!("cannot resolve the host name {name}"),
        )),
    }
}

/// Refuses a switch to a poller that cannot watch all open descriptors.
fn check_room(poller: &str, in_use: usize) -> Result<(), HostError> {
    if poller != Select::NAME || in_use < LIMIT {
        return Ok(());
    }
    Err(HostError::new(
        ErrorKind::Exhausted,
        format!("{poller} can hold {LIMIT} descriptors, but {in_use} are in use"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switch_to_select_is_refused_with_too_many_open_descriptors() {
        assert_eq!(check_room("select", 1000), Ok(()));
        let refusal = check_room("select", 5000).unwrap_err();
        assert_eq!(
            refusal.message(),
            "select can hold 1024 descriptors, but 5000 are in use"
        );
        assert_eq!(check_room("poll", 5000), Ok(()));
    }
}

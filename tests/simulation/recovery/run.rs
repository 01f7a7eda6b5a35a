//! One run: starts the server, lets clients work and faults happen, and checks the dataset after every
//! restart.

mod iterations;

use super::Kind;
use super::history::{Crash, StorageModel};
use super::model::{Op, text_request};
use super::server::{SimServer, at};
use dovetail_base::rng::Rng;
use dovetail_config::{AppendFsync, Config, SavePoint, SavePoints, SnapshotMethod};
use dovetail_tests::sim::{Call, ChildPace, SimDisk, TornWrite};
use std::collections::VecDeque;
use std::fmt::Write as _;

/// The longest duration of an iteration.
const ITERATION_US_MAX: u64 = 40_000;
/// The number of events that a failed run prints.
const SHOWN_EVENTS: usize = 400;
/// After the last fault, writes must work again within this time. When four rewrites in a row have failed, the next one
/// waits for two minutes.
const HEALING_US: u64 = 200_000_000;

/// A reply that a client expects.
#[derive(Clone, Debug)]
enum ExpectedReply {
    /// The reply to a write. `moment` is the position in the timeline after it, if it has changed anything;
    /// `answer` is the reply if it was executed.
    Write {
        moment: Option<usize>,
        answer: Vec<u8>,
        is_done: bool,
        would_change: bool,
    },
    /// The reply to a read at this position in the timeline.
    Read { moment: usize, answer: Vec<u8> },
    /// The reply to WAITAOF: everything before `moment` is durable, if the log is complete.
    Wait { moment: Option<usize> },
    /// The reply to an administrative command.
    Admin(String),
}

/// A request without a reply, and when it was sent.
#[derive(Debug)]
struct PendingRequest {
    what: ExpectedReply,
    replies: usize,
    since_us: u64,
}

/// A client.
#[derive(Debug, Default)]
struct Client {
    conn: usize,
    db: u32,
    asked: VecDeque<PendingRequest>,
    received: Vec<u8>,
    /// The position of its last change since the start of the server.
    last: Option<usize>,
}

/// The state of a run.
pub(crate) struct RecoveryRun {
    kind: Kind,
    rng: Rng,
    disk: SimDisk,
    us: u64,
    pid: u32,
    config: Config,
    storage: StorageModel,
    /// How the last server process ended.
    crash: Crash,
    clients: Vec<Client>,
    /// The longest duration of a background sync.
    sync_us: u64,
    /// The last time at which acknowledged writes did not become durable by themselves.
    weak_us: u64,
    /// The last time at which replies did not wait for a sync.
    loose_us: u64,
    /// The number of failed syncs so far, and the number when the last base was begun.
    failed_syncs: u64,
    failed_at_fork: u64,
    /// A sync has failed: the log on disk may differ from what the kernel shows.
    has_lost_sync: bool,
    /// The process that has noticed the failed sync has ended since.
    is_spoiled: bool,
    /// The log may contain damage after a power loss, because a sync had failed or the disk leaves garbage.
    is_damaged: bool,
    /// The server's log has the beginning of a rewrite, and not its end. That comes some iterations after the child's exit.
    is_rewriting: bool,
    event_log: Vec<String>,
    words: u64,
    /// The writes of this iteration.
    sent: Option<Sent>,
}

/// The operations of an iteration by client, and whether they were executed, if that is known already.
type Sent = (Vec<(usize, Op)>, Option<bool>);

/// A random number below `bound`.
fn below(rng: &mut Rng, bound: usize) -> usize {
    usize::try_from(rng.below(bound as u64)).expect("a number below a usize is one")
}

impl RecoveryRun {
    pub(crate) fn new(kind: Kind, seed: u64) -> Self {
        let disk = SimDisk::new(seed);
        Self {
            kind,
            rng: Rng::new(seed ^ 0x5eed),
            disk,
            us: 1_000_000,
            pid: 100,
            config: Config::default(),
            storage: StorageModel::new(),
            crash: Crash::Process,
            clients: Vec::new(),
            sync_us: 0,
            weak_us: 0,
            loose_us: 0,
            failed_syncs: 0,
            failed_at_fork: 0,
            has_lost_sync: false,
            is_spoiled: false,
            is_damaged: false,
            is_rewriting: false,
            event_log: Vec::new(),
            words: 0,
            sent: None,
        }
    }

    pub(crate) fn set_torn_writes(&mut self, torn_writes: &[TornWrite]) {
        self.disk.set_torn_writes(torn_writes);
    }

    /// The last events, for the message of a failed run.
    pub(crate) fn event_log(&self) -> String {
        let skipped = self.event_log.len().saturating_sub(SHOWN_EVENTS);
        let mut text = format!("  ({skipped} events before)\n");
        for line in &self.event_log[skipped..] {
            writeln!(text, "  {line}").expect("a string takes everything");
        }
        text
    }

    fn log_event(&mut self, what: impl AsRef<str>) {
        let millis = self.us / 1000;
        let calls = self.disk.stats().calls;
        self.event_log
            .push(format!("{millis} #{calls} {}", what.as_ref()));
    }

    fn chance(&mut self, of_256: u64) -> bool {
        self.rng.below(256) < of_256
    }

    fn unix_ms(&self) -> u64 {
        at(self.us).unix_ms()
    }

    /// Runs the simulation.
    ///
    /// # Errors
    /// When a check fails.
    pub(crate) fn run(&mut self) -> Result<(), String> {
        self.draw_config();
        for _ in 0..2 + self.rng.below(6) {
            let Some(mut server) = self.recover()? else {
                return Ok(());
            };
            self.live(&mut server)?;
            drop(server);
            self.end_life();
        }
        self.recover().map(drop)
    }

    fn draw_config(&mut self) {
        let mut config = Config::default();
        config.process.dir = SimDisk::HOME.into();
        config.test_aids.loading_process_events_interval_bytes = 1024;
        let has_points = self.chance(70);
        let has_aof = !self.chance(60);
        let fsync = match self.rng.below(10) {
            0 => AppendFsync::No,
            1..=4 => AppendFsync::EverySec,
            _ => AppendFsync::Always,
        };
        let this = &mut config.persistence;
        let points = if has_points {
            let seconds = 1;
            let changes = 1;
            vec![SavePoint { seconds, changes }]
        } else {
            Vec::new()
        };
        this.save = SavePoints(points);
        this.appendonly = has_aof;
        this.appendfsync = fsync;
        this.aof_use_rdb_preamble = self.rng.below(2) == 0;
        this.aof_checksum = self.kind == Kind::Garbage || self.rng.below(2) == 0;
        this.aof_timestamp_enabled = self.rng.below(4) == 0;
        this.no_appendfsync_on_rewrite = self.rng.below(8) == 0;
        this.aof_disable_auto_gc = self.rng.below(8) == 0;
        this.auto_aof_rewrite_min_size = 1000 + self.rng.below(20_000);
        this.auto_aof_rewrite_percentage = 50;
        this.snapshot_method = SnapshotMethod::Fork;
        if self.rng.below(3) == 0 {
            this.snapshot_method = SnapshotMethod::Slices;
            let delay = i32::try_from(self.rng.below(20_000)).unwrap_or(0);
            config.test_aids.rdb_key_save_delay_us = delay;
        }
        self.config = config;
    }

    fn describe_config(&self) -> String {
        let this = &self.config.persistence;
        let mut text = format!("appendonly {}, {:?}", this.appendonly, this.appendfsync);
        let flags = [
            (this.aof_use_rdb_preamble, "preamble"),
            (this.aof_checksum, "checksum"),
            (this.aof_timestamp_enabled, "timestamps"),
            (this.no_appendfsync_on_rewrite, "no fsync on rewrite"),
            (this.aof_disable_auto_gc, "replaced files stay"),
            (!this.save.0.is_empty(), "save points"),
            (
                this.snapshot_method == SnapshotMethod::Slices,
                "saves in slices",
            ),
        ];
        for (_, name) in flags.iter().filter(|(is_on, _)| *is_on) {
            text += ", ";
            text += name;
        }
        text
    }

    /// Starts the next process and checks its dataset. Returns `None` if the files are damaged and were
    /// refused.
    fn recover(&mut self) -> Result<Option<SimServer>, String> {
        if self.chance(25) {
            let this = &mut self.config.persistence;
            this.appendonly = !this.appendonly;
        }
        let mut was_refused = false;
        loop {
            self.us += 1 + self.rng.below(3_000_000);
            self.pid += 1;
            self.disturb_start();
            let faults = self.disk.stats().faults;
            let told = format!("process {}: {}", self.pid, self.describe_config());
            self.log_event(told);
            let (server, seen) = match self.start() {
                Ok(started) => started,
                Err(why) if self.disk.stats().faults > faults || self.disk.is_dead() => {
                    self.log_event(format!("does not start: {why}"));
                    self.die();
                    continue;
                }
                // The other copy is newer, so a start from that one must succeed.
                Err(why) if why.contains("would ignore it") && !was_refused => {
                    self.log_event(format!("does not start: {why}"));
                    was_refused = true;
                    self.config.persistence.appendonly ^= true;
                    continue;
                }
                // The server must refuse damaged files, so the run ends here.
                Err(_) if self.is_damaged => return Ok(None),
                Err(why) => return Err(format!("the process does not start: {why}")),
            };
            self.disk.crash_at_call(None);
            self.disk.clear_faults();
            self.note_syncs();
            self.compare(&seen)?;
            return Ok(Some(server));
        }
    }

    /// Starts a process, and returns it with its dataset, or why it does not serve.
    fn start(&mut self) -> Result<(SimServer, super::model::Model), String> {
        let now = at(self.us);
        let mut server =
            SimServer::try_begin(&self.disk, self.config.clone(), self.pid, now, |_| {})?;
        server.load(now);
        let failure = server.engine.failure().map(str::to_owned);
        let seen = match failure {
            None if !self.disk.is_dead() => server.dataset(now),
            _ => None,
        };
        for (_, line) in server.process.take_lines() {
            self.log_event(format!("log: {line}"));
        }
        Ok((server, seen.ok_or_else(|| failure.unwrap_or_default())?))
    }

    fn compare(&mut self, seen: &super::model::Model) -> Result<(), String> {
        let this = &self.config.persistence;
        let is_synced = this.appendfsync != AppendFsync::No;
        let how = (this.appendonly, self.crash);
        let now_ms = self.unix_ms();
        let found = self.storage.recovered(how, seen, now_ms, is_synced)?;
        self.log_event(format!("found {found}"));
        self.crash = Crash::Process;
        // If the log was read, it is valid. Otherwise it may still be damaged.
        self.is_damaged &= !self.config.persistence.appendonly;
        self.weak_us = self.us;
        self.loose_us = self.us;
        Ok(())
    }

    /// Plans random faults for a start.
    fn disturb_start(&mut self) {
        if self.chance(40) {
            self.arrange_death(60);
        } else if self.kind == Kind::Faults && self.chance(50) {
            self.fail_a_call();
        }
    }

    /// Plans a crash within the next `within` disk calls: at any call, or at one of the rare kinds that
    /// matter most.
    fn arrange_death(&mut self, within: u64) {
        const CALLS: &[Call] = &[
            Call::Rename,
            Call::SyncFolder,
            Call::SyncFolder,
            Call::Open,
            Call::StartSync,
            Call::Truncate,
            Call::Remove,
        ];
        if self.chance(128) {
            let last = self.disk.stats().calls + 1 + self.rng.below(within);
            self.log_event(format!("dies at call {last}"));
            self.disk.crash_at_call(Some(last));
        } else {
            let call = CALLS[below(&mut self.rng, CALLS.len())];
            let nth = 1 + self.rng.below(within / 20);
            self.log_event(format!("dies in {call:?} number {nth}"));
            self.disk.crash_at_nth(call, nth);
        }
    }

    fn fail_a_call(&mut self) {
        const CALLS: &[(Call, i32)] = &[
            (Call::Open, libc::EMFILE),
            (Call::Length, libc::EIO),
            (Call::Write, libc::ENOSPC),
            (Call::Write, libc::EIO),
            (Call::Read, libc::EIO),
            (Call::Truncate, libc::EIO),
            (Call::Sync, libc::EIO),
            (Call::Sync, libc::EIO),
            (Call::StartSync, libc::EIO),
            (Call::Rename, libc::ENOSPC),
            (Call::Remove, libc::EIO),
            (Call::SyncFolder, libc::EIO),
            (Call::MakeFolder, libc::ENOSPC),
            (Call::Names, libc::EIO),
        ];
        let (call, errno) = CALLS[below(&mut self.rng, CALLS.len())];
        if self.chance(180) {
            let nth = 1 + self.rng.below(3);
            self.log_event(format!("{call:?} number {nth} will fail"));
            self.disk.fail_nth(call, nth, errno);
        } else {
            let often = if self.chance(128) { 256 } else { 100 };
            self.log_event(format!("{call:?} fails {often} times of 256"));
            self.disk.fail_often(call, often, errno);
        }
    }

    /// Crashes the process or cuts the power.
    fn die(&mut self) {
        let is_power = !self.is_spoiled && self.rng.below(2) == 0;
        self.note_syncs();
        if is_power {
            self.crash = Crash::Power;
            self.disk.crash_power();
            // After a power loss there may be garbage anywhere after the synced data.
            self.is_damaged |= self.has_lost_sync || self.kind == Kind::Garbage;
            self.has_lost_sync = false;
        } else {
            self.disk.crash_process();
            self.is_spoiled |= self.has_lost_sync;
        }
        self.disk.clear_faults();
        self.log_event(if is_power { "power lost" } else { "killed" });
    }

    fn end_life(&mut self) {
        self.clients.clear();
        self.is_rewriting = false;
        self.crash = Crash::Process;
        self.die();
    }

    fn note_syncs(&mut self) {
        let failed = self.disk.stats().failed_syncs;
        if failed > self.failed_syncs {
            self.failed_syncs = failed;
            self.has_lost_sync = true;
        }
    }

    /// Lets clients use the server until it crashes or the random number of events is reached.
    fn live(&mut self, server: &mut SimServer) -> Result<(), String> {
        self.begin_life(server);
        let most = if self.chance(128) { 20 } else { 200 };
        for _ in 0..5 + self.rng.below(most) {
            self.event(server)?;
            if self.disk.is_dead() || server.engine.failure().is_some() {
                return Ok(());
            }
        }
        if self.kind == Kind::Faults && self.chance(128) {
            self.heal(server)?;
        }
        if !self.disk.is_dead() && self.chance(40) {
            self.shut_down(server)?;
        }
        Ok(())
    }

    fn begin_life(&mut self, server: &mut SimServer) {
        let steps = if self.chance(30) { 40 } else { 4 };
        self.disk.set_sync_steps(1..=steps);
        let job_steps = if self.chance(128) { 0 } else { 4 };
        self.disk.set_job_steps(0..=job_steps);
        self.sync_us = (steps + job_steps) * ITERATION_US_MAX;
        let short_writes = if self.chance(80) { 60 } else { 0 };
        self.disk.set_short_writes(short_writes);
        let pace = if self.chance(100) {
            ChildPace::AtOnce {
                reported_after: self.rng.below(5),
            }
        } else {
            ChildPace::Calls(1 + self.rng.below(6))
        };
        server.process.set_pace(pace);
        for number in 0..6 {
            let now = at(self.us);
            let conn = server.connect(now);
            let db = u32::from(number == 2);
            server.deliver(now, conn, &text_request(&["SELECT", &db.to_string()]));
            let mut client = Client {
                conn,
                db,
                ..Client::default()
            };
            client.asked.push_back(PendingRequest {
                what: ExpectedReply::Admin("SELECT".to_owned()),
                replies: 1,
                since_us: self.us,
            });
            self.clients.push(client);
        }
        if self.chance(128) {
            self.arrange_death(250);
        }
    }

    /// Removes all faults and waits until writes work again.
    fn heal(&mut self, server: &mut SimServer) -> Result<(), String> {
        self.log_event("nothing fails any more");
        self.disk.clear_faults();
        server.process.clear_faults();
        let until = self.us + HEALING_US;
        loop {
            if self.try_write(server)? || self.disk.is_dead() {
                return Ok(());
            }
            if self.us > until {
                let waiting: Vec<_> = self
                    .clients
                    .iter()
                    .flat_map(|client_state| &client_state.asked)
                    .collect();
                return Err(format!(
                    "service has not resumed: logging {}, doubt {}, waiting {waiting:?}",
                    self.storage.is_logging(),
                    self.has_lost_sync
                ));
            }
        }
    }
}

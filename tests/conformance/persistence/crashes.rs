//! Crashes at every disk call, and crashes together with other disk errors: released or durable records must
//! be there after the restart.

use super::SimulatedFolder;
use super::fixture::{Fixture, Integrity, LOG, SNAPSHOT, record, whole};
use dovetail_base::rng::Rng;
use dovetail_seam::persistence::{Format, Fsync, PersistError, PersistenceEntry, SaveKind};
use dovetail_tests::setup::{by_depth, cases_by_depth};
use dovetail_tests::sim::{Call, SimDisk, TornWrite};

/// The most disk calls of one process. The built-in backends make a few hundred.
const CALLS_MAX: u64 = 10_000;

/// The kind of crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Crash {
    Process,
    Power,
}

/// The files at the first start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InitialState {
    Nothing,
    Snapshot,
    OldFile,
    Log,
    /// A snapshot, and the log is switched on after loading it.
    Live,
    /// The same with an old log in the folder.
    LiveBesideLog,
}

/// Runs processes that crash at any disk call.
struct CrashTest {
    fixture: Fixture<SimulatedFolder>,
    /// The number that must be there in any case.
    kept: u64,
    /// Whether later records do not count yet, because a new log has no base.
    is_live: bool,
    /// A description for error messages.
    what: String,
}

impl CrashTest {
    fn new(entry: PersistenceEntry, seed: u64) -> Self {
        let mut fixture = Fixture::<SimulatedFolder>::new(entry, "crash");
        fixture.test_folder.0 = SimDisk::new(seed);
        fixture.sim().set_short_writes(40);
        fixture.reopen();
        Self {
            fixture,
            kept: 0,
            is_live: false,
            what: format!("{} {seed}", entry.name),
        }
    }

    fn put_file(&mut self, before: InitialState) {
        let fixture = &mut self.fixture;
        let path = match before {
            InitialState::Nothing => return,
            InitialState::Snapshot | InitialState::Live | InitialState::LiveBesideLog => {
                fixture.path(SNAPSHOT)
            }
            InitialState::OldFile | InitialState::Log => fixture.path(LOG),
        };
        let bytes = match before {
            InitialState::OldFile | InitialState::Log => (1..=5).flat_map(record).collect(),
            _ => whole(Format::Rdb, 5),
        };
        fixture.put_file(&path, &bytes);
        self.kept = 5;
        if matches!(before, InitialState::Log | InitialState::LiveBesideLog) {
            fixture.start(Integrity::Whole).unwrap();
            fixture.append(1);
            fixture.close().unwrap();
            self.kept = fixture.number;
        }
        self.is_live = matches!(before, InitialState::Live | InitialState::LiveBesideLog);
        fixture.reopen();
    }

    /// Starts a process; an error ends it.
    fn begin(&mut self) -> Result<(), PersistError> {
        if self.is_live {
            return self.fixture.start_live(self.kept + 20);
        }
        self.fixture.backend.find_files()?;
        self.fixture.start(Integrity::Whole).map(drop)
    }

    fn step(&mut self) {
        self.fixture.test_folder.0.tick();
        self.fixture.advance_time(400);
        if !self.fixture.sim().is_dead() {
            self.fixture.advance();
        }
    }

    /// Runs a save, with further records in between. Aborts it unless `is_wanted`.
    fn save(&mut self, purpose: SaveKind, is_wanted: bool) {
        let fixture = &mut self.fixture;
        let Ok(save) = fixture.begin_save(purpose) else {
            return;
        };
        let number = fixture.number;
        fixture.append(1);
        let written = fixture.write_save(&save, number);
        self.step();
        let fixture = &mut self.fixture;
        fixture.append(2);
        if !is_wanted || written.is_err() {
            fixture.abort_save(save);
            return;
        }
        let finished = fixture.finish_save(save);
        if finished.is_ok() && purpose == SaveKind::Base && !fixture.sim().is_dead() {
            self.is_live = false;
        }
        self.step();
    }

    /// Runs a process until it crashes or has done everything.
    fn run(&mut self) -> Result<(), PersistError> {
        self.begin()?;
        for (purpose, is_wanted) in [
            (SaveKind::Base, true),
            (SaveKind::Base, false),
            (SaveKind::Base, true),
        ] {
            for _ in 0..4 {
                self.fixture.append(1);
                self.step();
            }
            self.save(purpose, is_wanted);
        }
        self.fixture.append(1);
        if !self.is_live {
            self.fixture.close()?;
        }
        Ok(())
    }

    /// The number that the next process must at least find.
    fn least_expected(&self, crash: Crash) -> u64 {
        if self.is_live {
            return self.kept;
        }
        let fixture = &self.fixture;
        let offset = match crash {
            Crash::Process => fixture.released.max(fixture.durable),
            Crash::Power => fixture.durable,
        };
        fixture.number_at(offset).max(self.kept)
    }

    /// Crashes the process and checks the stored files. Returns whether the next process can use them.
    fn crash(&mut self, crash: Crash, integrity: Integrity) -> bool {
        let least_expected = self.least_expected(crash);
        let most = self.fixture.number.max(self.kept);
        match crash {
            Crash::Process => self.fixture.sim().crash_process(),
            Crash::Power => self.fixture.sim().crash_power(),
        }
        self.fixture.reopen();
        let parts = match self.fixture.backend.find_files() {
            Ok(stored) => stored.files,
            Err(PersistError::Truncated(..)) if integrity == Integrity::Damaged => return false,
            Err(error) => panic!("{error}: {}", self.what),
        };
        let found = self.fixture.read(&parts, integrity);
        let (found, is_damaged) = (found.number, found.is_damaged);
        let what = &self.what;
        assert!(
            found >= least_expected,
            "only {found} of the {least_expected} promised records survive a crash ({crash:?}): {what}"
        );
        assert!(found <= most, "{found} of {most} there ever were: {what}");
        self.kept = found;
        self.is_live = false;
        self.fixture.begin_feed(found);
        self.fixture.reopen();
        !is_damaged
    }
}

fn settings_of(seed: u64) -> (Fsync, Crash) {
    let fsync = [Fsync::Always, Fsync::EverySec, Fsync::No][usize::try_from(seed % 3).unwrap()];
    let crash = [Crash::Process, Crash::Power][usize::try_from(seed / 3 % 2).unwrap()];
    (fsync, crash)
}

/// Runs a process that crashes at disk call `last`, and a second one that crashes soon after its start.
/// Returns whether the first one ended without a crash.
fn crash_twice(entry: PersistenceEntry, before: InitialState, last: u64, seed: u64) -> bool {
    let (fsync, crash) = settings_of(seed);
    let mut test = CrashTest::new(entry, seed);
    test.fixture.apply(|settings| {
        settings.fsync = fsync;
        settings.checksums = seed % 4 > 1;
        settings.keeps_replaced_files = seed.is_multiple_of(16);
    });
    test.put_file(before);
    test.what = format!("{} {before:?} {last} {seed}", entry.name);
    let calls = test.fixture.sim().stats().calls;
    test.fixture.sim().crash_at_call(Some(calls + last));
    let lived = test.run();
    let is_over = !test.fixture.sim().is_dead();
    assert!(!is_over || lived.is_ok(), "{lived:?}");
    test.crash(crash, Integrity::Whole);

    // The recovery after the first crash crashes, too.
    let calls = test.fixture.sim().stats().calls;
    test.fixture
        .sim()
        .crash_at_call(Some(calls + 1 + seed % 40));
    if test.begin().is_ok() {
        test.fixture.append(1);
        test.step();
    }
    test.crash(crash, Integrity::Whole);

    test.begin().unwrap();
    test.fixture.append(3);
    test.fixture.close().unwrap();
    let number = test.fixture.number;
    test.crash(Crash::Power, Integrity::Whole);
    assert_eq!(test.kept, number);
    is_over
}

/// Crashes at each disk call of a process in turn; a quick run takes only some of them. Returns the number of calls.
pub(super) fn crash_at_each_call(entry: PersistenceEntry, before: InitialState) -> u64 {
    let mut last = 0;
    let mut is_over = false;
    while !is_over {
        assert!(
            last < CALLS_MAX,
            "a few records and saves take more than {CALLS_MAX} disk calls"
        );
        last += by_depth(11, 1);
        is_over = true;
        // In a quick run, the calls take turns with the six seeds.
        for seed in cases_by_depth(1, (last..last + 6).map(|seed| seed % 6)) {
            is_over &= crash_twice(entry, before, last, last * 6 + seed);
        }
    }
    last
}

#[test]
fn a_crash_after_a_start_with_older_files_loses_nothing_that_was_promised() {
    for entry in cases_by_depth(1, super::built_in::logs()) {
        for before in [
            InitialState::Snapshot,
            InitialState::OldFile,
            InitialState::Log,
            InitialState::Live,
            InitialState::LiveBesideLog,
        ] {
            let calls = crash_at_each_call(entry, before);
            assert!(calls > 60, "{calls} calls are too few for such a life");
        }
    }
}

/// Runs processes with many random disk errors and crashes. Returns false if the stored files were refused.
fn run_with_random_faults(entry: PersistenceEntry, seed: u64) -> bool {
    let mut rng = Rng::new(seed);
    let (fsync, _) = settings_of(seed);
    let mut test = CrashTest::new(entry, seed);
    let has_bad_syncs = rng.below(2) == 0;
    let torn_writes = [TornWrite::Prefix, TornWrite::Zeros, TornWrite::Garbage];
    let torn_writes = if rng.below(2) == 0 {
        &torn_writes
    } else {
        &torn_writes[..1]
    };
    test.fixture.sim().set_torn_writes(torn_writes);
    test.fixture.sim().set_job_steps(0..=seed % 4);
    test.fixture.apply(|settings| {
        settings.fsync = fsync;
        settings.checksums = true;
        settings.timestamps = seed.is_multiple_of(5);
    });
    for _ in 0..4 {
        test.begin().unwrap();
        let calls = [
            Call::Open,
            Call::Write,
            Call::Truncate,
            Call::Rename,
            Call::Names,
            Call::SyncFolder,
        ];
        for call in calls {
            let often = if rng.below(3) == 0 { rng.below(40) } else { 0 };
            test.fixture.sim().fail_often(call, often, libc::EIO);
        }
        if has_bad_syncs {
            test.fixture
                .sim()
                .fail_often(Call::Sync, rng.below(20), libc::EIO);
        }
        for _ in 0..rng.below(60) {
            match rng.below(12) {
                0 => test.save(SaveKind::Base, true),
                1 => test.save(SaveKind::Snapshot, rng.below(2) == 0),
                2 => test.save(SaveKind::Base, false),
                _ => test.fixture.append(1 + rng.below(3)),
            }
            if rng.below(2) == 0 {
                test.step();
            }
        }
        for call in calls {
            test.fixture.sim().fail_often(call, 0, libc::EIO);
        }
        test.fixture.sim().fail_often(Call::Sync, 0, libc::EIO);
        let crash = match rng.below(2) {
            0 => Crash::Process,
            _ => Crash::Power,
        };
        let integrity = if crash == Crash::Power && (has_bad_syncs || torn_writes.len() > 1) {
            Integrity::Damaged
        } else {
            Integrity::Whole
        };
        if !test.crash(crash, integrity) {
            // Damaged files need an operator: the test ends here.
            return false;
        }
        if has_bad_syncs && crash == Crash::Process {
            // The kernel has dropped pages of a failed sync, which a new process cannot notice.
            return true;
        }
    }
    true
}

#[test]
fn random_disk_errors_and_crashes_lose_nothing_that_was_promised() {
    for entry in cases_by_depth(2, super::built_in::logs()) {
        let (runs, ended_min) = by_depth((8, 2), (250, 180));
        let ended = (0..runs)
            .filter(|seed| run_with_random_faults(entry, *seed))
            .count();
        assert!(ended > ended_min, "{ended} of {runs} can go on");
    }
}

//! Tests the suite itself with a log that delays its syncs: the correct one passes, and each mistake fails with its rule.

use super::built_in::row;
use dovetail_base::{Micros, Now};
use dovetail_seam::persistence::{
    AofStart, AppendLog, Fsync, PersistResult, Persistence, PersistenceEntry, Progress, Save,
    SaveKind, Settings, SharedDisk, StoredFile, StoredFiles,
};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::Poll;

const WINDOW: Micros = Micros::from_millis(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    NeverReleases,
    HidesItsDeadline,
    ReleasesBeforeTheSync,
    CallsWaitingRecordsDurable,
}

/// With `appendfsync always`, it collects the records of one window in memory, and then passes them to `hybrid`.
#[derive(Debug)]
struct GroupCommit {
    inner: Box<dyn Persistence>,
    fsync: Fsync,
    mistake: Option<Mistake>,
    records: Vec<u8>,
    /// The offsets at which the log has begun, and after the last record.
    begin: u64,
    end: u64,
    /// The end of the window, while records wait.
    due: Option<Micros>,
}

impl GroupCommit {
    fn open(
        disk: SharedDisk,
        settings: &Settings,
        mistake: Option<Mistake>,
    ) -> Box<dyn Persistence> {
        Box::new(Self {
            inner: (row("hybrid").open)(disk, settings),
            fsync: settings.fsync,
            mistake,
            records: Vec::new(),
            begin: 0,
            end: 0,
            due: None,
        })
    }

    fn inner_log(&mut self) -> &mut dyn AppendLog {
        self.inner.log().unwrap()
    }

    fn commit(&mut self, now: Now) {
        if self.due.take().is_some() {
            let (records, end) = (std::mem::take(&mut self.records), self.end);
            self.inner_log().append(now, &records, end);
        }
    }
}

impl Persistence for GroupCommit {
    fn apply(&mut self, settings: &Settings) {
        self.fsync = settings.fsync;
        self.inner.apply(settings);
    }

    fn find_files(&mut self) -> PersistResult<StoredFiles> {
        self.inner.find_files()
    }

    fn begin_save(&mut self, now: Now, purpose: SaveKind) -> PersistResult<Save> {
        // A base file has the waiting records, so they must not follow it.
        self.commit(now);
        self.inner.begin_save(now, purpose)
    }

    fn abort_save(&mut self, now: Now, save: Save) {
        self.inner.abort_save(now, save);
    }

    fn finish_save(&mut self, now: Now, save: Save) -> Poll<PersistResult<()>> {
        self.inner.finish_save(now, save)
    }

    fn poll_save(&mut self) -> Poll<PersistResult<()>> {
        self.inner.poll_save()
    }

    fn log(&mut self) -> Option<&mut dyn AppendLog> {
        Some(self)
    }
}

impl AppendLog for GroupCommit {
    fn truncate_file(&mut self, file: &StoredFile, len: u64) -> PersistResult<()> {
        self.inner_log().truncate_file(file, len)
    }

    fn begin(&mut self, offset: u64, start: AofStart, empty_snapshot: &[u8]) -> PersistResult<()> {
        (self.begin, self.end) = (offset, offset);
        self.inner_log().begin(offset, start, empty_snapshot)
    }

    fn append(&mut self, now: Now, records: &[u8], end: u64) {
        self.records.extend_from_slice(records);
        self.end = end;
        self.due.get_or_insert(now.monotonic.plus(WINDOW));
        if self.fsync != Fsync::Always {
            self.commit(now);
        }
    }

    fn advance(&mut self, now: Now) -> Progress {
        if self.due.is_some_and(|due| due <= now.monotonic) {
            self.commit(now);
        }
        let mut progress = self.inner_log().advance(now);
        progress.next_deadline = progress.next_deadline.into_iter().chain(self.due).min();

        match self.mistake {
            None => {}
            Some(Mistake::NeverReleases) => progress.released = self.begin,
            Some(Mistake::HidesItsDeadline) => progress.next_deadline = None,
            Some(Mistake::ReleasesBeforeTheSync) => progress.released = self.end,
            Some(Mistake::CallsWaitingRecordsDurable) => progress.durable_offset = self.end,
        }
        progress
    }

    fn close(&mut self, now: Now) -> PersistResult<()> {
        self.commit(now);
        self.inner_log().close(now)
    }
}

macro_rules! entry {
    ($mistake:expr) => {
        PersistenceEntry::new("group-commit", |disk, settings| {
            GroupCommit::open(disk, settings, $mistake)
        })
    };
}

crate::persistence!(correct: entry!(None) => snapshots, log);

#[track_caller]
fn assert_fails(case: fn(PersistenceEntry), entry: PersistenceEntry, parts: [&str; 2]) {
    let panic = catch_unwind(AssertUnwindSafe(|| case(entry))).unwrap_err();
    let message = panic.downcast_ref::<String>().unwrap();
    assert!(parts.iter().all(|part| message.contains(part)), "{message}");
}

const SYNCS: &str = "Rule 3 of `AppendLog`: *Syncs.*";

#[test]
fn a_log_that_never_releases_fails() {
    assert_fails(
        super::always_releases_replies_only_after_the_sync,
        entry!(Some(Mistake::NeverReleases)),
        ["gave up waiting until the last record is released", SYNCS],
    );
}

#[test]
fn a_log_that_does_not_announce_its_sync_fails() {
    assert_fails(
        super::always_releases_replies_only_after_the_sync,
        entry!(Some(Mistake::HidesItsDeadline)),
        ["the clock advances only to `next_deadline`", SYNCS],
    );
}

#[test]
fn a_log_that_releases_before_the_sync_fails() {
    assert_fails(
        super::always_releases_replies_only_after_the_sync,
        entry!(Some(Mistake::ReleasesBeforeTheSync)),
        ["released before they are durable", SYNCS],
    );
}

#[test]
fn a_log_that_only_claims_to_have_synced_fails() {
    assert_fails(
        super::a_crash_at_any_disk_call_loses_no_durable_write,
        entry!(Some(Mistake::CallsWaitingRecordsDurable)),
        [
            "promised records survive a crash",
            "Rule 2 of `AppendLog`: *Durability.*",
        ],
    );
}

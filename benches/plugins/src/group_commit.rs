//! Group commit with a window, around Dovetail's own AOF. `docs/writing-a-log.md` explains it.

use dovetail_bench::backends::persistence::PERSISTENCE_MODES;
use dovetail_bench::base::{Micros, Now};
use dovetail_bench::seam::counters::Counters;
use dovetail_bench::seam::parameters::Parameter;
use dovetail_bench::seam::persistence::{
    AofStart, AppendLog, Fsync, PersistResult, Persistence, PersistenceEntry, Progress, Save,
    SaveKind, Settings, SharedDisk, StoredFile, StoredFiles,
};
use std::task::Poll;

const WINDOW: Parameter = Parameter::integer(
    "window",
    0,
    0..=1_000_000,
    "with appendfsync always, the microseconds that a write waits for others",
);

pub(crate) const ENTRY: PersistenceEntry =
    PersistenceEntry::new("group-commit", open).with_parameters(&[WINDOW]);

#[derive(Debug)]
struct GroupCommit {
    aof: Box<dyn Persistence>,
    window: Micros,
    /// The records that wait, and the offset at their end.
    records: Vec<u8>,
    end: u64,
    /// When the window closes. `None` while no record waits.
    due: Option<Micros>,
    /// How many batches the AOF has got.
    batches: u64,
}

fn open(disk: SharedDisk, settings: &Settings) -> Box<dyn Persistence> {
    let hybrid = PERSISTENCE_MODES.iter().find(|it| it.name == "hybrid");
    Box::new(GroupCommit {
        aof: (hybrid.expect("it is built in").open)(disk, &in_own_folder(settings)),
        window: window_of(settings),
        records: Vec::new(),
        end: 0,
        due: None,
        batches: 0,
    })
}

/// Only with `appendfsync always` does each batch cost an fsync.
fn window_of(settings: &Settings) -> Micros {
    match settings.fsync {
        Fsync::Always => Micros(settings.parameters.get_integer(WINDOW).into()),
        Fsync::EverySec | Fsync::No => Micros(0),
    }
}

/// While `CONFIG SET` switches between two logs, both are open, so they cannot share files.
fn in_own_folder(settings: &Settings) -> Settings {
    Settings {
        aof_folder: format!("{}-group-commit", settings.aof_folder),
        ..settings.clone()
    }
}

impl GroupCommit {
    fn inner(&mut self) -> &mut dyn AppendLog {
        self.aof.log().expect("hybrid has a log")
    }

    /// Passes the waiting records to the AOF as one batch.
    fn commit(&mut self, now: Now) {
        if self.due.take().is_some() {
            let (records, end) = (std::mem::take(&mut self.records), self.end);
            self.inner().append(now, &records, end);
            self.batches += 1;
        }
    }

    fn commit_if_due(&mut self, now: Now) {
        if self.due.is_some_and(|due| due <= now.monotonic) {
            self.commit(now);
        }
    }
}

impl AppendLog for GroupCommit {
    fn append(&mut self, now: Now, records: &[u8], end: u64) {
        self.records.extend(records);
        self.end = end;
        self.due.get_or_insert(now.monotonic.plus(self.window));
        self.commit_if_due(now);
    }

    fn advance(&mut self, now: Now) -> Progress {
        self.commit_if_due(now);
        let mut progress = self.inner().advance(now);
        progress.next_deadline = progress.next_deadline.into_iter().chain(self.due).min();
        progress
    }

    fn close(&mut self, now: Now) -> PersistResult<()> {
        self.commit(now);
        self.inner().close(now)
    }

    fn begin(&mut self, offset: u64, start: AofStart, empty: &[u8]) -> PersistResult<()> {
        self.inner().begin(offset, start, empty)
    }

    fn truncate_file(&mut self, file: &StoredFile, len: u64) -> PersistResult<()> {
        self.inner().truncate_file(file, len)
    }
}

impl Persistence for GroupCommit {
    fn apply(&mut self, settings: &Settings) {
        self.window = window_of(settings);
        self.aof.apply(&in_own_folder(settings));
    }

    fn begin_save(&mut self, now: Now, purpose: SaveKind) -> PersistResult<Save> {
        // A new base file includes the waiting changes. If they came after it, a restart would apply them twice.
        self.commit(now);
        self.aof.begin_save(now, purpose)
    }

    fn finish_save(&mut self, now: Now, save: Save) -> Poll<PersistResult<()>> {
        self.aof.finish_save(now, save)
    }

    fn poll_save(&mut self) -> Poll<PersistResult<()>> {
        self.aof.poll_save()
    }

    fn abort_save(&mut self, now: Now, save: Save) {
        self.aof.abort_save(now, save);
    }

    fn find_files(&mut self) -> PersistResult<StoredFiles> {
        self.aof.find_files()
    }

    fn remove_leftovers(&mut self) {
        self.aof.remove_leftovers();
    }

    fn log(&mut self) -> Option<&mut dyn AppendLog> {
        Some(self)
    }

    fn report_counters(&self, counters: &mut Counters) {
        counters.total("batches", self.batches);
        counters.level("waiting_bytes", self.records.len() as u64);
    }
}

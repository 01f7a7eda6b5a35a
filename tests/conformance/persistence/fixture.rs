//! A persistence backend on a disk, its dataset, and the steps that several cases need.

use super::{SimulatedFolder, TestFolder};
use crate::wait::Wait;
use dovetail_aof::names::BaseFormat;
use dovetail_aof::{AofItem, Reader, write};
use dovetail_base::{Micros, Now};
use dovetail_dataset::rdb::{Compression, WriteChecksum, WriteOptions, Writer, empty_snapshot};
use dovetail_seam::disk::{Disk, DiskResult, Open, Sync};
use dovetail_seam::parameters::ParameterValues;
use dovetail_seam::persistence::{
    AofEnd, AofStart, AppendLog, FileRole, Format, Fsync, PersistResult, Persistence,
    PersistenceEntry, Progress, Save, SaveKind, Settings, SharedDisk, StoredFile, StoredFiles,
};
use dovetail_tests::sim::SimDisk;
use std::path::{Path, PathBuf};
use std::task::Poll;

/// The longest wait on the simulated disk, whose jobs take a few steps each.
const SIMULATED_STEPS_MAX: u64 = 100_000;
pub(super) const LOG: &str = "appendonly.aof";
pub(super) const FOLDER: &str = "appendonlydir";
pub(super) const SNAPSHOT: &str = "dump.rdb";
/// The offset at which the change stream of a new process begins.
const FEED_BEGIN: u64 = 1000;
/// A process id that no process of this machine has.
pub(super) const PID: u32 = 4_294_967_000;

/// The result of reading the stored files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ReadBack {
    /// The dataset.
    pub(super) number: u64,
    /// The end of the last file, if it is a log.
    pub(super) end: AofEnd,
    /// The length to which it must be truncated.
    pub(super) cut: Option<u64>,
    /// Whether data is missing that was not at the end.
    pub(super) is_damaged: bool,
    /// The number of checksum lines in all files.
    pub(super) checksums: u64,
    /// The number of timestamps in all files.
    pub(super) times: u64,
}

/// The expected state of the stored files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Integrity {
    /// Everything is valid, except that the end of the last file may be torn.
    Whole,
    /// The disk has lost synced data: the files are read up to the damage.
    Damaged,
}

pub(super) struct Fixture<P: TestFolder> {
    pub(super) test_folder: P,
    pub(super) entry: PersistenceEntry,
    pub(super) disk: SharedDisk,
    pub(super) backend: Box<dyn Persistence>,
    pub(super) settings: Settings,
    pub(super) now: Now,
    /// The dataset, and the offset in the change stream after each number, from 0 on.
    pub(super) number: u64,
    ends: Vec<u64>,
    /// The latest offsets that the backend has reported.
    pub(super) released: u64,
    pub(super) durable: u64,
    /// Whether the backend has an open log.
    has_begun: bool,
}

impl<P: TestFolder> Fixture<P> {
    pub(super) fn new(entry: PersistenceEntry, name: &str) -> Self {
        let mut test_folder = P::new(&format!("{name}-{}", entry.name));
        let settings = Settings {
            dir: test_folder.folder().to_path_buf(),
            pid: PID,
            snapshot: SNAPSHOT.to_owned(),
            log: LOG.to_owned(),
            aof_folder: FOLDER.to_owned(),
            fsync: Fsync::EverySec,
            no_fsync_on_rewrite: false,
            base_format: match entry.name {
                "aof" => Format::Commands,
                "checkpoint" => Format::Checkpoint,
                _ => Format::Rdb,
            },
            timestamps: false,
            checksums: false,
            keeps_replaced_files: false,
            drops_torn_tail: true,
            waiting_bytes_max: 256 << 20,
            parameters: ParameterValues::defaults(entry.parameters),
            snapshot_sync_bytes: Some(1 << 20),
            base_sync_bytes: None,
        };
        let disk = test_folder.disk();
        Self {
            backend: (entry.open)(disk.clone(), &settings),
            test_folder,
            entry,
            disk,
            settings,
            now: Now {
                monotonic: Micros::from_secs(1000),
                unix_us: 1_700_000_000_000_000,
            },
            number: 0,
            ends: vec![FEED_BEGIN],
            released: FEED_BEGIN,
            durable: FEED_BEGIN,
            has_begun: false,
        }
    }

    pub(super) fn apply(&mut self, change: impl FnOnce(&mut Settings)) {
        change(&mut self.settings);
        self.backend.apply(&self.settings);
        self.finish_jobs();
    }

    /// The folder with all files.
    pub(super) fn home(&self) -> PathBuf {
        self.test_folder.folder().to_path_buf()
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.test_folder.folder().join(name)
    }

    /// A file of the log.
    pub(super) fn log_path(&self, name: &str) -> PathBuf {
        self.path(FOLDER).join(name)
    }

    /// Continues as a new process that has not read the files yet.
    pub(super) fn reopen(&mut self) {
        self.disk = self.test_folder.disk();
        self.backend = (self.entry.open)(self.disk.clone(), &self.settings);
        self.has_begun = false;
    }

    /// Loads the stored files, truncates a torn end, and begins to log.
    pub(super) fn start(&mut self, integrity: Integrity) -> PersistResult<StoredFiles> {
        let stored = self.backend.find_files()?;
        let found = self.read(&stored.files, integrity);
        if let (Some(last), Some(cut)) = (stored.files.last(), found.cut) {
            self.log().truncate_file(last, cut)?;
        }
        self.begin_feed(found.number);
        self.begin_log(AofStart::Loaded(found.end))?;
        self.backend.remove_leftovers();
        Ok(stored)
    }

    /// Sets the dataset; the change stream begins after it.
    pub(super) fn begin_feed(&mut self, number: u64) {
        self.number = number;
        self.ends = vec![FEED_BEGIN; usize::try_from(number).unwrap() + 1];
        self.released = FEED_BEGIN;
        self.durable = FEED_BEGIN;
    }

    /// Begins to log with a dataset that is only in memory.
    pub(super) fn start_live(&mut self, number: u64) -> PersistResult<()> {
        self.begin_feed(number);
        self.begin_log(AofStart::Live)
    }

    /// Begins the log, if the backend has one.
    pub(super) fn begin_log(&mut self, start: AofStart) -> PersistResult<()> {
        let Some(log) = self.backend.log() else {
            return Ok(());
        };
        let begun = log.begin(FEED_BEGIN, start, &empty_base(self.now));
        self.has_begun = begun.is_ok();
        begun
    }

    pub(super) fn log(&mut self) -> &mut dyn AppendLog {
        self.backend
            .log()
            .expect("this case needs a backend whose `Persistence::log` returns its log")
    }

    /// Closes the log, if the backend has one.
    pub(super) fn close(&mut self) -> PersistResult<()> {
        self.backend.log().map_or(Ok(()), |log| log.close(self.now))
    }

    /// Starts a new process; returns the loaded number.
    pub(super) fn restart(&mut self) -> u64 {
        self.reopen();
        self.start(Integrity::Whole).unwrap();
        self.number
    }

    /// Advances the clock.
    pub(super) fn advance_time(&mut self, millis: u64) {
        self.advance_time_to(self.now.monotonic.plus(Micros::from_millis(millis)));
    }

    /// Advances the clock, unless it is past `time` already.
    pub(super) fn advance_time_to(&mut self, time: Micros) {
        let ahead = time.minus(self.now.monotonic);
        self.now.monotonic = self.now.monotonic.plus(ahead);
        self.now.unix_us += ahead.0;
    }

    /// Appends a batch of `count` records.
    pub(super) fn append(&mut self, count: u64) {
        let mut end = self.end();
        let mut records = Vec::new();
        for _ in 0..count {
            self.number += 1;
            let from = records.len();
            records.extend_from_slice(&record(self.number));
            end += (records.len() - from) as u64;
            self.ends.push(end);
        }
        if let Some(log) = self.backend.log() {
            log.append(self.now, &records, end);
        }
        self.finish_jobs();
    }

    /// Waits for the threads of the disk, so that the files show what the last call has changed.
    fn finish_jobs(&mut self) {
        if P::HAS_THREADS && self.has_begun {
            // A running log completes its files before it names them. Only that matters here.
            drop(self.backend.find_files());
        }
    }

    /// Asks the backend for its progress and checks the invariants.
    pub(super) fn advance(&mut self) -> Progress {
        let now = self.now;
        let progress = self.log().advance(now);

        let end = self.end();
        assert!(
            progress.released >= self.released,
            "`released` has decreased, against rule 2 of `AppendLog`"
        );
        assert!(
            progress.durable_offset >= self.durable,
            "`durable_offset` has decreased, against rule 2 of `AppendLog`"
        );
        assert!(
            progress.released <= end && progress.durable_offset <= end,
            "an offset has passed the last record at {end}, against rule 2 of `AppendLog`: {progress:?}"
        );
        self.released = progress.released;
        self.durable = progress.durable_offset;
        progress
    }

    /// The last number before this offset of the change stream.
    pub(super) fn number_at(&self, offset: u64) -> u64 {
        (self.ends.partition_point(|end| *end <= offset) - 1) as u64
    }

    /// The latest released number and the latest durable number.
    pub(super) fn reached(&mut self) -> (u64, u64) {
        self.advance();
        (self.number_at(self.released), self.number_at(self.durable))
    }

    /// The offset after the last record.
    pub(super) fn end(&self) -> u64 {
        *self.ends.last().unwrap()
    }

    /// The bound of a loop that waits for the backend or its disk.
    pub(super) fn wait_until<'a>(&self, what: &'a str) -> Wait<'a> {
        if P::HAS_THREADS {
            Wait::until(what)
        } else {
            Wait::until(what).in_steps(SIMULATED_STEPS_MAX)
        }
    }

    /// Waits until `done` returns true for the progress. The clock stands still, so this is for what must begin at once.
    pub(super) fn until(&mut self, what: &str, mut done: impl FnMut(&Progress) -> bool) {
        let mut wait = self.wait_until(what);
        loop {
            let progress = self.advance();
            if done(&progress) {
                return;
            }
            wait.step_showing(|| format!("It must not wait for the clock: {progress:?}"));
            self.test_folder.advance_background();
        }
    }

    /// Waits until all records are released. As in an idle event loop, the clock jumps to each deadline of the log. `inspect`
    /// gets each progress.
    pub(super) fn until_released_with(&mut self, mut inspect: impl FnMut(&Progress)) {
        let end = self.end();
        let mut wait = self.wait_until("the last record is released");
        loop {
            let progress = self.advance();
            inspect(&progress);
            if progress.released == end {
                return;
            }
            wait.step_showing(|| {
                format!(
                    "It ends at {end}, and the clock advances only to `next_deadline`: {progress:?}"
                )
            });

            self.test_folder.advance_background();
            if let Some(deadline) = progress.next_deadline.filter(|&due| due != Micros::NEVER) {
                self.advance_time_to(deadline);
            }
        }
    }

    pub(super) fn until_released(&mut self) {
        self.until_released_with(|_| {});
    }

    /// Lets a second pass and waits until everything is synced.
    pub(super) fn settle(&mut self) {
        let end = self.end();
        self.advance_time(1001);
        self.until("everything is durable", |now| now.durable_offset == end);
    }

    /// Writes the file of a save, as the engine does.
    pub(super) fn write_save(&mut self, save: &Save, number: u64) -> DiskResult<()> {
        let disk = &mut *self.disk.borrow_mut();
        make(disk, &save.temporary, &whole(save.format, number))?;
        disk.rename(&save.temporary, &save.target)?;
        disk.sync_folder(save.target.parent().unwrap())
    }

    /// Begins a save.
    pub(super) fn begin_save(&mut self, purpose: SaveKind) -> PersistResult<Save> {
        let save = self.backend.begin_save(self.now, purpose);
        self.finish_jobs();
        save
    }

    /// Ends a save whose file is useless.
    pub(super) fn abort_save(&mut self, save: Save) {
        self.backend.abort_save(self.now, save);
        self.finish_jobs();
    }

    /// Ends a save, and waits until the backend has taken over its file.
    pub(super) fn finish_save(&mut self, save: Save) -> PersistResult<()> {
        let mut taken_over = self.backend.finish_save(self.now, save);
        let mut wait = self.wait_until("`poll_save` has a result");
        loop {
            match taken_over {
                Poll::Ready(result) => return result,
                Poll::Pending => wait.step(),
            }
            self.test_folder.advance_background();
            taken_over = self.backend.poll_save();
        }
    }

    /// Runs a complete save.
    pub(super) fn save(&mut self, purpose: SaveKind) {
        let save = self.begin_save(purpose).unwrap();
        self.write_save(&save, self.number).unwrap();
        self.finish_save(save).unwrap();
    }

    /// Creates a file, as if it had existed before the start.
    pub(super) fn put_file(&mut self, path: &Path, bytes: &[u8]) {
        let disk = &mut *self.disk.borrow_mut();
        let folder = path.parent().unwrap();
        disk.make_folder(folder).unwrap();
        make(disk, path, bytes).unwrap();
        disk.sync_folder(folder).unwrap();
        disk.sync_folder(folder.parent().unwrap()).unwrap();
    }

    pub(super) fn contents(&self, path: &Path) -> Vec<u8> {
        self.test_folder.contents(path)
    }

    pub(super) fn names(&mut self, folder: &Path) -> Vec<String> {
        let mut names = self.disk.borrow_mut().file_names(folder).unwrap();
        // The lock files belong to the disk, and not to the backend.
        names.retain(|name| !name.starts_with(".dovetail-"));
        names.sort();
        names
    }

    /// The names in the log's folder.
    pub(super) fn log_names(&mut self) -> Vec<String> {
        let folder = self.path(FOLDER);
        self.names(&folder)
    }

    /// Waits until the folder of the log contains exactly these names.
    pub(super) fn until_names<N: AsRef<str>>(&mut self, expected: &[N]) {
        let mut expected: Vec<&str> = expected.iter().map(AsRef::as_ref).collect();
        expected.sort_unstable();
        let mut wait = self.wait_until("the log has the expected files");
        while self.log_names() != expected {
            wait.step_showing(|| format!("{:?} instead of {expected:?}", self.log_names()));
            self.test_folder.advance_background();
        }
    }

    pub(super) fn manifest(&self) -> String {
        let path = self.log_path(&format!("{LOG}.manifest"));
        String::from_utf8(self.contents(&path)).unwrap()
    }

    /// The name of base number `seq` as this backend writes it.
    pub(super) fn base(&self, seq: u64) -> String {
        let suffix = match self.settings.base_format {
            Format::Rdb => "rdb",
            Format::Commands => "aof",
            Format::Checkpoint => "checkpoint",
        };
        format!("{LOG}.{seq}.base.{suffix}")
    }

    /// Reads the stored files as a new process would.
    pub(super) fn look(&mut self) -> ReadBack {
        let mut other = (self.entry.open)(self.disk.clone(), &self.settings);
        let parts = other.find_files().unwrap().files;
        self.read(&parts, Integrity::Whole)
    }

    pub(super) fn read(&self, parts: &[StoredFile], integrity: Integrity) -> ReadBack {
        let mut found = ReadBack::default();
        for (index, part) in parts.iter().enumerate() {
            let bytes = self.contents(&part.path);
            assert_eq!(bytes.len() as u64, part.len, "{}", part.name);
            assert_eq!(part.path.file_name().unwrap().to_str(), Some(&*part.name));
            let mut preamble = 0;
            if BaseFormat::of(&bytes) == BaseFormat::Rdb {
                assert_ne!(part.role, FileRole::Increment);
                found.number = snapshot_number(&bytes);
                found.end = AofEnd::default();
                preamble = whole(Format::Rdb, found.number).len();
                if !bytes.starts_with(&whole(Format::Rdb, found.number)) {
                    preamble = empty_base(self.now).len();
                }
                // Commands or annotations may follow the snapshot in the same file.
                if !matches!(bytes.get(preamble), Some(b'*' | b'#')) {
                    continue;
                }
            }
            assert_ne!(part.role, FileRole::Snapshot, "{}", part.name);
            let is_last = index + 1 == parts.len();
            if !read_log(&mut found, &bytes, preamble, part, integrity) {
                assert!(
                    is_last || integrity == Integrity::Damaged,
                    "{} is torn and not the last",
                    part.name
                );
                found.is_damaged |= !is_last;
                break;
            }
        }
        found
    }
}

impl Fixture<SimulatedFolder> {
    pub(super) fn sim(&self) -> &SimDisk {
        &self.test_folder.0
    }
}

/// Reads the commands after the `preamble` of a file into the dataset; returns false if it ends early.
fn read_log(
    found: &mut ReadBack,
    bytes: &[u8],
    preamble: usize,
    part: &StoredFile,
    integrity: Integrity,
) -> bool {
    let mut reader = Reader::new(preamble as u64);
    // Only the first command of a base file sets the whole dataset.
    let mut must_follow = part.role == FileRole::Increment || preamble > 0;
    for piece in bytes[preamble..].chunks(4096) {
        reader.room()[..piece.len()].copy_from_slice(piece);
        reader.mark_filled(piece.len());
        loop {
            let item = match reader.next_item() {
                Ok(Some(item)) => item,
                Ok(None) => break,
                Err(error) => {
                    assert_eq!(integrity, Integrity::Damaged, "{}: {error}", part.name);
                    found.is_damaged = true;
                    return false;
                }
            };
            match item {
                AofItem::Command { args, .. } => {
                    assert_eq!((args.len(), args.get(0)), (3, b"SET".as_slice()));
                    let text = str::from_utf8(args.get(2)).unwrap();
                    let number: u64 = text.parse().unwrap();
                    if must_follow {
                        assert_eq!(number, found.number + 1, "in {}", part.name);
                    }
                    found.number = number;
                    must_follow = true;
                }
                AofItem::Timestamp(_) => found.times += 1,
                AofItem::Verified(_) => {}
                AofItem::Annotation(note) if note.starts_with(b"SYNCED:") => {}
                AofItem::Annotation(note) => {
                    // These tests write no other annotations. After a power loss, unwritten sectors can look like
                    // one.
                    assert_eq!(integrity, Integrity::Damaged, "{}", note.escape_ascii());
                    found.is_damaged = true;
                }
            }
        }
    }
    found.checksums += reader.checksums();
    let tail = match reader.end() {
        Ok(tail) => tail,
        Err(error) => {
            assert_eq!(integrity, Integrity::Damaged, "{}: {error}", part.name);
            found.is_damaged = true;
            return false;
        }
    };
    found.cut = tail.cut();
    let (checksum, ends_with_checksum) = reader.checksum_writer().state();
    found.end = AofEnd {
        len: found.cut.unwrap_or(bytes.len() as u64),
        checksum,
        ends_with_checksum,
    };
    found.cut.is_none()
}

/// The record of a number. The lengths of records differ.
pub(super) fn record(number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    let key = "k".repeat(1 + usize::try_from(number % 37).unwrap());
    write::command(&mut bytes, ["SET", &key, &number.to_string()]);
    bytes
}

/// The content of a file with the whole dataset.
pub(super) fn whole(format: Format, number: u64) -> Vec<u8> {
    match format {
        Format::Commands => record(number),
        Format::Rdb | Format::Checkpoint => {
            let options = WriteOptions {
                compression: Compression::Off,
                checksum: WriteChecksum::On,
            };
            let mut writer = Writer::new(Vec::new(), options);
            let Ok(()) = writer.begin();
            let Ok(()) = writer.aux(b"number", format!("<{number}>").as_bytes());
            let Ok((bytes, _)) = writer.finish();
            bytes
        }
    }
}

/// The number that [`whole`] has written to a snapshot; 0 for an empty one made by the backend.
fn snapshot_number(bytes: &[u8]) -> u64 {
    let text = String::from_utf8_lossy(bytes);
    let Some((_, rest)) = text.split_once('<') else {
        return 0;
    };
    rest.split_once('>').unwrap().0.parse().unwrap()
}

fn make(disk: &mut dyn Disk, path: &Path, mut bytes: &[u8]) -> DiskResult<()> {
    let file = disk.open(path, Open::Create)?;
    while !bytes.is_empty() {
        let taken = disk.write(file, bytes)?;
        bytes = &bytes[taken..];
    }
    disk.sync(file, Sync::All)?;
    disk.close(file);
    Ok(())
}

fn empty_base(now: Now) -> Vec<u8> {
    empty_snapshot(now, ("other-copy", "0 0 unknown"), None)
}

//! Records which bytes of a server's files a completed fsync has covered, so that the others can be discarded.
//!
//! A killed process loses nothing that it has written, because the page cache survives. A power failure can take all
//! that was not synced. To emulate one, the server's disk gets a [`Layer`] that appends `FILE LENGTH` to a journal before it
//! reports a successful sync. Changes of file names are not rolled back.
//!
//! The layer lies below the disk, so it sees which syncs really reach the kernel. Only for a disk that
//! [syncs by itself](DiskEntry::with_own_syncs) does it lie above, and trust what that reports.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::SystemTime;

use anyhow::{Context as _, Result};
use dovetail_backends::disk::{Layer, Layered};
use dovetail_seam::disk::{
    Access, Disk, DiskEntry, DiskError, DiskResult, DiskSettings, FileId, FinishedSync, Open, Sync,
};
use dovetail_seam::persistence::SharedDisk;
use dovetail_seam::poller::SystemError;
use dovetail_server::Backends;

/// The name of the journal in the server's directory.
const JOURNAL: &str = "syncs.journal";
/// The file to which the test kit sends a server's messages.
const SERVER_LOG: &str = "stdout.log";

/// Gives the disk `name` a journal in the working directory, which a server changes to its `dir`.
pub(crate) fn add_to(backends: Backends, name: &str) -> Result<Backends> {
    static WRAPPED: OnceLock<DiskEntry> = OnceLock::new();
    let found = backends.disks().iter().find(|disk| disk.name == name);
    let mut entry = *found.with_context(|| format!("unknown disk '{name}'"))?;
    WRAPPED.get_or_init(|| entry);

    entry.open = |settings| open_journaled(WRAPPED.wait(), settings, Path::new(JOURNAL));
    Ok(backends.replace_disk(entry))
}

fn open_journaled(entry: &DiskEntry, settings: DiskSettings, journal: &Path) -> SharedDisk {
    let journal = Journal {
        path: journal.to_owned(),
        files: BTreeMap::new(),
    };
    if entry.has_own_syncs {
        return Layered::shared(journal, &(entry.open)(settings));
    }
    let system = Layered::shared(journal, &settings.system);
    (entry.open)(DiskSettings { system, ..settings })
}

/// A word that identifies a file across renames. The inode alone would not, because a later file can get the same one.
fn identity(file: &Metadata) -> String {
    let age = |born: SystemTime| born.duration_since(SystemTime::UNIX_EPOCH).ok();
    let born = file.created().ok().and_then(age).unwrap_or_default();
    format!("{}@{}", file.ino(), born.as_nanos())
}

/// What an emulated power failure has done to the files of a dead server.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Damage {
    pub(super) discarded_bytes: u64,
    /// Whether some file was written around the journal, so that nobody knows how much of it would have survived.
    pub(super) has_unseen_writes: bool,
    /// Whether it has cut into what a file had before the writes: the save itself was not synced.
    pub(super) has_cut_save: bool,
}

/// The length and the time of the last change of some files, by their paths.
#[derive(Debug, Default)]
pub(super) struct FileStates(BTreeMap<PathBuf, (u64, SystemTime)>);

impl FileStates {
    /// All files below `directory`, apart from the journal and the server's log.
    pub(super) fn of(directory: &Path) -> Result<Self> {
        let mut states = Self::default();
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            match fs::metadata(&path) {
                // A running server may have removed it meanwhile.
                Err(_) => {}
                Ok(file) if file.is_dir() => states.0.extend(Self::of(&path)?.0),
                Ok(_) if path.ends_with(JOURNAL) || path.ends_with(SERVER_LOG) => {}
                Ok(file) => drop(states.0.insert(path, (file.len(), file.modified()?))),
            }
        }
        Ok(states)
    }
}

/// Cuts each file that a dead server has written in `directory` to the length that was synced. `saved` has the files from
/// before the writes that can be lost.
pub(super) fn discard_unsynced(directory: &Path, saved: &FileStates) -> Result<Damage> {
    let journal = match fs::read_to_string(directory.join(JOURNAL)) {
        // The backend has written nothing through its disk.
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        journal => journal.context("reading the journal of fsyncs")?,
    };
    // The server may have died in the middle of the last line. It has not learned of that sync then.
    let complete = journal.rsplit_once('\n').unwrap_or_default().0;
    let mut synced = BTreeMap::<&str, u64>::new();
    for line in complete.lines() {
        let (file, len) = line.split_once(' ').unwrap_or_default();
        synced.insert(file, len.parse()?);
    }

    let mut damage = Damage::default();
    for (path, state @ (len, _)) in FileStates::of(directory)?.0 {
        match synced.get(identity(&fs::metadata(&path)?).as_str()) {
            Some(&synced) if synced < len => {
                File::options().write(true).open(&path)?.set_len(synced)?;
                damage.discarded_bytes += len - synced;
                damage.has_cut_save |= saved.0.get(&path).is_some_and(|&(len, _)| synced < len);
            }
            Some(_) => {}
            None => damage.has_unseen_writes |= saved.0.get(&path) != Some(&state),
        }
    }
    Ok(damage)
}

#[derive(Debug)]
struct Journal {
    path: PathBuf,
    /// The identity of each file that this handle has opened. It stays after `close`, because a sync may end later.
    files: BTreeMap<FileId, String>,
}

impl Journal {
    /// Records that the first `len` bytes of `file` survive a power failure.
    fn record(&self, file: FileId, len: u64) -> DiskResult<()> {
        let line = format!("{} {len}\n", self.files[&file]);
        let journal = File::options().create(true).append(true).open(&self.path);
        let written = journal.and_then(|mut journal| journal.write_all(line.as_bytes()));
        written.map_err(|error| disk_error("write", &self.path, &error))
    }
}

fn disk_error(op: &'static str, path: &Path, error: &io::Error) -> DiskError {
    let errno = error.raw_os_error().unwrap_or(libc::EIO);
    DiskError {
        path: path.to_owned(),
        cause: SystemError { op, errno },
    }
}

impl Layer for Journal {
    fn for_new_handle(&self) -> Self {
        Self {
            path: self.path.clone(),
            files: BTreeMap::new(),
        }
    }

    fn open(
        &mut self,
        below: &mut dyn Disk,
        path: &Path,
        how: Open,
        access: Access<'_>,
    ) -> DiskResult<FileId> {
        let file = below.open_with(path, how, access)?;
        let metadata = fs::metadata(path).map_err(|error| disk_error("stat", path, &error))?;
        self.files.insert(file, identity(&metadata));
        if matches!(how, Open::Create | Open::CreateNew) {
            self.record(file, 0)?;
        }
        Ok(file)
    }

    fn sync(&mut self, below: &mut dyn Disk, file: FileId, what: Sync) -> DiskResult<()> {
        let len = below.len(file)?;
        below.sync(file, what)?;
        self.record(file, len)
    }

    fn take_finished_sync(&mut self, below: &mut dyn Disk) -> Option<FinishedSync> {
        let mut sync = below.take_finished_sync()?;
        if sync.result.is_ok() {
            let recorded = self.record(sync.file, sync.len);
            sync.result = recorded.map_err(|error| error.cause);
        }
        Some(sync)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;
    use std::sync::Arc;

    use dovetail_backends::disk::{SYSTEM, SystemDisk};
    use dovetail_backends::sys::eventfd::Waker;
    use dovetail_seam::parameters::ParameterValues;
    use dovetail_testkit::process::TempDir;

    use super::*;

    fn journaled(entry: &DiskEntry, directory: &TempDir) -> Box<dyn Disk + Send> {
        let settings = DiskSettings {
            system: Rc::new(RefCell::new(SystemDisk::new())),
            wake: Arc::new(Waker::new().unwrap()),
            parameters: ParameterValues::default(),
        };
        let disk = open_journaled(entry, settings, &directory.path().join(JOURNAL));
        disk.borrow().new_handle()
    }

    #[test]
    fn only_bytes_written_before_a_completed_sync_survive() {
        let directory = TempDir::new().unwrap();
        let path = |name: &str| directory.path().join(name);
        let mut disk = journaled(&SYSTEM, &directory);
        disk.make_folder(&path("aof")).unwrap();
        fs::write(path("foreign"), "kept").unwrap();
        let saved = FileStates::of(directory.path()).unwrap();
        let [never, blocking, background] = ["never", "temporary", "aof/background"].map(|name| {
            let file = disk.open(&path(name), Open::CreateNew).unwrap();
            disk.write(file, b"early").unwrap();
            file
        });
        disk.sync(blocking, Sync::Data).unwrap();
        disk.rename(&path("temporary"), &path("renamed")).unwrap();
        disk.start_sync(background, Sync::Data);
        for file in [never, blocking, background] {
            disk.write(file, b" late").unwrap();
        }
        let timeout = std::time::Duration::from_secs(120);
        let has_ended = || Ok(disk.take_finished_sync().is_some());
        crate::load::wait_until(timeout, "the sync has not ended", has_ended).unwrap();

        let damage = discard_unsynced(directory.path(), &saved).unwrap();
        assert_eq!(
            (damage.discarded_bytes, damage.has_unseen_writes),
            (20, false)
        );
        let left = ["never", "renamed", "aof/background", "foreign"];
        let left = left.map(|name| fs::read_to_string(path(name)).unwrap());
        assert_eq!(left, ["", "early", "early", "kept"]);

        fs::write(path("foreign"), "never synced").unwrap();
        let damage = discard_unsynced(directory.path(), &saved).unwrap();
        assert!(damage.has_unseen_writes);
    }

    #[derive(Debug)]
    struct SkipsSyncs;

    impl Layer for SkipsSyncs {
        fn for_new_handle(&self) -> Self {
            Self
        }

        fn sync(&mut self, _: &mut dyn Disk, _: FileId, _: Sync) -> DiskResult<()> {
            Ok(())
        }
    }

    #[test]
    fn a_reported_sync_counts_only_if_the_disk_declares_its_own() {
        let entry = DiskEntry::new("", |settings| Layered::shared(SkipsSyncs, &settings.system));
        for (entry, is_lost) in [(entry, true), (entry.with_own_syncs(), false)] {
            let directory = TempDir::new().unwrap();
            let mut disk = journaled(&entry, &directory);
            let file = disk.open(&directory.path().join("save"), Open::Create);
            let file = file.unwrap();
            disk.write(file, b"keys").unwrap();
            disk.sync(file, Sync::All).unwrap();

            let saved = FileStates::of(directory.path()).unwrap();
            let damage = discard_unsynced(directory.path(), &saved).unwrap();
            assert_eq!(damage.has_cut_save, is_lost);
        }
    }
}

//! The files of a node: `nodes.conf`, and the journal beside it. `dovetail_cluster::Journal` says what they contain.

use crate::config_file::{self, reason, sync_folder};
use crate::error::Error;
use crate::lock;
use anyhow::Result;
use dovetail_backends::sys::clock;
use dovetail_backends::sys::file::{create_replacement, is_device_or_pipe};
use dovetail_base::Micros;
use dovetail_cluster::{ClusterRecord, Journal, Version, VersionId};
use dovetail_seam::error::ErrorKind;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// How many times the server tries to lock the file at startup, and the pause between tries. The children of a
/// killed server hold the lock until the kernel has ended them, too.
const LOCK_ATTEMPTS: u32 = 650;
const LOCK_PAUSE: Micros = Micros::from_millis(3);
/// The minimum size of each of the journal's two record areas. It is enough for about a hundred nodes.
const PLACE_BYTES_MIN: usize = 32 << 10;

/// `nodes.conf` and its journal, shared by the two threads that write them.
#[derive(Debug)]
pub(super) struct Files {
    journal: Mutex<JournalFile>,
    node: Mutex<NodeFile>,
}

impl Files {
    pub(super) fn new(node: NodeFile) -> Self {
        Self {
            journal: Mutex::new(JournalFile::new(&node.path)),
            node: Mutex::new(node),
        }
    }

    /// Saves a version of the cluster state so that it survives a restart. It goes into the journal, or into
    /// `nodes.conf` if `is_complete` or if the journal cannot be written.
    pub(super) fn save(&self, version: &Version, is_complete: bool) -> Done {
        let mut journal = lock(&self.journal);
        if !is_complete && journal.write(version).is_ok() {
            return Done {
                result: Ok(()),
                present: None,
            };
        }
        let mut done = self.replace(version);
        if done.result.is_ok() {
            // Close the journal only now: until the replacement, it may hold the only copy of the previous version.
            done.result = journal.close(&version.closing_record());
        }
        done
    }

    /// Writes a version into `nodes.conf`.
    pub(super) fn replace(&self, version: &Version) -> Done {
        let mut node = lock(&self.node);
        Done {
            result: node.replace(version),
            present: Some(node.present),
        }
    }

    /// Writes the journal record which says that `nodes.conf` is up to date.
    ///
    /// # Errors
    /// When a power failure could still bring back the journal's previous record.
    pub(super) fn close(&self, closing: &Version) -> io::Result<()> {
        lock(&self.journal).close(closing)
    }
}

/// The result of a background write to `nodes.conf` or its journal.
#[derive(Debug)]
pub(super) struct Done {
    pub(super) result: io::Result<()>,
    /// The id of the version that `nodes.conf` now holds; `None` if the job wrote only to the journal.
    pub(super) present: Option<VersionId>,
}

#[derive(Debug)]
pub(super) struct NodeFile {
    /// Absolute, because the working directory may change.
    path: PathBuf,
    /// The open file, which holds the lock.
    locked: File,
    /// The id of the last version that this process has written to `nodes.conf`.
    present: VersionId,
}

impl NodeFile {
    /// Opens and locks the file, and creates it if it is missing.
    ///
    /// # Errors
    /// When another process has locked it, or the system refuses it.
    pub(super) fn open(name: &Path) -> Result<Self> {
        let refuse = |error: io::Error| {
            let name = name.display();
            let why = reason(&error);
            let message = format!(
                "Can't open the cluster configuration file '{name}': {why}. Let the server read and write it, or \
                 change cluster-config-file"
            );
            Error::io(message, error)
        };

        let path = std::path::absolute(name).map_err(refuse)?;
        // A node must find its votes again after a restart.
        if is_device_or_pipe(&path) {
            return Err(refuse(io::Error::other("not a regular file")).into());
        }

        for _ in 0..LOCK_ATTEMPTS {
            let mut options = OpenOptions::new();
            let options = options.read(true).write(true).create(true).truncate(false);
            let file = options.mode(0o660).open(&path).map_err(refuse)?;
            // Some file systems do not support locks: after any other error, continue without one.
            let is_locked = !matches!(file.try_lock(), Err(TryLockError::WouldBlock));
            // The former owner of the lock may have replaced the file meanwhile.
            if is_locked && is_at(&file, &path).map_err(refuse)? {
                // If the path is a symbolic link, its target is replaced, not the link.
                let path = fs::canonicalize(&path).map_err(refuse)?;
                return Ok(Self {
                    path,
                    locked: file,
                    present: VersionId::default(),
                });
            }
            clock::sleep_for(LOCK_PAUSE);
        }

        let message = format!(
            "The cluster configuration file '{}' is in use by another node. Each node needs a directory of its own, or \
             at least another cluster-config-file",
            path.display()
        );
        Err(Error::new(ErrorKind::Locked, message).into())
    }

    /// Reads the file and its journal.
    ///
    /// # Errors
    /// With the line that is damaged.
    pub(super) fn read(&self) -> Result<(ClusterRecord, Journal)> {
        let mut text = Vec::new();
        let name = self.path.display();
        let done = (&self.locked).read_to_end(&mut text);
        done.map_err(|error| read_error(&self.path, error))?;
        let path = journal_path(&self.path);
        let journal = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(|error| read_error(&path, error))?,
        };
        let (first, second) = journal.split_at(journal.len() / 2);
        let (journal, newer) = Journal::read([first, second], &text);
        let text = newer.map_or(text, String::into_bytes);
        let record = ClusterRecord::read(&text)
            .map_err(|damage| Error::damaged(format!("{name}: {damage}")))?;
        Ok((record, journal))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces `nodes.conf` by a new, locked file with `version`. Does nothing if it has that version or a later
    /// one.
    ///
    /// # Errors
    /// When a system call fails. The file may have the new version nevertheless: see `present`.
    fn replace(&mut self, version: &Version) -> io::Result<()> {
        if version.id() <= self.present {
            return Ok(());
        }
        let text = version.text().as_bytes();
        let (file, done) = put(&self.path, text, &mut |file| {
            // No other process knows the temporary file, so locking fails only on file systems without locks.
            let _ignored = file.try_lock();
        });
        if let Some(file) = file {
            self.locked = file;
            self.present = version.id();
        }
        done
    }
}

/// The journal of `nodes.conf`. Only the process that has locked `nodes.conf` opens it.
#[derive(Debug)]
struct JournalFile {
    path: PathBuf,
    /// The file, and the length of each of its two record areas. `None` before the first record, and after an error,
    /// because the system may then have dropped bytes of the file.
    open: Option<(File, usize)>,
}

impl JournalFile {
    /// Creates the handle for the journal beside `nodes.conf`, which is at `path`. It does not open a file yet.
    fn new(path: &Path) -> Self {
        Self {
            path: journal_path(path),
            open: None,
        }
    }

    /// Writes the record of a version. It is on disk when this returns.
    ///
    /// # Errors
    /// When the write fails. The previous record stays valid.
    fn write(&mut self, version: &Version) -> io::Result<()> {
        let record = version.record();
        if let Some((file, place_bytes)) = self.open.take()
            && record.len() <= place_bytes
            && is_at(&file, &self.path)?
        {
            file.write_all_at(&record, version.place() * place_bytes as u64)?;
            // The file's length and blocks do not change, so this sync writes no metadata.
            file.sync_data()?;
            self.open = Some((file, place_bytes));
            return Ok(());
        }

        // Write a new file, so that the old one stays valid until the new one is complete.
        let place_bytes = PLACE_BYTES_MIN.max(2 * record.len().next_power_of_two());
        let mut bytes = vec![0; 2 * place_bytes];
        let start = if version.place() == 0 { 0 } else { place_bytes };
        bytes[start..start + record.len()].copy_from_slice(&record);
        let (file, done) = put(&self.path, &bytes, &mut |_| {});
        done?;
        self.open = file.map(|file| (file, place_bytes));
        Ok(())
    }

    /// Marks `nodes.conf` as up to date, by writing the record `closing` or else by removing the journal.
    ///
    /// # Errors
    /// When neither is certain to survive a power failure.
    fn close(&mut self, closing: &Version) -> io::Result<()> {
        if self.write(closing).is_ok() {
            return Ok(());
        }
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => sync_folder(&self.path),
        }
    }
}

fn journal_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".journal");
    PathBuf::from(name)
}

/// Replaces the file at `path` atomically. `prepare` gets the new file before the rename. Returns the new file if
/// the rename has succeeded, even if a later step fails.
fn put(
    path: &Path,
    bytes: &[u8],
    prepare: &mut dyn FnMut(&File),
) -> (Option<File>, io::Result<()>) {
    let temporary = config_file::temporary_name(path);
    let mut file = match create_replacement(&temporary, path) {
        Ok(file) => file,
        Err(error) => return (None, Err(error)),
    };

    prepare(&file);
    let done = config_file::replace(&mut file, &temporary, path, bytes);
    if done.is_ok() || is_at(&file, path).unwrap_or(false) {
        return (Some(file), done);
    }
    // Ignore a failed cleanup: the caller needs the original error.
    let _ignored = fs::remove_file(&temporary);
    (None, done)
}

fn read_error(path: &Path, error: io::Error) -> Error {
    let message = format!("Can't read {}: {}", path.display(), reason(&error));
    Error::io(message, error)
}

/// Whether `path` names the open file.
fn is_at(file: &File, path: &Path) -> io::Result<bool> {
    let named = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        named => named?,
    };
    let open = file.metadata()?;
    Ok((open.dev(), open.ino()) == (named.dev(), named.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    fn open_in(folder: &TempDir) -> (NodeFile, JournalFile) {
        let file = NodeFile::open(&folder.path().join("nodes.conf")).unwrap();
        let journal = JournalFile::new(file.path());
        (file, journal)
    }

    /// `nodes.conf` of a node that has voted in `epoch`.
    fn text(epoch: u64) -> String {
        format!(
            "07c37dfeb235213a872192d90877d0cd55635b91 :0@0 myself,master - 0 0 0 connected\n\
             vars currentEpoch 9 lastVoteEpoch {epoch}\n"
        )
    }

    #[test]
    fn file_stays_locked_while_it_is_replaced_again_and_again() {
        let folder = tempfile::tempdir().unwrap();
        let (mut file, _) = open_in(&folder);
        let (record, mut journal) = file.read().unwrap();
        assert_eq!(record, ClusterRecord::default());
        let path = file.path().to_owned();
        let is_locked = || {
            let other = File::open(&path).unwrap();
            matches!(other.try_lock(), Err(TryLockError::WouldBlock))
        };
        assert!(is_locked());
        let versions = ["one", "two"].map(|text| journal.next(text));
        for version in &versions {
            file.replace(version).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), version.text());
            assert!(is_locked());
        }
        file.replace(&versions[0]).unwrap();
        assert_eq!(
            fs::read_to_string(&path).unwrap(),
            "two",
            "a later version stays"
        );
        drop(file);
        assert!(!is_locked());
        let damaged = open_in(&folder).0.read().unwrap_err();
        let name = format!("{}: line 1 of the cluster", path.display());
        assert!(damaged.to_string().starts_with(&name), "{damaged}");
    }

    #[test]
    fn a_restart_reads_the_last_version_in_the_journal() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("nodes.conf"), text(0)).unwrap();
        for epoch in 1..6 {
            let (file, mut on_disk) = open_in(&folder);
            let (record, mut journal) = file.read().unwrap();
            assert_eq!(record.last_vote_epoch, epoch - 1);
            // The second one needs a larger file.
            let padding = "\n".repeat(PLACE_BYTES_MIN);
            on_disk.write(&journal.next("never the last")).unwrap();
            on_disk
                .write(&journal.next(&(text(epoch) + &padding)))
                .unwrap();
        }
        fs::write(folder.path().join("nodes.conf"), text(8)).unwrap();
        let (record, _) = open_in(&folder).0.read().unwrap();
        assert_eq!(record.last_vote_epoch, 8, "an edited file counts");
    }

    #[test]
    fn without_a_journal_the_file_itself_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let (file, _) = open_in(&folder);
        let (_, mut journal) = file.read().unwrap();
        let path = file.path().to_owned();
        let files = Files::new(file);
        let obstacle = config_file::temporary_name(&journal_path(&path));
        fs::create_dir(&obstacle).unwrap();
        let version = journal.next(&text(1));
        let done = files.save(&version, false);
        done.result.unwrap();
        assert_eq!(done.present, Some(version.id()));
        assert_eq!(fs::read_to_string(&path).unwrap(), text(1));
        journal.on_present(version.id());
        fs::remove_dir(&obstacle).unwrap();
        let done = files.save(&journal.next(&text(2)), false);
        done.result.unwrap();
        assert_eq!(done.present, None);
        assert_eq!(fs::read_to_string(&path).unwrap(), text(1));
        drop(files);
        let (record, _) = open_in(&folder).0.read().unwrap();
        assert_eq!(record.last_vote_epoch, 2);
    }

    #[test]
    fn a_journal_that_was_removed_is_made_again() {
        let folder = tempfile::tempdir().unwrap();
        let (file, mut on_disk) = open_in(&folder);
        let (_, mut journal) = file.read().unwrap();
        on_disk.write(&journal.next("one")).unwrap();
        let path = journal_path(file.path());
        fs::remove_file(&path).unwrap();
        on_disk.write(&journal.next("two")).unwrap();
        assert!(path.is_file());
        fs::remove_dir_all(folder.path()).unwrap();
        let version = journal.next("three");
        assert!(on_disk.write(&version).is_err() && on_disk.close(&version).is_err());
    }
}

//! The store `redb`: a B-tree in pure Rust, which reads and writes its file with system calls.
//!
//! After one failed call to its file, redb refuses all further work, even reads. So it never learns of a failed write:
//! [`PatientFile`] keeps the bytes in memory until the disk takes them. A failed read cannot be hidden like this; after
//! it, all cold values give errors until the server is restarted.

use crate::{Kind, Library, Outcome, RecordVisitor};
use dovetail_seam::cold::{ColdError, ColdStoreEntry};
use redb::{
    BackendError, Database, ReadableDatabase as _, ReadableTable as _, StorageBackend, Table,
    TableDefinition,
};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The row for `tiered-store redb`.
pub const STORE: ColdStoreEntry =
    ColdStoreEntry::new("redb", |settings| Ok(crate::open(KIND, settings)));

const KIND: Kind = Kind {
    file: "values.redb",
    other_files: &[],
    create,
    space,
};

const RECORDS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("records");
/// The cache only needs to hold the upper levels of the tree: the engine has the hot values.
const CACHE_BYTES: usize = 4 << 20;
const PAGE_BYTES: u64 = 4096;
/// The bytes that a page has for a record besides the record itself, at most.
const ENTRY_BYTES: u64 = 16;

struct Redb {
    database: Database,
    file: PatientFile,
}

/// A record that takes more than half a page gets a page of its own, whose size is a power of two. Shorter ones
/// count twice, because random removals leave their pages about half full.
fn space(len: u64) -> u64 {
    match len + ENTRY_BYTES {
        bytes if bytes > PAGE_BYTES / 2 => bytes.next_power_of_two(),
        bytes => 2 * bytes,
    }
}

fn create(path: &Path) -> Outcome<Box<dyn Library>> {
    let file = PatientFile::create(path)?;
    let mut builder = Database::builder();
    let database = builder
        .set_cache_size(CACHE_BYTES)
        .create_with_backend(file.clone())?;
    let library = Redb { database, file };
    // This creates the table.
    library.change(|_| Ok(()))?;
    Ok(Box::new(library))
}

impl Redb {
    /// Runs a transaction, and fails if not all of it is in the file. The commit is a durable one, because only those
    /// empty redb's buffer and free the old pages. The file ignores its sync.
    fn change(&self, change: impl FnOnce(&mut Table<'_, u64, &[u8]>) -> Outcome) -> Outcome {
        self.file.catch_up()?;
        let transaction = self.database.begin_write().map_err(with_kind)?;
        change(&mut transaction.open_table(RECORDS).map_err(with_kind)?)?;
        transaction.commit().map_err(with_kind)?;
        Ok(self.file.catch_up()?)
    }
}

/// Keeps the kind of an error of redb. Its errors have no source from which `classify` could tell it.
fn with_kind(error: impl Into<redb::Error>) -> Box<dyn std::error::Error> {
    match error.into() {
        error @ redb::Error::Corrupted(_) => ColdError::damaged(error.to_string()).into(),
        error => error.into(),
    }
}

impl Library for Redb {
    fn append(&self, records: &mut dyn Iterator<Item = (u64, &[u8])>) -> Outcome {
        self.change(|table| {
            for (key, record) in records {
                table.insert(key, record).map_err(with_kind)?;
            }
            Ok(())
        })
    }

    fn remove(&self, keys: &[u64]) -> Outcome {
        self.change(|table| {
            for key in keys {
                table.remove(key).map_err(with_kind)?;
            }
            Ok(())
        })
    }

    fn get(&self, key: u64, visit: &mut dyn FnMut(&[u8])) -> Outcome {
        let table = self
            .database
            .begin_read()
            .map_err(with_kind)?
            .open_table(RECORDS)
            .map_err(with_kind)?;
        if let Some(record) = table.get(key).map_err(with_kind)? {
            visit(record.value());
        }
        Ok(())
    }

    fn range(&self, keys: Range<u64>, visit: &mut RecordVisitor<'_>) -> Outcome {
        let table = self
            .database
            .begin_read()
            .map_err(with_kind)?
            .open_table(RECORDS)
            .map_err(with_kind)?;
        for entry in table.range(keys).map_err(with_kind)? {
            let (key, record) = entry.map_err(with_kind)?;
            if visit(key.value(), record.value()).is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// A file whose writes never fail and which is never synced. It keeps the writes of one transaction at most, because
/// the next one begins only after [`Self::catch_up`].
#[derive(Clone, Debug)]
struct PatientFile {
    file: Arc<File>,
    state: Arc<RwLock<FileState>>,
}

#[derive(Debug, Default)]
struct FileState {
    /// The length that redb has set. The real file ends after its last written byte.
    len: u64,
    /// The first write that has failed and all later ones, in their order, each with its offset.
    unwritten: Vec<(u64, Vec<u8>)>,
}

impl PatientFile {
    fn create(path: &Path) -> io::Result<Self> {
        let mut options = File::options();
        options.read(true).write(true).create_new(true).mode(0o640);
        Ok(Self {
            file: Arc::new(options.open(path)?),
            state: Arc::default(),
        })
    }

    fn state(&self) -> RwLockReadGuard<'_, FileState> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn state_mut(&self) -> RwLockWriteGuard<'_, FileState> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Repeats the writes that have failed.
    fn catch_up(&self) -> io::Result<()> {
        if self.state().unwritten.is_empty() {
            return Ok(());
        }
        let mut state = self.state_mut();
        for (offset, bytes) in &state.unwritten {
            self.file.write_all_at(bytes, *offset)?;
        }
        state.unwritten = Vec::new();
        Ok(())
    }
}

/// The number of bytes from the offset `from` to the offset `to`; 0 if `to` comes first.
fn distance(from: u64, to: u64) -> usize {
    usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX)
}

impl StorageBackend for PatientFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.state().len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let state = self.state();
        if out.len() > distance(offset, state.len) {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }

        let mut done = 0;
        while done < out.len() {
            match self.file.read_at(&mut out[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(cause) if cause.kind() == io::ErrorKind::Interrupted => {}
                Err(cause) => return Err(cause.into()),
            }
        }
        // The real file may be shorter than redb believes.
        out[done..].fill(0);

        // Bytes whose write has failed replace those in the file.
        // `distance(a, b)` is `b - a`, or 0 if that is negative: both slices start at the overlap.
        for (start, bytes) in &state.unwritten {
            let from = bytes.get(distance(*start, offset)..);
            if let Some((from, to)) = from.zip(out.get_mut(distance(offset, *start)..)) {
                let common = from.len().min(to.len());
                to[..common].copy_from_slice(&from[..common]);
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut state = self.state_mut();
        if len < state.len && len < self.file.metadata()?.len() {
            self.file.set_len(len)?;
        }
        for (start, bytes) in &mut state.unwritten {
            bytes.truncate(distance(*start, len));
        }
        state.len = len;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let is_behind = !self.state().unwritten.is_empty();
        if is_behind || self.file.write_all_at(data, offset).is_err() {
            self.state_mut().unwritten.push((offset, data.to_vec()));
        }
        Ok(())
    }
}

//! The disk `direct`: makes a write to the AOF durable with one request to the device, and without another thread.
//!
//! An append with `fdatasync` also commits the file system's journal, because the file has grown. This disk zeroes space
//! ahead instead, and overwrites it with `O_DIRECT` and `O_DSYNC`, through `io_uring` (decision 0071).
//!
//! Shape: it changes only files whose writes may be [deferred](Disk::defer_writes). Their writes gather in a [`Tail`], which all
//! handles can read, and a background sync hands them to the [`Writer`]. Each call that may block, such as a blocking sync or
//! `close`, first *trims* the file to an ordinary one. After a crash, the AOF finds the end of the data by itself: see [`footer`].
//! Invariant: it uses only what another crate can use.

mod space;
#[cfg(test)]
mod tests;
mod writer;

use super::{Layer, Layered, disk_call};
use crate::lock;
use crate::sys::entropy;
use crate::sys::file::{bypass_cache, is_ext4_or_xfs, reserve};
use crate::sys::file_ring::FileRing;
use dovetail_aof::footer::{self, BLOCK_BYTES};
use dovetail_seam::disk::{
    Access, Claim, Disk, DiskEntry, DiskError, DiskResult, DiskSettings, FileId, FinishedSync,
    Open, Sync,
};
use dovetail_seam::parameters::Parameter;
use dovetail_seam::persistence::SharedDisk;
use dovetail_seam::poller::{SystemError, Wake};
use space::in_memory;
use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use writer::Writer;

#[expect(clippy::cast_possible_truncation, reason = "a small constant")]
const AHEAD_KB: Parameter = Parameter::integer(
    "ahead-kb",
    1024,
    8..=(footer::GROWTH_BYTES_MAX >> 10) as u32,
    "the space that is zeroed at a time, in KiB",
);

/// If more bytes than this would wait for the device, they go to the page cache instead, and the caller waits for that.
const DEFERRED_BYTES_MAX: usize = 64 << 20;

const UNTESTED_FILE_SYSTEM: SystemError =
    SystemError::unsupported("this disk works only on ext4 and XFS");

/// The disk that `disk direct` selects.
pub const DIRECT: DiskEntry = DiskEntry::new("direct", open)
    .with_probe(probe)
    .with_own_syncs()
    .with_parameters(&[AHEAD_KB]);

fn open(settings: DiskSettings) -> SharedDisk {
    let ahead = u64::from(settings.parameters.get_integer(AHEAD_KB)) << 10;
    let direct = Direct {
        files: BTreeMap::new(),
        finished_syncs: VecDeque::new(),
        tails: Arc::default(),
        wake: settings.wake,
        ahead: ahead.next_multiple_of(BLOCK_BYTES),
        footer_key: None,
    };
    Layered::shared(direct, &settings.system)
}

/// Tries the kernel and the file system of `dir`.
fn probe(dir: &Path) -> DiskResult<()> {
    expect_tested_file_system(dir)?;

    let path = dir.join(format!("temp-{}.direct", std::process::id()));
    let tried = FileRing::<writer::Write>::open(writer::RING_ENTRIES).and_then(|_| {
        File::create(&path).map_err(|error| os_error("open", &error))?;
        match reserve(&open_direct(&path)?, 0..BLOCK_BYTES) {
            // Only ext2 and ext3 come here, which have the same magic number as ext4.
            Err(cause) if cause.errno == libc::EOPNOTSUPP => Err(UNTESTED_FILE_SYSTEM),
            reserved => reserved,
        }
    });
    // The file is missing if the ring has failed.
    drop(fs::remove_file(&path));

    match tried {
        // A server starts on a full disk, and serves reads.
        Err(cause) if ![libc::ENOSPC, libc::EDQUOT].contains(&cause.errno) => {
            Err(error_at(dir, cause))
        }
        _ => Ok(()),
    }
}

/// On Btrfs this disk saves nothing, and on F2FS some kernels complete its writes before they are durable.
fn expect_tested_file_system(dir: &Path) -> DiskResult<()> {
    if dir.exists() && !is_ext4_or_xfs(dir) {
        return Err(error_at(dir, UNTESTED_FILE_SYSTEM));
    }
    Ok(())
}

/// The end of a file, where it differs from what the file system says.
#[derive(Debug, Default)]
struct Tail {
    /// Whether a handle has a [`Writer`] for the file. Otherwise the file is an ordinary one.
    has_writer: bool,
    /// The length of the data in the file. It has no meaning for an ordinary file.
    start: u64,
    /// The deferred bytes that follow them.
    bytes: VecDeque<u8>,
}

type SharedTail = Arc<Mutex<Tail>>;
/// The tail of each open file, by its device and its inode.
type Tails = BTreeMap<(u64, u64), Weak<Mutex<Tail>>>;

#[derive(Debug)]
struct OpenFile {
    path: PathBuf,
    tail: SharedTail,
    /// A second descriptor, for direct writes. It is opened with the first, because the file may be renamed later.
    direct: Result<Arc<File>, SystemError>,
    may_defer: bool,
    /// Whether the last write was short. A new [`Writer`] would take the middle of its record for the end of a synced one.
    is_write_unfinished: bool,
    writer: Option<Writer>,
}

#[derive(Debug)]
struct Direct {
    files: BTreeMap<FileId, OpenFile>,
    finished_syncs: VecDeque<FinishedSync>,
    /// All handles share it.
    tails: Arc<Mutex<Tails>>,
    wake: Arc<dyn Wake>,
    /// The bytes that are zeroed at a time, in whole blocks.
    ahead: u64,
    /// `None` until the user of this handle has allowed footers. Without them, no write is deferred.
    footer_key: Option<u64>,
}

impl Direct {
    fn tail_of(&self, path: &Path) -> DiskResult<SharedTail> {
        let metadata = disk_call(|| fs::metadata(path));
        let metadata = metadata.map_err(|error| error_at(path, os_error("stat", &error)))?;

        let mut tails = lock(&self.tails);
        tails.retain(|_, tail| tail.strong_count() > 0);
        let known = tails.entry((metadata.dev(), metadata.ino())).or_default();
        let tail = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&tail);
        Ok(tail)
    }

    /// The state of a file that has just been opened.
    fn open_file(&self, path: &Path, how: Open) -> DiskResult<OpenFile> {
        let tail = self.tail_of(path)?;
        let direct = match how {
            Open::Read => Err(SystemError::new("write", libc::EBADF)),
            _ => disk_call(|| open_direct(path)).map(Arc::new),
        };
        Ok(OpenFile {
            path: path.to_path_buf(),
            tail,
            direct,
            may_defer: false,
            is_write_unfinished: false,
            writer: None,
        })
    }

    /// Makes the file an ordinary one, which has all its bytes and nothing else. It waits for the disk.
    fn trim(&mut self, below: &mut dyn Disk, file: FileId) -> DiskResult<()> {
        let Some(open) = self.files.get_mut(&file) else {
            return Ok(());
        };
        let Some(writer) = &mut open.writer else {
            return open.expect_no_writer();
        };
        let stopped = disk_call(|| writer.stop(&mut self.finished_syncs));
        let owes_sync = stopped.map_err(|cause| error_at(&open.path, cause))?;

        // The lock is free during the calls, because a reader may be the event loop.
        let (start, bytes) = {
            let mut tail = lock(&open.tail);
            (tail.start, tail.bytes.make_contiguous().to_vec())
        };
        let trimmed = below.truncate(file, start).and_then(|()| {
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                rest = &rest[below.write(file, rest)?..];
            }
            Ok(())
        });
        if let Err(error) = trimmed {
            writer.forget_space(error.cause, &mut self.finished_syncs);
            self.wake.wake();
            return Err(error);
        }

        *lock(&open.tail) = Tail::default();
        open.writer = None;
        if owes_sync {
            below.start_sync(file, Sync::Data);
        }
        Ok(())
    }

    fn write_through_cache(
        &mut self,
        below: &mut dyn Disk,
        file: FileId,
        bytes: &[u8],
    ) -> DiskResult<usize> {
        self.trim(below, file)?;
        let taken = below.write(file, bytes)?;
        if let Some(open) = self.files.get_mut(&file) {
            open.is_write_unfinished = taken < bytes.len();
        }
        Ok(taken)
    }
}

impl OpenFile {
    /// Fails if another handle defers writes to this file.
    fn expect_no_writer(&self) -> DiskResult<()> {
        if lock(&self.tail).has_writer {
            return Err(error_at(&self.path, SystemError::new("write", libc::EBUSY)));
        }
        Ok(())
    }
}

impl Layer for Direct {
    fn for_new_handle(&self) -> Self {
        Self {
            files: BTreeMap::new(),
            finished_syncs: VecDeque::new(),
            tails: Arc::clone(&self.tails),
            wake: Arc::clone(&self.wake),
            ahead: self.ahead,
            footer_key: None,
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
        let open = self.open_file(path, how);
        self.files
            .insert(file, open.inspect_err(|_| below.close(file))?);
        Ok(file)
    }

    fn close(&mut self, below: &mut dyn Disk, file: FileId) {
        // If this fails, only bytes are lost that were never synced.
        drop(self.trim(below, file));
        if let Some(open) = self.files.remove(&file)
            && open.writer.is_some()
        {
            *lock(&open.tail) = Tail::default();
        }
        below.close(file);
    }

    fn len(&mut self, below: &mut dyn Disk, file: FileId) -> DiskResult<u64> {
        // With the lock, no writer can add zeros to an ordinary file meanwhile.
        match self.files.get(&file).map(|open| lock(&open.tail)) {
            Some(ref tail) if tail.has_writer => Ok(tail.start + tail.bytes.len() as u64),
            _ => below.len(file),
        }
    }

    fn read(
        &mut self,
        below: &mut dyn Disk,
        file: FileId,
        at: u64,
        into: &mut [u8],
    ) -> DiskResult<usize> {
        let Some(open) = self.files.get(&file) else {
            return below.read(file, at, into);
        };

        let mut tail = lock(&open.tail);
        let start = if tail.has_writer {
            tail.start
        } else {
            below.len(file)?
        };
        let in_file = in_memory(start.saturating_sub(at)).min(into.len());
        let (from_file, from_tail) = into.split_at_mut(in_file);
        let skipped = in_memory(at.saturating_sub(start));
        let deferred = tail.bytes.make_contiguous().get(skipped..).unwrap_or(&[]);
        let copied = deferred.len().min(from_tail.len());
        from_tail[..copied].copy_from_slice(&deferred[..copied]);
        drop(tail);

        let read = below.read(file, at, from_file)?;
        Ok(if read < in_file { read } else { read + copied })
    }

    fn write(&mut self, below: &mut dyn Disk, file: FileId, bytes: &[u8]) -> DiskResult<usize> {
        let fits =
            |open: &OpenFile| lock(&open.tail).bytes.len() + bytes.len() <= DEFERRED_BYTES_MAX;
        let open = self.files.get_mut(&file);
        let open = open.filter(|open| open.may_defer && !open.is_write_unfinished && fits(open));
        let Some((open, key)) = open.zip(self.footer_key) else {
            return self.write_through_cache(below, file, bytes);
        };

        if open.writer.is_none() && !bytes.is_empty() {
            open.expect_no_writer()?;
            lock(&open.tail).start = below.len(file)?;
            let writer = open.direct.clone().and_then(|direct| {
                let (tail, wake) = (Arc::clone(&open.tail), Arc::clone(&self.wake));
                Writer::new(
                    file,
                    direct,
                    tail,
                    below.new_handle(),
                    wake,
                    self.ahead,
                    key,
                )
            });
            open.writer = Some(writer.map_err(|cause| error_at(&open.path, cause))?);
            lock(&open.tail).has_writer = true;
        }

        if let Some(writer) = &mut open.writer {
            let reserved = writer.reserve(bytes.len());
            reserved.map_err(|cause| error_at(&open.path, cause))?;
        }
        lock(&open.tail).bytes.extend(bytes);
        Ok(bytes.len())
    }

    fn truncate(&mut self, below: &mut dyn Disk, file: FileId, len: u64) -> DiskResult<()> {
        self.trim(below, file)?;
        below.truncate(file, len)
    }

    fn sync(&mut self, below: &mut dyn Disk, file: FileId, what: Sync) -> DiskResult<()> {
        self.trim(below, file)?;
        below.sync(file, what)
    }

    fn defer_writes(
        &mut self,
        below: &mut dyn Disk,
        file: FileId,
        is_allowed: bool,
    ) -> DiskResult<()> {
        if let Some(open) = self.files.get_mut(&file) {
            open.may_defer = is_allowed;
        }
        if is_allowed {
            return Ok(());
        }
        self.trim(below, file)
    }

    fn allow_footers(&mut self, _below: &mut dyn Disk, known_key: Option<u64>) -> Option<u64> {
        self.footer_key = known_key.or_else(|| entropy::seed().ok());
        self.footer_key
    }

    fn claim_folder(&mut self, below: &mut dyn Disk, path: &Path, claim: Claim) -> DiskResult<()> {
        // The directory of the AOF may be a mount point or a link.
        disk_call(|| expect_tested_file_system(path))?;
        below.claim_folder(path, claim)
    }

    fn buffer_memory(&self, below: &dyn Disk) -> usize {
        let writers = self.files.values().filter_map(|open| open.writer.as_ref());
        below.buffer_memory() + writers.map(Writer::memory).sum::<usize>()
    }

    fn start_sync(&mut self, below: &mut dyn Disk, file: FileId, what: Sync) {
        let earlier = self.finished_syncs.len();
        if let Some(open) = self.files.get_mut(&file)
            && let Some(writer) = open.writer.as_mut().filter(|_| what == Sync::Data)
        {
            writer.request_sync();
            writer.advance(&mut self.finished_syncs);
        } else if let Err(DiskError { cause, .. }) = self.trim(below, file) {
            let (len, result) = (0, Err(cause));
            self.finished_syncs
                .push_back(FinishedSync { file, len, result });
        } else {
            below.start_sync(file, what);
        }

        if self.finished_syncs.len() > earlier {
            self.wake.wake();
        }
    }

    fn take_finished_sync(&mut self, below: &mut dyn Disk) -> Option<FinishedSync> {
        let files = self.files.values_mut();
        for writer in files.filter_map(|open| open.writer.as_mut()) {
            writer.advance(&mut self.finished_syncs);
        }
        let own = self.finished_syncs.pop_front();
        own.or_else(|| below.take_finished_sync())
    }
}

fn open_direct(path: &Path) -> Result<File, SystemError> {
    let mut options = File::options();
    options.read(true).write(true).custom_flags(libc::O_DSYNC);
    let file = options
        .open(path)
        .map_err(|error| os_error("open", &error))?;

    let unsupported = SystemError::unsupported("the file system has no direct I/O (O_DIRECT)");
    bypass_cache(&file).map_err(|_| unsupported)?;
    Ok(file)
}

fn os_error(op: &'static str, error: &io::Error) -> SystemError {
    SystemError::new(op, error.raw_os_error().unwrap_or(libc::EIO))
}

fn error_at(path: &Path, cause: SystemError) -> DiskError {
    let path = path.to_path_buf();
    DiskError { path, cause }
}

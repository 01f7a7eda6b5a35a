//! File operations of all persistence modes, on their own handle to the disk.

use dovetail_aof::FileChecksum;
use dovetail_aof::footer::{self, DataEnd};
use dovetail_seam::disk::{
    Access, Disk, DiskError, DiskResult, FileId, FinishedSync, Open, Sync, create_replacement,
};
use dovetail_seam::poller::SystemError;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// The size of the buffer for copying or reading a whole file.
const PIECE_BYTES: usize = 256 << 10;
/// A copy is written back to the disk after this many bytes, so that its sync is short: nothing can cancel a sync.
const WRITE_BACK_BYTES: u64 = 4 << 20;

/// The errors of a hard link for which a copy is the remedy: the file is on another file system, the file system has no
/// hard links, the link would expose the file, or the file has too many.
const CANNOT_LINK: [i32; 5] = [
    libc::EXDEV,
    libc::EPERM,
    libc::ENOTSUP,
    libc::ENOSYS,
    libc::EMLINK,
];

/// A handle to the disk. Its clones share the open files.
#[derive(Clone, Debug)]
pub(super) struct Files {
    disk: Arc<Mutex<Box<dyn Disk + Send>>>,
    is_cancelled: Arc<AtomicBool>,
}

impl Files {
    pub(super) fn new(disk: Box<dyn Disk + Send>) -> Self {
        Self {
            disk: Arc::new(Mutex::new(disk)),
            is_cancelled: Arc::default(),
        }
    }

    /// Makes the job that uses a clone of this handle end soon. From now on, the handle fails to copy files and to compute
    /// their checksums. It discards none either, because removing large files takes long too.
    pub(super) fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    /// Fails after [`Self::cancel`]. The error names `path`.
    pub(super) fn expect_not_cancelled(&self, path: &Path) -> DiskResult<()> {
        if !self.is_cancelled.load(Ordering::Relaxed) {
            return Ok(());
        }
        Err(DiskError {
            path: path.to_path_buf(),
            cause: SystemError::new("copy", libc::ECANCELED),
        })
    }

    /// Locks the disk. This never waits, because only one thread uses the files at a time. Drop the result before the
    /// next call of a method of `Files`, which would deadlock.
    pub(super) fn disk(&self) -> MutexGuard<'_, Box<dyn Disk + Send>> {
        crate::lock(&self.disk)
    }

    /// Takes the result of an fsync that has ended. The disk is not locked any more when the caller looks at it.
    pub(super) fn take_finished_sync(&self) -> Option<FinishedSync> {
        self.disk().take_finished_sync()
    }

    /// Another handle to the same disk.
    pub(super) fn new_handle(&self) -> Box<dyn Disk + Send> {
        self.disk().new_handle()
    }

    pub(super) fn open(&self, path: &Path, how: Open) -> DiskResult<FileId> {
        self.disk().open(path, how)
    }

    pub(super) fn close(&self, file: FileId) {
        self.disk().close(file);
    }

    pub(super) fn write(&self, file: FileId, bytes: &[u8]) -> DiskResult<usize> {
        self.disk().write(file, bytes)
    }

    pub(super) fn truncate(&self, file: FileId, len: u64) -> DiskResult<()> {
        self.disk().truncate(file, len)
    }

    pub(super) fn sync(&self, file: FileId, what: Sync) -> DiskResult<()> {
        self.disk().sync(file, what)
    }

    pub(super) fn rename(&self, from: &Path, to: &Path) -> DiskResult<()> {
        self.disk().rename(from, to)
    }

    pub(super) fn start_removal(&self, path: &Path) {
        self.disk().start_removal(path);
    }

    pub(super) fn sync_folder(&self, path: &Path) -> DiskResult<()> {
        self.disk().sync_folder(path)
    }

    pub(super) fn names(&self, path: &Path) -> DiskResult<Vec<String>> {
        self.disk().file_names(path)
    }

    /// Removes a file that is no longer needed. If that fails, the next start removes it.
    pub(super) fn discard(&self, path: &Path) {
        if self.expect_not_cancelled(path).is_ok() {
            drop(self.disk().remove(path));
        }
    }

    pub(super) fn remove_if_present(&self, path: &Path) -> DiskResult<()> {
        match self.disk().remove(path) {
            Err(error) if error.cause.errno == libc::ENOENT => Ok(()),
            result => result,
        }
    }

    /// Makes a hard link. Returns false if the caller has to copy the file instead.
    pub(super) fn try_link(&self, from: &Path, to: &Path) -> DiskResult<bool> {
        match self.disk().link(from, to) {
            Err(error) if CANNOT_LINK.contains(&error.cause.errno) => Ok(false),
            result => result.map(|()| true),
        }
    }

    /// Creates a directory and its missing ancestors, and makes their names durable. `access` applies to the last one.
    pub(super) fn make_folders(&self, path: &Path, access: Access<'_>) -> DiskResult<()> {
        let made = self.disk().make_folder_with(path, access);
        match (made, path.parent()) {
            (Err(error), Some(parent)) if error.cause.errno == libc::ENOENT => {
                self.make_folders(parent, Access::Umask)?;
                self.disk().make_folder_with(path, access)?;
            }
            (made, _) => made?,
        }
        self.sync_folder(path.parent().unwrap_or(path))
    }

    /// Opens a file, runs `work` on it, and closes it.
    pub(super) fn with<T>(
        &self,
        path: &Path,
        how: Open,
        work: impl FnOnce(FileId) -> DiskResult<T>,
    ) -> DiskResult<T> {
        self.with_access(path, how, Access::Umask, work)
    }

    /// Like [`Self::with`], but a new file gets this `access`.
    pub(super) fn with_access<T>(
        &self,
        path: &Path,
        how: Open,
        access: Access<'_>,
        work: impl FnOnce(FileId) -> DiskResult<T>,
    ) -> DiskResult<T> {
        let file = self.disk().open_with(path, how, access)?;
        let done = work(file);
        self.close(file);
        done
    }

    pub(super) fn len(&self, path: &Path) -> DiskResult<u64> {
        self.with(path, Open::Read, |file| self.disk().len(file))
    }

    /// The length of a file; `None` if it does not exist.
    pub(super) fn len_of(&self, path: &Path) -> DiskResult<Option<u64>> {
        match self.len(path) {
            Err(error) if error.cause.errno == libc::ENOENT => Ok(None),
            other => other.map(Some),
        }
    }

    /// The end of the data in a file, if it has a footer. `key` is that of its manifest.
    pub(super) fn data_end(&self, path: &Path, key: Option<u64>) -> DiskResult<Option<DataEnd>> {
        self.with(path, Open::Read, |file| {
            let size = self.disk().len(file)?;
            footer::find_end(size, key, |at, into| {
                self.disk().read(file, at, into).map(drop)
            })
        })
    }

    /// The first `limit` bytes of a file.
    pub(super) fn read_start(&self, path: &Path, limit: usize) -> DiskResult<Vec<u8>> {
        self.with(path, Open::Read, |file| {
            let len = self.disk().len(file)?;
            let len = usize::try_from(len).unwrap_or(usize::MAX);
            let mut bytes = vec![0; len.min(limit)];
            let got = self.disk().read(file, 0, &mut bytes)?;
            bytes.truncate(got);
            Ok(bytes)
        })
    }

    /// The checksum of the bytes `range` of a file; `None` if it ends earlier.
    pub(super) fn checksum(&self, path: &Path, range: Range<u64>) -> DiskResult<Option<u64>> {
        let mut checksum = FileChecksum::default();
        let end = self.read_pieces(path, range.clone(), |piece| {
            checksum.add(piece);
            Ok(())
        })?;
        Ok((end == range.end).then(|| checksum.value()))
    }

    /// Passes the bytes `range` of a file to `take`, as far as the file goes. Returns the offset after the last one.
    fn read_pieces(
        &self,
        path: &Path,
        range: Range<u64>,
        mut take: impl FnMut(&[u8]) -> DiskResult<()>,
    ) -> DiskResult<u64> {
        self.with(path, Open::Read, |file| {
            let mut piece = vec![0; PIECE_BYTES];
            let mut at = range.start;
            while at < range.end {
                self.expect_not_cancelled(path)?;
                piece.truncate(usize::try_from(range.end - at).unwrap_or(usize::MAX));
                let got = self.disk().read(file, at, &mut piece)?;
                if got == 0 {
                    break;
                }
                take(&piece[..got])?;
                at += got as u64;
            }
            Ok(at)
        })
    }

    /// Fills `into` from the offset `at` of a file, as far as the file goes.
    pub(super) fn read_at(&self, path: &Path, at: u64, into: &mut [u8]) -> DiskResult<usize> {
        self.with(path, Open::Read, |file| self.disk().read(file, at, into))
    }

    pub(super) fn write_whole(&self, file: FileId, mut bytes: &[u8]) -> DiskResult<()> {
        while !bytes.is_empty() {
            let taken = self.write(file, bytes)?;
            bytes = &bytes[taken..];
        }
        Ok(())
    }

    /// Writes and syncs a new file. Its name is durable only after the caller syncs the directory. After a failure the
    /// file is removed.
    pub(super) fn make(&self, path: &Path, bytes: &[u8]) -> DiskResult<()> {
        self.fill(path, self.open(path, Open::Create), bytes)
    }

    /// Like [`Self::make`], but the file gets the mode of the file `replaced`.
    pub(super) fn make_like(&self, path: &Path, replaced: &Path, bytes: &[u8]) -> DiskResult<()> {
        let created = create_replacement(&mut **self.disk(), path, Open::Create, replaced);
        self.fill(path, created, bytes)
    }

    fn fill(&self, path: &Path, created: DiskResult<FileId>, bytes: &[u8]) -> DiskResult<()> {
        let made = created.and_then(|file| {
            let written = self.write_whole(file, bytes);
            let synced = written.and_then(|()| self.sync(file, Sync::All));
            self.close(file);
            synced
        });
        made.inspect_err(|_| self.discard(path))
    }

    /// Copies and syncs a file, and returns its length. The new name is durable only after the caller
    /// syncs the directory.
    pub(super) fn copy(&self, from: &Path, to: &Path) -> DiskResult<u64> {
        self.copy_start(from, to, u64::MAX)
    }

    /// Like [`Self::copy`], but copies at most `limit` bytes.
    pub(super) fn copy_start(&self, from: &Path, to: &Path, limit: u64) -> DiskResult<u64> {
        let copied = self.with_access(to, Open::Create, Access::Like(from), |copy| {
            let len = self.copy_into(from, 0..limit, copy, |_| {})?;
            self.sync(copy, Sync::All)?;
            Ok(len)
        });
        copied.inspect_err(|_| self.discard(to))
    }

    /// Appends the bytes `range` of `from` to `copy`, and shows them to `observe`. Returns how many there were.
    pub(super) fn copy_into(
        &self,
        from: &Path,
        range: Range<u64>,
        copy: FileId,
        mut observe: impl FnMut(&[u8]),
    ) -> DiskResult<u64> {
        let mut len: u64 = 0;
        self.read_pieces(from, range, |piece| {
            observe(piece);
            self.write_whole(copy, piece)?;
            len += piece.len() as u64;
            if len.is_multiple_of(WRITE_BACK_BYTES) {
                self.disk().write_back(copy)?;
            }
            Ok(())
        })?;
        Ok(len)
    }

    /// Makes `to` a link to `from`, or else a copy, unless it exists. The caller syncs the directory.
    pub(super) fn keep_as(&self, from: &Path, to: &Path) -> DiskResult<()> {
        if self.len_of(to)?.is_some() || self.disk().link(from, to).is_ok() {
            return Ok(());
        }
        let temporary = to.with_added_extension("tmp");
        self.copy(from, &temporary)?;
        self.rename(&temporary, to)
    }

    /// Opens a file, syncs it, and closes it.
    pub(super) fn sync_file(&self, path: &Path) -> DiskResult<()> {
        self.with(path, Open::Append, |file| self.sync(file, Sync::All))
    }

    /// Truncates a file to `len` bytes and syncs it.
    pub(super) fn cut(&self, path: &Path, len: u64) -> DiskResult<()> {
        self.with(path, Open::Append, |file| {
            self.truncate(file, len)?;
            self.sync(file, Sync::All)
        })
    }

    /// Removes the unfinished files of ended processes from `dir`. `own` is the id of this process.
    ///
    /// The files of running processes stay, because two servers may share a directory. A file also stays while a
    /// process is writing it: that may be a child, or a server in another container, where process ids differ.
    pub(super) fn remove_leftovers(&self, dir: &Path, own: u32, writer: &WriterOf<'_>) {
        for (path, pid) in self.unfinished(dir, own, writer) {
            if self.is_being_written(&path) {
                continue;
            }
            if pid == own {
                // The name has this process's id, so remove the file at once: the name is about to be reused.
                self.discard(&path)
            } else {
                self.start_removal(&path)
            }
        }
    }

    /// Lists the unfinished files in `dir` whose writers have ended, each with the writer's process id. Includes
    /// files that an earlier process with this process's id, `own`, has left.
    pub(super) fn unfinished(
        &self,
        dir: &Path,
        own: u32,
        writer: &WriterOf<'_>,
    ) -> Vec<(PathBuf, u32)> {
        let names = self.names(dir).unwrap_or_default().into_iter();
        let unfinished = names.filter_map(|name| Some((dir.join(&name), writer(&name)?)));
        unfinished
            .filter(|(_, pid)| *pid == own || !self.disk().is_running(*pid))
            .collect()
    }

    /// Whether another process, such as the child of a killed server, is still writing this file.
    pub(super) fn is_being_written(&self, path: &Path) -> bool {
        self.disk().is_being_written(path)
    }
}

/// Returns the process id in the name of an unfinished file, or `None` for the name of any other file.
type WriterOf<'a> = dyn Fn(&str) -> Option<u32> + 'a;

/// Parses the process id in a file name.
pub(super) fn pid(digits: &str) -> Option<u32> {
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|_| is_number)
}

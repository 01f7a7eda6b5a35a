//! [`BlockIo`] on real files: reads and writes go through `io_uring` or to threads, all other operations to threads.
//!
//! The kernel signals completions of the ring directly on the event loop's eventfd, which every poller watches. They are
//! then taken from shared memory, without a system call. A transfer that the ring does not complete in full is repeated
//! by a thread, which finishes it or learns the reason.
//!
//! Only the files with low ids stay open, as many as [`ColdSettings::descriptors`] allows. A thread opens another one for each request.

mod child_reader;
mod folder;
mod read_only;
mod workers;

pub(super) use read_only::ReadOnlyIo;
pub use read_only::lock_folder;

use super::buffer::Buffer;
use super::io::{BLOCK_BYTES, BlockIo, Completion, FileId, IoResult, Operation, Request};
use crate::disk::disk_call;
use crate::sys::cpus::spawn_background;
use crate::sys::direct::{self, DirectFile};
use crate::sys::eventfd::Waker;
use crate::sys::file_ring::FileRing;
use crate::sys::poll;
use crate::sys::ready::Interest;
use child_reader::ChildReader;
use dovetail_seam::cold::{ColdError, ColdResult, ColdSettings, ImportedFile};
use dovetail_seam::poller::Wake;
use folder::{Folder, NOT_OPEN};
use std::collections::BTreeMap;
use std::os::fd::{AsFd, AsRawFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use workers::{Job, WorkerContext, Workers};

/// The capacity of the ring. The log never has this many transfers in flight.
const RING_ENTRIES: u32 = 512;
/// The number of threads for all operations but reads. A removal may keep one thread busy for a long time.
const FILE_THREADS: usize = 3;
/// The number of threads that read, if there is no ring.
const READ_THREADS: usize = 16;
/// The descriptors for the directory, the ring, the wakers, and the files that threads have opened for one request.
const OTHER_DESCRIPTORS: usize = 8 + 2 * (FILE_THREADS + READ_THREADS);

/// How the log reads and writes its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadsBy {
    /// The event loop submits all transfers of an iteration with one system call.
    IoUring,
    /// Threads call pread(2) and pwrite(2).
    Threads,
}

/// The open files, by their ids.
type OpenFiles = BTreeMap<FileId, Arc<DirectFile>>;

/// The files of the log in a real directory.
#[derive(Debug)]
pub struct SystemIo {
    settings: ColdSettings,
    ring: Option<FileRing<Job>>,
    _relay: Option<Relay>,
    /// After each result, the threads wake this waker as well as the event loop. [`BlockIo::wait`] sleeps on it.
    waker: Arc<Waker>,
    files: OpenFiles,
    /// Whether a data file was ever left closed.
    lacks_descriptors: bool,
    read_alignment: usize,
    /// `None` until the directory is open.
    threads: Option<Threads>,
}

#[derive(Debug)]
struct Threads {
    for_files: Workers,
    for_reads: Option<Workers>,
    results: Receiver<(Job, IoResult)>,
    folder: Arc<Folder>,
}

impl SystemIo {
    /// Prepares the access to the directory in `settings`, but does not touch it yet.
    ///
    /// # Errors
    /// When the system refuses `io_uring` and `reads_by` asks for it, or when descriptors or threads have run out.
    pub fn new(settings: ColdSettings, reads_by: ReadsBy) -> ColdResult<Self> {
        let mut ring = None;
        let mut relay = None;
        if reads_by == ReadsBy::IoUring {
            let ring = ring.insert(FileRing::open(RING_ENTRIES)?);
            // The ring can only signal an eventfd. Any other waker needs a thread that relays the signal.
            let eventfd = match settings.wake.eventfd() {
                Some(eventfd) => eventfd,
                None => relay
                    .insert(Relay::start(&settings.wake)?)
                    .waker
                    .as_fd()
                    .as_raw_fd(),
            };
            ring.signal_on(eventfd)?;
        }

        Ok(Self {
            settings,
            ring,
            _relay: relay,
            waker: Arc::new(Waker::new()?),
            files: OpenFiles::new(),
            lacks_descriptors: false,
            read_alignment: BLOCK_BYTES,
            threads: None,
        })
    }

    fn start_threads(&self, folder: Folder) -> std::io::Result<Threads> {
        let (sender, results) = channel();
        let context = WorkerContext {
            folder: Arc::new(folder),
            results: sender,
            wakes: [self.waker.clone(), Arc::clone(&self.settings.wake)],
        };
        let for_reads = self
            .ring
            .is_none()
            .then(|| Workers::start("cold-read", READ_THREADS, &context))
            .transpose()?;
        Ok(Threads {
            for_files: Workers::start("cold-file", FILE_THREADS, &context)?,
            for_reads,
            results,
            folder: context.folder,
        })
    }

    /// Keeps a file open if there is a descriptor for it.
    fn keep_open(&mut self, id: FileId, file: Arc<DirectFile>) {
        if id >= FileId::RESERVE {
            return;
        }
        if usize::from(id.0) + OTHER_DESCRIPTORS < self.settings.descriptors {
            self.files.insert(id, file);
        } else {
            self.lacks_descriptors = true;
        }
    }

    fn give_to_thread(&self, job: Job) {
        let threads = self.threads.as_ref().expect("the folder is opened first");
        match (&job.request.operation, &threads.for_reads) {
            (Operation::Read(..), Some(readers)) => readers.give(job),
            _ => threads.for_files.give(job),
        }
    }
}

impl BlockIo for SystemIo {
    fn open(&mut self) -> ColdResult<Vec<(FileId, u64)>> {
        let threads = match self.threads.take() {
            Some(threads) => threads,
            None => {
                let mut folder = Folder::lock(&self.settings.folder)?;
                direct::make_room_for_descriptors();
                self.read_alignment = folder.probe()?;
                self.start_threads(folder).map_err(no_thread)?
            }
        };
        let folder = Arc::clone(&self.threads.insert(threads).folder);
        let mut found = Vec::new();
        folder.open_files(&mut |id, file, len| {
            self.keep_open(id, Arc::new(file));
            found.push((id, len));
        })?;
        Ok(found)
    }

    fn start(&mut self, request: Request) {
        // Closing a file may take long, so the thread that replaces or removes it gets the only reference.
        let file = match request.operation {
            Operation::Create | Operation::Remove => self.files.remove(&request.file),
            _ => self.files.get(&request.file).cloned(),
        };
        let job = Job { request, file };
        let refused = match &mut self.ring {
            Some(ring) => ring.push(job).err(),
            None => Some(job),
        };
        if let Some(job) = refused {
            self.give_to_thread(job);
        }
    }

    fn submit(&mut self) {
        // If the kernel lacks memory now, the transfers stay queued, and the next iteration submits them.
        if self.ring.as_mut().is_some_and(|ring| !ring.submit()) {
            self.settings.wake.wake();
        }
    }

    fn poll(&mut self) -> Option<Completion> {
        while let Some((job, result)) = self.ring.as_mut().and_then(FileRing::pop) {
            if result.is_ok() {
                let request = job.request;
                let result = Ok(());
                return Some(Completion { request, result });
            }
            self.give_to_thread(job);
        }
        let (Job { request, file }, result) = self.threads.as_ref()?.results.try_recv().ok()?;
        if let (Operation::Create, Some(file)) = (&request.operation, file) {
            self.keep_open(request.file, file);
        }
        Some(Completion { request, result })
    }

    fn wait(&mut self) -> Completion {
        loop {
            let is_submitted = self.ring.as_mut().is_none_or(FileRing::submit);
            if let Some(completion) = self.poll() {
                return completion;
            }

            // Sleep until the ring or a thread has a result. `poll` ignores the descriptor -1.
            let ring = self
                .ring
                .as_ref()
                .map_or(-1, |ring| ring.as_fd().as_raw_fd());
            let mut watched = [ring, self.waker.as_fd().as_raw_fd()]
                .map(|fd| poll::Entry::new(fd, Interest::READ));
            // If the kernel has not taken the submissions, try again soon.
            let timeout = (!is_submitted).then_some(dovetail_base::Micros::from_millis(1));
            // Only a signal can make this fail.
            let _ignored = poll::wait(&mut watched, timeout);
            if watched[1].is_ready() {
                self.waker.reset();
            }
        }
    }

    fn read_now(&mut self, file: FileId, offset: u64, into: &mut Buffer) -> IoResult {
        match (self.files.get(&file), &self.threads) {
            (None, Some(threads)) => {
                disk_call(|| threads.folder.open(file)?.read_all_at(offset, into))
            }
            _ => read_now(&self.files, file, offset, into),
        }
    }

    fn read_alignment(&self) -> usize {
        self.read_alignment
    }

    fn reader_for_child(&self) -> Option<Box<dyn BlockIo>> {
        self.ring.as_ref().filter(|_| !self.lacks_descriptors)?;
        Some(Box::new(ChildReader::new(self.files.clone()).ok()?))
    }

    fn path(&self, file: FileId) -> Option<PathBuf> {
        Some(self.threads.as_ref()?.folder.path_of(file))
    }

    fn adopt(&mut self, file: &ImportedFile) -> ColdResult<Option<FileId>> {
        let threads = self.threads.as_ref().expect("the folder is opened first");
        threads.folder.adopt(file)
    }

    fn name(&self, file: FileId) -> String {
        let path = match &self.threads {
            Some(threads) => threads.folder.path_of(file),
            None => self.settings.folder.join(folder::name_of(file)),
        };
        path.display().to_string()
    }
}

fn read_now(files: &OpenFiles, file: FileId, offset: u64, into: &mut Buffer) -> IoResult {
    let open = files.get(&file).ok_or(NOT_OPEN)?;
    disk_call(|| open.read_all_at(offset, into))
}

fn no_thread(error: std::io::Error) -> ColdError {
    ColdError::io(
        format!("cannot start a thread for cold values: {error}"),
        error,
    )
}

/// A thread that passes the signals of the ring on to a [`Wake`] that has no eventfd.
#[derive(Debug)]
struct Relay {
    waker: Arc<Waker>,
    must_end: Arc<AtomicBool>,
}

impl Relay {
    fn start(wake: &Arc<dyn Wake>) -> ColdResult<Self> {
        let waker = Arc::new(Waker::new()?);
        let must_end = Arc::new(AtomicBool::new(false));
        let signal = waker.clone();
        let ends = must_end.clone();
        let wake = Arc::clone(wake);
        let relay = move || {
            while !ends.load(Ordering::SeqCst) {
                signal.sleep();
                wake.wake();
            }
        };
        spawn_background("cold-relay", Box::new(relay)).map_err(no_thread)?;
        Ok(Self { waker, must_end })
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.must_end.store(true, Ordering::SeqCst);
        self.waker.nudge();
    }
}

//! The threads that call a library: one that writes, and several that read.

use crate::error::classify;
use crate::records::{Records, TRAILER_BYTES};
use crate::table::Place;
use crate::{Library, Outcome};
use dovetail_backends::sys::cpus::spawn_background;
use dovetail_seam::cold::{ColdError, ColdResult, Handle, VALUE_BYTES_MAX};
use dovetail_seam::poller::Wake;
use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::{fs, io};

/// The number of threads that read, and so of the reads that the disk gets at the same time.
const READERS: usize = 8;
/// A scan reads about this many bytes at a time.
const CHUNK_BYTES: usize = 512 << 10;
/// The removals in one transaction. Each may copy a page, and the old pages are free only after the transaction.
const REMOVALS_PER_TRANSACTION: usize = 256;

/// A job for the thread that writes.
#[derive(Debug)]
pub(crate) struct Write {
    /// The keys to remove. They go first, so that the batch can use their space.
    pub(crate) removals: Vec<u64>,
    pub(crate) batch: Arc<Records>,
}

/// A job for the threads that read.
#[derive(Debug)]
pub(crate) enum Read {
    Value(Handle, Place),
    /// The first records in a range of keys, for the scan with this number.
    Chunk(u64, Range<u64>),
}

/// Records that were read for a scan.
#[derive(Debug, Default)]
pub(crate) struct Chunk {
    pub(crate) records: Records,
    /// The key at which the next chunk begins.
    pub(crate) end: u64,
}

/// The result of a job.
#[derive(Debug)]
pub(crate) enum Done {
    /// The record of a value. It is empty if the library has none of the right length.
    Value(Handle, ColdResult<Vec<u8>>),
    Chunk(u64, ColdResult<Chunk>),
    Write {
        result: ColdResult<()>,
        written_bytes: u64,
        disk_bytes: u64,
    },
}

/// A queue between threads.
struct Queue<T> {
    /// `None` when the queue is closed.
    items: Mutex<Option<VecDeque<T>>>,
    filled: Condvar,
}

impl<T> Queue<T> {
    fn new() -> Self {
        Self {
            items: Mutex::new(Some(VecDeque::new())),
            filled: Condvar::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<VecDeque<T>>> {
        self.items.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds items, and wakes one thread. Returns whether the queue was empty.
    fn push(&self, new: impl IntoIterator<Item = T>) -> bool {
        let was_empty = self.lock().as_mut().is_some_and(|items| {
            let was_empty = items.is_empty();
            items.extend(new);
            was_empty
        });
        self.filled.notify_one();
        was_empty
    }

    /// Waits until the queue has an item, or is closed.
    fn wait(&self) -> MutexGuard<'_, Option<VecDeque<T>>> {
        let is_empty =
            |items: &mut Option<VecDeque<T>>| items.as_ref().is_some_and(VecDeque::is_empty);
        let waited = self.filled.wait_while(self.lock(), is_empty);
        waited.unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for an item; `None` when the queue is closed. If more are left, it wakes the next thread.
    fn pop(&self) -> Option<T> {
        let mut items = self.wait();
        let item = items.as_mut()?.pop_front();
        let has_more = !items.as_ref()?.is_empty();
        drop(items);
        if has_more {
            self.filled.notify_one();
        }
        item
    }

    fn close(&self) {
        *self.lock() = None;
        self.filled.notify_all();
    }
}

/// The state that the event loop shares with the threads.
struct Shared {
    library: Box<dyn Library>,
    file: PathBuf,
    wake: Arc<dyn Wake>,
    reads: Queue<Read>,
    writes: Queue<Write>,
    done: Queue<Done>,
}

impl Shared {
    fn error(&self, action: &'static str, cause: &(dyn std::error::Error + 'static)) -> ColdError {
        let message = format!("can't {action} {}: {cause}", self.file.display());
        classify(action, message, cause)
    }

    fn read_value(&self, place: Place) -> ColdResult<Vec<u8>> {
        let mut copy = Vec::new();
        let read = self.library.get(place.key, &mut |record| {
            if record.len() == place.len as usize {
                copy = record.to_vec();
            }
        });
        read.map(|()| copy).map_err(|why| self.error("read", &*why))
    }

    fn read_chunk(&self, keys: Range<u64>) -> ColdResult<Chunk> {
        let mut records = Records::default();
        let mut end = keys.end;
        let read = self.library.range(keys, &mut |key, record| {
            if record.len() <= VALUE_BYTES_MAX + TRAILER_BYTES {
                records.push(key, record);
            }
            if records.size() < CHUNK_BYTES {
                return ControlFlow::Continue(());
            }
            end = key.saturating_add(1);
            ControlFlow::Break(())
        });
        read.map_err(|why| self.error("read", &*why))?;
        Ok(Chunk { records, end })
    }

    fn write(&self, mut write: Write) -> Outcome {
        write.removals.sort_unstable();
        for keys in write.removals.chunks(REMOVALS_PER_TRANSACTION) {
            self.library.remove(keys)?;
        }
        let mut records = write.batch.iter_from(0).peekable();
        match records.peek() {
            Some(_) => self.library.append(&mut records),
            None => Ok(()),
        }
    }

    fn run_reader(&self) {
        while let Some(read) = self.reads.pop() {
            let is_for_scan = matches!(read, Read::Chunk(..));
            let done = match read {
                Read::Value(handle, place) => Done::Value(handle, self.read_value(place)),
                Read::Chunk(scan, keys) => Done::Chunk(scan, self.read_chunk(keys)),
            };
            // One wake is enough for many values: each iteration of the event loop takes all results.
            if self.done.push([done]) || is_for_scan {
                self.wake.wake();
            }
        }
    }

    fn run_writer(&self) {
        while let Some(write) = self.writes.pop() {
            let before = bytes_written_by_thread();
            let least = write.batch.size() as u64;
            let result = self.write(write).map_err(|why| self.error("write", &*why));
            let measured = bytes_written_by_thread().zip(before);
            self.done.push([Done::Write {
                result,
                written_bytes: measured.map_or(least, |(after, before)| after - before),
                disk_bytes: fs::metadata(&self.file).map_or(0, |file| file.blocks() * 512),
            }]);
            self.wake.wake();
        }
    }
}

/// The bytes that this thread has passed to the kernel for writing; `None` without /proc. A library writes whole pages
/// and does not say how many.
fn bytes_written_by_thread() -> Option<u64> {
    let text = fs::read_to_string("/proc/thread-self/io").ok()?;
    let count = text.lines().find_map(|line| line.strip_prefix("wchar: "))?;
    count.parse().ok()
}

/// A library and its threads. Dropping it waits for the jobs that have begun, and closes the library.
pub(crate) struct Threads {
    shared: Arc<Shared>,
    handles: Vec<JoinHandle<()>>,
    /// The process that has the threads.
    pid: u32,
}

impl Threads {
    /// Starts the threads. Their memory is charged to the account of the calling thread.
    pub(crate) fn start(
        library: Box<dyn Library>,
        file: PathBuf,
        wake: Arc<dyn Wake>,
    ) -> io::Result<Self> {
        let mut threads = Self {
            shared: Arc::new(Shared {
                library,
                file,
                wake,
                reads: Queue::new(),
                writes: Queue::new(),
                done: Queue::new(),
            }),
            handles: Vec::new(),
            pid: std::process::id(),
        };

        threads.spawn("tiered-write", Shared::run_writer)?;
        for _ in 0..READERS {
            threads.spawn("tiered-read", Shared::run_reader)?;
        }
        Ok(threads)
    }

    fn spawn(&mut self, name: &str, run: fn(&Shared)) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        self.handles
            .push(spawn_background(name, Box::new(move || run(&shared)))?);
        Ok(())
    }

    pub(crate) fn read(&self, reads: impl IntoIterator<Item = Read>) {
        self.shared.reads.push(reads);
    }

    pub(crate) fn write(&self, write: Write) {
        self.shared.writes.push([write]);
    }

    /// Reads a record on the calling thread.
    pub(crate) fn read_now(&self, place: Place) -> ColdResult<Vec<u8>> {
        // In a forked child, such as that of the script debugger, a lock of the library could be held for ever.
        if std::process::id() != self.pid {
            let cause = io::Error::new(
                io::ErrorKind::Unsupported,
                "a forked process cannot use this store",
            );
            return Err(self.shared.error("read", &cause));
        }
        self.shared.read_value(place)
    }

    /// Waits until a job has ended. One must be running.
    pub(crate) fn wait(&self) {
        drop(self.shared.done.wait());
    }

    /// Takes the results of the jobs that have ended.
    pub(crate) fn take_done(&self) -> VecDeque<Done> {
        let mut done = self.shared.done.lock();
        done.as_mut().map(std::mem::take).unwrap_or_default()
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.shared.reads.close();
        self.shared.writes.close();
        for handle in self.handles.drain(..) {
            // A thread that has panicked has printed its message already.
            drop(handle.join());
        }
    }
}

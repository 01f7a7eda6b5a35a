//! Makes the deferred bytes of one file durable, without waiting.
//!
//! Shape: one step runs at a time. It is a write through the ring, or, when the zeroed space has run out, a job on a thread
//! that adds more. [`Writer::advance`] collects a finished step and starts the next.

use super::space::{Space, in_memory, make_durable};
use super::{SharedTail, os_error};
use crate::disk::disk_call;
use crate::lock;
use crate::sys::aligned::AlignedBytes;
use crate::sys::file::reserve;
use crate::sys::file_ring::{FileRing, Transfer, Transferable};
use dovetail_aof::footer::{BLOCK_BYTES, Footer};
use dovetail_seam::disk::{Disk, FileId, FinishedSync};
use dovetail_seam::poller::{SystemError, Wake};
use std::collections::VecDeque;
use std::fs::File;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, TryRecvError};

/// One write of data, and one of the footer.
pub(super) const RING_ENTRIES: u32 = 2;
/// The most bytes of one write. The event loop copies them, and the kernel pins their pages.
const WRITE_BYTES_MAX: usize = 1 << 20;
/// At least one of this many writes updates the footer. Only among the later ones can damage look like a torn write.
const WRITES_PER_FOOTER: u32 = 32;

/// Whole sectors on their way to the device.
#[derive(Debug)]
pub(super) struct Write {
    file: Arc<File>,
    at: u64,
    buffer: AlignedBytes,
    len: usize,
}

impl Transferable for Write {
    fn transfer(&mut self) -> Option<(BorrowedFd<'_>, u64, Transfer<'_>)> {
        let bytes = Transfer::Overwrite(&self.buffer[..self.len]);
        Some((self.file.as_fd(), self.at, bytes))
    }
}

#[derive(Debug)]
enum Step {
    Idle,
    Growing(Receiver<Result<Space, SystemError>>),
    Writing {
        /// The deferred bytes that become durable.
        len: usize,
        unfinished: usize,
        /// The size of the buffers of the unfinished writes.
        memory: usize,
        result: Result<(), SystemError>,
    },
}

#[derive(Debug)]
pub(super) struct Writer {
    id: FileId,
    file: Arc<File>,
    tail: SharedTail,
    ring: FileRing<Write>,
    /// Its thread zeroes the space.
    jobs: Box<dyn Disk + Send>,
    wake: Arc<dyn Wake>,
    ahead: u64,
    footer_key: u64,
    writes_since_footer: u32,
    /// The length of the file at the last successful sync, or before the first write.
    synced_len: u64,
    /// The footer can move up to this offset without taking more space from the file system.
    reserved: u64,
    /// `None` while the file is still an ordinary one.
    space: Option<Space>,
    step: Step,
    /// The lengths that the running sync and the next one must reach.
    syncs: VecDeque<u64>,
    spare_buffers: Vec<AlignedBytes>,
}

impl Writer {
    pub(super) fn new(
        id: FileId,
        file: Arc<File>,
        tail: SharedTail,
        jobs: Box<dyn Disk + Send>,
        wake: Arc<dyn Wake>,
        ahead: u64,
        footer_key: u64,
    ) -> Result<Self, SystemError> {
        let no_eventfd = SystemError::unsupported("io_uring cannot wake this event loop");
        let ring = FileRing::open(RING_ENTRIES)?;
        ring.signal_on(wake.eventfd().ok_or(no_eventfd)?)?;

        let synced_len = lock(&tail).start;
        Ok(Self {
            id,
            file,
            tail,
            ring,
            jobs,
            wake,
            ahead,
            footer_key,
            writes_since_footer: 0,
            synced_len,
            reserved: 0,
            space: None,
            step: Step::Idle,
            syncs: VecDeque::new(),
            spare_buffers: Vec::new(),
        })
    }

    /// The bytes of the tail, of the buffers, and of the zeros on their way to the device.
    pub(super) fn memory(&self) -> usize {
        let in_step = match self.step {
            Step::Idle => 0,
            Step::Growing(_) => in_memory(self.ahead),
            Step::Writing { memory, .. } => memory,
        };
        let spare = self.spare_buffers.iter().map(|buffer| buffer.len());
        lock(&self.tail).bytes.capacity() + in_step + spare.sum::<usize>()
    }

    /// Reserves the blocks for `len` more bytes. A full disk then fails a write, which its caller can repeat, and not a sync.
    pub(super) fn reserve(&mut self, len: usize) -> Result<(), SystemError> {
        let tail = lock(&self.tail);
        let (start, end) = (tail.start, tail.start + (tail.bytes.len() + len) as u64);
        drop(tail);
        if end < self.reserved {
            return Ok(());
        }

        let from = self.reserved.max(start.next_multiple_of(BLOCK_BYTES));
        let needed = (end + 1)
            .next_multiple_of(BLOCK_BYTES)
            .max(from + BLOCK_BYTES);
        let wanted = from + (needed - from).next_multiple_of(self.ahead);
        let up_to = |footer_at: u64| {
            let blocks = from..footer_at + BLOCK_BYTES;
            disk_call(|| reserve(&self.file, blocks)).map(|()| footer_at)
        };
        self.reserved = up_to(wanted).or_else(|_| up_to(needed))?;
        Ok(())
    }

    /// Asks for all bytes so far to become durable.
    pub(super) fn request_sync(&mut self) {
        let tail = lock(&self.tail);
        self.syncs.truncate(1);
        self.syncs.push_back(tail.start + tail.bytes.len() as u64);
    }

    /// Goes on as far as that needs no waiting, and adds the syncs that have ended to `finished`.
    pub(super) fn advance(&mut self, finished: &mut VecDeque<FinishedSync>) {
        self.collect(finished);
        if matches!(self.step, Step::Idle) && !self.syncs.is_empty() {
            self.step = self.start_step();
        }
        if !self.ring.submit() {
            // The kernel lacks memory. Try again in the next iteration.
            self.wake.wake();
        }
    }

    /// Waits for the running step. Returns whether a sync remains to be done.
    pub(super) fn stop(
        &mut self,
        finished: &mut VecDeque<FinishedSync>,
    ) -> Result<bool, SystemError> {
        loop {
            self.collect(finished);
            match self.step {
                Step::Idle => return Ok(!self.syncs.is_empty()),
                Step::Growing(_) => self.jobs.finish_jobs(),
                Step::Writing { .. } if self.ring.wait() => {}
                Step::Writing { .. } => return Err(SystemError::new("io_uring_enter", libc::EIO)),
            }
        }
    }

    /// Fails the requested syncs after the file could not be trimmed. Its footer may be gone, so a later step begins anew.
    pub(super) fn forget_space(
        &mut self,
        cause: SystemError,
        finished: &mut VecDeque<FinishedSync>,
    ) {
        self.space = None;
        self.report(Err(cause), finished);
    }

    /// Takes the result of the step if it has ended, and reports the syncs that this decides.
    fn collect(&mut self, finished: &mut VecDeque<FinishedSync>) {
        if let Some(result) = self.poll_step() {
            self.step = Step::Idle;
            self.report(result, finished);
        }
    }

    fn report(&mut self, result: Result<(), SystemError>, finished: &mut VecDeque<FinishedSync>) {
        let durable = lock(&self.tail).start;
        let is_decided = |len: &mut u64| *len <= durable || result.is_err();
        while let Some(len) = self.syncs.pop_front_if(is_decided) {
            if result.is_ok() {
                self.synced_len = len;
            }
            let file = self.id;
            finished.push_back(FinishedSync { file, len, result });
        }
    }

    /// `None` while the step runs.
    fn poll_step(&mut self) -> Option<Result<(), SystemError>> {
        match &mut self.step {
            Step::Idle => Some(Ok(())),
            Step::Growing(job) => match job.try_recv() {
                Ok(space) => Some(space.map(|space| self.space = Some(space))),
                Err(TryRecvError::Empty) => None,
                Err(TryRecvError::Disconnected) => Some(Err(SystemError::described(
                    "the thread that zeroes space has panicked",
                ))),
            },
            Step::Writing {
                len,
                unfinished,
                memory,
                result,
            } => {
                while *unfinished > 0 {
                    let (write, written) = self.ring.pop()?;
                    *memory -= write.buffer.len();
                    self.spare_buffers.push(write.buffer);
                    *result = result.and(written);
                    *unfinished -= 1;
                }
                let (len, result) = (*len, *result);
                Some(result.map(|()| self.on_durable(len)))
            }
        }
    }

    /// Moves `len` bytes from the tail to the part of the file that is on the device.
    fn on_durable(&mut self, len: usize) {
        let mut tail = lock(&self.tail);
        if let Some(space) = &mut self.space {
            let kept = (space.partial_sector.len() + len) % space.sector;
            if kept <= len {
                space.partial_sector.clear();
            }
            let new = tail.bytes.range(len.saturating_sub(kept)..len);
            space.partial_sector.extend(new);
        }

        tail.start += len as u64;
        tail.bytes.drain(..len);
        if tail.bytes.is_empty() {
            tail.bytes.shrink_to(WRITE_BYTES_MAX);
        }
    }

    fn start_step(&mut self) -> Step {
        let mut tail = lock(&self.tail);
        let start = tail.start;
        let Some(space) = self.space.as_ref().filter(|space| space.room(start) > 0) else {
            drop(tail);
            return self.start_growth(start);
        };

        let len = tail.bytes.len().min(space.room(start)).min(WRITE_BYTES_MAX);
        let data = &tail.bytes.make_contiguous()[..len];
        let (mut unfinished, mut memory) = (0, 0);
        let mut write = |at: u64, first: &[u8], second: &[u8]| {
            let (buffer, len) = fill(self.spare_buffers.pop(), first, second, space.sector);
            memory += buffer.len();
            let file = Arc::clone(&self.file);
            let pushed = self.ring.push(Write {
                file,
                at,
                buffer,
                len,
            });
            assert!(pushed.is_ok(), "the ring is empty between two steps");
            unfinished += 1;
        };

        let partial = &space.partial_sector;
        write(start - partial.len() as u64, partial, data);
        self.writes_since_footer += 1;
        if data.contains(&0) || self.writes_since_footer == WRITES_PER_FOOTER {
            let footer = Footer::of_write(start, data, self.synced_len);
            write(space.footer_at, &footer.to_bytes(self.footer_key), &[]);
            self.writes_since_footer = 0;
        }
        Step::Writing {
            len,
            unfinished,
            memory,
            result: Ok(()),
        }
    }

    /// Starts the job that zeroes more space behind `len` bytes of data.
    fn start_growth(&mut self, len: u64) -> Step {
        let old_footer = self.space.as_ref().map(|space| space.footer_at);
        let zeros_at = old_footer.unwrap_or(len.next_multiple_of(BLOCK_BYTES));
        let zeros = zeros_at..self.reserved.min(zeros_at + self.ahead);
        let footer = Footer::of_write(len, &[], self.synced_len).to_bytes(self.footer_key);

        let file = Arc::clone(&self.file);
        let (sender, receiver) = mpsc::channel();
        self.jobs.start_job(Box::new(move || {
            let prepared = match old_footer {
                Some(_) => Ok(()),
                None => make_durable(&file, len),
            };
            let grown = prepared.and_then(|()| Space::grow(&file, len, zeros, &footer));
            // Sending fails only if the writer was dropped, and then it needs no result.
            drop(sender.send(grown.map_err(|error| os_error("pwrite", &error))));
        }));
        Step::Growing(receiver)
    }
}

/// Puts `first` and `second` into a buffer, and fills their last sector with zeros. Also returns the length of those sectors.
fn fill(
    spare: Option<AlignedBytes>,
    first: &[u8],
    second: &[u8],
    sector: usize,
) -> (AlignedBytes, usize) {
    let end = first.len() + second.len();
    let len = end.next_multiple_of(sector);
    let spare = spare.filter(|buffer| buffer.len() >= len);
    let mut buffer = spare.unwrap_or_else(|| AlignedBytes::zeroed(len));

    buffer[..first.len()].copy_from_slice(first);
    buffer[first.len()..end].copy_from_slice(second);
    buffer[end..len].fill(0);
    (buffer, len)
}

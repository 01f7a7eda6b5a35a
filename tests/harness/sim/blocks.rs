//! A simulated disk for the files of the store `log`: it is slow, stalls, fills up, fails and returns damaged bytes.
//!
//! Shape: the test holds a [`SimBlocks`], and the store gets a clone as its [`BlockIo`]. Each request gets a delay from
//! the seed and takes effect when it ends, so requests overtake each other.

use super::meter::unmeasured;
use dovetail_backends::cold::value_log::{
    BLOCK_BYTES, BlockIo, Buffer, Completion, FileId, IoResult, Operation, Request,
};
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_seam::cold::ColdResult;
use dovetail_seam::poller::{SystemError, Wake};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

/// The time that passes with each call of the store, if the test does not move the clock.
const CALL_US: u64 = 50;

/// The faults of a [`SimBlocks`]. Chances are in 256ths. The default is a disk that works.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlockFaults {
    /// The chance that a read fails.
    pub failed_reads: u64,
    /// The chance that a read succeeds with one wrong bit. The file stays intact.
    pub damaged_reads: u64,
    /// The chance that any other operation fails. A write has then written only a part of its bytes.
    pub failed_writes: u64,
    /// The bytes that all files together may have.
    pub capacity: Option<u64>,
}

/// Counts the operations of a [`SimBlocks`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlockStats {
    /// Reads, including those that have failed.
    pub reads: u64,
    /// The calls in which the event loop has waited for the disk.
    pub waits: u64,
}

#[derive(Debug, Default)]
struct File {
    bytes: Vec<u8>,
    /// The space that [`Operation::Allocate`] has taken.
    allocated: u64,
    /// The number of bytes at the beginning that outlive a power failure.
    synced: usize,
}

impl File {
    fn len(&self) -> u64 {
        self.allocated.max(self.bytes.len() as u64)
    }
}

struct State {
    rng: Rng,
    now: Micros,
    files: BTreeMap<FileId, File>,
    /// The requests that have not ended, by the time of their end and their number.
    running: BTreeMap<(Micros, u64), Request>,
    started: u64,
    ended: VecDeque<Completion>,
    delay_us_max: u64,
    stalled_until: Micros,
    faults: BlockFaults,
    /// Set while a killed process is dropped: its requests change no file.
    is_detached: bool,
    /// Set if the test does not move the clock.
    wake: Option<Arc<dyn Wake>>,
    stats: BlockStats,
    last_failure: Micros,
}

/// A simulated disk for the store `log`. Clones are handles to the same disk.
#[derive(Clone)]
pub struct SimBlocks(Rc<RefCell<State>>);

impl std::fmt::Debug for SimBlocks {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("SimBlocks").finish_non_exhaustive()
    }
}

impl SimBlocks {
    /// An empty disk without faults, whose requests take up to half a millisecond.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Rc::new(RefCell::new(State {
            rng: Rng::new(seed ^ 0xb10c),
            now: Micros(0),
            files: BTreeMap::new(),
            running: BTreeMap::new(),
            started: 0,
            ended: VecDeque::new(),
            delay_us_max: 500,
            stalled_until: Micros(0),
            faults: BlockFaults::default(),
            is_detached: false,
            wake: None,
            stats: BlockStats::default(),
            last_failure: Micros(0),
        })))
    }

    /// Like [`Self::new`], for a test that does not call [`Self::advance`]. Time passes with the calls of the store,
    /// and the disk uses `wake` for as long as it needs more of them.
    #[must_use]
    pub fn with_own_clock(seed: u64, wake: Arc<dyn Wake>) -> Self {
        let disk = Self::new(seed);
        disk.0.borrow_mut().wake = Some(wake);
        disk
    }

    /// Replaces all faults.
    pub fn set_faults(&self, faults: BlockFaults) {
        self.0.borrow_mut().faults = faults;
    }

    /// Changes one bit for good, in the first place of each file that has the bytes `text`.
    pub fn damage(&self, text: &[u8]) {
        for file in self.0.borrow_mut().files.values_mut() {
            if let Some(at) = file.bytes.windows(text.len()).position(|it| it == text) {
                file.bytes[at] ^= 1;
            }
        }
    }

    /// Sets the longest time that a later request takes.
    pub fn set_delay(&self, most: Micros) {
        self.0.borrow_mut().delay_us_max = most.0;
    }

    /// No request ends before `until`, unless the store waits for it. An earlier time ends a stall.
    pub fn stall(&self, until: Micros) {
        self.0.borrow_mut().stalled_until = until;
    }

    /// Moves the clock, and ends the requests that are due. Returns whether that wakes the event loop.
    #[must_use]
    pub fn advance(&self, now: Micros) -> bool {
        self.0.borrow_mut().advance(now)
    }

    /// When the next request ends; `None` if none is running.
    #[must_use]
    pub fn next_end(&self) -> Option<Micros> {
        self.0.borrow().next_end()
    }

    /// The total length of all files.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.0.borrow().used()
    }

    /// When the last request has ended with an error; 0 if none has.
    #[must_use]
    pub fn last_failure(&self) -> Micros {
        self.0.borrow().last_failure
    }

    /// The counters.
    #[must_use]
    pub fn stats(&self) -> BlockStats {
        self.0.borrow().stats
    }

    /// Drops `process`, which owns the store, as if it were killed: it changes no file any more.
    pub fn kill<P>(&self, process: P) {
        self.0.borrow_mut().is_detached = true;
        drop(process);
        self.0.borrow_mut().is_detached = false;
    }

    /// Cuts each file at a random place after its synced bytes.
    pub fn lose_power(&self) {
        let State { files, rng, .. } = &mut *self.0.borrow_mut();
        for file in files.values_mut() {
            let kept = below(rng, file.bytes.len() - file.synced + 1);
            file.bytes.truncate(file.synced + kept);
        }
    }
}

impl State {
    fn used(&self) -> u64 {
        self.files.values().map(File::len).sum()
    }

    fn next_end(&self) -> Option<Micros> {
        let ((end, _), _) = self.running.first_key_value()?;
        Some(self.stalled_until.max(*end))
    }

    fn advance(&mut self, now: Micros) -> bool {
        let before = self.ended.len();
        self.now = now;
        while self.next_end().is_some_and(|end| end <= now) {
            self.end_next();
        }
        self.ended.len() > before
    }

    /// Lets the time of one call pass, if the test does not move the clock.
    fn tick(&mut self) {
        if let Some(wake) = self.wake.clone().filter(|_| !self.running.is_empty()) {
            self.advance(self.now.plus(Micros(CALL_US)));
            wake.wake();
        }
    }

    fn end_next(&mut self) {
        let _unmeasured = unmeasured();
        let (_, mut request) = self.running.pop_first().expect("a request is in flight");
        let result = match &mut request.operation {
            _ if self.is_detached => Ok(()),
            Operation::Read(offset, buffer) => self.read(request.file, *offset, buffer),
            Operation::Write(offset, buffer) => self.write(request.file, *offset, buffer),
            other => self.manage(request.file, other),
        };
        if result.is_err() {
            self.last_failure = self.now;
        }
        self.ended.push_back(Completion { request, result });
    }

    fn happens(&mut self, chance: u64) -> bool {
        self.rng.below(256) < chance
    }

    fn read(&mut self, id: FileId, offset: u64, into: &mut [u8]) -> IoResult {
        self.stats.reads += 1;
        if self.happens(self.faults.failed_reads) {
            return fault("read", libc::EIO);
        }
        let file = self.files.get(&id).expect("the store reads its own files");
        let rest = file.bytes.get(index(offset)..).unwrap_or_default();
        let Some(bytes) = rest.get(..into.len()) else {
            return fault("read", libc::EIO);
        };
        into.copy_from_slice(bytes);
        if self.happens(self.faults.damaged_reads) {
            let at = below(&mut self.rng, into.len());
            into[at] ^= 1 << self.rng.below(8);
        }
        Ok(())
    }

    fn write(&mut self, id: FileId, offset: u64, bytes: &[u8]) -> IoResult {
        let start = index(offset);
        assert!(
            start.is_multiple_of(BLOCK_BYTES) && bytes.len().is_multiple_of(BLOCK_BYTES),
            "a write consists of whole blocks"
        );
        let mut len = bytes.len();
        let mut result = Ok(());
        if self.happens(self.faults.failed_writes) {
            len = below(&mut self.rng, len);
            result = fault("write", libc::EIO);
        }
        let free = self.free();
        let file = self.files.get_mut(&id).expect("the file was created");
        let room = index(file.len().saturating_add(free).saturating_sub(offset));
        if len > room {
            len = room;
            result = fault("write", libc::ENOSPC);
        }
        if len > 0 {
            let gap = (start + len).saturating_sub(file.bytes.len());
            file.bytes.append(&mut vec![0; gap]);
            file.bytes[start..][..len].copy_from_slice(&bytes[..len]);
            file.synced = file.synced.min(start);
        }
        result
    }

    fn free(&self) -> u64 {
        let capacity = self.faults.capacity.unwrap_or(u64::MAX);
        capacity.saturating_sub(self.used())
    }

    /// Runs an operation that transfers no bytes.
    fn manage(&mut self, id: FileId, operation: &Operation) -> IoResult {
        if matches!(operation, Operation::Allocate(_)) {
            self.files.remove(&id);
        }
        if self.happens(self.faults.failed_writes) {
            return fault("change", libc::EIO);
        }
        match *operation {
            Operation::Create => drop(self.files.insert(id, File::default())),
            Operation::Allocate(bytes) if bytes > self.free() => {
                return fault("allocate", libc::ENOSPC);
            }
            Operation::Allocate(bytes) => self.files.entry(id).or_default().allocated = bytes,
            Operation::Remove => drop(self.files.remove(&id)),
            Operation::Sync => {
                let file = self.files.get_mut(&id).expect("the file was created");
                file.synced = file.bytes.len();
            }
            Operation::SyncFolder | Operation::Read(..) | Operation::Write(..) => {}
        }
        Ok(())
    }
}

impl BlockIo for SimBlocks {
    fn open(&mut self) -> ColdResult<Vec<(FileId, u64)>> {
        let state = self.0.borrow();
        let files = state.files.iter();
        Ok(files.map(|(id, file)| (*id, file.len())).collect())
    }

    fn start(&mut self, request: Request) {
        let _unmeasured = unmeasured();
        let state = &mut *self.0.borrow_mut();
        let delay = Micros(1 + state.rng.below(state.delay_us_max + 1));
        state.started += 1;
        state
            .running
            .insert((state.now.plus(delay), state.started), request);
    }

    fn submit(&mut self) {
        self.0.borrow_mut().tick();
    }

    fn poll(&mut self) -> Option<Completion> {
        self.0.borrow_mut().ended.pop_front()
    }

    fn wait(&mut self) -> Completion {
        let state = &mut *self.0.borrow_mut();
        state.stats.waits += 1;
        if state.ended.is_empty() {
            state.end_next();
        }
        state.ended.pop_front().expect("a request has just ended")
    }

    fn read_now(&mut self, file: FileId, offset: u64, into: &mut Buffer) -> IoResult {
        let state = &mut *self.0.borrow_mut();
        state.stats.waits += 1;
        state.read(file, offset, into)
    }
}

fn fault(op: &'static str, errno: i32) -> IoResult {
    Err(SystemError { op, errno })
}

fn index(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX)
}

fn below(rng: &mut Rng, bound: usize) -> usize {
    index(rng.below(bound as u64))
}

//! A simulated disk for the files of the store `log`: it is slow, stalls, fills up, fails and returns damaged bytes.
//!
//! Shape: the test holds a [`SimBlocks`], and the store gets a clone as its [`BlockIo`]. Each request gets a delay from
//! the seed and takes effect when it ends, so requests overtake each other. A crash is [`SimBlocks::kill`], and a power
//! failure is that and [`SimBlocks::lose_power`].

use super::unmeasured;
use dovetail_backends::cold::value_log::{
    BLOCK_BYTES, BlockIo, Buffer, Completion, FileId, IoResult, Operation, Request,
};
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_seam::cold::ColdResult;
use dovetail_seam::poller::{SystemError, Wake};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

/// The time that passes with each call of the store, if the test does not move the clock.
const CALL_US: u64 = 50;
/// The unit in which a write is torn.
const SECTOR_BYTES: usize = 512;

/// The faults of a [`SimBlocks`]. Chances are in 256ths. The default is a disk that works.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlockFaults {
    /// The chance that a read fails.
    pub failed_reads: u64,
    /// The chance that a read succeeds with one wrong bit. The file stays intact.
    pub damaged_reads: u64,
    /// The chance that any other operation fails. A write has then written only a part of its bytes.
    pub failed_writes: u64,
    /// A further chance that a sync fails. A power failure may then lose its changes, whatever later syncs say.
    pub failed_syncs: u64,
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
    /// The requests of any kind that have ended.
    pub requests: u64,
}

#[derive(Clone, Debug, Default)]
struct File {
    bytes: Vec<u8>,
    /// The space that [`Operation::Allocate`] has taken.
    allocated: u64,
    /// The length that outlives a power failure.
    synced: usize,
    /// The writes that a power failure may lose.
    writes: Vec<(Range<usize>, Unsynced)>,
}

/// A change that no sync has made durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unsynced {
    /// It was made when this many requests had started. Only a later sync covers it.
    After(u64),
    /// Its sync has failed. As in Linux, later syncs succeed and do not cover it.
    Dropped,
}

impl Unsynced {
    /// Notes that the sync with this number has ended. Returns whether the change is still not durable.
    fn outlasts(&mut self, sync: u64, result: IoResult) -> bool {
        if result.is_err() {
            *self = Self::Dropped;
        }
        !matches!(*self, Self::After(started) if started < sync)
    }
}

impl File {
    fn len(&self) -> u64 {
        self.allocated.max(self.bytes.len() as u64)
    }

    fn sync(&mut self, number: u64, result: IoResult) {
        self.writes.retain_mut(|(range, write)| {
            let stays = write.outlasts(number, result);
            if !stays {
                self.synced = self.synced.max(range.end);
            }
            stays
        });
    }

    /// Keeps, loses or tears each write that is not synced, and may cut the file after its synced bytes.
    fn lose_power(&mut self, rng: &mut Rng) {
        for (range, _) in std::mem::take(&mut self.writes) {
            let lost_quarters = [0, 1, 4][below(rng, 3)];
            for sector in self.bytes[range].chunks_mut(SECTOR_BYTES) {
                match (rng.below(4) < lost_quarters, rng.below(4)) {
                    (false, _) => {}
                    (true, 0) => rng.fill(sector),
                    (true, _) => sector.fill(0),
                }
            }
        }
        if rng.below(2) == 0 {
            let kept = below(rng, self.bytes.len() - self.synced + 1);
            self.bytes.truncate(self.synced + kept);
        }
        self.synced = self.bytes.len();
    }
}

struct State {
    rng: Rng,
    now: Micros,
    files: BTreeMap<FileId, File>,
    /// For each name whose last change is not durable, the file that it had before.
    old_files: BTreeMap<FileId, (Option<File>, Unsynced)>,
    /// The number of requests after which all fail.
    last_request: Option<u64>,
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
            old_files: BTreeMap::new(),
            last_request: None,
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

    /// Another disk without faults, which has the same files.
    #[must_use]
    pub fn copy(&self) -> Self {
        let copy = Self::new(1);
        copy.0.borrow_mut().files = self.0.borrow().files.clone();
        copy
    }

    /// Replaces all faults.
    pub fn set_faults(&self, faults: BlockFaults) {
        self.0.borrow_mut().faults = faults;
    }

    /// Whether any file has the bytes `text`.
    #[must_use]
    pub fn contains(&self, text: &[u8]) -> bool {
        let has_text = |file: &File| file.bytes.windows(text.len()).any(|it| it == text);
        self.0.borrow().files.values().any(has_text)
    }

    /// Changes one bit for good, in the first place of each file that has the bytes `text`.
    pub fn damage(&self, text: &[u8]) {
        for file in self.0.borrow_mut().files.values_mut() {
            if let Some(at) = file.bytes.windows(text.len()).position(|it| it == text) {
                file.bytes[at] ^= 1;
            }
        }
    }

    /// Whether the sync of the directory has failed since this file was created or removed, so that no later one covers it.
    #[must_use]
    pub fn has_failed_to_sync(&self, id: FileId) -> bool {
        matches!(
            self.0.borrow().old_files.get(&id),
            Some((_, Unsynced::Dropped))
        )
    }

    /// The number of files.
    #[must_use]
    pub fn files(&self) -> usize {
        self.0.borrow().files.len()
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

    /// Lets `count` more requests end as usual. The next one is torn, and all later ones fail without effect, until
    /// [`Self::kill`]. So a test can stop the machine at any request.
    pub fn fail_after(&self, count: u64) {
        let state = &mut *self.0.borrow_mut();
        state.last_request = Some(state.stats.requests + count);
    }

    /// Whether a request has failed because of [`Self::fail_after`].
    #[must_use]
    pub fn has_stopped(&self) -> bool {
        self.0.borrow().requests_since_stop() > 0
    }

    /// Drops `process`, which owns the store, as if it were killed. Each request in flight takes effect or not, and later ones
    /// change no file. What is not synced stays so.
    pub fn kill<P>(&self, process: P) {
        let mut state = self.0.borrow_mut();
        while !state.running.is_empty() {
            state.is_detached = state.happens(128);
            state.end_next();
        }
        state.is_detached = true;
        drop(state);
        drop(process);
        let state = &mut *self.0.borrow_mut();
        state.is_detached = false;
        state.last_request = None;
    }

    /// A power failure, after [`Self::kill`]. Each write that is not synced may be lost or torn, and each creation or removal
    /// that is not synced may be undone.
    pub fn lose_power(&self) {
        let _unmeasured = unmeasured();
        let state = &mut *self.0.borrow_mut();
        for (id, (old, _)) in std::mem::take(&mut state.old_files) {
            match (state.rng.below(3), old) {
                (0, _) => {}
                (1, Some(old)) => drop(state.files.insert(id, old)),
                _ => drop(state.files.remove(&id)),
            }
        }
        for file in state.files.values_mut() {
            file.lose_power(&mut state.rng);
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
        let ((_, number), mut request) = self.running.pop_first().expect("a request is in flight");
        self.stats.requests += 1;
        let since_stop = self.requests_since_stop();
        let result = match &mut request.operation {
            _ if self.is_detached => Ok(()),
            Operation::Write(offset, buffer) if since_stop == 1 => {
                let torn = below(&mut self.rng, buffer.len() / BLOCK_BYTES + 1) * BLOCK_BYTES;
                let written = self.write(request.file, *offset, &buffer[..torn]);
                written.and(fault("write", libc::EIO))
            }
            _ if since_stop > 0 => fault("request", libc::EIO),
            Operation::Read(offset, buffer) => self.read(request.file, *offset, buffer),
            Operation::Write(offset, buffer) => self.write(request.file, *offset, buffer),
            other => self.manage(number, request.file, other),
        };
        if result.is_err() {
            self.last_failure = self.now;
        }
        self.ended.push_back(Completion { request, result });
    }

    fn requests_since_stop(&self) -> u64 {
        let last = self.last_request.unwrap_or(u64::MAX);
        self.stats.requests.saturating_sub(last)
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
            len = below(&mut self.rng, len.max(1));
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
            let range = start..start + len;
            file.writes
                .retain(|(old, _)| old.start < start || old.end > range.end);
            file.writes.push((range, Unsynced::After(self.started)));
        }
        result
    }

    fn free(&self) -> u64 {
        let capacity = self.faults.capacity.unwrap_or(u64::MAX);
        capacity.saturating_sub(self.used())
    }

    /// Creates, empties or removes a file.
    fn replace(&mut self, id: FileId, file: Option<File>) {
        let old = match file {
            Some(file) => self.files.insert(id, file),
            None => self.files.remove(&id),
        };
        let change = Unsynced::After(self.started);
        self.old_files.entry(id).or_insert((old, change)).1 = change;
    }

    fn is_durably_empty(&self, id: FileId) -> bool {
        let is_empty = self.files.get(&id).is_some_and(|file| file.len() == 0);
        is_empty && !self.old_files.contains_key(&id)
    }

    /// Runs the operation with this number, which transfers no bytes.
    fn manage(&mut self, number: u64, id: FileId, operation: &Operation) -> IoResult {
        let is_sync = matches!(operation, Operation::Sync | Operation::SyncFolder);
        let mut result = Ok(());
        if self.happens(self.faults.failed_writes)
            || (is_sync && self.happens(self.faults.failed_syncs))
        {
            result = fault("change", libc::EIO);
        }
        match *operation {
            Operation::Sync => {
                let file = self.files.get_mut(&id).expect("the file was created");
                file.sync(number, result);
            }
            Operation::SyncFolder => {
                let old_files = &mut self.old_files;
                old_files.retain(|_, (_, change)| change.outlasts(number, result));
            }
            Operation::Allocate(allocated) => {
                self.replace(id, None);
                result?;
                if allocated > self.free() {
                    return fault("allocate", libc::ENOSPC);
                }
                self.files.entry(id).or_default().allocated = allocated;
            }
            _ if result.is_err() => {}
            // Emptying a durable file that is empty changes nothing.
            Operation::Create if self.is_durably_empty(id) => {}
            Operation::Create => self.replace(id, Some(File::default())),
            Operation::Remove => self.replace(id, None),
            Operation::Read(..) | Operation::Write(..) => {}
        }
        result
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

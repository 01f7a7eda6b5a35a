//! A store under test, with a model of its values and an event loop that runs only when the store asks for it.

use crate::wait::{TIMEOUT, Wait};
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_seam::cold::{
    ColdResult, ColdSettings, ColdStore, ColdStoreEntry, Handle, Refusal, Scanned, Scanner,
    StartFrom,
};
use dovetail_seam::parameters::ParameterValues;
use dovetail_seam::poller::Wake;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Condvar, LazyLock, Mutex};
use std::time::Duration;
use tempfile::TempDir;

pub(super) const KB: usize = 1 << 10;
pub(super) const MB: usize = 1 << 20;

/// The real time after which the clock of the fixture jumps to the time at which the store is due.
const MAX_SLEEP: Duration = Duration::from_millis(2);
/// A store may keep this many bytes unwritten until more values come.
const UNWRITTEN_MAX: u64 = MB as u64;

/// Random bytes. Each value is a slice of them, so the model needs no copies.
static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut bytes = vec![0; 10 * MB];
    Rng::new(1).fill(&mut bytes);
    bytes
});

/// Bytes that compress very well. No two pieces of 256 bytes are equal.
static REPETITIVE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let pieces = NOISE[..MB / 8].chunks(8).map(|word| word.repeat(32));
    pieces.collect::<Vec<_>>().concat()
});

/// The values that a store must have.
pub(super) type Model = BTreeMap<Handle, &'static [u8]>;

/// A number that no other store of this process gets.
pub(super) fn nonce() -> u64 {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    COUNT.fetch_add(1, Ordering::Relaxed).into()
}

/// Remembers a wake until the fixture has seen it.
#[derive(Debug, Default)]
struct WakeFlag {
    is_set: Mutex<bool>,
    changed: Condvar,
}

impl Wake for WakeFlag {
    fn wake(&self) {
        *self.is_set.lock().unwrap() = true;
        self.changed.notify_one();
    }
}

impl WakeFlag {
    /// Returns false if no wake comes in this time.
    fn wait(&self, time: Duration) -> bool {
        let is_set = self.is_set.lock().unwrap();
        let waited = self.changed.wait_timeout_while(is_set, time, |it| !*it);
        std::mem::take(&mut *waited.unwrap().0)
    }
}

/// A path for the folder of a store. Neither it nor its parent exists at first, and both are removed at the end.
#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    _root: TempDir,
}

impl Folder {
    pub(super) fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("parent/tiered");
        Self { path, _root: root }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Opens a store in this folder, and does not start it.
    pub(super) fn open(&self, backend: ColdStoreEntry) -> ColdResult<Box<dyn ColdStore>> {
        self.open_with(backend, Arc::default())
    }

    fn open_with(
        &self,
        backend: ColdStoreEntry,
        wake: Arc<WakeFlag>,
    ) -> ColdResult<Box<dyn ColdStore>> {
        let folder = self.path.clone();
        (backend.open)(ColdSettings {
            folder,
            wake,
            descriptors: 500,
            parameters: ParameterValues::defaults(backend.parameters),
        })
    }

    pub(super) fn files(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(&self.path).into_iter().flatten();
        entries.map(|entry| entry.unwrap().path()).collect()
    }

    /// The space that the files take on the disk. A file may be removed while they are counted.
    pub(super) fn bytes(&self) -> u64 {
        let files = self.files();
        let found = files.iter().filter_map(|file| fs::metadata(file).ok());
        found.map(|file| file.blocks() * 512).sum()
    }

    /// Copies the files as they are now, which is what a killed process leaves behind.
    pub(super) fn copy(&self) -> Self {
        let copy = Self::new();
        fs::create_dir_all(&copy.path).unwrap();
        for file in self.files() {
            let copied = fs::copy(&file, copy.path.join(file.file_name().unwrap()));
            assert!(copied.is_ok() || !file.exists(), "{copied:?}");
        }
        copy
    }
}

/// A scan in progress.
#[derive(Debug)]
pub(super) struct Scan {
    /// The values that the store had at the beginning, and has not shown yet.
    missing: BTreeSet<Handle>,
    shown: BTreeSet<Handle>,
}

/// A started store. Each method checks the answers of the store against the model.
#[derive(Debug)]
pub(super) struct Fixture {
    pub(super) store: Box<dyn ColdStore>,
    pub(super) folder: Folder,
    pub(super) model: Model,
    /// The reads that were started and have not ended.
    pub(super) reading: BTreeSet<Handle>,
    pub(super) rng: Rng,
    pub(super) now: Micros,
    wake_flag: Arc<WakeFlag>,
}

impl Fixture {
    pub(super) fn new(backend: ColdStoreEntry) -> Self {
        Self::start(backend, Folder::new(), StartFrom::Empty)
    }

    /// Starts a store in `folder`.
    pub(super) fn start(backend: ColdStoreEntry, folder: Folder, from: StartFrom<'_>) -> Self {
        let wake_flag = Arc::<WakeFlag>::default();
        let mut store = folder.open_with(backend, Arc::clone(&wake_flag)).unwrap();
        store.start(nonce(), from).unwrap();
        Self {
            store,
            folder,
            model: Model::new(),
            reading: BTreeSet::new(),
            rng: Rng::new(2),
            now: Micros::from_secs(1),
            wake_flag,
        }
    }

    /// Drops the store.
    pub(super) fn stop(self) -> (Folder, Model) {
        drop(self.store);
        (self.folder, self.model)
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.below(bound as u64)).unwrap()
    }

    /// Random bytes, 9 MB at most.
    pub(super) fn noise(&mut self, len: usize) -> &'static [u8] {
        &NOISE[self.below(MB)..][..len]
    }

    /// Compressible bytes, 3 MB at most.
    pub(super) fn repetitive(&mut self, len: usize) -> &'static [u8] {
        &REPETITIVE[self.below(MB)..][..len]
    }

    /// The handle of a random value. The store must have one.
    pub(super) fn any(&mut self) -> Handle {
        let last = self.model.last_key_value().unwrap().0.0;
        let from = u32::try_from(self.rng.below(u64::from(last) + 1)).unwrap();
        *self.model.range(Handle(from)..).next().unwrap().0
    }

    pub(super) fn tick(&mut self) -> Micros {
        self.now = self.now.plus(Micros(100));
        self.store.tick(self.now)
    }

    /// Ends an iteration, and sleeps as the event loop does: until the store is due, or wakes it.
    pub(super) fn sleep(&mut self, what: &str) {
        let due = self.tick();
        self.sleep_until(due, what);
    }

    fn sleep_until(&mut self, due: Micros, what: &str) {
        if due == Micros::NEVER {
            assert!(
                self.wake_flag.wait(TIMEOUT),
                "gave up waiting until {what}: the store has no due time, and does not wake the event loop"
            );
        } else if due > self.now && !self.wake_flag.wait(MAX_SLEEP) {
            self.now = due;
        }
    }

    /// Runs the event loop until `is_done` returns true.
    pub(super) fn until(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> bool) {
        let mut wait = Wait::until(what);
        while !is_done(self) {
            wait.step();
            let due = self.tick();
            if is_done(self) {
                return;
            }
            self.sleep_until(due, what);
        }
    }

    /// Runs the event loop until nearly all values are on the disk.
    pub(super) fn until_written(&mut self) {
        self.until("the values are written", |fixture| {
            fixture.store.sizes().waiting_bytes <= UNWRITTEN_MAX
        });
    }

    /// Calls `put` once.
    pub(super) fn offer(&mut self, value: &'static [u8]) -> Result<Handle, Refusal> {
        let handle = self.store.put(&[value])?;
        let old = self.model.insert(handle, value);
        assert!(old.is_none(), "{handle:?} is in use");
        Ok(handle)
    }

    /// Calls `put`, and runs the event loop while the store is busy.
    pub(super) fn offer_until_ready(&mut self, value: &'static [u8]) -> Result<Handle, Refusal> {
        let mut result = Err(Refusal::Busy);
        self.until("the store is no longer busy", |fixture| {
            result = fixture.offer(value);
            result != Err(Refusal::Busy)
        });
        result
    }

    /// Puts a random value.
    pub(super) fn put(&mut self, len: usize) -> Handle {
        let value = self.noise(len);
        self.offer_until_ready(value).unwrap()
    }

    /// Puts `count` random values, and ends an iteration now and then.
    pub(super) fn fill(&mut self, count: usize, len: usize) -> Vec<Handle> {
        let put = |index| {
            if index % 16 == 15 {
                self.tick();
            }
            self.put(len)
        };
        (0..count).map(put).collect()
    }

    /// Leaves about 5 MB of values of mixed lengths, some of them compressible, with gaps between them. The last ones were
    /// put in this iteration.
    pub(super) fn fill_mixed(&mut self) {
        for len in [5 * KB; 100].into_iter().chain([200 * KB]) {
            let value = self.repetitive(len);
            self.offer_until_ready(value).unwrap();
        }
        for (count, len) in [
            (300, 20),
            (500, KB),
            (200, 9 * KB),
            (2, MB + 1),
            (9, 70 * KB),
        ] {
            self.fill(count, len);
        }
        self.until_written();
        self.replace(200, 3 * KB);
        for _ in 0..100 {
            let handle = self.any();
            self.remove(handle);
        }
        self.fill(10, 100);
    }

    /// Replaces `count` random values by new ones.
    pub(super) fn replace(&mut self, count: usize, len: usize) {
        for index in 0..count {
            let handle = self.any();
            self.remove(handle);
            self.put(len);
            if index % 16 == 15 {
                self.tick();
            }
        }
    }

    pub(super) fn remove(&mut self, handle: Handle) {
        self.model.remove(&handle).unwrap();
        self.store.remove(handle);
    }

    pub(super) fn start_read(&mut self, handle: Handle) {
        if self.reading.insert(handle) {
            self.store.start_read(handle);
        }
    }

    pub(super) fn take_reads(&mut self) {
        self.store.take_reads(&mut |handle, read| {
            assert!(self.reading.remove(&handle), "{handle:?} is not being read");
            assert!(read.unwrap() == self.model[&handle], "{handle:?} differs");
        });
    }

    /// Ends all reads. Like the engine, it asks for results only after a wake or at the due time.
    pub(super) fn finish_reads(&mut self) {
        let mut wait = Wait::until("the reads end");
        while !self.reading.is_empty() {
            wait.step();
            self.sleep("the reads end");
            self.take_reads();
        }
    }

    pub(super) fn read_now(&mut self, handle: Handle) {
        let mut value = b"old contents".to_vec();
        self.store.read_now(handle, &mut value).unwrap();
        assert!(value == self.model[&handle], "{handle:?} differs");
    }

    /// Reads all values, in both ways.
    pub(super) fn check(&mut self) {
        assert_eq!(self.store.sizes().values, self.model.len() as u64);
        let handles: Vec<Handle> = self.model.keys().copied().collect();
        handles.iter().for_each(|&handle| self.start_read(handle));
        self.finish_reads();
        handles.iter().for_each(|&handle| self.read_now(handle));
    }

    pub(super) fn begin_scan(&mut self) -> Scan {
        self.store.begin_scan();
        Scan {
            missing: self.model.keys().copied().collect(),
            shown: BTreeSet::new(),
        }
    }

    /// Does one step of a scan.
    pub(super) fn scan(&mut self, scan: &mut Scan, by: Scanner) -> Scanned {
        let mut bytes = 0;
        let mut longest = 0;
        let scanned = self.store.scan(by, &mut |handle, value| {
            assert!(scan.shown.insert(handle), "{handle:?} is shown twice");
            assert!(
                self.model.get(&handle) == Some(&value),
                "{handle:?} differs"
            );
            scan.missing.remove(&handle);
            bytes += value.len();
            longest = longest.max(value.len());
        });
        assert!(bytes - longest <= 128 * KB, "one step shows {bytes} bytes");
        let scanned = scanned.unwrap();
        if scanned == Scanned::End {
            assert!(scan.missing.is_empty(), "not shown: {:?}", scan.missing);
        }
        scanned
    }

    /// Runs a scan to its last value. Only a scan in slices gets turns.
    pub(super) fn finish_scan(&mut self, scan: &mut Scan, by: Scanner) {
        let mut wait = Wait::until("the scan ends");
        loop {
            wait.step();
            match self.scan(scan, by) {
                Scanned::More => {}
                Scanned::Waiting if by == Scanner::Slices => self.sleep("the scan goes on"),
                Scanned::Waiting => panic!("nothing wakes a scan by {by:?}"),
                Scanned::End => return,
            }
        }
    }

    /// Runs a whole scan.
    pub(super) fn scan_all(&mut self, by: Scanner) {
        let mut scan = self.begin_scan();
        self.finish_scan(&mut scan, by);
        self.store.end_scan();
    }
}

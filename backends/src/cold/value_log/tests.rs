//! Tests of what only the log promises. `tests/conformance/cold` checks the contract of the seam.

use super::*;
use crate::sys::eventfd::Waker;
use crate::sys::poll;
use crate::sys::ready::Interest;
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_seam::cold::{
    CheckpointEnd, Checkpoints, Handle, Refusal, Scanned, Scanner, StartFrom,
};
use dovetail_seam::error::ErrorKind;
use dovetail_seam::parameters::ParameterValues;
use dovetail_seam::poller::SystemError;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::sync::Arc;

const VALUE_BYTES: usize = 1024;
/// The offset of the first value's record in a file.
const FIRST_VALUE: usize = record::Identity::RECORD_BYTES;

/// Files in memory. Each request ends at once.
#[derive(Debug, Default)]
struct Disk {
    files: BTreeMap<FileId, Vec<u8>>,
    capacity: Option<usize>,
    reads: usize,
    ended: VecDeque<Completion>,
}

impl Disk {
    fn grow(&mut self, file: FileId, len: u64) -> Result<&mut Vec<u8>, SystemError> {
        let used: usize = self.files.values().map(Vec::len).sum();
        let bytes = self.files.entry(file).or_default();
        let len = bytes.len().max(usize::try_from(len).unwrap());
        if self
            .capacity
            .is_some_and(|capacity| used + len - bytes.len() > capacity)
        {
            let op = "write";
            let errno = libc::ENOSPC;
            return Err(SystemError { op, errno });
        }
        bytes.resize(len, 0);
        Ok(bytes)
    }

    fn read(&mut self, file: FileId, offset: u64, into: &mut [u8]) -> IoResult {
        self.reads += 1;
        let offset = usize::try_from(offset).unwrap();
        let bytes = self.files[&file].get(offset..offset + into.len());
        let (op, errno) = ("read", libc::EIO);
        into.copy_from_slice(bytes.ok_or(SystemError { op, errno })?);
        Ok(())
    }

    fn run(&mut self, request: &mut Request) -> IoResult {
        let file = request.file;
        match &mut request.operation {
            Operation::Create => drop(self.files.insert(file, Vec::new())),
            Operation::Remove => drop(self.files.remove(&file)),
            Operation::Allocate(len) => {
                self.files.remove(&file);
                self.grow(file, *len)?;
            }
            Operation::Write(offset, buffer) => {
                let bytes = self.grow(file, *offset + buffer.len() as u64)?;
                bytes[usize::try_from(*offset).unwrap()..][..buffer.len()].copy_from_slice(buffer);
            }
            Operation::Read(offset, buffer) => self.read(file, *offset, buffer)?,
            Operation::Sync | Operation::SyncFolder => {}
        }
        Ok(())
    }
}

impl BlockIo for Rc<RefCell<Disk>> {
    fn open(&mut self) -> ColdResult<Vec<(FileId, u64)>> {
        let files = &self.borrow().files;
        Ok(files
            .iter()
            .map(|(&id, it)| (id, it.len() as u64))
            .collect())
    }

    fn start(&mut self, mut request: Request) {
        let mut disk = self.borrow_mut();
        let result = disk.run(&mut request);
        disk.ended.push_back(Completion { request, result });
    }

    fn poll(&mut self) -> Option<Completion> {
        self.borrow_mut().ended.pop_front()
    }

    fn wait(&mut self) -> Completion {
        self.poll().unwrap()
    }

    fn read_now(&mut self, file: FileId, offset: u64, into: &mut Buffer) -> IoResult {
        self.borrow_mut().read(file, offset, into)
    }
}

/// A store on a [`Disk`]. Each value repeats one number.
struct Rig {
    store: LogStore,
    disk: Rc<RefCell<Disk>>,
    values: Vec<(Handle, u64)>,
    rng: Rng,
    now: Micros,
}

fn value_of(number: u64) -> Vec<u8> {
    number.to_le_bytes().repeat(VALUE_BYTES / 8)
}

impl Rig {
    fn with_values(sizes: LogSizes, count: usize) -> Self {
        let disk = Rc::<RefCell<Disk>>::default();
        let mut rig = Self {
            store: LogStore::new(Box::new(disk.clone()), sizes),
            disk,
            values: Vec::new(),
            rng: Rng::new(1),
            now: Micros(0),
        };
        rig.store.start(1, StartFrom::Empty).unwrap();
        (0..count).for_each(|_| rig.put().unwrap());
        rig.run_for(Micros::from_secs(1));
        rig
    }

    fn put(&mut self) -> Result<(), Refusal> {
        self.store.tick(self.now);
        self.store.wait_until_ready();
        let number = self.rng.below(u64::MAX);
        self.values
            .push((self.store.put(&[&value_of(number)])?, number));
        Ok(())
    }

    fn remove_any(&mut self) {
        let index = usize::try_from(self.rng.below(self.values.len() as u64)).unwrap();
        self.store.remove(self.values.swap_remove(index).0);
    }

    /// Runs the event loop for some time, and returns the number of its iterations.
    fn run_for(&mut self, time: Micros) -> usize {
        let end = self.now.plus(time);
        for iterations in 1..100_000 {
            let due = self.store.tick(self.now);
            if self.disk.borrow().ended.is_empty() {
                self.now = due.clamp(self.now, end);
                if due > end {
                    return iterations;
                }
            }
        }
        panic!("the store does not come to rest");
    }

    /// Checks that each value is read correctly, with one request at most.
    fn check(&mut self) {
        let mut value = Vec::new();
        let reads = self.disk.borrow().reads;
        for &(handle, number) in &self.values {
            self.store.read_now(handle, &mut value).unwrap();
            assert_eq!(value, value_of(number));
        }
        assert!(self.disk.borrow().reads - reads <= self.values.len());
    }

    /// Scans the store, and returns the number of its values.
    fn scan(&mut self) -> ColdResult<usize> {
        let mut count = 0;
        let mut scanned = Ok(Scanned::More);
        self.store.begin_scan();
        while scanned == Ok(Scanned::More) {
            scanned = self.store.scan(Scanner::Child, &mut |_, _| count += 1);
        }
        self.store.end_scan();
        scanned.map(|_| count)
    }

    /// Commits a checkpoint, and returns its index.
    fn checkpoint(&mut self) -> Vec<u8> {
        let mut index = Vec::new();
        self.store.begin();
        while self.store.write_index(&mut index) {}
        self.store.wait_until_durable().unwrap();
        self.store.end(CheckpointEnd::Committed);
        index
    }

    /// Starts a new store on a copy of the disk, after `change` has changed its files.
    fn restart(&self, mut index: &[u8], change: impl FnOnce(&mut Disk)) -> ColdResult<LogStore> {
        let mut disk = Disk {
            files: self.disk.borrow().files.clone(),
            ..Disk::default()
        };
        change(&mut disk);
        let mut store = LogStore::new(Box::new(Rc::new(RefCell::new(disk))), LogSizes::TINY);
        store.start(2, StartFrom::Index(&mut index)).map(|()| store)
    }
}

#[test]
fn random_replacement_keeps_space_and_writes_within_their_bounds() {
    const COUNT: usize = 16_000;
    let sizes = LogSizes {
        file_bytes: 1 << 20,
        buffer_bytes: 64 << 10,
        waiting_bytes_max: 256 << 10,
        ..LogSizes::DEFAULT
    };
    let mut rig = Rig::with_values(sizes, COUNT);
    let bytes = (COUNT * VALUE_BYTES) as u64;
    let written = rig.store.sizes().written_bytes;
    for _ in 0..COUNT {
        rig.remove_any();
        rig.put().unwrap();
        assert!(rig.store.sizes().disk_bytes * 100 <= bytes * 152);
    }
    assert!((rig.store.sizes().written_bytes - written) * 100 <= bytes * 170);
    rig.check();
}

#[test]
fn full_disk_is_compacted_with_the_room_of_the_reserve() {
    let mut rig = Rig::with_values(LogSizes::TINY, 0);
    rig.disk.borrow_mut().capacity = Some(2 << 20);
    for _ in 0..3 {
        while rig.store.refusal().is_none() {
            while rig.put().is_ok() {}
            rig.run_for(Micros::from_secs(5));
        }
        let Some(Refusal::Failed(error)) = rig.store.refusal() else {
            panic!("the full disk is not reported");
        };
        assert_eq!(error.kind(), ErrorKind::NoSpace, "{error}");
        assert!(rig.values.len() > 1000);
        // This empties no file, and is too little to start compaction on a disk that has room.
        (0..rig.values.len() / 5).for_each(|_| rig.remove_any());
        rig.run_for(Micros::from_secs(5));
        assert_eq!(rig.store.refusal(), None);
        rig.check();
    }
}

#[test]
fn damage_costs_one_value_and_causes_no_busy_loop() {
    // The checksum, the length, the handle and the value of the first record.
    for offset in [0, 4, 5, 7, 8, 11, 500] {
        let mut rig = Rig::with_values(LogSizes::TINY, 400);
        rig.disk.borrow_mut().files.get_mut(&FileId(0)).unwrap()[FIRST_VALUE + offset] ^= 1;
        let (damaged, _) = rig.values.remove(0);
        let error = rig.scan().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Damaged);
        assert!(error.message().starts_with("file 0: "));
        // The two records behind the damaged one stay.
        let neighbours: Vec<_> = rig.values.drain(..2).collect();
        (0..390).for_each(|_| rig.remove_any());
        rig.values.extend(neighbours);
        assert!(rig.run_for(Micros::from_secs(3600)) < 300);
        assert!(rig.store.read_now(damaged, &mut Vec::new()).is_err());
        rig.check();
        rig.store.remove(damaged);
        rig.run_for(Micros::from_secs(1));
        assert!(!rig.disk.borrow().files.contains_key(&FileId(0)));
        assert_eq!(rig.scan(), Ok(rig.values.len()));
    }
}

#[test]
fn damage_in_a_dead_record_fails_no_scan() {
    for offset in [0, 4, 5, 8] {
        let mut rig = Rig::with_values(LogSizes::TINY, 20);
        rig.store.remove(rig.values.remove(0).0);
        rig.disk.borrow_mut().files.get_mut(&FileId(0)).unwrap()[FIRST_VALUE + offset] ^= 8;
        assert_eq!(rig.scan(), Ok(19));
    }
}

#[test]
fn a_start_names_the_file_that_is_missing_short_or_foreign() {
    let mut rig = Rig::with_values(LogSizes::TINY, 30);
    (0..5).for_each(|_| rig.remove_any());
    let index = rig.checkpoint();
    let store = rig.restart(&index, |_| {}).unwrap();
    assert_eq!(store.sizes().live_bytes, rig.store.sizes().live_bytes);
    let assert_fails = |why: &str, change: &dyn Fn(&mut Vec<u8>)| {
        let change = |disk: &mut Disk| {
            change(disk.files.get_mut(&FileId(0)).unwrap());
            disk.files.retain(|_, bytes| !bytes.is_empty());
        };
        let error = rig.restart(&index, change).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Damaged, "{error}");
        assert!(error.message().starts_with(why), "{error}");
    };
    assert_fails("file 0 is missing", &Vec::clear);
    assert_fails("file 0 is too short", &|bytes| bytes.truncate(100));
    let other = rig.disk.borrow().files[&FileId(1)][..100].to_vec();
    assert_fails("file 0 belongs to another checkpoint", &|bytes| {
        bytes[..100].copy_from_slice(&other);
    });
}

#[test]
fn a_checkpoint_frees_a_disk_that_the_last_one_has_filled() {
    let mut rig = Rig::with_values(LogSizes::TINY, 1000);
    rig.checkpoint();
    rig.disk.borrow_mut().capacity = Some(3 << 19);
    (0..1000).for_each(|_| rig.remove_any());
    while rig.store.refusal().is_none() {
        while rig.put().is_ok() {}
        rig.run_for(Micros::from_secs(5));
    }
    assert!(rig.store.sizes().checkpoint_bytes > 900 << 10);
    let index = rig.checkpoint();
    let values = rig.restart(&index, |_| {}).unwrap().sizes().values;
    assert_eq!(values, rig.values.len() as u64);
    rig.run_for(Micros::from_secs(5));
    assert_eq!(rig.store.refusal(), None);
    rig.check();
}

#[test]
fn many_reads_are_spread_over_iterations_so_that_other_requests_do_not_wait_long() {
    let mut rig = Rig::with_values(LogSizes::DEFAULT, 100);
    for &(handle, _) in &rig.values {
        rig.store.start_read(handle);
    }
    let mut taken = Vec::new();
    while rig.store.tick(rig.now) == rig.now {
        let mut count = 0;
        rig.store.take_reads(&mut |_, _| count += 1);
        taken.push(count);
    }
    rig.store.take_reads(&mut |_, _| taken.push(1));
    assert_eq!(taken.iter().sum::<usize>(), 100, "{taken:?}");
    assert_eq!(taken.iter().max(), Some(&32));
}

#[test]
fn ended_read_makes_the_eventfd_of_the_loop_readable() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("tiered");
    let waker = Arc::new(Waker::new().unwrap());
    let settings = ColdSettings {
        folder: folder.clone(),
        wake: waker.clone(),
        descriptors: 100,
        parameters: ParameterValues::NONE,
    };
    let mut store = open(settings).unwrap();
    store.start(1, StartFrom::Empty).unwrap();
    let sleep = || {
        let mut watched = [poll::Entry::new(waker.as_fd().as_raw_fd(), Interest::READ)];
        while poll::wait(&mut watched, Some(Micros::from_secs(120))).is_err() {}
        assert!(watched[0].is_ready(), "nothing has woken the loop");
        waker.reset();
    };
    let handle = store.put(&[&vec![7; 1 << 20]]).unwrap();
    while (store.tick(Micros(0)), store.sizes().waiting_bytes).1 > 0 {
        sleep();
    }
    for _ in 0..20 {
        let mut len = None;
        store.start_read(handle);
        while len.is_none() {
            if store.tick(Micros(0)) > Micros(0) {
                sleep();
            }
            store.take_reads(&mut |_, value| len = Some(value.unwrap().len()));
        }
        assert_eq!(len, Some(1 << 20));
    }
    drop(store);
    assert!(
        !folder.exists(),
        "the store removes the folder that it has made"
    );
}

#[test]
fn compaction_rests_between_its_steps_unless_space_is_short() {
    let sizes = LogSizes {
        file_bytes: 4 << 20,
        ..LogSizes::DEFAULT
    };
    let mut rig = Rig::with_values(sizes, 24_000);
    for (index, &(handle, _)) in rig.values.iter().enumerate() {
        if index % 4 != 0 {
            rig.store.remove(handle);
        }
    }
    let copies_at_once = |rig: &mut Rig| {
        let before = rig.store.sizes().copied_bytes;
        (0..20).for_each(|_| _ = rig.store.tick(rig.now));
        rig.store.sizes().copied_bytes - before
    };
    assert!((1..40_000).contains(&copies_at_once(&mut rig)));
    let due = rig.store.tick(rig.now);
    assert_eq!(due, rig.now.plus(Micros::from_millis(4)));
    rig.now = due;
    assert!((1..40_000).contains(&copies_at_once(&mut rig)));
    rig.store.set_limit(24 << 20);
    assert!(copies_at_once(&mut rig) > 200_000);
}

#[test]
fn a_file_whose_values_die_before_they_are_written_is_not_read() {
    let mut rig = Rig::with_values(LogSizes::TINY, 0);
    // At this limit, a file has one block.
    rig.store.set_limit(64 * BLOCK_BYTES as u64);
    (0..4).for_each(|_| rig.put().unwrap());
    rig.store.begin_scan();
    for (handle, _) in rig.values.drain(..3) {
        rig.store.remove(handle);
    }
    rig.run_for(Micros::from_secs(1));
    assert_eq!(rig.disk.borrow().files[&FileId(0)].len(), 0);
    let mut found = Vec::new();
    let mut visit = |handle, _: &[u8]| found.push(handle);
    while rig.store.scan(Scanner::Blocking, &mut visit).unwrap() != Scanned::End {}
    assert_eq!(found, [rig.values[0].0]);
}

//! Cases for stores with files: their memory, their space on the disk, their folder, and a disk that fails.

use super::rig::{Folder, KB, MB, Rig};
use super::values::fill_to_limit;
use dovetail_base::Micros;
use dovetail_seam::cold::{ColdError, ColdResult, ColdStoreEntry, Refusal, Scanned, Scanner};
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::process::Command;

/// The most memory that a store may use for buffers.
const BUFFERS_MAX: usize = 32 * MB;

/// Checks that an error names the folder, or a file in it.
fn assert_names(error: &ColdError, folder: &Folder) {
    let path = folder.path().to_str().unwrap();
    assert!(error.0.contains(path), "{path} is not named in: {error}");
}

/// Opens and starts a store, and drops it.
fn try_start(member: ColdStoreEntry, folder: &Folder) -> ColdResult<bool> {
    folder.open(member)?.start(None)
}

pub fn memory_is_bounded_however_fast_values_come(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    rig.fill(10_000, 10);
    let index = rig.store.sizes().index_memory;
    assert!((1..=32 * 10_000 + MB as u64).contains(&index), "{index}");
    // There is no iteration until the store is busy.
    for _ in 0..BUFFERS_MAX * 3 / 2 / (100 * KB) {
        rig.put(100 * KB);
        let waiting = rig.store.sizes().waiting_bytes;
        let buffers = rig.store.buffer_memory();
        assert!(waiting <= BUFFERS_MAX as u64, "{waiting} bytes wait");
        assert!(buffers <= BUFFERS_MAX, "{buffers} bytes in buffers");
    }
    rig.scan_all(Scanner::Slices);
    assert!(rig.store.buffer_memory() <= BUFFERS_MAX);
}

pub fn written_values_are_counted(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    rig.fill(400, 10_000);
    rig.until_written();
    let sizes = rig.store.sizes();
    for bytes in [sizes.written_bytes, sizes.disk_bytes] {
        assert!(bytes + sizes.waiting_bytes >= 4_000_000, "{sizes:?}");
    }
}

pub fn the_space_of_removed_values_is_used_again(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    rig.store.set_limit(8 * MB as u64);
    for _ in 0..8 {
        let handles = rig.fill(100, 30 * KB);
        rig.until_written();
        handles[1..].iter().for_each(|&handle| rig.remove(handle));
    }
    rig.check();
    assert!(
        rig.folder.bytes() <= 12 * MB as u64,
        "{}",
        rig.folder.bytes()
    );
}

pub fn the_files_stay_near_the_limit(member: ColdStoreEntry) {
    const LIMIT: usize = 16 * MB;
    let mut rig = Rig::new(member);
    rig.store.set_limit(LIMIT as u64);
    fill_to_limit(&mut rig, LIMIT);
    for round in 0..1500 {
        while rig.store.refusal() == Some(Refusal::Full) {
            let handle = rig.any();
            rig.remove(handle);
        }
        let len = 1 + rig.below(60 * KB);
        let value = rig.noise(len);
        if let Err(refusal) = rig.offer_patiently(value) {
            assert_eq!(refusal, Refusal::Full);
            let handle = rig.any();
            rig.remove(handle);
        }
        if round % 10 == 0 {
            rig.tick();
            let most = rig.folder.bytes().max(rig.store.sizes().disk_bytes);
            assert!(
                most <= LIMIT as u64 * 5 / 4,
                "{most} bytes in round {round}"
            );
        }
    }
    rig.check();
}

/// Short values share pages, and random removals leave many of those nearly empty.
pub fn short_values_stay_near_the_limit_too(member: ColdStoreEntry) {
    const LIMIT: u64 = 8 * MB as u64;
    let mut rig = Rig::new(member);
    rig.store.set_limit(LIMIT);
    while rig.store.refusal() != Some(Refusal::Full) {
        let value = rig.noise(1000);
        let offered = rig.offer_patiently(value);
        assert!(!matches!(offered, Err(Refusal::Failed(_))), "{offered:?}");
    }
    rig.replace(2 * rig.model.len(), 1000);
    rig.until_written();
    assert!(
        rig.folder.bytes() <= LIMIT * 5 / 4,
        "{}",
        rig.folder.bytes()
    );
}

pub fn a_damaged_value_gives_an_error(member: ColdStoreEntry) {
    static MARKED: [u8; 3 * KB] = [0xa5; 3 * KB];
    let mut rig = Rig::new(member);
    rig.fill(20, KB);
    let damaged = rig.offer(&MARKED).unwrap();
    // The later values push the marked one out of all buffers and caches.
    let later = rig.fill(200, 100 * KB);
    rig.until_written();
    let mut changes = 0;
    for path in rig.folder.files() {
        let file = fs::File::options().write(true).open(&path).unwrap();
        let bytes = fs::read(&path).unwrap();
        for at in (0..bytes.len()).step_by(KB) {
            if bytes[at..].starts_with(&MARKED[..32]) {
                file.write_all_at(&[0xa4], at as u64 + 16).unwrap();
                changes += 1;
            }
        }
        file.sync_data().unwrap();
    }
    assert!(changes > 0, "the value is in no file");
    let error = rig.store.read_now(damaged, &mut Vec::new()).unwrap_err();
    assert_names(&error, &rig.folder);
    rig.store.start_read(damaged);
    let mut results = Vec::new();
    while results.is_empty() {
        rig.sleep("the read ends");
        let store = &mut rig.store;
        store.take_reads(&mut |handle, read| results.push((handle, read.is_err())));
    }
    assert_eq!(results, [(damaged, true)]);
    rig.store.begin_scan();
    let mut scanned = Ok(Scanned::More);
    while scanned == Ok(Scanned::More) {
        let store = &mut rig.store;
        scanned = store.scan(Scanner::Blocking, &mut |shown, _| {
            assert_ne!(shown, damaged)
        });
    }
    assert_names(&scanned.unwrap_err(), &rig.folder);
    rig.store.end_scan();
    // The damage costs no other value, and does not fail scans once the value is removed.
    rig.read_now(later[0]);
    rig.remove(damaged);
    rig.scan_all(Scanner::Blocking);
}

pub fn a_folder_that_cannot_be_made_is_named_in_the_error(member: ColdStoreEntry) {
    let folder = Folder::new();
    fs::create_dir_all(folder.path().parent().unwrap()).unwrap();
    fs::write(folder.path(), "a file").unwrap();
    assert_names(&try_start(member, &folder).unwrap_err(), &folder);
}

pub fn dropping_the_store_removes_its_files_and_no_others(member: ColdStoreEntry) {
    let folder = Folder::new();
    let foreign = folder.path().join("dump.rdb");
    fs::create_dir_all(folder.path()).unwrap();
    fs::write(&foreign, "data").unwrap();
    let (mut rig, _) = Rig::start(member, folder, None);
    rig.fill_mixed();
    assert!(rig.folder.bytes() > MB as u64);
    // The store is dropped in the middle of its work.
    let mut scan = rig.begin_scan();
    rig.scan(&mut scan, Scanner::Slices);
    let handle = rig.any();
    rig.start_read(handle);
    rig.tick();
    let (folder, _) = rig.stop();
    // An empty file for the lock may stay.
    let mut left = folder.files();
    left.retain(|file| fs::metadata(file).unwrap().len() > 0);
    assert_eq!(left, [foreign]);
}

pub fn the_files_of_a_killed_process_are_removed(member: ColdStoreEntry) {
    let mut killed = Rig::new(member);
    killed.fill_mixed();
    for stamp in [None, Some(0)] {
        let (mut rig, has_values) = Rig::start(member, killed.folder.copy(), stamp);
        assert!(!has_values);
        rig.until("the files are gone", |rig| rig.folder.bytes() < MB as u64);
        rig.fill(10, KB);
        rig.check();
        rig.scan_all(Scanner::Blocking);
    }
}

pub fn the_folder_is_locked_while_the_store_lives(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    rig.fill_mixed();
    assert_names(&try_start(member, &rig.folder).unwrap_err(), &rig.folder);
    // The refused store has removed nothing, and has not released the lock.
    assert!(try_start(member, &rig.folder).is_err());
    assert!(rig.folder.bytes() > MB as u64);
    rig.check();
    let (folder, _) = rig.stop();
    assert_eq!(try_start(member, &folder), Ok(false));
}

/// Lets all writes of this process fail that go beyond this offset of a file.
fn limit_files(bytes: &str) {
    let status = Command::new("prlimit")
        .arg(format!("--pid={}", std::process::id()))
        .arg(format!("--fsize={bytes}:"))
        .status();
    assert!(status.expect("prlimit, of util-linux, runs").success());
}

pub fn failed_writes_lose_nothing_and_are_tried_again(member: ColdStoreEntry) {
    let has_failed = |rig: &mut Rig| matches!(rig.store.refusal(), Some(Refusal::Failed(_)));
    let mut rig = Rig::new(member);
    rig.fill_mixed();
    // With the second limit, a write can succeed in part.
    for limit in ["0", "1000000"] {
        limit_files(limit);
        let error = (0..1000).find_map(|_| {
            let value = rig.noise(100 * KB);
            rig.tick();
            rig.offer_patiently(value).err()
        });
        let Some(Refusal::Failed(error)) = error else {
            panic!("the failure is not reported: {error:?}")
        };
        assert_names(&error, &rig.folder);
        rig.store.wait_until_ready();
        rig.check();
        rig.scan_all(Scanner::Slices);
        rig.scan_all(Scanner::Blocking);
        for _ in 0..20 {
            let handle = rig.any();
            rig.remove(handle);
        }
        // Several attempts fail. Between them, the store is due within a second.
        let end = rig.now.plus(Micros::from_secs(3));
        rig.until("three seconds have passed", |rig| {
            let due = rig.tick();
            assert!(due == Micros::NEVER || due <= rig.now.plus(Micros::from_secs(1)));
            rig.now >= end
        });
        assert!(rig.store.buffer_memory() <= BUFFERS_MAX);
        rig.check();
        limit_files("unlimited");
        rig.until("the store works again", |rig| !has_failed(rig));
        rig.fill(20, 100 * KB);
        rig.until_written();
        rig.check();
    }
}

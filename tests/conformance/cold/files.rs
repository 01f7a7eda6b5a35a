//! Cases for stores with files: their memory, their space on the disk, their folder, and a disk that fails.

use super::fixture::{Fixture, Folder, KB, MB, nonce};
use super::values::fill_to_limit;
use crate::wait::Wait;
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_seam::cold::{
    ColdError, ColdResult, ColdStoreEntry, Refusal, Scanned, Scanner, StartFrom,
};
use dovetail_seam::error::ErrorKind;
use dovetail_tests::setup::by_depth;
use std::collections::BTreeSet;
use std::error::Error as _;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::sync::LazyLock;

/// The most memory that a store may use for buffers.
const BUFFERS_MAX: usize = 32 * MB;

/// Checks the kind of an error, and that its message names the folder or a file in it.
fn assert_error(error: &ColdError, kind: ErrorKind, folder: &Folder) {
    assert_eq!(error.kind(), kind, "{error}");
    let path = folder.path().to_str().unwrap();
    assert!(
        error.message().contains(path),
        "{path} is not named in: {error}"
    );
}

/// Opens and starts a store, and drops it.
fn try_start(backend: ColdStoreEntry, folder: &Folder) -> ColdResult<()> {
    folder.open(backend)?.start(nonce(), StartFrom::Empty)
}

pub fn memory_is_bounded_however_fast_values_come(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.fill(10_000, 10);
    let index = fixture.store.sizes().index_memory;
    assert!((1..=32 * 10_000 + MB as u64).contains(&index), "{index}");
    // There is no iteration until the store is busy.
    for _ in 0..BUFFERS_MAX * 3 / 2 / (100 * KB) {
        fixture.put(100 * KB);
        let waiting = fixture.store.sizes().waiting_bytes;
        let buffers = fixture.store.buffer_memory();
        assert!(waiting <= BUFFERS_MAX as u64, "{waiting} bytes wait");
        assert!(buffers <= BUFFERS_MAX, "{buffers} bytes in buffers");
    }
    fixture.scan_all(Scanner::Slices);
    assert!(fixture.store.buffer_memory() <= BUFFERS_MAX);
}

pub fn written_values_are_counted(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.fill(400, 10_000);
    fixture.until_written();
    let sizes = fixture.store.sizes();
    for bytes in [sizes.written_bytes, sizes.disk_bytes] {
        assert!(bytes + sizes.waiting_bytes >= 4_000_000, "{sizes:?}");
    }
}

pub fn the_space_of_removed_values_is_used_again(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.store.set_limit(8 * MB as u64);
    for _ in 0..8 {
        let handles = fixture.fill(100, 30 * KB);
        fixture.until_written();
        handles[1..]
            .iter()
            .for_each(|&handle| fixture.remove(handle));
    }
    fixture.check();
    assert!(
        fixture.folder.bytes() <= 12 * MB as u64,
        "{}",
        fixture.folder.bytes()
    );
}

pub fn the_files_stay_near_the_limit(backend: ColdStoreEntry) {
    const LIMIT: usize = 16 * MB;
    let mut fixture = Fixture::new(backend);
    fixture.store.set_limit(LIMIT as u64);
    fill_to_limit(&mut fixture, LIMIT);
    for round in 0..by_depth(400, 1500) {
        while fixture.store.refusal() == Some(Refusal::Full) {
            assert!(!fixture.model.is_empty(), "an empty store is full");
            let handle = fixture.any();
            fixture.remove(handle);
        }
        let len = 1 + fixture.below(60 * KB);
        let value = fixture.noise(len);
        if let Err(refusal) = fixture.offer_until_ready(value) {
            assert_eq!(refusal, Refusal::Full);
            let handle = fixture.any();
            fixture.remove(handle);
        }
        if round % 10 == 0 {
            fixture.tick();
            let most = fixture.folder.bytes().max(fixture.store.sizes().disk_bytes);
            assert!(
                most <= LIMIT as u64 * 5 / 4,
                "{most} bytes in round {round}"
            );
        }
    }
    fixture.check();
}

/// Short values share pages, and random removals leave many of those nearly empty.
pub fn short_values_stay_near_the_limit_too(backend: ColdStoreEntry) {
    const LIMIT: u64 = 8 * MB as u64;
    let mut fixture = Fixture::new(backend);
    fixture.store.set_limit(LIMIT);
    // Ten times the limit leaves room for a store that compresses.
    let mut wait = Wait::until("the store is full").in_steps(10 * LIMIT / 1000);
    while fixture.store.refusal() != Some(Refusal::Full) {
        wait.step();
        let value = fixture.noise(1000);
        let offered = fixture.offer_until_ready(value);
        assert!(!matches!(offered, Err(Refusal::Failed(_))), "{offered:?}");
    }
    fixture.replace(2 * fixture.model.len(), 1000);
    fixture.until_written();
    assert!(
        fixture.folder.bytes() <= LIMIT * 5 / 4,
        "{}",
        fixture.folder.bytes()
    );
}

pub fn a_damaged_value_gives_an_error(backend: ColdStoreEntry) {
    // These bytes are in no other value, and reach the file as they are even if the store compresses.
    static MARKED: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let mut bytes = vec![0; 3 * KB];
        Rng::new(3).fill(&mut bytes);
        bytes
    });

    let marked = MARKED.as_slice();
    let pieces: BTreeSet<&[u8]> = marked.windows(32).collect();
    let mut fixture = Fixture::new(backend);
    fixture.fill(20, KB);
    let damaged = fixture.offer(marked).unwrap();
    // The later values push the marked one out of all buffers and caches.
    let later = fixture.fill(200, 100 * KB);
    fixture.until_written();
    let mut changes = 0;
    for path in fixture.folder.files() {
        let file = fs::File::options().write(true).open(&path).unwrap();
        let bytes = fs::read(&path).unwrap();
        for at in (0..bytes.len()).step_by(KB) {
            if bytes.get(at..at + 32).is_some_and(|it| pieces.contains(it)) {
                file.write_all_at(&[!bytes[at]], at as u64).unwrap();
                changes += 1;
            }
        }
        file.sync_data().unwrap();
    }
    assert!(changes > 0, "the value is in no file");
    let error = fixture
        .store
        .read_now(damaged, &mut Vec::new())
        .unwrap_err();
    assert_error(&error, ErrorKind::Damaged, &fixture.folder);
    fixture.store.start_read(damaged);
    let mut results = Vec::new();
    let mut wait = Wait::until("the read ends");
    while results.is_empty() {
        wait.step();
        fixture.sleep("the read ends");
        let store = &mut fixture.store;
        store.take_reads(&mut |handle, read| {
            results.push((handle, read.err().map(|error| error.kind())));
        });
    }
    assert_eq!(results, [(damaged, Some(ErrorKind::Damaged))]);
    fixture.store.begin_scan();
    let mut scanned = Ok(Scanned::More);
    let mut wait = Wait::until("the scan meets the damaged value");
    while scanned == Ok(Scanned::More) {
        wait.step();
        let store = &mut fixture.store;
        scanned = store.scan(Scanner::Blocking, &mut |shown, _| {
            assert_ne!(shown, damaged)
        });
    }
    assert_error(&scanned.unwrap_err(), ErrorKind::Damaged, &fixture.folder);
    fixture.store.end_scan();
    // The damage costs no other value, and does not fail scans once the value is removed.
    fixture.read_now(later[0]);
    fixture.remove(damaged);
    fixture.scan_all(Scanner::Blocking);
}

pub fn a_folder_that_cannot_be_made_is_named_in_the_error(backend: ColdStoreEntry) {
    let folder = Folder::new();
    fs::create_dir_all(folder.path().parent().unwrap()).unwrap();
    fs::write(folder.path(), "a file").unwrap();
    let error = try_start(backend, &folder).unwrap_err();
    assert_error(&error, ErrorKind::Io, &folder);
    assert!(error.source().is_some(), "{error:?}");
}

pub fn dropping_the_store_removes_its_files_and_no_others(backend: ColdStoreEntry) {
    let folder = Folder::new();
    let foreign = folder.path().join("dump.rdb");
    fs::create_dir_all(folder.path()).unwrap();
    fs::write(&foreign, "data").unwrap();
    let mut fixture = Fixture::start(backend, folder, StartFrom::Empty);
    fixture.fill_mixed();
    assert!(fixture.folder.bytes() > MB as u64);
    // The store is dropped in the middle of its work.
    let mut scan = fixture.begin_scan();
    fixture.scan(&mut scan, Scanner::Slices);
    let handle = fixture.any();
    fixture.start_read(handle);
    fixture.tick();
    let (folder, _) = fixture.stop();
    // An empty file for the lock may stay.
    let mut left = folder.files();
    left.retain(|file| fs::metadata(file).unwrap().len() > 0);
    assert_eq!(left, [foreign]);
}

pub fn the_files_of_a_killed_process_are_removed(backend: ColdStoreEntry) {
    let mut killed = Fixture::new(backend);
    killed.fill_mixed();
    for from in [StartFrom::Empty, StartFrom::Replaced] {
        let mut fixture = Fixture::start(backend, killed.folder.copy(), from);
        fixture.until("the files are gone", |fixture| {
            fixture.folder.bytes() < MB as u64
        });
        fixture.fill(10, KB);
        fixture.check();
        fixture.scan_all(Scanner::Blocking);
    }
}

pub fn the_folder_is_locked_while_the_store_lives(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.fill_mixed();
    assert_error(
        &try_start(backend, &fixture.folder).unwrap_err(),
        ErrorKind::Locked,
        &fixture.folder,
    );
    // The refused store has removed nothing, and has not released the lock.
    assert!(try_start(backend, &fixture.folder).is_err());
    assert!(fixture.folder.bytes() > MB as u64);
    fixture.check();
    let (folder, _) = fixture.stop();
    assert_eq!(try_start(backend, &folder), Ok(()));
}

/// Lets all writes of this process fail that go beyond this offset of a file.
fn limit_files(bytes: &str) {
    let status = Command::new("prlimit")
        .arg(format!("--pid={}", std::process::id()))
        .arg(format!("--fsize={bytes}:"))
        .status();
    assert!(status.expect("prlimit, of util-linux, runs").success());
}

pub fn failed_writes_lose_nothing_and_are_tried_again(backend: ColdStoreEntry) {
    let has_failed =
        |fixture: &mut Fixture| matches!(fixture.store.refusal(), Some(Refusal::Failed(_)));
    let mut fixture = Fixture::new(backend);
    fixture.fill_mixed();
    // With the second limit, a write can succeed in part. That limit is not a whole number of blocks, so direct I/O
    // may refuse the shortened write as invalid.
    for (limit, is_aligned) in [("0", true), ("1000000", false)] {
        limit_files(limit);
        let error = (0..1000).find_map(|_| {
            let value = fixture.noise(100 * KB);
            fixture.tick();
            fixture.offer_until_ready(value).err()
        });
        let Some(Refusal::Failed(error)) = error else {
            panic!("the failure is not reported: {error:?}")
        };
        let kind = match error.kind() {
            ErrorKind::Io if !is_aligned => ErrorKind::Io,
            _ => ErrorKind::NoSpace,
        };
        assert_error(&error, kind, &fixture.folder);
        assert!(error.source().is_some(), "{error:?}");
        fixture.store.wait_until_ready();
        fixture.check();
        fixture.scan_all(Scanner::Slices);
        fixture.scan_all(Scanner::Blocking);
        for _ in 0..20 {
            let handle = fixture.any();
            fixture.remove(handle);
        }
        // Several attempts fail. Between them, the store is due within a second.
        let end = fixture.now.plus(Micros::from_secs(3));
        fixture.until("three seconds have passed", |fixture| {
            let due = fixture.tick();
            assert!(due == Micros::NEVER || due <= fixture.now.plus(Micros::from_secs(1)));
            fixture.now >= end
        });
        assert!(fixture.store.buffer_memory() <= BUFFERS_MAX);
        fixture.check();
        limit_files("unlimited");
        fixture.until("the store works again", |fixture| !has_failed(fixture));
        fixture.fill(20, 100 * KB);
        fixture.until_written();
        fixture.check();
    }
}

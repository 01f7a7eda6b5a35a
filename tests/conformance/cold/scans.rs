//! Cases for scans: in slices, blocking, and in a forked child.

use super::fixture::{Fixture, KB, MB};
use dovetail_backends::sys::process::{self, Exit, Forked};
use dovetail_seam::cold::{ColdStoreEntry, Handle, Refusal, Scanned, Scanner};
use dovetail_tests::setup::by_depth;
use std::io::{Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub fn a_scan_of_an_empty_store_ends(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    for _ in 0..2 {
        fixture.scan_all(Scanner::Slices);
        fixture.scan_all(Scanner::Blocking);
        let handles = fixture.fill(300, 8 * KB);
        fixture.until_written();
        handles
            .into_iter()
            .for_each(|handle| fixture.remove(handle));
    }
}

pub fn a_scan_in_slices_shows_each_value_once(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.fill_mixed();
    fixture.scan_all(Scanner::Slices);
    fixture.replace(500, 2 * KB);
    fixture.scan_all(Scanner::Slices);
}

pub fn a_blocking_scan_needs_no_iterations(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.fill_mixed();
    // Reads that run at the beginning of the scan end afterwards.
    for _ in 0..20 {
        let handle = fixture.any();
        fixture.start_read(handle);
    }
    fixture.tick();
    fixture.fill(10, KB);
    fixture.scan_all(Scanner::Blocking);
    fixture.finish_reads();
    // A scan that began in slices may be finished at once, for example at a shutdown.
    let mut scan = fixture.begin_scan();
    fixture.scan(&mut scan, Scanner::Slices);
    fixture.tick();
    fixture.finish_scan(&mut scan, Scanner::Blocking);
    fixture.store.end_scan();
}

pub fn puts_and_reads_work_during_a_scan(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.fill_mixed();
    // These removals leave space to reclaim, and free handles.
    fixture.replace(1000, 4 * KB);
    let mut scan = fixture.begin_scan();
    for _ in 0..200 {
        if fixture.scan(&mut scan, Scanner::Slices) == Scanned::End {
            break;
        }
        fixture.put(20 * KB);
        let first = fixture.any();
        let second = fixture.any();
        fixture.start_read(first);
        fixture.read_now(second);
        fixture.finish_reads();
    }
    fixture.store.end_scan();
    // Many values may come before the first step.
    let mut scan = fixture.begin_scan();
    fixture.fill(100, 50 * KB);
    fixture.until_written();
    fixture.finish_scan(&mut scan, Scanner::Slices);
    fixture.store.end_scan();
    fixture.check();
}

pub fn a_scan_can_be_ended_early(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.fill_mixed();
    for steps in [0, 1, 5] {
        let mut scan = fixture.begin_scan();
        for _ in 0..steps {
            fixture.scan(&mut scan, Scanner::Slices);
            fixture.tick();
        }
        fixture.store.end_scan();
        // What the store has read ahead for the ended scan is out of date now.
        fixture.replace(100, KB);
        fixture.scan_all(Scanner::Slices);
    }
}

pub fn the_store_allows_no_child(backend: ColdStoreEntry) {
    assert!(!Fixture::new(backend).store.allows_child());
}

pub fn a_child_scans_while_its_parent_goes_on(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    assert!(fixture.store.allows_child());
    fixture.store.set_limit(24 * MB as u64);
    fixture.fill_mixed();
    // At the fork there is space to reclaim, and reads and writes are running or waiting.
    fixture.replace(by_depth(1000, 3000), 5 * KB);
    let handle = fixture.any();
    fixture.start_read(handle);
    fixture.fill(20, 30 * KB);
    let (mut go, mut tell) = std::io::pipe().unwrap();
    let mut scan = fixture.begin_scan();
    let Forked::Parent(child) = process::fork().unwrap() else {
        // Like the child of the server, it has none of the store's descriptors.
        process::close_all_except(&[go.as_fd()]);
        let scanned = catch_unwind(AssertUnwindSafe(|| {
            go.read_exact(&mut [0]).unwrap();
            fixture.finish_scan(&mut scan, Scanner::Child);
        }));
        process::exit_now(i32::from(scanned.is_err()))
    };
    for _ in 0..200 {
        let value = fixture.noise(20 * KB);
        let offered = fixture.offer(value);
        assert!(!matches!(offered, Err(Refusal::Failed(_))), "{offered:?}");
        fixture.tick();
    }
    fixture.until_written();
    fixture.check();
    tell.write_all(&[1]).unwrap();
    assert_eq!(process::wait_for(child), Ok(Exit::Code(0)));
    fixture.store.end_scan();
    let removed: Vec<Handle> = fixture.model.keys().copied().step_by(2).collect();
    removed
        .into_iter()
        .for_each(|handle| fixture.remove(handle));
    fixture.replace(300, KB);
    fixture.check();
}

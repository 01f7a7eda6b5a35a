//! Cases for scans: in slices, blocking, and in a forked child.

use super::rig::{KB, MB, Rig};
use dovetail_backends::sys::process::{self, Exit, Forked};
use dovetail_seam::cold::{ColdStoreEntry, Handle, Refusal, Scanned, Scanner};
use std::io::{Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub fn a_scan_of_an_empty_store_ends(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    for _ in 0..2 {
        rig.scan_all(Scanner::Slices);
        rig.scan_all(Scanner::Blocking);
        let handles = rig.fill(300, 8 * KB);
        rig.until_written();
        handles.into_iter().for_each(|handle| rig.remove(handle));
    }
}

pub fn a_scan_in_slices_shows_each_value_once(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    rig.fill_mixed();
    rig.scan_all(Scanner::Slices);
    rig.replace(500, 2 * KB);
    rig.scan_all(Scanner::Slices);
}

pub fn a_blocking_scan_needs_no_iterations(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    rig.fill_mixed();
    // Reads that run at the beginning of the scan end afterwards.
    for _ in 0..20 {
        let handle = rig.any();
        rig.start_read(handle);
    }
    rig.tick();
    rig.fill(10, KB);
    rig.scan_all(Scanner::Blocking);
    rig.finish_reads();
    // A scan that began in slices may be finished at once, for example at a shutdown.
    let mut scan = rig.begin_scan();
    rig.scan(&mut scan, Scanner::Slices);
    rig.tick();
    rig.finish_scan(&mut scan, Scanner::Blocking);
    rig.store.end_scan();
}

pub fn puts_and_reads_work_during_a_scan(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    rig.fill_mixed();
    // These removals leave space to reclaim, and free handles.
    rig.replace(1000, 4 * KB);
    let mut scan = rig.begin_scan();
    for _ in 0..200 {
        if rig.scan(&mut scan, Scanner::Slices) == Scanned::End {
            break;
        }
        rig.put(20 * KB);
        let first = rig.any();
        let second = rig.any();
        rig.start_read(first);
        rig.read_now(second);
        rig.finish_reads();
    }
    rig.store.end_scan();
    // Many values may come before the first step.
    let mut scan = rig.begin_scan();
    rig.fill(100, 50 * KB);
    rig.until_written();
    rig.finish_scan(&mut scan, Scanner::Slices);
    rig.store.end_scan();
    rig.check();
}

pub fn a_scan_can_be_ended_early(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    rig.fill_mixed();
    for steps in [0, 1, 5] {
        let mut scan = rig.begin_scan();
        for _ in 0..steps {
            rig.scan(&mut scan, Scanner::Slices);
            rig.tick();
        }
        rig.store.end_scan();
        // What the store has read ahead for the ended scan is out of date now.
        rig.replace(100, KB);
        rig.scan_all(Scanner::Slices);
    }
}

pub fn the_store_allows_no_child(member: ColdStoreEntry) {
    assert!(!Rig::new(member).store.allows_child());
}

pub fn a_child_scans_while_its_parent_goes_on(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    assert!(rig.store.allows_child());
    rig.store.set_limit(24 * MB as u64);
    rig.fill_mixed();
    // At the fork there is space to reclaim, and reads and writes are running or waiting.
    rig.replace(3000, 5 * KB);
    let handle = rig.any();
    rig.start_read(handle);
    rig.fill(20, 30 * KB);
    let (mut go, mut tell) = std::io::pipe().unwrap();
    let mut scan = rig.begin_scan();
    let Forked::Parent(child) = process::fork().unwrap() else {
        // Like the child of the server, it has none of the store's descriptors.
        process::close_all_except(&[go.as_fd()]);
        let scanned = catch_unwind(AssertUnwindSafe(|| {
            go.read_exact(&mut [0]).unwrap();
            rig.finish_scan(&mut scan, Scanner::Child);
        }));
        process::exit_now(i32::from(scanned.is_err()))
    };
    for _ in 0..200 {
        let value = rig.noise(20 * KB);
        let offered = rig.offer(value);
        assert!(!matches!(offered, Err(Refusal::Failed(_))), "{offered:?}");
        rig.tick();
    }
    rig.until_written();
    rig.check();
    tell.write_all(&[1]).unwrap();
    assert_eq!(process::wait_for(child), Ok(Exit::Code(0)));
    rig.store.end_scan();
    let removed: Vec<Handle> = rig.model.keys().copied().step_by(2).collect();
    removed.into_iter().for_each(|handle| rig.remove(handle));
    rig.replace(300, KB);
    rig.check();
}

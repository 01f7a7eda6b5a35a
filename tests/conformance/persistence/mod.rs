//! The suite for persistence: on a real and a simulated disk, and with a crash at every disk call. The built-in
//! backends also meet all kinds of disk errors.
//!
//! The dataset of these tests is a number. Each record sets it to the next number, and a snapshot contains
//! the current one. So the tests notice every lost, repeated or misplaced record.

mod contract;
mod crashes;
mod fixture;

#[cfg(test)]
mod built_in;
#[cfg(test)]
#[path = "../../../engine/seam/src/persistence/example.rs"]
mod example;
#[cfg(test)]
mod faults;
#[cfg(test)]
mod group_commit;
#[cfg(test)]
mod layout;
#[cfg(test)]
mod storing;

use crate::rules::{APPEND_LOG, PERSISTENCE};
use dovetail_backends::disk::SystemDisk;
use dovetail_seam::persistence::{PersistenceEntry, SharedDisk};
use dovetail_tests::sim::SimDisk;
use fixture::Fixture;
use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use tempfile::TempDir;

/// A folder on some disk.
trait TestFolder {
    /// Whether the disk does its jobs on threads. Otherwise it does them at once, or when a test says so.
    const HAS_THREADS: bool;
    fn new(name: &str) -> Self;
    fn folder(&self) -> &Path;
    /// The disk for a new process.
    fn disk(&mut self) -> SharedDisk;
    /// Lets background jobs continue for a moment.
    fn advance_background(&self);
    /// The content of a file.
    fn contents(&self, path: &Path) -> Vec<u8>;
}

/// A real folder.
struct SystemFolder(TempDir);

impl TestFolder for SystemFolder {
    const HAS_THREADS: bool = true;

    fn new(_name: &str) -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn folder(&self) -> &Path {
        self.0.path()
    }

    fn disk(&mut self) -> SharedDisk {
        Rc::new(RefCell::new(SystemDisk::new()))
    }

    fn advance_background(&self) {
        std::thread::yield_now();
    }

    fn contents(&self, path: &Path) -> Vec<u8> {
        std::fs::read(path).unwrap()
    }
}

/// A folder on the simulated disk. Some writes accept only a part of the bytes.
struct SimulatedFolder(SimDisk);

impl TestFolder for SimulatedFolder {
    const HAS_THREADS: bool = false;

    fn new(name: &str) -> Self {
        let seed = name.bytes().fold(7, |sum: u64, byte| {
            sum.wrapping_mul(31).wrapping_add(u64::from(byte))
        });
        let disk = SimDisk::new(seed);
        disk.set_short_writes(40);
        Self(disk)
    }

    fn folder(&self) -> &Path {
        Path::new(SimDisk::HOME)
    }

    fn disk(&mut self) -> SharedDisk {
        self.0.crash_process();
        Rc::new(RefCell::new(self.0.clone()))
    }

    fn advance_background(&self) {
        self.0.tick();
    }

    fn contents(&self, path: &Path) -> Vec<u8> {
        self.0.peek(path).unwrap()
    }
}

/// Makes a function of each case of `contract`, which runs it on both disks. The simulated one comes first, because a wait
/// in vain takes no real time there.
macro_rules! on_both_disks {
    ($($case:ident: $contract:ident $rules:tt,)*) => { $(
        pub fn $case(row: PersistenceEntry) {
            $contract.check(&$rules, move || {
                contract::$case(&mut Fixture::<SimulatedFolder>::new(row, stringify!($case)));
                contract::$case(&mut Fixture::<SystemFolder>::new(row, stringify!($case)));
            });
        }
    )* };
}

on_both_disks! {
    a_snapshot_is_found_again: PERSISTENCE [1, 3],
    a_snapshot_follows_a_changed_name: PERSISTENCE [3],
    an_aborted_snapshot_changes_no_file: PERSISTENCE [2],
    appended_records_are_read_back_in_order: APPEND_LOG [1, 2],
    all_records_survive_a_restart: APPEND_LOG [2, 4],
    everysec_syncs_once_a_second: APPEND_LOG [3],
    always_releases_replies_only_after_the_sync: APPEND_LOG [3],
    fsync_no_requests_no_syncs: APPEND_LOG [3],
    closing_makes_everything_durable: APPEND_LOG [2, 3],
}

pub fn a_crash_at_any_disk_call_loses_no_durable_write(row: PersistenceEntry) {
    APPEND_LOG.check(&[2, 5], move || {
        crashes::crash_at_each_call(row, crashes::InitialState::Nothing);
    });
}

/// Tests the `Persistence` of a `PersistenceEntry`: `persistence!(one_file: ONE_FILE => snapshots, log);`.
///
/// An entry names the groups of cases that apply: `snapshots` for all backends, and `log` for those that keep an AOF. The
/// cases read the stored files as the engine does: an RDB snapshot, commands, or one after the other.
///
/// While a case waits for a reply, its clock jumps to each `Progress::next_deadline`. So a log may delay its sync.
#[macro_export]
macro_rules! persistence {
    ($($module:ident: $entry:expr => $($group:ident),+);* $(;)?) => { $(
        mod $module {
            use super::*;
            $($crate::persistence!(@$group $entry);)+
        }
    )* };
    (@snapshots $entry:expr) => { $crate::persistence!(@cases $entry =>
        a_snapshot_is_found_again,
        a_snapshot_follows_a_changed_name,
        an_aborted_snapshot_changes_no_file,
    ); };
    (@log $entry:expr) => { $crate::persistence!(@cases $entry =>
        appended_records_are_read_back_in_order,
        all_records_survive_a_restart,
        everysec_syncs_once_a_second,
        always_releases_replies_only_after_the_sync,
        fsync_no_requests_no_syncs,
        closing_makes_everything_durable,
        a_crash_at_any_disk_call_loses_no_durable_write,
    ); };
    (@cases $entry:expr => $($case:ident,)*) => { $(
        #[test]
        fn $case() {
            $crate::persistence::$case($entry);
        }
    )* };
}

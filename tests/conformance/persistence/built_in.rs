//! The persistence backends of Dovetail: the suite for all backends, and the cases that know their files.

use super::fixture::Fixture;
use super::{SimulatedFolder, SystemFolder, TestFolder, contract, example};
use crate::disk::built_in::direct_where_it_starts;
use dovetail_backends::disk::ChosenDisk;
use dovetail_backends::persistence::PERSISTENCE_MODES;
use dovetail_backends::sys::eventfd::Waker;
use dovetail_seam::disk::Open;
use dovetail_seam::persistence::{Fsync, PersistenceEntry, SharedDisk};
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;

pub(super) fn row(name: &str) -> PersistenceEntry {
    *PERSISTENCE_MODES
        .iter()
        .find(|row| row.name == name)
        .unwrap()
}

crate::persistence! {
    documented: example::ENTRY => snapshots;
    rdb: row("rdb") => snapshots;
    aof: row("aof") => snapshots, log;
    hybrid: row("hybrid") => snapshots, log;
    checkpoint: row("checkpoint") => snapshots, log;
}

#[test]
fn no_backend_is_left_out() {
    let names = PERSISTENCE_MODES.iter().map(|row| row.name);
    assert!(names.eq(["rdb", "aof", "hybrid", "checkpoint"]));
}

/// A real folder, with the disk `direct` of the latest process.
struct DirectFolder(TempDir, SharedDisk);

fn direct_disk() -> SharedDisk {
    ChosenDisk::new(direct_where_it_starts()).open(Arc::new(Waker::new().unwrap()))
}

impl TestFolder for DirectFolder {
    const HAS_THREADS: bool = true;

    fn new(_name: &str) -> Self {
        Self(tempfile::tempdir().unwrap(), direct_disk())
    }

    fn folder(&self) -> &Path {
        self.0.path()
    }

    fn disk(&mut self) -> SharedDisk {
        self.1 = direct_disk();
        self.1.clone()
    }

    fn advance_background(&self) {
        std::thread::yield_now();
    }

    fn contents(&self, path: &Path) -> Vec<u8> {
        let mut disk = self.1.borrow().new_handle();
        let file = disk.open(path, Open::Read).unwrap();
        let mut bytes = vec![0; disk.len(file).unwrap().try_into().unwrap()];
        disk.read(file, 0, &mut bytes).unwrap();
        bytes
    }
}

#[test]
#[ignore = "needs io_uring and direct I/O"]
fn a_log_keeps_its_contract_on_the_direct_disk() {
    let cases = [
        contract::appended_records_are_read_back_in_order,
        contract::all_records_survive_a_restart,
        contract::always_releases_replies_only_after_the_sync,
        contract::closing_makes_everything_durable,
    ];
    for case in cases {
        let mut fixture = Fixture::<DirectFolder>::new(row("hybrid"), "");
        fixture.apply(|settings| settings.fsync = Fsync::Always);
        case(&mut fixture);
    }
}

/// The backends that keep a log.
pub(super) fn logs() -> impl Iterator<Item = PersistenceEntry> {
    PERSISTENCE_MODES
        .iter()
        .copied()
        .filter(|entry| entry.name != "rdb")
}

/// Makes one module per disk with one test per case. Each test runs the case with every backend.
macro_rules! conforms {
    ($($module:ident: $test_folder:ty;)*) => { $(
        mod $module {
            use super::*;
            conforms!(@cases PERSISTENCE_MODES.iter().copied(), $test_folder:
                layout::a_base_written_without_a_log_can_be_used_as_a_log,
                layout::an_aborted_snapshot_leaves_the_previous_one,
                layout::unfinished_snapshots_of_dead_processes_are_removed,
                layout::each_backend_offers_its_abilities,
            );
            conforms!(@cases logs(), $test_folder:
                layout::records_that_need_no_sync_are_released_at_once,
                layout::a_truncated_file_stays_truncated,
                layout::the_longest_sync_that_replies_waited_for_is_reported_once,
                layout::a_new_base_replaces_the_older_files,
                layout::an_aborted_base_leaves_all_increments,
                layout::sizes_are_those_of_the_files,
                layout::replaced_files_are_kept_if_configured,
                layout::settings_can_change_while_the_log_runs,
                layout::times_are_annotated_once_a_second,
                layout::checksums_continue_after_a_restart,
                storing::a_log_begins_with_an_empty_base,
                storing::a_new_log_begins_with_the_existing_snapshot,
                storing::a_single_file_log_is_moved_into_the_folder,
                storing::a_single_file_log_that_was_already_moved_is_found,
                storing::files_without_a_manifest_are_refused,
                storing::a_broken_manifest_is_refused,
                storing::a_missing_file_is_refused,
                storing::a_shortened_earlier_file_is_refused,
                storing::a_log_whose_first_start_crashed_is_created_again,
                storing::a_torn_end_is_truncated_and_the_log_continues,
                storing::a_changed_file_is_refused,
                storing::a_manifest_without_increments_gets_one,
                storing::unfinished_files_are_removed,
                storing::a_log_switched_on_at_runtime_counts_once_its_base_is_complete,
                storing::switching_a_log_on_can_be_repeated_after_a_failure,
                storing::a_log_switched_on_at_runtime_replaces_an_older_one,
                storing::a_log_switched_off_before_its_base_is_complete_changes_nothing,
                storing::a_running_log_can_be_read_again,
            );
        }
    )* };
    (@cases $entries:expr, $test_folder:ty: $($group:ident::$case:ident,)*) => { $(
        #[test]
        fn $case() {
            for entry in $entries {
                crate::persistence::$group::$case(&mut Fixture::<$test_folder>::new(entry, stringify!($case)));
            }
        }
    )* };
}

conforms! {
    system: SystemFolder;
    simulated: SimulatedFolder;
}

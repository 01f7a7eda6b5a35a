//! The persistence backends of Dovetail: the suite for all backends, and the cases that know their files.

use super::fixture::Fixture;
use super::{SimulatedFolder, SystemFolder, example};
use dovetail_backends::persistence::PERSISTENCE_MODES;
use dovetail_seam::persistence::PersistenceEntry;

fn row(name: &str) -> PersistenceEntry {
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

//! The suite for stores of cold values.

#[doc(hidden)]
pub mod checkpoints;
#[doc(hidden)]
pub mod files;
mod fixture;
#[doc(hidden)]
pub mod scans;
#[doc(hidden)]
pub mod values;

#[cfg(test)]
mod built_in;

use std::process::Command;

/// Set in the environment of a process that runs a single case.
const ALONE: &str = "DOVETAIL_ISOLATED";

/// Tests the `ColdStore` of a `ColdStoreEntry`: `cold_store!(slots: STORE => values, scans, files, no_child, no_checkpoints);`.
///
/// An entry names the groups of cases that apply to its store:
///
/// - `values` and `scans`: all stores;
/// - `files`: stores that keep their values in files;
/// - `child` or `no_child`: whether a forked child may scan the store;
/// - `checkpoints` or `no_checkpoints`: whether the store has checkpoints. Each group fails for a store of the other kind.
#[macro_export]
macro_rules! cold_store {
    ($($(#[$condition:meta])? $module:ident: $entry:expr => $($group:ident),*);* $(;)?) => { $(
        $(#[$condition])?
        mod $module {
            use super::*;
            $( $crate::cold_store!(@$group $entry); )*
        }
    )* };
    (@values $entry:expr) => { $crate::cold_store!(@together $entry =>
        values::a_new_store_is_empty_and_has_nothing_to_do [],
        values::values_of_any_length_are_read_exactly [1],
        values::a_value_is_the_concatenation_of_its_parts [1],
        values::many_reads_end_once_each [1, 4],
        values::a_reused_handle_gives_the_new_value [1, 2],
        values::handles_stay_small [2],
        values::a_full_store_takes_values_as_soon_as_others_are_removed [],
        values::a_new_limit_applies_at_once_and_removes_nothing [6],
        values::waiting_until_ready_needs_no_iterations [],
        values::sizes_follow_the_values [],
        values::random_calls_agree_with_a_model [1, 2],
    ); };
    (@scans $entry:expr) => { $crate::cold_store!(@together $entry =>
        scans::a_scan_of_an_empty_store_ends [],
        scans::a_scan_in_slices_shows_each_value_once [1, 4],
        scans::a_blocking_scan_needs_no_iterations [1],
        scans::puts_and_reads_work_during_a_scan [1],
        scans::a_scan_can_be_ended_early [],
    ); };
    (@files $entry:expr) => {
        $crate::cold_store!(@together $entry =>
            files::written_values_are_counted [],
            files::the_space_of_removed_values_is_used_again [],
            files::the_files_stay_near_the_limit [],
            files::short_values_stay_near_the_limit_too [],
            files::a_damaged_value_gives_an_error [1, 7],
            files::a_folder_that_cannot_be_made_is_named_in_the_error [7],
            files::dropping_the_store_removes_its_files_and_no_others [],
            files::the_files_of_a_killed_process_are_removed [],
        );
        $crate::cold_store!(@alone $entry, COLD_STORE =>
            files::memory_is_bounded_however_fast_values_come [5],
            files::the_folder_is_locked_while_the_store_lives [7],
            files::failed_writes_lose_nothing_and_are_tried_again [3],
        );
    };
    (@child $entry:expr) => { $crate::cold_store!(@alone $entry, COLD_STORE =>
        scans::a_child_scans_while_its_parent_goes_on [1],
    ); };
    (@no_child $entry:expr) => { $crate::cold_store!(@together $entry =>
        scans::the_store_allows_no_child [],
    ); };
    (@checkpoints $entry:expr) => { $crate::cold_store!(@alone $entry, CHECKPOINTS =>
        checkpoints::a_start_has_the_values_of_the_instant_at_which_the_checkpoint_began [1],
        checkpoints::an_empty_store_has_a_checkpoint_too [1],
        checkpoints::a_checkpoint_is_held_until_another_is_committed [2],
        checkpoints::held_files_do_not_count_towards_the_limit [],
        checkpoints::scans_and_checkpoints_run_at_the_same_time [1],
        checkpoints::only_a_committed_checkpoint_prevents_an_empty_start [2],
        checkpoints::a_damaged_index_fails_the_start_and_changes_no_file [3],
        checkpoints::a_stale_or_foreign_index_gives_no_other_bytes [3],
        checkpoints::a_damaged_value_fails_no_start_and_no_checkpoint [4],
    ); };
    (@no_checkpoints $entry:expr) => { $crate::cold_store!(@alone $entry, COLD_STORE =>
        checkpoints::the_store_has_no_checkpoints_and_refuses_an_index [7],
    ); };
    (@together $entry:expr => $($group:ident::$case:ident $rules:tt,)*) => { $(
        #[test]
        fn $case() {
            $crate::rules::COLD_STORE.check(&$rules, || $crate::cold::$group::$case($entry));
        }
    )* };
    (@alone $entry:expr, $contract:ident => $($group:ident::$case:ident $rules:tt,)*) => { $(
        #[test]
        fn $case() {
            let path = concat!(module_path!(), "::", stringify!($case));
            $crate::rules::$contract.check(&$rules, move || {
                $crate::cold::alone(path, || $crate::cold::$group::$case($entry));
            });
        }
    )* };
}

/// Runs the test at `path` in a process of its own. That is for cases that fork, count memory or limit the size of files, and for
/// those that lock a folder again: a child of another test could hold the old lock for a moment.
pub fn alone(path: &str, case: fn()) {
    if std::env::var_os(ALONE).is_some() {
        return case();
    }
    let (_, name) = path.split_once("::").unwrap();
    // Without the trap, a write beyond the limit for files would kill the process.
    let output = Command::new("sh")
        .args(["-c", "trap '' XFSZ; exec \"$0\" \"$@\""])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", name, "--nocapture"])
        .env(ALONE, "1")
        .output()
        .unwrap();
    let written = [output.stdout, output.stderr].concat();
    let written = String::from_utf8_lossy(&written);
    assert!(
        output.status.success() && written.contains(" 1 passed"),
        "the case has failed in its own process:\n{written}"
    );
}

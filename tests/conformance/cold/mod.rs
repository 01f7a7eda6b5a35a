//! The suite for stores of cold values.

#[doc(hidden)]
pub mod files;
mod fixture;
#[doc(hidden)]
pub mod restarts;
#[doc(hidden)]
pub mod scans;
#[doc(hidden)]
pub mod values;

#[cfg(test)]
mod built_in;

use std::process::Command;

/// Set in the environment of a process that runs a single case.
const ALONE: &str = "DOVETAIL_ISOLATED";

/// Tests the `ColdStore` of a `ColdStoreEntry`: `cold_store!(slots: STORE => values, scans, files, no_child, no_keep);`.
///
/// An entry names the groups of cases that apply to its store:
///
/// - `values` and `scans`: all stores;
/// - `files`: stores that keep their values in files;
/// - `child` or `no_child`: whether a forked child may scan the store;
/// - `keep` or `no_keep`: whether the store can keep its values across a restart.
#[macro_export]
macro_rules! cold_store {
    ($($module:ident: $entry:expr => $($group:ident),*);* $(;)?) => { $(
        mod $module {
            use super::*;
            $( $crate::cold_store!(@$group $entry); )*
        }
    )* };
    (@values $entry:expr) => { $crate::cold_store!(@together $entry =>
        values::a_new_store_is_empty_and_has_nothing_to_do,
        values::values_of_any_length_are_read_exactly,
        values::a_value_is_the_concatenation_of_its_parts,
        values::many_reads_end_once_each,
        values::a_reused_handle_gives_the_new_value,
        values::handles_stay_small,
        values::a_full_store_takes_values_as_soon_as_others_are_removed,
        values::a_new_limit_applies_at_once_and_removes_nothing,
        values::waiting_until_ready_needs_no_iterations,
        values::sizes_follow_the_values,
        values::random_calls_agree_with_a_model,
    ); };
    (@scans $entry:expr) => { $crate::cold_store!(@together $entry =>
        scans::a_scan_of_an_empty_store_ends,
        scans::a_scan_in_slices_shows_each_value_once,
        scans::a_blocking_scan_needs_no_iterations,
        scans::puts_and_reads_work_during_a_scan,
        scans::a_scan_can_be_ended_early,
    ); };
    (@files $entry:expr) => {
        $crate::cold_store!(@together $entry =>
            files::written_values_are_counted,
            files::the_space_of_removed_values_is_used_again,
            files::the_files_stay_near_the_limit,
            files::short_values_stay_near_the_limit_too,
            files::a_damaged_value_gives_an_error,
            files::a_folder_that_cannot_be_made_is_named_in_the_error,
            files::dropping_the_store_removes_its_files_and_no_others,
            files::the_files_of_a_killed_process_are_removed,
        );
        $crate::cold_store!(@alone $entry =>
            files::memory_is_bounded_however_fast_values_come,
            files::the_folder_is_locked_while_the_store_lives,
            files::failed_writes_lose_nothing_and_are_tried_again,
        );
    };
    (@child $entry:expr) => { $crate::cold_store!(@alone $entry =>
        scans::a_child_scans_while_its_parent_goes_on,
    ); };
    (@no_child $entry:expr) => { $crate::cold_store!(@together $entry =>
        scans::the_store_allows_no_child,
    ); };
    (@keep $entry:expr) => { $crate::cold_store!(@alone $entry =>
        restarts::kept_values_come_back_under_their_handles,
        restarts::an_empty_store_can_be_kept,
        restarts::another_stamp_or_none_gives_an_empty_store,
        restarts::kept_values_come_back_once_at_most,
    ); };
    (@no_keep $entry:expr) => { $crate::cold_store!(@alone $entry =>
        restarts::the_store_says_that_it_keeps_nothing,
    ); };
    (@together $entry:expr => $($group:ident::$case:ident,)*) => { $(
        #[test]
        fn $case() {
            $crate::cold::$group::$case($entry);
        }
    )* };
    (@alone $entry:expr => $($group:ident::$case:ident,)*) => { $(
        #[test]
        fn $case() {
            let path = concat!(module_path!(), "::", stringify!($case));
            $crate::cold::alone(path, || $crate::cold::$group::$case($entry));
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
        "{written}"
    );
}

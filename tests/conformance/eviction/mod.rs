//! The suite for eviction policies, which runs them on a simple cache. The built-in ones are also compared with
//! textbook algorithms, and run with the real keyspace.

#[doc(hidden)]
pub mod cases;
mod model;
mod traces;

#[cfg(test)]
mod built_in {
    use super::{cases, each, example};
    use dovetail_backends::eviction::POLICIES;
    use dovetail_seam::eviction::{PolicyEntry, Touch};
    use dovetail_tests::setup::cases_by_depth;

    pub(super) fn row(name: &str) -> PolicyEntry {
        *POLICIES.iter().find(|row| row.name == name).unwrap()
    }

    crate::eviction_policy!(@table every_policy: POLICIES =>);
    crate::eviction_policy!(documented_example: example::LARGEST);

    #[cfg(feature = "slow-tests")]
    crate::eviction_policy!(@cases POLICIES =>
        memory_stays_limited_while_keys_come_and_go [4],
        memory_stays_limited_while_the_same_keys_return [4],
        memory_is_released_even_if_no_key_is_added [4],
        ghosts_of_tiny_keys_do_not_displace_large_values [4],
    );

    /// The limits are much lower than those of the suite: a word per key, or a linked entry for a policy that hears of
    /// hits. A quarter more allows for partly filled blocks.
    #[test]
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    fn memory_per_key_is_as_small_as_documented() {
        each(POLICIES, |row| {
            let entry = match row.touch {
                // It also has a B-tree.
                Touch::Call if row.name == "gdsf" => 72,
                Touch::Call => 40,
                _ => 8,
            };
            cases::assert_memory_per_key(cases::memory_of_full_cache(row), entry * 5 / 4, entry);
        });
    }

    #[test]
    fn policies_do_not_depend_on_notice_of_deletions() {
        let mut rows = Vec::from_iter(POLICIES.iter().copied().filter(|row| row.removes));
        rows.iter_mut().for_each(|row| row.removes = false);
        each(&rows, cases::deleted_and_changed_keys_do_no_harm);
        each(&rows, cases::keys_with_the_same_hash_are_all_evicted);

        let some = Vec::from_iter(cases_by_depth(1, rows));
        each(&some, cases::memory_stays_limited_while_keys_come_and_go);
        each(&some, cases::memory_is_released_even_if_no_key_is_added);
    }

    #[test]
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    fn each_parameter_takes_effect_and_works_at_both_ends_of_its_range() {
        let trace = super::traces::skewed(3000, 1);
        for row in POLICIES {
            for parameter in row.parameters {
                let victims = [parameter.min, parameter.max].map(|value| {
                    let mut fixture =
                        super::model::PolicyFixture::tuned(*row, parameter.name, value);
                    let mut gone = Vec::new();
                    for &id in &trace {
                        fixture.access_with_size(id, 3, 60, &mut gone);
                    }
                    gone
                });
                assert!(
                    victims[0] != victims[1],
                    "{} of {}",
                    parameter.name,
                    row.name
                );
            }
        }
    }
}
#[cfg(test)]
#[path = "../../../engine/seam/src/eviction/example.rs"]
mod example;
#[cfg(test)]
mod keyspace;
#[cfg(test)]
mod patterns;
#[cfg(test)]
mod quality;
#[cfg(test)]
mod std_collections;
#[cfg(test)]
mod textbook;

use dovetail_seam::eviction::PolicyEntry;
use std::panic::resume_unwind;
use std::thread;

/// Runs a case with each policy. It runs in a thread with the name of the policy, so a panic shows that name.
pub fn each(rows: &[PolicyEntry], case: fn(PolicyEntry)) {
    for &row in rows {
        let thread = thread::Builder::new().name(row.name.to_owned());
        if let Err(panic) = thread.spawn(move || case(row)).unwrap().join() {
            resume_unwind(panic);
        }
    }
}

/// Tests the `EvictionPolicy` of a `PolicyEntry`: `eviction_policy!(two_choices: TWO_CHOICES);`.
#[macro_export]
macro_rules! eviction_policy {
    ($($module:ident: $entry:expr);* $(;)?) => {
        $($crate::eviction_policy!(@table $module: &[$entry] =>
            memory_per_key_and_per_remembered_key_is_limited [4],
            memory_stays_limited_while_keys_come_and_go [4],
            memory_stays_limited_while_the_same_keys_return [4],
            memory_is_released_even_if_no_key_is_added [4],
            ghosts_of_tiny_keys_do_not_displace_large_values [4],
        );)*
    };
    (@table $module:ident: $entrys:expr => $($more:ident $rules:tt,)*) => {
        mod $module {
            use super::*;
            $crate::eviction_policy!(@cases $entrys =>
                no_victim_is_named_exactly_when_all_keys_are_gone [1],
                a_named_victim_that_stays_must_be_added_again [1],
                steps_per_eviction_are_limited_if_all_keys_are_hot [2],
                steps_per_eviction_are_limited_if_hot_keys_stay_hot [2],
                the_step_limit_does_not_change_the_victims [2],
                deleted_and_changed_keys_do_no_harm [3],
                keys_with_the_same_hash_are_all_evicted [3],
                adding_a_key_twice_equals_adding_it_once [],
                hits_of_keys_that_have_not_entered_are_ignored [],
                victims_are_found_whatever_the_capacity [1],
                a_refused_key_may_enter_later [6],
                an_empty_database_costs_next_to_nothing [4],
                $($more $rules,)*
            );
        }
    };
    (@cases $entrys:expr => $($case:ident $rules:tt,)*) => { $(
        #[test]
        fn $case() {
            $crate::rules::EVICTION_POLICY.check(&$rules, || {
                $crate::eviction::each($entrys, $crate::eviction::cases::$case);
            });
        }
    )* };
}

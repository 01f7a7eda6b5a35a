//! Checks that every eviction policy keeps the contract of its trait: with a simple cache, in comparison with
//! textbook algorithms, and with the real keyspace.

mod cases;
mod keyspace;
mod model;
mod quality;
mod textbook;
mod traces;

/// Makes one module per policy with one test per case.
macro_rules! conforms {
    ($($module:ident: $name:literal;)*) => {
        $( mod $module {
            conforms!(@cases $name:
                no_victim_is_named_exactly_when_all_keys_are_gone,
                a_named_victim_that_stays_must_be_added_again,
                steps_per_eviction_are_limited_if_all_keys_are_hot,
                steps_per_eviction_are_limited_if_hot_keys_stay_hot,
                the_step_limit_does_not_change_the_victims,
                deleted_and_changed_keys_do_no_harm,
                keys_with_the_same_hash_are_all_evicted,
                adding_a_key_twice_equals_adding_it_once,
                memory_stays_limited_while_keys_come_and_go,
                memory_stays_limited_while_the_same_keys_return,
                memory_is_released_even_if_no_key_is_added,
                a_policy_uses_about_one_word_per_key_and_one_per_remembered_key,
            );
        } )*

        #[test]
        fn no_policy_is_left_out() {
            let rows = dovetail_backends::eviction::POLICIES.iter().map(|row| row.name);
            assert!(rows.eq([$($name),*]));
        }
    };
    (@cases $name:literal: $($case:ident,)*) => { $(
        #[test]
        fn $case() {
            super::cases::$case($name);
        }
    )* };
}

conforms! {
    random: "random";
    ttl: "ttl";
    lru: "lru";
    lrm: "lrm";
    lfu: "lfu";
    hyperbolic: "hyperbolic";
    exact_lru: "exact-lru";
    sieve: "sieve";
    s3fifo: "s3fifo";
    wtinylfu: "wtinylfu";
}

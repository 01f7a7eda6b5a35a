//! Checks that every type of values keeps the contract in `dovetail_seam::value_type`.
//!
//! Shape: `members` has a row for each type, and for each form in which a type stores its values. Every case runs
//! with every row, on an engine in this process.

mod cases;
mod damage;
mod items;
mod members;
mod rig;

/// Makes one module per member with one test per case.
macro_rules! conforms {
    ($($member:ident),* $(,)?) => { $(
        mod $member {
            conforms!(@cases $member:
                cases::a_restored_value_equals_the_dumped_one,
                cases::saving_in_parts_equals_saving_at_once,
                cases::its_commands_rebuild_the_value,
                cases::a_copy_is_independent,
                cases::each_change_changes_the_digest_and_no_read_does,
                cases::the_reported_memory_is_plausible,
                cases::draining_ends,
                damage::a_damaged_payload_is_refused_or_gives_a_usable_value,
            );
        }
    )* };
    (@cases $member:ident: $($group:ident::$case:ident,)*) => { $(
        #[test]
        fn $case() {
            super::$group::$case(&super::members::$member());
        }
    )* };
}

/// Declares the tests of the members, and checks that no type of a module lacks a member.
macro_rules! members {
    ($($member:ident),* $(,)?) => {
        conforms!($($member),*);

        #[test]
        fn every_type_of_every_module_is_a_member() {
            let tested = [$(members::$member().type_name),*];
            for known in dovetail_engine::MODULES.iter().flat_map(|module| module.types) {
                assert!(tested.contains(&known.name.as_str()), "{} has no row", known.name);
            }
        }
    };
}

members! {
    string, long_string, list, long_list, hash, long_hash, set, long_set, sorted_set, long_sorted_set, stream, long_stream,
    opaque, long_opaque, json, long_json, bloom, long_bloom, valkey_bloom, cuckoo, long_cuckoo, count_min, long_count_min,
    top_k, long_top_k, t_digest, long_t_digest, series, uncompressed_series, long_series, vector_set, reduced_vector_set,
    long_vector_set, suggestions, long_suggestions,
}

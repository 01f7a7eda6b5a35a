//! Checks that every index keeps the contract of its trait, by comparing it with a plain model under random changes.

mod cases;
mod model;
mod rig;

/// Makes one module per member with one test per case: those for all members, and those that follow its name.
macro_rules! conforms {
    ($($member:ident: $($own:ident),*;)*) => {
        $( mod $member {
            conforms!(@cases $member:
                each_change_is_visible_to_the_next_call,
                searches_find_what_the_model_finds,
                a_search_finds_all_that_has_not_changed_since_it_began,
                few_steps_do_a_small_part_of_a_search_or_of_freeing,
                the_seed_changes_no_result,
                values_and_conditions_of_other_kinds_are_ignored,
                $($own,)*
            );
        } )*

        #[test]
        fn no_member_is_left_out() {
            let rows = dovetail_indexes::INDEXES.iter().map(|row| row.name);
            assert!(rows.eq([$(stringify!($member)),*]));
        }
    };
    (@cases $member:ident: $($case:ident,)*) => { $(
        #[test]
        fn $case() {
            super::cases::$case(super::rig::member(stringify!($member)));
        }
    )* };
}

conforms! {
    text: patterns_select_their_words_in_order, occurrences_are_those_of_the_document;
    tags: patterns_select_their_words_in_order, occurrences_are_those_of_the_document;
    numbers: ;
    places: ;
    shapes: ;
    flat: the_nearest_documents_come_first;
    hnsw: the_nearest_documents_come_first;
}

//! The suite for indexes, which compares them with a plain model under random changes.

#[doc(hidden)]
pub mod cases;
mod fixture;
mod model;

/// Tests the `FieldIndex` of a `&'static IndexType`: `index!(signs: &SIGNS => vectors);`.
///
/// Add `=> terms` for an index of text or tags, and `=> vectors` for one of vectors.
#[macro_export]
macro_rules! index {
    ($($module:ident: $entry:expr $(=> $group:ident)?);* $(;)?) => { $(
        mod $module {
            use super::*;
            $crate::index!(@cases $entry =>
                each_change_is_visible_to_the_next_call [1],
                searches_find_what_the_model_finds [2],
                a_search_finds_all_that_has_not_changed_since_it_began [3],
                few_steps_do_a_small_part_of_a_search_or_of_freeing [4],
                the_seed_changes_no_result [5],
                numbers_come_in_order [],
                values_and_conditions_of_other_kinds_are_ignored [6],
            );
            $($crate::index!(@$group $entry);)?
        }
    )* };
    (@terms $entry:expr) => { $crate::index!(@cases $entry =>
        patterns_select_their_terms_in_order [],
        occurrences_are_those_of_the_document [],
    ); };
    (@vectors $entry:expr) => { $crate::index!(@cases $entry =>
        the_nearest_documents_come_first [2, 8],
        a_lossy_index_gives_lower_bounds_and_leaves_out_nothing_that_may_be_near [8],
    ); };
    (@cases $entry:expr => $($case:ident $rules:tt,)*) => { $(
        #[test]
        fn $case() {
            $crate::rules::FIELD_INDEX.check(&$rules, || $crate::indexes::cases::$case($entry));
        }
    )* };
}

#[cfg(test)]
mod built_in {
    use dovetail_indexes::INDEXES;
    use dovetail_seam::index::IndexType;

    fn row(name: &str) -> &'static IndexType {
        INDEXES.iter().find(|row| row.name == name).unwrap()
    }

    /// Tests these indexes, and checks that they are all.
    macro_rules! indexes {
        ($($name:ident $(=> $group:ident)?;)*) => {
            crate::index!($($name: row(stringify!($name)) $(=> $group)?;)*);

            #[test]
            fn no_index_is_left_out() {
                assert!(INDEXES.iter().map(|row| row.name).eq([$(stringify!($name)),*]));
            }
        };
    }

    indexes! {
        text => terms;
        tags => terms;
        numbers;
        geo;
        shapes;
        flat => vectors;
        hnsw => vectors;
    }
}

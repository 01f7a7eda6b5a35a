//! The suite for value types. Its cases run on an engine in this process.

#[doc(hidden)]
pub mod cases;
#[doc(hidden)]
pub mod damage;
mod fixture;
mod items;

#[cfg(test)]
mod built_in;

use dovetail_engine::command::Module;
use dovetail_tests::generate::{Command, words};

/// A value of one type, for [`value_type!`](crate::value_type). All commands name the key `k`.
#[derive(Debug)]
pub struct Sample {
    /// The reply of TYPE.
    type_name: &'static str,
    /// The commands that make the value.
    build: Vec<Command>,
    /// Commands that show the value and do not change it.
    reads: Vec<Command>,
    /// Commands of which each one changes the value a little, in this order.
    changes: Vec<Command>,
    /// Whether the value is so large that it must be saved in parts.
    is_long: bool,
    /// The modules of the engine.
    modules: &'static [&'static Module],
}

impl Sample {
    /// The value that `build` makes, and for which TYPE replies `type_name`. `reads` show it, and each of `changes`
    /// changes it a little. Commands are separated by `; `.
    #[must_use]
    pub fn new(type_name: &'static str, build: &str, reads: &str, changes: &str) -> Self {
        Self {
            type_name,
            build: commands(build),
            reads: commands(reads),
            changes: commands(changes),
            is_long: false,
            modules: dovetail_engine::MODULES,
        }
    }

    /// The same sample in an engine with these modules instead of the built-in ones.
    #[must_use]
    pub fn with_modules(self, modules: &'static [&'static Module]) -> Self {
        Self { modules, ..self }
    }
}

/// Splits commands at `; `.
fn commands(text: &str) -> Vec<Command> {
    text.split_terminator("; ").map(words).collect()
}

/// Tests a `ValueType` with a [`Sample`](crate::Sample) of it:
/// `value_type!(counter: Sample::new("MyCounter", "C.ADD k 5", "C.GET k", "C.ADD k 1").with_modules(MODULES));`.
#[macro_export]
macro_rules! value_type {
    ($($(#[$needs:meta])? $module:ident: $sample:expr);* $(;)?) => { $(
        mod $module {
            use super::*;
            $crate::value_type!(@cases [$(#[$needs])?] $sample =>
                cases::a_restored_value_equals_the_dumped_one [1],
                cases::saving_in_parts_equals_saving_at_once [2],
                cases::its_commands_rebuild_the_value [1],
                cases::a_copy_is_independent [1, 4],
                cases::each_change_changes_the_digest_and_no_read_does [],
                cases::the_reported_memory_is_plausible [],
                cases::draining_ends [5],
                cases::defragmenting_changes_nothing_and_pauses [6],
                damage::a_damaged_payload_is_refused_or_gives_a_usable_value [3],
            );
        }
    )* };
    (@cases $needs:tt $sample:expr => $($group:ident::$case:ident $rules:tt,)*) => {
        $($crate::value_type!(@case $needs $sample => $group::$case $rules);)*
    };
    (@case [$(#[$needs:meta])?] $sample:expr => $group:ident::$case:ident $rules:tt) => {
        #[test]
        $(#[$needs])?
        fn $case() {
            $crate::rules::VALUE_TYPE.check(&$rules, || $crate::value_types::$group::$case(&$sample));
        }
    };
}

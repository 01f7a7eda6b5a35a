//! The Lua libraries for scripts, except the `redis` table.

mod bit;
mod cjson;
mod cmsgpack;
mod lua_struct;
mod strings;

pub(super) use cjson::Settings as JsonSettings;
pub(super) use strings::{add_pattern_helpers, guard_strings};

use crate::api::Lua;
use crate::numbers::exact_integer;
use crate::raise::Result;
use crate::sys::{Table, Value};

/// How many values a function may return.
const RESULTS_MAX: usize = 7900;
/// The first size of the buffer in which a function builds its result, in bytes.
const OUTPUT_BYTES: usize = 2048;

/// Adds the libraries that Redis has and Lua does not to `globals`.
pub(super) fn add_libraries(lua: &Lua<'_>, globals: Table<'_>) -> Result<()> {
    lua.define_with(globals, "bit", || bit::push_library(lua))?;
    lua.define_with(globals, "cjson", || cjson::push_library(lua))?;
    lua.define_with(globals, "cmsgpack", || cmsgpack::push_library(lua))?;
    lua.define_with(globals, "struct", || lua_struct::push_library(lua))
}

/// The keys of a table that has only positive integers as keys.
#[derive(Clone, Copy)]
struct Indexes {
    count: i32,
    /// 0 for an empty table.
    highest: i32,
}

impl Indexes {
    /// `None` if `table` has any other key. Needs [`PAIR_SLOTS`](crate::sys::PAIR_SLOTS) free slots.
    fn of(table: Table<'_>) -> Option<Self> {
        let mut indexes = Self {
            count: 0,
            highest: 0,
        };
        let visited = table.try_for_each(|key, _| {
            let Value::Number(key) = key else {
                return Err(());
            };
            let Some(Ok(index @ 1..)) = exact_integer(key).map(i32::try_from) else {
                return Err(());
            };
            indexes.count += 1;
            indexes.highest = indexes.highest.max(index);
            Ok(())
        });
        visited.is_ok().then_some(indexes)
    }
}

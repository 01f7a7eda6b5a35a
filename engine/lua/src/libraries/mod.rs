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
use crate::raise::{Error, Result};
use crate::sys::{Table, Value};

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
    fn of(lua: &Lua<'_>, table: Table<'_>) -> Result<Option<Self>> {
        let mut indexes = Self {
            count: 0,
            highest: 0,
        };
        let visited = lua.traverse(table, |key, _| {
            let Value::Number(key) = key else {
                return Err(Stop::OtherKey);
            };
            let Some(Ok(index @ 1..)) = exact_integer(key).map(i32::try_from) else {
                return Err(Stop::OtherKey);
            };
            indexes.count += 1;
            indexes.highest = indexes.highest.max(index);
            Ok(())
        });

        match visited {
            Ok(()) => Ok(Some(indexes)),
            Err(Stop::OtherKey) => Ok(None),
            Err(Stop::Failed(error)) => Err(error),
        }
    }
}

/// Why [`Indexes::of`] ends its traversal early.
enum Stop {
    OtherKey,
    Failed(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

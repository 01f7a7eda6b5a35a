//! The Lua libraries for scripts, except the `redis` table.

mod bit;
mod cjson;
mod cmsgpack;
mod lua_struct;
mod strings;

pub(super) use cjson::Settings as JsonSettings;
pub(super) use strings::{add_pattern_helpers, guard_strings};

use crate::api::Lua;
use crate::raise::Result;
use crate::sys::Table;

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

//! The Lua libraries for scripts, except the `redis` table.

mod bit;
mod cjson;
mod cmsgpack;
mod lua_struct;
mod strings;

pub(super) use bit::bit;
pub(super) use cjson::{Settings as JsonSettings, cjson};
pub(super) use cmsgpack::cmsgpack;
pub(super) use lua_struct::lua_struct;
pub(super) use strings::long_texts;

use crate::call::define;
use crate::raise;
use mlua::{Lua, Table, Value};

/// The parts of Lua's base library that scripts can use; prelude.lua replaces some of them.
const BASE: &[&str] = &[
    "_VERSION",
    "assert",
    "collectgarbage",
    "coroutine",
    "error",
    "gcinfo",
    "getmetatable",
    "ipairs",
    "math",
    "rawequal",
    "select",
    "setmetatable",
    "string",
    "table",
    "tonumber",
    "tostring",
    "type",
    "unpack",
];

/// Copies the parts of Lua's base library that scripts may use to `globals`.
pub(super) fn copy_base(lua: &Lua, globals: &Table) -> mlua::Result<()> {
    let all = lua.globals();
    for name in BASE {
        globals.raw_set(*name, all.raw_get::<Value>(*name)?)?;
    }
    let string: Table = all.raw_get("string")?;
    define(lua, &string, "rep", strings::repeat)?;
    // Disable `string.dump`: scripts may not load byte code, which can crash the VM, so they may not create it
    // either.
    define::<()>(lua, &string, "dump", |call| {
        Err(raise::text(call.lua, "unable to dump given function"))
    })
}

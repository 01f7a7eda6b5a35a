//! How often a script yields a [`Yield::Tick`](super::Yield::Tick), at which the server can answer other clients or
//! kill it.
//!
//! Lua code yields after a number of instructions. An instruction that works on a long string takes long, so this
//! number shrinks when the script gets such a string, and when the executor has waited long for a tick. Functions that
//! are written in Rust count their own [`Steps`].

use super::lua_vm::call_from_hook;
use mlua::Lua;

/// How many instructions run between two ticks at most.
pub(super) const INSTRUCTIONS_MAX: u32 = 10_000;
/// How many instructions run between two ticks while they are slow. The number doubles with each tick that comes soon.
pub(super) const INSTRUCTIONS_MIN: u32 = 20;
/// From this length on, a string makes instructions slow.
pub(super) const LONG_BYTES: usize = 128 * 1024;
/// Each new coroutine counts its instructions from zero, so there is also a tick after so many new ones.
pub(super) const COROUTINES: u32 = 32;
/// How many steps a function makes between two ticks.
const STEPS: usize = 16 * 1024;
/// The registry name of the function that yields a tick. Its argument says whether the next one must come soon.
pub(super) const TICK: &str = "tick";

/// The work of one call of a function. A step takes about as long as an instruction: a byte that is matched, read or
/// written.
pub(super) struct Steps<'a> {
    lua: &'a Lua,
    next_tick: usize,
}

impl<'a> Steps<'a> {
    pub(super) const fn new(lua: &'a Lua) -> Self {
        Self {
            lua,
            next_tick: STEPS,
        }
    }

    /// Notes that the function has made `done` steps in total, and yields a tick if one is due. An error if the
    /// script is killed.
    #[inline]
    pub(super) fn reach(&mut self, done: usize) -> mlua::Result<()> {
        if done < self.next_tick {
            return Ok(());
        }
        self.next_tick = done + STEPS;
        call_from_hook(self.lua, TICK, false)
    }
}

/// Notes that a function gives the script a string of `len` bytes; a long one makes ticks more frequent. An error if
/// the script is killed.
pub(super) fn note_string(lua: &Lua, len: usize) -> mlua::Result<()> {
    match len < LONG_BYTES {
        true => Ok(()),
        false => call_from_hook(lua, TICK, true),
    }
}

//! How often a script yields a [`Yield::Tick`](super::Yield::Tick), at which the server can answer other clients or
//! kill it.
//!
//! Lua code yields after a certain number of instructions. Instructions on long strings are slow, so this number
//! shrinks when the script gets a long string, or when a tick comes late. Library functions that are written in Rust
//! count their own [`Steps`].
//!
//! Work can also hide from the count of instructions: in other coroutines, and in C functions that call C functions. As
//! soon as a script makes either possible, calls are counted too ([`Watch`](crate::link::Watch)).

use crate::api::Lua;
use crate::raise::Result;

/// The maximum number of Lua instructions between two ticks (yields to the executor).
pub(super) const INSTRUCTIONS_MAX: u32 = 10_000;
/// The number of Lua instructions between two ticks while instructions are slow. It doubles after each tick that is
/// on time.
pub(super) const INSTRUCTIONS_MIN: u32 = 20;
/// A script that gets a string of at least this length yields more often, because instructions on it may be slow.
pub(super) const LONG_BYTES: usize = 128 * 1024;
/// A script also yields when its calls of Lua's own functions may have taken this many steps together. The hook does not
/// see these calls, which count as one instruction, or as none if another C function makes them.
pub(super) const BUILTIN_STEPS_MAX: usize = 8_000_000;
/// The least steps that such a call is charged if it may call other functions.
pub(super) const CALL_STEPS: usize = BUILTIN_STEPS_MAX / 2000;
/// The steps that a new coroutine is charged, because it counts its instructions from zero.
pub(super) const COROUTINE_STEPS: usize = BUILTIN_STEPS_MAX / 32;
/// The steps for reading one entry of a table.
pub(super) const ENTRY_STEPS: usize = 8;
/// A traversal skips this many bytes of empty slots in one step.
const EMPTY_BYTES_PER_STEP: usize = 64;
/// How many steps a library function written in Rust makes between two ticks (yields to the executor).
const STEPS: usize = 16 * 1024;

/// Counts the work of one call of a Rust library function, so that it yields regularly. A step is one byte matched,
/// read or written, and takes about as long as a Lua instruction.
pub(super) struct Steps<'a> {
    lua: &'a Lua<'a>,
    next_tick: usize,
}

impl<'a> Steps<'a> {
    pub(super) const fn new(lua: &'a Lua<'a>) -> Self {
        Self {
            lua,
            next_tick: STEPS,
        }
    }

    /// Notes that the function has made `done` steps in total, and yields a tick if one is due. An error if the
    /// script is killed.
    #[inline]
    pub(super) fn reach(&mut self, done: usize) -> Result<()> {
        if done < self.next_tick {
            return Ok(());
        }
        self.next_tick = done + STEPS;
        self.lua.link().tick(self.lua)
    }
}

/// The most steps that a traversal spends on empty slots. A table keeps its slots when its keys are removed, and Lua does
/// not tell how many it has, so this assumes that the table fills the heap.
#[inline]
pub(super) fn empty_slot_steps(lua: &Lua<'_>) -> usize {
    lua.heap().used() / EMPTY_BYTES_PER_STEP
}

/// Notes that a function gives the script a string of `len` bytes; a long one makes ticks more frequent. An error if
/// the script is killed.
pub(super) fn note_string(lua: &Lua<'_>, len: usize) -> Result<()> {
    if len >= LONG_BYTES {
        lua.link().tick(lua)?;
        lua.link().hurry(lua);
    }
    Ok(())
}

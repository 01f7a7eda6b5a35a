//! The guards of the `table` library, whose functions loop without running an instruction.

use crate::api::Lua;
use crate::call::string_len;
use crate::link::Watch;
use crate::numbers::truncated_to_i32;
use crate::pace;
use crate::raise::Result;
use crate::sandbox::refuse_proxy;
use crate::stored::Stored;
use crate::sys::{Return, Table, Value};

/// The positions that `table.insert` accepts. Lua moves all that stands behind the position, even if that is nothing,
/// and keeps 32 bits of it.
const INSERT_POSITIONS: std::ops::Range<f64> = -1e5..2_147_483_648.0;
/// `table.sort` runs without interruption if it takes at most this many steps in the worst case. That allows 8,192 numbers.
const SORT_STEPS_MAX: usize = 1 << 24;
/// How many bytes of two strings are compared in one step.
const COMPARED_BYTES_PER_STEP: usize = 16;

/// Replaces the functions of the library `table` that could run too long, or write to a proxy.
pub(super) fn guard_tables(lua: &Lua<'_>, library: Table<'_>) -> Result<()> {
    lua.push_less_than();
    lua.push_guard(less_than);
    Stored::LessThan.pop(lua);

    lua.guard(
        library,
        &[
            ("concat", concat),
            ("foreach", for_each),
            ("foreachi", for_each),
            ("insert", insert),
            ("remove", remove),
            ("sort", sort),
        ],
    )?;
    lua.define(library, &[("maxn", highest_index)])
}

/// `table.insert`, which ignores metatables too.
fn insert(lua: &mut Lua<'_>) -> Result<Return> {
    refuse_proxy(lua)?;
    if lua.arg_count() <= 2 {
        return Ok(Return::Builtin);
    }
    let len = list_len(lua)?;
    let position = lua.arg_as_number(1).unwrap_or(0.0);
    if !INSERT_POSITIONS.contains(&position) {
        return Err(lua.bad(2, "position out of bounds"));
    }
    lua.builtin(len + truncated_to_i32(position.min(0.0)).unsigned_abs() as usize)
}

/// `table.remove`, which moves all elements after the position.
fn remove(lua: &mut Lua<'_>) -> Result<Return> {
    match lua.given(1) {
        Some(_) => lua.builtin(list_len(lua)?),
        None => Ok(Return::Builtin),
    }
}

/// The length of the first argument, for a function that visits each index. A few scattered keys can give a table a length
/// of billions, so a length that could not fit in the heap is an error.
fn list_len(lua: &Lua<'_>) -> Result<usize> {
    let len = lua.table(0)?.border();
    if len > lua.heap().used() {
        return Err(lua.bad(1, "table is too sparse"));
    }
    Ok(len)
}

/// `table.concat`.
fn concat(lua: &mut Lua<'_>) -> Result<Return> {
    let Some(Value::Table(list)) = lua.arg(0) else {
        return Ok(Return::Builtin);
    };
    let index = |arg| lua.arg_as_number(arg).map(truncated_to_i32);
    let count = match (index(2), index(3)) {
        (None, None) => list.border(),
        (first, Some(last)) => last.abs_diff(first.unwrap_or(1)) as usize,
        (Some(first), None) => list.border() + first.min(0).unsigned_abs() as usize,
    };
    lua.builtin(count.saturating_mul(pace::ENTRY_STEPS))
}

/// `table.maxn`: the highest positive number among the keys, or 0.
fn highest_index(lua: &mut Lua<'_>) -> Result<Return> {
    let mut highest = 0.0;
    lua.traverse(lua.table(0)?, |key, _| {
        if let Value::Number(key) = key
            && key > highest
        {
            highest = key;
        }
        Result::Ok(())
    })?;
    lua.result(Value::Number(highest))
}

/// `table.foreach` and `table.foreachi`.
fn for_each(lua: &mut Lua<'_>) -> Result<Return> {
    let len = list_len(lua)?;
    lua.watch_callback(1);
    lua.builtin(pace::CALL_STEPS + len + pace::empty_slot_steps(lua))
}

/// `table.sort`.
fn sort(lua: &mut Lua<'_>) -> Result<Return> {
    let len = list_len(lua)?;
    if lua.given(1).is_some() {
        lua.watch_callback(1);
        return lua.builtin(pace::CALL_STEPS + len);
    }
    if let Some(steps) = quick_sort_steps(lua, lua.table(0)?, len) {
        return lua.builtin(steps);
    }

    // This function gives the same order and the same errors as none, but it can yield.
    lua.push_arg(0);
    Stored::LessThan.push(lua);
    Ok(Return::BuiltinWithPushed)
}

/// The most steps for sorting `list` without an order function. `None` if that could be too many.
fn quick_sort_steps(lua: &Lua<'_>, list: Table<'_>, len: usize) -> Option<usize> {
    // Lua's quicksort is quadratic for some inputs.
    let comparisons = len.saturating_mul(len) / 4;
    if comparisons > SORT_STEPS_MAX {
        return None;
    }

    // Comparing different types is an error, so the first element tells what is compared.
    let len_at = |index| {
        list.get_index(index);
        lua.pop_with(string_len)
    };
    list.get_index(1);
    let longest = lua.pop_with(|first| match first {
        Value::Table(_) => None,
        Value::String(_) => (1..).take(len).map(len_at).max(),
        _ => Some(0),
    })?;

    let steps = comparisons.saturating_mul(1 + longest / COMPARED_BYTES_PER_STEP);
    (steps <= SORT_STEPS_MAX).then_some(steps)
}

/// The guard of [`Stored::LessThan`].
fn less_than(lua: &mut Lua<'_>) -> Result<Return> {
    let bytes = match lua.arg(0) {
        Some(Value::String(text)) => text.len(),
        Some(Value::Table(_)) => {
            // The metamethod `__lt` can be a C function.
            lua.link().watch_calls(lua, Watch::Callbacks);
            0
        }
        _ => 0,
    };
    lua.builtin(2 * pace::ENTRY_STEPS + bytes)
}

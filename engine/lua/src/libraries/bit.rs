//! The `bit` library: 32-bit operations on numbers.

use crate::call::{Call, define};
use mlua::{Lua, Table};

/// Adding this number to a double moves its rounded integer value, modulo 2^32, into the low 32 bits.
const MAGIC: f64 = 6_755_399_441_055_744.0;

/// Creates the Lua table `bit` with its functions.
pub(crate) fn bit(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let add = |name, run: fn(&Call<'_>) -> mlua::Result<f64>| define(lua, &table, name, run);
    add("tobit", |call| Ok(signed(bits(call, 0)?)))?;
    add("bnot", |call| Ok(signed(!bits(call, 0)?)))?;
    add("bswap", |call| Ok(signed(bits(call, 0)?.swap_bytes())))?;
    add("band", |call| combine(call, |a, b| a & b))?;
    add("bor", |call| combine(call, |a, b| a | b))?;
    add("bxor", |call| combine(call, |a, b| a ^ b))?;
    add("lshift", |call| shift(call, |value, by| value << by))?;
    add("rshift", |call| shift(call, |value, by| value >> by))?;
    add("arshift", |call| {
        shift(call, |value, by| {
            (value.cast_signed() >> by).cast_unsigned()
        })
    })?;
    add("rol", |call| shift(call, u32::rotate_left))?;
    add("ror", |call| shift(call, u32::rotate_right))?;
    define(lua, &table, "tohex", hex)?;
    Ok(table)
}

/// The low 32 bits of argument `index`.
#[expect(clippy::cast_possible_truncation, reason = "the low bits are wanted")]
fn bits(call: &Call<'_>, index: usize) -> mlua::Result<u32> {
    Ok((call.number(index)? + MAGIC).to_bits() as u32)
}

fn signed(value: u32) -> f64 {
    f64::from(value.cast_signed())
}

/// Applies `operator` to all arguments from left to right.
fn combine(call: &Call<'_>, operator: impl Fn(u32, u32) -> u32) -> mlua::Result<f64> {
    let mut value = bits(call, 0)?;
    for index in 1..call.args.len() {
        value = operator(value, bits(call, index)?);
    }
    Ok(signed(value))
}

fn shift(call: &Call<'_>, operator: impl Fn(u32, u32) -> u32) -> mlua::Result<f64> {
    Ok(signed(operator(bits(call, 0)?, bits(call, 1)? & 31)))
}

/// `bit.tohex(value, digits)`: the last digits of `value`, in upper case if `digits` is negative.
fn hex(call: &Call<'_>) -> mlua::Result<String> {
    let value = bits(call, 0)?;
    let digits = match call.args.len() {
        1 => 8,
        _ => bits(call, 1)?.cast_signed(),
    };
    let text = match digits {
        ..0 => format!("{value:08X}"),
        _ => format!("{value:08x}"),
    };
    debug_assert_eq!(text.len(), 8, "a number of 32 bits has eight digits");
    Ok(text[8 - digits.unsigned_abs().min(8) as usize..].to_owned())
}

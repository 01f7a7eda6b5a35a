//! The `bit` library: 32-bit operations on numbers.

use crate::api::Lua;
use crate::call::Native;
use crate::raise::Result;
use crate::sys::{Return, Value};

/// Adding this number to a double moves its rounded integer value, modulo 2^32, into the low 32 bits.
const MAGIC: f64 = 6_755_399_441_055_744.0;

/// Pushes the table `bit` with its functions.
pub(super) fn push_library(lua: &Lua<'_>) -> Result<()> {
    let functions: [(&str, Native<'_>); 12] = [
        ("tobit", |lua| signed(lua, bits(lua, 0)?)),
        ("bnot", |lua| signed(lua, !bits(lua, 0)?)),
        ("bswap", |lua| signed(lua, bits(lua, 0)?.swap_bytes())),
        ("band", |lua| combine(lua, |a, b| a & b)),
        ("bor", |lua| combine(lua, |a, b| a | b)),
        ("bxor", |lua| combine(lua, |a, b| a ^ b)),
        ("lshift", |lua| shift(lua, |value, by| value << by)),
        ("rshift", |lua| shift(lua, |value, by| value >> by)),
        ("arshift", |lua| {
            shift(lua, |value, by| (value.cast_signed() >> by).cast_unsigned())
        }),
        ("rol", |lua| shift(lua, u32::rotate_left)),
        ("ror", |lua| shift(lua, u32::rotate_right)),
        ("tohex", hex),
    ];
    lua.push_table(0, 0, |bit| lua.define(bit, &functions))
}

/// The low 32 bits of argument `index`.
#[expect(clippy::cast_possible_truncation, reason = "the low bits are wanted")]
fn bits(lua: &Lua<'_>, index: usize) -> Result<u32> {
    Ok((lua.number(index)? + MAGIC).to_bits() as u32)
}

/// Returns `value` to the script as a signed number.
fn signed(lua: &Lua<'_>, value: u32) -> Result<Return> {
    lua.result(Value::Number(value.cast_signed().into()))
}

/// Applies `operator` to all arguments from left to right.
fn combine(lua: &Lua<'_>, operator: impl Fn(u32, u32) -> u32) -> Result<Return> {
    lua.charge_args()?;
    let mut value = bits(lua, 0)?;
    for index in 1..lua.arg_count() {
        value = operator(value, bits(lua, index)?);
    }
    signed(lua, value)
}

fn shift(lua: &Lua<'_>, operator: impl Fn(u32, u32) -> u32) -> Result<Return> {
    signed(lua, operator(bits(lua, 0)?, bits(lua, 1)? & 31))
}

/// `bit.tohex(value, digits)`: the last digits of `value`, in upper case if `digits` is negative.
fn hex(lua: &mut Lua<'_>) -> Result<Return> {
    let value = bits(lua, 0)?;
    let digits = match lua.arg_count() {
        1 => 8,
        _ => bits(lua, 1)?.cast_signed(),
    };
    let text = match digits {
        ..0 => format!("{value:08X}"),
        _ => format!("{value:08x}"),
    };
    let skipped = 8 - digits.unsigned_abs().min(8) as usize;
    lua.result(Value::String(&text.as_bytes()[skipped..]))
}

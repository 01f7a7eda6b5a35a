//! How the Rust functions that scripts can call are defined, and how they read their arguments.

use super::lua_vm::memory_left;
use super::raise;
use dovetail_base::general::format_general;
use mlua::{BorrowedBytes, IntoLuaMulti, Lua, MultiValue, Table, Value};

/// An output of a library function up to this many bytes needs no check.
const SHORT_OUTPUT_BYTES: usize = 64 << 10;

/// One call of a Rust function by a script.
pub(super) struct Call<'c> {
    pub(super) lua: &'c Lua,
    pub(super) args: &'c MultiValue,
    /// The name of the function in errors.
    pub(super) name: &'static str,
}

/// Adds the function `name` to `table`. `run` is a pointer, because mlua compiles 2 KB of code for each type of
/// closure.
pub(super) fn define<R: IntoLuaMulti + 'static>(
    lua: &Lua,
    table: &Table,
    name: &'static str,
    run: fn(&Call<'_>) -> mlua::Result<R>,
) -> mlua::Result<()> {
    let run = move |lua: &Lua, args: MultiValue| run(&Call::new(lua, &args, name));
    table.raw_set(name, lua.create_function(run)?)
}

/// An `index` counts the arguments from 0. A `position` counts them from 1, as Lua's errors do.
impl<'c> Call<'c> {
    pub(super) const fn new(lua: &'c Lua, args: &'c MultiValue, name: &'static str) -> Self {
        Self { lua, args, name }
    }

    /// An argument, unless it is missing or nil.
    pub(super) fn given(&self, index: usize) -> Option<&'c Value> {
        self.args.get(index).filter(|value| !value.is_nil())
    }

    /// An argument that is a number, or a string with a number.
    pub(super) fn number(&self, index: usize) -> mlua::Result<f64> {
        let given = self.args.get(index);
        given
            .and_then(to_number)
            .ok_or_else(|| self.wrong_type(index, "number", given))
    }

    /// Like [`Self::number`], but the argument may be missing or nil.
    pub(super) fn optional(&self, index: usize) -> mlua::Result<Option<f64>> {
        self.given(index).map(|_| self.number(index)).transpose()
    }

    /// An argument that is a string, or a number, which is then formatted.
    pub(super) fn string(&self, index: usize) -> mlua::Result<BorrowedBytes> {
        match self.args.get(index) {
            Some(Value::String(text)) => Ok(text.as_bytes()),
            given => match given.and_then(as_bytes) {
                Some(digits) => Ok(self.lua.create_string(digits)?.as_bytes()),
                None => Err(self.wrong_type(index, "string", given)),
            },
        }
    }

    /// The error for a bad argument.
    pub(super) fn bad(&self, position: usize, complaint: &str) -> mlua::Error {
        raise::bad_argument(self.lua, position, self.name, complaint)
    }

    /// The error for an argument of a wrong type. `given` is `None` if the argument is missing.
    pub(super) fn wrong_type(
        &self,
        index: usize,
        expected: &str,
        given: Option<&Value>,
    ) -> mlua::Error {
        let given = given.map_or("no value", raise::type_name);
        self.bad(index + 1, &format!("{expected} expected, got {given}"))
    }
}

/// Returns an error if `out` is too long. Without this limit, encoding a table that contains itself would never end.
pub(super) fn check_output(lua: &Lua, out: &[u8]) -> mlua::Result<()> {
    // The output is then copied into a string of Lua.
    if out.len() > SHORT_OUTPUT_BYTES && out.len() > memory_left(lua)? / 2 {
        return Err(raise::text(lua, "not enough memory"));
    }
    Ok(())
}

/// A Lua number as a double; `None` for any other value.
pub(super) fn double(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(value) => Some(*value as f64),
        Value::Number(value) => Some(*value),
        _ => None,
    }
}

/// A string, or a number converted to a string.
pub(super) fn as_bytes(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::String(text) => Some(text.as_bytes().to_vec()),
        other => double(other).map(|number| format_general(number, 14).into_bytes()),
    }
}

/// A number, or a string that Lua converts to one: decimal or hexadecimal, with optional spaces around it.
pub(super) fn to_number(value: &Value) -> Option<f64> {
    let Value::String(text) = value else {
        return double(value);
    };
    let text = text.to_str().ok()?;
    let text = text.trim_matches([' ', '\t', '\n', '\r', '\u{b}', '\u{c}']);
    let (sign, digits) = match text.as_bytes().first()? {
        b'-' => (-1.0, &text[1..]),
        b'+' => (1.0, &text[1..]),
        _ => (1.0, text),
    };
    if let Some(hex) = digits.strip_prefix("0x").or(digits.strip_prefix("0X")) {
        return Some(sign * u64::from_str_radix(hex, 16).ok()? as f64);
    }
    let value: f64 = digits.parse().ok()?;
    (!digits.starts_with(['+', '-'])).then_some(sign * value)
}

/// Like [`to_number`], with the syntax of Rust, which has no hexadecimal numbers. `redis.*` and `math.random` use it.
pub(super) fn to_decimal(value: &Value) -> Option<f64> {
    match value {
        Value::String(text) => text.to_str().ok()?.trim().parse().ok(),
        other => double(other),
    }
}

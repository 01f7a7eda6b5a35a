//! How the Rust functions that scripts can call are defined, and how they read their arguments.

use crate::api::{Api, Lua};
use crate::link::Watch;
use crate::numbers::{LUA_DIGITS, write_general};
use crate::pace;
use crate::raise::{self, Error, Result};
use crate::sys::{self, Return, Table, Value};
use std::borrow::Cow;

/// An output of a library function up to this many bytes needs no check.
const SHORT_OUTPUT_BYTES: usize = 64 << 10;
/// The factor by which the buffer of a longer output grows.
const OUTPUT_GROWTH: usize = 4;
/// The arguments of a call with up to this many need no check.
const FEW_ARGS: usize = 8;

/// A Rust function that scripts can call.
pub(super) type Native<'a> = sys::Native<Api<'a>>;

/// An `index` counts the arguments from 0. A `position` counts them from 1, as Lua's errors do.
impl<'a> Lua<'a> {
    /// Adds the field `name` to `table`, with the value that `push_value` pushes.
    pub(super) fn define_with(
        &self,
        table: Table<'_>,
        name: &str,
        push_value: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        self.push(Value::String(name.as_bytes()));
        push_value()?;
        Ok(table.set()?)
    }

    /// Adds fields to `table`.
    pub(super) fn define_values(
        &self,
        table: Table<'_>,
        fields: &[(&str, Value<'_>)],
    ) -> Result<()> {
        for &(name, value) in fields {
            self.push(Value::String(name.as_bytes()));
            self.push(value);
            table.set()?;
        }
        Ok(())
    }

    /// Adds functions to `table`.
    pub(super) fn define(&self, table: Table<'_>, functions: &[(&str, Native<'a>)]) -> Result<()> {
        for &(name, native) in functions {
            self.push(Value::String(name.as_bytes()));
            self.push_native(native);
            table.set()?;
        }
        Ok(())
    }

    /// Replaces functions of Lua's own libraries in `table` by guards, which can pass a call on to them.
    pub(super) fn guard(&self, table: Table<'_>, guards: &[(&str, Native<'a>)]) -> Result<()> {
        for &(name, native) in guards {
            self.push(Value::String(name.as_bytes()));
            self.push_field(table, name.as_bytes());
            self.push_guard(native);
            table.set()?;
        }
        Ok(())
    }

    /// Pushes the field `name` of `table`.
    pub(super) fn push_field(&self, table: Table<'_>, name: &[u8]) {
        self.push(Value::String(name));
        table.get();
    }

    /// Ends a function with one result.
    #[inline]
    pub(super) fn result(&self, value: Value<'_>) -> Result<Return> {
        self.push(value);
        Ok(Return::Values(1))
    }

    /// Ends a guard by running the guarded function, which takes up to `steps` steps.
    #[inline]
    pub(super) fn builtin(&self, steps: usize) -> Result<Return> {
        self.link().charge(self, steps)?;
        Ok(Return::Builtin)
    }

    /// Shows each key of `table` and its value to `visit`, as [`Table::try_for_each`] does, and charges the work.
    #[inline]
    pub(super) fn traverse<E: From<Error>>(
        &self,
        table: Table<'_>,
        mut visit: impl FnMut(Value<'_>, Value<'_>) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        let link = self.link();
        link.charge(self, pace::empty_slot_steps(self))?;
        table.try_for_each(|key, value| {
            link.charge(self, pace::ENTRY_STEPS)?;
            visit(key, value)
        })
    }

    /// The number of keys in `table`. Needs [`PAIR_SLOTS`](sys::PAIR_SLOTS) free slots.
    pub(super) fn count_pairs(&self, table: Table<'_>) -> Result<usize> {
        let mut count = 0;
        self.traverse(table, |_, _| {
            count += 1;
            Result::Ok(())
        })?;
        Ok(count)
    }

    /// Prepares for one of Lua's own functions to call the argument at `index` many times, or to index it if it is a
    /// table. A Lua function needs nothing, because its instructions are counted.
    pub(super) fn watch_callback(&self, index: usize) {
        let can_call_c = match self.arg(index) {
            Some(Value::Function(function)) => function.is_c_function(),
            Some(Value::Table(table)) => table.has_metatable(),
            _ => false,
        };
        if can_call_c {
            self.link().watch_calls(self, Watch::Callbacks);
        }
    }

    /// Charges a function that converts any number of arguments to numbers. They could be thousands of references to one
    /// long string, so they have the same limit as the arguments of a command.
    #[inline]
    pub(super) fn charge_args(&self) -> Result<()> {
        if self.arg_count() <= FEW_ARGS {
            return Ok(());
        }
        let bytes = self.args().map(string_len).fold(0, usize::saturating_add);
        if bytes > self.link().memory.copy_limit(self) {
            return Err(raise::text(self, "not enough memory"));
        }
        self.link().charge(self, bytes)
    }

    /// An argument, unless it is missing or nil.
    #[inline]
    pub(super) fn given(&self, index: usize) -> Option<Value<'_>> {
        self.arg(index).filter(|value| !matches!(value, Value::Nil))
    }

    /// An argument that is a number, or a string with a number.
    #[inline]
    pub(super) fn number(&self, index: usize) -> Result<f64> {
        self.arg_as_number(index)
            .ok_or_else(|| self.wrong_type(index, "number"))
    }

    /// Like [`Self::number`], but the argument may be missing or nil.
    #[inline]
    pub(super) fn optional(&self, index: usize) -> Result<Option<f64>> {
        self.given(index).map(|_| self.number(index)).transpose()
    }

    /// An argument that is a string, or a number, which is then formatted.
    #[inline]
    pub(super) fn string(&self, index: usize) -> Result<Cow<'_, [u8]>> {
        let text = self.arg(index).and_then(as_bytes);
        text.ok_or_else(|| self.wrong_type(index, "string"))
    }

    /// An argument that is a table.
    #[inline]
    pub(super) fn table(&self, index: usize) -> Result<Table<'_>> {
        match self.arg(index) {
            Some(Value::Table(table)) => Ok(table),
            _ => Err(self.wrong_type(index, "table")),
        }
    }

    /// The error for a bad argument.
    pub(super) fn bad(&self, position: usize, complaint: &str) -> Error {
        raise::bad_argument(self, position, complaint)
    }

    /// The error for an argument that is missing or has a wrong type.
    #[cold]
    pub(super) fn wrong_type(&self, index: usize, expected: &str) -> Error {
        let given = self.arg(index).map_or("no value", type_name);
        self.bad(index + 1, &format!("{expected} expected, got {given}"))
    }

    /// Returns an error if the heap has outgrown its limit. A function that creates many values calls this as it goes.
    #[inline]
    pub(super) fn check_memory(&self) -> Result<()> {
        if self.heap().is_over_limit() {
            return Err(sys::Refusal::OutOfMemory.into());
        }
        Ok(())
    }

    /// Returns an error if `out` is too long, and otherwise makes room for it to grow. Without this limit, encoding a
    /// table that contains itself would never end.
    #[inline]
    pub(super) fn check_output(&self, out: &mut Vec<u8>) -> Result<()> {
        if out.len() <= SHORT_OUTPUT_BYTES {
            return Ok(());
        }
        // The output is then copied into a string of Lua.
        let (needed, left) = (2 * out.len(), self.heap().left());
        if needed > left {
            return Err(raise::text(self, "not enough memory"));
        }

        // A buffer that doubles can leave twice its size behind in freed copies, which stay resident for a while. These
        // sizes lead up to the limit in larger steps, and the unused part is never touched.
        if out.capacity() < needed {
            let mut capacity = left;
            while capacity / OUTPUT_GROWTH >= needed {
                capacity /= OUTPUT_GROWTH;
            }
            out.reserve_exact(capacity - out.len());
        }
        Ok(())
    }
}

/// The Lua name of a value's type.
pub(super) const fn type_name(value: Value<'_>) -> &'static str {
    match value {
        Value::Nil => "nil",
        Value::Boolean(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Null => "userdata",
        Value::Table(_) => "table",
        Value::Function(_) => "function",
        Value::Thread(_) => "thread",
    }
}

/// The address that identifies a table, a function or a coroutine; 0 for other values.
pub(super) fn address(value: Value<'_>) -> usize {
    match value {
        Value::Table(table) => table.address(),
        Value::Function(object) | Value::Thread(object) => object.address(),
        _ => 0,
    }
}

/// The length of a string; 0 for other values.
pub(super) const fn string_len(value: Value<'_>) -> usize {
    match value {
        Value::String(text) => text.len(),
        _ => 0,
    }
}

/// Whether a value counts as true in a condition.
pub(super) const fn is_true(value: Value<'_>) -> bool {
    !matches!(value, Value::Nil | Value::Boolean(false))
}

/// A string, or a number converted to a string.
#[inline]
pub(super) fn as_bytes(value: Value<'_>) -> Option<Cow<'_, [u8]>> {
    match value {
        Value::String(text) => Some(Cow::Borrowed(text)),
        Value::Number(number) => {
            let mut digits = Vec::new();
            write_general(&mut digits, number, LUA_DIGITS);
            Some(Cow::Owned(digits))
        }
        _ => None,
    }
}

/// A number, or a string with a decimal number. Unlike Lua, `redis.*` and `math.random` accept no hexadecimal numbers.
pub(super) fn to_decimal(value: Value<'_>) -> Option<f64> {
    match value {
        Value::String(text) => std::str::from_utf8(text).ok()?.trim().parse().ok(),
        Value::Number(number) => Some(number),
        _ => None,
    }
}

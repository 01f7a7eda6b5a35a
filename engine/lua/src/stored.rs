//! The Lua values that the VM keeps for its whole life.

use crate::api::Lua;
use crate::raise::Result;
use crate::sys::{Table, Value};

/// A value in Lua's registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stored {
    // The names of the fields in `NAMES`. Pushing a stored string saves hashing it.
    Ok = 1,
    Err,
    Double,
    Map,
    Set,
    BigNumber,
    Verbatim,
    String,
    Format,
    Counted,
    Keys,
    Argv,
    /// The compiled scripts or functions, by their ids.
    Compiled,
    /// The table of global variables, which scripts see through a proxy.
    Globals,
    /// The global variables that a library sees while it is loaded.
    GlobalsWhileLoading,
    /// The metatable of the proxy `_G`.
    GlobalsMetatable,
    /// The proxy `_G`.
    GlobalsProxy,
    /// The hidden table `redis`, and the one that a library sees while it is loaded.
    Redis,
    RedisWhileLoading,
    /// The functions that are global variables only under `lua-enable-deprecated-api`.
    Getfenv,
    Setfenv,
    /// The hidden table of each proxy.
    Hidden,
    /// Lua's own `next`, and the one that scripts see.
    RawNext,
    Next,
    /// The functions of prelude.lua that `string.gmatch` and `string.gsub` use for long texts.
    LongGmatch,
    LongGsub,
    /// The function of prelude.lua that runs another one in a new coroutine.
    RunInCoroutine,
    /// The order function that `table.sort` gets if it has none, and could take long.
    LessThan,
}

const NAMES: [(Stored, &str); 12] = [
    (Stored::Ok, "ok"),
    (Stored::Err, "err"),
    (Stored::Double, "double"),
    (Stored::Map, "map"),
    (Stored::Set, "set"),
    (Stored::BigNumber, "big_number"),
    (Stored::Verbatim, "verbatim_string"),
    (Stored::String, "string"),
    (Stored::Format, "format"),
    (Stored::Counted, "ignore_error_stats_update"),
    (Stored::Keys, "KEYS"),
    (Stored::Argv, "ARGV"),
];

/// Stores the names of the fields.
pub(super) fn store_names(lua: &Lua<'_>) {
    for (stored, name) in NAMES {
        lua.push(Value::String(name.as_bytes()));
        stored.pop(lua);
    }
}

impl Stored {
    /// Pops a value, and stores it.
    pub(super) fn pop(self, lua: &Lua<'_>) {
        lua.store(self as u8);
    }

    #[inline]
    pub(super) fn push(self, lua: &Lua<'_>) {
        lua.push_stored(self as u8);
    }

    /// Shows the stored table to `look`.
    #[inline]
    pub(super) fn with_table<R>(self, lua: &Lua<'_>, look: impl FnOnce(Table<'_>) -> R) -> R {
        self.push(lua);
        lua.pop_with(|value| look(self.as_table(value)))
    }

    /// Pushes the value that the stored table has for `key`.
    #[inline]
    pub(super) fn push_entry(self, lua: &Lua<'_>, key: Value<'_>) {
        self.push(lua);
        lua.replace_with(|value| {
            lua.push(key);
            self.as_table(value).get();
        });
    }

    #[inline]
    fn as_table(self, value: Value<'_>) -> Table<'_> {
        match value {
            Value::Table(table) => table,
            _ => unreachable!("{self:?} is a table"),
        }
    }

    /// Shows the field of `table` with this name to `look`.
    #[inline]
    pub(super) fn with_field<R>(
        self,
        lua: &Lua<'_>,
        table: Table<'_>,
        look: impl FnOnce(Value<'_>) -> R,
    ) -> R {
        self.push(lua);
        table.get();
        lua.pop_with(look)
    }

    /// Sets the field of `table` with this name to the value that `push_value` pushes.
    #[inline]
    pub(super) fn set_field(
        self,
        lua: &Lua<'_>,
        table: Table<'_>,
        push_value: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        self.push(lua);
        push_value()?;
        Ok(table.set()?)
    }

    /// Pushes a table whose only field has this name, and the value that `push_value` pushes.
    #[inline]
    pub(super) fn push_wrapped(
        self,
        lua: &Lua<'_>,
        push_value: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        lua.push_table(0, 1, |table| self.set_field(lua, table, push_value))
    }

    /// Pushes a table whose only field has this name, and `value`.
    #[inline]
    pub(super) fn push_with_value(self, lua: &Lua<'_>, value: Value<'_>) -> Result<()> {
        self.push_wrapped(lua, || {
            lua.push(value);
            Ok(())
        })
    }
}

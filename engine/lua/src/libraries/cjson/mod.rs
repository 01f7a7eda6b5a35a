//! The `cjson` library: JSON, with its settings.

mod decode;
mod encode;

use crate::api::Lua;
use crate::call::Native;
use crate::numbers::{LUA_DIGITS, truncated};
use crate::raise::Result;
use crate::sys::{Return, Table, Value};
use std::ops::RangeInclusive;

/// How `cjson` encodes NaN and infinities, which JSON cannot represent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Invalid {
    Refused,
    Written,
    Null,
}

impl Invalid {
    /// In the order of the options `off`, `on` and `null`.
    const ALL: [Self; 3] = [Self::Refused, Self::Written, Self::Null];
}

/// The settings of one instance of the library.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    convert_sparse: bool,
    sparse_ratio: i64,
    sparse_safe: i64,
    encode_depth_max: i64,
    decode_depth_max: i64,
    precision: i64,
    keep_buffer: bool,
    encode_invalid: Invalid,
    decode_invalid: bool,
    /// Decoded arrays get a metatable with [`ARRAY_MARK`], so that an empty one is not encoded as an object.
    marks_arrays: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            convert_sparse: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth_max: 1000,
            decode_depth_max: 1000,
            precision: 14,
            keep_buffer: true,
            encode_invalid: Invalid::Refused,
            decode_invalid: true,
            marks_arrays: false,
        }
    }
}

/// How deep values may nest, whatever the settings say: the limit of Lua's stack in Redis.
const DEPTH_MAX: i64 = 2600;
/// A table whose metatable has this field is encoded as an array.
const ARRAY_MARK: &str = "__is_cjson_array";
/// The largest value of a setting.
const SETTING_MAX: i64 = i32::MAX as i64;

impl Settings {
    /// The settings of the running function's instance. Those of `cjson` itself are in the VM, so that they can be reset
    /// for each script. An instance from `cjson.new` has them in a table, which the collector frees with it.
    fn load(lua: &Lua<'_>) -> Self {
        lua.push_data();
        lua.pop_with(|data| match data {
            Value::Table(table) => Self::from_numbers(std::array::from_fn(|index| {
                table.get_index(i32::try_from(index + 1).unwrap_or(0));
                lua.pop_number().map_or(0, truncated)
            })),
            _ => lua.context().json.get(),
        })
    }

    /// The opposite of [`Self::load`].
    fn save(self, lua: &Lua<'_>) -> Result<()> {
        lua.push_data();
        lua.pop_with(|data| match data {
            Value::Table(table) => self.save_to(lua, table),
            _ => {
                lua.context().json.set(self);
                Ok(())
            }
        })
    }

    fn save_to(self, lua: &Lua<'_>, table: Table<'_>) -> Result<()> {
        for (number, index) in self.to_numbers().into_iter().zip(1..) {
            lua.push(Value::Number(number as f64));
            table.set_index(index)?;
        }
        Ok(())
    }

    fn to_numbers(self) -> [i64; 10] {
        [
            self.convert_sparse.into(),
            self.sparse_ratio,
            self.sparse_safe,
            self.encode_depth_max,
            self.decode_depth_max,
            self.precision,
            self.keep_buffer.into(),
            self.encode_invalid as i64,
            self.decode_invalid.into(),
            self.marks_arrays.into(),
        ]
    }

    fn from_numbers(numbers: [i64; 10]) -> Self {
        Self {
            convert_sparse: numbers[0] != 0,
            sparse_ratio: numbers[1],
            sparse_safe: numbers[2],
            encode_depth_max: numbers[3],
            decode_depth_max: numbers[4],
            precision: numbers[5],
            keep_buffer: numbers[6] != 0,
            encode_invalid: Invalid::ALL[usize::try_from(numbers[7]).unwrap_or(0)],
            decode_invalid: numbers[8] != 0,
            marks_arrays: numbers[9] != 0,
        }
    }
}

/// Pushes the table `cjson`.
pub(super) fn push_library(lua: &Lua<'_>) -> Result<()> {
    push_instance(lua, Value::Nil)
}

/// Pushes a table with the functions of the library, which get `settings` as their data.
fn push_instance(lua: &Lua<'_>, settings: Value<'_>) -> Result<()> {
    let functions: [(&str, Native<'_>); 11] = [
        ("encode", |lua| {
            encode::encode(lua, &Settings::load(lua), only_argument(lua)?)
        }),
        ("decode", |lua| {
            only_argument(lua)?;
            decode::decode(lua, &Settings::load(lua), &lua.string(0)?)
        }),
        ("encode_sparse_array", sparse),
        ("encode_max_depth", |lua| {
            integer(lua, SETTING_MAX, |settings| &mut settings.encode_depth_max)
        }),
        ("decode_max_depth", |lua| {
            integer(lua, SETTING_MAX, |settings| &mut settings.decode_depth_max)
        }),
        ("encode_number_precision", |lua| {
            integer(lua, LUA_DIGITS.into(), |settings| &mut settings.precision)
        }),
        ("encode_keep_buffer", |lua| {
            switch(lua, |settings| &mut settings.keep_buffer)
        }),
        ("decode_invalid_numbers", |lua| {
            switch(lua, |settings| &mut settings.decode_invalid)
        }),
        ("decode_array_with_array_mt", |lua| {
            switch(lua, |settings| &mut settings.marks_arrays)
        }),
        ("encode_invalid_numbers", invalid_numbers),
        ("new", new),
    ];
    let constants = [
        ("null", Value::Null),
        ("_NAME", Value::String(b"cjson")),
        ("_VERSION", Value::String(b"2.1.0")),
    ];

    lua.push_table(0, 0, |library| {
        for (name, native) in functions {
            lua.define_with(library, name, || {
                lua.push(settings);
                lua.push_closure(native);
                Ok(())
            })?;
        }
        lua.define_values(library, &constants)
    })
}

/// `cjson.new`: an instance of the library with settings of its own.
fn new(lua: &mut Lua<'_>) -> Result<Return> {
    lua.push_table(0, 0, |settings| Settings::default().save_to(lua, settings))?;
    lua.replace_with(|settings| push_instance(lua, settings))?;
    Ok(Return::Values(1))
}

fn only_argument<'l>(lua: &'l Lua<'_>) -> Result<Value<'l>> {
    let only = lua.arg(0).filter(|_| lua.arg_count() == 1);
    only.ok_or_else(|| lua.bad(1, "expected 1 argument"))
}

fn at_most(lua: &Lua<'_>, most: usize) -> Result<()> {
    if lua.arg_count() <= most {
        Ok(())
    } else {
        Err(lua.bad(most + 1, "found too many arguments"))
    }
}

/// Argument `index` as an integer in `range`, if it is given.
fn in_range(lua: &Lua<'_>, index: usize, range: RangeInclusive<i64>) -> Result<Option<i64>> {
    let value = lua.optional(index)?.map(truncated);
    if value.is_none_or(|value| range.contains(&value)) {
        return Ok(value);
    }
    let (low, high) = range.into_inner();
    // Redis always names the first argument in this message.
    Err(lua.bad(1, &format!("expected integer between {low} and {high}")))
}

/// The position in `words` of the first argument, if it is given. `false` means 0, `true` means 1.
fn choice(lua: &Lua<'_>, words: &[&str]) -> Result<Option<usize>> {
    let given = match lua.given(0) {
        None => return Ok(None),
        Some(Value::Boolean(value)) => return Ok(Some(usize::from(value))),
        Some(_) => lua.string(0)?,
    };
    if let Some(found) = words.iter().position(|word| word.as_bytes() == &*given) {
        return Ok(Some(found));
    }
    let given = String::from_utf8_lossy(&given);
    Err(lua.bad(1, &format!("invalid option '{given}'")))
}

/// Sets a setting to the argument, if there is one, which must be from 1 to `most`. Returns the setting.
fn integer(lua: &Lua<'_>, most: i64, field: fn(&mut Settings) -> &mut i64) -> Result<Return> {
    at_most(lua, 1)?;
    let mut settings = Settings::load(lua);
    let value = in_range(lua, 0, 1..=most)?.unwrap_or(*field(&mut settings));
    *field(&mut settings) = value;
    settings.save(lua)?;
    lua.result(Value::Number(value as f64))
}

/// Like [`integer`], for a setting that is on or off.
fn switch(lua: &Lua<'_>, field: fn(&mut Settings) -> &mut bool) -> Result<Return> {
    at_most(lua, 1)?;
    let mut settings = Settings::load(lua);
    let value = choice(lua, &["off", "on"])?.map_or(*field(&mut settings), |at| at == 1);
    *field(&mut settings) = value;
    settings.save(lua)?;
    lua.result(Value::Boolean(value))
}

fn invalid_numbers(lua: &mut Lua<'_>) -> Result<Return> {
    at_most(lua, 1)?;
    let mut settings = Settings::load(lua);
    if let Some(at) = choice(lua, &["off", "on", "null"])? {
        settings.encode_invalid = Invalid::ALL[at];
    }
    settings.save(lua)?;
    lua.result(match settings.encode_invalid {
        Invalid::Refused => Value::Boolean(false),
        Invalid::Written => Value::Boolean(true),
        Invalid::Null => Value::String(b"null"),
    })
}

fn sparse(lua: &mut Lua<'_>) -> Result<Return> {
    at_most(lua, 3)?;
    let old = Settings::load(lua);
    let new = Settings {
        convert_sparse: choice(lua, &["off", "on"])?.map_or(old.convert_sparse, |at| at == 1),
        sparse_ratio: in_range(lua, 1, 0..=SETTING_MAX)?.unwrap_or(old.sparse_ratio),
        sparse_safe: in_range(lua, 2, 0..=SETTING_MAX)?.unwrap_or(old.sparse_safe),
        ..old
    };
    new.save(lua)?;

    lua.push(Value::Boolean(new.convert_sparse));
    lua.push(Value::Number(new.sparse_ratio as f64));
    lua.push(Value::Number(new.sparse_safe as f64));
    Ok(Return::Values(3))
}

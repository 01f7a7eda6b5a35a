//! The `cjson` library: JSON, with its settings.

mod decode;
mod encode;

use crate::call::{Call, define};
use crate::convert::truncated;
use mlua::{IntoLuaMulti, LightUserData, Lua, MultiValue, Table, Value};
use std::cell::Cell;
use std::ops::RangeInclusive;
use std::rc::Rc;

/// How `cjson` encodes NaN and infinities, which JSON cannot represent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Invalid {
    Refused,
    Written,
    Null,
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

/// A function of the library. Its changes of the settings take effect only if it succeeds.
type Method<R> = fn(&Call<'_>, &mut Settings) -> mlua::Result<R>;

/// Creates the Lua table `cjson`, whose functions use the settings in `shared`.
pub(crate) fn cjson(lua: &Lua, shared: &Rc<Cell<Settings>>) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let add = |name, run: Method<Value>| define_method(lua, &table, shared, name, run);
    add("encode", |call, settings| {
        encode::encode(call.lua, settings, only_argument(call)?).map(Value::String)
    })?;
    add("decode", |call, settings| {
        only_argument(call)?;
        decode::decode(call.lua, settings, &call.string(0)?)
    })?;

    define_method(lua, &table, shared, "encode_sparse_array", sparse)?;
    add("encode_max_depth", |call, settings| {
        integer(call, SETTING_MAX, &mut settings.encode_depth_max)
    })?;
    add("decode_max_depth", |call, settings| {
        integer(call, SETTING_MAX, &mut settings.decode_depth_max)
    })?;
    add("encode_number_precision", |call, settings| {
        integer(call, 14, &mut settings.precision)
    })?;
    add("encode_keep_buffer", |call, settings| {
        switch(call, &mut settings.keep_buffer)
    })?;
    add("decode_invalid_numbers", |call, settings| {
        switch(call, &mut settings.decode_invalid)
    })?;
    add("decode_array_with_array_mt", |call, settings| {
        switch(call, &mut settings.marks_arrays)
    })?;
    add("encode_invalid_numbers", invalid_numbers)?;

    define(lua, &table, "new", |call| {
        cjson(call.lua, &Rc::default()).map(Value::Table)
    })?;
    table.raw_set("null", null())?;
    table.raw_set("_NAME", "cjson")?;
    table.raw_set("_VERSION", "2.1.0")?;
    Ok(table)
}

/// The Lua value for JSON's null.
fn null() -> Value {
    Value::LightUserData(LightUserData(std::ptr::null_mut()))
}

/// Like [`define`], for a function that uses the settings in `shared`.
fn define_method<R: IntoLuaMulti + 'static>(
    lua: &Lua,
    table: &Table,
    shared: &Rc<Cell<Settings>>,
    name: &'static str,
    run: Method<R>,
) -> mlua::Result<()> {
    let shared = Rc::clone(shared);
    let function = lua.create_function(move |lua, args: MultiValue| {
        let mut settings = shared.get();
        run(&Call::new(lua, &args, name), &mut settings).inspect(|_| shared.set(settings))
    })?;
    table.raw_set(name, function)
}

fn only_argument<'c>(call: &Call<'c>) -> mlua::Result<&'c Value> {
    let only = call.args.front().filter(|_| call.args.len() == 1);
    only.ok_or_else(|| call.bad(1, "expected 1 argument"))
}

fn at_most(call: &Call<'_>, most: usize) -> mlua::Result<()> {
    if call.args.len() <= most {
        Ok(())
    } else {
        Err(call.bad(most + 1, "found too many arguments"))
    }
}

/// Argument `index` as an integer in `range`, if it is given.
fn in_range(
    call: &Call<'_>,
    index: usize,
    range: RangeInclusive<i64>,
) -> mlua::Result<Option<i64>> {
    let value = call.optional(index)?.map(truncated);
    if value.is_none_or(|value| range.contains(&value)) {
        return Ok(value);
    }
    let (low, high) = range.into_inner();
    // Redis always names the first argument in this message.
    Err(call.bad(1, &format!("expected integer between {low} and {high}")))
}

/// The position in `words` of the first argument, if it is given. `false` means 0, `true` means 1.
fn choice(call: &Call<'_>, words: &[&str]) -> mlua::Result<Option<usize>> {
    let given = match call.given(0) {
        None => return Ok(None),
        Some(Value::Boolean(value)) => return Ok(Some(usize::from(*value))),
        Some(_) => call.string(0)?,
    };
    if let Some(found) = words.iter().position(|word| word.as_bytes() == &*given) {
        return Ok(Some(found));
    }
    let given = String::from_utf8_lossy(&given);
    Err(call.bad(1, &format!("invalid option '{given}'")))
}

/// Sets `setting` to the argument, if there is one, which must be from 1 to `most`. Returns the setting.
fn integer(call: &Call<'_>, most: i64, setting: &mut i64) -> mlua::Result<Value> {
    at_most(call, 1)?;
    *setting = in_range(call, 0, 1..=most)?.unwrap_or(*setting);
    Ok(Value::Integer(*setting))
}

/// Like [`integer`], for a setting that is on or off.
fn switch(call: &Call<'_>, setting: &mut bool) -> mlua::Result<Value> {
    at_most(call, 1)?;
    *setting = choice(call, &["off", "on"])?.map_or(*setting, |at| at == 1);
    Ok(Value::Boolean(*setting))
}

fn invalid_numbers(call: &Call<'_>, settings: &mut Settings) -> mlua::Result<Value> {
    at_most(call, 1)?;
    if let Some(at) = choice(call, &["off", "on", "null"])? {
        settings.encode_invalid = [Invalid::Refused, Invalid::Written, Invalid::Null][at];
    }
    Ok(match settings.encode_invalid {
        Invalid::Refused => Value::Boolean(false),
        Invalid::Written => Value::Boolean(true),
        Invalid::Null => Value::String(call.lua.create_string("null")?),
    })
}

fn sparse(call: &Call<'_>, it: &mut Settings) -> mlua::Result<(bool, i64, i64)> {
    at_most(call, 3)?;
    it.convert_sparse = choice(call, &["off", "on"])?.map_or(it.convert_sparse, |at| at == 1);
    it.sparse_ratio = in_range(call, 1, 0..=SETTING_MAX)?.unwrap_or(it.sparse_ratio);
    it.sparse_safe = in_range(call, 2, 0..=SETTING_MAX)?.unwrap_or(it.sparse_safe);
    Ok((it.convert_sparse, it.sparse_ratio, it.sparse_safe))
}

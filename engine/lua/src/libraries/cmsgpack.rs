//! The `cmsgpack` library: MessagePack.

use crate::call::{Call, check_output, define, double};
use crate::convert::truncated;
use crate::pace::Steps;
use crate::raise;
use mlua::{Lua, MultiValue, Table, Value};

/// Tables nested deeper than this are written as nil.
const PACK_DEPTH_MAX: usize = 16;
/// How deep arrays and maps may nest when they are decoded: the limit of Lua's stack in Redis.
const UNPACK_DEPTH_MAX: usize = 3900;
/// How many values a function may return.
const RESULTS_MAX: usize = 7900;

/// Creates the Lua table `cmsgpack` with its functions.
pub(crate) fn cmsgpack(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    define(lua, &table, "pack", pack)?;
    define(lua, &table, "unpack", |call| {
        unpack(call.lua, &call.string(0)?, 0, None)
    })?;
    define(lua, &table, "unpack_one", |call| {
        unpack(call.lua, &call.string(0)?, 1, call.optional(1)?)
    })?;
    define(lua, &table, "unpack_limit", |call| {
        let input = call.string(0)?;
        let limit = truncated(call.number(1)?);
        unpack(call.lua, &input, limit, call.optional(2)?)
    })?;

    table.raw_set("_NAME", "cmsgpack")?;
    table.raw_set("_VERSION", "lua-cmsgpack 0.4.0")?;
    table.raw_set("_COPYRIGHT", "Copyright (C) 2012, Salvatore Sanfilippo")?;
    table.raw_set("_DESCRIPTION", "MessagePack C implementation for Lua")?;
    Ok(table)
}

fn pack(call: &Call<'_>) -> mlua::Result<mlua::LuaString> {
    let lua = call.lua;
    let args = call.args;
    if args.is_empty() {
        return Err(call.bad(0, "MessagePack pack needs input."));
    }
    let mut out = Vec::new();
    let mut steps = Steps::new(lua);
    for value in args {
        write(lua, &mut out, &mut steps, value, 0)?;
    }
    lua.create_string(out)
}

/// Appends `value` to `out`. Values that MessagePack cannot hold, and tables that are nested too
/// deeply, become nil.
fn write(
    lua: &Lua,
    out: &mut Vec<u8>,
    steps: &mut Steps<'_>,
    value: &Value,
    depth: usize,
) -> mlua::Result<()> {
    check_output(lua, out)?;
    steps.reach(out.len())?;

    match value {
        Value::String(text) => write_string(out, &text.as_bytes()),
        Value::Boolean(value) => out.push(if *value { 0xc3 } else { 0xc2 }),
        Value::Integer(_) | Value::Number(_) => write_number(out, double(value).unwrap_or(0.0)),
        Value::Table(table) if depth < PACK_DEPTH_MAX => {
            write_table(lua, out, steps, table, depth + 1)?
        }
        _ => out.push(0xc0),
    }
    Ok(())
}

/// Writes a type byte with a length. `short` is the type byte of the short form and its largest length. `one` and `two`
/// are the type bytes for lengths of one and two bytes; that for four bytes is `two + 1`.
fn write_head(out: &mut Vec<u8>, len: usize, short: (u8, usize), one: Option<u8>, two: u8) {
    debug_assert!(
        u32::try_from(len).is_ok(),
        "the memory limit of scripts allows no length of {len}"
    );
    debug_assert!(
        usize::from(short.0) & short.1 == 0,
        "the length would change the type"
    );

    let bytes = u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes();
    if len <= short.1 {
        out.push(short.0 | bytes[3]);
    } else if len <= 0xff
        && let Some(head) = one
    {
        out.extend_from_slice(&[head, bytes[3]]);
    } else if len <= 0xffff {
        out.extend_from_slice(&[two, bytes[2], bytes[3]]);
    } else {
        out.push(two + 1);
        out.extend_from_slice(&bytes);
    }
}

fn write_string(out: &mut Vec<u8>, text: &[u8]) {
    write_head(out, text.len(), (0xa0, 31), Some(0xd9), 0xda);
    out.extend_from_slice(text);
}

fn write_number(out: &mut Vec<u8>, value: f64) {
    let whole = truncated(value);
    if whole as f64 == value && value < 9_223_372_036_854_775_808.0 {
        return write_integer(out, whole);
    }
    #[expect(clippy::cast_possible_truncation, reason = "checked below")]
    let short = value as f32;
    if f64::from(short) == value {
        out.push(0xca);
        out.extend_from_slice(&short.to_be_bytes());
    } else {
        out.push(0xcb);
        out.extend_from_slice(&value.to_be_bytes());
    }
}

fn write_integer(out: &mut Vec<u8>, value: i64) {
    let bytes = value.to_be_bytes();
    let (head, used) = match value {
        -0x20..=0x7f => (None, 1),
        0x80..=0xff => (Some(0xcc), 1),
        0x100..=0xffff => (Some(0xcd), 2),
        0x1_0000..=0xffff_ffff => (Some(0xce), 4),
        0x1_0000_0000.. => (Some(0xcf), 8),
        -0x80..=-0x21 => (Some(0xd0), 1),
        -0x8000..=-0x81 => (Some(0xd1), 2),
        -0x8000_0000..=-0x8001 => (Some(0xd2), 4),
        _ => (Some(0xd3), 8),
    };
    out.extend(head);
    out.extend_from_slice(&bytes[8 - used..]);
}

/// Appends a table as an array if it is one, and otherwise as a map.
fn write_table(
    lua: &Lua,
    out: &mut Vec<u8>,
    steps: &mut Steps<'_>,
    table: &Table,
    depth: usize,
) -> mlua::Result<()> {
    if let Some(len) = array_len(table) {
        write_head(out, len, (0x90, 15), None, 0xdc);
        for index in 1..=len {
            write(lua, out, steps, &table.raw_get(index)?, depth)?;
        }
        return Ok(());
    }

    let pairs = table.pairs::<Value, Value>().count();
    write_head(out, pairs, (0x80, 15), None, 0xde);
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        write(lua, out, steps, &key, depth)?;
        write(lua, out, steps, &value, depth)?;
    }
    Ok(())
}

/// The length of `table` if it is an array, with exactly the keys 1 to n. `None` for other tables.
fn array_len(table: &Table) -> Option<usize> {
    let mut count = 0_usize;
    let mut max = 0.0_f64;
    for pair in table.pairs::<Value, Value>() {
        let key = double(&pair.ok()?.0)?;
        if key < 1.0 || key.fract() != 0.0 {
            return None;
        }
        max = max.max(key);
        count += 1;
    }
    (max == count as f64).then_some(count)
}

/// The bytes to decode.
struct Input<'a> {
    lua: &'a Lua,
    all: &'a [u8],
    at: usize,
    steps: Steps<'a>,
}

impl<'a> Input<'a> {
    fn missing(&self) -> mlua::Error {
        raise::text(self.lua, "Missing bytes in input.")
    }

    /// Creates the table for an array or a map, unless it is nested too deeply. Redis names its C `function` in that
    /// error.
    fn table(&self, depth: usize, function: &str) -> mlua::Result<Table> {
        if depth == UNPACK_DEPTH_MAX {
            let text = format!("stack overflow (in function {function})");
            return Err(raise::text(self.lua, &text));
        }
        self.lua.create_table()
    }

    fn take(&mut self, len: usize) -> mlua::Result<&'a [u8]> {
        debug_assert!(
            self.at <= self.all.len(),
            "decoding continues after the input"
        );
        let rest = &self.all[self.at..];
        let taken = rest.get(..len).ok_or_else(|| self.missing())?;
        self.at += len;
        Ok(taken)
    }

    /// A big-endian number of `len` bytes.
    fn number(&mut self, len: usize) -> mlua::Result<u64> {
        debug_assert!(len <= 8, "a number of {len} bytes loses its first ones");
        let join = |value: u64, byte: &u8| (value << 8) | u64::from(*byte);
        Ok(self.take(len)?.iter().fold(0, join))
    }

    fn len(&mut self, bytes: usize) -> mlua::Result<usize> {
        usize::try_from(self.number(bytes)?).map_err(|_| self.missing())
    }

    /// Decodes the next value, which is inside `depth` tables. Its first byte has its type.
    fn value(&mut self, depth: usize) -> mlua::Result<Value> {
        // Report the progress, so that a long input yields to the executor now and then.
        self.steps.reach(self.at)?;
        let head = self.take(1)?[0];
        let signed = |value: u64, bits: u32| {
            let shift = 64 - bits;
            Value::Number(((value << shift).cast_signed() >> shift) as f64)
        };
        let unsigned = |value: u64| Value::Number(value.cast_signed() as f64);

        Ok(match head {
            // Short forms, which have the value or the length in the type byte itself.
            0x00..=0x7f => unsigned(u64::from(head)),
            0xe0..=0xff => signed(u64::from(head), 8),
            0x80..=0x8f => return self.read_map(usize::from(head & 0xf), depth),
            0x90..=0x9f => return self.array(usize::from(head & 0xf), depth),
            0xa0..=0xbf => self.string(usize::from(head & 0x1f))?,
            0xc0 => Value::Nil,
            0xc2 | 0xc3 => Value::Boolean(head == 0xc3),
            0xca => {
                let bits = u32::try_from(self.number(4)?).unwrap_or(0);
                Value::Number(f64::from(f32::from_bits(bits)))
            }
            0xcb => Value::Number(f64::from_bits(self.number(8)?)),
            // In each family below, the number or the length field doubles with each type byte.
            0xcc..=0xcf => unsigned(self.number(1 << (head - 0xcc))?),
            0xd0..=0xd3 => {
                let len = 1 << (head - 0xd0);
                signed(self.number(len)?, u32::try_from(len * 8).unwrap_or(64))
            }
            0xd9..=0xdb => {
                let len = self.len(1 << (head - 0xd9))?;
                self.string(len)?
            }
            0xdc | 0xdd => {
                let len = self.len(2 << (head - 0xdc))?;
                return self.array(len, depth);
            }
            0xde | 0xdf => {
                let len = self.len(2 << (head - 0xde))?;
                return self.read_map(len, depth);
            }
            _ => return Err(raise::text(self.lua, "Bad data format in input.")),
        })
    }

    fn string(&mut self, len: usize) -> mlua::Result<Value> {
        Ok(Value::String(self.lua.create_string(self.take(len)?)?))
    }

    fn array(&mut self, len: usize, depth: usize) -> mlua::Result<Value> {
        let table = self.table(depth, "mp_decode_to_lua_array")?;
        for index in 1..=len {
            table.raw_set(index, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }

    fn read_map(&mut self, len: usize, depth: usize) -> mlua::Result<Value> {
        let table = self.table(depth, "mp_decode_to_lua_hash")?;
        for _ in 0..len {
            let key = self.value(depth + 1)?;
            let value = self.value(depth + 1)?;
            let refused = match &key {
                Value::Nil => Some("table index is nil"),
                Value::Number(key) if key.is_nan() => Some("table index is NaN"),
                _ => None,
            };
            if let Some(text) = refused {
                return Err(raise::ScriptError::Text(text.into()).into());
            }
            table.raw_set(key, value)?;
        }
        Ok(Value::Table(table))
    }
}

/// Decodes at most `limit` values from `offset` on; the limit 0 means all. With another limit, the first result is the
/// offset of the next value, or -1 at the end.
fn unpack(lua: &Lua, input: &[u8], limit: i64, offset: Option<f64>) -> mlua::Result<MultiValue> {
    let len = input.len();
    let offset = offset.map_or(0, truncated);
    let (Ok(from), Ok(limit)) = (usize::try_from(offset), usize::try_from(limit)) else {
        let text = format!("Invalid request to unpack with offset of {offset} and limit of {len}.");
        return Err(raise::text(lua, &text));
    };
    if from > len {
        let text = format!("Start offset {from} greater than input length {len}.");
        return Err(raise::text(lua, &text));
    }

    let mut input = Input {
        lua,
        all: input,
        at: from,
        steps: Steps::new(lua),
    };
    let mut values = Vec::new();
    while input.at < len && (limit == 0 || values.len() < limit) {
        if values.len() == RESULTS_MAX {
            let text = "stack overflow (too many return values at once; use unpack_one or \
                        unpack_limit instead.)";
            return Err(raise::text(lua, text));
        }
        values.push(input.value(0)?);
    }

    if limit > 0 {
        let next = if input.at == len {
            -1.0
        } else {
            input.at as f64
        };
        values.insert(0, Value::Number(next));
    }
    Ok(MultiValue::from_vec(values))
}

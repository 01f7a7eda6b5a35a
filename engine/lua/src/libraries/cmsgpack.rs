//! The `cmsgpack` library: MessagePack.
//!
//! Source: the MessagePack specification, <https://github.com/msgpack/msgpack/blob/master/spec.md>.

use super::{Indexes, OUTPUT_BYTES};
use crate::api::Lua;
use crate::call::Native;
use crate::numbers::{exact_integer, truncated};
use crate::pace::Steps;
use crate::raise::{self, Error, Result};
use crate::sys::{PAIR_SLOTS, Return, Table, Value};

/// Tables nested deeper than this are written as nil.
const PACK_DEPTH_MAX: usize = 16;
/// How deep arrays and maps may nest when they are decoded: the limit of Lua's stack in Redis.
const UNPACK_DEPTH_MAX: usize = 3900;

/// Pushes the table `cmsgpack` with its functions.
pub(super) fn push_library(lua: &Lua<'_>) -> Result<()> {
    let functions: [(&str, Native<'_>); 4] = [
        ("pack", pack),
        ("unpack", |lua| unpack(lua, &lua.string(0)?, 0, None)),
        ("unpack_one", |lua| {
            unpack(lua, &lua.string(0)?, 1, lua.optional(1)?)
        }),
        ("unpack_limit", |lua| {
            let input = lua.string(0)?;
            let limit = truncated(lua.number(1)?);
            unpack(lua, &input, limit, lua.optional(2)?)
        }),
    ];
    let constants = [
        ("_NAME", "cmsgpack"),
        ("_VERSION", "lua-cmsgpack 0.4.0"),
        ("_COPYRIGHT", "Copyright (C) 2012, Salvatore Sanfilippo"),
        ("_DESCRIPTION", "MessagePack C implementation for Lua"),
    ];
    let constants = constants.map(|(name, text)| (name, Value::String(text.as_bytes())));

    lua.push_table(0, 0, |library| {
        lua.define(library, &functions)?;
        lua.define_values(library, &constants)
    })
}

fn pack(lua: &mut Lua<'_>) -> Result<Return> {
    if lua.arg_count() == 0 {
        return Err(lua.bad(0, "MessagePack pack needs input."));
    }
    let mut writer = Writer {
        lua,
        out: Vec::with_capacity(OUTPUT_BYTES),
        steps: Steps::new(lua),
    };
    for value in lua.args() {
        writer.value(value, 0)?;
    }
    lua.check_output(&mut writer.out)?;
    lua.result(Value::String(&writer.out))
}

struct Writer<'a> {
    lua: &'a Lua<'a>,
    out: Vec<u8>,
    steps: Steps<'a>,
}

impl Writer<'_> {
    /// Appends `value`. Values that MessagePack cannot hold, and tables that are nested too deeply, become nil.
    fn value(&mut self, value: Value<'_>, depth: usize) -> Result<()> {
        self.lua.check_output(&mut self.out)?;
        self.steps.reach(self.out.len())?;

        match value {
            Value::String(text) => write_string(&mut self.out, text),
            Value::Boolean(value) => self.out.push(if value { 0xc3 } else { 0xc2 }),
            Value::Number(value) => write_number(&mut self.out, value),
            Value::Table(table) if depth < PACK_DEPTH_MAX => self.table(table, depth + 1)?,
            _ => self.out.push(0xc0),
        }
        Ok(())
    }

    /// Appends a table as an array if it is one, and otherwise as a map.
    fn table(&mut self, table: Table<'_>, depth: usize) -> Result<()> {
        let lua = self.lua;
        lua.reserve(PAIR_SLOTS)?;
        if let Some(Indexes { count, highest }) = Indexes::of(lua, table)?
            && count == highest
        {
            let len = count.unsigned_abs() as usize;
            write_head(&mut self.out, len, (0x90, 15), None, 0xdc);
            for index in 1..=count {
                table.get_index(index);
                lua.pop_with(|element| self.value(element, depth))?;
            }
            return Ok(());
        }

        write_head(
            &mut self.out,
            lua.count_pairs(table)?,
            (0x80, 15),
            None,
            0xde,
        );
        lua.traverse(table, |key, value| {
            self.value(key, depth)?;
            self.value(value, depth)
        })
    }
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
    if let Some(whole) = exact_integer(value) {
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

/// The bytes to decode.
struct Input<'a> {
    lua: &'a Lua<'a>,
    all: &'a [u8],
    at: usize,
    steps: Steps<'a>,
}

impl<'a> Input<'a> {
    fn missing(&self) -> Error {
        raise::text(self.lua, "Missing bytes in input.")
    }

    /// Returns an error if an array or a map is nested too deeply. Redis names its C `function` in that error.
    fn check_depth(&self, depth: usize, function: &str) -> Result<()> {
        if depth == UNPACK_DEPTH_MAX {
            let text = format!("stack overflow (in function {function})");
            return Err(raise::text(self.lua, text));
        }
        Ok(())
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8]> {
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
    fn number(&mut self, len: usize) -> Result<u64> {
        debug_assert!(len <= 8, "a number of {len} bytes loses its first ones");
        let join = |value: u64, byte: &u8| (value << 8) | u64::from(*byte);
        Ok(self.take(len)?.iter().fold(0, join))
    }

    fn len(&mut self, bytes: usize) -> Result<usize> {
        usize::try_from(self.number(bytes)?).map_err(|_| self.missing())
    }

    /// Pushes the next value, which is inside `depth` tables. Its first byte has its type.
    fn value(&mut self, depth: usize) -> Result<()> {
        // Report the progress, so that a long input yields to the executor now and then.
        self.steps.reach(self.at)?;
        self.lua.check_memory()?;
        let head = self.take(1)?[0];
        let signed = |value: u64, bits: u32| {
            let shift = 64 - bits;
            Value::Number(((value << shift).cast_signed() >> shift) as f64)
        };
        let unsigned = |value: u64| Value::Number(value.cast_signed() as f64);

        let value = match head {
            // Short forms, which have the value or the length in the type byte itself.
            0x00..=0x7f => unsigned(u64::from(head)),
            0xe0..=0xff => signed(u64::from(head), 8),
            0x80..=0x8f => return self.map(usize::from(head & 0xf), depth),
            0x90..=0x9f => return self.array(usize::from(head & 0xf), depth),
            0xa0..=0xbf => Value::String(self.take(usize::from(head & 0x1f))?),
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
                Value::String(self.take(len)?)
            }
            0xdc | 0xdd => {
                let len = self.len(2 << (head - 0xdc))?;
                return self.array(len, depth);
            }
            0xde | 0xdf => {
                let len = self.len(2 << (head - 0xde))?;
                return self.map(len, depth);
            }
            _ => return Err(raise::text(self.lua, "Bad data format in input.")),
        };
        self.lua.push(value);
        Ok(())
    }

    fn array(&mut self, len: usize, depth: usize) -> Result<()> {
        self.check_depth(depth, "mp_decode_to_lua_array")?;
        // The array grows element by element, as in Redis. Its size decides the result of `#` if it contains nil.
        self.lua.push_table(0, 0, |table| {
            for index in 1..=len {
                self.value(depth + 1)?;
                table.set_index(index)?;
            }
            Ok(())
        })
    }

    fn map(&mut self, len: usize, depth: usize) -> Result<()> {
        self.check_depth(depth, "mp_decode_to_lua_hash")?;
        self.lua.push_table(0, 0, |table| {
            for _ in 0..len {
                self.value(depth + 1)?;
                self.value(depth + 1)?;
                table.set()?;
            }
            Ok(())
        })
    }
}

/// Decodes at most `limit` values from `offset` on; the limit 0 means all. With another limit, the first result is the
/// offset of the next value, or -1 at the end.
fn unpack(lua: &Lua<'_>, input: &[u8], limit: i64, offset: Option<f64>) -> Result<Return> {
    let len = input.len();
    let offset = offset.map_or(0, truncated);
    let (Ok(from), Ok(limit)) = (usize::try_from(offset), usize::try_from(limit)) else {
        let text = format!("Invalid request to unpack with offset of {offset} and limit of {len}.");
        return Err(raise::text(lua, text));
    };
    if from > len {
        let text = format!("Start offset {from} greater than input length {len}.");
        return Err(raise::text(lua, text));
    }

    let mut input = Input {
        lua,
        all: input,
        at: from,
        steps: Steps::new(lua),
    };
    let mut count = 0;
    while input.at < len && (limit == 0 || count < limit) {
        // One slot for the value, and one for the offset.
        if lua.reserve(2).is_err() {
            let text = "stack overflow (too many return values at once; use unpack_one or \
                        unpack_limit instead.)";
            return Err(raise::text(lua, text));
        }
        input.value(0)?;
        count += 1;
    }

    if limit > 0 {
        let next = if input.at == len {
            -1.0
        } else {
            input.at as f64
        };
        lua.push(Value::Number(next));
        lua.insert_below(count);
        count += 1;
    }
    Ok(Return::Values(count))
}

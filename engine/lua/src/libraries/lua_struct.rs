//! The `struct` library: packs and unpacks numbers and strings by a format string.

use crate::api::Lua;
use crate::numbers::truncated;
use crate::pace::Steps;
use crate::raise::{self, Result};
use crate::sys::{Return, Value};

/// The alignment that the format option `!` sets if no number follows it.
const ALIGN_DEFAULT: usize = 8;
/// The largest integer size in bytes.
const INTEGER_BYTES_MAX: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    Little,
    Big,
}

/// A format, read item by item.
struct Format<'a> {
    lua: &'a Lua<'a>,
    rest: &'a [u8],
    order: Order,
    align: usize,
    /// The length of the whole format.
    len: usize,
    steps: Steps<'a>,
}

/// One item of a format.
#[derive(Clone, Copy)]
struct Item {
    option: u8,
    size: usize,
}

impl<'a> Format<'a> {
    const fn new(lua: &'a Lua<'a>, text: &'a [u8]) -> Self {
        Self {
            lua,
            rest: text,
            order: Order::Little,
            align: 1,
            len: text.len(),
            steps: Steps::new(lua),
        }
    }

    /// Reads the number that follows an option. Returns `default` if there is none.
    fn number(&mut self, default: usize) -> Result<usize> {
        let mut number = None;
        while let [digit @ b'0'..=b'9', rest @ ..] = self.rest {
            let value = number.unwrap_or(0) * 10 + usize::from(digit - b'0');
            if i32::try_from(value).is_err() {
                return Err(raise::text(self.lua, "integral size overflow"));
            }
            number = Some(value);
            self.rest = rest;
        }
        Ok(number.unwrap_or(default))
    }

    /// Reads the next option of the format string with its size in bytes. Returns `None` at the end.
    fn next(&mut self) -> Result<Option<Item>> {
        let Some((&option, rest)) = self.rest.split_first() else {
            return Ok(None);
        };
        self.rest = rest;
        // Report the progress, so that a long format yields to the executor now and then.
        self.steps.reach(self.len - rest.len())?;

        let size = match option {
            b'B' | b'b' | b'x' => 1,
            b'H' | b'h' => 2,
            b'L' | b'l' | b'T' | b'd' => 8,
            b'f' => 4,
            b'c' => self.number(1)?,
            b'i' | b'I' => {
                let size = self.number(4)?;
                if size > INTEGER_BYTES_MAX {
                    let text =
                        format!("integral size {size} is larger than limit of {INTEGER_BYTES_MAX}");
                    return Err(raise::text(self.lua, text));
                }
                size
            }
            _ => 0,
        };
        Ok(Some(Item { option, size }))
    }

    /// The number of padding bytes before `item` at position `at`.
    fn padding(&self, item: Item, at: usize) -> usize {
        if item.size == 0 || item.option == b'c' {
            return 0;
        }
        debug_assert!(
            self.align.is_power_of_two(),
            "the padding is computed with a mask"
        );
        let size = item.size.min(self.align);
        (size - (at & (size - 1))) & (size - 1)
    }

    /// Handles an option that has no value, such as the byte order.
    fn control(&mut self, option: u8) -> Result<()> {
        match option {
            b' ' => {}
            b'>' => self.order = Order::Big,
            b'<' => self.order = Order::Little,
            b'!' => {
                let align = self.number(ALIGN_DEFAULT)?;
                if !align.is_power_of_two() {
                    let text = format!("alignment {align} is not a power of 2");
                    return Err(raise::text(self.lua, text));
                }
                self.align = align;
            }
            other => {
                let complaint = format!("invalid format option '{}'", char::from(other));
                return Err(self.lua.bad(1, &complaint));
            }
        }
        Ok(())
    }
}

/// Pushes the table `struct` with its functions.
pub(super) fn push_library(lua: &Lua<'_>) -> Result<()> {
    lua.push_table(0, 0, |library| {
        lua.define(
            library,
            &[("pack", pack), ("unpack", unpack), ("size", size)],
        )
    })
}

/// Converts a double to 64 unsigned bits as C code does on x86.
fn as_bits(value: f64) -> u64 {
    const HALF: f64 = (1_u64 << 63) as f64;
    if value >= HALF {
        (truncated(value - HALF) ^ i64::MIN).cast_unsigned()
    } else {
        truncated(value).cast_unsigned()
    }
}

fn push_integer(out: &mut Vec<u8>, value: u64, size: usize, order: Order) {
    let mut bytes = [0; INTEGER_BYTES_MAX];
    bytes[..8].copy_from_slice(&value.to_le_bytes());
    if order == Order::Big {
        bytes[..size].reverse();
    }
    out.extend_from_slice(&bytes[..size]);
}

/// `struct.pack(format, value, ...)`: returns the values as a binary string.
fn pack(lua: &mut Lua<'_>) -> Result<Return> {
    lua.charge_args()?;
    let text = lua.string(0)?;
    let mut format = Format::new(lua, &text);
    let mut steps = Steps::new(lua);
    let mut out = Vec::new();

    let mut index = 0;
    // Returns the index of the next argument. As in Redis, the error for a missing one calls it nil.
    let mut next = |expected| {
        index += 1;
        if index < lua.arg_count() {
            Ok(index)
        } else {
            Err(lua.bad(index + 1, &format!("{expected} expected, got nil")))
        }
    };

    while let Some(item) = format.next()? {
        lua.check_output(&mut out)?;
        // Report the progress, so that a long output yields to the executor now and then.
        steps.reach(out.len())?;
        out.resize(out.len() + format.padding(item, out.len()), 0);
        match item.option {
            b'b' | b'B' | b'h' | b'H' | b'l' | b'L' | b'T' | b'i' | b'I' | b'f' | b'd' => {
                let number = lua.number(next("number")?)?;
                #[expect(clippy::cast_possible_truncation, reason = "`f` asks for a float")]
                let bits = match item.option {
                    b'f' => (number as f32).to_bits().into(),
                    b'd' => number.to_bits(),
                    _ => as_bits(number),
                };
                push_integer(&mut out, bits, item.size, format.order);
            }
            b'x' => out.push(0),
            b'c' | b's' => {
                let index = next("string")?;
                let string = lua.string(index)?;
                // The size is 0 for `s` and `c0`, which take the whole string.
                let size = if item.size == 0 {
                    string.len()
                } else {
                    item.size
                };
                let short = || lua.bad(index + 2, "string too short");
                out.extend_from_slice(string.get(..size).ok_or_else(short)?);
                if item.option == b's' {
                    out.push(0);
                }
            }
            // Any other option has no value, and can only change how the later ones are packed.
            other => format.control(other)?,
        }
    }

    lua.check_output(&mut out)?;
    lua.result(Value::String(&out))
}

/// The number that `bytes` stand for in a numeric `option`. Of a longer integer, only the low 64 bits count.
fn read_number(bytes: &[u8], order: Order, option: u8) -> f64 {
    let join = |value: u64, byte: &u8| (value << 8) | u64::from(*byte);
    let value = match order {
        Order::Little => bytes.iter().rev().fold(0, join),
        Order::Big => bytes.iter().fold(0, join),
    };
    let sign = u64::MAX << ((bytes.len() * 8).wrapping_sub(1) & 63);
    match option {
        b'f' => f32::from_bits(value.try_into().unwrap_or(0)).into(),
        b'd' => f64::from_bits(value),
        b'b' | b'h' | b'l' | b'i' if value & sign != 0 => (value | sign).cast_signed() as f64,
        _ => value as f64,
    }
}

/// `struct.unpack(format, data [, position])`: returns the values, and then the position after them.
fn unpack(lua: &mut Lua<'_>) -> Result<Return> {
    let text = lua.string(0)?;
    let data = lua.string(1)?;
    // Errors number the arguments from 1, and `lua.string` and `lua.optional` from 0.
    let short = || lua.bad(2, "data string too short");
    let mut offset = match lua.optional(2)?.map_or(1, truncated) {
        0 => return Err(lua.bad(3, "offset must be 1 or greater")),
        from => usize::try_from(from.wrapping_sub(1)).map_err(|_| short())?,
    };

    let mut format = Format::new(lua, &text);
    let mut count = 0;
    while let Some(item) = format.next()? {
        offset += format.padding(item, offset);
        let slice = |size: usize| data.get(offset..).and_then(|rest| rest.get(..size));
        let bytes = slice(item.size).ok_or_else(short)?;
        let mut used = item.size;
        let value = match item.option {
            b'b' | b'B' | b'h' | b'H' | b'l' | b'L' | b'T' | b'i' | b'I' | b'f' | b'd' => {
                Some(Value::Number(read_number(bytes, format.order, item.option)))
            }
            b'x' => None,
            b'c' => {
                if item.size == 0 {
                    // `c0` takes its length from the value that was unpacked before it.
                    let previous = if count > 0 { lua.pop_number() } else { None };
                    let Some(size) = previous else {
                        return Err(raise::text(lua, "format 'c0' needs a previous size"));
                    };
                    count -= 1;
                    used = usize::try_from(truncated(size)).map_err(|_| short())?;
                }
                Some(Value::String(slice(used).ok_or_else(short)?))
            }
            b's' => {
                let rest = data.get(offset..).ok_or_else(short)?;
                let Some(len) = memchr::memchr(0, rest) else {
                    return Err(raise::text(lua, "unfinished string in data"));
                };
                used = len + 1;
                Some(Value::String(&rest[..len]))
            }
            other => {
                format.control(other)?;
                None
            }
        };
        offset += used;

        if let Some(value) = value {
            // One slot for the value, and one for the position.
            if lua.reserve(2).is_err() {
                return Err(raise::text(lua, "stack overflow (too many results)"));
            }
            lua.check_memory()?;
            lua.push(value);
            count += 1;
        }
    }

    lua.push(Value::Number((offset + 1) as f64));
    Ok(Return::Values(count + 1))
}

fn size(lua: &mut Lua<'_>) -> Result<Return> {
    let text = lua.string(0)?;
    let mut format = Format::new(lua, &text);
    let mut at: usize = 0;
    while let Some(item) = format.next()? {
        at += format.padding(item, at);
        if item.option == b's' || (item.option == b'c' && item.size == 0) {
            let name = if item.option == b's' { "s" } else { "c0" };
            return Err(lua.bad(1, &format!("option '{name}' has no fixed size")));
        }
        if !item.option.is_ascii_alphanumeric() {
            format.control(item.option)?;
        }
        at = at.saturating_add(item.size);
    }
    lua.result(Value::Number(at as f64))
}

//! Encodes Lua values as JSON.

use super::{ARRAY_MARK, DEPTH_MAX, Invalid, Settings};
use crate::api::Lua;
use crate::call::{as_bytes, is_true, type_name};
use crate::libraries::{Indexes, OUTPUT_BYTES};
use crate::numbers::{LUA_DIGITS, write_general};
use crate::pace::{self, Steps};
use crate::raise::{self, Error, Result};
use crate::sys::{PAIR_SLOTS, Return, Table, Value};

/// For each byte, the letter that follows the backslash in its escape, or 0 if it needs none.
const ESCAPES: [u8; 256] = {
    let mut escapes = [0; 256];
    let mut control = 0;
    while control < 0x20 {
        escapes[control] = b'u';
        control += 1;
    }
    escapes[0x7f] = b'u';
    escapes[0x08] = b'b';
    escapes[0x0c] = b'f';
    escapes[b'\t' as usize] = b't';
    escapes[b'\n' as usize] = b'n';
    escapes[b'\r' as usize] = b'r';
    escapes[b'"' as usize] = b'"';
    escapes[b'\\' as usize] = b'\\';
    escapes[b'/' as usize] = b'/';
    escapes
};

struct Writer<'a> {
    lua: &'a Lua<'a>,
    settings: &'a Settings,
    out: Vec<u8>,
    steps: Steps<'a>,
}

/// `cjson.encode`.
pub(super) fn encode(lua: &Lua<'_>, settings: &Settings, value: Value<'_>) -> Result<Return> {
    let mut writer = Writer {
        lua,
        settings,
        out: Vec::with_capacity(OUTPUT_BYTES),
        steps: Steps::new(lua),
    };
    writer.value(value, 0)?;
    lua.result(Value::String(&writer.out))
}

impl Writer<'_> {
    #[cold]
    fn encode_error(&self, kind: &str, reason: &str) -> Error {
        raise::text(self.lua, format!("Cannot serialise {kind}: {reason}"))
    }

    /// Checks the size of the output, and yields to the executor now and then.
    #[inline]
    fn note_progress(&mut self) -> Result<()> {
        self.lua.check_output(&mut self.out)?;
        self.steps.reach(self.out.len())
    }

    fn value(&mut self, value: Value<'_>, depth: i64) -> Result<()> {
        self.note_progress()?;
        match value {
            Value::Nil | Value::Null => self.out.extend_from_slice(b"null"),
            Value::Boolean(true) => self.out.extend_from_slice(b"true"),
            Value::Boolean(false) => self.out.extend_from_slice(b"false"),
            Value::Number(number) => self.number(number)?,
            Value::String(text) => self.string(text)?,
            Value::Table(table) => self.table(table, depth + 1)?,
            Value::Function(_) | Value::Thread(_) => {
                return Err(self.encode_error(type_name(value), "type not supported"));
            }
        }
        Ok(())
    }

    fn number(&mut self, value: f64) -> Result<()> {
        let digits = u8::try_from(self.settings.precision).unwrap_or(LUA_DIGITS);
        match self.settings.encode_invalid {
            _ if value.is_finite() => write_general(&mut self.out, value, digits),
            Invalid::Refused => return Err(self.encode_error("number", "must not be NaN or Inf")),
            Invalid::Null => self.out.extend_from_slice(b"null"),
            Invalid::Written if value.is_nan() => self.out.extend_from_slice(b"nan"),
            Invalid::Written => write_general(&mut self.out, value, digits),
        }
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> Result<()> {
        self.out.push(b'"');
        // Escapes make a string up to six times as long, so a long one is checked as it is written.
        for part in text.chunks(pace::LONG_BYTES) {
            self.escape(part);
            self.note_progress()?;
        }
        self.out.push(b'"');
        Ok(())
    }

    /// Appends the bytes of a string with their JSON escapes, without the quotes.
    #[inline]
    fn escape(&mut self, mut text: &[u8]) {
        while let Some(plain) = text
            .iter()
            .position(|&byte| ESCAPES[usize::from(byte)] != 0)
        {
            let byte = text[plain];
            let letter = ESCAPES[usize::from(byte)];
            self.out.extend_from_slice(&text[..plain]);
            self.out.extend_from_slice(&[b'\\', letter]);
            if letter == b'u' {
                let digit = |nibble: u8| b"0123456789abcdef"[usize::from(nibble)];
                self.out
                    .extend_from_slice(&[b'0', b'0', digit(byte >> 4), digit(byte & 0xf)]);
            }
            text = &text[plain + 1..];
        }
        self.out.extend_from_slice(text);
    }

    fn table(&mut self, table: Table<'_>, depth: i64) -> Result<()> {
        if depth > self.settings.encode_depth_max || depth > DEPTH_MAX {
            let text = format!("Cannot serialise, excessive nesting ({depth})");
            return Err(raise::text(self.lua, text));
        }
        self.lua.reserve(PAIR_SLOTS)?;
        match self.array_len(table)? {
            Some(len) => self.array(table, len, depth),
            None => self.object(table, depth),
        }
    }

    /// Whether the metatable of `table` says that it is an array.
    fn is_marked_as_array(&self, table: Table<'_>) -> bool {
        let lua = self.lua;
        table.push_metatable()
            && lua.pop_with(|metatable| {
                let Value::Table(metatable) = metatable else {
                    return false;
                };
                lua.push_field(metatable, ARRAY_MARK.as_bytes());
                lua.pop_with(is_true)
            })
    }

    /// The length of `table` if it is encoded as a JSON array; `None` if as an object, as an empty table without a mark is.
    fn array_len(&self, table: Table<'_>) -> Result<Option<i32>> {
        if self.is_marked_as_array(table) {
            return Ok(Some(i32::try_from(table.border()).unwrap_or(i32::MAX)));
        }

        let Some(Indexes {
            count: count @ 1..,
            highest,
        }) = Indexes::of(self.lua, table)?
        else {
            return Ok(None);
        };

        // An array is too sparse if its highest index is above `safe`, and more than `ratio` times
        // its number of items. A ratio of 0 turns the check off.
        let ratio = self.settings.sparse_ratio;
        let dense_max = i64::from(count)
            .saturating_mul(ratio)
            .max(self.settings.sparse_safe);
        if ratio == 0 || i64::from(highest) <= dense_max {
            Ok(Some(highest))
        } else if self.settings.convert_sparse {
            Ok(None)
        } else {
            Err(self.encode_error("table", "excessively sparse array"))
        }
    }

    fn array(&mut self, table: Table<'_>, len: i32, depth: i64) -> Result<()> {
        let lua = self.lua;
        self.out.push(b'[');
        for index in 1..=len {
            if index > 1 {
                self.out.push(b',');
            }
            table.get_index(index);
            lua.pop_with(|element| self.value(element, depth))?;
        }
        self.out.push(b']');
        Ok(())
    }

    /// Appends a table as a JSON object. Keys that are numbers become strings.
    fn object(&mut self, table: Table<'_>, depth: i64) -> Result<()> {
        self.out.push(b'{');
        let first_member = self.out.len();
        self.lua.traverse(table, |key, value| {
            let Some(name) = as_bytes(key) else {
                let reason = "table key must be a number or string";
                return Err(self.encode_error(type_name(key), reason));
            };
            if self.out.len() > first_member {
                self.out.push(b',');
            }
            self.string(&name)?;
            self.out.push(b':');
            self.value(value, depth)
        })?;
        self.out.push(b'}');
        Ok(())
    }
}

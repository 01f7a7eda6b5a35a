//! Encodes Lua values as JSON.

use super::{ARRAY_MARK, DEPTH_MAX, Invalid, Settings};
use crate::call::{as_bytes, check_output, double};
use crate::pace::{self, Steps};
use crate::raise;
use dovetail_base::general::format_general;
use mlua::{Lua, LuaString, Table, Value};

struct Writer<'a> {
    lua: &'a Lua,
    settings: &'a Settings,
    out: Vec<u8>,
    steps: Steps<'a>,
}

pub(super) fn encode(lua: &Lua, settings: &Settings, value: &Value) -> mlua::Result<LuaString> {
    let mut writer = Writer {
        lua,
        settings,
        out: Vec::new(),
        steps: Steps::new(lua),
    };
    writer.value(value, 0)?;
    lua.create_string(writer.out)
}

impl Writer<'_> {
    fn encode_error(&self, kind: &str, reason: &str) -> mlua::Error {
        raise::text(self.lua, &format!("Cannot serialise {kind}: {reason}"))
    }

    fn value(&mut self, value: &Value, depth: i64) -> mlua::Result<()> {
        check_output(self.lua, &self.out)?;
        self.steps.reach(self.out.len())?;
        match value {
            Value::Nil => self.out.extend_from_slice(b"null"),
            Value::Boolean(true) => self.out.extend_from_slice(b"true"),
            Value::Boolean(false) => self.out.extend_from_slice(b"false"),
            Value::String(text) => self.string(&text.as_bytes())?,
            Value::Table(table) => self.table(table, depth + 1)?,
            Value::LightUserData(data) if data.0.is_null() => self.out.extend_from_slice(b"null"),
            other => match double(other) {
                Some(number) => self.number(number)?,
                None => {
                    return Err(self.encode_error(raise::type_name(other), "type not supported"));
                }
            },
        }
        Ok(())
    }

    fn number(&mut self, value: f64) -> mlua::Result<()> {
        debug_assert!(
            (1..=14).contains(&self.settings.precision),
            "encode_number_precision does not allow {}",
            self.settings.precision
        );
        let digits = u8::try_from(self.settings.precision).unwrap_or(14);
        let text = match self.settings.encode_invalid {
            _ if value.is_finite() => format_general(value, digits),
            Invalid::Refused => return Err(self.encode_error("number", "must not be NaN or Inf")),
            Invalid::Null => "null".to_owned(),
            Invalid::Written if value.is_nan() => "nan".to_owned(),
            Invalid::Written => format_general(value, digits),
        };
        self.out.extend_from_slice(text.as_bytes());
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> mlua::Result<()> {
        self.out.push(b'"');
        // Escapes make a string up to six times as long, so a long one is checked as it is written.
        for part in text.chunks(pace::LONG_BYTES) {
            self.escape(part);
            check_output(self.lua, &self.out)?;
            self.steps.reach(self.out.len())?;
        }
        self.out.push(b'"');
        Ok(())
    }

    /// Appends the bytes of a string with their JSON escapes, without the quotes.
    fn escape(&mut self, text: &[u8]) {
        for &byte in text {
            let short = match byte {
                b'"' | b'\\' | b'/' => byte,
                0x08 => b'b',
                b'\t' => b't',
                b'\n' => b'n',
                0x0c => b'f',
                b'\r' => b'r',
                0..0x20 | 0x7f => {
                    let text = format!("\\u{byte:04x}");
                    self.out.extend_from_slice(text.as_bytes());
                    continue;
                }
                plain => {
                    self.out.push(plain);
                    continue;
                }
            };
            self.out.extend_from_slice(&[b'\\', short]);
        }
    }

    fn table(&mut self, table: &Table, depth: i64) -> mlua::Result<()> {
        if depth > self.settings.encode_depth_max || depth > DEPTH_MAX {
            let text = format!("Cannot serialise, excessive nesting ({depth})");
            return Err(raise::text(self.lua, &text));
        }
        match self.array_len(table)? {
            Some(len) => self.array(table, len, depth),
            None => self.object(table, depth),
        }
    }

    /// The length of `table` if it is encoded as a JSON array; `None` if as an object, as an empty table without a mark is.
    fn array_len(&self, table: &Table) -> mlua::Result<Option<usize>> {
        if let Some(metatable) = table.metatable()
            && metatable.raw_get::<bool>(ARRAY_MARK)?
        {
            return Ok(Some(table.raw_len()));
        }

        let mut max = 0_i64;
        let mut items = 0_i64;
        for pair in table.pairs::<Value, Value>() {
            let is_index =
                |key: &f64| (1.0..=f64::from(i32::MAX)).contains(key) && key.fract() == 0.0;
            let Some(key) = double(&pair?.0).filter(is_index) else {
                return Ok(None);
            };
            max = max.max(crate::convert::truncated(key));
            items += 1;
        }
        // An array is too sparse if its highest index is above `safe`, and more than `ratio` times
        // its number of items. A ratio of 0 turns the check off.
        let ratio = self.settings.sparse_ratio;
        let safe = self.settings.sparse_safe;
        let is_too_sparse = ratio > 0 && max > items.saturating_mul(ratio) && max > safe;
        if is_too_sparse {
            if !self.settings.convert_sparse {
                return Err(self.encode_error("table", "excessively sparse array"));
            }
            return Ok(None);
        }
        Ok(usize::try_from(max).ok().filter(|max| *max > 0))
    }

    fn array(&mut self, table: &Table, len: usize, depth: i64) -> mlua::Result<()> {
        self.out.push(b'[');
        for index in 1..=len {
            if index > 1 {
                self.out.push(b',');
            }
            self.value(&table.raw_get(index)?, depth)?;
        }
        self.out.push(b']');
        Ok(())
    }

    /// Appends a table as a JSON object. Keys that are numbers become strings.
    fn object(&mut self, table: &Table, depth: i64) -> mlua::Result<()> {
        self.out.push(b'{');
        for (index, pair) in table.pairs::<Value, Value>().enumerate() {
            let (key, value) = pair?;
            if index > 0 {
                self.out.push(b',');
            }
            match &key {
                Value::String(text) => self.string(&text.as_bytes())?,
                other => match as_bytes(other) {
                    Some(digits) => self.string(&digits)?,
                    None => {
                        let reason = "table key must be a number or string";
                        return Err(self.encode_error(raise::type_name(other), reason));
                    }
                },
            }

            self.out.push(b':');
            self.value(&value, depth)?;
        }
        self.out.push(b'}');
        Ok(())
    }
}

//! Conversion between RESP and Lua: replies of commands to Lua values, and results of scripts to
//! replies.

use super::call::{as_bytes, double};
use super::exchange::{NestedErrors, ScriptOutcome};
use dovetail_resp::{Protocol, Reply};
use mlua::{Lua, LuaString, Table, Value};

/// How many references to Lua values the conversion may hold at a time: one for each enclosing array, and
/// [`PAIR_VALUES`] for each enclosing map or set. Lua's stack has room for 8000, and the VM always holds a few
/// dozen.
const VALUES_HELD_MAX: usize = 7900;
/// The references held for a map or set: the table, the current key and value, and the key from which the iteration
/// continues.
const PAIR_VALUES: usize = 4;
/// The steps for reading one value of the reply from its table, and writing it.
const VALUE_STEPS: usize = 3;
/// The further steps for a table, in which all special fields are looked up.
const TABLE_STEPS: usize = 25;
/// The steps that the reply of a script may take, whatever its budget is.
const REPLY_STEPS_MAX: usize = VALUE_STEPS << 25;
/// The steps for a value that is nested too deeply. They end the reply of a table that contains itself several times.
const TOO_DEEP_STEPS: usize = VALUE_STEPS << 15;
/// How long the reply of a script may be, in bytes. The last string may exceed it.
const REPLY_BYTES_MAX: usize = 1 << 30;

/// Lua strings for the names of special table fields, created once.
pub(super) struct FieldNames {
    ok: LuaString,
    err: LuaString,
    double: LuaString,
    map: LuaString,
    set: LuaString,
    big_number: LuaString,
    verbatim: LuaString,
    string: LuaString,
    format: LuaString,
    counted: LuaString,
}

impl FieldNames {
    pub(super) fn new(lua: &Lua) -> mlua::Result<Self> {
        Ok(Self {
            ok: lua.create_string("ok")?,
            err: lua.create_string("err")?,
            double: lua.create_string("double")?,
            map: lua.create_string("map")?,
            set: lua.create_string("set")?,
            big_number: lua.create_string("big_number")?,
            verbatim: lua.create_string("verbatim_string")?,
            string: lua.create_string("string")?,
            format: lua.create_string("format")?,
            counted: lua.create_string("ignore_error_stats_update")?,
        })
    }

    /// The string in the field `err` of a Lua table, if there is one.
    pub(super) fn err_of(&self, table: &Table) -> Option<LuaString> {
        string_field(table, &self.err)
    }

    /// The field `err` of a Lua table that a script has raised as an error; a number is converted to text.
    pub(super) fn raised_err(&self, table: &Table) -> Option<Vec<u8>> {
        as_bytes(&table.raw_get(&self.err).ok()?)
    }

    /// Whether the error in this Lua table is marked as already counted in the error statistics.
    pub(super) fn is_counted(&self, table: &Table) -> bool {
        table.raw_get::<bool>(&self.counted).unwrap_or(false)
    }
}

fn string_field(table: &Table, name: &LuaString) -> Option<LuaString> {
    match table.raw_get::<Value>(name) {
        Ok(Value::String(text)) => Some(text),
        _ => None,
    }
}

fn table_field(table: &Table, name: &LuaString) -> Option<Table> {
    match table.raw_get::<Value>(name) {
        Ok(Value::Table(inner)) => Some(inner),
        _ => None,
    }
}

/// A reader for a RESP reply.
pub(super) struct Wire<'a> {
    pub(super) rest: &'a [u8],
}

impl<'a> Wire<'a> {
    /// Reads the type byte of the next reply, and the rest of its line.
    pub(super) fn line(&mut self) -> (u8, &'a [u8]) {
        let end = memchr::memchr(b'\r', self.rest).unwrap_or(self.rest.len());
        debug_assert!(
            self.rest[end..].starts_with(b"\r\n"),
            "a line of a reply has no end"
        );
        let (line, rest) = self.rest.split_at(end);
        self.rest = rest.get(2..).unwrap_or_default();
        match line.split_first() {
            Some((kind, text)) => (*kind, text),
            None => (b'_', b""),
        }
    }

    pub(super) fn take(&mut self, len: usize) -> &'a [u8] {
        debug_assert!(
            self.rest
                .get(len..)
                .is_some_and(|rest| rest.starts_with(b"\r\n")),
            "a string of a reply does not have the stated length of {len} bytes"
        );
        let len = len.min(self.rest.len());
        let (taken, rest) = self.rest.split_at(len);
        self.rest = rest.get(2..).unwrap_or_default();
        taken
    }
}

fn integer(text: &[u8]) -> i64 {
    let number = dovetail_base::number::parse_i64(text);
    debug_assert!(
        number.is_some(),
        "a reply has {} in place of a number",
        text.escape_ascii()
    );
    number.unwrap_or(0)
}

/// Converts the reply of a command to a Lua value. The engine wrote the reply, so it is well formed.
pub(super) fn from_reply(lua: &Lua, fields: &FieldNames, bytes: &[u8]) -> mlua::Result<Value> {
    let mut wire = Wire { rest: bytes };
    let value = read(lua, fields, &mut wire)?;
    // Replies to a script never contain RESP3 push messages.
    debug_assert!(
        wire.rest.is_empty() || wire.rest.starts_with(b">"),
        "the script would not see the end of the reply: {}",
        wire.rest.escape_ascii()
    );
    Ok(value)
}

/// Reads one RESP value from `wire`, and returns it as a script sees it.
fn read(lua: &Lua, fields: &FieldNames, wire: &mut Wire<'_>) -> mlua::Result<Value> {
    let (kind, text) = wire.line();
    let table_with = |name: &LuaString, value: Value| {
        let table = lua.create_table_with_capacity(0, 1)?;
        table.raw_set(name, value)?;
        Ok(Value::Table(table))
    };
    let string = |bytes: &[u8]| Ok::<_, mlua::Error>(Value::String(lua.create_string(bytes)?));
    let len = || usize::try_from(integer(text)).unwrap_or(0);

    match kind {
        b':' => Ok(Value::Number(integer(text) as f64)),
        b'$' => match usize::try_from(integer(text)) {
            Ok(len) => string(wire.take(len)),
            Err(_) => Ok(Value::Boolean(false)),
        },
        b'+' => table_with(&fields.ok, string(text)?),
        b'-' => table_with(&fields.err, string(text)?),
        b'*' | b'>' => match usize::try_from(integer(text)) {
            Ok(len) => {
                let table = lua.create_table_with_capacity(len, 0)?;
                for index in 1..=len {
                    table.raw_seti(index, read(lua, fields, wire)?)?;
                }
                Ok(Value::Table(table))
            }
            Err(_) => Ok(Value::Boolean(false)),
        },
        b'#' => Ok(Value::Boolean(text == b"t")),
        b',' => {
            let text = std::str::from_utf8(text).unwrap_or("0");
            table_with(&fields.double, Value::Number(text.parse().unwrap_or(0.0)))
        }
        b'(' => table_with(&fields.big_number, string(text)?),
        b'=' => table_with(&fields.verbatim, read_verbatim(lua, fields, wire, len())?),
        b'%' => table_with(&fields.map, read_pairs(lua, fields, wire, len(), read)?),
        b'~' => {
            let is_member = |_: &Lua, _: &FieldNames, _: &mut Wire<'_>| Ok(Value::Boolean(true));
            table_with(
                &fields.set,
                read_pairs(lua, fields, wire, len(), is_member)?,
            )
        }
        b'|' => {
            // Skip the attribute, and read the reply after it.
            let _attribute = read_pairs(lua, fields, wire, len(), read)?;
            read(lua, fields, wire)
        }
        _ => Ok(Value::Nil),
    }
}

/// Reads a verbatim string of `len` bytes, as a table with its format and its text.
fn read_verbatim(
    lua: &Lua,
    fields: &FieldNames,
    wire: &mut Wire<'_>,
    len: usize,
) -> mlua::Result<Value> {
    const FORMAT_BYTES: usize = 3;
    let whole = wire.take(len);
    debug_assert_eq!(
        whole.get(FORMAT_BYTES),
        Some(&b':'),
        "a verbatim string begins with its format"
    );
    let format = whole.get(..FORMAT_BYTES).unwrap_or_default();
    let text = whole.get(FORMAT_BYTES + 1..).unwrap_or_default();

    let table = lua.create_table_with_capacity(0, 2)?;
    table.raw_set(&fields.format, lua.create_string(format)?)?;
    table.raw_set(&fields.string, lua.create_string(text)?)?;
    Ok(Value::Table(table))
}

/// Reads `len` keys into a table. After each key, `read_value` provides its value.
fn read_pairs(
    lua: &Lua,
    fields: &FieldNames,
    wire: &mut Wire<'_>,
    len: usize,
    read_value: impl Fn(&Lua, &FieldNames, &mut Wire<'_>) -> mlua::Result<Value>,
) -> mlua::Result<Value> {
    let table = lua.create_table_with_capacity(0, len)?;
    for _ in 0..len {
        let key = read(lua, fields, wire)?;
        let value = read_value(lua, fields, wire)?;
        if !key.is_nil() {
            table.raw_set(key, value)?;
        }
    }
    Ok(Value::Table(table))
}

/// Truncates a double to an integer as x86 does: a value out of range becomes the lowest integer.
#[expect(
    clippy::cast_possible_truncation,
    reason = "drops the fraction after a check of the range"
)]
pub(super) fn truncated(value: f64) -> i64 {
    if value > -9.3e18 && value < 9_223_372_036_854_775_808.0 {
        value as i64
    } else {
        i64::MIN
    }
}

/// Writes the result of a script to the reply; `seen` is the protocol that the script has chosen. The reply is an
/// error if it takes `steps` steps or more. Also returns the errors inside the reply.
pub(super) fn to_reply(
    value: &Value,
    script_protocol: Protocol,
    fields: &FieldNames,
    steps: usize,
    reply: &mut Reply<'_>,
) -> (ScriptOutcome, NestedErrors) {
    reply.buf.limit(REPLY_BYTES_MAX.min(reply.buf.most()));
    let mut writer = Writer {
        script_protocol,
        fields,
        reply,
        left: steps.min(REPLY_STEPS_MAX),
        nested: NestedErrors::default(),
    };
    writer.write(value, 0);

    if writer.left == 0 || writer.reply.buf.is_cut() {
        let line: &[u8] = if writer.left == 0 && steps < REPLY_STEPS_MAX {
            b"ERR the reply of the script is too large for command-max-steps"
        } else {
            b"ERR the reply of the script is too large"
        };
        writer.reply.buf.clear(0);
        writer.reply.error(line);
        let outcome = ScriptOutcome::RepliedError { counted: false };
        return (outcome, NestedErrors::default());
    }

    if let Value::Table(table) = value
        && fields.err_of(table).is_some()
    {
        // `counted` says whether the error statistics already include this error.
        let counted = fields.is_counted(table);
        return (
            ScriptOutcome::RepliedError { counted },
            NestedErrors::default(),
        );
    }
    (ScriptOutcome::Replied, writer.nested)
}

/// Writes a Lua value to a reply.
struct Writer<'a, 'r> {
    script_protocol: Protocol,
    fields: &'a FieldNames,
    reply: &'a mut Reply<'r>,
    /// The steps that are left. A few tables that refer to each other can stand for billions of values.
    left: usize,
    nested: NestedErrors,
}

impl Writer<'_, '_> {
    fn spend(&mut self, steps: usize) {
        self.left = self.left.saturating_sub(steps);
    }

    /// Counts the pairs of a map or set, and pays for writing them.
    fn count_pairs(&mut self, table: &Table) -> usize {
        let len = pairs_of(table).count();
        self.spend(len * 2 * VALUE_STEPS);
        len
    }

    /// Writes a Lua value. `outer_refs` is the number of references to Lua values that the enclosing tables already hold.
    fn write(&mut self, value: &Value, outer_refs: usize) {
        if self.left == 0 || self.reply.buf.is_cut() {
            return;
        }
        if outer_refs >= VALUES_HELD_MAX {
            self.write_too_deep();
            return;
        }

        match value {
            Value::String(text) => self.reply.bulk(&text.as_bytes()),
            Value::Integer(value) => self.reply.integer(*value),
            Value::Number(value) => self.reply.integer(truncated(*value)),
            Value::Boolean(value) if self.script_protocol == Protocol::Resp3 => {
                self.reply.boolean(*value)
            }
            Value::Boolean(true) => self.reply.integer(1),
            Value::Table(table) => {
                self.spend(TABLE_STEPS);
                if !self.write_special(table) {
                    self.write_aggregate(table, outer_refs);
                }
            }
            _ => self.reply.null(),
        }
    }

    /// Writes an error in place of a value that is nested too deeply.
    fn write_too_deep(&mut self) {
        self.spend(TOO_DEEP_STEPS);
        let line = b"ERR reached lua stack limit";
        self.note_error(line);
        self.reply.error(line);
    }

    /// Writes a table that represents a single value, such as `{ok=...}`. Returns false if it is
    /// another table.
    fn write_special(&mut self, table: &Table) -> bool {
        let fields = self.fields;
        if let Some(text) = fields.err_of(table) {
            let text = text.as_bytes();
            let line = as_line(&text);
            if fields.is_counted(table) {
                self.nested.counted += 1;
            } else {
                self.note_error(line);
            }
            self.reply.error(line);
        } else if let Some(text) = string_field(table, &fields.ok) {
            write_status(self.reply, as_line(&text.as_bytes()));
        } else if let Some(value) = table.raw_get(&fields.double).ok().as_ref().and_then(double) {
            self.reply.double(value);
        } else if let Some(digits) = string_field(table, &fields.big_number)
            && table_field(table, &fields.map).is_none()
            && table_field(table, &fields.set).is_none()
        {
            let digits = String::from_utf8_lossy(&digits.as_bytes()).replace(['\r', '\n'], " ");
            self.reply.big_number(&digits);
        } else {
            return false;
        }
        true
    }

    /// Remembers the first word of an error inside the script's reply, so that it is added to the error statistics.
    fn note_error(&mut self, line: &[u8]) {
        let is_space = |byte: &u8| matches!(byte, b' ' | b'\r' | b'\n');
        let code = line.split_inclusive(is_space).next().unwrap_or_default();
        self.nested.uncounted.push(code.into());
    }

    /// Writes a table as a map, a set or a verbatim string if it has the field for that, and
    /// otherwise as an array.
    fn write_aggregate(&mut self, table: &Table, outer_refs: usize) {
        let fields = self.fields;
        let inside = outer_refs + PAIR_VALUES;
        if let Some(map) = table_field(table, &fields.map) {
            let len = self.count_pairs(&map);
            self.reply.map(len);
            for (key, value) in pairs_of(&map) {
                self.write(&key, inside);
                self.write(&value, inside);
            }
        } else if let Some(set) = table_field(table, &fields.set) {
            let len = self.count_pairs(&set);
            self.reply.set(len);
            for (member, _) in pairs_of(&set) {
                self.write(&member, inside);
            }
        } else if let Some(inner) = table_field(table, &fields.verbatim)
            && let Some(format) = string_field(&inner, &fields.format)
            && let Some(text) = string_field(&inner, &fields.string)
        {
            // Only three characters count, of at most four bytes each.
            let format = format.as_bytes();
            let mut format = String::from_utf8_lossy(&format[..format.len().min(12)]).into_owned();
            let fourth = format.char_indices().nth(3);
            format.truncate(fourth.map_or(format.len(), |(index, _)| index));
            self.reply.verbatim(&format, &text.as_bytes());
        } else {
            self.write_array(table, outer_refs);
        }
    }

    fn write_array(&mut self, table: &Table, outer_refs: usize) {
        let at = |index: usize| table.raw_get::<Value>(index).unwrap_or(Value::Nil);
        let mut len = 0;
        while !at(len + 1).is_nil() {
            len += 1;
        }
        self.spend(len * VALUE_STEPS);
        self.reply.array(len);
        for index in 1..=len {
            self.write(&at(index), outer_refs + 1);
        }
    }
}

/// Iterates over the pairs of a table. Holds only one pair at a time, because references to Lua values are limited.
fn pairs_of(table: &Table) -> impl Iterator<Item = (Value, Value)> {
    table.pairs::<Value, Value>().map_while(Result::ok)
}

/// The text up to the first NUL, because Redis handles it as a C string.
pub(super) fn as_line(text: &[u8]) -> &[u8] {
    &text[..memchr::memchr(0, text).unwrap_or(text.len())]
}

/// Writes a simple string. Line ends inside the text become spaces.
fn write_status(reply: &mut Reply<'_>, text: &[u8]) {
    let clean = |byte: &u8| match byte {
        b'\r' | b'\n' => b' ',
        other => *other,
    };
    let mut line = vec![b'+'];
    line.extend(text.iter().map(clean));
    line.extend_from_slice(b"\r\n");
    reply.raw(&line);
}

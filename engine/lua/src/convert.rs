//! Conversion between RESP and Lua: replies of commands to Lua values, and results of scripts to
//! replies.

use crate::api::Lua;
use crate::call::is_true;
use crate::exchange::{NestedErrors, ScriptOutcome};
use crate::numbers::truncated;
use crate::raise::Result;
use crate::stored::Stored;
use crate::sys::{PAIR_SLOTS, Refusal, Table, Value};
use dovetail_resp::{Protocol, Reply};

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
/// The length of the format of a verbatim string, such as `txt`.
const FORMAT_BYTES: usize = 3;

/// A reader for a RESP reply.
pub(super) struct Wire<'a> {
    pub(super) rest: &'a [u8],
}

impl<'a> Wire<'a> {
    /// Reads the type byte of the next reply, and the rest of its line.
    pub(super) fn line(&mut self) -> (u8, &'a [u8]) {
        let end = self.rest.iter().position(|byte| *byte == b'\r');
        let end = end.unwrap_or(self.rest.len());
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

/// Pushes the reply of a command as a script sees it. The engine wrote the reply, so it is well formed.
#[inline]
pub(super) fn push_reply(lua: &Lua<'_>, bytes: &[u8]) -> Result<()> {
    let mut wire = Wire { rest: bytes };
    push_next(lua, &mut wire)?;
    // Replies to a script never contain RESP3 push messages.
    debug_assert!(
        wire.rest.is_empty() || wire.rest.starts_with(b">"),
        "the script would not see the end of the reply: {}",
        wire.rest.escape_ascii()
    );
    Ok(())
}

/// Reads one RESP value from `wire`, and pushes it.
fn push_next(lua: &Lua<'_>, wire: &mut Wire<'_>) -> Result<()> {
    let (kind, text) = wire.line();
    let len = || usize::try_from(integer(text)).ok();

    match kind {
        b':' => lua.push(Value::Number(integer(text) as f64)),
        b'$' => match len() {
            Some(len) => lua.push(Value::String(wire.take(len))),
            None => lua.push(Value::Boolean(false)),
        },
        b'*' | b'>' => match len() {
            Some(len) => push_array(lua, wire, len)?,
            None => lua.push(Value::Boolean(false)),
        },
        b'+' => Stored::Ok.push_with_value(lua, Value::String(text))?,
        b'-' => Stored::Err.push_with_value(lua, Value::String(text))?,
        b'#' => lua.push(Value::Boolean(text == b"t")),
        b',' => {
            let text = std::str::from_utf8(text).unwrap_or("0");
            Stored::Double.push_with_value(lua, Value::Number(text.parse().unwrap_or(0.0)))?;
        }
        b'(' => Stored::BigNumber.push_with_value(lua, Value::String(text))?,
        b'=' => {
            let whole = wire.take(len().unwrap_or(0));
            Stored::Verbatim.push_wrapped(lua, || push_verbatim(lua, whole))?;
        }
        b'%' => Stored::Map.push_wrapped(lua, || push_pairs(lua, wire, len(), push_next))?,
        b'~' => Stored::Set.push_wrapped(lua, || push_pairs(lua, wire, len(), push_true))?,
        b'|' => {
            // Skip the attribute, and read the reply after it.
            push_pairs(lua, wire, len(), push_next)?;
            lua.pop_with(|_attribute| ());
            push_next(lua, wire)?;
        }
        _ => lua.push(Value::Nil),
    }
    Ok(())
}

fn push_array(lua: &Lua<'_>, wire: &mut Wire<'_>, len: usize) -> Result<()> {
    lua.push_table(len, 0, |table| {
        for index in 1..=len {
            push_next(lua, wire)?;
            table.set_index(index)?;
        }
        Ok(())
    })
}

/// Pushes a verbatim string as a table with its format and its text.
fn push_verbatim(lua: &Lua<'_>, whole: &[u8]) -> Result<()> {
    debug_assert_eq!(
        whole.get(FORMAT_BYTES),
        Some(&b':'),
        "a verbatim string begins with its format"
    );
    let format = Value::String(whole.get(..FORMAT_BYTES).unwrap_or_default());
    let text = Value::String(whole.get(FORMAT_BYTES + 1..).unwrap_or_default());
    lua.push_table(0, 0, |table| {
        lua.define_values(table, &[("string", text), ("format", format)])
    })
}

/// Reads `len` keys into a new table. After each key, `push_value` provides its value.
fn push_pairs(
    lua: &Lua<'_>,
    wire: &mut Wire<'_>,
    len: Option<usize>,
    push_value: fn(&Lua<'_>, &mut Wire<'_>) -> Result<()>,
) -> Result<()> {
    let len = len.unwrap_or(0);
    // Room in advance would give the keys another order than they have in Redis.
    lua.push_table(0, 0, |table| {
        for _ in 0..len {
            push_next(lua, wire)?;
            push_value(lua, wire)?;
            match table.set() {
                // Lua has no way to show a null as a key.
                Ok(()) | Err(Refusal::NilKey) => {}
                Err(refusal) => return Err(refusal.into()),
            }
        }
        Ok(())
    })
}

/// The value of each member of a set.
fn push_true(lua: &Lua<'_>, _: &mut Wire<'_>) -> Result<()> {
    lua.push(Value::Boolean(true));
    Ok(())
}

/// Whether the error in this table is marked as already counted in the error statistics.
pub(super) fn is_counted(lua: &Lua<'_>, error: Table<'_>) -> bool {
    Stored::Counted.with_field(lua, error, is_true)
}

/// Writes the result of a script to the reply. The reply is an error if it takes `steps` steps or more. Also returns
/// the errors inside the reply.
pub(super) fn to_reply(
    lua: &Lua<'_>,
    value: Value<'_>,
    steps: usize,
    reply: &mut Reply<'_>,
) -> (ScriptOutcome, NestedErrors) {
    reply.buf.limit(REPLY_BYTES_MAX.min(reply.buf.most()));
    let mut writer = Writer {
        lua,
        script_protocol: lua.link().buffers.protocol.get(),
        reply,
        left: steps.min(REPLY_STEPS_MAX),
        nested: NestedErrors::default(),
    };
    writer.write(value);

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
        && Stored::Err.with_field(lua, table, |err| matches!(err, Value::String(_)))
    {
        let counted = is_counted(lua, table);
        return (
            ScriptOutcome::RepliedError { counted },
            NestedErrors::default(),
        );
    }
    (ScriptOutcome::Replied, writer.nested)
}

/// Writes a Lua value to a reply.
struct Writer<'a, 'r> {
    lua: &'a Lua<'a>,
    /// The protocol that the script has chosen with `redis.setresp`.
    script_protocol: Protocol,
    reply: &'a mut Reply<'r>,
    /// The steps that are left. A few tables that refer to each other can stand for billions of values.
    left: usize,
    nested: NestedErrors,
}

impl Writer<'_, '_> {
    /// Takes `steps` from the budget, and yields to the executor now and then.
    fn spend(&mut self, steps: usize) {
        self.left = self.left.saturating_sub(steps);
        if self.lua.link().charge(self.lua, steps).is_err() {
            self.abandon();
        }
    }

    /// Writes no more values, because the script was killed. The caller of [`to_reply`] then discards the reply.
    const fn abandon(&mut self) {
        self.left = 0;
    }

    fn write(&mut self, value: Value<'_>) {
        if self.left == 0 || self.reply.buf.is_cut() {
            return;
        }
        // One slot for a field such as `map`, and those for its pairs.
        if self.lua.reserve(1 + PAIR_SLOTS).is_err() {
            return self.write_too_deep();
        }

        match value {
            Value::String(text) => self.reply.bulk(text),
            Value::Number(value) => self.reply.integer(truncated(value)),
            Value::Boolean(value) if self.script_protocol == Protocol::Resp3 => {
                self.reply.boolean(value);
            }
            Value::Boolean(true) => self.reply.integer(1),
            Value::Table(table) => self.write_table(table),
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

    /// Writes a table as the first of its special fields says, such as `ok` or `map`, and otherwise as an array.
    fn write_table(&mut self, table: Table<'_>) {
        const SPECIAL: [Stored; 7] = [
            Stored::Err,
            Stored::Ok,
            Stored::Double,
            Stored::Map,
            Stored::Set,
            Stored::BigNumber,
            Stored::Verbatim,
        ];

        self.spend(TABLE_STEPS);
        let lua = self.lua;
        for field in SPECIAL {
            if field.with_field(lua, table, |value| self.write_special(table, field, value)) {
                return;
            }
        }
        self.write_array(table);
    }

    /// Writes `table` as its special `field` says. Returns false if the field's `value` has another type.
    fn write_special(&mut self, table: Table<'_>, field: Stored, value: Value<'_>) -> bool {
        match (field, value) {
            (Stored::Err, Value::String(text)) => {
                let line = as_line(text);
                if is_counted(self.lua, table) {
                    self.nested.counted += 1;
                } else {
                    self.note_error(line);
                }
                self.reply.error(line);
            }
            (Stored::Ok, Value::String(text)) => write_status(self.reply, as_line(text)),
            (Stored::Double, Value::Number(value)) => self.reply.double(value),
            (Stored::Map, Value::Table(map)) => {
                self.write_map(map).unwrap_or_else(|_killed| self.abandon());
            }
            (Stored::Set, Value::Table(set)) => {
                self.write_set(set).unwrap_or_else(|_killed| self.abandon());
            }
            (Stored::BigNumber, Value::String(text)) => write_big_number(self.reply, text),
            (Stored::Verbatim, Value::Table(verbatim)) => return self.write_verbatim(verbatim),
            _ => return false,
        }
        true
    }

    /// Remembers the first word of an error inside the script's reply, so that it is added to the error statistics.
    fn note_error(&mut self, line: &[u8]) {
        let is_space = |byte: &u8| matches!(byte, b' ' | b'\r' | b'\n');
        let code = line.split_inclusive(is_space).next().unwrap_or_default();
        self.nested.uncounted.push(code.into());
    }

    fn write_map(&mut self, map: Table<'_>) -> Result<()> {
        let len = self.count_pairs(map)?;
        self.reply.map(len);
        self.lua.traverse(map, |key, value| {
            self.write(key);
            self.write(value);
            Ok(())
        })
    }

    fn write_set(&mut self, set: Table<'_>) -> Result<()> {
        let len = self.count_pairs(set)?;
        self.reply.set(len);
        self.lua.traverse(set, |member, _| {
            self.write(member);
            Ok(())
        })
    }

    /// Counts the pairs of a map or set, and pays for writing them.
    fn count_pairs(&mut self, table: Table<'_>) -> Result<usize> {
        let len = self.lua.count_pairs(table)?;
        self.spend(len * 2 * VALUE_STEPS);
        Ok(len)
    }

    /// Writes a table with the strings `format` and `string`. Returns false if one is missing.
    fn write_verbatim(&mut self, verbatim: Table<'_>) -> bool {
        let lua = self.lua;
        let format = Stored::Format.with_field(lua, verbatim, |format| match format {
            Value::String(format) => Some(verbatim_format(format)),
            _ => None,
        });
        Stored::String.with_field(lua, verbatim, |text| match (format, text) {
            (Some(format), Value::String(text)) => {
                self.reply.verbatim_in_format(format, text);
                true
            }
            _ => false,
        })
    }

    /// Writes the elements of a table up to the first nil.
    fn write_array(&mut self, table: Table<'_>) {
        let lua = self.lua;
        let has_element = |index: &i32| {
            table.get_index(*index);
            lua.pop_with(|element| !matches!(element, Value::Nil))
        };
        let len = (1..).take_while(has_element).count();
        self.spend(len * VALUE_STEPS);

        self.reply.array(len);
        for index in (1..).take(len) {
            table.get_index(index);
            lua.pop_with(|element| self.write(element));
        }
    }
}

/// The text up to the first NUL, because Redis handles it as a C string.
pub(super) fn as_line(text: &[u8]) -> &[u8] {
    &text[..memchr::memchr(0, text).unwrap_or(text.len())]
}

/// Cuts the format of a verbatim string to its fixed length, or pads it with spaces.
fn verbatim_format(given: &[u8]) -> [u8; FORMAT_BYTES] {
    let given = as_line(&given[..given.len().min(FORMAT_BYTES)]);
    let mut format = [b' '; FORMAT_BYTES];
    format[..given.len()].copy_from_slice(given);
    format
}

/// Writes a big number. Text that is not an integer becomes a bulk string, as it does in RESP2: clients close the
/// connection if they cannot parse a number.
fn write_big_number(reply: &mut Reply<'_>, text: &[u8]) {
    let digits = match text {
        [b'-' | b'+', digits @ ..] | digits => digits,
    };
    let is_integer = !digits.is_empty() && digits.iter().all(u8::is_ascii_digit);
    match std::str::from_utf8(text) {
        Ok(number) if is_integer => reply.big_number(number),
        _ => reply.bulk(&without_line_ends(text).collect::<Vec<u8>>()),
    }
}

/// Writes a simple string.
fn write_status(reply: &mut Reply<'_>, text: &[u8]) {
    let mut line = vec![b'+'];
    line.extend(without_line_ends(text));
    line.extend_from_slice(b"\r\n");
    reply.raw(&line);
}

/// The bytes of `text`, with a space for each CR and LF.
fn without_line_ends(text: &[u8]) -> impl Iterator<Item = u8> {
    text.iter().map(|byte| match byte {
        b'\r' | b'\n' => b' ',
        other => *other,
    })
}

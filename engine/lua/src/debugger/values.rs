//! Lua values and replies of commands as text for people.

use crate::api::Lua;
use crate::call::{address, type_name};
use crate::convert::Wire;
use crate::sys::{PAIR_SLOTS, Table, Value};
use dovetail_base::general::format_general;
use dovetail_base::number::parse_i64;
use dovetail_config::text::quote;

/// The debugger shows nested tables and replies down to this depth.
const DEPTH_MAX: usize = 10;

/// Text that stops growing soon after `most` bytes, because a table may contain itself many times.
struct Text {
    bytes: Vec<u8>,
    most: usize,
}

impl Text {
    const fn new(most: usize) -> Self {
        Self {
            bytes: Vec::new(),
            most,
        }
    }

    fn push(&mut self, text: &[u8]) {
        self.bytes.extend_from_slice(text);
    }

    fn push_quoted(&mut self, text: &[u8]) {
        let shown = text.len().min(self.most.saturating_add(1));
        self.push(&quote(&text[..shown]));
    }

    const fn is_full(&self) -> bool {
        self.bytes.len() > self.most
    }
}

/// Formats a Lua value as text. May stop after `most` bytes.
pub(super) fn value_text(lua: &Lua<'_>, value: Value<'_>, most: usize) -> Vec<u8> {
    let mut text = Text::new(most);
    write_value(lua, value, 0, &mut text);
    text.bytes
}

fn write_value(lua: &Lua<'_>, value: Value<'_>, depth: usize, text: &mut Text) {
    match value {
        Value::Nil => text.push(b"nil"),
        Value::Boolean(value) => text.push(if value { b"true" } else { b"false" }),
        Value::Number(number) => text.push(format_general(number, 6).as_bytes()),
        Value::String(value) => text.push_quoted(value),
        Value::Null => text.push(b"\"light-userdata@(nil)\""),
        Value::Table(table) if depth < DEPTH_MAX && lua.reserve(PAIR_SLOTS).is_ok() => {
            write_table(lua, table, depth, text);
        }
        Value::Table(_) => text.push(b"<max recursion level reached! Nested table?>"),
        Value::Function(_) | Value::Thread(_) => {
            text.push(format!("\"{}@{:#x}\"", type_name(value), address(value)).as_bytes());
        }
    }
}

/// A table is a list if its keys are 1, 2, 3 and so on, in this order.
fn write_table(lua: &Lua<'_>, table: Table<'_>, depth: usize, text: &mut Text) {
    let mut index = 0.0;
    let in_order = table.try_for_each(|key, _| {
        index += 1.0;
        match key {
            Value::Number(key) if key == index => Ok(()),
            _ => Err(()),
        }
    });

    text.push(b"{");
    let start = text.bytes.len();
    let _stopped_early = table.try_for_each(|key, value| {
        if text.is_full() {
            return Err(());
        }
        if text.bytes.len() > start {
            text.push(b"; ");
        }
        if in_order.is_err() {
            text.push(b"[");
            write_value(lua, key, depth + 1, text);
            text.push(b"]=");
        }
        write_value(lua, value, depth + 1, text);
        Ok(())
    });
    text.push(b"}");
}

/// Formats the reply of a command as text. May stop after `most` bytes.
pub(super) fn reply_text(reply: &[u8], most: usize) -> Vec<u8> {
    let mut text = Text::new(most);
    write_reply(&mut Wire { rest: reply }, &mut text);
    text.bytes
}

/// Reads one RESP value from `wire`, and appends it to `text` in a readable form.
fn write_reply(wire: &mut Wire<'_>, text: &mut Text) {
    let (kind, line) = wire.line();
    let len = || parse_i64(line).and_then(|len| usize::try_from(len).ok());
    match kind {
        b'+' | b'-' => text.push_quoted(&[&[kind], line].concat()),
        b'_' => text.push(b"(null)"),
        b'#' => text.push(if line == b"t" { b"#true" } else { b"#false" }),
        b',' => text.push(&[b"(double) ", line].concat()),
        b'$' | b'=' => match len() {
            // A verbatim string begins with its format.
            Some(len) if kind == b'=' => {
                let whole = wire.take(len);
                text.push_quoted(whole.get(4..).unwrap_or_default());
            }
            Some(len) => text.push_quoted(wire.take(len)),
            None => text.push(b"NULL"),
        },
        b'*' | b'>' => match len() {
            Some(len) => write_items(wire, len, b'*', text),
            None => text.push(b"NULL"),
        },
        b'~' | b'%' => write_items(wire, len().unwrap_or(0), kind, text),
        b'|' => {
            // Skip a RESP3 attribute: it only annotates the reply that follows.
            write_items(wire, len().unwrap_or(0), b'%', &mut Text::new(usize::MAX));
            write_reply(wire, text);
        }
        // Integers, and numbers of any size.
        _ => text.push(line),
    }
}

/// Writes the `len` items of an array, a set or a map, whose RESP type byte is `kind`.
fn write_items(wire: &mut Wire<'_>, len: usize, kind: u8, text: &mut Text) {
    let [open, close]: [&[u8]; 2] = match kind {
        b'~' => [b"~(", b")"],
        b'%' => [b"{", b"}"],
        _ => [b"[", b"]"],
    };

    text.push(open);
    for index in 0..len {
        if text.is_full() {
            break;
        }
        if index > 0 {
            text.push(b",");
        }
        write_reply(wire, text);
        if kind == b'%' {
            text.push(b" => ");
            write_reply(wire, text);
        }
    }
    text.push(close);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Api;
    use crate::link::EngineLink;
    use crate::{Resume, SharedBuffers, sys};
    use corosensei::Coroutine;

    #[test]
    fn replies_of_all_types_have_a_text() {
        for (reply, text) in [
            ("+OK\r\n", "\"+OK\""),
            ("-ERR no\r\n", "\"-ERR no\""),
            (":-5\r\n", "-5"),
            ("$3\r\na\n\"\r\n", "\"a\\n\\\"\""),
            ("$-1\r\n", "NULL"),
            ("*-1\r\n", "NULL"),
            ("*0\r\n", "[]"),
            ("*3\r\n:1\r\n*1\r\n$1\r\nx\r\n$-1\r\n", "[1,[\"x\"],NULL]"),
            ("_\r\n", "(null)"),
            ("#t\r\n", "#true"),
            ("#f\r\n", "#false"),
            (",3.141\r\n", "(double) 3.141"),
            ("(123\r\n", "123"),
            ("~2\r\n:1\r\n:2\r\n", "~(1,2)"),
            ("%2\r\n:1\r\n#t\r\n:2\r\n#f\r\n", "{1 => #true,2 => #false}"),
            ("=7\r\ntxt:a b\r\n", "\"a b\""),
            ("|1\r\n+a\r\n*1\r\n:1\r\n:7\r\n", "7"),
        ] {
            let shown = reply_text(reply.as_bytes(), 100);
            assert_eq!(String::from_utf8(shown).unwrap(), text, "{reply:?}");
        }
    }

    #[test]
    fn long_replies_are_not_read_to_their_end() {
        let reply = format!("*1000\r\n{}", "$4\r\nabcd\r\n".repeat(1000));
        let shown = reply_text(reply.as_bytes(), 10);
        assert_eq!(shown, b"[\"abcd\",\"abcd\"]");
    }

    #[test]
    fn a_table_that_contains_itself_many_times_has_a_short_text() {
        let code = b"local t = {} for i = 1, 100 do t[i] = t end return t";
        let mut routine = Coroutine::new(|yielder, _| {
            let buffers = SharedBuffers::default();
            sys::run(&Api::new(EngineLink::new(yielder, &buffers), None), |lua| {
                lua.compile(code, c"=test").unwrap();
                lua.call(0, 1, None).unwrap();
                lua.pop_with(|table| value_text(lua, table, 256))
            })
        });
        let text = routine.resume(Resume::Continue).as_return().unwrap();
        assert!(text.len() < 1000);
    }
}

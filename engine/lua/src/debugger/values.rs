//! Lua values and replies of commands as text for people.

use super::super::call::double;
use super::super::convert::Wire;
use dovetail_base::general::format_general;
use dovetail_base::number::parse_i64;
use dovetail_config::text::quote;
use mlua::{Table, Value};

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
pub(super) fn value_text(value: &Value, most: usize) -> Vec<u8> {
    let mut text = Text::new(most);
    write_value(value, 0, &mut text);
    text.bytes
}

fn write_value(value: &Value, depth: usize, text: &mut Text) {
    match value {
        Value::Nil => text.push(b"nil"),
        Value::Boolean(value) => text.push(if *value { b"true" } else { b"false" }),
        Value::String(value) => text.push_quoted(&value.as_bytes()),
        Value::Table(_) if depth == DEPTH_MAX => {
            text.push(b"<max recursion level reached! Nested table?>");
        }
        Value::Table(table) => write_table(table, depth, text),
        other => match double(other) {
            Some(number) => text.push(format_general(number, 6).as_bytes()),
            None => text.push(address(other).as_bytes()),
        },
    }
}

/// The type and the address of a value that has no text.
fn address(value: &Value) -> String {
    let name = match value {
        Value::LightUserData(_) => "light-userdata",
        Value::Error(_) => "userdata",
        other => other.type_name(),
    };
    let pointer = value.to_pointer();
    if pointer.is_null() {
        format!("\"{name}@(nil)\"")
    } else {
        format!("\"{name}@{pointer:p}\"")
    }
}

/// A table is a list if its keys are 1, 2, 3 and so on, in this order.
fn write_table(table: &Table, depth: usize, text: &mut Text) {
    let pairs = || table.pairs::<Value, Value>().flatten();
    let mut keys = pairs().map(|(key, _)| double(&key)).zip(1_u32..);
    let is_list = keys.all(|(key, index)| key == Some(f64::from(index)));

    text.push(b"{");
    for (index, (key, value)) in pairs().enumerate() {
        if text.is_full() {
            break;
        }
        if index > 0 {
            text.push(b"; ");
        }
        if !is_list {
            text.push(b"[");
            write_value(&key, depth + 1, text);
            text.push(b"]=");
        }
        write_value(&value, depth + 1, text);
    }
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
        let lua = mlua::Lua::new();
        let code = "local t = {} for i = 1, 100 do t[i] = t end return t";
        let table: Value = lua.load(code).eval().unwrap();
        assert!(value_text(&table, 256).len() < 1000);
    }
}

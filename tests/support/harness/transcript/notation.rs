//! Writes a reply in the notation of transcripts: the reverse of `replies::expand`.

use std::slice;

use super::replies::{Protocol, elements};
use super::run::compare;
use crate::Value;

/// Whether the notation `text` stands for `reply`.
pub(super) fn describes(text: &str, reply: &Value, protocol: Protocol) -> bool {
    compare(&[text], slice::from_ref(reply), protocol).is_ok()
}

/// The notation of `reply`, or `None` if it has none and needs raw lines.
///
/// Each part of `old`, the notation so far, stays if it still matches. `in_resp2` is the reply to
/// the same command in RESP2, which tells the two kinds of null apart.
pub(super) fn describe(
    reply: &Value,
    in_resp2: Option<&Value>,
    old: &str,
    protocol: Protocol,
) -> Option<String> {
    let mut candidates = vec![old.to_owned()];
    if old.starts_with('=') {
        candidates.push(search_hits(in_resp2.unwrap_or(reply)));
    }
    // Outside of brackets, a status or an error needs no quotes.
    match reply {
        Value::Simple(text) => candidates.push(format!("+{}", escape_line(text))),
        Value::Error(text) => candidates.push(format!("-{}", escape_line(text))),
        _ => {}
    }

    // HELLO and RESET change the protocol of a connection, so the reply may be in the other one.
    let old = old
        .trim_start_matches("resp2 ")
        .trim_start_matches("resp3 ");
    for (prefix, actual) in [
        ("", protocol),
        ("resp2 ", Protocol::Resp2),
        ("resp3 ", Protocol::Resp3),
    ] {
        candidates.push(format!("{prefix}{}", value(reply, in_resp2, old, actual)));
    }
    let mut candidates = candidates.into_iter();
    candidates.find(|text| describes(text, reply, protocol))
}

/// One `raw` line for each line of the encoded `reply`.
pub(super) fn raw_lines(reply: &Value) -> Vec<String> {
    let bytes = reply.encode();
    let mut rest = bytes.as_slice();
    let mut lines = Vec::new();
    while let Some(end) = rest.windows(2).position(|pair| pair == b"\r\n") {
        lines.push(format!("raw {}", escape_line(&rest[..end])));
        rest = &rest[end + 2..];
    }
    lines
}

/// The short form `= KEY...` for a reply of FT.SEARCH in RESP2.
fn search_hits(reply: &Value) -> String {
    let mut text = "=".to_owned();
    for key in reply.elements().iter().skip(1) {
        text.push(' ');
        text.push_str(&escape(key.bytes().unwrap_or_default()));
    }
    text
}

/// The notation of a value as it is written inside brackets. It is empty if there is none.
fn value(reply: &Value, in_resp2: Option<&Value>, old: &str, protocol: Protocol) -> String {
    let wrapped = Value::Array(vec![reply.clone()]);
    if describes(&format!("[{old}]"), &wrapped, protocol) {
        return old.to_owned();
    }

    let (old_elements, resp2_elements) = (elements(old), in_resp2.map(Value::elements));
    let mut items = Vec::new();
    for (index, item) in reply.items().unwrap_or_default().iter().enumerate() {
        let in_resp2 = resp2_elements.and_then(|elements| elements.get(index));
        let old = old_elements.get(index).copied().unwrap_or_default();
        items.push(value(item, in_resp2, old, protocol));
    }

    match reply {
        Value::Simple(text) => format!("+{}", quote_unless_plain(text)),
        Value::Error(text) => format!("-{}", quote_unless_plain(text)),
        Value::Integer(number) => format!(":{number}"),
        Value::Bulk(bytes) => quote(bytes),
        Value::NullArray => "nil-array".to_owned(),
        Value::Null if in_resp2 == Some(&Value::NullArray) => "nil-array".to_owned(),
        Value::Null | Value::NullBulk => "nil".to_owned(),
        Value::Boolean(true) => "#t".to_owned(),
        Value::Boolean(false) => "#f".to_owned(),
        Value::Double(text) => format!("double{}", quote(text)),
        Value::BigNumber(digits) => format!("({}", escape(digits)),
        Value::Verbatim(_) => format!("txt{}", quote(reply.bytes().unwrap_or_default())),
        Value::Array(_) => format!("[{}]", items.join(", ")),
        Value::Set(_) => format!("~[{}]", items.join(", ")),
        Value::Push(_) => format!(">[{}]", items.join(", ")),
        Value::Map(_) => {
            let pairs: Vec<String> = items.chunks(2).map(|pair| pair.join(" => ")).collect();
            format!("{{{}}}", pairs.join(", "))
        }
        Value::BulkError(_) | Value::Attribute(..) => String::new(),
    }
}

fn quote_unless_plain(text: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-.".contains(byte);
    if text.iter().all(is_plain) {
        escape(text)
    } else {
        quote(text)
    }
}

fn quote(bytes: &[u8]) -> String {
    format!("\"{}\"", escape(bytes).replace('"', "\\\""))
}

/// Like [`escape`], and also escapes a space at the end, which an editor might remove.
fn escape_line(bytes: &[u8]) -> String {
    match bytes.strip_suffix(b" ") {
        Some(start) => escape(start) + "\\x20",
        None => escape(bytes),
    }
}

/// Escapes the bytes that are not printable, or that would begin an escape or a wildcard.
fn escape(bytes: &[u8]) -> String {
    let escape_byte = |&byte: &u8| match byte {
        b'\r' => "\\r".to_owned(),
        b'\n' => "\\n".to_owned(),
        b'\\' | b'{' => format!("\\{}", char::from(byte)),
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    bytes.iter().map(escape_byte).collect()
}

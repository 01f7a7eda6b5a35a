//! Writes values in RESP, and in short for people.

use dovetail_resp::Value;

/// The longest value that the simulator reads: more than the 512 MB of a string.
pub(crate) const VALUE_BYTES_MAX: usize = 1 << 30;
/// A summary shows this many bytes of a string, and this many elements of a collection.
const SHOWN_BYTES: usize = 40;
const SHOWN_ELEMENTS: usize = 8;
/// A summary shows this many bytes of an error.
const SHOWN_ERROR_BYTES: usize = 100;

pub(crate) fn bulk(bytes: impl AsRef<[u8]>) -> Value {
    Value::Bulk(bytes.as_ref().to_vec())
}

/// A command in RESP.
pub(crate) fn request<A: AsRef<[u8]>>(words: &[A]) -> Vec<u8> {
    let mut out = Vec::new();
    encode(&Value::Array(words.iter().map(bulk).collect()), &mut out);
    out
}

/// Appends a value in RESP. It uses RESP3 only for the types that RESP2 lacks.
pub(crate) fn encode(value: &Value, out: &mut Vec<u8>) {
    let mut line = |kind: &str, text: &[u8]| out.extend([kind.as_bytes(), text, b"\r\n"].concat());
    let (kind, count, items) = match value {
        Value::Status(text) => return line("+", text),
        Value::Error(text) => return line("-", text),
        Value::Integer(number) => return line(":", number.to_string().as_bytes()),
        Value::Null => return line("$", b"-1"),
        Value::Bool(is_true) => return line("#", if *is_true { b"t" } else { b"f" }),
        Value::Double(number) => return line(",", number.to_string().to_lowercase().as_bytes()),
        Value::BigNumber(digits) => return line("(", digits),
        Value::Bulk(bytes) => return line(&format!("${}\r\n", bytes.len()), bytes),
        Value::Array(items) => ("*", items.len(), items),
        Value::Set(items) => ("~", items.len(), items),
        Value::Push(items) => (">", items.len(), items),
        Value::Map(items) => ("%", items.len() / 2, items),
    };

    line(kind, count.to_string().as_bytes());
    for item in items {
        encode(item, out);
    }
}

/// The text of a string or a number. Empty for other values.
pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::Status(bytes) | Value::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::Integer(number) => number.to_string(),
        _ => String::new(),
    }
}

/// The elements of a collection. Empty for other values.
pub(crate) fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) | Value::Set(items) | Value::Map(items) | Value::Push(items) => items,
        _ => &[],
    }
}

/// Whether a value can be the reply to the command `name`. A push message of RESP3 cannot, unless it confirms that command,
/// as it does for `SUBSCRIBE` and its relatives.
pub(crate) fn can_answer(value: &Value, name: &[u8]) -> bool {
    match value {
        Value::Push(items) => {
            matches!(items.first(), Some(Value::Bulk(kind)) if kind.eq_ignore_ascii_case(name))
        }
        _ => true,
    }
}

/// A command in one short line.
pub(crate) fn summarize_request(words: &[Value]) -> String {
    summarize_all(words, " ", |word| match word {
        Value::Bulk(bytes) if !bytes.is_empty() && bytes.iter().all(u8::is_ascii_graphic) => {
            shorten(bytes, SHOWN_BYTES)
        }
        other => summarize(other),
    })
}

/// A reply in one short line.
pub(crate) fn summarize(value: &Value) -> String {
    match value {
        Value::Status(text) | Value::BigNumber(text) => shorten(text, SHOWN_BYTES),
        Value::Error(text) => format!("(error) {}", shorten(text, SHOWN_ERROR_BYTES)),
        Value::Integer(number) => number.to_string(),
        Value::Bulk(bytes) => format!("\"{}\"", shorten(bytes, SHOWN_BYTES)),
        Value::Null => "(nil)".to_owned(),
        Value::Bool(is_true) => is_true.to_string(),
        Value::Double(number) => number.to_string(),
        collection => {
            let all = summarize_all(items(collection), ", ", summarize);
            format!("[{}]", shorten_text(&all, 2 * SHOWN_BYTES))
        }
    }
}

fn summarize_all(items: &[Value], separator: &str, one: fn(&Value) -> String) -> String {
    let mut shown: Vec<String> = items.iter().take(SHOWN_ELEMENTS).map(one).collect();
    if items.len() > SHOWN_ELEMENTS {
        shown.push(format!("... {} more", items.len() - SHOWN_ELEMENTS));
    }
    shown.join(separator)
}

/// The first `most` bytes as printable ASCII.
fn shorten(bytes: &[u8], most: usize) -> String {
    let shown = bytes[..bytes.len().min(most)].escape_ascii().to_string();
    let rest = if bytes.len() > most { "..." } else { "" };
    shown.replace("\\'", "'") + rest
}

fn shorten_text(text: &str, most: usize) -> String {
    match text.get(..most) {
        Some(start) if text.len() > most => format!("{start}..."),
        _ => text.to_owned(),
    }
}

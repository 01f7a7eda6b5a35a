//! Asks a server a query, and writes its reply as one line of text that is the same in every run.

use anyhow::Result;
use dovetail_tests::{Client, Value};
use xxhash_rust::xxh3::xxh3_64;

/// The query that sends nothing, and reads the next command of a replication stream.
pub(super) const NEXT: &str = "NEXT";
/// A longer reply is cut, and gets a hash of the whole.
const LINE_BYTES_MAX: usize = 200;

/// `query` is an inline command. After ` | `, it may name the fields of maps and of `INFO` that count.
pub(super) fn ask(client: &mut Client, query: &str) -> Result<String> {
    let (command, fields) = query.split_once(" | ").unwrap_or((query, ""));
    if command != NEXT {
        client.send_raw(format!("{command}\r\n").as_bytes())?;
    }

    let fields: Vec<&str> = fields.split_whitespace().collect();
    let line = show(&client.read()?, &fields);
    if line.len() <= LINE_BYTES_MAX {
        return Ok(line);
    }
    let hash = xxh3_64(line.as_bytes());
    Ok(format!("{line:.100}... {} bytes, {hash:016x}", line.len()))
}

fn show(value: &Value, fields: &[&str]) -> String {
    let is_wanted = |name: &str| fields.is_empty() || fields.contains(&name);
    let show_all =
        |items: &[Value]| -> Vec<String> { items.iter().map(|item| show(item, fields)).collect() };
    let sorted = |mut items: Vec<String>| {
        items.sort();
        items.join(", ")
    };

    match value {
        Value::Bulk(bytes) => format!("\"{}\"", bytes.escape_ascii()),
        Value::Array(items) => format!("[{}]", show_all(items).join(", ")),
        Value::Set(items) => format!("~[{}]", sorted(show_all(items))),
        Value::Map(pairs) => {
            let pairs = pairs
                .iter()
                .filter(|(name, _)| is_wanted(&name.text()))
                .map(|(name, value)| {
                    format!("{} => {}", show(name, &[]), show_field(value, fields))
                });
            format!("{{{}}}", sorted(pairs.collect()))
        }
        Value::Verbatim(bytes) => {
            let text = String::from_utf8_lossy(bytes);
            let lines = text
                .trim_start_matches("txt:")
                .lines()
                .filter(|line| line.split(':').next().is_some_and(is_wanted));
            sorted(lines.map(str::to_owned).collect())
        }
        // The ID that follows is new at each start.
        Value::Simple(text) if text.starts_with(b"CONTINUE") => "+CONTINUE".to_owned(),
        other => other.encode().trim_ascii_end().escape_ascii().to_string(),
    }
}

/// The `fields` also apply to the rows in a field, such as the results of a search, but not to a map of labels.
fn show_field(value: &Value, fields: &[&str]) -> String {
    match value {
        Value::Array(_) => show(value, fields),
        _ => show(value, &[]),
    }
}

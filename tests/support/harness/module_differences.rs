//! The list of all intended differences between the replies of Redis's modules and those of Dovetail.
//!
//! The modules that can be installed are JSON 2.8, Bloom 2.8 and time series 1.12. Dovetail aims at the newer ones that
//! come with Redis 8. Commands after which the two servers would hold different data are not listed here: they are not
//! compared, and belong to `Family::ModuleExtras` of the generator.

use crate::value::Value;

/// An intended difference.
#[derive(Clone, Copy, Debug)]
pub struct ModuleDifference {
    /// The beginning of the names of the affected commands.
    pub commands: &'static str,
    /// The reason for the difference.
    pub reason: &'static str,
    /// Removes the difference from a reply of either server.
    remove: fn(Value) -> Value,
}

/// All intended differences.
pub const MODULE_DIFFERENCES: &[ModuleDifference] = &[
    ModuleDifference {
        commands: "JSON.",
        reason: "since Redis 8.2 errors name neither the path nor the value that was found",
        remove: without_path,
    },
    ModuleDifference {
        commands: "JSON.GET",
        reason: "the module moves a name when it removes another one, and lists several paths in random order",
        remove: with_sorted_names,
    },
    ModuleDifference {
        commands: "CMS.QUERY",
        reason: "the module returns a counter that has overflowed as if it were the estimate",
        remove: with_overflows_as_errors,
    },
    ModuleDifference {
        commands: "TOPK.LIST",
        reason: "items with equal counts have no fixed order",
        remove: with_sorted_items,
    },
    ModuleDifference {
        commands: "TDIGEST.",
        reason: "Redis prints a few numbers with more digits than identify them",
        remove: |reply| reprinted(reply, |number| format!("{number:?}")),
    },
    ModuleDifference {
        commands: "TDIGEST.INFO",
        reason: "the module compresses a digest when it is read; in Dovetail a read changes nothing",
        remove: |reply| {
            let names = [
                "Merged nodes",
                "Unmerged nodes",
                "Merged weight",
                "Unmerged weight",
            ];
            masked(
                masked(reply, &names),
                &["Total compressions", "Memory usage"],
            )
        },
    },
    ModuleDifference {
        commands: "TS.REVRANGE",
        reason: "the module sums from the newest sample on, so the last digits of a bucket differ from those in TS.RANGE",
        // Without the factor, many values would lie exactly between two rounded ones.
        remove: |reply| {
            reprinted(reply, |number| {
                format!("{:.8e}", number * std::f64::consts::PI)
            })
        },
    },
    ModuleDifference {
        commands: "TS.INFO",
        reason: "samples are stored differently in memory",
        remove: |reply| masked(reply, &["memoryUsage", "chunkCount"]),
    },
    ModuleDifference {
        commands: "TS.INFO",
        reason: "since Redis 8, a series without a duplicate policy shows the default one instead of null",
        remove: without_default_policy,
    },
    ModuleDifference {
        commands: "VEMB",
        reason: "Redis prints a few numbers with more digits than identify them",
        remove: |reply| reprinted(reply, |number| format!("{number:?}")),
    },
    ModuleDifference {
        commands: "VINFO",
        reason: "Redis draws the levels of a graph at random, and numbers its sets and their additions",
        remove: |reply| masked(reply, &["max-level", "vset-uid", "hnsw-max-node-uid"]),
    },
];

/// The commands for which the module takes a key of another type for an empty filter. Dovetail returns an error.
const LOOKUPS: [&str; 5] = [
    "BF.EXISTS",
    "BF.MEXISTS",
    "CF.EXISTS",
    "CF.MEXISTS",
    "CF.COUNT",
];

/// The keyspace events that the modules also send if a command has changed nothing: for an empty array, for a refused
/// sample, and for a range without samples. Dovetail sends them only for changes.
const EVENTS_WITHOUT_CHANGE: [&str; 3] = ["json.arrpop", "ts.add", "ts.del"];

/// Whether `push` is a keyspace notification that the two servers send in different cases, so that it is not compared.
#[must_use]
pub fn is_uncompared_event(push: &Value) -> bool {
    let parts = push.items().unwrap_or_default();
    let [.., channel, message] = parts.as_slice() else {
        return false;
    };
    let channel = channel.text();
    let message = message.text();
    let is_named = |event: &&str| message == *event || channel.ends_with(&format!("__:{event}"));
    EVENTS_WITHOUT_CHANGE.iter().any(is_named)
}

/// Whether two replies to `args` differ only as [`MODULE_DIFFERENCES`] allows, or in the last digits of similarities
/// and of tiny variances.
#[must_use]
pub fn is_intended(args: &[Vec<u8>], subject: &Value, oracle: &Value) -> bool {
    // A script that relays a command has one key, and then the words of that command.
    let is_relayed = args
        .get(1)
        .is_some_and(|it| it == crate::generate::RELAY.as_bytes());
    let Some(name) = args.get(if is_relayed { 4 } else { 0 }) else {
        return false;
    };
    let name = name.to_ascii_uppercase();
    if name == b"VSIM" {
        return has_close_numbers(subject, oracle, are_close_scores);
    }
    if name.starts_with(b"TS.") && has_close_numbers(subject, oracle, are_close_variances) {
        return true;
    }
    if LOOKUPS.iter().any(|lookup| lookup.as_bytes() == name) && subject.is_error() {
        return subject.text().starts_with("WRONGTYPE") && finds_nothing(oracle);
    }
    let rows = MODULE_DIFFERENCES
        .iter()
        .filter(|row| name.starts_with(row.commands.as_bytes()));
    let plain = |reply: &Value| {
        rows.clone()
            .fold(reply.clone(), |reply, row| (row.remove)(reply))
    };
    (name.contains(&b'.') || rows.clone().next().is_some()) && plain(subject) == plain(oracle)
}

/// In Redis, the last digits of a score of VSIM depend on the processor.
fn are_close_scores(ours: f64, theirs: f64) -> bool {
    (ours - theirs).abs() < 1e-6
}

/// The module loses digits of a variance or a standard deviation that is tiny beside its values, and Dovetail does not.
/// Generated values are below 100, so that happens only near zero.
fn are_close_variances(ours: f64, theirs: f64) -> bool {
    (0.0..0.2).contains(&ours) && (ours - theirs).abs() < 1e-9
}

/// Whether two replies are equal but for numbers that `are_close`.
fn has_close_numbers(ours: &Value, theirs: &Value, are_close: fn(f64, f64) -> bool) -> bool {
    match (ours, theirs) {
        (Value::Array(ours), Value::Array(theirs)) => {
            ours.len() == theirs.len()
                && ours
                    .iter()
                    .zip(theirs)
                    .all(|(ours, theirs)| has_close_numbers(ours, theirs, are_close))
        }
        (Value::Map(ours), Value::Map(theirs)) => {
            let mut pairs = ours.iter().zip(theirs);
            ours.len() == theirs.len()
                && pairs.all(|(ours, theirs)| {
                    ours.0 == theirs.0 && has_close_numbers(&ours.1, &theirs.1, are_close)
                })
        }
        (Value::Simple(ours), Value::Simple(theirs))
        | (Value::Bulk(ours), Value::Bulk(theirs))
        | (Value::Double(ours), Value::Double(theirs)) => {
            let number = |text| String::from_utf8_lossy(text).parse::<f64>().ok();
            let numbers = number(ours).zip(number(theirs));
            ours == theirs || numbers.is_some_and(|(ours, theirs)| are_close(ours, theirs))
        }
        _ => ours == theirs,
    }
}

/// Whether the reply to one of the [`LOOKUPS`] says that the filter has none of the items.
fn finds_nothing(reply: &Value) -> bool {
    match reply {
        Value::Array(items) => items.iter().all(finds_nothing),
        _ => matches!(reply, Value::Integer(0) | Value::Boolean(false)),
    }
}

fn with_overflows_as_errors(reply: Value) -> Value {
    match reply {
        Value::Array(items) => {
            Value::Array(items.into_iter().map(with_overflows_as_errors).collect())
        }
        Value::Integer(0xffff_ffff) => Value::Error(b"CMS: QUERY overflow".to_vec()),
        other => other,
    }
}

fn without_path(reply: Value) -> Value {
    if !reply.is_error() {
        return reply;
    }
    let text = reply.text();
    let text = text.split(" but found ").next().unwrap_or_default();
    let text = match (text.split_once("Path '"), text.rsplit_once("' does not")) {
        (Some((before, _)), Some((_, after))) => format!("{before}Path does not{after}"),
        _ => text.to_owned(),
    };
    Value::Error(text.into_bytes())
}

/// Sorts the members of all objects, in maps and in JSON texts.
fn with_sorted_names(reply: Value) -> Value {
    match reply {
        Value::Array(items) => Value::Array(items.into_iter().map(with_sorted_names).collect()),
        Value::Map(pairs) => {
            let pairs = pairs
                .into_iter()
                .map(|(name, value)| (name, with_sorted_names(value)));
            let mut pairs: Vec<_> = pairs.collect();
            pairs.sort();
            Value::Map(pairs)
        }
        Value::Bulk(text) => Value::Bulk(sorted_text(&text).unwrap_or(text)),
        other => other,
    }
}

/// A JSON text with the members of its objects sorted; `None` if its brackets do not match.
fn sorted_text(text: &[u8]) -> Option<Vec<u8>> {
    // For each open object or array: its finished members, and the text of the current one.
    let mut open = vec![(Vec::new(), Vec::new())];
    let mut in_string = false;
    let mut is_escaped = false;
    for &byte in text {
        let (members, current) = open.last_mut()?;
        match (in_string, byte) {
            (false, b'{' | b'[') => open.push((Vec::new(), Vec::new())),
            (false, b',') => members.push(std::mem::take(current)),
            (false, b'}' | b']') => {
                members.push(std::mem::take(current));
                if byte == b'}' {
                    members.sort();
                }
                let opening = if byte == b'}' { b"{" } else { b"[" };
                let whole = [opening, &members.join(&b',')[..], &[byte]].concat();
                open.pop();
                open.last_mut()?.1.extend(whole);
            }
            _ => current.push(byte),
        }
        in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
    }
    match open.as_slice() {
        [(members, whole)] if members.is_empty() => Some(whole.clone()),
        _ => None,
    }
}

/// Sorts the items of TOPK.LIST. If they have counts, the counts also stay in their order.
fn with_sorted_items(reply: Value) -> Value {
    let Value::Array(items) = &reply else {
        return reply;
    };
    let counts: Vec<Value> = items
        .iter()
        .filter(|it| it.integer().is_some())
        .cloned()
        .collect();
    let width = if counts.is_empty() { 1 } else { 2 };
    let mut pairs: Vec<_> = items.chunks(width).collect();
    pairs.sort();
    Value::Array([counts, pairs.concat()].concat())
}

/// Replaces each number by the text that `print` makes of it.
fn reprinted(reply: Value, print: fn(f64) -> String) -> Value {
    let reprint = |text: Vec<u8>| match String::from_utf8_lossy(&text).parse() {
        Ok(number) => print(number).into_bytes(),
        Err(_) => text,
    };
    match reply {
        Value::Array(items) => {
            Value::Array(items.into_iter().map(|it| reprinted(it, print)).collect())
        }
        Value::Simple(text) => Value::Simple(reprint(text)),
        Value::Bulk(text) => Value::Bulk(reprint(text)),
        Value::Double(text) => Value::Double(reprint(text)),
        other => other,
    }
}

fn without_default_policy(reply: Value) -> Value {
    let items = reply.items().unwrap_or_default();
    let mut pairs = items.as_chunks::<2>().0.iter();
    let policy = pairs.find(|pair| pair[0].text() == "duplicatePolicy");
    if policy.is_some_and(|pair| !matches!(&pair[1], Value::Simple(name) if name != b"block")) {
        masked(reply, &["duplicatePolicy"])
    } else {
        reply
    }
}

/// A map of either protocol, without the values of these names.
fn masked(mut reply: Value, names: &[&str]) -> Value {
    let mask = |name: &Value, value: &mut Value| {
        if names.contains(&name.text().as_str()) {
            *value = Value::Null;
        }
    };
    match &mut reply {
        Value::Map(pairs) => pairs.iter_mut().for_each(|(name, value)| mask(name, value)),
        Value::Array(items) => {
            for [name, value] in items.as_chunks_mut().0 {
                mask(name, value);
            }
        }
        _ => {}
    }
    reply
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate::words;

    #[test]
    fn names_of_a_document_may_have_any_order_but_elements_may_not() {
        let is_same = |ours, theirs| {
            is_intended(
                &words("JSON.GET k"),
                &Value::bulk(ours),
                &Value::bulk(theirs),
            )
        };
        assert!(is_same(
            r#"[{"a":"},\"","b":[1,2]}]"#,
            r#"[{"b":[1,2],"a":"},\""}]"#
        ));
        assert!(!is_same(r#"{"b":[1,2]}"#, r#"{"b":[2,1]}"#));
        assert!(!is_same(r#"{"a":1,"b":2}"#, r#"{"a":2,"b":1}"#));
    }
}

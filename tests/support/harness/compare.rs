//! Decides whether two replies to the same command count as equal.
//!
//! They must have the same bytes, except for times, ids, sizes, random choices, and the order of unordered
//! elements. Errors must always be the same.

use crate::differences::{is_stand_in, wanted};
use crate::module_differences;
use crate::scores;
use crate::value::Value;

/// How similar two replies must be if neither is an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Similarity {
    /// The same bytes.
    Exact,
    /// The same elements in any order.
    Unordered,
    /// The same pairs in any order.
    UnorderedPairs,
    /// Integers of at least 0 that differ by at most this much.
    Near(i64),
    /// The same type.
    Shape,
    /// The same type, or one of them null: a random choice.
    Anything,
    /// A page of SCAN or SSCAN.
    Page,
    /// A page of HSCAN or ZSCAN.
    PageOfPairs,
    /// The same number of elements of the same types: for random choices, and for parts of an unordered
    /// result.
    Sample,
    /// The map of HELLO, without version, id, modules, and the name that Valkey gives itself.
    Greeting,
    /// A list of lines with any text.
    Help,
    /// Pending entries: their idle times may differ.
    Pending,
    /// The map of XINFO STREAM, without the inner nodes of the tree. Before Redis 8.6 it had fewer fields.
    StreamInfo,
    /// The same elements on each level, in any order: the libraries of FUNCTION LIST and their functions.
    Nested,
}

/// Compares two replies. Returns `None` if they count as equal, and otherwise the expected reply.
#[must_use]
pub fn mismatch(args: &[Vec<u8>], subject: &Value, oracle: &Value) -> Option<Value> {
    if module_differences::is_intended(args, subject, oracle) {
        return None;
    }
    let oracle = wanted(args, subject, oracle);
    // In Redis, ZSCAN prints scores in the long form for one encoding and in the short form for the other.
    // Newer servers that stand in for the subject do not always print the shortest form.
    let is_lenient = is_zscan(args) || is_stand_in();
    let shortened = is_lenient.then(|| scores::short(args, subject));
    let subject = shortened.as_ref().unwrap_or(subject);
    if subject == &oracle {
        return None;
    }
    let alike =
        !oracle.is_error() && !subject.is_error() && alike(similarity(args), subject, &oracle);
    (!alike).then_some(oracle)
}

/// Compares the replies to EXEC element by element, each by the rule of its queued command.
#[must_use]
pub fn exec_mismatch(queued: &[Vec<Vec<u8>>], subject: &Value, oracle: &Value) -> Option<Value> {
    let (Value::Array(ours), Value::Array(theirs)) = (subject, oracle) else {
        return mismatch(&[b"EXEC".to_vec()], subject, oracle);
    };
    if ours.len() != theirs.len() || ours.len() != queued.len() {
        return Some(oracle.clone());
    }
    let pairs = ours.iter().zip(theirs);
    let differ = queued
        .iter()
        .zip(pairs)
        .any(|(args, (a, b))| mismatch(args, a, b).is_some());
    differ.then(|| oracle.clone())
}

fn is_zscan(args: &[Vec<u8>]) -> bool {
    args.first()
        .is_some_and(|name| name.eq_ignore_ascii_case(b"ZSCAN"))
}

fn similarity(args: &[Vec<u8>]) -> Similarity {
    let word = |at: usize| {
        let bytes = args.get(at).map(Vec::as_slice).unwrap_or_default();
        String::from_utf8_lossy(bytes).to_ascii_uppercase()
    };
    if word(1) == "HELP" && args.len() == 2 {
        return Similarity::Help;
    }
    match word(0).as_str() {
        "TTL" | "EXPIRETIME" => Similarity::Near(2),
        "PTTL" | "PEXPIRETIME" => Similarity::Near(2_000),
        "KEYS" => Similarity::Unordered,
        "SCAN" if word(1) == "0" => Similarity::Page,
        "SSCAN" if word(2) == "0" => Similarity::Page,
        "HSCAN" | "ZSCAN" if word(2) == "0" => Similarity::PageOfPairs,
        "SCAN" | "SSCAN" | "HSCAN" | "ZSCAN" => Similarity::Shape,
        "SMEMBERS" | "SINTER" | "SUNION" | "SDIFF" | "HKEYS" | "HVALS" => Similarity::Unordered,
        "HGETALL" => Similarity::UnorderedPairs,
        "SPOP" if word(2) == "1000000" => Similarity::Unordered,
        "SPOP" | "SRANDMEMBER" | "HRANDFIELD" | "ZRANDMEMBER" => Similarity::Sample,
        "SORT" | "SORT_RO" => sorting(args),
        "RANDOMKEY" => Similarity::Anything,
        "TIME" | "LASTSAVE" | "INFO" | "LOLWUT" => Similarity::Shape,
        "HELLO" => Similarity::Greeting,
        "OBJECT" if word(1) == "IDLETIME" => Similarity::Near(10),
        "CLIENT" if matches!(word(1).as_str(), "ID" | "LIST" | "INFO") => Similarity::Shape,
        "SLOWLOG" if matches!(word(1).as_str(), "LEN" | "GET") => Similarity::Shape,
        "LATENCY" => Similarity::Shape,
        "MEMORY" => Similarity::Shape,
        "CONFIG" if word(1) == "GET" => Similarity::UnorderedPairs,
        "COMMAND" if !word(1).starts_with("GETKEYS") => Similarity::Shape,
        "FUNCTION" if word(1) == "LIST" => Similarity::Nested,
        "FUNCTION" if word(1) == "DUMP" => Similarity::Shape,
        "XPENDING" if args.len() > 3 => Similarity::Pending,
        "XINFO" if word(1) == "STREAM" => Similarity::StreamInfo,
        "PUBSUB" if word(1).ends_with("CHANNELS") => Similarity::Unordered,
        _ => Similarity::Exact,
    }
}

/// SORT may return different elements that compare as equal in any order. That happens with `BY pattern
/// ALPHA`, and if it does not sort at all, unless the key (`only:*`) has a fixed order.
fn sorting(args: &[Vec<u8>]) -> Similarity {
    let has = |option: &str| {
        let is = |word: &Vec<u8>| word.eq_ignore_ascii_case(option.as_bytes());
        args.iter().skip(2).position(is).map(|at| at + 2)
    };
    let Some(by) = has("BY") else {
        return Similarity::Exact;
    };
    let is_sorted = args.get(by + 1).is_some_and(|word| word.contains(&b'*'));
    let has_order = args.get(1).is_some_and(|key| key.starts_with(b"only:"));
    if (is_sorted && has("ALPHA").is_none()) || (!is_sorted && has_order) {
        Similarity::Exact
    } else if has("LIMIT").is_some() {
        Similarity::Sample
    } else {
        Similarity::Unordered
    }
}

fn alike(similarity: Similarity, subject: &Value, oracle: &Value) -> bool {
    match similarity {
        Similarity::Exact => false,
        Similarity::Unordered => sorted(subject) == sorted(oracle) && same_type(subject, oracle),
        Similarity::UnorderedPairs => {
            same_type(subject, oracle) && sorted_pairs(subject) == sorted_pairs(oracle)
        }
        Similarity::Near(slack) => match (subject.integer(), oracle.integer()) {
            (Some(a), Some(b)) => a >= 0 && b >= 0 && a.abs_diff(b) <= slack.unsigned_abs(),
            _ => false,
        },
        Similarity::Shape => same_type(subject, oracle),
        Similarity::Anything => subject.is_null() == oracle.is_null(),
        Similarity::Page => page(subject, oracle, sorted),
        Similarity::PageOfPairs => page(subject, oracle, sorted_pairs),
        Similarity::Sample => sample(subject, oracle),
        Similarity::Greeting => greeting(subject) == greeting(oracle) && same_type(subject, oracle),
        Similarity::Help => help(subject) && help(oracle),
        Similarity::Pending => pending(subject) == pending(oracle),
        Similarity::StreamInfo => {
            let [ours, theirs] =
                [subject, oracle].map(|value| masked(value, &["radix-tree-nodes"]));
            let is_older = ours.len() > theirs.len();
            let ours = if is_older {
                without_producers(&ours)
            } else {
                ours
            };
            ours == theirs && same_type(subject, oracle)
        }
        Similarity::Nested => nested(subject) == nested(oracle) && same_type(subject, oracle),
    }
}

/// Whether two replies have the same type.
#[must_use]
pub fn same_type(a: &Value, b: &Value) -> bool {
    std::mem::discriminant(a) == std::mem::discriminant(b)
}

/// The value with sorted elements on each level.
fn nested(value: &Value) -> Value {
    let Some(items) = value.items() else {
        return value.clone();
    };
    let mut items: Vec<Value> = items.iter().map(nested).collect();
    items.sort();
    Value::Array(items)
}

/// The elements, sorted.
#[must_use]
pub fn sorted(value: &Value) -> Vec<Value> {
    let mut items = value.items().unwrap_or_default();
    items.sort();
    items
}

fn sorted_pairs(value: &Value) -> Vec<(Value, Value)> {
    let items = value.items().unwrap_or_default();
    let mut pairs: Vec<(Value, Value)> = items
        .as_chunks::<2>()
        .0
        .iter()
        .map(|pair| (pair[0].clone(), pair[1].clone()))
        .collect();
    pairs.sort();
    pairs
}

/// Compares two pages. Their elements are comparable only if both pages are the whole iteration.
fn page<T: PartialEq>(subject: &Value, oracle: &Value, ordered: fn(&Value) -> T) -> bool {
    let (Value::Array(ours), Value::Array(theirs)) = (subject, oracle) else {
        return false;
    };
    let [a, ours] = ours.as_slice() else {
        return false;
    };
    let [b, theirs] = theirs.as_slice() else {
        return false;
    };
    let end = Value::bulk("0");
    let whole = *a == end && *b == end;
    same_type(ours, theirs) && (!whole || ordered(ours) == ordered(theirs))
}

fn sample(subject: &Value, oracle: &Value) -> bool {
    match (subject.items(), oracle.items()) {
        (Some(ours), Some(theirs)) => {
            let same = |(a, b): (&Value, &Value)| sample(a, b);
            ours.len() == theirs.len()
                && same_type(subject, oracle)
                && ours.iter().zip(&theirs).all(same)
        }
        _ => same_type(subject, oracle),
    }
}

fn greeting(value: &Value) -> Vec<Value> {
    let mut items = masked(value, &["version", "id", "modules"]);
    if let Some(name) = items
        .iter_mut()
        .find(|item| **item == Value::bulk("valkey"))
    {
        *name = Value::bulk("redis");
    }
    items
}

/// The elements of a map, without the values of these names.
fn masked(value: &Value, names: &[&str]) -> Vec<Value> {
    let mut items = value.items().unwrap_or_default();
    for at in (0..items.len()).step_by(2) {
        if names.contains(&items[at].text().as_str()) && at + 1 < items.len() {
            items[at + 1] = Value::NullBulk;
        }
    }
    items
}

/// The elements of XINFO STREAM, without the pairs about idempotent ids.
fn without_producers(items: &[Value]) -> Vec<Value> {
    let pairs = items.chunks(2).filter(|pair| {
        let name = pair[0].text();
        !["idmp-", "pids-", "iids-"]
            .iter()
            .any(|start| name.starts_with(start))
    });
    pairs.flatten().cloned().collect()
}

/// The reply of XPENDING with a range, without the idle times.
fn pending(value: &Value) -> Option<Vec<Vec<Value>>> {
    let rows = value.items()?.into_iter().map(|row| {
        let mut row = row.items()?;
        if row.len() == 4 {
            row.remove(2);
        }
        Some(row)
    });
    rows.collect()
}

/// Whether two byte streams contain the same replies. Version and id in replies to HELLO may differ.
#[must_use]
pub fn same_replies(ours: &[u8], theirs: &[u8]) -> bool {
    let (Ok(ours), Ok(theirs)) = (Value::decode_all(ours), Value::decode_all(theirs)) else {
        return ours == theirs;
    };
    ours.len() == theirs.len()
        && ours.iter().zip(&theirs).all(|(a, b)| {
            let hello = a
                .items()
                .is_some_and(|items| items.first() == Some(&Value::bulk("server")));
            a == b || hello && same_type(a, b) && greeting(a) == greeting(b)
        })
}

fn help(value: &Value) -> bool {
    let Value::Array(lines) = value else {
        return false;
    };
    lines.len() >= 2 && lines.iter().all(|line| matches!(line, Value::Simple(_)))
}

//! Reads the whole dataset of a server with ordinary commands, and copies its files.

use super::node::Node;
use super::searcher::FIXED;
use dovetail_seam::disk::Disk;
use dovetail_tests::Value;
use dovetail_tests::compare::sorted;
use dovetail_tests::sim::SimDisk;
use std::collections::BTreeMap;
use std::path::Path;

/// The deadline and the value of each key, by its database and its name.
pub(super) type Contents = BTreeMap<(u32, String), Vec<Value>>;

/// Reads all keys. No client may write meanwhile. Keys that expire meanwhile are left out, and the many fixed documents
/// are only counted.
pub(super) fn contents(node: &mut Node) -> Contents {
    let conn = node.connect();
    let mut all = Contents::new();
    for db in 0..2 {
        node.ask(conn, &format!("SELECT {db}"));
        let keys = node.ask(conn, "KEYS *").items().expect("a list of keys");
        let (fixed, keys): (Vec<_>, Vec<_>) = keys
            .iter()
            .map(Value::text)
            .partition(|key| key.starts_with(FIXED));
        let count = Value::bulk(&fixed.len().to_string());
        all.insert((db, FIXED.to_owned()), vec![count]);
        let asked: Vec<_> = keys.iter().map(|key| format!("TYPE {key}")).collect();
        let types = node.ask_all(conn, &asked);
        let reads = keys.iter().zip(types).flat_map(|(key, kind)| {
            let read = match kind.text().as_str() {
                "string" => format!("GET {key}"),
                "list" => format!("LRANGE {key} 0 -1"),
                "hash" => format!("HGETALL {key}"),
                "set" => format!("SMEMBERS {key}"),
                "zset" => format!("ZRANGE {key} 0 -1 WITHSCORES"),
                "stream" => format!("XRANGE {key} - +"),
                "ReJSON-RL" => format!("JSON.GET {key}"),
                _ => format!("BF.CARD {key}"),
            };
            [read, format!("PEXPIRETIME {key}")]
        });
        let reads: Vec<String> = reads.collect();
        let replies = node.ask_all(conn, &reads);
        for ((key, read), pair) in keys.into_iter().zip(reads.chunks(2)).zip(replies.chunks(2)) {
            if pair[1] != Value::Integer(-2) {
                let value = in_fixed_order(&read[0], &pair[0]);
                all.insert((db, key), vec![pair[1].clone(), value]);
            }
        }
    }
    node.close(conn);
    all
}

/// Sorts the elements of a reply if `command` returns them in no defined order.
pub(super) fn in_fixed_order(command: &str, reply: &Value) -> Value {
    match reply {
        Value::Array(items) if command.starts_with("HGETALL") => {
            let pairs = items.chunks(2).map(|pair| Value::Array(pair.to_vec()));
            Value::Array(sorted(&Value::Array(pairs.collect())))
        }
        Value::Array(_) if is_unordered(command) => Value::Array(sorted(reply)),
        _ => reply.clone(),
    }
}

/// Whether `command` returns single elements in no defined order.
pub(super) fn is_unordered(command: &str) -> bool {
    let name = command.split(' ').next();
    matches!(
        name,
        Some("SMEMBERS" | "SINTER" | "SUNION" | "SDIFF" | "HKEYS" | "HVALS")
    )
}

/// Fails if a key differs for which `counts` returns true.
pub(super) fn compare(
    what: &str,
    (found, expected): (&Contents, &Contents),
    counts: impl Fn(&str) -> bool,
) -> Result<(), String> {
    for key in found.keys().chain(expected.keys()) {
        let found = found.get(key);
        let expected = expected.get(key);
        if found != expected && counts(&key.1) {
            let [found, expected] = [found, expected].map(|it| match it {
                Some(values) => shortened(&Value::Array(values.clone()).to_string()),
                None => "missing".to_owned(),
            });
            return Err(format!("{what}: {key:?} is {found} instead of {expected}"));
        }
    }
    Ok(())
}

/// Cuts the long words of a text, for messages.
pub(super) fn shortened(text: &str) -> String {
    let words = text.split(' ').take(30).map(|word| match word.get(..80) {
        Some(head) => format!("{head:.12}..({})", word.len()),
        None => word.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ")
}

/// A new disk with the snapshot and the log that `disk` has now.
pub(crate) fn copy_files(disk: &SimDisk) -> SimDisk {
    let mut from = disk.clone();
    let mut copy = SimDisk::new(1);
    let home = Path::new(SimDisk::HOME);
    let log = home.join("appendonlydir");
    copy.make_folder(&log).expect("the disk works");
    for folder in [home, &log] {
        for name in from.file_names(folder).unwrap_or_default() {
            let path = folder.join(name);
            if let Some(bytes) = from.peek(&path) {
                copy.put_file(&path, &bytes);
            }
        }
    }
    copy
}

//! Converts the results to JSON.

use super::checkpoint::ColdValues;
use super::counts::Count;
use super::log::Log;
use super::modules::ModuleData;
use super::repair::Cut;
use super::report::{Checked, Damage, FileReport, Role, Status, Verdict};
use super::snapshot::{Database, Snapshot, type_name};
use dovetail_aof::{AofError, Tail};
use dovetail_dataset::rdb::{ChecksumStatus, RdbError, value_types};
use serde_json::{Value, json};

/// The results for one path of the command line.
#[derive(Debug)]
pub(crate) struct Entry {
    /// The results of the check; after a truncation, those of the second check.
    pub(crate) checked: Checked,
    /// The truncation, if there was one.
    pub(crate) cut: Option<Cut>,
    /// Why a requested truncation was not made.
    pub(crate) not_cut: Option<String>,
    /// The cold values before their repair, or why a requested repair was not made.
    pub(crate) salvage: Option<Result<ColdValues, String>>,
}

impl Entry {
    /// The results for a file that was not changed.
    pub(crate) fn new(checked: Checked) -> Self {
        Self {
            checked,
            cut: None,
            not_cut: None,
            salvage: None,
        }
    }
}

/// The JSON document for all paths of the command line.
pub(crate) fn document(entries: &[Entry], status: Status) -> String {
    let document = json!({
        "status": status.as_str(),
        "checked": Value::from_iter(entries.iter().map(entry)),
    });
    format!("{document:#}")
}

/// Binary data as a string: quotes, backslashes and bytes that are not printable ASCII are escaped as in Rust.
fn escaped(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

/// Adds a field to `object`.
fn with(mut object: Value, name: &str, value: Value) -> Value {
    object[name] = value;
    object
}

fn entry(entry: &Entry) -> Value {
    let checked = &entry.checked;
    let cut = |cut: &Cut| {
        let removed = Value::from_iter(cut.removed.iter().map(|path| path.to_string_lossy()));
        json!({ "path": cut.path.to_string_lossy(), "from": cut.len, "to": cut.to, "removed": removed })
    };
    let salvage = entry.salvage.as_ref().map(Result::as_ref);

    json!({
        "path": checked.path.to_string_lossy(),
        "status": checked.status().as_str(),
        "files": Value::from_iter(checked.files.iter().map(file)),
        "replaced": checked.history,
        "cut": entry.cut.as_ref().map(cut),
        "not_cut": entry.not_cut,
        "repaired": salvage.and_then(Result::ok).map(cold),
        "not_repaired": salvage.and_then(Result::err),
    })
}

fn file(file: &FileReport) -> Value {
    let form = match (file.role, &file.snapshot, &file.log) {
        (Role::Manifest, ..) => Some("manifest"),
        (_, Some(_), None) => Some("snapshot"),
        (_, Some(_), Some(_)) => Some("snapshot and log"),
        (_, None, Some(_)) => Some("log"),
        (_, None, None) => None,
    };

    json!({
        "path": file.path.to_string_lossy(),
        "role": file.role.as_str(),
        "form": form,
        "bytes": file.bytes,
        "verdict": file.verdict.as_str(),
        "message": file.verdict.to_string(),
        "damage": damage(&file.verdict),
        "problems": file.problems,
        "tail": tail(file),
        "unused_bytes": file.unused,
        "is_preallocated": file.preallocated.is_some(),
        "whole_file_checksum_right": file.is_checksum_right,
        "snapshot": file.snapshot.as_ref().map(snapshot),
        "cold": file.cold.as_ref().map(cold),
        "log": file.log.as_ref().map(log),
    })
}

fn cold(values: &ColdValues) -> Value {
    let files = values.files.iter().map(|file| {
        json!({
            "path": file.path.to_string_lossy(),
            "fault": file.fault.map(|fault| fault.to_string()),
            "damaged": file.damaged,
        })
    });
    let keys = values.damaged_keys.iter().map(|key| {
        json!({
            "key": escaped(&key.name),
            "db": key.db,
            "damaged_pages": key.pages.map(|(damaged, _)| damaged),
            "pages": key.pages.map(|(_, all)| all),
        })
    });

    json!({
        "tiered_dir": values.folder.to_string_lossy(),
        "keys": values.keys,
        "paged_keys": values.paged_keys,
        "pages": values.pages,
        "intact": values.intact,
        "damaged": values.damaged.len(),
        "given_up": values.lost.len(),
        "damaged_files": Value::from_iter(files),
        "damaged_keys": Value::from_iter(keys),
    })
}

/// An object that says what is wrong, or `null`.
fn damage(verdict: &Verdict) -> Value {
    match verdict {
        Verdict::Whole | Verdict::Torn { .. } => Value::Null,
        Verdict::Damaged(Damage::Snapshot(error)) | Verdict::Unsupported(error) => rdb_error(error),
        Verdict::Damaged(Damage::Log(error)) => log_error(error),
        Verdict::Damaged(Damage::Manifest(error)) => {
            json!({ "line": error.line, "text": error.text, "reason": error.to_string() })
        }
        Verdict::Damaged(other) => json!({ "reason": other.to_string() }),
        Verdict::Unreadable(why) => json!({ "reason": why.to_string() }),
        Verdict::Refused(why) => json!({ "reason": why }),
        Verdict::Unusable | Verdict::Module { .. } => json!({ "reason": verdict.to_string() }),
    }
}

fn rdb_error(error: &RdbError) -> Value {
    json!({
        "offset": error.offset,
        "key": error.key.as_deref().map(escaped),
        "type": error.value_type.map(type_name),
        "encoding": error.value_type.map(value_types::name),
        "kind": error.value_type,
        "reason": error.reason.to_string(),
    })
}

fn log_error(error: &AofError) -> Value {
    let reason = error.to_string();
    match error {
        AofError::Format { at, record, .. } => {
            json!({ "offset": at, "record": record, "reason": reason })
        }
        AofError::Corrupt { from, to, .. } => json!({ "offset": from, "to": to, "reason": reason }),
        _ => json!({ "offset": null, "record": null, "reason": reason }),
    }
}

/// An object that describes the torn end of an AOF, or `null`.
fn tail(file: &FileReport) -> Value {
    let (tail, enclosed) = match &file.verdict {
        Verdict::Torn { tail, enclosed } => (*tail, *enclosed),
        Verdict::Damaged(Damage::TornInMiddle(tail)) => (*tail, None),
        _ => return Value::Null,
    };

    let ends = match tail {
        Tail::Complete => "intact",
        Tail::Record { .. } => "record",
        Tail::Transaction { .. } => "transaction",
        Tail::Zeros { .. } => "zeros",
        Tail::Hole { .. } => "hole",
        Tail::Edited { .. } => "edited",
    };
    let inside = enclosed.map(|inside| {
        json!({
            "record": inside.record,
            "offset": inside.at,
            "commands": inside.commands,
        })
    });
    json!({
        "ends": ends,
        "cut": tail.cut(),
        "bytes_cut": tail.cut().map(|cut| file.bytes - cut),
        "whole_commands_inside": inside,
    })
}

fn count(count: &Count) -> Value {
    json!({ "count": count.number, "bytes": count.bytes })
}

fn database(database: &Database) -> Value {
    json!({
        "keys": database.keys.number,
        "with_deadline": database.with_ttl,
        "past": database.past,
        "bytes": database.keys.bytes,
    })
}

fn snapshot(snapshot: &Snapshot) -> Value {
    let checksum = snapshot.checksum.map(|checksum| match checksum {
        ChecksumStatus::Valid => "right",
        ChecksumStatus::Absent => "absent",
        ChecksumStatus::Unverified => "unverified",
    });
    let fields = snapshot
        .aux
        .iter()
        .map(|(name, value)| json!({ "name": escaped(&name.text), "value": escaped(&value.text) }));
    let libraries = snapshot.libraries.iter().map(|name| escaped(&name.text));
    let databases = snapshot
        .databases
        .iter()
        .map(|(db, counts)| with(database(counts), "db", json!(db)));

    let kinds = snapshot.kinds.iter().map(|(kind, count)| {
        json!({
            "type": type_name(*kind),
            "encoding": value_types::name(*kind),
            "kind": kind,
            "keys": count.number,
            "bytes": count.bytes,
        })
    });
    let biggest = snapshot.biggest.iter().map(|(bytes, at, key)| {
        json!({
            "key": escaped(&key.name.text),
            "key_bytes": key.name.len,
            "db": key.db,
            "type": key.type_name(),
            "encoding": value_types::name(key.kind),
            "offset": at,
            "bytes": bytes,
            "elements": key.elements,
        })
    });

    json!({
        "magic": snapshot.magic,
        "end": snapshot.end,
        "checksum": checksum,
        "fields": Value::from_iter(fields),
        "libraries": Value::from_iter(libraries),
        "function_bytes": snapshot.functions.bytes,
        "total": with(database(&snapshot.total), "skipped", json!(snapshot.skipped)),
        "databases": Value::from_iter(databases),
        "kinds": Value::from_iter(kinds),
        "modules": Value::from_iter(snapshot.modules.0.iter().map(module_data)),
        "biggest": Value::from_iter(biggest),
    })
}

fn module_data((data, counts): (&ModuleData, &Count)) -> Value {
    json!({
        "type": data.of.name.as_str(),
        "module": data.module(),
        "place": data.position_name(),
        "unchecked_version": data.of.opaque_version,
        "count": counts.number,
        "bytes": counts.bytes,
    })
}

fn log(log: &Log) -> Value {
    let commands = log
        .names
        .rows()
        .map(|(name, counts)| with(count(counts), "name", json!(escaped(name))));
    let databases = log
        .databases
        .rows()
        .map(|(db, counts)| with(count(counts), "db", json!(db)));
    let largest = (log.commands.number > 0).then(|| {
        json!({
            "name": escaped(&log.largest.name),
            "offset": log.largest.at,
            "bytes": log.largest.bytes,
        })
    });

    json!({
        "offset": log.from,
        "whole_to": log.whole_to,
        "count": log.commands.number,
        "bytes": log.commands.bytes,
        "commands": Value::from_iter(commands),
        "databases": Value::from_iter(databases),
        "transactions": log.transactions,
        "first_time": log.time_range.map(|(first, _)| first),
        "last_time": log.time_range.map(|(_, last)| last),
        "time_annotations": log.timestamps,
        "other_annotations": log.notes,
        "seals": log.checksums.number,
        "sealed_bytes": log.checksums.bytes,
        "largest": largest,
    })
}

//! Converts the results to JSON.

use super::checkpoint::ColdValues;
use super::counts::Count;
use super::json::{Json, object};
use super::log::Log;
use super::modules::ModuleData;
use super::repair::Cut;
use super::report::{Checked, Damage, FileReport, Role, Status, Verdict};
use super::snapshot::{Database, Snapshot, type_name};
use dovetail_aof::{AofError, Tail};
use dovetail_dataset::rdb::{ChecksumStatus, RdbError, value_types};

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
pub(crate) fn document(entries: &[Entry], status: Status) -> Json {
    let cut = |cut: &Cut| object! { "path": &cut.path, "from": cut.len, "to": cut.to };
    let each = entries.iter().map(|entry| {
        object! {
            "path": &entry.checked.path,
            "status": entry.checked.status().as_str(),
            "files": Json::list(entry.checked.files.iter().map(file)),
            "replaced": Json::list(&entry.checked.history),
            "cut": entry.cut.as_ref().map(cut),
            "not_cut": entry.not_cut.as_ref(),
            "repaired": entry.salvage.as_ref().and_then(|outcome| outcome.as_ref().ok()).map(cold),
            "not_repaired": entry.salvage.as_ref().and_then(|outcome| outcome.as_ref().err()),
        }
    });
    object! { "status": status.as_str(), "checked": Json::list(each) }
}

fn file(file: &FileReport) -> Json {
    let form = match (file.role, &file.snapshot, &file.log) {
        (Role::Manifest, ..) => Some("manifest"),
        (_, Some(_), None) => Some("snapshot"),
        (_, Some(_), Some(_)) => Some("snapshot and log"),
        (_, None, Some(_)) => Some("log"),
        (_, None, None) => None,
    };

    object! {
        "path": &file.path,
        "role": file.role.as_str(),
        "form": form,
        "bytes": file.bytes,
        "verdict": file.verdict.as_str(),
        "message": file.verdict.to_string(),
        "damage": damage(&file.verdict),
        "tail": tail(file),
        "unused_bytes": file.unused,
        "whole_file_checksum_right": file.is_checksum_right,
        "snapshot": file.snapshot.as_ref().map(snapshot),
        "cold": file.cold.as_ref().map(cold),
        "log": file.log.as_ref().map(log),
    }
}

fn cold(values: &ColdValues) -> Json {
    let files = values.files.iter().map(|file| {
        let fault = file.fault.map(|fault| fault.to_string());
        object! { "path": &file.path, "fault": fault, "damaged": file.damaged }
    });
    let keys = values.damaged_keys.iter().map(|key| {
        object! {
            "key": &*key.name,
            "db": u64::from(key.db),
            "damaged_pages": key.pages.map(|(damaged, _)| damaged),
            "pages": key.pages.map(|(_, all)| all),
        }
    });

    object! {
        "tiered_dir": &values.folder,
        "keys": values.keys,
        "paged_keys": values.paged_keys,
        "pages": values.pages,
        "intact": values.intact,
        "damaged": values.damaged.len(),
        "given_up": values.lost.len(),
        "damaged_files": Json::list(files),
        "damaged_keys": Json::list(keys),
    }
}

fn damage(verdict: &Verdict) -> Option<Json> {
    Some(match verdict {
        Verdict::Damaged(Damage::Snapshot(error)) | Verdict::Unsupported(error) => rdb_error(error),
        Verdict::Damaged(Damage::Log(error)) => log_error(error),
        Verdict::Damaged(Damage::Manifest(error)) => {
            object! { "line": error.line, "text": &error.text, "reason": error.to_string() }
        }
        Verdict::Damaged(other) => object! { "reason": other.to_string() },
        Verdict::Unreadable(why) => object! { "reason": why.to_string() },
        Verdict::Refused(why) => object! { "reason": why.clone() },
        Verdict::Module { .. } => object! { "reason": verdict.to_string() },
        Verdict::Whole | Verdict::Torn { .. } => return None,
    })
}

fn rdb_error(error: &RdbError) -> Json {
    object! {
        "offset": error.offset,
        "key": error.key.as_deref(),
        "type": error.value_type.map(type_name),
        "encoding": error.value_type.map(value_types::name),
        "kind": error.value_type,
        "reason": error.reason.to_string(),
    }
}

fn log_error(error: &AofError) -> Json {
    let (offset, name, value) = match error {
        AofError::Format { at, record, .. } => (Some(*at), "record", Some(*record)),
        AofError::Corrupt { from, to, .. } => (Some(*from), "to", Some(*to)),
        _ => (None, "record", None),
    };
    object! { "offset": offset, name: value, "reason": error.to_string() }
}

fn tail(file: &FileReport) -> Option<Json> {
    let (tail, enclosed) = match &file.verdict {
        Verdict::Torn { tail, enclosed } => (*tail, *enclosed),
        Verdict::Damaged(Damage::TornInMiddle(tail)) => (*tail, None),
        _ => return None,
    };

    let ends = match tail {
        Tail::Complete => "intact",
        Tail::Record { .. } => "record",
        Tail::Transaction { .. } => "transaction",
        Tail::Zeros { .. } => "zeros",
    };
    let inside = enclosed.map(|inside| {
        object! { "record": inside.record, "offset": inside.at, "commands": inside.commands }
    });
    Some(object! {
        "ends": ends,
        "cut": tail.cut(),
        "bytes_cut": tail.cut().map(|cut| file.bytes - cut),
        "whole_commands_inside": inside,
    })
}

/// A JSON object with the member `name: value`, which says what is counted, and then the count and the bytes.
fn count(name: &str, value: impl Into<Json>, count: &Count) -> Json {
    object! { name: value.into(), "count": count.number, "bytes": count.bytes }
}

/// A JSON object with the member `name: value`, and then the counters of `database`.
fn database(name: &str, value: u64, database: &Database) -> Json {
    object! {
        name: value,
        "keys": database.keys.number,
        "with_deadline": database.with_ttl,
        "past": database.past,
        "bytes": database.keys.bytes,
    }
}

fn snapshot(snapshot: &Snapshot) -> Json {
    let aux = snapshot.aux.iter();
    let aux = aux.map(|(name, value)| object! { "name": &*name.text, "value": &*value.text });
    let kinds = snapshot.kinds.iter().map(|(kind, count)| {
        object! {
            "type": type_name(*kind),
            "encoding": value_types::name(*kind),
            "kind": *kind,
            "keys": count.number,
            "bytes": count.bytes,
        }
    });
    let databases = snapshot.databases.iter();
    let biggest = snapshot.biggest.iter().map(|(bytes, at, key)| {
        object! {
            "key": &*key.name.text,
            "key_bytes": key.name.len,
            "db": key.db,
            "type": key.type_name(),
            "encoding": value_types::name(key.kind),
            "offset": at,
            "bytes": bytes,
            "elements": key.elements,
        }
    });

    let checksum = snapshot.checksum.map(|checksum| match checksum {
        ChecksumStatus::Valid => "right",
        ChecksumStatus::Absent => "absent",
        ChecksumStatus::Unverified => "unverified",
    });
    object! {
        "magic": &snapshot.magic,
        "end": snapshot.end,
        "checksum": checksum,
        "fields": Json::list(aux),
        "libraries": Json::list(snapshot.libraries.iter().map(|name| &*name.text)),
        "function_bytes": snapshot.functions.bytes,
        "total": database("skipped", snapshot.skipped, &snapshot.total),
        "databases": Json::list(databases.map(|(db, counts)| database("db", *db, counts))),
        "kinds": Json::list(kinds),
        "modules": Json::list(snapshot.modules.0.iter().map(module_data)),
        "biggest": Json::list(biggest),
    }
}

fn module_data((data, count): (&ModuleData, &Count)) -> Json {
    object! {
        "type": data.of.name.as_str(),
        "module": data.module(),
        "place": data.position_name(),
        "unchecked_version": data.of.opaque_version.map(u64::from),
        "count": count.number,
        "bytes": count.bytes,
    }
}

fn log(log: &Log) -> Json {
    let largest = (log.commands.number > 0).then_some(&log.largest);
    let largest = largest.map(
        |command| object! { "name": &*command.name, "offset": command.at, "bytes": command.bytes },
    );
    object! {
        "offset": log.from,
        "whole_to": log.whole_to,
        "count": log.commands.number,
        "bytes": log.commands.bytes,
        "commands": Json::list(log.names.rows().map(|(name, counts)| count("name", &**name, counts))),
        "databases": Json::list(log.databases.rows().map(|(db, counts)| count("db", *db, counts))),
        "transactions": log.transactions,
        "first_time": log.time_range.map(|(first, _)| first),
        "last_time": log.time_range.map(|(_, last)| last),
        "time_annotations": log.timestamps,
        "other_annotations": log.notes,
        "seals": log.checksums.number,
        "sealed_bytes": log.checksums.bytes,
        "largest": largest,
    }
}

//! Converts the results to JSON.

use super::checkpoint::ColdValues;
use super::counts::Count;
use super::log::Log;
use super::modules::ModuleData;
use super::repair::Cut;
use super::report::{Checked, Damage, FileReport, Role, Status, Verdict};
use super::snapshot::{Database, Snapshot, type_name};
use dovetail_aof::{AofError, Tail};
use dovetail_base::json::{JsonText, Scalar as _};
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
pub(crate) fn document(entries: &[Entry], status: Status) -> String {
    let mut json = JsonText::indented();
    json.open('{').field("status", status.as_str());
    objects(&mut json, "checked", entries, entry);
    json.close('}');
    json.finish()
}

/// Writes the field `name` with an object, or with `null` if there is no `item`. `fields` writes the fields of the object.
fn object<T>(json: &mut JsonText, name: &str, item: Option<T>, fields: fn(&mut JsonText, T)) {
    let Some(item) = item else {
        json.name(name).value("null");
        return;
    };
    fields(json.name(name).open('{'), item);
    json.close('}');
}

/// Writes the field `name` with an array that has an object for each item.
fn objects<I: IntoIterator>(
    json: &mut JsonText,
    name: &str,
    items: I,
    fields: fn(&mut JsonText, I::Item),
) {
    json.name(name).open('[');
    for item in items {
        fields(json.open('{'), item);
        json.close('}');
    }
    json.close(']');
}

fn entry(json: &mut JsonText, entry: &Entry) {
    let checked = &entry.checked;
    json.field("path", &*checked.path.to_string_lossy())
        .field("status", checked.status().as_str());
    objects(json, "files", &checked.files, file);

    json.name("replaced").open('[');
    for name in &checked.history {
        json.text(name);
    }
    json.close(']');

    object(json, "cut", entry.cut.as_ref(), |json, cut| {
        json.field("path", &*cut.path.to_string_lossy())
            .field("from", cut.len)
            .field("to", cut.to);
    });
    json.field("not_cut", &entry.not_cut);

    let salvage = entry.salvage.as_ref().map(Result::as_ref);
    object(json, "repaired", salvage.and_then(Result::ok), cold);
    json.field("not_repaired", salvage.and_then(Result::err));
}

fn file(json: &mut JsonText, file: &FileReport) {
    let form = match (file.role, &file.snapshot, &file.log) {
        (Role::Manifest, ..) => Some("manifest"),
        (_, Some(_), None) => Some("snapshot"),
        (_, Some(_), Some(_)) => Some("snapshot and log"),
        (_, None, Some(_)) => Some("log"),
        (_, None, None) => None,
    };

    json.field("path", &*file.path.to_string_lossy())
        .field("role", file.role.as_str())
        .field("form", form)
        .field("bytes", file.bytes)
        .field("verdict", file.verdict.as_str())
        .field("message", file.verdict.to_string());
    damage(json.name("damage"), &file.verdict);
    tail(json.name("tail"), file);
    json.field("unused_bytes", file.unused)
        .field("whole_file_checksum_right", file.is_checksum_right);
    object(json, "snapshot", file.snapshot.as_ref(), snapshot);
    object(json, "cold", file.cold.as_ref(), cold);
    object(json, "log", file.log.as_ref(), log);
}

fn cold(json: &mut JsonText, values: &ColdValues) {
    json.field("tiered_dir", &*values.folder.to_string_lossy())
        .field("keys", values.keys)
        .field("paged_keys", values.paged_keys)
        .field("pages", values.pages)
        .field("intact", values.intact)
        .field("damaged", values.damaged.len())
        .field("given_up", values.lost.len());

    objects(json, "damaged_files", &values.files, |json, file| {
        json.field("path", &*file.path.to_string_lossy())
            .field("fault", file.fault.map(|fault| fault.to_string()))
            .field("damaged", file.damaged);
    });
    objects(json, "damaged_keys", &values.damaged_keys, |json, key| {
        json.field("key", &*key.name)
            .field("db", key.db)
            .field("damaged_pages", key.pages.map(|(damaged, _)| damaged))
            .field("pages", key.pages.map(|(_, all)| all));
    });
}

/// Writes an object that says what is wrong, or `null`.
fn damage(json: &mut JsonText, verdict: &Verdict) {
    let reason = match verdict {
        Verdict::Whole | Verdict::Torn { .. } => {
            json.value("null");
            return;
        }
        Verdict::Damaged(Damage::Snapshot(error)) | Verdict::Unsupported(error) => {
            return rdb_error(json, error);
        }
        Verdict::Damaged(Damage::Log(error)) => return log_error(json, error),
        Verdict::Damaged(Damage::Manifest(error)) => {
            json.open('{')
                .field("line", error.line)
                .field("text", &error.text)
                .field("reason", error.to_string())
                .close('}');
            return;
        }
        Verdict::Damaged(other) => other.to_string(),
        Verdict::Unreadable(why) => why.to_string(),
        Verdict::Refused(why) => why.clone(),
        Verdict::Module { .. } => verdict.to_string(),
    };
    json.open('{').field("reason", reason).close('}');
}

fn rdb_error(json: &mut JsonText, error: &RdbError) {
    json.open('{')
        .field("offset", error.offset)
        .field("key", error.key.as_deref())
        .field("type", error.value_type.map(type_name))
        .field("encoding", error.value_type.map(value_types::name))
        .field("kind", error.value_type)
        .field("reason", error.reason.to_string())
        .close('}');
}

fn log_error(json: &mut JsonText, error: &AofError) {
    let (offset, name, value) = match error {
        AofError::Format { at, record, .. } => (Some(*at), "record", Some(*record)),
        AofError::Corrupt { from, to, .. } => (Some(*from), "to", Some(*to)),
        _ => (None, "record", None),
    };
    json.open('{')
        .field("offset", offset)
        .field(name, value)
        .field("reason", error.to_string())
        .close('}');
}

/// Writes an object that describes the torn end of an AOF, or `null`.
fn tail(json: &mut JsonText, file: &FileReport) {
    let (tail, enclosed) = match &file.verdict {
        Verdict::Torn { tail, enclosed } => (*tail, *enclosed),
        Verdict::Damaged(Damage::TornInMiddle(tail)) => (*tail, None),
        _ => {
            json.value("null");
            return;
        }
    };

    let ends = match tail {
        Tail::Complete => "intact",
        Tail::Record { .. } => "record",
        Tail::Transaction { .. } => "transaction",
        Tail::Zeros { .. } => "zeros",
    };
    json.open('{')
        .field("ends", ends)
        .field("cut", tail.cut())
        .field("bytes_cut", tail.cut().map(|cut| file.bytes - cut));
    object(json, "whole_commands_inside", enclosed, |json, inside| {
        json.field("record", inside.record)
            .field("offset", inside.at)
            .field("commands", inside.commands);
    });
    json.close('}');
}

fn count(json: &mut JsonText, count: &Count) {
    json.field("count", count.number)
        .field("bytes", count.bytes);
}

fn database(json: &mut JsonText, database: &Database) {
    json.field("keys", database.keys.number)
        .field("with_deadline", database.with_ttl)
        .field("past", database.past)
        .field("bytes", database.keys.bytes);
}

fn snapshot(json: &mut JsonText, snapshot: &Snapshot) {
    let checksum = snapshot.checksum.map(|checksum| match checksum {
        ChecksumStatus::Valid => "right",
        ChecksumStatus::Absent => "absent",
        ChecksumStatus::Unverified => "unverified",
    });
    json.field("magic", &snapshot.magic)
        .field("end", snapshot.end)
        .field("checksum", checksum);
    objects(json, "fields", &snapshot.aux, |json, (name, value)| {
        json.field("name", &*name.text).field("value", &*value.text);
    });

    json.name("libraries").open('[');
    for name in &snapshot.libraries {
        name.text.write(json);
    }
    json.close(']');
    json.field("function_bytes", snapshot.functions.bytes);

    json.name("total")
        .open('{')
        .field("skipped", snapshot.skipped);
    database(json, &snapshot.total);
    json.close('}');

    objects(
        json,
        "databases",
        &snapshot.databases,
        |json, (db, counts)| {
            database(json.field("db", db), counts);
        },
    );

    objects(json, "kinds", &snapshot.kinds, |json, (kind, count)| {
        json.field("type", type_name(*kind))
            .field("encoding", value_types::name(*kind))
            .field("kind", kind)
            .field("keys", count.number)
            .field("bytes", count.bytes);
    });
    objects(json, "modules", &snapshot.modules.0, module_data);

    objects(
        json,
        "biggest",
        snapshot.biggest.iter(),
        |json, (bytes, at, key)| {
            json.field("key", &*key.name.text)
                .field("key_bytes", key.name.len)
                .field("db", key.db)
                .field("type", key.type_name())
                .field("encoding", value_types::name(key.kind))
                .field("offset", at)
                .field("bytes", bytes)
                .field("elements", key.elements);
        },
    );
}

fn module_data(json: &mut JsonText, (data, counts): (&ModuleData, &Count)) {
    json.field("type", data.of.name.as_str())
        .field("module", data.module())
        .field("place", data.position_name())
        .field("unchecked_version", data.of.opaque_version);
    count(json, counts);
}

fn log(json: &mut JsonText, log: &Log) {
    json.field("offset", log.from)
        .field("whole_to", log.whole_to);
    count(json, &log.commands);
    objects(
        json,
        "commands",
        log.names.rows(),
        |json, (name, counts)| {
            count(json.field("name", &**name), counts);
        },
    );
    objects(
        json,
        "databases",
        log.databases.rows(),
        |json, (db, counts)| {
            count(json.field("db", db), counts);
        },
    );

    json.field("transactions", log.transactions)
        .field("first_time", log.time_range.map(|(first, _)| first))
        .field("last_time", log.time_range.map(|(_, last)| last))
        .field("time_annotations", log.timestamps)
        .field("other_annotations", log.notes)
        .field("seals", log.checksums.number)
        .field("sealed_bytes", log.checksums.bytes);

    let largest = (log.commands.number > 0).then_some(&log.largest);
    object(json, "largest", largest, |json, command| {
        json.field("name", &*command.name)
            .field("offset", command.at)
            .field("bytes", command.bytes);
    });
}

//! A consumer that follows `docs/reference/cdc-records.md`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dovetail_seam::cdc::{RecordKey, fingerprint};
use dovetail_tests::mirror::{Mirror, MirroredKey};
use dovetail_tests::sim::{SimTopic, StoredRecord};
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// The envelope of a record, with the fields of a document in place of `after.value`. `None` for a tombstone.
pub(super) fn envelope(record: &StoredRecord) -> Option<Json> {
    let mut value: Json = serde_json::from_slice(record.value.as_ref()?).expect("a record is JSON");
    let mut envelope = value["payload"].take();

    if envelope["after"]["format"] == "json" {
        let after = envelope["after"].as_object_mut().expect("a row");
        let text = after.remove("value").expect("a value");
        let document: serde_json::Map<_, _> =
            serde_json::from_str(text.as_str().expect("a string")).expect("a JSON object");
        after.extend(document);
    }
    Some(envelope)
}

/// The bytes of a string in `after`.
pub(super) fn decode(after: &Json, text: &str) -> Vec<u8> {
    if after["format"] == "base64" || after["encoding"] == "base64" {
        STANDARD.decode(text).expect("Base64")
    } else {
        text.as_bytes().to_vec()
    }
}

/// What a consumer knows after `records`.
pub(super) fn replay(records: &[StoredRecord]) -> Mirror {
    let mut mirror = Mirror::default();
    for record in records {
        let id = (record.key.db.0, record.key.name.to_vec());
        if record.key.part == 0 {
            mirror.0.remove(&id);
        }
        if let Some(envelope) = envelope(record).filter(|envelope| envelope["op"] != "d") {
            apply(mirror.0.entry(id).or_default(), &envelope["after"]);
        }
    }
    mirror
}

fn apply(key: &mut MirroredKey, after: &Json) {
    key.type_name = after["type"].as_str().expect("a type").to_owned();
    key.expires_at = after["expires_at"].as_i64().filter(|time| *time != -1);
    if let Some(first) = after["trimmed_before"].as_str() {
        key.elements
            .retain(|id, _| stream_id(id) >= stream_id(first.as_bytes()));
    }

    let bytes = |value: &Json| match value {
        Json::Array(fields) => {
            let fields = fields
                .iter()
                .map(|field| decode(after, field.as_str().expect("a field")));
            fields.collect::<Vec<_>>().join(&0)
        }
        _ => decode(after, value.as_str().expect("a string")),
    };
    let mut put = |id: Vec<u8>, value: Option<Vec<u8>>, name: &str| match value {
        Some(value) => key
            .elements
            .insert(id, (value, after["elements_expire_at"][name].as_i64())),
        None => key.elements.remove(&id),
    };

    match after.get("elements").unwrap_or(&after["value"]) {
        Json::Null => {}
        Json::Object(elements) => {
            for (id, value) in elements {
                put(
                    decode(after, id),
                    (!value.is_null()).then(|| bytes(value)),
                    id,
                );
            }
        }
        Json::Array(members) if after["type"] == "set" => {
            for member in members {
                put(
                    bytes(member),
                    Some(Vec::new()),
                    member.as_str().expect("a member"),
                );
            }
        }
        Json::Array(values) => {
            for (index, value) in values.iter().enumerate() {
                put(index.to_string().into_bytes(), Some(bytes(value)), "");
            }
        }
        text => drop(put(b"0".to_vec(), Some(bytes(text)), "")),
    }
}

/// The rows of a consumer such as Flink, which has one for each record key, and ignores tombstones.
fn table_rows(records: &[StoredRecord]) -> BTreeMap<&RecordKey, &[u8]> {
    let values = records
        .iter()
        .filter_map(|record| Some((&record.key, record.value.as_deref()?)));
    let mut rows = BTreeMap::new();
    for (key, value) in values {
        match fingerprint(value) {
            Some(_) => rows.insert(key, value),
            None => rows.remove(key),
        };
    }
    rows
}

fn stream_id(text: &[u8]) -> Vec<u64> {
    let numbers = str::from_utf8(text).expect("an id").split('-');
    numbers
        .map(|number| number.parse().expect("a number"))
        .collect()
}

/// Checks that a consumer has `dataset`, whether it has read every record or starts after a compaction, and that no parts are left over.
pub(super) fn ensure_mirrored(topic: &SimTopic, dataset: &Mirror) -> Result<(), String> {
    let compacted = topic.compacted();
    for (consumer, records) in [("old", &topic.records()), ("new", &compacted)] {
        let compared = replay(records).ensure_equals(dataset);
        compared.map_err(|error| format!("{consumer} consumer: {error}"))?;
    }

    let records = topic.records();
    let (old_rows, new_rows) = (table_rows(&records), table_rows(&compacted));
    let mut keys = old_rows.keys().chain(new_rows.keys());
    if let Some(key) = keys.find(|key| old_rows.get(*key) != new_rows.get(*key)) {
        let of_key = records.iter().filter(|record| record.key == **key);
        let values = of_key.map(|record| record.value.as_deref().map(String::from_utf8_lossy));
        return Err(format!(
            "a consumer that ignores tombstones has another row for {key:?}: {:#?}",
            Vec::from_iter(values)
        ));
    }

    let mut next_parts = BTreeMap::new();
    for record in &compacted {
        let next = next_parts
            .entry((record.key.db, &record.key.name))
            .or_insert(0);
        if record.key.part != std::mem::replace(next, record.key.part + 1) {
            return Err(format!(
                "{:?} does not follow the previous part",
                record.key
            ));
        }
    }
    Ok(())
}

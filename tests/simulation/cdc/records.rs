//! The records for particular commands and values, as the guide describes them.

use super::consumer::{decode, envelope};
use super::server::{START_MS, Server};
use dovetail_tests::Info;
use dovetail_tests::sim::SimTopic;
use serde_json::{Value as Json, json};

/// A server whose first snapshot is over.
fn started(lines: &[&str]) -> Server {
    let mut server = Server::new(1, lines);
    server.catch_up();
    server
}

/// The envelopes of the records that `act` causes. A tombstone is `null`.
fn records_of(server: &mut Server, act: impl FnOnce(&mut Server)) -> Vec<Json> {
    let before = server.topic.records().len();
    act(server);
    server.catch_up();
    let records = server.topic.records();
    records[before..]
        .iter()
        .map(|record| envelope(record).unwrap_or_default())
        .collect()
}

fn records_for(server: &mut Server, line: &str) -> Vec<Json> {
    records_of(server, |server| drop(server.say(line)))
}

/// The operation, key and reason of each record.
fn summaries(records: &[Json]) -> Vec<String> {
    let summaries = records
        .iter()
        .filter(|record| !record.is_null())
        .map(|record| {
            let row = if record["op"] == "d" {
                &record["before"]
            } else {
                &record["after"]
            };
            format!(
                "{} {} {} {}",
                record["op"], row["db"], row["key"], record["source"]["reason"]
            )
            .replace('"', "")
        });
    summaries.collect()
}

#[test]
fn a_record_has_the_result_the_ttl_the_time_and_the_reason() {
    let mut server = started(&[]);
    let expires_at = START_MS + 60_000;
    server.say(&format!("SET visits 41 PXAT {expires_at}"));
    server.catch_up();

    server.wait(1_000);
    let time = server.say("TIME");
    let [secs, micros] = [0, 1].map(|index| time.elements()[index].text().parse::<u64>().unwrap());
    let now = secs * 1000 + micros / 1000;
    let expected = json!({
        "before": null,
        "after": {"db": 0, "key": "visits", "part": 0, "type": "string", "expires_at": expires_at, "format": "text", "value": "42"},
        "source": {"connector": "dovetail", "name": "dovetail-cdc", "ts_ms": now, "reason": "write"},
        "op": "c",
        "ts_ms": now,
    });
    assert_eq!(records_for(&mut server, "INCR visits"), [expected]);

    let records = records_of(&mut server, |server| server.wait(60_000));
    assert_eq!(summaries(&records), ["d 0 visits expiry"]);
    assert_eq!(records[1], Json::Null, "a tombstone follows");
}

#[test]
fn commands_that_move_or_remove_keys_cause_deletions() {
    let mut server = started(&[]);
    for (line, expected) in [
        ("SADD a x", &["c 0 a write"][..]),
        ("RENAME a b", &["d 0 a write", "c 0 b write"]),
        ("MOVE b 1", &["d 0 b write", "c 1 b write"]),
        ("SWAPDB 0 1", &["d 1 b snapshot", "r 0 b snapshot"]),
        ("SREM b x", &["d 0 b write"]),
        ("SET c 1", &["c 0 c write"]),
        ("FLUSHALL", &["d 0 c snapshot"]),
    ] {
        assert_eq!(
            summaries(&records_for(&mut server, line)),
            expected,
            "{line}"
        );
    }
}

#[test]
fn changes_within_an_interval_become_one_record() {
    let mut server = started(&[]);
    let records = records_of(&mut server, |server| {
        (0..10).for_each(|_| drop(server.say("INCR n")))
    });
    let values: Vec<_> = records
        .iter()
        .map(|record| &record["after"]["value"])
        .collect();
    assert_eq!(values, ["1", "10"]);
}

#[test]
fn a_large_collection_gets_records_with_only_the_changed_elements() {
    let mut server = started(&["cdc-max-whole-size 100"]);
    let pairs: String = (0..500)
        .map(|number| format!(" {number} {number}"))
        .collect();
    for fill in ["HSET h", "SADD s", "ZADD z", "RPUSH l", "ARMSET a"] {
        server.say(&format!("{fill}{pairs}"));
    }
    for number in 1..500 {
        server.say(&format!("XADD x {number} f v"));
    }
    server.catch_up();

    for (line, elements) in [
        ("HINCRBY h 7 3", json!({"7": "10"})),
        ("HDEL h 8", json!({"8": null})),
        ("EXPIRE h 1000", json!({})),
        ("SADD s new", json!({"new": ""})),
        ("ZINCRBY z 0.5 9", json!({"9": "9.5"})),
        ("ZPOPMIN z", json!({"0": null})),
        ("ZREMRANGEBYSCORE z 1 2", json!({"1": null, "2": null})),
        ("LPUSH l new", json!({"-1": "new"})),
        ("RPOP l", json!({"999": null})),
        ("LREM l 0 5", json!({"10": null, "11": null})),
        ("LSET l 11 next", json!({"12": "next"})),
        ("ARSET a 3 new", json!({"3": "new"})),
        ("ARRING a 500 x y", json!({"0": "x", "1": "y"})),
        ("XADD x MAXLEN 400 500 f w", json!({"500-0": ["f", "w"]})),
    ] {
        let records = records_for(&mut server, line);
        assert_eq!(records.len(), 1, "{line}");
        assert_eq!(records[0]["after"]["elements"], elements, "{line}");
    }

    server.say("HPEXPIRE h 5000 FIELDS 1 9");
    server.catch_up();
    let records = records_of(&mut server, |server| server.wait(5_000));
    assert_eq!(summaries(&records), ["c 0 h expiry"]);
    assert_eq!(records[0]["after"]["elements"], json!({"9": null}));
    server.verify().unwrap();
}

#[test]
fn many_changed_elements_are_published_in_steps() {
    let mut server = started(&["cdc-max-whole-size 0"]);
    server.say("SADD s first");
    server.catch_up();

    let members: String = (0..3_000).map(|number| format!(" {number}")).collect();
    let records = records_for(&mut server, &format!("SADD s{members}"));
    assert!(records.len() > 1, "one step has encoded all members");
    for (index, record) in records.iter().enumerate() {
        assert_eq!(record["after"]["part"], index + 2, "it is not a rewrite");
        assert_eq!(record["after"]["complete"], index + 1 == records.len());
    }
    server.verify().unwrap();
}

#[test]
fn no_record_exceeds_the_limit_and_omissions_are_reported() {
    let mut server = started(&[
        "cdc-max-record-size 64kb",
        "cdc-schema yes",
        "value-compression lz4",
    ]);
    let long = |text: &str| text.repeat(200_000 / text.len()).into_bytes();
    server.call(&[&b"SET"[..], b"\xff\0", &long("\"\u{20ac}\n")]);
    server.call(&[&b"SET"[..], &[b'"'; 8192], &long("\0")]);
    server.call(&[&b"SET"[..], b"quotes", &long("\"")]);
    server.call(&[&b"SET"[..], b"compressed", &long("abc")[..5000]]);
    server.call(&[
        &b"JSON.SET"[..],
        b"document",
        b"$",
        &[&b"[0"[..], &long(",12345"), b"]"].concat(),
    ]);
    server.verify().unwrap();
    assert_eq!(server.info("cdc_omitted"), "0");

    let records = records_of(&mut server, |server| {
        server.call(&[&b"HSET"[..], b"h", b"field", &long("x")]);
        server.call(&[&b"SET"[..], &[b'k'; 8193], b"v"]);
    });
    assert_eq!(records[1]["after"]["elements"], json!({"field": null}));
    assert_eq!(records[1]["after"]["omitted_bytes"], 200_005);
    assert_eq!(server.info("cdc_omitted"), "2");
    server.wait(1_100);
    assert_ne!(server.info("cdc-omitted"), "");

    let records = server.topic.records();
    let sizes = records
        .iter()
        .map(|record| 2 * record.key.name.len() + record.value.as_ref().map_or(0, Vec::len));
    assert!(sizes.max() <= Some(64 << 10));
}

#[test]
fn other_module_values_can_be_restored_from_their_records() {
    let mut server = started(&[]);
    let records = records_for(&mut server, "BF.ADD filter item");
    let after = &records[0]["after"];
    let payload = decode(after, after["value"].as_str().unwrap());
    assert!(
        !server
            .call(&[&b"RESTORE"[..], b"copy", b"0", &payload])
            .is_error()
    );
    assert_eq!(server.say("BF.EXISTS copy item").integer(), Some(1));
}

#[test]
fn a_restart_publishes_only_the_differences() {
    let topic = SimTopic::install(1);
    let mut first = Server::with_topic(1, &[], &topic);
    first.say("MSET same 1 changed 1 lost 1");
    first.catch_up();
    drop(first);

    let mut second = Server::with_topic(2, &[], &topic);
    let records = records_of(&mut second, |server| {
        // The journal begins with the first iteration, so these keys count as loaded.
        server.say("MSET same 1 changed 2 new 1");
    });
    let mut found = summaries(&records);
    found.sort();
    assert_eq!(
        found,
        [
            "d 0 lost snapshot",
            "r 0 changed snapshot",
            "r 0 new snapshot"
        ]
    );
}

#[test]
fn a_restart_with_another_schema_setting_publishes_every_key() {
    let mut first = started(&[]);
    first.say("SET same 1");
    first.catch_up();
    let topic = first.topic.clone();
    drop(first);

    for (seed, expected) in [(2, &["r 0 same snapshot"][..]), (3, &[])] {
        let mut server = Server::with_topic(seed, &["cdc-schema yes"], &topic);
        let records = records_for(&mut server, "SET same 1");
        assert_eq!(summaries(&records), expected);
    }
}

/// Whether `value` has the type that `schema` describes, in the notation of Kafka Connect, and no other fields.
fn conforms(value: &Json, schema: &Json) -> bool {
    match (value, schema["type"].as_str().expect("a type")) {
        (Json::Null, _) => schema["optional"] == true,
        (Json::String(_), "string") => true,
        (Json::Number(number), "int32" | "int64") => number.is_i64(),
        (Json::Object(members), "struct") => {
            let fields = schema["fields"].as_array().expect("fields");
            let is_declared = |name: &String| fields.iter().any(|field| field["field"] == *name);
            let is_valid =
                |field: &Json| conforms(&value[field["field"].as_str().expect("a name")], field);
            members.keys().all(is_declared) && fields.iter().all(is_valid)
        }
        _ => false,
    }
}

#[test]
fn records_of_every_shape_have_what_consumers_of_debezium_need() {
    let mut server = started(&["cdc-schema yes", "cdc-max-record-size 64kb"]);
    let writes = "SET s \0 EX 90;HSET h a 1 b 2;HEXPIRE h 90 FIELDS 1 a;SADD set a;ZADD z 1 a;RPUSH l a;ARSET a 1 a;\
                  XADD x MAXLEN 1 * f v;JSON.SET j $ [1];BF.ADD filter a;SET base64:YQ== 1";
    for max_whole_size in [1000, 0, 0] {
        server.say(&format!("CONFIG SET cdc-max-whole-size {max_whole_size}"));
        for line in writes.split(';') {
            server.say(line);
        }
        server.verify().unwrap();
    }
    let oversized = format!("HSET h large {}", "x".repeat(70_000));
    for line in ["HDEL h b", &oversized, "FLUSHALL"] {
        server.say(line);
        server.catch_up();
    }
    server.verify().unwrap();

    for record in server.topic.records() {
        let Some(value) = record.value else { continue };
        let value: Json = serde_json::from_slice(&value).unwrap();
        let (schema, payload) = (&value["schema"], &value["payload"]);
        assert!(schema["name"].as_str().unwrap().ends_with(".Envelope"));
        assert!(conforms(payload, schema), "{payload}");

        // Pathway refuses a row in which a column is missing or null.
        if let Some(row) = payload["after"].as_object() {
            let cells = row.values().filter(|cell| !cell.is_null());
            assert_eq!(cells.count(), 7, "{payload}");
        }

        // Flink ends its job at an update or a deletion without `before`.
        let needs_before = payload["op"] == "u" || payload["op"] == "d";
        assert_eq!(payload["before"].is_object(), needs_before, "{payload}");
    }
}

#[test]
fn a_second_dataset_cannot_take_the_topic() {
    let mut first = started(&[]);
    first.say("SET mine 1");
    let mut second = Server::with_topic(2, &[], &first.topic);
    second.say("SET other 1");
    (0..20).for_each(|_| second.wait(500));
    assert!(
        second
            .info("cdc_problem")
            .contains("give each its own cdc-topic")
    );
    first.verify().unwrap();
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_stalled_broker_needs_bounded_memory_and_is_caught_up() {
    let mut server = started(&["cdc-buffer-size 32kb", "cdc-interval-ms 0"]);
    server.topic.set_stalled(true);
    for batch in 0..40 {
        let pairs: String = (0..50)
            .map(|number| format!(" key:{batch}:{number} value"))
            .collect();
        server.say(&format!("MSET{pairs}"));
        server.wait(300);
    }
    assert!(server.info("cdc_memory_bytes").parse::<u64>().unwrap() < 96 << 10);
    assert_ne!(server.info("cdc_dropped_changes"), "0");
    assert!(server.info("cdc-behind").contains("s behind"));

    server.topic.set_stalled(false);
    server.verify().unwrap();
}

#[test]
fn a_string_with_cold_pages_is_published_whole() {
    let mut server = started(&super::random::COLD);
    server.say(&format!("SET b {}", "a".repeat(5_000)));
    for line in [
        "SETRANGE b 100 x",
        "SETRANGE b 9000 y",
        "APPEND b z",
        "COPY b c",
    ] {
        server.say(line);
        server
            .verify()
            .unwrap_or_else(|why| panic!("{line}: {why}"));
    }
    let tiered = Info::new(server.say("INFO tiered").text());
    assert!(tiered.number("tiered_pages").unwrap() > 0);
}

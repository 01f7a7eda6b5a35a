//! The AOF and the replicas get only commands and options that Redis 7.0 knows, except for the TTLs of hash fields.
//! That holds whatever clients send: every writing command is tried with all of its options.

mod words;

use super::element_expire_times::Pair;
use super::{FAMILIES, Rig};
use crate::EngineOptions;
use crate::commands::SERVER_FAMILIES;
use dovetail_command::docs::arguments_of;
use dovetail_command::docs::syntax::Argument;
use dovetail_command::spec::{Flags, Group, Spec};
use dovetail_command::{CommandInfo, CommandTable};
use dovetail_test_depth::by_depth;
use words::{Language, Record, records_of, shown};

/// One request in a line; the file explains the details.
const WRITES: &str = include_str!("../../../../../tests/support/harness/writes.txt");

/// Commands that need a cluster or another server. PRESIZE is optional, and the others propagate the removal of keys.
const LEFT_OUT: [&str; 4] = ["cluster|flushslot", "migrate", "presize", "trimslots"];

/// The lines of the file, without its comments: what every database has, and the requests.
fn lines() -> (Vec<&'static str>, Vec<&'static str>) {
    let lines = WRITES
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let (keys, requests): (Vec<&str>, Vec<&str>) = lines.partition(|line| line.starts_with("= "));
    (keys.iter().map(|line| &line[2..]).collect(), requests)
}

/// Replaces what stands in braces.
fn filled_in(rig: &mut Rig, conn: usize, request: &str) -> String {
    let mut line = request.replace("{db}", "0").replace("{other}", "1");
    while let Some((before, rest)) = line.split_once('{') {
        let (what, after) = rest.split_once('}').unwrap();
        let bytes = match what.split_once(':') {
            Some(("library", name)) => format!(
                "#!lua name={name}\nredis.register_function('{name}', function() return 1 end)"
            )
            .into_bytes(),
            Some((_, key)) => dumped(rig, conn, &format!("DUMP {key}")),
            None => dumped(rig, conn, "FUNCTION DUMP"),
        };
        let quoted: String = bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect();
        line = format!("{before}\"{quoted}\"{after}");
    }
    line
}

fn dumped(rig: &mut Rig, conn: usize, request: &str) -> Vec<u8> {
    rig.send(conn, format!("{request}\r\n").as_bytes());
    rig.end_iteration();
    let reply = std::mem::take(&mut rig.peers[conn].received);
    let start = reply.iter().position(|byte| *byte == b'\n').unwrap() + 1;
    reply[start..reply.len() - 2].to_vec()
}

/// Takes what the engine has propagated.
fn recorded(rig: &mut Rig) -> Vec<Record> {
    let feed = rig.engine.propagation();
    let records = records_of(feed.complete_units());
    feed.clear();
    records
}

/// A replica that runs Dovetail also understands the optional records, so it has the same digest.
#[test]
fn records_have_only_words_that_redis_7_knows_and_make_equal_data() {
    let mut pair = Pair::new(&[]);
    let language = Language::of_redis_7();
    let (keys, requests) = lines();
    let mut wrong = Vec::new();
    for request in requests.into_iter().step_by(by_depth(10, 1)) {
        for line in ["FLUSHALL"].iter().chain(&keys) {
            let reply = pair.run(line);
            assert!(!reply.starts_with('-'), "{line}: {reply}");
        }
        let mut records = Vec::new();
        for part in request.split(" ; ") {
            pair.replicate();
            let (rig, conn) = &mut pair.primary;
            let line = filled_in(rig, *conn, part);
            let reply = pair.run(&line);
            assert!(!reply.starts_with('-'), "{part}: {reply}");
            records = records_of(pair.primary.0.engine.propagation().complete_units());
        }
        if records.is_empty() {
            wrong.push(format!("{request}: nothing"));
        }
        // Redis 7.4 has the TTLs of fields, but not HSETEX.
        let is_too_new = |record: &Record| record[0] == b"HSETEX" && !request.contains("HSETEX");
        let unknown = records
            .iter()
            .filter(|record| !language.has(record) || is_too_new(record));
        wrong.extend(unknown.map(|record| format!("{request}: {}", shown(record))));
        pair.replicate();
        let (rig, client) = &mut pair.replica;
        if rig.run(*client, &["DEBUG DIGEST"]) != pair.run("DEBUG DIGEST") {
            let records: Vec<String> = records.iter().map(shown).collect();
            wrong.push(format!(
                "{request}: other data after {}",
                records.join(" | ")
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The keywords of arguments.
fn tokens(arguments: &[Argument], found: &mut Vec<String>) {
    for argument in arguments {
        found.extend(argument.token.clone());
        tokens(&argument.arguments, found);
    }
}

#[test]
fn every_command_that_writes_is_tried_with_all_options() {
    let (_, requests) = lines();
    let parts = requests.iter().flat_map(|line| line.split(" ; "));
    let parts: Vec<Vec<&str>> = parts.map(|part| part.split(' ').collect()).collect();
    let table = CommandTable::new(SERVER_FAMILIES, FAMILIES, &[]);
    let mut missing = Vec::new();
    for (_, row) in table
        .rows()
        .filter(|(_, row)| row.flags.intersects(Flags::WRITE))
    {
        let needs_newer_type = row.spec.group == Group::Array;
        if needs_newer_type || LEFT_OUT.contains(&&*row.full_name) || !row.subcommands.is_empty() {
            continue;
        }
        let name = row.full_name.to_uppercase();
        let name: Vec<&str> = name.split('|').collect();
        let tried: Vec<_> = parts
            .iter()
            .filter(|words| words.starts_with(&name))
            .collect();
        let mut options = Vec::new();
        tokens(&arguments_of(row.spec).unwrap(), &mut options);
        options.retain(|option| !tried.iter().any(|words| words.contains(&&**option)));
        if tried.is_empty() || !options.is_empty() {
            missing.push(format!("{} {}", name.join(" "), options.join(" ")));
        }
    }
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}

#[test]
fn a_new_command_that_does_not_say_what_it_has_done_is_recorded_by_the_value_of_its_key() {
    let mut specs = FAMILIES.iter().copied().flatten();
    let push = specs.find(|spec| spec.info.name == "rpush").unwrap();
    let new = vec![Spec {
        info: CommandInfo {
            name: "newpush",
            since: "99.0.0",
            ..push.info
        },
        ..*push
    }];
    let families = FAMILIES.iter().copied().chain([&*new.leak()]);
    let mut rig = Rig::with(EngineOptions::bare(families.collect::<Vec<_>>().leak(), 1));
    rig.engine.set_recording(true);
    let conn = rig.connect();
    rig.run(conn, &["RPUSH l a", "PEXPIREAT l 2000000"]);
    recorded(&mut rig);
    rig.run(conn, &["NEWPUSH l b"]);
    let records: Vec<String> = recorded(&mut rig).iter().map(shown).collect();
    let want = [
        "MULTI",
        "DEL l",
        "RPUSH l a b",
        "PEXPIREAT l 2000000",
        "EXEC",
    ];
    assert_eq!(records, want);
}

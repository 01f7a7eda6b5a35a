//! Compares the replies to COMMAND for all commands that both servers have.

use anyhow::{Context, Result, bail};
use dovetail_tests::compare::sorted;
use dovetail_tests::generate::words;
use dovetail_tests::server_pair::ServerPair;
use dovetail_tests::{Setup, Value, each_poller, scope};

/// A field of COMMAND INFO whose expected value differs from that of the oracle.
struct Wanted {
    command: &'static str,
    field: &'static str,
    value: i64,
}

/// `BGREWRITEAOF` has the option `FAST`, and the others have options of Valkey 9.2.
const WANTED: &[Wanted] = &[
    Wanted {
        command: "bgrewriteaof",
        field: "arity",
        value: -1,
    },
    Wanted {
        command: "exec",
        field: "arity",
        value: -1,
    },
    Wanted {
        command: "move",
        field: "arity",
        value: -3,
    },
];

/// Flags of Valkey 9 that the subject may have although the oracle does not: one for commands that may run during a
/// slow script, and one for commands that are refused in a transaction. Redis refuses the latter, too, without
/// a flag.
const NEWER_FLAGS: &[(&str, &str)] = &[
    ("multi", "+no_multi"),
    ("watch", "+no_multi"),
    ("client|reply", "+no_multi"),
    ("client|reply", "+allow_busy"),
    ("client|getname", "+allow_busy"),
    ("client|getredir", "+allow_busy"),
    ("client|setname", "+allow_busy"),
    ("client|no-evict", "+allow_busy"),
    ("client|id", "+allow_busy"),
    ("client|no-touch", "+allow_busy"),
    ("client|setinfo", "+allow_busy"),
    ("select", "+allow_busy"),
    ("memory|malloc-stats", "+loading"),
    ("memory|purge", "+loading"),
];

const FIELDS: [&str; 9] = [
    "name",
    "arity",
    "flags",
    "first",
    "last",
    "step",
    "categories",
    "tips",
    "keys",
];

/// Compares the entries of a command and of all subcommands that both servers have.
fn compare(ours: &Value, theirs: &Value, faults: &mut Vec<String>) -> Result<()> {
    let theirs = theirs.items().context("the oracle's entry is no array")?;
    let name = theirs[0].text();
    let Some(ours) = ours.items().filter(|entry| entry.len() == theirs.len()) else {
        faults.push(format!("{name}: {ours}"));
        return Ok(());
    };
    for (at, field) in FIELDS.iter().enumerate() {
        let mut got = plain(field, &ours[at]);
        let want = wanted(&name, field, &theirs[at]);
        if *field == "flags" {
            got.retain(|flag| want.contains(flag) || !is_newer(&name, flag));
        }
        if got != want {
            faults.push(format!(
                "{name} {field}:\n got {}\nwant {}",
                show(&got),
                show(&want)
            ));
        }
    }
    let our_subs = ours[9].items().unwrap_or_default();
    for sub in theirs[9].items().unwrap_or_default() {
        let sub_name = first(&sub);
        match our_subs.iter().find(|ours| first(ours) == sub_name) {
            Some(ours) => compare(ours, &sub, faults)?,
            None => faults.push(format!("{} is missing", sub_name.text())),
        }
    }
    Ok(())
}

fn is_newer(command: &str, flag: &Value) -> bool {
    let flag = format!("+{}", flag.text());
    NEWER_FLAGS
        .iter()
        .any(|(name, newer)| *name == command && flag == *newer)
}

fn first(entry: &Value) -> Value {
    entry
        .items()
        .and_then(|fields| fields.first().cloned())
        .unwrap_or(Value::Null)
}

fn wanted(command: &str, field: &str, theirs: &Value) -> Vec<Value> {
    let row = WANTED
        .iter()
        .find(|row| row.command == command && row.field == field);
    match row {
        Some(row) => vec![Value::Integer(row.value)],
        None => plain(field, theirs),
    }
}

/// A field in comparable form: sets are sorted, and key specs have no notes.
fn plain(field: &str, value: &Value) -> Vec<Value> {
    match field {
        "flags" | "categories" | "tips" => sorted(value),
        "keys" => value
            .items()
            .unwrap_or_default()
            .iter()
            .flat_map(key_spec)
            .collect(),
        _ => vec![value.clone()],
    }
}

fn key_spec(spec: &Value) -> Vec<Value> {
    let fields = spec.items().unwrap_or_default();
    fields
        .as_chunks::<2>()
        .0
        .iter()
        .filter(|pair| pair[0].text() != "notes")
        .flat_map(|pair| match pair[0].text().as_str() {
            "flags" => vec![pair[0].clone(), Value::Array(sorted(&pair[1]))],
            _ => pair.to_vec(),
        })
        .collect()
}

fn show(values: &[Value]) -> String {
    values
        .iter()
        .map(Value::to_string)
        .collect::<Vec<_>>()
        .join(" ")
}

fn command_info_equals_that_of_the_oracle(setup: &Setup) -> Result<()> {
    let servers = ServerPair::start(setup, &[])?;
    let mut pair = servers.pair()?;
    let mut faults = Vec::new();
    for hello in ["HELLO 2", "HELLO 3"] {
        pair.expect_same(&words(hello))?;
        for name in scope::COMMANDS {
            let (ours, theirs) = pair.both(&words(&format!("COMMAND INFO {name}")))?;
            compare(&first(&ours), &first(&theirs), &mut faults)?;
        }
    }
    if !faults.is_empty() {
        bail!("{} differ:\n{}", faults.len(), faults.join("\n"));
    }
    Ok(())
}

/// Command lines whose keys `COMMAND GETKEYS` is asked for.
const LINES_WITH_KEYS: &[&str] = &[
    "GET a",
    "SET a 1",
    "SET a 1 GET",
    "SET a 1 NX GET EX 5",
    "MSET a 1 b 2",
    "MSET a 1 b",
    "MGET a b c",
    "DEL a b",
    "UNLINK a b",
    "EXISTS a a",
    "COPY a b",
    "COPY a b DB 1 REPLACE",
    "RENAME a b",
    "LCS a b LEN",
    "LCS a b",
    "GETEX a PERSIST",
    "GETDEL a",
    "WATCH a b",
    "OBJECT ENCODING a",
    "MEMORY USAGE a",
    "TOUCH a b c",
    "MOVE a 1",
    "EXPIRE a 1",
    "PING",
    "TIME",
    "SUBSCRIBE a",
    "SPUBLISH a b",
    "SSUBSCRIBE a b",
    "NOSUCH a",
    "GET",
    "SET a",
    "CONFIG GET a",
    "CONFIG NOSUCH a",
    "CLIENT ID",
    "PUBLISH a b",
    "APPEND a b",
    "SETBIT a 1 1",
    "BITOP AND a b c",
    "BITFIELD a GET u8 0",
    "BITFIELD a SET u8 0 1",
    "BITFIELD a",
    "BITFIELD a GET u8",
    "BITFIELD a GET set 0",
    "BITFIELD a GET u8 0 junk",
    "BITFIELD a GET u8 0 GET",
    "BITFIELD a OVERFLOW",
    "BITFIELD a OVERFLOW SET",
    "BITFIELD a OVERFLOW SAT SET",
    "BITFIELD a junk GET u8 0",
    "PFADD a b",
    "PFCOUNT a b",
    "PFMERGE a b c",
    "GEOADD a 1 2 b",
    "GEOSEARCHSTORE a b FROMMEMBER c BYRADIUS 1 km",
    "GEORADIUS a 1 2 3 km STORE b",
    "GEORADIUSBYMEMBER a b 3 km STOREDIST c",
    "MULTI",
];

fn command_getkeys_equals_that_of_the_oracle(setup: &Setup) -> Result<()> {
    let servers = ServerPair::start(setup, &[])?;
    let mut pair = servers.pair()?;
    let mut faults = Vec::new();
    for line in LINES_WITH_KEYS {
        for verb in ["GETKEYS", "GETKEYSANDFLAGS"] {
            if let Err(fault) = pair.expect_same(&words(&format!("COMMAND {verb} {line}"))) {
                faults.push(format!("{fault:#}"));
            }
        }
    }
    if !faults.is_empty() {
        bail!("{} differ:\n{}", faults.len(), faults.join("\n"));
    }
    Ok(())
}

fn command_list_filters_equal_those_of_the_oracle(setup: &Setup) -> Result<()> {
    let servers = ServerPair::start(setup, &[])?;
    let mut pair = servers.pair()?;
    for filter in [
        "PATTERN *",
        "PATTERN get*",
        "PATTERN *sub*",
        "ACLCAT transaction",
        "ACLCAT fast",
    ] {
        let (ours, theirs) = pair.both(&words(&format!("COMMAND LIST FILTERBY {filter}")))?;
        let shared = |value: &Value| -> Vec<String> {
            let names = sorted(value).iter().map(Value::text).collect::<Vec<_>>();
            names.into_iter().filter(|name| is_shared(name)).collect()
        };
        if shared(&ours) != shared(&theirs) {
            bail!(
                "{filter}:\n got {:?}\nwant {:?}",
                shared(&ours),
                shared(&theirs)
            );
        }
    }
    Ok(())
}

/// Whether a name is a command that both servers have, or one of its subcommands, which patterns match, too.
fn is_shared(name: &str) -> bool {
    scope::COMMANDS.contains(&name)
}

each_poller!(
    command_info_equals_that_of_the_oracle,
    command_getkeys_equals_that_of_the_oracle,
    command_list_filters_equal_those_of_the_oracle,
);

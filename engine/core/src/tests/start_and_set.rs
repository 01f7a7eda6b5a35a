//! Each directive has the same effect from a file, from the command line, and through CONFIG SET.
//!
//! The cases come from the table of directives, so a new directive is covered without a change here. Equal replies of CONFIG GET
//! would prove little, so the test compares the state of the features, and the replies to a workload.

use super::{Rig, delayed_replies, evict, wire};
use crate::{Engine, EngineOptions};
use dovetail_base::DbIndex;
use dovetail_commands::FAMILIES;
use dovetail_config::{Config, ConfigSource, Directive, Kind, Mutability, Selector, all, text};
use dovetail_seam::host::HostError;
use dovetail_test_depth::by_depth;

/// Values for the directives whose kind does not say what they take.
const SAMPLES: &[(&str, &str)] = &[
    ("bind", "127.0.0.2"),
    ("metrics-bind", "127.0.0.2"),
    ("bind-source-addr", "127.0.0.2"),
    ("client-output-buffer-limit", "normal 1mb 512kb 5"),
    ("maxmemory-policy-db", "0 allkeys-lfu 1 volatile-random"),
    ("backend-parameters", "sieve.mark=2"),
    ("oom-score-adj-values", "1 2 3"),
    ("locale-collate", "C"),
    ("redis-version", "7.4.2"),
    ("latency-tracking-info-percentiles", "25 75"),
    ("notify-keyspace-events", "KEA"),
    ("array-slice-size", "512"),
    ("bf-error-rate", "0.2"),
    ("bf.bloom-tightening-ratio", "0.2"),
    ("ts-ignore-max-val-diff", "2"),
    ("ts-compaction-policy", "avg:1M:30d"),
    ("cluster-announce-client-ipv4", "10.0.0.1"),
    ("cluster-announce-client-ipv6", "::1"),
    ("cluster-trusted-networks", "10.0.0.0/8"),
];

/// Requests before and after the TTLs in them have passed.
const WORKLOAD: [&[&str]; 2] = [
    &[
        "SET short v PX 100",
        "HSETEX hash PX 100 FIELDS 2 a 1 b 2",
        "RPUSH list a b c",
        "SADD set 1 2",
        "ZADD zset 1 a",
        "XADD stream * a b",
        "EVAL \"return redis.call('GET', 'short')\" 0",
    ],
    &[
        "DBSIZE",
        "GET short",
        "OBJECT FREQ list",
        "OBJECT ENCODING set",
        "SLOWLOG LEN",
        "ACL LIST",
        "INFO keyspace replication",
    ],
];

/// The values with which `row` is tried.
fn values_of(row: &Directive, config: &Config) -> Vec<String> {
    if let Some((_, value)) = SAMPLES.iter().find(|(name, _)| *name == row.name) {
        return vec![(*value).to_owned()];
    }
    let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
    match row.kind {
        Kind::Bool => words(&["yes", "no"]),
        Kind::Choice(choices) | Kind::Choices(choices) => words(choices),
        Kind::Int { low, high } | Kind::Clamped { low, high } => {
            vec![low.to_string(), 77.clamp(low, high).to_string()]
        }
        Kind::Memory { low, high } => vec![(3 << 20).clamp(low, high).to_string()],
        Kind::OrAuto(Kind::Int { .. }) => words(&["auto", "2"]),
        Kind::OrAuto(_) | Kind::MemoryOrPercent | Kind::SignedMemory => words(&["3mb"]),
        Kind::Backend(Selector::Poller) => words(&["poll"]),
        Kind::Backend(selector) => config.backend_names(selector).to_vec(),
        Kind::Text | Kind::PlainText | Kind::Secret | Kind::Checked { .. } => words(&["sample"]),
        Kind::Octal { .. } | Kind::Letters | Kind::List { .. } => {
            panic!("{} needs a row in SAMPLES", row.name)
        }
    }
}

/// A process without files.
struct NoFiles;

impl ConfigSource for NoFiles {
    fn read(&mut self, _path: &[u8]) -> Result<Vec<u8>, String> {
        Err("there are no files".to_owned())
    }

    fn expand(&mut self, _pattern: &[u8]) -> Vec<Vec<u8>> {
        Vec::new()
    }

    fn change_directory(&mut self, _path: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn has_command(&self, _name: &[u8]) -> bool {
        true
    }

    fn check_user(&self, _argv: &[&[u8]]) -> Result<(), String> {
        Ok(())
    }
}

/// `None` if the text is refused.
fn load(text: &[u8]) -> Option<Config> {
    let mut config = Config::default();
    config
        .load(b"enable-protected-configs yes", &mut NoFiles)
        .ok()?;
    config.load(text, &mut NoFiles).ok()?;
    Some(config)
}

fn options(config: Config) -> EngineOptions {
    EngineOptions {
        config,
        host: Box::new(evict::MemoryHost::default()),
        policies: &evict::ROWS,
        ack_policies: delayed_replies::ONE_REPLICA,
        ..EngineOptions::bare(FAMILIES, 1)
    }
}

/// The state of each feature as text, including the values derived from the configuration.
fn state_of(engine: &Engine) -> [(&'static str, String); 6] {
    let server = &engine.server;
    let keyspace = &server.keyspace;
    let policy = [0, 1].map(|db| keyspace.maxmemory_policy(DbIndex(db)).map(|it| it.name));
    let expiry = (
        keyspace.keeps_expired,
        keyspace.expires_by_removal(),
        keyspace.records_removed,
    );
    [
        (
            "keyspace",
            format!("{policy:?} {expiry:?} {:?}", keyspace.notifies()),
        ),
        ("stats", format!("{:?}", server.stats)),
        ("persistence", format!("{:?}", server.persistence)),
        ("replication", format!("{:?}", server.replication)),
        ("eviction", format!("{:?}", server.eviction)),
        ("tracking", format!("{:?}", server.tracking)),
    ]
}

/// Starts an engine, sends it CONFIG SET, and returns what can be observed afterwards, or the error. An engine that has started
/// with the value gets the request too: it changes nothing there, and both engines have the same history.
fn observe(config: Config, name: &str, value: &str) -> Result<Vec<(&'static str, String)>, String> {
    let mut rig = Rig::with(options(config));
    let client = rig.connect();
    if name == "requirepass" {
        rig.run(client, &["AUTH sample"]);
    }
    rig.send(
        client,
        &wire(&[b"CONFIG", b"SET", name.as_bytes(), value.as_bytes()]),
    );
    rig.end_iteration();
    let reply = rig.received(client);
    if reply != "+OK\r\n" {
        return Err(reply);
    }

    rig.run(client, &["CONFIG RESETSTAT"]);
    let mut observed = Vec::new();
    for requests in WORKLOAD {
        observed.push(("replies", rig.run(client, requests)));
        rig.advance_ms(200);
    }
    observed.extend(state_of(&rig.engine));
    if name == "replication-mode" {
        // The server draws its ID in the shard when the mode begins, so the state of replication differs by chance.
        observed.retain(|(part, _)| *part == "keyspace");
    }
    Ok(observed)
}

/// The text around the first byte in which `one` differs from `other`.
fn around_difference<'a>(one: &'a str, other: &str) -> &'a str {
    let same = one
        .bytes()
        .zip(other.bytes())
        .take_while(|(a, b)| a == b)
        .count();
    one.get(same.saturating_sub(80)..one.len().min(same + 80))
        .unwrap_or(one)
}

/// How the three ways to set a directive differ, if they do.
fn difference(name: &str, value: &str) -> Option<String> {
    let from_file = load(format!("{name} {value}").as_bytes());
    let option = format!("--{name} {value}");
    let words: Vec<Vec<u8>> = option
        .split(' ')
        .map(|word| word.as_bytes().to_vec())
        .collect();
    if from_file != load(&text::with_options(b"", &words)) {
        return Some("the file and the command line differ".to_owned());
    }

    let (started, changed) = match (from_file, observe(load(b"")?, name, value)) {
        (None, Err(_)) => return None,
        (None, Ok(_)) => return Some("only the start refuses it".to_owned()),
        // The tests of the process have listeners, certificates and pollers.
        (Some(_), Err(error)) if error.contains(HostError::no_process().message()) => return None,
        (Some(_), Err(error)) => return Some(format!("only CONFIG SET refuses it: {error}")),
        (Some(config), Ok(changed)) => (observe(config, name, value).unwrap(), changed),
    };

    let ((part, started), (_, changed)) = started
        .iter()
        .zip(&changed)
        .find(|(one, other)| one != other)?;
    Some(format!(
        "{part} after the start:\n{}\nafter CONFIG SET:\n{}",
        around_difference(started, changed),
        around_difference(changed, started)
    ))
}

#[test]
fn each_directive_has_the_same_effect_at_the_start_and_through_config_set() {
    let registered = Engine::new(options(Config::default())).unwrap();
    let default = registered.config();

    // These engines have no disk. The tests of persistence and replication set these directives in both ways.
    let is_tried = |row: &&Directive| {
        let needs_disk =
            ["appendonly", "save", "history-retention", "quorum-members"].contains(&row.name);
        row.mutability != Mutability::StartOnly && !needs_disk
    };

    let mut failures = Vec::new();
    for row in all().filter(is_tried).step_by(by_depth(5, 1)) {
        for value in values_of(row, default) {
            if value.as_bytes() != row.value(default)
                && let Some(difference) = difference(row.name, &value)
            {
                failures.push(format!("{} {value}: {difference}", row.name));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

/// The errors of a start with `lines`, and of CONFIG SET with the same values.
fn refusals(lines: &str, options: fn(Config) -> EngineOptions) -> [String; 2] {
    let config = load(lines.as_bytes()).unwrap();
    let at_start = Engine::new(options(config)).unwrap_err().to_string();

    let mut rig = Rig::with(options(Config::default()));
    let client = rig.connect();
    let request = format!("CONFIG SET {}", lines.replace('\n', " "));
    [at_start, rig.run(client, &[&request])]
}

#[test]
fn an_engine_refuses_the_directives_that_its_options_cannot_carry_out() {
    let bare = |config| EngineOptions {
        config,
        ..EngineOptions::bare(FAMILIES, 1)
    };
    for (line, advice) in [
        ("maxmemory 5mb", "cannot measure its memory"),
        ("appendonly yes", "has no persistence"),
        ("save \"5 5\"", "has no persistence"),
        ("history-retention \"7d 20gb\"", "has no persistence"),
        ("cluster-enabled yes", "no cluster bus"),
        ("tiered-store log", "no store for cold values"),
        ("replication-log nats://host:4222", "no replication link"),
    ] {
        let [at_start, later] = refusals(line, bare);
        assert!(at_start.contains(advice), "{line}: {at_start}");
        assert!(
            later.contains(advice) || later.contains("immutable"),
            "{line}: {later}"
        );
    }
}

#[test]
fn a_linearizable_shard_refuses_the_same_values_at_the_start_and_through_config_set() {
    for name in [
        "replica-read-only",
        "replica-ignore-maxmemory",
        "rdbchecksum",
    ] {
        for error in refusals(&format!("replication-mode quorum\n{name} no"), options) {
            assert!(error.contains(name), "{name}: {error}");
        }
    }

    let mut rig = Rig::with(options(load(b"rdbchecksum no").unwrap()));
    let client = rig.connect();
    let reply = rig.run(client, &["CONFIG SET replication-mode quorum"]);
    assert!(reply.contains("needs rdbchecksum yes"), "{reply}");
}

//! Generated commands for the types of modules, and the digests of the keys that they leave.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use dovetail_tests::generate::{Command, Family, Plan, Step, words};
use dovetail_tests::process::tail;
use dovetail_tests::replicas::quick_replication;
use dovetail_tests::setup::is_long;
use dovetail_tests::value::shown;
use dovetail_tests::{Client, Launch, Server, Setup, Value};

/// The databases that generated commands use.
pub(crate) const DATABASES: u32 = 3;

/// A server that refuses values of several megabytes, whose digests would take most of the time of a test.
pub(crate) fn launch(setup: &Setup) -> Launch {
    quick_replication(setup.launch()).option("proto-max-bulk-len", "1mb")
}

/// How many times a test repeats its work, with other seeds.
pub(crate) fn rounds() -> u64 {
    if is_long() { 5 } else { 1 }
}

/// A plan with the families of all modules, with arrays, and with the families `more`.
pub(crate) fn plan(seed: u64, commands: usize, more: &[Family]) -> Plan {
    Plan {
        seed,
        families: [&Family::MODULES[..], &[Family::Arrays], more].concat(),
        commands,
        senders: 2,
        listeners: 0,
    }
}

/// Sends the commands of `plan` over new connections, and ignores the replies.
pub(crate) fn run(server: &Server, plan: &Plan) -> Result<()> {
    let mut clients = (0..plan.senders)
        .map(|_| server.client())
        .collect::<Result<Vec<_>>>()?;
    for step in plan.stream() {
        if let Step::Send { conn, mut commands } = step {
            // FLUSHALL would cancel a running snapshot, and leave few keys to compare.
            commands.retain(|command| !is_one_of(command, &["FLUSHALL"]));
            clients[conn].pipeline(&commands).with_context(|| {
                let commands: Vec<_> = commands.iter().map(|command| shown(command)).collect();
                format!(
                    "{}\nthe log ends with:\n{}",
                    commands.join("\n"),
                    tail(&server.log())
                )
            })?;
        }
    }
    Ok(())
}

/// Whether the name of `command` is one of `names`.
pub(crate) fn is_one_of(command: &Command, names: &[&str]) -> bool {
    names
        .iter()
        .any(|name| command[0].eq_ignore_ascii_case(name.as_bytes()))
}

/// The digest of each key, by database and name. It includes the key's expiry time.
pub(crate) type Digests = BTreeMap<(u32, Vec<u8>), String>;

/// Reads the digests of all keys. Afterwards the connection uses database 0.
pub(crate) fn digests(client: &mut Client) -> Result<Digests> {
    let mut all = Digests::new();
    for db in (0..DATABASES).rev() {
        let replies = client.pipeline(&[words(&format!("SELECT {db}")), words("KEYS *")])?;
        let keys = replies[1].items().context("keys")?;
        let keys: Command = keys
            .iter()
            .filter_map(|key| Some(key.bytes()?.to_vec()))
            .collect();
        if !keys.is_empty() {
            let reply = client.call(&[words("DEBUG DIGEST-VALUE"), keys.clone()].concat())?;
            let pairs = keys.into_iter().zip(reply.items().context("digests")?);
            all.extend(pairs.map(|(key, digest)| ((db, key), digest.text())));
        }
    }
    Ok(all)
}

/// The keys that only one side has, or whose digests differ.
pub(crate) fn different<'d>(one: &'d Digests, other: &'d Digests) -> BTreeSet<&'d (u32, Vec<u8>)> {
    one.keys()
        .chain(other.keys())
        .filter(|key| one.get(key) != other.get(key))
        .collect()
}

/// Fails unless a query by label finds exactly the series that have the label. No digest shows the index of labels.
fn ensure_labels_are_indexed(client: &mut Client, keys: &Digests) -> Result<()> {
    let label = Value::bulks(&["room", "a"]).encode();
    for db in 0..DATABASES {
        client.say(&format!("SELECT {db}"))?;
        let keys: Vec<_> = keys
            .keys()
            .filter(|(it, _)| *it == db)
            .map(|(_, key)| key)
            .collect();
        let asks: Vec<_> = keys
            .iter()
            .map(|key| vec![b"TS.INFO".as_slice(), key])
            .collect();
        let infos = keys.iter().zip(client.pipeline(&asks)?);
        let labelled =
            infos.filter(|(_, info)| info.encode().windows(label.len()).any(|it| it == label));
        let expected = Value::bulks(&labelled.map(|(key, _)| key).collect::<Vec<_>>());
        let found = client.say("TS.QUERYINDEX room=a")?;
        ensure!(
            found == expected,
            "the index of database {db} has {found}, not {expected}"
        );
    }
    Ok(())
}

/// Fails unless `server` has exactly the keys and values of `expected`.
pub(crate) fn ensure_has(server: &Server, expected: &Digests) -> Result<()> {
    let found = digests(&mut server.client()?)?;
    let wrong = different(expected, &found).into_iter();
    let wrong: Vec<_> = wrong
        .map(|(db, key)| format!("{} in database {db}", key.escape_ascii()))
        .collect();
    ensure!(
        wrong.is_empty(),
        "these keys differ: {wrong:?}; the log ends with:\n{}",
        tail(&server.log())
    );
    ensure_labels_are_indexed(&mut server.client()?, &found)
}

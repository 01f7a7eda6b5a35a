//! Other servers have the same data after every command that writes, as replicas and when they start from the log.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use dovetail_tests::dataset::reference_servers;
use dovetail_tests::durable::{
    Contents, Findings, KeyContent, await_no_child, contents, start_in_dir, stop,
};
use dovetail_tests::oracle::launch_redis88;
use dovetail_tests::replicas::{
    await_replication, await_same_offset, quick_replication, replicate_from,
};
use dovetail_tests::setup::Setup;
use dovetail_tests::writes::{DATABASES, FieldTtls, make_all_writes, request_of};
use dovetail_tests::{Client, Launch, Server, Value, one_poller, tiered};

one_poller! {
    #[ignore = "needs Redis 7.0 and 8.8"]
    other_servers_have_the_same_data_after_every_command_that_writes,
}

/// All that a server has: its keys, and what [`details`] adds.
type Dataset = (Contents, BTreeMap<(u32, Vec<u8>), Vec<Value>>);

fn dataset(server: &Server) -> Result<Dataset> {
    let mut client = server.client()?;
    let keys = contents(&mut client)?;
    let mut more = BTreeMap::new();
    for ((db, key), content) in &keys {
        client
            .expect(&format!("SELECT {db}"), "+OK\r\n")
            .or_else(|error| {
                if content.kind == "functions" {
                    Ok(())
                } else {
                    Err(error)
                }
            })?;
        more.insert(
            (*db, key.clone()),
            details(&mut client, &content.kind, key)?,
        );
    }
    Ok((keys, more))
}

/// What consumer groups have read, and what is pending in them; the expiry times of the fields of a hash.
fn details(client: &mut Client, kind: &str, key: &[u8]) -> Result<Vec<Value>> {
    let mut found = Vec::new();
    if kind == "stream" {
        let groups = client.call(&[b"XINFO".as_slice(), b"GROUPS", key])?;
        for group in groups.items().context("groups")? {
            let fields = group.items().context("a group")?;
            let name = fields[1].bytes().context("a name")?.to_vec();
            // The pending entries, and what was delivered and read. Servers count consumers and lag in different ways.
            found.extend_from_slice(&fields[4..10]);
            let words = [b"XPENDING", key, &name, b"-", b"+", b"100"];
            for entry in client.call(&words)?.items().context("entries")? {
                let mut entry = entry.items().context("an entry")?;
                // How long it is idle.
                entry.remove(2);
                found.extend(entry);
            }
        }
    } else if kind == "hash" {
        let fields = client.call(&[b"HKEYS", key])?.items().context("fields")?;
        for field in fields {
            let field = field.text();
            let words = [b"HPEXPIRETIME", key, b"FIELDS", b"1", field.as_bytes()];
            let deadline = client.call(&words)?;
            found.push(Value::Array(vec![Value::bulk(&field), deadline]));
        }
        found.sort();
    }
    Ok(found)
}

/// Names the requests after which the datasets differ.
fn compare(requests: &[&str], expected: &Dataset, found: &Dataset) -> Result<()> {
    let mut wrong = BTreeMap::new();
    let keys = expected.0.keys().chain(found.0.keys());
    for place in keys {
        let one = expected.0.get(place);
        let two = found.0.get(place);
        let details = [expected, found].map(|(_, more)| more.get(place));
        if one != two {
            let shown = |it: Option<&KeyContent>| it.map(|it| format!("{} {}", it.kind, it.value));
            wrong.insert(place, format!("{:?}\n  and {:?}", shown(one), shown(two)));
        } else if !are_equal(details) {
            let shown = details.map(|it| it.map(|it| Value::Array(it.clone()).to_string()));
            wrong.insert(place, format!("{:?}\n  and {:?}", shown[0], shown[1]));
        }
    }
    let lines = wrong.iter().map(|((db, key), what)| {
        let request = request_of(requests, *db);
        format!("{request}: {}: {what:.600}", key.escape_ascii())
    });
    let lines: Vec<String> = lines.collect();
    ensure!(lines.is_empty(), "{}", lines.join("\n"));
    Ok(())
}

/// Whether two servers say the same. Redis 7.0 has no expiry times of fields.
fn are_equal([one, two]: [Option<&Vec<Value>>; 2]) -> bool {
    let has_none = |values: &Vec<Value>| {
        let pairs = values.iter().filter_map(Value::items);
        pairs.flatten().any(|value| value.is_error())
    };
    one == two || two.is_some_and(has_none)
}

/// A replica of this kind follows. Then a server of this kind starts from the log, as it was written, and rewritten as
/// commands.
fn try_reader(ours: &Launch, reader: &Launch, field_ttls: FieldTtls) -> Result<()> {
    let options = |launch: &Launch| {
        let launch = quick_replication(launch.clone());
        launch.option("databases", DATABASES)
    };
    let logging = |launch| options(launch).option("appendonly", "yes");
    let primary = logging(ours).start()?;
    let replica = options(reader).start()?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    let requests = make_all_writes(&mut primary.client()?, field_ttls)?;
    let expected = dataset(&primary)?;
    await_same_offset(&[&primary, &replica])?;
    compare(&requests, &expected, &dataset(&replica)?).context("as a replica")?;
    ensure!(!replica.log().contains("CRITICAL"), "{}", replica.log());
    let loaded = start_in_dir(&logging(reader), stop(primary)?)?;
    compare(&requests, &expected, &dataset(&loaded)?).context("from the log")?;
    let mut rewriting = logging(ours).option("aof-use-rdb-preamble", "no");
    if tiered::is_on() {
        // Only a child process writes commands, and it cannot read the other stores.
        rewriting = rewriting.option("tiered-store", "log");
    }
    let rewriter = start_in_dir(&rewriting, stop(loaded)?)?;
    let mut client = rewriter.client()?;
    client.say("BGREWRITEAOF")?;
    await_no_child(&mut client)?;
    let loaded = start_in_dir(&logging(reader), stop(rewriter)?)?;
    compare(&requests, &expected, &dataset(&loaded)?).context("from the rewritten log")
}

fn other_servers_have_the_same_data_after_every_command_that_writes(setup: &Setup) -> Result<()> {
    let mut findings = Findings::default();
    let mut readers = reference_servers()?;
    readers.push(("redis 8.8", launch_redis88()?));
    for (name, reader) in readers {
        let field_ttls = match name {
            "redis 7.0" => FieldTtls::Without,
            _ => FieldTtls::With,
        };
        findings.row(name, try_reader(&setup.launch(), &reader, field_ttls));
    }
    findings.verdict()
}

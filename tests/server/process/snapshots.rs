//! Exchanges snapshots and DUMP payloads with redis-server in both directions.

use std::fs;
use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use dovetail_base::DbIndex;
use dovetail_config::{Encodings, RdbVersionCheck};
use dovetail_dataset::keyspace::{Expired, Keyspace};
use dovetail_dataset::rdb::{
    ChecksumStatus, Compression, Event, ReadOptions, Reader, VerifyChecksum, WriteChecksum,
    WriteOptions, Writer,
};
use dovetail_dataset::value::restore::Limits;
use dovetail_memory::HeapPages;
use dovetail_tests::dataset::{Args, FAR_DEADLINE, command, many, numbered, streams};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::setup::ShortError;
use dovetail_tests::value::shown;
use dovetail_tests::{Client, Server, Setup, Value, each_poller};

fn scored(n: u32) -> Vec<Vec<u8>> {
    let score = f64::from(n) * 1.5 - 100.0;
    vec![score.to_string().into_bytes(), format!("m{n}").into_bytes()]
}

fn paired(n: u32) -> Vec<Vec<u8>> {
    vec![
        format!("field-{n}").into_bytes(),
        (n * 12_345).to_string().into_bytes(),
    ]
}

/// Commands that create keys of all types and encodings in two databases.
fn dataset() -> Vec<Args> {
    let mut all: Vec<Args> = vec![
        command(&["SELECT", "0"]),
        command(&["SET", "empty", ""]),
        command(&["SET", "word", "value"]),
        command(&["SET", "packed", &"round and round ".repeat(40)]),
        command(&["SET", "later", "v", "PXAT", FAR_DEADLINE]),
        many(&["SET", "long"], 1, |_| {
            vec![(0..=255).cycle().take(100_000).collect()]
        }),
        command(&["APPEND", "edited", "part"]),
        command(&["APPEND", "edited", "s"]),
        many(&["RPUSH", "list"], 20, numbered("element")),
        many(&["RPUSH", "long list"], 3000, numbered("element")),
        many(&["RPUSH", "bulky list"], 6, |n| {
            vec![vec![b'a'; 5000 * n as usize]]
        }),
        many(&["HSET", "hash"], 10, paired),
        many(&["HSET", "big hash"], 700, paired),
        command(&["HSET", "wide hash", "f", &"v".repeat(100)]),
        many(&["SADD", "ints"], 100, |n| {
            vec![(n * 3).to_string().into_bytes()]
        }),
        many(&["SADD", "many ints"], 600, |n| {
            vec![(n * 3).to_string().into_bytes()]
        }),
        command(&["SADD", "wide ints", "1", "-70000", "9223372036854775807"]),
        many(&["SADD", "set"], 10, numbered("member")),
        many(&["SADD", "big set"], 300, numbered("member")),
        many(&["ZADD", "zset"], 20, scored),
        many(&["ZADD", "big zset"], 300, scored),
        command(&[
            "ZADD", "ends", "-inf", "a", "inf", "b", "0", "c", "1e10", "d",
        ]),
        command(&["PEXPIREAT", "big zset", FAR_DEADLINE]),
    ];
    all.extend(streams());
    all.extend([
        command(&["SELECT", "9"]),
        command(&["SET", "elsewhere", "1"]),
        command(&["SELECT", "0"]),
    ]);
    for number in [
        "0",
        "-1",
        "127",
        "-129",
        "40000",
        "-2147483648",
        "2147483648",
        "007",
        "-0",
    ] {
        all.push(command(&["SET", &format!("number {number}"), number]));
    }
    // A key that contains every byte value.
    let key: Vec<u8> = (0..=255).collect();
    all.push(vec![b"SET".to_vec(), key.clone(), key]);
    all
}

fn fill(server: &Server) -> Result<Client> {
    let mut client = server.client()?;
    for words in dataset() {
        let reply = client.call(&words)?;
        ensure!(!reply.is_error(), "{}: {reply}", shown(&words[..2]));
    }
    Ok(client)
}

/// Loads a snapshot.
fn load(file: &[u8]) -> Result<Keyspace> {
    let mut keyspace = Keyspace::new(16, 3, Rc::new(HeapPages));
    let read_options = ReadOptions {
        limits: Limits::of(&Encodings::default(), keyspace.hasher()),
        adopts_seed: false,
        verify: VerifyChecksum::Yes,
        versions: RdbVersionCheck::Strict,
        batch: 16,
    };
    let mut reader = Reader::new(file, read_options);
    let mut db = DbIndex(0);
    loop {
        match reader.next()? {
            Event::Select(index) => db = DbIndex(u32::try_from(index)?),
            Event::Resize { keys, .. } => keyspace.reserve_keys(db, keys, file.len() as u64),
            Event::Keys(batch) => {
                keyspace.load(db, batch, Expired::Kept)?;
            }
            Event::End(checksum) => {
                ensure!(checksum == ChecksumStatus::Valid, "{checksum:?}");
                return Ok(keyspace);
            }
            _ => {}
        }
    }
}

/// Writes a snapshot of all databases.
fn save(keyspace: &Keyspace, compression: Compression) -> Result<Vec<u8>> {
    let options = WriteOptions {
        compression,
        checksum: WriteChecksum::On,
    };
    let mut writer = Writer::new(Vec::new(), options);
    writer.begin()?;
    writer.aux(b"redis-ver", b"7.0.15")?;
    for (index, db) in keyspace.iter().enumerate().filter(|(_, db)| !db.is_empty()) {
        writer.select(index as u64, db.len() as u64, db.with_ttl() as u64)?;
        let mut cursor = 0;
        let mut written = Ok(());
        loop {
            cursor = db.scan(cursor, &mut |entry| {
                written = written.and_then(|()| writer.key(entry, None));
            });
            if cursor == 0 {
                break;
            }
        }
        written?;
    }
    Ok(writer.finish()?.0)
}

fn digest(client: &mut Client) -> Result<String> {
    let digest = client.say("DEBUG DIGEST")?.text();
    ensure!(
        digest.len() == 40 && digest.contains(|c| c != '0'),
        "{digest}"
    );
    Ok(digest)
}

/// Loads a snapshot of redis-server, writes it again, and checks that another redis-server gets the same
/// dataset.
fn check_exchange(compression: Compression) -> Result<()> {
    let option = match compression {
        Compression::On => "yes",
        Compression::Off => "no",
    };
    let launch = launch_redis7()?.option("rdbcompression", option);
    let first = launch.start()?;
    let mut client = fill(&first)?;
    client.expect("SAVE", "+OK\r\n")?;
    let theirs = fs::read(first.dir().join("dump.rdb"))?;
    let keyspace = load(&theirs)?;
    let ours = save(&keyspace, compression)?;
    ensure!(
        ours.len() < theirs.len() + theirs.len() / 10,
        "{} bytes here, {} there",
        ours.len(),
        theirs.len()
    );
    let dir = TempDir::new()?;
    fs::write(dir.path().join("dump.rdb"), &ours)?;
    let mut second = launch.spawn_in(dir, free_port()?)?;
    second.wait_ready()?;
    let mut other = second.client()?;
    ensure!(
        digest(&mut client)? == digest(&mut other)?,
        "the datasets differ"
    );
    // Dovetail must also load its own snapshot.
    let again = save(&load(&ours)?, compression)?;
    ensure!(
        again.len() == ours.len(),
        "{} and {} bytes",
        again.len(),
        ours.len()
    );
    Ok(())
}

#[test]
#[ignore = "needs Redis 7.0"]
fn redis_and_dovetail_load_each_others_snapshots() -> Result<(), ShortError> {
    Ok(check_exchange(Compression::On)?)
}

#[test]
#[ignore = "needs Redis 7.0"]
fn redis_and_dovetail_load_each_others_uncompressed_snapshots() -> Result<(), ShortError> {
    Ok(check_exchange(Compression::Off)?)
}

/// Reads the value and the expiry time of a key.
fn read_key(client: &mut Client, key: &[u8]) -> Result<Vec<Value>> {
    let kind = client.call(&[&b"TYPE"[..], key])?;
    let read: &[&[u8]] = match kind.text().as_str() {
        "string" => &[b"GET", key],
        "list" => &[b"LRANGE", key, b"0", b"-1"],
        "hash" => &[b"HGETALL", key],
        "set" => &[b"SMEMBERS", key],
        "zset" => &[b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"],
        "stream" => &[b"XRANGE", key, b"-", b"+"],
        other => anyhow::bail!("{}: the type {other}", key.escape_ascii()),
    };
    let value = client.call(read)?;
    let value = match (kind.text().as_str(), value.items()) {
        ("hash", Some(items)) => {
            let mut pairs: Vec<Vec<Value>> = items.chunks(2).map(<[Value]>::to_vec).collect();
            pairs.sort();
            Value::Array(pairs.concat())
        }
        ("set", Some(mut items)) => {
            items.sort();
            Value::Array(items)
        }
        _ => value,
    };
    let deadline = client.call(&[&b"PEXPIRETIME"[..], key])?;
    Ok(vec![kind, value, deadline])
}

fn move_key(from: &mut Client, to: &mut Client, key: &[u8]) -> Result<()> {
    let payload = from.call(&[&b"DUMP"[..], key])?;
    let payload = payload.bytes().context("no payload")?.to_vec();
    let at = from
        .call(&[&b"PEXPIRETIME"[..], key])?
        .integer()
        .unwrap_or(-1);
    let at = at.max(0).to_string();
    let reply = to.call(&[&b"RESTORE"[..], key, at.as_bytes(), &payload, b"ABSTTL"])?;
    ensure!(reply == Value::ok(), "{}: {reply}", key.escape_ascii());
    Ok(())
}

fn redis_and_dovetail_restore_each_others_dump_payloads(setup: &Setup) -> Result<()> {
    let launch = launch_redis7()?;
    let first = launch.start()?;
    let subject = setup.start()?;
    let last = launch.start()?;
    let mut from = fill(&first)?;
    let mut here = subject.client()?;
    let mut to = last.client()?;
    let keys = from.say("KEYS *")?.items().context("keys")?;
    ensure!(keys.len() > 20, "{} keys", keys.len());
    for key in &keys {
        let key = key.bytes().context("a key")?;
        move_key(&mut from, &mut here, key)?;
        move_key(&mut here, &mut to, key)?;
        let expected = read_key(&mut from, key)?;
        for client in [&mut here, &mut to] {
            let held = read_key(client, key)?;
            ensure!(
                held == expected,
                "{}: {held:?}, not {expected:?}",
                key.escape_ascii()
            );
        }
        let value = |client: &mut Client| client.call(&[&b"DEBUG"[..], b"DIGEST-VALUE", key]);
        ensure!(
            value(&mut from)? == value(&mut to)?,
            "{}",
            key.escape_ascii()
        );
    }
    Ok(())
}

/// A flipped bit anywhere in a payload makes RESTORE fail without changing the key.
fn restore_refuses_damaged_payloads(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = fill(&server)?;
    client.expect("SET target old", "+OK\r\n")?;
    for key in ["hash", "zset", "set", "ints", "list", "packed", "stream"] {
        let payload = client.call(&["DUMP", key])?;
        let payload = payload.bytes().context("no payload")?;
        for at in 0..payload.len() {
            let mut damaged = payload.to_vec();
            damaged[at] ^= 1 << (at % 8);
            let reply = client.call(&[
                &b"RESTORE"[..],
                b"target",
                b"0",
                damaged.as_slice(),
                b"REPLACE",
            ])?;
            let expected = "ERR DUMP payload version or checksum are wrong";
            ensure!(reply.text() == expected, "{key}, byte {at}: {reply}");
        }
    }
    client.expect("GET target", "$3\r\nold\r\n")
}

each_poller!(
    #[ignore = "needs Redis 7.0"]
    redis_and_dovetail_restore_each_others_dump_payloads,
    restore_refuses_damaged_payloads
);

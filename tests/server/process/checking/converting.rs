//! `dovetail-check --convert`: real servers load the files that it makes for them.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use dovetail_tests::dataset::{FAR_DEADLINE, change, fill};
use dovetail_tests::durable::{
    Contents, Findings, await_no_child, contents, ensure_same, records, setup, start_in_dir, stop,
    write_aof,
};
use dovetail_tests::oracle::{NewerServer, launch_redis7};
use dovetail_tests::process::TempDir;
use dovetail_tests::setup::ShortError;
use dovetail_tests::{Client, Launch, Value, until};

use super::{Answer, check, send};

/// Converts `from`, and writes the result to `to`.
fn convert(format: &str, from: &Path, to: &Path, more: &[&str]) -> Result<Answer> {
    let from = from.to_string_lossy();
    check(&[&["--convert", format, &from], more].concat(), to)
}

/// Checks that a conversion has failed with this exit code and reason, and left nothing behind.
fn ensure_refused(answer: &Answer, code: i32, why: &str, to: &Path) -> Result<()> {
    let is_right = answer.code == code && answer.err.contains(why);
    ensure!(is_right, "not {code} with {why:?}: {}", answer.shown());
    let folder = to.parent().context("the folder of the output")?;
    let left: Vec<_> = fs::read_dir(folder)?.collect::<std::io::Result<_>>()?;
    ensure!(left.is_empty(), "{left:?}");
    Ok(())
}

/// Starts a server with the snapshot in `dir` and reads its data.
fn load(launch: &Launch, dir: TempDir) -> Result<Contents> {
    let server = start_in_dir(launch, dir)?;
    contents(&mut server.client()?)
}

/// Makes a hash of which two fields have expiry times.
fn add_fading_hash(client: &mut Client) -> Result<()> {
    let far = format!("HPEXPIREAT fading {FAR_DEADLINE} FIELDS 2 a b");
    send(client, &["HSET fading a 1 b 2 c 3", &far])
}

/// Makes hashes with fields that have expired but are still stored: one of two, and the only one.
fn add_expired_fields(client: &mut Client) -> Result<()> {
    send(
        client,
        &[
            "DEBUG SET-ACTIVE-EXPIRE 0",
            "HSET halved a 1 b 2",
            "HPEXPIRE halved 1 FIELDS 1 a",
            "HSET hollow a 1",
            "HPEXPIRE hollow 1 FIELDS 1 a",
        ],
    )?;
    until("expired fields", || {
        let halved = client.say("HLEN halved")?;
        let hollow = client.say("EXISTS hollow")?;
        let has_expired = halved == Value::Integer(1) && hollow == Value::Integer(0);
        Ok(has_expired.then_some(()))
    })
}

#[test]
fn the_report_names_only_the_servers_that_read_the_listpacks() -> Result<(), ShortError> {
    let server = setup(0)?.launch().start()?;
    let add = format!("XADD stream 1-1 a {}", "x".repeat(16_378));
    send(&mut server.client()?, &[&add, "SAVE"])?;
    let from = server.dir().join("dump.rdb");
    let dir = TempDir::new()?;
    let answer = convert("redis8", &from, &dir.path().join("dump.rdb"), &[])?;
    answer.expect(0, &["for Redis 7.4 to 8.6:", "not for other versions"])?;
    Ok(())
}

#[test]
fn arrays_are_left_out_only_if_the_user_agrees_or_names_their_type() -> Result<(), ShortError> {
    let launch = setup(0)?.launch();
    let server = launch.start()?;
    send(
        &mut server.client()?,
        &[
            "ARSET a 5 x",
            "ARINSERT b y",
            "RPUSH l z",
            "SET s v",
            "SAVE",
        ],
    )?;
    let from = server.dir().join("dump.rdb");
    let dir = TempDir::new()?;
    let to = dir.path().join("dump.rdb");
    ensure_refused(
        &convert("valkey9", &from, &to, &[])?,
        3,
        "left out: 2 arrays",
        &to,
    )?;
    for (format, options, said, kept) in [
        ("redis88", "--drop-type all", "REDIS0014", 4),
        ("redis7", "--allow-loss", "left out: 2 arrays", 2),
        (
            "redis7",
            "--drop-type array",
            "left out: 2 keys of the type array",
            2,
        ),
        (
            "redis88",
            "--drop-type list",
            "left out: 1 key of the type list",
            3,
        ),
    ] {
        let dir = TempDir::new()?;
        let options: Vec<_> = options.split(' ').collect();
        convert(format, &from, &dir.path().join("dump.rdb"), &options)?.expect(0, &[said])?;
        let loaded = start_in_dir(&launch, dir)?;
        loaded.client()?.expect("DBSIZE", &format!(":{kept}\r\n"))?;
    }
    Ok(())
}

#[test]
#[ignore = "needs Redis 7.0"]
fn a_snapshot_with_fading_fields_is_converted_for_redis_7_when_the_user_agrees()
-> Result<(), ShortError> {
    let server = setup(0)?.launch().start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    add_fading_hash(&mut client)?;
    add_expired_fields(&mut client)?;
    let member = format!("SPEXPIREAT guests {FAR_DEADLINE} MEMBERS 1 x");
    send(&mut client, &["SADD guests x y", &member])?;
    let expected = contents(&mut client)?;
    client.expect("SAVE", "+OK\r\n")?;
    let ours = stop(server)?;
    let dir = TempDir::new()?;
    let from = ours.path().join("dump.rdb");
    let to = dir.path().join("dump.rdb");
    let before = fs::read(&from).context("the input")?;
    ensure_same_magic(&before, "REDIS0017")?;
    let fields = "the expiry times of 2 hash fields, which will never expire; in 1 key: fading\n";
    let members = "the expiry times of 1 set member, which will never expire; in 1 key: guests\n";
    let answer = convert("redis7", &from, &to, &[])?;
    ensure_refused(&answer, 3, fields, &to)?;
    ensure_refused(&answer, 3, members, &to)?;
    let answer = convert("redis7", &from, &to, &["--allow-loss"])?;
    answer.expect(0, &["converted to REDIS0010", fields, members])?;
    let after = fs::read(&from).context("the input")?;
    assert!(before == after, "the input has changed");
    let again = convert("redis7", &from, &to, &["--allow-loss"])?;
    assert!(
        again.code == 2 && again.err.contains("exists already"),
        "{again:?}"
    );
    ensure_same(&expected, &load(&launch_redis7()?, dir)?)?;
    Ok(())
}

fn ensure_same_magic(file: &[u8], magic: &str) -> Result<()> {
    let found = file[..file.len().min(9)].escape_ascii().to_string();
    ensure!(found == magic, "{found} instead of {magic}");
    Ok(())
}

/// No Redis 6 is installed here. Later versions load its files, too.
#[test]
#[ignore = "needs Redis 7.0"]
fn a_file_for_redis_6_has_all_data_but_no_functions() -> Result<(), ShortError> {
    let server = launch_redis7()?.start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    let library = "#!lua name=mylib\nredis.register_function('f', function() return 1 end)";
    client.call(&["FUNCTION", "LOAD", library])?;
    let mut expected = contents(&mut client)?;
    client.expect("SAVE", "+OK\r\n")?;
    let theirs = stop(server)?;
    let dir = TempDir::new()?;
    let from = theirs.path().join("dump.rdb");
    let to = dir.path().join("dump.rdb");
    let answer = convert("redis6", &from, &to, &[])?;
    ensure_refused(&answer, 3, "3 function libraries: ", &to)?;
    convert("redis6", &from, &to, &["--allow-loss"])?.expect(0, &["REDIS0009"])?;
    let file = fs::read(&to).context("the output")?;
    ensure_same_magic(&file, "REDIS0009")?;
    let counted = check(&[], &to)?;
    assert!(!counted.out.contains("listpack"), "{}", counted.shown());
    expected.retain(|_, content| content.kind != "functions");
    ensure_same(&expected, &load(&launch_redis7()?, dir)?)?;
    Ok(())
}

#[test]
#[ignore = "needs Redis 7.0"]
fn a_log_is_converted_with_its_functions_and_all_changes() -> Result<(), ShortError> {
    let launch = launch_redis7()?.option("appendonly", "yes");
    let server = launch.start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    let library = "#!lua name=mylib\nredis.register_function('f', function() return 1 end)";
    client.call(&["FUNCTION", "LOAD", library])?;
    client.say("BGREWRITEAOF")?;
    await_no_child(&mut client)?;
    change(&server)?;
    let expected = contents(&mut client)?;
    let theirs = stop(server)?;
    let dir = TempDir::new()?;
    let from = theirs.path().join("appendonlydir");
    let to = dir.path().join("appendonlydir");
    convert("redis7", &from, &to, &[])?.expect(0, &["3 libraries of functions"])?;
    let server = start_in_dir(&launch, dir)?;
    let mut client = server.client()?;
    ensure_same(&expected, &contents(&mut client)?)?;
    client.expect("FCALL f 0", ":1\r\n")?;
    Ok(())
}

#[test]
#[ignore = "needs Redis 7.0"]
fn a_torn_log_is_converted_only_when_the_user_agrees() -> Result<(), ShortError> {
    let source = TempDir::new()?;
    let dir = TempDir::new()?;
    let manifest = "file appendonly.aof.1.incr.aof seq 1 type i\n";
    let mut log = records(&["SELECT 0", "SET a 1", "SET b 2"]);
    log.truncate(log.len() - 3);
    write_aof(
        source.path(),
        manifest,
        &[("appendonly.aof.1.incr.aof", &log)],
    )?;
    let from = source.path().join("appendonlydir");
    let to = dir.path().join("appendonlydir");
    let answer = convert("redis7", &from, &to, &[])?;
    ensure_refused(&answer, 1, "it ends inside a command", &to)?;
    convert("redis7", &from, &to, &["--allow-loss"])?.expect(0, &["1 key"])?;
    let file = from.join("appendonly.aof.1.incr.aof");
    assert!(
        fs::read(file).context("the log")? == log,
        "the input has changed"
    );
    let loaded = load(&launch_redis7()?.option("appendonly", "yes"), dir)?;
    ensure_same(&dovetail_tests::durable::strings(&[("a", "1")]), &loaded)?;
    Ok(())
}

#[test]
fn a_damaged_or_unknown_file_is_not_converted() -> Result<(), ShortError> {
    let source = TempDir::new()?;
    let dir = TempDir::new()?;
    let from = source.path().join("dump.rdb");
    let to = dir.path().join("dump.rdb");
    let cases: [(&[u8], i32, &str); 4] = [
        (b"REDIS0010\x00\x03foo\x03ba", 1, "the file is truncated"),
        (b"REDIS0010\x00\x03foo\x03bar\xff12345678", 1, "CRC error"),
        (b"REDIS0099\xff", 2, "REDIS0099 is not supported"),
        (b"\x7fELF", 1, "this is not an RDB file"),
    ];
    for (bytes, code, why) in cases {
        fs::write(&from, bytes).context("writing")?;
        let answer = convert("redis7", &from, &to, &[])?;
        ensure_refused(&answer, code, why, &to)?;
    }
    let missing = convert("redis7", Path::new("/nowhere/dump.rdb"), &to, &[])?;
    ensure_refused(&missing, 2, "cannot open it", &to)?;
    check(&["--convert", "redis7"], &from)?.expect(2, &[])?;
    check(&["--convert", "redis5", "a"], &from)?.expect(2, &[])?;
    Ok(())
}

/// The expiry times of the fields of `fading`.
fn field_deadlines(client: &mut Client) -> Result<Vec<String>> {
    let reply = client.say("HPEXPIRETIME fading FIELDS 3 a b c")?;
    let times = reply.items().context("a list")?;
    Ok(times.iter().map(ToString::to_string).collect())
}

/// Fills a server, and converts its snapshot for each other server.
fn convert_for_all(from: &Launch, targets: &[(&str, &str, Launch)]) -> Result<()> {
    let server = from.start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    add_fading_hash(&mut client)?;
    let expected = contents(&mut client)?;
    let deadlines = field_deadlines(&mut client)?;
    client.expect("SAVE", "+OK\r\n")?;
    let source = stop(server)?;
    for (name, format, launch) in targets {
        let dir = TempDir::new()?;
        let file = source.path().join("dump.rdb");
        let to = dir.path().join("dump.rdb");
        let consent: &[&str] = match *format {
            "redis7" => &["--allow-loss"],
            _ => &[],
        };
        convert(format, &file, &to, consent)?
            .expect(0, &[])
            .with_context(|| format!("{format} for {name}"))?;
        let server = start_in_dir(launch, dir).with_context(|| format!("{format}, {name}"))?;
        let mut client = server.client()?;
        ensure_same(&expected, &contents(&mut client)?)
            .with_context(|| format!("{format}, {name}"))?;
        if consent.is_empty() {
            let found = field_deadlines(&mut client)?;
            ensure!(found == deadlines, "{format}, {name}: {found:?}");
        }
    }
    Ok(())
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_every_server_loads_the_snapshots_of_all_others_after_their_conversion()
-> Result<(), ShortError> {
    let ours = setup(0)?.launch();
    let redis8 = NewerServer::Redis8.launch()?;
    let valkey9 = NewerServer::Valkey9.launch()?;
    let targets = [
        ("Redis 7", "redis7", launch_redis7()?),
        ("Redis 8", "redis7", redis8.clone()),
        ("Valkey 9", "redis7", valkey9.clone()),
        ("Redis 8", "redis8", redis8.clone()),
        ("Valkey 9", "valkey9", valkey9.clone()),
        ("Dovetail", "redis8", ours.clone()),
        ("Dovetail", "valkey9", ours.clone()),
    ];
    let mut findings = Findings::default();
    for (name, from) in [
        ("Dovetail", ours),
        ("Redis 8", redis8),
        ("Valkey 9", valkey9),
    ] {
        findings.row(name, convert_for_all(&from, &targets));
    }
    Ok(findings.verdict()?)
}

/// The directive chooses the format. If that would lose data, the server takes another one and says so.
#[test]
fn rdb_format_never_costs_data() -> Result<(), ShortError> {
    let mut server = setup(0)?.launch().start()?;
    let mut client = server.client()?;
    let field = format!("HPEXPIREAT fading {FAR_DEADLINE} FIELDS 2 a b");
    let member = format!("SPEXPIREAT guests {FAR_DEADLINE} MEMBERS 1 x");
    send(&mut client, &["HSET fading a 1 b 2 c 3", "SADD guests x y"])?;
    let file = server.dir().join("dump.rdb");
    for (command, format, magic) in [
        ("PING", "redis7", "REDIS0010"),
        ("PING", "redis8", "REDIS0012"),
        ("PING", "redis88", "REDIS0014"),
        ("PING", "valkey9", "VALKEY080"),
        (&*field, "valkey9", "VALKEY080"),
        ("PING", "redis7", "REDIS0012"),
        (&*member, "valkey9", "REDIS0017"),
    ] {
        let configure = format!("CONFIG SET rdb-format {format}");
        send(&mut client, &[command, &configure, "SAVE"])?;
        let written = fs::read(&file).context("the snapshot")?;
        ensure_same_magic(&written, magic).with_context(|| format!("{command}, {format}"))?;
        let before = field_deadlines(&mut client)?;
        send(&mut client, &["DEBUG RELOAD NOSAVE"])?;
        assert_eq!(field_deadlines(&mut client)?, before, "{format}");
    }
    server
        .wait_log("The snapshot is written as REDIS0017, because VALKEY080 (rdb-format valkey9)")?;
    Ok(())
}

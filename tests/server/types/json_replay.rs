//! A stored JSON write keeps its meaning: old ones are replayed by the rules of their author, and new ones need no rules.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_aof::{AofItem, ChecksumWriter, Reader};
use dovetail_config::REDIS_VERSION;
use dovetail_tests::durable::{
    Findings, aof_folder, await_no_child, last_increment, name_author, records, refused,
    start_in_dir, stop, write_aof,
};
use dovetail_tests::generate::{Command, json_queries};
use dovetail_tests::oracle::NewerServer::RedisWithModules;
use dovetail_tests::process::TempDir;
use dovetail_tests::replicas::{await_same_offset, quick_replication, start_chain};
use dovetail_tests::setup::{self, ShortError, by_depth};
use dovetail_tests::{Launch, Server, Setup, one_poller};

one_poller! {
    a_write_is_replayed_by_the_rules_of_the_author_that_the_aof_reveals,
    an_ambiguous_write_stops_the_start_until_its_author_is_named,
    the_configuration_shows_which_files_an_earlier_version_can_have_written,
    an_answer_does_not_count_for_a_write_that_its_server_cannot_have_made,
    the_choice_for_a_single_file_survives_its_move_into_a_directory,
    redis_is_recognized_behind_a_base_file_of_this_version,
    a_client_follows_the_rfc_and_its_writes_survive_in_an_aof_of_redis,
    a_query_is_propagated_as_what_it_has_changed,
    replicas_and_the_aof_get_the_same_documents_without_any_query,
}

const REDIS: &str = "8.8.0";
const TIMESTAMP: &[u8] = b"#TS:1799535760\r\n";

const ITEMS: &str = r#"JSON.SET k $ [{"x":1,"y":1},{"x":1},{}]"#;
/// For the RFC, two missing values are equal.
const DELETE_EQUAL: &str = "JSON.DEL k $[?(@.x==@.y)]";
const BY_RFC: &str = r#"[{"x":1}]"#;
const BY_REDIS: &str = r#"[{"x":1},{}]"#;

const NAMES: &str = "JSON.SET k $ [\"m\u{fc}ller\",\"M\u{dc}LLER\",\"x\"]";
/// The early patterns ignore the case of letters beyond ASCII only if they begin with `(?i)`.
const DELETE_NAMES: &str = "JSON.DEL k $[?(@=~'^(?i)m\u{fc}ller')]";
const BY_EARLY_PATTERNS: &str = "[\"M\u{dc}LLER\",\"x\"]";
const BY_LATER_PATTERNS: &str = r#"["x"]"#;

/// An empty snapshot that has this `version` of Redis.
fn snapshot(version: &str) -> Result<Vec<u8>> {
    let length = [u8::try_from(version.len())?];
    let end_without_checksum = b"\xff\0\0\0\0\0\0\0\0";
    Ok([
        b"REDIS0010\xfa\x09redis-ver".as_slice(),
        &length,
        version.as_bytes(),
        end_without_checksum,
    ]
    .concat())
}

/// A directory with an AOF that has `increment` behind a [`snapshot`].
fn aof(version: &str, increment: &[u8]) -> Result<TempDir> {
    let dir = TempDir::new()?;
    let manifest = "file appendonly.aof.1.base.rdb seq 1 type b\nfile appendonly.aof.1.incr.aof seq 1 type i\n";
    let base = snapshot(version)?;
    let files = [
        ("appendonly.aof.1.base.rdb", base.as_slice()),
        ("appendonly.aof.1.incr.aof", increment),
    ];
    write_aof(dir.path(), manifest, &files)?;
    Ok(dir)
}

/// The commands as Dovetail writes them without checksums.
fn timed(commands: &[&str]) -> Vec<u8> {
    [TIMESTAMP, &records(commands)].concat()
}

/// The bytes with a checksum line.
fn checked(mut batch: Vec<u8>) -> Vec<u8> {
    ChecksumWriter::new().append_line(&mut batch, 0);
    batch
}

fn logging(setup: &Setup) -> Launch {
    setup.launch().option("appendonly", "yes")
}

fn document(server: &Server, key: &str) -> Result<String> {
    Ok(server.client()?.call(&["JSON.GET", key])?.text())
}

fn ensure_document(server: &Server, expected: &str) -> Result<()> {
    let found = document(server, "k")?;
    ensure!(found == expected, "{found}");
    Ok(())
}

fn a_write_is_replayed_by_the_rules_of_the_author_that_the_aof_reveals(
    setup: &Setup,
) -> Result<()> {
    let escape = [
        r#"JSON.SET k $ {"caf\u00e9":1}"#,
        r#"JSON.SET k $["caf\u00e9"] 2"#,
    ];
    let missing = ["JSON.SET k $ [{},1]", "JSON.DEL k $[?(@.x==@.y&&@!=1)]"];
    let boundary = [
        "JSON.SET k $ [\"d\u{e9}vry\",\"\u{e9}vry\",1]",
        "JSON.DEL k $[?(@=~'\\\\bvry|^\u{e9}')]",
    ];
    let same_result = [
        "JSON.SET k $ [{\"x\":1,\"y\":1},{}]",
        "JSON.SET k $[?(@.x==@.y)] {}",
    ];
    let old_redis = [
        r#"JSON.SET k $ {"a":1}"#,
        "JSON.DEL k $.a",
        "JSON.MSET k $.no.place 1 k $.b [1,2]",
        "JSON.DEL k $.b[-9]",
    ];
    let back_to_redis = [checked(timed(&[ITEMS])), records(&[DELETE_EQUAL])].concat();

    let mut findings = Findings::default();
    for (name, version, increment, expected) in [
        (
            "a base of Dovetail",
            REDIS_VERSION,
            timed(&[ITEMS, DELETE_EQUAL]),
            BY_RFC,
        ),
        (
            "a checksum",
            REDIS,
            checked(timed(&[ITEMS, DELETE_EQUAL])),
            BY_RFC,
        ),
        (
            "a checksum, for a pattern",
            REDIS,
            checked(timed(&[NAMES, DELETE_NAMES])),
            BY_LATER_PATTERNS,
        ),
        (
            "no timestamp",
            REDIS,
            records(&[ITEMS, DELETE_EQUAL]),
            BY_REDIS,
        ),
        (
            "no timestamp, in Redis 8.10",
            "8.10.0",
            records(&[ITEMS, DELETE_EQUAL]),
            BY_RFC,
        ),
        (
            "no timestamp, in Redis 7.4",
            "7.4.2",
            records(&old_redis),
            r#"{"b":[2]}"#,
        ),
        (
            "the end of the checksums",
            REDIS_VERSION,
            back_to_redis,
            BY_REDIS,
        ),
        (
            "an escape that Redis rejects",
            REDIS,
            timed(&escape),
            "{\"caf\u{e9}\":2}",
        ),
        ("no match in Redis", REDIS, timed(&missing), "[1]"),
        (
            "no match by the RFC",
            REDIS,
            timed(&["JSON.SET k $ [1,2]", "JSON.DEL k $[-9]"]),
            "[2]",
        ),
        (
            "a path that later versions do not propagate",
            REDIS_VERSION,
            timed(&boundary),
            "[1]",
        ),
        (
            "nothing, but all agree",
            REDIS,
            timed(&same_result),
            "[{},{}]",
        ),
    ] {
        let server = start_in_dir(&logging(setup), aof(version, &increment)?);
        findings.row(name, server.and_then(|it| ensure_document(&it, expected)));
    }
    findings.verdict()
}

fn an_ambiguous_write_stops_the_start_until_its_author_is_named(setup: &Setup) -> Result<()> {
    let set_both = [
        "MULTI",
        ITEMS,
        "JSON.MSET k $[1].x 1 k $[?(@.x==@.y)] 0",
        "EXEC",
    ];
    for (version, commands, author, expected) in [
        (REDIS, &[ITEMS, DELETE_EQUAL][..], "Redis", BY_REDIS),
        (REDIS, &[ITEMS, DELETE_EQUAL], "86fe5feca", BY_RFC),
        (REDIS, &set_both, "86fe5feca", r#"[0,{"x":1},0]"#),
        (
            REDIS_VERSION,
            &[NAMES, DELETE_NAMES],
            "86fe5feca",
            BY_EARLY_PATTERNS,
        ),
        (
            REDIS_VERSION,
            &[NAMES, DELETE_NAMES],
            "later",
            BY_LATER_PATTERNS,
        ),
    ] {
        // A start that gets this far cuts off the incomplete command.
        let increment = [timed(commands), b"*2\r\n".to_vec()].concat();
        let refusal = refused(&logging(setup), aof(version, &increment)?)?;
        ensure!(
            refusal.log.matches(", run `").count() == 2,
            "{}",
            refusal.log
        );
        ensure!(fs::read(last_increment(refusal.dir.path())?)? == increment);
        ensure!(fs::read_dir(aof_folder(refusal.dir.path()))?.count() == 3);

        name_author(&refusal, author)?;
        let server = start_in_dir(&logging(setup), refusal.dir)?;
        assert_eq!(document(&server, "k")?, expected);

        server.client()?.expect("SET later write", "+OK\r\n")?;
        let server = start_in_dir(&logging(setup), stop(server)?)?;
        assert_eq!(document(&server, "k")?, expected);
    }
    Ok(())
}

fn the_configuration_shows_which_files_an_earlier_version_can_have_written(
    setup: &Setup,
) -> Result<()> {
    let with_checksums = logging(setup).option("aof-checksum", "yes");
    let names = timed(&[NAMES, DELETE_NAMES]);
    let refusal = refused(
        &with_checksums,
        aof(REDIS_VERSION, &checked(names.clone()))?,
    )?;
    name_author(&refusal, "86fe5feca")?;
    // The choice outlasts the directive.
    let server = start_in_dir(&logging(setup), refusal.dir)?;
    assert_eq!(document(&server, "k")?, BY_EARLY_PATTERNS);

    let with_sync_note = checked([b"#SYNCED:0\r\n".to_vec(), names].concat());
    let server = start_in_dir(&with_checksums, aof(REDIS_VERSION, &with_sync_note)?)?;
    assert_eq!(document(&server, "k")?, BY_LATER_PATTERNS);

    let without_timestamps = logging(setup).option("aof-timestamp-enabled", "no");
    let refusal = refused(
        &without_timestamps,
        aof(REDIS, &records(&[ITEMS, DELETE_EQUAL]))?,
    )?;
    name_author(&refusal, "Redis")
}

fn an_answer_does_not_count_for_a_write_that_its_server_cannot_have_made(
    setup: &Setup,
) -> Result<()> {
    let increment = timed(&[NAMES, DELETE_NAMES, ITEMS, DELETE_EQUAL]);
    let refusal = refused(&logging(setup), aof(REDIS, &increment)?)?;
    name_author(&refusal, "later")?;

    let refusal = refused(&logging(setup), refusal.dir)?;
    name_author(&refusal, "Redis")?;
    let server = start_in_dir(&logging(setup), refusal.dir)?;
    assert_eq!(document(&server, "k")?, BY_REDIS);
    Ok(())
}

fn the_choice_for_a_single_file_survives_its_move_into_a_directory(setup: &Setup) -> Result<()> {
    let dir = TempDir::new()?;
    fs::write(
        dir.path().join("appendonly.aof"),
        timed(&[ITEMS, DELETE_EQUAL]),
    )?;
    let refusal = refused(&logging(setup), dir)?;
    name_author(&refusal, "Redis")?;

    let server = start_in_dir(&logging(setup), refusal.dir)?;
    let server = start_in_dir(&logging(setup), stop(server)?)?;
    assert_eq!(document(&server, "k")?, BY_REDIS);
    Ok(())
}

fn redis_is_recognized_behind_a_base_file_of_this_version(setup: &Setup) -> Result<()> {
    for follows_redis in [false, true] {
        let server = start_in_dir(&logging(setup), aof("7.4.2", &records(&[ITEMS]))?)?;
        let mut client = server.client()?;
        if follows_redis {
            client.expect("REPLICAOF 127.0.0.1 1", "+OK\r\n")?;
        }
        client.say("BGREWRITEAOF")?;
        await_no_child(&mut client)?;

        // Only Redis before 8.4 keeps an empty document, and only its replica remembers the version.
        let appended = records(&[
            DELETE_EQUAL,
            "JSON.SET emptied $ [1]",
            "JSON.DEL emptied $[0]",
        ]);
        let dir = stop(server)?;
        let path = last_increment(dir.path())?;
        fs::write(&path, [fs::read(&path)?, appended].concat())?;

        let server = start_in_dir(&logging(setup), dir)?;
        assert_eq!(document(&server, "k")?, BY_REDIS);
        assert_eq!(
            server.client()?.say("EXISTS emptied")?.integer(),
            Some(follows_redis.into())
        );
    }
    Ok(())
}

fn a_client_follows_the_rfc_and_its_writes_survive_in_an_aof_of_redis(setup: &Setup) -> Result<()> {
    for checksums in ["yes", "no"] {
        let launch = logging(setup).option("aof-checksum", checksums);
        let server = start_in_dir(&launch, aof("7.4.2", &records(&[ITEMS]))?)?;
        let mut client = server.client()?;
        client.expect(DELETE_EQUAL, ":2\r\n")?;
        client.expect("JSON.SET other $ [{},{}]", "+OK\r\n")?;
        client.expect("JSON.MSET k $[0].x 2 other $[?(@.x==@.y)] 3", "+OK\r\n")?;

        let server = start_in_dir(&launch, stop(server)?)?;
        assert_eq!(document(&server, "k")?, r#"[{"x":2}]"#);
        assert_eq!(document(&server, "other")?, "[3,3]");
    }
    Ok(())
}

/// The commands in the last file of the AOF of `server`, without `SELECT`.
fn logged(server: &Server) -> Result<Vec<Vec<String>>> {
    let mut reader = Reader::for_stream(0);
    reader.push(&fs::read(last_increment(server.dir())?)?);
    let mut commands = Vec::new();
    while let Ok(Some(item)) = reader.next_item() {
        if let AofItem::Command { args, .. } = item
            && args.get(0) != b"SELECT"
        {
            commands.push(
                args.iter_from(0)
                    .map(|arg| String::from_utf8_lossy(arg).into_owned())
                    .collect(),
            );
        }
    }
    Ok(commands)
}

fn a_query_is_propagated_as_what_it_has_changed(setup: &Setup) -> Result<()> {
    let server = logging(setup).option("appendfsync", "always").start()?;
    let mut client = server.client()?;
    let padding = "x".repeat(500);
    let large =
        format!(r#"{{"l":[1,2,3,4,5],"o":{{"n":1,"s":"a"}},"q":{{"a\nb":1}},"p":"{padding}"}}"#);

    for (start, command, expected) in [
        (
            large.as_str(),
            "JSON.NUMINCRBY k $.o.n 1",
            "JSON.NUMINCRBY k $.o.n 1",
        ),
        (
            &large,
            "JSON.NUMINCRBY k $..n 1",
            r#"JSON.SET k $["o"]["n"] 2"#,
        ),
        (
            &large,
            r#"JSON.STRAPPEND k $.o[?(@=~'^a')] "b""#,
            r#"JSON.STRAPPEND k $["o"]["s"] "b""#,
        ),
        (
            &large,
            "JSON.DEL k $.l[1,3]",
            r#"MULTI; JSON.DEL k $["l"][3]; JSON.DEL k $["l"][1]; EXEC"#,
        ),
        (
            &large,
            "JSON.DEL k $.l[?(@<4)]",
            r#"JSON.ARRTRIM k $["l"] 3 -1"#,
        ),
        (
            &large,
            "JSON.ARRINSERT k $..l -1 0",
            r#"JSON.ARRINSERT k $["l"] 4 0"#,
        ),
        (&large, "JSON.ARRTRIM k $..l 0 9", ""),
        (
            &large,
            "JSON.SET k $.q.* 2",
            r#"JSON.SET k $["q"] {"a\nb":2}"#,
        ),
        ("[1,2,3]", "JSON.NUMINCRBY k $[*] 1", "JSON.SET k $ [2,3,4]"),
    ] {
        client.call(&["JSON.SET", "k", "$", start])?;
        let before = logged(&server)?.len();
        let reply = client.call(&command.split(' ').collect::<Vec<_>>())?;
        ensure!(!reply.is_error(), "{command}: {reply}");

        let lines: Vec<_> = logged(&server)?[before..]
            .iter()
            .map(|words| words.join(" "))
            .collect();
        assert_eq!(lines.join("; "), expected, "{command}");
    }
    Ok(())
}

/// Sends every `step`th pair of [`json_queries`], and returns their keys.
fn send_queries(server: &Server, step: usize) -> Result<Command> {
    let mut client = server.client()?;
    let pairs: Vec<_> = json_queries().into_iter().step_by(step).collect();
    for batch in pairs.chunks(20) {
        client.pipeline(batch.as_flattened())?;
    }
    Ok(pairs
        .into_iter()
        .map(|[create, _]| create[1].clone())
        .collect())
}

/// Fails unless `copy` has the documents of `original` at `keys`, in the form that `read` gives them.
fn ensure_same<T: PartialEq>(
    original: &Server,
    copy: &Server,
    keys: &Command,
    read: fn(String) -> T,
) -> Result<()> {
    let asks: Vec<_> = keys
        .iter()
        .map(|key| vec![b"JSON.GET".as_slice(), key])
        .collect();
    let [mut original, mut copy] = [original.client()?, copy.client()?];
    for ask in asks {
        let [expected, found] = [original.call(&ask)?.text(), copy.call(&ask)?.text()];
        ensure!(
            read(expected.clone()) == read(found.clone()),
            "{}: {found}\nis not {expected}",
            ask[1].escape_ascii()
        );
    }
    Ok(())
}

fn replicas_and_the_aof_get_the_same_documents_without_any_query(setup: &Setup) -> Result<()> {
    let launch = quick_replication(logging(setup)).option("auto-aof-rewrite-percentage", "0");
    let mut servers = start_chain(&[launch.clone(), launch.clone()])?;
    let keys = send_queries(&servers[0], by_depth(3, 1))?;
    await_same_offset(&[&servers[0], &servers[1]])?;
    ensure_same(&servers[0], &servers[1], &keys, |text| text).context("the replica")?;

    let restarted = start_in_dir(&launch, stop(servers.remove(0))?)?;
    ensure_same(&servers[0], &restarted, &keys, |text| text).context("the AOF")?;
    for command in logged(&restarted)? {
        let path = command.get(2).map_or("", String::as_str);
        let is_query = path.contains(['?', '*', ',', ':', '-', '\\']) || path.contains("..");
        ensure!(!is_query, "{command:?}");
    }
    Ok(())
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_redis_replays_the_effects_of_every_query() -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        let servers =
            start_chain(&[setup.launch(), RedisWithModules.launch()?].map(quick_replication))?;
        let keys = send_queries(&servers[0], 1)?;
        await_same_offset(&[&servers[0], &servers[1]])?;
        // When Redis removes a member, it moves the last one into the gap.
        let unordered = |text: String| serde_json::from_str::<serde_json::Value>(&text).ok();
        ensure_same(&servers[0], &servers[1], &keys, unordered)
    })
}

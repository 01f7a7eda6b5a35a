//! The files of Redis 8.2 to 8.12 and Valkey 9.2, built by hand: the checker and the server must agree on them.

use std::fs;

use anyhow::{Result, ensure};
use dovetail_seam::value_type::{ModuleId, TypeName};
use dovetail_tests::durable::{aof_folder, records, start_in_dir, write_aof};
use dovetail_tests::process::TempDir;
use dovetail_tests::setup::ShortError;
use dovetail_tests::{Setup, one_poller, until};
use xxhash_rust::xxh32::xxh32;

use super::{check, file_of};

/// Two indexes as Redis 8.8 saves them, one of them with a vector field.
const INDEXES: &str = "2 words 83 1 title 0 1 0 -1 0 1.0 HASH 1 doc: 0 0 0 0 1.0 0 0 0 0 \
    vectors 83 1 v 0 16 0 -1 4 2 1 0 0 1 0 0 16 200 10 0.01 HASH 1 doc: 0 0 0 0 1.0 0 0 0 0";
const DOCUMENT: &[u8] = b"\x04\x05doc:1\x02\x05title\x05hello\x01v\x04AAAA";
const FOUND: &str = "*2\r\n:1\r\n$5\r\ndoc:1\r\n";

fn length(number: u64) -> Vec<u8> {
    [[0x81].as_slice(), &number.to_be_bytes()].concat()
}

/// The id of a module's type, and then an integer, a double or a string for each of the `words`.
fn module_data(name: &'static str, version: u16, words: &str) -> Vec<u8> {
    let mut bytes = length(ModuleId::new(TypeName::new(name), version).0);
    for word in words.split(' ') {
        if let Ok(number) = word.parse::<i64>() {
            bytes.push(2);
            bytes.extend(length(number.cast_unsigned()));
        } else if let Ok(number) = word.parse::<f64>() {
            bytes.push(4);
            bytes.extend(number.to_le_bytes());
        } else {
            bytes.push(5);
            bytes.extend(length(word.len() as u64 + 1));
            bytes.extend(word.bytes().chain([0]));
        }
    }
    bytes.push(0);
    bytes
}

fn block_before_keys(name: &'static str, version: u16, words: &str) -> Vec<u8> {
    [
        vec![0xf7],
        module_data(name, version, &format!("1 {words}")),
    ]
    .concat()
}

/// The key `k` with a module value.
fn key(name: &'static str, version: u16, words: &str) -> Vec<u8> {
    [b"\x07\x01k".to_vec(), module_data(name, version, words)].concat()
}

fn snapshot(parts: &[&[u8]]) -> Vec<u8> {
    [b"REDIS0014".as_slice(), &parts.concat(), b"\xff", &[0; 8]].concat()
}

fn indexes_and_suggestions_of_redis_8_answer(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let indexes = block_before_keys("ft_index0", 26, INDEXES);
    let suggestions = key("trietype0", 2, "2 hello 1.0 p 0 world 1.0 q 0");
    let (dir, path) = file_of("dump.rdb", &snapshot(&[&indexes, DOCUMENT, &suggestions]))?;
    check(&[], &path)?.expect(0, &[])?;

    let server = start_in_dir(&setup.launch(), dir)?;
    let mut client = server.client()?;
    client.expect("FT.SEARCH words hello NOCONTENT", FOUND)?;
    client.expect("FT.SEARCH vectors * NOCONTENT", FOUND)?;
    client.expect("FT.SUGGET k wo", "*1\r\n$5\r\nworld\r\n")
}

fn unreadable_data_fails_the_check_by_name_and_raises_an_alert(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let both = ["the index \"words\"", "the index \"vectors\""].as_slice();
    for (data, names) in [
        (block_before_keys("ft_index0", 99, INDEXES), both),
        // The version is known, but the layout is not the expected one.
        (block_before_keys("ft_index0", 28, INDEXES), both),
        (
            block_before_keys("Vk-Search", 1, "1 x"),
            &["indexes of Valkey"],
        ),
        (
            key("CMSk-TYPE", 1, "1"),
            &["the key k in database 0 (CMSk-TYPE, version 1)"],
        ),
    ] {
        let (dir, path) = file_of("dump.rdb", &snapshot(&[&data]))?;
        check(&[], &path)?.expect(2, names)?;

        let server = start_in_dir(&setup.launch(), dir)?;
        until("the alert", || {
            Ok(server
                .log()
                .contains("Alert (unreadable-data)")
                .then_some(()))
        })?;
    }
    Ok(())
}

#[test]
fn an_unreadable_value_in_a_logged_restore_fails_the_check() -> Result<(), ShortError> {
    for (version, code, text) in [(2, 0, "intact"), (3, 2, "unusable: the key k")] {
        let value = module_data("trietype0", version, "1 hello 1.0 p 0");
        let payload = [b"\x07".as_slice(), &value, b"\x0e\x00", &[0; 8]].concat();
        let start = format!(
            "*4\r\n$7\r\nRESTORE\r\n$1\r\nk\r\n$1\r\n0\r\n${}\r\n",
            payload.len()
        );
        let (_dir, path) = file_of("a.aof", &[start.as_bytes(), &payload, b"\r\n"].concat())?;
        check(&[], &path)?.expect(code, &[text])?;
    }
    Ok(())
}

fn the_internal_search_commands_of_redis_8_are_replayed(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let log = records(&[
        "_FT._CREATEIFNX books PREFIX 1 doc: INDEXALL ENABLE SCHEMA year NUMERIC",
        "_FT._ALTERIFNX books SCHEMA ADD title TEXT",
        "_FT._CREATEIFNX old SCHEMA title TEXT",
        "_FT._ALIASADDIFNX live old",
        "_FT.ALIASUPDATE live books",
        "_FT._ALIASDELIFX other",
        "_FT.SYNUPDATE books g hello hi",
        "_FT.DICTADD d one two",
        "_FT.DICTDEL d one",
        "HSET doc:1 title hello",
        "_FT._DROPINDEXIFX old _FORCEKEEPDOCS",
    ]);
    let dir = TempDir::new()?;
    write_aof(dir.path(), "file a.aof seq 1 type i\n", &[("a.aof", &log)])?;
    check(&[], &aof_folder(dir.path()))?.expect(0, &[])?;

    let server = start_in_dir(&setup.launch().option("appendonly", "yes"), dir)?;
    let mut client = server.client()?;
    client.expect("FT.SEARCH live hi NOCONTENT", FOUND)?;
    client.expect("FT.DICTDUMP d", "*1\r\n$3\r\ntwo\r\n")?;
    ensure!(client.say("FT.INFO old")?.is_error());
    ensure!(client.say("_FT.DICTADD d three")?.is_error());
    Ok(())
}

fn a_compressed_snapshot_loads_alone_and_as_the_base_of_a_log(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let plain = snapshot(&[DOCUMENT]);
    let mut file = b"VCS\x01\x01\x00\x01\x04\x22\x4d\x18\x64\x40\xa7".to_vec();
    file.extend((u32::try_from(plain.len())? | (1 << 31)).to_le_bytes());
    file.extend(&plain);
    file.extend([0; 4]);
    file.extend(xxh32(&plain, 0).to_le_bytes());

    let (alone, path) = file_of("dump.rdb", &file)?;
    check(&[], &path)?.expect(0, &["its checksum is correct"])?;
    let log = TempDir::new()?;
    write_aof(log.path(), "file a.rdb seq 1 type b\n", &[("a.rdb", &file)])?;
    for (dir, appendonly) in [(alone, "no"), (log, "yes")] {
        let server = start_in_dir(&setup.launch().option("appendonly", appendonly), dir)?;
        server.client()?.expect("HLEN doc:1", ":2\r\n")?;
    }

    let (_dir, path) = file_of("dump.rdb", b"VCS\x01\x02\x00\x01\x28\xb5\x2f\xfd and more")?;
    check(&[], &path)?.expect(2, &["not readable by this version", "zstd -d"])
}

#[test]
fn the_directives_of_the_newest_servers_are_accepted() -> Result<(), ShortError> {
    let lines = "repl-compression no\nrepl-throttling-enabled no\nrdbcompression lz4\n\
        forkless-infrastructure-enabled yes\nhash-rdb-load-min-template-entries 4\nbitmap-default-roaring no\n\
        cluster-enabled yes\ncluster-bus-port-protected-mode no";
    let (_dir, path) = file_of("valkey.conf", lines.as_bytes())?;
    Ok(check(&[], &path)?.expect(0, &["valkey.conf: intact"])?)
}

#[test]
fn all_problems_of_a_configuration_are_listed_without_passwords() -> Result<()> {
    let (dir, _) = file_of("more.conf", b"port 1\nloadmodule graph.so")?;
    let path = dir.path().join("redis.conf");
    let lines = "requirepas hunter2\ninclude absent.conf\ninclude more.conf\npreload-file x\n\
        cluster-enabled yes\ncluster-bus-port-protected-mode yes";
    fs::write(&path, format!("dir {}\n{lines}", dir.path().display()))?;

    let answer = check(&[], &path)?;
    ensure!(!answer.out.contains("hunter2"));
    let all = [
        "5 problems",
        "Did you mean 'requirepass'?",
        "absent.conf",
        "more.conf, line 2",
        "line 5, 'preload-file x'",
        "needs 'tls-cluster yes'",
    ];
    answer.expect(1, &all)?;

    fs::write(&path, format!("include {}\n", path.display()).repeat(9))?;
    check(&[], &path)?.expect(1, &["too many levels of include"])
}

one_poller!(
    indexes_and_suggestions_of_redis_8_answer,
    unreadable_data_fails_the_check_by_name_and_raises_an_alert,
    the_internal_search_commands_of_redis_8_are_replayed,
    a_compressed_snapshot_loads_alone_and_as_the_base_of_a_log
);

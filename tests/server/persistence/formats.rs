//! Snapshots and DUMP payloads follow `rdb-format`, whose default follows the loaded file.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::dataset::FAR_DEADLINE;
use dovetail_tests::durable::{contents, ensure_same, last_increment, start_in_dir, stop};
use dovetail_tests::{Client, Launch, Server, Setup, one_poller};

one_poller! {
    both_forms_of_listpacks_are_read_and_the_loaded_one_is_kept,
    a_restored_payload_is_propagated_in_the_form_of_the_server,
    the_format_of_valkey_stays_after_loading_it,
    a_hash_of_valkey_is_restored_despite_an_old_version_in_its_payload,
}

/// The length of a text that the two forms of listpacks encode differently.
const DISPUTED_LEN: usize = 16_378;
/// How such a text of `x` ends in each form. Only Dovetail may get these values: other servers know one form.
const CURRENT_END: &[u8] = b"xxxx\x7f\xff";
const OLD_END: &[u8] = b"xxxx\0\xff\xff";
const FORM_WARNING: &str = "store differently";

/// A server that keeps long elements in listpacks, and does not hide them by compression.
fn with_long_listpacks(setup: &Setup) -> Launch {
    let launch = setup.launch().option("rdbcompression", "no");
    launch
        .option("list-max-listpack-size", "-5")
        .option("hash-max-listpack-value", "20000")
        .option("zset-max-listpack-value", "20000")
}

fn count(bytes: &[u8], part: &[u8]) -> usize {
    let windows = bytes.windows(part.len());
    windows.filter(|window| *window == part).count()
}

/// Ensures that all disputed texts in `bytes` have the ending `wanted`, and that there is one.
fn ensure_form(bytes: &[u8], wanted: &[u8]) -> Result<()> {
    let all = count(bytes, CURRENT_END) + count(bytes, OLD_END);
    let right = count(bytes, wanted);
    ensure!(all > 0 && right == all, "{right} of {all} have the form");
    Ok(())
}

fn dump(client: &mut Client, key: &str) -> Result<Vec<u8>> {
    let payload = client.call(&["DUMP", key])?;
    Ok(payload.bytes().context("a payload")?.to_vec())
}

fn restore(client: &mut Client, key: &str, payload: &[u8]) -> Result<()> {
    let reply = client.call(&[b"RESTORE", key.as_bytes(), b"0", payload, b"REPLACE"])?;
    ensure!(!reply.is_error(), "{key}: {reply}");
    Ok(())
}

fn save(server: &Server) -> Result<Vec<u8>> {
    server.client()?.expect("SAVE", "+OK\r\n")?;
    Ok(fs::read(server.dir().join("dump.rdb"))?)
}

fn both_forms_of_listpacks_are_read_and_the_loaded_one_is_kept(setup: &Setup) -> Result<()> {
    let launch = with_long_listpacks(setup);
    let mut server = launch.start()?;
    let mut client = server.client()?;
    let text = "x".repeat(DISPUTED_LEN);
    for line in [
        "XADD stream 1-1 a # b #",
        "RPUSH list # last",
        "HSET hash a # b c",
        "HSETEX fading EX 100000 FIELDS 2 a # b c",
        "ZADD zset 1 # 2 last",
    ] {
        ensure!(!client.say(&line.replace('#', &text))?.is_error(), "{line}");
    }
    let wanted = contents(&mut client)?;
    server.wait_log(FORM_WARNING)?;
    ensure_form(&save(&server)?, CURRENT_END).context("by default")?;

    client.expect("CONFIG SET rdb-format redis8", "+OK\r\n")?;
    ensure_form(&dump(&mut client, "stream")?, OLD_END).context("DUMP")?;
    for key in ["stream", "list", "hash", "fading", "zset"] {
        let payload = dump(&mut client, key)?;
        restore(&mut client, key, &payload)?;
    }
    ensure_same(&wanted, &contents(&mut client)?)?;
    ensure_form(&save(&server)?, OLD_END).context("for an older server")?;
    ensure!(server.log().matches(FORM_WARNING).count() == 1);

    let server = start_in_dir(&launch, stop(server)?)?;
    let mut client = server.client()?;
    ensure_same(&wanted, &contents(&mut client)?)?;
    ensure_form(&save(&server)?, OLD_END).context("after loading the old form")?;
    client.expect("CONFIG SET rdb-format valkey9", "+OK\r\n")?;
    ensure_form(&save(&server)?, CURRENT_END).context("for a newer server")
}

fn a_restored_payload_is_propagated_in_the_form_of_the_server(setup: &Setup) -> Result<()> {
    let launch = with_long_listpacks(setup).option("rdb-format", "redis7");
    let launch = launch.option("appendonly", "yes");
    let server = launch.option("appendfsync", "always").start()?;
    let mut client = server.client()?;
    client.call(&["XADD", "stream", "1-1", "a", &"x".repeat(DISPUTED_LEN)])?;
    let old = dump(&mut client, "stream")?;

    client.expect("CONFIG SET rdb-format auto", "+OK\r\n")?;
    restore(&mut client, "copy", &old)?;
    ensure_form(&fs::read(last_increment(server.dir())?)?, CURRENT_END)
}

fn the_format_of_valkey_stays_after_loading_it(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("rdb-format", "valkey9").start()?;
    let mut client = server.client()?;
    client.expect("HSETEX cart EX 100000 FIELDS 1 item book", ":1\r\n")?;
    save(&server)?;

    let launch = setup.launch().config("# A file for CONFIG REWRITE.\n");
    let server = start_in_dir(&launch, stop(server)?)?;
    let mut client = server.client()?;
    ensure!(save(&server)?.starts_with(b"VALKEY080"));
    let payload = dump(&mut client, "cart")?;
    // The type comes first, and the version precedes the checksum.
    ensure!((payload[0], payload[payload.len() - 10]) == (22, 80));

    client.expect("CONFIG REWRITE", "+OK\r\n")?;
    let file = client.info()?.text("config_file")?.to_owned();
    ensure!(!fs::read_to_string(file)?.contains("rdb-format"));

    client.expect("CONFIG SET rdb-format redis7", "+OK\r\n")?;
    ensure!(save(&server)?.starts_with(b"REDIS0012"));
    Ok(())
}

/// RedisShake labels every payload as version 6.
fn a_hash_of_valkey_is_restored_despite_an_old_version_in_its_payload(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("rdb-format", "valkey9").start()?;
    let mut client = server.client()?;
    let write = format!("HSETEX cart PXAT {FAR_DEADLINE} FIELDS 1 item book");
    client.expect(&write, ":1\r\n")?;

    let mut payload = dump(&mut client, "cart")?;
    payload.truncate(payload.len() - 10);
    // Zeros stand for a payload without a checksum.
    payload.extend([6, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    restore(&mut client, "copy", &payload)?;
    let deadline = format!("*1\r\n:{FAR_DEADLINE}\r\n");
    client.expect("HPEXPIRETIME copy FIELDS 1 item", &deadline)
}

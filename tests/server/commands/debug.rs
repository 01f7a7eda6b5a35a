//! Tests of the DEBUG subcommands that test suites of Redis use.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::process::free_port;
use dovetail_tests::value::Value;
use dovetail_tests::{Client, Replicated, Setup, each_poller, until};

/// The number after `name:` in a reply.
fn metric(text: &str, name: &str) -> Result<u64> {
    let (_, rest) = text
        .split_once(&format!("{name}:"))
        .with_context(|| format!("no {name} in {text}"))?;
    let digits = rest
        .trim_start()
        .split(|letter: char| !letter.is_ascii_digit());
    let digits = digits.into_iter().next().unwrap_or_default();
    Ok(digits.parse()?)
}

/// Creates a small and a large value of each type with a hash table.
fn add_collections(client: &mut Client) -> Result<()> {
    client.expect("RPUSH list a b c", ":3\r\n")?;
    client.expect("HSET hash a 1", ":1\r\n")?;
    client.expect("SADD ints 1 2", ":2\r\n")?;
    client.expect("ZADD zset 1 a", ":1\r\n")?;
    for number in 0..600 {
        client.say(&format!("HSET large:hash field:{number} 1"))?;
        client.say(&format!("SADD large:set member:{number}"))?;
        client.say(&format!("ZADD large:zset {number} member:{number}"))?;
    }
    Ok(())
}

fn debug_object_describes_every_value(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    add_collections(&mut client)?;
    client.say("MSET text hello number 12")?;
    for key in [
        "text",
        "number",
        "list",
        "hash",
        "ints",
        "zset",
        "large:hash",
        "large:set",
        "large:zset",
    ] {
        let encoding = client.say(&format!("OBJECT ENCODING {key}"))?.text();
        let text = client.say(&format!("DEBUG OBJECT {key}"))?.text();
        ensure!(
            text.contains(&format!(" encoding:{encoding} ")),
            "{key} has the encoding {encoding}, not: {text}"
        );
    }
    for (key, length) in [("text", 6), ("number", 2), ("hash", 13)] {
        let text = client.say(&format!("DEBUG OBJECT {key}"))?.text();
        ensure!(
            metric(&text, "serializedlength")? == length,
            "{key}: {text}"
        );
    }
    let text = client.say("DEBUG OBJECT large:set")?.text();
    ensure!(metric(&text, "serializedlength")? > 600, "{text}");
    Ok(())
}

fn debug_object_shows_a_key_that_has_expired(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("DEBUG SET-ACTIVE-EXPIRE 0", "+OK\r\n")?;
    client.expect("SET k v PX 1", "+OK\r\n")?;
    client.expect("DEBUG SLEEP 0.01", "+OK\r\n")?;
    let text = client.say("DEBUG OBJECT k")?.text();
    ensure!(text.contains("encoding:embstr"), "{text}");
    client.expect("GET k", "$-1\r\n")?;
    client.expect("DEBUG OBJECT k", "-ERR no such key\r\n")
}

fn debug_object_shows_a_hash_whose_fields_have_all_expired(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("redis-version", "8.10.0").start()?;
    let mut client = server.client()?;
    client.expect("DEBUG SET-ACTIVE-EXPIRE 0", "+OK\r\n")?;
    client.expect("HSETEX h PX 1 FIELDS 1 f v", ":1\r\n")?;
    client.expect("DEBUG SLEEP 0.01", "+OK\r\n")?;
    let text = client.say("DEBUG OBJECT h")?.text();
    ensure!(text.contains(" serializedlength:0 "), "{text}");
    Ok(())
}

fn debug_htstats_describes_hash_tables(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    add_collections(&mut client)?;
    for key in ["large:hash", "large:set", "large:zset"] {
        let text = client.say(&format!("DEBUG HTSTATS-KEY {key}"))?.text();
        ensure!(
            metric(&text, " number of elements")? == 600,
            "{key}: {text}"
        );
        ensure!(metric(&text, " table size")? > 1, "{key}: {text}");
        ensure!(metric(&text, " max chain length")? > 0, "{key}: {text}");
    }
    let error =
        "-ERR The value stored at the specified key is not represented using an hash table\r\n";
    client.expect("DEBUG HTSTATS-KEY hash", error)?;
    let text = client.say("DEBUG HTSTATS 0")?.text();
    ensure!(metric(&text, " number of elements")? == 7, "{text}");
    ensure!(metric(&text, " table size")? > 0, "{text}");
    ensure!(metric(&text, " max chain length")? > 0, "{text}");
    Ok(())
}

fn debug_listpack_and_quicklist_describe_elements(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("value-compression", "none").start()?;
    let mut client = server.client()?;
    client.expect("RPUSH small a 12 300", ":3\r\n")?;
    let text = client.say("DEBUG LISTPACK small")?.text();
    let expected =
        "bytes:15 elements:3\n0: bytes:3 text:\"a\"\n1: bytes:2 int:12\n2: bytes:3 int:300\n";
    ensure!(text == expected, "{text}");
    client.expect(
        "DEBUG QUICKLIST small",
        "-ERR Not a quicklist encoded object.\r\n",
    )?;
    let long = "x".repeat(10_000);
    client.expect(&format!("RPUSH large a {long} b c"), ":4\r\n")?;
    let text = client.say("DEBUG QUICKLIST large 1")?.text();
    let expected = "nodes:3 elements:4\n\
                    node 0: listpack bytes:10 elements:1\n0: bytes:3 text:\"a\"\n\
                    node 1: plain bytes:10000 elements:1\n\
                    node 2: listpack bytes:13 elements:2\n0: bytes:3 text:\"b\"\n1: bytes:3 text:\"c\"\n";
    ensure!(text == expected, "{text}");
    client.expect(
        "DEBUG LISTPACK large",
        "-ERR Not a listpack encoded object.\r\n",
    )?;
    let text = client.say("DEBUG OBJECT large")?.text();
    let expected = " ql_nodes:3 ql_avg_node:1.33 ql_listpack_max:-2 ql_compressed:0 \
                    ql_uncompressed_size:10023";
    ensure!(text.ends_with(expected), "{text}");
    Ok(())
}

fn debug_sdslen_shows_spare_room(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("MSET k hello number 12", "+OK\r\n")?;
    let text = client.say("DEBUG SDSLEN k")?.text();
    let lengths = "key_sds_len:1, key_sds_avail:0, val_sds_len:5, val_sds_avail:0, record_bytes:";
    ensure!(text.starts_with(lengths), "{text}");
    let error = "-ERR Not an sds encoded string.\r\n";
    client.expect("DEBUG SDSLEN number", error)?;
    client.expect("DEBUG SDSLEN none", "-ERR no such key\r\n")?;
    let long = "x".repeat(10_000);
    client.expect(&format!("APPEND k {long}"), ":10005\r\n")?;
    client.expect("APPEND k x", ":10006\r\n")?;
    let text = client.say("DEBUG SDSLEN k")?.text();
    ensure!(metric(&text, "val_sds_len")? == 10_006, "{text}");
    ensure!(metric(&text, "val_sds_avail")? > 0, "{text}");
    Ok(())
}

fn debug_shows_the_memory_of_clients_and_of_the_allocator(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let error = "-ERR maxmemory-clients is disabled.\r\n";
    client.expect("DEBUG CLIENT-EVICTION", error)?;
    client.expect("CONFIG SET maxmemory-clients 100mb", "+OK\r\n")?;
    // The server may still have the connection with which the test has waited for its start.
    until("the server knows this client alone", || {
        let text = client.say("DEBUG CLIENT-EVICTION")?.text();
        let clients = text.lines().map(|line| metric(line, "clients"));
        Ok((clients.sum::<Result<u64>>()? == 1).then_some(()))
    })?;
    let allocated = client.say("DEBUG MALLCTL stats.allocated")?;
    ensure!(
        matches!(allocated, Value::Integer(1..)),
        "{allocated:?} bytes"
    );
    let version = client.say("DEBUG MALLCTL-STR version")?.text();
    ensure!(version.starts_with("5."), "{version}");
    client.expect("DEBUG MALLCTL-STR thread.tcache.flush VOID", "+OK\r\n")?;
    client.expect("DEBUG MALLCTL none", "-ERR No such file or directory\r\n")?;
    let text = client.say("DEBUG STRUCTSIZE")?.text();
    ensure!(text.starts_with("bits:64 value:"), "{text}");
    Ok(())
}

fn switches_of_suites_are_accepted(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    for request in [
        "QUICKLIST-PACKED-THRESHOLD 100b",
        "QUICKLIST-PACKED-THRESHOLD 0",
        "REPLYBUFFER PEAK-RESET-TIME 100",
        "REPLYBUFFER PEAK-RESET-TIME NEVER",
        "REPLYBUFFER PEAK-RESET-TIME RESET",
        "REPLYBUFFER RESIZING 0",
        "REPLICATE SET k v",
        "DICT-RESIZING 0",
        "DICT-RESIZING 1",
        "AOF-FLUSH-SLEEP 0",
        "LEAK text",
    ] {
        client.expect(&format!("DEBUG {request}"), "+OK\r\n")?;
    }
    client.expect(
        "DEBUG QUICKLIST-PACKED-THRESHOLD 4gb",
        "-ERR argument must be a memory value bigger than 1 and smaller than 4gb\r\n",
    )?;
    client.expect("EXISTS k", ":0\r\n")?;
    let text = client.say("DEBUG STRINGMATCH-TEST")?.text();
    ensure!(text.ends_with("test passed"), "{text}");
    Ok(())
}

fn scripts_may_call_debug_if_allowed(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let mut eval = |body: &str| client.call(&["EVAL", body, "0"]);
    let integer = "return redis.call('DEBUG', 'PROTOCOL', 'integer')";
    ensure!(eval(integer)?.text().contains("not allowed from script"));
    let mut admin = server.client()?;
    admin.expect("DEBUG SET-DISABLE-DENY-SCRIPTS 1", "+OK\r\n")?;
    ensure!(eval(integer)? == Value::Integer(12345));
    for kind in [
        "string", "integer", "double", "bignum", "null", "array", "set", "map", "attrib", "push",
        "verbatim", "true", "false",
    ] {
        for protocol in [2, 3] {
            let body = format!(
                "redis.setresp({protocol}); redis.pcall('DEBUG', 'PROTOCOL', '{kind}'); \
                 return redis.call('PING')"
            );
            let reply = eval(&body)?;
            ensure!(
                reply.text() == "PONG",
                "{kind} in RESP{protocol}: {reply:?}"
            );
        }
    }
    let same_time = "local before = redis.call('TIME'); redis.call('DEBUG', 'SLEEP', '0.01'); \
                     local after = redis.call('TIME'); \
                     return before[1] == after[1] and before[2] == after[2]";
    ensure!(eval(same_time)? == Value::Integer(1), "time stands still");
    let reply = eval("return redis.call('MULTI')")?;
    ensure!(
        reply.text().contains("not allowed from script"),
        "{reply:?}"
    );
    admin.expect("DEBUG SET-DISABLE-DENY-SCRIPTS 0", "+OK\r\n")?;
    ensure!(eval(integer)?.text().contains("not allowed from script"));
    Ok(())
}

fn checksums_are_not_compared_if_switched_off(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    // The string `a`, RDB version 10, and a wrong checksum.
    let payload = b"\x00\x01a\x0a\x00wrongsum";
    let restore: [&[u8]; 4] = [b"RESTORE", b"k", b"0", payload];
    let reply = client.call(&restore)?;
    ensure!(reply.text().contains("checksum"), "{reply:?}");
    client.expect("DEBUG SET-SKIP-CHECKSUM-VALIDATION 1", "+OK\r\n")?;
    ensure!(client.call(&restore)?.text() == "OK");
    client.expect("GET k", "$1\r\na\r\n")?;
    client.expect("DEBUG SET-SKIP-CHECKSUM-VALIDATION 0", "+OK\r\n")?;
    client.expect("DEL k", ":1\r\n")?;
    let reply = client.call(&restore)?;
    ensure!(reply.text().contains("checksum"), "{reply:?}");
    Ok(())
}

fn the_server_starts_on_a_file_with_all_directives(setup: &Setup) -> Result<()> {
    let server = setup.launch().config("timeout 7\n").start()?;
    let mut client = server.client()?;
    client.expect("DEBUG CONFIG-REWRITE-FORCE-ALL", "+OK\r\n")?;
    let text = fs::read_to_string(server.dir().join("server.conf"))?;
    ensure!(
        text.contains("\nrepl-timeout 60\n"),
        "defaults are written:\n{text}"
    );
    drop(client);
    let port = free_port()?;
    let dir = server.into_dir();
    let mut again = setup.launch().reuse("server.conf").spawn_in(dir, port)?;
    again.wait_ready()?;
    let timeout = again.client()?.say("CONFIG GET timeout")?;
    ensure!(timeout == Value::bulks(&["timeout", "7"]), "{timeout:?}");
    Ok(())
}

fn debug_replicate_reaches_the_replicas_only(setup: &Setup) -> Result<()> {
    let group = Replicated::start(&setup.launch(), 1)?;
    let mut here = group.primary.client()?;
    let mut there = group.replicas[0].client()?;
    here.expect("DEBUG REPLICATE SET only there", "+OK\r\n")?;
    until("the replica has run the command", || {
        Ok((there.say("GET only")?.text() == "there").then_some(()))
    })?;
    here.expect("GET only", "$-1\r\n")
}

each_poller!(
    debug_object_describes_every_value,
    debug_object_shows_a_key_that_has_expired,
    debug_object_shows_a_hash_whose_fields_have_all_expired,
    debug_htstats_describes_hash_tables,
    debug_listpack_and_quicklist_describe_elements,
    debug_sdslen_shows_spare_room,
    debug_shows_the_memory_of_clients_and_of_the_allocator,
    switches_of_suites_are_accepted,
    scripts_may_call_debug_if_allowed,
    checksums_are_not_compared_if_switched_off,
    the_server_starts_on_a_file_with_all_directives,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    debug_replicate_reaches_the_replicas_only,
);

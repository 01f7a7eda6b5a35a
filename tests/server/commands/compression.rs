//! Compression of values in a real server, whose dictionary is trained on a thread and whose snapshots are forked.

use anyhow::{Context, Result, ensure};
use dovetail_tests::{Client, Setup, Value, one_poller, until};

const KEYS: usize = 400;

/// A JSON document of about 800 bytes whose field names occur only once in it.
fn document(number: usize) -> String {
    let field = |index: usize| {
        let name = (index as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        format!("\"{name:x}\":{}", number * index % 97)
    };
    format!("{{{}}}", Vec::from_iter((0..36).map(field)).join(","))
}

fn a_replica_and_a_snapshot_get_the_strings_that_were_written(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("value-compression", "lz4");
    let primary = launch.option("repl-diskless-sync-delay", "0").start()?;
    let mut client = primary.client()?;
    let plain_server = setup.launch().option("value-compression", "none").start()?;
    let mut plain = plain_server.client()?;
    for number in 0..KEYS {
        let set = ["SET", &format!("k{number}"), &document(number)];
        client.call(&set)?;
        plain.call(&set)?;
    }
    let digest = plain.say("DEBUG DIGEST")?;

    until("a dictionary is in use", || {
        let is_trained = client.info()?.number("compression_dictionary_bytes")? > 0;
        Ok(is_trained.then_some(()))
    })?;
    client.await_field("compression_sweep_in_progress", "0")?;
    ensure!(client.say("DEBUG DIGEST")? == digest);
    ensure!(client.say("DUMP k7")? == plain.say("DUMP k7")?);

    // A child writes the snapshot, and the replica compresses the strings while it loads them.
    let launch = setup.launch().option("value-compression", "lz4");
    let replica = launch.start()?;
    let mut follower = replica.client()?;
    follower.say(&format!("REPLICAOF 127.0.0.1 {}", primary.port()))?;
    until("the replica has all keys", || {
        Ok((follower.say("DEBUG DIGEST")? == digest).then_some(()))
    })?;
    until("the replica has a dictionary", || {
        let is_trained = follower.info()?.number("compression_dictionary_bytes")? > 0;
        Ok(is_trained.then_some(()))
    })
}

fn bitop_combines_more_compressed_strings_than_it_can_at_once(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("value-compression", "lz4").start()?;
    let mut client = server.client()?;
    for (number, fill) in ["\x01", "\x02", "\x04", "\x08", "\x10"].iter().enumerate() {
        client.call(&["SET", &format!("k{number}"), &fill.repeat(60_000)])?;
    }
    ensure!(matches!(
        client.say("MEMORY USAGE k0")?,
        Value::Integer(..1000)
    ));

    // BITOP runs in steps if its sources have more than 1 MB in total.
    let sources = " k0 k1 k2 k3 k4".repeat(4);
    client.expect(&format!("BITOP OR all{sources}"), ":60000\r\n")?;
    client.expect("BITCOUNT all", ":300000\r\n")
}

fn bitop_decompresses_no_more_than_its_budget_allows(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("value-compression", "lz4");
    let server = launch.option("command-max-memory", "1mb").start()?;
    let mut client = server.client()?;
    client.call(&["SET", "k", &"x".repeat(60_000)])?;

    client.expect("BITOP OR all k k", ":60000\r\n")?;
    let refused = client.say(&format!("BITOP OR all{}", " k".repeat(100)))?;
    ensure!(refused.text().contains("command-max-memory"));
    Ok(())
}

fn bitop_decompresses_a_repeated_source_once(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("value-compression", "lz4");
    let server = launch.option("value-compression-cache-size", "0").start()?;
    let mut client = server.client()?;
    client.call(&["SET", "a", &"\x01".repeat(3000)])?;
    client.call(&["SET", "b", &"\x06".repeat(3000)])?;
    client.expect("CONFIG RESETSTAT", "+OK\r\n")?;

    client.expect("BITOP XOR all a b a b missing b", ":3000\r\n")?;
    ensure!(client.info()?.number("compression_cache_misses")? == 2);
    client.expect("BITCOUNT all", ":6000\r\n")
}

fn a_compressed_hyperloglog_can_be_changed(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("value-compression", "lz4");
    let server = launch.option("value-compression-always", "yes").start()?;
    let mut client = server.client()?;
    for sparse_bytes_max in ["3000", "0"] {
        client.call(&["CONFIG", "SET", "hll-sparse-max-bytes", sparse_bytes_max])?;
        client.say("DEL h")?;
        client.expect("PFADD h a b c", ":1\r\n")?;
        let requests = [
            ("PFADD copy a", ":0\r\n"),
            ("PFADD copy d", ":1\r\n"),
            ("PFCOUNT copy", ":3\r\n"),
        ];
        for (request, reply) in requests {
            let bytes = client.say("GET h")?;
            client.call(&[&b"SET"[..], b"copy", bytes.bytes().context("a string")?])?;
            client.expect(request, reply)?;
            client.expect("PFADD copy a b c", ":0\r\n")?;
        }
    }
    Ok(())
}

/// The keys that [`fill_backlogs`] writes. Each element of `large` has a node of its own.
const BACKLOGS: [&str; 3] = ["list", "large", "stream"];

fn fill_backlogs(client: &mut Client) -> Result<()> {
    for number in 1..=200 {
        let job = document(number % 2);
        client.call(&["LPUSH", "list", &job])?;
        client.call(&["XADD", "stream", &number.to_string(), "job", &job])?;
        if number % 10 == 0 {
            client.call(&["RPUSH", "large", &job.repeat(20)])?;
        }
    }
    Ok(())
}

/// How many of the [`BACKLOGS`] take less than 100 KB. Without compression, none does.
fn small_backlogs(client: &mut Client) -> Result<usize> {
    let mut small = 0;
    for key in BACKLOGS {
        let usage = client.say(&format!("MEMORY USAGE {key} SAMPLES 0"))?;
        small += usize::from(matches!(usage, Value::Integer(..100_000)));
    }
    Ok(small)
}

fn backlogs_follow_the_directive_and_are_loaded_compressed(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("value-compression", "lz4");
    let server = launch.option("tiered-spill-all", "no").start()?;
    let mut client = server.client()?;
    fill_backlogs(&mut client)?;
    ensure!(small_backlogs(&mut client)? == BACKLOGS.len());
    let digest = client.say("DEBUG DIGEST")?;

    for (backend, small) in [("none", 0), ("lz4", BACKLOGS.len())] {
        client.call(&["CONFIG", "SET", "value-compression", backend])?;
        client.await_info("the sweep ends", |info| {
            // Without compression, the section ends with the last compressed value.
            let is_gone = backend == "none" && info.get("compression_sweep_in_progress").is_none();
            Ok(is_gone || info.number("compression_sweep_in_progress")? == 0)
        })?;
        ensure!(small_backlogs(&mut client)? == small);
        ensure!(client.say("DEBUG DIGEST")? == digest);
    }

    client.say("BGSAVE")?;
    client.await_field("rdb_bgsave_in_progress", "0")?;
    client.expect("DEBUG RELOAD NOSAVE", "+OK\r\n")?;
    ensure!(small_backlogs(&mut client)? == BACKLOGS.len());
    ensure!(client.say("DEBUG DIGEST")? == digest);
    Ok(())
}

fn compressed_backlogs_reply_like_plain_ones(setup: &Setup) -> Result<()> {
    let start = |backend| {
        setup
            .launch()
            .option("value-compression", backend)
            .option("tiered-spill-all", "no")
            .start()
    };
    let (server, plain_server) = (start("lz4")?, start("none")?);
    let (mut client, mut plain) = (server.client()?, plain_server.client()?);
    fill_backlogs(&mut client)?;
    fill_backlogs(&mut plain)?;

    for request in [
        "LSET list 70 pivot",
        "LINSERT list AFTER pivot new",
        "LREM list -1 pivot",
        "RPOP list 25",
        "LMOVE large list LEFT RIGHT",
        "LRANGE large 0 3",
        "DUMP list",
        "DUMP large",
        "XDEL stream 50 51 52 54 199 200",
        "XSETID stream 201",
        "XRANGE stream 48 56",
        "XREVRANGE stream 56 48",
        "XREAD COUNT 3 STREAMS stream 49",
        "XTRIM stream MINID 10",
        "XTRIM stream MAXLEN ~ 170",
        "DUMP stream",
        "XINFO STREAM stream",
        "XGROUP CREATE stream group 100",
        "XREADGROUP GROUP group one COUNT 5 STREAMS stream >",
        "XREADGROUP GROUP group one STREAMS stream 0",
        "XAUTOCLAIM stream group two 0 0",
    ] {
        ensure!(client.say(request)? == plain.say(request)?, "{request}");
    }
    ensure!(small_backlogs(&mut client)? == BACKLOGS.len());
    Ok(())
}

one_poller!(
    backlogs_follow_the_directive_and_are_loaded_compressed,
    compressed_backlogs_reply_like_plain_ones,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_and_a_snapshot_get_the_strings_that_were_written,
    bitop_combines_more_compressed_strings_than_it_can_at_once,
    bitop_decompresses_no_more_than_its_budget_allows,
    bitop_decompresses_a_repeated_source_once,
    a_compressed_hyperloglog_can_be_changed,
);

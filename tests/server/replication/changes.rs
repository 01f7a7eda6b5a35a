//! Replication of special changes: expiry, transactions, messages, and very large values.

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::Findings;
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::replicas::{
    await_same_offset, ensure_same_data, quick_replication, start_chain,
};
use dovetail_tests::setup::Setup;
use dovetail_tests::value::Value;
use dovetail_tests::{Client, Server, one_poller, until};

one_poller! {
    a_writable_replica_skips_a_new_filter_whose_key_it_has,
    a_replica_trims_the_same_entries_behind_a_pending_one,
    #[ignore = "needs Redis 7.0"]
    a_replica_hides_expired_keys_until_the_primary_deletes_them,
    #[ignore = "needs Redis 7.0"]
    a_replica_never_shows_half_a_transaction_or_script,
    #[ignore = "needs Redis 7.0"]
    flushdb_swapdb_large_values_and_publish_are_replicated,
    #[ignore = "needs Redis 7.0"]
    a_script_decides_who_gets_its_changes,
}

/// Runs a case with a Dovetail replica of Dovetail, a Dovetail replica of redis-server, and the reverse.
fn in_pairs(setup: &Setup, case: fn(&Server, &Server) -> Result<()>) -> Result<()> {
    let ours = quick_replication(setup.launch());
    let theirs = quick_replication(launch_redis7()?);
    let mut findings = Findings::default();
    for (name, launches) in [
        ("ours of ours", [&ours, &ours]),
        ("ours of theirs", [&theirs, &ours]),
        ("theirs of ours", [&ours, &theirs]),
    ] {
        let verdict = (|| {
            let servers = start_chain(&launches.map(Clone::clone))?;
            case(&servers[0], &servers[1])?;
            ensure_same_data(&[&servers[0], &servers[1]])
        })();
        findings.row(name, verdict);
    }
    findings.verdict()
}

fn a_replica_hides_expired_keys_until_the_primary_deletes_them(setup: &Setup) -> Result<()> {
    in_pairs(setup, |primary, replica| {
        let mut client = primary.client()?;
        let mut there = replica.client()?;
        client.expect("DEBUG SET-ACTIVE-EXPIRE 0", "+OK\r\n")?;
        client.expect("SET passing value PX 30", "+OK\r\n")?;
        client.expect("RPUSH passing-list a b", ":2\r\n")?;
        client.expect("PEXPIRE passing-list 30", ":1\r\n")?;
        client.expect("SET lasting value", "+OK\r\n")?;
        until("the expiry times on the replica", || {
            let seen = there.say("MGET lasting passing")?;
            let gone = there.say("EXISTS passing-list")?;
            let want = Value::Array(vec![Value::bulk("value"), Value::NullBulk]);
            Ok((seen == want && gone == Value::Integer(0)).then_some(()))
        })?;
        for (words, reply) in [
            ("GET passing", "$-1\r\n"),
            ("EXISTS passing passing-list", ":0\r\n"),
            ("TTL passing", ":-2\r\n"),
            ("TYPE passing-list", "+none\r\n"),
            ("LLEN passing-list", ":0\r\n"),
            ("DUMP passing", "$-1\r\n"),
            ("KEYS *", "*1\r\n$7\r\nlasting\r\n"),
            ("DBSIZE", ":3\r\n"),
        ] {
            there.expect(words, reply)?;
        }
        // Reading the expired keys on the primary deletes them on both servers.
        client.expect("GET passing", "$-1\r\n")?;
        client.expect("LLEN passing-list", ":0\r\n")?;
        until("the deletions by the primary", || {
            Ok((there.say("DBSIZE")? == Value::Integer(1)).then_some(()))
        })
    })
}

/// Reads two counters that always change together, until they reach `last`. They must always be equal.
fn read_until_equal(client: &mut Client, keys: &str, last: &str) -> Result<()> {
    let last = Value::bulks(&[last, last]);
    until(keys, || {
        let seen = client.say(&format!("MGET {keys}"))?;
        let both = seen.items().context("two values")?;
        ensure!(both[0] == both[1], "{keys}: {seen}");
        Ok((seen == last).then_some(()))
    })
}

fn a_replica_never_shows_half_a_transaction_or_script(setup: &Setup) -> Result<()> {
    in_pairs(setup, |primary, replica| {
        let mut client = primary.client()?;
        let mut there = replica.client()?;
        let line = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let script = "for _, key in ipairs(KEYS) do redis.call('INCR', key) end";
        let eval = ["EVAL", script, "2", "sa", "sb"]
            .map(str::to_owned)
            .to_vec();
        let batch = [
            line("MULTI"),
            line("INCR a"),
            line("INCR b"),
            line("EXEC"),
            eval,
        ];
        let batches: Vec<_> = batch
            .iter()
            .cycle()
            .take(500 * batch.len())
            .cloned()
            .collect();
        let bytes: Vec<u8> = batches
            .iter()
            .flat_map(|words| dovetail_tests::value::request(words))
            .collect();
        // Send the commands in pieces of any length, so that the replication stream is split anywhere, too.
        for piece in bytes.chunks(1009) {
            client.send_raw(piece)?;
        }
        read_until_equal(&mut there, "a b", "500")?;
        read_until_equal(&mut there, "sa sb", "500")?;
        client.read_many(batches.len()).map(drop)
    })
}

fn flushdb_swapdb_large_values_and_publish_are_replicated(setup: &Setup) -> Result<()> {
    in_pairs(setup, |primary, replica| {
        let mut client = primary.client()?;
        let mut there = replica.client()?;
        there.say("SUBSCRIBE news")?;
        let large: Vec<u8> = (0..=255).cycle().take(3_000_000).collect();
        client.call(&[b"SET".as_slice(), b"large", &large])?;
        client.call(&[b"RPUSH".as_slice(), b"list", &large, b"small", &large])?;
        client.expect("SELECT 3", "+OK\r\n")?;
        client.expect("SET three 3", "+OK\r\n")?;
        client.expect("SWAPDB 3 4", "+OK\r\n")?;
        client.expect("SET other 3", "+OK\r\n")?;
        ensure_same_data(&[primary, replica])?;
        client.expect("PUBLISH news first", ":0\r\n")?;
        let message = there.read()?;
        ensure!(
            message == Value::bulks(&["message", "news", "first"]),
            "{message}"
        );
        client.expect("FLUSHDB", "+OK\r\n")?;
        ensure_same_data(&[primary, replica])?;
        client.expect("FLUSHALL", "+OK\r\n")?;
        ensure_same_data(&[primary, replica])?;
        replica.client()?.expect("DBSIZE", ":0\r\n")?;
        client.expect("SET after flush", "+OK\r\n")
    })
}

/// Sets one key for each value of `redis.set_repl`.
const SET_REPL: &str = "for _, name in ipairs({'NONE', 'AOF', 'REPLICA', 'ALL'}) do
    redis.set_repl(redis['REPL_' .. name])
    redis.call('SET', name, '1')
end";

fn a_script_decides_who_gets_its_changes(setup: &Setup) -> Result<()> {
    let mut findings = Findings::default();
    for (name, launch) in [("ours", setup.launch()), ("theirs", launch_redis7()?)] {
        let launch = quick_replication(launch).option("appendfsync", "always");
        let verdict = (|| {
            let servers = start_chain(&[launch.clone().option("appendonly", "yes"), launch])?;
            let mut client = servers[0].client()?;
            let mut there = servers[1].client()?;
            client.call(&["EVAL", SET_REPL, "0"])?;
            client.expect("SET after 1", "+OK\r\n")?;
            until("the write after the script", || {
                Ok((there.say("EXISTS after")? == Value::Integer(1)).then_some(()))
            })?;
            let keys = "MGET NONE AOF REPLICA ALL";
            let one = Value::bulk("1");
            let seen = there.say(keys)?;
            let wanted = [Value::NullBulk, Value::NullBulk, one.clone(), one.clone()];
            ensure!(seen == Value::Array(wanted.into()), "the replica: {seen}");
            client.expect("DEBUG LOADAOF", "+OK\r\n")?;
            let seen = client.say(keys)?;
            let wanted = [Value::NullBulk, one.clone(), Value::NullBulk, one];
            ensure!(seen == Value::Array(wanted.into()), "the log: {seen}");
            client.expect("GET after", "$1\r\n1\r\n")
        })();
        findings.row(name, verdict);
    }
    findings.verdict()
}

fn a_replica_trims_the_same_entries_behind_a_pending_one(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch()).option("stream-node-max-entries", "10");
    let servers = start_chain(&[launch.clone(), launch])?;
    let mut client = servers[0].client()?;

    for id in 1..=100 {
        client.say(&format!("XADD jobs {id} a b"))?;
    }
    client.expect("XGROUP CREATE jobs workers 0", "+OK\r\n")?;
    client.say("XREADGROUP GROUP workers one STREAMS jobs >")?;
    for id in 2..=100 {
        client.expect(&format!("XACK jobs workers {id}"), ":1\r\n")?;
    }

    client.expect("XTRIM jobs MINID ~ 91 ACKED", ":89\r\n")?;
    ensure_same_data(&[&servers[0], &servers[1]])?;
    servers[1].client()?.expect("XLEN jobs", ":11\r\n")
}

fn a_writable_replica_skips_a_new_filter_whose_key_it_has(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch()).option("replica-read-only", "no");
    let servers = start_chain(&[launch.clone(), launch])?;
    let mut primary = servers[0].client()?;
    let mut replica = servers[1].client()?;

    for add in ["BF.ADD bloom", "CF.ADD cuckoo"] {
        replica.expect(&format!("{add} local"), ":1\r\n")?;
        primary.expect(&format!("{add} shared"), ":1\r\n")?;
    }
    await_same_offset(&[&servers[0], &servers[1]])?;
    ensure!(primary.info()?.number("sync_full")? == 1);
    Ok(())
}

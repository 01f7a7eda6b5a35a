//! Commands that reach cold values which their key specification does not name, and clients that wait for the store.

use anyhow::{Context, Result, ensure};
use dovetail_tests::{Client, Server, Setup, Value, one_poller, until};
use std::collections::BTreeSet;

/// Starts a server that spills all values to its log, each as a whole.
fn start(setup: &Setup) -> Result<(Server, Client)> {
    let launch = setup.launch().option("tiered-store", "log");
    let launch = launch.option("tiered-spill-all", "yes");
    let launch = launch.option("tiered-min-value-size", "0");
    let launch = launch.option("tiered-page-size", "0");
    let server = launch.option("redis-version", "8.10.0").start()?;
    let client = server.client()?;
    Ok((server, client))
}

/// Runs the commands, none of which may fail, and waits until `cold` values are cold.
fn fill(client: &mut Client, commands: &[&str], cold: u64) -> Result<()> {
    for command in commands {
        let reply = client.say(command)?;
        ensure!(!reply.is_error(), "{command}: {reply}");
    }
    until("the values are cold", || {
        Ok((client.info()?.number("tiered_entries")? == cold).then_some(()))
    })
}

fn sort_waits_for_the_keys_of_its_patterns(setup: &Setup) -> Result<()> {
    let (_server, mut client) = start(setup)?;
    let data = [
        "RPUSH l a b c",
        "MSET wa 3 wb 1 wc 2",
        "HSET ha f A",
        "HSET hb f B",
    ];
    let sort = "SORT l BY w* GET h*->f";
    let sorted = "*3\r\n$1\r\nB\r\n$-1\r\n$1\r\nA\r\n";
    fill(&mut client, &data, 6)?;
    client.expect(sort, sorted)?;
    ensure!(client.info()?.number("tiered_blocking_reads")? == 0);
    // Each of the six keys counts once, however often the request has run.
    ensure!(client.info()?.number("keyspace_hits")? == 6);
    // A transaction cannot wait, so it reads the five values at once.
    fill(&mut client, &[], 6)?;
    client.expect("MULTI", "+OK\r\n")?;
    client.expect(sort, "+QUEUED\r\n")?;
    client.expect("EXEC", &format!("*1\r\n{sorted}"))?;
    ensure!(client.info()?.number("tiered_blocking_reads")? >= 5);
    Ok(())
}

fn migrate_sends_cold_values_without_stopping_other_clients(setup: &Setup) -> Result<()> {
    let (_source, mut client) = start(setup)?;
    let target = setup.start()?;
    let members: String = (0..20_000).map(|number| format!(" m{number}")).collect();
    fill(
        &mut client,
        &["DEBUG POPULATE 100", &format!("SADD long{members}")],
        101,
    )?;
    let digest = client.say("DEBUG DIGEST")?;
    let reads = client.info()?.number("tiered_blocking_reads")?;
    let keys: String = (0..100).map(|number| format!(" key:{number}")).collect();
    let migrate = format!(
        "MIGRATE 127.0.0.1 {} \"\" 0 60000 KEYS long{keys}",
        target.port()
    );
    let words: Vec<&str> = migrate
        .split(' ')
        .map(|word| word.trim_matches('"'))
        .collect();
    ensure!(client.call(&words)? == Value::ok());
    ensure!(target.client()?.say("DEBUG DIGEST")? == digest);
    ensure!(client.info()?.number("tiered_blocking_reads")? == reads);
    client.expect("DBSIZE", ":0\r\n")
}

fn a_scan_finds_all_members_although_the_set_is_spilled_between_its_steps(
    setup: &Setup,
) -> Result<()> {
    let (_server, mut client) = start(setup)?;
    let members: String = (0..1000).map(|number| format!(" m{number}")).collect();
    client.say(&format!("SADD s{members}"))?;
    let mut cursor = "0".to_owned();
    let mut found = BTreeSet::new();
    loop {
        fill(&mut client, &[], 1)?;
        let reply = client.say(&format!("SSCAN s {cursor} COUNT 100"))?;
        let reply = reply.items().context("SSCAN")?;
        found.extend(reply[1].items().iter().flatten().map(Value::text));
        cursor = reply[0].text();
        if cursor == "0" {
            ensure!(found.len() == 1000, "{} members", found.len());
            return Ok(());
        }
    }
}

/// Deleted entries count towards the limits of a node, and approximate trimming removes whole nodes.
fn a_stream_keeps_its_nodes_when_it_is_spilled(setup: &Setup) -> Result<()> {
    let (_server, mut client) = start(setup)?;
    client.expect("CONFIG SET stream-node-max-entries 3", "+OK\r\n")?;
    let steps: [&[&str]; 4] = [
        &["XADD s 1 f v", "XADD s 2 f v", "XADD s 3 f v", "XDEL s 3"],
        &["XADD s 4 f v", "XDEL s 4"],
        &["XADD s 5 f v", "XADD s 6 f v", "XDEL s 5"],
        &["XADD s 7 f v", "XADD s 8 f v"],
    ];
    for commands in steps {
        fill(&mut client, commands, 1)?;
    }
    // The nodes have got the entries 1 to 3, 5 to 7, and 8.
    client.expect("XTRIM s MINID ~ 3", ":0\r\n")?;
    client.expect("XTRIM s MINID ~ 4", ":2\r\n")?;
    client.expect("XTRIM s MAXLEN ~ 1", ":2\r\n")
}

fn a_stream_keeps_settings_that_equal_the_defaults_when_it_is_spilled(setup: &Setup) -> Result<()> {
    let (_server, mut client) = start(setup)?;
    let commands = [
        "CONFIG SET stream-idmp-duration 7",
        "XADD s 1 f v",
        "XCFGSET s IDMP-DURATION 100",
    ];
    fill(&mut client, &commands, 1)?;
    let info = client.say("XINFO STREAM s")?;
    let info = info.items().context("XINFO")?;
    let secs = info.chunks(2).find(|it| it[0].text() == "idmp-duration");
    ensure!(secs.and_then(|it| it[1].integer()) == Some(100), "{info:?}");
    Ok(())
}

fn labels_and_links_that_lead_to_a_cold_value_are_ignored(setup: &Setup) -> Result<()> {
    let (_server, mut client) = start(setup)?;
    let commands = [
        "TS.CREATE from",
        "TS.CREATE to LABELS color red",
        "TS.CREATERULE from to AGGREGATION sum 1",
        "DEL to",
        "TS.CREATE to",
    ];
    fill(&mut client, &commands, 1)?;
    client.expect("TS.QUERYINDEX color=red", "*0\r\n")?;
    client.expect("TS.MADD from 1 1 from 2 1", "*2\r\n:1\r\n:2\r\n")?;
    client.expect("TS.RANGE to - +", "*0\r\n")
}

fn a_value_that_is_too_long_for_the_store_does_not_keep_others_hot(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("tiered-store", "log");
    let launch = launch.option("tiered-max-disk", "8mb");
    // If it were compressed, the value would fit.
    let launch = launch.option("tiered-compression", "none");
    let launch = launch.option("value-compression", "none");
    let server = launch.option("tiered-policy", "lru").start()?;
    let mut client = server.client()?;
    let stored = client.call(&["SET", "long", &"x".repeat(9_000_000)])?;
    ensure!(!stored.is_error(), "{stored}");
    let limit = client.info()?.number("used_memory")? + (1 << 20);
    client.expect(&format!("CONFIG SET maxmemory {limit}"), "+OK\r\n")?;
    for number in 0..300 {
        client.expect(&format!("SETRANGE k{number} 10000 x"), ":10001\r\n")?;
    }
    ensure!(client.info()?.number("tiered_entries")? > 0);
    Ok(())
}

fn questions_about_a_key_leave_its_value_cold(setup: &Setup) -> Result<()> {
    let (_server, mut client) = start(setup)?;
    fill(
        &mut client,
        &["CONFIG SET maxmemory-policy allkeys-lfu", "SET k 7"],
        1,
    )?;
    client.expect("OBJECT FREQ k", ":5\r\n")?;
    client.expect("OBJECT REFCOUNT k", ":2147483647\r\n")?;
    client.expect("SCAN 0 TYPE string", "*2\r\n$1\r\n0\r\n*1\r\n$1\r\nk\r\n")?;
    ensure!(client.say("NO.SUCH k")?.is_error());
    client.expect("CONFIG SET tiered-policy lru", "+OK\r\n")?;
    let untracked = "-ERR tiered-policy is neither auto nor lfu, access frequency not tracked.\r\n";
    client.expect("OBJECT FREQ k", untracked)?;
    ensure!(client.info()?.number("tiered_total_fetches")? == 0);
    Ok(())
}

fn a_forked_debugging_session_says_why_it_cannot_read_a_cold_value(setup: &Setup) -> Result<()> {
    let (server, mut client) = start(setup)?;
    let script = "return {redis.call('GET', KEYS[1]), redis.pcall('GET', 'other')}";
    fill(
        &mut client,
        &["MSET named first other second", "SCRIPT DEBUG YES"],
        2,
    )?;
    client.call(&["EVAL", script, "1", "named"])?;
    client.send(&["continue"])?;
    let rest = String::from_utf8(client.read_to_close()?)?;
    ensure!(
        rest.contains("$5\r\nfirst\r\n-IOERR") && rest.contains("in KEYS"),
        "{rest}"
    );
    server.client()?.expect("GET other", "$6\r\nsecond\r\n")
}

fn a_long_pipeline_of_cold_reads_does_not_overflow_the_query_buffer(setup: &Setup) -> Result<()> {
    const REQUESTS: usize = 4000;
    let (server, mut client) = start(setup)?;
    let key = "k".repeat(1000);
    let commands = [
        "CONFIG SET client-query-buffer-limit 2mb",
        &format!("SET {key} v"),
        "CLIENT PAUSE 600000 WRITE",
    ];
    fill(&mut client, &commands, 1)?;
    // The reader also closes its sending side, during a pause that does not concern it.
    let mut reader = server.client()?;
    reader.send_raw(format!("STRLEN {key}\r\n").repeat(REQUESTS).as_bytes())?;
    reader.finish_sending()?;
    ensure!(client.info()?.number("blocked_clients")? == 0);
    let replies = reader.read_to_close()?;
    ensure!(
        replies == b":1\r\n".repeat(REQUESTS),
        "{} bytes",
        replies.len()
    );
    Ok(())
}

one_poller!(
    sort_waits_for_the_keys_of_its_patterns,
    migrate_sends_cold_values_without_stopping_other_clients,
    a_scan_finds_all_members_although_the_set_is_spilled_between_its_steps,
    a_stream_keeps_its_nodes_when_it_is_spilled,
    a_stream_keeps_settings_that_equal_the_defaults_when_it_is_spilled,
    labels_and_links_that_lead_to_a_cold_value_are_ignored,
    a_value_that_is_too_long_for_the_store_does_not_keep_others_hot,
    questions_about_a_key_leave_its_value_cold,
    a_forked_debugging_session_says_why_it_cannot_read_a_cold_value,
    a_long_pipeline_of_cold_reads_does_not_overflow_the_query_buffer,
);

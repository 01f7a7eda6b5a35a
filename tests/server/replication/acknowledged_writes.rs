//! `replication-mode`: a write is acknowledged only when the promised number of copies has it.

use crate::shard::{Shard, await_serving, ensure_same_digests};
use anyhow::{Result, ensure};
use dovetail_tests::load::Load;
use dovetail_tests::setup::Setup;
use dovetail_tests::value::Value;
use dovetail_tests::{Client, one_poller};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_write_is_acknowledged_only_when_enough_copies_have_it,
    requests_that_wait_too_long_fail_and_say_whether_they_may_have_had_an_effect,
    the_mode_changes_while_clients_wait,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    acknowledged_writes_survive_the_death_of_the_primary,
}

/// Checks that the client has no reply yet. Other commands on another connection give the server time to send
/// one.
fn ensure_waiting(client: &mut Client, name: &str) -> Result<()> {
    client.set_timeout(std::time::Duration::from_millis(50))?;
    let reply = client.read();
    client.set_timeout(dovetail_tests::deadline::TIMEOUT)?;
    ensure!(reply.is_err(), "{name} was answered too early: {}", reply?);
    Ok(())
}

/// All kinds of writes with their replies. Different clients send them, so the server may get them in any order.
const WRITES: &[(&str, &str)] = &[
    ("SET key value", "+OK\r\n"),
    (
        "MULTI\nINCR a\nINCR a\nEXEC",
        "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n:2\r\n",
    ),
    ("EVAL return(redis.call('INCR','b')) 0", ":1\r\n"),
    ("RPUSH list x\nLPOP list", ":1\r\n$1\r\nx\r\n"),
    ("GET none\nSADD set x\nPING", "$-1\r\n:1\r\n+PONG\r\n"),
];

fn send_lines(client: &mut Client, lines: &str) -> Result<()> {
    let bytes: Vec<u8> = lines
        .split('\n')
        .flat_map(|line| dovetail_tests::value::request(&line.split(' ').collect::<Vec<_>>()))
        .collect();
    client.send_raw(&bytes)
}

fn read_as(client: &mut Client, lines: &str, replies: &str) -> Result<()> {
    let count = lines.split('\n').count();
    let got: Vec<u8> = client
        .read_many(count)?
        .iter()
        .flat_map(Value::encode)
        .collect();
    ensure!(
        got == replies.as_bytes(),
        "{lines:?}: {}",
        got.escape_ascii()
    );
    Ok(())
}

fn a_write_is_acknowledged_only_when_enough_copies_have_it(setup: &Setup) -> Result<()> {
    for (mode, too_few, enough) in [
        ("quorum", [false, false], [false, true]),
        ("all", [false, true], [true, true]),
    ] {
        let shard = Shard::start(setup.launch(), mode)?;
        shard.reach(&too_few);
        let mut waiting = Vec::new();
        for (lines, replies) in WRITES {
            let mut client = shard.servers[0].client()?;
            send_lines(&mut client, lines)?;
            waiting.push((client, lines, replies));
        }
        let mut popping = shard.servers[0].client()?;
        popping.send(&["BLPOP", "queue", "0"])?;
        let mut pushing = shard.servers[0].client()?;
        pushing.send(&["RPUSH", "queue", "element"])?;
        for (client, lines, _) in &mut waiting {
            ensure_waiting(client, lines)?;
        }
        ensure_waiting(&mut popping, "BLPOP")?;
        ensure_waiting(&mut pushing, "RPUSH")?;
        shard.reach(&enough);
        for (client, lines, replies) in &mut waiting {
            read_as(client, lines, replies)?;
        }
        ensure!(popping.read()? == Value::bulks(&["queue", "element"]));
        ensure!(pushing.read()? == Value::Integer(1));
        shard.reach(&[true, true]);
        ensure_same_digests(&shard.all())?;
    }
    Ok(())
}

fn requests_that_wait_too_long_fail_and_say_whether_they_may_have_had_an_effect(
    setup: &Setup,
) -> Result<()> {
    let shard = Shard::start(setup.launch(), "quorum")?;
    let mut client = shard.servers[0].client()?;
    client.expect("SET key value", "+OK\r\n")?;
    shard.reach(&[false, false]);
    send_lines(&mut client, "GET key\nSET key other\nPING\nGET key")?;
    let mut ruler = shard.servers[0].client()?;
    ruler.await_field("rdb_changes_since_last_save", "2")?;
    ruler.expect("CONFIG SET repl-ack-timeout-ms 1", "+OK\r\n")?;
    let replies = client.read_many(4)?;
    let texts: Vec<String> = replies.iter().map(Value::text).collect();
    let codes: Vec<_> = texts.iter().flat_map(|it| it.split(' ').next()).collect();
    ensure!(
        codes == ["READONLY", "UNCERTAIN", "PONG", "READONLY"],
        "{texts:?}"
    );
    let refusal = client.say("SET key refused")?.text();
    ensure!(refusal.starts_with("READONLY No majority"), "{refusal}");
    ensure!(client.read_to_close()?.is_empty());
    ruler.expect("CONFIG SET repl-ack-timeout-ms 1000000", "+OK\r\n")?;
    shard.reach(&[true, true]);
    await_serving(&shard.servers[0])?;
    ruler.expect("GET key", "$5\r\nother\r\n")?;
    ensure_same_digests(&shard.all())
}

fn the_mode_changes_while_clients_wait(setup: &Setup) -> Result<()> {
    let shard = Shard::start(setup.launch(), "async")?;
    let mut client = shard.servers[0].client()?;
    let mut ruler = shard.servers[0].client()?;
    for (round, mode) in (1..).zip(["quorum", "all"]) {
        for server in shard.all() {
            let request = format!("CONFIG SET replication-mode {mode}");
            server.client()?.expect(&request, "+OK\r\n")?;
        }
        await_serving(&shard.servers[0])?;
        shard.reach(&[false, false]);
        client.send(&["INCR", "key"])?;
        ensure_waiting(&mut client, mode)?;
        ruler.expect("CONFIG SET replication-mode async", "+OK\r\n")?;
        ensure!(client.read()? == Value::Integer(round));
        shard.reach(&[true, true]);
        ensure_same_digests(&shard.all())?;
    }
    Ok(())
}

/// Kills the primary under load. The replica with the higher offset must have all acknowledged writes.
fn acknowledged_writes_survive_the_death_of_the_primary(setup: &Setup) -> Result<()> {
    let shard = Shard::start(setup.launch(), "quorum")?;
    let load = Load::on(shard.servers[0].server()?);
    let mut client = shard.servers[0].client()?;
    let mut answered = 0;
    while answered < 300 {
        answered += 1;
        client.expect("INCR counted", &format!(":{answered}\r\n"))?;
    }
    shard.servers[0].server()?.signal("KILL")?;
    // The connections of the clients have failed, as expected.
    drop(load.stop());
    let mut best = 0;
    for replica in &shard.servers[1..] {
        let mut client = replica.client()?;
        client.await_field("master_link_status", "down")?;
        client.expect("READONLY", "+OK\r\n")?;
        best = best.max(client.say("GET counted")?.text().parse()?);
    }
    ensure!(best >= answered, "{best} of {answered} are left");
    Ok(())
}

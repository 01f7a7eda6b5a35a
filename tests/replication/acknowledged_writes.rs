//! `replication-mode`: a write is acknowledged only when the promised number of copies has it.

use anyhow::{Result, ensure};
use dovetail_tests::durable::field;
use dovetail_tests::proxy::{Direction, Proxy, ProxyConditions};
use dovetail_tests::replicas::{
    await_same_offset, ensure_same_digests, quick_replication, replicate_from,
};
use dovetail_tests::setup::Setup;
use dovetail_tests::value::Value;
use dovetail_tests::{Client, Server, one_poller, until};

use dovetail_tests::load::Load;

one_poller! {
    a_write_is_acknowledged_only_when_enough_copies_have_it,
    a_write_that_waits_too_long_fails_and_reads_continue,
    the_mode_changes_while_clients_wait,
    acknowledged_writes_survive_the_death_of_the_primary,
}

/// A primary and two replicas behind proxies.
struct Copies {
    primary: Server,
    replicas: Vec<Server>,
    proxies: Vec<Proxy>,
}

impl Copies {
    fn start(setup: &Setup, mode: &str, timeout: &str) -> Result<Self> {
        let launch = quick_replication(setup.launch())
            .option("replication-mode", mode)
            .option("repl-ack-timeout-ms", timeout);
        let primary = launch.start()?;
        let mut replicas = Vec::new();
        let mut proxies = Vec::new();
        for _ in 0..2 {
            let replica = launch.start()?;
            let proxy = Proxy::to(primary.port())?;
            replicate_from(&replica, proxy.port())?;
            replicas.push(replica);
            proxies.push(proxy);
        }
        let all = Self {
            primary,
            replicas,
            proxies,
        };
        await_same_offset(&all.servers())?;
        Ok(all)
    }

    fn servers(&self) -> Vec<&Server> {
        let replicas = self.replicas.iter();
        std::iter::once(&self.primary).chain(replicas).collect()
    }

    /// Sets for each replica whether the stream of the primary arrives.
    fn reach(&self, reaches: &[bool; 2]) {
        for (proxy, reaches) in self.proxies.iter().zip(reaches) {
            let conditions = ProxyConditions {
                silent: !reaches,
                ..ProxyConditions::default()
            };
            proxy.set(Direction::FromServer, conditions);
        }
    }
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
        let copies = Copies::start(setup, mode, "100000")?;
        copies.reach(&too_few);
        let mut waiting = Vec::new();
        for (lines, replies) in WRITES {
            let mut client = copies.primary.client()?;
            send_lines(&mut client, lines)?;
            waiting.push((client, lines, replies));
        }
        let mut popping = copies.primary.client()?;
        popping.send(&["BLPOP", "queue", "0"])?;
        let mut pushing = copies.primary.client()?;
        pushing.send(&["RPUSH", "queue", "element"])?;
        for (client, lines, _) in &mut waiting {
            ensure_waiting(client, lines)?;
        }
        ensure_waiting(&mut popping, "BLPOP")?;
        ensure_waiting(&mut pushing, "RPUSH")?;
        copies.reach(&enough);
        for (client, lines, replies) in &mut waiting {
            read_as(client, lines, replies)?;
        }
        ensure!(popping.read()? == Value::bulks(&["queue", "element"]));
        ensure!(pushing.read()? == Value::Integer(1));
        copies.reach(&[true, true]);
        ensure_same_digests(&copies.servers())?;
    }
    Ok(())
}

fn a_write_that_waits_too_long_fails_and_reads_continue(setup: &Setup) -> Result<()> {
    let copies = Copies::start(setup, "quorum", "200")?;
    let mut client = copies.primary.client()?;
    client.expect("SET key value", "+OK\r\n")?;
    copies.reach(&[false, false]);
    send_lines(&mut client, "GET key\nSET key other\nGET key")?;
    let replies = client.read_many(3)?;
    let texts: Vec<String> = replies.iter().map(Value::text).collect();
    ensure!(texts[0] == "value" && texts[2] == "other", "{texts:?}");
    ensure!(texts[1].starts_with("NOREPLICAS "), "{texts:?}");
    let mut reader = copies.primary.client()?;
    reader.expect("GET key", "$5\r\nother\r\n")?;
    copies.reach(&[true, true]);
    client.expect("SET key last", "+OK\r\n")?;
    ensure_same_digests(&copies.servers())
}

fn the_mode_changes_while_clients_wait(setup: &Setup) -> Result<()> {
    let copies = Copies::start(setup, "async", "100000")?;
    let mut client = copies.primary.client()?;
    let mut ruler = copies.primary.client()?;
    for (round, mode) in (1..).zip(["quorum", "all"]) {
        ruler.expect(&format!("CONFIG SET replication-mode {mode}"), "+OK\r\n")?;
        copies.reach(&[false, false]);
        client.send(&["INCR", "key"])?;
        ensure_waiting(&mut client, mode)?;
        ruler.expect("CONFIG SET replication-mode async", "+OK\r\n")?;
        ensure!(client.read()? == Value::Integer(round));
        copies.reach(&[true, true]);
        ensure_same_digests(&copies.servers())?;
    }
    Ok(())
}

/// Kills the primary under load. The replica with the higher offset must have all acknowledged writes.
fn acknowledged_writes_survive_the_death_of_the_primary(setup: &Setup) -> Result<()> {
    let copies = Copies::start(setup, "quorum", "100000")?;
    let load = Load::on(&copies.primary);
    let mut client = copies.primary.client()?;
    let mut answered = 0;
    while answered < 300 {
        answered += 1;
        client.expect("INCR counted", &format!(":{answered}\r\n"))?;
    }
    copies.primary.signal("KILL")?;
    // The connections of the clients have failed, as expected.
    drop(load.stop());
    let mut best = 0;
    for replica in &copies.replicas {
        let mut client = replica.client()?;
        until("the end of the link", || {
            Ok((field(&mut client, "master_link_status")? == "down").then_some(()))
        })?;
        best = best.max(client.say("GET counted")?.text().parse()?);
    }
    ensure!(best >= answered, "{best} of {answered} are left");
    Ok(())
}

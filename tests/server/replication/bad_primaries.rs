//! Replicas whose primary is not a working server: they must keep their data, and follow a correct primary as
//! soon as there is one.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use dovetail_tests::deadline::TIMEOUT;
use dovetail_tests::durable::Findings;
use dovetail_tests::proxy::{Direction, Proxy, ProxyConditions};
use dovetail_tests::replicas::{
    await_replication, await_same_offset, ensure_same_data, quick_replication, replicate_from,
};
use dovetail_tests::setup::Setup;
use dovetail_tests::{one_poller, uninterrupted, until};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_ignores_nonsense_from_its_primary,
    a_replica_keeps_its_data_if_a_large_module_value_cannot_be_loaded,
    a_wrong_masterauth_is_logged_and_can_be_corrected,
    a_missing_masterauth_is_named_on_a_replica_and_in_a_failover,
    a_replica_can_log_in_as_a_user_with_few_rights,
    a_server_that_follows_itself_or_its_own_replica_still_serves_clients,
    a_replica_disconnects_from_a_silent_primary_and_reconnects,
    the_primary_disconnects_a_replica_that_does_not_read,
}

/// The replies of a fake primary to PING, to the other handshake commands, and to PSYNC.
type Answers<Psync = &'static str> = (&'static str, &'static str, Psync);

/// Fake primaries that a replica must reject.
const NONSENSE: &[Answers] = &[
    ("HTTP/1.1 400 Bad Request\r\n\r\n", "\r\n", "\r\n"),
    ("-ERR go away\r\n", "+OK\r\n", "+OK\r\n"),
    ("+PONG\r\n", "+OK\r\n", "+FULLRESYNC\r\n"),
    ("+PONG\r\n", "+OK\r\n", "+FULLRESYNC short 0\r\n"),
    (
        "+PONG\r\n",
        "+OK\r\n",
        "+FULLRESYNC 0123456789012345678901234567890123456789 -7\r\n",
    ),
    ("+PONG\r\n", "+OK\r\n", "+CONTINUE short\r\n"),
    ("+PONG\r\n", "+OK\r\n", "\u{0}\u{1}\u{2}\r\n"),
    ("+PONG\r\n", "+OK\r\n", "-ERR unknown command\r\n$-1\r\n"),
    (
        "+PONG\r\n",
        "+OK\r\n",
        "-ERR unknown command\r\n$99999999999999999999\r\n",
    ),
    ("+PONG\r\n", "+OK\r\n", "-ERR unknown command\r\n$4\r\nREDI"),
    ("+PONG\r\n", "+OK\r\n", "-ERR unknown command\r\n$0\r\n"),
    (
        "+PONG\r\n",
        "+OK\r\n",
        "-ERR unknown command\r\n$20\r\nREDIS0010no snapshot",
    ),
    (
        "+PONG\r\n",
        "+OK\r\n",
        "+FULLRESYNC 0123456789012345678901234567890123456789 0\r\n$18\r\nREDIS9999\u{1}\u{2}\u{3}\u{4}\u{5}\u{6}\u{7}\u{8}\u{9}",
    ),
];

/// Accepts connections and answers each command with one line, until `served` connections have ended.
fn fake_primary(listener: &TcpListener, answers: Answers, served: usize) -> std::io::Result<()> {
    for _ in 0..served {
        let (mut stream, _) = listener.accept()?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        // The replica is expected to close the connection.
        talk(&mut stream, answers).unwrap_or_default();
    }
    Ok(())
}

fn talk(
    stream: &mut TcpStream,
    (ping, detail, psync): Answers<impl AsRef<[u8]>>,
) -> std::io::Result<()> {
    let mut received = Vec::new();
    let mut piece = [0; 4096];
    loop {
        let len = uninterrupted(|| stream.read(&mut piece))?;
        if len == 0 {
            return Ok(());
        }
        received.extend_from_slice(&piece[..len]);
        // The received bytes are complete commands, because the replica sends small ones at once.
        let text = String::from_utf8_lossy(&received).into_owned();
        for word in text.split("\r\n") {
            match word {
                "PING" => stream.write_all(ping.as_bytes())?,
                "REPLCONF" | "INFO" => stream.write_all(detail.as_bytes())?,
                "PSYNC" => {
                    stream.write_all(psync.as_ref())?;
                    // These bytes are not a reply to any command.
                    return stream.shutdown(std::net::Shutdown::Write);
                }
                _ => {}
            }
        }
        received.clear();
    }
}

fn a_replica_ignores_nonsense_from_its_primary(setup: &Setup) -> Result<()> {
    let right = quick_replication(setup.launch()).start()?;
    right.client()?.expect("SET new value", "+OK\r\n")?;
    let mut findings = Findings::default();
    let mut tried = Vec::new();
    for answers in NONSENSE {
        let mut replica = setup.start()?;
        replica.client()?.expect("SET old value", "+OK\r\n")?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        replicate_from(&replica, listener.local_addr()?.port())?;
        let served = thread::spawn(move || fake_primary(&listener, *answers, 1).map(|()| listener));
        replica.assert_alive()?;
        tried.push((answers, replica, served));
    }
    for (answers, mut replica, served) in tried {
        let verdict = (|| {
            // Without the listener, another server could get its port, and the replica the data of that server.
            let _listener = served.join().map_err(|_| anyhow::anyhow!("a panic"))??;
            replica.assert_alive()?;
            replica.client()?.run("REPLICAOF NO ONE")?;
            replica.client()?.expect("GET old", "$5\r\nvalue\r\n")?;
            replicate_from(&replica, right.port())?;
            ensure_same_data(&[&right, &replica])
        })();
        findings.row(&format!("{answers:?}"), verdict);
    }
    findings.verdict()
}

fn a_replica_keeps_its_data_if_a_large_module_value_cannot_be_loaded(setup: &Setup) -> Result<()> {
    /// The end marks of the value and of the file, and the checksum.
    const TAIL_BYTES: usize = 10;
    const UNSIGNED_ITEM: [u8; 2] = [2, 1];

    let plain = setup.launch().option("rdbcompression", "no");
    let source = plain.option("rdbchecksum", "no").start()?;
    let mut client = source.client()?;
    client.expect("BF.RESERVE filter 0.001 1000000", "+OK\r\n")?;
    client.expect("SAVE", "+OK\r\n")?;
    let mut snapshot = std::fs::read(source.dir().join("dump.rdb"))?;
    let end_of_items = snapshot.len() - TAIL_BYTES;
    snapshot.splice(end_of_items..end_of_items, UNSIGNED_ITEM);
    let head = format!(
        "+FULLRESYNC {} 0\r\n${}\r\n",
        "1".repeat(40),
        snapshot.len()
    );
    let resync = [head.into_bytes(), snapshot].concat();

    let mut replica = setup.start()?;
    replica.client()?.expect("SET old value", "+OK\r\n")?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    replicate_from(&replica, listener.local_addr()?.port())?;
    let (mut stream, _) = listener.accept()?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    talk(&mut stream, ("+PONG\r\n", "+OK\r\n", resync))?;

    replica.wait_log("Failed trying to load the MASTER synchronization DB")?;
    until("the load is abandoned", || {
        Ok((!replica.client()?.say("REPLICAOF NO ONE")?.is_error()).then_some(()))
    })?;
    replica.client()?.expect("GET old", "$5\r\nvalue\r\n")
}

fn a_wrong_masterauth_is_logged_and_can_be_corrected(setup: &Setup) -> Result<()> {
    let primary = quick_replication(setup.launch()).option("requirepass", "right");
    let primary = primary.start()?;
    let mut replica = setup.launch().option("masterauth", "wrong").start()?;
    replicate_from(&replica, primary.port())?;
    replica.wait_log("Unable to AUTH to MASTER: -WRONGPASS")?;
    let mut client = replica.client()?;
    client.info()?.expect("master_link_status", "down")?;
    client.expect("CONFIG SET masterauth right", "+OK\r\n")?;
    await_replication(&replica)
}

fn a_missing_masterauth_is_named_on_a_replica_and_in_a_failover(setup: &Setup) -> Result<()> {
    const REPLY: &str = "MASTER refuses replication: '-NOAUTH";
    const CAUSE: &str =
        "it requires a password, and masterauth is not set. What to do: Set masterauth";
    let launch = quick_replication(setup.launch());
    let mut primary = launch.clone().option("requirepass", "right").start()?;
    let mut replica = launch.start()?;

    replicate_from(&replica, primary.port())?;
    replica.wait_log(REPLY)?;
    replica.wait_log(CAUSE)?;
    let mut of_replica = replica.client()?;
    of_replica.expect("CONFIG SET masterauth right", "+OK\r\n")?;
    await_replication(&replica)?;
    replica.wait_log("Over (primary-login-failed)")?;

    of_replica.expect("CONFIG SET requirepass right", "+OK\r\n")?;
    let mut client = primary.client()?;
    client.expect("AUTH right", "+OK\r\n")?;
    until("the primary starts a failover", || {
        Ok((!client.say("FAILOVER")?.is_error()).then_some(()))
    })?;
    primary.wait_log(REPLY)?;
    primary.wait_log(CAUSE)?;
    client.expect("SET key value", "+OK\r\n")
}

/// The user has only the rights that the documentation of Redis gives to replicas.
fn a_replica_can_log_in_as_a_user_with_few_rights(setup: &Setup) -> Result<()> {
    let primary = quick_replication(setup.launch()).start()?;
    let mut client = primary.client()?;
    let user = "ACL SETUSER copier on >pw +psync +replconf +ping";
    client.expect(user, "+OK\r\n")?;
    client.expect("SET key value", "+OK\r\n")?;
    let replica = setup.launch().option("masteruser", "copier");
    let replica = replica.option("masterauth", "pw").start()?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    client.expect("SET key other", "+OK\r\n")?;
    await_same_offset(&[&primary, &replica])?;
    replica.client()?.expect("GET key", "$5\r\nother\r\n")?;
    let clients = client.say("CLIENT LIST TYPE replica")?.text();
    ensure!(clients.contains(" user=copier "), "{clients}");
    Ok(())
}

/// The log line of a server that follows its own replica, or itself.
const CIRCLE: &str = "NOMASTERLINK Can't SYNC because I am your replica";

fn a_server_that_follows_itself_or_its_own_replica_still_serves_clients(
    setup: &Setup,
) -> Result<()> {
    let mut alone = quick_replication(setup.launch()).start()?;
    let mut client = alone.client()?;
    client.expect("SET key value", "+OK\r\n")?;
    replicate_from(&alone, alone.port())?;
    alone.wait_log(CIRCLE)?;
    client.expect("PING", "+PONG\r\n")?;
    client.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    client.expect("GET key", "$5\r\nvalue\r\n")?;
    client.expect("SET key other", "+OK\r\n")?;

    // Two servers can follow each other, as in Redis. They must keep their data.
    let other = quick_replication(setup.launch()).start()?;
    replicate_from(&other, alone.port())?;
    await_replication(&other)?;
    replicate_from(&alone, other.port())?;
    await_replication(&alone)?;
    for server in [&alone, &other] {
        server.client()?.expect("GET key", "$5\r\nother\r\n")?;
    }
    client.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    client.expect("SET key last", "+OK\r\n")?;
    ensure_same_data(&[&alone, &other])
}

fn a_replica_disconnects_from_a_silent_primary_and_reconnects(setup: &Setup) -> Result<()> {
    let primary = quick_replication(setup.launch()).start()?;
    let mut replica = setup.launch().option("repl-timeout", "2").start()?;
    let proxy = Proxy::to(primary.port())?;
    replicate_from(&replica, proxy.port())?;
    await_replication(&replica)?;
    let silent = ProxyConditions {
        silent: true,
        ..ProxyConditions::default()
    };
    proxy.set(Direction::FromServer, silent);
    primary.client()?.expect("SET key value", "+OK\r\n")?;
    replica.wait_log("MASTER timeout: no data nor PING received...")?;
    proxy.set(Direction::FromServer, ProxyConditions::default());
    ensure_same_data(&[&primary, &replica])?;
    primary.client()?.info()?.expect("sync_full", "1")?;
    Ok(())
}

fn the_primary_disconnects_a_replica_that_does_not_read(setup: &Setup) -> Result<()> {
    let primary = quick_replication(setup.launch())
        .option("client-output-buffer-limit", "replica 2mb 0 0")
        .option("repl-backlog-size", "16384");
    let mut primary = primary.start()?;
    let replica = setup.start()?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    replica.signal("STOP")?;
    let mut client = primary.client()?;
    let value = "v".repeat(100_000);
    until("the replica that does not read to be disconnected", || {
        let reply = client.call(&["SET", "key", &value])?;
        ensure!(reply.text() == "OK", "{reply}");
        Ok((client.info()?.number("connected_slaves")? == 0).then_some(()))
    })?;
    primary.wait_log("is over client-output-buffer-limit")?;
    replica.signal("CONT")?;
    ensure_same_data(&[&primary, &replica])
}

//! Slots move to and from a node of Redis 8.8, which the test plays. Its words are those of the real server.

use crate::life::dovetail;
use crate::rig::as_node;
use crate::slot_moves::field;
use anyhow::{Context, Result, ensure};
use dovetail_cluster::message::{
    self, Body, Extension, Extensions, FrameReader, Gossip, Header, Heartbeat, Message,
};
use dovetail_cluster::{MessageFlags, NodeAddress, NodeFlags, NodeId, SlotSet};
use dovetail_tests::Client;
use dovetail_tests::deadline::{TIMEOUT, until};
use dovetail_tests::process::{Launch, Server, TempDir, free_port};
use dovetail_tests::value::{Value, request};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const REDIS: &str = "1111111111111111111111111111111111111111";
const SECRET: &str = "30b33917e9a6e0a1e8d0569949e7e4eacf259201";
const TASK: &str = "ec44225a751ae52efe8dfed3c511075d56640e25";
/// The slots of the tags `a` and `b`. Redis owns the first one, and Dovetail the second one.
const A: u16 = 15_495;
const B: u16 = 3_300;

/// What Redis says about itself as the source of a migration.
#[derive(Clone, Copy)]
struct Source {
    msetex_calls: u64,
    pause_ms: u64,
    state: &'static str,
}

const STREAMING: Source = Source {
    msetex_calls: 3,
    pause_ms: 10_000,
    state: "send-stream",
};
const PAUSED: Source = Source {
    state: "stream-eof",
    ..STREAMING
};

/// A node of Dovetail, in a cluster with the node that the test plays.
struct Pair {
    dovetail: Server,
    launch: Launch,
    /// The port on which Redis would accept clients.
    redis: TcpListener,
    /// Makes Redis claim slot B.
    has_taken: Arc<AtomicBool>,
    /// Makes Redis ignore heartbeats.
    is_frozen: Arc<AtomicBool>,
}

/// Answers the heartbeats on a connection of the bus.
fn answer_heartbeats(
    mut socket: TcpStream,
    address: NodeAddress,
    has_taken: &AtomicBool,
    is_frozen: &AtomicBool,
) -> Result<()> {
    let mut frames = FrameReader::default();
    let mut bytes = vec![0; 1 << 16];
    let mut secret = Vec::new();
    Extension::Four(SECRET.as_bytes()).write(&mut secret);
    let pong = Body::Heartbeat(
        Heartbeat::Pong,
        Gossip::default(),
        Extensions::new(1, &secret),
    );
    loop {
        let count = socket.read(&mut bytes)?;
        ensure!(count > 0, "the connection has ended");
        ensure!(!is_frozen.load(Ordering::SeqCst), "it does not answer");
        let mut input = &bytes[..count];
        while let Ok(Some(frame)) = frames.next_frame(&mut input, 1 << 20) {
            let Ok(Message::Full(_, Body::Heartbeat(Heartbeat::Ping | Heartbeat::Meet, ..))) =
                message::decode(frame)
            else {
                continue;
            };
            let has_taken = has_taken.load(Ordering::SeqCst);
            let slots: SlotSet = (8_001..16_384).chain(has_taken.then_some(B)).collect();
            let epoch = if has_taken { 100 } else { 5 };
            let header = Header {
                address,
                current_epoch: epoch,
                config_epoch: epoch,
                offset: 0,
                sender: NodeId::parse(REDIS.as_bytes()).context("a name")?,
                slots: slots.bits(),
                primary: None,
                flags: NodeFlags::MYSELF | NodeFlags::PRIMARY,
                is_cluster_ok: true,
                message_flags: MessageFlags::EXTENSIONS,
            };
            let mut answer = Vec::new();
            message::write(&mut answer, &header, &pong);
            socket.write_all(&answer)?;
        }
    }
}

impl Pair {
    fn start(launch: &Launch) -> Result<Self> {
        let launch = as_node(launch, free_port()?).option("cluster-node-timeout", "5000");
        let dovetail = launch.start()?;
        let (redis, bus) = (
            TcpListener::bind("127.0.0.1:0")?,
            TcpListener::bind("127.0.0.1:0")?,
        );
        redis.set_nonblocking(true)?;
        let address = NodeAddress {
            ip: None,
            name: None,
            port: redis.local_addr()?.port(),
            secondary_port: 0,
            bus_port: bus.local_addr()?.port(),
        };
        let has_taken = Arc::new(AtomicBool::new(false));
        let is_frozen = Arc::new(AtomicBool::new(false));
        let (claims, freezes) = (Arc::clone(&has_taken), Arc::clone(&is_frozen));
        std::thread::spawn(move || {
            for socket in bus.incoming().flatten() {
                let _ended = answer_heartbeats(socket, address, &claims, &freezes);
            }
        });
        let pair = Self {
            dovetail,
            launch,
            redis,
            has_taken,
            is_frozen,
        };
        pair.say("CLUSTER ADDSLOTSRANGE 0 8000")?;
        pair.say(&format!(
            "CLUSTER MEET 127.0.0.1 {} {}",
            address.port, address.bus_port
        ))?;
        pair.await_reply("CLUSTER INFO", "cluster_slots_assigned:16384")?;
        Ok(pair)
    }

    fn serving() -> Result<Self> {
        let pair = Self::start(&dovetail()?)?;
        pair.await_reply("CLUSTER INFO", "cluster_state:ok")?;
        Ok(pair)
    }

    fn say(&self, line: &str) -> Result<String> {
        Ok(text_of(&self.dovetail.client()?.say(line)?))
    }

    fn await_reply(&self, line: &str, part: &str) -> Result<()> {
        until(&format!("`{line}` says `{part}`"), || {
            Ok(self.say(line)?.contains(part).then_some(()))
        })
    }

    /// Accepts a connection of Dovetail, and answers its login and these messages.
    fn accept(&self, handshake: &[(&str, &str)]) -> Result<Client> {
        let (socket, _) = until("Dovetail connects", || Ok(self.redis.accept().ok()))?;
        let mut client = Client::over(socket, None, TIMEOUT)?;
        let login = format!("AUTH internal connection {SECRET}");
        for (message, reply) in [(login.as_str(), "+OK\r\n")].iter().chain(handshake) {
            hear(&mut client, message)?;
            client.send_raw(reply.as_bytes())?;
        }
        Ok(client)
    }

    /// Answers the questions of a target, as this `source`.
    fn be_inspected(&self, source: Source) -> Result<()> {
        let Source {
            msetex_calls,
            pause_ms,
            state,
        } = source;
        let stats = format!(
            "# Commandstats\r\ncmdstat_get:calls=1\r\ncmdstat_msetex:calls={msetex_calls},usec=9\r\n"
        );
        let directive = "cluster-slot-migration-write-pause-timeout";
        let task = self.status("id")?;
        let mut client = self.accept(&[])?;
        hear(&mut client, "INFO commandstats")?;
        hear(&mut client, &format!("CONFIG GET {directive}"))?;
        hear(&mut client, &format!("CLUSTER MIGRATION STATUS ID {task}"))?;
        let status = format!("id {task} state {state}");
        let config = format!("{directive} {pause_ms}");
        let [status, config] = [status, config].map(|it| wire(&[&it]));
        client.send_raw(
            &[
                Value::bulk(&stats).encode(),
                config,
                b"*1\r\n".to_vec(),
                status,
            ]
            .concat(),
        )
    }

    /// Lets Dovetail ask for slot A. Returns the main connection, and that for the snapshot.
    fn begin_import(&self) -> Result<(Client, Client)> {
        let task = self.say(&format!("CLUSTER MIGRATION IMPORT {A} {A}"))?;
        self.be_inspected(STREAMING)?;
        let conf = format!(
            "CLUSTER SYNCSLOTS CONF NODE-ID {}",
            self.say("CLUSTER MYID")?
        );
        let sync = format!("CLUSTER SYNCSLOTS SYNC {task} {A} {A}");
        let main = self.accept(&[(&conf, "+OK\r\n"), (&sync, "+RDBCHANNELSYNCSLOTS\r\n")])?;
        let channel = format!("CLUSTER SYNCSLOTS RDBCHANNEL {task}");
        let snapshot = self.accept(&[(&channel, "\n\n+SLOTSSNAPSHOT\r\n")])?;
        Ok((main, snapshot))
    }

    fn log_in(&self, secret: &str) -> Result<(Client, String)> {
        let mut client = self.dovetail.client()?;
        let reply = client
            .call(&["AUTH", "internal connection", secret])?
            .text();
        Ok((client, reply))
    }

    /// Asks Dovetail for slot B. Returns the main connection, and the reply.
    fn ask_for_slot(&self) -> Result<(Client, String)> {
        let (mut main, _) = self.log_in(SECRET)?;
        main.expect(
            &format!("CLUSTER SYNCSLOTS CONF NODE-ID {REDIS}"),
            "+OK\r\n",
        )?;
        let reply = main
            .say(&format!("CLUSTER SYNCSLOTS SYNC {TASK} {B} {B}"))?
            .text();
        Ok((main, reply))
    }

    /// Gets the snapshot of slot B. Returns the main connection, the one that Dovetail has opened, and the commands.
    fn begin_export(&self) -> Result<(Client, Client, Vec<String>)> {
        let (main, reply) = self.ask_for_slot()?;
        ensure!(reply == "RDBCHANNELSYNCSLOTS", "{reply}");
        let (mut snapshot, _) = self.log_in(SECRET)?;
        snapshot.expect(
            &format!("CLUSTER SYNCSLOTS RDBCHANNEL {TASK}"),
            "+SLOTSSNAPSHOT\r\n",
        )?;
        let mut questions = self.accept(&[])?;
        count_errors(&mut questions, 7)?;
        let commands = Value::decode_all(&snapshot.read_to_close()?)
            .ok()
            .context("commands")?;
        let commands = commands.iter().map(text_of).filter(|it| it != "PING");
        Ok((main, questions, commands.collect()))
    }

    /// Lets Dovetail permit the takeover of slot B. Returns the main connection.
    fn grant(&self) -> Result<Client> {
        let (mut main, mut questions, _) = self.begin_export()?;
        acknowledge(&mut main, 0)?;
        count_errors(&mut questions, 7)?;
        hear(&mut main, "CLUSTER SYNCSLOTS STREAM-EOF")?;
        Ok(main)
    }

    /// The reply to `INCR b`, once slot B has an owner that serves it.
    fn first_increment(&self) -> Result<String> {
        until("the slot is served", || {
            let reply = self.say("INCR b")?;
            let waits = reply.starts_with("TRYAGAIN") || reply.starts_with("CLUSTERDOWN");
            Ok((!waits).then_some(reply))
        })
    }

    fn status(&self, name: &str) -> Result<String> {
        let jobs = self
            .dovetail
            .client()?
            .say("CLUSTER MIGRATION STATUS ALL")?;
        field(&jobs, name).context("there is a job")
    }
}

fn text_of(value: &Value) -> String {
    match value {
        Value::Array(words) => words.iter().map(text_of).collect::<Vec<_>>().join(" "),
        _ => value
            .integer()
            .map_or_else(|| value.text(), |it| it.to_string()),
    }
}

fn wire(lines: &[&str]) -> Vec<u8> {
    let requests = lines
        .iter()
        .map(|line| request(&line.split(' ').collect::<Vec<_>>()));
    requests.flatten().collect()
}

fn hear(client: &mut Client, expected: &str) -> Result<()> {
    let heard = text_of(&client.read()?);
    ensure!(heard == expected, "`{heard}` instead of `{expected}`");
    Ok(())
}

/// Answers the question for the number of commands that have failed.
fn count_errors(questions: &mut Client, count: u64) -> Result<()> {
    until("the question", || {
        Ok((text_of(&questions.read()?) == "INFO stats").then_some(()))
    })?;
    let info = format!("# Stats\r\nunexpected_error_replies:{count}\r\n");
    questions.send_raw(&Value::bulk(&info).encode())
}

fn acknowledge(main: &mut Client, bytes: usize) -> Result<()> {
    main.send_raw(&wire(&[&format!(
        "CLUSTER SYNCSLOTS ACK wait-stream-eof {bytes}"
    )]))
}

#[test]
fn an_import_executes_the_changes_after_the_snapshot_and_takes_over_at_their_end() -> Result<()> {
    let pair = Pair::serving()?;
    let (mut main, mut snapshot) = pair.begin_import()?;
    let changes = wire(&["INCR a", "PING"]);
    main.send_raw(&changes)?;
    snapshot.send_raw(&wire(&[
        "SELECT 0",
        &format!("CLUSTER SYNCSLOTS CONF SLOT-INFO {A}:1:0"),
        "SET a 5",
    ]))?;
    pair.await_reply(&format!("CLUSTER COUNTKEYSINSLOT {A}"), "1")?;
    ensure!(pair.say("DBSIZE")? == "0");
    snapshot.send_raw(&wire(&["CLUSTER SYNCSLOTS SNAPSHOT-EOF"]))?;
    drop(snapshot);
    pair.be_inspected(STREAMING)?;
    let ack = format!("CLUSTER SYNCSLOTS ACK wait-stream-eof {}", changes.len());
    while text_of(&main.read()?) != ack {}
    ensure!(pair.say("GET a")?.starts_with("MOVED"));
    main.send_raw(&wire(&["INCR a", "CLUSTER SYNCSLOTS STREAM-EOF"]))?;
    pair.be_inspected(PAUSED)?;
    main.read_to_close()?;
    ensure!(pair.say("GET a")? == "7" && pair.status("state")? == "completed");
    Ok(())
}

#[test]
fn an_import_fails_if_the_source_may_have_writes_that_it_has_not_sent() -> Result<()> {
    let pair = Pair::serving()?;
    let with = |change: fn(&mut Source)| {
        let mut source = PAUSED;
        change(&mut source);
        source
    };
    for (is_late, source, why) in [
        (false, with(|it| it.msetex_calls = 4), "has run MSETEX"),
        (true, with(|it| it.msetex_calls = 4), "has run MSETEX"),
        (false, with(|it| it.pause_ms = 9_999), "is below 10000"),
        (true, with(|it| it.state = "canceled"), "has given up"),
        (true, with(|it| it.state = "failed"), "has given up"),
    ] {
        let (mut main, mut snapshot) = pair.begin_import()?;
        snapshot.send_raw(&wire(&["SET a 5", "CLUSTER SYNCSLOTS SNAPSHOT-EOF"]))?;
        if is_late {
            pair.be_inspected(STREAMING)?;
            hear(&mut main, "CLUSTER SYNCSLOTS ACK wait-stream-eof 0")?;
            main.send_raw(&wire(&["CLUSTER SYNCSLOTS STREAM-EOF"]))?;
        }
        pair.be_inspected(source)?;
        let acks = main.read_to_close()?;
        ensure!(is_late || acks.is_empty());
        let error = pair.status("last_error")?;
        ensure!(error.contains(why), "`{error}` lacks `{why}`");
        ensure!(pair.say("GET a")?.starts_with("MOVED"));
    }
    Ok(())
}

#[test]
fn a_node_with_a_password_imports_only_from_trusted_addresses() -> Result<()> {
    let pair = Pair::serving()?;
    let mut operator = pair.dovetail.client()?;
    operator.expect("CONFIG SET requirepass password", "+OK\r\n")?;
    operator.say(&format!("CLUSTER MIGRATION IMPORT {A} {A}"))?;
    until("the import fails", || {
        let status = text_of(&operator.say("CLUSTER MIGRATION STATUS ALL")?);
        Ok(status
            .contains("not in cluster-trusted-networks")
            .then_some(()))
    })?;
    operator.expect("CONFIG SET cluster-trusted-networks 127.0.0.1", "+OK\r\n")?;
    operator.say(&format!("CLUSTER MIGRATION IMPORT {A} {A}"))?;
    pair.accept(&[]).map(drop)
}

#[test]
fn an_export_sends_the_functions_and_keeps_its_connection_for_questions_busy() -> Result<()> {
    let pair = Pair::serving()?;
    let library = "#!lua name=lib\nredis.register_function('f', function() return 1 end)";
    pair.dovetail
        .client()?
        .call(&["FUNCTION", "LOAD", library])?;
    let (_main, mut questions, snapshot) = pair.begin_export()?;
    ensure!(
        snapshot[0] == format!("FUNCTION LOAD REPLACE {library}"),
        "{snapshot:?}"
    );
    hear(&mut questions, "PING")
}

#[test]
fn an_import_that_breaks_off_leaves_no_key() -> Result<()> {
    let pair = Pair::serving()?;
    for (last, why) in [
        ("PING", "the connection was lost"),
        ("LPUSH a 1", "LPUSH fails here"),
        ("TRIMSLOTS RANGES 1 0 8000", "served by this node"),
        ("CLUSTER SYNCSLOTS STREAM-EOF", "an unexpected message"),
    ] {
        let (mut main, mut snapshot) = pair.begin_import()?;
        snapshot.send_raw(&wire(&["SET a 5", last]))?;
        drop(snapshot);
        main.read_to_close()?;
        let error = pair.status("last_error")?;
        ensure!(
            pair.status("state")? == "failed" && error.contains(why),
            "{error}"
        );
        pair.await_reply(&format!("CLUSTER COUNTKEYSINSLOT {A}"), "0")?;
    }
    Ok(())
}

#[test]
fn an_export_ends_its_stream_when_the_target_has_executed_everything() -> Result<()> {
    let pair = Pair::serving()?;
    pair.say("RPUSH b 5")?;
    let (mut main, mut questions, snapshot) = pair.begin_export()?;
    ensure!(
        snapshot == ["SELECT 0", "RPUSH b 5", "CLUSTER SYNCSLOTS SNAPSHOT-EOF"],
        "{snapshot:?}"
    );
    pair.say("RPUSH b 6")?;
    let changes = ["SELECT 0", "RPUSH b 6"];
    changes
        .iter()
        .try_for_each(|change| hear(&mut main, change))?;
    acknowledge(&mut main, 0)?;
    pair.await_reply("CLUSTER MIGRATION STATUS ALL", "failover-paused")?;
    let mut writer = pair.dovetail.client()?;
    writer.send(&["RPUSH", "b", "7"])?;
    acknowledge(&mut main, wire(&changes).len())?;
    count_errors(&mut questions, 7)?;
    hear(&mut main, "CLUSTER SYNCSLOTS STREAM-EOF")?;
    pair.has_taken.store(true, Ordering::SeqCst);
    drop(main);
    ensure!(writer.read()?.text().starts_with("MOVED"));
    ensure!(pair.status("state")? == "completed");
    pair.await_reply(&format!("CLUSTER COUNTKEYSINSLOT {B}"), "0")
}

#[test]
fn slots_stay_closed_until_a_silent_target_has_taken_over_or_cannot_any_more() -> Result<()> {
    for (end, expected) in [("takeover", "MOVED"), ("close", "1"), ("forget", "1")] {
        let mut pair = Pair::serving()?;
        let main = pair.grant()?;
        pair.say("CONFIG SET repl-timeout 1")?;
        ensure!(pair.say("INCR b")?.starts_with("TRYAGAIN"));
        pair.dovetail.wait_log("Alert (slots-undecided)")?;
        let mut client = pair.dovetail.client()?;
        let mut increment =
            |key| client.call(&["EVAL", "return redis.call('INCR', ARGV[1])", "0", key]);
        ensure!(increment("b")?.is_error() && increment("f")?.integer() == Some(1));
        for line in [
            "FLUSHALL",
            "FLUSHDB",
            "CLUSTER FLUSHSLOTS",
            &format!("CLUSTER FLUSHSLOT {B}"),
            &format!("CLUSTER DELSLOTS {B}"),
            &format!("CLUSTER SETSLOT {B} MIGRATING {REDIS}"),
            &format!("CLUSTER SETSLOT {B} NODE {REDIS}"),
        ] {
            let reply = pair.say(line)?;
            ensure!(reply.contains("may still take over"), "{line}: {reply}");
        }
        pair.has_taken.store(end == "takeover", Ordering::SeqCst);
        if end == "forget" {
            pair.say("CONFIG SET cluster-require-full-coverage no")?;
            pair.say(&format!("CLUSTER FORGET {REDIS}"))?;
        } else {
            drop(main);
        }
        let reply = pair.first_increment()?;
        ensure!(reply.starts_with(expected), "{end}: {reply}");
    }
    Ok(())
}

#[test]
fn a_source_that_restarts_still_waits_for_its_target() -> Result<()> {
    let mut pair = Pair::serving()?;
    let _main = pair.grant()?;
    pair.is_frozen.store(true, Ordering::SeqCst);
    let port = pair.dovetail.port();
    pair.dovetail = pair.launch.spawn_in(pair.dovetail.into_dir(), port)?;
    pair.dovetail.wait_log("Alert (slots-undecided)")?;
    ensure!(pair.dovetail.client()?.say("INCR b")?.is_error());
    pair.is_frozen.store(false, Ordering::SeqCst);
    ensure!(pair.first_increment()? == "1");
    ensure!(pair.status("last_error")?.contains("has not taken over"));
    Ok(())
}

#[test]
fn an_export_can_be_tried_again_unless_the_target_has_skipped_a_command() -> Result<()> {
    let pair = Pair::serving()?;
    pair.say("SADD b member")?;
    pair.say("SEXPIRE b 1000 MEMBERS 1 member")?;
    drop(pair.begin_export()?);
    pair.await_reply("CLUSTER MIGRATION STATUS ALL", "the connection was lost")?;
    let (mut main, mut questions, snapshot) = pair.begin_export()?;
    // In a script, the command would fail without being counted.
    ensure!(snapshot[2].starts_with("SPEXPIREAT b"), "{snapshot:?}");
    pair.await_reply("CLUSTER MIGRATION STATUS ALL", "retries 1")?;
    acknowledge(&mut main, 0)?;
    count_errors(&mut questions, 8)?;
    ensure!(main.read_to_close()?.is_empty());
    ensure!(pair.say("SADD b other")? == "1");
    let (_, reply) = pair.ask_for_slot()?;
    ensure!(
        reply.contains("the target cannot store some of the values"),
        "{reply}"
    );
    Ok(())
}

#[test]
fn the_secret_admits_only_trusted_addresses_and_allows_no_command() -> Result<()> {
    let pair = Pair::start(&dovetail()?)?;
    let mut operator = pair.dovetail.client()?;
    for (protection, end) in [
        ("CONFIG SET masterauth password", "CONFIG SET masterauth "),
        (
            "ACL SETUSER default -cluster|migrateslots",
            "ACL SETUSER default +@all",
        ),
        (
            "CONFIG SET requirepass password",
            "CONFIG SET cluster-trusted-networks 127.0.0.1",
        ),
    ] {
        operator.expect(protection, "+OK\r\n")?;
        let (_, reply) = pair.log_in(SECRET)?;
        ensure!(
            reply.contains("only from cluster-trusted-networks"),
            "{protection}: {reply}"
        );
        operator.expect(end, "+OK\r\n")?;
    }
    ensure!(text_of(&operator.say("ACL LOG")?).contains("internal connection"));
    ensure!(pair.log_in(TASK)?.1.starts_with("WRONGPASS invalid"));
    for command in [
        "GET b",
        "CONFIG GET requirepass",
        "CLUSTER SYNCSLOTS ESTABLISH",
    ] {
        let (mut client, reply) = pair.log_in(SECRET)?;
        ensure!(reply == "OK", "{reply}");
        client.expect(
            command,
            "-ERR An internal connection can only ask this node for slots\r\n",
        )?;
        client.read_to_close()?;
    }
    Ok(())
}

#[test]
fn a_linearizable_shard_refuses_the_protocol_of_redis() -> Result<()> {
    let pair = Pair::start(&dovetail()?.option("replication-mode", "quorum"))?;
    let export = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {B} {B} NODE {REDIS}");
    for reply in [pair.ask_for_slot()?.1, pair.say(&export)?] {
        ensure!(
            reply.contains("only one of the two nodes runs Dovetail"),
            "{reply}"
        );
    }
    Ok(())
}

#[test]
fn a_replica_outside_a_cluster_trims_slots_in_slices() -> Result<()> {
    let (replica, listener) = (dovetail()?.start()?, TcpListener::bind("127.0.0.1:0")?);
    listener.set_nonblocking(true)?;
    let mut client = replica.client()?;
    client.say(&format!(
        "REPLICAOF 127.0.0.1 {}",
        listener.local_addr()?.port()
    ))?;
    let (socket, _) = until("the replica connects", || Ok(listener.accept().ok()))?;
    let mut primary = Client::over(socket, None, TIMEOUT)?;
    while !text_of(&primary.read()?).starts_with("PSYNC") {
        primary.send_raw(b"+OK\r\n")?;
    }
    primary.send_raw(format!("+FULLRESYNC {TASK} 0\r\n$18\r\n").as_bytes())?;
    primary.send_raw(b"REDIS0010\xff\0\0\0\0\0\0\0\0")?;
    let keys: Vec<String> = (0..2_500)
        .map(|it| format!("{{a}}{it} 1 {{b}}{it} 1"))
        .collect();
    let fill = format!("MSET {}", keys.join(" "));
    let [trim_a, trim_b] = [A, B].map(|slot| format!("TRIMSLOTS RANGES 1 {slot} {slot}"));
    primary.send_raw(&wire(&[
        &fill, "SELECT 1", &fill, &trim_a, &trim_b, "SELECT 0", "SET a 1",
    ]))?;
    until("the last change", || {
        Ok((client.say("GET a")?.text() == "1").then_some(()))
    })?;
    let info = client.say("INFO keyspace commandstats")?.text();
    ensure!(
        info.contains("db0:keys=1,") && !info.contains("db1:"),
        "{info}"
    );
    ensure!(!info.contains("trimslots:calls=2,"), "{info}");
    Ok(())
}

#[test]
fn an_aof_of_redis_with_trimslots_is_loaded_with_and_without_a_cluster() -> Result<()> {
    let trim = format!("TRIMSLOTS RANGES 1 {A} {A}");
    let log = wire(&["SET {a}old 1", "SET b 1", &trim, "SET {a}new 1"]);
    for launch in [dovetail()?, as_node(&dovetail()?, free_port()?)] {
        let folder = TempDir::new()?;
        std::fs::write(folder.path().join("appendonly.aof"), &log)?;
        let mut server = launch.spawn_in(folder, free_port()?)?;
        server.wait_ready()?;
        let mut client = server.client()?;
        client.expect("KEYS {a}*", "*1\r\n$6\r\n{a}new\r\n")?;
        client.expect("DBSIZE", ":2\r\n")?;
    }
    Ok(())
}

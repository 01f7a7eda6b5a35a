//! A target without a lease falls silent after the grant. The test plays that target, as a node of Valkey.

use crate::life::dovetail;
use crate::rig::new_node;
use crate::slot_moves::field;
use anyhow::{Context, Result, ensure};
use dovetail_cluster::message::{
    self, Body, Extensions, FrameReader, Gossip, Header, Heartbeat, Message,
};
use dovetail_cluster::{MessageFlags, NodeAddress, NodeFlags, NodeId, SlotSet};
use dovetail_tests::Client;
use dovetail_tests::deadline::{TIMEOUT, until};
use dovetail_tests::value::Value;
use dovetail_tests::{Node, eventually};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const TARGET: &str = "1111111111111111111111111111111111111111";
/// The slot of the tag `b`, which Dovetail owns.
const B: u16 = 3_300;

/// A node of Dovetail, in a cluster with the node that the test plays.
struct Pair {
    dovetail: Node,
    /// The port on which the target would accept clients.
    target: TcpListener,
    /// Makes the target claim slot B.
    has_taken: Arc<AtomicBool>,
    /// Makes the target ignore heartbeats.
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
    let pong = Body::Heartbeat(Heartbeat::Pong, Gossip::default(), Extensions::new(0, &[]));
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
                sender: NodeId::parse(TARGET.as_bytes()).context("a name")?,
                slots: slots.bits(),
                primary: None,
                flags: NodeFlags::MYSELF | NodeFlags::PRIMARY | NodeFlags::LIGHT_PUBLISH,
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
    fn start() -> Result<Self> {
        let mut dovetail = new_node(&dovetail()?)?;
        dovetail.set_option("cluster-node-timeout", "5000");
        dovetail.restart()?;
        let (target, bus) = (
            TcpListener::bind("127.0.0.1:0")?,
            TcpListener::bind("127.0.0.1:0")?,
        );
        target.set_nonblocking(true)?;
        let address = NodeAddress {
            ip: None,
            name: None,
            port: target.local_addr()?.port(),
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
            target,
            has_taken,
            is_frozen,
        };
        pair.say("CLUSTER ADDSLOTSRANGE 0 8000")?;
        pair.say(&format!(
            "CLUSTER MEET 127.0.0.1 {} {}",
            address.port, address.bus_port
        ))?;
        eventually([&pair.dovetail], || {
            pair.dovetail
                .client()?
                .cluster_info()?
                .expect("cluster_state", "ok")
        })?;
        Ok(pair)
    }

    fn say(&self, line: &str) -> Result<String> {
        Ok(text_of(&self.dovetail.client()?.say(line)?))
    }

    /// Lets Dovetail permit the takeover of slot B. Returns the connection of the migration.
    fn grant(&self) -> Result<Client> {
        let export = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {B} {B} NODE {TARGET}");
        self.dovetail.client()?.expect(&export, "+OK\r\n")?;
        let (socket, _) = until("Dovetail connects", || Ok(self.target.accept().ok()))?;
        let mut source = Client::over(socket, None, TIMEOUT)?;

        await_message(&mut source, "ESTABLISH")?;
        source.send_raw(b"+OK\r\n")?;
        for (message, answer) in [
            ("ACK", "ACK"),
            ("SNAPSHOT-EOF", "REQUEST-PAUSE"),
            ("PAUSED", "REQUEST-FAILOVER"),
        ] {
            await_message(&mut source, message)?;
            source.send(&["CLUSTER", "SYNCSLOTS", answer])?;
        }
        await_message(&mut source, "FAILOVER-GRANTED")?;
        Ok(source)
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

/// Skips the commands of the source up to the message `subcommand`.
fn await_message(source: &mut Client, subcommand: &str) -> Result<()> {
    let message = format!("CLUSTER SYNCSLOTS {subcommand}");
    until(&message, || {
        Ok(text_of(&source.read()?).starts_with(&message).then_some(()))
    })
}

#[test]
fn slots_stay_closed_until_a_silent_target_has_taken_over_or_cannot_any_more() -> Result<()> {
    for (end, expected) in [("takeover", "MOVED"), ("close", "1"), ("forget", "1")] {
        let pair = Pair::start()?;
        let connection = pair.grant()?;
        pair.say("CONFIG SET repl-timeout 1")?;
        ensure!(pair.say("INCR b")?.starts_with("TRYAGAIN"));
        pair.dovetail.await_log("Alert (slots-undecided)")?;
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
            &format!("CLUSTER SETSLOT {B} MIGRATING {TARGET}"),
            &format!("CLUSTER SETSLOT {B} NODE {TARGET}"),
        ] {
            let reply = pair.say(line)?;
            ensure!(reply.contains("may still take over"), "{line}: {reply}");
        }
        pair.has_taken.store(end == "takeover", Ordering::SeqCst);
        if end == "forget" {
            pair.say("CONFIG SET cluster-require-full-coverage no")?;
            pair.say(&format!("CLUSTER FORGET {TARGET}"))?;
        } else {
            drop(connection);
        }
        let reply = pair.first_increment()?;
        ensure!(reply.starts_with(expected), "{end}: {reply}");
    }
    Ok(())
}

#[test]
fn a_source_that_restarts_still_waits_for_its_target() -> Result<()> {
    let mut pair = Pair::start()?;
    let _connection = pair.grant()?;
    pair.is_frozen.store(true, Ordering::SeqCst);
    pair.dovetail.spawn()?;
    pair.dovetail.await_log("Alert (slots-undecided)")?;
    ensure!(pair.dovetail.client()?.say("INCR b")?.is_error());
    pair.is_frozen.store(false, Ordering::SeqCst);
    ensure!(pair.first_increment()? == "1");
    ensure!(pair.status("last_error")?.contains("has not taken over"));
    Ok(())
}

//! The memory that the log takes in a server, and the room that snapshots take in the broker.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::deadline::patiently;
use dovetail_tests::durable::start_in_dir;
use dovetail_tests::nats::{self, Cluster};
use dovetail_tests::process::free_port;
use dovetail_tests::proxy::{Direction, Proxy, ProxyConditions, ProxyFault};
use dovetail_tests::replicas::await_same_offset;
use dovetail_tests::{Launch, Server, until};

use crate::group::{
    await_state, await_stored, ensure_no_gap, follower, force_snapshot, launch, restart,
    start_follower,
};
use crate::kafka::Broker;
use crate::log::{Log, Place, each_log};

const MIB: u64 = 1 << 20;

each_log! {
    on_kafka:
        a_large_value_takes_a_small_multiple_of_its_size;
}

each_log! {
    Remote =>
    on_own_kafka:
        an_interrupted_first_snapshot_leaves_the_broker,
        an_interrupted_later_snapshot_leaves_the_broker,
        a_slow_network_carries_a_snapshot_in_one_attempt,
        a_follower_that_is_far_behind_catches_up_over_a_slow_network;
}

/// A broker that the servers reach through a proxy.
struct Remote {
    log: Log,
    proxy: Proxy,
}

impl Place for Remote {
    fn addresses(&self) -> String {
        match self.log {
            Log::JetStream(_) => nats::addresses([self.proxy.port()].into_iter()),
            Log::Kafka(_) => format!("kafka://127.0.0.1:{}", self.proxy.port()),
        }
    }
}

impl Remote {
    fn on_jetstream() -> Result<Self> {
        let cluster = Cluster::start(1)?;
        let proxy = Proxy::to(cluster.ports().next().context("there is no server")?)?;
        let log = Log::JetStream(cluster);
        Ok(Self { log, proxy })
    }

    fn on_own_kafka() -> Result<Self> {
        let port = free_port()?;
        let proxy = Proxy::to(port)?;
        let properties = format!(
            "advertised.listeners=REMOTE://127.0.0.1:{}\ninter.broker.listener.name=REMOTE\n\
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,REMOTE:PLAINTEXT",
            proxy.port()
        );
        let listener = format!("REMOTE://127.0.0.1:{port}");
        let log = Log::Kafka(Broker::start_with(&[listener], &properties, &[])?);
        Ok(Self { log, proxy })
    }

    fn limit_to_100_mbit(&self) {
        let conditions = ProxyConditions {
            bytes_per_second: Some(100_000_000 / 8),
            ..ProxyConditions::default()
        };
        self.proxy.set(Direction::ToServer, conditions);
        self.proxy.set(Direction::FromServer, conditions);
    }

    fn launch(&self) -> Result<Launch> {
        Ok(launch(self)?.option("rdbcompression", "no"))
    }

    /// Starts a primary whose first snapshot has a value of this size.
    fn start_primary(&self, bytes: u64) -> Result<Server> {
        let alone = self.launch()?.without("replication-log").start()?;
        set(&alone, bytes)?;
        alone.client()?.expect("SAVE", "+OK\r\n")?;
        restart(&self.launch()?, alone)
    }

    /// Lets the first connection that has uploaded so many bytes get no further.
    fn stall_after(&self, bytes: u64) {
        let stall = ProxyConditions::with(ProxyFault::Silence, bytes);
        self.proxy.set(Direction::ToServer, stall);
    }

    /// Kills the primary once its upload has stalled, and waits until it publishes again.
    fn restart_when_stalled(&self, primary: Server) -> Result<Server> {
        until("the stalled upload", || {
            Ok(self.proxy.has_happened(Direction::ToServer).then_some(()))
        })?;
        let dir = primary.into_dir();
        self.proxy.cut();
        let primary = start_in_dir(&self.launch()?, dir)?;
        await_stored(&primary)?;
        Ok(primary)
    }

    fn await_snapshots_below(&self, bytes: u64) -> Result<()> {
        until(&format!("less than {bytes} bytes of snapshots"), || {
            Ok((self.log.snapshot_bytes()? < bytes).then_some(()))
        })
    }
}

fn set(server: &Server, bytes: u64) -> Result<()> {
    let value = vec![b'v'; bytes.try_into()?];
    let reply = server
        .client()?
        .call(&[b"SET".as_slice(), b"key", &value])?;
    ensure!(reply.text() == "OK", "{reply}");
    Ok(())
}

/// The highest resident memory so far, in bytes.
fn peak_memory(server: &Server) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid()))?;
    let mut words = status.split_whitespace().skip_while(|it| *it != "VmHWM:");
    Ok(words.nth(1).context("no VmHWM")?.parse::<u64>()? << 10)
}

fn a_large_value_takes_a_small_multiple_of_its_size(log: Log) -> Result<()> {
    const VALUE_BYTES: u64 = 40 * MIB;
    let primary = launch(&log)?.start()?;
    let copy = start_follower(&log)?;
    let before = [peak_memory(&primary)?, peak_memory(&copy)?];

    set(&primary, VALUE_BYTES)?;
    await_same_offset(&[&primary, &copy])?;
    ensure_no_gap(&copy)?;

    // The dataset's own copy does not count.
    for (server, before) in [&primary, &copy].into_iter().zip(before) {
        let taken = (peak_memory(server)? - before).saturating_sub(VALUE_BYTES);
        let role = server.client()?.info()?.text("role")?.to_owned();
        ensure!(taken <= 5 * VALUE_BYTES, "{role}: {} MiB", taken / MIB);
    }
    Ok(())
}

fn an_interrupted_first_snapshot_leaves_the_broker(remote: Remote) -> Result<()> {
    remote.stall_after(6 * MIB);
    let primary = remote.restart_when_stalled(remote.start_primary(8 * MIB)?)?;

    remote.await_snapshots_below(10 * MIB)?;
    await_same_offset(&[&primary, &start_follower(&remote)?])
}

fn an_interrupted_later_snapshot_leaves_the_broker(remote: Remote) -> Result<()> {
    let primary = remote.start_primary(8 * MIB)?;
    await_stored(&primary)?;
    // With this file, the restarted primary recognizes the data in the log as its own.
    primary.client()?.expect("SAVE", "+OK\r\n")?;
    // The proxy counts the bytes of each connection, and only one of the brokers' clients would keep its connection.
    remote.proxy.cut();
    remote.stall_after(6 * MIB);
    force_snapshot(&primary)?;
    let primary = remote.restart_when_stalled(primary)?;
    if let Log::JetStream(_) = remote.log {
        remote.await_snapshots_below(10 * MIB)?;
    }

    set(&primary, 1)?;
    for _ in 0..2 {
        force_snapshot(&primary)?;
        await_state(&primary, "publishing")?;
    }
    remote.await_snapshots_below(2 * MIB)?;

    // Without a primary, the follower cannot ask for another snapshot.
    drop(primary);
    start_follower(&remote)?
        .client()?
        .expect("GET key", "$1\r\nv\r\n")
}

#[test]
fn a_snapshot_that_lacks_a_piece_is_replaced() -> Result<()> {
    let remote = Remote::on_jetstream()?;
    let primary = remote.start_primary(MIB)?;
    await_stored(&primary)?;
    if let Log::JetStream(cluster) = &remote.log {
        let subject = "$JS.API.STREAM.MSG.DELETE.OBJ_dovetail-snapshots";
        cluster.client()?.command(subject, "{\"seq\":1}")?;
    }
    await_same_offset(&[&primary, &follower(&remote)?.start()?])
}

/// Each direction takes longer than the timeout of any request.
fn a_slow_network_carries_a_snapshot_in_one_attempt(remote: Remote) -> Result<()> {
    remote.limit_to_100_mbit();
    let primary = remote.start_primary(150 * MIB)?;
    patiently(|| await_stored(&primary))?;

    ensure_no_gap(&start_follower(&remote)?)?;
    primary.client()?.await_field("sync_full", "1")
}

fn a_follower_that_is_far_behind_catches_up_over_a_slow_network(remote: Remote) -> Result<()> {
    // This is more than NATS buffers for a client, and too little to cause a snapshot.
    const BEHIND_BYTES: u64 = 120 * MIB;
    let primary = remote.launch()?.start()?;
    for _ in 0..BEHIND_BYTES / (4 * MIB) {
        await_stored(&primary)?;
        set(&primary, 4 * MIB)?;
    }

    remote.limit_to_100_mbit();
    let copy = start_follower(&remote)?;
    patiently(|| await_same_offset(&[&primary, &copy]))?;
    if let Log::JetStream(_) = remote.log {
        ensure!(
            remote.proxy.accepted() == 2,
            "NATS has disconnected a server"
        );
    }
    ensure_no_gap(&copy)
}

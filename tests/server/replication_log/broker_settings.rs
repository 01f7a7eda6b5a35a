//! Brokers that limit the size of a message, or keep too few replicas.

use anyhow::{Result, ensure};
use dovetail_tests::deadline::patiently;
use dovetail_tests::nats::{self, Cluster};
use dovetail_tests::process::free_port;
use dovetail_tests::replicas::ensure_same_digests;
use dovetail_tests::{Server, until};

use crate::cdc;
use crate::group::{
    await_log, await_problem, await_state, await_stored, force_snapshot, launch, start_follower,
};
use crate::kafka::Broker;
use crate::log::{Log, Place};
use crate::security::{configure_nats, start_nats};

/// The value of `replication-log`.
struct At(String);

impl Place for At {
    fn addresses(&self) -> String {
        self.0.clone()
    }
}

impl At {
    fn nats(server: &Server) -> Self {
        Self(nats::addresses([server.port()].into_iter()))
    }
}

fn write_a_large_value(primary: &Server) -> Result<()> {
    let mut client = primary.client()?;
    let reply = client.call(&[b"SET".as_slice(), b"large", &vec![b'v'; 3_000_000]])?;
    ensure!(reply.text() == "OK", "{reply}");
    client.expect("SET later yes", "+OK\r\n")
}

/// Checks that a large value reaches followers, both as a change and in a snapshot. Returns the primary.
fn ensure_large_values_pass(log: &impl Place) -> Result<Server> {
    let primary = launch(log)?.option("rdbcompression", "no").start()?;
    let early = start_follower(log)?;
    write_a_large_value(&primary)?;
    patiently(|| ensure_same_digests(&[&primary, &early]))?;

    force_snapshot(&primary)?;
    patiently(|| await_stored(&primary))?;
    ensure_same_digests(&[&primary, &start_follower(log)?])?;
    Ok(primary)
}

/// Sets fields of a stream of the log, such as `"num_replicas":3`. `verb` is `CREATE` or `UPDATE`.
fn configure_stream(cluster: &Cluster, verb: &str, fields: &str) -> Result<()> {
    let subjects = r#"["dovetail.changes","dovetail.snapshots"]"#;
    let config = format!(r#"{{"name":"dovetail","subjects":{subjects},"discard":"new",{fields}}}"#);
    let subject = format!("$JS.API.STREAM.{verb}.dovetail");
    cluster.client()?.command(&subject, &config).map(drop)
}

#[test]
fn messages_fit_a_low_limit_on_jetstream() -> Result<()> {
    let nats = start_nats("max_payload: 65536")?;
    let primary = ensure_large_values_pass(&At::nats(&nats))?;
    await_log(&primary, "limits messages to 65536 bytes")
}

#[test]
fn messages_fit_a_low_limit_on_own_kafka() -> Result<()> {
    let broker = Broker::start_with(&[], "message.max.bytes=65536", &[])?;
    let primary = ensure_large_values_pass(&Log::Kafka(broker))?;
    await_log(&primary, "limits messages to 65536 bytes")
}

#[test]
fn the_address_may_raise_or_lower_the_limit_on_own_kafka() -> Result<()> {
    for bytes in [5_000_000, 50_000] {
        let broker = Broker::start()?;
        let address = format!("{}?message.max.bytes={bytes}", broker.addresses());
        ensure_large_values_pass(&At(address))?;
    }
    Ok(())
}

#[test]
fn messages_fit_a_limit_that_is_lowered_later_on_jetstream() -> Result<()> {
    let cluster = Cluster::start(1)?;
    let primary = launch(&cluster)?.start()?;
    let copy = start_follower(&cluster)?;

    configure_stream(&cluster, "UPDATE", r#""max_msg_size":65536"#)?;
    write_a_large_value(&primary)?;
    patiently(|| ensure_same_digests(&[&primary, &copy]))?;
    await_log(&primary, "the broker has lowered max_msg_size")
}

#[test]
fn a_limit_that_is_too_low_is_named_until_it_is_raised_on_jetstream() -> Result<()> {
    let cluster = Cluster::start(1)?;
    configure_stream(&cluster, "CREATE", r#""max_msg_size":1000"#)?;
    let primary = launch(&cluster)?.start()?;
    await_problem(
        &primary,
        "Changes do not reach the log: the broker limits messages to 1000 bytes, so raise max_msg_size",
    )?;

    configure_stream(&cluster, "UPDATE", r#""max_msg_size":-1"#)?;
    patiently(|| await_state(&primary, "publishing"))
}

#[test]
fn a_reload_of_nats_can_raise_the_limit_on_jetstream() -> Result<()> {
    let nats = start_nats("max_payload: 4096")?;
    let primary = launch(&At::nats(&nats))?.start()?;
    await_log(&primary, "the broker limits messages to 4096 bytes")?;

    configure_nats(nats.dir(), "max_payload: 1048576")?;
    nats.signal("HUP")?;
    patiently(|| await_state(&primary, "publishing"))
}

#[test]
fn capture_warns_of_a_low_limit_on_jetstream() -> Result<()> {
    let nats = start_nats("max_payload: 65536")?;
    let launch = launch(&At::nats(&nats))?.without("replication-log");
    ensure_capture_warns(
        &launch.option("cdc-url", &At::nats(&nats).0).start()?,
        "The broker limits messages to 65536 bytes",
    )
}

#[test]
fn capture_warns_of_a_low_limit_on_own_kafka() -> Result<()> {
    let log = Log::Kafka(Broker::start_with(&[], "message.max.bytes=65536", &[])?);
    ensure_capture_warns(
        &cdc::launch(&log)?.start()?,
        "The broker limits messages to 65536 bytes",
    )
}

fn ensure_capture_warns(server: &Server, warning: &str) -> Result<()> {
    patiently(|| cdc::await_field(server, "cdc_warning", warning))?;
    await_log(server, &format!("Alert (cdc-at-risk): {warning}"))?;
    cdc::await_field(server, "cdc_caught_up", "1")
}

#[test]
fn a_single_broker_is_logged_and_is_no_problem_on_jetstream() -> Result<()> {
    let cluster = Cluster::start(1)?;
    let primary = launch(&cluster)?.start()?;
    await_log(&primary, "The log has a single copy")?;
    primary
        .client()?
        .await_info("the end of the problem", |info| {
            Ok(info.text("replication_log_state")? == "publishing"
                && info.get("replication_log_problem").is_none())
        })?;
    Ok(())
}

#[test]
fn too_few_replicas_are_a_problem_until_there_are_three_on_jetstream() -> Result<()> {
    let cluster = Cluster::start(3)?;
    configure_stream(&cluster, "CREATE", r#""num_replicas":1"#)?;
    let primary = launch(&cluster)?.start()?;
    await_problem(
        &primary,
        "Too few replicas: the brokers keep 1 instead of 3",
    )?;
    await_log(&primary, "Alert (replication-log)")?;
    await_stored(&primary)?;

    configure_stream(&cluster, "UPDATE", r#""num_replicas":3"#)?;
    let store = r#"{"name":"OBJ_dovetail-snapshots","subjects":["$O.dovetail-snapshots.C.>","$O.dovetail-snapshots.M.>"],
        "discard":"new","allow_rollup_hdrs":true,"allow_direct":true,"num_replicas":3}"#;
    cluster
        .client()?
        .command("$JS.API.STREAM.UPDATE.OBJ_dovetail-snapshots", store)?;
    patiently(|| await_log(&primary, "Over (replication-log)"))
}

/// Only one broker of a new cluster has started. One server knows of the others from its address, and two do not.
#[test]
fn a_cluster_that_starts_slowly_leaves_no_single_copy_unnoticed_on_own_kafka() -> Result<()> {
    let (first, shared) = Broker::start_first_of_three()?;
    let late = format!(
        "kafka://127.0.0.1:{},kafka://127.0.0.1:{}",
        free_port()?,
        free_port()?
    );
    let all = At(format!("{},{late}", first.addresses()));
    let informed = launch(&all)?
        .option("replication-log-name", "informed")
        .start()?;
    let log = Log::Kafka(first);
    let uninformed = launch(&log)?.start()?;
    let capturing = cdc::launch(&log)?.start()?;

    patiently(|| await_log(&informed, "the cluster has too few brokers for 3 replicas"))?;
    for server in [&uninformed, &capturing] {
        patiently(|| await_log(server, "no broker coordinates transactions"))?;
    }

    let others = Broker::start_other_two(&shared)?;
    await_problem(
        &uninformed,
        "Too few replicas: the brokers keep 1 instead of 3",
    )?;
    ensure_capture_warns(&capturing, "Too few replicas")?;
    patiently(|| await_stored(&informed))?;
    for broker in &others {
        let copy = broker.process()?.dir().join("data/informed.changes-0");
        until("a copy on each broker", || Ok(copy.is_dir().then_some(())))?;
    }
    Ok(())
}

//! Replication over TLS, between Dovetail and Redis in both directions.

use anyhow::{Context, Result};
use dovetail_tests::certificates::Certificates;
use dovetail_tests::dataset::{change, fill};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::free_port;
use dovetail_tests::replicas::{
    await_replication, ensure_same_data, quick_replication, replicate_from,
};
use dovetail_tests::setup::Setup;
use dovetail_tests::{Launch, Node, Server, each_poller, one_poller, until};

each_poller! {
    #[ignore = "needs Redis 7.0"]
    replicas_follow_over_tls,
    a_certificate_for_another_host_is_refused_if_names_are_checked,
}

one_poller! {
    a_host_name_from_the_operator_must_be_in_the_certificate,
    addresses_and_certificates_without_host_names_are_not_checked,
    a_host_name_from_sentinel_is_not_checked_even_after_a_rewrite,
    a_sentinel_checks_the_host_name_of_its_primary_until_a_failover,
}

fn replicas_follow_over_tls(setup: &Setup) -> Result<()> {
    let certificates = Certificates::new()?;
    let ours = setup.launch();
    let theirs = launch_redis7()?;
    let pairs: [(&str, &Launch, &Launch); 3] = [
        ("ours", &ours, &ours),
        ("Redis follows", &ours, &theirs),
        ("Redis leads", &theirs, &ours),
    ];
    for (name, primary, replica) in pairs {
        let port = free_port()?;
        let launch = |launch: &Launch, port| {
            quick_replication(certificates.serve(launch.clone(), port))
                .option("tls-replication", "yes")
        };
        let primary = launch(primary, port).start()?;
        fill(&mut primary.client()?)?;
        let own_port = free_port()?;
        let replica = launch(replica, own_port).start()?;
        replicate_from(&replica, port)?;
        await_replication(&replica).context(name)?;
        change(&primary)?;
        ensure_same_data(&[&primary, &replica]).context(name)?;
        let listed = primary.client()?.info()?.record("slave0")?;
        listed.expect("port", &own_port.to_string()).context(name)?;
        listed.expect("state", "online").context(name)?;
    }
    Ok(())
}

fn a_certificate_for_another_host_is_refused_if_names_are_checked(setup: &Setup) -> Result<()> {
    let certificates = Certificates::new()?;
    let port = free_port()?;
    let valid = dovetail_tests::certificates::Validity::Valid;
    certificates.issue("server", &["db.example"], valid)?;
    let primary = certificates.serve(setup.launch(), port).start()?;
    primary.client()?.expect("SET key value", "+OK\r\n")?;
    let replica = certificates.serve(setup.launch(), free_port()?);
    let mut replica = replica
        .option("tls-replication", "yes")
        .option("tls-check-hostnames", "yes")
        .start()?;
    replicate_from(&replica, port)?;
    replica.wait_log("the certificate of the peer is for another host name")?;
    let mut client = replica.client()?;
    client.info()?.expect("master_link_status", "down")?;
    client.expect("CONFIG SET tls-check-hostnames no", "+OK\r\n")?;
    await_replication(&replica)
}

/// A primary whose certificate lists `names`, its port for TLS, and a server that is to become its replica.
fn primary_and_replica(
    setup: &Setup,
    certificates: &Certificates,
    names: &[&str],
) -> Result<(Server, u16, Node)> {
    let port = free_port()?;
    certificates.issue(
        "server",
        names,
        dovetail_tests::certificates::Validity::Valid,
    )?;
    let primary = quick_replication(certificates.serve(setup.launch(), port)).start()?;
    let replica = certificates.serve(setup.launch().config("hz 10\n"), free_port()?);
    let replica = Node::start(&replica.option("tls-replication", "yes"))?;
    Ok((primary, port, replica))
}

fn a_host_name_from_the_operator_must_be_in_the_certificate(setup: &Setup) -> Result<()> {
    const REFUSAL: &str = "the certificate of the peer is for another host name";
    let certificates = Certificates::new()?;
    let (_primary, port, mut replica) = primary_and_replica(setup, &certificates, &["db.example"])?;
    replica.run(&format!("REPLICAOF localhost {port}"))?;
    replica.await_log(REFUSAL)?;

    replica.run("CONFIG REWRITE")?;
    replica.restart()?;
    until("a refusal after the restart", || {
        let log = replica.log();
        let since_start = log.rsplit("Dovetail is starting").next();
        Ok(since_start.filter(|log| log.contains(REFUSAL)).map(drop))
    })?;

    replica.run("CONFIG SET tls-check-hostnames no")?;
    replica.await_field("master_link_status", "up")
}

fn addresses_and_certificates_without_host_names_are_not_checked(setup: &Setup) -> Result<()> {
    for (listed, host) in [
        ("localhost", "localhost"),
        ("db.example", "127.0.0.1"),
        ("192.0.2.1", "localhost"),
    ] {
        let certificates = Certificates::new()?;
        let (_primary, port, replica) = primary_and_replica(setup, &certificates, &[listed])?;
        replica.run(&format!("REPLICAOF {host} {port}"))?;
        replica
            .await_field("master_link_status", "up")
            .context(listed)?;
    }
    Ok(())
}

fn a_host_name_from_sentinel_is_not_checked_even_after_a_rewrite(setup: &Setup) -> Result<()> {
    let certificates = Certificates::new()?;
    let (_primary, port, mut replica) = primary_and_replica(setup, &certificates, &["db.example"])?;
    let mut sentinel = replica.client()?;
    sentinel.run("CLIENT SETNAME sentinel-01234567-cmd")?;
    sentinel.run(&format!("REPLICAOF localhost {port}"))?;
    for _ in 0..2 {
        replica.await_field("master_link_status", "up")?;
        replica.run("CONFIG REWRITE")?;
        replica.restart()?;
    }
    replica.await_field("master_link_status", "up")?;

    // The session of the last connection must not spare the next one its check.
    replica.run("REPLICAOF NO ONE")?;
    replica.run(&format!("REPLICAOF localhost {port}"))?;
    replica.await_log("is for another host name")
}

fn a_sentinel_checks_the_host_name_of_its_primary_until_a_failover(setup: &Setup) -> Result<()> {
    let certificates = Certificates::new()?;
    let (_primary, port, _) = primary_and_replica(setup, &certificates, &["db.example"])?;
    let start = |epoch: u64| {
        let text = format!(
            "bind 127.0.0.1\ntls-replication yes\nsentinel resolve-hostnames yes\n\
             sentinel monitor db localhost {port} 1\nsentinel config-epoch db {epoch}\n"
        );
        let launch = Launch::bare(&setup.program).config(&text).flag("sentinel");
        Node::start(&certificates.serve(launch, free_port()?))
    };
    start(0)?.await_log("is for another host name")?;

    let sentinel = start(1)?;
    until("the sentinel to reach the primary", || {
        let reply = sentinel.run("SENTINEL INFO-CACHE db")?.to_string();
        Ok(reply.contains("run_id").then_some(()))
    })
}

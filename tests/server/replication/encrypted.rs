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
use dovetail_tests::{Launch, each_poller};

each_poller! {
    #[ignore = "needs Redis 7.0"]
    replicas_follow_over_tls,
    a_certificate_for_another_host_is_refused_if_names_are_checked,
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

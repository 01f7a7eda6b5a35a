//! A group whose servers and sentinels speak TLS with each other.

use crate::group::{Make, NAME};
use anyhow::{Context as _, Result, ensure};
use dovetail_tests::certificates::{Certificates, Validity};
use dovetail_tests::process::free_port;
use dovetail_tests::{Address, Client, Launch, Node, Replicated, Sentinels, eventually};

#[test]
fn sentinels_replace_a_primary_over_tls() -> Result<()> {
    for servers in [
        [Make::Dovetail, Make::Dovetail],
        [Make::Redis, Make::Dovetail],
        [Make::Dovetail, Make::Redis],
    ] {
        replace_over_tls(servers).with_context(|| format!("{servers:?}"))?;
    }
    Ok(())
}

#[test]
fn a_sentinel_logs_clients_in_by_their_certificates() -> Result<()> {
    let (certificates, port) = (Certificates::new()?, free_port()?);
    let file = "requirepass secret\ntls-auth-clients-user CN\nuser app on >unknown +ping";
    let launch = Launch::bare(&Make::Dovetail.program()?).config(file);
    let _sentinel = Node::start(&certificates.serve(launch, port).flag("sentinel"))?;

    for (name, reply) in [
        ("app", "+PONG\r\n"),
        ("nosuch", "-NOAUTH Authentication required.\r\n"),
    ] {
        certificates.issue(name, &["localhost"], Validity::Valid)?;
        let config = certificates.client(Some(name))?;
        let address = Address::Tls(([127, 0, 0, 1], port).into(), config);
        Client::connect(&address)?.expect("PING", reply)?;
    }
    Ok(())
}

/// Kills the first of these servers, which the second one follows.
fn replace_over_tls(servers: [Make; 2]) -> Result<()> {
    let certificates = Certificates::new()?;
    let with_tls = |launch: Launch| -> Result<Node> {
        let port = free_port()?;
        let launch = certificates.serve(launch, port);
        let mut node = Node::new(&launch.option("tls-replication", "yes"))?;
        node.set_public_address(([127, 0, 0, 1], port).into());
        Ok(node)
    };
    let [primary, replica] = servers.map(|make| with_tls(make.launch()?));
    let mut servers = Replicated::of(primary?, vec![replica?])?;

    let nodes = [Make::Dovetail, Make::Dovetail, Make::Redis]
        .into_iter()
        .map(|make| with_tls(Launch::bare(&make.program()?)))
        .collect::<Result<_>>()?;
    let directives = format!(
        "sentinel down-after-milliseconds {NAME} 1000\n\
         sentinel failover-timeout {NAME} 4000\n"
    );
    let sentinels = Sentinels::of(nodes, &servers, NAME, &directives)?;

    servers.primary.kill()?;
    let replica = &servers.replicas[0];
    eventually(sentinels.nodes.iter().chain([replica]), || {
        let named = sentinels.primary()?;
        ensure!(
            named == replica.public_address(),
            "the sentinels name {named}"
        );
        replica.run("SET key value")
    })?;
    ensure!(replica.run("GET key")?.text() == "value");
    Ok(())
}

//! `quorum-discovery-port`: a second port, on which a member passes for a sentinel.

use crate::members::patient;
use anyhow::{Context as _, Result, ensure};
use dovetail_tests::certificates::Certificates;
use dovetail_tests::process::free_port;
use dovetail_tests::setup::Setup;
use dovetail_tests::{Address, Client, Launch, Members, Node, Value, one_poller, until};
use std::net::SocketAddr;

one_poller! {
    the_discovery_port_passes_for_a_sentinel_and_serves_no_data,
    the_discovery_port_uses_the_password_and_the_tls_of_the_members,
    without_a_primary_only_the_discovery_port_hangs_up_on_hello,
}

const ROLE: &str = "*2\r\n$8\r\nsentinel\r\n*1\r\n$8\r\nmymaster\r\n";

/// Three members, none of which runs yet. The first has this discovery port.
fn three_members(launch: Launch, discovery_port: u16) -> Result<Vec<Node>> {
    let mut nodes = Node::several(&patient(launch), 3)?;
    nodes[0].set_option("quorum-discovery-port", &discovery_port.to_string());
    Members::configure(&mut nodes);
    Ok(nodes)
}

/// The ports in the reply to SENTINEL SENTINELS.
fn other_sentinels(client: &mut Client) -> Result<Vec<u16>> {
    let all = client.say("SENTINEL SENTINELS mymaster")?;
    let port = |fields: &Value| Ok(fields.items().context("a map")?[5].text().parse()?);
    all.items().context("a list")?.iter().map(port).collect()
}

fn the_discovery_port_passes_for_a_sentinel_and_serves_no_data(setup: &Setup) -> Result<()> {
    let discovery_ports = [free_port()?, free_port()?];
    let mut nodes = three_members(setup.launch(), discovery_ports[0])?;
    nodes[1].set_option("quorum-discovery-port", &discovery_ports[1].to_string());
    let servers = Members::of(nodes)?.nodes;
    let ports: Vec<u16> = servers.iter().map(Node::port).collect();

    let mut client = Client::connect(&Address::local(discovery_ports[0]))?;
    let primary: u16 = until("a primary", || {
        let address = client.say("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")?;
        Ok(address
            .items()
            .and_then(|address| address.get(1)?.text().parse().ok()))
    })?;
    ensure!(ports.contains(&primary));

    client.expect("ROLE", ROLE)?;
    let info = client.info_of("default")?;
    info.expect("redis_mode", "sentinel")?;
    ensure!(info.get("role").is_none(), "{info}");
    let hello = client.say("HELLO")?.items().context("a map")?;
    let words: Vec<String> = hello[..10].iter().map(Value::text).collect();
    ensure!(words[8..] == ["mode", "sentinel"], "{words:?}");

    // Each port lists only ports of its own kind, and the third member has no discovery port.
    let mut ordinary = servers[0].client()?;
    until("the other members", || {
        let is_complete = other_sentinels(&mut client)? == discovery_ports[1..2]
            && other_sentinels(&mut ordinary)? == ports[1..];
        Ok(is_complete.then_some(()))
    })?;
    ordinary.info()?.expect("redis_mode", "standalone")?;

    for request in [
        "GET k",
        "SET k v",
        "MULTI",
        "PUBLISH news 1",
        "CONFIG GET port",
        "RESET",
    ] {
        let reply = client.say(request)?.text();
        ensure!(
            reply.starts_with("ERR unknown command"),
            "{request}: {reply}"
        );
    }
    client.expect("CLIENT SETNAME app", "+OK\r\n")
}

fn the_discovery_port_uses_the_password_and_the_tls_of_the_members(setup: &Setup) -> Result<()> {
    let certificates = Certificates::new()?;
    let (tls_port, discovery_port) = (free_port()?, free_port()?);
    let launch = certificates
        .serve(setup.launch(), tls_port)
        .option("tls-replication", "yes");
    let mut nodes = three_members(launch, discovery_port)?;
    nodes[0].set_public_address(SocketAddr::from(([127, 0, 0, 1], tls_port)));
    Members::configure(&mut nodes);
    nodes[0].restart()?;
    nodes[0]
        .client()?
        .expect("CONFIG SET requirepass secret", "+OK\r\n")?;

    let address = SocketAddr::from(([127, 0, 0, 1], discovery_port));
    let mut client = Client::connect(&Address::Tls(address, certificates.client(Some("client"))?))?;
    client.expect("ROLE", "-NOAUTH Authentication required.\r\n")?;
    client.expect("AUTH secret", "+OK\r\n")?;
    client.expect("ROLE", ROLE)
}

fn without_a_primary_only_the_discovery_port_hangs_up_on_hello(setup: &Setup) -> Result<()> {
    let discovery_port = free_port()?;
    let mut nodes = three_members(setup.launch(), discovery_port)?;
    let alone = &mut nodes[0];
    alone.restart()?;

    let mut client = Client::connect(&Address::local(discovery_port))?;
    client.expect("ROLE", ROLE)?;
    let hello = client.say("HELLO 3");
    ensure!(hello.is_err(), "the connection stays open: {hello:?}");
    ensure!(!alone.client()?.say("HELLO 3")?.is_error());
    Ok(())
}

//! Members with a password: they prove that they know it before they get it (decision 0031).

use crate::members::{await_primary, patient, settle, start_unannounced};
use anyhow::{Result, ensure};
use dovetail_tests::proxy::Proxy;
use dovetail_tests::setup::Setup;
use dovetail_tests::{Client, Launch, Members, Node, Value, one_poller, until};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_stranger_at_a_listed_address_gets_no_password,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    members_behind_relays_prove_themselves,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    members_change_their_password_one_at_a_time,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    clients_cannot_use_up_the_connections_that_are_reserved_for_members,
}

const OK: &str = "+OK\r\n";
const PASSWORD: &str = "of-the-administrator";

fn with_password(setup: &Setup) -> Launch {
    patient(setup.launch()).option("requirepass", PASSWORD)
}

/// Starts three members that are listed at `host`. The first is the primary.
fn start(launch: &Launch, host: &str) -> Result<Members> {
    start_unannounced(Node::several(launch, 3)?, host)
}

fn a_stranger_at_a_listed_address_gets_no_password(setup: &Setup) -> Result<()> {
    let mut servers = start(&with_password(setup), "127.0.0.1")?.nodes;
    let vacant = servers[2].port();
    servers[2].crash()?;
    let stranger = until("the port is free", || {
        Ok(TcpListener::bind(("127.0.0.1", vacant)).ok())
    })?;

    // The stranger passes each challenge on to a member, which could answer it, and the reply back.
    for round in 0..6 {
        let (mut caller, _) = stranger.accept()?;
        let challenge = read_value(&mut caller)?;
        ensure!(
            challenge.starts_with(b"*7\r\n$8\r\nNODEAUTH\r\n"),
            "{}",
            challenge.escape_ascii()
        );

        let mut accomplice = TcpStream::connect(("127.0.0.1", servers[round / 3].port()))?;
        accomplice.write_all(&challenge)?;
        let reply = read_value(&mut accomplice)?;
        ensure!(reply.starts_with(b"-WRONGNODE"), "{}", reply.escape_ascii());

        caller.write_all(b"$5\r\nguess\r\n")?;
        let mut rest = Vec::new();
        drop(caller.read_to_end(&mut rest));
        ensure!(rest.is_empty(), "{}", rest.escape_ascii());
    }
    servers[0].client()?.expect("SET k v", OK)
}

/// Reads until a whole value has arrived, and returns all that has.
fn read_value(stream: &mut TcpStream) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    while !matches!(Value::decode(&bytes), Ok(Some(_))) {
        let mut piece = [0; 1024];
        let length = stream.read(&mut piece)?;
        ensure!(length > 0, "the connection has ended");
        bytes.extend(&piece[..length]);
    }
    Ok(bytes)
}

fn members_behind_relays_prove_themselves(setup: &Setup) -> Result<()> {
    let mut nodes = Node::several(&with_password(setup), 3)?;
    let mut relays = Vec::new();
    for node in &mut nodes {
        let relay = Proxy::to(node.port())?;
        node.set_public_address((Ipv4Addr::LOCALHOST, relay.port()).into());
        relays.push(relay);
    }
    let mut members = start_unannounced(nodes, "127.0.0.1")?;

    // The primary hands over at the listed address. Behind NAT, the announced one leads nowhere.
    let (target, listed) = (members.nodes[1].port(), members.nodes[1].public_address());
    members.nodes[0]
        .client()?
        .expect(&format!("FAILOVER TO 127.0.0.1 {target}"), OK)?;
    members.nodes[0].await_log(&format!("Failover target {listed}"))?;
    until("the new primary", || {
        settle(&mut members)?;
        Ok((members.nodes[0].port() == target).then_some(()))
    })
}

fn members_change_their_password_one_at_a_time(setup: &Setup) -> Result<()> {
    let launch = with_password(setup)
        .option("user", "member on >old +ping +info +replconf +psync")
        .option("masteruser", "member")
        .option("masterauth", "old");
    let mut members = start(&launch, "localhost")?;
    let servers = &members.nodes;
    let reconnect = |server: &Node| -> Result<()> {
        server.client()?.say("CLIENT KILL USER member")?;
        Ok(())
    };

    // A member that uses the new password too early is told so.
    servers[2]
        .client()?
        .expect("CONFIG SET masterauth new", OK)?;
    reconnect(&servers[1])?;
    servers[2].await_log("has not proved that it knows the password of the members: WRONGPASS")?;
    until("the alert", || {
        let log = servers[2].log();
        let mut alerts = log
            .lines()
            .filter(|line| line.contains("Alert (members-down)"));
        Ok(alerts.any(|line| line.contains("WRONGPASS")).then_some(()))
    })?;

    for step in [
        "ACL SETUSER member >new",
        "CONFIG SET masterauth new",
        "ACL SETUSER member <old",
    ] {
        for server in &members.nodes {
            server.client()?.expect(step, OK)?;
        }
        members.nodes.iter().try_for_each(reconnect)?;
        settle(&mut members)?;
    }
    Ok(())
}

fn clients_cannot_use_up_the_connections_that_are_reserved_for_members(
    setup: &Setup,
) -> Result<()> {
    let mut servers = start(&with_password(setup), "127.0.0.1")?.nodes;
    let mut primary = servers.remove(0);

    // The intruders come from the machine of a member, and never log in.
    let mut operators = Vec::new();
    let mut intruders = Vec::new();
    for server in &servers {
        let mut operator = server.client()?;
        operator.expect("CONFIG SET maxclients 1 maxclients-reserved 0", OK)?;
        operators.push(operator);
        for _ in 0..20 {
            let mut intruder = Client::connect(&server.address())?;
            drop(intruder.say("PING"));
            intruders.push(intruder);
        }
        // This client gets a place, as a member would.
        server.client()?;
    }

    primary.crash()?;
    await_primary(&mut operators).map(drop)
}

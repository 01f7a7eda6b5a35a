//! Members with a password: they prove that they know it before they get it (decision 0031).

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::durable::field;
use dovetail_tests::process::{free_port, tail};
use dovetail_tests::proxy::Proxy;
use dovetail_tests::setup::Setup;
use dovetail_tests::{Client, Launch, Server, Value, one_poller, until};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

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

/// The launch of a member. The timeouts are so long that a slow machine causes no failover.
fn member(setup: &Setup, host: &str, listed: [u16; 3]) -> Launch {
    let list = listed.map(|port| format!("{host}:{port}")).join(" ");
    setup
        .launch()
        .option("requirepass", PASSWORD)
        .option("quorum-members", &list)
        .option("quorum-election-timeout-ms", "10000")
        .option("repl-ack-timeout-ms", "1000000")
}

fn three_ports() -> Result<[u16; 3]> {
    Ok([free_port()?, free_port()?, free_port()?])
}

/// Starts three members. Returns when all can vote, with the primary first.
fn start(launch: &Launch, ports: [u16; 3]) -> Result<Vec<Server>> {
    let mut servers = Vec::new();
    for port in ports {
        let mut server = launch.spawn(port)?;
        server.wait_ready()?;
        servers.push(server);
    }
    settle(&mut servers)?;
    Ok(servers)
}

fn admin(server: &Server) -> Result<Client> {
    let mut client = server.client()?;
    client.expect(&format!("AUTH {PASSWORD}"), OK)?;
    Ok(client)
}

/// Waits until all `servers` can vote and one takes a write, and moves that one to the front.
fn settle(servers: &mut [Server]) -> Result<()> {
    let primary = until("a primary", || {
        let mut primary = None;
        for (index, server) in servers.iter().enumerate() {
            let mut client = admin(server)?;
            if !field(&mut client, "quorum_has_vote").is_ok_and(|vote| vote == "1") {
                return Ok(None);
            }
            if client
                .say("SET k v")
                .is_ok_and(|reply| reply == Value::ok())
            {
                primary = Some(index);
            }
        }
        Ok(primary)
    });

    let primary = primary.with_context(|| tail(&servers[0].log()))?;
    servers.swap(0, primary);
    Ok(())
}

fn kill(mut server: Server) -> Result<()> {
    server.send_kill()?;
    server.wait_exit()?;
    Ok(())
}

fn a_stranger_at_a_listed_address_gets_no_password(setup: &Setup) -> Result<()> {
    let ports = three_ports()?;
    let mut servers = start(&member(setup, "127.0.0.1", ports), ports)?;
    let vacant = servers[2].port();
    kill(servers.remove(2))?;

    // With io_uring, the kernel closes the listener a moment after the process has ended.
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
    admin(&servers[0])?.expect("SET k v", OK)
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
    let ports = three_ports()?;
    let relays = [
        Proxy::to(ports[0])?,
        Proxy::to(ports[1])?,
        Proxy::to(ports[2])?,
    ];
    let listed = relays.each_ref().map(Proxy::port);
    let mut servers = start(&member(setup, "127.0.0.1", listed), ports)?;

    // The primary hands over at the listed address. Behind NAT, the announced one leads nowhere.
    let target = servers[1].port();
    admin(&servers[0])?.expect(&format!("FAILOVER TO 127.0.0.1 {target}"), OK)?;
    let index = ports
        .iter()
        .position(|port| *port == target)
        .context("a member")?;
    servers[0].wait_log(&format!("Failover target 127.0.0.1:{}", listed[index]))?;
    until("the new primary", || {
        settle(&mut servers)?;
        Ok((servers[0].port() == target).then_some(()))
    })
}

fn members_change_their_password_one_at_a_time(setup: &Setup) -> Result<()> {
    let ports = three_ports()?;
    let launch = member(setup, "localhost", ports)
        .option("user", "member on >old +ping +info +replconf +psync")
        .option("masteruser", "member")
        .option("masterauth", "old");
    let mut servers = start(&launch, ports)?;
    let reconnect = |server: &Server| -> Result<()> {
        admin(server)?.say("CLIENT KILL USER member")?;
        Ok(())
    };

    // A member that uses the new password too early is told so.
    admin(&servers[2])?.expect("CONFIG SET masterauth new", OK)?;
    reconnect(&servers[1])?;
    servers[2].wait_log("has not proved that it knows the password of the members: WRONGPASS")?;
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
        for server in &servers {
            admin(server)?.expect(step, OK)?;
        }
        servers.iter().try_for_each(reconnect)?;
        settle(&mut servers)?;
    }
    Ok(())
}

fn clients_cannot_use_up_the_connections_that_are_reserved_for_members(
    setup: &Setup,
) -> Result<()> {
    let ports = three_ports()?;
    let mut servers = start(&member(setup, "127.0.0.1", ports), ports)?;
    let primary = servers.remove(0);

    // The intruders come from the machine of a member, and never log in.
    let mut operators = Vec::new();
    let mut intruders = Vec::new();
    for server in &servers {
        let mut operator = admin(server)?;
        operator.expect("CONFIG SET maxclients 1 maxclients-reserved 0", OK)?;
        operators.push(operator);
        for _ in 0..20 {
            let mut intruder = server.client()?;
            drop(intruder.say("PING"));
            intruders.push(intruder);
        }
        // This client gets a place, as a member would.
        admin(server)?;
    }

    kill(primary)?;
    until("a new primary", || {
        let mut states = operators
            .iter_mut()
            .map(|operator| field(operator, "quorum_state"));
        Ok(states
            .any(|state| state.is_ok_and(|state| state == "primary"))
            .then_some(()))
    })
}

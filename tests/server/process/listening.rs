//! Tests of `bind` and `port`.

use dovetail_tests::durable::await_no_child;
use std::net::{SocketAddr, TcpListener};

use anyhow::{Context, Result, ensure};
use dovetail_tests::process::free_port;
use dovetail_tests::{Address, Client, Setup, each_poller, one_poller};

fn a_port_in_use_stops_the_start(setup: &Setup) -> Result<()> {
    let taken = TcpListener::bind(("127.0.0.1", 0))?;
    let mut server = setup.launch().spawn(taken.local_addr()?.port())?;
    let code = server.wait_exit()?;
    ensure!(code == 1, "exit code {code}\n{}", server.log());
    ensure!(
        server.log().contains("Failed listening on port"),
        "{}",
        server.log()
    );
    Ok(())
}

fn the_server_listens_on_several_addresses(setup: &Setup) -> Result<()> {
    // The dash makes the IPv6 address optional, for machines without IPv6.
    let server = setup
        .launch()
        .option("bind", "127.0.0.1 127.0.0.2 -::1")
        .start()?;
    let port = server.port();
    let mut addresses: Vec<SocketAddr> = vec![
        SocketAddr::from(([127, 0, 0, 1], port)),
        SocketAddr::from(([127, 0, 0, 2], port)),
    ];
    if TcpListener::bind(("::1", 0)).is_ok() {
        addresses.push(SocketAddr::from(([0, 0, 0, 0, 0, 0, 0, 1], port)));
    }
    for address in addresses {
        let mut client = Client::connect(&Address::Tcp(address))?;
        client
            .expect("PING", "+PONG\r\n")
            .with_context(|| address.to_string())?;
        let info = client.say("CLIENT INFO")?.text();
        ensure!(info.contains(&format!(" laddr={address} ")), "{info}");
    }
    Ok(())
}

fn a_foreign_bind_address_stops_the_start(setup: &Setup) -> Result<()> {
    // 192.0.2.0/24 is reserved for documentation, so this machine cannot have the address.
    let mut server = setup
        .launch()
        .option("bind", "192.0.2.1")
        .spawn(free_port()?)?;
    ensure!(server.wait_exit()? == 1, "{}", server.log());
    Ok(())
}

fn bind_and_port_can_change_at_runtime(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let other = free_port()?;
    client.expect(&format!("CONFIG SET port {other}"), "+OK\r\n")?;
    Client::connect(&Address::local(other))?.expect("PING", "+PONG\r\n")?;
    ensure!(
        Client::connect(&server.address()).is_err(),
        "the old port is closed"
    );
    client.expect("PING", "+PONG\r\n")?;
    let set = client.call(&["CONFIG", "SET", "bind", "127.0.0.1 127.0.0.2"])?;
    ensure!(!set.is_error(), "{set}");
    let second = SocketAddr::from(([127, 0, 0, 2], other));
    Client::connect(&Address::Tcp(second))?.expect("PING", "+PONG\r\n")?;
    let taken = TcpListener::bind(("127.0.0.1", 0))?;
    let refused = client.say(&format!("CONFIG SET port {}", taken.local_addr()?.port()))?;
    ensure!(refused.is_error(), "{refused}");
    Client::connect(&Address::local(other))?.expect("PING", "+PONG\r\n")
}

/// Whichever of two directives fails, the other one has no effect either.
fn a_config_set_that_fails_changes_nothing(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .option("slowlog-log-slower-than", "-1")
        .start()?;
    let mut client = server.client()?;
    // A file stands where the folder of the AOF should be.
    let obstacle = server.dir().join("appendonlydir");
    std::fs::write(&obstacle, "")?;
    let set = format!(
        "CONFIG SET port {} slowlog-log-slower-than 0 appendonly yes",
        free_port()?
    );
    let refused = client.say(&set)?.text();
    ensure!(refused.contains("argument 'appendonly'"), "{refused}");
    server.client()?.expect("PING", "+PONG\r\n")?;
    client.expect("SLOWLOG LEN", ":0\r\n")?;

    std::fs::remove_file(obstacle)?;
    client.expect("CONFIG SET appendonly yes", "+OK\r\n")?;
    await_no_child(&mut client)?;
    let taken = TcpListener::bind(("127.0.0.1", 0))?;
    let set = format!(
        "CONFIG SET appendonly no port {}",
        taken.local_addr()?.port()
    );
    let refused = client.say(&set)?.text();
    ensure!(refused.contains("argument 'port'"), "{refused}");
    await_no_child(&mut client)?;
    let info = client.info()?;
    info.expect("aof_enabled", "1")?;
    info.expect("aof_rewrites", "1")
        .context("the AOF must begin only once")?;
    Ok(())
}

one_poller!(a_config_set_that_fails_changes_nothing);

each_poller!(
    a_port_in_use_stops_the_start,
    the_server_listens_on_several_addresses,
    a_foreign_bind_address_stops_the_start,
    bind_and_port_can_change_at_runtime,
);

//! Whom the container image admits without a password. Each test assigns its addresses in a network of its own.

use std::net::Ipv4Addr;
use std::process::Command;

use anyhow::{Result, ensure};
use dovetail_tests::own_network::{self, Place};
use dovetail_tests::programs::run;
use dovetail_tests::setup::subject;
use dovetail_tests::{Address, Client, Launch, Node};

/// The address of the container, which has a subnet of 256 addresses.
const HERE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const NEIGHBOUR: &str = "192.0.2.7";
const PRIVATE: &str = "100.64.0.1";
const PUBLIC: &str = "198.51.100.1";

const OK: &str = "+OK\r\n";
const MONITOR: &str = "sentinel monitor db 127.0.0.1 1 1\n";

fn ip(words: &str) -> Result<()> {
    run(Command::new("ip").args(words.split(' ')), b"").map(drop)
}

/// Runs the test `name` where all these addresses exist, unless the system allows no such network.
fn with_addresses(name: &str, case: fn() -> Result<()>) -> Result<()> {
    if own_network::enter(&format!("image_networks::{name}"))? != Place::Inside {
        return Ok(());
    }
    ip(&format!("addr add {HERE}/24 dev lo"))?;
    for address in [NEIGHBOUR, PRIVATE, PUBLIC] {
        ip(&format!("addr add {address}/32 dev lo"))?;
    }
    case()
}

fn image(file: &str) -> Result<Launch> {
    let launch = Launch::bare(&subject()?).config(file);
    Ok(launch.env("DOVETAIL_CONTAINER", "yes"))
}

fn connect_from(source: &str, port: u16) -> Result<Client> {
    ip(&format!(
        "route replace local {HERE} dev lo table local src {source}"
    ))?;
    Client::connect(&Address::Tcp((HERE, port).into()))
}

fn ensure_refused(node: &Node, source: &str) -> Result<()> {
    let text = connect_from(source, node.port())?.read()?.text();
    ensure!(text.starts_with("DENIED Redis is running in protected mode"));
    Ok(())
}

fn ensure_served(node: &Node, source: &str) -> Result<()> {
    connect_from(source, node.port())?.expect("PING", "+PONG\r\n")
}

#[test]
fn only_private_addresses_and_neighbours_get_in() -> Result<()> {
    with_addresses("only_private_addresses_and_neighbours_get_in", || {
        for launch in [image("")?, image(MONITOR)?.flag("sentinel")] {
            let node = Node::start(&launch)?;
            ensure_refused(&node, PUBLIC)?;
            ensure_served(&node, PRIVATE)?;
            ensure_served(&node, NEIGHBOUR)?;
        }
        Ok(())
    })
}

#[test]
fn a_password_or_the_directive_opens_it() -> Result<()> {
    with_addresses("a_password_or_the_directive_opens_it", || {
        for launch in [image("")?, image(MONITOR)?.flag("sentinel")] {
            let node = Node::start(&launch.clone().option("protected-mode", "no"))?;
            ensure_served(&node, PUBLIC)?;
            let node = Node::start(&launch.option("requirepass", "secret"))?;
            connect_from(PUBLIC, node.port())?.expect("AUTH secret", OK)?;
        }
        Ok(())
    })
}

#[test]
fn a_rewrite_keeps_the_choice() -> Result<()> {
    with_addresses("a_rewrite_keeps_the_choice", || {
        let mut node = Node::start(&image("")?)?;
        node.run("CONFIG REWRITE")?;
        node.restart()?;
        ensure_refused(&node, PUBLIC)?;

        node.run("CONFIG SET protected-mode no")?;
        ensure_served(&node, PUBLIC)?;
        node.run("CONFIG REWRITE")?;
        node.restart()?;
        ensure_served(&node, PUBLIC)?;

        node.run("CONFIG SET protected-mode yes")?;
        ensure_refused(&node, PRIVATE)
    })
}

#[test]
fn the_cluster_bus_is_closed_too() -> Result<()> {
    with_addresses("the_cluster_bus_is_closed_too", || {
        let mut node = Node::new(&image("")?)?;
        node.enable_cluster()?;
        // The bus itself must not close the silent connection.
        node.set_option("cluster-node-timeout", "3600000");
        node.restart()?;

        let mut stranger = connect_from(PUBLIC, node.bus_port()?)?;
        ensure!(stranger.read_to_close()?.is_empty());
        node.await_log("from a public address")?;
        ensure_served(&node, PRIVATE)
    })
}

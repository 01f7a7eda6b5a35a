//! What a sentinel takes from other machines. The tests give a network of their own an address that is not loopback.

use crate::group::{Make, start_sentinel};
use anyhow::{Result, ensure};
use dovetail_tests::own_network::{self, Place};
use dovetail_tests::process::free_port;
use dovetail_tests::programs::run;
use dovetail_tests::{Address, Client, Launch};
use std::net::Ipv4Addr;
use std::process::Command;

const OUTER_IP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const MONITOR: &str = "sentinel monitor db 127.0.0.1 1 1\n";
const OK: &str = "+OK\r\n";

const FOR_OPERATORS: &[&str] = &[
    "SENTINEL MONITOR other 127.0.0.1 2 1",
    "SENTINEL REMOVE db",
    "SENTINEL RESET *",
    "SENTINEL SET db quorum 2",
    "SENTINEL CONFIG SET sentinel-pass secret",
    "SENTINEL CONFIG GET sentinel-pass",
    "SENTINEL DEBUG ping-period 1",
    "SENTINEL FAILOVER db",
    "SENTINEL FLUSHCONFIG",
    "SENTINEL SIMULATE-FAILURE crash-after-election",
    "ACL SETUSER default >mine",
    "ACL DELUSER app",
    "ACL LIST",
    "ACL LOAD",
    "ACL SAVE",
    "CLIENT KILL TYPE normal",
    "CLIENT PAUSE 100000",
    "SHUTDOWN",
];

const FOR_ALL: &[&str] = &[
    "PING",
    "ROLE",
    "INFO",
    "ACL WHOAMI",
    "CLIENT SETNAME sentinel-1-cmd",
    "SENTINEL MASTERS",
    "SENTINEL REPLICAS db",
    "SENTINEL SENTINELS db",
    "SENTINEL GET-MASTER-ADDR-BY-NAME db",
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 1 1 0123456789012345678901234567890123456789",
    "PUBLISH __sentinel__:hello anything",
    "SUBSCRIBE +switch-master",
];

/// Runs the test `name` where [`OUTER_IP`] is an address of this machine, unless the system allows no such network.
fn with_outer_address(name: &str, case: fn() -> Result<()>) -> Result<()> {
    if own_network::enter(name)? != Place::Inside {
        return Ok(());
    }
    let address = format!("{OUTER_IP}/32");
    run(
        Command::new("ip").args(["addr", "add", &address, "dev", "lo"]),
        b"",
    )?;
    case()
}

fn from_outside(port: u16) -> Result<Client> {
    Client::connect(&Address::Tcp((OUTER_IP, port).into()))
}

#[test]
fn a_stranger_may_ask_but_not_reconfigure() -> Result<()> {
    let name = "strangers::a_stranger_may_ask_but_not_reconfigure";
    with_outer_address(name, || {
        let sentinel = start_sentinel(Make::Dovetail, MONITOR)?;
        let mut stranger = from_outside(sentinel.port())?;
        for command in FOR_OPERATORS {
            let reply = stranger.say(command)?;
            ensure!(reply.text().starts_with("DENIED "), "{command}: {reply}");
        }
        for command in FOR_ALL {
            let reply = stranger.say(command)?;
            ensure!(!reply.is_error(), "{command}: {reply}");
        }

        let mut operator = sentinel.client()?;
        let mut stranger = from_outside(sentinel.port())?;
        ensure!(!stranger.say("SENTINEL INFO-CACHE db")?.is_error());
        operator.expect("SENTINEL SET db auth-pass secret", OK)?;
        let reply = stranger.say("SENTINEL INFO-CACHE db")?;
        ensure!(reply.text().starts_with("DENIED "), "{reply}");
        operator.expect("SENTINEL REMOVE db", OK)
    })
}

#[test]
fn a_password_or_an_explicit_choice_admits_remote_operators() -> Result<()> {
    let name = "strangers::a_password_or_an_explicit_choice_admits_remote_operators";
    with_outer_address(name, || {
        for (line, login) in [
            ("requirepass secret", "AUTH secret"),
            ("user admin on >secret +@all", "AUTH admin secret"),
            ("protected-mode no", "CLIENT SETNAME operator"),
        ] {
            let sentinel = start_sentinel(Make::Dovetail, &format!("{MONITOR}{line}\n"))?;
            let mut operator = from_outside(sentinel.port())?;
            operator.expect(login, OK)?;
            operator.expect("SENTINEL REMOVE db", OK)?;
        }

        let launch = Launch::bare(&Make::Dovetail.program()?).config(MONITOR);
        let launch = launch.flag("sentinel").env("DOVETAIL_CONTAINER", "yes");
        let mut in_image = launch.spawn(free_port()?)?;
        in_image.wait_log("+monitor")?;
        from_outside(in_image.port())?.expect("SENTINEL REMOVE db", OK)
    })
}

#[test]
fn the_password_from_the_environment_applies_and_is_never_saved() -> Result<()> {
    let text = format!("{MONITOR}user default on nopass ~* &* +@all\n");
    let launch = Launch::bare(&Make::Dovetail.program()?).config(&text);
    let launch = launch
        .flag("sentinel")
        .env("DOVETAIL_REQUIREPASS", "secret");
    let mut sentinel = launch.spawn(free_port()?)?;
    sentinel.wait_log("+monitor")?;

    let mut client = sentinel.client()?;
    ensure!(client.say("SENTINEL MASTERS")?.is_error());
    for command in [
        "AUTH secret",
        "ACL SETUSER default -shutdown",
        "SENTINEL FLUSHCONFIG",
    ] {
        client.expect(command, OK)?;
    }
    let file = std::fs::read_to_string(sentinel.dir().join("server.conf"))?;
    ensure!(
        file.contains("user default on sanitize-payload ~* &* +@all -shutdown"),
        "{file}"
    );
    ensure!(!file.contains("secret"), "{file}");
    Ok(())
}

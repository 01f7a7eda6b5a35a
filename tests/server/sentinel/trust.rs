//! A sentinel believes only sentinels that can log in, to it or to the watched servers.

use crate::group::{Group, Make, NAME, Plan, field, start_sentinel};
use anyhow::{Result, ensure};
use dovetail_tests::{Node, eventually};

const IGNORED: &str = "is ignored, because it has not logged in";
const OTHER_ID: &str = "0123456789012345678901234567890123456789";

/// A primary with a password, and a sentinel without one.
fn watched_primary() -> Result<[Node; 2]> {
    let primary = Node::start(&Make::Dovetail.launch()?.option("requirepass", "secret"))?;
    let file = format!(
        "bind 127.0.0.1\n\
         sentinel monitor {NAME} 127.0.0.1 {} 2\n\
         sentinel auth-pass {NAME} secret\n",
        primary.port()
    );
    let sentinel = start_sentinel(Make::Dovetail, &file)?;
    eventually([&sentinel], || {
        let fields = sentinel.run(&format!("SENTINEL MASTER {NAME}"))?;
        ensure!(field(&fields, "runid").is_some_and(|id| !id.is_empty()));
        Ok(())
    })?;
    Ok([primary, sentinel])
}

#[test]
fn a_sentinel_from_a_copied_file_is_believed_only_once_it_logs_in() -> Result<()> {
    let [primary, ours] = watched_primary()?;
    let other_primary = Node::start(&Make::Dovetail.launch()?)?;
    let file = format!(
        "bind 127.0.0.1\n\
         sentinel monitor {NAME} 127.0.0.1 {} 2\n\
         sentinel config-epoch {NAME} 3\n\
         sentinel known-sentinel {NAME} 127.0.0.1 {} {}\n",
        other_primary.port(),
        ours.port(),
        ours.run("SENTINEL MYID")?.text()
    );
    let copy = start_sentinel(Make::Dovetail, &file)?;

    ours.await_log(IGNORED)?;
    ensure!(ours.named_primary(NAME)?.port() == primary.port());
    let peers = ours.run(&format!("SENTINEL SENTINELS {NAME}"))?;
    ensure!(peers.elements().is_empty(), "{peers}");

    ours.run("ACL SETUSER peer on >pw allchannels +@all")?;
    copy.run("SENTINEL CONFIG SET sentinel-user peer sentinel-pass pw")?;
    eventually([&ours], || {
        ensure!(ours.named_primary(NAME)?.port() == other_primary.port());
        Ok(())
    })
}

#[test]
fn only_a_sentinel_that_has_published_on_a_server_gets_a_vote() -> Result<()> {
    let [primary, ours] = watched_primary()?;
    let port = primary.port();
    let vote = |epoch: u64| {
        let line = format!("SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 {port} {epoch} {OTHER_ID}");
        anyhow::Ok(ours.run(&line)?.elements()[1].text())
    };
    ensure!(vote(1)? == "*");

    let hello = format!("127.0.0.1,1,{OTHER_ID},0,{NAME},127.0.0.1,{port},0");
    eventually([&ours], || {
        primary.run(&format!("PUBLISH __sentinel__:hello {hello}"))?;
        ensure!(vote(1)? == OTHER_ID);
        Ok(())
    })?;

    // Anybody can learn that id. It must not be enough to use up the epochs, or to name another primary.
    ensure!(vote(1 << 62)? == "*");
    let hello = format!("127.0.0.1,1,{OTHER_ID},9,{NAME},127.0.0.1,2,9");
    ours.run(&format!("PUBLISH __sentinel__:hello {hello}"))?;
    ensure!(ours.named_primary(NAME)?.port() == port);
    Ok(())
}

/// The servers pass on no more hellos, so each sentinel that does not lead the failover must ask the one that does.
#[test]
fn known_sentinels_without_a_password_vote_and_spread_a_failover() -> Result<()> {
    for sentinels in [
        [Make::Dovetail, Make::Dovetail, Make::Redis],
        [Make::Redis, Make::Dovetail, Make::Dovetail],
    ] {
        let mut group = Group::start(Plan::new(Make::Dovetail, sentinels)?)?;
        for server in group.servers.nodes() {
            server.run("ACL SETUSER watcher on >pw allchannels +@all -publish")?;
        }
        for (index, sentinel) in group.sentinels.nodes.iter().enumerate() {
            // Only the first one can begin a failover.
            let quorum = if index == 0 { 3 } else { 4 };
            sentinel.run(&format!(
                "SENTINEL SET {NAME} auth-user watcher auth-pass pw quorum {quorum}"
            ))?;
        }
        group.sentinels.await_ready()?;

        let first = group.servers.primary.public_address();
        group.servers.primary.kill()?;
        group.replaced(first)?;
    }
    Ok(())
}

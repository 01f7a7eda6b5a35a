//! Servers restore each other's libraries of functions.

use anyhow::{Context, Result, ensure};
use dovetail_tests::dataset::{command, library};
use dovetail_tests::oracle::{NewerServer, launch_redis7};
use dovetail_tests::setup::{self, Setup, ShortError};
use dovetail_tests::{Client, Launch, Value, one_poller};

/// The code of all libraries, sorted.
fn libraries(client: &mut Client) -> Result<Vec<Value>> {
    let listed = client.say("FUNCTION LIST WITHCODE")?;
    let listed = listed.items().context("libraries")?;
    let code = |library: &Value| library.items()?.pop();
    let mut codes: Vec<Value> = listed.iter().filter_map(code).collect();
    codes.sort();
    Ok(codes)
}

/// Restores the libraries of `from` on an empty server, and calls one of their functions.
fn check_payload(from: &Launch, to: &Launch) -> Result<()> {
    let from = from.start()?;
    let to = to.start()?;
    let mut from = from.client()?;
    let mut to = to.client()?;
    // One is compressed, the other is too short for that.
    let short = "#!lua name=s\nredis.register_function('s',redis.log)";
    for code in [&library("lib"), short] {
        let reply = from.call(&["FUNCTION", "LOAD", code])?;
        ensure!(!reply.is_error(), "{reply}");
    }
    let payload = from.say("FUNCTION DUMP")?;
    let mut restore = command(&["FUNCTION", "RESTORE"]);
    restore.push(payload.bytes().context("a payload")?.to_vec());
    ensure!(to.call(&restore)?.encode() == b"+OK\r\n");
    ensure!(libraries(&mut from)? == libraries(&mut to)?);
    to.expect("FCALL lib 1 key value", "+OK\r\n")?;
    to.expect("FCALL_RO other_lib 1 key", "$5\r\nvalue\r\n")
}

fn libraries_can_be_exchanged_with_redis(setup: &Setup) -> Result<()> {
    let ours = setup.launch();
    let theirs = launch_redis7()?;
    check_payload(&ours, &theirs).context("to redis")?;
    check_payload(&theirs, &ours).context("from redis")
}

one_poller!(libraries_can_be_exchanged_with_redis);

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_libraries_can_be_exchanged_with_newer_servers() -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        for newer in [NewerServer::Redis8, NewerServer::Valkey9] {
            let ours = setup.launch();
            let theirs = newer.launch()?;
            check_payload(&ours, &theirs).with_context(|| format!("to {newer:?}"))?;
            check_payload(&theirs, &ours).with_context(|| format!("from {newer:?}"))?;
        }
        Ok(())
    })
}

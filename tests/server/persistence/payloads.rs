//! DUMP payloads cross between Dovetail and newer servers.

use anyhow::{Context, Result, ensure};
use dovetail_tests::dataset::{fill, send_entries};
use dovetail_tests::durable::{contents, ensure_same};
use dovetail_tests::oracle::NewerServer;
use dovetail_tests::setup::{self, ShortError};
use dovetail_tests::{Client, Launch};

/// Restores all keys of database 0 of `from` on another server, and compares the datasets.
fn copy_by_payloads(from: &mut Client, to: &Launch) -> Result<()> {
    let other = to.start()?;
    let mut to = other.client()?;
    for key in from.say("KEYS *")?.items().context("KEYS")? {
        let key = key.bytes().context("a key")?;
        let payload = from.call(&[b"DUMP", key])?;
        let payload = payload.bytes().context("a payload")?;
        let deadline = from.call(&[b"PEXPIRETIME", key])?.integer().unwrap_or(0);
        let deadline = deadline.max(0).to_string();
        let words = [b"RESTORE", key, deadline.as_bytes(), payload, b"ABSTTL"];
        let reply = to.call(&words)?;
        ensure!(!reply.is_error(), "{}: {reply}", key.escape_ascii());
    }
    let mut wanted = contents(from)?;
    wanted.retain(|(db, _), _| *db == 0);
    ensure_same(&wanted, &contents(&mut to)?)
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_payloads_of_all_types_cross_between_dovetail_and_newer_servers()
-> Result<(), ShortError> {
    let peers = [
        NewerServer::Redis8,
        NewerServer::Redis88,
        NewerServer::Valkey9,
    ];
    setup::run("epoll", |setup| {
        let ours = setup.launch();
        for peer in peers {
            let theirs = peer.launch()?;
            for (from, to) in [(&ours, &theirs), (&theirs, &ours)] {
                let server = from.start()?;
                let mut client = server.client()?;
                fill(&mut client)?;
                if peer == NewerServer::Redis88 {
                    send_entries(&mut client)?;
                }
                copy_by_payloads(&mut client, to).with_context(|| format!("{peer:?}"))?;
            }
        }
        Ok(())
    })
}

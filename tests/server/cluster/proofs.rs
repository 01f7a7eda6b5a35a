//! A node sends its password, queries and keys only to nodes that prove that they know the password.

use crate::life::dovetail;
use crate::rig::Cluster;
use crate::search::{await_all, three_shards};
use anyhow::{Context, Result, ensure};
use dovetail_tests::Node;
use dovetail_tests::deadline::{TIMEOUT, until};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::value::Value;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};

const UNPROVEN: &str = "has not proved that it knows masterauth";

fn set_passwords(cluster: &Cluster) -> Result<()> {
    for member in &cluster.nodes {
        member.run("ACL SETUSER node on >former >secret +@all ~* &*")?;
        member.run("CONFIG SET masteruser node masterauth secret")?;
    }
    Ok(())
}

/// Answers the first request with its last argument, and returns all requests that arrive until the connection ends.
fn echo_first_request(mut socket: TcpStream) -> Result<Vec<Value>> {
    let mut bytes = Vec::new();
    let mut piece = [0; 1024];
    let first = loop {
        let count = socket.read(&mut piece)?;
        ensure!(count > 0, "the connection has ended");
        bytes.extend_from_slice(&piece[..count]);
        if let Ok(Some((request, _))) = Value::decode(&bytes) {
            break request;
        }
    };
    let last = first.items().and_then(|mut words| words.pop());
    socket.write_all(&last.context("a request has words")?.encode())?;
    let _reset = socket.read_to_end(&mut bytes);
    Value::decode_all(&bytes)
        .ok()
        .context("the requests are complete")
}

/// Lets `member` announce the port of a server that lacks the password. The receiver gets the requests of each connection.
fn redirect(member: &Node) -> Result<Receiver<Vec<Value>>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (sender, receiver) = channel();
    let port = listener.local_addr()?.port();
    std::thread::spawn(move || {
        let sockets = listener.incoming().flatten();
        sockets
            .flat_map(echo_first_request)
            .try_for_each(|requests| sender.send(requests))
    });
    member.run(&format!("CONFIG SET cluster-announce-port {port}"))?;
    Ok(receiver)
}

/// Waits for the end of a connection, on which only NODEAUTH may have been sent. Returns that request.
fn only_challenge(stranger: &Receiver<Vec<Value>>) -> Result<Vec<Value>> {
    let requests = stranger.recv_timeout(TIMEOUT)?;
    let words = requests[0].clone().items().unwrap_or_default();
    let has_password = words.iter().any(|it| it.text().contains("secret"));
    ensure!(
        requests.len() == 1 && words[0].text() == "NODEAUTH" && !has_password,
        "{requests:?}"
    );
    Ok(words)
}

#[test]
fn a_query_or_a_move_of_slots_goes_only_to_a_node_that_proves_itself() -> Result<()> {
    let cluster = three_shards()?;
    set_passwords(&cluster)?;
    await_all(&cluster)?;
    let first = &cluster.nodes[0];
    let second = &cluster.nodes[1];
    let stranger = redirect(second)?;
    until("the query meets the stranger", || {
        let reply = first.client()?.say("FT.SEARCH idx *")?.to_string();
        Ok(reply.contains(UNPROVEN).then_some(()))
    })?;
    let mut nonces = vec![only_challenge(&stranger)?.remove(5)];
    let export = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {}", second.id()?);
    for request in [&export, "CLUSTER MIGRATION IMPORT 6000 6000"] {
        first.run(request)?;
        let nonce = only_challenge(&stranger)?.remove(5);
        ensure!(!nonces.contains(&nonce), "a nonce is used twice");
        nonces.push(nonce);
    }
    second.run("CONFIG SET cluster-announce-port 0")?;
    await_all(&cluster)?;
    first.run(&export)?;
    cluster.await_owner(0, 1)
}

#[test]
fn a_replica_follows_only_a_proven_primary_and_a_relayed_challenge_gets_no_answer() -> Result<()> {
    let mut cluster = Cluster::create(&vec![dovetail()?; 3], 0)?;
    let replica = cluster.add(&dovetail()?, Some(0))?;
    set_passwords(&cluster)?;
    let primary = &cluster.nodes[0];
    let replica = &cluster.nodes[replica];
    let stranger = redirect(primary)?;
    let challenge = Value::Array(only_challenge(&stranger)?).encode();
    replica.await_log(UNPROVEN)?;
    let relay_to = |member: &Node| {
        let mut client = member.client()?;
        client.send_raw(&challenge)?;
        client.read()
    };
    // A proxy at the announced address may pass a challenge on, but only to the node that is meant.
    ensure!(!relay_to(primary)?.is_error());
    ensure!(relay_to(replica)?.text().starts_with("WRONGNODE"));
    primary.run("CONFIG SET cluster-announce-port 0")?;
    ensure!(relay_to(primary)?.text().starts_with("WRONGNODE"));
    cluster.await_health()?;

    // A client without the password gets nothing that depends on it.
    let guess = primary.client()?.say("NODEAUTH node a b c d e")?;
    ensure!(guess.text().starts_with("WRONGPASS"), "{guess}");
    let denials = primary.client()?.say("ACL LOG")?.to_string();
    ensure!(denials.contains("NODEAUTH"), "{denials}");
    Ok(())
}

#[test]
fn a_node_of_redis_gets_the_password_only_in_a_trusted_network() -> Result<()> {
    let mut cluster = Cluster::create(&[launch_redis7()?, dovetail()?, dovetail()?], 0)?;
    let replica = cluster.add(&dovetail()?, Some(0))?;
    set_passwords(&cluster)?;
    let replica = &cluster.nodes[replica];
    replica.run("CLIENT KILL TYPE master")?;
    replica.await_log("add its address to cluster-trusted-networks")?;
    replica.run("CONFIG SET cluster-trusted-networks 127.0.0.0/8")?;
    cluster.await_health()
}

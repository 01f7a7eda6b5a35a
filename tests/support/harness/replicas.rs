//! Groups of servers that replicate: start them, wait for replication, and compare their data.

use anyhow::{Context, Result, ensure};

use crate::client::Client;
use crate::deadline::until;
use crate::durable::{contents, ensure_same};
use crate::process::{Launch, Server, tail};

/// Adds the options that make replication tests fast: full resyncs start without a delay, and the primary
/// pings its replicas every second.
#[must_use]
pub fn quick_replication(launch: Launch) -> Launch {
    launch
        .option("repl-diskless-sync-delay", "0")
        .option("repl-ping-replica-period", "1")
}

/// Sends REPLICAOF with a port on 127.0.0.1; does not wait for the link.
///
/// # Errors
/// When the server refuses.
pub fn replicate_from(replica: &Server, port: u16) -> Result<()> {
    let reply = replica
        .client()?
        .say(&format!("REPLICAOF 127.0.0.1 {port}"))?;
    ensure!(reply.text().starts_with("OK"), "REPLICAOF: {reply}");
    Ok(())
}

/// Waits until a replica's link to its primary is up.
///
/// # Errors
/// When it does not in time; the error shows its log.
pub fn await_replication(replica: &Server) -> Result<()> {
    replica
        .client()?
        .await_field("master_link_status", "up")
        .with_context(|| format!("the replica's log ends with:\n{}", tail(&replica.log())))
}

/// The replication id and offset of a server.
///
/// # Errors
/// When the connection is gone.
pub fn stream_position(client: &mut Client) -> Result<(String, u64)> {
    let info = client.info_of("replication")?;
    Ok((
        info.text("master_replid")?.to_owned(),
        info.number("master_repl_offset")?,
    ))
}

/// Waits until all servers have the replication id and offset of the first one.
///
/// # Errors
/// When that takes too long; the error shows the log of the server that lags.
pub fn await_same_offset(servers: &[&Server]) -> Result<()> {
    let mut primary = servers[0].client()?;
    for replica in &servers[1..] {
        let mut client = replica.client()?;
        let mut places = Default::default();
        let reached = until("the primary's offset", || {
            places = (
                stream_position(&mut client)?,
                stream_position(&mut primary)?,
            );
            let is_up = client.info_of("replication")?.get("master_link_status") == Some("up");
            Ok((is_up && places.0 == places.1).then_some(()))
        });
        reached.with_context(|| {
            let logs = [replica.log(), servers[0].log()].map(|log| tail(&log));
            let [log, primary] = logs;
            format!(
                "{places:?}; the replica's log ends with:\n{log}\nthat of the primary:\n{primary}"
            )
        })?;
    }
    Ok(())
}

/// Waits until all servers have the same offset, and compares their keys and values.
///
/// # Errors
/// When they differ; the error shows the first differences.
pub fn ensure_same_data(servers: &[&Server]) -> Result<()> {
    await_same_offset(servers)?;
    let expected = contents(&mut servers[0].client()?)?;
    for (at, replica) in servers.iter().enumerate().skip(1) {
        let got = contents(&mut replica.client()?)?;
        ensure_same(&expected, &got).with_context(|| format!("replica {at} of the chain"))?;
    }
    Ok(())
}

/// Waits until all servers have the same offset, and compares their DEBUG DIGEST. For Dovetail only.
///
/// # Errors
/// When they differ; the error shows the digests.
pub fn ensure_same_digests(servers: &[&Server]) -> Result<()> {
    await_same_offset(servers)?;
    let digest = |server: &&Server| Ok(server.client()?.say("DEBUG DIGEST")?.text());
    let digests = servers.iter().map(digest).collect::<Result<Vec<_>>>()?;
    ensure!(
        digests.windows(2).all(|pair| pair[0] == pair[1]),
        "{digests:?}"
    );
    Ok(())
}

/// Starts a chain of servers, each a replica of the one before it, and waits until all links are up.
///
/// # Errors
/// When a server does not start or its link does not come up.
pub fn start_chain(launches: &[Launch]) -> Result<Vec<Server>> {
    let mut servers: Vec<Server> = Vec::new();
    for launch in launches {
        let server = launch.start()?;
        if let Some(before) = servers.last() {
            replicate_from(&server, before.port())?;
            await_replication(&server)?;
        }
        servers.push(server);
    }
    Ok(servers)
}

/// Waits until `node` reports that its cluster serves all slots.
///
/// # Errors
/// When the cluster does not come up in time.
pub fn await_cluster(node: &mut Client) -> Result<()> {
    until("the cluster is up", || {
        Ok((node.cluster_info()?.text("cluster_state")? == "ok").then_some(()))
    })
}

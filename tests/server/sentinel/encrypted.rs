//! A group whose servers and sentinels speak TLS with each other.

use crate::group::{Make, NAME, start_sentinel};
use anyhow::{Context as _, Result, ensure};
use dovetail_tests::certificates::Certificates;
use dovetail_tests::process::free_port;
use dovetail_tests::replicas::{await_replication, replicate_from};
use dovetail_tests::{Server, Value, until};

#[test]
fn sentinels_replace_a_primary_over_tls() -> Result<()> {
    for servers in [
        [Make::Dovetail, Make::Dovetail],
        [Make::Redis, Make::Dovetail],
        [Make::Dovetail, Make::Redis],
    ] {
        replace_over_tls(servers).with_context(|| format!("{servers:?}"))?;
    }
    Ok(())
}

/// Kills the first of these servers, which the second one follows.
fn replace_over_tls(servers: [Make; 2]) -> Result<()> {
    let certificates = Certificates::new()?;
    let start = |make: Make| -> Result<(Server, u16)> {
        let port = free_port()?;
        let launch = certificates.serve(make.launch()?, port);
        Ok((launch.option("tls-replication", "yes").start()?, port))
    };
    let (primary, port) = start(servers[0])?;
    let (replica, next_port) = start(servers[1])?;
    replicate_from(&replica, port)?;
    await_replication(&replica)?;
    let sentinel = |make| {
        let own_port = free_port()?;
        let files = [
            "cert-file",
            "server.crt",
            "key-file",
            "server.key",
            "ca-cert-file",
            "ca.crt",
        ];
        let files: String = files
            .chunks(2)
            .map(|pair| format!("tls-{} {}\n", pair[0], certificates.text(pair[1])))
            .collect();
        let file = format!(
            "bind 127.0.0.1\ntls-port {own_port}\ntls-replication yes\n{files}\
             sentinel monitor {NAME} 127.0.0.1 {port} 2\n\
             sentinel down-after-milliseconds {NAME} 1000\n\
             sentinel failover-timeout {NAME} 4000\n"
        );
        start_sentinel(make, &file)
    };
    let sentinels = [Make::Dovetail, Make::Dovetail, Make::Redis].map(sentinel);
    let sentinels: Vec<Server> = sentinels.into_iter().collect::<Result<_>>()?;
    for sentinel in &sentinels {
        until("the sentinels and the replica to be discovered", || {
            let info = sentinel.client()?.say("INFO sentinel")?.text();
            Ok(info.contains("slaves=1,sentinels=3").then_some(()))
        })?;
    }
    primary.signal("KILL")?;
    let expected = Value::bulks(&["127.0.0.1", &next_port.to_string()]);
    for sentinel in &sentinels {
        until("the replica to take over", || {
            let ask = format!("SENTINEL GET-MASTER-ADDR-BY-NAME {NAME}");
            Ok((sentinel.client()?.say(&ask)? == expected).then_some(()))
        })?;
    }
    until("the new primary to accept writes", || {
        let reply = replica.client()?.say("SET key value");
        Ok(reply.ok().filter(|reply| *reply == Value::ok()).map(drop))
    })?;
    ensure!(replica.client()?.say("GET key")?.text() == "value");
    Ok(())
}

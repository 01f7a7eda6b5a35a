//! The basics of replication with every poller, as primary and as replica.

use anyhow::{Result, ensure};
use dovetail_tests::dataset::{change, fill};
use dovetail_tests::each_poller;
use dovetail_tests::proxy::Proxy;
use dovetail_tests::replicas::{
    await_replication, ensure_same_digests, quick_replication, replicate_from,
};
use dovetail_tests::setup::Setup;

each_poller! {
    full_resync_partial_resync_and_promotion_work,
}

fn full_resync_partial_resync_and_promotion_work(setup: &Setup) -> Result<()> {
    // The writes while the replica is away must fit into the backlog, so make it larger than by default.
    let primary = quick_replication(setup.launch()).option("repl-backlog-size", "16mb");
    let primary = primary.start()?;
    let replica = setup.start()?;
    fill(&mut primary.client()?)?;
    let proxy = Proxy::to(primary.port())?;
    replicate_from(&replica, proxy.port())?;
    await_replication(&replica)?;
    change(&primary)?;
    ensure_same_digests(&[&primary, &replica])?;
    proxy.cut();
    let large = "large".repeat(1_000_000);
    primary.client()?.call(&["SET", "large", &large])?;
    ensure_same_digests(&[&primary, &replica])?;
    ensure!(primary.client()?.info()?.number("sync_partial_ok")? == 1);
    replica.client()?.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    replica.client()?.expect("SET key promoted", "+OK\r\n")?;
    replicate_from(&primary, replica.port())?;
    ensure_same_digests(&[&replica, &primary])
}

//! Nodes of a cluster that announce a host name in `cluster-announce-ip`.

use anyhow::{Result, ensure};
use dovetail_tests::{Node, Setup, one_poller, until};

fn start(setup: &Setup) -> Result<Node> {
    let launch = setup
        .launch()
        .option("cluster-announce-ip", "localhost")
        .option("repl-diskless-sync-delay", "0")
        // With this password, a node proves itself before a replica follows it.
        .option("user", "node on >secret +@all ~* &*")
        .option("masteruser", "node")
        .option("masterauth", "secret");
    let mut node = Node::new(&launch)?;
    node.enable_cluster()?;
    node.restart()?;
    Ok(node)
}

/// Waits until `server` is connected to `count` nodes, itself included, and knows all of them by name.
fn await_names(server: &Node, count: usize) -> Result<()> {
    let mut client = server.client()?;
    until("nodes with host names", || {
        let nodes = client.say("CLUSTER NODES")?.text();
        let is_ready = |line: &&str| {
            line.contains(" localhost:")
                && line.contains(" connected")
                && !line.contains("handshake")
        };
        Ok((nodes.lines().filter(is_ready).count() == count).then_some(()))
    })
}

fn nodes_and_clients_find_a_node_by_its_name(setup: &Setup) -> Result<()> {
    let (primary, other, mut replica) = (start(setup)?, start(setup)?, start(setup)?);

    // The last two learn of each other only by gossip, which has the name.
    primary.run("CLUSTER ADDSLOTSRANGE 0 16383")?;
    primary.meet(&other)?;
    primary.meet(&replica)?;
    for server in [&primary, &other, &replica] {
        await_names(server, 3)?;
    }

    let moved = format!("MOVED 12182 localhost:{}", primary.port());
    let mut client = other.client()?;
    until("a redirection to the name", || {
        Ok((client.say("GET foo")?.text() == moved).then_some(()))
    })?;

    replica.run(&format!("CLUSTER REPLICATE {}", primary.id()?))?;
    replica.await_field("master_link_status", "up")?;

    // After a restart, `nodes.conf` has nothing but names.
    replica.stop()?;
    let file = std::fs::read_to_string(replica.dir().join("nodes.conf"))?;
    ensure!(file.matches(" localhost:").count() == 3, "{file}");
    replica.restart()?;
    await_names(&replica, 3)?;
    replica.await_field("master_link_status", "up")
}

one_poller!(nodes_and_clients_find_a_node_by_its_name);

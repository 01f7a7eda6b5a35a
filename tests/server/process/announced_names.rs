//! Nodes of a cluster that announce a host name in `cluster-announce-ip`.

use anyhow::{Result, ensure};
use dovetail_tests::deadline::until;
use dovetail_tests::process::free_port;
use dovetail_tests::replicas::await_replication;
use dovetail_tests::{Launch, Server, Setup, one_poller};

fn node(setup: &Setup, bus_port: u16) -> Launch {
    setup
        .launch()
        .option("cluster-enabled", "yes")
        .option("cluster-port", &bus_port.to_string())
        .option("cluster-announce-ip", "localhost")
        .option("repl-diskless-sync-delay", "0")
        // With this password, a node proves itself before a replica follows it.
        .option("user", "node on >secret +@all ~* &*")
        .option("masteruser", "node")
        .option("masterauth", "secret")
}

/// Waits until `server` is connected to `count` nodes, itself included, and knows all of them by name.
fn await_names(server: &Server, count: usize) -> Result<()> {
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
    let bus_ports = [free_port()?, free_port()?, free_port()?];
    let primary = node(setup, bus_ports[0]).start()?;
    let other = node(setup, bus_ports[1]).start()?;
    let replica = node(setup, bus_ports[2]).start()?;

    // The last two learn of each other only by gossip, which has the name.
    let mut admin = primary.client()?;
    admin.expect("CLUSTER ADDSLOTSRANGE 0 16383", "+OK\r\n")?;
    for (server, bus_port) in [(&other, bus_ports[1]), (&replica, bus_ports[2])] {
        admin.expect(
            &format!("CLUSTER MEET 127.0.0.1 {} {bus_port}", server.port()),
            "+OK\r\n",
        )?;
    }
    for server in [&primary, &other, &replica] {
        await_names(server, 3)?;
    }

    let moved = format!("MOVED 12182 localhost:{}", primary.port());
    let mut client = other.client()?;
    until("a redirection to the name", || {
        Ok((client.say("GET foo")?.text() == moved).then_some(()))
    })?;

    let id = admin.say("CLUSTER MYID")?.text();
    replica
        .client()?
        .expect(&format!("CLUSTER REPLICATE {id}"), "+OK\r\n")?;
    await_replication(&replica)?;

    // After a restart, `nodes.conf` has nothing but names.
    let port = replica.port();
    let dir = dovetail_tests::durable::stop(replica)?;
    let file = std::fs::read_to_string(dir.path().join("nodes.conf"))?;
    ensure!(file.matches(" localhost:").count() == 3, "{file}");
    let mut replica = node(setup, bus_ports[2]).spawn_in(dir, port)?;
    replica.wait_ready()?;
    await_names(&replica, 3)?;
    await_replication(&replica)
}

one_poller!(nodes_and_clients_find_a_node_by_its_name);

//! What the tests of `quorum-members` add to the kit's [`Members`].

use anyhow::{Result, ensure};
use dovetail_tests::{Client, Launch, Members, Node, Value, eventually, until};

/// Adds timeouts that are so long that a slow machine causes no failover. The exit of a process needs no timeout.
pub(crate) fn patient(launch: Launch) -> Launch {
    launch
        .option("quorum-election-timeout-ms", "10000")
        .option("repl-ack-timeout-ms", "1000000")
}

/// The value of `quorum-members` for these nodes, with their public ports at `host`.
pub(crate) fn list(nodes: &[Node], host: &str) -> String {
    let entries: Vec<String> = nodes
        .iter()
        .map(|node| format!("{host}:{}", node.public_address().port()))
        .collect();
    entries.join(" ")
}

/// Starts members that announce no address, so each has to find its own entry in the list. The primary comes first.
pub(crate) fn start_unannounced(mut nodes: Vec<Node>, host: &str) -> Result<Members> {
    let list = list(&nodes, host);
    for node in &mut nodes {
        node.set_option("quorum-members", &list);
        node.spawn()?;
    }

    let mut members = Members { nodes };
    settle(&mut members)?;
    Ok(members)
}

/// Waits until the members are ready and all name their primary to clients, and moves that to the front.
pub(crate) fn settle(members: &mut Members) -> Result<()> {
    let primary = eventually(&members.nodes, || {
        let primary = members.await_ready()?;
        let port = members.nodes[primary].public_address().port().to_string();
        for member in &members.nodes {
            let named = member.run("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")?;
            let named_port = named.elements().get(1).map(Value::text);
            ensure!(named_port.as_ref() == Some(&port), "a member names {named}");
        }
        Ok(primary)
    })?;
    members.nodes.swap(0, primary);
    Ok(())
}

/// Waits until the server of one of the `clients` is the primary, and returns its index. It needs no new connection.
pub(crate) fn await_primary(clients: &mut [Client]) -> Result<usize> {
    let is_primary = |client: &mut Client| client.info()?.expect("quorum_state", "primary");
    until("a primary", || {
        Ok(clients
            .iter_mut()
            .position(|client| is_primary(client).is_ok()))
    })
}

//! A cluster as the watcher: two more primaries, which have one slot each and vote. It is armed by shortening the node timeout.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use dovetail_tests::process::ReservedPort;

use super::eventually;
use super::script::Validity;
use super::watcher::{DOWN_AFTER_MS, Watcher};
use crate::layout::Persistence;
use crate::node::Node;
use crate::script::Program;

/// No script takes this long.
const UNARMED_NODE_TIMEOUT_MS: u64 = 600_000;
const LAST_SLOT: usize = 16383;

pub(super) struct Cluster {
    /// Voter `n` has slot `n`. The shard of the script has all others.
    voters: [Node; 2],
    program: Program,
    validity: Validity,
    /// The port of the cluster bus, by the port for clients.
    bus_ports: BTreeMap<u16, ReservedPort>,
}

impl Cluster {
    pub(super) fn new(program: Program, validity: Validity) -> Result<Self> {
        Ok(Self {
            voters: [Node::new()?, Node::new()?],
            program,
            validity,
            bus_ports: BTreeMap::new(),
        })
    }

    /// Reserves a bus port for the node on `port`, and returns its directives.
    fn directives(&mut self, port: u16) -> Result<String> {
        let bus_port = ReservedPort::new()?;
        let validity_factor = match self.validity {
            // Data must not become too old because the machine is slow.
            Validity::RecentData => 1000,
            Validity::AnyData => 0,
        };
        // The barrier keeps the replicas from moving to the voters, which have none.
        let lines = format!(
            "cluster-enabled yes\n\
             cluster-port {}\n\
             cluster-node-timeout {UNARMED_NODE_TIMEOUT_MS}\n\
             cluster-replica-validity-factor {validity_factor}\n\
             cluster-migration-barrier 2\n",
            bus_port.number()
        );
        self.bus_ports.insert(port, bus_port);
        Ok(lines)
    }

    /// Introduces a node to the primary and the voters directly, because gossip is slow with a long node timeout.
    fn introduce(&self, node: &Node, primary: &Node) -> Result<()> {
        for port in self.with_voters(&[primary]).map(Node::port) {
            if port != node.port() {
                let bus_port = self.bus_ports[&port].number();
                node.ask(&format!("CLUSTER MEET 127.0.0.1 {port} {bus_port}"))?;
            }
        }
        Ok(())
    }

    fn set_node_timeout(&self, servers: &[&Node], millis: u64) -> Result<()> {
        for node in self.with_voters(servers) {
            node.ask(&format!("CONFIG SET cluster-node-timeout {millis}"))?;
        }
        Ok(())
    }

    fn with_voters<'a>(&'a self, servers: &[&'a Node]) -> impl Iterator<Item = &'a Node> {
        servers.iter().copied().chain(&self.voters)
    }
}

impl Watcher for Cluster {
    fn configure(&mut self, server: &Node) -> Result<()> {
        server.add_config(&self.directives(server.port())?)
    }

    fn start(&mut self, primary: &Node) -> Result<()> {
        for slot in 0..self.voters.len() {
            let directives = self.directives(self.voters[slot].port())?;
            let voter = &mut self.voters[slot];
            voter.configure(Persistence::Off, None)?;
            voter.add_config(&directives)?;
            voter.start(self.program, false)?;
            eventually(|| voter.ask(&format!("CLUSTER ADDSLOTS {slot}")))?;
        }
        let first_slot = self.voters.len();
        primary.ask(&format!("CLUSTER ADDSLOTSRANGE {first_slot} {LAST_SLOT}"))?;

        // Equal epochs would be resolved at some later time, perhaps during a failover.
        for (epoch, node) in (1..).zip(self.with_voters(&[primary])) {
            node.ask(&format!("CLUSTER SET-CONFIG-EPOCH {epoch}"))?;
        }
        self.voters
            .iter()
            .try_for_each(|voter| self.introduce(voter, primary))
    }

    fn crash(&mut self) -> Result<()> {
        self.voters.iter_mut().try_for_each(Node::kill)
    }

    fn restart(&mut self) -> Result<()> {
        self.voters
            .iter_mut()
            .try_for_each(|voter| voter.start(self.program, false))
    }

    fn attach(&self, replica: &Node, primary: &Node) -> Result<()> {
        self.introduce(replica, primary)?;
        let id = primary.ask("CLUSTER MYID")?.text();
        eventually(|| replica.ask(&format!("CLUSTER REPLICATE {id}"))).map(drop)
    }

    fn check_view(&self, servers: &[&Node]) -> Result<()> {
        let mut roles = Vec::new();
        for node in self.with_voters(servers) {
            let id = node.ask("CLUSTER MYID")?.text();
            roles.push((id, node.ask_info()?.get("role").to_owned()));
        }

        for node in self.with_voters(servers) {
            let (port, view) = (node.port(), node.ask("CLUSTER NODES")?.text());
            for (id, role) in &roles {
                ensure!(
                    flags(&view, id)? == role,
                    "port {port} does not take {id} for a healthy {role}:\n{view}"
                );
            }
            let state = node.ask("CLUSTER INFO")?.text();
            ensure!(
                state.contains("cluster_state:ok"),
                "port {port} reports that the cluster is down"
            );
        }
        Ok(())
    }

    fn accepts_restarted(&self, program: Program, has_keys: bool) -> bool {
        self.validity == Validity::AnyData && (has_keys || program == Program::Redis)
    }

    fn arm(&self, servers: &[&Node]) -> Result<()> {
        self.set_node_timeout(servers, DOWN_AFTER_MS)
    }

    /// A replica decides as soon as it knows of the failure.
    fn has_tried(&self, servers: &[&Node]) -> Result<bool> {
        for server in servers {
            if !server
                .ask("CLUSTER NODES")?
                .text()
                .contains(" master,fail ")
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn disarm(&self, servers: &[&Node]) -> Result<()> {
        self.set_node_timeout(servers, UNARMED_NODE_TIMEOUT_MS)
    }

    fn logs(&self) -> String {
        let logs = self.voters.iter().map(|voter| voter.end_of_log("a voter"));
        logs.collect()
    }
}

/// The flags of a node in a reply to `CLUSTER NODES`, without `myself`.
fn flags<'a>(view: &'a str, id: &str) -> Result<&'a str> {
    let line = view.lines().find(|line| line.starts_with(id));
    let flags = line.and_then(|line| line.split(' ').nth(2));
    let flags = flags.with_context(|| format!("{id} is missing in:\n{view}"))?;
    Ok(flags.trim_start_matches("myself,"))
}

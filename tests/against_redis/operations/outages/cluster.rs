//! A cluster as the watcher: two more primaries, which have one slot each and vote. It is armed by shortening the node timeout.

use anyhow::{Context, Result, ensure};
use dovetail_tests::Node;
use dovetail_tests::node::logs;

use super::eventually;
use super::script::Validity;
use super::watcher::{DOWN_AFTER_MS, Watcher};
use crate::files::{add_config, configure};
use crate::host::launch;
use crate::layout::Persistence;
use crate::script::{HOST_NAME, Program};

/// No script takes this long.
const UNARMED_NODE_TIMEOUT_MS: u64 = 600_000;
const LAST_SLOT: usize = 16383;

pub(super) struct Cluster {
    /// Voter `n` has slot `n`. The shard of the script has all others.
    voters: [Node; 2],
    validity: Validity,
    host: &'static str,
}

impl Cluster {
    pub(super) fn new(program: Program, validity: Validity, host: &'static str) -> Result<Self> {
        let voter = || {
            let mut voter = Node::new(&launch(program)?)?;
            configure(&voter, Persistence::Off, None)?;
            enable_cluster(&mut voter, validity, host)?;
            anyhow::Ok(voter)
        };
        let voters = [voter()?, voter()?];
        Ok(Self {
            voters,
            validity,
            host,
        })
    }

    /// Introduces a node to the primary and the voters directly, because gossip is slow with a long node timeout.
    fn introduce(&self, node: &Node, primary: &Node) -> Result<()> {
        self.with_voters(&[primary])
            .filter(|other| other.port() != node.port())
            .try_for_each(|other| node.meet(other))
    }

    fn set_node_timeout(&self, servers: &[&Node], millis: u64) -> Result<()> {
        for node in self.with_voters(servers) {
            node.run(&format!("CONFIG SET cluster-node-timeout {millis}"))?;
        }
        Ok(())
    }

    fn with_voters<'a>(&'a self, servers: &[&'a Node]) -> impl Iterator<Item = &'a Node> {
        servers.iter().copied().chain(&self.voters)
    }
}

impl Watcher for Cluster {
    fn configure(&self, server: &mut Node) -> Result<()> {
        enable_cluster(server, self.validity, self.host)
    }

    fn start(&mut self, primary: &Node) -> Result<()> {
        self.restart()?;
        for (slot, voter) in self.voters.iter().enumerate() {
            voter.run(&format!("CLUSTER ADDSLOTS {slot}"))?;
        }
        let first_slot = self.voters.len();
        primary.run(&format!("CLUSTER ADDSLOTSRANGE {first_slot} {LAST_SLOT}"))?;

        // Equal epochs would be resolved at some later time, perhaps during a failover.
        for (epoch, node) in (1..).zip(self.with_voters(&[primary])) {
            node.run(&format!("CLUSTER SET-CONFIG-EPOCH {epoch}"))?;
        }
        self.voters
            .iter()
            .try_for_each(|voter| self.introduce(voter, primary))
    }

    fn crash(&mut self) -> Result<()> {
        self.voters.iter_mut().try_for_each(Node::kill)
    }

    fn restart(&mut self) -> Result<()> {
        self.voters.iter_mut().try_for_each(Node::restart)
    }

    fn attach(&self, replica: &Node, primary: &Node) -> Result<()> {
        self.introduce(replica, primary)?;
        let id = primary.id()?;
        eventually(|| replica.run(&format!("CLUSTER REPLICATE {id}"))).map(drop)
    }

    fn check_view(&self, servers: &[&Node]) -> Result<()> {
        let mut roles = Vec::new();
        for node in self.with_voters(servers) {
            let info = node.client()?.info_of("replication")?;
            roles.push((node.id()?, info.text("role")?.to_owned()));
        }

        for node in self.with_voters(servers) {
            let (port, view) = (node.port(), node.run("CLUSTER NODES")?.text());
            for (id, role) in &roles {
                ensure!(
                    flags(&view, id)? == role,
                    "port {port} does not take {id} for a healthy {role}:\n{view}"
                );
            }
            let state = node.client()?.cluster_info()?;
            ensure!(
                state.text("cluster_state")? == "ok",
                "port {port} reports that the cluster is down"
            );
        }
        Ok(())
    }

    /// With the long node timeout, no node counts as down.
    fn check_gone(&self, _port: u16) -> Result<()> {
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
                .run("CLUSTER NODES")?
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
        format!("\nthe voters:{}", logs(&self.voters))
    }
}

fn enable_cluster(node: &mut Node, validity: Validity, host: &str) -> Result<()> {
    let validity_factor = match validity {
        // Data must not become too old because the machine is slow.
        Validity::RecentData => 1000,
        Validity::AnyData => 0,
    };
    // The barrier keeps the replicas from moving to the voters, which have none.
    let lines = format!(
        "cluster-node-timeout {UNARMED_NODE_TIMEOUT_MS}\n\
         cluster-replica-validity-factor {validity_factor}\n\
         cluster-migration-barrier 99\n"
    );
    add_config(node, &lines)?;
    if host == HOST_NAME {
        add_config(node, &format!("cluster-announce-ip {host}\n"))?;
    }
    node.enable_cluster()
}

/// The flags of a node in a reply to `CLUSTER NODES`, without `myself`.
fn flags<'a>(view: &'a str, id: &str) -> Result<&'a str> {
    let line = view.lines().find(|line| line.starts_with(id));
    let flags = line.and_then(|line| line.split(' ').nth(2));
    let flags = flags.with_context(|| format!("{id} is missing in:\n{view}"))?;
    Ok(flags.trim_start_matches("myself,"))
}

//! A single sentinel as the watcher. It is armed by lowering its quorum from 2, which it cannot reach, to 1.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use dovetail_tests::Value;

use super::watcher::{DOWN_AFTER_MS, Watcher};
use crate::node::Node;
use crate::script::Program;

/// Shorter periods save time. A busy machine must not cause TILT, in which a sentinel does nothing for 30 seconds.
const SET_TIMERS: &str = "SENTINEL DEBUG info-period 500 publish-period 250 tilt-trigger 600000";
/// A replica that has missed a failover is reconfigured after this time.
const FAILOVER_TIMEOUT_MS: u64 = 5000;

pub(super) struct Sentinel {
    node: Node,
    program: Program,
}

/// What the sentinel knows about a server.
type Fields = BTreeMap<String, String>;

impl Sentinel {
    pub(super) fn new(program: Program) -> Result<Self> {
        let node = Node::new()?;
        Ok(Self { node, program })
    }

    fn known_servers(&self) -> Result<Vec<Fields>> {
        let primary = self.node.ask("SENTINEL MASTER db")?;
        let replicas = self.node.ask("SENTINEL REPLICAS db")?;
        let servers = replicas.elements().iter().chain([&primary]);
        Ok(servers.map(fields).collect())
    }
}

impl Watcher for Sentinel {
    fn configure(&mut self, _server: &Node) -> Result<()> {
        Ok(())
    }

    fn start(&mut self, primary: &Node) -> Result<()> {
        let port = primary.port();
        self.node.add_config(&format!(
            "bind 127.0.0.1\n\
             sentinel monitor db 127.0.0.1 {port} 2\n\
             sentinel down-after-milliseconds db {DOWN_AFTER_MS}\n\
             sentinel failover-timeout db {FAILOVER_TIMEOUT_MS}\n"
        ))?;
        self.restart()
    }

    fn crash(&mut self) -> Result<()> {
        self.node.kill()
    }

    fn restart(&mut self) -> Result<()> {
        self.node.start_sentinel(self.program)?;
        self.node.ask(SET_TIMERS).map(drop)
    }

    fn attach(&self, replica: &Node, primary: &Node) -> Result<()> {
        replica.ask(&format!("REPLICAOF 127.0.0.1 {}", primary.port()))?;
        replica.ask("CONFIG REWRITE").map(drop)
    }

    fn check_view(&self, servers: &[&Node]) -> Result<()> {
        let known = self.known_servers()?;
        for server in servers {
            let (port, info) = (server.port(), server.ask_info()?);
            let seen = known
                .iter()
                .find(|seen| seen["runid"] == info.get("run_id"));
            let seen = seen.with_context(|| format!("the sentinel does not know port {port}"))?;

            let is_seen_connected = seen.get("master-link-status").is_some_and(|it| it == "ok");
            let is_connected = info.get("master_link_status") == "up";
            ensure!(
                seen["flags"] == info.get("role") && is_seen_connected == is_connected,
                "the sentinel has an outdated view of port {port}: {seen:?}"
            );
        }
        Ok(())
    }

    fn accepts_restarted(&self, _program: Program, has_keys: bool) -> bool {
        has_keys || self.program == Program::Redis
    }

    fn arm(&self, _servers: &[&Node]) -> Result<()> {
        self.node.ask("SENTINEL SET db quorum 1").map(drop)
    }

    fn has_tried(&self, _servers: &[&Node]) -> Result<bool> {
        Ok(self.node.log().contains("-failover-abort-no-good-slave"))
    }

    fn disarm(&self, _servers: &[&Node]) -> Result<()> {
        self.node.ask("SENTINEL SET db quorum 2").map(drop)
    }

    fn logs(&self) -> String {
        self.node.end_of_log("the sentinel")
    }
}

fn fields(reply: &Value) -> Fields {
    let pairs = reply.elements().as_chunks::<2>().0.iter();
    pairs.map(|pair| (pair[0].text(), pair[1].text())).collect()
}

//! A single sentinel as the watcher. It is armed by lowering its quorum from 2, which it cannot reach, to 1.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use dovetail_tests::node::logs;
use dovetail_tests::{Node, Value};

use super::watcher::{DOWN_AFTER_MS, Watcher};
use crate::files::add_config;
use crate::host::launch;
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
        let node = Node::new(&launch(program)?.flag("sentinel"))?;
        Ok(Self { node, program })
    }

    fn known_servers(&self) -> Result<Vec<Fields>> {
        let primary = self.node.run("SENTINEL MASTER db")?;
        let replicas = self.node.run("SENTINEL REPLICAS db")?;
        let servers = replicas.elements().iter().chain([&primary]);
        Ok(servers.map(fields).collect())
    }
}

impl Watcher for Sentinel {
    fn configure(&self, _server: &mut Node) -> Result<()> {
        Ok(())
    }

    fn start(&mut self, primary: &Node) -> Result<()> {
        let port = primary.port();
        let file = format!(
            "bind 127.0.0.1\n\
             sentinel monitor db 127.0.0.1 {port} 2\n\
             sentinel down-after-milliseconds db {DOWN_AFTER_MS}\n\
             sentinel failover-timeout db {FAILOVER_TIMEOUT_MS}\n"
        );
        add_config(&self.node, &file)?;
        self.restart()
    }

    fn crash(&mut self) -> Result<()> {
        self.node.kill()
    }

    fn restart(&mut self) -> Result<()> {
        self.node.restart()?;
        self.node.run(SET_TIMERS).map(drop)
    }

    fn attach(&self, replica: &Node, primary: &Node) -> Result<()> {
        replica.run(&format!("REPLICAOF 127.0.0.1 {}", primary.port()))?;
        replica.run("CONFIG REWRITE").map(drop)
    }

    fn check_view(&self, servers: &[&Node]) -> Result<()> {
        let known = self.known_servers()?;
        for server in servers {
            let (port, info) = (server.port(), server.client()?.info_of("default")?);
            let run_id = info.text("run_id")?;
            let seen = known.iter().find(|seen| seen["runid"] == run_id);
            let seen = seen.with_context(|| format!("the sentinel does not know port {port}"))?;

            let is_seen_connected = seen.get("master-link-status").is_some_and(|it| it == "ok");
            let is_connected = info.get("master_link_status") == Some("up");
            ensure!(
                seen["flags"] == info.text("role")? && is_seen_connected == is_connected,
                "the sentinel has an outdated view of port {port}: {seen:?}"
            );
        }
        Ok(())
    }

    fn accepts_restarted(&self, _program: Program, has_keys: bool) -> bool {
        has_keys || self.program == Program::Redis
    }

    fn arm(&self, _servers: &[&Node]) -> Result<()> {
        self.node.run("SENTINEL SET db quorum 1").map(drop)
    }

    fn has_tried(&self, _servers: &[&Node]) -> Result<bool> {
        Ok(self.node.log().contains("-failover-abort-no-good-slave"))
    }

    fn disarm(&self, _servers: &[&Node]) -> Result<()> {
        self.node.run("SENTINEL SET db quorum 2").map(drop)
    }

    fn logs(&self) -> String {
        format!("\nthe sentinel:{}", logs([&self.node]))
    }
}

fn fields(reply: &Value) -> Fields {
    let pairs = reply.elements().as_chunks::<2>().0.iter();
    pairs.map(|pair| (pair[0].text(), pair[1].text())).collect()
}

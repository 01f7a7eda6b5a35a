//! A single sentinel as the watcher. It is armed by lowering its quorum from 2, which it cannot reach, to 1.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use dovetail_tests::node::logs;
use dovetail_tests::{Node, Value};

use super::watcher::{DOWN_AFTER_MS, Watcher};
use crate::files::add_config;
use crate::host::launch;
use crate::script::{HOST_NAME, Program};

/// Shorter periods save time. A busy machine must not cause TILT, in which a sentinel does nothing for 30 seconds.
const SET_TIMERS: &str = "SENTINEL DEBUG info-period 500 publish-period 250 tilt-trigger 600000";
/// A replica that has missed a failover is reconfigured after this time.
const FAILOVER_TIMEOUT_MS: u64 = 5000;

pub(super) struct Sentinel {
    node: Node,
    program: Program,
    host: &'static str,
}

/// What the sentinel knows about a server.
type Fields = BTreeMap<String, String>;

impl Sentinel {
    pub(super) fn new(program: Program, host: &'static str) -> Result<Self> {
        let node = Node::new(&launch(program)?.flag("sentinel"))?;
        Ok(Self {
            node,
            program,
            host,
        })
    }

    fn known_servers(&self) -> Result<Vec<Fields>> {
        let primary = self.node.run("SENTINEL MASTER db")?;
        let replicas = self.node.run("SENTINEL REPLICAS db")?;
        let servers = replicas.elements().iter().chain([&primary]);
        Ok(servers.map(fields).collect())
    }
}

impl Watcher for Sentinel {
    fn configure(&self, server: &mut Node) -> Result<()> {
        add_config(server, &format!("replica-announce-ip {}\n", self.host))
    }

    fn start(&mut self, primary: &Node) -> Result<()> {
        let (host, port) = (self.host, primary.port());
        let uses_names = if host == HOST_NAME { "yes" } else { "no" };
        let file = format!(
            "bind 127.0.0.1\n\
             sentinel resolve-hostnames {uses_names}\n\
             sentinel announce-hostnames {uses_names}\n\
             sentinel monitor db {host} {port} 2\n\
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
        replica.run(&format!("REPLICAOF {} {}", self.host, primary.port()))?;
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

    fn check_gone(&self, port: u16) -> Result<()> {
        let known = self.known_servers()?;
        let gone = known.iter().find(|seen| seen["port"] == port.to_string());
        let down_ms = gone.and_then(|gone| gone.get("s-down-time"));
        let down_ms: u64 = down_ms.context("it does not count as down")?.parse()?;

        let primary = fields(&self.node.run("SENTINEL MASTER db")?);
        let info_age_ms: u64 = primary["info-refresh"].parse()?;
        ensure!(info_age_ms < down_ms, "the primary has not answered since");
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

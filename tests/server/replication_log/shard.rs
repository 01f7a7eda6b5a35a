//! Three servers under `replication-mode quorum`, whose primary the test nominates.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::durable::aof_folder;
use dovetail_tests::process::tail;
use dovetail_tests::proxy::Proxy;
use dovetail_tests::{Launch, Node, Server, eventually, until};

use crate::group::set_silent;
use crate::kafka::run;
use crate::log::copy_folder;

pub(crate) const COPIES: usize = 3;

pub(crate) struct Shard {
    nodes: Vec<Node>,
    /// The replicas reach each server through its door. Clients and the log do not.
    doors: Vec<Proxy>,
    /// The index of the server that was nominated last.
    pub(crate) leader: usize,
}

impl Shard {
    /// Starts a server with each of `launches`. The first one is the primary.
    pub(crate) fn start(launches: [Launch; COPIES]) -> Result<Self> {
        let mut shard = Self {
            nodes: Vec::new(),
            doors: Vec::new(),
            leader: 0,
        };
        for (index, launch) in launches.into_iter().enumerate() {
            let launch = launch
                .option("replication-mode", "quorum")
                .option("repl-ack-timeout-ms", "60000")
                .option("appendonly", "yes")
                .option("appendfsync", "always");
            let mut node = Node::new(&launch)?;
            let door = Proxy::to(node.port())?;
            node.set_public_address((Ipv4Addr::LOCALHOST, door.port()).into());
            shard.nodes.push(node);
            shard.doors.push(door);
            shard.restart(index)?;
        }

        shard.await_votes()?;
        shard.write("SET founded 1")?;
        Ok(shard)
    }

    pub(crate) fn server(&self, index: usize) -> &Server {
        self.nodes[index]
            .server()
            .expect("the shard takes no node down")
    }

    pub(crate) fn primary(&self) -> &Server {
        self.server(self.leader)
    }

    /// The indexes of the two other servers.
    pub(crate) const fn replicas(&self) -> [usize; 2] {
        [(self.leader + 1) % COPIES, (self.leader + 2) % COPIES]
    }

    /// Whether the server `index` and its replicas get nothing from each other.
    pub(crate) fn set_cut_off(&self, index: usize, is_cut_off: bool) {
        set_silent(&self.doors[index], is_cut_off);
    }

    /// Makes `index` the primary, and `voter` its replica. Returns when they have acknowledged a write.
    pub(crate) fn elect(&mut self, index: usize, voter: usize) -> Result<()> {
        self.leader = index;
        let mut client = self.primary().client()?;
        client.expect("REPLICAOF NO ONE", "+OK\r\n")?;
        self.join(voter)?;
        self.write("SET elected 1")
    }

    /// Points the server `index` at the primary.
    pub(crate) fn join(&self, index: usize) -> Result<()> {
        self.nodes[index].follow(self.nodes[self.leader].public_address())
    }

    /// Gives all servers this directive for their next start.
    pub(crate) fn add_option(&mut self, name: &str, value: &str) {
        for node in &mut self.nodes {
            node.set_option(name, value);
        }
    }

    /// Kills the server `index`, unless it has ended, and starts it with its files and in its present role.
    pub(crate) fn restart(&mut self, index: usize) -> Result<()> {
        let primary = format!("127.0.0.1 {}", self.doors[self.leader].port());
        let node = &mut self.nodes[index];
        let mut launch = node.launch().clone().without("replicaof");
        if index != self.leader {
            launch = launch.option("replicaof", &primary);
        }
        node.set_launch(&launch);
        node.restart()
    }

    /// Ends all servers with `signal`, and starts them again with `leader` as the primary.
    pub(crate) fn restart_all(&mut self, signal: &str, leader: usize) -> Result<()> {
        self.end_all(signal)?;
        self.leader = leader;
        (0..COPIES).try_for_each(|index| self.restart(index))
    }

    fn end_all(&mut self, signal: &str) -> Result<()> {
        let [first, second] = self.replicas();
        for index in [self.leader, first, second] {
            let server = self.nodes[index].server_mut()?;
            server.signal(signal)?;
            server.wait_exit()?;
        }
        Ok(())
    }

    /// Gives each server the AOF in `backup`, after it has lost the files that match the shell patterns in `removed`.
    pub(crate) fn restore(&mut self, backup: &Path, removed: &str) -> Result<()> {
        self.end_all("KILL")?;
        for node in &self.nodes {
            let mut remove = Command::new("sh");
            remove.args(["-c", &format!("rm -r {removed}")]);
            run(remove.current_dir(node.dir()))?;
            copy_folder(backup, &aof_folder(node.dir()))?;
        }

        (0..COPIES).try_for_each(|index| self.restart(index))
    }

    /// Repeats a `SET` until the primary acknowledges it.
    pub(crate) fn write(&self, request: &str) -> Result<()> {
        let primary = &self.nodes[self.leader];
        eventually([primary], || primary.run(request).map(drop))
    }

    /// Waits until each server has a vote, and would keep it in a restart.
    pub(crate) fn await_votes(&self) -> Result<()> {
        for index in self.replicas() {
            self.nodes[index].await_field("master_link_status", "up")?;
        }
        for node in &self.nodes {
            node.await_field("quorum_has_vote", "1")?;
            node.await_field("quorum_durable", "1")?;
        }
        Ok(())
    }

    /// Waits until both replicas have all writes so far on their disks.
    pub(crate) fn await_copies(&self) -> Result<()> {
        let mut client = self.primary().client()?;
        client.expect("SET copied 1", "+OK\r\n")?;
        let reply = client.say("WAITAOF 1 2 0")?;
        ensure!(!reply.is_error(), "{reply}");
        Ok(())
    }

    /// Waits until a `follower` of the log has the data of the primary. Their offsets differ by the last heartbeats.
    pub(crate) fn await_same_data(&self, follower: &Server) -> Result<()> {
        let digest = |server: &Server| anyhow::Ok(server.client()?.say("DEBUG DIGEST")?.text());
        let wanted = digest(self.primary())?;
        let reached = until("the data of the primary", || {
            Ok((digest(follower)? == wanted).then_some(()))
        });
        reached.with_context(|| tail(&follower.log()))
    }
}

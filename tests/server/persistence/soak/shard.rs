//! A primary and its replicas, each of which follows another server through a link that a fault can cut.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::proxy::{Direction, Proxy};

use super::node::{Node, wait_for_progress, wait_until};
use super::round::Round;

/// The positions of the servers that the faults hit.
pub(super) const PRIMARY: usize = 0;
pub(super) const REPLICA: usize = 1;

/// A replica stays down if it has spent this long neither connected nor in a resync. It retries every second.
const DOWN_MAX: Duration = Duration::from_secs(90);
/// No fault needs this many full resyncs, so a replica that causes them is in a loop.
const COPIES_MAX: u64 = 10;

struct Link {
    /// The position of the server that the replica follows.
    upstream: usize,
    proxy: Proxy,
}

pub(super) struct Shard<'a> {
    round: &'a Round,
    /// The primary comes first, and each replica comes after the server that it follows.
    pub(super) nodes: Vec<Node>,
    /// The link of each node but the primary.
    links: Vec<Link>,
}

impl<'a> Shard<'a> {
    /// Starts a primary, and for each of the `upstreams`, a replica of the server at that position.
    pub(super) fn start(round: &'a Round, upstreams: &[usize]) -> Result<Self> {
        let launch = (round.launch()?)
            .option("repl-backlog-size", "16kb")
            .option("repl-diskless-sync-delay", "0")
            .option("recover-from-replica", "yes")
            .option("quorum-replica-reads", "yes");
        let mut nodes = vec![Node::start("A", &launch, round)?];

        let mut links = Vec::new();
        for (&upstream, name) in upstreams.iter().zip(["B", "C", "D"]) {
            let proxy = Proxy::to(nodes[upstream].port())?;
            let address = format!("127.0.0.1 {}", proxy.port());
            let launch = launch.clone().option("replicaof", &address);
            nodes.push(Node::start(name, &launch, round)?);
            links.push(Link { upstream, proxy });
        }

        let mut shard = Self {
            round,
            nodes,
            links,
        };
        shard.write_roles();
        Ok(shard)
    }

    /// Configures each server to keep its role after a restart.
    fn write_roles(&mut self) {
        // The primary announces the port at which its replica knows it, which here is that of the proxy.
        // In a quorum, each member must announce its real port.
        let public_port = self.proxy(REPLICA).port().to_string();
        let announced = (!self.round.has_quorum()).then_some(public_port.as_str());
        (self.primary()).set_for_next_start("replica-announce-port", announced);
        self.primary().set_for_next_start("replicaof", None);

        for (replica, link) in self.nodes[REPLICA..].iter_mut().zip(&self.links) {
            let address = format!("127.0.0.1 {}", link.proxy.port());
            replica.set_for_next_start("replicaof", Some(&address));
            replica.set_for_next_start("replica-announce-port", None);
        }
    }

    pub(super) fn primary(&mut self) -> &mut Node {
        &mut self.nodes[PRIMARY]
    }

    pub(super) fn replica(&mut self) -> &mut Node {
        &mut self.nodes[REPLICA]
    }

    pub(super) fn replicas(&mut self) -> &mut [Node] {
        &mut self.nodes[REPLICA..]
    }

    /// The proxy through which the replica at this position follows.
    pub(super) fn proxy(&self, replica: usize) -> &Proxy {
        &self.links[replica - 1].proxy
    }

    /// Cuts the link of a replica, and refuses its connections until [`Self::heal`].
    pub(super) fn isolate(&self, replica: usize) {
        self.proxy(replica).refuse(true);
        self.proxy(replica).cut();
    }

    pub(super) fn heal(&self, replica: usize) {
        self.proxy(replica).refuse(false);
    }

    /// The number of servers that need a full resync if [`REPLICA`] does: itself and those that follow it.
    pub(super) fn copies_per_replacement(&self) -> u64 {
        let followers = self.links.iter().filter(|link| link.upstream == REPLICA);
        1 + followers.count() as u64
    }

    /// Sends a running replica the address of its link.
    pub(super) fn attach(&self, replica: usize) -> Result<()> {
        let command = format!("REPLICAOF 127.0.0.1 {}", self.proxy(replica).port());
        self.nodes[replica].run(&command).map(drop)
    }

    /// Promotes [`REPLICA`]. The old primary, which must be down, takes its position, and follows it from its next start.
    pub(super) fn promote_replica(&mut self) -> Result<()> {
        self.nodes.swap(PRIMARY, REPLICA);
        self.primary().run("REPLICAOF NO ONE")?;

        for replica in REPLICA..self.nodes.len() {
            let link = &mut self.links[replica - 1];
            link.proxy = Proxy::to(self.nodes[link.upstream].port())?;
            if replica != REPLICA {
                self.attach(replica)?;
            }
        }
        self.write_roles();
        self.await_writable()
    }

    /// The number of full resyncs that all servers have begun to serve since the start of the round.
    pub(super) fn full_resyncs(&self) -> Result<u64> {
        self.nodes.iter().map(Node::full_resyncs).sum()
    }

    /// The replication offset of the server that is furthest behind.
    pub(super) fn lowest_offset(&self) -> Result<u64> {
        let offsets: Result<Vec<_>> = self.nodes.iter().map(Node::offset).collect();
        offsets?.into_iter().min().context("the shard has servers")
    }

    /// Waits until the running replicas of a primary that has ended notice it. Returns the highest offset that they have got.
    pub(super) fn offset_after_loss_of_primary(&mut self) -> Result<u64> {
        let mut highest = 0;
        for (replica, link) in self.nodes[REPLICA..].iter_mut().zip(&self.links) {
            if link.upstream != PRIMARY || replica.has_ended()? {
                continue;
            }
            wait_until("the end of a link", || {
                Ok(replica.info("replication")?.text("master_link_status")? == "down")
            })?;
            highest = highest.max(
                replica
                    .info("replication")?
                    .number("slave_read_repl_offset")?,
            );
        }
        Ok(highest)
    }

    /// Waits until a replica is connected, for as long as its resync makes progress. Calls `meanwhile` at each look.
    pub(super) fn await_link_with(
        &mut self,
        replica: usize,
        mut meanwhile: impl FnMut(&Self) -> Result<()>,
    ) -> Result<()> {
        let upstream = self.links[replica - 1].upstream;
        let earlier_copies = self.nodes[upstream].full_resyncs()?;
        let earlier_offset = self.nodes[upstream].offset()?;
        let name = self.nodes[replica].name();
        let mut down_time = Duration::ZERO;
        let mut last_look = Instant::now();

        wait_for_progress(&format!("the link of {name}"), || {
            let written = self.nodes[upstream]
                .offset()?
                .saturating_sub(earlier_offset);
            self.nodes[upstream].limits().allow_waiting_writes(written);
            self.nodes[upstream].check()?;
            self.nodes[replica].check()?;
            let own = self.nodes[replica].info("replication persistence")?;
            if own.text("master_link_status")? == "up" {
                return Ok(None);
            }
            meanwhile(self)?;

            let served = self.nodes[upstream].info("replication")?;
            let is_in_resync = own.number("master_sync_in_progress")? == 1
                || own.number("loading")? == 1
                || served
                    .replicas()
                    .any(|it| it.get("state") == Some("wait_bgsave"));
            if !is_in_resync {
                // If this thread has stalled, the replica may not have had a chance either.
                down_time += last_look.elapsed().min(Duration::from_secs(1));
            }
            last_look = Instant::now();

            let copies = self.nodes[upstream].full_resyncs()? - earlier_copies;
            ensure!(
                down_time < DOWN_MAX && copies < COPIES_MAX,
                "the replica {name} stays down, after {copies} full resyncs"
            );
            // A handshake or a heartbeat is no progress.
            let carried = self.proxy(replica).carried_by_all(Direction::FromServer);
            let loaded = own.get("loading_loaded_bytes").unwrap_or("0");
            Ok(Some((carried >> 16) + loaded.parse::<u64>()?))
        })
    }

    pub(super) fn await_link(&mut self, replica: usize) -> Result<()> {
        self.await_link_with(replica, |_| Ok(()))
    }

    fn await_writable(&mut self) -> Result<()> {
        wait_until("the primary accepts writes", || {
            self.primary().check()?;
            Ok(!self.primary().ask("DEL probe")?.is_error())
        })
    }

    /// Waits until all replicas have all writes, and the shard can survive the next fault. No client may be running.
    pub(super) fn await_recovery(&mut self) -> Result<()> {
        for replica in REPLICA..self.nodes.len() {
            self.await_link(replica)?;
        }
        self.await_writable()?;

        let position = |node: &Node| -> Result<_> {
            let info = node.info("replication")?;
            Ok((
                info.text("master_replid")?.to_owned(),
                info.number("master_repl_offset")?,
            ))
        };
        for replica in REPLICA..self.nodes.len() {
            wait_for_progress("a replica has all writes", || {
                self.await_link(replica)?;
                let reached = position(&self.nodes[replica])?;
                let is_behind = reached != position(&self.nodes[PRIMARY])?;
                Ok(is_behind.then_some(reached.1 >> 16))
            })?;
            // A crash before the end of the rewrite that follows a full resync would need another one.
            self.nodes[replica].await_no_rewrite()?;
        }

        if self.round.has_quorum() {
            self.await_votes()?;
        }
        Ok(())
    }

    /// Waits until the primary and its own replicas are the members of the quorum, and each has its vote.
    fn await_votes(&self) -> Result<()> {
        let is_member = |&at: &usize| at == PRIMARY || self.links[at - 1].upstream == PRIMARY;
        for member in (0..self.nodes.len()).filter(is_member) {
            let node = &self.nodes[member];
            wait_until(&format!("the vote of {}", node.name()), || {
                let info = node.info("replication")?;
                let members = info.text("quorum_members")?;
                let is_founded = !members.starts_with('!');
                let is_listed = members.contains(info.text("quorum_id")?);
                Ok(is_founded && is_listed && info.number("quorum_has_vote")? == 1)
            })?;
        }
        Ok(())
    }
}

//! The replicas of a deployment and the network between the servers: starts them for a value of `ack`, and promotes one.
//!
//! All that leaves the primary for a replica or for the emulated broker passes a proxy with a fixed delay. The primary's
//! machine "fails" when that proxy drops the data in flight; the kernel would still deliver what a killed process has sent.
//! The client of a real broker and an outside link make their own connections, so they get no proxy.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Result, bail, ensure};
use dovetail_testkit::process::TempDir;
use dovetail_testkit::proxy::{Direction, Proxy, ProxyConditions};
use dovetail_testkit::{Cluster, Members, Node, Replicated, eventually};

use super::ack::{self, Route};
use super::process::Server;
use super::setup::Setup;
use super::systems::{Kind, System};
use super::testbed::Testbed;
use super::{broker, followers};
use crate::load::Client;
use crate::record::Row;

/// The note of a mode that guarantees to keep acknowledged writes.
pub(crate) const LINEARIZABLE: &str = "linearizable";
/// The note of a mode whose changes pass no proxy.
pub(crate) const UNDELAYED: &str = "`delay` does not apply, and no data in flight is dropped";

/// The option that starts a full resync at once, without waiting for more replicas.
pub(crate) const NO_SYNC_DELAY: [&str; 2] = ["--repl-diskless-sync-delay", "0"];

/// A follower that gets nothing for so long, beyond the delay of the network, counts as having all that it can get.
const QUIET: Duration = Duration::from_millis(30);

#[derive(Debug)]
pub(crate) struct Replicas {
    /// Empty if no server can follow the link.
    pub(crate) nodes: Vec<Node>,
    pub(super) of_primary: System,
    pub(super) of_replica: System,
    count: usize,
    pub(super) route: Route,
    is_linearizable: bool,
    network: Network,
    _emulated_broker: Option<Server>,
    /// The folder that the servers share for an outside link.
    link_folder: Option<TempDir>,
}

#[derive(Debug)]
struct Network {
    /// `None` for direct connections.
    delay: Option<Duration>,
    /// The first carries all that the primary sends.
    proxies: Vec<Proxy>,
}

impl Network {
    /// The address at which another server reaches `node`.
    fn path_to(&mut self, node: &Node) -> Result<SocketAddr> {
        let Some(delay) = self.delay else {
            return Ok(node.public_address());
        };
        let proxy = Proxy::with_delay(node.port(), delay)?;
        let addr = addr_of(&proxy);
        self.proxies.push(proxy);
        Ok(addr)
    }
}

impl Replicas {
    /// Chooses the options of the servers, and starts an emulated broker if they need one. `None` without replication.
    pub(super) fn plan(
        system: &System,
        testbed: &Testbed,
        setup: &Setup,
        shards: u16,
    ) -> Result<Option<Self>> {
        if ack::of(system).is_none() && setup.replicas.is_none() && setup.delay.is_none() {
            return Ok(None);
        }
        let count = setup.replicas.unwrap_or(ack::REPLICAS);
        let route = ack::route(system);
        ensure!(
            route == Route::Direct || matches!(system.kind, Kind::Dovetail(_)),
            "not supported: only Dovetail has this kind of replication"
        );
        ensure!(count > 0 || !ack::waits(system), "WAIT needs a replica");
        if shards > 0 {
            ensure_fit_for_cluster(system, setup)?;
        }

        let system = &system.with_options(NO_SYNC_DELAY);
        let mut network = Network {
            delay: setup.delay,
            proxies: Vec::new(),
        };
        let mut emulated_broker = None;
        let for_all = |system: System| (system.clone(), system);
        let (of_primary, of_replica) = match (route, &setup.broker) {
            (Route::Direct, _) => for_all(ack::configured(system, count)?),
            (Route::Members, _) => {
                ack::ensure_durable(system)?;
                for_all(system.clone())
            }
            (Route::Log, None) => {
                let command = system.command.iter().map(String::as_str);
                let plain = System::new("broker", system.kind.clone(), command);
                let server = Server::start(&plain, testbed.scratch()?, testbed.pinning.client)?;
                let node = emulated_broker.insert(server).node();
                (
                    broker::connected(system, network.path_to(node)?)?,
                    broker::connected(system, network.path_to(node)?)?,
                )
            }
            (Route::Log, Some(url)) => {
                // A primary would adopt the data that an earlier trial has left under the same name.
                let name = format!("dovetail-bench-{}", UNIX_EPOCH.elapsed()?.as_micros());
                let options = ["--replication-log", url, "--replication-log-name", &name];
                for_all(system.with_options(options))
            }
            (Route::Outside, _) => for_all(ack::with_link(system)),
        };
        Ok(Some(Self {
            nodes: Vec::new(),
            of_primary,
            of_replica,
            count,
            route,
            is_linearizable: false,
            network,
            _emulated_broker: emulated_broker,
            link_folder: None,
        }))
    }

    /// Starts `primary` and its replicas, and returns the primary.
    pub(super) fn start(&mut self, mut primary: Node, testbed: &Testbed) -> Result<Node> {
        let mut replicas = testbed.replicas(&self.of_replica, self.count)?;
        let group = match self.route {
            Route::Direct => {
                primary.set_public_address(self.network.path_to(&primary)?);
                Replicated::of(primary, replicas)?
            }
            Route::Members => {
                replicas.insert(0, primary);
                self.start_members(replicas)?
            }
            Route::Log => followers::start(primary, replicas)?,
            Route::Outside => {
                let folder =
                    followers::share_folder(&self.of_primary, testbed, &mut primary, &mut replicas);
                self.link_folder = Some(folder?);
                followers::start(primary, replicas)?
            }
        };
        if matches!(self.route, Route::Direct | Route::Members) {
            await_writes(&group)?;
        }

        self.is_linearizable = is_linearizable(&group.primary)?;
        self.nodes = group.replicas;
        Ok(group.primary)
    }

    /// Starts a cluster in which each of `primaries` has replicas, and returns the primaries.
    pub(super) fn start_cluster(
        &mut self,
        mut primaries: Vec<Node>,
        slots: &[RangeInclusive<u16>],
        testbed: &Testbed,
    ) -> Result<Vec<Node>> {
        let shards = primaries.len();
        primaries.extend(testbed.replicas(&self.of_replica, shards * self.count)?);
        let mut cluster = Cluster::with_replicas(primaries, slots)?;

        self.is_linearizable = is_linearizable(&cluster.nodes[0])?;
        self.nodes = cluster.nodes.split_off(shards);
        Ok(cluster.nodes)
    }

    /// Starts `quorum-members` that know each other only by their addresses in the network. They elect the first.
    fn start_members(&mut self, mut nodes: Vec<Node>) -> Result<Replicated> {
        for (index, node) in nodes.iter_mut().enumerate() {
            node.set_public_address(self.network.path_to(node)?);
            // The others become candidates only later. Otherwise one could win because it has reached all members first.
            node.set_option("replica-priority", if index == 0 { "1" } else { "0" });
        }

        let mut replicas = Members::of(nodes)?.nodes;
        let primary = replicas.remove(0);
        for member in &replicas {
            member.run("CONFIG SET replica-priority 100")?;
        }
        Ok(Replicated { primary, replicas })
    }

    pub(super) fn describe(&self, row: &mut Row) {
        if self.is_linearizable {
            row.note(LINEARIZABLE);
        }
        if self.network.delay.is_some() && self.network.proxies.is_empty() {
            row.note(UNDELAYED);
        }
    }

    pub(crate) fn have_outside_link(&self) -> bool {
        self.link_folder.is_some()
    }

    /// Drops what the primary has sent and what has not arrived yet, and lets nothing more through.
    pub(super) fn lose_uplink(&mut self) {
        let Some(uplink) = self.network.proxies.first() else {
            return;
        };

        // Silence begins on all connections at one moment. A cut closes them one after the other.
        let silent = ProxyConditions {
            silent: true,
            ..ProxyConditions::default()
        };
        let outwards = match self.route {
            Route::Direct | Route::Members => Direction::FromServer,
            Route::Log | Route::Outside => Direction::ToServer,
        };
        uplink.set(outwards, silent);
        uplink.refuse(true);
        uplink.cut();

        if self.route == Route::Members {
            // A refused connection starts the election at once. Its timeout would only make the round longer.
            self.network.proxies.remove(0);
        }
    }

    /// Promotes the replica with the largest offset, after each has got all that it can still get. `None` without replicas.
    pub(crate) fn promote(&self) -> Result<Option<&Node>> {
        if self.route == Route::Members && !self.nodes.is_empty() {
            return eventually(&self.nodes, || self.elected()).map(Some);
        }

        let mut replicas = Vec::new();
        for replica in &self.nodes {
            let mut client = Client::connect(replica)?;
            replicas.push((
                eventually([replica], || self.final_offset(&mut client))?,
                replica,
            ));
        }
        let Some((_, best)) = replicas.into_iter().max_by_key(|(offset, _)| *offset) else {
            return Ok(None);
        };

        // The promoted server has no replicas yet, so it must not wait for any. Other servers reject the directive.
        best.client()?.say("CONFIG SET replication-mode async")?;
        best.run("REPLICAOF NO ONE")?;
        if self.route == Route::Log {
            // The log accepts a new primary only when that has read all of it.
            followers::await_publishing(best)?;
        }
        Ok(Some(best))
    }

    fn elected(&self) -> Result<&Node> {
        for member in &self.nodes {
            if member.client()?.info_of("replication")?.text("role")? == "master" {
                return Ok(member);
            }
        }
        bail!("the members have elected no primary")
    }

    /// The offset of a replica whose primary has failed. Fails while changes may still arrive.
    fn final_offset(&self, replica: &mut Client) -> Result<u64> {
        if self.route == Route::Direct {
            ensure!(!replica.has_primary()?, "a replica still has its link");
            return offset(replica);
        }

        // A link stays up without its primary.
        let before = followers::settled_offset(replica)?;
        thread::sleep(QUIET + self.network.delay.unwrap_or_default());
        ensure!(offset(replica)? == before, "a replica still gets changes");
        Ok(before)
    }
}

fn ensure_fit_for_cluster(system: &System, setup: &Setup) -> Result<()> {
    ensure!(
        ack::route(system) == Route::Direct,
        "not supported: a cluster has neither quorum-members nor links"
    );
    ensure!(
        !ack::waits(system),
        "not supported: WAIT has no key, so it would not reach the shard of the write"
    );
    ensure!(
        setup.delay.is_none(),
        "not supported: the nodes of a cluster find each other by gossip, and would bypass the proxies of `delay`"
    );
    Ok(())
}

/// Waits until a write reaches all replicas. A primary may begin to send changes only some time after a full resync.
pub(crate) fn await_writes(group: &Replicated) -> Result<()> {
    let count = group.replicas.len();
    eventually(group.nodes(), || {
        // A primary without a majority disconnects a client that it refuses.
        let mut client = group.primary.client()?;
        client.run("SET probe 1")?;
        client.run("DEL probe")?;
        let reached = client.run(&format!("WAIT {count} 1000"))?.integer();
        ensure!(
            reached == Some(count.try_into()?),
            "no write reaches the replicas"
        );
        Ok(())
    })
}

/// Whether the `replication-mode` makes the shard linearizable. Sentinel does not manage such a shard.
pub(crate) fn is_linearizable(primary: &Node) -> Result<bool> {
    let info = primary.client()?.info_of("replication")?;
    Ok(info.get("quorum_state").is_some())
}

/// The address at which a proxy listens.
pub(crate) fn addr_of(proxy: &Proxy) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, proxy.port()).into()
}

/// The replication offset: the bytes that a primary has produced or a replica has applied.
pub(crate) fn offset(client: &mut Client) -> Result<u64> {
    let info = client.info("replication")?;
    let produced = info.integer("master_repl_offset");
    match info.field("role") {
        // A replica reports no offset before its first sync.
        Some("slave") => Ok(info.integer("slave_repl_offset").or(produced).unwrap_or(0)),
        _ => produced,
    }
}

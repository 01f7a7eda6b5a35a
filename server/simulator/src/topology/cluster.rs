//! A cluster whose shards share the hash slots.

use super::{Group, Inspector, Mode};
use crate::error::{Error, Result};
use crate::programs::ServerProgram;
use crate::simulation::Simulation;
use crate::wire;
use crate::world::Node;
use dovetail_base::hash_slot::slot_of;

const SLOTS: usize = 16_384;

/// Describes a cluster for [`Simulation::add_cluster`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ClusterOptions {
    mode: Mode,
    shards: usize,
    replicas: usize,
    directives: Vec<String>,
}

impl ClusterOptions {
    /// Three shards, with a `cluster-node-timeout` of two seconds. Each has the fewest replicas that survive the loss of a
    /// server: one under [`Mode::Async`], and two under [`Mode::Quorum`].
    pub fn new(mode: Mode) -> Self {
        Self {
            mode,
            shards: 3,
            replicas: if mode == Mode::Quorum { 2 } else { 1 },
            directives: ["cluster-enabled yes", "cluster-node-timeout 2000"]
                .map(String::from)
                .into(),
        }
    }

    /// Sets the number of shards.
    pub const fn shards(mut self, count: usize) -> Self {
        self.shards = count;
        self
    }

    /// Sets the number of replicas in each shard.
    pub const fn replicas(mut self, count: usize) -> Self {
        self.replicas = count;
        self
    }

    /// Adds a line to the configuration of all servers, such as `"cluster-require-full-coverage no"`.
    pub fn directive(mut self, directive: &str) -> Self {
        self.directives.push(directive.to_owned());
        self
    }
}

impl Simulation {
    /// Adds a cluster, and lets time pass until it is ready: all slots are served, and all servers know each other's roles.
    ///
    /// # Errors
    /// As [`Self::add_group`].
    pub fn add_cluster(&self, options: &ClusterOptions) -> Result<Cluster> {
        if options.shards == 0 {
            return Err(Error::misuse("a cluster needs a shard"));
        }
        let shard_size = options.replicas.saturating_add(1);
        let count = options.shards.saturating_mul(shard_size);
        self.world().next_ips(count)?;
        let mut directives = options.mode.directives(shard_size, &options.directives);
        let inspector = Inspector::new(self, &mut directives)?;

        self.set_up("cluster", || {
            let servers = (0..count).map(|_| self.world().add_server(&directives));
            let servers = servers.collect::<Result<Vec<Node>>>()?;
            let shard = |members: &[Node]| Group::new(inspector.clone(), members.to_vec());
            let id_of = |server: &Node| inspector.fields(*server, &["CLUSTER", "MYID"]).0;
            let cluster = Cluster {
                shards: servers.chunks(shard_size).map(shard).collect(),
                ids: servers.iter().map(id_of).collect(),
                servers,
                inspector: inspector.clone(),
            };

            cluster.assign_slots()?;
            cluster.introduce_servers()?;
            cluster.attach_replicas()?;
            let all_agree = || {
                cluster
                    .servers
                    .iter()
                    .all(|server| cluster.knows_all_roles(*server))
            };
            inspector.wait_until("the servers to agree", all_agree)?;
            for shard in &cluster.shards {
                inspector.wait_for_replicas(shard.servers()[0], shard.servers())?;
            }
            Ok(cluster)
        })
    }
}

/// Servers that share the hash slots.
#[derive(Clone, Debug)]
pub struct Cluster {
    inspector: Inspector,
    servers: Vec<Node>,
    /// The node ID of each server.
    ids: Vec<String>,
    shards: Vec<Group>,
}

impl Cluster {
    /// All its servers.
    #[must_use]
    pub fn servers(&self) -> &[Node] {
        &self.servers
    }

    /// Its shards, with the servers that they had at the start.
    #[must_use]
    pub fn shards(&self) -> &[Group] {
        &self.shards
    }

    /// The shard that serves a key, according to the first server that answers. `None` if no server knows one.
    #[must_use]
    pub fn shard_of(&self, key: impl AsRef<[u8]>) -> Option<&Group> {
        let slot = slot_of(key.as_ref());
        let owner = self.servers.iter().find_map(|server| {
            let ranges = self.inspector.ask(*server, &["CLUSTER", "SLOTS"])?;
            wire::items(&ranges).iter().find_map(|range| {
                let [first, last, primary, ..] = wire::items(range) else {
                    return None;
                };
                let number = |value| wire::text(value).parse::<u16>().ok();
                let has_slot = (number(first)?..=number(last)?).contains(&slot);
                wire::items(primary)
                    .get(2)
                    .filter(|_| has_slot)
                    .map(wire::text)
            })
        })?;

        let at = self.ids.iter().position(|id| *id == owner)?;
        self.shards
            .iter()
            .find(|shard| shard.servers().contains(&self.servers[at]))
    }

    /// Gives the first server of each shard an equal range of slots, and an epoch of its own.
    fn assign_slots(&self) -> Result<()> {
        let boundary = |shard: usize| shard * SLOTS / self.shards.len();
        for (at, shard) in self.shards.iter().enumerate() {
            let primary = shard.servers()[0];
            let [epoch, first, last] =
                [at + 1, boundary(at), boundary(at + 1) - 1].map(|number| number.to_string());
            self.inspector
                .order(primary, &["CLUSTER", "SET-CONFIG-EPOCH", &epoch])?;
            self.inspector
                .order(primary, &["CLUSTER", "ADDSLOTSRANGE", &first, &last])?;
        }
        Ok(())
    }

    /// Lets each server meet all others, which is quicker than gossip.
    fn introduce_servers(&self) -> Result<()> {
        let port = ServerProgram::PORT.to_string();
        for (at, server) in self.servers.iter().enumerate() {
            for other in &self.servers[..at] {
                let ip = other.address().ip().to_string();
                self.inspector
                    .order(*server, &["CLUSTER", "MEET", &ip, &port])?;
            }
        }
        Ok(())
    }

    fn attach_replicas(&self) -> Result<()> {
        let shard_size = self.servers.len() / self.shards.len();
        for (shard, primary_id) in self.shards.iter().zip(self.ids.iter().step_by(shard_size)) {
            for replica in &shard.servers()[1..] {
                self.inspector
                    .order(*replica, &["CLUSTER", "REPLICATE", primary_id])?;
            }
        }
        Ok(())
    }

    /// Whether a server considers the cluster up, and knows all primaries and replicas.
    fn knows_all_roles(&self, server: Node) -> bool {
        if self
            .inspector
            .fields(server, &["CLUSTER", "INFO"])
            .get("cluster_state")
            != Some("ok")
        {
            return false;
        }
        let nodes = self.inspector.fields(server, &["CLUSTER", "NODES"]).0;
        let flags = || nodes.lines().filter_map(|line| line.split(' ').nth(2));
        let count = |role| flags().filter(|flags| flags.contains(role)).count();
        count("master") == self.shards.len()
            && count("slave") == self.servers.len() - self.shards.len()
    }
}

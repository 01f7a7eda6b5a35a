//! A primary with its replicas, and the sentinels that watch them.

use super::{INSPECTION_PERIOD, Inspector, Mode, elections};
use crate::error::{Error, Result};
use crate::programs::{SentinelProgram, ServerProgram};
use crate::simulation::Simulation;
use crate::wire;
use crate::world::Node;
use dovetail_resp::Value;
use std::net::IpAddr;
use std::time::Duration;

const NAME: &str = Group::NAME;

/// Describes a replicated group for [`Simulation::add_group`].
#[derive(Clone, Debug)]
#[must_use]
pub struct GroupOptions {
    mode: Mode,
    servers: usize,
    sentinels: usize,
    directives: Vec<String>,
    sentinel_directives: Vec<String>,
}

impl GroupOptions {
    /// Three servers without sentinels. Under [`Mode::Quorum`] they elect their primary, and answer the commands with which
    /// clients ask a sentinel for it. Under [`Mode::Async`], only sentinels or `REPLICAOF` replace the primary.
    pub const fn new(mode: Mode) -> Self {
        Self {
            mode,
            servers: 3,
            sentinels: 0,
            directives: Vec::new(),
            sentinel_directives: Vec::new(),
        }
    }

    /// Sets the number of servers, including the primary.
    pub const fn servers(mut self, count: usize) -> Self {
        self.servers = count;
        self
    }

    /// Sets the number of sentinels. A majority of them replaces a primary that has been silent for a second
    /// (`down-after-milliseconds`), and their `failover-timeout` is six seconds. Only [`Mode::Async`] allows sentinels.
    pub const fn sentinels(mut self, count: usize) -> Self {
        self.sentinels = count;
        self
    }

    /// Adds a line to the configuration of all servers, such as `"min-replicas-to-write 1"`. A line that starts with `sentinel`
    /// is for the sentinels instead: `"sentinel down-after-milliseconds mymaster 5000"`.
    pub fn directive(mut self, directive: &str) -> Self {
        for line in directive.lines().map(str::trim) {
            if dovetail_sentinel::Config::is_ours(line.as_bytes()) {
                self.sentinel_directives.push(line.to_owned());
            } else {
                self.directives.push(line.to_owned());
            }
        }
        self
    }

    fn elects(&self) -> bool {
        self.mode == Mode::Quorum
    }

    /// The configuration file of the sentinel at `own`. It names all other machines, as if the sentinel had run
    /// before. That saves the seconds in which they would discover each other.
    fn sentinel_file(&self, inspector: &Inspector, ips: &[IpAddr], own: IpAddr) -> Vec<String> {
        let (servers, sentinels) = ips.split_at(self.servers);
        let (port, sentinel_port) = (ServerProgram::PORT, SentinelProgram::PORT);
        let majority = sentinels.len() / 2 + 1;
        let mut lines = vec![
            format!("sentinel myid {}", sentinel_id(own)),
            format!("sentinel monitor {NAME} {} {port} {majority}", servers[0]),
            format!("sentinel down-after-milliseconds {NAME} 1000"),
            format!("sentinel failover-timeout {NAME} 6000"),
        ];

        if let Some(password) = inspector.quoted_password() {
            lines.push(format!("sentinel auth-pass {NAME} {password}"));
        }
        for ip in &servers[1..] {
            lines.push(format!("sentinel known-replica {NAME} {ip} {port}"));
        }
        for ip in sentinels.iter().filter(|ip| **ip != own) {
            lines.push(format!(
                "sentinel known-sentinel {NAME} {ip} {sentinel_port} {}",
                sentinel_id(*ip)
            ));
        }
        lines.extend_from_slice(&self.sentinel_directives);
        lines
    }
}

fn sentinel_id(ip: IpAddr) -> String {
    format!("{:0>40}", ip.to_string().replace('.', "a"))
}

impl Simulation {
    /// Adds a replicated group, and lets time pass until it is ready: the replicas follow the primary, and a failover would work.
    ///
    /// # Errors
    /// `Config` if a directive is refused or a `quorum` group has sentinels, `Misuse` without servers or beyond 200 machines, and
    /// `NotReady` if the directives keep the servers from working together. Machines that have started by then stay in the simulation.
    pub fn add_group(&self, options: &GroupOptions) -> Result<Group> {
        if options.servers == 0 {
            return Err(Error::misuse("a group needs a server"));
        }
        if options.elects() && options.sentinels > 0 {
            return Err(Error::config(
                "a quorum group elects its own primary, and Sentinel does not manage it: leave out the sentinels",
            ));
        }
        if options.sentinels == 0 && !options.sentinel_directives.is_empty() {
            return Err(Error::config(
                "the group has directives for sentinels, but no sentinels",
            ));
        }
        let ips = self
            .world()
            .next_ips(options.servers.saturating_add(options.sentinels))?;
        let (server_ips, sentinel_ips) = ips.split_at(options.servers);

        // Check all configurations before any machine starts.
        let mut directives = options
            .mode
            .directives(options.servers, &options.directives);
        if options.elects() {
            let members: Vec<_> = server_ips
                .iter()
                .map(|ip| format!("{ip}:{}", ServerProgram::PORT))
                .collect();
            directives.push(format!("quorum-members {}", members.join(" ")));
        }
        let inspector = Inspector::new(self, &mut directives)?;
        let file_of = |ip: &IpAddr| options.sentinel_file(&inspector, &ips, *ip);
        let sentinel_files: Vec<_> = sentinel_ips.iter().map(file_of).collect();
        for file in &sentinel_files {
            SentinelProgram::check(file).map_err(Error::config)?;
        }

        self.set_up("group", || {
            let mut group = Group::new(inspector, vec![self.world().add_server(&directives)?]);
            if !options.elects() {
                directives.push(format!("replicaof {} {}", ips[0], ServerProgram::PORT));
            }
            for _ in 1..options.servers {
                group.servers.push(self.world().add_server(&directives)?);
            }
            let primary = group.inspector.wait("a primary", || group.primary())?;
            group.inspector.wait_for_replicas(primary, &group.servers)?;

            group.sentinels = self.world().add_sentinels(&sentinel_files)?;
            let are_informed = || {
                group
                    .sentinels
                    .iter()
                    .all(|sentinel| group.is_informed(*sentinel))
            };
            group
                .inspector
                .wait_until("the sentinels to connect", are_informed)?;
            Ok(group)
        })
    }
}

/// A primary with its replicas: a replicated group, or a shard of a cluster.
#[derive(Clone, Debug)]
pub struct Group {
    inspector: Inspector,
    servers: Vec<Node>,
    sentinels: Vec<Node>,
}

impl Group {
    /// The name under which sentinels, and servers that elect their primary, know the group.
    pub const NAME: &str = "mymaster";

    pub(super) fn new(inspector: Inspector, servers: Vec<Node>) -> Self {
        Self {
            inspector,
            servers,
            sentinels: Vec::new(),
        }
    }

    /// Its servers, whatever their roles.
    #[must_use]
    pub fn servers(&self) -> &[Node] {
        &self.servers
    }

    /// Its sentinels.
    #[must_use]
    pub fn sentinels(&self) -> &[Node] {
        &self.sentinels
    }

    /// The running server that the latest election has made the primary. `None` while there is none, as during a failover. In an
    /// `async` group without sentinels, it is the primary with the most replicas.
    ///
    /// The simulator asks the machines, past all partitions, which takes some microseconds. So a primary that is cut off remains the
    /// answer until it steps down or is replaced, and clients may learn of a new one later. A deposed primary is not the
    /// answer again unless it wins another election, even if all machines that know of its successor are down.
    ///
    /// A server that refuses `INFO` is never the answer. That happens during a slow script, and after a client has changed its password.
    #[must_use]
    pub fn primary(&self) -> Option<Node> {
        let named = elections::named_primary(&self.inspector.simulation.world(), &self.sentinels);
        let candidates = self.servers.iter().rev().copied();
        let candidates =
            candidates.filter(|server| named.is_none_or(|address| server.address() == address));
        let ranked = candidates.filter_map(|server| Some((self.rank(server)?, server)));
        let (_, server) = ranked.max_by_key(|(rank, _)| *rank)?;
        Some(server)
    }

    /// Lets time pass until there is a [primary](Self::primary).
    ///
    /// # Errors
    /// `TimedOut` after `timeout`.
    pub fn wait_for_primary(&self, timeout: Duration) -> Result<Node> {
        let simulation = &self.inspector.simulation;
        simulation.poll("a primary", timeout, INSPECTION_PERIOD, || self.primary())
    }

    /// Lets time pass until a server other than `old` is the [primary](Self::primary).
    ///
    /// # Errors
    /// `TimedOut` after `timeout`, and `Misuse` if `old` is not a server of this group.
    pub fn wait_for_failover(&self, old: Node, timeout: Duration) -> Result<Node> {
        if !self.servers.contains(&old) {
            return Err(Error::misuse(
                "the old primary is not a server of this group",
            ));
        }
        let successor = || self.primary().filter(|primary| *primary != old);
        self.inspector
            .simulation
            .poll("a failover", timeout, INSPECTION_PERIOD, successor)
    }

    /// How strong a server's claim to be the primary is: its epoch, and then its number of replicas. `None` if it makes no claim,
    /// or if a later election has overtaken it.
    fn rank(&self, server: Node) -> Option<(u64, u64)> {
        let info = self.inspector.replication(server);
        let is_confirmed = info
            .get("quorum_state")
            .is_none_or(|state| state == "primary");
        if info.get("role") != Some("master") || !is_confirmed {
            return None;
        }

        let replicas = info.number("connected_slaves")?;
        let world = || self.inspector.simulation.world();
        let (epoch, newest) = if let Some(epoch) = info.number("quorum_epoch") {
            (epoch, elections::quorum_epoch(&world(), &self.servers))
        } else {
            let cluster = self.inspector.fields(server, &["CLUSTER", "INFO"]);
            let epoch = cluster.number("cluster_my_epoch").unwrap_or(0);
            (epoch, elections::cluster_epoch(&world(), &self.servers))
        };
        (epoch >= newest).then_some((epoch, replicas))
    }

    /// Whether a sentinel is connected to all machines of the group, and has the INFO of each server.
    fn is_informed(&self, sentinel: Node) -> bool {
        let commands: [&[&str]; 3] = [
            &["SENTINEL", "MASTERS"],
            &["SENTINEL", "REPLICAS", NAME],
            &["SENTINEL", "SENTINELS", NAME],
        ];
        let replies = self
            .inspector
            .simulation
            .world()
            .inspect(sentinel, &commands);
        let is_known = |machine: &Value| {
            let is_healthy = field(machine, "flags").is_some_and(|flags| !flags.contains(','));
            is_healthy && field(machine, "runid").is_some_and(|id| !id.is_empty())
        };
        replies.is_some_and(|replies| replies.iter().flat_map(wire::items).all(is_known))
    }
}

/// A field of a sentinel's reply, which alternates between names and values.
fn field(reply: &Value, name: &str) -> Option<String> {
    let (pairs, _) = wire::items(reply).as_chunks();
    let is_name = |key: &Value| matches!(key, Value::Bulk(key) if key == name.as_bytes());
    let [_, value] = pairs.iter().find(|[key, _]| is_name(key))?;
    Some(wire::text(value))
}

//! A group of replicating servers: one primary and its replicas.

use super::Writers;
use super::writer::DATABASES;
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::sim::SimDisk;
use dovetail_tests::sim::cluster::{Cluster, Discovery, NodeId, ServerProgram};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::SocketAddr;

/// The longest time until all servers have the same dataset, without faults.
const AGREEMENT: Micros = Micros::from_secs(60);
/// How many times the test checks that.
const LOOK: Micros = Micros::from_millis(500);
/// After the last write, all keys with an expiry time are gone within this time.
const EXPIRE_TIMES: Micros = Micros::from_secs(4);

/// Configuration lines with which replicas notice everything soon.
pub(crate) const SOON: [&str; 3] = [
    "save \"\"",
    "repl-diskless-sync-delay 0",
    "repl-ping-replica-period 1",
];

/// The initial replication topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topology {
    /// All servers replicate from the first one.
    Star,
    /// Each server replicates from the one before it.
    Chain,
    /// The servers elect their primary, with `quorum-members`.
    Elected,
}

/// A group of servers, and the clients that write to it.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) servers: Vec<NodeId>,
    /// The disk of each server.
    pub(crate) disks: Vec<SimDisk>,
    pub(crate) writers: Writers,
}

impl Group {
    /// Creates `count` servers with these lines in their configuration files.
    pub(crate) fn new(
        cluster: &mut Cluster,
        count: usize,
        shape: Topology,
        lines: &[&str],
    ) -> Self {
        let mut servers = Vec::<NodeId>::new();
        let mut disks = Vec::new();
        let members = cluster.next_addresses(count).map(|ip| format!("{ip}:6379"));
        let members = Vec::from_iter(members).join(" ");
        for number in 0..count {
            let mut lines: Vec<String> = lines.iter().map(|line| (*line).to_owned()).collect();
            let primary = match shape {
                Topology::Star => servers.first(),
                Topology::Chain => servers.last(),
                Topology::Elected => {
                    lines.push(format!("quorum-members {members}"));
                    None
                }
            };
            if let Some(primary) = primary {
                let primary = cluster.address(*primary);
                lines.push(format!("replicaof {} {}", primary.ip(), primary.port()));
            }
            let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
            let server = ServerProgram::new(cluster.rng().bits(), &lines);
            disks.push(server.disk());
            servers.push(cluster.add(&format!("s{number}"), Box::new(server)));
        }
        Self {
            servers,
            disks,
            writers: Writers::default(),
        }
    }

    /// Adds clients that write to the server whose ROLE is master.
    pub(crate) fn add_writers(&mut self, cluster: &mut Cluster, count: usize, pace: Micros) {
        for _ in 0..count {
            let discovery = Discovery::Primary(self.addresses(cluster));
            self.writers.add(cluster, discovery, pace);
        }
    }

    pub(crate) fn addresses(&self, cluster: &Cluster) -> Vec<SocketAddr> {
        let servers = self.servers.iter();
        servers.map(|server| cluster.address(*server)).collect()
    }

    /// A random server.
    pub(crate) fn any(&self, cluster: &mut Cluster) -> NodeId {
        let at = cluster.rng().below(self.servers.len() as u64);
        self.servers[usize::try_from(at).expect("a small number")]
    }

    /// Makes a server a replica of `primary`, or a primary if that is `None`.
    pub(crate) fn command(
        cluster: &mut Cluster,
        server: NodeId,
        primary: Option<NodeId>,
    ) -> Option<Value> {
        let (host, port) = match primary.map(|primary| cluster.address(primary)) {
            Some(primary) => (primary.ip().to_string(), primary.port().to_string()),
            None => ("NO".to_owned(), "ONE".to_owned()),
        };
        let what = format!("{} gets REPLICAOF {host} {port}", cluster.name(server));
        cluster.log_event(&what);
        cluster.ask(server, &["REPLICAOF", &host, &port])
    }

    /// Stops the clients and waits until all servers have the same dataset. Returns the acknowledged writes
    /// that are missing.
    ///
    /// # Errors
    /// When the servers do not become equal, or the dataset contains something that no fault can explain.
    pub(crate) fn settle(&self, cluster: &mut Cluster) -> Result<Vec<String>, String> {
        self.writers.stop();
        cluster.run_for(EXPIRE_TIMES);
        let mut last = Vec::new();
        let agree = cluster.run_until(AGREEMENT, LOOK, &mut |cluster| {
            last = self
                .servers
                .iter()
                .map(|it| replication_state(cluster, *it))
                .collect();
            let primaries = last.iter().filter(|state| state.is_primary).count();
            let same = |state: &State| state.is_up && state.place == last[0].place;
            primaries == 1 && last.iter().all(same)
        });
        if !agree {
            return Err(format!("the servers do not agree:\n{last:#?}"));
        }
        let digest = |cluster: &mut Cluster, it| cluster.ask(it, &["DEBUG", "DIGEST"]);
        let first = digest(cluster, self.servers[0]);
        for server in &self.servers[1..] {
            if digest(cluster, *server) != first {
                return Err(differences(cluster, [self.servers[0], *server]));
            }
        }
        if self.writers.acknowledged() == 0 {
            return Err("no write was acknowledged".to_owned());
        }
        self.writers.compare(cluster, &self.servers[..1])
    }
}

/// The replication state of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) is_primary: bool,
    /// It is a primary, or its link to the primary is up.
    pub(crate) is_up: bool,
    /// Replication id and offset.
    pub(crate) place: (String, u64),
}

/// Reads the replication state of a server from INFO.
pub(crate) fn replication_state(cluster: &mut Cluster, server: NodeId) -> State {
    let Some(info) = cluster.info(server, "replication") else {
        return State::default();
    };
    let field = |name| info.text(name).expect("the field exists");
    let is_primary = field("role") == "master";
    State {
        is_primary,
        is_up: is_primary || field("master_link_status") == "up",
        place: (
            field("master_replid").to_owned(),
            field("master_repl_offset").parse().expect("a number"),
        ),
    }
}

/// Lists the keys whose values differ between two servers.
pub(crate) fn differences(cluster: &mut Cluster, servers: [NodeId; 2]) -> String {
    let mut report = format!("{} has another dataset:", cluster.name(servers[1]));
    for db in 0..DATABASES {
        let db = db.to_string();
        let mut keys = BTreeSet::new();
        for server in servers {
            let questions = [vec!["SELECT", &db], vec!["KEYS", "*"]];
            let answers = cluster.ask_all(server, &questions).unwrap_or_default();
            let found = answers.last().and_then(Value::items).unwrap_or_default();
            keys.extend(found.iter().map(Value::text));
        }
        for key in keys {
            let held = servers.map(|server| {
                let questions = [
                    vec!["SELECT", &db],
                    vec!["PEXPIRETIME", &key],
                    vec!["DUMP", &key],
                ];
                cluster.ask_all(server, &questions)
            });
            if held[0] != held[1] {
                write!(report, "\n{db} {key}: {held:?}").expect("a string takes everything");
            }
        }
    }
    report
}

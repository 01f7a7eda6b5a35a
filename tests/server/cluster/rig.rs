//! Clusters of real processes, which the test makes with `redis-cli --cluster`.

use anyhow::{Context, Result, bail, ensure};
use dovetail_base::hash_slot::slot_of;
use dovetail_tests::node::logs;
use dovetail_tests::oracle::redis7_program;
use dovetail_tests::{Address, Client, Launch, Node, Value, eventually, until};
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

/// The node timeout of the tests: failures are noticed soon, and a busy machine causes none.
pub(crate) const NODE_TIMEOUT_MS: u64 = 2_000;

/// After this time, a failover that an operator has asked for has failed.
const ATTEMPT: Duration = Duration::from_secs(6);

/// A node in cluster mode that does not run yet.
pub(crate) fn new_node(launch: &Launch) -> Result<Node> {
    let mut node = Node::new(launch)?;
    node.enable_cluster()?;
    node.set_option("cluster-node-timeout", &NODE_TIMEOUT_MS.to_string());
    Ok(node)
}

/// Starts a node that knows no other.
pub(crate) fn start_node(launch: &Launch) -> Result<Node> {
    let mut node = new_node(launch)?;
    node.restart()?;
    Ok(node)
}

/// The kit's cluster, and the tool with which an operator would make and change it.
#[derive(Debug)]
pub(crate) struct Cluster {
    group: dovetail_tests::Cluster,
    /// `redis-cli` or `valkey-cli`.
    tool: PathBuf,
}

impl Deref for Cluster {
    type Target = dovetail_tests::Cluster;

    fn deref(&self) -> &Self::Target {
        &self.group
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.group
    }
}

impl Cluster {
    /// Starts a node for each launch, and makes a cluster of them. The first ones become primaries.
    pub(crate) fn create(launches: &[Launch], replicas: usize) -> Result<Self> {
        let nodes = launches.iter().map(start_node).collect::<Result<_>>()?;
        let tool = launches.iter().find_map(Launch::command_line_client);
        let tool = tool.map_or_else(|| redis7_program("redis-cli"), Ok)?;
        let cluster = Self {
            group: dovetail_tests::Cluster { nodes },
            tool,
        };
        let count = replicas.to_string();
        let addresses = cluster.nodes.iter().map(|it| address(it.port()));
        let mut words = vec!["create".to_owned()];
        words.extend(addresses);
        words.extend(["--cluster-replicas", &count, "--cluster-yes"].map(str::to_owned));
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let output = cluster.tool(&words)?;
        ensure!(output.contains("[OK] All 16384 slots covered"), "{output}");
        cluster.await_health()?;
        Ok(cluster)
    }

    /// Runs the tool with `--cluster`, and returns what it prints.
    pub(crate) fn tool(&self, words: &[&str]) -> Result<String> {
        let output = Command::new(&self.tool)
            .arg("--cluster")
            .args(words)
            .output()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if !output.status.success() {
            bail!(
                "{} --cluster {words:?} ended with {}:\n{text}\n{}",
                self.tool.display(),
                output.status,
                logs(&self.nodes)
            );
        }
        Ok(text)
    }

    /// The nodes that run.
    pub(crate) fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_running())
    }

    /// Starts another node, and adds it with `redis-cli --cluster add-node`: as a replica of the node `primary`, or as an
    /// empty primary. Returns its index.
    pub(crate) fn add(&mut self, launch: &Launch, primary: Option<usize>) -> Result<usize> {
        let member = start_node(launch)?;
        let new = address(member.port());
        let old = address(self.nodes[0].port());
        let mut words = vec!["add-node", &new, &old];
        let id = primary.map(|it| self.nodes[it].id()).transpose()?;
        if let Some(id) = &id {
            words.extend(["--cluster-slave", "--cluster-master-id", id]);
        }
        self.tool(&words)?;
        self.nodes.push(member);
        self.await_health()?;
        Ok(self.nodes.len() - 1)
    }

    /// Removes a node without slots with `redis-cli --cluster del-node`, and ends it.
    pub(crate) fn remove(&mut self, node: usize) -> Result<()> {
        let id = self.nodes[node].id()?;
        self.tool(&["del-node", &address(self.nodes[0].port()), &id])?;
        self.nodes.remove(node).kill()
    }

    /// Moves slots with `redis-cli --cluster reshard`, which needs nodes that agree.
    pub(crate) fn reshard(&self, slots: u16, from: usize, to: usize) -> Result<()> {
        eventually(&self.nodes, || self.check_agreement())?;
        let from = &self.nodes[from];
        let to = &self.nodes[to];
        let seed = address(to.port());
        let slots = slots.to_string();
        let from = from.id()?;
        let to = to.id()?;
        let options = ["--cluster-from", &from, "--cluster-to", &to];
        let more = ["--cluster-slots", &slots, "--cluster-yes"];
        self.tool(&[&["reshard", &seed], &options[..], &more].concat())?;
        Ok(())
    }

    /// Waits until all running nodes say that a slot belongs to the node `owner`.
    pub(crate) fn await_owner(&self, slot: u16, owner: usize) -> Result<()> {
        let port = Some(self.nodes[owner].port());
        self.await_state(|| {
            for node in self.running() {
                let named = port_of_slot(&mut node.client()?, slot)?;
                ensure!(
                    named == port,
                    "slot {slot} belongs to port {named:?}, not {port:?}"
                );
            }
            Ok(())
        })
    }

    /// Waits until all running nodes serve clients, and have the data of their primary. They need not agree on all roles yet.
    pub(crate) fn await_health(&self) -> Result<()> {
        self.await_state(|| self.check_service())
    }

    fn await_state<T>(&self, check: impl FnMut() -> Result<T>) -> Result<T> {
        eventually(&self.nodes, check).with_context(|| self.views())
    }

    /// What the running nodes say about the cluster, and the ends of all logs.
    pub(crate) fn states(&self) -> String {
        self.views() + &logs(&self.nodes)
    }

    fn views(&self) -> String {
        let view = |node: &Node| match node.run("CLUSTER NODES") {
            Ok(view) => format!("{}:\n{}\n", node.port(), view.text()),
            Err(error) => format!("{}: {error:#}\n", node.port()),
        };
        self.running().map(view).collect()
    }

    /// The index of a running replica of a node.
    pub(crate) fn replica_of(&self, primary: usize) -> Result<usize> {
        let primary = &self.nodes[primary];
        // A primary that was replaced a moment ago may not follow the new one yet.
        self.await_state(|| {
            for (index, node) in self.nodes.iter().enumerate() {
                if node.is_running() && follows(node, primary)? {
                    return Ok(index);
                }
            }
            bail!("no node follows the one at port {}", primary.port())
        })
    }

    /// The index of the node that owns a slot, as the first one sees it.
    pub(crate) fn owner_of(&self, slot: u16) -> Result<usize> {
        let port = port_of_slot(&mut self.nodes[0].client()?, slot)?;
        let found = self.nodes.iter().position(|it| Some(it.port()) == port);
        found.with_context(|| format!("slot {slot} belongs to port {port:?}"))
    }

    /// A slot of a node; `None` if it is a replica.
    pub(crate) fn slot_of(&self, index: usize) -> Result<Option<u16>> {
        let member = &self.nodes[index];
        let nodes = member.run("CLUSTER NODES")?.text();
        let own = nodes.lines().find(|line| line.contains("myself,master"));
        let slots = own.and_then(|line| line.split(' ').nth(8));
        let first = slots.and_then(|slots| slots.split('-').next()?.parse().ok());
        Ok(first)
    }

    /// A replica takes over from its primary, as an operator asks for it. Returns its index.
    pub(crate) fn hand_over(&self, slot: u16, primary: usize) -> Result<usize> {
        let replica = self.replica_of(primary)?;
        let mut next_request = Instant::now();
        until("the replica has taken over", || {
            // Redis votes only once for the same shard within two node timeouts, so an attempt can fail.
            if Instant::now() >= next_request {
                self.nodes[replica].run("CLUSTER FAILOVER")?;
                next_request = Instant::now() + ATTEMPT;
            }
            let info = self.nodes[replica].info()?;
            Ok((info.text("role")? == "master").then_some(()))
        })?;
        self.await_owner(slot, replica)?;
        self.await_health()?;
        Ok(replica)
    }

    /// A client that follows the redirections of the cluster.
    pub(crate) fn client(&self) -> ClusterClient {
        ClusterClient {
            seeds: self.nodes.iter().map(|it| it.port()).collect(),
            links: BTreeMap::new(),
            owners: BTreeMap::new(),
            first: 0,
        }
    }
}

/// Whether `node` takes `primary` for its primary. It need not have a link.
pub(crate) fn follows(node: &Node, primary: &Node) -> Result<bool> {
    let info = node.client()?.info_of("replication")?;
    Ok(info.text("role")? == "slave" && info.parse::<u16>("master_port")? == primary.port())
}

/// The address of a node, as the tools take it.
pub(crate) fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// The port of the owner of a slot.
fn port_of_slot(client: &mut Client, slot: u16) -> Result<Option<u16>> {
    let rows = client.say("CLUSTER SLOTS")?.items().unwrap_or_default();
    for row in rows {
        let row = row.items().unwrap_or_default();
        let number = |at: usize| row.get(at).and_then(Value::integer);
        let range = number(0).unwrap_or(-1)..=number(1).unwrap_or(-1);
        if range.contains(&i64::from(slot)) {
            let owner = row.get(2).and_then(Value::items).unwrap_or_default();
            let port = owner.get(1).and_then(Value::integer);
            return Ok(port.and_then(|port| u16::try_from(port).ok()));
        }
    }
    Ok(None)
}

/// A client that follows redirections, and tries again while no node can serve it.
#[derive(Debug)]
pub(crate) struct ClusterClient {
    seeds: Vec<u16>,
    links: BTreeMap<u16, Client>,
    /// The ports of the nodes that have served slots.
    owners: BTreeMap<u16, u16>,
    /// The node that is asked for slots without a known owner.
    first: usize,
}

impl ClusterClient {
    /// Sends a command until it gets a reply that is no redirection. The second word is its key.
    pub(crate) fn call(&mut self, words: &[&str]) -> Result<Value> {
        let slot = slot_of(words[1].as_bytes());
        let mut next = self.owners.get(&slot).map(|port| (*port, false));
        until(&format!("a node serves {words:?}"), || {
            let (port, is_asking) = next.take().unwrap_or((self.seeds[self.first], false));
            let Ok(reply) = self.call_at(port, is_asking, words) else {
                self.links.remove(&port);
                self.owners.remove(&slot);
                self.first = (self.first + 1) % self.seeds.len();
                return Ok(None);
            };
            if !reply.is_error() {
                if !is_asking {
                    self.owners.insert(slot, port);
                }
                return Ok(Some(reply));
            }
            let text = reply.text();
            let text = text.trim_start_matches('-');
            let parts: Vec<&str> = text.split([' ', ':']).collect();
            match parts.as_slice() {
                [kind @ ("MOVED" | "ASK"), _, _, port] => {
                    next = Some((port.trim().parse()?, *kind == "ASK"));
                }
                ["CLUSTERDOWN" | "TRYAGAIN" | "LOADING" | "MASTERDOWN", ..] => {}
                // A linearizable shard is not confirmed. The tests send only commands that may run twice.
                ["NOREPLICAS" | "UNCERTAIN", ..] => {}
                _ => bail!("{words:?}: {text}"),
            }
            Ok(None)
        })
    }

    fn call_at(&mut self, port: u16, is_asking: bool, words: &[&str]) -> Result<Value> {
        let client = match self.links.entry(port) {
            std::collections::btree_map::Entry::Occupied(open) => open.into_mut(),
            std::collections::btree_map::Entry::Vacant(free) => {
                free.insert(Client::connect(&Address::local(port))?)
            }
        };
        if is_asking {
            client.call(&["ASKING"])?;
        }
        client.call(words)
    }
}

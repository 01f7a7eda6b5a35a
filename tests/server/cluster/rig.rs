//! Clusters of real processes, which the test makes with `redis-cli --cluster`.

use anyhow::{Context, Result, bail, ensure};
use dovetail_base::hash_slot::slot_of;
use dovetail_tests::Client;
use dovetail_tests::client::Address;
use dovetail_tests::deadline::until;
use dovetail_tests::oracle::redis7_program;
use dovetail_tests::process::{Launch, Server, TempDir, free_port};
use dovetail_tests::value::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

/// The node timeout of the tests: failures are noticed soon, and a busy machine causes none.
pub(crate) const NODE_TIMEOUT_MS: u64 = 2_000;

/// After this time, a failover that an operator has asked for has failed.
const ATTEMPT: Duration = Duration::from_secs(6);

/// A launch of a node with this port for the cluster bus.
pub(crate) fn as_node(launch: &Launch, bus_port: u16) -> Launch {
    let launch = launch.clone().option("cluster-enabled", "yes");
    let launch = launch.option("cluster-port", &bus_port.to_string());
    launch.option("cluster-node-timeout", &NODE_TIMEOUT_MS.to_string())
}

/// A node, and how to start it again.
#[derive(Debug)]
pub(crate) struct Member {
    launch: Launch,
    pub(crate) port: u16,
    bus_port: u16,
    server: Option<Server>,
    /// While it does not run.
    folder: Option<TempDir>,
    is_frozen: bool,
}

impl Member {
    fn start(launch: &Launch) -> Result<Self> {
        let bus_port = free_port()?;
        let launch = as_node(launch, bus_port);
        let server = launch.start()?;
        Ok(Self {
            launch,
            port: server.port(),
            bus_port,
            server: Some(server),
            folder: None,
            is_frozen: false,
        })
    }

    pub(crate) fn server(&self) -> Result<&Server> {
        self.server.as_ref().context("the node runs")
    }

    pub(crate) fn client(&self) -> Result<Client> {
        self.server()?.client()
    }

    /// Sends a command, and fails if the reply is an error.
    pub(crate) fn say(&self, words: &str) -> Result<String> {
        let reply = self.client()?.say(words)?;
        ensure!(!reply.is_error(), "{words}: {reply}");
        Ok(reply.text())
    }

    pub(crate) fn id(&self) -> Result<String> {
        self.say("CLUSTER MYID")
    }

    /// Ends the process with SIGKILL.
    pub(crate) fn kill(&mut self) -> Result<()> {
        let server = self.server.take().context("the node runs")?;
        self.folder = Some(server.into_dir());
        Ok(())
    }

    /// Ends the process with SIGTERM.
    pub(crate) fn stop(&mut self) -> Result<()> {
        let mut server = self.server.take().context("the node runs")?;
        server.signal("TERM")?;
        let code = server.wait_exit()?;
        ensure!(code == 0, "exit code {code}: {}", server.log());
        self.folder = Some(server.into_dir());
        Ok(())
    }

    /// Makes the process stand still, as in a paused virtual machine.
    pub(crate) fn freeze(&mut self) -> Result<()> {
        self.server()?.signal("STOP")?;
        self.is_frozen = true;
        Ok(())
    }

    /// The frozen process goes on.
    pub(crate) fn wake(&mut self) -> Result<()> {
        self.is_frozen = false;
        self.server()?.signal("CONT")
    }

    /// Starts the node again at its place.
    pub(crate) fn restart(&mut self) -> Result<()> {
        let folder = self.folder.take().context("the node does not run")?;
        let mut server = self.launch.spawn_in(folder, self.port)?;
        server.wait_ready()?;
        self.server = Some(server);
        Ok(())
    }

    /// Restarts the node as another program, with the same files.
    pub(crate) fn restart_as(&mut self, launch: &Launch) -> Result<()> {
        self.launch = as_node(launch, self.bus_port);
        self.restart()
    }
}

/// Some nodes.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) members: Vec<Member>,
    /// The program that makes and changes the cluster: `redis-cli` or `valkey-cli`.
    tool: PathBuf,
}

impl Cluster {
    /// Starts a node for each launch, and makes a cluster of them. The first ones become primaries.
    pub(crate) fn create(launches: &[Launch], replicas: usize) -> Result<Self> {
        let members = launches.iter().map(Member::start).collect::<Result<_>>()?;
        let tool = launches.iter().find_map(Launch::command_line_client);
        let tool = tool.map_or_else(|| redis7_program("redis-cli"), Ok)?;
        let cluster = Self { members, tool };
        let count = replicas.to_string();
        let addresses = cluster.members.iter().map(|it| address(it.port));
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
            let logs = self.running().map(|it| tail_of(it.server().ok()));
            let logs: Vec<String> = logs.collect();
            bail!(
                "{} --cluster {words:?} ended with {}:\n{text}\n{}",
                self.tool.display(),
                output.status,
                logs.join("\n")
            );
        }
        Ok(text)
    }

    /// The nodes that run.
    pub(crate) fn running(&self) -> impl Iterator<Item = &Member> {
        let runs = |it: &&Member| it.server.is_some() && !it.is_frozen;
        self.members.iter().filter(runs)
    }

    /// Starts another node, and adds it with `redis-cli --cluster add-node`: as a replica of the node `primary`, or as an
    /// empty primary. Returns its index.
    pub(crate) fn add(&mut self, launch: &Launch, primary: Option<usize>) -> Result<usize> {
        let member = Member::start(launch)?;
        let new = address(member.port);
        let old = address(self.members[0].port);
        let mut words = vec!["add-node", &new, &old];
        let id = primary.map(|it| self.members[it].id()).transpose()?;
        if let Some(id) = &id {
            words.extend(["--cluster-slave", "--cluster-master-id", id]);
        }
        self.tool(&words)?;
        self.members.push(member);
        self.await_health()?;
        Ok(self.members.len() - 1)
    }

    /// Removes a node without slots with `redis-cli --cluster del-node`, and ends it.
    pub(crate) fn remove(&mut self, node: usize) -> Result<()> {
        let id = self.members[node].id()?;
        self.tool(&["del-node", &address(self.members[0].port), &id])?;
        self.members.remove(node).kill()
    }

    /// Moves slots with `redis-cli --cluster reshard`, which needs nodes that agree.
    pub(crate) fn reshard(&self, slots: u16, from: usize, to: usize) -> Result<()> {
        self.await_agreement()?;
        let from = &self.members[from];
        let to = &self.members[to];
        let seed = address(to.port);
        let slots = slots.to_string();
        let from = from.id()?;
        let to = to.id()?;
        let options = ["--cluster-from", &from, "--cluster-to", &to];
        let more = ["--cluster-slots", &slots, "--cluster-yes"];
        self.tool(&[&["reshard", &seed], &options[..], &more].concat())?;
        Ok(())
    }

    /// Waits until all running nodes name the same owners of all slots.
    fn await_agreement(&self) -> Result<()> {
        until("all nodes agree", || {
            let nodes = self.running().map(|member| member.say("CLUSTER NODES"));
            let owners = nodes.map(|nodes| Ok(owned_slots(&nodes?)));
            let owners = owners.collect::<Result<BTreeSet<_>>>()?;
            Ok((owners.len() == 1).then_some(()))
        })
    }

    /// Waits until all running nodes say that a slot belongs to the node `owner`.
    pub(crate) fn await_owner(&self, slot: u16, owner: usize) -> Result<()> {
        let port = Some(self.members[owner].port);
        let done = until(&format!("slot {slot} belongs to node {owner}"), || {
            for member in self.running() {
                if port_of_slot(&mut member.client()?, slot)? != port {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        });
        done.with_context(|| self.states())
    }

    /// What the running nodes say about the cluster, and the ends of their logs.
    pub(crate) fn states(&self) -> String {
        let states = self.running().map(|it| {
            let nodes = it.say("CLUSTER NODES").unwrap_or_default();
            format!("{}:\n{nodes}\n{}", it.port, tail_of(it.server().ok()))
        });
        states.collect::<Vec<_>>().join("\n")
    }

    /// Waits until all running nodes serve clients, and have the data of their primary.
    pub(crate) fn await_health(&self) -> Result<()> {
        let done = until(
            "all nodes serve clients, and replicas have their data",
            || {
                for member in self.running() {
                    let info = member.say("CLUSTER INFO")?;
                    let replication = member.say("INFO replication")?;
                    let is_ok = info.contains("cluster_state:ok");
                    if !is_ok || replication.contains("master_link_status:down") {
                        return Ok(None);
                    }
                }
                Ok(Some(()))
            },
        );
        done.with_context(|| self.states())
    }

    /// The index of a running replica of a node.
    pub(crate) fn replica_of(&self, primary: usize) -> Result<usize> {
        let port = self.members[primary].port;
        let follows = format!("master_port:{port}\r\n");
        // A primary that was replaced a moment ago may not follow the new one yet.
        until(&format!("a node follows the one at port {port}"), || {
            for (index, member) in self.members.iter().enumerate() {
                if member.server.is_some() && member.say("INFO replication")?.contains(&follows) {
                    return Ok(Some(index));
                }
            }
            Ok(None)
        })
    }

    /// The index of the node that owns a slot, as the first one sees it.
    pub(crate) fn owner_of(&self, slot: u16) -> Result<usize> {
        let port = port_of_slot(&mut self.members[0].client()?, slot)?;
        let found = self.members.iter().position(|it| Some(it.port) == port);
        found.with_context(|| format!("slot {slot} belongs to port {port:?}"))
    }

    /// A slot of a node; `None` if it is a replica.
    pub(crate) fn slot_of(&self, index: usize) -> Result<Option<u16>> {
        let member = &self.members[index];
        let nodes = member.say("CLUSTER NODES")?;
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
                self.members[replica].say("CLUSTER FAILOVER")?;
                next_request = Instant::now() + ATTEMPT;
            }
            let role = self.members[replica].say("INFO replication")?;
            Ok(role.contains("role:master").then_some(()))
        })?;
        self.await_owner(slot, replica)?;
        self.await_health()?;
        Ok(replica)
    }

    /// A client that follows the redirections of the cluster.
    pub(crate) fn client(&self) -> ClusterClient {
        ClusterClient {
            seeds: self.members.iter().map(|it| it.port).collect(),
            links: BTreeMap::new(),
            owners: BTreeMap::new(),
            first: 0,
        }
    }
}

fn tail_of(server: Option<&Server>) -> String {
    server.map_or_else(String::new, |it| dovetail_tests::process::tail(&it.log()))
}

/// Of CLUSTER NODES: the names of the primaries with their slots.
fn owned_slots(nodes: &str) -> BTreeSet<String> {
    let owners = nodes.lines().filter_map(|line| {
        let words: Vec<&str> = line.split(' ').collect();
        // A node shows only its own open slots, such as `[5-<-id]`.
        let slots = words.iter().skip(8).filter(|slot| !slot.starts_with('['));
        let slots: Vec<&str> = slots.copied().collect();
        (!slots.is_empty()).then(|| format!("{} {}", words[0], slots.join(" ")))
    });
    owners.collect()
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

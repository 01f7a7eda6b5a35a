//! Simulated clusters: servers, clients, and random faults from a seed.

mod busy_members;
mod cold_slots;
mod elected_failover;
mod empty_servers;
mod failover;
pub(crate) mod group;
mod hash_slots;
mod key_moves;
mod manual_failover;
pub(crate) mod monitored_group;
mod rapid_faults;
mod regressions;
mod replicas;
mod requested_failover;
mod returning_primaries;
mod role_changes;
mod searches;
mod sentinel_failover;
mod shard_elections;
mod single_server;
mod slot_grants;
mod slot_group;
pub(crate) mod slot_handovers;
pub(crate) mod slot_moves;
mod slot_removals;
pub(crate) mod slot_servers;
pub(crate) mod slot_takeovers;
mod writer;

use crate::seeds;

use dovetail_base::Micros;
use dovetail_tests::sim::cluster::{ClientProgram, Cluster, Discovery, NodeId};
use std::cell::RefCell;
use std::rc::Rc;
use writer::{DATABASES, Writer};

/// A long run uses this many times as many seeds.
const LONG: u64 = 240;

/// Runs `scenario` on a new cluster for each of `runs` seeds.
fn run(runs: u64, scenario: &dyn Fn(&mut Cluster) -> Result<(), String>) {
    run_more(runs, LONG, scenario);
}

/// The same, for slow scenarios: an ordinary run has few seeds, and a long run `long` times as many.
pub(crate) fn run_more(
    runs: u64,
    long: u64,
    scenario: &dyn Fn(&mut Cluster) -> Result<(), String>,
) {
    seeds::hold(runs, long, &|seed| {
        let mut cluster = Cluster::new(seed);
        let ended = seeds::catch(|| scenario(&mut cluster));
        ended.map_err(|why| format!("seed {seed}\n{}\n{why}", cluster.event_log()))
    });
}

/// Fails if acknowledged writes are lost.
fn ensure_nothing_lost(lost: &[String]) -> Result<(), String> {
    match lost {
        [] => Ok(()),
        _ => Err(format!(
            "{} acknowledged writes are lost: {lost:#?}",
            lost.len()
        )),
    }
}

/// Writing clients, which remember their acknowledged writes.
#[derive(Debug, Default)]
pub(crate) struct Writers(Vec<Rc<RefCell<Writer>>>);

impl Writers {
    /// Adds a client that finds its server by `discovery` and pauses for `think_time` on average
    /// between requests.
    pub(crate) fn add(
        &mut self,
        cluster: &mut Cluster,
        discovery: Discovery,
        think_time: Micros,
    ) -> NodeId {
        // In a cluster, all keys of a writer are in one hash slot of the only database.
        let is_in_slots = matches!(discovery, Discovery::Nodes(_));
        let (name, databases) = if is_in_slots {
            (format!("{{w{}}}", self.0.len()), 1)
        } else {
            (format!("w{}", self.0.len()), DATABASES)
        };
        let seed = cluster.rng().bits();
        let burst = 1 + cluster.rng().below(6);
        let writer = Rc::new(RefCell::new(Writer::new(&name, databases, seed, burst)));
        self.0.push(Rc::clone(&writer));
        let client = ClientProgram {
            discovery,
            workload: writer,
            think_time,
        };
        cluster.add(&name, Box::new(client))
    }

    /// Stops all clients.
    pub(crate) fn stop(&self) {
        self.0.iter().for_each(|writer| writer.borrow_mut().stop());
    }

    /// The number of acknowledged writes.
    pub(crate) fn acknowledged(&self) -> usize {
        self.0.iter().map(|it| it.borrow().acknowledged()).sum()
    }

    /// Compares the writes with the datasets of `servers`, of which each writer uses one. Returns the acknowledged writes
    /// that are missing.
    ///
    /// # Errors
    /// When the dataset contains something that no fault can explain.
    pub(crate) fn compare(
        &self,
        cluster: &mut Cluster,
        servers: &[NodeId],
    ) -> Result<Vec<String>, String> {
        let mut lost = Vec::new();
        for writer in &self.0 {
            let place = writer.borrow().place();
            let mut lists = servers
                .iter()
                .filter_map(|server| numbers(cluster, &place, *server));
            let numbers = lists.next().ok_or("no server has the list")?;
            lost.extend(writer.borrow().compare(&numbers)?);
        }
        Ok(lost)
    }

    /// The acknowledged writes that none of these servers has.
    ///
    /// # Errors
    /// When a dataset contains something that no fault can explain.
    pub(crate) fn lost_everywhere(
        &self,
        cluster: &mut Cluster,
        servers: &[NodeId],
    ) -> Result<Vec<String>, String> {
        let mut lost = Vec::new();
        for writer in &self.0 {
            let place = writer.borrow().place();
            let mut missing = writer.borrow().compare(&[])?;
            for server in servers {
                if let Some(numbers) = numbers(cluster, &place, *server) {
                    let lacks = writer.borrow().compare(&numbers)?;
                    missing.retain(|write| lacks.contains(write));
                }
            }
            lost.extend(missing);
        }
        Ok(lost)
    }
}

/// The list of a writer in this database and key, if the server has it.
fn numbers(
    cluster: &mut Cluster,
    (db, list): &(String, String),
    server: NodeId,
) -> Option<Vec<u64>> {
    // In a cluster, replicas answer only after READONLY.
    let questions = [
        vec!["READONLY"],
        vec!["SELECT", db],
        vec!["LRANGE", list, "0", "-1"],
    ];
    let list = cluster.ask_all(server, &questions)?.pop()?.items()?;
    let numbers = list.iter().map(|item| item.text().parse());
    Some(numbers.collect::<Result<_, _>>().expect("only numbers"))
}

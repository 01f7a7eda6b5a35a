//! One run: clients work while faults happen; then the faults end, all shards must serve again, and the checker judges.

use super::client::Client;
use super::options::Options;
use super::random::{any, one_in, span};
use super::recorder::Recorder;
use super::shard::Shard;
use crate::clusters::slot_takeovers::own_line;
use dovetail_base::Micros;
use dovetail_history::{Verdict, Workload};
use dovetail_tests::sim::cluster::{Cluster, NodeId};
use std::cell::RefCell;
use std::rc::Rc;

/// How often the test looks at the servers while it waits.
const LOOK: Micros = Micros::from_millis(250);
/// The first clients read and write. The others only read.
pub(super) const WRITERS: usize = 4;
/// A history with fewer answers shows too little.
const ANSWERS_MIN: usize = 100;
/// Other simulations check the stored data often. Here that would take most of the time.
const ITERATIONS_PER_DATA_CHECK: u64 = 512;

/// The mechanism that nominates the primaries, and the faults that only this setting has.
pub(super) trait Setting {
    /// The longest time between two faults. It must be enough for a failover.
    const PACE: Micros;
    /// The longest time from the last fault until all servers work.
    const RECOVERY: Micros;
    /// The longest time without writes while a majority of a shard is healthy and connected. `None` turns the check of
    /// `liveness` off.
    const OUTAGE_MAX: Option<Micros> = None;
    /// Whether servers send clients to the primary of a key.
    const REDIRECTS: bool = false;
    /// How many faults of this setting come with 19 of the common ones.
    const OWN_FAULTS: u64 = 6;
    /// Whether the faults of `faults` happen, too.
    const HAS_COMMON_FAULTS: bool = true;

    /// Causes a fault of this setting, or a failover on request.
    fn disturb(&mut self, run: &mut Run<'_>);

    /// The primary of a shard may have been lost.
    fn on_primary_hit(&mut self, _run: &mut Run<'_>) {}

    /// All faults have ended.
    fn on_repair(&mut self, _run: &mut Run<'_>) {}

    /// The shard does not serve, although these servers could. An operator acts now.
    fn on_outage(&mut self, _run: &mut Run<'_>, _majority: &[NodeId]) {}

    /// Whether a client that asks for the primary is sent to this server, whomever it asks.
    fn leads_clients_to(&mut self, _run: &mut Run<'_>, _primary: NodeId) -> bool {
        true
    }
}

/// The servers and clients of a run.
#[derive(Debug)]
pub(super) struct Run<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) options: Options,
    pub(super) shards: Vec<Shard>,
    pub(super) recorder: Rc<RefCell<Recorder>>,
    pub(super) clients: Vec<NodeId>,
}

impl<'a> Run<'a> {
    pub(super) fn new(cluster: &'a mut Cluster, options: Options, shards: Vec<Shard>) -> Self {
        // With few groups of keys, operations meet more often.
        let groups = 0..shards.len() + 2;
        let workloads = groups.map(|_| any(cluster.rng(), &Workload::ALL));
        let workloads: Vec<Workload> = workloads.collect();
        let recorder = Recorder::new(cluster.rng().bits(), &workloads);
        let run = Self {
            cluster,
            options,
            shards,
            recorder: Rc::new(RefCell::new(recorder)),
            clients: Vec::new(),
        };
        run.tell_clients_the_servers();
        run
    }

    /// The servers of all shards.
    pub(super) fn servers(&self) -> Vec<NodeId> {
        self.shards.iter().flat_map(Shard::nodes).collect()
    }

    pub(super) fn tell_clients_the_servers(&self) {
        let servers = self.servers().into_iter();
        let addresses = servers.map(|node| self.cluster.address(node));
        self.recorder.borrow_mut().servers = addresses.collect();
    }

    /// The server of a shard that has acknowledged the last write.
    pub(super) fn primary(&self, shard: usize) -> NodeId {
        self.shards[shard].last_primary(self.cluster, &self.recorder.borrow())
    }

    /// The number of a random shard.
    pub(super) fn any_shard(&mut self) -> usize {
        let numbers: Vec<usize> = (0..self.shards.len()).collect();
        self.any(&numbers)
    }

    pub(super) fn any<T: Copy>(&mut self, items: &[T]) -> T {
        any(self.cluster.rng(), items)
    }

    pub(super) fn one_in(&mut self, times: u64) -> bool {
        one_in(self.cluster.rng(), times)
    }

    /// Lets a random time pass.
    pub(super) fn pause(&mut self, most: Micros) {
        let span = span(self.cluster.rng(), most);
        self.cluster.run_for(span);
    }

    /// Sends a command as an operator who does not wait for the reply. A frozen server runs it later.
    pub(super) fn order(&mut self, node: NodeId, words: &[&str]) {
        let event = format!("{} gets {}", self.cluster.name(node), words.join(" "));
        self.cluster.log_event(&event);
        if self.cluster.is_alive(node) {
            drop(self.cluster.post(node, words));
        }
    }

    /// Runs the clients through `faults` faults, and returns the verdict on their history.
    ///
    /// # Errors
    /// When a shard does not serve although it could, unless the history is refused anyway.
    pub(super) fn judge<S: Setting>(
        mut self,
        setting: &mut S,
        faults: u32,
    ) -> Result<Verdict, String> {
        self.cluster.log_event(&format!("{:?}", self.options));
        self.add_clients::<S>();
        self.cluster.check_data_after(ITERATIONS_PER_DATA_CHECK);
        self.await_service(S::RECOVERY)?;
        let end = self.suffer(setting, faults);
        let end = end.and_then(|()| self.await_service(S::RECOVERY));
        let end = end.and_then(|()| self.read_all(S::RECOVERY));
        match self.recorder.borrow().check() {
            Verdict::Linearizable => end.map(|()| Verdict::Linearizable),
            other => Ok(other),
        }
    }

    /// Causes the faults and ends them, and checks in between that the shards serve whenever they can.
    fn suffer<S: Setting>(&mut self, setting: &mut S, faults: u32) -> Result<(), String> {
        for faults_left in (0..faults).rev() {
            self.disturb(setting);
            self.pause(S::PACE);
            // Some faults must hit a shard that is still recovering. The check then follows the later fault.
            let is_burst = S::OUTAGE_MAX.is_some() && faults_left > 0 && self.one_in(3);
            if !is_burst {
                self.check_liveness(setting)?;
            }
            if self.one_in(3) {
                self.repair(setting);
                self.recover(S::PACE);
            }
        }
        self.repair(setting);
        self.check_liveness(setting)?;

        // The check may have nominated a primary within a majority, without telling the other servers.
        setting.on_repair(self);
        Ok(())
    }

    fn add_clients<S: Setting>(&mut self) {
        for number in 0..6 {
            // Most time passes while the servers wait for timeouts. Few operations are enough to fill it.
            let think_time = Micros(S::PACE.0 / self.any(&[15, 30, 60]));
            let client = Client {
                number,
                recorder: Rc::clone(&self.recorder),
                only_reads: self.clients.len() >= WRITERS,
                checks_role: !S::REDIRECTS,
                think_time,
            };
            let node = self.cluster.add(&format!("c{number}"), Box::new(client));
            self.clients.push(node);
        }
    }

    fn repair(&mut self, setting: &mut impl Setting) {
        self.cluster.repair_all();
        setting.on_repair(self);
    }

    /// Gives the shards some time to become whole, so that they can lose a server again.
    fn recover(&mut self, limit: Micros) {
        if self.one_in(4) {
            return;
        }
        let shards = &mut self.shards;
        self.cluster.run_until(limit, LOOK, &mut |cluster| {
            shards.iter_mut().all(|shard| shard.look(cluster))
        });
    }

    /// Waits until each shard is whole, and acknowledges a write.
    fn await_service(&mut self, limit: Micros) -> Result<(), String> {
        let shards = &mut self.shards;
        let serves = self.cluster.run_until(limit, LOOK, &mut |cluster| {
            shards.iter_mut().all(|shard| shard.serves(cluster))
        });
        self.ensure(serves, "a shard does not serve with all its servers")
    }

    fn read_all(&mut self, limit: Micros) -> Result<(), String> {
        // Clients that have waited for a deposed primary come back meanwhile.
        self.cluster.run_for(Micros::from_millis(500));
        let recorder = Rc::clone(&self.recorder);
        let has_enough = &mut |_: &mut Cluster| recorder.borrow().answered() >= ANSWERS_MIN;
        let has_enough = self.cluster.run_until(limit, LOOK, has_enough);
        self.ensure(has_enough, "too few operations have an answer")?;
        recorder.borrow_mut().begin_final_reads();
        let has_read = &mut |_: &mut Cluster| recorder.borrow().has_read_all();
        let has_read = self.cluster.run_until(limit, LOOK, has_read);
        self.ensure(has_read, "the last reads get no answer")
    }

    /// Unless `holds`, fails with the state of all servers.
    pub(super) fn ensure(&mut self, holds: bool, otherwise: &str) -> Result<(), String> {
        if holds {
            return Ok(());
        }
        let infos = self.shards.iter().flat_map(|it| it.infos(self.cluster));
        let mut infos: Vec<String> = infos
            .map(|info| {
                info.map_or("no reply".to_owned(), |info| {
                    info.to_string().replace("\r\n", " ")
                })
            })
            .collect();
        // In a cluster, a whole shard does not serve if slots have no owner.
        let servers = self.servers().into_iter();
        infos.extend(servers.map(|node| own_line(self.cluster, node)));
        let (infos, options) = (infos.join("\n"), &self.options);
        Err(format!("{infos}\n{options:?}\n{otherwise}"))
    }
}

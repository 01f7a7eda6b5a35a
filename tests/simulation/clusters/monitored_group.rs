//! A group of servers with the sentinels that watch it.

use super::group::{Group, Topology, replication_state};
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::sim::cluster::{
    Cluster, CrashAtSave, Discovery, NodeId, SentinelHistory, SentinelProgram,
};

const SECOND: Micros = Micros::from_secs(1);
/// The time in which all sentinels discover each other and the replicas.
const DISCOVERY: Micros = Micros::from_secs(12);
/// The longest time until all agree on one primary after the last fault: a sentinel that was frozen is in
/// TILT for 30 seconds, and after a failed failover a sentinel waits for two failover timeouts.
const AGREEMENT: Micros = Micros::from_secs(180);
/// The name of the primary in the sentinels.
pub(crate) const NAME: &str = "db";

/// A group of servers with three sentinels.
#[derive(Debug)]
pub(crate) struct MonitoredGroup {
    pub(crate) group: Group,
    pub(crate) sentinels: Vec<NodeId>,
    pub(crate) history: SentinelHistory,
    pub(crate) programs: Vec<SentinelProgram>,
}

impl MonitoredGroup {
    /// Creates three servers, three sentinels and three clients, and waits until they have discovered each
    /// other.
    pub(crate) fn new(cluster: &mut Cluster, lines: &[&str]) -> Self {
        let mut new = Self::create(cluster, 3, lines);
        let sentinels = new.sentinels.iter().map(|it| cluster.address(*it));
        let sentinels: Vec<_> = sentinels.collect();
        for _ in 0..3 {
            let discovery = Discovery::Sentinels(sentinels.clone(), NAME.to_owned());
            new.group
                .writers
                .add(cluster, discovery, Micros::from_millis(100));
        }
        new.discover(cluster);
        new
    }

    /// Creates `count` servers and three sentinels, and waits until they have discovered each other.
    pub(crate) fn without_clients(cluster: &mut Cluster, count: usize, lines: &[&str]) -> Self {
        let new = Self::create(cluster, count, lines);
        new.discover(cluster);
        new
    }

    fn create(cluster: &mut Cluster, count: usize, lines: &[&str]) -> Self {
        let group = Group::new(cluster, count, Topology::Star, lines);
        let first = cluster.address(group.servers[0]);
        let lines = [
            format!("sentinel monitor {NAME} {} {} 2", first.ip(), first.port()),
            format!("sentinel down-after-milliseconds {NAME} 1000"),
            format!("sentinel failover-timeout {NAME} 6000"),
        ];
        let lines = lines.each_ref().map(String::as_str);
        let history = SentinelHistory::default();
        let programs = (0..3).map(|_| SentinelProgram::new(&lines, &history));
        let programs: Vec<SentinelProgram> = programs.collect();
        let numbered = programs.iter().enumerate();
        let sentinels = numbered
            .map(|(number, it)| cluster.add(&format!("sentinel{number}"), Box::new(it.clone())));
        Self {
            sentinels: sentinels.collect(),
            group,
            history,
            programs,
        }
    }

    fn discover(&self, cluster: &mut Cluster) {
        cluster.run_for(DISCOVERY);
        let replicas = (self.group.servers.len() - 1).to_string();
        for sentinel in &self.sentinels {
            let found = ["num-slaves", "num-other-sentinels"]
                .map(|field| Self::field(cluster, *sentinel, field));
            assert_eq!(found, [Some(replicas.clone()), Some("2".to_owned())]);
        }
    }

    /// A field of the primary in the reply to SENTINEL MASTER.
    pub(crate) fn field(cluster: &mut Cluster, sentinel: NodeId, name: &str) -> Option<String> {
        let reply = cluster.ask(sentinel, &["SENTINEL", "MASTER", NAME]);
        let fields = reply.as_ref().and_then(Value::items)?;
        let mut pairs = fields.chunks(2);
        let pair = pairs.find(|pair| pair[0].text() == name)?;
        Some(pair[1].text())
    }

    /// The address of the primary that a sentinel reports.
    pub(crate) fn named(cluster: &mut Cluster, sentinel: NodeId) -> Option<String> {
        let answer = cluster.ask(sentinel, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME]);
        let words = answer.as_ref().and_then(Value::items)?;
        Some(words.iter().map(Value::text).collect::<Vec<_>>().join(":"))
    }

    /// The server that all sentinels name as the primary, if all other running servers follow it.
    /// `seen` becomes a description of what they report.
    pub(crate) fn agreed_primary(
        &self,
        cluster: &mut Cluster,
        seen: &mut String,
    ) -> Option<NodeId> {
        let names = self.sentinels.iter().map(|it| Self::named(cluster, *it));
        let names: Vec<_> = names.collect();
        let servers = self.group.servers.iter().copied();
        let alive: Vec<NodeId> = servers.filter(|it| cluster.is_alive(*it)).collect();
        let states = alive.iter().map(|it| replication_state(cluster, *it));
        let states: Vec<_> = states.collect();
        *seen = format!("sentinels name {names:?}\n{states:#?}");
        let at = states.iter().position(|state| state.is_primary)?;
        let address = cluster.address(alive[at]).to_string();
        let is_named = names.iter().all(|name| name.as_ref() == Some(&address));
        let follows = states.iter().filter(|state| {
            !state.is_primary && state.is_up && state.place.0 == states[at].place.0
        });
        (is_named && follows.count() + 1 == states.len()).then_some(alive[at])
    }

    /// Whether all servers run, and all agree on the primary.
    pub(crate) fn is_agreed(&self, cluster: &mut Cluster, seen: &mut String) -> bool {
        let mut servers = self.group.servers.iter();
        servers.all(|it| cluster.is_alive(*it)) && self.agreed_primary(cluster, seen).is_some()
    }

    /// Waits until all running servers and sentinels agree on a primary that `is_right`.
    ///
    /// # Errors
    /// When that takes longer than `limit`.
    pub(crate) fn await_primary(
        &self,
        cluster: &mut Cluster,
        limit: Micros,
        is_right: &dyn Fn(NodeId) -> bool,
    ) -> Result<(), String> {
        let mut seen = String::new();
        let agree = cluster.run_until(limit, Micros::from_millis(100), &mut |it| {
            self.agreed_primary(it, &mut seen).is_some_and(is_right)
        });
        if agree {
            Ok(())
        } else {
            Err(format!("no agreement on the right primary: {seen}"))
        }
    }

    /// Lets a random sentinel crash at one of its next saves.
    pub(crate) fn plan_crash(&self, cluster: &mut Cluster) {
        let at = cluster.rng().below(self.programs.len() as u64);
        let crash = CrashAtSave {
            saves_before: cluster.rng().below(3),
            is_written: cluster.rng().below(2) == 0,
        };
        cluster.log_event(&format!("sentinel{at} will crash: {crash:?}"));
        self.programs[usize::try_from(at).expect("a small number")].plan_crash(crash);
    }

    /// Lets this sentinel crash at its next save.
    pub(crate) fn crash_at_next_save(&self, sentinel: usize, is_written: bool) {
        self.programs[sentinel].plan_crash(CrashAtSave {
            saves_before: 0,
            is_written,
        });
    }

    /// Ends all faults. Then all must agree on one primary and one dataset. Returns the acknowledged writes
    /// that are missing.
    pub(crate) fn settle(&self, cluster: &mut Cluster) -> Result<Vec<String>, String> {
        cluster.repair_all();
        let mut seen = String::new();
        if !cluster.run_until(AGREEMENT, SECOND, &mut |it| self.is_agreed(it, &mut seen)) {
            return Err(format!("no agreement on a primary: {seen}"));
        }
        self.group.settle(cluster)
    }
}

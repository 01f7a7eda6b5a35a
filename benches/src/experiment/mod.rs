//! An experiment: a [`Deployment`] under a [`Load`], as a [`Recorder`] sees it.
//!
//! [`measure_round`] is a whole benchmark. A preset takes the steps itself, and adds metrics of its own between them:
//!
//! ```text
//! let experiment = Experiment::start(trial, experiment::load(trial)?)?;
//! let mut clients = experiment.connect()?;
//! let measurement = experiment.observe(|| clients.run())?;
//! experiment.put(&clients, &measurement, row)?;
//! ```

mod events;
mod extras;
pub(crate) mod metrics;
mod open_loop;
pub(crate) mod over_time;
pub(crate) mod parameters;
pub(crate) mod phases;
pub(crate) mod replay;
mod samples;
pub(crate) mod search;

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Result, ensure};
use dovetail_backends::sys::process::{descriptors_in_use, raise_descriptor_limit};
use dovetail_testkit::proxy::Proxy;

use self::extras::{ALSO, Extra};
use self::metrics::SYSCALLS_PER_REQUEST;
pub(crate) use self::parameters::load;
use self::parameters::{PRELOAD, RTT, SYSCALLS};
use crate::load::recorded::Initial;
use crate::load::{Clients, Endpoint, Limit, Load, Pace, SET, Waiting};
use crate::measure::{COUNTER, Recorder, Usage};
use crate::record::Row;
use crate::round::{Round, Trial};
use crate::server::{Counters, Deployment, Files, Setup, initial_keys};

/// How long a load runs before the measurement starts, unless the user says otherwise.
pub(crate) const WARM_UP: Duration = Duration::from_millis(150);

/// The default of the directive `maxclients`, and the connections that a measurement needs besides those of its load.
const MAXCLIENTS: usize = 10_000;
const SPARE_CONNECTIONS: usize = 200;

/// The descriptors that this process needs for a connection through a proxy: one of the client, and eight of the proxy.
const PROXIED_DESCRIPTORS: usize = 9;

/// The minimum number of batches in a closed loop that counts system calls: in total, and per connection.
const COUNTED_BATCHES: usize = 20_000;
const COUNTED_BATCHES_EACH: usize = 20;

/// Running servers that have the data for a load.
#[derive(Debug)]
pub(crate) struct Experiment {
    pub(crate) deployment: Deployment,
    pub(crate) load: Load,
    /// The way of the clients, which leads through the `proxies` if there is a round-trip time.
    pub(crate) endpoint: Endpoint,
    proxies: Vec<Proxy>,
    /// What a replay must still send before it begins.
    initial: Initial,
    maxclients: usize,
    /// `used_memory` before the data were written, if the user has asked for its growth.
    empty_memory: Option<f64>,
}

/// One run of a load.
#[derive(Clone, Debug, Default)]
pub(crate) struct Measurement {
    pub(crate) recorder: Recorder,
    /// What the servers have used and counted meanwhile.
    pub(crate) usage: Usage,
    pub(crate) counters: Counters,
}

/// Measures each system in each scenario. A server is reused only while it has exactly the data that a load declares.
pub(crate) fn measure_round(round: &mut Round) -> Result<()> {
    round.measure_prepared(&mut Experiment::prepare, &mut measure)
}

/// Measures a row. An open loop in which the generator has stalled is repeated, again from the declared data.
fn measure(trial: Trial<'_>, slot: &mut Option<Experiment>, row: &mut Row) -> Result<()> {
    if let Some(limit) = trial.get(search::LIMIT) {
        return search::measure(trial, slot, limit, row);
    }
    if let Some(experiment) = slot
        && over_time::is_asked(trial.scenario)
    {
        return over_time::measure(experiment, trial, row);
    }

    let mut repeats = 0;
    while let Some(experiment) = slot
        && !experiment.watched(|experiment| experiment.attempt(trial, repeats, row))?
    {
        repeats += 1;
        *slot = Experiment::reusing(trial, load(trial)?, slot.take())?;
    }
    Ok(())
}

/// Adds the metrics of an open or of a closed loop.
fn put_loop(trial: Trial<'_>, row: &mut Row, measurement: &Measurement, shares_core: bool) {
    if measurement.recorder.offer.is_some() {
        open_loop::put(trial, row, measurement, shares_core);
    } else {
        row.put(metrics::THROUGHPUT, measurement.recorder.per_second() / 1e3);
        metrics::put_closed_loop(trial, row, measurement);
    }
}

impl Experiment {
    /// [`Self::reusing`] for the load that the scenario describes, in the form that a [`Round`] takes.
    #[expect(
        clippy::option_option,
        reason = "the round passes the earlier result, if there is one"
    )]
    pub(crate) fn prepare(trial: Trial<'_>, earlier: Option<Option<Self>>) -> Result<Option<Self>> {
        Self::reusing(trial, load(trial)?, earlier.flatten())
    }

    /// An experiment on the `earlier` servers if they suit the load, or else on new ones. `None` for a null responder that does not
    /// know the replies of the workload.
    pub(crate) fn reusing(
        trial: Trial<'_>,
        load: Load,
        earlier: Option<Self>,
    ) -> Result<Option<Self>> {
        if trial.system.kind.is_null() && !load.workload.suits_null_responder() {
            return Ok(None);
        }

        // Earlier servers that do not suit stop before the new ones start.
        let reusable = earlier.filter(|earlier| {
            earlier.keeps_data(trial)
                && load.workload.is_plain_mix()
                && load.workload.preloads == earlier.load.workload.preloads
                && maxclients_for(&load) <= earlier.maxclients
        });
        let Some(mut experiment) = reusable else {
            return Self::start(trial, load).map(Some);
        };
        experiment.load = load;
        experiment.set_up(trial)?;
        Ok(Some(experiment))
    }

    /// Whether the servers still have their first data after a run. The user's own preload may have given it TTLs, and phases and
    /// events can change anything.
    fn keeps_data(&self, trial: Trial<'_>) -> bool {
        self.load.workload.leaves_data()
            && trial.get(PRELOAD).is_none()
            && !over_time::is_asked(trial.scenario)
    }

    /// Starts the deployment that the scenario describes, and writes the data for `load`.
    pub(crate) fn start(trial: Trial<'_>, load: Load) -> Result<Self> {
        let events = events::of(trial.scenario)?;
        let mut system = events::prepared(trial.system, &events)?;
        let maxclients = maxclients_for(&load);
        if maxclients > MAXCLIENTS && system.remote.is_none() {
            system = system.with_defaults(["--maxclients", &maxclients.to_string()]);
        }

        // A sample is short, so restoring the keys with commands would take most of the time.
        let mut setup = Setup::of(trial);
        let mut initial = Initial::All;
        if let (Some(recording), Pace::Recorded(plan)) = (load.workload.recording(), load.pace)
            && plan.length().is_some()
            && system.takes_files()
            && matches!(setup.files, Files::None)
        {
            setup.files = initial_keys::files(&system, trial.testbed, recording)?;
            initial = Initial::WithoutPlainCopies;
        }

        let deployment = Deployment::start(&system, trial.testbed, setup)?;
        events::check(&events, &deployment, &load)?;
        let wants_memory = trial.get(ALSO) == Some(Extra::UsedMemory);
        let empty_memory = wants_memory.then(|| extras::used_memory(&deployment));

        let mut experiment = Self {
            endpoint: deployment.endpoint.clone(),
            deployment,
            load,
            proxies: Vec::new(),

            initial,
            maxclients,
            empty_memory: empty_memory.transpose()?,
        };
        experiment.set_up(trial)?;
        experiment.watched(|experiment| experiment.fill(trial))?;
        Ok(experiment)
    }

    /// Makes the way to the running servers ready for the load.
    fn set_up(&mut self, trial: Trial<'_>) -> Result<()> {
        trial.system.ensure_room_for(self.load.connections())?;
        let rtt = trial.get(RTT).unwrap_or_default();
        if !rtt.is_zero() {
            let nodes = self.deployment.endpoint.nodes.len();
            reserve_descriptors(nodes * self.load.connections())?;
        }
        (self.endpoint, self.proxies) = delayed(&self.deployment.endpoint, rtt / 2)?;
        let command = trial.get(parameters::WORKLOAD).split_whitespace();
        self.endpoint.configured.note(command);
        Ok(())
    }

    fn fill(&self, trial: Trial<'_>) -> Result<()> {
        let mut client = self.deployment.client()?;
        if trial.system.kind.is_null() {
            // The null responder stores nothing, but takes the length of its replies from the last SET.
            return client.repeat_command(1, SET, self.load.sizes.mean());
        }
        self.load.fill(&mut client)
    }

    /// Runs `work`. If a local server has exited meanwhile, the error reports the exit.
    pub(crate) fn watched<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let result = work(self);
        self.deployment.watched(|_| result)
    }

    pub(crate) fn connect(&self) -> Result<Clients> {
        self.connect_sharing(self.has_neighbours())
    }

    fn connect_sharing(&self, shares_core: bool) -> Result<Clients> {
        let mut clients = Clients::connect(&self.load, &self.endpoint, self.initial)?;
        if shares_core {
            clients.set_waiting(Waiting::Yields);
        }
        Ok(clients)
    }

    /// Whether replicas or proxies run on the core of the clients.
    fn has_neighbours(&self) -> bool {
        self.deployment.replicas().is_ok() || !self.proxies.is_empty()
    }

    /// Whether a thread of the clients has no core of its own.
    fn shares_core(&self, trial: Trial<'_>) -> bool {
        let pinning = trial.testbed.pinning;
        let is_crowded = pinning
            .client
            .is_some_and(|cores| cores.count() < self.load.threads);
        self.has_neighbours() || pinning.is_shared() || is_crowded
    }

    /// Runs clients, and reads the servers' CPU time and counters before and after.
    pub(crate) fn observe(&self, run: impl FnOnce() -> Result<Recorder>) -> Result<Measurement> {
        let deployment = &self.deployment;
        let ((mut recorder, usage), counters) = deployment
            .counters_during(|| deployment.usage_during(|| Recorder::with_preemption(run)))?;

        if self.load.workload.has_unknown_commands {
            recorder.counts.excuse_unknown_commands();
        }
        Ok(Measurement {
            recorder,
            usage,
            counters,
        })
    }

    /// Adds to the row what every experiment has: the CPU time, the histograms, the counters, and all that makes it unfit for a verdict.
    pub(crate) fn put(
        &self,
        clients: &Clients,
        measurement: &Measurement,
        row: &mut Row,
    ) -> Result<()> {
        let recorder = &measurement.recorder;
        row.put(metrics::CPU, measurement.cpu_us());
        metrics::put_recorder(row, recorder);
        measurement.counters.put_backends(row, recorder.served());
        self.deployment.describe(row);

        if let Some(replay) = clients.replay() {
            return replay::judge(replay, recorder, row);
        }
        metrics::put_replies(row, &recorder.counts);
        metrics::put_misses(row, &self.load.workload, &recorder.counts);
        Ok(())
    }

    /// Connects, warms up, runs the load, and fills the row. Returns false instead if the run should be repeated.
    fn attempt(&self, trial: Trial<'_>, repeats: u32, row: &mut Row) -> Result<bool> {
        let shares_core = self.shares_core(trial);
        let mut clients = self.connect_sharing(shares_core)?;
        clients.warm_up(WARM_UP)?;
        let wants_replicas = trial.get(ALSO) == Some(Extra::ReplicaCpu);
        let replica_cpu = wants_replicas.then(|| extras::replica_cpu(&self.deployment));
        let replica_cpu = replica_cpu.transpose()?;
        let measurement = self.observe(|| clients.run())?;

        // A replay would take too long.
        let may_repeat = repeats < open_loop::REPEATS && !shares_core && clients.replay().is_none();
        if may_repeat && open_loop::has_stalled(trial, &measurement) {
            return Ok(false);
        }

        self.put(&clients, &measurement, row)?;
        if let Some(before) = replica_cpu {
            let seconds = extras::replica_cpu(&self.deployment)? - before;
            row.put(
                extras::REPLICA_CPU,
                1e6 * seconds / measurement.recorder.served(),
            );
        }
        if let Some(before) = self.empty_memory {
            let growth = extras::used_memory(&self.deployment)? - before;
            row.put(extras::MEMORY_GROWTH, growth);
        }
        put_loop(trial, row, &measurement, shares_core);
        row.put(
            open_loop::REPEATED,
            (repeats > 0).then(|| f64::from(repeats)),
        );

        if let Pace::Closed(limit) = &mut clients.pace {
            let batches = COUNTED_BATCHES.max(COUNTED_BATCHES_EACH * self.load.clients);
            *limit = Limit::Requests((batches * self.load.pipeline) as u64);
        }
        if let Some((run, calls)) = self.count_syscalls(trial, &mut clients, &[])? {
            row.put(SYSCALLS_PER_REQUEST, calls / run.requests as f64);
        }
        Ok(true)
    }

    /// If the user has asked for it, runs the clients again, and counts the system calls with these `names`, or else all. That
    /// needs a run of its own, because it slows the server down.
    pub(crate) fn count_syscalls(
        &self,
        trial: Trial<'_>,
        clients: &mut Clients,
        names: &[&str],
    ) -> Result<Option<(Recorder, f64)>> {
        if trial.is_first
            && trial.get(SYSCALLS)
            && let Some(counter) = *COUNTER
            && let Some(process) = self.deployment.process()
        {
            let scratch = trial.testbed.scratch()?;
            let (run, calls) =
                counter.calls_during(process, names, scratch.path(), || clients.run())?;
            return Ok(Some((run, calls as f64)));
        }
        Ok(None)
    }
}

impl Measurement {
    /// The servers' CPU time per request, in microseconds.
    pub(crate) fn cpu_us(&self) -> f64 {
        1e6 * self.usage.cpu / self.recorder.served()
    }
}

fn maxclients_for(load: &Load) -> usize {
    MAXCLIENTS.max(load.connections() + SPARE_CONNECTIONS)
}

/// Lets this process open enough descriptors for so many more connections through proxies.
fn reserve_descriptors(connections: usize) -> Result<()> {
    let needed = (descriptors_in_use() + PROXIED_DESCRIPTORS * connections) as u64;
    // A proxy keeps some descriptors of connections that have ended.
    let limit = raise_descriptor_limit(4 * needed)?;
    ensure!(
        limit >= needed,
        "the proxy for rtt needs {needed} open files, but this process may have {limit}: use fewer connections, or raise \
         the hard limit of `ulimit -n`"
    );
    Ok(())
}

/// The way through proxies that delay each direction by `one_way`, and these proxies.
fn delayed(endpoint: &Endpoint, one_way: Duration) -> Result<(Endpoint, Vec<Proxy>)> {
    let mut endpoint = endpoint.clone();
    if one_way.is_zero() {
        return Ok((endpoint, Vec::new()));
    }

    let mut proxies = Vec::new();
    for node in &mut endpoint.nodes {
        let is_local = node.addr.ip() == Ipv4Addr::LOCALHOST;
        ensure!(is_local, "rtt needs a server on 127.0.0.1");
        let proxy = Proxy::with_delay(node.addr.port(), one_way)?;
        node.addr.set_port(proxy.port());
        proxies.push(proxy);
    }
    Ok((endpoint, proxies))
}

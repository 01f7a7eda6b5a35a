//! The loads under which the pollers are compared. Each is a set of defaults for the experiment.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use dovetail_testkit::value::request;

use crate::experiment::metrics::{CPU, P99};
use crate::experiment::parameters::{BYTES_OR_RANGE, CLIENTS, IDLE, KEYS, PIPELINE, WORKLOAD};
use crate::experiment::{self, Experiment, Measurement};
use crate::load::{Client, Clients, Endpoint, Load, MixOrder, ReplyCounts, Worker};
use crate::measure::Recorder;
use crate::parameters::{Parameter, Scenario};
use crate::record::over_time::OverTime;
use crate::record::{Metric, Row};
use crate::round::Trial;

pub(super) const LOAD: Parameter<&str> = Parameter::new("load", "all", "what the clients do")
    .one_of(|| LOADS.iter().map(|load| load.name).collect());

/// The loads have only one key, so they warm up quickly.
const WARM_UP: Duration = Duration::from_millis(15);
const LARGE_BYTES: usize = 64 * 1024;

/// The slow reader asks for this many large values at once, which is more than the socket buffers hold.
const SLOW_PIPELINE: usize = 256;
const SLOW_PAUSE: Duration = Duration::from_millis(1);
const NOISY_PIPELINE: usize = 10_000;

#[derive(Debug)]
pub(crate) struct Preset {
    pub(crate) name: &'static str,
    /// A few ordinary words for the line of a table, and a full description.
    pub(crate) title: &'static str,
    pub(crate) text: &'static str,
    /// The metric that decides which poller is best.
    pub(crate) judged_by: Metric,
    pub(super) workload: &'static str,
    clients: usize,
    idle: usize,
    pipeline: usize,
    bytes: usize,
    reconnects: bool,
    neighbour: Option<Neighbour>,
}

/// A client that runs until the flag is set. Returns how many of its requests were answered.
type Neighbour = fn(Client, &AtomicBool) -> Result<u64>;

#[rustfmt::skip]
const BUSY: Preset = Preset {
    name: "busy", title: "50 busy clients", text: "50 clients send GETs, each one at a time", judged_by: CPU,
    workload: "get", clients: 50, idle: 0, pipeline: 1, bytes: 16, reconnects: false, neighbour: None,
};

#[rustfmt::skip]
pub(crate) const LOADS: &[Preset] = &[
    BUSY,
    Preset { name: "idle", title: "1 client among 900 idle ones", text: "one client sends GETs beside 900 idle connections",
        clients: 1, idle: 900, ..BUSY },
    Preset { name: "churn", title: "a connection for each request", text: "a client opens a new connection for each GET",
        clients: 1, reconnects: true, ..BUSY },
    Preset { name: "large-values", title: "values of 64 KiB", text: "8 clients write and read values of 64 KiB",
        workload: "set+get", clients: 8, pipeline: 2, bytes: LARGE_BYTES, ..BUSY },
    Preset { name: "fan-out", title: "messages to 100 subscribers",
        text: "a client publishes to 100 subscribers; each delivery counts as a request", workload: "pubsub", ..BUSY },
    Preset { name: "slow-reader", title: "beside a slow reader", text: "one client sends GETs while a neighbour slowly reads 16 MiB of replies",
        judged_by: P99, clients: 1, neighbour: Some(read_slowly), ..BUSY },
    Preset { name: "noisy-neighbour", title: "beside a bulk load", text: "one client sends GETs while a neighbour sends pipelines of 10,000 SETs",
        judged_by: P99, clients: 1, neighbour: Some(flood), ..BUSY },
];

impl Preset {
    pub(super) fn named(name: &str) -> Option<&'static Self> {
        LOADS.iter().find(|load| load.name == name)
    }

    pub(crate) fn of(scenario: &Scenario) -> Option<&'static Self> {
        Self::named(scenario.find(LOAD)?)
    }

    /// The load with the user's overrides.
    fn load(&self, trial: Trial<'_>) -> Result<Load> {
        let defaults = [
            (WORKLOAD.name, self.workload.to_owned()),
            (CLIENTS.name, self.clients.to_string()),
            (IDLE.name, self.idle.to_string()),
            (PIPELINE.name, self.pipeline.to_string()),
            (BYTES_OR_RANGE.name, self.bytes.to_string()),
            (KEYS.name, "1".to_owned()),
        ];
        // Of two values of a parameter, the first counts.
        let mut scenario = trial.scenario.clone();
        scenario
            .0
            .extend(defaults.map(|(name, value)| (name.to_owned(), value)));

        let mut load = experiment::load(Trial {
            scenario: &scenario,
            ..trial
        })?;
        load.reconnects = self.reconnects;
        if !trial.scenario.has(WORKLOAD) {
            load.workload.order = MixOrder::AsGiven;
        }
        ensure!(
            load.workload.has_subscribers || self.workload != "pubsub",
            "load={} is a workload itself, so it takes no other",
            self.name
        );
        Ok(load)
    }
}

/// Servers with their connected clients.
pub(super) struct Running {
    pub(super) clients: Clients,
    neighbour: Option<Neighbour>,
    experiment: Experiment,
}

impl Running {
    /// `None` for a null responder that cannot take the load.
    pub(super) fn start(trial: Trial<'_>) -> Result<Option<Self>> {
        let preset = Preset::of(trial.scenario).unwrap_or(&BUSY);
        let Some(experiment) = Experiment::reusing(trial, preset.load(trial)?, None)? else {
            return Ok(None);
        };

        let mut clients = experiment.connect()?;
        beside(preset.neighbour, &experiment.endpoint, || {
            clients.warm_up(WARM_UP).map(|()| Recorder::default())
        })?;
        Ok(Some(Self {
            clients,
            neighbour: preset.neighbour,
            experiment,
        }))
    }

    /// Runs the whole load, and returns its course.
    pub(super) fn course(&mut self) -> Result<Option<OverTime>> {
        self.clients.course_of(|clients| {
            beside(self.neighbour, &self.experiment.endpoint, || clients.run())?;
            Ok(Vec::new())
        })
    }

    /// Measures the next of so many `turns`, and adds to the row what every experiment has.
    pub(super) fn measure_turn(&mut self, turns: u32, row: &mut Row) -> Result<Measurement> {
        self.experiment.watched(|experiment| {
            let run = || {
                beside(self.neighbour, &experiment.endpoint, || {
                    self.clients.run_turn(turns)
                })
            };
            let measurement = experiment.observe(run)?;
            experiment.put(&self.clients, &measurement, row)?;
            Ok(measurement)
        })
    }
}

/// Runs clients beside their neighbour, if they have one. Its requests count, because the server works on them, but their
/// latencies do not.
fn beside(
    neighbour: Option<Neighbour>,
    endpoint: &Endpoint,
    run: impl FnOnce() -> Result<Recorder>,
) -> Result<Recorder> {
    let Some(neighbour) = neighbour else {
        return run();
    };
    let client = Client::connect(endpoint)?;
    let neighbour = Worker::start(move |stop| neighbour(client, stop));
    let recorder = run();
    let unmeasured = neighbour.finish()?;

    let mut recorder = recorder?;
    recorder.unmeasured = unmeasured;
    Ok(recorder)
}

/// Asks for many large values at once, and pauses after reading each.
fn read_slowly(mut client: Client, stop: &AtomicBool) -> Result<u64> {
    client.repeat_command(1, "SET large __data__", LARGE_BYTES)?;
    let get = request(&["GET", "large"]);
    client.send_requests(&get.repeat(SLOW_PIPELINE))?;

    let mut answered = 0;
    while !stop.load(Ordering::Relaxed) {
        let reply = client.answer()?;
        ensure!(!reply.is_error(), "GET: {}", reply.text());
        answered += 1;

        // The next request keeps the server's backlog of replies at its size.
        client.send_requests(&get)?;
        thread::sleep(SLOW_PAUSE);
    }
    Ok(answered)
}

/// Sends long pipelines. They are encoded only once, because this thread shares its core with the measured client.
fn flood(mut client: Client, stop: &AtomicBool) -> Result<u64> {
    let pipeline = request(&["SET", "noise", "x"]).repeat(NOISY_PIPELINE);
    let mut counts = ReplyCounts::default();
    while !stop.load(Ordering::Relaxed) {
        client.send_requests(&pipeline)?;
        client.count_replies(NOISY_PIPELINE as u64, &mut counts)?;
        counts.ensure_accepted()?;
    }
    Ok(counts.replies)
}

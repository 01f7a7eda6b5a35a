//! Runs an experiment with phases and events, and records its course.
//!
//! The clients and the samplers have threads of their own. The calling thread causes the events, because the kernel kills a
//! server when the thread that has started it ends.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use dovetail_testkit::proxy::Proxy;

use super::events::{self, Deed, EVENTS, Event};
use super::parameters::{REQUESTS, RTT};
use super::phases::PHASES;
use super::samples::{Beat, Resources};
use super::{Experiment, Measurement, WARM_UP, delayed, metrics};
use crate::load::{Client, Clients, Destination, Phase, Timetable};
use crate::measure::{IntervalLog, Process, Recorder};
use crate::parameters::{Parameter, Scenario, parameters};
use crate::record::Row;
use crate::record::over_time::OverTime;
use crate::round::Trial;
use crate::server::{Action, Control, on_cores};

/// Each of these parameters gives an experiment a time axis.
pub(crate) const OVER_TIME: &[Parameter] = parameters![PHASES, EVENTS, INTERVAL];

const INTERVAL: Parameter<Option<Duration>> = Parameter::new(
    "interval",
    "",
    "record the run over time, in intervals of so many seconds; 0.1 with phases or events",
)
.within(0.001, 1e5)
.only_without(REQUESTS);

const USUAL_INTERVAL: Duration = Duration::from_millis(100);
/// Each takes about 20 KB in each thread of the generator.
const MOST_INTERVALS: u32 = 5_000;

pub(super) fn is_asked(scenario: &Scenario) -> bool {
    OVER_TIME.iter().any(|&param| scenario.has(param))
}

/// Warms up, runs the phases and the events, and fills the row.
pub(super) fn measure(experiment: &mut Experiment, trial: Trial<'_>, row: &mut Row) -> Result<()> {
    let events = events::of(trial.scenario)?;
    let shares_core =
        experiment.shares_core(trial) || events.iter().any(|event| event.does(Action::AddReplica));
    let mut clients = experiment.watched(|experiment| {
        let mut clients = experiment.connect_sharing(shares_core)?;
        clients.warm_up(WARM_UP)?;
        Ok(clients)
    })?;

    let (mut measurement, course) = run(experiment, trial, &mut clients, &events)?;
    row.over_time.push(course);

    // Errors are among the results of an event, and do not spoil the row.
    let recorder = &mut measurement.recorder;
    if experiment.load.workload.has_unknown_commands {
        recorder.counts.excuse_unknown_commands();
    }
    if !events.is_empty() {
        let errors = recorder.counts.errors + recorder.failed;
        row.put(metrics::ERRORS, (errors > 0).then_some(errors as f64));
        if let Some(first) = recorder.counts.first_error.take() {
            row.note(format!("the first error reply: {first}"));
        }
    }
    experiment.put(&clients, &measurement, row)?;
    super::put_loop(trial, row, &measurement, shares_core);
    Ok(())
}

/// The length of the intervals for a load of this `length`, which is unknown for a recording.
fn interval_for(trial: Trial<'_>, length: Option<Duration>) -> Result<Duration> {
    let length = length.unwrap_or_default();
    let interval = trial
        .get(INTERVAL)
        .unwrap_or(USUAL_INTERVAL.max(length / 1_000));
    let least = length / MOST_INTERVALS;
    ensure!(
        interval >= least,
        "a run has at most {MOST_INTERVALS} intervals: give interval={}, or more",
        least.as_secs_f64()
    );
    Ok(interval)
}

fn run(
    experiment: &mut Experiment,
    trial: Trial<'_>,
    clients: &mut Clients,
    events: &[Event],
) -> Result<(Measurement, OverTime)> {
    let phases = &experiment.load.phases[..];
    let length = phases.last().map(|last| last.time.end);
    let interval = interval_for(trial, length)?;

    let is_remote = experiment.deployment.is_remote();
    let control = Control::new(&mut experiment.deployment, trial.system, trial.testbed);
    let stage = &Stage {
        for_clients: Destination::new(experiment.endpoint.clone()),
        direct: Destination::new(control.endpoint(None)?),
        processes: Mutex::new(control.processes()),
    };
    let mut director = Director {
        control,
        stage,
        rtt: trial.get(RTT).unwrap_or_default(),
        ends_a_server: events.iter().any(Event::ends_a_server),
        proxies: Vec::new(),
        marks: Vec::new(),
    };

    // Each receiver learns that the load has ended when its sender is dropped.
    let [
        (to_kernel, for_kernel),
        (to_info, for_info),
        (to_events, for_events),
    ] = [(); 3].map(|()| mpsc::channel());
    let (start, started) = mpsc::channel();
    let ended = thread::scope(|scope| {
        let clients = &mut *clients;
        let load = scope.spawn(move || {
            let _running = [to_kernel, to_info, to_events];
            let begin = started.recv()?;
            clients.start_log(&IntervalLog::new(
                begin,
                interval,
                2 * MOST_INTERVALS as usize,
            ));
            let destination = (!events.is_empty()).then_some(&stage.for_clients);
            let timetable = Timetable {
                phases,
                begin,
                destination,
            };
            let recorder = Recorder::with_preemption(|| clients.run_phases(timetable))?;
            anyhow::Ok((recorder, Instant::now()))
        });

        let director = &mut director;
        on_cores(trial.testbed.pinning.observer, move || {
            let beat = Beat {
                begin: Instant::now(),
                interval,
            };
            start.send(beat.begin)?;
            let resources = scope.spawn(move || beat.resources(&for_kernel, || stage.processes()));
            let infos = scope.spawn(move || beat.infos(&for_info, &stage.direct));

            let directed = director.direct(scope, events, beat.begin, length, &for_events);
            director.control.resume_all()?;
            let (recorder, end) = joined(load)??;
            directed?;
            anyhow::Ok((beat, recorder, end, joined(resources)?, joined(infos)?))
        })?
    });

    // An exit explains the errors of the clients, unless the user has asked for it.
    if !events.iter().any(|event| event.sends("SHUTDOWN")) {
        director.control.ensure_alive()?;
    }
    let (beat, recorder, end, mut resources, infos) = ended?;
    if is_remote {
        resources.extend(
            infos
                .iter()
                .map(|(time, all)| (*time, Resources::in_infos(all))),
        );
    }

    let mark = |phase: &Phase| (beat.begin + phase.time.start, phase.name.clone());
    let mut marks = Vec::from_iter(phases.iter().skip(1).map(mark).chain(director.marks));
    marks.sort_by_key(|&(at, _)| at);
    let log = clients
        .take_log()
        .context("these clients cannot be recorded over time")?;
    let mut course = log.finish(end, &marks);
    let measurement = Measurement {
        recorder,
        usage: beat.put_resources(&resources, &mut course),
        counters: beat.put_counters(&infos, &mut course),
    };
    Ok((measurement, course))
}

fn joined<T>(thread: ScopedJoinHandle<'_, T>) -> Result<T> {
    thread
        .join()
        .map_err(|_| anyhow!("a thread of the experiment has panicked"))
}

/// The thread that waits for the reply to a command.
type Pending<'scope> = ScopedJoinHandle<'scope, Result<()>>;

fn finished(command: Option<Pending<'_>>) -> Result<()> {
    command.map_or(Ok(()), |command| joined(command)?)
}

/// What the clients and the samplers know about the present primaries.
#[derive(Debug)]
struct Stage {
    /// It leads through the proxies for `rtt`.
    for_clients: Destination,
    direct: Destination,
    processes: Mutex<Vec<Process>>,
}

impl Stage {
    fn processes(&self) -> Vec<Process> {
        self.processes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

/// Causes the events.
#[derive(Debug)]
struct Director<'a> {
    control: Control<'a>,
    stage: &'a Stage,
    rtt: Duration,
    /// Whether an event ends a server, so that a command may get no reply.
    ends_a_server: bool,
    proxies: Vec<Proxy>,
    /// When each event has really happened.
    marks: Vec<(Instant, String)>,
}

impl Director<'_> {
    /// Returns when the time of the load is over. A command that blocks delays later times only if an action waits for it.
    fn direct<'scope>(
        &mut self,
        scope: &'scope Scope<'scope, '_>,
        events: &'scope [Event],
        begin: Instant,
        length: Option<Duration>,
        running: &Receiver<()>,
    ) -> Result<()> {
        let lasts_until = |time: Duration| {
            running.recv_timeout(time.saturating_sub(begin.elapsed()))
                == Err(RecvTimeoutError::Timeout)
        };

        let mut commands = Vec::new();
        for together in events.chunk_by(|one, next| one.time == next.time) {
            // A load of known length can only have ended because this thread is late, or by an error that is reported instead.
            if !lasts_until(together[0].time) && length.is_none() {
                bail!(together[0].too_late());
            }
            let mut previous = None;
            for event in together {
                let caused = self.cause(scope, event, previous.take());
                previous = caused.with_context(|| event.context())?;
            }
            commands.extend(previous);
        }

        lasts_until(length.unwrap_or(Duration::ZERO));
        if length.is_some() {
            self.control.resume_all()?;
        }
        commands
            .into_iter()
            .try_for_each(|command| joined(command)?)
    }

    /// Causes an event after the `previous` command of the same time. Returns the thread that waits for the last reply.
    fn cause<'scope>(
        &mut self,
        scope: &'scope Scope<'scope, '_>,
        event: &'scope Event,
        previous: Option<Pending<'scope>>,
    ) -> Result<Option<Pending<'scope>>> {
        let mut time = Instant::now();
        let mut command = None;
        match &event.deed {
            Deed::Command(words) => {
                let mut client = Client::connect(self.control.endpoint(event.server)?)?;
                time = Instant::now();
                let may_lose_reply = self.ends_a_server;
                command = Some(scope.spawn(move || {
                    finished(previous)?;
                    match client.ask(&Vec::from_iter(words.iter().map(String::as_str))) {
                        Ok(reply) if reply.is_error() => {
                            bail!("{}: {}", event.context(), reply.text())
                        }
                        Err(error) if !may_lose_reply => Err(error.context(event.context())),
                        _ => Ok(()),
                    }
                }));
            }
            Deed::Process(action) => {
                // A command to a paused server cannot end before that goes on.
                if *action == Action::Resume {
                    command = previous;
                } else {
                    finished(previous)?;
                    time = Instant::now();
                }
                self.control.act(*action, event.server)?;
                let processes = self.stage.processes.lock();
                *processes.unwrap_or_else(PoisonError::into_inner) = self.control.processes();
            }
        }

        if event.does(Action::Promote) {
            let primary = self.control.endpoint(None)?;
            let (for_clients, proxies) = delayed(&primary, self.rtt / 2)?;
            self.proxies.extend(proxies);
            time = Instant::now();
            self.stage.direct.move_to(primary);
            self.stage.for_clients.move_to(for_clients);
        }
        self.marks.push((time, event.name.clone()));
        Ok(command)
    }
}

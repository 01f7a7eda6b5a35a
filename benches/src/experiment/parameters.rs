//! The parameters of an experiment, the load that they describe, and which of them a workload uses.

use std::time::Duration;

use anyhow::Result;

use super::extras::ALSO;
use super::over_time::{self, OVER_TIME};
use super::phases::{self, PHASES};
use super::search::{LIMIT, PERCENTILE};
use crate::load::recorded::Plan;
use crate::load::workload::{self, Traffic};
use crate::load::{
    Arrivals, Distribution, Limit, Load, Pace, Schedule, Times, ValueSizes, Workload, ycsb,
};
use crate::parameters::{Millis, Parameter, Parameters, Role, Scenario, parameters, values_of};
use crate::record::distinct;
use crate::round::Trial;
use crate::server::{ACK, BROKER, Cores, DELAY, NULL, RDB, REPLICAS, ack};

/// All parameters of the load and of the deployment. A benchmark declares again those for which it shows a default.
pub(crate) const SHARED: &[Parameter] = parameters![
    PRESET_WORKLOAD,
    RATE,
    ARRIVALS.with_default("").only_beside(RATE),
    SPEED,
    SAMPLE.with_default(""),
    CLIENTS.with_default(""),
    IDLE,
    RTT,
    PIPELINE.with_default(""),
    BYTES_OR_RANGE.with_default(""),
    KEYS.with_default(""),
    DISTRIBUTION.with_default(""),
    PRELOAD,
    SECONDS.with_default(""),
    REQUESTS,
    WARM_UP,
    ACK,
    REPLICAS,
    DELAY,
    BROKER,
    RDB,
    NULL,
    SYSCALLS,
    CORES,
];

/// The further parameters of `requests` and `latency`. The presets have clients of their own, which could not obey them.
pub(crate) const OF_GENERATOR: &[Parameter] = parameters![CLIENT_THREADS, COMPRESSIBILITY, ALSO];

pub(crate) const WORKLOAD: Parameter<&str> = Parameter::new(
    "workload",
    "get",
    "a name such as get or ycsb-a, a mix such as get:80+set:20, a command, or a recording",
);
/// A preset has a load of its own, and gives a verdict for one workload. Users share its results.
pub(crate) const PRESET_WORKLOAD: Parameter<&str> = WORKLOAD
    .with_default("")
    .with_role(Role::Setting)
    .private_if("FILE", workload::is_recording);
pub(crate) const RATE: Parameter<Option<u32>> = Parameter::new(
    "rate",
    "",
    "offered load in requests per second, in an open loop",
)
.within(1.0, 1e8);
pub(crate) const ARRIVALS: Parameter<Arrivals> =
    Parameter::new("arrivals", "poisson", "the arrival process");
pub(crate) const SPEED: Parameter<Option<f64>> = Parameter::new(
    "speed",
    "",
    "for a recording: how many times faster than recorded it is replayed, in an open loop",
)
.within(0.001, 1e6);
/// Whole seconds contain whole cycles of the server's periodic work, such as the fsync of `everysec`.
pub(crate) const SAMPLE: Parameter<Duration> = Parameter::new(
    "sample",
    "1",
    "the seconds of traffic that each backend gets in a round, at their own pace",
)
.within(0.001, 1e5);
pub(crate) const CLIENTS: Parameter<usize> =
    Parameter::new("clients", "50", "connections").within(1.0, 1e5);
pub(crate) const IDLE: Parameter<Option<usize>> = Parameter::new(
    "idle",
    "",
    "further connections, which are open and send nothing",
)
.within(0.0, 1e5);
pub(crate) const RTT: Parameter<Option<Millis>> =
    Parameter::new("rtt", "", "round-trip time that a proxy adds, in ms").within(0.0, 1e3);
pub(crate) const PIPELINE: Parameter<usize> = Parameter::new(
    "pipeline",
    "1",
    "pipeline depth: requests in flight per connection",
)
.within(1.0, 1e4);
pub(crate) const BYTES_OR_RANGE: Parameter<ValueSizes> = Parameter::new(
    "bytes",
    "16",
    "value size in bytes, or a range of sizes such as 100..4k",
)
.with_role(Role::Data);
pub(crate) const KEYS: Parameter<u32> =
    Parameter::new("keys", "1M", "number of keys").with_role(Role::Data);
pub(crate) const DISTRIBUTION: Parameter<&str> = Parameter::new(
    "distribution",
    "uniform",
    "key distribution: uniform, zipf, or zipf:THETA",
)
.checked_by(|text| text.parse::<Distribution>().map(|_| text.to_owned()));
pub(crate) const PRELOAD: Parameter<Option<&str>> = Parameter::new(
    "preload",
    "",
    "commands of the load phase, sent once per key; separated by ' ; '",
)
.with_role(Role::Setting);
pub(crate) const SECONDS: Parameter<Duration> =
    Parameter::new("seconds", "1", "duration of a measurement").within(0.001, 1e6);
pub(crate) const REQUESTS: Parameter<Option<u32>> =
    Parameter::new("requests", "", "number of requests per measurement").instead_of(SECONDS);
pub(crate) const WARM_UP: Parameter<Option<Duration>> = Parameter::new(
    "warm-up",
    "",
    "seconds of load before the measurement begins",
)
.within(0.0, 1e6);
pub(crate) const CLIENT_THREADS: Parameter<Option<usize>> = Parameter::new(
    "client-threads",
    "",
    "threads of the load generator, which share the clients and the offered load",
)
.within(1.0, 256.0);
const COMPRESSIBILITY: Parameter<Option<usize>> = Parameter::new(
    "compressibility",
    "",
    "makes all values differ; a compressor can shrink them by about this percentage",
)
.percent_within(0.0, 100.0)
.with_role(Role::Data);
pub(crate) const SYSCALLS: Parameter<bool> = Parameter::switch(
    "syscalls",
    "count system calls, in a separate run of the first round",
);
pub(crate) const CORES: Parameter<Cores> = Parameter::new(
    "cores",
    "separate",
    "CPU pinning of server and load generator",
)
.with_role(Role::Setting);

/// The load that the scenario describes.
pub(crate) fn load(trial: Trial<'_>) -> Result<Load> {
    let mut sizes = trial.get(BYTES_OR_RANGE);
    sizes.compressibility = trial.get(COMPRESSIBILITY);
    let workload = workload_of(trial.scenario, sizes)?;
    let mut load = Load {
        phases: Vec::new(),
        pace: pace(trial, &workload),
        workload,
        warm_up: trial.get(WARM_UP),
        clients: trial.get(CLIENTS),
        threads: trial.get(CLIENT_THREADS).unwrap_or(1),
        idle: trial.get(IDLE).unwrap_or(0),
        pipeline: trial.get(PIPELINE),
        sizes,
        keys: trial.get(KEYS),
        distribution: trial.get(DISTRIBUTION).parse()?,
        reconnects: false,
        sends_wait: ack::waits(trial.system),
        seed: trial.seed,
    };
    if over_time::is_asked(trial.scenario) && load.workload.recording().is_none() {
        phases::add_to(&mut load, trial)?;
    }
    Ok(load)
}

/// The workload, with the user's preloads after its own.
fn workload_of(scenario: &Scenario, sizes: impl Into<ValueSizes>) -> Result<Workload> {
    let mut workload = Workload::parse(scenario.get(WORKLOAD), sizes)?;
    let times = match workload.traffic {
        Traffic::Recorded(_) => Times::Fixed(1),
        _ => Times::Keys,
    };
    let commands = scenario.get(PRELOAD).unwrap_or_default();
    for command in commands.split_terminator(" ; ") {
        workload.preloads.push((command.to_owned(), times));
    }
    Ok(workload)
}

fn pace(trial: Trial<'_>, workload: &Workload) -> Pace {
    if let Some(recording) = workload.recording() {
        let plan = match trial.scenario.find(SAMPLE) {
            Some(length) => Plan::sample(recording, length),
            None => Plan::full_speed(recording, trial.get(PIPELINE)),
        };
        return Pace::Recorded(
            trial
                .get(SPEED)
                .map_or(plan, |speed| plan.in_open_loop(speed)),
        );
    }

    // A preset may take a rate of 0 for a closed loop.
    let Some(rate) = trial.get(RATE).filter(|&rate| rate > 0) else {
        return Pace::Closed(limit(trial));
    };
    let length = match limit(trial) {
        Limit::Time(length) => length,
        Limit::Requests(requests) => Duration::from_secs(requests) / rate,
    };
    Pace::Rate(Schedule::new(
        rate.into(),
        trial.get(ARRIVALS),
        length,
        trial.seed,
    ))
}

/// The length of a measurement.
pub(crate) fn limit(trial: Trial<'_>) -> Limit {
    match trial.get(REQUESTS) {
        Some(requests) => Limit::Requests(requests.into()),
        None => Limit::Time(trial.get(SECONDS)),
    }
}

/// Makes the scenarios say what is measured: a parameter gets the value that its workload prescribes, and is left out if
/// it does not apply.
pub(crate) fn fitted(scenarios: &[Scenario]) -> Vec<Scenario> {
    distinct(scenarios.iter().map(fit))
}

fn fit(scenario: &Scenario) -> Scenario {
    let text = scenario.get(WORKLOAD);
    let mut unused = vec![SPEED.name, SAMPLE.name];
    let mut fitted = scenario.clone();
    if workload::is_recording(text) {
        let of_generator = parameters![
            RATE,
            ARRIVALS,
            CLIENTS,
            BYTES_OR_RANGE,
            KEYS,
            DISTRIBUTION,
            SECONDS,
            REQUESTS,
            WARM_UP,
            PHASES,
            LIMIT,
            PERCENTILE,
            CLIENT_THREADS,
            COMPRESSIBILITY,
            SYSCALLS,
        ];
        unused = of_generator.iter().map(|param| param.name).collect();
        unused.extend((scenario.has(SPEED) || scenario.has(SAMPLE)).then_some(PIPELINE.name));
    } else if ycsb::named(text).is_some() {
        unused.extend([DISTRIBUTION.name, COMPRESSIBILITY.name]);
        fitted.set(BYTES_OR_RANGE.name, &ycsb::FIELD_BYTES.to_string());
        fitted.set(PIPELINE.name, "1");
    } else if text == workload::SKEWED_MIX {
        fitted.set(DISTRIBUTION.name, "zipf");
    }
    fitted.only(|param| !unused.contains(&param))
}

/// The workload that `param=value` needs to have an effect, if `params` have no such workload.
pub(crate) fn need(params: &Parameters, param: &str, value: &str) -> Option<String> {
    if param == WORKLOAD.name {
        return None;
    }
    let is_given = |other: &&Parameter| !values_of(params, other.name).is_empty();
    let own_ways = OVER_TIME.iter().chain(const { &[LIMIT.untyped()] });
    if [REQUESTS.name, SYSCALLS.name, ALSO.name, LIMIT.name].contains(&param)
        && let Some(other) = own_ways.filter(|other| other.name != param).find(is_given)
    {
        return Some(format!("a run without {}", other.name));
    }

    let mut workloads = WORKLOAD.all_in(params);
    if workloads.is_empty() {
        workloads.push(WORKLOAD.default);
    }

    let is_obeyed = |workload: &&str| {
        let mut pairs = vec![
            format!("{param}={value}"),
            format!("{}={workload}", WORKLOAD.name),
        ];
        for other in [PRELOAD.name, SPEED.name, SAMPLE.name, PHASES.name] {
            let first = values_of(params, other).first();
            pairs.extend(first.map(|value| format!("{other}={value}")));
        }
        obeys(&pairs.into(), param)
    };
    (!workloads.iter().any(is_obeyed)).then(|| {
        format!(
            "a workload that uses it, unlike {}",
            workloads.join(" and ")
        )
    })
}

/// Whether the workload of a scenario uses the value that the scenario has for `param`.
fn obeys(scenario: &Scenario, param: &str) -> bool {
    let is_kept = fit(scenario).given(param) == scenario.given(param);
    let text = scenario.get(WORKLOAD);
    let wants_null = param == NULL.name && scenario.get(NULL);
    if workload::is_recording(text) || ycsb::named(text).is_some() {
        return is_kept && !wants_null;
    }
    // The measurement reports an invalid workload.
    let (Ok(workload), Ok(larger)) = (workload_of(scenario, 1), workload_of(scenario, 2)) else {
        return true;
    };

    let mut preloads = workload.preloads.iter();
    let draws_keys = workload.mix.iter().any(|share| share.request.has_key());
    if !is_kept {
        false
    } else if phases::have_workloads(scenario) && !wants_null {
        true
    } else if param == BYTES_OR_RANGE.name || param == COMPRESSIBILITY.name {
        workload.mix != larger.mix || preloads.any(|preload| preload.0.contains("__data__"))
    } else if param == KEYS.name {
        draws_keys || preloads.any(|preload| preload.1 == Times::Keys)
    } else if param == DISTRIBUTION.name {
        draws_keys
    } else if param == CLIENTS.name {
        !workload.has_subscribers
    } else {
        !wants_null || workload.suits_null_responder()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameters::scenario;

    #[test]
    fn scenario_has_only_the_parameters_that_its_workload_obeys() {
        let fit = |workload: &str| -> Vec<_> {
            let with = |bytes| {
                scenario(&format!(
                    "workload={workload} bytes={bytes} pipeline=4 speed=2"
                ))
            };
            fitted(&[8, 9].map(with))
                .iter()
                .map(Scenario::to_string)
                .collect()
        };
        assert_eq!(fit("get")[1], "workload=get bytes=9 pipeline=4");
        assert_eq!(fit("ycsb-a"), ["workload=ycsb-a bytes=100 pipeline=1"]);
        assert_eq!(fit("./monitor.txt"), ["workload=./monitor.txt speed=2"]);
    }
}

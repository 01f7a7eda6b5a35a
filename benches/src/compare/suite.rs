//! Turns the command line into invocations: benchmarks with all their parameters, such as `clients=16`.
//!
//! A suite is a list of benchmarks with parameters. The user's parameters override those of the suite.

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;

use crate::benchmarks;
use crate::escape::words_of;
use crate::notes::{self, LESSONS, Lesson, NOTES, Peers};
use crate::parameters::{Parameter, Parameters, Role, parse_parameters, values_of};
use crate::round::Benchmark;
use crate::server::System;
use crate::server::variants::{self, SERVER};
use crate::sweep;

/// The suite with the most important results of all benchmarks.
pub(crate) const REPORT: &str = "report";

/// A suite that needs no file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BuiltIn {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) text: &'static str,
    /// The arguments of the two examples in its help.
    pub(crate) examples: [&'static str; 2],
}

pub(crate) const BUILT_IN: [BuiltIn; 2] = [
    BuiltIn {
        name: NOTES,
        title: "Eleven experiments on how Redis works",
        text: "Measures each lesson on this machine, and writes notes.html with its explanation, chart and tables. That takes \
            about five minutes, or twice as long if Redis or Valkey is installed and runs alongside.",
        examples: ["", "lock server=dovetail"],
    },
    BuiltIn {
        name: REPORT,
        title: "Dovetail beside Redis and Valkey",
        text: "Repeats the measurements of docs/results.md on this machine, and writes compare.html. That takes about half an hour.",
        examples: ["", "strings memory server=dovetail,redis"],
    },
];

/// A section of a suite. A missing name, title or text is taken from its benchmark.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Entry {
    pub(crate) name: Option<String>,
    pub(crate) title: Option<String>,
    pub(crate) text: Option<String>,
    /// The name of the benchmark and its parameters, as on the command line.
    command: String,
    /// The expected time of a round for each server, in seconds.
    pub(crate) seconds: Option<f64>,
    /// The number of rounds, if it is not that of the benchmark.
    pub(crate) rounds: Option<u32>,
    /// True if `name` is that of a lesson of the notes.
    #[serde(skip)]
    pub(crate) is_lesson: bool,
    /// The installed servers that join Dovetail in a lesson.
    #[serde(skip)]
    peers: Option<Peers>,
}

/// One benchmark to run, with all its parameters.
#[derive(Clone, Debug)]
pub(crate) struct Invocation {
    pub(crate) entry: Entry,
    pub(crate) benchmark: &'static Benchmark,
    /// The parameters that the suite or the user has given.
    pub(crate) given: Parameters,
    /// The given parameters, plus the default values of all others.
    pub(crate) params: Parameters,
}

/// Returns the sections of the built-in suite `name`. Any other name gives one section, for that benchmark.
pub(crate) fn named(name: &str) -> Result<Vec<Entry>> {
    if name == REPORT {
        let text = include_str!("../../suites/report.json");
        return Ok(serde_json::from_str(text)?);
    }
    if name == NOTES {
        let of_lesson = |lesson: &&Lesson| Entry {
            name: Some(lesson.name.to_owned()),
            title: Some(lesson.title.to_owned()),
            rounds: Some(notes::ROUNDS),
            is_lesson: true,
            peers: Some(lesson.peers),
            seconds: Some(lesson.seconds),
            ..entry(lesson.command)
        };
        return Ok(LESSONS.iter().map(of_lesson).collect());
    }
    let servers = benchmarks::named(name).map_or("", |benchmark| benchmark.servers);
    Ok(vec![entry(&format!("{name} {servers}"))])
}

/// The names of the sections of the built-in suite `name`. A benchmark has none.
pub(crate) fn section_names(name: &str) -> Vec<String> {
    let entries = named(name).into_iter().flatten();
    entries.filter_map(|entry| entry.name).collect()
}

/// Whether `name` is a parameter of any benchmark.
pub(crate) fn is_parameter(name: &str) -> bool {
    benchmarks::all().any(|benchmark| understands(benchmark, name))
}

/// The error message for a command line that names no benchmark. It lists those that accept all of `params`.
pub(crate) fn missing_benchmark(params: &Parameters) -> String {
    let accepts_all = |benchmark: &&Benchmark| {
        params
            .iter()
            .all(|(param, _)| understands(benchmark, param))
    };
    let names =
        Vec::from_iter(benchmarks::all().filter(accepts_all).map(|one| one.name)).join(", ");

    let hint = if params.is_empty() {
        format!("There are {names}")
    } else if names.is_empty() {
        "None takes all of these parameters".to_owned()
    } else {
        format!("These take your parameters: {names}")
    };
    format!(
        "name a benchmark, as in `dovetail-bench BENCHMARK NAME=VALUES`. {hint}. `dovetail-bench list` describes them."
    )
}

/// The section that runs `command`: a benchmark with its parameters.
pub(crate) fn entry(command: &str) -> Entry {
    Entry {
        command: command.to_owned(),
        ..Entry::default()
    }
}

/// The benchmarks to run for the entries of a suite. Each gets those of the user's parameters that it accepts.
pub(crate) fn invocations(entries: Vec<Entry>, params: &Parameters) -> Result<Vec<Invocation>> {
    let invocations = entries
        .into_iter()
        .map(|entry| Invocation::new(entry, params));
    let invocations = invocations.collect::<Result<Vec<_>>>()?;
    let first = invocations.first().context("the suite is empty")?;
    for (param, _) in params {
        let is_understood = invocations
            .iter()
            .any(|one| understands(one.benchmark, param));
        ensure!(is_understood, unknown_parameter(first.benchmark, param));
    }
    Ok(invocations)
}

impl Invocation {
    /// Combines the parameters of a suite's entry with those of the user, which take precedence.
    /// Parameters that neither gives get their defaults.
    fn new(mut entry: Entry, of_user: &Parameters) -> Result<Self> {
        if !values_of(of_user, SERVER).is_empty() {
            entry.peers = None;
        }

        let words = words_of(&entry.command)?;
        let mut texts = words.iter().map(String::as_str);
        let benchmark = benchmark(texts.next().unwrap_or_default())?;
        let mut given = parse_parameters(texts)?;
        if let Some((param, _)) = given
            .iter()
            .find(|(param, _)| !understands(benchmark, param))
        {
            bail!(unknown_parameter(benchmark, param));
        }

        for spec in benchmark.parameters() {
            let is_given = |name| !values_of(of_user, name).is_empty();
            ensure!(
                !(is_given(spec.name) && is_given(spec.replaces)),
                "give either '{}' or '{}'",
                spec.name,
                spec.replaces
            );
        }

        let is_replaced = |name: &str, by: &Parameters| {
            by.iter().any(|(param, _)| {
                param == name
                    || benchmark
                        .parameter(param)
                        .is_some_and(|spec| spec.replaces == name)
            })
        };
        given.retain(|(param, _)| !is_replaced(param, of_user));
        let understood = |(param, _): &&(String, _)| understands(benchmark, param);
        given.extend(of_user.iter().filter(understood).cloned());

        let mut params = given.clone();
        let spec = benchmark.parameters().into_iter();
        let missing = spec.filter(|param| !is_replaced(param.name, &given));
        params.extend(missing.map(|param| (param.name.to_owned(), param.default_values())));

        for (param, values) in &mut params {
            if let Some(spec) = benchmark.parameter(param) {
                *values = spec.checked(values)?;
            }
        }
        Ok(Self {
            entry,
            benchmark,
            given,
            params,
        })
    }

    /// Adds the peers of a lesson to the parameter `server`, as far as they are among `servers`.
    pub(crate) fn add_peers(&mut self, servers: &[System]) {
        let Some(peers) = self.entry.peers else {
            return;
        };
        for (param, values) in self.given.iter_mut().chain(&mut self.params) {
            if param == SERVER {
                values.extend(peers.among(servers));
            }
        }
    }

    /// The number of rounds, unless the user gives one.
    pub(crate) fn default_rounds(&self) -> u32 {
        self.entry.rounds.unwrap_or(self.benchmark.rounds)
    }

    pub(crate) fn section_name(&self) -> String {
        let name = self.entry.name.as_deref();
        name.unwrap_or(self.benchmark.name).to_owned()
    }

    /// The given parameters that choose or configure servers: those that the benchmark itself does not define.
    pub(crate) fn server_parameters(&self) -> Parameters {
        let mut params = self.given.clone();
        params.retain(|(param, _)| {
            self.benchmark.parameter(param).is_none() && !sweep::is_swept(self.benchmark, param)
        });
        params
    }

    /// The given parameters that list what is compared, such as `poller=epoll,io_uring`.
    pub(crate) fn compared_parameters(&self) -> Parameters {
        let mut params = self.given.clone();
        let is_list = |spec: &Parameter| spec.role == Role::List;
        params.retain(|(param, _)| self.benchmark.parameter(param).is_none_or(is_list));
        params
    }
}

pub(crate) fn benchmark(name: &str) -> Result<&'static Benchmark> {
    benchmarks::named(name).with_context(|| {
        format!("'{name}' is not of the form NAME=VALUE,VALUE, and no benchmark or suite: see `dovetail-bench list`")
    })
}

/// Keeps only the sections with these names. Keeps all sections if `names` is empty.
pub(crate) fn keep_named(invocations: &mut Vec<Invocation>, names: &[String]) -> Result<()> {
    let known: Vec<String> = invocations.iter().map(Invocation::section_name).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        bail!("unknown section '{name}'; known are {}", known.join(", "));
    }
    invocations.retain(|invocation| names.is_empty() || names.contains(&invocation.section_name()));
    Ok(())
}

fn understands(benchmark: &Benchmark, param: &str) -> bool {
    benchmark.parameter(param).is_some()
        || (benchmark.has_servers() && variants::is_known(param))
        || sweep::is_swept(benchmark, param)
}

/// The error message for a parameter that the benchmark does not accept. It lists the valid ones.
fn unknown_parameter(benchmark: &Benchmark, param: &str) -> String {
    let spec: Vec<&str> = benchmark
        .parameters()
        .iter()
        .map(|param| param.name)
        .collect();
    let title = benchmark.title;
    let spec = spec.join(", ");
    let mut text = format!("'{param}' is not a parameter of '{title}'. Its parameters are {spec}.");
    let of_backends = Vec::from_iter(sweep::listed(benchmark).into_iter().map(|(name, _)| name));
    if !of_backends.is_empty() {
        text += &format!(
            " The parameters of backends are {}.",
            of_backends.join(", ")
        );
    }
    if benchmark.has_servers() {
        text += &format!(" {}", variants::help());
        text.extend(variants::similar(param).map(|other| format!(" Did you mean {other}?")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameters::texts_of;

    /// The benchmark and the given parameters of each invocation.
    fn asked(suite: &str, text: &str) -> Result<Vec<String>> {
        let params = parse_parameters(text.split_whitespace())?;
        let entries = named(suite)?;
        let line =
            |one: &Invocation| format!("{} {}", one.benchmark.name, texts_of(&one.given).join(" "));
        Ok(invocations(entries, &params)?.iter().map(line).collect())
    }

    #[test]
    fn every_suite_and_every_benchmark_is_valid() {
        for name in benchmarks::all()
            .map(|benchmark| benchmark.name)
            .chain([REPORT, NOTES])
        {
            asked(name, "").expect(name);
        }
    }

    #[test]
    fn every_default_is_an_allowed_value() {
        for param in benchmarks::all().flat_map(Benchmark::parameters) {
            param.checked(&param.default_values()).expect(param.name);
        }
    }

    #[test]
    fn suite_files_are_valid() {
        for text in [
            include_str!("../../suites/types.json"),
            include_str!("../../suites/survey.json"),
        ] {
            invocations(serde_json::from_str(text).unwrap(), &Parameters::new()).unwrap();
        }
    }

    #[test]
    fn parameters_alone_get_the_benchmarks_that_take_them() {
        for (text, part) in [
            ("", "There are pollers, "),
            ("policy=lru baselines=fifo", "parameters: miss-ratio."),
            ("index=flat", "parameters: vectors."),
            ("index=flat policy=lru", "None takes"),
        ] {
            let error = missing_benchmark(&parse_parameters(text.split_whitespace()).unwrap());
            assert!(error.contains(part), "{text}: {error}");
        }
    }

    #[test]
    fn parameters_of_the_user_replace_those_of_a_suite_where_they_fit() {
        assert_eq!(
            asked("miss-ratio", "traces=x cache=1%").unwrap(),
            ["miss-ratio traces=x cache=1%"]
        );
        let report = asked(REPORT, "shape=int8").unwrap();
        let changed = Vec::from_iter(report.iter().filter(|line| line.contains("shape=")));
        assert_eq!(changed, ["memory keys=500k shape=int8"]);
    }

    #[test]
    fn lessons_get_installed_peers_unless_the_user_names_the_servers() {
        let installed = [System::new("redis-8.8.0", crate::server::Kind::Peer, [])];
        let servers = |text: &str| {
            let params = parse_parameters(text.split_whitespace()).unwrap();
            let mut first = invocations(named(NOTES).unwrap(), &params)
                .unwrap()
                .remove(0);
            first.add_peers(&installed);
            values_of(&first.given, SERVER).join(",")
        };
        assert_eq!(servers(""), "dovetail,redis-8.8.0");
        assert_eq!(servers("server=dovetail"), "dovetail");
    }

    #[test]
    fn sections_are_selected_by_name() {
        let mut all = invocations(named(REPORT).unwrap(), &Parameters::new()).unwrap();
        assert!(keep_named(&mut all, &["nosuch".to_owned()]).is_err());
        keep_named(&mut all, &["recovery".to_owned(), "strings".to_owned()]).unwrap();
        assert_eq!(
            all.iter().map(Invocation::section_name).collect::<Vec<_>>(),
            ["strings", "recovery"]
        );
    }

    /// A benchmark that reads `bytes` as one number would take a range for 0.
    #[test]
    fn only_benchmarks_that_draw_sizes_accept_a_range() {
        let drawing = [
            "requests",
            "latency",
            "engine",
            "pollers",
            "persistence",
            "replication",
            "snapshots",
            "resync",
        ];
        for benchmark in benchmarks::all() {
            let name = benchmark.name;
            if drawing.contains(&name) {
                asked(name, "bytes=100..4k").unwrap();
            } else if benchmark.parameter("bytes").is_some() {
                let error = asked(name, "bytes=100..4k").unwrap_err().to_string();
                assert!(error.contains("needs one number"), "{name}: {error}");
            }
        }
    }

    #[test]
    fn errors_name_the_parameters_that_would_be_right() {
        for (suite, text, part) in [
            ("epoll", "", "is not of the form"),
            ("requests", "poller=epoll,", "empty value"),
            ("requests", "poller=epoll poller=poll", "given twice"),
            (
                "requests",
                "pollers=epoll,poll",
                "the directives that they have. Did you mean poller?",
            ),
            (
                "snapshots",
                "snapshot=fork clients=1",
                "Its parameters are size, keys, bytes, rate",
            ),
            (
                "miss-ratio",
                "policy=lru poller=epoll",
                "'poller' is not a parameter",
            ),
            (
                "snapshots",
                "size=1M keys=5",
                "give either 'size' or 'keys'",
            ),
            ("eviction", "policy=s3-fifo", " s3fifo, "),
            ("eviction", "policy=ttl", "volatile-ttl"),
            ("turnover", "policy=lru", "allkeys- or volatile- with lru, "),
            ("memory", "shape=round", "known are str16, "),
            ("replication", "delay=201", "is not a number from 0 to 200"),
        ] {
            let error = asked(suite, text).unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }

    #[test]
    fn suite_and_peer_may_have_quotes() {
        let entries = vec![entry("requests 'workload=INCR count' keys=9")];
        let given = invocations(entries, &Parameters::new())
            .unwrap()
            .remove(0)
            .given;
        assert_eq!(texts_of(&given), ["workload=INCR count", "keys=9"]);

        let programs = crate::server::Programs {
            peers: vec![r#"own='/my builds/server' --save """#.to_owned()],
            ..Default::default()
        };
        assert_eq!(
            programs.given_peers().unwrap()[0].command,
            ["/my builds/server", "--save", ""]
        );
    }
}

//! Refuses the options and parameters that would have no effect on a run.
//!
//! Something has an effect if at least one measurement uses it: `workload=ping,get bytes=100` is accepted because of
//! `get`. Only the command line is checked, because the user may have narrowed a suite so that its own values do not apply.

use anyhow::{Result, bail, ensure};

use super::Job;
use crate::args::CompareArgs;
use crate::record::join::MACHINE;

use crate::measure::COUNTER;
use crate::parameters::{Only, Parameters, Scenario, parse_parameters, values_of};
use crate::record::Section;
use crate::round::Benchmark;
use crate::server::variants;
use crate::server::{Kind, System};
use crate::sweep::{self, Sweep};

/// An option of the command line, which has an effect only if something is measured.
struct Measuring {
    name: &'static str,
    is_given: fn(&CompareArgs) -> bool,
    /// Whether it has an effect on a job, and what it needs for that.
    applies: fn(&CompareArgs, &Job) -> bool,
    needs: &'static str,
}

const LOCAL_SERVER: &str = "a server that the benchmark starts";

/// The options that can lack an effect. The others name files to write, or need one of these options.
#[rustfmt::skip]
const OPTIONS: &[Measuring] = &[
    Measuring { name: "server", is_given: |args| args.programs.server.is_some(), applies: |_, job| job.has_dovetail(),
        needs: "a Dovetail server that the benchmark starts" },
    Measuring { name: "peer", is_given: |args| !args.programs.peers.is_empty(), applies: |_, job| job.starts_server(),
        needs: LOCAL_SERVER },
    Measuring { name: "remote", is_given: |args| args.programs.remotes.are_given(),
        applies: |_, job| job.servers().iter().any(|system| system.remote.is_some()),
        needs: "a benchmark that measures it, such as requests" },
    Measuring { name: "dir", is_given: |args| args.dir.is_some(), applies: |_, job| job.starts_server(), needs: LOCAL_SERVER },
    Measuring { name: "cpu-server", is_given: |args| args.cpu_server.is_some(), applies: |_, job| job.starts_server(),
        needs: LOCAL_SERVER },
    Measuring { name: "cpu-client", is_given: |args| args.cpu_client.is_some(),
        applies: |args, job| job.pinning.client == args.cpu_client, needs: "the core of --cpu-server, because of cores=shared" },
    Measuring { name: "seed", is_given: |args| args.seed != 1, applies: |_, job| job.is_random(),
        needs: "several servers, because the benchmark chooses only their order at random" },
    Measuring { name: "rounds", is_given: |args| args.rounds.is_some(), applies: |_, _| true, needs: "" },
    Measuring { name: "minutes", is_given: |args| args.minutes.is_some(), applies: |_, _| true, needs: "" },
    Measuring { name: "name", is_given: |args| !args.names.is_empty(), applies: |_, _| true, needs: "" },
];

/// The directives that a parameter of the servers decides, in every benchmark.
const DIRECTIVES: [(&str, Only); 4] = [
    ("io-threads", Only::Without("threads")),
    ("snapshot-method", Only::Without("snapshot")),
    ("tiered-store", Only::Without("cold")),
    ("replication-link", Only::Without("link")),
];

/// Fails if a run that only shows recorded results has an option for measuring.
pub(super) fn check_without_measuring(args: &CompareArgs) -> Result<()> {
    match OPTIONS.iter().find(|option| (option.is_given)(args)) {
        Some(Measuring { name, .. }) => bail!(
            "--{name} would have no effect, because only recorded results are shown: leave it out, or name a benchmark"
        ),
        None => Ok(()),
    }
}

/// Fails if an option, or a value of a parameter, would have no effect on any of the jobs.
pub(super) fn check(args: &CompareArgs, jobs: &[Job]) -> Result<()> {
    for option in OPTIONS.iter().filter(|option| (option.is_given)(args)) {
        let Measuring { name, needs, .. } = option;
        let applies = jobs.iter().any(|job| (option.applies)(args, job));
        ensure!(applies, "--{name} would have no effect: it needs {needs}");
    }
    for peer in args.programs.given_peers()? {
        ensure!(
            jobs.iter().any(|job| job.measures(&peer)),
            "--peer {0} would have no effect: it needs a name of its own, server={0} if the run compares backends, and a \
             benchmark that supports it",
            peer.name
        );
    }

    let texts = args.params.iter().map(String::as_str);
    for (param, values) in parse_parameters(texts.filter(|text| text.contains('=')))? {
        for value in values {
            let needs = jobs.iter().map(|job| job.need_of(&param, &value));
            // The jobs that do not have the parameter at all give the least helpful reason.
            if let Some(mut needs) = needs.collect::<Option<Vec<String>>>() {
                needs.sort_by_key(|need| need == OTHER_SECTION);
                bail!(
                    "{param}={value} would have no effect: it needs {}",
                    needs[0]
                );
            }
        }
    }
    Ok(())
}

const OTHER_SECTION: &str = "a section that --name has left out";

/// The scenario without the parameters that it does not use, so that a command can repeat it.
pub(crate) fn used_part(section: &Section, scenario: &Scenario) -> Scenario {
    let mut params = section.compared.clone();
    let pairs = scenario.0.iter().cloned();
    params.extend(pairs.map(|(param, value)| (param, vec![value])));
    scenario.only(|param| {
        let value = scenario.given(param).unwrap_or_default();
        param != MACHINE && need_among(section.facts(), &params, param, value).is_none()
    })
}

/// The scenario without the parameters that have had no effect on it, for tables of results.
pub(crate) fn used_columns(section: &Section, scenario: &Scenario) -> Scenario {
    // Which parameters a simulation uses depends on the policy of each row.
    if section.is_sweep() {
        return scenario.clone();
    }
    let used = used_part(section, scenario);
    scenario.only(|param| param == MACHINE || used.given(param).is_some())
}

/// What the other parameters lack for `param=value` to have an effect; `None` if it has one.
fn need_among(
    benchmark: &Benchmark,
    params: &Parameters,
    param: &str,
    value: &str,
) -> Option<String> {
    let directive = benchmark
        .directives
        .iter()
        .chain(&DIRECTIVES)
        .find(|(name, _)| *name == param);
    let only = match benchmark.parameter(param) {
        Some(declared) => declared.only,
        None => directive.map_or(Only::Always, |&(_, only)| only),
    };
    only.need(params)
        .or_else(|| (benchmark.need)(params, param, value))
}

impl Job {
    fn values(&self, param: &str) -> &[String] {
        values_of(&self.invocation.params, param)
    }

    /// What the job lacks to measure servers at all.
    fn need_for_servers(&self) -> Option<String> {
        self.invocation
            .benchmark
            .uses_servers
            .need(&self.invocation.params)
    }

    /// The servers that are measured.
    fn servers(&self) -> &[System] {
        if self.need_for_servers().is_some() {
            return &[];
        }
        &self.systems
    }

    fn starts_server(&self) -> bool {
        self.servers().iter().any(|system| system.remote.is_none())
    }

    pub(super) fn has_dovetail(&self) -> bool {
        let mut servers = self.servers().iter();
        servers.any(|system| matches!(system.kind, Kind::Dovetail(_)) && system.remote.is_none())
    }

    fn measures(&self, peer: &System) -> bool {
        let is_its_variant =
            |system: &System| system.server == peer.name && system.command == peer.command;
        self.servers().iter().any(is_its_variant) && (self.invocation.benchmark.suits)(peer)
    }

    fn is_random(&self) -> bool {
        self.servers().len() > 1 || self.invocation.benchmark.is_random
    }

    /// What the job lacks for `param=text` to have an effect; `None` if it has one.
    fn need_of(&self, param: &str, text: &str) -> Option<String> {
        let invocation = &self.invocation;
        let benchmark = invocation.benchmark;
        if self.values(param).is_empty() {
            return Some(OTHER_SECTION.to_owned());
        }

        let mut value = text.to_owned();
        if let Some(declared) = benchmark.parameter(param) {
            value = declared.checked(&[value]).ok()?.concat();
            // The command that repeats a row has all defaults, whichever servers it measures.
            if !declared.default_values().contains(&value)
                && let Some(need) = self.need_of_servers(param, &value)
            {
                return Some(need.to_owned());
            }
        } else if sweep::is_swept(benchmark, param) {
            return Sweep::new(benchmark, &invocation.params).need_of(param, self.servers());
        } else if !values_of(&invocation.server_parameters(), param).is_empty()
            && !self
                .servers()
                .iter()
                .any(|system| variants::has_value(system, param, text))
        {
            let need = "a measured server that supports it, such as server=dovetail";
            return Some(self.need_for_servers().unwrap_or_else(|| need.to_owned()));
        }
        need_among(benchmark, &invocation.params, param, &value)
    }

    /// The servers that a parameter of the benchmark itself needs, if the job lacks them.
    fn need_of_servers(&self, param: &str, value: &str) -> Option<&'static str> {
        let has = |is_wanted: fn(&System) -> bool| self.servers().iter().any(is_wanted);
        let (is_met, need) = match (param, value) {
            ("null", "yes") => (
                has(|system| system.kind.is_null()),
                "null among the values of server=",
            ),
            ("syscalls", "yes") => (
                has(System::is_one_process) && COUNTER.is_some(),
                "perf or strace, and a single server that the benchmark starts",
            ),
            ("cores", "shared") => (self.starts_server(), LOCAL_SERVER),
            _ => return (self.invocation.benchmark.need_of_servers)(self.servers(), param),
        };
        (!is_met).then_some(need)
    }
}

#[cfg(test)]
mod tests {
    use clap::Args as _;

    use super::*;
    use crate::args::{self, Task};
    use crate::benchmarks;
    use crate::compare::suite::{self, REPORT};
    use crate::notes::LESSONS;
    use crate::parameters::{owned, scenario, texts_of};

    /// Nothing listens on this port.
    const REMOTE: &str = "--remote far=redis://127.0.0.1:1";

    fn is_listed(word: &str, list: &str) -> bool {
        list.split(' ').any(|known| known == word)
    }

    fn arguments(line: &str) -> Result<Box<CompareArgs>> {
        let words = format!("dovetail-bench compare {line}");
        match args::parse(words.split_whitespace().map(Into::into))? {
            Task::Compare(args) => Ok(args),
            other => bail!("{other:?}"),
        }
    }

    /// Checks a command line on a machine where no peers are installed.
    fn checked(line: &str) -> Result<()> {
        let args = arguments(line)?;
        let texts = Vec::from_iter(args.params.iter().map(String::as_str));
        let mut servers = vec![System::new(
            "dovetail",
            Kind::Dovetail("epoll".to_owned()),
            ["server"],
        )];
        servers.extend(args.programs.given_peers()?);
        servers.extend(args.programs.remotes.systems()?);
        servers.push(System::new(
            "null",
            Kind::Null("epoll".to_owned()),
            ["null"],
        ));

        let invocations = super::super::invocations(&args, &texts)?.into_iter();
        let jobs = invocations.map(|invocation| Job::new(&args, invocation, &servers));
        check(&args, &jobs.collect::<Result<Vec<_>>>()?)
    }

    #[track_caller]
    fn assert_refused(line: &str, what: &str) {
        let error = format!("{:?}", checked(line).map_err(|error| error.to_string()));
        assert!(
            error.contains(&format!("{what} would have no effect")),
            "{line}: {error}"
        );
    }

    #[test]
    fn each_option_is_refused_with_recorded_results_or_writes_them() {
        let always_effective = "suite json html export verbose x y lines panels label";
        let needing_remote = "flushall cacert cert key skip-hostname-check";
        let command = CompareArgs::augment_args(clap::Command::new("compare"));
        for name in command.get_arguments().filter_map(clap::Arg::get_long) {
            if is_listed(name, always_effective) {
                continue;
            }
            let refusal = arguments(&format!("run.json --{name} 2"))
                .map(|args| check_without_measuring(&args));
            match refusal {
                Ok(refusal) => assert!(refusal.is_err(), "--{name} is missing in OPTIONS"),
                Err(error) => assert!(is_listed(name, needing_remote), "{error}"),
            }
        }
        check_without_measuring(&arguments("run.json --export paper").unwrap()).unwrap();
    }

    #[test]
    fn options_for_local_servers_are_refused_where_none_starts() {
        let remote = format!("requests {REMOTE}");
        let others = ["engine", "vectors index=hnsw", &remote];
        for (name, value) in [("--server", "x"), ("--peer", "a=b"), ("--dir", ".")] {
            for line in others {
                assert_refused(&format!("{line} {name} {value}"), name);
            }
            checked(&format!("requests {name} {value}")).unwrap();
        }
        for line in &others[..2] {
            assert_refused(&format!("{line} {REMOTE}"), "--remote");
        }
    }

    #[test]
    fn what_no_server_or_workload_uses_is_refused() {
        for (line, what, remedy) in [
            (
                "requests poller=poll REMOTE",
                "poller=poll",
                "server=dovetail",
            ),
            ("requests shards=2 REMOTE", "shards=2", "server=dovetail"),
            ("requests tls=no,yes REMOTE", "tls=yes", "server=dovetail"),
            ("requests null=yes REMOTE", "null=yes", "server=null"),
            (
                "pollers poller=poll --peer old=x",
                "--peer old",
                "server=old,dovetail",
            ),
            (
                "report --name=memory clients=3",
                "clients=3",
                "--name=strings",
            ),
            ("requests kin=0.1", "kin=0.1", "maxmemory-policy=allkeys-2q"),
            ("turnover kin=0.1", "kin=0.1", "policy=allkeys-2q"),
            ("memory --seed=2", "--seed", "--peer old=x"),
            ("requests bytes=9 workload=ping", "bytes=9", ",get"),
            ("requests keys=9 workload=hget", "keys=9", ",incr"),
            (
                "requests distribution=zipf workload=zadd",
                "distribution=zipf",
                ",get",
            ),
            ("requests clients=9 workload=pubsub", "clients=9", ",get"),
            (
                "requests pipeline=1,9 workload=ycsb-a",
                "pipeline=9",
                ",get",
            ),
            ("requests seconds=9 workload=./monitor", "seconds=9", ",get"),
            ("requests null=yes workload=xadd", "null=yes", ",get"),
            ("latency speed=9 workload=get", "speed=9", ",./monitor"),
            ("latency rate=9 workload=./monitor", "rate=9", ",get"),
        ] {
            let line = line.replace("REMOTE", REMOTE);
            assert_refused(&line, what);
            let space = if remedy.starts_with(',') { "" } else { " " };
            checked(&format!("{line}{space}{remedy}")).unwrap();
        }
        assert_refused(
            "requests server=dovetail,a --peer a=x --peer b=y",
            "--peer b",
        );
        // The error about a missing file must not be hidden.
        checked("latency workload=missing.txt speed=2").unwrap();
        assert_refused(&format!("requests syscalls=yes {REMOTE}"), "syscalls=yes");
    }

    #[test]
    fn what_no_trace_or_policy_uses_is_refused() {
        for (line, what, remedy) in [
            ("miss-ratio keys=9", "keys=9", " trace=shift"),
            ("miss-ratio keys=9 trace=zipf.csv", "keys=9", ",zipf"),
            ("miss-ratio skew=1 trace=shift", "skew=1", ",scan"),
            ("miss-ratio skew=1", "skew=1", " trace=zipf"),
            (
                "miss-ratio samples=9 policy=sieve,fifo",
                "samples=9",
                ",volatile-lru",
            ),
            (
                "miss-ratio lfu-log-factor=9 policy=lru",
                "lfu-log-factor=9",
                ",lfu",
            ),
        ] {
            assert_refused(line, what);
            checked(&format!("{line}{remedy}")).unwrap();
        }
        checked("miss-ratio samples=9").unwrap();
        checked("report --name=cache,memory keys=9").unwrap();
    }

    #[test]
    fn each_condition_names_real_parameters_and_decides() {
        for benchmark in benchmarks::all() {
            let declared = benchmark
                .parameters()
                .into_iter()
                .map(|param| (param.name, param.only));
            let directives = benchmark.directives.iter().chain(&DIRECTIVES).copied();
            for (param, only) in declared.chain(directives) {
                let (other, values, is_used_with_it) = match only {
                    Only::Always => continue,
                    Only::With(other, values) => (other, owned(&values.names()), true),
                    Only::Unless(other, values) => (other, owned(&values.names()), false),
                    Only::Beside(other) => (other, Vec::new(), true),
                    Only::Without(other) => (other, Vec::new(), false),
                    Only::Never => (param, Vec::new(), false),
                };
                let context = format!("{} {param}", benchmark.name);
                for name in [param, other] {
                    assert!(
                        benchmark.parameter(name).is_some() || variants::is_known(name),
                        "{context}"
                    );
                }
                if let Some(other) = benchmark.parameter(other) {
                    other.checked(&values).expect(&context);
                }

                let value = values.first().map_or("1", String::as_str);
                let with_it = vec![(other.to_owned(), owned(&[value]))];
                let is_used = [with_it, Vec::new()].map(|params| only.need(&params).is_none());
                let is_used_without_it = !is_used_with_it && other != param;
                assert_eq!(is_used, [is_used_with_it, is_used_without_it], "{context}");
            }
        }
        assert_refused("vectors index=flat M=8", "M=8");
        assert_refused("requests threads=2 io-threads=3", "io-threads=3");
        assert_refused("tiering phase=hot rate=5", "rate=5");
        assert_refused("turnover maxmemory=1gb", "maxmemory=1gb");
    }

    #[test]
    fn commands_that_the_reports_print_are_accepted() {
        let suites = benchmarks::all()
            .map(|one| one.name)
            .chain([REPORT, "notes"]);
        let mut lines = Vec::from_iter(LESSONS.iter().map(|lesson| lesson.full_command.to_owned()));
        let exercises = LESSONS.iter().flat_map(|lesson| lesson.exercise.commands);
        lines.extend(
            exercises.filter_map(|line| Some(line.strip_prefix("dovetail-bench ")?.to_owned())),
        );
        for name in suites {
            for one in suite::invocations(suite::named(name).unwrap(), &Vec::new()).unwrap() {
                lines.push(format!(
                    "{} {}",
                    one.benchmark.name,
                    texts_of(&one.given).join(" ")
                ));
            }
        }

        // The command for a row has the defaults of its benchmark.
        for benchmark in benchmarks::all() {
            let first = benchmark.parameters().into_iter().filter_map(|param| {
                Some((
                    param.name.to_owned(),
                    param.default_values().first()?.clone(),
                ))
            });
            let section = Section {
                benchmark: benchmark.name.to_owned(),
                ..Section::default()
            };
            let used = used_part(&section, &Scenario(first.collect()));
            lines.push(format!("{} {}", benchmark.name, Vec::from(used).join(" ")));
        }

        for line in lines {
            // Counting system calls and the pinning of `stalls` need programs that may not be installed.
            let line = line.replace("syscalls=yes", "");
            if !line.starts_with("stalls") {
                checked(&line).expect(&line);
            }
        }
    }

    #[test]
    fn command_for_a_row_lacks_what_only_other_rows_use() {
        let section = Section {
            benchmark: "requests".to_owned(),
            ..Section::default()
        };
        let used = used_part(
            &section,
            &scenario("workload=ping clients=2 bytes=9 keys=5"),
        );
        assert_eq!(used.to_string(), "workload=ping clients=2");
    }
}

//! The options of `compare`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use serde::Deserialize;

use super::SystemArgs;
use crate::scenario::compare::question::{LoadWords, Question};
use crate::scenario::compare::record::{Asked, Section, shell_line};
use crate::scenario::compare::{Budget, Plan, Run};
use crate::server::pinning::Cores;
use crate::server::variants::Variants;

/// The plan that is used unless the user gives another, or words.
const DEFAULT_PLAN: &str = include_str!("../../plans/report.json");

/// How often each row is measured, unless the user says it.
const ROUNDS: u32 = 5;

/// The time for a plan, unless the user gives another.
const PLAN_MINUTES: f64 = 10.0;

/// The end of the names of recorded runs.
const RECORD: &str = ".json";

/// The options of `compare`.
#[derive(Debug, Args)]
pub(crate) struct CompareArgs {
    /// What to compare, and under which load, such as poller=epoll,io_uring workload=get,set clients=1,16, or
    /// policy=lru,s3fifo with trace=FILE or traces=DIR (CSV, oracleGeneral or dvt; columns=KEY:SIZE for CSV);
    /// a file that --json has written adds its results, if they are comparable [default: the benchmarks of a
    /// plan]
    #[arg(value_name = "WORD=VALUES")]
    words: Vec<String>,
    #[command(flatten)]
    systems: SystemArgs,
    /// Measure for this long; runs that do not fit are left out, and if there is time left, all are repeated
    /// [default: 10 for a plan]
    #[arg(long, conflicts_with = "rounds")]
    minutes: Option<f64>,
    /// Measure each row this many times [default: 5 with words]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: Option<u32>,
    /// A JSON file with other benchmarks, in the form of benches/plans/report.json
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// Run only these benchmarks of the plan
    #[arg(long = "name", value_name = "NAME", value_delimiter = ',')]
    names: Vec<String>,
    /// The page
    #[arg(long, value_name = "FILE", default_value = "compare.html")]
    html: PathBuf,
    /// Also write each chart as SVG, and each table as CSV and LaTeX, into this folder
    #[arg(long, value_name = "DIR")]
    export: Option<PathBuf>,
}

/// A benchmark in the file of a plan.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    /// A short name.
    name: String,
    /// The title on the page.
    title: String,
    /// What is measured.
    text: String,
    /// The subcommand and its options.
    command: String,
    /// The expected time for each server, in seconds.
    seconds: f64,
}

impl CompareArgs {
    /// Turns the options into a plan.
    ///
    /// # Errors
    /// If a word is unknown, or the plan cannot be read or has no benchmark with one of the names.
    pub(crate) fn plan(&self) -> Result<Plan> {
        let is_record = |word: &&String| word.ends_with(RECORD) && !word.contains('=');
        let (recorded, words): (Vec<&String>, Vec<&String>) =
            self.words.iter().partition(is_record);
        let words: Vec<String> = words.into_iter().cloned().collect();
        let pollers = ["epoll".to_owned()];
        let mut plan = Plan {
            setup: self.systems.setup(&pollers, Cores::Apart, 1)?,
            sections: Vec::new(),
            runs: Vec::new(),
            budget: self.budget(!words.is_empty())?,
            recorded: recorded.into_iter().map(PathBuf::from).collect(),
            html: self.html.clone(),
            export: self.export.clone(),
        };
        if !words.is_empty() {
            self.ask(&words, &mut plan)?;
        } else if plan.recorded.is_empty() {
            self.follow_plan(&mut plan)?;
        }
        Ok(plan)
    }

    fn budget(&self, has_words: bool) -> Result<Budget> {
        match (self.minutes, self.rounds) {
            (None, Some(rounds)) => Ok(Budget::Rounds(rounds)),
            (None, None) if has_words => Ok(Budget::Rounds(ROUNDS)),
            (minutes, _) => {
                let seconds = 60.0 * minutes.unwrap_or(PLAN_MINUTES);
                ensure!(seconds > 0.0, "--minutes must be above 0");
                Ok(Budget::Time(Duration::try_from_secs_f64(seconds)?))
            }
        }
    }

    /// Adds the comparison that the user has described.
    fn ask(&self, words: &[String], plan: &mut Plan) -> Result<()> {
        ensure!(
            self.plan.is_none() && self.names.is_empty(),
            "--plan and --name cannot be combined with words"
        );
        let question = Question::parse(words)?;
        let mut systems = self.systems.clone();
        for text in question.directives() {
            let variants = Variants::parse(&text).map_err(anyhow::Error::msg)?;
            systems.variants.push(variants);
        }
        if let Some(servers) = question.servers().filter(|_| systems.only.is_empty()) {
            systems.only = servers;
        }
        let rivals = match question.subject.takes_directives {
            true => systems
                .setup(&["epoll".to_owned()], Cores::Apart, 1)?
                .selection
                .systems()?
                .len(),
            false => 1,
        };
        let options = systems.words();
        for part in question.parts() {
            plan.runs.push(Run {
                section: 0,
                command: complete(part.command, &options),
                load: part.load,
                seconds: part.seconds * rivals as f64,
            });
        }
        let options = self.systems.words();
        let line = ["dovetail-bench", "compare"].map(str::to_owned).into_iter();
        let line = line.chain(words.iter().cloned()).chain(options.clone());
        let rounds = self.rounds.map(|rounds| format!("--rounds={rounds}"));
        let minutes = self.minutes.map(|minutes| format!("--minutes={minutes}"));
        let line = line.chain(rounds).chain(minutes);
        plan.sections.push(Section {
            name: question.subject.name.to_owned(),
            title: question.subject.title.to_owned(),
            text: question.subject.text.to_owned(),
            command: shell_line(&line.collect::<Vec<_>>()),
            asked: Some(Asked {
                rivals: question.rivals,
                options,
            }),
            ..Section::default()
        });
        Ok(())
    }

    /// Adds the benchmarks of the plan.
    fn follow_plan(&self, plan: &mut Plan) -> Result<()> {
        let mut entries: Vec<Entry> = match &self.plan {
            None => serde_json::from_str(DEFAULT_PLAN)?,
            Some(path) => {
                let text = std::fs::read_to_string(path);
                let text = text.with_context(|| format!("reading {}", path.display()))?;
                serde_json::from_str(&text).with_context(|| format!("in {}", path.display()))?
            }
        };
        for name in &self.names {
            let known: Vec<&str> = entries.iter().map(|entry| entry.name.as_str()).collect();
            ensure!(
                known.contains(&name.as_str()),
                "unknown benchmark '{name}'; known are {}",
                known.join(", ")
            );
        }
        if !self.names.is_empty() {
            entries.retain(|entry| self.names.contains(&entry.name));
        }
        let servers = plan.setup.selection.systems()?.len() as f64;
        let options = self.systems.words();
        for entry in entries {
            let command = entry.command.split_whitespace().map(str::to_owned);
            let run = Run {
                section: plan.sections.len(),
                command: complete(command.collect(), &options),
                load: LoadWords::new(),
                seconds: entry.seconds * servers,
            };
            plan.sections.push(Section {
                name: entry.name,
                title: entry.title,
                text: entry.text,
                command: shell_line(&run.command(plan.setup.seed)),
                ..Section::default()
            });
            plan.runs.push(run);
        }
        Ok(())
    }
}

/// The command line of a benchmark.
fn complete(command: Vec<String>, options: &[String]) -> Vec<String> {
    let mut words = vec!["dovetail-bench".to_owned()];
    words.extend(command);
    words.extend_from_slice(options);
    words
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::super::{CommandLine, Task};
    use super::*;

    fn plan(words: &[&str]) -> Result<Plan> {
        // Any program will do as the server.
        let server = ["--server", "/proc/self/exe"];
        let line = ["bench", "compare"].iter().chain(words).chain(&server);
        let Task::Compare(args) = CommandLine::try_parse_from(line)?.task else {
            panic!("expected the compare subcommand");
        };
        args.plan()
    }

    #[test]
    fn every_run_has_a_valid_command() {
        let options = ["--dir", "/data", "--cpu-server", "0", "--only", "dovetail"];
        let mut plans = vec![plan(&options).unwrap()];
        assert!(plans[0].runs.len() > 5);
        assert_eq!(plans[0].budget, Budget::Time(Duration::from_secs(600)));
        plans.push(plan(&["snapshot=fork,slices", "size=1G,12G", "bytes=1000"]).unwrap());
        assert_eq!(plans[1].runs.len(), 2);
        assert_eq!(plans[1].budget, Budget::Rounds(ROUNDS));
        for run in plans.iter().flat_map(|plan| &plan.runs) {
            let words = run.command(3);
            let line = CommandLine::try_parse_from(&words);
            assert!(line.is_ok(), "{words:?}: {}", line.unwrap_err());
            assert!(run.seconds > 0.0, "{words:?}");
        }
    }

    #[test]
    fn the_command_on_the_page_measures_for_as_long() {
        for length in ["--rounds=2", "--minutes=0.5"] {
            let made = plan(&["poller=epoll", length]).unwrap();
            let printed = &made.sections[0].command;
            assert!(printed.ends_with(length), "{printed}");
        }
    }

    #[test]
    fn benchmarks_are_selected_by_name() {
        let two = plan(&["--name", "tls,memory"]).unwrap();
        let names: Vec<_> = two.sections.iter().map(|one| one.name.as_str()).collect();
        assert_eq!(names, ["memory", "tls"]);
        for bad in [
            &["--name", "speed"][..],
            &["--minutes", "0"],
            &["poller=epoll", "--name", "tls"],
            &["poller=kqueue"],
        ] {
            assert!(plan(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn recorded_runs_alone_are_joined_without_measuring() {
        let joined = plan(&["monday.json", "tuesday.json"]).unwrap();
        assert_eq!((joined.runs.len(), joined.recorded.len()), (0, 2));
    }
}

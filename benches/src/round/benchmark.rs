//! The declaration of a benchmark.

use anyhow::Result;

use super::{Round, SHARD};
use crate::parameters::{Only, Parameter, Parameters, parameters};
use crate::record::Section;
use crate::record::over_time::{CPU, ERRORS, HIT_RATIO, MEMORY, P99, THROUGHPUT};
use crate::report::Table;
use crate::report::blocks::{self, Block};
use crate::report::screen::Screen;
use crate::report::summary::Summary;
use crate::server::{System, Testbed};

/// All that the runner and the report know about a benchmark. A declaration ends with `..Benchmark::DEFAULT`.
#[derive(Debug)]
pub(crate) struct Benchmark {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// A description of the benchmark, for its users.
    pub(crate) text: &'static str,
    /// The arguments of the two examples in its help.
    pub(crate) examples: [&'static str; 2],
    /// The parameters that its help shows, apart from those that choose servers.
    pub(crate) params: &'static [Parameter],
    /// Further lists of parameters, which only `list` shows. Of several with one name, the first counts, so `params` can change a default.
    pub(crate) shared: &'static [&'static [Parameter]],
    /// The default number of rounds.
    pub(crate) rounds: u32,
    pub(crate) measure: fn(&mut Round) -> Result<()>,

    /// When it measures server processes. `Never` if it measures code inside this process.
    pub(crate) uses_servers: Only,
    /// The default parameters that choose servers, such as `server=dovetail poller=all`.
    pub(crate) servers: &'static str,
    /// Whether it can measure a peer.
    pub(crate) suits: fn(&System) -> bool,
    /// The directives that it sets itself, with the condition under which the user's value counts.
    pub(crate) directives: &'static [(&'static str, Only)],
    /// What the other parameters lack for a parameter and its value to have an effect, beyond [`Parameter::only`].
    pub(crate) need: fn(&Parameters, &str, &str) -> Option<String>,
    /// What the servers lack for a parameter to have an effect.
    pub(crate) need_of_servers: fn(&[System], &str) -> Option<&'static str>,
    /// False if it sends the same requests with every seed.
    pub(crate) is_random: bool,
    /// True if it simulates traces. It then reads each trace once for all rounds, and only its times depend on the
    /// machine.
    pub(crate) is_sweep: bool,
    /// True if it measures whole saves and rewrites, so that persistence backends are comparable.
    pub(crate) completes_saves: bool,
    /// A sentence on what a run with these parameters leaves out.
    pub(crate) limit: fn(&Parameters) -> Option<&'static str>,
    /// Roughly how many seconds a run takes.
    pub(crate) expected_seconds: Option<fn(Outline<'_>) -> f64>,

    /// The conclusion that it prints in place of its tables. The function returns `None` for rows that do not fit it.
    pub(crate) screen: Option<fn(&Section) -> Option<Screen>>,
    /// The summary that replaces its charts, if it has too many scenarios for them.
    pub(crate) summary: Option<fn(&Section) -> Summary>,
    /// Its charts and tables.
    pub(crate) blocks: fn(&Section) -> Vec<Block>,
    /// The quantities that its figure over time shows, as far as they occur.
    pub(crate) over_time: &'static [&'static str],
    /// Further tables for `--export`, each with its name.
    pub(crate) exported: fn(&Section) -> Vec<(&'static str, Table)>,
    /// Does its own part of the migration of results of version 1.
    pub(crate) upgrade: fn(&mut Section),
}

impl Benchmark {
    pub(crate) const DEFAULT: Self = Self {
        name: "",
        title: "",
        text: "",
        examples: [""; 2],
        params: &[],
        shared: &[],
        rounds: 1,
        measure: |_| Ok(()),
        uses_servers: Only::Always,
        servers: "",
        suits: |_| true,
        directives: &[],
        need: |_, _, _| None,
        need_of_servers: |_, _| None,
        is_random: true,
        is_sweep: false,
        completes_saves: false,
        limit: |_| None,
        expected_seconds: None,
        screen: None,
        summary: None,
        blocks: blocks::standard,
        over_time: &[THROUGHPUT, ERRORS, HIT_RATIO, P99, CPU, MEMORY],
        exported: |_| Vec::new(),
        upgrade: |_| (),
    };

    pub(crate) fn has_servers(&self) -> bool {
        !matches!(self.uses_servers, Only::Never)
    }

    /// Its own parameters, and then the shared ones.
    pub(crate) fn parameters(&self) -> Vec<&'static Parameter> {
        let mut all: Vec<&Parameter> = Vec::new();
        for param in self.declarations() {
            if all.iter().all(|known| known.name != param.name) {
                all.push(param);
            }
        }
        all
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<&'static Parameter> {
        self.declarations().find(|param| param.name == name)
    }

    fn declarations(&self) -> impl Iterator<Item = &'static Parameter> {
        static OF_ALL: &[Parameter] = parameters![SHARD];
        let shared = self.shared.iter().copied().flatten();
        self.params.iter().chain(shared).chain(OF_ALL)
    }
}

/// A run that is about to begin.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outline<'a> {
    pub(crate) params: &'a Parameters,
    pub(crate) systems: &'a [System],
    pub(crate) testbed: &'a Testbed,
    pub(crate) rounds: f64,
}

impl Outline<'_> {
    /// How often each scenario is measured, on all systems together.
    pub(crate) fn trials(&self) -> f64 {
        self.systems.len() as f64 * self.rounds
    }
}

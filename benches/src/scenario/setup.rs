//! What all benchmarks of servers have in common: the options that name servers, cores and files, the
//! start of a run, and the order in which servers are measured.

use std::path::PathBuf;

use anyhow::Result;
use serde::Serialize;

use super::{Preamble, SystemRounds, SystemVersion, progress};
use crate::matrix::order;
use crate::measure::comparison::Comparison;
use crate::report::{print_text, write_json};
use crate::server::pinning::Pinning;
use crate::server::process::{ScratchDir, Server};
use crate::server::systems::{Selection, System};
use crate::trace::facts::Facts;

/// The options that every benchmark has.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    /// The servers to measure.
    pub(crate) selection: Selection,
    /// The cores of the servers and the generator.
    pub(crate) pinning: Pinning,
    /// Measurements of each server.
    pub(crate) rounds: usize,
    /// The seed of all random choices.
    pub(crate) seed: u64,
    /// The directory for the servers' data; without it the system's temporary files.
    pub(crate) directory: Option<PathBuf>,
    /// The file for the JSON record.
    pub(crate) json: Option<PathBuf>,
}

impl Setup {
    /// Creates a directory for the servers' data.
    ///
    /// # Errors
    /// The error of the operating system.
    pub(crate) fn scratch(&self) -> Result<ScratchDir> {
        match &self.directory {
            Some(directory) => ScratchDir::create_in(&directory.canonicalize()?),
            None => ScratchDir::create(),
        }
    }

    /// Writes the JSON record, if the user wants one.
    ///
    /// # Errors
    /// The error of the operating system.
    pub(crate) fn save(&self, record: &impl Serialize) -> Result<()> {
        match &self.json {
            Some(path) => write_json(path, record),
            None => Ok(()),
        }
    }
}

/// The first fields of every JSON record.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Head {
    /// The name of the benchmark.
    pub(crate) scenario: &'static str,
    /// The machine, the cores and the seed.
    pub(crate) preamble: Preamble,
    /// The measured servers.
    pub(crate) systems: Vec<SystemVersion>,
}

impl Head {
    /// Describes the machine, pins the generator to its core, and prints both.
    ///
    /// # Errors
    /// If the core does not exist.
    pub(crate) fn begin(scenario: &'static str, setup: &Setup) -> Result<Self> {
        Ok(Self {
            scenario,
            preamble: Preamble::begin(setup.pinning, setup.seed)?,
            systems: Vec::new(),
        })
    }

    /// Prints and records the version of a server, unless it is known already.
    pub(crate) fn add(&mut self, system: SystemVersion) {
        if self.systems.iter().all(|known| known.name != system.name) {
            print_text(&format!("  {:<26} {}", system.name, system.version));
            self.systems.push(system);
        }
    }

    /// The results of the benchmark.
    pub(crate) fn results(self, comparisons: Vec<Comparison>) -> Results {
        Results {
            head: self,
            comparisons,
            remarks: Vec::new(),
            traces: Vec::new(),
        }
    }
}

/// What a benchmark has measured, for a page that shows several benchmarks.
#[derive(Clone, Debug)]
pub(crate) struct Results {
    /// The machine, the cores and the servers.
    pub(crate) head: Head,
    /// The most important values of all servers.
    pub(crate) comparisons: Vec<Comparison>,
    /// What the reader must know about them, such as servers that have failed.
    pub(crate) remarks: Vec<String>,
    /// The traces that were replayed.
    pub(crate) traces: Vec<Facts>,
}

impl Results {
    /// Adds the errors of servers that could not be measured, or not always.
    pub(crate) fn with_errors<'a, R: 'a>(
        mut self,
        entries: impl IntoIterator<Item = &'a SystemRounds<R>>,
    ) -> Self {
        for entry in entries {
            let error = entry.error.iter();
            self.remarks
                .extend(error.map(|error| format!("{}: {error}", entry.system)));
        }
        self
    }
}

/// The plan of a benchmark, the servers that it measures, and the directory for their data.
#[derive(Debug)]
pub(crate) struct RunContext<'a, P> {
    /// The options of this benchmark.
    pub(crate) plan: &'a P,
    /// The options that every benchmark has.
    pub(crate) setup: &'a Setup,
    /// The servers.
    pub(crate) systems: Vec<System>,
    /// The directory for their data.
    pub(crate) scratch: ScratchDir,
}

impl<'a, P> RunContext<'a, P> {
    /// Finds the servers, describes the machine, and creates the directory.
    ///
    /// # Errors
    /// If no server is found, a core does not exist, or the directory cannot be created.
    pub(crate) fn begin(
        scenario: &'static str,
        plan: &'a P,
        setup: &'a Setup,
    ) -> Result<(Self, Head)> {
        let context = Self {
            plan,
            setup,
            systems: setup.selection.systems()?,
            scratch: setup.scratch()?,
        };
        Ok((context, Head::begin(scenario, setup)?))
    }

    /// Starts each server once to learn its version.
    ///
    /// # Errors
    /// If a server does not start.
    pub(crate) fn add_versions(&self, head: &mut Head) -> Result<()> {
        for system in &self.systems {
            let server = Server::start(system, &self.setup.pinning, &self.scratch)?;
            head.add(SystemVersion::of(&server));
        }
        Ok(())
    }

    /// Measures each of `systems` once per round, in an order that changes. A system that failed is
    /// not measured again.
    pub(crate) fn interleave<R>(
        &self,
        what: &str,
        systems: &[System],
        measure: &dyn Fn(usize) -> Result<R>,
    ) -> Vec<SystemRounds<R>> {
        let rounds = self.setup.rounds;
        let mut entries: Vec<SystemRounds<R>> = systems.iter().map(SystemRounds::of).collect();
        let bar = progress((rounds * systems.len()) as u64);
        for round in 0..rounds {
            for index in order(systems.len(), round, self.setup.seed) {
                bar.inc(1);
                let name = &systems[index].name;
                bar.set_message(format!("{what}: round {}, {name}", round + 1));
                if entries[index].error.is_none() {
                    entries[index].record(measure(index));
                }
            }
        }
        bar.finish_and_clear();
        entries
    }
}

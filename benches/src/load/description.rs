//! What the clients of an experiment do, and the data that they need.

use std::time::Duration;

use anyhow::Result;

use super::client::Client;
use super::generator::Limit;
use super::keys::{Distribution, KeyStream};
use super::phases::{Mix, Phase};
use super::recorded::Plan;
use super::request::Requests;
use super::schedule::{Schedule, seed_of_part};
use super::sizes::ValueSizes;
use super::workload::{SUBSCRIBERS, Traffic, Workload};
use super::ycsb::Ycsb;

#[derive(Clone, Debug)]
pub(crate) struct Load {
    pub(crate) workload: Workload,
    pub(crate) pace: Pace,
    /// What follows the warm-up, if the run is recorded over time. `pace` is then that of the first.
    pub(crate) phases: Vec<Phase>,
    /// The length of the warm-up, if the user has chosen it.
    pub(crate) warm_up: Option<Duration>,
    pub(crate) clients: usize,
    /// The threads of the generator, which share the clients and the offered load.
    pub(crate) threads: usize,
    /// Further connections, which send nothing.
    pub(crate) idle: usize,
    pub(crate) pipeline: usize,
    pub(crate) sizes: ValueSizes,
    pub(crate) keys: u32,
    pub(crate) distribution: Distribution,
    /// Whether each pipeline gets a new connection.
    pub(crate) reconnects: bool,
    /// Whether WAIT follows each pipeline.
    pub(crate) sends_wait: bool,
    pub(crate) seed: u64,
}

/// When the clients send their requests, and for how long.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pace {
    /// Each when its earlier ones are answered.
    Closed(Limit),
    /// When they are due, however late the replies are.
    Rate(Schedule),
    /// As the plan for a recording says.
    Recorded(Plan),
}

impl Load {
    /// How many connections are open at a time.
    pub(crate) fn connections(&self) -> usize {
        self.idle
            + match self.workload.recording() {
                Some(recording) => recording.connections,
                None if self.workload.has_subscribers => 1 + SUBSCRIBERS,
                None => self.clients,
            }
    }

    /// The endless requests of a mix, or of its first phase, for one of the threads.
    pub(crate) fn requests(&self, thread: usize) -> Requests {
        match self.phases.first() {
            Some(first) => self.requests_of(&first.mix, thread, self.threads),
            None => self.requests_of(
                &Mix::of(&self.workload, self.distribution),
                thread,
                self.threads,
            ),
        }
    }

    /// The requests for one of so many `parts` of the load, each of which draws other keys.
    pub(super) fn requests_of(&self, mix: &Mix, part: usize, parts: usize) -> Requests {
        let seed = seed_of_part(self.seed, part);
        let keys = KeyStream::new(mix.distribution, self.keys, seed);
        let keys = keys.shifted(mix.hot_rank).into_part(part, parts);
        Requests::new(&mix.shares, mix.order, self.pipeline, keys, seed)
    }

    /// Writes the data that the workload needs into an empty server.
    pub(crate) fn fill(&self, client: &mut Client) -> Result<()> {
        if let Traffic::Ycsb(_) = self.workload.traffic {
            Ycsb::load(client, self.keys)?;
        }
        for (command, times) in &self.workload.preloads {
            client.repeat_command(times.with_keys(self.keys), command, self.sizes)?;
        }
        Ok(())
    }
}

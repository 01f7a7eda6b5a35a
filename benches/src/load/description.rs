//! What the clients of an experiment do, and the data that they need.

use std::time::Duration;

use anyhow::Result;

use super::client::Client;
use super::generator::Limit;
use super::keys::{Distribution, KeyStream};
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

    /// The endless requests of a mix, for one of the threads.
    pub(crate) fn requests(&self, thread: usize) -> Requests {
        let Workload { mix, order, .. } = &self.workload;
        let distribution = self.workload.distribution.unwrap_or(self.distribution);
        let seed = seed_of_part(self.seed, thread);
        let keys = KeyStream::new(distribution, self.keys, seed).as_part(thread, self.threads);
        Requests::new(mix, *order, self.pipeline, keys, seed)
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

//! A load as a sequence of phases, and the way to a primary that can change meanwhile.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::description::{Load, Pace};
use super::endpoint::Endpoint;
use super::generator::Limit;
use super::keys::Distribution;
use super::request::{MixOrder, Requests, Share};
use super::schedule::Schedule;
use super::source::{Batch, Endless, Source};
use super::workload::Workload;
use crate::measure::Recorder;
use crate::record::distinct;

#[derive(Clone, Debug)]
pub(crate) struct Phase {
    /// Its mark in a figure.
    pub(crate) name: String,
    /// The time since the end of the warm-up.
    pub(crate) time: Range<Duration>,
    /// `None` for a closed loop.
    pub(crate) schedule: Option<Schedule>,
    pub(crate) mix: Mix,
}

/// Which commands are sent, and for which keys.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Mix {
    pub(crate) shares: Vec<Share>,
    pub(super) order: MixOrder,
    pub(crate) distribution: Distribution,
    /// The usual rank of the key that is now the hottest.
    pub(crate) hot_rank: u32,
}

impl Phase {
    pub(crate) fn pace(&self) -> Pace {
        let closed = Pace::Closed(Limit::Time(self.time.end - self.time.start));
        self.schedule.map_or(closed, Pace::Rate)
    }
}

impl Mix {
    /// The mix of a workload, whose own distribution of keys takes precedence.
    pub(crate) fn of(workload: &Workload, distribution: Distribution) -> Self {
        Self {
            shares: workload.mix.clone(),
            order: workload.order,
            distribution: workload.distribution.unwrap_or(distribution),
            hot_rank: 0,
        }
    }
}

/// The phases of one run. All threads of the generator follow it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timetable<'a> {
    pub(crate) phases: &'a [Phase],
    pub(crate) begin: Instant,
    /// Where clients connect again after an event has cost them a connection. With `None`, such a loss is an error of the run.
    pub(crate) destination: Option<&'a Destination>,
}

impl Timetable<'_> {
    pub(super) fn length(self) -> Duration {
        self.phases
            .last()
            .map_or(Duration::ZERO, |last| last.time.end)
    }

    /// The index of the phase at this time, if that is a closed loop.
    pub(super) fn closed_at(self, time: Duration) -> Option<usize> {
        let index = self.phases.partition_point(|phase| phase.time.end <= time);
        self.phases.get(index)?.schedule.is_none().then_some(index)
    }
}

/// The way to the present primary.
#[derive(Debug)]
pub(crate) struct Destination {
    endpoint: Mutex<Endpoint>,
    moves: AtomicU32,
}

impl Destination {
    pub(crate) fn new(endpoint: Endpoint) -> Self {
        Self {
            endpoint: Mutex::new(endpoint),
            moves: AtomicU32::new(0),
        }
    }

    pub(crate) fn move_to(&self, endpoint: Endpoint) {
        *self.endpoint.lock().unwrap_or_else(PoisonError::into_inner) = endpoint;
        self.moves.fetch_add(1, Ordering::Release);
    }

    /// How often it has changed.
    pub(crate) fn moves(&self) -> u32 {
        self.moves.load(Ordering::Acquire)
    }

    pub(crate) fn endpoint(&self) -> Endpoint {
        self.endpoint
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

/// The requests of all phases. The id of a batch also names its mix, because its reply can arrive in a later phase.
#[derive(Debug)]
pub(super) struct PhasedRequests {
    mixes: Vec<Requests>,
    /// The index of the mix of each phase, and that of the present one.
    of_phases: Vec<usize>,
    current: usize,
}

impl PhasedRequests {
    pub(super) fn new(load: &Load, thread: usize) -> Self {
        let mixes = distinct(load.phases.iter().map(|phase| &phase.mix));
        let shares = mixes.iter().flat_map(|mix| &mix.shares);
        let names = distinct(shares.map(|share| share.name.clone()));
        let parts = mixes.len() * load.threads;

        let requests = |(index, mix): (usize, &&Mix)| {
            let requests = load.requests_of(mix, index * load.threads + thread, parts);
            requests.with_names(&names)
        };
        let index_of = |phase: &Phase| mixes.iter().take_while(|mix| ***mix != phase.mix).count();
        Self {
            mixes: mixes.iter().enumerate().map(requests).collect(),
            of_phases: load.phases.iter().map(index_of).collect(),
            current: 0,
        }
    }

    fn id_of(&self, id_in_mix: usize) -> usize {
        id_in_mix * self.mixes.len() + self.current
    }
}

impl Source for PhasedRequests {
    fn recorder(&self) -> Recorder {
        self.mixes[0].recorder()
    }

    fn write(&mut self, connection: usize, out: &mut Vec<u8>) -> Option<Batch> {
        let batch = self.mixes[self.current].write(connection, out)?;
        Some(Batch {
            id: self.id_of(batch.id),
            ..batch
        })
    }

    fn record(&self, id: usize, requests: Range<usize>, latency: Duration, into: &mut Recorder) {
        let count = self.mixes.len();
        self.mixes[id % count].record(id / count, requests, latency, into);
    }
}

impl Endless for PhasedRequests {
    fn depth(&self) -> usize {
        self.mixes[0].depth()
    }

    fn skip(&mut self) -> usize {
        let id = self.mixes[self.current].skip();
        self.id_of(id)
    }

    fn enter(&mut self, phase: usize) {
        self.current = self.of_phases[phase];
    }
}

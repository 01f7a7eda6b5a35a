//! The threads of the load generator. Each has its own connections, requests and histograms, so they share nothing while they run.

use std::thread;

use anyhow::{Result, anyhow, bail, ensure};

use super::description::Load;
use super::endpoint::Endpoint;
use super::generator::{Generator, Limit};
use super::phases::{PhasedRequests, Timetable};
use super::schedule::{Schedule, seed_of_part};
use super::source::Endless;
use super::workload::{CHANNEL, SUBSCRIBERS, Traffic};
use super::ycsb::Ycsb;
use crate::measure::Recorder;

/// At least one thread.
pub(super) struct Threads(Vec<Thread>);

struct Thread {
    generator: Generator,
    source: Box<dyn Endless + Send>,
}

impl Threads {
    pub(super) fn connect(load: &Load, endpoint: &Endpoint) -> Result<Self> {
        let Load {
            clients, threads, ..
        } = *load;
        ensure!(
            threads <= clients,
            "each thread needs a connection: raise clients to {threads}, or lower client-threads"
        );
        let has_shared_state = match load.workload.traffic {
            Traffic::Ycsb(core) => core.writes().any(|operation| operation == "insert"),
            _ => load.workload.has_subscribers,
        };
        ensure!(
            threads == 1 || !has_shared_state,
            "the clients of this workload depend on each other, so it needs client-threads=1"
        );

        let connect = |index| {
            let source: Box<dyn Endless + Send> = match load.workload.traffic {
                Traffic::Mix if load.phases.len() > 1 => Box::new(PhasedRequests::new(load, index)),
                Traffic::Mix => Box::new(load.requests(index)),
                Traffic::Ycsb(core) => {
                    Box::new(Ycsb::new(core, load.keys, seed_of_part(load.seed, index)))
                }
                Traffic::Recorded(_) => bail!("a recording has its own pace"),
            };
            let mut generator;
            if load.workload.has_subscribers {
                generator = Generator::connect(endpoint, 1 + SUBSCRIBERS)?;
                generator.subscribe(CHANNEL)?;
            } else {
                generator = Generator::connect(endpoint, (clients + index) / threads)?;
            }
            generator.sends_wait = load.sends_wait;
            Ok(Thread { generator, source })
        };
        (0..threads).map(connect).collect::<Result<_>>().map(Self)
    }

    pub(super) fn generators(&mut self) -> impl Iterator<Item = &mut Generator> {
        self.0.iter_mut().map(|thread| &mut thread.generator)
    }

    pub(super) fn run_closed(&mut self, limit: Limit) -> Result<Recorder> {
        let threads = self.0.len() as u64;
        self.run_each(|index, Thread { generator, source }| {
            let limit = match limit {
                Limit::Requests(requests) => Limit::Requests((requests + index as u64) / threads),
                Limit::Time(_) => limit,
            };
            generator.run_closed(source.as_mut(), limit)
        })
    }

    pub(super) fn run_open(&mut self, schedule: Schedule) -> Result<Recorder> {
        let threads = self.0.len();
        self.run_each(|index, Thread { generator, source }| {
            generator.run_open(source.as_mut(), schedule.share(index, threads))
        })
    }

    pub(super) fn run_phases(&mut self, timetable: Timetable<'_>) -> Result<Recorder> {
        let threads = self.0.len();
        self.run_each(|index, Thread { generator, source }| {
            generator.run_phases(source.as_mut(), timetable, (index, threads))
        })
    }

    /// Runs all at the same time, and merges what they have seen. The first runs in the calling thread.
    fn run_each(
        &mut self,
        run: impl Fn(usize, &mut Thread) -> Result<Recorder> + Sync,
    ) -> Result<Recorder> {
        let (first, others) = self.0.split_at_mut(1);
        let run = &run;
        thread::scope(|scope| {
            let start = |(other, index)| {
                scope.spawn(move || Recorder::with_preemption(|| run(index, other)))
            };
            let running = Vec::from_iter(others.iter_mut().zip(1..).map(start));

            let mut all = run(0, &mut first[0])?;
            for thread in running {
                let ended = thread.join();
                all.add(
                    ended.map_err(|_| anyhow!("a thread of the load generator has panicked"))??,
                );
                all.further_threads += 1;
            }
            Ok(all)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::load::connections::Connections;
    use crate::load::test_server::TestServer;
    use crate::load::{Arrivals, Distribution, KeyStream, Requests, Workload};

    #[test]
    fn threads_share_the_load_and_merge_their_histograms() {
        let server = TestServer::start(3, |_| {});
        let workload = Workload::parse("ECHO __next__", 1).unwrap();
        let thread = |index| {
            let keys = KeyStream::new(Distribution::Uniform, 1, 1).into_part(index, 3);
            Thread {
                generator: Generator::over(Connections::open(server.addr, 1).unwrap(), 1),
                source: Box::new(Requests::new(&workload.mix, workload.order, 1, keys, 1)),
            }
        };
        let mut threads = Threads((0..3).map(thread).collect());

        let closed = threads.run_closed(Limit::Requests(100)).unwrap();
        assert_eq!((closed.requests, closed.latencies().count()), (100, 100));
        let schedule = Schedule::new(1_000.0, Arrivals::Uniform, Duration::from_micros(50_500), 1);
        let open = threads.run_open(schedule).unwrap();
        assert_eq!(
            (open.requests + open.unanswered(), open.latencies().count()),
            (50, 50)
        );
        drop(threads);

        let mut commands = server.commands().concat();
        commands.sort();
        commands.dedup();
        assert_eq!(commands.len() as u64, 100 + open.requests);
    }
}

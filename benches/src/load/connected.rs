//! The connected clients of a load: a generator with its source, or a replay.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use super::connections::Connections;
use super::description::{Load, Pace};
use super::endpoint::Endpoint;
use super::generator::{Limit, Waiting};
use super::phases::Timetable;
use super::reconnecting::Reconnecting;
use super::recorded::{Initial, Replay};
use super::threads::Threads;
use super::workload::Traffic;
use crate::measure::{IntervalLog, Recorder};
use crate::record::over_time::OverTime;

/// How often an open loop is repeated at most, if this process was paused for its whole schedule.
const REPEATS: u32 = 20;

pub(crate) struct Clients {
    /// It can change between a closed and an open loop from one run to the next.
    pub(crate) pace: Pace,
    warm_up: Option<Duration>,
    driver: Driver,
    _idle: Connections,
}

enum Driver {
    Generator(Threads),
    Reconnecting(Reconnecting),
    Replay(Box<Replay>),
}

impl Clients {
    /// Opens all connections. A replay also sends the steps before its plan, as far as `initial` asks for them.
    pub(crate) fn connect(load: &Load, endpoint: &Endpoint, initial: Initial) -> Result<Self> {
        let workload = &load.workload;
        ensure!(
            workload.is_plain_mix() || !load.sends_wait,
            "ack=wait needs a plain mix of commands"
        );

        let idle = Connections::open_accepted(endpoint, load.idle)?;
        let driver = match (&workload.traffic, load.pace) {
            _ if load.reconnects => Driver::Reconnecting(Reconnecting::new(load, endpoint)?),
            (Traffic::Recorded(recording), Pace::Recorded(plan)) => {
                Driver::Replay(Replay::connect(recording, endpoint, plan, initial)?.into())
            }
            _ => Driver::Generator(Threads::connect(load, endpoint)?),
        };
        Ok(Self {
            pace: load.pace,
            warm_up: load.warm_up,
            driver,
            _idle: idle,
        })
    }

    /// Runs the load for the time that the user has chosen, or else for the `usual` one. A replay has no requests to spare for that.
    pub(crate) fn warm_up(&mut self, usual: Duration) -> Result<()> {
        let length = self.warm_up.unwrap_or(match self.pace {
            Pace::Closed(Limit::Time(measured)) => usual.min(measured),
            _ => usual,
        });
        let pace = match self.pace {
            _ if length.is_zero() => return Ok(()),
            Pace::Closed(_) => Pace::Closed(Limit::Time(length)),
            Pace::Rate(schedule) => Pace::Rate(schedule.lasting(length)),
            Pace::Recorded(_) => return Ok(()),
        };
        self.driver.run(pace, 1).map(drop)
    }

    pub(crate) fn run(&mut self) -> Result<Recorder> {
        self.run_turn(1)
    }

    /// Runs the phases of a load. A recording has none, and keeps its own pace.
    pub(crate) fn run_phases(&mut self, timetable: Timetable<'_>) -> Result<Recorder> {
        match &mut self.driver {
            Driver::Generator(threads) => threads.run_phases(timetable),
            _ => self.run(),
        }
    }

    /// Runs the next of `turns` equal parts of the load.
    pub(crate) fn run_turn(&mut self, turns: u32) -> Result<Recorder> {
        let mut run = self.driver.run(self.pace, turns)?;
        for _ in 0..REPEATS {
            if run.requests > 0 || run.unanswered() == 0 {
                break;
            }
            run = self.driver.run(self.pace, turns)?;
        }
        ensure!(
            run.requests > 0 || run.offer.is_none(),
            "no request was sent in time: raise the rate, or measure for longer"
        );
        Ok(run)
    }

    /// Chooses what an open loop does between its requests.
    pub(crate) fn set_waiting(&mut self, waiting: Waiting) {
        if let Driver::Generator(threads) = &mut self.driver {
            threads
                .generators()
                .for_each(|generator| generator.waiting = waiting);
        }
    }

    pub(crate) fn replay(&self) -> Option<&Replay> {
        match &self.driver {
            Driver::Replay(replay) => Some(replay),
            _ => None,
        }
    }

    /// Runs `work`, and returns the course of the replies meanwhile, with the events that `work` reports. Clients that reconnect
    /// have none.
    pub(crate) fn course_of(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<Vec<(Instant, &'static str)>>,
    ) -> Result<Option<OverTime>> {
        self.start_log(&IntervalLog::of_unknown_length());
        let events = work(self)?;
        Ok(self
            .take_log()
            .map(|log| log.finish(Instant::now(), &events)))
    }

    /// Lets each thread note its replies in a copy of `log`.
    pub(crate) fn start_log(&mut self, log: &IntervalLog) {
        for own in self.logs() {
            *own = Some(log.clone());
        }
    }

    /// Ends the logs, and returns their sum.
    pub(crate) fn take_log(&mut self) -> Option<IntervalLog> {
        self.logs()
            .into_iter()
            .filter_map(Option::take)
            .reduce(IntervalLog::merged)
    }

    fn logs(&mut self) -> Vec<&mut Option<IntervalLog>> {
        match &mut self.driver {
            Driver::Generator(threads) => threads.generators().map(|one| &mut one.log).collect(),
            Driver::Reconnecting(_) => Vec::new(),
            Driver::Replay(replay) => vec![&mut replay.log],
        }
    }
}

impl Driver {
    fn run(&mut self, pace: Pace, turns: u32) -> Result<Recorder> {
        match (self, pace) {
            (Self::Generator(threads), Pace::Closed(limit)) => {
                threads.run_closed(limit.part(turns))
            }
            (Self::Generator(threads), Pace::Rate(schedule)) => {
                threads.run_open(schedule.lasting(schedule.length / turns))
            }
            (Self::Generator(..), Pace::Recorded(_)) => {
                bail!("only a recording has a recorded pace")
            }
            (Self::Reconnecting(clients), Pace::Closed(limit)) => clients.run(limit.part(turns)),
            (Self::Reconnecting(_), _) => {
                bail!("a rate needs open connections, among which it can choose a free one")
            }
            (Self::Replay(replay), _) => replay.run_turn(turns),
        }
    }
}

//! The connected clients of a load: a generator with its source, or a replay.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use super::connections::Connections;
use super::description::{Load, Pace};
use super::endpoint::Endpoint;
use super::generator::{Generator, Limit, Waiting};
use super::reconnecting::Reconnecting;
use super::recorded::{Initial, Replay};
use super::schedule::Schedule;
use super::source::Endless;
use super::workload::{CHANNEL, SUBSCRIBERS, Traffic};
use super::ycsb::Ycsb;
use crate::measure::Recorder;
use crate::record::ReplyLog;
use crate::record::over_time::OverTime;

/// How often an open loop is repeated at most, if this process was paused for its whole schedule.
const REPEATS: u32 = 20;

pub(crate) struct Clients {
    /// It can change between a closed and an open loop from one run to the next.
    pub(crate) pace: Pace,
    driver: Driver,
    _idle: Connections,
}

enum Driver {
    Generator(Box<Generator>, Box<dyn Endless>),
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
            (Traffic::Mix, _) => Driver::generate(load, endpoint, load.requests())?,
            (Traffic::Ycsb(core), _) => {
                Driver::generate(load, endpoint, Ycsb::new(*core, load.keys, load.seed))?
            }
            (Traffic::Recorded(recording), Pace::Recorded(plan)) => {
                Driver::Replay(Replay::connect(recording, endpoint, plan, initial)?.into())
            }
            (Traffic::Recorded(_), _) => bail!("a recording has its own pace"),
        };
        Ok(Self {
            pace: load.pace,
            driver,
            _idle: idle,
        })
    }

    /// Runs the load for `length` at most. A replay has no requests to spare for that.
    pub(crate) fn warm_up(&mut self, length: Duration) -> Result<()> {
        let pace = match self.pace {
            Pace::Closed(Limit::Time(measured)) => Pace::Closed(Limit::Time(length.min(measured))),
            Pace::Closed(Limit::Requests(_)) => Pace::Closed(Limit::Time(length)),
            Pace::Rate(schedule) => Pace::Rate(Schedule { length, ..schedule }),
            Pace::Recorded(_) => return Ok(()),
        };
        self.driver.run(pace, 1).map(drop)
    }

    pub(crate) fn run(&mut self) -> Result<Recorder> {
        self.run_turn(1)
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
        if let Driver::Generator(generator, _) = &mut self.driver {
            generator.waiting = waiting;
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
        let begin = Instant::now();
        if let Some(log) = self.log() {
            log.start();
        }
        let events = work(self)?;
        Ok(self.log().and_then(|log| log.finish(begin, &events)))
    }

    fn log(&mut self) -> Option<&mut ReplyLog> {
        match &mut self.driver {
            Driver::Generator(generator, _) => Some(&mut generator.log),
            Driver::Reconnecting(_) => None,
            Driver::Replay(replay) => Some(&mut replay.log),
        }
    }
}

impl Driver {
    fn run(&mut self, pace: Pace, turns: u32) -> Result<Recorder> {
        match (self, pace) {
            (Self::Generator(generator, source), Pace::Closed(limit)) => {
                generator.run_closed(source.as_mut(), limit.part(turns))
            }
            (Self::Generator(generator, source), Pace::Rate(schedule)) => {
                let length = schedule.length / turns;
                generator.run_open(source.as_mut(), Schedule { length, ..schedule })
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

    fn generate(load: &Load, endpoint: &Endpoint, source: impl Endless + 'static) -> Result<Self> {
        let mut generator;
        if load.workload.has_subscribers {
            generator = Generator::connect(endpoint, 1 + SUBSCRIBERS)?;
            generator.subscribe(CHANNEL)?;
        } else {
            generator = Generator::connect(endpoint, load.clients)?;
        }
        generator.sends_wait = load.sends_wait;
        Ok(Self::Generator(generator.into(), Box::new(source)))
    }
}

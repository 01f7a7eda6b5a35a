//! The visitors: two modest clients whose experience shows whether the server is still useful.
//!
//! Both send the same number of requests for random documents, unless the server slows one down. So the reader is the
//! yardstick for the writer, however fast the machine is.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::data::{DOCUMENTS, command};
use crate::round::{Stop, TICK, Timing};
use crate::servers::{Servers, executor_time};

const REQUESTS_PER_TICK: usize = 20;
/// A server that sleeps on its disk uses no CPU time, so waits also need a limit in elapsed time.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Visitor {
    Reader,
    Writer,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Experience {
    /// The requests that have succeeded.
    pub(crate) served: u64,
    /// The most CPU time that the executor has used while this client waited for replies.
    pub(crate) longest_wait: Duration,
}

impl Visitor {
    fn request(self, document: usize) -> Vec<u8> {
        match self {
            Self::Reader => command(&format!("HGET doc:{document} visits")),
            Self::Writer => command(&format!("HINCRBY doc:{document} visits 1")),
        }
    }

    pub(crate) fn run(self, servers: &Servers, timing: Timing, stop: &Stop) -> Result<Experience> {
        let pid = servers.primary.server()?.pid();
        let mut client = servers.primary.client()?;
        if timing != Timing::Ignored {
            client.set_timeout(TIMEOUT)?;
        }
        let mut rng = SmallRng::seed_from_u64(self as u64);
        let mut experience = Experience::default();

        while !stop.is_requested() {
            let tick = Instant::now();
            let requests =
                (0..REQUESTS_PER_TICK).map(|_| self.request(rng.random_range(0..DOCUMENTS)));
            client.send_raw(&Vec::from_iter(requests).concat())?;

            let sent = executor_time(pid)?;
            let replies = client.read_many(REQUESTS_PER_TICK);
            let replies = replies.with_context(|| format!("the {self:?}"))?;
            let wait = executor_time(pid)? - sent;

            experience.longest_wait = experience.longest_wait.max(wait);
            experience.served += replies.iter().filter(|reply| !reply.is_error()).count() as u64;
            thread::sleep(TICK.saturating_sub(tick.elapsed()));
        }
        Ok(experience)
    }
}

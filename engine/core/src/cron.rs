//! The timer of periodic work, which runs `hz` times a second (`serverCron` in Redis). Each feature has its own `on_cron`.

use crate::server_state::cron_period;
use dovetail_base::Micros;
use dovetail_config::Config;

/// The number of databases that a cycle may visit on average; see [`Cron::visits_databases`].
const DATABASES_PER_CYCLE: usize = 128;

/// When the periodic work runs next.
#[derive(Debug, Default)]
pub(crate) struct Cron {
    next: Micros,
    is_paused: bool,
    /// The number of cycles since the last one that has visited the databases.
    cycles_since_visit: u32,
}

impl Cron {
    /// When the next cycle begins.
    pub(crate) const fn due(&self) -> Micros {
        self.next
    }

    /// Whether DEBUG PAUSE-CRON has stopped the periodic work.
    pub(crate) const fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// For DEBUG PAUSE-CRON.
    pub(crate) const fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Whether this cycle does the work that looks at every database. With many databases, that work would keep an idle
    /// server busy, so most cycles leave it out.
    pub(crate) const fn visits_databases(&self) -> bool {
        self.cycles_since_visit == 0
    }

    /// If a cycle of periodic work is due, schedules the next one. Returns whether the work must run in this iteration.
    #[inline]
    pub(crate) fn begin_cycle(&mut self, now: Micros, config: &Config, databases: usize) -> bool {
        if now < self.next {
            return false;
        }
        self.next = now.plus(cron_period(config));
        self.cycles_since_visit =
            (self.cycles_since_visit + 1) % cycles_per_visit(config, databases);
        !self.is_paused
    }
}

/// One cycle in this many visits the databases, and at least one each second.
pub(crate) fn cycles_per_visit(config: &Config, databases: usize) -> u32 {
    let cycles = u32::try_from(databases.div_ceil(DATABASES_PER_CYCLE)).unwrap_or(u32::MAX);
    cycles.min(config.network.hz).max(1)
}

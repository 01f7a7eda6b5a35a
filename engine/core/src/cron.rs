//! The timer of periodic work, which runs `hz` times a second (`serverCron` in Redis). Each feature has its own `on_cron`.

use crate::server_state::cron_period;
use dovetail_base::Micros;
use dovetail_config::Config;

/// When the periodic work runs next.
#[derive(Debug, Default)]
pub(crate) struct Cron {
    next: Micros,
    is_paused: bool,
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

    /// If a cycle of periodic work is due, schedules the next one. Returns whether the work must run in this iteration.
    #[inline]
    pub(crate) fn begin_cycle(&mut self, now: Micros, config: &Config) -> bool {
        if now < self.next {
            return false;
        }
        self.next = now.plus(cron_period(config));
        !self.is_paused
    }
}

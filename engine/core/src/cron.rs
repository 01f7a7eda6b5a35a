//! Periodic work, `hz` times a second (`serverCron` and `clientsCron` in Redis): statistics, and checks of idle and slow clients.

use crate::alerts;
use crate::client::{check_output_limit, is_idle};
use crate::server_state::{ServerState, cron_period};
use crate::stats::age_hot_keys;
use crate::tracking::limit_read_keys;
use dovetail_base::Micros;
use dovetail_seam::log_event;

/// The least number of connections that a cycle checks.
const CLIENTS_PER_CYCLE_MIN: usize = 16;
/// The time between two samples of the rates, such as operations per second.
const SAMPLE_PERIOD: Micros = Micros::from_millis(100);

/// The maximum number of keys that one cron cycle removes from the tracking table after `tracking-table-max-keys`
/// was lowered.
const FORGOTTEN_PER_CYCLE: usize = 4096;

/// When the periodic work runs next, and where it continues.
#[derive(Debug, Default)]
pub(crate) struct Cron {
    next: Micros,
    cycles: u64,
    /// When the rates are sampled next.
    next_sample: Micros,
    /// The connection that was checked last.
    client_slot: usize,
}

impl Cron {
    /// When the next cycle begins.
    pub(crate) const fn due(&self) -> Micros {
        self.next
    }

    /// If a cycle of periodic work is due, schedules the next one. Returns whether the work must run in this iteration.
    pub(crate) fn begin_cycle(&mut self, server: &ServerState) -> bool {
        if server.now.monotonic < self.next {
            return false;
        }
        self.next = server.now.monotonic.plus(cron_period(&server.config));
        self.cycles += 1;
        !server.pending.is_cron_paused
    }

    /// Runs one cycle of this module's periodic work, such as statistics and the checks of clients.
    pub(crate) fn update_stats_and_check_clients(&mut self, server: &mut ServerState) {
        let used = server.used_memory();
        server.stats.counters.peak_memory = server.stats.counters.peak_memory.max(used);
        if server.stats.conditions.is_due(server.now.monotonic) {
            alerts::look(&mut server.ctx(), used);
            server.host.cron();
        }
        self.sample_rates(server);
        self.check_some_clients(server);
        if server.tracking.is_on() {
            limit_read_keys(&mut server.ctx(), FORGOTTEN_PER_CYCLE);
        }
    }

    fn sample_rates(&mut self, server: &mut ServerState) {
        let now = server.now.monotonic;
        if now < self.next_sample {
            return;
        }
        age_hot_keys(server);
        self.next_sample = now.plus(SAMPLE_PERIOD);
        let stats = &mut server.stats.counters;
        stats.ops_rate.sample(stats.commands, now);
        stats.in_rate.sample(stats.bytes_in, now);
        stats.out_rate.sample(stats.bytes_out, now);
        stats.repl_in_rate.sample(stats.repl_bytes_in, now);
        stats.repl_out_rate.sample(stats.repl_bytes_out, now);
        stats.iteration_rate.sample(stats.iterations, now);
        stats
            .iteration_time_rate
            .sample_against(stats.iteration_us, stats.iterations, 1);
        if self.cycles % 64 == 1 {
            stats.recent_max_input = 0;
            stats.recent_max_output = 0;
        }
    }

    /// Checks some of the connections, so that all are checked once a second: closes idle ones and those
    /// over their output limits.
    fn check_some_clients(&mut self, server: &mut ServerState) {
        let slots = server.clients.slots();
        let hz = usize::try_from(server.config.network.hz).map_or(10, |hz| hz.max(1));
        let share = (slots / hz).max(CLIENTS_PER_CYCLE_MIN).min(slots);
        for _ in 0..share {
            self.client_slot = (self.client_slot + 1) % slots.max(1);
            let Some(conn) = server.clients.at(self.client_slot) else {
                continue;
            };
            let id = conn.id;
            if is_idle(server, id) {
                let reason = "idle for longer than the timeout";
                server.log_and_close(id, log_event::CLIENT_IDLE, reason);
            } else if conn.unsent > 0 {
                check_output_limit(server, id);
            }
        }
    }
}

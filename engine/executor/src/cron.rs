//! Periodic work, `hz` times a second; and the number of active connections, which decides whether the
//! event loop waits for more events before it handles the first ones.

use super::Engine;
use super::hot_keys;
use super::world::world;
use dovetail_base::{ConnId, Micros, Now};
use dovetail_config::Config;
use dovetail_context::command::conditions;
use dovetail_context::conn::SessionFlags;
use dovetail_seam::log_event;

/// The least number of connections that a cycle checks.
const CLIENTS_PER_CYCLE_MIN: usize = 16;
/// The time between two samples of the rates, such as operations per second.
const SAMPLE_PERIOD: Micros = Micros::from_millis(100);
/// Active connections are counted over periods of this length.
const ACTIVITY_TICK: Micros = Micros(2_000);

/// When the periodic work runs next, and where it continues.
#[derive(Debug, Default)]
pub(super) struct Cron {
    next: Micros,
    now: Micros,
    cycles: u64,
    /// When the rates are sampled next.
    next_sample: Micros,
    /// The connection that was checked last.
    client_slot: usize,
    /// DEBUG PAUSE-CRON 1.
    pub(super) paused: bool,
}

impl Cron {
    /// A turn begins, or a slice of a suspended script.
    pub(super) fn begin_turn(&mut self, now: Micros) {
        self.now = now;
    }

    pub(super) fn is_due(&self, now: Micros) -> bool {
        now >= self.next
    }

    pub(super) fn done(&mut self, now: Micros, period: Micros) {
        debug_assert!(period.0 > 0, "the event loop would never sleep");
        self.next = now.plus(period);
        self.cycles += 1;
    }

    pub(super) fn deadline(&self) -> Micros {
        self.next
    }

    /// The time at which the present turn began.
    pub(super) fn now(&self) -> Micros {
        self.now
    }
}

/// The time between two cycles of periodic work.
pub(super) fn period(config: &Config) -> Micros {
    Micros(1_000_000 / u64::from(config.network.hz.clamp(1, 500)))
}

/// Counts the different connections that sent something lately.
#[derive(Debug, Default)]
pub(super) struct Activity {
    /// Turns so far.
    turns: u64,
    /// The last turn before the current period.
    tick_began: u64,
    ends: Micros,
    /// Active connections in the current period so far.
    count: u32,
    /// Active connections in the period before.
    last: u32,
}

impl Activity {
    /// Counts a connection that sent something, once a period. `last_turn` belongs to the connection and
    /// keeps the turn in which it was counted.
    #[inline]
    pub(super) fn note_activity(&mut self, last_turn: &mut u64) {
        debug_assert!(
            *last_turn <= self.turns + 1,
            "the connection was active in a later turn"
        );
        self.count += u32::from(*last_turn <= self.tick_began);
        *last_turn = self.turns + 1;
    }

    /// Counts a turn, and begins a new period when the current one is over.
    pub(super) fn end_turn(&mut self, now: Micros) {
        self.turns += 1;
        if now >= self.ends {
            self.last = self.count;
            self.count = 0;
            self.tick_began = self.turns;
            self.ends = now.plus(ACTIVITY_TICK);
        }
    }

    /// For how many events the event loop should wait once the first one is there, and how long.
    pub(super) fn gather_options(&self, config: &Config) -> (u32, Micros) {
        let active = self.last.max(self.count);
        let least = config.network.gather_connections;
        if least == 0 || active < least {
            return (0, Micros(0));
        }
        // Half of the active connections: while these are served, requests of the others arrive.
        (
            active.div_ceil(2).max(2),
            Micros(u64::from(config.network.gather_grace_us)),
        )
    }
}

impl Engine {
    /// Runs one cycle of periodic work.
    pub(super) fn on_cron(&mut self, now: Now) {
        debug_assert!(
            self.suspended_script.is_none(),
            "the dataset of a suspended script must not change"
        );
        if self.cron.paused {
            return;
        }
        let used = world!(self, now).used_memory();
        self.observed.stats.peak_memory = self.observed.stats.peak_memory.max(used);
        if self.observed.conditions.is_due(now.monotonic) {
            self.as_internal(now, |runner| conditions::look(&mut runner.ctx, used));
            self.host.tidy_up();
        }
        self.sample_rates(now);
        self.check_some_clients(now.monotonic);
        self.limit_read_keys(now);
        self.expiry.on_cron(world!(self, now));
        if !self.is_loading() {
            self.check_memory_limit(now);
            self.defrag.on_cron(world!(self, now));
            self.maintain_saves(now);
        }
    }

    fn sample_rates(&mut self, now: Now) {
        if now.monotonic < self.cron.next_sample {
            return;
        }
        hot_keys::on_cron(world!(self, now));
        let now = now.monotonic;
        self.cron.next_sample = now.plus(SAMPLE_PERIOD);
        let stats = &mut self.observed.stats;
        stats.ops_rate.sample(stats.commands, now);
        stats.in_rate.sample(stats.bytes_in, now);
        stats.out_rate.sample(stats.bytes_out, now);
        stats.repl_in_rate.sample(stats.repl_bytes_in, now);
        stats.repl_out_rate.sample(stats.repl_bytes_out, now);
        stats.turn_rate.sample(stats.turns, now);
        stats
            .turn_time_rate
            .sample_against(stats.turn_us, stats.turns, 1);
        if self.cron.cycles.is_multiple_of(64) {
            (stats.recent_max_input, stats.recent_max_output) = (0, 0);
        }
    }

    /// Checks some of the connections, so that all are checked once a second: closes idle ones and those
    /// over their output limits.
    fn check_some_clients(&mut self, now: Micros) {
        let slots = self.clients.slots();
        let hz = usize::try_from(self.config.network.hz).unwrap_or(10).max(1);
        let share = (slots / hz).max(CLIENTS_PER_CYCLE_MIN).min(slots);
        for _ in 0..share {
            self.cron.client_slot = (self.cron.client_slot + 1) % slots.max(1);
            let Some(conn) = self.clients.at(self.cron.client_slot) else {
                continue;
            };
            let (id, idles) = (conn.id, self.is_idle(conn.id, now));
            if idles {
                self.log_and_close(
                    id,
                    log_event::CLIENT_IDLE,
                    "idle for longer than the timeout",
                );
            } else if self.clients.get(id).is_some_and(|conn| conn.unsent > 0) {
                self.check_output_limit(now, id);
            }
        }
    }

    fn is_idle(&self, id: ConnId, now: Micros) -> bool {
        let timeout = u64::from(self.config.network.timeout_secs);
        let Some(conn) = self.clients.get(id) else {
            return false;
        };
        let exempt = SessionFlags(
            SessionFlags::WAITING.0
                | SessionFlags::PUBSUB.0
                | SessionFlags::MONITOR.0
                | SessionFlags::REPLICA.0
                | SessionFlags::CLOSE_ASAP.0,
        );
        timeout > 0
            && !conn.session.flags.intersects(exempt)
            && now.minus(conn.session.last_active) > Micros::from_secs(timeout)
    }
}

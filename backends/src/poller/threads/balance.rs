//! Decides whether I/O threads serve the connections, or the event loop alone.
//!
//! Threads help if the event loop is busy all the time and other CPUs are free. Whether CPUs are free is
//! not known in advance: clients may run on the same machine, and containers share it. So threads are tried for a
//! moment, and stay only if the server receives more bytes with them. Now and then, the event loop is tried alone
//! again.

use dovetail_base::Micros;

/// The length of a window: the time for which the load is measured before a decision.
const WINDOW: Micros = Micros::from_millis(20);
/// After I/O threads start or stop, this many windows are ignored.
const SETTLING_WINDOWS: u32 = 1;
/// The input rate is the average of this many windows.
const COUNTED_WINDOWS: u32 = 3;
/// The event loop counts as busy if it sleeps for less than this percentage of the time.
const IDLE_PERCENT: u64 = 15;
/// I/O threads stay on only if the input rate with them is at least this percentage of the rate without them.
const GAIN_PERCENT: u64 = 110;
/// I/O threads are stopped if the input rate falls below this percentage of the rate measured without them.
const LITTLE_PERCENT: u64 = 60;
/// The initial time between two trials of switching I/O threads on or off. It doubles when a trial changes nothing.
const FIRST_PAUSE: Micros = Micros::from_millis(5_000);
const LONGEST_PAUSE: Micros = Micros::from_millis(80_000);

/// The two ways to serve the connections: on the event loop's thread alone, or with I/O threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Server {
    EventLoop,
    Threads,
}

/// Running totals that measure the load of the event loop's thread.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    /// Bytes received from all connections.
    pub(super) received: u64,
    /// The time that the event loop has spent inside its poller while no I/O threads ran.
    pub(super) waited: Micros,
    /// The time that the event loop has busy-polled without finding input.
    pub(super) spun: Micros,
    /// The CPU time of the thread.
    pub(super) busy: Micros,
}

impl Load {
    /// An upper bound on how long the thread has slept in the `time` since the measurement `before`. It is the
    /// smaller of the time in the poller (which includes the I/O of `io_uring`) and the time off the CPU
    /// (which includes preemption). Busy polling takes the place of sleep, so it counts too.
    fn slept_since(&self, before: &Self, time: u64) -> u64 {
        let busy = self.busy.minus(before.busy).0;
        let waited = self.waited.minus(before.waited).0;
        waited.min(time.saturating_sub(busy)) + self.spun.minus(before.spun).0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// No trial is running: the setup that measured best, with or without I/O threads, is in use.
    Settled,
    /// The other setup (I/O threads on or off) is being tried. The number to beat is the best setup's bytes per
    /// window.
    Trial(u64),
}

/// Decides whether to use I/O threads, by comparing the input rates with and without them.
#[derive(Debug)]
pub(super) struct Balance {
    best: Server,
    stage: Stage,
    /// The bytes per measuring window that the event loop received under full load without I/O threads.
    alone: u64,
    began: Micros,
    at_beginning: Load,
    /// The number of measuring windows that have ended in the current stage.
    windows: u32,
    sum: u64,
    pause: Micros,
    next_trial: Micros,
}

impl Default for Balance {
    fn default() -> Self {
        Self {
            best: Server::EventLoop,
            stage: Stage::Settled,
            alone: 0,
            began: Micros(0),
            at_beginning: Load::default(),
            windows: 0,
            sum: 0,
            pause: FIRST_PAUSE,
            next_trial: Micros(0),
        }
    }
}

impl Balance {
    /// Returns whether the event loop or the I/O threads serve the connections now. During a trial, this is the
    /// opposite of the best choice so far, so that the two can be compared.
    pub(super) fn server(&self) -> Server {
        match (self.best, self.stage) {
            (best, Stage::Settled) => best,
            (Server::EventLoop, Stage::Trial(_)) => Server::Threads,
            (Server::Threads, Stage::Trial(_)) => Server::EventLoop,
        }
    }

    /// Whether the current measuring window is over, so that the caller must call [`Self::measure`].
    pub(super) fn is_due(&self, now: Micros) -> bool {
        now.minus(self.began) >= WINDOW
    }

    /// Ends a measuring window, and decides whether the I/O threads should run from now on. From
    /// time to time, a trial runs the other setup (threads on or off), and the setup that receives
    /// more bytes per window stays. `restart` begins a new series of windows.
    pub(super) fn measure(&mut self, now: Micros, load: Load) {
        let time = now.minus(self.began).0.max(1);
        // Scale to the length of a window: an idle window may have lasted longer.
        let received = (load.received - self.at_beginning.received) * WINDOW.0 / time;
        let idle_percent = load.slept_since(&self.at_beginning, time) * 100 / time;

        self.began = now;
        self.at_beginning = load;
        self.windows += 1;
        if self.windows > SETTLING_WINDOWS {
            self.sum += received;
        }

        match (self.stage, self.best) {
            // The event loop has idle time, so it needs no threads.
            (Stage::Settled, Server::EventLoop) if idle_percent > IDLE_PERCENT => self.restart(),
            _ if self.windows < SETTLING_WINDOWS + COUNTED_WINDOWS => {}
            // `alone` is the throughput of the event loop under full load without threads.
            (Stage::Settled, Server::Threads)
                if self.mean() < self.alone * LITTLE_PERCENT / 100 =>
            {
                // The load is low: stop the I/O threads, but allow a new trial as soon as the load returns.
                self.best = Server::EventLoop;
                self.pause = FIRST_PAUSE;
                self.next_trial = now;
                self.restart();
            }
            (Stage::Settled, _) if now < self.next_trial => self.restart(),
            (Stage::Settled, _) => {
                self.stage = Stage::Trial(self.mean());
                self.restart();
            }
            (Stage::Trial(before), _) => {
                self.compare(before, self.mean());
                self.next_trial = now.plus(self.pause);
                self.restart();
            }
        }
    }

    /// The average bytes received per measuring window. The first windows after a switch do not count, because
    /// clients slow down while their connections move between threads.
    fn mean(&self) -> u64 {
        self.sum / u64::from(COUNTED_WINDOWS)
    }

    /// Ends a trial: keeps the setup, with or without threads, that has received more.
    fn compare(&mut self, before: u64, with_other: u64) {
        let (alone, together) = match self.best {
            Server::EventLoop => (before, with_other),
            Server::Threads => (with_other, before),
        };
        let better = if together * 100 >= alone * GAIN_PERCENT {
            Server::Threads
        } else {
            Server::EventLoop
        };
        self.pause = if better == self.best {
            Micros(self.pause.0 * 2).min(LONGEST_PAUSE)
        } else {
            FIRST_PAUSE
        };
        self.stage = Stage::Settled;
        self.best = better;
        self.alone = alone;
    }

    /// Postpones the next trial, because threads cannot be started now. The event loop works alone until then.
    pub(super) fn postpone(&mut self, now: Micros) {
        self.stage = Stage::Settled;
        self.best = Server::EventLoop;
        self.next_trial = now.plus(self.pause);
        self.restart();
    }

    fn restart(&mut self) {
        self.windows = 0;
        self.sum = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs for so many windows. `speed` is what each server receives in a window if it is busy, `wanted` what the
    /// clients send. Returns for how many windows the threads have worked.
    fn run(balance: &mut Balance, windows: u64, speed: [u64; 2], wanted: u64) -> u64 {
        let mut now = balance.began;
        let mut load = balance.at_beginning;
        let mut shared = 0;
        for _ in 0..windows {
            let is_shared = balance.server() == Server::Threads;
            let most = speed[usize::from(is_shared)];
            now = now.plus(WINDOW);
            load.received += most.min(wanted);
            load.waited = load
                .waited
                .plus(Micros(WINDOW.0 * (most - most.min(wanted)) / most));
            shared += u64::from(is_shared);
            assert!(balance.is_due(now));
            balance.measure(now, load);
        }
        shared
    }

    #[test]
    fn only_sleep_is_idle_time() {
        let [none, half, all] = [0, 10, 20].map(Micros);
        let load = |waited, busy| Load {
            received: 0,
            waited,
            spun: Micros(0),
            busy,
        };
        let slept = |load: Load| load.slept_since(&Load::default(), all.0);
        // The poller works while it waits.
        assert_eq!(slept(load(all, all)), 0);
        assert_eq!(slept(load(all, half)), half.0);
        // Another program has the CPU.
        assert_eq!(slept(load(none, half)), 0);
    }

    /// Ten minutes.
    const LONG: u64 = 30_000;

    #[test]
    fn threads_take_over_if_they_bring_more() {
        let mut balance = Balance::default();
        assert!(run(&mut balance, LONG, [1000, 3000], 5000) > LONG * 99 / 100);
        assert_eq!(balance.server(), Server::Threads);
    }

    #[test]
    fn threads_that_bring_nothing_are_hardly_ever_tried() {
        let mut balance = Balance::default();
        assert!(run(&mut balance, LONG, [1000, 500], 5000) < LONG / 500);
        // Also in the first ten seconds, they cost less than 2 %.
        assert!(run(&mut Balance::default(), 500, [1000, 500], 5000) < 20);
    }

    #[test]
    fn an_event_loop_with_time_to_spare_stays_alone() {
        assert_eq!(run(&mut Balance::default(), LONG, [1000, 3000], 800), 0);
    }

    #[test]
    fn threads_give_back_when_the_load_has_gone() {
        let mut balance = Balance::default();
        run(&mut balance, 500, [1000, 3000], 5000);
        assert_eq!(balance.server(), Server::Threads);
        assert!(run(&mut balance, 500, [1000, 3000], 100) <= 4);
        assert_eq!(balance.server(), Server::EventLoop);
        // They come back with the load, also if the next trial was far away.
        run(&mut balance, LONG, [1000, 3000], 5000);
        run(&mut balance, 500, [1000, 3000], 100);
        assert!(run(&mut balance, 500, [1000, 3000], 5000) > 490);
    }

    #[test]
    fn short_dips_of_the_load_do_not_end_the_threads() {
        let mut balance = Balance::default();
        run(&mut balance, 500, [1000, 3000], 5000);
        let mut shared = 0;
        for _ in 0..1000 {
            shared += run(&mut balance, 1, [1000, 3000], 100);
            shared += run(&mut balance, 7, [1000, 3000], 5000);
        }
        assert!(shared > 7900, "{shared} of 8000 windows");
    }

    /// The number of requests that two CPUs receive in a window, without a thread and with one, if
    /// the clients run there too. A request costs the server ten units of time, and a twelfth more
    /// with a thread.
    fn on_two_cpus(client_cost: u64) -> [u64; 2] {
        let both = 2 * WINDOW.0;
        [
            (WINDOW.0 / 10).min(both / (10 + client_cost)),
            (WINDOW.0 / 6).min(both * 12 / (130 + 12 * client_cost)),
        ]
    }

    #[test]
    fn two_cpus_are_enough_for_a_thread_if_the_clients_leave_room() {
        let mut balance = Balance::default();
        run(&mut balance, LONG, on_two_cpus(4), u64::MAX / 100);
        assert_eq!(balance.server(), Server::Threads);
        let mut balance = Balance::default();
        let shared = run(&mut balance, LONG, on_two_cpus(10), u64::MAX / 100);
        assert!(shared < LONG / 500);
    }

    #[test]
    fn threads_end_when_other_programs_need_the_cpus() {
        let mut balance = Balance::default();
        run(&mut balance, 500, [1000, 3000], 5000);
        run(&mut balance, LONG, [1000, 700], 5000);
        assert_eq!(balance.server(), Server::EventLoop);
    }
}

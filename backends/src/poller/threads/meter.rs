//! Measures the CPU utilization of a thread.

use dovetail_base::Micros;

/// How often the threads are measured.
const INTERVAL: Micros = Micros::from_secs(1);

/// The CPU time of a thread at its last measurement.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Meter {
    at: Micros,
    busy: Micros,
}

impl Meter {
    /// Whether the next measurement is due.
    pub(super) fn is_due(&self, now: Micros) -> bool {
        now.minus(self.at) >= INTERVAL
    }

    /// The share of the time since the last measurement in which the thread used a CPU, in percent. `busy` is its
    /// CPU time so far.
    pub(super) fn read(&mut self, now: Micros, busy: Micros) -> u8 {
        let last = std::mem::replace(self, Self { at: now, busy });
        if last.at == Micros(0) {
            return 0;
        }
        let percent = busy.minus(last.busy).0 * 100 / now.minus(last.at).0.max(1);
        u8::try_from(percent.min(100)).unwrap_or(100)
    }
}

/// Measures how long the event loop busy-polls without finding input. That uses the CPU, but it is idle time.
#[derive(Debug, Default)]
pub(super) struct SpinTime {
    total: Micros,
    /// When the latest wait began, if it could not sleep.
    poll_began: Option<Micros>,
    /// The bytes received before the latest wait.
    received: u64,
}

impl SpinTime {
    /// Notes that a wait begins, after a total of `received` bytes of input.
    pub(super) fn begin_wait(&mut self, now: Micros, timeout: Option<Micros>, received: u64) {
        if let Some(began) = self.poll_began
            && received == self.received
        {
            self.total = self.total.plus(now.minus(began));
        }
        self.poll_began = (timeout == Some(Micros(0))).then_some(now);
        self.received = received;
    }

    pub(super) const fn total(&self) -> Micros {
        self.total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_polls_without_input_count_as_spinning() {
        let sleep = None;
        let mut spin_time = SpinTime::default();
        spin_time.begin_wait(Micros(0), sleep, 0);
        spin_time.begin_wait(Micros(100), Some(Micros(0)), 0);
        spin_time.begin_wait(Micros(107), Some(Micros(0)), 0);
        spin_time.begin_wait(Micros(150), sleep, 14);
        assert_eq!(spin_time.total(), Micros(7));
    }

    #[test]
    fn meter_shows_the_last_interval_only() {
        let mut meter = Meter::default();
        assert!(meter.is_due(INTERVAL));
        assert_eq!(meter.read(Micros(5_000_000), Micros(4_000_000)), 0);
        assert!(!meter.is_due(Micros(5_900_000)));
        assert_eq!(meter.read(Micros(6_000_000), Micros(4_250_000)), 25);
        assert_eq!(meter.read(Micros(8_000_000), Micros(6_250_000)), 100);
        assert_eq!(meter.read(Micros(9_000_000), Micros(6_250_000)), 0);
    }
}

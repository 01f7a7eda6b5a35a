//! CPU cost and latency of single GETs ("probes").
//!
//! The kernel updates the CPU time of a running thread only at clock ticks. If the server does not
//! sleep, the value stays the same over many GETs and then jumps. So the cost of a GET is estimated
//! by two upper bounds, and the smaller one counts: the CPU time added from before the GET to the
//! next update, and the duration of the GET without times in which the server had no core. If the
//! server sleeps after each GET, both are equal and exact.

use std::time::Duration;

use crate::measure::Latencies;

/// A GET gets no CPU value if the load generator waited for a core at least this long during it.
const DISTURBED_WAIT_NS: u64 = 50_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    /// Time from the request to the reply.
    pub(super) wall: Duration,
    /// CPU time of the server when the reply arrived, in nanoseconds.
    pub(super) cpu_ns: u64,
    /// How long the server was ready to run but had no core during the GET, in nanoseconds.
    pub(super) server_wait_ns: u64,
    /// How long the generator waited for its own core during the GET, in nanoseconds.
    pub(super) generator_wait_ns: u64,
}

/// Collects statistics of the measured GETs of one phase.
#[derive(Debug, Default)]
pub(super) struct Probes {
    /// The latency of each GET.
    pub(super) wall: Latencies,
    /// For each GET, an upper bound of the server CPU time that it waited for.
    pub(super) cpu: Latencies,
    pub(super) count: u64,
    /// GETs without a CPU value, because the generator waited for its own core meanwhile.
    pub(super) disturbed: u64,
    /// The longest GET without the time in which the server had no core, and that time.
    pub(super) longest: (Duration, Duration),
    /// The last reading of the server's CPU time that differed from the reading before.
    last_cpu_ns: u64,
    /// Durations of the GETs since the server's CPU time last changed, without the time in which the server had no
    /// core.
    pending: Vec<Duration>,
}

impl Probes {
    /// Empty statistics. `cpu_ns` is the CPU time of the server so far.
    pub(super) fn new(cpu_ns: u64) -> Self {
        Self {
            last_cpu_ns: cpu_ns,
            pending: Vec::with_capacity(1024),
            ..Self::default()
        }
    }

    /// Attributes the server's remaining CPU time to the last GETs.
    pub(super) fn finished_at(mut self, cpu_ns: u64) -> Self {
        self.attribute_cpu(cpu_ns);
        self
    }

    pub(super) fn add(&mut self, probe: Probe) {
        self.count += 1;
        self.wall.record(probe.wall, 1);
        if probe.generator_wait_ns < DISTURBED_WAIT_NS {
            let server_wait = Duration::from_nanos(probe.server_wait_ns);
            let running = probe.wall.saturating_sub(server_wait);
            self.longest = self.longest.max((running, server_wait));
            self.pending.push(running);
        } else {
            self.disturbed += 1;
        }
        if probe.cpu_ns != self.last_cpu_ns {
            self.attribute_cpu(probe.cpu_ns);
        }
    }

    /// Attributes the CPU time that the server has used since the last change of its reading to the GETs sent
    /// meanwhile.
    pub(super) fn attribute_cpu(&mut self, cpu_ns: u64) {
        let entered = Duration::from_nanos(cpu_ns.saturating_sub(self.last_cpu_ns));
        self.last_cpu_ns = cpu_ns;
        for wall in self.pending.drain(..) {
            self.cpu.record(wall.min(entered), 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn probe(wall_us: u64, account_us: u64) -> Probe {
        Probe {
            wall: Duration::from_micros(wall_us),
            cpu_ns: account_us * 1000,
            server_wait_ns: 0,
            generator_wait_ns: 0,
        }
    }

    #[test]
    fn probe_of_a_sleeping_server_costs_the_added_cpu_time() {
        let mut probes = Probes::new(0);
        probes.add(probe(30, 10));
        probes.add(probe(30_000, 25_010));
        assert!((probes.cpu.percentiles().max - 25_000.0).abs() < 30.0);
        assert!((probes.cpu.percentiles().p50 - 10.0).abs() < 0.1);
    }

    #[test]
    fn probe_costs_at_most_its_own_duration() {
        let mut probes = Probes::new(0);
        probes.add(probe(3_000, 0));
        probes.add(probe(20, 0));
        probes.add(probe(20, 4_000));
        assert!((probes.cpu.percentiles().max - 3_000.0).abs() < 3.0);
        assert!((probes.cpu.percentiles().p50 - 20.0).abs() < 0.1);
    }

    #[test]
    fn time_without_a_core_does_not_count_as_cpu_time() {
        let mut probes = Probes::new(0);
        let mut long = probe(9_000, 4_000);
        long.server_wait_ns = 8_900_000;
        probes.add(long);
        assert!((probes.cpu.percentiles().max - 100.0).abs() < 0.2);
        assert_eq!(probes.longest.1, Duration::from_micros(8_900));
    }

    #[test]
    fn disturbed_probe_has_a_latency_but_no_cpu_time() {
        let mut probes = Probes::new(0);
        let mut long = probe(4_000, 4_000);
        long.generator_wait_ns = DISTURBED_WAIT_NS;
        probes.add(long);
        probes.add(probe(20, 4_010));
        assert_eq!((probes.count, probes.disturbed), (2, 1));
        assert!(probes.cpu.percentiles().max < 11.0);
        assert!(probes.wall.percentiles().max > 3_900.0);
    }
}

//! The CPU time that other programs use while a benchmark runs.
//!
//! It is the busy time of the whole machine, minus the time of this process and of the servers that it has started.

use std::fs;

use super::Process;
use super::process::TICK_S;

/// A round counts as disturbed if other programs used more than this percentage of the machine's CPU time. The kernel's
/// own threads, which write files for example, stay well below it.
pub(crate) const DISTURBING_PERCENT: f64 = 15.0;

/// A reading of CPU times, in seconds, summed over all cores.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CpuTimes {
    /// Busy and idle time together.
    total: f64,
    others: f64,
}

impl CpuTimes {
    /// `None` if the system does not report them.
    pub(crate) fn now() -> Option<Self> {
        let own = Process::current().usage().ok();
        let own = own.filter(|own| !own.children.is_nan())?;
        let stat = fs::read_to_string("/proc/stat").ok()?;
        Self::parse(&stat, own.cpu)
    }

    fn parse(stat: &str, own_seconds: f64) -> Option<Self> {
        let ticks = stat.lines().next()?.split_whitespace().skip(1).take(8);
        let ticks: Vec<f64> = ticks.map(|text| text.parse().ok()).collect::<Option<_>>()?;
        let [user, nice, system, _idle, _iowait, _irq, _softirq, steal] = ticks[..] else {
            return None;
        };

        // Interrupts are left out, because the benchmark's own traffic causes most of them. Stolen time is what other
        // virtual machines have used.
        Some(Self {
            total: TICK_S * ticks.iter().sum::<f64>(),
            others: TICK_S * (user + nice + system + steal) - own_seconds,
        })
    }

    /// The percentage of the machine's CPU time that other programs have used since `earlier`. `None` if too little
    /// time has passed to tell from the kernel's ticks.
    pub(crate) fn other_percent_since(self, earlier: Self) -> Option<f64> {
        let total = self.total - earlier.total;
        let percent = 100.0 * (self.others - earlier.others) / total;
        (total >= 100.0 * TICK_S).then(|| percent.clamp(0.0, 100.0).round())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_time_and_interrupts_are_not_load() {
        let start = CpuTimes::parse("cpu  0 0 0 0 0 0 0 0 0 0\ncpu0 1", 0.0).unwrap();
        let later = |own| CpuTimes::parse("cpu  400 0 150 300 0 0 100 50 0 0", own).unwrap();
        assert_eq!(later(6.0).other_percent_since(start), Some(0.0));
        assert_eq!(later(2.0).other_percent_since(start), Some(40.0));
        assert_eq!(start.other_percent_since(start), None);
        assert!(CpuTimes::now().is_some());
    }
}

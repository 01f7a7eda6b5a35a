//! The CPU time that other programs use on the cores of a benchmark.
//!
//! It is the busy time of these cores, minus the time of this process and of the servers that it has started.

use std::collections::BTreeMap;
use std::fs;

use super::process::TICK_S;
use super::{CoreSet, Process};

/// A round counts as disturbed if other programs used more than this percentage of its cores. The kernel's own threads,
/// which write files for example, stay well below it.
pub(crate) const DISTURBING_PERCENT: f64 = 15.0;

/// The kernel's ticks tell too little about a shorter time, in seconds.
const SHORTEST_S: f64 = 0.5;

/// The cores on which a disturbance is judged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Watched {
    #[default]
    All,
    /// The kernel moves each thread to an idle one of these.
    Free(CoreSet),
    /// One busy core spoils the run however many it has, so the load counts as a share of two cores at most.
    Pinned(CoreSet),
}

/// A reading of CPU times, in seconds.
#[derive(Clone, Debug)]
pub(crate) struct CpuTimes {
    cores: BTreeMap<usize, CoreTimes>,
    own: f64,
}

#[derive(Clone, Copy, Debug)]
struct CoreTimes {
    /// Busy and idle time together.
    total: f64,
    busy: f64,
}

impl CpuTimes {
    /// `None` if the system does not report them.
    pub(crate) fn now() -> Option<Self> {
        let own = Process::current().usage().ok();
        let own = own.filter(|own| !own.children.is_nan())?;
        let stat = fs::read_to_string("/proc/stat").ok()?;
        Some(Self::parse(&stat, own.cpu))
    }

    fn parse(stat: &str, own: f64) -> Self {
        let of_core = |line: &str| {
            let (core, rest) = line.strip_prefix("cpu")?.split_once(' ')?;
            let ticks = rest.split_whitespace().take(8);
            let ticks: Vec<f64> = ticks.map(|text| text.parse().ok()).collect::<Option<_>>()?;
            let [user, nice, system, _idle, _iowait, _irq, _softirq, steal] = ticks[..] else {
                return None;
            };

            // Interrupts are left out, because the benchmark's own traffic causes most of them. Stolen time is what other
            // virtual machines have used.
            let times = CoreTimes {
                total: TICK_S * ticks.iter().sum::<f64>(),
                busy: TICK_S * (user + nice + system + steal),
            };
            Some((core.parse().ok()?, times))
        };
        let cores = stat.lines().filter_map(of_core).collect();
        Self { cores, own }
    }

    pub(crate) fn online(&self) -> CoreSet {
        self.cores.keys().copied().collect()
    }

    fn of_core_since(&self, earlier: &Self, core: usize) -> Option<CoreTimes> {
        let (now, before) = (self.cores.get(&core)?, earlier.cores.get(&core)?);
        Some(CoreTimes {
            total: now.total - before.total,
            busy: now.busy - before.busy,
        })
    }

    /// The percentage of the time since `earlier` in which `core` was busy.
    pub(crate) fn busy_percent_since(&self, earlier: &Self, core: usize) -> f64 {
        let times = self.of_core_since(earlier, core);
        times.map_or(0.0, |times| 100.0 * times.busy / times.total.max(TICK_S))
    }

    /// The percentage of the `watched` cores that other programs have used since `earlier`. `None` if too little time has
    /// passed.
    pub(crate) fn other_percent_since(&self, earlier: &Self, watched: Watched) -> Option<f64> {
        let (cores, most) = match watched {
            Watched::All => (self.online(), f64::MAX),
            Watched::Free(cores) => (cores, f64::MAX),
            Watched::Pinned(cores) => (cores, 2.0),
        };
        let used = cores
            .iter()
            .filter_map(|core| self.of_core_since(earlier, core));
        let used = Vec::from_iter(used);

        let count = used.len() as f64;
        let seconds = used.iter().map(|core| core.total).sum::<f64>() / count;
        let others = used.iter().map(|core| core.busy).sum::<f64>() - (self.own - earlier.own);
        let percent = 100.0 * others / (seconds * count.min(most));
        (seconds >= SHORTEST_S).then(|| percent.clamp(0.0, 100.0).round())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine with 64 cores, of which all but the first two are idle for so many `ticks`.
    fn reading(first_two: [&str; 2], ticks: u32, own: f64) -> CpuTimes {
        let [zero, one] = first_two;
        let mut stat = format!("cpu  1 1 1 1 1 1 1 1\ncpu0 {zero}\ncpu1 {one}\nintr 5\n");
        stat.extend((2..64).map(|core| format!("cpu{core} 0 0 0 {ticks} 0 0 0 0\n")));
        CpuTimes::parse(&stat, own)
    }

    fn start() -> CpuTimes {
        reading(["0 0 0 0 0 0 0 0"; 2], 0, 0.0)
    }

    fn pinned(list: &str) -> Watched {
        Watched::Pinned(list.parse().unwrap())
    }

    #[test]
    fn own_time_and_interrupts_are_not_load() {
        let later = |own| reading(["200 0 75 150 0 0 50 25"; 2], 500, own);
        let percent = |times: CpuTimes| times.other_percent_since(&start(), pinned("0-1"));
        assert_eq!(percent(later(6.0)), Some(0.0));
        assert_eq!(percent(later(2.0)), Some(40.0));
        assert_eq!(percent(start()), None);
        assert!(CpuTimes::now().is_some());
    }

    #[test]
    fn busy_core_disturbs_those_who_use_it_however_many_others_are_idle() {
        let later = reading(["100 0 0 0 0 0 0 0", "0 0 0 100 0 0 0 0"], 100, 0.0);
        let percent = |watched| later.other_percent_since(&start(), watched);
        assert_eq!(percent(pinned("0-1")), Some(50.0));
        assert_eq!(percent(pinned("0-31")), Some(50.0));
        assert_eq!(percent(pinned("1-2")), Some(0.0));
        assert_eq!(percent(Watched::All), Some(2.0));
    }
}

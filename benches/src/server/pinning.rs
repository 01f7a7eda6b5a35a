//! Chooses the CPU cores of the servers and of the load generator, and pins threads to them with `taskset`.
//!
//! A run prefers idle physical cores. It also locks the kernel's folder of each, because the cores of another run look idle
//! between two of its measurements.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, File, TryLockError};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dovetail_backends::sys::IS_PORTABLE;

use super::programs::{is_installed, succeeds};
use crate::measure::{CPU_FOLDER, CoreSet, CpuTimes, DISTURBING_PERCENT, Watched};
use crate::parameters::choice;

/// How long the cores are watched to find the idle ones.
const SURVEY: Duration = Duration::from_millis(200);

choice! {
    /// Whether the servers and the load generator are pinned to cores.
    pub(crate) enum Cores {
        Separate = "separate",
        Shared = "shared",
        Free = "free",
    }
}

/// The CPU cores to which the parts of a run are pinned; `None` leaves the choice to the kernel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pinning {
    pub(crate) server: Option<CoreSet>,
    pub(crate) client: Option<CoreSet>,
    /// For the threads that sample the servers and cause events. Without a spare core, they get those of the servers.
    pub(crate) observer: Option<CoreSet>,
    pub(crate) watched: Watched,
}

/// How many threads of each part can be busy at once.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    pub(crate) server: usize,
    pub(crate) client: usize,
    pub(crate) observer: usize,
}

/// A core that a run may use.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    core: usize,
    /// The core itself, and the other hyperthreads of its physical core.
    siblings: CoreSet,
    /// The load of the busiest of those.
    busy_percent: f64,
}

impl Pinning {
    /// Takes the cores that the user has given, and chooses the others as the parameter `cores` says.
    pub(crate) fn choose(
        server: Option<CoreSet>,
        client: Option<CoreSet>,
        cores: Cores,
        demand: Demand,
    ) -> Result<Self> {
        let given: CoreSet = server
            .into_iter()
            .chain(client)
            .flat_map(CoreSet::iter)
            .collect();
        let known = CpuTimes::now().zip(CoreSet::allowed());
        let Some((times, allowed)) = known.filter(|_| !IS_PORTABLE && is_installed("taskset"))
        else {
            let is_asked = given.count() > 0 || cores == Cores::Shared;
            ensure!(!is_asked, "pinning needs Linux and the program taskset");
            return Ok(Self::default());
        };

        let online = times.online();
        for core in given.iter() {
            ensure!(
                online.contains(core),
                "there is no core {core}: the cores are {online}"
            );
            claim(CoreSet::siblings_of(core));
        }
        let allowed: CoreSet = allowed
            .iter()
            .filter(|&core| online.contains(core))
            .collect();
        let take = |count| pick(&candidates(allowed, count), given, count, claim);

        let mut pinning = Self {
            server,
            client,
            ..Self::default()
        };
        match cores {
            Cores::Shared => {
                let shared = server.or(client).or_else(|| set_of(&take(1)));
                (pinning.server, pinning.client) = (shared, shared);
            }
            Cores::Separate if allowed.count() >= 2 => {
                let demand = Demand {
                    server: server.map_or(demand.server, |_| 0),
                    client: client.map_or(demand.client, |_| 0),
                    ..demand
                };
                pinning.share_out(
                    &take(demand.server + demand.client + demand.observer),
                    demand,
                );
            }
            Cores::Separate | Cores::Free => {}
        }

        pinning.observer = pinning.observer.or(pinning.server);
        pinning.watched = match pinning.server.zip(pinning.client) {
            Some((server, client)) => {
                let siblings = server.iter().chain(client.iter()).map(CoreSet::siblings_of);
                Watched::Pinned(siblings.flat_map(CoreSet::iter).collect())
            }
            None => Watched::Free(allowed.iter().chain(given.iter()).collect()),
        };
        Ok(pinning)
    }

    /// Gives `cores` to the parts that demand some. If they are too few, the servers get at least half.
    fn share_out(&mut self, cores: &[usize], demand: Demand) {
        let left_by_clients = cores.len().saturating_sub(demand.client);
        let of_server = demand
            .server
            .min(left_by_clients.max(cores.len().div_ceil(2)));
        let (server, rest) = cores.split_at(of_server);
        let (client, observer) = rest.split_at(demand.client.min(rest.len()));

        self.server = self.server.or(set_of(server));
        self.client = self.client.or(set_of(client));
        self.observer = set_of(observer);
    }

    /// Whether the load generator and the servers are pinned to a common core.
    pub(crate) fn is_shared(&self) -> bool {
        let both = self.server.zip(self.client);
        both.is_some_and(|(server, client)| server.overlaps(client))
    }
}

fn set_of(cores: &[usize]) -> Option<CoreSet> {
    (!cores.is_empty()).then(|| cores.iter().copied().collect())
}

/// The `allowed` cores. Their load is measured only if more than the `wanted` number leave a choice.
fn candidates(allowed: CoreSet, wanted: usize) -> Vec<Candidate> {
    static READINGS: LazyLock<Option<(CpuTimes, CpuTimes)>> = LazyLock::new(|| {
        let before = CpuTimes::now()?;
        thread::sleep(SURVEY);
        Some((before, CpuTimes::now()?))
    });

    let has_choice = (1..allowed.count()).contains(&wanted);
    let load = |core| match has_choice.then(|| READINGS.as_ref()).flatten() {
        Some((before, after)) => after.busy_percent_since(before, core),
        None => 0.0,
    };
    let describe = |core| {
        let siblings = CoreSet::siblings_of(core);
        let busy_percent = siblings.iter().map(load).fold(0.0, f64::max);
        Candidate {
            core,
            siblings,
            busy_percent,
        }
    };
    allowed.iter().map(describe).collect()
}

/// Up to `count` cores besides the `given` ones, from the best to the worst. `claim` fails for a physical core of another run.
fn pick(
    candidates: &[Candidate],
    given: CoreSet,
    count: usize,
    claim: impl Fn(CoreSet) -> bool,
) -> Vec<usize> {
    // Idle cores stay in their order, because neighbours tend to share a socket.
    let mut ranked = candidates.to_vec();
    let load = |one: &Candidate| one.busy_percent.max(DISTURBING_PERCENT);
    ranked.sort_by(|one, other| load(one).total_cmp(&load(other)));

    let mut picked = Vec::new();
    for (avoids_siblings, avoids_runs) in
        [(true, true), (false, true), (true, false), (false, false)]
    {
        for one in &ranked {
            let used: CoreSet = given.iter().chain(picked.iter().copied()).collect();
            let is_taken =
                used.contains(one.core) || (avoids_siblings && used.overlaps(one.siblings));
            if picked.len() == count || is_taken {
                continue;
            }
            if !avoids_runs || claim(one.siblings) {
                picked.push(one.core);
            }
        }
    }
    picked
}

/// Reserves the physical core with these hyperthreads until this process ends. False if another run has done so.
fn claim(siblings: CoreSet) -> bool {
    static CLAIMED: Mutex<BTreeMap<usize, File>> = Mutex::new(BTreeMap::new());

    let first = siblings.iter().next().unwrap_or(0);
    let mut claimed = CLAIMED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Entry::Vacant(place) = claimed.entry(first)
        && let Ok(folder) = File::open(format!("{CPU_FOLDER}/cpu{first}"))
    {
        if matches!(folder.try_lock(), Err(TryLockError::WouldBlock)) {
            return false;
        }
        place.insert(folder);
    }
    true
}

/// Runs `work` with the calling thread, and the threads that it starts, on these `cores`.
pub(crate) fn on_cores<T>(cores: Option<CoreSet>, work: impl FnOnce() -> T) -> Result<T> {
    let Some(cores) = cores else {
        return Ok(work());
    };
    let path = fs::read_link("/proc/thread-self")?;
    let thread = path.file_name().unwrap_or_default().to_string_lossy();
    let run_on = |cores: CoreSet| {
        let is_pinned = succeeds(&["taskset", "-c", "-p", &cores.to_string(), &thread]);
        ensure!(is_pinned, "cannot run on core {cores}");
        Ok(())
    };

    let before = CoreSet::allowed().context("the kernel shows no affinity mask")?;
    run_on(cores)?;
    let result = work();
    run_on(before)?;
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Picks among four physical cores with neighbouring hyperthreads. Some are busy, and some belong to another run.
    fn picked(count: usize, given: &[usize], busy: &[usize], claimed: &[usize]) -> Vec<usize> {
        let has_any =
            |siblings: CoreSet, cores: &[usize]| cores.iter().any(|&core| siblings.contains(core));
        let candidate = |core: usize| {
            let siblings = CoreSet::from_iter([core, core ^ 1]);
            let busy_percent = if has_any(siblings, busy) { 90.0 } else { 5.0 };
            Candidate {
                core,
                siblings,
                busy_percent,
            }
        };
        let all = Vec::from_iter((0..8).map(candidate));
        let given = given.iter().copied().collect();
        pick(&all, given, count, |siblings| !has_any(siblings, claimed))
    }

    #[test]
    fn idle_physical_cores_come_first() {
        assert_eq!(picked(2, &[], &[], &[]), [0, 2]);
        assert_eq!(picked(2, &[], &[1], &[]), [2, 4]);
        assert_eq!(picked(2, &[], &[1], &[2]), [4, 6]);
        assert_eq!(picked(1, &[1], &[], &[]), [2]);
        assert_eq!(picked(5, &[], &[], &[]), [0, 2, 4, 6, 1]);
        assert_eq!(picked(2, &[], &[], &[0, 2, 4, 6]), [0, 2]);
        assert_eq!(picked(99, &[3], &[], &[]).len(), 7);
    }

    #[test]
    fn each_part_gets_its_demand_as_far_as_there_are_cores() {
        let shares = |cores: usize, server, client| {
            let mut pinning = Pinning::default();
            pinning.share_out(
                &Vec::from_iter(0..cores),
                Demand {
                    server,
                    client,
                    observer: 1,
                },
            );
            [pinning.server, pinning.client, pinning.observer]
                .map(|set| set.map_or(0, CoreSet::count))
        };
        assert_eq!(shares(7, 4, 2), [4, 2, 1]);
        assert_eq!(shares(2, 4, 2), [1, 1, 0]);
        assert_eq!(shares(4, 8, 1), [3, 1, 0]);
        assert_eq!(shares(4, 1, 8), [1, 3, 0]);
        assert_eq!(shares(1, 0, 1), [0, 1, 0]);
    }
}

//! The sampled policies as Redis and Valkey run them.
//!
//! They are Dovetail's policies of the same names with coarser clocks. The peers know the idle time of a key to a second,
//! and under LFU to a minute. If a cache replaces its keys within seconds, that makes LRU almost random.

use std::sync::LazyLock;

use dovetail_backends::eviction::POLICIES;
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory, PolicySettings,
};

/// In the units of [`Candidate::clock`].
const SECOND: u64 = 1 << 16;
const MINUTE: u64 = 60 * SECOND;

/// The peers' version of a policy; `None` if it is the same as Dovetail's.
pub(super) fn entry(name: &str) -> Option<&'static PolicyEntry> {
    static ENTRIES: LazyLock<[PolicyEntry; 3]> = LazyLock::new(|| {
        let (mut lru, mut lrm, mut lfu) = (own("lru"), own("lrm"), own("lfu"));
        lru.open = |settings| with_tick("lru", SECOND, settings);
        lrm.open = |settings| with_tick("lrm", SECOND, settings);
        lfu.open = |settings| with_tick("lfu", MINUTE, settings);
        [lru, lrm, lfu]
    });
    ENTRIES.iter().find(|entry| entry.name == name)
}

fn own(name: &str) -> PolicyEntry {
    let entry = POLICIES.iter().find(|entry| entry.name == name);
    *entry.expect("Dovetail has all policies of Redis")
}

fn with_tick(name: &str, tick: u64, settings: PolicySettings) -> Box<dyn EvictionPolicy> {
    let inner = (own(name).open)(settings);
    Box::new(Coarse { inner, tick })
}

/// Rounds all times that `inner` sees or gives down to a multiple of `tick`.
struct Coarse<T> {
    inner: T,
    tick: u64,
}

impl EvictionPolicy for Coarse<Box<dyn EvictionPolicy>> {
    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        let mut keys = Coarse {
            inner: keys,
            tick: self.tick,
        };
        self.inner.pick(&mut keys, steps)
    }

    fn memory(&self) -> PolicyMemory {
        self.inner.memory()
    }
}

impl<T> Coarse<T> {
    fn rounded(&self, key: Candidate) -> Candidate {
        let clock = key.clock - key.clock % self.tick;
        Candidate { clock, ..key }
    }
}

impl Candidates for Coarse<&mut dyn Candidates> {
    fn now(&self) -> u64 {
        self.inner.now() / self.tick * self.tick
    }

    fn count(&self) -> usize {
        self.inner.count()
    }

    fn find(&self, key: Locator) -> Option<Candidate> {
        self.inner.find(key).map(|key| self.rounded(key))
    }

    fn set_mark(&mut self, key: Locator, mark: u16) {
        self.inner.set_mark(key, mark);
    }

    fn sample(&mut self) -> Option<Candidate> {
        self.inner.sample().map(|key| self.rounded(key))
    }

    fn nearest_expire_time(&mut self, steps: &mut u32) -> Option<Candidate> {
        let key = self.inner.nearest_expire_time(steps);
        key.map(|key| self.rounded(key))
    }
}

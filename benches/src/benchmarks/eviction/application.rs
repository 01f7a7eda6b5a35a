//! What an application does with its keys, in a form that does not depend on what the server evicts.
//!
//! A *cache entry* is stored again after each miss. A *permanent key*, such as a job or a session, cannot be recomputed.

use std::collections::HashSet;

use anyhow::Result;

use super::{BYTES, Family, PERMANENT, TTLS, WITH_TTL};
use crate::benchmarks::miss_ratio::warm_up_of;
use crate::load::recorded::Directives;
use crate::parameters::choice;
use crate::parameters::{Scenario, rounded_down};
use crate::report::thousands;
use crate::trace::Trace;

/// The size of the values if neither the trace nor the parameter `bytes` gives one.
const DEFAULT_BYTES: u32 = 1000;
const DAY_SECONDS: u32 = 86_400;
/// Different TTLs are up to this many days. It is prime to 100, so that each occurs with any share of `with-ttl`.
const TTL_DAYS: u32 = 7;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Object {
    pub(super) bytes: u32,
    /// When it expires, in seconds. Only the order matters. `None` without a TTL.
    pub(super) expiry: Option<u32>,
}

impl Object {
    /// The TTL is so long that the server expires nothing. Otherwise the results would depend on the speed of the replay.
    pub(super) fn ttl_seconds(self) -> Option<u32> {
        self.expiry.map(|expiry| expiry.saturating_add(DAY_SECONDS))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Reads a cache entry. A miss is followed by a refill.
    Lookup(Object),
    Refill(Object),
    /// Reads a key that is not refilled.
    Read,
    /// Writes a permanent key.
    Store(Object),
    /// Finds out whether a permanent key was lost. The policy does not see that as a use.
    Check,
    Delete,
}

impl Action {
    pub(super) const fn on(self, key: u32) -> Step {
        Step { key, action: self }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) key: u32,
    pub(super) action: Action,
}

/// A database in which the cache entries can have a policy that does not apply to the permanent keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CacheDatabase {
    /// They are alone in this one.
    Own(u32),
    /// They would have to move to this one.
    Unused(u32),
}

impl CacheDatabase {
    pub(super) const fn number(self) -> u32 {
        match self {
            Self::Own(db) | Self::Unused(db) => db,
        }
    }
}

/// The keys that must not be evicted. They decide which setups are safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OtherKeys {
    None,
    WithoutTtl,
    /// At least one has a TTL.
    WithTtl,
    /// The recording does not show them all.
    Unseen,
}

#[derive(Debug, Default)]
pub(super) struct Application {
    pub(super) steps: Vec<Step>,
    /// The number of steps at the start whose hits and misses do not count.
    pub(super) warm_up: usize,
    /// `None` if it is only a guess which keys are cache entries.
    pub(super) other_keys: Option<OtherKeys>,
    pub(super) cache_database: Option<CacheDatabase>,
    /// Whether the server had keys whose names are not in the recording.
    pub(super) lacks_keys: bool,
    /// For the caption of the results.
    pub(super) description: String,
    /// Why the steps cannot rank the policies, if they cannot.
    pub(super) too_short: Option<String>,
    /// The keys of a recording, and the directives of its server.
    pub(super) families: Vec<Family>,
    pub(super) directives: Directives,
}

/// A write of each key that a server without a limit has when it is at its fullest.
#[derive(Debug)]
pub(super) struct WorkingSet {
    pub(super) entries: Vec<Step>,
    pub(super) permanent: Vec<Step>,
}

choice! {
    pub(super) enum Ttls {
        Different = "different",
        Equal = "equal",
    }
}

impl Application {
    /// Writes the permanent keys, and then looks up each key that the trace reads.
    pub(super) fn of_trace(trace: &Trace, scenario: &Scenario) -> Result<Self> {
        let sizes = if trace.has_sizes() {
            trace.largest_sizes()?
        } else {
            vec![scenario.get(BYTES).unwrap_or(DEFAULT_BYTES); trace.distinct()]
        };
        let entries = u32::try_from(sizes.len())?;

        let permanent = rounded_down(f64::from(entries) * scenario.get(PERMANENT) / 100.0);
        let stores = (entries..entries + permanent).zip(&sizes);
        let mut steps = Vec::from_iter(stores.map(|(key, &bytes)| {
            Action::Store(Object {
                bytes,
                expiry: None,
            })
            .on(key)
        }));
        let warm_up = steps.len() + usize::try_from(warm_up_of(scenario, trace)?)?;

        let (percent, ttls) = (scenario.get(WITH_TTL), scenario.get(TTLS));
        let days = match ttls {
            Ttls::Different => TTL_DAYS,
            Ttls::Equal => 1,
        };
        for key in trace.read_keys()? {
            // Any hundred keys in a row have the share, evenly spread.
            let has_ttl = key % 100 * percent % 100 < percent;
            let object = Object {
                bytes: sizes[key as usize],
                expiry: has_ttl.then_some(key % days * DAY_SECONDS),
            };
            steps.push(Action::Lookup(object).on(key));
        }

        let reading = match trace.stats.read_as.as_str() {
            "" => String::new(),
            format => format!(", read as {format}"),
        };
        let description = format!(
            "Replayed the trace {}{reading}, with {} cache entries, of which {percent} % have a TTL, and {} permanent keys \
             without a TTL.",
            trace.name(),
            thousands(&entries.to_string()),
            thousands(&permanent.to_string())
        );
        Ok(Self {
            steps,
            warm_up,
            other_keys: Some(if permanent > 0 {
                OtherKeys::WithoutTtl
            } else {
                OtherKeys::None
            }),
            cache_database: Some(CacheDatabase::Unused(1)),
            description,
            ..Self::default()
        })
    }

    pub(super) fn is_cache(&self) -> bool {
        self.steps
            .iter()
            .any(|step| matches!(step.action, Action::Lookup(_)))
    }

    /// The keys of the cache entries.
    pub(super) fn entries(&self) -> HashSet<u32> {
        self.keys_with(|action| matches!(action, Action::Lookup(_) | Action::Refill(_)))
    }

    pub(super) fn permanent_keys(&self) -> HashSet<u32> {
        self.keys_with(|action| matches!(action, Action::Store(_)))
    }

    fn keys_with(&self, is_wanted: fn(Action) -> bool) -> HashSet<u32> {
        let steps = self.steps.iter().filter(|step| is_wanted(step.action));
        steps.map(|step| step.key).collect()
    }

    /// The database that the cache needs for itself, if a volatile policy may evict other keys or may find too few entries.
    pub(super) fn needed_database(&self) -> Option<u32> {
        let lacks_ttl = |action| matches!(action, Action::Lookup(object) | Action::Refill(object) if object.expiry.is_none());
        let is_needed = match self.other_keys? {
            OtherKeys::None => false,
            OtherKeys::WithoutTtl => !self.keys_with(lacks_ttl).is_empty(),
            OtherKeys::WithTtl | OtherKeys::Unseen => true,
        };
        Some(self.cache_database.filter(|_| is_needed)?.number())
    }

    pub(super) fn largest_value(&self) -> usize {
        let sizes = self.steps.iter().map(|step| step.bytes());
        sizes.max().unwrap_or(0) as usize
    }

    pub(super) fn working_set(&self) -> WorkingSet {
        let (mut entries, mut permanent) = (Vec::new(), Vec::new());
        for &step in &self.steps {
            match step.action {
                Action::Lookup(object) | Action::Refill(object) => {
                    entries.push(Action::Refill(object).on(step.key))
                }
                Action::Store(_) => permanent.push(step),
                Action::Delete => {
                    entries.push(step);
                    permanent.push(step);
                }
                Action::Read | Action::Check => {}
            }
        }
        WorkingSet {
            entries: at_peak(&entries),
            permanent: at_peak(&permanent),
        }
    }
}

impl Step {
    /// The size of the value that it may write.
    pub(super) const fn bytes(self) -> u32 {
        match self.action {
            Action::Lookup(object) | Action::Refill(object) | Action::Store(object) => object.bytes,
            Action::Read | Action::Check | Action::Delete => 0,
        }
    }
}

/// Of some writes and deletions, the writes whose values exist at the time when they take the most bytes.
fn at_peak(changes: &[Step]) -> Vec<Step> {
    let keys = changes.iter().map(|step| step.key as usize + 1).max();
    let mut sizes = vec![0; keys.unwrap_or(0)];
    let (mut total, mut peak) = (0, (0, 0));
    for (done, step) in (1..).zip(changes) {
        let before = std::mem::replace(&mut sizes[step.key as usize], step.bytes());
        total = total + u64::from(step.bytes()) - u64::from(before);
        peak = peak.max((total, done));
    }

    let mut latest = vec![None; sizes.len()];
    for &step in &changes[..peak.1] {
        latest[step.key as usize] = (step.action != Action::Delete).then_some(step);
    }
    latest.into_iter().flatten().collect()
}

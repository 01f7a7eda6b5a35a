//! Tells from idle times which of the cached keys a smaller LRU cache would have had when the observation began.
//!
//! A smaller LRU cache holds the most recently used keys of a larger one (Mattson et al., 1970). The idle times of random
//! keys give that order, and a second reading shows which of them the application has used since.

use std::time::{Duration, Instant};

use anyhow::Result;
use dovetail_seam::eviction::Scope;

use super::cache::{Cache, KeySample, ask_each, measure};
use crate::load::Client;

/// Neighbors in the LRU order are taken to be equally popular. The sample is cut into this many slices of them.
const SLICES: usize = 100;
/// Redis advances its LRU clock only ten times a second.
const CLOCK_LAG: Duration = Duration::from_millis(200);

/// The state of a sampled key at the end of the observation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Idle,
    Used,
    Gone,
}

/// A random key that was cached when the observation began.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resident {
    /// The memory of all the keys that this one stands for.
    pub(super) bytes: f64,
    pub(super) fate: Fate,
    /// The share of the observation that the TTL of the key covered at the beginning; at most 1.
    pub(super) lifetime: f64,
}

struct SampledKey {
    name: Vec<u8>,
    bytes: f64,
    idle_secs: u64,
    ttl: Duration,
}

/// The first reading of the idle times.
pub(super) struct IdleTimes {
    databases: Vec<(u32, Vec<SampledKey>)>,
    read_at: Instant,
}

impl IdleTimes {
    /// Measures the `keys` that may be evicted. There are none unless the policy is LRU and the server reports idle times.
    pub(super) fn read(client: &mut Client, cache: &Cache, keys: &KeySample) -> Result<Self> {
        let is_volatile = cache.scope() == Scope::Volatile;
        let by_database = if cache.is_lru() { &keys.names[..] } else { &[] };

        let mut databases = Vec::new();
        for (db, names) in by_database {
            let asked = Vec::from_iter(names.iter().map(|name| (name.as_slice(), true)));
            let measurements = measure(client, *db, &asked)?;
            let idle_times = idle_secs(client, *db, names.iter())?;

            let mut sample = Vec::new();
            for ((name, key), idle_secs) in names.iter().zip(measurements).zip(idle_times) {
                if let Some(idle_secs) = idle_secs
                    && !(is_volatile && key.is_permanent())
                {
                    let ttl_ms = key.ttl_ms.and_then(|ttl| u64::try_from(ttl).ok());
                    sample.push(SampledKey {
                        name: name.clone(),
                        bytes: keys.weight * (f64::from(key.bytes) + f64::from(cache.overhead)),
                        idle_secs,
                        ttl: ttl_ms.map_or(Duration::MAX, Duration::from_millis),
                    });
                }
            }
            databases.push((*db, sample));
        }
        Ok(Self {
            databases,
            read_at: Instant::now(),
        })
    }

    /// Reads the idle times again. Returns the keys in the order of the first reading, from the most recently used.
    pub(super) fn residents(self, client: &mut Client) -> Result<Vec<Resident>> {
        let observed = self.read_at.elapsed();
        let elapsed = observed.saturating_sub(CLOCK_LAG).as_secs();
        let mut all = Vec::new();
        for (db, sample) in self.databases {
            let idle_times = idle_secs(client, db, sample.iter().map(|key| &key.name))?;
            for (key, idle_secs) in sample.iter().zip(idle_times) {
                let fate = match idle_secs {
                    Some(secs) if secs < key.idle_secs + elapsed => Fate::Used,
                    Some(_) => Fate::Idle,
                    None => Fate::Gone,
                };
                let lifetime = key.ttl.div_duration_f64(observed).min(1.0);
                all.push((
                    key.idle_secs,
                    Resident {
                        bytes: key.bytes,
                        fate,
                        lifetime,
                    },
                ));
            }
        }
        all.sort_by_key(|&(idle_secs, _)| idle_secs);
        Ok(all.into_iter().map(|(_, resident)| resident).collect())
    }
}

fn idle_secs<'a>(
    client: &mut Client,
    db: u32,
    names: impl Iterator<Item = &'a Vec<u8>>,
) -> Result<Vec<Option<u64>>> {
    let requests = names.map(|name| vec![&b"OBJECT"[..], b"IDLETIME", name]);
    let replies = ask_each(client, db, &Vec::from_iter(requests))?;
    Ok(replies
        .iter()
        .map(|reply| u64::try_from(reply.integer()?).ok())
        .collect())
}

/// The share of the used `residents` that an LRU cache of `room` bytes would not have had at their first use, and its
/// sampling error. `used_bytes` is the memory of all keys that were used, old or new. `None` if too few were used.
pub(super) fn missing_share(
    residents: &[Resident],
    room: f64,
    used_bytes: f64,
) -> Option<(f64, f64)> {
    const FEWEST_USED: f64 = 50.0;
    let (mut used, mut found) = (0.0, 0.0);
    // The bytes that are ahead of a slice in the LRU order at the beginning, and those that overtake it later.
    let (mut ahead, mut overtaking) = (0.0, used_bytes);
    for slice in residents.chunks(residents.len().div_ceil(SLICES).max(1)) {
        let bytes: f64 = slice.iter().map(|key| key.bytes).sum();
        let keys = slice.len() as f64;
        let used_here = slice.iter().filter(|key| key.fate == Fate::Used).count() as f64;

        // The slice stays cached for this part of the observation, in which its keys are used at a constant rate.
        let stay = ((room - ahead - bytes / 2.0) / overtaking.max(1.0)).clamp(0.0, 1.0);
        found += keys * (1.0 - (1.0 - used_here / keys).powf(stay));
        used += used_here;

        let moved = slice.iter().filter(|key| key.fate != Fate::Idle);
        overtaking -= moved.map(|key| key.bytes).sum::<f64>();
        ahead += bytes;
    }

    let share = (1.0 - found / used).max(0.0);
    (used >= FEWEST_USED).then(|| (share, 2.0 * (share * (1.0 - share) / used).sqrt()))
}

/// The `residents` that are unexpired in the second half of the observation, relative to the whole of it. An expired key
/// misses at any size, so it no longer makes a smaller cache worse.
pub(super) fn unexpired_share(residents: &[Resident]) -> f64 {
    let lifetimes = residents.iter().map(|key| key.lifetime);
    let whole: f64 = lifetimes.clone().sum();
    let second_half: f64 = lifetimes.map(|share| (2.0 * share - 1.0).max(0.0)).sum();
    second_half / whole.max(f64::MIN_POSITIVE)
}

//! Tells from idle times which of the cached keys a smaller LRU cache would have had when the observation began.
//!
//! A smaller LRU cache holds the most recently used keys of a larger one (Mattson et al., 1970). The idle times of random
//! keys give that order, and a second reading shows which of them the application has used since.

use std::time::{Duration, Instant};

use anyhow::Result;
use dovetail_seam::eviction::Scope;

use super::cache::{Cache, ask_each, databases, measure, random_keys};
use crate::load::Client;

const SAMPLE_KEYS: u64 = 16_000;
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
}

struct SampledKey {
    name: Vec<u8>,
    bytes: f64,
    idle_secs: u64,
}

/// The first reading of the idle times.
pub(super) struct IdleTimes {
    databases: Vec<(u32, Vec<SampledKey>)>,
    read_at: Instant,
}

impl IdleTimes {
    /// Samples the keys that may be evicted. The sample is empty unless the policy is LRU and the server reports idle times.
    pub(super) fn read(client: &mut Client, cache: &Cache) -> Result<Self> {
        let mut evicting = databases(&client.info("keyspace")?);
        evicting.retain(|db| cache.is_lru() && !cache.protected.contains(&db.number));
        let keys: u64 = evicting.iter().map(|db| db.keys).sum();
        // RANDOMKEY can repeat itself, so a small cache needs more draws than it has keys.
        let draws = SAMPLE_KEYS.min(4 * keys);
        let is_volatile = cache.scope() == Scope::Volatile;

        let mut databases = Vec::new();
        for db in evicting {
            let names = random_keys(client, db.number, draws * db.keys / keys.max(1))?;
            let asked = Vec::from_iter(names.iter().map(|name| (name.as_slice(), is_volatile)));
            let measurements = measure(client, db.number, &asked)?;
            let idle_times = idle_secs(client, db.number, names.iter())?;

            let mut sample = Vec::new();
            for ((name, key), idle_secs) in names.into_iter().zip(measurements).zip(idle_times) {
                if let Some(idle_secs) = idle_secs
                    && !key.is_permanent()
                {
                    let bytes = f64::from(key.bytes) + f64::from(cache.overhead);
                    let bytes = bytes * keys as f64 / draws as f64;
                    sample.push(SampledKey {
                        name,
                        bytes,
                        idle_secs,
                    });
                }
            }
            databases.push((db.number, sample));
        }
        Ok(Self {
            databases,
            read_at: Instant::now(),
        })
    }

    /// Reads the idle times again. Returns the keys in the order of the first reading, from the most recently used.
    pub(super) fn residents(self, client: &mut Client) -> Result<Vec<Resident>> {
        let elapsed = self.read_at.elapsed().saturating_sub(CLOCK_LAG).as_secs();
        let mut all = Vec::new();
        for (db, sample) in self.databases {
            let idle_times = idle_secs(client, db, sample.iter().map(|key| &key.name))?;
            for (key, idle_secs) in sample.iter().zip(idle_times) {
                let fate = match idle_secs {
                    Some(secs) if secs < key.idle_secs + elapsed => Fate::Used,
                    Some(_) => Fate::Idle,
                    None => Fate::Gone,
                };
                all.push((
                    key.idle_secs,
                    Resident {
                        bytes: key.bytes,
                        fate,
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

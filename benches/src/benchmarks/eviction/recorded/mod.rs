//! Derives from a recording what the application would do if the server had less memory.
//!
//! The recorded commands themselves would mislead. They refill only what the recorded server has missed, so an evicted
//! entry would never come back, and a lost job would cost nothing. Instead, each key becomes a string that is either a
//! cache entry or a permanent key, and is deleted at the place in the recording where it has expired.

mod classify;
mod families;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap};
use std::fs::File;
use std::io::Read;

use anyhow::{Context as _, Result, ensure};
use dovetail_base::glob::{self, CaseFold};
use dovetail_engine::command::options::is;
use dovetail_engine::core::{KeyAccess, KeyUse};

use self::classify::Evidence;
pub(crate) use self::families::Family;
use super::application::{Action, Application, CacheDatabase, Object, OtherKeys, Step};
use super::{EVICTABLE, GETS_MAX, TOO_SHORT};
use crate::benchmarks::eviction::WORKLOAD;
use crate::load::recorded::{LargeKey, Mark, RECORDER, RecordedServer, TRUNCATED, Totals};
use crate::parameters::Scenario;
use crate::report::thousands;
use crate::trace::monitor::{Decoder, Fills, Line, Lines, Mention, Misses, Observed};
use crate::trace::{Op, Text};

/// The default of the parameter `gets`, and the bytes that its requests may have on average. They bound the time of a replay.
const REQUESTS: usize = 60_000;
const BYTES_PER_REQUEST: u64 = 2000;
/// Smaller data is scaled up, or the server's buffers would decide what fits.
const WORKING_SET_MIN: u64 = 8_000_000;
/// With fewer lookups than this, in all or for each cache entry, the policies have not yet learned which keys are popular.
const LOOKUPS_MIN: usize = 10_000;
const LOOKUPS_PER_ENTRY_MIN: usize = 3;
/// The size in the replay of a key that was too large to copy.
const STAND_IN_BYTES: u32 = 64 << 10;

/// A value of a key. The times are Unix times in microseconds.
#[derive(Clone, Copy, Debug)]
struct Version {
    bytes: u32,
    written: u64,
    expire_time: Option<u64>,
}

impl Version {
    fn new(bytes: u32, written: u64, ttl_ms: u32) -> Self {
        let expire_time = (ttl_ms > 0).then(|| written + 1000 * u64::from(ttl_ms));
        Self {
            bytes,
            written,
            expire_time,
        }
    }

    fn ttl_micros(self) -> Option<u64> {
        Some(self.expire_time? - self.written)
    }

    /// `None` unless the request writes the value or changes it.
    fn after(request: &Observed) -> Option<Self> {
        let is_change = matches!(request.op, Op::Set | Op::Replace) || request.is_recomputed();
        is_change.then(|| Self::new(request.bytes, request.micros, request.ttl_ms))
    }
}

#[derive(Clone, Debug, Default)]
struct Key {
    /// The hash of its name.
    id: u64,
    db: u32,
    name: Vec<u8>,
    /// An index of the families.
    family: usize,
    is_evictable: bool,
    /// Its largest size in the whole recording; 0 if it has never existed.
    bytes: u32,
    has_had_ttl: bool,
    evidence: Evidence,
    is_reused: bool,
    /// Its value when the measured part begins.
    copy: Option<Version>,
    first_write: Option<Version>,
}

impl Key {
    fn of(mention: &Mention) -> Self {
        Self {
            id: mention.id,
            db: mention.db,
            name: mention.name.clone(),
            ..Self::default()
        }
    }

    fn of_large(large: &LargeKey, micros: u64) -> Self {
        Self {
            id: large.id(),
            db: large.db,
            name: large.name.clone(),
            bytes: large.bytes,
            has_had_ttl: large.ttl_ms > 0,
            copy: Some(Version::new(STAND_IN_BYTES, micros, large.ttl_ms)),
            ..Self::default()
        }
    }

    fn note_write(&mut self, bytes: u32, ttl_ms: u32) {
        self.bytes = self.bytes.max(bytes);
        self.has_had_ttl |= ttl_ms > 0;
    }
}

#[derive(Debug, Default)]
struct Recorded {
    /// Their IDs are replaced by the indexes of `keys`.
    requests: Vec<Observed>,
    /// Whether the file has further requests.
    is_cut: bool,
    /// The keys of the whole file in the order of their first use, and then the idle ones.
    keys: Vec<Key>,
    families: Vec<Family>,
    server: RecordedServer,
    /// How many of the initial keys are unknown. `None` unless `record` has written the file.
    left_out: Option<u64>,
    totals: Option<Totals>,
    /// A sentence about the lines that were skipped.
    remark: Option<String>,
}

pub(super) fn application(scenario: &Scenario) -> Result<Application> {
    let path = scenario.text(WORKLOAD);
    let limit = scenario
        .get(GETS_MAX)
        .map_or(REQUESTS, |gets| gets as usize);
    let evictable = Vec::from_iter(scenario.text(EVICTABLE).split_terminator(','));
    let read = || derive(File::open(path)?, limit, &evictable);
    read().context(path.to_owned())
}

/// `evictable` has the patterns of the keys that may be lost. It is empty if the user has not said so.
fn derive(reader: impl Read, limit: usize, evictable: &[&str]) -> Result<Application> {
    let budget = BYTES_PER_REQUEST * limit as u64;
    let mut recorded = Recorded::read(reader, limit, budget)?;
    ensure!(
        !recorded.requests.is_empty(),
        "no verdict: it has no command that uses a key"
    );
    ensure!(
        !recorded.server.is_replica,
        "no verdict: the recorded server is a replica, which neither evicts nor sees the reads of its primary. Record the primary"
    );
    recorded.mark_evictable(evictable)?;
    recorded.form_families();
    recorded.classify()?;

    // The file does not tell which of its initial keys were popular, so half of the traffic only teaches that to the policy.
    let mut steps = recorded.initial_steps();
    let traffic = recorded.traffic();
    let warm_up = steps.len() + traffic.len() / 2;
    steps.extend(traffic);

    let mut application = Application {
        steps,
        warm_up,
        ..Application::default()
    };
    if !evictable.is_empty() {
        ensure!(
            application.is_cache(),
            "no verdict: the application never reads the evictable keys, so they are no cache"
        );
        ensure!(
            evictable.contains(&"*")
                || recorded.server.left_out == 0
                || recorded.server.databases.is_some(),
            "no verdict: the file lacks some keys, and does not say in which databases they are. Record again"
        );
        application.other_keys = Some(recorded.other_keys(evictable));
        application.cache_database = recorded.cache_database();
    }
    let factor = scale_up(&mut application, budget);
    application.description = recorded.description(factor);
    application.too_short = recorded.too_short(&application, limit);
    application.lacks_keys = recorded.left_out.is_none() || recorded.server.unseen_keys() > 0;
    application.families = recorded.families;
    application.directives = recorded.server.directives;
    Ok(application)
}

/// Makes all values larger by the same factor, as far as the replay stays within `budget` bytes. Returns that factor.
fn scale_up(application: &mut Application, budget: u64) -> u32 {
    let total = |steps: &[Step]| {
        steps
            .iter()
            .map(|step| u64::from(step.bytes()))
            .sum::<u64>()
            .max(1)
    };
    let keys = application.working_set();
    let squeezed = if keys.entries.is_empty() {
        keys.permanent
    } else {
        keys.entries
    };
    let factor = (WORKING_SET_MIN / total(&squeezed)).min(budget / total(&application.steps));
    let factor = u32::try_from(factor).unwrap_or(1).max(1);

    for step in &mut application.steps {
        if let Action::Lookup(object) | Action::Refill(object) | Action::Store(object) =
            &mut step.action
        {
            object.bytes = object.bytes.saturating_mul(factor);
        }
    }
    factor
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the ID is an index of the keys"
)]
const fn key_of(request: &Observed) -> u32 {
    request.id as u32
}

/// How many bytes larger a string is in memory than in the `RESTORE` of its copy, where it is compressed.
fn bytes_saved_by_dump(line: &Line) -> Option<u32> {
    /// The type of a string, and the prefix of one that is compressed with LZF.
    const COMPRESSED_STRING: [u8; 2] = [0, 0xc3];

    let mut rest = line.args.get(3)?.strip_prefix(&COMPRESSED_STRING)?;
    let mut length = || {
        let (value, after) = match *rest {
            [short @ ..0x40, ..] => (short.into(), 1),
            [high @ ..0x80, low, ..] => (u32::from_be_bytes([0, 0, high & 0x3f, low]), 2),
            _ => (u32::from_be_bytes(*rest.get(1..)?.first_chunk()?), 5),
        };
        rest = &rest[after..];
        Some(value)
    };
    let compressed: u32 = length()?;
    length()?.checked_sub(compressed)
}

impl Recorded {
    /// Reads all keys, and the first `limit` uses of keys, or as many as have `budget` bytes.
    fn read(reader: impl Read, limit: usize, budget: u64) -> Result<Self> {
        let mut recorded = Self::default();
        let mut lines = Lines::new(Text::open(reader)?);
        let mut decoder = Decoder::new();
        let mut fills = Fills::new(Misses::Inferred);
        let (mut indexes, mut idle) = (HashMap::new(), BTreeMap::new());
        let (mut uses, mut bytes) = (0, 0);
        let mut is_copying = false;

        while let Some(line) = lines.read()? {
            match Mark::in_line(&line)? {
                Some(Mark::Copy) => is_copying = true,
                Some(Mark::Start(server)) => {
                    let micros = u64::try_from(line.time.as_micros())?;
                    let large = server
                        .large_keys
                        .iter()
                        .map(|key| Key::of_large(key, micros));
                    idle.extend(large.map(|key| (key.id, key)));
                    (is_copying, recorded.left_out) = (false, Some(server.unseen_keys()));
                    recorded.server = server;
                }
                Some(Mark::End(totals)) => recorded.totals = Some(totals),
                None => {}
            }

            // Some caches keep each entry in a hash. Other partial writes build on the old value.
            let fills_hash = ["hset", "hmset"].iter().any(|name| is(&line.args[0], name));
            for mention in decoder.mentions(&line, u64::MAX) {
                let access = decoder.access(&mention, None);
                // What the application writes during the copy belongs to the initial state too.
                if is_copying || line.client == RECORDER {
                    note_initial_value(&mut idle, &line, &mention, access);
                    continue;
                }

                let keys = &mut recorded.keys;
                let index = *indexes.entry(access.id).or_insert_with(|| {
                    keys.push(idle.remove(&access.id).unwrap_or_else(|| Key::of(&mention)));
                    keys.len() - 1
                });
                if mention.kind != KeyUse::Read {
                    keys[index].note_write(access.bytes, access.ttl_ms);
                }
                if matches!(mention.kind, KeyUse::Write | KeyUse::Remove)
                    && !mention.is_whole
                    && !fills_hash
                {
                    keys[index].evidence = Evidence::Permanent;
                }

                recorded.is_cut = uses >= limit || bytes >= budget;
                uses += 1;
                bytes += u64::from(access.bytes);
                if !recorded.is_cut {
                    let id = index as u64;
                    recorded
                        .requests
                        .extend(fills.push(KeyAccess { id, ..access }));
                }
            }
        }
        ensure!(
            100 * decoder.ignored <= uses as u64,
            "no verdict: a replay would not be faithful, because {} commands are unknown or affect a whole database",
            decoder.ignored
        );

        recorded.remark = lines.remark();
        recorded.requests.extend(fills.finish());
        recorded.keys.extend(idle.into_values());
        Ok(recorded)
    }

    fn mark_evictable(&mut self, patterns: &[&str]) -> Result<()> {
        for pattern in patterns {
            let mut has_matched = false;
            for key in &mut self.keys {
                if glob::matches(pattern.as_bytes(), &key.name, CaseFold::Sensitive) {
                    (key.is_evictable, has_matched) = (true, true);
                }
            }
            ensure!(
                has_matched,
                "no key matches a pattern of `evictable`. Run the command without it to see the families of keys"
            );
        }
        Ok(())
    }

    fn form_families(&mut self) {
        let patterns = families::patterns_of(self.keys.iter().map(|key| &key.name[..]));
        let mut indexes = HashMap::new();
        for (key, pattern) in self.keys.iter_mut().zip(patterns) {
            key.family = *indexes
                .entry((key.db, pattern))
                .or_insert_with_key(|(db, pattern)| {
                    self.families.push(Family {
                        db: *db,
                        pattern: pattern.clone(),
                        ..Family::default()
                    });
                    self.families.len() - 1
                });

            let family = &mut self.families[key.family];
            family.names += 1;
            family.evictable += usize::from(key.is_evictable);
            family.keys += usize::from(key.bytes > 0);
            family.bytes += u64::from(key.bytes);
            family.with_ttl += usize::from(key.has_had_ttl);
        }
    }

    /// The databases of the keys that must not be evicted, once for each key or absent family.
    fn databases_of_others(&self) -> impl Iterator<Item = u32> {
        let keys = self
            .keys
            .iter()
            .filter(|key| !key.is_evictable && key.bytes > 0);
        let absent = self.absent_families().map(|family| family.db);
        keys.map(|key| key.db).chain(absent)
    }

    /// Nothing shows whether their keys will have a TTL.
    fn absent_families(&self) -> impl Iterator<Item = &Family> {
        let families = self.families.iter();
        families.filter(|family| family.is_absent() && family.evictable < family.names)
    }

    fn other_keys(&self, evictable: &[&str]) -> OtherKeys {
        let has_all_keys = self.left_out == Some(0) && !self.server.is_shard;
        if evictable.contains(&"*") {
            OtherKeys::None
        } else if self
            .keys
            .iter()
            .any(|key| !key.is_evictable && key.has_had_ttl)
        {
            OtherKeys::WithTtl
        } else if !has_all_keys || self.absent_families().next().is_some() {
            OtherKeys::Unseen
        } else if self.databases_of_others().next().is_some() {
            OtherKeys::WithoutTtl
        } else {
            OtherKeys::None
        }
    }

    /// The database that the evictable keys have for themselves, or else an unused one. Clients of a cluster cannot choose one.
    fn cache_database(&self) -> Option<CacheDatabase> {
        if self.server.is_shard {
            return None;
        }
        let entries = self.keys.iter().filter(|key| key.is_evictable);
        let of_entries = BTreeSet::from_iter(entries.map(|key| key.db));
        let of_others = BTreeSet::from_iter(self.databases_of_others());
        // If the application has only one database, the keys that the file lacks are there too.
        let is_separated = self.left_out == Some(0) || !of_others.is_empty();
        match Vec::from_iter(of_entries.iter().copied())[..] {
            [own] if is_separated && !of_others.contains(&own) => Some(CacheDatabase::Own(own)),
            _ => {
                let is_used = |db: &u32| {
                    of_entries.contains(db)
                        || of_others.contains(db)
                        || self
                            .server
                            .databases
                            .iter()
                            .flatten()
                            .any(|used| used == db)
                };
                (1..u32::MAX)
                    .find(|db| !is_used(db))
                    .map(CacheDatabase::Unused)
            }
        }
    }

    /// The caption of a replay whose values are `factor` times larger than recorded.
    fn description(&self, factor: u32) -> String {
        let ends = self.requests.first().zip(self.requests.last());
        let micros = ends.map_or(0, |(first, last)| last.micros.saturating_sub(first.micros));
        let mut text = format!(
            "Replayed {} s of the recording. Strings stand in for the values",
            micros.div_ceil(1_000_000),
        );
        if factor > 1 {
            text += &format!(", made {factor} times larger because there is too little data");
        }
        text += ".";

        match self.left_out {
            Some(0) => {}
            Some(keys) => text += &format!(" The file lacks {keys} of the initial keys."),
            None => text += " The file lacks the initial keys.",
        }
        text.extend(self.server.blind_spots().flat_map(|spot| [" ", spot]));
        if self.totals.is_none() && self.left_out.is_some() {
            text += TRUNCATED;
        }
        text.extend(self.remark.iter().flat_map(|remark| [" ", remark]));
        text
    }

    /// What to do if the replay, which has at most `limit` requests, cannot rank the policies.
    fn too_short(&self, application: &Application, limit: usize) -> Option<String> {
        let steps = application.steps.iter();
        let lookups = steps
            .filter(|step| matches!(step.action, Action::Lookup(_)))
            .count();
        let for_entries = LOOKUPS_PER_ENTRY_MIN * application.entries().len();
        // Large values end a replay early, and the cache then holds only few of them.
        let needed = if self.is_cut {
            for_entries
        } else {
            for_entries.max(LOOKUPS_MIN)
        };
        if lookups == 0 || lookups >= needed {
            return None;
        }

        // A longer replay also has more entries.
        let factor = (2 * needed).div_ceil(lookups);
        let remedy = if self.is_cut {
            format!("Replay more of the file with gets={}", factor * limit)
        } else {
            format!("Record {factor} times as long")
        };
        let [lookups, needed] = [lookups, needed].map(|count| thousands(&count.to_string()));
        Some(format!(
            "{TOO_SHORT}: it has {lookups} reads of the cache, and needs at least {needed}. {remedy}."
        ))
    }

    fn count(&self, evidence: Evidence) -> usize {
        self.keys
            .iter()
            .filter(|key| key.evidence == evidence)
            .count()
    }

    fn object_of(&self, version: Version) -> Object {
        let start = self.requests.first().map_or(0, |first| first.micros);
        let seconds = |end: u64| u32::try_from(end.saturating_sub(start) / 1_000_000).ok();
        Object {
            bytes: version.bytes,
            expiry: version.expire_time.and_then(seconds),
        }
    }

    /// Writes all initial keys, also the idle ones. Their order says nothing about their next use.
    fn initial_steps(&self) -> Vec<Step> {
        let mut keys = Vec::from_iter((0..).zip(&self.keys));
        keys.sort_by_key(|(_, key)| (key.evidence != Evidence::Permanent, key.id));
        let write = |(number, key): (u32, &Key)| {
            let object = self.object_of(key.copy?);
            Some(match key.evidence {
                Evidence::Permanent => Action::Store(object).on(number),
                _ => Action::Refill(object).on(number),
            })
        };
        keys.into_iter().filter_map(write).collect()
    }

    fn traffic(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        let mut expire_times = BinaryHeap::new();
        for (number, key) in (0..).zip(&self.keys) {
            let expire_time = key.copy.and_then(|copy| copy.expire_time);
            expire_times.extend(expire_time.map(|time| Reverse((time, number))));
        }

        let mut versions = Vec::from_iter(self.keys.iter().map(|key| key.copy.or(key.first_write)));
        for request in &self.requests {
            while let Some(&Reverse((time, key))) = expire_times.peek()
                && time <= request.micros
            {
                expire_times.pop();
                if versions[key as usize].is_some_and(|latest| latest.expire_time == Some(time)) {
                    steps.push(Action::Delete.on(key));
                }
            }

            let (key, change) = (key_of(request), Version::after(request));
            if let Some(new) = change {
                versions[key as usize] = change;
                expire_times.extend(new.expire_time.map(|time| Reverse((time, key))));
            }
            let object = versions[key as usize]
                .map(|version| self.object_of(version))
                .unwrap_or_default();
            let actions: &[Action] = match (self.keys[key as usize].evidence, request.op) {
                (_, Op::Delete) => &[Action::Delete],
                (Evidence::Permanent, _) if change.is_some() => {
                    &[Action::Check, Action::Store(object)]
                }
                (Evidence::Refilled, Op::Get) if request.bytes > 0 => &[Action::Lookup(object)],
                (Evidence::Refilled, Op::Set) => &[Action::Refill(object)],
                _ => &[Action::Read],
            };
            steps.extend(actions.iter().map(|action| action.on(key)));
        }
        steps
    }
}

/// Applies a copy, or a command during the copy, to the initial `keys`.
fn note_initial_value(
    keys: &mut BTreeMap<u64, Key>,
    line: &Line,
    mention: &Mention,
    access: KeyAccess,
) {
    if mention.kind == KeyUse::Read {
        return;
    }
    if access.bytes == 0 {
        keys.remove(&access.id);
        return;
    }

    let hidden = bytes_saved_by_dump(line).filter(|_| line.client == RECORDER);
    let bytes = access.bytes.saturating_add(hidden.unwrap_or(0));
    let key = keys.entry(access.id).or_insert_with(|| Key::of(mention));
    key.copy = Some(Version::new(bytes, access.micros, access.ttl_ms));
    key.note_write(bytes, access.ttl_ms);
}

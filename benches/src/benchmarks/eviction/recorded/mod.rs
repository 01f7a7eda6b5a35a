//! Derives from a recording what the application would do if the server had less memory.
//!
//! The recorded commands themselves would mislead. They refill only what the recorded server has missed, so an evicted
//! entry would never come back, and a lost job would cost nothing. Instead, each key becomes a string that is either a
//! cache entry or a permanent key, and is deleted at the place in the recording where it has expired.

mod classify;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap};
use std::fs::File;
use std::io::{BufRead, BufReader, Read as _, Seek as _, SeekFrom};

use anyhow::{Context as _, Result, ensure};
use dovetail_engine::command::options::is;
use dovetail_engine::core::{KeyAccess, KeyUse};

use self::classify::{Evidence, Family};
use super::application::{Action, Application, CacheDatabase, Object, Step};
use crate::benchmarks::replay::WORKLOAD;
use crate::load::recorded::{Mark, RECORDER, TRUNCATED, Totals};
use crate::parameters::Scenario;
use crate::report::thousands;
use crate::trace::Op;
use crate::trace::monitor::{Decoder, Fills, Line, Lines, Mention, Misses, Observed};

/// The default of the parameter `gets`, and the bytes that its requests may have on average. They bound the time of a replay.
const REQUESTS: usize = 60_000;
const BYTES_PER_REQUEST: u64 = 2000;
/// Smaller data is scaled up, or the server's buffers would decide what fits.
const WORKING_SET_MIN: u64 = 8_000_000;
/// With fewer lookups than this for each cache entry, most of a cache's content is still that of the start.
const LOOKUPS_PER_ENTRY_MIN: usize = 1;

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

#[derive(Clone, Copy, Debug, Default)]
struct Key {
    /// The hash of its name.
    id: u64,
    db: u32,
    family: Family,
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
            family: Family::of(mention.db, &mention.name),
            ..Self::default()
        }
    }
}

#[derive(Debug, Default)]
struct Recorded {
    /// Their IDs are replaced by the indexes of `keys`.
    requests: Vec<Observed>,
    /// The keys in the order of their first use, and then the idle ones.
    keys: Vec<Key>,
    /// How many keys were not copied. `None` unless `record` has written the file.
    left_out: Option<u64>,
    totals: Option<Totals>,
}

pub(super) fn application(scenario: &Scenario) -> Result<Application> {
    let path = scenario.text_of(WORKLOAD.name);
    let limit = scenario
        .given("gets")
        .map_or(REQUESTS, |_| scenario.usize_of("gets"));
    let read = || derive(BufReader::new(File::open(path)?), limit, totals_of(path)?);
    read().context(path.to_owned())
}

/// The end mark of a file, if it has one.
fn totals_of(path: &str) -> Result<Option<Totals>> {
    const TAIL_BYTES: u64 = 256;
    let mut file = File::open(path)?;
    let mut tail = Vec::new();
    file.seek(SeekFrom::Start(
        file.metadata()?.len().saturating_sub(TAIL_BYTES),
    ))?;
    file.read_to_end(&mut tail)?;

    let last = tail.rsplit(|&byte| byte == b'\n').find_map(Line::parse);
    Ok(match last.as_ref().and_then(mark_in) {
        Some(Mark::End(totals)) => Some(totals),
        _ => None,
    })
}

fn mark_in(line: &Line) -> Option<Mark> {
    let is_mark = line.client == RECORDER && is(&line.args[0], "echo");
    serde_json::from_slice(line.args.last().filter(|_| is_mark)?).ok()
}

fn derive(reader: impl BufRead, limit: usize, totals: Option<Totals>) -> Result<Application> {
    let budget = BYTES_PER_REQUEST * limit as u64;
    let mut recorded = Recorded::read(reader, limit, budget)?;
    recorded.totals = totals;
    ensure!(
        !recorded.requests.is_empty(),
        "no verdict: it has no command that uses a key"
    );
    recorded.classify()?;

    // The file does not tell which of its initial keys were popular, so half of the traffic only teaches that to the policy.
    let mut steps = recorded.initial_steps();
    let traffic = recorded.traffic();
    let warm_up = steps.len() + traffic.len() / 2;
    steps.extend(traffic);

    let mut application = Application {
        steps,
        warm_up,
        cache_database: recorded.cache_database(),
        has_unseen_keys: recorded.left_out != Some(0),
        description: String::new(),
    };
    let factor = scale_up(&mut application, budget);
    application.description = recorded.description(&application.steps, factor);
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
    /// Reads the initial keys, and then the first `limit` uses of keys, or as many as have `budget` bytes.
    fn read(reader: impl BufRead, limit: usize, budget: u64) -> Result<Self> {
        let mut recorded = Self::default();
        let mut lines = Lines::new(reader);
        let mut decoder = Decoder::new();
        let mut fills = Fills::new(Misses::Inferred);
        let (mut indexes, mut idle) = (HashMap::new(), BTreeMap::new());
        let (mut uses, mut bytes) = (0, 0);
        let mut is_copying = false;

        while uses < limit
            && bytes < budget
            && let Some(line) = lines.read()?
        {
            match mark_in(&line) {
                Some(Mark::Copy) => is_copying = true,
                Some(Mark::Start(server)) => {
                    (is_copying, recorded.left_out) = (false, Some(server.left_out))
                }
                Some(Mark::End(_)) | None => {}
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
                if matches!(mention.kind, KeyUse::Write | KeyUse::Remove)
                    && !mention.is_whole
                    && !fills_hash
                {
                    keys[index].evidence = Evidence::Permanent;
                }
                uses += 1;
                bytes += u64::from(access.bytes);
                recorded.requests.extend(fills.push(KeyAccess {
                    id: index as u64,
                    ..access
                }));
            }
        }
        ensure!(
            100 * decoder.ignored <= uses as u64,
            "no verdict: a replay would not be faithful, because {} commands are unknown or affect a whole database",
            decoder.ignored
        );

        recorded.requests.extend(fills.finish());
        recorded.keys.extend(idle.into_values());
        Ok(recorded)
    }

    /// The caption for the `steps`, whose values are `factor` times larger than recorded.
    fn description(&self, steps: &[Step], factor: u32) -> String {
        let ends = self.requests.first().zip(self.requests.last());
        let entries = self.count(Evidence::Refilled);
        let mut text = format!(
            "Replayed {:.0} s of the recording, with {} cache entries and {} irreplaceable keys. Strings stand in for the values",
            ends.map_or(0, |(first, last)| last.micros.saturating_sub(first.micros)) as f64 / 1e6,
            thousands(&entries.to_string()),
            thousands(&self.count(Evidence::Permanent).to_string())
        );
        if factor > 1 {
            text += &format!(", made {factor} times larger because there is too little data");
        }
        text += ".";

        match self.left_out {
            Some(0) => {}
            Some(keys) => {
                text += &format!(
                    " The file lacks {keys} of the initial keys, which may be irreplaceable too."
                )
            }
            None => text += " The file lacks the initial keys, which may be irreplaceable too.",
        }
        let lookups = steps
            .iter()
            .filter(|step| matches!(step.action, Action::Lookup(_)));
        if lookups.count() < LOOKUPS_PER_ENTRY_MIN * entries {
            text += " The recording is too short to warm such a cache up, so the real misses would be lower.";
        }
        match self.totals {
            None if self.left_out.is_some() => text + TRUNCATED,
            Some(Totals { evicted: 1.., .. }) => {
                text + " The recorded server was evicting, so updated sessions can look like cache entries."
            }
            _ => text,
        }
    }

    fn count(&self, evidence: Evidence) -> usize {
        self.keys
            .iter()
            .filter(|key| key.evidence == evidence)
            .count()
    }

    /// The database that the cache entries have for themselves, or else an unused one.
    fn cache_database(&self) -> CacheDatabase {
        let databases = |evidence| {
            let keys = self.keys.iter().filter(|key| key.evidence == evidence);
            BTreeSet::from_iter(keys.map(|key| key.db))
        };
        let (of_entries, of_others) = (
            databases(Evidence::Refilled),
            databases(Evidence::Permanent),
        );
        let has_all_keys = self.left_out == Some(0);
        match Vec::from_iter(of_entries.iter().copied())[..] {
            [own] if has_all_keys && !of_others.contains(&own) => CacheDatabase::Own(own),
            _ => {
                let is_unused = |db: &u32| !of_entries.contains(db) && !of_others.contains(db);
                CacheDatabase::Unused((1..u32::MAX).find(is_unused).unwrap_or(1))
            }
        }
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
}

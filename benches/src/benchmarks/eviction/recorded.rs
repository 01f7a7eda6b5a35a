//! Derives from a recording what the application would do if the server had less memory.
//!
//! The recorded commands themselves would mislead. They refill only what the recorded server has missed, so an evicted
//! entry would never come back, and a lost job would cost nothing. Instead, each key becomes a string that is either a
//! cache entry or a permanent key, and is deleted at the place in the recording where it has expired.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap, HashSet};
use std::fs::File;
use std::io::{BufRead, BufReader, Read as _, Seek as _, SeekFrom};

use anyhow::{Context as _, Result, ensure};
use dovetail_engine::command::options::is;
use dovetail_engine::core::{KeyAccess, KeyUse};

use super::application::{Action, Application, Object, Step};
use crate::benchmarks::replay::WORKLOAD;
use crate::load::recorded::{Mark, RECORDER, TRUNCATED};
use crate::parameters::Scenario;
use crate::trace::Op;
use crate::trace::monitor::{Decoder, Fills, Line, Lines, Misses, Observed};

/// The default of the parameter `gets`, and the bytes that its requests may have on average. They bound the time of a replay.
const REQUESTS: usize = 60_000;
const BYTES_PER_REQUEST: u64 = 2000;
/// Smaller data is scaled up, or the server's buffers would decide what fits.
const WORKING_SET_MIN: u64 = 8_000_000;
/// The first fifth of the requests only warms up the cache.
const WARM_UP_DIVISOR: usize = 5;
/// A cache refills at least this many keys, and reuses as many. A queue also looks for keys before it creates them, such as results.
const CACHE_KEYS_MIN: usize = 20;
/// A value that is read this often counts as reused.
const REUSED_READS: u32 = 3;
/// This many of the copied keys without a TTL stand for all that the traffic does not use.
const IDLE_KEYS_MAX: usize = 1000;
/// Clients that miss a key together all store it within this many microseconds.
const STAMPEDE_MICROS: u64 = 100_000;

/// What the recording shows about a key. A later variant overrides an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    #[default]
    NeverWritten,
    Refilled,
    /// It was written without a miss, or changed in place.
    Permanent,
}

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

    /// `None` unless the request writes the value or changes it.
    fn after(request: &Observed) -> Option<Self> {
        let is_change = matches!(request.op, Op::Set | Op::Replace) || request.is_recomputed();
        is_change.then(|| Self::new(request.bytes, request.micros, request.ttl_ms))
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Key {
    evidence: Evidence,
    is_reused: bool,
    /// The value that `record` has copied before the key's first use.
    copy: Option<Version>,
    first_write: Option<Version>,
}

#[derive(Debug, Default)]
struct Recorded {
    /// Their IDs are replaced by the indexes of `keys`.
    requests: Vec<Observed>,
    keys: Vec<Key>,
    /// Whether `record` has written the file.
    is_from_record: bool,
}

pub(super) fn application(scenario: &Scenario) -> Result<Application> {
    let path = scenario.text_of(WORKLOAD.name);
    let limit = scenario
        .given("gets")
        .map_or(REQUESTS, |_| scenario.usize_of("gets"));
    let read = || {
        derive(
            BufReader::new(File::open(path)?),
            limit,
            evicted_meanwhile(path)?,
        )
    };
    read().context(path.to_owned())
}

/// How many keys the recorded server has evicted, according to the end mark. `None` if the file has none.
fn evicted_meanwhile(path: &str) -> Result<Option<u64>> {
    const TAIL_BYTES: u64 = 256;
    let mut file = File::open(path)?;
    let mut tail = Vec::new();
    file.seek(SeekFrom::Start(
        file.metadata()?.len().saturating_sub(TAIL_BYTES),
    ))?;
    file.read_to_end(&mut tail)?;

    let last = tail.rsplit(|&byte| byte == b'\n').find_map(Line::parse);
    Ok(
        match last.and_then(|line| serde_json::from_slice(line.args.last()?).ok()) {
            Some(Mark::End { evicted, .. }) => Some(evicted),
            _ => None,
        },
    )
}

fn derive(reader: impl BufRead, limit: usize, evicted: Option<u64>) -> Result<Application> {
    let budget = BYTES_PER_REQUEST * limit as u64;
    let mut recorded = Recorded::read(reader, limit, budget)?;
    ensure!(
        !recorded.requests.is_empty(),
        "it has no command that uses a key"
    );

    recorded.gather_evidence(evicted.unwrap_or(0));
    ensure!(
        recorded.count(Evidence::NeverWritten) < recorded.keys.len(),
        "no verdict: the recording has no writes, so it does not show what the application can recompute"
    );

    recorded.classify();
    let mut application = Application {
        steps: recorded.steps(),
        ..Application::default()
    };
    application.warm_up = application.steps.len() / WARM_UP_DIVISOR;
    let factor = scale_up(&mut application, budget);
    application.description = recorded.description(&application.steps, factor, evicted);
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
        if let Action::Lookup(object) | Action::Store(object) = &mut step.action {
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

impl Recorded {
    /// Reads the first `limit` uses of keys, or as many as have `budget` bytes.
    fn read(reader: impl BufRead, limit: usize, budget: u64) -> Result<Self> {
        let Self {
            mut requests,
            mut keys,
            mut is_from_record,
        } = Self::default();
        let mut lines = Lines::new(reader);
        let mut decoder = Decoder::new();
        let mut fills = Fills::new(Misses::Inferred);
        let (mut indexes, mut unused_copies) = (HashMap::new(), BTreeMap::new());
        let (mut uses, mut bytes) = (0, 0);

        while uses < limit
            && bytes < budget
            && let Some(line) = lines.read()?
        {
            is_from_record |= line.client == RECORDER;
            // Some caches keep each entry in a hash. Other partial writes build on the old value.
            let fills_hash = ["hset", "hmset"].iter().any(|name| is(&line.args[0], name));
            for mention in decoder.mentions(&line, u64::MAX) {
                let access = decoder.access(&mention, None);
                if line.client == RECORDER {
                    if access.bytes > 0 && !indexes.contains_key(&access.id) {
                        unused_copies.insert(
                            access.id,
                            Version::new(access.bytes, access.micros, access.ttl_ms),
                        );
                    }
                    continue;
                }

                let index = *indexes.entry(access.id).or_insert_with(|| {
                    keys.push(Key {
                        copy: unused_copies.remove(&access.id),
                        ..Key::default()
                    });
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
                requests.extend(fills.push(KeyAccess {
                    id: index as u64,
                    ..access
                }));
            }
        }
        requests.extend(fills.finish());
        ensure!(
            100 * decoder.ignored <= uses as u64,
            "no verdict: a replay would not be faithful, because {} commands are unknown or affect a whole database",
            decoder.ignored
        );

        let idle = unused_copies
            .into_values()
            .filter(|copy| copy.expire_time.is_none());
        keys.extend(idle.take(IDLE_KEYS_MAX).map(|copy| Key {
            copy: Some(copy),
            ..Key::default()
        }));
        Ok(Self {
            requests,
            keys,
            is_from_record,
        })
    }

    /// The caption for the `steps`, whose values are `factor` times larger than recorded.
    fn description(&self, steps: &[Step], factor: u32, evicted: Option<u64>) -> String {
        let ends = self.requests.first().zip(self.requests.last());
        let mut text = format!(
            "{:.0} s of the recording: {} cache entries and {} irreplaceable keys",
            ends.map_or(0, |(first, last)| last.micros.saturating_sub(first.micros)) as f64 / 1e6,
            self.count(Evidence::Refilled),
            self.count(Evidence::Permanent)
        );
        let stores_ttl =
            |step: &&Step| matches!(step.action, Action::Store(object) if object.expiry.is_some());
        let with_ttl: HashSet<u32> = steps
            .iter()
            .filter(stores_ttl)
            .map(|step| step.key)
            .collect();
        if !with_ttl.is_empty() {
            text += &format!(
                " ({} with a TTL, which volatile-* may evict)",
                with_ttl.len()
            );
        }

        text += ". Strings stand in for the values";
        if factor > 1 {
            text += &format!(", made {factor} times larger because there is too little data");
        }
        text += ".";

        match evicted {
            None if self.is_from_record => text + TRUNCATED,
            None | Some(0) => text,
            Some(_) => {
                text + " The recorded server was evicting, so updated sessions look like cache entries."
            }
        }
    }

    fn count(&self, evidence: Evidence) -> usize {
        self.keys
            .iter()
            .filter(|key| key.evidence == evidence)
            .count()
    }

    /// MONITOR shows no replies, so a read with a write after it counts as a miss, unless the key must still exist, as
    /// when a session is updated. That is unknown if the recorded server has `evicted` keys.
    fn gather_evidence(&mut self, evicted: u64) {
        let mut states = Vec::from_iter(self.keys.iter().map(|key| (key.copy, 0)));
        for request in &self.requests {
            let index = key_of(request) as usize;
            let (key, (current, reads)) = (&mut self.keys[index], &mut states[index]);
            match (request.op, Version::after(request)) {
                (Op::Delete, _) => *current = None,
                (Op::Replace, changed) => *current = changed,
                (_, None) => {
                    *reads += 1;
                    key.is_reused |= *reads >= REUSED_READS;
                }
                (_, Some(new)) => {
                    let old = current
                        .replace(new)
                        .filter(|old| old.expire_time.is_none_or(|end| end > new.written));
                    let has_missed = request.is_recomputed() && (old.is_none() || evicted > 0);
                    let is_repeated = old.is_some_and(|old| {
                        old.bytes == new.bytes && new.written <= old.written + STAMPEDE_MICROS
                    });
                    key.evidence = key.evidence.max(if has_missed || is_repeated {
                        Evidence::Refilled
                    } else {
                        Evidence::Permanent
                    });

                    // The reads so far may have been polls for a key that did not exist yet.
                    key.is_reused &= key.copy.or(key.first_write).is_some();
                    key.first_write.get_or_insert(new);
                    *reads = 0;
                }
            }
        }
    }

    /// Decides on the keys whose own evidence is not enough, by looking at the others.
    fn classify(&mut self) {
        let refilled = self
            .keys
            .iter()
            .filter(|key| key.evidence == Evidence::Refilled);
        let refills = Vec::from_iter(refilled.filter_map(|key| key.first_write));
        let reused = self
            .keys
            .iter()
            .filter(|key| key.is_reused && key.evidence != Evidence::Permanent);
        let is_cache = refills.len().min(reused.count()) >= CACHE_KEYS_MIN;
        let with_ttl = refills.iter().filter(|refill| refill.expire_time.is_some());
        let entries_have_ttls = 2 * with_ttl.count() > refills.len();

        let mut examples = refills.iter().copied().cycle();
        for key in &mut self.keys {
            let is_unlike_entries = key
                .copy
                .is_some_and(|copy| !is_cache || (entries_have_ttls && copy.expire_time.is_none()));
            match key.evidence {
                Evidence::Refilled if !is_cache => key.evidence = Evidence::Permanent,
                Evidence::NeverWritten if is_unlike_entries => key.evidence = Evidence::Permanent,
                // The popular entries of a warm cache are only read.
                Evidence::NeverWritten if is_cache => {
                    key.evidence = Evidence::Refilled;
                    key.first_write = examples.next();
                }
                _ => {}
            }
        }
    }

    fn steps(&self) -> Vec<Step> {
        let start = self.requests.first().map_or(0, |first| first.micros);
        let object_of = |version: Version| Object {
            bytes: version.bytes,
            expiry: version
                .expire_time
                .and_then(|end| u32::try_from(end.saturating_sub(start) / 1_000_000).ok()),
        };

        let mut steps = Vec::new();
        let mut expire_times = BinaryHeap::new();
        for (number, key) in (0..).zip(&self.keys) {
            let Some(copy) = key.copy else { continue };
            expire_times.extend(copy.expire_time.map(|time| Reverse((time, number))));
            if key.evidence == Evidence::Permanent {
                steps.push(Action::Store(object_of(copy)).on(number));
            }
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
            let object = versions[key as usize].map(object_of).unwrap_or_default();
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The actions for the `commands`, which are ten seconds apart unless a comma joins them. `entries` other keys are refilled.
    fn actions(entries: usize, commands: &str) -> Result<String> {
        let others =
            (0..entries).map(|key| format!("GET {key},SET {key} v,MGET {key} {key} {key}"));
        let mut text = String::new();
        for (group, tens) in commands
            .split(';')
            .map(str::to_owned)
            .chain(others)
            .zip(1..)
        {
            for command in group.split(',') {
                let client = if command.starts_with("RESTORE") {
                    RECORDER
                } else {
                    "lua"
                };
                text += &format!(
                    "{tens}0.000000 [0 {client}] \"{}\"\n",
                    command.replace(' ', "\" \"")
                );
            }
        }

        let steps = derive(text.as_bytes(), REQUESTS, None)?.steps;
        let own = steps.iter().filter(|step| step.key == 0);
        let names = own.map(|step| {
            format!("{:?}", step.action)
                .split('(')
                .take(1)
                .collect::<String>()
        });
        Ok(Vec::from_iter(names).join(" "))
    }

    #[test]
    fn only_what_the_application_recomputes_is_refilled() {
        for (entries, commands, expected) in [
            (20, "GET page,SET page v;GET page", "Lookup Lookup"),
            (
                20,
                "GET page,SETEX page 5 v;GET page,SET page w",
                "Lookup Delete Lookup",
            ),
            (20, "GET popular", "Lookup"),
            (20, "RESTORE page 15000 v;GET page", "Lookup Delete"),
            (
                20,
                "RESTORE cart 0 v;GET cart,SET cart w",
                "Store Check Store",
            ),
            (20, "SET version 1;GET version", "Check Store Read"),
            (
                20,
                "GET session,SET session a;GET session,SET session b",
                "Check Store Check Store",
            ),
            (20, "LLEN queue,LPUSH queue job", "Check Store"),
            (0, "GET lock,SETEX lock 99 v;DEL lock", "Check Store Delete"),
        ] {
            assert_eq!(actions(entries, commands).unwrap(), expected, "{commands}");
        }
    }

    #[test]
    fn caption_counts_the_ttls_and_reports_a_missing_end_mark() {
        let text = r#"1.000000 [0 recorder] "RESTORE" "queue" "0" "v"
2.000000 [0 lua] "SETEX" "result" "99" "v"
"#;
        for evicted in [None, Some(0)] {
            let caption = derive(text.as_bytes(), REQUESTS, evicted)
                .unwrap()
                .description;
            assert!(
                caption.contains("2 irreplaceable keys (1 with a TTL"),
                "{caption}"
            );
            assert_eq!(caption.contains(TRUNCATED), evicted.is_none(), "{caption}");
        }
    }

    #[test]
    fn recording_that_cannot_be_followed_gets_no_verdict() {
        for commands in ["GET a", "SET a v;FLUSHALL"] {
            let error = actions(0, commands).unwrap_err().to_string();
            assert!(error.starts_with("no verdict"), "{error}");
        }
    }
}

//! Compares forecasts with a plain LRU cache that serves the same traffic.

use std::collections::{BTreeMap, HashMap, HashSet};

use dovetail_base::DbIndex;
use dovetail_engine::core::{KeyAccess, KeyUse};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use xxhash_rust::xxh3::xxh3_64;

use super::cache::{Cache, Directive};
use super::forecast::{self, Certainty, Forecast, PRESENT, Verdict};
use super::idle::{Fate, Resident};
use super::observation::Observation;
use crate::report::advice;
use crate::trace::monitor::Misses;

const KEY_BYTES: u32 = 64 << 10;
const POLICY: &str = "allkeys-exact-lru";

/// The reads of an application. The observation begins after `unobserved` of them.
struct Traffic {
    keys: Vec<u64>,
    unobserved: usize,
}

impl Traffic {
    /// Low keys are more popular.
    fn skewed(keys: u64, unobserved: usize, observed: usize) -> Self {
        let mut random = SmallRng::seed_from_u64(5);
        let mut key = || (0..3).fold(keys, |end, _| random.random_range(0..end) + 1);
        let keys = (0..unobserved + observed).map(|_| key()).collect();
        Self { keys, unobserved }
    }

    /// Whether each observed read hits in an LRU cache of `capacity` keys.
    fn hits(&self, capacity: usize) -> Vec<bool> {
        let (mut by_key, mut by_time) = (HashMap::new(), BTreeMap::new());
        let mut hits = Vec::new();
        for (time, &key) in self.keys.iter().enumerate() {
            let last_time = by_key.insert(key, time);
            hits.push(last_time.is_some_and(|last| by_time.remove(&last).is_some()));
            by_time.insert(time, key);
            if by_time.len() > capacity {
                by_time.pop_first();
            }
        }
        hits.split_off(self.unobserved)
    }

    /// The miss ratio of the second half of the observation, in percent.
    fn misses(&self, capacity: usize) -> f64 {
        let hits = self.hits(capacity);
        let counted = &hits[hits.len() / 2..];
        100.0 * counted.iter().filter(|&&is_hit| !is_hit).count() as f64 / counted.len() as f64
    }

    /// Reads 500 keys in turn. In a cache of 400, LIRS is far better than LRU.
    fn looping() -> Self {
        Self {
            keys: (0..500).cycle().take(6000).collect(),
            unobserved: 1000,
        }
    }

    /// What the idle times would show in a cache of `capacity` keys.
    fn residents(&self, capacity: usize) -> Vec<Resident> {
        let (before, observed) = self.keys.split_at(self.unobserved);
        let used: HashSet<_> = observed.iter().collect();
        let mut seen = HashSet::new();
        let cached = before.iter().rev().filter(|&key| seen.insert(key));
        let resident = |key| Resident {
            bytes: KEY_BYTES.into(),
            lifetime: 1.0,
            fate: if used.contains(key) {
                Fate::Used
            } else {
                Fate::Idle
            },
        };
        cached.take(capacity).map(resident).collect()
    }

    /// What Dovetail would report about one in `one_in` keys, in a cache of `capacity` keys.
    fn observe(&self, capacity: usize, one_in: u64) -> Observation {
        let mut observation = Observation::new(Misses::Reported);
        observation.one_in = one_in;
        observation.add_totals(0, Some(0));
        let mut misses = 0;
        let reads = self.keys[self.unobserved..].iter().zip(self.hits(capacity));
        for (number, (key, is_hit)) in (1..).zip(reads) {
            let access = |kind, bytes| KeyAccess {
                id: KeyAccess::id_of(DbIndex(0), xxh3_64(&key.to_le_bytes())),
                micros: number * 10_000,
                bytes,
                ttl_ms: 0,
                kind,
            };
            observation.add(access(KeyUse::Read, if is_hit { KEY_BYTES } else { 0 }));
            if !is_hit {
                misses += 1;
                observation.add(access(KeyUse::Write, KEY_BYTES));
            }
            if number % 100 == 0 {
                observation.add_totals(number, Some(misses));
            }
        }
        observation
    }
}

/// A cache for `capacity` keys, on a server that has only exact LRU and `others`.
fn cache(capacity: u64, others: &[&str]) -> Cache {
    let mut cache =
        Cache::assumed(capacity * u64::from(KEY_BYTES), POLICY).expect("a valid policy");
    cache.fixed = 0;
    cache
        .known_policies
        .retain(|name| others.contains(&name.as_str()));
    cache
}

/// Replaces each fill with some accesses, as another application would make them.
fn rewrite_fills(observation: &mut Observation, rewrite: impl Fn(KeyAccess) -> Vec<KeyAccess>) {
    let accesses = observation
        .accesses
        .iter()
        .flat_map(|&access| match access.kind {
            KeyUse::Write => rewrite(access),
            _ => vec![access],
        });
    observation.accesses = accesses.collect();
}

/// The advice in one line. Panics if it has a command.
fn text_without_command(forecast: &Forecast) -> String {
    let text = advice::text(forecast, None).replace('\n', " ");
    assert!(!text.contains("CONFIG SET"), "{text}");
    text
}

fn last_line(forecast: &Forecast) -> String {
    let text = advice::text(forecast, None);
    text.lines().last().unwrap_or_default().trim().to_owned()
}

#[test]
fn sample_predicts_other_sizes_within_its_stated_error() {
    let traffic = Traffic::skewed(20_000, 10_000, 40_000);
    let forecast = forecast::of(cache(1600, &[]), &traffic.observe(1600, 4)).unwrap();
    for (size, capacity) in [(1, 800), (2, 1600), (3, 3200)] {
        let Certainty::Within(error) = forecast.sizes[size].certainty else {
            panic!("{:?}", forecast.sizes[size]);
        };
        let (predicted, real) = (
            forecast.curves[0].misses[size].unwrap(),
            traffic.misses(capacity),
        );
        let gap = (predicted - real).abs();
        assert!(
            gap <= error && gap <= 2.0 && error < 8.0,
            "{predicted} +/- {error}, not {real}"
        );
    }
    assert_eq!(forecast.verdict, Verdict::Keep);
    assert!(advice::chart(&forecast).unwrap().starts_with("<svg"));
}

#[test]
fn loop_gets_a_policy_that_survives_it() {
    let traffic = Traffic::looping();
    let cache = cache(400, &["allkeys-lirs", "allkeys-clock", "volatile-lirs"]);
    let forecast = forecast::of(cache, &traffic.observe(400, 1)).unwrap();
    assert_eq!(
        forecast.curves.len(),
        3,
        "a volatile policy is no candidate"
    );
    assert_eq!(
        last_line(&forecast),
        "CONFIG SET maxmemory-policy allkeys-lirs"
    );
}

#[test]
fn cache_full_of_dead_keys_gets_figures_but_no_lower_limit() {
    // Every other read is for one of 50 keys, and the others never repeat.
    let keys = (0..8000).map(|at| if at % 2 == 0 { at % 100 } else { 100 + at });
    let traffic = Traffic {
        keys: keys.collect(),
        unobserved: 2000,
    };
    let forecast = forecast::of(cache(800, &[]), &traffic.observe(800, 1)).unwrap();
    let misses = &forecast.curves[0].misses;
    assert!((misses[0].unwrap() - misses[PRESENT].unwrap()).abs() < 0.1);
    assert!(text_without_command(&forecast).contains(" 50/s "));
}

#[test]
fn cache_that_is_not_full_keeps_its_policy() {
    let traffic = Traffic::looping();
    let mut cache = cache(400, &["allkeys-lirs"]);
    cache.maxmemory *= 10;
    let forecast = forecast::of(cache, &traffic.observe(400, 1)).unwrap();
    assert_eq!(forecast.verdict, Verdict::Keep);
}

#[test]
fn server_that_stores_nothing_after_a_miss_is_no_cache() {
    let mut observation = Traffic::skewed(5000, 2000, 4000).observe(800, 1);
    rewrite_fills(&mut observation, |fill| {
        vec![KeyAccess {
            id: fill.micros,
            ..fill
        }]
    });
    let forecast = forecast::of(cache(800, &[]), &observation).unwrap();
    assert_eq!(forecast.verdict, Verdict::NothingRecomputed);
    assert!(text_without_command(&forecast).contains("sessions or jobs"));
}

#[test]
fn better_policy_is_recommended_only_if_it_cannot_evict_sessions() {
    let with_sessions = |ttl_ms| {
        let mut observation = Traffic::looping().observe(400, 1);
        rewrite_fills(&mut observation, |fill| {
            let session = KeyAccess {
                id: fill.id % 4,
                ttl_ms,
                ..fill
            };
            vec![
                KeyAccess {
                    ttl_ms: 3_600_000,
                    ..fill
                },
                session,
            ]
        });
        let mut cache = cache(400, &["volatile-lirs"]);
        cache.policy = "volatile-exact-lru".to_owned();
        forecast::of(cache, &observation).unwrap()
    };
    assert_eq!(with_sessions(0).verdict, Verdict::Change(1));

    let text = text_without_command(&with_sessions(3_600_000));
    assert!(text.contains("volatile-lirs"), "{text}");
    assert!(
        text.contains("0.25 MB, or 1% of the memory") && text.contains("protected database"),
        "{text}"
    );
}

#[test]
fn no_command_takes_noeviction_from_a_database() {
    let observation = Traffic::skewed(5000, 2000, 8000).observe(400, 1);
    for (policy, directive, verdict) in [
        ("noeviction", Directive::ForServer, Verdict::Risky),
        (POLICY, Directive::PerDatabase, Verdict::Change(1)),
    ] {
        let mut cache = cache(400, &["allkeys-lirs"]);
        (cache.policy, cache.directive) = (policy.to_owned(), directive);
        let forecast = forecast::of(cache, &observation).unwrap();
        assert_eq!(forecast.verdict, verdict);
        text_without_command(&forecast);
    }
}

#[test]
fn growth_towards_the_limit_gets_a_warning_even_without_reads() {
    let text = |used, growth| {
        let mut cache = cache(400, &[]);
        cache.policy = "noeviction".to_owned();
        (cache.maxmemory, cache.used, cache.growth) = (1000, used, growth);
        text_without_command(&forecast::of(cache, &Observation::new(Misses::Reported)).unwrap())
    };
    assert!(text(400, 1.0).contains("within 10 minutes. Then writes will fail"));
    assert!(text(950, 0.0).contains("95% of maxmemory"));
    assert!(!text(400, 0.0).contains("Warning") && !text(400, -1.0).contains("Warning"));
}

#[test]
fn expired_keys_do_not_warm_up_a_cache() {
    let mut observation = Traffic::skewed(100_000, 30_000, 3000).observe(10_000, 1);
    rewrite_fills(&mut observation, |fill| {
        vec![
            fill,
            KeyAccess {
                id: fill.micros,
                bytes: 30 * KEY_BYTES,
                ttl_ms: 20,
                ..fill
            },
        ]
    });
    let forecast = forecast::of(cache(10_000, &[]), &observation).unwrap();
    assert_eq!(forecast.curves[0].misses[..PRESENT], [None, None]);
}

#[test]
fn idle_times_predict_smaller_sizes_without_a_warm_up() {
    for observed in [2000, 6000, 14_000] {
        let traffic = Traffic::skewed(40_000, 50_000, observed);
        let mut observation = traffic.observe(10_000, 1);
        observation.residents = traffic.residents(10_000);
        let forecast = forecast::of(cache(10_000, &[]), &observation).unwrap();
        assert_eq!(forecast.verdict, Verdict::TooShort);
        for (size, capacity) in [(0, 2500), (1, 5000)] {
            let gap = forecast.curves[0].misses[size].unwrap() - traffic.misses(capacity);
            assert!(gap.abs() < 3.0, "{observed} reads, {capacity} keys: {gap}");
        }
    }
}

#[test]
fn keys_that_expire_early_cost_a_smaller_cache_less_and_most_of_them_leave_it_unknown() {
    let traffic = Traffic::skewed(40_000, 50_000, 2000);
    let added_misses = |expiring_tenths| {
        let mut observation = traffic.observe(10_000, 1);
        observation.residents = traffic.residents(10_000);
        for keys in observation.residents.chunks_mut(10) {
            for key in keys.iter_mut().take(expiring_tenths) {
                key.lifetime = 0.5;
            }
        }
        let forecast = forecast::of(cache(10_000, &[]), &observation).unwrap();
        let misses = &forecast.curves[0].misses;
        Some(misses[1]? - misses[PRESENT].unwrap())
    };
    let without_expiry = added_misses(0).unwrap();
    assert!(without_expiry > 10.0);
    // The keys have 80 % of the time to live, but only 60 % of it in the second half.
    assert!((added_misses(4).unwrap() / without_expiry - 0.75).abs() < 0.02);
    assert_eq!(added_misses(6), None);
}

#[test]
fn no_policy_is_recommended_if_the_present_one_spares_a_kind_of_keys() {
    let mut observation = Traffic::looping().observe(400, 1);
    observation.spared_share = 0.02;
    let forecast = forecast::of(cache(400, &["allkeys-lirs"]), &observation).unwrap();
    assert!(text_without_command(&forecast).contains("2% of the keys"));
}

#[test]
fn second_miss_and_read_back_are_no_lookups() {
    let traffic = Traffic::skewed(5000, 2000, 8000);
    let mut observation = traffic.observe(400, 1);
    rewrite_fills(&mut observation, |fill| {
        let read = |bytes| KeyAccess {
            kind: KeyUse::Read,
            bytes,
            ..fill
        };
        vec![read(0), fill, read(KEY_BYTES)]
    });
    for totals in &mut observation.totals {
        let fills = totals.misses.unwrap();
        (totals.reads, totals.misses) = (totals.reads + 2 * fills, Some(2 * fills));
    }

    let forecast = forecast::of(cache(400, &[]), &observation).unwrap();
    assert_eq!(forecast.verdict, Verdict::Keep);
    assert!((forecast.lookup_rate - 100.0).abs() < 1.0);
    assert!((forecast.curves[0].misses[1].unwrap() - traffic.misses(200)).abs() < 1.0);
}

#[test]
fn monitor_recommends_no_policy_if_spare_misses_can_hide_state() {
    let mut observation = Traffic::looping().observe(400, 1);
    observation.misses = Misses::Inferred;
    for totals in &mut observation.totals {
        let spare = totals.reads / 10;
        totals.reads += spare;
        totals.misses = totals.misses.map(|misses| misses + spare);
    }

    let forecast = forecast::of(cache(400, &["allkeys-lirs"]), &observation).unwrap();
    assert_eq!(forecast.verdict, Verdict::StateUnknown);
    assert!(text_without_command(&forecast).contains("no sessions"));

    // A recording has no count of the misses at all.
    for totals in &mut observation.totals {
        totals.misses = None;
    }
    let forecast = forecast::of(cache(400, &["allkeys-lirs"]), &observation).unwrap();
    assert_eq!(forecast.verdict, Verdict::StateUnknown);
}

#[test]
fn hashes_that_are_filled_field_by_field_get_no_figures() {
    for misses in [Misses::Reported, Misses::Inferred] {
        let mut observation = Traffic::looping().observe(400, 1);
        observation.misses = misses;
        rewrite_fills(&mut observation, |fill| {
            let read = KeyAccess {
                kind: KeyUse::Read,
                ..fill
            };
            vec![KeyAccess { bytes: 100, ..fill }, read, read, fill]
        });
        let forecast = forecast::of(cache(400, &[]), &observation).unwrap();
        assert_eq!(forecast.verdict, Verdict::Updates);
        assert!(!text_without_command(&forecast).contains("(now)"));
    }
}

#[test]
fn short_observation_gives_no_advice_and_no_guess() {
    let traffic = Traffic::skewed(100_000, 30_000, 3000);
    let forecast =
        forecast::of(cache(10_000, &["allkeys-lfu"]), &traffic.observe(10_000, 1)).unwrap();
    assert_eq!(forecast.verdict, Verdict::TooShort);
    let known =
        |curve: usize| Vec::from_iter(forecast.curves[curve].misses.iter().map(Option::is_some));
    assert_eq!(known(0), [false, false, true, false, false]);
    assert_eq!(known(1), [false; 5]);
    assert!((forecast.curves[0].misses[PRESENT].unwrap() - traffic.misses(10_000)).abs() < 0.5);
    assert!(
        last_line(&forecast).ends_with("minutes."),
        "{}",
        last_line(&forecast)
    );

    let few_reads = Traffic::skewed(100, 0, 200).observe(400, 1);
    let forecast = forecast::of(cache(400, &[]), &few_reads).unwrap();
    assert_eq!(forecast.verdict, Verdict::FewReads);
}

#[test]
fn server_that_behaves_unlike_the_model_gets_no_table() {
    let traffic = Traffic::skewed(5000, 2000, 8000);
    let forecast = forecast::of(cache(1200, &[]), &traffic.observe(300, 1)).unwrap();
    assert!(matches!(forecast.verdict, Verdict::Misfit(_)));
    let text = advice::text(&forecast, None);
    assert!(
        text.contains("No advice") && !text.contains("(now)"),
        "{text}"
    );
    assert_eq!(advice::chart(&forecast), None);
}

#[test]
fn idle_time_of_a_peer_counts_only_in_whole_seconds() {
    let traffic = Traffic::skewed(5000, 0, 8000);
    let mut observation = traffic.observe(400, 1);
    observation
        .accesses
        .iter_mut()
        .for_each(|access| access.micros /= 100);
    for totals in &mut observation.totals {
        (totals.micros, totals.misses) = (totals.micros / 100, None);
    }

    let misses = |is_dovetail| {
        let mut cache = cache(400, &[]);
        (cache.policy, cache.is_dovetail) = ("allkeys-lru".to_owned(), is_dovetail);
        forecast::of(cache, &observation).unwrap().curves[0].misses[PRESENT].unwrap()
    };
    assert!(
        misses(false) > misses(true) + 1.0,
        "{} {}",
        misses(false),
        misses(true)
    );
}

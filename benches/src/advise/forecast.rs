//! Simulates the observed traffic with each policy and size, estimates the error, and chooses the settings to recommend.
//!
//! The first half of the reads warms up the simulated caches, and the second half counts. Only a miss after which the
//! application stores the value counts as one. A miss ratio is the number of sampled misses, scaled up, divided by the
//! lookups of *all* keys. So it hardly matters whether the few hottest keys are in the sample (the correction of SHARDS,
//! Waldspurger et al., FAST 2015).
//!
//! The only change that is ever recommended is from one evicting policy to another, and only if no state is at risk.

use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context as _, Result};
use dovetail_engine::core::KeyAccess;
use dovetail_seam::eviction::{NO_EVICTION, Scope};

use super::cache::bytes;
pub(crate) use super::cache::{Cache, Directive};
use super::idle::{self, Resident};
use super::observation::Observation;
use super::traffic::{self, StateKeys, Work};
use crate::benchmarks::miss_ratio::replay::{Outcome, Settings};
use crate::parameters::rounded_down;
use crate::trace::monitor::{Misses, Observed};
use crate::trace::{Op, Trace};

/// The simulated sizes, as multiples of the present one.
const FACTORS: [f64; 5] = [0.25, 0.5, 1.0, 2.0, 4.0];
/// The index of the present size.
pub(crate) const PRESENT: usize = 2;

/// The sample is split into this many groups of keys, whose differences show the sampling error.
const GROUPS: u32 = 8;
/// The 97.5th percentile of Student's t for [`GROUPS`] values.
const STUDENT_T: f64 = 2.365;
/// The fewest sampled reads that must count.
const FEWEST_READS: usize = 200;
/// The fewest sampled keys that a simulated cache must have room for.
const FEWEST_KEYS: f64 = 100.0;
/// How far off [`Cache::fixed`] can be, because of buffers that come and go. It matters only in a cache of a few MB.
const FIXED_BYTES_ERROR: f64 = 256.0 * 1024.0;

/// These are in percentage points. The least error is what the simulation gets wrong even without sampling.
const LEAST_ERROR: f64 = 0.5;
/// The most that a short observation may leave open in a figure that is shown.
const OPEN_MAX: f64 = 2.0;
/// The same as a share of the present misses, because two points are a lot for a cache that hardly misses.
const OPEN_SHARE_MAX: f64 = 0.2;
/// If the simulation of the present settings is further than this from the server's own figure, there is no advice.
const MISFIT_MAX: f64 = 5.0;
/// If more than this share of the values is stored after a hit instead of a miss, there are no figures.
const UPDATES_MAX: f64 = 1.0 / 3.0;
/// What the idle times get wrong, because the server's LRU is approximate and its clock is coarse.
const IDLE_ERROR: f64 = 1.5;
/// If more than this share of the keys expires during the observation, the idle times predict nothing.
const EXPIRING_MAX: f64 = 0.5;
/// A difference between two miss ratios matters if it is at least this large, and at least [`RELATIVE_GAIN`] of them.
const LEAST_GAIN: f64 = 0.1;
const RELATIVE_GAIN: f64 = 0.03;

/// How far the user can trust the predictions for one size.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Certainty {
    /// The miss ratios are within this many percentage points, with a confidence of about 95 %.
    Within(f64),
    /// The observation was too short to fill a cache of this size.
    TooShort,
    /// The memory holds no keys, or too few to simulate.
    TooSmall,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub(crate) maxmemory: u64,
    pub(crate) certainty: Certainty,
    /// About how long an observation must be to warm up a cache of this size; `None` if this one was long enough.
    pub(crate) seconds_needed: Option<f64>,
}

#[derive(Clone, Debug)]
pub(crate) struct Curve {
    pub(crate) policy: String,
    /// The miss ratio in percent at each size, if it is known.
    pub(crate) misses: Vec<Option<f64>>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Verdict {
    /// Use the policy of the curve with this index.
    Change(usize),
    /// No other policy is clearly better.
    Keep,
    /// Another policy might evict keys that the application cannot recompute.
    Risky,
    /// Another policy would hit more often, but MONITOR cannot show whether the cache holds state.
    StateUnknown,
    /// Another policy would hit more often, but the present one has spared this share of the keys, which may be state.
    Spared(f64),
    /// The sample has too few reads of keys that may be evicted.
    FewReads,
    /// No miss was followed by a write.
    NothingRecomputed,
    /// Many writes follow a hit, so a key is not what the application recomputes.
    Updates,
    /// The observation was too short to compare the policies.
    TooShort,
    /// The simulation of the present settings has this miss ratio, which is far from the real one.
    Misfit(f64),
}

/// The keys that the application has written without a preceding miss, such as sessions and jobs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct State {
    /// The most memory that those have taken which could be told from cache entries.
    pub(crate) bytes: u64,
    /// Whether the scope of the policy includes any of them.
    pub(crate) is_in_scope: bool,
}

#[derive(Debug)]
pub(crate) struct Forecast {
    pub(crate) cache: Cache,
    pub(crate) seconds: f64,
    /// The reads of all keys in the whole observation.
    pub(crate) reads: u64,
    pub(crate) one_in: u64,
    /// The server's own miss ratio in percent, for the reads that count; `None` for a recording.
    pub(crate) real_misses: Option<f64>,
    /// The lookups per second, to which all miss ratios refer.
    pub(crate) lookup_rate: f64,
    pub(crate) state: Option<State>,
    /// Empty if the verdict allows no figures, like `curves`.
    pub(crate) sizes: Vec<Size>,
    /// The first is that of [`Cache::baseline`].
    pub(crate) curves: Vec<Curve>,
    pub(crate) verdict: Verdict,
}

/// The observed requests of some keys, ready to be replayed.
struct Miniature {
    trace: Trace,
    /// The trace has one in this many keys.
    one_in: f64,
    settings: Settings,
}

/// The reads of a key that the server had before the observation began are misses in a simulation that has not seen the
/// key yet. That is right if the simulated cache has filled since. These are the other cases, in percent of all reads.
#[derive(Clone, Copy, Debug, Default)]
struct FirstReads {
    /// They would hit, because they have hit in the real cache, which is no larger.
    hits: f64,
    /// They might hit or miss.
    open: f64,
}

struct Model<'a> {
    cache: &'a Cache,
    /// The requests for the keys that may be evicted.
    requests: Vec<Observed>,
    /// The requests up to this time only warm up the caches.
    warm_up_end: u64,
    one_in: u64,
    /// The memory of all keys that the requests stand for, after each request.
    live_bytes: Vec<f64>,
    /// The lookups of all keys after the warm-up.
    lookups: f64,
    /// The miss ratio that the keys add which are never evicted.
    permanent_misses: f64,
    seconds: f64,
}

pub(super) fn of(mut cache: Cache, observation: &Observation) -> Result<Forecast> {
    let totals = &observation.totals;
    let first = totals.first().copied().unwrap_or_default();
    let last = totals.last().copied().unwrap_or_default();
    let half = totals.partition_point(|one| one.reads <= first.reads.midpoint(last.reads));
    let middle = totals
        .get(half.saturating_sub(1))
        .copied()
        .unwrap_or_default();

    let one_in = observation.one_in;
    let mut requests = traffic::requests(observation, cache.overhead);
    let whole = Work::between(first, last, &requests, one_in);
    let counted = Work::between(middle, last, &requests, one_in);
    let state_keys = StateKeys::among(&requests);
    let updates = whole.hidden_updates + (state_keys.updates * one_in) as f64;

    cache.notes.extend(observation.notes.iter().cloned());
    let lookups = counted.lookups.max(1.0);
    let mut forecast = Forecast {
        seconds: traffic::span(&requests) as f64 / 1e6,
        reads: last.reads - first.reads,
        one_in,
        real_misses: last.misses.map(|_| 100.0 * counted.recomputed / lookups),
        lookup_rate: 1e6 * lookups / last.micros.saturating_sub(middle.micros).max(1) as f64,
        state: State::of(&state_keys, &requests, whole, cache.scope(), one_in),
        sizes: Vec::new(),
        curves: Vec::new(),
        verdict: Verdict::Keep,
        cache,
    };

    // The trace does not show databases. State is taken to be in the protected ones, whose memory is in `Cache::fixed`.
    if !forecast.cache.protected.is_empty() {
        requests.retain(|request| !state_keys.contains(request));
    }
    let model = Model::new(&forecast.cache, requests, one_in, middle.micros, lookups);
    let counted_reads = model.requests[model.warm_up()..]
        .iter()
        .filter(|request| request.op == Op::Get);
    forecast.verdict = if counted_reads.count() < FEWEST_READS {
        Verdict::FewReads
    } else if whole.recomputed < 1.0 {
        Verdict::NothingRecomputed
    } else if updates > UPDATES_MAX * (updates + whole.recomputed) {
        Verdict::Updates
    } else {
        let (mut sizes, mut curves) = model.simulate(&forecast.cache.candidates())?;
        if let Some(simulated) = calibrate(&mut sizes, &mut curves, forecast.real_misses) {
            Verdict::Misfit(simulated)
        } else {
            model.use_idle_times(&observation.residents, whole, &mut sizes, &mut curves)?;
            (forecast.sizes, forecast.curves) = (sizes, curves);

            let may_hide_state =
                observation.misses == Misses::Inferred && whole.may_have_spare_misses;
            match model.verdict(&forecast)? {
                Verdict::Change(_) if may_hide_state => Verdict::StateUnknown,
                Verdict::Change(_) if observation.spared_share > 0.0 => {
                    Verdict::Spared(observation.spared_share)
                }
                verdict => verdict,
            }
        }
    };
    Ok(forecast)
}

impl State {
    /// `None` if there is no sign of state.
    fn of(
        keys: &StateKeys,
        requests: &[Observed],
        work: Work,
        scope: Scope,
        one_in: u64,
    ) -> Option<Self> {
        let is_hidden = work.hidden_updates > 0.0;
        if keys.has_ttl.is_empty() && !is_hidden {
            return None;
        }
        let bytes = traffic::live_bytes(requests.iter().filter(|request| keys.contains(request)));
        Some(Self {
            bytes: one_in * bytes.into_iter().max().unwrap_or(0),
            is_in_scope: is_hidden
                || scope == Scope::AllKeys
                || keys.has_ttl.values().any(|&has_ttl| has_ttl),
        })
    }
}

/// Scales all miss ratios so that the present settings get the server's own. This removes most of the error of the sample
/// and of the memory model, which all sizes and policies share. Returns the simulated figure if it is too far off for that.
fn calibrate(sizes: &mut [Size], curves: &mut [Curve], real: Option<f64>) -> Option<f64> {
    let (simulated, real) = curves[0].misses[PRESENT].zip(real)?;
    let gap = (simulated - real).abs();
    let sampling_error = match sizes[PRESENT].certainty {
        Certainty::Within(points) => points,
        Certainty::TooShort | Certainty::TooSmall => 0.0,
    };
    if gap > MISFIT_MAX + sampling_error {
        return Some(simulated);
    }

    // Far above the present miss ratio, a factor would exaggerate the correction.
    for misses in curves
        .iter_mut()
        .flat_map(|curve| &mut curve.misses)
        .flatten()
    {
        let weight = if *misses < simulated {
            *misses / simulated
        } else {
            1.0
        };
        *misses = (*misses + weight * (real - simulated)).clamp(0.0, 100.0);
    }
    for size in sizes {
        if let Certainty::Within(points) = &mut size.certainty {
            *points = points.max(gap);
        }
    }
    None
}

impl<'a> Model<'a> {
    fn new(
        cache: &'a Cache,
        mut requests: Vec<Observed>,
        one_in: u64,
        warm_up_end: u64,
        lookups: f64,
    ) -> Self {
        // A miss without a fill costs the application the same at any size.
        requests.retain(|request| request.op != Op::Get || request.bytes > 0);

        // A `volatile-` policy keeps the keys without a TTL at any size, and their memory is part of `Cache::fixed`.
        let mut permanent_misses = 0;
        if cache.scope() == Scope::Volatile {
            let with_ttl = requests.iter().filter(|request| request.ttl_ms > 0);
            let evictable: HashSet<u64> = with_ttl.map(|request| request.id).collect();
            let counted = requests
                .iter()
                .filter(|request| request.micros > warm_up_end);
            permanent_misses = counted
                .filter(|read| read.has_missed && !evictable.contains(&read.id))
                .count();
            requests.retain(|request| evictable.contains(&request.id));
        }

        let live_bytes = traffic::live_bytes(&requests).into_iter();
        Self {
            cache,
            warm_up_end,
            one_in,
            live_bytes: live_bytes.map(|bytes| (bytes * one_in) as f64).collect(),
            lookups,
            permanent_misses: 100.0 * permanent_misses as f64 * one_in as f64 / lookups,
            seconds: traffic::span(&requests) as f64 / 1e6,
            requests,
        }
    }

    /// The number of requests that only warm up the caches.
    fn warm_up(&self) -> usize {
        self.requests
            .partition_point(|request| request.micros <= self.warm_up_end)
    }

    /// The number of requests before an empty cache of `room` bytes is full.
    fn requests_to_fill(&self, room: f64) -> usize {
        self.live_bytes
            .iter()
            .take_while(|&&bytes| bytes < room)
            .count()
    }

    /// See [`Size::seconds_needed`]. Infinite if the keys expire as fast as they come.
    fn seconds_needed(&self, room: f64) -> Option<f64> {
        let warm_up = self.warm_up();
        if self.requests_to_fill(room) < warm_up {
            return None;
        }
        // The popular keys all appear at once, so only the second half shows how fast the rest of the cache fills.
        let (middle, end) = (self.live_bytes[warm_up], *self.live_bytes.last()?);
        Some(self.seconds * (1.0 + (room - middle).max(1.0) / (end - middle).max(0.0)))
    }

    /// The bytes for keys and for the policy's own data, at the size with this index.
    fn room(&self, size: usize) -> f64 {
        FACTORS[size] * self.cache.memory as f64 - self.cache.fixed as f64
    }

    /// The miniature of group `group` out of `groups`; `None` if it has no read.
    fn miniature(&self, group: u32, groups: u32) -> Result<Option<Miniature>> {
        let ids_per_group = u128::from(KeyAccess::highest_id(self.one_in) / u64::from(groups)) + 1;
        let is_in_group =
            |request: &&Observed| u128::from(request.id) / ids_per_group == u128::from(group);
        let requests = self.requests.iter().filter(is_in_group);
        let warm_up = requests
            .clone()
            .take_while(|request| request.micros <= self.warm_up_end)
            .count();
        if !requests
            .clone()
            .skip(warm_up)
            .any(|request| request.op == Op::Get)
        {
            return Ok(None);
        }

        let trace = Trace::of_observed(requests.copied())?;
        let settings = Settings {
            rate: rounded_down(trace.stats.requests as f64 / self.seconds.max(1e-3)).max(1),
            warm_up: warm_up as u64,
            ..self.cache.settings
        };
        Ok(Some(Miniature {
            trace,
            one_in: self.one_in as f64 * f64::from(groups),
            settings,
        }))
    }

    /// Replays a miniature of a cache with `room` bytes for keys.
    fn replay(&self, miniature: &Miniature, policy: &str, room: f64) -> Result<Outcome> {
        let capacity = bytes(room / miniature.one_in).max(1);
        let policy = self.cache.simulated(policy)?;
        policy.replay(&miniature.trace, capacity, &miniature.settings, 1)
    }

    /// The miss ratio of all keys, in percent, that the outcome of a miniature stands for.
    fn misses(&self, miniature: &Miniature, outcome: &Outcome) -> f64 {
        100.0 * outcome.fills as f64 * miniature.one_in / self.lookups
    }

    /// The share of the room that a policy leaves to the keys. The rest holds its queues and sketches.
    fn share_for_keys(&self, whole: &Miniature, policy: &str) -> Result<f64> {
        if !self.cache.is_dovetail {
            return Ok(1.0);
        }
        let room = self.room(PRESENT).max(1.0);
        let cost = self.replay(whole, policy, room)?.cost;
        Ok(room / (room + cost.map_or(0.0, |cost| cost.bytes as f64 * whole.one_in)))
    }

    /// The estimates of the miss ratio from each group of keys alone.
    fn misses_by_group(
        &self,
        groups: &[Option<Miniature>],
        policy: &str,
        room: f64,
    ) -> Result<Vec<f64>> {
        in_parallel(groups, |group| match group {
            Some(group) => Ok(self.misses(group, &self.replay(group, policy, room)?)),
            None => Ok(0.0),
        })
    }

    /// The groups of the sample; none if it has all keys.
    fn groups(&self) -> Result<Vec<Option<Miniature>>> {
        let count = if self.one_in > 1 { GROUPS } else { 0 };
        (0..count)
            .map(|group| self.miniature(group, GROUPS))
            .collect()
    }

    /// Half of the confidence interval of the mean of the groups' `values`.
    fn margin(&self, values: &[f64]) -> f64 {
        if values.is_empty() {
            return 0.0;
        }
        let count = values.len() as f64;
        let mean = values.iter().sum::<f64>() / count;
        let variance = values
            .iter()
            .map(|value| (value - mean).powi(2))
            .sum::<f64>()
            / (count - 1.0);
        let unsampled_share = 1.0 - 1.0 / self.one_in as f64;
        STUDENT_T * (variance / count * unsampled_share).sqrt()
    }

    fn first_reads(&self, size: usize) -> FirstReads {
        let percent = 100.0 * self.one_in as f64 / self.lookups;
        let until_full = &self.requests[..self.requests_to_fill(self.room(size))];
        let counted = until_full.iter().skip(self.warm_up());
        let mut reads = FirstReads::default();
        for read in counted.filter(|request| request.is_first && request.op == Op::Get) {
            match read.has_missed {
                false if size >= PRESENT => reads.hits += percent,
                false => reads.open += percent,
                // A larger cache might not have evicted the key before the observation began.
                true if size > PRESENT && self.cache.has_evicted => reads.open += percent,
                true => {}
            }
        }
        reads
    }

    /// The error that comes from the sample and from the estimate of the memory that holds no keys.
    fn error(&self, whole: &Miniature, groups: &[Option<Miniature>], room: f64) -> Result<f64> {
        let policy = self.cache.baseline();
        let sampling = self.margin(&self.misses_by_group(groups, policy, room)?);
        let both = in_parallel(&[room, room + FIXED_BYTES_ERROR], |&room| {
            Ok(self.misses(whole, &self.replay(whole, policy, room)?))
        })?;
        Ok(LEAST_ERROR.hypot(sampling).hypot(both[0] - both[1]))
    }

    fn simulate(&self, policies: &[String]) -> Result<(Vec<Size>, Vec<Curve>)> {
        let whole = self
            .miniature(0, 1)?
            .context("no read follows the warm-up")?;
        let groups = self.groups()?;
        let mean_bytes = whole.trace.footprint() as f64 / whole.trace.distinct() as f64;

        let misses = self.requests[self.warm_up()..]
            .iter()
            .filter(|read| read.has_missed);
        let misses = 100.0 * misses.count() as f64 * whole.one_in / self.lookups;
        let open_max = OPEN_MAX.min(OPEN_SHARE_MAX * misses);

        let mut sizes = Vec::new();
        let mut first_reads = Vec::new();
        for (size, factor) in FACTORS.into_iter().enumerate() {
            let room = self.room(size);
            let first = self.first_reads(size);
            let certainty = if room < FEWEST_KEYS * mean_bytes * whole.one_in {
                Certainty::TooSmall
            } else if first.open / 2.0 > open_max {
                Certainty::TooShort
            } else {
                Certainty::Within(self.error(&whole, &groups, room)? + first.open / 2.0)
            };
            sizes.push(Size {
                maxmemory: bytes(factor * self.cache.memory as f64),
                certainty,
                seconds_needed: self.seconds_needed(room),
            });
            first_reads.push(first);
        }

        let curves = in_parallel(policies, |policy| {
            // Another policy would have kept other keys from before the observation.
            let shares_hits = policy == self.cache.baseline() || !self.cache.has_evicted;
            let share = self.share_for_keys(&whole, policy)?;
            let mut misses = vec![None; sizes.len()];
            for (size, first) in first_reads.iter().enumerate() {
                let is_known = matches!(sizes[size].certainty, Certainty::Within(_));
                if is_known && (shares_hits || first.hits <= LEAST_ERROR) {
                    let outcome = self.replay(&whole, policy, share * self.room(size))?;
                    let all = self.misses(&whole, &outcome) + self.permanent_misses;
                    misses[size] = Some((all - first.hits - first.open / 2.0).clamp(0.0, 100.0));
                }
            }
            Ok(Curve {
                policy: policy.clone(),
                misses,
            })
        })?;
        Ok((sizes, curves))
    }

    /// Predicts the baseline at the smaller sizes that the warm-up has not filled, from the `whole` observation. The idle
    /// times tell how many first reads of a key would miss, and the simulation tells that for the later reads.
    fn use_idle_times(
        &self,
        residents: &[Resident],
        whole: Work,
        sizes: &mut [Size],
        curves: &mut [Curve],
    ) -> Result<()> {
        let Some((present, mut miniature)) = curves[0].misses[PRESENT].zip(self.miniature(0, 1)?)
        else {
            return Ok(());
        };
        miniature.settings.warm_up = 0;
        let fills = |size| {
            let outcome = self.replay(&miniature, self.cache.baseline(), self.room(size))?;
            anyhow::Ok(outcome.fills as f64)
        };
        let first_hits = self
            .requests
            .iter()
            .filter(|one| one.is_first && one.op == Op::Get && !one.has_missed);
        let first_hits = first_hits.count() as f64;
        let used_bytes = self.live_bytes.last().copied().unwrap_or(0.0);
        let percent = 100.0 * self.one_in as f64 / whole.lookups;
        let unexpired = idle::unexpired_share(residents);
        let expiring = residents.iter().filter(|key| key.lifetime < 1.0);
        let expiring = expiring.count() as f64 / residents.len().max(1) as f64;

        for (index, size) in sizes[..PRESENT].iter_mut().enumerate() {
            if size.seconds_needed.is_some()
                && size.certainty != Certainty::TooSmall
                && let Some((share, margin)) =
                    idle::missing_share(residents, self.room(index), used_bytes)
            {
                for curve in &mut *curves {
                    curve.misses[index] = None;
                }
                if expiring > EXPIRING_MAX {
                    size.certainty = Certainty::TooShort;
                    continue;
                }

                let added = unexpired * share * first_hits + fills(index)? - fills(PRESENT)?;
                let sampling = (margin * first_hits).hypot(2.0 * share * first_hits.sqrt());
                // A smaller cache has stored some of the expiring keys again, and nothing shows their later expire times.
                let expired = expiring * share * first_hits;
                size.certainty =
                    Certainty::Within(IDLE_ERROR.hypot(percent * sampling.hypot(expired)));
                curves[0].misses[index] = Some((present + percent * added).clamp(0.0, 100.0));
            }
        }
        Ok(())
    }

    /// Prefers another policy only if it is safe and clearly better.
    fn verdict(&self, forecast: &Forecast) -> Result<Verdict> {
        // State can be needed long after the observation, so no simulation shows that another policy would keep it.
        let has_state = forecast.state.is_some_and(|state| state.is_in_scope);
        if has_state || self.cache.policy == NO_EVICTION {
            return Ok(Verdict::Risky);
        }
        // A cache that is not full evicts nothing, so its policy makes no difference.
        if self.cache.memory != self.cache.maxmemory {
            return Ok(Verdict::Keep);
        }

        let curves = &forecast.curves;
        let is_warm = forecast.sizes[PRESENT].seconds_needed.is_none();
        let compared = best_at(curves, PRESENT).zip(curves[0].misses[PRESENT]);
        let Some(((best, fewest), baseline)) = compared.filter(|_| is_warm) else {
            return Ok(Verdict::TooShort);
        };
        let is_better = matters(baseline, fewest)
            && baseline - fewest > self.margin_of_difference(&curves[best].policy)?;
        Ok(if is_better {
            Verdict::Change(best)
        } else {
            Verdict::Keep
        })
    }

    /// The sampling error of the difference between the baseline and `policy`. It is smaller than that of either.
    fn margin_of_difference(&self, policy: &str) -> Result<f64> {
        let groups = self.groups()?;
        let baseline = self.misses_by_group(&groups, self.cache.baseline(), self.room(PRESENT))?;
        let other = self.misses_by_group(&groups, policy, self.room(PRESENT))?;
        Ok(self.margin(&Vec::from_iter(
            baseline
                .iter()
                .zip(other)
                .map(|(baseline, other)| baseline - other),
        )))
    }
}

/// The index of the curve with the fewest misses at a size, and its miss ratio.
pub(crate) fn best_at(curves: &[Curve], size: usize) -> Option<(usize, f64)> {
    let known = curves
        .iter()
        .enumerate()
        .filter_map(|(index, curve)| Some((index, curve.misses[size]?)));
    known.min_by(|one, other| one.1.total_cmp(&other.1))
}

/// Whether the miss ratio `higher` is worse than `lower` by enough to act on.
pub(crate) fn matters(higher: f64, lower: f64) -> bool {
    higher - lower >= LEAST_GAIN.max(RELATIVE_GAIN * higher)
}

/// Applies `work` to each item, on all cores, and returns the results in the order of the items.
fn in_parallel<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let next = AtomicUsize::new(0);
    let take = || {
        let indexes = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let own = indexes.map_while(|index| Some((index, work(items.get(index)?))));
        own.collect::<Vec<_>>()
    };
    let mut results = Vec::new();
    std::thread::scope(|scope| {
        for worker in Vec::from_iter((0..threads.min(items.len())).map(|_| scope.spawn(take))) {
            results.extend(
                worker
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            );
        }
    });
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

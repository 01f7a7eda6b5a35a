//! Simulates the observed traffic with each policy and size, estimates the error, and chooses the settings to recommend.
//!
//! The first half of the reads warms up the simulated caches, and the second half counts. A miss ratio is the number of
//! sampled misses, scaled up, divided by the reads of *all* keys. So it hardly matters whether the few hottest keys are in
//! the sample (the correction of SHARDS, Waldspurger et al., FAST 2015).

use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context as _, Result, ensure};
use dovetail_engine::core::KeyAccess;
use dovetail_seam::eviction::Scope;

pub(crate) use super::cache::Cache;
use super::cache::bytes;
use super::observation::Observation;
use crate::benchmarks::eviction::replay::{Outcome, Settings};
use crate::parameters::rounded_down;
use crate::trace::monitor::{Fills, Observed};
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
const FEWEST_READS: u64 = 1000;
/// The fewest sampled keys that a simulated cache must have room for.
const FEWEST_KEYS: f64 = 100.0;
/// How far off [`Cache::fixed`] can be, because of buffers that come and go. It matters only in a cache of a few MB.
const FIXED_BYTES_ERROR: f64 = 256.0 * 1024.0;

/// These are in percentage points. The least error is what the simulation gets wrong even without sampling.
const LEAST_ERROR: f64 = 0.5;
/// The most that a short observation may leave open in a figure that is shown.
const OPEN_MAX: f64 = 2.0;
/// If the simulation of the present settings is further than this from the server's own figure, there is no advice.
const MISFIT_MAX: f64 = 5.0;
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
    /// Use the policy and the size with these indexes.
    Change { curve: usize, size: usize },
    /// No other policy is clearly better, and less memory would be worse or is not known.
    Keep,
    /// The observation was too short to compare the policies.
    TooShort,
    /// The simulation of the present settings has this miss ratio, which is far from the real one.
    Misfit(f64),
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
    /// The reads of all keys after the warm-up.
    reads: f64,
    /// The miss ratio that the keys add which are never evicted.
    permanent_misses: f64,
    seconds: f64,
}

/// Fails if too few reads were observed.
pub(super) fn of(mut cache: Cache, observation: &Observation) -> Result<Forecast> {
    let totals = &observation.totals;
    let first = totals.first().copied().unwrap_or_default();
    let last = totals.last().copied().unwrap_or_default();
    let half = totals.partition_point(|one| one.reads <= first.reads.midpoint(last.reads));
    let middle = totals
        .get(half.saturating_sub(1))
        .copied()
        .unwrap_or_default();

    let accesses = observation
        .accesses
        .iter()
        .take_while(|access| access.micros <= last.micros);
    let model = Model::new(
        &cache,
        observation,
        accesses,
        middle.micros,
        last.reads - middle.reads,
    )?;
    let real_misses = last.misses.zip(middle.misses);
    let real_misses =
        real_misses.map(|(last, middle)| 100.0 * last.saturating_sub(middle) as f64 / model.reads);

    let (mut sizes, mut curves) = model.simulate()?;
    let misfit = calibrate(&mut sizes, &mut curves, real_misses);
    let verdict = match misfit {
        Some(simulated) => Verdict::Misfit(simulated),
        None => model.verdict(&sizes, &curves)?,
    };

    let seconds = model.seconds;
    cache.notes.extend(observation.notes.iter().cloned());
    Ok(Forecast {
        cache,
        seconds,
        reads: last.reads - first.reads,
        one_in: observation.one_in,
        real_misses,
        sizes,
        curves,
        verdict,
    })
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
    fn new<'b>(
        cache: &'a Cache,
        observation: &Observation,
        accesses: impl Iterator<Item = &'b KeyAccess>,
        warm_up_end: u64,
        reads: u64,
    ) -> Result<Self> {
        let mut fills = Fills::new(observation.misses);
        let mut requests = Vec::new();
        for &access in accesses {
            requests.extend(fills.push(access));
        }
        requests.extend(fills.finish());
        for request in requests.iter_mut().filter(|request| request.bytes > 0) {
            request.bytes = request.bytes.saturating_add(cache.overhead);
        }

        let is_counted =
            |request: &&Observed| request.op == Op::Get && request.micros > warm_up_end;
        let sampled_reads = requests.iter().filter(is_counted).count() as u64;
        ensure!(
            reads > 0 && sampled_reads >= FEWEST_READS,
            "the observation was too short: the sample has {sampled_reads} reads after the warm-up, and needs {FEWEST_READS}. \
             Observe for longer, while the application is running"
        );
        let span = requests[requests.len() - 1]
            .micros
            .saturating_sub(requests[0].micros);

        // A `volatile-` policy keeps the keys without a TTL at any size, and their memory is part of `Cache::fixed`.
        let mut permanent_misses = 0;
        if cache.scope() == Scope::Volatile {
            let with_ttl = requests.iter().filter(|request| request.ttl_ms > 0);
            let evictable: HashSet<u64> = with_ttl.map(|request| request.id).collect();
            let counted = requests.iter().filter(is_counted);
            permanent_misses = counted
                .filter(|read| read.has_missed && !evictable.contains(&read.id))
                .count();
            requests.retain(|request| evictable.contains(&request.id));
            ensure!(
                requests.iter().any(|request| is_counted(&request)),
                "no key with a TTL was read, and {} evicts no other key",
                cache.policy
            );
        }

        Ok(Self {
            cache,
            requests,
            warm_up_end,
            one_in: observation.one_in,
            reads: reads as f64,
            permanent_misses: 100.0 * permanent_misses as f64 * observation.one_in as f64
                / reads as f64,
            seconds: span as f64 / 1e6,
        })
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
        100.0 * (outcome.reads - outcome.hits) as f64 * miniature.one_in / self.reads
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

    /// Also returns the bytes of all keys that the warm-up has seen.
    fn first_reads(&self, size: usize) -> (FirstReads, f64) {
        let one_in = self.one_in as f64;
        let mut reads = FirstReads::default();
        let (mut seen_bytes, mut warm_up_bytes) = (0.0, 0.0);
        for request in self.requests.iter().filter(|request| request.is_first) {
            let is_full = seen_bytes >= self.room(size);
            seen_bytes += f64::from(request.bytes) * one_in;
            if request.micros <= self.warm_up_end {
                warm_up_bytes = seen_bytes;
                continue;
            }
            if request.op != Op::Get || is_full {
                continue;
            }

            let percent = 100.0 * one_in / self.reads;
            match request.has_missed {
                false if size >= PRESENT => reads.hits += percent,
                false => reads.open += percent,
                // A larger cache might not have evicted the key before the observation began. That holds without a fill
                // too, because the writes of some applications do not follow their reads.
                true if size > PRESENT && self.cache.has_evicted => reads.open += percent,
                true => {}
            }
        }
        (reads, warm_up_bytes)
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

    fn simulate(&self) -> Result<(Vec<Size>, Vec<Curve>)> {
        let whole = self
            .miniature(0, 1)?
            .context("no read follows the warm-up")?;
        let groups = self.groups()?;
        let mean_bytes = whole.trace.footprint() as f64 / whole.trace.distinct() as f64;

        let mut sizes = Vec::new();
        let mut first_reads = Vec::new();
        for (size, factor) in FACTORS.into_iter().enumerate() {
            let room = self.room(size);
            let (first, warm_up_bytes) = self.first_reads(size);
            let certainty = if room < FEWEST_KEYS * mean_bytes * whole.one_in {
                Certainty::TooSmall
            } else if first.open / 2.0 > OPEN_MAX {
                Certainty::TooShort
            } else {
                Certainty::Within(self.error(&whole, &groups, room)? + first.open / 2.0)
            };
            let seconds_needed = self.seconds * room / warm_up_bytes.max(1.0);
            sizes.push(Size {
                maxmemory: bytes(factor * self.cache.memory as f64),
                certainty,
                seconds_needed: (warm_up_bytes < room).then_some(seconds_needed),
            });
            first_reads.push(first);
        }

        let curves = in_parallel(&self.cache.candidates(), |policy| {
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

    /// Prefers less memory if that adds hardly any misses, and another policy only if it is clearly better.
    fn verdict(&self, sizes: &[Size], curves: &[Curve]) -> Result<Verdict> {
        let is_warm = |size: usize| sizes[size].seconds_needed.is_none();
        let present =
            best_at(curves, PRESENT).filter(|_| is_warm(PRESENT) || !self.cache.has_evicted);
        let Some((_, fewest)) = present else {
            return Ok(Verdict::TooShort);
        };

        let is_enough = |&size: &usize| {
            is_warm(size)
                && best_at(curves, size).is_some_and(|(_, misses)| !matters(misses, fewest))
        };
        let size = (0..PRESENT).find(is_enough).unwrap_or(PRESENT);
        let mut curve = 0;
        if let Some(((best, misses), baseline)) = best_at(curves, size).zip(curves[0].misses[size])
            && matters(baseline, misses)
            && baseline - misses > self.margin_of_difference(&curves[best].policy, size)?
        {
            curve = best;
        }

        let is_as_good = curves[curve].misses[size].is_some_and(|misses| !matters(misses, fewest));
        Ok(match (curve, size) {
            (0, PRESENT) => Verdict::Keep,
            // A cache that is not full evicts nothing, so its policy makes no difference.
            (_, PRESENT) if self.cache.memory != self.cache.maxmemory => Verdict::Keep,
            (0, _) if !is_as_good => Verdict::Keep,
            _ => Verdict::Change { curve, size },
        })
    }

    /// The sampling error of the difference between the baseline and `policy`. It is smaller than that of either.
    fn margin_of_difference(&self, policy: &str, size: usize) -> Result<f64> {
        let groups = self.groups()?;
        let baseline = self.misses_by_group(&groups, self.cache.baseline(), self.room(size))?;
        let other = self.misses_by_group(&groups, policy, self.room(size))?;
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

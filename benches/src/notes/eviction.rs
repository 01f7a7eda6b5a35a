//! Eviction: the six classic values of `maxmemory-policy`, on keys with and without a TTL.

use anyhow::Result;

use super::{Figure, Lesson, Results, Verdict};
use crate::benchmarks::cache::{EVICTED_WITH_TTL, EVICTED_WITHOUT_TTL, REFUSED, WITH_TTL};
use crate::benchmarks::eviction::HIT_RATIO;

const ALLKEYS: [&str; 2] = ["allkeys-lru", "allkeys-random"];
const VOLATILE: [&str; 3] = ["volatile-lru", "volatile-random", "volatile-ttl"];
/// The percentages of keys that have a TTL.
const SHARES: [u32; 3] = [0, 50, 100];

pub(super) static LESSON: Lesson = Lesson {
    name: "eviction",
    title: "Eviction: six policies, on keys with and without a TTL",
    claim: "When memory is full, noeviction refuses writes, the allkeys policies evict any key, and the volatile \
        policies evict only keys with a TTL. So once keys without a TTL have filled the memory, a volatile policy \
        refuses writes too, and the cache keeps what is no longer needed.",
    method: "A client reads keys, and writes each one that it misses. Nine of ten reads go to a small set of hot keys, \
        which changes twenty times. A tenth of all keys fit into maxmemory. with-ttl is the percentage of keys that are \
        written with a TTL. It is one day, so no key expires.",
    command: "cache server=dovetail \
        policy=noeviction,volatile-lru,volatile-random,volatile-ttl,allkeys-lru,allkeys-random with-ttl=0,50,100 \
        trace=shift keys=5k requests=16k bytes=1k rate=200k",
    full_command: "cache \
        policy=noeviction,volatile-lru,volatile-random,volatile-ttl,allkeys-lru,allkeys-random with-ttl=0,50,100 \
        trace=shift keys=100k requests=400k bytes=1k",
    figure: Figure::Bars {
        metric: HIT_RATIO,
        heading: |scenario| {
            format!(
                "{} % of the keys have a TTL; the hot keys keep changing",
                scenario.text_of(WITH_TTL)
            )
        },
        remark: |row| (row.value_of(REFUSED)? > 0.0).then(|| "refuses writes".to_owned()),
    },
    table: &[HIT_RATIO, REFUSED, EVICTED_WITH_TTL, EVICTED_WITHOUT_TTL],
    verdict,
};

/// Checks which policies refuse writes, and which keys they evict, with and without TTLs.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let sample = |policy: &str, share: u32, metric| {
        results.sample(&format!("{policy} {WITH_TTL}={share}"), metric)
    };
    // Whether the metric is 0 in each round, for each of the policies and shares.
    let never = |policies: &[&str], shares: &[u32], metric| -> Result<bool> {
        let mut most = 0.0;
        for policy in policies {
            for &share in shares {
                most = sample(policy, share, metric)?.max().max(most);
            }
        }
        Ok(most == 0.0)
    };

    let mut stops = true;
    for policy in VOLATILE {
        for share in [0, 50] {
            let evicting = sample("allkeys-lru", share, HIT_RATIO)?;
            stops &= sample(policy, share, REFUSED)?.median() > 0.0
                && evicting.exceeds(sample(policy, share, HIT_RATIO)?, 1.2);
        }
    }
    let refused = sample("noeviction", 50, REFUSED)?;
    let keeps_all = never(&["noeviction"], &SHARES, EVICTED_WITH_TTL)?
        && never(&["noeviction"], &SHARES, EVICTED_WITHOUT_TTL)?;

    let checks = [
        (
            "noeviction refuses writes instead of evicting",
            keeps_all && refused.median() > 0.0,
        ),
        (
            "allkeys policies take every write",
            never(&ALLKEYS, &SHARES, REFUSED)?,
        ),
        (
            "volatile policies spare keys without a TTL",
            never(&VOLATILE, &SHARES, EVICTED_WITHOUT_TTL)?,
        ),
        (
            "they take every write if all keys have a TTL",
            never(&VOLATILE, &[100], REFUSED)?,
        ),
        ("otherwise they refuse writes and lose hits", stops),
    ];

    let hits = |policy, share| sample(policy, share, HIT_RATIO);
    let evidence = format!(
        "The hit ratio of volatile-lru is {} % if no key has a TTL, {} % if half of them have one, and {} % if all have. \
         With half, it refuses {} % of the writes; allkeys-lru then has a hit ratio of {} %, and noeviction of {} %.",
        hits("volatile-lru", 0)?,
        hits("volatile-lru", 50)?,
        hits("volatile-lru", 100)?,
        sample("volatile-lru", 50, REFUSED)?,
        hits("allkeys-lru", 50)?,
        hits("noeviction", 50)?,
    );
    Ok(Verdict::of(&checks, evidence))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::{Support, steady_row};

    /// The verdict on a server that evicts, and then evicts keys without a TTL, as `behaviour` says for each policy
    /// and share.
    fn support(behaviour: fn(&str, u32) -> (bool, bool)) -> Support {
        let mut rows = Vec::new();
        for policy in ALLKEYS.into_iter().chain(VOLATILE).chain(["noeviction"]) {
            for share in SHARES {
                let (evicts, evicts_any) = behaviour(policy, share);
                let row = |metric, value| {
                    steady_row(&format!("{WITH_TTL}={share}"), policy, metric, value)
                };
                let mut all = row(HIT_RATIO, if evicts { 80.0 } else { 20.0 });
                all.metrics
                    .extend(row(REFUSED, 90.0 * f64::from(!evicts)).metrics);
                all.metrics
                    .extend(row(EVICTED_WITH_TTL, f64::from(evicts)).metrics);
                all.metrics
                    .extend(row(EVICTED_WITHOUT_TTL, f64::from(evicts_any)).metrics);
                rows.push(all);
            }
        }
        verdict(&Results(&rows)).expect("all rows").support
    }

    #[test]
    fn verdict_follows_the_measurements() {
        let as_claimed = |policy: &str, share| {
            let any = ALLKEYS.contains(&policy);
            (any || VOLATILE.contains(&policy) && share == 100, any)
        };
        assert_eq!(support(as_claimed), Support::Confirmed);
        assert_eq!(support(|_, _| (true, true)), Support::Partly);
        assert_eq!(support(|_, _| (false, true)), Support::NotConfirmed);
    }
}

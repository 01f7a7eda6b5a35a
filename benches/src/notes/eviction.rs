//! Eviction: the six classic values of `maxmemory-policy`, on keys with and without a TTL.

use anyhow::Result;

use super::{Exercise, Figure, Lesson, Peers, Place, Results, Verdict};
use crate::benchmarks::eviction::{
    EVICTED_WITH_TTL, EVICTED_WITHOUT_TTL, HIT_RATIO, KEYS_AT_END, REFUSED, WITH_TTL,
};

use crate::record::Row;
use crate::server::Kind;

const ALLKEYS: [&str; 2] = ["allkeys-lru", "allkeys-random"];
const VOLATILE: [&str; 3] = ["volatile-lru", "volatile-random", "volatile-ttl"];
/// The percentages of keys that have a TTL.
const SHARES: [u32; 3] = [0, 50, 100];

pub(super) static LESSON: Lesson = Lesson {
    name: "eviction",
    title: "Eviction: when memory is full",
    question: "Memory is full, and a client writes another key. What has to go?",
    explanation: &[
        "Redis is often used as a **cache**: the application looks for a value there first, and after a miss it \
         fetches the value from a slower database and stores it. The share of lookups that find their value is the \
         **hit ratio**.",
        "When the data reaches the limit `maxmemory`, a policy decides what happens. `noeviction`, the default, \
         refuses the write, while reads and deletions go on. The `allkeys` policies **evict** (delete) some other \
         key to make room. The `volatile` policies do too, but only consider keys that have a TTL.",
        "The second half of the name says which key goes: the least recently used (`lru`), a `random` one, or the one \
         closest to expiring (`ttl`). Redis's `lru` is an **approximated LRU**. Keeping all keys in the order of \
         their use would cost memory, so it samples five keys at a time, and evicts the least recently used one that \
         it has seen. Dovetail's `lru` samples too.",
    ],
    diagram: include_str!("../../../docs/figures/lesson-eviction.svg"),
    listing: None,
    experiment: "A client uses the server as a cache that holds only a small part of the keys. Nine of ten reads go \
        to a few popular keys, and which keys are popular keeps changing. We give a TTL to all of the keys, to half of \
        them, or to none.",
    caption: "Longer bars are better. The chart shows Dovetail. The tables also have the case without any TTL, and \
        the other servers.",
    why: &[
        "You might expect a `volatile` policy to work half as well when half of the keys have a TTL. Instead it ends up like `noeviction`. Every eviction removes a key with a TTL, but half of the new keys have none and \
         stay forever. Soon they fill the memory, nothing can be evicted, and the cache is stuck with keys that are no \
         longer popular.",
        "So for a pure cache, choose an `allkeys` policy. Among those, `lru` beats `random` because it rarely evicts \
         a popular key.",
        "`volatile-ttl` ignores how keys are used, yet it matches `lru` here. All TTLs are equally long, so it \
         evicts the key that was written first. The popular keys change so often that the oldest key is probably no \
         longer popular. If keys stayed popular for longer, it would evict them too, and `lru` would keep them.",
        "The tables show two differences from Redis. Its `lru` is no better than `random` here, because it records \
         the time of the last use only to the second, and the whole run is shorter than that. With `rate=500`, the \
         run takes half a minute, and its `lru` wins too. Redis also has fewer hits with the other policies, because \
         it needs more of this tiny `maxmemory` for itself, and so holds fewer keys.",
    ],
    demonstrations: &[],
    exercise: Exercise {
        task: "In the experiment, `volatile-ttl` matches `volatile-lru`. With `trace=zipf`, the same keys stay \
            popular all the time. Which policy wins now?",
        commands: &[
            "dovetail-bench eviction policy=volatile-lru,volatile-ttl ttls=equal permanent=0 trace=zipf keys=5k \
             requests=50k bytes=4k --rounds 1",
        ],
        answer: "`volatile-lru`, by a few points. It keeps the popular keys, while `volatile-ttl` evicts each of them \
            when it has become the oldest.",
    },
    code: &[
        ("Making room before a write", "engine/core/src/evict.rs"),
        (
            "The table of eviction policies",
            "backends/src/eviction/mod.rs",
        ),
        ("LRU by sampling", "backends/src/eviction/sampled.rs"),
    ],
    method: "The client reads keys, and writes each one that it misses. The popular keys change twenty times. The TTL \
        is one day, so no key expires. All servers get the same `maxmemory`, which holds about a tenth of the keys.",
    command: "eviction server=dovetail \
        policy=noeviction,volatile-lru,volatile-random,volatile-ttl,allkeys-lru,allkeys-random with-ttl=100,50,0 \
        ttls=equal permanent=0 trace=shift keys=5k requests=16k bytes=4k rate=200k",
    sizing: None,
    full_command: "eviction policy=noeviction,volatile-lru,volatile-random,volatile-ttl,allkeys-lru,allkeys-random \
        with-ttl=0,50,100 ttls=equal permanent=0 trace=shift keys=100k requests=400k bytes=1k",
    peers: Peers::One,
    seconds: 2.5,
    figure: Figure::Bars {
        metric: HIT_RATIO,
        title: "Hit ratio, %",
        place,
    },
    table: &[
        HIT_RATIO,
        KEYS_AT_END,
        REFUSED,
        EVICTED_WITH_TTL,
        EVICTED_WITHOUT_TTL,
    ],
    verdict,
    peer_result,
};

fn place(_: &Results<'_>, row: &Row) -> Option<Place> {
    if row.kind == Kind::Peer {
        return None;
    }
    let group = match row.scenario.text(WITH_TTL) {
        "0" => return None,
        "100" => "All keys have a TTL".to_owned(),
        share => format!("Only {share} % of the keys have a TTL"),
    };
    let mut bar = row.settings.given("policy")?.to_owned();
    if row.get(REFUSED)? > 0.0 {
        bar += " (refuses writes)";
    }
    Some(Place { group, bar })
}

/// Checks which policies refuse writes, and which keys they evict, with and without TTLs.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let sample = |policy: &str, share: u32, metric| {
        results.sample(&format!("{policy} with-ttl={share}"), metric)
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
            "volatile policies take every write if all keys have a TTL",
            never(&VOLATILE, &[100], REFUSED)?,
        ),
        (
            "volatile policies refuse writes if some keys have no TTL",
            stops,
        ),
    ];

    let hits = |policy, share| sample(policy, share, HIT_RATIO);
    let evidence = format!(
        "`volatile-lru` has a hit ratio of {} % when all keys have a TTL and {} % when half of them do, where \
         `allkeys-lru` reaches {} %.",
        hits("volatile-lru", 100)?,
        hits("volatile-lru", 50)?,
        hits("allkeys-lru", 50)?,
    );
    Ok(Verdict::of(&checks, evidence))
}

fn peer_result(results: &Results<'_>) -> Result<String> {
    let sample =
        |share: u32, metric| results.sample(&format!("volatile-lru with-ttl={share}"), metric);
    Ok(format!(
        "with `volatile-lru` goes from {} % to {} %, and then refuses {} % of the writes",
        sample(100, HIT_RATIO)?,
        sample(50, HIT_RATIO)?,
        sample(50, REFUSED)?
    ))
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
                let row =
                    |metric, value| steady_row(&format!("with-ttl={share}"), policy, metric, value);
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

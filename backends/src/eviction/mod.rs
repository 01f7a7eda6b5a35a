//! The eviction policies: which key is evicted when memory is full.
//!
//! Sampled policies compare a few random keys and remember the best candidates. Queue-based policies keep
//! an entry for each key. An entry has a tag that must match the key's mark: an entry of a key that was
//! deleted, or deleted and created again, does not match and is skipped. List-based policies hear of
//! each hit, and move the key in a linked list at once.

mod arc;
mod exact_lru;
mod ghosts;
mod lirs;
mod lists;
mod nearest;
mod queue;
mod s3fifo;
mod sampled;
mod sieve;
mod sized_queue;
mod sketch;
mod tinylfu;
mod wtinylfu;

use dovetail_seam::eviction::{PolicyEntry, PolicySettings, Touch};

/// All policies. Each row provides both `allkeys-NAME` and `volatile-NAME`.
pub static POLICIES: &[PolicyEntry] = &[
    row("random", Touch::Clock, |_| Box::new(sampled::Random)),
    PolicyEntry {
        volatile_only: true,
        ..row("ttl", Touch::Clock, |_| {
            Box::new(nearest::NearestExpireTime)
        })
    },
    row("lru", Touch::FineClock, |it| {
        sampled::open(it, sampled::idlest)
    }),
    row("lrm", Touch::FineClockOfWrites, |it| {
        sampled::open(it, sampled::idlest)
    }),
    row("lfu", Touch::Frequency, |it| {
        sampled::open(it, sampled::least_frequent)
    }),
    size_aware(row("hyperbolic", Touch::Age, |it| {
        sampled::open(it, sampled::least_per_age)
    })),
    queue_based("exact-lru", Touch::FineClock, |_| {
        Box::new(exact_lru::ExactLru::default())
    }),
    queue_based("sieve", Touch::Count { most: sieve::HITS }, |_| {
        Box::new(sieve::Sieve::default())
    }),
    size_aware(queue_based(
        "s3fifo",
        Touch::Count { most: s3fifo::HITS },
        |_| Box::new(s3fifo::S3Fifo::default()),
    )),
    size_aware(queue_based(
        "wtinylfu",
        Touch::Count {
            most: wtinylfu::HITS,
        },
        |_| Box::new(wtinylfu::WTinyLfu::default()),
    )),
    queue_based("arc", Touch::Call, |_| Box::new(arc::Arc::default())),
    queue_based("lirs", Touch::Call, |_| Box::new(lirs::Lirs::default())),
    PolicyEntry {
        admits: true,
        ..queue_based("tinylfu", Touch::Call, |_| {
            Box::new(tinylfu::TinyLfu::default())
        })
    },
];

type Open = fn(PolicySettings) -> Box<dyn dovetail_seam::eviction::EvictionPolicy>;

const fn row(name: &'static str, touch: Touch, open: Open) -> PolicyEntry {
    PolicyEntry {
        name,
        volatile_only: false,
        touch,
        enters: false,
        admits: false,
        weighs: false,
        open,
    }
}

const fn queue_based(name: &'static str, touch: Touch, open: Open) -> PolicyEntry {
    PolicyEntry {
        enters: true,
        ..row(name, touch, open)
    }
}

const fn size_aware(row: PolicyEntry) -> PolicyEntry {
    PolicyEntry {
        weighs: true,
        ..row
    }
}

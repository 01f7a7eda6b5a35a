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

use dovetail_seam::eviction::{PolicyEntry, Touch};

/// All policies. Each row provides both `allkeys-NAME` and `volatile-NAME`.
pub static POLICIES: &[PolicyEntry] = &[
    PolicyEntry::new("random", |_| Box::new(sampled::Random)),
    PolicyEntry::new("ttl", |_| Box::new(nearest::NearestExpireTime)).volatile_only(),
    PolicyEntry::new("lru", |settings| sampled::open(settings, sampled::idlest))
        .touch(Touch::FineClock),
    PolicyEntry::new("lrm", |settings| sampled::open(settings, sampled::idlest))
        .touch(Touch::FineClockOfWrites),
    PolicyEntry::new("lfu", |settings| {
        sampled::open(settings, sampled::least_frequent)
    })
    .touch(Touch::Frequency),
    PolicyEntry::new("hyperbolic", |settings| {
        sampled::open(settings, sampled::least_per_age)
    })
    .touch(Touch::Age)
    .weighs(),
    PolicyEntry::new("exact-lru", |_| Box::new(exact_lru::ExactLru::default()))
        .touch(Touch::FineClock)
        .enters(),
    PolicyEntry::new("sieve", |_| Box::new(sieve::Sieve::default()))
        .touch(Touch::Count { most: sieve::HITS })
        .enters(),
    PolicyEntry::new("s3fifo", |_| Box::new(s3fifo::S3Fifo::default()))
        .touch(Touch::Count { most: s3fifo::HITS })
        .enters()
        .weighs(),
    PolicyEntry::new("wtinylfu", |_| Box::new(wtinylfu::WTinyLfu::default()))
        .touch(Touch::Count {
            most: wtinylfu::HITS,
        })
        .enters()
        .weighs(),
    PolicyEntry::new("arc", |_| Box::new(arc::Arc::default()))
        .touch(Touch::Call)
        .enters(),
    PolicyEntry::new("lirs", |_| Box::new(lirs::Lirs::default()))
        .touch(Touch::Call)
        .enters(),
    PolicyEntry::new("tinylfu", |_| Box::new(tinylfu::TinyLfu::default()))
        .touch(Touch::Call)
        .admits(),
];

//! The eviction policies: which key is evicted when memory is full.
//!
//! Sampled policies compare a few random keys and remember the best candidates. Queue-based policies keep
//! an entry for each key. An entry has a tag that must match the key's mark: an entry of a key that was
//! deleted, or deleted and created again, does not match and is skipped. List-based policies hear of
//! each hit, and move the key in a linked list at once.
//!
//! [`kit`] has the parts that they are made of, for policies in other crates too. `clock.rs` is the one to read first.

pub mod kit;

mod arc;
mod clock;
mod exact_lru;
mod gdsf;
mod lhd;
mod lirs;
mod nearest;
mod s3fifo;
mod sampled;
mod sieve;
mod slru;
mod tinylfu;
mod two_queues;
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
    exact_lru::ENTRY,
    sieve::ENTRY,
    s3fifo::ENTRY,
    wtinylfu::ENTRY,
    arc::ENTRY,
    lirs::ENTRY,
    tinylfu::ENTRY,
    clock::ENTRY,
    two_queues::ENTRY,
    slru::ENTRY,
    gdsf::ENTRY,
    lhd::ENTRY,
];

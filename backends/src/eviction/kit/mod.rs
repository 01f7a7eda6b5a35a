//! Building blocks for eviction policies: queues, linked lists, ghost entries and a frequency sketch.
//!
//! The built-in policies are made of these parts. All of them are fit for a server: they allocate nothing while they
//! are empty, shrink when keys are deleted, and never copy or rehash their contents in one go.
//!
//! | The paper says | Use | Bytes per entry | Example |
//! | --- | --- | --- | --- |
//! | a FIFO queue, with a reference bit or a small counter | [`Queues`] | 8 | `clock.rs`, `s3fifo.rs` |
//! | an LRU list, or metadata for each object | [`Lists`] | 28, plus your data | `slru.rs`, `gdsf.rs` |
//! | a ghost list | the ghost lists of [`Lists`], which are exact | 28 | `two_queues.rs`, `arc.rs` |
//! | | [`Ghosts`], which keeps fingerprints | about 7 | `s3fifo.rs` |
//! | a count-min sketch | [`Sketch`] | 6 | `tinylfu.rs` |
//! | a share of the cache size | [`Capacity`] and [`share_of`] | | `two_queues.rs` |
//!
//! This is a complete LRU policy:
//!
//! ```
//! use dovetail_backends::eviction::kit::{self, Lists};
//! use dovetail_seam::eviction::{
//!     Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory, Touch,
//! };
//!
//! #[derive(Default)]
//! struct Lru(Lists<1>);
//!
//! impl EvictionPolicy for Lru {
//!     fn enter(&mut self, new: Candidate) -> u16 {
//!         self.0.insert(0, &new, ());
//!         0
//!     }
//!     fn hit(&mut self, key: Locator) {
//!         if let Some((id, _)) = self.0.find(key) {
//!             self.0.move_to(0, id);
//!         }
//!     }
//!     fn remove(&mut self, key: Locator) {
//!         self.0.remove_resident(key);
//!     }
//!     fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
//!         while kit::take_step(steps) {
//!             let Some(oldest) = self.0.front(0) else {
//!                 return kit::any_key(keys, steps);
//!             };
//!             if let Some(victim) = self.0.victim(oldest, keys) {
//!                 self.0.remove(oldest);
//!                 return Pick::Victim(victim);
//!             }
//!         }
//!         Pick::OutOfSteps
//!     }
//!     fn memory(&self) -> PolicyMemory {
//!         self.0.memory()
//!     }
//! }
//!
//! const LRU: PolicyEntry =
//!     PolicyEntry::new("my-lru", |_| Box::new(Lru::default())).touch(Touch::Call).removes();
//! ```

mod capacity;
mod fifo;
mod ghosts;
mod lists;
mod queues;
mod sketch;

pub use self::capacity::{Capacity, share_of};
pub use self::ghosts::Ghosts;
pub use self::lists::{Id, Lists};
pub use self::queues::Queues;
pub(super) use self::queues::needs_compaction;
pub use self::sketch::Sketch;
use dovetail_seam::eviction::{Candidate, Candidates, Pick, Victim};

/// A work budget for dropping ghost entries after one eviction. Use it instead of the budget of `pick`, which may be
/// spent by then. An eviction adds one ghost entry, but a large key can displace several.
pub const TRIM_STEPS: u32 = 16;

/// The positions in a queue of the two keys for [`Candidates::prefetch_next`].
pub(super) const PREFETCH_SOON: usize = 2;
pub(super) const PREFETCH_LATER: usize = 5;

/// Takes one step from a work budget. Returns false if none is left.
#[inline]
pub fn take_step(steps: &mut u32) -> bool {
    if *steps == 0 {
        return false;
    }
    *steps -= 1;
    true
}

/// Makes `candidate` the victim. Among the victims of all databases, the one that has been idle the longest is evicted.
#[inline]
#[must_use]
pub fn victim(candidate: &Candidate) -> Victim {
    Victim {
        key: candidate.key,
        rank: !candidate.clock,
    }
}

/// Picks a random key, or [`Pick::Nothing`] if there is none.
///
/// Return this when the policy tracks no key. The database may still have some, because new keys enter in batches.
pub fn any_key(keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
    loop {
        if keys.count() == 0 {
            return Pick::Nothing;
        }
        *steps = steps.saturating_sub(1);
        // Sampling a random key may fail although there are keys.
        if let Some(candidate) = keys.sample() {
            return Pick::Victim(victim(&candidate));
        }
        if *steps == 0 {
            return Pick::OutOfSteps;
        }
    }
}

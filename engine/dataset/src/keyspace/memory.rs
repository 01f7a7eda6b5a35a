//! Keeps the memory of the keyspace small: eviction, lazy free, and active defrag.

use super::capacity::{MemoryUse, count_among};
use super::cold::Tier;
use super::evict::{Evicted, Policy, among};
use super::evictor::NEW_KEYS_AT_ONCE;
use super::{Db, Keyspace, SlowestRemovals};
use crate::value::Value;
use dovetail_base::DbIndex;
use dovetail_config::{Config, EventClasses};
use dovetail_memory::{ColdCounts, ObjectWalk};
use dovetail_seam::cold::Refusal;
use dovetail_seam::counters::Counters;
use dovetail_seam::eviction::{PolicyEntry, PolicyMemory, Touch};
use std::rc::Rc;

impl Keyspace {
    /// Sets the eviction policies from which `maxmemory-policy` can choose.
    pub fn set_available_policies(&mut self, policies: &'static [PolicyEntry]) {
        self.eviction.policies = policies;
    }

    /// The eviction policies from which `maxmemory-policy` can choose.
    #[must_use]
    pub const fn available_policies(&self) -> &'static [PolicyEntry] {
        self.eviction.policies
    }

    /// Sets the bytes that count towards `maxmemory`. The capacities of the eviction policies follow with the next
    /// [`Self::configure`] or [`Self::tidy_policies`].
    pub fn set_used_memory(&mut self, used: u64) {
        let memory = &self.common.memory_use;
        memory.set(MemoryUse {
            used,
            ..memory.get()
        });
    }

    /// Applies the policies and the limits of tiering in `config`. Without `maxmemory` nothing is evicted, but the LFU
    /// counters are maintained, because OBJECT FREQ shows them. The caller has checked
    /// `maxmemory-policy-db` and `backend-parameters`.
    pub fn configure(&mut self, config: &Config) {
        let tiered = self.tier.as_ref().map(|_| &config.tiered.policy);
        let dbs = self.dbs.iter_mut().chain(&mut self.async_load);
        self.eviction.configure(config, tiered, dbs);
        if let Some(tier) = &self.tier {
            tier.configure(self.limits(&config.encodings), config);
            // A value that was too long for the store may fit now.
            for db in &mut self.dbs {
                db.store.uncheck_all();
            }
        }
    }

    /// The store for cold values; `None` if all values stay in memory.
    #[inline]
    pub fn tier(&self) -> Option<&Rc<Tier>> {
        self.tier.as_ref()
    }

    /// The numbers of cold, copied and movable values in all databases.
    pub fn cold_counts(&self) -> ColdCounts {
        let mut sum = ColdCounts::default();
        for counts in self.filled().map(|db| db.store().cold_counts()) {
            sum.cold += counts.cold;
            sum.cold_bytes += counts.cold_bytes;
            sum.copied += counts.copied;
            sum.movable += counts.movable;
        }
        sum
    }

    /// The eviction policy of a database, even if it is not in force. `None` for `noeviction`.
    #[must_use]
    pub fn maxmemory_policy(&self, db: DbIndex) -> Option<&'static PolicyEntry> {
        self.eviction.configured.get(db).map(|choice| choice.entry)
    }

    /// Whether a database has an LFU policy, which tracks how often a key is used instead of when.
    #[must_use]
    pub fn has_lfu_policy(&self, db: DbIndex) -> bool {
        self.maxmemory_policy(db)
            .is_some_and(|policy| policy.touch == Touch::Frequency)
    }

    /// Whether the server is more than a cache: all databases have `noeviction`, or one with keys has.
    #[must_use]
    pub fn protects_keys(&self) -> bool {
        let is_protected = |db: &Db| self.maxmemory_policy(db.index).is_none();
        self.eviction.configured.values().any(Option::is_none)
            && (self.filled().any(is_protected) || self.iter().all(is_protected))
    }

    /// Estimates the bytes that evicting all evictable keys would free.
    #[must_use]
    pub fn evictable_memory(&self) -> u64 {
        let bytes = |db: &Db| {
            let choice = (*self.eviction.configured.get(db.index))?;
            if self.tier.is_none() {
                return Some(db.policy_bytes());
            }
            // The running policy knows only the values that can be spilled.
            let per_key = db.store().total_memory().checked_div(db.len())? as u64;
            Some(per_key * count_among(db.store(), among(choice.scope)))
        };
        self.filled().filter_map(bytes).sum()
    }

    /// Whether `noeviction` leaves no key to evict.
    #[must_use]
    pub fn protects_all_keys(&self) -> bool {
        self.protects_keys() && self.evictable_memory() == 0
    }

    /// Whether databases with `noeviction` hold at least nine in ten keys, so that eviction can free little.
    #[must_use]
    pub fn protects_most_keys(&self) -> bool {
        let is_protected = |db: &&Db| self.maxmemory_policy(db.index).is_none();
        let protected: usize = self.filled().filter(is_protected).map(Db::len).sum();
        let all: usize = self.filled().map(Db::len).sum();
        self.protects_keys() && protected * 10 >= all * 9
    }

    /// Changes the eviction policy of all databases. Unless the new policy can use the per-key data of the old one, existing keys are
    /// registered with it over several event loop iterations.
    pub fn set_policy(&mut self, policy: Option<Policy>) {
        self.eviction
            .change_policy(policy, self.dbs.iter_mut().chain(&mut self.async_load));
    }

    /// The name of the policy in force, such as `lru`, in the databases that have none of their own. With a tier, it
    /// chooses the values to spill.
    #[must_use]
    pub fn policy_name(&self) -> Option<&'static str> {
        self.eviction.running.usual.map(|policy| policy.entry.name)
    }

    /// Whether an eviction policy is in force in some database.
    #[must_use]
    pub fn can_evict(&self) -> bool {
        self.eviction.is_running()
    }

    /// Tells the eviction policy about new keys and, after a change of policy, about existing keys. Runs once an event
    /// loop iteration. Returns whether existing keys remain to be registered.
    #[inline]
    pub fn register_keys(&mut self, steps: u32) -> bool {
        self.eviction
            .register_keys([&mut self.dbs, &mut self.async_load], steps)
    }

    /// Tells the eviction policy about the queued new keys of a database, if there are many. Runs before each
    /// command that may add keys, so that an event loop iteration with many commands does not leave a long queue.
    #[inline]
    pub fn register_new_keys(&mut self, index: DbIndex) {
        if self.peek_db(index).store().new_keys() > NEW_KEYS_AT_ONCE {
            self.db(index).register_keys(&mut 0, NEW_KEYS_AT_ONCE);
        }
    }

    /// Whether existing keys still have to be registered with the eviction policy, after a change of policy.
    #[must_use]
    pub fn has_unregistered_keys(&self) -> bool {
        self.eviction.has_unregistered_keys
    }

    /// Makes the eviction policies drop their entries for deleted keys, in about `steps` steps, and updates their
    /// capacities. Runs periodically, because otherwise only adding keys triggers this cleanup.
    pub fn tidy_policies(&mut self, steps: u32) {
        self.eviction.tidy(&mut self.dbs, steps);
    }

    /// Makes the label index of each database drop entries of deleted keys, in about `steps` steps. Runs
    /// periodically, because otherwise only adding labels triggers this cleanup.
    pub fn sweep_labels(&mut self, steps: u32) {
        for db in &mut self.dbs {
            db.sweep_labels(steps);
        }
    }

    /// Converts idle keys' access clocks to hours before they wrap around. Each call covers 1/`parts` of all keys.
    pub fn refresh_clocks(&mut self, parts: u32) {
        self.eviction.refresh_clocks(&self.dbs, parts);
    }

    /// Evicts the best candidate of all databases, within about `steps` steps. With a tier, the policy chooses the values
    /// to spill instead, and this evicts by the eviction policies among hot and cold keys.
    pub fn evict(&mut self, steps: &mut u32) -> Evicted {
        let is_noted = self.needs_removals(EventClasses::EVICTED);
        let on_evicted = |db, key: &[u8]| {
            self.stats.evicted += 1;
            if is_noted {
                self.common
                    .add_event(EventClasses::EVICTED, "evicted", db, key);
            }
        };

        match &self.tier {
            None => self.eviction.evict(&mut self.dbs, steps, on_evicted),
            Some(tier) => {
                debug_assert!(
                    !matches!(tier.refusal(), Some(Refusal::Failed(_))),
                    "a failure of the disk costs a key"
                );
                self.eviction.evict_idle(&mut self.dbs, steps, on_evicted)
            }
        }
    }

    /// Collects the counters of the eviction policies of all databases.
    pub fn report_policy_counters(&self, counters: &mut Counters) {
        for evictor in self.dbs.iter().filter_map(|db| db.evictor.as_ref()) {
            evictor.report_counters(counters);
        }
    }

    /// The memory that the eviction policies use, not counting the 16-bit mark of each key.
    #[must_use]
    pub fn policy_memory(&self) -> PolicyMemory {
        let mut sum = PolicyMemory::default();
        for evictor in self.dbs.iter().filter_map(|db| db.evictor.as_ref()) {
            let memory = evictor.memory();
            sum.residents += memory.residents;
            sum.ghosts += memory.ghosts;
            sum.sketch += memory.sketch;
        }
        sum
    }

    /// Bytes that the databases hold but do not use, such as the space of removed records.
    #[must_use]
    pub fn idle_memory(&self) -> u64 {
        self.dbs.total().idle_memory as u64
    }

    /// Bytes of flushed databases that are kept only because a running snapshot needs them. A large value is
    /// included once [`Self::weigh_flushed`] has measured it.
    #[must_use]
    pub fn flushed_memory(&self) -> u64 {
        self.flushed.needed_memory()
    }

    /// Measures the memory of large values in flushed databases that a snapshot still needs, in up to `steps` steps.
    /// Returns whether there was something to measure.
    pub fn weigh_flushed(&mut self, steps: &mut u32) -> bool {
        self.flushed.weigh_needed(steps)
    }

    /// The number of values that wait to be freed, not counting those that a running snapshot still needs.
    #[must_use]
    #[inline]
    pub fn pending_free(&self) -> usize {
        self.flushed.unneeded_records() + self.common.discarded_len() + self.eviction.retired.len()
    }

    /// Frees up to `budget` discarded records and allocations of large values. Returns whether more can be freed
    /// now. Records that a running capture needs stay until they are captured.
    pub fn free_some(&mut self, mut budget: u32) -> bool {
        if self.eviction.retired.pop().is_some() {
            return true;
        }
        self.stats.lazily_freed += self.common.free_objects(&mut budget);
        let discard = &mut |object: Box<Value>| self.common.discard_flushed(*object);
        self.stats.lazily_freed += self.flushed.free_unneeded(&mut budget, discard);
        self.common.free_labels(&mut budget);
        self.pending_free() > 0
    }

    /// Whether [`Self::free_some`] can free everything at once without delaying other clients.
    #[must_use]
    pub fn has_little_to_free(&self) -> bool {
        self.common.discarded_len() == 0 && self.flushed.are_small()
    }

    /// Passes garbage to `take`, so that another thread frees it: removed values with more than `allocations`
    /// allocations, large flushed databases without cold values, and the state of replaced eviction policies.
    pub fn offload_discarded(&mut self, allocations: usize, take: &mut dyn FnMut(Box<dyn Send>)) {
        let mut offload = |garbage: Box<dyn Send>| {
            self.offloaded += 1;
            take(garbage);
        };

        while let Some(policy) = self.eviction.retired.pop() {
            offload(Box::new(policy));
        }
        self.stats.lazily_freed += self.flushed.offload(&mut offload);
        self.stats.lazily_freed += self
            .common
            .offload_objects(allocations, &mut |value| offload(value));
    }

    /// How many times [`Self::offload_discarded`] has passed on garbage since the start.
    #[must_use]
    pub const fn offloaded(&self) -> u64 {
        self.offloaded
    }

    /// Sets the clock (in nanoseconds) that times the freeing of expired and evicted values; `None` turns timing
    /// off. Returns the longest times measured since the last call.
    pub fn time_removals(&self, clock_ns: Option<fn() -> u64>) -> SlowestRemovals {
        self.common.clock_ns.set(clock_ns);
        self.common.slowest_removals.take()
    }

    /// Returns up to `bytes` bytes of unused memory to the system; see
    /// [`PageSource::return_pages`](dovetail_memory::PageSource::return_pages).
    #[inline]
    pub fn return_pages(&mut self, bytes: usize) {
        self.has_pages_to_return = self.pages.return_pages(bytes);
    }

    /// Whether [`Self::return_pages`] should be called again, because its last call left unused memory to return.
    #[must_use]
    pub fn has_pages_to_return(&self) -> bool {
        self.has_pages_to_return
    }

    /// Compacts the memory of one database for about `steps` steps. Returns the number of records that were
    /// moved, and whether the pass is finished; see [`Store::compact`](dovetail_memory::Store::compact).
    ///
    /// # Panics
    /// When `index` is not below [`Self::count`].
    pub fn compact(&mut self, index: DbIndex, steps: &mut u32) -> (usize, bool) {
        let store = self.dbs[index.index()].store_mut();
        let keys = (store.len(), store.with_ttl());
        let moved = store.compact(steps);
        debug_assert_eq!(
            (store.len(), store.with_ttl()),
            keys,
            "moving records must not lose keys or deadlines"
        );
        (moved, !store.is_compacting())
    }

    /// Continues to move the heap blocks of the values of one database, for about `steps` steps. Returns the number
    /// of moved blocks.
    ///
    /// # Panics
    /// When `index` is not below [`Self::count`].
    pub fn move_values(&mut self, index: DbIndex, walk: &mut ObjectWalk, steps: &mut u32) -> usize {
        let store = self.dbs[index.index()].store_mut();
        store.move_objects(walk, steps, Value::defragment)
    }
}

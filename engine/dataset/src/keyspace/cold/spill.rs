//! Spills values to the cold store: those that the eviction policy chooses, or given ones.
//!
//! Shape: a policy may never offer the few values that can be spilled among many that cannot. So when it has searched
//! without success for long, a scan of the table follows. Afterwards only the records that change are looked at again.
//! Invariant: the result is [`Spilled::Nothing`] only if no value can be spilled.

use super::pages::{PageSpill, page_out};
use super::{Tier, TieredKeyspace, bytes};
use crate::keyspace::evict::Evicted;
use crate::keyspace::{Db, Entry, Key, Lane};
use crate::value::expiring;
use crate::value::{TAG_MODULE, Value, compressed, module, object_in_memory};
use dovetail_base::DbIndex;
use dovetail_memory::{Among, Body, Locator, Store, Stub, Unchecked};
use dovetail_seam::cold::{Handle, Refusal, VALUE_BYTES_MAX};
use dovetail_seam::value_type::Pageable;
use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

/// The steps of one search for a value to spill. After the policy has given up, it gets fewer.
const STEPS_PER_SEARCH: u32 = 64;
const STEPS_AFTER_GIVING_UP: u32 = 8;
/// The policy gives up when it has had enough steps to look at each hot value, or at each part of the table, about this
/// many times.
const PASSES_MAX: usize = 8;

/// One attempt frees at most this many pages of a value.
pub(super) const PAGES_PER_ATTEMPT: usize = 8;

/// While the store is busy, the newest fetched values stay in memory if they fit into `maxmemory` divided by this, and
/// into [`KEPT_BYTES_MAX`]. That is far less than the store writes once it is ready, so waiting writers still get room.
const KEPT_SHARE: u64 = 16;
const KEPT_BYTES_MAX: u64 = 256 << 10;

/// Hot values that still have their copy in the store, in the order in which they were fetched.
#[derive(Debug, Default)]
pub(super) struct FetchedValues {
    /// Where each value is, and its size in bytes.
    values: VecDeque<(DbIndex, Locator, u32)>,
    /// The sum of the sizes.
    bytes: u64,
}

impl FetchedValues {
    pub(super) fn push(&mut self, db: DbIndex, locator: Locator, bytes: u32) {
        self.values.push_back((db, locator, bytes));
        self.bytes += u64::from(bytes);
    }

    /// Takes the oldest value, unless all values together fit into `kept_bytes`.
    fn pop_beyond(&mut self, kept_bytes: u64) -> Option<(DbIndex, Locator)> {
        if self.bytes <= kept_bytes {
            return None;
        }
        let (db, locator, bytes) = self.values.pop_front()?;
        self.bytes -= u64::from(bytes);
        Some((db, locator))
    }
}

/// The result of an attempt to spill a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Spilled {
    /// A value, or some of its pages, have become cold.
    Value,
    /// No value was spilled yet, but the next attempt may find one.
    NotYet,
    /// No value can be spilled: all are cold, too small, or of a kind that stays in memory.
    Nothing,
    /// The store does not take the value.
    Refused(Refusal),
}

/// Whether the value of `entry`, or some of its pages, may leave memory. Values of module types that this server cannot read stay.
pub(in crate::keyspace) fn may_spill(entry: Entry<'_>) -> bool {
    match entry.body() {
        _ if entry.tag() == TAG_MODULE && module::number_of(entry).is_none() => false,
        Body::Object(value) if value.has_labels_or_links() => {
            value.pageable().is_some_and(Pageable::has_hot_pages)
        }
        Body::Object(Value::String(_)) => true,
        Body::Object(value) => value.pageable().is_some() || value.memory() < VALUE_BYTES_MAX,
        Body::Int(_) | Body::Bytes(_) => true,
    }
}

/// The stub that the record of the hot `entry` keeps when its value is only in the store, at
/// `handle`.
pub(super) fn stub_of(entry: Entry<'_>, handle: u32) -> Stub {
    let dictionary = compressed::head_of(entry).map(|head| head.dictionary);
    Stub {
        handle,
        note: module::number_of(entry).or(dictionary).unwrap_or(0),
        inner: expiring::summarize(entry),
    }
}

/// Estimates the steps in which the policy of `db` sees each of its values once.
fn steps_per_pass(db: &Db) -> usize {
    let store = db.store();
    match db.policy() {
        // Such a policy is not told of new keys, and samples the table instead.
        Some(policy) if !policy.entry.enters => store.segments() * policy.settings.samples as usize,
        _ => store.new_keys() + store.cold_counts().movable,
    }
}

impl Tier {
    /// Notes that the policy has found a value to spill.
    fn note_successful_search(&self) {
        // Lower the count only a little. If one success reset it, another long and fruitless
        // search could follow.
        let fewer = self
            .wasted_steps
            .get()
            .saturating_sub(STEPS_PER_SEARCH as usize);
        self.wasted_steps.set(fewer);
        self.has_given_up.set(false);
    }

    /// Notes that the policy has used `steps` without finding a value to spill. It gives up after
    /// [`PASSES_MAX`] passes of `pass_steps` each.
    fn note_failed_search(&self, steps: u32, pass_steps: usize) {
        let wasted_max = PASSES_MAX * (pass_steps + STEPS_PER_SEARCH as usize);
        let wasted_steps = wasted_max.min(self.wasted_steps.get() + steps as usize);
        self.wasted_steps.set(wasted_steps);
        self.has_given_up.set(wasted_steps == wasted_max);
    }
}

impl TieredKeyspace<'_> {
    /// Spills the value that the policy chooses, within about `steps` steps. The strings of a long computation
    /// stay hot. A dataset that is being loaded beside the served one gives up its values first.
    pub fn spill(&mut self, steps: &mut u32) -> Spilled {
        // In a child forked for SCRIPT DEBUG, the store belongs to the parent.
        if self.tier.is_debug_child.get() {
            return Spilled::Nothing;
        }

        let common = Rc::clone(&self.keyspace.common);
        let is_used = &|db, hash| common.input_locks.guards(Lane::Strings, db, hash);
        let before = *steps;
        // If the policy finds nothing, fall back to a scan of the table.
        let spilled = match self.spill_chosen(steps, is_used) {
            Spilled::Nothing => self.spill_unchecked(steps, is_used),
            other => other,
        };
        let tier = &*self.tier;
        // As a last resort, stop protecting the pages of a key whose client waits for more of them.
        if spilled == Spilled::Nothing && tier.paging.borrow_mut().stop_gathering() {
            return Spilled::NotYet;
        }

        tier.stats.borrow_mut().search_steps += u64::from(before - *steps);
        match spilled {
            Spilled::NotYet => {}
            // The store still refuses writes, so this value only had a copy already.
            Spilled::Value if tier.is_stuck.get() && tier.refusal().is_some() => {}
            Spilled::Value => {
                if tier.is_stuck.replace(false) {
                    tier.fetched_while_stuck.take();
                }
            }
            Spilled::Nothing | Spilled::Refused(_) => {
                tier.is_stuck.set(true);

                // Values that were fetched while stuck still have their copy, and need no write. But the policy has
                // not chosen them, and their requests may not have run yet. A busy store will soon take the policy's
                // choice, so they go only if there are many.
                let kept_bytes = match spilled {
                    Spilled::Refused(Refusal::Busy) => {
                        (tier.maxmemory.get() / KEPT_SHARE).min(KEPT_BYTES_MAX)
                    }
                    _ => 0,
                };
                let fetched = &mut *tier.fetched_while_stuck.borrow_mut();
                while let Some((index, locator)) = fetched.pop_beyond(kept_bytes) {
                    let db = self.keyspace.db(index);
                    if spill_at(tier, db, locator, &|hash| is_used(index, hash)) == Spilled::Value {
                        return Spilled::Value;
                    }
                }
            }
        }
        spilled
    }

    /// Spills the value that the policy chooses. Returns [`Spilled::Nothing`] if the policy gives up.
    fn spill_chosen(&mut self, steps: &mut u32, is_used: &dyn Fn(DbIndex, u64) -> bool) -> Spilled {
        let keyspace = &mut *self.keyspace;
        let tier = &*self.tier;
        // `async_load` is a dataset that is being loaded beside the served one.
        let dbs =
            if keyspace.async_load.total().movable_values > keyspace.dbs.total().movable_values {
                &mut keyspace.async_load
            } else {
                &mut keyspace.dbs
            };

        let budget = if tier.has_given_up.get() {
            STEPS_AFTER_GIVING_UP.min(*steps)
        } else {
            STEPS_PER_SEARCH.min(*steps)
        };
        let mut left = budget;
        let chosen = keyspace.eviction.choose(dbs, &mut left);
        let used = (budget - left).max(1);
        *steps = steps.saturating_sub(used);

        let spilled = match chosen {
            Ok((index, victim)) => {
                let db = &mut dbs[index.index()];
                let spilled = spill_at(tier, db, victim.key, &|hash| is_used(index, hash));
                match spilled {
                    // The value stays the candidate until all its pages are cold, or a command uses it.
                    Spilled::Value if db.store().find_at(victim.key, Among::Movable).is_some() => {}
                    Spilled::Value => {
                        // If this was the last value to spill, the policy uses all steps that it gets.
                        let mut ahead = budget;
                        db.choose_ahead(&mut ahead);
                        *steps = steps.saturating_sub(budget - ahead);
                    }
                    Spilled::Nothing => db.pass_over_candidate(),
                    // The policy offers the same value again.
                    _ => return spilled,
                }
                spilled
            }
            Err(Evicted::OutOfSteps) => Spilled::Nothing,
            Err(_) => return Spilled::Nothing,
        };

        if spilled == Spilled::Value {
            tier.note_successful_search();
            return spilled;
        }
        tier.note_failed_search(used, dbs.filled().map(steps_per_pass).sum());
        if tier.has_given_up.get() {
            Spilled::Nothing
        } else {
            Spilled::NotYet
        }
    }

    /// Spills any value that the policy has not found.
    fn spill_unchecked(
        &mut self,
        steps: &mut u32,
        is_used: &dyn Fn(DbIndex, u64) -> bool,
    ) -> Spilled {
        let keyspace = &mut *self.keyspace;
        let tier = &*self.tier;
        let all = [&mut keyspace.async_load, &mut keyspace.dbs].into_iter();
        all.flat_map(|dbs| dbs.select_mut(0..dbs.len(), |it| it.movable_values > 0))
            .map(|db| {
                let index = db.index;
                spill_unchecked_in(tier, db, steps, &|hash| is_used(index, hash))
            })
            .find(|spilled| *spilled != Spilled::Nothing)
            .unwrap_or(Spilled::Nothing)
    }

    /// Spills the value of `key`, whatever the policy says.
    pub fn spill_key(&mut self, db: DbIndex, key: &Key<'_>) -> Spilled {
        if self.tier.is_debug_child.get() {
            return Spilled::Nothing;
        }
        let locator = Store::<Value>::locator(key.hash);
        spill_wholly(&self.tier, self.keyspace.db(db), locator)
    }

    /// Frees as many pages of `key` as a slice of work may. Returns whether a further call may free more.
    pub fn spill_slice(&mut self, db: DbIndex, key: &Key<'_>) -> bool {
        const STEPS: usize = 8;
        const PAGES_PER_STEP: usize = 4;
        let (db, locator) = (self.keyspace.db(db), Store::<Value>::locator(key.hash));
        // Stop once only a few pages are left: each run of the waiting request can fetch those again, so it would never end.
        (0..STEPS).all(|_| {
            let spilled = spill_pages_at(&self.tier, db, locator, &|_| false, PAGES_PER_STEP);
            matches!(spilled, Spilled::Value | Spilled::Refused(Refusal::Busy))
        })
    }
}

/// Spills a value of `db` that has changed since this function last checked it. If there is none, it continues the
/// scan of the table to find more values.
fn spill_unchecked_in(
    tier: &Tier,
    db: &mut Db,
    steps: &mut u32,
    is_used: &dyn Fn(u64) -> bool,
) -> Spilled {
    let Some(unchecked) = db.store_mut().unchecked() else {
        return Spilled::Nothing;
    };

    let mut records = std::mem::take(&mut unchecked.records);
    let mut cursor = unchecked.cursor;
    let mut spilled = Spilled::Nothing;
    let mut used = 0;

    // Values that are in use stay in the list, because the end of their use is no change of their record.
    let mut in_use = Vec::new();
    let is_in_use = Cell::new(false);
    let is_used = |hash| {
        is_in_use.set(is_used(hash) || tier.is_pinned(hash));
        is_in_use.get()
    };

    while spilled == Spilled::Nothing {
        if used >= STEPS_PER_SEARCH {
            spilled = Spilled::NotYet;
        } else if let Some(locator) = records.pop_front() {
            spilled = spill_at(tier, db, locator, &is_used);
            // A value that has freed some pages may have more.
            if spilled == Spilled::Value && db.store().find_at(locator, Among::Movable).is_some() {
                records.push_front(locator);
            }
            if is_in_use.take() {
                in_use.push(locator);
            } else {
                used += 1;
            }
            if let Spilled::Refused(_) = spilled {
                records.push_front(locator);
            }
        } else if let Some(from) = cursor {
            used += 1;
            let next = db.store().scan(from, &mut |entry| {
                used += 1;
                if !entry.is_cold() && may_spill(entry) {
                    records.push_back(Store::<Value>::locator(db.hasher.hash(entry.key())));
                }
            });
            cursor = (next != 0).then_some(next);
        } else {
            break;
        }
    }

    *steps = steps.saturating_sub(used);
    records.extend(in_use);
    if let Some(unchecked) = db.store_mut().unchecked() {
        *unchecked = Unchecked { cursor, records };
    }
    spilled
}

/// Spills the movable value at `locator`, or some of its pages, unless `is_used` returns true for the hash of its key.
fn spill_at(tier: &Tier, db: &mut Db, locator: Locator, is_used: &dyn Fn(u64) -> bool) -> Spilled {
    spill_pages_at(tier, db, locator, is_used, PAGES_PER_ATTEMPT)
}

/// Like [`spill_at`], with all pages.
pub(super) fn spill_wholly(tier: &Tier, db: &mut Db, locator: Locator) -> Spilled {
    spill_pages_at(tier, db, locator, &|_| false, usize::MAX)
}

/// Spills the value at `locator`, or up to `pages` pages of it if it moves in pages. Returns
/// `Nothing` if it must stay in memory, for example because `is_used` is true for its key's hash.
fn spill_pages_at(
    tier: &Tier,
    db: &mut Db,
    locator: Locator,
    is_used: &dyn Fn(u64) -> bool,
    pages: usize,
) -> Spilled {
    let Some(entry) = db.store().find_at(locator, Among::Movable) else {
        return Spilled::Nothing;
    };
    let hash = db.hasher.hash(entry.key());
    if !may_spill(entry) || is_used(hash) || tier.is_pinned(hash) {
        return Spilled::Nothing;
    }

    if tier.is_checkpointing.get() && entry.copy().is_none() {
        // The index of the checkpoint lacks the handles that the value gets now.
        db.store().capture_now(hash);
    }

    // A value that is unchanged since it was fetched still has its copy in the store: no write.
    let handle = match entry.copy() {
        Some(handle) => {
            tier.stats.borrow_mut().unchanged += 1;
            handle
        }
        None if let Some(page_bytes) = tier.page_bytes_at_spill(entry) => {
            // Without room for its pages, the string would stay in memory in a slower form.
            if let Err(refusal) = tier.make_room() {
                return Spilled::Refused(refusal);
            }
            tier.split_string(db, locator, page_bytes);
            return page_out(db, locator, PageSpill::new(tier, pages));
        }
        None if object_in_memory(entry).is_some_and(|value| tier.moves_in_pages(value)) => {
            return page_out(db, locator, PageSpill::new(tier, pages));
        }
        None if object_in_memory(entry).is_some_and(|value| value.memory() >= VALUE_BYTES_MAX) => {
            return Spilled::Nothing;
        }
        None => match write(tier, entry) {
            Ok(handle) => handle,
            Err(failure) => return failure,
        },
    };

    let mut stub = stub_of(entry, handle);
    if let Some(summary) = &mut stub.inner {
        // The index of expire times may already know a later attempt.
        summary.earliest = expiring::earliest(entry).unwrap_or(summary.earliest);
    }
    db.common.discard(db.store.make_cold(locator, stub));
    Spilled::Value
}

/// Puts the value of `entry` into the store, and returns its handle.
pub(super) fn write(tier: &Tier, entry: Entry<'_>) -> Result<u32, Spilled> {
    // Ask first: encoding a large collection takes long.
    tier.make_room().map_err(Spilled::Refused)?;
    let put = bytes::encode(entry, |parts, len| tier.put(parts, len));
    let handle = put
        .ok_or(Spilled::Nothing)?
        .map_err(|refusal| tier.outcome_of(refusal))?;
    Ok(handle.0)
}

impl Tier {
    /// Removes dropped values while the store is full.
    ///
    /// # Errors
    /// Why the store takes no value.
    pub(super) fn make_room(&self) -> Result<(), Refusal> {
        while let Some(refusal) = self.refusal() {
            let has_dropped = || {
                let dropped = &mut *self.dropped.borrow_mut();
                self.paging
                    .borrow_mut()
                    .take_released(dropped, super::REMOVALS_PER_ITERATION);
                dropped.len() > self.retained.get().values
            };
            if refusal != Refusal::Full || !has_dropped() {
                return Err(refusal);
            }
            self.remove_dropped(super::REMOVALS_PER_ITERATION);
        }
        Ok(())
    }

    /// Stores `parts`, which have `len` bytes.
    pub(super) fn put(&self, parts: &[&[u8]], len: usize) -> Result<Handle, Refusal> {
        let handle = self.store().put(parts)?;
        if let Some(cache) = self.batch_cache() {
            cache.borrow_mut().forget(handle);
        }
        let stats = &mut *self.stats.borrow_mut();
        stats.written += 1;
        stats.written_bytes += len as u64;
        Ok(handle)
    }

    /// The result of an attempt to spill for which the store has given `refusal`.
    pub(super) fn outcome_of(&self, refusal: Refusal) -> Spilled {
        match refusal {
            // The store has room for shorter values, so this one must not keep the policy from offering them.
            Refusal::Full if self.refusal().is_none() => Spilled::Nothing,
            _ => Spilled::Refused(refusal),
        }
    }
}

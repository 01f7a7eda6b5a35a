//! Moves values to the store: those that the eviction policy chooses, or given ones.

use super::{Tier, Tiering, bytes};
use crate::keyspace::evict::Evicted;
use crate::keyspace::{Db, Entry, Key};
use crate::value::expiring::is_expiring_tag;
use crate::value::{TAG_MODULE, Value, module};
use dovetail_base::DbIndex;
use dovetail_memory::{Among, Body, Locator, Store, Stub};
use dovetail_seam::cold::{Refusal, VALUE_BYTES_MAX};

/// The steps of one search for a value to spill. After a search that has given up, the next ones get fewer.
const STEPS_PER_SEARCH: u32 = 64;
const STEPS_WHEN_STUCK: u32 = 8;
/// A search gives up when the policy has had enough steps to look at each hot value, or at each part of the table,
/// about this many times.
const PASSES_MAX: usize = 8;

/// The result of an attempt to spill a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Spilled {
    /// A value has become cold.
    Value,
    /// No value was spilled yet, but the next attempt may find one.
    NotYet,
    /// No value can be spilled: all are cold, too small, or of a kind that stays in memory.
    Nothing,
    /// The store does not take the value.
    Refused(Refusal),
}

/// Whether the value of `entry` may leave memory. Values stay if the engine must reach them without a command that
/// names their key: for the deadlines of their elements, or for their labels and links. So do carried module values.
pub(in crate::keyspace) fn may_spill(entry: Entry<'_>) -> bool {
    if is_expiring_tag(entry.tag()) {
        return false;
    }
    match entry.body() {
        Body::Object(Value::Module(value))
            if value.label(0).is_some() || !value.linked_keys().is_empty() =>
        {
            false
        }
        _ if entry.tag() == TAG_MODULE && module::number_of(entry).is_none() => false,
        Body::Object(value) => value.memory() < VALUE_BYTES_MAX,
        Body::Int(_) | Body::Bytes(_) => true,
    }
}

impl Tiering<'_> {
    /// Spills the value that the policy chooses, within about `steps` steps. The values of keys for which `is_used`
    /// returns true stay hot. A dataset that is being loaded beside the served one gives up its values first.
    pub fn spill(&mut self, steps: &mut u32, is_used: &dyn Fn(DbIndex, u64) -> bool) -> Spilled {
        if self.tier.is_debug_child.get() {
            return Spilled::Nothing;
        }
        let spilled = self.spill_chosen(steps, is_used);
        let tier = &*self.tier;
        match spilled {
            Spilled::NotYet => {}
            Spilled::Value if tier.is_stuck.get() && tier.refusal().is_some() => {}
            Spilled::Value => {
                tier.vain_steps.set(0);
                if tier.is_stuck.replace(false) {
                    tier.borrowed.take();
                }
            }
            Spilled::Nothing | Spilled::Refused(_) => {
                tier.is_stuck.set(true);
                while let Some((index, locator)) = tier.borrowed.borrow_mut().pop_front() {
                    let db = self.keyspace.db(index);
                    if spill_at(tier, db, locator, &|hash| is_used(index, hash)) == Spilled::Value {
                        return Spilled::Value;
                    }
                }
            }
        }
        spilled
    }

    fn spill_chosen(&mut self, steps: &mut u32, is_used: &dyn Fn(DbIndex, u64) -> bool) -> Spilled {
        let (keyspace, tier) = (&mut *self.keyspace, &*self.tier);
        let movable = |dbs: &[Db]| {
            dbs.iter()
                .map(|db| db.store().cold_counts().movable)
                .sum::<usize>()
        };
        let dbs = match movable(&keyspace.async_load) > movable(&keyspace.dbs) {
            true => &mut keyspace.async_load,
            false => &mut keyspace.dbs,
        };
        let given = (*steps).min(if tier.is_stuck.get() {
            STEPS_WHEN_STUCK
        } else {
            STEPS_PER_SEARCH
        });
        let mut left = given;
        let chosen = keyspace.eviction.choose(dbs, &mut left);
        let used = (given - left).max(1);
        *steps = steps.saturating_sub(used);
        let spilled = match chosen {
            Ok((index, victim)) => {
                let db = &mut dbs[index.index()];
                let spilled = spill_at(tier, db, victim.key, &|hash| is_used(index, hash));
                match spilled {
                    Spilled::Value => keyspace.eviction.choose_ahead(db, steps),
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
            return spilled;
        }
        tier.vain_steps.set(tier.vain_steps.get() + used as usize);
        let pass = match keyspace.eviction.policy() {
            Some(policy) if !policy.entry.enters => {
                let segments: usize = dbs.iter().map(|db| db.store().segments()).sum();
                segments * policy.settings.samples as usize
            }
            _ => dbs.iter().map(|db| db.store().newcomers()).sum::<usize>() + movable(dbs),
        };
        match tier.vain_steps.get() > PASSES_MAX * (pass + STEPS_PER_SEARCH as usize) {
            true => Spilled::Nothing,
            false => Spilled::NotYet,
        }
    }

    /// Spills the value of `key`, whatever the policy says.
    pub fn spill_key(&mut self, db: DbIndex, key: &Key<'_>) -> Spilled {
        if self.tier.is_debug_child.get() {
            return Spilled::Nothing;
        }
        let locator = Store::<Value>::locator(key.hash);
        spill_at(&self.tier, self.keyspace.db(db), locator, &|_| false)
    }
}

/// Spills the movable value at `locator`, unless `is_used` returns true for the hash of its key.
pub(super) fn spill_at(
    tier: &Tier,
    db: &mut Db,
    locator: Locator,
    is_used: &dyn Fn(u64) -> bool,
) -> Spilled {
    let Some(entry) = db.store().find_at(locator, Among::Movable) else {
        return Spilled::Nothing;
    };
    let hash = db.hasher().hash(entry.key());
    if !may_spill(entry) || is_used(hash) || tier.pins.borrow().contains(&hash) {
        return Spilled::Nothing;
    }
    let handle = match entry.copy() {
        Some(handle) => {
            tier.stats.borrow_mut().unchanged += 1;
            handle
        }
        None => match write(tier, entry) {
            Ok(handle) => handle,
            Err(failure) => return failure,
        },
    };
    let note = module::number_of(entry).unwrap_or(0);
    let (store, _, common) = db.eviction_parts();
    common.discard(store.make_cold(locator, Stub { handle, note }));
    Spilled::Value
}

/// Puts the value of `entry` into the store, and returns its handle.
fn write(tier: &Tier, entry: Entry<'_>) -> Result<u32, Spilled> {
    // Ask first: encoding a large collection takes long.
    while let Some(refusal) = tier.refusal() {
        let has_dropped = !tier.dropped.borrow().is_empty() && !tier.is_scanning();
        if refusal != Refusal::Full || !has_dropped {
            return Err(Spilled::Refused(refusal));
        }
        tier.remove_dropped(super::REMOVALS_PER_TURN);
    }
    let put = bytes::encode(entry, |parts, len| (tier.store().put(parts), len));
    let (handle, len) = put.ok_or(Spilled::Nothing)?;
    let handle = handle.map_err(|refusal| match refusal {
        // The store has room for shorter values, so this one must not keep the policy from offering them.
        Refusal::Full if tier.refusal().is_none() => Spilled::Nothing,
        _ => Spilled::Refused(refusal),
    })?;
    let stats = &mut *tier.stats.borrow_mut();
    stats.written += 1;
    stats.written_bytes += len as u64;
    Ok(handle.0)
}

//! Hash slots whose keys clients cannot see in lists, because another node owns them.

use super::Keyspace;
use dovetail_base::DbIndex;
use dovetail_base::hash_slot::{SLOTS, slot_of};

/// Hash slots whose keys clients cannot see, as bits: they arrive from another node, or are being removed.
#[derive(Debug)]
pub(super) struct HiddenSlots(Box<[u8; SLOTS as usize / 8]>);

impl HiddenSlots {
    fn has(&self, slot: u16) -> bool {
        self.0[usize::from(slot / 8)] >> (slot % 8) & 1 == 1
    }
}

impl Keyspace {
    /// Hides the keys of these slots, and of no others, from commands that list or count keys. Slot `s` is bit `s % 8` of
    /// byte `s / 8`.
    pub fn hide_slots(&mut self, slots: Option<&[u8; SLOTS as usize / 8]>) {
        self.hidden_slots = slots.map(|bits| HiddenSlots(Box::new(*bits)));
    }

    /// Whether a key is hidden.
    #[must_use]
    #[inline]
    pub fn is_hidden(&self, key: &[u8]) -> bool {
        let hidden = self.hidden_slots.as_ref();
        hidden.is_some_and(|hidden| hidden.has(slot_of(key)))
    }

    /// The number of hidden keys in a database.
    #[must_use]
    pub fn hidden_keys(&self, db: DbIndex) -> usize {
        let Some(hidden) = &self.hidden_slots else {
            return 0;
        };
        let slots = (0..SLOTS).filter(|slot| hidden.has(*slot));
        slots.map(|slot| self.peek_db(db).count_in_slot(slot)).sum()
    }
}

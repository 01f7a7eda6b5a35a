//! In a cluster: which documents are hidden, because their keys are in slots that this node does not serve.
//!
//! A new document asks [`Served`]. When that changes, the keys of the slots that came or went are visited in slices.

use super::{Catalog, DB};
use dovetail_base::hash_slot::{SLOTS, slot_of};
use dovetail_command::module::shards::SlotSet;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_seam::index::{Progress, Steps};
use std::cell::RefCell;
use std::rc::Rc;

/// The work of one call, and what it counts for a slot, for a key, and for a key in each index that covers it.
const SLICE: Steps = Steps(20_000);
const SLOT_STEPS: u64 = 2;
const KEY_STEPS: u64 = 80;
const INDEX_STEPS: u64 = 20;
/// About how many keys are visited in one piece.
const BATCH: usize = 32;

/// The slots that this node serves, as all indexes share them. `None` for all, as outside a cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Served(Rc<RefCell<Option<SlotSet>>>);

impl Served {
    pub(super) fn hides(&self, key: &[u8]) -> bool {
        self.0
            .borrow()
            .as_ref()
            .is_some_and(|slots| !slots.has(slot_of(key)))
    }
}

/// The hash slots that the catalog serves, and the progress of the scan after they have changed.
#[derive(Debug, Default)]
pub(super) struct Slots {
    pub(super) served: Served,
    /// The slots that were gained or lost, and whose keys have not all been visited since.
    pending: SlotSet,
    /// The cursor of the scan over the keys of the first `pending` slot.
    cursor: u64,
}

impl Slots {
    fn serve(&mut self, served: &SlotSet) {
        let mut known = self.served.0.borrow_mut();
        if known.as_ref() != Some(served) {
            let every = || SlotSet::from_bits(&[u8::MAX; SLOTS as usize / 8]);
            let before = known.replace(served.clone()).unwrap_or_else(every);
            self.pending.extend(before.without(served).iter());
            self.pending.extend(served.without(&before).iter());
            self.cursor = 0;
        }
    }
}

impl Catalog {
    /// Hides the documents that are not in the slots `served`, and shows all others. After a change
    /// of slots, each call does one time slice of that work, and no index may be queried until it
    /// is done. The caller must not hold a borrow of an index.
    pub(crate) fn follow_slots(&mut self, keyspace: &Keyspace, served: &SlotSet) -> Progress {
        let slots = &mut self.slots;
        let db = keyspace.peek_db(DB);
        let mut steps = SLICE;
        slots.serve(served);
        if slots.pending.is_empty() {
            return Progress::Done;
        }

        let prefixes = self.prefixes.borrow();
        for slot in slots.pending.clone().iter() {
            while slots.pending.has(slot) {
                if !steps.spend(SLOT_STEPS) {
                    return Progress::More;
                }
                slots.cursor = if self.indexes.is_empty() || db.count_in_slot(slot) == 0 {
                    0
                } else {
                    db.scan_slot(slot, slots.cursor, BATCH, &mut |entry| {
                        for index in prefixes.covering(entry.key()) {
                            index.borrow_mut().follow_slot_of(entry.key());
                            steps.spend(INDEX_STEPS);
                        }
                        steps.spend(KEY_STEPS);
                    })
                };
                if slots.cursor == 0 {
                    slots.pending.remove(slot);
                }
            }
        }
        Progress::Done
    }
}

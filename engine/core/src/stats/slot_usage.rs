//! Counts the cost of the requests for each hash slot, for CLUSTER SLOT-STATS. Without `cluster-slot-stats-enabled`
//! nothing is counted, and commands have no overhead.

use dovetail_base::hash_slot::SLOTS;

/// The run time and network traffic of the requests for one slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SlotUsage {
    /// The run time of the requests, in nanoseconds.
    pub(crate) nanos: u64,
    /// The bytes of the requests.
    pub(crate) bytes_in: u64,
    /// The bytes of the replies, and of the changes that replicas get.
    pub(crate) bytes_out: u64,
}

/// The usage counters of all hash slots.
#[derive(Debug)]
pub(crate) struct SlotUsages(Box<[SlotUsage]>);

impl Default for SlotUsages {
    fn default() -> Self {
        let slots = vec![SlotUsage::default(); usize::from(SLOTS)];
        Self(slots.into_boxed_slice())
    }
}

impl SlotUsages {
    /// The usage counters of `slot`.
    #[must_use]
    pub(crate) fn of(&self, slot: u16) -> SlotUsage {
        let usage = self.0.get(usize::from(slot));
        usage.copied().unwrap_or_default()
    }

    /// Sets the counters of the slots for which `has_moved` is true to 0.
    pub(crate) fn reset(&mut self, has_moved: &dyn Fn(u16) -> bool) {
        for (slot, usage) in (0..SLOTS).zip(&mut self.0) {
            if has_moved(slot) {
                *usage = SlotUsage::default();
            }
        }
    }

    /// Adds a request.
    pub(crate) fn add(&mut self, slot: u16, cost: SlotUsage) {
        if let Some(usage) = self.0.get_mut(usize::from(slot)) {
            usage.nanos += cost.nanos;
            usage.bytes_in += cost.bytes_in;
            usage.bytes_out += cost.bytes_out;
        }
    }
}

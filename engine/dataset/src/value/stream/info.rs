//! Computes `entries-read` and `lag` of a consumer group, by the rules of Redis 8.
//!
//! Entries are not numbered, so `entries-read` can be derived only at the first and the last entry of a stream. From
//! there on, the group counts its deliveries. That is correct as long as no entry in between was deleted.

use super::{ENTRIES_MAX, Group, Stream, StreamId};

impl Stream {
    /// How many entries were ever added up to and including `id`; `None` if that is unknown.
    #[must_use]
    pub(crate) fn entries_until(&self, id: StreamId) -> Option<u64> {
        let added = self.entries_added();
        let first = self.first_id();
        let deleted = self.max_deleted_id();

        if added == 0 {
            return Some(0);
        }
        if self.is_empty() && id <= self.last_id() {
            return Some(added);
        }
        if (id != StreamId::MIN && id < deleted) || id > self.last_id() {
            return None;
        }
        if id == self.last_id() {
            return Some(added);
        }

        // With a deleted entry among the remaining ones, nothing can be counted.
        if deleted != StreamId::MIN && deleted >= first {
            return None;
        }
        let before = added.saturating_sub(self.len());
        match id.cmp(&first) {
            std::cmp::Ordering::Less => Some(before),
            std::cmp::Ordering::Equal => Some(before + 1),
            std::cmp::Ordering::Greater => None,
        }
    }

    /// Whether an entry after `id` may have been deleted, so that counting deliveries from `id` would give a wrong
    /// number.
    fn has_gap_after(&self, id: StreamId) -> bool {
        let deleted = self.max_deleted_id();
        !self.is_empty() && deleted != StreamId::MIN && id <= deleted && deleted >= self.first_id()
    }

    /// The number of entries that `group` has not read yet; `None` if it is unknown.
    #[must_use]
    pub fn lag(&self, group: &Group) -> Option<u64> {
        let added = self.entries_added();
        if added == 0 || self.is_empty() {
            return Some(0);
        }
        let at = group.last_delivered;
        let first = self.first_id();
        if at < first && self.max_deleted_id() < first {
            return Some(self.len());
        }
        let read = match group.entries_read {
            Some(read) if !self.has_gap_after(at) => Some(read),
            _ => self.entries_until(at),
        };
        read.map(|read| added.saturating_sub(read))
    }

    /// The `entries-read` of a group after the entry `id` is delivered to it; `None` if unknown. `at` and `read` are
    /// the group's last delivered id and its `entries-read` before this delivery.
    #[must_use]
    pub fn entries_read_after(&self, at: StreamId, read: Option<u64>, id: StreamId) -> Option<u64> {
        match read {
            Some(read) if at >= self.first_id() && !self.has_gap_after(at) => {
                Some((read + 1).min(ENTRIES_MAX))
            }
            _ => self.entries_until(id),
        }
    }
}

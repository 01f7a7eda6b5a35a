//! Splitting a segment in two, and merging two into one.

use super::{BUCKET_SLOTS, BUCKETS, Segment, SlotPos, next_home};
use crate::hash::{HOME_BUCKETS, PREFIX_BITS};

impl Segment {
    /// Moves the items whose next hash bit is 1 to `buddy`, an empty segment, and increases the depth of both by
    /// one. No record is read.
    pub(crate) fn split_into(&self, buddy: &Self) {
        let depth = self.depth() + 1;
        self.set_depth(depth);
        buddy.init(depth);
        // The buddy inherits the record of which buckets a running snapshot has read.
        buddy.captured.set(self.captured.get());

        let mut moved = 0;
        for bucket in 0..BUCKETS {
            let slots = self.buckets[bucket].slots_with_bit(PREFIX_BITS - depth);
            if slots != 0 {
                self.move_slots(buddy, bucket, slots);
                moved += u64::from(slots.count_ones());
            }
        }

        debug_assert!(
            moved <= self.count() as u64,
            "no more items have moved than the segment had"
        );
        // The low bits of `head` are the number of items.
        self.head.set(self.head.get() - moved);
        buddy.head.set(buddy.head.get() + moved);

        // Both have room now, so overflowed items can move closer to their home buckets.
        self.move_items_home();
        buddy.move_items_home();
    }

    /// Moves the items in `slots`, a bit set, to the same bucket of `buddy`.
    fn move_slots(&self, buddy: &Self, bucket: usize, slots: u8) {
        let first = bucket * BUCKET_SLOTS;
        self.buckets[bucket].move_slots(&buddy.buckets[bucket], slots);
        for slot in 0..BUCKET_SLOTS {
            if slots >> slot & 1 == 0 {
                continue;
            }
            let home = buddy.buckets[bucket].slot(slot).home();
            if home != bucket {
                self.count_displaced(home, bucket, -1);
                buddy.count_displaced(home, bucket, 1);
            }
            buddy.access_clock[first + slot].set(self.access_clock[first + slot].get());
            let pos = SlotPos { bucket, slot };
            buddy.copy_mark(pos, self, pos);
        }
    }

    /// Moves overflowed items closer to their home bucket, where there is room: into the home bucket itself, or from
    /// the stash into the next bucket.
    fn move_items_home(&self) {
        for home in 0..HOME_BUCKETS {
            let next = next_home(home);
            if self.buckets[home].next_count() != 0 {
                self.fetch(home, next, &[home]);
            }
            if self.buckets[home].stash_count() != 0 {
                (HOME_BUCKETS..BUCKETS).for_each(|stash| self.fetch(home, stash, &[home, next]));
            }
        }
    }

    /// Moves the items that have overflowed from bucket `home` into `bucket` to the first of `targets` that has
    /// room.
    fn fetch(&self, home: usize, bucket: usize, targets: &[usize]) {
        for slot in 0..BUCKET_SLOTS {
            let from = SlotPos { bucket, slot };
            let item = self.slot(from);
            if item.is_empty() || item.home() != home {
                continue;
            }
            match targets.iter().find_map(|&target| self.free_pos(target)) {
                Some(to) => self.shift(from, to),
                None => return,
            }
        }
    }

    /// Copies all items of `buddy`, whose prefix differs only in the last bit, into this segment, and lowers the
    /// depth by one. Does not change `buddy`.
    ///
    /// Returns whether it succeeded. If there is no room for an item, nothing has changed.
    pub(crate) fn absorb(&self, buddy: &Self) -> bool {
        debug_assert_eq!(self.depth(), buddy.depth(), "buddies have the same depth");

        let before = self.count();
        let mut fits = true;
        buddy.each(|from| {
            if fits {
                fits = self.adopt(buddy, from);
            }
        });

        let bit = PREFIX_BITS - self.depth();
        if fits {
            self.set_depth(self.depth() - 1);
        } else {
            // Take back the items that have come from the buddy, which has the upper half of the prefix.
            self.each(|pos| {
                if self.prefix(pos) >> bit & 1 == 1 {
                    self.remove(pos);
                }
            });
        }

        debug_assert_eq!(
            self.count(),
            before + if fits { buddy.count() } else { 0 },
            "all items of the buddy have come, or none"
        );
        fits
    }

    fn adopt(&self, buddy: &Self, from: SlotPos) -> bool {
        let home = buddy.slot(from).home();
        let Some(to) = self.free_pos(home).or_else(|| self.make_room(home)) else {
            return false;
        };
        buddy.copy_to(from, self, to);
        self.count_displaced(home, to.bucket, 1);
        true
    }
}

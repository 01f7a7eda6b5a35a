//! Segmented LRU (Karedla, Love and Wherry, 1994), with segments of equal size as in S4LRU (Huang et al., SOSP 2013).
//!
//! Each segment is an LRU list. A hit moves a key up by one segment, and a segment that overflows passes its oldest
//! keys down. Victims come from the lowest segment. A new key enters the lowest segment that has room for it.

use super::kit::{self, Capacity, Lists};
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory,
    PolicySettings, Touch,
};
use dovetail_seam::parameters::Parameter;

const SEGMENTS: Parameter = Parameter::integer("segments", 4, 1..=8, "the number of segments");

pub(super) const ENTRY: PolicyEntry = PolicyEntry::new("slru", open)
    .touch(Touch::Call)
    .removes()
    .weighs()
    .with_parameters(&[SEGMENTS]);

/// The list after the segments. The newest key waits in it while room is made, and only then gets its segment.
const NEWEST: usize = 8;
/// The most keys that one hit moves down. A large key can displace many more; the next calls move those.
const DEMOTION_STEPS: u32 = 32;

struct Slru {
    lists: Lists<{ NEWEST + 1 }>,
    capacity: Capacity,
    segments: usize,
}

fn open(settings: PolicySettings) -> Box<dyn EvictionPolicy> {
    Box::new(Slru {
        lists: Lists::default(),
        capacity: Capacity::default(),
        segments: settings.parameters.get_integer(SEGMENTS) as usize,
    })
}

impl Slru {
    fn segment_bytes(&self) -> u64 {
        self.capacity.bytes(self.lists.resident_bytes()) / self.segments as u64
    }

    fn place_newest(&mut self) {
        let Some(newest) = self.lists.front(NEWEST) else {
            return;
        };
        let (size, limit) = (u64::from(self.lists.size(newest)), self.segment_bytes());
        let with_room =
            (0..self.segments).find(|&segment| self.lists.bytes(segment) + size <= limit);
        self.lists.move_to(with_room.unwrap_or(0), newest);
    }

    /// Moves the oldest keys of each segment that overflows to the segment below.
    fn demote(&mut self, steps: &mut u32) {
        let limit = self.segment_bytes();
        for segment in (1..self.segments).rev() {
            while self.lists.bytes(segment) > limit
                && let Some(oldest) = self.lists.front(segment)
                && kit::take_step(steps)
            {
                self.lists.move_to(segment - 1, oldest);
            }
        }
    }
}

impl EvictionPolicy for Slru {
    fn enter(&mut self, new: Candidate) -> u16 {
        self.place_newest();
        // The engine can announce a key twice. That must not demote it.
        let list = self
            .lists
            .find(new.key)
            .map_or(NEWEST, |(_, segment)| segment);
        self.lists.insert(list, &new, ());
        0
    }

    fn restore(&mut self, victim: Candidate, was_used: bool) -> u16 {
        // A value that cannot be spilled goes to the top, so that all other keys get their turn first.
        let top = self.segments - 1;
        let segment = if was_used { top.min(1) } else { top };
        self.lists.insert(segment, &victim, ());
        self.demote(&mut { DEMOTION_STEPS });
        0
    }

    fn hit(&mut self, key: Locator) {
        if self.lists.len(NEWEST) > 0 && self.lists.find(key).is_some() {
            self.place_newest();
        }
        if let Some((id, segment)) = self.lists.find(key) {
            self.lists.move_to((segment + 1).min(self.segments - 1), id);
            self.demote(&mut { DEMOTION_STEPS });
        }
    }

    fn remove(&mut self, key: Locator) {
        self.lists.remove_resident(key);
    }

    fn set_capacity(&mut self, bytes: u64) {
        self.capacity.set(bytes);
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while kit::take_step(steps) {
            let Some(oldest) = (0..=NEWEST).find_map(|list| self.lists.front(list)) else {
                return kit::any_key(keys, steps);
            };
            self.capacity.note_full();

            if let Some(victim) = self.lists.victim(oldest, keys) {
                self.lists.remove(oldest);
                return Pick::Victim(victim);
            }
        }
        Pick::OutOfSteps
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        self.lists.tidy(keys, steps);
    }

    fn memory(&self) -> PolicyMemory {
        self.lists.memory()
    }
}

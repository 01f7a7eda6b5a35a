//! Templates: lists of field names that many records of one store share.
//!
//! A record with [`TEMPLATE_TAG`] and a body of bytes begins with a [`TemplateHead`], which can refer to a template. The store
//! counts these references as records come and go. A reference is valid only in its own store.
//!
//! A list of names becomes a template only after it was seen several times, so that names which never repeat cost nothing. A few
//! unused templates are kept, because a hash that gains its fields one by one passes through the same lists as the hash before it.
//!
//! Invariants: 1. `users` is the number of records that refer to the template. 2. A template without users is in `unused`.
//! Cost: nothing for a store without such records; otherwise 4 KiB, and about 80 bytes for each template besides its names.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU16;

use crate::chunked_vec::heap_bytes;
use crate::hash::{index, low_byte, low_u16, mix};
use crate::inner_expire_times::COUNTED_TAG;
use crate::listpack::Listpack;
use crate::record::NewBody;

/// The tag of records whose bytes begin with a [`TemplateHead`]. It is next to [`COUNTED_TAG`], so that other records pay one
/// comparison for all that the store counts by tag.
pub const TEMPLATE_TAG: u8 = COUNTED_TAG - 1;

/// The maximum number of templates in one store.
const TEMPLATES_MAX: usize = 1 << 14;
/// A list of names becomes a template when it is seen for this many times.
const SIGHTINGS_NEEDED: u8 = 8;
/// The number of lists whose sightings can be counted at the same time.
const CANDIDATES: usize = 2048;
/// One in this many sightings of other lists cancels a sighting of the list that occupies a [`Candidate`]. If each did, two
/// lists that take turns would keep each other out forever.
const RIVALS_PER_SIGHTING: u64 = 4;
/// A store keeps this many unused templates: enough for all steps by which a hash reaches the longest list.
const UNUSED_KEPT: usize = Templates::NAMES_MAX;
/// It keeps one more for this many records that use a template, whose savings pay for it.
const USERS_PER_UNUSED: usize = 32;

const _: () = assert!(
    TEMPLATES_MAX < TemplateHead::FLAG as usize,
    "the number of a template would set the flag"
);

/// Identifies a template in its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TemplateId(NonZeroU16);

impl TemplateId {
    fn of_slot(slot: usize) -> Self {
        Self(NonZeroU16::MIN.saturating_add(low_u16(slot)))
    }

    #[inline]
    fn slot(self) -> usize {
        usize::from(self.0.get() - 1)
    }
}

/// The first bytes in the body of a record with [`TEMPLATE_TAG`].
///
/// Format: 16 bits, little-endian. The highest is the flag. The others are the number of the template, or 0 for none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TemplateHead {
    /// The template that the record uses.
    pub template: Option<TemplateId>,
    /// A bit whose meaning the owner of the store defines.
    pub flag: bool,
}

impl TemplateHead {
    /// The size of a head, in bytes.
    pub const BYTES: usize = 2;
    const FLAG: u16 = 1 << 15;

    /// Splits `body` into its head and the rest; `None` if it is too short.
    #[must_use]
    #[inline]
    pub fn split(body: &[u8]) -> Option<(Self, &[u8])> {
        let (bytes, rest) = body.split_first_chunk()?;
        let bits = u16::from_le_bytes(*bytes);
        let head = Self {
            template: NonZeroU16::new(bits & !Self::FLAG).map(TemplateId),
            flag: bits & Self::FLAG != 0,
        };
        Some((head, rest))
    }

    /// The head as a record stores it.
    #[must_use]
    #[inline]
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let number = self.template.map_or(0, |id| id.0.get());
        let flag = if self.flag { Self::FLAG } else { 0 };
        (number | flag).to_le_bytes()
    }
}

/// The template that a new record with `tag` and `body` refers to. The head must not be split between parts.
#[inline]
pub(crate) fn template_in<T>(tag: u8, body: &NewBody<'_, T>) -> Option<TemplateId> {
    match (tag, body) {
        (TEMPLATE_TAG, NewBody::Bytes(bytes) | NewBody::Parts([bytes, ..])) => {
            TemplateHead::split(bytes)?.0.template
        }
        _ => None,
    }
}

#[derive(Debug, Default)]
struct Template {
    /// A listpack of distinct names. Empty in a free slot.
    names: Box<[u8]>,
    users: usize,
    /// Whether the template is in [`Templates::unused`].
    is_queued: bool,
}

/// Counts the sightings of the most frequent list among those whose hashes select it, like the majority vote of Boyer and Moore.
#[derive(Clone, Copy, Debug, Default)]
struct Candidate {
    fingerprint: u8,
    sightings: u8,
}

/// The templates of one store.
#[derive(Debug, Default)]
pub struct Templates {
    slots: Vec<Template>,
    free_slots: Vec<TemplateId>,
    /// Of two lists with the same hash, only the first becomes a template. So collisions cost no time, and the hash needs no
    /// secret seed.
    by_hash: BTreeMap<u64, TemplateId>,
    /// The templates that have lost their last user, the oldest first. Some may have users again.
    unused: VecDeque<TemplateId>,
    /// Empty until the first list is seen.
    candidates: Box<[Candidate]>,
    /// How often a list has found its candidate occupied by another.
    rivals: u64,
    /// The sum of the users of all templates.
    users: usize,
    /// The heap memory of all names.
    name_bytes: usize,
}

impl Templates {
    /// The maximum number of names in a template.
    pub const NAMES_MAX: usize = 128;
    /// The maximum size of the listpack of a template, in bytes.
    pub const BYTES_MAX: usize = 2 << 10;

    /// The number of templates, including the unused ones that are kept.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_hash.len()
    }

    /// Whether there are no templates.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_hash.is_empty()
    }

    /// The approximate number of allocated bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        let ids = self.free_slots.capacity() + self.unused.capacity();
        self.name_bytes
            + self.slots.capacity() * size_of::<Template>()
            + self.len() * size_of::<(u64, TemplateId)>()
            + ids * size_of::<TemplateId>()
            + size_of_val(&*self.candidates)
    }

    /// The names of a template.
    ///
    /// # Panics
    /// If the template belongs to another store, or was freed.
    #[must_use]
    #[inline]
    pub fn names(&self, id: TemplateId) -> Listpack<'_> {
        Listpack::new(&self.slots[id.slot()].names)
    }

    /// The memory of a template divided by the number of its users, in bytes.
    ///
    /// # Panics
    /// Like [`Self::names`].
    #[must_use]
    pub fn bytes_per_user(&self, id: TemplateId) -> usize {
        let template = &self.slots[id.slot()];
        (heap_bytes(template.names.len()) + size_of::<Template>()) / template.users.max(1)
    }

    /// Finds the template with these `names`, or creates it if they were seen often enough. Returns `None` for a list that is
    /// rare, empty or too long or has a name twice, and if the store has no room for more templates.
    ///
    /// Write the result to a record before any other change of the store, which could free a template without users.
    pub fn intern(&mut self, names: Listpack<'_>) -> Option<TemplateId> {
        let bytes = names.as_bytes();
        if names.is_empty() || bytes.len() > Self::BYTES_MAX || names.len() > Self::NAMES_MAX {
            return None;
        }

        let hash = hash_of(bytes);
        if let Some(&id) = self.by_hash.get(&hash) {
            return (self.names(id).as_bytes() == bytes).then_some(id);
        }
        if !self.count_sighting(hash) {
            return None;
        }
        self.add(hash, names)
    }

    /// Counts a sighting of the list with `hash`. Returns whether the list is frequent enough for a template.
    fn count_sighting(&mut self, hash: u64) -> bool {
        if self.candidates.is_empty() {
            self.candidates = vec![Candidate::default(); CANDIDATES].into();
        }
        let candidate = &mut self.candidates[index(hash >> u8::BITS) % CANDIDATES];
        let fingerprint = low_byte(hash);

        if candidate.sightings > 0 && candidate.fingerprint != fingerprint {
            self.rivals += 1;
            if mix(0, self.rivals).is_multiple_of(RIVALS_PER_SIGHTING) {
                candidate.sightings -= 1;
            }
            return false;
        }

        candidate.fingerprint = fingerprint;
        candidate.sightings = SIGHTINGS_NEEDED.min(candidate.sightings + 1);
        candidate.sightings == SIGHTINGS_NEEDED
    }

    #[cold]
    fn add(&mut self, hash: u64, names: Listpack<'_>) -> Option<TemplateId> {
        while self.len() == TEMPLATES_MAX {
            let oldest = self.unused.pop_front()?;
            self.free_if_unused(oldest);
        }
        if has_duplicate(names) {
            return None;
        }

        let id = self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(Template::default());
            TemplateId::of_slot(self.slots.len() - 1)
        });
        // The template is queued, so that it is freed even if no record ever uses it.
        self.slots[id.slot()] = Template {
            names: names.as_bytes().into(),
            users: 0,
            is_queued: true,
        };
        self.unused.push_back(id);
        self.by_hash.insert(hash, id);
        self.name_bytes += heap_bytes(names.as_bytes().len());
        Some(id)
    }

    /// Notes that a record has used the template `old`, and uses `new` from now on.
    pub(crate) fn count(&mut self, old: Option<TemplateId>, new: Option<TemplateId>) {
        // The new template comes first: it may be among the unused ones, which a release frees.
        if let Some(id) = new {
            self.slots[id.slot()].users += 1;
            self.users += 1;
        }
        if let Some(id) = old {
            self.release(id);
        }
    }

    fn release(&mut self, id: TemplateId) {
        let template = &mut self.slots[id.slot()];
        template.users -= 1;
        self.users -= 1;
        if template.users == 0 && !template.is_queued {
            template.is_queued = true;
            self.unused.push_back(id);
        }

        // The vectors never shrink, so start afresh when many templates have all lost their users.
        if self.users == 0 && self.slots.len() > UNUSED_KEPT {
            *self = Self::default();
        }
        while self.unused.len() > UNUSED_KEPT + self.users / USERS_PER_UNUSED
            && let Some(oldest) = self.unused.pop_front()
        {
            self.free_if_unused(oldest);
        }
    }

    /// Frees a template that has just left the queue, unless it has users again.
    fn free_if_unused(&mut self, id: TemplateId) {
        let template = &mut self.slots[id.slot()];
        template.is_queued = false;
        if template.users == 0 {
            let names = std::mem::take(&mut template.names);
            self.by_hash.remove(&hash_of(&names));
            self.name_bytes -= heap_bytes(names.len());
            self.free_slots.push(id);
        }
    }

    /// Asserts the invariants. `used` has the template of each record that uses one.
    pub(crate) fn check(&self, used: &[TemplateId]) {
        assert_eq!(self.users, used.len(), "the users of all templates");
        let mut users = vec![0; self.slots.len()];
        for id in used {
            users[id.slot()] += 1;
        }

        for (slot, template) in self.slots.iter().enumerate() {
            assert_eq!(template.users, users[slot], "the users of a template");
            if template.names.is_empty() {
                assert_eq!(template.users, 0, "a record uses a freed template");
                continue;
            }
            let found = self.by_hash.get(&hash_of(&template.names));
            assert_eq!(found, Some(&TemplateId::of_slot(slot)));
            assert!(
                template.users > 0 || template.is_queued,
                "a template would never be freed"
            );
        }

        let queued = self.slots.iter().filter(|template| template.is_queued);
        assert_eq!(queued.count(), self.unused.len());
        assert_eq!(self.len() + self.free_slots.len(), self.slots.len());
    }
}

/// The hash of a list of names. Its terms do not depend on each other, so the CPU computes several at once.
fn hash_of(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let last = rest
        .iter()
        .fold(1, |word, byte| word << u8::BITS | u64::from(*byte));
    let terms = words
        .iter()
        .zip(1..)
        .map(|(word, position)| mix(u64::from_le_bytes(*word), position));
    terms.fold(mix(last, 0), u64::wrapping_add)
}

fn has_duplicate(names: Listpack<'_>) -> bool {
    let mut rest = names.iter();
    while let Some(name) = rest.next() {
        let mut later = rest;
        if later.any(|other| other == name) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listpack::{self, EMPTY, Encoded, Item};

    fn list(names: &[i64]) -> Vec<u8> {
        let mut pack = EMPTY.to_vec();
        for name in names {
            listpack::push(&mut pack, &Encoded::new(Item::Int(*name)));
        }
        pack
    }

    /// Offers a list until it becomes a template, and gives that a user.
    fn insist(templates: &mut Templates, names: &[i64]) -> Option<TemplateId> {
        let pack = list(names);
        let id = (0..200).find_map(|_| templates.intern(Listpack::new(&pack)));
        templates.count(None, id);
        id
    }

    #[test]
    fn only_a_list_that_repeats_becomes_a_template() {
        let mut templates = Templates::default();
        let common = list(&[-1, -2]);
        let mut shared = 0;
        for number in 0..5000 {
            assert_eq!(templates.intern(Listpack::new(&list(&[number]))), None);
            if number % 50 == 0 {
                shared += usize::from(templates.intern(Listpack::new(&common)).is_some());
            }
        }

        assert!((80..=93).contains(&shared), "{shared} of 100");
        assert_eq!(templates.len(), 1);
        assert!(templates.memory() < 5000);
    }

    #[test]
    fn lists_that_take_turns_all_become_templates() {
        let mut templates = Templates::default();
        for _round in 0..80 {
            for number in 0..300 {
                templates.intern(Listpack::new(&list(&[number])));
            }
        }
        assert_eq!(templates.len(), 300);
    }

    #[test]
    fn unsuitable_lists_never_become_templates() {
        let mut templates = Templates::default();
        let too_many: Vec<i64> = (0..=128).collect();
        for names in [&[][..], &[1, 2, 1], &too_many] {
            assert_eq!(insist(&mut templates, names), None);
        }
        assert!(insist(&mut templates, &too_many[1..]).is_some());
    }

    #[test]
    #[cfg_attr(miri, ignore = "needs more speed than Miri has")]
    fn the_number_of_templates_is_limited_and_unused_ones_are_freed() {
        let mut templates = Templates::default();
        let mut used: Vec<TemplateId> = (0..)
            .map_while(|number| insist(&mut templates, &[number]))
            .collect();
        assert_eq!(used.len(), TEMPLATES_MAX);
        templates.check(&used);

        // An unused template makes room for a new one.
        templates.count(used.pop(), None);
        used.extend(insist(&mut templates, &[-1]));
        assert_eq!(used.len(), TEMPLATES_MAX);

        for id in used.split_off(1) {
            templates.count(Some(id), None);
        }
        templates.check(&used);
        assert_eq!(templates.len(), 1 + UNUSED_KEPT);
        assert_eq!(templates.names(used[0]).as_bytes(), list(&[0]));

        templates.count(used.pop(), None);
        assert_eq!(templates.memory(), 0);
    }
}

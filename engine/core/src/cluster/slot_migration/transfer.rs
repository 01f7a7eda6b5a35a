//! The source's record of which keys the target already has, and so which changes the target must get.
//!
//! Shape: the slots are sent one after the other, and the keys of each in scan order. A key is sent with its current
//! value, and its later changes follow. Changes of a key that is not sent yet are skipped, because its value will
//! include them. A large key is sent in parts, and its writers wait meanwhile. If it changes nevertheless, it is
//! sent again. A command on a key can also change the keys that are linked with it, such as the destination of a
//! time series. So writers also wait from the first linked key of a slot until the whole slot is sent.
//! Invariant: a key that the target lacks, or has in an older state, is in `missing`, is `begun`, or was not read
//! yet.

use dovetail_base::DbIndex;
use dovetail_base::hash_slot::slot_of;
use dovetail_cluster::SlotSet;
use dovetail_dataset::value::write_position::PartStart;
use std::collections::BTreeMap;

/// A key and its database.
type KeyName = (DbIndex, Vec<u8>);

/// A position in the scan that reads the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    /// The slot.
    pub(in crate::cluster) slot: u16,
    /// The database.
    pub(in crate::cluster) db: DbIndex,
    /// The cursor of the scan.
    pub(in crate::cluster) cursor: u64,
}

/// A key that a command has changed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangedKey<'a> {
    /// Its name.
    pub(in crate::cluster) name: &'a [u8],
    /// The position at which the scan reads this key.
    pub(in crate::cluster) place: Place,
}

/// A key that must be sent, or the rest of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyPart {
    pub(super) key: KeyName,
    /// Where the next part of the value begins.
    pub(super) from: PartStart,
    /// The target may have an older value of the key, which must be removed first.
    pub(super) has_changed: bool,
}

/// The next step of the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TransferAction {
    /// Send the keys from this scan position on, then call [`Transfer::advance`].
    Read(Place),
    /// Send this key with its current value.
    Send(KeyPart),
    /// The target has everything.
    Nothing,
}

/// The source's progress in sending the keys of some slots to the target node.
#[derive(Debug)]
pub(crate) struct Transfer {
    slots: SlotSet,
    /// The slots that the scan has not finished, in reverse order: the last one is scanned next.
    unread: Vec<u16>,
    /// The database and the cursor at which the scan of the current slot continues.
    next: (DbIndex, u64),
    /// The keys that must still be sent. The flag is true if the target may have an older value of the key.
    missing: BTreeMap<KeyName, bool>,
    /// The key that is partly sent, and where its next part begins.
    begun: Option<(KeyName, PartStart)>,
    /// The slot of the last sent key that is linked with other keys.
    linked_slot: Option<u16>,
}

impl Transfer {
    /// Begins to send these slots.
    #[must_use]
    pub(crate) fn new(slots: SlotSet) -> Self {
        let mut unread: Vec<u16> = slots.iter().collect();
        unread.reverse();
        Self {
            slots,
            unread,
            next: (DbIndex(0), 0),
            missing: BTreeMap::new(),
            begun: None,
            linked_slot: None,
        }
    }

    /// The slots that migrate.
    #[must_use]
    pub(crate) const fn slots(&self) -> &SlotSet {
        &self.slots
    }

    /// Whether all keys of the migrating slots have been sent to the target node.
    #[must_use]
    pub(crate) fn is_complete(&self) -> bool {
        self.missing.is_empty() && self.unread.is_empty() && self.begun.is_none()
    }

    /// The slot of the key that is partly sent. Clients must not write to that slot.
    #[must_use]
    pub(in crate::cluster) fn begun_slot(&self) -> Option<u16> {
        self.begun.as_ref().map(|((_, key), _)| slot_of(key))
    }

    /// Notes that a key was sent whose value is linked with other keys of its slot.
    pub(in crate::cluster) fn note_linked(&mut self, key: &[u8]) {
        self.linked_slot = Some(slot_of(key));
    }

    /// The slot in which the target may have only some of several linked keys. Clients must not write to that slot.
    #[must_use]
    pub(in crate::cluster) fn half_linked_slot(&self) -> Option<u16> {
        let has_missing = |slot: u16| self.missing.keys().any(|(_, key)| slot_of(key) == slot);
        self.linked_slot
            .filter(|slot| self.unread.last() == Some(slot) || has_missing(*slot))
    }

    /// The key of the next step, if that is a [`TransferAction::Send`].
    #[must_use]
    pub(in crate::cluster) fn next_key(&self) -> Option<(DbIndex, &[u8])> {
        let begun = self.begun.as_ref().map(|(key, _)| key);
        let (db, name) = begun.or_else(|| self.missing.keys().next())?;
        Some((*db, name))
    }

    /// The next step of the source. The caller must send the key of a [`TransferAction::Send`]: it is not returned again.
    pub(crate) fn next_step(&mut self) -> TransferAction {
        if let Some((key, from)) = self.begun.take() {
            return TransferAction::Send(KeyPart {
                key,
                from,
                has_changed: false,
            });
        }
        if let Some((key, has_changed)) = self.missing.pop_first() {
            return TransferAction::Send(KeyPart {
                key,
                from: PartStart::BEGINNING,
                has_changed,
            });
        }
        self.next_place()
            .map_or(TransferAction::Nothing, TransferAction::Read)
    }

    fn next_place(&self) -> Option<Place> {
        let slot = *self.unread.last()?;
        let (db, cursor) = self.next;
        Some(Place { slot, db, cursor })
    }

    /// The position of the scan, and then the beginning of each later slot in each of the `databases`.
    pub(super) fn upcoming(&self, databases: usize) -> impl Iterator<Item = Place> {
        let next = self.next_place();
        let starts = self.unread.iter().rev().flat_map(move |&slot| {
            let cursor = 0;
            let dbs = (0..).map(DbIndex).take(databases);
            dbs.map(move |db| Place { slot, db, cursor })
        });
        let later = starts.filter(move |start| Some(*start) > next);
        next.into_iter().chain(later)
    }

    /// Moves the scan to `cursor`: all keys before it were sent or given to [`Self::send_later`]. Cursor 0 moves on
    /// to the next of the `databases`, and after the last one to the next slot.
    pub(crate) fn advance(&mut self, cursor: u64, databases: usize) {
        let (db, next_cursor) = &mut self.next;
        *next_cursor = cursor;
        if cursor == 0 {
            db.0 += 1;
        }
        if db.index() >= databases {
            self.unread.pop();
            self.next = (DbIndex(0), 0);
        }
    }

    /// Queues a key that the scan has passed, but that was not sent yet.
    pub(in crate::cluster) fn send_later(&mut self, key: KeyName) {
        self.missing.insert(key, false);
    }

    /// Notes that the key is partly sent, and that its next part begins at `from`.
    pub(in crate::cluster) fn continue_later(&mut self, key: KeyName, from: PartStart) {
        debug_assert!(
            self.begun.is_none(),
            "the rest of another key would be lost"
        );
        self.begun = Some((key, from));
    }

    /// Returns whether to forward a command that has changed `keys`: only if the target node already has all of
    /// them.
    pub(in crate::cluster) fn needs_change(&mut self, keys: &[ChangedKey<'_>]) -> bool {
        let is_begun = |((db, name), _): &(KeyName, PartStart)| {
            let mut keys = keys.iter();
            keys.any(|key| key.place.db == *db && key.name == name)
        };
        if let Some((key, _)) = self.begun.take_if(|begun| is_begun(begun)) {
            // The partly sent key has changed, so send it again from the start.
            self.missing.insert(key, true);
        }

        if keys.iter().all(|key| self.is_sent(key)) {
            return !keys.is_empty();
        }

        // The target has only some of the command's keys, so it cannot replay the command. Send those keys again
        // instead.
        for key in keys {
            if self.is_sent(key) {
                self.missing.insert((key.place.db, key.name.to_vec()), true);
            }
        }
        false
    }

    /// Whether the target has the key and all its changes: its slot migrates, the scan has passed it, and it is not queued.
    fn is_sent(&self, key: &ChangedKey<'_>) -> bool {
        let is_missing = || {
            self.missing
                .contains_key(&(key.place.db, key.name.to_vec()))
        };
        self.slots.has(key.place.slot)
            && self.next_place().is_none_or(|next| key.place < next)
            && (self.missing.is_empty() || !is_missing())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::rng::Rng;

    const DB: DbIndex = DbIndex(0);

    /// A key in `slot`, which is read at the place that its name says.
    fn changed(slot: u16, name: &[u8]) -> ChangedKey<'_> {
        let place = Place {
            slot,
            db: DB,
            cursor: name[0].into(),
        };
        ChangedKey { name, place }
    }

    fn send(name: &[u8], from: usize, has_changed: bool) -> TransferAction {
        let key = (DB, name.to_vec());
        let from = PartStart::Element(from);
        TransferAction::Send(KeyPart {
            key,
            from,
            has_changed,
        })
    }

    fn read(slot: u16, cursor: u64) -> TransferAction {
        let db = DB;
        TransferAction::Read(Place { slot, db, cursor })
    }

    #[test]
    fn a_slot_with_linked_keys_is_held_until_all_its_keys_are_sent() {
        let slot = slot_of(b"a");
        let mut transfer = Transfer::new([slot, slot + 1].into_iter().collect());
        assert_eq!(transfer.half_linked_slot(), None);
        transfer.note_linked(b"{a}source");
        assert_eq!(transfer.half_linked_slot(), Some(slot));
        transfer.send_later((DB, b"{a}destination".to_vec()));
        transfer.advance(0, 1);
        assert_eq!(transfer.half_linked_slot(), Some(slot));
        assert_eq!(transfer.next_step(), send(b"{a}destination", 0, false));
        assert_eq!(transfer.half_linked_slot(), None);
    }

    #[test]
    fn changes_follow_a_key_only_after_it_was_sent() {
        let mut transfer = Transfer::new([1, 2].into_iter().collect());
        let changes = |transfer: &mut Transfer, slot, key: &[u8]| {
            transfer.needs_change(&[changed(slot, key)])
        };
        assert!(!changes(&mut transfer, 1, b"a"));
        assert_eq!(transfer.next_step(), read(1, 0));
        transfer.advance(b'c'.into(), 1);
        assert!(changes(&mut transfer, 1, b"b"));
        assert!(!changes(&mut transfer, 1, b"c"));
        assert_eq!(transfer.next_step(), read(1, b'c'.into()));
        transfer.send_later((DB, b"d".to_vec()));
        transfer.advance(0, 1);
        assert!(!changes(&mut transfer, 1, b"d"));
        assert!(changes(&mut transfer, 1, b"c"));
        assert_eq!(transfer.next_step(), send(b"d", 0, false));
        assert!(changes(&mut transfer, 1, b"d"));
        assert!(!changes(&mut transfer, 2, b"e"), "its slot was not read");
        assert!(!changes(&mut transfer, 3, b"f"), "its slot does not move");
        assert_eq!(transfer.next_step(), read(2, 0));
        transfer.advance(0, 1);
        assert_eq!(transfer.next_step(), TransferAction::Nothing);
        assert!(transfer.is_complete());
    }

    #[test]
    fn a_command_on_two_keys_of_which_one_is_missing_sends_the_other_again() {
        let mut transfer = Transfer::new([1].into_iter().collect());
        transfer.send_later((DB, b"b".to_vec()));
        transfer.advance(0, 1);
        assert!(!transfer.needs_change(&[changed(1, b"a"), changed(1, b"b")]));
        let steps = [transfer.next_step(), transfer.next_step()];
        assert_eq!(steps, [send(b"a", 0, true), send(b"b", 0, false)]);
    }

    #[test]
    fn a_key_that_changes_between_two_parts_is_sent_again() {
        let mut transfer = Transfer::new([1].into_iter().collect());
        transfer.continue_later((DB, b"a".to_vec()), PartStart::Element(7));
        transfer.advance(0, 1);
        assert_eq!(transfer.begun_slot(), Some(slot_of(b"a")));
        assert!(transfer.needs_change(&[changed(1, b"b")]));
        assert_eq!(transfer.next_step(), send(b"a", 7, false));
        transfer.continue_later((DB, b"a".to_vec()), PartStart::Element(8));
        assert!(!transfer.needs_change(&[changed(1, b"a")]));
        assert_eq!(transfer.next_step(), send(b"a", 0, true));
        assert!(transfer.is_complete());
    }

    /// Commands that add a number to one or two keys run at random times. The copy must be equal in the end.
    #[test]
    fn the_target_has_the_same_values_in_the_end() {
        for seed in 0..500 {
            let mut rng = Rng::new(seed);
            let mut draw = |below: u8| u8::try_from(rng.below(below.into())).expect("small");
            // The keys have one letter: four of slot 0, then four of slot 1, then four of a slot that stays.
            let mut source = [0_u64; 12];
            let mut target = [0_u64; 12];
            let mut transfer = Transfer::new([0, 1].into_iter().collect());
            let mut step = 0;
            while !transfer.is_complete() || step < 30 {
                step += 1;
                if draw(2) == 0 {
                    let first = 4 * draw(3);
                    let names = [first + draw(4), first + draw(4)].map(|key| [b'a' + key]);
                    let names = &names[..1 + usize::from(draw(2))];
                    let keys = names.iter().map(|name| changed((first / 4).into(), name));
                    let is_sent = transfer.needs_change(&keys.collect::<Vec<_>>());
                    for [name] in names {
                        source[usize::from(name - b'a')] += 1;
                        target[usize::from(name - b'a')] += u64::from(is_sent);
                    }
                    continue;
                }
                let (name, from, is_read) = match transfer.next_step() {
                    TransferAction::Read(Place {
                        slot: 0, cursor: 0, ..
                    }) => (b'a', 0, true),
                    TransferAction::Read(Place { cursor: 0, .. }) => (b'e', 0, true),
                    TransferAction::Read(place) => {
                        (u8::try_from(place.cursor).expect("a letter"), 0, true)
                    }
                    TransferAction::Send(KeyPart {
                        key,
                        from: PartStart::Element(from),
                        ..
                    }) => (key.1[0], from, false),
                    TransferAction::Send(_) => unreachable!("no value is a stream"),
                    TransferAction::Nothing => continue,
                };
                let key = (DB, vec![name]);
                let at = usize::from(name - b'a');
                match draw(3) {
                    0 if is_read => transfer.send_later(key),
                    how => {
                        // All parts must have the state of the first one.
                        if from == 0 {
                            target[at] = source[at];
                        }
                        if how == 1 {
                            transfer.continue_later(key, PartStart::Element(from + 1));
                        }
                    }
                }
                if is_read {
                    let is_last = name == b'd' || name == b'h';
                    transfer.advance(if is_last { 0 } else { name + 1 }.into(), 1);
                }
            }
            assert_eq!(target[..8], source[..8], "seed {seed}");
        }
    }
}

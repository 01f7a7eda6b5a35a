//! The slot record: what a linearizable shard has given away and taken. It is part of the replicated state.
//!
//! The bus takes config epochs without consensus, so it can be wrong about a slot that has moved. The record cannot. A
//! slot that the record does not list belongs to the node that the bus names.
//! Invariants: a slot is in at most one of `owned`, `foreign` and the offers; no closed slot is in `owned` or `added`.

use dovetail_cluster::{NodeId, SLOTS, SlotSet};
use std::collections::BTreeMap;

/// Slots that the source no longer serves, and that the target may or may not have taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Offer {
    /// The name of the migration.
    pub(super) name: NodeId,
    /// The ID in the record of the target. Only that shard can tell the outcome.
    pub(super) shard: NodeId,
    /// The node that was the target, and is asked first.
    pub(super) node: NodeId,
    pub(super) slots: SlotSet,
}

/// The slot record of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SlotRecord {
    /// Names this shard to others from its first migration on. Unlike the shard ID of the bus, it stays with the data.
    pub(in crate::cluster) id: Option<NodeId>,
    /// The slots that this shard has taken, or taken back.
    owned: SlotSet,
    /// The slots of other shards: given away, or not taken yet. Only their keys may be deleted.
    foreign: SlotSet,
    /// At most one for each target.
    offers: Vec<Offer>,
    /// For each source, the last migration whose slots this shard has taken. A source asks only about its last offer.
    receipts: BTreeMap<NodeId, NodeId>,
    /// The other slots of this shard, which it did not receive in a migration. A new primary may not have heard of them on the bus.
    /// Unlike `owned` slots, they yield to the claim of another shard, because an operator can give one slot to two shards.
    added: SlotSet,
    /// The slots that an operator has removed from this shard, or given to another one. Their keys stay, because no other
    /// shard has a copy.
    released: SlotSet,
}

impl SlotRecord {
    pub(in crate::cluster) const fn owned(&self) -> &SlotSet {
        &self.owned
    }

    pub(in crate::cluster) const fn foreign(&self) -> &SlotSet {
        &self.foreign
    }

    pub(super) const fn added(&self) -> &SlotSet {
        &self.added
    }

    pub(super) fn offers(&self) -> &[Offer] {
        &self.offers
    }

    pub(in crate::cluster) const fn released(&self) -> &SlotSet {
        &self.released
    }

    /// The slots that a primary of this shard claims because of this record.
    pub(in crate::cluster) fn claimed(&self) -> SlotSet {
        self.owned.iter().chain(self.added.iter()).collect()
    }

    /// The slots of the open offers.
    pub(in crate::cluster) fn offered(&self) -> SlotSet {
        self.offers
            .iter()
            .flat_map(|offer| offer.slots.iter())
            .collect()
    }

    /// The slots that this shard must not claim.
    pub(super) fn disowned(&self) -> SlotSet {
        self.foreign.iter().chain(self.released.iter()).collect()
    }

    /// The slots that this shard must not serve, whatever the bus says.
    pub(super) fn closed(&self) -> SlotSet {
        let mut closed = self.disowned();
        closed.extend(self.offered().iter());
        closed
    }

    /// The source stops serving slots.
    pub(super) fn offer(&mut self, offer: Offer) {
        self.stop_claiming(&offer.slots);
        self.offers.push(offer);
    }

    /// The source has learned the outcome of the offer `name`.
    pub(super) fn settle(&mut self, name: NodeId, is_taken: bool) {
        for offer in self.offers.extract_if(.., |offer| offer.name == name) {
            if is_taken {
                self.foreign.extend(offer.slots.iter());
            } else {
                self.owned
                    .extend(offer.slots.without(&self.released).iter());
            }
        }
    }

    /// The target is about to receive copies of keys.
    pub(in crate::cluster) fn expect(&mut self, slots: &SlotSet) {
        self.added = self.added.without(slots);
        self.released = self.released.without(slots);
        self.foreign.extend(slots.iter());
    }

    /// The target takes the slots that the shard `source` has offered in the migration `name`.
    pub(super) fn accept(&mut self, source: NodeId, name: NodeId, slots: &SlotSet) {
        self.foreign = self.foreign.without(slots);
        self.owned.extend(slots.iter());
        self.receipts.insert(source, name);
    }

    /// Whether this shard has taken the last offer of the shard `source`, which has this name.
    pub(in crate::cluster) fn has_taken(&self, source: NodeId, name: NodeId) -> bool {
        self.receipts.get(&source) == Some(&name)
    }

    /// This shard receives `slots` without a migration. They must not be closed.
    pub(in crate::cluster) fn add(&mut self, slots: &SlotSet) {
        self.added.extend(slots.iter());
    }

    /// An operator takes `slots` from this shard.
    pub(in crate::cluster) fn release(&mut self, slots: &SlotSet) {
        self.stop_claiming(slots);
        self.released.extend(slots.iter());
    }

    fn stop_claiming(&mut self, slots: &SlotSet) {
        self.owned = self.owned.without(slots);
        self.added = self.added.without(slots);
    }

    /// An operator gives slots to this shard, because their owner is gone for good.
    pub(in crate::cluster) fn reopen(&mut self, slots: &SlotSet) {
        self.foreign = self.foreign.without(slots);
        self.released = self.released.without(slots);
        self.offers.retain_mut(|offer| {
            offer.slots = offer.slots.without(slots);
            !offer.slots.is_empty()
        });
    }

    /// The record as `id;owned;foreign;offers;receipts`, followed by `+added` and `!released` if there are such slots.
    /// A slash separates entries, and a colon their fields.
    pub(super) fn write(&self) -> String {
        let id = self.id.map(|id| id.to_string()).unwrap_or_default();
        let offer = |offer: &Offer| {
            let slots = write_slots(&offer.slots);
            format!("{}:{}:{}:{slots}", offer.name, offer.shard, offer.node)
        };
        let offers: Vec<String> = self.offers.iter().map(offer).collect();
        let receipt = |(source, name)| format!("{source}:{name}");
        let receipts: Vec<String> = self.receipts.iter().map(receipt).collect();
        let [owned, foreign] = [&self.owned, &self.foreign].map(write_slots);
        let mut text = [id, owned, foreign, offers.join("/"), receipts.join("/")].join(";");

        for (prefix, slots) in [('+', &self.added), ('!', &self.released)] {
            if !slots.is_empty() {
                text.push(prefix);
                text.push_str(&write_slots(slots));
            }
        }
        text
    }

    /// Reads what [`Self::write`] has written. An empty text is the record of a shard without migrations.
    pub(super) fn parse(text: &str) -> Option<Self> {
        if text.is_empty() {
            return Some(Self::default());
        }
        let (text, released) = text.split_once('!').unwrap_or((text, ""));
        let (text, added) = text.split_once('+').unwrap_or((text, ""));
        let [id, owned, foreign, offers, receipts] = fields(text, ';')?;

        let offers = offers.split_terminator('/').map(|offer| {
            let [name, shard, node, slots] = fields(offer, ':')?;
            Some(Offer {
                name: parse_id(name)?,
                shard: parse_id(shard)?,
                node: parse_id(node)?,
                slots: parse_slots(slots)?,
            })
        });
        let receipts = receipts.split_terminator('/').map(|receipt| {
            let [source, name] = fields(receipt, ':')?;
            parse_id(source).zip(parse_id(name))
        });

        Some(Self {
            id: parse_id(id),
            owned: parse_slots(owned)?,
            foreign: parse_slots(foreign)?,
            offers: offers.collect::<Option<_>>()?,
            receipts: receipts.collect::<Option<_>>()?,
            added: parse_slots(added)?,
            released: parse_slots(released)?,
        })
    }
}

fn fields<const N: usize>(text: &str, separator: char) -> Option<[&str; N]> {
    text.split(separator).collect::<Vec<_>>().try_into().ok()
}

fn parse_id(text: &str) -> Option<NodeId> {
    NodeId::parse(text.as_bytes())
}

fn write_slots(slots: &SlotSet) -> String {
    let text = |(first, last)| format!("{first}-{last}");
    let ranges: Vec<String> = slots.ranges().into_iter().map(text).collect();
    ranges.join(",")
}

fn parse_slots(text: &str) -> Option<SlotSet> {
    let slot = |text: &str| text.parse::<u16>().ok().filter(|slot| *slot < SLOTS);
    let mut slots = SlotSet::default();
    for range in text.split_terminator(',') {
        let [first, last] = fields(range, '-')?;
        slots.extend(slot(first)?..=slot(last)?);
    }
    Some(slots)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(digit: u8) -> NodeId {
        NodeId::parse(&[b'0' + digit; 40]).expect("forty digits")
    }

    fn offer(name: u8, slots: &[u16]) -> Offer {
        Offer {
            name: id(name),
            shard: id(8),
            node: id(9),
            slots: slots.iter().copied().collect(),
        }
    }

    #[test]
    fn record_is_read_as_it_was_written() {
        let mut record = SlotRecord::default();
        assert_eq!(SlotRecord::parse(&record.write()), Some(record.clone()));
        record.id = Some(id(1));
        record.expect(&[0, 1, 2, 9, 16_383].into_iter().collect());
        record.accept(id(2), id(3), &[1, 9].into_iter().collect());
        record.offer(offer(4, &[9, 20, 21]));
        record.offer(offer(5, &[30]));
        record.add(&[40, 41, 50].into_iter().collect());
        record.release(&[41, 60].into_iter().collect());
        assert_eq!(SlotRecord::parse(&record.write()), Some(record));
        assert_eq!(SlotRecord::parse(";0-16384;;;"), None);
    }

    #[test]
    fn offered_slots_are_closed_until_the_target_has_refused_them() {
        let mut record = SlotRecord::default();
        record.offer(offer(1, &[1]));
        record.offer(offer(2, &[2]));
        assert_eq!(record.closed().ranges(), [(1, 2)]);
        assert!(record.foreign().is_empty());
        record.settle(id(1), true);
        record.settle(id(2), false);
        assert_eq!(record.closed().ranges(), [(1, 1)]);
        assert_eq!(record.owned().ranges(), [(2, 2)]);
    }

    #[test]
    fn receipt_outlives_the_slots() {
        let mut record = SlotRecord::default();
        record.accept(id(1), id(2), &[7].into_iter().collect());
        record.offer(offer(3, &[7]));
        record.settle(id(3), true);
        assert!(record.has_taken(id(1), id(2)));
        assert!(!record.has_taken(id(1), id(3)));
    }
}

//! Publish/subscribe: the subscribers of each channel and pattern.
//!
//! Shape: one [`NameTable`] for each kind of subscription. Patterns are also indexed by their literal prefix.
//! This module returns the receivers of a message; `deliver` writes to them.
//! Cost: subscribing and unsubscribing are logarithmic. A message is matched only against the patterns whose literal prefix
//! begins its channel.

use super::deliver::Buffers;
use crate::prefix_table::PrefixTable;
use bytes::Bytes;
use dovetail_base::ConnId;
use dovetail_base::budget::{Budget, OverBudget};
use dovetail_base::glob::{self, CaseFold};
use dovetail_base::map::hasher;
use dovetail_dataset::keyspace::{Joined, NameTable};

/// The names of channels are seldom longer.
const USUAL_CHANNEL_BYTES: usize = 256;

/// The kinds of subscriptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// A channel.
    Channel,
    /// A pattern: all channels with a matching name.
    Pattern,
    /// A shard channel.
    Shard,
}

/// The patterns that match a channel, each after its sequence number.
pub(super) type Matches = Vec<(u64, Bytes)>;

/// All subscriptions.
#[derive(Debug)]
pub(crate) struct Pubsub {
    /// Indexed by [`Topic`].
    tables: [NameTable<ConnId>; 3],
    /// The patterns, by their literal prefix. Each gets a sequence number with its first subscriber, and messages are
    /// delivered in that order.
    patterns: PrefixTable<Bytes, u64>,
    next_sequence: u64,
    /// Number of connections with at least one subscription.
    pub(super) clients: usize,
    /// `None` before the first message, and during a delivery.
    pub(super) buffers: Option<Box<Buffers>>,
}

impl Pubsub {
    /// An empty table.
    #[must_use]
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            tables: std::array::from_fn(|_| NameTable::new(hasher(seed))),
            patterns: PrefixTable::new(seed),
            next_sequence: 0,
            clients: 0,
            buffers: None,
        }
    }

    const fn table(&self, topic: Topic) -> &NameTable<ConnId> {
        &self.tables[topic as usize]
    }

    /// Adds the subscriber `conn` to `name`. It must not be subscribed yet.
    pub(super) fn subscribe(&mut self, topic: Topic, name: &Bytes, conn: ConnId) {
        let joined = self.tables[topic as usize].add(name.clone(), conn, ());
        debug_assert_ne!(joined, Joined::Already, "{conn:?} subscribes twice");

        if topic == Topic::Pattern && joined == Joined::First {
            let prefix = glob::literal_prefix(name);
            self.patterns.add(prefix, name.clone(), self.next_sequence);
            self.next_sequence += 1;
        }
    }

    /// Removes the subscriber `conn` from `name`.
    pub(super) fn unsubscribe(&mut self, topic: Topic, name: &[u8], conn: ConnId) {
        let was_last = self.tables[topic as usize].remove(name, &conn);
        if topic == Topic::Pattern && was_last {
            self.patterns.remove(glob::literal_prefix(name), name);
        }
    }

    /// The subscribers of the channel or pattern `name`.
    #[must_use]
    pub(crate) fn subscribers(&self, topic: Topic, name: &[u8]) -> Vec<ConnId> {
        let mut subscribers = Vec::new();
        self.copy_subscribers(topic, name, &mut subscribers);
        subscribers
    }

    /// Replaces the contents of `to` by the subscribers of the channel or pattern `name`.
    pub(super) fn copy_subscribers(&self, topic: Topic, name: &[u8], to: &mut Vec<ConnId>) {
        self.table(topic).copy_members(name, to);
    }

    /// Number of subscribers of the channel or pattern `name`.
    #[must_use]
    pub(super) fn subscriber_count(&self, topic: Topic, name: &[u8]) -> usize {
        self.table(topic).member_count(name)
    }

    /// Adds the patterns that match `channel` to the empty list `found`, in the order of their first use. None matches a shard channel.
    ///
    /// # Errors
    /// When matching takes too many steps.
    pub(super) fn find_matching(
        &self,
        topic: Topic,
        channel: &[u8],
        budget: &Budget,
        found: &mut Matches,
    ) -> Result<(), OverBudget> {
        if topic != Topic::Channel || self.patterns.is_empty() {
            return Ok(());
        }

        for (pattern, sequence) in self.patterns.members_along(channel) {
            // Each pattern may pass a channel name of a usual length once.
            budget.add_input((pattern.len() + channel.len().min(USUAL_CHANNEL_BYTES)) as u64);
            if glob::matches_within(pattern, channel, CaseFold::Sensitive, budget)? {
                found.push((sequence, pattern.clone()));
            }
        }

        found.sort_unstable_by_key(|(sequence, _)| *sequence);
        Ok(())
    }

    /// Number of receivers of a message to `channel`, which matches `patterns`.
    pub(super) fn receivers(&self, topic: Topic, channel: &[u8], patterns: &Matches) -> usize {
        let of_patterns = patterns
            .iter()
            .map(|(_, pattern)| self.subscriber_count(Topic::Pattern, pattern));
        self.subscriber_count(topic, channel) + of_patterns.sum::<usize>()
    }

    /// The names of this kind that have subscribers and that `is_wanted` accepts, sorted.
    #[must_use]
    pub(crate) fn names(&self, topic: Topic, is_wanted: impl Fn(&[u8]) -> bool) -> Vec<&Bytes> {
        let mut names: Vec<_> = self
            .table(topic)
            .names()
            .filter(|name| is_wanted(name))
            .collect();
        names.sort_unstable();
        names
    }

    /// Number of names with subscribers.
    #[must_use]
    pub(crate) fn count(&self, topic: Topic) -> usize {
        self.table(topic).name_count()
    }

    /// Asserts that the table of this topic and the subscriptions of the clients agree. `subscriptions` are
    /// all pairs of a client and a name to which it is subscribed.
    ///
    /// # Panics
    /// When they differ.
    pub(crate) fn check(&self, topic: Topic, subscriptions: &[(ConnId, &Bytes)]) {
        for (conn, name) in subscriptions {
            assert!(
                self.table(topic).contains(name, conn),
                "{conn:?} does not get the messages of {topic:?} {name:?}"
            );
        }

        self.table(topic).check();
        assert_eq!(
            self.table(topic).pairs(),
            subscriptions.len(),
            "a client gets messages of a {topic:?} that it is not subscribed to"
        );

        if topic == Topic::Pattern {
            self.patterns.check();
            let index = self.patterns.table();
            assert_eq!(index.pairs(), self.count(topic), "the indexed patterns");
            for pattern in self.table(topic).names() {
                assert!(
                    index.contains(glob::literal_prefix(pattern), pattern),
                    "{pattern:?} is not indexed"
                );
            }
        }
    }

    /// Number of connections with at least one subscription.
    pub(crate) const fn clients(&self) -> usize {
        self.clients
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::budget::Limits;

    const fn conn(slot: u32) -> ConnId {
        ConnId {
            slot,
            generation: 0,
        }
    }

    fn matching(pubsub: &Pubsub, channel: &[u8]) -> Matches {
        let (mut found, budget) = (Matches::new(), Budget::new(Limits::NONE));
        pubsub
            .find_matching(Topic::Channel, channel, &budget, &mut found)
            .unwrap();
        found
    }

    fn patterns_of(found: &Matches) -> Vec<Bytes> {
        found.iter().map(|(_, pattern)| pattern.clone()).collect()
    }

    #[test]
    fn matching_patterns_are_returned_in_the_order_of_first_use() {
        let mut pubsub = Pubsub::new(1);
        for pattern in ["n*", "*", "x", "ne*"] {
            pubsub.subscribe(Topic::Pattern, &Bytes::from(pattern), conn(1));
        }
        pubsub.subscribe(Topic::Pattern, &Bytes::from("*"), conn(2));
        pubsub.unsubscribe(Topic::Pattern, b"n*", conn(1));
        pubsub.subscribe(Topic::Pattern, &Bytes::from("n*"), conn(1));
        let matching = matching(&pubsub, b"news");
        assert_eq!(patterns_of(&matching), ["*", "ne*", "n*"]);
        assert_eq!(pubsub.receivers(Topic::Channel, b"news", &matching), 4);
    }

    #[test]
    fn the_index_finds_the_same_patterns_as_trying_them_all() {
        let patterns = [
            "", "*", "a", "ab", "a*", "a?", "a[b*]", "a\\*", "a\\", "\\ab", "abc*",
        ];
        let mut pubsub = Pubsub::new(1);
        for pattern in patterns {
            pubsub.subscribe(Topic::Pattern, &Bytes::from(pattern), conn(1));
        }

        for channel in ["", "a", "ab", "a*", "a\\", "abc", "b"].map(str::as_bytes) {
            let mut expected = patterns.to_vec();
            expected
                .retain(|pattern| glob::matches(pattern.as_bytes(), channel, CaseFold::Sensitive));
            assert_eq!(patterns_of(&matching(&pubsub, channel)), expected);
        }
    }

    #[test]
    fn a_message_meets_only_the_pattern_of_its_tenant_while_tenants_leave() {
        const TENANTS: u32 = 2000;
        let pattern = |tenant| Bytes::from(format!("tenant:{tenant}:*"));
        let mut pubsub = Pubsub::new(1);
        for tenant in 0..TENANTS {
            pubsub.subscribe(Topic::Pattern, &pattern(tenant), conn(tenant));
            pubsub.subscribe(Topic::Channel, &Bytes::from("all"), conn(tenant));
        }

        for tenant in 0..TENANTS {
            let channel = format!("tenant:{tenant}:news");
            let tried = pubsub.patterns.members_along(channel.as_bytes());
            assert_eq!(tried.count(), 1);
            assert_eq!(
                pubsub.subscribers(Topic::Pattern, &pattern(tenant)),
                [conn(tenant)]
            );
            assert_eq!(
                pubsub.subscriber_count(Topic::Channel, b"all"),
                (TENANTS - tenant) as usize
            );

            pubsub.unsubscribe(Topic::Pattern, &pattern(tenant), conn(tenant));
            pubsub.unsubscribe(Topic::Channel, b"all", conn(tenant));
        }
        pubsub.check(Topic::Pattern, &[]);
        pubsub.check(Topic::Channel, &[]);
    }

    #[test]
    fn names_without_subscribers_are_removed() {
        let mut pubsub = Pubsub::new(1);
        for topic in [Topic::Channel, Topic::Pattern, Topic::Shard] {
            pubsub.subscribe(topic, &Bytes::from("a"), conn(1));
            pubsub.unsubscribe(topic, b"a", conn(2));
            assert_eq!(pubsub.count(topic), 1);
            pubsub.unsubscribe(topic, b"a", conn(1));
            assert_eq!(
                (pubsub.count(topic), pubsub.names(topic, |_| true).len()),
                (0, 0)
            );
        }
        assert!(pubsub.patterns.is_empty());
    }
}

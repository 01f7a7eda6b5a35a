//! Publish/subscribe: the subscribers of each channel and pattern.
//!
//! Shape: one table for each kind of subscription, from name to subscribers in the order of subscription.
//! Patterns are also sorted by when they were first used, because messages are delivered in that order.
//! This module returns the receivers of a message; `deliver` writes to them.
//! Cost: subscribing is O(1), unsubscribing O(subscribers of the name), matching O(patterns).

use bytes::Bytes;
use dovetail_base::ConnId;
use dovetail_base::budget::{Budget, OverBudget};
use dovetail_base::glob::{self, CaseFold};
use dovetail_base::map::{Map, map, shrink_map};
use std::collections::BTreeMap;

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

/// The subscribers of one channel or pattern.
#[derive(Debug)]
struct Subscribers {
    /// A sequence number, given when the name got its first subscriber. Patterns are matched in this order.
    sequence: u64,
    conns: Vec<ConnId>,
}

/// All subscriptions.
#[derive(Debug)]
pub(crate) struct Pubsub {
    channels: Map<Bytes, Subscribers>,
    patterns: Map<Bytes, Subscribers>,
    shards: Map<Bytes, Subscribers>,
    /// The patterns, sorted by when they got their first subscriber.
    order: BTreeMap<u64, Bytes>,
    next_sequence: u64,
    /// Number of connections with at least one subscription.
    pub(super) clients: usize,
}

impl Pubsub {
    /// An empty table.
    #[must_use]
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            channels: map(seed),
            patterns: map(seed),
            shards: map(seed),
            order: BTreeMap::new(),
            next_sequence: 0,
            clients: 0,
        }
    }

    const fn table(&self, topic: Topic) -> &Map<Bytes, Subscribers> {
        match topic {
            Topic::Channel => &self.channels,
            Topic::Pattern => &self.patterns,
            Topic::Shard => &self.shards,
        }
    }

    const fn table_mut(&mut self, topic: Topic) -> &mut Map<Bytes, Subscribers> {
        match topic {
            Topic::Channel => &mut self.channels,
            Topic::Pattern => &mut self.patterns,
            Topic::Shard => &mut self.shards,
        }
    }

    /// Adds the subscriber `conn` to `name`. It must not be subscribed yet.
    pub(super) fn subscribe(&mut self, topic: Topic, name: &Bytes, conn: ConnId) {
        if let Some(subscribers_of_name) = self.table_mut(topic).get_mut(name) {
            debug_assert_ne!(
                subscribers_of_name.conns.last(),
                Some(&conn),
                "the client would get each message twice"
            );
            subscribers_of_name.conns.push(conn);
            return;
        }

        // The first subscriber. Patterns are also kept in the order of their creation, in which they match.
        let sequence = self.next_sequence;
        let conns = vec![conn];
        self.next_sequence += 1;
        if topic == Topic::Pattern {
            let other = self.order.insert(sequence, name.clone());
            debug_assert!(other.is_none(), "the pattern {other:?} has the same place");
        }
        self.table_mut(topic)
            .insert(name.clone(), Subscribers { sequence, conns });
    }

    /// Removes the subscriber `conn` from `name`.
    pub(super) fn unsubscribe(&mut self, topic: Topic, name: &[u8], conn: ConnId) {
        let table = self.table_mut(topic);
        let Some(subscribers_of_name) = table.get_mut(name) else {
            return;
        };

        let before = subscribers_of_name.conns.len();
        subscribers_of_name
            .conns
            .retain(|subscriber| *subscriber != conn);
        debug_assert!(
            before - subscribers_of_name.conns.len() <= 1,
            "{conn:?} was subscribed more than once"
        );

        if subscribers_of_name.conns.is_empty() {
            let sequence = subscribers_of_name.sequence;
            table.remove(name);
            shrink_map(table);
            if topic == Topic::Pattern {
                let pattern = self.order.remove(&sequence);
                debug_assert!(
                    pattern.is_some_and(|pattern| pattern == name),
                    "messages would still be compared with a pattern that has no subscriber"
                );
            }
        }
    }

    /// The subscribers of the channel or pattern `name`.
    #[must_use]
    pub(crate) fn subscribers(&self, topic: Topic, name: &[u8]) -> &[ConnId] {
        self.table(topic)
            .get(name)
            .map_or(&[], |subscribers_of_name| &subscribers_of_name.conns)
    }

    /// The patterns that match `channel`, with their subscribers.
    pub(super) fn matching(&self, channel: &[u8]) -> impl Iterator<Item = (&Bytes, &[ConnId])> {
        self.order
            .values()
            .filter(move |pattern| glob::matches(pattern, channel, CaseFold::Sensitive))
            .map(|pattern| (pattern, self.subscribers(Topic::Pattern, pattern)))
    }

    /// Number of receivers of a message to `channel`.
    ///
    /// # Errors
    /// When matching the patterns takes too many steps.
    pub(super) fn receivers(
        &self,
        topic: Topic,
        channel: &[u8],
        budget: &Budget,
    ) -> Result<usize, OverBudget> {
        let mut receivers = self.subscribers(topic, channel).len();
        for pattern in self.order.values().filter(|_| topic == Topic::Channel) {
            // Each pattern may pass a channel name of a usual length once.
            budget.add_input((pattern.len() + channel.len().min(USUAL_CHANNEL_BYTES)) as u64);
            if glob::matches_within(pattern, channel, CaseFold::Sensitive, budget)? {
                receivers += self.subscribers(Topic::Pattern, pattern).len();
            }
        }
        Ok(receivers)
    }

    /// All channels or patterns of this kind that have subscribers, sorted.
    #[must_use]
    pub(crate) fn names(&self, topic: Topic) -> Vec<&Bytes> {
        let mut names: Vec<&Bytes> = self.table(topic).keys().collect();
        names.sort();
        names
    }

    /// Number of names with subscribers.
    #[must_use]
    pub(crate) fn count(&self, topic: Topic) -> usize {
        self.table(topic).len()
    }

    /// Asserts that the table of this topic and the subscriptions of the clients agree. `subscriptions` are
    /// all pairs of a client and a name to which it is subscribed.
    ///
    /// # Panics
    /// When they differ.
    pub(crate) fn check(&self, topic: Topic, subscriptions: &[(ConnId, &Bytes)]) {
        for (conn, name) in subscriptions {
            assert!(
                self.subscribers(topic, name).contains(conn),
                "{conn:?} does not get the messages of {topic:?} {name:?}"
            );
        }

        let listed = self.table(topic).values().map(|name| name.conns.len());
        assert!(
            listed.clone().all(|count| count > 0),
            "PUBSUB shows a {topic:?} that has no subscriber"
        );
        assert_eq!(
            listed.sum::<usize>(),
            subscriptions.len(),
            "a client gets messages of a {topic:?} that it is not subscribed to"
        );

        if topic == Topic::Pattern {
            assert!(
                self.order
                    .keys()
                    .all(|sequence| *sequence < self.next_sequence),
                "a new pattern would replace an older one"
            );
            let sequence = |name: &Bytes| self.patterns.get(name).map(|listed| listed.sequence);
            assert!(
                self.order.len() == self.patterns.len()
                    && self
                        .order
                        .iter()
                        .all(|(position, name)| sequence(name) == Some(*position)),
                "the order of the patterns differs from their table"
            );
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

    #[test]
    fn matching_patterns_are_returned_in_the_order_of_first_use() {
        let mut pubsub = Pubsub::new(1);
        for pattern in ["n*", "*", "x", "ne*"] {
            pubsub.subscribe(Topic::Pattern, &Bytes::from(pattern), conn(1));
        }
        pubsub.subscribe(Topic::Pattern, &Bytes::from("*"), conn(2));
        pubsub.unsubscribe(Topic::Pattern, b"n*", conn(1));
        pubsub.subscribe(Topic::Pattern, &Bytes::from("n*"), conn(1));
        let matching: Vec<_> = pubsub
            .matching(b"news")
            .map(|(pattern, subscribers)| (pattern.clone(), subscribers.len()))
            .collect();
        assert_eq!(
            matching,
            [("*".into(), 2), ("ne*".into(), 1), ("n*".into(), 1)]
        );
        assert_eq!(
            pubsub.receivers(Topic::Channel, b"news", &Budget::new(Limits::NONE)),
            Ok(4)
        );
    }

    #[test]
    fn names_without_subscribers_are_removed() {
        let mut pubsub = Pubsub::new(1);
        for topic in [Topic::Channel, Topic::Pattern, Topic::Shard] {
            pubsub.subscribe(topic, &Bytes::from("a"), conn(1));
            pubsub.unsubscribe(topic, b"a", conn(2));
            assert_eq!(pubsub.count(topic), 1);
            pubsub.unsubscribe(topic, b"a", conn(1));
            assert_eq!((pubsub.count(topic), pubsub.names(topic).len()), (0, 0));
        }
        assert!(pubsub.order.is_empty());
    }
}

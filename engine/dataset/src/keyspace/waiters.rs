//! One queue of blocked clients for each key that they wait for, ordered by ticket: the lowest is served first.

use ahash::RandomState;
use dovetail_base::ConnId;
use dovetail_memory::NameMap;
use std::collections::BTreeMap;

/// The blocked clients of one database.
#[derive(Debug)]
pub(super) struct Waiters {
    queues: NameMap<Box<[u8]>, Queue, RandomState>,
    /// The number of keys whose deletion would unblock a client.
    watching_removal: usize,
}

#[derive(Debug, Default)]
struct Queue {
    /// The clients blocked on this key, by ticket (queue position), each with its consumer group if it has one. Deleting
    /// the key unblocks those with a group.
    clients: BTreeMap<u64, (ConnId, Option<u64>)>,
    /// The number of clients in each consumer group.
    groups: BTreeMap<u64, usize>,
    /// The number of clients without a group.
    others: usize,
}

impl Waiters {
    pub(super) fn new(hasher: RandomState) -> Self {
        Self {
            queues: NameMap::new(hasher),
            watching_removal: 0,
        }
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.queues.get(key).is_some()
    }

    /// The number of keys that clients wait for.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.queues.len()
    }

    /// The keys that clients wait for, sorted.
    pub(super) fn sorted_keys(&self) -> Vec<&[u8]> {
        let mut keys: Vec<_> = self.queues.iter().map(|(key, _)| &**key).collect();
        keys.sort();
        keys
    }

    /// The number of pairs of a key and a client that waits for it.
    pub(super) fn pairs(&self) -> usize {
        self.queues
            .iter()
            .map(|(_, queue)| queue.clients.len())
            .sum()
    }

    /// The number of keys whose deletion would unblock a client.
    pub(super) const fn watching_removal(&self) -> usize {
        self.watching_removal
    }

    pub(super) fn add(&mut self, key: &[u8], ticket: u64, conn: ConnId, group: Option<u64>) {
        if !self.has(key) {
            self.queues.insert_new(key.into(), Queue::default());
        }
        let queue = self.queues.get_mut(key).expect("the key has a queue");

        let before = queue.clients.insert(ticket, (conn, group));
        // The client may be in this queue already, because a command may name the same key twice.
        debug_assert!(
            before.is_none_or(|before| before.0 == conn),
            "two clients have the ticket {ticket}"
        );
        if before.is_some() {
            return;
        }

        match group {
            Some(group) => {
                self.watching_removal += usize::from(queue.groups.is_empty());
                *queue.groups.entry(group).or_default() += 1;
            }
            None => queue.others += 1,
        }
    }

    /// Removes the blocked client with `ticket` from the queue of `key`, if it is there.
    pub(super) fn remove(&mut self, key: &[u8], ticket: u64) {
        let Some(queue) = self.queues.get_mut(key) else {
            return;
        };
        let Some((_, group)) = queue.clients.remove(&ticket) else {
            return;
        };

        // Deleting a key unblocks the clients that wait in a consumer group. `watching_removal`
        // counts the keys that have such clients.
        match group {
            Some(group) => {
                let consumers = queue.groups.entry(group).or_default();
                *consumers -= 1;
                if *consumers == 0 {
                    queue.groups.remove(&group);
                }
                if queue.groups.is_empty() {
                    self.watching_removal -= 1;
                }
            }
            None => queue.others -= 1,
        }

        if queue.clients.is_empty() {
            self.queues.remove(key);
        }
    }

    /// Whether a consumer group waits for `key`.
    pub(super) fn has_group(&self, key: &[u8]) -> bool {
        self.queues
            .get(key)
            .is_some_and(|queue| !queue.groups.is_empty())
    }

    /// The number of consumer groups that wait for `key`; `None` if a client without a group waits too.
    pub(super) fn only_groups(&self, key: &[u8]) -> Option<usize> {
        let queue = self.queues.get(key)?;
        (queue.others == 0).then_some(queue.groups.len())
    }

    /// Asserts that only keys with blocked clients have a queue. Empty queues would make every change slower.
    pub(super) fn check(&self) {
        assert!(
            self.queues
                .iter()
                .all(|(_, queue)| !queue.clients.is_empty()),
            "a queue without clients is left"
        );
    }

    /// The first client blocked on `key` whose ticket (its position in the queue) is at least `from`, with that
    /// ticket.
    pub(super) fn next(&self, key: &[u8], from: u64) -> Option<(u64, ConnId)> {
        let (ticket, (conn, _)) = self.queues.get(key)?.clients.range(from..).next()?;
        Some((*ticket, *conn))
    }
}

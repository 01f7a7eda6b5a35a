//! CLIENT TRACKING BCAST: the key prefixes, and the clients that get an invalidation for each change under a prefix.
//!
//! The changes of an iteration are collected, so that a client gets one message for each of its prefixes.

use crate::prefix_table::PrefixTable;
use dovetail_base::{ConnId, DbIndex};
use std::collections::BTreeMap;

/// The changed keys of each database, each with the client that changed it.
pub(crate) type ChangedKeys = BTreeMap<DbIndex, BTreeMap<Box<[u8]>, Writer>>;

/// The origin of a key's changes in this iteration. With NOLOOP, a client gets no invalidation for its own changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Writer {
    /// Only this client.
    One(ConnId),
    /// Several clients, or the server itself.
    Several,
}

/// The changed keys of one prefix, and the clients to tell at the end of the iteration.
#[derive(Debug)]
pub(crate) struct Broadcast {
    /// The clients, in the order of their CLIENT IDs.
    pub(super) clients: Vec<ConnId>,
    /// The changed keys.
    pub(super) changed: ChangedKeys,
}

/// All prefixes that clients track with BCAST.
#[derive(Debug)]
pub(crate) struct Broadcasts {
    /// The clients that track each prefix, by CLIENT ID.
    audiences: PrefixTable<u64, ConnId>,
    /// The keys that have changed in this iteration, by prefix.
    changed: BTreeMap<Box<[u8]>, ChangedKeys>,
}

impl Broadcasts {
    /// An empty table. `seed` is for hashing.
    pub(super) fn new(seed: u64) -> Self {
        Self {
            audiences: PrefixTable::new(seed),
            changed: BTreeMap::new(),
        }
    }

    /// The number of different prefixes.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.audiences.table().name_count()
    }

    /// Whether no client uses CLIENT TRACKING BCAST.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.audiences.is_empty()
    }

    /// Whether a key with a tracked prefix has changed since the last [`Self::take`].
    #[must_use]
    pub(crate) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(super) fn add(&mut self, prefix: &[u8], client_id: u64, conn: ConnId) {
        self.audiences.add(prefix, client_id, conn);
    }

    pub(super) fn remove(&mut self, prefix: &[u8], client_id: u64) {
        let was_last = self.audiences.remove(prefix, &client_id);
        if was_last {
            self.changed.remove(prefix);
        }
    }

    /// Notes that a client, or the server itself, has changed a key.
    pub(crate) fn note(&mut self, db: DbIndex, key: &[u8], by: Option<ConnId>) {
        for prefix in self.audiences.prefixes_of(key) {
            let writer = by.map_or(Writer::Several, Writer::One);
            let of_prefix = self.changed.entry(prefix.into()).or_default();
            let changed = of_prefix.entry(db).or_default();
            match changed.get_mut(key) {
                Some(known) if *known != writer => *known = Writer::Several,
                Some(_) => {}
                None => {
                    changed.insert(key.into(), writer);
                }
            }
        }
    }

    /// Removes and returns the changes collected since the last call, one entry for each prefix.
    pub(crate) fn take(&mut self) -> Vec<Broadcast> {
        let changes = std::mem::take(&mut self.changed).into_iter();
        let broadcasts = changes.map(|(prefix, changed)| {
            let audience = self.audiences.table().members(&prefix);
            let clients = audience.map(|(_, conn)| conn).collect();
            Broadcast { clients, changed }
        });
        broadcasts.collect()
    }

    /// Asserts that no changed keys are left over from the iteration, and that each prefix has clients.
    pub(super) fn check(&self) {
        self.audiences.check();
        assert!(
            self.changed.is_empty(),
            "clients are told of a change in a later iteration"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn conn(slot: u32) -> ConnId {
        ConnId {
            slot,
            generation: 0,
        }
    }

    #[test]
    fn a_change_is_collected_for_each_prefix_of_the_key() {
        let mut all = Broadcasts::new(1);
        for (prefix, client) in [(&b""[..], 1), (b"us", 2), (b"user:", 3), (b"user:", 1)] {
            all.add(prefix, client, conn(10 - u32::try_from(client).unwrap()));
        }
        let one = DbIndex(1);
        let two = DbIndex(2);
        all.note(one, b"user:7", Some(conn(9)));
        all.note(one, b"u", None);
        all.note(one, b"user:7", Some(conn(9)));
        all.note(one, b"user:1", Some(conn(9)));
        all.note(one, b"user:1", Some(conn(8)));
        all.note(two, b"user:1", None);
        assert!(all.has_changes());
        let got = all.take();
        let shown = got.iter().map(|it| {
            assert!(it.changed[&two].keys().eq([&b"user:1"[..].into()]));
            let keys = it.changed[&one].iter();
            let keys = keys.map(|(key, writer)| (&**key, *writer));
            (it.clients.clone(), keys.collect::<Vec<_>>())
        });
        let users = [
            (&b"user:1"[..], Writer::Several),
            (b"user:7", Writer::One(conn(9))),
        ];
        let everything = [vec![(&b"u"[..], Writer::Several)], users.to_vec()].concat();
        let wanted = [
            (vec![conn(9)], everything),
            (vec![conn(8)], users.to_vec()),
            (vec![conn(9), conn(7)], users.to_vec()),
        ];
        assert_eq!(shown.collect::<Vec<_>>(), wanted);
        assert!(!all.has_changes() && all.take().is_empty());
        all.check();
    }

    #[test]
    fn prefixes_without_clients_are_removed() {
        let mut all = Broadcasts::new(1);
        all.add(b"a", 1, conn(1));
        all.add(b"b", 1, conn(1));
        all.remove(b"a", 1);
        all.remove(b"a", 1);
        all.check();
        assert_eq!(all.len(), 1);
        all.note(DbIndex(0), b"ab", None);
        assert!(!all.has_changes());
        all.remove(b"b", 1);
        assert!(all.is_empty());
    }
}

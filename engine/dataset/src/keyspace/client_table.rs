//! A table from names to clients: the subscribers of channels and patterns, and the watchers of keys.
//!
//! Invariant: each name has at least one client.
//! Cost: adding or removing a client is O(log clients of the name). The table grows and shrinks in small steps.

use ahash::RandomState;
use bytes::Bytes;
use dovetail_base::ConnId;
use dovetail_memory::NameMap;
use std::collections::BTreeMap;

/// The clients of one name. Most names have only one, for which a tree would waste memory.
#[derive(Debug)]
enum Clients<T> {
    One(ConnId, T),
    Many(BTreeMap<ConnId, T>),
}

impl<T: Copy> Clients<T> {
    fn len(&self) -> usize {
        match self {
            Self::One(..) => 1,
            Self::Many(all) => all.len(),
        }
    }

    fn contains(&self, conn: ConnId) -> bool {
        match self {
            Self::One(only, _) => *only == conn,
            Self::Many(all) => all.contains_key(&conn),
        }
    }

    fn iter(&self) -> impl Iterator<Item = (ConnId, T)> {
        let (one, many) = match self {
            Self::One(conn, detail) => (Some((conn, detail)), None),
            Self::Many(all) => (None, Some(all)),
        };
        let all = one.into_iter().chain(many.into_iter().flatten());
        all.map(|(conn, detail)| (*conn, *detail))
    }
}

/// The clients of each name, with a detail `T` for each pair of a name and a client.
#[derive(Debug)]
pub struct ClientTable<T = ()> {
    names: NameMap<Bytes, Clients<T>, RandomState>,
}

impl<T: Copy> ClientTable<T> {
    /// An empty table.
    #[must_use]
    pub const fn new(hasher: RandomState) -> Self {
        Self {
            names: NameMap::new(hasher),
        }
    }

    /// The number of names.
    #[must_use]
    #[inline]
    pub fn name_count(&self) -> usize {
        self.names.len()
    }

    /// The number of clients of `name`.
    #[must_use]
    pub fn client_count(&self, name: &[u8]) -> usize {
        self.names.get(name).map_or(0, Clients::len)
    }

    /// The number of pairs of a name and a client. Cost: O(names).
    #[must_use]
    pub fn pairs(&self) -> usize {
        self.names.iter().map(|(_, clients)| clients.len()).sum()
    }

    /// Whether `conn` is a client of `name`.
    #[must_use]
    pub fn contains(&self, name: &[u8], conn: ConnId) -> bool {
        self.names
            .get(name)
            .is_some_and(|clients| clients.contains(conn))
    }

    /// All names, in an order that depends on the hasher.
    pub fn names(&self) -> impl Iterator<Item = &Bytes> {
        self.names.iter().map(|(name, _)| name)
    }

    /// The clients of `name`, sorted.
    pub fn clients(&self, name: &[u8]) -> impl Iterator<Item = (ConnId, T)> {
        self.names.get(name).into_iter().flat_map(Clients::iter)
    }

    /// Adds `conn` to `name`. If it is there already, this returns false and keeps the former detail.
    pub fn add(&mut self, name: Bytes, conn: ConnId, detail: T) -> bool {
        let Some(clients) = self.names.get_mut(&name) else {
            self.names.insert_new(name, Clients::One(conn, detail));
            return true;
        };
        if clients.contains(conn) {
            return false;
        }

        match clients {
            Clients::One(first, its_detail) => {
                *clients = Clients::Many([(*first, *its_detail), (conn, detail)].into());
            }
            Clients::Many(all) => {
                all.insert(conn, detail);
            }
        }
        true
    }

    /// Removes `conn` from `name`, if it is there. A name goes with its last client.
    pub fn remove(&mut self, name: &[u8], conn: ConnId) {
        let was_last = match self.names.get_mut(name) {
            None => false,
            Some(Clients::One(only, _)) => *only == conn,
            Some(Clients::Many(all)) => all.remove(&conn).is_some() && all.is_empty(),
        };
        if was_last {
            self.names.remove(name);
        }
    }

    /// Asserts the invariant.
    ///
    /// # Panics
    /// When a name has no clients.
    pub fn check(&self) {
        let mut counts = self.names.iter().map(|(_, clients)| clients.len());
        assert!(counts.all(|count| count > 0), "a name has no clients");
    }
}

//! The databases of a keyspace, with a summary that answers questions about all of them without visiting each.
//!
//! A server may have a database for each of thousands of tenants. So work that is done for each request, write or
//! iteration must use [`Databases::total`] or [`Databases::select`], and not iterate over all.
//!
//! Shape: a segment tree. A leaf is the [`Summary`] of one database, and each other node merges those of its children.
//! Invariant: a database whose leaf may be outdated is listed as stale. Every mutable borrow lists it, so the code that
//! changes a database need not know of the summary.
//! Cost: a question takes O(log databases) for each stale database, and for each one that it finds.

use super::Db;
use std::cell::{Ref, RefCell};
use std::ops::{Deref, Index, IndexMut, Range};
use std::slice;

/// Facts about one database, or about several together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Summary {
    /// A lower bound of the expire times of keys, fields and members; `u64::MAX` if there are none.
    pub(super) expire_times_from: u64,
    /// The same for fields and members alone.
    pub(super) element_expire_times_from: u64,
    /// The bytes that are held but not used.
    pub(super) idle_memory: usize,
    /// The number of values that are worth spilling.
    pub(super) movable_values: usize,
    pub(super) keys_with_ttl: usize,
    pub(super) has_keys: bool,
    /// Whether an eviction policy has yet to learn of some keys.
    pub(super) has_keys_to_register: bool,
    /// Whether the running capture lacks some records.
    pub(super) is_capturing: bool,
}

impl Summary {
    /// The summary of no database.
    const NONE: Self = Self {
        expire_times_from: u64::MAX,
        element_expire_times_from: u64::MAX,
        idle_memory: 0,
        movable_values: 0,
        keys_with_ttl: 0,
        has_keys: false,
        has_keys_to_register: false,
        is_capturing: false,
    };

    fn of(db: &Db) -> Self {
        let store = db.store();
        let of_keys = store.expire_times_from().unwrap_or(u64::MAX);
        let of_elements = store.inner_expire_times_from().unwrap_or(u64::MAX);
        Self {
            expire_times_from: of_keys.min(of_elements),
            element_expire_times_from: of_elements,
            idle_memory: store.idle_memory(),
            movable_values: store.cold_counts().movable,
            keys_with_ttl: store.with_ttl(),
            has_keys: !store.is_empty(),
            has_keys_to_register: db.has_keys_to_register(),
            is_capturing: store.is_capturing(),
        }
    }

    fn merge(&self, other: &Self) -> Self {
        Self {
            expire_times_from: self.expire_times_from.min(other.expire_times_from),
            element_expire_times_from: self
                .element_expire_times_from
                .min(other.element_expire_times_from),
            idle_memory: self.idle_memory + other.idle_memory,
            movable_values: self.movable_values + other.movable_values,
            keys_with_ttl: self.keys_with_ttl + other.keys_with_ttl,
            has_keys: self.has_keys | other.has_keys,
            has_keys_to_register: self.has_keys_to_register | other.has_keys_to_register,
            is_capturing: self.is_capturing | other.is_capturing,
        }
    }
}

/// The node of the tree that summarizes all databases.
const ROOT: usize = 1;

/// The segment tree. The children of node `n` are `2n` and `2n + 1`, and the second half of the nodes are the leaves.
struct Tree {
    nodes: Vec<Summary>,
    /// The databases that have [`Db::is_stale`] set.
    stale: Vec<usize>,
}

impl Tree {
    const fn first_leaf(&self) -> usize {
        self.nodes.len() / 2
    }

    #[inline]
    fn mark_stale(&mut self, db: &Db) {
        if !db.is_stale.get() {
            self.list_as_stale(db);
        }
    }

    #[cold]
    fn list_as_stale(&mut self, db: &Db) {
        db.is_stale.set(true);
        self.stale.push(db.index.index());
    }

    fn refresh(&mut self, dbs: &[Db]) {
        while let Some(index) = self.stale.pop() {
            let db = &dbs[index];
            db.is_stale.set(false);

            let mut node = self.first_leaf() + index;
            let mut summary = Summary::of(db);
            if summary == self.nodes[node] {
                continue;
            }
            while node > ROOT {
                self.nodes[node] = summary;
                summary = summary.merge(&self.nodes[node ^ 1]);
                node /= 2;
            }
            self.nodes[ROOT] = summary;
        }
    }

    /// The first database in `range` that `is_wanted` accepts.
    fn find(&self, range: Range<usize>, is_wanted: impl Fn(&Summary) -> bool) -> Option<usize> {
        debug_assert!(!is_wanted(&Summary::NONE), "it would find unused leaves");
        if range.is_empty() || !is_wanted(&self.nodes[ROOT]) {
            return None;
        }

        // Go right, through ever larger subtrees, until one has such a database.
        let mut node = self.first_leaf() + range.start;
        while !is_wanted(&self.nodes[node]) {
            node >>= node.trailing_ones();
            if node < ROOT {
                return None;
            }
            node += 1;
        }

        while node < self.first_leaf() {
            node *= 2;
            node += usize::from(!is_wanted(&self.nodes[node]));
        }
        Some(node - self.first_leaf()).filter(|index| *index < range.end)
    }
}

/// All databases, by their numbers. For reading, they are a slice.
pub(super) struct Databases {
    all: Vec<Db>,
    tree: RefCell<Tree>,
}

impl Databases {
    /// The summary of all databases.
    #[inline]
    pub(super) fn total(&self) -> Summary {
        self.fresh_tree().nodes[ROOT]
    }

    /// The databases from number `first` on that `is_wanted` accepts, in order. It must accept the summary of several
    /// databases exactly if it accepts that of one of them.
    pub(super) fn select(
        &self,
        mut first: usize,
        is_wanted: impl Fn(&Summary) -> bool,
    ) -> impl Iterator<Item = &Db> {
        std::iter::from_fn(move || {
            let index = self.fresh_tree().find(first..self.len(), &is_wanted)?;
            first = index + 1;
            Some(&self.all[index])
        })
    }

    /// Like [`Self::select`], to change the databases in `range`.
    pub(super) fn select_mut(
        &mut self,
        mut range: Range<usize>,
        is_wanted: impl Fn(&Summary) -> bool,
    ) -> impl Iterator<Item = &mut Db> {
        let tree = self.tree.get_mut();
        tree.refresh(&self.all);

        let mut rest = self.all[range.start..].iter_mut();
        std::iter::from_fn(move || {
            let index = tree.find(range.clone(), &is_wanted)?;
            let db = rest.nth(index - range.start)?;
            range.start = index + 1;
            tree.mark_stale(db);
            Some(db)
        })
    }

    /// The databases that have keys, in order.
    pub(super) fn filled(&self) -> impl Iterator<Item = &Db> {
        self.select(0, |summary| summary.has_keys)
    }

    pub(super) fn get_mut(&mut self, index: usize) -> Option<&mut Db> {
        (index < self.len()).then(|| &mut self[index])
    }

    /// Two different databases.
    pub(super) fn pair_mut(&mut self, indexes: [usize; 2]) -> [&mut Db; 2] {
        let pair = self.all.get_disjoint_mut(indexes);
        let pair = pair.expect("these are two databases");
        for db in &pair {
            self.tree.get_mut().mark_stale(db);
        }
        pair
    }

    pub(super) fn iter_mut(&mut self) -> slice::IterMut<'_, Db> {
        for db in &self.all {
            self.tree.get_mut().mark_stale(db);
        }
        self.all.iter_mut()
    }

    #[inline]
    fn fresh_tree(&self) -> Ref<'_, Tree> {
        if !self.tree.borrow().stale.is_empty() {
            self.tree.borrow_mut().refresh(&self.all);
        }
        self.tree.borrow()
    }

    /// Asserts that no database has changed without being listed as stale.
    pub(super) fn check(&self) {
        let tree = self.tree.borrow();
        for (db, leaf) in self.all.iter().zip(&tree.nodes[tree.first_leaf()..]) {
            if db.is_stale.get() {
                assert!(tree.stale.contains(&db.index.index()), "it stays stale");
            } else {
                assert_eq!(*leaf, Summary::of(db), "the summary of {:?}", db.index);
            }
        }
    }
}

impl Default for Databases {
    fn default() -> Self {
        std::iter::empty().collect()
    }
}

impl FromIterator<Db> for Databases {
    fn from_iter<I: IntoIterator<Item = Db>>(dbs: I) -> Self {
        let all: Vec<Db> = dbs.into_iter().collect();
        let mut tree = Tree {
            nodes: vec![Summary::NONE; 2 * all.len().next_power_of_two()],
            stale: Vec::new(),
        };
        for db in &all {
            tree.mark_stale(db);
        }
        Self {
            all,
            tree: RefCell::new(tree),
        }
    }
}

impl Deref for Databases {
    type Target = [Db];

    #[inline]
    fn deref(&self) -> &[Db] {
        &self.all
    }
}

impl Index<usize> for Databases {
    type Output = Db;

    #[inline]
    fn index(&self, index: usize) -> &Db {
        &self.all[index]
    }
}

impl IndexMut<usize> for Databases {
    #[inline]
    fn index_mut(&mut self, index: usize) -> &mut Db {
        let db = &mut self.all[index];
        self.tree.get_mut().mark_stale(db);
        db
    }
}

impl IntoIterator for Databases {
    type Item = Db;
    type IntoIter = std::vec::IntoIter<Db>;

    fn into_iter(self) -> Self::IntoIter {
        self.all.into_iter()
    }
}

impl<'a> IntoIterator for &'a Databases {
    type Item = &'a Db;
    type IntoIter = slice::Iter<'a, Db>;

    fn into_iter(self) -> Self::IntoIter {
        self.all.iter()
    }
}

impl<'a> IntoIterator for &'a mut Databases {
    type Item = &'a mut Db;
    type IntoIter = slice::IterMut<'a, Db>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::{ExpireTime, Keyspace};
    use crate::value::string::{TAG_STRING, body_of};
    use dovetail_base::DbIndex;
    use dovetail_base::rng::Rng;
    use dovetail_memory::HeapPages;
    use std::cell::Cell;
    use std::rc::Rc;

    fn set(keyspace: &mut Keyspace, db: DbIndex, expire_time: ExpireTime) {
        let key = keyspace.key(b"key");
        keyspace
            .db(db)
            .put(&key, TAG_STRING, body_of(b"1"), expire_time);
    }

    #[test]
    fn answers_are_those_of_a_visit_to_every_database() {
        let mut rng = Rng::new(1);
        for count in [1, 2, 5, 16, 37] {
            let mut keyspace = Keyspace::new(count, 1, Rc::new(HeapPages));
            for _ in 0..300 {
                let mut any_db = || DbIndex(u32::try_from(rng.bits() % u64::from(count)).unwrap());
                let (db, other) = (any_db(), any_db());
                match rng.bits() % 5 {
                    0 => set(&mut keyspace, db, ExpireTime::Clear),
                    1 => set(&mut keyspace, db, ExpireTime::At(1 + rng.bits() % 9999)),
                    2 => keyspace.swap(db, other),
                    _ => _ = keyspace.flush(db),
                }

                let dbs = &mut keyspace.dbs;
                dbs.check();
                let total = dbs
                    .iter()
                    .fold(Summary::NONE, |sum, db| sum.merge(&Summary::of(db)));
                assert_eq!(dbs.total(), total);

                let range = db.min(other).index()..db.max(other).index() + 1;
                let expected: Vec<_> = range.clone().filter(|at| !dbs[*at].is_empty()).collect();
                let found: Vec<_> = dbs
                    .select_mut(range, |summary| summary.has_keys)
                    .map(|db| db.index.index())
                    .collect();
                assert_eq!(found, expected);
            }
        }
    }

    #[test]
    fn flushing_all_databases_changes_only_those_with_keys() {
        let mut keyspace = Keyspace::new(1024, 1, Rc::new(HeapPages));
        set(&mut keyspace, DbIndex(3), ExpireTime::Clear);
        set(&mut keyspace, DbIndex(700), ExpireTime::At(9999));
        assert!(keyspace.dbs.total().has_keys);

        keyspace.flush_all();
        assert_eq!(keyspace.dbs.tree.borrow().stale, [3, 700]);
        assert!(keyspace.dbs.iter().all(Db::is_empty));
        keyspace.dbs.check();
    }

    #[test]
    fn a_search_among_a_thousand_databases_looks_at_few_summaries() {
        let mut keyspace = Keyspace::new(1024, 1, Rc::new(HeapPages));
        keyspace.dbs.total();
        set(&mut keyspace, DbIndex(700), ExpireTime::Clear);
        assert_eq!(keyspace.dbs.tree.borrow().stale, [700]);

        let looks = Cell::new(0);
        let has_keys = |summary: &Summary| {
            looks.update(|looks| looks + 1);
            summary.has_keys
        };
        let found = keyspace.dbs.select(0, has_keys).map(|db| db.index);
        assert!(found.eq([DbIndex(700)]));
        assert!(looks.get() <= 40, "{} looks", looks.get());
    }
}

//! A table from names to their members, such as the subscribers of a channel or the watchers of a key.
//!
//! Invariant: each name has at least one member.
//! Cost: adding or removing a member is O(log members of the name). The table grows and shrinks in small steps.

use ahash::RandomState;
use bytes::Bytes;
use dovetail_memory::NameMap;
use std::borrow::Borrow;
use std::collections::BTreeMap;

/// The members of one name. Most names have only one, for which a tree would waste memory.
#[derive(Debug)]
enum Members<M, T> {
    One(M, T),
    Many(BTreeMap<M, T>),
}

impl<M: Ord + Clone, T: Copy> Members<M, T> {
    fn len(&self) -> usize {
        match self {
            Self::One(..) => 1,
            Self::Many(all) => all.len(),
        }
    }

    fn contains(&self, member: &M) -> bool {
        match self {
            Self::One(only, _) => only == member,
            Self::Many(all) => all.contains_key(member),
        }
    }

    fn iter(&self) -> impl Iterator<Item = (&M, T)> {
        let (one, many) = match self {
            Self::One(member, detail) => (Some((member, detail)), None),
            Self::Many(all) => (None, Some(all)),
        };
        let all = one.into_iter().chain(many.into_iter().flatten());
        all.map(|(member, detail)| (member, *detail))
    }
}

/// The result of [`NameTable::add`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Joined {
    /// The name is new.
    First,
    /// The name has other members.
    Beside,
    /// The name had this member already.
    Already,
}

/// The members of each name, with a detail `T` for each pair of a name and a member.
#[derive(Debug)]
pub struct NameTable<M, T = ()> {
    names: NameMap<Bytes, Members<M, T>, RandomState>,
}

impl<M: Ord + Clone, T: Copy> NameTable<M, T> {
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

    /// The number of members of `name`.
    #[must_use]
    pub fn member_count(&self, name: &[u8]) -> usize {
        self.names.get(name).map_or(0, Members::len)
    }

    /// The number of pairs of a name and a member. Cost: O(names).
    #[must_use]
    pub fn pairs(&self) -> usize {
        self.names.iter().map(|(_, members)| members.len()).sum()
    }

    /// Whether `member` is a member of `name`.
    #[must_use]
    pub fn contains(&self, name: &[u8], member: &M) -> bool {
        self.names
            .get(name)
            .is_some_and(|members| members.contains(member))
    }

    /// All names, in an order that depends on the hasher.
    pub fn names(&self) -> impl Iterator<Item = &Bytes> {
        self.names.iter().map(|(name, _)| name)
    }

    /// The members of `name` with their details, sorted.
    pub fn members<'a>(&'a self, name: &[u8]) -> impl Iterator<Item = (&'a M, T)> + use<'a, M, T> {
        self.names.get(name).into_iter().flat_map(Members::iter)
    }

    /// Replaces the contents of `to` by the members of `name`, sorted. It is quicker than collecting [`Self::members`].
    pub fn copy_members(&self, name: &[u8], to: &mut Vec<M>) {
        to.clear();
        match self.names.get(name) {
            None => {}
            Some(Members::One(only, _)) => to.push(only.clone()),
            Some(Members::Many(all)) => to.extend(all.keys().cloned()),
        }
    }

    /// Adds `member` to `name`. If it is there already, it keeps its former detail.
    pub fn add(&mut self, name: Bytes, member: M, detail: T) -> Joined {
        let Some(members) = self.names.get_mut(&name) else {
            self.names.insert_new(name, Members::One(member, detail));
            return Joined::First;
        };
        if members.contains(&member) {
            return Joined::Already;
        }

        match members {
            Members::One(first, its_detail) => {
                *members = Members::Many([(first.clone(), *its_detail), (member, detail)].into());
            }
            Members::Many(all) => {
                all.insert(member, detail);
            }
        }
        Joined::Beside
    }

    /// Removes `member` from `name`, if it is there. Returns whether it was the last one, which takes the name with it.
    pub fn remove<Q: Ord + ?Sized>(&mut self, name: &[u8], member: &Q) -> bool
    where
        M: Borrow<Q>,
    {
        let was_last = match self.names.get_mut(name) {
            None => false,
            Some(Members::One(only, _)) => M::borrow(only) == member,
            Some(Members::Many(all)) => all.remove(member).is_some() && all.is_empty(),
        };
        if was_last {
            self.names.remove(name);
        }
        was_last
    }

    /// Asserts the invariant.
    ///
    /// # Panics
    /// When a name has no members.
    pub fn check(&self) {
        let mut counts = self.names.iter().map(|(_, members)| members.len());
        assert!(counts.all(|count| count > 0), "a name has no members");
    }
}

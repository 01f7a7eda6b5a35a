//! Sets: small ones are an intset or a listpack in the record of the key, large ones a hash table.
//!
//! Not here: the expire times of members (`expiring`).

mod restore;

pub use restore::{SetLoader, set_from_intset};

use super::expiring::{self, KeptExpireTime, LiveView, is_expiring_tag};
use super::hash::{self, HashRef};
use super::sampling::{self, Random};
use super::table::Table;
use super::{
    ElementHasher, Kind, PACK_BYTES_MAX, TAG_SET, TAG_SET_INTSET, Value, canonical, item_of,
    with_text,
};
use dovetail_memory::intset::{self, Intset};
use dovetail_memory::listpack::{self, EMPTY, Encoded, Item, Listpack};
use dovetail_memory::{Body, EntryMut, EntryRef, NewBody, Splice, VacantEntry};

/// The limits up to which a set stays an intset or a listpack, and the hasher for larger ones.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The maximum number of members of an intset.
    pub ints: usize,
    /// The maximum number of members of a listpack.
    pub entries: usize,
    /// The maximum number of bytes of a member of a listpack.
    pub value_bytes: usize,
    /// The hasher of the hash table.
    pub hasher: ElementHasher,
}

impl Limits {
    /// The limits up to which a set with TTLs stays a listpack.
    #[must_use]
    pub fn of_listpack(&self) -> hash::Limits {
        hash::Limits {
            entries: self.entries,
            value_bytes: self.value_bytes,
            hasher: self.hasher.clone(),
        }
    }
}

/// A read-only view of a set, in any encoding.
#[derive(Clone, Copy, Debug)]
pub enum SetRef<'a> {
    /// An intset in the record: only integers, in ascending order.
    Ints(Intset<'a>),
    /// A listpack in the record.
    Small(Listpack<'a>),
    /// A hash table.
    Large(&'a Table),
    /// A listpack or a hash table, without the members that have expired.
    Live(LiveView<'a>),
}

impl<'a> SetRef<'a> {
    /// The set in `entry`; `None` when it holds another type.
    #[must_use]
    #[inline]
    pub fn of(entry: EntryRef<'a, Value>) -> Option<Self> {
        if is_expiring_tag(entry.tag()) {
            return Self::with_ttls(entry);
        }
        match entry.body() {
            Body::Bytes(bytes) if entry.tag() == TAG_SET_INTSET => {
                Some(Self::Ints(Intset::new(bytes)))
            }
            Body::Bytes(bytes) if entry.tag() == TAG_SET => Some(Self::Small(Listpack::new(bytes))),
            Body::Object(Value::Set(table)) => Some(Self::Large(table)),
            _ => None,
        }
    }

    /// Whether both are the same hash table, as when a command names the key of a large set twice.
    #[must_use]
    pub fn is_same_table(self, other: SetRef<'_>) -> bool {
        matches!((self, other), (Self::Large(one), SetRef::Large(other)) if std::ptr::eq(one, other))
    }

    #[cold]
    fn with_ttls(entry: EntryRef<'a, Value>) -> Option<Self> {
        Some(match expiring::shown(entry, Kind::Set)? {
            HashRef::Small(pack) => Self::Small(pack),
            HashRef::Shared(_) => unreachable!("only a hash without TTLs has a template"),
            HashRef::Large(table) => Self::Large(table),
            HashRef::Live(view) => Self::Live(view),
        })
    }

    /// The number of members.
    #[must_use]
    #[inline]
    pub fn len(self) -> usize {
        match self {
            Self::Ints(ints) => ints.len(),
            Self::Small(pack) => pack.len(),
            Self::Large(table) => table.len(),
            Self::Live(view) => view.len(),
        }
    }

    /// Whether the set has no members. No key holds an empty set.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Whether the set has `member`.
    #[must_use]
    #[inline]
    pub fn contains(self, member: &[u8]) -> bool {
        match self {
            Self::Large(table) => table.contains(member),
            Self::Live(view) => view.get(member).is_some(),
            _ => self.packs(item_of(member)),
        }
    }

    /// Whether the set has `member`, which comes from another set. An integer may be given as `Item::Int` or as
    /// text.
    #[must_use]
    #[inline]
    pub fn contains_item(self, member: Item<'_>) -> bool {
        match self {
            Self::Ints(_) | Self::Small(_) => self.packs(canonical(member)),
            Self::Large(_) | Self::Live(_) => with_text(member, |text| self.contains(text)),
        }
    }

    /// Whether this set is an intset or a listpack that has `member`. An integer must be given as `Item::Int`.
    #[inline]
    fn packs(self, member: Item<'_>) -> bool {
        match (self, member) {
            (Self::Ints(ints), Item::Int(value)) => ints.contains(value),
            (Self::Small(pack), _) => find(pack, member).is_some(),
            _ => false,
        }
    }

    /// Visits all members until `visit` returns false. The members of a hash table are always `Item::Bytes`,
    /// even if they are the text of an integer.
    #[inline]
    pub fn visit(self, mut visit: impl FnMut(Item<'a>) -> bool) {
        let _stopped = match self {
            Self::Ints(ints) => ints.iter().all(|value| visit(Item::Int(value))),
            Self::Small(pack) => pack.iter().all(visit),
            Self::Large(table) => table.iter().all(|(member, _)| visit(Item::Bytes(member))),
            Self::Live(view) => {
                view.visit(|member, _| visit(member));
                true
            }
        };
    }

    /// A random member. All members have the same chance.
    pub fn sample(self, random: Random<'_>) -> Option<Item<'a>> {
        match self {
            Self::Ints(ints) => {
                let index = sampling::random_index(ints.len(), random)?;
                Some(Item::Int(ints.get(index)))
            }
            Self::Small(pack) => {
                let index = sampling::random_index(pack.len(), random)?;
                Some(pack.item(pack.seek(index)))
            }
            Self::Large(table) => table.sample(random).map(|(member, _)| Item::Bytes(member)),
            Self::Live(view) => Some(view.sample(&mut Vec::new(), random)?.0),
        }
    }

    /// Visits `wanted` different random members. All members have the same chance.
    pub fn sample_distinct(
        self,
        wanted: usize,
        random: Random<'_>,
        mut visit: impl FnMut(Item<'_>),
    ) {
        match self {
            Self::Large(table) => {
                table.sample_distinct(wanted, random, &mut |member, _| visit(Item::Bytes(member)));
            }
            Self::Live(view) => {
                view.sample_distinct(wanted, random, &mut |member, _| visit(member))
            }
            Self::Ints(ints) => {
                for index in sampling::distinct_indexes(wanted, ints.len(), random) {
                    visit(Item::Int(ints.get(index)));
                }
            }
            Self::Small(pack) => {
                for at in sampling::distinct_positions(pack, 1, wanted, random) {
                    visit(pack.item(at));
                }
            }
        }
    }
}

/// A set that no record stores, in one of its encodings.
#[derive(Debug)]
enum OwnedSet {
    Ints(Vec<u8>),
    Small(Vec<u8>),
    Large(Box<Table>),
}

impl OwnedSet {
    /// An empty set, in the encoding that fits `expected` members.
    fn new(expected: usize, limits: &Limits) -> Self {
        if expected <= limits.ints {
            Self::Ints(intset::EMPTY.to_vec())
        } else if expected <= limits.entries {
            Self::Small(EMPTY.to_vec())
        } else {
            Self::Large(Table::new(Kind::Set, &limits.hasher))
        }
    }

    /// Copies an intset to an encoding that can also store `text`. It does not add `text`.
    fn for_text(ints: Intset<'_>, text: &[u8], limits: &Limits) -> Self {
        let len_at = |index| text_len(Item::Int(ints.get(index)));
        let last = ints.len().checked_sub(1);
        let longest = last.map_or(0, |last| len_at(0).max(len_at(last)));
        if ints.len() >= limits.entries || text.len().max(longest) > limits.value_bytes {
            return Self::table_of(SetRef::Ints(ints), limits);
        }
        let mut pack = EMPTY.to_vec();
        for value in ints.iter() {
            listpack::push(&mut pack, &Encoded::new(Item::Int(value)));
        }
        Self::Small(pack)
    }

    /// Copies the members of `set` to a hash table.
    fn table_of(set: SetRef<'_>, limits: &Limits) -> Self {
        let mut table = Table::new(Kind::Set, &limits.hasher);
        set.visit(|member| {
            with_text(member, |text| table.insert(text, &[]));
            true
        });
        debug_assert_eq!(table.len(), set.len(), "the set has a member twice");
        Self::Large(table)
    }

    fn as_ref(&self) -> SetRef<'_> {
        match self {
            Self::Ints(ints) => SetRef::Ints(Intset::new(ints)),
            Self::Small(pack) => SetRef::Small(Listpack::new(pack)),
            Self::Large(table) => SetRef::Large(table),
        }
    }

    /// Adds a member; an integer may be given as `Item::Int` or as text. Returns whether it is new.
    fn add(&mut self, member: Item<'_>, limits: &Limits) -> bool {
        *self = match self {
            Self::Large(table) => return with_text(member, |text| table.insert(text, &[])),
            Self::Ints(ints) => match canonical(member) {
                Item::Bytes(text) => Self::for_text(Intset::new(ints), text, limits),
                Item::Int(value) => {
                    let is_new = intset::add(ints, value);
                    if Intset::new(ints).len() > limits.ints {
                        *self = Self::table_of(self.as_ref(), limits);
                    }
                    return is_new;
                }
            },
            Self::Small(pack) => match add_to_pack(pack, canonical(member), limits) {
                Some(is_new) => return is_new,
                None => Self::table_of(self.as_ref(), limits),
            },
        };

        // The set has changed to an encoding that can take the member.
        self.add(member, limits)
    }

    /// Like [`Self::add`], for a set that has got all its members with this `filter`.
    fn add_filtered(&mut self, member: Item<'_>, filter: &mut Filter, limits: &Limits) -> bool {
        if matches!(self, Self::Large(_)) {
            return self.add(member, limits);
        }

        let member = canonical(member);
        if let Self::Small(pack) = self {
            let is_surely_new = filter.insert(member, &limits.hasher);
            return (is_surely_new && push_to_pack(pack, member, limits))
                || self.add(member, limits);
        }

        // An intset needs no filter until it becomes a listpack.
        let is_new = self.add(member, limits);
        if let Self::Small(pack) = self {
            for member in Listpack::new(pack).iter() {
                filter.insert(member, &limits.hasher);
            }
        }
        is_new
    }

    /// Calls `store` with the tag and the body of the record that stores the set.
    fn store<R>(self, store: impl FnOnce(u8, NewBody<'_, Value>) -> R) -> R {
        debug_assert!(!self.as_ref().is_empty(), "no key holds an empty set");
        match self {
            Self::Ints(ints) => store(TAG_SET_INTSET, NewBody::Bytes(&ints)),
            Self::Small(pack) => store(TAG_SET, NewBody::Bytes(&pack)),
            Self::Large(table) => store(TAG_SET, Value::Set(table).into_body()),
        }
    }

    /// Replaces the value of `entry` by this set.
    fn replace(self, entry: &mut EntryMut<'_, Value>) {
        self.store(|tag, body| entry.set(tag, body));
    }
}

/// The size of the filter of a [`SetBuilder`]: 16 bits for each member of a listpack with the default limit.
const FILTER_WORDS: usize = 32;

/// A Bloom filter of members.
#[derive(Debug, Default)]
struct Filter([u64; FILTER_WORDS]);

impl Filter {
    /// Adds `member`, and returns true only if it was never added before. An integer must be given as `Item::Int`.
    fn insert(&mut self, member: Item<'_>, hasher: &ElementHasher) -> bool {
        let hash = match member {
            Item::Int(value) => hasher.hash_one(value),
            Item::Bytes(text) => hasher.hash_one(text),
        };
        let [word, bit, ..] = hash.to_le_bytes();
        let word = &mut self.0[usize::from(word) % FILTER_WORDS];
        let before = *word;
        *word |= 1 << (bit % 64);
        *word != before
    }
}

/// Builds a set before a key stores it.
#[derive(Debug)]
pub struct SetBuilder<'l> {
    owned: OwnedSet,
    limits: &'l Limits,
    /// Has all members while the set is a listpack. It saves the search for most new members.
    filter: Filter,
}

impl<'l> SetBuilder<'l> {
    /// An empty set, in the encoding that fits `expected` members.
    #[must_use]
    pub fn new(expected: usize, limits: &'l Limits) -> Self {
        let owned = OwnedSet::new(expected, limits);
        Self {
            owned,
            limits,
            filter: Filter::default(),
        }
    }

    /// The number of members.
    #[must_use]
    pub fn len(&self) -> usize {
        self.as_ref().len()
    }

    /// Whether the set has no members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a member of another set; an integer may be given as `Item::Int` or as text. Returns whether it is new.
    pub fn add_item(&mut self, member: Item<'_>) -> bool {
        self.owned
            .add_filtered(member, &mut self.filter, self.limits)
    }

    /// Removes `member` if it exists. It comes from another set, so an integer may be given as `Item::Int` or as
    /// text.
    pub fn remove_item(&mut self, member: Item<'_>) {
        let _existed = match (&mut self.owned, canonical(member)) {
            (OwnedSet::Ints(ints), Item::Int(value)) => intset::remove(ints, value),
            (OwnedSet::Ints(_), Item::Bytes(_)) => false,
            (OwnedSet::Small(pack), member) => remove_from_pack(pack, member),
            (OwnedSet::Large(table), _) => with_text(member, |text| table.remove(text)),
        };
    }

    /// A read-only view of the set built so far.
    #[must_use]
    pub fn as_ref(&self) -> SetRef<'_> {
        self.owned.as_ref()
    }

    /// Calls `store` with the tag and the body of the record that stores the set.
    pub fn store<R>(self, store: impl FnOnce(u8, NewBody<'_, Value>) -> R) -> R {
        self.owned.store(store)
    }
}

fn text_len(member: Item<'_>) -> usize {
    with_text(member, <[u8]>::len)
}

/// The byte offset of `member` in a listpack. An integer must be given as `Item::Int`.
#[inline]
fn find(pack: Listpack<'_>, member: Item<'_>) -> Option<usize> {
    debug_assert_eq!(canonical(member), member, "an integer would not be found");
    pack.find(pack.begin(), &Encoded::new(member), 1)
}

/// Adds `member` to a listpack, and returns whether it is new. Returns `None` and changes nothing if the listpack
/// would exceed the `limits`.
#[inline]
fn add_to_pack(buffer: &mut impl Splice, member: Item<'_>, limits: &Limits) -> Option<bool> {
    // `find` encodes the member, which fails at 4 GiB. A compressed string in a snapshot can be that long.
    if matches!(member, Item::Bytes(text) if text.len() > PACK_BYTES_MAX) {
        return None;
    }
    let pack = Listpack::new(buffer.bytes());
    if find(pack, member).is_some() {
        return Some(false);
    }
    push_to_pack(buffer, member, limits).then_some(true)
}

/// Appends a new `member` to a listpack. Returns false and changes nothing if the listpack would exceed the `limits`.
#[inline]
fn push_to_pack(buffer: &mut impl Splice, member: Item<'_>, limits: &Limits) -> bool {
    let pack = Listpack::new(buffer.bytes());
    let len = text_len(member);
    let fits = pack.len() < limits.entries
        && len <= limits.value_bytes
        && pack.end() + len <= PACK_BYTES_MAX;
    if fits {
        debug_assert_eq!(find(pack, member), None, "the member is new");
        listpack::push(buffer, &Encoded::new(member));
    }
    fits
}

fn remove_from_pack(buffer: &mut impl Splice, member: Item<'_>) -> bool {
    let pack = Listpack::new(buffer.bytes());
    let Some(at) = find(pack, member) else {
        return false;
    };
    let end = pack.next(at);
    listpack::remove(buffer, at, end, 1);
    true
}

/// Creates a set from `members`. Returns the number of different members.
pub fn create<'w>(
    vacant: VacantEntry<'_, Value>,
    members: impl ExactSizeIterator<Item = &'w [u8]>,
    limits: &Limits,
) -> usize {
    let mut set = SetBuilder::new(members.len(), limits);
    for member in members {
        set.add_item(Item::Bytes(member));
    }
    let len = set.len();
    set.store(|tag, body| vacant.insert(tag, body, None));
    len
}

/// Adds members to the set in `entry`. Returns the number of new members.
///
/// # Panics
/// When `entry` holds no set. This also applies to the other functions that change a set.
pub fn add<'w>(
    entry: &mut EntryMut<'_, Value>,
    members: impl ExactSizeIterator<Item = &'w [u8]>,
    limits: &Limits,
) -> usize {
    if is_expiring_tag(entry.tag()) {
        return add_keeping_expire_times(entry, members, limits);
    }

    let too_many = match SetRef::of(entry.as_ref()) {
        Some(SetRef::Ints(_)) => members.len() > limits.ints,
        Some(SetRef::Small(_)) => members.len() > limits.entries,
        _ => false,
    };
    if too_many {
        convert_to_large(entry, limits);
    }

    members
        .map(|member| usize::from(add_one(entry, member, limits)))
        .sum()
}

/// Adds members to a set whose members have TTLs. Existing members keep their expire times.
#[cold]
fn add_keeping_expire_times<'w>(
    entry: &mut EntryMut<'_, Value>,
    members: impl Iterator<Item = &'w [u8]>,
    limits: &Limits,
) -> usize {
    let limits = limits.of_listpack();
    expiring::edit(entry, |set| {
        let is_new = |member| set.set(member, &[], KeptExpireTime::Yes, &limits);
        members.map(is_new).filter(|is_new| *is_new).count()
    })
}

/// Converts an intset to an encoding whose members can have TTLs.
pub fn prepare_for_expire_times(entry: &mut EntryMut<'_, Value>, limits: &Limits) {
    if let Some(SetRef::Ints(ints)) = SetRef::of(entry.as_ref()) {
        OwnedSet::for_text(ints, &[], limits).replace(entry);
    }
}

/// Adds a member. Returns whether it is new.
#[inline]
pub fn add_one(entry: &mut EntryMut<'_, Value>, member: &[u8], limits: &Limits) -> bool {
    if is_expiring_tag(entry.tag()) {
        return add_keeping_expire_times(entry, std::iter::once(member), limits) > 0;
    }

    match SetRef::of(entry.as_ref()) {
        Some(SetRef::Small(_)) => match add_to_pack(entry, item_of(member), limits) {
            // `None` means that the member does not fit into the listpack.
            Some(is_new) => return is_new,
            None => convert_to_large(entry, limits),
        },
        Some(SetRef::Ints(ints)) => match item_of(member) {
            Item::Int(value) => {
                let is_new = intset::add(entry, value);
                if is_new && SetRef::of(entry.as_ref()).map_or(0, SetRef::len) > limits.ints {
                    convert_to_large(entry, limits);
                }
                return is_new;
            }
            Item::Bytes(text) => {
                // An intset cannot hold text: convert the set to an encoding that can, and try
                // again.
                OwnedSet::for_text(ints, text, limits).replace(entry);
                return add_one(entry, member, limits);
            }
        },
        _ => {}
    }
    large(entry).insert(member, &[])
}

/// Removes a member. Returns whether it existed. The set may be empty afterwards; the caller then removes the
/// key.
#[inline]
pub fn remove(entry: &mut EntryMut<'_, Value>, member: &[u8]) -> bool {
    if is_expiring_tag(entry.tag()) {
        return expiring::edit(entry, |set| set.remove(member));
    }
    match SetRef::of(entry.as_ref()) {
        Some(SetRef::Ints(_)) => match item_of(member) {
            Item::Int(value) => intset::remove(entry, value),
            Item::Bytes(_) => false,
        },
        Some(SetRef::Small(_)) => remove_from_pack(entry, item_of(member)),
        _ => large(entry).remove(member),
    }
}

fn large<'a>(entry: &'a mut EntryMut<'_, Value>) -> &'a mut Table {
    match entry.object_mut() {
        Some(Value::Set(table)) => table,
        _ => unreachable!("the caller has checked the type"),
    }
}

/// Converts an intset or listpack in the record to a hash table.
fn convert_to_large(entry: &mut EntryMut<'_, Value>, limits: &Limits) {
    if let Some(set @ (SetRef::Ints(_) | SetRef::Small(_))) = SetRef::of(entry.as_ref()) {
        OwnedSet::table_of(set, limits).replace(entry);
    }
}

#[cfg(test)]
mod tests;

//! Hashes: small ones are a listpack in the record of the key, large ones a hash table.
//!
//! Not here: the expire times of fields (`expiring`).

use super::expiring::{self, KeptExpireTime, LiveView, is_expiring_tag};
use super::sampling::{self, Random, SelectionSampler};
use super::table::Table;
use super::{ElementHasher, Kind, PACK_BYTES_MAX, TAG_HASH, Value, item_of, pairs_in};
use dovetail_memory::listpack::{self, EMPTY, Encoded, Finder, Item, Listpack};
use dovetail_memory::{Body, EntryMut, EntryRef, NewBody, VacantEntry};

/// The limits up to which a hash or a sorted set stays a listpack, and the hasher for larger ones.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The maximum number of fields or members.
    pub entries: usize,
    /// The maximum number of bytes of a field, value or member.
    pub value_bytes: usize,
    /// The hasher of the hash table.
    pub hasher: ElementHasher,
}

impl Limits {
    /// Whether a collection can be a listpack if it has `count` fields or members, and the longest has `longest` bytes.
    #[inline]
    pub(super) fn allows(&self, count: usize, longest: usize) -> bool {
        count <= self.entries && longest <= self.value_bytes
    }

    /// Whether the fields and values in `argv` may be added to a listpack of `pack_bytes` bytes. The fields that the
    /// listpack has already are not counted.
    #[inline]
    fn allows_args<'w>(
        &self,
        argv: impl ExactSizeIterator<Item = &'w [u8]>,
        pack_bytes: usize,
    ) -> bool {
        let count = argv.len() / 2;
        let (longest, sum) = argv.fold((0, 0), |(longest, sum), arg| {
            (arg.len().max(longest), sum + arg.len())
        });
        self.allows(count, longest) && pack_bytes + sum <= PACK_BYTES_MAX
    }
}

/// A read-only view of a hash, in any encoding.
#[derive(Clone, Copy, Debug)]
pub enum HashRef<'a> {
    /// A listpack in the record: field, value, field, value...
    Small(Listpack<'a>),
    /// A hash table.
    Large(&'a Table),
    /// A listpack or a hash table, without the fields that have expired.
    Live(LiveView<'a>),
}

impl<'a> HashRef<'a> {
    /// The hash in `entry`; `None` when it holds another type.
    #[must_use]
    #[inline]
    pub fn of(entry: EntryRef<'a, Value>) -> Option<Self> {
        if entry.tag() != TAG_HASH {
            return expiring::shown(entry, Kind::Hash);
        }
        match entry.body() {
            Body::Bytes(bytes) => Some(Self::Small(Listpack::new(bytes))),
            Body::Object(Value::Hash(table)) => Some(Self::Large(table)),
            _ => None,
        }
    }

    /// The number of fields.
    #[must_use]
    #[inline]
    pub fn len(self) -> usize {
        match self {
            Self::Small(pack) => pairs_in(pack),
            Self::Large(table) => table.len(),
            Self::Live(view) => view.len(),
        }
    }

    /// Whether the hash has no fields. No key holds an empty hash.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The value of `field`.
    #[must_use]
    #[inline]
    pub fn get(self, field: &[u8]) -> Option<Item<'a>> {
        match self {
            Self::Small(pack) => Some(pack.item(find(pack, field)?.1)),
            Self::Large(table) => table.get(field).map(Item::Bytes),
            Self::Live(view) => view.get(field),
        }
    }

    /// Like [`Self::get`], as a function for several fields.
    pub fn getter(self) -> impl FnMut(&[u8]) -> Option<Item<'a>> {
        let mut finder = Finder::default();
        move |field| self.get_next(&mut finder, field)
    }

    #[inline]
    pub(super) fn get_next(self, finder: &mut Finder, field: &[u8]) -> Option<Item<'a>> {
        match self {
            Self::Small(pack) => Some(pack.item(find_next(pack, finder, field)?)),
            Self::Large(table) => table.get(field).map(Item::Bytes),
            Self::Live(view) => Some(view.look_up_next(finder, field)?.0),
        }
    }

    /// Visits all fields with their values. A listpack has them in insertion order.
    #[inline]
    pub fn for_each(self, mut visit: impl FnMut(Item<'a>, Item<'a>)) {
        match self {
            Self::Small(pack) => {
                let mut items = pack.iter();
                while let (Some(field), Some(value)) = (items.next(), items.next()) {
                    visit(field, value);
                }
            }
            Self::Large(table) => {
                for (field, value) in table.iter() {
                    visit(Item::Bytes(field), Item::Bytes(value));
                }
            }
            Self::Live(view) => view.visit(|field, value| {
                visit(field, value);
                true
            }),
        }
    }

    /// A random field with its value. All fields have the same chance.
    pub fn sample(self, random: Random<'_>) -> Option<(Item<'a>, Item<'a>)> {
        match self {
            Self::Small(pack) => {
                let index = sampling::random_index(self.len(), random)?;
                let at = pack.seek(index * 2);
                Some((pack.item(at), pack.item(pack.next(at))))
            }
            Self::Large(table) => {
                let (field, value) = table.sample(random)?;
                Some((Item::Bytes(field), Item::Bytes(value)))
            }
            Self::Live(view) => view.sample(&mut Vec::new(), random),
        }
    }

    /// Visits `wanted` different random fields with their values. All fields have the same chance.
    pub fn sample_distinct(
        self,
        wanted: usize,
        random: Random<'_>,
        mut visit: impl FnMut(Item<'_>, Item<'_>),
    ) {
        match self {
            Self::Small(_) => {
                let mut sampler = SelectionSampler::new(wanted, self.len());
                self.for_each(|field, value| {
                    if sampler.selects(random) {
                        visit(field, value);
                    }
                });
            }
            Self::Large(table) => table.sample_distinct(wanted, random, &mut |field, value| {
                visit(Item::Bytes(field), Item::Bytes(value));
            }),
            Self::Live(view) => view.sample_distinct(wanted, random, &mut visit),
        }
    }
}

/// The positions of `field` and of its value in the listpack.
#[inline]
fn find(pack: Listpack<'_>, field: &[u8]) -> Option<(usize, usize)> {
    let at = pack.find(pack.begin(), &Encoded::new(item_of(field)), 2)?;
    Some((at, pack.next(at)))
}

/// The position of the value of `field`, which is one of several.
#[inline]
fn find_next(pack: Listpack<'_>, finder: &mut Finder, field: &[u8]) -> Option<usize> {
    let (_, at) = finder.find(pack, &Encoded::new(item_of(field)), 2)?;
    Some(pack.next(at))
}

/// Creates a hash from `argv`: field, value, field, value... Returns the number of fields.
///
/// # Panics
/// When there are no arguments, or an odd number of them.
pub fn create<'w>(
    vacant: VacantEntry<'_, Value>,
    argv: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
    limits: &Limits,
) -> usize {
    debug_assert!(argv.len() > 0, "no key holds an empty hash");
    if limits.allows_args(argv.clone(), 0) {
        let mut pack = EMPTY.to_vec();
        let added = set_in_pack(&mut pack, argv);
        vacant.insert(TAG_HASH, NewBody::Bytes(&pack), None);
        added
    } else {
        let mut table = Table::new(Kind::Hash, &limits.hasher);
        let added = each_pair(argv, |field, value| table.insert(field, value));
        vacant.insert(TAG_HASH, Value::Hash(table).into_body(), None);
        added
    }
}

/// Calls `set` with each field and value in `argv`. Returns how many calls returned true.
fn each_pair<'w>(
    mut argv: impl ExactSizeIterator<Item = &'w [u8]>,
    mut set: impl FnMut(&'w [u8], &'w [u8]) -> bool,
) -> usize {
    debug_assert!(argv.len().is_multiple_of(2), "the last field has no value");
    let mut count = 0;
    while let (Some(field), Some(value)) = (argv.next(), argv.next()) {
        count += usize::from(set(field, value));
    }
    count
}

/// Sets the fields and values in `argv` in a listpack. Returns the number of new fields.
#[inline]
fn set_in_pack<'w>(
    buffer: &mut impl dovetail_memory::Splice,
    argv: impl ExactSizeIterator<Item = &'w [u8]>,
) -> usize {
    let mut finder = Finder::default();
    each_pair(argv, |field, value| {
        let value = Encoded::new(item_of(value));
        if let Some(at) = find_next(Listpack::new(buffer.bytes()), &mut finder, field) {
            listpack::replace(buffer, at, &value);
            return false;
        }
        let end = buffer.bytes().len();
        listpack::insert_all(buffer, end, &[Encoded::new(item_of(field)), value]);
        true
    })
}

/// Sets fields of the hash in `entry`. `argv` are field, value, field, value... Returns the number of new fields.
///
/// # Panics
/// When `entry` holds no hash. This also applies to the other functions that change a hash.
#[inline]
pub fn set<'w>(
    entry: &mut EntryMut<'_, Value>,
    argv: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
    limits: &Limits,
) -> usize {
    debug_assert!(is_hash(entry), "the caller has checked the type");
    if is_expiring_tag(entry.tag()) {
        return expiring::edit(entry, |hash| {
            let kept = KeptExpireTime::No;
            each_pair(argv, |field, value| hash.set(field, value, kept, limits))
        });
    }

    // A small hash is a listpack. It becomes a table before the write if the arguments are too
    // large for it, and after the write if it then has too many fields.
    if let Body::Bytes(bytes) = entry.body() {
        if limits.allows_args(argv.clone(), bytes.len()) {
            let added = set_in_pack(entry, argv);
            if HashRef::of(entry.as_ref()).map_or(0, HashRef::len) > limits.entries {
                convert_to_large(entry, limits);
            }
            return added;
        }
        convert_to_large(entry, limits);
    }

    let table = large(entry);
    each_pair(argv, |field, value| table.insert(field, value))
}

/// Sets a field of the hash in `entry` and keeps its TTL. Returns whether the field is new.
pub fn set_keeping_expire_time(
    entry: &mut EntryMut<'_, Value>,
    field: &[u8],
    value: &[u8],
    limits: &Limits,
) -> bool {
    if is_expiring_tag(entry.tag()) {
        return expiring::edit(entry, |hash| {
            hash.set(field, value, KeptExpireTime::Yes, limits)
        });
    }
    set(entry, [field, value].into_iter(), limits) > 0
}

/// Removes a field. Returns whether it existed. The hash may be empty afterwards; the caller then removes the
/// key.
pub fn remove(entry: &mut EntryMut<'_, Value>, field: &[u8]) -> bool {
    debug_assert!(is_hash(entry), "the caller has checked the type");
    if is_expiring_tag(entry.tag()) {
        return expiring::edit(entry, |hash| hash.remove(field));
    }
    let Body::Bytes(bytes) = entry.body() else {
        return large(entry).remove(field);
    };
    let pack = Listpack::new(bytes);
    let Some((at, value)) = find(pack, field) else {
        return false;
    };
    let end = pack.next(value);
    listpack::remove(entry, at, end, 2);
    true
}

fn is_hash(entry: &EntryMut<'_, Value>) -> bool {
    HashRef::of(entry.as_ref()).is_some()
}

fn large<'a>(entry: &'a mut EntryMut<'_, Value>) -> &'a mut Table {
    match entry.object_mut() {
        Some(Value::Hash(table)) => table,
        _ => unreachable!("the caller has checked the type"),
    }
}

/// Converts a listpack in the record to a hash table.
fn convert_to_large(entry: &mut EntryMut<'_, Value>, limits: &Limits) {
    if let Some(HashRef::Small(pack)) = HashRef::of(entry.as_ref()) {
        let table = Table::from_listpack(Kind::Hash, pack, &limits.hasher);
        debug_assert_eq!(table.len(), pairs_in(pack), "a field occurs twice");
        entry.set(TAG_HASH, Value::Hash(table).into_body());
    }
}

#[cfg(test)]
mod tests;

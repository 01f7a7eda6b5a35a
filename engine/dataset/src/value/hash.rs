//! Hashes: small ones are a listpack in the record of the key, large ones a hash table.
//!
//! Not here: small hashes with long values or shared field names (`compact`), and the expire times of fields (`expiring`).
//!
//! Invariant: a hash refers to a template only inside its own store (decision 0051). Code that copies the bytes of a
//! record elsewhere calls `hash::standalone`.

mod compact;

pub use compact::SharedView;
pub(super) use compact::{Layout, begin_body, store};
pub(crate) use compact::{share, standalone, write_shared};

use super::expiring::{self, KeptExpireTime, LiveView, is_expiring_tag};
use super::sampling::{self, Random, SelectionSampler};
use super::table::Table;
use super::{
    ElementHasher, Kind, PACK_BYTES_MAX, TAG_HASH, TAG_HASH_COMPACT, Value, item_of, pairs_in,
    with_text,
};
use compact::FieldFinder;
use dovetail_memory::listpack::{self, Encoded, Finder, Item, Listpack};
use dovetail_memory::{Body, EntryMut, EntryRef, Splice, VacantEntry};

/// A packed table has at most about this many bytes. A change can copy them all, and above this size the overhead of a real hash
/// table no longer matters.
pub(super) const TABLE_BYTES_MAX: usize = 4 << 10;
/// A packed table without TTLs has at most this many fields, so that a lookup stays about as fast as in a real hash table.
pub(super) const TABLE_FIELDS_MAX: usize = 32;

/// How clients and snapshots see a hash that is stored in its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// As a listpack.
    Listpack,
    /// As a hash table, because a field or value has exceeded `hash-max-listpack-value`. This is called a *packed table*.
    Table,
}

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

    /// The encoding of a hash that has the encoding `old`, and gets a field or value of `longest` bytes. As in Redis, a hash table
    /// never becomes a listpack again.
    #[inline]
    pub(super) fn encoding_for(&self, old: Encoding, longest: usize) -> Encoding {
        if longest > self.value_bytes {
            Encoding::Table
        } else {
            old
        }
    }

    /// Whether a hash with this encoding, number of fields and size can be stored in its record.
    #[inline]
    pub(super) fn fits_record(&self, encoding: Encoding, fields: usize, bytes: usize) -> bool {
        let bytes_max = match encoding {
            Encoding::Listpack => PACK_BYTES_MAX,
            Encoding::Table => TABLE_BYTES_MAX,
        };
        fields <= self.fields_max(encoding) && bytes <= bytes_max
    }

    #[inline]
    fn fields_max(&self, encoding: Encoding) -> usize {
        match encoding {
            Encoding::Listpack => self.entries,
            Encoding::Table => self.entries.min(TABLE_FIELDS_MAX),
        }
    }
}

/// The sizes of the fields and values of a write.
#[derive(Clone, Copy, Debug)]
struct ArgSizes {
    pairs: usize,
    /// The bytes of the longest field or value.
    longest: usize,
    /// The bytes of all fields and values.
    bytes: usize,
}

impl ArgSizes {
    #[inline]
    fn of<'w>(argv: impl ExactSizeIterator<Item = &'w [u8]>) -> Self {
        let mut sizes = Self {
            pairs: argv.len() / 2,
            longest: 0,
            bytes: 0,
        };
        for arg in argv {
            sizes.longest = sizes.longest.max(arg.len());
            sizes.bytes += arg.len();
        }
        sizes
    }
}

/// A read-only view of a hash, in any encoding.
#[derive(Clone, Copy, Debug)]
pub enum HashRef<'a> {
    /// A listpack in the record: field, value, field, value...
    Small(Listpack<'a>),
    /// A listpack of values in the record, and a template with the fields.
    Shared(SharedView<'a>),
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
        if !matches!(entry.tag(), TAG_HASH | TAG_HASH_COMPACT) {
            return expiring::shown(entry, Kind::Hash);
        }
        match entry.body() {
            Body::Bytes(bytes) => Some(Layout::new(entry.tag(), bytes)?.view(entry.templates())),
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
            Self::Shared(view) => view.values.len(),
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
            Self::Shared(view) => view.get(&mut FieldFinder::default(), field),
            Self::Large(table) => table.get(field).map(Item::Bytes),
            Self::Live(view) => view.get(field),
        }
    }

    /// Like [`Self::get`], as a function for several fields.
    pub fn getter(self) -> impl FnMut(&[u8]) -> Option<Item<'a>> {
        let mut finder = FieldFinder::default();
        move |field| match self {
            Self::Small(pack) => Some(pack.item(find_next(pack, &mut finder.names, field)?)),
            Self::Shared(view) => view.get(&mut finder, field),
            Self::Large(table) => table.get(field).map(Item::Bytes),
            Self::Live(view) => Some(view.look_up_next(&mut finder.names, field)?.0),
        }
    }

    /// Whether the hash has `field`, which is one of several.
    pub(super) fn contains_next(self, finder: &mut Finder, field: &[u8]) -> bool {
        match self {
            Self::Small(pack) => find_next(pack, finder, field).is_some(),
            Self::Shared(view) => {
                let wanted = Encoded::new(item_of(field));
                finder.find(view.names, &wanted, 1).is_some()
            }
            Self::Large(table) => table.contains(field),
            Self::Live(view) => view.look_up_next(finder, field).is_some(),
        }
    }

    /// Visits all fields with their values. A hash in its record has them in insertion order.
    #[inline]
    pub fn for_each(self, mut visit: impl FnMut(Item<'a>, Item<'a>)) {
        match self {
            Self::Small(pack) => {
                let mut items = pack.iter();
                while let (Some(field), Some(value)) = (items.next(), items.next()) {
                    visit(field, value);
                }
            }
            Self::Shared(view) => {
                for (field, value) in view.names.iter().zip(view.values.iter()) {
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
            Self::Shared(SharedView { names, values }) => {
                let index = sampling::random_index(self.len(), random)?;
                Some((
                    names.item(names.seek(index)),
                    values.item(values.seek(index)),
                ))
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
            Self::Small(pack) => {
                for at in sampling::distinct_positions(pack, 2, wanted, random) {
                    visit(pack.item(at), pack.item(pack.next(at)));
                }
            }
            Self::Shared(_) => {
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
    let sizes = ArgSizes::of(argv.clone());
    let encoding = limits.encoding_for(Encoding::Listpack, sizes.longest);
    if limits.fits_record(encoding, sizes.pairs, sizes.bytes) {
        return compact::create(vacant, argv, sizes, encoding);
    }

    let mut table = Table::new(Kind::Hash, &limits.hasher);
    let added = each_pair(argv, |field, value| table.insert(field, value));
    vacant.insert(TAG_HASH, Value::Hash(table).into_body(), None);
    added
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
    buffer: &mut impl Splice,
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

    // A hash in its record becomes a table before the write if the arguments are too large for it, and after the write if it
    // then has too many fields.
    if let Body::Bytes(_) = entry.body() {
        if let Some((added, encoding)) = compact::set(entry, argv.clone(), limits) {
            let fields_max = limits.fields_max(encoding);
            if added > 0 && HashRef::of(entry.as_ref()).map_or(0, HashRef::len) > fields_max {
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
    match entry.body() {
        Body::Bytes(_) if entry.tag() == TAG_HASH_COMPACT => compact::remove(entry, field),
        Body::Bytes(_) => remove_from_pack(entry, field),
        _ => large(entry).remove(field),
    }
}

/// Removes a field and its value from a listpack. Returns whether it existed.
fn remove_from_pack(buffer: &mut impl Splice, field: &[u8]) -> bool {
    let pack = Listpack::new(buffer.bytes());
    let Some((at, value)) = find(pack, field) else {
        return false;
    };
    let end = pack.next(value);
    listpack::remove(buffer, at, end, 2);
    true
}

/// Whether the hot `entry` holds a packed table whose fields have no TTLs.
#[inline]
pub(crate) fn is_packed_table(entry: EntryRef<'_, Value>) -> bool {
    entry.tag() == TAG_HASH_COMPACT
        && Layout::of(entry).is_some_and(|layout| layout.encoding == Encoding::Table)
}

/// A listpack with the fields and values of the hot `entry`. `None` unless it is a hash without field TTLs that is stored in its
/// record.
#[must_use]
pub fn to_listpack(entry: EntryRef<'_, Value>) -> Option<Vec<u8>> {
    Some(Layout::of(entry)?.to_pairs(entry.templates()))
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

/// Converts a hash in its record to a hash table.
#[cold]
fn convert_to_large(entry: &mut EntryMut<'_, Value>, limits: &Limits) {
    let hash = HashRef::of(entry.as_ref()).expect("the caller has checked the type");
    let mut table = Table::new(Kind::Hash, &limits.hasher);
    hash.for_each(|field, value| {
        with_text(value, |value| {
            with_text(field, |field| table.insert(field, value))
        });
    });
    debug_assert_eq!(table.len(), hash.len(), "a field occurs twice");
    entry.set(TAG_HASH, Value::Hash(table).into_body());
}

#[cfg(test)]
mod tests;

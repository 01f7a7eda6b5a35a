//! The types of values: string, list, hash, set, sorted set and stream.
//!
//! Each type has a module with its operations. This file dispatches to these modules for operations on a value of
//! any type. CONTRIBUTING.md has the recipe for a new type.
//!
//! Small values are stored in the record of their key: integers, short strings, and compact collections. The tag of
//! the record says which one it is. A large value is a boxed [`Value`], to which the record points.

pub mod expiring;
pub mod hash;
pub mod hyperloglog;
pub mod list;
mod listpack_score;
pub mod parts;
pub mod rebuild;
pub mod restore;
pub mod sampling;
pub mod scored_members;
pub mod set;
pub mod stream;
pub mod string;
pub mod table;
pub mod zset;

use bytes::Bytes;
use dovetail_base::number::{Digits, parse_i64};
use dovetail_memory::intset::{self, Intset};
pub use dovetail_memory::listpack::Item;
use dovetail_memory::listpack::{Listpack, foreign};
use dovetail_memory::{Body, EntryRef, INNER_TAGS, NewBody, RankTree, heap_bytes};
use expiring::{is_expiring_tag, packed, tag_for};
use list::List;
use rebuild::CommandSink;
use stream::Stream;
use table::Table;
use zset::Zset;

/// The maximum number of bytes of a listpack or an intset, even if the configured limits allow more.
const PACK_BYTES_MAX: usize = 1 << 29;

/// The tag of a record with a list.
pub const TAG_LIST: u8 = 2;
/// The tag of a record with a hash.
pub const TAG_HASH: u8 = 3;
/// The tag of a record with a set in the intset encoding.
pub const TAG_SET_INTSET: u8 = 4;
/// The tag of a record with any other set.
pub const TAG_SET: u8 = 5;
/// The tag of a record with a sorted set.
pub const TAG_ZSET: u8 = 6;
/// The tag of a record with a stream.
pub const TAG_STREAM: u8 = 7;

/// The tag of a record with a hash whose fields have deadlines. The store may also set its lowest bit; see
/// [`expiring`].
pub const TAG_HASH_EXPIRING: u8 = INNER_TAGS;
/// The tag of a record with a set whose members have deadlines. The store may also set its lowest bit.
pub const TAG_SET_EXPIRING: u8 = INNER_TAGS + 2;

/// All tags are below this number, because a record has four bits for its tag.
const TAGS_END: u8 = 1 << 4;

const _: () = assert!(
    TAG_STREAM < TAGS_END,
    "a record would lose a part of its tag"
);

/// `word` as an element of a listpack: an integer if it is the decimal text of one, else bytes.
#[must_use]
#[inline]
pub fn item_of(word: &[u8]) -> Item<'_> {
    match parse_i64(word) {
        Some(value) => Item::Int(value),
        None => Item::Bytes(word),
    }
}

/// Calls `with` with the text of `item`. No memory is allocated for the text of an integer.
#[inline]
pub fn with_text<R>(item: Item<'_>, with: impl FnOnce(&[u8]) -> R) -> R {
    match item {
        Item::Int(value) => with(Digits::of(value).as_bytes()),
        Item::Bytes(bytes) => with(bytes),
    }
}

/// The type of a value, as the command TYPE reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Bytes or a number.
    String,
    /// Elements in insertion order.
    List,
    /// Fields with values.
    Hash,
    /// Distinct members.
    Set,
    /// Distinct members, ordered by their scores.
    SortedSet,
    /// Entries with growing ids.
    Stream,
}

impl Kind {
    /// The reply of the command TYPE.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::List => "list",
            Self::Hash => "hash",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Stream => "stream",
        }
    }

    /// Whether blocking commands such as BLPOP wait for values of this type: lists, sorted sets and streams.
    #[must_use]
    pub const fn unblocks_clients(self) -> bool {
        match self {
            Self::List | Self::SortedSet | Self::Stream => true,
            Self::String | Self::Hash | Self::Set => false,
        }
    }
}

/// A value that is too large for the record of its key.
#[derive(Debug)]
pub enum Value {
    /// A long string. Replies that are being sent share its bytes.
    String(Bytes),
    /// A long list.
    List(Box<List>),
    /// A large hash.
    Hash(Box<Table>),
    /// A large set.
    Set(Box<Table>),
    /// A large sorted set.
    Zset(Box<Zset>),
    /// A stream.
    Stream(Box<Stream>),
}

impl Value {
    /// How many times to call [`Self::prefetch_element`] for one lookup, with `step` counting from 0.
    pub const PREFETCH_STEPS: usize = RankTree::PREFETCH_STEPS;

    /// The type of the value.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        match self {
            Self::String(_) => Kind::String,
            Self::List(_) => Kind::List,
            Self::Hash(_) => Kind::Hash,
            Self::Set(_) => Kind::Set,
            Self::Zset(_) => Kind::SortedSet,
            Self::Stream(_) => Kind::Stream,
        }
    }

    /// The number of elements, members or fields; `None` for a string, and for a stream, which may be empty.
    #[must_use]
    pub fn elements(&self) -> Option<usize> {
        match self {
            Self::String(_) | Self::Stream(_) => None,
            Self::List(list) => Some(list.len()),
            Self::Hash(table) | Self::Set(table) => Some(table.len()),
            Self::Zset(zset) => Some(zset.len()),
        }
    }

    /// Bytes of allocated memory, not including the record. An edited string may have more capacity; see
    /// [`string::capacity`].
    ///
    /// # Cost
    /// O(1); for a list O(number of nodes).
    #[must_use]
    pub fn memory(&self) -> usize {
        let allocated = match self {
            Self::String(bytes) => heap_bytes(bytes.len()),
            Self::List(list) => list.memory(),
            Self::Hash(table) | Self::Set(table) => table.memory(),
            Self::Zset(zset) => zset.memory(),
            Self::Stream(stream) => stream.memory(),
        };
        heap_bytes(size_of::<Self>()) + allocated
    }

    /// The approximate number of allocations, which is the effort of freeing the value. 0 after
    /// [`Self::drain`] has freed everything.
    #[must_use]
    pub fn free_effort(&self) -> usize {
        match self {
            Self::String(bytes) => usize::from(!bytes.is_empty()),
            Self::List(list) => list.nodes(),
            Self::Hash(table) | Self::Set(table) => table.len(),
            Self::Zset(zset) => zset.len(),
            Self::Stream(stream) => stream.free_effort(),
        }
    }

    /// Frees up to `budget` allocations and subtracts their number from `budget`, to free a large value in
    /// steps. Afterwards the value must not be used, except for freeing the rest.
    pub fn drain(&mut self, budget: &mut u32) {
        debug_assert!(*budget > 0, "nothing can be freed");
        match self {
            Self::String(bytes) => {
                *bytes = Bytes::new();
                *budget -= 1;
            }
            Self::List(list) => list.drain(budget),
            Self::Hash(table) | Self::Set(table) => table.drain(budget),
            Self::Zset(zset) => zset.drain(budget),
            Self::Stream(stream) => stream.drain(budget),
        }
    }

    /// The hash of a field or member, for [`Self::prefetch_element`]; `None` for types without a hash table.
    #[must_use]
    #[inline]
    pub fn element_hash(&self, element: &[u8]) -> Option<u64> {
        match self {
            Self::String(_) | Self::List(_) | Self::Stream(_) => None,
            Self::Hash(table) | Self::Set(table) => Some(table.hash(element)),
            Self::Zset(zset) => Some(zset.hash(element)),
        }
    }

    /// Prefetches memory that a lookup of `hash` will read. Each `step` reads what the previous step has prefetched,
    /// so the caller should do other work between the steps.
    #[inline]
    pub fn prefetch_element(&self, hash: u64, step: usize) {
        match self {
            Self::String(_) | Self::List(_) | Self::Stream(_) => {}
            Self::Hash(table) | Self::Set(table) => table.prefetch(hash, step),
            Self::Zset(zset) => zset.prefetch(hash, step),
        }
    }

    /// A copy of the value. The bytes of a long string are shared until one of the two changes.
    #[must_use]
    pub fn duplicate(&self) -> Self {
        match self {
            Self::String(bytes) => Self::String(bytes.clone()),
            Self::List(list) => Self::List(list.clone()),
            Self::Hash(table) => Self::Hash(table.clone()),
            Self::Set(table) => Self::Set(table.clone()),
            Self::Zset(zset) => Self::Zset(zset.clone()),
            Self::Stream(stream) => Self::Stream(stream.clone()),
        }
    }
}

/// The type of the value of `entry`.
#[must_use]
#[inline]
pub fn kind_of(entry: EntryRef<'_, Value>) -> Kind {
    match entry.body() {
        Body::Int(_) => Kind::String,
        Body::Bytes(_) => kind_of_tag(entry.tag()),
        Body::Object(value) => value.kind(),
    }
}

/// The type of the value in a record with this tag.
#[must_use]
#[inline]
pub const fn kind_of_tag(tag: u8) -> Kind {
    match tag {
        TAG_LIST => Kind::List,
        TAG_HASH => Kind::Hash,
        TAG_SET_INTSET | TAG_SET => Kind::Set,
        TAG_ZSET => Kind::SortedSet,
        TAG_STREAM => Kind::Stream,
        TAG_HASH_EXPIRING..TAG_SET_EXPIRING => Kind::Hash,
        TAG_SET_EXPIRING.. => Kind::Set,
        _ => Kind::String,
    }
}

/// For assertions: whether the type tag `tag` matches the value in `body`. With a wrong tag, a large value would
/// change its type when it shrinks and moves into its record.
#[must_use]
pub fn tag_fits(tag: u8, body: &NewBody<'_, Value>) -> bool {
    match body {
        NewBody::Int(_) => kind_of_tag(tag) == Kind::String,
        NewBody::Object(value) => kind_of_tag(tag) == value.kind(),
        NewBody::Bytes(_) | NewBody::Parts(_) => tag <= TAG_ZSET || is_expiring_tag(tag),
    }
}

/// The number of elements, members or fields of a value in a record; `None` for a string.
#[must_use]
pub fn elements_in_record(tag: u8, bytes: &[u8]) -> Option<usize> {
    if is_expiring_tag(tag) {
        return elements_in_record(tag_for(kind_of_tag(tag), false), packed(bytes));
    }
    match kind_of_tag(tag) {
        Kind::String | Kind::Stream => None,
        Kind::Set if tag == TAG_SET_INTSET => Some(Intset::new(bytes).len()),
        Kind::List | Kind::Set => Some(Listpack::new(bytes).len()),
        Kind::Hash | Kind::SortedSet => Some(pairs_in(Listpack::new(bytes))),
    }
}

/// The number of pairs in the listpack of a hash or a sorted set.
#[inline]
fn pairs_in(pack: Listpack<'_>) -> usize {
    let len = pack.len();
    debug_assert!(
        len.is_multiple_of(2),
        "a field has no value, or a member has no score"
    );
    len / 2
}

/// The number of elements, members or fields of the value of `entry`; `None` for a string or a stream.
#[must_use]
pub fn elements_of(entry: EntryRef<'_, Value>) -> Option<usize> {
    if is_expiring_tag(entry.tag()) {
        return Some(expiring::live_len(entry));
    }
    match entry.body() {
        Body::Int(_) => None,
        Body::Bytes(bytes) => elements_in_record(entry.tag(), bytes),
        Body::Object(value) => value.elements(),
    }
}

/// Asserts that a stored value is consistent, and that a collection has elements. Only tests call it.
///
/// # Panics
/// When an invariant is broken.
pub fn check(entry: EntryRef<'_, Value>) {
    match entry.body() {
        Body::Int(_) => {}
        Body::Bytes(bytes) => check_in_record(entry.tag(), bytes),
        Body::Object(Value::String(bytes)) => assert!(
            bytes.len() > string::INLINE_BYTES_MAX,
            "a short string is not in the record"
        ),
        Body::Object(Value::List(list)) => list.check(),
        Body::Object(Value::Hash(table) | Value::Set(table)) => table.check(),
        Body::Object(Value::Zset(zset)) => zset.check(),
        Body::Object(Value::Stream(stream)) => stream.check(),
    }
    expiring::check(entry);
    let key = entry.key().escape_ascii();
    assert_eq!(
        kind_of_tag(entry.tag()),
        kind_of(entry),
        "the tag of key {key} names another type than its value has"
    );
    assert!(
        elements_of(entry) != Some(0) || expiring::is_hollow(entry),
        "key {key} holds an empty collection"
    );
}

/// Asserts that a value stored inside its record is encoded exactly as this server would encode it.
fn check_in_record(tag: u8, bytes: &[u8]) {
    if kind_of_tag(tag) == Kind::String {
        assert!(
            bytes.len() <= string::INLINE_BYTES_MAX,
            "a string of {} bytes is in the record",
            bytes.len()
        );
        return;
    }
    if is_expiring_tag(tag) {
        return check_in_record(tag_for(kind_of_tag(tag), false), packed(bytes));
    }
    if tag == TAG_SET_INTSET {
        assert!(
            intset::is_readable(bytes),
            "an intset is damaged or not sorted"
        );
        return;
    }
    let is_integer = |text: &[u8]| parse_i64(text).is_some();
    let readable = foreign::examine(bytes, &is_integer, &mut |_| {});
    assert!(
        readable.is_ok_and(|readable| readable.is_canonical),
        "a listpack is damaged, or an element has an unusual encoding: {readable:?}"
    );
    if tag == TAG_ZSET {
        zset::Pairs::new(bytes).check();
    }
}

/// The reply of OBJECT ENCODING for the value of `entry`.
#[must_use]
pub fn encoding_of(entry: EntryRef<'_, Value>) -> &'static str {
    match kind_of(entry) {
        Kind::String => string::encoding(entry),
        Kind::List => list::encoding(entry),
        Kind::Hash => hash::encoding(entry),
        Kind::Set => set::encoding(entry),
        Kind::SortedSet => zset::encoding(entry),
        Kind::Stream => "stream",
    }
}

/// How many buckets of the value's hash table have 0, 1, 2 and so on elements; `None` if it has no hash table.
/// Cost: a pass over the table.
#[must_use]
pub fn bucket_fill_of(entry: EntryRef<'_, Value>) -> Option<Vec<usize>> {
    match entry.body() {
        Body::Object(Value::Hash(table) | Value::Set(table)) => Some(table.bucket_fill()),
        Body::Object(Value::Zset(zset)) => Some(zset.bucket_fill()),
        _ => None,
    }
}

/// Writes the commands that recreate the value of `entry`.
pub fn commands_of(entry: EntryRef<'_, Value>, out: &mut impl CommandSink) {
    match kind_of(entry) {
        Kind::String => string::commands(entry, out),
        Kind::List => list::commands(entry, out),
        Kind::Hash => hash::commands(entry, out),
        Kind::Set => set::commands(entry, out),
        Kind::SortedSet => zset::commands(entry, out),
        Kind::Stream => stream::commands(entry, out),
    }
}

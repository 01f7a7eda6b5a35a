//! The data types: string, list, hash, set, sorted set, stream, array, and those of modules.
//!
//! Each type has a module with its operations. This file dispatches to these modules for operations on a value of
//! any type. `docs/internals/contributing/recipes.md` has the recipe for a new type.
//!
//! Small values are stored in the record of their key: integers, short strings, and compact collections. The tag of
//! the record says which one it is. A large value is a boxed [`Value`], to which the record points.

pub mod array;
pub(crate) mod compressed;
pub(crate) mod directory;
pub mod draw;
pub mod expiring;
pub mod hash;
mod hasher;
pub mod hyperloglog;
pub mod list;
pub mod lookups;
pub mod module;
pub mod pieces;
pub mod rebuild;
pub mod restore;
pub mod sampling;
pub mod scored_members;
pub mod set;
pub mod stream;
pub mod string;
pub mod table;
pub mod write_position;
pub mod zset;

use array::Array;
pub use compressed::node::{CompressedNode, NodeCodec};
use dovetail_base::number::{Digits, parse_i64, parse_u64};
use dovetail_memory::intset::{self, Intset};
pub use dovetail_memory::listpack::Item;
use dovetail_memory::listpack::{Listpack, foreign};
use dovetail_memory::{
    Body, COUNTED_TAG, EntryRef, INNER_TAGS, Mover, NewBody, RankTree, TEMPLATE_TAG, heap_bytes,
    prefetch_all,
};
use dovetail_seam::value_type::{ModuleValue, PageReader, Pageable, TypeName, ValueType};
use expiring::{is_expiring_tag, packed, tag_without_ttls};
pub use hasher::ElementHasher;
use list::List;
pub use rebuild::commands_of;
use stream::Stream;
use string::{LongString, PagedString};
use table::Table;
use zset::Zset;

/// An element of more bytes is a *blob*. With tiering, it gets a page of its own, however few elements its collection has.
const BLOB_BYTES: usize = 64 << 10;

/// The maximum number of bytes of a listpack or an intset, even if the configured limits allow more.
const PACK_BYTES_MAX: usize = 1 << 29;
/// The maximum number of bytes of the text of an integer.
const INT_TEXT_MAX: usize = 20;

/// The tag of a record with a list.
pub(crate) const TAG_LIST: u8 = 2;
/// The tag of a record with a hash.
pub(crate) const TAG_HASH: u8 = 3;
/// The tag of a record with a set in the intset encoding.
pub(crate) const TAG_SET_INTSET: u8 = 4;
/// The tag of a record with any other set.
pub(crate) const TAG_SET: u8 = 5;
/// The tag of a record with a sorted set.
pub(crate) const TAG_ZSET: u8 = 6;
/// The tag of a record with a stream.
pub const TAG_STREAM: u8 = 7;
/// The tag of a record with a value of any module type.
pub const TAG_MODULE: u8 = 8;
/// The tag of a record with a small hash that has a long value or shares its field names; see `hash::compact`.
pub(crate) const TAG_HASH_COMPACT: u8 = TEMPLATE_TAG;
/// The tag of a record with an array. The store counts them, because they decide the format of a snapshot.
pub const TAG_ARRAY: u8 = COUNTED_TAG;

/// The tag of a record with a hash whose fields have TTLs. The store may also set its lowest bit; see
/// [`expiring`].
pub const TAG_HASH_EXPIRING: u8 = INNER_TAGS;
/// The tag of a record with a set whose members have TTLs. The store may also set its lowest bit.
pub const TAG_SET_EXPIRING: u8 = INNER_TAGS + 2;

/// All tags are below this number, because a record has four bits for its tag.
const TAGS_END: u8 = 1 << 4;

const _: () = assert!(
    TAG_MODULE < TAG_HASH_COMPACT && INNER_TAGS < TAGS_END,
    "a tag would be taken for that of a hash or set with deadlines, or not fit into a record"
);

/// `text` as an element of a listpack: an integer if it is the decimal text of one, else bytes.
#[must_use]
#[inline]
pub fn item_of(text: &[u8]) -> Item<'_> {
    match parse_i64(text) {
        Some(value) => Item::Int(value),
        None => Item::Bytes(text),
    }
}

/// `item` as [`item_of`] would encode it: the text of an integer becomes `Item::Int`.
#[inline]
pub(crate) fn canonical(item: Item<'_>) -> Item<'_> {
    match item {
        Item::Bytes(text) => item_of(text),
        Item::Int(_) => item,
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
    /// Elements at indexes, with holes between them.
    Array,
    /// A value of any type that a module adds.
    Module,
}

impl Kind {
    /// The reply of the command TYPE, except for module values: see [`type_name_of`].
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::List => "list",
            Self::Hash => "hash",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Stream => "stream",
            Self::Array => "array",
            Self::Module => "module",
        }
    }
}

/// A value that is too large for the record of its key.
#[derive(Debug)]
pub enum Value {
    /// A long string. Replies that are being sent share its bytes.
    String(LongString),
    /// A long string that moves to the cold store in pages.
    PagedString(Box<PagedString>),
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
    /// An array.
    Array(Box<Array>),
    /// A value of a module's type.
    Module(Box<dyn ModuleValue>),
}

/// Evaluates `$call` with `$member` bound to the [`ValueType`] inside `$value`. Only
/// a module value needs a dynamic call.
macro_rules! ask {
    ($value:expr, $member:ident => $call:expr) => {
        match $value {
            Value::String($member) => $call,
            Value::PagedString($member) => $call,
            Value::List($member) => $call,
            Value::Hash($member) | Value::Set($member) => $call,
            Value::Zset($member) => $call,
            Value::Stream($member) => $call,
            Value::Array($member) => $call,
            Value::Module($member) => $call,
        }
    };
}

impl Value {
    /// How many times to call [`Self::prefetch_element`] for one lookup, with `step` counting from 0.
    pub const PREFETCH_STEPS: usize = RankTree::PREFETCH_STEPS;

    /// A large hash or set, as `kind` says.
    fn of_table(kind: Kind, table: Box<Table>) -> Self {
        match kind {
            Kind::Hash => Self::Hash(table),
            _ => Self::Set(table),
        }
    }

    /// The body of a record that points to this value.
    pub(crate) fn into_body(self) -> NewBody<'static, Self> {
        NewBody::Object(Box::new(self))
    }

    /// The type of the value.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        match self {
            Self::String(_) | Self::PagedString(_) => Kind::String,
            Self::List(_) => Kind::List,
            Self::Hash(_) => Kind::Hash,
            Self::Set(_) => Kind::Set,
            Self::Zset(_) => Kind::SortedSet,
            Self::Stream(_) => Kind::Stream,
            Self::Array(_) => Kind::Array,
            Self::Module(_) => Kind::Module,
        }
    }

    /// The number of elements, members or fields; `None` for a string, and for a stream, which may be empty.
    #[must_use]
    pub fn elements(&self) -> Option<usize> {
        ask!(self, value => value.elements())
    }

    /// Bytes of allocated memory, not including the record. An edited string may have more capacity; see
    /// [`string::capacity`].
    ///
    /// # Cost
    /// O(1); for a list O(number of nodes).
    #[must_use]
    pub fn memory(&self) -> usize {
        heap_bytes(size_of::<Self>()) + ask!(self, value => value.memory())
    }

    /// Like [`Self::memory`], if no node were compressed.
    #[must_use]
    pub fn uncompressed_memory(&self) -> usize {
        let saved_by = CompressedNode::saved_bytes;
        let saved: usize = match self {
            Self::List(list) => list.compressed_nodes().map(saved_by).sum(),
            Self::Stream(stream) => stream.compressed_nodes().map(saved_by).sum(),
            _ => 0,
        };
        self.memory() + saved
    }

    /// An estimate of [`Self::memory`] that costs O(1) for every type.
    #[must_use]
    pub fn estimated_memory(&self) -> usize {
        heap_bytes(size_of::<Self>()) + ask!(self, value => value.estimated_memory())
    }

    /// The approximate number of allocations, which is the effort of freeing the value. 0 after
    /// [`Self::drain`] has freed everything.
    #[must_use]
    pub fn free_effort(&self) -> usize {
        ask!(self, value => value.free_effort())
    }

    /// Frees up to `budget` allocations and subtracts their number from `budget`, to free a large value in
    /// steps. Afterwards the value must not be used, except for freeing the rest.
    pub fn drain(&mut self, budget: &mut u32) {
        debug_assert!(*budget > 0, "nothing can be freed");
        ask!(self, value => value.drain(budget));
    }

    /// Shows the heap blocks of the value to active defrag.
    pub fn defragment(&mut self, mover: &mut Mover) {
        match self {
            Self::String(_) => {}
            Self::PagedString(text) => mover.boxed(text),
            Self::List(list) => mover.boxed(list),
            Self::Hash(table) | Self::Set(table) => mover.boxed(table),
            Self::Zset(zset) => mover.boxed(zset),
            Self::Stream(stream) => mover.boxed(stream),
            Self::Array(array) => mover.boxed(array),
            Self::Module(_) => {
                // The box of a trait object can only be moved by value, so an empty string stands in meanwhile.
                if let Self::Module(value) =
                    std::mem::replace(self, Self::String(LongString::default()))
                {
                    *self = Self::Module(value.move_box(mover));
                }
            }
        }
        ask!(self, value => value.defragment(mover));
    }

    /// Whether the value is so long that it should be written in parts.
    ///
    /// # Cost
    /// O(1); for a stream O(number of groups).
    #[must_use]
    pub fn is_long(&self) -> bool {
        ask!(self, value => value.is_long())
    }

    /// The value as one that can move to the cold store in pages.
    #[must_use]
    #[inline]
    pub fn pageable(&self) -> Option<&dyn Pageable> {
        ask!(self, value => value.pageable())
    }

    /// Like [`Self::pageable`].
    pub fn pageable_mut(&mut self) -> Option<&mut dyn Pageable> {
        ask!(self, value => value.pageable_mut())
    }

    /// Whether some elements are only in the cold store.
    #[must_use]
    #[inline]
    pub fn has_cold_pages(&self) -> bool {
        self.pageable().is_some_and(Pageable::has_cold_pages)
    }

    /// Asks `from` for all cold pages.
    pub fn page_in(&mut self, from: &mut dyn PageReader) {
        if let Some(value) = self.pageable_mut() {
            value.page_in(from);
        }
    }

    /// Prefetches the fields of a collection, which every command reads first, or the beginning of a string.
    #[inline]
    pub fn prefetch_head(&self) {
        /// The CPU's own prefetcher takes over from there.
        const STRING_BYTES_MAX: usize = 1024;
        match self {
            Self::String(text) => prefetch_all(&text[..text.len().min(STRING_BYTES_MAX)]),
            Self::Hash(table) | Self::Set(table) => prefetch_all(&**table),
            Self::Zset(zset) => prefetch_all(&**zset),
            Self::List(list) => prefetch_all(&**list),
            Self::Stream(stream) => prefetch_all(&**stream),
            Self::PagedString(_) | Self::Array(_) | Self::Module(_) => {}
        }
    }

    /// The hash of a field or member, or an index of an array, for [`Self::prefetch_element`]; `None` for other types.
    /// A module value needs no steps: it prefetches at once.
    #[must_use]
    #[inline]
    pub fn element_hash(&self, element: &[u8]) -> Option<u64> {
        match self {
            Self::String(_) | Self::PagedString(_) | Self::List(_) | Self::Stream(_) => None,
            Self::Module(value) => {
                value.prefetch(element);
                None
            }
            Self::Hash(table) | Self::Set(table) => Some(table.hash(element)),
            Self::Array(_) => parse_u64(element),
            Self::Zset(zset) => Some(zset.hash(element)),
        }
    }

    /// Prefetches memory that a lookup of `hash` will read. Each `step` reads what the previous step has prefetched,
    /// so the caller should do other work between the steps.
    #[inline]
    pub fn prefetch_element(&self, hash: u64, step: usize) {
        match self {
            Self::String(_)
            | Self::PagedString(_)
            | Self::List(_)
            | Self::Stream(_)
            | Self::Module(_) => {}
            Self::Hash(table) | Self::Set(table) => table.prefetch(hash, step),
            Self::Array(array) => array.prefetch(hash, step),
            Self::Zset(zset) => zset.ranked.prefetch(hash, step),
        }
    }

    /// A copy of the value. The bytes of a long string are shared until one of the two changes.
    #[must_use]
    pub fn duplicate(&self) -> Self {
        match self {
            Self::String(bytes) => Self::String(bytes.clone()),
            Self::PagedString(text) => Self::PagedString(text.clone()),
            Self::List(list) => Self::List(list.clone()),
            Self::Hash(table) => Self::Hash(table.clone()),
            Self::Set(table) => Self::Set(table.clone()),
            Self::Zset(zset) => Self::Zset(zset.clone()),
            Self::Stream(stream) => Self::Stream(stream.clone()),
            Self::Array(array) => Self::Array(array.clone()),
            Self::Module(value) => Self::Module(value.duplicate()),
        }
    }

    /// Like [`Self::duplicate`], for a copy that stands in for this value; see [`ModuleValue::exact_copy`].
    pub(crate) fn exact_copy(&self) -> Self {
        match self {
            Self::Module(value) => Self::Module(value.exact_copy()),
            _ => self.duplicate(),
        }
    }

    /// Whether the engine must reach the value without a command that names its key: for its labels or its links. Such a value
    /// can leave memory only in pages.
    pub(crate) fn has_labels_or_links(&self) -> bool {
        match self {
            Self::Module(value) => value.label(0).is_some() || !value.linked_keys().is_empty(),
            _ => false,
        }
    }
}

/// The type of the value of `entry`.
#[must_use]
#[inline]
pub fn kind_of(entry: EntryRef<'_, Value>) -> Kind {
    kind_of_tag(entry.tag())
}

/// The reply of the command TYPE for the value of `entry`.
#[must_use]
pub fn type_name_of(entry: EntryRef<'_, Value>) -> TypeName {
    module::name_of(entry).unwrap_or_else(|| TypeName::new(kind_of(entry).name()))
}

/// Whether the value of `entry` can unblock clients: commands such as BLPOP wait for a value of its type.
#[must_use]
pub fn unblocks_clients(entry: EntryRef<'_, Value>) -> bool {
    match kind_of(entry) {
        Kind::List | Kind::SortedSet | Kind::Stream => true,
        Kind::String | Kind::Hash | Kind::Set | Kind::Array => false,
        Kind::Module => {
            entry.is_cold() || module::with_value(entry, |value| value.unblocks_clients())
        }
    }
}

#[must_use]
#[inline]
pub(crate) const fn kind_of_tag(tag: u8) -> Kind {
    match tag {
        TAG_LIST => Kind::List,
        TAG_HASH | TAG_HASH_COMPACT => Kind::Hash,
        TAG_SET_INTSET | TAG_SET => Kind::Set,
        TAG_ZSET => Kind::SortedSet,
        TAG_STREAM => Kind::Stream,
        TAG_MODULE => Kind::Module,
        TAG_ARRAY => Kind::Array,
        TAG_HASH_EXPIRING..TAG_SET_EXPIRING => Kind::Hash,
        TAG_SET_EXPIRING.. => Kind::Set,
        _ => Kind::String,
    }
}

/// For assertions: whether the type tag `tag` matches the value in `body`. With a wrong tag, a large value would
/// change its type when it shrinks and moves into its record.
#[must_use]
pub(crate) fn tag_fits(tag: u8, body: &NewBody<'_, Value>) -> bool {
    match body {
        NewBody::Int(_) => kind_of_tag(tag) == Kind::String,
        NewBody::Object(value) => kind_of_tag(tag) == value.kind(),
        NewBody::Bytes(_) if tag == string::TAG_STRING_COMPRESSED => true,
        NewBody::Bytes(_) | NewBody::Parts(_) => {
            tag <= TAG_ZSET || matches!(tag, TAG_MODULE | TAG_HASH_COMPACT) || is_expiring_tag(tag)
        }
    }
}

/// The number of elements, members or fields of a value in a record; `None` for a string.
#[must_use]
pub(crate) fn elements_in_record(tag: u8, bytes: &[u8]) -> Option<usize> {
    if is_expiring_tag(tag) {
        return elements_in_record(tag_without_ttls(kind_of_tag(tag)), packed(bytes));
    }
    match kind_of_tag(tag) {
        Kind::String | Kind::Stream | Kind::Array | Kind::Module => None,
        Kind::Set if tag == TAG_SET_INTSET => Some(Intset::new(bytes).len()),
        Kind::List | Kind::Set => Some(Listpack::new(bytes).len()),
        Kind::Hash => hash::Layout::new(tag, bytes).map(hash::Layout::len),
        Kind::SortedSet => Some(pairs_in(Listpack::new(bytes))),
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

/// The value of `entry` if it has an allocation of its own; `None` if it is inside the record, or cold.
#[must_use]
pub fn object_in_memory(entry: EntryRef<'_, Value>) -> Option<&Value> {
    match (!entry.is_cold()).then(|| entry.body())? {
        Body::Object(value) => Some(value),
        Body::Int(_) | Body::Bytes(_) => None,
    }
}

/// The bytes of the field names that the value of `entry` shares with other hashes.
#[must_use]
pub fn shared_bytes(entry: EntryRef<'_, Value>) -> usize {
    let names = entry.template().map(|id| entry.templates().names(id));
    names.map_or(0, |names| names.as_bytes().len())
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
    if entry.is_cold() {
        return;
    }

    let kind = match entry.body() {
        Body::Int(_) => Kind::String,
        Body::Bytes(_) => kind_of(entry),
        Body::Object(value) => value.kind(),
    };
    match entry.body() {
        Body::Int(_) => {}
        Body::Bytes(_) if entry.tag() == string::TAG_STRING_COMPRESSED => {
            drop(compressed::decompress(entry));
        }
        Body::Bytes(_) if entry.tag() == TAG_MODULE => {
            module::with_value(entry, |value| value.check())
        }
        Body::Bytes(_) if entry.tag() == TAG_HASH_COMPACT => check_compact_hash(entry),
        Body::Bytes(bytes) => check_in_record(entry.tag(), bytes),
        Body::Object(Value::String(bytes)) => assert!(
            bytes.len() > string::INLINE_BYTES_MAX,
            "a short string is not in the record"
        ),
        Body::Object(value) => ask!(value, value => value.check()),
    }
    expiring::check(entry);

    let key = entry.key().escape_ascii();
    assert_eq!(
        kind_of(entry),
        kind,
        "the tag of key {key} names another type than its value has"
    );
    assert!(
        elements_of(entry) != Some(0) || expiring::is_hollow(entry),
        "key {key} holds an empty collection"
    );
}

/// Asserts that a hash has a value for each name of its template, and that both are encoded as this server would encode them.
fn check_compact_hash(entry: EntryRef<'_, Value>) {
    let pairs = hash::to_listpack(entry).expect("the record has a head");
    check_in_record(TAG_HASH, &pairs);
    assert_eq!(
        elements_of(entry),
        elements_in_record(TAG_HASH, &pairs),
        "the numbers of values and of names"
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
        check_in_record(tag_without_ttls(kind_of_tag(tag)), packed(bytes));
        return;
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
    match (kind_of(entry), entry.body()) {
        (Kind::String, Body::Int(_)) => "int",
        (Kind::String, Body::Bytes(_))
            if entry.tag() != string::TAG_STRING_EDITED
                && string::len_of(entry) <= Some(string::EMBSTR_BYTES_MAX) =>
        {
            "embstr"
        }
        (Kind::String | Kind::Module, _) => "raw",
        (Kind::Stream, _) => "stream",
        (Kind::Array, _) => "sliced-array",
        (Kind::List, Body::Object(_)) => "quicklist",
        (Kind::SortedSet, Body::Object(_)) => "skiplist",
        _ if expiring::replaces_listpack(entry) => "listpackex",
        (Kind::Hash | Kind::Set, Body::Object(_)) => "hashtable",
        _ if expiring::is_listpack(entry) => "listpackex",
        _ if is_expiring_tag(entry.tag()) || hash::is_packed_table(entry) => "hashtable",
        _ if entry.tag() == TAG_SET_INTSET => "intset",
        _ => "listpack",
    }
}

/// How many buckets of the value's hash table have 0, 1, 2 and so on elements; `None` if it has no hash table.
/// Cost: a pass over the table.
#[must_use]
pub fn bucket_fill_of(entry: EntryRef<'_, Value>) -> Option<Vec<usize>> {
    match entry.body() {
        Body::Object(Value::Hash(table) | Value::Set(table)) => Some(table.bucket_fill()),
        Body::Object(Value::Zset(zset)) => Some(zset.ranked.bucket_fill()),
        _ => None,
    }
}

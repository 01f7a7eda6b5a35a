//! Builds values from untrusted data, such as a snapshot or a payload of RESTORE.
//!
//! Each value gets the encoding that the commands would have given it: compact within the configured limits,
//! large above them. Compact values are appended to a shared buffer, so that loading many small values does
//! not allocate memory for each of them.

use super::hash::Encoding;
use super::module::ModuleTypes;
use super::stream::Stream;
use super::table::Table;
use super::zset::Zset;
use super::{
    ElementHasher, INT_TEXT_MAX, Item, Kind, NodeCodec, PACK_BYTES_MAX, TAG_ARRAY, TAG_HASH,
    TAG_SET, TAG_STREAM, TAG_ZSET, Value, array, canonical, hash, item_of, kind_of_tag, list, set,
    string, with_text, zset,
};
use bytes::Bytes;
use dovetail_base::double::{DoubleText, integral, parse_score};
use dovetail_base::number::parse_i64;
use dovetail_config::Encodings;
use dovetail_memory::DuplicateElement;
use dovetail_memory::listpack::{self, EMPTY, Encoded, HEAD_BYTES, Listpack, foreign};
use std::borrow::Cow;
use std::cmp::Ordering;

pub use super::list::ListLoader;
pub use super::set::SetLoader;
pub use dovetail_memory::listpack::foreign::Unreadable;

const _: () = assert!(
    PACK_BYTES_MAX < u32::MAX as usize / 2,
    "the finder of duplicates stores positions in 32 bits"
);

/// The limits of the compact encodings, and the hasher for larger values.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Lists.
    pub list: list::Limits,
    /// The backend that compresses the inner nodes of streams.
    pub stream_codec: Option<NodeCodec>,
    /// Hashes.
    pub hash: hash::Limits,
    /// Sets.
    pub set: set::Limits,
    /// The limits for sorted sets.
    pub zset: zset::Limits,
    /// Arrays.
    pub array: array::Limits,
    /// The module types that can be read. Values of other types are kept opaque.
    pub modules: ModuleTypes,
}

impl Limits {
    /// The configured limits, without module types. This allocates, so commands use `Keyspace::limits` instead.
    #[must_use]
    pub fn of(encodings: &Encodings, hasher: &ElementHasher) -> Self {
        Self::with_modules(encodings, hasher, ModuleTypes::default())
    }

    /// The configured limits, and the module types that can be read.
    #[must_use]
    pub fn with_modules(
        encodings: &Encodings,
        hasher: &ElementHasher,
        modules: ModuleTypes,
    ) -> Self {
        let size = |limit: u64| usize::try_from(limit).unwrap_or(usize::MAX);
        Self {
            list: list::Limits::of(encodings, None),
            stream_codec: None,
            hash: hash::Limits {
                entries: size(encodings.hash_max_listpack_entries),
                value_bytes: size(encodings.hash_max_listpack_value),
                hasher: hasher.clone(),
            },
            set: set::Limits {
                ints: size(encodings.set_max_intset_entries),
                entries: size(encodings.set_max_listpack_entries),
                value_bytes: size(encodings.set_max_listpack_value),
                hasher: hasher.clone(),
            },
            zset: zset::Limits {
                entries: size(encodings.zset_max_listpack_entries),
                value_bytes: size(encodings.zset_max_listpack_value),
                hasher: hasher.clone(),
            },
            array: array::Limits::of(encodings),
            modules,
        }
    }

    /// Replaces the hasher for new hashes, sets and sorted sets.
    pub(crate) fn set_hasher(&mut self, hasher: &ElementHasher) {
        self.hash.hasher = hasher.clone();
        self.set.hasher = hasher.clone();
        self.zset.hasher = hasher.clone();
    }
}

/// Why data is not a valid value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidValue {
    /// A collection without elements. No key holds one.
    Empty,
    /// A damaged listpack.
    Listpack(Unreadable),
    /// A damaged or unsorted intset.
    Intset,
    /// A field without a value, or a member without a score.
    Unpaired,
    /// A field or member occurs twice.
    Duplicate,
    /// A score that is not a number.
    Score,
    /// A damaged node of a stream, or counters that contradict the entries.
    StreamNode,
    /// A consumer group whose consumers do not match its pending entries.
    StreamGroup,
    /// A hash that refers to a list of field names which is not there.
    Template,
    /// An idempotent producer of a stream has an empty name, or an empty or duplicate id.
    StreamProducer,
    /// The expire time of a field or member exceeds the maximum.
    ExpireTime,
    /// An element of an array has an unknown form or an impossible or repeated index, or the cursor is impossible.
    Array,
    /// A part of the value that was moved to the cold store cannot be read back.
    Page,
}

impl From<Unreadable> for InvalidValue {
    fn from(unreadable: Unreadable) -> Self {
        Self::Listpack(unreadable)
    }
}

impl From<DuplicateElement> for InvalidValue {
    fn from(_: DuplicateElement) -> Self {
        Self::Duplicate
    }
}

/// The content of a [`BuiltValue`].
#[derive(Debug)]
pub enum BuiltBody {
    /// An integer.
    Int(i64),
    /// A small value, whose bytes were appended to the caller's buffer.
    InBuffer,
    /// A large value, which is stored outside its record.
    Object(Box<Value>),
}

/// A value that is ready to be stored in a record.
#[derive(Debug)]
pub struct BuiltValue {
    /// The tag of the record.
    pub tag: u8,
    /// The body of the record.
    pub body: BuiltBody,
}

impl BuiltValue {
    /// A value that is stored in its record. Appends its `bytes` to `out`.
    #[inline]
    pub(super) fn in_buffer(tag: u8, bytes: &[u8], out: &mut Vec<u8>) -> Self {
        out.extend_from_slice(bytes);
        Self {
            tag,
            body: BuiltBody::InBuffer,
        }
    }

    pub(super) fn object(tag: u8, value: Value) -> Self {
        debug_assert_eq!(kind_of_tag(tag), value.kind(), "the type of the tag");
        debug_assert_ne!(value.elements(), Some(0), "an empty collection");
        Self {
            tag,
            body: BuiltBody::Object(Box::new(value)),
        }
    }

    pub(crate) fn stream_mut(&mut self) -> Option<&mut Stream> {
        let BuiltBody::Object(value) = &mut self.body else {
            return None;
        };
        match &mut **value {
            Value::Stream(stream) => Some(stream),
            _ => None,
        }
    }
}

/// Builds a string from a copy of `text`.
#[inline]
pub(crate) fn string_from_slice(text: &[u8], out: &mut Vec<u8>) -> BuiltValue {
    if text.len() <= INT_TEXT_MAX
        && let Some(number) = parse_i64(text)
    {
        return BuiltValue {
            tag: string::TAG_STRING,
            body: BuiltBody::Int(number),
        };
    }
    if text.len() <= string::INLINE_BYTES_MAX {
        return BuiltValue::in_buffer(string::TAG_STRING, text, out);
    }
    string_from_bytes(Bytes::copy_from_slice(text))
}

/// Builds a long string that shares these bytes.
#[must_use]
pub(crate) fn string_from_bytes(text: Bytes) -> BuiltValue {
    debug_assert!(
        text.len() > string::INLINE_BYTES_MAX,
        "a short string is in the record"
    );
    BuiltValue::object(string::TAG_STRING, Value::String(text.into()))
}

#[must_use]
pub(crate) fn stream_value(stream: Stream) -> BuiltValue {
    BuiltValue::object(TAG_STREAM, Value::Stream(Box::new(stream)))
}

pub(crate) fn array_value(array: array::Array) -> Result<BuiltValue, InvalidValue> {
    if array.count() == 0 {
        return Err(InvalidValue::Empty);
    }
    Ok(BuiltValue::object(TAG_ARRAY, Value::Array(Box::new(array))))
}

/// Fails with [`InvalidValue::Duplicate`] unless `is_new`.
pub(super) fn ensure_unique(is_new: bool) -> Result<(), InvalidValue> {
    if is_new {
        Ok(())
    } else {
        Err(InvalidValue::Duplicate)
    }
}

/// Finds duplicate elements in a listpack. Reuse it to avoid allocations.
#[derive(Debug, Default)]
pub struct DuplicateFinder {
    /// A hash table with open addressing.
    slots: Vec<Slot>,
}

/// An element in the table of a [`DuplicateFinder`].
#[derive(Clone, Copy, Debug, Default)]
struct Slot {
    /// The upper half of the element's hash.
    fingerprint: u32,
    /// The element's offset in the listpack. It is 0 in a free slot, because the header is there.
    offset: u32,
}

impl Slot {
    const fn is_free(self) -> bool {
        self.offset == 0
    }
}

impl DuplicateFinder {
    /// Clearing this many slots costs less than the mispredicted branches of collisions in a smaller table.
    const SLOTS_MIN: usize = 64;

    /// Makes a value with this `tag` from `pack`, and appends its bytes to `out`. Fails if a field or member occurs
    /// twice.
    fn accept(
        &mut self,
        tag: u8,
        pack: Listpack<'_>,
        hasher: &ElementHasher,
        out: &mut Vec<u8>,
    ) -> Result<BuiltValue, InvalidValue> {
        let step = if tag == TAG_SET { 1 } else { 2 };
        ensure_unique(self.has_no_duplicates(pack, step, hasher))?;
        Ok(BuiltValue::in_buffer(tag, pack.as_bytes(), out))
    }

    /// Like [`Self::accept`], for a hash with this `encoding`.
    fn accept_hash(
        &mut self,
        pack: Listpack<'_>,
        encoding: Encoding,
        hasher: &ElementHasher,
        out: &mut Vec<u8>,
    ) -> Result<BuiltValue, InvalidValue> {
        ensure_unique(self.has_no_duplicates(pack, 2, hasher))?;
        let tag = hash::begin_body(encoding, out);
        Ok(BuiltValue::in_buffer(tag, pack.as_bytes(), out))
    }

    /// Checks that no field or member occurs twice in `pack`. `step` is 2 if a value or score follows each, else 1.
    fn has_no_duplicates(
        &mut self,
        pack: Listpack<'_>,
        step: usize,
        hasher: &ElementHasher,
    ) -> bool {
        let bytes = pack.as_bytes();
        let count = pack.len() / step;
        debug_assert_eq!(
            count * step,
            pack.len(),
            "the last field has no value, or the last member has no score"
        );
        if u32::try_from(bytes.len()).is_err() {
            return false;
        }

        let mask = (2 * count).max(Self::SLOTS_MIN).next_power_of_two() - 1;
        self.slots.clear();
        self.slots.resize(mask + 1, Slot::default());
        debug_assert!(
            self.slots.len() > count,
            "without a free slot, a search would never end"
        );

        let mut at = pack.begin();
        while at < pack.end() {
            let next = pack.next(at);
            let element = &bytes[at..next];
            let hash = hasher.hash_one(element);
            let fingerprint = (hash >> 32) as u32;
            let mut index = fingerprint as usize & mask;
            while !self.slots[index].is_free() {
                let slot = self.slots[index];
                if slot.fingerprint == fingerprint
                    && bytes[slot.offset as usize..].starts_with(element)
                {
                    return false;
                }
                index = (index + 1) & mask;
            }
            let offset = u32::try_from(at).unwrap_or(u32::MAX);
            self.slots[index] = Slot {
                fingerprint,
                offset,
            };
            at = next;
            for _ in 1..step {
                at = pack.next(at);
            }
        }
        true
    }
}

/// A valid listpack whose elements have the same encoding that this server would use.
pub(super) struct CanonicalListpack<'a> {
    pack: Cow<'a, [u8]>,
    pub(super) count: usize,
    /// The length of the longest element. Integers are measured only if their text could exceed the length limit.
    longest: usize,
}

impl<'a> CanonicalListpack<'a> {
    /// Validates a listpack from [`foreign::strip`], and re-encodes it if needed. `limit` is the configured maximum
    /// length of an element, as later passed to [`Self::fits`].
    pub(super) fn of(pack: &'a [u8], limit: usize) -> Result<Self, InvalidValue> {
        let mut longest = 0;
        let is_integer = |text: &[u8]| text.len() <= INT_TEXT_MAX && parse_i64(text).is_some();
        let readable = foreign::examine(pack, &is_integer, &mut |item| match item {
            Item::Bytes(text) => longest = longest.max(text.len()),
            // An integer's digits matter only if they can exceed the limit.
            Item::Int(_) if limit < INT_TEXT_MAX => {
                longest = longest.max(with_text(item, <[u8]>::len));
            }
            Item::Int(_) => {}
        })?;

        let count = readable.count;
        if count == 0 {
            return Err(InvalidValue::Empty);
        }
        let pack = if readable.is_canonical {
            Cow::Borrowed(pack)
        } else {
            let mut reencoded = EMPTY.to_vec();
            for item in Listpack::new(pack).iter() {
                listpack::push(&mut reencoded, &Encoded::new(canonical(item)));
            }
            Cow::Owned(reencoded)
        };

        debug_assert_eq!(Listpack::new(&pack).len(), count, "the number of elements");
        Ok(Self {
            pack,
            count,
            longest,
        })
    }

    pub(super) fn read(&self) -> Listpack<'_> {
        Listpack::new(&self.pack)
    }

    /// Whether the collection can stay a listpack: its number of `elements` is at most `most`, and none is longer
    /// than `longest` bytes.
    fn fits(&self, elements: usize, most: usize, longest: usize) -> bool {
        elements <= most && self.longest <= longest && self.pack.len() <= PACK_BYTES_MAX
    }
}

/// Builds a hash from a listpack of fields and values.
///
/// # Errors
/// When the listpack is not a valid hash.
pub(crate) fn hash_from_listpack(
    pack: &[u8],
    limits: &hash::Limits,
    seen: &mut DuplicateFinder,
    out: &mut Vec<u8>,
) -> Result<BuiltValue, InvalidValue> {
    let canonical = CanonicalListpack::of(pack, limits.value_bytes)?;
    if !canonical.count.is_multiple_of(2) {
        return Err(InvalidValue::Unpaired);
    }
    let pack = canonical.read();
    let encoding = limits.encoding_for(Encoding::Listpack, canonical.longest);
    if limits.fits_record(encoding, canonical.count / 2, pack.end()) {
        return seen.accept_hash(pack, encoding, &limits.hasher, out);
    }
    let table = table_from_listpack(pack, &limits.hasher)?;
    Ok(BuiltValue::object(TAG_HASH, Value::Hash(table)))
}

fn table_from_listpack(
    pack: Listpack<'_>,
    hasher: &ElementHasher,
) -> Result<Box<Table>, InvalidValue> {
    let table = Table::from_listpack(Kind::Hash, pack, hasher);
    ensure_unique(2 * table.len() == pack.len())?;
    Ok(table)
}

/// Builds a set from a listpack of members.
///
/// # Errors
/// When the listpack is not a valid set.
pub(crate) fn set_from_listpack(
    pack: &[u8],
    limits: &set::Limits,
    seen: &mut DuplicateFinder,
    out: &mut Vec<u8>,
) -> Result<BuiltValue, InvalidValue> {
    let canonical = CanonicalListpack::of(pack, limits.value_bytes)?;
    let pack = canonical.read();
    if canonical.fits(canonical.count, limits.entries, limits.value_bytes) {
        return seen.accept(TAG_SET, pack, &limits.hasher, out);
    }
    let mut parts = SetLoader::new(canonical.count, limits);
    for item in pack.iter() {
        with_text(item, |text| parts.add(text, limits))?;
    }
    parts.finish(out)
}

/// Builds a sorted set from a listpack of members and scores, in any order.
///
/// # Errors
/// When the listpack is not a valid sorted set.
pub(crate) fn zset_from_listpack(
    pack: &[u8],
    limits: &zset::Limits,
    seen: &mut DuplicateFinder,
    out: &mut Vec<u8>,
) -> Result<BuiltValue, InvalidValue> {
    let canonical = CanonicalListpack::of(pack, limits.value_bytes)?;
    if !canonical.count.is_multiple_of(2) {
        return Err(InvalidValue::Unpaired);
    }

    // The listpack is kept as it is if this server would have built the same one.
    let pack = canonical.read();
    let mut items = pack.iter();
    let mut can_keep = canonical.fits(canonical.count / 2, limits.entries, limits.value_bytes);
    let mut last: Option<(Item<'_>, f64)> = None;
    while let (Some(member), Some(score)) = (items.next(), items.next()) {
        let value = score_in(score)?;
        can_keep = can_keep
            && is_canonical_score(score, value)
            && last.is_none_or(|last| ordering(last, (member, value)) == Ordering::Less);
        last = Some((member, value));
    }

    if can_keep {
        return seen.accept(TAG_ZSET, pack, &limits.hasher, out);
    }

    let mut parts = ZsetLoader::new(canonical.count as u64 / 2, limits);
    let mut items = pack.iter();
    while let (Some(member), Some(score)) = (items.next(), items.next()) {
        let score = score_in(score)?;
        with_text(member, |member| parts.add(member, score, limits))?;
    }
    parts.finish(limits, seen, out)
}

fn score_in(item: Item<'_>) -> Result<f64, InvalidValue> {
    match item {
        #[expect(clippy::cast_precision_loss, reason = "parsing text also rounds")]
        Item::Int(whole) => Ok(whole as f64),
        Item::Bytes(text) => parse_score(text).ok_or(InvalidValue::Score),
    }
}

/// Whether `item` encodes `score` exactly as this server would, so that it need not be encoded again.
fn is_canonical_score(item: Item<'_>, score: f64) -> bool {
    match (item, integral(score)) {
        (Item::Int(whole), Some(same)) => whole == same,
        (Item::Bytes(text), None) => DoubleText::of(score).as_bytes() == text,
        _ => false,
    }
}

fn ordering(left: (Item<'_>, f64), right: (Item<'_>, f64)) -> Ordering {
    let by_score = left.1.partial_cmp(&right.1).unwrap_or(Ordering::Equal);
    by_score.then_with(|| with_text(left.0, |l| with_text(right.0, |r| l.cmp(r))))
}

/// Builds a hash field by field.
#[derive(Debug)]
pub(crate) enum HashLoader {
    /// A listpack, its number of fields, and its encoding. It may hold duplicates until [`Self::finish`] checks it.
    Small(Vec<u8>, usize, Encoding),
    Large(Box<Table>),
}

impl HashLoader {
    /// An empty hash, in the encoding that fits `expected` fields.
    pub(crate) fn new(expected: u64, limits: &hash::Limits) -> Self {
        if expected <= limits.entries as u64 {
            // With this much room, most hashes need no reallocation.
            let mut pack = Vec::with_capacity(hash::TABLE_BYTES_MAX);
            pack.extend_from_slice(&EMPTY);
            Self::Small(pack, 0, Encoding::Listpack)
        } else {
            Self::Large(Table::new(Kind::Hash, &limits.hasher))
        }
    }

    /// Adds a field with its value. Fails for a duplicate field, unless [`Self::finish`] will report it.
    pub(crate) fn add(
        &mut self,
        field: &[u8],
        value: &[u8],
        limits: &hash::Limits,
    ) -> Result<(), InvalidValue> {
        let (pack, fields, encoding) = match self {
            Self::Large(table) => return ensure_unique(table.insert(field, value)),
            Self::Small(pack, fields, encoding) => (pack, fields, encoding),
        };

        let end = pack.len();
        *encoding = limits.encoding_for(*encoding, field.len().max(value.len()));
        if !limits.fits_record(*encoding, *fields + 1, end + field.len() + value.len()) {
            *self = Self::Large(table_from_listpack(Listpack::new(pack), &limits.hasher)?);
            return self.add(field, value, limits);
        }

        Encoded::new(item_of(field)).append_to(pack);
        Encoded::new(item_of(value)).append_to(pack);
        *fields += 1;
        listpack::set_count(pack, 2 * *fields);
        Ok(())
    }

    /// Returns the hash, unless it is empty or has a duplicate field. A listpack is appended to `out`.
    pub(crate) fn finish(
        self,
        limits: &hash::Limits,
        seen: &mut DuplicateFinder,
        out: &mut Vec<u8>,
    ) -> Result<BuiltValue, InvalidValue> {
        match self {
            Self::Small(_, 0, _) => Err(InvalidValue::Empty),
            Self::Small(pack, fields, encoding) => {
                debug_assert_eq!(Listpack::new(&pack).len(), 2 * fields, "fields with values");
                seen.accept_hash(Listpack::new(&pack), encoding, &limits.hasher, out)
            }
            Self::Large(table) if table.is_empty() => Err(InvalidValue::Empty),
            Self::Large(table) => Ok(BuiltValue::object(TAG_HASH, Value::Hash(table))),
        }
    }
}

/// A member of a small sorted set that is being loaded.
#[derive(Debug)]
pub(crate) struct LoadedPair {
    /// Where the member is in the buffer of all members.
    member: std::ops::Range<usize>,
    score: f64,
}

/// Builds a sorted set member by member, in any order.
#[derive(Debug)]
pub(crate) enum ZsetLoader {
    /// The bytes of all members in one buffer, and the pairs. There may be duplicates.
    Small(Vec<u8>, Vec<LoadedPair>),
    Large(Box<Zset>),
}

impl ZsetLoader {
    /// An empty sorted set, in the encoding that fits `expected` members.
    pub(crate) fn new(expected: u64, limits: &zset::Limits) -> Self {
        if expected <= limits.entries as u64 {
            Self::Small(Vec::new(), Vec::new())
        } else {
            Self::Large(Box::new(Zset::new(limits.hasher.clone())))
        }
    }

    /// Adds a member with its score. Fails for NaN, and for a duplicate member unless [`Self::finish`] will report it.
    pub(crate) fn add(
        &mut self,
        member: &[u8],
        score: f64,
        limits: &zset::Limits,
    ) -> Result<(), InvalidValue> {
        if score.is_nan() {
            return Err(InvalidValue::Score);
        }
        let (texts, pairs) = match self {
            Self::Large(zset) => return ensure_unique(zset.insert(member, score).is_none()),
            Self::Small(texts, pairs) => (texts, pairs),
        };

        let start = texts.len();
        let end = texts.len() + member.len();
        if limits.allows(pairs.len() + 1, member.len()) && end <= PACK_BYTES_MAX {
            texts.extend_from_slice(member);
            pairs.push(LoadedPair {
                member: start..end,
                score,
            });
            return Ok(());
        }

        // The set has outgrown the listpack.
        let mut zset = Box::new(Zset::new(limits.hasher.clone()));
        for pair in pairs.iter() {
            ensure_unique(
                zset.insert(&texts[pair.member.clone()], pair.score)
                    .is_none(),
            )?;
        }
        *self = Self::Large(zset);
        self.add(member, score, limits)
    }

    /// Returns the sorted set, unless it is empty or has a duplicate member. A listpack is appended to `out`.
    pub(crate) fn finish(
        self,
        limits: &zset::Limits,
        seen: &mut DuplicateFinder,
        out: &mut Vec<u8>,
    ) -> Result<BuiltValue, InvalidValue> {
        let (texts, mut pairs) = match self {
            Self::Large(zset) if zset.is_empty() => return Err(InvalidValue::Empty),
            Self::Large(zset) => return Ok(BuiltValue::object(TAG_ZSET, Value::Zset(zset))),
            Self::Small(_, pairs) if pairs.is_empty() => return Err(InvalidValue::Empty),
            Self::Small(texts, pairs) => (texts, pairs),
        };

        let member_of = |pair: &LoadedPair| &texts[pair.member.clone()];
        pairs.sort_by(|left, right| {
            let by_score = left
                .score
                .partial_cmp(&right.score)
                .unwrap_or(Ordering::Equal);
            by_score.then_with(|| member_of(left).cmp(member_of(right)))
        });

        let mut pack = EMPTY.to_vec();
        for pair in &pairs {
            zset::push_pair(&mut pack, member_of(pair), pair.score);
        }
        debug_assert!(pack.len() > HEAD_BYTES, "there are members");
        seen.accept(TAG_ZSET, Listpack::new(&pack), &limits.hasher, out)
    }
}

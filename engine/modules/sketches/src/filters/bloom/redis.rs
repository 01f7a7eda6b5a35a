//! Bloom filters in the format of Redis, the type `MBbloom--`.

use super::Shape;
use super::link::Link;
use crate::filters::chunks;
use crate::filters::fields::{Fields, require};
use crate::filters::stored::{Filter, Open};
use crate::filters::tables::{Bounds, Refused, Tables};
use dovetail_base::murmur::{MULTIPLIER_64, murmur32, murmur64};
use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::value_type::{
    Damaged, ItemReader, ItemWriter, ModuleId, ModuleType, ModuleValue, Position, Rebuilt,
    TypeName, ValueType,
};

const NAME: TypeName = TypeName::new("MBbloom--");
const VERSION: u16 = 4;

pub(crate) static TYPE: ModuleType = ModuleType::new(NAME, 0..=VERSION, |version, items| {
    Ok(RedisBloom::load(version, items)?.into_value())
})
.unpack(|bytes| Box::new(RedisBloom::unpack(bytes)));

/// Option: the sizes of tables are not rounded up to a power of two. Only filters from old versions lack it.
const NOT_ROUNDED: u32 = 1;
/// Option: hashes have 64 bits instead of 32. Only filters from old versions lack it.
const WIDE_HASH: u32 = 4;
/// Option: the filter never adds a table.
const NOT_SCALING: u32 = 8;

/// The seed of the first hash of an item, in a filter without [`WIDE_HASH`].
const NARROW_SEED: u32 = 0x9747_b28c;
/// The square of ln 2, rounded as Redis rounds it.
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;
/// ln 2, rounded as Redis rounds it.
#[expect(
    clippy::approx_constant,
    reason = "the exact value would give other tables"
)]
const LN_2: f64 = 0.693_147_180_559_945;

/// The offsets of the two counters in a packed filter: the items of the filter, and those of its link.
const PACKED_COUNTERS: [usize; 2] = [0, 36];

/// Hashes `item` once for all links. Returns a function that gives the hash for each bit of the item.
#[inline]
fn hashes_of(item: &[u8], options: u32) -> impl Fn(u32) -> u64 + Copy + use<> {
    let (first, step) = if options & WIDE_HASH != 0 {
        let first = murmur64(item, MULTIPLIER_64);
        (first, murmur64(item, first))
    } else {
        let first = murmur32(item, NARROW_SEED);
        (first.into(), murmur32(item, first).into())
    };
    move |number| first.wrapping_add(step.wrapping_mul(number.into()))
}

/// A link, with the numbers that only the format of Redis has.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct RedisLink {
    pub(super) link: Link,
    /// The number of bits of the table.
    pub(super) bits: u64,
    /// The number of bits that the error rate needs for each item.
    bits_per_item: f64,
    /// If not 0, the table was rounded to a power of two, and 2 to this power is the number of bits in use.
    exponent: u8,
}

/// The number of bits in use of a table with these [`RedisLink::bits`] and this [`RedisLink::exponent`].
#[inline]
fn used_bits(bits: u64, exponent: u8) -> u64 {
    match exponent {
        0 => bits,
        _ => 1_u64.checked_shl(exponent.into()).unwrap_or(0),
    }
}

impl RedisLink {
    /// Computes the link for `capacity` items at the rate `error`. Its table has `bits / 8` bytes.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the numbers are positive, and casts saturate"
    )]
    fn new(mut capacity: u64, error: f64, options: u32) -> Result<Self, Refused> {
        if capacity == 0 || !(0.0 < error && error < 1.0) {
            return Err(Refused::TooManyTables);
        }

        let bits_per_item = -error.ln() / LN_2_SQUARED;
        let needed = capacity as f64 * bits_per_item;
        let mut bits = (needed as u64).max(1);

        let mut exponent = 0;
        // The table is rounded up to a power of two, and the spare bits raise the capacity.
        if options & NOT_ROUNDED == 0 {
            exponent = bits.ilog2() + 1;
            bits = 1_u64.checked_shl(exponent).ok_or(Refused::TooLarge)?;
            let spare_bits = (bits as f64 - needed).trunc();
            capacity = capacity.saturating_add((spare_bits / bits_per_item) as u64);
        }

        let bits = bits.checked_next_multiple_of(64).ok_or(Refused::TooLarge)?;
        let hashes = (LN_2 * bits_per_item).ceil() as u32;
        let exponent = exponent as u8;
        let used = used_bits(bits, exponent);
        let link = Link::new(capacity, 0, error, hashes, used, bits / 8);
        Ok(Self {
            link: link.map_err(|_| Refused::TooManyTables)?,
            bits,
            bits_per_item,
            exponent,
        })
    }

    /// Reads a link from a header. Also returns the size of its table.
    #[inline]
    fn read(fields: &mut Fields<'_>) -> Result<(Self, u64), Damaged> {
        let bytes = fields.u64()?;
        let bits = fields.u64()?;
        let items = fields.u64()?;
        let error = fields.f64()?;
        let bits_per_item = fields.f64()?;
        let hashes = fields.u32()?;
        let capacity = fields.u64()?;
        let exponent = fields.u8()?;
        let used = used_bits(bits, exponent);
        let link = Self {
            link: Link::new(capacity, items, error, hashes, used, bytes)?,
            bits,
            bits_per_item,
            exponent,
        };
        Ok((link, bytes))
    }

    /// Appends the link to a header. `bytes` is the size of its table.
    fn write(&self, bytes: u64, out: &mut Vec<u8>) {
        let error = self.link.error.to_bits();
        let bits_per_item = self.bits_per_item.to_bits();
        for number in [bytes, self.bits, self.link.items, error, bits_per_item] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(&self.link.hashes.to_le_bytes());
        out.extend_from_slice(&self.link.capacity.to_le_bytes());
        out.push(self.exponent);
    }

    /// Reads a link and its table from a snapshot.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "casts saturate, and the result is checked"
    )]
    fn load(version: u16, items: &mut ItemReader) -> Result<(Self, Vec<u8>), Damaged> {
        let capacity = items.unsigned()?;
        let error = items.double()?;
        let hashes = items.number()?;
        let bits_per_item = items.double()?;
        let (bits, exponent) = match version {
            0 => ((capacity as f64 * bits_per_item) as u64, 0),
            _ => (items.unsigned()?, items.number()?),
        };
        let table = items.text()?;
        let count = items.unsigned()?;

        let used = used_bits(bits, exponent);
        let link = Self {
            link: Link::new(capacity, count, error, hashes, used, table.len() as u64)?,
            bits,
            bits_per_item,
            exponent,
        };
        Ok((link, table))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct RedisBloom {
    /// The number of items in all links.
    pub(super) items: u64,
    /// A set of flags, such as [`NOT_SCALING`].
    options: u32,
    /// The factor by which each new link holds more items than the one before.
    expansion: u32,
    /// One link for each table. There is at least one.
    pub(super) links: Vec<RedisLink>,
    tables: Tables,
}

impl RedisBloom {
    pub(super) fn new(shape: Shape, bounds: Bounds) -> Result<Self, Refused> {
        // The rates of all links add up. Each has half the rate of the one before, so the first has half of the total.
        let (error, scaling) = if shape.is_scaling {
            (shape.error / 2.0, 0)
        } else {
            (shape.error, NOT_SCALING)
        };
        let mut filter = Self::without_links(0, NOT_ROUNDED | WIDE_HASH | scaling, shape.expansion);
        filter.add_link(shape.capacity, error, bounds)?;
        Ok(filter)
    }

    fn without_links(items: u64, options: u32, expansion: u32) -> Self {
        Self {
            items,
            options,
            expansion,
            links: Vec::new(),
            tables: Tables::default(),
        }
    }

    fn load(version: u16, items: &mut ItemReader) -> Result<Self, Damaged> {
        let count = items.unsigned()?;
        let links = items.unsigned()?;
        require(links > 0, "a filter has no table")?;
        let options = if version >= 2 { items.number()? } else { 0 };
        let expansion = if version >= 4 { items.number()? } else { 2 };
        let mut filter = Self::without_links(count, options, expansion);
        for _ in 0..links {
            let (link, table) = RedisLink::load(version, items)?;
            filter.links.push(link);
            filter.tables.push(table);
        }
        filter.links.shrink_to_fit();
        Ok(filter)
    }

    /// The factor by which the filter grows; `None` if it does not grow.
    pub(super) fn expansion(&self) -> Option<u32> {
        (self.options & NOT_SCALING == 0).then_some(self.expansion)
    }

    /// The number of bits of the hash function.
    pub(super) fn hash_width(&self) -> u32 {
        match self.options & WIDE_HASH {
            0 => 32,
            _ => 64,
        }
    }

    /// The most steps that an item takes.
    pub(super) fn item_steps(&self) -> u64 {
        self.links
            .iter()
            .map(|redis_link| redis_link.link.item_steps())
            .sum()
    }

    pub(super) fn contains(&self, item: &[u8]) -> bool {
        self.is_in_first(self.links.len(), hashes_of(item, self.options))
    }

    /// Whether one of the first `count` links has an item. The newest link holds the most items, so it comes first.
    #[inline]
    fn is_in_first(&self, count: usize, hash: impl Fn(u32) -> u64 + Copy) -> bool {
        let links = self.links[..count].iter().zip(&self.tables[..count]);
        links
            .rev()
            .any(|(redis_link, table)| redis_link.link.contains(table, hash))
    }

    /// Adds `item`. Returns false if the filter seems to have it already.
    pub(super) fn add(&mut self, item: &[u8], bounds: Bounds) -> Result<bool, Refused> {
        let hash = hashes_of(item, self.options);
        let mut newest = self.links.len() - 1;
        let is_full = self.links[newest].link.is_full();
        if self.is_in_first(newest + usize::from(is_full), hash) {
            return Ok(false);
        }
        if is_full {
            let full = self.links[newest].link;
            let expansion = self.expansion().ok_or(Refused::Full)?;
            let capacity = full.capacity.saturating_mul(expansion.into());
            self.add_link(capacity, full.error / 2.0, bounds)?;
            newest += 1;
        }
        let link = &mut self.links[newest].link;
        let is_new = link.insert(&mut self.tables[newest], hash);
        self.items = self.items.wrapping_add(is_new.into());
        Ok(is_new)
    }

    #[cold]
    fn add_link(&mut self, capacity: u64, error: f64, bounds: Bounds) -> Result<(), Refused> {
        let link = RedisLink::new(capacity, error, self.options)?;
        self.tables.grow(link.bits / 8, bounds)?;
        self.links.reserve_exact(1);
        self.links.push(link);
        Ok(())
    }
}

/// Reads the number of items, the options and the only link from the header of a packed filter.
#[inline]
fn read_packed(bytes: &[u8]) -> (u64, u32, Link) {
    let read = |mut fields: Fields<'_>| {
        let items = fields.u64()?;
        let _links = fields.u32()?;
        let options = fields.u32()?;
        let _expansion = fields.u32()?;
        Ok::<_, Damaged>((items, options, RedisLink::read(&mut fields)?.0.link))
    };
    read(Fields(bytes)).expect("a packed header is valid")
}

/// Like [`RedisBloom::contains`], for a packed filter.
pub(super) fn packed_contains(bytes: &[u8], item: &[u8]) -> bool {
    let (_, options, link) = read_packed(bytes);
    let table = &bytes[RedisBloom::PACKED_HEADER_BYTES..];
    link.contains(table, hashes_of(item, options))
}

/// Like [`RedisBloom::item_steps`], for a packed filter.
pub(super) fn packed_item_steps(bytes: &[u8]) -> u64 {
    read_packed(bytes).2.item_steps()
}

impl Open<'_, RedisBloom> {
    /// See [`RedisBloom::item_steps`].
    pub(super) fn item_steps(&mut self) -> u64 {
        match self {
            Self::Packed(bytes) => packed_item_steps(bytes),
            _ => self.whole().item_steps(),
        }
    }

    /// Like [`RedisBloom::add`]. A packed filter is changed in place until it must grow.
    pub(super) fn add(&mut self, item: &[u8], bounds: Bounds) -> Result<bool, Refused> {
        if let Self::Packed(bytes) = self {
            let (header, table) = bytes.split_at_mut(RedisBloom::PACKED_HEADER_BYTES);
            let (items, options, mut link) = read_packed(header);
            let hash = hashes_of(item, options);
            if !link.is_full() {
                let is_new = link.insert(table, hash);
                let counts = [items.wrapping_add(is_new.into()), link.items];
                for (at, count) in PACKED_COUNTERS.into_iter().zip(counts) {
                    header[at..at + 8].copy_from_slice(&count.to_le_bytes());
                }
                return Ok(is_new);
            }
            if link.contains(table, hash) {
                return Ok(false);
            }
        }
        self.whole().add(item, bounds)
    }
}

impl Filter for RedisBloom {
    const TYPE: &'static ModuleType = &TYPE;
    const LOADCHUNK: &'static [u8] = b"BF.LOADCHUNK";
    const PACKED_HEADER_BYTES: usize = 73;

    fn header(&self) -> Vec<u8> {
        let links = u32::try_from(self.links.len()).unwrap_or(u32::MAX);
        let mut header = Vec::with_capacity(Self::PACKED_HEADER_BYTES);
        header.extend_from_slice(&self.items.to_le_bytes());
        for number in [links, self.options, self.expansion] {
            header.extend_from_slice(&number.to_le_bytes());
        }
        for (link, table) in self.links.iter().zip(self.tables.iter()) {
            link.write(table.len() as u64, &mut header);
        }
        header
    }

    fn from_header(header: &[u8]) -> Result<(Self, Vec<u64>), Damaged> {
        let mut fields = Fields(header);
        let items = fields.u64()?;
        let links = fields.u32()?;
        require(links > 0, "a filter has no table")?;
        let mut filter = Self::without_links(items, fields.u32()?, fields.u32()?);
        let mut sizes = Vec::new();
        for _ in 0..links {
            let (link, bytes) = RedisLink::read(&mut fields)?;
            filter.links.push(link);
            sizes.push(bytes);
        }
        fields.finish()?;
        filter.links.shrink_to_fit();
        Ok((filter, sizes))
    }

    fn tables(&self) -> &Tables {
        &self.tables
    }

    fn tables_mut(&mut self) -> &mut Tables {
        &mut self.tables
    }
}

impl ValueType for RedisBloom {
    fn memory(&self) -> usize {
        heap_bytes(size_of::<Self>()) + heap_bytes(size_of_val(&*self.links)) + self.tables.memory()
    }

    fn free_effort(&self) -> usize {
        self.tables.len()
    }

    fn drain(&mut self, budget: &mut u32) {
        self.tables.drain(budget);
    }

    fn check(&self) {
        assert_eq!(self.links.len(), self.tables.len());
        assert!(Self::from_header(&self.header()).is_ok());
    }

    fn defragment(&mut self, mover: &mut Mover) {
        mover.vec(&mut self.links);
        self.tables.defragment(mover);
    }
}

impl ModuleValue for RedisBloom {
    fn id(&self) -> ModuleId {
        const { ModuleId::new(NAME, VERSION) }
    }

    fn save(&self, from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
        if from == Position::START {
            out.unsigned(self.items);
            out.unsigned(self.links.len() as u64);
            out.unsigned(self.options.into());
            out.unsigned(self.expansion.into());
        }

        let before = |index: usize, out: &mut dyn ItemWriter| {
            let redis_link = &self.links[index];
            out.unsigned(redis_link.link.capacity);
            out.double(redis_link.link.error);
            out.unsigned(redis_link.link.hashes.into());
            out.double(redis_link.bits_per_item);
            out.unsigned(redis_link.bits);
            out.unsigned(redis_link.exponent.into());
        };
        self.tables.save(from, out, &before, &|index, out| {
            out.unsigned(self.links[index].link.items);
        })
    }

    fn duplicate(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }

    fn commands(&self, key: &[u8], from: Position, out: &mut dyn FnMut(&[&[u8]])) -> Rebuilt {
        chunks::rebuild(self, key, from, out)
    }

    /// Only the newest table is prefetched: it is the largest, and the only one that gets new items.
    fn prefetch(&self, item: &[u8]) {
        if let (Some(newest), Some(table)) = (self.links.last(), self.tables.last()) {
            newest
                .link
                .prefetch(table, || hashes_of(item, self.options));
        }
    }
}

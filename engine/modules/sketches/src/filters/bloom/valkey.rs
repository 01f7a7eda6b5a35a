//! Bloom filters in the format of Valkey, the type `bloomfltr`.
//!
//! Each table begins with a header, as in snapshots: the version 1, the number of bytes after the header, the number
//! of bits that each item sets, and the seed.

use super::Shape;
use super::link::Link;
use crate::filters::fields::{Fields, require};
use crate::filters::tables::{Bounds, Refused, Tables};
use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::value_type::{
    Damaged, ItemReader, ItemWriter, ModuleId, ModuleType, ModuleValue, Position, Rebuilt,
    TypeName, ValueType,
};
use siphasher::sip::SipHasher13;
use std::f64::consts::LN_2;
use std::hash::Hasher;

const NAME: TypeName = TypeName::new("bloomfltr");
/// The version of the items in snapshots, of the header of a table, and of the argument of BF.LOAD.
const VERSION: u8 = 1;

pub(crate) static TYPE: ModuleType =
    ModuleType::new(NAME, VERSION as u16..=VERSION as u16, |_, items| {
        Ok(Box::new(ValkeyBloom::load(items)?))
    });

/// The keys of the two hash functions of a filter.
pub(super) type Seed = [u8; 32];

/// The seed of all filters that have no random one.
pub(super) const FIXED_SEED: Seed = [
    0x59, 0x0f, 0xf5, 0x22, 0xea, 0x78, 0x11, 0xda, 0xa7, 0x14, 0xd8, 0x09, 0x3b, 0x3e, 0x7b, 0xd9,
    0x1d, 0x89, 0x8a, 0x73, 0x3e, 0x98, 0x88, 0x87, 0x30, 0x7f, 0x97, 0xcd, 0x28, 0x07, 0x33, 0x83,
];

pub(super) const HEADER_BYTES: usize = 45;
/// The largest prime of 64 bits. All hashes of an item but the first two are reduced by it.
const PRIME: u64 = 0xffff_ffff_ffff_ffc5;

/// Hashes `item` once for all links. Returns a function that gives the hash for each bit of the item.
fn hashes_of(item: &[u8], seed: &Seed) -> impl Fn(u32) -> u64 + Copy + use<> {
    let (keys, _) = seed.as_chunks();
    let [first, second] = [&keys[0], &keys[1]].map(|key| {
        let mut hasher = SipHasher13::new_with_key(key);
        hasher.write(&(item.len() as u64).to_le_bytes());
        hasher.write(item);
        hasher.finish()
    });
    move |number| match number {
        0 => first,
        1 => second,
        _ => first.wrapping_add(second.wrapping_mul(number.into())) % PRIME,
    }
}

/// The parameters from which the sizes of all tables of a filter follow.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Growth {
    /// The factor by which each new link holds more items than the one before; 0 if the filter does not grow.
    pub(super) expansion: u32,
    /// The rate of false positives of the first link.
    pub(super) error: f64,
    /// The factor by which each new link has a lower rate than the one before.
    pub(super) tightening: f64,
}

impl Growth {
    pub(super) fn of(shape: Shape, tightening: f64) -> Self {
        Self {
            expansion: if shape.is_scaling { shape.expansion } else { 0 },
            error: shape.error,
            tightening,
        }
    }

    /// The rate of false positives of the link with this index.
    fn error_of(self, index: usize) -> f64 {
        let exponent = i32::try_from(index).unwrap_or(i32::MAX);
        self.error * self.tightening.powi(exponent)
    }

    /// Computes the link with this index for `capacity` items. Also returns the size of its table without the header.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the numbers are positive, and casts saturate"
    )]
    fn link(self, index: usize, capacity: u64) -> Result<(Link, u64), Refused> {
        let error = self.error_of(index);
        if error <= f64::MIN_POSITIVE {
            return Err(Refused::TooManyTables);
        }
        let bytes = (capacity as f64 * error.ln() / (-8.0 * (LN_2 * LN_2))).ceil() as u64;
        i64::try_from(capacity).map_err(|_| Refused::TooLarge)?;
        let bits = bytes.checked_mul(8).ok_or(Refused::TooLarge)?;
        let hashes = ((bits as f64 / capacity as f64 * LN_2).round() as u32).max(1);
        let link = Link::new(capacity, 0, error, hashes, bits, bytes);
        Ok((link.map_err(|_| Refused::TooManyTables)?, bytes))
    }

    /// Computes how many items a filter can hold within `bounds`, if its first link holds `capacity`. Also returns
    /// the reason why it cannot hold more.
    pub(super) fn capacity_max(self, mut capacity: u64, bounds: Bounds) -> (u64, Refused) {
        let mut total = 0_u64;
        let mut bytes_left = bounds.bytes.0;
        for index in 0..bounds.tables {
            let bytes = match self.link(index, capacity) {
                Ok((_, bytes)) => bytes + HEADER_BYTES as u64,
                Err(reason) => return (total, reason),
            };
            if bytes > bytes_left {
                return (total, Refused::TooLarge);
            }
            bytes_left -= bytes;
            total = total.saturating_add(capacity);
            capacity = capacity.saturating_mul(self.expansion.into());
        }
        (total, Refused::TooManyTables)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct ValkeyBloom {
    pub(super) growth: Growth,
    seed: Seed,
    /// Whether the seed was chosen at random. The flag has no effect here, but the saved form has it.
    is_seed_random: bool,
    /// One link for each table. There is at least one, and all but the newest are full.
    pub(super) links: Vec<Link>,
    pub(super) tables: Tables,
}

impl ValkeyBloom {
    /// Creates an empty filter whose first link holds `capacity` items.
    pub(super) fn new(
        capacity: u64,
        growth: Growth,
        seed: Seed,
        bounds: Bounds,
    ) -> Result<Self, Refused> {
        let mut filter = Self {
            growth,
            seed,
            is_seed_random: seed != FIXED_SEED,
            links: Vec::new(),
            tables: Tables::default(),
        };
        filter.add_link(capacity, bounds)?;
        Ok(filter)
    }

    /// Begins a filter that is being loaded. [`Self::push_loaded`] then adds each of its `links`.
    fn without_links(growth: Growth, is_seed_random: u64, links: u64) -> Result<Self, Damaged> {
        let is_fraction = |number| 0.0 < number && number < 1.0;
        let are_fractions = is_fraction(growth.error) && is_fraction(growth.tightening);
        require(are_fractions, "a rate is out of range")?;
        require(is_seed_random <= 1, "a flag is neither 0 nor 1")?;
        require(links > 0, "a filter has no table")?;
        Ok(Self {
            growth,
            seed: FIXED_SEED,
            is_seed_random: is_seed_random == 1,
            links: Vec::new(),
            tables: Tables::default(),
        })
    }

    /// Checks a loaded table with its header, and adds it.
    fn push_loaded(&mut self, table: Vec<u8>, capacity: u64, items: u64) -> Result<(), Damaged> {
        let mut fields = Fields(&table);
        require(fields.u8()? == VERSION, "a table has an unknown version")?;
        let bytes = fields.u64()?;
        let hashes = fields.u32()?;
        let seed = fields.array()?;

        require(bytes == fields.0.len() as u64, "a table has the wrong size")?;
        let is_in_range = capacity > 0 && i64::try_from(capacity).is_ok() && items <= capacity;
        require(is_in_range, "a number of items is out of range")?;
        if let Some(is_full) = self.links.last().map(Link::is_full) {
            require(is_full, "a table that is not the newest is not full")?;
            require(seed == self.seed, "the tables have different seeds")?;
        }

        let error = self.growth.error_of(self.links.len());
        let link = Link::new(capacity, items, error, hashes, bytes * 8, bytes)?;
        self.seed = seed;
        self.links.push(link);
        self.tables.push(table);
        Ok(())
    }

    /// Reads a filter from its RDB items.
    fn load(items: &mut ItemReader) -> Result<Self, Damaged> {
        let links = items.unsigned()?;
        let growth = Growth {
            expansion: items.number()?,
            error: items.double()?,
            tightening: items.double()?,
        };
        let mut filter = Self::without_links(growth, items.unsigned()?, links)?;

        for number in 1..=links {
            let table = items.text()?;
            let capacity = items.unsigned()?;
            // Only the newest table stores its number of items. The others are full.
            let count = if number == links {
                items.unsigned()?
            } else {
                capacity
            };
            filter.push_loaded(table, capacity, count)?;
        }

        filter.links.shrink_to_fit();
        Ok(filter)
    }

    /// Reads the argument of BF.LOAD.
    pub(super) fn decode(data: &[u8]) -> Result<Self, Damaged> {
        let mut fields = Fields(data);
        require(fields.u8()? == VERSION, "the version is unknown")?;
        let growth = Growth {
            expansion: fields.u32()?,
            error: fields.f64()?,
            tightening: fields.f64()?,
        };
        let is_seed_random = fields.u8()?;
        let links = fields.u64()?;
        let mut filter = Self::without_links(growth, is_seed_random.into(), links)?;

        for _ in 0..links {
            let len = fields.u64()?;
            let table = fields.bytes(len)?;
            let items = fields.u64()?;
            let capacity = fields.u64()?;
            filter.push_loaded(table.to_vec(), capacity, items)?;
        }

        fields.finish()?;
        filter.links.shrink_to_fit();
        Ok(filter)
    }

    /// The filter as the argument of BF.LOAD.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut data = Vec::with_capacity(self.memory());
        data.push(VERSION);
        data.extend_from_slice(&self.growth.expansion.to_le_bytes());
        data.extend_from_slice(&self.growth.error.to_le_bytes());
        data.extend_from_slice(&self.growth.tightening.to_le_bytes());
        data.push(self.is_seed_random.into());
        data.extend_from_slice(&(self.links.len() as u64).to_le_bytes());
        for (link, table) in self.links.iter().zip(self.tables.iter()) {
            data.extend_from_slice(&(table.len() as u64).to_le_bytes());
            data.extend_from_slice(table);
            data.extend_from_slice(&link.items.to_le_bytes());
            data.extend_from_slice(&link.capacity.to_le_bytes());
        }
        data
    }

    /// The most steps that an item takes.
    pub(super) fn item_steps(&self) -> u64 {
        self.links.iter().map(Link::item_steps).sum()
    }

    pub(super) fn contains(&self, item: &[u8]) -> bool {
        self.is_in_first(self.links.len(), hashes_of(item, &self.seed))
    }

    /// Whether one of the first `count` links has an item. The newest link holds the most items, so it comes first.
    fn is_in_first(&self, count: usize, hash: impl Fn(u32) -> u64 + Copy) -> bool {
        let links = self.links[..count].iter().zip(&self.tables[..count]);
        links
            .rev()
            .any(|(link, table)| link.contains(&table[HEADER_BYTES..], hash))
    }

    /// Adds `item`. Returns false if the filter seems to have it already.
    pub(super) fn add(&mut self, item: &[u8], bounds: Bounds) -> Result<bool, Refused> {
        let hash = hashes_of(item, &self.seed);
        let mut newest = self.links.len() - 1;
        let is_full = self.links[newest].is_full();
        if self.is_in_first(newest + usize::from(is_full), hash) {
            return Ok(false);
        }
        if is_full {
            let capacity = self.links[newest].capacity;
            let expansion = self.growth.expansion;
            if expansion == 0 {
                return Err(Refused::Full);
            }
            self.add_link(capacity.saturating_mul(expansion.into()), bounds)?;
            newest += 1;
        }
        Ok(self.links[newest].insert(&mut self.tables[newest][HEADER_BYTES..], hash))
    }

    #[cold]
    fn add_link(&mut self, capacity: u64, bounds: Bounds) -> Result<(), Refused> {
        let (link, bytes) = self.growth.link(self.links.len(), capacity)?;
        let table = self.tables.grow(bytes + HEADER_BYTES as u64, bounds)?;
        let header = [
            &[VERSION][..],
            &bytes.to_le_bytes(),
            &link.hashes.to_le_bytes(),
            &self.seed,
        ];
        table[..HEADER_BYTES].copy_from_slice(&header.concat());
        self.links.reserve_exact(1);
        self.links.push(link);
        Ok(())
    }
}

impl ValueType for ValkeyBloom {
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
        assert_eq!(Self::decode(&self.encode()).as_ref(), Ok(self));
    }

    fn defragment(&mut self, mover: &mut Mover) {
        mover.vec(&mut self.links);
        self.tables.defragment(mover);
    }
}

impl ModuleValue for ValkeyBloom {
    fn id(&self) -> ModuleId {
        const { ModuleId::new(NAME, VERSION as u16) }
    }

    fn save(&self, from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
        if from == Position::START {
            out.unsigned(self.links.len() as u64);
            out.unsigned(self.growth.expansion.into());
            out.double(self.growth.error);
            out.double(self.growth.tightening);
            out.unsigned(self.is_seed_random.into());
        }
        self.tables.save(from, out, &|_, _| {}, &|index, out| {
            out.unsigned(self.links[index].capacity);
            if index + 1 == self.links.len() {
                out.unsigned(self.links[index].items);
            }
        })
    }

    fn duplicate(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }

    /// Valkey has no command that loads a part of a filter, so this writes one BF.LOAD for a filter of any size.
    fn commands(&self, key: &[u8], _from: Position, out: &mut dyn FnMut(&[&[u8]])) -> Rebuilt {
        out(&[b"BF.LOAD", key, &self.encode()]);
        Rebuilt::Whole
    }
}

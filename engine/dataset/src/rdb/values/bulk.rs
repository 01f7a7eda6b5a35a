//! Reads a large set, hash or sorted set in bulk: it first collects the elements, and then builds the value in steps.
//!
//! The value is built before its last element if it must be paged out, memory is short, it seems to have a duplicate, or it is a
//! sorted set that is not in the usual order. The remaining elements are then inserted one by one.

use super::{DecodeContext, PartialValue, Parts, read_score, with_copied_string};
use crate::rdb::error::StepResult;
use crate::rdb::input::Input;
use crate::value::Kind;
use crate::value::restore::{HashLoader, InvalidValue, Limits, SetLoader, ZsetLoader};
use crate::value::table::Table;
use crate::value::zset::Zset;
use dovetail_memory::{PackedTableBuilder, RankTreeBuilder, Shape};

/// The collected elements.
#[derive(Debug)]
pub(super) enum Bulk {
    Set(Box<PackedTableBuilder>),
    Hash(Box<PackedTableBuilder>),
    Zset(Box<RankTreeBuilder>),
}

impl Bulk {
    /// `None` for other kinds of values, and if `announced` elements may fit into a compact encoding.
    pub(super) fn new(kind: Kind, announced: usize, limits: &Limits) -> Option<Self> {
        let table = |shape| Box::new(PackedTableBuilder::new(shape, announced));
        Some(match kind {
            Kind::Set if announced > limits.set.ints.max(limits.set.entries) => {
                Self::Set(table(Shape::Members))
            }
            Kind::Hash if announced > limits.hash.entries => Self::Hash(table(Shape::Pairs)),
            Kind::SortedSet if announced > limits.zset.entries => {
                Self::Zset(Box::new(RankTreeBuilder::new(announced)))
            }
            _ => return None,
        })
    }

    /// Reads one element of a value with the type byte `kind`.
    #[inline]
    pub(super) fn read_element(
        &mut self,
        kind: u8,
        input: &mut Input<'_>,
        limits: &Limits,
        out: &mut Vec<u8>,
    ) -> StepResult<()> {
        match self {
            Self::Set(set) => {
                let member = input.string()?;
                set.push(limits.set.hasher.hash_one(member), member, &[]);
                Ok(())
            }
            Self::Hash(hash) => with_copied_string(input, out, |input, field| {
                hash.push(limits.hash.hasher.hash_one(field), field, input.value()?);
                Ok(())
            }),
            Self::Zset(zset) => with_copied_string(input, out, |input, member| {
                let score = read_score(kind, input)?;
                zset.push(limits.zset.hasher.hash_one(member), member, score);
                Ok(())
            }),
        }
    }

    /// Whether the value should be built now, even if more elements follow.
    fn is_full(&self, context: &DecodeContext) -> bool {
        let run_bytes = context.tier.as_ref().and_then(|tier| tier.run_bytes());
        // Collected elements take about a quarter more than the value, and building needs some room too.
        let spare = usize::try_from(context.spare_memory).unwrap_or(usize::MAX);
        let bytes_max = run_bytes.unwrap_or(usize::MAX).min(spare);
        match self {
            Self::Set(table) | Self::Hash(table) => {
                table.memory() > bytes_max || table.has_repeated_hash()
            }
            Self::Zset(zset) => zset.memory() > bytes_max || zset.is_stuck(),
        }
    }

    /// Does one step of building the value. The last one returns it, ready for more elements.
    fn advance(&mut self, limits: &Limits) -> Result<Option<Parts>, InvalidValue> {
        Ok(match self {
            Self::Set(set) => set.advance()?.map(|members| {
                Parts::Set(SetLoader::large(Table::of(members, &limits.set.hasher)))
            }),
            Self::Hash(hash) => hash.advance()?.map(|fields| {
                Parts::Hash(HashLoader::Large(Table::of(fields, &limits.hash.hasher)))
            }),
            Self::Zset(zset) => {
                let hasher = &limits.zset.hasher;
                let ranked = zset.advance(&|member| hasher.hash_one(member))?;
                let zset = ranked.map(|ranked| Box::new(Zset::of(ranked, hasher.clone())));
                zset.map(|zset| Parts::Zset(ZsetLoader::Large(zset)))
            }
        })
    }
}

impl PartialValue {
    /// Does one step of building the value from its collected elements, if it is time for that.
    pub(super) fn build_if_due(&mut self, context: &DecodeContext) -> StepResult<()> {
        let Parts::Bulk(bulk) = &mut self.parts else {
            return Ok(());
        };

        self.is_building |= self.left == 0 || bulk.is_full(context);
        if self.is_building
            && let Some(built) = bulk.advance(&context.limits)?
        {
            self.parts = built;
            self.is_building = false;
        }
        Ok(())
    }
}

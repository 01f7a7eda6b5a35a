//! Pages a collection out while it is loaded, so that it may be larger than memory.

use super::{PartialValue, Parts};
use crate::keyspace::cold::{PageFetch, PageSpill, ReadMode, Tier};
use crate::rdb::error::StepResult;
use crate::value::restore::{HashLoader, InvalidValue, ZsetLoader};
use crate::value::table::{SortedRuns, Table};
use dovetail_seam::value_type::{Pageable as _, ValueType};

/// The memory of the collection is measured so often while it may grow by one run.
const MEASUREMENTS_PER_RUN: u64 = 16;
/// One step merges this many pages.
const PAGES_PER_STEP: usize = 32;

/// The state of a collection that is read in several steps.
#[derive(Debug, Default)]
pub(super) struct Paging {
    /// The offset in the input at which the collection is measured next.
    next_measurement: u64,
    /// The memory that it had after it was last paged out.
    directory_bytes: usize,
    runs: SortedRuns,
}

impl Parts {
    fn table_mut(&mut self) -> Option<&mut Table> {
        match self {
            Self::Hash(HashLoader::Large(table)) => Some(table),
            Self::Set(set) => set.table_mut(),
            Self::Expiring(elements) => elements.table_mut(),
            _ => None,
        }
    }

    fn value_mut(&mut self) -> Option<&mut dyn ValueType> {
        match self {
            Self::List(list) => Some(list.list_mut()),
            Self::Stream(stream) => Some(stream),
            Self::Zset(ZsetLoader::Large(zset)) => Some(&mut **zset),
            _ => self.table_mut().map(|table| table as &mut dyn ValueType),
        }
    }
}

/// Pages in the place of the next member of a sorted set. Servers write the members in order, so that is rarely cold.
pub(super) fn page_in_place(
    zset: &mut ZsetLoader,
    member: &[u8],
    score: f64,
    tier: &Tier,
) -> Result<(), InvalidValue> {
    let mut from = PageFetch::new(tier, ReadMode::Blocking);
    if let ZsetLoader::Large(zset) = zset
        && zset.has_cold_pages()
    {
        zset.page_in_insertion(member, score, 1, &mut from);
    }
    from.failure.map_or(Ok(()), |_| Err(InvalidValue::Page))
}

impl PartialValue {
    /// Moves the elements read so far to the cold store if they take too much memory. Call it after
    /// each step, at this `offset` of the input. Returns false if all elements are read, but
    /// further steps must merge them.
    pub(super) fn page_out(&mut self, tier: &Tier, offset: u64) -> StepResult<bool> {
        if self.left == 0 {
            return self.merge(tier);
        }
        let Some(run_bytes) = tier.run_bytes() else {
            return Ok(true);
        };

        let paging = self.paging.get_or_insert_default();
        if offset < paging.next_measurement {
            return Ok(true);
        }
        paging.next_measurement = offset + run_bytes as u64 / MEASUREMENTS_PER_RUN;

        let Some(value) = self.parts.value_mut() else {
            return Ok(true);
        };
        if value.memory() <= paging.directory_bytes + run_bytes {
            return Ok(true);
        }

        let mut out = PageSpill::waiting(tier);
        // The last node of a list still grows, and goes only in a second call.
        if let Some(pageable) = value.pageable_mut() {
            pageable.page_out(&mut out);
        }
        paging.directory_bytes = value.memory();
        // The pages of a hash or set become one run of an external merge sort.
        if let Some(table) = self.parts.table_mut() {
            paging.runs.add(table);
            paging.directory_bytes = table.memory();
        }
        Ok(true)
    }

    fn merge(&mut self, tier: &Tier) -> StepResult<bool> {
        let (Some(paging), Some(table)) = (&mut self.paging, self.parts.table_mut()) else {
            return Ok(true);
        };
        let (mut from, mut out) = (
            PageFetch::new(tier, ReadMode::Blocking),
            PageSpill::waiting(tier),
        );
        for _ in 0..PAGES_PER_STEP {
            paging.runs.merge_page(table, &mut from, &mut out)?;
        }
        Ok(paging.runs.is_empty())
    }
}

//! Paging of a series: each chunk is a page. Settings, labels, rules, and the first and last sample of each chunk stay in memory.
//!
//! So filters on labels, links and the newest sample need no read. A change gets its chunks before it begins, because it must not
//! fail halfway. A query may cover more than fits into memory, so it can read a chunk and drop it again ([`ColdReads`]).

use crate::aggregate::{Aggregator, Bucket};
use crate::chunk::Chunk;
use crate::range::Query;
use crate::rule::Rule;
use crate::samples::{Order, Samples};
use crate::series::Series;
use dovetail_dataset::keyspace::cold::Tier;
use dovetail_seam::cold::{ColdError, Handle, VALUE_BYTES_MAX};
use dovetail_seam::value_type::{DirectoryWriter, Page, PageReader, PageWriter, Pageable};
use std::cell::OnceCell;
use std::ops::Range;
use std::rc::Rc;

impl Pageable for Series {
    /// A series with labels or links always moves in pages. Any other moves as a whole while the store takes that, because
    /// nothing of it stays in memory then.
    fn is_worth_paging(&self, _min_bytes: usize) -> bool {
        self.whole_bytes() >= VALUE_BYTES_MAX / 2
    }

    fn has_cold_pages(&self) -> bool {
        self.samples.has_cold_chunks()
    }

    fn has_hot_pages(&self) -> bool {
        self.samples.has_hot_chunks()
    }

    fn page_out(&mut self, out: &mut dyn PageWriter) -> bool {
        self.samples.page_out(out)
    }

    fn page_in(&mut self, from: &mut dyn PageReader) {
        self.samples.page_in(0..self.samples.chunks().len(), from);
    }

    fn save_directory(&self, out: &mut dyn DirectoryWriter) -> bool {
        crate::directory::save(self, out);
        true
    }
}

/// Reads cold chunks for one command, while all clients wait. They stay cold.
#[derive(Debug)]
pub(crate) struct ColdReads {
    tier: Option<Rc<Tier>>,
    failure: OnceCell<(Handle, ColdError)>,
}

impl ColdReads {
    pub(crate) fn new(tier: Option<&Rc<Tier>>) -> Self {
        Self {
            tier: tier.cloned(),
            failure: OnceCell::new(),
        }
    }

    /// The bytes of `page`; `None` if this read or an earlier one has failed.
    pub(crate) fn read(&self, page: &Page) -> Option<Vec<u8>> {
        if self.failure.get().is_some() {
            return None;
        }

        match self.tier.as_ref()?.read_page(page) {
            Ok(bytes) => Some(bytes),
            Err(error) => {
                self.failure.get_or_init(|| (page.handle(), error));
                None
            }
        }
    }

    /// Why a chunk of `series` could not be read.
    pub(crate) fn failure_in(&self, series: &Series) -> Option<&ColdError> {
        let (handle, error) = self.failure.get()?;
        let mut pages = series.samples.chunks().iter().filter_map(Chunk::cold_page);
        pages.any(|page| page.handle() == *handle).then_some(error)
    }
}

/// The chunk that takes a sample at `time`, as a range of indexes. It is empty if there are no chunks.
pub(crate) fn chunk_for(samples: &Samples, time: u64) -> Range<usize> {
    let end = samples.chunks().len().min(samples.chunk_from(time) + 1);
    end.saturating_sub(1)..end
}

/// The chunks that `rule` reads to compute `bucket` again.
pub(crate) fn chunks_of_bucket(samples: &Samples, rule: &Rule, bucket: Bucket) -> Range<usize> {
    let inside = samples.chunks_between(bucket.start, bucket.last);
    if rule.aggregation.aggregator != Aggregator::Twa {
        return inside;
    }

    // The line goes on to the nearest sample on each side that is not NaN.
    let chunks = samples.chunks();
    let has_number = |index: &usize| {
        let chunk = &chunks[*index];
        !chunk.first().value.is_nan() || !chunk.last().value.is_nan()
    };
    let earlier = (0..inside.start).rfind(has_number);
    let later = (inside.end..chunks.len()).find(has_number);
    earlier.unwrap_or(0)..later.map_or(chunks.len(), |index| index + 1)
}

/// The chunks that `query` is expected to read. A filter or twa may need others too.
pub(crate) fn chunks_of_query(series: &Series, query: &Query) -> Range<usize> {
    let from = query.from.max(series.visible().oldest_time());
    let mut all = series.samples.chunks_between(from, query.to);
    if query.bucketing.is_some() || query.count == usize::MAX {
        return all;
    }

    // With COUNT, take chunks in the order of the query until they have enough samples. A chunk
    // that is only partly in the range is taken, but its samples are not counted.
    let whole = all.clone();
    let mut found = 0;
    while found < query.count {
        let next = match query.order {
            Order::OldestFirst => all.next(),
            Order::NewestFirst => all.next_back(),
        };
        let Some(index) = next else { return whole };

        let chunk = &series.samples.chunks()[index];
        if from <= chunk.first().time && chunk.last().time <= query.to {
            found += chunk.len();
        }
    }

    match query.order {
        Order::OldestFirst => whole.start..all.start,
        Order::NewestFirst => all.end..whole.end,
    }
}

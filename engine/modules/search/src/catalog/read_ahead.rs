//! Reads the cold values of documents in batches, so that no other client waits for the disk: for a scan, and for a query.

use super::{DB, View};
use dovetail_command::cold::await_batch;
use dovetail_command::module::may_suspend;
use dovetail_command::{Ctx, Waiting};
use dovetail_dataset::keyspace::cold::ReadBatch;
use dovetail_dataset::keyspace::{Entry, Keyspace};
use dovetail_seam::index::DocId;

/// One batch of a scan is for at most so many buckets of keys.
const BUCKETS_MAX: u32 = 64;

/// An empty batch; `None` if no value is cold.
fn new_batch(keyspace: &Keyspace) -> Option<ReadBatch> {
    let has_cold_values = |_: &_| keyspace.peek_db(DB).store().cold_counts().cold > 0;
    keyspace.tier().filter(has_cold_values).map(ReadBatch::new)
}

/// The batch for the next buckets of a scan.
#[derive(Debug, Default)]
pub(super) struct ScanAhead {
    batch: Option<ReadBatch>,
    /// How many of these buckets the scan has not taken yet.
    buckets: u32,
}

impl ScanAhead {
    /// Whether the scan can take the bucket at `cursor` now. It needs the values for which `is_needed` returns true.
    pub(super) fn admits(
        &mut self,
        keyspace: &Keyspace,
        mut cursor: u64,
        is_needed: &dyn Fn(Entry<'_>) -> bool,
    ) -> bool {
        if self.buckets == 0 {
            self.batch = new_batch(keyspace);
            let Some(batch) = &mut self.batch else {
                return true;
            };
            // A copy of the scan's cursor runs ahead, and collects the values.
            let store = keyspace.peek_db(DB).store();
            loop {
                cursor = store.scan(cursor, &mut |entry| {
                    if is_needed(entry) {
                        batch.add(entry);
                    }
                });
                self.buckets += 1;
                if cursor == 0 || self.buckets >= BUCKETS_MAX || batch.is_full() {
                    break;
                }
            }
        }

        if self.running().is_some() {
            return false;
        }
        // `buckets` counts the buckets that the batch still covers. The scan now takes one of them.
        self.buckets -= 1;
        true
    }

    /// The batch, if the scan waits for it.
    pub(super) fn running(&self) -> Option<&ReadBatch> {
        self.batch
            .as_ref()
            .filter(|batch| batch.awaited().is_some())
    }
}

/// The batch for the next time slice of a query.
#[derive(Debug, Default)]
pub(crate) struct QueryAhead {
    batch: Option<ReadBatch>,
    /// Whether the query waits for that batch. It then does a time slice before it begins the next, even if reads have failed.
    is_waiting: bool,
}

impl QueryAhead {
    /// Starts to read the query's next cold values from disk, and returns `Waiting` until they have
    /// arrived. Call it before each time slice. `upcoming(n)` returns up to `n` documents whose
    /// values the query will read next.
    pub(crate) fn await_values(
        &mut self,
        ctx: &mut Ctx<'_>,
        view: &View,
        upcoming: impl FnOnce(usize) -> Vec<DocId>,
    ) -> Result<(), Waiting> {
        let index = view.index.borrow();
        if ctx.keyspace.tier().is_none() || !may_suspend(ctx) || index.is_dropped() {
            return Ok(());
        }

        if !self.is_waiting {
            self.batch = new_batch(ctx.keyspace);
        }
        let Some(batch) = &mut self.batch else {
            return Ok(());
        };
        if !self.is_waiting {
            let (keyspace, docs) = (&*ctx.keyspace, upcoming(ReadBatch::VALUES));
            let keys = docs.iter().filter_map(|doc| index.document(*doc));
            let entries =
                keys.filter_map(|document| keyspace.peek_db(DB).peek(&keyspace.key(document.key)));
            entries.for_each(|entry| batch.add(entry));
        }
        let fetched = await_batch(ctx, batch);
        self.is_waiting = fetched.is_err();
        fetched
    }
}

//! The counters of an index that FT.INFO shows, which a cluster adds up over its shards, and the counting of queries.

use crate::catalog::{Catalog, Failures, Index, TableBytes};
use crate::schema::FieldKind;
use dovetail_command::spec::Handler;
use dovetail_command::{CmdError, Ctx, Outcome, module};
use dovetail_resp::{Args, Reply, Value};
use dovetail_seam::index::Sizes;

/// Runs `query` as the library of the client needs it, and counts it when it has ended. The argument `at` names its index.
pub(super) fn counted(ctx: &mut Ctx<'_>, args: &Args<'_>, at: usize, query: Handler) -> Outcome {
    let before = ctx.reply.buf.len();
    let outcome = super::valkey::adapt(ctx, args, query);
    if outcome == Err(CmdError::Waits) {
        // The query is counted when its last run ends.
        return outcome;
    }

    let has_failed = outcome.is_err() || ctx.reply.buf.is_cut();
    if has_failed || ctx.reply.buf.len() > before {
        let nanos = module::elapsed_nanos(ctx);
        let catalog = module::state::<Catalog>(ctx);
        catalog
            .borrow_mut()
            .count_query(args.get(at), nanos, has_failed);
    }
    outcome
}

/// The counters of one index.
#[derive(Default)]
pub(super) struct IndexStats {
    pub(super) documents: u64,
    pub(super) last_sequence: u64,
    /// The terms and bytes of all fields but vectors and shapes, and the records of all fields.
    pub(super) inverted: Sizes,
    pub(super) vector_bytes: u64,
    pub(super) shape_bytes: u64,
    pub(super) table_bytes: TableBytes,
    /// The keys of the database, and how many of them are scanned.
    pub(super) keys: u64,
    pub(super) scanned: u64,
    /// The number of running scans, and of those that wait for memory.
    pub(super) scans: u64,
    pub(super) blocked_scans: u64,
    /// For each dialect, on how many nodes a query has used it.
    pub(super) dialects: [u64; 4],
    pub(super) uses: u64,
    /// The failures of the whole index, then those of each field.
    pub(super) failures: Vec<Failures>,
}

impl IndexStats {
    /// The counters of this node.
    pub(super) fn of(ctx: &Ctx<'_>, index: &Index) -> Self {
        let mut inverted = index.text().sizes();
        let mut vector_bytes = 0;
        let mut shape_bytes = 0;
        let mut failures = vec![index.failures(None).clone()];
        for (position, field) in index.schema().fields.iter().enumerate() {
            let sizes = index.field_index(position).map(|member| member.sizes());
            let Sizes { records, bytes, .. } = sizes.unwrap_or_default();
            inverted.records += records;
            match field.kind {
                FieldKind::Vector(..) => vector_bytes += bytes,
                FieldKind::Shape { .. } => shape_bytes += bytes,
                _ => inverted.bytes += bytes,
            }
            failures.push(index.failures(Some(position)).clone());
        }

        let keys = ctx.keyspace.peek_db(ctx.db).len();
        let is_scanning = index.scanned().is_some();
        let catalog = module::state::<Catalog>(ctx);
        let is_blocked = is_scanning && catalog.borrow().room.blocks_scans(ctx.now.monotonic);

        Self {
            documents: index.all_docs().len(),
            last_sequence: index.last_sequence(),
            inverted,
            vector_bytes,
            shape_bytes,
            table_bytes: index.table_bytes(),
            keys: keys as u64,
            scanned: index.scanned().unwrap_or(keys) as u64,
            scans: index.is_indexing().into(),
            blocked_scans: is_blocked.into(),
            dialects: [1, 2, 3, 4].map(|dialect| index.has_seen(dialect).into()),
            uses: index.uses(),
            failures,
        }
    }

    /// The counters that are added up over the shards, in their order in a shard's answer.
    fn sums(&mut self) -> impl Iterator<Item = &mut u64> {
        let single = [
            &mut self.documents,
            &mut self.last_sequence,
            &mut self.inverted.terms,
            &mut self.inverted.records,
            &mut self.inverted.bytes,
            &mut self.keys,
            &mut self.scanned,
            &mut self.scans,
            &mut self.blocked_scans,
            &mut self.vector_bytes,
            &mut self.shape_bytes,
            &mut self.table_bytes.documents,
            &mut self.table_bytes.sort_values,
            &mut self.table_bytes.keys,
        ];
        single.into_iter().chain(&mut self.dialects)
    }

    /// Writes the answer of a shard.
    pub(super) fn answer(mut self, reply: &mut Reply<'_>) {
        reply.array(self.sums().count() + 1 + 3 * self.failures.len());
        self.sums().for_each(|sum| reply.unsigned(*sum));
        reply.unsigned(self.uses);
        for Failures { count, last } in &self.failures {
            reply.unsigned(*count);
            reply.bulk_or_null(last.as_ref().map(|(error, _)| error));
            reply.bulk_or_null(last.as_ref().map(|(_, key)| key));
        }
    }

    /// Adds the answer of a shard. `None` if it has the wrong form.
    pub(super) fn add_answer(&mut self, answer: Value) -> Option<()> {
        let Value::Array(values) = answer else {
            return None;
        };
        let mut values = values.into_iter();

        let number = |value| match value {
            // No sum of such numbers overflows.
            Some(Value::Integer(number @ 0..0x1_0000_0000_0000)) => u64::try_from(number).ok(),
            _ => None,
        };
        for sum in self.sums() {
            *sum += number(values.next())?;
        }
        // Each shard counts every query, so take the maximum instead of the sum.
        self.uses = self.uses.max(number(values.next())?);

        // The rest has three values for the index and for each field: count, last error and its
        // key.
        let len = self.failures.len().max(values.len() / 3);
        self.failures.resize_with(len, Failures::default);
        for failures in self.failures.iter_mut().take(values.len() / 3) {
            failures.count += number(values.next())?;
            if let (Value::Bulk(error), Value::Bulk(key)) = (values.next()?, values.next()?) {
                failures.last = Some((String::from_utf8_lossy(&error).into_owned(), key));
            }
        }
        Some(())
    }
}

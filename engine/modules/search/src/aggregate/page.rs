//! The rows of one reply. They are written as they come, so that the reply itself is only a copy.

use super::row::{Costs, Row};
use super::wire::pack;
use crate::matching::{Rows, elapsed_millis, named};
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_resp::{Protocol, Reply};

#[derive(Debug)]
pub(crate) struct Page {
    pub(super) rows: Rows,
    protocol: Protocol,
    rows_max: usize,
    /// Whether it has the shape of FT.HYBRID.
    is_hybrid: bool,
    /// The documents or groups that were counted since the page began. This is the total of the reply.
    pub(super) count: u64,
    /// On a shard: the packed rows, and the length in bytes at which the page is full.
    batch: Option<(Vec<u8>, usize)>,
}

impl Page {
    /// An empty page for at most `rows_max` rows, in the protocol of `reply`.
    pub(crate) fn new(reply: &Reply<'_>, rows_max: usize) -> Self {
        Self {
            rows: Rows::new(reply),
            protocol: reply.protocol,
            rows_max,
            is_hybrid: false,
            count: 0,
            batch: None,
        }
    }

    /// An empty page for all rows of FT.HYBRID.
    pub(crate) fn for_hybrid(reply: &Reply<'_>) -> Self {
        Self {
            is_hybrid: true,
            ..Self::new(reply, usize::MAX)
        }
    }

    /// An empty page of a shard, which is full once its rows have `bytes` bytes.
    pub(crate) fn for_batch(reply: &Reply<'_>, bytes: usize) -> Self {
        Self {
            batch: Some((Vec::new(), bytes)),
            ..Self::new(reply, usize::MAX)
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        let has_enough_bytes = |(packed, bytes_max): &(Vec<u8>, usize)| packed.len() >= *bytes_max;
        self.rows.len >= self.rows_max || self.batch.as_ref().is_some_and(has_enough_bytes)
    }

    /// Adds a row with the columns `names`: packed on a shard, and otherwise as RESP.
    pub(super) fn add(&mut self, row: &Row, names: &[Vec<u8>], costs: &mut Costs) -> Outcome {
        // Charge the row's budget for the copy, and for comparing field names with column names.
        let name_bytes: usize = names.iter().map(Vec::len).sum();
        costs
            .row
            .reserve(row.bytes() + name_bytes)
            .map_err(CmdError::text)?;
        costs.spend(row.fields.len() * names.len() / 2)?;

        if let Some((batch, _)) = &mut self.batch {
            pack(row, batch);
            return Ok(());
        }

        let mut reply = Reply {
            buf: &mut self.rows.buf,
            protocol: self.protocol,
        };
        if reply.is_resp3() && !self.is_hybrid {
            reply.map(2);
            row.reply(
                names,
                self.rows.is_expanded,
                named("extra_attributes", &mut reply),
            );
            named("values", &mut reply).array(0);
        } else {
            row.reply(names, self.rows.is_expanded, &mut reply);
        }

        costs.steps += 15 * row.values.len() as u64;
        self.rows.end_row(&mut costs.claim)
    }

    /// Writes the answer of a shard: the count, whether more may follow, and the packed rows. A last 1 follows if
    /// `search-max-prefix-expansions` has left out words.
    pub(crate) fn reply_batch(&self, reply: &mut Reply<'_>) {
        reply.array(3 + usize::from(self.rows.is_capped));
        reply.unsigned(self.count);
        reply.integer(self.is_full().into());
        reply.bulk_or_null(self.batch.as_ref().map(|(packed, _)| packed));
        if self.rows.is_capped {
            reply.integer(1);
        }
    }

    /// Writes the total and the rows: see [`Rows::reply`].
    pub(crate) fn reply(&mut self, ctx: &mut Ctx<'_>) {
        if !self.is_hybrid {
            self.rows.reply(self.count, 1, &mut ctx.reply);
            return;
        }

        let millis = elapsed_millis(ctx);
        let reply = &mut ctx.reply;
        reply.map(4);
        reply.simple("total_results");
        reply.unsigned(self.count);
        reply.simple("results");
        reply.array(self.rows.len);
        reply.buf.append(&mut self.rows.buf);
        reply.simple("warnings");
        self.rows.reply_warnings(reply);
        reply.simple("execution_time");
        reply.double(millis);
    }
}

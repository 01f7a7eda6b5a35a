//! The rows of one reply. They are written as they come, so that the reply itself is only a copy.

use super::row::{Costs, Row};
use super::wire::pack;
use crate::matching::{Results, end_row};
use dovetail_context::Outcome;
use dovetail_resp::{Protocol, Reply, ReplyBuf};

/// The rows of one reply.
#[derive(Debug)]
pub(crate) struct Page {
    buf: ReplyBuf,
    protocol: Protocol,
    rows: usize,
    rows_max: usize,
    /// The documents or groups that were counted since the page began.
    pub(super) count: u64,
    /// That count at the time of the first row.
    total: Option<u64>,
    /// On a shard: the packed rows, and the number of bytes with which it is full.
    batch: Option<(Vec<u8>, usize)>,
}

impl Page {
    /// An empty page for so many rows, which will be a part of `reply`.
    pub(crate) fn new(reply: &Reply<'_>, rows_max: usize) -> Self {
        let mut buf = ReplyBuf::new();
        buf.limit(reply.buf.most().max(1));
        let protocol = reply.protocol;
        Self {
            buf,
            protocol,
            rows: 0,
            rows_max,
            count: 0,
            total: None,
            batch: None,
        }
    }

    /// An empty page of a shard, which is full with so many `bytes`.
    pub(crate) fn for_batch(reply: &Reply<'_>, bytes: usize) -> Self {
        Self {
            batch: Some((Vec::new(), bytes)),
            ..Self::new(reply, usize::MAX)
        }
    }

    /// Whether it takes no more rows.
    pub(crate) fn is_full(&self) -> bool {
        self.rows >= self.rows_max || (self.batch.as_ref()).is_some_and(|it| it.0.len() >= it.1)
    }

    /// Adds a row with the columns `names`.
    pub(super) fn add(&mut self, row: &Row, names: &[Vec<u8>], costs: &mut Costs) -> Outcome {
        if let Some((batch, _)) = &mut self.batch {
            pack(row, batch);
            costs.copy(row.bytes());
            return Ok(());
        }
        let before = self.buf.len();
        let mut reply = Reply {
            buf: &mut self.buf,
            protocol: self.protocol,
        };
        if reply.is_resp3() {
            reply.map(2);
            reply.simple("extra_attributes");
            row.reply(names, &mut reply);
            reply.simple("values");
            reply.array(0);
        } else {
            row.reply(names, &mut reply);
        }
        self.rows += 1;
        self.total.get_or_insert(self.count);
        costs.steps += 15 * row.values.len() as u64;
        costs.copy(self.buf.len().saturating_sub(before));
        end_row(&mut self.buf, &mut costs.claim)
    }

    /// Writes the answer of a shard: the count, whether more may follow, and the packed rows.
    pub(crate) fn reply_batch(&self, reply: &mut Reply<'_>) {
        reply.array(3);
        reply.unsigned(self.count);
        reply.integer(self.is_full().into());
        reply.bulk_or_null(self.batch.as_ref().map(|it| &it.0));
    }

    /// Writes the total and the rows: see [`Results::reply`].
    pub(crate) fn reply(&mut self, is_profiled: bool, reply: &mut Reply<'_>) {
        let (total, rows) = (self.total.unwrap_or(self.count), self.rows);
        Results {
            total,
            buf: &mut self.buf,
            rows,
            width: 1,
        }
        .reply(is_profiled, reply);
    }
}

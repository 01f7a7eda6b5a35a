//! The rows of one reply. They are written as they come, so that the reply itself is only a copy.

use super::row::{Costs, Row};
use crate::matching::{Results, end_row};
use dovetail_context::command::Outcome;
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
        }
    }

    /// Whether it takes no more rows.
    pub(crate) const fn is_full(&self) -> bool {
        self.rows >= self.rows_max
    }

    /// Adds a row with the columns `names`.
    pub(super) fn add(&mut self, row: &Row, names: &[Vec<u8>], costs: &mut Costs) -> Outcome {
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
        end_row(&mut self.buf)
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

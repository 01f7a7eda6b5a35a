//! The form that the replies of FT.SEARCH and FT.AGGREGATE share: a total, and rows.

use crate::catalog::Claim;
use dovetail_command::module::elapsed_nanos;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_resp::{Reply, ReplyBuf};

/// The least size of a piece; see [`Rows::end_row`].
const PIECE_BYTES: usize = 120 << 10;

/// The warning of Redis for a query that `search-max-prefix-expansions` has cut short.
pub(crate) const CAPPED: &str = "Max prefix expansions limit was reached";

/// The rows of a reply. They go to a buffer of their own, because writing them may take several time slices.
#[derive(Debug)]
pub(crate) struct Rows {
    pub(crate) buf: ReplyBuf,
    /// The number of rows in `buf`.
    pub(crate) len: usize,
    /// Whether they have `FORMAT EXPAND`.
    pub(crate) is_expanded: bool,
    /// See [`super::Search::is_capped`].
    pub(crate) is_capped: bool,
}

impl Rows {
    /// An empty buffer with the size limit of `reply`.
    pub(crate) fn new(reply: &Reply<'_>) -> Self {
        let mut buf = ReplyBuf::new();
        buf.limit(reply.buf.most().max(1));
        Self {
            buf,
            len: 0,
            is_expanded: false,
            is_capped: false,
        }
    }

    /// Must be called after each row. Cuts the buffer into pieces, so that neither its growth nor the final reply
    /// copies all rows in one time slice.
    pub(crate) fn end_row(&mut self, claim: &mut Claim) -> Outcome {
        self.len += 1;
        let buf = &mut self.buf;
        if buf.is_cut() || buf.len() > buf.most() {
            return Err(CmdError::RESULT_TOO_LARGE);
        }
        if buf.len() - buf.spliced() >= PIECE_BYTES {
            let piece = std::mem::take(buf.tail());
            buf.splice(claim.piece_of(piece)?);
        }
        Ok(())
    }

    /// Writes `total` and the rows, each of which has `width` elements in RESP2.
    pub(crate) fn reply(&mut self, total: u64, width: usize, reply: &mut Reply<'_>) {
        if reply.is_resp3() {
            reply.map(5);
            named("attributes", reply).array(0);
            named("total_results", reply).unsigned(total);
            named("format", reply).simple(if self.is_expanded { "EXPAND" } else { "STRING" });
            named("results", reply).array(self.len);
        } else {
            reply.array(1 + self.len * width);
            reply.unsigned(total);
        }
        reply.buf.append(&mut self.buf);
        if reply.is_resp3() {
            self.reply_warnings(named("warning", reply));
        }
    }

    /// Writes the list of warnings.
    pub(crate) fn reply_warnings(&self, reply: &mut Reply<'_>) {
        reply.array(self.is_capped.into());
        if self.is_capped {
            reply.simple(CAPPED);
        }
    }
}

/// Writes the name that the next value has in RESP3.
pub(crate) fn named<'r, 'b>(name: &str, reply: &'r mut Reply<'b>) -> &'r mut Reply<'b> {
    if reply.is_resp3() {
        reply.simple(name);
    }
    reply
}

/// [`elapsed_nanos`] as replies show it.
pub(crate) fn elapsed_millis(ctx: &Ctx<'_>) -> f64 {
    elapsed_nanos(ctx) as f64 / 1e6
}

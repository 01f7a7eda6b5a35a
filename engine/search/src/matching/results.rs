//! The form that the replies of FT.SEARCH and FT.AGGREGATE share: a total, and rows.

use crate::catalog::Claim;
use dovetail_context::{CmdError, Outcome};
use dovetail_resp::{Reply, ReplyBuf};

/// Rows are put aside in pieces of at least so many bytes.
const PIECE_BYTES: usize = 120 << 10;

/// The rows of a reply, in its protocol.
pub(crate) struct Results<'r> {
    pub(crate) total: u64,
    pub(crate) buf: &'r mut ReplyBuf,
    pub(crate) rows: usize,
    /// The number of elements that a row has in RESP2.
    pub(crate) width: usize,
}

impl Results<'_> {
    /// Writes the reply. If it `is_profiled`, one more element must follow, or in RESP3 one more pair.
    pub(crate) fn reply(self, is_profiled: bool, reply: &mut Reply<'_>) {
        if reply.is_resp3() {
            reply.map(5 + usize::from(is_profiled));
            named("attributes", reply).array(0);
            named("total_results", reply).unsigned(self.total);
            named("format", reply).simple("STRING");
            named("results", reply).array(self.rows);
        } else {
            if is_profiled {
                reply.array(2);
            }
            reply.array(1 + self.rows * self.width);
            reply.unsigned(self.total);
        }
        reply.buf.append(self.buf);
        if reply.is_resp3() {
            named("warning", reply).array(0);
        }
    }
}

/// Must be called after each row. Puts the rows in `buf` aside when they are many, so that neither a growing buffer nor the
/// reply copies them in one turn.
pub(crate) fn end_row(buf: &mut ReplyBuf, claim: &mut Claim) -> Outcome {
    if buf.is_cut() || buf.len() > buf.most() {
        return Err(CmdError::RESULT_TOO_LARGE);
    }
    if buf.len() - buf.spliced() >= PIECE_BYTES {
        let piece = std::mem::take(buf.tail());
        buf.splice(claim.piece_of(piece)?);
    }
    Ok(())
}

/// Writes the name that the next value has in RESP3.
pub(crate) fn named<'r, 'b>(name: &str, reply: &'r mut Reply<'b>) -> &'r mut Reply<'b> {
    if reply.is_resp3() {
        reply.simple(name);
    }
    reply
}

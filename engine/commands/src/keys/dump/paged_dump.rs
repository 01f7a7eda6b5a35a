//! DUMP of a value with cold pages, which can be larger than memory.
//!
//! A bulk string begins with its length, which is known only at the end of the payload. So a long payload is produced twice from
//! the same frozen value. The request first measures it in slices, and so still can reply with an error if a page is damaged.
//! Then the payload is streamed.

use bytes::Bytes;
use dovetail_command::cold::unreadable;
use dovetail_command::options::{compression, payload_target};
use dovetail_command::paged::{self, ReplyPart, ReplyProgress, StreamedReply};
use dovetail_command::{Ctx, Outcome};
use dovetail_dataset::keyspace::Key;
use dovetail_dataset::keyspace::cold::{FrozenValue, Slices, Tier};
use dovetail_dataset::rdb::dump::PagedDump;
use dovetail_resp::Reply;
use dovetail_seam::cold::{ColdError, ColdResult};
use std::rc::Rc;

/// A payload of up to this many bytes is kept while it is measured, so that its pages are read only once.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// The progress of the first pass.
pub(super) struct Measuring {
    tier: Rc<Tier>,
    dump: PagedDump,
    /// The length of the payload so far.
    len: usize,
    /// The payload so far, unless it is too long to keep.
    pieces: Vec<Bytes>,
    slices: Slices,
}

impl Measuring {
    /// `None` unless the value of `key` has cold pages.
    #[cold]
    pub(super) fn of(ctx: &Ctx<'_>, key: &Key<'_>) -> Option<Self> {
        let tier = ctx.keyspace.tier()?;
        paged::value_of(ctx, key)?;
        let value = FrozenValue::of(tier, ctx.keyspace.peek_db(ctx.db).read(key)?)?;
        Some(Self {
            tier: Rc::clone(tier),
            dump: PagedDump::new(value, compression(ctx), payload_target(ctx)),
            len: 0,
            pieces: Vec::new(),
            slices: Slices::new(tier),
        })
    }

    /// Measures more of the payload, and replies at its end. The request waits between the slices, if it can.
    #[cold]
    pub(super) fn advance(mut self, ctx: &mut Ctx<'_>, key: &Key<'_>) -> Outcome {
        let may_pause = self.slices.begin(paged::may_reply_later(ctx));
        loop {
            let before = self.pieces.len();
            let pause = self.dump.advance(&mut self.pieces, may_pause);
            let pause = pause.map_err(|error| unreadable(key.bytes, &error))?;
            self.len += total_len(&self.pieces[before..]);
            if self.len > KEPT_BYTES_MAX {
                self.pieces.clear();
            }

            match pause {
                None => return self.reply(ctx, key),
                Some(reason) if may_pause => {
                    let memory = total_len(&self.pieces) + self.dump.memory();
                    self.slices.set_memory(memory);
                    return Err(paged::pause(ctx, reason, self).into());
                }
                Some(_) => {}
            }
        }
    }

    fn reply(self, ctx: &mut Ctx<'_>, key: &Key<'_>) -> Outcome {
        if self.len <= KEPT_BYTES_MAX {
            ctx.reply.bulk(&self.pieces.concat());
            return Ok(());
        }

        let payload = Payload {
            dump: self.dump.restarted(),
            left: self.len,
        };
        let mut reply = StreamedReply::new(&self.tier, ctx.reply.protocol);
        reply.push_bulk(key.bytes, self.len, payload);
        reply.send(ctx)
    }
}

fn total_len(pieces: &[Bytes]) -> usize {
    pieces.iter().map(Bytes::len).sum()
}

/// The second pass.
struct Payload {
    dump: PagedDump,
    /// The bytes that must still follow.
    left: usize,
}

impl ReplyPart for Payload {
    fn write_next(
        &mut self,
        reply: &mut Reply<'_>,
        slices: &mut Slices,
    ) -> ColdResult<ReplyProgress> {
        let mut pieces = Vec::new();
        let pause = self.dump.advance(&mut pieces, slices.may_pause())?;

        // With another length, the client would take a part of the payload for the next reply, or the reverse.
        let left = self.left.checked_sub(total_len(&pieces));
        let left = left.filter(|left| pause.is_some() || *left == 0);
        self.left = left.ok_or_else(|| ColdError::damaged("two reads of its pages differ"))?;

        for piece in &pieces {
            reply.raw(piece);
        }
        Ok(pause.map_or(ReplyProgress::Done, ReplyProgress::Paused))
    }

    fn memory(&self) -> usize {
        self.dump.memory()
    }
}

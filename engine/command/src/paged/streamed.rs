//! Streamed replies: replies that can be larger than memory, and are produced only as fast as the client reads them.
//!
//! A handler freezes what it replies with. That is cheap, because pages never change. It describes the reply as a
//! [`StreamedReply`], which consists of ready text and of [`ReplyPart`]s, and calls [`StreamedReply::send`]. The command then
//! ends like any other, and the server asks for one slice after the other (`core::client::streamed_reply`).
//!
//! Invariant: a reply begins with text, its *head*. The head is written as the reply of the command, so it waits for the AOF and
//! for replicas as the whole reply would.

use super::REPLY_TOO_LARGE;
use crate::cold::unreadable;
use crate::module::may_suspend;
use crate::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::cold::{Pause, Slices, Tier};
use dovetail_resp::{Protocol, Reply, ReplyBuf};
use dovetail_seam::cold::ColdResult;
use std::collections::VecDeque;
use std::fmt;
use std::rc::Rc;

/// A slice ends when it has this many bytes.
const SLICE_BYTES: usize = 256 << 10;

/// The state of a reply, or of a part of it, after some work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyProgress {
    /// There is more, which needs no wait.
    More,
    /// There is more after this pause.
    Paused(Pause),
    /// Everything is written.
    Done,
}

impl ReplyProgress {
    /// The step of work that is not done, and may have met a `pause`.
    #[must_use]
    pub fn unfinished(pause: Option<Pause>) -> Self {
        pause.map_or(Self::More, Self::Paused)
    }
}

/// A part of a reply that is made from frozen data.
pub trait ReplyPart {
    /// Writes about one page of the part. It gets cold pages from `slices`.
    ///
    /// # Errors
    /// When a page cannot be read.
    fn write_next(
        &mut self,
        reply: &mut Reply<'_>,
        slices: &mut Slices,
    ) -> ColdResult<ReplyProgress>;

    /// The bytes of memory that the part keeps. Must cost O(1).
    fn memory(&self) -> usize;

    /// The bytes of the pages that were written only for this part, and are still needed. Must cost O(1).
    fn temporary_bytes(&self) -> u64 {
        0
    }
}

enum Section {
    Text(Vec<u8>),
    /// A part, with the name of its key for error messages.
    Part(Box<[u8]>, Box<dyn ReplyPart>),
}

/// The rest of a reply that has not been written yet.
pub struct StreamedReply {
    protocol: Protocol,
    slices: Slices,
    sections: VecDeque<Section>,
}

impl fmt::Debug for StreamedReply {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "StreamedReply of {} sections", self.sections.len())
    }
}

impl StreamedReply {
    /// An empty reply.
    #[must_use]
    pub fn new(tier: &Rc<Tier>, protocol: Protocol) -> Self {
        Self {
            protocol,
            slices: Slices::new(tier),
            sections: VecDeque::new(),
        }
    }

    /// Appends what `write` writes now.
    pub fn push_text(&mut self, write: impl FnOnce(&mut Reply<'_>)) {
        self.sections.push_back(self.text_of(write));
    }

    /// Like [`Self::push_text`], at the front. For a header whose count is known last.
    pub fn prepend_text(&mut self, write: impl FnOnce(&mut Reply<'_>)) {
        self.sections.push_front(self.text_of(write));
    }

    fn text_of(&self, write: impl FnOnce(&mut Reply<'_>)) -> Section {
        let mut buf = ReplyBuf::new();
        write(&mut Reply {
            buf: &mut buf,
            protocol: self.protocol,
        });
        Section::Text(buf.to_vec())
    }

    /// Appends a `part` that shows the value of `key`.
    pub fn push_part(&mut self, key: &[u8], part: impl ReplyPart + 'static) {
        self.sections
            .push_back(Section::Part(key.into(), Box::new(part)));
    }

    /// Appends a bulk string whose `len` bytes `part` writes.
    pub fn push_bulk(&mut self, key: &[u8], len: usize, part: impl ReplyPart + 'static) {
        self.push_text(|reply| reply.raw(format!("${len}\r\n").as_bytes()));
        self.push_part(key, part);
        self.push_text(|reply| reply.raw(b"\r\n"));
    }

    /// Makes this the reply of the running command, which must not fail or write anything else afterwards. A transaction or
    /// a script gets the whole reply at once, while all clients wait for its pages.
    ///
    /// # Errors
    /// Only in a transaction or a script: when a page cannot be read, or the reply does not fit into memory.
    pub fn send(mut self, ctx: &mut Ctx<'_>) -> Outcome {
        if !may_suspend(ctx) {
            return self.write_at_once(ctx.reply.buf);
        }

        let head = self.sections.pop_front();
        debug_assert!(
            matches!(&head, Some(Section::Text(text)) if !text.is_empty()),
            "a reply without a head would not wait for the AOF or for replicas"
        );
        if let Some(Section::Text(head)) = head {
            ctx.reply.raw(&head);
        }
        // A reply that has exceeded a limit is taken back, or its client is disconnected.
        if !ctx.reply.buf.is_cut() {
            ctx.server.stream_reply(ctx.conn, self);
        }
        Ok(())
    }

    /// Appends all of the reply to `out`, or nothing.
    fn write_at_once(mut self, out: &mut ReplyBuf) -> Outcome {
        let mut whole = ReplyBuf::new();
        whole.limit(self.slices.reply_bytes_max().min(out.most()).max(1));
        self.slices.begin(false);
        loop {
            let step = self.write_next(&mut whole)?;
            if whole.is_cut() {
                return Err(REPLY_TOO_LARGE);
            }
            if step == ReplyProgress::Done {
                break;
            }
        }

        // Otherwise the connection's buffer would get the lower limit.
        whole.limit(usize::MAX);
        out.append(&mut whole);
        Ok(())
    }

    /// Writes the next slice to the empty buffer `out`. The slice can be empty.
    ///
    /// # Errors
    /// When a page cannot be read. The reply cannot be completed then.
    pub fn write_slice(&mut self, out: &mut ReplyBuf) -> Result<ReplyProgress, CmdError> {
        self.slices.begin(true);
        loop {
            let step = self.write_next(out)?;
            if step != ReplyProgress::More || out.len() >= SLICE_BYTES {
                return Ok(step);
            }
        }
    }

    fn write_next(&mut self, buf: &mut ReplyBuf) -> Result<ReplyProgress, CmdError> {
        let protocol = self.protocol;
        let reply = &mut Reply { buf, protocol };
        let step = match self.sections.front_mut() {
            None => return Ok(ReplyProgress::Done),
            Some(Section::Text(text)) => {
                reply.raw(text);
                ReplyProgress::Done
            }
            Some(Section::Part(key, part)) => part
                .write_next(reply, &mut self.slices)
                .map_err(|error| unreadable(key, &error))?,
        };
        if step != ReplyProgress::Done {
            return Ok(step);
        }

        self.sections.pop_front();
        if self.sections.is_empty() {
            Ok(ReplyProgress::Done)
        } else {
            Ok(ReplyProgress::More)
        }
    }

    /// Notes that the next slice can come so late that the pages which were read ahead have left the cache.
    pub const fn note_long_pause(&mut self) {
        self.slices.note_long_pause();
    }

    /// The bytes of the temporary pages that the reply keeps in the cold store.
    #[must_use]
    pub fn temporary_bytes(&self) -> u64 {
        let bytes_of = |section: &Section| match section {
            Section::Text(_) => 0,
            Section::Part(_, part) => part.temporary_bytes(),
        };
        self.sections.iter().map(bytes_of).sum()
    }

    /// The bytes of memory that the reply keeps.
    #[must_use]
    pub fn memory(&self) -> usize {
        let memory_of = |section: &Section| match section {
            Section::Text(text) => text.len(),
            Section::Part(key, part) => key.len() + part.memory(),
        };
        let contents: usize = self.sections.iter().map(memory_of).sum();
        contents + self.sections.capacity() * size_of::<Section>()
    }
}

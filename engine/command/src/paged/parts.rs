//! The parts of streamed replies that several types share: elements of collections, and bytes of strings.

use super::streamed::{ReplyPart, ReplyProgress};
use dovetail_dataset::keyspace::cold::{ElementSource, FrozenBytes, Slices};
use dovetail_dataset::value::pieces::Element;
use dovetail_resp::Reply;
use dovetail_seam::cold::ColdResult;

/// The elements of a list, a hash, a set or a sorted set, each written by a function.
pub(super) struct Elements<S, W> {
    pub(super) source: S,
    pub(super) write_element: W,
}

impl<S, W> ReplyPart for Elements<S, W>
where
    S: ElementSource,
    W: Fn(&mut Reply<'_>, Element<'_>),
{
    fn write_next(
        &mut self,
        reply: &mut Reply<'_>,
        slices: &mut Slices,
    ) -> ColdResult<ReplyProgress> {
        let write = &mut |element: Element<'_>| (self.write_element)(reply, element);
        let pause = self.source.visit_some(slices, write)?;
        match self.source.left() {
            0 => Ok(ReplyProgress::Done),
            _ => Ok(ReplyProgress::unfinished(pause)),
        }
    }

    fn memory(&self) -> usize {
        self.source.memory()
    }

    fn temporary_bytes(&self) -> u64 {
        self.source.temporary_bytes()
    }
}

impl ReplyPart for FrozenBytes {
    fn write_next(
        &mut self,
        reply: &mut Reply<'_>,
        slices: &mut Slices,
    ) -> ColdResult<ReplyProgress> {
        let pause = self.visit_some(slices, &mut |bytes| reply.raw(bytes))?;
        match self.left() {
            0 => Ok(ReplyProgress::Done),
            _ => Ok(ReplyProgress::unfinished(pause)),
        }
    }

    fn memory(&self) -> usize {
        Self::memory(self)
    }
}
